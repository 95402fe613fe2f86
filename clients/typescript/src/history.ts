// The history of positions.

import { Invalid, warn } from "./errors.js";
import { type Point, decodePoint } from "./geometry.js";
import type { CallOptions } from "./settings.js";
import { checkId, checkInteger, decodeDetail, withQuery } from "./values.js";
import type { components } from "./wire.js";

type Schemas = components["schemas"];

export interface HistoryRuleOptions extends CallOptions {
  /** The prefix of the objects whose positions are recorded. */
  subjects: string;
  retentionMs: number;
  /** Of each interval of this length, the earliest position is retained; default 1,000. */
  minIntervalMs?: number;
  /** The prefix of the objects that store the history; default `history:`. */
  into?: string;
  /** Up to eight fields of a report that are recorded with its position: numbers, truth values and short texts. */
  fields?: string[];
}

/** The first and the last time, in Unix milliseconds. */
export interface HistoryOptions extends CallOptions {
  start?: number;
  end?: number;
}

/** A position in an object's history. */
export interface Sample {
  /** In Unix milliseconds. */
  time: number;
  position: Point;
  detail?: Uint8Array;
  /** The values that the report had for the rule's fields; absent if it had none. */
  fields?: Record<string, number | boolean | string>;
}

/** The result of a read that leaves out the hours that cannot be read. */
export interface PartialTrack {
  samples: Sample[];
  /** The starts of the hours that were left out, in Unix milliseconds. They may have positions. */
  missingHours: number[];
}

export function historyRulePath(name: string): string {
  if (typeof name !== "string" || !/^[\w-]+$/.test(name)) throw new Invalid("the name of a history rule must have only ASCII letters, digits, - and _");
  return `/nomad/v1/history/rules/${name}`;
}

export function historyPath(id: string, query: { from?: number; to?: number; at?: number; partial?: "allow" }): string {
  return withQuery("/nomad/v1/history", { id: checkId(id), ...query });
}

export function encodeHistoryRule({ subjects, retentionMs, minIntervalMs, into, fields }: HistoryRuleOptions): Schemas["NewHistoryRule"] {
  const minInterval = minIntervalMs === undefined ? undefined : `${checkInteger("minIntervalMs", minIntervalMs, 1)}ms`;
  return { subjects, retention: `${checkInteger("retentionMs", retentionMs, 1)}ms`, minInterval, into, fields };
}

export function samplesOf(id: string, { items, next, dropped, warnings = [] }: Schemas["HistoryPage"]): Sample[] {
  for (const warning of warnings) warn(`the history of ${JSON.stringify(id)}: ${warning}`);
  if (dropped > 0 && !next) warn(`the history of ${JSON.stringify(id)} lacks ${dropped} dropped positions`);
  return items.map((item) => ({ time: item.time, position: decodePoint(item), ...decodeDetail(item.detail), ...(item.fields && { fields: item.fields as Sample["fields"] }) }));
}

export function partialTrackOf(id: string, pages: Schemas["HistoryPage"][]): PartialTrack {
  return { samples: pages.flatMap((page) => samplesOf(id, page)), missingHours: pages.flatMap((page) => page.missingHours ?? []) };
}
