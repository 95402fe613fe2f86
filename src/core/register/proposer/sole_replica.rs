//! Rounds of an object whose only replica is this node.

use super::round::{Round, RoundTask};
use crate::{
    model::object::ObjectId,
    register::{
        Ballot, Lineage, OpId, Register, RegisterOutcome, Registers, StepContext, Value,
        change_function::TaskTime,
    },
};

impl Registers {
    /// Serves an object's whole queue when this node is its only replica. Both phases collapse into
    /// one write.
    pub(super) fn serve_as_sole_replica(&mut self, step: StepContext<'_>, id: &ObjectId) {
        while let Some(queue) = self.queues.get_mut(id) {
            let mut readers = std::mem::take(&mut queue.readers);
            readers.append(&mut queue.round_readers);
            let next = queue.next_task(usize::MAX, usize::MAX);
            if readers.is_empty() && next.is_none() {
                break;
            }
            let (task, ops) = next.unwrap_or((RoundTask::Identity, Vec::new()));
            let Ok(held) = self.acceptor.register(step, id) else {
                // The store is unreadable, and there is no other replica.
                let mut round = Round::new(task, ops, self.acceptor.replica_set(id));
                round.readers = readers;
                self.fail(id, &round);
                continue;
            };
            let promised = self.acceptor.promised(id, held.as_ref());
            let Register { accepted, mut value, mut lineage, .. } = held.unwrap_or_default();
            if let Value::Damaged(version) = value {
                value = Value::Unrecoverable(version);
            }
            if accepted == Ballot::NONE {
                lineage = Lineage::begin(self.epoch().unwrap_or(0), self.acceptor.floor());
            }
            if !readers.is_empty() {
                let tombstone = self.expiry_tombstone(step, &value, step.now.wall);
                let tombstone =
                    tombstone.filter(|_| self.acceptor.rules().may_expire(id, (&value, &lineage)));
                let shown = self
                    .acceptor
                    .rules()
                    .read_response(id, (tombstone.as_ref().unwrap_or(&value), &lineage));
                self.complete_reads_after(
                    self.acceptor.pending_writes().pending(id),
                    readers,
                    &shown,
                );
            }
            self.serve_task_as_sole_replica(step, id, (task, ops), (value, lineage, promised));
        }
        self.queues.wake(id.clone());
    }

    fn serve_task_as_sole_replica(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        (task, ops): (RoundTask, Vec<OpId>),
        (found, mut lineage, promised): (Value, Lineage, Ballot),
    ) {
        // Check only if the clock was compared with others. Otherwise the local clock is
        // authoritative.
        if step.now.clock.knows_time() && self.is_future_merge(step, &task, &found) {
            self.counts.future_versions += 1;
            return self
                .end_each(ops, &RegisterOutcome::FutureVersion { here: found.latest_version() });
        }
        let may_expire = self.acceptor.rules().may_expire(id, (&found, &lineage));
        let tombstone = self.expiry_tombstone(step, &found, step.now.wall).filter(|_| may_expire);
        let time = TaskTime::local(step);
        let mut evaluation = self.change_function().evaluate(
            (step, time),
            id,
            &task,
            (tombstone.as_ref().unwrap_or(&found), &lineage),
        );
        let done = task.outcome(&found);
        let results = std::mem::take(&mut evaluation.results);
        let value = evaluation.value.take();
        let value = value.or_else(|| tombstone.filter(|_| matches!(task, RoundTask::Expire)));
        let is_purge = matches!(task, RoundTask::PurgeTombstone(_))
            && !self.acceptor.rules().is_purge_skipped(step, &task, (&found, &lineage));
        let report = task.sole_replica_report(id, &results, &found, value.as_ref());
        if value.is_some() || is_purge {
            let Some(ballot) = self.ballot_above(promised) else {
                return self.fail(id, &Round::new(task, ops, self.acceptor.replica_set(id)));
            };
            self.counters.observe_counter(ballot.counter + 1);
            self.acceptor.reserve(&self.counters);
            // There is no other proposer and the round ends here, so the lineage record does not need its
            // ballot.
            let value = value.unwrap_or(found);
            let before = lineage.tracking().clone();
            evaluation.record_in(&mut lineage, &value);
            let written = lineage.tracking().clone();
            self.acceptor.accept_alone(id, ballot, value, lineage);
            self.announce_written(step, id, &before, &written);
            if is_purge {
                self.acceptor.serve_drop(step, id, ballot);
            }
        }
        let pending = self.acceptor.pending_writes().pending(id);
        if let Some(report) = report {
            self.when_durable(pending, report);
        }
        let others = ops.into_iter().map(|op| (op, done.clone()));
        for (op, ended) in results.into_iter().chain(others) {
            let is_proposed = !matches!(
                ended,
                RegisterOutcome::Refused(_)
                    | RegisterOutcome::Blocked
                    | RegisterOutcome::Concurrent(_)
                    | RegisterOutcome::NotHome(_)
            );
            self.operations.set_proposed(op, is_proposed);
            self.end_after(pending, op, ended);
        }
    }
}
