// Requests and watches, through one node at a time.

import { synchronize } from "./clock.js";
import { rewordError } from "./field-errors.js";

const REQUEST_TIMEOUT_MS = 12_000;
const BACKOFF_MIN_MS = 100;
const BACKOFF_MAX_MS = 5000;
/** A watch gets a bookmark every 10 s, so a longer silence means that the socket is dead. */
const SILENCE_MAX_MS = 25_000;

/** @typedef {(event: WatchEvent) => void} WatchHandler */

/** An error response of the node. */
export class Refusal extends Error {
  /** @param {number} status @param {{detail?: string, field?: string}} problem */
  constructor(status, { detail = `The request has failed with status ${status}.`, field = "" }) {
    super(rewordError(detail, field));
    this.status = status;
  }
}

export class Connection {
  /** Sent with every request, unless it is empty. */
  token = "";
  /** The origin of the node in use, with the path under which a proxy serves it. */
  origin = new URL("..", location.href).href.slice(0, -1);
  /** @type {string[]} The nodes to fail over to. Only the demo has any. */
  alternatives = [];
  /** Consecutive sockets that closed before they delivered a snapshot. */
  failures = 0;
  /** @type {WebSocket | null} */
  #socket = null;
  /** @type {Map<number, WatchHandler>} */
  #watches = new Map();
  #lastWatch = 0;
  #silenceTimer = 0;
  #reopenTimer = 0;
  #onChange;

  /** @param {() => void} onChange called when the socket opens or closes; either way, no watch is running */
  constructor(onChange) {
    this.#onChange = onChange;
  }

  get isOpen() {
    return this.#socket?.readyState === WebSocket.OPEN;
  }

  open() {
    // A browser cannot set headers on a WebSocket, so the token is a subprotocol.
    const protocols = ["nomad.watch.v1", ...this.token ? [`bearer.${this.token}`] : []];
    const socket = new WebSocket(`${this.origin.replace(/^http/, "ws")}/nomad/v1/watch`, protocols);
    this.#socket = socket;
    this.#expectMessage();
    socket.onopen = this.#onChange;
    socket.onclose = () => this.reconnect();
    socket.onmessage = ({ data }) => {
      this.#expectMessage();
      for (const event of /** @type {{events?: WatchEvent[]}} */ (JSON.parse(data)).events ?? []) {
        if (event.kind === "snapshotEnd") this.failures = 0;
        this.#watches.get(event.watch ?? 0)?.(event);
      }
    };
  }

  /** Drops the socket, and opens another one after a backoff, at the next node if there is one. */
  reconnect() {
    if (!this.#socket) return;
    this.close();
    const { alternatives } = this;
    this.origin = alternatives[(alternatives.indexOf(this.origin) + 1) % alternatives.length] ?? this.origin;
    const backoff = Math.min(BACKOFF_MIN_MS * 2 ** this.failures++, BACKOFF_MAX_MS);
    this.#reopenTimer = setTimeout(() => this.open(), backoff * (0.5 + Math.random() / 2));
    this.#onChange();
  }

  /** Drops the socket, and opens no other. */
  close() {
    clearTimeout(this.#reopenTimer);
    if (this.#socket) this.#socket.onopen = this.#socket.onclose = this.#socket.onmessage = null;
    this.#socket?.close();
    this.#socket = null;
    this.#watches.clear();
  }

  #expectMessage() {
    clearTimeout(this.#silenceTimer);
    this.#silenceTimer = setTimeout(() => this.#watches.size > 0 && this.reconnect(), SILENCE_MAX_MS);
  }

  /** Starts a watch and returns its number. @param {object} spec @param {WatchHandler} handler */
  start(spec, handler) {
    const watch = ++this.#lastWatch;
    this.#watches.set(watch, handler);
    this.#expectMessage();
    this.#send({ start: { ...spec, watch } });
    return watch;
  }

  /** @param {number} watch @param {Box} box */
  update(watch, box) {
    this.#send({ update: { watch, area: { box } } });
  }

  /** @param {number | null} watch */
  cancel(watch) {
    if (watch !== null && this.#watches.delete(watch)) this.#send({ cancel: { watch } });
  }

  /** @param {object} request */
  #send(request) {
    if (this.isOpen) this.#socket?.send(JSON.stringify(request));
  }

  /**
   * Sends a request, and throws the node's reason if it fails.
   * @template T @param {string} path @param {{method?: string, body?: object, mode?: string, origin?: string, signal?: AbortSignal}} options @returns {Promise<T>}
   */
  async request(path, { method = "GET", body, mode, origin = this.origin, signal } = {}) {
    const headers = new Headers(this.token ? { Authorization: `Bearer ${this.token}` } : {});
    if (body) headers.set("Content-Type", "application/json");
    if (mode) headers.set("Nomad-Mode", mode);
    const timeout = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
    const sentAt = Date.now();
    const fail = (/** @type {unknown} */ cause) => Promise.reject(signal?.aborted ? cause : new Error("The node does not respond. Check your connection.", { cause }));
    const response = await fetch(origin + path, { method, headers, body: JSON.stringify(body), signal: signal ? AbortSignal.any([signal, timeout]) : timeout }).catch(fail);
    synchronize(response, sentAt);
    const result = response.headers.get("Content-Type")?.includes("json") ? await response.json().catch(fail) : {};
    if (!response.ok) throw new Refusal(response.status, result);
    return result;
  }

  /** Runs operations in mode `safe`. Each has its own result. @param {object[]} operations */
  async batch(operations) {
    /** @type {{results: OperationResult[]}} */
    const { results } = await this.request("/nomad/v1/batch", { method: "POST", body: { operations }, mode: "safe" });
    return results;
  }

  /** Runs one operation, and throws if it fails. Unlike a path, a batch takes any id, also `..`. @param {object} operation */
  async execute(operation) {
    try {
      const [result = { status: 500 }] = await this.batch([operation]);
      if (result.status >= 400) throw new Refusal(result.status, result);
      return result;
    } catch (error) {
      if ("get" in operation || !isOutcomeUnknown(error)) throw error;
      throw new Error("The node has not confirmed the change, so it may or may not have been made. Check your connection, and try again.", { cause: error });
    }
  }

  /** Returns an object, or null if there is none. @param {string} id */
  async read(id) {
    try {
      return (await this.execute({ get: { id } })).object ?? null;
    } catch (error) {
      if (statusOf(error) === 404) return null;
      throw error;
    }
  }
}

/** Returns 0 if the node has not responded. @type {(error: unknown) => number} */
export const statusOf = (error) => error instanceof Refusal ? error.status : 0;

/** Whether another client has created, changed or deleted the object. @type {(error: unknown) => boolean} */
export const isConflict = (error) => [404, 409, 412].includes(statusOf(error));

/** Whether a write that has failed may have taken effect. A proxy sends 502. @type {(error: unknown) => boolean} */
export const isOutcomeUnknown = (error) => [0, 502, 504].includes(statusOf(error));

/** @type {(error: unknown) => string} */
export const reasonOf = (error) => error instanceof Error ? error.message : String(error);
