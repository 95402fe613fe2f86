//! The shard's step function: dispatches an event and returns the effects.

use super::{
    OpId, OwnershipChange, PaxosMessage, RegisterEffect, RegisterEnv, RegisterEvent,
    RegisterMessage, RegisterOp, RegisterOptions, RegisterOutcome, Registers, ReplacedWrites,
    ReplicaMask, ShardOwner, ShardState, ShardStats, StepContext, Value,
    acceptor::{Acceptor, pending_writes::OnDurable},
    eligibility::Eligibility,
    placement::is_participant,
    proposer::{
        counters::ReservedCounters,
        operations::{PendingOp, PendingOps},
        queues::{ObjectQueues, QueuedTask},
        recent_rounds::RecentRounds,
        round::RoundTask,
    },
    reconfiguration::Reconfiguration,
    refused_values::RefusedValues,
    step_output::StepOutput,
    timers::{Timer, Timers},
};
use crate::{
    model::{
        change::Change,
        node_id::NodeId,
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    state_machine::{Now, StateMachine, Ticket},
};

impl StateMachine for Registers {
    type Event = RegisterEvent;
    type Effect = RegisterEffect;
    /// Stored registers and reachability.
    type Env<'a> = dyn RegisterEnv + 'a;

    fn step(
        &mut self,
        now: Now,
        event: RegisterEvent,
        env: &(dyn RegisterEnv + '_),
    ) -> Vec<RegisterEffect> {
        let mut effects = Vec::new();
        self.step_into(now, event, env, &mut effects);
        effects
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        if self.reconfiguration.is_resuming() {
            return Some(MonotonicUs(0));
        }
        self.timers.next_due()
    }
}

impl Registers {
    /// Creates a shard from its persisted state. State of another group or incarnation is ignored;
    /// the caller must have wiped its registers. `latest_version` is the highest version that this
    /// node is known to have issued.
    pub fn new(
        owner: ShardOwner,
        state: Option<ShardState>,
        latest_version: Option<Version>,
        options: RegisterOptions,
    ) -> Self {
        let is_own = |state: &ShardState| {
            *state.group == *owner.group && state.incarnation == owner.incarnation
        };
        let state = state.filter(is_own);
        let counters = ReservedCounters::new(
            owner.node.tag(),
            state.as_ref(),
            latest_version,
            options.faults(),
        );
        Self {
            recent_rounds: RecentRounds::new(counters.counter()),
            counters,
            reconfiguration: Reconfiguration::new(state.as_ref()),
            acceptor: Acceptor::new(owner.node, state, options.planted_bugs()),
            eligibility: Eligibility::new(owner.node, options.planted_bugs()),
            owner,
            options,
            operations: PendingOps::default(),
            queues: ObjectQueues::default(),
            refused_values: RefusedValues::default(),
            timers: Timers::default(),
            counts: ShardStats::default(),
            output: StepOutput::default(),
        }
    }

    /// Like [`step`](StateMachine::step), but appends the effects to a buffer that the caller reuses.
    pub fn step_into(
        &mut self,
        now: Now,
        event: RegisterEvent,
        env: &dyn RegisterEnv,
        effects: &mut Vec<RegisterEffect>,
    ) {
        self.output.begin(now.entropy, effects);
        let step = StepContext { now: &now, env };
        let bounds = self.bounds();
        self.eligibility.check_lease(now.monotonic);
        if now.clock.knows_time() {
            self.counters.correct_clock(now.wall, now.skew);
        }
        match event {
            RegisterEvent::Begin { op, id, operation, deadline, trace } => {
                let (operation, grant) = match operation {
                    RegisterOp::Granted { table, operation } => (*operation, Some(table)),
                    operation => (operation, None),
                };
                let (operation, create_epoch) = match operation {
                    RegisterOp::Create { epoch, operation } => (*operation, Some(epoch)),
                    operation => (operation, None),
                };
                let waiter =
                    PendingOp { id, deadline, trace, is_proposed: false, create_epoch, grant };
                self.on_begin(step, op, operation, waiter);
            }
            RegisterEvent::Abandon { op } => self.on_abandon(op),
            RegisterEvent::Received { from, message, trace } => {
                self.on_received(step, from, message, trace)
            }
            RegisterEvent::Persisted { ticket } => self.on_persisted(step, ticket),
            RegisterEvent::PersistRefused { ticket, reason } => {
                self.acceptor.on_refused(ticket, &reason);
                self.undo_refused(step);
            }
            RegisterEvent::Configured { chain } => self.on_configured(chain),
            RegisterEvent::ConfigurationInstalled { epoch } => self.on_installed(step, epoch),
            RegisterEvent::RescanListed { epoch, ids, next } => {
                self.on_rescan_listed(epoch, ids, next)
            }
            RegisterEvent::BootAcknowledged { nodes } => {
                if self.eligibility.set_boot_acks(nodes, self.acceptor.configuration()) {
                    self.resume_parked(step);
                }
            }
            RegisterEvent::ResponsesInvalidated { node } => {
                self.on_responses_invalidated(step, node)
            }
            RegisterEvent::Leased { until } => {
                if self.eligibility.extend_lease(now.monotonic, until) {
                    self.resume_parked(step);
                }
            }
            RegisterEvent::Tick => {}
        }
        self.on_due(step);
        self.run_local_work(step);
        self.advance_reconfiguration();
        self.output.emit_all(self.acceptor.flush());
        self.assert_step(bounds);
        self.output.end(effects);
    }

    /// Returns an upper bound of the versions issued by this shard.
    pub fn last_version(&self) -> Version {
        self.counters.last_version()
    }

    /// Returns the epoch that is installed, or being installed.
    pub fn epoch(&self) -> Option<u64> {
        self.acceptor.epoch()
    }

    /// Returns the counters since the shard started.
    pub fn counts(&self) -> ShardStats {
        let mut counts = self.counts;
        self.acceptor.add_counts(&mut counts);
        counts
    }

    /// Returns the end of the lease; `None` = unlimited.
    pub fn lease(&self) -> Option<MonotonicUs> {
        self.eligibility.lease()
    }

    /// Returns whether this node may take part in an object's rounds.
    pub(super) fn is_eligible(&self, id: &ObjectId) -> bool {
        self.eligibility.covers(|| self.acceptor.replica_set(id))
    }

    fn on_begin(
        &mut self,
        step: StepContext<'_>,
        op: OpId,
        operation: RegisterOp,
        waiter: PendingOp,
    ) {
        self.count(&operation);
        if let Some(ended) = self.refusal(step, &operation, &waiter) {
            return self.emit_end(op, ended);
        }
        let id = waiter.id.clone();
        self.operations.insert(&mut self.timers, op, waiter);
        let queue = self.queues.open(&id);
        let task = match operation {
            RegisterOp::Read => {
                queue.readers.push(op);
                self.queues.wake(id);
                return;
            }
            RegisterOp::Change(change) => RoundTask::Changes([(op, change)].into()),
            RegisterOp::Merge(value) => RoundTask::Merge(op, value, ReplacedWrites::default()),
            RegisterOp::MergeAfter(value, replaced) => RoundTask::Merge(op, value, *replaced),
            RegisterOp::Salvage(salvaged) => RoundTask::Salvage(op, salvaged),
            RegisterOp::Transaction(step) => RoundTask::Step(op, step),
            RegisterOp::Trigger(step) => RoundTask::Trigger(op, step),
            RegisterOp::Expire => RoundTask::Expire,
            RegisterOp::PurgeTombstone(version) => RoundTask::PurgeTombstone(version),
            RegisterOp::Repair => RoundTask::Repair { target: None },
            RegisterOp::RepairReplica(node) => RoundTask::Repair { target: Some(node) },
            RegisterOp::ChangeOwnership(step) => RoundTask::ChangeOwnership(op, Box::new(step)),
            // Only a nested one gets here: `step` has unwrapped the outer one.
            RegisterOp::Create { .. } | RegisterOp::Granted { .. } => RoundTask::Identity,
        };
        queue.tasks.push_back(QueuedTask { op: Some(op), task });
        self.queues.wake(id);
    }

    fn count(&mut self, operation: &RegisterOp) {
        let counts = &mut self.counts;
        *match operation {
            RegisterOp::Change(_) | RegisterOp::Transaction(_) => &mut counts.changes,
            RegisterOp::Trigger(_) => &mut counts.trigger_steps,
            RegisterOp::Read => &mut counts.reads,
            RegisterOp::Merge(_) | RegisterOp::MergeAfter(..) | RegisterOp::Salvage(_) => {
                &mut counts.merges
            }
            RegisterOp::Expire => &mut counts.expiries,
            RegisterOp::PurgeTombstone(_) => &mut counts.purges,
            RegisterOp::Repair | RegisterOp::RepairReplica(_) => &mut counts.repairs,
            RegisterOp::ChangeOwnership(_)
            | RegisterOp::Create { .. }
            | RegisterOp::Granted { .. } => &mut counts.ownership_changes,
        } += 1;
    }

    /// Returns the outcome of an operation that ends without a round.
    fn refusal(
        &self,
        StepContext { now, env }: StepContext<'_>,
        operation: &RegisterOp,
        waiter: &PendingOp,
    ) -> Option<RegisterOutcome> {
        if !self.is_self_member() || self.reconfiguration.is_left_behind() {
            return Some(RegisterOutcome::NotReady);
        }
        if let Some(wait) = env.catalog().and_then(|it| operation.wait(it, &waiter.id))
            && !self.options.faults().triggers.evaluates_unloaded
        {
            return Some(wait.into());
        }
        if matches!(operation, RegisterOp::Merge(Value::Absent)) {
            return Some(RegisterOutcome::Done);
        }
        if !is_valid_for(operation, &waiter.id) {
            let reason = "another group's request is invalid for this object".to_owned();
            return Some(RegisterOutcome::Declined { reason });
        }
        let has_ttl = match operation {
            RegisterOp::Change(change) => change.expires_at().is_some(),
            RegisterOp::Transaction(step) => step.changes().any(|it| it.expires_at().is_some()),
            _ => false,
        };
        if has_ttl && !now.clock.is_confirmed() && !self.options.faults().any_deadline {
            let reason = "the write has a ttl, and this node's clock is not confirmed".to_owned();
            return Some(RegisterOutcome::Declined { reason });
        }
        if waiter.deadline <= now.monotonic {
            let (responded, needed) =
                self.acceptor.replica_set(&waiter.id).shortage(ReplicaMask::default());
            return Some(RegisterOutcome::NoQuorum { responded, needed });
        }
        let is_full = self.queues.get(&waiter.id).is_some_and(|queue| {
            let waiting = queue.tasks.len() + queue.readers.len() + queue.round_readers.len();
            waiting >= self.options.queue_max
        });
        (is_full || self.operations.count() >= self.options.in_flight_max)
            .then_some(RegisterOutcome::Busy)
    }

    /// Handles a message: serves, buffers or drops it, depending on its epoch and sender.
    pub(super) fn on_received(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        message: RegisterMessage,
        trace: TraceContext,
    ) {
        let Some(epoch) = self.epoch() else { return };
        if message.group != self.owner.group
            || from == self.owner.node
            || self.reconfiguration.is_left_behind()
        {
            return;
        }
        self.eligibility.observe_epoch(from, message.epoch, self.acceptor.configuration());
        let is_member = self.is_member(from);
        let is_late = message.epoch < epoch && !self.options.faults().no_epoch_check;
        if message.epoch > epoch {
            // This node's table is behind. Wait for the log to deliver the next configuration.
            if is_member {
                self.buffer_message(from, message, trace);
            }
        } else if !self.reconfiguration.is_open() {
            self.buffer_message(from, message, trace);
        } else if is_member && !is_late {
            self.on_member_message(step, from, message, trace);
        }
    }

    /// Handles a message from a member of the current epoch.
    fn on_member_message(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        message: RegisterMessage,
        trace: TraceContext,
    ) {
        if self.eligibility.is_lease_expired() {
            self.counts.dropped += 1;
            return;
        }
        if !self.options.faults().unchecked_value && !message.body.is_intact() {
            // Treat the message as lost; the sender resends it.
            self.counts.checksum_failures += 1;
            return;
        }
        if message.body.request_bytes().is_none() {
            return self.on_response(step, from, message.body);
        }
        let (dirty, bytes) = self.acceptor.pending_writes().dirty();
        let is_eligible = self.is_eligible(message.body.object());
        let has_capacity =
            is_eligible && dirty < self.options.dirty_max && bytes < self.options.dirty_bytes_max;
        if has_capacity && self.is_valid_request(step, from, message.epoch, &message.body) {
            self.serve(step, from, message.body, trace);
        } else {
            self.counts.dropped += 1;
        }
    }

    /// Handles a replica's response to a local round or query.
    fn on_response(&mut self, step: StepContext<'_>, from: NodeId, body: PaxosMessage) {
        match body {
            PaxosMessage::Promise { .. } => self.on_promise(step, from, body),
            PaxosMessage::PromiseSameValue { .. } => self.on_promise_same_value(step, from, body),
            PaxosMessage::Accepted { id, ballot } => self.on_accepted(step, from, &id, ballot),
            PaxosMessage::Conflict { id, ballot, promised } => {
                self.on_conflict(step, from, &id, (ballot, promised));
            }
            PaxosMessage::Chosen { id, ballot, wants_flush } => {
                self.learn(step, &id, ballot, wants_flush)
            }
            PaxosMessage::MissingBase { id, ballot } => {
                self.on_missing_base(step, from, &id, ballot)
            }
            PaxosMessage::Reading { .. }
            | PaxosMessage::NotHome { .. }
            | PaxosMessage::Locked { .. } => self.on_reading(step, from, body),
            PaxosMessage::Declined { id, ballot, what, reason } => {
                self.on_declined(step, from, &id, (ballot, what), reason);
            }
            PaxosMessage::BulkResponse { number, states, .. } => {
                self.on_bulk_response(step, from, number, &states);
            }
            _ => {}
        }
    }

    fn on_persisted(&mut self, step: StepContext<'_>, ticket: Ticket) {
        while let Some(mut batch) = self.acceptor.pop_persisted(ticket, &mut self.counters) {
            for after in batch.on_durable.drain(..) {
                self.execute(after);
            }
            self.acceptor.recycle(batch);
            self.undo_refused(step);
        }
    }

    /// Fires the timers that are due.
    fn on_due(&mut self, step: StepContext<'_>) {
        while let Some(timer) = self.timers.pop_due(step.now.monotonic) {
            match timer {
                Timer::Deadline(op) => self.on_deadline(op),
                Timer::Round(id) => self.on_round_due(step, &id),
                Timer::Query(id) => self.on_query_due(step, &id),
                Timer::BulkCopy => self.on_bulk_due(step),
                // The step ends with `begin_bulk_batch`.
                Timer::NextBatch => {}
                Timer::RefusedValue(id) => self.output.emit_all(self.refused_values.on_due(id)),
            }
        }
    }

    /// Handles local responses and runnable objects until none remain.
    fn run_local_work(&mut self, step: StepContext<'_>) {
        loop {
            if let Some(body) = self.output.pop_local_response() {
                self.on_response(step, self.owner.node, body);
            } else if let Some(id) = self.queues.pop_runnable() {
                self.advance(step, &id);
            } else if !self.begin_bulk_batch(step) {
                return;
            }
        }
    }

    /// Returns whether this node is a member of the installed configuration.
    pub(super) fn is_self_member(&self) -> bool {
        self.is_member(self.owner.node)
    }

    /// Returns whether a node is a member of the installed configuration.
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.acceptor.configuration().is_some_and(|it| is_participant(it, node))
    }

    /// Wraps `body` with this group and epoch.
    pub(super) fn message(&self, body: PaxosMessage) -> RegisterMessage {
        let epoch = self.epoch().unwrap_or(0);
        RegisterMessage { group: self.owner.group.clone(), epoch, body }
    }

    /// Sends a message that depends on no pending write.
    pub(super) fn send(&mut self, to: NodeId, body: PaxosMessage, trace: TraceContext) {
        let message = self.message(body);
        self.output.emit(RegisterEffect::Send { to, message, trace });
    }

    /// Runs `after` once `ticket` is durable.
    pub(super) fn when_durable(&mut self, ticket: Option<Ticket>, after: OnDurable) {
        if let Some(after) = self.acceptor.defer(ticket, after) {
            self.execute(after);
        }
    }

    fn execute(&mut self, after: OnDurable) {
        match after {
            OnDurable::Send { to, message, trace } => {
                self.output.emit(RegisterEffect::Send { to, message, trace });
            }
            OnDurable::Reply(body) => self.output.respond_locally(body),
            OnDurable::End { op, ended } => self.end(op, ended),
            OnDurable::Report(change) => self.output.emit(RegisterEffect::Changed(change)),
            OnDurable::Learn(chosen) => self.pass_on(chosen),
        }
    }
}

/// Validates an operation from any source: its value must be a readable value of this object, and
/// hidden objects never change groups.
fn is_valid_for(operation: &RegisterOp, id: &ObjectId) -> bool {
    let is_its_own = |value: &Value| value.is_valid_for(id) && value.is_readable();
    match operation {
        RegisterOp::Change(Change::Moves(moves)) => moves.is_valid(),
        RegisterOp::Merge(value) | RegisterOp::MergeAfter(value, _) => is_its_own(value),
        RegisterOp::Transaction(step) => !id.is_hidden() && step.is_valid(),
        // An object that was published only as a pointer is adopted without its value.
        RegisterOp::ChangeOwnership(OwnershipChange::Adopt { value, .. }) => {
            !id.is_hidden() && value.is_valid_for(id) && !value.is_damaged()
        }
        RegisterOp::ChangeOwnership(step) => {
            step.is_query() || (!id.is_hidden() && step.incoming_value().is_none_or(is_its_own))
        }
        _ => true,
    }
}
