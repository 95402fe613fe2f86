// The state that the page's address holds, so that a view can be shared and the browser's history works.

/** @typedef {Record<string, string>} Changes An empty value removes a parameter. */

/** Each view has its own values of these. Otherwise the filter of Objects would hide the fences on the map. */
const LOCAL_PARAMETERS = ["prefix", "where", "order", "page", "trip", "who", "fence", "area", "since", "until"];

/** @type {Map<string, Changes>} The local parameters of each view when the viewer left it. */
const retained = new Map();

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
  const view = parameter("view") || "map", target = changes.view || view;
  retained.set(view, Object.fromEntries(LOCAL_PARAMETERS.map((name) => [name, parameter(name)])));
  const address = changed({ ...Object.fromEntries(LOCAL_PARAMETERS.map((name) => [name, ""])), ...retained.get(target), ...changes });
  if (address !== changed({})) history.pushState(null, "", address);
  dispatchEvent(new PopStateEvent("popstate"));
}

/** The address of a map without "Who was here". */
export const NO_VISITORS = { who: "", fence: "", area: "", since: "", until: "", page: "" };

/** @type {(id: string) => void} */
export const showOnMap = (id) => navigate({ view: "map", id, at: "", ...NO_VISITORS });

/** Shows an object's trips and stops on a day, by default today. @type {(vehicle: string, day?: string) => void} */
export const showDay = (vehicle, day = "") => navigate({ view: "reports", vehicle, day, trip: "", page: "" });
