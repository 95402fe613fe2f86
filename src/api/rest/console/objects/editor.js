// The dialog that creates, edits and deletes one object.

import { reasonOf } from "../connection.js";
import { attempt, byId, input, onClick, onSubmit, restrict, reveal, setShown, showText } from "../dom.js";
import { decodeText, formatAge, formatTime, formatValue } from "../format.js";
import { isEarth } from "../geometry.js";
import { Conflict, Edit, deleteObject } from "./writes.js";

const SHOWN_LENGTH_MAX = 10_000;

/** @param {string} text @param {Space} world @returns {Position} */
function parsePosition(text, { minX, minY, width, height }) {
  const numbers = text.split(",").map((part) => part.trim() === "" ? NaN : Number(part)), [x, y, z] = numbers;
  if (x === undefined || y === undefined || numbers.length > 3 || !numbers.every(Number.isFinite)) {
    throw new Error(`The position is "${text}", but must be two numbers and an optional height, such as 2.35, 4.8.`);
  }
  if (x < minX || x > minX + width || y < minY || y > minY + height) {
    throw new Error(`The position ${text} is not in the world, which reaches from ${minX}, ${minY} to ${minX + width}, ${minY + height}.`);
  }
  return { x, y, z };
}

/** @param {string} text */
function checkJson(text) {
  try {
    JSON.parse(text);
  } catch (cause) {
    throw new Error(`The value is not valid JSON: ${reasonOf(cause)}`, { cause });
  }
}

export class ObjectEditor {
  /** @type {StoredObject | null} The version that the viewer edits; null for a new object. */
  #base = null;
  /** @type {StoredObject | null} What a conflict has found instead. */
  #found = null;
  /** @type {"save" | "delete"} What the conflict has prevented. */
  #prevented = "save";
  #dialog = byId("editor", HTMLDialogElement);
  #value = byId("object-value", HTMLTextAreaElement);
  /** The fields as they were filled. A text area changes line breaks, so an unchanged value is not taken from there. */
  #filled = this.#fields();
  #session;

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    showText("object-axes", isEarth(session.space) ? "Longitude, latitude" : "Position: x, y");
    onSubmit("editor-form", () => this.#commit("save", () => this.#save()));
    onClick("delete-object", () => this.#commit("delete", async () => confirm(`Delete ${this.#id}?`) && this.#delete({ ...this.#base, id: this.#id })));
    onClick("take-stored", () => this.#fill(this.#id, this.#found));
    onClick("keep-own", () => this.#prevented === "save" ? this.#keepChanges() : this.#commit("delete", () => this.#delete({ id: this.#id })));
    input("object-id").addEventListener("input", () => setShown("conflict", false));
  }

  /** @param {string} prefix */
  create(prefix) {
    this.#fill(prefix, null);
    this.#dialog.showModal();
  }

  /** @param {string} id */
  async open(id) {
    const object = await this.#session.connection.read(id);
    if (!object) throw new Error(`${id} was deleted.`);
    this.#fill(id, object);
    this.#dialog.showModal();
  }

  /** Deletes an object if the viewer confirms that. A conflict opens the dialog. @param {Parameters<typeof deleteObject>[1]} seen */
  async remove(seen) {
    try {
      if (confirm(`Delete ${seen.id}?`)) await this.#delete(seen);
    } catch (error) {
      if (!(error instanceof Conflict)) throw error;
      this.#fill(seen.id, error.found);
      this.#dialog.showModal();
      this.#showConflict("delete", error);
    }
  }

  get #id() {
    return this.#base?.id ?? input("object-id").value.trim();
  }

  #fields() {
    return { value: this.#value.value, type: input("object-type").value.trim(), position: input("object-position").value.trim() };
  }

  /** @param {string} id @param {StoredObject | null} object */
  #fill(id, object) {
    const { value = "", contentType, position, positionTime, lastModified, ttl } = object ?? {}, text = decodeText(value);
    const denial = (/** @type {string} */ verb) => this.#session.denial(verb, object?.id);
    Object.assign(input("object-id"), { value: id, readOnly: object !== null });
    Object.assign(this.#value, { value: text ?? formatValue(value, SHOWN_LENGTH_MAX), readOnly: text === null || denial("write") !== "" });
    Object.assign(input("object-type"), { value: contentType ?? "", readOnly: denial("write") !== "" });
    input("object-position").value = [position?.x, position?.y, position?.z].filter(Number.isFinite).join(", ");
    this.#base = object;
    this.#filled = this.#fields();
    showText("object-facts", [
      lastModified && `Changed ${formatAge(1000 * lastModified)}.`,
      positionTime && `Last seen ${formatAge(positionTime)}.`,
      ttl && `Expires at ${formatTime(1000 * ttl)}.`,
      text === null && "A binary value cannot be edited here.",
    ].filter(Boolean).join(" "));
    showText("editor-title", object ? "Object" : "New object");
    setShown("delete-object", object !== null);
    showText("editor-denied", restrict({ "save-object": denial("move") && denial("write"), "delete-object": denial("delete") }));
    showText("editor-error", "");
    setShown("conflict", false);
  }

  #edit() {
    const { value, type } = this.#fields(), isNew = this.#base === null;
    return new Edit(this.#id, this.#base, { text: isNew || value !== this.#filled.value ? value : undefined, type: isNew || type !== this.#filled.type ? type : undefined });
  }

  /** Applies the fields that the viewer has changed to the version that a conflict has found. */
  #keepChanges() {
    const own = this.#fields(), before = this.#filled, isDeleted = this.#found === null;
    const text = isDeleted && !this.#value.readOnly ? own.value : this.#edit().textOn(this.#found);
    this.#fill(this.#id, this.#found);
    if (text !== undefined) this.#value.value = text;
    if (isDeleted || own.type !== before.type) input("object-type").value = own.type;
    if (isDeleted || own.position !== before.position) input("object-position").value = own.position;
  }

  /** Runs a write, and closes the dialog if that returns true. Shows a conflict. @param {"save" | "delete"} action @param {() => Promise<boolean>} write */
  #commit(action, write) {
    // The viewer may open another object before the response.
    const filled = this.#filled;
    setShown("conflict", false);
    return attempt("editor-error", async () => {
      try {
        if (await write() && filled === this.#filled) this.#dialog.close();
      } catch (error) {
        if (!(error instanceof Conflict) || filled !== this.#filled) throw error;
        this.#showConflict(action, error);
      }
    });
  }

  /** @param {"save" | "delete"} action @param {Conflict} conflict */
  #showConflict(action, { found, fields }) {
    const isSave = action === "save", subject = fields.length > 0 ? `${fields.join(", ")} of ${this.#id}` : this.#id;
    const cause = !found ? "was deleted meanwhile." : `${this.#base ? "was changed meanwhile" : "exists already"}. The value is now:`;
    this.#found = found;
    this.#prevented = action;
    showText("editor-error", `Nothing was ${isSave ? "written" : "deleted"}: ${subject} ${cause}`);
    showText("stored-value", found ? formatValue(found.value, SHOWN_LENGTH_MAX) : "");
    showText("keep-own", isSave ? "Continue with my changes" : "Delete anyway");
    showText("take-stored", isSave ? "Discard my changes" : "Keep the object");
    reveal("conflict");
  }

  /** @param {Parameters<typeof deleteObject>[1]} seen */
  async #delete(seen) {
    await deleteObject(this.#session.connection, seen);
    this.#session.notify("written");
    return true;
  }

  async #save() {
    const session = this.#session, id = this.#id, fields = this.#fields(), filled = this.#filled, edit = this.#edit();
    const position = fields.position === filled.position ? undefined : parsePosition(fields.position, session.space);
    if (fields.value !== filled.value && /[/+]json\b/.test(fields.type)) checkJson(fields.value);
    // A move replaces no value, so it has no conflict with a report.
    const isMove = position && this.#base && !session.denial("move", id), placed = isMove ? undefined : position;
    const warnings = placed || !edit.isIn(this.#base) ? await edit.save(session.connection, placed) : [];
    if (isMove) await session.connection.execute({ move: { id, ...position } });
    session.notify("written");
    if (warnings.length === 0 || filled !== this.#filled) return true;
    await this.open(id);
    showText("editor-error", warnings.join(" "));
    return false;
  }
}
