// A multiplayer game without a game server. `nomad dev --demo` serves it and prints its address.
// Each player is an object. It holds that object, sends its position on a stream, and has a view of its surroundings.
//
// The nodes enforce the speed and the reach of the player's token, and that only one player takes a coin. They do not check
// that a score is earned: where that matters, a server must run the transaction.

import { join } from "./lobby.js";
import { NotFound, PreconditionFailed, Unauthenticated } from "./nomad-store.js"; // The npm package, as one file.

/** @typedef {{x: number, y: number}} Point */

const canvas = /** @type {HTMLCanvasElement} */ (document.querySelector("canvas"));
const pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
const status = /** @type {HTMLElement} */ (document.querySelector("[role=status]"));
const [board, notice, chat] = /** @type {[HTMLElement, HTMLElement, HTMLElement]} */ (["#scores", "#notice", "#chat"].map((name) => document.querySelector(name)));
const input = /** @type {HTMLInputElement} */ (document.querySelector("input"));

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

const { store, name, arena: { minX, minY, width, height }, start: me, isEarth } = await join();
const id = `player:${name}`, { grants } = await store.whoami();
const limits = (/** @type {string} */ kind) => grants.filter((grant) => grant.startsWith(kind)).map((grant) => Number(grant.split(":")[1]));
/** The length of one unit of x and of y. On Earth, that of a degree in metres. */
const UNIT = isEarth ? { x: 111_195 * Math.cos(me.y * Math.PI / 180), y: 111_195 } : { x: 1, y: 1 };
const SIGHT = Math.min(width * UNIT.x / 5, ...limits("within:")), REACH = SIGHT / 16;
const SPEED = 0.95 * (limits("speed:")[0] ?? width * UNIT.x / 12); // per second
const CHEAT_FACTOR = 5;
const SEND_PAUSE_MS = 50;
const GRACE_MS = 5000;
const MESSAGE_TTL_S = 10;
const HALF = canvas.width / 2, SCALE = HALF / SIGHT; // in pixels

const area = { around: id, radius: SIGHT };
const [others, messages, scores, moves, presence] = await Promise.all([
  store.view({ area }), store.view({ area, prefix: "chat:", values: true }), store.view({ prefix: "score:", values: true }), store.positions(),
  // The nodes remove the player and its score soon after this page is gone, even if it crashes.
  store.hold(id, { graceMs: GRACE_MS }), store.hold(`score:${name}`, { graceMs: GRACE_MS }),
]);
void presence.ended.then((error) => notice.textContent = `You have left the game; reload the page. ${error?.message ?? ""}`);
/** The coins that this player has just tried to take. */
const claimed = new Set();
let hasMoved = false;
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

/** Of the players that reach a coin, only the one whose transaction deletes it scores. @param {string} coin */
async function take(coin) {
  claimed.add(coin);
  try {
    await store.transaction([{ op: "delete", id: coin, mustExist: true }, { op: "increment", id: `score:${name}` }]);
    notice.textContent = `You took ${coin}.`;
  } catch (error) {
    notice.textContent = error instanceof NotFound || error instanceof PreconditionFailed ? `${coin} is gone, or out of reach.` : `${error}`;
  }
  setTimeout(() => claimed.delete(coin), 3000);
}

// A message is a short-lived object where its speaker stands, so the players in sight have it in their views.
input.onchange = () => {
  store.put(`chat:${name}:${Date.now()}`, input.value, { position: me, ttl: MESSAGE_TTL_S }).catch((error) => notice.textContent = `${error}`);
  input.value = "";
};

/** Sends the position. A refusal names the position that the player has, and the player continues from there. */
async function sendPosition() {
  if (hasMoved) moves.send(id, me);
  hasMoved = false;
  const refused = (await moves.flush().catch(() => [])).findLast(({ code }) => code === "TOO_FAR");
  if (refused?.position) {
    Object.assign(me, { x: refused.position.x, y: refused.position.y });
    notice.textContent = "Too fast: the node has refused your move.";
  }
  setTimeout(sendPosition, SEND_PAUSE_MS);
}

/** Returns the way from the player to a position. @type {(position: Point) => Point} */
const wayTo = ({ x, y }) => ({ x: (x - me.x) * UNIT.x, y: (y - me.y) * UNIT.y });

/** Draws an object relative to the player. @param {string} object @param {Point} position */
function draw(object, position) {
  const { x, y } = wayTo(position), left = HALF + x * SCALE, top = HALF - y * SCALE;
  const isPlayer = object.startsWith("player:"), isCoin = object.startsWith("coin:");
  pen.fillStyle = object === id ? "#55d391" : isPlayer ? "#7db4ff" : isCoin ? "#ffcf40" : "#4d5a6b";
  pen.beginPath();
  pen.arc(left, top, isPlayer ? 13 : isCoin ? 9 : 4, 0, 2 * Math.PI);
  pen.fill();
  if (isPlayer) pen.fillText(object, left, top - 20);
}

/** @type {(target: HTMLElement, text: string) => void} */
function show(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

function showTexts() {
  const inSight = (/** @type {string} */ prefix) => [...others.keys()].filter((other) => other.startsWith(prefix));
  const sight = [`${inSight("walker:").length} walkers`, `${inSight("coin:").length} coins`, ...inSight("player:")].join(", ");
  show(status, `You are ${id}. In sight: ${sight}.${others.isCurrent ? "" : " Changes may be late."}`);
  const rivals = [...scores].map(([score, entry]) => ({ player: score.replace("score:", ""), coins: Number(entry.text()) })).filter(({ player }) => player !== name);
  const best = rivals.sort((a, b) => b.coins - a.coins).slice(0, 3).map(({ player, coins }) => ` · ${player}: ${coins}`);
  show(board, `Your score: ${scores.get(`score:${name}`)?.text() ?? 0}${best.join("")}`);
  show(chat, [...messages].slice(-3).map(([message, entry]) => `${message.split(":")[1]}: ${entry.text().slice(0, input.maxLength)}`).join(" · "));
}

/** @param {number} last the time of the previous frame @param {number} now */
function frame(last, now) {
  const seconds = Math.min(now - last, 100) / 1000;
  const way = pointer ?? { x: +keys.has("ArrowRight") - +keys.has("ArrowLeft"), y: +keys.has("ArrowUp") - +keys.has("ArrowDown") };
  const step = SPEED * (keys.has("Shift") ? CHEAT_FACTOR : 1) * seconds / (Math.hypot(way.x, way.y) || 1);
  me.x = Math.min(Math.max(me.x + way.x * step / UNIT.x, minX), minX + width);
  me.y = Math.min(Math.max(me.y + way.y * step / UNIT.y, minY), minY + height);
  if (way.x || way.y) hasMoved = true;
  for (const [object, { position = me }] of others) {
    const { x, y } = wayTo(position);
    if (object.startsWith("coin:") && Math.hypot(x, y) < REACH && !claimed.has(object)) void take(object);
  }

  const part = seconds * 8; // Smooths the steps between two events.
  drawn = new Map([...others].map(([object, { position: to = me }]) => {
    const { x, y } = drawn.get(object) ?? to;
    return [object, { x: x + (to.x - x) * part, y: y + (to.y - y) * part }];
  }));
  const corner = wayTo({ x: minX, y: minY });
  pen.clearRect(0, 0, canvas.width, canvas.height);
  pen.strokeRect(HALF + corner.x * SCALE, HALF - corner.y * SCALE, width * UNIT.x * SCALE, -height * UNIT.y * SCALE);
  drawn.forEach((position, object) => draw(object, position));
  draw(id, me);
  showTexts();
  requestAnimationFrame((next) => frame(now, next));
}

Object.assign(pen, { font: "15px system-ui, sans-serif", textAlign: "center", strokeStyle: "#7f8fa3" });
frame(0, 0);
void sendPosition();
