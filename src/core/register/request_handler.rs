//! Validates a request, passes it to the acceptor, and sends the response once that is durable.

use super::{
    Ballot, PaxosMessage, Registers, StepContext,
    acceptor::{ReplicaResponse, pending_writes::OnDurable},
    message::COUNTER_MAX,
    refused_values,
};
use crate::{
    model::{node_id::NodeId, trace::TraceContext},
    state_machine::Ticket,
};

/// Maximum lead of a peer's counter over the highest one known here. Real rounds never produce
/// more, and more could exhaust the counter space.
const COUNTER_LEAD_MAX: u64 = 1 << 48;

impl Registers {
    /// Serves a request from a member of this epoch, or from this node.
    pub(super) fn serve(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        body: PaxosMessage,
        trace: TraceContext,
    ) {
        let mut known = Ballot::NONE;
        let proposed_bytes = refused_values::proposed_bytes(&body);
        let response = match body {
            PaxosMessage::Prepare { id, ballot, held } => {
                known = held;
                self.acceptor.serve_prepare(step, id, ballot)
            }
            PaxosMessage::Accept { id, ballot, value, lineage } => {
                self.acceptor.serve_accept(step, id, ballot, (value, lineage))
            }
            PaxosMessage::AcceptDelta { id, ballot, base, delta } => {
                self.acceptor.serve_delta(step, id, ballot, base, |value, lineage| {
                    delta.apply(value, lineage, ballot)
                })
            }
            PaxosMessage::PrepareAccept { wants_promise, .. }
            | PaxosMessage::PrepareAcceptDelta { wants_promise, .. } => {
                let base_ticket =
                    wants_promise.then(|| self.acceptor.pending_writes().pending(body.object()));
                let response = self.acceptor.serve_combined(step, body);
                if let (Some(response), Some(base_ticket)) = (&response, base_ticket) {
                    self.confirm_base(step, (from, trace), &response.body, base_ticket);
                }
                response
            }
            PaxosMessage::Query { id, query } => self.acceptor.serve_query(step, id, query),
            PaxosMessage::Drop { id, ballot } => {
                self.acceptor.serve_drop(step, &id, ballot);
                None
            }
            PaxosMessage::Bulk { id, number, entries }
                if entries.iter().all(|entry| self.is_eligible(&entry.id)) =>
            {
                self.acceptor.serve_bulk(step, id, number, entries)
            }
            _ => None,
        };
        let Some(ReplicaResponse { body, ticket, may_begin_purge }) = response else { return };
        if may_begin_purge {
            self.observe_possible_purge(body.object());
        }
        self.track_response(step, proposed_bytes, &body);
        if let PaxosMessage::Promise { id, ballot, .. } = &body {
            self.warn_of_store_refusal(step, from, (id, *ballot), trace);
        }
        let after = if from == self.owner.node {
            OnDurable::Reply(body)
        } else {
            OnDurable::Send {
                to: from,
                message: self.message(self.elide_known_value(known, body)),
                trace,
            }
        };
        self.when_durable(ticket, after);
    }

    /// Sends the promise of a combined round ahead of its acceptance, as soon as the base is durable (rule 26).
    fn confirm_base(
        &mut self,
        step: StepContext<'_>,
        (to, trace): (NodeId, TraceContext),
        response: &PaxosMessage,
        base_ticket: Option<Ticket>,
    ) {
        if let PaxosMessage::Accepted { ref id, ballot } = *response
            && self.acceptor.promises().is_durable(ballot)
            && step.env.store_refusal().is_none()
        {
            let (floor, now) = (self.acceptor.floor(), step.now.wall);
            let message =
                self.message(PaxosMessage::PromiseSameValue { id: id.clone(), ballot, floor, now });
            self.when_durable(base_ticket, OnDurable::Send { to, message, trace });
        }
    }

    /// Records this replica's response to a request, which has proposed a value of `bytes` or none.
    fn track_response(
        &mut self,
        step: StepContext<'_>,
        bytes: Option<usize>,
        response: &PaxosMessage,
    ) {
        let now = step.now.monotonic;
        match *response {
            PaxosMessage::Accepted { ref id, ballot } => {
                self.refused_values.on_accepted(&mut self.timers, id, ballot)
            }
            PaxosMessage::Promise { ref id, .. } => {
                self.refused_values.postpone(&mut self.timers, now, id)
            }
            PaxosMessage::Conflict { ref id, ballot, .. }
            | PaxosMessage::MissingBase { ref id, ballot } => {
                self.refused_values.postpone(&mut self.timers, now, id);
                let Some(bytes) = bytes else { return };
                let held = self.acceptor.register(step, id).ok().flatten().unwrap_or_default();
                if held.accepted < ballot {
                    let value_bytes = bytes.max(held.value.len_bytes()) as u64;
                    self.refused_values.record(&mut self.timers, now, id, ballot, value_bytes);
                }
            }
            _ => {}
        }
    }

    /// Validates a request from another member.
    pub(super) fn is_valid_request(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        epoch: u64,
        body: &PaxosMessage,
    ) -> bool {
        let id = match body {
            PaxosMessage::Prepare { id, .. }
            | PaxosMessage::Accept { id, .. }
            | PaxosMessage::PrepareAccept { id, .. }
            | PaxosMessage::AcceptDelta { id, .. }
            | PaxosMessage::PrepareAcceptDelta { id, .. }
            | PaxosMessage::Query { id, .. }
            | PaxosMessage::Drop { id, .. } => id,
            _ => return true,
        };
        if !self.acceptor.is_replica_of(id) {
            return false;
        }
        let ballot = match body {
            PaxosMessage::Prepare { ballot, .. } | PaxosMessage::Drop { ballot, .. } => *ballot,
            PaxosMessage::PrepareAccept { ballot, base, .. }
            | PaxosMessage::PrepareAcceptDelta { ballot, base, .. }
                if base >= ballot =>
            {
                return false;
            }
            PaxosMessage::Accept { id, ballot, value, lineage }
            | PaxosMessage::PrepareAccept { id, ballot, value, lineage, .. }
                if value.is_valid_for(id) && !value.is_damaged() && lineage.is_valid(epoch) =>
            {
                *ballot
            }
            PaxosMessage::Accept { .. } | PaxosMessage::PrepareAccept { .. } => return false,
            // `PaxosMessage::is_intact` has checked these.
            PaxosMessage::AcceptDelta { ballot, .. }
            | PaxosMessage::PrepareAcceptDelta { ballot, .. } => *ballot,
            _ => return true,
        };
        let faults = self.options.faults();
        let is_of_epoch =
            ballot.epoch == epoch || faults.ballot_without_epoch || faults.piggyback_across_epochs;
        if !is_of_epoch || ballot.node != from.tag() {
            return false;
        }
        self.is_plausible_counter(ballot.counter) || {
            let held = self.acceptor.register(step, id);
            let promised =
                held.map_or(Ballot::NONE, |held| self.acceptor.promised(id, held.as_ref()));
            promised.epoch == ballot.epoch
                && ballot.counter <= promised.counter.saturating_add(COUNTER_LEAD_MAX)
                && ballot.counter < COUNTER_MAX
        }
    }

    /// Returns whether real rounds could have reached this counter.
    pub(super) fn is_plausible_counter(&self, counter: u64) -> bool {
        counter < COUNTER_MAX && counter <= self.counters.counter().saturating_add(COUNTER_LEAD_MAX)
    }
}
