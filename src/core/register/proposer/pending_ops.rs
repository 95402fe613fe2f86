//! Deadlines and completion of local operations. Each operation completes exactly once.

use smallvec::SmallVec;

use super::round::{PendingOp, Query, Round, RoundTask};
use crate::{
    model::object::ObjectId,
    register::{
        OpId, RegisterEffect, RegisterOutcome, Registers, ReplicaMask, Ticket, Timer,
        acceptor::pending_writes::OnDurable,
    },
};

impl Registers {
    /// Completes an operation, if it is still pending.
    pub(in crate::register) fn end(&mut self, op: OpId, ended: RegisterOutcome) {
        let Some(waiter) = self.pending_ops.remove(&op) else { return };
        self.timers.remove(&(waiter.deadline, Timer::Deadline(op)));
        self.emit_end(op, ended);
    }

    /// Counts and emits an outcome.
    pub(in crate::register) fn emit_end(&mut self, op: OpId, ended: RegisterOutcome) {
        match &ended {
            RegisterOutcome::Unknown => self.counts.unknown += 1,
            RegisterOutcome::NoQuorum { .. } => self.counts.no_quorum += 1,
            RegisterOutcome::Declined { .. } | RegisterOutcome::HistoryFull => {
                self.counts.declined += 1
            }
            RegisterOutcome::Busy => self.counts.busy += 1,
            _ => {}
        }
        self.out.push(RegisterEffect::End { op, ended });
    }

    /// Completes an operation once `ticket` is durable.
    pub(in crate::register) fn end_after(
        &mut self,
        ticket: Option<Ticket>,
        op: OpId,
        ended: RegisterOutcome,
    ) {
        self.when_durable(ticket, OnDurable::End { op, ended });
    }

    /// Completes several operations with the same outcome.
    pub(in crate::register) fn end_each(
        &mut self,
        ops: impl IntoIterator<Item = OpId>,
        ended: &RegisterOutcome,
    ) {
        for op in ops {
            self.end(op, ended.clone());
        }
    }

    /// Marks the round's operations as proposed: from now on they may take effect.
    pub(super) fn mark_proposed(&mut self, round: &Round) {
        for op in round.ops() {
            if let Some(waiter) = self.pending_ops.get_mut(&op) {
                waiter.is_proposed = true;
            }
        }
    }

    /// Returns whether an operation may have taken effect.
    pub fn is_proposed(&self, op: OpId) -> bool {
        self.pending_ops.get(&op).is_none_or(|waiter| waiter.is_proposed)
    }

    /// Ends a round with an unknown outcome. Its reads pass to the next round.
    pub(super) fn give_up(&mut self, id: &ObjectId, mut round: Box<Round>) {
        let queue = self.queues.entry(id.clone()).or_default();
        queue.round_readers.append(&mut round.readers);
        self.fail(id, &round);
    }

    /// Ends a round that cannot proceed, and fails all its operations.
    pub(super) fn fail(&mut self, id: &ObjectId, round: &Round) {
        self.cancel_timer(id, round);
        let no_quorum = no_quorum(round);
        for op in round.ops().into_iter().chain(round.readers.iter().copied()) {
            let is_proposed = self.pending_ops.get(&op).is_some_and(|waiter| waiter.is_proposed);
            self.end(op, if is_proposed { RegisterOutcome::Unknown } else { no_quorum.clone() });
        }
        self.runnable.insert(id.clone());
    }

    /// Fails an operation whose deadline has passed.
    pub(in crate::register) fn on_deadline(&mut self, op: OpId) {
        let Some(PendingOp { id, is_proposed, .. }) = self.pending_ops.get(&op) else { return };
        let (id, is_proposed) = (id.clone(), *is_proposed);
        let ended = match is_proposed {
            true => RegisterOutcome::Unknown,
            false if !self.is_eligible(&id) => RegisterOutcome::NotReady,
            false => self.no_quorum_outcome(&id),
        };
        self.end(op, ended);
        self.forget(op, &id);
    }

    /// Drops an operation whose caller no longer waits.
    pub(in crate::register) fn on_abandon(&mut self, op: OpId) {
        let Some(waiter) = self.pending_ops.remove(&op) else { return };
        self.timers.remove(&(waiter.deadline, Timer::Deadline(op)));
        self.forget(op, &waiter.id);
    }

    fn forget(&mut self, op: OpId, id: &ObjectId) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        queue.forget(op);
        if let Some(round) = queue.round.take_if(|round| !round.is_wanted()) {
            self.cancel_timer(id, &round);
        }
        let queue = self.queues.get_mut(id);
        let unwanted = |query: &mut Box<Query>| query.readers.is_empty();
        if let Some(query) = queue.and_then(|queue| queue.query.take_if(unwanted)) {
            self.timers.remove(&(query.due, Timer::Query(id.clone())));
        }
        self.runnable.insert(id.clone());
    }

    /// Returns `NoQuorum` with the response count of the object's current round or query.
    fn no_quorum_outcome(&self, id: &ObjectId) -> RegisterOutcome {
        let queue = self.queues.get(id);
        let round = queue.and_then(|queue| queue.round.as_ref());
        let query = queue.and_then(|queue| queue.query.as_ref());
        match (round, query) {
            (Some(round), _) => no_quorum(round),
            (None, query) => {
                let responded = query.map_or(ReplicaMask::default(), |query| query.responded);
                let (responded, needed) = self.replica_set(id).shortage(responded);
                RegisterOutcome::NoQuorum { responded, needed }
            }
        }
    }

    /// Fails all operations, because this node is no longer a member.
    pub(in crate::register) fn end_all(&mut self) {
        let ops: Vec<_> =
            self.pending_ops.iter().map(|(op, waiter)| (*op, waiter.is_proposed)).collect();
        for (op, is_proposed) in ops {
            self.end(
                op,
                if is_proposed { RegisterOutcome::Unknown } else { RegisterOutcome::NotReady },
            );
        }
        let unreported = self.unreported_changes().into_iter().map(Box::new);
        self.out.extend(unreported.map(RegisterEffect::Changed));
        self.queues.clear();
        self.timers.clear();
        self.refused_values.clear();
        self.runnable.clear();
    }
}

/// Returns `NoQuorum` with the round's response count.
fn no_quorum(round: &Round) -> RegisterOutcome {
    let (responded, needed) = round.set.shortage(round.responses().0);
    RegisterOutcome::NoQuorum { responded, needed }
}

impl Round {
    /// Returns the operations that this round decides.
    pub fn ops(&self) -> SmallVec<OpId, 4> {
        match &self.task {
            RoundTask::Changes(changes) => changes.iter().map(|(op, _)| *op).collect(),
            _ => self.ops[..].into(),
        }
    }
}
