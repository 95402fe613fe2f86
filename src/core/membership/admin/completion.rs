//! Orders that others carry out, or have carried out: the client hears that it is done once this node's own table shows it.

use crate::{
    membership::{ActiveTime, AdminError, Membership, RequestId},
    model::node_id::NodeId,
};

/// How long this node's table may lag behind what the super-peer has said.
const APPLY_TIMEOUT_US: u64 = 2_000_000;
/// How long an order waits whose outcome nobody could tell.
const OUTCOME_TIMEOUT_US: u64 = 5_000_000;

/// What the table shows once an order is carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum CompletionCondition {
    /// The log is applied up to here.
    Applied(u64),
    /// This member has no seat under this claim any more.
    Removed(NodeId, u64),
    /// Another member leads.
    LeaderChanged,
}

/// An order that waits for its sign.
#[derive(Debug)]
pub(in crate::membership) struct PendingCompletion {
    condition: CompletionCondition,
    until: ActiveTime,
    /// What the client hears when the sign does not come.
    on_timeout: Result<(), AdminError>,
}

impl Membership {
    /// The order is carried out, as the super-peer says: it is answered once this node's table says so too.
    pub(in crate::membership) fn expect_applied(
        &mut self,
        request_id: RequestId,
        condition: CompletionCondition,
    ) {
        self.expect_condition(request_id, condition, APPLY_TIMEOUT_US, Ok(()));
    }

    /// Nobody can tell what becomes of the order: the table will show it, if it is carried out.
    pub(in crate::membership) fn expect_outcome(
        &mut self,
        request_id: RequestId,
        condition: CompletionCondition,
    ) {
        self.expect_condition(request_id, condition, OUTCOME_TIMEOUT_US, Err(AdminError::Unknown));
    }

    /// Another member is to lead.
    pub(in crate::membership) fn expect_leader_transfer(&mut self, request_id: RequestId) {
        let limit_us = self.config.election_timeout_us;
        self.expect_condition(
            request_id,
            CompletionCondition::LeaderChanged,
            limit_us,
            Err(AdminError::Unknown),
        );
    }

    fn expect_condition(
        &mut self,
        request_id: RequestId,
        condition: CompletionCondition,
        us: u64,
        on_timeout: Result<(), AdminError>,
    ) {
        let until = self.clock.now().plus(us);
        self.admin.expected.insert(request_id, PendingCompletion { condition, until, on_timeout });
    }

    /// Answers the orders whose sign has come, or comes no more.
    pub(in crate::membership) fn run_expected(&mut self) {
        for (request_id, expected) in std::mem::take(&mut self.admin.expected) {
            if self.is_condition_met(expected.condition) {
                self.complete_command(request_id, Ok(()));
            } else if !self.is_member() || self.clock.is_due(expected.until) {
                self.complete_command(request_id, expected.on_timeout);
            } else {
                self.admin.expected.insert(request_id, expected);
            }
        }
    }

    /// Tells whether this node's table shows it. Who has no seat any more has no table, and is out.
    pub(in crate::membership) fn is_condition_met(&self, condition: CompletionCondition) -> bool {
        let Some(table) = self.table().filter(|_| self.is_member()) else {
            return matches!(condition, CompletionCondition::Removed(node, _) if node == self.node());
        };
        match condition {
            CompletionCondition::Applied(index) => self.log.applied >= index,
            CompletionCondition::Removed(node, incarnation) => {
                table.entries.get(&node).is_none_or(|entry| entry.incarnation != incarnation)
            }
            CompletionCondition::LeaderChanged => {
                let this = self.node();
                table.super_peer != this && self.log.leader.is_some_and(|leader| leader != this)
            }
        }
    }
}
