//! Events and effects of the outbox.

use thiserror::Error;

use super::OutboxLimits;
use super::stored_moves::last_upsert;
use crate::{
    home::GroupName,
    model::{
        change::{Applied, Change, WriteRefusal},
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
        trace::TraceContext,
    },
    register::{CarriedState, GroupVersionVector, OpId, RegisterOutcome, ReplacedWrites, Value},
    state_machine::Ticket,
    trigger::Catalog,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutboxEvent {
    /// A fast write request.
    Put {
        op: OpId,
        id: ObjectId,
        write: Box<FastWrite>,
        /// The write's first merge also belongs to this trace.
        trace: TraceContext,
    },
    /// Queues this node's copy from a former group for the current group. If the outbox has a newer
    /// value, that one is queued.
    Salvage {
        op: OpId,
        id: ObjectId,
        /// Must have a version.
        value: Box<Value>,
        /// The value's version vector, covering the former group and earlier ones.
        version_vector: GroupVersionVector,
        carried: Option<Box<CarriedState>>,
    },
    /// Requests a response once the object's present entries are replicated, which are merged without delay.
    Flush {
        op: OpId,
        id: ObjectId,
        /// The time at which the request is refused.
        until: MonotonicUs,
    },
    /// Completion of a store effect. If it is not durable, the outcome is unknown.
    Stored {
        ticket: Ticket,
        is_durable: bool,
    },
    /// A page of recovered entries; empty = no more.
    Loaded {
        page: Vec<LoadedEntry>,
    },
    /// The entries could not be read.
    LoadFailed,
    /// Completion of [`OutboxEffect::Merge`].
    Merged {
        id: ObjectId,
        end: MergeOutcome,
    },
    /// Requests a watermark: a version at or below which this node will never submit a write.
    Watermark {
        op: OpId,
    },
    /// Cancels all backoff, because merges may succeed again.
    RetryNow,
    /// Refuses writes until this time, and cancels all backoff.
    Close {
        until: MonotonicUs,
    },
    /// Undoes the `Close` with this time, unless a later one has followed.
    Reopen {
        until: MonotonicUs,
    },
    Tick,
}

/// A fast put or delete before it has a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FastWrite {
    pub change: Change,
    /// The newest value of the object that this node can read. It need not reflect the outbox's own
    /// entry.
    pub seen: Value,
    /// The group that its merge is likely to wait for.
    pub unreachable_home: Option<GroupName>,
}

/// The entries of an outbox that is to become empty.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{entries} fast writes are only on this node, waiting for {}; it stays a member. Try again when \
     they are replicated; `nomad status` says what to do about a group that does not respond",
    if groups.is_empty() { "their replicas".to_owned() } else { groups.join(", ") }
)]
pub struct Undrained {
    pub entries: u64,
    /// The groups that do not respond.
    pub groups: Vec<GroupName>,
}

/// An entry recovered from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedEntry {
    pub id: ObjectId,
    pub version: Version,
    /// Size of the value.
    pub bytes: usize,
    /// The version of the last upsert among its moves.
    pub upsert: Option<Version>,
    /// Whether it has a version vector, and so dates from a former membership.
    pub is_salvaged: bool,
}

impl LoadedEntry {
    pub fn of(id: ObjectId, value: &Value) -> Option<Self> {
        let upsert = id.moved().and_then(|_| last_upsert(value));
        Some(Self {
            id,
            version: value.version()?,
            bytes: value.len_bytes(),
            upsert,
            is_salvaged: false,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MergeOutcome {
    /// A quorum has this version or a newer one.
    Done,
    /// No quorum responded in time. The merge may still have taken effect.
    NoQuorum,
    /// Like `NoQuorum`, because of this other group.
    Stalled(GroupName),
    /// The shard is overloaded, or has lost the request.
    Busy,
    /// This node is not a member yet.
    NotReady,
    /// The object to be moved does not exist.
    Missing,
    /// The version is in the future (rule 23). Holds the register's version.
    FutureVersion(Option<Version>),
}

impl From<RegisterOutcome> for MergeOutcome {
    fn from(ended: RegisterOutcome) -> Self {
        match ended {
            RegisterOutcome::Done | RegisterOutcome::Written { .. } | RegisterOutcome::Moved(_) => {
                Self::Done
            }
            RegisterOutcome::Refused(WriteRefusal::Missing) => Self::Missing,
            RegisterOutcome::NotReady => Self::NotReady,
            RegisterOutcome::Busy | RegisterOutcome::Blocked => Self::Busy,
            RegisterOutcome::FutureVersion { here } => Self::FutureVersion(here),
            _ => Self::NoQuorum,
        }
    }
}

/// The reason why a request was refused. Nothing changed, except possibly with
/// [`NotPersisted`](Self::NotPersisted).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OutboxRefusal {
    /// The condition does not hold.
    #[error(transparent)]
    Condition(#[from] WriteRefusal),
    /// The write has a ttl, and this node's clock is not confirmed (rule 22).
    #[error(
        "a write with a ttl needs a clock that agrees with those of the other members; this node's does not"
    )]
    Clock,
    /// The entry limit or the byte limit is reached.
    #[error(
        "{entries} fast writes with {bytes} bytes are waiting for replication on this node; \
         limits.outboxEntries allows {}, limits.outboxBytes {}. Try again when the group has its \
         quorums back, or write in safe mode",
        limits.entries, limits.bytes
    )]
    Full { entries: u64, bytes: u64, limits: OutboxLimits },
    /// The writes for groups that do not respond have used their half of the limits.
    #[error(
        "the group {group} does not respond, and {entries} fast writes with {bytes} bytes wait for \
         such groups on this node: half of what limits.outboxEntries and limits.outboxBytes allow. \
         Try again when it is back; `nomad status` says what to do if this lasts"
    )]
    BacklogFull { group: GroupName, entries: u64, bytes: u64 },
    /// The node is about to leave its group.
    #[error("this node is leaving its group; use another node, or write in safe mode")]
    Closed,
    /// The node cannot leave yet.
    #[error(transparent)]
    Undrained(Undrained),
    /// Recovery has not finished.
    #[error("this node has not loaded its outbox yet; try again in a moment")]
    NotLoaded,
    /// The object's entry cannot be read.
    #[error("cannot read this object's outbox entry: {0}")]
    Unreadable(String),
    /// The watermark could not be persisted.
    #[error("the watermark could not be made durable")]
    NotPersisted,
    /// The change must not overtake the object's earlier ones (trigger rule 4).
    #[error(
        "the object's earlier fast or live changes are not replicated yet, and this write must not \
         overtake them; try again when its group has a quorum"
    )]
    Unordered,
}

/// Effects, to be executed in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutboxEffect {
    /// Persist this entry, then respond to the request. Completes with [`OutboxEvent::Stored`].
    Persist {
        ticket: Ticket,
        /// The request and its response; `None` = no caller is waiting.
        reply: Option<(OpId, Applied)>,
        id: ObjectId,
        /// Replaces any older value.
        value: Value,
        /// The version vector of a salvaged value. It stays with the entry when a newer value
        /// replaces this one.
        version_vector: GroupVersionVector,
        /// So does this.
        carried: Option<Box<CarriedState>>,
        /// A higher version that this value replaces nonetheless.
        replaces: Option<Version>,
    },
    /// Durably remove these entries, if they still have these versions. Completes with
    /// [`OutboxEvent::Stored`].
    Remove { ticket: Ticket, entries: Vec<(ObjectId, Version)> },
    /// Durably record that no version up to `watermark` will be issued again. Completes with
    /// [`OutboxEvent::Stored`].
    RaiseWatermark { ticket: Ticket, watermark: Version },
    /// Read the next page of entries. Completes with [`OutboxEvent::Loaded`] or
    /// [`OutboxEvent::LoadFailed`].
    Load {
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Merge the value into the object's register (last writer wins). Completes with
    /// [`OutboxEvent::Merged`].
    Merge {
        id: ObjectId,
        value: Value,
        replaced: ReplacedWrites,
        /// The originating request; `None` for a retry or a recovered entry.
        trace: Option<TraceContext>,
    },
    /// Respond to a flush.
    Flushed { op: OpId },
    /// Respond with a refusal.
    Refuse { op: OpId, refused: OutboxRefusal },
    /// Respond with a watermark: every entry and every future version is above it.
    Promised { op: OpId, watermark: Version },
}

/// Outbox size and counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OutboxStats {
    pub entries: u64,
    pub bytes: u64,
    /// The oldest version that is not replicated yet.
    pub oldest: Option<Version>,
    /// Merges in flight.
    pub in_flight: u64,
    /// Merges that succeeded.
    pub drained: u64,
    /// Merges that had to be retried.
    pub retried: u64,
}

/// Read access to the store during a step.
pub trait OutboxEnv {
    /// Reads the entry of an object.
    fn entry(&self, id: &ObjectId) -> Result<Option<Value>, String>;

    /// Returns whether an entry cannot be read because its record is corrupt.
    fn is_corrupt(&self, _: &ObjectId) -> bool {
        false
    }

    /// Returns the highest version that this node has stored, or acknowledged to a client.
    fn latest_version(&self) -> Version;

    /// Returns whether members of the node's dissolved group may still arrive with their copies.
    fn is_merging(&self, _: UnixMs) -> bool {
        false
    }

    /// Returns the triggers and their fences; `None` = there are none.
    fn catalog(&self) -> Option<&Catalog> {
        None
    }
}
