// The state that the page's address holds, so that a view can be shared and the browser's history works.

/** @typedef {Record<string, string>} Changes An empty value removes a parameter. */

/** @type {(name: string) => string} */
export const parameter = (name) => new URLSearchParams(location.search).get(name) ?? "";

/** @param {Changes} changes */
function changed(changes) {
  const all = Object.entries({ ...Object.fromEntries(new URLSearchParams(location.search)), ...changes });
  const query = String(new URLSearchParams(all.filter(([, value]) => value !== ""))).replace(/%2C|%3A/g, decodeURIComponent);
  return location.pathname + (query && `?${query}`);
}

/** Records what the page already shows. @type {(changes: Changes) => void} */
export const remember = (changes) => history.replaceState(null, "", changed(changes));

/** Shows another state, from which the browser can go back. @param {Changes} changes */
export function navigate(changes) {
  if (changed(changes) !== changed({})) history.pushState(null, "", changed(changes));
  dispatchEvent(new PopStateEvent("popstate"));
}

/** @type {(id: string) => void} */
export const showOnMap = (id) => navigate({ view: "map", id, at: "" });

/** Shows an object's trips and stops on a day, by default today. @type {(vehicle: string, day?: string) => void} */
export const showDay = (vehicle, day = "") => navigate({ view: "reports", vehicle, day });
