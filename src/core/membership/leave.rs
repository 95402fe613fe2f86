//! Leaving a group, on request or because it dissolves, and the leadership transfer that precedes a
//! super-peer's departure.

use std::collections::BTreeSet;

use super::{
    ActiveTime, AdminError, AdminResult, AskResult, EndedGroup, Membership, MembershipEffect,
    MembershipRefusal, MembershipRequest, MembershipResponse, MembershipStage, PendingRequest,
    RequestId, group_switch::SwitchGoal, join::JoinTarget, member::Dissolved,
};
use crate::{
    group::{
        advert::GroupAdvert,
        table::{GroupTable, TableCommand},
    },
    model::node_id::NodeId,
    salvage::DepartureCause,
};

/// Delay before a leave request is repeated.
const RETRY_US: u64 = 500_000;

/// A requested leave in progress.
#[derive(Debug)]
pub(super) struct PendingLeave {
    goal: SwitchGoal,
    /// Deadline after which the node leaves unilaterally. It then reports its incarnation as void
    /// to any node that asks. If a split is forbidden, it stays instead.
    until: ActiveTime,
    ask_at: ActiveTime,
    /// Admin commands that complete once this node has left.
    admin_requests: Vec<RequestId>,
}

/// A leadership transfer in progress.
#[derive(Debug)]
pub(super) struct LeaderTransfer {
    until: ActiveTime,
}

/// The super-peer's progress in announcing a dissolution. It stays until all members know.
#[derive(Debug, Default)]
pub(super) struct Dissolution {
    notified: BTreeSet<NodeId>,
    until: Option<ActiveTime>,
    again_at: ActiveTime,
}

impl Membership {
    /// Begins to leave the group for `goal`.
    pub(super) fn leave(&mut self, goal: SwitchGoal) {
        let now = self.clock.now();
        let until = now.plus(3 * self.config.election_timeout_us);
        match &mut self.stage {
            MembershipStage::Member(member_state) => {
                let earlier = member_state.leaving.take();
                let admin_requests =
                    earlier.map(|leaving| leaving.admin_requests).unwrap_or_default();
                member_state.leaving =
                    Some(PendingLeave { goal, until, ask_at: now, admin_requests });
            }
            _ => self.switch_group(goal),
        }
    }

    /// Leaves the group that this node leads, for an admin command that completes once the node is
    /// out.
    pub(super) fn leave_for(&mut self, request_id: RequestId, goal: SwitchGoal) -> AdminResult {
        self.leave(goal);
        let leaving =
            self.member_state_mut().and_then(|member_state| member_state.leaving.as_mut());
        leaving.ok_or(AdminError::NoGroup)?.admin_requests.push(request_id);
        Ok(None)
    }

    /// Completes the pending leave, if any, and returns its goal.
    pub(super) fn complete_leave(&mut self) -> Option<SwitchGoal> {
        self.end_leaving(&Ok(()))
    }

    /// Ends the pending leave, completes its admin commands with `result`, and returns its goal.
    pub(super) fn end_leaving(&mut self, result: &Result<(), AdminError>) -> Option<SwitchGoal> {
        let PendingLeave { goal, admin_requests, .. } = self.member_state_mut()?.leaving.take()?;
        for request_id in admin_requests {
            self.complete_command(request_id, result.clone());
        }
        Some(goal)
    }

    /// Redirects a pending leave to rejoin this group, unless it has a specific destination.
    /// Returns whether it did.
    pub(super) fn rejoin_after_leave(&mut self, target: JoinTarget) -> bool {
        let leaving =
            self.member_state_mut().and_then(|member_state| member_state.leaving.as_mut());
        let leaving = leaving
            .filter(|leaving| matches!(leaving.goal, SwitchGoal::Discover(_) | SwitchGoal::Idle));
        let Some(leaving) = leaving else { return false };
        leaving.goal = SwitchGoal::Join(target);
        true
    }

    /// Returns whether the change in progress still needs this node's copies. Leaving now would
    /// lose them, since the others would stop waiting (rule 14).
    fn is_needed_by_change(&self) -> bool {
        let this = self.node();
        self.has_majority()
            && self.table().is_some_and(|table| {
                // The last member of a draining group stays until all objects are transferred.
                let is_last = table.draining_into.is_some() && table.entries.len() == 1;
                is_last || table.pending_rescans().contains(&this)
            })
    }

    /// Returns whether the group may yet remove this node, which must not leave by itself (rule 31).
    fn waits_for_removal(&self) -> bool {
        let has_begun =
            self.table().is_some_and(|it| !it.configuration().members.contains(&self.node()));
        self.forbids_split() && (has_begun || self.has_majority() && !self.leads())
    }

    pub(super) fn run_leaving(&mut self) {
        let Some((until, ask_at)) =
            self.member_state_mut().and_then(|s| s.leaving.as_ref().map(|l| (l.until, l.ask_at)))
        else {
            return;
        };
        if self.cancel_blocked_leave() {
            return;
        }
        if self.clock.is_due(until) && !self.is_needed_by_change() && !self.waits_for_removal() {
            let goal = self.end_leaving(&Err(AdminError::Unknown));
            // The group may need this node for its majority, and would wait for it for ever (rule 31).
            if self.forbids_split() {
                self.finish_leave_request(Err(AdminError::Unknown));
            } else if let Some(goal) = goal {
                // The other members discover that the incarnation is void.
                self.switch_group(goal);
            }
            return;
        }
        if self.leads() {
            self.leave_as_leader();
            return;
        }
        let is_asking =
            self.is_pending(|pending_request| *pending_request == PendingRequest::Leave);
        if is_asking || !self.clock.is_due(ask_at) {
            return;
        }
        let ask_at = self.clock.jittered(RETRY_US);
        if let Some(leaving) =
            self.member_state_mut().and_then(|member_state| member_state.leaving.as_mut())
        {
            leaving.ask_at = ask_at;
        }
        if let (Some((group, incarnation)), Some(leader)) =
            (self.group_and_incarnation(), self.log.leader)
        {
            self.ask(
                leader,
                PendingRequest::Leave,
                MembershipRequest::Leave { group, incarnation },
            );
        }
    }

    /// Chooses the transfer target if leadership should pass to another member.
    ///
    /// That is the case if this node is leaving, an admin command asked for it, this node is
    /// provisional and a permanent super-peer is a member, or the current change removes this node.
    /// In the last case it won an election during its removal and cannot record itself as
    /// super-peer.
    pub(super) fn run_transfer_target(&mut self, table: &GroupTable) {
        let is_leaving = self.is_leaving();
        let candidate = self.best_transfer_target(table);
        let is_dedicated = |node: &NodeId| table.entries.get(node).is_some_and(|s| s.permanent);
        let (this, permanent) = (self.node(), self.permanent);
        let Some(lead) = &mut self.lead else { return };
        lead.transfer_target = candidate.filter(|node| {
            is_leaving
                || lead.is_transfer_requested
                || !table.configuration().members.contains(&this)
                || (!permanent && is_dedicated(node) && !table.configuration().is_joint())
        });
        if let Some(transfer_target) =
            lead.transfer_target.filter(|transfer_target| self.log.voters.contains(transfer_target))
        {
            self.transfer_leadership(transfer_target);
        }
    }

    /// Ends the group if the leaving super-peer is its only member. Otherwise it leads until a
    /// transfer succeeds or the deadline passes, which the others see as a crash.
    fn leave_as_leader(&mut self) {
        let Some(table) = self.table().filter(|table| table.entries.len() == 1).cloned() else {
            return;
        };
        if self.must_adopt(&table) {
            self.end_leaving(&Err(AdminError::Adopting));
            return self.finish_leave_request(Err(AdminError::Adopting));
        }
        self.end_group(&table, None);
    }

    pub(super) fn on_leave_response(&mut self, response: AskResult) {
        if !self.is_leaving() {
            return;
        }
        match response {
            Ok(MembershipResponse::NoMember { .. }) => self.on_removed(),
            Ok(MembershipResponse::Dissolved { into }) => {
                self.on_missed_dissolution(Dissolved { into, may_have_forced: true })
            }
            _ => {}
        }
    }

    /// Returns the best next leader among live, caught-up members: a permanent one first, then a
    /// current voter.
    fn best_transfer_target(&self, table: &GroupTable) -> Option<NodeId> {
        let this = self.node();
        let fits = |node: &&NodeId| {
            **node != this && self.log.caught_up.contains(*node) && self.is_alive(**node)
        };
        let fit = table.configuration().members.iter().filter(fits);
        let rank = |node: &&NodeId| {
            let permanent = table.entries.get(*node).is_some_and(|entry| entry.permanent);
            (!permanent, !self.log.voters.contains(*node), **node)
        };
        fit.min_by_key(rank).copied()
    }

    /// Transfers leadership: this node pauses its heartbeats and the target campaigns.
    pub(super) fn transfer_leadership(&mut self, to: NodeId) {
        let (now, term) = (self.clock.now(), self.log.term);
        let until = now.plus(self.config.election_timeout_us / 2);
        let next_at = self.clock.jittered(self.config.election_timeout_us);
        let Some(group) = self.hard_state.group.clone() else { return };
        let Some(lead) = &mut self.lead else { return };
        if lead.transfer.is_some() || now < lead.transfer_at || lead.is_changing() {
            return;
        }
        lead.transfer = Some(LeaderTransfer { until });
        lead.transfer_at = next_at;
        self.out.push(MembershipEffect::PauseHeartbeats(Some(to)));
        self.ask(
            to,
            PendingRequest::TransferLeader,
            MembershipRequest::TransferLeader { group, term },
        );
    }

    /// Abandons a leadership transfer that has timed out.
    pub(super) fn run_transfer_timeout(&mut self) {
        let Some(until) = self.lead.as_ref().and_then(|l| l.transfer.as_ref()).map(|h| h.until)
        else {
            return;
        };
        if self.clock.is_due(until) {
            if let Some(lead) = &mut self.lead {
                lead.transfer = None;
                lead.is_transfer_requested = false;
            }
            self.out.push(MembershipEffect::PauseHeartbeats(None));
        }
    }

    /// Handles the super-peer's request to take over leadership.
    pub(super) fn on_transfer_leader(&mut self, from: NodeId, group: &str, term: u64) -> bool {
        let this = self.node();
        let is_meant = self.hard_state.group.as_deref() == Some(group)
            && self.log.leader == Some(from)
            && self.log.term == term
            && self.log.voters.contains(&this)
            && self.is_member();
        if is_meant {
            self.campaign_after_lease();
        }
        is_meant
    }

    /// Proposes a drain or dissolution, unless another change is in flight.
    pub(super) fn propose_end(&mut self, command: TableCommand) {
        let at = self.lead.as_ref().filter(|lead| !lead.is_changing()).map(|lead| lead.change_at);
        if at.is_some_and(|at| self.clock.is_due(at)) {
            self.propose_change(command);
        }
    }

    /// Leaves a group whose table is dissolved.
    pub(super) fn run_dissolved(&mut self, table: &GroupTable) {
        let into = table.dissolved.as_ref().and_then(|end| end.into.clone());
        let (name, may_have_forced) = (table.name.clone(), table.forced > 0);
        self.remember_end(EndedGroup { name, into: into.clone(), may_have_forced });
        let announced =
            self.member_state().and_then(|member_state| member_state.successor_advert.clone());
        let advert = self.lead.as_ref().and_then(|lead| lead.into.clone()).or(announced);
        let is_match = |advert: &&GroupAdvert| Some(&advert.group) == into.as_ref();
        // The reservation may have lapsed during the drain; if the group is full, it redirects the
        // members.
        let known = self.other_groups().find(is_match).cloned();
        let advert = advert.filter(|advert| is_match(&advert)).or(known);
        if self.leads() && !self.notify_dissolution(table, advert.as_ref()) {
            return;
        }
        self.hard_state.record_departure(DepartureCause::Dissolved(self.wall));
        let goal = self.complete_leave();
        self.switch_group(goal.unwrap_or_else(|| match advert {
            Some(advert) => SwitchGoal::Join(JoinTarget::from_advert(&advert)),
            None => SwitchGoal::Discover(into),
        }));
    }

    fn notify_dissolution(&mut self, table: &GroupTable, into: Option<&GroupAdvert>) -> bool {
        let this = self.node();
        let deadline = self.clock.now().plus(self.config.election_timeout_us);
        let Some(lead) = &mut self.lead else { return true };
        let until = *lead.dissolution.until.get_or_insert(deadline);
        let again_at = lead.dissolution.again_at;
        let others = table.entries.keys().filter(|node| **node != this);
        let missing: Vec<_> =
            others.filter(|node| !lead.dissolution.notified.contains(node)).copied().collect();
        if missing.is_empty() || self.clock.is_due(until) {
            return true;
        }
        if self.clock.is_due(again_at) {
            let again_at = self.clock.jittered(RETRY_US);
            if let Some(lead) = &mut self.lead {
                lead.dissolution.again_at = again_at;
            }
            for node in missing {
                let (group, into) = (table.name.clone(), into.cloned());
                let request = MembershipRequest::Dissolved { group, into };
                self.ask(node, PendingRequest::Dissolved { node }, request);
            }
        }
        false
    }

    pub(super) fn on_dissolved_response(&mut self, node: NodeId, response: AskResult) {
        let knows = matches!(response, Ok(ref response) if !matches!(response, MembershipResponse::Later { .. }));
        if let Some(lead) = self.lead.as_mut().filter(|_| knows) {
            lead.dissolution.notified.insert(node);
        }
    }

    /// Handles the super-peer's notification of a dissolution. Only the table is authoritative; the
    /// successor's advert is stored as a hint until then.
    pub(super) fn handle_dissolved(
        &mut self,
        from: NodeId,
        group: &str,
        into: Option<GroupAdvert>,
    ) -> MembershipResponse {
        let is_meant = self.log.leader == Some(from);
        match self.hard_state.group.as_deref() == Some(group) {
            true if self.is_member() && !is_meant => {
                MembershipResponse::Refused(MembershipRefusal::OtherGroup)
            }
            true if self.is_member() => {
                if let Some(member_state) = self.member_state_mut() {
                    member_state.successor_advert = into;
                }
                MembershipResponse::Later { after_ms: RETRY_US / 1_000 }
            }
            _ => MembershipResponse::Done,
        }
    }

    /// Executes the `SuperPeerLeave` command.
    pub(super) fn admin_transfer_leader(&mut self, request_id: RequestId) -> AdminResult {
        let table = self.table().cloned().ok_or(AdminError::NoGroup)?;
        if !self.leads() {
            return Err(AdminError::NotLeader { leader: self.log.leader });
        }
        self.best_transfer_target(&table).ok_or(AdminError::NoSuccessor)?;
        if let Some(lead) = &mut self.lead {
            lead.transfer_at = ActiveTime::default();
            lead.is_transfer_requested = true;
        }
        self.expect_leader_transfer(request_id);
        Ok(None)
    }
}
