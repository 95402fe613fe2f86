// Shows an object's history as a line, and replays it with a slider.

import { nodeTime } from "../clock.js";
import { reasonOf } from "../connection.js";
import { byId, input, onClick, reveal, setShown, showText } from "../dom.js";
import { counted, formatTime } from "../format.js";
import { continuous, formatPoint } from "../geometry.js";

const POSITIONS_MAX = 20_000;
/** A replay of the whole track has this many frames. */
const REPLAY_FRAMES = 300;
const FRAME_MS = 40;

export class Track {
  /** @type {Sketch} */
  sketch = {};
  #id = "";
  /** @type {(Point & {time: number})[]} */
  #positions = [];
  /** @type {Point[]} The same, without jumps at the antimeridian. */
  #line = [];
  #summary = "";
  /** Counts the loads, so that an earlier one can tell that it is obsolete. */
  #loads = 0;
  #timer = 0;
  #slider = input("track-time");
  #map;

  /** @param {import("./page.js").MapPage} map */
  constructor(map) {
    this.#map = map;
    this.#slider.max = `${REPLAY_FRAMES}`;
    for (const id of ["track-period", "track-end"]) byId(id, HTMLElement).addEventListener("change", () => this.open(this.#id));
    onClick("track-play", () => this.#setPlaying(this.#timer === 0));
    this.#slider.addEventListener("input", () => {
      this.#setPlaying(false);
      this.#showTime();
    });
  }

  close() {
    this.#loads++;
    this.#positions = [];
    this.sketch = {};
    this.#setPlaying(false);
    setShown("track", false);
  }

  /** @param {string} id */
  async open(id) {
    this.close();
    this.#id = id;
    showText("track-note", "Loading…");
    reveal("track");
    const load = this.#loads, page = await this.#read(id).catch(reasonOf);
    if (load !== this.#loads) return;
    if (typeof page === "string") return showText("track-note", page);
    const { items, next, dropped } = page;
    if (items.length === 0) return showText("track-note", "No position was recorded in this time.");
    this.#positions = items;
    this.#line = continuous(this.#map.view.world, items);
    this.#summary = `${next === null ? "" : "only the first "}${counted(items.length, "position")}${dropped > 0 ? `; ${dropped} were dropped at a limit` : ""}.`;
    this.#slider.valueAsNumber = REPLAY_FRAMES;
    this.#map.bringIntoView(this.#line);
    this.#showTime();
    reveal("track");
  }

  /** @param {string} id */
  async #read(id) {
    const end = Date.parse(input("track-end").value), periodMs = Number(byId("track-period", HTMLSelectElement).value) * 3_600_000;
    /** @type {HistoryPage} */
    let track = { items: [], next: (end || nodeTime()) - periodMs, dropped: 0 };
    while (track.next !== null && track.items.length < POSITIONS_MAX) {
      /** @type {HistoryPage} */
      const page = await this.#map.session.connection.request(`/nomad/v1/history?id=${encodeURIComponent(id)}&from=${track.next}${end ? `&to=${end}` : ""}`);
      track = { ...page, items: track.items.concat(page.items) };
    }
    return track;
  }

  /** @param {boolean} isPlaying */
  #setPlaying(isPlaying) {
    clearInterval(this.#timer);
    if (isPlaying && this.#slider.valueAsNumber === REPLAY_FRAMES) this.#slider.valueAsNumber = 0;
    this.#timer = isPlaying ? setInterval(() => this.#advance(), FRAME_MS) : 0;
    showText("track-play", isPlaying ? "Stop" : "Play");
  }

  #advance() {
    this.#slider.stepUp();
    if (this.#slider.valueAsNumber === REPLAY_FRAMES) this.#setPlaying(false);
    this.#showTime();
  }

  /** Marks the last position that was reported at the slider's time. */
  #showTime() {
    const start = this.#positions[0]?.time ?? 0, end = this.#positions.at(-1)?.time ?? 0;
    const time = start + (end - start) * this.#slider.valueAsNumber / REPLAY_FRAMES;
    const position = this.#positions.findLast((reported) => reported.time <= time);
    if (!position) return;
    const label = this.#slider.ariaValueText = formatTime(position.time);
    this.sketch = { lines: [this.#line], handles: [position], active: position, label };
    showText("track-note", `${label} at ${formatPoint(this.#map.view.world, position)}, of ${this.#summary}`);
    this.#map.refresh();
  }
}
