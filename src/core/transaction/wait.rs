//! Deals with another transaction's intent on one object: reads through it, waits for it, or resolves
//! it (transaction rules 7, 8, 10 and 13).
//!
//! It polls with quorum reads, which do not compete with the rounds of that transaction.

use super::{
    LockedObject, Priority, SecondaryLocks, StepError, StepOutcome, TransactionStep, WaitOutcome,
    cleanup::Cleanup,
    job::{Job, JobContext, JobInput, JobRequest, step_outcome},
};
use crate::{
    home::group_message::ObjectOp,
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    register::{RegisterOutcome, Value, error::ReplicationError},
};

#[derive(Debug)]
pub(super) struct Wait {
    id: ObjectId,
    purpose: Purpose,
    /// The time from which the operation's patience counts.
    since: MonotonicUs,
    /// The intent last seen, and since when.
    found: Option<(Box<LockedObject>, MonotonicUs)>,
    stage: Stage,
    tries: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Find the value that counts.
    Read,
    /// Wait until the object is unlocked.
    Write(Priority),
    /// Wait until the object is unlocked, or a lock would take it over.
    Lock(Priority),
    /// Wait until the intent with this lock number is gone.
    Sweep(Version),
}

/// The request in flight.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Poll,
    ReadPrimary,
    Abort,
    Save,
    Release,
}

/// A transaction's state at its primary.
enum Decision {
    Pending,
    Committed(SecondaryLocks),
    /// Aborted, or committed and finished.
    Gone,
}

impl Wait {
    pub fn job(
        id: ObjectId,
        purpose: Purpose,
        since: MonotonicUs,
        found: Option<Box<LockedObject>>,
    ) -> Job {
        let found = found.map(|found| (found, since));
        Job::Wait(Box::new(Self { id, purpose, since, found, stage: Stage::Poll, tries: 0 }))
    }

    pub fn step(&mut self, cx: &mut JobContext<'_>, input: JobInput) -> Option<WaitOutcome> {
        match (input, self.stage) {
            (JobInput::Start, _) if self.purpose == Purpose::Read => self.read(cx),
            (JobInput::Deadline, _) => {
                Some(WaitOutcome::Failed(StepError::Replication(ReplicationError::Locked)))
            }
            (JobInput::Elapsed, _) => self.read_object(cx, Stage::Poll, self.id.clone()),
            (JobInput::Executed(result), Stage::Poll) => match intent_of(result) {
                Ok(Some(found)) => self.on_polled(cx, found),
                Ok(None) => Some(WaitOutcome::Retry),
                Err(error) => Some(WaitOutcome::Failed(error)),
            },
            (JobInput::Executed(result), Stage::ReadPrimary) => {
                let decision = intent_of(result).map(|primary| self.decision(primary.as_deref()));
                self.on_decision(cx, decision)
            }
            (JobInput::Executed(result), Stage::Abort) => {
                let outcome = step_outcome(result);
                cx.stats.recoveries += u64::from(outcome == Ok(StepOutcome::Removed));
                let decision = outcome.and_then(|outcome| match outcome {
                    StepOutcome::Committed(locks) => Ok(Decision::Committed(locks)),
                    StepOutcome::Removed | StepOutcome::Missing => Ok(Decision::Gone),
                    _ => Err(StepError::UNKNOWN),
                });
                self.on_decision(cx, decision)
            }
            (JobInput::Executed(result), _) => match step_outcome(result) {
                Ok(_) => Some(WaitOutcome::Retry),
                Err(error) => self.on_error(cx, error),
            },
            (JobInput::Saved(true), _) => self.release(cx),
            (JobInput::Start | JobInput::Saved(false) | JobInput::Ended(_), _) => self.sleep(cx),
        }
    }

    fn locked(&self) -> Option<&LockedObject> {
        self.found.as_ref().map(|(locked, _)| &**locked)
    }

    fn sleep(&mut self, cx: &mut JobContext<'_>) -> Option<WaitOutcome> {
        cx.back_off(&mut self.tries);
        None
    }

    fn read_object(
        &mut self,
        cx: &mut JobContext<'_>,
        stage: Stage,
        id: ObjectId,
    ) -> Option<WaitOutcome> {
        self.stage = stage;
        cx.request(0, JobRequest::Execute(id, ObjectOp::Read));
        None
    }

    /// Starts a read: an intent without a value does not matter to it.
    fn read(&mut self, cx: &mut JobContext<'_>) -> Option<WaitOutcome> {
        let LockedObject { value, intent } = self.locked()?;
        if intent.next.is_none() || cx.options.faults().reader_ignores_intent {
            return Some(read_outcome(value.clone()));
        }
        self.ask_primary(cx)
    }

    fn on_polled(
        &mut self,
        cx: &mut JobContext<'_>,
        found: Box<LockedObject>,
    ) -> Option<WaitOutcome> {
        let (now, lock, holder) = (cx.now.monotonic, found.intent.lock, found.intent.priority);
        let same = self.found.take().filter(|(before, _)| before.intent.lock == lock);
        self.found = Some((found, same.map_or(now, |(_, met_at)| met_at)));
        let is_older = match self.purpose {
            Purpose::Sweep(wanted) if wanted != lock => return Some(WaitOutcome::Retry),
            Purpose::Read => return self.read(cx),
            // An equal one is an earlier attempt of the same transaction.
            Purpose::Write(priority) | Purpose::Lock(priority) => priority <= holder,
            Purpose::Sweep(_) => false,
        };
        if now.since(self.since) < cx.options.patience_us {
            return self.sleep(cx);
        }
        let is_overdue = self.is_overdue(cx);
        if is_overdue && cx.options.faults().roll_back_on_timeout && !self.is_primary() {
            return self.release(cx);
        }
        let LockedObject { value, intent } = self.locked()?;
        if let Purpose::Lock(priority) = self.purpose
            && intent.yields_to(priority, (&self.id, value), cx.now.wall)
        {
            return Some(WaitOutcome::Retry);
        }
        if intent.committed.is_some() || !(is_older || is_overdue) {
            return self.ask_primary(cx);
        }
        let transaction = &intent.transaction;
        cx.execute(0, &transaction.primary, TransactionStep::Abort { lock: transaction.lock });
        self.stage = Stage::Abort;
        None
    }

    /// Returns for how long the same intent has been there.
    fn intent_age_us(&self, cx: &JobContext<'_>) -> u64 {
        self.found.as_ref().map_or(0, |(_, met_at)| cx.now.monotonic.since(*met_at))
    }

    fn is_overdue(&self, cx: &JobContext<'_>) -> bool {
        self.intent_age_us(cx) >= cx.options.intent_timeout_us
    }

    fn is_primary(&self) -> bool {
        self.locked().is_some_and(|locked| locked.intent.transaction.primary == self.id)
    }

    fn ask_primary(&mut self, cx: &mut JobContext<'_>) -> Option<WaitOutcome> {
        if self.is_primary() {
            return self.on_decision(cx, Ok(self.decision(self.locked())));
        }
        let primary = self.locked()?.intent.transaction.primary.clone();
        self.read_object(cx, Stage::ReadPrimary, primary)
    }

    /// Interprets the intent that the primary has.
    fn decision(&self, primary: Option<&LockedObject>) -> Decision {
        let transaction = self.locked().map(|locked| &locked.intent.transaction);
        match primary.map(|it| &it.intent).filter(|it| Some(&it.transaction) == transaction) {
            None => Decision::Gone,
            Some(intent) => intent.committed.clone().map_or(Decision::Pending, Decision::Committed),
        }
    }

    fn on_decision(
        &mut self,
        cx: &mut JobContext<'_>,
        decision: Result<Decision, StepError>,
    ) -> Option<WaitOutcome> {
        let (locked, is_read) = (self.locked()?, self.purpose == Purpose::Read);
        let LockedObject { value, intent } = locked;
        match decision {
            Err(error) => self.on_error(cx, error),
            Ok(Decision::Pending) if is_read => Some(read_outcome(value.clone())),
            Ok(Decision::Pending) => self.sleep(cx),
            Ok(Decision::Committed(locks)) => {
                let is_listed =
                    self.is_primary() || locks.contains(&(self.id.clone(), intent.lock));
                let counts = if is_listed { intent.applied_to(value) } else { value.clone() };
                // Only a round on the applied value decides whether it has expired.
                let is_expired = counts.object().is_some_and(|it| it.is_expired(cx.now.wall));
                if is_read && !is_expired {
                    return Some(read_outcome(counts));
                }
                if self.intent_age_us(cx) >= cx.options.grace_us {
                    let finish = Cleanup::apply(intent.transaction.clone(), locks);
                    cx.request(0, JobRequest::Detach(finish));
                }
                self.sleep(cx)
            }
            Ok(Decision::Gone) if self.is_primary() => Some(WaitOutcome::Retry),
            Ok(Decision::Gone) if is_read && cx.options.faults().reader_trusts_missing_primary => {
                Some(read_outcome(value.clone()))
            }
            Ok(Decision::Gone)
                if intent.next.is_some() && cx.env.is_lost(&intent.transaction.group) =>
            {
                cx.request(
                    0,
                    JobRequest::SaveRolledBack(self.id.clone(), Box::new(locked.clone())),
                );
                self.stage = Stage::Save;
                None
            }
            Ok(Decision::Gone) => self.release(cx),
        }
    }

    fn release(&mut self, cx: &mut JobContext<'_>) -> Option<WaitOutcome> {
        let transaction = self.locked()?.intent.transaction.clone();
        cx.execute(0, &self.id, TransactionStep::Release { transaction });
        self.stage = Stage::Release;
        None
    }

    /// Handles a failed round. The intent's coordinator may have more luck, until the intent is
    /// overdue.
    fn on_error(&mut self, cx: &mut JobContext<'_>, error: StepError) -> Option<WaitOutcome> {
        match error {
            error if error != StepError::UNKNOWN && self.is_overdue(cx) => {
                Some(WaitOutcome::Failed(error))
            }
            _ => self.sleep(cx),
        }
    }
}

fn read_outcome(value: Value) -> WaitOutcome {
    match value.is_readable() {
        true => WaitOutcome::Read(value.object().cloned()),
        false => WaitOutcome::Failed(StepError::Replication(ReplicationError::Unrecoverable)),
    }
}

/// Extracts the intent that a safe read has found.
fn intent_of(
    result: Result<RegisterOutcome, StepError>,
) -> Result<Option<Box<LockedObject>>, StepError> {
    match result.and_then(|outcome| match outcome {
        RegisterOutcome::Locked(locked) => Ok(Some(locked)),
        RegisterOutcome::Read(_) | RegisterOutcome::Unrecoverable => Ok(None),
        other => Err(StepError::Replication(other.into_error())),
    }) {
        // A read changes nothing.
        Err(error) if error == StepError::UNKNOWN => {
            Err(StepError::Replication(ReplicationError::NoAgreement))
        }
        found => found,
    }
}
