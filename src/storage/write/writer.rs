//! The writer, which stages and commits all writes. `shared_writer` says on which thread.
//!
//! Group commit: all jobs queued when it becomes free form one batch with one fsync. After a failed
//! write the store is read-only: it refuses writes with the reason, and keeps trying to reopen the
//! database.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, atomic::Ordering::Relaxed},
    thread::{self, JoinHandle},
    time::Duration,
};

use fjall::PersistMode;
use tracing::{debug, error, info};

use super::{
    batch::{BatchBuilder, QueuedJob, StagedBatch},
    indexer::Indexer,
};
use crate::{
    FaultPoint,
    engine::{CommitError, Engine, disk_space::DiskSpace, recovery},
    fjall_store::{StoreShared, WRITER_FAILED},
    format::boots,
    table::RecordSnapshot,
};
use nomad_core::model::{
    backoff,
    durability::Durability,
    hlc::HybridClock,
    time::{MonotonicUs, UnixMs},
};
use nomad_ports::object_store::{StoreError, StoreHealth, StoreJob};

/// Initial and maximum exponential backoff between recovery attempts.
const RECOVERY_BACKOFF_US: u64 = 250_000;
const RECOVERY_BACKOFF_US_MAX: u64 = 8_000_000;
/// Per-record overhead in addition to its value.
const RECORD_BYTES: usize = 128;
/// Time that changed boot records wait to be piggybacked on a batch.
const BOOT_FLUSH_INTERVAL_US: u64 = 1_000_000;
/// Interval for measuring free and used disk space.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Writer {
    shared: Arc<StoreShared>,
    clock: HybridClock,
    indexer: Indexer,
    /// Space for encoding a record.
    buffer: Vec<u8>,
    /// Time of the oldest write not yet fsynced; always `None` with [`Durability::Always`].
    unsynced_since: Option<MonotonicUs>,
    /// Time of the next recovery attempt, and the number of failed ones.
    attempt_at: MonotonicUs,
    attempts: u32,
    /// Cursor of the expiry sweep; empty at the start.
    sweep_from: Vec<u8>,
    /// The compaction thread; at most one runs.
    compaction: Option<JoinHandle<()>>,
    /// The thread that loads the spatial index.
    loading: Option<JoinHandle<()>>,
    measured_at: MonotonicUs,
    /// Time of the last directory and free space check.
    disk_checked_at: MonotonicUs,
    /// Time of the last standalone write of boot records.
    boots_persisted_at: MonotonicUs,
}

impl Writer {
    pub fn new(shared: Arc<StoreShared>, clock: HybridClock, indexer: Indexer) -> Self {
        Self {
            shared,
            clock,
            indexer,
            buffer: Vec::new(),
            unsynced_since: None,
            attempt_at: MonotonicUs(0),
            attempts: 0,
            sweep_from: Vec::new(),
            compaction: None,
            loading: None,
            measured_at: MonotonicUs(0),
            disk_checked_at: MonotonicUs(0),
            boots_persisted_at: MonotonicUs(0),
        }
    }

    /// Commits the jobs that were taken from the queue, if any, and does the periodic work that is due.
    pub fn run_turn(&mut self, batch: Vec<QueuedJob>) {
        if !batch.is_empty() {
            let bytes = batch.iter().map(|queued| value_bytes(&queued.job) as u64).sum();
            self.shared.queue_depth.jobs.fetch_sub(batch.len() as u64, Relaxed);
            self.shared.queue_depth.bytes.fetch_sub(bytes, Relaxed);
            self.on_batch(batch, bytes);
            if self.is_measurement_due(self.shared.options.clock.monotonic()) {
                self.measure();
            }
        }
        self.sync_when_due();
        self.recover_when_needed();
        self.check_disk();
        if self.shared.options.clock.monotonic().since(self.boots_persisted_at)
            >= BOOT_FLUSH_INTERVAL_US
        {
            self.persist_boots();
        }
    }

    /// Whether a small batch needs no fsync, no wait, and nothing of the writer thread afterwards.
    pub fn can_commit_at_once(&self, now: MonotonicUs) -> bool {
        // Only after the first write of an interval is the thread's timer set for the fsync.
        self.unsynced_since.is_some()
            && !self.is_measurement_due(now)
            && self.indexer.is_idle()
            && !self.is_compacting()
            && !self.is_read_only()
            && !self.shared.is_low_on_space()
            && self.shared.with_engine(|engine| Ok(!engine.may_stall())).unwrap_or(false)
    }

    fn is_measurement_due(&self, now: MonotonicUs) -> bool {
        Duration::from_micros(now.since(self.measured_at)) >= MEASURE_INTERVAL
    }

    fn is_compacting(&self) -> bool {
        self.compaction.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Makes all writes durable, and waits for the threads that the writer has started.
    pub fn close(&mut self) {
        self.persist_boots();
        self.sync();
        if let Some(loading) = self.loading.take() {
            // The loader ends by itself, and its panic would already be logged.
            let _ = loading.join();
        }
        if let Some(compaction) = self.compaction.take() {
            // A panic in compaction does not affect the writer's state.
            let _ = compaction.join();
        }
    }

    /// Time to wait for a job before periodic work is due.
    pub fn idle_timeout(&self) -> Duration {
        let now = self.shared.options.clock.monotonic();
        if self.shared.damage.reason().is_some() {
            return self.shared.options.health_check;
        }
        if self.is_read_only() {
            return Duration::from_micros(self.attempt_at.since(now));
        }
        let elapsed = Duration::from_micros(now.since(self.disk_checked_at));
        let until_check = self.disk_check_interval().saturating_sub(elapsed);
        let boots = self.shared.boots.get().map(|_| Duration::from_micros(BOOT_FLUSH_INTERVAL_US));
        let until_check = boots.map_or(until_check, |boots| boots.min(until_check));
        self.time_until_sync().map_or(until_check, |sync| sync.min(until_check))
    }

    fn disk_check_interval(&self) -> Duration {
        if self.shared.is_low_on_space() {
            MEASURE_INTERVAL
        } else {
            self.shared.options.health_check
        }
    }

    fn time_until_sync(&self) -> Option<Duration> {
        let Durability::Interval(interval) = self.shared.options.durability else { return None };
        let since = self.unsynced_since?;
        let passed = Duration::from_micros(self.shared.options.clock.monotonic().since(since));
        Some(interval.saturating_sub(passed))
    }

    pub fn is_read_only(&self) -> bool {
        matches!(self.shared.failure(), StoreHealth::ReadOnly { .. })
    }

    /// Commits jobs as one batch. `bytes` is the sum of their [`value_bytes`].
    pub fn on_batch(&mut self, batch: Vec<QueuedJob>, bytes: u64) {
        let shared = Arc::clone(&self.shared);
        if let StoreHealth::ReadOnly { reason } = shared.failure() {
            return self.refuse_all(batch, &StoreError::ReadOnly { reason });
        }
        let no_space_reason = match shared.space_for_batch(bytes) {
            DiskSpace::Enough => None,
            DiskSpace::ForDeletions(reason) => Some(reason),
            DiskSpace::None(reason) => {
                return self.refuse_all(batch, &StoreError::ReadOnly { reason });
            }
        };
        let slot = shared.engine.read();
        let Some(engine) = slot.as_ref() else {
            return self.refuse_all(batch, &StoreError::Reopening);
        };
        let clock = &shared.options.clock;
        let start = clock.monotonic();
        let now = shared.latest_ms(clock.wall());
        let mut staged = self.stage(engine, batch, (start, now), no_space_reason.as_deref());
        let boot_source = shared.boots.get().filter(|_| !staged.is_empty());
        let piggybacked = boot_source.map(|boots| (boots, boots::add(&mut staged.ops, &**boots)));
        let sync = shared.options.durability == Durability::Always || staged.needs_fsync;
        let faults = shared.options.faults.as_ref();
        // Before the commit, or a reader could cache that an object without a register is absent.
        shared.metadata.lock().is_loose |= staged.metadata.is_loose;
        shared.departures.add(std::mem::take(&mut staged.departed), start);
        let commit = || {
            let write = shared.cache.begin(staged.cache_updates.drain(..));
            engine
                .commit(&mut staged, (&self.clock, now), sync, faults)
                .inspect(|_| write.written())
        };
        let committed = catch_unwind(AssertUnwindSafe(commit)).unwrap_or_else(|panic| {
            shared.writer_failed.store(true, Relaxed);
            // The batch may be on disk, and dropping the responses would imply that it never began.
            let unknown = StoreError::OutcomeUnknown { reason: WRITER_FAILED.into() };
            self.indexer.wait();
            std::mem::take(&mut staged).respond(Some(&unknown), clock.monotonic().since(start));
            resume_unwind(panic)
        });
        let is_swept = staged.is_sweep_finished();
        match committed {
            Ok(wrote) => {
                if let Some((boots, revision)) = piggybacked {
                    boots.on_written(revision);
                }
                self.on_committed(staged, start, wrote, sync);
                if is_swept {
                    self.start_compaction();
                }
            }
            Err(failure) => {
                error!(reason = %failure, "a batch could not be written; writes are refused until the store has recovered");
                let reason = format!("a write to the disk failed: {failure}");
                shared.set_health(StoreHealth::ReadOnly { reason: reason.clone() });
                self.sweep_from.clear();
                let commit_us = clock.monotonic().since(start);
                let failure = match failure {
                    CommitError::NotBegun(_) => StoreError::ReadOnly { reason },
                    CommitError::Failed(_) => StoreError::OutcomeUnknown { reason },
                };
                self.indexer.wait();
                staged.respond(Some(&failure), commit_us);
            }
        }
    }

    fn refuse_all(&self, batch: Vec<QueuedJob>, error: &StoreError) {
        self.indexer.wait();
        batch.into_iter().for_each(|queued| queued.job.refuse(error.clone()));
    }

    fn stage(
        &mut self,
        engine: &Engine,
        batch: Vec<QueuedJob>,
        (start, now): (MonotonicUs, UnixMs),
        no_space_reason: Option<&str>,
    ) -> StagedBatch {
        let metadata = *self.shared.metadata.lock();
        let clock = &self.shared.options.clock;
        if clock.status().knows_time() {
            self.clock.correct_drift(clock.wall(), clock.skew());
        }
        let stage = BatchBuilder {
            table: engine,
            cache: Some(&self.shared.cache),
            buffer: &mut self.buffer,
            clock: &mut self.clock,
            now,
            sweep_from: &mut self.sweep_from,
            no_space_reason,
            held_max: self.shared.held_quota(metadata.held.bytes),
            staged: StagedBatch { metadata, ..StagedBatch::default() },
        };
        let staged = stage.run(batch, start);
        self.shared.latest_version.store(self.clock.last().time, Relaxed);
        staged
    }

    fn on_committed(&mut self, staged: StagedBatch, start: MonotonicUs, wrote: bool, sync: bool) {
        *self.shared.metadata.lock() = staged.metadata;
        let mut counts = self.shared.counts.lock();
        counts.writes += staged.writes;
        counts.swept += staged.swept;
        counts.register_writes += staged.register_writes;
        counts.batches += u64::from(wrote);
        counts.fsyncs += u64::from(wrote && sync);
        drop(counts);
        let now = self.shared.options.clock.monotonic();
        if wrote && !sync {
            self.unsynced_since.get_or_insert(now);
        }
        self.indexer.finish(staged, now.since(start));
    }

    /// Persists boot records that no batch has piggybacked. The write is unnumbered, or two idle
    /// nodes would keep updating each other's sequence numbers forever.
    fn persist_boots(&mut self) {
        let shared = Arc::clone(&self.shared);
        self.boots_persisted_at = shared.options.clock.monotonic();
        let (Some(boots), false) = (shared.boots.get(), self.is_read_only()) else { return };
        let mut changed = BTreeMap::new();
        let revision = boots::add(&mut changed, &**boots);
        let slot = shared.engine.read();
        let (Some(engine), false) = (slot.as_ref(), changed.is_empty()) else { return };
        let sync = shared.options.durability == Durability::Always;
        match engine.write_unnumbered(changed, sync) {
            Ok(()) => {
                shared.counts.lock().fsyncs += u64::from(sync);
                boots.on_written(revision);
            }
            // The next batch includes them, or reports the disk failure.
            Err(reason) => debug!(reason, "cannot persist the boot records"),
        }
    }

    /// Loads the spatial index in the background. Only spatial queries depend on it.
    pub fn load_spatial_index(&mut self) {
        let shared = Arc::clone(&self.shared);
        let load = move || {
            let slot = shared.engine.read();
            if let Some(engine) = slot.as_ref()
                && let Err(error) = shared.spatial_index.load(&RecordSnapshot::of(engine))
            {
                error!(%error, "cannot load the spatial index; it is unavailable until the store is reopened");
            }
        };
        let thread = thread::Builder::new().name("nomad-places".into());
        self.loading = thread.spawn(load).ok();
    }

    /// Updates the disk usage in the stats.
    pub fn measure(&mut self) {
        self.measured_at = self.shared.options.clock.monotonic();
        if let Some(engine) = self.shared.engine.read().as_ref() {
            self.shared.measure(engine);
        }
    }

    /// Starts a background compaction if it is worthwhile.
    fn start_compaction(&mut self) {
        if self.is_compacting() || !self.shared.needs_compaction() {
            return;
        }
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new().name("nomad-clearing".into());
        self.compaction = thread.spawn(move || shared.compact()).ok();
    }

    /// Periodically checks the directory and the free space, so that the first write after a
    /// problem is refused up front.
    fn check_disk(&mut self) {
        let now = self.shared.options.clock.monotonic();
        let elapsed = Duration::from_micros(now.since(self.disk_checked_at));
        if self.is_read_only() || elapsed < self.disk_check_interval() {
            return;
        }
        self.disk_checked_at = now;
        if let Err(reason) = self.shared.opened.check() {
            error!(%reason, "the store has lost its directory; writes are refused");
            return self.shared.set_health(StoreHealth::ReadOnly { reason });
        }
        self.shared.check_space(0);
        if self.shared.is_low_on_space() || self.shared.compactions.has_waiting() {
            self.start_compaction();
        }
    }

    fn sync_when_due(&mut self) {
        let Durability::Interval(interval) = self.shared.options.durability else { return };
        let Some(since) = self.unsynced_since else { return };
        let passed = self.shared.options.clock.monotonic().since(since);
        if Duration::from_micros(passed) >= interval {
            self.sync();
        }
    }

    /// Fsyncs all writes that are not yet durable.
    fn sync(&mut self) {
        if self.unsynced_since.take().is_none() {
            return;
        }
        let shared = &self.shared;
        let slot = shared.engine.read();
        let Some(engine) = slot.as_ref() else { return };
        let fault = shared.options.faults.as_ref().map_or(Ok(()), |f| f(FaultPoint::Fsync));
        let synced = fault
            .map_err(|error| error.to_string())
            .and_then(|()| engine.db.persist(PersistMode::SyncData).map_err(|e| e.to_string()));
        match synced {
            Ok(()) => shared.counts.lock().fsyncs += 1,
            Err(reason) => {
                error!(%reason, "the journal could not be flushed; writes are refused until the store has recovered");
                shared.set_health(StoreHealth::ReadOnly {
                    reason: format!("a flush to the disk failed: {reason}"),
                });
            }
        }
    }

    fn recover_when_needed(&mut self) {
        let now = self.shared.options.clock.monotonic();
        if !self.is_read_only() || now < self.attempt_at || self.shared.damage.reason().is_some() {
            return;
        }
        let shared = Arc::clone(&self.shared);
        // The open database still serves reads, so close it only once the disk accepts writes
        // again.
        let needed = shared.needed_bytes();
        let dir_check = shared.opened.check();
        // The output of a failed compaction may be what fills the disk. Opening removes it.
        let probe = || match shared.unused_table_bytes() > needed && shared.is_out_of_space() {
            true => Ok(()),
            false => recovery::probe(&shared.options, needed),
        };
        if let Err(reason) = dir_check.and_then(|()| probe()) {
            return self.postpone_recovery(&reason);
        }
        if let Some(engine) = shared.engine.read().as_ref() {
            shared.damage.verify(&engine.objects);
        }
        if shared.damage.reason().is_some() {
            return;
        }
        self.indexer.wait();
        let mut slot = shared.engine.write();
        // The directory stays locked until the last handle is gone.
        *slot = None;
        shared.cache.clear();
        match recovery::reopen(&shared.options) {
            Ok((mut engine, opened)) => {
                engine.damage = Arc::clone(&shared.damage);
                *slot = Some(engine);
                *shared.metadata.lock() = opened.metadata;
                shared.locks.replace(opened.locks);
                drop(slot);
                if let Some(last) = opened.clock {
                    self.clock.observe(last);
                }
                self.unsynced_since = None;
                shared.counts.lock().recoveries += 1;
                // The batch in flight at the failure may have reached the disk.
                shared.spatial_index.clear();
                shared.shapes.clear();
                self.load_spatial_index();
                self.attempts = 0;
                shared.set_health(StoreHealth::Up);
                self.measure();
                info!("the store has recovered and takes writes again");
            }
            Err(reason) => {
                drop(slot);
                self.postpone_recovery(&reason);
            }
        }
    }

    fn postpone_recovery(&mut self, reason: &str) {
        let now = self.shared.options.clock.monotonic();
        let reason = format!("the disk still fails: {reason}");
        self.shared.set_health(StoreHealth::ReadOnly { reason });
        let backoff_us =
            backoff::exponential(RECOVERY_BACKOFF_US, self.attempts, RECOVERY_BACKOFF_US_MAX);
        self.attempt_at = now.plus_us(backoff_us);
        self.attempts += 1;
    }
}

/// Approximate bytes that a job adds to the journal.
pub(crate) fn value_bytes(job: &StoreJob) -> usize {
    match job {
        StoreJob::Write(job) => job.change.value_bytes(),
        StoreJob::Sweep { .. }
        | StoreJob::CheckPrefix { .. }
        | StoreJob::IndexSegments { .. }
        | StoreJob::Flush(_)
        | StoreJob::Cleanup(_)
        | StoreJob::Checkpoint(_) => 0,
        StoreJob::Local(changes, _) => {
            changes.iter().map(|(_, it)| it.as_ref().map_or(0, |it| it.len()) + RECORD_BYTES).sum()
        }
        StoreJob::Holder(job) => job.size_bytes(),
        StoreJob::Refresh(job) => {
            job.refreshes.iter().map(|it| it.copy.size_bytes() + it.proof.len()).sum()
        }
        StoreJob::Registers(job) => {
            let registers = job.commits.iter().flat_map(|commit| &commit.writes);
            let values = registers.map(|(_, it)| it.as_ref().map_or(0, |it| it.value.len_bytes()));
            values.map(|len| len + RECORD_BYTES).sum()
        }
        StoreJob::Outbox(job) => {
            let change = &job.change;
            change.put.iter().map(|(_, value)| value.len_bytes()).sum::<usize>()
                + (change.put.len() + change.remove.len()) * RECORD_BYTES
        }
    }
}
