// The console shows what was asked for, says when it does not know, and retains the question in its address.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { PHONE, call, drawn, drop, launchBrowser, notDrawn, openTab, openView, shows, startDev, submit } from "./support.js";

const MINUTE_MS = 60_000;
const DAY = new Date(Date.now() - 2 * 86_400_000).toISOString().slice(0, 10);
const NOON = Date.parse(`${DAY}T12:00Z`);
const VANS = 105;
let browser, dev;

const api = (path) => `${dev.origin}/nomad/v1/${path}`;
const circle = (coordinates, radius) => ({ type: "Feature", geometry: { type: "Point", coordinates }, properties: { radius } });
const putFence = (id, value) => call("PUT", api(`objects/${id}`), JSON.stringify(value), { "Content-Type": "application/geo+json", "Nomad-Mode": "safe" });

/** Records a stop of 10 minutes at the depot, and then a trip to the north. */
function putTrack(id, start, degrees) {
  const items = Array.from({ length: 16 }, (_, minute) => ({ time: start + minute * MINUTE_MS, x: 2.35, y: 48.86 + degrees * Math.max(minute - 10, 0) / 5 }));
  return call("PUT", api(`history?${new URLSearchParams({ id, from: items[0].time, to: items.at(-1).time })}`), JSON.stringify({ items }));
}

before(async () => {
  [browser, dev] = await Promise.all([launchBrowser(), startDev(["--peers", "0", "--earth"])]);
  await call("PUT", api("history/rules/fleet"), '{"subjects":"van:","retention":"30d"}');
  await Promise.all([
    putFence("site:city", circle([2.35, 48.86], 3000)),
    putFence("site:depot", circle([2.35, 48.86], 600)),
    putFence("site:oslo", circle([10.75, 59.91], 500)),
    call("PUT", api("objects/van:1"), JSON.stringify({ notes: "fragile ".repeat(200) }), { "Nomad-Position": "2.35,48.88", "Nomad-Mode": "safe" }),
    putTrack("van:1", Date.now() - 30 * MINUTE_MS, 0.02),
    ...Array.from({ length: VANS }, (_, number) => putTrack(`van:${100 + number}`, NOON, 0.02 + number / 1000)),
  ]);
});
after(async () => {
  await browser?.close();
  await dev?.stop();
});

const open = (t, query, options) => openTab(t, browser, `${dev.origin}/nomad/world?${query}`, { timezoneId: "UTC", isExpected: (problem) => /net::ERR_|status of 400/.test(problem), ...options });

/** Changes the responses to a request until the returned function is called. */
async function rewrite(page, url, change) {
  let isOn = true;
  await page.route(url, (route) => !isOn ? route.continue() : route.fetch().then(async (response) => route.fulfill({ json: change(await response.json()) })).catch(() => {}));
  return () => (isOn = false);
}

/** Waits until the scale bar is in metres, as it is at the scale of a city. */
const showsStreets = (page) => page.waitForFunction(() => [...window.frame?.labels.keys() ?? []].some((label) => /^\d+ m$/.test(label)));

async function zoomOut(page) {
  await page.focus("#map");
  for (let steps = 0; steps < 10; steps++) await page.keyboard.press("-");
  await page.waitForFunction(() => [...window.frame.labels.keys()].some((label) => /^\d+ km$/.test(label)));
}

test("Find, Fit, Track and Edit the outline bring their subject into view", async (t) => {
  const page = await open(t, "at=-70,0,50");
  await submit(page, { "#search": " site:oslo " });
  await Promise.all([drawn(page, "site:oslo"), showsStreets(page)]);
  await zoomOut(page);
  await page.click("#reshape");
  await showsStreets(page);
  await page.keyboard.press("Escape");
  await page.click("#fit");
  await Promise.all([drawn(page, "site:oslo"), drawn(page, "site:city")]);

  await submit(page, { "#search": "van:*" });
  await Promise.all([drawn(page, "van:1"), showsStreets(page), shows(page, "#filtered", "The filter hides")]);
  await zoomOut(page);
  await submit(page, { "#search": "van:1" });
  await page.click("#replay");
  await Promise.all([showsStreets(page), shows(page, "#track-note", "positions")]);
});

test("a click in nested fences selects the inner one", async (t) => {
  const page = await open(t, "at=2.35,48.86,3000"), [depot, city] = await Promise.all([drawn(page, "site:depot"), drawn(page, "site:city")]);
  await page.mouse.click(depot.x, depot.y + 26);
  await shows(page, "#details .id", "site:depot");
  await page.mouse.click(city.x + 40, city.y + 40);
  await shows(page, "#details .id", "site:city");
});

test("fences stay while their query fails or is partial, and the map says so", async (t) => {
  const page = await open(t, "at=2.35,48.86,3000");
  await drawn(page, "site:depot");
  await page.route("**/intersects?*", (route) => route.abort());
  await shows(page, "#trouble", "Fences may be missing or out of date: The node does not respond");
  await Promise.all([shows(page, "#summary", "2 shapes"), drawn(page, "site:depot")]);
  const restore = await rewrite(page, "**/intersects?*", (body) => ({ ...body, items: [], complete: false }));
  await shows(page, "#trouble", "a group does not respond");
  await Promise.all([shows(page, "#summary", "2 shapes"), drawn(page, "site:depot")]);
  restore();
  await page.locator("#trouble").waitFor({ state: "hidden" });
});

test("the map and Objects each have their own filter", async (t) => {
  const page = await open(t, "view=objects");
  await submit(page, { "#list-prefix": " van:* " });
  await shows(page, "#list-note", /^1 object/);
  await page.getByRole("button", { name: "lon 2.35, lat 48.88" }).click();
  await shows(page, "#summary", /[23] shapes/);
  await submit(page, { "#prefix": "bus:" });
  await Promise.all([notDrawn(page, "site:city"), shows(page, "#filtered", "hides all other objects and fences")]);
  await openView(page, "Objects");
  assert.equal(await page.inputValue("#list-prefix"), "van:");
  await submit(page, { "#list-where": "a == 1" });
  await shows(page, "#list-error", "The condition is invalid at column");
  assert.deepEqual([await page.textContent("#list"), await page.textContent("#list-note")], ["", ""]);
  await openView(page, "Map");
  await page.getByRole("button", { name: "Show all" }).click();
  await shows(page, "#summary", /[23] shapes/);
});

test("a replica's health follows the node's view of it", async (t) => {
  const page = await open(t, "id=van:1");
  await shows(page, "#details .replicas", /^node-0$/);
  await rewrite(page, "**/location", (body) => ({ ...body, replicas: [{ ...body.replicas[0], state: "dead" }] }));
  await shows(page, "#details .replicas", "node-0 (dead)");
});

test("a trigger without a fence is not green, and a filter without a match names itself", async (t) => {
  const page = await open(t, "view=triggers");
  for (const [name, fences] of [["typo", "stie:"], ["visits", "site:*"]]) {
    await page.click("#new-trigger");
    await submit(page, { "#trigger-form [name=name]": name, "#trigger-form [name=subjects]": "bus:*", "[name=fences]": fences });
    await shows(page, "#trigger-list tr", name);
  }
  await Promise.all([shows(page, "#trigger-list tr:has(.warn)", "typoready, but no fence"), shows(page, "#trigger-list tr:has(.good)", "visitsreadybus:site: (3)")]);
  await page.fill("#device-prefix", "phone:*");
  await shows(page, "#device-problems", "a device whose id begins with phone: since");
});

test("a second file replaces the first one's result", async (t) => {
  const page = await open(t, "view=objects"), feature = JSON.stringify({ type: "Feature", geometry: null });
  await drop(page, "first.geojson", feature);
  await page.click("#start-import");
  await shows(page, "#import-note", "Stored 1 of 1");
  await drop(page, "second.geojson", `[${feature},${feature}]`);
  await shows(page, "#import-note", "second.geojson has 2 features");
  await page.click("#start-import");
  await shows(page, "#import-note", "Stored 2 of 2");
});

test("the address has who was here, and a new question removes the old result", async (t) => {
  const page = await open(t, "id=site:depot&at=2.35,48.86,3000");
  const assertNoResult = async () => assert.deepEqual([await page.textContent("#visitors-rows"), await page.isVisible("#visitors-csv"), page.url().includes("who=")], ["", false, false]);
  await page.click("#visited");
  await shows(page, "#visitors-rows", /van:1|Nobody/);
  await submit(page, { "#visitors-to": `${DAY}T11:00`, "#visitors-from": `${DAY}T11:30` });
  await shows(page, "#visitors-error", `The start is ${DAY} 11:30:00, which is after the end, ${DAY} 11:00:00`);
  await submit(page, { "#visitors-to": `${DAY}T13:00` });
  await page.click("#visitors-next");
  const shared = await open(t, new URL(page.url()).search.slice(1), { timezoneId: "Asia/Tokyo" });
  await Promise.all([shows(shared, "#visitors-note", `101 to ${VANS} of ${VANS} visits`), shows(shared, "#visitors-hint", "site:depot")]);
  assert.equal(await shared.inputValue("#visitors-from"), `${DAY}T20:30`);
  await shared.close();
  await page.fill("#visitors-prefix", "van:10*");
  await assertNoResult();

  await page.click("#ask-visitors");
  await page.click("#visitors-circle");
  for (const x of [316, 350]) await page.mouse.click(x, 372);
  await page.press("#visitors-prefix", "Enter");
  await shows(page, "#visitors-note", "10 visits by 10 objects");
  await page.reload();
  await shows(page, "#visitors-note", "10 visits by 10 objects");
  await page.mouse.click(400, 372);
  await assertNoResult();
});

test("the address has the fleet's order and page and the selected trip, and a new question removes the old report", async (t) => {
  const page = await open(t, `view=reports&day=${DAY}`);
  await shows(page, "#fleet-note", "1 to 100");
  await page.selectOption("#fleet-order", "distance");
  await shows(page, "#fleet-rows tbody tr:first-child", "van:204");
  await page.click("#fleet-next");
  await page.reload();
  await shows(page, "#fleet-rows tbody tr:first-child", "van:104");
  assert.equal(await page.inputValue("#fleet-order"), "distance");
  await page.getByRole("button", { name: "van:104" }).click();
  await page.getByRole("button", { name: "Trip of" }).click();
  await page.reload();
  await page.getByRole("button", { name: "Trip of", pressed: true }).waitFor();
  await page.goBack();
  await shows(page, "#fleet-note", `101 to ${VANS}`);
  await page.fill("#report-stop", "20");
  await shows(page, "#report-notice", "Click Show");
  assert.deepEqual([await page.isVisible("#fleet-rows"), await page.isVisible("#fleet-csv")], [false, false]);
});

test("on a phone, the position, Track and every view's link need no scrolling", async (t) => {
  const page = await open(t, "at=2.35,48.86,3000", PHONE);
  await submit(page, { "#search": "van:1" });
  await shows(page, "#details .replicas", "node-0");
  const covered = await page.locator("#details dd.position, #replay, nav a").evaluateAll((all) => all.filter((part) => {
    const { left, top, right, bottom } = part.getBoundingClientRect();
    return [[left + 4, top + 4], [right - 4, bottom - 4]].some((corner) => document.elementFromPoint(...corner) !== part);
  }).map((part) => part.textContent));
  assert.deepEqual(covered, []);
});
