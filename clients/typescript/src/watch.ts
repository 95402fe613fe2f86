// A watch that resumes after it loses its connection.

import { Invalid, streamError } from "./errors.js";
import { type Area, type Around, type Point, decodePoint, watchArea } from "./geometry.js";
import { Dialer, type Link } from "./link.js";
import { type Decoders, withDecoders } from "./objects.js";
import type { Scope } from "./scope.js";
import type { CallOptions } from "./settings.js";
import type { Transport } from "./transport.js";
import { checkId, fromBase64, toJson } from "./values.js";
import type { components } from "./wire.js";

type WireEvent = components["schemas"]["WatchEvent"];

export type ObjectEventKind = "put" | "move" | "delete" | "expire" | "enter" | "exit" | "inside";
export type EventKind = ObjectEventKind | "snapshotEnd" | "gap" | "degraded" | "recovered" | "disconnected";

/** Give `ids`, an `area`, or neither for all objects with the `prefix`. */
export interface WatchOptions extends CallOptions {
  ids?: readonly string[];
  area?: Area | Around;
  prefix?: string;
  /** Includes values of up to 16 KiB. */
  values?: boolean;
  /** Whether to report the objects that match at the start; default true. */
  snapshot?: boolean;
  /** Reports only these events of objects. */
  kinds?: readonly ObjectEventKind[];
  /** At most this many `put` and `move` events a second per object. */
  maxHz?: number;
  /** An object exits a circle only at its radius times one plus this. */
  margin?: number;
  /** An object enters or exits only after this long on the other side. */
  dwellMs?: number;
}

export interface WatchEvent extends Decoders {
  readonly kind: EventKind;
  /** Only in the events of objects. */
  readonly id?: string;
  readonly version?: string;
  readonly position?: Point;
  readonly value?: Uint8Array;
  readonly distance?: number;
  /** Of an `exit`: `moved`, `area`, `deleted` or `expired`. Of a `move`: `rewound`. */
  readonly cause?: string;
  /** Of `degraded`: the groups and members that do not respond. */
  readonly missing?: readonly string[];
}

/** A node sends a bookmark every 10 s, so a longer silence means that the connection is dead. */
const SILENCE_MAX_MS = 30_000;
const KINDS_WITH_VALUE = ["put", "enter", "inside"];

function decodeEvent({ kind, id, object, distance, cause, missing, valueOmitted }: WireEvent, hasValues = false): WatchEvent {
  return withDecoders({
    kind: kind as EventKind,
    ...id && { id },
    ...object?.version && { version: object.version },
    ...object?.position && { position: decodePoint(object.position) },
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
  readonly #start: object;
  readonly #hasValues: boolean;
  /** The token of the last bookmark. */
  #bookmark: string | undefined;
  /** Whether the consumer has had an event. */
  #hasStarted = false;
  /** Whether the current link has had an event. */
  #isAccepted = false;

  constructor(transport: Transport, options: WatchOptions) {
    const { ids, area, prefix, values = false, snapshot, kinds, maxHz, margin, dwellMs } = options;
    transport.checkOpen();
    const start = { watch: 1, ids: ids?.map(checkId), area: area && watchArea(area), filter: { prefix, value: values } };
    // The copy is checked here, and is safe from later changes by the caller.
    this.#start = JSON.parse(toJson({ ...start, snapshot, kinds, maxHz, margin, dwellMs, versions: true })) as object;
    this.#hasValues = values;
    this.#scope = transport.scope.child();
    this.#events = this.#run(transport, options);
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
      for (let link; (link = await dialer.connect());) {
        try {
          yield* this.#follow(link, dialer);
        } catch (error) {
          const isBookmarkRefused = error instanceof Invalid && this.#bookmark !== undefined && !this.#isAccepted;
          link.close();
          if (isBookmarkRefused) this.#bookmark = undefined;
          else dialer.onFailure(link, error);
          if (this.#isAccepted && !this.#scope.isClosed) yield decodeEvent({ kind: "disconnected" });
        }
      }
    } finally {
      this.close();
    }
  }

  /** Yields the events of one link, and throws when that ends. */
  async *#follow(link: Link, dialer: Dialer): AsyncGenerator<WatchEvent, void> {
    this.#isAccepted = false;
    link.send(JSON.stringify({ start: { ...this.#start, token: this.#bookmark } }));
    for (;;) {
      const { events = [] } = await link.receive(Math.min(SILENCE_MAX_MS, dialer.startMs));
      for (const event of events) {
        if (this.#scope.isClosed) return;
        if (event.kind === "error") throw streamError(event.code, event.message);
        const startsAgain = this.#hasStarted && !this.#isAccepted && this.#bookmark === undefined;
        this.#hasStarted = this.#isAccepted = true;
        dialer.onStarted();
        if (startsAgain) yield decodeEvent({ kind: "gap" });
        if (event.kind === "snapshotEnd") dialer.onProgress();
        // A bookmark from before a gap could resume without the rest of the new snapshot.
        if (event.kind === "gap" || event.kind === "bookmark") this.#bookmark = event.token ?? undefined;
        if (event.kind !== "bookmark") yield decodeEvent(event, this.#hasValues);
      }
    }
  }
}
