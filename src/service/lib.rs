//! The service layer, shared by REST, gRPC and programs that embed a node. A [`ServiceCall`] is one
//! request in flight, with its id, deadline and trace record. It reads, writes and lists objects itself. For other
//! requests, it lends a [`SearchCall`], [`HistoryCall`], [`TriggerCall`], [`BackupCall`] or [`AdminCall`].
//!
//! This crate holds what is neither an actor nor an edge: the [read](ReadPath) and
//! [write](WritePath) paths, which run on the caller's task and ask actors; the [wiring](Storage)
//! of the storage actors; and [`ServiceError`].
//!
//! Invariants: nothing here knows HTTP or gRPC, or owns state that an actor should own. Every
//! request gets one response within its deadline, and every failure says whether its outcome is
//! known and whether to retry.

mod access;
mod admin;
mod backup;
mod batch;
mod call;
#[deny(missing_docs, reason = "part of the library API")]
mod durability;
#[deny(missing_docs, reason = "part of the library API")]
mod error;
mod execute;
mod group_switch;
mod history;
mod idempotency;
pub mod latency;
mod leave;
mod legacy_tier_migration;
mod listing;
mod network;
#[deny(missing_docs, reason = "part of the library API")]
mod options;
mod reads;
mod realtime;
mod shape_input;
mod spatial;
#[cfg(test)]
mod tests;
mod transactions;
mod triggers;
mod wiring;
mod writes;

use std::{sync::Arc, time::Duration};

pub use self::{
    admin::{
        AdminCall,
        adopt::{GroupLoss, LossRefusal},
        balance::BalanceReport,
        conflicts::ConflictPage,
        group_reports::GroupReports,
        revocations::{RevocationReceipt, RevocationsHandle},
    },
    backup::{BackupCall, SavedObject, SavedRules},
    batch::BATCH_MAX,
    call::{Frontend, ServiceCall},
    durability::{DurabilityGuarantee, DurabilityScope},
    error::{ErrorKind, RETRY_AFTER, ServiceError},
    execute::{Outcome, Output},
    history::{ForgetProgress, HistoryCall, HistoryInfo, PurgedPage, SavedHistory, SearchSlots},
    legacy_tier_migration::LegacyMigration,
    listing::{ListingError, ListingScope},
    network::GroupReadRpcHandler,
    options::{ReadOptions, WriteOptions},
    reads::ReadPath,
    realtime::{Realtime, WatchBatches, WatchControl},
    spatial::{
        SearchCall,
        network_query::{Densities, SpatialResult, SpatialRpcHandler},
        world_map::{AdvertSource, KnownGroup, KnownWorld, NetworkSource, WorldMap},
    },
    triggers::{EventPage, EventQuery, SecretChange, TriggerCall, TriggerInfo, Triggers},
    wiring::{Storage, StorageArgs, StorageStats},
    writes::WritePath,
};
use latency::OperationLatencies;
pub use nomad_actors::{
    conflicts::ConflictCounts,
    home_path::{HolderReport, HolderStatus, HomePath, Location, Provenance, RemoteGroups, Source},
    triggers::Webhooks,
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
pub use nomad_telemetry::{LogLevelError, log_level, set_log_level};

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
    pub history_searches: SearchSlots,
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
