//! The transfer of leadership: to a permanent super-peer, on request, or before the super-peer leaves.

use crate::{
    group::table::GroupTable,
    membership::{
        AdminError, Membership, MembershipEffect, MembershipRequest, RequestId, event::AdminResult,
        output::PendingRequest, timer::ActiveTime,
    },
    model::node_id::NodeId,
};

#[derive(Debug, Default)]
pub(super) struct LeaderTransfer {
    /// The next leader: first made a voter, then given leadership.
    target: Option<NodeId>,
    /// Whether an admin command has requested a transfer.
    is_requested: bool,
    /// The deadline of the running attempt, during which heartbeats are paused.
    until: Option<ActiveTime>,
    /// The earliest start of the next attempt.
    next_at: ActiveTime,
}

impl LeaderTransfer {
    pub fn target(&self) -> Option<NodeId> {
        self.target
    }

    pub fn is_running(&self) -> bool {
        self.until.is_some()
    }
}

impl Membership {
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
        let (this, permanent) = (self.node(), self.this.is_permanent());
        let Some(lead) = &mut self.lead else { return };
        lead.transfer.target = candidate.filter(|node| {
            is_leaving
                || lead.transfer.is_requested
                || !table.configuration().members.contains(&this)
                || (!permanent && is_dedicated(node) && !table.configuration().is_joint())
        });
        if let Some(transfer_target) = lead
            .transfer
            .target
            .filter(|transfer_target| self.binding.log().voters.contains(transfer_target))
        {
            self.transfer_leadership(transfer_target);
        }
    }

    /// Returns the best next leader among live, caught-up members: a permanent one first, then a
    /// current voter.
    fn best_transfer_target(&self, table: &GroupTable) -> Option<NodeId> {
        let this = self.node();
        let fits = |node: &&NodeId| {
            **node != this && self.binding.log().caught_up.contains(*node) && self.is_alive(**node)
        };
        let fit = table.configuration().members.iter().filter(fits);
        let rank = |node: &&NodeId| {
            let permanent = table.entries.get(*node).is_some_and(|entry| entry.permanent);
            (!permanent, !self.binding.log().voters.contains(*node), **node)
        };
        fit.min_by_key(rank).copied()
    }

    /// Transfers leadership: this node pauses its heartbeats and the target campaigns.
    fn transfer_leadership(&mut self, to: NodeId) {
        let (now, term) = (self.clock.now(), self.binding.log().term);
        let until = now.plus(self.config.election_timeout_us / 2);
        let next_at = self.clock.jittered(self.config.election_timeout_us);
        let Some(group) = self.binding.group().cloned() else { return };
        let Some(lead) = &mut self.lead else { return };
        if lead.transfer.is_running() || now < lead.transfer.next_at || lead.is_changing {
            return;
        }
        lead.transfer.until = Some(until);
        lead.transfer.next_at = next_at;
        self.output.emit(MembershipEffect::PauseHeartbeats(Some(to)));
        self.output.ask(
            to,
            PendingRequest::TransferLeader,
            MembershipRequest::TransferLeader { group, term },
        );
    }

    /// Abandons a leadership transfer that has timed out.
    pub(super) fn run_transfer_timeout(&mut self) {
        let Some(until) = self.lead.as_ref().and_then(|lead| lead.transfer.until) else {
            return;
        };
        if self.clock.is_due(until) {
            if let Some(lead) = &mut self.lead {
                lead.transfer.until = None;
                lead.transfer.is_requested = false;
            }
            self.output.emit(MembershipEffect::PauseHeartbeats(None));
        }
    }

    /// Executes the `SuperPeerLeave` command.
    pub(in crate::membership) fn admin_transfer_leader(
        &mut self,
        request_id: RequestId,
    ) -> AdminResult {
        let table = self.table().cloned().ok_or(AdminError::NoGroup)?;
        if !self.leads() {
            return Err(AdminError::NotLeader { leader: self.binding.log().leader });
        }
        self.best_transfer_target(&table).ok_or(AdminError::NoSuccessor)?;
        if let Some(lead) = &mut self.lead {
            lead.transfer.next_at = ActiveTime::default();
            lead.transfer.is_requested = true;
        }
        self.expect_leader_transfer(request_id);
        Ok(None)
    }
}
