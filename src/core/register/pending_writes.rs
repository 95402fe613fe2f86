//! What is being written to the disk: the newest state of each object that is not durable yet, and everything that waits for it.
//!
//! Invariant: what depends on a ticket leaves only after that ticket and all earlier ones are durable (rule 2).

use std::collections::{BTreeMap, VecDeque};

use super::{
    Ballot, OpId, PaxosMessage, Register, RegisterEffect, RegisterMessage, RegisterOutcome,
    ShardState, Ticket,
};
use crate::model::{node_id::NodeId, object::ObjectId, trace::TraceContext};

/// What is done once something is durable.
#[derive(Debug)]
pub(super) enum OnDurable {
    /// Another node is told.
    Send { to: NodeId, message: RegisterMessage, trace: TraceContext },
    /// The local replica answers to this node's own round.
    Reply(PaxosMessage),
    /// A request ends.
    End { op: OpId, ended: RegisterOutcome },
}

/// The state of an object that is not durable yet.
#[derive(Debug)]
struct DirtyRegister {
    /// `None` = deleted.
    register: Option<Register>,
    ticket: Ticket,
}

/// What one ticket stands for.
#[derive(Debug, Default)]
pub(super) struct PendingBatch {
    ids: Vec<ObjectId>,
    pub on_durable: Vec<OnDurable>,
    /// The limits of the counter, of the versions and of the promises that it makes durable.
    pub limits: Option<(u64, u64, Ballot)>,
    /// Why the store has refused it, if so.
    refused: Option<String>,
}

/// What the store has refused to keep.
#[derive(Debug)]
pub(super) struct RefusedBatch {
    /// What has waited for it.
    pub on_durable: Vec<OnDurable>,
    /// The objects that are again as they were kept before, each with what was promised of it; `None` = it was deleted.
    pub objects: Vec<(ObjectId, Option<Ballot>)>,
    /// Whether the state of the shard was in it.
    pub had_state: bool,
    /// Why it was refused.
    pub reason: String,
}

#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    /// The tickets that are not durable, in order.
    outstanding: VecDeque<PendingBatch>,
    /// How many were before.
    done: u64,
    dirty: BTreeMap<ObjectId, DirtyRegister>,
    bytes: usize,
    /// What this step writes.
    staged: PendingBatch,
    last_with_state: Ticket,
}

impl PendingWrites {
    /// Returns the ticket of what this step writes.
    pub fn ticket(&self) -> Ticket {
        Ticket(self.done + self.outstanding.len() as u64 + 1)
    }

    /// Returns the ticket that a state of the shard was kept with last; 0 = none.
    pub fn last_with_state(&self) -> Ticket {
        self.last_with_state
    }

    /// Tells whether everything is durable.
    pub fn is_idle(&self) -> bool {
        self.outstanding.is_empty()
    }

    /// Tells whether this step writes an object.
    pub fn has_staged(&self) -> bool {
        !self.staged.ids.is_empty()
    }

    /// Returns how many objects are not durable, and the bytes of their values.
    pub fn dirty(&self) -> (usize, usize) {
        (self.dirty.len(), self.bytes)
    }

    /// Returns the newest state of an object and its ticket, if it is not durable yet.
    pub fn newest(&self, id: &ObjectId) -> Option<(Option<&Register>, Ticket)> {
        self.dirty.get(id).map(|dirty| (dirty.register.as_ref(), dirty.ticket))
    }

    /// Returns the ticket after which what is known of an object is durable; `None` = it is.
    pub fn pending(&self, id: &ObjectId) -> Option<Ticket> {
        self.dirty.get(id).map(|dirty| dirty.ticket)
    }

    /// Writes an object in this step; `None` deletes it.
    pub fn write(&mut self, id: &ObjectId, register: Option<Register>) -> Ticket {
        let ticket = self.ticket();
        self.bytes += len_bytes(register.as_ref());
        let before = self.dirty.insert(id.clone(), DirtyRegister { register, ticket });
        self.bytes -= before.as_ref().map_or(0, |before| len_bytes(before.register.as_ref()));
        if before.is_none_or(|before| before.ticket != ticket) {
            self.staged.ids.push(id.clone());
        }
        ticket
    }

    /// Gives `after` back if nothing has to be waited for.
    pub fn defer(&mut self, ticket: Option<Ticket>, after: OnDurable) -> Option<OnDurable> {
        let Some(index) = ticket.and_then(|ticket| ticket.0.checked_sub(self.done + 1)) else {
            return Some(after);
        };
        let batch = self.outstanding.get_mut(index as usize).unwrap_or(&mut self.staged);
        batch.on_durable.push(after);
        None
    }

    /// Ends a step: returns what it wants kept. `state` is the shard's, if it has changed.
    pub fn flush(&mut self, state: Option<ShardState>) -> Option<RegisterEffect> {
        if self.staged.ids.is_empty() && state.is_none() {
            return None;
        }
        let ticket = self.ticket();
        let mut batch = std::mem::take(&mut self.staged);
        if let Some(state) = &state {
            self.last_with_state = ticket;
            batch.limits = Some((state.counter_limit, state.version_limit, state.ceiling));
        }
        let register = |id: &ObjectId| self.dirty.get(id).and_then(|held| held.register.clone());
        let writes = batch.ids.iter().map(|id| (id.clone(), register(id))).collect();
        let end = |after: &OnDurable| match after {
            OnDurable::End { op, ended } => Some((*op, ended.clone())),
            OnDurable::Send { .. } | OnDurable::Reply(_) => None,
        };
        let ends = batch.on_durable.iter().filter_map(end).collect();
        self.outstanding.push_back(batch);
        Some(RegisterEffect::Persist { ticket, state, writes, ends })
    }

    /// Takes the next ticket, up to `ticket`, as durable.
    pub fn pop_persisted(&mut self, ticket: Ticket) -> Option<PendingBatch> {
        if self.done >= ticket.0 {
            return None;
        }
        let batch = self.outstanding.pop_front()?;
        self.done += 1;
        for id in &batch.ids {
            if self.dirty.get(id).is_some_and(|held| held.ticket == Ticket(self.done)) {
                let held = self.dirty.remove(id);
                self.bytes -= held.map_or(0, |held| len_bytes(held.register.as_ref()));
            }
        }
        Some(batch)
    }
}

impl PendingWrites {
    /// Notes that the store has refused a ticket. The answers to earlier ones may still come: until they have, what is durable in
    /// the end is not known.
    pub fn mark_refused(&mut self, ticket: Ticket, reason: &str) {
        let index = ticket.0.checked_sub(self.done + 1);
        if let Some(slot) = index.and_then(|index| self.outstanding.get_mut(index as usize)) {
            slot.refused = Some(reason.to_owned());
        }
    }

    /// Returns the next ticket that writes an object. What an earlier one was to write is in it.
    pub fn next_write_ticket(&self, id: &ObjectId) -> Option<Ticket> {
        self.dirty.get(id)?;
        let writes = |batch: &PendingBatch| batch.ids.contains(id);
        let index = self.outstanding.iter().position(writes).unwrap_or(self.outstanding.len());
        Some(Ticket(self.done + 1 + index as u64))
    }

    /// Takes back the next ticket if the store has refused it. What a later ticket writes again is not undone: it has all of it.
    pub fn pop_refused(&mut self) -> Option<RefusedBatch> {
        let next = self.outstanding.pop_front_if(|next| next.refused.is_some())?;
        self.done += 1;
        let mut objects = Vec::new();
        for id in next.ids {
            if self.dirty.get(&id).is_none_or(|held| held.ticket != Ticket(self.done)) {
                continue;
            }
            if let Some(DirtyRegister { register, .. }) = self.dirty.remove(&id) {
                self.bytes -= len_bytes(register.as_ref());
                objects.push((id, register.map(|register| register.promised)));
            }
        }
        let had_state = next.limits.is_some();
        let reason = next.refused.unwrap_or_default();
        Some(RefusedBatch { on_durable: next.on_durable, objects, had_state, reason })
    }
}

fn len_bytes(register: Option<&Register>) -> usize {
    register.map_or(0, |register| register.value.len_bytes())
}
