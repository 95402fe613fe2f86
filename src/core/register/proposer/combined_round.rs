//! Combined rounds (rule 26): where two replicas are a quorum, a replica sends its own promise with
//! its proposal, and each receiver completes phase 1 by itself.
//!
//! Invariant: the proposer neither accepts the value nor sends a plain accept until a receiver has
//! confirmed the base.

use super::round::{Round, RoundPhase, RoundTask};
use crate::{
    model::object::ObjectId,
    register::{
        Ballot, Lineage, PaxosMessage, Register, Registers, ReplicaMask, StepContext,
        change_function::TaskTime, delta::base::Base,
    },
};

/// The state of a round's attempt that has combined both phases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::register) struct CombinedAttempt {
    /// The accepted ballot of the local register, from which the proposal derives.
    base: Ballot,
    /// The local replica.
    local: ReplicaMask,
    /// Whether a receiver has confirmed the base.
    is_prepared: bool,
}

impl Round {
    /// Returns the local replica while it must not be sent the proposal.
    pub(in crate::register) fn withheld(&self) -> Option<ReplicaMask> {
        self.combined.filter(|it| !it.is_prepared).map(|it| it.local)
    }

    /// Returns whether the local replica is still writing the value. It starts last, and a fast read
    /// that follows the response should find the value.
    pub(super) fn waits_for_local(&self) -> bool {
        let (accepted, refused) = self.responses();
        let responded = accepted.union(refused).union(self.declined());
        self.combined.is_some_and(|it| !it.local.without(responded).is_empty())
    }
}

impl Registers {
    /// Starts a combined round if that is possible, and otherwise phase 1.
    pub(super) fn combine_or_prepare(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        mut round: Box<Round>,
    ) {
        let Some((local, held)) = self.combinable_register(step, id, &round) else {
            return self.prepare(step, id, round);
        };
        let Register { promised, accepted: base, value, mut lineage } = held;
        let time = TaskTime::local(step);
        let mut evaluation =
            self.change_function().evaluate((step, time), id, &round.task, (&value, &lineage));
        // A refusal needs no write, and a move should not send its value (rule 24).
        let changed = evaluation.value.take().filter(|it| it.version() != value.version());
        let proposal = changed.and_then(|it| Some((it, self.promise_own_ballot(id, promised)?)));
        let Some((changed, ballot)) = proposal else { return self.prepare(step, id, round) };
        self.counts.prepares += 1;
        self.counts.combined += 1;
        round.ballot = ballot;
        round.prior = self.prior_state(id, &value);
        round.base = value.object().is_some().then(|| Base {
            ballot: base,
            value,
            lineage: lineage.clone(),
        });
        round.started_at = step.now.monotonic;
        round.combined = Some(CombinedAttempt { base, local, is_prepared: false });
        round.is_unpurged = true;
        let results = std::mem::take(&mut evaluation.results);
        round.record_effect(&mut lineage);
        evaluation.record_in(&mut lineage, &changed);
        self.accept(step, id, round, (changed, lineage), results, true);
    }

    /// Returns the local replica and its durable register, if a round may build on that alone.
    fn combinable_register(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        round: &Round,
    ) -> Option<(ReplicaMask, Register)> {
        let local = ReplicaMask::default().with(round.set.index_of(self.owner.node)?);
        let is_pair_a_quorum = !self.acceptor.is_joint() && round.set.all().count() <= 3;
        // A proposal that fails has an unknown outcome, so it is made only if it should succeed.
        let is_combinable = matches!(round.task, RoundTask::Changes(_) | RoundTask::Merge(..))
            && (is_pair_a_quorum || self.options.faults().combines_any_size)
            && self.recent_rounds.may_combine(step.now.monotonic)
            && self.acceptor.pending_writes().pending(id).is_none()
            && self.acceptor.promises().held(id) == Ballot::NONE
            && round.set.has_all(self.available_replicas(step, &round.set));
        if !is_combinable {
            return None;
        }
        let held = self.acceptor.register(step, id).ok()?;
        let promised = self.acceptor.promised(id, held.as_ref());
        let mut held = Register { promised, ..held.unwrap_or_default() };
        if held.accepted == Ballot::NONE {
            // This replica has taken part in every purge of the epoch, so its floor covers them.
            held.lineage = Lineage::begin(self.epoch()?, self.acceptor.floor());
        }
        // Objects stored without a register all share one ballot, which identifies no value.
        let is_usable = (held.accepted == Ballot::NONE || held.accepted.epoch > 0)
            && held.value.is_readable()
            && !self.needs_quorum_clocks(step, &round.task, &held.value);
        is_usable.then_some((local, held))
    }

    /// Promises a new ballot at the local replica; `None` if that would need a write.
    fn promise_own_ballot(&mut self, id: &ObjectId, promised: Ballot) -> Option<Ballot> {
        let ballot = self.ballot_above(promised).filter(|ballot| *ballot > promised)?;
        let is_skipped = self.options.faults().combines_without_promise;
        (is_skipped || self.acceptor.try_promise(id, ballot)).then_some(ballot)
    }

    /// Sends the proposal of a combined round to the other replicas.
    pub(super) fn send_combined(&mut self, step: StepContext<'_>, id: &ObjectId, round: &Round) {
        let (Some(attempt), RoundPhase::Accept { value, lineage, .. }) =
            (round.combined, &round.phase)
        else {
            return;
        };
        let ballot = round.ballot;
        let base = attempt.base;
        let wants_promise = matches!(round.task, RoundTask::Changes(_));
        let body = match self.value_delta(round) {
            Some(delta) => PaxosMessage::PrepareAcceptDelta {
                id: id.clone(),
                ballot,
                base,
                delta,
                wants_promise,
            },
            None => PaxosMessage::PrepareAccept {
                id: id.clone(),
                ballot,
                base,
                value: value.clone(),
                lineage: lineage.clone(),
                wants_promise,
            },
        };
        self.send_to_replicas(step, &round.set, &body, attempt.local, round.trace);
        if self.options.faults().combined_accepts_first {
            self.send_plain_accept(step, id, round, attempt.local);
        }
    }

    /// Continues a combined round as an ordinary phase 2, because a receiver has confirmed its base.
    pub(in crate::register) fn on_base_confirmed(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        round: &mut Round,
    ) {
        let Some(attempt) = round.combined.as_mut().filter(|it| !it.is_prepared) else { return };
        attempt.is_prepared = true;
        let RoundPhase::Accept { refused, .. } = &mut round.phase else { return };
        let to = attempt.local.union(std::mem::take(refused));
        self.send_plain_accept(step, id, round, to);
    }

    fn send_plain_accept(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        round: &Round,
        to: ReplicaMask,
    ) {
        if let Some(body) = round.accept_request(id) {
            let except = round.set.all().without(to);
            self.send_to_replicas(step, &round.set, &body, except, round.trace);
        }
    }

    /// Handles a replica that has another value than the base. If all have, phase 1 finds the newest.
    pub(in crate::register) fn on_base_refused(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        (mut round, index): (Box<Round>, u32),
    ) {
        if let RoundPhase::Accept { refused, declined, .. } = &mut round.phase {
            *refused = refused.with(index);
            if !round.set.is_write_quorum(round.set.all().without(refused.union(*declined))) {
                return self.prepare(step, id, round);
            }
        }
        self.put_round(id, round);
    }

    /// Handles the timer of a combined round whose base is not confirmed. It is never resent: a
    /// replica that has accepted it no longer knows what it had before.
    pub(super) fn on_unprepared_due(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        mut round: Box<Round>,
    ) {
        if round.resends > 0 || !round.responses().1.union(round.declined()).is_empty() {
            return self.prepare(step, id, round);
        }
        round.resends += 1;
        round.due = self.resend_at(step, round.resends);
        self.put_round(id, round);
    }

    /// Returns whether, in the installed configuration, an object's lineage can end only by a purge in
    /// which this node takes part.
    pub(in crate::register) fn sees_purges(&self, id: &ObjectId) -> bool {
        let set = self.acceptor.replica_set(id);
        set.index_of(self.owner.node).is_some() && !set.is_forced()
    }

    /// Records that the local replica has just accepted a value without an object.
    pub(in crate::register) fn observe_possible_purge(&mut self, id: &ObjectId) {
        if !self.options.faults().combined_ignores_purge
            && let Some(round) = self.queues.get_mut(id).and_then(|queue| queue.round.as_mut())
            && let Some(Register { lineage, .. }) = self.acceptor.pending_writes().register(id)
        {
            round.is_unpurged &=
                lineage.is_complete() && !round.proposals.iter().any(|it| lineage.has(it.ballot));
        }
    }
}
