// Frames, colours and paths for the map's canvases.

import { byId } from "../dom.js";
import { isEarth } from "../geometry.js";

/** A side is straight in longitude and latitude, and so curved in Web Mercator. It is drawn in steps of this many degrees. */
const STEP_DEGREES = 0.5;

/** @param {string} id */
export function penOf(id) {
  const pen = byId(id, HTMLCanvasElement).getContext("2d");
  if (!pen) throw new Error("the browser cannot draw on a canvas");
  return pen;
}

/** @typedef {ReturnType<typeof readTheme>} Theme */

export function readTheme() {
  const style = getComputedStyle(document.documentElement), read = (/** @type {string} */ name) => style.getPropertyValue(`--${name}`).trim();
  return {
    back: read("back"), text: read("text"), soft: read("soft"), alert: read("alert"), link: read("link"),
    sea: read("sea"), land: read("land"), border: read("border"), tone: read("tone"),
  };
}

/** Clears a canvas, and makes its unit a CSS pixel. @param {CanvasRenderingContext2D} pen @param {Size} screen */
export function beginFrame(pen, screen) {
  const ratio = devicePixelRatio, width = Math.round(screen.width * ratio), height = Math.round(screen.height * ratio);
  if (pen.canvas.width !== width || pen.canvas.height !== height) Object.assign(pen.canvas, { width, height });
  pen.setTransform(ratio, 0, 0, ratio, 0, 0);
  pen.clearRect(0, 0, screen.width, screen.height);
  pen.lineJoin = pen.lineCap = "round";
}

/** Returns the path of lines in the world, on each turn around the Earth that is in view. @param {import("./view.js").View} view @param {Point[][]} lines */
export function trace(view, lines) {
  const path = new Path2D(), onEarth = isEarth(view.world), { minX, maxX } = view.visible();
  for (const turn of onEarth ? [-360, 0, 360] : [0]) {
    for (const line of lines) {
      if (turn !== 0 && (line.every(({ x }) => x + turn < minX) || line.every(({ x }) => x + turn > maxX))) continue;
      line.forEach((to, index) => {
        const from = line[index - 1] ?? to, steps = onEarth ? Math.ceil(Math.abs(to.y - from.y) / STEP_DEGREES) || 1 : 1;
        for (let step = 1; step <= steps; step++) {
          const { x, y } = view.project({ x: turn + from.x + (to.x - from.x) * step / steps, y: from.y + (to.y - from.y) * step / steps });
          // A line needs a length to be drawn, even that of a single point.
          if (index === 0) path.moveTo(x - 0.01, y);
          path.lineTo(x, y);
        }
      });
    }
  }
  return path;
}

/** @type {(path: Path2D, from: Point, to: Point) => Path2D} */
export function addLine(path, from, to) {
  path.moveTo(from.x, from.y);
  path.lineTo(to.x, to.y);
  return path;
}

/** @type {(centre: Point, radius: number, path?: Path2D) => Path2D} */
export function disc({ x, y }, radius, path = new Path2D()) {
  path.moveTo(x + radius, y);
  path.arc(x, y, radius, 0, 2 * Math.PI);
  return path;
}

/** @type {(corners: Point[]) => Path2D} */
export function polygon(corners) {
  const path = new Path2D();
  for (const { x, y } of corners) path.lineTo(x, y);
  path.closePath();
  return path;
}

/** Returns two lines at a right angle, one of which reaches (dx, dy) from the centre. @type {(centre: Point, dx: number, dy: number) => Path2D} */
export function cross({ x, y }, dx, dy) {
  const first = addLine(new Path2D(), { x: x - dx, y: y - dy }, { x: x + dx, y: y + dy });
  return addLine(first, { x: x + dy, y: y - dx }, { x: x - dy, y: y + dx });
}
