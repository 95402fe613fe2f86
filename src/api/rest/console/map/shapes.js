// The stored shapes in view. They are polled, because a watch follows only positions.

import { circleRing, continuous } from "../geometry.js";

const SHAPES_MAX = 200;

/** Returns the lines of nested coordinates. A point is a line of one. @type {(nested: Coordinates, type: string) => number[][][]} */
function linesOf(nested, type) {
  const depth = { Point: 0, MultiPoint: 1, LineString: 1, MultiPolygon: 3 }[type] ?? 2;
  const lines = /** @type {number[][][]} */ (depth === 3 ? nested.flat() : depth === 2 ? nested : depth === 1 ? [nested] : [[nested]]);
  return type === "MultiPoint" ? lines.flat().map((point) => [point]) : lines;
}

/** @type {(geometry: GeoJsonGeometry, radius: number, world: Space) => Outline[]} */
function outlinesOf({ type, coordinates, geometries, longSides }, radius, world) {
  if (!coordinates) return geometries?.flatMap((part) => outlinesOf({ longSides, ...part }, radius, world)) ?? [];
  const lines = linesOf(coordinates, type).map((line) => line.map(([x = 0, y = 0]) => ({ x, y })));
  if (type.endsWith("Point") && radius > 0) return lines.flat().map((centre) => ({ isArea: true, lines: [circleRing(world, centre, radius)] }));
  return [{ isArea: type.endsWith("Polygon"), lines: longSides === "direct" ? lines : lines.map((line) => continuous(world, line)) }];
}

export class ShapeLayer {
  /** @type {{id: string, radius: number, outlines: Outline[]}[]} */
  shown = [];
  /** Whether more are in view than are shown. */
  hasMore = false;
  /** The ids and versions of the shapes that are shown. */
  #versions = "";

  /** Reads the geometries only if the shapes in view have changed. @param {import("./objects.js").ObjectLayer} objects @param {import("./view.js").View} view */
  async poll(objects, view) {
    const { minX, minY, maxX, maxY } = view.box(), limit = Math.min(objects.density?.pageSize ?? 1, SHAPES_MAX);
    const target = `intersects?bbox=${[minX, minY, maxX, maxY].join()}&limit=${limit}&partial=allow`;
    const page = await objects.query(target), versions = JSON.stringify(page?.items.map(({ id, version }) => [id, version]) ?? []);
    this.hasMore = Boolean(page?.next);
    if (versions === this.#versions) return;
    /** @type {ShapePage | null} */
    const shapes = page?.items.length ? await objects.query(`${target}&format=geojson`) : { features: [] };
    if (!shapes) return;
    this.shown = shapes.features.map(({ id, geometry, properties: { radius = 0 } }) => ({ id, radius, outlines: outlinesOf(geometry, radius, view.world) }));
    this.#versions = versions;
  }
}
