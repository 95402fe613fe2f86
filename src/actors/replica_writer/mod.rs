//! The `replica_writer-N` actors: the CASPaxos proposers and acceptors for this node's registers.
//!
//! Each hosts some of the shards, which coordinate this node's rounds and respond to those of other members. It handles the
//! messages that wait, and then flushes once: one job for the store, and one frame per member.
//!
//! Nothing is sent before the state it depends on is durable: the state machine holds it back until
//! the commit completes. A killed actor loses its rounds and restarts from the
//! persisted state; their callers get an unknown outcome.

pub(crate) mod codec;
mod commits;
mod frames;
mod pages;
mod purge;
mod reconfiguration;
mod rescan;
mod rpc;
mod salvage;
mod shard;
mod stats;
#[cfg(test)]
mod tests;
mod wipe;

use std::sync::{Arc, atomic::AtomicU64};

use tokio::sync::watch;

use self::{
    commits::CommitBuffer,
    frames::FrameBuffer,
    shard::{BUFFER_LEN_MAX, PendingOp, Shard, ShardOutput},
};
pub use self::{rpc::ReplicaRpcHandler, stats::RoundStats};
use crate::{
    group_view::GroupView,
    handles::{
        catalog::SharedCatalog, change_feed::ChangeFeed, rescan_progress::RescanProgress,
        shared_state::HardStateCell,
    },
    messages::{
        membership::MembershipMsg,
        outbox::OutboxMsg,
        repair_sweeper::RepairSweeperMsg,
        replica_writer::{CommittedJob, PendingCommit, Received, ReplicaWriterMsg},
        starts::{BootAcks, BootEvent},
    },
    rpc::group_client::LINK,
};
use nomad_core::register::{RegisterEvent, SHARDS, shard_of};
use nomad_ports::{ObjectStore, PeerTransport};
use nomad_runtime::{
    ActorContext, Address, HandlerResult, Outcome, RequestContext, Worker,
    driver::{DrivenMessage as _, DriverMessage},
};

const STEPPED: Outcome = Outcome::Done("stepped");
const STALE: Outcome = Outcome::Dropped("it belongs to an earlier generation");

pub struct ReplicaWriterArgs {
    /// The shards that the actor hosts, which may be none.
    pub shards: Vec<u8>,
    pub store: Arc<dyn ObjectStore>,
    pub transport: Arc<dyn PeerTransport>,
    pub view: GroupView,
    /// The members that have acknowledged this node's boot (rule 18).
    pub boot_acks: watch::Receiver<BootAcks>,
    /// Receives the shards' finished rescans.
    pub rescans: Arc<RescanProgress>,
    /// Says how former memberships have ended.
    pub hard_state: Arc<HardStateCell>,
    /// Receives salvaged objects.
    pub outbox: Address<OutboxMsg>,
    /// Is told when the node must rejoin under a new incarnation.
    pub membership: Address<MembershipMsg>,
    /// Is told of objects of which the replica may have missed a write.
    pub sweeper: Address<RepairSweeperMsg>,
    /// Receives the ends of the rounds.
    pub feed: ChangeFeed,
    /// The triggers that rounds evaluate.
    pub catalog: SharedCatalog,
    /// Time of the last version that each shard assigned in this process; 0 if none. Survives
    /// restarts of the actor.
    pub last_version_times: [AtomicU64; SHARDS as usize],
    pub stats: Arc<RoundStats>,
}

pub struct ReplicaWriter {
    args: Arc<ReplicaWriterArgs>,
    generation: u64,
    shards: Vec<Shard>,
    commits: CommitBuffer,
    frames: FrameBuffer,
}

type WriterCx<'a> = ActorContext<'a, ReplicaWriterMsg>;

impl Worker for ReplicaWriter {
    type Msg = ReplicaWriterMsg;
    type Args = Arc<ReplicaWriterArgs>;

    fn start(args: &Self::Args, cx: &WriterCx<'_>) -> Result<Self, String> {
        let shard = |number: &u8| Shard::new(cx, *number, Arc::clone(args));
        let mut shards: Vec<_> = args.shards.iter().map(shard).collect();
        if let Some(first) = shards.first_mut() {
            first.driver.watch_view(cx, args.view.watch());
            let view_changed = ReplicaWriterMsg::from_driver(DriverMessage::ViewChanged);
            cx.me.tell(cx.me.name(), RequestContext::default(), view_changed);
        }
        Ok(Self {
            args: Arc::clone(args),
            generation: cx.system.entropy.next_u64(),
            shards,
            commits: CommitBuffer::default(),
            frames: FrameBuffer::default(),
        })
    }

    fn handle(&mut self, cx: &WriterCx<'_>, message: ReplicaWriterMsg) -> HandlerResult {
        Ok(match message {
            ReplicaWriterMsg::Begin { id, operation, round_deadline, reply } => {
                let (number, trace) = (shard_of(&id), cx.request.trace);
                let request = PendingOp { trace, round_deadline, id, operation, reply };
                self.with_shard(cx, number, |shard| shard.on_begin(cx, request))
            }
            ReplicaWriterMsg::PeerMessage(received) => self.on_received(cx, received),
            ReplicaWriterMsg::PeerMessages(batch, _) => {
                for (trace, received) in batch {
                    cx.handle_part((&LINK, trace), received, |cx, it| self.on_received(cx, it));
                }
                STEPPED
            }
            ReplicaWriterMsg::Committed(job) => self.on_committed(cx, job),
            ReplicaWriterMsg::Boot(BootEvent::Overtaken(node)) => {
                self.with_all(cx, |it| it.step(cx, RegisterEvent::ResponsesInvalidated { node }))
            }
            ReplicaWriterMsg::Boot(BootEvent::AcksChanged(_)) => {
                self.with_all(cx, |it| it.sync_boot_acks(cx))
            }
            ReplicaWriterMsg::Driver(DriverMessage::ViewChanged) => {
                self.with_all(cx, |it| it.on_view_changed(cx))
            }
            ReplicaWriterMsg::Driver(message) => {
                let is_sender = |it: &&Shard| Some(it.driver.generation()) == message.generation();
                match self.shards.iter().find(is_sender).map(|shard| shard.number) {
                    Some(number) => {
                        self.with_shard(cx, number, |it| it.on_driver_message(cx, message))
                    }
                    None => STALE,
                }
            }
        })
    }

    fn has_buffered(&self) -> bool {
        !self.frames.is_empty() || !self.commits.is_empty()
    }

    fn flush(&mut self, cx: &WriterCx<'_>) {
        self.frames.send(&*self.args.transport);
        if !self.commits.is_empty() {
            self.commits.submit(cx, &self.args, self.generation);
        }
    }
}

impl ReplicaWriter {
    /// Runs `handle` on a shard, and buffers its output.
    fn with_shard(
        &mut self,
        cx: &WriterCx<'_>,
        number: u8,
        handle: impl FnOnce(&mut Shard) -> Outcome,
    ) -> Outcome {
        let Some(shard) = self.shards.iter_mut().find(|shard| shard.number == number) else {
            return Outcome::Dropped("another actor hosts its shard");
        };
        let outcome = handle(shard);
        for output in shard.output.drain(..) {
            match output {
                ShardOutput::Commit(writes, commit) => self.commits.push(writes, commit),
                ShardOutput::Message(to, trace, message) => {
                    self.frames.push(&*self.args.transport, to, (trace, message));
                }
            }
        }
        shard.output.shrink_to(BUFFER_LEN_MAX);
        if self.commits.is_full() {
            self.flush(cx);
        }
        outcome
    }

    fn with_all(&mut self, cx: &WriterCx<'_>, handle: impl Fn(&mut Shard)) -> Outcome {
        for number in &Arc::clone(&self.args).shards {
            self.with_shard(cx, *number, |shard| {
                handle(shard);
                STEPPED
            });
        }
        STEPPED
    }

    fn on_received(&mut self, cx: &WriterCx<'_>, Received { from, message }: Received) -> Outcome {
        self.with_shard(cx, shard_of(message.body.object()), |shard| {
            shard.step(cx, RegisterEvent::Received { from, message, trace: cx.request.trace });
            STEPPED
        })
    }

    fn on_committed(&mut self, cx: &WriterCx<'_>, job: CommittedJob) -> Outcome {
        let CommittedJob { generation, commits, result, at } = job;
        if generation != self.generation {
            return STALE;
        }
        let (batch_len, mut outcome) = (commits.len() as u32, STEPPED);
        for (index, PendingCommit { shard, generation, kind, span }) in
            commits.into_iter().enumerate()
        {
            let error = match &result {
                Ok(failed) => failed.iter().find(|(at, _)| *at == index).map(|(_, error)| error),
                Err(error) => Some(error),
            };
            let result = error.cloned().map_or(Ok(()), Err);
            if let Some(error) = error {
                outcome = Outcome::Failed(error.to_string().into());
            }
            let cx = &cx.with_request(RequestContext { trace: span.trace, deadline: None });
            span.end(cx.system, at, batch_len, Outcome::from_result(&result, "persisted"));
            self.with_shard(cx, shard, |shard| {
                shard.on_committed(cx, (generation, kind), result);
                STEPPED
            });
        }
        outcome
    }
}
