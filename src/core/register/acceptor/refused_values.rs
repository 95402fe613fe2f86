//! Detects the writes that this replica may have missed because it refused them (rule 2).
//!
//! The other replicas can choose a value without this one. Usually the round that caused the refusal
//! brings a newer value, but it may end without a write, and a shard's ceiling belongs to no round.

use crate::{
    model::{object::ObjectId, time::MonotonicUs},
    register::{Ballot, PaxosMessage, RegisterEffect, Registers, StepContext, Timer},
};

/// How long an object must be without rounds. A repair during a conflict would cause further
/// refusals, and so further repairs.
const QUIET_US: u64 = 500_000;
/// Objects per shard. Further ones are left to anti-entropy.
const OBJECTS_MAX: usize = 1_024;

#[derive(Debug)]
pub(in crate::register) struct RefusedValue {
    ballot: Ballot,
    value_bytes: u64,
    due: MonotonicUs,
}

/// Returns the size of the value in a request that proposes one.
pub(super) fn proposed_bytes(request: &PaxosMessage) -> Option<usize> {
    match request {
        PaxosMessage::Accept { value, .. } | PaxosMessage::PrepareAccept { value, .. } => {
            Some(value.len_bytes())
        }
        PaxosMessage::AcceptDelta { .. } | PaxosMessage::PrepareAcceptDelta { .. } => {
            Some(request.value_bytes())
        }
        _ => None,
    }
}

impl Registers {
    /// Records this replica's response to a request, which has proposed a value of `bytes` or none.
    pub(super) fn track_response(
        &mut self,
        step: StepContext<'_>,
        bytes: Option<usize>,
        response: &PaxosMessage,
    ) {
        match *response {
            PaxosMessage::Accepted { ref id, ballot } => {
                if self.refused_values.get(id).is_some_and(|refused| refused.ballot <= ballot)
                    && let Some((id, refused)) = self.refused_values.remove_entry(id)
                {
                    self.timers.remove(&(refused.due, Timer::RefusedValue(id)));
                }
            }
            PaxosMessage::Promise { ref id, .. } => self.postpone_repair(step.now.monotonic, id),
            PaxosMessage::Conflict { ref id, ballot, .. }
            | PaxosMessage::MissingBase { ref id, ballot } => {
                self.postpone_repair(step.now.monotonic, id);
                if let Some(bytes) = bytes {
                    self.on_value_refused(step, id, ballot, bytes);
                }
            }
            _ => {}
        }
    }

    fn postpone_repair(&mut self, now: MonotonicUs, id: &ObjectId) {
        let Some(refused) = self.refused_values.get_mut(id) else { return };
        self.timers.remove(&(refused.due, Timer::RefusedValue(id.clone())));
        refused.due = now.plus_us(QUIET_US);
        self.timers.insert((refused.due, Timer::RefusedValue(id.clone())));
    }

    fn on_value_refused(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        ballot: Ballot,
        bytes: usize,
    ) {
        let held = self.register(step, id).ok().flatten().unwrap_or_default();
        if held.accepted >= ballot {
            return;
        }
        let value_bytes = bytes.max(held.value.len_bytes()) as u64;
        if let Some(refused) = self.refused_values.get_mut(id) {
            refused.ballot = refused.ballot.max(ballot);
            refused.value_bytes = refused.value_bytes.max(value_bytes);
        } else if self.refused_values.len() < OBJECTS_MAX {
            let due = step.now.monotonic.plus_us(QUIET_US);
            self.refused_values.insert(id.clone(), RefusedValue { ballot, value_bytes, due });
            self.timers.insert((due, Timer::RefusedValue(id.clone())));
        }
    }

    pub(in crate::register) fn on_refused_value_due(&mut self, id: ObjectId) {
        if let Some(RefusedValue { value_bytes, .. }) = self.refused_values.remove(&id) {
            self.out.push(RegisterEffect::Missed { id, value_bytes });
        }
    }
}
