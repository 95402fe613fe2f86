// Creates, edits and deletes one object. A write names the version of the value that the viewer has seen, so it overwrites no other value.

import { isConflict } from "../connection.js";
import { attempt, byId, input, onClick, onSubmit, restrict, setShown, showText } from "../dom.js";
import { decodeText, encodeText, formatAge, formatTime, formatValue } from "../format.js";
import { isEarth } from "../geometry.js";

const SHOWN_LENGTH_MAX = 10_000;

/** @param {string} text @returns {Position} */
function parsePosition(text) {
  const numbers = text.split(",").map((part) => part.trim() === "" ? NaN : Number(part)), [x, y, z] = numbers;
  if (x === undefined || y === undefined || numbers.length > 3 || !numbers.every(Number.isFinite)) {
    throw new Error(`The position is "${text}", but must be two numbers and an optional height, such as 2.35, 4.8.`);
  }
  return { x, y, z };
}

export class ObjectEditor {
  /** @type {StoredObject | null} The version that a write replaces; null for a new object. */
  #base = null;
  /** @type {StoredObject | null} What a conflict has found instead. */
  #found = null;
  #dialog = byId("editor", HTMLDialogElement);
  #value = byId("object-value", HTMLTextAreaElement);
  /** The fields as they were filled. A text area changes line breaks, so an unchanged value is not taken from there. */
  #filled = this.#fields();
  #session;

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    showText("object-axes", isEarth(session.space) ? "Longitude, latitude" : "Position: x, y");
    onSubmit("editor-form", () => this.#commit(() => this.#save()));
    onClick("delete-object", () => this.#commit(() => this.remove(input("object-id").value, this.#base?.version)));
    onClick("take-stored", () => this.#fill(input("object-id").value, this.#found));
    onClick("keep-own", () => this.#keepChanges());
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

  /** Deletes a version of an object if the viewer confirms that, and returns whether it has. @param {string} id @param {string | undefined} version */
  async remove(id, version) {
    if (!confirm(`Delete ${id}?`)) return false;
    await this.#session.connection.execute({ delete: { id, version } });
    this.#session.notify("written");
    return true;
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

  /** Applies the fields that the viewer has changed to the version that a conflict has found. */
  #keepChanges() {
    const own = this.#fields(), before = this.#filled, isDeleted = this.#found === null, isText = !this.#value.readOnly;
    this.#fill(input("object-id").value, this.#found);
    if (isText && (isDeleted || own.value !== before.value)) this.#value.value = own.value;
    if (isDeleted || own.type !== before.type) input("object-type").value = own.type;
    if (isDeleted || own.position !== before.position) input("object-position").value = own.position;
  }

  /** Runs a write, and closes the dialog if that returns true. Shows a conflict. @param {() => Promise<boolean>} write */
  #commit(write) {
    // The viewer may open another object before the response.
    const filled = this.#filled, id = input("object-id").value;
    return attempt("editor-error", async () => {
      try {
        if (await write() && filled === this.#filled) this.#dialog.close();
      } catch (error) {
        if (!isConflict(error)) throw error;
        const found = await this.#session.connection.read(id);
        if (filled !== this.#filled || found?.version === this.#base?.version) throw error;
        this.#found = found;
        showText("stored-value", found ? formatValue(found.value, SHOWN_LENGTH_MAX) : "");
        setShown("conflict", true);
        const cause = !found ? "was deleted meanwhile." : `${this.#base ? "was changed meanwhile" : "exists already"}. Its value is now:`;
        showText("editor-error", `Nothing was written: ${id} ${cause}`);
      }
    });
  }

  async #save() {
    const { connection } = this.#session, id = input("object-id").value, base = this.#base, fields = this.#fields(), filled = this.#filled;
    const position = fields.position === filled.position ? undefined : parsePosition(fields.position), isEdited = fields.value !== filled.value;
    // Its error names the place.
    if (isEdited && /[/+]json\b/.test(fields.type)) JSON.parse(fields.value);
    const hasSameValue = base !== null && !isEdited && fields.type === filled.type;
    if (hasSameValue && !position) return true;
    const value = base && !isEdited ? base.value : encodeText(fields.value), condition = base ? { version: base.version, ttl: base.ttl } : { create: true };
    const result = await connection.execute(hasSameValue && !this.#session.denial("move", id)
      ? { move: { id, ...position } }
      : { put: { id, value, contentType: fields.type || undefined, position, ...condition } });
    this.#session.notify("written");
    if (!result.warnings?.length || filled !== this.#filled) return true;
    await this.open(id);
    showText("editor-error", result.warnings.join(" "));
    return false;
  }
}
