// The controls that only `nomad dev --demo` has: kills and restarts, new groups, and the crowd.

import { reasonOf } from "./connection.js";
import { byId, log, onClick, setShown, showText } from "./dom.js";
import { POLL_MS } from "./session.js";

/** Returns what a click on a node does. @type {(node: DemoNode | undefined) => "kill" | "restart" | undefined} */
export const actionOf = (node) => node?.state === "running" ? "kill" : node?.state === "killed" ? "restart" : undefined;

export class DemoControls {
  #session;
  #hasCrowd = false;

  /** @param {import("./session.js").Session} session */
  constructor(session) {
    this.#session = session;
    if (session.settings.demoOrigins.length === 0) return;
    for (const id of ["tour", "demo", "demo-actions"]) setShown(id, true);
    for (const line of document.querySelectorAll(`#tour [data-world]:not([data-world=${session.space.kind}])`)) line.remove();
    onClick("crowd", () => this.#change("steer the walkers", "crowd", { method: this.#hasCrowd ? "DELETE" : "POST" }));
    onClick("add-group", () => this.#change("add a group", "groups", { method: "POST" }));
    session.poll(POLL_MS, async () => this.#apply(await session.connection.request("/nomad/demo/nodes")));
  }

  /** Kills or restarts a node. Returns false if neither is possible. @param {string} nodeId */
  toggle(nodeId) {
    const { connection, topology } = this.#session;
    const node = topology.demoNode(nodeId), action = actionOf(node);
    if (!node || !action) return false;
    // A node that kills itself may not get to respond.
    const origin = [connection.origin, ...connection.alternatives].find((url) => url !== node.url);
    void this.#change(`${action} ${node.name}`, `nodes/${node.name}/${action}`, { method: "POST", origin });
    return true;
  }

  /** @param {string} what @param {string} path @param {{method: string, origin?: string}} options */
  async #change(what, path, options) {
    try {
      this.#apply(await this.#session.connection.request(`/nomad/demo/${path}`, options));
    } catch (error) {
      log("events", `cannot ${what}: ${reasonOf(error)}`);
    }
  }

  /** @param {Demo} response */
  #apply({ nodes: all, canAddGroup, hasCrowd }) {
    const { connection, topology } = this.#session;
    // An added node has no id until it has started.
    const nodes = all.filter(({ nodeId }) => nodeId);
    byId("add-group", HTMLButtonElement).disabled = !canAddGroup || all.some(({ nodeId, error }) => !nodeId && !error);
    this.#hasCrowd = hasCrowd;
    showText("crowd", hasCrowd ? "Disperse the crowd" : "Gather a crowd");
    for (const { name, state, error } of nodes) {
      const last = topology.demoNodes.find((node) => node.name === name)?.state ?? state;
      const wasUp = last === "running" || last === "starting", isUp = state === "running" || state === "starting";
      if (wasUp && !isUp) log("events", error ? `${name} did not start: ${error}` : `${name} was killed`);
      if (isUp && !wasUp) log("events", `${name} was restarted`);
    }
    topology.demoNodes = nodes;
    connection.alternatives = nodes.filter(({ state }) => state === "running").map(({ url }) => url);
    this.#session.notify("change");
  }
}
