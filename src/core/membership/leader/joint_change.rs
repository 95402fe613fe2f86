//! Supervises a configuration change in progress: reports delays, rejects blocked admin commands,
//! and forces the change if members are lost (rule 14).

use std::collections::BTreeSet;

use crate::{
    group::table::{GroupTable, TableCommand},
    membership::{ActiveTime, AdminError, Membership, MembershipReport},
    model::node_id::NodeId,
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
        self.report(MembershipReport::ChangeBlocked { epoch, waits_for, is_long });
    }

    /// Returns whether the change has been in progress for at least `us` microseconds.
    fn change_exceeds(&self, us: u64) -> bool {
        let change = self.member_state().and_then(|member_state| member_state.change);
        change.is_some_and(|change| self.clock.now().since(change.since) >= us)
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
        let Some(error) = self.blocked_error_after(ADMIN_WAIT_US) else { return false };
        let error = Err(error);
        if self.end_leaving(&error).is_some() {
            self.finish_leave_request(error);
        }
        true
    }

    /// Rejects admin commands that have waited too long for the preceding change. The members that
    /// they would remove stay. A removal that is itself the change in progress continues, so its outcome is unknown.
    pub(in crate::membership) fn reject_blocked_commands(&mut self, table: &GroupTable) {
        let (Some(error), Some(lead)) = (self.blocked_error_after(ADMIN_WAIT_US), &mut self.lead)
        else {
            return;
        };
        let members = &table.configuration().members;
        let mut late = Vec::new();
        lead.removals.retain(|node, removal| {
            // Retain removals that the current change covers. Silent or departed members are
            // detected again.
            let is_covered = !members.contains(node);
            let error = if is_covered { &AdminError::Unknown } else { &error };
            late.extend(
                removal.admin_requests.drain(..).map(|request_id| (request_id, error.clone())),
            );
            removal.is_tentative || is_covered
        });
        for (request_id, error) in late {
            self.complete_command(request_id, Err(error));
        }
    }

    /// Forces a change that waits for nodes that will not return: those that report their
    /// incarnation void, and unreachable ones whose lease has expired. Live members are always
    /// awaited, and all are if a split is forbidden. A join that blocks objects is abandoned much earlier.
    pub(in crate::membership) fn run_force(&mut self, table: &GroupTable) {
        let (now, this) = (self.clock.now(), self.node());
        let grace_us = self.config.quorum_loss_grace_us;
        let change = self.member_state().and_then(|member_state| member_state.change);
        let (Some(change), Some(lead)) = (change, &self.lead) else { return };
        let configuration = table.configuration();
        if grace_us == 0 || change.epoch != configuration.epoch {
            return;
        }
        // A previous leader may have reached other members.
        let since = change.since.max(lead.since);
        let out_of_lease = self.expired_leases(table);
        let silent_us = |node: NodeId| {
            now.since(self.detector.reached_at(node, now).unwrap_or(since).max(since))
        };
        let is_gone = |node: &NodeId| {
            let Some(entry) = table.entries.get(node).filter(|_| *node != this) else {
                return false;
            };
            let is_silent = silent_us(*node) >= grace_us;
            lead.void.contains(&(*node, entry.incarnation))
                || out_of_lease.contains(node)
                || is_silent && self.config.faults().force_out_lease_holders
        };
        let lost: BTreeSet<_> = configuration.participants().into_iter().filter(is_gone).collect();
        let stays = configuration.members.contains(&this) || configuration.members.is_subset(&lost);
        let is_suspect = |node: &NodeId| {
            lost.contains(node) || *node != this && silent_us(*node) >= self.config.suspect_after_us
        };
        let suspects = configuration.participants().into_iter().filter(is_suspect).collect();
        // Every round needs a majority of the old replicas, so a joiner's lease does not matter.
        let joiners = configuration.joiners_to_abandon(&suspects);
        let joiners = joiners.filter(|_| configuration.members.contains(&this));
        let is_forced = stays && configuration.needs_force(&lost) && !self.forbids_split();
        if let Some(lost) = is_forced.then_some(lost).or(joiners) {
            let epoch = configuration.epoch;
            self.propose_change(TableCommand::Force { epoch, lost, by: this });
        }
    }
}
