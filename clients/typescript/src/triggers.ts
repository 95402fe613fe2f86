// Triggers, and the iterator over their events.

import { Invalid, Unavailable } from "./errors.js";
import { type Point, decodePoint } from "./geometry.js";
import { checkOptions } from "./options.js";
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
  /** A property of the fences. Each fence then applies only to the subjects that this property names, as an id or a list of ids. */
  pairBy?: string;
  /** A condition on a subject's value. One that does not meet it is in no fence. */
  where?: string;
  /** Up to eight fields of a subject's value that its events carry. */
  fields?: string[];
  kinds?: ("enter" | "exit" | "dwell" | "report")[];
  /** The stay after which a visit has a `dwell` event. */
  dwellMs?: number;
  /** The time without a new position after which a subject has a `silent` event. */
  silentMs?: number;
  /** How far a subject must be from a fence to have left it. */
  exitBuffer?: number;
  /** How long an event waits for its acknowledgement; default 7 days. */
  retentionMs?: number;
  /** The URL to which each event is posted. */
  webhook?: string;
  /** The key of its signatures; default: the present one, or else a new one. */
  secret?: string;
  /** How long a key that is replaced signs beside the new one; default 24 hours. */
  secretOverlapMs?: number;
  /** How long the webhook may take for a response; default 15,000. */
  webhookTimeoutMs?: number;
  /** Maximum number of each node's requests in flight to the webhook; default 32. */
  webhookConcurrency?: number;
  /** Up to eight headers of its requests; default: the present ones if the URL stays. */
  webhookHeaders?: Record<string, string>;
}

/** A trigger that reports silent subjects needs no fences, and has two more kinds of events. */
export interface SilenceOptions extends Omit<TriggerOptions, "fences" | "kinds"> {
  fences?: string;
  kinds?: ("enter" | "exit" | "dwell" | "silent" | "resumed" | "report")[];
  silentMs: number;
}

/** An alert has no fences: a subject enters when its value begins to match `where`, and exits when it ceases to. */
export interface AlertOptions extends Omit<TriggerOptions, "fences"> {
  fences?: undefined;
  where: string;
  /** The alert ends once this condition holds, instead of once `where` ceases to. */
  until?: string;
  /** Such as `outside Mon-Fri 06:00-19:00`, by the time of each report. It needs `timeZone`. */
  hours?: string;
  timeZone?: string;
}

/** A trigger with an event for each safe report. `where` and `fields` apply to the report's own patch. */
export interface ReportsOptions extends Omit<AlertOptions, "kinds" | "where" | "until"> {
  kinds: ["report"];
  where?: string;
}

/** An iterator over a trigger's events. An event is handled once the next one is requested. */
export interface Events extends AsyncGenerator<TriggerEvent, void> {
  /** Acknowledges all events so far, including the last. */
  acknowledge(): Promise<void>;
}

export interface EventsOptions extends CallOptions {
  /** Events per request; default 100. */
  pageSize?: number;
  /** An event that takes longer than half of this may be delivered to another consumer too; default 30,000. */
  leaseMs?: number;
}

export interface TriggerEvent {
  /** The same in every delivery of this event. */
  id: string;
  /** `enter`, `exit`, `dwell`, `silent`, `resumed`, `report`, `gap` or `dropped`. */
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
  /** For `dropped`, the first and the last time of the reports among those. */
  from?: number;
  to?: number;
  /** The trigger's `fields` that the subject's value had, by name; absent if the trigger has none. */
  fields?: Record<string, unknown>;
  /** True if some were left out, because the fields may have 512 bytes. */
  fieldsTruncated?: boolean;
}

/** A node ends the wait earlier if the attempt has less time. */
const WAIT_MS = 10_000;
/** The part of a lease within which its events are released. */
const RELEASE_FRACTION = 0.9;

export function triggerPath(name: string): string {
  if (typeof name !== "string" || !/^[\w-]+$/.test(name)) throw new Invalid("the name of a trigger must have only ASCII letters, digits, - and _");
  return `/nomad/v1/triggers/${name}`;
}

export function encodeTrigger(options: TriggerOptions | SilenceOptions | AlertOptions | ReportsOptions): Schemas["NewTrigger"] {
  const { subjects, fences, pairBy, where, fields, kinds, dwellMs, silentMs, exitBuffer, webhook, secret, webhookConcurrency, webhookHeaders } = options;
  const { until, hours, timeZone } = options as Partial<AlertOptions>;
  const duration = (name: "retentionMs" | "secretOverlapMs" | "webhookTimeoutMs", min: number) =>
    options[name] === undefined ? undefined : `${checkInteger(name, options[name], min)}ms`;
  const durations = { retention: duration("retentionMs", 1), secretOverlap: duration("secretOverlapMs", 0), webhookTimeout: duration("webhookTimeoutMs", 1) };
  return { subjects, fences, pairBy, where, until, hours, timeZone, fields, kinds, dwellMs, silentMs, exitBuffer, webhook, secret, webhookConcurrency, webhookHeaders, ...durations };
}

function decodeEvent({ id, kind, subject, fence, position, positionDetail, time, cause, sequence, count, from, to, fields, fieldsTruncated }: Schemas["TriggerEvent"]): TriggerEvent {
  return {
    id, kind, subject, fence: fence ?? undefined, position: position ? decodePoint(position) : undefined, ...decodeDetail(positionDetail), time, cause, sequence, count: count ?? undefined,
    ...from != null && to != null && { from, to }, ...fields && { fields }, ...fieldsTruncated && { fieldsTruncated },
  };
}

/** Takes a trigger's events page by page, and acknowledges or releases each. */
class Consumer {
  /** The events that are not handled yet. The program may have the first. */
  #page: Schemas["TriggerEvent"][] = [];
  #hasCurrent = false;
  #handled: string[] = [];
  #releaseUntil = 0;

  readonly transport: Transport;
  readonly name: string;
  readonly options: EventsOptions;

  constructor(transport: Transport, name: string, options: EventsOptions) {
    this.transport = transport;
    this.name = name;
    this.options = options;
  }

  async *run(): AsyncGenerator<TriggerEvent, void> {
    const { transport, options } = this;
    checkOptions("events", options);
    const query = { limit: checkInteger("pageSize", options.pageSize ?? 100, 1), leaseMs: checkInteger("leaseMs", options.leaseMs ?? 30_000, 1), waitMs: WAIT_MS };
    const take = { method: "GET", path: withQuery(`${triggerPath(this.name)}/events`, query), decode: parseJson<Schemas["TriggerEvents"]> };
    let hasStarted = false, failures = 0;
    try {
      while (!hasStarted || !transport.scope.isClosed) {
        try {
          await this.#endPage();
          this.#page = (await transport.call(take, transport.deadline(options))).events;
        } catch (error) {
          if (!hasStarted || !(error instanceof Unavailable || transport.scope.isClosed)) throw error;
          await transport.scope.sleep(backoffMs(++failures));
          continue;
        }
        hasStarted = true;
        failures = 0;
        const takenAt = performance.now();
        this.#releaseUntil = takenAt + query.leaseMs * RELEASE_FRACTION;
        for (let event = this.#page[0]; event; event = this.#page[0]) {
          this.#hasCurrent = true;
          yield decodeEvent(event);
          this.completeCurrent();
          // The next event may take as long as those before it.
          if (transport.scope.isClosed || performance.now() - takenAt >= query.leaseMs / 2) break;
        }
      }
    } finally {
      // After a failure, the events are delivered again.
      await this.#endPage().catch(() => {});
    }
  }

  completeCurrent(): void {
    if (this.#hasCurrent) this.#handled.push(...this.#page.splice(0, 1).map(({ id }) => id));
    this.#hasCurrent = false;
  }

  async acknowledge(): Promise<void> {
    const ids = new Set(this.#handled);
    if (ids.size > 0) await this.#post("acks", [...ids]);
    this.#handled = this.#handled.filter((id) => !ids.has(id));
  }

  async #endPage(): Promise<void> {
    await this.acknowledge();
    const ids = this.#page.splice(0).map(({ id }) => id);
    this.#hasCurrent = false;
    // Later, another consumer may have them.
    if (ids.length > 0 && performance.now() < this.#releaseUntil) await this.#post("releases", ids).catch(() => {});
  }

  /** It is idempotent, so it is retried like a read. */
  #post(resource: string, ids: string[]): Promise<void> {
    const request = { method: "POST", path: `${triggerPath(this.name)}/${resource}`, headers: { "Content-Type": "application/json" } };
    return this.transport.call({ ...request, body: toBytes(toJson({ ids })), decode: () => {} }, this.transport.deadline(this.options));
  }
}

export function consume(transport: Transport, name: string, options: EventsOptions): Events {
  const consumer = new Consumer(transport, name, options);
  const acknowledge = () => {
    consumer.completeCurrent();
    return consumer.acknowledge();
  };
  return Object.assign(consumer.run(), { acknowledge });
}
