// A watch that resumes after it loses its connection.

import { Invalid, Unavailable, streamError, warn } from "./errors.js";
import { type Area, type Around, type Point, decodePoint, watchArea } from "./geometry.js";
import { Channel } from "./hub.js";
import { Dialer } from "./link.js";
import { type Decoders, withDecoders } from "./objects.js";
import type { Scope } from "./scope.js";
import type { CallOptions } from "./settings.js";
import type { Transport } from "./transport.js";
import { checkId, decodeDetail, fromBase64, toJson } from "./values.js";
import type { components } from "./wire.js";

type WireEvent = components["schemas"]["WatchEvent"];

export type ObjectEventKind = "put" | "move" | "delete" | "expire" | "enter" | "exit" | "inside";
export type EventKind = ObjectEventKind | "snapshotEnd" | "gap" | "degraded" | "recovered" | "disconnected";

/** Give `ids`, an `area`, or neither for all objects with the `prefix`. */
export interface WatchOptions extends CallOptions {
  ids?: readonly string[];
  area?: Area | Around;
  prefix?: string;
  /** A condition on the objects' JSON values. They enter and exit as they start and stop to meet it. See `bind`. */
  where?: string;
  /** Only the objects of an area that are in this range of heights. */
  minZ?: number;
  maxZ?: number;
  /** Includes values of up to 16 KiB. */
  values?: boolean;
  /** Whether to report the objects that match at the start; default true. */
  snapshot?: boolean;
  /** Reports only these events of objects. */
  kinds?: readonly ObjectEventKind[];
  /** At most this many `put` and `move` events a second per object. */
  maxHz?: number;
  /** For a circle: the events per second by distance, innermost first. */
  rings?: readonly { radius: number; hz: number }[];
  /** An object exits a circle only at its radius times one plus this. */
  margin?: number;
  /** An object enters or exits only after this long on the other side. */
  dwellMs?: number;
  /** The `bookmark` of an earlier watch with the same selector and filters, to continue from. */
  resume?: string;
}

export interface WatchEvent extends Decoders {
  readonly kind: EventKind;
  /** Only in the events of objects. */
  readonly id?: string;
  readonly version?: string;
  readonly position?: Point;
  /** When the position was recorded, or else when a node took it, in Unix milliseconds. */
  readonly positionTime?: number;
  /** The payload of the position. */
  readonly detail?: Uint8Array;
  readonly value?: Uint8Array;
  readonly distance?: number;
  /** Of an `exit`: `moved`, `area`, `filter`, `deleted` or `expired`. Of a `move`: `rewound`. */
  readonly cause?: string;
  /** Of `degraded`: the groups and members that do not respond. */
  readonly missing?: readonly string[];
}

const KINDS_WITH_VALUE = ["put", "enter", "inside"];

/** Closes the watches that nothing refers to any more. */
const abandoned = new FinalizationRegistry<Scope>((scope) => scope.close());

/** Returns a copy, which is checked and safe from later changes by the caller. */
const copyOf = (members: object) => JSON.parse(toJson(members)) as object;

function decodeEvent({ kind, id, object, distance, cause, missing, valueOmitted }: WireEvent, hasValues = false): WatchEvent {
  return withDecoders({
    kind: kind as EventKind,
    ...id && { id },
    ...object?.version && { version: object.version },
    ...object?.position && { position: decodePoint(object.position) },
    ...object?.positionTime && { positionTime: object.positionTime },
    ...decodeDetail(object?.positionDetail),
    ...hasValues && KINDS_WITH_VALUE.includes(kind) && !valueOmitted && { value: fromBase64(object?.value ?? "") },
    ...typeof distance === "number" && { distance },
    ...cause && { cause },
    ...missing && { missing },
  });
}

/** An iterator over events. It ends when it or its client is closed, or a `for await` loop is left. */
export class Watch implements AsyncIterableIterator<WatchEvent> {
  readonly #scope: Scope;
  readonly #events: AsyncGenerator<WatchEvent, void>;
  #start: object;
  #channel: Channel | undefined;
  /** Whether it has been too slow to share a socket. */
  #isAlone = false;
  readonly #hasValues: boolean;
  /** The token of the last bookmark. */
  #bookmark: string | undefined;
  /** Whether the consumer has had an event. */
  #hasStarted: boolean;
  /** Whether the current link has had an event. */
  #isAccepted = false;

  constructor(transport: Transport, options: WatchOptions) {
    const { ids, area, prefix, where, minZ, maxZ, values = false, snapshot, kinds, maxHz, rings, margin, dwellMs, resume } = options;
    transport.checkOpen();
    if (![ids, kinds, rings].every((list) => Array.isArray(list ?? []))) throw new Invalid("ids, kinds and rings must be arrays");
    const start = { ids: ids?.map(checkId), area: area && watchArea(area), filter: { prefix, where, minZ, maxZ, value: values } };
    this.#start = copyOf({ ...start, snapshot, kinds, maxHz, rings, margin, dwellMs, versions: true });
    [this.#hasValues, this.#bookmark, this.#hasStarted] = [values, resume || undefined, Boolean(resume)];
    this.#scope = transport.scope.child();
    abandoned.register(this, this.#scope);
    this.#events = this.#run(transport, options);
  }

  /** The token from which another watch can `resume` after the events so far. */
  get bookmark(): string | undefined {
    return this.#bookmark;
  }

  /** Replaces the area. Only the differences are reported. If the node refuses the area, the watch throws that. */
  setArea(area: Area | Around): void {
    const update = copyOf({ area: watchArea(area) });
    this.#channel?.send("update", update);
    this.#start = { ...this.#start, ...update };
  }

  next(): Promise<IteratorResult<WatchEvent>> {
    return this.#events.next();
  }

  return(): Promise<IteratorResult<WatchEvent>> {
    this.close();
    return this.#events.return();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  close(): void {
    this.#scope.close();
  }

  async *#run(transport: Transport, options: CallOptions): AsyncGenerator<WatchEvent, void> {
    try {
      const dialer = new Dialer(transport, this.#scope, transport.deadline(options));
      const open = (token: string) => this.#channel = new Channel(transport, this.#scope, token, this.#isAlone);
      for (let channel; (channel = await dialer.connect(open));) {
        try {
          yield* this.#follow(channel, dialer, transport.attemptTimeoutMs);
        } catch (error) {
          const isBookmarkRefused = error instanceof Invalid && this.#bookmark !== undefined && !this.#isAccepted;
          channel.close();
          if (isBookmarkRefused) {
            this.#bookmark = undefined;
          } else if (channel.hasOverflowed) {
            this.#isAlone = true;
          } else {
            // After any other refusal the socket is sound, and a subject may have only a few.
            if (error instanceof Unavailable && error.message.includes("limits.connectionWatches")) channel.retire();
            dialer.onFailure(channel, error);
          }
          if (this.#isAccepted && !this.#scope.isClosed) yield decodeEvent({ kind: "disconnected" });
        }
      }
    } finally {
      this.close();
    }
  }

  /** Yields the events of one channel, and throws when that ends. */
  async *#follow(channel: Channel, dialer: Dialer, attemptTimeoutMs: number): AsyncGenerator<WatchEvent, void> {
    this.#isAccepted = false;
    const isGap = this.#hasStarted && this.#bookmark === undefined;
    channel.send("start", { ...this.#start, token: this.#bookmark, ...isGap && { snapshot: true } });
    await channel.checkAlive(Math.min(attemptTimeoutMs, dialer.startMs));
    for (;;) {
      for (const event of await channel.receive(dialer.startMs)) {
        if (this.#scope.isClosed) return;
        if (event.kind === "error") throw streamError(event.code, event.message);
        const startsAgain = isGap && !this.#isAccepted;
        this.#hasStarted = this.#isAccepted = true;
        dialer.onStarted();
        if (startsAgain) yield decodeEvent({ kind: "gap" });
        if (event.kind === "snapshotEnd") dialer.onProgress();
        // A bookmark from before a gap could resume without the rest of the new snapshot.
        if (event.kind === "gap" || event.kind === "bookmark") this.#bookmark = event.token ?? undefined;
        if (event.kind !== "bookmark") yield decodeEvent(event, this.#hasValues);
        else if (event.message) warn(event.message);
      }
    }
  }
}
