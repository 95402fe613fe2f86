// What differs between a plane and the Earth, where x is the longitude and y the latitude.

export const RADIANS = Math.PI / 180;
export const METRES_PER_DEGREE = 6_371_008.8 * RADIANS;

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

/** Returns a box around points on Earth. Across the antimeridian, `maxX` exceeds 180. @type {(points: Point[]) => Box} */
export function boxAround(points) {
  const xs = points.map(({ x }) => x).sort((a, b) => a - b), ys = points.map(({ y }) => y);
  let minX = xs[0] ?? 0, maxX = xs.at(-1) ?? 0;
  // Points within one hemisphere may lie across the antimeridian.
  xs.forEach((x, index) => {
    const around = (xs[index - 1] ?? Infinity) + 360;
    if (around - x < 180) [minX, maxX] = [x, around];
  });
  return { minX, minY: Math.min(...ys), maxX, maxY: Math.max(...ys) };
}

/** @type {(world: Space, point: Point) => string} */
export function formatPoint(world, { x, y }) {
  return isEarth(world) ? `lon ${+x.toFixed(5)}, lat ${+y.toFixed(5)}` : `${+x.toPrecision(5)}, ${+y.toPrecision(5)}`;
}

/** @type {(world: Space, length: number) => string} */
export function formatLength(world, length) {
  return !isEarth(world) ? `${length}` : length < 1000 ? `${length} m` : `${length / 1000} km`;
}
