//! The links between members, and a last phase in which one member stays dead or cut off (watch rule 17).

use std::collections::BTreeSet;

use rand::RngExt as _;

use super::{MS, S, World};
use crate::{feed::MemberLinks, sim::kernel::pair};

/// The number of times that the member's links change, and the longest time between two changes.
const CHANGES: usize = 5;
const CHANGE_INTERVAL_US: u64 = 3 * S;

impl World {
    /// Tells each feed whose links have changed. A link is down while a cut or a crash lasts.
    pub(super) fn update_links(&mut self) {
        for n in 0..self.nodes.len() {
            if !self.plan.has_links || self.nodes[n].process.is_none() {
                continue;
            }
            let members = self.groups[self.nodes[n].group].members.iter().copied();
            let down =
                members.filter(|it| self.nodes[*it].process.is_none() || self.is_cut(n, *it));
            let unlinked: Vec<_> = down.map(|it| self.nodes[it].id).collect();
            let old = &self.process(n).links;
            if old.unlinked != unlinked {
                let opened = old.unlinked.iter().filter(|it| !unlinked.contains(it)).count() as u64;
                self.process(n).links = MemberLinks { unlinked, opened: old.opened + opened };
                self.report_group(n);
            }
        }
    }

    /// Changes one member's links while clients write, and leaves them as they are then. At rest, a watch must be
    /// degraded or right. Elsewhere than at that member, it must not be degraded if the member has no link.
    pub(super) fn outlast_fault(&mut self) {
        let Some(group) = self.groups.iter().find(|it| it.members.len() == 3) else { return };
        let members = group.members.clone();
        let n = members[self.rng.random_range(0..3)];
        self.faulty_member = Some(n);
        for _ in 0..CHANGES {
            // The member may retain a link to another member, which a watching node does not have.
            let linked = members[self.rng.random_range(0..3)];
            let is_short = linked != n && self.rng.random_bool(0.5);
            self.cut_off(n, linked);
            let longest_us = if is_short { 500 * MS } else { CHANGE_INTERVAL_US };
            let until = self.now + self.rng.random_range(0..longest_us);
            while self.now < until {
                self.change_something();
                self.run(20 * MS);
            }
            if is_short {
                self.cut_off(n, n);
                self.run(S);
            }
        }
        if self.rng.random_bool(0.3) {
            self.crash(n);
        }
        self.come_to_rest();
    }

    /// Cuts a node off from all others but `linked`.
    fn cut_off(&mut self, n: usize, linked: usize) {
        self.trace(n, || format!("is cut off from all but {linked}"));
        let others = (0..self.nodes.len()).filter(|other| ![n, linked].contains(other));
        self.cuts = others.map(|other| pair(n, other)).collect::<BTreeSet<_>>();
        self.update_links();
    }

    /// Returns whether a watch at node `at` may be degraded at rest.
    pub(super) fn may_be_degraded(&self, at: usize) -> bool {
        self.faulty_member.is_some_and(|n| {
            let has_link = (0..self.nodes.len()).any(|other| other != n && !self.is_cut(n, other));
            at == n || (has_link && self.nodes[n].process.is_some())
        })
    }
}
