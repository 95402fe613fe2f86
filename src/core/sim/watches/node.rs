//! A simulated node: its disk, its state machines, and the execution of their effects.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;

use super::{
    MS, S, SimEvent, WORLD, World,
    requests::{Origin, Purpose},
};
use crate::{
    feed::{Feed, FeedEffect, FeedEvent, FeedGroup, FeedOptions, MemberLinks},
    home::{HomeEpoch, OwnershipChange, remote_groups::Contact},
    live::{LiveEffect, LiveEvent, LiveOptions, LivePositions},
    model::moves::Move,
    model::{
        change::Change, hlc::ClockStatus, node_id::NodeId, object::ObjectId, time::MonotonicUs,
        trace::TraceContext,
    },
    register::{
        Ballot, OpId, Register, RegisterEffect, RegisterEvent, RegisterMessage, RegisterOp,
        RegisterOptions, Registers, ShardOwner, Value,
    },
    sim::disk::Disk,
    state_machine::{Now, StateMachine as _, Ticket},
    watch::{
        ConnectionId, Topology, Watcher, WatcherEffect, WatcherEnv, WatcherEvent, WatcherOptions,
    },
    world::{Bounds, Extent},
};

const TICK_US: u64 = 50 * MS;
const PERSIST_US: u64 = 2 * S;

pub struct Node {
    pub id: NodeId,
    pub group: usize,
    pub disk: Disk,
    pub process: Option<Box<Process>>,
    pub generation: u64,
    crashed_at: u64,
    pub is_removed: bool,
    /// The squares that its replicas have ever occupied.
    extent: Extent,
}

pub struct Process {
    pub registers: Registers,
    pub feed: Feed,
    pub watcher: Watcher,
    pub live: LivePositions,
    pub links: MemberLinks,
    tick_at: u64,
    /// The callers of the operations and of the requests to the feed.
    pub operations: BTreeMap<OpId, (Origin, u64)>,
    pub asks: BTreeMap<OpId, (Origin, Ticket)>,
    /// The watcher's requests in flight.
    pub tickets: BTreeSet<Ticket>,
}

impl Node {
    pub fn new(n: usize, group: usize) -> Self {
        Self {
            id: NodeId::from_key([n as u8 + 1; 32]),
            group,
            disk: Disk::default(),
            process: None,
            generation: 0,
            crashed_at: 0,
            is_removed: false,
            extent: Extent::default(),
        }
    }
}

/// The connections whose clients do not read.
struct Blocked(Vec<ConnectionId>);

impl WatcherEnv for Blocked {
    fn is_writable(&self, connection: ConnectionId) -> bool {
        !self.0.contains(&connection)
    }
}

impl World {
    pub(super) fn time(&mut self) -> Now {
        let (monotonic, wall) = (MonotonicUs(self.now), self.wall());
        Now { wall, clock: ClockStatus::InSync, entropy: self.rng.random(), ..Now::at(monotonic) }
    }

    /// Returns the groups with the extents of their replicas.
    fn topology(&self) -> Topology {
        let extent = |group| {
            let members = self.nodes.iter().filter(|node| node.group == group);
            members.fold(Extent::default(), |all, node| all.union(&node.extent))
        };
        let groups = self.groups.iter().enumerate().map(|(at, it)| (it.name.clone(), extent(at)));
        Topology {
            world: WORLD,
            groups: groups.collect(),
            unspilled: Default::default(),
            is_complete: true,
            is_adopting: false,
        }
    }

    pub(super) fn start(&mut self, n: usize) {
        if self.nodes[n].process.is_some() || self.nodes[n].is_removed {
            return;
        }
        let watcher = WatcherOptions {
            tick_us: TICK_US,
            watches_max: 100,
            connection_watches_max: 10,
            groups_max: 10,
            objects_max: 10_000,
            batch_bytes_max: self.plan.batch_bytes,
            stall_us: 2 * S,
        };
        let watcher = Watcher::new(watcher, self.topology()).with_faults(self.bugs.watcher);
        let feed = FeedOptions {
            buffer_len: self.plan.buffer_len,
            evicts_silently: self.bugs.evicts_silently,
            ..FeedOptions::new(TICK_US, PERSIST_US)
        };
        let mut options = RegisterOptions::default();
        options.faults.reports_on_accept = self.bugs.reports_on_accept;
        let node = &mut self.nodes[n];
        let group = &self.groups[node.group];
        let owner = ShardOwner { node: node.id, group: group.name.clone(), incarnation: 1 };
        let live = LiveOptions { tick_us: TICK_US, persist_us: PERSIST_US, objects_max: 100 };
        node.generation += 1;
        node.process = Some(Box::new(Process {
            registers: Registers::new(owner, node.disk.state.clone(), None, options),
            feed: Feed::new(feed, self.rng.random()),
            watcher,
            live: LivePositions::new(live, node.id.tag()),
            links: MemberLinks::default(),
            tick_at: u64::MAX,
            operations: BTreeMap::new(),
            asks: BTreeMap::new(),
            tickets: BTreeSet::new(),
        }));
        let chain = vec![group.configuration.clone()];
        self.trace(n, || "starts".into());
        self.step_registers(n, RegisterEvent::Configured { chain });
        self.report_group(n);
        self.update_links();
    }

    /// Kills a process. Some of its oldest disk jobs complete.
    pub(super) fn crash(&mut self, n: usize) {
        self.trace(n, || "crashes".into());
        for job in self.nodes[n].disk.crash(&mut self.rng) {
            self.write(n, job);
        }
        (self.nodes[n].process, self.nodes[n].crashed_at) = (None, self.now);
        self.count("crashes");
        self.disconnect_all(n);
        self.update_links();
    }

    pub(super) fn report_group(&mut self, n: usize) {
        let mut links = self.process(n).links.clone();
        if self.bugs.denies_links {
            links.unlinked = self.nodes.iter().map(|node| node.id).collect();
        }
        if self.bugs.forgets_links {
            links.opened = 0;
        }
        let group = &self.groups[self.nodes[n].group];
        let contact = |n: &usize| Contact { node: self.nodes[*n].id, peer: String::new() };
        let members = group.members.iter().map(contact).collect();
        let group = FeedGroup { name: group.name.clone(), epoch: group.epoch, members, links };
        self.step_feed(n, FeedEvent::Group(Some(group)));
    }

    /// Makes a job durable, and returns its completion.
    fn write(&mut self, n: usize, job: RegisterEffect) -> RegisterEvent {
        if let RegisterEffect::Persist { writes, .. } = &job {
            assert!(writes.iter().all(|(_, register)| register.is_some()), "a register is deleted");
        }
        let (completion, stored) = self.nodes[n].disk.write(job);
        stored.iter().for_each(|(id, register)| self.on_accepted(n, id, register));
        completion
    }

    /// Records a value as chosen once a majority has accepted its ballot, and advertises the extent.
    fn on_accepted(&mut self, n: usize, id: &ObjectId, register: &Register) {
        let group = self.nodes[n].group;
        let replicas = self.accepted.entry((id.clone(), group, register.accepted)).or_default();
        replicas.insert(n);
        let is_chosen = 2 * replicas.len() > self.groups[group].configuration.members.len();
        let position = register.value.object().and_then(|object| object.position.as_deref());
        if is_chosen && register.accepted != Ballot::NONE {
            self.trace(n, || format!("chosen {id} {:?} {position:?}", register.value.version()));
            let last = self.values.entry((id.clone(), group)).or_default();
            if last.0 < register.accepted {
                *last = (register.accepted, register.value.clone());
            }
            self.chosen.extend(register.value.version().map(|version| (id.clone(), version)));
            self.positions.extend(position.map(|it| ((id.clone(), it.version), it.spot.clone())));
            let expires = register.value.object().is_some_and(|it| it.expires_at.is_some());
            if expires || matches!(register.value, Value::Tombstone(_)) {
                self.deleted.insert(id.clone());
            }
        }
        let Some(spot) = position.and_then(|position| position.spot.as_ref()) else { return };
        let square = Extent::around(WORLD, &Bounds { min: spot.at, max: spot.at });
        let extent = self.nodes[n].extent.clone().union(&square);
        if extent == self.nodes[n].extent {
            return;
        }
        let before = self.topology();
        self.nodes[n].extent = extent;
        if self.topology() != before {
            self.advertise();
        }
    }

    /// Sends the extents to all nodes. They arrive after a second, in order.
    fn advertise(&mut self) {
        for n in 0..self.nodes.len() {
            self.post(S + n as u64 * 50 * MS, self.origin(n), SimEvent::Topology(self.topology()));
        }
    }

    pub(super) fn on_stored(&mut self, n: usize) {
        let Some(job) = self.nodes[n].disk.jobs.pop_front() else { return };
        let event = self.write(n, job);
        self.step_registers(n, event);
    }

    pub(super) fn on_register_message(&mut self, n: usize, from: Origin, message: RegisterMessage) {
        // A link does not outlast its process for long.
        let sender = &self.nodes[from.0];
        let links = self.nodes[n].process.as_ref().map(|process| &process.links);
        if sender.generation == from.1
            && links.is_some_and(|links| !links.unlinked.contains(&sender.id))
            && (sender.process.is_some() || self.now < sender.crashed_at + 80 * MS)
        {
            let (from, trace) = (sender.id, TraceContext::default());
            self.step_registers(n, RegisterEvent::Received { from, message, trace });
        }
    }

    pub(super) fn on_tick(&mut self, n: usize) {
        let now = MonotonicUs(self.now);
        if self.process(n).tick_at != now.0 {
            return;
        }
        self.process(n).tick_at = u64::MAX;
        let is_due = |due: Option<MonotonicUs>| due.is_some_and(|due| due <= now);
        if is_due(self.process(n).registers.next_due()) {
            self.step_registers(n, RegisterEvent::Tick);
        }
        if is_due(self.process(n).feed.next_due()) {
            self.step_feed(n, FeedEvent::Tick);
        }
        if is_due(self.process(n).live.next_due()) {
            self.step_live(n, LiveEvent::Tick);
        }
        if is_due(self.process(n).watcher.next_due()) {
            self.step_watcher(n, WatcherEvent::Tick);
        }
        self.arm_timer(n);
    }

    fn arm_timer(&mut self, n: usize) {
        let now = self.now;
        let Process { registers, feed, watcher, live, tick_at, .. } = self.process(n);
        let due = [registers.next_due(), feed.next_due(), watcher.next_due(), live.next_due()];
        let due = due.into_iter().flatten().min().map(|due| due.0.max(now));
        if let Some(due) = due.filter(|due| due < tick_at) {
            *tick_at = due;
            self.post(due - now, self.origin(n), SimEvent::Tick);
        }
    }

    pub(super) fn step_registers(&mut self, n: usize, event: RegisterEvent) {
        let now = self.time();
        let node = &mut self.nodes[n];
        let process = node.process.as_mut().unwrap();
        for effect in process.registers.step(now, event, &node.disk) {
            match effect {
                RegisterEffect::Send { to, message, .. } => {
                    let to = self.nodes.iter().position(|node| node.id == to).unwrap();
                    self.send(n, self.origin(to), SimEvent::Register(self.origin(n), message));
                }
                RegisterEffect::End { op, ended } => {
                    let (caller, number) = self.process(n).operations.remove(&op).unwrap();
                    self.send(n, caller, SimEvent::Executed(number, Some(ended)));
                }
                RegisterEffect::Changed(change) => {
                    self.trace(n, || {
                        format!(
                            "reports {} {:?} after {:?}",
                            change.id,
                            change.chosen.as_ref().map(Value::latest_version),
                            change.prior
                        )
                    });
                    if change.chosen.is_none() {
                        self.count("unknown outcomes");
                    }
                    if change.chosen.is_some() || !self.bugs.ignores_unknown {
                        self.step_feed(n, FeedEvent::Changed(change));
                    }
                }
                RegisterEffect::Learned(_) | RegisterEffect::Missed { .. } => {}
                job => {
                    self.nodes[n].disk.jobs.push_back(job);
                    let delay_us = self.rng.random_range(0..5 * MS);
                    self.post(delay_us, self.origin(n), SimEvent::Stored);
                }
            }
        }
        self.arm_timer(n);
    }

    pub(super) fn step_feed(&mut self, n: usize, event: FeedEvent) {
        let now = self.time();
        for effect in self.process(n).feed.step(now, event, &()) {
            match effect {
                FeedEffect::Respond { op, response } => {
                    let (caller, ticket) = self.process(n).asks.remove(&op).unwrap();
                    let event = WatcherEvent::Responded { ticket, response: Some(response) };
                    self.send(n, caller, SimEvent::Watcher(ticket, event));
                }
                FeedEffect::Resolve { id } => {
                    let query = OwnershipChange::Refuse { epoch: HomeEpoch::NONE };
                    self.execute(n, n, &id, RegisterOp::ChangeOwnership(query), Purpose::Resolve);
                }
            }
        }
        self.arm_timer(n);
    }

    pub(super) fn step_live(&mut self, n: usize, event: LiveEvent) {
        let now = self.time();
        for effect in self.process(n).live.step(now, event, &()) {
            match effect {
                LiveEffect::Report(moves) => self.step_feed(n, FeedEvent::Moved(moves)),
                LiveEffect::Forget(_) => unreachable!("there is no trigger"),
                // The replicas' live positions serve only fast queries.
                LiveEffect::Send { home: None, .. } => {}
                LiveEffect::Send { home: Some(home), moves } => {
                    let to = self.some_member(self.group_named(&home));
                    self.send(n, self.origin(to), SimEvent::Forwarded(moves));
                }
                LiveEffect::Persist { id, spot, version } => {
                    let change = Change::from(Move::accepted(Some(spot), version));
                    self.execute_at_home(n, &id, RegisterOp::Change(change), Purpose::Persist);
                }
            }
        }
        self.arm_timer(n);
    }

    pub(super) fn step_watcher(&mut self, n: usize, event: WatcherEvent) {
        self.trace(n, || format!("watcher gets {event:?}"));
        let (now, blocked) = (self.time(), Blocked(self.blocked_connections()));
        for effect in self.process(n).watcher.step(now, event, &blocked) {
            self.trace(n, || format!("watcher emits {effect:?}"));
            match effect {
                WatcherEffect::Ask { ticket, group, member, request } => {
                    self.ask(n, ticket, (&group, member), request)
                }
                WatcherEffect::Query { ticket, group, range, after } => {
                    self.query(n, ticket, &group, range, after)
                }
                WatcherEffect::Read { ticket, id } => {
                    self.execute_at_home(n, &id, RegisterOp::Read, Purpose::Read(ticket));
                }
                WatcherEffect::LoadGeofence { .. } => unreachable!("no client watches a geofence"),
                WatcherEffect::Deliver { connection, events } => self.deliver(connection, events),
                WatcherEffect::Close { connection, .. } => self.on_closed(connection),
            }
        }
        self.arm_timer(n);
    }
}
