// What the console writes: objects, imports, fences and triggers.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { readGeoJson } from "../../src/api/rest/console/objects/geojson.js";
import { call, drag, drawn, drop, launchBrowser, notDrawn, openTab, openView, shows, startDev, startServer, submit } from "./support.js";

const EARTH = { kind: "earth", minX: -180, minY: -90, width: 360, height: 180 };
let browser, dev;

before(async () => {
  [browser, dev] = await Promise.all([launchBrowser(), startDev(["--peers", "0"], { TRIGGERS_WEBHOOKHOSTS: "127.0.0.1" })]);
});
after(async () => {
  await browser?.close();
  await dev?.stop();
});

const urlOf = (id) => `${dev.origin}/nomad/v1/objects/${encodeURIComponent(id)}`;
const put = (id, value, headers) => call("PUT", urlOf(id), JSON.stringify(value), { "Nomad-Mode": "safe", ...headers });
const open = (t, query, options) => openTab(t, browser, `${dev.origin}/nomad/world?${query}`, { prepare: (tab) => tab.on("dialog", (it) => it.accept()), ...options });
const point = (id, coordinates, properties = {}) => ({ type: "Feature", id, geometry: { type: "Point", coordinates }, properties });

test("a GeoJSON file reads the same however it was saved, or the error names the cause", () => {
  const features = [point("Zoë", [1, 2]), point(7, [3, 4], { radius: 5 })], text = JSON.stringify({ type: "FeatureCollection", features }, null, 1);
  const read = (content) => readGeoJson(Buffer.from(content), EARTH), wide = () => Buffer.from(`\ufeff${text}`, "utf16le");
  assert.deepEqual(read(text).map(({ id, position }) => [id, position?.x]), [["Zoë", 1], ["7", undefined]]);
  const lines = features.map((feature) => `\x1e${JSON.stringify(feature)}\r\n\r\n`).join("");
  for (const saved of [`\ufeff${text.replaceAll("\n", "\r\n")}`, wide(), wide().swap16(), lines, JSON.stringify(features)]) assert.deepEqual(read(saved), read(text));
  for (const [content, cause] of [
    [Buffer.from(text, "latin1"), /save it as UTF-8/],
    [text.slice(0, -9), /not JSON/],
    [`${lines}{`, /Line 5/],
    ["[]", /no features/],
    ["[null]", /Item 1/],
    [lines + lines, /Two features have the id "Zoë"/],
    [JSON.stringify(point("a", [530_000, 180_000])), /530000.*EPSG:4326/],
  ]) assert.throws(() => read(content), cause);
});

test("a dropped file is imported with exact numbers, and listed by page and condition", async (t) => {
  await put("trees:1", "older");
  const page = await open(t, "view=objects");
  const features = Array.from({ length: 130 }, (_, index) => point(index, [9, 9], { height: index, serial: "BIG" }));
  await drop(page, "trees.geojson", JSON.stringify({ type: "FeatureCollection", features }).replaceAll('"BIG"', "9007199254740993"));
  await page.click("#start-import");
  await Promise.all([shows(page, "#import-note", "Stored 129 of 130 features; 1 failed."), shows(page, "#import-problems", "trees:1")]);
  assert.equal(await call("GET", urlOf("trees:1")), "older");
  await page.check("#import-replace");
  await put("trees:2", "newer");
  await page.click("#start-import");
  await shows(page, "#import-note", "Stored 130 of 130 features.");
  assert.equal(await call("GET", urlOf("trees:2")), "newer");
  await page.keyboard.press("Escape");
  await page.click("#next-page");
  await shows(page, "#list-note", /^30 objects/);
  await submit(page, { "#list-where": "height = 77" });
  await page.reload();
  await Promise.all([shows(page, "#list-note", /^1 object/), shows(page, "#list tr", /trees:77.*9007199254740993.*9, 9.*s ago/)]);
});

test("a conflicting edit or delete is shown, and an edit retains the expiry and the position", async (t) => {
  const id = "<b>chest/..", save = () => page.click("#save-object");
  await put(id, { gold: 1 }, { "Nomad-Position": "1,1" });
  const page = await open(t, "view=objects&prefix=<");
  await page.getByRole("button", { name: id }).click();
  await page.fill("#object-value", '{"gold":');
  await save();
  await shows(page, "#editor-error", "JSON");
  await page.fill("#object-value", '{"gold":2}');
  await put(id, "<img src=x>", { "Nomad-Position": "2,2", "Nomad-Ttl": "3600" });
  await save();
  await Promise.all([shows(page, "#editor-error", "changed meanwhile"), shows(page, "#stored-value", "<img src=x>")]);
  assert.deepEqual([await call("GET", urlOf(id)), await page.locator("b, img").count()], ["<img src=x>", 0]);
  await page.click("#keep-own");
  await save();
  await shows(page, "#list tr", /"gold":2.*2, 2.*ago.*\d\d:\d\d:\d\d/);

  await page.getByRole("button", { name: id }).click();
  await page.locator("#editor").waitFor();
  await put(id, "newest");
  await page.click("#delete-object");
  await page.click("#take-stored");
  assert.equal(await page.inputValue("#object-value"), '"newest"');
  await page.click("#delete-object");
  await shows(page, "#list", "no such object");
});

test("a circle is drawn and found by keyboard, and then deleted", async (t) => {
  await put("well", "", { "Nomad-Position": "2,7.5" });
  const page = await open(t, "at=2,7,2");
  await shows(page, "#status", "live");
  await page.press("#draw-circle", "Enter");
  for (const key of ["Enter", "ArrowRight", "Enter", "ArrowLeft"]) await page.keyboard.press(key);
  await submit(page, { "#fence-id": "zone:round" });
  await drawn(page, "zone:round");
  const { geometry, properties } = await call("GET", urlOf("zone:round"));
  assert.ok(String(geometry.coordinates) === "2,7" && Math.abs(properties.radius - 0.7) < 0.05, JSON.stringify({ geometry, properties }));
  await page.press("#ask", "Enter");
  await page.keyboard.press("Enter");
  await shows(page, "#probe", /Shapes at this pointzone:roundNearest objectswell 0\.5/);
  await page.getByRole("button", { name: "zone:round" }).press("Enter");
  await page.click("#remove");
  await notDrawn(page, "zone:round");
});

test("an edit of a polygon retains its hole and its properties, and overwrites no other edit", async (t) => {
  const hole = [[2.9, 2], [3.1, 2], [3, 2.2], [2.9, 2]], type = { "Content-Type": "application/geo+json" };
  const park = (fee) => ({ type: "Feature", properties: { fee }, geometry: { type: "Polygon", coordinates: [[[3, 4], [1, 1], [5, 1], [3, 4]], hole] } });
  await put("park:1", park(1), type);
  const page = await open(t, "prefix=park:"), label = await drawn(page, "park:1"), top = { x: label.x, y: label.y + 6 };
  const reshape = async () => {
    await page.mouse.click(top.x, top.y + 40);
    await page.click("#reshape");
    await page.locator("#fence").waitFor();
    await drag(page, top, { x: top.x, y: top.y - 58 });
  };
  await reshape();
  await put("park:1", park(2), type);
  await page.click("#fence .primary");
  await shows(page, "#fence-error", "Nothing was saved");
  await page.keyboard.press("Escape");
  await reshape();
  await page.click("#fence .primary");
  await shows(page, "#details .type", "geo+json");
  const { geometry: { coordinates }, properties } = await call("GET", urlOf("park:1"));
  assert.deepEqual([coordinates[0].map((corner) => corner.map(Math.round)), coordinates[1], properties], [[[3, 5], [1, 1], [5, 1], [3, 5]], hole, { fee: 2 }]);
});

test("a trigger shows an event's own time, a stuck subject and the webhook's error", async (t) => {
  const webhook = await startServer(t, (_, response) => response.writeHead(422).end());
  await put("site:1", point("a", [8, 2], { radius: 1 }));
  const page = await open(t, "view=triggers", { timezoneId: "Europe/Paris" });
  await page.click("#new-trigger");
  await submit(page, { "#trigger-form [name=name]": "billing", "#trigger-form [name=subjects]": "van:", "[name=fences]": "site:", "[name=webhook]": webhook });
  await shows(page, "#trigger-notice", "whsec_");
  await call("PUT", `${urlOf("van:1")}/position?upsert=true`, '{"x":8,"y":2,"recordedAt":"2024-05-17T09:30:00Z"}', { "Nomad-Mode": "safe" });
  await Promise.all([shows(page, "#trigger tr", "2024-05-17 11:30:00enter"), shows(page, "#trigger-list", "1 stuck"), shows(page, "#trigger", /last error: .*422/)]);
  await page.click("[name=discard]");
  await shows(page, "#trigger-list [data-label=Backlog]", "none");
  await page.click("[name=delete-trigger]");
  await shows(page, "#trigger-list", "There is no trigger");
});

test("no view is wider than a phone", async (t) => {
  const page = await open(t, "", { viewport: { width: 360, height: 700 }, colorScheme: "dark" });
  for (const [view, text] of Object.entries({ Map: "in view", Objects: "trees:0", Reports: "No history rule", Triggers: "no history rule", Cluster: "super-peer" })) {
    await openView(page, view);
    await shows(page, "main:visible", text);
    assert.deepEqual(await page.locator("html, main:visible").evaluateAll((all) => all.map(({ scrollWidth }) => scrollWidth)), [360, 360], view);
  }
});

test("a page of another origin can neither frame the console nor write", async (t) => {
  const site = await startServer(t, (_, response) => response.setHeader("Content-Type", "text/html").end(`<iframe src="${dev.origin}/nomad/world"></iframe>`));
  const page = await openTab(t, browser, site, { isExpected: (problem) => /frame-ancestors|403/.test(problem) });
  assert.equal(await page.frameLocator("iframe").locator("#map").count(), 0);
  await page.evaluate((url) => fetch(url, { method: "POST", mode: "no-cors", body: '{"operations":[{"put":{"id":"forged"}}]}' }), `${dev.origin}/nomad/v1/batch`);
  assert.equal((await fetch(urlOf("forged"))).status, 404);
});
