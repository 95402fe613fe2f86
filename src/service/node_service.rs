//! What all requests of a node share.

use std::{sync::Arc, time::Duration};

use crate::{
    durability::{DurabilityGuarantee, DurabilityScope},
    group_requests::GroupRequests,
    handles::{
        realtime::Realtime, revocations::RevocationsHandle, searches::Searches, triggers::Triggers,
    },
    latency::OperationLatencies,
    reads::ReadPath,
    world_map::WorldMap,
    writes::WritePath,
};
use nomad_actors::{
    group_view::GroupView,
    messages::{
        ledger::LedgerMsg, local_store::LocalStoreMsg, membership::MembershipMsg,
        repair_sweeper::RepairSweeperMsg,
    },
};
use nomad_core::model::durability::Durability;
use nomad_ports::PeerProbe;
use nomad_runtime::{ActorSystem, Address};

/// The limits that apply to requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceLimits {
    /// The maximum duration of a request (`limits.requestTimeout`).
    pub request_timeout: Duration,
    /// The maximum number of items on a page of a listing (`limits.pageSize`).
    pub page_size: usize,
    /// How far a recorded time may be ahead (`clock.maxDeviceSkew`).
    pub device_skew: Duration,
    /// The maximum size of a value (`node.storage.maxObjectBytes`).
    pub object_bytes_max: u64,
    /// The fsync policy (`node.storage.durability`).
    pub durability: Durability,
    /// Whether a condition makes a write safe by default (`node.storage.conditionalMode`).
    pub has_safe_conditions: bool,
    /// `node.storage.queryMode`.
    pub query_mode: nomad_core::group::RetrievalMode,
}

/// The handles to a node's actors and state that requests need.
pub struct NodeService {
    pub system: ActorSystem,
    /// The store's writer.
    pub store: Address<LocalStoreMsg>,
    pub reads: ReadPath,
    pub writes: WritePath,
    pub group: GroupRequests,
    /// The current view of the node and its group.
    pub view: GroupView,
    /// The groups' cells.
    pub map: Arc<WorldMap>,
    pub membership: Address<MembershipMsg>,
    pub ledger: Address<LedgerMsg>,
    pub sweeper: Address<RepairSweeperMsg>,
    /// Watches and live moves.
    pub realtime: Realtime,
    pub revocations: RevocationsHandle,
    pub triggers: Triggers,
    /// Held while the ledger or the lost-and-found is scanned for what a caller may read.
    pub filtered_scan: tokio::sync::Mutex<()>,
    pub searches: Searches,
    /// Checks whether another node is reachable.
    pub probe: Arc<dyn PeerProbe>,
    pub limits: ServiceLimits,
    pub latencies: Arc<OperationLatencies>,
}

impl NodeService {
    /// Returns the guarantee for `scope` under this node's fsync policy.
    pub fn durability(&self, scope: DurabilityScope) -> DurabilityGuarantee {
        DurabilityGuarantee { reach: scope, fsync: self.limits.durability }
    }
}
