//! Follows a configuration change in progress: reports delays, and rejects the commands that it blocks.

use crate::{
    group::table::GroupTable,
    membership::{AdminError, Membership, MembershipReport, timer::ActiveTime},
};

/// Duration after which a change counts as blocked.
const SLOW_CHANGE_US: u64 = 1_000_000;
/// Time that an admin command waits for the preceding change before it is rejected.
const ADMIN_WAIT_US: u64 = 5_000_000;
/// Duration after which a blocked change is reported as stalled.
const STALLED_CHANGE_US: u64 = 15_000_000;
/// Interval between further reports.
const REPORT_INTERVAL_US: u64 = 60_000_000;

/// The joint configuration in progress, as observed by this member.
#[derive(Debug, Clone, Copy)]
pub(in crate::membership) struct JointChange {
    epoch: u64,
    since: ActiveTime,
    /// Time of the next report.
    report_at: ActiveTime,
}

impl Membership {
    /// Tracks the change in progress and reports its pending rescans: early, once it stalls, and
    /// then periodically.
    pub(in crate::membership) fn watch_change(&mut self, table: &GroupTable) {
        let (now, epoch) = (self.clock.now(), table.epoch());
        let is_joint = table.configuration().is_joint();
        let Some(member_state) = self.member_state_mut() else { return };
        if !is_joint {
            member_state.change = None;
            return;
        }
        let new = JointChange { epoch, since: now, report_at: now.plus(SLOW_CHANGE_US) };
        let change = member_state.change.filter(|change| change.epoch == epoch).unwrap_or(new);
        member_state.change = Some(change);
        if !self.clock.is_due(change.report_at) {
            return;
        }
        let long_at = change.since.plus(STALLED_CHANGE_US);
        let is_long = now >= long_at;
        let report_at = if is_long { now.plus(REPORT_INTERVAL_US) } else { long_at };
        if let Some(member_state) = self.member_state_mut() {
            member_state.change = Some(JointChange { report_at, ..change });
        }
        let waits_for = table.pending_rescans();
        self.output.report(MembershipReport::ChangeBlocked { epoch, waits_for, is_long });
    }

    /// Returns whether the change has been in progress for at least `us` microseconds.
    fn change_exceeds(&self, us: u64) -> bool {
        let change = self.member_state().and_then(|member_state| member_state.change);
        change.is_some_and(|change| self.clock.now().since(change.since) >= us)
    }

    /// Returns since when this member has seen the change of `epoch`.
    pub(in crate::membership) fn change_since(&self, epoch: u64) -> Option<ActiveTime> {
        Some(self.member_state()?.change.filter(|change| change.epoch == epoch)?.since)
    }

    /// Returns the error for a command that has waited too long for the current change.
    pub(in crate::membership) fn overdue_error(&self) -> Option<AdminError> {
        self.blocked_error_after(ADMIN_WAIT_US)
    }

    /// Returns the error for new member changes while the current one is blocked.
    pub(in crate::membership) fn blocked_error(&self) -> Option<AdminError> {
        self.blocked_error_after(SLOW_CHANGE_US)
    }

    fn blocked_error_after(&self, us: u64) -> Option<AdminError> {
        let table = self.table().filter(|_| self.change_exceeds(us))?;
        Some(AdminError::Table(table.change_in_progress()?))
    }

    /// Cancels a requested leave that has waited too long for the preceding change: leaving now
    /// would withdraw copies that the change may need. Returns whether this node stays.
    pub(in crate::membership) fn cancel_blocked_leave(&mut self) -> bool {
        let this = self.node();
        if self.table().is_none_or(|table| !table.configuration().members.contains(&this)) {
            // The current change already removes this node.
            return false;
        }
        let Some(error) = self.overdue_error() else { return false };
        let error = Err(error);
        if self.end_leaving(&error).is_some() {
            self.finish_leave_request(error);
        }
        true
    }
}
