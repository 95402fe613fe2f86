//! Simulates several sweepers, with plain maps as registers. A fake round takes the value with the
//! highest ballot and writes it to every reachable replica.

use std::collections::VecDeque;

use rand::{RngExt as _, SeedableRng, rngs::SmallRng, seq::IndexedRandom as _};

use super::*;
use crate::{
    fixtures::{id, node},
    group::table::{Configuration, OldConfiguration},
    home::{HomeEpoch, holder::RECORD_TTL_MS},
    model::{hlc, time::UnixMs},
    register::{Ballot, shard_of},
    repair::{
        GcCandidate, ScanHead, SharedRegister,
        digest::{BUCKETS, Sum},
        scan::GC_CANDIDATES_MAX,
        walk,
    },
    sim::{kernel::count_step, seeds::all_seeds},
};

const S: u64 = 1_000_000;

fn options() -> RepairOptions {
    RepairOptions {
        interval_us: 600 * S,
        soon_us: 2 * S,
        expiry_interval_us: 60 * S,
        gc_interval_us: 120 * S,
        rounds_max: 8,
        bytes_per_s: 1 << 20,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cell {
    accepted: Ballot,
    version: Option<Version>,
    is_live: bool,
    expires_at: Option<u64>,
}

type Store = BTreeMap<ObjectId, Cell>;

fn read(
    store: &Store,
    shard: u8,
    after: Option<&ObjectId>,
    limit: usize,
) -> Result<Vec<ScanHead>, NoResponse> {
    let of_shard = store
        .iter()
        .filter(|(id, _)| shard_of(id) == shard && after.is_none_or(|after| *id > after));
    let head = |(id, cell): (&ObjectId, &Cell)| ScanHead {
        id: id.clone(),
        accepted: cell.accepted,
        version: cell.version,
        checksum: None,
        is_live: cell.is_live,
        forgotten_from: Some(HomeEpoch::NONE),
        last_recorded_at: None,
        has_pending_transfer: id.as_str().starts_with("moves"),
    };
    Ok(of_shard.take(limit).map(head).collect())
}

struct Member {
    sweeper: Sweeper,
    store: Store,
    /// The versions of its fast writes that are not merged yet.
    outbox: BTreeSet<Version>,
}

struct Net {
    now: Now,
    rng: SmallRng,
    epoch: u64,
    members: BTreeMap<NodeId, Member>,
    /// Members that are cut off in both directions.
    down: BTreeSet<NodeId>,
    events: VecDeque<(u64, NodeId, RepairEvent)>,
    counter: u64,
    /// Encoded bytes of all requests and responses.
    sent: usize,
    rounds: u64,
    in_flight: u64,
    in_flight_max: u64,
    purged: BTreeMap<ObjectId, Version>,
    injects_failures: bool,
    fails_rounds: bool,
    /// Members on which a whole scan takes five minutes.
    slow: BTreeSet<NodeId>,
    /// The objects of the rounds, in order.
    round_ids: Vec<ObjectId>,
    /// Each resumed transfer, with the member that resumed it.
    resumed_transfers: Vec<(NodeId, ObjectId)>,
    steps: u64,
}

impl Net {
    fn new(seed: u64, count: u8) -> Self {
        let now = Now { wall: UnixMs(1_700_000_000_000), ..Now::at(MonotonicUs(S)) };
        let member = |key| {
            let sweeper = Sweeper::new(options(), now.monotonic, RepairStatus::default());
            (node(key), Member { sweeper, store: Store::new(), outbox: BTreeSet::new() })
        };
        let mut net = Self {
            now,
            rng: SmallRng::seed_from_u64(seed),
            epoch: 1,
            members: (1..=count).map(member).collect(),
            down: BTreeSet::new(),
            events: VecDeque::new(),
            counter: 0,
            sent: 0,
            rounds: 0,
            in_flight: 0,
            in_flight_max: 0,
            purged: BTreeMap::new(),
            injects_failures: false,
            fails_rounds: false,
            slow: BTreeSet::new(),
            round_ids: Vec::new(),
            resumed_transfers: Vec::new(),
            steps: 0,
        };
        net.view();
        net
    }

    fn scope(&self, this: NodeId) -> RepairScope {
        let members = self.members.keys().copied().collect();
        let (group, epoch, home_floor) = ("group-x".into(), self.epoch, HomeEpoch::NONE);
        RepairScope {
            this,
            group,
            epoch,
            members,
            replication_factor: 3,
            home_floor,
            forced: Vec::new(),
            zones: Default::default(),
        }
    }

    /// Delivers the current view to all live members.
    fn view(&mut self) {
        let nodes: Vec<_> = self.members.keys().copied().collect();
        let alive: BTreeSet<_> =
            nodes.iter().filter(|node| !self.down.contains(node)).copied().collect();
        for node in &alive {
            let scope = self.scope(*node);
            self.step(*node, RepairEvent::ViewChanged(Some((scope, alive.clone()))));
        }
    }

    fn step(&mut self, node: NodeId, event: RepairEvent) {
        count_step(&mut self.steps);
        if matches!(event, RepairEvent::Ended(..)) {
            self.in_flight -= 1;
        }
        let effects = self.members.get_mut(&node).unwrap().sweeper.step(self.now, event, &None);
        for effect in effects {
            self.execute(node, effect);
        }
    }

    fn later(&mut self, node: NodeId, event: RepairEvent) {
        let at = self.now.monotonic.0 + self.rng.random_range(100..20_000);
        self.events.push_back((at, node, event));
    }

    fn execute(&mut self, at: NodeId, effect: RepairEffect) {
        let store = self.members.get(&at).unwrap().store.clone();
        let fails = self.injects_failures && self.rng.random_bool(0.05);
        let or = |fails: bool| if fails { Err(NoResponse) } else { Ok(()) };
        let event = match effect {
            RepairEffect::Scan { ticket, scope, alive } => {
                let scan = RegisterScan::run(&scope, &alive, UnixMs(0), |shard, after, limit| {
                    read(&store, shard, after, limit)
                });
                let event = RepairEvent::Scanned(ticket, or(fails).and(scan));
                if self.slow.contains(&at) {
                    return self.events.push_back((self.now.monotonic.0 + 300 * S, at, event));
                }
                event
            }
            RepairEffect::ResumeScan { ticket, scope, alive, from } => {
                let by = |shard, after: Option<&ObjectId>, limit| read(&store, shard, after, limit);
                let scan = RegisterScan::resume(&scope, &alive, UnixMs(0), from, by);
                RepairEvent::Scanned(ticket, or(fails).and(scan))
            }
            RepairEffect::Walk { ticket, scope, other, buckets, from } => {
                let part = walk(&scope, other, &buckets, &from, |shard, after, limit| {
                    read(&store, shard, after, limit.min(7))
                });
                RepairEvent::Walked(ticket, or(fails).and(part))
            }
            RepairEffect::ReadHeads { ticket, ids } => {
                RepairEvent::HeadsRead(ticket, Ok(heads(&store, &ids)))
            }
            RepairEffect::ListExpired { ticket, after } => {
                let now = self.now.wall.secs().0;
                let mut found: Vec<_> = store
                    .iter()
                    .filter(|(_, cell)| cell.is_live && cell.expires_at.is_some_and(|at| at <= now))
                    .map(|(id, cell)| Expired {
                        id: id.clone(),
                        version: cell.version.unwrap(),
                        expires_at: UnixSecs(cell.expires_at.unwrap()),
                    })
                    .collect();
                found.sort_by_key(|one| (one.expires_at, one.id.clone()));
                let key = |one: &Expired| (one.expires_at, one.id.clone());
                found.retain(|one| after.as_ref().is_none_or(|after| key(one) > key(after)));
                found.truncate(5);
                RepairEvent::ExpiredListed(ticket, Ok(found))
            }
            RepairEffect::ListDamaged { ticket } => {
                RepairEvent::DamagedListed(ticket, Ok(Vec::new()))
            }
            RepairEffect::Watermark { ticket } => {
                RepairEvent::Watermark(ticket, Ok(self.watermark(at)))
            }
            RepairEffect::Ask { ticket, to, request: RepairRequest::Compare { .. } }
                if self.slow.contains(&to) =>
            {
                let timeout = RepairEvent::Response(ticket, Err(NoResponse));
                return self.events.push_back((self.now.monotonic.0 + 30 * S, at, timeout));
            }
            RepairEffect::Ask { ticket, to, request } => {
                self.sent += postcard::to_vec(&request).unwrap().len();
                let response = match self.down.contains(&to) || self.down.contains(&at) || fails {
                    true => Err(NoResponse),
                    false => Ok(self.handle_request(at, to, &request)),
                };
                if matches!(response, Ok(RepairResponse::Equal)) {
                    self.later(to, RepairEvent::Matched(at, self.now.monotonic));
                }
                self.sent += response
                    .as_ref()
                    .map_or(0, |response| postcard::to_vec(response).unwrap().len());
                RepairEvent::Response(ticket, response)
            }
            RepairEffect::ResumeTransfers(ids) => {
                return self.resumed_transfers.extend(ids.into_iter().map(|id| (at, id)));
            }
            RepairEffect::Run { ticket, id, operation } => {
                self.rounds += 1;
                self.round_ids.push(id.clone());
                self.in_flight += 1;
                self.in_flight_max = self.in_flight_max.max(self.in_flight);
                let ended = match (fails || self.fails_rounds, self.down.contains(&at)) {
                    (true, _) => RegisterOutcome::Unknown,
                    (_, true) => RegisterOutcome::NoQuorum { responded: 1, needed: 2 },
                    _ => self.round(&id, operation),
                };
                RepairEvent::Ended(ticket, ended)
            }
        };
        self.later(at, event);
    }

    fn handle_request(&self, from: NodeId, to: NodeId, request: &RepairRequest) -> RepairResponse {
        let (scope, store) = (self.scope(to), &self.members.get(&to).unwrap().store);
        if request.group_and_epoch() != (scope.group.as_str(), scope.epoch) {
            return RepairResponse::WrongScope;
        }
        let by = |shard, after: Option<&ObjectId>, limit| read(store, shard, after, limit);
        match request {
            RepairRequest::Compare { root, .. } => {
                let scan = RegisterScan::run(&scope, &BTreeSet::new(), UnixMs(0), by).unwrap();
                let digest = scan.shared.get(&from).unwrap();
                if digest.root() == *root {
                    RepairResponse::Equal
                } else {
                    RepairResponse::Buckets(digest.buckets().to_vec())
                }
            }
            RepairRequest::Walk { buckets, from: cursor, .. } => {
                RepairResponse::Part(walk(&scope, from, buckets, cursor, by).unwrap())
            }
            RepairRequest::Heads { ids, .. } => RepairResponse::Heads(heads(store, ids)),
            RepairRequest::Ballots { .. } => unreachable!("only the publisher asks for ballots"),
            RepairRequest::Watermark { .. } => RepairResponse::Watermark(self.watermark(to)),
        }
    }

    /// Returns the clock, or the version just below the oldest fast write.
    fn watermark(&self, node: NodeId) -> Version {
        let clock = Version { time: self.counter, node: u64::MAX };
        let oldest = self.members.get(&node).unwrap().outbox.first();
        oldest.map_or(clock, |oldest| Version { time: oldest.time - 1, node: u64::MAX })
    }

    fn round(&mut self, id: &ObjectId, operation: RegisterOp) -> RegisterOutcome {
        let scope = self.scope(node(1));
        let replicas = scope.replicas(id);
        let up: Vec<_> =
            replicas.iter().filter(|node| !self.down.contains(node)).copied().collect();
        if up.len() <= replicas.len() / 2 {
            return RegisterOutcome::NoQuorum { responded: up.len() as u32, needed: 2 };
        }
        let held = up.iter().filter_map(|node| self.members.get(node)?.store.get(id));
        let Some(mut cell) = held.max_by_key(|cell| cell.accepted).copied() else {
            return RegisterOutcome::Done;
        };
        match operation {
            RegisterOp::PurgeTombstone(version) => {
                if cell.is_live || cell.version.unwrap_or_default() != version {
                    return RegisterOutcome::Done;
                }
                if up.len() < replicas.len() {
                    return RegisterOutcome::Busy;
                }
                for (node, member) in &self.members {
                    let older = member.outbox.iter().find(|held| **held <= version);
                    assert_eq!(
                        older, None,
                        "{id} of {version:?} purged before a fast write at {node}"
                    );
                }
                self.purged.insert(id.clone(), version);
                for node in up {
                    self.members.get_mut(&node).unwrap().store.remove(id);
                }
                return RegisterOutcome::Done;
            }
            RegisterOp::Expire => {
                let is_over = cell.expires_at.is_some_and(|at| at <= self.now.wall.secs().0);
                if cell.is_live && is_over {
                    self.counter += 1;
                    cell.version = Some(Version { time: self.counter, node: 1 });
                    (cell.is_live, cell.expires_at) = (false, None);
                }
            }
            RegisterOp::Repair => {}
            other => panic!("{other:?}"),
        }
        self.counter += 1;
        cell.accepted = Ballot { epoch: self.epoch, counter: self.counter, node: 1 };
        for node in up {
            self.members.get_mut(&node).unwrap().store.insert(id.clone(), cell);
        }
        RegisterOutcome::Done
    }

    /// Writes to an object's live replicas. With a `luck` below 1, some of them may miss the write.
    fn write(&mut self, text: &str, is_live: bool, expires_at: Option<u64>, luck: f64) {
        let id = id(text);
        let scope = self.scope(node(1));
        self.counter += 1;
        let cell = Cell {
            accepted: Ballot { epoch: self.epoch, counter: self.counter, node: 2 },
            version: Some(Version { time: self.counter, node: 2 }),
            is_live,
            expires_at,
        };
        let replicas = scope.replicas(&id);
        let mut up: Vec<_> =
            replicas.iter().filter(|node| !self.down.contains(node)).copied().collect();
        if up.len() <= replicas.len() / 2 {
            return;
        }
        while up.len() > 2 && self.rng.random_bool(1.0 - luck) {
            up.remove(self.rng.random_range(0..up.len()));
        }
        for node in up {
            self.members.get_mut(&node).unwrap().store.insert(id.clone(), cell);
        }
    }

    fn run(&mut self, us: u64) {
        let end = self.now.monotonic.0 + us;
        loop {
            let due = self.members.iter();
            let due =
                due.filter_map(|(node, member)| Some((member.sweeper.next_due()?.0, *node))).min();
            let event =
                self.events.iter().map(|event| event.0).enumerate().min_by_key(|event| event.1);
            let at = [due.map(|due| due.0), event.map(|event| event.1)].into_iter().flatten().min();
            let Some(at) = at.filter(|at| *at <= end) else { break };
            let at = at.max(self.now.monotonic.0);
            self.advance_to(at);
            match (event, due) {
                (Some((index, time)), _) if time <= at => {
                    let (_, node, event) = self.events.remove(index).unwrap();
                    self.step(node, event);
                }
                (_, Some((_, node))) => {
                    self.step(node, RepairEvent::Tick);
                    // A due tick must make progress, or the sweeper would spin.
                    let next = self.members.get(&node).unwrap().sweeper.next_due();
                    assert!(next.is_none_or(|next| next > self.now.monotonic), "{node} {next:?}");
                }
                _ => break,
            }
        }
        self.advance_to(end);
    }

    fn advance_to(&mut self, at: u64) {
        let us = at - self.now.monotonic.0;
        self.now.monotonic.0 = at;
        self.now.wall.0 += us / 1_000;
    }

    fn status(&self, key: u8) -> RepairStatus {
        self.members.get(&node(key)).unwrap().sweeper.status()
    }

    fn total(&self, of: impl Fn(&RepairStatus) -> u64) -> u64 {
        self.members.values().map(|member| of(&member.sweeper.status())).sum()
    }

    /// Checks that the replicas of each object are equal.
    fn check_equal(&self, why: &str) {
        let ids: BTreeSet<_> =
            self.members.values().flat_map(|member| member.store.keys()).collect();
        let scope = self.scope(node(1));
        for id in ids {
            let cells: Vec<_> = scope
                .replicas(id)
                .into_iter()
                .map(|node| self.members.get(&node).unwrap().store.get(id))
                .collect();
            assert!(cells.iter().all(|cell| *cell == cells[0]), "{why}: {id} {cells:?}");
        }
    }
}

fn heads(store: &Store, ids: &[ObjectId]) -> Vec<Option<ReplicaHead>> {
    let seen =
        |cell: &Cell| ReplicaHead { accepted: cell.accepted, checksum: None, value_bytes: 100 };
    ids.iter().map(|id| store.get(id).map(seen)).collect()
}

#[test]
fn equal_members_exchange_only_root_sum() {
    let mut net = Net::new(1, 5);
    for n in 0..500 {
        net.write(&format!("o{n}"), true, None, 1.0);
    }
    net.run(100 * S);
    assert_eq!((net.rounds, net.total(|status| status.equal)), (0, 20));
    assert!(net.sent < 20 * 60, "{} bytes for 20 comparisons", net.sent);
    let status = net.status(1);
    assert_eq!((status.left, status.running_since, status.oldest), (0, None, None));
    net.run(options().interval_us);
    assert_eq!((net.rounds, net.total(|status| status.compared)), (0, 40));
}

#[test]
fn repair_waits_for_no_slow_scan_and_takes_other_objects_before_segments() {
    for slow in [&[1][..], &[3], &[1, 2, 3]] {
        let mut net = Net::new(3, 3);
        net.slow = slow.iter().copied().map(node).collect();
        net.down = [node(3)].into();
        (0..300).for_each(|n| net.write(&format!("history:van:{n}/2026010100"), true, None, 1.0));
        (0..20).for_each(|n| net.write(&format!("van:{n}"), true, None, 1.0));
        net.down.clear();
        net.members
            .values_mut()
            .for_each(|it| it.sweeper.set_segment_prefixes(["history:"].into_iter().collect()));
        net.run(100 * S);
        net.check_equal("before any slow scan has ended");
        assert!((1..=3).all(|key| net.status(key).is_current), "{slow:?}");
        if slow.contains(&3) {
            assert!(net.round_ids[..20].iter().all(|id| id.as_str().starts_with("van:")));
        }
    }
}

#[test]
fn interrupted_walk_of_a_slow_comparison_resumes() {
    let mut net = Net::new(4, 3);
    net.slow = net.members.keys().copied().collect();
    (0..1_500).for_each(|n| net.write(&format!("o{n}"), true, None, 0.7));
    net.injects_failures = true;
    net.run(300 * S);
    net.injects_failures = false;
    net.run(options().interval_us);
    assert!(net.total(|status| status.interrupted) > 0);
    net.check_equal("after interruptions");
}

#[test]
fn only_differing_objects_are_repaired() {
    let mut net = Net::new(2, 5);
    for n in 0..800 {
        net.write(&format!("o{n}"), true, None, 1.0);
    }
    let lagging: Vec<_> = (0..40).map(|n| id(&format!("o{}", n * 17))).collect();
    for (n, id) in lagging.iter().enumerate() {
        let replica = net.scope(node(1)).replicas(id)[n % 3];
        let store = &mut net.members.get_mut(&replica).unwrap().store;
        match n % 2 {
            0 => store.remove(id).map(|_| ()).unwrap(),
            _ => store.get_mut(id).unwrap().accepted.counter = 0,
        }
    }
    net.run(40 * S);
    net.check_equal("after the first comparisons");
    // Two up-to-date replicas may detect the same difference at once.
    assert!((40..60).contains(&net.rounds), "{}", net.rounds);
    assert_eq!(net.total(|status| status.repaired), net.rounds);
    let before = net.rounds;
    net.run(2 * options().interval_us);
    assert_eq!(net.rounds, before);
}

#[test]
fn returning_member_catches_up_promptly() {
    let mut net = Net::new(3, 5);
    net.run(60 * S);
    net.down.insert(node(4));
    net.view();
    for n in 0..300 {
        net.write(&format!("o{n}"), true, None, 1.0);
    }
    net.run(30 * S);
    assert_eq!(net.rounds, 0, "the lagging member is unreachable");
    net.down.clear();
    net.view();
    net.run(40 * S);
    net.check_equal("back");
    assert!(net.rounds > 100 && net.total(|status| status.left) == 0);
    assert!(net.in_flight_max <= 5 * options().rounds_max as u64);
}

#[test]
fn transfer_resumes_when_responsible_member_fails() {
    let mut net = Net::new(9, 4);
    net.run(60 * S);
    net.write("moves:1", true, None, 1.0);
    let replicas = net.scope(node(1)).replicas(&id("moves:1"));
    net.down.insert(replicas[0]);
    net.view();
    net.run(options().soon_us + S);
    let by_next = |net: &Net| {
        net.resumed_transfers.iter().filter(|it| **it == (replicas[1], id("moves:1"))).count()
    };
    assert_eq!(by_next(&net), 1, "the next replica takes over");
    net.run(options().gc_interval_us);
    assert_eq!(by_next(&net), 2, "resumed again while the transfer is pending");
}

#[test]
fn transfer_resumes_when_only_replica_with_its_seal_restarts() {
    let mut net = Net::new(9, 3);
    net.run(60 * S);
    net.write("moves:1", true, None, 1.0);
    let last = net.scope(node(1)).replicas(&id("moves:1"))[2];
    net.members.iter_mut().filter(|(node, _)| **node != last).for_each(|(_, it)| it.store.clear());
    net.step(last, RepairEvent::ViewChanged(None));
    net.view();
    net.run(options().soon_us + S);
    assert!(net.resumed_transfers.contains(&(last, id("moves:1"))));
}

#[test]
fn repairs_respect_byte_rate_limit() {
    let mut net = Net::new(4, 2);
    for member in net.members.values_mut() {
        member.sweeper = Sweeper::new(
            RepairOptions { bytes_per_s: 2_000, ..options() },
            net.now.monotonic,
            RepairStatus::default(),
        );
    }
    net.view();
    for n in 0..100 {
        net.write(&format!("o{n}"), true, None, 1.0);
    }
    net.members.get_mut(&node(2)).unwrap().store.clear();
    net.run(20 * S);
    let early = net.rounds;
    let status = net.status(1);
    assert!(
        status.running_since.is_some() && status.oldest.is_some() && status.left > 0,
        "{status:?}"
    );
    // 456 bytes each: two replicas, 100 bytes each way, plus the round overhead.
    assert!((70..=90).contains(&early), "{early}");
    net.run(20 * S);
    net.check_equal("in the end");
    assert_eq!((net.rounds, net.status(1).repaired), (100, 100));
    assert_eq!(net.status(1).repaired_bytes, 20_000);
}

#[test]
fn expired_objects_are_purged_after_all_watermarks_pass() {
    let mut net = Net::new(5, 5);
    let soon = net.now.wall.secs().0 + 10;
    for n in 0..60 {
        net.write(&format!("o{n}"), true, Some(soon), 1.0);
    }
    net.write("kept", true, None, 1.0);
    net.run(70 * S);
    assert_eq!(net.total(|status| status.expired), 60);
    assert!(
        net.members.values().all(|member| member
            .store
            .values()
            .filter(|cell| cell.is_live)
            .count()
            <= 1)
    );
    // One member still has an old fast write to submit.
    let old = Version { time: 1, node: 9 };
    net.members.get_mut(&node(3)).unwrap().outbox.insert(old);
    net.run(130 * S);
    assert_eq!(net.total(|status| status.purged), 0);
    assert_eq!(net.total(|status| status.retained_tombstones), 60);
    net.members.get_mut(&node(3)).unwrap().outbox.clear();
    net.run(130 * S);
    assert_eq!(net.total(|status| status.purged), 60);
    let left: BTreeSet<_> = net.members.values().flat_map(|member| member.store.keys()).collect();
    assert_eq!(left, [&id("kept")].into());
    assert_eq!(net.total(|status| status.retained_tombstones), 0);
}

#[test]
fn unreachable_member_blocks_tombstone_gc() {
    let mut net = Net::new(6, 5);
    for n in 0..20 {
        net.write(&format!("o{n}"), false, None, 1.0);
    }
    net.down.insert(node(5));
    net.view();
    net.run(400 * S);
    assert_eq!(net.total(|status| status.purged), 0);
    assert_eq!(net.status(1).gc_blocked_by, Some(node(5)));
    net.down.clear();
    net.view();
    net.run(400 * S);
    assert_eq!((net.total(|status| status.purged), net.status(1).gc_blocked_by), (20, None));
}

#[test]
fn status_reports_whether_replicas_are_current() {
    let mut net = Net::new(9, 3);
    assert!(!net.status(1).is_current, "no comparison has run");
    net.run(60 * S);
    let are_current = |net: &Net| [1, 3].map(|n| net.status(n).is_current);
    assert_eq!(are_current(&net), [true; 2]);
    net.down.insert(node(2));
    net.view();
    assert_eq!(are_current(&net), [false; 2]);
    net.write("o", true, None, 1.0);
    net.down.clear();
    net.view();
    assert_eq!(are_current(&net), [false; 2], "writes from the outage may be missing");
    net.run(60 * S);
    assert_eq!(are_current(&net), [true; 2]);
}

/// Found by seed 14890214132923717756 of the whole-node simulation.
#[test]
fn replica_without_a_lease_is_not_current_until_it_has_compared_again() {
    let mut net = Net::new(9, 3);
    net.run(60 * S);
    assert!(net.status(3).is_current);
    let (now, compared) = (net.now, net.status(3).compared);
    let sweeper = &mut net.members.get_mut(&node(3)).unwrap().sweeper;
    assert_eq!(sweeper.step(now, RepairEvent::Tick, &Some(now.monotonic)), []);
    assert!(!net.status(3).is_current);
    for other in [1, 2] {
        net.step(node(3), RepairEvent::Matched(node(other), now.monotonic));
    }
    assert!(!net.status(3).is_current, "the lease is back, but the others may have used old scans");
    net.run(10 * S);
    assert_eq!((net.status(3).is_current, net.status(3).compared), (true, compared + 2));
}

#[test]
fn replica_is_not_current_after_it_has_given_up_a_repair() {
    let mut net = Net::new(9, 3);
    net.write("o", true, None, 1.0);
    net.members.get_mut(&node(1)).unwrap().store.clear();
    net.fails_rounds = true;
    net.run(25 * S);
    let status = net.status(1);
    assert!(status.failed > 0 && status.left == 0 && !status.is_current, "{status:?}");
    net.fails_rounds = false;
    net.run(3 * options().interval_us);
    assert!(net.status(1).is_current);
}

#[test]
fn replica_is_not_current_until_it_has_repaired_a_missed_write() {
    let mut net = Net::new(9, 3);
    net.run(options().soon_us + S);
    net.write("o", true, None, 1.0);
    net.members.get_mut(&node(1)).unwrap().store.clear();
    assert!(net.status(1).is_current);
    for _ in 0..2 {
        net.step(
            node(1),
            RepairEvent::Missed { id: ObjectId::parse("o").unwrap(), value_bytes: 1 },
        );
    }
    assert!(!net.status(1).is_current);
    net.run(2 * S);
    assert_eq!((net.status(1).is_current, net.status(1).repaired), (true, 1));
    assert_eq!(net.members[&node(1)].store.len(), 1);
}

#[test]
fn one_comparison_makes_both_members_current() {
    let mut net = Net::new(9, 3);
    net.run(options().soon_us + S);
    assert!((1..=3).all(|n| net.status(n).is_current), "node 3's own comparisons come much later");
    // A comparison from before a member's outage says nothing about the time since.
    let asked = net.now.monotonic;
    net.run(S);
    net.down.insert(node(2));
    net.view();
    net.down.clear();
    net.view();
    net.step(node(3), RepairEvent::Matched(node(2), asked));
    assert!(!net.status(3).is_current);
    net.step(node(3), RepairEvent::Matched(node(2), net.now.monotonic));
    assert!(net.status(3).is_current);
}

#[test]
fn epoch_change_cancels_queued_purges() {
    let mut net = Net::new(7, 3);
    let scope = net.scope(node(1));
    let now = net.now;
    let sweeper = &mut net.members.get_mut(&node(1)).unwrap().sweeper;
    let mut later = now;
    later.monotonic.0 += options().gc_interval_us;
    let alive: BTreeSet<_> = scope.members.clone();
    sweeper.due.clear();
    let effects = sweeper.step(later, RepairEvent::Tick, &None);
    let scanned = effects.iter().find_map(|effect| match effect {
        RepairEffect::Scan { ticket, .. } => Some(*ticket),
        _ => None,
    });
    let candidates = (0..20).map(|n| GcCandidate {
        id: id(&format!("o{n}")),
        version: Version { time: 5, node: 1 },
        last_recorded_at: None,
    });
    let scan = RegisterScan { gc_candidates: candidates.collect(), ..RegisterScan::default() };
    let asked = sweeper.step(later, RepairEvent::Scanned(scanned.unwrap(), Ok(scan)), &None);
    let promised = Version { time: 9, node: 0 };
    let mut effects = Vec::new();
    for effect in asked {
        effects = match effect {
            RepairEffect::Ask { ticket, request: RepairRequest::Watermark { .. }, .. } => sweeper
                .step(
                    later,
                    RepairEvent::Response(ticket, Ok(RepairResponse::Watermark(promised))),
                    &None,
                ),
            RepairEffect::Watermark { ticket } => {
                sweeper.step(later, RepairEvent::Watermark(ticket, Ok(promised)), &None)
            }
            _ => continue,
        };
    }
    let clears = |effects: &[RepairEffect]| {
        let clear = |effect: &&RepairEffect| {
            matches!(effect, RepairEffect::Run { operation: RegisterOp::PurgeTombstone(_), .. })
        };
        effects.iter().filter(clear).count()
    };
    // The concurrency limit is reached; then the epoch changes.
    assert_eq!(clears(&effects), 8);
    sweeper.step(
        later,
        RepairEvent::ViewChanged(Some((RepairScope { epoch: 2, ..scope }, alive))),
        &None,
    );
    let mut next = Vec::new();
    for effect in effects {
        if let RepairEffect::Run { ticket, .. } = effect {
            next.extend(sweeper.step(
                later,
                RepairEvent::Ended(ticket, RegisterOutcome::Done),
                &None,
            ));
        }
    }
    assert_eq!((clears(&next), sweeper.status().left), (0, 0));
}

#[test]
fn empty_registers_are_purged_without_watermarks() {
    let mut net = Net::new(8, 3);
    for n in 0..5 {
        net.write(&format!("o{n}"), false, None, 1.0);
    }
    for member in net.members.values_mut() {
        member.store.values_mut().for_each(|cell| cell.version = None);
        member.outbox.insert(Version { time: 1, node: 1 });
    }
    net.run(130 * S);
    assert_eq!(net.total(|status| status.purged), 5);
    assert!(net.members.values().all(|member| member.store.is_empty()));
}

#[test]
fn pass_resumes_behind_a_full_list_of_tombstones_that_must_stay() {
    let mut net = Net::new(8, 1);
    let member = net.members.get_mut(&node(1)).unwrap();
    let mut ids: Vec<_> = (0..GC_CANDIDATES_MAX + 100).map(|n| id(&format!("o{n}"))).collect();
    ids.sort_by_key(RegisterCursor::of);
    for (n, id) in ids.into_iter().enumerate() {
        let version =
            Some(Version { time: if n < GC_CANDIDATES_MAX + 10 { 9 } else { 1 }, node: 1 });
        let accepted = Ballot { epoch: 1, counter: 1, node: 1 };
        member.store.insert(id, Cell { accepted, version, is_live: false, expires_at: None });
    }
    member.outbox.insert(Version { time: 5, node: 1 });
    net.counter = 10;
    net.run(10 * S);
    let status = net.status(1);
    assert_eq!((status.purged, status.retained_tombstones), (90, GC_CANDIDATES_MAX as u64 + 10));
}

#[test]
fn invalid_responses_only_interrupt_comparison() {
    let unsorted = SharedPart {
        registers: ["b", "b"]
            .map(|text| SharedRegister { id: id(text), accepted: Ballot::NONE, checksum: None })
            .into(),
        next: None,
    };
    let again = SharedPart { registers: Vec::new(), next: Some(RegisterCursor::default()) };
    let many = vec![Sum::default(); usize::from(BUCKETS) + 1];
    let odd = vec![Sum { count: 3, sum: 3 }; usize::from(BUCKETS)];
    for (first, second) in [
        (RepairResponse::Buckets(many), None),
        (RepairResponse::Busy, None),
        (RepairResponse::Part(SharedPart::default()), None),
        (RepairResponse::Buckets(odd.clone()), Some(RepairResponse::Part(unsorted))),
        (RepairResponse::Buckets(odd.clone()), Some(RepairResponse::Part(again))),
        (RepairResponse::Buckets(odd), Some(RepairResponse::WrongScope)),
    ] {
        let mut net = Net::new(9, 2);
        net.write("a", true, None, 1.0);
        let mut now = net.now;
        now.monotonic.0 += 2 * S;
        let sweeper = &mut net.members.get_mut(&node(1)).unwrap().sweeper;
        let effects = sweeper.step(now, RepairEvent::Tick, &None);
        let Some(RepairEffect::Scan { ticket, scope, alive }) = effects.last().cloned() else {
            panic!("{effects:?}")
        };
        let scan = RegisterScan::run(&scope, &alive, UnixMs(0), |shard, after, limit| {
            read(&Store::new(), shard, after, limit)
        });
        let effects = sweeper.step(now, RepairEvent::Scanned(ticket, scan), &None);
        let ask = |effects: &[RepairEffect]| {
            effects.iter().find_map(|effect| match effect {
                RepairEffect::Ask { ticket, .. } => Some(*ticket),
                _ => None,
            })
        };
        let effects =
            sweeper.step(now, RepairEvent::Response(ask(&effects).unwrap(), Ok(first)), &None);
        if let Some(second) = second {
            sweeper.step(now, RepairEvent::Response(ask(&effects).unwrap(), Ok(second)), &None);
        }
        let status = sweeper.status();
        assert_eq!((status.interrupted, status.comparing, status.left), (1, None, 0));
        assert!(sweeper.next_due().unwrap() > now.monotonic);
    }
}

/// Goal: replicas converge, no tombstone is purged while an older fast write could resurrect its
/// object, and the sweepers go idle. Method: seeded random writes, missed replicas, member outages,
/// epoch changes and failures.
#[test]
fn replicas_converge_under_random_faults() {
    for seed in all_seeds(60) {
        let count = 3 + (seed % 4) as u8;
        let mut net = Net::new(seed, count);
        net.injects_failures = seed % 2 == 0;
        for _ in 0..net.rng.random_range(10..80) {
            let nodes: Vec<_> = net.members.keys().copied().collect();
            let at = *nodes.choose(&mut net.rng).unwrap();
            match net.rng.random_range(0..100) {
                0..60 => {
                    let name = format!("o{}", net.rng.random_range(0..40));
                    let expires = net.now.wall.secs().0 + net.rng.random_range(0..200);
                    let expires = net.rng.random_bool(0.3).then_some(expires);
                    let is_live = net.rng.random_bool(0.8);
                    net.write(&name, is_live, expires.filter(|_| is_live), 0.7);
                }
                60..65 => {
                    let version = Version { time: net.counter.max(1), node: 7 };
                    net.members.get_mut(&at).unwrap().outbox.insert(version);
                }
                65..70 => net.members.get_mut(&at).unwrap().outbox.clear(),
                70..76 if net.down.is_empty() => {
                    net.down.insert(at);
                    net.view();
                }
                76..82 => {
                    net.down.clear();
                    net.view();
                }
                82..86 => {
                    net.epoch += 1;
                    net.view();
                }
                _ => {
                    let us = net.rng.random_range(S..100 * S);
                    net.run(us);
                }
            }
        }
        net.injects_failures = false;
        net.down.clear();
        net.members.values_mut().for_each(|member| member.outbox.clear());
        net.view();
        net.run(5 * options().interval_us);
        let why = format!("NOMAD_SEED={seed}");
        net.check_equal(&why);
        let dead = |cell: &Cell| !cell.is_live;
        assert!(
            net.members.values().all(|member| !member.store.values().any(dead)),
            "{why}: tombstones"
        );
        assert_eq!(net.total(|status| status.left), 0, "{why}");
        let before = net.rounds;
        net.run(2 * options().interval_us);
        assert_eq!(net.rounds, before, "{why}: at rest");
    }
}

#[test]
fn tombstone_of_a_forced_object_is_no_candidate_for_a_day() {
    let scope = Net::new(1, 3).scope(node(1));
    let forced = |lost: &[u8]| {
        let old = OldConfiguration {
            members: scope.members.clone(),
            replication_factor: 3,
            lost: lost.iter().copied().map(node).collect(),
            ..OldConfiguration::default()
        };
        Configuration { old: Some(old), ..Configuration::stable(2, [node(1)].into(), 3) }
    };
    let head = ScanHead {
        id: id("a"),
        accepted: Ballot { epoch: 1, counter: 1, node: 1 },
        version: Some(Version { time: hlc::from_wall(UnixMs(5)), node: 1 }),
        checksum: None,
        is_live: false,
        forgotten_from: Some(HomeEpoch::NONE),
        last_recorded_at: None,
        has_pending_transfer: false,
    };
    let cases = [(&[2, 3][..], RECORD_TTL_MS - 1, 0), (&[2, 3], RECORD_TTL_MS, 1), (&[2], 0, 1)];
    for (lost, age_ms, candidates) in cases {
        let scope = RepairScope { forced: vec![forced(lost)], ..scope.clone() };
        let scan =
            RegisterScan::run(&scope, &BTreeSet::new(), UnixMs(5 + age_ms), |shard, after, _| {
                Ok::<_, NoResponse>(Vec::from_iter(
                    (shard == 0 && after.is_none()).then(|| head.clone()),
                ))
            });
        assert_eq!(scan.unwrap().gc_candidates.len(), candidates, "{lost:?}, {age_ms} ms");
    }
}
