//! The holders of objects, and what this node keeps as one of them (home rules 5, 15 and 16).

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

/// What a signed word takes, with its title and an id.
const SIGNED_BYTES: usize = 320;

/// The holders of all objects.
pub trait Holders: Send + Sync + 'static {
    /// Returns the holders of an object, nearest first. This node may be one. They are fewer than
    /// [`HOLDERS`](nomad_core::home::holder_message::HOLDERS) only if the network has fewer nodes. None: this node has met no other one yet.
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, Vec<NodeId>>;

    /// Tells whether so many holders of an object were replaced a moment ago that their answers decide nothing yet.
    fn recently_changed(&self, id: &ObjectId) -> bool;

    /// Returns who may have a copy of an object now.
    fn copy_holders(&self, id: &ObjectId) -> BoxFuture<'static, HolderReadSet>;

    /// Asks a holder, which may be this node. Whatever it does is durable before it answers.
    ///
    /// The error says, for people, why no answer has come in time. The request may have been carried out all the same.
    fn ask(
        &self,
        node: NodeId,
        request: HolderRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<HolderResponse, String>>;

    /// Takes note that what a holder has answered does not count. Whoever asks looks, for it takes long.
    fn report_invalid(&self, node: NodeId, fault: StatementError);

    /// Watches which nodes there are, as far as this one knows.
    fn known_peers(&self) -> watch::Receiver<Arc<KnownPeers>>;

    /// Returns what has gone to and fro since the node started.
    fn traffic(&self) -> HolderTraffic;
}

/// What nodes and holders have said to each other, as one node has seen it. What a node asks itself is not counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HolderTraffic {
    /// Requests that this node has made.
    pub requests_sent: u64,
    /// Requests of others that it has answered.
    pub served: u64,
    /// Those of them that it has refused, with or without a fault.
    pub refused: u64,
    /// What was wrong with those, in the order of [`StatementError::ALL`].
    pub invalid_requests: [u64; StatementError::ALL.len()],
    /// The same of answers to this node.
    pub invalid_responses: [u64; StatementError::ALL.len()],
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
}

/// A request to this node as a holder. Its signatures have been checked.
pub struct HolderJob {
    /// The request.
    pub request: HolderRequest,
    /// Entries that count as if they were there: those of groups that have not published all that they have.
    pub implied: Vec<HomeClaim>,
    /// Takes the answer once what it says is durable.
    pub done: HolderDone,
}

/// Takes the answer of a holder.
pub type HolderDone = Box<dyn FnOnce(Result<HolderResponse, StoreError>) + Send>;

/// Returns how long a request is, roughly.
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

/// Pages that have something in them that need not be kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocationCleanup {
    /// Their objects.
    pub ids: Vec<ObjectId>,
    /// Whether the records go that are not too old: there is no room, and other nodes hold these objects.
    pub is_low_on_space: bool,
}

/// The same as a job.
pub struct CleanupJob {
    /// What to look at.
    pub cleanup: LocationCleanup,
    /// Hears when it is done.
    pub done: JobDone,
}

/// What a node keeps for others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LocationUsage {
    /// Of how many objects.
    pub records: u64,
    /// In how many bytes.
    pub bytes: u64,
}

impl fmt::Debug for HolderJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HolderJob({:?})", self.request.id())
    }
}

/// Keeps which groups are lost for good.
pub trait LostGroupSink: Send + Sync + 'static {
    /// Takes in what another node says of them. It is on disk when this returns. May block.
    ///
    /// # Errors
    /// Says, for people, why it is not believed, or not kept.
    fn receive(&self, declarations: Vec<Signed<LossDeclaration>>) -> Result<(), String>;
}

/// What a node keeps as a holder: a page for each object. It is changed by [`StoreJob`](super::object_store::StoreJob)s.
pub trait LocationStore: ObjectStore {
    /// Returns the page of an object. May block.
    ///
    /// # Errors
    /// When the store cannot read it, or it does not read back.
    fn location_record(&self, id: &ObjectId) -> Result<Option<LocationRecord>, StoreError>;

    /// Returns the pages behind `after`, sorted by id, at most `limit`, and fewer when they are large; none = there are no more. What
    /// does not read back is left out. May block.
    ///
    /// # Errors
    /// When the store cannot read them.
    fn location_records(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, LocationRecord)>, StoreError>;

    /// Returns what the pages add up to, and the most bytes that they may have.
    fn location_usage(&self) -> (LocationUsage, u64);
}
