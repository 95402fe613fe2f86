// The node's time. The times of positions are by that clock, and a phone's can be off by hours.

/** The header `Date` is cut to the second. */
const RESOLUTION_MS = 1000;

let offsetMs = 0;

/** Returns the Unix milliseconds. */
export const nodeTime = () => Date.now() + offsetMs;

/** Corrects the clock if a response disagrees with it. @param {Response} response @param {number} sentAt by the browser's clock */
export function synchronize(response, sentAt) {
  const date = Date.parse(response.headers.get("Date") ?? ""), least = date - Date.now(), most = date + RESOLUTION_MS - sentAt;
  /** @type {(offset: number) => boolean} */
  const isPossible = (offset) => offset >= least - RESOLUTION_MS && offset <= most + RESOLUTION_MS;
  if (!Number.isNaN(date) && !isPossible(offsetMs)) offsetMs = isPossible(0) ? 0 : Math.round((least + most) / 2);
}
