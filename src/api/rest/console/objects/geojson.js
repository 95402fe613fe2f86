// Turns a GeoJSON file into objects. As in `nomad import`, a point becomes a position whose value is its properties, and any other
// geometry becomes a shape. A point with a `radius` is a circle.

const GEOMETRY_TYPES = /^((Multi)?(Point|LineString|Polygon)|GeometryCollection)$/;

/** @typedef {{id: string, text: string, contentType: string, position?: Position}} ImportedObject */

/** @param {Uint8Array} bytes */
function decode(bytes) {
  const encoding = bytes[0] === 0xff || bytes[1] === 0 ? "utf-16le" : bytes[0] === 0xfe || bytes[0] === 0 ? "utf-16be" : "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw new Error("The file is not text in UTF-8 or UTF-16. Unpack it, or save it as UTF-8.");
  }
}

/** Retains the digits of integers that a JavaScript number would round. @type {(key: string, value: unknown, context?: {source: string}) => unknown} */
function exact(key, value, context) {
  if (!Number.isInteger(value) || Number.isSafeInteger(value)) return value;
  if (!context || !JSON.rawJSON) throw new Error(`this browser would round the number in "${key}"; use nomad import`);
  return JSON.rawJSON(context.source);
}

/** Parses one document, or one on each line. @param {string} text @returns {GeoJsonDocument[]} */
function parse(text) {
  try {
    return [JSON.parse(text, exact)].flat();
  } catch (error) {
    const lines = text.replaceAll("\x1e", "").split(/\r\n?|\n/).map((line) => line.trim());
    if (!lines.find(Boolean)?.endsWith("}")) throw new Error(`The file is not JSON: ${error}`, { cause: error });
    return lines.flatMap((line, index) => {
      try {
        return line ? [JSON.parse(line, exact)] : [];
      } catch (cause) {
        throw new Error(`Line ${index + 1} is not JSON: ${cause}`, { cause });
      }
    });
  }
}

/** Returns the first position that is invalid. @type {(nested: unknown, isValid: (x: number, y: number) => boolean) => unknown} */
function findInvalid(nested, isValid) {
  if (!Array.isArray(nested)) return nested ?? null;
  if (Array.isArray(nested[0])) return nested.map((part) => findInvalid(part, isValid)).find((found) => found !== undefined);
  return nested.length >= 2 && nested.every(Number.isFinite) && isValid(nested[0], nested[1]) ? undefined : nested;
}

/** @param {GeoJsonDocument} given @param {number} number @param {Space} world @returns {ImportedObject} */
function objectOf(given, number, { kind, minX, minY, width, height }) {
  const feature = GEOMETRY_TYPES.test(given?.type) ? { type: "Feature", geometry: given } : given;
  if (feature?.type !== "Feature") throw new Error(`Item ${number} is no GeoJSON Feature or geometry.`);
  const { geometry } = feature, properties = feature.properties ?? {}, name = feature.id ?? properties.id ?? number;
  const id = typeof name === "string" ? name : JSON.stringify(name);
  const isShape = geometry && (geometry.type !== "Point" || typeof properties.radius === "number");
  // A shape may leave a plane, and published outlines exceed the Earth by rounding errors.
  const slack = !isShape ? 0 : kind === "earth" ? 1e-4 : Infinity;
  /** @type {(x: number, y: number) => boolean} */
  const isInside = (x, y) => x >= minX - slack && x <= minX + width + slack && y >= minY - slack && y <= minY + height + slack;
  const invalid = geometry && !geometry.geometries ? findInvalid(geometry.coordinates, isInside) : undefined;
  if (invalid !== undefined) {
    const remedy = kind === "earth" ? "Give longitude and latitude in degrees (EPSG:4326)." : `It reaches from ${minX}, ${minY} to ${minX + width}, ${minY + height}.`;
    throw new Error(`Feature ${number} has the position ${JSON.stringify(invalid)}, which is not in the world. ${remedy}`);
  }
  if (isShape) return { id, contentType: "application/geo+json", text: JSON.stringify({ type: "Feature", geometry: { longSides: feature.longSides, ...geometry }, properties }) };
  const [x = 0, y = 0, z] = /** @type {number[]} */ (geometry?.coordinates ?? []);
  return { id, contentType: "application/json", text: JSON.stringify(properties), position: geometry ? { x, y, z } : undefined };
}

/** A feature's id is its `id`, else that property, else its number. Throws if the file has an error. @param {Uint8Array} bytes @param {Space} world */
export function readGeoJson(bytes, world) {
  const features = parse(decode(bytes)).flatMap((root) => Array.isArray(root?.features) ? root.features.map((feature) => ({ longSides: root.longSides, ...feature })) : [root]);
  const objects = features.map((feature, index) => objectOf(feature, index + 1, world)), ids = new Set();
  const repeated = objects.find(({ id }) => ids.has(id) || !ids.add(id));
  if (repeated) throw new Error(`Two features have the id "${repeated.id}". Give each its own.`);
  if (objects.length === 0) throw new Error("The file has no features.");
  return objects;
}
