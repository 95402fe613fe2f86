// The details of the selected object, node or group, and what the viewer can do with an object.

import { navigate, remember, showDay } from "../address.js";
import { reasonOf } from "../connection.js";
import { attempt, byId, definitions, onClick, render, restrict, reveal, setShown, showText } from "../dom.js";
import { decodeText } from "../format.js";
import { continuous, distanceIn, formatDistance, formatPoint } from "../geometry.js";
import { cellDetails, nodeDetails, objectDetails, storageDetails } from "./panel.js";
import { SelectedObject } from "./selection.js";
import { outlinesIn, pointsOf } from "./shapes.js";
import { Track } from "./track.js";
import { distance } from "./view.js";

export const HIT_RADIUS_PX = 14;

/** @type {(id: string) => import("../address.js").Changes} */
const traceOf = (id) => ({ view: "traces", object: id, next: "1" });

export class Inspector {
  /** @type {SelectedObject | null} */
  selected = null;
  /** @type {"off" | "pending" | "on"} Whether the view stays centred on the object; pending until it has a position. */
  following = "off";
  /** Whether a click chooses the object's new position. */
  isPlacing = false;
  /** @type {Point | null} Where the viewer would move the object. Only "Move here" writes. */
  #target = null;
  /** The id of a node, or the name of a group. */
  #nodeOrGroup = "";
  /** @type {{put: WatchEvent | null, outlines: Outline[]}} The selected shape, as of an event of its watch. */
  #shape = { put: null, outlines: [] };
  #map;

  /** @param {import("./page.js").MapPage} map @param {import("../objects/editor.js").ObjectEditor} editor */
  constructor(map, editor) {
    this.#map = map;
    this.track = new Track(map);
    /** @type {Record<string, (id: string) => unknown>} */
    const actions = {
      close: () => this.select({}),
      open: (id) => editor.open(id),
      reshape: (id) => map.fence.edit(id).then(() => this.select({})),
      visited: (id) => map.visitors.openFence(id),
      move: () => this.#beginPlacing(),
      "move-here": (id) => this.#move(id),
      "move-cancel": () => this.#endPlacing(),
      replay: (id) => this.track.open(id),
      report: (id) => showDay(id),
      remove: (id) => editor.remove({ id, version: this.selected?.put?.object?.version, positionTime: this.selected?.positionTime }),
    };
    for (const [button, action] of Object.entries(actions)) onClick(button, () => attempt("map-error", async () => action(this.selected?.id ?? "")));
    setShown("trace-next", !map.session.denial("admin"));
    onClick("trace-next", (event) => {
      if (event.ctrlKey || event.metaKey || event.shiftKey) return;
      event.preventDefault();
      navigate(traceOf(this.selected?.id ?? ""));
    });
  }

  /** @param {{id?: string, nodeOrGroup?: string, follows?: boolean}} target */
  select({ id = "", nodeOrGroup = "", follows = false }) {
    const { session, view, refresh } = this.#map;
    this.selected?.stop();
    this.selected = id ? new SelectedObject(id, session.connection, view.world, refresh) : null;
    this.selected?.start();
    this.#nodeOrGroup = nodeOrGroup;
    this.following = follows ? "pending" : "off";
    this.isPlacing = false;
    this.#target = null;
    this.#shape = { put: null, outlines: [] };
    this.track.close();
    this.#map.visitors.close();
    remember({ id });
    byId("trace-next", HTMLAnchorElement).href = `?${new URLSearchParams(traceOf(id))}`;
    showText("map-error", "");
    this.show();
    if (id) reveal("inspector");
    refresh();
  }

  show() {
    const { session, view } = this.#map, { topology } = session, { world } = topology, { selected } = this;
    const node = topology.nodes().find(({ nodeId }) => nodeId === this.#nodeOrGroup), cell = world?.cells.find(({ group }) => group === this.#nodeOrGroup);
    const rows = definitions(selected ? objectDetails(selected, view.world) : node ? nodeDetails(node, view.world) : cell && world ? cellDetails(cell, world) : {});
    render("facts", ...rows);
    render("storage", ...definitions(selected?.put ? storageDetails(selected, topology) : {}));
    setShown("more", Boolean(selected?.put));
    setShown("inspector", rows.length > 0);
    setShown("actions", Boolean(selected?.put) && !this.isPlacing);
    setShown("placing", Boolean(selected?.put) && this.isPlacing);
    setShown("move-here", this.#target !== null);
    showText("actions-note", selected?.put ? this.#offerActions(selected) : "");
    if (!selected || selected.put === this.#shape.put) return;
    // The card has grown.
    if (!this.#shape.put && byId("visitors", HTMLElement).hidden) reveal("inspector");
    this.#readShape(selected).catch((error) => selected === this.selected && showText("map-error", reasonOf(error)));
  }

  /** Brings a shape into view that the viewer has searched for. @param {SelectedObject} selected */
  async #readShape({ id, put, isShape, marker }) {
    const { session, view, refresh } = this.#map, shape = this.#shape = { put, outlines: isShape ? this.#shape.outlines : [] };
    if (!isShape) return;
    const value = put?.valueOmitted ? (await session.connection.read(id))?.value : put?.object?.value;
    if (shape !== this.#shape) return;
    try {
      shape.outlines = outlinesIn(JSON.parse(decodeText(value ?? "") ?? ""), view.world);
    } catch (cause) {
      throw new Error(`The value of ${id} is not valid GeoJSON, so the map cannot draw it.`, { cause });
    }
    const points = pointsOf(shape.outlines);
    if (this.following === "pending" && !marker && points.length > 0) this.#map.bringIntoView(points);
    refresh();
  }

  /** @returns {Sketch} The selected shape, if the filter or the limit of shapes leaves it out. */
  get hiddenShape() {
    const { shapes, objects } = this.#map, isHidden = (objects.isFiltered || shapes.hasMore) && !shapes.shown.some(({ id }) => id === this.selected?.id);
    return isHidden ? { lines: this.#shape.outlines.flatMap(({ lines }) => lines) } : {};
  }

  /** Shows the buttons that apply, and returns a note on them. @param {SelectedObject} selected */
  #offerActions({ id, isShape, marker }) {
    const { session } = this.#map;
    for (const button of ["reshape", "visited"]) setShown(button, isShape);
    for (const button of ["move", "replay", "report"]) setShown(button, marker !== null || !isShape);
    const denials = restrict({
      reshape: session.denial("write", id), visited: session.denial("history"), move: session.denial("move", id),
      replay: session.denial("history", id), report: session.denial("history", id), remove: session.denial("delete", id),
    });
    return this.isPlacing ? this.#describeMove(id, marker?.to) : denials;
  }

  /** @param {string} id @param {Point | undefined} from */
  #describeMove(id, from) {
    const { world } = this.#map.view, to = this.#target;
    if (!to) return "Click the new position.";
    return `Move ${id}${from ? ` by ${formatDistance(world, distanceIn(world, from, to))}` : ""} to ${formatPoint(world, to)}? Triggers and the history treat that as a report.`;
  }

  /** @returns {Sketch} The way to the chosen position. */
  get sketch() {
    const from = this.selected?.marker?.to, to = this.#target;
    return to ? { lines: from ? [continuous(this.#map.view.world, [from, to])] : [], handles: [to], active: to } : {};
  }

  #beginPlacing() {
    this.isPlacing = true;
    this.following = "off";
    byId("map", HTMLElement).focus();
    this.#map.refresh();
  }

  #endPlacing() {
    this.isPlacing = false;
    this.#target = null;
    this.#map.refresh();
  }

  /** @param {string} id */
  async #move(id) {
    const target = this.#target;
    if (!target) return;
    this.#endPlacing();
    await this.#map.session.connection.execute({ move: { id, ...target, z: this.selected?.height } });
  }

  /** Proposes to move the object to a pixel. @param {Point} pixel */
  click(pixel) {
    this.isPlacing = true;
    this.following = "off";
    this.#target = this.#map.view.positionAt(pixel);
    this.show();
    reveal("placing");
    this.#map.refresh();
  }

  /** A finger pans instead: after Find, the object is where a swipe begins. @param {Point} pixel @param {boolean} isTouch @returns {Drag | undefined} */
  grab(pixel, isTouch) {
    const { session, view } = this.#map, from = this.#target ?? this.selected?.marker?.to;
    if (!from || (isTouch && !this.isPlacing) || distance(view.toScreen(from), pixel) > HIT_RADIUS_PX || session.denial("move", this.selected?.id)) return undefined;
    return { move: (to) => this.click(to), cancel: () => this.#endPlacing() };
  }
}
