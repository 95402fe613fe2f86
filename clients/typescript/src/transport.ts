// Discovery, failover and retries. clients/README.md has the rules.

import { Credential } from "./credential.js";
import {
  Invalid, NotDone, type Problem, Unauthenticated, Unavailable, isUncertainStatus, outcomeUnknown, problemError, reasonOf, warn,
} from "./errors.js";
import type { Hub } from "./hub.js";
import { Network } from "./network.js";
import { Nodes } from "./nodes.js";
import { type BatchOperation, pipelinedOperation } from "./operations.js";
import { OPERATION_CHARS_MAX, OTHER_CALLS_MIN, Pipeline, responseOf } from "./pipeline.js";
import type { Exchange, HttpRequest, HttpResponse, Platform } from "./platform.js";
import { Router, type Subject } from "./router.js";
import { Deadline, Scope, backoffMs } from "./scope.js";
import { type CallOptions, type Settings, checkDuration } from "./settings.js";
import { toBytes, toText } from "./values.js";
import type { components } from "./wire.js";

const DISCOVERY_INTERVAL_MS = 60_000;
const DISCOVERY_RETRY_MS = 1000;
const LAST_KEYS_MAX = 1024;
const BATCH_HEADERS = ["Authorization", "Nomad-Mode", "Nomad-Request-Id", "Nomad-Resend", "Nomad-Timeout"];

/** How long a write may be resent after an uncertain attempt. */
export type Resend = "untilDeadline" | "withinWindow" | "never";

export interface Call<T> {
  method: string;
  path: string;
  headers?: Record<string, string>;
  body?: Uint8Array<ArrayBuffer>;
  /** Absent for a read. */
  resend?: Resend;
  /** The object that a write changes, or the first of several. */
  id?: string;
  /** What the call is about, if that is not `id`. */
  subject?: Subject;
  /** The same call in the form that a pipeline takes. */
  operation?: BatchOperation;
  /** Whether all of a write has succeeded; by default, it has if its response says so. */
  isApplied?: (value: T) => boolean;
  /** Decodes a successful response. If it throws, the response is not nomad's. */
  decode: (response: HttpResponse, wasUncertain: boolean) => T;
}

/** A call that may use the pipeline. */
interface Pipelined {
  id: string;
  text: string;
  /** The form of its first attempt. A node recognizes a retry only in the same form. */
  form?: "operation" | "request";
}

interface Failure {
  end: "decided" | "notExecuted" | "uncertain";
  error: NotDone;
  retryAfterMs?: number;
}

export const parseJson = <T>({ body }: HttpResponse): T => JSON.parse(toText(body)) as T;

function newRequestId(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** Classifies an error response. Throws if it has no problem document. */
function failureOf(response: HttpResponse): Failure {
  const { status } = response, problem = parseJson<Problem>(response);
  if (status < 400 || typeof problem.code !== "string") throw new Error("it has no problem document");
  const error = problemError({ ...problem, status });
  const end = isUncertainStatus(status) ? "uncertain" : error instanceof Unavailable ? "notExecuted" : "decided";
  return { end, error, retryAfterMs: status === 429 ? 1000 * Number(response.header("retry-after")) || 0 : 0 };
}

export class Transport {
  readonly scope = new Scope();
  readonly nodes: Nodes;
  readonly credential: Credential;
  readonly platform: Network;
  readonly attemptTimeoutMs: number;
  /** The WebSockets that new watches join. */
  hubs: Hub[] = [];
  readonly #timeoutMs: number;
  readonly #resendWindowMs: number;
  /** When the next discovery is due. */
  #discoveryDue: Deadline;
  #discovery: Promise<void> | undefined;
  #hasDiscovered = false;
  readonly #usesPipeline: boolean;
  /** The pipeline in use at each node. */
  readonly #pipelines = new Map<string, Pipeline>();
  readonly #router: Router;
  #inFlight = 0;
  /** The idempotency key of the last successful safe write of each id, oldest first. */
  readonly #lastKeys = new Map<string | undefined, string>();

  constructor(addresses: readonly string[], settings: Settings, platform: Platform) {
    this.nodes = new Nodes(addresses, Boolean(settings.ca) || Boolean(settings.token));
    this.credential = new Credential(settings.token);
    this.#router = new Router((origin, group) => this.#probe(origin, group), settings.routeFast === true);
    this.#usesPipeline = settings.pipeline !== false;
    this.attemptTimeoutMs = checkDuration("attemptTimeoutMs", settings.attemptTimeoutMs ?? 5000);
    this.platform = new Network(platform, this.nodes.all, this.scope, this.attemptTimeoutMs);
    this.#timeoutMs = checkDuration("timeoutMs", settings.timeoutMs ?? 15_000);
    this.#resendWindowMs = checkDuration("resendWindowMs", settings.resendWindowMs ?? 5000, 0);
    this.#discoveryDue = new Deadline(settings.discover === false ? Infinity : 0);
    this.scope.onClose(() => platform.close());
  }

  deadline({ timeoutMs = this.#timeoutMs }: CallOptions): Deadline {
    return new Deadline(checkDuration("timeoutMs", timeoutMs));
  }

  checkOpen(): void {
    if (this.scope.isClosed) throw new Invalid("the client is closed; create a new one");
  }

  /** Executes a call, with as many attempts as its kind and its deadline allow. */
  async call<T>(call: Call<T>, deadline: Deadline): Promise<T> {
    this.checkOpen();
    const pipelined = this.#pipelined(call);
    this.#inFlight++;
    try {
      return await this.#attempts(call, deadline, pipelined);
    } finally {
      this.#inFlight--;
    }
  }

  #pipelined<T>({ operation, body }: Call<T>): Pipelined | undefined {
    if (!operation || !this.#usesPipeline || this.platform.isClosing || this.#inFlight < OTHER_CALLS_MIN || (body?.length ?? 0) > OPERATION_CHARS_MAX) return undefined;
    const text = pipelinedOperation(operation);
    return text && text.length <= OPERATION_CHARS_MAX ? { id: operation.id, text } : undefined;
  }

  async #attempts<T>(call: Call<T>, deadline: Deadline, pipelined?: Pipelined): Promise<T> {
    await this.discover(deadline);
    const requestId = call.resend && newRequestId();
    const headers: Record<string, string> = { ...call.headers, ...requestId && { "Nomad-Request-Id": requestId } };
    const previousKey = this.#lastKeys.get(call.id), startedAt = performance.now();
    const windowMs = { untilDeadline: Infinity, withinWindow: this.#resendWindowMs, never: 0 }[call.resend ?? "never"];
    /** Set by the first uncertain attempt of a write. */
    let window: Deadline | undefined;
    let mayRenew = true, lastRefusal: NotDone | undefined;
    const subject = call.subject ?? (call.isApplied ? undefined : call.id);
    const decode: Call<T>["decode"] = (response, wasUncertain) => {
      this.#router.learn(subject, response.header("nomad-home"));
      const warning = response.header("nomad-warning");
      if (warning) warn(warning);
      return call.decode(response, wasUncertain);
    };
    for (let attempts = 1; ; attempts++) {
      const token = await this.token(deadline), windowFromNow = new Deadline(windowMs);
      const routed = attempts === 1 ? this.#router.choose(subject, headers["Nomad-Mode"]) : undefined;
      // A closing page cannot wait for the check of a discovered node.
      const origin = this.platform.isClosing ? this.nodes.currentGiven : routed ?? this.nodes.current;
      if (token instanceof NotDone) throw window ? outcomeUnknown(token, requestId) : token;
      if (window && window.remainingMs <= 0) throw outcomeUnknown(new Unavailable("the token came too late to resend"), requestId);
      // The object can then tell whether it may have forgotten the key. A version makes that needless.
      if (window && call.resend === "withinWindow") headers["Nomad-Resend"] = [Math.ceil(performance.now() - startedAt), previousKey ?? []].flat().join();
      const outcome = await this.attempt(origin, token, { ...call, headers, decode }, deadline, window !== undefined, pipelined);
      if ("value" in outcome) {
        if (requestId && call.resend !== "never" && call.isApplied?.(outcome.value) !== false) this.#rememberKey(call.id, requestId);
        return outcome.value;
      }

      const { end, error, retryAfterMs = 0 } = outcome;
      if (error.code !== undefined && error instanceof Unavailable) lastRefusal = error;
      if (end === "uncertain" && call.resend) window ??= windowFromNow;
      if (end !== "decided" && error.status !== 429) {
        this.nodes.leave(origin);
        this.#router.recordFailure(origin);
      }
      const isRenewed: boolean = error instanceof Unauthenticated && this.credential.invalidate(token) && mayRenew;
      mayRenew &&= !isRenewed;
      const isFinal = end === "decided" ? !isRenewed : error.status === 500 && !call.resend;
      const remainingMs = () => this.scope.isClosed ? 0 : Math.min(deadline.remainingMs, window?.remainingMs ?? Infinity);
      const waitMs = isRenewed ? 0 : retryAfterMs + backoffMs(attempts), hasTime = !isFinal && waitMs < remainingMs();
      if (hasTime) await this.scope.sleep(waitMs);
      if (hasTime && remainingMs() > 0) continue;
      // An attempt that the deadline has cut short says nothing about its node.
      const cause = error.code === undefined && deadline.remainingMs < 1 ? lastRefusal ?? error : error;
      throw window ? outcomeUnknown(cause, requestId) : cause;
    }
  }

  /** Returns the token, or why there is none. */
  async token(deadline: Deadline, scope = this.scope): Promise<string | NotDone> {
    const token = await scope.wait(this.credential.token().catch((error: NotDone) => error), deadline.remainingMs);
    if (token !== undefined) return token;
    this.credential.abandon();
    return new Unavailable("the token callback has not returned in time");
  }

  /** Sends one request to one node. */
  async attempt<T>(origin: string, token: string, call: Call<T>, deadline: Deadline, wasUncertain = false, pipelined?: Pipelined): Promise<{ value: T } | Failure> {
    const { method, path, body } = call, headers = { ...call.headers, ...token && { Authorization: `Bearer ${token}` } };
    const fail = (end: Failure["end"], reason: string): Failure => (
      { end, error: new Unavailable(`${origin}: ${reason}`, { requestId: call.headers?.["Nomad-Request-Id"] }) }
    );
    const timeoutMs = Math.min(this.attemptTimeoutMs, deadline.remainingMs);
    if (this.scope.isClosed || timeoutMs <= 0) return fail("notExecuted", "the call has ended before its next attempt");
    // The node then says what it has waited for, before the attempt ends.
    const request = { method, url: origin + path, headers: { ...headers, "Nomad-Timeout": String(Math.ceil(0.9 * timeoutMs)) }, body };
    const exchange = pipelined ? this.#exchange(origin, token, request, pipelined, timeoutMs) : this.platform.request(request);
    const response = await this.scope.wait(exchange.response.catch(reasonOf), timeoutMs);
    if (typeof response !== "object") {
      exchange.abort();
      const silence = this.scope.isClosed ? "the client was closed" : `no response within ${Math.ceil(timeoutMs)} ms`;
      return fail(exchange.maybeSent ? "uncertain" : "notExecuted", response ?? silence);
    }
    try {
      if (response.status < 200 || response.status > 299) return failureOf(response);
      if (pipelined?.form !== "operation" && !response.header("nomad-request-id")) throw new Error("it has no Nomad-Request-Id");
      return { value: call.decode(response, wasUncertain) };
    } catch {
      return fail("uncertain", `the response, with status ${response.status}, is not nomad's; check the address`);
    }
  }

  /** Sends a first attempt on the pipeline, if that takes it, and the retries of such an attempt as a batch. */
  #exchange(origin: string, token: string, request: HttpRequest, pipelined: Pipelined, timeoutMs: number): Exchange {
    const { "Nomad-Mode": mode, "Nomad-Request-Id": requestId } = request.headers;
    const asRequest = () => {
      pipelined.form = "request";
      return this.platform.request(request);
    };
    if (pipelined.form === "request") return asRequest();
    if (pipelined.form === "operation") {
      const retained = Object.entries(request.headers).filter(([name]) => BATCH_HEADERS.includes(name));
      const headers = { ...Object.fromEntries(retained), "Content-Type": "application/x-ndjson" };
      const exchange = this.platform.request({ method: "POST", url: `${origin}/nomad/v1/batch`, headers, body: toBytes(pipelined.text) });
      exchange.response = exchange.response.then((response) => {
        if (!response.header("nomad-request-id") && response.status < 300) throw new Error("the response is not nomad's; check the address");
        return response.status === 200 ? responseOf(parseJson(response), requestId) : response;
      });
      return exchange;
    }
    const pipeline = this.#pipelineAt(origin, token);
    if (!pipeline?.takes(pipelined.id, timeoutMs >= this.attemptTimeoutMs)) return asRequest();
    pipelined.form = "operation";
    return pipeline.execute(pipelined.id, pipelined.text, mode, requestId, asRequest);
  }

  #pipelineAt(origin: string, token: string): Pipeline | undefined {
    if (this.#pipelines.get(origin)?.isCurrent(token)) return this.#pipelines.get(origin);
    for (const [other, pipeline] of this.#pipelines) if (!pipeline.isCurrent(token)) this.#pipelines.delete(other);
    try {
      this.#pipelines.set(origin, new Pipeline(this.platform, this.scope, origin, token, this.attemptTimeoutMs / 2));
    } catch {
      // The page may not open WebSockets, or the token cannot be a subprotocol.
    }
    return this.#pipelines.get(origin);
  }

  /** Only a node of the same network knows the group. */
  async #probe(origin: string, group: string): Promise<boolean> {
    const deadline = new Deadline(this.attemptTimeoutMs), token = await this.token(deadline);
    const call = { method: "GET", path: `/nomad/v1/groups/${encodeURIComponent(group)}`, decode: () => true };
    return !(token instanceof NotDone) && "value" in await this.attempt(origin, token, call, deadline);
  }

  /** Starts a discovery if one is due. Waits only for the first list, and for half of the call's time at most. */
  async discover(deadline: Deadline): Promise<void> {
    if (this.#discoveryDue.remainingMs <= 0) this.#discovery ??= this.#readNodes().finally(() => this.#discovery = undefined);
    if (this.#discovery && !this.#hasDiscovered) await this.scope.wait(this.#discovery, deadline.remainingMs / 2);
  }

  #rememberKey(id: string | undefined, requestId: string): void {
    this.#lastKeys.delete(id);
    if (this.#lastKeys.set(id, requestId).size > LAST_KEYS_MAX) this.#lastKeys.delete(this.#lastKeys.keys().next().value);
  }

  async #readNodes(): Promise<void> {
    const decode = (response: HttpResponse) => {
      const groups = parseJson<components["schemas"]["Groups"]>(response);
      if (!this.platform.accept(groups)) return;
      this.nodes.update(groups);
      if (this.platform.routes) this.#router.setGroups(groups, (address) => this.nodes.find(address));
    };
    const deadline = this.deadline({});
    let intervalMs = DISCOVERY_RETRY_MS;
    for (let left = this.nodes.all.length; left > 0 && deadline.remainingMs > 0; left--) {
      const token = await this.token(deadline), origin = this.nodes.current;
      if (token instanceof NotDone) break;
      const outcome = await this.attempt(origin, token, { method: "GET", path: "/nomad/v1/groups", decode }, deadline);
      if ("value" in outcome) [this.#hasDiscovered, intervalMs] = [true, DISCOVERY_INTERVAL_MS];
      if ("value" in outcome || outcome.end === "decided" || outcome.error.status === 429) break;
      this.nodes.leave(origin);
    }
    this.#discoveryDue = new Deadline(intervalMs);
  }
}
