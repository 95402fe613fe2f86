//! Builds a write batch from jobs: the changes of each job, and the response to send once they are
//! durable.
//!
//! Each job sees the stored state and the changes of earlier jobs in the batch. Nothing is written
//! here. A job is atomic: everything that can fail comes before its first change.

mod location_records;
mod outbox;
mod registers;
mod segment_index;
#[cfg(test)]
mod tests;
mod unindexed;

use bytes::Bytes;
use fjall::Slice;
use tracing::warn;

use crate::{
    format,
    format::{
        KEY_LOOSE, TAG_EXPIRY, TAG_METADATA, encode_object, expiry_key, object_key,
        records::register_key,
    },
    index::{
        locks::LockChanges, shapes::ShapeChanges, spatial_index::PositionChanges,
        unindexed::KEY_UNINDEXED,
    },
    read::{
        cache::{CacheUpdate, RegisterCache},
        reader::StoreMetadata,
    },
    table::{RecordChanges, RecordTable},
};
use nomad_core::{
    home::holder_message::HolderResponse,
    model::{
        change::{Change, WriteDecision, Written},
        hlc::HybridClock,
        object::{Object, ObjectId, Version},
        time::{Expiry, MonotonicUs, UnixMs},
    },
    world::is_geojson_type,
};
use nomad_ports::{
    holders::{CheckpointJob, CleanupJob, HolderDone, HolderJob, RefreshJob},
    object_store::{
        Completion, FailedCommits, IndexingDone, JobDone, OutboxJob, PrefixCheck, PrefixCheckDone,
        Receipt, RegisterJob, StoreError, StoreJob, SweepResult, Tier, WriteJob, WriteResult,
    },
};

/// A job and its enqueue time.
pub struct QueuedJob {
    pub job: StoreJob,
    pub at: MonotonicUs,
}

/// A response that waits for its batch to be durable.
pub enum PendingResponse {
    Write { done: Box<dyn Completion>, result: WriteResult, queued_us: u64 },
    Sweep(Box<dyn FnOnce(Result<SweepResult, StoreError>) + Send>, Result<SweepResult, StoreError>),
    PrefixCheck(PrefixCheckDone, Result<PrefixCheck, StoreError>),
    Indexing(IndexingDone, Result<bool, StoreError>),
    Persisted(JobDone, Result<(), StoreError>),
    Registers(Box<dyn FnOnce(Result<FailedCommits, StoreError>) + Send>, FailedCommits),
    Holder(HolderDone, Result<HolderResponse, StoreError>),
}

/// The combined writes of a batch.
#[derive(Default)]
pub struct StagedBatch {
    /// The final value of each key. All items of a batch share one sequence number, so a key must
    /// appear only once.
    pub ops: RecordChanges,
    /// The objects of the group tier that change, in order.
    pub cache_updates: Vec<(ObjectId, CacheUpdate)>,
    /// Whether to persist the clock even if nothing else changed.
    pub persists_clock: bool,
    /// Whether to fsync before responding, regardless of the store's durability, because other
    /// nodes rely on the batch.
    pub needs_fsync: bool,
    pub responses: Vec<PendingResponse>,
    pub writes: u64,
    /// The existing objects that are written or moved, for the work meter.
    pub updated: Vec<ObjectId>,
    pub register_writes: u64,
    pub swept: u64,
    /// Updates of the spatial index, applied after the commit.
    pub position_changes: PositionChanges,
    pub shape_changes: ShapeChanges,
    /// The same for the index of the locks.
    pub lock_changes: LockChanges,
    /// The batch's time if it removes an object that was transferred away, or else zero.
    pub departed_at: UnixMs,
    /// Those objects.
    pub departed: Vec<ObjectId>,
    /// The store's metadata after the commit.
    pub metadata: StoreMetadata,
}

impl StagedBatch {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty() && !self.persists_clock
    }

    /// Sends the responses; `failure` replaces the results if the batch did not become durable.
    pub fn respond(self, failure: Option<&StoreError>, commit_us: u64) {
        let batch_len = self.responses.len();
        self.responses.into_iter().for_each(|it| it.send(failure, commit_us, batch_len));
    }

    /// Whether the batch completes an expiry sweep.
    pub fn is_sweep_finished(&self) -> bool {
        let is_end = |response: &PendingResponse| matches!(response, PendingResponse::Sweep(_, Ok(swept)) if !swept.more);
        self.responses.iter().any(is_end)
    }
}

/// The inputs and staged output of one batch.
pub struct BatchBuilder<'a, T> {
    /// The committed records.
    pub table: &'a T,
    /// Some of their registers.
    pub cache: Option<&'a RegisterCache>,
    /// Space for encoding a record.
    pub buffer: &'a mut Vec<u8>,
    /// Generates the store's versions.
    pub clock: &'a mut HybridClock,
    pub now: UnixMs,
    /// Cursor of the expiry sweep; empty at the start.
    pub sweep_from: &'a mut Vec<u8>,
    /// If set, the reason for refusing writes that need more disk space.
    pub no_space_reason: Option<&'a str>,
    /// Quota for location records, in bytes.
    pub held_max: u64,
    pub staged: StagedBatch,
}

impl<T: RecordTable> BatchBuilder<'_, T> {
    /// Stages all jobs in order.
    pub fn run(mut self, batch: Vec<QueuedJob>, start: MonotonicUs) -> StagedBatch {
        for QueuedJob { job, at } in batch {
            let response = match job {
                StoreJob::Write(WriteJob { tier, id, change, done }) => {
                    let result = if done.is_abandoned() {
                        Err(StoreError::Abandoned)
                    } else {
                        self.write(tier, &id, change)
                    };
                    PendingResponse::Write { done, result, queued_us: start.since(at) }
                }
                StoreJob::Sweep { limit, done } => PendingResponse::Sweep(done, self.sweep(limit)),
                StoreJob::Registers(RegisterJob { commits, done }) => {
                    self.staged.cache_updates.reserve(commits.len());
                    self.staged.position_changes.reserve(commits.len());
                    self.staged.shape_changes.reserve(commits.len());
                    self.staged.updated.reserve(commits.len());
                    let mut failed = FailedCommits::new();
                    for (index, commit) in commits.into_iter().enumerate() {
                        failed.extend(self.registers(commit).err().map(|error| (index, error)));
                    }
                    PendingResponse::Registers(done, failed)
                }
                StoreJob::Outbox(OutboxJob { change, done }) => {
                    PendingResponse::Persisted(done, self.outbox(change))
                }
                StoreJob::Holder(HolderJob { records, done }) => {
                    PendingResponse::Holder(done, Ok(self.store_copies(records)))
                }
                StoreJob::Refresh(RefreshJob { refreshes, has_values, done }) => {
                    PendingResponse::Holder(done, self.refresh_copies(refreshes, has_values))
                }
                StoreJob::Checkpoint(CheckpointJob { checkpoint, done }) => {
                    PendingResponse::Persisted(done, self.set_checkpoint(&checkpoint))
                }
                StoreJob::Cleanup(CleanupJob { records, done }) => {
                    PendingResponse::Persisted(done, self.tidy(&records))
                }
                StoreJob::Local(changes, done) => {
                    PendingResponse::Persisted(done, self.local_records(changes))
                }
                StoreJob::CheckPrefix { prefix, limit, done } => {
                    PendingResponse::PrefixCheck(done, self.check_prefix(prefix, limit))
                }
                StoreJob::IndexSegments { part, prefix, limit, done } => {
                    PendingResponse::Indexing(done, self.index_older_segments(part, prefix, limit))
                }
                StoreJob::Flush(done) => {
                    self.staged.persists_clock = true;
                    PendingResponse::Persisted(done, Ok(()))
                }
            };
            self.staged.responses.push(response);
        }
        self.drop_indexed_prefixes();
        self.staged
    }

    fn local_records(&mut self, changes: Vec<(String, Option<Bytes>)>) -> Result<(), StoreError> {
        if changes.iter().any(|(_, bytes)| bytes.is_some()) {
            self.ensure_space()?;
        }
        for (name, bytes) in changes {
            let record = bytes.map(|bytes| crate::format::local_records::encode(&bytes).into());
            self.staged.ops.insert(crate::format::local_records::key(&name).into(), record);
        }
        Ok(())
    }

    /// Reads a key, including the changes staged so far.
    fn record(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self.staged.ops.get(key) {
            Some(op) => Ok(op.clone().map(Bytes::from_owner)),
            None => self.table.get(key),
        }
    }

    fn object(&self, tier: Tier, id: &ObjectId) -> Result<Option<Object>, StoreError> {
        let record = self.record(&object_key(tier, id.as_str()))?;
        record.map(|record| format::decode_object(id, record)).transpose()
    }

    fn put(&mut self, key: Vec<u8>, record: impl AsRef<[u8]>) {
        let before = self.record_len(&key);
        self.replace(key, before, Some(record.as_ref()));
    }

    fn remove(&mut self, key: Vec<u8>) {
        let before = self.record_len(&key);
        self.replace(key, before, None);
    }

    /// Length of a key's record. An unreadable record counts as absent, which makes the live byte
    /// count an estimate.
    fn record_len(&self, key: &[u8]) -> Option<usize> {
        self.record(key).ok().flatten().map(|record| record.len())
    }

    /// Stages a key's new value and updates the live byte count. `before` is the length of its
    /// current record.
    fn replace(&mut self, key: impl Into<Slice>, before: Option<usize>, after: Option<&[u8]>) {
        let key = key.into();
        if key.first() != Some(&TAG_METADATA) {
            let bytes = |len: Option<usize>| len.map_or(0, |len| (key.len() + len) as u64);
            let live = self.staged.metadata.live_bytes + bytes(after.map(<[u8]>::len));
            self.staged.metadata.live_bytes = live.saturating_sub(bytes(before));
        }
        self.staged.ops.insert(key, after.map(Slice::new));
    }

    /// Fails if the disk is too full for new data.
    fn ensure_space(&self) -> Result<(), StoreError> {
        self.no_space_reason
            .map_or(Ok(()), |reason| Err(StoreError::ReadOnly { reason: reason.into() }))
    }

    fn write(&mut self, tier: Tier, id: &ObjectId, change: Change) -> WriteResult {
        if matches!(change, Change::Write { .. }) {
            self.ensure_space()?;
        }
        let has_registers = tier == Tier::Group && self.staged.metadata.has_registers;
        if has_registers && self.record(&register_key(id))?.is_some() {
            return Err(StoreError::Replicated { id: id.to_string() });
        }
        let key = object_key(tier, id.as_str());
        let record = self.record(&key)?;
        let before = record.as_ref().map(Bytes::len);
        let stored = record.map(|record| format::decode_object(id, record)).transpose()?;
        let current = stored.as_ref().filter(|object| !object.is_expired(self.now));
        if let Err(refusal) = change.check(current) {
            return Ok(Err(refusal));
        }
        let is_move = change.is_move();
        let decision = change.apply(id, current, self.now.secs(), self.clock.tick(self.now));
        if let Some(at) = stored.as_ref().and_then(|object| object.expires_at) {
            self.remove(expiry_key(at.whole(), tier, id.as_str()));
        }
        self.staged.writes += 1;
        self.evict(tier, id);
        Ok(Ok(match decision {
            WriteDecision::Store { object, created } => {
                self.replace(key, before, Some(&encode_object(&object)));
                self.index_object(tier, &object);
                let moved = object.position.as_ref().map(|position| position.version);
                let version = moved.filter(|_| is_move).unwrap_or(object.version);
                Written::Stored { version, created }
            }
            WriteDecision::Remove => {
                self.replace(key, before, None);
                Written::Removed
            }
        }))
    }

    fn evict(&mut self, tier: Tier, id: &ObjectId) {
        if tier == Tier::Group {
            self.staged.cache_updates.push((id.clone(), CacheUpdate::Evict));
        }
    }

    /// Stages the index entry and the marker of an object without a register.
    fn index_object(&mut self, tier: Tier, object: &Object) {
        if let Some(at) = object.expires_at {
            self.put(expiry_key(at.whole(), tier, object.id.as_str()), Bytes::new());
        }
        if tier == Tier::Group && is_geojson_type(object.content_type.as_deref()) {
            self.remove(KEY_UNINDEXED.to_vec());
        }
        if tier == Tier::Group {
            self.index_segment(&object.id, Some(object));
        }
        if tier == Tier::Group && !self.staged.metadata.is_loose {
            self.staged.metadata.is_loose = true;
            self.put(KEY_LOOSE.to_vec(), Bytes::new());
        }
    }

    /// Removes up to `limit` expired objects, resuming at the sweep cursor. Restarting would rescan
    /// the engine's tombstones and get slower with each batch.
    fn sweep(&mut self, limit: usize) -> Result<SweepResult, StoreError> {
        let mut start = std::mem::take(self.sweep_from);
        if start.is_empty() {
            start.push(TAG_EXPIRY);
        }
        let mut end = vec![TAG_EXPIRY];
        end.extend_from_slice(&self.now.secs().0.saturating_add(1).to_be_bytes());
        let mut swept = SweepResult::default();
        let mut next = start.clone();
        for entry in self.table.range(start, end) {
            if swept.removed == limit {
                swept.more = true;
                *self.sweep_from = next;
                break;
            }
            let index = entry?.0.to_vec();
            next.clone_from(&index);
            next.push(0);
            // Another job of this batch has removed it.
            if self.staged.ops.get(&index[..]).is_some_and(Option::is_none) {
                continue;
            }
            self.sweep_one(&index)?;
            self.remove(index);
            swept.removed += 1;
        }
        Ok(swept)
    }

    /// Removes the object that an index entry names, if the entry still matches it.
    fn sweep_one(&mut self, index: &[u8]) -> Result<(), StoreError> {
        let Some((at, tier, id)) = format::parse_expiry_key(index) else { return Ok(()) };
        let stored = match self.object(tier, &id) {
            // Leave the corrupt object for diagnosis, but drop its index entry so that it is not
            // retried.
            Err(error @ StoreError::Damaged { .. }) => {
                warn!(%error, "an object that has expired cannot be removed");
                None
            }
            stored => stored?,
        };
        if stored.is_some_and(|object| object.expires_at.map(Expiry::whole) == Some(at)) {
            self.remove(object_key(tier, id.as_str()));
            self.evict(tier, &id);
            self.staged.swept += 1;
        }
        Ok(())
    }

    fn observe(&mut self, version: Option<Version>) {
        if let Some(version) = version {
            self.clock.observe(version);
        }
    }
}

impl PendingResponse {
    fn send(self, failure: Option<&StoreError>, commit_us: u64, batch_len: usize) {
        match self {
            Self::Write { done, result, queued_us } => {
                let result = after(result, failure);
                done.complete(Receipt { result, queued_us, commit_us, batch_len });
            }
            Self::Sweep(done, swept) => done(after(swept, failure)),
            Self::PrefixCheck(done, check) => done(after(check, failure)),
            Self::Indexing(done, is_complete) => done(after(is_complete, failure)),
            Self::Persisted(done, persisted) => done(after(persisted, failure)),
            Self::Registers(done, failed) => done(after(Ok(failed), failure)),
            Self::Holder(done, response) => done(after(response, failure)),
        }
    }
}

/// A job that already failed keeps its own error: it had no effect, so its outcome is known.
fn after<T>(result: Result<T, StoreError>, failure: Option<&StoreError>) -> Result<T, StoreError> {
    match failure {
        Some(failure) if result.is_ok() => Err(failure.clone()),
        _ => result,
    }
}
