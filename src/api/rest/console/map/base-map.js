// The Earth under the scene: the built-in coasts and borders, and street tiles. It has a canvas of its own, which changes only with the view.

import { reasonOf } from "../connection.js";
import { showText } from "../dom.js";
import { mercatorY } from "../geometry.js";
import { beginFrame, penOf } from "./canvas.js";
import { overlap } from "./labels.js";
import { StreetTiles } from "./street-tiles.js";

/** The outlines are accurate to a few kilometres. With more pixels per degree, they would put streets into the sea. */
const SCALE_MAX = 2500;
/** A country is named once it is this wide, per letter of its name. */
const LETTER_WIDTH_PX = 9;

/** @typedef {{points: Point[], box: Box}} Line In Web Mercator. */

/** @type {(steps: number[], stepsPerDegree: number) => Line} */
function decodeLine(steps, stepsPerDegree) {
  const points = [];
  for (let index = 0, x = 0, y = 0; index < steps.length; index += 2) {
    x += steps[index] ?? 0;
    y += steps[index + 1] ?? 0;
    points.push({ x: x / stepsPerDegree, y: mercatorY(y / stepsPerDegree) });
  }
  const xs = points.map(({ x }) => x), ys = points.map(({ y }) => y);
  return { points, box: { minX: Math.min(...xs), minY: Math.min(...ys), maxX: Math.max(...xs), maxY: Math.max(...ys) } };
}

export class BaseMap {
  /** @type {{land: Line[], borders: Line[], countries: EarthOutlines["countries"]} | undefined} */
  #earth;
  #isRequested = false;
  /** What the canvas shows. */
  #drawn = "";
  #pen;
  #view;
  #onChange;
  #idPrefix;

  /** @param {import("./view.js").View} view @param {() => void} redraw @param {string} idPrefix that of the map's elements */
  constructor(view, redraw, idPrefix = "") {
    this.#pen = penOf(`${idPrefix}base`);
    this.#idPrefix = idPrefix;
    this.#view = view;
    this.#onChange = () => {
      this.#drawn = "";
      redraw();
    };
    this.streets = new StreetTiles(this.#onChange, idPrefix);
  }

  async #load() {
    this.#isRequested = true;
    /** @type {EarthOutlines} */
    const { land, borders, countries, stepsPerDegree } = await (await fetch(new URL("earth.json", import.meta.url))).json();
    const decode = (/** @type {number[]} */ steps) => decodeLine(steps, stepsPerDegree);
    this.#earth = { land: land.map(decode), borders: borders.map(decode), countries };
    this.#onChange();
  }

  /** Updates the canvas, and returns the names of the countries. @param {import("./canvas.js").Theme} theme @returns {import("./labels.js").Label[]} */
  draw(theme) {
    const view = this.#view, { scale } = view, state = JSON.stringify([view.centre, view.zoom, view.screen, theme.sea, devicePixelRatio]);
    if (!this.#isRequested) this.#load().catch((error) => showText(`${this.#idPrefix}map-error`, `The base map is missing: ${reasonOf(error)}`));
    if (state !== this.#drawn) this.#paint(theme);
    this.#drawn = state;
    const named = this.#earth?.countries.filter(({ name, width }) => !this.streets.isOn && width * scale > LETTER_WIDTH_PX * name.length) ?? [];
    return named.map((country) => ({ ...view.toScreen(country), kind: "country", text: country.name, colour: `color-mix(in srgb, ${theme.soft}, ${theme.border})` }));
  }

  /** @param {import("./canvas.js").Theme} theme */
  #paint({ sea, land, border }) {
    const pen = this.#pen, view = this.#view, earth = view.scale <= SCALE_MAX && this.#earth, { minX, minY, maxX, maxY } = view.visible();
    const from = view.project({ x: minX, y: maxY }), to = view.project({ x: maxX, y: minY }), world = new Path2D();
    world.rect(from.x, from.y, to.x - from.x, to.y - from.y);
    beginFrame(pen, view.screen);
    pen.save();
    pen.clip(world);
    pen.fillStyle = earth ? sea : land;
    pen.fill(world);
    if (earth) {
      const coasts = this.#trace(earth.land);
      Object.assign(pen, { fillStyle: land, strokeStyle: border, lineWidth: 0.8 });
      pen.fill(coasts);
      pen.stroke(coasts);
      pen.stroke(this.#trace(earth.borders));
    }
    this.streets.draw(pen, view);
    pen.restore();
    if (!this.streets.isOn) showText(`${this.#idPrefix}credit`, view.scale <= SCALE_MAX ? "Made with Natural Earth" : "At this scale, only street tiles show a map");
  }

  /** Returns the path of the lines in view, without steps of less than a pixel. @param {Line[]} lines */
  #trace(lines) {
    const view = this.#view, { scale } = view, { minX, minY, maxX, maxY } = view.visible(), path = new Path2D();
    for (const turn of [-360, 0, 360]) {
      const visible = { minX: minX - turn, minY: mercatorY(minY), maxX: maxX - turn, maxY: mercatorY(maxY) }, origin = view.project({ x: turn, y: 0 });
      for (const { points } of lines.filter(({ box }) => overlap(box, visible))) {
        let last;
        for (const point of points) {
          if (last && (Math.abs(point.x - last.x) + Math.abs(point.y - last.y)) * scale < 1) continue;
          path[last ? "lineTo" : "moveTo"](origin.x + point.x * scale, origin.y - point.y * scale);
          last = point;
        }
      }
    }
    return path;
  }
}
