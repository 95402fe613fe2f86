// The fleet's table: each vehicle's totals of one day.

import { navigate } from "../address.js";
import { actionButton, byId, onAction, showText } from "../dom.js";
import { formatCount, formatSpan } from "../format.js";
import { formatDistance, formatSpeed, isEarth } from "../geometry.js";
import { csvNumber } from "./csv.js";
import { PagedTable } from "./paged-table.js";
import { Search } from "./search.js";
import { addToTotals } from "./totals.js";

const VEHICLES_MAX = 20_000;

/** @typedef {import("./totals.js").Totals} Totals */

export class FleetTable {
  /** @type {PagedTable<Trip, Totals>} */
  #table = new PagedTable("fleet");
  #session;

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    const select = byId("fleet-order", HTMLSelectElement);
    select.value = "";
    select.addEventListener("change", () => {
      const key = /** @type {"" | "distance" | "drivingMs" | "stops"} */ (select.value);
      void this.#table.sort(key ? (a, b) => b[key] - a[key] : null);
    });
    onAction("fleet-rows", "vehicle", (vehicle) => navigate({ vehicle }));
  }

  close() {
    this.#table.close();
  }

  /** @param {string} prefix @param {import("./page.js").Report} report */
  open(prefix, { day, query }) {
    const { connection, space } = this.#session, onEarth = isEarth(space);
    showText("fleet-title", `${prefix}* on ${day}, ${Intl.DateTimeFormat().resolvedOptions().timeZone}`);
    const search = new Search(connection, { path: "trips", query: { ...query, prefix }, rowsMax: VEHICLES_MAX, add: addToTotals });
    /** @type {import("./paged-table.js").RowFormat<Totals>} */
    const format = {
      noun: "vehicle",
      ifEmpty: "No vehicle with this prefix has a trip or a stop on this day.",
      ifCut: "For the others, give a longer prefix, or use nomad history trips.",
      summary: (rows) => `, which drove ${formatDistance(space, rows.reduce((sum, { distance }) => sum + distance, 0))} in all`,
      cells: ({ id, distance, drivingMs, stops, stoppedMs, gapMs, maxSpeed }) => ({
        "Vehicle": actionButton(id, { name: "vehicle", value: id, className: "link" }),
        "Distance": formatDistance(space, distance),
        "Driving": formatSpan(drivingMs),
        "Stops": formatCount(stops),
        "Stopped": formatSpan(stoppedMs),
        "Top speed": formatSpeed(space, maxSpeed),
        "Gaps": gapMs > 0 ? formatSpan(gapMs) : "",
      }),
      fileName: ["fleet", prefix, day],
      csvCells: ({ id, distance, drivingMs, trips, stops, stoppedMs, gapMs, maxSpeed }) => ({
        id,
        day,
        [onEarth ? "distance_m" : "distance"]: csvNumber(distance),
        driving_s: drivingMs / 1000,
        trips,
        stops,
        stopped_s: stoppedMs / 1000,
        gaps_s: gapMs / 1000,
        [onEarth ? "max_speed_m_s" : "max_speed"]: csvNumber(maxSpeed),
      }),
    };
    void this.#table.open({ search, format });
  }
}
