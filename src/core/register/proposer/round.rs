//! Rounds and queries, with their tallies.

use smallvec::SmallVec;

use super::combined_round::CombinedAttempt;
use crate::{
    model::{
        change::Change,
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
        trace::TraceContext,
    },
    register::{
        Ballot, Lineage, OpId, Ownership, OwnershipChange, PaxosMessage, PriorState,
        RegisterOutcome, ReplacedWrites, SalvagedValue, Value,
        delta::base::Base,
        placement::{ReplicaMask, ReplicaSet},
        state::intent::{LockedObject, TransactionStep},
    },
    trigger::TriggerStep,
};

/// The changes of a round, and their outcomes. Most rounds have one.
pub(in crate::register) type Changes = SmallVec<(OpId, Change), 1>;
pub(in crate::register) type Outcomes = SmallVec<(OpId, RegisterOutcome), 1>;

/// The change function of a round.
#[derive(Debug, Default)]
pub(in crate::register) enum RoundTask {
    /// A batch of client changes, applied in order.
    Changes(Changes),
    /// No change; serves waiting reads.
    #[default]
    Identity,
    /// A last-writer-wins merge.
    Merge(OpId, Value, ReplacedWrites),
    /// A merge of a former group's value, unless both sides changed it.
    Salvage(OpId, Box<SalvagedValue>),
    /// A step of a cross-group operation.
    ChangeOwnership(OpId, Box<OwnershipChange>),
    /// A step of a transaction.
    Step(OpId, Box<TransactionStep>),
    /// A change of the tracking.
    Trigger(OpId, TriggerStep),
    /// Replaces an expired object with a tombstone.
    Expire,
    /// An identity round at all replicas, after which the tombstone is dropped.
    PurgeTombstone(Version),
    /// An identity round at all replicas that respond.
    Repair {
        /// The replica without which the repair fails.
        target: Option<NodeId>,
    },
    /// An identity round at a quorum of both sets.
    Rescan,
}

impl RoundTask {
    /// Returns whether the task must take effect at most once (rule 6).
    pub fn needs_lineage(&self) -> bool {
        matches!(self, Self::Changes(_) | Self::Step(..))
    }

    /// Returns the outcome for this task's operations, given the round's final value.
    pub fn outcome(&self, value: &Value) -> RegisterOutcome {
        match (self, value) {
            (Self::Repair { .. }, Value::Unrecoverable(_)) => RegisterOutcome::Unrecoverable,
            _ => RegisterOutcome::Done,
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::register) struct Round {
    pub task: RoundTask,
    /// The waiting operations. [`RoundTask::Changes`] holds its own.
    pub ops: Vec<OpId>,
    /// Reads that arrived before the round started. They return its final value.
    pub readers: Vec<OpId>,
    pub ballot: Ballot,
    pub set: ReplicaSet,
    pub phase: RoundPhase,
    /// The accepted value that the proposal derives from, if any.
    pub base: Option<Base>,
    /// The chosen value that the proposal derives from, for the change feed; `None` if unknown.
    pub prior: Option<PriorState>,
    /// Replicas outside the thrifty quorum, which have not been sent the prepare.
    pub skipped: ReplicaMask,
    /// Replicas that got a delta's full value since the last transmission (rule 24).
    pub sent_full_value: ReplicaMask,
    /// Every ballot under which this round has proposed a change (rule 6).
    pub proposals: SmallVec<Proposal, 1>,
    /// Set if the current attempt has combined both phases (rule 26).
    pub combined: Option<CombinedAttempt>,
    /// Whether the local replica shows that no lineage with one of the proposals was purged (rule
    /// 26).
    pub is_unpurged: bool,
    /// Whether a quorum's clocks have shown that the value written back is not expired (rule 21).
    pub is_expiry_checked: bool,
    /// When a quorum was reached. A round that targets all replicas waits for the rest for a
    /// limited time from then.
    pub quorum_since: Option<MonotonicUs>,
    /// Number of attempts.
    pub tries: u32,
    /// Start of the last attempt.
    pub started_at: MonotonicUs,
    /// Number of resends in the current phase.
    pub resends: u32,
    /// Time of the next resend or attempt.
    pub due: MonotonicUs,
    /// The time registered in the timer set.
    pub timer_at: Option<MonotonicUs>,
    pub trace: TraceContext,
    /// The reason in the last decline.
    pub decline_reason: String,
}

#[derive(Debug, Default)]
pub(in crate::register) enum RoundPhase {
    /// Waiting to start or restart.
    #[default]
    Parked,
    /// Phase 1.
    Prepare(PrepareTally),
    /// Phase 2.
    Accept {
        value: Value,
        lineage: Lineage,
        results: Outcomes,
        accepted: ReplicaMask,
        refused: ReplicaMask,
        /// Replicas whose stores refused the value, and that will never accept it.
        declined: ReplicaMask,
    },
}

/// The tally of phase 1.
#[derive(Debug, Default)]
pub(in crate::register) struct PrepareTally {
    pub promised: ReplicaMask,
    pub refused: ReplicaMask,
    /// Replicas whose stores refuse the promise, objects, or all writes, respectively.
    pub declined: ReplicaMask,
    pub no_objects: ReplicaMask,
    pub no_writes: ReplicaMask,
    /// The highest accepted ballot among the intact copies, with its value and lineage record.
    pub highest: (Ballot, Value, Lineage),
    /// Replicas with a corrupt copy, each with an upper bound of its accepted ballot.
    pub damaged: Vec<(u32, Ballot)>,
    /// The highest of those ballots, with its version and lineage record.
    pub highest_damaged: (Ballot, Version, Lineage),
    pub floor: Ballot,
    /// Whether the replicas reported different ballots or a corrupt copy.
    pub is_mixed: bool,
    /// The earliest clock among the promises, including the local one, and the latest remote clock.
    pub earliest: Option<UnixMs>,
    pub latest_remote: Option<UnixMs>,
    /// Promises with future versions (rule 23). They count only if no quorum is possible without
    /// them, since that many clocks are assumed not to be wrong.
    pub deferred: Vec<PromiseReport>,
    pub counts_all: bool,
}

/// The contents of one replica's promise.
#[derive(Debug)]
pub(in crate::register) struct PromiseReport {
    pub index: u32,
    pub is_local: bool,
    /// Its last accepted ballot, value and lineage record.
    pub accepted: (Ballot, Value, Lineage),
    pub floor: Ballot,
    /// Its wall clock.
    pub now: UnixMs,
}

/// A proposed ballot, and the operations' outcomes if it is decided.
#[derive(Debug, Clone)]
pub(in crate::register) struct Proposal {
    pub ballot: Ballot,
    pub results: Outcomes,
}

/// A replica's response to a read.
#[derive(Debug, Clone)]
pub(in crate::register) enum ReadResponse {
    /// The accepted value.
    Here(Value),
    /// The ownership of an object whose home is not this group.
    NotHome(Ownership),
    /// The accepted value, with a transaction's intent.
    Locked(Box<LockedObject>),
}

/// A quorum read in flight (rule 8).
#[derive(Debug)]
pub(in crate::register) struct Query {
    pub number: u64,
    pub readers: Vec<OpId>,
    pub set: ReplicaSet,
    /// Replicas outside the thrifty quorum, which have not been queried.
    pub skipped: ReplicaMask,
    pub responded: ReplicaMask,
    /// The responses, grouped by ballot.
    pub responses: Vec<(Ballot, ReadResponse, ReplicaMask)>,
    pub resends: u32,
    pub due: MonotonicUs,
    pub trace: TraceContext,
}

impl Round {
    /// Creates a parked round.
    pub fn new(task: RoundTask, ops: Vec<OpId>, set: ReplicaSet) -> Self {
        Self { task, ops, set, ..Self::default() }
    }

    /// Returns the phase 1 request.
    pub fn prepare_request(&self, id: &ObjectId) -> PaxosMessage {
        let held = self.base.as_ref().map_or(Ballot::NONE, |base| base.ballot);
        PaxosMessage::Prepare { id: id.clone(), ballot: self.ballot, held }
    }

    /// Returns the phase 2 request with the full value; `None` in another phase.
    pub fn accept_request(&self, id: &ObjectId) -> Option<PaxosMessage> {
        let RoundPhase::Accept { value, lineage, .. } = &self.phase else { return None };
        let (value, lineage) = (value.clone(), lineage.clone());
        Some(PaxosMessage::Accept { id: id.clone(), ballot: self.ballot, value, lineage })
    }

    /// Parks the round until it restarts. It remembers its proposals.
    pub fn park(&mut self) {
        self.phase = RoundPhase::Parked;
        self.base = None;
        self.combined = None;
    }

    /// Parks the round until the next epoch.
    pub fn leave_epoch(&mut self) {
        self.park();
        self.timer_at = None;
        self.quorum_since = None;
    }

    /// Records this round's ballot in its value's lineage record.
    pub fn record_effect(&self, lineage: &mut Lineage) {
        if self.task.needs_lineage() {
            lineage.add(self.ballot);
        }
    }

    /// Returns whether the round targets all replicas rather than a quorum.
    pub fn needs_all_replicas(&self) -> bool {
        matches!(self.task, RoundTask::PurgeTombstone(_) | RoundTask::Repair { .. })
    }

    /// Returns whether the target of a repair is among `replicas`; `None` if the round has no target.
    pub fn has_target_in(&self, replicas: ReplicaMask) -> Option<bool> {
        let RoundTask::Repair { target: Some(target) } = self.task else { return None };
        Some(self.set.index_of(target).is_some_and(|index| replicas.contains(index)))
    }

    /// Returns the outcome of a round that has a quorum, but lacks a replica that it needs.
    pub fn incomplete(&self, responded: ReplicaMask) -> RegisterOutcome {
        RegisterOutcome::NoQuorum { responded: responded.count(), needed: self.set.all().count() }
    }

    /// Returns whether anything still waits for the round.
    pub fn is_wanted(&self) -> bool {
        match &self.task {
            RoundTask::Rescan => true,
            RoundTask::Changes(changes) => !changes.is_empty() || !self.readers.is_empty(),
            _ => !self.ops.is_empty() || !self.readers.is_empty(),
        }
    }

    pub fn forget(&mut self, op: OpId) {
        if let RoundTask::Changes(changes) = &mut self.task {
            changes.retain(|(held, _)| *held != op);
        }
        self.ops.retain(|held| *held != op);
        self.readers.retain(|held| *held != op);
    }

    /// Returns the replicas that have promised or accepted, and those that have rejected the
    /// ballot.
    pub fn responses(&self) -> (ReplicaMask, ReplicaMask) {
        match &self.phase {
            RoundPhase::Parked => (ReplicaMask::default(), ReplicaMask::default()),
            RoundPhase::Prepare(found) => (found.promised, found.refused),
            RoundPhase::Accept { accepted, refused, .. } => (*accepted, *refused),
        }
    }
}

impl PrepareTally {
    /// Returns the replicas known to have nothing newer than the value found.
    fn seen(&self) -> ReplicaMask {
        let is_newer = |(_, accepted): &&(u32, Ballot)| *accepted > self.highest.0;
        let newer = self.damaged.iter().filter(is_newer);
        let newer = newer.fold(ReplicaMask::default(), |mask, (index, _)| mask.with(*index));
        self.promised.without(newer)
    }

    /// Returns whether a newer value than the one found may have been decided by replicas that are
    /// corrupt or have not responded (rule 13). `epoch` is the round's.
    pub fn may_miss_decided(&self, set: &ReplicaSet, epoch: u64) -> bool {
        let (highest, ..) = &self.highest;
        let is_recent = *highest != Ballot::NONE && highest.epoch == epoch;
        !self.damaged.is_empty() && set.may_have_decided_without(self.seen(), is_recent)
    }

    /// Returns whether phase 1 has enough promises. Promises from all replicas always suffice.
    pub fn has_quorum(&self, set: &ReplicaSet, epoch: u64, damage_counts: bool) -> bool {
        set.is_read_quorum(self.promised)
            && (damage_counts || !self.may_miss_decided(set, epoch) || set.has_all(self.promised))
    }

    /// Returns the replicas whose stores would refuse `value`.
    pub fn unwritable(&self, value: &Value) -> ReplicaMask {
        match value {
            Value::Live(_) => self.no_objects.union(self.no_writes),
            _ => self.no_writes,
        }
    }

    /// Returns whether a replica's promise has arrived.
    pub fn has(&self, index: u32) -> bool {
        self.promised.contains(index)
            || self.deferred.iter().any(|promised| promised.index == index)
    }

    /// Defers a promise with a future version. If no quorum is possible without the deferred
    /// promises, counts them all.
    pub fn defer(&mut self, promised: PromiseReport, set: &ReplicaSet) {
        self.deferred.push(promised);
        let mask = self.deferred.iter();
        let deferred =
            mask.fold(ReplicaMask::default(), |mask, promised| mask.with(promised.index));
        self.counts_all |= !set.is_read_quorum(set.all().without(deferred));
        if self.counts_all {
            std::mem::take(&mut self.deferred).into_iter().for_each(|promised| self.add(promised));
        }
    }

    /// Counts one replica's promise.
    pub fn add(&mut self, promised: PromiseReport) {
        let PromiseReport { index, is_local, accepted: (accepted, value, lineage), floor, now } =
            promised;
        self.earliest = Some(self.earliest.map_or(now, |earliest| earliest.min(now)));
        self.latest_remote = self.latest_remote.max((!is_local).then_some(now));
        let is_first = self.promised == ReplicaMask::default();
        self.promised = self.promised.with(index);
        self.floor = self.floor.max(floor);
        if let Value::Damaged(version) = value {
            // Force a write-back, which repairs this copy.
            self.is_mixed = true;
            self.damaged.push((index, accepted));
            if accepted > self.highest_damaged.0 {
                self.highest_damaged = (accepted, version, lineage);
            }
            return;
        }
        if !is_first && accepted != self.highest.0 {
            self.is_mixed = true;
        }
        if accepted > self.highest.0 {
            self.highest = (accepted, value, lineage);
        }
    }
}
