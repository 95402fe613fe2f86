// The visible part of the world, and the gestures that change it.

import { RADIANS, isEarth, wrapX } from "./geometry.js";

const PADDING_PX = 28;
const ZOOM_MAX = 1e6;
/** The watched box exceeds the visible one by this fraction on each side, so that objects do not pop up. */
const OVERSCAN = 0.1;
/** A fitted box takes this fraction of the screen, so that labels and moves have space. */
const FIT_FILL = 0.8;
/** The least height that a fit shows, in degrees: about a kilometre. */
const FIT_HEIGHT_MIN = 0.01;
const CLICK_SLACK_PX = 5;
const KEY_STEP_PX = 80;
export const ZOOM_STEP = 1.5;

/** @type {(value: number, min: number, max: number) => number} */
export const clamp = (value, min, max) => Math.min(Math.max(value, min), max);
/** @type {(a: Point, b: Point) => number} */
export const distance = (a, b) => Math.hypot(a.x - b.x, a.y - b.y);

/**
 * Maps world coordinates, whose y grows upwards, to CSS pixels of the canvas and back.
 * The Earth is equirectangular, and is cut open opposite the centre.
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
  /** The zoom of the last fit. */
  fitZoom = 1;

  /** Pixels per unit of y. */
  get scale() {
    const fit = (/** @type {keyof Size} */ side) => Math.max(this.screen[side] - 2 * PADDING_PX, 1) / this.world[side];
    return this.zoom * Math.min(fit("width"), fit("height"));
  }

  /** Pixels per unit of x. On Earth, shapes are true at the visible latitude that is nearest to the equator. */
  get scaleX() {
    const { scale } = this, latitude = Math.max(Math.abs(this.centre.y) - this.screen.height / 2 / scale, 0);
    return isEarth(this.world) ? scale * Math.cos(latitude * RADIANS) : scale;
  }

  /** Takes a longitude as it is, also one on another turn around the Earth. @type {(point: Point) => Point} */
  project = ({ x, y }) => {
    const { scale, scaleX, screen, centre } = this;
    return { x: screen.width / 2 + (x - centre.x) * scaleX, y: screen.height / 2 - (y - centre.y) * scale };
  };

  /** @type {(point: Point) => Point} */
  toScreen = ({ x, y }) => this.project({ x: wrapX(this.world, x, this.centre.x), y });

  /** The inverse of `project`. @type {(pixel: Point) => Point} */
  toWorld = ({ x, y }) => {
    const { scale, scaleX, screen, centre } = this;
    return { x: centre.x + (x - screen.width / 2) / scaleX, y: centre.y - (y - screen.height / 2) / scale };
  };

  /** Returns the part of the world on the screen. On Earth, x may reach beyond 180. @returns {Box} */
  visible(overscan = 0) {
    const { minY, width, height } = this.world, { x, y } = this.centre, minX = isEarth(this.world) ? x - 180 : this.world.minX;
    const [dx, dy] = [this.screen.width * (0.5 + overscan) / this.scaleX, this.screen.height * (0.5 + overscan) / this.scale];
    return { minX: Math.max(x - dx, minX), minY: Math.max(y - dy, minY), maxX: Math.min(x + dx, minX + width), maxY: Math.min(y + dy, minY + height) };
  }

  /** Returns the part of the world to watch. Across the antimeridian, `minX` exceeds `maxX`. @returns {Box} */
  box() {
    const { world } = this, box = this.visible(OVERSCAN);
    if (isEarth(world) && box.maxX - box.minX > 359) return { ...box, minX: -180, maxX: 180 };
    return { ...box, minX: wrapX(world, box.minX), maxX: wrapX(world, box.maxX) };
  }

  /** Shows a box on Earth, or the whole world. @param {Box} [box] */
  fit(box) {
    const { minX, minY, width, height } = this.world;
    this.zoom = 1;
    this.moveTo(box ? { x: (box.minX + box.maxX) / 2, y: (box.minY + box.maxY) / 2 } : { x: minX + width / 2, y: minY + height / 2 });
    if (box) {
      this.zoom = Math.max(FIT_FILL * this.screen.height / Math.max(box.maxY - box.minY, FIT_HEIGHT_MIN) / this.scale, 1);
      // The scale of x is not proportional to the zoom.
      while (this.zoom > 1 && (box.maxX - box.minX) * this.scaleX > FIT_FILL * this.screen.width) this.zoom = Math.max(this.zoom / 1.02, 1);
    }
    this.fitZoom = this.zoom;
  }

  /** @param {Point} point */
  moveTo({ x, y }) {
    const { minX, minY, width, height } = this.world;
    this.centre = { x: clamp(wrapX(this.world, x), minX, minX + width), y: clamp(y, minY, minY + height) };
  }

  /** Drags the world by some pixels. @param {number} dx @param {number} dy */
  drag(dx, dy) {
    this.moveTo({ x: this.centre.x - dx / this.scaleX, y: this.centre.y + dy / this.scale });
  }

  /** Zooms so that the point under `pixel` stays there. @param {number} factor @param {Point} [pixel] */
  zoomBy(factor, pixel = this.toScreen(this.centre)) {
    const anchor = this.toWorld(pixel);
    this.zoom = clamp(this.zoom * factor, 1, ZOOM_MAX);
    // The scale of x depends on y, so y comes first.
    this.drag(0, pixel.y - this.project(anchor).y);
    this.drag(pixel.x - this.project(anchor).x, 0);
  }
}

/**
 * @typedef {object} GestureHandlers
 * @property {(isPan: boolean) => void} onChange
 * @property {(pixel: Point) => void} onClick
 * @property {(pixel: Point | null) => void} onHover
 */

/** Drag, pinch, wheel and click. @param {HTMLElement} canvas @param {View} view @param {GestureHandlers} handlers */
export function attachPointer(canvas, view, { onChange, onClick, onHover }) {
  /** @type {Map<number, Point>} */
  const pressed = new Map();
  /** @type {Point | null} where the pointer went down, as long as the gesture may be a click */
  let clickStart = null;
  const pixelOf = (/** @type {MouseEvent} */ event) => ({ x: event.offsetX, y: event.offsetY });

  canvas.addEventListener("pointerdown", (event) => {
    if (event.button !== 0) return;
    canvas.setPointerCapture(event.pointerId);
    clickStart = pressed.size === 0 ? pixelOf(event) : null;
    pressed.set(event.pointerId, pixelOf(event));
  });
  canvas.addEventListener("pointermove", (event) => {
    const [last, now] = [pressed.get(event.pointerId), pixelOf(event)];
    if (!last) return onHover(now);
    if (clickStart && distance(clickStart, now) < CLICK_SLACK_PX) return;
    clickStart = null;
    const other = [...pressed.values()].find((pixel) => pixel !== last);
    pressed.set(event.pointerId, now);
    if (other) view.zoomBy(distance(now, other) / Math.max(distance(last, other), 1), { x: (last.x + other.x) / 2, y: (last.y + other.y) / 2 });
    view.drag((now.x - last.x) / pressed.size, (now.y - last.y) / pressed.size);
    onHover(null);
    onChange(true);
  });
  canvas.addEventListener("pointerup", (event) => {
    if (pressed.delete(event.pointerId) && clickStart) onClick(clickStart);
  });
  canvas.addEventListener("pointercancel", (event) => pressed.delete(event.pointerId));
  canvas.addEventListener("pointerleave", () => onHover(null));
  canvas.addEventListener("wheel", (event) => {
    event.preventDefault();
    const pixels = event.deltaY * (event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : 30);
    // A pinch on a touchpad arrives as small steps with `ctrlKey`.
    view.zoomBy(Math.exp(-clamp(pixels * (event.ctrlKey ? 5 : 1), -300, 300) / 400), pixelOf(event));
    onChange(false);
  }, { passive: false });
}

/** Arrow keys, +, - and 0. @param {View} view @param {GestureHandlers["onChange"]} onChange @param {() => void} fit */
export function attachKeys(view, onChange, fit) {
  /** @type {Record<string, (() => void) | undefined>} */
  const actions = {
    "ArrowLeft": () => view.drag(KEY_STEP_PX, 0),
    "ArrowRight": () => view.drag(-KEY_STEP_PX, 0),
    "ArrowUp": () => view.drag(0, KEY_STEP_PX),
    "ArrowDown": () => view.drag(0, -KEY_STEP_PX),
    "+": () => view.zoomBy(ZOOM_STEP),
    "=": () => view.zoomBy(ZOOM_STEP),
    "-": () => view.zoomBy(1 / ZOOM_STEP),
    "0": fit,
  };
  document.addEventListener("keydown", (event) => {
    const action = actions[event.key];
    const isInPanel = event.target instanceof Element && event.target.closest("aside");
    if (!action || isInPanel || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    action();
    onChange(!"+=-".includes(event.key));
  });
}
