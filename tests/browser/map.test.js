// The map of an ordinary node, whose objects move only when a test moves them.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { colourCells } from "../../src/api/rest/console/topology.js";
import { call, drawn, launchBrowser, movedFrom, notDrawn, openTab, shows, startDev } from "./support.js";

const SINGLE_NODE = ["--peers", "0"];
/** An object's label is this far above it. */
const LABEL_OFFSET_PX = 8;
let browser, dev;

before(async () => {
  browser = await launchBrowser();
  dev = await startDev(SINGLE_NODE);
});
after(async () => {
  await browser?.close();
  await dev?.stop();
});

const urlOf = (id, { origin } = dev) => `${origin}/nomad/v1/objects/${encodeURIComponent(id)}`;
const put = (id, position, value = "", node = dev) => call("PUT", urlOf(id, node), value, { "Nomad-Position": position });

async function openMap(t, options) {
  const page = await openTab(t, browser, `${dev.origin}/nomad/world`, options);
  await shows(page, "#status", "live");
  return page;
}

async function search(page, id) {
  await page.fill("#search", id);
  await page.press("#search", "Enter");
}

test("neighbouring cells get distinct colours, and keep them", () => {
  const names = Array.from({ length: 144 }, (_, index) => `group-${index}`);
  const touch = (a, b) => a !== b && Math.abs(a % 12 - b % 12) <= 1 && Math.abs(Math.floor(a / 12) - Math.floor(b / 12)) <= 1;
  const cells = names.map((group, a) => ({ group, neighbours: names.filter((_, b) => touch(a, b)) }));
  const earlier = colourCells(cells.slice(70), new Map());
  for (const previous of [new Map(), earlier, new Map(names.map((name) => [name, 0]))]) {
    const colours = colourCells(cells, previous);
    for (const { group, neighbours } of cells) assert.ok(neighbours.every((other) => colours.get(other) !== colours.get(group)), group);
  }
  assert.deepEqual(new Map([...colourCells(cells, earlier)].filter(([group]) => earlier.has(group))), earlier);
});

test("the entry page leads to the map, on which a click only inspects a node", async (t) => {
  const page = await openTab(t, browser, dev.origin);
  await page.getByRole("link", { name: "Console" }).click();
  await page.getByRole("button", { name: "node-0" }).click();
  await shows(page, "#details .role", "super-peer");
  assert.ok(await page.locator("#demo").isHidden() && await page.locator("#tour").isHidden());
});

test("objects appear, move and disappear", async (t) => {
  const page = await openMap(t);
  await put("scout", "2,2");
  const start = await drawn(page, "scout");
  await call("PUT", `${urlOf("scout")}/position`, '{"x":3,"y":3}', { "Nomad-Mode": "live" });
  const way = await movedFrom(page, "scout", start, 50);
  assert.ok(way.x > 0 && way.y < 0, "y grows upwards");
  await call("DELETE", urlOf("scout"));
  await notDrawn(page, "scout");
});

test("ids and values with markup stay text", async (t) => {
  const [id, value] = ["<img src=x onerror=alert(1)>", '</dd><script>alert(2)</script><b id="bold">&amp;'];
  await put(id, "8,2", value);
  const page = await openMap(t);
  const { x, y } = await drawn(page, id);
  await page.mouse.click(x, y + LABEL_OFFSET_PX);
  await shows(page, "#details .replicas", "node-0");
  assert.equal(await page.textContent("#details .id"), id);
  assert.equal(await page.textContent("#details .value"), value);
  assert.equal(await page.textContent("#hover"), id);
  await page.fill("#search", "<");
  assert.equal(await page.getAttribute("#ids option", "value"), id);
  assert.equal(await page.locator("img, b, aside script").count(), 0);
});

test("search follows an object's value until it is deleted", async (t) => {
  await put("chest/1", "1,9", "gold");
  const page = await openMap(t);
  await search(page, "nothing");
  await shows(page, "#details", "no such object");
  const corner = await drawn(page, "chest/1");
  await search(page, "chest/1");
  await shows(page, "#details .value", "gold");
  await shows(page, "#details .home", "group-");
  await movedFrom(page, "chest/1", corner, 300);
  await put("chest/1", "1,9", new Uint8Array([0xff, 0]));
  await shows(page, "#details .value", "2 bytes: ff 00");
  await call("DELETE", urlOf("chest/1"));
  await shows(page, "#details", "deleted");
});

test("wheel, mouse, keys and touch change the view, and the watch follows", async (t) => {
  await put("near", "6,6");
  await put("far", "1,1");
  const page = await openMap(t, { hasTouch: true });
  const near = await drawn(page, "near");
  await page.mouse.move(near.x, near.y + LABEL_OFFSET_PX);
  await page.mouse.wheel(0, -300);
  await page.mouse.wheel(0, -300);
  await shows(page, "#summary", /^1 object in view/);

  let start = await drawn(page, "near");
  await page.mouse.down();
  await page.mouse.move(near.x - 100, near.y + LABEL_OFFSET_PX);
  await page.mouse.up();
  assert.ok((await movedFrom(page, "near", start, 90)).x < 0);

  start = await drawn(page, "near");
  await page.keyboard.press("ArrowUp");
  assert.ok((await movedFrom(page, "near", start, 70)).y > 0);

  const session = await page.context().newCDPSession(page);
  const touch = (type, ...xs) => session.send("Input.dispatchTouchEvent", { type, touchPoints: xs.map((x) => ({ x, y: 350 })) });
  await touch("touchStart", 50, 550);
  await touch("touchMove", 280, 320);
  await touch("touchEnd");
  await shows(page, "#summary", /^\d+ objects in view/);
  await page.keyboard.press("0");
  await drawn(page, "far");
});

test("after a gap or a reconnection, only the new snapshot is shown", async (t) => {
  await put("tower", "7,8");
  let socket, watch;
  const prepare = (tab) => tab.routeWebSocket(/watch/, (route) => {
    socket = route;
    route.connectToServer().onMessage((message) => {
      watch = JSON.parse(message).events[0].watch;
      route.send(message);
    });
  });
  const page = await openMap(t, { prepare });
  await drawn(page, "tower");
  const events = [{ kind: "gap" }, { kind: "enter", id: "ghost", object: { position: { x: 3, y: 3 } } }, { kind: "snapshotEnd" }];
  socket.send(JSON.stringify({ events: events.map((event) => ({ ...event, watch })) }));
  await drawn(page, "ghost");
  await notDrawn(page, "tower");
  await socket.close();
  await drawn(page, "tower");
  await notDrawn(page, "ghost");
});

test("a refused watch falls back to the density", async (t) => {
  const limited = await startDev(SINGLE_NODE, { LIMITS_WATCHES: "1" });
  await put("tree", "3,3", "", limited);
  const first = await openTab(t, browser, `${limited.origin}/nomad/world`);
  t.after(() => limited.stop());
  await drawn(first, "tree");
  const second = await openTab(t, browser, `${limited.origin}/nomad/world`);
  await shows(second, "#trouble", /refused.*limits\.watches/);
  await second.waitForFunction(() => window.frame.squares === 1);
  await Promise.all([first.close(), second.close()]);
});

test("a plane with a negative origin is shown whole", async (t) => {
  const shifted = await startDev(SINGLE_NODE, { NODE_WORLD_MINX: "-8", NODE_WORLD_MINY: "-5" });
  await put("middle", "-3,0", "", shifted);
  await put("corner", "-8,-5", "", shifted);
  const page = await openTab(t, browser, `${shifted.origin}/nomad/world`);
  t.after(() => shifted.stop());
  const [middle, corner, canvas] = [await drawn(page, "middle"), await drawn(page, "corner"), await page.locator("#map").boundingBox()];
  assert.ok(Math.abs(middle.x - canvas.width / 2) < 1 && Math.abs(middle.y + LABEL_OFFSET_PX - canvas.y - canvas.height / 2) < 1, JSON.stringify(middle));
  assert.ok(corner.x < middle.x && corner.y > middle.y);
});

test("very many objects are shown as a density until the view is small enough", async (t) => {
  const puts = Array.from({ length: 6000 }, (_, index) => (
    { put: { id: `tree:${index}`, value: "", position: { x: index % 100 / 10, y: Math.floor(index / 100) / 6 } } }
  ));
  while (puts.length > 0) await call("POST", `${dev.origin}/nomad/v1/batch`, JSON.stringify({ operations: puts.splice(0, 1000) }));
  const page = await openTab(t, browser, `${dev.origin}/nomad/world`);
  await shows(page, "#status", "density");
  await page.waitForFunction(() => window.frame.squares > 1000);
  await search(page, "tree:2020");
  await shows(page, "#status", "live");
  await page.waitForFunction(() => window.frame.squares === 0);
});
