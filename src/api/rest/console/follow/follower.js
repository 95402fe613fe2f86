// Watches one object's position, and never asks for its value.

import { Connection, reasonOf, statusOf } from "../connection.js";
import { distanceIn } from "../geometry.js";
import { denialOf } from "../grants.js";
import { Marker } from "../map/objects.js";

const SPEEDS_MAX = 3;

/** @typedef {"connecting" | "live" | "lost" | "absent" | "unplaced" | "unknown" | "expired" | "invalid"} State */

export class Follower {
  /** @type {State} `expired` and `invalid` are final. */
  state = "connecting";
  /** @type {Space | null} */
  space = null;
  /** @type {Marker | null} */
  marker = null;
  /** @type {number | undefined} */
  positionTime;
  /** @type {number[]} The speeds between its latest positions, in lengths per second. */
  #speeds = [];
  #connection = new Connection(() => void this.#onSocket());
  /** Counts the changes of the socket, so that a request can tell that its socket is gone. */
  #socketChanges = 0;
  #id;
  #onChange;

  /** @param {import("./link.js").Link} link @param {() => void} onChange */
  constructor({ id, token }, onChange) {
    this.#id = id;
    this.#onChange = onChange;
    this.#connection.token = token;
    // A phone's socket may be dead after a sleep or a change of the network, without having closed.
    document.addEventListener("visibilitychange", () => this.connect());
    addEventListener("online", () => this.connect());
    addEventListener("offline", () => this.#connection.reconnect());
  }

  /** The least of the latest speeds, so that a jump of the position does not count. */
  get speed() {
    return this.#speeds.length < SPEEDS_MAX ? 0 : Math.min(...this.#speeds);
  }

  get #hasEnded() {
    return this.state === "expired" || this.state === "invalid";
  }

  /** Opens a new socket at once. A page that nobody sees has none. */
  connect() {
    if (this.#hasEnded) return;
    this.#socketChanges++;
    this.#connection.close();
    if (this.state === "live") this.#enter("connecting");
    if (!document.hidden) this.#connection.open();
  }

  async #onSocket() {
    const connection = this.#connection, change = ++this.#socketChanges;
    if (!connection.isOpen) this.#enter("lost");
    try {
      if (!connection.isOpen) return await this.#checkToken();
      // The response also sets the clock, so each socket repeats the request.
      this.space = /** @type {World} */ (await connection.request("/nomad/v1/world")).world;
      if (change === this.#socketChanges) this.#watch(this.space);
    } catch (error) {
      if (statusOf(error) === 401) this.#end(/expired|revoked/.test(reasonOf(error)) ? "expired" : "invalid");
      else if (change === this.#socketChanges && connection.isOpen) connection.reconnect();
    }
  }

  /** A browser does not tell why a socket was refused, but a request does. */
  async #checkToken() {
    /** @type {Identity} */
    const identity = await this.#connection.request("/nomad/v1/whoami");
    if (identity.subject && denialOf(identity, "position", this.#id) && denialOf(identity, "read", this.#id)) this.#end("invalid");
  }

  /** @param {Space} space */
  #watch(space) {
    let isFound = false, isDegraded = false;
    this.#connection.start({ ids: [this.#id] }, ({ kind, object, code }) => {
      if (kind === "put" || kind === "move") {
        isFound = true;
        this.#place(object, space);
      } else if (kind === "delete" || kind === "expire" || (kind === "snapshotEnd" && !isFound)) {
        this.marker = null;
        this.#enter(kind === "snapshotEnd" && isDegraded ? "unknown" : "absent");
      } else if (kind === "gap") {
        isFound = false;
      } else if (kind === "degraded" || kind === "recovered") {
        isDegraded = kind === "degraded";
        if (!isDegraded && this.state === "unknown") this.#enter("absent");
      } else if (kind === "error") {
        if (code === "PERMISSION_DENIED" || code === "INVALID_ARGUMENT") this.#end("invalid");
        else this.#connection.reconnect();
      }
    });
  }

  /** @param {WatchEvent["object"]} object @param {Space} space */
  #place(object, space) {
    const position = object?.position, now = performance.now();
    const seconds = ((object?.positionTime ?? NaN) - (this.positionTime ?? NaN)) / 1000;
    if (position && this.marker && seconds > 0) this.#speeds = [...this.#speeds, distanceIn(space, this.marker.to, position) / seconds].slice(-SPEEDS_MAX);
    this.positionTime = object?.positionTime;
    if (position && this.marker) this.marker.moveTo(position, now, space);
    else this.marker = position ? new Marker(position, now) : null;
    this.#enter(position ? "live" : "unplaced");
  }

  /** @param {"expired" | "invalid"} state */
  #end(state) {
    this.#socketChanges++;
    this.#connection.close();
    this.marker = null;
    this.#enter(state);
  }

  /** @param {State} state */
  #enter(state) {
    if (!this.#hasEnded) this.state = state;
    this.#onChange();
  }
}
