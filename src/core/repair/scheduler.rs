//! The queue of repair rounds, with a concurrency limit and a byte rate limit.

use std::collections::{BTreeMap, VecDeque};

use super::{Now, RepairEffect, RepairOptions, Ticket};
use crate::{
    model::{
        backoff,
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        token_bucket::TokenBucket,
    },
    register::{RegisterOp, RegisterOutcome},
};

/// Maximum number of queued rounds.
const QUEUE_MAX: usize = 4_096;
/// Maximum attempts per round. After that, the next comparison has to find the object again.
const TRIES_MAX: u32 = 3;
/// Base backoff after a failed round.
const RETRY_US: u64 = 1_000_000;
/// Overhead charged per round, in addition to its values.
const ROUND_BYTES: u64 = 256;

/// The sweeper's counters since it started, and its current work.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairStatus {
    /// Whether this node is known to be up to date: all members are alive, each has been compared
    /// with since it was last unreachable or this node had no lease, and no difference remains.
    pub is_current: bool,
    /// Start of the current busy period; `None` = idle.
    pub running_since: Option<UnixMs>,
    /// The peer of the comparison in flight.
    pub comparing: Option<NodeId>,
    /// Members with an explicitly requested comparison that has not finished.
    pub requested: u64,
    /// Comparisons finished.
    pub compared: u64,
    /// Comparisons that found no difference.
    pub equal: u64,
    /// Comparisons interrupted.
    pub interrupted: u64,
    /// When the last comparison finished.
    pub last_compared: Option<UnixMs>,
    /// Objects whose replicas differed.
    pub differing: u64,
    /// Objects repaired.
    pub repaired: u64,
    /// Estimated bytes transferred by repairs.
    pub repaired_bytes: u64,
    /// Expired objects replaced with tombstones.
    pub expired: u64,
    /// Tombstones purged.
    pub purged: u64,
    /// Tombstones that the last scan found and could not purge yet.
    pub retained_tombstones: u64,
    /// The member whose missing watermark blocks garbage collection, if any.
    pub gc_blocked_by: Option<NodeId>,
    /// Rounds given up; the next scan finds their objects again.
    pub failed: u64,
    /// Objects that wait for a round or are in one.
    pub left: u64,
    /// When the oldest of them was queued.
    pub oldest: Option<UnixMs>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    Damaged,
    Differs,
    Expired,
    Tombstone,
}

/// A queued round.
#[derive(Debug, Clone)]
pub(super) struct RepairTask {
    pub id: ObjectId,
    pub operation: RegisterOp,
    pub reason: Reason,
    /// Estimated bytes to transfer.
    pub bytes: u64,
    /// The only epoch in which it may run; `None` = any.
    pub epoch: Option<u64>,
    pub since: UnixMs,
    pub tries: u32,
}

impl RepairTask {
    /// Returns a round that transfers no value, and may run in any epoch.
    pub fn new(id: ObjectId, operation: RegisterOp, reason: Reason, since: UnixMs) -> Self {
        Self { id, operation, reason, bytes: 0, epoch: None, since, tries: 0 }
    }
}

/// Rounds that are queued, backing off or in flight.
#[derive(Debug)]
pub(super) struct RepairScheduler {
    options: RepairOptions,
    queue: VecDeque<RepairTask>,
    retries: BTreeMap<(MonotonicUs, Ticket), RepairTask>,
    in_flight: BTreeMap<Ticket, RepairTask>,
    counts: BTreeMap<Reason, usize>, // invariant: tasks per reason in the three fields above
    /// Holds the bytes of one second.
    budget: TokenBucket,
}

impl RepairScheduler {
    pub fn new(options: RepairOptions, now: MonotonicUs) -> Self {
        Self {
            budget: TokenBucket::empty(options.bytes_per_s, options.bytes_per_s, now),
            options,
            queue: VecDeque::new(),
            retries: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            counts: BTreeMap::new(),
        }
    }

    /// Returns how many more rounds can be queued.
    pub fn capacity(&self) -> usize {
        QUEUE_MAX.saturating_sub(self.left())
    }

    pub fn left(&self) -> usize {
        self.queue.len() + self.retries.len() + self.in_flight.len()
    }

    /// Returns the number of unfinished rounds with this reason.
    pub fn count(&self, reason: Reason) -> usize {
        self.counts.get(&reason).copied().unwrap_or_default()
    }

    pub fn has(&self, reason: Reason) -> bool {
        self.count(reason) > 0
    }

    pub fn is_repairing(&self, id: &ObjectId) -> bool {
        self.tasks().any(|task| task.reason == Reason::Differs && task.id == *id)
    }

    fn drop_one(&mut self, reason: Reason) {
        if let Some(count) = self.counts.get_mut(&reason) {
            *count -= 1;
        }
    }

    pub fn oldest(&self) -> Option<UnixMs> {
        self.tasks().map(|task| task.since).min()
    }

    fn tasks(&self) -> impl Iterator<Item = &RepairTask> {
        self.queue.iter().chain(self.retries.values()).chain(self.in_flight.values())
    }

    pub fn enqueue(&mut self, task: RepairTask) {
        *self.counts.entry(task.reason).or_default() += 1;
        self.queue.push_back(task);
    }

    /// Drops the tasks that are bound to another epoch, unless they are in flight.
    pub fn retain_epoch(&mut self, epoch: Option<u64>) {
        let fits = |task: &RepairTask| task.epoch.is_none() || task.epoch == epoch;
        self.queue.retain(fits);
        self.retries.retain(|_, task| fits(task));
        let reasons: Vec<_> = self.tasks().map(|task| task.reason).collect();
        self.counts.clear();
        for reason in reasons {
            *self.counts.entry(reason).or_default() += 1;
        }
    }

    /// Returns the reason of a round that has failed for the last time.
    pub fn on_ended(
        &mut self,
        now: Now,
        ticket: Ticket,
        ended: &RegisterOutcome,
        status: &mut super::RepairStatus,
    ) -> Option<Reason> {
        let mut task = self.in_flight.remove(&ticket)?;
        if *ended == RegisterOutcome::Done {
            self.drop_one(task.reason);
            match task.reason {
                Reason::Damaged | Reason::Differs => {
                    status.repaired += 1;
                    status.repaired_bytes += task.bytes;
                }
                Reason::Expired => status.expired += 1,
                Reason::Tombstone => status.purged += 1,
            }
            return None;
        }
        task.tries += 1;
        if task.tries >= TRIES_MAX {
            self.drop_one(task.reason);
            status.failed += 1;
            return Some(task.reason);
        }
        let at = now.monotonic.plus_us(backoff::exponential(
            RETRY_US,
            task.tries,
            RETRY_US << TRIES_MAX,
        ));
        self.retries.insert((at, ticket), task);
        None
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        let retries = self.retries.keys().next().map(|(at, _)| *at);
        let is_held = !self.budget.has(0) && !self.queue.is_empty();
        let refilled_at = is_held.then(|| self.budget.time_of(0));
        let refilled_at = refilled_at.filter(|_| self.in_flight.len() < self.options.rounds_max);
        retries.into_iter().chain(refilled_at).min()
    }

    /// Starts as many rounds as the limits allow.
    pub fn run(&mut self, now: Now, last: &mut Ticket, effects: &mut Vec<RepairEffect>) {
        self.budget.refill(now.monotonic);
        while let Some(entry) = self.retries.first_entry() {
            if entry.key().0 > now.monotonic {
                break;
            }
            self.queue.push_back(entry.remove());
        }
        while self.in_flight.len() < self.options.rounds_max && self.budget.has(0) {
            let Some(task) = self.queue.pop_front() else { break };
            self.budget.take(task.bytes + ROUND_BYTES);
            let (id, operation) = (task.id.clone(), task.operation.clone());
            let ticket = last.issue();
            effects.push(RepairEffect::Run { ticket, id, operation });
            self.in_flight.insert(ticket, task);
        }
    }
}
