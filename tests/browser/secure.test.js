// The map and the game on a secure node, over TLS and with tokens.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, before, test } from "node:test";

import { drawn, launchBrowser, notDrawn, openTab, shows, startSecureNode } from "./support.js";

/** The browser itself reports a 401, also that of a WebSocket. */
const isExpected = (problem) => /status of 401|^WebSocket connection to/.test(problem);
let browser, node;

before(async () => {
  [browser, node] = await Promise.all([launchBrowser(), startSecureNode()]);
  for (const [id, at] of [["player:ada", "5,5"], ["item:near", "6,4"], ["item:far", "9,9"], ["vault", "5,6"]]) {
    await node.run("put", id, "", "--at", at);
  }
});
after(async () => {
  await browser?.close();
  await node?.stop();
});

const open = (t, path, options) => openTab(t, browser, node.origin + path, { ignoreHTTPSErrors: true, ...options });
const labels = (page) => page.evaluate(() => [...window.frame.labels.keys()]);

test("the map asks for a token, shows what that may read, and asks again when it is revoked", async (t) => {
  const page = await open(t, "/nomad/world", { isExpected });
  await page.fill("#token", "nonsense");
  await page.press("#token", "Enter");
  await shows(page, "#refusal", "not a token");
  await page.fill("#token", await node.run("token", "create", "viewer", "--grant", "read:item:*"));
  await page.press("#token", "Enter");
  await shows(page, "#identity", "You are viewer, and see only item:*.");
  await shows(page, "#summary", /^2 objects in view/);
  await drawn(page, "item:far");
  await page.fill("#search", "vault");
  await page.press("#search", "Enter");
  await shows(page, "#details", "lacks the grant read:vault");

  await node.run("token", "revoke", "viewer");
  await shows(page, "#refusal", "revoked");
  assert.ok(await page.locator("#map").isHidden());
});

test("a token in the fragment leaves the address, and its bound limits the map", async (t) => {
  const token = await node.run("token", "create", "ada", "--grant", "read:* within:2:player:{sub}");
  const urls = [];
  const prepare = (tab) => ["request", "websocket"].forEach((event) => tab.on(event, (sent) => urls.push(sent.url())));
  const page = await open(t, `/nomad/world#token=${token}`, { prepare });
  await shows(page, "#identity", "all objects within 2 of player:ada");
  assert.equal(page.url(), `${node.origin}/nomad/world`);
  await page.reload();
  await Promise.all([drawn(page, "player:ada"), drawn(page, "item:near")]);
  assert.ok(!(await labels(page)).includes("item:far"));
  await node.run("move", "player:ada", "8,8");
  await drawn(page, "item:far");
  await notDrawn(page, "item:near");
  assert.ok(urls.some((url) => url.startsWith("wss:")) && urls.every((url) => !url.split("#")[0].includes(token)));
});

test("the game asks for a token, and plays as its subject", async (t) => {
  const token = await node.run("token", "create", "bob", "--grant", "write,move,hold:player:{sub} write,hold:score:{sub} read:* within:1.5:player:{sub}");
  const prepare = async (tab) => {
    tab.once("dialog", (dialog) => dialog.accept(token));
    // Only the demo serves the game. This stands in for a proxy in front of the node.
    await tab.route("**/game/*", (route) => route.fulfill({ path: `examples${new URL(route.request().url()).pathname}` }));
  };
  // A page that came from no server counts as public, and needs permission to connect to this machine.
  const page = await open(t, "/game/index.html", { isExpected, prepare, permissions: ["local-network-access"] });
  await shows(page, "[role=status]", "You are player:bob. In sight:");
  assert.equal(await node.run("get", "player:bob"), '{"gold":0}');
});

test("the first connection to a node may be a WebSocket", async (t) => {
  const site = createServer((_, response) => response.end());
  await once(site.listen(0, "127.0.0.1"), "listening");
  const origin = `http://127.0.0.1:${site.address().port}`, own = await startSecureNode({ REST_CORS_ORIGINS: origin });
  const page = await openTab(t, browser, origin, { ignoreHTTPSErrors: true });
  t.after(() => own.stop().then(() => site.close().closeAllConnections()));
  const token = await own.run("token", "create", "socket", "--grant", "read:*");
  const url = `${own.origin.replace("https", "wss")}/nomad/v1/watch?id=vault`;
  const kind = await page.evaluate(([address, bearer]) => new Promise((resolve) => {
    const socket = new WebSocket(address, ["nomad.watch.v1", `bearer.${bearer}`]);
    socket.onmessage = ({ data }) => resolve(JSON.parse(data).events[0].kind);
    socket.onclose = ({ code }) => resolve(code);
  }), [url, token]);
  assert.equal(kind, "snapshotEnd");
});
