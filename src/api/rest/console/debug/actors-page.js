// The live supervision tree of any node, the messages between its actors, and their restarts.

import { navigate, parameter, remember } from "../address.js";
import { reasonOf, statusOf } from "../connection.js";
import { actionButton, attempt, byId, definitions, element, onAction, render, showText } from "../dom.js";
import { counted, formatCount, formatTime } from "../format.js";
import { POLL_MS } from "../session.js";
import { HISTORY_MAX, OUTSIDE, drawTree, formatRate, rateOf } from "./actor-tree.js";
import { buildView, formatMicros, part, renderKeepingFocus, sumOf } from "./parts.js";

const RESTARTS_SHOWN_MAX = 8;
const FLOWS_SHOWN_MAX = 8;

export class ActorsPage {
  #isShown = false;
  /** The node whose tree is shown. */
  #nodeId = "";
  /** @type {ActorTree[]} Its readings since the last failure to get one, the oldest first. */
  #history = [];
  #error = "";
  #session;
  #pollNow = () => {};

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    const bar = element("div", "row wrap", element("label", "", "Node ", part("select", "actors-node")), part("span", "actors-summary", "soft"));
    const columns = element("div", "columns", part("div", "actors-tree"), part("section", "actors-details"));
    if (!buildView(session, "actors-view", [bar, Object.assign(part("p", "actors-error", "alert"), { role: "alert" }), columns])) return;
    this.#pollNow = session.poll(POLL_MS, () => this.#isShown && this.#poll());
    const nodes = byId("actors-node", HTMLSelectElement);
    nodes.addEventListener("change", () => navigate({ node: nodes.value }));
    onAction("actors-view", "inspect", (name) => this.#inspect(name === parameter("inspect") ? "" : name));
    onAction("actors-view", "kill", (name) => this.#kill(name));
    onAction("actors-view", "traces", (actor) => navigate({ view: "traces", actor, object: "", result: "", request: "", next: "", all: "1" }));
  }

  /** @param {boolean} isShown */
  show(isShown) {
    this.#isShown = isShown && !this.#session.denial("admin");
    const nodeId = this.#isShown ? parameter("node") || (this.#session.topology.world?.nodeId ?? "") : "";
    if (nodeId !== this.#nodeId) [this.#nodeId, this.#history, this.#error] = [nodeId, [], ""];
    if (!this.#isShown) return;
    showText("actors-error", "");
    this.#render();
    this.#pollNow();
  }

  /** @param {string} path */
  #pathAtNode(path) {
    const group = this.#session.topology.nodes().find(({ nodeId }) => nodeId === this.#nodeId)?.group;
    return `/nomad/debug/${path}?${new URLSearchParams({ node: this.#nodeId, ...group && { group } })}`;
  }

  async #poll() {
    const nodeId = this.#nodeId;
    try {
      /** @type {ActorTree} */
      const tree = await this.#session.connection.request(this.#pathAtNode("actors"));
      if (nodeId !== this.#nodeId) return;
      [this.#history, this.#error] = [[...this.#history, tree].slice(-HISTORY_MAX), ""];
    } catch (error) {
      if (statusOf(error) === 401) throw error;
      if (nodeId !== this.#nodeId) return;
      const reason = [0, 503].includes(statusOf(error)) ? "it does not respond" : reasonOf(error);
      [this.#history, this.#error] = [[], `The actors of ${this.#session.topology.nameOf(nodeId)} are unknown: ${reason}.`];
    }
    this.#render();
  }

  /** @param {string} name */
  #inspect(name) {
    remember({ inspect: name });
    this.#render();
  }

  /** @param {string} name */
  async #kill(name) {
    this.#inspect(name);
    await attempt("actors-error", () => this.#session.connection.request(this.#pathAtNode(`actors/${encodeURIComponent(name)}/kill`), { method: "POST" }));
    this.#pollNow();
  }

  #render() {
    this.#renderNodes();
    const tree = this.#history.at(-1), selected = parameter("inspect");
    if (!tree) {
      showText("actors-summary", "");
      render("actors-tree", element("p", `card ${this.#error ? "alert" : "soft"}`, this.#error || "Asking the node…"));
      render("actors-details");
      return;
    }
    const facts = [counted(tree.actors.length, "actor"), `${formatRate(rateOf(tree, tree.flows))} messages/s`, counted(sumOf(tree.actors, ({ restarts }) => restarts), "restart")];
    showText("actors-summary", facts.join(" · "));
    renderKeepingFocus("actors-tree", ...drawTree(tree, this.#history, selected));
    renderKeepingFocus("actors-details", selected ? describeActor(tree, selected) : describeNode(tree));
  }

  #renderNodes() {
    const { topology } = this.#session, nodes = topology.nodes();
    const options = nodes.map(({ nodeId, name, group, role }) => new Option(`${name}, ${role} of ${group}`, nodeId));
    if (!nodes.some(({ nodeId }) => nodeId === this.#nodeId)) options.push(new Option(topology.nameOf(this.#nodeId), this.#nodeId));
    render("actors-node", ...options);
    const select = byId("actors-node", HTMLSelectElement);
    // An assignment would reset the choice in an open list.
    if (select.value !== this.#nodeId) select.value = this.#nodeId;
  }
}

/** @type {(heading: string, className: string, items: HTMLElement[]) => HTMLElement[]} */
const section = (heading, className, items) => items.length > 0 ? [element("h3", className, heading), element("ul", "", ...items)] : [];

/** Lists flows, the largest first. @param {ActorTree} tree @param {ActorFlow[]} flows @param {(flow: ActorFlow) => string} label */
function listFlows(tree, flows, label) {
  return flows.toSorted((a, b) => b.messages - a.messages).map((flow) => {
    const means = `waits ${formatMicros(flow.waitMicros / flow.messages)}, runs ${formatMicros(flow.runMicros / flow.messages)}`;
    return element("li", "flow", element("span", "", label(flow)), element("strong", "", `${formatRate(rateOf(tree, [flow]))}/s`), element("span", "soft", means));
  });
}

/** Lists the latest restarts. @param {ActorReading[]} actors */
function listRestarts(actors) {
  const causes = actors.flatMap(({ name, causes: own }) => own.map((cause) => ({ name, ...cause }))).sort((a, b) => b.at - a.at);
  return causes.slice(0, RESTARTS_SHOWN_MAX).map(({ name, at, text }) => element("li", "", element("time", "soft", formatTime(at)), ` ${name}: ${text}`));
}

/** @param {ActorTree} tree */
function describeNode(tree) {
  const between = tree.flows.filter(({ from, to }) => from !== to);
  return element("div", "card",
    element("p", "soft", `An arc shows who has sent to whom in the last ${formatMicros(tree.windowMicros)}; the thicker, the more. Percentiles cover the node's uptime. Select an actor for its details.`),
    element("p", "soft", tree.allowsKill ? "Kill an actor, and its supervisor restarts it." : "Killing actors needs debug.allowKill on this node."),
    ...section("Latest restarts", "", listRestarts(tree.actors)),
    ...section("Largest flows", "", listFlows(tree, between, ({ from, to }) => `${from} → ${to}`).slice(0, FLOWS_SHOWN_MAX)));
}

/** @param {ActorTree} tree @param {string} name */
function describeActor(tree, name) {
  const actor = tree.actors.find((reading) => reading.name === name);
  const facts = actor && definitions({
    State: actor.state,
    Supervisor: actor.parent,
    Mailbox: formatCount(actor.mailbox),
    Messages: `${formatCount(actor.handled)} handled, ${formatCount(actor.failed)} failed, ${formatCount(actor.dropped)} dropped`,
    Wait: `p50 ${formatMicros(actor.waitMicros.p50)}, p99 ${formatMicros(actor.waitMicros.p99)}`,
    Run: `p50 ${formatMicros(actor.runMicros.p50)}, p99 ${formatMicros(actor.runMicros.p99)}`,
    Restarts: formatCount(actor.restarts),
  });
  return element("div", "card selected",
    Object.assign(actionButton("×", { name: "inspect", value: name, className: "close" }), { ariaLabel: "Close" }),
    element("h2", "", name),
    facts ? element("dl", "", ...facts) : element("p", "soft", OUTSIDE.has(name) ? `This name stands for ${OUTSIDE.get(name)}.` : "This node has no such actor."),
    ...section("Latest restarts", "", listRestarts(actor ? [actor] : [])),
    ...section("Receives from", "in", listFlows(tree, tree.flows.filter(({ to }) => to === name), ({ from }) => from === name ? "itself" : from)),
    ...section("Sends to", "out", listFlows(tree, tree.flows.filter(({ from, to }) => from === name && to !== name), ({ to }) => to)),
    element("p", "", actionButton("Requests through this actor", { name: "traces", value: name })));
}
