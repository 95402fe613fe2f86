// A multiplayer game without a game server. `nomad dev --demo` serves it and prints its address.
// Each player is an object. It sends its position on a stream, and has a view of its surroundings.
//
// A secure node needs a token, as `#token=…` in the address or when the page asks for it:
//   nomad token create ada --grant 'write,move,delete:player:{sub} read:* within:2:player:{sub}'

import { Client, Unauthenticated } from "./nomad-store.js"; // The npm package, as one file.

/** @typedef {{x: number, y: number}} Point */

const canvas = /** @type {HTMLCanvasElement} */ (document.querySelector("canvas"));
const pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
const status = /** @type {HTMLElement} */ (document.querySelector("[role=status]"));

/** Shows why the game has stopped. If the node wants another token, asks for it. @param {ErrorEvent} event */
function onFailure(event) {
  status.textContent = event.error.message;
  if (!(event.error instanceof Unauthenticated)) return;
  event.preventDefault();
  const entered = prompt(`${event.error.message}\n\nToken:`);
  if (!entered) return;
  sessionStorage.setItem("nomad.token", entered);
  location.reload();
}
addEventListener("error", onFailure, { once: true });

const given = new URLSearchParams(location.hash.slice(1)).get("token");
if (given !== null) {
  sessionStorage.setItem("nomad.token", given);
  history.replaceState(null, "", location.pathname + location.search);
}
const store = new Client(location.origin, { token: sessionStorage.getItem("nomad.token") ?? "" });

const [{ kind, minX, minY, width, height }, { subject, grants }] = await Promise.all([store.world(), store.whoami()]);
if (kind === "earth") throw new Error("This game needs a plane: start the nodes without node.world.kind: earth.");
const bounds = grants.filter((grant) => grant.startsWith("within:")).map((grant) => Number(grant.split(":")[1]));
const SIGHT = Math.min(width / 5, ...bounds);
const SPEED = width / 12; // per second
const HALF = canvas.width / 2, SCALE = HALF / SIGHT; // in pixels
const TTL_S = 90; // A browser runs the timers of a hidden tab as rarely as once a minute.

const id = `player:${subject || crypto.randomUUID().slice(0, 6)}`;
const me = { x: minX + width * (0.45 + Math.random() / 10), y: minY + height * (0.45 + Math.random() / 10) };

/** Creates the player or renews its ttl. If the tab crashes, the player expires. */
const save = () => store.put(id, { gold: 0 }, { position: me, ttl: TTL_S });
await save();
setInterval(() => save().catch(console.warn), TTL_S * 1000 / 4);
onpagehide = () => void store.delete(id);

const [others, moves] = await Promise.all([store.view({ area: { around: id, radius: SIGHT } }), store.positions()]);
/** @type {Map<string, Point>} Where the others are drawn. */
let drawn = new Map();

const keys = new Set();
/** @type {Point | null} The direction of the pressed pointer from the centre. */
let pointer = null;
onkeydown = (event) => void keys.add(event.key);
onkeyup = (event) => void keys.delete(event.key);
onblur = () => keys.clear();
canvas.onpointerdown = canvas.onpointermove = canvas.onpointerup = canvas.onpointerleave = ({ type, buttons, offsetX, offsetY }) => {
  pointer = buttons && type !== "pointerleave" ? { x: offsetX - canvas.clientWidth / 2, y: canvas.clientHeight / 2 - offsetY } : null;
};

/** Draws an object relative to the player. @param {string} name @param {Point} position */
function draw(name, { x, y }) {
  const left = HALF + (x - me.x) * SCALE, top = HALF - (y - me.y) * SCALE, isPlayer = name.startsWith("player:");
  pen.fillStyle = name === id ? "#55d391" : isPlayer ? "#f0b94d" : "#7f8fa3";
  pen.beginPath();
  pen.arc(left, top, isPlayer ? 11 : 5, 0, 2 * Math.PI);
  pen.fill();
  if (isPlayer) pen.fillText(name, left, top - 18);
}

/** @param {number} last the time of the previous frame @param {number} now */
function frame(last, now) {
  const seconds = Math.min(now - last, 100) / 1000;
  const way = pointer ?? { x: +keys.has("ArrowRight") - +keys.has("ArrowLeft"), y: +keys.has("ArrowUp") - +keys.has("ArrowDown") };
  const step = SPEED * seconds / (Math.hypot(way.x, way.y) || 1);
  me.x = Math.min(Math.max(me.x + way.x * step, minX), minX + width);
  me.y = Math.min(Math.max(me.y + way.y * step, minY), minY + height);
  if (way.x || way.y) moves.send(id, me);

  const part = seconds * 8; // Smooths the steps between two events.
  drawn = new Map([...others].map(([name, { position: to = me }]) => {
    const { x, y } = drawn.get(name) ?? to;
    return [name, { x: x + (to.x - x) * part, y: y + (to.y - y) * part }];
  }));
  pen.clearRect(0, 0, canvas.width, canvas.height);
  pen.strokeRect(HALF + (minX - me.x) * SCALE, HALF - (minY - me.y) * SCALE, width * SCALE, -height * SCALE);
  drawn.forEach((position, name) => draw(name, position));
  draw(id, me);

  const players = [...others.keys()].filter((other) => other.startsWith("player:"));
  const sight = [`${others.size - players.length} walkers`, ...players].join(", ");
  const text = `You are ${id}. In sight: ${sight}.${others.isCurrent ? "" : " Changes may be late."}`;
  if (status.textContent !== text) status.textContent = text;
  requestAnimationFrame((next) => frame(now, next));
}

Object.assign(pen, { font: "15px system-ui, sans-serif", textAlign: "center", strokeStyle: "#7f8fa3" });
frame(0, 0);
