//! Batches of requests between groups (home rule 22).
//!
//! The receiver starts the requests of a batch together and responds to them together. So their objects share the
//! rounds and fsyncs of this step, and at the sender those of the next step.

mod receiver;
mod sender;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub(super) use self::{
    receiver::{BatchPart, BatchReceiver},
    sender::{BatchSender, QueuedRequest},
};
use super::{
    HomeEpoch,
    directory::{DirectoryOp, DirectoryRequest},
    group_message::{GroupRequest, ObjectOp},
};

/// Limits of a batch.
const REQUESTS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// A larger request is sent by itself.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The requests that may share a batch. Those of one kind take about equally long, may be repeated, and have small
/// responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BatchKind {
    /// Claims, lookups and other operations on single directory entries.
    Entries,
    /// Read-only queries of ownership, with which transfers begin.
    Probes,
    Installs,
    Releases,
    /// Fast writes on their way to the home.
    Deliveries,
}

/// Several requests to one group. Each is encoded by itself, so that decoding a message never recurses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestBatch {
    pub kind: BatchKind,
    requests: Vec<Encoded>,
}

/// The encoded responses, in the order of the requests; `None` for a request that is still running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseBatch(Vec<Option<Encoded>>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Encoded(#[serde(with = "crate::model::object::plain_bytes")] Bytes);

impl BatchKind {
    /// Returns `None` for a request that is always sent by itself.
    pub fn of(request: &GroupRequest) -> Option<Self> {
        match request {
            GroupRequest::Directory(DirectoryRequest { op: DirectoryOp::Entry(..), .. }) => {
                Some(Self::Entries)
            }
            GroupRequest::QueryOwnership { refuse: HomeEpoch::NONE, .. } => Some(Self::Probes),
            GroupRequest::Install(_)
            | GroupRequest::InstallWithVector(..)
            | GroupRequest::InstallWithLog(..) => Some(Self::Installs),
            GroupRequest::Release { .. } => Some(Self::Releases),
            // Its response may have a value.
            GroupRequest::Execute { operation: ObjectOp::Salvage(_), .. } => None,
            GroupRequest::Execute { operation, .. } => {
                (operation.is_delivery() && operation.is_repeatable()).then_some(Self::Deliveries)
            }
            _ => None,
        }
    }
}

impl RequestBatch {
    /// Returns the number of its requests.
    pub fn count(&self) -> usize {
        self.requests.len()
    }

    /// Returns `None` unless the batch has a valid number of requests, all of its kind.
    pub(super) fn decode(&self) -> Option<Vec<GroupRequest>> {
        let requests = Some(&self.requests).filter(|it| (1..=REQUESTS_MAX).contains(&it.len()))?;
        let is_of_kind = |request: &GroupRequest| BatchKind::of(request) == Some(self.kind);
        requests.iter().map(|bytes| decode(bytes).filter(is_of_kind)).collect()
    }
}

fn encode(message: &impl Serialize) -> Option<Encoded> {
    Some(Encoded(postcard::to_allocvec(message).ok()?.into()))
}

fn decode<M: DeserializeOwned>(Encoded(bytes): &Encoded) -> Option<M> {
    postcard::from_bytes(bytes).ok()
}
