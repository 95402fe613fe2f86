// What a real game does on its login server: it issues tokens, places players and scatters coins. A player's token can do none
// of that. The demo gives full access to requests without a token, so here the page plays that part too.
//
// Outside the demo, one token does everything, and so cannot have a speed limit. Give it as `#token=…`, or when the page asks:
//   nomad token create ada --grant 'write,move,hold:player:{sub} write,hold:score:{sub} write:chat:{sub}:* write,delete:coin:* read:*'

import { Client } from "./nomad-store.js"; // The npm package, as one file.

/** The life of a coin, and of a player whose page never holds it. */
const TTL_S = 90;
const COINS = 60;
const SCATTER_MS = 5000;

/** @typedef {{minX: number, minY: number, width: number, height: number}} Arena */

function storedToken() {
  const given = new URLSearchParams(location.hash.slice(1)).get("token");
  if (given !== null) {
    sessionStorage.setItem("nomad.token", given);
    history.replaceState(null, "", location.pathname + location.search);
  }
  return sessionStorage.getItem("nomad.token") ?? "";
}

/** Returns a random point in the central part of the arena. @param {Arena} arena @param {number} part */
function somewhere({ minX, minY, width, height }, part) {
  const fraction = () => 0.5 + part * (Math.random() - 0.5);
  return { x: minX + width * fraction(), y: minY + height * fraction() };
}

/** Replaces the coins that were taken or have expired. If two tabs try that, one succeeds. @param {Client} server @param {Arena} arena */
async function scatterCoins(server, arena) {
  const missing = new Set(Array.from({ length: COINS }, (_, number) => `coin:${number}`));
  for await (const { id } of server.nearby(somewhere(arena, 0), { prefix: "coin:", limit: COINS })) missing.delete(id);
  const coins = [...missing].map((id) => ({ id, value: "", position: somewhere(arena, 0.95), ttl: TTL_S + Math.round(TTL_S * Math.random()) }));
  if (coins.length > 0) await server.batch(coins.map((coin) => ({ op: "put", mustNotExist: true, ...coin })));
}

/** Puts a new player into the world, and returns its client. */
export async function join() {
  const server = new Client(location.origin, { token: storedToken() });
  const [world, { subject }] = await Promise.all([server.world(), server.whoami()]);
  const name = subject || crypto.randomUUID().slice(0, 6), isDemo = location.pathname.startsWith("/nomad/demo/");
  if (world.kind === "earth" && !isDemo) throw new Error("Outside the demo, this game needs a plane: start the nodes without node.world.kind: earth.");
  /** @type {{token?: string, arena: Arena}} */
  const { token, arena } = isDemo ? await (await fetch(`players/${name}`, { method: "POST" })).json() : { arena: world };
  const id = `player:${name}`, start = somewhere(arena, 0.1);
  await server.put(id, { gold: 0 }, { position: start, ttl: TTL_S, mode: "safe" });
  await server.increment(`score:${name}`, { by: 0, ttl: TTL_S });
  await scatterCoins(server, arena);
  setInterval(() => scatterCoins(server, arena).catch(console.info), SCATTER_MS);
  return { store: token ? new Client(location.origin, { token }) : server, name, arena, start, isEarth: world.kind === "earth" };
}
