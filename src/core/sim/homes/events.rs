//! Event dispatch and execution of the coordinators' effects.

use rand::Rng;

use super::{
    Group, S, World, WorldEvent, holder_id,
    register::{AtomicRegister, GroupRules},
};
use crate::{
    home::{
        OwnershipChange,
        event::{GroupRpcError, HomeEffect, HomeEvent},
        group_message::{GroupRequest, GroupResponse, ObjectOp},
        holder::{ADOPTION_WINDOW_MS, handle_request_with_faults},
        holder_message::{GRANT_QUORUM, HOLDERS, HolderRequest, PublishedValue},
        publisher::PublishOutcome,
    },
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::IdempotencyKey},
    register::{OpId, RegisterOp, RegisterOutcome},
    state_machine::{NoResponse, StateMachine as _, Ticket},
};

/// The recipient of a completion: one generation of a member, and its ticket.
#[derive(Debug, Clone, Copy)]
pub struct Sender {
    pub group: usize,
    pub member: usize,
    pub generation: u64,
    pub ticket: Ticket,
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
    /// A request to a holder.
    Holder { n: usize, request: HolderRequest, by: Option<Sender> },
    /// A request to a group.
    Group { n: usize, request: Box<GroupRequest>, by: Sender },
    /// A client action, a fault or background work.
    World(WorldEvent),
}

impl World {
    pub fn dispatch(&mut self, sim_event: SimEvent) {
        let at = match &sim_event {
            SimEvent::Coordinator { to, .. } => Some(to.group),
            SimEvent::Register { by, .. } => Some(by.group),
            SimEvent::Group { n, .. } => Some(*n),
            SimEvent::Holder { .. } | SimEvent::World(_) => None,
        };
        if let Some(group) = at.map(|n| &self.groups[n]) {
            if group.is_gone {
                return;
            }
            if group.sleeps_until > self.now {
                let later = group.sleeps_until + self.rng.random_range(0..S);
                return self.schedule(later, sim_event);
            }
        }
        match sim_event {
            SimEvent::Coordinator { to, event } => self.tell(to, event),
            SimEvent::Register { by, id, operation, idempotency_key } => {
                let outcome = self.run_register(by.group, &id, &operation, idempotency_key);
                let delay = self.delay() / 4;
                let event = HomeEvent::Executed { ticket: by.ticket, outcome };
                self.schedule(self.now + delay, SimEvent::Coordinator { to: by, event });
            }
            SimEvent::Holder { n, request, by } => self.ask_holder(n, &request, by),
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
        let now = self.clock_reading(n);
        let group = &mut self.groups[n];
        let register = group.registers.entry(id.clone()).or_default();
        let before = register.clone();
        let mut rules = GroupRules {
            group: &group.name,
            is_federated: group.is_federated,
            floor: group.floor,
            clock: &mut group.clock,
            takes_any_epoch: self.bugs.takes_any_epoch,
            returns_win: self.bugs.returns_win,
        };
        let outcome = register.execute(now, id, operation, idempotency_key, &mut rules);
        if let (RegisterOp::Salvage(salvaged), RegisterOutcome::Done) = (operation, &outcome) {
            self.oracle.record_retained(id, &salvaged.value);
        }
        self.oracle.on_register_changed(id, operation, &before, register);
        let register = register.clone();
        self.check_adoption(id, operation, &before, &register);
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
        if self.plan.has_forks {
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
        let env = self.env(to.group);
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
            HomeEffect::FindHolders { ticket, .. } => {
                let mut nodes: Vec<NodeId> = (0..HOLDERS).map(holder_id).collect();
                nodes.rotate_left(self.rng.random_range(0..HOLDERS));
                let event = HomeEvent::HoldersFound { ticket, nodes, are_new: false };
                self.respond(Sender { ticket, ..of }, event);
            }
            HomeEffect::AskHolder { ticket, node, request } => {
                let by = Sender { ticket, ..of };
                let n = (0..HOLDERS).find(|n| holder_id(*n) == node).unwrap();
                let event = HomeEvent::HolderResponded { ticket, response: Err(NoResponse) };
                self.schedule(self.now + S, SimEvent::Coordinator { to: by, event });
                self.send(|by| SimEvent::Holder { n, request: request.clone(), by }, by, true);
            }
            HomeEffect::AskGroup { ticket, group, request, deadline } => {
                let by = Sender { ticket, ..of };
                let n = self.groups.iter().position(|other| other.name == group).unwrap();
                let is_undelivered =
                    self.groups[n].is_gone || self.rng.random_bool(self.loss() / 2.0);
                let (error, at) = match is_undelivered {
                    true => (GroupRpcError::NotDelivered, self.now + self.delay()),
                    false => (GroupRpcError::NoResponse, deadline.0),
                };
                let event = HomeEvent::GroupResponded { ticket, response: Err(error) };
                self.schedule(at, SimEvent::Coordinator { to: by, event });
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
                let send = |_| SimEvent::Group { n, request: request.clone(), by };
                self.send(send, by, may_duplicate);
            }
            HomeEffect::Execute { ticket, id, operation, idempotency_key, .. } => {
                let by = Sender { ticket, ..of };
                let at = self.now + self.delay() / 4;
                self.schedule(at, SimEvent::Register { by, id, operation, idempotency_key });
            }
            HomeEffect::PersistLoser { ticket, id, value, .. } => {
                self.oracle.record_retained(&id, &value);
                self.respond(of, HomeEvent::LoserPersisted { ticket, is_persisted: true });
            }
            HomeEffect::Yielded { .. } => self.oracle.forks += 1,
            HomeEffect::Adopted { .. } => {}
            HomeEffect::Complete { op, outcome } => self.on_complete(op, &outcome),
            HomeEffect::Respond { op, response } => self.reply(op, response),
        }
    }

    fn loss(&self) -> f64 {
        if self.is_healed { 0.0 } else { self.plan.loss }
    }

    /// Sends a message, which may be lost, or duplicated with a long delay.
    fn send(
        &mut self,
        message: impl Fn(Option<Sender>) -> SimEvent,
        by: Sender,
        may_duplicate: bool,
    ) {
        if !self.rng.random_bool(self.loss()) {
            let at = self.now + self.delay();
            self.schedule(at, message(Some(by)));
        }
        if may_duplicate && !self.is_healed && self.rng.random_bool(self.plan.duplicates) {
            let max = if self.rng.random_bool(0.5) { self.length() / 2 } else { 5 * S };
            let at = self.now + self.rng.random_range(0..max);
            self.schedule(at, message(None));
        }
    }

    /// Sends a response, which may be lost.
    fn respond(&mut self, to: Sender, event: HomeEvent) {
        if !self.rng.random_bool(self.loss()) {
            let at = self.now + self.delay();
            self.schedule(at, SimEvent::Coordinator { to, event });
        }
    }

    fn ask_holder(&mut self, n: usize, request: &HolderRequest, by: Option<Sender>) {
        let is_record = matches!(request, HolderRequest::Publish { .. });
        if is_record && self.plan.deaf_holder == Some(n) && !self.is_healed {
            return;
        }
        let (now, implied) = (self.holder_wall(), self.implied(None));
        let id = request.id().unwrap().clone();
        let location = self.holders[n].locations.entry(id.clone()).or_default();
        if let Some(aged) = location.without_expired_with_faults(self.bugs.faults, now) {
            *location = aged;
        }
        let (response, next) =
            handle_request_with_faults(self.bugs.faults, now, location, request, &implied);
        if let Some(next) = next {
            let has_new_record = next.record != location.record;
            *location = next;
            if has_new_record {
                self.holders[n].since.insert(id.clone(), self.now);
                self.record_published_deletion(&id);
            }
        }
        if let HolderRequest::Publish { claim, .. } = request {
            let home = &claim.payload.claim;
            if let Some(rival) = PublishOutcome::from_responses(home, HOLDERS, [&response]).rival {
                let n = self.groups.iter().position(|other| other.name == home.group).unwrap();
                let generation = self.groups[n].members[0].generation;
                let to = Sender { group: n, member: 0, generation, ticket: Ticket(0) };
                self.respond(to, HomeEvent::RivalHome { id: id.clone(), home: rival });
            }
        }
        if let Some(by) = by {
            self.respond(
                by,
                HomeEvent::HolderResponded { ticket: by.ticket, response: Ok(response) },
            );
        }
    }

    fn record_published_deletion(&mut self, id: &ObjectId) {
        let records =
            self.holders.iter().filter_map(|holder| holder.locations.get(id)?.record.as_ref());
        let deletions = records.filter(|record| record.payload.copy == PublishedValue::Tombstone);
        let mut versions: Vec<_> = deletions.map(|record| record.payload.version).collect();
        versions.sort_unstable();
        if let Some(version) = versions.iter().rev().nth(GRANT_QUORUM - 1) {
            self.oracle.deletion_is_published(id, *version);
        }
    }

    fn ask_group(&mut self, n: usize, request: Box<GroupRequest>, by: Sender) {
        self.next_op += 1;
        let op = self.next_op;
        self.group_requests.insert(op, by);
        let member = self.rng.random_range(0..self.groups[n].members.len());
        let generation = self.groups[n].members[member].generation;
        let deadline = MonotonicUs(self.now + 10 * S);
        let from = self.groups[by.group].name.clone();
        let event = HomeEvent::GroupRequest { op, from, request, deadline };
        self.tell(Sender { group: n, member, generation, ticket: Ticket(0) }, event);
    }

    fn reply(&mut self, op: OpId, response: GroupResponse) {
        let Some(by) = self.group_requests.remove(&op) else { return };
        self.respond(by, HomeEvent::GroupResponded { ticket: by.ticket, response: Ok(response) });
    }
}

impl Group {
    /// Returns whether the group is neither gone nor paused.
    pub fn is_up(&self, now: u64) -> bool {
        !self.is_gone && self.sleeps_until <= now
    }
}
