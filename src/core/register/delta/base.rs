//! Rounds with deltas (rule 24): a value that both proposer and replica have is not sent. In
//! phase 1 the replica reports that it has the same value. Phase 2 sends the base ballot and the
//! differences. A replica without the
//! base requests the full value.

use std::sync::Arc;

use crate::{
    model::{node_id::NodeId, object::ObjectId},
    register::{
        Ballot, Lineage, PaxosMessage, Register, Registers, StepContext, Value, ValueDelta,
        acceptor::pending_writes::OnDurable,
        proposer::round::{Round, RoundPhase},
    },
};

/// An accepted value, with its ballot and lineage record.
#[derive(Debug, Clone)]
pub(in crate::register) struct Base {
    pub ballot: Ballot,
    pub value: Value,
    pub lineage: Lineage,
}

impl Round {
    /// Objects stored without a register all share one ballot, which identifies no value.
    fn identified_base(&self) -> Option<&Base> {
        self.base.as_ref().filter(|base| base.ballot.epoch > 0)
    }
}

impl Registers {
    /// Returns the locally accepted value as a base, so that replicas need not send it.
    pub(in crate::register) fn local_base(held: Option<Register>) -> Option<Base> {
        let Register { accepted: ballot, value, lineage, .. } = held?;
        // Objects stored without a register all share one ballot, which identifies no value.
        let is_known = ballot.epoch > 0 && matches!(value, Value::Live(_));
        is_known.then_some(Base { ballot, value, lineage })
    }

    /// Omits the value from a promise if the proposer already has it.
    pub(in crate::register) fn elide_known_value(
        &self,
        held: Ballot,
        response: PaxosMessage,
    ) -> PaxosMessage {
        match response {
            PaxosMessage::Promise {
                id,
                ballot,
                accepted,
                value: Value::Live(_),
                floor,
                now,
                ..
            } if held != Ballot::NONE
                && (accepted == held || self.options.faults().same_value_unchecked) =>
            {
                PaxosMessage::PromiseSameValue { id, ballot, floor, now }
            }
            response => response,
        }
    }

    /// Handles a promise from a replica that has accepted the round's base.
    pub(in crate::register) fn on_promise_same_value(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        body: PaxosMessage,
    ) {
        let PaxosMessage::PromiseSameValue { id, ballot, floor, now } = body else { return };
        let round = self.queues.round(&id);
        let round = round.filter(|round| round.ballot == ballot);
        if round.is_some_and(|round| round.withheld().is_some()) {
            let Some((mut round, _)) = self.queues.take_matching_round(&id, from, ballot) else {
                return;
            };
            self.on_base_confirmed(step, &id, &mut round);
            return self.put_round(&id, round);
        }
        let Some(Base { ballot: accepted, value, lineage }) =
            round.and_then(|round| round.base.clone())
        else {
            return;
        };
        self.on_promise(
            step,
            from,
            PaxosMessage::Promise { id, ballot, accepted, value, lineage, floor, now },
        );
    }

    /// Returns the differences between a round's proposal and its base.
    pub(in crate::register) fn value_delta(&self, round: &Round) -> Option<Arc<ValueDelta>> {
        let RoundPhase::Accept { value, lineage, .. } = &round.phase else { return None };
        let base = round.identified_base()?;
        ValueDelta::between(base, value, lineage, round.ballot).map(Arc::new)
    }

    /// Returns the phase 2 message for a round whose proposal can be sent as a delta.
    pub(in crate::register) fn delta_accept(
        &self,
        id: &ObjectId,
        round: &Round,
    ) -> Option<PaxosMessage> {
        let (base, delta) = (round.identified_base()?.ballot, self.value_delta(round)?);
        Some(PaxosMessage::AcceptDelta { id: id.clone(), ballot: round.ballot, base, delta })
    }

    /// Sends the full value to a replica that lacks the base, at most once per transmission.
    pub(in crate::register) fn on_missing_base(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        id: &ObjectId,
        ballot: Ballot,
    ) {
        let Some((mut round, index)) = self.queues.take_matching_round(id, from, ballot) else {
            return;
        };
        if round.withheld().is_some() {
            return self.on_base_refused(step, id, (round, index));
        }
        if !round.sent_full_value.contains(index)
            && let Some(body) = round.accept_request(id)
        {
            let message = self.message(body);
            let ticket = self.acceptor.reserve(&self.counters);
            self.when_durable(ticket, OnDurable::Send { to: from, message, trace: round.trace });
            round.sent_full_value = round.sent_full_value.with(index);
            self.counts.missing_base += 1;
        }
        self.put_round(id, round);
    }
}
