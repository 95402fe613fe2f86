// The selected object: a watch on its id delivers its value and position, and a request its replicas.

import { reasonOf } from "../connection.js";
import { Marker } from "./objects.js";

export class SelectedObject {
  /** @type {WatchEvent | null} The latest `put`; null if the object does not exist, or not as far as is known. */
  put = null;
  /** @type {Marker | null} */
  marker = null;
  /** @type {number | undefined} */
  positionTime;
  /** @type {number | undefined} */
  height;
  /** @type {ObjectLocation | string} The location, or why there is none. */
  location = "…";
  /** What to show while there is no object. */
  absence = "Searching…";
  /** @type {number | null} */
  #watch = null;
  #connection;
  #world;
  #onChange;

  /** @param {string} id @param {import("../connection.js").Connection} connection @param {Space} world @param {() => void} onChange */
  constructor(id, connection, world, onChange) {
    this.id = id;
    this.#connection = connection;
    this.#world = world;
    this.#onChange = onChange;
  }

  get isShape() {
    return this.put?.object?.contentType?.startsWith("application/geo+json") ?? false;
  }

  /** Starts the watch, or starts it again. */
  start() {
    this.stop();
    if (!this.#connection.isOpen) return;
    let isConfirmed = false, isDegraded = false;
    this.#watch = this.#connection.start({ ids: [this.id], filter: { value: true } }, (event) => {
      const { kind } = event;
      if (kind === "put" || kind === "move") {
        isConfirmed = true;
        this.#update(event);
      } else if (kind === "gap") {
        isConfirmed = false;
      } else if (kind === "degraded" || kind === "recovered") {
        isDegraded = kind === "degraded";
      } else if (kind === "snapshotEnd" && !isConfirmed) {
        this.#clear(isDegraded ? "Not found, but a part of the network does not respond." : "There is no such object.");
      } else if (kind === "delete" || kind === "expire") {
        this.#clear(kind === "delete" ? "The object was deleted." : "The object has expired.");
      } else if (kind === "error") {
        this.#clear(event.message ?? "The watch was refused.");
      }
      this.#onChange();
    });
  }

  stop() {
    this.#connection.cancel(this.#watch);
  }

  /** Refreshes the location. */
  async poll() {
    if (!this.put) return;
    this.location = await this.#connection.request(`/nomad/v1/objects/${encodeURIComponent(this.id)}/location`).catch(reasonOf);
    this.#onChange();
  }

  /** @param {WatchEvent} event */
  #update(event) {
    const position = event.object?.position, now = performance.now(), isNew = !this.put;
    if (event.kind === "put") this.put = event;
    this.height = position?.z;
    this.positionTime = event.object?.positionTime;
    if (position && this.marker) this.marker.moveTo(position, now, this.#world);
    else this.marker = position ? new Marker(position, now) : null;
    if (isNew) void this.poll();
  }

  /** @param {string} absence */
  #clear(absence) {
    this.put = this.marker = null;
    this.absence = absence;
  }
}
