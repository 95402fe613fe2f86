//! The queue of one object at this node: the round that runs, the rounds behind it, and reads.

use std::collections::VecDeque;

use super::{
    Ballot, History, OpId, PaxosMessage, RegisterOutcome, SalvagedValue, Value,
    placement::{ReplicaMask, ReplicaSet},
    position_delta::Base,
};
use crate::{
    home::{HomeEpoch, Ownership, OwnershipChange},
    model::{
        change::Change,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
        trace::{IdempotencyKey, TraceContext},
    },
};

/// A request in hand.
#[derive(Debug)]
pub(super) struct PendingOp {
    pub id: ObjectId,
    pub deadline: MonotonicUs,
    pub trace: TraceContext,
    /// Whether it may have taken effect: then its outcome is unknown when it is given up.
    pub is_proposed: bool,
    /// The number under which the object may be born here for it.
    pub create_epoch: Option<HomeEpoch>,
}

/// What a round does to the value that it finds.
#[derive(Debug)]
pub(super) enum RoundTask {
    /// Changes of clients, one after the other.
    Changes(Vec<(OpId, Change)>),
    /// Nothing: reads wait for it.
    Identity,
    /// Keeps the newer of the two.
    Merge(OpId, Value),
    /// The same with what an earlier group had, unless both have changed it.
    Salvage(OpId, Box<SalvagedValue>),
    /// Takes a step towards another group, or from one.
    ChangeOwnership(OpId, Box<OwnershipChange>),
    /// Makes an expired object a tombstone.
    Expire,
    /// Nothing, at all replicas; then it is dropped.
    PurgeTombstone(Version),
    /// Nothing, at all replicas that answer.
    Repair,
    /// Nothing, at a quorum of both sets.
    Rescan,
}

impl RoundTask {
    /// Says how those end who have ordered it, once its round has found or made this value.
    pub fn outcome(&self, value: &Value) -> RegisterOutcome {
        match (self, value) {
            (Self::Repair, Value::Unrecoverable(_)) => RegisterOutcome::Unrecoverable,
            _ => RegisterOutcome::Done,
        }
    }
}

/// A task that waits for its turn.
#[derive(Debug)]
pub(super) struct QueuedTask {
    /// `None` for a task of this node's own.
    pub op: Option<OpId>,
    pub task: RoundTask,
}

/// A round.
#[derive(Debug)]
pub(super) struct Round {
    pub task: RoundTask,
    /// Who waits for it, but for [`RoundTask::Changes`], which name them.
    pub ops: Vec<OpId>,
    /// The reads that began before it did: what it ends with is what they find.
    pub readers: Vec<OpId>,
    pub ballot: Ballot,
    pub set: ReplicaSet,
    pub phase: RoundPhase,
    /// What the value of its second phase was made from, if that was accepted under a ballot.
    pub base: Option<Base>,
    /// The replicas that were not asked for their promise yet.
    pub skipped: ReplicaMask,
    /// The replicas that got all of a move since it was sent last (rule 24).
    pub sent_full_value: ReplicaMask,
    /// Every ballot under which an effect was offered (rule 6).
    pub proposals: Vec<Proposal>,
    /// Whether the clocks of a quorum hold the value that it writes back alive (rule 21).
    pub is_expiry_checked: bool,
    /// Since when a quorum has answered. What is for all replicas waits for the others, for a while.
    pub quorum_since: Option<MonotonicUs>,
    /// How often it has begun.
    pub tries: u32,
    /// When it did so last.
    pub started_at: MonotonicUs,
    /// How often its messages were sent again.
    pub resends: u32,
    /// When that is due, or the next beginning.
    pub due: MonotonicUs,
    /// The time that it is waited for.
    pub timer_at: Option<MonotonicUs>,
    pub trace: TraceContext,
    /// Why the last replica has declined something.
    pub decline_reason: String,
}

/// Where a round stands.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a round is boxed as a whole")]
pub(super) enum RoundPhase {
    /// It begins (again) later.
    Parked,
    /// The first one.
    Prepare(PrepareTally),
    /// The second one.
    Accept {
        value: Value,
        history: History,
        results: Vec<(OpId, RegisterOutcome)>,
        accepted: ReplicaMask,
        refused: ReplicaMask,
        /// Those that will never accept it: their stores do not take it.
        declined: ReplicaMask,
    },
}

/// What the first phase has found.
#[derive(Debug, Default)]
pub(super) struct PrepareTally {
    pub promised: ReplicaMask,
    pub refused: ReplicaMask,
    /// Those whose stores do not take the promise, an object, or anything.
    pub declined: ReplicaMask,
    pub no_objects: ReplicaMask,
    pub no_writes: ReplicaMask,
    /// The highest ballot that was accepted, its value, and what led to that: of what reads back.
    pub highest: (Ballot, Value, History),
    /// The replicas whose copies do not read back, each with the ballot under which it has accepted at most.
    pub damaged: Vec<(u32, Ballot)>,
    /// The highest of these, its version, and what led to it.
    pub highest_damaged: (Ballot, Version, History),
    pub floor: Ballot,
    /// Whether all have reported that one.
    pub is_mixed: bool,
    /// What the clocks showed of those that have promised, this node's own included, and the latest of the others.
    pub earliest: Option<UnixMs>,
    pub latest_remote: Option<UnixMs>,
    /// Promises with values from the future (rule 23). They do not count, unless there is no quorum without them: so many clocks are
    /// not wrong.
    pub deferred: Vec<PromiseReport>,
    pub counts_all: bool,
}

/// What one replica has promised, and reported with it.
#[derive(Debug)]
pub(super) struct PromiseReport {
    pub index: u32,
    pub is_local: bool,
    /// What it had accepted.
    pub accepted: (Ballot, Value, History),
    pub floor: Ballot,
    /// What its clock showed.
    pub now: UnixMs,
}

/// A value that was offered under a ballot, by what it means for those who wait.
#[derive(Debug, Clone)]
pub(super) struct Proposal {
    pub ballot: Ballot,
    pub results: Vec<(OpId, RegisterOutcome)>,
}

/// What a replica has accepted, as it says to a read.
#[derive(Debug, Clone)]
pub(super) enum ReadResponse {
    /// A value.
    Here(Value),
    /// What the register remembers of an object that does not live in this group.
    NotHome(Ownership),
}

/// A read that asks a quorum (rule 8).
#[derive(Debug)]
pub(super) struct Query {
    pub number: u64,
    pub readers: Vec<OpId>,
    pub set: ReplicaSet,
    /// The replicas that were not asked yet.
    pub skipped: ReplicaMask,
    pub responded: ReplicaMask,
    /// The answers, by their ballots.
    pub responses: Vec<(Ballot, ReadResponse, ReplicaMask)>,
    pub resends: u32,
    pub due: MonotonicUs,
    pub trace: TraceContext,
}

/// All that waits for one object.
#[derive(Debug, Default)]
pub(super) struct ObjectQueue {
    pub round: Option<Box<Round>>,
    pub tasks: VecDeque<QueuedTask>,
    pub query: Option<Query>,
    /// Reads that came after the running query had begun: the next one answers them.
    pub readers: Vec<OpId>,
    /// Reads for which no quorum agreed: the next round answers them.
    pub round_readers: Vec<OpId>,
    /// How often the rounds of these reads have met others.
    pub read_conflicts: u32,
}

impl PendingOp {
    /// Returns the name that the client gave the request.
    pub fn idempotency_key(&self) -> Option<IdempotencyKey> {
        self.trace.idempotency_key
    }
}

impl ObjectQueue {
    /// Tells whether nothing waits.
    pub fn is_idle(&self) -> bool {
        self.round.is_none()
            && self.tasks.is_empty()
            && self.query.is_none()
            && self.readers.is_empty()
            && self.round_readers.is_empty()
    }

    /// Takes the next task, and with a change those that follow it, within limits.
    pub fn next_task(
        &mut self,
        count_max: usize,
        bytes_max: usize,
    ) -> Option<(RoundTask, Vec<OpId>)> {
        let QueuedTask { op, mut task } = self.tasks.pop_front()?;
        if let RoundTask::Changes(changes) = &mut task {
            self.add_changes(changes, count_max, bytes_max);
            return Some((task, Vec::new()));
        }
        Some((task, op.into_iter().collect()))
    }

    /// Adds the changes that are next in the queue.
    pub fn add_changes(
        &mut self,
        changes: &mut Vec<(OpId, Change)>,
        count_max: usize,
        bytes_max: usize,
    ) {
        let mut bytes: usize = changes.iter().map(|(_, change)| change.value_bytes()).sum();
        while let Some(QueuedTask { task: RoundTask::Changes(next), .. }) = self.tasks.front_mut() {
            let more: usize = next.iter().map(|(_, change)| change.value_bytes()).sum();
            if changes.len() + next.len() > count_max || bytes + more > bytes_max {
                return;
            }
            bytes += more;
            changes.append(next);
            self.tasks.pop_front();
        }
    }

    /// Forgets a request that has ended.
    pub fn forget(&mut self, op: OpId) {
        self.tasks.retain_mut(|waiting| match &mut waiting.task {
            RoundTask::Changes(changes) => {
                changes.retain(|(held, _)| *held != op);
                !changes.is_empty()
            }
            _ => waiting.op != Some(op),
        });
        self.readers.retain(|held| *held != op);
        self.round_readers.retain(|held| *held != op);
        if let Some(query) = &mut self.query {
            query.readers.retain(|held| *held != op);
        }
        if let Some(round) = &mut self.round {
            round.forget(op);
        }
    }
}

impl Round {
    /// Makes a round that has not begun.
    pub fn new(task: RoundTask, ops: Vec<OpId>, set: ReplicaSet) -> Self {
        Self {
            task,
            ops,
            readers: Vec::new(),
            ballot: Ballot::NONE,
            set,
            phase: RoundPhase::Parked,
            base: None,
            skipped: ReplicaMask::default(),
            sent_full_value: ReplicaMask::default(),
            proposals: Vec::new(),
            is_expiry_checked: false,
            quorum_since: None,
            tries: 0,
            started_at: MonotonicUs(0),
            resends: 0,
            due: MonotonicUs(0),
            timer_at: None,
            trace: TraceContext::default(),
            decline_reason: String::new(),
        }
    }

    /// Returns what its first phase asks.
    pub fn prepare_request(&self, id: &ObjectId) -> PaxosMessage {
        let held = self.base.as_ref().map_or(Ballot::NONE, |base| base.ballot);
        PaxosMessage::Prepare { id: id.clone(), ballot: self.ballot, held }
    }

    /// Stops it until it begins again. What was offered stays in mind.
    pub fn park(&mut self) {
        self.phase = RoundPhase::Parked;
        self.base = None;
    }

    /// Stops it for this epoch. It begins again in the next one.
    pub fn leave_epoch(&mut self) {
        self.park();
        self.timer_at = None;
        self.quorum_since = None;
    }

    /// Adds its effect to the past of its value.
    pub fn record_effect(&self, history: &mut History) {
        if matches!(self.task, RoundTask::Changes(_)) {
            history.add(self.ballot);
        }
    }

    /// Tells whether it is for all replicas rather than for a quorum.
    pub fn needs_all_replicas(&self) -> bool {
        matches!(self.task, RoundTask::PurgeTombstone(_) | RoundTask::Repair)
    }

    /// Tells whether anybody still waits for it.
    pub fn is_wanted(&self) -> bool {
        match &self.task {
            RoundTask::Rescan => true,
            RoundTask::Changes(changes) => !changes.is_empty() || !self.readers.is_empty(),
            _ => !self.ops.is_empty() || !self.readers.is_empty(),
        }
    }

    fn forget(&mut self, op: OpId) {
        if let RoundTask::Changes(changes) = &mut self.task {
            changes.retain(|(held, _)| *held != op);
        }
        self.ops.retain(|held| *held != op);
        self.readers.retain(|held| *held != op);
    }

    /// Returns the places that have answered, and those that have refused.
    pub fn responses(&self) -> (ReplicaMask, ReplicaMask) {
        match &self.phase {
            RoundPhase::Parked => (ReplicaMask::default(), ReplicaMask::default()),
            RoundPhase::Prepare(found) => (found.promised, found.refused),
            RoundPhase::Accept { accepted, refused, .. } => (*accepted, *refused),
        }
    }
}

impl PrepareTally {
    /// Returns the replicas that are known to have nothing newer than what was found.
    fn seen(&self) -> ReplicaMask {
        let is_newer = |(_, accepted): &&(u32, Ballot)| *accepted > self.highest.0;
        let newer = self.damaged.iter().filter(is_newer);
        let newer = newer.fold(ReplicaMask::default(), |mask, (index, _)| mask.with(*index));
        self.promised.without(newer)
    }

    /// Tells whether something may have been decided that is newer than what was found: it was on copies that do not read back, and
    /// on replicas that have not answered (rule 13). `epoch` is that of the round.
    pub fn may_miss_decided(&self, set: &ReplicaSet, epoch: u64) -> bool {
        let (highest, ..) = &self.highest;
        let is_recent = *highest != Ballot::NONE && highest.epoch == epoch;
        !self.damaged.is_empty() && set.may_have_decided_without(self.seen(), is_recent)
    }

    /// Tells whether the first phase has heard enough. Once all have answered, nobody is left to wait for.
    pub fn has_quorum(&self, set: &ReplicaSet, epoch: u64, damage_counts: bool) -> bool {
        set.is_read_quorum(self.promised)
            && (damage_counts || !self.may_miss_decided(set, epoch) || set.has_all(self.promised))
    }

    /// Returns the places whose stores would not take a value.
    pub fn unwritable(&self, value: &Value) -> ReplicaMask {
        match value {
            Value::Live(_) => self.no_objects.union(self.no_writes),
            _ => self.no_writes,
        }
    }

    /// Tells whether a replica's report is here.
    pub fn has(&self, index: u32) -> bool {
        self.promised.contains(index)
            || self.deferred.iter().any(|promised| promised.index == index)
    }

    /// Puts a report from the future aside, or takes it with all others if there is no quorum without them.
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

    /// Takes one replica's report.
    pub fn add(&mut self, promised: PromiseReport) {
        let PromiseReport { index, is_local, accepted: (accepted, value, history), floor, now } =
            promised;
        self.earliest = Some(self.earliest.map_or(now, |earliest| earliest.min(now)));
        self.latest_remote = self.latest_remote.max((!is_local).then_some(now));
        let is_first = self.promised == ReplicaMask::default();
        self.promised = self.promised.with(index);
        self.floor = self.floor.max(floor);
        if let Value::Damaged(version) = value {
            // Whatever the round finds is written back to it.
            self.is_mixed = true;
            self.damaged.push((index, accepted));
            if accepted > self.highest_damaged.0 {
                self.highest_damaged = (accepted, version, history);
            }
            return;
        }
        if !is_first && accepted != self.highest.0 {
            self.is_mixed = true;
        }
        if accepted > self.highest.0 {
            self.highest = (accepted, value, history);
        }
    }
}
