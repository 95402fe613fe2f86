//! The overflow: salvaged entries that are only on the disk (rule 12). A salvage queues as many entries as the node had
//! registers, so the outbox has a window of them in memory, and reads the others in passes.
//!
//! Invariants: an entry that is on the disk and not in memory is counted in the overflow; such an object has no moves in
//! the outbox, and no request waits for it.

use std::collections::BTreeSet;

use super::{LoadedEntry, Outbox, OutboxEffect, OutboxEnv, OutboxRefusal};
use crate::{
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    state_machine::Now,
};

/// The default for the number of salvaged entries that await their first merge in memory. As many may await a retry.
pub const SALVAGE_WINDOW_LEN: usize = 1_024;
/// The retries of entries in the overflow are this far apart, on average.
const RETRY_SPACING_US: u64 = 10_000;
/// The pause before entries whose merges have failed are read again.
const PASS_PAUSE_US: u64 = 5_000_000;

/// The salvaged entries in memory that no fast write has replaced.
#[derive(Debug, Default)]
pub(super) struct SalvageWindow {
    pub untried: BTreeSet<ObjectId>,
    pub failed: BTreeSet<ObjectId>,
}

impl SalvageWindow {
    pub fn remove(&mut self, key: &ObjectId) {
        self.untried.remove(key);
        self.failed.remove(key);
    }
}

/// Exists until a whole pass has left no entry behind.
#[derive(Debug)]
pub(super) struct Overflow {
    pub entries: u64,
    pub bytes: u64,
    /// No entry has a lower version.
    pub oldest: Version,
    pass: Pass,
    /// Whether the next page begins a pass that skips the segments.
    restarts: bool,
    /// When the next page may be read.
    read_at: MonotonicUs,
    is_reading: bool,
}

#[derive(Debug, Default)]
struct Pass {
    after: Option<ObjectId>,
    /// Whether it seeks past the segments, so that the other objects are back first.
    skips_segments: bool,
    /// Whether an entry was moved to the disk, or left there, since the pass began.
    has_leftovers: bool,
}

impl Outbox {
    /// Counts a salvaged entry that is not queued yet into the window, or moves it to the overflow.
    pub(super) fn admit_salvaged(&mut self, key: &ObjectId) {
        self.window.remove(key);
        if self.window.untried.len() < self.window_len || !self.evict(key) {
            self.window.untried.insert(key.clone());
        }
    }

    /// Frees the place of a salvaged entry whose merge has failed, so that it holds up no others.
    pub(super) fn on_merge_failed(&mut self, now: Now, key: &ObjectId) {
        if !self.window.untried.remove(key) {
            return;
        }
        if self.window.failed.len() < self.window_len || !self.evict(key) {
            self.window.failed.insert(key.clone());
        } else if let Some(overflow) = &mut self.overflow {
            // The entry loses its own backoff.
            overflow.read_at = overflow.read_at.max(now.monotonic).plus_us(RETRY_SPACING_US);
        }
    }

    /// Begins again without delay, because merges may succeed now.
    pub(super) fn restart_overflow(&mut self) {
        if let Some(overflow) = &mut self.overflow {
            overflow.restarts = true;
            overflow.read_at = MonotonicUs(0);
        }
    }

    /// Moves an entry to the overflow, unless anything depends on its state in memory. Returns whether it did.
    fn evict(&mut self, key: &ObjectId) -> bool {
        let is_needed = key.moved().is_some()
            || self.entries.contains_key(&key.of_move())
            || self.flushes.waits_for(key);
        let Some(entry) = self.entries.get_mut(key).filter(|entry| entry.is_idle() && !is_needed)
        else {
            return false;
        };
        let Some(version) = entry.persisted.take() else { return false };
        let overflow = self.overflow.get_or_insert_with(|| Overflow {
            entries: 0,
            bytes: 0,
            oldest: version,
            pass: Pass::default(),
            restarts: true,
            read_at: MonotonicUs(0),
            is_reading: false,
        });
        overflow.entries += 1;
        overflow.bytes += entry.bytes;
        overflow.oldest = overflow.oldest.min(version);
        overflow.pass.has_leftovers = true;
        self.reindex(key);
        debug_assert!(!self.entries.contains_key(key), "{key} is in the overflow and in memory");
        true
    }

    /// Takes an entry from the overflow, if it is there, without queueing it. Returns whether it was.
    pub(super) fn take_from_overflow(
        &mut self,
        key: &ObjectId,
        env: &dyn OutboxEnv,
    ) -> Result<bool, OutboxRefusal> {
        let Some(overflow) = self.overflow.as_mut().filter(|_| !self.entries.contains_key(key))
        else {
            return Ok(false);
        };
        let value = match env.entry(key) {
            // No load finds a corrupt entry, and any write replaces it.
            Err(_) if env.is_corrupt(key) => None,
            read => read.map_err(OutboxRefusal::Unreadable)?,
        };
        let Some(loaded) = value.and_then(|value| LoadedEntry::of(key.clone(), &value)) else {
            return Ok(false);
        };
        overflow.entries = overflow.entries.saturating_sub(1);
        overflow.bytes = overflow.bytes.saturating_sub(super::entry_bytes(key, loaded.bytes));
        self.insert_loaded(&loaded);
        self.window.untried.insert(loaded.id);
        Ok(true)
    }

    /// Queues an entry for a merge, if it is in the overflow. Every request about an object begins with this.
    pub(super) fn queue_from_overflow(
        &mut self,
        now: Now,
        key: &ObjectId,
        env: &dyn OutboxEnv,
    ) -> Result<(), OutboxRefusal> {
        if self.take_from_overflow(key, env)? {
            self.schedule(key, now.monotonic);
        }
        Ok(())
    }

    pub(super) fn overflow_due(&self) -> Option<MonotonicUs> {
        let has_room = self.window.untried.len() <= self.window_len / 2;
        self.overflow
            .as_ref()
            .filter(|overflow| has_room && !overflow.is_reading)
            .map(|overflow| overflow.read_at)
    }

    pub(super) fn read_overflow(&mut self, now: Now) {
        let is_due = self.overflow_due().is_some_and(|at| at <= now.monotonic);
        let Some(overflow) = self.overflow.as_mut().filter(|_| is_due) else { return };
        if std::mem::take(&mut overflow.restarts) {
            overflow.pass = Pass { skips_segments: true, ..Pass::default() };
        }
        overflow.is_reading = true;
        self.out.push(OutboxEffect::Load { after: overflow.pass.after.clone() });
    }

    /// Only the page's keys count, since an entry may have changed or gone after it was read.
    pub(super) fn on_overflow_page(
        &mut self,
        now: Now,
        mut page: Vec<LoadedEntry>,
        env: &dyn OutboxEnv,
    ) {
        let unreadable =
            page.iter().filter(|it| self.queue_from_overflow(now, &it.id, env).is_err()).count();
        let Some(overflow) = &mut self.overflow else { return };
        overflow.pass.has_leftovers |= unreadable > 0;
        overflow.is_reading = false;
        match page.pop() {
            Some(last) if overflow.pass.skips_segments => {
                overflow.pass.after = Some(skip_segments(last.id, env))
            }
            Some(last) => overflow.pass.after = Some(last.id),
            None if overflow.pass.skips_segments => overflow.pass = Pass::default(),
            None if overflow.pass.has_leftovers => {
                overflow.pass = Pass::default();
                self.pause_overflow(now);
            }
            None => self.overflow = None,
        }
    }

    pub(super) fn pause_overflow(&mut self, now: Now) {
        if let Some(overflow) = &mut self.overflow {
            overflow.read_at = now.monotonic.plus_us(PASS_PAUSE_US);
            overflow.is_reading = false;
        }
    }

    /// Returns a lower bound of the versions that may still be merged.
    pub(super) fn oldest_version(&self) -> Option<Version> {
        let in_memory = self.oldest.first().map(|(version, _)| *version);
        in_memory.into_iter().chain(self.overflow.as_ref().map(|overflow| overflow.oldest)).min()
    }

    pub(super) fn overflow_entries(&self) -> u64 {
        self.overflow.as_ref().map_or(0, |overflow| overflow.entries)
    }
}

fn skip_segments(key: ObjectId, env: &dyn OutboxEnv) -> ObjectId {
    match (env.catalog(), key.copied()) {
        (Some(catalog), Some(id)) => catalog.segment_prefixes().skip(id).of_copy(),
        (Some(catalog), None) => catalog.segment_prefixes().skip(key),
        (None, _) => key,
    }
}
