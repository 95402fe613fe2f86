//! Full or failing stores: rolls back writes that the local store refused, and handles declines
//! from other replicas (rule 4).
//!
//! Invariant: an operation is reported as not applied only if no replica has accepted its value and
//! none ever can.

use super::acceptor::pending_writes::{OnDurable, RefusedBatch};
use crate::{
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    register::{
        Ballot, Declined, PaxosMessage, RegisterOutcome, Registers, ReplicaMask, StepContext,
        message::REASON_BYTES_MAX,
        proposer::round::{PrepareTally, Query, Round, RoundPhase, RoundTask},
    },
};

impl Registers {
    /// Rolls back refused batches whose predecessors have completed. Their objects revert, and the
    /// responses that depended on them are withheld.
    pub(super) fn undo_refused(&mut self, step: StepContext<'_>) {
        while let Some(RefusedBatch { on_durable, reason, .. }) = self.acceptor.pop_refused() {
            for on_durable in on_durable {
                self.undo(step, on_durable, &reason);
            }
        }
    }

    fn undo(&mut self, step: StepContext<'_>, after: OnDurable, reason: &str) {
        match after {
            OnDurable::End { op, ended } => {
                let Some(waiter) = self.operations.get(op) else { return };
                let id = waiter.id.clone();
                if let Some(later) = self.acceptor.pending_writes().next_write_ticket(&id) {
                    self.end_after(Some(later), op, ended);
                } else if matches!(ended, RegisterOutcome::Read(_)) {
                    self.queues.open(&id).readers.push(op);
                    self.queues.wake(id);
                } else {
                    self.end(op, RegisterOutcome::Declined { reason: reason.to_owned() });
                }
            }
            OnDurable::Report(change) => {
                if let later @ Some(_) =
                    self.acceptor.pending_writes().next_write_ticket(&change.id)
                {
                    self.when_durable(later, OnDurable::Report(change));
                }
            }
            OnDurable::Learn(_) => {}
            OnDurable::Reply(body) => {
                self.undo_response(step, self.owner.node, body, TraceContext::default(), reason);
            }
            OnDurable::Send { to, message, .. } if message.body.request_bytes().is_some() => {
                self.on_unsent(step, to, message.body, reason);
            }
            OnDurable::Send { to, message, trace } => {
                self.undo_response(step, to, message.body, trace, reason);
            }
        }
    }

    fn undo_response(
        &mut self,
        step: StepContext<'_>,
        to: NodeId,
        body: PaxosMessage,
        trace: TraceContext,
        reason: &str,
    ) {
        if matches!(body, PaxosMessage::BulkResponse { .. }) {
            // It reports many objects. Its request is sent again.
            return;
        }
        let is_local = to == self.owner.node;
        let later = self.acceptor.pending_writes().next_write_ticket(body.object());
        if later.is_some() {
            // The later write subsumes the refused one.
            let after = if is_local {
                OnDurable::Reply(body)
            } else {
                OnDurable::Send { to, message: self.message(body), trace }
            };
            return self.when_durable(later, after);
        }
        let (id, ballot, what) = match body {
            PaxosMessage::Promise { id, ballot, .. } => (id, ballot, Declined::Promise),
            PaxosMessage::Accepted { id, ballot } => {
                // A duplicate of the request may be in flight, and must never be accepted after a
                // decline. The promise is only in memory, so it survives a restart only below the
                // durable ceiling.
                let is_final = self.options.faults().declined_is_not_final
                    || self.acceptor.promises().is_durable(ballot.piggyback());
                if !is_final && !is_local {
                    return;
                }
                (id, ballot, Declined::Value)
            }
            PaxosMessage::Reading { id, query, .. } | PaxosMessage::NotHome { id, query, .. } => {
                return self.serve(step, to, PaxosMessage::Query { id, query }, trace);
            }
            _ => return,
        };
        self.send_declined(to, (id, ballot, what), reason, trace);
    }

    fn send_declined(
        &mut self,
        to: NodeId,
        (id, ballot, what): (ObjectId, Ballot, Declined),
        reason: &str,
        trace: TraceContext,
    ) {
        let end = reason.floor_char_boundary(REASON_BYTES_MAX);
        let reason = reason.get(..end).unwrap_or_default().to_owned();
        let body = PaxosMessage::Declined { id, ballot, what, reason };
        if to == self.owner.node {
            self.output.respond_locally(body);
        } else {
            self.send(to, body, trace);
        }
    }

    /// Warns the proposer, ahead of a promise, of the writes that the store would refuse, so that
    /// it avoids a futile proposal.
    pub(super) fn warn_of_store_refusal(
        &mut self,
        step: StepContext<'_>,
        to: NodeId,
        (id, ballot): (&ObjectId, Ballot),
        trace: TraceContext,
    ) {
        if let Some((what, reason)) = step.env.store_refusal() {
            self.send_declined(to, (id.clone(), ballot, what), &reason, trace);
        }
    }

    /// Handles a local request that was never sent, because the write that it depended on was
    /// refused.
    fn on_unsent(&mut self, step: StepContext<'_>, to: NodeId, body: PaxosMessage, reason: &str) {
        match body {
            PaxosMessage::Prepare { id, ballot, .. } => {
                self.on_declined(step, to, &id, (ballot, Declined::Promise), reason.to_owned());
            }
            PaxosMessage::Accept { id, ballot, .. }
            | PaxosMessage::PrepareAccept { id, ballot, .. }
            | PaxosMessage::AcceptDelta { id, ballot, .. }
            | PaxosMessage::PrepareAcceptDelta { id, ballot, .. } => {
                let round = self.queues.round(&id);
                // After a resend, or once a combined round is confirmed, an earlier copy may have gone out.
                let is_first = |round: &Round| {
                    round.resends == 0 && round.combined.is_some() == round.withheld().is_some()
                };
                if round.is_some_and(is_first) {
                    self.on_declined(step, to, &id, (ballot, Declined::Value), reason.to_owned());
                }
            }
            PaxosMessage::Query { id, query: number } => {
                let is_it = |query: &Query| query.number == number;
                let Some(query) = self.queues.take_query_if(&mut self.timers, &id, is_it) else {
                    return;
                };
                self.end_each(
                    query.readers,
                    &RegisterOutcome::Declined { reason: reason.to_owned() },
                );
                self.queues.wake(id);
            }
            _ => {}
        }
    }

    /// Handles a decline from a replica.
    pub(super) fn on_declined(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        id: &ObjectId,
        (ballot, what): (Ballot, Declined),
        reason: String,
    ) {
        if reason.len() > REASON_BYTES_MAX {
            self.counts.dropped += 1;
            return;
        }
        self.recent_rounds.on_declined(step.now.monotonic, from);
        let Some((mut round, index)) = self.queues.take_matching_round(id, from, ballot) else {
            return;
        };
        round.decline_reason = reason;
        let all = round.set.all();
        let is_over = match &mut round.phase {
            RoundPhase::Parked => false,
            RoundPhase::Prepare(found) => {
                match what {
                    Declined::Objects => found.no_objects = found.no_objects.with(index),
                    Declined::Writes => found.no_writes = found.no_writes.with(index),
                    Declined::Promise if !found.promised.contains(index) => {
                        found.declined = found.declined.with(index);
                    }
                    Declined::Promise | Declined::Value => {}
                }
                !round.set.is_read_quorum(all.without(found.declined))
            }
            RoundPhase::Accept { accepted, refused, declined, .. } => {
                if what == Declined::Value && !accepted.contains(index) {
                    *declined = declined.with(index);
                }
                !round.set.is_write_quorum(all.without(*declined).without(*refused))
            }
        };
        if !is_over {
            self.put_round(id, round);
        } else if self.has_no_effect(&round) {
            self.decline(id, round);
        } else if round.may_have_no_effect() {
            self.put_round(id, round);
        } else {
            self.back_off(step, id, round);
        }
    }

    /// Returns whether a round without a quorum is known to have had no effect.
    fn has_no_effect(&self, round: &Round) -> bool {
        let is_first = round.proposals.iter().all(|proposal| proposal.ballot == round.ballot);
        match (&round.task, &round.phase) {
            // A rescan retries until it succeeds.
            (RoundTask::Rescan, _) => false,
            (RoundTask::Identity, _) => true,
            (_, RoundPhase::Accept { accepted, declined, .. }) => {
                let declined = declined.union(round.withheld().unwrap_or_default());
                let are_all = round.set.has_all(declined) || self.options.faults().declined_by_some;
                is_first && accepted.is_empty() && are_all
            }
            (_, RoundPhase::Prepare(_) | RoundPhase::Parked) => round.proposals.is_empty(),
        }
    }

    /// Ends a round as declined: no quorum of stores takes its write, and it had no effect.
    pub(super) fn decline(&mut self, id: &ObjectId, mut round: Box<Round>) {
        if matches!(round.task, RoundTask::Changes(_)) {
            // Reads need no write, so they pass to the next round.
            self.queues.defer_reads(id, &mut round.readers);
        }
        self.cancel_timer(id, &round);
        let ended = RegisterOutcome::Declined { reason: std::mem::take(&mut round.decline_reason) };
        let readers = std::mem::take(&mut round.readers);
        self.end_each(round.ops().into_iter().chain(readers), &ended);
        self.queues.wake(id.clone());
    }

    /// Returns whether a member's store is not known to refuse writes.
    pub(super) fn is_writable(&self, step: StepContext<'_>, node: NodeId) -> bool {
        if node == self.owner.node {
            return step.env.store_refusal().is_none();
        }
        !self.recent_rounds.has_declined(step.now.monotonic, node)
    }
}

impl PrepareTally {
    fn unwritable_any(&self) -> ReplicaMask {
        self.no_objects.union(self.no_writes)
    }

    /// Returns whether any replica has warned that its store refuses writes.
    pub fn has_unwritable(&self) -> bool {
        !self.unwritable_any().is_empty()
    }
}

impl Round {
    /// Returns whether phase 1, although it has a quorum, waits for more promises until its next
    /// resend, because too many of the responders' stores refuse writes. If it proposed and the others
    /// declined, the outcome would be unknown.
    pub(super) fn waits_for_writable(&self) -> bool {
        let RoundPhase::Prepare(found) = &self.phase else { return false };
        let writable = found.promised.without(found.unwritable_any());
        found.has_unwritable()
            && !self.set.is_write_quorum(writable)
            && !self.set.has_all(found.promised.union(found.declined).union(found.refused))
    }

    /// Returns whether the outstanding responses could still show that the round had no effect.
    fn may_have_no_effect(&self) -> bool {
        let RoundPhase::Accept { accepted, refused, declined, .. } = &self.phase else {
            return false;
        };
        let withheld = self.withheld().unwrap_or_default();
        accepted.is_empty() && !self.set.has_all(declined.union(*refused).union(withheld))
    }

    /// Returns the replicas that declined the promise or the value.
    pub fn declined(&self) -> ReplicaMask {
        match &self.phase {
            RoundPhase::Parked => ReplicaMask::default(),
            RoundPhase::Prepare(found) => found.declined,
            RoundPhase::Accept { declined, .. } => *declined,
        }
    }
}
