// The mouse, touch and keys on the map.

import { clamp, distance } from "./view.js";

const CLICK_SLACK_PX = 5;
const KEY_STEP_PX = 80;
export const ZOOM_STEP = 1.5;

/** @typedef {import("./view.js").View} View */

/**
 * @typedef {object} GestureHandlers
 * @property {(isPan: boolean) => void} onChange
 * @property {(pixel: Point) => void} onClick
 * @property {(pixel: Point | null) => void} onHover
 * @property {(pixel: Point, isTouch: boolean) => Drag | undefined} grab returns what a drag from there moves instead of the map
 * @property {() => void} onFit
 */

/** Drag, pinch, wheel and click. @param {HTMLElement} canvas @param {View} view @param {GestureHandlers} handlers */
export function attachPointer(canvas, view, { onChange, onClick, onHover, grab }) {
  /** @type {Map<number, Point>} */
  const pressed = new Map();
  /** @type {Point | null} where the pointer went down, as long as the gesture may be a click */
  let clickStart = null;
  /** @type {Drag | undefined} */
  let drag;
  const pixelOf = (/** @type {MouseEvent} */ event) => ({ x: event.offsetX, y: event.offsetY });

  canvas.addEventListener("pointerdown", (event) => {
    if (event.button !== 0) return;
    canvas.setPointerCapture(event.pointerId);
    clickStart = pressed.size === 0 ? pixelOf(event) : null;
    drag?.cancel?.();
    drag = clickStart ? grab(clickStart, event.pointerType === "touch") : undefined;
    pressed.set(event.pointerId, pixelOf(event));
  });
  canvas.addEventListener("pointermove", (event) => {
    const [last, now] = [pressed.get(event.pointerId), pixelOf(event)];
    if (!last) return onHover(now);
    if (clickStart && distance(clickStart, now) < CLICK_SLACK_PX) return;
    clickStart = null;
    if (drag) return drag.move(now);
    const other = [...pressed.values()].find((pixel) => pixel !== last);
    pressed.set(event.pointerId, now);
    if (other) view.zoomBy(distance(now, other) / Math.max(distance(last, other), 1), { x: (last.x + other.x) / 2, y: (last.y + other.y) / 2 });
    view.drag((now.x - last.x) / pressed.size, (now.y - last.y) / pressed.size);
    onHover(null);
    onChange(true);
  });
  canvas.addEventListener("pointerup", (event) => {
    if (!pressed.delete(event.pointerId)) return;
    if (clickStart) onClick(clickStart);
    drag = undefined;
  });
  canvas.addEventListener("pointercancel", (event) => {
    pressed.delete(event.pointerId);
    drag?.cancel?.();
  });
  canvas.addEventListener("pointerleave", () => onHover(null));
  canvas.addEventListener("wheel", (event) => {
    event.preventDefault();
    const pixels = event.deltaY * (event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : 30);
    // A pinch on a touchpad arrives as small steps with `ctrlKey`.
    view.zoomBy(Math.exp(-clamp(pixels * (event.ctrlKey ? 5 : 1), -300, 300) / 400), pixelOf(event));
    onChange(false);
  }, { passive: false });
}

/** Arrow keys, +, -, 0 and Enter. @param {HTMLElement} canvas @param {View} view @param {GestureHandlers} handlers */
export function attachKeys(canvas, view, { onChange, onClick, onFit }) {
  /** @type {Record<string, (() => void) | undefined>} */
  const actions = {
    "ArrowLeft": () => view.drag(KEY_STEP_PX, 0),
    "ArrowRight": () => view.drag(-KEY_STEP_PX, 0),
    "ArrowUp": () => view.drag(0, KEY_STEP_PX),
    "ArrowDown": () => view.drag(0, -KEY_STEP_PX),
    "+": () => view.zoomBy(ZOOM_STEP),
    "=": () => view.zoomBy(ZOOM_STEP),
    "-": () => view.zoomBy(1 / ZOOM_STEP),
    "0": onFit,
  };
  canvas.addEventListener("keydown", ({ key }) => key === "Enter" && onClick(view.project(view.centre)));
  document.addEventListener("keydown", (event) => {
    const action = actions[event.key];
    const isInPanel = event.target instanceof Element && event.target.closest("aside, dialog, form");
    if (!action || isInPanel || !canvas.offsetParent || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    action();
    onChange(!"+=-".includes(event.key));
  });
}
