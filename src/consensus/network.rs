//! Openraft's network layer, over peer links.

use std::{collections::BTreeSet, fmt, future::Future, iter, sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{self, AppendError, AppendResult, SnapshotResponse, VoteResponse},
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::{
    codec::{self, WIRE},
    leader_transfer::now,
    options::APPEND_MARGIN,
    rpc::{
        self, AppendEntriesRequest, AppendEntriesResponse, CHUNK_BYTES, ChunkResponse, RaftRequest,
        RaftResponse, Rpc, SnapshotChunk, VoteRequest,
    },
    types::{Participant, RaftLogId, RaftSnapshot, RaftVote, Types},
};
use nomad_core::model::{node_id::NodeId, trace::TraceContext};
use nomad_ports::{
    PeerTransport,
    peer_transport::{LinkError, Service},
};

/// Delay after a failed request before the next one to the same member.
const BACKOFF: Duration = Duration::from_millis(250);
/// Interval of the heartbeats to a learner that lacks nothing.
const LEARNER_HEARTBEAT: Duration = Duration::from_secs(5);
/// Maximum restarts of a snapshot transfer after lost chunks.
const RESTARTS_MAX: u32 = 3;

type RpcFailure = RPCError<Types>;

/// Client for the Raft RPCs of one group.
#[derive(Clone)]
pub struct RaftClient {
    pub me: Participant,
    pub group: Arc<str>,
    /// The group token; 0 if the group has none.
    pub token: u128,
    pub transport: Arc<dyn PeerTransport>,
    /// The learners of the latest membership, committed or not.
    pub learners: Arc<Mutex<BTreeSet<u64>>>,
}

/// Failure of a Raft RPC.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("invalid response from {from}: {reason}")]
    InvalidResponse { from: NodeId, reason: String },
}

impl fmt::Debug for RaftClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RaftClient({})", self.group)
    }
}

impl RaftClient {
    /// Sends a request under this node's `vote` and returns the validated response.
    pub async fn ask(
        &self,
        to: Participant,
        vote: &RaftVote,
        rpc: Rpc,
        limit: Duration,
    ) -> Result<RaftResponse, CallError> {
        let invalid_response = |reason| CallError::InvalidResponse { from: to.node, reason };
        let (group, from_incarnation) = (self.group.to_string(), self.me.incarnation);
        let request =
            RaftRequest { group, from_incarnation, token: self.token, to: to.raft_id(), rpc };
        let body = Bytes::from(codec::encode(WIRE, &request).map_err(invalid_response)?);
        let trace = TraceContext::default();
        let response = self.transport.ask(to.node, Service::Log, trace, body, limit).await?;
        rpc::decode_response(self.me.raft_id(), vote, &response).map_err(invalid_response)
    }
}

fn unexpected(from: Participant) -> CallError {
    CallError::InvalidResponse { from: from.node, reason: "unexpected response type".into() }
}

impl From<CallError> for RpcFailure {
    /// `Unreachable` makes openraft back off before it retries.
    fn from(error: CallError) -> Self {
        Self::Unreachable(Unreachable::new(&error))
    }
}

impl RaftNetworkFactory<Types> for RaftClient {
    type Network = PeerClient;

    async fn new_client(&mut self, _: u64, participant: &Participant) -> PeerClient {
        PeerClient { caller: self.clone(), to: *participant, timeouts: 0, last_heartbeat: None }
    }
}

/// Number of timeouts in a row that are reported.
const TIMEOUTS_BEFORE_WARNING: u32 = 3;

/// Raft client for one member.
#[derive(Debug)]
pub struct PeerClient {
    caller: RaftClient,
    to: Participant,
    /// Number of appends in a row that have timed out.
    timeouts: u32,
    /// Set if the last append was a heartbeat, and has succeeded.
    last_heartbeat: Option<(Heartbeat, Instant)>,
}

/// An append without entries: its vote, previous entry and commit index.
type Heartbeat = (RaftVote, Option<RaftLogId>, Option<RaftLogId>);

impl PeerClient {
    /// Returns whether a heartbeat would tell a learner nothing new, and counts as acknowledged without
    /// being sent. No quorum rests on that: a learner is in none, and its promotion commits only after a
    /// majority of the new voters has acknowledged a later append.
    fn is_redundant(&self, heartbeat: Option<Heartbeat>) -> bool {
        self.last_heartbeat
            .is_some_and(|(last, at)| Some(last) == heartbeat && at.elapsed() < LEARNER_HEARTBEAT)
            && self.caller.learners.lock().contains(&self.to.raft_id())
    }

    /// Warns once per series of timeouts, which would otherwise keep a member out silently.
    fn count_timeout(&mut self, response: &Result<RaftResponse, CallError>, limit: Duration) {
        let is_timeout = matches!(response, Err(CallError::Link(LinkError::TimedOut { .. })));
        self.timeouts = if is_timeout { self.timeouts.saturating_add(1) } else { 0 };
        if self.timeouts == TIMEOUTS_BEFORE_WARNING {
            warn!(
                member = %self.to.node,
                ?limit,
                "a member does not respond to Raft appends in time; if it is far away, raise group.maxRoundTrip"
            );
        }
    }

    async fn send_chunks(
        &self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        limit: Duration,
    ) -> Result<RaftVote, CallError> {
        let (meta, bytes) = (snapshot.meta, snapshot.snapshot);
        let (mut offset, mut restarts) = (0, 0);
        loop {
            let left = bytes.get(offset..).unwrap_or_default();
            let data = left.get(..CHUNK_BYTES).unwrap_or(left).to_vec();
            let (end, total) = (offset + data.len(), bytes.len() as u64);
            let chunk =
                SnapshotChunk { vote, meta: (&meta).into(), total, offset: offset as u64, data };
            match self.caller.ask(self.to, &vote, Rpc::Snapshot(chunk), limit).await? {
                RaftResponse::Snapshot(ChunkResponse::Installed(their_vote)) => {
                    return Ok(their_vote);
                }
                RaftResponse::Snapshot(ChunkResponse::More) if end < bytes.len() => offset = end,
                RaftResponse::Snapshot(ChunkResponse::Restart) if restarts < RESTARTS_MAX => {
                    (offset, restarts) = (0, restarts + 1);
                }
                _ => return Err(unexpected(self.to)),
            }
        }
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: raft::AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RpcFailure> {
        let (vote, previous, last) = (request.vote, request.prev_log_id, request.last_log_id());
        let heartbeat = request.entries.is_empty().then_some((
            vote,
            request.prev_log_id,
            request.leader_commit,
        ));
        if self.is_redundant(heartbeat) {
            return Ok(Ok(last));
        }
        let rpc = Rpc::Append(AppendEntriesRequest {
            vote,
            prev_log_id: previous,
            entries: request.entries.into_iter().map(Into::into).collect(),
            leader_commit: request.leader_commit,
        });
        let limit = option.hard_ttl().saturating_sub(APPEND_MARGIN);
        let response = self.caller.ask(self.to, &vote, rpc, limit).await;
        self.count_timeout(&response, limit);
        let is_success =
            matches!(response, Ok(RaftResponse::Append(AppendEntriesResponse::Success)));
        self.last_heartbeat = heartbeat.filter(|_| is_success).zip(Some(now()));
        match (response?, previous) {
            (RaftResponse::Append(AppendEntriesResponse::Success), _) => Ok(Ok(last)),
            // An append without a previous entry cannot conflict.
            (RaftResponse::Append(AppendEntriesResponse::Conflict), Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (RaftResponse::Append(AppendEntriesResponse::HigherVote(higher)), _) => {
                Ok(Err(AppendError::HigherVote(higher)))
            }
            _ => Err(unexpected(self.to).into()),
        }
    }

    async fn vote(
        &mut self,
        request: raft::VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcFailure> {
        let vote = request.vote;
        let request = VoteRequest { vote, last_log_id: request.last_log_id };
        match self.caller.ask(self.to, &vote, Rpc::Vote(request), option.hard_ttl()).await? {
            RaftResponse::Vote(response) => Ok(response),
            _ => Err(unexpected(self.to).into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = self.send_chunks(vote, snapshot, option.hard_ttl());
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sent => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(iter::repeat(BACKOFF)))
    }
}
