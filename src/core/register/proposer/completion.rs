//! Deadlines and completion of local operations. Each operation completes exactly once.

use smallvec::SmallVec;

use super::{
    operations::PendingOp,
    queues::ObjectQueues,
    round::{Round, RoundTask},
};
use crate::{
    model::object::ObjectId,
    register::{
        OpId, RegisterEffect, RegisterOutcome, Registers, ReplicaMask,
        acceptor::pending_writes::OnDurable, refused_values::RefusedValues, timers::Timers,
    },
    state_machine::Ticket,
};

impl Registers {
    /// Completes an operation, if it is still pending.
    pub(in crate::register) fn end(&mut self, op: OpId, ended: RegisterOutcome) {
        if self.operations.remove(&mut self.timers, op).is_some() {
            self.emit_end(op, ended);
        }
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
        self.output.emit(RegisterEffect::End { op, ended });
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
            self.operations.set_proposed(op, true);
        }
    }

    /// Returns whether an operation may have taken effect.
    pub fn may_have_taken_effect(&self, op: OpId) -> bool {
        self.operations.get(op).is_none_or(|waiter| waiter.is_proposed)
    }

    /// Ends a round with an unknown outcome. Its reads pass to the next round.
    pub(super) fn give_up(&mut self, id: &ObjectId, mut round: Box<Round>) {
        self.queues.defer_reads(id, &mut round.readers);
        self.fail(id, &round);
    }

    /// Ends a round that cannot proceed, and fails all its operations.
    pub(super) fn fail(&mut self, id: &ObjectId, round: &Round) {
        self.cancel_timer(id, round);
        let no_quorum = no_quorum(round);
        for op in round.ops().into_iter().chain(round.readers.iter().copied()) {
            let is_proposed = self.operations.is_proposed(op);
            self.end(op, if is_proposed { RegisterOutcome::Unknown } else { no_quorum.clone() });
        }
        self.queues.wake(id.clone());
    }

    /// Fails an operation whose deadline has passed.
    pub(in crate::register) fn on_deadline(&mut self, op: OpId) {
        let Some(PendingOp { id, is_proposed, .. }) = self.operations.get(op) else { return };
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
        let Some(waiter) = self.operations.remove(&mut self.timers, op) else { return };
        self.forget(op, &waiter.id);
    }

    fn forget(&mut self, op: OpId, id: &ObjectId) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        queue.forget(op);
        if let Some(round) = queue.round.take_if(|round| !round.is_wanted()) {
            self.cancel_timer(id, &round);
        }
        self.queues.take_query_if(&mut self.timers, id, |query| query.readers.is_empty());
        self.queues.wake(id.clone());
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
                let (responded, needed) = self.acceptor.replica_set(id).shortage(responded);
                RegisterOutcome::NoQuorum { responded, needed }
            }
        }
    }

    /// Fails all operations, because this node is no longer a member.
    pub(in crate::register) fn end_all(&mut self) {
        while let Some(op) = self.operations.first() {
            let is_proposed = self.operations.is_proposed(op);
            self.end(
                op,
                if is_proposed { RegisterOutcome::Unknown } else { RegisterOutcome::NotReady },
            );
        }
        let unreported = self.unreported_changes().into_iter().map(Box::new);
        self.output.emit_all(unreported.map(RegisterEffect::Changed));
        self.queues = ObjectQueues::default();
        self.timers = Timers::default();
        self.refused_values = RefusedValues::default();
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
