//! The effects of a step, and the requests that await their results.

use std::collections::BTreeMap;

use super::{
    MembershipEffect, MembershipReport, MembershipRequest, MembershipResponse, RequestId,
    admin::completion::CompletionCondition,
};
use crate::{
    group::table::TableCommand,
    model::{node_id::NodeId, time::MonotonicUs},
    state_machine::Ticket,
};

/// The operation that a ticket stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PendingRequest {
    /// Search for a group to join.
    Search,
    /// Search for the members' current addresses.
    Locate,
    /// Search for members that the table does not list.
    SearchMembers,
    /// Search for a group to merge into.
    SearchToMerge,
    /// A step of a group switch: persist, or found or delete a log.
    Switch,
    /// Open the log of the group that admitted this node.
    Follow,
    /// Join request.
    Join,
    /// Search for another address of the group being joined.
    Contact,
    /// Health report.
    Health { to: NodeId, at: MonotonicUs },
    /// Incarnation check on behalf of a super-peer that cannot reach the member.
    Vouch { node: NodeId, incarnation: u64 },
    /// Notification to the super-peer, repeated until the table shows it.
    Notify,
    /// Request for this node's removal.
    Leave,
    /// Incarnation check of a joining node.
    Confirm { node: NodeId },
    /// Incarnation check of a silent member.
    Probe { node: NodeId, incarnation: u64 },
    /// Capacity reservation for a merge.
    ReserveCapacity,
    /// Request to the transfer target.
    TransferLeader,
    /// Dissolution notification to a member.
    Dissolved { node: NodeId },
    /// Admin command forwarded to the super-peer.
    Forward {
        request_id: RequestId,
        /// The completion condition, if it is known in advance.
        condition: Option<CompletionCondition>,
    },
    /// Invitation for `AddPeer`.
    Invite { request_id: RequestId },
    /// Removal notification for `RemovePeer` or `PeerLeaves`.
    Remove { request_id: RequestId, node: NodeId, incarnation: u64 },
    /// Search for the target group of `Migrate`.
    FindGroup { request_id: RequestId, node: NodeId, to: NodeId },
    /// Slot reservation in that group.
    ReserveSlot { request_id: RequestId, node: NodeId, to: NodeId },
    /// Invitation that sends the member there.
    Redirect { request_id: RequestId, node: NodeId, incarnation: u64 },
    /// Proposal of the one table change in flight.
    Change,
    /// Proposal whose result is ignored.
    ProposeOnce,
    /// Proposal of unreachable marks.
    MarkUnreachable,
    /// Proposal of a client's table command.
    Write { request_id: RequestId },
    /// Raft membership change.
    ChangeMembership,
    /// Check whether the group has continued without this node.
    RecoveryCheck { node: NodeId },
    /// Description of a member's log, for `Recover`.
    Survey { node: NodeId },
    /// Takeover of the log, for `Recover`.
    RecoverLog { request_id: RequestId },
}

impl PendingRequest {
    /// Returns whether a client is waiting for the request. Such requests survive stage changes.
    pub fn is_admin(&self) -> bool {
        match self {
            Self::Forward { .. }
            | Self::Invite { .. }
            | Self::Remove { .. }
            | Self::FindGroup { .. }
            | Self::ReserveSlot { .. }
            | Self::Redirect { .. }
            | Self::Survey { .. }
            | Self::RecoverLog { .. }
            | Self::Write { .. } => true,
            Self::Search
            | Self::Locate
            | Self::SearchMembers
            | Self::SearchToMerge
            | Self::Switch
            | Self::Follow
            | Self::Join
            | Self::Contact
            | Self::Health { .. }
            | Self::Vouch { .. }
            | Self::Notify
            | Self::Leave
            | Self::Confirm { .. }
            | Self::Probe { .. }
            | Self::ReserveCapacity
            | Self::TransferLeader
            | Self::Dissolved { .. }
            | Self::Change
            | Self::ProposeOnce
            | Self::MarkUnreachable
            | Self::RecoveryCheck { .. }
            | Self::ChangeMembership => false,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Output {
    last_ticket: Ticket,
    pending: BTreeMap<Ticket, PendingRequest>,
    effects: Vec<MembershipEffect>,
    /// Set on a stage change, so that the next stage runs within the same step.
    needs_rerun: bool,
}

impl Output {
    pub fn emit(&mut self, effect: MembershipEffect) {
        self.effects.push(effect);
    }

    pub fn take_effects(&mut self) -> Vec<MembershipEffect> {
        std::mem::take(&mut self.effects)
    }

    pub fn request_rerun(&mut self) {
        self.needs_rerun = true;
    }

    pub fn take_rerun(&mut self) -> bool {
        std::mem::take(&mut self.needs_rerun)
    }

    /// Registers a request. The caller emits the effect with its ticket.
    pub fn ticket(&mut self, request: PendingRequest) -> Ticket {
        let ticket = self.last_ticket.issue();
        self.pending.insert(ticket, request);
        ticket
    }

    /// Returns the request that a result belongs to; `None` if it was dropped.
    pub fn complete(&mut self, ticket: Ticket) -> Option<PendingRequest> {
        self.pending.remove(&ticket)
    }

    /// Drops requests, so that their results are ignored.
    pub fn drop_requests(&mut self, which: impl Fn(&PendingRequest) -> bool) {
        self.pending.retain(|_, request| !which(request));
    }

    pub fn awaits(&self, request: PendingRequest) -> bool {
        self.awaits_any(|other| *other == request)
    }

    pub fn awaits_any(&self, which: impl Fn(&PendingRequest) -> bool) -> bool {
        self.pending.values().any(which)
    }

    /// Proposes a command to the Raft log.
    pub fn propose(&mut self, pending_request: PendingRequest, command: TableCommand) -> Ticket {
        let ticket = self.ticket(pending_request);
        self.emit(MembershipEffect::Propose { ticket, command });
        ticket
    }

    pub fn ask(
        &mut self,
        node: NodeId,
        pending_request: PendingRequest,
        request: MembershipRequest,
    ) {
        let ticket = self.ticket(pending_request);
        self.emit(MembershipEffect::AskNode { ticket, node, request });
    }

    pub fn ask_address(
        &mut self,
        address: String,
        pending_request: PendingRequest,
        request: MembershipRequest,
    ) {
        let ticket = self.ticket(pending_request);
        self.emit(MembershipEffect::AskAddress { ticket, address, request });
    }

    pub fn reply(&mut self, request_id: RequestId, response: MembershipResponse) {
        self.emit(MembershipEffect::Reply { request_id, response });
    }

    pub fn report(&mut self, report: MembershipReport) {
        self.emit(MembershipEffect::Report(report));
    }
}
