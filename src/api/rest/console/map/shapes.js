// The stored shapes in view. They are polled, because a watch follows only positions.

import { reasonOf, statusOf } from "../connection.js";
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

/** Returns the outlines of a stored value: a geometry, a Feature or a collection of Features. @type {(value: GeoJsonDocument, world: Space) => Outline[]} */
export function outlinesIn(value, world) {
  const { longSides, features, geometry = value, properties } = value;
  if (features) return features.flatMap((feature) => outlinesIn({ longSides, ...feature }, world));
  return geometry ? outlinesOf({ longSides, ...geometry }, Number(properties?.radius ?? 0), world) : [];
}

/** @type {(outlines: Outline[]) => Point[]} */
export const pointsOf = (outlines) => outlines.flatMap(({ lines }) => lines.flat());

/** @typedef {import("./objects.js").ObjectLayer} ObjectLayer */

/** @type {(box: Box, density: Density) => string} */
const targetOf = ({ minX, minY, maxX, maxY }, { pageSize }) => `intersects?bbox=${[minX, minY, maxX, maxY]}&limit=${Math.min(pageSize, SHAPES_MAX)}&partial=allow`;

/** Returns the first shapes in a box that the filter admits. @param {ObjectLayer} objects @param {Box} box @param {Space} world @param {Density} density */
export async function readShapes(objects, box, world, density) {
  /** @type {ShapePage} */
  const { features, complete } = await objects.request(`${targetOf(box, density)}&format=geojson`);
  return { complete, shapes: features.map(({ id, geometry, properties: { radius = 0 } }) => ({ id, radius, outlines: outlinesOf(geometry, radius, world) })) };
}

export class ShapeLayer {
  /** @type {{id: string, radius: number, outlines: Outline[]}[]} */
  shown = [];
  /** Whether more are in view than are shown. */
  hasMore = false;
  /** Why those that are shown may not be the current ones, or "". */
  trouble = "";
  /** The ids and versions of the shapes that are shown. */
  #versions = "";

  clear() {
    this.shown = [];
    this.hasMore = false;
    this.trouble = this.#versions = "";
  }

  /** Reads the geometries only if the shapes in view have changed. @param {ObjectLayer} objects @param {import("./view.js").View} view */
  async poll(objects, view) {
    const { prefix, where, density } = objects, box = view.box(), isCurrent = () => prefix === objects.prefix && where === objects.where;
    if (!density) return;
    try {
      /** @type {Sample} */
      const page = await objects.request(targetOf(box, density));
      const versions = JSON.stringify([page.complete, page.items.map(({ id, version }) => [id, version])]);
      const read = versions === this.#versions ? null : page.items.length > 0 ? await readShapes(objects, box, view.world, density) : { complete: true, shapes: [] };
      if (!isCurrent()) return;
      const isComplete = page.complete && (read?.complete ?? true);
      // A shape that a partial response lacks may still exist.
      const unconfirmed = isComplete ? [] : this.shown.filter(({ id }) => !read?.shapes.some((shape) => shape.id === id));
      if (read) this.shown = [...read.shapes, ...unconfirmed].slice(0, SHAPES_MAX);
      this.#versions = read?.complete === false && page.complete ? "" : versions;
      this.hasMore = Boolean(page.next);
      this.trouble = isComplete ? "" : "Fences may be missing or out of date: a group does not respond.";
    } catch (error) {
      // A token's limits are no failure, and the page's header states them.
      if (isCurrent() && statusOf(error) !== 403) this.trouble = `Fences may be missing or out of date: ${reasonOf(error)}`;
    }
  }
}
