// Positions and areas, and their forms on the wire.

import { Invalid } from "./errors.js";
import { checkId } from "./values.js";
import type { components } from "./wire.js";

type Schemas = components["schemas"];

/** On Earth, x is the longitude and y the latitude. */
export type Position =
  | { readonly x: number; readonly y: number; readonly z?: number }
  | { readonly lon: number; readonly lat: number; readonly z?: number }
  | readonly [x: number, y: number, z?: number];

/** On Earth a radius is in metres, and a box with `minX > maxX` crosses the antimeridian. */
export type Area =
  | { box: readonly [minX: number, minY: number, maxX: number, maxY: number] }
  | { circle: Position; radius: number }
  | { polygon: readonly Position[] }
  /** A GeoJSON geometry, Feature or FeatureCollection. */
  | { geoJson: object }
  /** The id of an object whose value is a GeoJSON shape. */
  | { fence: string };

/** A circle that follows the object with this id, without that object. */
export interface Around {
  around: string;
  radius: number;
}

/** A position that a node has sent. */
export class Point {
  readonly x: number;
  readonly y: number;
  declare readonly z?: number;

  constructor(x: number, y: number, z?: number) {
    this.x = x;
    this.y = y;
    if (z !== undefined) this.z = z;
  }

  get lon(): number {
    return this.x;
  }

  get lat(): number {
    return this.y;
  }
}

export function toPoint(position: Position): Point {
  const given = Object(position) as Partial<Record<"x" | "y" | "z" | "lon" | "lat" | 0 | 1 | 2, number>>;
  const [x = NaN, y = NaN, z] = [given.x ?? given.lon ?? given[0], given.y ?? given.lat ?? given[1], given.z ?? given[2]];
  if ([x, y, z ?? 0].every(Number.isFinite)) return new Point(x, y, z);
  throw new Invalid(`the position is (${x}, ${y}${z === undefined ? "" : `, ${z}`}); give finite numbers as {x, y}, {lon, lat} or [x, y]`);
}

export const decodePoint = (point: Schemas["Point"]): Point => new Point(point.x, point.y, point.z ?? undefined);

function flat(position: Position): { x: number; y: number } {
  const { x, y } = toPoint(position);
  return { x, y };
}

function checkArea(area: unknown): void {
  const { box = [0, 0, 0, 0], polygon = [] } = Object(area) as { box?: unknown; polygon?: unknown };
  if (typeof area === "object" && area !== null && Array.isArray(box) && box.length === 4 && Array.isArray(polygon)) return;
  throw new Invalid("the area must be an object such as {box: [minX, minY, maxX, maxY]}, {circle, radius} or {polygon: [...]}");
}

/** Returns an area unchanged, and a position as a circle without a radius. */
export function asArea(place: Area | Position): Area {
  const isPosition = Array.isArray(place) || ["x", "lon"].some((key) => key in Object(place));
  return isPosition ? { circle: place as Position, radius: 0 } : place as Area;
}

/** Returns an area as the body of `within`. */
export function queryArea(area: Area): Schemas["AskedArea"] {
  checkArea(area);
  if ("box" in area) return { bbox: [...area.box] };
  if ("circle" in area) return { circle: { ...flat(area.circle), radius: area.radius } };
  if ("polygon" in area) return { polygon: area.polygon.map(flat).map(({ x, y }) => [x, y]) };
  if ("geoJson" in area) return { geojson: area.geoJson as Record<string, unknown> };
  if ("fence" in area) return { geofence: checkId(area.fence) };
  throw new Invalid(`the area has {${Object.keys(area).join(", ")}}, but needs box, circle, polygon, geoJson or fence`);
}

/** Returns an area as a WebSocket takes it. */
export function watchArea(area: Area | Around): object {
  checkArea(area);
  if ("around" in area) return { around: { objectId: checkId(area.around), radius: area.radius } };
  if ("polygon" in area) return { polygon: { corners: area.polygon.map(flat) } };
  if (!("box" in area)) return queryArea(area);
  const [minX, minY, maxX, maxY] = area.box;
  return { box: { minX, minY, maxX, maxY } };
}
