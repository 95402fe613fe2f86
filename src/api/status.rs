//! The node's status document and readiness.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{
    backend::{Backend, NodePhase},
    groups::NetworkGroup,
    metrics::{
        security::SecurityStatus,
        storage::{LedgerStatus, OutboxStatus, RepairStatusShown},
        watch::WatchStatus,
    },
};
pub use crate::world::WorldSides;
use nomad_core::{
    group::{
        Settings,
        table::{GroupTable, MemberEntry},
        view::{ForeignCell, RoleState, View, WRONG_CLOCK},
    },
    model::{hlc::ClockStatus, node_id::NodeId},
    world::Position,
};
use nomad_ports::overlay::UnreachableBootstrap;
use nomad_service::DurabilityScope;

impl Backend {
    /// Returns why the node is not ready, if so. A ready node has started, is not stopping, and is
    /// in a group.
    pub fn unready_reason(&self) -> Option<String> {
        let view_reason = || {
            let reason = self.service.view.load().unready_reason()?;
            let trouble = self.service.system.clock.fault().filter(|_| reason == WRONG_CLOCK);
            Some(trouble.map_or_else(|| reason.into_owned(), |trouble| trouble.to_string()))
        };
        let corruption = || {
            let (health, stats) = (self.store_stats)();
            health.refusal().filter(|_| stats.is_corrupt).map(str::to_owned)
        };
        let clearing = || {
            let now = self.service.system.clock.monotonic();
            let reason = "it is still removing the replicas of its former membership";
            self.storage_stats.rounds.has_long_clearing(now).then(|| reason.to_owned())
        };
        match *self.phase.borrow() {
            NodePhase::LameDuck | NodePhase::Draining => Some(SHUTTING_DOWN.to_owned()),
            NodePhase::Serving | NodePhase::Superseded => {
                let reason = self.boots.ineligibility_reason().or_else(corruption);
                reason.or_else(view_reason).or_else(clearing)
            }
        }
    }

    /// Builds the status document.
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
        // An unchecked clock is not worth reporting: the check takes about a second.
        let reportable = trouble.filter(|trouble| trouble.status != ClockStatus::Unchecked);
        let reason = reason.or_else(|| reportable.map(|trouble| trouble.to_string()));
        let network = (self.network.state)();
        let ledger_status = self.storage_stats.ledger.read();
        let network_status = self.service.map.network();
        let groups = NetworkGroup::all(&view, &network_status);
        let members = self.members(&view, is_leaving, &network.names);
        let warnings = self.warnings(&view, &members, &network_status);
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
            group_label: view.group().and_then(|table| table.label()).map(str::to_owned),
            awaited_group: view.waits_for.as_ref().map(|wait| wait.group.clone()),
            open: view.is_federated(),
            epoch: view.epoch(),
            term: view.term,
            super_peer: view.group().and(view.super_peer).map(|node| node.to_string()),
            majority: view.group().is_some() && view.has_majority,
            can_split: view.group().is_some_and(|table| !table.forbids_split()),
            ready: is_ready,
            reason: reason.or_else(|| view.degradation()),
            members,
            change: view.group().and_then(|table| ChangeStatus::of(table)),
            tolerates: view.tolerates(),
            survives_zone_loss: view.survives_zone_loss(),
            capacity: view.group().map_or(self.config.node.max_peers as u32, |t| t.capacity),
            world: WorldSides::of(view.world),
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
                free_bytes: self.service.group.load.free_bytes(),
                recoveries: counts.recoveries,
                damaged: counts.damaged_left,
            },
            outbox: self.storage_stats.outbox.read().into(),
            under_replicated_objects: ledger_status
                .count
                .under_replicated
                .as_ref()
                .map(|it| it.objects),
            ledger: ledger_status.into(),
            repair: self.storage_stats.repair.read().into(),
            conflicts: self.storage_stats.conflicts.found(),
            watches: self.service.watch_stats().into(),
            security: SecurityStatus::of(self),
            network: self.config.network.name.clone(),
            overlay: network.overlay.listens.clone(),
            silent_bootstrap: self.unreachable_bootstrap(&network.overlay.unreachable_bootstrap),
            known_groups: self.network.other_groups(&view),
            warnings,
            groups,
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
            false => names.get(node).or(table.profile_of(node).name.as_ref()).cloned(),
        };
        let of = |entry: &MemberEntry| MemberStatus {
            name: name(&entry.member.node),
            ..MemberStatus::of(
                view,
                table,
                entry,
                this_is_leaving,
                self.service.system.clock.wall(),
            )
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

/// The readiness reason of a stopping node.
pub const SHUTTING_DOWN: &str = "the node is shutting down";

/// The status of a node.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schema(as = Status))]
pub struct NodeStatus {
    /// The node's id.
    pub node_id: String,
    /// The display name (`node.name`); null if unset.
    pub name: Option<String>,
    /// `peer` or `super-peer`.
    pub role: &'static str,
    /// The state of its role.
    pub state: &'static str,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
    /// The name of its group; null while it has none.
    pub group: Option<String>,
    /// The label of its group, `node.group.name`.
    pub group_label: Option<String>,
    /// The group that it is waiting to join; null if there is none.
    pub awaited_group: Option<String>,
    /// Whether the group is federated: it knows other groups, any of which may be an object's home.
    pub open: bool,
    /// The epoch of the group's configuration; 0 without a group.
    pub epoch: u64,
    /// The Raft term of the group's super-peer, which increases with every election.
    pub term: u64,
    /// The id of the group's super-peer; null during an election and without a group.
    pub super_peer: Option<String>,
    /// Whether a majority of the voters is reachable. Without it, the members and the group's
    /// settings cannot change.
    pub majority: bool,
    /// Whether members that are cut off for `group.quorumLossGrace` continue without the others. False once the group's
    /// table records `never`, and without a group.
    pub can_split: bool,
    /// Whether it accepts requests: it has started, is not stopping, and is in a group.
    pub ready: bool,
    /// Why it is not ready or is degraded.
    pub reason: Option<String>,
    /// The group's members.
    pub members: Vec<MemberStatus>,
    /// The change of members or of the replication factor in progress; null if there is none.
    pub change: Option<ChangeStatus>,
    /// Failures tolerated: how many arbitrary members the group can lose now and still have a
    /// majority of its voters and of every object's replicas.
    pub tolerates: u32,
    /// Whether the group would still have those majorities after the loss of any one zone now; null if no
    /// member has a zone.
    pub survives_zone_loss: Option<bool>,
    /// Maximum number of members.
    pub capacity: u32,
    /// The world's kind and dimensions.
    pub world: WorldSides,
    /// This node's position.
    pub position: PositionStatus,
    /// Set if the node is in another group's cell and is due to migrate; null in its own group's
    /// cell or if migration is off.
    pub away: Option<AwayStatus>,
    /// The settings that can be changed at runtime.
    pub settings: SettingsStatus,
    /// The local store.
    pub store: StoreStatus,
    /// The fast writes that wait to be replicated.
    pub outbox: OutboxStatus,
    /// Objects whose newest version is on too few members; null before the first count.
    pub under_replicated_objects: Option<u64>,
    /// The ledger of which member has which object.
    pub ledger: LedgerStatus,
    /// Anti-entropy repair.
    pub repair: RepairStatusShown,
    /// Conflicts that this node has found since it started: objects changed concurrently in two
    /// groups that merged.
    pub conflicts: u64,
    /// The watches and live positions of this node's clients.
    pub watches: WatchStatus,
    /// The security mode, and what stands in the way of enforcing it.
    pub security: SecurityStatus,
    /// The name of the network.
    pub network: String,
    /// The overlay's listen addresses, as multiaddrs for `--bootstrap`.
    pub overlay: Vec<String>,
    /// The unreachable addresses of `bootstrap.peers` and `bootstrap.dns`; they are retried
    /// indefinitely.
    pub silent_bootstrap: Vec<SilentAddressStatus>,
    /// Number of other groups advertised recently.
    pub known_groups: u64,
    /// Its own group, then the network's others by name, except those that have ended.
    pub groups: Vec<NetworkGroup>,
    /// Conditions that an operator should correct: a group with fewer members than replicas, or
    /// that would not survive the loss of a zone, and groups that do not respond.
    pub warnings: Vec<String>,
    /// The program's version.
    pub version: &'static str,
    /// The node's time, in Unix milliseconds; the group's time if the node's clock is wrong.
    pub at: u64,
    /// How far its clock is ahead of the group's, in milliseconds; 0 if within `clock.maxSkew`.
    pub clock_ahead_ms: i64,
    /// The process id.
    pub pid: u32,
    /// Seconds since it started.
    pub uptime_seconds: u64,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// Requests in flight.
    pub requests_in_hand: u64,
    /// Open client connections.
    pub connections: u64,
    /// The limit on client connections: `limits.connections`, or less if the open file limit is
    /// lower.
    pub connections_max: u64,
}

/// An unreachable bootstrap address.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = SilentAddress))]
pub struct SilentAddressStatus {
    /// The address as configured.
    pub address: String,
    /// Since when it has been unreachable, in Unix milliseconds.
    pub since: u64,
    /// Why the last attempt failed.
    pub reason: String,
}

/// One member of a group.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The member's id.
    pub node_id: String,
    /// The display name that it reported; null if unset.
    pub name: Option<String>,
    /// Its zone, `node.zone`; null if unset, and until all members run a release that has zones.
    pub zone: Option<String>,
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
    /// Its position.
    pub position: PositionStatus,
    /// When this node last observed it alive, in Unix milliseconds; null for this node itself and
    /// for a member never observed.
    pub last_seen: Option<u64>,
}

impl MemberStatus {
    fn of(
        view: &View,
        table: &GroupTable,
        entry: &MemberEntry,
        this_is_leaving: bool,
        now: nomad_core::model::time::UnixMs,
    ) -> Self {
        // For this node, prefer the local state: the table lags behind it.
        let is_this = entry.member.node == view.this.node;
        let member = if is_this { &view.this } else { &entry.member };
        let node = member.node;
        let observation = view.observation(&node);
        let is_leaving = (node == view.this.node && this_is_leaving)
            || !table.configuration().members.contains(&node);
        Self {
            node_id: node.to_string(),
            name: None,
            zone: table.profile_of(&node).zone.as_deref().map(str::to_owned),
            role: if view.super_peer == Some(node) { "super-peer" } else { "peer" },
            state: if is_leaving { "leaving" } else { observation.liveness.as_str() },
            voter: view.voters.contains(&node),
            rest: member.rest.clone(),
            peer: member.peer.clone(),
            storage: member.storage.clone(),
            position: PositionStatus::of(member.position),
            last_seen: observation
                .last_seen
                .or(observation.is_linked.then_some(now))
                .map(|at| at.0),
        }
    }
}

/// A membership change in progress. The old and the new configuration are joint until it completes.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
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

/// A point in the world.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PositionStatus {
    /// On Earth, the longitude. A request may name it `lon` instead.
    pub x: f64,
    /// On Earth, the latitude. A request may name it `lat` instead.
    pub y: f64,
}

impl PositionStatus {
    pub fn of(Position { x, y }: Position) -> Self {
        Self { x, y }
    }
}

/// The foreign cell that a node is in.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = Away))]
pub struct AwayStatus {
    /// The group that owns the cell.
    pub cell: String,
    /// Whether that group is full, in which case the node does not migrate.
    pub full: bool,
}

impl AwayStatus {
    fn of(ForeignCell { cell, is_full }: &ForeignCell) -> Self {
        Self { cell: cell.clone(), full: *is_full }
    }
}

/// The settings that can be changed at runtime.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SettingsStatus {
    /// The default write mode.
    pub storage_mode: &'static str,
    /// The default read mode.
    pub retrieval_mode: &'static str,
    /// Whether nodes migrate to the group of their cell.
    pub migration: bool,
    /// Replicas per object, provided that the group has that many members.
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
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct StoreStatus {
    /// `up` or `read-only`.
    pub state: &'static str,
    /// The durability of an acknowledged write.
    pub durability: String,
    /// Writes to this node's replicas since it started, whichever member accepted them.
    pub writes: u64,
    /// Journal flushes since the node started.
    pub fsyncs: u64,
    /// Writes queued for the store.
    pub waiting: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// Bytes of live object data. The rest of the disk usage is journal, or is reclaimed by the
    /// next clean-up.
    pub live_bytes: u64,
    /// Free space on its disk, less `node.storage.minFreeBytes`; null if that is unknown.
    pub free_bytes: Option<u64>,
    /// Times that the store was reopened after a failure.
    pub recoveries: u64,
    /// Corrupt objects not yet repaired.
    pub damaged: u64,
}
