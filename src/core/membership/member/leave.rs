//! Leaving a group, on request or because it dissolves, and handing over its leadership.

use super::Dissolved;
use crate::{
    group::{advert::GroupAdvert, table::GroupTable},
    membership::{
        AdminError, AskResult, Membership, MembershipRefusal, MembershipRequest,
        MembershipResponse, MembershipStage, RequestId, event::AdminResult,
        group_switch::SwitchGoal, join::JoinTarget, known_groups::EndedGroup,
        output::PendingRequest, timer::ActiveTime,
    },
    model::node_id::NodeId,
    salvage::DepartureCause,
};

/// Delay before a leave request is repeated.
const RETRY_US: u64 = 500_000;

/// A requested leave in progress.
#[derive(Debug)]
pub(in crate::membership) struct PendingLeave {
    goal: SwitchGoal,
    /// Deadline after which the node leaves unilaterally. It then reports its incarnation as void
    /// to any node that asks. If a split is forbidden, it stays instead.
    until: ActiveTime,
    ask_at: ActiveTime,
    /// Admin commands that complete once this node has left.
    admin_requests: Vec<RequestId>,
}

impl Membership {
    /// Begins to leave the group for `goal`.
    pub(in crate::membership) fn leave(&mut self, goal: SwitchGoal) {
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
    pub(in crate::membership) fn leave_for(
        &mut self,
        request_id: RequestId,
        goal: SwitchGoal,
    ) -> AdminResult {
        self.leave(goal);
        let leaving =
            self.member_state_mut().and_then(|member_state| member_state.leaving.as_mut());
        leaving.ok_or(AdminError::NoGroup)?.admin_requests.push(request_id);
        Ok(None)
    }

    /// Completes the pending leave, if any, and returns its goal.
    pub(in crate::membership) fn complete_leave(&mut self) -> Option<SwitchGoal> {
        self.end_leaving(&Ok(()))
    }

    /// Ends the pending leave, completes its admin commands with `result`, and returns its goal.
    pub(in crate::membership) fn end_leaving(
        &mut self,
        result: &Result<(), AdminError>,
    ) -> Option<SwitchGoal> {
        let PendingLeave { goal, admin_requests, .. } = self.member_state_mut()?.leaving.take()?;
        for request_id in admin_requests {
            self.complete_command(request_id, result.clone());
        }
        Some(goal)
    }

    /// Redirects a pending leave to rejoin this group, unless it has a specific destination.
    /// Returns whether it did.
    pub(in crate::membership) fn rejoin_after_leave(&mut self, target: JoinTarget) -> bool {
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

    pub(in crate::membership) fn run_leaving(&mut self) {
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
        let is_asking = self.output.awaits(PendingRequest::Leave);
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
            (self.binding.group_and_incarnation(), self.binding.log().leader)
        {
            self.output.ask(
                leader,
                PendingRequest::Leave,
                MembershipRequest::Leave { group, incarnation },
            );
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

    pub(in crate::membership) fn on_leave_response(&mut self, response: AskResult) {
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

    /// Handles the super-peer's request to take over leadership.
    pub(in crate::membership) fn on_transfer_leader(
        &mut self,
        from: NodeId,
        group: &str,
        term: u64,
    ) -> bool {
        let this = self.node();
        let is_meant = self.binding.is_for(group)
            && self.binding.log().leader == Some(from)
            && self.binding.log().term == term
            && self.binding.log().voters.contains(&this)
            && self.is_member();
        if is_meant {
            self.campaign_after_lease();
        }
        is_meant
    }

    /// Leaves a group whose table is dissolved.
    pub(in crate::membership) fn run_dissolved(&mut self, table: &GroupTable) {
        let into = table.dissolved.as_ref().and_then(|end| end.into.clone());
        let (name, may_have_forced) = (table.name.clone(), table.forced > 0);
        self.known_groups
            .record_end(EndedGroup { name, into: into.clone(), may_have_forced }, &mut self.output);
        let announced =
            self.member_state().and_then(|member_state| member_state.successor_advert.clone());
        let advert = self.lead.as_ref().and_then(|lead| lead.successor().cloned()).or(announced);
        let is_match = |advert: &&GroupAdvert| Some(&advert.group) == into.as_ref();
        // The reservation may have lapsed during the drain; if the group is full, it redirects the
        // members.
        let known = self.other_groups().find(is_match).cloned();
        let advert = advert.filter(|advert| is_match(&advert)).or(known);
        if self.leads() && !self.notify_dissolution(table, advert.as_ref()) {
            return;
        }
        self.binding.record_departure(DepartureCause::Dissolved(self.clock.wall()));
        let goal = self.complete_leave();
        self.switch_group(goal.unwrap_or_else(|| match advert {
            Some(advert) => SwitchGoal::Join(JoinTarget::from_advert(&advert)),
            None => SwitchGoal::Discover(into),
        }));
    }

    /// Handles the super-peer's notification of a dissolution. Only the table is authoritative; the
    /// successor's advert is stored as a hint until then.
    pub(in crate::membership) fn handle_dissolved(
        &mut self,
        from: NodeId,
        group: &str,
        into: Option<GroupAdvert>,
    ) -> MembershipResponse {
        let is_meant = self.binding.log().leader == Some(from);
        match self.binding.is_for(group) {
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
}
