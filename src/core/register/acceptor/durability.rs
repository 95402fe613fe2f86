//! The way of the acceptor's writes to the store: staged in a step, flushed at its end, and then durable or refused.

use super::{
    Acceptor,
    pending_writes::{OnDurable, PendingBatch, PendingWrites, RefusedBatch},
    promises,
};
use crate::{
    register::{Ballot, RegisterEffect, ShardState, proposer::counters::ReservedCounters},
    state_machine::Ticket,
};

impl Acceptor {
    pub fn pending_writes(&self) -> &PendingWrites {
        &self.pending_writes
    }

    /// Returns whether this step has anything to persist.
    pub fn has_staged(&self) -> bool {
        self.is_state_dirty || self.pending_writes.has_staged()
    }

    /// Reserves the counters and versions in use. Returns the ticket that must be durable before
    /// they are sent.
    pub fn reserve(&mut self, counters: &ReservedCounters) -> Option<Ticket> {
        let state = self.state.as_mut()?;
        if self.faults.get().volatile_counter {
            return None;
        }
        let (is_changed, is_uncovered) = counters.reserve(state);
        self.is_state_dirty |= is_changed || (is_uncovered && self.is_state_refused);
        let ticket = if self.is_state_dirty {
            self.pending_writes.ticket()
        } else {
            self.pending_writes.last_with_state()
        };
        is_uncovered.then_some(ticket)
    }

    /// Defers `after` until `ticket` is durable. Returns it if it can run now.
    pub fn defer(&mut self, ticket: Option<Ticket>, after: OnDurable) -> Option<OnDurable> {
        let ticket = ticket.filter(|_| !self.faults.get().reply_before_durable);
        self.pending_writes.defer(ticket, after)
    }

    /// Ends a step, and returns its writes.
    pub fn flush(&mut self) -> Option<RegisterEffect> {
        self.is_state_dirty |= self.is_state_refused && self.pending_writes.has_staged();
        let dirty_state = self.state.as_ref().filter(|_| self.is_state_dirty);
        let mut dirty_state = dirty_state.cloned();
        if let Some(state) = dirty_state.as_mut().filter(|_| self.faults.get().volatile_floor) {
            state.floor = Ballot::NONE;
        }
        self.is_state_refused &= !self.is_state_dirty;
        self.is_state_dirty = false;
        let persist = self.pending_writes.flush(dirty_state);
        self.pending_writes.assert_flushed();
        persist
    }

    /// Returns the next batch that `ticket` has made durable. The caller runs its actions and [recycles](Self::recycle) it.
    pub fn pop_persisted(
        &mut self,
        ticket: Ticket,
        counters: &mut ReservedCounters,
    ) -> Option<PendingBatch> {
        let batch = self.pending_writes.pop_persisted(ticket)?;
        if let Some((counter_limit, version_limit, ceiling)) = batch.limits {
            counters.on_persisted((counter_limit, version_limit));
            self.promises.on_persisted(ceiling);
        }
        Some(batch)
    }

    pub fn recycle(&mut self, batch: PendingBatch) {
        self.pending_writes.recycle(batch);
    }

    pub fn on_refused(&mut self, ticket: Ticket, reason: &str) {
        self.pending_writes.mark_refused(ticket, reason);
    }

    /// Rolls back the next refused batch whose predecessors have completed.
    pub fn pop_refused(&mut self) -> Option<RefusedBatch> {
        let refused = self.pending_writes.pop_refused()?;
        self.is_state_refused |= refused.had_state;
        // Earlier responses may already have promised this much, without a write.
        for (id, promised) in &refused.objects {
            if !self.faults.get().undone_promise_is_lost {
                self.promises.hold(id, promised.unwrap_or(self.floor()));
            }
        }
        Some(refused)
    }

    /// Takes the state of the next configuration, with a ceiling above `counter`. Returns the effect that persists it, which
    /// replaces any change that is unwritten or was refused.
    pub fn install(&mut self, mut state: ShardState, counter: u64) -> RegisterEffect {
        debug_assert!(self.pending_writes.is_idle(), "no write spans two configurations");
        let epoch = state.configuration.epoch;
        state.ceiling = promises::ceiling_above(state.ceiling, Ballot { epoch, counter, node: 0 });
        self.is_state_dirty = false;
        self.is_state_refused = false;
        self.state = Some(state.clone());
        RegisterEffect::InstallConfiguration { state }
    }

    /// Records that the installed state is durable.
    pub fn on_installed(&mut self, counters: &mut ReservedCounters) {
        let Some(state) = &self.state else { return };
        counters.on_persisted((state.counter_limit, state.version_limit));
        self.promises.on_persisted(state.ceiling);
        self.promises.enter_epoch();
    }
}
