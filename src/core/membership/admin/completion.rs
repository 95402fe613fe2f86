//! Completion of admin commands executed by other nodes: the client gets its response once the
//! local table shows the result.

use crate::{
    membership::{AdminError, Membership, RequestId, timer::ActiveTime},
    model::node_id::NodeId,
};

/// Time allowed for the local table to catch up with the super-peer's response.
const APPLY_TIMEOUT_US: u64 = 2_000_000;
/// Time to wait for a command whose outcome is unknown.
const OUTCOME_TIMEOUT_US: u64 = 5_000_000;

/// The table state that shows a command has taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum CompletionCondition {
    /// The log is applied up to this index.
    Applied(u64),
    /// This incarnation of the node is no longer a member.
    Removed(NodeId, u64),
    /// Another member leads.
    LeaderChanged,
}

/// A command waiting for its completion condition.
#[derive(Debug)]
pub(in crate::membership) struct PendingCompletion {
    condition: CompletionCondition,
    until: ActiveTime,
    /// The result to return if the condition is not met in time.
    on_timeout: Result<(), AdminError>,
}

impl Membership {
    /// Completes a command that the super-peer has confirmed, once the local table shows it too.
    pub(in crate::membership) fn expect_applied(
        &mut self,
        request_id: RequestId,
        condition: CompletionCondition,
    ) {
        self.expect_condition(request_id, condition, APPLY_TIMEOUT_US, Ok(()));
    }

    /// Completes a command with an unknown outcome if the table shows it in time.
    pub(in crate::membership) fn expect_outcome(
        &mut self,
        request_id: RequestId,
        condition: CompletionCondition,
    ) {
        self.expect_condition(request_id, condition, OUTCOME_TIMEOUT_US, Err(AdminError::Unknown));
    }

    /// Completes a command once another member leads.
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

    /// Completes the commands whose condition is met or can no longer be met.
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

    /// Evaluates a condition on the local table. A non-member has no table, so only its own removal
    /// holds.
    pub(in crate::membership) fn is_condition_met(&self, condition: CompletionCondition) -> bool {
        let Some(table) = self.table().filter(|_| self.is_member()) else {
            return matches!(condition, CompletionCondition::Removed(node, _) if node == self.node());
        };
        match condition {
            CompletionCondition::Applied(index) => self.binding.log().applied >= index,
            CompletionCondition::Removed(node, incarnation) => {
                table.entries.get(&node).is_none_or(|entry| entry.incarnation != incarnation)
            }
            CompletionCondition::LeaderChanged => {
                let this = self.node();
                table.super_peer != this
                    && self.binding.log().leader.is_some_and(|leader| leader != this)
            }
        }
    }
}
