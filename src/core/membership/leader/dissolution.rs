//! The end of a group: its proposal, and the notification of the members.

use std::collections::BTreeSet;

use crate::{
    group::{
        advert::GroupAdvert,
        table::{GroupTable, TableCommand},
    },
    membership::{
        AskResult, Membership, MembershipRequest, MembershipResponse, output::PendingRequest,
        timer::ActiveTime,
    },
    model::node_id::NodeId,
};

/// Delay before the members are notified again.
const RETRY_US: u64 = 500_000;

/// The super-peer's progress in announcing a dissolution. It stays until all members know.
#[derive(Debug, Default)]
pub(super) struct Dissolution {
    notified: BTreeSet<NodeId>,
    until: Option<ActiveTime>,
    again_at: ActiveTime,
}

impl Membership {
    /// Proposes a drain or dissolution, unless another change is in flight.
    pub(super) fn propose_end(&mut self, command: TableCommand) {
        let at = self.lead.as_ref().filter(|lead| !lead.is_changing).map(|lead| lead.change_at);
        if at.is_some_and(|at| self.clock.is_due(at)) {
            self.propose_change(command);
        }
    }

    /// Returns whether the super-peer may leave.
    pub(in crate::membership) fn notify_dissolution(
        &mut self,
        table: &GroupTable,
        into: Option<&GroupAdvert>,
    ) -> bool {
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
                self.output.ask(node, PendingRequest::Dissolved { node }, request);
            }
        }
        false
    }

    pub(in crate::membership) fn on_dissolved_response(
        &mut self,
        node: NodeId,
        response: AskResult,
    ) {
        let knows = matches!(response, Ok(ref response) if !matches!(response, MembershipResponse::Later { .. }));
        if let Some(lead) = self.lead.as_mut().filter(|_| knows) {
            lead.dissolution.notified.insert(node);
        }
    }
}
