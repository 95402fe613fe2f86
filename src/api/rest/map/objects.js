// The objects in view: from a watch, or as a density if there are too many or the watch is refused.

import { clamp } from "./view.js";

const MARKERS_MAX = 5000;
/** Below the maximum, so that the display does not alternate. */
const ESTIMATE_MAX = 4000;
const RATE_HZ = 10;
const RETRY_MS = 10_000;
const GLIDE_MAX_MS = 1000;
/** Failed sockets in a row after which the density replaces the last known positions. */
const FAILURES_MAX = 3;

/** An object that glides to its latest position, in about the time until the next one is due. */
export class Marker {
  /** @param {Point} position @param {number} now */
  constructor(position, now) {
    this.from = this.to = position;
    this.movedAt = now;
    this.glideMs = 1000 / RATE_HZ;
  }

  /** @param {Point} position @param {number} now */
  moveTo(position, now) {
    this.from = this.at(now);
    this.to = position;
    const interval = now - this.movedAt;
    // A little slower than the updates, so that a late one does not stop the marker.
    if (interval < GLIDE_MAX_MS) this.glideMs += (1.5 * interval - this.glideMs) / 4;
    this.movedAt = now;
  }

  /** @param {number} now */
  isMoving(now) {
    return this.from !== this.to && now < this.movedAt + this.glideMs;
  }

  /** @param {number} now @returns {Point} */
  at(now) {
    const { from, to } = this, part = clamp((now - this.movedAt) / Math.max(this.glideMs, 1), 0, 1);
    return { x: from.x + (to.x - from.x) * part, y: from.y + (to.y - from.y) * part };
  }
}

/** Returns the part of the world that a square of a density grid covers. @type {(index: number, side: number, world: Size) => Box} */
export function squareBox(index, side, { width, height }) {
  const [column, row] = [index % side, Math.floor(index / side)];
  return { minX: column * width / side, minY: row * height / side, maxX: (column + 1) * width / side, maxY: (row + 1) * height / side };
}

/** @type {(box: Box) => number} */
const areaOf = ({ minX, minY, maxX, maxY }) => Math.max(maxX - minX, 0) * Math.max(maxY - minY, 0);

/** Estimates the number of objects in a box. @type {(density: Density, box: Box, world: Size) => number} */
function estimate({ cells, groups }, box, world) {
  return groups.flatMap(({ squares }) => squares).reduce((sum, [index, count]) => {
    const square = squareBox(index, cells, world);
    const overlap = {
      minX: Math.max(square.minX, box.minX), minY: Math.max(square.minY, box.minY),
      maxX: Math.min(square.maxX, box.maxX), maxY: Math.min(square.maxY, box.maxY),
    };
    return sum + count * areaOf(overlap) / areaOf(square);
  }, 0);
}

export class ObjectLayer {
  /** @type {Map<string, Marker>} */
  markers = new Map();
  /** @type {Density | null} */
  density = null;
  /** Why the density is shown; empty if the markers are. */
  fallback = "";
  /** @type {string[]} The groups and members that the watch lacks. */
  missing = [];
  /** Whether the markers are current. */
  isLive = false;
  /** @type {Around | null} The circle outside which the viewer may not look. It replaces the view's box. */
  bound = null;
  /** @type {number | null} */
  #watch = null;
  /** @type {number | null} The watch on the centre of the bound, which a watch around it leaves out. */
  #centreWatch = null;
  #watchedBox = "";
  /** @type {Set<string> | null} The markers that the running snapshot has not confirmed yet. */
  #unconfirmed = null;
  /** @type {{until: number, area: number} | null} Until then, only a much smaller box is worth a try. */
  #refusal = null;
  #isPaused = false;
  #connection;
  #view;
  #onChange;

  /** @param {import("./connection.js").Connection} connection @param {import("./view.js").View} view @param {() => void} onChange */
  constructor(connection, view, onChange) {
    this.#connection = connection;
    this.#view = view;
    this.#onChange = onChange;
  }

  /** Refreshes the density, unless a watch makes it unnecessary. */
  async poll() {
    if (this.#watch !== null && this.density) return;
    // Without counts the watch is tried anyway: it is cancelled if it turns out too large.
    this.density = await this.#connection.request("/nomad/v1/world/density").catch(() => this.density ?? { cells: 1, groups: [] });
    this.sync();
  }

  /** Ends the watch, and starts a new one if possible. @param {boolean} isPaused */
  restart(isPaused) {
    this.#isPaused = isPaused;
    this.#stop();
    this.sync();
  }

  /** Starts, moves or ends the watch, to match the view. */
  sync() {
    const { density, bound } = this, connection = this.#connection, box = this.#view.box(), refusal = this.#refusal;
    const isRefused = refusal && performance.now() < refusal.until && areaOf(box) > refusal.area / 2;
    if (!density || this.#isPaused || isRefused) {
      // Nothing can start yet.
    } else if (estimate(density, box, this.#view.world) > ESTIMATE_MAX) {
      this.#fallBack("Too many objects to follow: zoom in.");
    } else if (!connection.isOpen) {
      if (connection.failures >= FAILURES_MAX) this.#fallBack("The WebSocket does not connect.");
    } else if (this.#watch === null) {
      this.#unconfirmed = new Set(this.markers.keys());
      this.#watch = connection.start({ area: bound ? { around: bound } : { box }, maxHz: RATE_HZ }, (event) => this.#apply(event));
      if (bound) this.#centreWatch = connection.start({ ids: [bound.objectId], maxHz: RATE_HZ }, (event) => this.#applyCentre(event));
    } else if (!bound && JSON.stringify(box) !== this.#watchedBox) {
      connection.update(this.#watch, box);
    }
    this.#watchedBox = JSON.stringify(box);
    this.#onChange();
  }

  #stop() {
    this.#connection.cancel(this.#watch);
    this.#connection.cancel(this.#centreWatch);
    this.#watch = this.#centreWatch = null;
    this.isLive = false;
    this.missing = [];
  }

  /** @param {string} reason */
  #fallBack(reason) {
    this.#stop();
    this.markers.clear();
    this.fallback = reason;
  }

  /** @param {string} reason */
  #refuse(reason) {
    this.#fallBack(reason);
    this.#refusal = { until: performance.now() + RETRY_MS, area: areaOf(this.#view.box()) };
  }

  /** @param {WatchEvent} event */
  #applyCentre(event) {
    if (event.id) this.#apply(event.object?.position && ["put", "move"].includes(event.kind) ? event : { kind: "exit", id: event.id });
  }

  /** @param {WatchEvent} event */
  #apply({ kind, id = "", object, missing = [], code, message }) {
    const now = performance.now(), marker = this.markers.get(id);
    if (object?.position && kind !== "exit") {
      this.#unconfirmed?.delete(id);
      if (marker) marker.moveTo(object.position, now);
      else this.markers.set(id, new Marker(object.position, now));
      if (this.markers.size > MARKERS_MAX) this.#refuse("Too many objects to follow: zoom in.");
    } else if (kind === "exit") {
      this.markers.delete(id);
    } else if (kind === "gap") {
      this.#unconfirmed = new Set(this.markers.keys());
    } else if (kind === "snapshotEnd") {
      this.#unconfirmed?.forEach((gone) => gone !== this.bound?.objectId && this.markers.delete(gone));
      this.#unconfirmed = null;
      this.isLive = true;
      this.fallback = "";
    } else if (kind === "degraded" || kind === "recovered") {
      this.missing = missing;
    } else if (kind === "error" && code === "UNAVAILABLE") {
      this.#connection.reconnect();
    } else if (kind === "error") {
      this.#refuse(`The watch was refused: ${message}`);
    }
    this.#onChange();
  }
}
