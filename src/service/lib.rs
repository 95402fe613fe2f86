//! What a node does for whoever asks it. REST, gRPC and programs that embed a node all come in here: a [`ServiceCall`] is one
//! request in hand, with its name, its deadline and its record in the trace.
//!
//! What is neither an actor nor an edge lives here: the ways to [read](ReadPath) and to [write](WritePath), which run on the
//! caller's task and ask actors; how the actors of the storage are [wired](Storage) to each other; the one [`ServiceError`].
//!
//! Invariants: nothing here knows HTTP or gRPC; nothing here owns state that an actor should own; whoever asks gets one answer
//! within the deadline, and every failure says whether its outcome is known and whether to try again.

mod batch;
mod call;
mod conflicts;
mod durability;
mod error;
mod homes;
mod idempotency;
pub mod latency;
mod legacy_tier_migration;
mod options;
mod provenance;
mod reads;
mod spatial;
#[cfg(test)]
mod tests;
mod wiring;
mod writes;

use std::{sync::Arc, time::Duration};

pub use self::{
    batch::{BATCH_MAX, BatchOperation, BatchOutput, BatchResult},
    call::{Frontend, ServiceCall},
    conflicts::{ConflictCounts, ConflictPage},
    durability::{DurabilityGuarantee, DurabilityScope},
    error::{ErrorKind, RETRY_AFTER, ServiceError},
    homes::{
        GroupLoss, HolderReport, HolderStatus, HomePath, Location, LocationRpcHandler, LossRefusal,
        RemoteGroups,
    },
    legacy_tier_migration::LegacyMigration,
    options::{ReadOptions, WriteOptions},
    provenance::{Provenance, Source},
    reads::ReadPath,
    spatial::{
        network_query::{Densities, SpatialResult, SpatialRpcHandler},
        world_map::{AdvertSource, KnownGroup, KnownWorld, WorldMap},
    },
    wiring::{Storage, StorageArgs, StorageStats},
    writes::WritePath,
};
use latency::OperationLatencies;
use nomad_actors::{
    ledger::LedgerMsg, local_store::LocalStoreMsg, membership::MembershipMsg,
    repair_sweeper::RepairSweeperMsg, shared::group_view::GroupView,
};
use nomad_core::model::durability::Durability;
use nomad_ports::PeerProbe;
use nomad_runtime::{ActorSystem, Address};
pub use nomad_telemetry::{LogLevelError, log_level, set_log_level};

/// What requests are held to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceLimits {
    /// The longest that a request may take (`limits.requestTimeout`).
    pub request_timeout: Duration,
    /// The most items on a page of a listing (`limits.pageSize`).
    pub page_size: usize,
    /// The most bytes of a value (`node.storage.maxObjectBytes`).
    pub object_bytes_max: u64,
    /// When a write reaches the disk (`node.storage.durability`).
    pub durability: Durability,
}

/// A node's inside, as far as requests need it.
pub struct NodeService {
    /// What all actors share.
    pub system: ActorSystem,
    /// The store's writer.
    pub store: Address<LocalStoreMsg>,
    /// The way to read.
    pub reads: ReadPath,
    /// The way to write objects of the group.
    pub writes: WritePath,
    /// The node and its group as they are.
    pub view: GroupView,
    /// The groups' cells.
    pub map: Arc<WorldMap>,
    /// Who decides about the group and its members.
    pub membership: Address<MembershipMsg>,
    /// Who knows who holds which object.
    pub ledger: Address<LedgerMsg>,
    /// Who repairs replicas.
    pub sweeper: Address<RepairSweeperMsg>,
    /// Looks at other nodes.
    pub probe: Arc<dyn PeerProbe>,
    /// What requests are held to.
    pub limits: ServiceLimits,
    /// How long reads and writes took.
    pub latencies: Arc<OperationLatencies>,
}

impl NodeService {
    /// Says how durable is what these disks have.
    pub fn durability(&self, scope: DurabilityScope) -> DurabilityGuarantee {
        DurabilityGuarantee { reach: scope, fsync: self.limits.durability }
    }
}
