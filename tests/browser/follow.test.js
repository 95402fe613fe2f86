// The page that follows one object, on a phone, with a customer's token, and under a proxy's prefix.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { parsePoint } from "../../src/api/rest/console/follow/link.js";
import { drag, drawn, launchBrowser, movedFrom, openTab, shows, startBehindProxy } from "./support.js";

const PHONE = { viewport: { width: 390, height: 760 }, ignoreHTTPSErrors: true };
/** The browser itself reports a 401, also that of a WebSocket. */
const isExpected = (problem) => /status of 401|^WebSocket connection to/.test(problem);
let browser, node;

before(async () => {
  [browser, node] = await Promise.all([launchBrowser(), startBehindProxy({ isSecure: true, settings: { NODE_WORLD_KIND: "earth" } })]);
});
after(async () => {
  await browser?.close();
  await node?.stop();
});

const linkTo = (parameters) => `${node.url}/nomad/follow#${new URLSearchParams(parameters)}`;
const tokenFor = (subject, grant, ttl = "15m") => node.run("token", "create", subject, "--grant", grant, "--ttl", ttl);

test("a link follows its object through a lost connection, until the token is revoked", async (t) => {
  const id = "courier:<b>&7", token = await tokenFor("order-1", `position:${id}`), urls = [], received = [];
  let socket, isDown = false;
  const prepare = async (tab) => {
    tab.on("request", (request) => urls.push(request.url().split("#")[0]));
    await tab.routeWebSocket(/watch/, (route) => {
      urls.push(route.url());
      if (isDown) return route.close();
      socket = route;
      route.connectToServer().onMessage((message) => {
        received.push(message);
        route.send(message);
      });
    });
  };
  const page = await openTab(t, browser, linkTo({ id, token, to: "2.35,48.865" }), { ...PHONE, isExpected, prepare });
  await shows(page, "#state", "There is nothing to follow");
  await node.run("put", id, '{"phone":"555"}');
  await shows(page, "#state", "There is no position yet");
  await node.run("move", id, "2.35,48.86");
  await Promise.all([shows(page, "#state", "Live position"), shows(page, "#distance", "556 m from"), shows(page, "#age", /Updated \d+ s ago/)]);
  const [courier, destination] = await Promise.all([drawn(page, id), drawn(page, "Destination")]);
  assert.ok(Math.abs(courier.y - destination.y - 556 / 2.5) < 10 && Math.abs(courier.x - destination.x) < 1, JSON.stringify({ courier, destination }));

  await drag(page, { x: 200, y: 300 }, { x: 300, y: 300 });
  const dragged = await movedFrom(page, id, courier, 90);
  await page.getByRole("button", { name: "Follow again" }).click();
  await movedFrom(page, id, { x: courier.x + dragged.x, y: courier.y }, 90);

  isDown = true;
  await socket.close();
  await shows(page, "#state", "The connection is lost");
  await node.run("move", id, "2.35,48.864");
  isDown = false;
  await Promise.all([shows(page, "#state", "Live position"), shows(page, "#distance", "111 m from")]);
  await page.clock.setFixedTime(Date.now() + 600_000);
  await Promise.all([shows(page, "#state", "Last known position"), shows(page, "#age", "10 min ago")]);
  await page.reload();
  await shows(page, "#distance", "111 m from");

  await node.run("token", "revoke", "order-1");
  await shows(page, "#state", "This link has expired");
  assert.ok(await page.isHidden("#map"));
  assert.ok(received.length > 0 && !received.join().includes('"value"'), received.join());
  assert.deepEqual(urls.filter((url) => url.includes(token) || !url.includes("/geo/nomad/")), []);
});

test("a link says why it shows nothing", async (t) => {
  const [brief, token, unrelated] = await Promise.all([tokenFor("order-2", "read:courier:2", "1s"), tokenFor("order-3", "read:courier:2"), tokenFor("order-4", "metrics")]);
  await node.run("put", "courier:2", "", "--at", "2.35,48.86");
  const page = await openTab(t, browser, linkTo({ id: "courier:2", token, to: "north" }), { ...PHONE, isExpected });
  await Promise.all([drawn(page, "courier:2"), shows(page, "#map-error", "It must be longitude,latitude.")]);
  await node.run("delete", "courier:2");
  await shows(page, "#state", "There is nothing to follow");
  for (const [parameters, text] of [
    [{ id: "courier:3", token }, "not valid"],
    [{ id: "courier:2", token: unrelated }, "not valid"],
    [{ id: "courier:2", token: token.slice(0, -8) }, "not valid"],
    [{ id: "courier:2" }, "not valid"],
    [{ token }, "not valid"],
    [{ id: "courier:2", token: brief }, "has expired"],
  ]) {
    await page.goto("about:blank");
    await page.goto(linkTo(parameters));
    await shows(page, "#state", text);
  }
});

test("a destination is two numbers in the world", () => {
  const earth = { minX: -180, minY: -90, width: 360, height: 180 };
  assert.deepEqual(parsePoint("-2.5, 90", earth), { x: -2.5, y: 90 });
  for (const text of ["", "1", "1,", "1,2,3", "1,91", "a,b"]) assert.equal(parsePoint(text, earth), null, text);
});
