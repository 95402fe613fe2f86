// Imports a GeoJSON file that is chosen, or dropped anywhere on the page.

import { statusOf } from "../connection.js";
import { attempt, byId, element, input, onSubmit, render, showText } from "../dom.js";
import { counted, encodeText, formatBytes, formatCount, parsePrefix } from "../format.js";
import { readGeoJson } from "./geojson.js";

const FILE_BYTES_MAX = 32 * 2 ** 20;
/** Small enough for the rate limit of a token. */
const BATCH_OBJECTS_MAX = 100;
const BATCH_LENGTH_MAX = 2 ** 18;
const PROBLEMS_SHOWN_MAX = 10;
const RETRIES_MAX = 10;
const RETRY_MS = 1000;

/** @typedef {import("./geojson.js").ImportedObject} ImportedObject */

/** @param {ImportedObject[]} objects */
function* batchesOf(objects) {
  let batch = [], length = 0;
  for (const object of objects) {
    length += object.text.length;
    if (batch.length === BATCH_OBJECTS_MAX || (batch.length > 0 && length > BATCH_LENGTH_MAX)) {
      yield batch;
      batch = [];
      length = object.text.length;
    }
    batch.push(object);
  }
  if (batch.length > 0) yield batch;
}

export class Importer {
  /** @type {ImportedObject[]} */
  #objects = [];
  /** The ids that this file has written, which a second attempt skips. */
  #stored = new Set();
  #dialog = byId("import", HTMLDialogElement);
  #session;

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    input("file").addEventListener("change", () => this.#open(input("file").files?.[0]));
    document.addEventListener("dragover", (event) => event.dataTransfer?.types.includes("Files") && event.preventDefault());
    document.addEventListener("drop", (event) => {
      const file = event.dataTransfer?.files[0];
      if (file) event.preventDefault();
      if (!document.querySelector("dialog[open]:not(#import)")) void this.#open(file);
    });
    onSubmit("import-form", () => attempt("import-error", () => this.#write().finally(() => session.notify("written"))));
  }

  choose() {
    input("file").value = "";
    input("file").click();
  }

  /** Checks a whole file before anything is written. @param {File | undefined} file */
  async #open(file) {
    if (!file) return;
    if (this.#dialog.open && byId("import-form", HTMLElement).ariaBusy === "true") return showText("import-error", `${file.name} was not opened: wait for this import to end, or close it.`);
    const start = byId("start-import", HTMLButtonElement);
    start.disabled = true;
    this.#objects = [];
    const stored = this.#stored = new Set();
    input("import-replace").checked = false;
    showText("import-note", file.name);
    render("import-problems");
    this.#dialog.showModal();
    await attempt("import-error", async () => {
      if (this.#session.denial("write")) throw new Error(this.#session.denial("write"));
      if (file.size > FILE_BYTES_MAX) throw new Error(`The file has ${formatBytes(file.size)}, and the limit is ${formatBytes(FILE_BYTES_MAX)}. Use nomad import.`);
      const bytes = new Uint8Array(await file.arrayBuffer());
      if (stored !== this.#stored) return;
      const objects = this.#objects = readGeoJson(bytes, this.#session.space);
      const shapes = objects.filter(({ contentType }) => contentType.includes("geo")).length;
      input("import-prefix").value = objects.every(({ id }) => id.includes(":")) ? "" : `${file.name.split(".")[0]}:`;
      showText("import-note", `${file.name} has ${counted(objects.length, "feature")}, ${counted(shapes, "shape")} among them. The first id is "${objects[0]?.id}".`);
      start.disabled = false;
    });
  }

  /** Writes until the end, or until the dialog is closed. */
  async #write() {
    const objects = this.#objects, prefix = parsePrefix(input("import-prefix").value), create = !input("import-replace").checked, problems = [];
    const done = this.#stored, rest = objects.filter(({ id }) => !done.has(prefix + id));
    let failed = 0, sent = objects.length - rest.length;
    for (const batch of batchesOf(rest)) {
      if (!this.#dialog.open || objects !== this.#objects) return;
      const results = await this.#send(batch.map(({ id, text, ...others }) => ({ put: { id: prefix + id, value: encodeText(text), create, ...others } })));
      if (objects !== this.#objects) return;
      for (const [index, { status, detail, warnings = [] }] of results.entries()) {
        if (status < 400) done.add(prefix + batch[index]?.id);
        else failed++;
        const problem = detail ?? warnings.join(" ");
        if (problem) problems.push(`${prefix}${batch[index]?.id}: ${problem}`);
      }
      sent += batch.length;
      const more = problems.length > PROBLEMS_SHOWN_MAX ? [`and ${problems.length - PROBLEMS_SHOWN_MAX} more`] : [];
      render("import-problems", ...[...problems.slice(0, PROBLEMS_SHOWN_MAX), ...more].map((line) => element("li", "", line)));
      showText("import-note", `Stored ${formatCount(sent - failed)} of ${counted(objects.length, "feature")}${failed > 0 ? `; ${formatCount(failed)} failed` : ""}.`);
    }
    byId("start-import", HTMLButtonElement).disabled = failed === 0;
  }

  /** Repeats a batch that the node has refused as a whole. @param {object[]} operations */
  async #send(operations) {
    for (let retries = 0; ; retries++) {
      try {
        return await this.#session.connection.batch(operations);
      } catch (error) {
        if (![429, 503].includes(statusOf(error)) || retries === RETRIES_MAX) throw error;
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    }
  }
}
