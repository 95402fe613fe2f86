//! Parks and restarts all rounds: around a reconfiguration (rule 3), once this node is eligible (rules 14 and 18), and when a member's
//! boot changes (rule 19).

use super::round::{Query, Round, RoundPhase, RoundTask};
use crate::{
    model::{node_id::NodeId, object::ObjectId},
    register::{RegisterOutcome, Registers, StepContext},
};

impl Registers {
    /// Parks every round and query before a reconfiguration.
    pub(in crate::register) fn park_all(&mut self) {
        self.abandon_bulk_batch();
        for id in self.queues.ids() {
            self.queues.requeue_query_if(&mut self.timers, &id, |_| true);
            self.queues
                .open(&id)
                .tasks
                .retain(|waiting| !matches!(waiting.task, RoundTask::Rescan));
            if let Some(mut round) = self.queues.take_round_if(&id, |_| true) {
                self.cancel_timer(&id, &round);
                match round.task {
                    RoundTask::Rescan => self.queues.defer_reads(&id, &mut round.readers),
                    RoundTask::PurgeTombstone(_) => {
                        self.end_each(round.ops, &RegisterOutcome::Busy)
                    }
                    _ => {
                        round.leave_epoch();
                        round.is_unpurged &= self.sees_purges(&id);
                        self.queues.put_round(&id, round);
                    }
                }
            }
            if self.queues.open(&id).is_idle() {
                self.queues.remove_idle(&id);
            }
        }
    }

    /// Restarts all parked work in the newly installed configuration.
    pub(in crate::register) fn restart_all(&mut self, step: StepContext<'_>) {
        if !self.is_self_member() {
            return self.end_all();
        }
        for id in self.queues.ids() {
            if let Some(round) = self.queues.take_round_if(&id, |_| true) {
                self.prepare(step, &id, round);
            }
            self.queues.wake(id);
        }
    }

    /// Resumes the work that has waited for acknowledgements or a lease.
    pub(in crate::register) fn resume_parked(&mut self, step: StepContext<'_>) {
        if !self.reconfiguration.is_open() {
            return;
        }
        for id in self.queues.ids() {
            self.restart_round(step, &id, |round| matches!(round.phase, RoundPhase::Parked));
            self.queues.wake(id);
        }
        self.advance_rescan();
    }

    /// Restarts every round and query that may have counted a response from an earlier boot of
    /// `node`.
    pub(in crate::register) fn on_responses_invalidated(
        &mut self,
        step: StepContext<'_>,
        node: NodeId,
    ) {
        self.recent_rounds.forget_piggybacked(self.counters.counter());
        self.abandon_bulk_batch();
        for id in self.queues.ids() {
            let has_asked = |query: &Query| query.set.index_of(node).is_some();
            if self.queues.requeue_query_if(&mut self.timers, &id, has_asked) {
                self.queues.wake(id.clone());
            }
            let counts = |round: &Round| {
                !matches!(round.phase, RoundPhase::Parked) && round.set.index_of(node).is_some()
            };
            self.restart_round(step, &id, counts);
        }
    }

    fn restart_round(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        which: impl Fn(&Round) -> bool,
    ) {
        let Some(round) = self.queues.take_round_if(id, which) else { return };
        if matches!(round.task, RoundTask::PurgeTombstone(_)) {
            self.yield_round(id, round, &RegisterOutcome::Busy);
        } else {
            self.cancel_timer(id, &round);
            self.prepare(step, id, round);
        }
    }
}
