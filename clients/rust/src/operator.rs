//! The documents of the command line and of watches. They are not part of this crate's interface.
//!
//! In most, a missing member has its default, so that a node of another version can be shown too.
// Generated from the OpenAPI document by generate.py. Do not edit.

use serde::{Deserialize, Serialize};

use crate::base64_bytes::Base64;

/// A snapshot of one actor's stats.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ActorReading {
    /// The most recent restart causes, oldest first.
    pub causes: Vec<RestartCause>,
    /// Messages dropped unread.
    pub dropped: u64,
    /// Messages that ended in a failure of the actor.
    pub failed: u64,
    /// Messages handled.
    pub handled: u64,
    /// Messages in its mailbox.
    pub mailbox: u64,
    /// The actor's name.
    pub name: String,
    /// The name of its supervisor; null for the root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Restarts by its supervisor.
    pub restarts: u64,
    /// Time in the handler.
    pub run_micros: Percentiles,
    /// `starting`, `running`, `restarting` or `stopped`.
    pub state: String,
    /// Time in the mailbox.
    pub wait_micros: Percentiles,
}

/// All actors.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ActorTree {
    /// Sorted by name; `parent` defines the tree.
    pub actors: Vec<ActorReading>,
    /// Whether the node has `debug.allowKill`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allows_kill: bool,
    /// Who has sent how many messages to whom within the window.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flows: Vec<Flow>,
    /// The time that the flows cover: the last 5 s, or less if the trace records do not reach back
    /// so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window_micros: Option<u64>,
}

/// An object that the loss has damaged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AdoptionItem {
    /// `no-copy` (the directory knew the object, but no node has a copy: it counts as deleted),
    /// `no-value` (its copy has no value: it can be overwritten or deleted) or `rolled-back` (a
    /// transaction was not applied to it; the lost-and-found has the value that it would have
    /// written).
    pub cause: String,
    /// The object's id.
    pub id: String,
    /// For `rolled-back`: the transaction's primary object, which was in the lost group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// For `rolled-back`: with `primary`, it identifies the transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction: Option<String>,
}

/// A page of the report on a lost group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AdoptionPage {
    /// Objects that other groups have adopted with their values.
    pub adopted: u64,
    /// Whether the adoption has ended. Until then the report grows.
    pub complete: bool,
    /// The group's name.
    pub group: String,
    /// Objects that were lost or rolled back, at most 500.
    pub items: Vec<AdoptionItem>,
    /// When it was declared lost, in Unix milliseconds.
    pub lost_since: u64,
    /// The `cursor` of the next page; null on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The foreign cell that a node is in.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Away {
    /// The group that owns the cell.
    pub cell: String,
    /// Whether that group is full, in which case the node does not migrate.
    pub full: bool,
}

/// The plan by which objects are spread over the groups, and its progress.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Balance {
    /// The live groups, by name.
    pub groups: Vec<BalancedGroup>,
    /// Objects that get too many operations for any plan to spread them.
    pub hot: Vec<HotObject>,
    /// Which objects are spread: `off`, `positions` or `all`.
    pub mode: String,
    /// Whether the plan stays as it is, and no object is transferred for it.
    pub paused: bool,
    /// What the state means, and what to do about it.
    pub reason: String,
    /// `even`, `uneven`, `below-floor`, `measuring`, `changing`, `unreachable`, `too-few-groups`,
    /// `too-many-groups`, `paused`, `off` or `standalone`.
    pub state: String,
}

/// A group's part of the plan, and its load.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BalancedGroup {
    /// Its label, `node.group.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<GroupLoad>,
    /// The group's name.
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<GroupPlan>,
}

/// A group's Voronoi cell: all points nearer to its site than to any other.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Cell {
    /// Maximum number of members; 0 if unknown.
    pub capacity: u32,
    /// The vertices of the cell, anticlockwise; empty if the group receives no new objects, or if
    /// another has the same site and sorts first by name.
    pub corners: Vec<PositionStatus>,
    /// The group's name.
    pub group: String,
    /// Its label, `node.group.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<GroupLoad>,
    /// Number of members.
    pub members: u32,
    /// The groups whose cells share an edge with this one.
    pub neighbours: Vec<String>,
    /// Its members; null if none of them responds. Only the 128 nearest groups are queried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<PlacedNode>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<GroupPlan>,
    /// The site of the cell: the planned one, or else the group's own.
    pub site: PositionStatus,
    /// The id of its super-peer; null during an election, or if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub super_peer: Option<String>,
}

/// A membership change in progress. The old and the new configuration are joint until it completes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ChangeStatus {
    /// The ids of the joining nodes.
    pub joining: Vec<String>,
    /// The ids of the leaving members.
    pub leaving: Vec<String>,
    /// The ids of the members that the change proceeds without, because they were unreachable for
    /// too long or gave up their membership.
    pub lost: Vec<String>,
    /// The new replication factor.
    pub replication_factor: u32,
    /// The ids of the members that have not finished their rescan. The change completes when a
    /// majority of the old members has, or all of them if objects have lost their replica majority.
    pub waits_for: Vec<String>,
}

/// A conflict between two values of an object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConflictItem {
    /// `merged` (two groups that merged had both changed the object), `returned` (a group declared
    /// lost came back after the object had changed elsewhere), `outdated` (a fast write arrived too
    /// late to tell whether the object was deleted after it), `forked` (the object had two homes,
    /// and this value's home yielded) or `rolled-back` (a transaction's value, when the group that
    /// decides on its commit was lost, or did not have the commit that a former member brought).
    pub cause: String,
    /// When the conflict was detected, in Unix seconds.
    pub found_at: u64,
    /// The object's id.
    pub id: String,
    /// The conflict's key.
    pub key: String,
    /// The loser.
    pub lost: SideItem,
    /// The winner.
    pub stayed: SideItem,
}

/// A page of conflicts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConflictList {
    /// The conflicts, ordered by losing version, oldest first.
    pub items: Vec<ConflictItem>,
    /// The `cursor` of the next page; null on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The recent messages from one sender to one receiver.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Flow {
    /// The sender, as a trace names it.
    pub from: String,
    /// The number of messages.
    pub messages: u64,
    /// The sum of their times in the handler.
    pub run_micros: u64,
    /// The receiver.
    pub to: String,
    /// The sum of their times in the mailbox.
    pub wait_micros: u64,
}

/// The progress in forgetting an object. A node is named as `group/node`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Forgetting {
    /// Whether the object is forgotten.
    pub complete: bool,
    /// The nodes that have failed, each with the reason. Only a request without a cursor makes them
    /// try again.
    pub failures: Vec<String>,
    /// What could not be reached: groups, nodes, or the error that names them. The next request
    /// tries again.
    pub missing: Vec<String>,
    /// The `cursor` of the next request; null once it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The nodes that are still in this step.
    pub running: Vec<String>,
    /// In this order: `object`, `history`, `copies`, `replication` and `rewrite`.
    pub step: String,
}

/// A group's load, as one member estimates it from its own replicas. It is a few seconds old, and
/// more in a group with very many objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupLoad {
    /// The total size of their values.
    pub bytes: u64,
    /// How many more bytes its disks have room for, with the reserve for compactions; null if that
    /// is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// The objects that are still to be transferred to another group.
    pub misplaced: u64,
    /// The number of its objects.
    pub objects: u64,
    /// Writes and moves of existing objects, per second.
    pub operations: u64,
    /// Its bytes or its operations, whichever is more, as a multiple of its fair part. Null for a
    /// group that is not balanced, or unless all balanced groups have reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ratio: Option<f64>,
}

/// How a group gets its objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupPlan {
    /// Whether balancing leaves it alone: its site follows its super-peer, and its share is 1.
    pub pinned: bool,
    /// The fraction of all ids that it takes. The other objects in its cell go to the next groups.
    pub share: f64,
    /// The site of its cell.
    pub site: PositionStatus,
}

/// A group. The fields that it shares with `NetworkGroup` are described there.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupSummary {
    /// Maximum number of members; 0 if unknown.
    pub capacity: u32,
    /// The zones whose loss would stop its safe operations; null if it has no zones, or did not
    /// respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub critical_zones: Option<Vec<String>>,
    /// The epoch of its configuration; 0 if unknown.
    pub epoch: u64,
    /// While it is importing: about how many of its objects it has registered in the directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<u64>,
    /// Its label, `node.group.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<GroupLoad>,
    /// Number of members.
    pub member_count: u32,
    /// The same as `memberCount`.
    pub members: u32,
    /// The group's name.
    pub name: String,
    /// All its members if it responded; otherwise up to three that the table names. Only the 128
    /// nearest groups are asked.
    pub nodes: Vec<MemberAddress>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<GroupPlan>,
    /// False if it does not respond, has ended or is lost.
    pub reachable: bool,
    /// Its site: the position of its super-peer.
    pub site: PositionStatus,
    /// The number of directory slots that it owns.
    pub slots: u32,
    /// `importing`, `active`, `draining`, `ended`, `lost` or `unlisted`.
    pub state: String,
    /// The id of its super-peer; null during an election, or if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub super_peer: Option<String>,
    /// Since when it has not responded to this node, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable_since: Option<u64>,
}

/// The groups of a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Groups {
    /// The node's own group, then the table's others by name, then those that are only advertised.
    /// Groups that have ended are omitted.
    pub groups: Vec<GroupSummary>,
    /// The network's id; null if the node's group is standalone or has not joined one yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// The group that commits changes to the table. A standalone group is its own root; otherwise
    /// null without a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The version of this node's copy of the network table; 0 without one.
    pub version: u64,
    /// The wire version that all nodes are known to speak. It rises at the end of an upgrade. Null
    /// while the node has no group, or its group has not joined the network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wire_version: Option<u32>,
}

/// The result of an erasure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HistoryErasure {
    /// Whether the whole range is erased. If not, send the request again with `next` as `from`.
    pub complete: bool,
    /// The number of positions that this request has erased.
    pub erased: u64,
    /// The start of what is left of the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// A part of an object's history.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HistoryPage {
    /// The number of the object's positions, of any time, that were dropped at a limit.
    pub dropped: u64,
    /// The positions, in order of time. There may be none although another page follows.
    pub items: Vec<HistoryPosition>,
    /// The starts of the hours that `partial=allow` has left out of this page, in Unix
    /// milliseconds. They may have positions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_hours: Vec<u64>,
    /// The `from` of the next page; null on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
    /// The times of the request that are probably not in milliseconds, and the fields that could
    /// not be recorded for this page's positions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A position in an object's history.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HistoryPosition {
    /// The payload attached to the position, in standard base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<Base64>,
    /// The values that the report had for the rule's `fields`, by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<serde_json::Value>,
    /// Its `recordedAt`, or else when a node took it, in Unix milliseconds.
    pub time: u64,
    /// On Earth, the longitude.
    pub x: f64,
    /// On Earth, the latitude.
    pub y: f64,
    /// The height, if it was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub z: Option<f64>,
}

/// A history rule, and its state in the whole network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HistoryRule {
    /// Why some cannot be stored. Only an admin sees it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The fields of a report that are recorded with its position; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// The prefix of the objects that store the history.
    pub into: String,
    /// How long the oldest of them has waited. Up to five minutes is normal.
    pub lag_ms: u64,
    /// Of each interval of this length, the earliest position is retained.
    pub min_interval: String,
    /// The groups, or members as `group/node`, that these numbers lack, or that the rule needs to
    /// become ready.
    pub missing: Vec<String>,
    /// Its name.
    pub name: String,
    /// Whether every node has had the rule, so that every later report is recorded.
    pub ready: bool,
    /// How long positions are retained.
    pub retention: String,
    /// The prefix of the objects whose positions are recorded.
    pub subjects: String,
    /// The number of positions that wait to be stored in segments. Reads include them.
    pub waiting: u64,
}

/// History rules.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HistoryRuleList {
    /// By name.
    pub items: Vec<HistoryRule>,
}

/// A DHT holder of the object's location.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HolderItem {
    /// Whether it responded.
    pub answers: bool,
    /// The ownership claims that it knows of.
    pub entries: Vec<HomeItem>,
    /// The node's id.
    pub node_id: String,
    /// The copy that the home published last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<RecordItem>,
}

/// A group that is or may become the home of an object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HomeItem {
    /// The home epoch, a fencing token: of two homes, the later one has the higher epoch.
    pub epoch: String,
    /// The group's name.
    pub group: String,
}

/// An object that alone gets half of a group's fair part of the operations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HotObject {
    /// Its home.
    pub group: String,
    /// The object's id.
    pub id: String,
    /// Its writes and moves per second.
    pub operations: u64,
}

/// A transaction's lock on an object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IntentItem {
    /// The lock number; with `primary`, it names the transaction.
    pub lock: String,
    /// The id of the object that decides on the commit; null if the caller may not read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// The start of the transaction, in Unix milliseconds.
    pub started_at_ms: u64,
    /// Whether the transaction changes the object, rather than only reading it.
    pub write: bool,
}

/// An object that is no valid fence.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InvalidFence {
    /// Its id.
    pub id: String,
    /// Why its value is no area.
    pub reason: String,
}

/// The last count of the group's ledger.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LedgerStatus {
    /// Whether all members have reported their inventory.
    pub complete: bool,
    /// Whether the other fields cover a whole group, as they do at every member.
    pub keeps: bool,
    /// Objects in the ledger.
    pub objects: u64,
    /// Replicas in the ledger.
    pub replicas: u64,
    /// How many of the objects are segments of history; null if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segments: Option<u64>,
    /// Objects whose newest version is on too few members; null if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub under_replicated: Option<u64>,
    /// A sample of the under-replicated objects.
    pub under_replicated_ids: Vec<String>,
    /// Since when objects have been under-replicated, in Unix milliseconds; null if none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub under_replicated_since: Option<u64>,
}

/// The log filter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogLevel {
    /// `off`, `error`, `warn`, `info`, `debug` or `trace`, and comma-separated `target=level`
    /// pairs, as in `log.level`.
    pub level: String,
}

/// What survives of a lost group, or would in a dry run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LostGroup {
    /// Nodes that reported an inventory.
    pub counted_by: u64,
    /// The group's name.
    pub group: String,
    /// When it was declared lost, in Unix milliseconds; null if it has not been.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_since: Option<u64>,
    /// Nodes that were queried. Those that did not report may belong to the lost group.
    pub nodes: u64,
    /// Inventory of its objects on other nodes.
    pub objects: LostObjects,
    /// Always 0: the loss is in the network table, from which every node learns it.
    pub untold: u64,
}

/// A group that does not respond.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LostGroupStatus {
    /// The group's name.
    pub group: String,
    /// Time since it first failed to respond, in milliseconds.
    pub silent_ms: u64,
    /// Its last known site.
    pub site: PositionStatus,
}

/// Counts of a group's objects that other nodes know of.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LostObjects {
    /// Whether the counts are lower bounds because counting timed out.
    pub at_least: bool,
    /// Total size of those copies, in bytes.
    pub bytes: u64,
    /// Objects with a published copy.
    pub copies: u64,
    /// Deleted objects, which stay deleted.
    pub deleted: u64,
    /// Objects that the group may have but has not published in the last day.
    pub unpublished: u64,
    /// Objects whose value only the group has: it was too large to publish, or `overlay.mode` is
    /// `pointer`.
    pub without_value: u64,
}

/// A member and the addresses at which it serves clients.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberAddress {
    /// Its gRPC storage listener, as `host:port`.
    pub grpc: String,
    /// Its display name, `node.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The member's id.
    pub node: String,
    /// Its REST listener, as `host:port`.
    pub rest: String,
    /// `alive`, `suspect`, `dead` or `leaving`, as its group sees it; absent if that did not
    /// respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Its zone, `node.zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// One member of a group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    /// When this node last observed it alive, in Unix milliseconds; null for this node itself and
    /// for a member never observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<u64>,
    /// The display name that it reported; null if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The member's id.
    pub node_id: String,
    /// Its peer address.
    pub peer: String,
    /// Its position.
    pub position: PositionStatus,
    /// Its REST address.
    pub rest: String,
    /// `peer` or `super-peer`.
    pub role: String,
    /// `alive`, `suspect`, `dead` or `leaving`.
    pub state: String,
    /// Its storage address.
    pub storage: String,
    /// Whether it votes on the group table.
    pub voter: bool,
    /// Its zone, `node.zone`; null if unset, and until all members run a release that has zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// The definition of a trigger.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NewTrigger {
    /// The stay after which a visit has a `dwell` event; at most 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dwell_ms: Option<u64>,
    /// How far a subject must be from a fence to have left it. Default: the stored value, or else
    /// 30 metres on Earth and 0 on a plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_buffer: Option<f64>,
    /// The prefix of the objects whose values are the areas, in GeoJSON. It cannot change. With
    /// `silentMs`, `where` or the kind `report`, it may be omitted or empty.
    pub fences: String,
    /// Up to eight fields of a subject's value that its events carry. A dot leads to a nested
    /// field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<Vec<String>>,
    /// The hours in which an alert applies, by the time of each report: `Mon-Fri 06:00-19:00; Sat
    /// 08:00-12:00`, or the same after `outside`. It needs `timeZone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hours: Option<String>,
    /// The kinds of events, by default all that apply: `enter` and `exit` with `fences` and in an
    /// alert, `dwell` with `dwellMs`, and `silent` and `resumed` with `silentMs`. Only if it is
    /// named, `report` has an event for each safe report whose own fields meet `where`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kinds: Option<Vec<String>>,
    /// A property of the fences. Each fence then applies only to the subjects that this property
    /// names, as an id or a list of ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pair_by: Option<String>,
    /// How long an event waits for its acknowledgement, `1s` to `30d`. Default: the stored value,
    /// or else `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<String>,
    /// The key of the webhook's signatures: `whsec_` and 24 to 64 bytes in base64. Default: the
    /// present one if the host stays, or else a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// How long a secret that is replaced signs beside the new one; default `24h`. With `0s`, it
    /// stops at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_overlap: Option<String>,
    /// The time without a new position after which a subject has a `silent` event: from twice
    /// `spatial.persistEvery` to 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// The prefix of the objects that move. It cannot change.
    pub subjects: String,
    /// The zone of `hours`: a name such as `Europe/Berlin`, or an offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// A second condition. An alert then ends once this one holds, instead of once `where` ceases
    /// to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The URL to which each event is posted. Its host must be in `triggers.webhookHosts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// Maximum number of each node's requests in flight, 1 to 256; default 32.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_concurrency: Option<u32>,
    /// Up to eight headers of the webhook's requests, such as `Authorization`. Only an admin's
    /// snapshot has their values. Default: the present ones if the URL stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_headers: Option<serde_json::Value>,
    /// How long the receiver may take for a response, `1s` to `60s`; default `15s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_timeout: Option<String>,
    /// A condition on a subject's value, as in a query. One that does not meet it is in no fence,
    /// and does not become silent. Without `fences` and `silentMs`, the trigger is an alert: a
    /// subject enters when it begins to match, and exits when it ceases to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#where: Option<String>,
}

/// The metadata of an object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectItem {
    /// The media type of the value; null if none was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Creation time, in Unix seconds.
    pub creation_time: u64,
    /// The object's id.
    pub id: String,
    /// Time of the last change by the node's clock, in Unix seconds.
    pub last_modified: u64,
    /// Size of the value in bytes.
    pub size: u64,
    /// With `orderBy`: the number or text by which the object is sorted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sort_key: Option<serde_json::Value>,
    /// Expiry time, in Unix seconds; 0 = never.
    pub ttl: u64,
    /// The version of the last change.
    pub version: String,
}

/// The location of an object: its home group, replicas and DHT holders.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectLocation {
    /// Expiry time, in Unix seconds; null if it never expires or the time is unknown here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// The DHT holders, which store its published copy; empty in a standalone group.
    pub holders: Vec<HolderItem>,
    /// The home group; null if the object does not exist or is in transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<HomeItem>,
    /// The lock that a transaction holds on the object, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intent: Option<IntentItem>,
    /// Set while the object is in transfer between two groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_its_way: Option<WayItem>,
    /// The replicas, as the home reports them.
    pub replicas: Vec<ReplicaItem>,
    /// The latest known version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// This node's fast writes that no quorum has yet.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OutboxStatus {
    /// Their size in bytes, including ids and a small overhead per entry.
    pub bytes: u64,
    /// Entries replicated since the node started.
    pub drained: u64,
    /// Number of objects with such a write.
    pub entries: u64,
    /// Entries currently being replicated.
    pub merging: u64,
    /// Time of the oldest entry, in Unix milliseconds; null if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<u64>,
    /// Replication attempts that failed and are retried.
    pub retried: u64,
}

/// Latency percentiles, in microseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Percentiles {
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
}

/// A node and its position.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlacedNode {
    /// The group whose cell contains the position, if not its own; otherwise null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
    /// Its display name; null if unset or unknown to this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The node's id.
    pub node_id: String,
    /// Its position.
    pub position: PositionStatus,
    /// `peer` or `super-peer`.
    pub role: String,
    /// `alive`, `suspect`, `dead` or `leaving`.
    pub state: String,
    /// Its zone, `node.zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// A point in the world.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Point {
    /// On Earth, the longitude.
    pub x: f64,
    /// On Earth, the latitude.
    pub y: f64,
    /// The height, if it was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub z: Option<f64>,
}

/// A point in the world.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PositionStatus {
    /// On Earth, the longitude. A request may name it `lon` instead.
    pub x: f64,
    /// On Earth, the latitude. A request may name it `lat` instead.
    pub y: f64,
}

/// A copy of an object that its home has published.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RecordItem {
    /// Publication time, in Unix milliseconds.
    pub at: u64,
    /// The home that published the copy.
    pub home: HomeItem,
    /// `object`, `pointer` (only the home has the value) or `deleted`.
    pub kind: String,
    /// The version of the copy.
    pub version: String,
}

/// Confirms that repair has started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RepairBegun {
    /// Number of members to compare with: those currently reachable.
    pub members: u64,
}

/// Progress of anti-entropy repair, and its totals since the node started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RepairStatusShown {
    /// Tombstones purged.
    pub cleared: u64,
    /// Comparisons completed.
    pub compared: u64,
    /// The member currently being compared with; null between comparisons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparing_with: Option<String>,
    /// Objects whose replicas differed.
    pub differing: u64,
    /// Expired objects replaced by tombstones.
    pub expired: u64,
    /// Repair rounds abandoned; the next comparison finds their objects again.
    pub failed: u64,
    /// The unresponsive member that blocks tombstone collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_for: Option<String>,
    /// Tombstones that cannot be collected yet.
    pub kept_tombstones: u64,
    /// Time of the last comparison, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_compared: Option<u64>,
    /// Objects queued for repair or being repaired.
    pub left: u64,
    /// Since when the oldest of them has been waiting, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<u64>,
    /// Explicitly requested comparisons that are still pending, one per member.
    pub ordered: u64,
    /// Objects that were repaired.
    pub repaired: u64,
    /// Since when repair has been running, in Unix milliseconds; null if idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_since: Option<u64>,
}

/// A replica of the object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicaItem {
    /// The member's id.
    pub node_id: String,
    /// `alive`, `suspect` or `dead`, as seen by the queried member of its group.
    pub state: String,
    /// The version of its copy; null if it has none or does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// The cause of an actor's restart.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RestartCause {
    /// Time of the failure, in Unix milliseconds.
    pub at: u64,
    /// The failure message.
    pub text: String,
}

/// A stored revocation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RevocationReceipt {
    /// The members of that group.
    pub members: u32,
    /// The members of this node's group that have stored it. The other nodes follow.
    pub nodes: u32,
    /// Credentials issued until this time are refused; as in RFC 3339.
    pub revoked_at: String,
}

/// The security of a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SecurityStatus {
    /// Requests served without a credential since it started; 0 unless it is permissive.
    pub anonymous_requests: u64,
    /// When the first of its certificates expires, in Unix milliseconds; null if it is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires_at: Option<u64>,
    /// Whether other machines can use it without a credential: it does not enforce security, and
    /// listens on more than the loopback address.
    pub is_exposed: bool,
    /// `open`, `permissive` or `enforced`.
    pub mode: String,
    /// Connections without TLS since it started; 0 if it is open.
    pub plain_connections: u64,
}

/// The settings that can be changed at runtime.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SettingsStatus {
    /// Whether nodes migrate to the group of their cell.
    pub migration: bool,
    /// Replicas per object, provided that the group has that many members.
    pub replication_factor: u32,
    /// The default read mode.
    pub retrieval_mode: String,
    /// The default write mode.
    pub storage_mode: String,
}

/// One side of a conflict.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SideItem {
    /// The group that had this value.
    pub group: String,
    /// Size of the value in bytes; null if the group had deleted the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The version of its last change.
    pub version: String,
}

/// An unreachable bootstrap address.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SilentAddress {
    /// The address as configured.
    pub address: String,
    /// Why the last attempt failed.
    pub reason: String,
    /// Since when it has been unreachable, in Unix milliseconds.
    pub since: u64,
}

/// The status of a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// The node's time, in Unix milliseconds; the group's time if the node's clock is wrong.
    pub at: u64,
    /// The group that it is waiting to join; null if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_group: Option<String>,
    /// Set if the node is in another group's cell and is due to migrate; null in its own group's
    /// cell or if migration is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away: Option<Away>,
    /// Whether members that are cut off for `group.quorumLossGrace` continue without the others.
    /// False once the group's table records `never`, and without a group.
    pub can_split: bool,
    /// Maximum number of members.
    pub capacity: u32,
    /// The change of members or of the replication factor in progress; null if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<ChangeStatus>,
    /// How far its clock is ahead of the group's, in milliseconds; 0 if within `clock.maxSkew`.
    pub clock_ahead_ms: i64,
    /// Conflicts that this node has found since it started: objects changed concurrently in two
    /// groups that merged.
    pub conflicts: u64,
    /// Open client connections.
    pub connections: u64,
    /// The limit on client connections: `limits.connections`, or less if the open file limit is
    /// lower.
    pub connections_max: u64,
    /// The epoch of the group's configuration; 0 without a group.
    pub epoch: u64,
    /// The name of its group; null while it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The label of its group, `node.group.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_label: Option<String>,
    /// Its own group, then the network's others by name, except those that have ended.
    pub groups: Vec<GroupSummary>,
    /// Number of other groups advertised recently.
    pub known_groups: u64,
    /// The ledger of which member has which object.
    pub ledger: LedgerStatus,
    /// Whether a majority of the voters is reachable. Without it, the members and the group's
    /// settings cannot change.
    pub majority: bool,
    /// The group's members.
    pub members: Vec<MemberStatus>,
    /// The display name (`node.name`); null if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The name of the network.
    pub network: String,
    /// The node's id.
    pub node_id: String,
    /// Whether the group is federated: it knows other groups, any of which may be an object's home.
    pub open: bool,
    /// The fast writes that wait to be replicated.
    pub outbox: OutboxStatus,
    /// The overlay's listen addresses, as multiaddrs for `--bootstrap`.
    pub overlay: Vec<String>,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
    /// The process id.
    pub pid: u32,
    /// This node's position.
    pub position: PositionStatus,
    /// Whether it accepts requests: it has started, is not stopping, and is in a group.
    pub ready: bool,
    /// Why it is not ready or is degraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Anti-entropy repair.
    pub repair: RepairStatusShown,
    /// Requests in flight.
    pub requests_in_hand: u64,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// `peer` or `super-peer`.
    pub role: String,
    /// The security mode, and what stands in the way of enforcing it.
    pub security: SecurityStatus,
    /// The settings that can be changed at runtime.
    pub settings: SettingsStatus,
    /// The unreachable addresses of `bootstrap.peers` and `bootstrap.dns`; they are retried
    /// indefinitely.
    pub silent_bootstrap: Vec<SilentAddress>,
    /// The state of its role.
    pub state: String,
    /// The local store.
    pub store: StoreStatus,
    /// The id of the group's super-peer; null during an election and without a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub super_peer: Option<String>,
    /// Whether the group would still have those majorities after the loss of any one zone now; null
    /// if no member has a zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survives_zone_loss: Option<bool>,
    /// The Raft term of the group's super-peer, which increases with every election.
    pub term: u64,
    /// Failures tolerated: how many arbitrary members the group can lose now and still have a
    /// majority of its voters and of every object's replicas.
    pub tolerates: u32,
    /// Objects whose newest version is on too few members; null before the first count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub under_replicated_objects: Option<u64>,
    /// Seconds since it started.
    pub uptime_seconds: u64,
    /// The program's version.
    pub version: String,
    /// Conditions that an operator should correct: a group with fewer members than replicas, or
    /// that would not survive the loss of a zone, and groups that do not respond.
    pub warnings: Vec<String>,
    /// The watches and live positions of this node's clients.
    pub watches: WatchStatus,
    /// The world's kind and dimensions.
    pub world: WorldSides,
}

/// The local store.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoreStatus {
    /// Corrupt objects not yet repaired.
    pub damaged: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// The durability of an acknowledged write.
    pub durability: String,
    /// Free space on its disk, less `node.storage.minFreeBytes`; null if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// Journal flushes since the node started.
    pub fsyncs: u64,
    /// Bytes of live object data. The rest of the disk usage is journal, or is reclaimed by the
    /// next clean-up.
    pub live_bytes: u64,
    /// Times that the store was reopened after a failure.
    pub recoveries: u64,
    /// `up` or `read-only`.
    pub state: String,
    /// Writes queued for the store.
    pub waiting: u64,
    /// Writes to this node's replicas since it started, whichever member accepted them.
    pub writes: u64,
}

/// A subject whose later events wait, because the webhook refuses its oldest.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StuckSubject {
    /// The number of failed requests.
    pub attempts: u32,
    /// The id of the event. Acknowledging it discards it.
    pub event: String,
    /// The status of the receiver's last response.
    pub status: u32,
    /// Its id.
    pub subject: String,
}

/// A trigger, and its state in the whole network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Trigger {
    /// The stay after which a visit has a `dwell` event; 0 = never.
    pub dwell_ms: u64,
    /// How far a subject must be from a fence to have left it.
    pub exit_buffer: f64,
    /// The number of valid fences.
    pub fence_count: u64,
    /// The prefix of the objects whose values are the areas; empty if there are none.
    pub fences: String,
    /// The fields of a subject's value that its events carry; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<Vec<String>>,
    /// The hours in which an alert applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hours: Option<String>,
    /// The number of objects with the prefix of the fences that are no areas.
    pub invalid_fence_count: u64,
    /// The first 20 of them.
    pub invalid_fences: Vec<InvalidFence>,
    /// The kinds of events, besides `gap` and `dropped`.
    pub kinds: Vec<String>,
    /// The age of the oldest of them.
    pub lag_ms: u64,
    /// The groups, or members as `group/node`, that these numbers lack, or that the trigger needs
    /// to become ready.
    pub missing: Vec<String>,
    /// Its name.
    pub name: String,
    /// The property by which a fence names its subjects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pair_by: Option<String>,
    /// Whether every node has had the trigger and its fences, and none that responds is loading
    /// them.
    pub ready: bool,
    /// How long an event waits for its acknowledgement.
    pub retention: String,
    /// The key of the webhook's signatures. Only the response to a PUT has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The time without a new position after which a subject has a `silent` event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// The 20 of them that have waited longest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stuck: Option<Vec<StuckSubject>>,
    /// The number of subjects whose oldest event the webhook refuses; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stuck_count: Option<u64>,
    /// The prefix of the objects that move.
    pub subjects: String,
    /// Their zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The condition that ends an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The number of unacknowledged events, of the subjects that the caller's grant covers.
    pub waiting: u64,
    /// Why `where` or `until` may not mean what was intended. Only the response to a PUT has these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
    /// The URL to which each event is posted. Only an admin sees it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// Maximum number of each node's requests in flight to the webhook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_concurrency: Option<u32>,
    /// Why the last request to the webhook has failed, unless one has succeeded since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_error: Option<String>,
    /// The names of the webhook's headers; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_header_names: Option<Vec<String>>,
    /// How long the webhook's receiver may take for a response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_timeout: Option<String>,
    /// The condition on a subject's value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#where: Option<String>,
}

/// All triggers whose events the caller may have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TriggerList {
    /// Sorted by name.
    pub items: Vec<Trigger>,
}

/// A trip, a stop or a gap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Trip {
    /// Whether the item continues after the range.
    pub cut_at_end: bool,
    /// Whether the item began before the range.
    pub cut_at_start: bool,
    /// The length of a trip, 0 for a stop, and the straight line for a gap. On Earth, in metres. A
    /// total distance is the sum over all items.
    pub distance: f64,
    /// The end, at which the next item starts.
    pub end: u64,
    /// The first 16 of the request's `fences` that contain a stop's centre; absent if there are
    /// none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fences: Option<Vec<String>>,
    /// True if further fences contain it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fences_truncated: Option<bool>,
    /// The recorded fields that the object has reported, by name; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<serde_json::Value>,
    /// The first position. A stop has its centre as both, which its trips share.
    pub first: TripPosition,
    /// The object's id.
    pub id: String,
    /// `trip`, `stop`, or `gap` if the object has long been silent and was far away afterwards.
    pub kind: String,
    /// The last position.
    pub last: TripPosition,
    /// A trip's highest speed over ten seconds or more, per second; else 0.
    pub max_speed: f64,
    /// The start, in Unix milliseconds. It may lie between two samples, as may the end.
    pub start: u64,
    /// The part of `distance` that is a straight line across silences of five minutes, or of a
    /// shorter `stopMs`. For a gap, all of it.
    pub straight_distance: f64,
}

/// A page of trips, stops and gaps.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TripPage {
    /// By object, and then by start. There may be none although another page follows.
    pub items: Vec<Trip>,
    /// The `cursor` of the next page; null on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Names the first 20 objects under `fences` that are no areas, or says that there is no
    /// object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
}

/// The first or last position of a part of a track.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TripPosition {
    /// On Earth, the longitude.
    pub x: f64,
    /// On Earth, the latitude.
    pub y: f64,
}

/// An object's stay in an area.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Visit {
    /// Whether the visit may have lasted longer: the range, the end of the track or a gap cuts it.
    pub cut_at_end: bool,
    /// Whether the visit may have begun earlier: the range, the start of the track or a gap cuts
    /// it.
    pub cut_at_start: bool,
    /// How far the object has moved between the start and the end. On Earth, in metres.
    pub distance: f64,
    /// When it left, or where the visit is cut. A gap that ends outside the area ends the visit at
    /// the gap's start.
    pub end: u64,
    /// The fence's id; absent for an area that the request has given itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
    /// The object's id.
    pub id: String,
    /// When the object entered, or where the visit is cut, in Unix milliseconds.
    pub start: u64,
}

/// A page of visits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VisitPage {
    /// By object, then by start, and then by fence. There may be none although another page
    /// follows.
    pub items: Vec<Visit>,
    /// The `cursor` of the next page; null on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Names the first 20 objects under `fences` that are no areas, or says that there is no
    /// object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
}

/// An event of a watch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WatchEvent {
    /// For `exit`: `moved`, `area`, `filter`, `deleted` or `expired`. For `move`: `rewound`, if
    /// live moves were lost in a crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// For `error`: the error code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The object's distance from the centre of a circle or `around`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distance: Option<f64>,
    /// For `error`: no watch with this number is running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended: bool,
    /// The object's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// `put`, `move`, `delete`, `expire`, `enter`, `exit`, `inside`, `snapshotEnd`, `bookmark`,
    /// `gap`, `degraded`, `recovered` or `error`.
    pub kind: String,
    /// For `error`: what failed, and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// For `degraded`: the groups, or members as `group/node`, that do not respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// For `put`, `enter` and `inside`, the object's state. For `move`, its position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<WatchedObject>,
    /// For `bookmark`: the token with which any node continues after this event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The value was requested, but has more than 16 KiB.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub value_omitted: bool,
    /// The number of the watch on a WebSocket; absent if it is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<u32>,
}

/// The watches and live positions of a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WatchStatus {
    /// The watches of this node's clients.
    pub active: u64,
    /// The client streams that can hold watches.
    pub connections: u64,
    /// Those that lack a member or a group.
    pub degraded: u64,
    /// The objects with a live position taken by this node.
    pub live_objects: u64,
    /// The objects that the watches cover.
    pub objects: u64,
}

/// The object of an event.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WatchedObject {
    /// The media type of the value, if one was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Its position, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Point>,
    /// The payload attached to the position, in standard base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_detail: Option<Base64>,
    /// When the position was recorded, or else when a node took it, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_time: Option<u64>,
    /// The version of its last move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_version: Option<String>,
    /// Expiry time, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
    /// Its value in standard base64, if values were requested and it is not empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Base64>,
    /// The version of its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// A transfer in progress.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WayItem {
    /// The source group.
    pub from: String,
    /// The target group.
    pub to: String,
}

/// The world as this node knows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct World {
    /// The live groups and their cells, sorted by name.
    pub cells: Vec<Cell>,
    /// The group of this node; null while it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The node's own group, then the network's others by name, except those that have ended.
    pub groups: Vec<GroupSummary>,
    /// The groups that do not respond, until they are back or are declared lost.
    pub lost: Vec<LostGroupStatus>,
    /// The id of this node.
    pub node_id: String,
    /// The world's kind and dimensions.
    pub world: WorldSides,
}

/// The kind and the dimensions of the world.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WorldSides {
    /// Extent along y.
    pub height: f64,
    /// `plane`, or `earth`: x is the longitude and y the latitude, and distances are in metres.
    pub kind: String,
    /// The lowest x; -180 on Earth.
    pub min_x: f64,
    /// The lowest y; -90 on Earth.
    pub min_y: f64,
    /// Extent along x.
    pub width: f64,
}
