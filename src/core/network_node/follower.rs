//! Keeps this node's copy of the table current, and tracks the groups that do not respond.
//!
//! The root sends each change to every group, and the member that receives it sends it to the other
//! members. Polling repairs what that misses, at a cost per node that does not depend on the size
//! of the network: members poll their super-peer, and each super-peer polls the next group in the
//! table. That poll also detects a group that is down.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Caller, Purpose, RESPONSE_TIMEOUT_US, Step,
    event::NetworkEffect,
    message::{NetworkRequest, NetworkResponse, Peer, SUSPECTS_MAX, TableSync},
    update::{SignedTable, TableUpdate},
};
use crate::{
    home::GroupName,
    model::{
        GROUPS_MAX,
        time::{MonotonicUs, UnixMs},
    },
    network::{TableVersion, table::NetworkTable},
    state_machine::NoResponse,
};

/// Maximum number of concurrent comparisons.
const IN_FLIGHT_MAX: usize = 32;
/// Minimum interval between two broadcasts. Changes in between share the next one. A new table costs
/// each node time for every group, so the interval is that much longer for each [`BROADCAST_GROUPS`].
const BROADCAST_INTERVAL_US: u64 = 100_000;
const BROADCAST_GROUPS: usize = 16;
/// A group counts as unreachable after this many failures in a row, which outlast an election.
const FAILURES_MAX: u32 = 3;
/// The interval of polls while a node lacks the table, and of probes of a group that has just
/// failed, as fractions of the regular one.
const CATCH_UP_DIVISOR: u64 = 20;
const PROBE_DIVISOR: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct Follower {
    pub table: Option<Arc<SignedTable>>,
    /// The last state of each peer that was compared.
    peers: BTreeMap<Peer, PeerState>, // invariant: at most 2 * GROUPS_MAX
    queue: BTreeSet<Peer>,
    in_flight: BTreeSet<Peer>,
    suspects: BTreeMap<GroupName, Suspect>,
    /// The start of each group's last suspicion that this node has seen end. Reports of it still
    /// circulate, and under message loss each would cause a probe and a new report.
    refuted: BTreeMap<GroupName, UnixMs>, // invariant: at most GROUPS_MAX
    /// Time of the last poll, and the random factor of the interval, in thousandths.
    polled: Option<(MonotonicUs, u64)>,
    /// Number of polls in a row that left this node without the table that it needs.
    catch_up_polls: u32,
    wants_broadcast: bool,
    broadcast_at: MonotonicUs,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct PeerState {
    pub head: Option<TableVersion>,
    pub objects: u64,
}

/// A group that may be down.
#[derive(Debug)]
struct Suspect {
    since: UnixMs,
    failures: u32,
    probe_at: MonotonicUs,
    /// Whether this node's poll found it, and so must tell the other groups.
    is_polled: bool,
}

impl Follower {
    pub fn new(table: Option<Arc<SignedTable>>) -> Self {
        Self { table, ..Self::default() }
    }

    pub fn peer(&self, group: &GroupName) -> Option<PeerState> {
        self.peers.get(&Peer::Group(group.clone())).copied()
    }

    pub fn is_unreachable(&self, group: &str) -> bool {
        self.suspects.get(group).is_some_and(|suspect| suspect.failures >= FAILURES_MAX)
    }
}

impl Step<'_> {
    /// Queues a comparison of tables with a peer.
    pub(super) fn sync(&mut self, peer: Peer) {
        let is_self =
            peer == Peer::Group(self.own().clone()) || peer == Peer::Member(self.node.options.node);
        if !is_self && self.node.follower.queue.len() < 2 * GROUPS_MAX {
            self.node.follower.queue.insert(peer);
        }
    }

    /// Sends the table to all groups.
    pub(super) fn broadcast(&mut self) {
        self.node.follower.wants_broadcast = true;
    }

    pub(super) fn on_check(&mut self, group: GroupName) {
        // A suspect is probed on its own schedule.
        if !self.node.follower.suspects.contains_key(&group) {
            self.sync(Peer::Group(group));
        }
    }

    pub(super) fn run_follower(&mut self) {
        self.poll();
        self.probe_suspects();
        if self.node.follower.wants_broadcast && self.is_due(self.node.follower.broadcast_at) {
            self.node.follower.wants_broadcast = false;
            let groups = self.table().map_or(0, |table| table.live_groups().count());
            let interval_us = BROADCAST_INTERVAL_US * (groups / BROADCAST_GROUPS).max(1) as u64;
            self.node.follower.broadcast_at = self.now.monotonic.plus_us(interval_us);
            for (group, _) in self.table().iter().flat_map(|table| table.live_groups()) {
                self.on_check(group.clone());
            }
            self.sync_members();
        }
        while self.node.follower.in_flight.len() < IN_FLIGHT_MAX {
            let Follower { queue, in_flight, peers, .. } = &mut self.node.follower;
            let Some(peer) = queue.difference(in_flight).next().cloned() else { return };
            queue.remove(&peer);
            in_flight.insert(peer.clone());
            let known = peers.get(&peer).map(|state| state.head);
            let mut sync = self.state_for(&peer, known.flatten());
            sync.update.take_if(|update| !known.is_some_and(|head| is_wanted(update, head)));
            let purpose = Purpose::Sync { peer: peer.clone(), pushed: sync.update.is_some() };
            self.ask(peer, NetworkRequest::Sync(sync), RESPONSE_TIMEOUT_US, purpose);
        }
    }

    fn sync_members(&mut self) {
        self.facts().info.members.iter().for_each(|member| self.sync(Peer::Member(*member)));
    }

    fn poll(&mut self) {
        let (facts, table) = (self.facts(), self.table());
        let is_current = |table: &Arc<NetworkTable>| {
            facts.floor.is_none_or(|it| it.network != table.network() || it <= table.version())
        };
        let is_behind = !table.as_ref().is_some_and(is_current);
        let leader = facts.leader.filter(|_| facts.has_majority && !self.is_leader());
        let regular_us = self.node.options.poll_interval_us * if leader.is_some() { 2 } else { 1 };
        let follower = &mut self.node.follower;
        follower.catch_up_polls *= u32::from(is_behind);
        let catch_up_us = (self.node.options.poll_interval_us / CATCH_UP_DIVISOR)
            .min(self.node.options.backoff_max_us)
            .saturating_mul(u64::from(follower.catch_up_polls) / 4 + 1);
        let interval_us = if is_behind { catch_up_us.min(regular_us) } else { regular_us };
        let next = |(at, factor): (MonotonicUs, u64)| at.plus_us(interval_us / 1_000 * factor);
        if follower.polled.map(next).is_some_and(|at| !self.is_due(at)) {
            return;
        }
        let polled = (self.now.monotonic, 750 + self.now.entropy % 500);
        self.node.follower.polled = Some(polled);
        self.node.follower.catch_up_polls += u32::from(is_behind);
        self.is_due(next(polled));
        if is_behind {
            self.sync_members();
        }
        match (leader, table) {
            (Some(leader), _) => self.sync(Peer::Member(leader)),
            (None, Some(table)) => {
                if let Some(next) = self.next_group(&table) {
                    self.sync(Peer::Group(next));
                }
            }
            (None, None) => {}
        }
    }

    /// Returns the first live group after this one, in the table's order, that is not known to be
    /// down.
    fn next_group(&self, table: &NetworkTable) -> Option<GroupName> {
        let (own, follower) = (self.own(), &self.node.follower);
        let live = || table.live_groups().map(|(group, _)| group);
        let mut ring = live().filter(|it| *it > own).chain(live().filter(|it| *it < own));
        ring.find(|group| !follower.is_unreachable(group)).cloned()
    }

    fn probe_suspects(&mut self) {
        let suspects = self.node.follower.suspects.iter();
        let suspects: Vec<_> = suspects.map(|(group, it)| (group.clone(), it.probe_at)).collect();
        let table = self.table();
        for (group, probe_at) in suspects {
            let peer = Peer::Group(group.clone());
            if !table.as_ref().is_some_and(|table| table.is_live(&group)) {
                self.clear_suspect(&group);
            } else if !self.node.follower.in_flight.contains(&peer) && self.is_due(probe_at) {
                self.sync(peer);
            }
        }
    }

    fn clear_suspect(&mut self, group: &GroupName) {
        if self.node.follower.is_unreachable(group) {
            self.out.push(NetworkEffect::Reachability { group: group.clone(), since: None });
        }
        let Follower { suspects, refuted, .. } = &mut self.node.follower;
        let Some(Suspect { since, .. }) = suspects.remove(group) else { return };
        if refuted.len() >= GROUPS_MAX {
            refuted.clear();
        }
        refuted.insert(group.clone(), since);
    }

    fn record_failure(&mut self, group: &GroupName) {
        let Some(table) = self.table().filter(|table| table.is_live(group)) else { return };
        let is_polled = self.is_leader() && self.next_group(&table).as_ref() == Some(group);
        let (interval_us, since) = (self.node.options.poll_interval_us, self.now.wall);
        let (soon, later) =
            (self.jittered(interval_us / PROBE_DIVISOR), self.jittered(interval_us));
        let new = Suspect { since, failures: 0, probe_at: soon, is_polled };
        let suspect = self.node.follower.suspects.entry(group.clone()).or_insert(new);
        suspect.failures = suspect.failures.saturating_add(1);
        suspect.probe_at = if suspect.failures < FAILURES_MAX { soon } else { later };
        if suspect.failures == FAILURES_MAX {
            let since = Some(suspect.since);
            self.node.follower.wants_broadcast |= suspect.is_polled;
            self.out.push(NetworkEffect::Reachability { group: group.clone(), since });
        }
    }

    /// Builds this node's side of a comparison with a peer whose table has the version `theirs`.
    pub(super) fn state_for(&self, peer: &Peer, theirs: Option<TableVersion>) -> TableSync {
        let facts = self.facts();
        // A founder shows its table to other groups only once its group has settled on it.
        let is_settled = |signed: &Arc<SignedTable>| {
            signed.table.root() != self.own()
                || matches!(peer, Peer::Member(_))
                || facts.floor.is_some_and(|floor| floor.network == signed.table.network())
        };
        let signed = self.signed_table().filter(is_settled);
        let follower = &self.node.follower;
        let suspects = follower.suspects.iter().filter(|(group, _)| follower.is_unreachable(group));
        TableSync {
            head: signed.as_ref().map(|signed| signed.table.version()),
            update: signed.and_then(|signed| signed.update_for(theirs)),
            floor: facts.floor.filter(|_| facts.is_stable),
            has_majority: facts.has_majority,
            suspects: (suspects.take(SUSPECTS_MAX))
                .map(|(group, suspect)| (group.clone(), suspect.since))
                .collect(),
            objects: self.env.object_count(),
        }
    }

    pub(super) fn on_sync(&mut self, caller: Caller, from: &Peer, sync: TableSync) {
        let theirs = sync.head;
        self.receive(from, sync);
        let response = self.state_for(from, theirs);
        self.respond(caller, NetworkResponse::Synced(response));
    }

    pub(super) fn on_synced(
        &mut self,
        peer: &Peer,
        pushed: bool,
        response: Result<NetworkResponse, NoResponse>,
    ) {
        self.node.follower.in_flight.remove(peer);
        let Ok(NetworkResponse::Synced(sync)) = response else {
            self.node.follower.peers.remove(peer);
            if let Peer::Group(group) = peer {
                self.node.follower.queue.remove(peer);
                self.record_failure(group);
            }
            return;
        };
        let (theirs, has_majority) = (sync.head, sync.has_majority);
        self.receive(peer, sync);
        match peer {
            Peer::Group(group) if has_majority => {
                if let Some(agent) = &mut self.node.agent {
                    agent.liveness.heard_at.insert(group.clone(), self.now.wall);
                }
                self.clear_suspect(group);
            }
            Peer::Group(group) => self.record_failure(group),
            Peer::Member(_) => {}
        }
        // One that has ignored a push is not sent another until the next change or poll.
        let update = self.state_for(peer, theirs).update;
        if !pushed && update.is_some_and(|update| is_wanted(&update, theirs)) {
            self.sync(peer.clone());
        }
    }

    /// Takes in a peer's side of a comparison.
    pub(super) fn receive(&mut self, from: &Peer, sync: TableSync) {
        let TableSync { head, update, suspects, objects, .. } = sync;
        let peers = &mut self.node.follower.peers;
        if peers.len() >= 2 * GROUPS_MAX {
            peers.clear();
        }
        peers.insert(from.clone(), PeerState { head, objects });
        self.receive_update(from, update);
        let Some(table) = self.table() else { return };
        let mut has_new_suspects = false;
        for (group, since) in suspects.into_iter().take(SUSPECTS_MAX) {
            let Follower { suspects, refuted, .. } = &self.node.follower;
            let is_new = !suspects.contains_key(&group)
                && refuted.get(&group).is_none_or(|refuted| since > *refuted);
            if is_new && group != *self.own() && table.is_live(&group) {
                // One failure of this node's own confirms it.
                let (failures, probe_at) = (FAILURES_MAX - 1, self.now.monotonic);
                let since = since.min(self.now.wall);
                let suspect = Suspect { since, failures, probe_at, is_polled: false };
                self.node.follower.suspects.insert(group, suspect);
                has_new_suspects = true;
            }
        }
        if has_new_suspects && matches!(from, Peer::Group(_)) {
            self.sync_members();
        }
    }

    pub(super) fn receive_update(&mut self, from: &Peer, update: Option<Box<TableUpdate>>) {
        let own = self.table();
        let is_new = |update: &TableUpdate| {
            own.as_ref().is_none_or(|own| !own.version().includes(update.header.version))
        };
        let signed = update.filter(|it| is_new(it)).and_then(|update| update.apply(own.as_deref()));
        let Some(signed) = signed.filter(|signed| self.env.verify(&signed.signature)) else {
            return;
        };
        let table = Arc::clone(&signed.table);
        if !self.accept(Arc::new(signed), matches!(from, Peer::Group(_))) {
            self.on_other_network(table);
        }
    }

    /// Installs a committed table if it continues this node's. Returns whether it does.
    pub(super) fn accept(&mut self, signed: Arc<SignedTable>, tells_members: bool) -> bool {
        let is_newer = self.table().is_none_or(|own| {
            signed.table.continues(own.network()) && !own.version().includes(signed.table.version())
        });
        if !is_newer || !self.fits(&signed.table) {
            return false;
        }
        self.node.follower.table = Some(Arc::clone(&signed));
        self.out.push(NetworkEffect::Install(signed));
        if tells_members {
            self.sync_members();
        }
        true
    }
}

/// Returns whether a peer with the version `theirs` would install an update.
fn is_wanted(update: &TableUpdate, theirs: Option<TableVersion>) -> bool {
    theirs.is_none_or(|theirs| {
        theirs.network == update.header.version.network
            || update.header.absorbed.contains(&theirs.network)
    })
}
