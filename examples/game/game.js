// A multiplayer game without a game server. `nomad dev --demo` serves it and prints its address.
// Each player is an object. One WebSocket sends its position and receives its surroundings.
//
// A secure node needs a token, as `#token=…` in the address or when the page asks for it:
//   nomad token create ada --grant 'write,move,delete:player:{sub} read:* within:2:player:{sub}'

/** @typedef {{x: number, y: number}} Point */

const canvas = /** @type {HTMLCanvasElement} */ (document.querySelector("canvas"));
const pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
const status = /** @type {HTMLElement} */ (document.querySelector("[role=status]"));

const given = new URLSearchParams(location.hash.slice(1)).get("token");
if (given !== null) {
  sessionStorage.setItem("nomad.token", given);
  history.replaceState(null, "", location.pathname + location.search);
}
const token = sessionStorage.getItem("nomad.token") ?? "";
/** @type {Record<string, string>} */
const authorization = token ? { Authorization: `Bearer ${token}` } : {};

/** Sends a request. If the node wants another token, asks for it. @param {string} path @param {RequestInit} [init] */
async function call(path, init) {
  const response = await fetch(path, { ...init, headers: { ...init?.headers, ...authorization } });
  if (response.ok) return response;
  const { detail } = await response.json();
  status.textContent = detail;
  if (response.status !== 401) throw new Error(detail);
  const entered = prompt(`${detail}\n\nToken:`);
  if (entered) {
    sessionStorage.setItem("nomad.token", entered.trim());
    location.reload();
  }
  return /** @type {Promise<never>} */ (new Promise(() => {})); // The game ends here.
}

/** @type {{width: number, height: number}} */
const world = (await (await call("/nomad/v1/world")).json()).world;
/** @type {{subject?: string, grants?: string[]}} */
const { subject, grants = [] } = token ? await (await call("/nomad/v1/whoami")).json() : {};
const bounds = grants.filter((grant) => grant.startsWith("within:")).map((grant) => Number(grant.split(":")[1]));
const SIGHT = Math.min(world.width / 5, ...bounds);
const SPEED = world.width / 12; // per second
const HALF = canvas.width / 2, SCALE = HALF / SIGHT; // in pixels
const TTL_S = 90; // A browser runs the timers of a hidden tab as rarely as once a minute.

const id = `player:${subject || crypto.randomUUID().slice(0, 6)}`;
const url = `/nomad/v1/objects/${encodeURIComponent(id)}`;
const me = { x: world.width * (0.45 + Math.random() / 10), y: world.height * (0.45 + Math.random() / 10) };
/** @type {Map<string, {drawn: Point, target: Point}>} */
const others = new Map();

/** Creates the player or renews its ttl. If the tab crashes, the player expires. */
async function save() {
  const headers = { "Nomad-Ttl": `${TTL_S}`, "Nomad-Position": `${me.x},${me.y}` };
  await call(url, { method: "PUT", headers, body: '{"gold":0}' });
}

/** Plays until the connection closes. */
async function play() {
  await save();
  const protocols = ["nomad.watch.v1", ...token ? [`bearer.${token}`] : []];
  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/nomad/v1/watch`, protocols);
  const send = (/** @type {object} */ request) => socket.readyState === WebSocket.OPEN && socket.send(JSON.stringify(request));
  socket.onopen = () => send({ start: { watch: 1, area: { around: { objectId: id, radius: SIGHT } } } });
  socket.onmessage = ({ data }) => {
    for (const event of JSON.parse(data).events ?? []) {
      const target = event.object?.position;
      if (event.kind === "gap") others.clear(); // A new snapshot follows.
      else if (event.kind === "exit") others.delete(event.id);
      else if (event.kind === "error") socket.close();
      else if (target) others.set(event.id, { drawn: others.get(event.id)?.drawn ?? { ...target }, target });
    }
    const players = [...others.keys()].filter((other) => other.startsWith("player:"));
    status.textContent = `You are ${id}. In sight: ${[`${others.size - players.length} walkers`, ...players].join(", ")}.`;
  };
  let sent = { ...me };
  const moves = setInterval(() => {
    if ((me.x !== sent.x || me.y !== sent.y) && send({ positions: { moves: [{ id, position: me }] } })) sent = { ...me };
  }, 50);
  const renewals = setInterval(() => save().catch(() => socket.close()), TTL_S * 1000 / 4);
  await new Promise((resolve) => socket.addEventListener("close", resolve));
  [moves, renewals].forEach(clearInterval);
  others.clear();
  throw new Error("the connection has closed");
}

const keys = new Set();
/** @type {Point | null} The direction of the pressed pointer from the centre. */
let pointer = null;
onkeydown = (event) => void keys.add(event.key);
onkeyup = (event) => void keys.delete(event.key);
onblur = () => keys.clear();
onpagehide = () => void fetch(url, { method: "DELETE", headers: authorization, keepalive: true });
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
  me.x = Math.min(Math.max(me.x + way.x * step, 0), world.width);
  me.y = Math.min(Math.max(me.y + way.y * step, 0), world.height);
  pen.clearRect(0, 0, canvas.width, canvas.height);
  pen.strokeRect(HALF - me.x * SCALE, HALF + me.y * SCALE, world.width * SCALE, -world.height * SCALE);
  for (const [name, { drawn, target }] of others) {
    drawn.x += (target.x - drawn.x) * seconds * 8; // Smooths the steps between two events.
    drawn.y += (target.y - drawn.y) * seconds * 8;
    draw(name, drawn);
  }
  draw(id, me);
  requestAnimationFrame((next) => frame(now, next));
}

Object.assign(pen, { font: "15px system-ui, sans-serif", textAlign: "center", strokeStyle: "#7f8fa3" });
frame(0, 0);
for (;;) {
  await play().catch((error) => { status.textContent = `Reconnecting: ${error.message}`; });
  await new Promise((resolve) => setTimeout(resolve, 500 + 1000 * Math.random()));
}
