// The WebSocket of a stream: one connection, and the rules for opening the next.

import { type NotDone, Unauthenticated, Unavailable, streamError, warn } from "./errors.js";
import type { Socket } from "./platform.js";
import { Deadline, type Scope, backoffMs } from "./scope.js";
import type { Transport } from "./transport.js";
import type { components } from "./wire.js";

/** The OpenAPI document describes only the events of a WebSocket's messages. */
export interface Message {
  events?: components["schemas"]["WatchEvent"][];
  /** The length of its text. */
  chars?: number;
  holds?: { id: string; code?: string; message?: string; released?: boolean }[];
  acks?: { seq: number; refused?: { index: number; id: string; code: string; message?: string; position?: { x: number; y: number; z?: number } }[] }[];
}

/** Unread text at which the socket stops reading. */
export const PAUSE_CHARS = 256 * 1024;
/** Unread text at which a socket that cannot pause is closed. The watch then resumes. */
export const UNREAD_CHARS_MAX = 16 * 1024 * 1024;
const CLOSE_TOO_LARGE = 1009;
/** A failing token callback is reported during this many attempts. */
const WARNINGS_MAX = 3;

/** What a stream has at one node: a link, or a channel on one. */
export interface Connection {
  readonly origin: string;
  readonly token: string;
  opened(timeoutMs: number): Promise<boolean>;
  close(): NotDone;
}

export class Link implements Connection {
  readonly origin: string;
  readonly token: string;
  /** Why the link has ended. */
  #failure: NotDone | undefined;
  readonly #scope: Scope;
  readonly #socket: Socket;
  #isOpen = false;
  readonly #unread: string[] = [];
  #unreadChars = 0;
  #wake = () => {};

  constructor(transport: Transport, scope: Scope, token: string) {
    const origin = this.origin = transport.nodes.current;
    this.token = token;
    // A browser cannot set headers on a WebSocket, so the token is a subprotocol.
    const protocols = ["nomad.watch.v1", ...token ? [`bearer.${token}`] : []];
    this.#socket = transport.platform.openSocket(`${origin.replace(/^http/, "ws")}/nomad/v1/watch`, protocols, {
      onOpen: () => {
        this.#isOpen = true;
        this.#wake();
      },
      onMessage: (text) => this.#onMessage(text),
      onClose: (code, reason) => {
        if (code === CLOSE_TOO_LARGE) this.#failure ??= streamError("TOO_LARGE", reason);
        this.close(reason || `the WebSocket has closed with code ${code}`);
      },
    });
    this.#scope = scope.child();
    this.#scope.onClose(() => this.#socket.close());
  }

  get isClosed(): boolean {
    return this.#scope.isClosed;
  }

  /** Waits for the handshake, and returns whether it has succeeded. */
  async opened(timeoutMs: number): Promise<boolean> {
    await this.#waitUntil(() => this.#isOpen, timeoutMs);
    return !this.isClosed;
  }

  send(text: string): void {
    if (!this.isClosed) this.#socket.send(text);
  }

  /** Returns the next message. Throws once the link has ended, which a silence of `timeoutMs` causes. */
  async receive(timeoutMs: number): Promise<Message> {
    await this.#waitUntil(() => this.#unread.length > 0, timeoutMs);
    const text = this.#unread.shift();
    if (text === undefined) throw this.close();
    this.#unreadChars -= text.length;
    if (this.#unreadChars < PAUSE_CHARS && !this.isClosed) this.#socket.setPaused?.(false);
    try {
      return { ...JSON.parse(text) as Message, chars: text.length };
    } catch {
      throw this.close("a message is not nomad's; check the address");
    }
  }

  /** Ends the link, and returns the first reason for that. */
  close(reason = "the stream was closed"): NotDone {
    this.#failure ??= new Unavailable(`${this.origin}: ${reason}`);
    this.#scope.close();
    return this.#failure;
  }

  #onMessage(text: string): void {
    if (this.isClosed) return;
    this.#unread.push(text);
    this.#unreadChars += text.length;
    if (this.#unreadChars >= PAUSE_CHARS) this.#socket.setPaused?.(true);
    if (this.#unreadChars > UNREAD_CHARS_MAX) this.close("the events are not consumed");
    this.#wake();
  }

  async #waitUntil(isDone: () => boolean, timeoutMs: number): Promise<void> {
    if (!isDone()) await this.#scope.wait(new Promise<void>((resolve) => this.#wake = resolve), timeoutMs);
    if (!isDone()) this.close(`no response within ${Math.ceil(timeoutMs)} ms`);
  }
}

/** Opens the links of one stream, with failover and backoff. */
export class Dialer {
  readonly scope: Scope;
  readonly #transport: Transport;
  /** Absent once the stream has started. */
  #startDeadline: Deadline | undefined;
  #failures = 0;
  #mayRenew = true;
  #lastError: NotDone = new Unavailable("the stream has not started before its deadline");

  constructor(transport: Transport, scope: Scope, startDeadline: Deadline) {
    this.#transport = transport;
    this.scope = scope;
    this.#startDeadline = startDeadline;
  }

  /** The time that is left for the start; infinite after it. */
  get startMs(): number {
    return this.#startDeadline?.remainingMs ?? Infinity;
  }

  /** Lifts the deadline: from now on, the stream reconnects until it is closed. */
  onStarted(): void {
    this.#startDeadline = undefined;
  }

  /** Resets the backoff. */
  onProgress(): void {
    this.#failures = 0;
    this.#mayRenew = true;
  }

  /** Closes a link that has failed. Throws the error if another link cannot help. */
  onFailure(link: Connection, error: unknown): void {
    link.close();
    if (this.scope.isClosed) return;
    if (error instanceof Unavailable) {
      this.#transport.nodes.leave(link.origin);
    } else if (error instanceof Unauthenticated && this.#transport.credential.invalidate(link.token) && this.#mayRenew) {
      this.#mayRenew = false;
    } else {
      throw error;
    }
    this.#lastError = error;
    this.#failures++;
  }

  /** Returns a connection once it is open, or undefined if the stream is closed. */
  async connect<C extends Connection>(open: (token: string) => C): Promise<C | undefined> {
    const transport = this.#transport;
    for (;;) {
      if (this.#failures > 0) await this.scope.sleep(Math.min(backoffMs(this.#failures), this.startMs));
      const deadline = this.#startDeadline ?? transport.deadline({});
      if (this.scope.isClosed) return undefined;
      if (deadline.remainingMs <= 0) throw this.#lastError;
      await transport.discover(deadline);
      const token = await transport.token(deadline, this.scope);
      if (this.scope.isClosed) return undefined;
      if (typeof token !== "string") {
        if (this.#startDeadline) throw token;
        if (this.#failures++ < WARNINGS_MAX) warn(`a stream waits for a token: ${token.message}`);
        continue;
      }
      const attempt = new Deadline(Math.min(transport.attemptTimeoutMs, this.startMs)), link = open(token);
      if (await link.opened(attempt.remainingMs)) return link;
      // A browser hides the status of a refused handshake, so a request finds out whether it was the token.
      const probe = await transport.attempt(link.origin, token, { method: "GET", path: "/nomad/v1/whoami", decode: () => {} }, attempt);
      this.onFailure(link, "end" in probe && probe.end === "decided" ? probe.error : link.close());
    }
  }
}
