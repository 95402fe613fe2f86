// The objects in view: from a watch, or as a density if there are too many or the watch is refused.

import { boxAround, isEarth, wrapX } from "../geometry.js";
import { spreadSample } from "./sample.js";
import { pointsOf, readShapes } from "./shapes.js";
import { clamp } from "./view.js";

const EARTH = { minX: -180, minY: -90, maxX: 180, maxY: 90 };
const MARKERS_MAX = 5000;
/** Below the maximum, so that the display does not alternate. */
const ESTIMATE_MAX = 4000;
const SAMPLE_MAX = 1000;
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

  /** @param {Point} position @param {number} now @param {Space} world */
  moveTo(position, now, world) {
    const { x, y } = this.at(now);
    this.from = { x: wrapX(world, x, position.x), y };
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

/** Returns the part of the world that a square of a density grid covers. @type {(index: number, side: number, world: Space) => Box} */
export function squareBox(index, side, world) {
  const [width, height] = [world.width / side, world.height / side];
  const [minX, minY] = [world.minX + index % side * width, world.minY + Math.floor(index / side) * height];
  return { minX, minY, maxX: minX + width, maxY: minY + height };
}

/** @type {(box: Box) => number} */
const areaOf = ({ minX, minY, maxX, maxY }) => Math.max(maxX - minX, 0) * Math.max(maxY - minY, 0);

/** @type {(density: Density | null) => number} */
export const totalOf = (density) => density?.groups.reduce((sum, group) => sum + group.objects, 0) ?? 0;

/** Estimates the number of objects in a box on a plane. @type {(density: Density, box: Box, world: Space) => number} */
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
  /** Only ids that begin with this are shown. */
  prefix = "";
  /** Only objects whose values meet this condition are shown. */
  where = "";
  /** @type {number | null} */
  #watch = null;
  /** @type {number | null} The watch on the centre of the bound, which a watch around it leaves out. */
  #centreWatch = null;
  #watchedBox = "";
  /** @type {Set<string> | null} The markers that the running snapshot has not confirmed yet. */
  #unconfirmed = null;
  /** @type {{until: number, area: number} | null} Until then, only a much smaller box is worth a try. */
  #refusal = null;
  /** @type {Sample | null} With many objects, some or all of those that were in view at the last poll. */
  #sample = null;
  #isPaused = false;
  #connection;
  #view;
  #onChange;

  /** @param {import("../connection.js").Connection} connection @param {import("./view.js").View} view @param {() => void} onChange */
  constructor(connection, view, onChange) {
    this.#connection = connection;
    this.#view = view;
    this.#onChange = onChange;
  }

  get isFiltered() {
    return this.prefix + this.where !== "";
  }

  /** Refreshes the density, unless a watch makes it unnecessary. */
  async poll() {
    if (this.#watch !== null && this.density) return;
    const { prefix, where } = this, density = await this.#readDensity(), box = this.#view.box();
    // The density knows no filters, and on Earth a whole city is one of its squares.
    const needsSample = (isEarth(this.#view.world) || this.isFiltered) && totalOf(density) > ESTIMATE_MAX;
    const sample = needsSample ? await this.#readSample(box, density) : null;
    if (sample?.next) sample.items = await spreadSample(this, box, this.#view.world, Math.min(density.pageSize, SAMPLE_MAX));
    if (prefix !== this.prefix || where !== this.where) return;
    this.#sample = sample;
    this.density = density;
    this.sync();
  }

  /** Returns the box around the objects and shapes on Earth, if the viewer sees any. @returns {Promise<Box | undefined>} */
  async extent() {
    const { world } = this.#view, density = await this.#readDensity(), sample = this.bound ? null : await this.#readSample(EARTH, density);
    const read = this.bound ? null : await readShapes(this, EARTH, world, density).catch(() => null);
    const points = sample?.items.map(({ position }) => position) ?? [...this.markers.values()].map(({ to }) => to);
    // The density knows no filters.
    const squares = sample?.next && !this.isFiltered ? density.groups.flatMap((group) => group.squares) : [];
    // The density shows where there are objects that the sample has missed.
    const missed = [...new Set(squares.map(([index]) => index))].map((index) => squareBox(index, density.cells, world))
      .filter((box) => !points.some(({ x, y }) => x >= box.minX && x <= box.maxX && y >= box.minY && y <= box.maxY));
    points.push(...missed.flatMap((box) => [{ x: box.minX, y: box.minY }, { x: box.maxX, y: box.maxY }]));
    const all = points.concat(pointsOf(read?.shapes.flatMap(({ outlines }) => outlines) ?? []).map(({ x, y }) => ({ x: wrapX(world, x), y })));
    return all.length > 0 ? boxAround(all) : undefined;
  }

  /** Without counts the watch is tried anyway: it is cancelled if it turns out too large. @returns {Promise<Density>} */
  #readDensity() {
    return this.#connection.request("/nomad/v1/world/density").catch(() => this.density ?? { cells: 1, pageSize: 100, groups: [] });
  }

  /** @param {Box} box @param {Density} density @returns {Promise<Sample | null>} */
  #readSample({ minX, minY, maxX, maxY }, { pageSize }) {
    const query = `bbox=${[minX, minY, maxX, maxY].join()}&limit=${Math.min(pageSize, SAMPLE_MAX)}&partial=allow`;
    return this.query(`within?${query}`);
  }

  /** Sends a query with the filter. @template T @param {string} target @returns {Promise<T>} */
  request(target, prefix = this.prefix) {
    return this.#connection.request(`/nomad/v1/${target}&${new URLSearchParams({ prefix, where: this.where })}`);
  }

  /** Returns null if the query fails. @param {string} target @returns {Promise<Sample | null>} */
  query(target, prefix = this.prefix) {
    return this.request(target, prefix).catch(() => null);
  }

  /** Shows only the objects that match, from the next poll. @param {string} prefix @param {string} where */
  filter(prefix, where) {
    this.#stop();
    this.markers.clear();
    Object.assign(this, { prefix, where });
    this.density = this.#sample = this.#refusal = null;
    this.fallback = "";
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
    const isRefused = refusal && performance.now() < refusal.until && areaOf(this.#view.visible()) > refusal.area / 2;
    if (!density || this.#isPaused) {
      // Nothing can start yet.
    } else if (this.#sample?.next) {
      this.#fallBack("This sample has only some of the objects: zoom in, or filter by prefix.");
      for (const { id, position } of this.#sample.items) this.markers.set(id, new Marker(position, 0));
    } else if (isRefused) {
      // The next try is not due yet.
    } else if (!isEarth(this.#view.world) && !this.isFiltered && estimate(density, box, this.#view.world) > ESTIMATE_MAX) {
      this.#fallBack("Too many objects to follow: zoom in.");
    } else if (!connection.isOpen) {
      if (connection.failures >= FAILURES_MAX) this.#fallBack("The WebSocket does not connect.");
    } else if (this.#watch === null) {
      this.#unconfirmed = new Set(this.markers.keys());
      this.#watch = connection.start({ area: bound ? { around: bound } : { box }, filter: { prefix: this.prefix, where: this.where }, maxHz: RATE_HZ }, (event) => this.#apply(event));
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
    this.#refusal = { until: performance.now() + RETRY_MS, area: areaOf(this.#view.visible()) };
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
      if (marker) marker.moveTo(object.position, now, this.#view.world);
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
