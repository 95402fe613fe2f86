// The map of a node whose world is the Earth.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { call, drawn, launchBrowser, notDrawn, openTab, shows, startDev } from "./support.js";

let browser, dev;

before(async () => {
  [browser, dev] = await Promise.all([launchBrowser(), startDev(["--peers", "0"], { NODE_WORLD_KIND: "earth" })]);
});
after(async () => {
  await browser?.close();
  await dev?.stop();
});

const batch = (operations) => call("POST", `${dev.origin}/nomad/v1/batch`, JSON.stringify({ operations }), { "Nomad-Mode": "safe" });
const put = (id, x, y) => ({ put: { id, value: "", position: { x, y } } });

test("the map fits itself across the antimeridian, and to one city with many objects", async (t) => {
  const origins = new Set();
  const prepare = (tab) => tab.on("request", (request) => origins.add(new URL(request.url()).origin));
  await batch([put("suva", 178.44, -18.14), put("lakeba", -178.8, -18.2)]);
  const page = await openTab(t, browser, `${dev.origin}/nomad/world`, { prepare });
  const [east, line] = [await drawn(page, "179°W"), await drawn(page, "180°")];
  const [suva, lakeba] = [await drawn(page, "suva"), await drawn(page, "lakeba")];
  assert.ok(suva.x < line.x && line.x < east.x && east.x < lakeba.x && lakeba.x - suva.x > 400, JSON.stringify({ suva, line, lakeba }));
  await Promise.all([drawn(page, "18°S"), drawn(page, "50 km")]);
  await batch([{ delete: { id: "suva" } }, { delete: { id: "lakeba" } }]);
  await notDrawn(page, "lakeba");
  await page.click("#fit");
  const [quarterWest, quarterEast] = [await drawn(page, "90°W"), await drawn(page, "90°E")];
  const { width } = await page.locator("#map").boundingBox();
  assert.equal(Math.round(2 * (quarterEast.x - quarterWest.x)), width, "without objects, the whole world is in view");

  // At 60°N a degree of longitude is half as long as one of latitude, so these two are equally far from the third.
  await batch([put("centre", 10.75, 60), put("east", 10.77, 60), put("north", 10.75, 60.01)]);
  await page.click("#fit");
  await drawn(page, "200 m");
  const [centre, right, above] = [await drawn(page, "centre"), await drawn(page, "east"), await drawn(page, "north")];
  assert.ok(Math.abs((right.x - centre.x) / (centre.y - above.y) - 1) < 0.01 && right.x - centre.x > 400);
  await page.fill("#search", "east");
  await page.press("#search", "Enter");
  await shows(page, "#details .position", "lon 10.77, lat 60");

  const buses = Array.from({ length: 5100 }, (_, index) => put(`bus:${index}`, 10.6 + index % 64 / 200, 59.9 + index / 40_000));
  while (buses.length > 0) await batch(buses.splice(0, 1000));
  await page.goto(`${dev.origin}/nomad/world`);
  await shows(page, "#trouble", "only some");
  await page.fill("#search", "north");
  await page.press("#search", "Enter");
  await shows(page, "#details .position", "lat 60.01");
  await page.focus("#map");
  for (let steps = 0; steps < 25; steps++) await page.keyboard.press("+");
  await shows(page, "#status", "live");
  assert.deepEqual([...origins], [dev.origin]);
});

test("a sample has objects of every prefix, and the map filters and colours by prefix", async (t) => {
  // The buses of the previous test have lower ids, and are in the same place.
  await batch(Array.from({ length: 1000 }, (_, index) => put(`van:${index}`, 10.6 + index % 32 / 100, 59.9 + index / 8000)));
  const page = await openTab(t, browser, `${dev.origin}/nomad/world`);
  await page.check("#colour");
  await Promise.all([shows(page, "#trouble", "only some"), shows(page, "#prefixes", "bus:"), shows(page, "#prefixes", "van:")]);
  const hues = await page.locator("#prefixes .swatch").evaluateAll((all) => all.map((swatch) => swatch.getAttribute("style")));
  assert.equal(new Set(hues).size, hues.length);
  await page.fill("#prefix", "van:");
  await page.press("#prefix", "Enter");
  await Promise.all([shows(page, "#status", "live"), shows(page, "#summary", "1,000 objects in view")]);
});

test("groups are listed by name, and one that does not respond has no count", async (t) => {
  const withDeadGroup = async (route) => {
    const world = await (await route.fetch()).json(), [cell] = world.cells, site = { x: 10.7, y: 59.95 };
    world.cells.push({ ...cell, group: "dead", site, corners: [], members: 3, capacity: 3, nodes: null });
    world.lost.push({ group: "dead", site });
    cell.nodes[0].state = "dead";
    cell.site = { x: 10.8, y: 59.95 };
    world.groups.push({ ...world.groups[0], name: "dead", unreachableSince: 1 });
    await route.fulfill({ json: world });
  };
  const page = await openTab(t, browser, `${dev.origin}/nomad/world?groups=on&at=10.75,59.95,1000`, { prepare: (tab) => tab.route("**/nomad/v1/world", withDeadGroup) });
  await Promise.all([drawn(page, "dead"), drawn(page, "does not respond"), shows(page, "#groups h3:first-child", "dead")]);
  await page.waitForFunction(() => [...window.frame.labels.keys()].some((label) => label.endsWith(", 1 down")));
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("the API page begins with objects and queries", async (t) => {
  const page = await openTab(t, browser, `${dev.origin}/swagger/index.html`);
  await page.locator(".opblock-summary-path").first().waitFor();
  const paths = await page.locator(".opblock-summary-path").evaluateAll((all) => all.map((path) => path.dataset.path));
  assert.deepEqual([...new Set(paths)].slice(0, 3), ["/nomad/v1/objects/{id}", "/nomad/v1/objects", "/nomad/v1/nearby"]);
});

test("the map draws shapes, and filters them and the objects by their values", async (t) => {
  const store = (id, value, headers) => call("PUT", `${dev.origin}/nomad/v1/objects/${id}`, JSON.stringify(value), { "Nomad-Mode": "safe", ...headers });
  const shape = (id, type, coordinates, properties) => store(id, { type: "Feature", geometry: { type, coordinates }, properties }, { "Content-Type": "application/geo+json" });
  await shape("toll:ring", "Polygon", [[[10.65, 59.92], [10.8, 59.92], [10.7, 59.98], [10.65, 59.92]]], { fee: 3 });
  await shape("toll:road", "LineString", [[10.7, 59.91], [10.85, 59.97]], { fee: 9, radius: 300 });
  await store("toll:booth", { fee: 8 }, { "Nomad-Position": "10.75,59.93" });
  const page = await openTab(t, browser, `${dev.origin}/nomad/world`, { isExpected: (problem) => problem.includes("status of 400") });
  await Promise.all([drawn(page, "toll:ring"), drawn(page, "toll:road"), shows(page, "#summary", "2 shapes")]);
  await page.fill("#where", "fee > 5");
  await page.press("#where", "Enter");
  await Promise.all([drawn(page, "toll:booth"), notDrawn(page, "toll:ring"), shows(page, "#summary", "1 object in view, 1 shape,")]);
  await page.fill("#where", "fee == 5");
  await page.press("#where", "Enter");
  await shows(page, "#trouble", "column 5");
});

test("the demo on Earth has vehicles between cities, their events and tracks, vans with a day of trips, and the game", async (t) => {
  const demo = await startDev(["--demo", "--earth"]);
  // Hooks run in order, and a tab that outlives its node logs errors.
  const page = await openTab(t, browser, `${demo.origin}/nomad/world`).finally(() => t.after(() => demo.stop()));
  await shows(page, "#summary", "327 objects in view, 13 shapes");
  await shows(page, "#visits", /vehicle:\d+: enter site:[a-z]+/);
  await shows(page, "#visits", /vehicle:\d+: exit site:[a-z]+/);
  assert.ok(!await page.isChecked("#show-groups"));
  await Promise.all([drawn(page, "site:paris"), drawn(page, "France"), shows(page, "#visits", "vehicle:0: silent")]);
  const labels = await page.evaluate(() => [...window.frame.labels.values()]);
  assert.deepEqual(labels.filter((a) => labels.some((b) => a !== b && Math.abs(a.y - b.y) < 12 && Math.abs(a.x - b.x) < (a.width + b.width) / 2)), []);
  await shows(page, "#tour", /What this demo shows.*super-peer.*Vehicles drive between depots/s);
  await page.locator("#tour").getByRole("button", { name: "vehicle:7" }).click();
  await page.click("#replay");
  await shows(page, "#track-note", /[4-9]\d positions/);
  await page.click("#report");
  await shows(page, "#day-title", "vehicle:7");
  await page.click("#day-fleet");
  await shows(page, "#fleet-title", "vehicle:*");
  const { items } = await call("GET", `${demo.origin}/nomad/v1/history/trips?id=van:1`);
  assert.ok(items.length > 50 && items.every(({ kind, maxSpeed }) => kind !== "gap" && maxSpeed < 25), JSON.stringify(items));
  assert.ok(items.at(-1).end - items[0].start > 23.9 * 3_600_000);
  await page.goto(new URL(await page.getAttribute("#demo a", "href"), page.url()).href);
  await shows(page, "[role=status]", "You are player:");
});
