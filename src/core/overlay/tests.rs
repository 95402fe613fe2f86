//! Tests of the policy as a whole. `tests/simulation` runs it on whole nodes.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::*;

/// Returns an id that no earlier call has returned.
pub fn new_peer() -> NodeId {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let number = NEXT.fetch_add(1, Relaxed).to_be_bytes();
    NodeId::from_key(std::array::from_fn(|at| number[at % 8]))
}

struct Fixture {
    policy: OverlayPolicy,
    now: MonotonicUs,
    env: Env,
    peers: Vec<NodeId>,
}

#[derive(Default)]
struct Env {
    mesh: BTreeSet<NodeId>,
    searches: Vec<SearchId>,
}

impl OverlayEnv for Env {
    fn mesh(&self) -> BTreeSet<NodeId> {
        self.mesh.clone()
    }
    fn is_listening_on(&self, _: &OverlayAddress) -> bool {
        false
    }
    fn searches(&self) -> Vec<SearchId> {
        self.searches.clone()
    }
    fn has_announcement(&self) -> bool {
        false
    }
}

impl Fixture {
    fn with_peers(count: usize) -> Self {
        let now = MonotonicUs(1_000_000);
        let options = PolicyOptions {
            node: new_peer(),
            bootstrap: Vec::new(),
            cached_peers: Vec::new(),
            is_open: true,
            connections_max: 256,
            discovery_window_us: 1_000_000,
            refresh_interval_us: 500_000_000,
        };
        let (policy, peers) = (OverlayPolicy::new(Now::at(now), options), Vec::new());
        let mut fixture = Self { policy, now, env: Env::default(), peers };
        for node in (0..count).map(|_| new_peer()) {
            fixture.step(OverlayEvent::Connected { node, bootstrap: None });
            fixture.step(OverlayEvent::Identified { node, addresses: vec!["/a".into()] });
            fixture.peers.push(node);
        }
        fixture
    }

    fn step(&mut self, event: OverlayEvent) -> Vec<OverlayEffect> {
        self.policy.step(Now::at(self.now), event, &self.env)
    }

    /// Lets time pass, while the connected peers respond to probes.
    fn run(&mut self, seconds: u64) -> Vec<OverlayEffect> {
        let mut all = Vec::new();
        for _ in 0..seconds * 1_000_000 / TICK_US {
            self.now = self.now.plus_us(TICK_US);
            for effect in self.step(OverlayEvent::Tick) {
                if let OverlayEffect::Probe(node) = effect {
                    self.step(OverlayEvent::HolderMessage { node, is_response: true });
                }
                all.push(effect);
            }
        }
        all
    }

    fn evicted_within(&mut self, seconds: u64) -> Vec<NodeId> {
        let evicted = |effect| match effect {
            OverlayEffect::Swarm(SwarmCommand::RemoveRoute(node)) => Some(node),
            _ => None,
        };
        self.run(seconds).into_iter().filter_map(evicted).collect()
    }
}

#[test]
fn dead_peer_is_evicted_among_many_connections() {
    let mut fixture = Fixture::with_peers(35);
    fixture.run(60);
    let dead = fixture.peers[0];
    fixture.step(OverlayEvent::Closed { node: dead });
    assert_eq!(fixture.evicted_within(9), []);
    assert_eq!(fixture.evicted_within(2), [dead]);
}

#[test]
fn minority_keeps_its_absent_peers_for_five_minutes() {
    let mut fixture = Fixture::with_peers(8);
    for node in fixture.peers.clone().into_iter().take(6) {
        fixture.step(OverlayEvent::Closed { node });
    }
    assert_eq!(fixture.evicted_within(299), []);
    assert_eq!(fixture.evicted_within(2).len(), 6);
}

#[test]
fn refresh_is_one_small_lookup_unless_a_peer_was_lost() {
    let refreshes = |fixture: &mut Fixture| {
        let refresh = |effect| match effect {
            OverlayEffect::Refresh { count, .. } => Some(Some(count)),
            OverlayEffect::Swarm(SwarmCommand::Bootstrap) => Some(None),
            _ => None,
        };
        fixture.run(500).into_iter().filter_map(refresh).collect::<Vec<_>>()
    };
    assert_eq!(refreshes(&mut Fixture::with_peers(10)), [Some(20)]);
    let mut fixture = Fixture::with_peers(40);
    assert_eq!(refreshes(&mut fixture), [Some(3)]);
    fixture.step(OverlayEvent::Closed { node: fixture.peers[0] });
    assert_eq!(refreshes(&mut fixture), [None]);
}

#[test]
fn pruning_spares_the_mesh_and_evicts_nobody() {
    let mut fixture = Fixture::with_peers(60);
    fixture.env.mesh = fixture.peers[..6].iter().copied().collect();
    let pruned = fixture.run(11).into_iter().filter_map(|effect| match effect {
        OverlayEffect::RequestClose(node) => Some(node),
        _ => None,
    });
    let pruned: BTreeSet<_> = pruned.collect();
    assert_eq!(pruned.len(), 60 - 32);
    assert!(pruned.is_disjoint(&fixture.env.mesh));
    for node in pruned {
        fixture.step(OverlayEvent::Closed { node });
    }
    assert_eq!(fixture.evicted_within(600), []);
}

#[test]
fn search_asks_twenty_peers_once_and_three_for_relayed_adverts() {
    let mut fixture = Fixture::with_peers(30);
    fixture.env.searches = vec![SearchId(1)];
    let asked = fixture.run(5).into_iter().filter_map(|effect| match effect {
        OverlayEffect::Search { node, wants_relayed, .. } => Some((node, wants_relayed)),
        _ => None,
    });
    let asked: Vec<_> = asked.collect();
    assert_eq!((asked.len(), BTreeMap::from_iter(asked.clone()).len()), (20, 20));
    assert_eq!(asked.iter().filter(|(_, wants_relayed)| *wants_relayed).count(), 3);
}

#[test]
fn absence_is_judged_by_a_sample_of_the_connections() {
    let mut fixture = Fixture::with_peers(45);
    fixture.run(60);
    fixture.step(OverlayEvent::Closed { node: fixture.peers[0] });
    let probed = fixture.run(9).into_iter().filter_map(|effect| match effect {
        OverlayEffect::Probe(node) => Some(node),
        _ => None,
    });
    assert_eq!(probed.collect::<BTreeSet<_>>().len(), 16);
}

#[test]
fn only_a_node_with_few_connections_compares_adverts_with_each_new_peer() {
    for (peers, is_compared) in [(5, true), (30, false)] {
        let mut fixture = Fixture::with_peers(peers);
        fixture.step(OverlayEvent::Synced(SyncProgress::Done));
        fixture.now = fixture.now.plus_us(2_000_000);
        let node = new_peer();
        fixture.step(OverlayEvent::Connected { node, bootstrap: None });
        let effects = fixture.step(OverlayEvent::Identified { node, addresses: Vec::new() });
        let is_sync = |effect: &OverlayEffect| matches!(effect, OverlayEffect::Sync { .. });
        assert_eq!(effects.iter().any(is_sync), is_compared, "with {peers} peers");
    }
}
