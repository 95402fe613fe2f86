// What all views share: the connection, the viewer's identity, and the groups and nodes.

import { Connection, reasonOf, statusOf } from "./connection.js";
import { log } from "./dom.js";
import { denialOf } from "./grants.js";
import { loadToken } from "./token.js";
import { Topology } from "./topology.js";

export const POLL_MS = 1000;
export const SLOW_POLL_MS = 2000;

/**
 * Dispatches `change` after each poll, `socket` when the watches must start again, `written` when the viewer has changed
 * objects, and `refused` when it needs another token.
 */
export class Session extends EventTarget {
  /** @type {Settings} */
  settings = JSON.parse(decodeURIComponent(document.body.dataset.settings ?? ""));
  connection = new Connection(() => this.notify("socket"));
  topology = new Topology();
  /** @type {Space} */
  space = { kind: "plane", minX: 0, minY: 0, width: 1, height: 1 };
  /** @type {Identity | null} Null for a viewer without a credential, who may do everything. */
  identity = null;
  /** @type {Map<() => unknown, string>} Why each poll has failed, until it succeeds again. */
  #errors = new Map();
  /** Why the node has refused the token, or the lack of one. Only a reload ends this. */
  refusal = "";
  isPaused = false;

  constructor() {
    super();
    const { demoOrigins } = this.settings;
    // The demo lists its nodes by address, but the page may have been loaded from localhost.
    this.connection.origin = demoOrigins.find((url) => url === location.origin.replace("localhost", "127.0.0.1")) ?? this.connection.origin;
    this.connection.alternatives = demoOrigins;
    this.connection.token = loadToken();
  }

  get error() {
    return [...this.#errors.values()][0] ?? "";
  }

  get isIdle() {
    return this.isPaused || this.refusal !== "" || document.hidden;
  }

  /** @param {string} type */
  notify(type) {
    this.dispatchEvent(new Event(type));
  }

  /** Returns why the viewer may not do something, or "". @param {string} verb @param {string} [id] */
  denial(verb, id) {
    return denialOf(this.identity, verb, id);
  }

  /** Begins to poll the world, and resolves once the world and the viewer are known. @returns {Promise<void>} */
  start() {
    return new Promise((resolve) => this.poll(POLL_MS, () => this.#pollWorld().then(resolve)));
  }

  async #pollWorld() {
    const { connection } = this;
    /** @type {World} */
    const world = await connection.request("/nomad/v1/world");
    // Over TLS, the browser may have presented a certificate.
    if (!this.topology.world && (connection.token || location.protocol === "https:")) {
      /** @type {Identity} */
      const identity = await connection.request("/nomad/v1/whoami");
      if (identity.subject) this.identity = identity;
    }
    // A node takes the world of the group that it joins.
    if (this.topology.world && JSON.stringify(world.world) !== JSON.stringify(this.space)) location.reload();
    this.space = world.world;
    this.topology.update(world).forEach((line) => log("events", line));
  }

  /**
   * Repeats an action with a pause between its runs. Returns a function that skips the present or the next pause.
   * @param {number} pauseMs @param {() => unknown} action
   */
  poll(pauseMs, action) {
    let skipPause = () => {};
    const repeat = async () => {
      while (!this.refusal) {
        const paused = new Promise((resolve) => (skipPause = () => resolve(undefined)));
        if (!this.isIdle) await this.#attempt(action);
        this.notify("change");
        setTimeout(skipPause, pauseMs);
        await paused;
      }
    };
    void repeat();
    return () => skipPause();
  }

  /** @param {() => unknown} action */
  async #attempt(action) {
    const { origin } = this.connection;
    try {
      await action();
      this.#errors.delete(action);
    } catch (error) {
      if (statusOf(error) === 401) {
        this.refusal = reasonOf(error);
        this.connection.close();
        this.notify("refused");
      } else if (origin === this.connection.origin) {
        this.#errors.set(action, `${statusOf(error) ? "The node refuses the console: " : ""}${reasonOf(error)}`);
      }
    }
  }
}
