// Who was here: the past visits to a fence, or to an area that the viewer draws.

import { NO_VISITORS, parameter, remember, showDay } from "../address.js";
import { actionButton, attempt, byId, input, onAction, onClick, onSubmit, reveal, setShown, showText } from "../dom.js";
import { counted, formatClock, formatDate, formatSpan, formatTime, parsePrefix } from "../format.js";
import { csvTime } from "../reports/csv.js";
import { PagedTable } from "../reports/paged-table.js";
import { Search, recordedPrefix } from "../reports/search.js";

const VISITS_MAX = 100_000;
const HINTS = {
  polygon: "Click the corners of an area, then search. Drag a corner to move it.",
  circle: "Click the centre, then the border, then search.",
};

/** @type {import("../reports/paged-table.js").RowFormat<Visit>} */
const FORMAT = {
  noun: "visit",
  ifEmpty: "Nobody with this prefix was here in this time.",
  ifCut: "For the others, choose a shorter time or a longer prefix.",
  summary: (rows) => ` by ${counted(new Set(rows.map(({ id }) => id)).size, "object")}`,
  cells: ({ id, start, end, cutAtStart, cutAtEnd }) => ({
    Object: actionButton(id, { name: "day", value: JSON.stringify({ id, day: formatDate(start) }), className: "link" }),
    Arrived: `${cutAtStart ? "by " : ""}${formatTime(start).slice(0, -3)}`,
    Stayed: `${cutAtStart || cutAtEnd ? "at least " : ""}${formatSpan(end - start)}`,
  }),
  fileName: ["visits"],
  csvCells: ({ id, start, end, cutAtStart, cutAtEnd }) => ({ id, start: csvTime(start), end: csvTime(end), duration_s: (end - start) / 1000, cut_at_start: cutAtStart, cut_at_end: cutAtEnd }),
};

/** @typedef {typeof NO_VISITORS} Question `who` is the prefix, and is empty without a search. `area` is `FenceEditor.numbers`. */

export const questionInAddress = () => /** @type {Question} */ (Object.fromEntries(Object.keys(NO_VISITORS).map((name) => [name, parameter(name)])));

/** The address has an instant, since its reader may be in another time zone. @type {(local: string) => string} */
const instantOf = (local) => local && new Date(local).toISOString().replace(":00.000", "");
/** @type {(instant: string) => string} */
const localOf = (instant) => Date.parse(instant) ? `${formatDate(Date.parse(instant))}T${formatClock(Date.parse(instant))}` : "";

export class Visitors {
  /** @type {PagedTable<Visit, Visit>} */
  #table = new PagedTable("visitors");
  /** Empty for a drawn area. */
  #fenceId = "";
  /** Counts the changes of the question, so that a search can tell that it is obsolete. */
  #closes = 0;
  /** The question whose result the table has. */
  #asked = NO_VISITORS;
  #map;

  /** @param {import("./page.js").MapPage} map */
  constructor(map) {
    this.#map = map;
    onClick("visitors-close", () => this.close());
    for (const kind of /** @type {const} */ (["polygon", "circle"])) onClick(`visitors-${kind}`, () => this.openDrawing(kind));
    onSubmit("visitors-form", () => void attempt("visitors-error", () => this.#search()));
    byId("visitors-form", HTMLElement).addEventListener("input", () => this.#clear());
    map.fence.onChange = () => this.#asked.area && this.#clear();
    onAction("visitors-rows", "day", (value) => {
      const { id, day } = JSON.parse(value);
      showDay(id, day);
    });
  }

  /** @param {"polygon" | "circle"} kind */
  openDrawing(kind) {
    this.#open("", HINTS[kind]);
    this.#map.fence.beginOutline(kind);
    void attempt("visitors-error", () => this.#suggestPrefix());
  }

  /** @param {string} id */
  openFence(id) {
    this.#open(id, `Who was in ${id}?`);
    const closes = this.#closes;
    void attempt("visitors-error", async () => {
      await this.#suggestPrefix();
      if (closes === this.#closes) await this.#search();
    });
  }

  close() {
    if (!byId("visitors", HTMLElement).hidden && !this.#fenceId) this.#map.fence.close();
    this.#clear();
    setShown("visitors", false);
  }

  /** Shows the search that an address has. @param {Question} question */
  restore(question) {
    const { who, fence, area, since, until, page } = question, numbers = area.split(",").map(Number);
    if (JSON.stringify({ ...question, page: "" }) === JSON.stringify(this.#asked)) return;
    if (!who) return this.close();
    const kind = numbers.length === 3 ? "circle" : "polygon";
    input("visitors-prefix").value = who;
    input("visitors-from").value = localOf(since);
    input("visitors-to").value = localOf(until);
    this.#open(fence, fence ? `Who was in ${fence}?` : HINTS[kind]);
    if (!fence) this.#map.fence.beginOutline(kind, numbers.every(Number.isFinite) ? numbers : []);
    void attempt("visitors-error", () => this.#search(page));
  }

  /** Removes the result, which answers another question than the card now asks. */
  #clear() {
    this.#closes++;
    this.#table.close();
    if (this.#asked !== NO_VISITORS) remember(NO_VISITORS);
    this.#asked = NO_VISITORS;
  }

  /** @param {string} fenceId @param {string} hint */
  #open(fenceId, hint) {
    this.close();
    this.#fenceId = fenceId;
    input("visitors-from").value ||= `${formatDate(Date.now())}T00:00`;
    showText("visitors-hint", hint);
    setShown("visitors-shapes", !fenceId);
    reveal("visitors");
  }

  async #suggestPrefix() {
    if (input("visitors-prefix").value) return;
    const prefix = await recordedPrefix(this.#map.session);
    input("visitors-prefix").value ||= prefix;
  }

  async #search(page = "") {
    this.#clear();
    const { session, fence } = this.#map, who = parsePrefix(input("visitors-prefix").value);
    const since = instantOf(input("visitors-from").value), until = instantOf(input("visitors-to").value), from = Date.parse(since);
    const query = { prefix: who, from, to: Date.parse(until) || "" };
    const body = this.#fenceId ? { geofence: this.#fenceId } : { geojson: fence.feature() };
    this.#asked = { who, fence: this.#fenceId, area: this.#fenceId ? "" : fence.numbers.join(), since, until, page: "" };
    remember({ ...this.#asked, page });
    /** @type {Search<Visit, Visit>} */
    const search = new Search(session.connection, { path: "visits", query, body, rowsMax: VISITS_MAX, add: (rows, visit) => rows.push(visit) });
    await this.#table.open({ search, format: { ...FORMAT, fileName: ["visits", this.#fenceId, formatDate(from)] } }, { page });
    byId("visitors", HTMLElement).scrollIntoView({ block: "nearest" });
  }
}
