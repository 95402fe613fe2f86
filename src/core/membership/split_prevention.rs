//! `group.quorumLossGrace: never` (rule 31): its record in the table, and the permission to found a group.

use super::{Membership, event::AdminResult};
use crate::{
    group::{advert::FoundGroups, founding::FoundingWait},
    salvage::DepartureCause,
};

impl Membership {
    /// Returns whether this node or its group forbids a split.
    pub fn forbids_split(&self) -> bool {
        self.config.forbids_split
            || self.table().is_some_and(|table| table.forbids_split())
                && !self.config.faults().ignores_forbidden_split
    }

    /// Returns whether this node continues by itself after it has lost the network that it knows. Under
    /// `bootstrap.requireInit`, only the survivors of a group that has ended do.
    pub(super) fn may_split_off(&self) -> bool {
        let has_group_ended = self.binding.hard_state().departures.last().is_some_and(|last| {
            matches!(
                last.cause,
                DepartureCause::Dissolved(_)
                    | DepartureCause::MissedDissolution { .. }
                    | DepartureCause::Abandoned
            )
        });
        let is_allowed =
            !self.config.forbids_split && (!self.config.requires_init || has_group_ended);
        self.joins.founding().knows_network()
            && (is_allowed || self.config.faults().founds_without_init)
    }

    /// Returns why this node founds no group unless it reaches another.
    pub fn founding_wait(&self) -> Option<FoundingWait> {
        self.joins.founding().wait().filter(|_| !self.is_member() && !self.may_split_off())
    }

    /// Returns whether a search has reached a group whose network a new group could join.
    pub(super) fn has_reached_network(&mut self, found: &FoundGroups) -> bool {
        let has_reached = self.other_groups().any(|advert| found.has_live_member(&advert.group));
        if has_reached || found.whereabouts.len() > self.count_foreign_members(found) {
            self.joins.founding_mut().on_network_reached();
        } else {
            self.joins.founding_mut().on_network_missed();
        }
        has_reached
    }

    /// Returns whether a search suggests a network, although no member of one has responded. Adverts
    /// that lead to no group again and again are forged.
    pub(super) fn suspects_network(&self, found: &FoundGroups, is_forged: bool) -> bool {
        found.responders > found.seekers.len() + self.count_foreign_members(found)
            || !is_forged && self.other_groups().next().is_some()
    }

    /// Counts the responders in another kind of world, which belong to another network (network rule 12).
    fn count_foreign_members(&self, found: &FoundGroups) -> usize {
        let geometry = self.world().geometry;
        let is_foreign = |group: &String| {
            found.adverts.iter().any(|it| it.group == *group && it.world.geometry != geometry)
        };
        found.whereabouts.iter().filter(|member| is_foreign(&member.group)).count()
    }

    /// Executes the `Init` command. The node founds a group if it finds none in a whole discovery window from now.
    pub(super) fn admin_init(&mut self) -> AdminResult {
        self.give_up_silent_join();
        if !self.may_split_off() && self.joins.founding_mut().permit() {
            self.restart_discovery_window();
        }
        Ok(Some(()))
    }
}
