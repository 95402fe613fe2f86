// What differs between a plane and the Earth, where x is the longitude and y the latitude.

export const RADIANS = Math.PI / 180;
export const METRES_PER_DEGREE = 6_371_008.8 * RADIANS;
/** Web Mercator ends at this latitude, where its map is a square. */
const LATITUDE_MAX = 85.0511288;
const CIRCLE_CORNERS = 90;

/** @type {(world: Space) => boolean} */
export const isEarth = ({ kind }) => kind === "earth";

/** On Earth, returns the same meridian within 180 degrees of `near`. @type {(world: Space, x: number, near?: number) => number} */
export const wrapX = (world, x, near = 0) => isEarth(world) ? x - 360 * Math.round((x - near) / 360) : x;

/** Returns a number that grows with the distance. @type {(world: Space, a: Point, b: Point) => number} */
export function remoteness(world, a, b) {
  if (!isEarth(world)) return Math.hypot(a.x - b.x, a.y - b.y);
  const haversine = (/** @type {number} */ degrees) => Math.sin(degrees * RADIANS / 2) ** 2;
  return haversine(a.y - b.y) + Math.cos(a.y * RADIANS) * Math.cos(b.y * RADIANS) * haversine(a.x - b.x);
}

/** On Earth, in metres. @type {(world: Space, a: Point, b: Point) => number} */
export function distanceIn(world, a, b) {
  const way = remoteness(world, a, b);
  return isEarth(world) ? 2 * Math.asin(Math.min(Math.sqrt(way), 1)) / RADIANS * METRES_PER_DEGREE : way;
}

/** Returns the y of a latitude in Web Mercator, from -180 to 180. @type {(latitude: number) => number} */
export const mercatorY = (latitude) => Math.asinh(Math.tan(Math.min(Math.max(latitude, -LATITUDE_MAX), LATITUDE_MAX) * RADIANS)) / RADIANS;

/** @type {(y: number) => number} */
export const mercatorLatitude = (y) => Math.atan(Math.sinh(y * RADIANS)) / RADIANS;

/** Returns the border of a circle as a closed ring, clockwise from north. @type {(world: Space, centre: Point, radius: number) => Point[]} */
export function circleRing(world, { x, y }, radius) {
  const { sin, cos } = Math, arc = radius / METRES_PER_DEGREE * RADIANS, latitude = y * RADIANS;
  return Array.from({ length: CIRCLE_CORNERS + 1 }, (_, index) => {
    const bearing = 2 * Math.PI * index / CIRCLE_CORNERS;
    if (!isEarth(world)) return { x: x + radius * sin(bearing), y: y + radius * cos(bearing) };
    const north = sin(latitude) * cos(arc) + cos(latitude) * sin(arc) * cos(bearing);
    const outward = cos(latitude) * cos(arc) - sin(latitude) * sin(arc) * cos(bearing);
    return { x: x + Math.atan2(sin(arc) * sin(bearing), outward) / RADIANS, y: Math.asin(north) / RADIANS };
  });
}

/** Makes each step of a line take the shorter way around the Earth, unless it spans the globe. @type {(world: Space, line: Point[]) => Point[]} */
export function continuous(world, line) {
  let last = line[0]?.x ?? 0;
  return line.map(({ x, y }) => ({ x: last = Math.abs(x - last) === 360 ? x : wrapX(world, x, last), y }));
}

/** @type {(points: Point[], axis: "x" | "y") => number[]} */
const sorted = (points, axis) => points.map((point) => point[axis]).sort((a, b) => a - b);

/** Returns the box from the least to the greatest coordinates. @type {(points: Point[]) => Box} */
export function boundsOf(points) {
  const xs = sorted(points, "x"), ys = sorted(points, "y");
  return { minX: xs[0] ?? 0, minY: ys[0] ?? 0, maxX: xs.at(-1) ?? 0, maxY: ys.at(-1) ?? 0 };
}

/** Returns a box around points on Earth. Across the antimeridian, `maxX` exceeds 180. @type {(points: Point[]) => Box} */
export function boxAround(points) {
  const xs = sorted(points, "x");
  let minX = xs[0] ?? 0, maxX = xs.at(-1) ?? 0;
  // Points within one hemisphere may lie across the antimeridian.
  xs.forEach((x, index) => {
    const around = (xs[index - 1] ?? Infinity) + 360;
    if (around - x < 180) [minX, maxX] = [x, around];
  });
  return { ...boundsOf(points), minX, maxX };
}

/** Returns a box around points in any world. @type {(world: Space, points: Point[]) => Box} */
export const boxIn = (world, points) => isEarth(world) ? boxAround(points) : boundsOf(points);

/** Returns the area within a ring, in the square of the coordinates' unit. @type {(ring: Point[]) => number} */
export const ringArea = (ring) => Math.abs(ring.reduce((sum, { x, y }, index) => {
  const last = ring.at(index - 1) ?? { x, y };
  return sum + (x - last.x) * (y + last.y) / 2;
}, 0));

/** @type {(world: Space, point: Point) => string} */
export function formatPoint(world, { x, y }) {
  return isEarth(world) ? `lon ${+x.toFixed(5)}, lat ${+y.toFixed(5)}` : `${+x.toPrecision(5)}, ${+y.toPrecision(5)}`;
}

/** @type {(world: Space, length: number) => string} */
export function formatLength(world, length) {
  return !isEarth(world) ? `${length}` : length < 1000 ? `${length} m` : `${length / 1000} km`;
}

/** Rounds a measured length. @type {(world: Space, length: number) => string} */
export function formatDistance(world, length) {
  if (!isEarth(world)) return `${+length.toPrecision(4)}`;
  return Math.round(length) < 1000 ? `${Math.round(length)} m` : `${(length / 1000).toLocaleString("en", { minimumFractionDigits: 1, maximumFractionDigits: 1 })} km`;
}

/** Returns the unit in which speeds are shown, and how many of it a length per second is. @type {(world: Space) => {name: string, factor: number}} */
export const speedUnit = (world) => isEarth(world) ? { name: "km/h", factor: 3.6 } : { name: "units/s", factor: 1 };

/** @type {(world: Space, perSecond: number) => string} */
export function formatSpeed(world, perSecond) {
  const { name, factor } = speedUnit(world);
  return `${isEarth(world) ? Math.round(perSecond * factor).toLocaleString("en") : +perSecond.toPrecision(3)} ${name}`;
}
