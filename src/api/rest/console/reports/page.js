// The reports of one day: the fleet's table, or one vehicle's trips and stops.

import { navigate, parameter } from "../address.js";
import { reasonOf } from "../connection.js";
import { byId, input, onClick, onSubmit, setShown, showText } from "../dom.js";
import { formatDate, parsePrefix, prefixOf } from "../format.js";
import { isEarth } from "../geometry.js";
import { VehicleDay } from "./day.js";
import { FleetTable } from "./fleet.js";
import { recordedPrefix } from "./search.js";
import { rangeOfDay } from "./totals.js";

/** The address's parameter for each field. */
const FIELDS = { day: "report-day", fleet: "report-prefix", vehicle: "report-vehicle", stop: "report-stop", radius: "report-radius" };

/** @typedef {{day: string, query: TimeRange & {stopMs: number | string, stopRadius: string}}} Report */

export class ReportsPage {
  /** What the fleet's table has loaded. It stays while the viewer looks at one vehicle. */
  #loaded = "";
  /** The prefix that the table had last. */
  #prefix = "";
  /** Counts the calls of `show`, so that an earlier one can tell that it is obsolete. */
  #shows = 0;
  #session;
  #fleet;
  #day;

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    this.#fleet = new FleetTable(session);
    this.#day = new VehicleDay(session);
    const onEarth = isEarth(session.space);
    showText("report-radius-name", onEarth ? "Within, in metres" : "Within a radius of");
    Object.assign(input("report-radius"), { placeholder: onEarth ? "50" : "required", required: !onEarth });
    onSubmit("report-form", () => {
      this.#closeFleet();
      const fields = Object.fromEntries(Object.entries(FIELDS).map(([name, id]) => [name, input(id).value.trim()])), { vehicle = "", fleet = "" } = fields;
      const subject = vehicle.endsWith("*") ? { vehicle: "", fleet: parsePrefix(vehicle) } : { vehicle, fleet: parsePrefix(fleet) };
      navigate({ ...fields, ...subject, trip: "", page: "" });
    });
    // The table stays while the viewer copies an id from it.
    byId("report-form", HTMLElement).addEventListener("input", ({ target }) => target !== input("report-vehicle") && this.#showNotice("Click Show for the new report."));
    onClick("day-fleet", () => {
      const vehicle = parameter("vehicle"), prefix = parameter("fleet") || this.#prefix;
      navigate({ vehicle: "", trip: "", fleet: prefix && vehicle.startsWith(prefix) ? prefix : prefixOf(vehicle) });
    });
    session.addEventListener("refused", () => this.show(false));
  }

  /** Applies the address. @param {boolean} isShown */
  show(isShown) {
    const show = ++this.#shows;
    this.#day.close();
    if (!isShown) return this.#closeFleet();
    for (const [name, id] of Object.entries(FIELDS)) input(id).value = parameter(name);
    showText("report-notice", "");
    this.#open(show).catch((error) => show === this.#shows && this.#showNotice(reasonOf(error)));
  }

  /** Shows a text instead of any result. @param {string} text */
  #showNotice(text) {
    this.#shows++;
    this.#day.close();
    this.#closeFleet();
    for (const id of ["fleet", "day"]) setShown(id, false);
    showText("report-notice", text);
  }

  #closeFleet() {
    this.#fleet.close();
    this.#loaded = "";
  }

  /** @param {number} show */
  async #open(show) {
    const session = this.#session, vehicle = parameter("vehicle"), day = input("report-day").value = parameter("day") || formatDate(Date.now());
    byId("reports-view", HTMLElement).classList.toggle("page", !vehicle);
    setShown("report-prefix-row", !vehicle);
    setShown("day", vehicle !== "");
    setShown("fleet", !vehicle);
    const denial = session.denial("history", vehicle || undefined);
    if (denial) throw new Error(denial);
    /** @type {Report} */
    const report = { day, query: { ...rangeOfDay(day), stopMs: parameter("stop") && Math.round(60_000 * Number(parameter("stop"))), stopRadius: parameter("radius") } };
    const suggested = vehicle ? "" : await recordedPrefix(session).catch((error) => {
      // The segments of a deleted rule can still be searched.
      if (!parameter("fleet")) throw error;
      return "";
    });
    if (show !== this.#shows) return;
    const prefix = input("report-prefix").value = parameter("fleet") || suggested;
    if (!isEarth(session.space) && !report.query.stopRadius) throw new Error("On a plane, give the radius of a stop, in the world's units.");
    if (vehicle) return this.#day.open(vehicle, report);
    const wanted = JSON.stringify({ prefix, report });
    if (wanted !== this.#loaded) this.#fleet.open(prefix, report);
    else this.#fleet.arrange();
    this.#loaded = wanted;
    this.#prefix = prefix;
  }
}
