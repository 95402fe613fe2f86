//! Member leases (rule 14).
//!
//! A member takes part in decisions about objects only for `group.quorumLossGrace` after its
//! super-peer last had a majority. During a configuration change, the super-peer marks unreachable
//! members in the table, and no leader grants them a lease. Any leader therefore knows when their
//! last lease expires, and treats them as lost only then.

use std::collections::BTreeMap;

use crate::{
    group::table::GroupTable,
    membership::{Membership, timer::ActiveTime},
    model::{node_id::NodeId, time::MonotonicUs},
};

/// Clock drift allowance, as a fraction (1/n) of the lease.
const DRIFT_DIVISOR: u64 = 50;
/// Minimum extension of a super-peer's own lease, as a fraction (1/n) of it, because every
/// extension is published.
const STEP_DIVISOR: u64 = 16;
/// Delay before a lease is requested again.
const RETRY_US: u64 = 500_000;

/// Per unreachable member: its mark's number, and the time this node first saw it.
#[derive(Debug, Default)]
pub(in crate::membership) struct UnreachableSince(BTreeMap<NodeId, (u64, ActiveTime)>);

impl Membership {
    /// Returns the end of this node's lease; `None` if leases are unlimited.
    pub fn lease(&self) -> Option<MonotonicUs> {
        let is_limited = self.config.quorum_loss_grace_us > 0;
        is_limited
            .then(|| self.member_state().map_or(MonotonicUs(0), |member_state| member_state.lease))
    }

    pub(in crate::membership) fn has_lease(&self) -> bool {
        self.lease().is_none_or(|until| self.clock.monotonic() < until)
    }

    /// Handles the response of a super-peer with a majority to a report sent at `sent_at`. If it
    /// grants no lease yet, the node retries soon.
    pub(in crate::membership) fn on_lease_response(
        &mut self,
        sent_at: MonotonicUs,
        grants_lease: bool,
    ) {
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
    pub(in crate::membership) fn watch_lease(&mut self, table: &GroupTable) {
        let (now, clock) = (self.clock.now(), self.clock.monotonic());
        let grace_us = self.config.quorum_loss_grace_us;
        let silent_us = self.binding.log().quorum_silent_ms.unwrap_or(0).saturating_mul(1_000);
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
            && !self.binding.log().lags
            && self.has_checked_recoveries()
            && self.clock.has_run_for(self.config.quorum_silent_us)
    }

    /// Returns whether `node` gets a lease. A marked member that reappears gets none until the
    /// table clears its mark.
    pub(in crate::membership) fn grants_lease_to(&self, node: NodeId) -> bool {
        let is_marked = self.table().is_some_and(|table| table.unreachable.contains_key(&node));
        self.may_lease() && (!is_marked || self.config.faults().lease_despite_mark)
    }

    /// Returns whether a member has been marked unreachable for longer than any lease lasts.
    pub(in crate::membership) fn has_mark_outlasted_lease(&self, node: &NodeId) -> bool {
        let grace_us = self.config.quorum_loss_grace_us;
        let lease_us = grace_us.saturating_add(grace_us / DRIFT_DIVISOR);
        let mark = self.member_state().and_then(|it| it.unreachable_since.0.get(node));
        mark.is_some_and(|(_, since)| self.clock.now().since(*since) >= lease_us)
    }

    /// Returns the health report interval, shortened so that the lease is renewed in time.
    pub(in crate::membership) fn report_interval_us(&self) -> u64 {
        let every_us = self.config.health_check_us;
        match self.config.quorum_loss_grace_us {
            0 => every_us,
            grace_us => every_us.min(grace_us / 4),
        }
    }
}
