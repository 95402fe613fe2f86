// The fleet's table: each vehicle's totals of one day.

import { navigate, parameter, remember } from "../address.js";
import { actionButton, byId, onAction, showText } from "../dom.js";
import { formatCount, formatSpan } from "../format.js";
import { formatDistance, formatSpeed, isEarth } from "../geometry.js";
import { csvNumber } from "./csv.js";
import { PagedTable } from "./paged-table.js";
import { Search } from "./search.js";
import { straightRemark } from "./totals.js";

const VEHICLES_MAX = 20_000;

/** @typedef {TripTotal} Totals */

/** By their names in the address. @type {Map<string, import("./paged-table.js").Order<Totals>>} */
const ORDERS = new Map(/** @type {const} */ ([["distance", "distance"], ["drivingMs", "tripMs"], ["stops", "stops"]]).map(([name, key]) => [name, (a, b) => b[key] - a[key]]));

/** @type {(rows: Totals[], key: "distance" | "straightDistance") => number} */
const sumOf = (rows, key) => rows.reduce((sum, row) => sum + row[key], 0);

export class FleetTable {
  /** @type {PagedTable<Totals, Totals>} */
  #table = new PagedTable("fleet");
  #select = byId("fleet-order", HTMLSelectElement);
  #session;

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    this.#select.addEventListener("change", () => {
      remember({ order: this.#select.value, page: "" });
      this.arrange();
    });
    onAction("fleet-rows", "vehicle", (vehicle) => navigate({ vehicle, trip: "" }));
  }

  close() {
    this.#table.close();
  }

  /** Applies the address's order and page. */
  arrange() {
    void this.#table.arrange(this.#arrangement());
  }

  #arrangement() {
    const order = ORDERS.get(parameter("order"));
    this.#select.value = order ? parameter("order") : "";
    return { order, page: parameter("page") };
  }

  /** @param {string} prefix @param {import("./page.js").Report} report */
  open(prefix, { day, query }) {
    const { connection, space } = this.#session, onEarth = isEarth(space);
    showText("fleet-title", `${prefix}* on ${day}, ${Intl.DateTimeFormat().resolvedOptions().timeZone}`);
    /** @type {Search<Totals, Totals>} */
    const search = new Search(connection, { path: "trips/totals", query: { ...query, prefix }, rowsMax: VEHICLES_MAX, add: (rows, total) => rows.push(total) });
    /** @type {import("./paged-table.js").RowFormat<Totals>} */
    const format = {
      noun: "vehicle",
      ifEmpty: "No vehicle with this prefix has a trip or a stop on this day.",
      ifCut: "For the others, give a longer prefix, or use nomad history trips.",
      summary: (rows) => `, which drove ${formatDistance(space, sumOf(rows, "distance"))} in all${straightRemark(space, sumOf(rows, "straightDistance"))}`,
      cells: ({ id, distance, straightDistance, tripMs, stops, stopMs, gapMs, maxSpeed }) => ({
        "Vehicle": actionButton(id, { name: "vehicle", value: id, className: "link" }),
        "Distance": formatDistance(space, distance),
        "Straight line": straightDistance > 0 ? formatDistance(space, straightDistance) : "",
        "Driving": formatSpan(tripMs),
        "Stops": formatCount(stops),
        "Stopped": formatSpan(stopMs),
        "Top speed": formatSpeed(space, maxSpeed),
        "Gaps": gapMs > 0 ? formatSpan(gapMs) : "",
      }),
      fileName: ["fleet", prefix, day],
      csvCells: ({ id, distance, straightDistance, tripMs, trips, stops, stopMs, gapMs, maxSpeed }) => ({
        id,
        day,
        [onEarth ? "distance_m" : "distance"]: csvNumber(distance),
        driving_s: tripMs / 1000,
        trips,
        stops,
        stopped_s: stopMs / 1000,
        gaps_s: gapMs / 1000,
        [onEarth ? "max_speed_m_s" : "max_speed"]: csvNumber(maxSpeed),
        [onEarth ? "straight_distance_m" : "straight_distance"]: csvNumber(straightDistance),
      }),
    };
    void this.#table.open({ search, format }, this.#arrangement());
  }
}
