// The table of objects.

import { navigate, parameter, showOnMap } from "../address.js";
import { reasonOf, statusOf } from "../connection.js";
import { actionButton, attempt, byId, element, input, onAction, onClick, onSubmit, render, restrict, showText, table } from "../dom.js";
import { counted, formatAge, formatBytes, formatTime, formatValue, parsePrefix } from "../format.js";
import { formatPoint } from "../geometry.js";

/** Larger values are read only when they are opened. */
const PREVIEW_BYTES_MAX = 16_384;
const PREVIEW_LENGTH_MAX = 56;

/** @typedef {Partial<StoredObject> & {problem?: string}} Preview */

export class ObjectsPage {
  #isShown = false;
  #next = "";
  /** The query whose result the table shows. */
  #listed = "";
  /** Counts the loads, so that an earlier one can tell that it is obsolete. */
  #loads = 0;
  #session;

  /** @param {import("../session.js").Session} session @param {import("./editor.js").ObjectEditor} editor @param {import("./importer.js").Importer} importer */
  constructor(session, editor, importer) {
    this.#session = session;
    session.addEventListener("written", () => this.show(this.#isShown));
    onSubmit("list-form", () => navigate({ prefix: parsePrefix(input("list-prefix").value), where: input("list-where").value.trim(), cursor: "" }));
    onClick("first-page", () => navigate({ cursor: "" }));
    onClick("next-page", () => navigate({ cursor: this.#next }));
    onClick("new-object", () => editor.create(parameter("prefix")));
    onClick("choose-file", () => importer.choose());
    onAction("list", "open", (id) => attempt("list-error", () => editor.open(id)));
    onAction("list", "locate", showOnMap);
    showText("objects-denied", restrict({ "new-object": session.denial("write"), "choose-file": session.denial("write") }));
  }

  /** Applies the address. @param {boolean} isShown */
  show(isShown) {
    this.#isShown = isShown;
    if (!isShown) return;
    input("list-prefix").value = parameter("prefix");
    input("list-where").value = parameter("where");
    void this.#load();
  }

  async #load() {
    const load = ++this.#loads;
    const query = new URLSearchParams({ scope: "network", noHistory: "true", prefix: parameter("prefix"), where: parameter("where"), cursor: parameter("cursor") }).toString();
    if (query !== this.#listed) {
      for (const id of ["list", "list-error"]) render(id);
      byId("next-page", HTMLButtonElement).disabled = true;
    }
    this.#listed = query;
    showText("list-note", "Loading…");
    const page = await this.#read(query).catch((error) => ({ rows: null, next: null, warnings: [reasonOf(error)] }));
    if (load !== this.#loads) return;
    this.#next = page.next ?? "";
    const ifEmpty = page.next ? "None of the objects that were examined matches. The next page examines more." : "There is no such object. Create one, or drop a GeoJSON file here.";
    render("list", ...page.rows ? [table(page.rows, ifEmpty)] : []);
    showText("list-error", page.warnings.join(" "));
    showText("list-note", page.rows ? `${counted(page.rows.length, "object")}${page.next ? " on this page" : ""}, as of ${formatTime(Date.now())}` : "");
    byId("first-page", HTMLButtonElement).disabled = !parameter("cursor");
    byId("next-page", HTMLButtonElement).disabled = !page.next;
  }

  /** @param {string} query */
  async #read(query) {
    const { connection } = this.#session;
    /** @type {Listing} */
    const { items, next, warnings = [] } = await connection.request(`/nomad/v1/objects?${query}`);
    const small = items.filter(({ size }) => size <= PREVIEW_BYTES_MAX);
    const results = small.length > 0 ? await connection.batch(small.map(({ id }) => ({ get: { id } }))) : [];
    const rows = await Promise.all(items.map(async (item) => {
      const result = results[small.indexOf(item)];
      return this.#row(item, result ? { ...result.object, problem: result.detail } : await this.#readPosition(item.id));
    }));
    return { rows, next, warnings };
  }

  /** @param {string} id @returns {Promise<Preview>} */
  async #readPosition(id) {
    try {
      /** @type {Point & {positionTime: number}} */
      const position = await this.#session.connection.request(`/nomad/v1/objects/${encodeURIComponent(id)}/position`);
      return { position, positionTime: position.positionTime };
    } catch (error) {
      return statusOf(error) === 404 ? {} : { problem: reasonOf(error) };
    }
  }

  /** @param {Listing["items"][number]} item @param {Preview} preview */
  #row({ id, size, ttl }, { value, position, positionTime, problem }) {
    return {
      "Id": actionButton(id, { name: "open", value: id, className: "link" }),
      "Value": problem ? element("span", "alert", problem) : element("span", "value", value === undefined ? "…" : formatValue(value, PREVIEW_LENGTH_MAX)),
      "Size": formatBytes(size),
      "Position": position ? actionButton(formatPoint(this.#session.space, position), { name: "locate", value: id, className: "link" }) : "",
      "Last seen": positionTime ? Object.assign(element("time", "", formatAge(positionTime)), { title: formatTime(positionTime) }) : "",
      "Expires": ttl ? formatTime(1000 * ttl) : "",
    };
  }
}
