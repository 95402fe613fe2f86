//! The `RemovePeer` and `PeerLeaves` commands.
//!
//! The super-peer notifies the member before removing it, so that the member does not treat the
//! removal as an accident and rejoin at once. An unreachable member is removed without notification
//! and may rejoin like any other node.

use crate::{
    membership::{
        AdminError, AskResult, Membership, MembershipRefusal, MembershipRequest,
        MembershipResponse, RequestId, event::AdminResult, group_switch::SwitchGoal,
        leader::change_batch::RemovalReason, output::PendingRequest,
    },
    model::node_id::NodeId,
};

impl Membership {
    pub(in crate::membership) fn admin_remove_peer(
        &mut self,
        request_id: RequestId,
        node: NodeId,
        stays_idle: bool,
    ) -> AdminResult {
        let (table, incarnation) = self.admin_target(node)?;
        let group = table.name.clone();
        if node != self.node() {
            let request = MembershipRequest::Remove { group, incarnation, stays_idle };
            self.output.ask(
                node,
                PendingRequest::Remove { request_id, node, incarnation },
                request,
            );
            return Ok(None);
        }
        if !stays_idle && table.entries.len() == 1 {
            return Err(AdminError::SuperPeer);
        }
        if self.admin.is_leave_requested() {
            return Err(AdminError::Busy);
        }
        let goal = self.goal_after_removal(group, stays_idle);
        self.leave_for(request_id, goal)
    }

    pub(in crate::membership) fn on_remove_response(
        &mut self,
        member: (NodeId, u64),
        request_id: RequestId,
        response: AskResult,
    ) {
        let (node, incarnation) = member;
        if response == Ok(MembershipResponse::Done) {
            self.remove_departing(member, request_id);
        } else if self.leads() && self.lead.is_some() {
            self.queue_removal(node, incarnation, RemovalReason::Admin(request_id));
        } else {
            let leader = self.binding.log().leader;
            self.complete_command(request_id, Err(AdminError::NotLeader { leader }));
        }
    }

    /// Handles the super-peer's notification that a client is removing this node.
    pub(in crate::membership) fn handle_remove(
        &mut self,
        from: NodeId,
        group: String,
        incarnation: u64,
        stays_idle: bool,
    ) -> MembershipResponse {
        let is_member = self.is_member() && self.is_bound_to(&group, incarnation);
        if !is_member || self.binding.log().leader != Some(from) {
            return MembershipResponse::Refused(MembershipRefusal::OtherGroup);
        }
        // A local leave command takes precedence.
        if !self.admin.is_leave_requested() {
            let goal = self.goal_after_removal(group, stays_idle);
            self.leave(goal);
        }
        MembershipResponse::Done
    }

    fn goal_after_removal(&mut self, group: String, stays_idle: bool) -> SwitchGoal {
        if stays_idle {
            return SwitchGoal::Idle;
        }
        self.joins.ban(group, self.clock.now().plus(self.config.rejoin_ban_us));
        SwitchGoal::Discover(None)
    }
}
