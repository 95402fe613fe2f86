//! Backlog search: finds changes that a departed member may have left unpublished (home rule 15).
//!
//! A change is published by the member that ran its round, and the pending publication exists only
//! in that member's memory. So when a member leaves, the others scan their replicas and publish
//! what it may have changed recently.

use std::collections::BTreeSet;

use crate::{
    model::{
        hlc,
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    register::Ballot,
};

/// How far back to search: twice the lag at which a publisher warns.
const LOOKBACK_MS: u64 = 2 * super::LAG_US / 1_000;
/// Grace period for a departed member's last rounds to become durable here.
const LAST_ROUNDS_US: u64 = 500_000;

/// Filter for changes that may be unpublished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backlog {
    since: UnixMs,
    /// Tags of the members that were present throughout. They publish their own changes.
    survivors: BTreeSet<u64>,
}

impl Backlog {
    /// Returns whether a value may be unpublished. The ballot alone does not identify the writer,
    /// since a read may have written the value back.
    pub fn contains(&self, version: Version, accepted: Ballot) -> bool {
        let is_covered =
            [version.node, accepted.node].iter().all(|tag| self.survivors.contains(tag));
        hlc::to_wall(version) >= self.since && !is_covered
    }
}

/// Schedules backlog searches, one at a time.
#[derive(Debug, Default)]
pub(super) struct BacklogSearch {
    /// Tags of the members that are present.
    members: BTreeSet<u64>,
    running: Option<Backlog>,
    /// The next search and its start time.
    next: Option<(Backlog, MonotonicUs)>,
}

impl BacklogSearch {
    /// Records the present members, and schedules a search if any has left.
    pub fn on_members(&mut self, now: MonotonicUs, wall: UnixMs, members: &[NodeId]) {
        let before =
            std::mem::replace(&mut self.members, members.iter().map(NodeId::tag).collect());
        if !before.is_subset(&self.members) {
            let since = UnixMs(wall.0.saturating_sub(LOOKBACK_MS));
            self.plan(now, Backlog { since, survivors: &before & &self.members });
        }
    }

    fn plan(&mut self, now: MonotonicUs, mut backlog: Backlog) {
        if let Some((planned, _)) = self.next.take() {
            backlog.since = backlog.since.min(planned.since);
            backlog.survivors = &backlog.survivors & &planned.survivors;
        }
        self.next = Some((backlog, now.plus_us(LAST_ROUNDS_US)));
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.next.as_ref().filter(|_| self.running.is_none()).map(|(_, at)| *at)
    }

    /// Starts a search if one is due.
    pub fn begin(&mut self, now: MonotonicUs) -> Option<Backlog> {
        self.next_due().filter(|due| *due <= now)?;
        self.running = self.next.take().map(|(backlog, _)| backlog);
        self.running.clone()
    }

    /// Records a page that was read. Returns the filter for the next page, if there is one.
    pub fn on_page(&mut self, next: Option<&ObjectId>) -> Option<Backlog> {
        self.running.take_if(|_| next.is_none());
        self.running.clone()
    }

    /// Restarts the search after `at`, because a page could not be read.
    pub fn on_failed(&mut self, at: MonotonicUs) {
        if let Some(backlog) = self.running.take() {
            self.plan(at, backlog);
        }
    }
}
