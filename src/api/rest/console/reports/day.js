// One vehicle's day: the timeline of its trips and stops, their map, and the chart of its speed.

import { parameter, remember } from "../address.js";
import { reasonOf } from "../connection.js";
import { actionButton, byId, element, onAction, onClick, render, showText } from "../dom.js";
import { counted, formatClock, formatCount, formatSpan } from "../format.js";
import { boxIn, continuous, formatDistance, formatPoint, formatSpeed, isEarth } from "../geometry.js";
import { SketchMap } from "../map/sketch-map.js";
import { csvNumber, csvTime, saveCsv } from "./csv.js";
import { partsOf } from "./route.js";
import { Search } from "./search.js";
import { SpeedChart } from "./speed-chart.js";
import { straightRemark } from "./totals.js";

const PARTS_MAX = 1000;
/** More than a position a second for 25 hours. */
const POSITIONS_MAX = 100_000;
/** The map leaves out positions evenly to stay near this number. */
const DRAWN_POSITIONS_MAX = 10_000;
/** The node's defaults on Earth. */
const STOP_RADIUS_M = 50;
const ACCURACY_MAX_M = 100;

/** @typedef {import("./route.js").Part} Part */

export class VehicleDay {
  /** @type {Part[]} */
  #parts = [];
  /** @type {Part | undefined} */
  #selected;
  /** @type {import("./route.js").Step | undefined} The one under the pointer in the chart. */
  #pointed;
  /** @type {import("../map/sketch-map.js").Drawing} */
  #drawing = { lines: [], pins: [] };
  #isFitted = true;
  #day = "";
  #dayEnd = 0;
  #abort = new AbortController();
  #session;
  #map;
  #chart;

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    this.#map = new SketchMap("day-", session, { drawing: () => this.#frame(), onGesture: () => (this.#isFitted = false), onFit: () => this.#choose(undefined) });
    this.#chart = new SpeedChart(session.space, (step) => {
      this.#pointed = step;
      this.#map.redraw();
    });
    onClick("day-csv", () => this.#save());
    onAction("timeline", "part", (index) => this.#choose(this.#parts[Number(index)] === this.#selected ? undefined : this.#parts[Number(index)]));
  }

  close() {
    this.#abort.abort();
    this.#parts = [];
    this.#select(undefined);
    showText("day-map-error", "");
  }

  /** @param {string} id @param {import("./page.js").Report} report */
  async open(id, { day, query }) {
    this.close();
    const { connection, space } = this.#session, { signal } = this.#abort = new AbortController();
    this.#day = day;
    this.#dayEnd = query.to;
    showText("day-title", id);
    showText("day-note", "Loading…");
    /** @type {Search<Trip, Trip>} */
    const search = new Search(connection, { path: "trips", query: { ...query, id }, rowsMax: PARTS_MAX, add: (rows, item) => rows.push(item) });
    /** @type {Search<TripTotal, TripTotal>} */
    const totals = new Search(connection, { path: "trips/totals", query: { ...query, id }, rowsMax: 1, add: (rows, total) => rows.push(total) });
    signal.addEventListener("abort", () => [search, totals].forEach((it) => it.cancel()));
    try {
      await search.load(Infinity);
      await totals.load(Infinity);
      // Read second, the positions cover all trips.
      const { fixes, isCut } = await this.#readFixes(id, query, signal);
      if (signal.aborted) return;
      const tolerances = { world: space, stopRadius: Number(query.stopRadius) || STOP_RADIUS_M, accuracyMax: isEarth(space) ? ACCURACY_MAX_M : Infinity };
      this.#parts = partsOf(search.rows, fixes, tolerances);
      showText("day-note", this.#summary(totals.rows[0], fixes.length));
      showText("day-map-error", [
        search.isCut ? `These are only the first ${formatCount(PARTS_MAX)} trips and stops. Choose a longer time for a stop.` : "",
        isCut ? `After the first ${formatCount(fixes.length)} positions, a trip is a straight line at its mean speed.` : "",
      ].join(" ").trim());
      this.#select(this.#parts.find(({ start }) => `${start}` === parameter("trip")));
      document.querySelector("#timeline [aria-pressed=true]")?.scrollIntoView({ block: "nearest" });
    } catch (error) {
      if (signal.aborted) return;
      showText("day-note", "");
      showText("day-map-error", reasonOf(error));
    }
  }

  /** Returns the positions before the range's end. @param {string} id @param {TimeRange} range @param {AbortSignal} signal */
  async #readFixes(id, { from, to }, signal) {
    /** @type {HistoryPage} */
    let track = { items: [], next: from, dropped: 0 };
    while (track.next !== null && track.items.length < POSITIONS_MAX) {
      /** @type {HistoryPage} */
      const page = await this.#session.connection.request(`/nomad/v1/history?id=${encodeURIComponent(id)}&from=${track.next}&to=${to - 1}`, { signal });
      track = { ...page, items: track.items.concat(page.items) };
    }
    return { fixes: track.items, isCut: track.next !== null };
  }

  /** @param {TripTotal | undefined} total @param {number} positionCount */
  #summary(total, positionCount) {
    if (!total) return `No trip and no stop on ${this.#day}, which has ${counted(positionCount, "position")}.`;
    const { space } = this.#session, { distance, straightDistance, tripMs, gapMs, trips, stops } = total, [first] = this.#parts;
    const length = formatDistance(space, distance) + straightRemark(space, straightDistance);
    const time = formatSpan(tripMs) + (gapMs > 0 ? `, and ${formatSpan(gapMs)} without reports` : "");
    const continued = first?.cutAtStart && first.kind !== "gap" ? ` The first ${first.kind} began on an earlier day, and counts there.` : "";
    return `${length} in ${time}: ${counted(trips, "trip")} and ${counted(stops, "stop")}.${continued}`;
  }

  /** @param {Part | undefined} part */
  #choose(part) {
    remember({ trip: `${part?.start ?? ""}` });
    this.#select(part);
  }

  /** Shows one part in the map and the chart, or all. @param {Part | undefined} selected */
  #select(selected) {
    this.#selected = selected;
    this.#pointed = undefined;
    this.#isFitted = true;
    const stops = this.#parts.filter(({ kind }) => kind === "stop");
    render("timeline", ...this.#parts.map((part, index) => this.#entry(part, index, stops.indexOf(part) + 1)));
    byId("day-csv", HTMLButtonElement).disabled = this.#parts.length === 0;
    this.#drawing = this.#draw(stops);
    this.#chart.show(selected?.kind === "trip" ? [selected] : this.#parts);
    this.#map.redraw();
  }

  /** @param {Part} part @param {number} index @param {number} stopNumber */
  #entry(part, index, stopNumber) {
    const { space } = this.#session, { kind, start, end, first, distance, straightDistance, maxSpeed } = part;
    const { title, detail } = {
      trip: { title: `Trip of ${formatDistance(space, distance)}`, detail: `up to ${formatSpeed(space, maxSpeed)}${straightRemark(space, straightDistance)}` },
      stop: { title: `Stop ${stopNumber}`, detail: formatPoint(space, first) },
      gap: { title: "No reports", detail: `${formatDistance(space, distance)} as a straight line` },
    }[kind];
    const button = actionButton("", { name: "part", value: `${index}`, className: kind });
    button.ariaPressed = String(part === this.#selected);
    const times = `${formatClock(start)}–${end === this.#dayEnd ? "24:00" : formatClock(end)}`;
    button.append(element("time", "", times), " ", element("strong", "", title), " ", element("span", "soft", formatSpan(end - start)), " ", element("span", "soft", detail));
    return element("li", "", button);
  }

  /** @param {Part[]} stops @returns {import("../map/sketch-map.js").Drawing} */
  #draw(stops) {
    const selected = this.#selected, stride = Math.ceil(this.#parts.reduce((sum, { fixes }) => sum + fixes.length, 0) / DRAWN_POSITIONS_MAX);
    /** @type {(parts: Part[]) => Part[]} */
    const selectedLast = (parts) => parts.toSorted((a, b) => Number(a === selected) - Number(b === selected));
    return {
      lines: selectedLast(this.#parts.filter(({ kind }) => kind !== "stop")).map((part) => ({
        points: continuous(this.#session.space, part.fixes.filter((_, index) => index % stride === 0 || index === part.fixes.length - 1)),
        colour: part === selected || (!selected && part.kind === "trip") ? "link" : "soft",
        width: part === selected ? 4 : selected ? 1 : 2.5,
        isDashed: part.kind === "gap",
      })),
      // Of several stops at one place, the label names the first.
      pins: selectedLast(stops.toReversed()).map((stop) => ({ at: stop.first, colour: stop === selected ? "link" : "text", radius: stop === selected ? 8 : 5, label: `${stops.indexOf(stop) + 1}` })),
    };
  }

  /** @returns {import("../map/sketch-map.js").Drawing} */
  #frame() {
    const { space } = this.#session, { lines, pins } = this.#drawing, step = this.#pointed;
    if (this.#isFitted && this.#parts.length > 0) {
      const all = [...lines.flatMap(({ points }) => points), ...pins.map(({ at }) => at)];
      const shown = !this.#selected ? all : this.#selected.kind === "stop" ? [this.#selected.first] : lines.at(-1)?.points ?? all;
      this.#map.view.fit(boxIn(space, shown));
    }
    return { lines, pins: step ? [...pins, { at: step.at, colour: "alert", radius: 6, label: `${formatClock(step.from)}, ${formatSpeed(space, step.speed)}` }] : pins };
  }

  #save() {
    const onEarth = isEarth(this.#session.space), [x, y] = onEarth ? ["lon", "lat"] : ["x", "y"];
    saveCsv(["trips", this.#parts[0]?.id ?? "", this.#day], this.#parts.map(({ id, kind, start, end, first, last, distance, maxSpeed, straightDistance, cutAtStart, cutAtEnd }) => ({
      id,
      kind,
      start: csvTime(start),
      end: csvTime(end),
      duration_s: (end - start) / 1000,
      [onEarth ? "distance_m" : "distance"]: csvNumber(distance),
      [onEarth ? "max_speed_m_s" : "max_speed"]: csvNumber(maxSpeed),
      [`first_${x}`]: first.x,
      [`first_${y}`]: first.y,
      [`last_${x}`]: last.x,
      [`last_${y}`]: last.y,
      [onEarth ? "straight_distance_m" : "straight_distance"]: csvNumber(straightDistance),
      cut_at_start: cutAtStart,
      cut_at_end: cutAtEnd,
    })));
  }
}
