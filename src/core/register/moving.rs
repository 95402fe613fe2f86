//! Moves in few bytes (rule 24): what a replica has that the proposer has too is not sent. The first phase says that it is the same; the second
//! one says which value it builds on and where the object goes. Who does not have that value asks for all of it.

use serde::{Deserialize, Serialize};

use super::{
    Ballot, Body, Named, Past, Register, Registers, StepContext, Value,
    acceptor::ReplicaAnswer,
    keeping::After,
    line::{Round, RoundPhase},
    past::NAMED_MAX,
};
use crate::model::{
    node_id::NodeId,
    object::{Object, ObjectId},
    position::ObjectPosition,
};

/// What a move changes in a register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStep {
    /// Where the object stands from now on.
    position: Box<ObjectPosition>,
    /// The requests with names that have moved it.
    named: Vec<Named>,
}

/// A value that was accepted under a ballot, with what led to it.
#[derive(Debug, Clone)]
pub(super) struct Base {
    pub ballot: Ballot,
    pub value: Value,
    pub past: Past,
}

impl MoveStep {
    /// Finds the step that leads from a base to what a round has made of it under a ballot; `None` = more than a position has changed.
    fn between(base: &Base, (value, past): (&Value, &Past), ballot: Ballot) -> Option<Self> {
        let (Value::Live(before), Value::Live(after)) = (&base.value, value) else { return None };
        let position = after.position.clone().filter(|_| before.position != after.position)?;
        let named = past.named().iter().filter(|named| !base.past.named().contains(*named));
        let step = Self { position, named: named.copied().collect() };
        // The bytes are those of the base, in the same place.
        let is_same = before.value.as_ptr_range() == after.value.as_ptr_range();
        let (Value::Live(moved), passed) = step.apply((&base.value, &base.past), ballot) else {
            return None;
        };
        let bare = |object: Object| Object { value: bytes::Bytes::new(), ..object };
        (is_same && passed == *past && bare(moved) == bare(after.clone())).then_some(step)
    }

    /// Takes the step from what was accepted.
    fn apply(&self, (value, past): (&Value, &Past), ballot: Ballot) -> (Value, Past) {
        let (mut value, mut past) = (value.clone(), past.clone());
        if let Value::Live(object) = &mut value {
            object.position = Some(self.position.clone());
        }
        past.add(ballot);
        past.name(self.named.iter().copied());
        past.change(&value, None);
        (value, past)
    }

    /// Tells whether another member may have sent this of an object.
    pub(super) fn is_sound_for(&self, id: &ObjectId) -> bool {
        self.position.is_intact(id) && self.named.len() <= NAMED_MAX
    }
}

impl Registers {
    /// Returns what a round may build on without being told: what this node has accepted itself.
    pub(super) fn base_of(held: Option<Register>) -> Option<Base> {
        let Register { accepted: ballot, value, past, .. } = held?;
        // What was kept without a register has one ballot for all values.
        let is_known = ballot.epoch > 0 && matches!(value, Value::Live(_));
        is_known.then_some(Base { ballot, value, past })
    }

    /// Leaves out of a promise what the proposer has said that it has.
    pub(super) fn spare(&self, held: Ballot, answer: Body) -> Body {
        match answer {
            Body::Promise { id, ballot, accepted, value: Value::Live(_), floor, now, .. }
                if held != Ballot::NONE
                    && (accepted == held || self.options.faults().alike_unseen) =>
            {
                Body::Alike { id, ballot, floor, now }
            }
            answer => answer,
        }
    }

    /// A replica has promised, and has accepted the same as this node.
    pub(super) fn on_alike(&mut self, step: StepContext<'_>, from: NodeId, body: Body) {
        let Body::Alike { id, ballot, floor, now } = body else { return };
        let round = self.lines.get(&id).and_then(|line| line.round.as_ref());
        let round = round.filter(|round| round.ballot == ballot);
        let Some(Base { ballot: accepted, value, past }) =
            round.and_then(|round| round.base.clone())
        else {
            return;
        };
        self.on_promise(
            step,
            from,
            Body::Promise { id, ballot, accepted, value, past, floor, now },
        );
    }

    /// Returns the message for the second phase of a round that only moves its object.
    pub(super) fn brief(&self, id: &ObjectId, round: &Round) -> Option<Body> {
        let RoundPhase::Accept { value, past, .. } = &round.phase else { return None };
        // What was kept without a register has one ballot for all values.
        let base = round.base.as_ref().filter(|base| base.ballot.epoch > 0)?;
        let step = MoveStep::between(base, (value, past), round.ballot)?;
        Some(Body::Move { id: id.clone(), ballot: round.ballot, base: base.ballot, step })
    }

    /// Accepts a move if what it builds on is what was accepted here last.
    pub(super) fn serve_move(
        &mut self,
        step: StepContext<'_>,
        (id, ballot): (ObjectId, Ballot),
        (base, moved): (Ballot, MoveStep),
    ) -> Option<ReplicaAnswer> {
        let held = self.register(step, &id).ok()?.unwrap_or_default();
        let is_base = held.accepted == base || self.options.faults().moves_any_base;
        if is_base && matches!(held.value, Value::Live(_)) {
            let next = moved.apply((&held.value, &held.past), ballot);
            return self.serve_accept(step, id, ballot, next);
        }
        if held.accepted == ballot && held.value.is_whole() {
            let pending = self.keeping.pending(&id);
            return Some((Body::Accepted { id, ballot }, pending));
        }
        Some((Body::Baseless { id, ballot }, None))
    }

    /// A replica does not have what a move builds on: it gets all of it, once for each time of sending.
    pub(super) fn on_baseless(&mut self, from: NodeId, id: &ObjectId, ballot: Ballot) {
        let Some((mut round, place)) = self.answered(id, from, ballot) else { return };
        if let RoundPhase::Accept { value, past, .. } = &round.phase
            && !round.told_whole.has(place)
        {
            let (value, past) = (value.clone(), past.clone());
            let message = self.message(Body::Accept { id: id.clone(), ballot, value, past });
            let ticket = self.reserve();
            self.after(ticket, After::Say { to: from, message, trace: round.trace });
            round.told_whole = round.told_whole.with(place);
            self.counts.baseless += 1;
        }
        self.put_round(id, round);
    }
}
