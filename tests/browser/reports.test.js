// The reports, who was here, and the triggers' options for a fleet.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, before, test } from "node:test";

import { csvNumber, toCsv } from "../../src/api/rest/console/reports/csv.js";
import { Search } from "../../src/api/rest/console/reports/search.js";
import { rangeOfDay } from "../../src/api/rest/console/reports/totals.js";
import { call, drawn, launchBrowser, openTab, openView, shows, startBehindProxy, startDev, submit } from "./support.js";

const MINUTE_MS = 60_000;
/** India has no summer time, and its day begins in the middle of a segment. */
const timezoneId = "Asia/Kolkata";
const DAY = new Date(Date.now() - 2 * 86_400_000).toISOString().slice(0, 10);
const MIDNIGHT = Date.parse(`${DAY}T00:00+05:30`);
const DEPOT = { type: "Feature", geometry: { type: "Point", coordinates: [2.35, 48.86] }, properties: { radius: 200 } };
let browser, earth, plane, asAdmin;

/** Returns a position every 30 s, on the straight lines between `{minute, x, y}`. */
function trackThrough(waypoints) {
  const legs = waypoints.slice(1).flatMap((to, index) => {
    const from = waypoints[index], steps = 2 * (to.minute - from.minute);
    return Array.from({ length: steps }, (_, step) => ({ minute: from.minute + step / 2, x: from.x + (to.x - from.x) * step / steps, y: from.y + (to.y - from.y) * step / steps }));
  });
  return [...legs, waypoints.at(-1)].map(({ minute, x, y }) => ({ time: MIDNIGHT + minute * MINUTE_MS, x, y }));
}

const historyPath = (id, items) => `history?${new URLSearchParams({ id, from: items[0].time, to: items.at(-1).time })}`;

/** Clicks a button, and returns the name and the lines of the file that it saves. */
async function download(page, button) {
  const [file] = await Promise.all([page.waitForEvent("download"), page.click(button)]);
  return { name: file.suggestedFilename(), lines: (await readFile(await file.path(), "utf8")).trimEnd().split("\r\n") };
}

before(async () => {
  const settings = { NODE_WORLD_KIND: "earth" };
  [browser, earth, plane] = await Promise.all([launchBrowser(), startBehindProxy({ isSecure: true, settings }), startDev(["--peers", "0"])]);
  asAdmin = await earth.run("token", "create", "root", "--grant", "admin");
});
after(async () => {
  await browser?.close();
  await Promise.all([earth?.stop(), plane?.stop()]);
});

const openOnEarth = (t, query, token) => openTab(t, browser, `${earth.url}/nomad/world?${query}#token=${token}`, { ignoreHTTPSErrors: true, timezoneId });

/** Returns a function that writes to the node on Earth as an admin. */
const putterOf = (page) => async (path, data, type = "application/json") => {
  const headers = { "Authorization": `Bearer ${asAdmin}`, "Content-Type": type, "Nomad-Mode": "safe" };
  const response = await page.request.put(`${earth.url}/nomad/v1/${path}`, { data: JSON.stringify(data), headers });
  assert.ok(response.ok(), await response.text());
};

test("a tenant sees its fleet, a vehicle's day and who was at a place, under a proxy's prefix", async (t) => {
  // The fleet drives north for 10 minutes at 40 km/h, and back at 20.
  const track = trackThrough([[-20, 48.86], [10, 48.86], [20, 48.92], [30, 48.92], [50, 48.86], [60, 48.86]].map(([minute, y]) => ({ minute, x: 2.35, y })));
  track[70].x = 3;
  const page = await openOnEarth(t, `view=reports&day=${DAY}`, await earth.run("token", "create", "ada", "--grant", "read:* history:van:a*"));
  await shows(page, "#report-notice", "No history rule");
  const put = putterOf(page);
  await put("history/rules/fleet", { subjects: "van:", retention: "30d" });
  await put("objects/site:depot", DEPOT, "application/geo+json");
  for (const id of ["van:a<i>", "van:b"]) await put(historyPath(id, track), { items: track });

  await page.getByRole("button", { name: "Show" }).click();
  await Promise.all([shows(page, "#fleet-note", "1 vehicle, which drove 13.3 km"), shows(page, "#fleet-title", `van:* on ${DAY}`)]);
  assert.deepEqual(await page.locator("#fleet-rows td").allTextContents(), ["van:a<i>", "13.3 km", "", "30 min", "2", "30 min", "40 km/h", ""]);
  assert.match((await download(page, "#fleet-csv")).lines.join("\n"), /^id,day,distance_m,driving_s,trips,stops,.*\nvan:a<i>,[\d-]+,1334\d\.\d+,1800,2,2,1800,0,11\.1\d+,0$/);

  await page.getByRole("button", { name: "van:a<i>" }).click();
  await shows(page, "#day-note", "13.3 km in 30 min: 2 trips and 2 stops. The first stop began on an earlier day, and counts there.");
  assert.deepEqual((await page.locator("#timeline li").allTextContents()).slice(0, 2), ["00:00–00:10 Stop 1 10 min lon 2.35, lat 48.86", "00:10–00:20 Trip of 6.7 km 10 min up to 40 km/h"]);
  const [depot, customer] = [await drawn(page, "1"), await drawn(page, "2")];
  assert.ok(depot.y - customer.y > 250, "the spike, which is 48 km away, is not in view");
  const chart = await page.locator("#speed rect.trip").last().boundingBox();
  await page.mouse.move(chart.x + chart.width / 2, chart.y - 20);
  await page.waitForFunction(() => [...window.frame.labels.keys()].some((label) => /^00:(39|40), 20 km\/h$/.test(label)));
  await page.getByRole("button", { name: "up to 20 km/h" }).click();
  await page.getByRole("img", { name: "from 00:30 to 00:50. The highest is 20 km/h" }).waitFor();
  const { name, lines } = await download(page, "#day-csv");
  assert.equal(name, `trips-van-a-i-${DAY}.csv`);
  assert.ok(lines.length === 6 && lines[2].startsWith(`van:a<i>,trip,${DAY}T00:10:00+05:30,${DAY}T00:20:00+05:30,600,6671.`), lines.join("\n"));
  await submit(page, { "#report-vehicle": "van:b" });
  await shows(page, "#report-notice", "Your token lacks the grant history:van:b.");

  await page.goto(`${earth.url}/nomad/world?at=2.35,48.92,8000&id=site:depot`);
  await page.click("#visited");
  await shows(page, "#visitors-rows", "Nobody");
  await submit(page, { "#visitors-from": `${DAY}T00:00` });
  await shows(page, "#visitors-note", "2 visits by 1 object");
  await shows(page, "#visitors-rows tr", `van:a<i>by ${DAY} 00:00at least 11 min`);
  await page.click("#ask-visitors");
  await page.press("#visitors-prefix", "Enter");
  await shows(page, "#visitors-error", "at least three corners");
  const map = await page.locator("#map").boundingBox();
  for (const [x, y] of [[-16, -12], [16, -12], [16, 12], [-16, 12]]) await page.mouse.click(map.x + map.width / 2 + x, map.y + map.height / 2 + y);
  await page.press("#visitors-prefix", "Enter");
  await shows(page, "#visitors-note", "1 visit by 1 object");
  assert.match((await download(page, "#visitors-csv")).lines[1], /^van:a<i>,.*T00:20:00\+05:30,.*T00:30:30\+05:30,630,false,false$/);
  await page.locator("#visitors-rows button").click();
  await shows(page, "#day-note", "2 trips");
});

test("a day's totals are the command line's, also where midnight lies between positions or the day has none", async (t) => {
  const page = await openOnEarth(t, "", asAdmin), put = putterOf(page);
  const northwards = (kmByMinute) => kmByMinute.map(([minute, km]) => ({ time: MIDNIGHT + minute * MINUTE_MS, x: 10, y: 40 + km / 111.195 }));
  const tracks = {
    // 180 km at 90 km/h, with a position every five minutes. Midnight is in the middle of a step.
    "truck:night": northwards([[-60, 0], ...Array.from({ length: 25 }, (_, step) => [5 * step - 42.5, 7.5 * step]), [90, 180]]),
    "truck:parked": northwards([[-420, 0], [1860, 0]]),
    "truck:shipped": northwards([[-730, 0], [-720, 0], [2160, 900], [2170, 900]]),
  };
  await put("history/rules/trucks", { subjects: "truck:", retention: "30d" });
  for (const [id, items] of Object.entries(tracks)) await put(historyPath(id, items), { items });

  let nightKm = 0;
  for (const day of [new Date(Date.parse(DAY) - 86_400_000).toISOString().slice(0, 10), DAY]) {
    await page.goto(`${earth.url}/nomad/world?view=reports&day=${day}&fleet=truck:`);
    await shows(page, "#fleet-note", "3 vehicles");
    const rows = (await download(page, "#fleet-csv")).lines.slice(1);
    const printed = await earth.run("history", "trips", "--prefix", "truck:", "--by-day", "--day", day, "--time-zone", timezoneId, "--output", "json");
    assert.deepEqual(rows, printed.split("\n").map((line) => JSON.parse(line)).map((it) => [
      it.id, it.day, csvNumber(it.distance), it.tripMs / 1000, it.trips, it.stops, it.stopMs / 1000, it.gapMs / 1000, csvNumber(it.maxSpeed), csvNumber(it.straightDistance),
    ].join()));
    nightKm += rows[0].split(",")[2] / 1000;
  }
  assert.equal(nightKm.toFixed(1), "180.0");
  assert.deepEqual(await page.locator("#fleet-rows tr:has-text('shipped') td").allTextContents(), ["truck:shipped", "450.0 km", "450.0 km", "0 min", "0", "0 min", "0 km/h", "24 h 00 min"]);

  for (const [vehicle, summary, entry] of [
    ["truck:parked", "0 trips and 0 stops. The first stop began on an earlier day", "00:00–24:00 Stop 1 24 h 00 min"],
    ["truck:shipped", "450.0 km (450.0 km as a straight line) in 0 min, and 24 h 00 min without reports", "00:00–24:00 No reports"],
    ["truck:night", "0 trips and 1 stop. The first trip began on an earlier day", "00:00–01:17 Trip of 116."],
  ]) {
    await submit(page, { "#report-vehicle": vehicle });
    await Promise.all([shows(page, "#day-note", summary), shows(page, "#timeline", entry)]);
    assert.doesNotMatch(await page.locator("#speed path").getAttribute("d"), /NaN|Infinity/);
    if (vehicle === "truck:parked") await drawn(page, "1");
  }
  const chart = await page.locator("#speed rect.trip").boundingBox();
  await page.mouse.move(chart.x + 3, chart.y - 20);
  await page.waitForFunction(() => [...window.frame.labels.keys()].some((label) => /^00:00, 90 km\/h$/.test(label)));
});

test("on a plane the table needs a radius, and requests only the pages that it shows", async (t) => {
  await call("PUT", `${plane.origin}/nomad/v1/history/rules/bots`, '{"subjects":"=bot","retention":"30d"}');
  const trackOf = (number) => trackThrough([{ minute: 0, x: 1, y: 1 }, { minute: 5, x: 1, y: 1 }, { minute: 6, x: 2 + number / 100, y: 1 }]);
  await Promise.all(Array.from({ length: 130 }, (_, number) => {
    const items = trackOf(number);
    return call("PUT", `${plane.origin}/nomad/v1/${historyPath(`=bot${1000 + number}`, items)}`, JSON.stringify({ items }));
  }));
  let requests = 0;
  const prepare = (tab) => tab.route("**/history/trips/totals?*", (route) => {
    requests++;
    return route.continue({ url: route.request().url().replace(/limit=\d+/, "limit=36") });
  });
  const page = await openTab(t, browser, `${plane.origin}/nomad/world?view=reports&day=${DAY}`, { timezoneId, prepare, isExpected: (problem) => problem.includes("status of 400") });
  await shows(page, "#report-notice", "give the radius of a stop");
  await submit(page, { "#report-radius": "0.1" });
  await shows(page, "#fleet-note", /^1 to 100 of at least 1[0-2]\d vehicles$/);
  assert.deepEqual(await page.locator("#fleet-rows tr:has-text('=bot1035') td").allTextContents(), ["=bot1035", "1.35", "", "1 min", "1", "5 min", "0.0225 units/s", ""]);
  await page.click("#fleet-next");
  await shows(page, "#fleet-note", "101 to 130 of 130 vehicles, which drove 213.");
  const requestsForAll = requests;
  await page.selectOption("#fleet-order", "distance");
  await shows(page, "#fleet-rows tbody tr:first-child", "=bot1129");
  const { lines } = await download(page, "#fleet-csv");
  assert.ok(lines.length === 131 && lines[1].startsWith(`'=bot1129,${DAY},2.29,60,1,1,300,`), lines[1]);
  assert.equal(requests, requestsForAll);
  await page.getByRole("button", { name: "=bot1129" }).click();
  await Promise.all([shows(page, "#timeline", "Trip of 2.29"), drawn(page, "1")]);
  await submit(page, { "#report-radius": "0" });
  await shows(page, "#day-map-error", "The radius of a stop is 0");
});

test("the console creates paired triggers and alerts, and shows the fields of events", async (t) => {
  const page = await openOnEarth(t, "", asAdmin);
  const create = async (fields) => {
    await page.click("#new-trigger");
    await submit(page, Object.fromEntries(Object.entries(fields).map(([name, value]) => [`#trigger-form [name=${name}]`, value])));
    await shows(page, "#trigger-list tr", new RegExp(`^${fields.name}ready`));
  };
  await openView(page, "Triggers");
  await create({ name: "orders", subjects: "bike:", fences: "order:", pairBy: "courier" });
  await create({ name: "low", subjects: "bike:", where: "battery < 10", fields: "battery, rider" });
  await earth.run("put", "bike:1", '{"battery":7,"rider":"<b>Ada"}');
  await Promise.all([shows(page, "#trigger-list", "order: (0), paired by courier"), shows(page, "#trigger-list", "an alert on values")]);
  await shows(page, "#trigger tr", /enterbike:1.*battery: 7, rider: "<b>Ada"/);
});

test("a search ends at its limit of rows, and goes on after an empty page or a failure", async () => {
  const trip = (id) => ({ id, distance: 1 });
  const add = (rows, item) => rows.at(-1)?.id === item.id ? rows.at(-1).distance += item.distance : rows.push(item);
  const pages = [{ items: [trip("a")], next: "1" }, { items: [], next: "2" }, { items: [trip("a"), trip("b"), trip("c")], next: "3" }];
  let hasFailed = false;
  const request = async (target) => {
    const cursor = Number(new URL(target, "http://node").searchParams.get("cursor"));
    if (cursor < 2 || hasFailed) return pages[cursor];
    hasFailed = true;
    throw new Error("busy");
  };
  const search = new Search({ request }, { path: "trips", query: {}, rowsMax: 2, add });
  await assert.rejects(search.load(1), /busy/);
  assert.deepEqual(search.rows, []);
  await Promise.all([search.load(Infinity), search.load(1)]);
  assert.deepEqual([search.isCut, ...search.rows.map(({ id, distance }) => `${id} ${distance}`)], [true, "a 2", "b 1"]);
});

test("a day follows the summer time, and a CSV file has no formula", () => {
  process.env.TZ = "Europe/Paris";
  assert.deepEqual(rangeOfDay("2026-10-25"), { from: Date.parse("2026-10-24T22:00Z"), to: Date.parse("2026-10-25T23:00Z") });
  for (const date of ["2026-02-30", "today"]) assert.throws(() => rangeOfDay(date), new RegExp(date));
  assert.equal(toCsv([{ id: '=a("b")', x: -1 }, { id: " @a;b", x: 2 }]), `id,x\r\n"'=a(""b"")",-1\r\n"' @a;b",2\r\n`);
});
