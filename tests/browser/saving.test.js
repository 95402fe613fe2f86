// Writes to a vehicle that reports, over a connection that loses responses, and by a hand that slips.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { applied, changesBetween, conditionOf, parseObject, patchOf } from "../../src/api/rest/console/objects/changes.js";
import { PHONE, call, drag, drawn, launchBrowser, movedFrom, openTab, shows, startDev, submit } from "./support.js";

/** The label of the selected object is this far above it. */
const LABEL_OFFSET_PX = 15;
let browser, dev, speed = 0;

before(async () => {
  [browser, dev] = await Promise.all([launchBrowser(), startDev(["--peers", "0", "--earth"])]);
});
after(async () => {
  await browser?.close();
  await dev?.stop();
});

const urlOf = (id) => `${dev.origin}/nomad/v1/objects/${id}`;
const put = (id, value) => call("PUT", urlOf(id), JSON.stringify(value), { "Nomad-Mode": "safe", "Nomad-Position": "2.35,48.86" });
const patch = (id, fields) => call("PATCH", urlOf(id), JSON.stringify(fields));
const report = (id) => call("PUT", `${urlOf(id)}/position`, JSON.stringify({ x: 2.35, y: 48.86, patch: { speed: ++speed } }));
const isWrite = (route) => !route.request().postData().includes('"get"');
const closes = (page, dialog = "#editor") => page.locator(dialog).waitFor({ state: "hidden" });

async function open(t, query, options) {
  const page = await openTab(t, browser, `${dev.origin}/nomad/world?${query}`, { isExpected: (problem) => /net::ERR_|status of 400/.test(problem), ...options });
  page.on("dialog", (dialog) => dialog.accept());
  return page;
}

/** Opens an object from the table, and replaces a part of its value. */
async function edit(page, id, from = "", to = "") {
  await page.getByRole("button", { name: id, exact: true }).click();
  await page.locator("#editor").waitFor();
  await page.fill("#object-value", (await page.inputValue("#object-value")).replace(from, to));
}

test("an edit becomes a patch and a condition where those can express it", () => {
  for (const [from, to, expectedPatch, condition] of [
    ['{"a":"it\'s","b":{"c":1.0,"d":2}}', '{"b":{"c":9007199254740993,"d":2}}', '{"a":null,"b":{"c":9007199254740993}}', `"a" = 'it''s' AND "b"."c" = 1.0`],
    ['{"a":null}', '{"a":1,"b":[null]}', '{"a":1,"b":[null]}', ""],
    ['{"a":true}', '{"a":{"b":null}}', "null", '"a" = true'],
    ['{"a":[1]}', '{"a":[2]}', '{"a":[2]}', ""],
    ['{"a\\"":1}', '{"a\\"":2}', '{"a\\"":2}', ""],
    ['{"type":"Feature","a":1}', '{"type":"Feature","a":2}', '{"a":2}', ""],
    ["", '{"__proto__":1}', '{"__proto__":1}', ""],
  ]) {
    const base = parseObject(from), changes = changesBetween(base, parseObject(to));
    assert.deepEqual([JSON.stringify(patchOf(changes)), conditionOf(base, changes), applied(base, changes)], [expectedPatch, condition, to]);
  }
});

test("a vehicle is edited and deleted although a report overtakes each write", async (t) => {
  await put("van:1", { driver: "O'Neil", tags: ["cold"], note: "x" });
  const page = await open(t, "view=objects&prefix=van:1");
  let reportsLeft = Infinity;
  await page.route("**/batch", async (route) => {
    if (isWrite(route) && reportsLeft-- > 0) await report("van:1");
    await route.continue();
  });
  await edit(page, "van:1", "O'Neil", "Ada");
  await page.click("#save-object");
  await shows(page, "#list tr", '"driver":"Ada"');
  // No filter tests an array, and no patch sets null, so these writes name a version.
  for (const [from, to] of [['"cold"', '"lift"'], ['"x"', "null"]]) {
    reportsLeft = 3;
    await edit(page, "van:1", from, to);
    await page.click("#save-object");
    await shows(page, "#list tr", to);
  }
  assert.deepEqual(await call("GET", urlOf("van:1")), { driver: "Ada", tags: ["lift"], note: null, speed });
  reportsLeft = Infinity;
  await edit(page, "van:1");
  await page.click("#delete-object");
  await shows(page, "#list", "no such object");
});

for (const [device, options] of Object.entries({ desktop: {}, phone: PHONE })) {
  test(`on a ${device}, a conflict names the field, and a second click discards nothing`, async (t) => {
    await put("van:2", { driver: "Ada", load: 1 });
    const page = await open(t, "view=objects&prefix=van:2", options);
    await edit(page, "van:2", "Ada", "Bob");
    await patch("van:2", { driver: "Eve", load: 2 });
    const { x, y, width, height } = await page.locator("#save-object").boundingBox(), pointer = [x + width / 2, y + height / 2];
    await page.mouse.click(...pointer);
    await shows(page, "#editor-error", "driver of van:2 was changed meanwhile");
    assert.equal(await page.evaluate((at) => document.elementFromPoint(...at).textContent, pointer), "Save");
    await page.getByRole("button", { name: "Continue with my changes" }).click();
    await page.click("#save-object");
    await shows(page, "#list tr", '{"driver":"Bob","load":2}');

    await edit(page, "van:2");
    await patch("van:2", { load: 3 });
    await page.click("#delete-object");
    await page.getByRole("button", { name: "Delete anyway" }).click();
    await shows(page, "#list", "no such object");
  });
}

test("a new field conflicts with a write that has replaced its parent", async (t) => {
  await put("van:7", { load: { kg: 5 } });
  const page = await open(t, "view=objects&prefix=van:7");
  await edit(page, "van:7", "5", '5, "note": "cold"');
  await patch("van:7", { load: "empty" });
  await page.click("#save-object");
  await shows(page, "#editor-error", "load.note of van:7 was changed meanwhile");
  assert.deepEqual(await call("GET", urlOf("van:7")), { load: "empty" });
});

test("a write whose response is lost is recognised, at once or at the next attempt", async (t) => {
  await put("van:3", { driver: "Ada" });
  const page = await open(t, "view=objects&prefix=van:3");
  let losesReads = false;
  await page.route("**/batch", async (route) => {
    if (!isWrite(route) && !losesReads) return route.continue();
    await route.fetch();
    await route.abort();
  });
  await edit(page, "van:3", "Ada", "Bob");
  await page.click("#save-object");
  await shows(page, "#list tr", "Bob");
  await page.click("#new-object");
  await submit(page, { "#object-id": " van:30 " });
  await edit(page, "van:30");
  await page.click("#delete-object");
  await Promise.all([closes(page), shows(page, "#list-note", /^1 object/)]);

  await edit(page, "van:3", "Bob", "Eve");
  losesReads = true;
  await page.click("#save-object");
  await shows(page, "#editor-error", "may or may not have been made");
  await page.unroute("**/batch");
  await page.click("#save-object");
  await Promise.all([closes(page), shows(page, "#list tr", "Eve")]);
});

test("a fence whose response is lost is not said to exist already", async (t) => {
  const page = await open(t, "at=9,9,1000");
  await page.route("**/batch", (route) => isWrite(route) ? route.fetch().then(() => route.abort()) : route.continue());
  await page.click("#draw-circle");
  for (const x of [300, 400]) await page.mouse.click(x, 300);
  await submit(page, { "#fence-id": "site:new " });
  await Promise.all([shows(page, "#details .id", /^site:new$/), closes(page, "#fence")]);
});

test("a swipe after Find pans the map, and only Move here moves the vehicle", async (t) => {
  await put("van:4", {});
  const page = await open(t, "prefix=van:4", { hasTouch: true }), writes = [];
  page.on("request", (request) => request.postData()?.includes('"move"') && writes.push(request));
  await submit(page, { "#search": "van:4" });
  await shows(page, "#details .position", "lon 2.35");
  await page.waitForURL(/at=2\.35,48\.86/);
  const label = await drawn(page, "van:4"), y = label.y + LABEL_OFFSET_PX, session = await page.context().newCDPSession(page);
  for (const [type, ...xs] of [["touchStart", label.x], ["touchMove", label.x + 100], ["touchEnd"]]) {
    await session.send("Input.dispatchTouchEvent", { type, touchPoints: xs.map((x) => ({ x, y })) });
  }
  const x = label.x + (await movedFrom(page, "van:4", label, 90)).x;
  await drag(page, { x, y }, { x: x - 200, y });
  await shows(page, "#actions-note", /Move van:4 by [\d.]+ k?m to lon/);
  await page.click("#move-cancel");
  await page.click("#move");
  await page.touchscreen.tap(x, y - 200);
  await page.locator("#move-here").waitFor();
  assert.deepEqual([writes.length, await page.textContent("#details .position")], [0, "lon 2.35, lat 48.86"]);
  await page.click("#move-here");
  await movedFrom(page, "van:4", { x, y: label.y }, 190);
});

test("errors and settings are in the words and units of the form", async (t) => {
  const page = await open(t, "view=triggers");
  await page.click("#new-trigger");
  await submit(page, { "#trigger-form [name=name]": "late", "#trigger-form [name=subjects]": "van:", "[name=silent]": "5" });
  await shows(page, "#trigger-error", "“Silent after” is 5 s; give at least 10 s");
  await page.route("**/triggers", (route) => route.abort());
  await submit(page, { "[name=silent]": "150" });
  await shows(page, "#trigger-error", /^The node does not respond\. Check your connection\.$/);
  await page.unroute("**/triggers");
  await page.keyboard.press("Enter");
  await shows(page, "#trigger dl", "silent after2 min 30 s");
  await call("PUT", `${dev.origin}/nomad/v1/history/rules/fleet`, '{"subjects":"van:","retention":"1d"}');
  await page.goto(`${dev.origin}/nomad/world?view=reports&stop=0`);
  await shows(page, "#fleet-error", "The time of a stop is 0 s; give 1 s to 1 d");
});

test("the follow page zooms out for an object that is too fast for the scale of streets", async (t) => {
  const start = Date.now() - 10_000;
  const move = (second) => call("PUT", `${urlOf("jet")}/position?upsert=true`, JSON.stringify({ x: 2, y: 48 + second / 10, recordedAt: new Date(start + 1000 * second) }));
  await move(0);
  const page = await openTab(t, browser, `${dev.origin}/nomad/follow#id=jet&to=2,49`, PHONE);
  await drawn(page, "200 m");
  for (const [second, distance] of [[1, "100.1 km"], [2, "89.0 km"], [3, "77.8 km"]]) await Promise.all([move(second), shows(page, "#distance", distance)]);
  await Promise.all([drawn(page, "jet"), drawn(page, "Destination")]);
});

test("the follow page takes the time from the node", async (t) => {
  await put("van:5", {});
  const page = await openTab(t, browser, `${dev.origin}/nomad/follow#id=van:5`, { ...PHONE, prepare: (tab) => tab.clock.setSystemTime(Date.now() + 3_600_000) });
  await Promise.all([shows(page, "#state", "Live position"), shows(page, "#age", /Updated \d+ s ago/)]);
  await call("PUT", `${urlOf("van:6")}/position?upsert=true`, JSON.stringify({ x: 2, y: 48, recordedAt: new Date(Date.now() - 610_000) }));
  await page.clock.setSystemTime(Date.now() - 3_600_000);
  await page.goto(`${dev.origin}/nomad/follow#id=van:6`);
  await Promise.all([shows(page, "#state", "Last known position"), shows(page, "#age", "10 min ago")]);
});
