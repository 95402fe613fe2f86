// The bounds of a day, and the sums of its trips and stops.

import { formatDate } from "../format.js";
import { formatDistance } from "../geometry.js";

/**
 * @typedef {object} Totals
 * @property {string} id
 * @property {number} distance That of all items, gaps included.
 * @property {number} straightDistance The part of it that is a straight line between rare positions.
 * @property {number} drivingMs
 * @property {number} stoppedMs
 * @property {number} gapMs
 * @property {number} trips Those that begin in the range, as with `stops`.
 * @property {number} stops
 * @property {number} maxSpeed
 */

/** Returns a day in the browser's time zone, up to the next midnight. It may have 23 or 25 hours. @param {string} date @returns {TimeRange} */
export function rangeOfDay(date) {
  const start = new Date(`${date}T00:00`);
  if (formatDate(start.getTime()) !== date) throw new Error(`The day is "${date}". Choose a date such as ${formatDate(Date.now())}.`);
  return { from: start.getTime(), to: new Date(start.getFullYear(), start.getMonth(), start.getDate() + 1).getTime() };
}

/** Adds an item of a search to the last vehicle's totals, or begins the next vehicle's. @param {Totals[]} all @param {Trip} item */
export function addToTotals(all, { id, kind, start, end, distance, straightDistance, maxSpeed, cutAtStart }) {
  let totals = all.at(-1);
  if (totals?.id !== id) all.push(totals = { id, distance: 0, straightDistance: 0, drivingMs: 0, stoppedMs: 0, gapMs: 0, trips: 0, stops: 0, maxSpeed: 0 });
  totals.distance += distance;
  totals.straightDistance += straightDistance;
  if (kind === "trip") {
    if (!cutAtStart) totals.trips++;
    totals.drivingMs += end - start;
    totals.maxSpeed = Math.max(totals.maxSpeed, maxSpeed);
  } else if (kind === "stop") {
    if (!cutAtStart) totals.stops++;
    totals.stoppedMs += end - start;
  } else {
    totals.gapMs += end - start;
  }
}

/** Returns the remark that follows a distance, if a part of it is a straight line. @type {(world: Space, straightDistance: number) => string} */
export const straightRemark = (world, straightDistance) => straightDistance > 0 ? ` (${formatDistance(world, straightDistance)} as a straight line)` : "";
