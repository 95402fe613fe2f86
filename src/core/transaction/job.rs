//! Jobs: the coordinator's concurrent tasks. A job makes requests, each with a tag of its choice, and
//! gets one input for each.

use super::{
    LockedObject, StepError, StepOutcome, TransactionEffect, TransactionEnv, TransactionOptions,
    TransactionStats, TransactionStep, WaitOutcome, cleanup::Cleanup, run::Run, wait::Wait,
};
use crate::{
    home::group_message::ObjectOp,
    model::{
        backoff,
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    register::RegisterOutcome,
    state_machine::Now,
};

#[derive(Debug)]
pub(super) enum Job {
    Run(Box<Run>),
    Wait(Box<Wait>),
    Cleanup(Box<Cleanup>),
}

#[derive(Debug)]
pub(super) enum JobRequest {
    Execute(ObjectId, ObjectOp),
    SleepUntil(MonotonicUs),
    SaveRolledBack(ObjectId, Box<LockedObject>),
    /// Starts a job, whose end is the input.
    Start(Job),
    /// Starts a job, and takes no input for it.
    Detach(Job),
}

#[derive(Debug)]
pub(super) enum JobInput {
    Start,
    /// The deadline has passed. Rounds in flight still complete.
    Deadline,
    Executed(Result<RegisterOutcome, StepError>),
    Elapsed,
    Saved(bool),
    Ended(JobEnd),
}

#[derive(Debug)]
pub(super) enum JobEnd {
    Done,
    Waited(WaitOutcome),
}

/// What one step of a job may use.
pub(super) struct JobContext<'a> {
    pub now: Now,
    pub options: &'a TransactionOptions,
    pub env: &'a dyn TransactionEnv,
    pub stats: &'a mut TransactionStats,
    pub out: &'a mut Vec<TransactionEffect>,
    pub requests: Vec<(usize, JobRequest)>,
    /// Whether the inputs for the requests of earlier steps are to be dropped.
    pub forgets_requests: bool,
}

impl JobContext<'_> {
    pub fn request(&mut self, tag: usize, request: JobRequest) {
        self.requests.push((tag, request));
    }

    pub fn execute(&mut self, tag: usize, id: &ObjectId, step: TransactionStep) {
        self.request(tag, JobRequest::Execute(id.clone(), ObjectOp::Transaction(Box::new(step))));
    }

    /// Sleeps for an exponential backoff, of which half is jitter.
    pub fn back_off(&mut self, tries: &mut u32) {
        let TransactionOptions { backoff_us, backoff_max_us, .. } = *self.options;
        let half = backoff::exponential(backoff_us, *tries, backoff_max_us).div_ceil(2).max(1);
        *tries = tries.saturating_add(1);
        let due = self.now.monotonic.plus_us(half + self.now.entropy % half);
        self.request(0, JobRequest::SleepUntil(due));
    }
}

impl Job {
    /// Returns the primary and the lock number of the transaction that the job applies, if any.
    pub fn applied(&self) -> Option<(ObjectId, Version)> {
        let Self::Cleanup(cleanup) = self else { return None };
        cleanup.committed().map(|transaction| (transaction.primary.clone(), transaction.lock))
    }

    /// Handles an input. Returns the job's end, if it has ended.
    pub fn step(&mut self, cx: &mut JobContext<'_>, tag: usize, input: JobInput) -> Option<JobEnd> {
        match self {
            Self::Run(run) => run.step(cx, tag, input).then_some(JobEnd::Done),
            Self::Wait(wait) => wait.step(cx, input).map(JobEnd::Waited),
            Self::Cleanup(cleanup) => cleanup.step(cx, input).then_some(JobEnd::Done),
        }
    }
}

/// Extracts the outcome of a transaction's step.
pub(super) fn step_outcome(
    result: Result<RegisterOutcome, StepError>,
) -> Result<StepOutcome, StepError> {
    match result? {
        RegisterOutcome::Step(outcome) => Ok(*outcome),
        other => Err(StepError::Replication(other.into_error())),
    }
}
