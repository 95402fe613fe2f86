//! Deduplicating queue of objects to publish, ordered by due time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    home::known_peers::KnownPeers,
    model::{
        backoff, hlc,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
};

/// Delay that coalesces successive changes of one object, and gathers changes into a batch.
pub const COALESCE_US: u64 = 800_000;
/// Queue capacity. Changes that overflow it are left to the next sweep.
pub const WAITING_MAX: usize = 65_536;
/// Initial and maximum backoff after a failure.
const BACKOFF_US: u64 = 1_000_000;
const BACKOFF_MAX_US: u64 = 300_000_000;

/// The reason for a publication. It determines what is read, and where it is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublishCause {
    /// A round of this node has decided this version. A local replica that has exactly this version
    /// is published without a quorum read.
    Committed(Version),
    /// The same for a move: the versions of the value and of the position.
    Moved([Version; 2]),
    /// The same for deferred reports, of which the first was in the period with this end (home rule 23).
    Reported { versions: [Version; 2], period_end: UnixMs },
    /// Only a quorum can tell the object's state.
    Unknown,
    /// A sweep has reached the object. Holders that have its current copy need only a refresh.
    Sweep,
    /// The holders have changed. Those among these earlier nodes have the copy already.
    Handoff(Arc<KnownPeers>),
}

impl PublishCause {
    /// Returns whether the publication is left to the author of the value that the local replica has (home rule 23).
    pub fn is_superseded_by(&self, stored: Version) -> bool {
        matches!(self, Self::Reported { versions: [own, _], period_end }
            if stored > *own && hlc::to_wall(stored) < *period_end)
    }

    /// Returns a cause that covers both.
    fn merged(&self, other: Self) -> Self {
        match (self, other) {
            (Self::Committed(one), Self::Committed(other)) => Self::Committed(other.max(*one)),
            (one, other) if *one == other => other,
            _ => Self::Unknown,
        }
    }
}

/// One object of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishTask {
    pub id: ObjectId,
    pub cause: PublishCause,
}

/// The result of a [`PublishTask`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishResult {
    /// Enough holders have responded, or this group is not the home.
    Done,
    /// Enough holders have responded, but none has had space for the object.
    NoSpace,
    /// No node outside the group is known.
    NoHolders,
    Failed,
    /// Not attempted: the batch was full.
    Deferred,
    /// Not sent: the value is too large for a batch.
    Large,
    /// Not sent: the author of a later change publishes the object.
    Superseded,
}

impl PublishResult {
    /// Returns whether nothing needs to wait for the publication any longer. A full holder delays nothing.
    pub fn is_settled(self) -> bool {
        matches!(self, Self::Done | Self::NoSpace | Self::Superseded)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Due(MonotonicUs),
    /// A large value that waits for spare bandwidth.
    Parked,
    InFlight,
}

/// An object that is queued or in flight.
#[derive(Debug, Clone)]
struct Waiting {
    /// When the object entered the queue.
    since: MonotonicUs,
    /// Time of its oldest unpublished change; `None` for a refresh or handoff.
    changed_at: Option<UnixMs>,
    cause: PublishCause,
    stage: Stage,
    /// Cause and time of the changes since the publication in flight began.
    again: Option<(PublishCause, Option<UnixMs>)>,
    failures: u32,
}

impl Waiting {
    fn new(now: MonotonicUs, cause: PublishCause, changed_at: Option<UnixMs>) -> Self {
        let stage = Stage::Due(now.plus_us(COALESCE_US));
        Self { since: now, changed_at, cause, stage, again: None, failures: 0 }
    }
}

#[derive(Debug, Default)]
pub struct PublishQueue {
    objects: BTreeMap<ObjectId, Waiting>,
    due: BTreeSet<(MonotonicUs, ObjectId)>,
    parked: BTreeSet<(MonotonicUs, ObjectId)>,
    since: BTreeSet<(MonotonicUs, ObjectId)>,
}

impl PublishQueue {
    /// Queues an object. Returns `false` if the queue is full.
    pub fn push(
        &mut self,
        now: MonotonicUs,
        PublishTask { id, cause }: PublishTask,
        changed_at: Option<UnixMs>,
    ) -> bool {
        let Some(mut waiting) = self.remove(&id) else {
            let has_capacity = self.objects.len() < WAITING_MAX;
            if has_capacity {
                self.insert(id, Waiting::new(now, cause, changed_at));
            }
            return has_capacity;
        };
        if waiting.stage == Stage::InFlight {
            waiting.again = Some(match waiting.again {
                Some((first, at)) => (first.merged(cause.clone()), earliest(at, changed_at)),
                None => (cause.clone(), changed_at),
            });
        } else if waiting.stage == Stage::Parked {
            // The value may be small now.
            waiting.stage = Stage::Due(now.plus_us(COALESCE_US));
        } else if let (Stage::Due(due), Some(_)) = (waiting.stage, changed_at) {
            // A change does not wait for the backoff of an earlier publication.
            waiting.stage = Stage::Due(due.min(now.plus_us(COALESCE_US)));
        }
        waiting.cause = waiting.cause.merged(cause);
        waiting.changed_at = earliest(waiting.changed_at, changed_at);
        self.insert(id, waiting);
        true
    }

    /// Marks an object as in flight for a refresh; `None` if it is already in the queue, which then
    /// publishes it to all holders.
    pub fn begin(&mut self, now: MonotonicUs, id: ObjectId) -> Option<PublishTask> {
        if self.is_handoff(&id) {
            self.push(now, PublishTask { id: id.clone(), cause: PublishCause::Unknown }, None);
        }
        if self.objects.contains_key(&id) {
            return None;
        }
        self.insert(id.clone(), Waiting::new(now, PublishCause::Sweep, None));
        self.take(id)
    }

    /// If an object is due, takes up to `limit` of those that are due within the coalescing delay.
    pub fn take_batch(&mut self, now: MonotonicUs, limit: usize) -> Vec<PublishTask> {
        if self.next_due().is_none_or(|due| due > now) {
            return Vec::new();
        }
        let soon = self.due.iter().take_while(|(due, _)| *due <= now.plus_us(COALESCE_US));
        let ids: Vec<_> = soon.take(limit).map(|(_, id)| id.clone()).collect();
        ids.into_iter().filter_map(|id| self.take(id)).collect()
    }

    /// Takes the large value that has waited longest.
    pub fn take_parked(&mut self) -> Option<PublishTask> {
        self.take(self.parked.first()?.1.clone())
    }

    fn take(&mut self, id: ObjectId) -> Option<PublishTask> {
        let waiting = self.remove(&id)?;
        let cause = waiting.cause.clone();
        self.insert(id.clone(), Waiting { stage: Stage::InFlight, ..waiting });
        Some(PublishTask { id, cause })
    }

    /// Records the end of a publication. Requeues the object unless its current state is published.
    pub fn finish(&mut self, now: MonotonicUs, id: ObjectId, result: PublishResult, entropy: u64) {
        let Some(mut waiting) = self.remove(&id) else { return };
        let again = waiting.again.take();
        waiting.stage = match (result, again) {
            (
                PublishResult::Done
                | PublishResult::NoSpace
                | PublishResult::NoHolders
                | PublishResult::Superseded,
                None,
            ) => {
                return;
            }
            (
                PublishResult::Done
                | PublishResult::NoSpace
                | PublishResult::NoHolders
                | PublishResult::Superseded,
                Some((cause, changed_at)),
            ) => {
                return self.insert(id, Waiting::new(now, cause, changed_at));
            }
            (PublishResult::Deferred, _) => Stage::Due(now),
            (PublishResult::Large, _) => Stage::Parked,
            (PublishResult::Failed, _) => {
                let backoff_us = backoff::exponential(BACKOFF_US, waiting.failures, BACKOFF_MAX_US);
                waiting.failures = waiting.failures.saturating_add(1);
                // The local replica may be the reason.
                if matches!(
                    waiting.cause,
                    PublishCause::Committed(_)
                        | PublishCause::Moved(_)
                        | PublishCause::Reported { .. }
                ) {
                    waiting.cause = PublishCause::Unknown;
                }
                Stage::Due(now.plus_us(backoff_us / 2 + entropy % (backoff_us / 2 + 1)))
            }
        };
        self.insert(id, waiting);
    }

    /// Ends every backoff, because the cause of the failures may be gone. The next one is the shortest
    /// again, or a few seconds of such early attempts would raise it to minutes.
    pub fn retry_all(&mut self, now: MonotonicUs) {
        let soon = now.plus_us(COALESCE_US);
        let late = self.due.iter().filter(|(due, _)| *due > soon);
        for id in late.map(|(_, id)| id.clone()).collect::<Vec<_>>() {
            if let Some(waiting) = self.remove(&id) {
                self.insert(id, Waiting { stage: Stage::Due(soon), failures: 0, ..waiting });
            }
        }
    }

    fn insert(&mut self, id: ObjectId, waiting: Waiting) {
        match waiting.stage {
            Stage::Due(due) => self.due.insert((due, id.clone())),
            Stage::Parked => self.parked.insert((waiting.since, id.clone())),
            Stage::InFlight => false,
        };
        self.since.insert((waiting.since, id.clone()));
        self.objects.insert(id, waiting);
    }

    fn remove(&mut self, id: &ObjectId) -> Option<Waiting> {
        let waiting = self.objects.remove(id)?;
        match waiting.stage {
            Stage::Due(due) => self.due.remove(&(due, id.clone())),
            Stage::Parked => self.parked.remove(&(waiting.since, id.clone())),
            Stage::InFlight => false,
        };
        self.since.remove(&(waiting.since, id.clone()));
        Some(waiting)
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Returns since when the oldest object has been waiting.
    pub fn oldest(&self) -> Option<MonotonicUs> {
        self.since.first().map(|(since, _)| *since)
    }

    /// Returns the time of the oldest unpublished change. Scans the queue.
    pub fn oldest_change(&self) -> Option<UnixMs> {
        self.objects.values().filter_map(|waiting| waiting.changed_at).min()
    }

    /// Returns the number of objects that are queued or in flight.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    pub fn parked(&self) -> usize {
        self.parked.len()
    }

    pub fn contains(&self, id: &ObjectId) -> bool {
        self.objects.contains_key(id)
    }

    pub fn is_handoff(&self, id: &ObjectId) -> bool {
        self.objects.get(id).is_some_and(|it| matches!(it.cause, PublishCause::Handoff(_)))
    }

    pub fn in_flight_ids(&self) -> BTreeSet<ObjectId> {
        let in_flight = self.objects.iter().filter(|(_, it)| it.stage == Stage::InFlight);
        in_flight.map(|(id, _)| id.clone()).collect()
    }
}

fn earliest(one: Option<UnixMs>, other: Option<UnixMs>) -> Option<UnixMs> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: usize) -> ObjectId {
        ObjectId::parse(&format!("{n:06}")).unwrap()
    }

    fn at(ms: u64) -> MonotonicUs {
        MonotonicUs(ms * 1_000)
    }

    fn committed(n: usize, time: u64) -> PublishTask {
        PublishTask { id: id(n), cause: PublishCause::Committed(Version { time, node: 1 }) }
    }

    #[test]
    fn changes_are_coalesced_and_none_is_missed() {
        let mut queue = PublishQueue::default();
        for (ms, n) in [(0, 1), (400, 1), (700, 2)] {
            assert!(queue.push(at(ms), committed(n, ms), Some(UnixMs(ms))));
        }
        assert_eq!(queue.take_batch(at(799), 9), []);
        assert_eq!(queue.take_batch(at(800), 9), [committed(1, 400), committed(2, 700)]);
        // A change arrives while the previous one is in flight.
        queue.push(at(900), committed(1, 900), Some(UnixMs(900)));
        assert_eq!(
            (queue.take_batch(at(5_000), 9), queue.oldest_change()),
            (vec![], Some(UnixMs(0)))
        );
        (1..=2).for_each(|n| queue.finish(at(1_000), id(n), PublishResult::Done, 0));
        assert_eq!(queue.oldest_change(), Some(UnixMs(900)));
        assert_eq!(queue.take_batch(at(1_800), 9), [committed(1, 900)]);
        queue.finish(at(1_900), id(1), PublishResult::Done, 0);
        assert_eq!((queue.len(), queue.oldest(), queue.next_due()), (0, None, None));
    }

    fn fail(queue: &mut PublishQueue, now: MonotonicUs) {
        assert_eq!(queue.take_batch(now, 9).len(), 1);
        queue.finish(now, id(1), PublishResult::Failed, 0);
    }

    /// Found by seed 15488963182785507036 of the whole-node simulation.
    #[test]
    fn early_retries_do_not_lengthen_the_backoff() {
        let mut queue = PublishQueue::default();
        queue.push(at(0), committed(1, 0), Some(UnixMs(0)));
        for second in 0..8 {
            queue.retry_all(at(second * 1_000));
            fail(&mut queue, at(second * 1_000 + 800));
        }
        assert!(queue.next_due().unwrap() <= at(12_000), "{:?}", queue.next_due());
    }

    #[test]
    fn change_ends_the_backoff() {
        let (mut queue, mut now) = (PublishQueue::default(), at(0));
        queue.push(now, committed(1, 0), Some(UnixMs(0)));
        for _ in 0..8 {
            now = queue.next_due().unwrap();
            fail(&mut queue, now);
        }
        assert!(queue.next_due() > Some(now.plus_us(30_000_000)));
        queue.push(now, committed(1, 1), Some(UnixMs(1)));
        assert_eq!(queue.next_due(), Some(now.plus_us(COALESCE_US)));
    }

    /// The notifications of a write and of a later delete may arrive in either order.
    #[test]
    fn change_of_unknown_version_forces_a_quorum_read() {
        let unknown = PublishTask { id: id(1), cause: PublishCause::Unknown };
        for tasks in [[committed(1, 5), unknown.clone()], [unknown.clone(), committed(1, 5)]] {
            let mut queue = PublishQueue::default();
            assert!(tasks.into_iter().all(|task| queue.push(at(0), task, None)));
            assert_eq!(queue.take_batch(at(800), 9), std::slice::from_ref(&unknown));
        }
    }

    #[test]
    fn failed_publish_backs_off_and_retains_age() {
        let mut queue = PublishQueue::default();
        queue.push(at(0), committed(1, 1), None);
        let mut now = at(1_000);
        let mut backoffs = Vec::new();
        for _ in 0..12 {
            now = queue.next_due().unwrap();
            assert_eq!(queue.take_batch(now, 9).len(), 1);
            queue.finish(now, id(1), PublishResult::Failed, u64::MAX);
            backoffs.push(queue.next_due().unwrap().since(now));
        }
        assert!(backoffs[0] <= BACKOFF_US && backoffs[11] >= BACKOFF_MAX_US / 2, "{backoffs:?}");
        queue.retry_all(now);
        assert_eq!(
            (queue.oldest(), queue.next_due()),
            (Some(at(0)), Some(now.plus_us(COALESCE_US)))
        );
    }

    #[test]
    fn full_queue_rejects_new_objects() {
        let mut queue = PublishQueue::default();
        let mut push = |n| queue.push(at(0), committed(n, 1), None);
        assert!((0..WAITING_MAX).all(&mut push));
        assert!(!push(WAITING_MAX) && push(0));
        assert_eq!(queue.begin(at(0), id(0)), None);
    }
}
