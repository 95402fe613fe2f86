// What reads, queries and watches return.

import { Invalid } from "./errors.js";
import { Point, decodePoint } from "./geometry.js";
import type { HttpResponse } from "./platform.js";
import { decodeDetail, fromBase64, toText } from "./values.js";
import type { components } from "./wire.js";

type Schemas = components["schemas"];

/** Decodes a value. Both methods throw `Invalid` if the value was not requested, or a watch has omitted it. */
export interface Decoders {
  text(): string;
  json<T = unknown>(): T;
}

/** An object in a view. */
export interface Entry extends Decoders {
  readonly id: string;
  readonly version?: string;
  readonly position?: Point;
  /** When the position was recorded, or else when a node took it, in Unix milliseconds. */
  readonly positionTime?: number;
  /** In a view: the payload of the position. */
  readonly detail?: Uint8Array;
  /** From the centre of a circle, as of the object's last event. */
  readonly distance?: number;
  /** Only with `values`. A watch omits one of more than 16 KiB. */
  readonly value?: Uint8Array;
}

/** An object that a query has found. */
export interface Hit extends Entry {
  readonly version: string;
  /** For a shape, the centre of its bounding box. */
  readonly position: Point;
  /** Present if a live move has set the position, which may then be in memory only. */
  readonly positionLive?: true;
  /** With `orderBy`: the value by which the hit is sorted. */
  readonly sortKey?: number | string;
}

export interface StoredObject extends Decoders {
  readonly id: string;
  readonly value: Uint8Array;
  readonly version: string;
  readonly contentType?: string;
  /** In Unix seconds. */
  readonly expiresAt?: number;
  readonly position?: Point;
  /** When the position was recorded, or else when a node took it, in Unix milliseconds. */
  readonly positionTime?: number;
  /** Present if a live move has set the position, which may then be in memory only. */
  readonly positionLive?: true;
  /** The payload of the position. */
  readonly detail?: Uint8Array;
}

class Item implements Decoders {
  declare readonly id?: string;
  declare readonly value?: Uint8Array;

  text(): string {
    if (this.value) return toText(this.value);
    throw new Invalid(`the value of ${JSON.stringify(this.id)} was not sent: pass values: true, or get the object if it has more than 16 KiB`);
  }

  json<T>(): T {
    return JSON.parse(this.text()) as T;
  }
}

export const withDecoders = <T extends object>(fields: T): T & Decoders => Object.assign(new Item(), fields);

export function versionOf(response: HttpResponse): string {
  const etag = response.header("etag");
  if (!etag) throw new Error("it has no ETag");
  // A proxy that compresses the body makes the tag weak.
  return etag.replace(/^W\/|"/g, "");
}

export function objectOfResponse(id: string, response: HttpResponse): StoredObject {
  const [x, y, z] = response.header("nomad-position")?.split(",").map(Number) ?? [];
  return withDecoders({
    id,
    value: response.body,
    version: versionOf(response),
    contentType: response.header("content-type"),
    expiresAt: Number(response.header("nomad-expires")) || undefined,
    position: x === undefined || y === undefined ? undefined : new Point(x, y, z),
    ...decodeDetail(response.header("nomad-position-detail")),
    ...decodePositionTime(response.header("nomad-position-time")),
    ...decodePositionLive(response.header("nomad-position-live")),
  });
}

export function objectOfJson({ id, value, version, contentType, ttl, position, positionDetail, positionTime, positionLive }: Schemas["GameObject"]): StoredObject {
  const point = position ? decodePoint(position) : undefined;
  return withDecoders({ id, value: fromBase64(value), version, contentType: contentType ?? undefined, expiresAt: ttl || undefined, position: point, ...decodeDetail(positionDetail), ...decodePositionTime(positionTime), ...decodePositionLive(positionLive) });
}

export function hitOf({ id, version, position, positionTime, positionLive, distance, value, sortKey }: Schemas["PlaceItem"], hasValues: boolean): Hit {
  const bytes = hasValues ? fromBase64(value ?? "") : undefined;
  return withDecoders({ id, version, position: decodePoint(position), distance: distance ?? undefined, value: bytes, ...decodeSortKey(sortKey), ...decodePositionTime(positionTime), ...decodePositionLive(positionLive) });
}

const decodePositionTime = (time?: number | string | null): Pick<Entry, "positionTime"> => time ? { positionTime: Number(time) } : {};

const decodePositionLive = (isLive?: boolean | string | null): Pick<Hit, "positionLive"> => isLive ? { positionLive: true } : {};

export const decodeSortKey = (sortKey: unknown): Pick<Hit, "sortKey"> => typeof sortKey === "number" || typeof sortKey === "string" ? { sortKey } : {};
