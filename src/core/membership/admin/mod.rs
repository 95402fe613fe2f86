//! Dispatch of admin commands. A follower forwards commands that need the super-peer, which accepts
//! them only from its own members. A command is forwarded at most once.

pub(crate) mod add_peer;
pub(crate) mod completion;
pub(crate) mod migrate;
mod recover;
pub(crate) mod remove_peer;

use std::collections::{BTreeMap, BTreeSet};

use self::{
    add_peer::Invitee,
    completion::{CompletionCondition, PendingCompletion},
    recover::Survey,
};
use super::{
    AdminCommand, AdminError, AskFailure, AskResult, Membership, MembershipEffect,
    MembershipRequest, MembershipResponse, MembershipStage, ProposeFailure, RequestId,
    event::AdminResult, group_switch::SwitchGoal, output::PendingRequest, timer::ActiveTime,
};
use crate::{
    group::{
        Member,
        table::{Applied, GroupTable, TableCommand},
    },
    model::node_id::NodeId,
    world::Position,
};

/// Maximum forwarded commands in flight.
const FORWARDED_MAX: usize = 256;

/// State of the admin commands in flight.
#[derive(Debug, Default)]
pub(super) struct AdminState {
    /// Commands that other members have forwarded to this node.
    forwarded: BTreeSet<RequestId>,
    /// Commands waiting for the table to show their result.
    expected: BTreeMap<RequestId, PendingCompletion>,
    /// Nodes that have accepted an invitation.
    invitees: BTreeMap<RequestId, Invitee>,
    /// Expiry of each slot reservation.
    reserved_slots: BTreeMap<NodeId, ActiveTime>,
    /// The local leave command in progress.
    leave_request: Option<RequestId>,
    survey: Option<Survey>,
}

impl AdminState {
    pub fn is_leave_requested(&self) -> bool {
        self.leave_request.is_some()
    }

    pub fn assert_invariants(&self, leads: bool) {
        debug_assert!(self.forwarded.len() <= FORWARDED_MAX);
        debug_assert!(leads || self.invitees.is_empty(), "only a super-peer invites");
        debug_assert!(leads || self.reserved_slots.is_empty(), "only a super-peer reserves slots");
    }
}

impl Membership {
    pub(super) fn on_admin(&mut self, request_id: RequestId, command: AdminCommand) {
        if self.leads() || !command.needs_leader() {
            self.execute(request_id, command);
        } else if let Err(error) = self.forward(request_id, command) {
            self.complete_command(request_id, Err(error));
        }
    }

    fn forward(&mut self, request_id: RequestId, command: AdminCommand) -> Result<(), AdminError> {
        if !self.is_member() {
            return Err(AdminError::NoGroup);
        }
        let leader = self.binding.log().leader.ok_or(AdminError::NotLeader { leader: None })?;
        self.forward_to(leader, request_id, command)
    }

    fn forward_to(
        &mut self,
        to: NodeId,
        request_id: RequestId,
        command: AdminCommand,
    ) -> Result<(), AdminError> {
        let (group, incarnation) =
            self.binding.group_and_incarnation().ok_or(AdminError::NoGroup)?;
        let is_out = |node: NodeId| {
            Some(CompletionCondition::Removed(node, self.table()?.entries.get(&node)?.incarnation))
        };
        let condition = command.removed_member().and_then(is_out);
        let request = MembershipRequest::Admin { group, incarnation, command };
        self.output.ask(to, PendingRequest::Forward { request_id, condition }, request);
        Ok(())
    }

    pub(super) fn on_forward_response(
        &mut self,
        request_id: RequestId,
        condition: Option<CompletionCondition>,
        response: AskResult,
    ) {
        use MembershipResponse as A;
        // A member that requests its own removal may lose the link before the response arrives.
        if condition.is_some_and(|condition| self.is_condition_met(condition)) {
            return self.complete_command(request_id, Ok(()));
        }
        let result = match response {
            Ok(A::AdminResult { result: Ok(()), applied }) => {
                return self.expect_applied(
                    request_id,
                    condition.unwrap_or(CompletionCondition::Applied(applied)),
                );
            }
            Ok(A::AdminResult { result, .. }) => result,
            // The leader has just changed; the log will show the new one.
            Ok(A::NotLeader { .. } | A::NoMember { .. } | A::Dissolved { .. }) => {
                Err(AdminError::NotLeader { leader: None })
            }
            Ok(A::Later { .. }) => Err(AdminError::Busy),
            Ok(_) | Err(AskFailure::Refused) => Err(AdminError::Refused),
            Err(AskFailure::Unreachable) => Err(match self.binding.log().leader {
                Some(leader) => AdminError::NoResponse(leader),
                None => AdminError::NotLeader { leader: None },
            }),
            Err(AskFailure::Unknown) => match condition {
                Some(condition) => return self.expect_outcome(request_id, condition),
                None => Err(AdminError::Unknown),
            },
        };
        self.complete_command(request_id, result);
    }

    /// Handles a command forwarded by a member.
    pub(super) fn handle_forwarded(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        (group, incarnation): (&str, u64),
        command: AdminCommand,
    ) {
        let is_from_member =
            self.describe_log(from, group, incarnation).is_some_and(|it| it.lists_requester);
        let refusal = self.check_leader_and_member(from, group, incarnation);
        if let Some(response) = refusal.filter(|_| command.needs_leader() || !is_from_member) {
            self.output.reply(request_id, response);
        } else if self.admin.forwarded.len() >= FORWARDED_MAX {
            self.output.reply(request_id, MembershipResponse::Later { after_ms: 1_000 });
        } else {
            self.record_contact(from);
            self.admin.forwarded.insert(request_id);
            self.execute(request_id, command);
        }
    }

    /// Completes the pending local leave command, if any.
    pub(super) fn finish_leave_request(&mut self, result: Result<(), AdminError>) {
        if let Some(request_id) = self.admin.leave_request.take() {
            self.complete_command(request_id, result);
        }
    }

    /// Completes an admin command, locally or by responding to the member that forwarded it.
    pub(super) fn complete_command(
        &mut self,
        request_id: RequestId,
        result: Result<(), AdminError>,
    ) {
        if request_id == RequestId::OWN {
            self.on_own_command(result);
        } else if self.admin.forwarded.remove(&request_id) {
            let applied = self.binding.log().applied;
            self.output.reply(request_id, MembershipResponse::AdminResult { result, applied });
        } else {
            self.output.emit(MembershipEffect::Done { request_id, result });
        }
    }

    fn execute(&mut self, request_id: RequestId, command: AdminCommand) {
        if let Some(error) = self.blocked_error().filter(|_| command.changes_members()) {
            return self.complete_command(request_id, Err(error));
        }
        let result = match command {
            AdminCommand::Leave => self.admin_leave(request_id),
            AdminCommand::Migrate { node, to } => self.admin_migrate(request_id, node, to),
            AdminCommand::AddPeer { address } => self.admin_add_peer(request_id, address),
            AdminCommand::RemovePeer(node) => self.admin_remove_peer(request_id, node, false),
            AdminCommand::PeerLeaves(node) => self.admin_remove_peer(request_id, node, true),
            AdminCommand::Probe(node) => self.admin_probe(node).map(Some),
            AdminCommand::SetPosition { node, position } => {
                self.admin_set_position(request_id, node, position)
            }
            AdminCommand::SuperPeerLeave => self.admin_transfer_leader(request_id),
            AdminCommand::Write(table_command) => self.admin_write(request_id, table_command),
            AdminCommand::Init => self.admin_init(),
            AdminCommand::ConfirmRestart => self.admin_confirm_restart(),
            AdminCommand::Recover(lost) => self.admin_recover(request_id, lost),
        };
        match result {
            Ok(Some(())) => self.complete_command(request_id, Ok(())),
            Ok(None) => {}
            Err(error) => self.complete_command(request_id, Err(error)),
        }
    }

    /// Advances invitations and expires slot reservations on the super-peer.
    pub(super) fn run_admin(&mut self, table: &GroupTable) {
        self.run_invitees(table);
        let now = self.clock.now();
        self.admin
            .reserved_slots
            .retain(|node, until| now < *until && !table.entries.contains_key(node));
    }

    /// Drops reservations and fails invitations when this node loses leadership.
    pub(super) fn abort_admin(&mut self) {
        self.admin.reserved_slots.clear();
        for request_id in std::mem::take(&mut self.admin.invitees).into_keys() {
            self.complete_command(request_id, Err(AdminError::Unknown));
        }
    }

    fn admin_leave(&mut self, request_id: RequestId) -> AdminResult {
        if self.admin.is_leave_requested() {
            return Err(AdminError::Busy);
        }
        if matches!(self.stage, MembershipStage::Stopped | MembershipStage::Idle) {
            return Ok(Some(()));
        }
        self.admin.leave_request = Some(request_id);
        self.leave(SwitchGoal::Idle);
        Ok(None)
    }

    /// Returns the table and the incarnation of the member that a command targets. Fails unless
    /// this node leads.
    pub(super) fn admin_target(&self, node: NodeId) -> Result<(&GroupTable, u64), AdminError> {
        let table = self.table().ok_or(AdminError::NoGroup)?;
        let entry = table.entries.get(&node).ok_or(AdminError::NotAMember(node))?;
        if !self.leads() || self.lead.is_none() {
            return Err(AdminError::NotLeader { leader: self.binding.log().leader });
        }
        Ok((table, entry.incarnation))
    }

    fn admin_probe(&mut self, node: NodeId) -> Result<(), AdminError> {
        self.admin_target(node)?;
        self.probe_now(node);
        Ok(())
    }

    fn admin_set_position(
        &mut self,
        request_id: RequestId,
        node: NodeId,
        position: Position,
    ) -> AdminResult {
        let (table, incarnation) = self.admin_target(node)?;
        let member = table.entries.get(&node).map(|entry| entry.member.clone());
        let member = Member { position, ..member.ok_or(AdminError::NotAMember(node))? };
        self.admin_write(request_id, TableCommand::UpdateMember { member, incarnation })
    }

    fn admin_write(&mut self, request_id: RequestId, command: TableCommand) -> AdminResult {
        if !self.is_member() {
            return Err(AdminError::NoGroup);
        }
        if !self.leads() {
            return Err(AdminError::NotLeader { leader: self.binding.log().leader });
        }
        if !matches!(command, TableCommand::Set(_) | TableCommand::UpdateMember { .. }) {
            return Err(AdminError::Refused);
        }
        self.output.propose(PendingRequest::Write { request_id }, command);
        Ok(None)
    }

    pub(super) fn on_written(
        &mut self,
        request_id: RequestId,
        outcome: Result<Applied, ProposeFailure>,
    ) {
        let result = match outcome {
            Ok(Applied::Done | Applied::Unchanged) => Ok(()),
            Ok(Applied::Refused(refused)) => Err(AdminError::Table(refused)),
            Err(ProposeFailure::NotLeader) => {
                Err(AdminError::NotLeader { leader: self.binding.log().leader })
            }
            Err(ProposeFailure::NoLog) => Err(AdminError::NoGroup),
            Err(ProposeFailure::Unknown) => Err(AdminError::Unknown),
        };
        self.complete_command(request_id, result);
    }
}
