// Says in one line whether all is well, and what may fail.

import { counted } from "../format.js";

const NAMES_MAX = 3;

/** @typedef {{level: "good" | "warn" | "alert", text: string}} Health */

/** @type {(names: string[]) => string} */
const listed = (names) => names.slice(0, NAMES_MAX).join(", ") + (names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "");
/** @type {(member: GroupMember) => boolean} */
export const isDown = ({ state }) => state === "suspect" || state === "dead";

/** @param {NodeReport[]} reports */
function toleranceOf(reports) {
  if (reports.length === 0) return "";
  const least = Math.min(...reports.map(({ tolerates }) => tolerates));
  const weakest = new Set(reports.filter(({ tolerates }) => tolerates === 0).map(({ group }) => group));
  return least > 0 ? ` Each group can lose ${counted(least, "node")}.` : ` ${listed([...weakest])} cannot lose a node now.`;
}

/**
 * @param {{groups: Group[], nodes: NodeReports | null, balance: Balance | null}} cluster null stands for what the viewer may not read
 * @param {(nodeId: string) => string} nameOf @returns {Health}
 */
export function assess({ groups, nodes, balance }, nameOf) {
  const reports = nodes?.items ?? [], live = groups.filter(({ state }) => state !== "lost");
  const names = (/** @type {(group: Group) => unknown} */ test) => listed(live.filter(test).map(({ name }) => name));
  const silent = names(({ unreachableSince }) => unreachableSince !== null);
  const stalled = names((group) => group.nodes.length > 0 && 2 * group.nodes.filter(isDown).length >= group.nodes.length);
  const down = live.flatMap((group) => group.nodes.filter(isDown)).map(({ node }) => nameOf(node));
  const outage = `${listed(down)} ${down.length === 1 ? "is" : "are"} down.`;
  /** @type {(text: string) => Health} */
  const warning = (text) => ({ level: "warn", text: text + toleranceOf(reports) });
  if (live.length === 0) return { level: "alert", text: "This node is in no group, and serves no objects." };
  if (silent) return { level: "alert", text: `No response from ${silent}. Safe operations on the objects there fail, and so do some creates.` };
  if (stalled) return { level: "alert", text: `${outage} Without a majority, safe operations in ${stalled} fail.` };
  // An object has fewer replicas than a large group has members.
  if (names((group) => group.nodes.filter(isDown).length > 1)) return { level: "alert", text: `${outage} Safe operations fail on any object that has most of its replicas there.` };
  if (down.length > 0) return warning(outage);
  const troubled = reports.filter(({ ready, problems }) => !ready || problems.length > 0).map(({ nodeId }) => nameOf(nodeId));
  if (troubled.length > 0) return warning(`${listed(troubled)} ${troubled.length === 1 ? "reports" : "report"} a problem.`);
  const unknown = listed(nodes?.missing.map((name) => name.includes("/") ? nameOf(name.split("/")[1] ?? "") : name) ?? []) || names((group) => group.nodes.some(({ state }) => !state));
  if (unknown) return warning(`There is no report from ${unknown}.`);
  const lagging = names(({ name }) => reports.some(({ group, underReplicatedObjects }) => group === name && underReplicatedObjects));
  if (lagging) return { level: "warn", text: `Some objects of ${lagging} lack a replica. Stop no node until they are repaired.` };
  if (balance?.state === "changing") return warning("A group joins or ends, or a lost one is being replaced.");
  const size = `${counted(live.reduce((sum, { memberCount }) => sum + memberCount, 0), "node")} in ${counted(live.length, "group")}`;
  const zones = live.every(({ criticalZones }) => criticalZones?.length === 0) ? " Any one zone may fail." : "";
  return { level: "good", text: `${nodes ? "All is well" : "All nodes respond"}: ${size}.${toleranceOf(reports)}${zones}` };
}
