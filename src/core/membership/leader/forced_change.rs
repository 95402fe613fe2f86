//! Forces a configuration change whose members are lost (rule 14). They are first marked unreachable, so that their leases end.

use std::collections::BTreeSet;

use crate::{
    group::table::{GroupTable, TableCommand},
    membership::{Membership, output::PendingRequest, timer::ActiveTime},
    model::node_id::NodeId,
};

const MARK_INTERVAL_US: u64 = 500_000;

/// The proposals of `MarkUnreachable`.
#[derive(Debug, Default)]
pub(super) struct UnreachableMarks {
    next_at: ActiveTime,
    /// Whether a proposal may still be committed.
    is_in_doubt: bool,
}

impl Membership {
    /// Marks unreachable members during a change, and clears the marks of those that reappear. A
    /// previous leader may still grant leases briefly, so no member is marked until that time has
    /// passed.
    pub(super) fn mark_unreachable(&mut self, table: &GroupTable) {
        let configuration = table.configuration();
        let Some((at, is_in_doubt)) =
            self.lead.as_ref().map(|lead| (lead.marks.next_at, lead.marks.is_in_doubt))
        else {
            return;
        };
        let is_wanted = configuration.is_joint() && self.config.quorum_loss_grace_us > 0;
        let is_pending = self.output.awaits(PendingRequest::MarkUnreachable);
        if !is_wanted || self.binding.log().lags || is_pending || !self.clock.is_due(at) {
            return;
        }
        let unreachable = self.unreachable_members(table);
        // Repeat a proposal whose outcome is unknown.
        if !is_in_doubt && unreachable.iter().eq(table.unreachable.keys()) {
            return;
        }
        let (epoch, number) = (configuration.epoch, self.binding.log().applied);
        self.output.propose(
            PendingRequest::MarkUnreachable,
            TableCommand::MarkUnreachable { epoch, unreachable, number },
        );
        let again_at = self.clock.now().plus(MARK_INTERVAL_US);
        if let Some(lead) = &mut self.lead {
            (lead.marks.next_at, lead.marks.is_in_doubt) = (again_at, true);
        }
    }

    /// Handles the result of a mark proposal. Once it is committed, every earlier one is either
    /// committed or never will be.
    pub(super) fn on_marked(&mut self, is_written: bool) {
        if let Some(lead) = self.lead.as_mut().filter(|_| is_written) {
            lead.marks.is_in_doubt = false;
        }
    }

    /// Returns the participants that no node reaches.
    fn unreachable_members(&self, table: &GroupTable) -> BTreeSet<NodeId> {
        let Some(since) = self.lead.as_ref().map(|lead| lead.since) else { return BTreeSet::new() };
        let (now, this) = (self.clock.now(), self.node());
        let timeout_us = 2 * self.report_interval_us().max(self.config.quorum_silent_us);
        let is_silent = |node: &NodeId| {
            let reached = self.detector.reached_at(*node, now);
            // A previous leader may have reached other members. Its marks remain valid.
            let reached = match table.unreachable.contains_key(node) {
                true => reached,
                false => Some(reached.unwrap_or(since).max(since)),
            };
            *node != this && reached.is_none_or(|at| now.since(at) >= timeout_us)
        };
        table.configuration().participants().into_iter().filter(is_silent).collect()
    }

    /// Returns the members whose last lease, from any leader, has expired. Empty while a proposal
    /// to set or clear marks may be in flight.
    fn expired_leases(&self, table: &GroupTable) -> BTreeSet<NodeId> {
        if self.lead.as_ref().is_none_or(|lead| lead.marks.is_in_doubt) || self.binding.log().lags {
            return BTreeSet::new();
        }
        self.unreachable_members(table)
            .into_iter()
            .filter(|node| self.has_mark_outlasted_lease(node))
            .collect()
    }

    /// Forces a change that waits for nodes that will not return: those that report their
    /// incarnation void, and unreachable ones whose lease has expired. Live members are always
    /// awaited, and all are if a split is forbidden. A join that blocks objects is abandoned much earlier.
    pub(super) fn run_force(&mut self, table: &GroupTable) {
        let (now, this) = (self.clock.now(), self.node());
        let grace_us = self.config.quorum_loss_grace_us;
        let (Some(since), Some(lead)) = (self.change_since(table.epoch()), &self.lead) else {
            return;
        };
        let configuration = table.configuration();
        if grace_us == 0 {
            return;
        }
        // A previous leader may have reached other members.
        let since = since.max(lead.since);
        let out_of_lease = self.expired_leases(table);
        let silent_us = |node: NodeId| {
            now.since(self.detector.reached_at(node, now).unwrap_or(since).max(since))
        };
        let is_gone = |node: &NodeId| {
            let Some(entry) = table.entries.get(node).filter(|_| *node != this) else {
                return false;
            };
            let is_silent = silent_us(*node) >= grace_us;
            lead.members.is_void(*node, entry.incarnation)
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
