// The WebSocket that concurrent calls share. clients/README.md has the rules.

import type { Exchange, HttpResponse, Platform, Socket } from "./platform.js";
import { Deadline, type Scope } from "./scope.js";
import { fromBase64, toBytes } from "./values.js";
import type { components } from "./wire.js";

export type WireResult = components["schemas"]["ShownResult"];

export const OTHER_CALLS_MIN = 4;
export const OPERATION_CHARS_MAX = 16 * 1024;
const WAITING_MAX = 1000;
const MESSAGE_OPERATIONS_MAX = 64;
const IDLE_MS = 1000;
const PAUSE_MS = 10_000;

interface Waiter {
  id: string;
  text: string;
  isSent: boolean;
  /** Without a result, the node has not read the operation, and never will. */
  resolve: (result?: WireResult) => void;
  reject: (error: Error) => void;
}

/** Returns the response that the operation would have had as a request. */
export function responseOf(result: WireResult, requestId?: string): HttpResponse {
  const { status, version, object } = result, position = object?.position;
  const headers: Record<string, string | undefined> = {
    "etag": version ?? undefined,
    "retry-after": "1",
    "nomad-home": result.home ?? undefined,
    "nomad-ignored": result.ignored ? "true" : undefined,
    "nomad-warning": result.warnings?.join("; "),
    "content-type": object?.contentType ?? "application/octet-stream",
    "nomad-expires": String(object?.ttl ?? 0),
    "nomad-position": position ? [position.x, position.y, position.z ?? []].flat().join() : undefined,
    "nomad-position-detail": object?.positionDetail ?? undefined,
    "nomad-position-time": object?.positionTime?.toString(),
    "nomad-position-live": object?.positionLive ? "true" : undefined,
  };
  return { status, header: (name) => headers[name], body: object ? fromBase64(object.value) : toBytes(JSON.stringify({ ...result, requestId })) };
}

export class Pipeline {
  readonly #token: string;
  readonly #scope: Scope;
  readonly #socket: Socket;
  readonly #waiting = new Map<number, Waiter>();
  readonly #unsent = new Set<Waiter>();
  readonly #ids = new Set<string>();
  #lastTag = 0;
  #isOpen = false;
  /** Set once it takes no more operations: when the next one may be opened. */
  #replaceAt: Deadline | undefined;

  constructor(platform: Platform, scope: Scope, origin: string, token: string, openTimeoutMs: number) {
    this.#token = token;
    this.#socket = platform.openSocket(`${origin.replace(/^http/, "ws")}/nomad/v1/pipeline`, ["nomad.pipeline.v1", ...token ? [`bearer.${token}`] : []], {
      onOpen: () => {
        this.#isOpen = true;
        this.#flush();
      },
      onMessage: (text) => this.#onMessage(text),
      onClose: (code, reason) => this.#end(reason || `the WebSocket has closed with code ${code}`),
    });
    this.#scope = scope.child();
    this.#scope.onClose(() => this.#socket.close());
    void this.#scope.sleep(openTimeoutMs).then(() => this.#isOpen || this.#end());
    void this.#closeWhenIdle();
  }

  /** Whether no other pipeline should be opened for its node and this token. */
  isCurrent(token: string): boolean {
    return token === this.#token && (this.#replaceAt?.remainingMs ?? Infinity) > 0;
  }

  takes(id: string, canWait: boolean): boolean {
    return (this.#isOpen || canWait) && !this.#replaceAt && !this.#ids.has(id) && this.#waiting.size < WAITING_MAX;
  }

  /** Sends an operation. If the node turns out not to read it, the exchange continues as `instead`. */
  execute(id: string, operation: string, mode: string | undefined, requestId: string | undefined, instead: () => Exchange): Exchange {
    const tag = ++this.#lastTag, text = `${JSON.stringify({ tag, mode, requestId }).slice(0, -1)},"operation":${operation}}`;
    const waiter: Waiter = { id, text, isSent: false, resolve: () => {}, reject: () => {} };
    let request: Exchange | undefined;
    const response = new Promise<HttpResponse>((resolve, reject) => {
      waiter.resolve = (result) => resolve(result ? responseOf(result, requestId) : (request = instead()).response);
      waiter.reject = reject;
    });
    this.#waiting.set(tag, waiter);
    this.#ids.add(id);
    if (this.#unsent.add(waiter).size === 1) queueMicrotask(() => this.#flush());
    return {
      response,
      get maybeSent() {
        return request?.maybeSent ?? waiter.isSent;
      },
      abort: () => {
        this.#replaceAt ??= new Deadline(PAUSE_MS);
        this.#forget(tag);
        request?.abort();
      },
    };
  }

  #forget(tag: number): void {
    const waiter = this.#waiting.get(tag);
    if (!waiter) return;
    this.#waiting.delete(tag);
    this.#unsent.delete(waiter);
    this.#ids.delete(waiter.id);
  }

  #flush(): void {
    if (!this.#isOpen || this.#scope.isClosed) return;
    const texts = Array.from(this.#unsent, ({ text }) => text);
    this.#unsent.forEach((waiter) => waiter.isSent = true);
    this.#unsent.clear();
    while (texts.length > 0) this.#socket.send(`{"operations":[${texts.splice(0, MESSAGE_OPERATIONS_MAX).join()}]}`);
  }

  #onMessage(text: string): void {
    try {
      const message = JSON.parse(text) as { end?: object; results: { tag: number; result: WireResult }[] };
      if (message.end) return this.#end();
      for (const { tag, result } of message.results) {
        if (typeof result.status !== "number") throw new Error("a result has no status");
        this.#waiting.get(tag)?.resolve(result);
        this.#forget(tag);
      }
    } catch {
      this.#end("a message is not nomad's; check the address");
    }
  }

  async #closeWhenIdle(): Promise<void> {
    while (!this.#scope.isClosed) {
      const tag = this.#lastTag;
      await this.#scope.sleep(IDLE_MS);
      if (tag !== this.#lastTag || this.#waiting.size > 0) continue;
      this.#replaceAt ??= new Deadline(0);
      this.#scope.close();
    }
  }

  /** Ends the waiting calls. Without a failure, the node has read none of them. */
  #end(failure?: string): void {
    if (this.#scope.isClosed) return;
    this.#replaceAt ??= new Deadline(PAUSE_MS);
    this.#scope.close();
    for (const [tag, waiter] of this.#waiting) {
      this.#forget(tag);
      if (failure && waiter.isSent) waiter.reject(new Error(failure));
      else waiter.resolve();
    }
  }
}
