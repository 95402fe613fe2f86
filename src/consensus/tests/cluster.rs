//! Multi-node Raft tests in one process, over in-memory links and under paused time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tempfile::TempDir;
use tokio::{sync::watch, time::Instant};

use crate::{RaftConsensus, RaftOptions};
use nomad_core::{
    group::{
        Member, SettingChange,
        credentials::GroupCredentials,
        log_state::LogState,
        table::{Applied, GroupTable, MemberEntry, TableCommand},
        view::Founder,
    },
    model::node_id::NodeId,
    world::Position,
};
use nomad_doubles::{MemoryLinks, MemoryNetwork};
use nomad_ports::{
    Consensus as _, PeerTransport as _, consensus::ConsensusError, peer_transport::Service,
};
use nomad_storage::FaultPoint;

/// In virtual time; no passing test reaches it.
const TIMEOUT: Duration = Duration::from_secs(60);
pub const GROUP: &str = "group-test";

pub fn id(n: u8) -> NodeId {
    NodeId::from_key([n; 32])
}

pub fn ids(range: impl IntoIterator<Item = u8>) -> BTreeSet<NodeId> {
    range.into_iter().map(id).collect()
}

pub fn member_entry(n: u8, incarnation: u64) -> MemberEntry {
    let address = |port: u16| format!("node-{n}:{port}");
    let member = Member {
        node: id(n),
        rest: address(1),
        peer: address(2),
        storage: address(3),
        position: Position::default(),
    };
    MemberEntry { member, incarnation, permanent: false }
}

pub fn table_of(name: &str, founder: u8) -> GroupTable {
    let settings = Founder::example(1).settings;
    GroupTable::found(name.to_owned(), member_entry(founder, 1), settings, 100)
}

/// A table with eight members, whether or not they run.
fn full_table() -> GroupTable {
    let mut table = table_of(GROUP, 1);
    let add = (2..=8).map(|n| member_entry(n, 1)).collect();
    assert_eq!(table.apply(&TableCommand::Change { add, remove: Vec::new() }), Applied::Done);
    let acknowledge = TableCommand::Acknowledge { node: id(1), epoch: table.epoch() };
    assert_eq!(table.apply(&acknowledge), Applied::Done);
    table
}

struct Node {
    log: RaftConsensus,
    state: watch::Receiver<LogState>,
    _links: Arc<MemoryLinks>,
}

pub struct Cluster {
    dir: TempDir,
    pub network: MemoryNetwork,
    nodes: BTreeMap<u8, Node>,
    /// Fails disk writes on all nodes while set.
    broken: Arc<AtomicBool>,
    /// Boot acknowledgements given to nodes started from now on; `None` if none are required.
    acknowledgers: watch::Sender<Option<Arc<BTreeSet<NodeId>>>>,
}

impl Cluster {
    /// Starts these nodes without a group.
    async fn new(range: std::ops::RangeInclusive<u8>) -> Self {
        let mut cluster = Self {
            dir: tempfile::tempdir().unwrap(),
            network: MemoryNetwork::new(),
            nodes: BTreeMap::new(),
            broken: Arc::default(),
            acknowledgers: watch::Sender::default(),
        };
        for n in range {
            cluster.start(n).await;
        }
        cluster
    }

    /// Forms a group of `voters` voters and `learners` learners, led by node 1.
    pub async fn formed(voters: u8, learners: u8) -> Self {
        let cluster = Self::new(1..=voters + learners).await;
        cluster.log(1).found(full_table()).await.unwrap();
        for n in 2..=voters + learners {
            cluster.log(n).follow(GROUP.to_owned(), 1, cluster.credentials()).await.unwrap();
        }
        let (voters, learners) = (ids(1..=voters), ids(voters + 1..=voters + learners));
        cluster.log(1).change_membership(voters.clone(), learners.clone()).await.unwrap();
        for &n in cluster.nodes.keys() {
            cluster.until(n, |s| s.voters == voters && s.learners == learners).await;
        }
        cluster
    }

    pub async fn start(&mut self, n: u8) {
        let (links, _events) = self.network.join(id(n), &format!("node-{n}:2"));
        links.maintain((1..=20).map(|n| (id(n), format!("node-{n}:2"))).collect());
        let mut options = RaftOptions::new(self.dir.path().join(n.to_string()), id(n));
        let broken = Arc::clone(&self.broken);
        options.faults = Some(Arc::new(move |point| {
            let fails = point == FaultPoint::Write && broken.load(Ordering::SeqCst);
            if fails { Err(std::io::Error::other("the disk is gone")) } else { Ok(()) }
        }));
        options.credentials_factory = Some(Arc::new(move |incarnation| {
            Ok(GroupCredentials {
                founder: id(n),
                incarnation,
                secret: [n; 32],
                signature: Vec::new(),
            })
        }));
        let transport = Arc::clone(&links);
        let log = RaftConsensus::open(options, transport).await.unwrap();
        log.start(self.acknowledgers.subscribe()).await.unwrap();
        links.serve(Service::Log, log.handler());
        let state = log.watch();
        self.nodes.insert(n, Node { log, state, _links: links });
    }

    /// Stops a node, leaving its data on disk.
    pub async fn kill(&mut self, n: u8) {
        self.network.kill(id(n));
        let node = self.nodes.remove(&n).unwrap();
        node.log.close().await;
    }

    /// Returns the group credentials that a joining node would receive on admission.
    pub fn credentials(&self) -> Option<Box<GroupCredentials>> {
        let credentials = self.nodes.keys().find_map(|n| self.state(*n).credentials);
        Some(Box::new(GroupCredentials::clone(&credentials.unwrap())))
    }

    pub fn log(&self, n: u8) -> &RaftConsensus {
        &self.nodes[&n].log
    }

    pub fn state(&self, n: u8) -> LogState {
        self.nodes[&n].state.borrow().clone()
    }

    pub async fn until(&self, n: u8, condition: impl FnMut(&LogState) -> bool) -> LogState {
        let mut state = self.nodes[&n].state.clone();
        let seen = tokio::time::timeout(TIMEOUT, state.wait_for(condition)).await;
        match seen {
            Ok(seen) => seen.unwrap().clone(),
            Err(_) => panic!("node {n} is stuck at {:?}", self.state(n)),
        }
    }

    /// Waits until one of these nodes leads in a term after `term`.
    pub async fn new_leader(&self, of: impl IntoIterator<Item = u8>, term: u64) -> u8 {
        let leads = of.into_iter().map(|n| {
            Box::pin(async move {
                self.until(n, |s| s.term > term && s.leader == Some(id(n))).await;
                n
            })
        });
        futures::future::select_all(leads).await.0
    }

    /// Waits until all running nodes have caught up with `leader`, and asserts that their tables
    /// match.
    pub async fn agree(&self, leader: u8) -> Arc<GroupTable> {
        let expected = self.state(leader);
        for &n in self.nodes.keys() {
            let state = self.until(n, |s| s.applied >= expected.applied).await;
            if state.applied == expected.applied {
                assert_eq!(state.table, expected.table, "node {n}");
            }
        }
        expected.table.unwrap()
    }

    pub async fn set(&self, n: u8, replication_factor: bool) -> Result<Applied, ConsensusError> {
        self.log(n).propose(TableCommand::Set(SettingChange::Migration(replication_factor))).await
    }
}

#[expect(clippy::disallowed_methods, reason = "the clock of the test itself")]
fn now() -> Instant {
    Instant::now()
}

#[tokio::test(start_paused = true)]
async fn founder_leads_single_member_group_across_restart() {
    let mut cluster = Cluster::new(1..=1).await;
    assert_eq!(cluster.set(1, true).await, Err(ConsensusError::NoGroup));
    cluster.log(1).found(full_table()).await.unwrap();
    assert_eq!(cluster.set(1, true).await, Ok(Applied::Done));
    assert_eq!(cluster.set(1, true).await, Ok(Applied::Unchanged));
    let state = cluster.state(1);
    assert_eq!((state.voters, state.leader), (ids([1]), Some(id(1))));
    assert_eq!(state.quorum_silent_ms, Some(0));
    cluster.kill(1).await;
    cluster.start(1).await;
    assert_eq!(cluster.log(1).group(), Some(GROUP.to_owned()));
    let again = cluster.until(1, |s| s.leader == Some(id(1)) && s.table.is_some()).await;
    assert_eq!(again.table, state.table);
    assert!(again.applied >= state.applied, "the applied index must not regress");
    cluster.log(1).leave().await.unwrap();
    assert_eq!(cluster.state(1), LogState::default());
    cluster.kill(1).await;
    cluster.start(1).await;
    assert_eq!(cluster.log(1).group(), None);
}

#[tokio::test(start_paused = true)]
async fn voter_set_grows_and_shrinks() {
    let cluster = Cluster::new(1..=6).await;
    cluster.log(1).found(full_table()).await.unwrap();
    for n in 2..=6 {
        cluster.log(n).follow(GROUP.to_owned(), 1, cluster.credentials()).await.unwrap();
    }
    for voters in [1, 3, 5, 3] {
        let (voters, learners) = (ids(1..=voters), ids(voters + 1..=6));
        cluster.log(1).change_membership(voters.clone(), learners.clone()).await.unwrap();
        let before = cluster.state(1).applied;
        cluster.log(1).change_membership(voters.clone(), learners.clone()).await.unwrap();
        assert_eq!(cluster.state(1).applied, before, "nothing to do");
        for n in 1..=6 {
            cluster.until(n, |s| s.voters == voters && s.learners == learners).await;
        }
        cluster.until(1, |s| s.caught_up == ids(1..=6)).await;
    }
    let refused = cluster.log(2).change_membership(ids([2]), BTreeSet::new()).await;
    assert_eq!(refused, Err(ConsensusError::NotLeader { leader: Some(id(1)) }));
    assert_eq!(cluster.set(4, true).await, Err(ConsensusError::NotLeader { leader: Some(id(1)) }));
    // Nodes in neither set are removed.
    cluster.log(1).change_membership(ids(1..=3), ids([4])).await.unwrap();
    cluster.until(4, |s| s.learners == ids([4])).await;
}

#[tokio::test(start_paused = true)]
async fn killed_leader_is_replaced_and_rejoins_as_follower() {
    let mut cluster = Cluster::formed(5, 0).await;
    let (mut leader, mut longest) = (1, Duration::ZERO);
    for round in 0..20 {
        assert_eq!(cluster.set(leader, round % 2 == 0).await, Ok(Applied::Done), "round {round}");
        let term = cluster.state(leader).term;
        let (killed, start) = (leader, now());
        cluster.kill(killed).await;
        let left: Vec<_> = cluster.nodes.keys().copied().collect();
        leader = cluster.new_leader(left.clone(), term).await;
        let took = start.elapsed();
        longest = longest.max(took);
        assert!(took < Duration::from_secs(3), "round {round}: {took:?}");
        cluster.start(killed).await;
        for n in 1..=5 {
            cluster.until(n, |s| s.leader == Some(id(leader))).await;
        }
        assert_eq!(
            cluster.set(leader, round % 2 == 0).await,
            Ok(Applied::Unchanged),
            "round {round}"
        );
        cluster.agree(leader).await;
    }
    println!("longest time to a new leader: {longest:?}");
}

#[tokio::test(start_paused = true)]
async fn leader_that_restarts_within_its_lease_is_elected_again() {
    let mut cluster = Cluster::formed(3, 0).await;
    cluster.agree(1).await;
    cluster.kill(1).await;
    cluster.start(1).await;
    let elected = cluster.until(1, |s| s.leader == Some(id(1)));
    tokio::time::timeout(Duration::from_secs(1), elected).await.unwrap();
    cluster.set(1, true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restarted_voter_waits_for_boot_acknowledgements() {
    let mut cluster = Cluster::formed(3, 0).await;
    let shown = cluster.state(3);
    cluster.kill(3).await;
    cluster.acknowledgers.send_replace(Some(Arc::new(ids([1]))));
    cluster.start(3).await;
    let held = cluster.state(3);
    assert_eq!((held.table, held.voters, held.leader), (shown.table, ids(1..=3), None));
    assert_eq!(cluster.log(3).group(), None);
    cluster.log(3).resume().await.unwrap();
    assert_eq!(cluster.log(3).group(), None, "still held back after resume");
    // Neither its vote nor its log counts.
    cluster.kill(2).await;
    assert_eq!(cluster.set(1, true).await, Err(ConsensusError::Unknown));
    cluster.acknowledgers.send_replace(Some(Arc::new(ids([1, 2]))));
    cluster.until(3, |state| state.leader.is_some()).await;
    assert_eq!(cluster.log(3).group(), Some(GROUP.to_owned()));
}

#[tokio::test(start_paused = true)]
async fn partitioned_voter_does_not_disrupt_on_return() {
    let cluster = Cluster::formed(5, 0).await;
    let term = cluster.state(1).term;
    cluster.network.partition(&[&[id(5)], &[id(1), id(2), id(3), id(4)]]);
    cluster.log(5).campaign();
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(cluster.set(1, true).await, Ok(Applied::Done));
    cluster.network.heal_all();
    let applied = cluster.state(1).applied;
    let back = cluster.until(5, |s| s.applied >= applied).await;
    assert_eq!((back.term, back.leader), (term, Some(id(1))));
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.state(1).term, term);
}

#[tokio::test(start_paused = true)]
async fn partition_leaves_single_history() {
    let cluster = Cluster::formed(5, 0).await;
    let term = cluster.state(1).term;
    cluster.network.partition(&[&[id(1), id(2)], &[id(3), id(4), id(5)]]);
    // The old leader cannot commit, and reports how long it has had no quorum.
    assert_eq!(cluster.set(1, true).await, Err(ConsensusError::Unknown));
    cluster.until(1, |s| s.quorum_silent_ms > Some(4_000)).await;
    let leader = cluster.new_leader(3..=5, term).await;
    let add = TableCommand::Change { add: vec![member_entry(9, 1)], remove: Vec::new() };
    assert_eq!(cluster.log(leader).propose(add).await, Ok(Applied::Done));
    cluster.network.heal_all();
    let applied = cluster.state(leader).applied;
    for n in 1..=5 {
        cluster.until(n, |s| s.leader == Some(id(leader)) && s.applied >= applied).await;
    }
    let table = cluster.agree(leader).await;
    assert!(table.entries.contains_key(&id(9)));
    assert!(!table.settings.migration, "the minority's write must be discarded");
    assert_eq!(cluster.set(leader, true).await, Ok(Applied::Done));
    cluster.agree(leader).await;
}

#[tokio::test(start_paused = true)]
async fn pause_and_campaign_transfer_leadership() {
    let cluster = Cluster::formed(3, 0).await;
    let (mut leader, start) = (1, now());
    for target in [3, 2, 1] {
        let term = cluster.state(leader).term;
        cluster.log(leader).pause_heartbeats(Some(id(target)));
        cluster.log(target).campaign();
        let new = cluster.new_leader(1..=3, term).await;
        assert_eq!(new, target);
        cluster.until(leader, |s| s.leader == Some(id(target))).await;
        leader = target;
    }
    println!("three leadership transfers took {:?}", start.elapsed());
    // Each pause ended when its node lost leadership.
    let term = cluster.state(1).term;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(cluster.state(2).term, term);
}

/// If a voter earlier in the election order could win, leadership would pass from one unwilling
/// member to the next and never reach the target.
#[tokio::test(start_paused = true)]
async fn transfer_target_wins_regardless_of_election_order() {
    let cluster = Cluster::formed(5, 0).await;
    let mut leader = 1;
    for target in [2, 3, 4, 5, 1] {
        let term = cluster.state(leader).term;
        // The target hears from the leader last, so the lease expires first on all other voters.
        let late: Vec<_> = (1..=5).filter(|n| ![leader, target].contains(n)).map(id).collect();
        cluster.network.partition(&[&late, &[id(leader), id(target)]]);
        tokio::time::sleep(Duration::from_millis(700)).await;
        cluster.network.heal_all();
        cluster.log(leader).pause_heartbeats(Some(id(target)));
        let new = cluster.new_leader(1..=5, term).await;
        assert_eq!(new, target, "after {leader}");
        for n in 1..=5 {
            cluster.until(n, |s| s.leader == Some(id(target))).await;
        }
        assert_eq!(cluster.state(target).term, term + 1, "one election");
        leader = target;
    }
}

#[tokio::test(start_paused = true)]
async fn dead_transfer_target_does_not_block_election() {
    let mut cluster = Cluster::formed(5, 0).await;
    cluster.kill(3).await;
    let (term, start) = (cluster.state(1).term, now());
    cluster.log(1).pause_heartbeats(Some(id(3)));
    // The leader dies too, before it can cancel the transfer.
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.kill(1).await;
    cluster.new_leader([2, 4, 5], term).await;
    assert!(start.elapsed() < Duration::from_secs(6), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn unused_heartbeat_pause_expires() {
    let mut cluster = Cluster::formed(3, 0).await;
    let term = cluster.state(1).term;
    cluster.kill(2).await;
    cluster.kill(3).await;
    cluster.log(1).pause_heartbeats(Some(id(2)));
    tokio::time::sleep(Duration::from_secs(10)).await;
    cluster.start(2).await;
    cluster.start(3).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(cluster.set(1, true).await, Ok(Applied::Done));
    assert_eq!(cluster.state(2).term, term, "heartbeats must resume");
}

#[tokio::test(start_paused = true)]
async fn lagging_member_receives_snapshot() {
    let mut cluster = Cluster::formed(3, 1).await;
    cluster.kill(4).await;
    for round in 0..2_400 {
        assert_eq!(cluster.set(1, round % 2 == 0).await, Ok(Applied::Done));
    }
    // Disk writes stop virtual time. Advance it so that the leader notices the missing member and
    // purges its entries.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let purged = cluster.nodes[&1].log.0.running().unwrap();
    let purged = purged.context.store.read(|persisted| (persisted.purged, persisted.log.len()));
    assert!(purged.0.is_some_and(|purged| purged.index > 1_500), "{purged:?}");
    assert!(purged.1 < 1_500, "{purged:?}");
    let start = now();
    cluster.start(4).await;
    let applied = cluster.state(1).applied;
    cluster.until(4, |s| s.applied >= applied).await;
    println!("caught up with {applied} entries in {:?}", start.elapsed());
    cluster.agree(1).await;
    // A new member also receives the snapshot.
    cluster.start(5).await;
    cluster.log(5).follow(GROUP.to_owned(), 1, cluster.credentials()).await.unwrap();
    cluster.log(1).change_membership(ids(1..=3), ids(4..=5)).await.unwrap();
    cluster.until(1, |s| s.caught_up.contains(&id(5))).await;
    cluster.agree(1).await;
    // The leader recovers all of it after a restart.
    cluster.kill(1).await;
    cluster.start(1).await;
    assert!(cluster.state(1).applied >= applied);
}

#[tokio::test(start_paused = true)]
async fn cluster_recovers_from_full_restart_in_any_order() {
    for order in [[1, 2, 3], [3, 2, 1], [2, 3, 1]] {
        let mut cluster = Cluster::formed(3, 0).await;
        assert_eq!(cluster.set(1, true).await, Ok(Applied::Done));
        for n in 1..=3 {
            cluster.kill(n).await;
        }
        let mut started = Vec::new();
        for n in order {
            cluster.start(n).await;
            started.push(n);
        }
        let leader = cluster.new_leader(started, 0).await;
        assert_eq!(cluster.set(leader, true).await, Ok(Applied::Unchanged));
        cluster.agree(leader).await;
        assert_eq!(cluster.set(leader, false).await, Ok(Applied::Done));
    }
}

#[tokio::test(start_paused = true)]
async fn disk_failure_is_reported_and_log_resumes() {
    let cluster = Cluster::formed(3, 0).await;
    assert_eq!(cluster.set(1, true).await, Ok(Applied::Done));
    let before = cluster.state(1);
    cluster.broken.store(true, Ordering::SeqCst);
    let failed = cluster.set(1, false).await.unwrap_err();
    assert!(matches!(failed, ConsensusError::Failed { .. }), "{failed}");
    let state = cluster.until(1, |s| s.failed.is_some()).await;
    assert!(state.failed.unwrap().contains("the disk is gone"));
    let failed = cluster.set(1, false).await.unwrap_err();
    assert!(matches!(failed, ConsensusError::Failed { .. }), "{failed}");
    cluster.broken.store(false, Ordering::SeqCst);
    for n in 1..=3 {
        cluster.log(n).resume().await.unwrap();
        cluster.log(n).resume().await.unwrap();
    }
    let leader = cluster.new_leader(1..=3, 0).await;
    assert_eq!(cluster.state(1).failed, None);
    assert!(cluster.state(leader).applied >= before.applied);
    cluster.set(leader, true).await.unwrap();
    cluster.agree(leader).await;
}

#[tokio::test(start_paused = true)]
async fn idle_group_sends_only_heartbeats() {
    let cluster = Cluster::formed(5, 0).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let mut states: Vec<_> = cluster.nodes.values().map(|node| node.state.clone()).collect();
    states.iter_mut().for_each(watch::Receiver::mark_unchanged);
    let _ = (cluster.network.take_sent(id(1), id(2)), cluster.network.take_sent(id(2), id(1)));
    tokio::time::sleep(Duration::from_secs(60)).await;
    let (there, back) =
        (cluster.network.take_sent(id(1), id(2)), cluster.network.take_sent(id(2), id(1)));
    println!("in a minute the leader sends {there:?} to a follower, which responds with {back:?}");
    assert!((115..=125).contains(&there.messages), "{there:?}");
    assert!(there.bytes < 120 * 100 && back.bytes < 120 * 10, "{there:?} {back:?}");
    let between = cluster.network.take_sent(id(2), id(3));
    assert!(between.messages < 10, "followers must not exchange messages: {between:?}");
    assert!(states.iter().all(|state| !state.has_changed().unwrap()), "idle state must not change");
}
