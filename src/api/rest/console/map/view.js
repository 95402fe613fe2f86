// The visible part of the world.

import { METRES_PER_DEGREE, RADIANS, isEarth, mercatorLatitude, mercatorY, wrapX } from "../geometry.js";

const PADDING_PX = 28;
const ZOOM_MAX = 1e6;
/** The watched box exceeds the visible one by this fraction on each side, so that objects do not pop up. */
const OVERSCAN = 0.1;
/** A fitted box takes this fraction of the screen, so that labels and moves have space. */
const FIT_FILL = 0.8;
/** The least height that a fit shows, in degrees: about a kilometre. */
const FIT_HEIGHT_MIN = 0.01;

/** @type {(value: number, min: number, max: number) => number} */
export const clamp = (value, min, max) => Math.min(Math.max(value, min), max);
/** @type {(a: Point, b: Point) => number} */
export const distance = (a, b) => Math.hypot(a.x - b.x, a.y - b.y);

/**
 * Maps world coordinates, whose y grows upwards, to CSS pixels of the canvas and back.
 * The Earth is in Web Mercator, and is cut open opposite the centre.
 */
export class View {
  /** @type {Space} */
  world = { kind: "plane", minX: 0, minY: 0, width: 1, height: 1 };
  /** @type {Size} */
  screen = { width: 1, height: 1 };
  /** @type {Point} */
  centre = { x: 0.5, y: 0.5 };
  /** At 1, the whole world fits. */
  zoom = 1;

  /** Pixels per unit of x. */
  get scale() {
    const { screen, world } = this, padding = isEarth(world) ? 0 : 2 * PADDING_PX;
    return this.zoom * Math.min(Math.max(screen.width - padding, 1) / world.width, Math.max(screen.height - padding, 1) / (isEarth(world) ? 360 : world.height));
  }

  /** Returns the distance that a pixel covers at some y; on Earth, in metres. @param {number} y */
  pixelLength(y) {
    return (isEarth(this.world) ? METRES_PER_DEGREE * Math.cos(y * RADIANS) : 1) / this.scale;
  }

  /** @param {number} y */
  #flat(y) {
    return isEarth(this.world) ? mercatorY(y) : y;
  }

  /** @param {number} y */
  #unflat(y) {
    return isEarth(this.world) ? mercatorLatitude(y) : y;
  }

  /** Takes a longitude as it is, also one on another turn around the Earth. @type {(point: Point) => Point} */
  project = ({ x, y }) => {
    const { scale, screen, centre } = this;
    return { x: screen.width / 2 + (x - centre.x) * scale, y: screen.height / 2 - (this.#flat(y) - this.#flat(centre.y)) * scale };
  };

  /** @type {(point: Point) => Point} */
  toScreen = ({ x, y }) => this.project({ x: wrapX(this.world, x, this.centre.x), y });

  /** The inverse of `project`. @type {(pixel: Point) => Point} */
  toWorld = ({ x, y }) => {
    const { scale, screen, centre } = this;
    return { x: centre.x + (x - screen.width / 2) / scale, y: this.#unflat(this.#flat(centre.y) - (y - screen.height / 2) / scale) };
  };

  /** Returns the valid position at a pixel, without digits that are much finer than the pixel. @param {Point} pixel @returns {Point} */
  positionAt(pixel) {
    const { x, y } = this.toWorld(pixel), digits = clamp(Math.ceil(Math.log10(this.scale)) + 1, 0, 12);
    return this.#inWorld({ x: +wrapX(this.world, x).toFixed(digits), y: +y.toFixed(digits) });
  }

  /** @param {Point} point */
  #inWorld({ x, y }) {
    const { minX, minY, width, height } = this.world;
    return { x: clamp(x, minX, minX + width), y: clamp(y, minY, minY + height) };
  }

  /** Returns the part of the world on the screen. On Earth, x may reach beyond 180. @returns {Box} */
  visible(overscan = 0) {
    const { world, screen } = this, minX = isEarth(world) ? this.centre.x - 180 : world.minX;
    const min = this.toWorld({ x: -overscan * screen.width, y: (1 + overscan) * screen.height });
    const max = this.toWorld({ x: (1 + overscan) * screen.width, y: -overscan * screen.height });
    // What is nearer to a pole than the map reaches is drawn at its edge.
    const limit = (/** @type {number} */ y) => isEarth(world) && Math.abs(y) > 85 ? 90 * Math.sign(y) : clamp(y, world.minY, world.minY + world.height);
    return { minX: Math.max(min.x, minX), minY: Math.min(limit(min.y), this.centre.y), maxX: Math.min(max.x, minX + world.width), maxY: Math.max(limit(max.y), this.centre.y) };
  }

  /** Returns the part of the world to watch. Across the antimeridian, `minX` exceeds `maxX`. @returns {Box} */
  box() {
    const { world } = this, box = this.visible(OVERSCAN);
    if (isEarth(world) && box.maxX - box.minX > 359) return { ...box, minX: -180, maxX: 180 };
    return { ...box, minX: wrapX(world, box.minX), maxX: wrapX(world, box.maxX) };
  }

  /** Shows a box, or the whole world. @param {Box} [box] */
  fit(box) {
    const { world, screen } = this;
    this.zoom = 1;
    if (box) {
      const bottom = this.#flat(box.minY), top = this.#flat(box.maxY), least = isEarth(world) ? FIT_HEIGHT_MIN : world.height / 100;
      this.moveTo({ x: (box.minX + box.maxX) / 2, y: this.#unflat((bottom + top) / 2) });
      this.zoomBy(FIT_FILL * Math.min(screen.width / (box.maxX - box.minX), screen.height / Math.max(top - bottom, least)) / this.scale);
    } else {
      this.moveTo({ x: world.minX + world.width / 2, y: world.minY + world.height / 2 });
    }
  }

  /** @param {Point} point */
  moveTo({ x, y }) {
    this.centre = this.#inWorld({ x: wrapX(this.world, x), y: this.#unflat(this.#flat(y)) });
  }

  /** Drags the world by some pixels. @param {number} dx @param {number} dy */
  drag(dx, dy) {
    this.moveTo(this.toWorld({ x: this.screen.width / 2 - dx, y: this.screen.height / 2 - dy }));
  }

  /** Returns `x,y,zoom`, for the address. */
  toString() {
    const { x, y } = this.positionAt(this.project(this.centre));
    return [x, y, +this.zoom.toPrecision(4)].join();
  }

  /** The inverse of `toString`. Returns whether the text is valid. @param {string} text */
  restore(text) {
    const [x = NaN, y = NaN, zoom = NaN] = text.split(",").map(Number);
    if (!Number.isFinite(x + y + zoom)) return false;
    this.moveTo({ x, y });
    this.zoom = clamp(zoom, 1, ZOOM_MAX);
    return true;
  }

  /** Zooms so that the point under `pixel` stays there. @param {number} factor @param {Point} [pixel] */
  zoomBy(factor, pixel = this.toScreen(this.centre)) {
    const anchor = this.toWorld(pixel);
    this.zoom = clamp(this.zoom * factor, 1, ZOOM_MAX);
    const moved = this.project(anchor);
    this.drag(pixel.x - moved.x, pixel.y - moved.y);
  }
}
