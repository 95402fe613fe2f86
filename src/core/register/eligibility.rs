//! Whether this node takes part in an object: once enough of the others have taken note of its start (rule 18), and while it has a
//! lease (rule 14). And what becomes of counted answers when a member has another start (rule 19).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    RegisterOutcome, Registers, StepContext, Timer,
    placement::is_acked_for_all,
    round::{Round, RoundPhase, RoundTask},
};
use crate::model::{node_id::NodeId, object::ObjectId, time::MonotonicUs};

/// The notes of this node's start.
#[derive(Debug, Default)]
pub(super) struct BootAcks {
    /// Who has taken note; `None` = nobody has to, or not any more.
    acked: Option<BTreeSet<NodeId>>,
    /// The epoch that each of them had after that, as far as it has said anything.
    epochs: BTreeMap<NodeId, u64>,
    /// Whether they are enough for whatever object there may be in the adopted configuration.
    covers_all_objects: bool,
    /// Whether no more notes are needed, whoever comes into the group.
    is_final: bool,
}

/// How long this node takes part (rule 14).
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// `None` = without an end.
    until: Option<MonotonicUs>,
    is_expired: bool,
}

impl Registers {
    /// Returns until when this node takes part; `None` = without an end.
    pub fn lease(&self) -> Option<MonotonicUs> {
        self.lease.until
    }

    /// Tells whether this node takes part no more, until it has another lease.
    pub(super) fn is_lease_expired(&self) -> bool {
        self.lease.is_expired
    }

    pub(super) fn check_lease(&mut self, now: MonotonicUs) {
        let is_expired = self.lease.until.is_some_and(|until| until <= now);
        self.lease.is_expired = is_expired && !self.options.faults().lease_has_no_end;
    }

    /// Takes a lease. None is taken back: with the last one, a node that stops finishes what it has accepted.
    pub(super) fn on_leased(&mut self, step: StepContext<'_>, until: Option<MonotonicUs>) {
        let was_expired = self.lease.is_expired;
        self.lease.until = until.map(|until| self.lease.until.map_or(until, |had| had.max(until)));
        self.check_lease(step.now.monotonic);
        if was_expired && !self.lease.is_expired && self.reconfiguration.is_open() {
            self.resume_parked(step);
            self.advance_rescan();
        }
    }

    /// This node's start has something to forget. These are all who have taken note of it.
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

    /// Looks whether enough have taken note under the adopted configuration.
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

    /// A member says in which epoch it is, as each message does.
    pub(super) fn observe_epoch(&mut self, from: NodeId, epoch: u64) {
        let BootAcks { acked: Some(acked), epochs, .. } = &mut self.boot_acks else { return };
        if acked.contains(&from) && !epochs.contains_key(&from) {
            epochs.insert(from, epoch);
            self.check_boot_acks();
        }
    }

    /// Tells whether this node takes part in whatever object there may be.
    pub(super) fn is_eligible_for_all(&self) -> bool {
        !self.lease.is_expired && self.has_enough_acks()
    }

    fn has_enough_acks(&self) -> bool {
        let BootAcks { acked, covers_all_objects, .. } = &self.boot_acks;
        acked.is_none() || *covers_all_objects || self.options.faults().eligible_at_once
    }

    /// Tells whether this node takes part in an object.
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

    /// Begins the rounds that have waited for notes, or for a lease.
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

    /// A member has another start than the one whose answers were counted: what has counted them begins anew.
    pub(super) fn on_responses_invalidated(&mut self, step: StepContext<'_>, node: NodeId) {
        self.prepared.clear();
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
