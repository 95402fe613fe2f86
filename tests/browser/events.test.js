// An EventSource whose stream is cut or refused.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { test } from "node:test";

import { TIMEOUT_MS, call, launchBrowser, openTab, startDev } from "./support.js";

/** Returns a stream's text up to the end of its third message with data. */
const beginningOf = (text) => /^(?:.*?\ndata: .*?\n\n){3}/s.exec(text)?.[0];

test("an EventSource has all objects after cuts during its snapshots", { timeout: 3 * TIMEOUT_MS }, async (t) => {
  const [browser, dev] = await Promise.all([launchBrowser(), startDev(["--peers", "0"])]);
  const ids = Array.from({ length: 20 }, (_, index) => `item:${String(index).padStart(2, "0")}`);
  const write = (operations) => call("POST", `${dev.origin}/nomad/v1/batch`, JSON.stringify({ operations }), { "Nomad-Mode": "safe" });
  await write([...ids, "item:!"].map((id) => ({ put: { id, value: "" } })));

  // The first two streams are cut in their snapshots: the second of them begins with a gap.
  let streams = 0;
  const proxy = createServer((asked, response) => {
    if (!asked.url.startsWith("/nomad")) return response.end();
    const isCut = ++streams <= 2;
    request(dev.origin + asked.url, { headers: asked.headers }, (stream) => {
      response.writeHead(stream.statusCode, stream.headers).on("close", () => stream.destroy());
      if (!isCut) return stream.pipe(response);
      let text = "";
      stream.on("data", async (chunk) => {
        if (beginningOf(text) || !beginningOf(text += chunk)) return;
        await write([{ delete: { id: "item:!" } }]);
        response.end(beginningOf(text));
      });
    }).end();
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const page = await openTab(t, browser, `http://127.0.0.1:${proxy.address().port}/`);
  t.after(async () => {
    await browser.close();
    proxy.close().closeAllConnections();
    await dev.stop();
  });

  const seen = await page.evaluate(() => new Promise((resolve) => {
    const objects = new Set(), source = new EventSource("/nomad/v1/watch?prefix=item:");
    source.onmessage = ({ data }) => {
      const { kind, id } = JSON.parse(data);
      if (kind === "gap") objects.clear();
      if (kind === "put") objects.add(id);
      if (kind === "snapshotEnd") resolve([...objects].sort());
    };
  }));
  assert.deepEqual([seen, streams], [ids, 3]);
});

test("an EventSource goes on after a temporary refusal", { timeout: 3 * TIMEOUT_MS }, async (t) => {
  const [browser, dev] = await Promise.all([launchBrowser(), startDev(["--peers", "0"], { LIMITS_WATCHES: "1" })]);
  // The entry page may not connect to anything.
  const page = await openTab(t, browser, `${dev.origin}/healthz`, { isExpected: (text) => text.includes("404") });
  t.after(() => browser.close().then(dev.stop));
  const kinds = await page.evaluate(async () => {
    const next = (source) => new Promise((resolve) => (source.onmessage = ({ data }) => resolve(JSON.parse(data).kind)));
    const socket = new WebSocket(`ws://${location.host}/nomad/v1/watch?id=a`);
    await new Promise((resolve) => (socket.onmessage = resolve));
    const source = new EventSource("/nomad/v1/watch?id=b"), refusal = await next(source);
    socket.close();
    let kind;
    while ((kind = await next(source)) === "error");
    return [refusal, kind];
  });
  assert.deepEqual(kinds, ["error", "snapshotEnd"]);
});
