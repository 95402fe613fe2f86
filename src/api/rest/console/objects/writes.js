// Saves and deletes an object that others write too, such as a vehicle that reports. No save replaces a change that the viewer has not seen.

import { isConflict, isOutcomeUnknown } from "../connection.js";
import { decodeText, encodeText } from "../format.js";
import { applied, changesBetween, conditionOf, hasAt, hasParent, parseObject, patchOf } from "./changes.js";

/** A write that names a version is repeated while reports overtake it. */
const ATTEMPTS_MAX = 10;
/** The node patches values of up to 1 MiB. A character has up to three bytes. */
const PATCHED_LENGTH_MAX = Math.floor(2 ** 20 / 3);

/** @typedef {import("../connection.js").Connection} Connection */

/** Another client has created, changed or deleted the object. */
export class Conflict extends Error {
  /** @param {StoredObject | null} found @param {string[]} fields those that both have changed; none if that is the whole value */
  constructor(found, fields = []) {
    super("The object was changed meanwhile.");
    this.found = found;
    this.fields = fields;
  }
}

/** @type {(object: StoredObject | null) => import("./changes.js").JsonObject | null} */
const jsonOf = (object) => object && parseObject(decodeText(object.value));

/** What the viewer has changed in an object. */
export class Edit {
  /** Empty unless the value was and is a JSON object. */
  #changes;
  #base;
  #text;
  #type;

  /** @param {string} id @param {StoredObject | null} base null for a new object @param {{text?: string, type?: string}} changed */
  constructor(id, base, { text, type }) {
    const before = jsonOf(base), after = text ? parseObject(text) : null;
    this.id = id;
    this.#base = base;
    this.#text = text;
    this.#type = type;
    this.#changes = before && after ? changesBetween(before, after) : [];
  }

  /** Returns the value that the edit makes of another version's; undefined if it leaves that. @param {StoredObject | null} current */
  textOn(current) {
    const json = jsonOf(current);
    return json && this.#changes.length > 0 && current?.value !== this.#base?.value ? applied(json, this.#changes) : this.#text;
  }

  /** Whether an object has all of the changes. @param {StoredObject | null} current */
  isIn(current) {
    if (!current || (this.#type !== undefined && this.#type !== (current.contentType ?? ""))) return false;
    const json = jsonOf(current);
    if (this.#changes.length > 0) return json !== null && this.#changes.every(({ path, to }) => hasAt(json, path, to));
    return this.#text === undefined || encodeText(this.#text) === current.value;
  }

  /** Throws if the edit would replace another client's change. @param {StoredObject | null} current */
  check(current) {
    const base = this.#base, json = jsonOf(current);
    if (!base || !current) throw new Conflict(current);
    if (this.#type !== undefined && ![this.#type, base.contentType ?? ""].includes(current.contentType ?? "")) throw new Conflict(current, ["the content type"]);
    if (json && this.#changes.length > 0) {
      const contested = this.#changes.filter(({ path, from, to }) => !hasParent(json, path) || (!hasAt(json, path, from) && !hasAt(json, path, to)));
      if (contested.length > 0) throw new Conflict(current, contested.map(({ path }) => path.join(".")));
    } else if (this.#text !== undefined && current.value !== base.value) {
      throw new Conflict(current);
    }
  }

  /** Returns the write that applies the edit to a version. @param {StoredObject | null} current @param {Position} [position] */
  operationOn(current, position) {
    const { id } = this, text = this.textOn(current), json = jsonOf(current), changes = this.#changes;
    const isSmall = Math.max(text?.length ?? 0, current?.value.length ?? 0) <= PATCHED_LENGTH_MAX;
    const patch = changes.length > 0 && isSmall && this.#type === undefined && !position && patchOf(changes);
    if (patch && json && current) {
      const condition = current === this.#base && conditionOf(json, changes);
      return { patch: { id, patch, ...condition ? { if: condition } : { version: current.version } } };
    }
    const value = text === undefined ? current?.value ?? "" : encodeText(text), contentType = (this.#type ?? current?.contentType) || undefined;
    return { put: { id, value, contentType, position, ...current ? { version: current.version, ttl: current.ttl } : { create: true } } };
  }

  /** Writes the edit, and returns the node's warnings. @param {Connection} connection @param {Position} [position] one that the same write sets */
  async save(connection, position) {
    let current = this.#base;
    for (let attempts = 0; attempts < ATTEMPTS_MAX; attempts++) {
      try {
        return (await connection.execute(this.operationOn(current, position))).warnings ?? [];
      } catch (error) {
        if (!isConflict(error) && !isOutcomeUnknown(error)) throw error;
        const tried = current;
        current = await connection.read(this.id).catch((failure) => Promise.reject(isConflict(error) ? failure : error));
        // This write, or an earlier one whose response was lost, has succeeded.
        if (this.isIn(current) && (!position || (position.x === current?.position?.x && position.y === current.position.y))) return [];
        if (!isConflict(error) || (attempts > 0 && current?.version === tried?.version)) throw error;
        this.check(current);
      }
    }
    throw new Error(`Nothing was written: ${this.id} changed during each of ${ATTEMPTS_MAX} attempts. Save again.`);
  }
}

/**
 * Deletes an object, unless its value has changed since the viewer saw it. The changes of an object that has also moved do not count.
 * @param {Connection} connection @param {{id: string, version?: string, positionTime?: number}} seen without a version, any is deleted
 */
export async function deleteObject(connection, { id, version, positionTime }) {
  try {
    await connection.execute({ delete: { id, version } });
  } catch (error) {
    if (!isConflict(error) && !isOutcomeUnknown(error)) throw error;
    const found = await connection.read(id).catch((failure) => Promise.reject(isConflict(error) ? failure : error));
    if (!found) return;
    if (!isConflict(error) || !version) throw error;
    if (found.positionTime === positionTime) throw new Conflict(found);
    await deleteObject(connection, { id });
  }
}
