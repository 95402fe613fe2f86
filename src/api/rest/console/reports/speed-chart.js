// The chart of a vehicle's speed, above a band with its trips, stops and gaps.

import { byId, render } from "../dom.js";
import { formatClock, formatCount } from "../format.js";
import { formatSpeed, speedUnit } from "../geometry.js";
import { roundUp } from "../map/graticule.js";

const MARGIN_PX = { left: 48, right: 20, top: 24, bottom: 34 };
const BAND_PX = 8;
const TICK_SPACING_MIN_PX = 56;
const TICK_MINUTES = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360];

/** @typedef {import("./route.js").Part} Part @typedef {import("./route.js").Step} Step */

/** @type {(tag: string, attributes: Record<string, string | number>, ...children: (Node | string)[]) => SVGElement} */
function svg(tag, attributes, ...children) {
  const created = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) created.setAttribute(name, String(value));
  created.append(...children);
  return created;
}

/** Returns round local times. @param {TimeRange} range @param {number} width */
function timeTicks({ from, to }, width) {
  const minutes = TICK_MINUTES.find((step) => step * 60_000 / (to - from) * width >= TICK_SPACING_MIN_PX) ?? 720, ticks = [];
  for (let time = Math.ceil(from / 60_000) * 60_000; time <= to; time += 60_000) {
    const date = new Date(time);
    if ((60 * date.getHours() + date.getMinutes()) % minutes === 0) ticks.push(time);
  }
  return ticks;
}

export class SpeedChart {
  #box = byId("speed", HTMLElement);
  /** @type {Part[]} */
  #parts = [];
  #world;

  /** @param {Space} world @param {(step: Step | undefined) => void} onPoint gets the step under the pointer */
  constructor(world, onPoint) {
    this.#world = world;
    new ResizeObserver(() => this.show(this.#parts)).observe(this.#box);
    for (const type of /** @type {const} */ (["pointermove", "pointerdown"])) {
      this.#box.addEventListener(type, ({ clientX }) => onPoint(this.#stepAt(clientX - this.#box.getBoundingClientRect().left)));
    }
    this.#box.addEventListener("pointerleave", ({ pointerType }) => pointerType === "mouse" && onPoint(undefined));
  }

  /** @returns {TimeRange} */
  get #range() {
    return { from: this.#parts[0]?.start ?? 0, to: this.#parts.at(-1)?.end ?? 1 };
  }

  get #plotWidth() {
    return this.#box.clientWidth - MARGIN_PX.left - MARGIN_PX.right;
  }

  /** @param {number} x */
  #stepAt(x) {
    const { from, to } = this.#range, time = from + (x - MARGIN_PX.left) / this.#plotWidth * (to - from);
    const step = this.#parts.find(({ end }) => time <= end)?.steps.find((it) => it.from <= time && time <= it.to);
    return step && { ...step, from: time };
  }

  /** @param {Part[]} parts */
  show(parts) {
    this.#parts = parts;
    const { clientWidth: width, clientHeight: height } = this.#box, { from, to } = this.#range;
    this.#box.ariaLabel = "Chart of the speed";
    if (parts.length === 0 || this.#plotWidth <= 0) return render("speed");
    const { name, factor } = speedUnit(this.#world), maxSpeed = Math.max(...parts.map((part) => part.maxSpeed));
    const tick = roundUp((maxSpeed * factor || 1) / 4), tickCount = Math.max(Math.ceil(maxSpeed * factor / tick), 1), bottom = height - MARGIN_PX.bottom;
    const xOf = (/** @type {number} */ time) => +(MARGIN_PX.left + (time - from) / (to - from) * this.#plotWidth).toFixed(1);
    const yOf = (/** @type {number} */ shown) => +(bottom - shown / (tick * tickCount) * (bottom - MARGIN_PX.top)).toFixed(1);
    const speeds = Array.from({ length: tickCount + 1 }, (_, index) => +(index * tick).toPrecision(2)).flatMap((value) => [
      svg("line", { x1: xOf(from), x2: xOf(to), y1: yOf(value), y2: yOf(value) }),
      svg("text", { "x": MARGIN_PX.left - 6, "y": yOf(value) + 4, "text-anchor": "end" }, value < 1000 ? `${value}` : formatCount(value)),
    ]);
    const times = timeTicks({ from, to }, this.#plotWidth).map((time) => svg("text", { "x": xOf(time), "y": height - 8, "text-anchor": "middle" }, formatClock(time)));
    const outline = parts.filter(({ kind }) => kind === "trip").map(({ start, steps }) => (
      `M${xOf(start)} ${bottom}${steps.map((step) => `V${yOf(step.speed * factor)}H${xOf(step.to)}`).join("")}V${bottom}`
    ));
    const band = parts.map(({ kind, start, end }) => svg("rect", { class: kind, x: xOf(start), y: bottom + 3, width: xOf(end) - xOf(start), height: BAND_PX }));
    this.#box.ariaLabel = `Chart of the speed from ${formatClock(from)} to ${formatClock(to)}. The highest is ${formatSpeed(this.#world, maxSpeed)}.`;
    render("speed", svg("svg", { width, height }, svg("text", { x: 8, y: 14 }, `Speed, in ${name}`), ...speeds, ...times, svg("path", { d: outline.join("") }), ...band));
  }
}
