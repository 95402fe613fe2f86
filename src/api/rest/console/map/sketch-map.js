// A map that shows only lines and pins: that of a vehicle's day, and that of the page which follows one object.

import { onClick } from "../dom.js";
import { isEarth } from "../geometry.js";
import { BaseMap } from "./base-map.js";
import { addLine, beginFrame, disc, penOf, readTheme, trace } from "./canvas.js";
import { ZOOM_STEP, attachKeys, attachPointer } from "./gestures.js";
import { graticule, roundUp, scaleBar } from "./graticule.js";
import { drawLabels } from "./labels.js";
import { View } from "./view.js";

const GRID_SPACING_MIN_PX = 84;

/**
 * @typedef {"link" | "soft" | "text" | "alert"} Colour
 * @typedef {{points: Point[], colour: Colour, width: number, isDashed?: boolean}} Line
 * @typedef {{at: Point, colour: Colour, radius: number, label: string}} Pin A later pin covers an earlier one, and its label has priority.
 * @typedef {{lines: Line[], pins: Pin[], isMoving?: boolean}} Drawing
 *
 * @typedef {object} SketchSource
 * @property {(now: number) => Drawing} drawing is called before each frame, and may change the view
 * @property {() => void} onGesture the viewer has changed the view
 * @property {() => void} onFit
 */

export class SketchMap {
  view = new View();
  #isScheduled = false;
  #pen;
  #baseMap;
  #source;

  /** @param {string} idPrefix that of the map's elements @param {{space: Space, settings: Settings}} node @param {SketchSource} source */
  constructor(idPrefix, { space, settings }, source) {
    const { view } = this;
    view.world = space;
    view.fit();
    this.#source = source;
    this.#pen = penOf(`${idPrefix}map`);
    this.#baseMap = new BaseMap(view, this.redraw, idPrefix);
    if (isEarth(space)) this.#baseMap.streets.offer(settings);
    this.#attachControls(idPrefix);
    new ResizeObserver(this.redraw).observe(this.#pen.canvas);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", this.redraw);
  }

  redraw = () => {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    requestAnimationFrame(() => {
      this.#isScheduled = false;
      this.#draw();
    });
  };

  /** @param {string} idPrefix */
  #attachControls(idPrefix) {
    const { view } = this, { canvas } = this.#pen;
    const onChange = () => {
      this.#source.onGesture();
      this.redraw();
    };
    const onFit = () => {
      // After a key, `onChange` is called too, and must not have the last word.
      queueMicrotask(() => this.#source.onFit());
      this.redraw();
    };
    const handlers = { onChange, onFit, onClick: () => {}, onHover: () => {}, grab: () => undefined };
    attachPointer(canvas, view, handlers);
    attachKeys(canvas, view, handlers);
    onClick(`${idPrefix}fit`, onFit);
    for (const [id, factor] of Object.entries({ "zoom-in": ZOOM_STEP, "zoom-out": 1 / ZOOM_STEP })) {
      onClick(idPrefix + id, () => {
        view.zoomBy(factor);
        onChange();
      });
    }
  }

  #draw() {
    const { view } = this, pen = this.#pen, { clientWidth: width, clientHeight: height } = pen.canvas, theme = readTheme();
    if (width * height === 0) return;
    view.screen = { width, height };
    const { lines, pins, isMoving } = this.#source.drawing(performance.now());
    beginFrame(pen, view.screen);
    const labels = isEarth(view.world) ? this.#baseMap.draw(theme) : [];
    if (!this.#baseMap.streets.isOn) this.#stroke(this.#grid(), `color-mix(in srgb, ${theme.soft} 16%, transparent)`, 1);
    for (const line of lines) this.#stroke(trace(view, [line.points]), theme[line.colour], line.width, line.isDashed);
    for (const { at, colour, radius, label } of pins) {
      const pixel = view.toScreen(at), outline = disc(pixel, radius);
      this.#stroke(outline, theme.back, 4);
      pen.fillStyle = theme[colour];
      pen.fill(outline);
      if (label) labels.unshift({ kind: "selected", text: label, x: pixel.x, y: pixel.y - radius - 6, colour: theme[colour] });
    }
    const bar = scaleBar(view), end = { x: width - 12, y: 28 };
    this.#stroke(addLine(new Path2D(), end, { x: end.x - bar.pixels, y: end.y }), theme.text, 2);
    labels.push({ kind: "alert", text: bar.label, x: end.x, y: end.y - 7, colour: theme.text, isRightAligned: true });
    drawLabels(pen, labels, view.screen, theme.back);
    if (isMoving) this.redraw();
  }

  /** Without streets, only the grid shows that the map moves. */
  #grid() {
    const { view } = this, { minX, minY, maxX, maxY } = view.visible(), path = new Path2D();
    const from = view.project({ x: minX, y: maxY }), to = view.project({ x: maxX, y: minY });
    const { meridians, parallels } = isEarth(view.world) ? graticule(view) : planeGrid(view);
    for (const { at } of meridians) addLine(path, { x: at, y: from.y }, { x: at, y: to.y });
    for (const { at } of parallels) addLine(path, { x: from.x, y: at }, { x: to.x, y: at });
    return path;
  }

  /** @param {Path2D} path @param {string} colour @param {number} width */
  #stroke(path, colour, width, isDashed = false) {
    Object.assign(this.#pen, { strokeStyle: colour, lineWidth: width });
    this.#pen.setLineDash(isDashed ? [4, 7] : []);
    this.#pen.stroke(path);
    this.#pen.setLineDash([]);
  }
}

/** Returns the pixels of the round coordinates in view. @param {View} view */
function planeGrid(view) {
  const { minX, minY, maxX, maxY } = view.visible(), step = roundUp(GRID_SPACING_MIN_PX / view.scale);
  /** @type {(min: number, max: number) => number[]} */
  const ticks = (min, max) => Array.from({ length: Math.floor(max / step) - Math.ceil(min / step) + 1 }, (_, index) => (Math.ceil(min / step) + index) * step);
  return {
    meridians: ticks(minX, maxX).map((x) => ({ at: view.project({ x, y: minY }).x })),
    parallels: ticks(minY, maxY).map((y) => ({ at: view.project({ x: minX, y }).y })),
  };
}
