//! Resumption of interrupted transfers (home rule 4): which of them a node resumes, and in which order.

use std::collections::BTreeMap;

use super::{GroupName, queues::HomeQueues};
use crate::model::{
    object::{ObjectId, Version},
    time::MonotonicUs,
};

/// Interval at which a node checks its seals.
pub const SEAL_CHECK_INTERVAL_US: u64 = 2_000_000;
/// The checks that a seal outlasts before every replica resumes its transfer, not only the primary.
const CHECKS_BEFORE_ALL_RESUME: u32 = 3;
/// Timeout of a resumed transfer whose target is known and not lost. If the object is still sealed, the
/// next check queues it behind the others.
pub(super) const ATTEMPT_TIMEOUT_US: u64 = 10_000_000;
/// Concurrent transfers to one target while their queueing delay exceeds `DELAY_MAX_US`.
const IN_FLIGHT_MIN: usize = 32;
const DELAY_MAX_US: u64 = 400_000;
/// Queue length from which transfers without a known target are dropped. A later scan finds them again.
/// The others are limited by the node's seals, which are in memory anyway.
const WAITING_MAX: usize = 8_192;

/// A transfer that the other group has not acknowledged. Possibly no operation is driving it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnfinishedTransfer {
    pub id: ObjectId,
    /// The group for which the object is sealed, if that is known.
    pub target: Option<GroupName>,
}

/// A node's seals, each with the number of checks that it has outlasted, and its target.
#[derive(Debug, Default)]
pub struct SealAges(BTreeMap<(ObjectId, Version), (u32, Option<GroupName>)>);

impl SealAges {
    /// Records the current seals, and returns the transfers that this node should resume.
    pub fn check(
        &mut self,
        seals: Vec<(ObjectId, Version)>,
        is_primary: impl Fn(&ObjectId) -> bool,
        read_target: impl Fn(&ObjectId) -> Option<GroupName>,
    ) -> Vec<UnfinishedTransfer> {
        let (mut earlier, mut due) = (std::mem::take(&mut self.0), Vec::new());
        for seal in seals {
            let (age, mut target) =
                earlier.remove(&seal).map_or((0, None), |(age, to)| (age.saturating_add(1), to));
            let id = &seal.0;
            if age >= CHECKS_BEFORE_ALL_RESUME || (age > 0 && is_primary(id)) {
                target = target.or_else(|| read_target(id));
                due.push(UnfinishedTransfer { id: id.clone(), target: target.clone() });
            }
            self.0.insert(seal, (age, target));
        }
        due
    }
}

/// The transfers to resume, in a queue for each target.
#[derive(Debug)]
pub(super) struct ResumeQueues {
    queues: HomeQueues<ObjectId>,
    /// The queue in which each object waits. Its entries in other queues are obsolete.
    waiting: BTreeMap<ObjectId, Option<GroupName>>,
    /// The queue and the start of each running transfer.
    running: BTreeMap<ObjectId, (Option<GroupName>, MonotonicUs)>,
}

impl ResumeQueues {
    pub fn new() -> Self {
        let queues = HomeQueues::new(IN_FLIGHT_MIN, DELAY_MAX_US);
        Self { queues, waiting: BTreeMap::new(), running: BTreeMap::new() }
    }

    /// Queues a transfer, unless it runs or waits already. One whose target has become known moves to
    /// that queue.
    pub fn push(&mut self, UnfinishedTransfer { id, target }: UnfinishedTransfer) {
        let is_wanted = match self.waiting.get(&id) {
            Some(queue) => target.is_some() && *queue != target,
            None => target.is_some() || self.waiting.len() < WAITING_MAX,
        };
        if is_wanted && !self.running.contains_key(&id) {
            self.waiting.insert(id.clone(), target.clone());
            self.queues.push(target, id);
        }
    }

    /// Takes a transfer that may start, and drops those that another operation drives. It runs until
    /// [`finish`](Self::finish).
    pub fn start(
        &mut self,
        now: MonotonicUs,
        is_driven: impl Fn(&ObjectId) -> bool,
    ) -> Option<UnfinishedTransfer> {
        loop {
            let (target, id) = self.queues.start()?;
            if self.waiting.get(&id) == Some(&target) {
                self.waiting.remove(&id);
                if !is_driven(&id) {
                    self.running.insert(id.clone(), (target.clone(), now));
                    return Some(UnfinishedTransfer { id, target });
                }
            }
            self.queues.cancel(&target);
        }
    }

    pub fn finish(&mut self, now: MonotonicUs, id: &ObjectId, has_succeeded: bool) {
        if let Some((target, start)) = self.running.remove(id) {
            self.queues.finish(&target, now.since(start), has_succeeded);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: MonotonicUs = MonotonicUs(0);

    fn transfer(number: usize, target: Option<&str>) -> UnfinishedTransfer {
        let id = ObjectId::parse(&number.to_string()).unwrap();
        UnfinishedTransfer { id, target: target.map(GroupName::from) }
    }

    fn start_all(queues: &mut ResumeQueues) -> Vec<UnfinishedTransfer> {
        std::iter::from_fn(|| queues.start(NOW, |_| false)).collect()
    }

    #[test]
    fn primary_resumes_first_and_a_new_seal_starts_anew() {
        let (own, other) = (transfer(0, Some("to")), transfer(1, Some("to")));
        let mut ages = SealAges::default();
        let mut check = |time| {
            let epoch = Version { time, ..Version::default() };
            let seals = vec![(own.id.clone(), epoch), (other.id.clone(), epoch)];
            ages.check(seals, |id| *id == own.id, |_| own.target.clone())
        };
        assert_eq!([1, 1, 1].map(&mut check), [vec![], vec![own.clone()], vec![own.clone()]]);
        assert_eq!([1, 2].map(&mut check), [vec![own.clone(), other.clone()], vec![]]);
    }

    #[test]
    fn failed_transfer_is_queued_behind_the_others() {
        let mut queues = ResumeQueues::new();
        let all: Vec<_> = (0..=IN_FLIGHT_MIN).map(|number| transfer(number, Some("to"))).collect();
        all.iter().for_each(|transfer| queues.push(transfer.clone()));
        assert_eq!(start_all(&mut queues), all[..IN_FLIGHT_MIN]);
        queues.finish(NOW, &all[0].id, false);
        all.iter().for_each(|transfer| queues.push(transfer.clone()));
        assert_eq!(start_all(&mut queues), all[IN_FLIGHT_MIN..]);
        all[1..].iter().for_each(|transfer| queues.finish(NOW, &transfer.id, true));
        assert_eq!(start_all(&mut queues), all[..1]);
    }

    #[test]
    fn transfer_starts_once_in_the_queue_of_its_target() {
        let mut queues = ResumeQueues::new();
        [None, Some("to"), None].into_iter().for_each(|target| queues.push(transfer(0, target)));
        assert_eq!(start_all(&mut queues), [transfer(0, Some("to"))]);
        queues.push(transfer(1, Some("to")));
        assert_eq!(queues.start(NOW, |_| true), None);
        assert_eq!(start_all(&mut queues), []);
    }

    #[test]
    fn full_queue_still_takes_transfers_with_a_target() {
        let mut queues = ResumeQueues::new();
        (0..=WAITING_MAX).for_each(|number| queues.push(transfer(number, None)));
        assert_eq!(queues.waiting.len(), WAITING_MAX);
        queues.push(transfer(WAITING_MAX, Some("to")));
        assert!(start_all(&mut queues).contains(&transfer(WAITING_MAX, Some("to"))));
    }
}
