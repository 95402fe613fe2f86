// What the viewer may do. The node decides; the console only avoids offering what it would refuse.

import { formatLength } from "./geometry.js";

/** Returns the patterns of ids or names for which a verb is granted. @param {Identity} identity @param {string} verb */
function patternsOf({ subject, grants }, verb) {
  return grants.flatMap((grant) => {
    const [verbs = "", ...pattern] = grant.split(":");
    return verbs.split(",").includes(verb) ? [pattern.join(":").split("{sub}").join(subject)] : [];
  });
}

/**
 * Returns why the viewer may not do something, or "". Without an id, a grant for any id is enough.
 * @param {Identity | null} identity @param {string} verb @param {string} [id]
 */
export function denialOf(identity, verb, id) {
  if (!identity || identity.grants.includes("admin")) return "";
  const matches = (/** @type {string} */ pattern) => id === undefined || (pattern.endsWith("*") ? id.startsWith(pattern.slice(0, -1)) : id === pattern);
  return patternsOf(identity, verb).some(matches) ? "" : `Your token lacks the grant ${verb}${id === undefined ? "" : `:${id}`}.`;
}

/** Returns the circle to which the grants limit the view, if they do. @param {Identity} identity @returns {Around | null} */
export function boundOf({ subject, grants }) {
  const bounds = grants.flatMap((grant) => {
    const [, radius, id] = /^within:([^:]+):(.+)$/.exec(grant) ?? [];
    return id ? [{ objectId: id.split("{sub}").join(subject), radius: Number(radius) }] : [];
  });
  return grants.includes("admin") ? null : bounds.sort((a, b) => b.radius - a.radius)[0] ?? null;
}

/** Says who the viewer is, and which part of the world the map shows. @param {Identity} identity @param {Space} world */
export function describeIdentity(identity, world) {
  const { subject, grants } = identity, bound = boundOf(identity);
  const readable = patternsOf(identity, "read");
  const seesAll = grants.includes("admin") || readable.includes("*");
  if (!seesAll && readable.length === 0) return `You are ${subject}, and may read no objects.`;
  const area = bound ? ` within ${formatLength(world, bound.radius)} of ${bound.objectId}` : "";
  return `You are ${subject}, and see ${seesAll ? "all objects" : `only ${readable.join(", ")}`}${area}.`;
}
