// Draws a polygon or a circle, or edits a stored one.

import { isConflict, isOutcomeUnknown } from "../connection.js";
import { attempt, input, onClick, onSubmit, reveal, setShown, showText } from "../dom.js";
import { decodeText, encodeText, prefixOf } from "../format.js";
import { circleRing, continuous, distanceIn, isEarth } from "../geometry.js";
import { distance } from "./view.js";

const HANDLE_RADIUS_PX = 12;
const CORNERS_MAX = 1000;

/** @typedef {{version: string, isFeature: boolean, isDirect: boolean, holes: unknown[]}} StoredFence */

/** @type {(coordinates: number[]) => Position} */
const pointOf = ([x = 0, y = 0, z]) => ({ x, y, z });
/** @type {(point: Position) => number[]} */
const coordinatesOf = ({ x, y, z }) => z === undefined ? [x, y] : [x, y, z];

/** Throws unless the value is JSON. @param {StoredObject | null} object @param {ReturnType<FenceEditor["feature"]>} feature */
function hasOutline(object, { geometry, properties }) {
  const value = JSON.parse(decodeText(object?.value ?? "") ?? "");
  return JSON.stringify((value.geometry ?? value).coordinates) === JSON.stringify(geometry.coordinates) && (!properties.radius || value.properties?.radius === properties.radius);
}

export class FenceEditor {
  /** @type {"" | "polygon" | "circle"} Empty while the editor is closed. */
  kind = "";
  /** @type {Position[]} The corners, or the centre. */
  #points = [];
  /** The index of the corner that was touched last. */
  #active = 0;
  /** @type {StoredFence | null} */
  #stored = null;
  /** Called when a click or a drag has changed the outline. */
  onChange = () => {};
  #map;

  /** @param {import("./page.js").MapPage} map */
  constructor(map) {
    this.#map = map;
    onSubmit("fence", () => attempt("fence-error", () => this.#save()));
    onClick("fence-cancel", () => this.close());
    onClick("fence-undo", () => {
      this.#points.splice(this.#active, 1);
      this.#active = Math.max(this.#active - 1, 0);
      map.refresh();
    });
    input("fence-radius").addEventListener("input", map.refresh);
  }

  /** Begins an outline, without the form that saves it. @param {"polygon" | "circle"} kind @param {number[]} numbers as in `numbers` */
  beginOutline(kind, numbers = []) {
    this.kind = kind;
    this.#points = Array.from({ length: Math.floor(numbers.length / 2) }, (_, index) => pointOf(numbers.slice(2 * index, 2 * index + 2)));
    this.#stored = null;
    input("fence-radius").value = kind === "circle" ? `${numbers[2] ?? ""}` : "";
  }

  /** The x and y of each corner, or those of the centre and then the radius. */
  get numbers() {
    return [...this.#points.flatMap(({ x, y }) => [x, y]), ...this.kind === "circle" ? [input("fence-radius").valueAsNumber] : []];
  }

  /** @param {"polygon" | "circle"} kind */
  begin(kind) {
    this.beginOutline(kind);
    Object.assign(input("fence-id"), { readOnly: false, value: prefixOf(input("fence-id").value) });
    showText("fence-hint", kind === "circle" ? "Click the centre, then the border. Drag either to change it." : "Click to add a corner. Drag a corner to move it.");
    showText("fence-unit", isEarth(this.#map.view.world) ? "Radius in metres" : "Radius");
    showText("fence-error", "");
    setShown("fence-radius-row", kind === "circle");
    setShown("fence-undo", kind === "polygon");
    reveal("fence");
  }

  /** @param {string} id */
  async edit(id) {
    const object = await this.#map.session.connection.read(id);
    if (!object) throw new Error(`${id} was deleted.`);
    const value = JSON.parse(decodeText(object.value) ?? "");
    const isFeature = value.type === "Feature", { type, coordinates, longSides = value.longSides } = (isFeature ? value.geometry : value) ?? {};
    const isCircle = type === "Point" && value.properties?.radius > 0;
    if (!isCircle && !(type === "Polygon" && coordinates[0].length <= CORNERS_MAX + 1)) {
      throw new Error(`The map edits only a circle, or one polygon with up to ${CORNERS_MAX} corners. Open the object to edit its text.`);
    }
    this.begin(isCircle ? "circle" : "polygon");
    const ring = isCircle ? [coordinates] : coordinates[0], isClosed = !isCircle && String(ring[0]) === String(ring.at(-1));
    this.#points = (isClosed ? ring.slice(0, -1) : ring).map(pointOf);
    this.#active = 0;
    this.#stored = { version: object.version, isFeature, isDirect: longSides === "direct", holes: isCircle ? [] : coordinates.slice(1) };
    Object.assign(input("fence-id"), { readOnly: true, value: id });
    if (isCircle) input("fence-radius").value = value.properties.radius;
    this.#map.bringIntoView(this.sketch().lines?.flat() ?? []);
  }

  close() {
    this.kind = "";
    this.#points = [];
    setShown("fence", false);
    this.#map.refresh();
  }

  /** @returns {Sketch} */
  sketch() {
    const { world } = this.#map.view, points = this.#points, [first] = points, radius = input("fence-radius").valueAsNumber;
    if (!first) return {};
    const outline = this.#stored?.isDirect ? [...points, first] : continuous(world, [...points, first]);
    if (this.kind === "polygon") return { lines: [outline], isArea: true, handles: points, active: points[this.#active] };
    const ring = radius > 0 ? circleRing(world, first, radius) : [];
    return { lines: [ring], isArea: true, handles: [first, ...ring.slice(0, 1)], active: first };
  }

  /** @param {Point} pixel */
  #handleAt(pixel) {
    return this.sketch().handles?.findIndex((handle) => distance(this.#map.view.toScreen(handle), pixel) < HANDLE_RADIUS_PX) ?? -1;
  }

  /** @param {Point} pixel */
  click(pixel) {
    if (this.kind === "circle") return this.#moveHandle(this.#points.length, pixel);
    this.#active = this.#handleAt(pixel);
    if (this.#active < 0) {
      this.#active = this.#stored ? this.#nearestSide(pixel) + 1 : this.#points.length;
      this.#points.splice(this.#active, 0, this.#map.view.positionAt(pixel));
      this.onChange();
    }
    this.#map.refresh();
  }

  /** Returns the index of the corner after which a new one lengthens the outline least. @param {Point} pixel */
  #nearestSide(pixel) {
    const detours = this.#points.map(this.#map.view.toScreen).map((from, index, all) => {
      const to = all[(index + 1) % all.length] ?? from;
      return distance(from, pixel) + distance(pixel, to) - distance(from, to);
    });
    return detours.indexOf(Math.min(...detours));
  }

  /** @param {Point} pixel @returns {Drag | undefined} */
  grab(pixel) {
    const index = this.#handleAt(pixel);
    return index < 0 ? undefined : { move: (to) => this.#moveHandle(index, to) };
  }

  /** @param {number} index @param {Point} pixel */
  #moveHandle(index, pixel) {
    const { view, refresh } = this.#map, [centre] = this.#points, position = view.positionAt(pixel);
    if (this.kind === "circle" && centre && index > 0) input("fence-radius").valueAsNumber = +distanceIn(view.world, centre, position).toPrecision(3);
    else if (this.kind) this.#points[index] = { ...this.#points[index], ...position };
    this.#active = index;
    this.onChange();
    refresh();
  }

  /** Returns the outline as GeoJSON, and throws if it is incomplete. */
  feature() {
    const points = this.#points.map(coordinatesOf), radius = input("fence-radius").valueAsNumber;
    if (this.kind === "circle") {
      if (!points[0] || !(radius > 0)) throw new Error("A circle needs a centre and a radius: click the map twice.");
      return { type: "Feature", geometry: { type: "Point", coordinates: points[0] }, properties: { radius } };
    }
    if (points.length < 3) throw new Error("A polygon needs at least three corners: click the map to add them.");
    const hasLongSide = isEarth(this.#map.view.world) && points.some(([x = 0], index) => Math.abs(x - (points.at(index - 1)?.[0] ?? x)) > 180);
    const sides = hasLongSide && { longSides: this.#stored?.isDirect ? "direct" : "across" };
    return { type: "Feature", geometry: { type: "Polygon", coordinates: [[...points, points[0]], ...this.#stored?.holes ?? []], ...sides }, properties: {} };
  }

  async #save() {
    const { connection } = this.#map.session, feature = this.feature(), stored = this.#stored, points = this.#points;
    const id = stored ? input("fence-id").value : input("fence-id").value.trim();
    // A patch leaves the other properties and the expiry as they are.
    const operation = stored
      ? { patch: { id, version: stored.version, patch: stored.isFeature ? feature : feature.geometry } }
      : { put: { id, create: true, contentType: "application/geo+json", value: encodeText(JSON.stringify(feature)) } };
    await connection.execute(operation).catch(async (error) => {
      // This write, or an earlier one whose response was lost, may have succeeded.
      if ((isConflict(error) || isOutcomeUnknown(error)) && await connection.read(id).then((found) => hasOutline(found, feature)).catch(() => false)) return;
      const conflict = stored ? "was changed or deleted meanwhile. Cancel, and edit the new version." : "exists already. Choose another id.";
      throw isConflict(error) ? new Error(`Nothing was saved: ${id} ${conflict}`) : error;
    });
    this.#map.session.notify("written");
    // The viewer may have begun another fence meanwhile.
    if (points !== this.#points) return;
    this.close();
    this.#map.inspector.select({ id });
  }
}
