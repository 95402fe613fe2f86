// Derives the console's base map from Natural Earth's countries at 1:50 million, as the package `world-atlas` has them.
// Usage: node tests/browser/derive-earth.js > src/api/rest/console/map/earth.json

import { createRequire } from "node:module";

import { feature, mesh } from "topojson-client";

/** A step is about a kilometre, which is finer than the source. */
const STEPS_PER_DEGREE = 100;
const atlas = createRequire(import.meta.url)("world-atlas/countries-50m.json");

const polygonsOf = ({ geometry: { type, coordinates } }) => type === "Polygon" ? [coordinates] : coordinates;

/** The source is on a sphere, where a line may cross the antimeridian. */
function continuous(line) {
  let [[last]] = line;
  return line.map(([x, y]) => [last = x - 360 * Math.round((x - last) / 360), y]);
}

/** Closes the coast of Antarctica along the pole. */
function closed(ring) {
  const [[start], [end]] = [ring[0], ring.at(-1)];
  return Math.abs(start - end) < 180 ? ring : [...ring, [end, -90], [start, -90]];
}

function encode(line) {
  const points = line.map((point) => point.map((degrees) => Math.round(degrees * STEPS_PER_DEGREE)));
  const steps = points.map(([x, y], index) => [x - (points[index - 1]?.[0] ?? 0), y - (points[index - 1]?.[1] ?? 0)]);
  return steps.filter(([dx, dy], index) => index === 0 || dx !== 0 || dy !== 0).flat();
}

/** Returns the centroid of a ring, and the side of a square with its area. */
function measure(ring) {
  let area = 0, x = 0, y = 0;
  ring.slice(1).forEach(([toX, toY], index) => {
    const [fromX, fromY] = ring[index], part = (fromX * toY - toX * fromY) / 2;
    area += part;
    x += part * (fromX + toX) / 3;
    y += part * (fromY + toY) / 3;
  });
  return { x: +(x / area).toFixed(2), y: +(y / area).toFixed(2), width: +Math.sqrt(Math.abs(area)).toFixed(2) };
}

const widestFirst = (a, b) => b.width - a.width;
const countries = feature(atlas, atlas.objects.countries).features.filter(({ properties }) => properties.name !== "Antarctica").map((country) => (
  { name: country.properties.name, ...polygonsOf(country).map(([outer]) => measure(continuous(outer))).sort(widestFirst)[0] }
));

console.log(JSON.stringify({
  credit: "Made with Natural Earth (naturalearthdata.com), which is in the public domain. Derived from the npm package world-atlas by Michael Bostock (ISC).",
  stepsPerDegree: STEPS_PER_DEGREE,
  countries: countries.sort(widestFirst),
  land: feature(atlas, atlas.objects.land).features.flatMap(polygonsOf).flat().map(continuous).map(closed).map(encode),
  borders: mesh(atlas, atlas.objects.countries, (a, b) => a !== b).coordinates.map(continuous).map(encode),
}));
