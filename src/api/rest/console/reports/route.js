// The line and the speeds of each trip, from the positions that the history has recorded. They are only drawn: all figures are the node's.

import { distanceIn } from "../geometry.js";

/** The node measures a trip's `maxSpeed` over this time too. */
const SPEED_WINDOW_MS = 10_000;
/** For a moment, a vehicle may exceed its `maxSpeed` by this factor. */
const SPEED_SLACK = 1.5;

/**
 * @typedef {TimeRange & {speed: number, at: Point}} Step
 * @typedef {Trip & {fixes: Fix[], steps: Step[]}} Part A trip, a stop or a gap, with its positions and speeds. A gap has no speed.
 * @typedef {{world: Space, stopRadius: number, accuracyMax: number}} Tolerances
 */

/**
 * Returns a trip's positions between its ends, which need not be recorded ones. The history also has those that the node has
 * skipped as spikes. They are out of the reach of the trip's highest speed.
 * @param {Trip} trip @param {Fix[]} recorded @param {Tolerances} tolerances
 */
function fixesOf({ first, last, start, end, maxSpeed }, recorded, { world, stopRadius, accuracyMax }) {
  let previous = { ...first, time: start };
  const fixes = [previous];
  for (const fix of recorded) {
    const reach = 2 * stopRadius + SPEED_SLACK * maxSpeed * Math.max(fix.time - previous.time, SPEED_WINDOW_MS) / 1000;
    if ((fix.fields?.accuracy ?? 0) <= accuracyMax && distanceIn(world, previous, fix) <= reach) fixes.push(previous = fix);
  }
  return [...fixes, { ...last, time: end }];
}

/** @param {Trip} trip @param {Fix[]} fixes @param {Space} world */
function stepsOf({ first, start, end, maxSpeed }, fixes, world) {
  /** @type {Step[]} */
  const steps = [];
  let previous = { ...first, time: start };
  for (const fix of fixes) {
    if (fix.time < Math.min(previous.time + SPEED_WINDOW_MS, end)) continue;
    const speed = Math.min(1000 * distanceIn(world, previous, fix) / (fix.time - previous.time), maxSpeed);
    steps.push({ from: previous.time, to: fix.time, speed, at: previous });
    previous = fix;
  }
  return steps;
}

/** Both lists are in order of time. @param {Trip[]} items @param {Fix[]} recorded @param {Tolerances} tolerances @returns {Part[]} */
export function partsOf(items, recorded, tolerances) {
  let index = 0;
  return items.map((item) => {
    const { kind, first, last, start, end } = item, ends = [{ ...first, time: start }, { ...last, time: end }];
    if (kind !== "trip") return { ...item, fixes: ends, steps: kind === "stop" ? [{ from: start, to: end, speed: 0, at: first }] : [] };
    while ((recorded[index]?.time ?? Infinity) <= start) index++;
    const from = index;
    while ((recorded[index]?.time ?? Infinity) < end) index++;
    const fixes = fixesOf(item, recorded.slice(from, index), tolerances);
    return { ...item, fixes, steps: stepsOf(item, fixes, tolerances.world) };
  });
}
