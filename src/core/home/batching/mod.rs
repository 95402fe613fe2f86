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
    receiver::{BatchPart, BatchReceiver, ReceivedBatch},
    sender::{BatchSender, QueuedRequest},
};
use super::{
    HomeEpoch,
    directory::{DirectoryOp, DirectoryRequest},
    group_message::{GroupRequest, ObjectOp},
};
use crate::model::trace::{SpanId, TraceContext, TraceId};

/// Limits of a batch.
const REQUESTS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// A larger request is sent by itself.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The requests that may share a batch. Those of one kind take about equally long, and have small responses. All but
/// reports may be repeated.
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
    /// Safe moves and heartbeats.
    Reports,
}

/// Names a running batch of reports at the member that has received it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchToken {
    /// The tag of that member's coordinator, which a restart changes.
    coordinator: u64,
    number: u64,
}

/// A request that has arrived in a batch.
#[derive(Debug, PartialEq)]
pub(super) struct BatchedRequest {
    pub request: GroupRequest,
    /// Reports have one, and so have the requests of clients.
    pub trace: Option<TraceContext>,
}

/// What a link's frame says about the trace of a single request.
#[derive(Serialize, Deserialize)]
struct EncodedTrace {
    trace: [u8; 16],
    span: [u8; 8],
    is_sampled: bool,
    is_client_request: bool,
}

/// Several requests to one group. Each is encoded by itself, so that decoding a message never recurses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestBatch {
    pub kind: BatchKind,
    requests: Vec<Encoded>,
}

/// The encoded responses, in the order of the requests; `None` for a request that is still running, or whose response
/// was in an earlier part.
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
            GroupRequest::Install(_) => Some(Self::Installs),
            GroupRequest::Release { .. } => Some(Self::Releases),
            // Its response may have a value.
            GroupRequest::Execute { operation: ObjectOp::Salvage(_), .. } => None,
            GroupRequest::Execute { operation, .. } if operation.is_report() => Some(Self::Reports),
            GroupRequest::Execute { operation, .. } => {
                (operation.is_delivery() && operation.is_repeatable()).then_some(Self::Deliveries)
            }
            _ => None,
        }
    }

    /// The trace follows the request, where the previous release ignores it, or for a report requires it.
    fn encode(self, request: &GroupRequest, trace: TraceContext) -> Option<Encoded> {
        if self != Self::Reports && !trace.is_client_request {
            return encode(request);
        }
        let trace = EncodedTrace {
            trace: trace.trace.0.to_be_bytes(),
            span: trace.span.0.to_be_bytes(),
            is_sampled: trace.sampled,
            is_client_request: trace.is_client_request,
        };
        encode(&(request, trace))
    }
}

impl BatchedRequest {
    fn decode(Encoded(bytes): &Encoded) -> Option<Self> {
        let (request, rest) = postcard::take_from_bytes(bytes).ok()?;
        if rest.is_empty() {
            return Some(Self { request, trace: None });
        }
        let trace: EncodedTrace = postcard::from_bytes(rest).ok()?;
        let trace = TraceContext {
            trace: TraceId(u128::from_be_bytes(trace.trace)),
            span: SpanId(u64::from_be_bytes(trace.span)),
            sampled: trace.is_sampled,
            idempotency_key: None,
            is_client_request: trace.is_client_request,
        };
        Some(Self { request, trace: Some(trace) })
    }
}

impl RequestBatch {
    /// Returns the number of its requests.
    pub fn count(&self) -> usize {
        self.requests.len()
    }

    /// Returns `None` unless the batch has a valid number of requests, all of its kind.
    pub(super) fn decode(&self) -> Option<Vec<BatchedRequest>> {
        let requests = Some(&self.requests).filter(|it| (1..=REQUESTS_MAX).contains(&it.len()))?;
        let is_of_kind = |it: &BatchedRequest| BatchKind::of(&it.request) == Some(self.kind);
        requests.iter().map(|bytes| BatchedRequest::decode(bytes).filter(is_of_kind)).collect()
    }
}

fn encode(message: &impl Serialize) -> Option<Encoded> {
    Some(Encoded(postcard::to_vec(message).ok()?.into()))
}

fn decode<M: DeserializeOwned>(Encoded(bytes): &Encoded) -> Option<M> {
    postcard::from_bytes(bytes).ok()
}
