//! The `Migrate` command: the member's super-peer finds the target group, reserves a slot there,
//! redirects the member and removes it. Nothing changes until the member has agreed.

use super::completion::CompletionCondition;
use crate::{
    group::{
        advert::{FoundGroups, GroupAdvert},
        table::GroupTable,
    },
    membership::{
        AdminError, AskFailure, AskResult, Membership, MembershipRefusal, MembershipRequest,
        MembershipResponse, RequestId, SearchGoal, event::AdminResult, group_switch::SwitchGoal,
        join::JoinTarget, leader::change_batch::RemovalReason, output::PendingRequest,
        request_handler::is_valid_advert, timer::ActiveTime,
    },
    model::node_id::NodeId,
};

/// Timeout of the search for the target group.
const FIND_US: u64 = 2_000_000;
/// Duration of a slot reservation for another group's member.
const SLOT_RESERVATION_US: u64 = 15_000_000;
/// Retry delay suggested by a group that is about to dissolve.
const LATER_MS: u64 = 1_000;

impl Membership {
    pub(in crate::membership) fn admin_migrate(
        &mut self,
        request_id: RequestId,
        node: NodeId,
        to: NodeId,
    ) -> AdminResult {
        let (table, _) = self.admin_target(node)?;
        if to == self.node() {
            // The member is already in that group.
            return Ok(Some(()));
        }
        if table.entries.contains_key(&to) {
            return Err(AdminError::NoSuchGroup(to));
        }
        self.check_can_migrate(node, table)?;
        let pending_request = PendingRequest::FindGroup { request_id, node, to };
        self.find(pending_request, FIND_US, SearchGoal::SuperPeer(to));
        Ok(None)
    }

    /// A super-peer may migrate only if it is the sole member, and no member whom the group needs for its majority.
    fn check_can_migrate(&self, node: NodeId, table: &GroupTable) -> Result<(), AdminError> {
        if node == self.node() && table.entries.len() > 1 {
            return Err(AdminError::SuperPeer);
        }
        let layout = table.configuration().layout();
        let is_down = |node: &NodeId| !self.is_alive(*node);
        match layout.members.iter().find(|it| is_down(it)) {
            Some(down) if layout.needs_for_majority(&node, is_down) => {
                Err(AdminError::NoResponse(*down))
            }
            _ => Ok(()),
        }
    }

    pub(in crate::membership) fn on_group_found(
        &mut self,
        node: NodeId,
        to: NodeId,
        request_id: RequestId,
        found: FoundGroups,
    ) {
        let own_group = self.binding.group().cloned();
        let is_meant = |advert: &&GroupAdvert| {
            advert.super_peer == to && Some(&advert.group) != own_group.as_ref()
        };
        let Some(advert) = found.adverts.iter().find(is_meant) else {
            return self.complete_command(request_id, Err(AdminError::NoSuchGroup(to)));
        };
        let request = MembershipRequest::ReserveSlot { group: advert.group.clone(), node };
        self.output.ask_address(
            advert.peer.clone(),
            PendingRequest::ReserveSlot { request_id, node, to },
            request,
        );
    }

    pub(in crate::membership) fn on_reserve_slot_response(
        &mut self,
        node: NodeId,
        to: NodeId,
        request_id: RequestId,
        by: Option<NodeId>,
        response: AskResult,
    ) {
        use MembershipResponse as A;
        let error = match response {
            Ok(_) if by != Some(to) => AdminError::NoSuchGroup(to),
            Ok(A::Reserved(advert)) if is_valid_advert(&advert) => {
                let target = JoinTarget::new(advert.group, advert.peer);
                match self.redirect_member(node, to, request_id, target) {
                    Ok(()) => return,
                    Err(error) => error,
                }
            }
            Ok(A::Full { .. }) => AdminError::NoFreeSlot(to),
            Ok(
                A::NotLeader { .. }
                | A::Dissolved { .. }
                | A::Refused(MembershipRefusal::OtherGroup),
            ) => AdminError::NoSuchGroup(to),
            Ok(A::Later { .. }) => AdminError::Busy,
            Ok(_) | Err(AskFailure::Refused) => AdminError::Refused,
            Err(AskFailure::Unreachable | AskFailure::Unknown) => AdminError::NoResponse(to),
        };
        self.complete_command(request_id, Err(error));
    }

    /// Sends the member to the target group once its slot is reserved.
    fn redirect_member(
        &mut self,
        node: NodeId,
        to: NodeId,
        request_id: RequestId,
        target: JoinTarget,
    ) -> Result<(), AdminError> {
        let (table, incarnation) = self.admin_target(node)?;
        self.check_can_migrate(node, table)?;
        if node == self.node() {
            if self.admin.is_leave_requested() {
                return Err(AdminError::Busy);
            }
            self.joins.lift_ban(&target.group);
            return self.leave_for(request_id, SwitchGoal::Join(target)).map(|_| ());
        }
        let JoinTarget { group, address, .. } = target;
        let request = MembershipRequest::Invite { super_peer: to, group, address };
        self.output.ask(node, PendingRequest::Redirect { request_id, node, incarnation }, request);
        Ok(())
    }

    pub(in crate::membership) fn on_redirect_response(
        &mut self,
        member: (NodeId, u64),
        request_id: RequestId,
        response: AskResult,
    ) {
        let error = match response {
            Ok(MembershipResponse::Done) => return self.remove_departing(member, request_id),
            Ok(
                MembershipResponse::Refused(MembershipRefusal::Bound)
                | MembershipResponse::Later { .. },
            ) => AdminError::Busy,
            Ok(_) | Err(AskFailure::Refused) => AdminError::Refused,
            Err(AskFailure::Unreachable) => AdminError::NoResponse(member.0),
            Err(AskFailure::Unknown) => AdminError::Unknown,
        };
        self.complete_command(request_id, Err(error));
    }

    /// Removes a member that has agreed to leave. The command completes once the table shows it.
    pub(in crate::membership) fn remove_departing(
        &mut self,
        (node, incarnation): (NodeId, u64),
        request_id: RequestId,
    ) {
        if self.leads() && self.lead.is_some() {
            self.queue_removal(node, incarnation, RemovalReason::Admin(request_id));
        } else {
            // The member asks the next super-peer for its removal.
            self.expect_outcome(request_id, CompletionCondition::Removed(node, incarnation));
        }
    }

    /// Handles another super-peer's request to reserve a slot for one of its members.
    pub(in crate::membership) fn handle_reserve_slot(
        &mut self,
        group: &str,
        node: NodeId,
    ) -> MembershipResponse {
        match self.check_leader_and_member(node, group, 0) {
            None | Some(MembershipResponse::NoMember { .. }) => {}
            Some(response) => return response,
        }
        let Some(table) = self.table().cloned() else {
            return MembershipResponse::Refused(MembershipRefusal::OtherGroup);
        };
        let advert = self.advert(&table);
        if table.entries.contains_key(&node) {
            return MembershipResponse::Reserved(advert);
        }
        let is_dissolving = self.lead.as_ref().is_none_or(|lead| lead.is_dissolving());
        if self.is_leaving() || is_dissolving || !self.has_majority() {
            return MembershipResponse::Later { after_ms: LATER_MS };
        }
        if self.is_full_for(&table, Some(node)) {
            return self.full_response(self.this.member().position);
        }
        let until = self.clock.now().plus(SLOT_RESERVATION_US);
        self.admin.reserved_slots.insert(node, until);
        MembershipResponse::Reserved(advert)
    }

    /// Returns the number of slots reserved for nodes other than `node`.
    pub(in crate::membership) fn reserved_slots(
        &self,
        node: Option<NodeId>,
        table: &GroupTable,
    ) -> u32 {
        let now = self.clock.now();
        let is_reserved = |(other, until): &(&NodeId, &ActiveTime)| {
            Some(**other) != node && now < **until && !table.entries.contains_key(*other)
        };
        self.admin.reserved_slots.iter().filter(is_reserved).count() as u32
    }

    pub(in crate::membership) fn has_reserved_slot(&self, node: &NodeId) -> bool {
        self.admin.reserved_slots.get(node).is_some_and(|until| self.clock.now() < *until)
    }

    /// Returns whether the group has no free slot for `node`; `None` stands for a node not yet
    /// identified.
    pub(in crate::membership) fn is_full_for(
        &self,
        table: &GroupTable,
        node: Option<NodeId>,
    ) -> bool {
        if table.draining_into.is_some() {
            return true;
        }
        let leaving = self.lead.as_ref().map_or(0, |lead| lead.queued_removals() as u32);
        let staying = table.count().saturating_sub(leaving);
        staying.saturating_add(self.reserved_slots(node, table)) >= table.capacity
    }
}
