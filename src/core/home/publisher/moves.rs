//! Objects that have only moved, reported or changed their tracking. They wait longer than other changes, so that an object which moves all
//! the time is published seldom (home rules 15 and 23).

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::{PublishCause, PublishTask, round_start};
use crate::{
    home::HomeFaults,
    model::{
        hlc,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    state_machine::Now,
};

/// Time from an object's first unpublished move to its publication.
const MOVE_DELAY_US: u64 = 20_000_000;
/// The length of the periods at whose ends deferred reports are published.
const PERIOD_MS: u64 = MOVE_DELAY_US / 1_000;
/// Further objects are left to a sweep.
const OBJECTS_MAX: usize = 262_144;

/// The unpublished moves and reports of one object.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingMove {
    /// When the publisher learned of the first one.
    pub since: MonotonicUs,
    /// The time of the first one's version.
    pub changed_at: UnixMs,
    due: MonotonicUs,
    /// The versions of the value and of the position after the last one, if those identify the object's state.
    versions: Option<[Version; 2]>,
    /// The end of the first one's period, if all are reports.
    period_end: Option<UnixMs>,
}

impl PendingMove {
    pub fn of_move(now: Now, versions: Option<[Version; 2]>) -> Self {
        let changed_at =
            versions.map_or_else(|| round_start(now), |[_, moved]| hlc::to_wall(moved));
        let since = now.monotonic;
        Self { since, changed_at, due: since.plus_us(MOVE_DELAY_US), versions, period_end: None }
    }

    /// All members compute the same periods for an object. Their phase depends on the id, which spreads the load.
    pub fn of_report(now: Now, id: &ObjectId, versions: [Version; 2], faults: HomeFaults) -> Self {
        let changed_at = hlc::to_wall(versions[0]);
        let phase_ms = xxh3_64(id.as_str().as_bytes()) % PERIOD_MS;
        let end_ms = changed_at.0 + PERIOD_MS - (changed_at.0 + phase_ms) % PERIOD_MS;
        let wait_ms = end_ms.saturating_sub(now.wall.0).min(PERIOD_MS);
        let period_end =
            UnixMs(if faults.leaves_reports_to_any_period { u64::MAX } else { end_ms });
        Self {
            since: now.monotonic,
            changed_at,
            due: now.monotonic.plus_us(wait_ms * 1_000),
            versions: Some(versions),
            period_end: Some(period_end),
        }
    }

    fn followed_by(self, next: Self) -> Self {
        Self {
            due: self.due.min(next.due),
            versions: next.versions,
            period_end: self.period_end.zip(next.period_end).map(|(one, other)| one.min(other)),
            ..self
        }
    }

    pub fn into_task(self, id: ObjectId) -> PublishTask {
        let cause = match (self.versions, self.period_end) {
            (Some(versions), Some(period_end)) => PublishCause::Reported { versions, period_end },
            (Some(versions), None) => PublishCause::Moved(versions),
            (None, _) => PublishCause::Unknown,
        };
        PublishTask { id, cause }
    }
}

#[derive(Debug, Default)]
pub(super) struct PendingMoves {
    objects: BTreeMap<ObjectId, PendingMove>,
    due: BTreeSet<(MonotonicUs, ObjectId)>,
    since: BTreeSet<(MonotonicUs, ObjectId)>,
}

impl PendingMoves {
    /// Records a move or a report. Returns `false` if there is no space.
    pub fn push(&mut self, id: ObjectId, next: PendingMove) -> bool {
        if let Some(pending) = self.objects.get_mut(&id) {
            if next.due < pending.due {
                self.due.remove(&(pending.due, id.clone()));
                self.due.insert((next.due, id));
            }
            *pending = pending.followed_by(next);
            return true;
        }
        if self.len() >= OBJECTS_MAX {
            return false;
        }
        self.due.insert((next.due, id.clone()));
        self.since.insert((next.since, id.clone()));
        self.objects.insert(id, next);
        true
    }

    /// Makes all objects due.
    pub fn expedite(&mut self, now: MonotonicUs) {
        self.objects.values_mut().for_each(|pending| pending.due = pending.due.min(now));
        self.due = self.objects.iter().map(|(id, pending)| (pending.due, id.clone())).collect();
    }

    /// Takes the object that is due first, if it is due by `now`.
    pub fn pop(&mut self, now: MonotonicUs) -> Option<(ObjectId, PendingMove)> {
        self.next_due().filter(|due| *due <= now)?;
        let (_, id) = self.due.pop_first()?;
        let pending = self.objects.remove(&id)?;
        self.since.remove(&(pending.since, id.clone()));
        Some((id, pending))
    }

    pub fn len(&self) -> usize {
        self.objects.len()
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.due.first().map(|(due, _)| *due)
    }

    pub fn oldest(&self) -> Option<MonotonicUs> {
        self.since.first().map(|(since, _)| *since)
    }

    /// Returns the time of the oldest unpublished move. Scans the queue.
    pub fn oldest_change(&self) -> Option<UnixMs> {
        self.objects.values().map(|pending| pending.changed_at).min()
    }
}
