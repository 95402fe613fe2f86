//! What a node without a group waits for, and when it says so.

use std::fmt;

use strum::IntoStaticStr;

use super::{Membership, MembershipReport, MembershipStage, join::Joining};

/// How often a node without a group says what it waits for: at first, for how long, and then.
const REPORT_INTERVAL_US: u64 = 2_000_000;
const FREQUENT_REPORTS_US: u64 = 20_000_000;
const SLOW_REPORT_INTERVAL_US: u64 = 30_000_000;

/// A group that a node waits for a place in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinStatus {
    /// The group.
    pub group: String,
    /// Where it was asked last.
    pub address: String,
    /// What is waited for.
    pub wait: JoinWait,
}

/// What a node that has asked a group for a place waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
pub enum JoinWait {
    /// Its answer.
    #[strum(serialize = "its answer")]
    Response,
    /// The end of its election.
    #[strum(serialize = "its next super-peer")]
    Election,
    /// The change of its members: it has said yes, or is busy with another one.
    #[strum(serialize = "a change of its members")]
    Change,
}

impl fmt::Display for JoinStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, address, wait } = self;
        let wait: &str = wait.into();
        write!(f, "waiting for a place in {group}, and for {wait} (last asked: {address})")
    }
}

impl Membership {
    /// Returns the group that this node waits for a place in, if it does.
    pub fn waits_for(&self) -> Option<JoinStatus> {
        let MembershipStage::Joining(Joining { target, wait, .. }) = &self.stage else {
            return None;
        };
        let (group, address) = (target.group.clone(), target.address.clone());
        Some(JoinStatus { group, address, wait: *wait })
    }

    /// Says now and then what this node waits for while it has no group.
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
