//! Simulates several ledgers on a network that loses, delays and reorders messages. The ground
//! truth is one map per node.

use std::collections::VecDeque;

use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom as _};

use super::*;
use crate::{
    model::time::UnixMs,
    register::{SHARDS, shard_of},
    repair::digest::{Digest, Fingerprint, bucket_of},
    sim::count_step,
};

const CLEANUP_US: u64 = 1_000_000;

fn node(key: u8) -> NodeId {
    NodeId::from_key([key; 32])
}

fn held(text: &str, time: u64) -> HeldObject {
    let version = Version { time, node: 1 };
    HeldObject { id: ObjectId::parse(text).unwrap(), version, expires_at: None }
}

/// A message on the simulated network.
#[derive(Clone)]
enum Sent {
    Notification(LedgerNotification),
    Request(Ticket, LedgerRequest),
    Response(Ticket, Result<LedgerResponse, NoResponse>),
}

/// A page of a member's objects, and the next cursor.
type ReadPage = (Vec<HeldObject>, Option<ObjectId>);

struct Member {
    sync: LedgerSync,
    store: BTreeMap<ObjectId, HeldObject>,
    /// Store reads in flight. Each returns the store as it was at some time after the request.
    reads: VecDeque<(Ticket, Result<ReadPage, NoResponse>)>,
}

struct Net {
    now: Now,
    rng: SmallRng,
    members: BTreeMap<NodeId, Member>,
    in_flight: Vec<(u64, NodeId, NodeId, Sent)>,
    loss: f64,
    generations: u64,
    steps: u64,
}

impl Net {
    fn new(seed: u64) -> Self {
        let now = Now { wall: UnixMs(1_700_000_000_000), ..Now::at(MonotonicUs(1_000_000)) };
        let rng = SmallRng::seed_from_u64(seed);
        let (members, in_flight) = (BTreeMap::new(), Vec::new());
        Self { now, rng, members, in_flight, loss: 0.0, generations: 0, steps: 0 }
    }

    fn start(&mut self, node: NodeId) {
        let store = self.members.remove(&node).map(|member| member.store).unwrap_or_default();
        self.generations += 1;
        let sync = LedgerSync::new(node, self.generations, CLEANUP_US, self.now.monotonic);
        self.members.insert(node, Member { sync, store, reads: VecDeque::new() });
    }

    fn scope(&self, full_ledger_nodes: &[NodeId]) -> LedgerScope {
        let members: BTreeSet<_> = self.members.keys().copied().collect();
        LedgerScope {
            group: "group-x".into(),
            full_ledger_nodes: full_ledger_nodes
                .iter()
                .copied()
                .filter(|node| members.contains(node))
                .collect(),
            super_peer: full_ledger_nodes.first().copied(),
            alive: members.clone(),
            replicas: 3,
            members,
        }
    }

    fn view(&mut self, full_ledger_nodes: &[NodeId]) {
        let scope = self.scope(full_ledger_nodes);
        for node in scope.members.clone() {
            self.step(node, LedgerEvent::ViewChanged(Some(scope.clone())));
        }
    }

    fn step(&mut self, node: NodeId, event: LedgerEvent) {
        count_step(&mut self.steps);
        let now = self.now;
        let Some(member) = self.members.get_mut(&node) else { return };
        let effects = member.sync.step(now, event, &());
        self.execute(node, effects);
    }

    fn execute(&mut self, node: NodeId, effects: Vec<LedgerEffect>) {
        for effect in effects {
            match effect {
                LedgerEffect::Tell { to, notification } => {
                    self.send(node, to, Sent::Notification(notification))
                }
                LedgerEffect::Ask { ticket, to, request } => {
                    self.send(node, to, Sent::Request(ticket, request));
                }
                LedgerEffect::Scan { ticket, shard, after } => {
                    let fails = self.rng.random_bool(0.05);
                    let member = self.members.get_mut(&node).unwrap();
                    let limit = 3;
                    let of_shard = member.store.values().filter(|held| {
                        shard_of(&held.id) == shard
                            && after.as_ref().is_none_or(|after| held.id > *after)
                    });
                    let part: Vec<_> = of_shard.take(limit).cloned().collect();
                    let until =
                        part.last().filter(|_| part.len() == limit).map(|held| held.id.clone());
                    let part = if fails { Err(NoResponse) } else { Ok((part, until)) };
                    member.reads.push_back((ticket, part));
                }
            }
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, sent: Sent) {
        if self.rng.random_bool(self.loss) {
            // The requester eventually times out.
            let asker = match sent {
                Sent::Request(ticket, _) => Some((ticket, from, to)),
                Sent::Response(ticket, _) => Some((ticket, to, from)),
                Sent::Notification(_) => None,
            };
            if let Some((ticket, asker, other)) = asker {
                let at = self.now.monotonic.0 + 2_000_000;
                self.in_flight.push((at, other, asker, Sent::Response(ticket, Err(NoResponse))));
            }
            return;
        }
        let at = self.now.monotonic.0 + self.rng.random_range(0..30_000);
        self.in_flight.push((at, from, to, sent));
    }

    /// Advances time in small steps.
    fn run(&mut self, us: u64) {
        let end = self.now.monotonic.0 + us;
        while self.now.monotonic.0 < end {
            let delay_us = self.rng.random_range(1_000..40_000);
            self.now.monotonic.0 += delay_us;
            self.now.wall.0 += delay_us / 1_000;
            self.in_flight.sort_by_key(|in_flight| in_flight.0);
            while let Some(first) =
                self.in_flight.first().filter(|first| first.0 <= self.now.monotonic.0)
            {
                let (_, from, to, sent) = first.clone();
                self.in_flight.remove(0);
                self.arrive(from, to, sent);
            }
            for node in self.members.keys().copied().collect::<Vec<_>>() {
                if self.rng.random_bool(0.7)
                    && let Some((ticket, part)) =
                        self.members.get_mut(&node).unwrap().reads.pop_front()
                {
                    self.step(node, LedgerEvent::Scanned { ticket, part });
                }
                let mut ticks = 0;
                while self
                    .members
                    .get(&node)
                    .unwrap()
                    .sync
                    .next_due()
                    .is_some_and(|due| due <= self.now.monotonic)
                {
                    self.step(node, LedgerEvent::Tick);
                    ticks += 1;
                    assert!(ticks < 200, "{:?}", self.members.get(&node).unwrap().sync.next_due());
                }
            }
        }
    }

    fn arrive(&mut self, from: NodeId, to: NodeId, sent: Sent) {
        let now = self.now;
        let Some(member) = self.members.get_mut(&to) else {
            if let Sent::Request(ticket, _) = sent {
                self.step(from, LedgerEvent::Response { ticket, response: Err(NoResponse) });
            }
            return;
        };
        match sent {
            Sent::Notification(notification) => {
                self.step(to, LedgerEvent::Notification { from, notification })
            }
            Sent::Response(ticket, response) => {
                self.step(to, LedgerEvent::Response { ticket, response })
            }
            Sent::Request(ticket, request) => {
                let response = member.sync.handle_request(now, from, &request);
                let effects = member.sync.take_effects();
                self.execute(to, effects);
                self.send(to, from, Sent::Response(ticket, Ok(response)));
            }
        }
    }

    fn change(&mut self, node: NodeId, change: LedgerChange) {
        let store = &mut self.members.get_mut(&node).unwrap().store;
        match &change {
            LedgerChange::Held(held) => store.insert(held.id.clone(), held.clone()),
            LedgerChange::Dropped(id) => store.remove(id),
        };
        self.step(node, LedgerEvent::Changed(vec![change]));
    }

    /// Checks these nodes' full ledgers against the stores of all members.
    fn check(&self, full_ledger_nodes: &[NodeId], why: &str) {
        for sync in full_ledger_nodes {
            let sync = &self.members.get(sync).unwrap().sync;
            assert!(sync.status().complete, "{why}");
            for (node, member) in &self.members {
                let mut truth = Digest::default();
                for held in member.store.values() {
                    let (id, version) = (held.id.as_str(), held.version);
                    truth.add(bucket_of(id), Fingerprint::from_version(id, version));
                }
                let tracked = sync.ledger.digest(node).unwrap();
                assert_eq!(tracked.root(), truth.root(), "{why}: {node} at {}", sync.this);
            }
        }
        for (node, member) in
            self.members.iter().filter(|(node, _)| !full_ledger_nodes.contains(node))
        {
            let members: Vec<_> = member.sync.ledger.members().collect();
            assert_eq!(members, [node], "{why}: only its own");
        }
    }
}

/// Goal: despite lost messages, every ledger converges to the members' stores. Method: seeded
/// random changes of objects, members and full-ledger nodes, and restarts; then a quiet period and
/// a comparison with the ground truth.
#[test]
fn ledgers_converge_under_random_faults() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let fixed = 0..number("NOMAD_SOAK").unwrap_or(60);
    for seed in number("NOMAD_SEED").map_or(fixed, |seed| seed..seed + 1) {
        let mut net = Net::new(seed);
        (1..=4).for_each(|key| net.start(node(key)));
        let mut full_ledger_nodes = vec![node(1), node(2)];
        net.view(&full_ledger_nodes);
        net.loss = if net.rng.random_bool(0.5) { 0.2 } else { 0.0 };
        let mut clock = 0;
        for _ in 0..net.rng.random_range(20..120) {
            let nodes: Vec<_> = net.members.keys().copied().collect();
            let at = *nodes.choose(&mut net.rng).unwrap();
            clock += 1;
            match net.rng.random_range(0..100) {
                0..70 => {
                    let name = format!("o{}", net.rng.random_range(0..40));
                    // Versions may also go backwards, and objects may be dropped.
                    let time = clock - net.rng.random_range(0..clock.min(3));
                    let change = match net.rng.random_bool(0.3) {
                        true => LedgerChange::Dropped(held(&name, 0).id),
                        false => LedgerChange::Held(held(&name, time)),
                    };
                    net.change(at, change);
                }
                70..74 => {
                    net.start(at);
                    net.view(&full_ledger_nodes);
                }
                74..77 => {
                    let shard = net.rng.random_range(0..SHARDS);
                    net.members.get_mut(&at).unwrap().store.retain(|id, _| shard_of(id) != shard);
                    net.step(at, LedgerEvent::Recount);
                }
                77..80 => net.step(at, LedgerEvent::Recount),
                80..83 if nodes.len() > 2 && !full_ledger_nodes.contains(&at) => {
                    net.members.remove(&at);
                    net.view(&full_ledger_nodes);
                }
                83..86 if nodes.len() < 6 => {
                    let new = node(net.rng.random_range(10..60));
                    net.start(new);
                    net.view(&full_ledger_nodes);
                }
                86..89 => {
                    full_ledger_nodes = nodes.choose_multiple(&mut net.rng, 2).copied().collect();
                    net.view(&full_ledger_nodes);
                }
                _ => {
                    let us = net.rng.random_range(1_000..1_500_000);
                    net.run(us);
                }
            }
        }
        net.loss = 0.0;
        net.run(60 * CLEANUP_US);
        net.check(&full_ledger_nodes, &format!("NOMAD_SEED={seed}"));
    }
}

fn two_nodes(seed: u64) -> Net {
    let mut net = Net::new(seed);
    (1..=2).for_each(|key| net.start(node(key)));
    net.view(&[node(1), node(2)]);
    net.run(CLEANUP_US);
    net
}

/// Goal: after a restart, replicas of members that have not reported yet do not count as missing,
/// but those of a dead member do.
#[test]
fn restarted_ledger_reports_no_false_under_replication() {
    let mut net = Net::new(12);
    (1..=3).for_each(|key| net.start(node(key)));
    let full_ledger_nodes = [node(1), node(2)];
    net.view(&full_ledger_nodes);
    for n in 0..40 {
        let change = LedgerChange::Held(held(&format!("o{n}"), 1));
        (1..=3).for_each(|key| net.change(node(key), change.clone()));
    }
    net.run(10 * CLEANUP_US);
    let counted = |net: &Net| net.members.get(&node(1)).unwrap().sync.status().totals;
    assert_eq!(counted(&net), Some(LedgerTotals { objects: 40, under_replicated: 0 }));
    // The node's links are not up yet, and the others respond slowly.
    net.start(node(1));
    let mut unlinked = net.scope(&full_ledger_nodes);
    unlinked.alive = BTreeSet::from([node(1)]);
    net.step(node(1), LedgerEvent::ViewChanged(Some(unlinked)));
    net.loss = 0.8;
    for part in 0..200 {
        net.run(CLEANUP_US / 10);
        if part == 50 {
            net.view(&full_ledger_nodes);
        }
        let short = counted(&net).map_or(0, |totals| totals.under_replicated);
        assert_eq!(short, 0, "after {part} tenths of a second");
    }
    net.loss = 0.0;
    net.run(20 * CLEANUP_US);
    assert_eq!(counted(&net), Some(LedgerTotals { objects: 40, under_replicated: 0 }));
    // Restarted while the third member is gone, the node eventually reports every object as
    // under-replicated.
    let mut without = net.scope(&full_ledger_nodes);
    without.alive.remove(&node(3));
    net.members.remove(&node(3));
    net.start(node(1));
    net.step(node(1), LedgerEvent::ViewChanged(Some(without)));
    net.run(SILENCE_GRACE_US + 20 * CLEANUP_US);
    assert_eq!(counted(&net), Some(LedgerTotals { objects: 40, under_replicated: 40 }));
}

/// Goal: comparing equal ledgers costs a few bytes, regardless of the number of objects and of
/// concurrent writes.
#[test]
fn lossless_sync_needs_no_corrections() {
    let mut net = two_nodes(7);
    for n in 0..200 {
        net.change(node(1), LedgerChange::Held(held(&format!("o{n}"), 1)));
        if n % 10 == 0 {
            net.run(CLEANUP_US / 10);
        }
    }
    net.run(10 * CLEANUP_US);
    let status = net.members.get(&node(2)).unwrap().sync.status();
    assert_eq!((status.holdings, status.corrected, status.gaps), (200, 0, 0));
    assert!(status.notifications < 40, "{}", status.notifications);
}

#[test]
fn lost_notification_is_repaired_by_reconciliation() {
    let mut net = two_nodes(8);
    for n in 0..50 {
        net.change(node(1), LedgerChange::Held(held(&format!("o{n}"), 1)));
    }
    net.run(CLEANUP_US);
    net.loss = 1.0;
    net.change(node(1), LedgerChange::Held(held("lost", 1)));
    net.run(NOTIFICATION_DELAY_US * 2);
    net.loss = 0.0;
    net.run(20 * CLEANUP_US);
    let status = net.members.get(&node(2)).unwrap().sync.status();
    assert_eq!((status.holdings, status.corrected), (51, 1));
}

#[test]
fn foreign_oversized_and_late_notifications_are_ignored() {
    let mut net = two_nodes(9);
    let notification = |group: &str, seq, changes| LedgerNotification::Changed {
        group: group.into(),
        generation: 77,
        seq,
        changes,
    };
    let change = || vec![LedgerChange::Held(held("a", 1))];
    let holds = |net: &Net, key| {
        net.members.get(&node(1)).unwrap().sync.ledger.held(node(key), &held("a", 1).id).is_some()
    };
    for (from, notification) in [
        (3, notification("group-x", 1, change())),
        (2, notification("group-y", 1, change())),
        (2, notification("group-x", 1, vec![LedgerChange::Held(held("a", 1)); ENTRIES_MAX + 1])),
    ] {
        net.step(node(1), LedgerEvent::Notification { from: node(from), notification });
        assert!(!holds(&net, 1) && !holds(&net, 2) && !holds(&net, 3), "{from}");
    }
    let received = LedgerEvent::Notification {
        from: node(2),
        notification: notification("group-x", 5, change()),
    };
    net.step(node(1), received);
    assert!(holds(&net, 2) && !holds(&net, 1));
    // A late notification changes nothing.
    let late = vec![LedgerChange::Dropped(held("a", 1).id)];
    net.step(
        node(1),
        LedgerEvent::Notification { from: node(2), notification: notification("group-x", 4, late) },
    );
    assert!(holds(&net, 2));
}

#[test]
fn non_member_requests_and_invalid_inventories_are_rejected() {
    let mut net = two_nodes(10);
    net.change(node(1), LedgerChange::Held(held("a", 1)));
    let now = net.now;
    let sync = &mut net.members.get_mut(&node(1)).unwrap().sync;
    let root = |group: &str| LedgerRequest::Root { group: group.into() };
    assert_eq!(sync.handle_request(now, node(2), &root("group-y")), LedgerResponse::WrongScope);
    assert_eq!(sync.handle_request(now, node(3), &root("group-x")), LedgerResponse::WrongScope);
    assert!(matches!(
        sync.handle_request(now, node(2), &root("group-x")),
        LedgerResponse::Root { .. }
    ));
    let long =
        LedgerRequest::Pages { group: "group-x".into(), after: Some("x".repeat(1_025)), limit: 9 };
    assert_eq!(sync.handle_request(now, node(2), &long), LedgerResponse::WrongScope);

    let ask = |sync: &mut LedgerSync| {
        let mut later = now;
        later.monotonic.0 += 100 * CLEANUP_US;
        let effects = sync.step(later, LedgerEvent::Tick, &());
        let asked = effects.into_iter().find_map(|effect| match effect {
            LedgerEffect::Ask { ticket, .. } => Some(ticket),
            _ => None,
        });
        (later, asked.unwrap())
    };
    let (later, ticket) = ask(sync);
    let sums = vec![crate::repair::digest::Sum { count: 9, sum: 9 }; usize::from(BUCKETS)];
    let root = LedgerResponse::Root { generation: 5, seq: 5, root: sums[0] };
    let next = sync.step(later, LedgerEvent::Response { ticket, response: Ok(root) }, &());
    let [LedgerEffect::Ask { ticket, request: LedgerRequest::Buckets { .. }, .. }] = &next[..]
    else {
        panic!("{next:?}")
    };
    let response = Ok(LedgerResponse::Buckets { generation: 5, seq: 5, buckets: sums });
    let next = sync.step(later, LedgerEvent::Response { ticket: *ticket, response }, &());
    let [LedgerEffect::Ask { ticket, request: LedgerRequest::Inventory { .. }, .. }] = &next[..]
    else {
        panic!("{next:?}")
    };
    // A cursor that does not advance would loop for ever.
    let entries = vec![held("b", 1), held("b", 1)];
    let part = super::super::Inventory { entries, next: None };
    sync.step(
        later,
        LedgerEvent::Response { ticket: *ticket, response: Ok(LedgerResponse::Inventory(part)) },
        &(),
    );
    assert_eq!(sync.ledger.holdings(), 1);
    // The retry is delayed: no busy loop.
    for _ in 0..BUCKETS {
        let next = sync.step(later, LedgerEvent::Tick, &());
        assert!(next.iter().all(|effect| !matches!(effect, LedgerEffect::Ask { .. })), "{next:?}");
    }
    assert!(sync.next_due().unwrap() > later.monotonic);
}

#[test]
fn referral_is_verified_with_the_member() {
    let mut net = two_nodes(11);
    net.change(node(1), LedgerChange::Held(held("mine", 1)));
    net.change(node(2), LedgerChange::Held(held("its", 1)));
    net.run(CLEANUP_US);
    let now = net.now;
    let sync = &mut net.members.get_mut(&node(1)).unwrap().sync;
    let id = |text| held(text, 1).id;
    assert_eq!(sync.refer(node(1), &id("mine")), ReferralVerdict::Known);
    assert_eq!(sync.refer(node(1), &id("no")), ReferralVerdict::Untrue);
    assert_eq!(sync.refer(node(2), &id("its")), ReferralVerdict::Known);
    assert_eq!(sync.refer(node(2), &id("new")), ReferralVerdict::AskMember);
    sync.step(now, LedgerEvent::Referred { member: node(2), held: held("new", 1) }, &());
    assert_eq!(sync.refer(node(2), &id("new")), ReferralVerdict::Known);
    assert_eq!(sync.forget_if_gone(now, node(2)), LedgerResponse::Alive);
    assert_eq!(sync.forget_if_gone(now, node(1)), LedgerResponse::Alive);
    assert_eq!(sync.forget_if_gone(now, node(3)), LedgerResponse::Done(false));
    sync.take_effects();
    let mut scope = sync.scope().unwrap().clone();
    scope.alive.remove(&node(2));
    sync.step(now, LedgerEvent::ViewChanged(Some(scope)), &());
    assert_eq!(sync.forget_if_gone(now, node(2)), LedgerResponse::Done(true));
    let effects = sync.take_effects();
    assert!(
        matches!(
            &effects[..],
            [LedgerEffect::Tell { notification: LedgerNotification::Forget { .. }, .. }]
        ),
        "{effects:?}"
    );
    assert_eq!(sync.forget_if_gone(now, node(2)), LedgerResponse::Done(false));
}

#[test]
fn node_without_full_ledger_locates_one() {
    let mut net = Net::new(12);
    (1..=3).for_each(|key| net.start(node(key)));
    let locate = |net: &Net, key| net.members.get(&node(key)).unwrap().sync.locate();
    assert_eq!(locate(&net, 1), LedgerLocation::Nowhere);
    net.view(&[node(1), node(2)]);
    net.run(5 * CLEANUP_US);
    assert_eq!(locate(&net, 1), LedgerLocation::Here);
    assert_eq!(locate(&net, 2), LedgerLocation::Here);
    assert_eq!(locate(&net, 3), LedgerLocation::At(node(1)));
    let mut scope = net.scope(&[node(1), node(2)]);
    scope.super_peer = None;
    scope.alive.remove(&node(1));
    net.step(node(3), LedgerEvent::ViewChanged(Some(scope)));
    assert_eq!(locate(&net, 3), LedgerLocation::At(node(2)));
    // A new super-peer serves the ledger itself, even while it is incomplete.
    net.start(node(2));
    net.view(&[node(2)]);
    assert_eq!(locate(&net, 2), LedgerLocation::Here);
}
