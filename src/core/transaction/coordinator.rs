//! The transaction coordinator: schedules this node's jobs, and delivers their inputs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    Priority, StepError, TransactionEffect, TransactionEnv, TransactionError, TransactionEvent,
    TransactionFailure, TransactionOptions, TransactionStats, WaitOutcome,
    job::{Job, JobContext, JobEnd, JobInput, JobRequest},
    local_queue::LocalQueue,
    run::Run,
    wait::{Purpose, Wait},
};
use crate::{
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    register::{OpId, error::ReplicationError},
    state_machine::{Now, StateMachine, Ticket},
};

type JobId = u64;

/// State machine that runs a node's transactions, and resolves the intents that its other
/// operations meet. It has no durable state: any other node can take over.
#[derive(Debug, Default)]
pub struct TransactionCoordinator {
    options: TransactionOptions,
    tickets: Ticket,
    last_job: JobId,
    jobs: BTreeMap<JobId, Entry>,
    /// The job and the tag of each request in flight.
    requests: BTreeMap<Ticket, (JobId, usize)>,
    timers: BTreeSet<(MonotonicUs, Timer)>,
    queue: LocalQueue,
    /// The committed transactions that a job is applying, by primary and lock number.
    applying: BTreeSet<(ObjectId, Version)>,
    /// The intents of the previous sweep, and the objects that a job is sweeping.
    swept: BTreeSet<(ObjectId, Version)>,
    sweeping: BTreeSet<ObjectId>,
    inputs: VecDeque<(JobId, usize, JobInput)>,
    stats: TransactionStats,
    out: Vec<TransactionEffect>,
}

#[derive(Debug)]
struct Entry {
    job: Job,
    owner: Owner,
    deadline: MonotonicUs,
    trace: TraceContext,
    /// The inputs for requests up to this one are dropped.
    forgotten: Ticket,
    /// When a running transaction stops holding back later ones.
    yields_at: Option<MonotonicUs>,
}

/// The recipient of a job's end.
#[derive(Debug)]
enum Owner {
    Nobody,
    Caller(OpId),
    Job(Ticket),
    Sweep(ObjectId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Deadline(JobId),
    Yield(JobId),
    Sleep(Ticket),
}

impl StateMachine for TransactionCoordinator {
    type Event = TransactionEvent;
    type Effect = TransactionEffect;
    type Env<'a> = dyn TransactionEnv + 'a;

    fn step(&mut self, now: Now, event: Self::Event, env: &Self::Env<'_>) -> Vec<Self::Effect> {
        let is_full = self.jobs.len() >= self.options.in_flight_max;
        match event {
            TransactionEvent::Begin { op, .. } if is_full => {
                self.stats.failures += 1;
                let result = Err(TransactionFailure::Whole(TransactionError::Busy));
                self.out.push(TransactionEffect::Complete { op, result });
            }
            TransactionEvent::Wait { op, .. } if is_full => {
                let outcome = WaitOutcome::Failed(StepError::Replication(ReplicationError::Busy));
                self.out.push(TransactionEffect::Resume { op, outcome });
            }
            TransactionEvent::Begin { op, operations, key, deadline, trace } => {
                let priority = Priority { started_at: now.wall, tiebreak: now.entropy as u32 };
                let run = Run::new(op, operations, key, priority);
                let ids = run.ids();
                let job = self.add(Job::Run(Box::new(run)), Owner::Nobody, deadline, trace);
                self.stats.in_flight += 1;
                if self.queue.push(job, ids) {
                    self.start_run(now, job);
                }
            }
            TransactionEvent::Wait { op, id, read, priority, since, deadline, trace } => {
                let purpose = if read.is_some() { Purpose::Read } else { Purpose::Write(priority) };
                self.stats.waits += 1;
                self.start(Wait::job(id, purpose, since, read), Owner::Caller(op), deadline, trace);
            }
            TransactionEvent::Sweep { intents } => self.sweep(now, intents),
            TransactionEvent::Executed { ticket, result } => {
                self.deliver(ticket, JobInput::Executed(result))
            }
            TransactionEvent::Saved { ticket, is_durable } => {
                self.deliver(ticket, JobInput::Saved(is_durable))
            }
            TransactionEvent::Tick => {}
        }
        // One input at a time, since each can make a job forget its other requests.
        while !self.inputs.is_empty() || self.fire_timer(now) {
            if let Some((job, tag, input)) = self.inputs.pop_front() {
                self.advance((now, env), job, tag, input);
            }
        }
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        self.timers.first().map(|(due, _)| *due)
    }
}

impl TransactionCoordinator {
    /// Creates a coordinator that continues counting from `stats`.
    pub fn new(options: TransactionOptions, stats: TransactionStats) -> Self {
        Self { options, stats: TransactionStats { in_flight: 0, ..stats }, ..Self::default() }
    }

    pub fn stats(&self) -> TransactionStats {
        self.stats
    }

    /// Returns whether no job is running.
    pub fn is_idle(&self) -> bool {
        self.jobs.is_empty()
    }

    fn add(&mut self, job: Job, owner: Owner, deadline: MonotonicUs, trace: TraceContext) -> JobId {
        self.last_job += 1;
        let entry = Entry { job, owner, deadline, trace, forgotten: Ticket(0), yields_at: None };
        self.jobs.insert(self.last_job, entry);
        self.timers.insert((deadline, Timer::Deadline(self.last_job)));
        self.last_job
    }

    fn start(&mut self, job: Job, owner: Owner, deadline: MonotonicUs, trace: TraceContext) {
        let job = self.add(job, owner, deadline, trace);
        self.inputs.push_back((job, 0, JobInput::Start));
    }

    fn start_run(&mut self, now: Now, job: JobId) {
        self.set_yield_timer(now, job);
        self.inputs.push_back((job, 0, JobInput::Start));
    }

    fn set_yield_timer(&mut self, now: Now, job: JobId) {
        let Some(entry) = self.jobs.get_mut(&job) else { return };
        let yields_at = now.monotonic.plus_us(self.options.intent_timeout_us);
        entry.yields_at = Some(yields_at);
        self.timers.insert((yields_at, Timer::Yield(job)));
    }

    /// Lets the transactions that are queued behind a job start.
    fn dequeue(&mut self, now: Now, job: JobId) {
        self.queue.remove(job).into_iter().for_each(|next| self.start_run(now, next));
    }

    fn sweep(&mut self, now: Now, intents: Vec<(ObjectId, Version)>) {
        let before = std::mem::replace(&mut self.swept, intents.into_iter().collect());
        let stale: Vec<_> = before.intersection(&self.swept).cloned().collect();
        let deadline = now.monotonic.plus_us(self.options.background_timeout_us);
        for (id, lock) in stale {
            if self.jobs.len() < self.options.in_flight_max && self.sweeping.insert(id.clone()) {
                let wait = Wait::job(id.clone(), Purpose::Sweep(lock), now.monotonic, None);
                self.start(wait, Owner::Sweep(id), deadline, TraceContext::default());
            }
        }
    }

    fn deliver(&mut self, ticket: Ticket, input: JobInput) {
        if let Some((job, tag)) = self.requests.remove(&ticket)
            && self.jobs.get(&job).is_some_and(|entry| ticket > entry.forgotten)
        {
            self.inputs.push_back((job, tag, input));
        }
    }

    /// Fires the next timer. Returns `false` if none is due.
    fn fire_timer(&mut self, now: Now) -> bool {
        if self.next_due().is_none_or(|due| due > now.monotonic) {
            return false;
        }
        match self.timers.pop_first() {
            Some((_, Timer::Deadline(job))) => self.inputs.push_back((job, 0, JobInput::Deadline)),
            Some((_, Timer::Yield(job))) => match self.jobs.get(&job).map(|entry| &entry.job) {
                // More competitors would only slow it down.
                Some(Job::Run(run)) if run.is_contending() => self.set_yield_timer(now, job),
                _ => self.dequeue(now, job),
            },
            Some((_, Timer::Sleep(ticket))) => self.deliver(ticket, JobInput::Elapsed),
            None => {}
        }
        true
    }

    fn advance(
        &mut self,
        (now, env): (Now, &dyn TransactionEnv),
        job: JobId,
        tag: usize,
        input: JobInput,
    ) {
        let Some(entry) = self.jobs.get_mut(&job) else { return };
        let mut cx = JobContext {
            now,
            options: &self.options,
            env,
            stats: &mut self.stats,
            out: &mut self.out,
            requests: Vec::new(),
            forgets_requests: false,
        };
        let end = entry.job.step(&mut cx, tag, input);
        if cx.forgets_requests {
            entry.forgotten = self.tickets;
        }
        // A transaction removes its intents even after its deadline.
        let background = now.monotonic.plus_us(self.options.background_timeout_us);
        let deadline = if entry.deadline > now.monotonic { entry.deadline } else { background };
        let trace = entry.trace;
        for (tag, request) in cx.requests {
            let ticket = self.tickets.issue();
            self.requests.insert(ticket, (job, tag));
            self.submit(ticket, request, (deadline, background), trace);
        }
        if let Some(end) = end {
            self.finish(now, job, end);
        }
    }

    fn submit(
        &mut self,
        ticket: Ticket,
        request: JobRequest,
        (deadline, background): (MonotonicUs, MonotonicUs),
        trace: TraceContext,
    ) {
        let (job, owner) = match request {
            JobRequest::Execute(id, operation) => {
                return self.out.push(TransactionEffect::Execute {
                    ticket,
                    id,
                    operation,
                    deadline,
                    trace,
                });
            }
            JobRequest::SaveRolledBack(id, locked) => {
                return self.out.push(TransactionEffect::SaveRolledBack { ticket, id, locked });
            }
            JobRequest::SleepUntil(due) => {
                self.timers.insert((due, Timer::Sleep(ticket)));
                return;
            }
            JobRequest::Start(job) => (job, Owner::Job(ticket)),
            JobRequest::Detach(job) => {
                self.requests.remove(&ticket);
                (job, Owner::Nobody)
            }
        };
        let is_detached = matches!(owner, Owner::Nobody);
        if job.applied().is_some_and(|applied| !self.applying.insert(applied)) && is_detached {
            return;
        }
        self.stats.recoveries += u64::from(is_detached);
        let deadline = if matches!(job, Job::Cleanup(_)) { background } else { deadline };
        self.start(job, owner, deadline, trace);
    }

    fn finish(&mut self, now: Now, job: JobId, end: JobEnd) {
        let Some(entry) = self.jobs.remove(&job) else { return };
        self.timers.remove(&(entry.deadline, Timer::Deadline(job)));
        entry.yields_at.map(|at| self.timers.remove(&(at, Timer::Yield(job))));
        entry.job.applied().map(|applied| self.applying.remove(&applied));
        if matches!(entry.job, Job::Run(_)) {
            self.stats.in_flight -= 1;
            self.dequeue(now, job);
        }
        match (entry.owner, end) {
            (Owner::Job(ticket), end) => self.deliver(ticket, JobInput::Ended(end)),
            (Owner::Caller(op), JobEnd::Waited(outcome)) => {
                self.out.push(TransactionEffect::Resume { op, outcome })
            }
            // This replica may have missed the removal, or have an intent that was never chosen.
            (Owner::Sweep(id), _) => {
                self.sweeping.remove(&id);
                self.out.push(TransactionEffect::Repair { id });
            }
            (Owner::Nobody | Owner::Caller(_), _) => {}
        }
    }
}
