//! What a member has the table record: its rescans, addresses, profile and choice about splits. It repeats each until the table shows it.

use super::RETRY_US;
use crate::{
    group::table::GroupTable,
    membership::{Membership, MembershipEffect, MembershipRequest, output::PendingRequest},
    model::node_id::NodeId,
};

/// Progress of this node's rescan for a joint epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum RescanState {
    #[default]
    Idle,
    Running(u64),
    Done(u64),
}

impl Membership {
    pub(super) fn run_rescan(&mut self) {
        let this = self.node();
        let Some(table) = self.table() else { return };
        let configuration = table.configuration();
        let epoch = configuration.epoch;
        let concerns = configuration.needs_rescan_by(&this) && !table.acknowledged.contains(&this);
        let Some(member_state) = self.member_state_mut() else { return };
        match member_state.rescan {
            _ if !concerns => {}
            RescanState::Running(running) if running == epoch => {}
            RescanState::Done(done) if done == epoch => self.report_rescanned(epoch),
            _ => {
                member_state.rescan = RescanState::Running(epoch);
                self.output.emit(MembershipEffect::Rescan { epoch });
            }
        }
    }

    pub(in crate::membership) fn on_rescanned(&mut self, epoch: u64) {
        let now = self.clock.now();
        let Some(member_state) = self.member_state_mut() else { return };
        if member_state.rescan == RescanState::Running(epoch) {
            member_state.rescan = RescanState::Done(epoch);
            member_state.notify_at = now;
        }
    }

    fn report_rescanned(&mut self, epoch: u64) {
        let Some((group, incarnation)) = self.binding.group_and_incarnation() else { return };
        if self.leads() {
            self.record_rescan(self.node(), epoch);
        } else if let Some(leader) = self.leader_to_notify() {
            let request = MembershipRequest::Rescanned { group, incarnation, epoch };
            self.output.ask(leader, PendingRequest::Notify, request);
        }
    }

    pub(super) fn run_member_update(&mut self) {
        let Some((group, incarnation)) = self.binding.group_and_incarnation() else { return };
        let Some(listed) = self.binding.table().and_then(|table| table.entries.get(&self.node()))
        else {
            return;
        };
        let Some(member) = self.this.reconcile(&listed.member, self.config.has_random_position)
        else {
            return;
        };
        if self.leads() {
            self.record_member_update(member, incarnation);
        } else if let Some(leader) = self.leader_to_notify() {
            let request = MembershipRequest::UpdateMember { group, incarnation, member };
            self.output.ask(leader, PendingRequest::Notify, request);
        }
    }

    /// Has the table record this node's profile.
    pub(super) fn run_profile_update(&mut self, table: &GroupTable) {
        let (node, profile) = (self.node(), &self.config.profile);
        if table.profile_of(&node) == profile {
            return;
        }
        let (group, incarnation) = (table.name.clone(), self.binding.incarnation());
        let profile = profile.clone();
        if self.leads() {
            self.record_profile(node, incarnation, profile);
        } else if let Some(leader) = self.leader_to_notify() {
            let request = MembershipRequest::SetProfile { group, incarnation, profile };
            self.output.ask(leader, PendingRequest::Notify, request);
        }
    }

    /// Has the table record this node's choice.
    pub(super) fn run_split_choice(&mut self, table: &GroupTable) {
        let (node, is_forbidden) = (self.node(), self.config.forbids_split);
        if table.is_split_forbidden_by(&node) == is_forbidden {
            return;
        }
        let (group, incarnation) = (table.name.clone(), self.binding.incarnation());
        if self.leads() {
            self.record_split_choice(node, incarnation, is_forbidden);
        } else if let Some(leader) = self.leader_to_notify() {
            let request = MembershipRequest::ForbidSplit { group, incarnation, is_forbidden };
            self.output.ask(leader, PendingRequest::Notify, request);
        }
    }

    /// Returns the super-peer if a notification is due and none is in flight.
    fn leader_to_notify(&mut self) -> Option<NodeId> {
        let leader = self.binding.log().leader?;
        let at = self.member_state_mut()?.notify_at;
        if self.output.awaits(PendingRequest::Notify) || !self.clock.is_due(at) {
            return None;
        }
        let notify_at = self.clock.jittered(RETRY_US);
        self.member_state_mut()?.notify_at = notify_at;
        Some(leader)
    }
}
