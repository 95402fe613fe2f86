//! Decides when a replica flushes each pending list that it stores (history rule 2).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use super::{Pending, pending::FLUSH_LEN};
use crate::{
    model::{
        backoff,
        object::{ObjectId, Version},
        time::{Expiry, MonotonicUs, UnixMs},
    },
    state_machine::Now,
};

/// The longest wait of a short list.
const WAIT_MS: u64 = 300_000;
/// The time for the proposer's flush of a long list.
const PROPOSER_WAIT_MS: u64 = 3_000;
/// A chosen list that has waited longer for its flush is read again. Its segments may have been deleted since.
const CHOSEN_AGE_MAX_US: u64 = 5_000_000;
/// The responsible replica lets the round that it has just accepted end first.
const FIRST_DELAY_US: u64 = 2_000;
/// The other replicas leave it this much time.
const OTHERS_DELAY_US: u64 = 30_000_000;
const RETRY_MIN_US: u64 = 100_000;
const RETRY_MAX_US: u64 = 10_000_000;
/// Maximum number of flushes in flight.
const RUNNING_MAX: usize = 64;

/// A pending list with samples, as a replica stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitingList {
    pub rule: Version,
    pub len: usize,
    pub since: UnixMs,
    pub is_deleted: bool,
    pub expires_at: Option<Expiry>,
    pub is_responsible: bool,
}

/// What waits at the node that is responsible for it, and the node's flushes since its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backlog {
    pub waiting: u64,
    pub oldest: Option<UnixMs>,
    pub flushes: u64,
    pub failures: u64,
    /// Why the flush of a list that still waits has failed.
    pub error: Option<String>,
}

#[derive(Debug)]
struct Entry {
    list: WaitingList,
    due: MonotonicUs,
    /// The flushes that have left the local list as it was.
    attempts: u32,
    /// The list as a round has chosen it, no earlier than `due`.
    chosen: Option<Pending>,
}

#[derive(Debug)]
pub struct DueFlush {
    pub id: ObjectId,
    pub rule: Version,
    /// The chosen list, if no round is needed to learn it.
    pub chosen: Option<Pending>,
}

#[derive(Debug, Default)]
pub struct FlushSchedule {
    entries: BTreeMap<ObjectId, Entry>,
    /// The entries that are not running.
    timers: BTreeSet<(MonotonicUs, ObjectId)>,
    /// Each with its list at the start.
    running: BTreeMap<ObjectId, WaitingList>,
    /// The counters and the last error of each rule.
    totals: BTreeMap<Version, Backlog>,
}

impl FlushSchedule {
    /// Returns whether a subject's flush is near, so that each write of its register may cancel it.
    pub fn is_urgent(&self, id: &ObjectId) -> bool {
        self.entries.get(id).is_some_and(|entry| entry.list.len >= FLUSH_LEN || entry.attempts > 0)
    }

    /// Takes a subject's present list.
    pub fn set(&mut self, now: Now, id: &ObjectId, list: Option<WaitingList>) {
        let Some(list) = list else {
            if let Some(before) = self.entries.remove(id) {
                self.timers.remove(&(before.due, id.clone()));
            }
            return;
        };
        let wait_ms = match list.len >= FLUSH_LEN {
            _ if list.is_deleted => 0,
            true => PROPOSER_WAIT_MS,
            false => WAIT_MS.saturating_sub(now.wall.0.saturating_sub(list.since.0)),
        };
        let delay_us = if list.is_responsible { FIRST_DELAY_US } else { OTHERS_DELAY_US };
        let due = now.monotonic.plus_us(wait_ms * 1_000 + delay_us);
        let new = || Entry { list, due, attempts: 0, chosen: None };
        let entry = self.entries.entry(id.clone()).or_insert_with(new);
        let (before, is_running) = (entry.due, self.running.contains_key(id));
        if entry.list.since != list.since {
            *entry = new();
        } else if entry.attempts == 0 {
            entry.due = due.min(before);
        }
        entry.list = list;
        if entry.due != before || is_running {
            self.timers.remove(&(before, id.clone()));
        }
        if !is_running {
            self.timers.insert((entry.due, id.clone()));
        }
    }

    /// Flushes a subject at once if the list that has just been chosen is due, unless a flush runs or has failed.
    pub fn expedite<'a>(
        &mut self,
        now: Now,
        id: &ObjectId,
        chosen_list: impl FnOnce(Version) -> Option<&'a Pending>,
    ) {
        let Some(entry) = self.entries.get_mut(id).filter(|entry| entry.attempts == 0) else {
            return;
        };
        let is_due = |list: &&Pending| list.since == entry.list.since && list.is_due(now.wall);
        if let Some(list) = chosen_list(entry.list.rule).filter(is_due)
            && self.timers.remove(&(entry.due, id.clone()))
        {
            entry.chosen = Some(list.clone());
            entry.due = entry.due.min(now.monotonic);
            self.timers.insert((entry.due, id.clone()));
        }
    }

    /// Reconsiders for which subjects this node is responsible.
    pub fn reassign(&mut self, now: Now, is_responsible: impl Fn(&ObjectId) -> bool) {
        let changed = self
            .entries
            .iter()
            .filter(|(id, entry)| is_responsible(id) != entry.list.is_responsible);
        for (id, list) in Vec::from_iter(changed.map(|(id, entry)| (id.clone(), entry.list))) {
            self.set(now, &id, Some(WaitingList { is_responsible: !list.is_responsible, ..list }));
        }
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.timers.first().filter(|_| self.running.len() < RUNNING_MAX).map(|(due, _)| *due)
    }

    /// Returns the next flush to run.
    pub fn start(&mut self, now: MonotonicUs) -> Option<DueFlush> {
        self.next_due().filter(|due| *due <= now)?;
        let (due, id) = self.timers.pop_first()?;
        let entry = self.entries.get_mut(&id)?;
        self.running.insert(id.clone(), entry.list);
        let chosen = entry.chosen.take().filter(|_| now.since(due) <= CHOSEN_AGE_MAX_US);
        Some(DueFlush { id, rule: entry.list.rule, chosen })
    }

    /// Ends a flush. It is repeated until [`set`](Self::set) reports another list.
    pub fn finish(&mut self, now: MonotonicUs, id: &ObjectId, error: Option<String>) {
        let Some(flushed) = self.running.remove(id) else { return };
        let totals = self.totals.entry(flushed.rule).or_default();
        match error {
            None => totals.flushes += 1,
            Some(error) => {
                totals.failures += 1;
                totals.error = Some(format!("{id}: {error}"));
            }
        }
        let Some(entry) = self.entries.get_mut(id) else { return };
        if entry.list.since == flushed.since {
            let delay_us = backoff::exponential(RETRY_MIN_US, entry.attempts, RETRY_MAX_US);
            entry.due = now.plus_us(delay_us);
            entry.attempts = entry.attempts.saturating_add(1);
        }
        self.timers.insert((entry.due, id.clone()));
    }

    /// Returns whether several flushes have left the local list as it was.
    pub fn is_repeating(&self, id: &ObjectId) -> bool {
        self.entries.get(id).is_some_and(|entry| entry.attempts > 1)
    }

    /// Forgets the counters of the rules that no longer exist.
    pub fn retain_rules(&mut self, exists: impl Fn(Version) -> bool) {
        self.totals.retain(|rule, _| exists(*rule));
    }

    /// Takes time in proportion to the number of lists.
    pub fn backlog(&self, rule: Version) -> Backlog {
        let mut backlog = self.totals.get(&rule).cloned().unwrap_or_default();
        let mut is_failing = false;
        for Entry { list, attempts, .. } in self.entries.values() {
            if list.rule == rule && list.is_responsible {
                backlog.waiting += list.len as u64;
                backlog.oldest = Some(backlog.oldest.map_or(list.since, |it| it.min(list.since)));
                is_failing |= *attempts > 1;
            }
        }
        Backlog { error: backlog.error.filter(|_| is_failing), ..backlog }
    }

    /// Returns the subjects with lists that no listing shows, in order.
    pub fn deleted_subjects(
        &self,
        rule: Version,
        after: Option<&ObjectId>,
        now: UnixMs,
    ) -> impl Iterator<Item = &ObjectId> {
        let later = self.entries.range::<ObjectId, _>((
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        ));
        later.filter_map(move |(id, Entry { list, .. })| {
            let is_absent = list.is_deleted || list.expires_at.is_some_and(|at| at.is_over(now));
            (list.rule == rule && is_absent).then_some(id)
        })
    }
}
