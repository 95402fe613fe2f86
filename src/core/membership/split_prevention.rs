//! `group.quorumLossGrace: never` (rule 31): its record in the table, and the permission to found a group.

use super::{AdminResult, Membership, MembershipRequest, PendingRequest};
use crate::{
    group::{
        advert::FoundGroups,
        table::{GroupTable, TableCommand},
    },
    model::node_id::NodeId,
    salvage::DepartureCause,
};

/// Whether this process founds a network's first group, where that requires `Init`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstStart {
    /// It does once an operator permits that.
    Possible,
    Permitted,
    /// It has reached a group, so there is a network already.
    Excluded,
}

impl Membership {
    /// Returns whether this node or its group forbids a split.
    pub fn forbids_split(&self) -> bool {
        self.config.forbids_split
            || self.table().is_some_and(|table| table.forbids_split())
                && !self.config.faults().ignores_forbidden_split
    }

    /// Has the table record this node's choice.
    pub(super) fn run_split_choice(&mut self, table: &GroupTable) {
        let (node, is_forbidden) = (self.node(), self.config.forbids_split);
        if table.is_split_forbidden_by(&node) == is_forbidden {
            return;
        }
        let (group, incarnation) = (table.name.clone(), self.hard_state.incarnation);
        if self.leads() {
            self.record_split_choice(node, incarnation, is_forbidden);
        } else if let Some(leader) = self.leader_to_notify() {
            let request = MembershipRequest::ForbidSplit { group, incarnation, is_forbidden };
            self.ask(leader, PendingRequest::Notify, request);
        }
    }

    pub(super) fn record_split_choice(
        &mut self,
        node: NodeId,
        incarnation: u64,
        is_forbidden: bool,
    ) {
        // No epoch is that high, and `SetSite` has the highest key.
        let command = TableCommand::ForbidSplit { node, incarnation, is_forbidden };
        self.propose_once((node, u64::MAX - 1), command);
    }

    /// Returns whether this node needs an operator's `Init` to found a group where it reaches no other. Under
    /// `bootstrap.requireInit` alone, the survivors of a group that has ended need none.
    pub(super) fn requires_init(&self) -> bool {
        let has_group_ended = self.hard_state.departures.last().is_some_and(|last| {
            matches!(
                last.cause,
                DepartureCause::Dissolved(_)
                    | DepartureCause::MissedDissolution { .. }
                    | DepartureCause::Abandoned
            )
        });
        self.config.forbids_split
            || self.config.requires_init && !has_group_ended && !self.is_member()
    }

    /// Returns whether this node may found a group although it reaches no other.
    pub fn may_found_alone(&self) -> bool {
        !self.requires_init()
            || self.first_start == FirstStart::Permitted
            || self.config.faults().founds_without_init
    }

    /// Returns whether a search has reached a group whose network a new group could join.
    pub(super) fn has_reached_network(&mut self, found: &FoundGroups) -> bool {
        let has_reached = self.other_groups().any(|advert| found.has_live_member(&advert.group));
        if has_reached {
            self.first_start = FirstStart::Excluded;
        }
        has_reached
    }

    /// Executes the `Init` command. The node founds a group if it finds none in a whole discovery window from now.
    pub(super) fn admin_init(&mut self) -> AdminResult {
        if self.first_start == FirstStart::Possible {
            self.first_start = FirstStart::Permitted;
            if self.requires_init() {
                self.restart_discovery_window();
            }
        }
        Ok(Some(()))
    }
}
