// The latest events of the triggers that the viewer may see. The map takes none from their consumers.

/** An event's position has a ring for this long. */
export const RING_MS = 2000;
/** The list of the triggers is read at every tenth poll. */
const LIST_EVERY = 10;

export class TriggerLayer {
  /** @type {{event: TriggerEvent, seenAt: number}[]} The events of the last responses. */
  shown = [];
  /** @type {{name: string, since?: number}[]} */
  #triggers = [];
  #polls = 0;

  /** Returns a line for each new event. @param {import("./connection.js").Connection} connection @returns {Promise<string[]>} */
  async poll(connection) {
    const path = "/nomad/v1/triggers", seenAt = performance.now(), shown = [], lines = [];
    if (this.#polls++ % LIST_EVERY === 0) {
      const { items } = /** @type {{items: {name: string}[]}} */ (await connection.request(path));
      this.#triggers = items.map(({ name }) => this.#triggers.find((it) => it.name === name) ?? { name });
    }
    for (const trigger of this.#triggers) {
      /** @type {RecentEvents | null} The trigger may have been deleted. */
      const page = await connection.request(`${path}/${trigger.name}/recent?since=${trigger.since ?? 0}`).catch(() => null);
      trigger.since = page?.next ?? trigger.since;
      for (const event of page?.events ?? []) {
        const known = this.shown.find((it) => it.event.id === event.id);
        shown.push(known ?? { event, seenAt });
        if (!known) lines.push(`${event.subject}: ${event.kind} ${event.fence ?? event.cause}`);
      }
    }
    this.shown = shown;
    return lines;
  }
}
