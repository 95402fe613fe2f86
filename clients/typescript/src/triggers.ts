// Triggers, and the iterator over their events.

import { Invalid, Unavailable } from "./errors.js";
import { type Point, decodePoint } from "./geometry.js";
import { backoffMs } from "./scope.js";
import type { CallOptions } from "./settings.js";
import { type Transport, parseJson } from "./transport.js";
import { checkInteger, decodeDetail, toBytes, toJson, withQuery } from "./values.js";
import type { components } from "./wire.js";

type Schemas = components["schemas"];

export type Trigger = Schemas["Trigger"];

export interface TriggerOptions extends CallOptions {
  /** The prefix of the objects that move. */
  subjects: string;
  /** The prefix of the objects whose values are the areas. */
  fences: string;
  /** A condition on a subject's value. One that does not meet it is in no fence. */
  where?: string;
  kinds?: ("enter" | "exit" | "dwell")[];
  /** The stay after which a visit has a `dwell` event. */
  dwellMs?: number;
  /** How far a subject must be from a fence to have left it. */
  exitBuffer?: number;
  /** How long an event waits for its acknowledgement; default 7 days. */
  retentionMs?: number;
  /** The URL to which each event is posted. */
  webhook?: string;
  /** The key of its signatures; default: the present one, or else a new one. */
  secret?: string;
}

export interface EventsOptions extends CallOptions {
  /** Events per request; default 100. */
  pageSize?: number;
  /** The time for a page, after which its events are delivered again; default 30,000. */
  leaseMs?: number;
}

export interface TriggerEvent {
  /** The same in every delivery of this event. */
  id: string;
  /** `enter`, `exit`, `dwell`, `gap` or `dropped`. */
  kind: string;
  subject: string;
  fence?: string;
  position?: Point;
  detail?: Uint8Array;
  /** In Unix milliseconds. */
  time: number;
  cause: string;
  sequence: number;
  /** For `dropped`, the number of events. */
  count?: number;
}

/** A node ends the wait earlier if the attempt has less time. */
const WAIT_MS = 10_000;

export function triggerPath(name: string): string {
  if (typeof name !== "string" || !/^[\w-]+$/.test(name)) throw new Invalid("the name of a trigger must have only ASCII letters, digits, - and _");
  return `/nomad/v1/triggers/${name}`;
}

export function encodeTrigger({ subjects, fences, where, kinds, dwellMs, exitBuffer, retentionMs, webhook, secret }: TriggerOptions): Schemas["NewTrigger"] {
  const retention = retentionMs === undefined ? undefined : `${checkInteger("retentionMs", retentionMs, 1)}ms`;
  return { subjects, fences, where, kinds, dwellMs, exitBuffer, retention, webhook, secret };
}

function decodeEvent({ id, kind, subject, fence, position, positionDetail, time, cause, sequence, count }: Schemas["TriggerEvent"]): TriggerEvent {
  return { id, kind, subject, fence: fence ?? undefined, position: position ? decodePoint(position) : undefined, ...decodeDetail(positionDetail), time, cause, sequence, count: count ?? undefined };
}

export async function* consume(transport: Transport, name: string, options: EventsOptions): AsyncGenerator<TriggerEvent, void> {
  const query = { limit: checkInteger("pageSize", options.pageSize ?? 100, 1), leaseMs: checkInteger("leaseMs", options.leaseMs ?? 30_000, 1), waitMs: WAIT_MS };
  const take = { method: "GET", path: withQuery(`${triggerPath(name)}/events`, query), decode: parseJson<Schemas["TriggerEvents"]> };
  // It is idempotent, so it is retried like a read.
  const acknowledge = { method: "POST", path: `${triggerPath(name)}/acks`, headers: { "Content-Type": "application/json" }, decode: () => {} };
  let processed: string[] = [], hasStarted = false, failures = 0;
  while (!hasStarted || !transport.scope.isClosed) {
    let page;
    try {
      if (processed.length > 0) await transport.call({ ...acknowledge, body: toBytes(toJson({ ids: processed })) }, transport.deadline(options));
      processed = [];
      page = await transport.call(take, transport.deadline(options));
    } catch (error) {
      if (!hasStarted || !(error instanceof Unavailable || transport.scope.isClosed)) throw error;
      await transport.scope.sleep(backoffMs(++failures));
      continue;
    }
    hasStarted = true;
    failures = 0;
    for (const event of page.events) {
      yield decodeEvent(event);
      processed.push(event.id);
    }
  }
}
