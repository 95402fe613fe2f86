//! Join progress of a node without a group, and its periodic reporting.

use std::fmt;

use strum::IntoStaticStr;

use super::{Membership, MembershipReport, MembershipStage, join::Joining};

/// Report interval for the first `FREQUENT_REPORTS_US` without a group; `SLOW_REPORT_INTERVAL_US`
/// applies after that.
const REPORT_INTERVAL_US: u64 = 2_000_000;
const FREQUENT_REPORTS_US: u64 = 20_000_000;
const SLOW_REPORT_INTERVAL_US: u64 = 30_000_000;

/// Progress of a pending join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinStatus {
    pub group: String,
    /// The address last contacted.
    pub address: String,
    pub wait: JoinWait,
}

/// The event that a joining node is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
pub enum JoinWait {
    /// The group's response.
    #[strum(serialize = "its response")]
    Response,
    /// The end of the group's election.
    #[strum(serialize = "its next super-peer")]
    Election,
    /// A configuration change: the one that adds this node, or an earlier one.
    #[strum(serialize = "a change of its members")]
    Change,
}

impl fmt::Display for JoinStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, address, wait } = self;
        let wait: &str = wait.into();
        write!(f, "waiting to join {group}, pending {wait} (last asked: {address})")
    }
}

impl Membership {
    /// Returns the status of the pending join, if any.
    pub fn waits_for(&self) -> Option<JoinStatus> {
        let MembershipStage::Joining(Joining { target, wait, .. }) = &self.stage else {
            return None;
        };
        let (group, address) = (target.group.clone(), target.address.clone());
        Some(JoinStatus { group, address, wait: *wait })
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
            let report = self
                .waits_for()
                .map_or(MembershipReport::Discovering, MembershipReport::WaitingToJoin);
            self.report(report);
        }
    }
}
