//! Events and effects of a register shard.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{
    Ballot, Declined, Ownership, OwnershipChange, OwnershipState, Register, RegisterChange,
    RegisterMessage, ReplacedWrites, SalvagedValue, ShardState, Value,
    state::intent::{LockedObject, StepOutcome, TransactionStep},
};
use crate::{
    group::table::Configuration,
    model::{
        HomeEpoch, TableVersion,
        change::{Applied, Change, WriteRefusal},
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    state_machine::{NoResponse, Ticket},
    trigger::{Catalog, ChosenTracking, Tracking, TriggerStep},
};

/// Identifies a local operation within one shard.
pub type OpId = u64;

/// The registers that one step writes; `None` = deleted.
pub type RegisterWrites = SmallVec<(ObjectId, Option<Register>), 1>;

#[derive(Debug, Clone, PartialEq)]
pub enum RegisterEvent {
    /// Starts a local operation.
    Begin {
        op: OpId,
        id: ObjectId,
        operation: RegisterOp,
        /// If the operation was already proposed when this passes, its outcome is unknown.
        deadline: MonotonicUs,
        trace: TraceContext,
    },
    /// The caller no longer waits for an operation.
    Abandon {
        op: OpId,
    },
    /// A message from another member.
    Received {
        from: NodeId,
        message: RegisterMessage,
        trace: TraceContext,
    },
    /// A [`RegisterEffect::Persist`] is durable. Delivered in ticket order.
    Persisted {
        ticket: Ticket,
    },
    /// The store refused a [`RegisterEffect::Persist`] and wrote none of it. May arrive before the
    /// completions of earlier tickets.
    PersistRefused {
        ticket: Ticket,
        /// Human-readable.
        reason: String,
    },
    /// The group table's configurations, oldest first: all of them, or at least those from the
    /// installed one on ([`Registers::epoch`](super::Registers::epoch)). Those already installed
    /// are skipped. A node without a configuration starts with the last one, which must include it
    /// under its current incarnation.
    Configured {
        chain: Vec<Configuration>,
    },
    /// A [`RegisterEffect::InstallConfiguration`] is durable.
    ConfigurationInstalled {
        epoch: u64,
    },
    /// A page of a rescan. The first follows the installation of a joint configuration, and each other one a
    /// [`RegisterEffect::ListRescan`]. Rounds run meanwhile.
    RescanListed {
        epoch: u64,
        /// Read after the installation: the objects that have an accepted ballot and satisfy
        /// [`is_rescanned`](super::is_rescanned), preferably in
        /// [`rescan_order`](super::rescan_order).
        ids: Vec<ObjectId>,
        /// The id after which the next page begins; `None` on the last page.
        next: Option<ObjectId>,
    },
    /// The members that have acknowledged this node's boot. Sent only for a boot that could have
    /// lost state and so needs acknowledgements to take part (rule 18): before any other event, and
    /// whenever the set grows.
    BootAcknowledged {
        nodes: BTreeSet<NodeId>,
    },
    /// A member's responses so far no longer count: it has a new boot, or it is unreachable and its
    /// reports about other members' boots have expired (rule 19). Its later responses count.
    ResponsesInvalidated {
        node: NodeId,
    },
    /// This node's lease lasts until this time (rule 14); `None` = unlimited, which is the initial
    /// state.
    Leased {
        until: Option<MonotonicUs>,
    },
    Tick,
}

/// An operation on an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterOp {
    /// A safe write.
    Change(Change),
    /// A safe read (rule 8).
    Read,
    /// Merges a value, last writer wins (rule 12): a fast write, or a copy from elsewhere.
    Merge(Value),
    /// Like `Merge`, for a fast put that has replaced other writes (rule 29).
    MergeAfter(Value, Box<ReplacedWrites>),
    /// Merges a value from a former group of this node. If that would silently lose one side's
    /// change, nothing changes and the outcome is [`RegisterOutcome::Concurrent`] (rule 12).
    Salvage(Box<SalvagedValue>),
    /// Replaces an expired object with a tombstone; otherwise a no-op (rule 10).
    Expire,
    /// Writes a tombstone back until all replicas have it, then drops it (rule 10). The caller must
    /// have ensured that no older fast write remains anywhere (rule 12). A no-op unless the value
    /// is a tombstone of this version. [`Version::default`] purges the empty registers that rounds
    /// left for an object that never existed.
    PurgeTombstone(Version),
    /// Writes the quorum's value back to every reachable replica, so that lagging ones catch up.
    Repair,
    /// Like `Repair`, but it waits only for this replica, and ends with [`RegisterOutcome::NoQuorum`] unless the replica has
    /// the value.
    RepairReplica(NodeId),
    /// A step of a cross-group operation. Ends with [`RegisterOutcome::Ownership`], whether or not
    /// it was applied.
    ChangeOwnership(OwnershipChange),
    /// A step of a transaction. Ends with [`RegisterOutcome::Step`].
    Transaction(Box<TransactionStep>),
    /// A change of a subject's tracking. Ends with [`RegisterOutcome::Tracked`].
    Trigger(TriggerStep),
    /// A change or merge that may create the object here. Unless this group is already the home, it
    /// becomes the home under a home epoch granted by the directory (home rule 5).
    Create { epoch: HomeEpoch, operation: Box<RegisterOp> },
    /// A create or an ownership change under a claim that was granted by this table. It does not
    /// make this group the home if the table is below the group's table floor (network rule 6).
    Granted { table: TableVersion, operation: Box<RegisterOp> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegisterOutcome {
    /// A write took effect.
    Written {
        /// `None` = the object was deleted.
        version: Option<Version>,
        /// Whether the object did not exist before.
        created: bool,
    },
    /// The condition did not hold; nothing changed.
    Refused(WriteRefusal),
    /// The result of a read.
    Read(Option<Object>),
    /// A merge, repair, expiry or purge is done, or was not needed.
    Done,
    /// The register's state after an ownership change.
    Ownership(Box<OwnershipState>),
    /// Not applied: this group is not the object's home, or not yet. Holds the register's
    /// ownership. That a home epoch is used up is final only when [`Ownership`](Self::Ownership)
    /// reports it.
    NotHome(Box<Ownership>),
    /// Not applied: both groups changed the salvaged object. Holds this group's value.
    Concurrent(Value),
    /// The operation may have taken effect, or may still do so.
    Unknown,
    /// Not applied: the operation needs the value, and no replica has a readable copy.
    Unrecoverable,
    /// Not applied: the version to be merged is in the future (rule 23).
    FutureVersion {
        /// The register's version.
        here: Option<Version>,
    },
    /// Not applied: no quorum of the replica set responded in time.
    NoQuorum { responded: u32, needed: u32 },
    /// Not applied: this node's store refused the write, or so many replicas' stores did that no
    /// quorum is possible.
    Declined {
        /// Human-readable.
        reason: String,
    },
    /// Not applied: this node is not a member with an installed configuration, its lease has
    /// expired, or too few replicas have acknowledged its boot.
    NotReady,
    /// Not applied: this node has too many requests in flight, or the operation requires a stable
    /// configuration and an otherwise idle object.
    Busy,
    /// An increment took effect, and gave this number.
    Incremented { version: Version, created: bool, number: i64 },
    /// The result of a transaction's step.
    Step(Box<StepOutcome>),
    /// Not applied: a transaction has locked the object.
    Blocked,
    /// The result of a read, if a transaction has locked the object (transaction rule 8).
    Locked(Box<LockedObject>),
    /// The chosen tracking after a trigger's step.
    Tracked(Tracking),
    /// The results of [`Change::Moves`].
    Moved(Applied),
    /// Not applied: the subject's pending list has no room for further positions (history rule 4).
    HistoryFull,
}

/// Effects, to be executed in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterEffect {
    /// Persist this atomically. Completes with [`RegisterEvent::Persisted`]; the effects that
    /// depend on it follow that event.
    Persist {
        ticket: Ticket,
        /// The shard state, if it changed.
        state: Option<ShardState>,
        writes: RegisterWrites,
    },
    /// Install a configuration: persist `state` and, if the configuration is stable, atomically
    /// delete every register for which [`is_replica`](super::is_replica) is false. Completes with
    /// [`RegisterEvent::ConfigurationInstalled`]. All earlier writes are durable by now, and no
    /// other write is issued until it completes.
    InstallConfiguration { state: ShardState },
    /// Send this now: everything that it depends on is durable.
    Send {
        /// Never this node.
        to: NodeId,
        message: RegisterMessage,
        trace: TraceContext,
    },
    /// An operation has ended.
    End { op: OpId, ended: RegisterOutcome },
    /// Pass this to the change feed.
    Changed(Box<RegisterChange>),
    /// Pass this to the dispatcher of triggers.
    Learned(ChosenTracking),
    /// This replica has refused a value that may be chosen without it, and no newer one has followed
    /// (rule 2). It needs a repair.
    Missed { id: ObjectId, value_bytes: u64 },
    /// The group table no longer has the configurations that follow the installed one (rule 3).
    /// This node stops taking part; it must be wiped and rejoin under a new incarnation. Emitted
    /// once.
    LeftBehind {
        /// The last installed epoch.
        epoch: u64,
        /// The oldest epoch still available.
        oldest: u64,
    },
    /// List the next page of a rescan. Completes with [`RegisterEvent::RescanListed`].
    ListRescan { epoch: u64, after: ObjectId },
    /// This node has finished the rescan of a joint epoch (rule 9).
    Rescanned { epoch: u64 },
}

/// The environment of a step: stored registers and reachability.
pub trait RegisterEnv {
    /// Reads the last persisted register. A corrupt copy is returned as [`Value::Damaged`].
    ///
    /// # Errors
    /// If the store is currently unreadable. The node then takes no part in the object's rounds.
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, String>;

    /// Returns the accepted ballot of the last persisted register, without reading its value. `None` if the value is known
    /// to be unreadable, or if only [`register`](Self::register) can tell.
    fn accepted_ballot(&self, _: &ObjectId) -> Option<Ballot> {
        None
    }

    /// Returns what the local store currently refuses ([`Declined::Objects`] or
    /// [`Declined::Writes`]) and why; `None` = nothing. This is only a hint: the store decides on
    /// each write.
    fn store_refusal(&self) -> Option<(Declined, String)> {
        None
    }

    /// Returns whether a member is currently reachable. This only affects which kinds of round may
    /// start.
    fn is_reachable(&self, _: NodeId) -> bool {
        true
    }

    /// Charges objects of a bulk copy to the node's work budget. Returns the pause in microseconds that pays for them;
    /// without a budget, that of 2,000 objects a second.
    fn spend_on_bulk_copy(&self, objects: usize) -> u64 {
        objects as u64 * 500
    }

    /// Returns the triggers and their fences; `None` = there are none.
    fn catalog(&self) -> Option<&Catalog> {
        None
    }
}

impl RegisterOp {
    /// Returns whether executing the operation twice could do harm.
    pub(crate) fn is_at_most_once(&self) -> bool {
        matches!(self, Self::Change(_))
            || matches!(self, Self::Transaction(step) if !step.is_repeatable())
    }

    /// Returns whether the operation can change what readers see.
    pub fn may_change(&self) -> bool {
        match self {
            Self::Change(_)
            | Self::Merge(_)
            | Self::MergeAfter(..)
            | Self::Salvage(_)
            | Self::Expire
            | Self::Create { .. } => true,
            Self::ChangeOwnership(step) => step.makes_home(),
            Self::Transaction(_) => true,
            Self::Granted { operation, .. } => operation.may_change(),
            Self::Read
            | Self::Trigger(_)
            | Self::PurgeTombstone(_)
            | Self::Repair
            | Self::RepairReplica(_) => false,
        }
    }
}

impl RegisterOutcome {
    /// Returns the result of a trigger's step, which has a tracking, or of a repair.
    pub fn into_tracking(self) -> Result<Option<Tracking>, NoResponse> {
        match self {
            Self::Tracked(tracking) => Ok(Some(tracking)),
            Self::Done => Ok(None),
            _ => Err(NoResponse),
        }
    }

    /// Returns whether an operation with this outcome may have changed the object.
    pub fn may_have_changed(&self) -> bool {
        matches!(
            self,
            Self::Written { .. }
                | Self::Incremented { .. }
                | Self::Moved(_)
                | Self::Done
                | Self::Unknown
                | Self::Ownership(_)
        ) || matches!(self, Self::Step(step) if matches!(**step, StepOutcome::Executed(_) | StepOutcome::Removed))
    }
}
