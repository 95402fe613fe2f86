//! Ports for reaching the holders of objects, and for this node's own storage as a holder (home
//! rules 5, 15 and 16).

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
        holder_message::{
            HolderRequest, HolderResponse, HomeClaim, PublishedObject, PublishedValue, Signed,
            StatementError,
        },
        known_peers::{HolderReadSet, KnownPeers},
        lost_groups::LossDeclaration,
    },
    model::{node_id::NodeId, object::ObjectId},
};

/// Approximate size of a signed statement, including its certificate and an id.
const SIGNED_BYTES: usize = 320;

/// Client for the holders of all objects.
pub trait Holders: Send + Sync + 'static {
    /// Returns an object's holders, closest first, possibly including this node. There are fewer
    /// than [`HOLDERS`](nomad_core::home::holder_message::HOLDERS) only in a smaller network. Empty
    /// if this node has not met any other yet.
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, Vec<NodeId>>;

    /// Returns whether so many holders of an object were just replaced that their responses are not
    /// authoritative yet.
    fn recently_changed(&self, id: &ObjectId) -> bool;

    /// Returns the nodes that may have a published copy of an object now.
    fn copy_holders(&self, id: &ObjectId) -> BoxFuture<'static, HolderReadSet>;

    /// Sends a request to a holder, which may be this node. The holder persists any change before
    /// it responds.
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

/// A request to this node as a holder, with its signatures already verified.
pub struct HolderJob {
    pub request: HolderRequest,
    /// Implied claims of the groups that have not published all their objects.
    pub implied: Vec<HomeClaim>,
    /// Called with the response once the change is durable.
    pub done: HolderDone,
}

/// Completion callback of a [`HolderJob`].
pub type HolderDone = Box<dyn FnOnce(Result<HolderResponse, StoreError>) + Send>;

/// Returns the approximate encoded size of a request.
pub fn estimated_size_bytes(request: &HolderRequest) -> usize {
    let (claims, record) = match request {
        HolderRequest::Publish { record, .. } => (2, Some(record)),
        HolderRequest::Handoff { claims, record } => (claims.len() + 1, record.as_ref()),
        _ => (1, None),
    };
    let value = match record.map(|record| &record.payload) {
        Some(PublishedObject { copy: PublishedValue::Whole(object), .. }) => object.value.len(),
        _ => 0,
    };
    claims * SIGNED_BYTES + value
}

/// Location records with content that can be dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocationCleanup {
    pub ids: Vec<ObjectId>,
    /// Whether to drop unexpired published records too, because space is short and other nodes also
    /// hold these objects.
    pub is_low_on_space: bool,
}

/// A [`LocationCleanup`] as a store job.
pub struct CleanupJob {
    pub cleanup: LocationCleanup,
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
        write!(f, "HolderJob({:?})", self.request.id())
    }
}

/// Receiver and store of loss declarations.
pub trait LostGroupSink: Send + Sync + 'static {
    /// Accepts declarations from another node and persists them before returning. May block.
    ///
    /// # Errors
    /// A message for people that says why they were rejected or could not be stored.
    fn receive(&self, declarations: Vec<Signed<LossDeclaration>>) -> Result<(), String>;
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
}
