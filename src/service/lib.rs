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
mod geofence_cache;
mod group_requests;
mod group_switch;
mod handles;
mod history;
mod idempotency;
pub mod latency;
mod leave;
mod legacy_tier_migration;
mod listing;
mod network;
mod node_service;
#[deny(missing_docs, reason = "part of the library API")]
mod options;
mod reads;
mod realtime;
mod refusals;
mod response_budget;
mod shape_input;
mod spatial;
#[cfg(test)]
mod tests;
mod transactions;
mod triggers;
mod wiring;
mod world_map;
mod writes;

pub use self::{
    admin::{
        AdminCall, adopt::GroupLoss, balance::BalanceReport, conflicts::ConflictPage,
        group_reports::GroupReports, revocations::RevocationReceipt,
    },
    backup::{BackupCall, SavedObject, SavedRules},
    batch::BATCH_MAX,
    call::{Frontend, ServiceCall},
    durability::{DurabilityGuarantee, DurabilityScope},
    error::{ErrorKind, RETRY_AFTER, ServiceError},
    execute::{Outcome, Output},
    group_requests::{GroupRequests, load::LoadEstimator},
    handles::{
        realtime::Realtime,
        revocations::RevocationsHandle,
        searches::Searches,
        triggers::Triggers,
        watch_stream::{WatchBatches, WatchControl},
    },
    history::{ForgetProgress, HistoryCall, HistoryInfo, PurgedPage, SavedHistory},
    legacy_tier_migration::LegacyMigration,
    node_service::{NodeService, ServiceLimits},
    options::{ListingScope, ReadOptions, WriteOptions},
    reads::ReadPath,
    refusals::{ListingError, LossRefusal},
    spatial::{
        SearchCall,
        network_query::{SpatialResult, SpatialRpcHandler},
    },
    triggers::{EventPage, EventQuery, SecretChange, TriggerCall, TriggerInfo},
    wiring::{Storage, StorageArgs, StorageStats},
    world_map::{AdvertSource, Densities, KnownGroup, KnownWorld, NetworkSource, WorldMap},
    writes::WritePath,
};
pub use nomad_actors::{
    conflicts::ConflictCounts,
    home_path::{HolderReport, HolderStatus, HomePath, Location, Provenance, RemoteGroups, Source},
    triggers::Webhooks,
};
pub use nomad_telemetry::{LogLevelError, log_level, set_log_level};
