// Chooses the node for a call's first attempt. clients/README.md has the rules.

import { Deadline } from "./scope.js";
import type { components } from "./wire.js";

/** The calls that a client makes before it routes any, so that a short program opens one connection. */
const UNROUTED_CALLS = 100;
const HOMES_MAX = 100_000;
/** The least time from a node's failure or probe to its next probe. */
const PROBE_INTERVAL_MS = 10_000;

/** What a call is about: an object's id or a point. */
export type Subject = string | { x: number; y: number };

interface Group {
  name: string;
  site: { x: number; y: number };
  members: string[];
}

function hashOf(id: string): number {
  let hash = 0;
  for (let index = 0; index < id.length; index++) hash = Math.imul(hash ^ id.charCodeAt(index), 0x01000193);
  return hash >>> 8;
}

export class Router {
  /** That of the node which listed them comes first. */
  #groups: Group[] = [];
  /** The home of each id. When the first map is full, it replaces the second. */
  #homes = [new Map<string, string>(), new Map<string, string>()] as const;
  #unrouted = UNROUTED_CALLS;
  /** By node: true if it has responded to a probe and has not failed since, or else when to probe it. */
  readonly #states = new Map<string, true | Deadline>();
  readonly #probe: (origin: string, group: string) => Promise<boolean>;
  readonly #routesFast: boolean;

  /** `probe` returns whether a node responds, and knows a group. */
  constructor(probe: (origin: string, group: string) => Promise<boolean>, routesFast: boolean) {
    this.#probe = probe;
    this.#routesFast = routesFast;
  }

  /** `find` returns the known node at an address. */
  setGroups({ groups }: components["schemas"]["Groups"], find: (address: string) => string | undefined): void {
    this.#groups = groups.map(({ name, site, plan, nodes, reachable }) => (
      { name, site: plan?.site ?? site, members: reachable ? nodes.flatMap(({ rest }) => find(rest) ?? []) : [] }
    ));
    const listed = new Set(this.#groups.flatMap(({ members }) => members));
    for (const origin of this.#states.keys()) if (!listed.has(origin)) this.#states.delete(origin);
  }

  /** Returns the node for a call, if that need not be the one in use. */
  choose(subject: Subject | undefined, mode: string | undefined): string | undefined {
    if (mode === "fast" && !this.#routesFast && typeof subject !== "object") this.#unrouted = Infinity;
    if (this.#unrouted-- > 0 || subject === undefined) return undefined;
    const group = this.#groupOf(subject), number = typeof subject === "string" ? hashOf(subject) : Math.floor(Math.random() * 2 ** 24);
    const origin = group?.members[number % group.members.length];
    if (!group || origin === undefined) return undefined;
    const state = this.#states.get(origin);
    if (state === true) return origin;
    if (!state || state.remainingMs <= 0) {
      this.#states.set(origin, new Deadline(PROBE_INTERVAL_MS));
      void this.#probe(origin, group.name).then((responds) => responds && this.#states.set(origin, true));
    }
    return undefined;
  }

  #groupOf(subject: Subject): Group | undefined {
    if (typeof subject === "string") {
      const home = this.#homes[0].get(subject) ?? this.#homes[1].get(subject);
      return this.#groups.find(({ name }) => name === home) ?? this.#groups[0];
    }
    const distance = ({ site }: Group) => Math.hypot(site.x - subject.x, site.y - subject.y);
    return this.#groups.filter(({ members }) => members.length > 0).sort((a, b) => distance(a) - distance(b))[0];
  }

  /** Records the home that a response names. */
  learn(subject: Subject | undefined, home: string | undefined): void {
    if (typeof subject !== "string" || !home || this.#groups.length === 0 || this.#unrouted === Infinity) return;
    const [recent] = this.#homes;
    if (recent.set(subject, home).size >= HOMES_MAX / 2) this.#homes = [new Map(), recent];
  }

  recordFailure(origin: string): void {
    if (this.#states.get(origin) === true) this.#states.set(origin, new Deadline(PROBE_INTERVAL_MS));
  }
}
