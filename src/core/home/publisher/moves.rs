//! Objects that have only moved. They wait longer than other changes, so that an object which moves all
//! the time is published seldom (home rule 15).

use std::collections::{BTreeMap, VecDeque};

use super::{PublishCause, PublishTask};
use crate::model::{
    hlc,
    object::{ObjectId, Version},
    time::{MonotonicUs, UnixMs},
};

/// Time from an object's first unpublished move to its publication.
pub(super) const MOVE_DELAY_US: u64 = 20_000_000;
/// Further objects are left to a sweep.
const OBJECTS_MAX: usize = 262_144;

#[derive(Debug, Default)]
pub(super) struct PendingMoves {
    /// The versions of each object's value and position.
    versions: BTreeMap<ObjectId, [Version; 2]>,
    /// Each object's first move, oldest first: when it was reported, and the time of its version.
    order: VecDeque<(MonotonicUs, UnixMs, ObjectId)>,
}

impl PendingMoves {
    /// Records a move. Returns `false` if there is no space.
    pub fn push(&mut self, now: MonotonicUs, id: ObjectId, versions: [Version; 2]) -> bool {
        if self.len() >= OBJECTS_MAX && !self.versions.contains_key(&id) {
            return false;
        }
        if self.versions.insert(id.clone(), versions).is_none() {
            self.order.push_back((now, hlc::to_wall(versions[1]), id));
        }
        true
    }

    /// Takes the oldest object if it is due, with both times of its first move.
    pub fn pop(&mut self, now: MonotonicUs) -> Option<(MonotonicUs, UnixMs, PublishTask)> {
        let (since, at, id) =
            self.order.pop_front_if(|(since, ..)| now.since(*since) >= MOVE_DELAY_US)?;
        let cause = PublishCause::Moved(self.versions.remove(&id)?);
        Some((since, at, PublishTask { id, cause }))
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn oldest(&self) -> Option<MonotonicUs> {
        self.order.front().map(|(since, ..)| *since)
    }

    /// Returns the time of the oldest unpublished move. Scans the queue.
    pub fn oldest_change(&self) -> Option<UnixMs> {
        self.order.iter().map(|(_, at, _)| *at).min()
    }
}
