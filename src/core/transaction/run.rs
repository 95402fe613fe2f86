//! One transaction at its coordinator: attempts that lock, commit and clean up, until one is decided
//! (transaction rules 2 to 4, 9 and 11).

use std::collections::BTreeMap;

use super::{
    Committed, LockRequest, LockRole, Operation, OperationOutput, OperationRefusal, Priority,
    RefusalCause, SecondaryLocks, StepError, StepOutcome, TRANSACTION_BYTES_MAX, TransactionEffect,
    TransactionError, TransactionFailure, TransactionId, TransactionStep, WaitOutcome,
    cleanup::Cleanup,
    job::{JobContext, JobEnd, JobInput, JobRequest, step_outcome},
    wait::{Purpose, Wait},
};
use crate::{
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::IdempotencyKey,
    },
    register::{OpId, RegisterOutcome, error::ReplicationError},
};

#[derive(Debug)]
pub(super) struct Run {
    /// The caller, until it has its response.
    caller: Option<OpId>,
    key: Option<IdempotencyKey>,
    priority: Priority,
    since: MonotonicUs,
    /// The primary first. A request's tag is its object's index.
    objects: Vec<Participant>,
    phase: Phase,
    /// The name of the current attempt, once it has locked the primary.
    transaction: Option<TransactionId>,
    /// Whether a commit is in flight, and whether an earlier one has an unknown outcome.
    is_commit_in_flight: bool,
    may_have_committed: bool,
    /// The failure that has ended the current attempt.
    failure: Option<TransactionFailure>,
    has_waited: bool,
    tries: u32,
}

#[derive(Debug)]
struct Participant {
    id: ObjectId,
    /// Its operations, and their indexes in the transaction.
    operations: Vec<Operation>,
    indexes: Vec<usize>,
    lock: LockState,
}

#[derive(Debug, Default, PartialEq)]
enum LockState {
    #[default]
    Free,
    InFlight,
    /// The request got no response.
    Unknown,
    Held(Version, Vec<OperationOutput>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Before an attempt.
    Idle,
    Lock,
    /// The attempt is given up, and waits for the locks in flight.
    Drain,
    Commit,
    Abort,
    Release,
    Apply,
}

impl Participant {
    /// Returns whether the transaction leaves a value in the object.
    fn is_stored(&self) -> bool {
        let last = self.operations.iter().rev().find_map(Operation::change);
        last.is_some_and(|change| !change.is_delete())
    }

    fn is_written(&self) -> bool {
        self.operations.iter().any(|operation| operation.change().is_some())
    }

    fn outputs(&self) -> impl Iterator<Item = (usize, &OperationOutput)> {
        let outputs = match &self.lock {
            LockState::Held(_, outputs) => &outputs[..],
            _ => &[],
        };
        self.indexes.iter().copied().zip(outputs)
    }

    fn unavailable(&self, error: StepError) -> TransactionFailure {
        let index = self.indexes.first().copied().unwrap_or_default();
        TransactionFailure::Unavailable { index, id: self.id.clone(), error }
    }

    fn refused(
        &self,
        OperationRefusal { index, current, cause }: OperationRefusal,
    ) -> TransactionFailure {
        let index = self.indexes.get(index).copied().unwrap_or_default();
        TransactionFailure::Refused { index, id: self.id.clone(), current, cause }
    }
}

impl Run {
    pub fn new(
        op: OpId,
        operations: Vec<(ObjectId, Operation)>,
        key: Option<IdempotencyKey>,
        priority: Priority,
    ) -> Self {
        let mut by_id = BTreeMap::<ObjectId, (Vec<usize>, Vec<Operation>)>::new();
        for (index, (id, operation)) in operations.into_iter().enumerate() {
            by_id.entry(id).or_default().extend([(index, operation)]);
        }
        let participant = |(id, (indexes, operations))| Participant {
            id,
            operations,
            indexes,
            lock: LockState::Free,
        };
        let mut objects: Vec<_> = by_id.into_iter().map(participant).collect();
        // A tombstone would take the idempotency records with it when it is purged.
        objects.sort_by_key(|object| !object.is_stored());
        Self {
            caller: Some(op),
            key: key.filter(|_| objects.iter().any(Participant::is_written)),
            priority,
            since: MonotonicUs(0),
            objects,
            phase: Phase::Idle,
            transaction: None,
            is_commit_in_flight: false,
            may_have_committed: false,
            failure: None,
            has_waited: false,
            tries: 0,
        }
    }

    pub fn ids(&self) -> Vec<ObjectId> {
        self.objects.iter().map(|object| object.id.clone()).collect()
    }

    /// Returns whether it is competing with others for its primary.
    pub fn is_contending(&self) -> bool {
        self.has_waited && self.transaction.is_none()
    }

    /// Returns whether the job has ended.
    pub fn step(&mut self, cx: &mut JobContext<'_>, tag: usize, input: JobInput) -> bool {
        match (input, self.phase) {
            (JobInput::Deadline, _) => self.on_deadline(cx),
            (JobInput::Start, _) => {
                self.since = cx.now.monotonic;
                self.begin_attempt(cx);
            }
            (JobInput::Elapsed, Phase::Idle) => self.begin_attempt(cx),
            (JobInput::Elapsed, Phase::Commit) => self.commit(cx),
            (JobInput::Elapsed, Phase::Abort) => self.abort(cx),
            (JobInput::Executed(result), Phase::Lock | Phase::Drain) => {
                self.on_lock(cx, tag, result)
            }
            (JobInput::Executed(result), Phase::Commit) => self.on_commit(cx, step_outcome(result)),
            (JobInput::Executed(result), Phase::Abort) => self.on_abort(cx, step_outcome(result)),
            (JobInput::Ended(JobEnd::Waited(outcome)), Phase::Lock) => match outcome {
                WaitOutcome::Failed(StepError::Replication(ReplicationError::Locked)) => {
                    self.give_up(cx, Some(TransactionFailure::Whole(TransactionError::Contended)))
                }
                WaitOutcome::Failed(error) => {
                    self.give_up(cx, self.objects.get(tag).map(|it| it.unavailable(error)))
                }
                WaitOutcome::Retry | WaitOutcome::Read(_) => self.lock(cx, tag),
            },
            (JobInput::Ended(JobEnd::Done), Phase::Release) => self.end_attempt(cx),
            (JobInput::Ended(JobEnd::Done), Phase::Apply) => self.phase = Phase::Idle,
            _ => {}
        }
        self.phase == Phase::Idle && self.caller.is_none()
    }

    fn respond(&mut self, cx: &mut JobContext<'_>, result: Result<Committed, TransactionFailure>) {
        let Some(op) = self.caller.take() else { return };
        *match &result {
            Ok(_) => &mut cx.stats.commits,
            Err(TransactionFailure::Refused { .. }) => &mut cx.stats.refusals,
            Err(_) => &mut cx.stats.failures,
        } += 1;
        cx.out.push(TransactionEffect::Complete { op, result });
    }

    /// Responds at the deadline. The attempt goes on to remove its intents.
    fn on_deadline(&mut self, cx: &mut JobContext<'_>) {
        let failure = match self.failure.take() {
            _ if self.is_outcome_unknown(cx) => {
                TransactionFailure::Whole(TransactionError::Unknown)
            }
            Some(failure @ TransactionFailure::Unavailable { .. }) => failure,
            _ => TransactionFailure::Whole(TransactionError::Contended),
        };
        self.respond(cx, Err(failure));
        if self.phase == Phase::Lock {
            self.give_up(cx, None);
        }
    }

    /// Returns whether a step without a response may have changed the objects (transaction rule 9).
    fn is_outcome_unknown(&self, cx: &JobContext<'_>) -> bool {
        let is_only_in_flight =
            matches!(&self.objects[..], [only] if only.lock == LockState::InFlight);
        (self.may_have_committed || self.is_commit_in_flight || is_only_in_flight)
            && self.writes()
            && !cx.options.faults().unknown_reported_as_aborted
    }

    fn writes(&self) -> bool {
        self.objects.iter().any(Participant::is_written)
    }

    fn begin_attempt(&mut self, cx: &mut JobContext<'_>) {
        (self.phase, self.failure) = (Phase::Lock, None);
        self.lock(cx, 0);
    }

    fn lock(&mut self, cx: &mut JobContext<'_>, tag: usize) {
        let role = match &self.transaction {
            Some(transaction) => LockRole::Secondary(transaction.clone()),
            None if self.objects.len() == 1 => LockRole::Only(self.key),
            None => LockRole::Primary(self.key),
        };
        let Some(object) = self.objects.get_mut(tag) else { return };
        object.lock = LockState::InFlight;
        let (priority, operations) = (self.priority, object.operations.clone());
        let request = LockRequest { role, priority, operations, last_delete: None };
        cx.execute(tag, &object.id, TransactionStep::Lock(request));
    }

    fn on_lock(
        &mut self,
        cx: &mut JobContext<'_>,
        tag: usize,
        result: Result<RegisterOutcome, StepError>,
    ) {
        let is_final = self.objects.len() == 1 && self.writes();
        let Some(object) = self.objects.get_mut(tag) else { return };
        object.lock = LockState::Free;
        if result == Ok(RegisterOutcome::Blocked) {
            if self.phase == Phase::Drain {
                return self.give_up(cx, None);
            }
            let since = self.since.plus_us(if tag == 0 { cx.options.grace_us } else { 0 });
            let wait = Wait::job(object.id.clone(), Purpose::Lock(self.priority), since, None);
            cx.stats.waits += 1;
            self.has_waited = true;
            return cx.request(tag, JobRequest::Start(wait));
        }
        let (outputs, is_replayed) = match step_outcome(result) {
            Ok(StepOutcome::Acquired { transaction, lock, outputs })
                if outputs.len() == object.operations.len() =>
            {
                object.lock = LockState::Held(lock, outputs);
                self.transaction.get_or_insert(transaction);
                return self.on_acquired(cx, tag);
            }
            Ok(StepOutcome::Executed(outputs)) => (outputs, false),
            Ok(StepOutcome::Replayed(outputs)) => (outputs, true),
            Ok(StepOutcome::Refused(refusal)) => {
                let failure = object.refused(refusal);
                return self.give_up(cx, Some(failure));
            }
            Err(error) if error != StepError::UNKNOWN => {
                let failure = object.unavailable(error);
                return self.give_up(cx, Some(failure));
            }
            _ => {
                object.lock = LockState::Unknown;
                let unknown = TransactionFailure::Whole(TransactionError::Unknown);
                return self.give_up(cx, is_final.then_some(unknown));
            }
        };
        self.respond(cx, Ok(Committed { outputs, is_replayed }));
        self.give_up(cx, None);
    }

    fn on_acquired(&mut self, cx: &mut JobContext<'_>, tag: usize) {
        let len_bytes =
            self.objects.iter().flat_map(Participant::outputs).map(|it| it.1.value_bytes()).sum();
        if len_bytes > TRANSACTION_BYTES_MAX {
            let cause = RefusalCause::TooLarge { len_bytes };
            let refusal = OperationRefusal { index: 0, current: None, cause };
            self.give_up(cx, self.objects.get(tag).map(|object| object.refused(refusal)));
        } else if self.phase == Phase::Drain {
            self.give_up(cx, None);
        } else if tag == 0 {
            (1..self.objects.len()).for_each(|tag| self.lock(cx, tag));
        } else if self.objects.iter().all(|object| matches!(object.lock, LockState::Held(..))) {
            self.commit(cx);
        }
    }

    /// Ends the attempt without a commit. Without a failure, another one follows.
    fn give_up(&mut self, cx: &mut JobContext<'_>, failure: Option<TransactionFailure>) {
        (self.phase, self.failure) = (Phase::Drain, self.failure.take().or(failure));
        // A secondary's refusal waits for the abort: a repeat of this request may have taken the
        // primary and committed.
        let is_final = self.transaction.is_none() || self.key.is_none();
        let is_final = is_final || cx.options.faults().refuses_without_abort;
        let is_due = |it: &mut _| is_final || !matches!(it, TransactionFailure::Refused { .. });
        if let Some(failure) = self.failure.take_if(is_due) {
            self.respond(cx, Err(failure));
        }
        if self.objects.iter().all(|object| object.lock != LockState::InFlight) {
            cx.forgets_requests = true;
            self.abort(cx);
        }
    }

    fn outputs(&self) -> Vec<OperationOutput> {
        let by_index: BTreeMap<_, _> = self.objects.iter().flat_map(Participant::outputs).collect();
        by_index.into_values().cloned().collect()
    }

    fn secondary_locks(&self) -> SecondaryLocks {
        let lock = |object: &Participant| match object.lock {
            LockState::Held(lock, _) => Some((object.id.clone(), lock)),
            _ => None,
        };
        self.objects.iter().skip(1).filter_map(lock).collect()
    }

    fn commit(&mut self, cx: &mut JobContext<'_>) {
        let Some(transaction) = self.transaction.as_ref().filter(|_| self.caller.is_some()) else {
            return self.abort(cx);
        };
        let records = self.key.map(|key| {
            self.outputs().iter().enumerate().map(|(index, it)| it.record(key, index)).collect()
        });
        let (lock, secondaries) = (transaction.lock, self.secondary_locks());
        let step =
            TransactionStep::Commit { lock, secondaries, records: records.unwrap_or_default() };
        cx.execute(0, &transaction.primary, step);
        (self.phase, self.is_commit_in_flight) = (Phase::Commit, true);
    }

    fn on_commit(&mut self, cx: &mut JobContext<'_>, outcome: Result<StepOutcome, StepError>) {
        self.is_commit_in_flight = false;
        match outcome {
            Ok(StepOutcome::Committed(_)) => self.apply(cx),
            Ok(StepOutcome::Missing) => {
                // After an earlier commit, the transaction may be finished rather than aborted.
                if self.is_outcome_unknown(cx) {
                    self.respond(cx, Err(TransactionFailure::Whole(TransactionError::Unknown)));
                }
                self.release(cx);
            }
            Err(error) if error != StepError::UNKNOWN => {
                self.failure = self.objects.first().map(|primary| primary.unavailable(error));
                cx.back_off(&mut self.tries);
            }
            _ => {
                self.may_have_committed = true;
                cx.back_off(&mut self.tries);
            }
        }
    }

    fn apply(&mut self, cx: &mut JobContext<'_>) {
        let Some(transaction) = self.transaction.clone() else { return };
        self.respond(cx, Ok(Committed { outputs: self.outputs(), is_replayed: false }));
        cx.request(0, JobRequest::Start(Cleanup::apply(transaction, self.secondary_locks())));
        self.phase = Phase::Apply;
    }

    fn abort(&mut self, cx: &mut JobContext<'_>) {
        let Some(transaction) = &self.transaction else { return self.end_attempt(cx) };
        cx.execute(0, &transaction.primary, TransactionStep::Abort { lock: transaction.lock });
        self.phase = Phase::Abort;
    }

    fn on_abort(&mut self, cx: &mut JobContext<'_>, outcome: Result<StepOutcome, StepError>) {
        match outcome {
            Ok(StepOutcome::Committed(_)) => self.apply(cx),
            Ok(StepOutcome::Removed) => {
                if let Some(refusal) = self.failure.take() {
                    self.respond(cx, Err(refusal));
                }
                self.release(cx);
            }
            Ok(StepOutcome::Missing) => self.release(cx),
            _ if self.caller.is_some() => cx.back_off(&mut self.tries),
            _ => self.end_attempt(cx),
        }
    }

    fn release(&mut self, cx: &mut JobContext<'_>) {
        let Some(transaction) = self.transaction.clone() else { return };
        let locked = self.objects.iter().skip(1).filter(|object| object.lock != LockState::Free);
        let ids = locked.map(|object| object.id.clone()).collect();
        cx.request(0, JobRequest::Start(Cleanup::release(transaction, ids)));
        self.phase = Phase::Release;
    }

    fn end_attempt(&mut self, cx: &mut JobContext<'_>) {
        self.objects.iter_mut().for_each(|object| object.lock = LockState::Free);
        (self.phase, self.transaction, self.may_have_committed) = (Phase::Idle, None, false);
        if self.caller.is_some() {
            cx.stats.aborts += 1;
            cx.back_off(&mut self.tries);
        }
    }
}
