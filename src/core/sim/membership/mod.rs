//! Deterministic simulation of a network of membership state machines.
//!
//! Messages are lost, delayed and duplicated. Nodes crash and restart, possibly with a new address
//! or an empty disk. Processes pause, clocks jump, and links are cut between two nodes or two
//! halves of the network. Separate runs also roll back and clone disks.

pub mod bootstrap;
pub mod clones;
pub mod convergence;
pub mod faults;
mod leases;
mod migration;
pub mod oracle;
pub mod raft;
pub mod runtime;
mod split_prevention;
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::kernel::count_step;
use crate::{
    boot::BootRegistry,
    group::{
        Member,
        advert::{GroupAdvert, Seeker, Whereabouts},
        advert_cache::AdvertCache,
        log_state::LogState,
        table::GroupTable,
        view::Founder,
    },
    membership::{
        AskFailure, Membership, MembershipConfig, MembershipEvent, MembershipFaults,
        MembershipHardState, MembershipRequest, MembershipResponse, RecoveryEntries, RequestId,
        SearchGoal,
    },
    model::{node_id::NodeId, time::MonotonicUs},
    sim::kernel::{self, Addressed, Cuts, MS, Queue, S, pair},
    state_machine::Ticket,
    world::Position,
};
use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use clones::{BootRecords, BootStamp, VoterClones};
use oracle::Oracle;
use raft::{Disk, Raft, RaftMsg};

/// One machine: its disk and, if running, its process.
pub struct Node {
    pub id: NodeId,
    pub permanent: bool,
    /// Whether its `group.quorumLossGrace` is `never`.
    pub forbids_split: bool,
    /// The incarnation that an operator has declared lost. Its log may differ from the group's.
    pub lost_incarnation: Option<u64>,
    pub address: String,
    pub hard_state: MembershipHardState,
    pub disk: Option<Disk>,
    /// Counts the successive logs of this node.
    pub log_number: u64,
    pub epoch_seen: (u64, u64),
    pub process: Option<Process>,
    pub generation: u64,
    pub clock_offset: u64,
    pub up_since: u64,
    /// Set while a command that makes the node leave may be in flight.
    pub leave_requested: bool,
    /// The incarnation that was leaving before the last restart; its super-peer may still have its
    /// removal queued.
    pub leaving_incarnation: Option<u64>,
    /// End of the process's pause.
    pub paused_until: u64,
    /// Latest possible end of a rejoin ban.
    pub banned_until: u64,
    /// The other seekers that its last search has found.
    pub seekers_found: usize,
    /// Offset of the wall clock from simulated time.
    pub wall_offset_ms: i64,
    pub boots: Option<BootRecords>,
}

impl Node {
    pub fn new(id: NodeId, address: String, hard_state: MembershipHardState) -> Self {
        Self {
            id,
            permanent: false,
            forbids_split: false,
            lost_incarnation: None,
            address,
            hard_state,
            disk: None,
            log_number: 0,
            epoch_seen: (0, 0),
            process: None,
            generation: 0,
            clock_offset: 0,
            up_since: 0,
            leave_requested: false,
            leaving_incarnation: None,
            paused_until: 0,
            banned_until: 0,
            seekers_found: 0,
            wall_offset_ms: 0,
            boots: None,
        }
    }
}

/// Sender, its generation and its ticket; for `Confirm`, also the group and incarnation.
pub type InboundRequest = (usize, u64, Ticket, Option<(String, u64)>);

/// A running process.
pub struct Process {
    pub membership: Membership,
    /// Present only in the runs that migrate nodes.
    pub position_updater: Option<crate::position::PositionUpdater>,
    pub raft: Option<Raft>,
    pub boots: Option<BootRegistry>,
    pub open_tickets: BTreeSet<Ticket>,
    /// Requests from other nodes that await a response.
    pub inbound: BTreeMap<RequestId, InboundRequest>,
    pub admin_requests: BTreeSet<RequestId>,
    pub next_request: u64,
    pub wake: u64,
    pub link_targets: BTreeMap<NodeId, String>,
    /// Whether each link is up, and since when.
    pub links: BTreeMap<NodeId, (bool, u64)>,
    pub advert: Option<GroupAdvert>,
    /// Adverts received directly from super-peers. A dead one's advert remains until it expires.
    pub advert_cache: AdvertCache,
    pub seeker: Option<Seeker>,
    pub whereabouts: Option<Whereabouts>,
}

pub enum SimEvent {
    Wake,
    RaftTick,
    CheckLinks,
    /// A paused process resumes.
    Resumed,
    /// A message with its sender's boot stamp.
    Stamped(usize, Box<BootStamp>, Box<SimEvent>),
    Step(Box<MembershipEvent>),
    /// A rescan attempt, which succeeds once every object has its quorums.
    Rescan {
        group: String,
        epoch: u64,
    },
    Persist(Ticket, MembershipHardState),
    LogTask(Ticket, LogTask),
    Find {
        ticket: Ticket,
        near: Position,
        until: u64,
        goal: SearchGoal,
    },
    Request {
        from: usize,
        generation: u64,
        ticket: Ticket,
        request: Box<MembershipRequest>,
    },
    Response {
        ticket: Ticket,
        by: NodeId,
        response: Box<MembershipResponse>,
    },
    TimedOut(Ticket, TicketKind),
    /// A Raft message. Requests address one incarnation; responses (`None`) address any.
    Raft {
        from: usize,
        group: String,
        incarnation: Option<u64>,
        message: RaftMsg,
    },
}

#[derive(Clone, Copy)]
pub enum TicketKind {
    Ask,
    Propose,
    ChangeMembership,
}

pub enum LogTask {
    Found(Box<GroupTable>),
    Follow(String, u64),
    Recover(Box<RecoveryEntries>),
    Leave,
}

/// The simulated network and its nodes.
pub struct Sim {
    pub now: u64,
    pub rng: SmallRng,
    pub nodes: Vec<Node>,
    pub oracle: Oracle,
    pub config: MembershipConfig,
    pub loss: f64,
    pub dup: f64,
    pub delay_us: u64,
    pub cut: Cuts,
    /// Start of each node pair's uninterrupted connectivity.
    pub connected_since: BTreeMap<(usize, usize), u64>,
    /// The incarnations that no node reached when their removal was last proposed.
    pub justified_removals: BTreeSet<(NodeId, u64)>,
    /// Per group: its epoch, and the time since which it has had a free slot.
    pub free_slots: BTreeMap<String, (u64, Option<u64>)>,
    /// Number of objects per group.
    pub objects: u32,
    pub clones: Option<VoterClones>,
    pub steps: u64,
    pub proposals: u64,
    queue: Queue<Addressed<SimEvent>>,
}

/// Returns a configuration with short timeouts, in the same proportions as the defaults, so that
/// one run covers them all.
pub fn config(faults: MembershipFaults) -> MembershipConfig {
    let settings = Founder::example(1).settings;
    let mut config = MembershipConfig::new(5, settings);
    config.discovery_window_us = 2 * S;
    config.provisional_poll_us = 6 * S;
    config.election_timeout_us = 5 * S;
    config.health_check_us = 2 * S;
    config.remove_after_us = 15 * S;
    config.quorum_loss_grace_us = 20 * S;
    config.suspect_after_us = 3 * S;
    config.rejoin_ban_us = 20 * S;
    config.faults = faults;
    config
}

impl Sim {
    pub fn new(seed: u64, count: usize, config: MembershipConfig) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let nodes = (0..count)
            .map(|n| {
                let mut key = [n as u8 + 1; 32];
                key[0] = rng.random();
                Node {
                    clock_offset: rng.random_range(0..1_000 * S),
                    ..Node::new(
                        NodeId::from_key(key),
                        format!("n{n}:0"),
                        MembershipHardState::default(),
                    )
                }
            })
            .collect();
        Self {
            now: S,
            rng,
            nodes,
            oracle: Oracle::new(config.voters),
            config,
            loss: 0.0,
            dup: 0.0,
            delay_us: 20 * MS,
            cut: BTreeSet::new(),
            connected_since: BTreeMap::new(),
            justified_removals: BTreeSet::new(),
            free_slots: BTreeMap::new(),
            objects: 0,
            clones: None,
            steps: 0,
            proposals: 0,
            queue: Queue::new(),
        }
    }

    pub fn schedule(&mut self, in_us: u64, node: usize, generation: Option<u64>, event: SimEvent) {
        self.queue.push(self.now + in_us, (node, generation, event));
    }

    pub fn delay(&mut self) -> u64 {
        self.rng.random_range(MS..=self.delay_us.max(2 * MS))
    }

    /// Returns a node's index; among clones, prefers one that is running.
    pub fn index_of(&self, node: NodeId) -> Option<usize> {
        let mut those = (0..self.nodes.len()).filter(|n| self.nodes[*n].id == node);
        let first = those.next()?;
        let is_running = |n: &usize| self.nodes[*n].process.is_some() && !self.is_paused(*n);
        Some(if is_running(&first) { first } else { those.find(is_running).unwrap_or(first) })
    }

    pub fn index_at(&self, address: &str) -> Option<usize> {
        self.nodes.iter().position(|n| n.address == address)
    }

    pub fn can_talk(&self, a: usize, b: usize) -> bool {
        let runs = |n: usize| self.nodes[n].process.is_some() && !self.is_paused(n);
        runs(a) && runs(b) && !self.cut.contains(&pair(a, b))
    }

    /// Returns whether the process is paused, as by `SIGSTOP`: it does not respond, and its peers
    /// are not notified.
    pub fn is_paused(&self, n: usize) -> bool {
        self.now < self.nodes[n].paused_until
    }

    pub fn member(&self, n: usize) -> Member {
        let node = &self.nodes[n];
        Member {
            node: node.id,
            rest: String::new(),
            peer: node.address.clone(),
            storage: String::new(),
            position: Position { x: (n % 4) as f64, y: (n / 4) as f64 },
        }
    }

    /// Starts a node's process.
    pub fn start(&mut self, n: usize) {
        let member = self.member(n);
        let seed = self.rng.random();
        let now = self.now;
        let jitter = self.rng.random_range(0..S);
        let boots = self.begin_boot(n);
        let node = &mut self.nodes[n];
        node.generation += 1;
        node.up_since = now;
        node.paused_until = 0;
        if std::mem::take(&mut node.leave_requested) {
            node.leaving_incarnation = Some(node.hard_state.incarnation);
        }
        let membership = Membership::new(
            MembershipConfig { forbids_split: node.forbids_split, ..self.config.clone() },
            member,
            node.permanent,
            node.hard_state.clone(),
            seed,
        );
        let raft = node.disk.clone().map(|disk| Raft::open(node.id, disk, now, jitter));
        let log = raft.as_ref().map_or_else(LogState::default, |raft| raft.state(now));
        let drain_event = log.table.as_ref().and_then(|table| self.drain_event(table));
        // A held-back log still publishes its persisted state.
        let raft = raft.filter(|raft| self.is_eligible(n, boots.as_ref(), &raft.disk));
        let node = &mut self.nodes[n];
        node.process = Some(Process {
            membership,
            position_updater: None,
            raft,
            boots,
            open_tickets: BTreeSet::new(),
            inbound: BTreeMap::new(),
            admin_requests: BTreeSet::new(),
            next_request: 0,
            wake: u64::MAX,
            link_targets: BTreeMap::new(),
            links: BTreeMap::new(),
            advert: None,
            advert_cache: AdvertCache::default(),
            seeker: None,
            whereabouts: None,
        });
        let generation = Some(node.generation);
        self.print_trace(n, "starts");
        self.schedule(0, n, generation, SimEvent::Step(Box::new(MembershipEvent::Started { log })));
        if let Some(event) = drain_event {
            self.schedule(S, n, generation, SimEvent::Step(Box::new(event)));
        }
        let first = self.rng.random_range(0..raft::HEARTBEAT_US);
        self.schedule(first, n, generation, SimEvent::RaftTick);
        self.network_changed();
    }

    /// Kills a node's process; its disk survives.
    pub fn crash(&mut self, n: usize) {
        self.print_trace(n, "crashes");
        self.save_disk(n);
        self.nodes[n].process = None;
        self.network_changed();
    }

    /// Pauses a node's process for `us` microseconds.
    pub fn pause_for(&mut self, n: usize, us: u64) {
        self.print_trace(n, "pauses");
        self.nodes[n].paused_until = self.now + us;
        self.network_changed();
        let generation = Some(self.nodes[n].generation);
        self.schedule(us, n, generation, SimEvent::Resumed);
    }

    /// Resumes a paused process early and delivers its queued events.
    pub fn resume(&mut self, n: usize) {
        let (now, until) = (self.now, std::mem::take(&mut self.nodes[n].paused_until));
        if until > now {
            let waiting =
                self.queue.events.extract_if((until, 0)..(until + 1, 0), |_, it| it.0 == n);
            let waiting: Vec<_> =
                waiting.map(|((_, number), event)| ((now, number), event)).collect();
            self.queue.events.extend(waiting);
        }
    }

    /// Kills a node and erases its disk; it restarts with a new identity.
    pub fn wipe(&mut self, n: usize) {
        self.crash(n);
        let mut key = [n as u8 + 1; 32];
        key[0] = self.rng.random();
        key[24..].copy_from_slice(&self.rng.random::<u64>().to_le_bytes());
        let node = &mut self.nodes[n];
        node.id = NodeId::from_key(key);
        (node.hard_state, node.disk) = (MembershipHardState::default(), None);
        (node.leave_requested, node.leaving_incarnation, node.banned_until) = (false, None, 0);
        node.log_number += 1;
        self.forget_backups(n);
        self.change_address(n);
        self.print_trace(n, "has lost its disk");
    }

    pub fn save_disk(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if let Some(raft) = node.process.as_ref().and_then(|process| process.raft.as_ref()) {
            node.disk = Some(raft.disk.clone());
        }
    }

    /// Nodes notice a change of the network after a short delay.
    pub fn network_changed(&mut self) {
        for a in 0..self.nodes.len() {
            for b in a + 1..self.nodes.len() {
                if !self.can_talk(a, b) {
                    self.connected_since.remove(&(a, b));
                } else {
                    self.connected_since.entry((a, b)).or_insert(self.now);
                }
            }
            if self.nodes[a].process.is_some() {
                let soon = self.rng.random_range(5 * MS..300 * MS);
                let generation = Some(self.nodes[a].generation);
                self.schedule(soon, a, generation, SimEvent::CheckLinks);
            }
        }
    }

    /// Runs until time `end`.
    pub fn run_until(&mut self, end: u64) {
        while let Some(((_, number), (n, generation, event))) = self.queue.pop(&mut self.now, end) {
            count_step(&mut self.steps);
            let node = &self.nodes[n];
            if node.process.is_none() || generation.is_some_and(|it| it != node.generation) {
                continue;
            } else if self.is_paused(n) {
                // Deliver the event when the process resumes.
                self.queue.events.insert((node.paused_until, number), (n, generation, event));
            } else {
                self.handle(n, event);
            }
        }
    }

    pub fn print_trace(&self, n: usize, text: impl std::fmt::Display) {
        kernel::trace(self.now, n, || text.to_string());
    }

    pub fn clock(&self, n: usize) -> MonotonicUs {
        MonotonicUs(self.now + self.nodes[n].clock_offset)
    }

    /// Sends a message, which may be lost, duplicated or delayed.
    pub fn send(&mut self, from: usize, to: usize, event: impl Fn() -> SimEvent) {
        if !self.can_talk(from, to) || self.rng.random_bool(self.loss) {
            return;
        }
        let copies = 1 + usize::from(self.rng.random_bool(self.dup));
        let stamp = self.stamp(from);
        for _ in 0..copies {
            let delay = self.delay();
            let event = match &stamp {
                Some(stamp) => SimEvent::Stamped(from, stamp.clone(), Box::new(event())),
                None => event(),
            };
            self.schedule(delay, to, None, event);
        }
    }

    pub fn fail_request(&mut self, n: usize, ticket: Ticket, failure: AskFailure) {
        let generation = Some(self.nodes[n].generation);
        let event = MembershipEvent::Response { ticket, by: None, response: Err(failure) };
        self.schedule(MS, n, generation, SimEvent::Step(Box::new(event)));
    }
}
