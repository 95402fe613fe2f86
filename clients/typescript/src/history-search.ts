// Searches in the history: trips and visits.

import { Invalid } from "./errors.js";
import { type Area, type Point, decodePoint } from "./geometry.js";
import type { HistoryOptions } from "./history.js";
import { type Query, checkId, checkInteger } from "./values.js";
import type { components } from "./wire.js";

type Schemas = components["schemas"];

/** Give `id` or `prefix`. The range has at most 32 days, by default the last 24 hours. It cuts the items exactly at its ends. */
export interface HistorySearchOptions extends HistoryOptions {
  id?: string;
  /** The prefix of the objects' ids, deleted ones included. */
  prefix?: string;
  /** Samples whose field `accuracy` is above this are skipped; on Earth, by default 100 metres. */
  maxAccuracy?: number;
  /** A run of up to eight samples, or of two minutes, is skipped if going there and back exceeds this speed; on Earth, by default 70 metres a second. */
  spikeSpeed?: number;
  /** Items per request; default 1,000. */
  pageSize?: number;
}

export interface TripsOptions extends HistorySearchOptions {
  /** The shortest stop; default 5 minutes. */
  stopMs?: number;
  /** The radius of a stop. On Earth, by default 50 metres; on a plane, it is required. */
  stopRadius?: number;
  /** The time without a sample that is a gap, if the object is far away afterwards; default 90 minutes. */
  gapMs?: number;
}

/** Give `area` or `fences`. */
export interface VisitsOptions extends HistorySearchOptions {
  area?: Area;
  /** The prefix of the objects whose values are the areas. */
  fences?: string;
  /** How far an object must be from an area to have left it. */
  exitBuffer?: number;
}

/** A part of an object's track. Times are Unix milliseconds; on Earth, lengths are metres. */
export interface Trip {
  /** The object's id. */
  id: string;
  /** `trip`, `stop`, or `gap` if the object has long been silent and was far away afterwards. */
  kind: string;
  start: number;
  end: number;
  /** A stop has its centre as both `first` and `last`. */
  first: Point;
  last: Point;
  /** The length of a trip, 0 for a stop, and the straight line for a gap. */
  distance: number;
  /** A trip's highest speed over ten seconds or more, per second; else 0. */
  maxSpeed: number;
  /** The part of `distance` across silences of five minutes, or of a shorter `stopMs`. */
  straightDistance: number;
  /** Whether it began before the range. */
  cutAtStart: boolean;
  /** Whether it continues after the range. */
  cutAtEnd: boolean;
}

/** An object's stay in an area. Times are Unix milliseconds. */
export interface Visit {
  /** The object's id. */
  id: string;
  /** Absent for an area that is no fence. */
  fence?: string;
  /** When the object entered, or where the visit is cut. */
  start: number;
  /** When it left, or where the visit is cut. */
  end: number;
  /** Whether it may have begun earlier: the range, the track's start or a gap cuts it. */
  cutAtStart: boolean;
  /** Whether it may have lasted longer: the range, the track's end or a gap cuts it. */
  cutAtEnd: boolean;
}

function searchQuery(options: HistorySearchOptions): Query {
  // In a query string, null would become the text "null".
  const id = options.id ?? undefined, prefix = options.prefix ?? undefined;
  const { start, end, maxAccuracy, spikeSpeed, pageSize } = options;
  if ((id === undefined) === (prefix === undefined)) throw new Invalid("give exactly one of id and prefix");
  const subjects = id === undefined ? { prefix } : { id: checkId(id) };
  return { ...subjects, from: start, to: end, maxAccuracy, spikeSpeed, limit: pageSize === undefined ? undefined : checkInteger("pageSize", pageSize, 1) };
}

export function tripsQuery(options: TripsOptions): Query {
  const { stopMs, stopRadius, gapMs } = options;
  return { ...searchQuery(options), stopMs, stopRadius, gapMs };
}

export function visitsQuery(options: VisitsOptions): Query {
  const { area, exitBuffer } = options, fences = options.fences ?? undefined;
  if ((area === undefined) === (fences === undefined)) throw new Invalid("give exactly one of area and fences, the prefix of the fences' ids");
  return { ...searchQuery(options), fences, exitBuffer };
}

export function tripOf({ id, kind, start, end, first, last, distance, maxSpeed, straightDistance, cutAtStart, cutAtEnd }: Schemas["Trip"]): Trip {
  return { id, kind, start, end, first: decodePoint(first), last: decodePoint(last), distance, maxSpeed, straightDistance, cutAtStart, cutAtEnd };
}

export function visitOf({ id, fence, start, end, cutAtStart, cutAtEnd }: Schemas["Visit"]): Visit {
  return { id, fence: fence ?? undefined, start, end, cutAtStart, cutAtEnd };
}
