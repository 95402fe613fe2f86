//! Detects the writes that this replica may have missed because it refused them (rule 2).
//!
//! The other replicas can choose a value without this one. Usually the round that caused the refusal
//! brings a newer value, but it may end without a write, and a shard's ceiling belongs to no round.

use std::collections::BTreeMap;

use super::timers::{Timer, Timers};
use crate::{
    model::{object::ObjectId, time::MonotonicUs},
    register::{Ballot, PaxosMessage, RegisterEffect},
};

/// How long an object must be without rounds. A repair during a conflict would cause further
/// refusals, and so further repairs.
const QUIET_US: u64 = 500_000;
/// Objects per shard. Further ones are left to anti-entropy.
const OBJECTS_MAX: usize = 1_024;

/// Each entry has a [`Timer::RefusedValue`].
#[derive(Debug, Default)]
pub(super) struct RefusedValues(BTreeMap<ObjectId, RefusedValue>);

#[derive(Debug)]
struct RefusedValue {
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

impl RefusedValues {
    /// Records the refusal of a value above the accepted one.
    pub fn record(
        &mut self,
        timers: &mut Timers,
        now: MonotonicUs,
        id: &ObjectId,
        ballot: Ballot,
        value_bytes: u64,
    ) {
        if let Some(refused) = self.0.get_mut(id) {
            refused.ballot = refused.ballot.max(ballot);
            refused.value_bytes = refused.value_bytes.max(value_bytes);
        } else if self.0.len() < OBJECTS_MAX {
            let due = now.plus_us(QUIET_US);
            self.0.insert(id.clone(), RefusedValue { ballot, value_bytes, due });
            timers.set(due, Timer::RefusedValue(id.clone()));
        }
    }

    /// Delays the repair of an object that has a round.
    pub fn postpone(&mut self, timers: &mut Timers, now: MonotonicUs, id: &ObjectId) {
        let Some(refused) = self.0.get_mut(id) else { return };
        let had_timer = timers.cancel(refused.due, Timer::RefusedValue(id.clone()));
        debug_assert!(had_timer, "{id}: a refused value has a timer");
        refused.due = now.plus_us(QUIET_US);
        timers.set(refused.due, Timer::RefusedValue(id.clone()));
    }

    pub fn on_accepted(&mut self, timers: &mut Timers, id: &ObjectId, ballot: Ballot) {
        if self.0.get(id).is_some_and(|refused| refused.ballot <= ballot)
            && let Some((id, refused)) = self.0.remove_entry(id)
        {
            let had_timer = timers.cancel(refused.due, Timer::RefusedValue(id));
            debug_assert!(had_timer, "a refused value has a timer");
        }
    }

    /// Returns the request for a repair, since no newer value has followed.
    pub fn on_due(&mut self, id: ObjectId) -> Option<RegisterEffect> {
        let RefusedValue { value_bytes, .. } = self.0.remove(&id)?;
        Some(RegisterEffect::Missed { id, value_bytes })
    }
}
