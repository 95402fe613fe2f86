// The meridians and parallels in view, and the scale bar.

import { RADIANS, formatLength, wrapX } from "../geometry.js";

const LINE_SPACING_MIN_PX = 84;
const SCALE_BAR_MIN_PX = 50;

/** @typedef {{at: number, label: string}} GridLine A pixel's x or y. */

/** Returns the least of 1, 2 and 5 times a power of ten that reaches `least`. @param {number} least */
export function roundUp(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return +(power * ([1, 2, 5].find((digit) => digit * power >= least) ?? 10)).toPrecision(1);
}

/** Returns round degrees in a range. @type {(min: number, max: number, pixelsPerDegree: number) => number[]} */
function ticks(min, max, pixelsPerDegree) {
  const least = LINE_SPACING_MIN_PX / pixelsPerDegree;
  const step = least > 10 ? [15, 30, 45].find((degrees) => degrees >= least) ?? 90 : roundUp(least), first = Math.ceil(min / step);
  return Array.from({ length: Math.floor(max / step) - first + 1 }, (_, index) => (first + index) * step);
}

/** @type {(degrees: number, negative: string, positive: string) => string} */
function formatDegrees(degrees, negative, positive) {
  const size = +Math.abs(degrees).toFixed(6);
  return `${size}°${size % 180 === 0 ? "" : degrees < 0 ? negative : positive}`;
}

/** @type {(view: import("./view.js").View) => {meridians: GridLine[], parallels: GridLine[]}} */
export function graticule(view) {
  const { minX, minY, maxX, maxY } = view.visible(), { x, y } = view.centre;
  return {
    meridians: ticks(minX, maxX, view.scale).map((lon) => ({ at: view.project({ x: lon, y }).x, label: formatDegrees(wrapX(view.world, lon), "W", "E") })),
    parallels: ticks(Math.max(minY, -85), Math.min(maxY, 85), view.scale / Math.cos(y * RADIANS)).map((lat) => ({ at: view.project({ x, y: lat }).y, label: formatDegrees(lat, "S", "N") })),
  };
}

/** Returns a round length, as it is at the centre. @param {import("./view.js").View} view */
export function scaleBar(view) {
  const metresPerPixel = view.pixelLength(view.centre.y);
  const metres = roundUp(SCALE_BAR_MIN_PX * metresPerPixel);
  return { pixels: metres / metresPerPixel, label: formatLength(view.world, metres) };
}
