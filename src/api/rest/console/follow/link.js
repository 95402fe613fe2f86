// What a link to this page says. All of it is in the fragment, which a browser sends to no server.

import { isToken } from "../token.js";

/** @typedef {{id: string, token: string, to: string}} Link */

/** Returns null if the link is damaged, as when a message has cut it short. @param {string} fragment @returns {Link | null} */
export function parseLink(fragment) {
  const given = new URLSearchParams(fragment.slice(1));
  const link = { id: given.get("id") ?? "", token: given.get("token") ?? "", to: given.get("to") ?? "" };
  return link.id && (!link.token || isToken(link.token)) ? link : null;
}

/** Returns null unless the text is `x,y`, and that is in the world. @param {string} text @param {Space} world @returns {Point | null} */
export function parsePoint(text, { minX, minY, width, height }) {
  const [x = NaN, y = NaN, ...others] = text.split(",").map((part) => part.trim() ? Number(part) : NaN);
  return others.length === 0 && x >= minX && x <= minX + width && y >= minY && y <= minY + height ? { x, y } : null;
}
