// From an empty group of three processes to a geofence event, a replayed track and a failed node, in the console alone.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { assess } from "../../src/api/rest/console/cluster/health.js";
import { drag, drawn, launchBrowser, openTab, openView, shows, startBehindProxy, startNodes, startServer, submit } from "./support.js";

/** Paris. */
const MAP = "/nomad/world?at=2.35,48.86,2000";
const CORNERS = [[400, 150], [560, 150], [560, 300], [400, 300]];
/** The label of the selected object is this far above it. */
const LABEL_OFFSET_PX = 15;
let browser;

before(async () => {
  browser = await launchBrowser();
});
after(() => browser?.close());

async function setUpFleet(page) {
  await openView(page, "Cluster");
  await shows(page, "#health", "All is well: 3 nodes in 1 group. Each group can lose 1 node.");
  await shows(page, "#cluster-groups tr", /node-2.*alive.*\d+\.\d+\.\d+.*iB/);

  await openView(page, "Map");
  await page.click("#draw-polygon");
  for (const [x, y] of CORNERS) await page.mouse.click(x, y);
  await submit(page, { "#fence-id": "site:depot" });
  await drawn(page, "site:depot");

  await openView(page, "Triggers");
  await page.click("#new-trigger");
  await submit(page, { "#trigger-form [name=name]": "visits", "#trigger-form [name=subjects]": "van:", "#trigger-form [name=fences]": "site:" });
  await shows(page, "#trigger-list .good", "ready");
  await page.click("#new-rule");
  await submit(page, { "#rule-form [name=name]": "fleet", "#rule-form [name=subjects]": "van:" });
  await shows(page, "#rule-list .good", "ready");

  await openView(page, "Objects");
  await page.click("#new-object");
  await submit(page, { "#object-id": "van:1", "#object-position": "2.35, 48.86" });
  await page.getByRole("button", { name: "lon 2.35, lat 48.86" }).click();
  // The history retains one position of each second.
  await shows(page, "#details .seen", /^[1-9]/);
  const { x, y } = await drawn(page, "van:1");
  await drag(page, { x, y: y + LABEL_OFFSET_PX }, { x: 480, y: 220 });
  await page.click("#move-here");
}

async function seeVisitAndTrack(page) {
  await shows(page, "#visits", "van:1: enter site:depot");
  await page.click("#replay");
  await shows(page, "#track-note", /at lon 2\.39.*2 positions/);
  await page.press("#track-time", "Home");
  await shows(page, "#track-note", "at lon 2.35, lat 48.86,");
  await page.fill("#track-time", "290");
  await page.click("#track-play");
  await shows(page, "#track-note", "at lon 2.39");
  await openView(page, "Triggers");
  await shows(page, "#trigger tr", /\d\d:\d\d:\d\d.*enter.*van:1.*site:depot/);
  await shows(page, "#trigger-list", "1 event, the oldest for");
  await openView(page, "Cluster");
}

/** Asserts that buttons are disabled, and that the view says why. */
async function assertDenied(page, grantsByButton) {
  for (const [button, grant] of Object.entries(grantsByButton)) {
    await shows(page, "main:visible", `Your token lacks the grant ${grant}.`);
    assert.ok(await page.isDisabled(button), button);
  }
}

test("the health is good only if nothing is wrong or unknown", () => {
  for (const [change, level, text] of [
    [() => {}, "good", /All is well: 5 nodes/],
    [({ groups }) => (groups[0].unreachableSince = 1), "alert", /No response from g/],
    [({ groups }) => groups[0].nodes.slice(3).forEach((node) => (node.state = "dead")), "alert", /d, e are down/],
    [({ nodes }) => nodes.items[1].problems.push("the disk is full"), "warn", /b reports a problem/],
    [({ nodes }) => (nodes.items[1].underReplicatedObjects = 7), "warn", /lack a replica/],
    [({ nodes }) => nodes.missing.push("g/c"), "warn", /no report from c/],
    [({ balance }) => (balance.state = "changing"), "warn", /being replaced/],
  ]) {
    const groups = [{ name: "g", state: "active", unreachableSince: null, memberCount: 5, nodes: [..."abcde"].map((node) => ({ node, state: "alive" })) }];
    const items = [..."abcde"].map((nodeId) => ({ nodeId, group: "g", ready: true, problems: [], tolerates: 1 }));
    const cluster = { groups, nodes: { items, missing: [] }, balance: { state: "even" } };
    change(cluster);
    const health = assess(cluster, (id) => id);
    assert.ok(health.level === level && text.test(health.text), JSON.stringify(health));
  }
});

test("an open network", async (t) => {
  const group = await startNodes({ count: 3, settings: { NODE_WORLD_KIND: "earth" } });
  const page = await openTab(t, browser, group.origin + MAP, { isExpected: (problem) => /net::ERR_|^WebSocket connection/.test(problem) });
  t.after(() => group.stop());
  await setUpFleet(page);
  await seeVisitAndTrack(page);
  await group.kill(2);
  await shows(page, "#health.warn", /node-2 is down\. group-\w+ cannot lose a node now/);
  await group.kill(1);
  await shows(page, "#health.alert", "Without a majority");
  await group.kill(0);
  await shows(page, "#health.alert", "The cluster's health is unknown. The node does not respond");
});

test("a secure network, for an admin and for a reader", async (t) => {
  const group = await startNodes({ count: 3, isSecure: true, settings: { NODE_WORLD_KIND: "earth" } });
  const open = async (url, grants) => openTab(t, browser, `${url}#token=${await group.run("token", "create", "ada", "--grant", grants)}`, { ignoreHTTPSErrors: true });
  const admin = await open(group.origin + MAP, "admin"), reader = await open(group.origin + MAP, "read:* events:visits history:van:*");
  t.after(() => group.stop());
  await setUpFleet(admin);
  await reader.goto(admin.url());
  await assertDenied(reader, { "#draw-polygon": "write", "#move": "move:van:1", "#remove": "delete:van:1" });
  assert.deepEqual(await Promise.all([admin, reader].map((page) => page.getByRole("link", { name: "Trace the next write" }).count())), [1, 0]);
  await Promise.all([admin, reader].map(seeVisitAndTrack));
  await group.kill(2);
  await Promise.all([admin, reader].map((page) => shows(page, "#health", "node-2 is down.")));
  await shows(reader, "#cluster-denied", "lacks the grant metrics");
  await reader.goBack();
  await assertDenied(reader, { "#new-trigger": "admin", "[name=delete-trigger]": "admin" });
  await openView(reader, "Objects");
  await assertDenied(reader, { "#new-object": "write", "#choose-file": "write" });
});

test("a secure network behind nginx, on another port and under a prefix", async (t) => {
  const group = await startBehindProxy({ count: 3, isSecure: true, settings: { NODE_WORLD_KIND: "earth" } });
  const token = await group.run("token", "create", "ada", "--grant", "admin");
  const page = await openTab(t, browser, `${group.url}${MAP}#token=${token}`, { ignoreHTTPSErrors: true });
  t.after(() => group.stop());
  await setUpFleet(page);
  await seeVisitAndTrack(page);
  await page.click("h1 a");
  await page.getByRole("link", { name: "API docs" }).click();
  await shows(page, ".opblock-summary", "/nomad/v1/objects");
  assert.ok(page.url().startsWith(`${group.url}/swagger/`));
  await page.goto(`${group.url}/nomad/swagger-ui/index.html`);
  await shows(page, ".opblock-summary", "/nomad/v1/objects");
});

test("a page of another origin cannot write through nginx", async (t) => {
  const group = await startBehindProxy({ settings: {} });
  const other = await startServer(t, (_, response) => response.end());
  const page = await openTab(t, browser, other, { ignoreHTTPSErrors: true, isExpected: (problem) => /403|404|BLOCKED_BY_ORB/.test(problem) });
  t.after(() => group.stop());
  // A browser sends this request without a preflight.
  const write = (id) => page.evaluate((url) => fetch(url, { method: "POST", mode: "no-cors" }).then(() => {}, () => {}), `${group.url}/nomad/v1/objects/${id}/heartbeat?upsert=true`);
  await write("foreign");
  await page.goto(`${group.url}/healthz`);
  await write("own");
  assert.match(await group.run("list"), /^(?!.*foreign).*own/s);
});
