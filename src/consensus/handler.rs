//! RPC handler for Raft requests from other members.

use std::{future::Future, pin::pin, sync::Weak, task::Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::raft::{self, AppendError};
use tokio::{sync::MutexGuard, task::coop::unconstrained};
use tracing::warn;

use super::{
    codec::{self, WIRE},
    raft_consensus::{RaftContext, RaftInner, RaftReading},
    rpc::{
        self, AppendEntriesRequest, AppendEntriesResponse, ChunkResponse, RaftResponse, Rpc,
        SnapshotChunk, VoteRequest,
    },
    snapshot_receiver::ChunkOutcome,
    state_machine,
    types::{Participant, RaftSnapshot},
};
use nomad_core::model::{node_id::NodeId, time::MonotonicUs, trace::TraceContext};
use nomad_ports::PeerHandler;

/// Handler for [`Service::Log`](nomad_ports::peer_transport::Service::Log). Holds only a weak
/// reference to the log.
#[derive(Debug)]
pub struct Handler {
    inner: Weak<RaftInner>,
}

impl Handler {
    pub fn new(inner: Weak<RaftInner>) -> Self {
        Self { inner }
    }
}

impl PeerHandler for Handler {
    fn handle_request(
        &self,
        from: NodeId,
        _: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let running = self.inner.upgrade().and_then(|inner| inner.running());
        Box::pin(async move {
            let request = rpc::decode_request(from, &body)?;
            let group = &request.group;
            let Some(running) = running.filter(|running| running.context.group() == group) else {
                return Err(format!("this node has no log for the group {group:?}"));
            };
            let me = running.context.caller.me;
            if request.to != me.raft_id() {
                let (to, incarnation) = (request.to, me.incarnation);
                return Err(format!(
                    "this node has incarnation {incarnation}, which does not match Raft id {to}"
                ));
            }
            let from = Participant { node: from, incarnation: request.from_incarnation };
            let reply = running.context.reply(from, request.token, request.rpc).await?;
            codec::encode(WIRE, &reply).map(Bytes::from)
        })
    }

    /// Ignored: every Raft message is a request.
    fn handle_notification(&self, _: NodeId, _: TraceContext, _: Bytes) {}
}

impl RaftContext {
    async fn reply(
        &self,
        from: Participant,
        token: u128,
        mut rpc: Rpc,
    ) -> Result<RaftResponse, String> {
        if from.node == self.caller.me.node {
            return Err("the sender has this node's own id".into());
        }
        if token != self.caller.token && self.caller.token != 0 {
            return Err(self.refuse(from.node, "it is no member of this group"));
        }
        // Serialize requests, so that openraft receives each in the state it was validated against.
        let guard = self.inbound_lock.lock().await;
        let reading = self.read_state().await.ok_or("the log has stopped")?;
        if !self.accepts_sender(&reading, from) {
            return Err(format!("{} is not a known member", from.node));
        }
        self.check(&reading, &mut rpc).map_err(|reason| self.refuse(from.node, &reason))?;
        match rpc {
            Rpc::Append(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }) => {
                let entries =
                    entries.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?;
                let append =
                    raft::AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
                self.record_leader(from);
                let result = submit_in_order(guard, self.raft.append_entries(append)).await;
                Ok(RaftResponse::Append(match result.map_err(|error| error.to_string())? {
                    Ok(_) => AppendEntriesResponse::Success,
                    Err(AppendError::Conflict { .. }) => AppendEntriesResponse::Conflict,
                    Err(AppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
                }))
            }
            Rpc::Vote(VoteRequest { vote, last_log_id }) => {
                let request = raft::VoteRequest::new(vote, last_log_id);
                let result = submit_in_order(guard, self.raft.vote(request)).await;
                result.map(RaftResponse::Vote).map_err(|error| error.to_string())
            }
            Rpc::PreVote { last_log_id } => {
                Ok(RaftResponse::PreVote(self.grants_pre_vote(from, last_log_id).await))
            }
            Rpc::TransferLeader { vote, target } => {
                self.record_transfer_target(vote, target).await;
                Ok(RaftResponse::TransferLeader)
            }
            Rpc::Snapshot(chunk) => {
                // Openraft has another queue for snapshots, so the lock is held until one is installed.
                let taken = self.take_chunk(&reading, from, chunk).await;
                taken.map(RaftResponse::Snapshot)
            }
        }
    }

    /// Counts a request that no correct member sends, and logs its sender at most once a minute.
    fn refuse(&self, from: NodeId, reason: &str) -> String {
        let now = MonotonicUs(self.opened.elapsed().as_micros() as u64);
        let mut rejected_peers = self.rejected_peers.lock();
        if rejected_peers.refuse(now, from) {
            let count = rejected_peers.take_count(from);
            warn!(%from, reason, count, "Raft message refused");
        }
        format!("{from} was refused: {reason}")
    }

    async fn take_chunk(
        &self,
        reading: &RaftReading,
        from: Participant,
        chunk: SnapshotChunk,
    ) -> Result<ChunkResponse, String> {
        let mut incoming = self.incoming.lock().await;
        match incoming.receive(from, self.group(), &chunk)? {
            ChunkOutcome::Respond(reply) => Ok(reply),
            ChunkOutcome::Complete(bytes) => {
                if chunk.vote >= reading.vote && chunk.meta.last_log_id > reading.committed {
                    let table = state_machine::decode_table(&bytes)?;
                    let checked = self.check_table(table.as_ref());
                    checked.map_err(|reason| self.refuse(from.node, &reason))?;
                }
                self.record_leader(from);
                let SnapshotChunk { vote, meta, .. } = chunk;
                let snapshot = RaftSnapshot { meta: meta.try_into()?, snapshot: bytes };
                let installed = self.raft.install_full_snapshot(vote, snapshot).await;
                installed
                    .map(|response| ChunkResponse::Installed(response.vote))
                    .map_err(|error| error.to_string())
            }
        }
    }
}

/// Enqueues a message in openraft, then releases the lock: from then on its processing order is
/// fixed.
async fn submit_in_order<T>(guard: MutexGuard<'_, ()>, work: impl Future<Output = T>) -> T {
    // The first poll must enqueue. The queue has room, since it has just answered a read of the state.
    let mut work = pin!(unconstrained(work));
    if let Poll::Ready(done) = futures::poll!(work.as_mut()) {
        return done;
    }
    drop(guard);
    work.await
}
