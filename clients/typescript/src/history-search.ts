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
  /** The prefix of some fences. Each stop names those that contain it. */
  fences?: string;
}

/** By day or by month, the range may have 367 days. */
export interface GroupingOptions {
  /** The keys of the totals; by default `object`. Only visits have `fence`. */
  groupBy?: ("object" | "fence" | "day" | "month")[];
  /** The zone of the days and months, such as `Europe/Berlin`; by default UTC. */
  timeZone?: string;
}

export interface TripTotalsOptions extends Omit<TripsOptions, "fences">, GroupingOptions {}
export interface VisitTotalsOptions extends VisitsOptions, GroupingOptions {}

export type FieldSummary = Schemas["FieldSummary"];
export type TripTotal = Schemas["TripTotal"];
export type VisitTotal = Schemas["VisitTotal"];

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
  /** The recorded fields that the object has reported, by name. */
  fields: Record<string, FieldSummary>;
  /** The first 16 of the search's `fences` that contain a stop. */
  fences: string[];
  fencesTruncated: boolean;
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
  /** How far the object has moved between the start and the end. */
  distance: number;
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
  const { stopMs, stopRadius, gapMs, fences } = options;
  return { ...searchQuery(options), stopMs, stopRadius, gapMs, fences };
}

export function groupingQuery({ groupBy, timeZone }: GroupingOptions): Query {
  if (groupBy !== undefined && !Array.isArray(groupBy)) throw new Invalid('groupBy must be an array, such as ["object", "day"]');
  return { by: groupBy?.join(","), timeZone };
}

export function visitsQuery(options: VisitsOptions): Query {
  const { area, exitBuffer } = options, fences = options.fences ?? undefined;
  if ((area === undefined) === (fences === undefined)) throw new Invalid("give exactly one of area and fences, the prefix of the fences' ids");
  return { ...searchQuery(options), fences, exitBuffer };
}

export function tripOf({ id, kind, start, end, first, last, distance, maxSpeed, straightDistance, cutAtStart, cutAtEnd, ...more }: Schemas["Trip"]): Trip {
  const optional = { fields: more.fields ?? {}, fences: more.fences ?? [], fencesTruncated: more.fencesTruncated ?? false };
  return { id, kind, start, end, first: decodePoint(first), last: decodePoint(last), distance, maxSpeed, straightDistance, cutAtStart, cutAtEnd, ...optional };
}

export function visitOf({ id, fence, start, end, cutAtStart, cutAtEnd, distance }: Schemas["Visit"]): Visit {
  return { id, fence: fence ?? undefined, start, end, cutAtStart, cutAtEnd, distance };
}
