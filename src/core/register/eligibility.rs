//! Eligibility: this node takes part in an object's rounds only once enough replicas have
//! acknowledged its boot (rule 18), and while its lease is valid (rule 14). Also discards counted
//! responses when a member's boot changes (rule 19).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    RegisterOutcome, Registers, StepContext, Timer,
    placement::is_acked_for_all,
    proposer::round::{Round, RoundPhase, RoundTask},
};
use crate::model::{node_id::NodeId, object::ObjectId, time::MonotonicUs};

/// Acknowledgements of this node's boot.
#[derive(Debug, Default)]
pub(super) struct BootAcks {
    /// The members that have acknowledged it; `None` = no acknowledgements are needed (any more).
    acked: Option<BTreeSet<NodeId>>,
    /// The epoch in each member's first message after its acknowledgement.
    epochs: BTreeMap<NodeId, u64>,
    /// Whether the acknowledgements suffice for every possible object in the installed
    /// configuration.
    covers_all_objects: bool,
    /// Whether no more acknowledgements are needed, whichever members join later.
    is_final: bool,
}

/// This node's lease (rule 14).
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// `None` = unlimited.
    until: Option<MonotonicUs>,
    is_expired: bool,
}

impl Registers {
    /// Returns the end of the lease; `None` = unlimited.
    pub fn lease(&self) -> Option<MonotonicUs> {
        self.lease.until
    }

    pub(super) fn is_lease_expired(&self) -> bool {
        self.lease.is_expired
    }

    pub(super) fn check_lease(&mut self, now: MonotonicUs) {
        let is_expired = self.lease.until.is_some_and(|until| until <= now);
        self.lease.is_expired = is_expired && !self.options.faults().lease_has_no_end;
    }

    /// Extends the lease. A lease is never shortened, so a stopping node can use its last one to
    /// finish accepted requests.
    pub(super) fn on_leased(&mut self, step: StepContext<'_>, until: Option<MonotonicUs>) {
        let was_expired = self.lease.is_expired;
        self.lease.until = until.map(|until| self.lease.until.map_or(until, |had| had.max(until)));
        self.check_lease(step.now.monotonic);
        if was_expired && !self.lease.is_expired && self.reconfiguration.is_open() {
            self.resume_parked(step);
            self.advance_rescan();
        }
    }

    /// Handles the full set of members that have acknowledged this boot. Only called for a boot
    /// that could have lost state.
    pub(super) fn on_boot_acknowledged(&mut self, step: StepContext<'_>, nodes: BTreeSet<NodeId>) {
        if self.boot_acks.is_final {
            return;
        }
        self.boot_acks.acked = Some(nodes);
        self.check_boot_acks();
        if self.reconfiguration.is_open() {
            self.resume_parked(step);
            self.advance_rescan();
        }
    }

    /// Recomputes whether the acknowledgements suffice in the installed configuration.
    pub(super) fn check_boot_acks(&mut self) {
        let Some((acked, state)) = self.boot_acks.acked.as_ref().zip(self.state.as_ref()) else {
            return;
        };
        let (this, now) = (self.owner.node, &state.configuration);
        let epochs = &self.boot_acks.epochs;
        let is_in_sync = |node| epochs.get(&node).is_some_and(|epoch| *epoch <= now.epoch);
        if is_acked_for_all(now, this, is_in_sync) {
            self.boot_acks = BootAcks { is_final: true, ..BootAcks::default() };
        } else {
            let covers_all_objects = is_acked_for_all(now, this, |node| acked.contains(&node));
            self.boot_acks.covers_all_objects = covers_all_objects;
        }
    }

    /// Records the epoch in a member's message.
    pub(super) fn observe_epoch(&mut self, from: NodeId, epoch: u64) {
        let BootAcks { acked: Some(acked), epochs, .. } = &mut self.boot_acks else { return };
        if acked.contains(&from) && !epochs.contains_key(&from) {
            epochs.insert(from, epoch);
            self.check_boot_acks();
        }
    }

    /// Returns whether this node is eligible for every possible object.
    pub(super) fn is_eligible_for_all(&self) -> bool {
        !self.lease.is_expired && self.has_enough_acks()
    }

    fn has_enough_acks(&self) -> bool {
        let BootAcks { acked, covers_all_objects, .. } = &self.boot_acks;
        acked.is_none() || *covers_all_objects || self.options.faults().eligible_at_once
    }

    /// Returns whether this node may take part in an object's rounds.
    pub(super) fn is_eligible(&self, id: &ObjectId) -> bool {
        let acked = self.boot_acks.acked.as_ref().filter(|_| !self.has_enough_acks());
        let is_acked = acked.is_none_or(|acked| {
            let by_majority = self.options.faults().eligible_by_majority;
            self.replica_set(id).is_boot_acked(
                self.owner.node,
                |node| acked.contains(&node),
                by_majority,
            )
        });
        is_acked && !self.lease.is_expired
    }

    /// Resumes the rounds that waited for acknowledgements or a lease.
    fn resume_parked(&mut self, step: StepContext<'_>) {
        let ids: Vec<_> = self.queues.keys().cloned().collect();
        for id in ids {
            self.restart_round(step, &id, |round| matches!(round.phase, RoundPhase::Parked));
            self.runnable.insert(id);
        }
    }

    fn restart_round(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        which: impl Fn(&Round) -> bool,
    ) {
        let queue = self.queues.get_mut(id);
        let Some(round) = queue.and_then(|queue| queue.round.take_if(|round| which(round))) else {
            return;
        };
        if matches!(round.task, RoundTask::PurgeTombstone(_)) {
            self.yield_round(id, round, &RegisterOutcome::Busy);
        } else {
            self.cancel_timer(id, &round);
            self.prepare(step, id, round);
        }
    }

    /// Restarts every round and query that may have counted a response from an earlier boot of
    /// `node`.
    pub(super) fn on_responses_invalidated(&mut self, step: StepContext<'_>, node: NodeId) {
        self.forget_piggybacked();
        self.abandon_bulk_batch();
        let ids: Vec<_> = self.queues.keys().cloned().collect();
        for id in ids {
            let Some(queue) = self.queues.get_mut(&id) else { continue };
            if let Some(query) = queue.query.take_if(|query| query.set.index_of(node).is_some()) {
                queue.readers.splice(0..0, query.readers);
                self.timers.remove(&(query.due, Timer::Query(id.clone())));
                self.runnable.insert(id.clone());
            }
            let counts = |round: &Round| {
                !matches!(round.phase, RoundPhase::Parked) && round.set.index_of(node).is_some()
            };
            self.restart_round(step, &id, counts);
        }
    }
}
