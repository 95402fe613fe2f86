// The map and the game of `nomad dev --demo`.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { call, drawn, launchBrowser, movedFrom, notDrawn, openTab, openView, shows, startDev } from "./support.js";

/** A node's label is this far below it. */
const LABEL_OFFSET_PX = 27;
/** Without a graphics card, a larger game takes most of a core. */
const GAME_VIEWPORT = { width: 400, height: 400 };
let browser, demo;

/** The browser itself reports the refused transaction of a player that is second at a coin, or whose client retries. */
const isLostRace = (problem) => /status of (404|412|503).*transaction/.test(problem);

before(async () => {
  browser = await launchBrowser();
  demo = await startDev(["--demo"]);
});
after(async () => {
  await browser?.close();
  await demo?.stop();
});

async function openMap(t, options) {
  const page = await openTab(t, browser, `${demo.printed("The map")}?prefix=walker:`, options);
  await shows(page, "#status", "live");
  await shows(page, "#summary", "300 objects in view, 9 nodes, 3 groups");
  return page;
}

/** Waits until a game sees walkers, and returns its player's id. */
async function playerOf(page) {
  await shows(page, "[role=status]", /In sight: [1-9]\d* walkers/);
  return (await page.textContent("[role=status]")).match(/player:\w+/)[0];
}

/** Selects an object, and waits until the map has seen it move. */
async function seeWalking(page, id, setOff = () => {}) {
  await page.fill("#search", id);
  await page.press("#search", "Enter");
  await shows(page, "#details .position", ",");
  await page.click("#fit");
  await drawn(page, "node-0");
  await drawn(page, "node-1");
  const start = await drawn(page, id);
  await setOff();
  await movedFrom(page, id, start, 10);
}

test("walkers move, and show their value, home and replicas", async (t) => {
  const page = await openMap(t);
  assert.match(await page.innerText("#tour"), /^(?!.*Vehicles).*300 walkers/s);
  await seeWalking(page, "walker:7");
  await shows(page, "#details .value", '{"gold":100}');
  await shows(page, "#details .home", "group-");
  await shows(page, "#details .replicas", /^node-\d, node-\d, node-\d$/);
});

test("two tabs of the game see each other and the walkers", async (t) => {
  const join = async () => {
    const page = await openTab(t, browser, demo.printed("A game"), { viewport: GAME_VIEWPORT, isExpected: isLostRace });
    return [page, await playerOf(page)];
  };
  const [[first, firstId], [second, secondId]] = [await join(), await join()];
  await drawn(first, secondId);
  await first.fill("input", "<b>hello</b>");
  await first.press("input", "Enter");
  await shows(second, "#chat", `${firstId.replace("player:", "")}: <b>hello</b>`);
  const start = await drawn(second, firstId);
  // A step of five frames, which is too short to leave the other's sight.
  await first.evaluate(async () => {
    dispatchEvent(new KeyboardEvent("keydown", { key: "ArrowRight" }));
    for (let frames = 0; frames < 5; frames++) await new Promise(requestAnimationFrame);
    dispatchEvent(new KeyboardEvent("keyup", { key: "ArrowRight" }));
  });
  assert.ok((await movedFrom(second, firstId, start, 3)).x > 0);
  await first.keyboard.down("ArrowRight");
  await notDrawn(second, firstId);
  await first.keyboard.up("ArrowRight");

  const { expiresAt } = await call("GET", `${demo.origin}/nomad/v1/objects/${firstId}/location`);
  assert.ok(expiresAt > 0, "a player that does not leave expires");
  const map = await openTab(t, browser, `${demo.printed("The map")}?prefix=player:`);
  await shows(map, "#summary", /^2 objects/);
  await Promise.all([first.goto("about:blank"), second.goto("about:blank")]);
  await shows(map, "#summary", /^0 objects/).catch(async (cause) => {
    const { items } = await call("GET", `${demo.origin}/nomad/v1/objects?scope=network&prefix=player:`);
    throw new Error(`the map shows "${await map.textContent("#summary")}", and the nodes have ${items.length} players`, { cause });
  });
});

test("a player leaves although its client has just given up on the page's node", async (t) => {
  const page = await openTab(t, browser, demo.printed("A game"), { viewport: GAME_VIEWPORT, isExpected: isLostRace });
  const id = await playerOf(page);
  const map = await openTab(t, browser, `${demo.printed("The map")}?prefix=${id}`);
  await shows(map, "#summary", /^1 object/);
  // A navigation fails the requests in flight like this. The check of the next node then never ends.
  await page.evaluate(() => new Promise((resolve) => {
    const send = fetch;
    window.fetch = (url, options) => {
      if (url.includes("/nearby")) return Promise.reject(new TypeError("Failed to fetch"));
      return url.endsWith("/healthz") ? new Promise(() => resolve()) : send(url, options);
    };
  }));
  await page.goto("about:blank");
  await shows(map, "#summary", /^0 objects/);
});

test("a coin between two players counts once, and a player that is too fast is refused", async (t) => {
  // Both players begin at the centre.
  const prepare = (tab) => tab.addInitScript(() => {
    const { random } = Math;
    Math.random = () => new Error().stack.includes("at join") && !new Error().stack.includes("scatterCoins") ? 0.5 : random();
  });
  const join = () => openTab(t, browser, demo.printed("A game"), { viewport: GAME_VIEWPORT, isExpected: isLostRace, prepare });
  const games = [await join(), await join()];
  await Promise.all(games.map(playerOf));
  // Neither transaction starts before both players have seen the coin.
  const held = [];
  const attempts = games.map((game) => game.waitForResponse((response) => response.status() !== 503 && response.request().postData()?.includes("coin:rare")));
  for (const game of games) {
    await game.route("**/transaction", (route) => {
      if (held.length === 2 || !route.request().postData().includes("coin:rare")) return route.continue();
      if (held.push(route) === 2) held.forEach((waiting) => waiting.continue());
    });
  }
  await call("PUT", `${demo.origin}/nomad/v1/objects/coin:rare`, "", { "Nomad-Position": "5,5", "Nomad-Mode": "safe" });
  const wins = (await Promise.all(attempts)).map((response) => response.ok());
  assert.deepEqual(wins.toSorted(), [false, true]);
  await shows(games[wins.indexOf(true)], "#scores", /Your score: [1-9]/);
  await shows(games[wins.indexOf(false)], "#scores", /· \w+: [1-9]/);

  await games[1].goto("about:blank");
  // The player runs to and fro, so that no wall stops it.
  await games[0].evaluate(() => {
    const keys = ["ArrowLeft", "ArrowRight"], send = (type, key) => dispatchEvent(new KeyboardEvent(type, { key }));
    send("keydown", "Shift");
    setInterval(() => keys.reverse().forEach((key, index) => send(index ? "keyup" : "keydown", key)), 1500);
  });
  await shows(games[0], "#notice", "Too fast");
  await games[0].goto("about:blank");
});

test("a click kills the node that serves the map and a game, and another restarts it", async (t) => {
  const { nodes } = await call("GET", `${demo.origin}/nomad/demo/nodes`);
  // The browser itself reports a request that the kill cuts off.
  const isExpected = (problem) => /net::ERR_|^WebSocket connection to/.test(problem) && problem.includes(new URL(demo.origin).host);
  const errors = [];
  const prepare = (tab) => tab.once("websocket", (socket) => socket.on("framereceived", ({ payload }) => {
    errors.push(...JSON.parse(payload).events.filter(({ kind }) => kind === "error"));
  }));
  const page = await openMap(t, { isExpected, prepare });
  // It also reports a 503 or 504 that the game's client retries.
  const game = await openTab(t, browser, demo.printed("A game"), { viewport: GAME_VIEWPORT, isExpected: (problem) => isExpected(problem) || isLostRace(problem) || /status of 50[34]/.test(problem) });
  const player = await playerOf(game);
  const { x, y } = await drawn(page, "node-0");
  await page.mouse.click(x, y - LABEL_OFFSET_PX);
  await shows(page, "#events", "node-0 was killed");
  await shows(page, "#events", /the map continues through node-[1-8]/);
  await shows(page, "#events", /node-[36] is the new super-peer/);
  await shows(page, "#status", "live");
  await assert.rejects(fetch(`${demo.origin}/healthz`));
  assert.deepEqual(errors, [], "only a graceful stop announces the end of a watch");

  // The game has lost its node too, and its moves reach the map through another.
  await seeWalking(page, player, () => game.keyboard.down("ArrowUp"));
  await game.goto("about:blank");
  // A batch succeeds whether or not the closing page has deleted its player.
  await call("POST", `${nodes[1].url}/nomad/v1/batch`, JSON.stringify({ operations: [{ delete: { id: player } }] }));

  // This walker's moves went through the killed node. A page of one can be empty while it moves.
  const { items } = await call("GET", `${nodes[1].url}/nomad/v1/nearby?x=2.5&y=2.8&limit=10&prefix=walker:`);
  await seeWalking(page, items[0].id);

  await shows(page, ".node.killed", "node-0");
  await page.mouse.click(x, y - LABEL_OFFSET_PX);
  await shows(page, "#events", "node-0 was restarted");
  await shows(page, "#status", "live");
  await shows(page, ".node.alive", "node-0");
});

test("a group whose nodes are all killed is hatched until they are back", async (t) => {
  const names = ["node-2", "node-5", "node-8"];
  const page = await openMap(t);
  for (const name of names) await page.locator(".node.alive, .node.suspect", { hasText: name }).click();
  await page.waitForFunction(() => window.frame.hatchings === 1);
  await page.reload();
  await drawn(page, "does not respond");
  await shows(page, "#status", "degraded");
  await shows(page, "#trouble", /Changes from .* may be late/);
  for (const name of names) await page.locator(".node.killed", { hasText: name }).click();
  await page.waitForFunction(() => window.frame.hatchings === 0);
  await shows(page, "#events", "the watch has recovered");
  await shows(page, "#status", "live");
  await shows(page, "#summary", "300 objects in view");
});

test("a crowd is divided among the groups, and an added group gets its part", async (t) => {
  for (const prefix of ["coin:", "player:", "score:"]) {
    const { items } = await call("GET", `${demo.origin}/nomad/v1/objects?scope=network&prefix=${prefix}`);
    if (items.length > 0) await call("POST", `${demo.origin}/nomad/v1/batch`, JSON.stringify({ operations: items.map(({ id }) => ({ delete: { id } })) }));
  }
  const page = await openMap(t);
  /** Waits until this many groups have about equal parts of the walkers, and one of them spills. */
  const evensOut = (count) => page.waitForFunction((groups) => {
    const lines = [...document.querySelectorAll("#groups .load")].map((line) => line.textContent.match(/(\d+) objects.*share (\d+)/));
    const isEven = (line) => line && line[1] <= 1.4 * 300 / groups && line[1] >= 0.3 * 300 / groups;
    return lines.length === groups && lines.every(isEven) && lines.some((line) => line[2] < 100);
  }, count, { timeout: 120_000 });
  await page.click("#crowd");
  await shows(page, "#crowd", "Disperse the crowd");
  const isGathered = async () => (await call("GET", `${demo.origin}/nomad/v1/nearby?x=3.8&y=2&radius=1&limit=1000`)).items.length > 290;
  while (!await isGathered()) await page.waitForTimeout(500);
  await evensOut(3);
  await page.click("#add-group");
  await shows(page, "#summary", "12 nodes, 4 groups");
  await evensOut(4);
  await openView(page, "Cluster");
  await shows(page, "#health", "All is well: 12 nodes in 4 groups. Each group can lose 1 node.");
});
