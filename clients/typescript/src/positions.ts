// A stream of live moves.

import { Invalid, OutcomeUnknown, Unavailable, streamError } from "./errors.js";
import { type Point, type Position, decodePoint, toPoint } from "./geometry.js";
import { Dialer, Link, type Message } from "./link.js";
import { MoveQueue, type QueuedMove } from "./move-queue.js";
import { checkOptions } from "./options.js";
import { Deadline, backoffMs } from "./scope.js";
import type { CallOptions } from "./settings.js";
import type { Transport } from "./transport.js";
import { checkId, checkInteger, encodeDetail } from "./values.js";

const WAITING_MAX = 10_000;
const MESSAGE_MOVES_MAX = 400;
const REFUSED_MAX = 100;

export interface RefusedMove {
  id: string;
  code: string;
  message: string;
  /** For the code `TOO_FAR`, the position that the object has. */
  position?: Point;
}

export interface PositionStreamOptions extends CallOptions {
  /** Creates missing objects, with an empty value. */
  upsert?: boolean;
}

type Refusals = NonNullable<NonNullable<Message["acks"]>[number]["refused"]>;

export class PositionStream {
  readonly #transport: Transport;
  readonly #dialer: Dialer;
  readonly #upsert: boolean | undefined;
  #link: Link | undefined;
  readonly #waiting = new MoveQueue();
  readonly #refused: RefusedMove[] = [];
  #seq = 0;
  /** Runs while there are unacknowledged moves. */
  #sender: Promise<void> | undefined;
  #failure: Error | undefined;

  private constructor(transport: Transport, dialer: Dialer, upsert?: boolean) {
    this.#transport = transport;
    this.#upsert = upsert;
    this.#dialer = dialer;
  }

  static async open(transport: Transport, options: PositionStreamOptions): Promise<PositionStream> {
    const deadline = transport.deadline(options);
    const stream = new PositionStream(transport, new Dialer(transport, transport.scope.child(), deadline), options.upsert);
    try {
      stream.#link = await stream.#connect();
      transport.checkOpen();
    } catch (error) {
      stream.close();
      throw error;
    }
    stream.#dialer.onStarted();
    stream.#dialer.onProgress();
    return stream;
  }

  /**
   * Moves an object soon. A newer position replaces one that is not sent yet. `detail` has up to 64 bytes.
   * A move with `recordedAt`, in Unix milliseconds, replaces none and is never replaced.
   */
  send(id: string, position: Position, options: { detail?: Uint8Array; recordedAt?: number } = {}): void {
    checkOptions("send", options);
    if (this.#dialer.scope.isClosed) throw this.#failure ?? new Invalid("the position stream is closed; open a new one");
    // A node would take 0 for no time, and refuse the whole message for a negative one or a fraction.
    const recordedAt = options.recordedAt === undefined ? undefined : checkInteger("recordedAt", options.recordedAt, 1);
    const move = { id: checkId(id), position: toPoint(position), detail: encodeDetail(options.detail), recordedAt };
    if (this.#waiting.size >= WAITING_MAX && !this.#waiting.replaces(move)) {
      throw new Unavailable(`${WAITING_MAX} moves are waiting; await flush() before you send more`);
    }
    this.#waiting.add(move);
    this.#sender ??= this.#sendAll();
  }

  /** Waits until all moves are acknowledged. Returns those that were refused since the last flush, at most 100. */
  async flush(options: CallOptions = {}): Promise<RefusedMove[]> {
    checkOptions("flush", options);
    const { remainingMs } = this.#transport.deadline(options);
    const isSent = !this.#sender || await this.#transport.scope.wait(this.#sender.then(() => true), remainingMs);
    if (this.#failure) throw this.#failure;
    if (!isSent || (this.#dialer.scope.isClosed && this.#waiting.size > 0)) {
      throw new OutcomeUnknown(`some moves are not acknowledged${this.#dialer.scope.isClosed ? ", and the stream is closed" : " yet; flush again"}`);
    }
    return this.#refused.splice(0);
  }

  /** Drops the moves that are not sent. */
  close(): void {
    this.#dialer.scope.close();
  }

  #connect(): Promise<Link | undefined> {
    return this.#dialer.connect((token) => new Link(this.#transport, this.#dialer.scope, token));
  }

  async #sendAll(): Promise<void> {
    // Lets the caller add the rest of its moves to the first message.
    await Promise.resolve();
    try {
      for (let stalls = 0; this.#waiting.size > 0;) {
        // A node closes an idle stream, which is no reason to leave it.
        const link = this.#link = this.#link?.isClosed === false ? this.#link : await this.#connect();
        if (!link) break;
        const again = await this.#deliver(link, this.#waiting.take(MESSAGE_MOVES_MAX));
        this.#waiting.putBack(again);
        stalls = again.length > 0 && !link.isClosed ? stalls + 1 : 0;
        if (stalls > 0) await this.#dialer.scope.sleep(backoffMs(stalls));
      }
    } catch (error) {
      this.#failure = error as Error;
      this.close();
    }
    this.#sender = undefined;
  }

  /** Sends one message, and returns the moves that must be sent again. */
  async #deliver(link: Link, moves: QueuedMove[]): Promise<QueuedMove[]> {
    try {
      const refusals = await this.#exchange(link, moves);
      const transient = refusals.filter(({ code }) => streamError(code) instanceof Unavailable), [first] = transient;
      // A node that takes none of the moves may be cut off from the others.
      if (first && first.code !== "RESOURCE_EXHAUSTED" && transient.length === moves.length) throw streamError(first.code, first.message);
      const again = new Set(transient.map(({ index }) => index));
      for (const { index, id, code, message = "", position } of refusals) {
        if (!again.has(index) && this.#refused.length < REFUSED_MAX) this.#refused.push({ id, code, message, ...position && { position: decodePoint(position) } });
      }
      this.#dialer.onProgress();
      return moves.filter((_, index) => again.has(index));
    } catch (error) {
      this.#dialer.onFailure(link, error);
      return moves;
    }
  }

  async #exchange(link: Link, moves: QueuedMove[]): Promise<Refusals> {
    const seq = ++this.#seq, deadline = new Deadline(this.#transport.attemptTimeoutMs);
    link.send(JSON.stringify({ positions: { seq, upsert: this.#upsert, moves } }));
    for (;;) {
      const { acks = [], events = [] } = await link.receive(deadline.remainingMs);
      const ack = acks.find((it) => it.seq === seq), error = events.find(({ kind }) => kind === "error");
      if (ack) return ack.refused ?? [];
      if (error) throw streamError(error.code, error.message);
    }
  }
}
