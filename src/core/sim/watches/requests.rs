//! Requests between simulated nodes: to feeds, safe queries, and operations at an object's home.

use rand::{RngExt as _, seq::IteratorRandom as _};

use super::{MS, S, SimEvent, World};
use crate::{
    feed::{FeedEvent, FeedRequest, ScopeRange},
    home::{GroupName, HomeEpoch, OwnershipChange, OwnershipPhase, remote_groups::Contact},
    live::{LiveEvent, PersistOutcome},
    model::{
        change::WriteRefusal,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::MonotonicUs,
        trace::TraceContext,
    },
    register::{RegisterEvent, RegisterOp, RegisterOutcome},
    spatial::PlacedObject,
    state_machine::Ticket,
    watch::{FoundObject, ScopePage, WatcherEvent},
};

const TIMEOUT_US: u64 = 3 * S;
const ROUND_US: u64 = 1_900 * MS;
/// The number of objects on a page of a query.
const PAGE_LEN: usize = 2;

/// A process: its node and generation.
pub type Origin = (usize, u64);

/// Why an operation runs.
#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "a simulation has few operations at a time")]
pub enum Purpose {
    Client,
    Read(Ticket),
    Resolve,
    Persist,
    /// A step of a transfer between two groups. It is repeated until it succeeds.
    Transfer {
        from: usize,
        to: usize,
        epoch: HomeEpoch,
        step: OwnershipChange,
    },
}

impl World {
    pub(super) fn group_named(&self, name: &GroupName) -> usize {
        self.groups.iter().position(|group| group.name == *name).unwrap()
    }

    /// Returns a member of a group, a running one if there is any.
    pub(super) fn some_member(&mut self, group: usize) -> usize {
        let mut members = self.groups[group].members.clone();
        let first = self.rng.random_range(0..members.len());
        members.rotate_left(first);
        let is_running =
            |n: &usize| self.nodes[*n].process.is_some() && self.faulty_member != Some(*n);
        members.iter().copied().find(is_running).unwrap_or(members[0])
    }

    /// Sends a request. A node that is down refuses the connection at once.
    fn request(&mut self, n: usize, to: usize, request: SimEvent, failure: SimEvent) {
        let is_refused = self.nodes[to].process.is_none() && !self.is_cut(n, to);
        self.post(if is_refused { MS } else { TIMEOUT_US }, self.origin(n), failure);
        self.send(n, self.origin(to), request);
    }

    pub(super) fn ask(
        &mut self,
        n: usize,
        ticket: Ticket,
        (group, member): (&GroupName, Option<Contact>),
        request: FeedRequest,
    ) {
        if request == FeedRequest::Links && !self.plan.has_links {
            return;
        }
        let to = match member {
            Some(member) => self.nodes.iter().position(|node| node.id == member.node).unwrap(),
            None => self.some_member(self.group_named(group)),
        };
        self.process(n).tickets.insert(ticket);
        let failure = SimEvent::Watcher(ticket, WatcherEvent::Responded { ticket, response: None });
        self.request(n, to, SimEvent::Ask(self.origin(n), ticket, request), failure);
    }

    pub(super) fn on_ask(&mut self, n: usize, caller: (Origin, Ticket), request: FeedRequest) {
        let op = self.queue.number();
        self.process(n).asks.insert(op, caller);
        self.step_feed(n, FeedEvent::Request { op, request });
    }

    pub(super) fn query(
        &mut self,
        n: usize,
        ticket: Ticket,
        group: &GroupName,
        range: ScopeRange,
        after: Option<ObjectId>,
    ) {
        let to = self.some_member(self.group_named(group));
        self.process(n).tickets.insert(ticket);
        let failure = SimEvent::Watcher(ticket, WatcherEvent::Queried { ticket, page: None });
        self.request(n, to, SimEvent::Query(self.origin(n), ticket, range, after), failure);
    }

    /// Lists what any reachable replica has in a range. Versions are given only if all of them
    /// agree; otherwise the watcher's read decides.
    pub(super) fn on_query(
        &mut self,
        n: usize,
        (caller, ticket): (Origin, Ticket),
        range: &ScopeRange,
        after: Option<ObjectId>,
    ) {
        let group = &self.groups[self.nodes[n].group];
        let is_reachable =
            |other: &&usize| self.nodes[**other].process.is_some() && !self.is_cut(n, **other);
        let replicas: Vec<_> = group.members.iter().filter(is_reachable).collect();
        let hit = |id: &ObjectId, replica: usize| {
            let object = self.nodes[replica].disk.registers.get(id)?.value.live(self.wall())?;
            match range {
                ScopeRange::Region(area, prefix) => PlacedObject::of(object)
                    .filter(|it| id.as_str().starts_with(prefix) && area.bounds().contains(it.at))
                    .map(|it| Some((it.version, it.moved))),
                ScopeRange::Prefix(prefix) => id.as_str().starts_with(prefix).then_some(None),
                ScopeRange::Id(_) => panic!("an id is read, not queried"),
            }
        };
        let objects = self.ids.iter().filter(|id| Some(*id) > after.as_ref()).filter_map(|id| {
            let hits: Vec<_> = replicas.iter().map(|replica| hit(id, **replica)).collect();
            let first = hits.iter().flatten().next()?;
            Some((id.clone(), first.filter(|_| hits.iter().all(|hit| *hit == Some(*first)))))
        });
        let objects: Vec<_> = objects.take(PAGE_LEN).collect();
        let next = objects.last().filter(|_| objects.len() == PAGE_LEN).map(|(id, _)| id.clone());
        let is_complete = 2 * replicas.len() > group.configuration.members.len();
        let page = is_complete.then_some(ScopePage { objects, next });
        let delay_us = self.rng.random_range(0..self.plan.delay_us);
        self.post(delay_us, self.origin(n), SimEvent::Queried(caller, ticket, page));
    }

    /// Has node `to` run an operation for node `n`.
    pub(super) fn execute(
        &mut self,
        n: usize,
        to: usize,
        id: &ObjectId,
        operation: RegisterOp,
        purpose: Purpose,
    ) {
        let (number, caller) = (self.queue.number(), self.origin(n));
        self.operations.insert(number, (caller, id.clone(), purpose));
        let request = SimEvent::Execute(caller, number, id.clone(), operation);
        self.request(n, to, request, SimEvent::Executed(number, None));
    }

    pub(super) fn execute_at_home(
        &mut self,
        n: usize,
        id: &ObjectId,
        operation: RegisterOp,
        purpose: Purpose,
    ) {
        let home = self.homes[id];
        let to = if self.nodes[n].group == home { n } else { self.some_member(home) };
        self.execute(n, to, id, operation, purpose);
    }

    pub(super) fn on_execute(
        &mut self,
        n: usize,
        caller: (Origin, u64),
        id: ObjectId,
        operation: RegisterOp,
    ) {
        let (op, deadline) = (self.queue.number(), MonotonicUs(self.now + ROUND_US));
        self.process(n).operations.insert(op, caller);
        let trace = TraceContext::default();
        self.step_registers(n, RegisterEvent::Begin { op, id, operation, deadline, trace });
    }

    pub(super) fn on_executed(&mut self, n: usize, number: u64, outcome: Option<RegisterOutcome>) {
        let Some((_, id, purpose)) = self.operations.remove(&number) else { return };
        let home = self.groups[self.homes[&id]].name.clone();
        match (purpose, outcome) {
            (Purpose::Client, _) => {}
            (Purpose::Read(ticket), outcome) => {
                let found = match outcome {
                    Some(RegisterOutcome::Read(object)) => {
                        let live = object.as_ref().and_then(|it| self.some_live_position(it));
                        Some(FoundObject { object, live, home: Some(home) })
                    }
                    _ => None,
                };
                self.step_watcher(n, WatcherEvent::Read { ticket, found });
            }
            (Purpose::Resolve, outcome) => {
                let value = match outcome {
                    Some(RegisterOutcome::Ownership(state)) => Some(state.value),
                    _ => None,
                };
                self.step_feed(n, FeedEvent::Resolved { id, value });
            }
            (Purpose::Persist, outcome) => {
                let is_remote = self.homes[&id] != self.nodes[n].group;
                let outcome = match outcome {
                    Some(RegisterOutcome::Moved(_)) => {
                        PersistOutcome::Done(is_remote.then_some(home))
                    }
                    Some(RegisterOutcome::Refused(WriteRefusal::Missing)) => {
                        PersistOutcome::Missing
                    }
                    _ => PersistOutcome::Failed,
                };
                self.step_live(n, LiveEvent::Persisted { id, outcome });
            }
            (
                Purpose::Transfer { from, to, epoch, step },
                Some(RegisterOutcome::Ownership(state)),
            ) => {
                let step = match step {
                    OwnershipChange::Seal { .. }
                        if matches!(state.ownership.phase, OwnershipPhase::Sealed { .. }) =>
                    {
                        let from = self.groups[from].name.clone();
                        OwnershipChange::Arrive {
                            writes: Box::default(),
                            tracking: Default::default(),
                            version_vector: Default::default(),
                            from,
                            epoch,
                            value: state.value,
                            idempotency_records: Vec::new(),
                        }
                    }
                    OwnershipChange::Arrive { .. } => {
                        self.homes.insert(id.clone(), to);
                        self.count("transfers");
                        OwnershipChange::Leave {
                            of: epoch,
                            to: self.groups[to].name.clone(),
                            next: epoch,
                        }
                    }
                    _ => return self.transferring.retain(|other| *other != id),
                };
                self.continue_transfer(&id, Purpose::Transfer { from, to, epoch, step });
            }
            (purpose @ Purpose::Transfer { .. }, _) => {
                drop(self.stalled_transfers.insert(id, purpose))
            }
        }
    }

    /// Returns a live position that a replica may have of a moving object. It may be outdated, or lost in a crash.
    fn some_live_position(&mut self, object: &Object) -> Option<(Spot, Version)> {
        let stored = object.position.as_ref().filter(|it| self.plan.has_links && it.is_live())?;
        let newer = self.live.iter().filter(|(id, it)| *id == object.id && *it > stored.version);
        let key = newer.choose(&mut self.rng)?.clone();
        self.count("live positions in reads");
        Some((self.positions[&key].clone()?, key.1))
    }

    /// Runs the next step of a transfer on a member of the group that it belongs to.
    pub(super) fn continue_transfer(&mut self, id: &ObjectId, purpose: Purpose) {
        let Purpose::Transfer { from, to, step, .. } = &purpose else { return };
        let n = self.some_member(if matches!(step, OwnershipChange::Arrive { .. }) {
            *to
        } else {
            *from
        });
        if self.nodes[n].process.is_none() {
            return drop(self.stalled_transfers.insert(id.clone(), purpose));
        }
        self.trace(n, || format!("transfers {id}: {purpose:?}"));
        self.execute(n, n, id, RegisterOp::ChangeOwnership(step.clone()), purpose.clone());
    }

    /// Resumes the transfers whose last step has failed or died with its process.
    pub(super) fn resume_transfers(&mut self) {
        let nodes = &self.nodes;
        let is_dead = |_: &u64, ((n, generation), ..): &mut (Origin, ObjectId, Purpose)| {
            nodes[*n].generation != *generation || nodes[*n].process.is_none()
        };
        let dead: Vec<_> =
            self.operations.extract_if(.., is_dead).map(|(_, (_, id, it))| (id, it)).collect();
        for (id, purpose) in dead.into_iter().chain(std::mem::take(&mut self.stalled_transfers)) {
            self.continue_transfer(&id, purpose);
        }
    }
}
