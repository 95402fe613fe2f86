//! Simulated runtime: executes effects and feeds back their results, as the actor does in a real
//! node.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    group::{
        advert::{ADVERTS_MAX, FoundGroups, GroupAdvert},
        advert_cache::merged,
        announcement::Announcement,
        table::{GroupTable, TableCommand},
        view::RoleState,
    },
    membership::{
        AskFailure, MembershipEffect, MembershipEvent, MembershipHardState, MembershipRequest,
        MembershipResponse, ProposeFailure, RequestId,
    },
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    register::{ReplicaMask, ReplicaSet, is_rescanned},
    state_machine::{Now, StateMachine, Ticket},
    world::Position,
};
use rand::RngExt as _;

use super::{
    LogTask, MS, Node, S, Sim, SimEvent, TicketKind, oracle,
    raft::{Disk, HEARTBEAT_US, Raft, RaftMsg, RaftOut},
};

const ASK_TIMEOUT_US: u64 = 2 * S;
const PROPOSE_TIMEOUT_US: u64 = 4 * S;
/// Initial wall-clock time.
const WALL_MS: u64 = 100_000_000;
/// Interval between a super-peer's adverts, in Raft heartbeats.
const ANNOUNCE_TICKS: u64 = 10;

impl Sim {
    /// Returns the next event for a member of a draining group: the network has released it
    /// (simulated in `sim/homes`), or the successor group is missing.
    pub fn drain_event(&self, table: &GroupTable) -> Option<MembershipEvent> {
        let into = table.draining_into.as_ref().filter(|_| !table.configuration().is_joint())?;
        let adverts = self.nodes.iter().filter_map(|node| node.process.as_ref()?.advert.clone());
        let adverts: Vec<_> = adverts.collect();
        let is_present =
            adverts.iter().any(|advert| advert.group == *into && !advert.is_draining());
        Some(match is_present {
            true => MembershipEvent::Released { group: table.name.clone() },
            false => MembershipEvent::AdvertsReceived(adverts),
        })
    }

    pub fn handle(&mut self, n: usize, sim_event: SimEvent) {
        match sim_event {
            SimEvent::Wake => {
                let is_due = self.nodes[n].process.as_ref().is_some_and(|p| p.wake <= self.now);
                if is_due {
                    self.step(n, MembershipEvent::Tick);
                }
            }
            SimEvent::RaftTick => self.raft_tick(n),
            SimEvent::CheckLinks => self.check_links(n),
            SimEvent::Resumed => self.network_changed(),
            SimEvent::Stamped(from, stamp, sim_event) => {
                if self.accepts_sender(n, from, &stamp) {
                    self.handle(n, *sim_event);
                }
            }
            SimEvent::Step(event) => self.step(n, *event),
            SimEvent::Rescan { group, epoch } => self.rescan(n, group, epoch),
            SimEvent::Persist(ticket, hard_state) => {
                self.nodes[n].hard_state = hard_state;
                self.update_incarnation(n);
                self.step(n, MembershipEvent::Persisted(ticket));
            }
            SimEvent::LogTask(ticket, task) => self.log_task(n, ticket, task),
            SimEvent::Find { .. } => self.find(n, sim_event),
            SimEvent::Request { from, generation, ticket, request } => {
                if self.can_talk(from, n) {
                    self.on_request(n, from, generation, ticket, *request);
                }
            }
            SimEvent::Response { ticket, by, response } => {
                if self.close(n, ticket) {
                    let response = Ok(*response);
                    self.step(n, MembershipEvent::Response { ticket, by: Some(by), response });
                }
            }
            SimEvent::TimedOut(ticket, kind) => self.timed_out(n, ticket, kind),
            SimEvent::Raft { from, group, incarnation, message } => {
                self.raft_message(n, from, &group, incarnation, message);
            }
        }
    }

    fn close(&mut self, n: usize, ticket: Ticket) -> bool {
        self.nodes[n].process.as_mut().is_some_and(|process| process.open_tickets.remove(&ticket))
    }

    fn timed_out(&mut self, n: usize, ticket: Ticket, kind: TicketKind) {
        if !self.close(n, ticket) {
            return;
        }
        self.step(
            n,
            match kind {
                TicketKind::Ask => MembershipEvent::Response {
                    ticket,
                    by: None,
                    response: Err(AskFailure::Unknown),
                },
                TicketKind::Propose => {
                    MembershipEvent::Proposed { ticket, outcome: Err(ProposeFailure::Unknown) }
                }
                TicketKind::ChangeMembership => {
                    MembershipEvent::MembershipChanged { ticket, done: false }
                }
            },
        );
    }

    /// Records the removals that are justified when they are proposed. A partition may delay their commit for any time.
    fn judge_removals(&mut self, n: usize, command: &TableCommand) {
        let (TableCommand::Change { remove, .. }, Some(table)) = (command, self.table_of(n)) else {
            return;
        };
        for &(node, incarnation) in remove {
            self.justified_removals.remove(&(node, incarnation));
            if !oracle::Reachability::was_reached(self, &table, node, incarnation) {
                self.justified_removals.insert((node, incarnation));
            }
        }
    }

    fn open(&mut self, n: usize, ticket: Ticket, kind: TicketKind, limit_us: u64) {
        let Some(process) = &mut self.nodes[n].process else { return };
        assert!(process.open_tickets.insert(ticket), "a ticket was used twice");
        let generation = Some(self.nodes[n].generation);
        self.schedule(limit_us, n, generation, SimEvent::TimedOut(ticket, kind));
    }

    /// Steps a node's state machine and executes the effects.
    pub fn step(&mut self, n: usize, event: MembershipEvent) {
        let wall =
            UnixMs((WALL_MS + self.now / MS).saturating_add_signed(self.nodes[n].wall_offset_ms));
        let now = Now { wall, ..Now::at(self.clock(n)) };
        if !matches!(event, MembershipEvent::Tick | MembershipEvent::LogChanged(_)) {
            self.print_trace(n, format_args!("<- {event:?}"));
        }
        let Some(process) = &mut self.nodes[n].process else { return };
        let effects = process.membership.step(now, event, &());
        let due = process.membership.next_due();
        for effect in effects {
            self.execute(n, effect);
        }
        self.wake_at(n, due);
        self.check_step(n);
        self.after_raft(n);
    }

    fn wake_at(&mut self, n: usize, due: Option<MonotonicUs>) {
        let Some(due) = due else { return };
        let at = due.0.saturating_sub(self.nodes[n].clock_offset).max(self.now + 1);
        let (in_us, generation) = (at - self.now, Some(self.nodes[n].generation));
        let process = self.nodes[n].process.as_mut().unwrap();
        if process.wake <= self.now || at < process.wake {
            process.wake = at;
            self.schedule(in_us, n, generation, SimEvent::Wake);
        }
    }

    /// Checks a node's invariants after each step.
    fn check_step(&mut self, n: usize) {
        let node = &self.nodes[n];
        let Some(process) = &node.process else { return };
        let state = process.membership.state();
        let acts = state.leads() || matches!(state, RoleState::Peer | RoleState::Electing);
        if let (true, Some(raft)) = (acts, &process.raft) {
            let own_group = node.hard_state.group.as_ref();
            assert_eq!(
                Some(&raft.disk.group),
                own_group,
                "{state:?} in a group that is not its own"
            );
            let (group, id, incarnation) =
                (raft.disk.group.clone(), node.id, node.hard_state.incarnation);
            self.oracle.record_member(&group, id, incarnation);
        }
    }

    fn execute(&mut self, n: usize, effect: MembershipEffect) {
        self.print_trace(n, format_args!("-> {effect:?}"));
        let generation = Some(self.nodes[n].generation);
        match effect {
            MembershipEffect::Persist { ticket, hard_state } => {
                let took = self.rng.random_range(MS..30 * MS);
                self.schedule(took, n, generation, SimEvent::Persist(ticket, hard_state));
            }
            MembershipEffect::Find { ticket, near, window_us, goal } => {
                let until = self.now + window_us;
                self.schedule(50 * MS, n, generation, SimEvent::Find { ticket, near, until, goal });
            }
            MembershipEffect::AskAddress { ticket, address, request } => {
                self.check_request(n, &request);
                self.open(n, ticket, TicketKind::Ask, ASK_TIMEOUT_US);
                match self.index_at(&address) {
                    Some(to) if to != n => self.ask(n, to, ticket, request),
                    _ => self.unreachable(n, ticket),
                }
            }
            MembershipEffect::AskNode { ticket, node, request } => {
                self.check_request(n, &request);
                self.open(n, ticket, TicketKind::Ask, ASK_TIMEOUT_US);
                let process = self.nodes[n].process.as_ref().unwrap();
                let is_up = process.links.get(&node).is_some_and(|(is_up, _)| *is_up);
                match self.index_of(node) {
                    Some(to) if is_up => self.ask(n, to, ticket, request),
                    _ => self.unreachable(n, ticket),
                }
            }
            MembershipEffect::Reply { request_id, response } => {
                let process = self.nodes[n].process.as_mut().unwrap();
                let (to, generation, ticket, about) =
                    process.inbound.remove(&request_id).expect("duplicate response to a request");
                let persisted = &self.nodes[n].hard_state;
                let is_persisted =
                    about == persisted.group.clone().map(|group| (group, persisted.incarnation));
                assert!(
                    response != MembershipResponse::Void || !is_persisted,
                    "an incarnation is reported void while still bound on disk"
                );
                let by = self.nodes[n].id;
                if self.nodes[to].generation == generation {
                    self.send(n, to, || SimEvent::Response {
                        ticket,
                        by,
                        response: Box::new(response.clone()),
                    });
                }
            }
            MembershipEffect::Done { request_id, .. } => {
                let process = self.nodes[n].process.as_mut().unwrap();
                assert!(process.admin_requests.remove(&request_id), "a command completed twice");
            }
            MembershipEffect::Propose { ticket, command } => {
                // Detect retry loops without backoff.
                self.proposals += 1;
                let limit = 200 + 4 * (self.now / S) * self.nodes.len() as u64;
                assert!(self.proposals < limit, "too many proposals");
                self.judge_removals(n, &command);
                self.open(n, ticket, TicketKind::Propose, PROPOSE_TIMEOUT_US);
                let raft = self.raft(n);
                if !raft.is_some_and(|raft| raft.propose(ticket, command)) {
                    self.close(n, ticket);
                    let outcome = Err(ProposeFailure::NotLeader);
                    self.schedule(
                        0,
                        n,
                        generation,
                        SimEvent::Step(Box::new(MembershipEvent::Proposed { ticket, outcome })),
                    );
                }
            }
            MembershipEffect::ChangeMembership { ticket, voters, learners } => {
                self.open(n, ticket, TicketKind::ChangeMembership, PROPOSE_TIMEOUT_US);
                if let Some(raft) = self.raft(n) {
                    raft.change_membership(ticket, voters, learners);
                }
            }
            MembershipEffect::FoundLog { ticket, table } => {
                self.check_founding(n);
                self.schedule_log_task(n, ticket, LogTask::Found(table))
            }
            MembershipEffect::FollowLog { ticket, group, incarnation, .. } => {
                self.schedule_log_task(n, ticket, LogTask::Follow(group, incarnation));
            }
            MembershipEffect::RecoverLog { ticket, entries } => {
                self.schedule_log_task(n, ticket, LogTask::Recover(entries));
            }
            // No run has both boots and recoveries.
            MembershipEffect::WaiveBootAcks(_) => {}
            MembershipEffect::LeaveLog { ticket } => {
                self.schedule_log_task(n, ticket, LogTask::Leave)
            }
            MembershipEffect::Campaign => {
                let now = self.now;
                if let Some(raft) = self.raft(n) {
                    raft.campaign(now);
                }
            }
            MembershipEffect::PauseHeartbeats(transfer_target) => {
                if let Some(raft) = self.raft(n) {
                    raft.pause(transfer_target.is_some());
                }
            }
            MembershipEffect::Announce(advert) => {
                let process = self.nodes[n].process.as_mut().unwrap();
                process.advert = advert;
                self.gossip(n);
            }
            MembershipEffect::Seek(seeker) => {
                self.nodes[n].process.as_mut().unwrap().seeker = seeker
            }
            MembershipEffect::AnnounceWhereabouts(whereabouts) => {
                self.nodes[n].process.as_mut().unwrap().whereabouts = whereabouts;
            }
            MembershipEffect::MaintainLinks(link_targets) => {
                self.nodes[n].process.as_mut().unwrap().link_targets = link_targets;
                let soon = self.rng.random_range(MS..50 * MS);
                self.schedule(soon, n, generation, SimEvent::CheckLinks);
            }
            MembershipEffect::Rescan { epoch } => {
                let took = self.rng.random_range(0..200 * MS);
                let group = self.nodes[n].hard_state.group.clone().unwrap_or_default();
                self.schedule(took, n, generation, SimEvent::Rescan { group, epoch });
            }
            MembershipEffect::Report(_) => {}
        }
    }

    /// Completes a rescan if every object has its quorums among reachable nodes that still have
    /// their data; otherwise retries.
    fn rescan(&mut self, n: usize, group: String, epoch: u64) {
        let is_held_back = self.nodes[n].disk.is_some() && self.raft(n).is_none();
        if is_held_back {
            // A node takes part in nothing until its log is open.
            let generation = Some(self.nodes[n].generation);
            return self.schedule(200 * MS, n, generation, SimEvent::Rescan { group, epoch });
        }
        let table = self.table_of(n).filter(|table| table.name == group && table.epoch() == epoch);
        let Some(table) = table.filter(|table| table.configuration().is_joint()) else { return };
        let configuration = table.configuration();
        let is_available = |node: &NodeId| {
            let other = self.index_of(*node)?;
            let MembershipHardState { incarnation, group: own_group, .. } =
                &self.nodes[other].hard_state;
            let member = table.entries.get(node)?;
            let is_match = own_group.as_ref() == Some(&group) && *incarnation == member.incarnation;
            (is_match && (other == n || self.can_talk(n, other))).then_some(())
        };
        let id = self.nodes[n].id;
        let has_quorums = |number: u32| {
            let object = ObjectId::parse(&format!("o{number}")).unwrap();
            let set = ReplicaSet::of(&object, configuration);
            if set.index_of(id).is_none() || !is_rescanned(&object, configuration) {
                return true;
            }
            let available = set.nodes().filter(|(_, node)| is_available(node).is_some());
            let available =
                available.fold(ReplicaMask::default(), |mask, (index, _)| mask.with(index));
            set.is_read_quorum(available) && set.is_write_quorum(available)
        };
        if (0..self.objects).all(has_quorums) {
            self.oracle.record_rescan(id, &group, epoch);
            self.step(n, MembershipEvent::Rescanned { epoch });
        } else {
            let generation = Some(self.nodes[n].generation);
            self.schedule(200 * MS, n, generation, SimEvent::Rescan { group, epoch });
        }
    }

    /// Returns node `n`'s applied table.
    pub fn table_of(&self, n: usize) -> Option<Arc<GroupTable>> {
        self.nodes[n].process.as_ref()?.raft.as_ref()?.table.clone()
    }

    /// Asserts that an incarnation is durable before it is used.
    fn check_request(&self, n: usize, request: &MembershipRequest) {
        if let MembershipRequest::Join { group, entry: member, .. } = request {
            let hard_state = &self.nodes[n].hard_state;
            let is_durable = hard_state.group.as_ref() == Some(group)
                && hard_state.incarnation == member.incarnation;
            assert!(is_durable, "incarnation {} is used before it is durable", member.incarnation);
        }
    }

    fn raft(&mut self, n: usize) -> Option<&mut Raft> {
        self.nodes[n].process.as_mut()?.raft.as_mut()
    }

    fn schedule_log_task(&mut self, n: usize, ticket: Ticket, task: LogTask) {
        let took = self.rng.random_range(MS..30 * MS);
        let generation = Some(self.nodes[n].generation);
        self.schedule(took, n, generation, SimEvent::LogTask(ticket, task));
    }

    fn log_task(&mut self, n: usize, ticket: Ticket, task: LogTask) {
        let (now, jitter) = (self.now, self.rng.random_range(0..S));
        self.save_disk(n);
        let node = &mut self.nodes[n];
        let disk = match task {
            LogTask::Found(table) => Some(Disk::founded(*table)),
            LogTask::Follow(group, incarnation) => {
                let is_match = |disk: &Disk| disk.group == group && disk.incarnation == incarnation;
                let persisted = node.disk.take().filter(is_match);
                Some(persisted.unwrap_or_else(|| Disk::empty(group, incarnation)))
            }
            LogTask::Recover(entries) => node.disk.take().map(|disk| {
                self.oracle.record_recovery(&disk);
                disk.recovered(node.id, *entries)
            }),
            LogTask::Leave => None,
        };
        node.log_number += 1;
        node.disk = disk.clone();
        let mut raft = disk.map(|disk| Raft::open(node.id, disk, now, jitter));
        let boots = self.nodes[n].process.as_ref().and_then(|process| process.boots.as_ref());
        raft = raft.filter(|raft| self.is_eligible(n, boots, &raft.disk));
        if let Some(raft) = raft.as_mut().filter(|raft| raft.disk.log.len() == 2) {
            // A founder campaigns immediately.
            raft.campaign(now);
        }
        self.nodes[n].process.as_mut().unwrap().raft = raft;
        self.step(n, MembershipEvent::LogReady { ticket, done: true });
    }

    fn ask(&mut self, n: usize, to: usize, ticket: Ticket, request: MembershipRequest) {
        let generation = self.nodes[n].generation;
        if self.nodes[to].process.is_some() && self.is_paused(to) {
            // The connection is accepted, but no response comes.
            return;
        }
        if !self.can_talk(n, to) {
            self.unreachable(n, ticket);
            return;
        }
        self.send(n, to, || {
            let request = Box::new(request.clone());
            SimEvent::Request { from: n, generation, ticket, request }
        });
    }

    fn unreachable(&mut self, n: usize, ticket: Ticket) {
        self.close(n, ticket);
        self.fail_request(n, ticket, AskFailure::Unreachable);
    }

    fn on_request(
        &mut self,
        n: usize,
        from: usize,
        generation: u64,
        ticket: Ticket,
        request: MembershipRequest,
    ) {
        let id = self.nodes[from].id;
        let about = match &request {
            MembershipRequest::Confirm { group, incarnation } => {
                let it = self.nodes[n].id;
                self.oracle.confirmations(group, it, *incarnation);
                Some((group.clone(), *incarnation))
            }
            _ => None,
        };
        let process = self.nodes[n].process.as_mut().unwrap();
        process.next_request += 1;
        let request_id = RequestId(process.next_request);
        process.inbound.insert(request_id, (from, generation, ticket, about));
        self.step(n, MembershipEvent::Request { from: id, request_id, request });
    }

    fn check_links(&mut self, n: usize) {
        let process = self.nodes[n].process.as_ref().unwrap();
        let is_connected = |node: &NodeId, address: &String| {
            self.index_at(address)
                .is_some_and(|to| self.nodes[to].id == *node && self.can_talk(n, to))
        };
        let link = |(node, at): (&NodeId, &String)| {
            let is_up = is_connected(node, at);
            let before = process.links.get(node).filter(|(was_up, _)| *was_up == is_up);
            (*node, *before.unwrap_or(&(is_up, self.now)))
        };
        let now: BTreeMap<_, _> = process.link_targets.iter().map(link).collect();
        let before =
            std::mem::replace(&mut self.nodes[n].process.as_mut().unwrap().links, now.clone());
        for (node, (was_up, _)) in &before {
            if *was_up && !now.contains_key(node) {
                self.step(n, MembershipEvent::LinkDown(*node));
            }
        }
        for (node, (is_up, since)) in now {
            if before.get(&node) != Some(&(is_up, since)) {
                self.step(
                    n,
                    if is_up {
                        MembershipEvent::LinkUp(node)
                    } else {
                        MembershipEvent::LinkDown(node)
                    },
                );
            }
        }
    }

    /// Completes a search when its goal is met or its window ends.
    fn find(&mut self, n: usize, event: SimEvent) {
        let SimEvent::Find { ticket, near, until, goal } = event else { return };
        let found = self.found_groups(n, near);
        if self.now >= until || goal.is_met(&found) {
            self.step(n, MembershipEvent::Found { ticket, found });
        } else {
            let delay_us = (until - self.now).min(250 * MS);
            let generation = Some(self.nodes[n].generation);
            self.schedule(delay_us, n, generation, SimEvent::Find { ticket, near, until, goal });
        }
    }

    /// Broadcasts a super-peer's advert or withdrawal to all reachable nodes.
    fn gossip(&mut self, n: usize) {
        let node = &self.nodes[n];
        let (super_peer, seq) = (node.id, self.now);
        let advert = node.process.as_ref().and_then(|process| process.advert.clone());
        let announcement = match advert {
            Some(advert) => Announcement::unsigned(GroupAdvert { seq, ..advert }),
            None => Announcement::Withdrawn { super_peer, seq, signature: None },
        };
        for to in 0..self.nodes.len() {
            if to == n || !self.can_talk(n, to) || self.rng.random_bool(self.loss) {
                continue;
            }
            let process = self.nodes[to].process.as_mut().unwrap();
            process.advert_cache.receive(MonotonicUs(seq), announcement.clone());
        }
    }

    /// Queries all reachable nodes, like `SwarmOverlay::find`. Second-hand adverts count only for
    /// super-peers not heard from directly.
    fn found_groups(&mut self, n: usize, near: Position) -> FoundGroups {
        let (now, id) = (MonotonicUs(self.now), self.nodes[n].id);
        let mut found = FoundGroups::default();
        let mut reported = Vec::new();
        for to in 0..self.nodes.len() {
            if to == n || !self.can_talk(n, to) || self.rng.random_bool(self.loss) {
                continue;
            }
            let process = self.nodes[to].process.as_ref().unwrap();
            let own = process.advert.clone().map(|advert| GroupAdvert { seq: now.0, ..advert });
            found.responders += 1;
            found.seekers.extend(process.seeker.clone());
            found.whereabouts.extend(process.whereabouts.clone());
            reported.extend(process.advert_cache.known(now, near, |_| false, ADVERTS_MAX));
            if let Some(own) = own {
                let process = self.nodes[n].process.as_mut().unwrap();
                process.advert_cache.receive(now, Announcement::unsigned(own));
            }
        }
        let known = &self.nodes[n].process.as_ref().unwrap().advert_cache;
        let known = known.known(now, near, |_| false, ADVERTS_MAX);
        reported.retain(|reported| {
            reported.super_peer != id
                && known.iter().all(|known| known.super_peer != reported.super_peer)
        });
        let is_present = |advert: &GroupAdvert| found.has_live_member(&advert.group);
        let adverts = merged(near, known.into_iter().chain(reported), is_present, ADVERTS_MAX);
        found.adverts = adverts;
        self.nodes[n].seekers_found = found.seekers.len();
        found
    }

    fn raft_tick(&mut self, n: usize) {
        let (now, jitter) = (self.now, self.rng.random_range(0..S));
        let generation = self.nodes[n].generation;
        self.schedule(HEARTBEAT_US, n, Some(generation), SimEvent::RaftTick);
        if (now / HEARTBEAT_US).is_multiple_of(ANNOUNCE_TICKS)
            && self.nodes[n].process.as_ref().is_some_and(|process| process.advert.is_some())
        {
            self.gossip(n);
        }
        // A super-peer searches only when its cached adverts show a group to merge into.
        if let Some(process) = &self.nodes[n].process
            && let Some(own) = &process.advert
        {
            let known =
                process.advert_cache.known(MonotonicUs(now), own.site, |_| false, usize::MAX);
            self.step(n, MembershipEvent::AdvertsReceived(known));
        }
        let is_draining = self.table_of(n).is_some_and(|table| table.draining_into.is_some());
        if let Some(raft) = self.raft(n) {
            raft.tick(now, jitter);
            // The time without a quorum grows without any event. Drain progress is repeated too,
            // since an older report may arrive after a newer one.
            raft.changed |= (raft.leads() || is_draining) && (now / HEARTBEAT_US).is_multiple_of(2);
            self.after_raft(n);
        }
        self.heartbeat(n);
    }

    fn raft_message(
        &mut self,
        n: usize,
        from: usize,
        group: &str,
        incarnation: Option<u64>,
        message: RaftMsg,
    ) {
        let (now, jitter) = (self.now, self.rng.random_range(0..S));
        if !self.can_talk(from, n) {
            return;
        }
        let id = self.nodes[from].id;
        if let Some(raft) = self.raft(n).filter(|raft| {
            raft.disk.group == group
                && incarnation.is_none_or(|incarnation| raft.disk.incarnation == incarnation)
        }) {
            raft.receive(id, message, now, jitter);
            self.after_raft(n);
        }
    }

    /// Sends Raft's messages, passes applied entries to the oracle, and notifies the membership of
    /// changes.
    pub fn after_raft(&mut self, n: usize) {
        self.persist_boots(n);
        let generation = Some(self.nodes[n].generation);
        let Some(raft) = self.raft(n) else { return };
        let (out, group) = (std::mem::take(&mut raft.out), raft.disk.group.clone());
        for out in out {
            match out {
                RaftOut::Send(node, incarnation, message) => {
                    let link_targets = &self.nodes[n].process.as_ref().unwrap().link_targets;
                    let to = link_targets.get(&node).and_then(|address| self.index_at(address));
                    if let Some(to) = to.filter(|to| self.nodes[*to].id == node) {
                        self.send_raft(n, to, &group, Some(incarnation), message);
                    }
                }
                RaftOut::Reply(node, message) => {
                    if let Some(to) = self.index_of(node) {
                        self.send_raft(n, to, &group, None, message);
                    }
                }
                RaftOut::Proposed(ticket, applied) => {
                    if self.close(n, ticket) {
                        let outcome = applied.ok_or(ProposeFailure::Unknown);
                        let event = MembershipEvent::Proposed { ticket, outcome };
                        self.schedule(0, n, generation, SimEvent::Step(Box::new(event)));
                    }
                }
                RaftOut::MembershipChanged(ticket, done) => {
                    if self.close(n, ticket) {
                        let event = MembershipEvent::MembershipChanged { ticket, done };
                        self.schedule(0, n, generation, SimEvent::Step(Box::new(event)));
                    }
                }
                RaftOut::Applied(..)
                    if self.nodes[n].lost_incarnation
                        == Some(self.nodes[n].hard_state.incarnation) => {}
                RaftOut::Applied(index, term, entry, table) => {
                    let mut oracle = std::mem::take(&mut self.oracle);
                    oracle.applied(index, term, &entry, &table, self);
                    self.oracle = oracle;
                    self.check_epoch(n, &table);
                    self.update_members(n, &table);
                    self.record_free_slots(&table);
                }
                RaftOut::Elected(term) => {
                    let id = self.nodes[n].id;
                    self.print_trace(n, format_args!("leads {group} in term {term}"));
                    self.oracle.record_leader(&group, term, id);
                }
            }
        }
        let now = self.now;
        if let Some(raft) = self.raft(n).filter(|raft| raft.changed) {
            raft.changed = false;
            let state = raft.state(now);
            if let Some(event) = state.table.as_ref().and_then(|table| self.drain_event(table)) {
                let took = self.rng.random_range(MS..2 * S);
                self.schedule(took, n, generation, SimEvent::Step(Box::new(event)));
            }
            self.schedule(
                0,
                n,
                generation,
                SimEvent::Step(Box::new(MembershipEvent::LogChanged(state))),
            );
        }
    }

    /// Asserts that the epochs of one log never decrease on a node.
    fn check_epoch(&mut self, n: usize, table: &Arc<GroupTable>) {
        let node = &mut self.nodes[n];
        let (number, epoch) = node.epoch_seen;
        // A restarted node replays its log from the beginning.
        if number == node.log_number && node.up_since != self.now {
            assert!(table.epoch() >= epoch || node.process.is_none(), "the epoch regressed");
        }
        node.epoch_seen = (node.log_number, table.epoch());
    }

    fn send_raft(
        &mut self,
        n: usize,
        to: usize,
        group: &str,
        incarnation: Option<u64>,
        message: RaftMsg,
    ) {
        self.send(n, to, || SimEvent::Raft {
            from: n,
            group: group.to_owned(),
            incarnation,
            message: message.clone(),
        });
    }
}

impl oracle::Reachability for Sim {
    fn was_reached(&self, table: &GroupTable, node: NodeId, incarnation: u64) -> bool {
        let group = table.name.as_str();
        let Some(n) = self.index_of(node) else { return false };
        let it = &self.nodes[n];
        let holds = it.hard_state.incarnation == incarnation
            && it.hard_state.group.as_deref() == Some(group);
        let is_leaving = it.leave_requested || it.leaving_incarnation == Some(incarnation);
        if !holds || is_leaving || self.justified_removals.contains(&(node, incarnation)) {
            return false;
        }
        let long = self.config.remove_after_us + 5 * self.config.health_check_us;
        let connected = |from: usize, to: usize| {
            let since = self.connected_since.get(&super::pair(from, to));
            let process = self.nodes[from].process.as_ref();
            let link = process.and_then(|process| process.links.get(&self.nodes[to].id));
            since.is_some_and(|since| self.now - since > long)
                && link.is_some_and(|(is_up, since)| {
                    *is_up && self.now - since > 5 * self.config.health_check_us
                })
        };
        let in_group = |other: usize| {
            let node = &self.nodes[other];
            node.hard_state.group.as_deref() == Some(group)
                && node.process.as_ref().is_some_and(|p| {
                    let leads = p.raft.as_ref().is_some_and(Raft::leads);
                    leads || p.membership.state() == RoleState::Peer
                })
        };
        let Some(l) = self.index_of(table.super_peer) else { return false };
        let mut others = (0..self.nodes.len()).filter(|r| *r != n && *r != l && in_group(*r));
        connected(l, n) || others.any(|r| connected(r, n) && connected(r, l))
    }

    fn holds_lease(&self, group: &str, node: NodeId, incarnation: u64) -> bool {
        let is_match = |n: &usize| {
            let Node { id, hard_state, .. } = &self.nodes[*n];
            *id == node
                && hard_state.incarnation == incarnation
                && hard_state.group.as_deref() == Some(group)
        };
        (0..self.nodes.len()).filter(is_match).any(|n| {
            let process = self.nodes[n].process.as_ref();
            let lease = process.map(|process| process.membership.lease());
            lease.is_some_and(|until| until.is_none_or(|until| self.clock(n) < until))
        })
    }
}
