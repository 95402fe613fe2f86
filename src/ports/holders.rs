//! Ports for reaching the holders of objects, and for this node's own storage as a holder (home
//! rules 15 and 16).

use std::{fmt, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{
    ObjectStore,
    object_store::{JobDone, StoreError},
};
use nomad_core::{
    home::{
        holder::LocationRecord,
        holder_message::{HolderRequest, HolderResponse, PublishedObject, Signed, StatementError},
        known_peers::KnownPeers,
        publisher::PublishCheckpoint,
        refresh::Refresh,
    },
    model::{node_id::NodeId, object::ObjectId, time::UnixMs},
};

/// The nodes near an object in the key space.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClosestNodes {
    /// The reachable nodes, including this one, closest first. The object's holders are the first
    /// [`HOLDERS`](nomad_core::home::holder_message::HOLDERS) of them outside its home. Empty if
    /// this node has not met any other yet.
    pub nodes: Vec<NodeId>,
    /// Whether a lookup has not ended in time, so that closer nodes may be missing. It continues,
    /// and a later call gets its result.
    pub is_guess: bool,
}

/// Client for the holders of all objects.
pub trait Holders: Send + Sync + 'static {
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, ClosestNodes>;

    /// Sends a request to a holder, which may be this node. The holder persists any change before
    /// it responds. A long request or response travels in chunks, and `limit` applies to each.
    ///
    /// The error tells people why no response arrived in time. The request may still have been
    /// executed.
    fn ask(
        &self,
        node: NodeId,
        request: HolderRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<HolderResponse, String>>;

    /// Reports that a holder's response is invalid. Validation is left to the caller because it is
    /// expensive.
    fn report_invalid(&self, node: NodeId, fault: StatementError);

    /// Subscribes to the known peers.
    fn known_peers(&self) -> watch::Receiver<Arc<KnownPeers>>;

    /// Returns the traffic counters since the node started.
    fn traffic(&self) -> HolderTraffic;
}

/// Converts the clock's time to the network table's [aging time](nomad_core::network::table::NetworkTable::aging_time).
pub type AgingTime = Box<dyn Fn(UnixMs) -> UnixMs + Send + Sync>;

/// One node's holder traffic. Requests to itself are not counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HolderTraffic {
    /// Requests sent by this node.
    pub requests_sent: u64,
    /// Requests from other nodes that it has served.
    pub served: u64,
    /// Served requests that it refused, whether invalid or not.
    pub refused: u64,
    /// Invalid requests by fault, in the order of [`StatementError::ALL`].
    pub invalid_requests: [u64; StatementError::ALL.len()],
    /// Invalid responses by fault, in the same order.
    pub invalid_responses: [u64; StatementError::ALL.len()],
    pub bytes_in: u64,
    pub bytes_out: u64,
}

/// Published copies for this node to store, with their signatures already verified.
pub struct HolderJob {
    pub records: Vec<Signed<PublishedObject>>,
    /// Called with [`HolderResponse::Stored`] once the change is durable.
    pub done: HolderDone,
}

/// Refreshes of this node's copies, with their signatures already verified.
pub struct RefreshJob {
    pub refreshes: Vec<Refresh>,
    /// Whether their home publishes values.
    pub has_values: bool,
    /// Called with [`HolderResponse::Refreshed`] once the change is durable.
    pub done: HolderDone,
}

/// Completion callback of a [`HolderJob`] or a [`RefreshJob`].
pub type HolderDone = Box<dyn FnOnce(Result<HolderResponse, StoreError>) + Send>;

impl HolderJob {
    /// Returns the approximate size of the copies.
    pub fn size_bytes(&self) -> usize {
        self.records.iter().map(|record| record.payload.size_bytes() + record.signature.len()).sum()
    }
}

/// Replaces the publisher's checkpoint.
pub struct CheckpointJob {
    pub checkpoint: PublishCheckpoint,
    pub done: JobDone,
}

/// Drops location records, except those whose copy has been replaced or refreshed since it was read.
pub struct CleanupJob {
    /// Each with the time at which its copy was published, as it was read.
    pub records: Vec<(ObjectId, Option<UnixMs>)>,
    /// Called when the cleanup is done.
    pub done: JobDone,
}

/// Storage that a node uses as a holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LocationUsage {
    /// Number of location records.
    pub records: u64,
    pub bytes: u64,
}

impl fmt::Debug for HolderJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HolderJob({} copies)", self.records.len())
    }
}

/// A holder's storage: one location record per object. It is modified through
/// [`StoreJob`](super::object_store::StoreJob)s.
pub trait LocationStore: ObjectStore {
    /// Returns an object's location record. May block.
    ///
    /// # Errors
    /// Fails if the read fails or the record is corrupt.
    fn location_record(&self, id: &ObjectId) -> Result<Option<LocationRecord>, StoreError>;

    /// Returns up to `limit` location records after `after`, sorted by id; fewer if they are large,
    /// and none at the end. Corrupt records are skipped. May block.
    fn location_records(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, LocationRecord)>, StoreError>;

    /// Returns the current usage and its limit in bytes.
    fn location_usage(&self) -> (LocationUsage, u64);

    /// Returns the publisher's checkpoint; `None` if there is none or it is corrupt.
    fn publish_checkpoint(&self) -> Result<Option<PublishCheckpoint>, StoreError>;
}
