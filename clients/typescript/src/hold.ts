// A hold: keeps an object from expiring for as long as this client lives.

import { OutcomeUnknown, streamError } from "./errors.js";
import { Dialer, Link } from "./link.js";
import { checkOptions } from "./options.js";
import { Deadline } from "./scope.js";
import type { CallOptions } from "./settings.js";
import type { Transport } from "./transport.js";
import { checkId, checkInteger } from "./values.js";

/** A node reports each renewal, every 10 s. */
const SILENCE_MAX_MS = 15_000;
const NUMBER_MAX = 2 ** 32 - 1;

export interface HoldOptions extends CallOptions {
  /** How long the object outlasts this client; default 10,000. At most 300,000. */
  graceMs?: number;
}

/** It holds its object again at another node after a failure. */
export class Hold {
  readonly #transport: Transport;
  readonly #dialer: Dialer;
  readonly #id: string;
  readonly #graceMs: number | undefined;
  /** Orders the attempts, so that a node which reads one late cannot replace a later one. */
  #number = Math.floor(Math.random() * NUMBER_MAX);
  #link: Link | undefined;
  #isReleasing = false;
  #isReleased = false;
  #ended = Promise.resolve<Error | undefined>(undefined);

  private constructor(transport: Transport, id: string, options: HoldOptions) {
    this.#transport = transport;
    this.#id = checkId(id);
    this.#graceMs = options.graceMs === undefined ? undefined : checkInteger("graceMs", options.graceMs, 0);
    this.#dialer = new Dialer(transport, transport.scope.child(), transport.deadline(options));
  }

  static async open(transport: Transport, id: string, options: HoldOptions): Promise<Hold> {
    const hold = new Hold(transport, id, options);
    try {
      await hold.#take();
      transport.checkOpen();
    } catch (error) {
      hold.close();
      throw error;
    }
    hold.#dialer.onStarted();
    hold.#ended = hold.#follow().then(() => undefined, (error: Error) => error).finally(() => hold.close());
    return hold;
  }

  /** Settles when the hold is over. It has an error if the hold was lost: the object is gone, or another client holds it. */
  get ended(): Promise<Error | undefined> {
    return this.#ended;
  }

  /** Ends the hold, and lets the object expire at once. */
  async release(options: CallOptions = {}): Promise<void> {
    checkOptions("release", options);
    this.#isReleasing = true;
    this.#link?.send(JSON.stringify({ release: this.#id }));
    const error = await this.#transport.scope.wait(this.#ended, this.#transport.deadline(options).remainingMs);
    this.close();
    if (!this.#isReleased) throw error ?? new OutcomeUnknown("the release was not confirmed; the object expires by itself");
  }

  /** Ends the hold, and starts the grace. */
  close(): void {
    this.#dialer.scope.close();
  }

  async #take(): Promise<void> {
    this.#link = undefined;
    while (!this.#link) {
      const link = await this.#dialer.connect((token) => new Link(this.#transport, this.#dialer.scope, token));
      if (!link) return;
      this.#number = this.#number % NUMBER_MAX + 1;
      link.send(JSON.stringify({ hold: { id: this.#id, graceMs: this.#graceMs, number: this.#number } }));
      if (await this.#awaitStatus(link, Math.min(this.#transport.attemptTimeoutMs, this.#dialer.startMs))) this.#link = link;
    }
    if (this.#isReleasing) this.#link.send(JSON.stringify({ release: this.#id }));
  }

  async #follow(): Promise<void> {
    while (this.#link && !this.#isReleased) {
      if (!await this.#awaitStatus(this.#link, SILENCE_MAX_MS)) await this.#take();
    }
  }

  /** Returns whether the node has confirmed the hold in time. Throws if another node cannot help. */
  async #awaitStatus(link: Link, timeoutMs: number): Promise<boolean> {
    try {
      for (const deadline = new Deadline(timeoutMs); ;) {
        const { holds = [], events = [] } = await link.receive(deadline.remainingMs);
        const status = events.find(({ kind }) => kind === "error") ?? holds.at(-1);
        if (status?.code) throw streamError(status.code, status.message);
        if (!status) continue;
        this.#isReleased = holds.some(({ released }) => released);
        this.#dialer.onProgress();
        return true;
      }
    } catch (error) {
      this.#dialer.onFailure(link, error);
      return false;
    }
  }
}
