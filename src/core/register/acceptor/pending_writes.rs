//! Writes that are not durable yet: the newest state of each such object, and the actions that wait
//! for them.
//!
//! Invariant: an action that depends on a ticket runs only after that ticket and all earlier ones
//! are durable (rule 2).

use std::collections::{BTreeMap, VecDeque};

use crate::{
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    register::{
        Ballot, OpId, PaxosMessage, Register, RegisterChange, RegisterEffect, RegisterMessage,
        RegisterOutcome, ShardState,
    },
    state_machine::Ticket,
    trigger::ChosenTracking,
};

/// Maximum number of spare batches, and of the entries that one has room for.
const SPARE_MAX: usize = 16;
const SPARE_ENTRIES_MAX: usize = 4;

/// An action deferred until a ticket is durable.
#[derive(Debug)]
pub(in crate::register) enum OnDurable {
    /// Send a message to another node.
    Send { to: NodeId, message: RegisterMessage, trace: TraceContext },
    /// Deliver the local acceptor's response to this node's own round.
    Reply(PaxosMessage),
    /// Complete an operation.
    End { op: OpId, ended: RegisterOutcome },
    /// Report a sole replica's value to the change feed.
    Report(Box<RegisterChange>),
    /// Pass a chosen tracking to the dispatcher.
    Learn(ChosenTracking),
}

/// An object's state that is not durable yet.
#[derive(Debug)]
struct DirtyRegister {
    /// `None` = deleted.
    register: Option<Register>,
    ticket: Ticket,
}

/// The writes and deferred actions of one ticket.
#[derive(Debug, Default)]
pub(in crate::register) struct PendingBatch {
    ids: Vec<ObjectId>,
    pub on_durable: Vec<OnDurable>,
    /// The counter limit, version limit and promise ceiling that this batch persists.
    pub limits: Option<(u64, u64, Ballot)>,
    /// The reason, if the store refused the batch.
    refused: Option<String>,
}

/// A batch that the store refused.
#[derive(Debug)]
pub(in crate::register) struct RefusedBatch {
    /// The actions that waited for it.
    pub on_durable: Vec<OnDurable>,
    /// The objects that revert to their last persisted state, each with the promise in the refused
    /// write; `None` = the write was a deletion.
    pub objects: Vec<(ObjectId, Option<Ballot>)>,
    /// Whether the batch included the shard state.
    pub had_state: bool,
    pub reason: String,
}

#[derive(Debug, Default)]
pub(in crate::register) struct PendingWrites {
    /// The batches that are not durable yet, in ticket order.
    outstanding: VecDeque<PendingBatch>,
    /// Number of completed tickets.
    done: u64,
    dirty: BTreeMap<ObjectId, DirtyRegister>,
    bytes: usize,
    /// The batch of the current step.
    staged: PendingBatch,
    /// Emptied batches, whose buffers are used again.
    spare: Vec<PendingBatch>,
    last_with_state: Ticket,
}

impl PendingWrites {
    /// Returns the ticket of the current step's batch.
    pub fn ticket(&self) -> Ticket {
        Ticket(self.done + self.outstanding.len() as u64 + 1)
    }

    /// Returns the last ticket that included the shard state; 0 = none.
    pub fn last_with_state(&self) -> Ticket {
        self.last_with_state
    }

    /// Returns whether all issued batches have completed.
    pub fn is_idle(&self) -> bool {
        self.outstanding.is_empty()
    }

    /// Returns whether the current step writes an object.
    pub fn has_staged(&self) -> bool {
        !self.staged.ids.is_empty()
    }

    /// Returns the number of dirty objects and their value bytes.
    pub fn dirty(&self) -> (usize, usize) {
        (self.dirty.len(), self.bytes)
    }

    /// Returns the newest state of an object and its ticket, if it is not durable yet.
    pub fn newest(&self, id: &ObjectId) -> Option<(Option<&Register>, Ticket)> {
        self.dirty.get(id).map(|dirty| (dirty.register.as_ref(), dirty.ticket))
    }

    /// Returns an object's register, if that exists and is not durable yet.
    pub fn register(&self, id: &ObjectId) -> Option<&Register> {
        self.dirty.get(id)?.register.as_ref()
    }

    /// Returns the ticket that makes an object's state durable; `None` = it already is.
    pub fn pending(&self, id: &ObjectId) -> Option<Ticket> {
        self.dirty.get(id).map(|dirty| dirty.ticket)
    }

    /// Returns the reports that wait for a write.
    pub fn reports(&self) -> impl Iterator<Item = &RegisterChange> {
        let deferred = self.outstanding.iter().flat_map(|batch| &batch.on_durable);
        deferred.filter_map(|after| match after {
            OnDurable::Report(change) => Some(&**change),
            _ => None,
        })
    }

    /// Stages a register write in this step; `None` deletes the register.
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

    /// Defers `after` until `ticket` is durable. Returns it if it can run now.
    pub fn defer(&mut self, ticket: Option<Ticket>, after: OnDurable) -> Option<OnDurable> {
        let Some(index) = ticket.and_then(|ticket| ticket.0.checked_sub(self.done + 1)) else {
            return Some(after);
        };
        debug_assert!(index as usize <= self.outstanding.len(), "the ticket is not issued");
        let batch = self.outstanding.get_mut(index as usize).unwrap_or(&mut self.staged);
        batch.on_durable.push(after);
        None
    }

    /// Ends a step and returns its write batch, if any. `state` is the shard state, if it changed.
    pub fn flush(&mut self, state: Option<ShardState>) -> Option<RegisterEffect> {
        if self.staged.ids.is_empty() && state.is_none() {
            return None;
        }
        let ticket = self.ticket();
        let mut batch = std::mem::replace(&mut self.staged, self.spare.pop().unwrap_or_default());
        if let Some(state) = &state {
            self.last_with_state = ticket;
            batch.limits = Some((state.counter_limit, state.version_limit, state.ceiling));
        }
        let register = |id: &ObjectId| self.dirty.get(id).and_then(|held| held.register.clone());
        let writes = batch.ids.iter().map(|id| (id.clone(), register(id))).collect();
        self.outstanding.push_back(batch);
        Some(RegisterEffect::Persist { ticket, state, writes })
    }

    pub fn assert_flushed(&self) {
        debug_assert!(self.staged.ids.is_empty(), "a step hands all its writes to the store");
        debug_assert!(
            self.staged.on_durable.is_empty(),
            "an action waits only for an issued write"
        );
        debug_assert!(self.dirty.is_empty() || !self.is_idle(), "a dirty register has a write");
        debug_assert!(self.bytes == 0 || !self.dirty.is_empty(), "only dirty registers count");
        debug_assert!(self.last_with_state < self.ticket());
    }

    /// Pops the oldest outstanding batch as durable, unless `ticket` has already completed.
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

    /// Takes back a batch whose actions have run.
    pub fn recycle(&mut self, PendingBatch { mut ids, on_durable, .. }: PendingBatch) {
        let entries = ids.capacity().max(on_durable.capacity());
        if self.spare.len() < SPARE_MAX && entries <= SPARE_ENTRIES_MAX {
            ids.clear();
            self.spare.push(PendingBatch { ids, on_durable, ..PendingBatch::default() });
        }
    }

    /// Marks a ticket as refused. The rollback waits for the completions of earlier tickets,
    /// because the durable state is unknown until then.
    pub fn mark_refused(&mut self, ticket: Ticket, reason: &str) {
        let index = ticket.0.checked_sub(self.done + 1);
        if let Some(slot) = index.and_then(|index| self.outstanding.get_mut(index as usize)) {
            slot.refused = Some(reason.to_owned());
        }
    }

    /// Returns the next ticket that writes this object. That write subsumes earlier refused ones.
    pub fn next_write_ticket(&self, id: &ObjectId) -> Option<Ticket> {
        self.dirty.get(id)?;
        let writes = |batch: &PendingBatch| batch.ids.contains(id);
        let index = self.outstanding.iter().position(writes).unwrap_or(self.outstanding.len());
        Some(Ticket(self.done + 1 + index as u64))
    }

    /// Rolls back the oldest outstanding batch if the store refused it. Objects that a later ticket
    /// writes again are not rolled back: that write subsumes this one.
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
    register.map_or(0, |register| register.value.len_bytes() + register.lineage.intent_bytes())
}
