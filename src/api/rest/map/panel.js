// The side panel. All text reaches the page as text nodes, never as markup.

import { formatPoint } from "./geometry.js";

const EVENTS_MAX = 50;
const VALUE_LENGTH_MAX = 2000;
const HEX_BYTES_MAX = 256;
const PREFIXES_SHOWN_MAX = 8;
/** The multiple of its fair part at which a group's bar is full. */
const LOAD_SHOWN_MAX = 3;

/** Returns the page's element with this id. @template {HTMLElement} T @param {string} id @param {new () => T} type @returns {T} */
export function byId(id, type) {
  const found = document.getElementById(id);
  if (!(found instanceof type)) throw new Error(`the page has no #${id}`);
  return found;
}

/** @type {(tag: string, className: string, ...children: (Node | string)[]) => HTMLElement} */
function element(tag, className, ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.append(...children);
  return created;
}

/**
 * Gives an element these children. Equal ones stay, so that focus and selected text survive.
 * @type {(id: string, ...children: Node[]) => void}
 */
function render(id, ...children) {
  const parent = byId(id, HTMLElement);
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(child);
    else if (!old.isEqualNode(child)) old.replaceWith(child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild?.remove();
}

/** @type {(id: string, text: string) => void} */
export const showText = (id, text) => render(id, ...text ? [new Text(text)] : []);

/** @type {(count: number, noun: string) => string} */
export const counted = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;

/** Returns what a click on a node does in the demo. @type {(node: MapNode) => "kill" | "restart" | undefined} */
export const actionOf = ({ demo }) => demo?.state === "running" ? "kill" : demo?.state === "killed" ? "restart" : undefined;

/** @param {string} text */
export function logEvent(text, list = "events") {
  const events = byId(list, HTMLElement);
  events.prepend(element("li", "", element("time", "soft", new Date().toLocaleTimeString("en-GB")), element("span", "", text)));
  while (events.children.length > EVENTS_MAX) events.lastChild?.remove();
}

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

/** Lists the most frequent prefixes with their colours. @param {string[]} prefixes @param {import("./topology.js").Topology} topology */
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

/** @param {import("./topology.js").Topology} topology */
export function showGroups(topology) {
  const nodes = topology.nodes();
  // A node lists its own group first, and both that node and its group can change.
  const groups = [...topology.world?.groups ?? []].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  render("groups", ...groups.flatMap(({ name, state, unreachableSince }) => {
    const note = unreachableSince === null ? element("span", "soft", state) : element("span", "alert", "does not respond");
    const buttons = nodes.filter(({ group }) => group === name).map((node) => {
      const button = element("button", `node ${node.state}`, `${node.role === "super-peer" ? "◆" : "●"} ${node.name}`), action = actionOf(node);
      button.dataset.node = node.nodeId;
      button.title = `${node.role}, ${node.state}${action ? `: click to ${action} it` : ""}`;
      return button;
    });
    const cell = topology.world?.cells.find(({ group }) => group === name), hue = topology.hueOf(name);
    const heading = element("h3", "", swatchOf(hue), element("span", "", cell?.label ? `${name} (${cell.label})` : name), note);
    return [heading, ...loadOf(cell, hue), ...buttons];
  }));
}

/** Shows a value as text if it is UTF-8, and else its first bytes in hexadecimal. @param {WatchEvent} put */
function formatValue({ object, valueOmitted }) {
  if (valueOmitted) return "(more than 16 KiB: read it with nomad get)";
  const bytes = Uint8Array.from(atob(object?.value ?? ""), (letter) => letter.charCodeAt(0));
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(bytes);
    return text.length > VALUE_LENGTH_MAX ? `${text.slice(0, VALUE_LENGTH_MAX)}…` : text || "(empty)";
  } catch {
    const hex = [...bytes.subarray(0, HEX_BYTES_MAX)].map((byte) => byte.toString(16).padStart(2, "0"));
    return `${counted(bytes.length, "byte")}: ${hex.join(" ")}${bytes.length > HEX_BYTES_MAX ? " …" : ""}`;
  }
}

/** @param {Record<string, string | undefined>} rows */
export function showDetails(rows) {
  const pairs = Object.entries(rows).flatMap(([name, text]) => text ? [element("dt", "", name), element("dd", name, text)] : []);
  render("details", ...pairs);
  byId("inspector", HTMLElement).hidden = pairs.length === 0;
}

/** @param {import("./selection.js").SelectedObject} selected @param {import("./topology.js").Topology} topology @param {Space} world */
export function objectDetails({ id, put, marker, location, absence }, topology, world) {
  if (!put) return { id, state: absence };
  const rows = { id, value: formatValue(put), type: put.object?.contentType, position: marker ? formatPoint(world, marker.to) : "none" };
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
