//! The `AddPeer` command: the super-peer invites a node, reserves a slot for it, and responds to
//! the client once the table shows the node.

use crate::{
    group::table::{GroupTable, TableRefusal},
    membership::{
        AdminError, AskFailure, AskResult, Membership, MembershipRefusal, MembershipRequest,
        MembershipResponse, MembershipStage, RequestId, event::AdminResult,
        group_switch::SwitchGoal, join::JoinTarget, output::PendingRequest, timer::ActiveTime,
    },
    model::node_id::NodeId,
};

/// Time for an invited node to become a member. It may have to dissolve its own group first.
const INVITATION_TIMEOUT_US: u64 = 8_000_000;
/// Retry delay suggested by a node that is switching groups.
const LATER_MS: u64 = 1_000;

/// A node that has accepted an invitation.
#[derive(Debug, Clone, Copy)]
pub(in crate::membership) struct Invitee {
    node: NodeId,
    until: ActiveTime,
}

impl Membership {
    pub(in crate::membership) fn admin_add_peer(
        &mut self,
        request_id: RequestId,
        address: String,
    ) -> AdminResult {
        let (table, _) = self.admin_target(self.node()).map_err(|error| match error {
            AdminError::NotAMember(_) => AdminError::NoGroup,
            error => error,
        })?;
        let is_this = [&self.this.member().peer, &self.this.member().storage].contains(&&address);
        let own_entry = table.entries.get(&self.node()).filter(|_| is_this);
        if let Some(entry) = own_entry.or_else(|| table.find_member(&address)) {
            return self.existing_member_result(table, (entry.member.node, entry.incarnation));
        }
        let (group, members, capacity) = (table.name.clone(), table.count(), table.capacity);
        if self.is_full_for(table, None) {
            return Err(AdminError::Table(TableRefusal::Full { members, capacity }));
        }
        let (super_peer, own) = (self.node(), self.this.member().peer.clone());
        let request = MembershipRequest::Invite { super_peer, group, address: own };
        self.output.ask_address(address, PendingRequest::Invite { request_id }, request);
        Ok(None)
    }

    /// Returns the result for a node already in the table: success, unless it is being removed.
    fn existing_member_result(
        &self,
        table: &GroupTable,
        (node, incarnation): (NodeId, u64),
    ) -> AdminResult {
        if !table.configuration().members.contains(&node) {
            return Err(table.change_in_progress().map_or(AdminError::Busy, AdminError::Table));
        }
        let goes = self.lead.as_ref().is_some_and(|lead| lead.will_remove(node, incarnation));
        if goes || (node == self.node() && self.is_leaving()) {
            return Err(AdminError::Busy);
        }
        Ok(Some(()))
    }

    pub(in crate::membership) fn on_invite_response(
        &mut self,
        request_id: RequestId,
        by: Option<NodeId>,
        response: AskResult,
    ) {
        let error = match (response, by) {
            (Ok(MembershipResponse::Done), Some(node)) => {
                return self.expect_invitee(request_id, node);
            }
            (Ok(MembershipResponse::Refused(MembershipRefusal::Bound)), _) => AdminError::Bound,
            (Ok(MembershipResponse::Later { .. }), _) => AdminError::Busy,
            (Ok(_) | Err(AskFailure::Refused), _) => AdminError::Refused,
            (Err(AskFailure::Unreachable), _) => AdminError::Unreachable,
            (Err(AskFailure::Unknown), _) => AdminError::Unknown,
        };
        self.complete_command(request_id, Err(error));
    }

    fn expect_invitee(&mut self, request_id: RequestId, node: NodeId) {
        if !self.leads() {
            let leader = self.binding.log().leader;
            return self.complete_command(request_id, Err(AdminError::NotLeader { leader }));
        }
        let until = self.clock.now().plus(INVITATION_TIMEOUT_US);
        self.admin.reserved_slots.insert(node, until);
        self.admin.invitees.insert(request_id, Invitee { node, until });
    }

    /// Completes the commands whose invitee has joined or timed out.
    pub(in crate::membership) fn run_invitees(&mut self, table: &GroupTable) {
        let invitees: Vec<_> =
            self.admin.invitees.iter().map(|(r, invitee)| (*r, *invitee)).collect();
        for (request_id, Invitee { node, until }) in invitees {
            let result = if table.configuration().members.contains(&node) {
                Ok(())
            } else if self.clock.is_due(until) {
                Err(AdminError::Unknown)
            } else {
                continue;
            };
            self.admin.invitees.remove(&request_id);
            self.complete_command(request_id, result);
        }
    }

    /// Handles a super-peer's invitation to its group.
    pub(in crate::membership) fn handle_invite(
        &mut self,
        from: NodeId,
        super_peer: NodeId,
        group: String,
        address: String,
    ) -> MembershipResponse {
        let later = MembershipResponse::Later { after_ms: LATER_MS };
        let target = JoinTarget::new(group.clone(), address);
        let is_own_group = self.binding.is_for(&group);
        let may_go = match &self.stage {
            _ if super_peer == self.node() => return MembershipResponse::Done,
            MembershipStage::Switching(switch)
                if self.admin.is_leave_requested() || !switch.accepts_invitation() =>
            {
                return later;
            }
            MembershipStage::Member(member_state) if is_own_group && member_state.is_leaving() => {
                // The node can rejoin only after its removal completes.
                let is_known = self.table().is_some_and(|table| table.entries.contains_key(&from));
                if self.admin.is_leave_requested() || !is_known || !self.rejoin_after_leave(target)
                {
                    return later;
                }
                self.joins.lift_ban(&group);
                return MembershipResponse::Done;
            }
            MembershipStage::Switching(_) | MembershipStage::Idle => true,
            _ if is_own_group => return MembershipResponse::Done,
            // A member switches groups only at the request of its own super-peer.
            MembershipStage::Member(_)
                if self.binding.log().leader == Some(from) && !self.leads() =>
            {
                true
            }
            _ => self.accepts_invitation(),
        };
        if self.admin.is_leave_requested() || !may_go {
            return MembershipResponse::Refused(MembershipRefusal::Bound);
        }
        self.joins.lift_ban(&group);
        if self.is_member() && !self.leads() {
            self.migration.on_redirected(self.binding.group().cloned());
        }
        self.leave(SwitchGoal::Join(target));
        MembershipResponse::Done
    }
}
