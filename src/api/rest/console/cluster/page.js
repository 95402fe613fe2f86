// The cluster: its health, its groups and members, and the progress of joins and balancing.

import { nodeTime } from "../clock.js";
import { actionOf } from "../demo.js";
import { actionButton, byId, element, onAction, render, showText, table } from "../dom.js";
import { counted, formatBytes, formatCount, formatDuration } from "../format.js";
import { SLOW_POLL_MS } from "../session.js";
import { assess, isDown } from "./health.js";
import { RateWindow, formatLatency } from "./rates.js";

/** @type {(numbers: number[]) => number} */
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);
/** @type {(number: number | null | undefined, format: (number: number) => string) => string} */
const known = (number, format) => typeof number === "number" ? format(number) : "–";
/** @type {(text: string, value: number, max: number) => HTMLElement} */
const progress = (text, value, max) => element("p", "card", text, Object.assign(element("progress", ""), { max: Math.max(max, 1), value, ariaLabel: text }));

export class ClusterPage {
  #isShown = false;
  /** @type {Group[] | null} */
  #groups = null;
  /** @type {NodeReports | null} */
  #nodes = null;
  /** @type {Balance | null} */
  #balance = null;
  #rates = new RateWindow();
  #session;
  #pollNow;

  /** @param {import("../session.js").Session} session @param {import("../demo.js").DemoControls} demo */
  constructor(session, demo) {
    this.#session = session;
    this.#pollNow = session.poll(SLOW_POLL_MS, () => this.#isShown && this.#poll());
    session.addEventListener("change", () => this.#isShown && this.#render());
    onAction("cluster-groups", "toggle", (nodeId) => demo.toggle(nodeId));
    showText("cluster-denied", session.denial("metrics") && `${session.denial("metrics")} Versions, rates, latencies, disks and tolerated failures need it.`);
  }

  /** @param {boolean} isShown */
  show(isShown) {
    this.#isShown = isShown;
    this.#groups = null;
    this.#render();
    this.#pollNow();
  }

  async #poll() {
    const { connection } = this.#session;
    /** @type {<T>(grant: string, path: string) => Promise<T | null>} */
    const read = async (grant, path) => this.#session.denial(grant) ? null : connection.request(`/nomad/v1/${path}`);
    try {
      const { groups } = /** @type {{groups: Group[]}} */ (await connection.request("/nomad/v1/groups"));
      this.#balance = await read("admin", "balance");
      this.#nodes = await read("metrics", "nodes");
      this.#rates.add(this.#nodes?.items ?? []);
      this.#groups = groups.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
    } catch (error) {
      this.#groups = null;
      throw error;
    }
  }

  #render() {
    const { topology, error } = this.#session, groups = this.#groups, reports = this.#nodes?.items ?? [];
    const unknown = error ? { level: "alert", text: `The cluster's health is unknown. ${error}` } : { level: "soft", text: "Asking the nodes…" };
    const { level, text } = groups && !error ? assess({ groups, nodes: this.#nodes, balance: this.#balance }, (id) => topology.nameOf(id)) : unknown;
    byId("health", HTMLElement).className = level;
    showText("health", text);
    if (!groups) return;
    render("problems", ...[...new Set(reports.flatMap(({ problems }) => problems))].map((problem) => {
      const names = reports.filter(({ problems }) => problems.includes(problem)).map(({ nodeId }) => topology.nameOf(nodeId));
      return element("li", "", `${names.length > 3 ? counted(names.length, "node") : names.sort().join(", ")}: ${problem}`);
    }));
    render("figures", ...Object.entries(this.#figures(groups)).map(([name, value]) => element("div", "card", element("strong", "", value), element("span", "soft", name))));
    render("progress", ...groups.flatMap((group) => this.#changesOf(group)), this.#balancing(groups));
    render("cluster-groups", ...groups.map((group) => this.#section(group)));
  }

  /** @param {Group[]} groups */
  #figures(groups) {
    const loads = groups.flatMap(({ load }) => load ?? []), nodes = this.#nodes, rates = this.#rates.of(nodes?.items.map(({ nodeId }) => nodeId) ?? []);
    const scope = loads.length < groups.length ? ` in ${counted(loads.length, "group")}` : "";
    return {
      ...loads.length > 0 && { [`objects${scope}, at the last count`]: formatCount(sum(loads.map(({ objects }) => objects))) },
      // Only a network of several groups measures this.
      ...loads.length > 1 && { [`writes and moves/s${scope}`]: formatCount(sum(loads.map(({ operations }) => operations))) },
      ...nodes && {
        "requests/s": known(rates?.requests, formatCount),
        "median latency": formatLatency(rates, nodes.latencyBoundsUs, 0.5),
        "p99 latency": formatLatency(rates, nodes.latencyBoundsUs, 0.99),
        "on disk": formatBytes(sum(nodes.items.map(({ diskBytes }) => diskBytes))),
      },
    };
  }

  /** @param {Group} group */
  #changesOf({ name, state, imported, load, nodes }) {
    const change = this.#nodes?.items.find((report) => report.group === name && report.change)?.change, lines = [];
    if (state === "importing") lines.push(progress(`${name} joins the network, and has registered about ${counted(imported ?? 0, "object")}.`, imported ?? 0, load?.objects ?? 0));
    if (change) {
      const { joining, leaving, copying } = change, members = nodes.length - joining;
      lines.push(progress(`${name} changes its members: ${joining} joining, ${leaving} leaving. ${copying} of ${members} still copy objects.`, members - copying, members));
    }
    return lines;
  }

  /** @param {Group[]} groups */
  #balancing(groups) {
    const misplaced = sum(groups.map(({ load }) => load?.misplaced ?? 0)), objects = sum(groups.map(({ load }) => load?.objects ?? 0));
    const text = this.#balance ? `Balancing: ${this.#balance.reason}. ` : "";
    return misplaced > 0 ? progress(`${text}${formatCount(objects - misplaced)} of ${counted(objects, "object")} are in their planned group.`, objects - misplaced, objects) : element("p", "card", text);
  }

  /** @param {Group} group */
  #section(group) {
    const { name, label, state, load, criticalZones, unreachableSince } = group, { topology } = this.#session;
    const facts = [
      unreachableSince === null ? state : `no response for ${formatDuration(nodeTime() - unreachableSince)}`,
      load && `${counted(load.objects, "object")}, ${formatBytes(load.bytes)} of values`,
      load?.operations && `${formatCount(load.operations)} writes and moves/s`,
      load?.ratio && `${load.ratio.toFixed(2)} times its fair load`,
      criticalZones?.length && `cannot lose the zone ${criticalZones.join(" or ")}`,
    ];
    const members = group.nodes.toSorted((a, b) => topology.nameOf(a.node).localeCompare(topology.nameOf(b.node), "en", { numeric: true }));
    const summary = element("p", unreachableSince === null ? "soft" : "alert", facts.filter(Boolean).join(" · "));
    return element("section", "", element("h2", "", label ? `${name} (${label})` : name), summary, table(members.map((member) => this.#row(member, group))));
  }

  /** @param {GroupMember} member @param {Group} group */
  #row(member, { superPeer }) {
    const { topology } = this.#session, nodes = this.#nodes, id = member.node, demo = topology.demoNode(id), action = actionOf(demo);
    const report = nodes?.items.find(({ nodeId }) => nodeId === id), rates = this.#rates.of([id]), state = report?.ready === false ? "not ready" : member.state ?? "unknown";
    return {
      Node: element("span", "", topology.nameOf(id), element("div", "soft", member.rest)),
      State: element("span", `badge ${isDown(member) ? "alert" : state === "alive" ? "good" : "warn"}`, state),
      Role: id === superPeer ? "super-peer" : "peer",
      Zone: member.zone ?? "–",
      ...nodes && {
        "Version": report?.version ?? "–",
        "Up": known(report?.uptimeMs, formatDuration),
        "Requests/s": known(rates?.requests, formatCount),
        "Writes/s": known(rates?.writes, formatCount),
        "p99": formatLatency(rates, nodes.latencyBoundsUs, 0.99),
        "Memory": known(report?.residentBytes, formatBytes),
        "Disk": known(report?.diskBytes, formatBytes),
        "Free": known(report?.freeBytes, formatBytes),
      },
      ...topology.demoNodes.length > 0 && { "": action ? actionButton(action === "kill" ? "Kill" : "Restart", { name: "toggle", value: id }) : demo?.state ?? "" },
    };
  }
}
