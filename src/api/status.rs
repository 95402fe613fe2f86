//! What a node tells of itself: the status document, and whether it is ready.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{
    backend::{Backend, NodePhase},
    metrics::storage::{LedgerStatus, OutboxStatus, RepairStatusShown},
};
use nomad_core::{
    group::{
        Settings,
        clock_skew::ClockStatus,
        table::{GroupTable, MemberEntry},
        view::{RoleState, View, WRONG_CLOCK},
    },
    membership::ForeignCell,
    model::node_id::NodeId,
    world::Position,
};
use nomad_ports::overlay::UnreachableBootstrap;
use nomad_service::DurabilityScope;

impl Backend {
    /// Says why the node is not ready, if it is not. Ready is a node that has started, does not stop, and is in a group.
    pub fn unready_reason(&self) -> Option<String> {
        let view_reason = || {
            let reason = self.service.view.load().unready_reason()?;
            let trouble = self.service.system.clock.fault().filter(|_| reason == WRONG_CLOCK);
            Some(trouble.map_or_else(|| reason.into_owned(), |trouble| trouble.to_string()))
        };
        match *self.phase.borrow() {
            NodePhase::LameDuck | NodePhase::Draining => Some(SHUTTING_DOWN.to_owned()),
            NodePhase::Serving | NodePhase::Superseded => {
                self.boots.ineligibility_reason().or_else(view_reason)
            }
        }
    }

    /// Describes this node.
    pub fn status(&self) -> NodeStatus {
        let view = self.service.view.load();
        let (health, counts) = (self.store_stats)();
        let unready = self.unready_reason();
        let read_only = health.refusal();
        let phase = *self.phase.borrow();
        let is_stopping = matches!(phase, NodePhase::LameDuck | NodePhase::Draining);
        let is_leaving = is_stopping || view.state == RoleState::Leaving;
        let is_ready = unready.is_none();
        let reason = unready.or_else(|| read_only.map(|why| format!("writes are refused: {why}")));
        let trouble = self.service.system.clock.fault();
        let ahead_ms = trouble.map_or(0, |trouble| trouble.ahead_ms());
        // That it was not compared yet is no trouble: it is a matter of a second.
        let reportable = trouble.filter(|trouble| trouble.status != ClockStatus::Unchecked);
        let reason = reason.or_else(|| reportable.map(|trouble| trouble.to_string()));
        let network = (self.network.state)();
        let ledger_status = self.storage_stats.ledger.read();
        NodeStatus {
            node_id: view.this.node.to_string(),
            name: self.config.node.name.clone(),
            role: view.role(),
            state: match phase {
                NodePhase::Superseded => "superseded",
                _ => view.state.as_str(),
            },
            permanent: view.permanent,
            group: view.group().map(|table| table.name.clone()),
            awaited_group: view.waits_for.as_ref().map(|wait| wait.group.clone()),
            open: view.is_federated(),
            epoch: view.epoch(),
            term: view.term,
            super_peer: view.group().and(view.super_peer).map(|node| node.to_string()),
            majority: view.group().is_some() && view.has_majority,
            ready: is_ready,
            reason: reason.or_else(|| view.degradation()),
            members: self.members(&view, is_leaving, &network.names),
            change: view.group().and_then(|table| ChangeStatus::of(table)),
            tolerates: view.tolerates(),
            capacity: view.group().map_or(self.config.node.max_peers as u32, |t| t.capacity),
            position: PositionStatus::of(view.this.position),
            away: view.away.as_ref().map(AwayStatus::of),
            settings: SettingsStatus::of(view.settings()),
            store: StoreStatus {
                state: if read_only.is_some() { "read-only" } else { "up" },
                durability: self.service.durability(DurabilityScope::Local).to_string(),
                writes: counts.writes,
                fsyncs: counts.fsyncs,
                waiting: counts.waiting,
                disk_bytes: counts.disk_bytes,
                live_bytes: counts.live_bytes,
                recoveries: counts.recoveries,
                damaged: counts.damaged_left,
            },
            outbox: self.storage_stats.outbox.read().into(),
            under_replicated_objects: ledger_status
                .totals
                .map(|registry| registry.under_replicated),
            ledger: ledger_status.into(),
            repair: self.storage_stats.repair.read().into(),
            conflicts: self.storage_stats.conflicts.found(),
            network: self.config.network.name.clone(),
            overlay: network.overlay.listens.clone(),
            silent_bootstrap: self.unreachable_bootstrap(&network.overlay.unreachable_bootstrap),
            known_groups: self.network.other_groups(&view),
            version: env!("CARGO_PKG_VERSION"),
            at: self.service.system.clock.wall().0,
            clock_ahead_ms: ahead_ms,
            pid: std::process::id(),
            uptime_seconds: self.service.system.clock.monotonic().since(self.started) / 1_000_000,
            resident_bytes: super::metrics::resident_bytes(),
            requests_in_hand: self.admission.in_flight(),
            connections: self.connection_slots.taken() as u64,
            connections_max: self.connection_slots.max() as u64,
        }
    }
}

impl Backend {
    fn members(
        &self,
        view: &View,
        this_is_leaving: bool,
        names: &BTreeMap<NodeId, String>,
    ) -> Vec<MemberStatus> {
        let Some(table) = view.group() else { return Vec::new() };
        let name = |node: &NodeId| match *node == view.this.node {
            true => self.config.node.name.clone(),
            false => names.get(node).cloned(),
        };
        let of = |entry: &MemberEntry| MemberStatus {
            name: name(&entry.member.node),
            ..MemberStatus::of(view, table, entry, this_is_leaving)
        };
        table.entries.values().map(of).collect()
    }

    fn unreachable_bootstrap(&self, silent: &[UnreachableBootstrap]) -> Vec<SilentAddressStatus> {
        let wall = |at| self.service.system.recorder.to_wall_time(at).0;
        let shown = silent.iter().map(|UnreachableBootstrap { address, since, reason }| {
            SilentAddressStatus {
                address: address.clone(),
                since: wall(*since),
                reason: reason.clone(),
            }
        });
        shown.collect()
    }
}

/// Why a node that stops is not ready.
pub const SHUTTING_DOWN: &str = "the node is shutting down";

/// What `GET /nomad/v1/status` tells.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Status)]
pub struct NodeStatus {
    /// The node's id.
    pub node_id: String,
    /// What people call it (`node.name`); null = nothing.
    pub name: Option<String>,
    /// `peer` or `super-peer`.
    pub role: &'static str,
    /// The state of its role.
    pub state: &'static str,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
    /// The name of its group; null while it has none.
    pub group: Option<String>,
    /// The name of the group that it waits for a place in; null if there is none.
    pub awaited_group: Option<String>,
    /// Whether the group knows of others: then an object may live in any of them.
    pub open: bool,
    /// The number of the group's configuration; 0 without a group.
    pub epoch: u64,
    /// The term of the group's super-peer, which grows with every election.
    pub term: u64,
    /// The id of the group's super-peer; null during an election and without a group.
    pub super_peer: Option<String>,
    /// Whether most of the voters are there: without them the members and the group's settings do not change.
    pub majority: bool,
    /// Whether it takes requests: it has started, does not stop, and is in a group.
    pub ready: bool,
    /// Why it is not ready, or what it refuses.
    pub reason: Option<String>,
    /// The group's members.
    pub members: Vec<MemberStatus>,
    /// The change of members or of the replication factor that is under way; null at rest.
    pub change: Option<ChangeStatus>,
    /// How many more members the group can lose now, whichever they are, and still have a majority of its voters and of the
    /// replicas of every object.
    pub tolerates: u32,
    /// The most members that the group may have.
    pub capacity: u32,
    /// Where this node stands.
    pub position: PositionStatus,
    /// The cell that it stands in, if it is to go to the group of that; null = it stands in the cell of its own group, or
    /// migration is off.
    pub away: Option<AwayStatus>,
    /// What clients may change.
    pub settings: SettingsStatus,
    /// The local store.
    pub store: StoreStatus,
    /// The fast writes that wait to be replicated.
    pub outbox: OutboxStatus,
    /// How many objects of the group have their newest version on fewer members than they should; null where it is not known,
    /// because this node does not keep the ledger or has not counted yet.
    pub under_replicated_objects: Option<u64>,
    /// Who holds which object.
    pub ledger: LedgerStatus,
    /// Repair of replicas that differ.
    pub repair: RepairStatusShown,
    /// How many objects this node has found, since it started, that two groups had both changed when they became one.
    pub conflicts: u64,
    /// The name of the network.
    pub network: String,
    /// Where the node's overlay listens, as multiaddrs that `--bootstrap` takes.
    pub overlay: Vec<String>,
    /// The addresses of `bootstrap.peers` and `bootstrap.dns` at which no node answers; they are tried again and again.
    pub silent_bootstrap: Vec<SilentAddressStatus>,
    /// How many other groups it has heard of lately.
    pub known_groups: u64,
    /// The program's version.
    pub version: &'static str,
    /// The node's time, in milliseconds since 1970. If its clock is wrong, that of its group.
    pub at: u64,
    /// How far its clock is ahead of those of its group, in milliseconds; 0 = no further off than `clock.maxSkew` allows.
    pub clock_ahead_ms: i64,
    /// The id of its process.
    pub pid: u32,
    /// Seconds since it started.
    pub uptime_seconds: u64,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// Requests admitted and not answered yet.
    pub requests_in_hand: u64,
    /// Open connections of clients.
    pub connections: u64,
    /// How many there may be: `limits.connections`, or fewer where the process may not open as many files.
    pub connections_max: u64,
}

/// An address to start from at which no node answers.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[schema(as = SilentAddress)]
pub struct SilentAddressStatus {
    /// As it is configured.
    pub address: String,
    /// Since when it is tried in vain, in milliseconds since 1970.
    pub since: u64,
    /// What came of the last try.
    pub reason: String,
}

/// One member of a group.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Its id.
    pub node_id: String,
    /// What people call it, as it has said itself; null = nothing.
    pub name: Option<String>,
    /// `peer` or `super-peer`.
    pub role: &'static str,
    /// `alive`, `suspect`, `dead` or `leaving`.
    pub state: &'static str,
    /// Whether it votes on the group table.
    pub voter: bool,
    /// Its REST address.
    pub rest: String,
    /// Its peer address.
    pub peer: String,
    /// Its storage address.
    pub storage: String,
    /// Where it stands.
    pub position: PositionStatus,
    /// When this node last heard of it, in milliseconds since 1970; null for this node itself, and where it never did.
    pub last_seen: Option<u64>,
}

impl MemberStatus {
    fn of(view: &View, table: &GroupTable, entry: &MemberEntry, this_is_leaving: bool) -> Self {
        // The table learns a moment later what a node says of itself.
        let is_this = entry.member.node == view.this.node;
        let member = if is_this { &view.this } else { &entry.member };
        let node = member.node;
        let observation = view.observation(&node);
        let is_leaving = (node == view.this.node && this_is_leaving)
            || !table.configuration().members.contains(&node);
        Self {
            node_id: node.to_string(),
            name: None,
            role: if view.super_peer == Some(node) { "super-peer" } else { "peer" },
            state: if is_leaving { "leaving" } else { observation.liveness.as_str() },
            voter: view.voters.contains(&node),
            rest: member.rest.clone(),
            peer: member.peer.clone(),
            storage: member.storage.clone(),
            position: PositionStatus::of(member.position),
            last_seen: observation.last_seen.map(|at| at.0),
        }
    }
}

/// A change of the group's configuration that is under way: the old and the new one hold together until it ends.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangeStatus {
    /// The ids of the nodes that come.
    pub joining: Vec<String>,
    /// The ids of the members that go.
    pub leaving: Vec<String>,
    /// The ids of those that are lost: they were away for too long or have given their place up, and the change goes on without
    /// them.
    pub lost: Vec<String>,
    /// How many members are to keep each object.
    pub replication_factor: u32,
    /// The ids of those who have not handed on what they keep. The change ends when most members of before have; where objects
    /// have lost the majority of their replicas, when all have.
    pub waits_for: Vec<String>,
}

impl ChangeStatus {
    fn of(table: &GroupTable) -> Option<Self> {
        let now = table.configuration();
        let old = now.old.as_ref()?;
        let ids = |nodes: &BTreeSet<NodeId>| nodes.iter().map(NodeId::to_string).collect();
        Some(Self {
            joining: ids(&(&now.members - &old.members)),
            leaving: ids(&(&(&old.members - &now.members) - &old.lost)),
            lost: ids(&table.lost()),
            replication_factor: now.replication_factor,
            waits_for: ids(&table.pending_rescans()),
        })
    }
}

/// A point of the world.
#[derive(Debug, Clone, Copy, Serialize, utoipa::ToSchema)]
pub struct PositionStatus {
    /// From 0 to the world's width.
    pub x: f64,
    /// From 0 to the world's height.
    pub y: f64,
}

impl PositionStatus {
    /// Shows a position.
    pub fn of(Position { x, y }: Position) -> Self {
        Self { x, y }
    }
}

/// That a node stands in the cell of another group.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[schema(as = Away)]
pub struct AwayStatus {
    /// The group whose cell it is.
    pub cell: String,
    /// Whether that group has no place for it: then it stays where it is.
    pub full: bool,
}

impl AwayStatus {
    fn of(ForeignCell { cell, is_full }: &ForeignCell) -> Self {
        Self { cell: cell.clone(), full: *is_full }
    }
}

/// The settings that clients may change.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SettingsStatus {
    /// The mode of a write that names none.
    pub storage_mode: &'static str,
    /// The mode of a read that names none.
    pub retrieval_mode: &'static str,
    /// Whether nodes move to the group of the cell they are in.
    pub migration: bool,
    /// How many members keep each object, where the group has so many.
    pub replication_factor: u32,
}

impl SettingsStatus {
    fn of(settings: Settings) -> Self {
        Self {
            storage_mode: settings.storage_mode.as_str(),
            retrieval_mode: settings.retrieval_mode.as_str(),
            migration: settings.migration,
            replication_factor: settings.replication_factor,
        }
    }
}

/// The local store.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreStatus {
    /// `up` or `read-only`.
    pub state: &'static str,
    /// How durable an acknowledged write is.
    pub durability: String,
    /// Changes of the objects that this node keeps since the start, whichever member took them.
    pub writes: u64,
    /// Flushes of the journal since the start.
    pub fsyncs: u64,
    /// Writes waiting.
    pub waiting: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// Bytes of what is kept of objects. The rest on disk is journal, or goes after the next clean-up.
    pub live_bytes: u64,
    /// Times that the store was reopened after a failure.
    pub recoveries: u64,
    /// Objects that did not read back from the disk and are not repaired yet.
    pub damaged: u64,
}
