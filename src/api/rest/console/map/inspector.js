// The details of the selected object, node or group, and what the viewer can do with an object.

import { remember, showDay } from "../address.js";
import { attempt, byId, definitions, onClick, render, restrict, reveal, setShown, showText } from "../dom.js";
import { continuous } from "../geometry.js";
import { cellDetails, nodeDetails, objectDetails } from "./panel.js";
import { SelectedObject } from "./selection.js";
import { Track } from "./track.js";
import { distance } from "./view.js";

export const HIT_RADIUS_PX = 14;

export class Inspector {
  /** @type {SelectedObject | null} */
  selected = null;
  /** @type {"off" | "pending" | "on"} Whether the view stays centred on the object; pending until it has a position. */
  following = "off";
  /** Whether the next click moves the object. */
  isPlacing = false;
  /** @type {Sketch} The way of a drag. */
  sketch = {};
  /** The id of a node, or the name of a group. */
  #nodeOrGroup = "";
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
      replay: (id) => this.track.open(id),
      report: (id) => showDay(id),
      remove: (id) => editor.remove(id, this.selected?.put?.object?.version),
    };
    for (const [button, action] of Object.entries(actions)) onClick(button, () => attempt("map-error", async () => action(this.selected?.id ?? "")));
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
    this.track.close();
    this.#map.visitors.close();
    remember({ id });
    showText("map-error", "");
    this.show();
    if (id) reveal("inspector");
    refresh();
  }

  show() {
    const { session, view } = this.#map, { topology } = session, { world } = topology, { selected } = this;
    const node = topology.nodes().find(({ nodeId }) => nodeId === this.#nodeOrGroup), cell = world?.cells.find(({ group }) => group === this.#nodeOrGroup);
    const rows = definitions(selected ? objectDetails(selected, topology, view.world) : node ? nodeDetails(node, view.world) : cell && world ? cellDetails(cell, world) : {});
    render("details", ...rows);
    setShown("inspector", rows.length > 0);
    setShown("actions", Boolean(selected?.put));
    showText("actions-note", selected?.put ? this.#offerActions(selected) : "");
  }

  /** Shows the buttons that apply, and returns a note on them. @param {SelectedObject} selected */
  #offerActions({ id, put, marker }) {
    const { session } = this.#map, isShape = put?.object?.contentType?.startsWith("application/geo+json") ?? false;
    for (const button of ["reshape", "visited"]) setShown(button, isShape);
    for (const button of ["move", "replay", "report"]) setShown(button, marker !== null || !isShape);
    const denials = restrict({
      reshape: session.denial("write", id), visited: session.denial("history"), move: session.denial("move", id),
      replay: session.denial("history", id), report: session.denial("history", id), remove: session.denial("delete", id),
    });
    return this.isPlacing ? "Click the new position." : denials || (marker ? "Drag the object to move it." : "");
  }

  #beginPlacing() {
    this.isPlacing = true;
    this.following = "off";
    byId("map", HTMLElement).focus();
    this.#map.refresh();
  }

  /** Moves the object to a pixel. @param {Point} pixel */
  click(pixel) {
    const { session, view, refresh } = this.#map, id = this.selected?.id;
    this.isPlacing = false;
    this.sketch = {};
    if (id) void attempt("map-error", () => session.connection.execute({ move: { id, ...view.positionAt(pixel), z: this.selected?.height } }));
    refresh();
  }

  /** Only the selected object can be dragged, so that panning never moves one by accident. @param {Point} pixel @returns {Drag | undefined} */
  grab(pixel) {
    const { session, view, refresh } = this.#map, from = this.selected?.marker?.to;
    if (!from || distance(view.toScreen(from), pixel) > HIT_RADIUS_PX || session.denial("move", this.selected?.id)) return undefined;
    const preview = (/** @type {Point | undefined} */ to) => {
      this.following = "off";
      this.sketch = to ? { lines: [continuous(view.world, [from, to])], handles: [to], active: to } : {};
      refresh();
    };
    return { move: (to) => preview(view.positionAt(to)), drop: (to) => this.click(to), cancel: () => preview(undefined) };
  }
}
