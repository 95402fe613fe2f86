// A search in the history, whose pages are requested only as their rows are needed.

import { element, render } from "../dom.js";

const PAGE_ITEMS = 2000;

/**
 * @template Item, Row
 * @typedef {object} SearchSpec
 * @property {"trips" | "trips/totals" | "visits"} path
 * @property {Record<string, string | number>} query An empty value is left out.
 * @property {object} [body]
 * @property {number} rowsMax
 * @property {(rows: Row[], item: Item) => unknown} add Adds a row, or changes the last.
 */

/** @template Item, Row */
export class Search {
  /** @type {Row[]} */
  #rows = [];
  /** @type {string | null} Null after the last page. */
  #cursor = "";
  /** @type {Promise<void> | null} */
  #request = null;
  #abort = new AbortController();
  #connection;
  #spec;

  /** @param {import("../connection.js").Connection} connection @param {SearchSpec<Item, Row>} spec */
  constructor(connection, spec) {
    this.#connection = connection;
    this.#spec = spec;
  }

  /** The rows so far, without a last one that the next page may change. */
  get rows() {
    return this.#rows.slice(0, Math.min(this.#rows.length - (this.#cursor === null ? 0 : 1), this.#spec.rowsMax));
  }

  /** Whether the search has more rows than it may return. */
  get isCut() {
    return this.#rows.length > this.#spec.rowsMax;
  }

  get isFinished() {
    return this.#cursor === null || this.isCut;
  }

  /** Also aborts the request, and thereby the node's work. */
  cancel() {
    this.#abort.abort();
  }

  /** Requests pages until there are `count` rows, or no more. After a failure, it can be called again. @param {number} count */
  async load(count, onPage = () => {}) {
    while (!this.isFinished && this.#rows.length <= count) {
      await (this.#request ??= this.#readPage().finally(() => (this.#request = null)));
      onPage();
    }
  }

  async #readPage() {
    const { path, query, body, add } = this.#spec;
    const given = Object.entries({ ...query, limit: PAGE_ITEMS, cursor: this.#cursor ?? "" }).filter(([, value]) => value !== "");
    const target = `/nomad/v1/history/${path}?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}`;
    /** @type {SearchPage<Item>} */
    const { items, next } = await this.#connection.request(target, { method: body ? "POST" : "GET", body, signal: this.#abort.signal });
    for (const item of items) add(this.#rows, item);
    this.#cursor = next;
  }
}

/** Returns the first prefix whose history the viewer may read, and offers all as suggestions. @param {import("../session.js").Session} session */
export async function recordedPrefix(session) {
  /** @type {{items: HistoryRule[]}} */
  const { items } = await session.connection.request("/nomad/v1/history/rules");
  render("recorded", ...items.map(({ subjects }) => Object.assign(element("option", ""), { value: subjects })));
  if (!items[0]) throw new Error("No history rule records objects that you may see. An admin can create one under Triggers, with Record history.");
  return items[0].subjects;
}
