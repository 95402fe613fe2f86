//! Join progress of a node without a group, and its periodic reporting.

use super::{Membership, MembershipReport, MembershipStage, join::Joining};
use crate::{
    group::view::{JoinStatus, JoinWait},
    network::status::LONG_SILENCE_MS,
};

/// Report interval for the first `FREQUENT_REPORTS_US` without a group; `SLOW_REPORT_INTERVAL_US`
/// applies after that.
const REPORT_INTERVAL_US: u64 = 2_000_000;
const FREQUENT_REPORTS_US: u64 = 20_000_000;
const SLOW_REPORT_INTERVAL_US: u64 = 30_000_000;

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
    pub(super) fn report_wait(&mut self) {
        let is_discovering = matches!(self.stage, MembershipStage::Discovering(_));
        if !is_discovering && !matches!(self.stage, MembershipStage::Joining(_)) {
            return;
        }
        let waited_us = self.clock.now().since(self.groupless_since);
        if waited_us >= REPORT_INTERVAL_US && self.clock.is_due(self.report_wait_at) {
            let every_us = if waited_us < FREQUENT_REPORTS_US {
                REPORT_INTERVAL_US
            } else {
                SLOW_REPORT_INTERVAL_US
            };
            self.report_wait_at = self.clock.now().plus(every_us);
            let discovering = MembershipReport::Discovering { wait: self.founding_wait() };
            let report = self.waits_for().map_or(discovering, MembershipReport::WaitingToJoin);
            self.report(report);
        }
    }
}
