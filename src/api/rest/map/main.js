// The live map: connects the view, the data and the panel.
//
// A node serves all modules as one inline script, without the lines that import. So an import fits
// on one line and renames nothing, and top-level names are unique across the modules.

import { Connection, Refusal, reasonOf } from "./connection.js";
import { Painter } from "./draw.js";
import { formatPoint, isEarth, wrapX } from "./geometry.js";
import { ObjectLayer, prefixOf, totalOf } from "./objects.js";
import { actionOf, byId, cellDetails, counted, logEvent, nodeDetails, objectDetails, showDetails, showGroups, showPrefixes, showSuggestions, showText } from "./panel.js";
import { SelectedObject } from "./selection.js";
import { ShapeLayer } from "./shapes.js";
import { boundOf, describeIdentity, isToken, loadToken, switchToken } from "./token.js";
import { Topology } from "./topology.js";
import { TriggerLayer } from "./triggers.js";
import { View, ZOOM_STEP, attachKeys, attachPointer, distance } from "./view.js";

const POLL_MS = 1000;
const SLOW_POLL_MS = 2000;
/** The minimum time between two updates of the panel, and of the watched box. */
const THROTTLE_MS = 150;
const HIT_RADIUS_PX = 14;
const SEARCH_ZOOM = 4;
const SUGGESTIONS_MAX = 8;

/**
 * Returns a function that runs `action` soon, once for any number of calls.
 * @param {() => void} action @param {(run: () => void) => void} schedule
 */
function coalesced(action, schedule = (run) => setTimeout(run, THROTTLE_MS)) {
  let isScheduled = false;
  return () => {
    if (isScheduled) return;
    isScheduled = true;
    schedule(() => {
      isScheduled = false;
      action();
    });
  };
}

const canvas = byId("map", HTMLCanvasElement);
const search = byId("search", HTMLInputElement);
const pen = canvas.getContext("2d");
if (!pen) throw new Error("the browser cannot draw on a canvas");
/** The origins of the demo's nodes; none outside the demo. */
const demoOrigins = document.body.dataset.demo?.split(" ").filter(Boolean) ?? [];

const view = new View();
const topology = new Topology();
const connection = new Connection(restartWatches);
// The demo lists its nodes by address, but the page may have been loaded from localhost.
connection.origin = demoOrigins.find((url) => url === location.origin.replace("localhost", "127.0.0.1")) ?? location.origin;
connection.alternatives = demoOrigins;
connection.token = loadToken();
const objects = new ObjectLayer(connection, view, refresh);
const shapes = new ShapeLayer();
const triggers = new TriggerLayer();
/** @type {import("./draw.js").Scene} */
const scene = { view, topology, objects, shapes, triggers, selected: null, coloursPrefixes: false };
const painter = new Painter(pen, scene);

/** The id of the node or the name of the group whose details are shown. */
let inspected = "";
/** @type {"off" | "pending" | "on"} Whether the view stays centred on the selected object; pending until it has a position. */
let following = "off";
/** Whether the view is to be fitted to the objects on Earth, as soon as there are any. */
let wantsFit = true;
let isPaused = false;
let pollError = "";
/** Whether the node has refused the token, or the lack of one. Only a reload ends this. */
let needsToken = false;
/** @type {Point | null} */
let pointer = null;
/** What the event list last reported about the watch. */
const logged = { origin: connection.origin, missing: "" };

const syncWatch = coalesced(() => objects.sync());
const updatePanel = coalesced(showPanel);
const redraw = coalesced(() => {
  const now = performance.now(), followed = following !== "off" && scene.selected?.marker;
  if (followed && (following === "pending" || distance(view.toScreen(view.centre), view.toScreen(followed.at(now))) > 0.01)) {
    if (following === "pending") view.zoom = Math.max(view.zoom, SEARCH_ZOOM);
    following = "on";
    wantsFit = false;
    view.moveTo(followed.at(now));
    syncWatch();
  }
  if (painter.draw(now)) redraw();
}, requestAnimationFrame);

function refresh() {
  redraw();
  updatePanel();
}

function restartWatches() {
  const isIdle = isPaused || needsToken || document.hidden;
  objects.restart(isIdle);
  if (isIdle) scene.selected?.stop();
  else scene.selected?.start();
}

/** @param {boolean} isPan */
function onViewChange(isPan) {
  if (isPan) following = "off";
  syncWatch();
  redraw();
}

/** @param {boolean} isPan */
function onGesture(isPan) {
  wantsFit = false;
  onViewChange(isPan);
}

/** Shows the whole plane, or the objects on Earth. */
async function fitView() {
  const extent = isEarth(view.world) ? await objects.extent() : undefined;
  view.fit(extent);
  onViewChange(true);
}

async function pollObjects() {
  const extent = wantsFit && isEarth(view.world) && await objects.extent();
  if (extent && wantsFit) {
    view.fit(extent);
    onGesture(true);
  }
  await objects.poll();
  await shapes.poll(objects, view);
}

/** Logs a change of the node in use, and of the members that the watch lacks. @param {string} node @param {string} missing */
function logWatch(node, missing) {
  if (connection.origin !== logged.origin) logEvent(`the map continues through ${node}`);
  if (missing !== logged.missing) logEvent(missing ? `the watch is degraded: ${missing} missing` : "the watch has recovered");
  Object.assign(logged, { origin: connection.origin, missing });
}

function showPanel() {
  const { world } = topology, { selected } = scene, nodes = topology.nodes();
  const missing = objects.missing.map((name) => name.includes("/") ? topology.nameOf(name.slice(name.indexOf("/") + 1)) : name).sort().join(", ");
  const via = topology.demoNodes.find(({ url }) => url === connection.origin)?.name ?? topology.nameOf(world?.nodeId ?? "");
  if (objects.isLive) logWatch(via, missing);
  const watchState = !objects.isLive ? "connecting" : missing ? "degraded" : "live";
  const state = isPaused || needsToken ? "paused" : objects.fallback && !pollError ? "density" : watchState;
  showText("status", state);
  byId("status", HTMLElement).className = state;
  showText("trouble", pollError || objects.fallback || (missing && `Changes from ${missing} may be late.`));
  if (!world) return;
  const count = objects.fallback ? counted(totalOf(objects.density), "object") : `${counted(objects.markers.size, "object")} in view`;
  const shapeCount = shapes.shown.length > 0 ? `${shapes.hasMore ? "the first " : ""}${counted(shapes.shown.length, "shape")}, ` : "";
  showText("summary", `${count}, ${shapeCount}${counted(nodes.length, "node")}, ${counted(world.cells.length, "group")}, via ${via}`);
  showGroups(topology);
  showPrefixes(scene.coloursPrefixes ? [...objects.markers.keys()].map(prefixOf) : [], topology);
  const node = nodes.find(({ nodeId }) => nodeId === inspected), cell = world.cells.find(({ group }) => group === inspected);
  showDetails(selected ? objectDetails(selected, topology, view.world) : node ? nodeDetails(node, view.world) : cell ? cellDetails(cell, world) : {});
  showHover();
}

/** Returns the node at a pixel, else the nearest object. @param {Point} pixel @returns {{node?: MapNode, id?: string}} */
function hitTest(pixel) {
  /** @type {<T extends {at: Point}>(drawn: T[]) => T | undefined} */
  const nearest = (drawn) => drawn.filter(({ at }) => distance(at, pixel) < HIT_RADIUS_PX).sort((a, b) => distance(a.at, pixel) - distance(b.at, pixel))[0];
  return nearest(painter.nodes) ?? nearest(painter.objects) ?? {};
}

function showHover() {
  const { node, id = "" } = pointer ? hitTest(pointer) : {}, action = node && actionOf(node);
  const text = node ? `${node.name}: ${node.role}, ${node.state}${action ? `. Click to ${action} it.` : ""}` : id;
  const at = pointer && isEarth(view.world) && view.toWorld(pointer);
  const isOnEarth = at && Math.abs(at.y) <= 90 && Math.abs(at.x - view.centre.x) <= 180;
  showText("hover", text || (isOnEarth ? formatPoint(view.world, { x: wrapX(view.world, at.x), y: at.y }) : ""));
  canvas.classList.toggle("hit", text !== "");
}

/** Shows the details of an object, a node, a group or nothing. @param {{id?: string, nodeOrGroup?: string}} target */
function inspect({ id, nodeOrGroup = "" }) {
  scene.selected?.stop();
  scene.selected = id === undefined ? null : new SelectedObject(id, connection, view.world, refresh);
  scene.selected?.start();
  inspected = nodeOrGroup;
  following = "off";
  refresh();
}

/** In the demo, kills or restarts a node. Elsewhere, shows its details. @param {MapNode} node */
async function clickNode(node) {
  const action = actionOf(node);
  if (!action) return inspect({ nodeOrGroup: node.nodeId });
  // A node that kills itself may not get to respond.
  const origin = [connection.origin, ...connection.alternatives].find((url) => url !== node.demo?.url);
  try {
    setDemoNodes(await connection.request(`/nomad/demo/nodes/${node.name}/${action}`, "POST", origin));
  } catch (error) {
    logEvent(`cannot ${action} ${node.name}: ${reasonOf(error)}`);
  }
}

/** @param {string} what @param {string} path @param {string} method */
async function changeDemo(what, path, method) {
  try {
    setDemoNodes(await connection.request(`/nomad/demo/${path}`, method));
  } catch (error) {
    logEvent(`cannot ${what}: ${reasonOf(error)}`);
  }
}

/** @param {Demo} response */
function setDemoNodes({ nodes: all, canAddGroup, hasCrowd }) {
  // An added node has no id until it has started.
  const nodes = all.filter(({ nodeId }) => nodeId), crowd = byId("crowd", HTMLButtonElement);
  byId("add-group", HTMLButtonElement).disabled = !canAddGroup || all.some(({ nodeId, error }) => !nodeId && !error);
  crowd.value = hasCrowd ? "DELETE" : "POST";
  showText("crowd", hasCrowd ? "Disperse the crowd" : "Gather a crowd");
  for (const { name, state, error } of nodes) {
    const last = topology.demoNodes.find((node) => node.name === name)?.state ?? state;
    const wasUp = last === "running" || last === "starting", isUp = state === "running" || state === "starting";
    if (wasUp && !isUp) logEvent(error ? `${name} did not start: ${error}` : `${name} was killed`);
    if (isUp && !wasUp) logEvent(`${name} was restarted`);
  }
  topology.demoNodes = nodes;
  connection.alternatives = nodes.filter(({ state }) => state === "running").map(({ url }) => url);
  refresh();
}

/** Learns and shows what the viewer may see. */
async function identify() {
  /** @type {Partial<Identity>} An anonymous viewer has no subject. */
  const { subject, grants = [] } = await connection.request("/nomad/v1/whoami");
  if (!subject) return;
  objects.bound = boundOf({ subject, grants });
  showText("identity", describeIdentity({ subject, grants }, view.world));
  byId("viewer", HTMLElement).hidden = false;
  byId("sign-out", HTMLElement).hidden = !connection.token;
}

/** Stops the map, and asks for a token. @param {string} reason */
function askForToken(reason) {
  needsToken = true;
  connection.close();
  restartWatches();
  objects.markers.clear();
  shapes.shown = [];
  inspect({});
  showText("refusal", connection.token ? `The token was refused: ${reason}` : "");
  byId("sign-in", HTMLDialogElement).showModal();
}

async function pollWorld() {
  /** @type {World} */
  const world = await connection.request("/nomad/v1/world");
  if (JSON.stringify(world.world) !== JSON.stringify(topology.world?.world)) {
    view.world = world.world;
    view.fit();
  }
  const isFirst = !topology.world;
  // Over TLS, the browser may have presented a certificate.
  if (isFirst && (connection.token || location.protocol === "https:")) await identify();
  topology.update(world).forEach((line) => logEvent(line));
  pollError = "";
  if (!isFirst) return;
  connection.open();
  void poll(SLOW_POLL_MS, pollObjects);
  void poll(POLL_MS, async () => (await triggers.poll(connection)).forEach((line) => logEvent(line, "visits")));
}

/** Repeats `action` with a pause between its runs, while the map is active. @param {number} pauseMs @param {() => Promise<void>} action */
async function poll(pauseMs, action) {
  while (!needsToken) {
    const { origin } = connection;
    try {
      if (!isPaused && !document.hidden) await action();
    } catch (error) {
      const status = error instanceof Refusal ? error.status : 0;
      const problem = status === 403 || status === 429 ? "The node refuses the map" : "The node does not respond";
      if (status === 401) askForToken(reasonOf(error));
      else if (origin === connection.origin) pollError = `${problem}: ${reasonOf(error)}`;
    }
    refresh();
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}

/** @param {string} id @param {(event: MouseEvent) => void} handler */
const onClickOf = (id, handler) => byId(id, HTMLElement).addEventListener("click", handler);

for (const [id, factor] of Object.entries({ "zoom-in": ZOOM_STEP, "zoom-out": 1 / ZOOM_STEP })) {
  onClickOf(id, () => {
    view.zoomBy(factor);
    onGesture(false);
  });
}
onClickOf("fit", fitView);
onClickOf("pause", () => {
  isPaused = !isPaused;
  showText("pause", isPaused ? "Resume" : "Pause");
  restartWatches();
});
onClickOf("crowd", () => changeDemo("steer the walkers", "crowd", byId("crowd", HTMLButtonElement).value || "POST"));
onClickOf("add-group", () => changeDemo("add a group", "groups", "POST"));
onClickOf("sign-out", () => switchToken(""));
onClickOf("close", () => inspect({}));
onClickOf("groups", ({ target }) => {
  const node = topology.nodes().find(({ nodeId }) => target instanceof HTMLElement && target.dataset.node === nodeId);
  if (node) void clickNode(node);
});
search.addEventListener("input", () => {
  showSuggestions([...objects.markers.keys()].filter((id) => id.startsWith(search.value)).sort().slice(0, SUGGESTIONS_MAX));
});
byId("find", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  inspect({ id: search.value });
  following = "pending";
});
byId("filter", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  objects.filter(byId("prefix", HTMLInputElement).value, byId("where", HTMLInputElement).value.trim());
  void pollObjects().then(refresh);
});
onClickOf("colour", () => {
  scene.coloursPrefixes = byId("colour", HTMLInputElement).checked;
  refresh();
});
byId("token-form", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  const token = byId("token", HTMLInputElement).value.trim();
  if (isToken(token)) switchToken(token);
  else showText("refusal", "That is not a token: it has three parts, with dots between them.");
});
// There is nothing to see behind the dialog.
byId("sign-in", HTMLDialogElement).addEventListener("close", () => byId("sign-in", HTMLDialogElement).showModal());
addEventListener("hashchange", () => loadToken() !== connection.token && location.reload());
document.addEventListener("keydown", (event) => {
  if (needsToken) return;
  if (event.key === "Escape") inspect({});
  if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  search.select();
  search.focus();
});
attachKeys(view, onGesture, fitView);
attachPointer(canvas, view, {
  onChange: onGesture,
  onHover(pixel) {
    pointer = pixel;
    showHover();
  },
  onClick(pixel) {
    const { node, id } = hitTest(pixel);
    if (node) void clickNode(node);
    else inspect(id === undefined ? { nodeOrGroup: topology.cellAt(view.toWorld(pixel))?.group } : { id });
  },
});
new ResizeObserver(() => {
  view.screen = { width: Math.max(canvas.clientWidth, 1), height: Math.max(canvas.clientHeight, 1) };
  onViewChange(false);
}).observe(canvas);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  painter.readTheme();
  redraw();
});
document.addEventListener("visibilitychange", restartWatches);

void poll(POLL_MS, pollWorld);
if (demoOrigins.length > 0) {
  for (const id of ["demo", "demo-actions"]) byId(id, HTMLElement).hidden = false;
  void poll(POLL_MS, async () => setDemoNodes(await connection.request("/nomad/demo/nodes")));
}
