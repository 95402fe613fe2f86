// The bounds of a day, and the remark on its distance.

import { formatDate } from "../format.js";
import { formatDistance } from "../geometry.js";

/** Returns a day in the browser's time zone, up to the next midnight. It may have 23 or 25 hours. @param {string} date @returns {TimeRange} */
export function rangeOfDay(date) {
  const start = new Date(`${date}T00:00`);
  if (formatDate(start.getTime()) !== date) throw new Error(`The day is "${date}". Choose a date such as ${formatDate(Date.now())}.`);
  return { from: start.getTime(), to: new Date(start.getFullYear(), start.getMonth(), start.getDate() + 1).getTime() };
}

/** Returns the remark that follows a distance, if a part of it is a straight line. @type {(world: Space, straightDistance: number) => string} */
export const straightRemark = (world, straightDistance) => straightDistance > 0 ? ` (${formatDistance(world, straightDistance)} as a straight line)` : "";
