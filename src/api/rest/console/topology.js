// The groups and nodes: their names and colours, and what changes between two responses.

import { remoteness } from "./geometry.js";

const HUES = [255, 65, 160, 305, 5, 110, 205, 335];
const GOLDEN_ANGLE = 137.508;
/** A migrating node may briefly be in no group. After this many responses without it, it has left. */
const ABSENCES_MAX = 8;
/** Further prefixes share one hue. */
const PREFIXES_MAX = 64;

/** @type {(colour: number) => number} */
const hueAt = (colour) => HUES[colour] ?? Math.round(colour * GOLDEN_ANGLE) % 360;

/** @type {(id: string) => string} */
const shortId = (id) => id.length > 14 ? `…${id.slice(-8)}` : id;

/**
 * Numbers the groups so that neighbours differ. A group keeps its previous number where possible.
 * @type {(cells: Pick<Cell, "group" | "neighbours">[], previous: Map<string, number>) => Map<string, number>}
 */
export function colourCells(cells, previous) {
  /** @type {Map<string, number>} */
  const colours = new Map();
  const ordered = [...cells].sort((a, b) => Number(previous.has(b.group)) - Number(previous.has(a.group)));
  for (const { group, neighbours } of ordered) {
    const taken = new Set(neighbours.map((neighbour) => colours.get(neighbour)));
    let colour = previous.get(group) ?? colours.size % HUES.length;
    if (taken.has(colour)) for (colour = 0; taken.has(colour);) colour++;
    colours.set(group, colour);
  }
  return colours;
}

export class Topology {
  /** @type {World | null} */
  world = null;
  /** @type {DemoNode[]} Empty outside the demo. */
  demoNodes = [];
  /** @type {Map<string, number>} */
  #colours = new Map();
  /** @type {Map<string, number>} */
  #prefixes = new Map();
  /** @type {Map<string, {member: Member, group: string, absences: number}>} By node id. */
  #members = new Map();
  /** @type {Map<string, string>} The last known super-peer of each group. */
  #superPeers = new Map();

  /** Applies a response and describes the changes. @param {World} world @returns {string[]} */
  update(world) {
    const previous = this.world;
    this.world = world;
    this.#colours = colourCells(world.cells, this.#colours);
    const changes = [...this.#updateMembers(world), ...this.#updateSuperPeers(world)];
    const isLost = (/** @type {World | null} */ state, /** @type {string} */ name) => state?.lost.some(({ group }) => group === name);
    for (const { name } of world.groups) {
      if (isLost(world, name) && !isLost(previous, name)) changes.push(`${name} does not respond`);
      if (isLost(previous, name) && !isLost(world, name)) changes.push(`${name} responds again`);
    }
    return previous ? changes : [];
  }

  /** @param {World} world */
  *#updateMembers({ cells }) {
    const before = this.#members;
    this.#members = new Map();
    for (const { group, nodes } of cells) {
      for (const member of nodes ?? []) {
        // A migrating node may briefly be in both groups: the new one counts.
        const other = this.#members.get(member.nodeId);
        if (!other || other.member.state === "leaving") this.#members.set(member.nodeId, { member, group, absences: 0 });
      }
    }
    for (const [id, { member, group }] of this.#members) {
      const last = before.get(id), name = this.nameOf(id);
      if (!last) yield `${name} has joined ${group}`;
      else if (last.group !== group) yield `${name} has moved from ${last.group} to ${group}`;
      else if (last.member.state !== member.state) yield `${name} is ${member.state}`;
    }
    for (const [id, last] of before) {
      if (this.#members.has(id)) continue;
      const isSilent = cells.some(({ group, nodes }) => group === last.group && !nodes);
      const absences = isSilent ? 0 : last.absences + 1;
      if (absences < ABSENCES_MAX) this.#members.set(id, { ...last, absences });
      else yield `${last.member.name ?? this.nameOf(id)} has left ${last.group}`;
    }
  }

  /** @param {World} world */
  *#updateSuperPeers({ cells }) {
    const before = this.#superPeers;
    this.#superPeers = new Map();
    for (const { group, superPeer } of cells) {
      const last = before.get(group), now = superPeer ?? last;
      if (now) this.#superPeers.set(group, now);
      if (now && last && now !== last) yield `${this.nameOf(now)} is the new super-peer of ${group}`;
    }
  }

  /** @param {string} id */
  demoNode(id) {
    return this.demoNodes.find(({ nodeId }) => nodeId === id);
  }

  /** @param {string} id */
  nameOf(id) {
    return this.demoNode(id)?.name ?? this.#members.get(id)?.member.name ?? shortId(id);
  }

  /** Names groups, and members that are given as `group/node`. @param {string[]} missing */
  namesOf(missing) {
    return missing.map((name) => name.includes("/") ? this.nameOf(name.slice(name.indexOf("/") + 1)) : name).sort().join(", ");
  }

  /** @returns {MapNode[]} */
  nodes() {
    // All nodes of the demo stay on the map, so that they can be restarted.
    const unlisted = this.demoNodes.filter(({ nodeId }) => !this.#members.has(nodeId)).map(({ nodeId, position }) => ({
      member: { nodeId, position, name: null, zone: null, role: "peer", state: "suspect", cell: null },
      group: this.cellAt(position, () => true)?.group ?? "",
    }));
    const nodes = [...this.#members.values(), ...unlisted].map(({ member, group }) => {
      const id = member.nodeId, demo = this.demoNode(id), state = demo && demo.state !== "running" ? demo.state : member.state;
      return { ...member, name: this.nameOf(id), group, state, demo };
    });
    return nodes.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  }

  /** @param {string | undefined} group */
  hueOf(group) {
    return hueAt(this.#colours.get(group ?? "") ?? 0);
  }

  /** A prefix keeps the hue that it got when it was first shown. @param {string} prefix */
  hueOfPrefix(prefix) {
    if (!this.#prefixes.has(prefix) && this.#prefixes.size < PREFIXES_MAX) this.#prefixes.set(prefix, this.#prefixes.size);
    return hueAt(this.#prefixes.get(prefix) ?? PREFIXES_MAX);
  }

  /** Returns the eligible cell with the nearest site; by default, the one that contains the point. @param {Point} point */
  cellAt(point, isEligible = (/** @type {Cell} */ cell) => cell.corners.length > 0) {
    if (!this.world) return undefined;
    let nearest, least = Infinity;
    for (const cell of this.world.cells) {
      const way = remoteness(this.world.world, cell.site, point);
      if (way < least && isEligible(cell)) [nearest, least] = [cell, way];
    }
    return nearest;
  }
}
