//! Starts the queued transfers in batches.
//!
//! The transfers of a batch take each step at about the same time, so they share frames, commits and
//! signatures.

use std::collections::{BTreeMap, VecDeque};

use crate::model::{
    GroupName, concurrency_limit::ConcurrencyLimit, object::ObjectId, time::MonotonicUs,
};

/// Maximum size of a batch, and the queueing delay of a transfer at which batches shrink.
const BATCH_MAX: usize = 400;
const QUEUEING_DELAY_MAX_US: u64 = 1_000_000;
/// The time after which a batch counts as ended, so that a silent group delays the others no longer.
const BATCH_TIMEOUT_US: u64 = 4_000_000;
/// Backoff for a target group that took no object of a batch.
const BACKOFF_US: u64 = 30_000_000;

#[derive(Debug)]
pub(super) struct Batches {
    /// The least time for each transfer.
    interval_us: u64,
    queue: VecDeque<(ObjectId, GroupName)>,
    /// The start time of each running transfer.
    in_flight: BTreeMap<ObjectId, MonotonicUs>,
    /// The start time of the running batch.
    running_since: Option<MonotonicUs>,
    limit: ConcurrencyLimit,
    next_at: MonotonicUs,
    /// When the last transfer that has succeeded began, for each target.
    succeeded_at: BTreeMap<GroupName, MonotonicUs>,
    /// The same for those that have failed, and the end of the backoff.
    failed: BTreeMap<GroupName, (MonotonicUs, MonotonicUs)>,
}

impl Batches {
    pub fn new(interval_us: u64) -> Self {
        // A batch takes at most two seconds of the rate.
        let max = (2_000_000 / interval_us.max(1)).clamp(1, BATCH_MAX as u64) as usize;
        Self {
            interval_us,
            queue: VecDeque::new(),
            in_flight: BTreeMap::new(),
            running_since: None,
            limit: ConcurrencyLimit::new(1, max, QUEUEING_DELAY_MAX_US),
            next_at: MonotonicUs::default(),
            succeeded_at: BTreeMap::new(),
            failed: BTreeMap::new(),
        }
    }

    pub fn set_queue(&mut self, transfers: impl IntoIterator<Item = (ObjectId, GroupName)>) {
        self.queue = transfers.into_iter().collect();
    }

    pub fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    pub fn is_in_flight(&self, id: &ObjectId) -> bool {
        self.in_flight.contains_key(id)
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        let may_start = !self.queue.is_empty() && self.in_flight.len() < BATCH_MAX;
        let timeout = self.running_since.map(|since| since.plus_us(BATCH_TIMEOUT_US));
        timeout.or(may_start.then_some(self.next_at))
    }

    /// Returns the transfers of the next batch, if that is due.
    pub fn start(&mut self, now: MonotonicUs) -> Vec<(ObjectId, GroupName)> {
        self.running_since.take_if(|since| now.since(*since) >= BATCH_TIMEOUT_US);
        let mut batch = Vec::new();
        if self.next_due().is_none_or(|due| now < due) {
            return batch;
        }
        self.succeeded_at.retain(|_, at| now.since(*at) < 2 * BACKOFF_US);
        self.failed.retain(|to, (at, until)| now < *until && self.succeeded_at.get(to) < Some(at));
        while batch.len() < self.limit.get()
            && let Some((id, to)) = self.queue.pop_front()
        {
            // An object dropped here is queued again by a later scan.
            if !self.failed.contains_key(&to) && !self.in_flight.contains_key(&id) {
                self.in_flight.insert(id.clone(), now);
                batch.push((id, to));
            }
        }
        self.running_since = (!batch.is_empty()).then_some(now);
        self.next_at = now.plus_us(batch.len() as u64 * self.interval_us);
        batch
    }

    pub fn finish(&mut self, now: MonotonicUs, id: &ObjectId, to: GroupName, is_done: bool) {
        let Some(since) = self.in_flight.remove(id) else { return };
        self.limit.record(now.since(since), is_done);
        if is_done {
            self.succeeded_at.insert(to, since);
        } else {
            self.failed.insert(to, (since, now.plus_us(BACKOFF_US)));
        }
        let is_last = self.in_flight.values().all(|other| *other != since);
        self.running_since.take_if(|running| is_last && *running == since);
    }

    pub fn pause_until(&mut self, until: MonotonicUs) {
        self.next_at = self.next_at.max(until);
    }
}
