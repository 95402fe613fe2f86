//! The events and the effects of the outbox.

use thiserror::Error;

use super::OutboxLimits;
use crate::{
    model::{
        change::{Change, WriteRefusal, Written},
        object::{ObjectId, Version},
        trace::TraceContext,
    },
    register::{GroupVersionVector, OpId, RegisterOutcome, Value},
    state_machine::Ticket,
};

/// What happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutboxEvent {
    /// Somebody wants to write.
    Put {
        /// Names the request.
        op: OpId,
        /// The object.
        id: ObjectId,
        /// What is wanted.
        write: Box<FastWrite>,
        /// The request. The first merge of the write belongs to it too.
        trace: TraceContext,
    },
    /// What this node kept of a group that is no more is to reach the next one. If something newer is here, that is.
    Salvage {
        /// Names the request.
        op: OpId,
        /// The object.
        id: ObjectId,
        /// What was kept; it has a version.
        value: Box<Value>,
        /// What its line has in it: what that group had, and earlier ones.
        version_vector: GroupVersionVector,
    },
    /// The effect with this ticket has ended: it is durable, or the outcome is unknown.
    Stored {
        /// Its ticket.
        ticket: Ticket,
        /// Whether it is durable.
        is_durable: bool,
    },
    /// A page of what an earlier life has kept; empty = there is no more.
    Loaded {
        /// The entries.
        page: Vec<LoadedEntry>,
    },
    /// It could not be read.
    LoadFailed,
    /// An [`OutboxEffect::Merge`] has ended.
    Merged {
        /// The object.
        id: ObjectId,
        /// How.
        end: MergeOutcome,
    },
    /// A caller wants a promise: up to which version this node submits nothing any more.
    Watermark {
        /// Names the request.
        op: OpId,
    },
    /// Nothing up to a version may be submitted any more: others have gone on without this node (rule 12).
    Discard {
        /// Names the request.
        op: OpId,
        /// The version.
        upto: Version,
    },
    /// Merges may succeed again: none is to wait for its time.
    RetryNow,
    /// Time has passed.
    Tick,
}

/// A fast write before it has a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FastWrite {
    /// What is wanted.
    pub change: Change,
    /// The newest value of the object that the writer's node can read. What the outbox holds itself need not be in it.
    pub seen: Value,
}

/// What an earlier life has kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedEntry {
    /// The object.
    pub id: ObjectId,
    /// The version of the entry.
    pub version: Version,
    /// The bytes of its value.
    pub bytes: usize,
}

/// How a merge ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MergeOutcome {
    /// A quorum has it, or something newer.
    Done,
    /// No quorum answered in time; it may have happened all the same.
    NoQuorum,
    /// The registers have too many requests, or have lost this one.
    Busy,
    /// This node is no member yet.
    NotReady,
    /// What was to be moved is not there.
    Missing,
    /// Its version is from the future (rule 23). This is the version of what is there.
    FutureVersion(Option<Version>),
}

impl From<RegisterOutcome> for MergeOutcome {
    fn from(ended: RegisterOutcome) -> Self {
        match ended {
            RegisterOutcome::Done | RegisterOutcome::Written { .. } => Self::Done,
            RegisterOutcome::Refused(WriteRefusal::Missing) => Self::Missing,
            RegisterOutcome::NotReady => Self::NotReady,
            RegisterOutcome::Busy => Self::Busy,
            RegisterOutcome::FutureVersion { here } => Self::FutureVersion(here),
            _ => Self::NoQuorum,
        }
    }
}

/// Why a request is refused. Nothing was changed, but for [`NotPersisted`](Self::NotKept).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OutboxRefusal {
    /// The condition does not hold.
    #[error(transparent)]
    Condition(#[from] WriteRefusal),
    /// It has a ttl, and this node's clock is not confirmed (rule 22).
    #[error(
        "a write with a ttl needs a clock that agrees with those of the other members; this node's does not"
    )]
    Clock,
    /// There is no room.
    #[error(
        "{entries} fast writes with {bytes} bytes wait here to be replicated; limits.outboxEntries allows {}, \
         limits.outboxBytes {}. Try again when the group has its quorums back, or write in the mode safe",
        limits.entries, limits.bytes
    )]
    Full {
        /// How many there are.
        entries: u64,
        /// Their bytes.
        bytes: u64,
        /// What is allowed.
        limits: OutboxLimits,
    },
    /// What an earlier life has kept is not known yet.
    #[error("the fast writes kept here have not been read yet; try again in a moment")]
    NotLoaded,
    /// What is kept of the object cannot be read.
    #[error("the fast write of this object that is kept here cannot be read: {0}")]
    Unreadable(String),
    /// What was to be promised could not be made durable.
    #[error("the promise could not be made durable")]
    NotPersisted,
}

/// What is to be done, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutboxEffect {
    /// Make this entry durable; then answer the request and say [`OutboxEvent::Stored`].
    Persist {
        /// Its ticket.
        ticket: Ticket,
        /// The request, and its answer; `None` = nobody waits.
        reply: Option<(OpId, Written)>,
        /// The object.
        id: ObjectId,
        /// What is kept, in place of anything older.
        value: Value,
        /// What its line has in it of earlier groups, if it is carried on from one. It stays with the entry when a newer value takes
        /// the place of this one.
        version_vector: GroupVersionVector,
        /// A version that it takes the place of too, though that is a higher one.
        replaces: Option<Version>,
    },
    /// Remove these entries durably where they still have these versions; then say [`OutboxEvent::Stored`].
    Remove {
        /// Its ticket.
        ticket: Ticket,
        /// The entries.
        entries: Vec<(ObjectId, Version)>,
    },
    /// Make it durable that no version up to this one is given any more; then say [`OutboxEvent::Stored`].
    RaiseWatermark {
        /// Its ticket.
        ticket: Ticket,
        /// The version.
        watermark: Version,
    },
    /// Read the entries behind this one; then say [`OutboxEvent::Loaded`] or [`OutboxEvent::LoadFailed`].
    Load {
        /// The last one read.
        after: Option<ObjectId>,
    },
    /// Let the object's register keep the newer version; then say [`OutboxEvent::Merged`].
    Merge {
        /// The object.
        id: ObjectId,
        /// The fast write.
        value: Value,
        /// The request that it belongs to; `None` = it is tried again, or taken over from an earlier life.
        trace: Option<TraceContext>,
    },
    /// Answer a request that came to nothing.
    Refuse {
        /// The request.
        op: OpId,
        /// Why.
        refused: OutboxRefusal,
    },
    /// Answer: every entry and every later version is above this.
    Promised {
        /// The request.
        op: OpId,
        /// The version.
        watermark: Version,
    },
    /// Answer: nothing is left of what was to be discarded.
    Discarded {
        /// The request.
        op: OpId,
    },
}

/// What the outbox holds and has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OutboxStats {
    /// Entries.
    pub entries: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The oldest version that is not replicated yet.
    pub oldest: Option<Version>,
    /// Merges under way.
    pub in_flight: u64,
    /// Merges that succeeded.
    pub drained: u64,
    /// Merges that have to be tried again.
    pub retried: u64,
    /// Entries dropped because others had gone on without this node.
    pub discarded: u64,
}

/// What is kept, for the step that needs it.
pub trait OutboxEnv {
    /// Reads the entry of an object.
    ///
    /// # Errors
    /// Says why it cannot be read.
    fn entry(&self, id: &ObjectId) -> Result<Option<Value>, String>;

    /// Returns the greatest version that this node's store knows.
    fn latest_version(&self) -> Version;
}
