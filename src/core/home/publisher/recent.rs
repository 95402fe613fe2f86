//! The changes that this node has published recently, and the nodes that it knew then (home rule 15).
//!
//! After a start or in a partition, it may have missed holders that an object's first replica has
//! known throughout. That replica then sees no reason for a handoff.

use std::{collections::BTreeMap, sync::Arc};

use super::{PEERS_STABLE_US, PublishCause, PublishTask, backlog::LOOKBACK_MS};
use crate::{
    home::known_peers::KnownPeers,
    model::{object::ObjectId, time::MonotonicUs},
};

/// Further objects are not recorded.
const OBJECTS_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct RecentPublications {
    objects: BTreeMap<ObjectId, (MonotonicUs, Arc<KnownPeers>)>,
    check_at: Option<MonotonicUs>,
}

impl RecentPublications {
    /// Records a batch that is sent to holders among `nodes`.
    pub fn record(&mut self, now: MonotonicUs, tasks: &[PublishTask], nodes: &Arc<KnownPeers>) {
        self.expire(now);
        for task in tasks.iter().filter(|task| !matches!(task.cause, PublishCause::Handoff(_))) {
            if self.objects.len() < OBJECTS_MAX || self.objects.contains_key(&task.id) {
                self.objects.insert(task.id.clone(), (now, Arc::clone(nodes)));
            }
        }
    }

    /// Schedules a check, because this node has found another node.
    pub fn on_new_node(&mut self, now: MonotonicUs) {
        if !self.objects.is_empty() {
            self.check_at.get_or_insert(now.plus_us(PEERS_STABLE_US));
        }
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.check_at
    }

    /// If a check is due, returns a handoff for each object that has a new holder among `nodes`.
    pub fn take_handoffs(&mut self, now: MonotonicUs, nodes: &Arc<KnownPeers>) -> Vec<PublishTask> {
        if self.check_at.take_if(|due| *due <= now).is_none() {
            return Vec::new();
        }
        self.expire(now);
        let handoffs = self.objects.iter_mut().filter_map(|(id, (_, known))| {
            nodes.holders(id).into_iter().any(|holder| !known.contains(holder)).then(|| {
                let before = std::mem::replace(known, Arc::clone(nodes));
                PublishTask { id: id.clone(), cause: PublishCause::Handoff(before) }
            })
        });
        handoffs.collect()
    }

    fn expire(&mut self, now: MonotonicUs) {
        self.objects.retain(|_, (at, _)| now.since(*at) <= LOOKBACK_MS * 1_000);
    }
}
