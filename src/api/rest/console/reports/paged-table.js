// Shows the rows of a search a page at a time, and saves all of them as CSV.

import { remember } from "../address.js";
import { reasonOf } from "../connection.js";
import { byId, onClick, render, setShown, showText, table } from "../dom.js";
import { counted, formatCount } from "../format.js";
import { saveCsv } from "./csv.js";

const PAGE_ROWS = 100;

/**
 * @template Row
 * @typedef {object} RowFormat
 * @property {string} noun
 * @property {string} ifEmpty
 * @property {string} ifCut How to get the rows beyond the limit.
 * @property {(row: Row) => Record<string, Node | string>} cells
 * @property {(rows: Row[]) => string} summary
 * @property {(row: Row) => import("./csv.js").CsvRow} csvCells
 * @property {string[]} fileName
 */

/** @template Item, Row @typedef {{search: import("./search.js").Search<Item, Row>, format: RowFormat<Row>}} Source */

/** @template Row @typedef {(a: Row, b: Row) => number} Order */

/** @template Item, Row */
export class PagedTable {
  /** @type {Source<Item, Row> | null} */
  #source = null;
  /** @type {Order<Row> | undefined} */
  #order;
  #offset = 0;
  #id;

  /** @param {string} id the start of its elements' ids */
  constructor(id) {
    this.#id = id;
    onClick(`${id}-previous`, () => this.#turn(Math.max(this.#offset - PAGE_ROWS, 0)));
    onClick(`${id}-next`, () => this.#turn(this.#offset + PAGE_ROWS));
    onClick(`${id}-csv`, () => this.#save());
  }

  /** @param {Source<Item, Row>} source @param {{page: string, order?: Order<Row>}} start `page` is that of the address */
  open(source, start) {
    this.close();
    this.#source = source;
    return this.arrange(start);
  }

  close() {
    this.#source?.search.cancel();
    this.#source = null;
    this.#offset = 0;
    for (const part of ["rows", "note", "error"]) render(`${this.#id}-${part}`);
    setShown(`${this.#id}-pager`, false);
    this.#enable({ csv: false });
  }

  /** Any order but that of the search needs all rows. @param {{page: string, order?: Order<Row>}} arrangement */
  arrange({ page, order }) {
    if (order !== this.#order) render(`${this.#id}-rows`);
    this.#order = order;
    return this.#show(Math.max(Number.parseInt(page) - 1 || 0, 0) * PAGE_ROWS);
  }

  /** @param {Record<string, boolean>} buttons */
  #enable(buttons) {
    for (const [name, isEnabled] of Object.entries(buttons)) byId(`${this.#id}-${name}`, HTMLButtonElement).disabled = !isEnabled;
  }

  /** Returns the rows in order once there are `count`; null after a failure, or if the table has changed meanwhile. @param {number} count */
  async #load(count) {
    const source = this.#source, order = this.#order;
    if (!source) return null;
    const { search, format } = source, isCurrent = () => source === this.#source && order === this.#order;
    showText(`${this.#id}-error`, "");
    showText(`${this.#id}-note`, "Loading…");
    try {
      await search.load(order ? Infinity : count, () => void (isCurrent() && showText(`${this.#id}-note`, `Loading… ${counted(search.rows.length, format.noun)} so far`)));
    } catch (error) {
      if (!isCurrent()) return null;
      showText(`${this.#id}-error`, reasonOf(error));
      showText(`${this.#id}-note`, "");
      return null;
    }
    return isCurrent() ? { ...source, rows: order ? search.rows.sort(order) : search.rows } : null;
  }

  /** @param {number} offset */
  #turn(offset) {
    remember({ page: offset > 0 ? `${offset / PAGE_ROWS + 1}` : "" });
    return this.#show(offset);
  }

  /** Shows the last page instead of one beyond it. @param {number} wanted */
  async #show(wanted) {
    // One more tells whether there is a next page.
    const loaded = await this.#load(wanted + PAGE_ROWS + 1);
    if (!loaded) return;
    const { search, format, rows } = loaded, offset = Math.min(wanted, Math.max(Math.ceil(rows.length / PAGE_ROWS) - 1, 0) * PAGE_ROWS);
    const shown = rows.slice(offset, offset + PAGE_ROWS);
    this.#offset = offset;
    const part = rows.length > PAGE_ROWS ? `${formatCount(offset + 1)} to ${formatCount(offset + shown.length)} of ` : "";
    const whole = `${search.isCut ? "the first " : search.isFinished ? "" : "at least "}${counted(rows.length, format.noun)}`;
    const summary = search.isCut ? `. ${format.ifCut}` : search.isFinished ? format.summary(rows) : "";
    showText(`${this.#id}-note`, rows.length > 0 ? part + whole + summary : "");
    render(`${this.#id}-rows`, table(shown.map(format.cells), format.ifEmpty));
    setShown(`${this.#id}-pager`, rows.length > 0);
    this.#enable({ previous: offset > 0, next: rows.length > offset + PAGE_ROWS, csv: rows.length > 0 });
  }

  async #save() {
    const source = this.#source;
    this.#enable({ csv: false });
    const loaded = await this.#load(Infinity);
    if (source === this.#source) this.#enable({ csv: true });
    if (!loaded) return;
    const { search, format, rows } = loaded;
    saveCsv([...format.fileName, ...search.isCut ? ["incomplete"] : []], rows.map(format.csvCells));
    await this.#show(this.#offset);
  }
}
