//! Keeps one set of fences equal to the objects under its prefix, and decides when the set may be used (trigger
//! rule 2). It follows a watch, which converges by the watch rules.
//!
//! Invariant: a set is taken into use only when it is complete. A copy from the disk counts only if the network
//! cannot confirm it.

use std::collections::{BTreeMap, BTreeSet};

use super::{FenceRecord, FenceSet, TriggerFaults};
use crate::{
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    state_machine::{NoResponse, Now, StateMachine},
};

const RETRY_US: u64 = 1_000_000;
/// Maximum number of reads in flight.
const READS_MAX: usize = 32;
/// A watch is degraded for a moment after any start. A group counts as down after this time.
const DEGRADED_US: u64 = 2_000_000;
/// The time that a degraded set gets beyond that, to read the fences which its watch has not shown.
const READS_US: u64 = 1_000_000;
/// The longest wait for a watch to fall silent after its groups are back.
const SETTLE_MAX_US: u64 = 5_000_000;
/// A watch that is silent for this long before its snapshot ends counts as degraded.
const STALLED_US: u64 = 10_000_000;

/// What a watch of the prefix reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FenceChange {
    Put(FenceRecord),
    /// A version whose value is too large for an event.
    Large(ObjectId, Version),
    Removed(ObjectId),
    /// A new snapshot follows.
    Gap,
    SnapshotEnd,
    /// These groups, or members as `group/node`, do not respond. Empty once the watch has recovered.
    Missing(Vec<String>),
}

#[derive(Debug)]
pub enum FollowerEvent {
    /// The set has the node's copy, if that was not in use already.
    Started {
        is_complete: bool,
    },
    Changes(Vec<FenceChange>),
    WatchEnded,
    Reads(Vec<FenceRead>),
    Tick,
}

/// Completion of [`FollowerEffect::Read`].
#[derive(Debug)]
pub struct FenceRead {
    pub id: ObjectId,
    pub snapshot: u64,
    /// `None` if the fence does not exist.
    pub result: Result<Option<FenceRecord>, NoResponse>,
}

/// All but a read must end before the next step.
#[derive(Debug, PartialEq)]
pub enum FollowerEffect {
    /// Watch the prefix, with values.
    Watch,
    /// Run a safe read.
    Read { id: ObjectId, snapshot: u64 },
    /// Write changes to the disk, and apply them to the set. `None` removes a fence.
    Apply(BTreeMap<ObjectId, Option<FenceRecord>>),
    /// Record that the copy on disk is complete, and take the set into use.
    Finish,
    /// Set [`FenceSet::missing`].
    Missing(Vec<String>),
}

#[derive(Debug, Default)]
pub struct Follower {
    has_copy: bool,
    /// Counts the snapshots. A read counts only for the one in which it began.
    snapshot: u64,
    has_snapshot: bool,
    /// Fences of the set that the snapshot has not shown. A snapshot lacks the objects of a group that is down, so
    /// only a read shows such a fence as deleted.
    unseen: BTreeSet<ObjectId>,
    unread: BTreeMap<ObjectId, Version>,
    /// The fences that the present pass has yet to read, and those that it is reading.
    queued: Vec<ObjectId>,
    reading: BTreeSet<ObjectId>,
    passes: u32,
    pass_at: Option<MonotonicUs>,
    /// The groups that the watch lacks. Single members do not count, since their objects have other replicas.
    missing: Vec<String>,
    degraded_since: Option<MonotonicUs>,
    /// A watch whose groups are back, while members are still missing, may be catching up until then.
    settled_at: Option<MonotonicUs>,
    watch_at: Option<MonotonicUs>,
    heard_at: MonotonicUs,
    /// When to give up on a set that is not in use.
    give_up_at: Option<MonotonicUs>,
    changes: BTreeMap<ObjectId, Option<FenceRecord>>,
    faults: TriggerFaults,
}

impl StateMachine for Follower {
    type Event = FollowerEvent;
    type Effect = FollowerEffect;
    type Env<'a> = FenceSet;

    fn step(&mut self, now: Now, event: FollowerEvent, set: &FenceSet) -> Vec<FollowerEffect> {
        let (now, mut out) = (now.monotonic, Vec::new());
        match event {
            FollowerEvent::Started { is_complete } => {
                (self.has_copy, self.watch_at, self.heard_at) = (is_complete, Some(now), now);
            }
            FollowerEvent::Changes(changes) if changes.is_empty() => {}
            FollowerEvent::Changes(changes) => {
                // After the snapshot, changes are no progress towards a complete set.
                if !self.has_snapshot {
                    self.heard_at = now;
                }
                changes.into_iter().for_each(|change| self.on_change(now, change, set));
                let latest = self.heard_at.plus_us(SETTLE_MAX_US);
                self.settled_at = self.settled_at.map(|_| now.plus_us(RETRY_US).min(latest));
            }
            FollowerEvent::WatchEnded => {
                self.begin_snapshot(set);
                self.watch_at = Some(now.plus_us(RETRY_US));
            }
            FollowerEvent::Reads(reads) => reads.into_iter().for_each(|it| self.on_read(now, it)),
            FollowerEvent::Tick => {}
        }
        if self.watch_at.take_if(|at| *at <= now).is_some() {
            self.begin_snapshot(set);
            (self.missing, self.degraded_since, self.settled_at) = Default::default();
            out.push(FollowerEffect::Watch);
        }
        self.settled_at.take_if(|at| *at <= now);
        if !self.changes.is_empty() {
            out.push(FollowerEffect::Apply(std::mem::take(&mut self.changes)));
        }
        self.start_reads(now, &mut out);
        self.give_up_at = None;
        if !set.is_loaded() {
            out.extend(self.assess(now, set));
        }
        out
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        [self.watch_at, self.pass_at, self.settled_at, self.give_up_at].into_iter().flatten().min()
    }
}

impl Follower {
    #[cfg(test)]
    pub(crate) fn with_faults(faults: TriggerFaults) -> Self {
        Self { faults, ..Self::default() }
    }

    fn begin_snapshot(&mut self, set: &FenceSet) {
        let ids = set.ids().chain(self.changes.keys());
        let exists = |id: &&ObjectId| self.changes.get(*id).is_none_or(Option::is_some);
        self.unseen = ids.filter(exists).cloned().collect();
        self.snapshot += 1;
        (self.unread, self.queued, self.reading) = Default::default();
        (self.has_snapshot, self.passes, self.pass_at) = (false, 0, None);
    }

    fn on_change(&mut self, now: MonotonicUs, change: FenceChange, set: &FenceSet) {
        let is_known = |id: &ObjectId, version| set.get(id).is_some_and(|it| it.version == version);
        match change {
            FenceChange::Put(FenceRecord { id, version, .. }) | FenceChange::Large(id, version)
                if is_known(&id, version) =>
            {
                self.on_seen(&id);
                self.changes.remove(&id);
            }
            FenceChange::Put(record) => {
                self.on_seen(&record.id);
                self.changes.insert(record.id.clone(), Some(record));
            }
            FenceChange::Large(id, version) => {
                self.unseen.remove(&id);
                self.unread.insert(id, version);
            }
            FenceChange::Removed(id) => {
                self.on_seen(&id);
                self.changes.insert(id, None);
            }
            FenceChange::Gap => {
                self.begin_snapshot(set);
                self.heard_at = now;
            }
            FenceChange::SnapshotEnd => self.has_snapshot = true,
            FenceChange::Missing(mut names) => {
                let has_recovered = names.is_empty();
                names.retain(|name| !name.contains('/'));
                let was_degraded = self.degraded_since.is_some() || self.settled_at.is_some();
                self.settled_at =
                    (was_degraded && names.is_empty() && !has_recovered).then_some(now);
                self.degraded_since =
                    self.degraded_since.or(Some(now)).filter(|_| !names.is_empty());
                (self.missing, self.heard_at) = (names, now);
            }
        }
    }

    fn on_seen(&mut self, id: &ObjectId) {
        self.unseen.remove(id);
        self.unread.remove(id);
    }

    /// The watch reports any other version than the awaited one.
    fn on_read(&mut self, now: MonotonicUs, FenceRead { id, snapshot, result }: FenceRead) {
        if snapshot != self.snapshot {
            return;
        }
        self.reading.remove(&id);
        if let Ok(found) = result {
            self.heard_at = now;
            let is_awaited = match &found {
                Some(record) => self.unread.get(&id) == Some(&record.version),
                None => self.unseen.contains(&id),
            };
            if is_awaited {
                self.on_seen(&id);
                self.changes.insert(id, found);
            }
        }
    }

    fn is_needed(&self, id: &ObjectId) -> bool {
        self.unread.contains_key(id) || self.has_snapshot && self.unseen.contains(id)
    }

    /// Reads in passes, with a pause after one that has left something over.
    fn start_reads(&mut self, now: MonotonicUs, out: &mut Vec<FollowerEffect>) {
        let is_idle = self.queued.is_empty() && self.reading.is_empty();
        let has_work = !self.unread.is_empty() || self.has_snapshot && !self.unseen.is_empty();
        if !has_work {
            (self.passes, self.pass_at) = (0, None);
        } else if is_idle {
            let pause_us = if self.passes == 0 { 0 } else { RETRY_US };
            if *self.pass_at.get_or_insert(now.plus_us(pause_us)) <= now {
                let unseen = self.unseen.iter().filter(|_| self.has_snapshot);
                self.queued = unseen.chain(self.unread.keys()).cloned().collect();
                (self.passes, self.pass_at) = (self.passes.saturating_add(1), None);
            }
        }
        while self.reading.len() < READS_MAX
            && let Some(id) = self.queued.pop()
        {
            if self.is_needed(&id) && self.reading.insert(id.clone()) {
                out.push(FollowerEffect::Read { id, snapshot: self.snapshot });
            }
        }
        if has_work && self.reading.is_empty() {
            self.pass_at.get_or_insert(now.plus_us(RETRY_US));
        }
    }

    /// Decides about a set that is not in use.
    fn assess(&mut self, now: MonotonicUs, set: &FenceSet) -> Option<FollowerEffect> {
        let is_synchronised = self.has_snapshot && self.unseen.is_empty() && self.unread.is_empty();
        let is_complete =
            is_synchronised && self.degraded_since.is_none() && self.settled_at.is_none();
        if is_complete || self.has_copy && self.faults.trusts_stored_fences {
            return Some(FollowerEffect::Finish);
        }
        let wait_us = DEGRADED_US + if self.reading.is_empty() { 0 } else { READS_US };
        let stalled_at = self.heard_at.plus_us(STALLED_US);
        let give_up_at = self.degraded_since.map_or(stalled_at, |since| since.plus_us(wait_us));
        let missing = match now < give_up_at {
            true => Vec::new(),
            false if self.has_copy => return Some(FollowerEffect::Finish),
            false if self.missing.is_empty() => vec!["the fences' groups".to_owned()],
            false => self.missing.clone(),
        };
        self.give_up_at = Some(give_up_at).filter(|at| now < *at);
        (missing != set.missing).then_some(FollowerEffect::Missing(missing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::id;

    #[test]
    fn set_is_taken_into_use_although_its_fences_keep_changing_while_a_member_is_down() {
        let missing = |name: &str| FenceChange::Missing(vec![name.to_owned()]);
        let (mut follower, set) = (Follower::default(), FenceSet::default());
        let mut step = |ms: u64, event| {
            let now = Now::at(MonotonicUs(ms * 1_000));
            follower.step(now, event, &set).contains(&FollowerEffect::Finish)
        };
        step(0, FollowerEvent::Started { is_complete: false });
        let start = vec![missing("g"), FenceChange::SnapshotEnd, missing("g/n")];
        assert!(!step(0, FollowerEvent::Changes(start)));
        let change = || FollowerEvent::Changes(vec![FenceChange::Removed(id("f1"))]);
        assert_eq!((1..100).find(|tick| step(tick * 500, change())), Some(10));
    }
}
