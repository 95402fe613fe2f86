//! What a member that has gone may have left unpublished (home rule 15).
//!
//! A change is published by the member that ran its round, and only that member's memory knows that it is due. So when one goes, the others
//! look through their replicas, and publish what it may have changed lately.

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

/// How far back changes count: twice as far as a publisher lags before it says so.
const LOOKBACK_MS: u64 = 2 * super::LAG_US / 1_000;
/// How long the last rounds of a member may take to be on the disk here.
const LAST_ROUNDS_US: u64 = 500_000;

/// Says which changes may not be published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backlog {
    since: UnixMs,
    /// The tags of the members that were there all the time: these publish what they have done.
    survivors: BTreeSet<u64>,
}

impl Backlog {
    /// Tells whether a value is of them. The ballot alone does not say who wrote it: a read may have written it back since.
    pub fn contains(&self, version: Version, accepted: Ballot) -> bool {
        let is_covered =
            [version.node, accepted.node].iter().all(|tag| self.survivors.contains(tag));
        hlc::to_wall(version) >= self.since && !is_covered
    }
}

/// Looks for such changes, one search at a time.
#[derive(Debug, Default)]
pub(super) struct BacklogSearch {
    /// The tags of the members that are there.
    members: BTreeSet<u64>,
    /// What is looked for now.
    running: Option<Backlog>,
    /// What is looked for next, and from when on.
    next: Option<(Backlog, MonotonicUs)>,
}

impl BacklogSearch {
    /// Takes note of who is there.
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

    /// Returns when the next search begins.
    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.next.as_ref().filter(|_| self.running.is_none()).map(|(_, at)| *at)
    }

    /// Begins a search if one is due.
    pub fn begin(&mut self, now: MonotonicUs) -> Option<Backlog> {
        self.next_due().filter(|due| *due <= now)?;
        self.running = self.next.take().map(|(backlog, _)| backlog);
        self.running.clone()
    }

    /// A page was read. Returns what is looked for on the next one, if there is one.
    pub fn on_page(&mut self, next: Option<&ObjectId>) -> Option<Backlog> {
        self.running.take_if(|_| next.is_none());
        self.running.clone()
    }

    /// A page could not be read: the search begins anew after `at`.
    pub fn on_failed(&mut self, at: MonotonicUs) {
        if let Some(backlog) = self.running.take() {
            self.plan(at, backlog);
        }
    }
}
