//! Backlog searches: scans of this node's replicas for objects to publish that no queue has (home
//! rule 15).
//!
//! A change is published by the member that ran its round, and the pending publication exists only
//! in that member's memory. So it is searched for when that member leaves or restarts. Objects
//! whose holders have changed are found in the same way.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    sync::Arc,
};

use super::{PublishCause, PublisherEffect};
use crate::{
    home::known_peers::KnownPeers,
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    register::RegisterCursor,
};

/// How far back to search for a departed member's changes: twice the lag at which a publisher
/// warns.
pub(super) const LOOKBACK_MS: u64 = 2 * super::LAG_US / 1_000;
/// Grace period for a departed member's last rounds to become durable here.
const LAST_ROUNDS_US: u64 = 500_000;

/// Filter for objects that may need publishing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Backlog {
    /// Recent changes by members that have left.
    Departed {
        since: UnixMs,
        /// Tags of the members that were present throughout. They publish their own changes.
        survivors: BTreeSet<u64>,
    },
    /// This node's changes after its last watermark.
    Restarted { since: UnixMs, tag: u64 },
    /// Changes by non-replicas shortly before this node stopped. Their authors may have stopped too,
    /// and cannot find them.
    Unobserved { stopped_at: UnixMs },
    /// Objects that have new holders, given the nodes outside the group before and now.
    Handoff {
        before: Arc<KnownPeers>,
        now: Arc<KnownPeers>,
        /// Set during a group's first sweep, which has yet to publish the objects after this position.
        until: Option<RegisterCursor>,
    },
}

impl Backlog {
    /// Returns whether this node is to publish an object. `changed_at` is `None` if it has a tracking, whose changes have no
    /// time. `authors` are the tags of its version and
    /// of its last ballot: neither alone identifies the writer, since a read may have written the
    /// value back. `is_replica` takes a tag.
    pub fn contains(
        &self,
        id: &ObjectId,
        changed_at: Option<UnixMs>,
        authors: [u64; 2],
        is_primary: impl FnOnce() -> bool,
        is_replica: impl Fn(u64) -> bool,
    ) -> bool {
        match self {
            Self::Departed { since, survivors } => {
                changed_at.is_none_or(|at| at >= *since)
                    && !authors.iter().all(|tag| survivors.contains(tag))
            }
            Self::Restarted { since, tag } => {
                changed_at.is_none_or(|at| at >= *since) && authors.contains(tag)
            }
            Self::Unobserved { stopped_at } => {
                changed_at.is_none_or(|at| stopped_at.0.saturating_sub(at.0) <= LOOKBACK_MS)
                    && !authors.into_iter().all(is_replica)
            }
            Self::Handoff { until: Some(until), .. } if RegisterCursor::of(id) > *until => false,
            Self::Handoff { before, now, .. } => {
                let had_copy = before.holders(id);
                now.holders(id).iter().any(|node| !had_copy.contains(node)) && is_primary()
            }
        }
    }

    /// Returns the cause for the objects found, and the time from which the watermark must cover
    /// them.
    fn cause(&self) -> (PublishCause, Option<UnixMs>) {
        match self {
            Self::Departed { .. } | Self::Unobserved { .. } => (PublishCause::Unknown, None),
            Self::Restarted { since, .. } => (PublishCause::Unknown, Some(*since)),
            Self::Handoff { before, .. } => (PublishCause::Handoff(Arc::clone(before)), None),
        }
    }
}

#[derive(Debug)]
struct Search {
    backlog: Backlog,
    /// Exclusive cursor.
    after: Option<ObjectId>,
    /// When to read the next page; `None` while one is being read.
    due: Option<MonotonicUs>,
}

/// Schedules backlog searches, one of each kind at a time.
#[derive(Debug, Default)]
pub(super) struct BacklogSearches {
    /// The members that are present, and since when.
    members: BTreeMap<NodeId, MonotonicUs>,
    /// By sequence number.
    searches: BTreeMap<u64, Search>,
    last_number: u64,
}

impl BacklogSearches {
    /// Records the present members, and schedules a search if any has left. Returns the new ones.
    pub fn on_members(
        &mut self,
        now: MonotonicUs,
        wall: UnixMs,
        mut members: Vec<NodeId>,
    ) -> Vec<NodeId> {
        if self.members.extract_if(.., |node, _| !members.contains(node)).count() > 0 {
            self.plan_departed(now, wall);
        }
        members.retain(|node| !self.members.contains_key(node));
        self.members.extend(members.iter().map(|node| (*node, now)));
        members
    }

    /// Schedules a search if a member has seemed present for longer than its publisher has run.
    pub fn on_uptime(&mut self, now: MonotonicUs, wall: UnixMs, node: NodeId, uptime_us: u64) {
        if self.members.get(&node).is_some_and(|since| now.since(*since) > uptime_us) {
            self.members.remove(&node);
            self.plan_departed(now, wall);
            self.members.insert(node, now);
        }
    }

    /// Schedules a search for the changes of all but the present members.
    fn plan_departed(&mut self, now: MonotonicUs, wall: UnixMs) {
        let mut since = UnixMs(wall.0.saturating_sub(LOOKBACK_MS));
        let mut survivors: BTreeSet<_> = self.members.keys().map(NodeId::tag).collect();
        // Absorb a search that has not begun.
        self.searches.retain(|_, search| match search {
            Search {
                backlog: Backlog::Departed { since: planned, survivors: stayed },
                after: None,
                due: Some(_),
            } => {
                (since, survivors) = (since.min(*planned), &survivors & &*stayed);
                false
            }
            _ => true,
        });
        self.plan(now.plus_us(LAST_ROUNDS_US), Backlog::Departed { since, survivors });
    }

    pub fn plan(&mut self, at: MonotonicUs, backlog: Backlog) {
        self.last_number += 1;
        self.searches.insert(self.last_number, Search { backlog, after: None, due: Some(at) });
    }

    /// Drops all searches. Pages that are still being read will be ignored.
    pub fn clear(&mut self) {
        self.members.clear();
        self.searches.clear();
    }

    pub fn has_handoff(&self) -> bool {
        self.searches.values().any(|search| matches!(search.backlog, Backlog::Handoff { .. }))
    }

    /// Returns the time from which this node's own changes are still being searched for.
    pub fn oldest_change(&self) -> Option<UnixMs> {
        self.searches.values().filter_map(|search| search.backlog.cause().1).min()
    }

    /// Returns the search whose next page is due first. Handoffs wait for `has_spare_capacity`.
    pub fn next_due(&self, has_spare_capacity: bool) -> Option<(MonotonicUs, u64)> {
        let may_run = |(number, search): &(&u64, &Search)| {
            let kind = discriminant(&search.backlog);
            let mut earlier = self.searches.range(..**number);
            (has_spare_capacity || !matches!(search.backlog, Backlog::Handoff { .. }))
                && earlier.all(|(_, other)| discriminant(&other.backlog) != kind)
        };
        let runnable = self.searches.iter().filter(may_run);
        runnable.filter_map(|(number, search)| Some((search.due?, *number))).min()
    }

    /// Starts reading a page, if one is due.
    pub fn begin(&mut self, now: MonotonicUs, has_spare_capacity: bool) -> Option<PublisherEffect> {
        let (_, number) = self.next_due(has_spare_capacity).filter(|(due, _)| *due <= now)?;
        let search = self.searches.get_mut(&number)?;
        search.due = None;
        let (backlog, after) = (search.backlog.clone(), search.after.clone());
        Some(PublisherEffect::Search { search: number, backlog, after })
    }

    /// Records a page that was read. Returns the [cause](Backlog::cause) for its objects; `None` if
    /// the search was dropped.
    pub fn on_page(
        &mut self,
        now: MonotonicUs,
        number: u64,
        next: Option<ObjectId>,
    ) -> Option<(PublishCause, Option<UnixMs>)> {
        let backlog = self.searches.remove(&number)?.backlog;
        let cause = backlog.cause();
        if next.is_some() {
            self.searches.insert(number, Search { backlog, after: next, due: Some(now) });
        }
        Some(cause)
    }

    /// Reads a page again at `at`, because it could not be read.
    pub fn on_failed(&mut self, number: u64, at: MonotonicUs) {
        if let Some(search) = self.searches.get_mut(&number) {
            search.due = Some(at);
        }
    }
}
