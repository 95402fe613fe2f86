//! The messages of a `replica_writer-N` actor.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use super::starts::BootEvent;
use nomad_core::{
    group::table::Configuration,
    model::{
        change::Change, node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::TraceContext,
    },
    register::{RegisterMessage, RegisterOp, RegisterOutcome, ShardState},
    state_machine::Ticket,
};
use nomad_ports::object_store::{FailedCommits, StoreError};
use nomad_runtime::{
    Reply, Traceable, actor_message, commit_span::CommitSpan, driver::DriverMessage,
};

#[derive(Debug)]
pub enum ReplicaWriterMsg {
    /// Ask: starts an operation on an object, with this node as the proposer.
    Begin {
        id: ObjectId,
        operation: RegisterOp,
        /// The time at which the round is given up.
        round_deadline: MonotonicUs,
        reply: Reply<RegisterOutcome>,
    },
    /// Tell: a protocol message from another member.
    PeerMessage(Received),
    /// Tell: the protocol messages of one frame.
    PeerMessages(Vec<(TraceContext, Received)>, MailboxShare),
    /// Tell: the store has ended a job.
    Committed(CommittedJob),
    /// Tell: an event of rollback and clone detection.
    Boot(BootEvent),
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<WriterCompletion>),
}

/// A protocol message, and its authenticated sender.
#[derive(Debug)]
pub struct Received {
    pub from: NodeId,
    pub message: RegisterMessage,
}

impl Traceable for Received {
    fn kind(&self) -> &'static str {
        (&self.message.body).into()
    }

    fn object(&self) -> Option<&ObjectId> {
        Some(self.message.body.object())
    }

    fn detail(&self) -> String {
        format!("from {} in epoch {}: {}", self.from, self.message.epoch, self.kind())
    }
}

/// Counts the messages of a batch towards the limit of a mailbox, until it is dropped.
#[derive(Debug)]
pub struct MailboxShare(Arc<AtomicU64>, u64);

impl MailboxShare {
    pub(crate) fn take(total: &Arc<AtomicU64>, count: usize) -> Self {
        total.fetch_add(count as u64, Relaxed);
        Self(Arc::clone(total), count as u64)
    }
}

impl Drop for MailboxShare {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// The result of an effect.
#[derive(Debug)]
pub enum WriterCompletion {
    /// The reconfiguration plan for this shard is ready.
    Planned(Box<ReconfigurationPlan>),
    /// Objects to rescan in this epoch.
    Listed(u64, IdPage),
    /// Registers of which this node is no longer a replica.
    ListedToPurge(IdPage),
    /// Registers of a former membership.
    ListedToWipe(IdPage),
    /// This many objects of a former group were put into the outbox.
    Salvaged(usize),
    /// One of the above has failed.
    Failed {
        /// The trace kind of the completion that was expected.
        kind: &'static str,
        error: StoreError,
    },
}

impl WriterCompletion {
    pub(crate) fn from_result<T>(
        kind: &'static str,
        result: Result<T, StoreError>,
        on_ok: impl FnOnce(T) -> Self,
    ) -> Self {
        result.map_or_else(|error| Self::Failed { kind, error }, on_ok)
    }
}

impl Traceable for WriterCompletion {
    fn kind(&self) -> &'static str {
        match self {
            Self::Planned(_) => "Planned",
            Self::Listed(..) => "Listed",
            Self::ListedToPurge(_) => "ListedToPurge",
            Self::ListedToWipe(_) => "ListedToWipe",
            Self::Salvaged(_) => "Salvaged",
            Self::Failed { kind, .. } => kind,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Planned(plan) => format!("epoch {}", plan.state.configuration.epoch),
            Self::ListedToPurge(page) => format!("{} to purge", page.ids.len()),
            Self::ListedToWipe(page) => format!("{} to wipe", page.ids.len()),
            Self::Listed(_, page) => format!("{} to rescan", page.ids.len()),
            Self::Salvaged(count) => format!("{count} objects"),
            Self::Failed { error, .. } => error.to_string(),
        }
    }
}

/// The effect of a new configuration on the registers of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReconfigurationPlan {
    /// The shard state to persist.
    pub(crate) state: ShardState,
    /// The number of rescanned objects that lost the majority of their old replicas, and the first
    /// few ids (rule 14).
    pub(crate) forced: (u64, Vec<ObjectId>),
}

impl Traceable for ReplicaWriterMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Begin { operation, .. } => match operation {
                RegisterOp::Change(change) if change.is_delete() => "Delete",
                RegisterOp::Change(change) if matches!(change.unguarded(), Change::Edit(_)) => {
                    "Edit"
                }
                RegisterOp::Change(_) => "Write",
                RegisterOp::Read => "Read",
                RegisterOp::Merge(_) | RegisterOp::MergeAfter(..) => "Merge",
                RegisterOp::Salvage(_) => "Salvage",
                RegisterOp::Expire => "Expire",
                RegisterOp::PurgeTombstone(_) => "PurgeTombstone",
                RegisterOp::Repair | RegisterOp::RepairReplica(_) => "Repair",
                RegisterOp::ChangeOwnership(_) => "ChangeOwnership",
                RegisterOp::Transaction(step) => (&**step).into(),
                RegisterOp::Trigger(step) => step.into(),
                RegisterOp::Create { .. } => "Create",
                RegisterOp::Granted { .. } => "Granted",
            },
            Self::PeerMessage(received) => received.kind(),
            Self::PeerMessages(..) => "PeerMessages",
            Self::Committed(_) => "Persisted",
            Self::Boot(_) => "Boot",
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Begin { id, .. } => Some(id),
            Self::PeerMessage(received) => received.object(),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Begin { .. } => self.kind().to_owned(),
            Self::PeerMessage(received) => received.detail(),
            Self::PeerMessages(batch, _) => format!("{} messages", batch.len()),
            Self::Committed(job) => format!("{} commits", job.commits.len()),
            Self::Boot(event) => format!("{event:?}"),
            Self::Driver(driver_message) => driver_message.detail(),
        }
    }
}

actor_message!(ReplicaWriterMsg, completion: WriterCompletion, asks: Begin);

/// The purpose of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommitKind {
    /// A persist effect of the state machine.
    Ticket(Ticket),
    /// The installation of a configuration.
    Reconfiguration(Box<Configuration>),
    /// The removal of some registers of which this node is no longer a replica.
    Purge,
    /// The removal of some registers of a former membership.
    Wipe,
    /// The removal of its last registers, and of the shard's state.
    LastWipe,
    /// Writes nothing. Once it has ended, so have the commits of the actor's earlier generations.
    Barrier,
}

/// What the actor needs to complete a commit.
#[derive(Debug)]
pub struct PendingCommit {
    pub(crate) shard: u8,
    /// That of the shard's driver.
    pub(crate) generation: u64,
    pub(crate) kind: CommitKind,
    pub(crate) span: CommitSpan,
}

/// A job that has ended.
#[derive(Debug)]
pub struct CommittedJob {
    /// That of the actor.
    pub(crate) generation: u64,
    pub(crate) commits: Vec<PendingCommit>,
    pub(crate) result: Result<FailedCommits, StoreError>,
    pub(crate) at: MonotonicUs,
}

/// The selected registers of one page. There may be none although another page follows.
#[derive(Debug, Default)]
pub struct IdPage {
    pub(crate) ids: Vec<ObjectId>,
    /// The id after which the next page begins; `None` on the last page.
    pub(crate) next: Option<ObjectId>,
}
