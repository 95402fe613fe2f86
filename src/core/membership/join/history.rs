//! What this node remembers from one attempt to join to the next: the groups to avoid, and how long it has had none.

use std::collections::BTreeMap;

use super::founding::Founding;
use crate::{
    group::advert::{FoundGroups, GroupAdvert},
    membership::{
        MembershipConfig,
        timer::{ActiveClock, ActiveTime},
    },
};

/// Maximum number of temporarily avoided groups.
const AVOID_MAX: usize = 64;
/// Maximum number of rejoin bans. The one that expires first is evicted.
const BANS_MAX: usize = 8;
/// Report interval for the first `FREQUENT_REPORTS_US` without a group; `SLOW_REPORT_INTERVAL_US`
/// applies after that.
const REPORT_INTERVAL_US: u64 = 2_000_000;
const FREQUENT_REPORTS_US: u64 = 20_000_000;
const SLOW_REPORT_INTERVAL_US: u64 = 30_000_000;

/// A temporarily avoided group.
#[derive(Debug, Clone, Copy)]
struct AvoidedGroup {
    until: ActiveTime,
    /// The group's reason for not admitting this node, if it gave one.
    closed: Option<ClosedReason>,
    /// Until this time, the reason justifies founding another group.
    closed_until: ActiveTime,
}

/// A group's reason for not admitting this node.
#[derive(Debug, Clone, Copy)]
pub(super) enum ClosedReason {
    Full,
    /// Both its leader and this node are permanent super-peers.
    Dedicated,
    Refuses,
}

impl AvoidedGroup {
    /// Returns whether the group is still closed; an advert may show that the reason no longer
    /// holds.
    fn is_closed(&self, now: ActiveTime, advert: Option<&GroupAdvert>) -> bool {
        let is_joinable = advert.is_some_and(|advert| match self.closed {
            Some(ClosedReason::Full) => advert.free_slots() > 0,
            Some(ClosedReason::Dedicated) => !advert.permanent,
            Some(ClosedReason::Refuses) | None => false,
        });
        now < self.closed_until && !is_joinable
    }
}

#[derive(Debug)]
pub(in crate::membership) struct JoinHistory {
    founding: Founding,
    avoided: BTreeMap<String, AvoidedGroup>,
    /// Expiry of the rejoin ban for each group from which an admin command has removed this node.
    bans: BTreeMap<String, ActiveTime>,
    /// Penalty for failed joins since this node was last a member.
    penalty: u32,
    /// The last failed join and its reason.
    refusal: Option<String>,
    /// Until this time, a group that this node has founded waits for joiners instead of merging.
    merges_after: ActiveTime,
    groupless_since: ActiveTime,
    /// Time of the next progress report.
    report_at: ActiveTime,
}

impl JoinHistory {
    pub fn new(founding: Founding) -> Self {
        Self {
            founding,
            avoided: BTreeMap::new(),
            bans: BTreeMap::new(),
            penalty: 0,
            refusal: None,
            merges_after: ActiveTime::default(),
            groupless_since: ActiveTime::default(),
            report_at: ActiveTime::default(),
        }
    }

    pub fn founding(&self) -> &Founding {
        &self.founding
    }

    pub fn founding_mut(&mut self) -> &mut Founding {
        &mut self.founding
    }

    pub fn on_joined(&mut self) {
        self.founding.on_network_reached();
        self.penalty = 0;
        self.refusal = None;
    }

    pub fn on_left(&mut self, now: ActiveTime) {
        self.groupless_since = now;
        self.report_at = now;
    }

    pub fn refusal(&self) -> Option<&String> {
        self.refusal.as_ref()
    }

    pub(super) fn on_refused(&mut self, group: &str, reason: &str) {
        self.refusal = Some(format!("{group} did not admit this node: {reason}"));
    }

    pub(super) fn penalty(&self) -> u32 {
        self.penalty
    }

    /// Avoids `group` for about `us` microseconds. If it is closed and a search in the next two discovery windows finds no other,
    /// a new group may be founded.
    pub(super) fn avoid(
        &mut self,
        clock: &mut ActiveClock,
        config: &MembershipConfig,
        group: String,
        us: u64,
        closed: Option<ClosedReason>,
    ) {
        self.penalty = self.penalty.saturating_add(if closed.is_some() { 1 } else { 2 });
        if self.avoided.len() < AVOID_MAX {
            let until = clock.jittered(us);
            let closed_until =
                closed.map_or(clock.now(), |_| until.plus(2 * config.discovery_window_us));
            self.avoided.insert(group, AvoidedGroup { until, closed, closed_until });
        }
    }

    pub(super) fn expire_avoided(&mut self, now: ActiveTime) {
        self.avoided.retain(|_, avoided| now < avoided.until.max(avoided.closed_until));
    }

    pub(super) fn is_avoided(&self, now: ActiveTime, group: &str) -> bool {
        self.avoided.get(group).is_some_and(|avoided| now < avoided.until)
    }

    pub(super) fn avoided_groups(&self, now: ActiveTime) -> impl Iterator<Item = &String> {
        self.avoided.keys().filter(move |group| self.is_avoided(now, group))
    }

    pub(super) fn is_closed(
        &self,
        now: ActiveTime,
        group: &str,
        advert: Option<&GroupAdvert>,
    ) -> bool {
        self.avoided.get(group).is_some_and(|avoided| avoided.is_closed(now, advert))
    }

    /// Returns whether this node has repeatedly lost a group's last slot.
    pub(super) fn is_contended(&self) -> bool {
        let is_full = |avoided: &AvoidedGroup| matches!(avoided.closed, Some(ClosedReason::Full));
        self.penalty > 1 && self.avoided.values().any(is_full)
    }

    pub fn ban(&mut self, group: String, until: ActiveTime) {
        if self.bans.len() >= BANS_MAX {
            let first =
                self.bans.iter().min_by_key(|(_, until)| **until).map(|(name, _)| name.clone());
            first.and_then(|first| self.bans.remove(&first));
        }
        self.bans.insert(group, until);
        debug_assert!(self.bans.len() <= BANS_MAX);
    }

    pub fn lift_ban(&mut self, group: &str) {
        self.bans.remove(group);
    }

    pub fn is_banned_from(&self, now: ActiveTime, group: &str) -> bool {
        self.bans.get(group).is_some_and(|until| now < *until)
    }

    pub fn banned_groups(&self, now: ActiveTime) -> impl Iterator<Item = &String> {
        self.bans.keys().filter(move |group| self.is_banned_from(now, group))
    }

    /// Removes banned groups from a search result.
    pub fn without_banned(&self, now: ActiveTime, mut found: FoundGroups) -> FoundGroups {
        found.adverts.retain(|advert| !self.is_banned_from(now, &advert.group));
        found
    }

    pub(super) fn delay_merges(&mut self, until: ActiveTime) {
        self.merges_after = until;
    }

    pub fn may_merge(&self, now: ActiveTime) -> bool {
        now >= self.merges_after
    }

    /// Returns whether a progress report is due, and then schedules the next one.
    pub(super) fn take_due_report(&mut self, clock: &mut ActiveClock) -> bool {
        let waited_us = clock.now().since(self.groupless_since);
        let is_due = waited_us >= REPORT_INTERVAL_US && clock.is_due(self.report_at);
        if is_due {
            let is_early = waited_us < FREQUENT_REPORTS_US;
            self.report_at = clock.now().plus(if is_early {
                REPORT_INTERVAL_US
            } else {
                SLOW_REPORT_INTERVAL_US
            });
        }
        is_due
    }
}
