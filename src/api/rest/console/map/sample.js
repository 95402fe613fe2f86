// A sample of too many objects. A page has the lowest ids, which may all be of one kind or in one place. So the sample has a page
// of each common prefix, and a few objects from each part of the view that those pages miss.

import { prefixOf } from "../format.js";
import { wrapX } from "../geometry.js";

const GRID_SIDE = 4;
/** The objects that are nearest to the centres of the grid's cells show which prefixes are common. */
const NEAREST_MAX = 50;
const PREFIXES_MAX = 4;
const CELL_OBJECTS_MIN = 30;

/** @param {import("./objects.js").ObjectLayer} layer @param {Box} box @param {Space} world @param {number} pageSize */
export async function spreadSample(layer, { minX, minY, maxX, maxY }, world, pageSize) {
  const width = (maxX - minX + (maxX < minX ? world.width : 0)) / GRID_SIDE, height = (maxY - minY) / GRID_SIDE;
  const corners = Array.from({ length: GRID_SIDE ** 2 }, (_, index) => ({ x: minX + index % GRID_SIDE * width, y: minY + Math.floor(index / GRID_SIDE) * height }));
  /** @type {(target: string, limit: number, prefix?: string) => Promise<Sample["items"]>} */
  const find = async (target, limit, prefix) => (await layer.query(`${target}&limit=${Math.min(limit, pageSize)}&partial=allow`, prefix))?.items ?? [];

  const nearest = await Promise.all(corners.map(({ x, y }) => find(`nearby?x=${wrapX(world, x + width / 2)}&y=${y + height / 2}`, NEAREST_MAX)));
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { id } of nearest.flat()) {
    const prefix = id.slice(0, Math.max(prefixOf(id).length, layer.prefix.length));
    counts.set(prefix, (counts.get(prefix) ?? 0) + 1);
  }
  const common = [...counts].sort(([, a], [, b]) => b - a).slice(0, PREFIXES_MAX);
  const found = (await Promise.all(common.map(([prefix]) => find(`within?bbox=${[minX, minY, maxX, maxY]}`, pageSize, prefix)))).flat();

  /** @type {(corner: Point, point: Point) => boolean} */
  const isInCell = (corner, { x, y }) => [(wrapX(world, x, corner.x) - corner.x) / width, (y - corner.y) / height].every((part) => part >= 0 && part <= 1);
  const sparse = corners.filter((corner) => found.filter(({ position }) => isInCell(corner, position)).length < CELL_OBJECTS_MIN);
  return found.concat(...await Promise.all(sparse.map(({ x, y }) => find(`within?bbox=${[x, y, x + width, Math.min(y + height, maxY)]}`, CELL_OBJECTS_MIN))));
}
