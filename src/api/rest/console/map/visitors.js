// Who was here: the past visits to a fence, or to an area that the viewer draws.

import { showDay } from "../address.js";
import { actionButton, attempt, byId, input, onAction, onClick, onSubmit, reveal, setShown, showText } from "../dom.js";
import { counted, formatDate, formatSpan, formatTime } from "../format.js";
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

export class Visitors {
  /** @type {PagedTable<Visit, Visit>} */
  #table = new PagedTable("visitors");
  /** Empty for a drawn area. */
  #fenceId = "";
  /** Counts the times that the card was closed, so that a search can tell that it is obsolete. */
  #closes = 0;
  #map;

  /** @param {import("./page.js").MapPage} map */
  constructor(map) {
    this.#map = map;
    onClick("visitors-close", () => this.close());
    for (const kind of /** @type {const} */ (["polygon", "circle"])) onClick(`visitors-${kind}`, () => this.openDrawing(kind));
    onSubmit("visitors-form", () => void attempt("visitors-error", () => this.#search()));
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
    this.#closes++;
    this.#table.close();
    setShown("visitors", false);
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

  async #search() {
    const { session, fence } = this.#map, from = Date.parse(input("visitors-from").value);
    const query = { prefix: input("visitors-prefix").value, from, to: Date.parse(input("visitors-to").value) || "" };
    const body = this.#fenceId ? { geofence: this.#fenceId } : { geojson: fence.feature() };
    /** @type {Search<Visit, Visit>} */
    const search = new Search(session.connection, { path: "visits", query, body, rowsMax: VISITS_MAX, add: (rows, visit) => rows.push(visit) });
    await this.#table.open({ search, format: { ...FORMAT, fileName: ["visits", this.#fenceId, formatDate(from)] } });
    byId("visitors", HTMLElement).scrollIntoView({ block: "nearest" });
  }
}
