// The views of actors and traces, on a secure group of three nodes.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { timelineOf } from "../../src/api/rest/console/debug/timeline.js";
import { launchBrowser, openTab, openView, shows, startNodes, submit } from "./support.js";

const PHONE = { viewport: { width: 360, height: 700 }, hasTouch: true };
let browser, group, admin;

before(async () => {
  [browser, group] = await Promise.all([launchBrowser(), startNodes({ count: 3, isSecure: true, settings: { DEBUG_ALLOWKILL: "true", TRACE_RECORDS: "1024" } })]);
  admin = await group.run("token", "create", "operator", "--grant", "admin");
});
after(async () => {
  await browser?.close();
  await group?.stop();
});

const open = (t, query, { token = admin, ...options } = {}) => openTab(t, browser, `${group.origin}/nomad/world?${query}#token=${token}`, { ignoreHTTPSErrors: true, ...options });
const parameterOf = (page, name) => new URL(page.url()).searchParams.get(name);
const overflows = (page, id) => page.locator(id).evaluate((view) => view.scrollWidth > view.clientWidth);

/** Sends a request as the admin. */
const send = (page, method, path, headers = {}) => page.request.fetch(group.origin + path, { method, data: method === "PUT" ? "x" : undefined, headers: { Authorization: `Bearer ${admin}`, ...headers } });

async function post(page, path, mode, data) {
  const response = await page.request.post(`${group.origin}/nomad/v1/${path}`, { data, headers: { "Authorization": `Bearer ${admin}`, "Nomad-Mode": mode } });
  assert.ok(response.ok(), await response.text());
  return response;
}

/** Writes an object in mode `safe` once it gets three replicas, and returns the request's id. */
async function put(page, id) {
  for (;;) {
    const response = await send(page, "PUT", `/nomad/v1/objects/${id}`, { "Nomad-Mode": "safe", "Nomad-Position": "5,5" });
    assert.ok(response.ok() || response.status() === 503, await response.text());
    if (response.headers()["nomad-replicas"] === "3") return response.headers()["nomad-request-id"];
  }
}

test("an actor of another node is killed by keyboard, and returns", async (t) => {
  const page = await open(t, "view=actors");
  const option = page.locator("#actors-node option", { hasText: "node-2" });
  await page.selectOption("#actors-node", await option.getAttribute("value"));
  const row = page.getByRole("row").filter({ has: page.getByRole("button", { name: "outbox", exact: true }) });
  await row.getByText("running").waitFor();
  await row.getByRole("button", { name: "Kill outbox" }).press("Enter");
  await row.getByText("restarted").waitFor();
  await shows(page, "#actors-details", /Staterunning.*Restarts1.*outbox: .*kill/i);
  assert.equal(await page.evaluate(() => document.activeElement.ariaLabel), "Kill outbox");

  await page.reload();
  await shows(page, "#actors-details", /^×outbox.*Restarts1/);
  await page.selectOption("#actors-node", await page.locator("#actors-node option", { hasText: "node-0" }).getAttribute("value"));
  await shows(page, "#actors-details", /^×outbox.*Restarts0/);
});

test("the arcs and an actor's details show who sends to whom, also on a phone", async (t) => {
  const page = await open(t, "view=actors&inspect=rest", PHONE);
  // The page's own requests pass through this actor.
  await shows(page, "#actors-details", /Receives fromclient[\d.]+\/s/);
  await page.locator(".arcs .in", { hasText: "client → rest" }).waitFor({ state: "attached" });
  assert.equal(await overflows(page, "#actors-view"), false);
  await page.getByRole("button", { name: "Requests through this actor" }).tap();
  await shows(page, "#traces-found", "GET /nomad/v1/world");
  assert.equal(await page.inputValue("#traces-actor"), "rest");
});

test("a safe put is found by its object, and its trace shows the quorum on three nodes", async (t) => {
  const page = await open(t, "view=traces", { viewport: { width: 1280, height: 760 } });
  const request = await put(page, "item:<b>");
  await send(page, "GET", "/nomad/v1/objects/item:absent");
  await page.selectOption("#traces-result", "refused");
  await submit(page, { "#traces-object": " item:* " });
  await shows(page, "#traces-found", "item:absent");
  assert.equal(await page.locator("#traces-found tbody tr").count(), 1);
  await page.selectOption("#traces-result", "ok");
  await submit(page, { "#traces-object": "item:<b>" });
  await page.locator("tr", { hasText: "item:<b>" }).first().getByRole("button").press("Enter");
  assert.equal(parameterOf(page, "request"), request);

  await shows(page, ".facts", /on 3 nodes · committed on node-0, node-1, node-2$/);
  const messages = await page.locator(".sequence summary").evaluateAll((all) => all.map((summary) => summary.ariaLabel));
  const response = messages.findIndex((text) => /^answered 20\d, from rest on node-0 to client/.test(text));
  const acknowledgement = messages.findIndex((text) => /^Accepted, from replica_writer-\d on node-[12] to replica_writer-\d on node-0$/.test(text));
  assert.ok(acknowledgement > 0 && acknowledgement < response, messages.join("\n"));
  await page.getByLabel(/^Commit, .* to writer on node-2$/).first().press("Enter");
  await shows(page, ".sequence [open]", /Objectitem:<b>.*On the disk[\d.]+\s.s/);
  await page.setViewportSize(PHONE.viewport);
  assert.equal(await overflows(page, "#traces-view"), false);
  await page.goBack();
  await shows(page, "#traces-found tr", "item:<b>");
  if (process.env.TRACE_PICTURE) await photograph(page, process.env.TRACE_PICTURE);
});

test("the wait for an object's next write ignores earlier writes, reads and other objects", async (t) => {
  const page = await open(t, "view=traces");
  await put(page, "van:7");
  await page.goto(`${group.origin}/nomad/world?view=traces&object=van:7&next=1`);
  await shows(page, "#traces-status", "Waiting for the next write of van:7");
  await send(page, "GET", "/nomad/v1/objects/van:7", { "Nomad-Mode": "safe" });
  await put(page, "van:70");
  const request = (await send(page, "PUT", "/nomad/v1/objects/van:7", { "Nomad-Mode": "fast" })).headers()["nomad-request-id"];
  await shows(page, "#traces-found h2", "van:7");
  assert.deepEqual([parameterOf(page, "request"), parameterOf(page, "next")], [request, null]);

  await page.getByRole("button", { name: "Requests" }).click();
  await page.getByRole("button", { name: "Trace the next write" }).click();
  await shows(page, "#traces-status", "Waiting for the next write of van:7");
  const moved = await post(page, "positions", "live", ["van:70", "van:7"].map((id) => ({ id, x: 1, y: 1 })));
  await shows(page, "#traces-id", moved.headers()["nomad-request-id"]);
  await shows(page, "#traces-found h2", "van:7 and others");
});

/** Takes the picture that the manual shows. */
async function photograph(page, path) {
  await page.setViewportSize({ width: 1280, height: 900 });
  await page.goto(`${group.origin}/nomad/world?view=traces&request=${await put(page, "van:7")}`);
  await shows(page, ".facts", "committed on node-0, node-1, node-2");
  await page.getByLabel(/^Accepted,/).nth(1).waitFor();
  const { y, height } = await page.locator(".sequence").boundingBox();
  await page.screenshot({ path, clip: { x: 0, y: 0, width: 1280, height: y + height + 12 } });
}

test("a token without the grant admin sees neither actors nor traces", async (t) => {
  const token = await group.run("token", "create", "viewer", "--grant", "read:* metrics"), urls = [];
  const page = await open(t, "view=actors", { token, prepare: (tab) => tab.on("request", (sent) => urls.push(sent.url())) });
  await shows(page, "#actors-view", /^Your token lacks the grant admin\. Actors and traces need it\.$/);
  await openView(page, "Traces");
  await shows(page, "#traces-view", /^Your token lacks the grant admin\. Actors and traces need it\.$/);
  assert.deepEqual(urls.filter((url) => url.includes("/nomad/debug/")), []);
  for (const call of ["GET actors", "POST actors/outbox/kill", "GET requests", `GET requests/${"1".repeat(32)}`]) {
    const [method, path] = call.split(" ");
    assert.equal((await send(page, method, `/nomad/debug/${path}`, { Authorization: `Bearer ${token}` })).status(), 403, call);
  }
});

test("a trace says when its steps are overwritten, and when a node does not respond", async (t) => {
  const page = await open(t, "view=actors", { isExpected: (problem) => /status of 503.*debug\/actors/.test(problem) });
  const nodeId = await page.locator("#actors-node option", { hasText: "node-2" }).getAttribute("value");
  const listed = async () => (await (await send(page, "GET", "/nomad/debug/requests?object=old")).json()).steps;
  // A request that happened to be slow would be retained.
  let request;
  do request = (await send(page, "GET", "/nomad/v1/objects/old")).headers()["nomad-request-id"];
  while ((await listed())[0].runMicros >= 100_000);
  const operations = Array.from({ length: 500 }, () => ({ get: { id: "other" } }));
  while ((await listed()).some((step) => step.request === request)) await post(page, "batch", "fast", { operations });
  await group.kill(2);
  await page.selectOption("#actors-node", nodeId);
  await shows(page, "#actors-tree", "The actors of node-2 are unknown: it does not respond.");
  await openView(page, "Traces");
  await submit(page, { "#traces-request": request });
  await shows(page, "#traces-status", /may have been overwritten, or lost in a restart, on node-0.*Incomplete: no response from node-2\./);
});

test("the steps of a node with a wrong clock are placed between the message to it and its response", () => {
  const step = (span, parent, nodeId, [from, to, kind], atMicros, runMicros) => ({ span, parent, nodeId, from, to, kind, atMicros, runMicros, waitMicros: 0 });
  for (const skew of [-5_000_000, 0, 5_000_000]) {
    const { messages } = timelineOf([
      step("1", null, "a", ["client", "rest", "PUT"], 0, 1300),
      step("2", "1", "b", ["link", "replica_writer-0", "Accept"], skew + 100, 10),
      step("3", "2", "b", ["replica_writer-0", "writer", "Commit"], skew + 105, 995),
      step("4", "2", "a", ["link", "replica_writer-0", "Accepted"], 1200, 10),
    ]);
    assert.deepEqual(messages.map((message) => `${message.step.kind} ${message.started}`), ["PUT 0", "Accept 100", "Commit 105", "Accepted 1200", "PUT 1300"]);
  }
});
