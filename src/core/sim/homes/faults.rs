//! Fault injection, and the groups' background work: draining and garbage collection.

use rand::RngExt as _;

use super::{
    Group, HOUR, MEMBERS, S, World,
    clients::{OutboxEntry, PendingRequest},
    events::SimEvent,
    network::REPLICATION_FACTOR,
    objects,
    register::AtomicRegister,
};
use crate::{
    home::{
        event::HomeEvent,
        group_message::{GroupRequest, ObjectOp},
        holder_message::PublishedObject,
        publisher::DrainTask,
        resumption::UnfinishedTransfer,
    },
    model::{
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    network::FloorChange,
    network_node::event::NetworkEvent,
    register::{SalvagedValue, Value},
};

#[derive(Debug)]
pub enum WorldEvent {
    Client,
    Transfer,
    /// Several transfers at once, and a fault soon after.
    Burst,
    Drain(usize),
    /// One member restarts from its disk.
    Crash,
    /// All groups stop, and restart in any order.
    ColdStart,
    Pause,
    /// Some groups are cut off from the others.
    Partition,
    Reconnect,
    /// A member misses table changes for a while.
    Deafen,
    /// Another member leads a group.
    Election,
    /// A group falls below its replication factor, or reaches it again. Its slots follow.
    Resize,
    /// A forced change loses a group's directory entries and its table register.
    Force,
    GroupLost,
    /// An operator declares all groups lost that are gone, and repeats that until it is done.
    DeclareLost,
    ScanOrphans,
    /// The members of a group that was declared lost return.
    Returned(usize),
    Publish {
        group: usize,
        id: ObjectId,
        is_regular: bool,
    },
    StoreCopy(usize, PublishedObject),
    CollectGarbage,
    /// A group starts draining.
    BeginDrain,
    /// A draining group transfers its objects.
    DrainStep(usize),
    /// The network has released a draining group.
    Ended(usize),
    /// Others discover a group.
    Discovered(usize),
    /// A group learns of the others.
    Federated(usize),
    RaiseFloor {
        group: usize,
        by: usize,
        floor: FloorChange,
    },
    /// A group's joint configuration ends.
    ChangeDone {
        group: usize,
        epoch: u64,
    },
}

impl World {
    pub fn schedule_faults(&mut self) {
        let (length, plan) = (self.length(), &self.plan);
        let some: [(usize, fn() -> WorldEvent); 11] = [
            (plan.crashes, || WorldEvent::Crash),
            (plan.cold_starts, || WorldEvent::ColdStart),
            (plan.sleeps, || WorldEvent::Pause),
            (plan.partitions, || WorldEvent::Partition),
            (plan.stale_members, || WorldEvent::Deafen),
            (plan.crashes, || WorldEvent::Election),
            (plan.resizes, || WorldEvent::Resize),
            (plan.forces, || WorldEvent::Force),
            (plan.losses.min(1), || WorldEvent::GroupLost),
            (12, || WorldEvent::CollectGarbage),
            (plan.ends, || WorldEvent::BeginDrain),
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
        let unknown: Vec<_> =
            (0..self.groups.len()).filter(|n| !self.groups[*n].is_known).collect();
        for n in unknown {
            let mut times = [0; 2].map(|_| self.rng.random_range(0..length));
            times.sort_unstable();
            if self.groups[n].is_published {
                // It is founded among the others.
                times[1] = times[0];
            }
            for (at, event) in
                times.into_iter().zip([WorldEvent::Discovered(n), WorldEvent::Federated(n)])
            {
                self.schedule(self.now + at, SimEvent::World(event));
            }
        }
        if self.groups.iter().any(|group| group.side != 0) {
            let at = self.now + self.rng.random_range(0..length);
            self.schedule(at, SimEvent::World(WorldEvent::Reconnect));
        }
    }

    pub fn apply_world_event(&mut self, world_event: WorldEvent) {
        let n = self.rng.random_range(0..self.groups.len());
        let member = self.rng.random_range(0..MEMBERS);
        match world_event {
            WorldEvent::Client => self.client(),
            WorldEvent::Transfer => self.transfer_object(),
            WorldEvent::Burst if self.plan.has_reports => self.report_burst(member),
            WorldEvent::Burst => self.burst(member),
            WorldEvent::Drain(n) => self.drain_again(n),
            WorldEvent::Publish { group, id, is_regular } => self.publish(group, &id, is_regular),
            WorldEvent::StoreCopy(holder, record) => self.store_copy(holder, record),
            WorldEvent::ScanOrphans => self.scan_orphans(),
            WorldEvent::DeclareLost => self.declare_lost(),
            WorldEvent::Returned(n) => self.return_lost_group(n),
            WorldEvent::Discovered(n) => {
                self.groups[n].is_known = true;
                self.notify_all();
            }
            WorldEvent::Federated(n) => {
                self.groups[n].is_federated = true;
                self.notify_members(n);
                objects().iter().for_each(|id| self.publish_soon(n, id));
            }
            WorldEvent::CollectGarbage => self.collect_garbage(),
            WorldEvent::DrainStep(n) => self.drain_step(n),
            WorldEvent::Ended(n) => self.end_group(n),
            WorldEvent::RaiseFloor { group, by, floor } => self.raise_floor(group, by, floor),
            WorldEvent::ChangeDone { group: n, epoch } => {
                let group = &mut self.groups[n];
                if group.epoch == epoch {
                    (group.epoch, group.is_stable) = (epoch + 1, true);
                    self.notify_members(n);
                }
            }
            WorldEvent::Reconnect => {
                self.groups.iter_mut().for_each(|group| group.side = 0);
                self.notify_all();
            }
            _ if self.is_healed => {}
            WorldEvent::Crash => self.crash(n, member),
            WorldEvent::ColdStart => {
                for n in 0..self.groups.len() {
                    self.groups[n].sleeps_until = self.now + self.draw_duration();
                    (0..MEMBERS).for_each(|member| self.crash(n, member));
                }
            }
            WorldEvent::Pause => self.groups[n].sleeps_until = self.now + self.draw_duration(),
            WorldEvent::Partition => {
                for n in 0..self.groups.len() {
                    self.groups[n].side = self.rng.random_range(0..2);
                }
                let at = self.now + 2 * self.draw_duration();
                self.schedule(at, SimEvent::World(WorldEvent::Reconnect));
            }
            WorldEvent::Deafen => {
                self.groups[n].members[member].deaf_until = self.now + 2 * self.draw_duration();
            }
            WorldEvent::Election => {
                self.groups[n].leader = member;
                self.notify_members(n);
            }
            WorldEvent::Resize => {
                let is_full_sized = self.groups[n].member_count == REPLICATION_FACTOR;
                self.resize(n, if is_full_sized { 1 } else { REPLICATION_FACTOR });
            }
            WorldEvent::Force if self.groups[n].table_floor.is_none() => {}
            WorldEvent::Force => {
                self.groups[n].forced += 1;
                self.groups[n].registers.retain(|id, _| !id.is_network_state());
                self.resize(n, self.groups[n].member_count);
            }
            WorldEvent::GroupLost => {
                for n in
                    (n..n + self.plan.losses).map(|n| n % self.groups.len()).collect::<Vec<_>>()
                {
                    self.lose(n);
                }
                let is_late = self.plan.is_long && self.rng.random_bool(0.7);
                let at = self.now
                    + self.rng.random_range(S / 2..if is_late { 80 * HOUR } else { 5 * S });
                self.schedule(at, SimEvent::World(WorldEvent::DeclareLost));
            }
            WorldEvent::BeginDrain => self.begin_drain(n),
        }
    }

    fn draw_duration(&mut self) -> u64 {
        self.rng.random_range(0..self.plan.sleep)
    }

    fn notify_all(&mut self) {
        (0..self.groups.len()).for_each(|n| self.notify_members(n));
    }

    pub fn crash(&mut self, n: usize, member: usize) {
        let it = &mut self.groups[n].members[member];
        (it.generation, it.alarm, it.table) = (it.generation + 1, None, it.disk.clone());
        self.start_member(n, member);
    }

    /// Changes the members of a group.
    pub fn resize(&mut self, n: usize, member_count: u32) {
        self.groups[n].member_count = member_count;
        self.begin_change(n);
        self.groups[n].layout_epoch = self.groups[n].epoch;
    }

    pub fn lose(&mut self, n: usize) {
        self.groups[n].is_gone = true;
        for id in objects() {
            let register = self.groups[n].registers.get(&id);
            // An object that is sealed is lost too, unless it has arrived.
            let is_home = |group: &Group| {
                !group.is_gone && group.registers.get(&id).is_some_and(AtomicRegister::is_home)
            };
            let is_only_copy =
                register.is_some_and(AtomicRegister::is_sealed) && !self.groups.iter().any(is_home);
            if is_only_copy || register.is_some_and(AtomicRegister::is_home) {
                self.oracle.on_home_lost(&id);
            }
        }
        self.notify_all();
    }

    pub fn declare_lost(&mut self) {
        let mut is_done = true;
        let first = self.rng.random_range(0..self.groups.len() * MEMBERS);
        let members =
            (0..self.groups.len() * MEMBERS).map(|it| (it + first) % (self.groups.len() * MEMBERS));
        for (n, member) in members.map(|it| (it / MEMBERS, it % MEMBERS)).collect::<Vec<_>>() {
            let table = self.groups[n].members[member].table.as_ref().map(|it| &it.table);
            let is_missing =
                |it: &&Group| it.is_gone && table.is_some_and(|table| table.is_live(&it.name));
            let groups: Vec<_> =
                self.groups.iter().filter(is_missing).map(|it| it.name.clone()).collect();
            if self.groups[n].is_gone || groups.is_empty() {
                continue;
            }
            is_done = false;
            if self.groups[n].is_up(self.now)
                && self.groups[n].members[member].deaf_until <= self.now
            {
                self.tell_network(
                    self.network_address(n, member),
                    NetworkEvent::DeclareLost { op: 0, groups },
                );
                // Sometimes a second operator does the same at another node.
                if self.is_healed || self.rng.random_bool(0.7) {
                    break;
                }
            }
        }
        let delay = if self.plan.is_long && !self.is_healed { 3 * HOUR } else { 10 * S };
        if !is_done && !self.is_healed {
            self.schedule(self.now + delay, SimEvent::World(WorldEvent::DeclareLost));
        }
    }

    pub fn on_declared_lost(&mut self, n: usize) {
        self.groups[n].declared_at = self.now;
        self.cancel_last_drain();
        self.schedule(self.now + 10 * S, SimEvent::World(WorldEvent::ScanOrphans));
        if self.plan.losses > 0 && !self.is_healed && self.rng.random_bool(0.7) {
            let at = self.now + self.rng.random_range(0..self.length() / 2);
            self.schedule(at, SimEvent::World(WorldEvent::Returned(n)));
        }
    }

    /// The members of a lost group return, learn of the declaration, join another group and send
    /// their values to the current homes.
    pub fn return_lost_group(&mut self, n: usize) {
        if self.is_healed {
            return;
        }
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
        for (id, register) in
            self.groups[n].registers.clone().into_iter().filter(|(id, _)| !id.is_hidden())
        {
            let Some(version) = register.value.version() else { continue };
            if !register.is_home() && !register.is_sealed() {
                continue;
            }
            let (value, mut version_vector) = (register.value, register.version_vector);
            version_vector.observe(&from, version);
            let salvaged = SalvagedValue {
                carried: None,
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

    /// Ends all pauses and partitions, and restarts the network protocol with short intervals.
    pub fn wake_all(&mut self) {
        for n in 0..self.outbox.len() {
            self.drain_again(n);
        }
        let waiting = std::mem::take(&mut self.paused);
        for n in 0..self.groups.len() {
            let group = &mut self.groups[n];
            (group.sleeps_until, group.side) = (self.now, 0);
            if group.successor.is_some() {
                // From now on it drains at short intervals.
                self.schedule(self.now, SimEvent::World(WorldEvent::DrainStep(n)));
            }
            for member in 0..MEMBERS {
                self.groups[n].members[member].deaf_until = 0;
                self.start_network_node(n, member);
                let to = self.address(n, member);
                self.schedule(self.now, SimEvent::Coordinator { to, event: HomeEvent::Tick });
            }
        }
        for key in waiting {
            if let Some(sim_event) = self.queue.events.remove(&key) {
                self.schedule(self.now, sim_event);
            }
        }
    }

    pub fn holder_wall(&self) -> UnixMs {
        UnixMs(super::START_MS + self.now / super::MS)
    }

    pub fn begin_drain(&mut self, n: usize) {
        let successor = (n + 1) % self.groups.len();
        if !self.groups[n].is_federated || !self.groups[successor].is_federated {
            return;
        }
        self.groups[n].successor = Some(successor);
        self.begin_change(n);
        self.drain_step(n);
    }

    /// Cancels the drain of the only group that is left (home rule 19).
    fn cancel_last_drain(&mut self) {
        let left = Vec::from_iter((0..self.groups.len()).filter(|n| !self.groups[*n].is_gone));
        if let [n] = left[..]
            && !self.bugs.drains_without_successor
            && self.groups[n].successor.take().is_some()
        {
            self.groups[n].is_drained = false;
            self.begin_change(n);
        }
    }

    /// Transfers the remaining objects of a draining group (home rule 19).
    fn drain_step(&mut self, n: usize) {
        let Group { registers, successor, name, floor, .. } = &self.groups[n];
        let Some(successor) = *successor else { return };
        let (from, to) = (name.clone(), self.groups[successor].name.clone());
        let visible = registers.iter().filter(|(id, _)| !id.is_hidden());
        let tasks: Vec<_> = visible
            .map(|(id, it)| (id.clone(), DrainTask::from_state(&it.state(*floor))))
            .collect();
        if tasks.iter().all(|(_, task)| task.is_done()) || self.bugs.ends_early {
            self.groups[n].is_drained = true;
            return self.notify_members(n);
        }
        let max = if self.plan.is_long && !self.is_healed { 2 * HOUR } else { 10 * S };
        let later = self.now + self.rng.random_range(S / 10..max);
        self.schedule(later, SimEvent::World(WorldEvent::DrainStep(n)));
        if !self.groups[n].is_up(self.now) {
            return;
        }
        self.resume_transfers();
        for (id, _) in tasks.into_iter().filter(|(_, task)| task.needs_transfer) {
            self.next_op += 1;
            let operation = ObjectOp::Transfer { to: to.clone() };
            let request = Box::new(GroupRequest::Execute { id, operation, idempotency_key: None });
            let deadline = MonotonicUs(self.now + 30 * S);
            let event =
                HomeEvent::GroupRequest { op: self.next_op, from: from.clone(), request, deadline };
            self.tell(self.address(n, 0), event);
        }
    }

    /// Ends a group. Its members join the successor, with their outboxes.
    fn end_group(&mut self, n: usize) {
        let Some(successor) = self.groups[n].successor else { return };
        (self.groups[n].is_gone, self.groups[n].has_ended) = (true, true);
        self.outbox
            .iter_mut()
            .filter(|outbox_entry| outbox_entry.group == n)
            .for_each(|outbox_entry| outbox_entry.group = successor);
        self.notify_all();
    }

    /// Members scan for unfinished transfers and resume them.
    fn resume_transfers(&mut self) {
        for n in 0..self.groups.len() {
            let group = &self.groups[n];
            let unfinished =
                group.registers.iter().filter(|(_, register)| !register.has_no_transfer());
            let transfers = unfinished.map(|(id, register)| UnfinishedTransfer {
                id: id.clone(),
                target: register.ownership.as_ref().and_then(|it| it.sealed_for().cloned()),
            });
            let transfers: Vec<_> = transfers.collect();
            if !transfers.is_empty() && group.is_federated && group.is_up(self.now) {
                self.tell(self.address(n, 0), HomeEvent::UnfinishedTransfers { transfers });
            }
        }
    }

    /// Groups purge the registers that are no longer needed. A tombstone must be published, and
    /// recorded in the directory (home rule 9).
    fn collect_garbage(&mut self) {
        if !self.bugs.abandons_transfers {
            self.resume_transfers();
        }
        self.expire_copies();
        for (n, id) in (0..self.groups.len()).flat_map(|n| objects().map(|id| (n, id))) {
            let group = &self.groups[n];
            let is_active = group.is_federated && group.is_up(self.now);
            let Some(register) = group.registers.get(&id).filter(|_| is_active) else { continue };
            let (epoch, version) =
                (register.ownership(group.floor).epoch, register.value.version());
            match version.filter(|_| register.is_home() && !self.bugs.drops_unpublished) {
                None => self.purge(n, &id, version),
                Some(version)
                    if register.value.object().is_none()
                        && self.is_published(&id, epoch, &register.value) =>
                {
                    self.next_op += 1;
                    let (op, deadline) = (self.next_op, MonotonicUs(self.now + 5 * S));
                    self.requests.insert(op, PendingRequest::Purge(n, id.clone(), version));
                    self.tell(
                        self.address(n, 0),
                        HomeEvent::RecordDelete { op, id, epoch, version, deadline },
                    );
                }
                Some(_) => {}
            }
        }
    }

    /// Purges a register if it still has this version. The floor prevents its resurrection.
    pub fn purge(&mut self, n: usize, id: &ObjectId, version: Option<Version>) {
        let is_lost = |name: &str| self.groups[self.index_of(name)].declared_lost.is_some();
        let register = self.groups[n].registers.get(id).filter(|register| {
            register.value.version() == version
                && register.may_be_dropped(is_lost, self.bugs.forgets_receipts)
        });
        let Some(ownership) = register.map(|it| it.ownership(self.groups[n].floor)) else { return };
        let group = &mut self.groups[n];
        let was_tombstone =
            matches!(group.registers.remove(id).unwrap().value, Value::Tombstone(_));
        if !self.bugs.no_floor {
            group.floor = group.floor.max(ownership.top);
        }
        if was_tombstone && self.rng.random_bool(0.7) {
            let (to, event) =
                (self.address(n, 0), HomeEvent::Purged { id: id.clone(), epoch: ownership.epoch });
            self.schedule(self.now, SimEvent::Coordinator { to, event });
        }
    }
}
