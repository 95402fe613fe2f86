// The WebSocket that a client's watches share. Each watch has a channel on it, and reconnects by itself.

import { Invalid, type NotDone, Unavailable, streamError } from "./errors.js";
import { type Connection, Link, PAUSE_CHARS, UNREAD_CHARS_MAX } from "./link.js";
import type { Scope } from "./scope.js";
import type { Transport } from "./transport.js";
import { toBytes } from "./values.js";
import type { components } from "./wire.js";

type WireEvent = components["schemas"]["WatchEvent"];

/** A node sends a bookmark every 10 s, so a longer silence means that the connection is dead. */
const SILENCE_MAX_MS = 30_000;
/** A node closes the socket after a larger message. */
const MESSAGE_BYTES_MAX = 4 * 1024 * 1024;

/** It closes with its last channel. */
export class Hub {
  readonly link: Link;
  readonly opening: Promise<boolean>;
  /** Whether it takes no more channels. */
  isRetired = false;
  /** The number of messages received. */
  received = 0;
  readonly #channels = new Map<number, Channel>();
  #lastNumber = 0;
  #wake = () => {};

  constructor(transport: Transport, token: string) {
    this.link = new Link(transport, transport.scope, token);
    this.opening = this.link.opened(transport.attemptTimeoutMs);
    void this.#serve();
  }

  /** Returns the channel's number. */
  join(channel: Channel): number {
    this.#channels.set(++this.#lastNumber, channel);
    this.#wake();
    return this.#lastNumber;
  }

  leave(number: number, hasStarted: boolean): void {
    this.#channels.delete(number);
    if (this.#channels.size === 0) this.link.close();
    else if (hasStarted) this.link.send(JSON.stringify({ cancel: { watch: number } }));
    this.#wake();
  }

  /** Has the socket read again, if a channel can take more. */
  onConsumed(): void {
    this.#wake();
  }

  async #serve(): Promise<void> {
    try {
      if (!await this.opening) throw this.link.close();
      for (;;) {
        while (this.#isPaused()) await new Promise<void>((resolve) => this.#wake = resolve);
        const { events = [], chars = 0 } = await this.link.receive(SILENCE_MAX_MS);
        this.received++;
        for (const event of events) {
          if (!event.watch && event.kind === "error") throw streamError(event.code, event.message);
          this.#channels.get(event.watch ?? 0)?.deliver(event, chars / events.length);
        }
      }
    } catch (error) {
      this.link.close();
      this.#channels.forEach((channel) => channel.fail(error as NotDone));
    }
  }

  #isPaused(): boolean {
    for (const channel of this.#channels.values()) if (channel.unreadChars < PAUSE_CHARS) return false;
    return this.#channels.size > 0;
  }
}

/** The events of one watch at one node. */
export class Channel implements Connection {
  readonly origin: string;
  readonly token: string;
  unreadChars = 0;
  /** Whether it has ended because too much was unread. */
  hasOverflowed = false;
  readonly #hub: Hub;
  readonly #number: number;
  readonly #scope: Scope;
  #unread: WireEvent[] = [];
  #hasStarted = false;
  #failure: NotDone | undefined;
  #wake = () => {};

  /** Joins the client's socket to its node, or opens one. With `isAlone`, no other channel shares it. */
  constructor(transport: Transport, scope: Scope, token: string, isAlone: boolean) {
    transport.hubs = transport.hubs.filter((hub) => !hub.link.isClosed && !hub.isRetired);
    const shared = transport.hubs.find(({ link }) => !isAlone && link.origin === transport.nodes.current && link.token === token);
    this.#hub = shared ?? new Hub(transport, token);
    if (!shared && !isAlone) transport.hubs.push(this.#hub);
    [this.origin, this.token, this.#number] = [this.#hub.link.origin, token, this.#hub.join(this)];
    this.#scope = scope.child();
    this.#scope.onClose(() => this.#hub.leave(this.#number, this.#hasStarted));
  }

  async opened(timeoutMs: number): Promise<boolean> {
    const isOpen = await this.#scope.wait(this.#hub.opening, timeoutMs);
    if (!isOpen) this.fail(isOpen === false ? this.#hub.link.close() : this.#silence(timeoutMs));
    return isOpen === true;
  }

  send(kind: "start" | "update", members: object): void {
    const text = JSON.stringify({ [kind]: { ...members, watch: this.#number } });
    if (toBytes(text).length > MESSAGE_BYTES_MAX) throw new Invalid(`the watch has more than ${MESSAGE_BYTES_MAX} bytes; store its shape as a fence`);
    if (this.#scope.isClosed || (kind === "update" && !this.#hasStarted)) return;
    this.#hasStarted = true;
    this.#hub.link.send(text);
  }

  /** Fails if a socket that was open already stays silent. It has had no handshake to prove its node alive. */
  async checkAlive(timeoutMs: number): Promise<void> {
    const before = this.#hub.received;
    if (before === 0) return;
    await this.#scope.wait(new Promise<void>((resolve) => this.#wake = resolve), timeoutMs);
    if (this.#hub.received !== before || this.#scope.isClosed) return;
    this.#hub.isRetired = true;
    throw this.fail(this.#silence(timeoutMs));
  }

  /** Returns the next events. Throws once the channel has ended, which a silence of `timeoutMs` causes. */
  async receive(timeoutMs: number): Promise<WireEvent[]> {
    const arrival = new Promise<void>((resolve) => this.#wake = resolve);
    if (this.#unread.length === 0) await this.#scope.wait(arrival, Math.min(timeoutMs, 2 ** 31 - 1));
    const events = this.#unread;
    if (events.length === 0) throw this.fail(this.#silence(timeoutMs));
    [this.#unread, this.unreadChars] = [[], 0];
    this.#hub.onConsumed();
    return events;
  }

  deliver(event: WireEvent, chars: number): void {
    this.#unread.push(event);
    this.unreadChars += chars;
    this.hasOverflowed = this.unreadChars > UNREAD_CHARS_MAX;
    if (this.hasOverflowed) this.close();
    this.#wake();
  }

  /** Ends the channel, and returns the first reason for that. */
  fail(error: NotDone): NotDone {
    this.#failure ??= error;
    this.#scope.close();
    return this.#failure;
  }

  close(): NotDone {
    return this.fail(new Unavailable(`${this.origin}: the stream was closed`));
  }

  /** Has later channels use another socket, since this one is full. */
  retire(): void {
    this.#hub.isRetired = true;
  }

  #silence(timeoutMs: number): NotDone {
    return new Unavailable(`${this.origin}: no response within ${Math.ceil(timeoutMs)} ms`);
  }
}
