//! The outbox of fast writes: persists each write locally, then merges it into its register, in
//! order per object.
//!
//! Each object has at most one entry for its value, in which a newer write replaces an older one. A store of 0.5.0 or earlier
//! may also have an entry for the object's moves. An entry is removed only once a quorum has that version or a newer one. The outbox
//! decides what is persisted, when merges start and are retried, and the watermark at or below
//! which this node submits nothing more (rule 12).
//!
//! Invariants: no merge starts before its entry is durable; at most one merge per entry is in
//! flight; no version is issued twice.

mod backlog;
mod entry;
mod event;
mod flush;
mod overflow;
mod put;
mod recovery;
mod salvage;
mod stored_moves;
mod watermark;

use std::collections::{BTreeMap, BTreeSet};

pub use self::event::{
    FastWrite, LoadedEntry, MergeOutcome, OutboxEffect, OutboxEnv, OutboxEvent, OutboxRefusal,
    OutboxStats, Undrained,
};
#[cfg(test)]
pub(crate) use self::stored_moves::entry_of_moves;
use self::{
    backlog::Backlog,
    entry::OutboxEntry,
    flush::Flushes,
    overflow::{Overflow, SalvageWindow},
};
pub use self::{overflow::SALVAGE_WINDOW_LEN, stored_moves::as_moves};
use crate::{
    home::GroupName,
    model::{
        backoff,
        change::Applied,
        hlc::{self, HybridClock},
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    register::{GroupVersionVector, OpId, ReplacedWrites, Value},
    state_machine::{Now, StateMachine, Ticket},
};

/// Maximum number of merges in flight, apart from those of backlogs.
pub const IN_FLIGHT_MAX: usize = 64;
/// Maximum number of entries in one removal.
const REMOVED_MAX: usize = 1_024;
/// Maximum number of requests that wait for recovery.
const HELD_MAX: usize = 1_024;
/// After more failed loads than this, requests are refused until a load succeeds.
const LOAD_FAILURES_MAX: u32 = 3;
/// Limits on the values cached until their merge: their number, and the size of each. Other values
/// are read from the store.
const FRESH_MAX: usize = IN_FLIGHT_MAX;
const FRESH_BYTES_MAX: usize = 16 << 10;
/// How long a move waits for a missing object. The object may still be in another member's outbox,
/// created by a fast write or salvaged from a former group.
const MISSING_TIMEOUT_US: u64 = 60_000_000;
/// Initial and maximum backoff before a merge is retried.
const BACKOFF_US: u64 = 100_000;
const BACKOFF_MAX_US: u64 = 30_000_000;
/// Overhead charged per entry, in addition to its id and value.
const ENTRY_BYTES: u64 = 64;

/// Capacity of an outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutboxLimits {
    pub entries: u64,
    /// Bytes of ids and values, plus a fixed overhead per entry.
    pub bytes: u64,
}

/// The store operation that a ticket stands for.
#[derive(Debug)]
enum OutboxTask {
    /// A write barrier: once it completes, all writes of earlier generations have completed too.
    Barrier,
    Put(ObjectId, Version),
    Remove(Vec<(ObjectId, Version)>),
    Watermark(OpId, Version),
}

/// Progress of recovery.
#[derive(Debug)]
enum LoadPhase {
    New,
    Loading,
    /// Loading failed; it is retried at this time.
    Failed(MonotonicUs),
    Ready,
}

/// The outbox state machine of one node.
#[derive(Debug)]
pub struct Outbox {
    limits: OutboxLimits,
    clock: HybridClock,
    phase: LoadPhase,
    failed_loads: u32,
    held: Vec<OutboxEvent>,
    entries: BTreeMap<ObjectId, OutboxEntry>,
    /// Entries that wait for a merge, by due time.
    due: BTreeSet<(MonotonicUs, ObjectId)>,
    /// The entries that wait for a group which does not respond. They are not in `due` or `in_flight`.
    backlogs: BTreeMap<GroupName, Backlog>,
    flushes: Flushes,
    window: SalvageWindow,
    window_len: usize,
    overflow: Option<Overflow>,
    /// No write is accepted before this time, because the node is about to leave.
    closed_until: MonotonicUs,
    /// All entries, by the oldest version that each could still submit.
    oldest: BTreeSet<(Version, ObjectId)>,
    bytes: u64,
    in_flight: usize,
    /// When merges last started. Further merges wait up to `batch_window_us` from then, to start
    /// together.
    merges_started_at: MonotonicUs,
    batch_window_us: u64,
    /// No merge starts before this time, because the registers are busy or not ready.
    backoff_until: MonotonicUs,
    backoffs: u32,
    /// Finished entries that await removal.
    done: Vec<(ObjectId, Version)>,
    is_removing: bool,
    tasks: BTreeMap<Ticket, OutboxTask>,
    last_ticket: Ticket,
    /// The highest watermark known to be durable.
    watermark: Version,
    /// Recently persisted values, cached to save their merges a store read.
    fresh: BTreeMap<ObjectId, Value>,
    drained: u64,
    retried: u64,
    out: Vec<OutboxEffect>,
}

impl StateMachine for Outbox {
    type Event = OutboxEvent;
    type Effect = OutboxEffect;
    type Env<'a> = dyn OutboxEnv + 'a;

    fn step(
        &mut self,
        now: Now,
        event: OutboxEvent,
        env: &(dyn OutboxEnv + '_),
    ) -> Vec<OutboxEffect> {
        self.begin_loading(now);
        self.handle_event(now, event, env);
        self.expire_flushes(now.monotonic);
        self.begin_merges(now, env);
        self.begin_removal();
        if matches!(self.phase, LoadPhase::Ready) {
            self.read_overflow(now);
        }
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        match self.phase {
            LoadPhase::New => Some(MonotonicUs(0)),
            LoadPhase::Failed(at) => Some(at),
            LoadPhase::Ready => {
                let first = self.due.first().filter(|_| self.in_flight < IN_FLIGHT_MAX);
                let backlogs = self.backlogs.values().filter_map(Backlog::next_due);
                let merge = backlogs.chain(first.map(|(at, _)| *at)).min();
                let merge = merge.map(|at| at.max(self.next_merge_at()));
                merge.into_iter().chain(self.flushes.next_due()).chain(self.overflow_due()).min()
            }
            LoadPhase::Loading => None,
        }
    }
}

impl Outbox {
    /// Creates the outbox of the node with tag `node`. Its first step starts recovery.
    pub fn new(node: u64, limits: OutboxLimits) -> Self {
        Self {
            limits,
            clock: HybridClock::for_outbox(node, None),
            phase: LoadPhase::New,
            failed_loads: 0,
            held: Vec::new(),
            entries: BTreeMap::new(),
            due: BTreeSet::new(),
            backlogs: BTreeMap::new(),
            flushes: Flushes::default(),
            window: SalvageWindow::default(),
            window_len: SALVAGE_WINDOW_LEN,
            overflow: None,
            closed_until: MonotonicUs(0),
            oldest: BTreeSet::new(),
            bytes: 0,
            in_flight: 0,
            merges_started_at: MonotonicUs(0),
            batch_window_us: 0,
            backoff_until: MonotonicUs(0),
            backoffs: 0,
            done: Vec::new(),
            is_removing: false,
            tasks: BTreeMap::new(),
            last_ticket: Ticket::default(),
            watermark: Version::default(),
            fresh: BTreeMap::new(),
            drained: 0,
            retried: 0,
            out: Vec::new(),
        }
    }

    /// Batches merges: while some are in flight, others wait until those finish or the window since
    /// their start has passed. Each replica can then persist a batch with one fsync.
    #[must_use]
    pub fn with_batch_window(self, batch_window_us: u64) -> Self {
        Self { batch_window_us, ..self }
    }

    /// Replaces [`SALVAGE_WINDOW_LEN`].
    #[must_use]
    pub fn with_salvage_window(self, window_len: usize) -> Self {
        Self { window_len, ..self }
    }

    pub fn stats(&self) -> OutboxStats {
        OutboxStats {
            entries: self.entries.len() as u64 + self.overflow_entries(),
            bytes: self.bytes + self.overflow.as_ref().map_or(0, |overflow| overflow.bytes),
            oldest: self.oldest_version(),
            in_flight: self.backlogs.values().fold(self.in_flight, |sum, it| sum + it.in_flight)
                as u64,
            drained: self.drained,
            retried: self.retried,
        }
    }

    /// Returns what is not replicated yet; `None` before the entries are loaded. A move whose object was
    /// found missing does not count: it waits a minute only to be dropped.
    pub fn undrained(&self) -> Option<Undrained> {
        let entries = self.entries.values().filter(|entry| entry.missing_since.is_none());
        let entries = entries.count() as u64 + self.overflow_entries();
        let groups = self.backlogs.keys().cloned();
        matches!(self.phase, LoadPhase::Ready)
            .then(|| Undrained { entries, groups: groups.collect() })
    }

    fn handle_event(&mut self, now: Now, event: OutboxEvent, env: &dyn OutboxEnv) {
        match event {
            OutboxEvent::Put { .. }
            | OutboxEvent::Salvage { .. }
            | OutboxEvent::Flush { .. }
            | OutboxEvent::Watermark { .. }
                if !matches!(self.phase, LoadPhase::Ready) =>
            {
                self.hold(event);
            }
            OutboxEvent::Put { op, id, write, trace } => match self.put(now, op, id, *write, env) {
                Ok(effect) => {
                    if let OutboxEffect::Persist { id, .. } = &effect
                        && let Some(entry) = self.entries.get_mut(id)
                    {
                        entry.trace = Some(trace);
                    }
                    self.out.push(effect);
                }
                Err(refused) => self.out.push(OutboxEffect::Refuse { op, refused }),
            },
            OutboxEvent::Salvage { op, id, value, version_vector, carried } => {
                match self.salvage(now, op, id, *value, version_vector, env) {
                    Ok(mut effect) => {
                        if let OutboxEffect::Persist { carried: slot, .. } = &mut effect {
                            *slot = carried;
                        }
                        self.out.push(effect);
                    }
                    Err(refused) => self.out.push(OutboxEffect::Refuse { op, refused }),
                }
            }
            OutboxEvent::Flush { op, id, until } => match self.queue_from_overflow(now, &id, env) {
                Ok(()) => self.flush(op, &id, until),
                Err(refused) => self.out.push(OutboxEffect::Refuse { op, refused }),
            },
            OutboxEvent::Watermark { op } => self.raise_watermark(now, op, env),
            OutboxEvent::Stored { ticket, is_durable } => {
                self.on_stored(now, ticket, is_durable, env);
            }
            OutboxEvent::Loaded { page } if matches!(self.phase, LoadPhase::Ready) => {
                self.on_overflow_page(now, page, env)
            }
            OutboxEvent::LoadFailed if matches!(self.phase, LoadPhase::Ready) => {
                self.pause_overflow(now)
            }
            OutboxEvent::Loaded { page } => self.on_loaded(now, page, env),
            OutboxEvent::LoadFailed => self.on_load_failed(now),
            OutboxEvent::Merged { id, end } => self.on_merged(now, &id, end),
            OutboxEvent::RetryNow => self.on_retry_now(now),
            OutboxEvent::Close { until } if until > self.closed_until => {
                self.closed_until = until;
                self.on_retry_now(now);
            }
            OutboxEvent::Reopen { until } if until == self.closed_until => {
                self.closed_until = MonotonicUs(0);
            }
            OutboxEvent::Close { .. } | OutboxEvent::Reopen { .. } | OutboxEvent::Tick => {}
        }
    }

    /// Undoes the drift left by a wrong clock, once the clock is known to be right (rule 23).
    fn correct_clock(&mut self, now: Now) {
        if now.clock.knows_time() {
            self.clock.correct_drift(now.wall, now.skew);
        }
    }

    fn persist(
        &mut self,
        reply: Option<(OpId, Applied)>,
        id: ObjectId,
        (value, version_vector): (Value, GroupVersionVector),
        (version, bytes): (Version, u64),
    ) -> OutboxEffect {
        let entry = self.entries.entry(id.clone()).or_default();
        entry.missing_since = None;
        entry.replaced = None;
        entry.is_delete = value.object().is_none();
        entry.pending.push_back(value.clone());
        let replaces = entry.stale;
        self.set_bytes(&id, bytes);
        self.fresh.remove(&id);
        self.reindex(&id);
        let ticket = self.ticket(OutboxTask::Put(id.clone(), version));
        OutboxEffect::Persist { ticket, reply, id, value, version_vector, carried: None, replaces }
    }

    /// Returns the newest value of an object: `seen` merged with the outbox's entry.
    fn newest(
        &self,
        id: &ObjectId,
        seen: Value,
        env: &dyn OutboxEnv,
    ) -> Result<Value, OutboxRefusal> {
        let Some(entry) = self.entries.get(id) else { return Ok(seen) };
        let own = match entry.pending.back() {
            Some(value) => value.clone(),
            None => env.entry(id).map_err(OutboxRefusal::Unreadable)?.unwrap_or_default(),
        };
        Ok(seen.merged(own))
    }

    fn on_stored(&mut self, now: Now, ticket: Ticket, is_durable: bool, env: &dyn OutboxEnv) {
        match self.tasks.remove(&ticket) {
            Some(OutboxTask::Put(id, version)) => self.on_put_stored(now, &id, version, is_durable),
            Some(OutboxTask::Remove(entries)) => self.on_removed(now, entries, is_durable),
            Some(OutboxTask::Watermark(op, watermark)) if is_durable => {
                self.watermark = self.watermark.max(watermark);
                self.out.push(OutboxEffect::Promised { op, watermark });
            }
            Some(OutboxTask::Watermark(op, _)) => {
                self.out.push(OutboxEffect::Refuse { op, refused: OutboxRefusal::NotPersisted });
            }
            Some(OutboxTask::Barrier) if is_durable => {
                self.clock.observe(env.latest_version());
                self.out.push(OutboxEffect::Load { after: None });
            }
            Some(OutboxTask::Barrier) => self.on_load_failed(now),
            None => {}
        }
    }

    fn on_put_stored(&mut self, now: Now, id: &ObjectId, version: Version, is_durable: bool) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let index = entry.pending.iter().position(|value| value.version() == Some(version));
        let stored = index.and_then(|index| entry.pending.remove(index));
        if is_durable {
            // Cache only the newest value: an older one is superseded, and a newer pending one may
            // already be on disk.
            let is_newest = entry.pending.is_empty() && entry.persisted <= Some(version);
            let fresh = stored.filter(|_| is_newest && self.fresh.len() < FRESH_MAX);
            if let Some(value) = fresh.filter(|value| value.len_bytes() <= FRESH_BYTES_MAX) {
                self.fresh.insert(id.clone(), value);
            }
            entry.persisted = entry.persisted.max(Some(version));
            entry.is_outcome_unknown = false;
            entry.stale = None;
        } else {
            // The outcome is unknown; the next read of the entry resolves it.
            entry.replaced = None;
            entry.is_delete = false;
            entry.persisted =
                Some(entry.persisted.map_or(version, |persisted| persisted.min(version)));
            entry.is_outcome_unknown = true;
        }
        if self.window.untried.contains(id) {
            self.admit_salvaged(id);
        }
        self.schedule_if_idle(id, now.monotonic);
    }

    fn begin_merges(&mut self, now: Now, env: &dyn OutboxEnv) {
        if !matches!(self.phase, LoadPhase::Ready) {
            return;
        }
        if self.next_merge_at() > now.monotonic {
            return;
        }
        self.begin_backlog_merges(now, env);
        while self.in_flight < IN_FLIGHT_MAX {
            let Some((at, _)) = self.due.first() else { return };
            if *at > now.monotonic {
                return;
            }
            let Some((_, id)) = self.due.pop_first() else { return };
            let merge = self.begin_merge(now, id, env);
            self.out.extend(merge);
            self.merges_started_at = now.monotonic;
        }
    }

    /// Returns the earliest time at which merges may start.
    fn next_merge_at(&self) -> MonotonicUs {
        let batch_at = self.merges_started_at.plus_us(if self.in_flight > 0 {
            self.batch_window_us
        } else {
            0
        });
        self.backoff_until.max(batch_at)
    }

    fn begin_merge(&mut self, now: Now, id: ObjectId, env: &dyn OutboxEnv) -> Option<OutboxEffect> {
        let is_behind = self.is_behind_its_object(&id);
        let is_waiting = self.must_wait_for_other_entry(&id, env);
        let entry = self.entries.get_mut(&id)?;
        (entry.due, entry.is_waiting) = (None, is_waiting);
        if is_waiting {
            // The other entry waits too, if a write has reversed their order.
            self.wake_other_entry(&id);
            return None;
        }
        entry.is_behind = is_behind;
        let fresh = self.fresh.remove(&id);
        let value = match fresh.map_or_else(|| env.entry(&id), |value| Ok(Some(value))) {
            Ok(value) => value,
            Err(_) => {
                entry.attempts += 1;
                let at = now.monotonic.plus_us(backoff_us(entry.attempts, now.entropy));
                self.on_merge_failed(now, &id);
                self.schedule_if_idle(&id, at);
                return None;
            }
        };
        // A write that is not durable yet may still be refused.
        let replaced =
            entry.replaced.filter(|_| entry.pending.is_empty() && !entry.is_outcome_unknown);
        entry.is_outcome_unknown = false;
        entry.persisted = value.as_ref().and_then(Value::version);
        if let Some((early, here)) = entry.future_version.take()
            && let Some(value) = value.as_ref().filter(|_| entry.persisted == Some(early))
            && is_future_version(now, early)
        {
            return Some(self.reversion(now, id, value.clone(), here));
        }
        entry.merging = entry.persisted;
        let trace = entry.trace.take();
        let backlog = entry.backlog.clone();
        if entry.pending.is_empty() {
            self.set_bytes(&id, entry_bytes(&id, value.as_ref().map_or(0, Value::len_bytes)));
        }
        self.reindex(&id);
        let value = self.without_later_position(&id, value?, env);
        match backlog.and_then(|group| self.backlogs.get_mut(&group)) {
            Some(backlog) => backlog.in_flight += 1,
            None => self.in_flight += 1,
        }
        let put = value.object().filter(|_| !id.is_hidden());
        let replaced = put.map(|put| replaced.unwrap_or(ReplacedWrites::unknown(put.version)));
        Some(OutboxEffect::Merge { id, value, replaced: replaced.unwrap_or_default(), trace })
    }

    /// Gives an entry a new version above the register's. The old version came from a wrong clock,
    /// and no quorum accepts it (rule 23).
    fn reversion(
        &mut self,
        now: Now,
        id: ObjectId,
        value: Value,
        here: Option<Version>,
    ) -> OutboxEffect {
        self.correct_clock(now);
        let version = self.clock.tick_above(now.wall, here, now.skew);
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.stale = entry.persisted.take();
        }
        let value = value.with_version(version);
        let bytes = entry_bytes(&id, value.len_bytes());
        self.persist(None, id, (value, GroupVersionVector::default()), (version, bytes))
    }

    fn on_merged(&mut self, now: Now, id: &ObjectId, end: MergeOutcome) {
        let is_behind = self.is_behind_its_object(id);
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(version) = entry.merging.take() else { return };
        let backlog = entry.backlog.clone();
        match backlog.as_ref().and_then(|group| self.backlogs.get_mut(group)) {
            Some(backlog) => backlog.in_flight -= 1,
            None => self.in_flight -= 1,
        }
        let mut at = now.monotonic;
        let is_behind = is_behind || entry.is_behind;
        let is_settled = match end {
            MergeOutcome::Missing => !is_behind,
            _ => matches!(end, MergeOutcome::Done),
        };
        let end = match end {
            // The write that creates the object is still in this outbox.
            MergeOutcome::Missing if is_behind => MergeOutcome::NoQuorum,
            // It may be in another member's outbox. After the timeout, the object counts as deleted
            // and the move is dropped.
            MergeOutcome::Missing => {
                let since = *entry.missing_since.get_or_insert(now.monotonic);
                let is_gone = now.monotonic.since(since) >= MISSING_TIMEOUT_US;
                if is_gone { MergeOutcome::Done } else { MergeOutcome::NoQuorum }
            }
            end => end,
        };
        let has_failed = !matches!(end, MergeOutcome::Done | MergeOutcome::Busy);
        match end {
            MergeOutcome::Done | MergeOutcome::Missing => {
                self.drained += 1;
                entry.merged = Some(version);
                self.backoffs = 0;
                entry.attempts = 0;
                entry.missing_since = None;
                if entry.persisted == Some(version) {
                    entry.is_removing = true;
                    self.done.push((id.clone(), version));
                }
                self.set_backlog(id, None);
                backlog.inspect(|group| self.wake_backlog(now.monotonic, group));
            }
            MergeOutcome::Stalled(group) => {
                self.retried += 1;
                entry.attempts += 1;
                at = at.plus_us(backoff_us(entry.attempts, now.entropy));
                self.set_backlog(id, Some(group));
            }
            MergeOutcome::NoQuorum | MergeOutcome::FutureVersion(_) => {
                if let MergeOutcome::FutureVersion(here) = end {
                    entry.future_version = Some((version, here));
                }
                self.retried += 1;
                self.backoffs = 0;
                entry.attempts += 1;
                at = at.plus_us(backoff_us(entry.attempts, now.entropy));
            }
            MergeOutcome::Busy | MergeOutcome::NotReady => {
                self.retried += 1;
                // Concurrent failures count as one backoff.
                if self.backoff_until <= now.monotonic {
                    self.backoffs += 1;
                    self.backoff_until = at.plus_us(backoff_us(self.backoffs, now.entropy));
                }
            }
        }
        if is_settled {
            self.on_settled(id, Some(version));
        }
        if has_failed {
            self.on_merge_failed(now, id);
        }
        self.schedule_if_idle(id, at);
    }

    fn on_retry_now(&mut self, now: Now) {
        self.restart_overflow();
        self.backoff_until = now.monotonic;
        self.backoffs = 0;
        let mut waiting = std::mem::take(&mut self.due);
        self.backlogs.values_mut().for_each(|backlog| waiting.append(&mut backlog.due));
        self.retry(now.monotonic, waiting);
    }

    /// Queues entries that were taken from their queue for now.
    fn retry(&mut self, now: MonotonicUs, waiting: BTreeSet<(MonotonicUs, ObjectId)>) {
        for (_, id) in waiting {
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.due = None;
                entry.attempts = 0;
            }
            self.schedule(&id, now);
        }
    }

    fn begin_removal(&mut self) {
        if self.is_removing || self.done.is_empty() {
            return;
        }
        self.is_removing = true;
        let entries: Vec<_> = self.done.drain(..self.done.len().min(REMOVED_MAX)).collect();
        let ticket = self.ticket(OutboxTask::Remove(entries.clone()));
        self.out.push(OutboxEffect::Remove { ticket, entries });
    }

    fn on_removed(&mut self, now: Now, entries: Vec<(ObjectId, Version)>, is_durable: bool) {
        self.is_removing = false;
        for (id, version) in entries {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            entry.is_removing = false;
            let mut at = now.monotonic;
            if is_durable && !entry.is_outcome_unknown && entry.persisted == Some(version) {
                entry.persisted = None;
            } else if !is_durable {
                entry.attempts += 1;
                at = at.plus_us(backoff_us(entry.attempts, now.entropy));
            }
            self.on_settled(&id, Some(version));
            self.schedule_if_idle(&id, at);
        }
    }

    fn ticket(&mut self, task: OutboxTask) -> Ticket {
        let ticket = self.last_ticket.issue();
        self.tasks.insert(ticket, task);
        ticket
    }

    /// Queues an entry for a merge, if it needs one and is not queued yet.
    fn schedule_if_idle(&mut self, id: &ObjectId, at: MonotonicUs) {
        let Some(entry) = self.entries.get(id) else { return };
        if entry.persisted.is_some() && !entry.is_busy() && entry.due.is_none() {
            self.schedule(id, at);
        }
        self.reindex(id);
    }

    fn schedule(&mut self, id: &ObjectId, at: MonotonicUs) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.due = Some(at);
            let backlog = entry.backlog.as_ref().and_then(|group| self.backlogs.get_mut(group));
            backlog.map_or(&mut self.due, |backlog| &mut backlog.due).insert((at, id.clone()));
        }
    }

    /// Updates the index by oldest version, or drops the entry if it is empty.
    fn reindex(&mut self, id: &ObjectId) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let oldest = entry.oldest();
        if entry.indexed == oldest {
            return;
        }
        if let Some(version) = entry.indexed {
            self.oldest.remove(&(version, id.clone()));
        }
        entry.indexed = oldest;
        match oldest {
            Some(version) => {
                self.oldest.insert((version, id.clone()));
            }
            None => {
                self.bytes -= entry.bytes;
                self.set_backlog(id, None);
                self.entries.remove(id);
                self.window.remove(id);
                self.fresh.remove(id);
                self.on_settled(id, None);
            }
        }
    }
}

fn entry_bytes(id: &ObjectId, value_bytes: usize) -> u64 {
    (id.as_str().len() + value_bytes) as u64 + ENTRY_BYTES
}

/// Returns whether the clock is known to be right and `version` is so far ahead of it that no node
/// with a right clock accepts it.
fn is_future_version(now: Now, version: Version) -> bool {
    now.clock.knows_time() && hlc::to_wall(version) > now.skew.after(now.wall, 5)
}

/// Returns the delay before attempt `attempts + 1`: exponential backoff, with its upper half
/// jittered.
fn backoff_us(attempts: u32, entropy: u64) -> u64 {
    let whole = backoff::exponential(BACKOFF_US, attempts.saturating_sub(1), BACKOFF_MAX_US);
    whole / 2 + entropy % (whole / 2 + 1)
}
