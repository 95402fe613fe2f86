//! Failure detector: tracks which members this node reaches and, on a super-peer, which ones the
//! other members report reaching.

use std::collections::{BTreeMap, BTreeSet};

use super::{MemberLiveness, timer::ActiveTime};
use crate::{
    group::view::Liveness,
    model::{node_id::NodeId, time::MonotonicUs, wire::CommonVersion},
};

/// Consecutive reports that must miss a member before a pair fault is reported; a new member's
/// links take a moment.
const MISSED_MAX: u32 = 2;
/// Minimum gap between counted reports. A new member reports twice in quick succession: on joining
/// and on learning its super-peer.
const REPORT_GAP_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    links: BTreeSet<NodeId>,
    links_opened: u64,
    /// The wire version of each link that is up.
    wire_versions: BTreeMap<NodeId, CommonVersion>,
    last_contact: BTreeMap<NodeId, (ActiveTime, MonotonicUs)>,
    reports: BTreeMap<NodeId, (ActiveTime, BTreeSet<NodeId>)>,
    /// Per (reporter, missed member): the number of misses and the time of the last counted one.
    missed: BTreeMap<(NodeId, NodeId), (u32, ActiveTime)>,
}

impl FailureDetector {
    /// Resets everything but the link states, for a group switch.
    pub(super) fn forget_group(&mut self) {
        self.last_contact.clear();
        self.forget_reports();
    }

    pub(super) fn link_up(&mut self, node: NodeId) {
        self.links.insert(node);
        self.links_opened += 1;
    }

    pub(super) fn link_down(&mut self, node: NodeId) {
        self.links.remove(&node);
        self.wire_versions.remove(&node);
    }

    pub(super) fn links_opened(&self) -> u64 {
        self.links_opened
    }

    pub(super) fn on_negotiated(&mut self, node: NodeId, version: CommonVersion) {
        self.wire_versions.insert(node, version);
    }

    pub(super) fn wire_version(&self, node: NodeId) -> Option<CommonVersion> {
        self.wire_versions.get(&node).copied()
    }

    pub(super) fn is_linked(&self, node: NodeId) -> bool {
        self.links.contains(&node)
    }

    pub(super) fn links(&self) -> &BTreeSet<NodeId> {
        &self.links
    }

    /// Records a message from `node`.
    pub(super) fn record_contact(&mut self, node: NodeId, now: ActiveTime, clock: MonotonicUs) {
        self.last_contact.insert(node, (now, clock));
    }

    /// Records the set of nodes that `from` reaches. Returns the nodes whose pair fault began
    /// (`true`) or ended (`false`).
    pub(super) fn report(
        &mut self,
        from: NodeId,
        reached: BTreeSet<NodeId>,
        others: &BTreeSet<NodeId>,
        now: ActiveTime,
    ) -> Vec<(NodeId, bool)> {
        let mut changed = Vec::new();
        for &to in others {
            // A node that this one cannot reach either is not a pair fault.
            if !reached.contains(&to) && self.links.contains(&to) {
                let (missed, at) = self.missed.entry((from, to)).or_insert((0, now));
                if *missed > 0 && now.since(*at) < REPORT_GAP_US {
                    continue;
                }
                (*missed, *at) = (missed.saturating_add(1), now);
                if *missed == MISSED_MAX {
                    changed.push((to, true));
                }
            } else if self.missed.remove(&(from, to)).is_some_and(|(n, _)| n >= MISSED_MAX) {
                changed.push((to, false));
            }
        }
        self.reports.insert(from, (now, reached));
        changed
    }

    /// Returns the time of the last direct contact with `node` since startup.
    pub(super) fn contact_at(&self, node: NodeId, now: ActiveTime) -> Option<ActiveTime> {
        if self.links.contains(&node) {
            return Some(now);
        }
        self.last_contact.get(&node).map(|(at, _)| *at)
    }

    /// Returns the last time that this node or any reporter reached `node`.
    pub(super) fn reached_at(&self, node: NodeId, now: ActiveTime) -> Option<ActiveTime> {
        let by_others = self.reports.iter().filter(|(from, (_, reached))| {
            // A node's own reports are covered by `last_contact`.
            **from != node && reached.contains(&node)
        });
        by_others.map(|(_, (at, _))| *at).chain(self.contact_at(node, now)).max()
    }

    /// Returns whether there was direct contact with `node` within the last `us` microseconds.
    pub(super) fn is_alive(&self, node: NodeId, now: ActiveTime, us: u64) -> bool {
        self.contact_at(node, now).is_some_and(|at| now.since(at) < us)
    }

    /// Returns the liveness of each of `others`.
    pub(super) fn observations(
        &self,
        others: impl Iterator<Item = NodeId>,
        now: ActiveTime,
        dead_after_us: u64,
    ) -> BTreeMap<NodeId, MemberLiveness> {
        let seen = |node: NodeId| {
            let is_missed =
                self.missed.iter().any(|((_, to), (n, _))| *to == node && *n >= MISSED_MAX);
            // A node not reached since startup is only suspect until the timeout has passed.
            let reached = self.reached_at(node, now).unwrap_or_default();
            let liveness = match now.since(reached) {
                _ if self.links.contains(&node) && !is_missed => Liveness::Alive,
                ago if ago < dead_after_us => Liveness::Suspect,
                _ => Liveness::Dead,
            };
            let is_linked = self.links.contains(&node);
            MemberLiveness {
                liveness,
                is_linked,
                last_seen: self.last_contact.get(&node).filter(|_| !is_linked).map(|(_, at)| *at),
            }
        };
        others.map(|node| (node, seen(node))).collect()
    }

    /// Drops all state about non-members.
    pub(super) fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.last_contact.retain(|node, _| is_member(node));
        self.reports.retain(|node, _| is_member(node));
        self.missed.retain(|(from, to), _| is_member(from) && is_member(to));
    }

    /// Drops the members' reports, which are valid only for the leadership term that received them.
    pub(super) fn forget_reports(&mut self) {
        self.reports.clear();
        self.missed.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pair_fault_needs_two_spaced_reports() {
        let [from, to] = [1, 2].map(|n| NodeId::from_key([n; 32]));
        let others = BTreeSet::from([to]);
        let mut detector = FailureDetector::default();
        let report = |detector: &mut FailureDetector, reached: &[NodeId], ms: u64| {
            let now = ActiveTime::default().plus(ms * 1_000);
            detector.report(from, reached.iter().copied().collect(), &others, now)
        };
        assert_eq!(report(&mut detector, &[], 0), [], "no node reaches it");
        detector.link_up(to);
        assert_eq!(report(&mut detector, &[], 10), []);
        assert_eq!(report(&mut detector, &[], 60), [], "too soon after the last report");
        assert_eq!(report(&mut detector, &[], 1_100), [(to, true)]);
        assert_eq!(report(&mut detector, &[], 3_000), [], "already reported");
        assert_eq!(report(&mut detector, &[to], 5_000), [(to, false)]);
        assert_eq!(report(&mut detector, &[], 7_000), []);
        assert_eq!(report(&mut detector, &[to], 9_000), []);
    }
}
