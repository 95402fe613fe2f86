//! Links that cross, break and reconnect in random order.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

use super::*;

/// Goal: of two crossed links, both sides keep the same one, and no request is silently lost.
/// Method: both nodes dial simultaneously and send requests throughout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simultaneous_dial_leaves_one_link_without_loss() {
    for round in 0..25 {
        let (mut a, mut b) = (Peer::start().await, Peer::start().await);
        a.maintain(&b.address, &b);
        b.maintain(&a.address, &a);
        let held = [a.hold(b.node), b.hold(a.node)];
        a.up(b.node).await;
        b.up(a.node).await;
        for _ in 0..20 {
            let (there, back) = tokio::join!(a.ask(b.node, b"later"), b.ask(a.node, b"later"));
            assert_eq!(
                (there.unwrap(), back.unwrap()),
                ("later".into(), "later".into()),
                "{round}"
            );
        }
        let is_converged = || {
            let (at_a, at_b) = (a.reading(b.node), b.reading(a.node));
            (a.link_count(), b.link_count()) == (1, 1) && at_a.is_outbound != at_b.is_outbound
        };
        until("one link is left", is_converged).await;
        assert!(a.events.try_recv().is_err() && b.events.try_recv().is_err(), "up once");
        held.iter().for_each(AbortHandle::abort);
        a.stop().await;
        b.stop().await;
    }
}

/// Goal: under any faults every request completes, events report only changes, and after healing
/// each pair has exactly one link. Method: cut and restore proxies, drop links and change
/// addresses, driven by a printed seed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_faults_converge_to_one_link_per_pair() {
    let seeds = std::env::var("NOMAD_SEED").map_or(1..=6, |seed| {
        let seed = seed.parse().expect("a number");
        seed..=seed
    });
    for seed in seeds {
        println!("NOMAD_SEED={seed}");
        storm(seed).await;
    }
}

struct Storm {
    peers: Vec<Peer>,
    /// Two proxies per ordered pair of nodes.
    proxies: BTreeMap<(usize, usize), [TcpProxy; 2]>,
    held: BTreeMap<(usize, usize), AbortHandle>,
}

const COUNT: usize = 3;

impl Storm {
    async fn start() -> Self {
        let mut peers = Vec::new();
        for _ in 0..COUNT {
            peers.push(Peer::start().await);
        }
        let mut proxies = BTreeMap::new();
        for from in 0..COUNT {
            for to in (0..COUNT).filter(|&to| to != from) {
                let address = &peers[to].address;
                proxies
                    .insert((from, to), [TcpProxy::to(address).await, TcpProxy::to(address).await]);
            }
        }
        let mut storm = Self { peers, proxies, held: BTreeMap::new() };
        for from in 0..COUNT {
            storm.maintain(from, 0);
            for to in (0..COUNT).filter(|&to| to != from) {
                storm.hold(from, to);
            }
        }
        storm
    }

    fn maintain(&self, from: usize, proxy: usize) {
        let all = (0..COUNT).filter(|&to| to != from);
        let to =
            |to: usize| (self.peers[to].node, self.proxies[&(from, to)][proxy].address.clone());
        self.peers[from].links.maintain(all.map(to).collect());
    }

    fn hold(&mut self, from: usize, to: usize) {
        let held = self.peers[from].hold(self.peers[to].node);
        if let Some(old) = self.held.insert((from, to), held) {
            old.abort();
        }
    }

    fn pairs(&self) -> Vec<(usize, usize)> {
        self.proxies.keys().copied().collect()
    }

    /// Sends a request on each link. Until a node reads from a closed connection, its link counts as open.
    async fn expose_broken_links(&self) {
        for (from, to) in self.pairs() {
            match self.peers[from].ask(self.peers[to].node, b"probe").await {
                Ok(_) | Err(LinkError::Unreachable { .. } | LinkError::Broken { .. }) => {}
                Err(other) => panic!("from {from} to {to}: {other}"),
            }
        }
    }

    fn is_converged(&self) -> bool {
        let is_one = |&(from, to): &(usize, usize)| {
            let (near, remote) = (&self.peers[from], &self.peers[to]);
            let (here, there) = (near.reading(remote.node), remote.reading(near.node));
            here.up_since.is_some()
                && there.up_since.is_some()
                && here.is_outbound != there.is_outbound
        };
        self.pairs().iter().all(is_one)
            && self.peers.iter().all(|peer| peer.link_count() == COUNT - 1)
    }
}

async fn storm(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut storm = Storm::start().await;
    let pairs = storm.pairs();
    let mut asks = JoinSet::new();
    for _ in 0..120 {
        let &(from, to) = pairs.choose(&mut rng).unwrap();
        let proxy = rng.random_range(0..2);
        match rng.random_range(0..10) {
            0 | 1 => storm.proxies[&(from, to)][proxy].cut().await,
            2 | 3 => storm.proxies[&(from, to)][proxy].restore(),
            4 => storm.maintain(from, proxy),
            5 => storm.hold(from, to),
            _ => {}
        }
        let (near, remote) = (&storm.peers[from], storm.peers[to].node);
        let body = Bytes::from(vec![1; rng.random_range(0..100_000)]);
        let asked = near.links.ask(
            remote,
            Service::Replica,
            TraceContext::default(),
            body.clone(),
            TIMEOUT,
        );
        asks.spawn(async move {
            match asked.await {
                Ok(response) => assert_eq!(response, body, "response to another request"),
                Err(LinkError::Unreachable { .. } | LinkError::Broken { .. }) => {}
                Err(other) => panic!("NOMAD_SEED={seed}: {other}"),
            }
        });
        for _ in 0..rng.random_range(0..200) {
            tokio::task::yield_now().await;
        }
    }
    // No request follows the last fault, so the nodes may not have noticed it when the network heals.
    for proxy in &storm.proxies[pairs.choose(&mut rng).unwrap()] {
        proxy.cut().await;
    }
    storm.proxies.values().flatten().for_each(TcpProxy::restore);
    let ends = async {
        while let Some(end) = asks.join_next().await {
            end.unwrap()
        }
    };
    with_timeout(&format!("NOMAD_SEED={seed}: the end of every request"), ends).await;
    storm.expose_broken_links().await;
    until(&format!("NOMAD_SEED={seed}: one link per pair"), || storm.is_converged()).await;
    for (from, to) in pairs {
        let remote = storm.peers[to].node;
        let response = storm.peers[from].ask(remote, b"healed").await;
        assert_eq!(response.unwrap(), "healed", "NOMAD_SEED={seed}");
    }
    for peer in &mut storm.peers {
        let mut reported: BTreeMap<NodeId, bool> = BTreeMap::new();
        while let Ok(event) = peer.events.try_recv() {
            let (node, is_up) = match event {
                LinkEvent::Up(node) => (node, true),
                LinkEvent::Down { node, .. } => (node, false),
                LinkEvent::Clock => continue,
            };
            assert_ne!(
                reported.insert(node, is_up),
                Some(is_up),
                "NOMAD_SEED={seed}: reported twice"
            );
        }
        assert!(reported.values().all(|is_up| *is_up), "NOMAD_SEED={seed}: {reported:?}");
    }
    storm.held.values().for_each(AbortHandle::abort);
    for peer in storm.peers {
        peer.stop().await;
    }
}
