//! Fault injection, and the groups' background work: publishing, draining and garbage collection.

use rand::Rng;

use super::{
    Group, HOUR, Holder, Member, S, World,
    clients::{OutboxEntry, PendingRequest},
    events::{Sender, SimEvent},
    holder_id, objects,
    register::AtomicRegister,
};
use crate::{
    home::{
        HomeEpoch, OwnershipPhase,
        event::HomeEvent,
        group_message::{GroupRequest, ObjectOp},
        holder::{LocationRecord, RECORD_TTL_MS, handle_request_with_faults},
        holder_message::{
            ClaimRefusal, GRANT_QUORUM, HOLDERS, HolderRequest, HomeClaim, ObjectClaim,
            PublishedObject, PublishedValue, Signed,
        },
        known_peers::KnownPeers,
        lost_groups::{LossDeclaration, LostGroups},
        publisher::DrainTask,
    },
    model::{
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    register::{SalvagedValue, Value},
    state_machine::Ticket,
};

#[derive(Debug)]
pub enum WorldEvent {
    Client,
    Transfer,
    Drain(usize),
    Crash,
    Pause,
    GroupLost,
    /// An operator declares a group lost.
    DeclareLost(usize),
    /// Holders scan for orphans; the value counts the scans.
    ScanOrphans(usize),
    /// The members of a group that was declared lost return.
    Returned(usize),
    /// A holder is replaced by an empty one.
    ReplaceHolder,
    /// A new holder has received the handoff.
    HandoffDone(usize),
    /// A holder restarts.
    RestartHolder,
    Publish {
        group: usize,
        id: ObjectId,
        is_regular: bool,
    },
    CollectGarbage,
    /// A group starts draining.
    BeginDrain,
    /// A draining group transfers its objects.
    DrainStep(usize),
    /// A draining group has no objects left, and ends.
    Ended(usize),
    /// The three steps of federation: others discover a standalone group, it learns of them, and it
    /// has published all its objects.
    Discovered(usize),
    Federated(usize),
    Published(usize),
}

impl World {
    pub fn schedule_faults(&mut self) {
        let length = self.length();
        let some: [(usize, fn() -> WorldEvent); 7] = [
            (self.plan.crashes, || WorldEvent::Crash),
            (self.plan.sleeps, || WorldEvent::Pause),
            (self.plan.losses, || WorldEvent::GroupLost),
            (self.plan.replacements, || WorldEvent::ReplaceHolder),
            (if self.bugs.holders_forget { 20 } else { 0 }, || WorldEvent::RestartHolder),
            (12, || WorldEvent::CollectGarbage),
            (self.plan.ends, || WorldEvent::BeginDrain),
        ];
        for (count, world_event) in some {
            for _ in 0..count {
                let at = self.now + self.rng.random_range(0..length);
                self.schedule(at, SimEvent::World(world_event()));
            }
        }
        for (group, id) in (0..self.groups.len()).flat_map(|n| objects().map(|id| (n, id))) {
            let at = self.now + self.rng.random_range(0..8 * HOUR);
            self.schedule(at, SimEvent::World(WorldEvent::Publish { group, id, is_regular: true }));
        }
        let standalone: Vec<_> =
            (0..self.groups.len()).filter(|n| !self.groups[*n].is_known).collect();
        for n in standalone {
            let mut times = [0; 3].map(|_| self.rng.random_range(0..length));
            times.sort_unstable();
            let steps =
                [WorldEvent::Discovered(n), WorldEvent::Federated(n), WorldEvent::Published(n)];
            for (at, world_event) in times.into_iter().zip(steps) {
                self.schedule(self.now + at, SimEvent::World(world_event));
            }
        }
    }

    pub fn apply_world_event(&mut self, world_event: WorldEvent) {
        match world_event {
            WorldEvent::Client => self.client(),
            WorldEvent::Transfer => self.transfer_object(),
            WorldEvent::Drain(n) => self.drain_again(n),
            WorldEvent::Publish { group, id, is_regular } => self.publish(group, &id, is_regular),
            WorldEvent::ScanOrphans(scans) => self.scan_orphans(scans),
            WorldEvent::DeclareLost(n) => {
                self.groups[n].declared_lost = Some(self.holder_wall());
                self.schedule(self.now + 10 * S, SimEvent::World(WorldEvent::ScanOrphans(1)));
                if self.rng.random_bool(0.7) {
                    let at = self.now + self.rng.random_range(0..self.length() / 2);
                    self.schedule(at, SimEvent::World(WorldEvent::Returned(n)));
                }
            }
            WorldEvent::Returned(n) => self.return_lost_group(n),
            WorldEvent::HandoffDone(n) => self.handoff(n),
            WorldEvent::Discovered(n) => self.groups[n].is_known = true,
            WorldEvent::Federated(n) => self.groups[n].is_federated = true,
            WorldEvent::Published(n) => self.check_published(n),
            WorldEvent::CollectGarbage => self.collect_garbage(),
            WorldEvent::DrainStep(n) => self.drain_step(n),
            WorldEvent::Ended(n) => self.end_group(n),
            _ if self.is_healed => {}
            WorldEvent::Crash => {
                let n = self.rng.random_range(0..self.groups.len());
                let member = self.rng.random_range(0..self.groups[n].members.len());
                let group = &mut self.groups[n];
                let generation = group.members[member].generation + 1;
                let faults = (self.bugs, self.plan.has_forks);
                group.members[member] = Member::new(&group.name, (n, member), faults, generation);
            }
            WorldEvent::Pause => {
                let n = self.rng.random_range(0..self.groups.len());
                self.groups[n].sleeps_until = self.now + self.rng.random_range(0..self.plan.sleep);
            }
            WorldEvent::GroupLost => {
                let n = self.rng.random_range(0..self.groups.len());
                self.groups[n].is_gone = true;
                let is_late = self.plan.is_long && self.rng.random_bool(0.7);
                let max = if is_late { 20 * HOUR } else { 5 * S };
                let at = self.now + self.rng.random_range(S / 2..max);
                self.schedule(at, SimEvent::World(WorldEvent::DeclareLost(n)));
            }
            WorldEvent::BeginDrain => self.begin_drain(),
            WorldEvent::ReplaceHolder => self.replace_holder(),
            WorldEvent::RestartHolder => {
                let n = self.rng.random_range(0..HOLDERS);
                self.holders[n].locations.values_mut().for_each(|location| location.claims.clear());
            }
        }
    }

    /// The members of a lost group return, learn of the declaration, join another group and send
    /// their values to the current homes.
    pub fn return_lost_group(&mut self, n: usize) {
        if self.bugs.returns_serving {
            self.groups[n].is_gone = false;
            return;
        }
        let others: Vec<_> = (0..self.groups.len())
            .filter(|other| !self.groups[*other].is_gone && self.groups[*other].is_federated)
            .collect();
        if others.is_empty() {
            return;
        }
        let (group, from) =
            (others[self.rng.random_range(0..others.len())], self.groups[n].name.clone());
        for (id, register) in self.groups[n].registers.clone() {
            let is_sealed = register
                .ownership
                .as_ref()
                .is_some_and(|ownership| matches!(ownership.phase, OwnershipPhase::Sealed { .. }));
            let Some(version) = register.value.version() else { continue };
            if !register.is_home() && !is_sealed {
                continue;
            }
            let (value, mut version_vector) = (register.value, register.version_vector);
            version_vector.observe(&from, version);
            let salvaged = SalvagedValue {
                value,
                version_vector,
                recorded_conflict: None,
                from_lost_group: true,
            };
            let operation = ObjectOp::Salvage(Box::new(salvaged));
            self.outbox.push(OutboxEntry { group, id, operation, is_done: false });
            self.drain(self.outbox.len() - 1);
        }
    }

    /// Resumes all paused groups, and declares all gone groups lost.
    pub fn wake_all(&mut self) {
        for n in 0..self.outbox.len() {
            self.drain_again(n);
        }
        let wall = self.holder_wall();
        for n in 0..self.groups.len() {
            let group = &mut self.groups[n];
            if group.has_ended {
                continue;
            }
            if group.is_gone {
                group.declared_lost.get_or_insert(wall);
                continue;
            }
            group.sleeps_until = self.now;
            if group.successor.is_some() {
                // From now on it drains at short intervals.
                self.schedule(self.now, SimEvent::World(WorldEvent::DrainStep(n)));
            }
            for member in 0..self.groups[n].members.len() {
                let generation = self.groups[n].members[member].generation;
                let to = Sender { group: n, member, generation, ticket: Ticket(0) };
                self.schedule(self.now, SimEvent::Coordinator { to, event: HomeEvent::Tick });
            }
        }
    }

    pub fn holder_wall(&self) -> UnixMs {
        UnixMs(super::START_MS + self.now / super::MS)
    }

    /// Replaces a holder. Unless forks are allowed, at most two of the five await their handoff at
    /// a time.
    fn replace_holder(&mut self) {
        let old: Vec<_> = (0..HOLDERS).filter(|n| !self.holders[*n].is_new).collect();
        if old.len() <= if self.plan.has_forks { 0 } else { HOLDERS - 2 } {
            return;
        }
        let n = old[self.rng.random_range(0..old.len())];
        self.holders[n] = Holder { is_new: true, ..Holder::default() };
        let at = self.now + self.rng.random_range(S / 10..30 * S);
        self.schedule(at, SimEvent::World(WorldEvent::HandoffDone(n)));
    }

    fn handoff(&mut self, n: usize) {
        let now = self.holder_wall();
        let locations = |holder: &Holder| holder.locations.clone().into_iter().collect::<Vec<_>>();
        let others = (0..HOLDERS).filter(|other| *other != n);
        let all: Vec<_> = others.flat_map(|other| locations(&self.holders[other])).collect();
        for (id, location) in all {
            let LocationRecord { claims, record } =
                location.without_expired(now).unwrap_or(location);
            let request = HolderRequest::Handoff { claims, record };
            if request.id().is_none() {
                continue;
            }
            let location = self.holders[n].locations.entry(id).or_default();
            if let Some(next) =
                handle_request_with_faults(self.bugs.faults, now, location, &request, &[]).1
            {
                *location = next;
                self.holders[n].since.insert(request.id().unwrap().clone(), self.now);
            }
        }
        self.holders[n].is_new = false;
    }

    /// Returns the newest copy that every lookup since `before` must have seen: two holders already
    /// had it then.
    pub fn certain_copy(
        &self,
        id: &ObjectId,
        lost: UnixMs,
        before: u64,
    ) -> Option<(HomeEpoch, Version)> {
        let mut known: Vec<_> = self
            .holders
            .iter()
            .filter_map(|holder| {
                let record = &holder.locations.get(id)?.record.as_deref()?.payload;
                let is_valid = record.at.0 + RECORD_TTL_MS >= lost.0;
                (is_valid && *holder.since.get(id)? < before)
                    .then_some((record.claim.epoch, record.version))
            })
            .collect();
        known.sort_unstable();
        known.iter().rev().nth(1).copied()
    }

    /// Counts the holders that have a record of this epoch and version, or a later one.
    fn holders_with_version(&self, id: &ObjectId, epoch: HomeEpoch, value: &Value) -> usize {
        let has = |holder: &&Holder| {
            let record = holder.locations.get(id).and_then(|location| location.record.as_deref());
            record.is_some_and(|record| {
                (record.payload.claim.epoch, Some(record.payload.version))
                    >= (epoch, value.version())
            })
        };
        self.holders.iter().filter(has).count()
    }

    /// Returns the orphans whose adoption holder `n` triggers, as one of the `among` closest.
    pub fn orphans(&self, n: usize, among: usize) -> Vec<ObjectId> {
        let mut lost = LostGroups::default();
        let gone = self.groups.iter().filter_map(|group| Some((group, group.declared_lost?)));
        let declarations = gone.map(|(group, at)| {
            let (lost, by) = (group.name.clone(), "declarer".into());
            Signed::unsigned(LossDeclaration { lost, by, node: holder_id(n), at })
        });
        lost.merge(declarations.collect());
        let (me, all) = (holder_id(n), (0..HOLDERS).map(holder_id));
        let known_peers = KnownPeers::new(me, all);
        let locations = self.holders[n].locations.iter();
        let orphans =
            locations.filter(|location| lost.is_orphan(*location, (me, among), &known_peers));
        orphans.map(|(id, _)| id.clone()).collect()
    }

    fn scan_orphans(&mut self, scans: usize) {
        if self.bugs.leaves_orphans {
            return;
        }
        let up: Vec<_> = (0..self.groups.len())
            .filter(|n| self.groups[*n].is_up(self.now) && self.groups[*n].is_federated)
            .collect();
        let mut is_done = true;
        for n in 0..HOLDERS {
            for id in self.orphans(n, scans.min(HOLDERS)) {
                is_done = false;
                if !up.is_empty() {
                    // A safe read triggers the adoption.
                    self.begin(up[n % up.len()], id, ObjectOp::Read, PendingRequest::Transfer);
                }
            }
        }
        let delay = if is_done && scans >= HOLDERS { HOUR } else { 60 * S };
        if self.now < self.length() || self.is_healed {
            self.schedule(self.now + delay, SimEvent::World(WorldEvent::ScanOrphans(scans + 1)));
        }
    }

    pub fn publish_soon(&mut self, group: usize, id: &ObjectId) {
        let at = self.now + self.rng.random_range(S / 100..5 * S);
        let id = id.clone();
        self.schedule(at, SimEvent::World(WorldEvent::Publish { group, id, is_regular: false }));
    }

    fn publish(&mut self, n: usize, id: &ObjectId, is_regular: bool) {
        if is_regular {
            // Republish after a third of the record's time to live.
            let (at, id) = (self.now + 8 * HOUR, id.clone());
            self.schedule(at, SimEvent::World(WorldEvent::Publish { group: n, id, is_regular }));
        }
        let group = &self.groups[n];
        let Some(register) = group.registers.get(id).filter(|register| register.is_home()) else {
            return;
        };
        if group.is_gone || !group.is_federated {
            return;
        }
        if !group.is_up(self.now) {
            let (at, id) = (group.sleeps_until, id.clone());
            let later = WorldEvent::Publish { group: n, id, is_regular: false };
            return self.schedule(at, SimEvent::World(later));
        }
        let version = register.value.version().unwrap_or_default();
        let copy = match &register.value {
            Value::Live(object) => PublishedValue::Whole(object.clone()),
            _ => PublishedValue::Tombstone,
        };
        let claim =
            HomeClaim { epoch: register.ownership(group.floor).epoch, group: group.name.clone() };
        let record = PublishedObject {
            id: id.clone(),
            claim: claim.clone(),
            version,
            copy,
            at: self.wall(n),
        };
        let request = HolderRequest::Publish {
            claim: Signed::unsigned(ObjectClaim { id: id.clone(), claim }),
            record: Box::new(Signed::unsigned(record)),
        };
        for holder in 0..HOLDERS {
            self.send_to_holder(holder, &request);
        }
    }

    fn send_to_holder(&mut self, n: usize, request: &HolderRequest) {
        let loss = if self.is_healed { 0.0 } else { self.plan.loss };
        if !self.rng.random_bool(loss) {
            let at = self.now + self.delay();
            self.schedule(at, SimEvent::Holder { n, request: request.clone(), by: None });
        }
        if !self.is_healed && self.rng.random_bool(self.plan.duplicates) {
            let at = self.now + self.rng.random_range(0..self.length());
            self.schedule(at, SimEvent::Holder { n, request: request.clone(), by: None });
        }
    }

    fn begin_drain(&mut self) {
        let n = self.rng.random_range(0..self.groups.len());
        let successor = (n + 1) % self.groups.len();
        let is_federated = |n: usize| self.groups[n].is_federated && self.groups[n].is_published;
        if !is_federated(n) || !is_federated(successor) {
            return;
        }
        self.groups[n].successor = Some(successor);
        if !self.bugs.creates_while_draining {
            self.groups[n].floor = HomeEpoch::LAST;
        }
        self.drain_step(n);
    }

    /// Transfers the remaining objects of a draining group (home rule 19). The group ends with a
    /// delay after nothing is left.
    fn drain_step(&mut self, n: usize) {
        let Group { registers, members, successor, name, has_ended, floor, .. } = &self.groups[n];
        if *has_ended {
            return;
        }
        let to = self.groups[successor.unwrap()].name.clone();
        let (from, generation) = (name.clone(), members[0].generation);
        let drain_task = |register: &AtomicRegister| DrainTask::from_state(&register.state(*floor));
        let is_over = registers.values().all(|register| drain_task(register).is_done());
        let left = registers.iter().filter(|(_, register)| drain_task(register).needs_transfer);
        let left: Vec<_> = left.map(|(id, _)| id.clone()).collect();
        let max = if self.plan.is_long && !self.is_healed { 600 * S } else { 5 * S };
        let later = self.now + self.rng.random_range(S / 10..max);
        if is_over || self.bugs.ends_early {
            return self.schedule(later, SimEvent::World(WorldEvent::Ended(n)));
        }
        self.schedule(later, SimEvent::World(WorldEvent::DrainStep(n)));
        if !self.groups[n].is_up(self.now) {
            return;
        }
        self.resume_transfers();
        for id in left {
            self.next_op += 1;
            let operation = ObjectOp::Transfer { to: to.clone() };
            let request = Box::new(GroupRequest::Execute { id, operation, idempotency_key: None });
            let deadline = MonotonicUs(self.now + 30 * S);
            let event =
                HomeEvent::GroupRequest { op: self.next_op, from: from.clone(), request, deadline };
            self.tell(Sender { group: n, member: 0, generation, ticket: Ticket(0) }, event);
        }
    }

    /// Ends a group. Its members join the successor, with their outboxes.
    fn end_group(&mut self, n: usize) {
        let successor = self.groups[n].successor.unwrap();
        (self.groups[n].is_gone, self.groups[n].has_ended) = (true, true);
        self.outbox
            .iter_mut()
            .filter(|outbox_entry| outbox_entry.group == n)
            .for_each(|outbox_entry| outbox_entry.group = successor);
    }

    /// Members scan for unfinished transfers and resume them.
    fn resume_transfers(&mut self) {
        for n in 0..self.groups.len() {
            let group = &self.groups[n];
            let unfinished =
                group.registers.iter().filter(|(_, register)| !register.has_no_transfer());
            let ids: Vec<_> = unfinished.map(|(id, _)| id.clone()).collect();
            if !ids.is_empty() && group.is_federated && group.is_up(self.now) {
                let generation = group.members[0].generation;
                let to = Sender { group: n, member: 0, generation, ticket: Ticket(0) };
                self.tell(to, HomeEvent::UnfinishedTransfers { ids });
            }
        }
    }

    /// Groups purge the registers that are no longer needed. The floor prevents their resurrection
    /// (home rule 9).
    fn collect_garbage(&mut self) {
        if !self.bugs.abandons_transfers {
            self.resume_transfers();
        }
        for n in 0..self.groups.len() {
            for id in objects() {
                let env = self.env(n);
                let is_lost = |group: &str| env.lost.contains_key(group);
                let group = &self.groups[n];
                let Some(register) = group.registers.get(&id) else { continue };
                let ownership = register.ownership(group.floor);
                let is_tombstone = matches!(register.value, Value::Tombstone(_));
                let is_published = !is_tombstone
                    || self.holders_with_version(&id, ownership.epoch, &register.value)
                        >= GRANT_QUORUM
                    || self.bugs.drops_unpublished;
                let may = register.may_be_dropped(is_lost, self.bugs.forgets_receipts);
                if !group.is_federated || !group.is_up(self.now) {
                    continue;
                }
                if !may || !is_published {
                    continue;
                }
                let name = group.name.clone();
                let group = &mut self.groups[n];
                group.registers.remove(&id);
                if !self.bugs.no_floor {
                    group.floor = group.floor.max(ownership.top);
                }
                if is_tombstone && self.rng.random_bool(0.5) {
                    let claim = HomeClaim { epoch: ownership.epoch, group: name };
                    let refusal = Signed::unsigned(ClaimRefusal { id, claim });
                    let request = HolderRequest::Revoke(refusal);
                    (0..HOLDERS).for_each(|holder| self.send_to_holder(holder, &request));
                }
            }
        }
    }

    /// Marks a formerly standalone group as published once the holders have all its objects.
    fn check_published(&mut self, n: usize) {
        let Group { registers, floor, is_federated, .. } = &self.groups[n];
        // Sealed objects count too: possibly no other group knows of them.
        let is_all_published = registers.iter().all(|(id, register)| {
            let ownership = register.ownership(*floor);
            register.value == Value::Absent
                || self.holders_with_version(id, ownership.epoch, &register.value) >= GRANT_QUORUM
        });
        if *is_federated && is_all_published {
            self.groups[n].is_published = true;
            return;
        }
        if *is_federated {
            for id in objects() {
                self.publish_soon(n, &id);
            }
        }
        let again = if self.plan.is_long { 600 * S } else { 7 * S };
        self.schedule(self.now + again, SimEvent::World(WorldEvent::Published(n)));
    }
}
