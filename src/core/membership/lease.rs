//! Member leases (rule 14).
//!
//! A member takes part in decisions about objects only for `group.quorumLossGrace` after its
//! super-peer last had a majority. During a configuration change, the super-peer marks unreachable
//! members in the table, and no leader grants them a lease. Any leader therefore knows when their
//! last lease expires, and treats them as lost only then.

use std::collections::{BTreeMap, BTreeSet};

use super::{ActiveTime, Membership, PendingRequest};
use crate::{
    group::table::{GroupTable, TableCommand},
    model::{node_id::NodeId, time::MonotonicUs},
};

/// Clock drift allowance, as a fraction (1/n) of the lease.
const DRIFT_DIVISOR: u64 = 50;
/// Minimum extension of a super-peer's own lease, as a fraction (1/n) of it, because every
/// extension is published.
const STEP_DIVISOR: u64 = 16;
/// Delay between unreachable marks, and before a lease is requested again.
const RETRY_US: u64 = 500_000;

/// Per unreachable member: its mark's number, and the time this node first saw it.
#[derive(Debug, Default)]
pub(super) struct UnreachableSince(BTreeMap<NodeId, (u64, ActiveTime)>);

impl Membership {
    /// Returns the end of this node's lease; `None` if leases are unlimited.
    pub fn lease(&self) -> Option<MonotonicUs> {
        let is_limited = self.config.quorum_loss_grace_us > 0;
        is_limited
            .then(|| self.member_state().map_or(MonotonicUs(0), |member_state| member_state.lease))
    }

    pub(super) fn has_lease(&self) -> bool {
        self.lease().is_none_or(|until| self.clock.monotonic() < until)
    }

    /// Handles the response of a super-peer with a majority to a report sent at `sent_at`. If it
    /// grants no lease yet, the node retries soon.
    pub(super) fn on_lease_response(&mut self, sent_at: MonotonicUs, grants_lease: bool) {
        if grants_lease {
            return self.extend_lease(sent_at);
        }
        let again_at = self.clock.jittered(RETRY_US);
        if let Some(member_state) = self.member_state_mut() {
            member_state.health_at = member_state.health_at.min(again_at);
        }
    }

    /// Extends the lease, given that the super-peer had a majority at `since` or later.
    fn extend_lease(&mut self, since: MonotonicUs) {
        let until = since.plus_us(self.config.quorum_loss_grace_us);
        if let Some(member_state) = self.member_state_mut() {
            member_state.lease = member_state.lease.max(until);
        }
    }

    /// Tracks unreachable marks and, on the super-peer, renews its own lease locally.
    pub(super) fn watch_lease(&mut self, table: &GroupTable) {
        let (now, clock) = (self.clock.now(), self.clock.monotonic());
        let grace_us = self.config.quorum_loss_grace_us;
        let silent_us = self.log.quorum_silent_ms.unwrap_or(0).saturating_mul(1_000);
        // A leader that was marked before its election waits for the mark to be cleared, like any
        // member.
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

    /// Returns whether this leader may grant leases: it has a majority, has applied all entries of
    /// earlier leaders, and was not recently paused, which would make its quorum information stale.
    fn may_lease(&self) -> bool {
        self.has_quorum_now()
            && !self.log.lags
            && self.has_checked_recoveries()
            && self.clock.has_run_for(self.config.quorum_silent_us)
    }

    /// Returns whether `node` gets a lease. A marked member that reappears gets none until the
    /// table clears its mark.
    pub(super) fn grants_lease_to(&self, node: NodeId) -> bool {
        let is_marked = self.table().is_some_and(|table| table.unreachable.contains_key(&node));
        self.may_lease() && (!is_marked || self.config.faults().lease_despite_mark)
    }

    /// Returns the health report interval, shortened so that the lease is renewed in time.
    pub(super) fn report_interval_us(&self) -> u64 {
        let every_us = self.config.health_check_us;
        match self.config.quorum_loss_grace_us {
            0 => every_us,
            grace_us => every_us.min(grace_us / 4),
        }
    }

    /// Marks unreachable members during a change, and clears the marks of those that reappear. A
    /// previous leader may still grant leases briefly, so no member is marked until that time has
    /// passed.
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
        // Repeat a proposal whose outcome is unknown.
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

    /// Handles the result of a mark proposal. Once it is committed, every earlier one is either
    /// committed or never will be.
    pub(super) fn on_marked(&mut self, is_written: bool) {
        if let Some(lead) = self.lead.as_mut().filter(|_| is_written) {
            lead.is_marking = false;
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
