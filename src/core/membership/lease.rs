//! Who may take part (rule 14). A member has a *lease*: it decides about objects only for `group.quorumLossGrace` after its super-peer
//! last had a majority. While a change is under way, the super-peer writes into the table whom nobody reaches any more. Those get no
//! lease from anybody. So whoever leads knows when their last one is over, and takes them for lost only then.

use std::collections::{BTreeMap, BTreeSet};

use super::{ActiveTime, Membership, PendingRequest};
use crate::{
    group::table::{GroupTable, TableCommand},
    model::{node_id::NodeId, time::MonotonicUs},
};

/// By which part of a lease two clocks may part while it runs.
const DRIFT_DIVISOR: u64 = 50;
/// By which part of a lease a super-peer extends its own one at least: others hear of each time.
const STEP_DIVISOR: u64 = 16;
/// How soon another mark may follow, and how soon a lease is asked for again.
const RETRY_US: u64 = 500_000;

/// Since when this node has seen the marks of silent members, by their numbers.
#[derive(Debug, Default)]
pub(super) struct UnreachableSince(BTreeMap<NodeId, (u64, ActiveTime)>);

impl Membership {
    /// Returns until when this node takes part in what members decide about objects; `None` = without an end.
    pub fn lease(&self) -> Option<MonotonicUs> {
        let is_limited = self.config.quorum_loss_grace_us > 0;
        is_limited
            .then(|| self.member_state().map_or(MonotonicUs(0), |member_state| member_state.lease))
    }

    /// Tells whether this node has a lease now.
    pub(super) fn has_lease(&self) -> bool {
        self.lease().is_none_or(|until| self.clock.monotonic() < until)
    }

    /// A super-peer with a majority has answered a report of that time. If it gives no lease yet, it is asked again soon.
    pub(super) fn on_lease_response(&mut self, sent_at: MonotonicUs, grants_lease: bool) {
        if grants_lease {
            return self.extend_lease(sent_at);
        }
        let again_at = self.clock.jittered(RETRY_US);
        if let Some(member_state) = self.member_state_mut() {
            member_state.health_at = member_state.health_at.min(again_at);
        }
    }

    /// A majority stood behind the super-peer at that time, or later.
    fn extend_lease(&mut self, since: MonotonicUs) {
        let until = since.plus_us(self.config.quorum_loss_grace_us);
        if let Some(member_state) = self.member_state_mut() {
            member_state.lease = member_state.lease.max(until);
        }
    }

    /// Watches who is marked, and extends the lease of a super-peer, which needs no word of anybody else.
    pub(super) fn watch_lease(&mut self, table: &GroupTable) {
        let (now, clock) = (self.clock.now(), self.clock.monotonic());
        let grace_us = self.config.quorum_loss_grace_us;
        let silent_us = self.log.quorum_silent_ms.unwrap_or(0).saturating_mul(1_000);
        // One that was marked before it was elected waits for the table, as any other member does.
        let leads = self.leads() && self.grants_lease_to(self.node());
        let Some(member_state) = self.member_state_mut() else { return };
        let UnreachableSince(unreachable_since) = &mut member_state.unreachable_since;
        unreachable_since.retain(|node, (number, _)| table.unreachable.get(node) == Some(number));
        for (node, number) in &table.unreachable {
            unreachable_since.entry(*node).or_insert((*number, now));
        }
        let since = MonotonicUs(clock.0.saturating_sub(silent_us));
        if leads && since.plus_us(grace_us - grace_us / STEP_DIVISOR) >= member_state.lease {
            self.extend_lease(since);
        }
    }

    /// Tells whether this node, which leads, may say that a majority stands behind it: it has applied whatever an earlier super-peer has
    /// written, and its process has not just stood still, so that what it knows of the majority is new.
    fn may_lease(&self) -> bool {
        self.has_quorum_now()
            && !self.log.lags
            && self.clock.has_run_for(self.config.quorum_silent_us)
    }

    /// Tells whether a member that asks gets a lease. One that is marked is heard of again: it gets none before the table says so.
    pub(super) fn grants_lease_to(&self, node: NodeId) -> bool {
        let is_marked = self.table().is_some_and(|table| table.unreachable.contains_key(&node));
        self.may_lease() && (!is_marked || self.config.faults().lease_despite_mark)
    }

    /// Returns how often a member reports. It does not wait for so long that its lease ends.
    pub(super) fn report_interval_us(&self) -> u64 {
        let every_us = self.config.health_check_us;
        match self.config.quorum_loss_grace_us {
            0 => every_us,
            grace_us => every_us.min(grace_us / 4),
        }
    }

    /// While a change is under way: marks the members that nobody reaches, and takes back the marks of those that are heard of again.
    /// A super-peer of before may give leases for a moment yet: until then it marks nobody.
    pub(super) fn mark_unreachable(&mut self, table: &GroupTable) {
        let configuration = table.configuration();
        let Some((at, is_in_doubt)) =
            self.lead.as_ref().map(|lead| (lead.mark_at, lead.is_marking))
        else {
            return;
        };
        let is_wanted = configuration.is_joint() && self.config.quorum_loss_grace_us > 0;
        let is_pending =
            self.is_pending(|pending_request| *pending_request == PendingRequest::MarkUnreachable);
        if !is_wanted || self.log.lags || is_pending || !self.clock.is_due(at) {
            return;
        }
        let unreachable = self.unreachable_members(table);
        // Marks of which it is not known whether they were written are written again.
        if !is_in_doubt && unreachable.iter().eq(table.unreachable.keys()) {
            return;
        }
        let (epoch, number) = (configuration.epoch, self.log.applied);
        self.propose(
            PendingRequest::MarkUnreachable,
            TableCommand::MarkUnreachable { epoch, unreachable, number },
        );
        let again_at = self.clock.now().plus(RETRY_US);
        if let Some(lead) = &mut self.lead {
            (lead.mark_at, lead.is_marking) = (again_at, true);
        }
    }

    /// Takes note that marks were written: whatever was proposed before them is written too, or never will be.
    pub(super) fn on_marked(&mut self, is_written: bool) {
        if let Some(lead) = self.lead.as_mut().filter(|_| is_written) {
            lead.is_marking = false;
        }
    }

    /// Returns the members that nobody reaches.
    fn unreachable_members(&self, table: &GroupTable) -> BTreeSet<NodeId> {
        let Some(since) = self.lead.as_ref().map(|lead| lead.since) else { return BTreeSet::new() };
        let (now, this) = (self.clock.now(), self.node());
        let timeout_us = 2 * self.report_interval_us().max(self.config.quorum_silent_us);
        let is_silent = |node: &NodeId| {
            let reached = self.detector.reached_at(*node, now);
            // Who led before may have reached others. The marks that it has made hold.
            let reached = match table.unreachable.contains_key(node) {
                true => reached,
                false => Some(reached.unwrap_or(since).max(since)),
            };
            *node != this && reached.is_none_or(|at| now.since(at) >= timeout_us)
        };
        table.configuration().participants().into_iter().filter(is_silent).collect()
    }

    /// Returns the members whose last lease is over, whoever has given it. While a mark may be on its way into the table, or out of
    /// it, this node does not know.
    pub(super) fn expired_leases(&self, table: &GroupTable) -> BTreeSet<NodeId> {
        let is_marking = self.lead.as_ref().is_none_or(|lead| lead.is_marking);
        let Some(member_state) = self.member_state().filter(|_| !is_marking && !self.log.lags)
        else {
            return BTreeSet::new();
        };
        let UnreachableSince(unreachable_since) = &member_state.unreachable_since;
        let (now, grace_us) = (self.clock.now(), self.config.quorum_loss_grace_us);
        let lease_us = grace_us.saturating_add(grace_us / DRIFT_DIVISOR);
        let is_over = |node: &NodeId| {
            unreachable_since.get(node).is_some_and(|(_, since)| now.since(*since) >= lease_us)
        };
        self.unreachable_members(table).into_iter().filter(is_over).collect()
    }
}
