//! Event dispatch and execution of the coordinators' effects.

use rand::RngExt as _;

use super::{
    Group, MEMBERS, S, World, WorldEvent,
    overlay::HOLDERS,
    register::{AtomicRegister, GroupRules},
};
use crate::{
    home::{
        OwnershipChange,
        event::{GroupRpcError, HomeEffect, HomeEvent},
        group_message::{GroupRequest, GroupResponse, ObjectOp},
        holder::ADOPTION_WINDOW_MS,
    },
    model::{change::Change, object::ObjectId, time::MonotonicUs, trace::IdempotencyKey},
    network_node::{
        event::NetworkEvent,
        message::{NetworkRequest, Peer},
    },
    register::{RegisterOp, RegisterOutcome},
    state_machine::{NoResponse, StateMachine as _, Ticket},
};

/// The recipient of a completion: one generation of a member, and its ticket.
#[derive(Debug, Clone, Copy)]
pub struct Sender {
    pub group: usize,
    pub member: usize,
    pub generation: u64,
    pub ticket: Ticket,
    /// Whether it is the member's `NetworkNode` rather than its coordinator.
    pub is_network: bool,
}

#[derive(Debug)]
pub enum SimEvent {
    /// An event for a member's coordinator.
    Coordinator { to: Sender, event: HomeEvent },
    /// An operation on a register.
    Register {
        by: Sender,
        id: ObjectId,
        operation: RegisterOp,
        idempotency_key: Option<IdempotencyKey>,
    },
    /// An event for a member's `NetworkNode`.
    Network { to: Sender, event: NetworkEvent },
    /// A request to it.
    NetworkRequest { to: (usize, usize), from: Peer, request: Box<NetworkRequest>, by: Sender },
    /// A request to a group.
    Group { n: usize, request: Box<GroupRequest>, by: Sender },
    /// A client action, a fault or background work.
    World(WorldEvent),
}

impl World {
    pub fn dispatch(&mut self, sim_event: SimEvent) {
        let at = match &sim_event {
            SimEvent::Coordinator { to, .. } | SimEvent::Network { to, .. } => Some(to.group),
            SimEvent::Register { by, .. } => Some(by.group),
            SimEvent::Group { n, .. } | SimEvent::NetworkRequest { to: (n, _), .. } => Some(*n),
            SimEvent::World(_) => None,
        };
        if let Some(group) = at.map(|n| &self.groups[n]) {
            if group.is_gone {
                return;
            }
            if group.sleeps_until > self.now {
                let later = group.sleeps_until + self.rng.random_range(0..S);
                return self.paused.push(self.queue.push(later, sim_event));
            }
        }
        match sim_event {
            SimEvent::Coordinator { to, event } => self.tell(to, event),
            SimEvent::Register { by, id, operation, idempotency_key } => {
                let outcome = self.run_register(by.group, &id, &operation, idempotency_key);
                let delay = self.delay() / 4;
                let (to, ticket) = (by, by.ticket);
                let event = match by.is_network {
                    true => {
                        SimEvent::Network { to, event: NetworkEvent::Executed { ticket, outcome } }
                    }
                    false => {
                        SimEvent::Coordinator { to, event: HomeEvent::Executed { ticket, outcome } }
                    }
                };
                self.schedule(self.now + delay, event);
            }
            SimEvent::Network { to, event } => self.tell_network(to, event),
            SimEvent::NetworkRequest { to, from, request, by } => {
                self.on_network_request(to, from, request, by)
            }
            SimEvent::Group { n, request, by } => self.ask_group(n, request, by),
            SimEvent::World(world_event) => self.apply_world_event(world_event),
        }
    }

    /// Executes a register operation atomically.
    pub fn run_register(
        &mut self,
        n: usize,
        id: &ObjectId,
        operation: &RegisterOp,
        idempotency_key: Option<IdempotencyKey>,
    ) -> RegisterOutcome {
        if let RegisterOp::Change(Change::Moves(moves)) = operation {
            return self.run_report(n, id, moves);
        }
        let now = self.clock_reading(n);
        let group = &mut self.groups[n];
        let register = group.registers.entry(id.clone()).or_default();
        let before = register.clone();
        let mut rules = GroupRules {
            group: &group.name,
            is_federated: group.is_federated,
            floor: group.floor,
            is_draining: group.successor.is_some() && !self.bugs.creates_while_draining,
            table_floor: group.table_floor,
            takes_old_grants: self.bugs.network.old_grants_accepted,
            clock: &mut group.clock,
            takes_any_epoch: self.bugs.takes_any_epoch,
            returns_win: self.bugs.returns_win,
        };
        let outcome = register.execute(now, id, operation, idempotency_key, &mut rules);
        if id.is_hidden() {
            return outcome;
        }
        let operation = match operation {
            RegisterOp::Granted { operation, .. } => operation,
            operation => operation,
        };
        if let (RegisterOp::Salvage(salvaged), RegisterOutcome::Done) = (operation, &outcome) {
            self.oracle.record_retained(id, &salvaged.value);
        }
        self.oracle.on_register_changed(id, operation, &before, register);
        let register = register.clone();
        self.check_adoption(id, operation, &before, &register);
        if let RegisterOp::ChangeOwnership(OwnershipChange::Leave { of, next, .. }) = operation
            && of == next
            && before.value != register.value
            // Copies expire, and the holders follow the winner of a fork.
            && !self.plan.is_long
            && !self.oracle.counts_forks
        {
            let has_copy = self.is_published(id, *next, &before.value);
            assert!(has_copy, "{id}: the transfer has left no copy outside its target");
        }
        if before.value != register.value && register.is_home() {
            self.publish_soon(n, id);
        }
        outcome
    }

    /// Checks that an adopted copy is no older than what the holders certainly had, and does not
    /// undo a published delete.
    fn check_adoption(
        &self,
        id: &ObjectId,
        operation: &RegisterOp,
        before: &AtomicRegister,
        after: &AtomicRegister,
    ) {
        let RegisterOp::ChangeOwnership(OwnershipChange::Adopt { adopted, .. }) = operation else {
            return;
        };
        if self.oracle.counts_forks {
            return;
        }
        let lost = self.groups.iter().filter_map(|group| group.declared_lost).max();
        let Some(lost) = lost.filter(|_| after.is_home() && !before.is_home()) else { return };
        // No operation takes longer than this.
        let begin = self.now.saturating_sub(110 * S);
        let is_in_time = self.holder_wall().0 < lost.0 + ADOPTION_WINDOW_MS;
        if let Some(certain) = self.certain_copy(id, lost, begin).filter(|_| is_in_time) {
            let taken = (adopted.epoch, adopted.version);
            assert!(taken >= certain, "{id}: the adopted copy is older than the holders' copy");
        }
        self.oracle.check_deleted(id, &after.value);
    }

    /// Delivers an event to a member's coordinator and executes the effects. Events for an earlier
    /// generation are dropped.
    pub fn tell(&mut self, to: Sender, event: HomeEvent) {
        let now = self.clock_reading(to.group);
        let env = self.env(to.group, to.member);
        // A group with objects that the table does not list yet is another network. It may be
        // skipped after a failed request, or if it is not advertised (network rule 9).
        let is_ignored = |group: &Group| {
            let is_listed =
                env.table.as_ref().is_some_and(|table| table.entry(&group.name).is_some());
            let is_skipped = match env.unlisted.iter().any(|claim| claim.group == group.name) {
                true => matches!(event, HomeEvent::GroupResponded { response: Err(_), .. }),
                false => env.table.is_some(),
            };
            group.began_standalone && !is_listed && is_skipped
        };
        let is_other = |(n, group): (usize, &Group)| n != to.group && is_ignored(group);
        if self.groups.iter().enumerate().any(is_other) {
            self.oracle.allow_forks();
        }
        let member = &mut self.groups[to.group].members[to.member];
        if member.generation != to.generation {
            return;
        }
        if event == HomeEvent::Tick {
            member.alarm = None;
        }
        let effects = member.coordinator.step(now, event, &env);
        for effect in effects {
            self.execute(to, effect);
        }
        self.set_alarm(to);
    }

    fn set_alarm(&mut self, of: Sender) {
        let member = &mut self.groups[of.group].members[of.member];
        let Some(MonotonicUs(due)) = member.coordinator.next_due() else { return };
        if member.alarm.is_none_or(|alarm| due < alarm) {
            member.alarm = Some(due);
            self.schedule(due, SimEvent::Coordinator { to: of, event: HomeEvent::Tick });
        }
    }

    fn execute(&mut self, of: Sender, effect: HomeEffect) {
        match effect {
            HomeEffect::ReadCopies { ticket, id, .. } => {
                let has_failed = self.rng.random_bool(self.loss());
                let copies = self.copies(&id).map(|(copy, _)| copy.clone());
                let event = HomeEvent::CopiesRead {
                    ticket,
                    copies: (!has_failed).then(|| copies.collect()),
                };
                let at = self.now + self.delay();
                self.schedule(at, SimEvent::Coordinator { to: of, event });
            }
            HomeEffect::CheckGroup(group) => {
                let to = self.network_address(of.group, of.member);
                self.schedule(
                    self.now,
                    SimEvent::Network { to, event: NetworkEvent::Check { group } },
                );
            }
            HomeEffect::AskGroup { ticket, group, request, deadline, .. } => {
                self.send_group_request(Sender { ticket, ..of }, &group, request, deadline.0);
            }
            HomeEffect::Execute { ticket, id, operation, idempotency_key, .. } => {
                let by = Sender { ticket, ..of };
                let at = self.now + self.delay() / 4 + self.report_delay(&operation);
                self.schedule(at, SimEvent::Register { by, id, operation, idempotency_key });
            }
            HomeEffect::PersistLoser { ticket, id, value, .. } => {
                self.oracle.record_retained(&id, &value);
                let event = HomeEvent::Persisted { ticket, is_persisted: true };
                self.deliver(of.group, of.group, SimEvent::Coordinator { to: of, event });
            }
            HomeEffect::Publish { ticket, id, state } => {
                let is_persisted = !self.rng.random_bool(self.loss());
                if is_persisted {
                    let record = self.record_of(of.group, &id, state.ownership.epoch, &state.value);
                    (0..HOLDERS).for_each(|holder| self.store_copy(holder, record.clone()));
                }
                let (at, event) =
                    (self.now + self.delay(), HomeEvent::Persisted { ticket, is_persisted });
                self.schedule(at, SimEvent::Coordinator { to: of, event });
            }
            HomeEffect::Yielded { .. } => self.oracle.forks += 1,
            HomeEffect::Adopted { ticket, .. } => {
                let event = HomeEvent::Persisted { ticket, is_persisted: true };
                self.schedule(self.now, SimEvent::Coordinator { to: of, event });
            }
            HomeEffect::Complete { op, outcome } => {
                self.record_hint(op, &outcome);
                self.on_complete(op, &outcome);
            }
            HomeEffect::Respond { op, response } => {
                let Some(by) = self.group_requests.remove(&op) else { return };
                self.deliver(of.group, by.group, group_response(by, Ok(response)));
            }
        }
    }

    pub fn send_group_request(
        &mut self,
        by: Sender,
        group: &str,
        request: Box<GroupRequest>,
        deadline: u64,
    ) {
        let n = self.index_of(group);
        if let GroupRequest::Batch(batch) = &*request {
            *self.batches.entry(batch.kind).or_default() += 1;
        }
        self.reports.partial_responses +=
            u64::from(matches!(*request, GroupRequest::RestOfBatch(_)));
        let is_cut_off =
            self.groups[n].side != self.groups[by.group].side && self.rng.random_bool(0.5);
        let is_undelivered =
            self.groups[n].is_gone || is_cut_off || self.rng.random_bool(self.loss() / 2.0);
        let (error, at) = match is_undelivered {
            true => (GroupRpcError::NotDelivered, self.now + self.delay()),
            false => (GroupRpcError::NoResponse, deadline),
        };
        self.schedule(at, group_response(by, Err(error)));
        if is_undelivered {
            return;
        }
        // Links deliver a change at most once.
        let may_duplicate = !matches!(
            &*request,
            GroupRequest::Execute {
                operation: ObjectOp::Change(_) | ObjectOp::Transfer { .. },
                ..
            } | GroupRequest::ExecuteOrCreate { operation: ObjectOp::Change(_), .. }
        );
        let may_duplicate = match &*request {
            GroupRequest::Batch(_) => request.is_repeatable() || self.bugs.repeats_reports,
            _ => may_duplicate,
        };
        let message = || SimEvent::Group { n, request: request.clone(), by };
        self.send((by.group, n), message, may_duplicate);
    }

    pub fn loss(&self) -> f64 {
        if self.is_healed { 0.0 } else { self.plan.loss }
    }

    /// Sends a request, which may be lost, or duplicated with a long delay.
    pub fn send(
        &mut self,
        (from, to): (usize, usize),
        message: impl Fn() -> SimEvent,
        may_duplicate: bool,
    ) {
        self.deliver(from, to, message());
        let is_connected = self.groups[from].side == self.groups[to].side;
        if may_duplicate
            && is_connected
            && !self.is_healed
            && self.rng.random_bool(self.plan.duplicates)
        {
            let max = if self.rng.random_bool(0.5) { self.length() / 2 } else { 5 * S };
            let at = self.now + self.rng.random_range(0..max);
            self.schedule(at, message());
        }
    }

    /// Sends a message between groups, unless it is lost or they are partitioned.
    pub fn deliver(&mut self, from: usize, to: usize, message: SimEvent) {
        if self.groups[from].side == self.groups[to].side && !self.rng.random_bool(self.loss()) {
            let at = self.now + self.delay();
            self.schedule(at, message);
        }
    }

    pub fn draw_member(&mut self) -> usize {
        self.serving_member.unwrap_or_else(|| self.rng.random_range(0..MEMBERS))
    }

    /// Returns the address of a member's current coordinator.
    pub fn address(&self, group: usize, member: usize) -> Sender {
        let generation = self.groups[group].members[member].generation;
        Sender { group, member, generation, ticket: Ticket(0), is_network: false }
    }

    fn ask_group(&mut self, n: usize, request: Box<GroupRequest>, by: Sender) {
        self.next_op += 1;
        let op = self.next_op;
        self.group_requests.insert(op, by);
        let deadline = MonotonicUs(self.now + 10 * S);
        let from = self.groups[by.group].name.clone();
        let member = self.draw_member();
        self.tell(self.address(n, member), HomeEvent::GroupRequest { op, from, request, deadline });
    }
}

fn group_response(to: Sender, response: Result<GroupResponse, GroupRpcError>) -> SimEvent {
    let ticket = to.ticket;
    if to.is_network {
        let response = response.map_err(|_| NoResponse);
        return SimEvent::Network { to, event: NetworkEvent::HomesResponded { ticket, response } };
    }
    SimEvent::Coordinator { to, event: HomeEvent::GroupResponded { ticket, response } }
}

impl Group {
    /// Returns whether the group is neither gone nor paused.
    pub fn is_up(&self, now: u64) -> bool {
        !self.is_gone && self.sleeps_until <= now
    }
}
