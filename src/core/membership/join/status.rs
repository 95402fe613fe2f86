//! Join progress of a node without a group, and its periodic reporting.

use super::Joining;
use crate::{
    group::view::{JoinStatus, JoinWait},
    membership::{Membership, MembershipReport, MembershipStage},
    network::status::LONG_SILENCE_MS,
};

impl Membership {
    /// Returns the status of the pending join, if any.
    pub fn waits_for(&self) -> Option<JoinStatus> {
        let MembershipStage::Joining(Joining { target, wait, responded_at, .. }) = &self.stage
        else {
            return None;
        };
        let (group, address) = (target.group.clone(), target.address.clone());
        let is_silent = self.clock.now().since(*responded_at) >= LONG_SILENCE_MS * 1_000;
        Some(JoinStatus {
            group,
            address,
            wait: if is_silent { JoinWait::LongSilence } else { *wait },
        })
    }

    /// Periodically reports progress while the node has no group.
    pub(in crate::membership) fn report_wait(&mut self) {
        let is_discovering = matches!(self.stage, MembershipStage::Discovering(_));
        if !is_discovering && !matches!(self.stage, MembershipStage::Joining(_)) {
            return;
        }
        if self.joins.take_due_report(&mut self.clock) {
            let discovering = MembershipReport::Discovering { wait: self.founding_wait() };
            let report = self.waits_for().map_or(discovering, MembershipReport::WaitingToJoin);
            self.output.report(report);
        }
    }
}
