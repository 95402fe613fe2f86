// The latest events of a trigger. The console takes none from the trigger's consumers.

/** The number of ids by which a repeated event is recognized. */
const SEEN_MAX = 10_000;

/** @type {(name: string) => string} */
export const triggerPath = (name) => `/nomad/v1/triggers/${encodeURIComponent(name)}`;

export class EventFeed {
  /** @type {string[]} The groups and members whose events the last response lacks. */
  missing = [];
  #since = 0;
  /** @type {Set<string>} */
  #seen = new Set();

  /** @param {string} name */
  constructor(name) {
    this.name = name;
  }

  /** Returns the new events, the oldest first. @param {import("../connection.js").Connection} connection */
  async poll(connection) {
    /** @type {RecentEvents} */
    const { events, next, missing } = await connection.request(`${triggerPath(this.name)}/recent?since=${this.#since}`);
    const fresh = events.filter(({ id }) => !this.#seen.has(id) && this.#seen.add(id));
    if (this.#seen.size > SEEN_MAX) this.#seen = new Set(events.map(({ id }) => id));
    this.#since = next;
    this.missing = missing;
    return fresh.sort((a, b) => a.time - b.time);
  }
}
