// The fields in which two JSON objects differ, as a merge patch (RFC 7396) and as the condition that nobody else has changed them.

/** The node's limits for a patch and a filter. A character has up to three bytes. */
const PATCH_LEVELS_MAX = 32;
const CONDITIONS_MAX = 64;
const CONDITION_LENGTH_MAX = Math.floor(4096 / 3);
const PATH_NAMES_MAX = 8;

/** @typedef {Record<string, unknown>} JsonObject */
/** @typedef {{path: string[], from: unknown, to: unknown}} Change `undefined` stands for a missing field. */

/** @param {unknown} value @returns {value is JsonObject} */
const isObject = (value) => value instanceof Object && !Array.isArray(value);

/** @type {(value: unknown, name: string) => unknown} */
const fieldOf = (value, name) => isObject(value) && Object.hasOwn(value, name) ? value[name] : undefined;

/** Retains the text of each number. @type {(key: string, value: unknown, context?: {source: string}) => unknown} */
function exact(_, value, context) {
  if (typeof value !== "number") return value;
  if (!context || !JSON.rawJSON) throw new Error("this browser may round numbers");
  return JSON.rawJSON(context.source);
}

/** Returns null unless a text is a JSON object. As in a patch, the empty text counts as `{}`. @param {string | null} text */
export function parseObject(text) {
  try {
    const value = JSON.parse(text === "" ? "{}" : text ?? "null", exact);
    return isObject(value) ? value : null;
  } catch {
    return null;
  }
}

/** An array counts as one field. @param {unknown} from @param {unknown} to @param {string[]} path @returns {Change[]} */
export function changesBetween(from, to, path = []) {
  if (!isObject(from) || !isObject(to)) return JSON.stringify(from) === JSON.stringify(to) ? [] : [{ path, from, to }];
  return Object.keys({ ...from, ...to }).flatMap((name) => changesBetween(fieldOf(from, name), fieldOf(to, name), [...path, name]));
}

/** @type {(object: JsonObject, path: string[], value: unknown) => boolean} */
export const hasAt = (object, path, value) => changesBetween(path.reduce(fieldOf, object), value).length === 0;

/** @type {(object: JsonObject, path: string[]) => boolean} */
export const hasParent = (object, path) => isObject(path.slice(0, -1).reduce(fieldOf, object));

/** @type {(object: unknown, path: string[], value: unknown) => unknown} */
function withField(object, [name, ...rest], value) {
  return name === undefined ? value : { ...isObject(object) && object, [name]: withField(fieldOf(object, name), rest, value) };
}

/** Returns the text of an object after some changes. @type {(object: JsonObject, changes: Change[]) => string} */
export const applied = (object, changes) => JSON.stringify(changes.reduce((result, { path, to }) => withField(result, path, to), /** @type {unknown} */ (object)));

/** A merge patch cannot set a field to null. @type {(value: unknown, level: number) => boolean} */
const fitsPatch = (value, level) => value !== null && level < PATCH_LEVELS_MAX && (!isObject(value) || Object.values(value).every((field) => fitsPatch(field, level + 1)));

/** Returns null if no patch makes these changes. @param {Change[]} changes */
export function patchOf(changes) {
  if (!changes.every(({ path, to }) => fitsPatch(to, path.length))) return null;
  return changes.reduce((patch, { path, to }) => withField(patch, path, to ?? null), /** @type {unknown} */ ({}));
}

/**
 * Returns "" if no filter can test that a field still has its old value. `IS NULL` would also hold below a parent that is no object any more.
 * @param {Change} change
 */
function testOf({ path, from }) {
  if (path.length > PATH_NAMES_MAX || !path.every((name) => /^[\p{L}\p{N}_ -]+$/u.test(name))) return "";
  const field = path.map((name) => `"${name}"`).join("."), text = JSON.stringify(from ?? null);
  if (typeof from === "string") return /\p{C}/u.test(from) ? "" : `${field} = '${from.replaceAll("'", "''")}'`;
  return /^(true|false|-?[\d.]{1,38})$/.test(text) ? `${field} = ${text}` : "";
}

/** Returns the filter that holds while the changed fields are as in `base`, or "" if there is none. @param {JsonObject} base @param {Change[]} changes */
export function conditionOf(base, changes) {
  const tests = changes.map(testOf), condition = tests.join(" AND ");
  // A filter would test the `properties` of a Feature.
  return base.type !== "Feature" && tests.every(Boolean) && tests.length <= CONDITIONS_MAX && condition.length <= CONDITION_LENGTH_MAX ? condition : "";
}
