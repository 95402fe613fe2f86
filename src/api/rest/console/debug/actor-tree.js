// Draws a supervision tree as a table. Beside it, an arc joins each sender to its receiver.

import { actionButton, element } from "../dom.js";
import { formatCount } from "../format.js";
import { formatMicros, sumOf, svg, withStyle } from "./parts.js";

/** The readings that a sparkline shows, one per poll. */
export const HISTORY_MAX = 60;
/** A restart is highlighted for this many polls. */
const HIGHLIGHT_POLLS = 8;
/** The names in traces that are not actors. */
export const OUTSIDE = new Map([["client", "clients"], ["embedded", "library calls"], ["link", "other nodes"], ["writer", "the disk"]]);

/** @type {(tree: ActorTree, flows: ActorFlow[]) => number} */
export const rateOf = (tree, flows) => sumOf(flows, ({ messages }) => messages) * 1e6 / tree.windowMicros;

/** @type {(rate: number) => string} */
export const formatRate = (rate) => rate > 0 && rate < 10 ? rate.toFixed(1) : formatCount(rate);

/** @type {(tree: ActorTree, name: string) => number} */
const inflowOf = (tree, name) => rateOf(tree, tree.flows.filter(({ to }) => to === name));

/** Returns the senders and receivers outside the tree, and then the tree depth-first. @param {ActorTree} tree @returns {ActorLine[]} */
function linesOf({ actors, flows }) {
  /** @type {(parent: string | null, depth: number) => ActorLine[]} */
  const below = (parent, depth) => actors.filter((actor) => actor.parent === parent).flatMap((actor) => [{ name: actor.name, depth, actor }, ...below(actor.name, depth + 1)]);
  // The fixed names come first, so that the lines do not move as flows come and go.
  const outside = [...OUTSIDE.keys()].map((name) => ({ name, depth: 0 })), lines = [...outside, ...below(null, 0)];
  const others = new Set(flows.flatMap(({ from, to }) => [from, to]).filter((name) => !lines.some((line) => line.name === name)));
  return [...lines, ...[...others].map((name) => ({ name, depth: 0 }))];
}

/** The drawing has ten units for each line, and is stretched over the table's body. @param {ActorTree} tree @param {ActorLine[]} lines @param {string} selected */
function drawArcs(tree, lines, selected) {
  const indexOf = (/** @type {string} */ name) => lines.findIndex((line) => line.name === name);
  const arcs = tree.flows.filter(({ from, to }) => from !== to).map((flow) => {
    const [from, to] = [indexOf(flow.from), indexOf(flow.to)], rate = rateOf(tree, [flow]);
    // An arc leaves below the middle of a line, and arrives above it.
    const [start, end] = [from * 10 + 6.5, to * 10 + 4], bend = 100 - 130 * Math.sqrt(Math.abs(to - from) / lines.length);
    const role = flow.to === selected ? "in" : flow.from === selected ? "out" : selected ? "other" : "";
    const curve = svg("path", { "d": `M100 ${start}C${bend} ${start} ${bend} ${end} 94 ${end}`, "stroke-width": (1 + 1.5 * Math.log10(1 + rate)).toFixed(1) });
    const head = svg("polygon", { points: `93,${end - 1.8} 100,${end} 93,${end + 1.8}` });
    return svg("g", { class: role }, svg("title", {}, `${flow.from} → ${flow.to}: ${formatRate(rate)}/s`), curve, head);
  });
  return svg("svg", { "class": "arcs", "viewBox": `0 0 100 ${lines.length * 10}`, "preserveAspectRatio": "none", "aria-hidden": "true" }, ...arcs);
}

/** @param {number[]} rates the oldest first */
function drawSparkline(rates) {
  const top = Math.max(...rates, 1), points = rates.map((rate, index) => `${HISTORY_MAX - rates.length + index},${(15 - 14 * rate / top).toFixed(1)}`);
  return svg("svg", { "class": "sparkline", "viewBox": `0 0 ${HISTORY_MAX} 16`, "aria-hidden": "true" }, svg("polyline", { points: points.join(" ") }));
}

/** @param {ActorLine} line @param {ActorTree} tree @param {ActorTree[]} history @param {string} selected */
function drawLine({ name, depth, actor }, tree, history, selected) {
  const rates = history.map((earlier) => inflowOf(earlier, name));
  const before = history.slice(-HIGHLIGHT_POLLS)[0]?.actors.find((earlier) => earlier.name === name);
  const isRestarted = actor && before && actor.restarts > before.restarts;
  const state = isRestarted && actor.state === "running" ? "restarted" : actor?.state;
  /** @type {(times?: {p50: number, p99: number}) => string} */
  const percentiles = (times) => times && actor?.handled ? `${formatMicros(times.p50)} / ${formatMicros(times.p99)}` : "";
  const select = Object.assign(actionButton(name, { name: "inspect", value: name, className: "link" }), { ariaPressed: String(name === selected) });
  // Without its root, the process would exit.
  const kill = tree.allowsKill && actor?.parent ? Object.assign(actionButton("Kill", { name: "kill", value: name }), { ariaLabel: `Kill ${name}` }) : "";
  const isSupervisor = tree.actors.some(({ parent }) => parent === name);
  return element("tr", `${isSupervisor ? "supervisor" : ""} ${isRestarted ? "restarted" : ""}`,
    withStyle(element("td", "name", select), { depth }),
    element("td", `state ${!state ? "soft" : state === "running" ? "good" : state === "stopped" ? "alert" : "warn"}`, state ?? OUTSIDE.get(name) ?? ""),
    element("td", "number", rates.at(-1) ? formatRate(rates.at(-1) ?? 0) : ""),
    element("td", "wide", rates.some(Boolean) ? drawSparkline(rates) : ""),
    element("td", `number wide ${actor?.mailbox ? "warn" : "soft"}`, actor && !isSupervisor ? formatCount(actor.mailbox) : ""),
    element("td", "number wide", percentiles(actor?.waitMicros)),
    element("td", "number wide", percentiles(actor?.runMicros)),
    element("td", "number restarts alert", actor?.restarts ? formatCount(actor.restarts) : ""),
    element("td", "number", kill));
}

/** @param {ActorTree} tree @param {ActorTree[]} history the oldest first, up to `tree` @param {string} selected */
export function drawTree(tree, history, selected) {
  const lines = linesOf(tree);
  const headings = [["Actor", ""], ["State", "state"], ["Msg/s", "number"], ["1 min", "wide"], ["Mailbox", "number wide"], ["Wait p50 / p99", "number wide"], ["Run p50 / p99", "number wide"], ["Restarts", "number"], ["", ""]];
  const head = element("thead", "", element("tr", "", ...headings.map(([text = "", className = ""]) => element("th", className, text))));
  return [drawArcs(tree, lines, selected), element("table", "", head, element("tbody", "", ...lines.map((line) => drawLine(line, tree, history, selected))))];
}
