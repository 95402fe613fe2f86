// The lists and the details in the map's side panel.

import { actionOf } from "../demo.js";
import { actionButton, element, render } from "../dom.js";
import { counted, formatAge, formatValue } from "../format.js";
import { formatPoint } from "../geometry.js";

const VALUE_LENGTH_MAX = 2000;
const PREFIXES_SHOWN_MAX = 8;
/** The multiple of its fair part at which a group's bar is full. */
const LOAD_SHOWN_MAX = 3;

/** @param {string[]} ids */
export function showSuggestions(ids) {
  render("ids", ...ids.map((id) => new Option("", id)));
}

/** @param {number} hue */
function swatchOf(hue) {
  const swatch = element("i", "swatch");
  swatch.style.setProperty("--hue", String(hue));
  return swatch;
}

/** Lists the most frequent prefixes with their colours. @param {string[]} prefixes @param {import("../topology.js").Topology} topology */
export function showPrefixes(prefixes, topology) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const prefix of prefixes) counts.set(prefix, (counts.get(prefix) ?? 0) + 1);
  const frequent = [...counts].sort(([, a], [, b]) => b - a).slice(0, PREFIXES_SHOWN_MAX).sort(([a], [b]) => a.localeCompare(b));
  render("prefixes", ...frequent.map(([prefix, count]) => (
    element("h3", "", swatchOf(topology.hueOfPrefix(prefix)), element("span", "", prefix || "(none)"), element("span", "soft", counted(count, "dot")))
  )));
}

/** @type {(plan: Cell["plan"]) => string | undefined} */
const shareOf = (plan) => plan ? plan.pinned ? "pinned" : `share ${Math.round(plan.share * 100)} %` : undefined;

/** Returns a line with a group's objects, load and share, and a bar for the load. @param {Cell | undefined} cell @param {number} hue */
function loadOf(cell, hue) {
  if (!cell?.load) return [];
  const { load: { objects, ratio }, plan } = cell;
  const texts = [counted(objects, "object"), ratio === null ? undefined : `load ${ratio.toFixed(2)}`, shareOf(plan)];
  const line = element("p", "load soft", texts.filter(Boolean).join(", "));
  if (ratio === null) return [line];
  const bar = element("div", "bar");
  bar.style.setProperty("--hue", String(hue));
  bar.style.setProperty("--fill", `${Math.round(100 * Math.min(ratio / LOAD_SHOWN_MAX, 1))}%`);
  bar.style.setProperty("--fair", `${Math.round(100 / LOAD_SHOWN_MAX)}%`);
  return [line, bar];
}

/** @param {import("../topology.js").Topology} topology */
export function showGroups(topology) {
  const nodes = topology.nodes();
  // A node lists its own group first, and both that node and its group can change.
  const groups = [...topology.world?.groups ?? []].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  render("groups", ...groups.flatMap(({ name, state, unreachableSince }) => {
    const note = unreachableSince === null ? element("span", "soft", state) : element("span", "alert", "does not respond");
    const buttons = nodes.filter(({ group }) => group === name).map((node) => {
      const text = `${node.role === "super-peer" ? "◆" : "■"} ${node.name}`, action = actionOf(node.demo);
      const button = actionButton(text, { name: "node", value: node.nodeId, className: `node ${node.state}` });
      button.title = `${node.role}, ${node.state}${action ? `: click to ${action} it` : ""}`;
      return button;
    });
    const cell = topology.world?.cells.find(({ group }) => group === name), hue = topology.hueOf(name);
    const heading = element("h3", "", swatchOf(hue), element("span", "", cell?.label ? `${name} (${cell.label})` : name), note);
    return [heading, ...loadOf(cell, hue), ...buttons];
  }));
}

/** @typedef {import("./selection.js").SelectedObject} SelectedObject */

/** What a phone shows without scrolling. @param {SelectedObject} selected @param {Space} world */
export function objectDetails({ id, put, marker, isShape, positionTime, absence }, world) {
  if (!put) return { id, state: absence };
  return { id, "position": marker ? formatPoint(world, marker.to) : isShape ? undefined : "none", "last seen": positionTime ? formatAge(positionTime) : undefined };
}

/** @param {SelectedObject} selected @param {import("../topology.js").Topology} topology */
export function storageDetails({ put, location }, topology) {
  const rows = {
    value: put?.valueOmitted ? "(more than 16 KiB: open the object)" : formatValue(put?.object?.value ?? "", VALUE_LENGTH_MAX),
    type: put?.object?.contentType,
  };
  if (typeof location === "string") return { ...rows, home: location };
  const { home, onItsWay, replicas } = location;
  const names = replicas.map(({ nodeId, state }) => topology.nameOf(nodeId) + (state === "alive" ? "" : ` (${state})`));
  return { ...rows, home: onItsWay ? `${onItsWay.from} → ${onItsWay.to}` : home?.group, replicas: names.sort().join(", ") };
}

/** @param {MapNode} node @param {Space} world */
export function nodeDetails({ name, nodeId, group, zone, role, state, position, cell, demo }, world) {
  const at = formatPoint(world, position) + (cell ? `, in the cell of ${cell}` : "");
  return { node: name, id: nodeId, group, zone: zone ?? undefined, role, state, position: at, address: demo?.url, error: demo?.error ?? undefined };
}

/** @param {Cell} cell @param {World} world */
export function cellDetails({ group, label, members, capacity, site, neighbours, load, plan }, { groups, world }) {
  const status = groups.find(({ name }) => name === group), since = status?.unreachableSince;
  const state = status && `${status.state}, ${counted(status.slots, "slot")}${since ? `, no response since ${new Date(since).toLocaleString()}` : ""}`;
  const amounts = load && `${counted(load.objects, "object")}, ${counted(load.bytes, "byte")}, ${counted(load.operations, "operation")} a second`;
  const balance = { load: amounts ?? undefined, plan: shareOf(plan) };
  return { group, label: label ?? undefined, ...balance, members: `${members} of ${capacity}${since ? " when it last responded" : ""}`, site: formatPoint(world, site), neighbours: neighbours.join(", ") || "none", state };
}
