//! Fast writes on their way to a quorum: kept here first, then merged into their registers, in order for each object.
//!
//! One entry per object, and one per moved object: the newest. An entry is removed only once a quorum has it or something newer. The outbox decides what
//! is kept, when it is merged and tried again, and which versions this node will not submit any more (rule 12). Invariants: no
//! merge begins before its entry is durable; of one object at most one merge runs; no version is given twice.

mod entry;
mod event;
mod position_update;
mod recovery;
mod salvage;
mod watermark;

use std::collections::{BTreeMap, BTreeSet};

use self::entry::OutboxEntry;
pub use self::event::{
    FastWrite, LoadedEntry, MergeOutcome, OutboxEffect, OutboxEnv, OutboxEvent, OutboxRefusal,
    OutboxStats,
};
pub use self::position_update::as_move;
use crate::{
    model::{
        backoff,
        change::{Change, WriteDecision, Written},
        hlc::{self, HybridClock},
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    register::{GroupVersionVector, OpId, Tombstone, Value},
    state_machine::{Now, StateMachine, Ticket},
};

/// The most merges under way.
pub const IN_FLIGHT_MAX: usize = 64;
/// The most entries that one removal names.
const REMOVED_MAX: usize = 1_024;
/// The most requests that wait for the entries to be loaded.
const HELD_MAX: usize = 1_024;
/// After so many times that they could not be loaded, requests are refused until they are.
const LOAD_FAILURES_MAX: u32 = 3;
/// The most writes, and the most bytes of each, that are at hand until they are merged. Others are read back.
const FRESH_MAX: usize = IN_FLIGHT_MAX;
const FRESH_BYTES_MAX: usize = 16 << 10;
/// How long a move waits for an object that is not there: another member may have it in its outbox, which has created it fast, or brings it
/// along from an earlier group.
const MISSING_TIMEOUT_US: u64 = 60_000_000;
/// The first and the longest pause before a merge is tried again.
const BACKOFF_US: u64 = 100_000;
const BACKOFF_MAX_US: u64 = 30_000_000;
/// What an entry costs beside its id and its bytes.
const ENTRY_BYTES: u64 = 64;

/// What an outbox may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutboxLimits {
    /// Entries.
    pub entries: u64,
    /// Bytes of ids and values, with a little for each entry.
    pub bytes: u64,
}

/// What a ticket stands for.
#[derive(Debug)]
enum OutboxTask {
    /// What was begun before this one started is through.
    Barrier,
    Put(ObjectId, Version),
    Remove(Vec<(ObjectId, Version)>),
    Watermark(OpId, Version),
}

/// How far the entries of an earlier life are known.
#[derive(Debug)]
enum LoadPhase {
    New,
    Loading,
    /// They could not be read; to be tried again then.
    Failed(MonotonicUs),
    Ready,
}

/// The outbox of a node.
#[derive(Debug)]
pub struct Outbox {
    limits: OutboxLimits,
    clock: HybridClock,
    phase: LoadPhase,
    failed_loads: u32,
    held: Vec<OutboxEvent>,
    entries: BTreeMap<ObjectId, OutboxEntry>,
    /// Those that wait to be merged, by when.
    due: BTreeSet<(MonotonicUs, ObjectId)>,
    /// All, by the oldest version of each that could still be submitted.
    oldest: BTreeSet<(Version, ObjectId)>,
    bytes: u64,
    in_flight: usize,
    /// When merges began last, and how long others wait then to begin together.
    merges_started_at: MonotonicUs,
    batch_window_us: u64,
    /// How long merges take, smoothed.
    merge_us: u64,
    /// Nothing begins before this: the registers take nothing at the moment.
    backoff_until: MonotonicUs,
    backoffs: u32,
    /// What is done and not yet removed.
    done: Vec<(ObjectId, Version)>,
    is_removing: bool,
    tasks: BTreeMap<Ticket, OutboxTask>,
    last_ticket: Ticket,
    /// The greatest watermark known to be durable.
    watermark: Version,
    discarding: Option<(Version, Vec<OpId>)>,
    /// What has become durable a moment ago: its merge need not read it back.
    fresh: BTreeMap<ObjectId, Value>,
    drained: u64,
    retried: u64,
    discarded: u64,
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
        self.discard();
        self.begin_merges(now, env);
        self.begin_removal();
        self.end_discard();
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        match self.phase {
            LoadPhase::New => Some(MonotonicUs(0)),
            LoadPhase::Failed(at) => Some(at),
            LoadPhase::Ready if self.in_flight < IN_FLIGHT_MAX => {
                self.due.first().map(|(at, _)| (*at).max(self.next_merge_at()))
            }
            LoadPhase::Loading | LoadPhase::Ready => None,
        }
    }
}

impl Outbox {
    /// Makes the outbox of the node with tag `node`. Its first step loads what is kept.
    pub fn new(node: u64, limits: OutboxLimits) -> Self {
        Self {
            limits,
            clock: HybridClock::for_outbox(node, None),
            phase: LoadPhase::New,
            failed_loads: 0,
            held: Vec::new(),
            entries: BTreeMap::new(),
            due: BTreeSet::new(),
            oldest: BTreeSet::new(),
            bytes: 0,
            in_flight: 0,
            merges_started_at: MonotonicUs(0),
            batch_window_us: 0,
            merge_us: 0,
            backoff_until: MonotonicUs(0),
            backoffs: 0,
            done: Vec::new(),
            is_removing: false,
            tasks: BTreeMap::new(),
            last_ticket: Ticket::default(),
            watermark: Version::default(),
            discarding: None,
            fresh: BTreeMap::new(),
            drained: 0,
            retried: 0,
            discarded: 0,
            out: Vec::new(),
        }
    }

    /// Has merges begin together: while some are under way, others wait until those have ended, or until so long after they have
    /// begun. Each replica can keep them with one fsync then.
    #[must_use]
    pub fn with_batch_window(self, batch_window_us: u64) -> Self {
        Self { batch_window_us, ..self }
    }

    /// Returns what the outbox holds and has done.
    pub fn stats(&self) -> OutboxStats {
        OutboxStats {
            entries: self.entries.len() as u64,
            bytes: self.bytes,
            oldest: self.oldest.first().map(|(version, _)| *version),
            in_flight: self.in_flight as u64,
            drained: self.drained,
            retried: self.retried,
            discarded: self.discarded,
        }
    }

    fn handle_event(&mut self, now: Now, event: OutboxEvent, env: &dyn OutboxEnv) {
        match event {
            OutboxEvent::Put { .. }
            | OutboxEvent::Salvage { .. }
            | OutboxEvent::Watermark { .. }
            | OutboxEvent::Discard { .. }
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
            OutboxEvent::Salvage { op, id, value, version_vector } => {
                match self.salvage(op, id, (*value, version_vector), env) {
                    Ok(effect) => self.out.push(effect),
                    Err(refused) => self.out.push(OutboxEffect::Refuse { op, refused }),
                }
            }
            OutboxEvent::Watermark { op } => self.raise_watermark(now, op),
            OutboxEvent::Discard { op, upto } => {
                self.clock.observe(upto);
                let (max_version, ops) = self.discarding.get_or_insert_default();
                *max_version = upto.max(*max_version);
                ops.push(op);
            }
            OutboxEvent::Stored { ticket, is_durable } => {
                self.on_stored(now, ticket, is_durable, env);
            }
            OutboxEvent::Loaded { page } => self.on_loaded(now, page, env),
            OutboxEvent::LoadFailed => self.on_load_failed(now),
            OutboxEvent::Merged { id, end } => self.on_merged(now, &id, end),
            OutboxEvent::RetryNow => self.on_retry_now(now),
            OutboxEvent::Tick => {}
        }
    }

    // ---- puts ----

    fn put(
        &mut self,
        now: Now,
        op: OpId,
        id: ObjectId,
        write: FastWrite,
        env: &dyn OutboxEnv,
    ) -> Result<OutboxEffect, OutboxRefusal> {
        let FastWrite { change, seen } = write;
        if change.expires_at().is_some() && !now.clock.is_confirmed() {
            return Err(OutboxRefusal::Clock);
        }
        let base = self.newest(&id, seen, env)?;
        let current = base.live(now.wall);
        change.check(current)?;
        let bytes = entry_bytes(&id, change.value_bytes());
        let entry_id = if change.is_move() { id.of_move() } else { id.clone() };
        self.check_capacity(&entry_id, bytes)?;
        self.clock.observe(env.latest_version());
        self.correct_clock(now);
        let version = self.clock.tick_above(now.wall, base.latest_version(), now.skew);
        if let Change::Move { spot, .. } = change {
            let value = position_update::entry(&entry_id, spot, version, now.wall.secs());
            let written = Written::Stored { version, created: false };
            let entry = (value, GroupVersionVector::default());
            return Ok(self.persist(Some((op, written)), entry_id, entry, (version, bytes)));
        }
        let (value, written) = match change.apply(&id, current, now.wall.secs(), version) {
            WriteDecision::Store { object, created } => {
                let is_recreated = created && base != Value::Absent;
                let object = if is_recreated { object.begun_anew() } else { object };
                (Value::Live(object), Written::Stored { version, created })
            }
            WriteDecision::Remove => (Value::Tombstone(Tombstone { version }), Written::Removed),
        };
        Ok(self.persist(
            Some((op, written)),
            id,
            (value, GroupVersionVector::default()),
            (version, bytes),
        ))
    }

    /// Takes back what a wrong clock has left, once this one is known to be right (rule 23).
    fn correct_clock(&mut self, now: Now) {
        if now.clock.knows_time() {
            self.clock.correct_drift(now.wall, now.skew);
        }
    }

    fn persist(
        &mut self,
        reply: Option<(OpId, Written)>,
        id: ObjectId,
        (value, version_vector): (Value, GroupVersionVector),
        (version, bytes): (Version, u64),
    ) -> OutboxEffect {
        let entry = self.entries.entry(id.clone()).or_insert_with(OutboxEntry::empty);
        self.bytes = self.bytes - entry.bytes + bytes;
        entry.bytes = bytes;
        entry.pending.push_back(value.clone());
        let replaces = entry.stale;
        self.fresh.remove(&id);
        self.reindex(&id);
        let ticket = self.ticket(OutboxTask::Put(id.clone(), version));
        OutboxEffect::Persist { ticket, reply, id, value, version_vector, replaces }
    }

    /// Returns the newest value of an object: what its writer has seen, or what is here and newer.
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

    fn check_capacity(&self, id: &ObjectId, bytes: u64) -> Result<(), OutboxRefusal> {
        let (before, is_new) = match self.entries.get(id) {
            Some(entry) => (entry.bytes, false),
            None => (0, true),
        };
        let entries = self.entries.len() as u64;
        let has_capacity = bytes <= before || self.bytes - before + bytes <= self.limits.bytes;
        if has_capacity && (!is_new || entries < self.limits.entries) {
            return Ok(());
        }
        Err(OutboxRefusal::Full { entries, bytes: self.bytes, limits: self.limits })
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
            // An older one is no more what is kept, and with a newer one under way the disk may have that.
            let is_newest = entry.pending.is_empty() && entry.persisted <= Some(version);
            let fresh = stored.filter(|_| is_newest && self.fresh.len() < FRESH_MAX);
            if let Some(value) = fresh.filter(|value| value.len_bytes() <= FRESH_BYTES_MAX) {
                self.fresh.insert(id.clone(), value);
            }
            entry.persisted = entry.persisted.max(Some(version));
            entry.is_outcome_unknown = false;
            entry.stale = None;
        } else {
            // Nobody knows; the next look at the entry tells.
            entry.persisted =
                Some(entry.persisted.map_or(version, |persisted| persisted.min(version)));
            entry.is_outcome_unknown = true;
        }
        self.schedule_if_idle(id, self.earliest_merge_at(id, now.monotonic));
    }

    // ---- merges ----

    fn begin_merges(&mut self, now: Now, env: &dyn OutboxEnv) {
        if !matches!(self.phase, LoadPhase::Ready) {
            return;
        }
        if self.next_merge_at() > now.monotonic {
            return;
        }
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

    /// Returns when merges may begin.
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
        let entry = self.entries.get_mut(&id)?;
        entry.due = None;
        entry.is_behind = is_behind;
        let fresh = self.fresh.remove(&id);
        let value = match fresh.map_or_else(|| env.entry(&id), |value| Ok(Some(value))) {
            Ok(value) => value,
            Err(_) => {
                entry.attempts += 1;
                let at = now.monotonic.plus_us(backoff_us(entry.attempts, now.entropy));
                self.schedule_if_idle(&id, at);
                return None;
            }
        };
        entry.is_outcome_unknown = false;
        entry.persisted = value.as_ref().and_then(Value::version);
        if let Some((early, here)) = entry.future_version.take()
            && let Some(value) = value.as_ref().filter(|_| entry.persisted == Some(early))
            && is_future_version(now, early)
        {
            return Some(self.reversion(now, id, value.clone(), here));
        }
        entry.merging = entry.persisted;
        entry.merge_started_at = now.monotonic;
        let trace = entry.trace.take();
        if entry.pending.is_empty() {
            let bytes = entry_bytes(&id, value.as_ref().map_or(0, Value::len_bytes));
            self.bytes = self.bytes - entry.bytes + bytes;
            entry.bytes = bytes;
        }
        self.reindex(&id);
        let value = value?;
        self.in_flight += 1;
        Some(OutboxEffect::Merge { id, value, trace })
    }

    /// Gives an entry a new version, above what is there. Its old one is from when this node's clock was wrong, and no quorum takes
    /// it (rule 23).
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
        let (is_behind, turn) =
            (self.is_behind_its_object(id), self.earliest_merge_at(id, now.monotonic));
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(version) = entry.merging.take() else { return };
        self.in_flight -= 1;
        self.merge_us = (7 * self.merge_us + now.monotonic.since(entry.merge_started_at)) / 8;
        let mut at = turn;
        let end = match end {
            // The write that creates the object comes after it.
            MergeOutcome::Missing if is_behind || entry.is_behind => MergeOutcome::NoQuorum,
            // So it does from another member. Else the object was deleted, and its moves end with it.
            MergeOutcome::Missing => {
                let since = *entry.missing_since.get_or_insert(now.monotonic);
                let is_gone = now.monotonic.since(since) >= MISSING_TIMEOUT_US;
                if is_gone { MergeOutcome::Done } else { MergeOutcome::NoQuorum }
            }
            end => end,
        };
        match end {
            MergeOutcome::Done | MergeOutcome::Missing => {
                self.drained += 1;
                self.backoffs = 0;
                entry.attempts = 0;
                entry.missing_since = None;
                if entry.persisted == Some(version) {
                    entry.is_removing = true;
                    self.done.push((id.clone(), version));
                }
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
                // Those under way together count once.
                if self.backoff_until <= now.monotonic {
                    self.backoffs += 1;
                    self.backoff_until = at.plus_us(backoff_us(self.backoffs, now.entropy));
                }
            }
        }
        self.schedule_if_idle(id, at);
    }

    fn on_retry_now(&mut self, now: Now) {
        self.backoff_until = now.monotonic;
        self.backoffs = 0;
        let waiting = std::mem::take(&mut self.due);
        for (_, id) in waiting {
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.due = None;
                entry.attempts = 0;
            }
            self.schedule(&id, now.monotonic);
        }
    }

    // ---- removals ----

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
            let turn = self.earliest_merge_at(&id, now.monotonic);
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            entry.is_removing = false;
            let mut at = turn;
            if is_durable && !entry.is_outcome_unknown && entry.persisted == Some(version) {
                entry.persisted = None;
            } else if !is_durable {
                entry.attempts += 1;
                at = at.plus_us(backoff_us(entry.attempts, now.entropy));
            }
            self.schedule_if_idle(&id, at);
        }
    }

    // ---- bookkeeping ----

    fn ticket(&mut self, task: OutboxTask) -> Ticket {
        let ticket = self.last_ticket.issue();
        self.tasks.insert(ticket, task);
        ticket
    }

    /// Puts an entry into the queue for its merge, if it needs one and is not in the queue already.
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
            self.due.insert((at, id.clone()));
        }
    }

    /// Puts an entry to its place by version, or drops it when nothing of it is left.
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
                self.entries.remove(id);
                self.fresh.remove(id);
            }
        }
    }
}

fn entry_bytes(id: &ObjectId, value_bytes: usize) -> u64 {
    (id.as_str().len() + value_bytes) as u64 + ENTRY_BYTES
}

/// Tells whether a version is so far ahead of a clock that is known to be right that no other right one takes it.
fn is_future_version(now: Now, version: Version) -> bool {
    now.clock.knows_time() && hlc::to_wall(version) > now.skew.after(now.wall, 5)
}

/// The pause before attempt `attempts` + 1: it doubles, and half of it is left to chance.
fn backoff_us(attempts: u32, entropy: u64) -> u64 {
    let whole = backoff::exponential(BACKOFF_US, attempts.saturating_sub(1), BACKOFF_MAX_US);
    whole / 2 + entropy % (whole / 2 + 1)
}
