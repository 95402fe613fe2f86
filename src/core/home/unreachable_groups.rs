//! Tracks the groups that this node has failed to reach, so that requests avoid them where
//! there is a choice.

use std::collections::BTreeMap;

use super::GroupName;
use crate::model::time::MonotonicUs;

/// Maximum number of tracked groups.
const UNREACHABLE_MAX: usize = 256;
/// How long an unreachable group is not retried, if it can be skipped.
const BACKOFF_US: u64 = 5_000_000;
/// A group's failures are forgotten after this long without a new one.
const FORGET_AFTER_US: u64 = 30_000_000;

#[derive(Debug, Default)]
pub(super) struct UnreachableGroups {
    /// Times of each group's first and latest failure.
    groups: BTreeMap<GroupName, (MonotonicUs, MonotonicUs)>, // invariant: at most UNREACHABLE_MAX
}

impl UnreachableGroups {
    pub fn record_success(&mut self, group: &GroupName) {
        self.groups.remove(group);
    }

    pub fn record_failure(&mut self, now: MonotonicUs, group: &GroupName) {
        if self.groups.len() >= UNREACHABLE_MAX && !self.groups.contains_key(group) {
            let oldest = self.groups.iter().min_by_key(|(_, (_, last))| *last);
            let oldest = oldest.map(|(group, _)| group.clone());
            oldest.and_then(|group| self.groups.remove(&group));
        }
        let (since, last) = self.groups.entry(group.clone()).or_insert((now, now));
        if now.since(*last) >= FORGET_AFTER_US {
            *since = now;
        }
        *last = now;
    }

    /// Returns how long a group has been unreachable.
    pub fn unreachable_us(&self, now: MonotonicUs, group: &GroupName) -> u64 {
        let known = self.groups.get(group);
        let known = known.filter(|(_, last)| now.since(*last) < FORGET_AFTER_US);
        known.map_or(0, |(since, _)| now.since(*since))
    }

    /// Returns whether a group is backing off after failures that span at least `for_us`.
    pub fn keeps_failing(&self, now: MonotonicUs, group: &GroupName, for_us: u64) -> bool {
        let span = self.groups.get(group).map(|(since, last)| last.since(*since));
        span >= Some(for_us) && self.is_backing_off(now, group)
    }

    /// Returns whether a group has failed within the backoff period.
    pub fn is_backing_off(&self, now: MonotonicUs, group: &GroupName) -> bool {
        self.groups.get(group).is_some_and(|(_, last)| now.since(*last) < BACKOFF_US)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_is_unreachable_until_success_or_expiry() {
        let (mut unreachable, group) = (UnreachableGroups::default(), GroupName::from("a"));
        let at = |s: u64| MonotonicUs(s * 1_000_000);
        unreachable.record_failure(at(10), &group);
        unreachable.record_failure(at(30), &group);
        assert_eq!(unreachable.unreachable_us(at(31), &group), 21_000_000);
        assert!(
            unreachable.is_backing_off(at(31), &group)
                && !unreachable.is_backing_off(at(35), &group)
        );
        assert_eq!(unreachable.unreachable_us(at(60), &group), 0);
        unreachable.record_failure(at(7_000), &group);
        assert_eq!(unreachable.unreachable_us(at(7_001), &group), 1_000_000);
        unreachable.record_success(&group);
        assert!(!unreachable.is_backing_off(at(7_001), &group));
        (0..2_000).for_each(|n| unreachable.record_failure(at(n), &format!("{n}").into()));
        assert_eq!(unreachable.groups.len(), UNREACHABLE_MAX);
    }
}
