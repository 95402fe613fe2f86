// The latest events of all triggers that the viewer may see.

import { log } from "../dom.js";
import { EventFeed } from "../triggers/feed.js";

/** An event's position has a ring for this long. */
export const RING_MS = 2000;
/** The list of the triggers is read at every fifth poll. */
const LIST_EVERY = 5;

export class TriggerLayer {
  /** @type {{event: TriggerEvent, seenAt: number}[]} */
  shown = [];
  /** @type {EventFeed[]} */
  #feeds = [];
  #polls = 0;

  /** Makes the next poll read the list of the triggers. */
  relist() {
    this.#polls = 0;
  }

  /** @param {import("../connection.js").Connection} connection */
  async poll(connection) {
    // The first poll returns the events of the past.
    const hasRings = this.#polls > 0;
    if (this.#polls++ % LIST_EVERY === 0) {
      /** @type {{items: Trigger[]}} */
      const { items } = await connection.request("/nomad/v1/triggers");
      this.#feeds = items.map(({ name }) => this.#feeds.find((feed) => feed.name === name) ?? new EventFeed(name));
    }
    const events = [];
    // A trigger may have been deleted.
    for (const feed of this.#feeds) events.push(...await feed.poll(connection).catch(() => []));
    const seenAt = performance.now();
    this.shown = [...this.shown.filter((ring) => seenAt - ring.seenAt < RING_MS), ...events.filter(() => hasRings).map((event) => ({ event, seenAt }))];
    for (const { subject, kind, fence, trigger, time } of events.sort((a, b) => a.time - b.time)) log("visits", `${subject}: ${kind} ${fence ?? `(${trigger})`}`, time);
  }
}
