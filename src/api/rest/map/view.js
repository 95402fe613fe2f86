// The visible part of the world, and the gestures that change it.

const PADDING_PX = 28;
const ZOOM_MAX = 1e6;
/** The watched box exceeds the visible one by this fraction on each side, so that objects do not pop up. */
const OVERSCAN = 0.1;
const CLICK_SLACK_PX = 5;
const KEY_STEP_PX = 80;
export const ZOOM_STEP = 1.5;

/** @type {(value: number, min: number, max: number) => number} */
export const clamp = (value, min, max) => Math.min(Math.max(value, min), max);
/** @type {(a: Point, b: Point) => number} */
export const distance = (a, b) => Math.hypot(a.x - b.x, a.y - b.y);

/** Maps world coordinates, whose y grows upwards, to CSS pixels of the canvas and back. */
export class View {
  /** @type {Size} */
  world = { width: 1, height: 1 };
  /** @type {Size} */
  screen = { width: 1, height: 1 };
  /** @type {Point} */
  centre = { x: 0.5, y: 0.5 };
  /** At 1, the whole world fits. */
  zoom = 1;

  /** Pixels per world unit. */
  get scale() {
    const fit = (/** @type {keyof Size} */ side) => Math.max(this.screen[side] - 2 * PADDING_PX, 1) / this.world[side];
    return this.zoom * Math.min(fit("width"), fit("height"));
  }

  /** @type {(point: Point) => Point} */
  toScreen = ({ x, y }) => {
    const { scale, screen, centre } = this;
    return { x: screen.width / 2 + (x - centre.x) * scale, y: screen.height / 2 - (y - centre.y) * scale };
  };

  /** @type {(pixel: Point) => Point} */
  toWorld = ({ x, y }) => {
    const { scale, screen, centre } = this;
    return { x: centre.x + (x - screen.width / 2) / scale, y: centre.y - (y - screen.height / 2) / scale };
  };

  /** @returns {Box} the part of the world to watch */
  box() {
    const { width, height } = this.world, { x, y } = this.centre, reach = (0.5 + OVERSCAN) / this.scale;
    const [dx, dy] = [this.screen.width * reach, this.screen.height * reach];
    return { minX: Math.max(x - dx, 0), minY: Math.max(y - dy, 0), maxX: Math.min(x + dx, width), maxY: Math.min(y + dy, height) };
  }

  fit() {
    this.zoom = 1;
    this.moveTo({ x: this.world.width / 2, y: this.world.height / 2 });
  }

  /** @param {Point} point */
  moveTo({ x, y }) {
    this.centre = { x: clamp(x, 0, this.world.width), y: clamp(y, 0, this.world.height) };
  }

  /** Drags the world by some pixels. @param {number} dx @param {number} dy */
  drag(dx, dy) {
    this.moveTo({ x: this.centre.x - dx / this.scale, y: this.centre.y + dy / this.scale });
  }

  /** Zooms so that the point under `pixel` stays there. @param {number} factor @param {Point} [pixel] */
  zoomBy(factor, pixel = this.toScreen(this.centre)) {
    const anchor = this.toWorld(pixel);
    this.zoom = clamp(this.zoom * factor, 1, ZOOM_MAX);
    const moved = this.toScreen(anchor);
    this.drag(pixel.x - moved.x, pixel.y - moved.y);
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

/** Arrow keys, +, - and 0. @param {View} view @param {GestureHandlers["onChange"]} onChange */
export function attachKeys(view, onChange) {
  /** @type {Record<string, (() => void) | undefined>} */
  const actions = {
    "ArrowLeft": () => view.drag(KEY_STEP_PX, 0),
    "ArrowRight": () => view.drag(-KEY_STEP_PX, 0),
    "ArrowUp": () => view.drag(0, KEY_STEP_PX),
    "ArrowDown": () => view.drag(0, -KEY_STEP_PX),
    "+": () => view.zoomBy(ZOOM_STEP),
    "=": () => view.zoomBy(ZOOM_STEP),
    "-": () => view.zoomBy(1 / ZOOM_STEP),
    "0": () => view.fit(),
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
