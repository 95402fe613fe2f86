// The bounds of a day, and the sums of its trips and stops.

import { formatDate } from "../format.js";

/**
 * @typedef {object} Totals
 * @property {string} id
 * @property {number} distance That of the trips. Nobody knows how far a vehicle has driven in a gap.
 * @property {number} drivingMs
 * @property {number} stoppedMs
 * @property {number} gapMs
 * @property {number} trips
 * @property {number} stops
 * @property {number} maxSpeed
 */

/** Returns a day in the browser's time zone, which may have 23 or 25 hours. @param {string} date @returns {TimeRange} */
export function rangeOfDay(date) {
  const start = new Date(`${date}T00:00`);
  if (formatDate(start.getTime()) !== date) throw new Error(`The day is "${date}". Choose a date such as ${formatDate(Date.now())}.`);
  return { from: start.getTime(), to: new Date(start.getFullYear(), start.getMonth(), start.getDate() + 1).getTime() - 1 };
}

/** Adds an item of a search to the last vehicle's totals, or begins the next vehicle's. @param {Totals[]} all @param {Trip} item */
export function addToTotals(all, { id, kind, start, end, distance, maxSpeed }) {
  let totals = all.at(-1);
  if (totals?.id !== id) all.push(totals = { id, distance: 0, drivingMs: 0, stoppedMs: 0, gapMs: 0, trips: 0, stops: 0, maxSpeed: 0 });
  if (kind === "trip") {
    totals.trips++;
    totals.distance += distance;
    totals.drivingMs += end - start;
    totals.maxSpeed = Math.max(totals.maxSpeed, maxSpeed);
  } else if (kind === "stop") {
    totals.stops++;
    totals.stoppedMs += end - start;
  } else {
    totals.gapMs += end - start;
  }
}
