//! Decides which thread runs the writer: its own, or the one that submits a job.
//!
//! Waking the writer thread, and being woken by it, costs more than a small commit without an fsync. So the submitter commits such a
//! job itself while the writer is idle. Whatever is expected to wait for the disk stays on the writer thread, above all each fsync.
//!
//! Invariant: a job counts as queued until its batch has begun under the writer's lock. So a submitter that holds the lock and finds
//! no queued job overtakes none.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::Ordering::Relaxed,
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::Duration,
};

use parking_lot::Mutex;

use super::{
    batch::QueuedJob,
    indexer::INLINE_MOVES_MAX,
    writer::{Writer, value_bytes},
};
use crate::fjall_store::StoreShared;
use nomad_core::{model::hlc::HybridClock, register::Register};
use nomad_ports::{
    InlinePause,
    object_store::{OutboxChange, ShardWrites, StoreJob},
};

/// Limits of one batch: jobs, and bytes of values.
const BATCH_MAX: usize = 1_024;
const BATCH_BYTES_MAX: usize = 16 << 20;
/// Time a batch of background jobs waits to share an fsync with a client's job.
const LINGER_US: u64 = 2_000;
/// Limits of a job that its submitter commits. A larger one shows load, under which the submitter has other work to do meanwhile.
const INLINE_WRITES_MAX: usize = INLINE_MOVES_MAX;
const INLINE_BYTES_MAX: usize = 16 << 10;

/// The result of [`SharedWriter::try_commit`].
pub(crate) enum InlineCommit {
    Done,
    /// The job has ended, and the store has failed. The writer thread must be woken to deal with that.
    Failed,
    /// The job must be queued.
    Declined(StoreJob),
}

pub(crate) struct SharedWriter {
    shared: Arc<StoreShared>,
    /// `None` after a panic, and once the store is closed.
    writer: Mutex<Option<Writer>>,
    pause: InlinePause,
}

impl std::fmt::Debug for SharedWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SharedWriter")
    }
}

impl SharedWriter {
    pub fn new(shared: Arc<StoreShared>, writer: Writer) -> Self {
        Self { shared, writer: Mutex::new(Some(writer)), pause: InlinePause::default() }
    }

    /// The writer thread. It ends once the queue is closed and empty, or after a panic.
    pub fn run(&self, jobs: &Receiver<QueuedJob>) {
        let mut timeout = self.guarded(&mut self.writer.lock(), |writer| writer.idle_timeout());
        while let Some(idle) = timeout {
            let batch = match jobs.recv_timeout(idle) {
                Ok(first) => self.gather(first, jobs),
                Err(RecvTimeoutError::Timeout) => Vec::new(),
                Err(RecvTimeoutError::Disconnected) => break,
            };
            timeout = self.guarded(&mut self.writer.lock(), |writer| {
                writer.run_turn(batch);
                writer.idle_timeout()
            });
        }
        let mut slot = self.writer.lock();
        self.guarded(&mut slot, Writer::close);
        *slot = None;
    }

    /// Commits a small job on this thread, if the writer is idle and the commit is not expected to wait.
    pub fn try_commit(&self, job: StoreJob) -> InlineCommit {
        let clock = &self.shared.options.clock;
        let at = clock.monotonic();
        let is_wanted = is_small(&job) && self.pause.is_over(at);
        let Some(mut slot) = is_wanted.then(|| self.writer.try_lock()).flatten() else {
            return InlineCommit::Declined(job);
        };
        let is_idle = self.shared.queue_depth.jobs.load(Relaxed) == 0;
        if !is_idle || !slot.as_ref().is_some_and(|writer| writer.can_commit_at_once(at)) {
            return InlineCommit::Declined(job);
        }
        let is_writable = self.guarded(&mut slot, |writer| {
            let bytes = value_bytes(&job) as u64;
            writer.on_batch(vec![QueuedJob { job, at }], bytes);
            !writer.is_read_only()
        });
        self.pause.on_work(at, clock.monotonic());
        if is_writable == Some(true) { InlineCommit::Done } else { InlineCommit::Failed }
    }

    /// Runs a step of the writer, unless that has ended. A panic ends it, and marks the store as failed.
    fn guarded<T>(
        &self,
        slot: &mut Option<Writer>,
        step: impl FnOnce(&mut Writer) -> T,
    ) -> Option<T> {
        let writer = slot.as_mut()?;
        let result = catch_unwind(AssertUnwindSafe(|| step(writer))).ok();
        if result.is_none() {
            self.shared.writer_failed.store(true, Relaxed);
            *slot = None;
        }
        result
    }

    /// Collects queued jobs up to the batch limits. A batch of only background jobs lingers to
    /// share an fsync with the next job.
    fn gather(&self, first: QueuedJob, jobs: &Receiver<QueuedJob>) -> Vec<QueuedJob> {
        let clock = &self.shared.options.clock;
        let until = clock.monotonic().plus_us(LINGER_US);
        let (mut bytes, mut lingers) = (value_bytes(&first.job), can_linger(&first.job));
        let waiting = self.shared.queue_depth.jobs.load(Relaxed) as usize;
        let mut batch = Vec::with_capacity(waiting.min(BATCH_MAX));
        batch.push(first);
        while batch.len() < BATCH_MAX && bytes < BATCH_BYTES_MAX {
            let wait_us = if lingers { until.since(clock.monotonic()) } else { 0 };
            let next = match wait_us {
                0 => jobs.try_recv().ok(),
                wait_us => jobs.recv_timeout(Duration::from_micros(wait_us)).ok(),
            };
            let Some(queued) = next else { break };
            bytes += value_bytes(&queued.job);
            lingers &= can_linger(&queued.job);
            batch.push(queued);
        }
        batch
    }
}

/// Whether a job is small enough for its submitter. Jobs of other kinds may scan, or need an fsync.
fn is_small(job: &StoreJob) -> bool {
    let writes = match job {
        StoreJob::Registers(job) => job.commits.iter().map(|commit| commit.writes.len()).sum(),
        StoreJob::Outbox(job) => job.change.put.len() + job.change.remove.len(),
        _ => return false,
    };
    writes <= INLINE_WRITES_MAX && value_bytes(job) <= INLINE_BYTES_MAX
}

/// Whether no client waits for the job: the removal of a finished outbox entry, which is merely
/// merged again if it stays, a replica's copy of a fast write, which another disk already has, or
/// the work of a publisher.
fn can_linger(job: &StoreJob) -> bool {
    match job {
        StoreJob::Outbox(job) => {
            let OutboxChange { put, version_vectors: salvaged, carried: _, remove: _, watermark } =
                &job.change;
            put.is_empty() && salvaged.is_empty() && watermark.is_none()
        }
        StoreJob::Registers(job) => {
            let is_fast = |register: &Option<Register>| {
                // A transaction waits for its intent, whatever the object's last write was.
                let unlocked = register.as_ref().filter(|it| it.lineage.intent().is_none());
                unlocked.and_then(|it| it.value.clock_version()).is_some_and(HybridClock::is_fast)
            };
            job.commits.iter().all(|ShardWrites { state, writes, .. }| {
                state.is_none() && !writes.is_empty() && writes.iter().all(|(_, it)| is_fast(it))
            })
        }
        StoreJob::Holder(_) | StoreJob::Refresh(_) | StoreJob::Checkpoint(_) => true,
        _ => false,
    }
}
