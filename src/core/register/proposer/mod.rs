//! The proposer: runs this node's rounds, one at a time per object (rules 5 to 7, 10 and 11).

pub(super) mod combined_round;
mod completion;
pub(super) mod counters;
pub(super) mod feed;
mod last_written;
pub(super) mod learner;
pub(super) mod operations;
pub(super) mod proposal_choice;
pub(super) mod queues;
pub(super) mod quorum_read;
pub(super) mod recent_rounds;
mod restart;
pub(super) mod round;
pub(super) mod sole_replica;
mod thrifty;

use self::round::{
    Outcomes, PrepareTally, PromiseReport, Proposal, ReadResponse, Round, RoundPhase, RoundTask,
};
use super::{
    Ballot, Lineage, OpId, PaxosMessage, RegisterOutcome, Registers, StepContext, Value,
    acceptor::{pending_writes::OnDurable, requests::is_future_version},
    change_function::TaskTime,
    delta::base::Base,
    message::COUNTER_MAX,
    placement::{ReplicaMask, ReplicaSet},
    timers::Timer,
};
use crate::{
    model::{
        backoff, change::Change, node_id::NodeId, object::ObjectId, time::MonotonicUs,
        trace::TraceContext,
    },
    trigger::TriggerStep,
};

/// Maximum number of resends under one ballot before the round restarts, or a cleanup is given up.
const RESENDS_MAX: u32 = 8;
/// Maximum number of proposals per round. After that its outcome is unknown.
const PROPOSALS_MAX: usize = 64;
/// The most counters that a retry skips. It exceeds the rounds of a shard within the longest backoff.
const BALLOT_LEAD_MAX: u64 = 1 << 18;

impl Registers {
    pub(super) fn put_round(&mut self, id: &ObjectId, mut round: Box<Round>) {
        if round.timer_at != Some(round.due) {
            self.cancel_timer(id, &round);
            round.timer_at = Some(round.due);
            self.timers.set(round.due, Timer::Round(id.clone()));
        }
        self.queues.put_round(id, round);
    }

    pub(super) fn cancel_timer(&mut self, id: &ObjectId, round: &Round) {
        if let Some(timed) = round.timer_at {
            self.timers.cancel(timed, Timer::Round(id.clone()));
        }
    }

    /// Starts whatever queued work of an object can start.
    pub(super) fn advance(&mut self, step: StepContext<'_>, id: &ObjectId) {
        self.report_abandoned(id);
        let Some(queue) = self.queues.get(id) else { return };
        if queue.is_idle() {
            self.queues.remove_idle(id);
            return;
        }
        if !self.reconfiguration.is_open() || !self.is_eligible(id) {
            return;
        }
        let is_next = !(queue.tasks.is_empty() && queue.round_readers.is_empty());
        let is_asking = queue.query.is_none() && !queue.readers.is_empty();
        if queue.round.is_some() {
            if is_next {
                self.preempt(step, id);
            }
        } else if is_next || is_asking {
            let set = self.acceptor.replica_set(id);
            if set.is_sole_replica(self.owner.node) {
                return self.serve_as_sole_replica(step, id);
            }
            if is_next {
                self.begin_next(step, id, set);
            }
        }
        if is_asking {
            let set = self.acceptor.replica_set(id);
            self.begin_query(step, id, set);
        }
    }

    /// Makes way for a queued operation. A repair or rescan stops waiting for lagging replicas, and
    /// a tombstone purge is abandoned until later.
    fn preempt(&mut self, step: StepContext<'_>, id: &ObjectId) {
        let may_preempt =
            |round: &Round| round.needs_all_replicas() || matches!(round.task, RoundTask::Rescan);
        let Some(round) = self.queues.take_round_if(id, may_preempt) else { return };
        let (responded, _) = round.responses();
        match (&round.task, &round.phase) {
            (RoundTask::PurgeTombstone(_), _) => {
                self.yield_round(id, round, &RegisterOutcome::Busy)
            }
            (_, RoundPhase::Prepare(found)) if self.has_quorum(found, &round.set, round.ballot) => {
                self.finish_prepare(step, id, round);
            }
            (_, RoundPhase::Accept { .. }) if round.set.is_write_quorum(responded) => {
                self.finish_accept(step, id, round);
            }
            _ => self.put_round(id, round),
        }
    }

    fn begin_next(&mut self, step: StepContext<'_>, id: &ObjectId, set: ReplicaSet) {
        let (count_max, bytes_max) = (self.options.batch_max, self.options.batch_bytes_max);
        let Some(queue) = self.queues.get_mut(id) else { return };
        let next = queue.next_task(count_max, bytes_max);
        let (task, ops) = next.unwrap_or((RoundTask::Identity, Vec::new()));
        let is_joint = self.acceptor.is_joint();
        let is_purge = matches!(task, RoundTask::PurgeTombstone(_));
        if is_purge && (is_joint || self.queues.has_waiting_ops(id)) {
            self.queues.wake(id.clone());
            return self.end_each(ops, &RegisterOutcome::Busy);
        }
        let queue = self.queues.open(id);
        let mut round = Box::new(Round::new(task, ops, set));
        round.readers = std::mem::take(&mut queue.round_readers);
        if matches!(round.task, RoundTask::Identity) {
            round.tries = std::mem::take(&mut queue.read_conflicts);
        }
        let first = round.ops().first().or(round.readers.first()).copied();
        round.trace = self.operations.trace_of(first.as_ref());
        self.begin(step, id, round);
    }

    /// Starts a round. It skips phase 1 if the last accept piggybacked a promise (rule 11).
    fn begin(&mut self, step: StepContext<'_>, id: &ObjectId, mut round: Box<Round>) {
        let (last_written, own) = match &round.task {
            RoundTask::Rescan => (None, None),
            // Phase 1 can serve a query without a write.
            RoundTask::ChangeOwnership(_, step) if step.is_query() => (None, None),
            RoundTask::Trigger(_, TriggerStep::Evaluate | TriggerStep::Read) => (None, None),
            _ => (self.recent_rounds.take_last_written(id), self.own_record(step, id, &round)),
        };
        // Do not propose if the promise is superseded or no quorum is reachable: without a
        // proposal, a failure has a known outcome. Only a replica sees other proposers' rounds.
        let is_prepared = own.is_some() || self.options.faults().piggyback_across_epochs;
        round.base = own.or(last_written);
        let Some(Base { ballot, value, mut lineage }) = round.base.clone().filter(|_| is_prepared)
        else {
            return self.combine_or_prepare(step, id, round);
        };
        if self.needs_quorum_clocks(step, &round.task, &value)
            || !round.set.is_write_quorum(self.available_replicas(step, &round.set))
        {
            return self.prepare(step, id, round);
        }
        self.counts.piggybacks += 1;
        round.ballot = ballot.piggyback();
        round.prior = self.prior_state(id, &value);
        round.started_at = step.now.monotonic;
        if self.acceptor.rules().is_purge_skipped(step, &round.task, (&value, &lineage)) {
            return self.complete(step, id, round, (&value, &lineage), Outcomes::new());
        }
        let time = TaskTime::local(step);
        let mut evaluation =
            self.change_function().evaluate((step, time), id, &round.task, (&value, &lineage));
        let results = std::mem::take(&mut evaluation.results);
        match evaluation.value.take() {
            None => self.accept(step, id, round, (value, lineage), results, false),
            Some(changed) => {
                round.record_effect(&mut lineage);
                evaluation.record_in(&mut lineage, &changed);
                self.accept(step, id, round, (changed, lineage), results, true);
            }
        }
    }

    /// Returns the local register if a quorum has promised the ballot after its own, and the local
    /// replica has promised nothing higher.
    fn own_record(&mut self, step: StepContext<'_>, id: &ObjectId, round: &Round) -> Option<Base> {
        round.set.index_of(self.owner.node)?;
        let held = self.acceptor.register(step, id).ok()??;
        let ballot = held.accepted;
        let is_usable = self.recent_rounds.is_confirmed(&self.options, id, ballot)
            && ballot.node == self.owner.node.tag()
            && (Some(ballot.epoch) == self.epoch() || self.options.faults().ballot_without_epoch)
            && self.acceptor.promised(id, Some(&held)) <= ballot.piggyback()
            && !held.value.is_damaged();
        is_usable.then_some(Base { ballot, value: held.value, lineage: held.lineage })
    }

    /// Returns whether a round needs a quorum's clocks, and therefore phase 1:
    ///
    /// - the object, or a value that this batch writes, appears expired (rule 21);
    /// - a fast write appears to be from the future (rule 23);
    /// - the local clock is unconfirmed and issues a version, or has issued the fast write's (rule
    ///   23).
    pub(super) fn needs_quorum_clocks(
        &self,
        step: StepContext<'_>,
        task: &RoundTask,
        value: &Value,
    ) -> bool {
        let faults = self.options.faults();
        let is_late = |(_, change): &(OpId, Change)| {
            change.expires_at().is_some_and(|at| at.is_over(step.now.wall))
        };
        let is_over = value.object().is_some_and(|object| object.is_expired(step.now.wall))
            || matches!(task, RoundTask::Changes(changes) if changes.iter().any(is_late));
        let has_version = matches!(task, RoundTask::Merge(..)) || task.needs_lineage();
        let is_unsure = has_version && !step.now.clock.is_confirmed();
        is_over && !faults.local_clock_expires
            || is_unsure && !faults.versions_of_any_time
            || self.is_future_merge(step, task, value)
    }

    /// Returns whether the value to be merged is from the future by the local clock.
    pub(super) fn is_future_merge(
        &self,
        step: StepContext<'_>,
        task: &RoundTask,
        value: &Value,
    ) -> bool {
        let RoundTask::Merge(_, merged, _) = task else { return false };
        is_future_version(
            self.options.planted_bugs(),
            step.now.wall,
            step.now.skew,
            merged.latest_version(),
            value.latest_version(),
        )
    }

    /// Returns the replicas that are reachable and writable.
    pub(super) fn available_replicas(
        &self,
        step: StepContext<'_>,
        set: &ReplicaSet,
    ) -> ReplicaMask {
        let is_reachable = |node| {
            self.is_writable(step, node) && (node == self.owner.node || step.env.is_reachable(node))
        };
        let reachable = set.nodes().filter(|(_, node)| is_reachable(*node));
        reachable.fold(ReplicaMask::default(), |mask, (index, _)| mask.with(index))
    }

    /// Starts phase 1 under a new ballot.
    pub(super) fn prepare(&mut self, step: StepContext<'_>, id: &ObjectId, mut round: Box<Round>) {
        if !self.is_eligible(id) {
            round.park();
            round.due = self.resend_at(step, 0);
            return self.put_round(id, round);
        }
        self.counts.prepares += 1;
        round.tries += 1;
        round.combined = None;
        round.started_at = step.now.monotonic;
        round.resends = 0;
        round.quorum_since = None;
        round.is_expiry_checked = false;
        round.set = self.acceptor.replica_set(id);
        if round.proposals.is_empty()
            && let Some(queue) = self.queues.get_mut(id)
        {
            if let RoundTask::Changes(changes) = &mut round.task {
                queue.add_changes(changes, self.options.batch_max, self.options.batch_bytes_max);
            }
            if !matches!(round.task, RoundTask::PurgeTombstone(_)) {
                round.readers.append(&mut queue.round_readers);
            }
        }
        if round.tries > 2 && round.set.index_of(self.owner.node).is_none() {
            // Rule 5: other proposers have gone on during the backoff.
            let lead = 8_u64.saturating_pow(round.tries - 1).min(BALLOT_LEAD_MAX);
            self.counters.observe_counter(self.counters.counter() + lead);
        }
        let held = self.acceptor.register(step, id).ok();
        let promised = held.as_ref().map(|held| self.acceptor.promised(id, held.as_ref()));
        let Some(ballot) = self.ballot_above(promised.unwrap_or_default()) else {
            return self.fail(id, &round);
        };
        self.assert_prepare(id, round.ballot, ballot);
        round.ballot = ballot;
        let (now, this) = (step.now.monotonic, self.owner.node);
        // A write to an object that is new to this replica rarely conflicts, so a thrifty quorum
        // suffices. A non-replica tries that once.
        let is_thrifty = matches!(round.task, RoundTask::Changes(_) | RoundTask::Merge(..))
            && match round.set.index_of(this) {
                Some(_) => {
                    matches!(held, Some(None)) && self.acceptor.promises().held(id) == Ballot::NONE
                }
                None => round.tries == 1,
            };
        // A non-replica uses the value that it last wrote.
        round.base = Self::local_base(held.flatten()).or(round.base.take());
        round.phase = RoundPhase::Prepare(PrepareTally::default());
        round.due = self.resend_at(step, 0);
        round.skipped = match is_thrifty {
            true => self.recent_rounds.thrifty_prepares().skipped(now, this, &round.set),
            false => ReplicaMask::default(),
        };
        if !round.skipped.is_empty() {
            round.due = now.plus_us(self.options.hedge_delay_us);
        }
        self.send_to_replicas(
            step,
            &round.set,
            &round.prepare_request(id),
            round.skipped,
            round.trace,
        );
        self.put_round(id, round);
    }

    /// Sends the prepare to the skipped replicas, because the thrifty quorum did not promise in
    /// time.
    fn prepare_skipped(&mut self, step: StepContext<'_>, id: &ObjectId, mut round: Box<Round>) {
        self.recent_rounds.thrifty_prepares().clear();
        let asked = round.set.all().without(std::mem::take(&mut round.skipped));
        round.due = self.resend_at(step, 0);
        self.send_to_replicas(step, &round.set, &round.prepare_request(id), asked, round.trace);
        self.put_round(id, round);
    }

    /// Returns a ballot above `promised` and all ballots known to this node; `None` = there is no
    /// higher one.
    pub(super) fn ballot_above(&mut self, promised: Ballot) -> Option<Ballot> {
        let epoch = self.epoch()?;
        let faults = self.options.faults();
        let epoch = if faults.ballot_without_epoch { 0 } else { epoch };
        if !faults.volatile_counter && promised.epoch == epoch {
            self.counters.observe_counter(promised.counter);
        }
        let counter = self.counters.counter() + 1;
        if counter >= COUNTER_MAX {
            return None;
        }
        self.counters.observe_counter(counter);
        Some(Ballot { epoch, counter, node: self.owner.node.tag() })
    }

    /// Sends a request to all replicas not in `except`. The local replica serves it within this
    /// step.
    pub(super) fn send_to_replicas(
        &mut self,
        step: StepContext<'_>,
        set: &ReplicaSet,
        body: &PaxosMessage,
        except: ReplicaMask,
        trace: TraceContext,
    ) {
        let ticket = self.acceptor.reserve(&self.counters);
        for (index, to) in set.nodes() {
            if except.contains(index) {
                continue;
            }
            if to == self.owner.node {
                self.serve(step, to, body.clone(), trace);
            } else {
                let message = self.message(body.clone());
                self.when_durable(ticket, OnDurable::Send { to, message, trace });
            }
        }
    }

    /// Handles a promise.
    pub(super) fn on_promise(&mut self, step: StepContext<'_>, from: NodeId, body: PaxosMessage) {
        let PaxosMessage::Promise { id, ballot, accepted, value, lineage, floor, now } = body
        else {
            return;
        };
        let epoch = self.epoch().unwrap_or(0);
        let is_valid = accepted.epoch <= epoch
            && floor.epoch <= epoch
            && value.is_valid_for(&id)
            && lineage.is_valid(epoch);
        if !is_valid {
            self.counts.dropped += 1;
            return;
        }
        let Some((mut round, index)) = self.queues.take_matching_round(&id, from, ballot) else {
            return;
        };
        if let RoundPhase::Prepare(found) = &mut round.phase
            && !found.has(index)
        {
            let is_local = from == self.owner.node;
            let is_future = is_future_version(
                self.options.planted_bugs(),
                step.now.wall,
                step.now.skew,
                value.latest_version(),
                None,
            );
            let accepted = (accepted, value, lineage);
            let promised = PromiseReport { index, is_local, accepted, floor, now };
            if is_future && !found.counts_all {
                found.defer(promised, &round.set);
            } else {
                found.add(promised);
            }
            let promised = found.promised;
            if self.has_quorum(found, &round.set, round.ballot)
                && !self.waits_for_all(step, &id, &mut round, promised)
                && !self.waits_for_joiners(step, &id, &round)
                && !round.waits_for_writable()
            {
                if round.skipped.is_empty() && !round.set.has_all(promised) {
                    self.recent_rounds.thrifty_prepares().record_fastest(
                        step.now.monotonic,
                        &round.set,
                        promised,
                    );
                }
                return self.finish_prepare(step, &id, round);
            }
        }
        self.put_round(&id, round);
    }

    /// Returns whether a round with a quorum still waits for the other replicas, because it targets
    /// all of them.
    fn waits_for_all(
        &self,
        step: StepContext<'_>,
        id: &ObjectId,
        round: &mut Round,
        those: ReplicaMask,
    ) -> bool {
        if !round.needs_all_replicas()
            || round.set.has_all(those)
            || round.has_target_in(those) == Some(true)
        {
            return false;
        }
        round.quorum_since.get_or_insert(step.now.monotonic);
        !(matches!(round.task, RoundTask::Repair { .. }) && self.queues.has_waiting_ops(id))
    }

    /// Returns whether a rescan with a quorum briefly waits for reachable replicas, so that a new
    /// replica gets the object. Otherwise the old replicas would agree among themselves and leave
    /// the new one to a later repair.
    fn waits_for_joiners(&self, step: StepContext<'_>, id: &ObjectId, round: &Round) -> bool {
        let (responded, refused) = round.responses();
        let received = responded.union(refused).union(round.declined());
        let is_silent = |(index, node)| !received.contains(index) && step.env.is_reachable(node);
        matches!(round.task, RoundTask::Rescan)
            && !self.queues.has_waiting_ops(id)
            && round.set.nodes().any(is_silent)
    }

    /// Starts phase 2.
    pub(super) fn accept(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        mut round: Box<Round>,
        (value, lineage): (Value, Lineage),
        results: Outcomes,
        is_effect: bool,
    ) {
        if round.proposals.len() >= PROPOSALS_MAX {
            return self.give_up(id, round);
        }
        self.assert_proposal(id, &round, &value);
        self.counts.accepts += 1;
        // The accept also promises the next counter, so reserve it.
        self.counters.observe_counter(round.ballot.counter + 1);
        if round.set.index_of(self.owner.node).is_some() {
            self.recent_rounds.mark_unconfirmed(&self.options, id, self.counters.counter());
        }
        self.record_proposal(id, &round, (&value, &results), is_effect);
        if is_effect {
            self.mark_proposed(&round);
            if round.task.needs_lineage() {
                round.proposals.push(Proposal { ballot: round.ballot, results: results.clone() });
            }
        }
        let body = PaxosMessage::Accept {
            id: id.clone(),
            ballot: round.ballot,
            value: value.clone(),
            lineage: lineage.clone(),
        };
        let none = ReplicaMask::default();
        let (accepted, refused, declined) = (none, none, none);
        round.phase = RoundPhase::Accept { value, lineage, results, accepted, refused, declined };
        round.resends = 0;
        round.quorum_since = None;
        round.sent_full_value = ReplicaMask::default();
        round.due = self.resend_at(step, 0);
        match round.combined.is_none().then(|| self.delta_accept(id, &round)).flatten() {
            None if round.combined.is_some() => self.send_combined(step, id, &round),
            None => {
                self.send_to_replicas(step, &round.set, &body, ReplicaMask::default(), round.trace)
            }
            Some(delta) => {
                let here = round.set.index_of(self.owner.node);
                let here =
                    here.map_or(ReplicaMask::default(), |index| ReplicaMask::default().with(index));
                self.send_to_replicas(step, &round.set, &delta, here, round.trace);
                if !here.is_empty() {
                    self.serve(step, self.owner.node, body, round.trace);
                }
            }
        }
        if self.options.faults().triggers.announces_on_accept
            && let RoundPhase::Accept { lineage, .. } = &round.phase
        {
            self.announce_chosen(step, id, &round, lineage.tracking());
        }
        self.put_round(id, round);
    }

    /// Handles an acceptance.
    pub(super) fn on_accepted(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        id: &ObjectId,
        ballot: Ballot,
    ) {
        let Some((mut round, index)) = self.queues.take_matching_round(id, from, ballot) else {
            return;
        };
        if from != self.owner.node {
            self.on_base_confirmed(step, id, &mut round);
        }
        if let RoundPhase::Accept { accepted, refused, .. } = &mut round.phase {
            *accepted = accepted.with(index);
            *refused = refused.without(*accepted);
            let those = *accepted;
            let is_by_majority = self.options.faults().drop_by_majority
                && matches!(round.task, RoundTask::PurgeTombstone(_));
            if round.set.is_write_quorum(those)
                && (is_by_majority || !self.waits_for_all(step, id, &mut round, those))
            {
                if !round.waits_for_local() {
                    return self.finish_accept(step, id, round);
                }
                round.due = round.due.min(step.now.monotonic.plus_us(self.options.hedge_delay_us));
            }
        }
        self.put_round(id, round);
    }

    /// Ends phase 2.
    fn finish_accept(&mut self, step: StepContext<'_>, id: &ObjectId, mut round: Box<Round>) {
        let RoundPhase::Accept { value, lineage, results, accepted, .. } =
            std::mem::replace(&mut round.phase, RoundPhase::Parked)
        else {
            return self.put_round(id, round);
        };
        self.assert_chosen(id, &round, accepted);
        self.report_chosen(id, &round, (&value, &results));
        self.announce_chosen(step, id, &round, lineage.tracking());
        self.recent_rounds.on_chosen(&self.options, step.now.monotonic);
        let here = round.set.index_of(self.owner.node);
        // If the local replica has missed the value, its register still shows the round before.
        let is_pending = || {
            self.acceptor
                .pending_writes()
                .register(id)
                .is_some_and(|it| it.accepted == round.ballot)
        };
        if here.is_some_and(|index| accepted.contains(index) || is_pending()) {
            self.recent_rounds.confirm(id);
        }
        if matches!(round.task, RoundTask::PurgeTombstone(_)) {
            // Each replica raises its floor to a different height, so any of them may reject the
            // next create.
            self.recent_rounds.thrifty_prepares().clear();
            let body = PaxosMessage::Drop { id: id.clone(), ballot: round.ballot };
            self.send_to_replicas(step, &round.set, &body, ReplicaMask::default(), round.trace);
            let pending = self.acceptor.pending_writes().pending(id);
            for op in std::mem::take(&mut round.ops) {
                self.end_after(pending, op, RegisterOutcome::Done);
            }
        } else if here.is_none() || self.options.faults().piggyback_across_epochs {
            self.recent_rounds.put_last_written(
                &self.options,
                id,
                round.ballot,
                (&value, &lineage),
            );
        }
        if round.has_target_in(accepted) == Some(false) {
            let ended = round.incomplete(accepted);
            self.end_each(std::mem::take(&mut round.ops), &ended);
        }
        self.complete(step, id, round, (&value, &lineage), results);
    }

    /// Ends a round with a known outcome, and lets the next one start.
    pub(super) fn complete(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        round: Box<Round>,
        (value, lineage): (&Value, &Lineage),
        results: Outcomes,
    ) {
        self.cancel_timer(id, &round);
        let Round { task, ops, readers, is_expiry_checked, .. } = *round;
        self.counts.batched += results.len().saturating_sub(1) as u64;
        for (op, ended) in results {
            self.end(op, ended);
        }
        self.end_each(ops, &task.outcome(value));
        if !readers.is_empty() {
            self.finish_round_reads(
                step,
                id,
                readers,
                self.acceptor.rules().read_response(id, (value, lineage)),
                is_expiry_checked,
            );
        }
        if matches!(task, RoundTask::Rescan) {
            self.on_object_rescanned(id);
        }
        self.queues.wake(id.clone());
    }

    /// Completes the reads that waited for a round.
    fn finish_round_reads(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        mut readers: Vec<OpId>,
        found: ReadResponse,
        is_expiry_checked: bool,
    ) {
        let tombstone = match &found {
            ReadResponse::Here(value) if !is_expiry_checked => {
                self.expiry_tombstone(step, value, step.now.wall)
            }
            _ => None,
        };
        match tombstone {
            None => self.complete_reads(readers, &found),
            Some(tombstone) if self.options.faults().local_clock_expires => {
                self.complete_reads(readers, &ReadResponse::Here(tombstone));
            }
            // The object expired after it was written, or this round did not check expiry. The next
            // round consults a quorum's clocks (rule 21).
            Some(_) => self.queues.defer_reads(id, &mut readers),
        }
    }

    /// Handles a rejection from a replica that has promised a higher ballot (rule 5).
    pub(super) fn on_conflict(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        id: &ObjectId,
        (ballot, promised): (Ballot, Ballot),
    ) {
        let is_own = promised.epoch == ballot.epoch
            && promised.node == self.owner.node.tag()
            && promised.counter <= ballot.counter.saturating_add(1);
        // Also after the round has ended, or a slow replica would refuse every later one.
        if promised.epoch == ballot.epoch && self.is_plausible_counter(promised.counter) {
            self.counters.observe_counter(promised.counter);
        }
        let Some((mut round, index)) = self.queues.take_matching_round(id, from, ballot) else {
            return;
        };
        let all = round.set.all();
        let is_defeated = match &mut round.phase {
            RoundPhase::Parked => false,
            RoundPhase::Prepare(found) if found.promised.contains(index) => false,
            RoundPhase::Accept { accepted, .. } if accepted.contains(index) => false,
            RoundPhase::Prepare(found) => {
                found.refused = found.refused.with(index);
                !round.set.is_read_quorum(all.without(found.refused).without(found.declined))
                    || round.needs_all_replicas()
            }
            // This round's own promise is not a conflict: a duplicate prepare arrived after the
            // accept. If the accept gets no response either, the promise came from another object
            // through the floor.
            RoundPhase::Accept { refused, declined, .. } => {
                *refused = refused.with(index);
                // A replica that has promised more only accepts a higher ballot.
                let rest = all.without(*refused).without(*declined);
                !is_own && (!round.set.is_write_quorum(rest) || round.needs_all_replicas())
            }
        };
        match round.phase {
            _ if is_defeated => self.back_off(step, id, round),
            RoundPhase::Prepare(_) if !round.skipped.is_empty() => {
                self.prepare_skipped(step, id, round)
            }
            _ => self.put_round(id, round),
        }
    }

    pub(super) fn back_off(&mut self, step: StepContext<'_>, id: &ObjectId, mut round: Box<Round>) {
        self.counts.conflicts += 1;
        round.park();
        let Self { options, .. } = self;
        // A round that has conflicted twice keeps conflicting if its backoff is shorter than a
        // round. Repairs and reads can wait that long, and reads then need no round any more. A
        // proposed change has to finish before its deadline.
        let waits =
            round.tries > 1 && matches!(round.task, RoundTask::Identity | RoundTask::Repair { .. });
        let took = step.now.monotonic.since(round.started_at).min(options.backoff_max_us);
        let took = if waits { took } else { 0 };
        let first = options.backoff_us.max(took);
        let most = backoff::exponential(first, round.tries, options.backoff_max_us.max(4 * took));
        round.due = step.now.monotonic.plus_us(1 + self.output.next_random() % most.max(1));
        self.put_round(id, round);
    }

    /// Handles a round's timer: resends to the replicas that have not responded, or restarts the
    /// round.
    pub(super) fn on_round_due(&mut self, step: StepContext<'_>, id: &ObjectId) {
        let Some(mut round) = self.queues.take_round_if(id, |_| true) else { return };
        round.timer_at = None;
        if !round.is_wanted() {
            self.queues.wake(id.clone());
            return;
        }
        if self.eligibility.is_lease_expired() {
            round.due = self.resend_at(step, 0);
            return self.put_round(id, round);
        }
        if round.withheld().is_some() {
            return self.on_unprepared_due(step, id, round);
        }
        let (responded, refused) = round.responses();
        if round.combined.is_some() && round.set.is_write_quorum(responded) {
            // Stop waiting for the local replica.
            return self.finish_accept(step, id, round);
        }
        let rest = round.set.all().without(round.declined());
        let is_stuck = !refused.is_empty()
            || !round.set.is_write_quorum(rest)
            || (round.resends >= RESENDS_MAX && round.quorum_since.is_none());
        let waited = round.quorum_since.map_or(0, |since| step.now.monotonic.since(since));
        if waited > self.options.straggler_timeout_us {
            return self.end_without_stragglers(id, round);
        }
        let body = match &round.phase {
            RoundPhase::Parked if matches!(round.task, RoundTask::Identity) => {
                // The competing round may have decided the value, so retry the reads as a query.
                let queue = self.queues.open(id);
                queue.read_conflicts = round.tries;
                queue.readers.append(&mut round.readers);
                self.queues.wake(id.clone());
                return;
            }
            RoundPhase::Parked => return self.prepare(step, id, round),
            RoundPhase::Prepare(_) if !round.skipped.is_empty() => {
                return self.prepare_skipped(step, id, round);
            }
            RoundPhase::Prepare(_)
                if !is_stuck
                    && self.waits_for_joiners(step, id, &round)
                    && self.should_resend_to_joiners(round.resends) =>
            {
                round.prepare_request(id)
            }
            RoundPhase::Prepare(found)
                if (matches!(round.task, RoundTask::Repair { .. } | RoundTask::Rescan)
                    || found.has_unwritable())
                    && self.has_quorum(found, &round.set, round.ballot) =>
            {
                // Stop waiting for the remaining replicas.
                return self.finish_prepare(step, id, round);
            }
            _ if is_stuck => return self.back_off(step, id, round),
            RoundPhase::Prepare(_) => round.prepare_request(id),
            RoundPhase::Accept { value, lineage, .. } => PaxosMessage::Accept {
                id: id.clone(),
                ballot: round.ballot,
                value: value.clone(),
                lineage: lineage.clone(),
            },
        };
        round.resends += 1;
        round.sent_full_value = ReplicaMask::default();
        round.due = self.resend_at(step, round.resends);
        self.counts.resends += 1;
        let except = responded.union(round.declined());
        self.send_to_replicas(step, &round.set, &body, except, round.trace);
        self.put_round(id, round);
    }

    /// Ends a round that targets all replicas, after a quorum has responded and the stragglers have
    /// timed out.
    fn end_without_stragglers(&mut self, id: &ObjectId, round: Box<Round>) {
        let ended = match round.task {
            // Some replica lacks the tombstone, so it stays. Nothing changed.
            RoundTask::PurgeTombstone(_) => round.incomplete(round.responses().0),
            // The round would have ended with the target's acceptance.
            RoundTask::Repair { target: Some(_) } => round.incomplete(round.responses().0),
            _ => RegisterOutcome::Done,
        };
        self.yield_round(id, round, &ended);
    }

    pub(super) fn yield_round(
        &mut self,
        id: &ObjectId,
        mut round: Box<Round>,
        ended: &RegisterOutcome,
    ) {
        self.cancel_timer(id, &round);
        self.end_each(std::mem::take(&mut round.ops), ended);
        self.queues.defer_reads(id, &mut round.readers);
        self.queues.wake(id.clone());
    }

    pub(super) fn resend_at(&mut self, step: StepContext<'_>, resends: u32) -> MonotonicUs {
        let Self { options, .. } = self;
        let wait = backoff::exponential(options.resend_us, resends, options.resend_max_us);
        // Add up to 25% jitter, so that messages lost together are not resent together.
        let spread = self.output.next_random() % (wait / 4).max(1);
        step.now.monotonic.plus_us(wait + spread)
    }
}
