//! Accepting, pruning and losing connections.

#![expect(unreachable_code, reason = "`derive(NetworkBehaviour)` wraps `Infallible` events")]

use std::net::{Ipv6Addr, TcpListener};

use futures::StreamExt as _;
use libp2p::{
    Multiaddr, SwarmBuilder, noise, ping,
    request_response::{self, Message},
    swarm::{NetworkBehaviour, SwarmEvent},
    tcp, yamux,
};

use super::*;
use crate::overlay::{behaviour::ProtocolNames, codec::PacketCodec};
use nomad_ports::Holders as _;

/// Starts `count` nodes that bootstrap from `hub`, and waits until it is connected to all.
async fn start_around(hub: &Running, count: usize) -> Vec<Running> {
    let mut nodes = Vec::new();
    for _ in 0..count {
        let node =
            Running::start(OverlayOptions { peers: vec![hub.socket()], ..options("n") }).await;
        hub.until_connected(&node).await;
        nodes.push(node);
    }
    nodes
}

fn knows(node: &Running, other: NodeId) -> bool {
    node.overlay.known_peers().borrow().contains(other)
}

/// Advances the node's clock until it has evicted `dead`.
async fn until_evicted(node: &Running, clock: &SkippingClock, dead: NodeId) {
    let mut known_peers = node.overlay.known_peers();
    let evicted = async {
        while knows(node, dead) {
            clock.skip(2);
            let _ = timeout(Duration::from_millis(300), known_peers.changed()).await;
        }
    };
    timeout(TIMEOUT, evicted).await.expect("the dead peer is evicted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pruned_peer_does_not_redial_and_is_evicted_only_when_dead() {
    let clock = Arc::new(SkippingClock::default());
    let dht_bootstrap = Duration::from_secs(100);
    let limited =
        OverlayOptions { clock: clock.clone(), connections_max: 32, dht_bootstrap, ..options("n") };
    let hub = Running::start(limited).await;
    let mut nodes = start_around(&hub, 18).await;
    for node in &nodes {
        node.until("all are connected", |overlay| overlay.state().connected.len() == 18).await;
    }
    // Kademlia's bootstrap dials the peers that it queries.
    let mut state = hub.overlay.shared.state.subscribe();
    let is_pruned = async {
        loop {
            clock.skip(11);
            hub.until("pruned", |overlay| overlay.state().connected.len() <= 16).await;
            let redialed = state.wait_for(|state| state.connected.len() > 16);
            if timeout(Duration::from_secs(2), redialed).await.is_err() {
                break;
            }
        }
    };
    timeout(TIMEOUT, is_pruned).await.expect("pruned peers stay away");
    assert!(nodes.iter().all(|node| knows(&hub, node.node()) && knows(node, hub.node())));
    assert!(nodes.iter().all(|node| node.overlay.state().unreachable_bootstrap.is_empty()));

    let connected = hub.overlay.state().connected;
    let pruned = nodes.iter().position(|node| !connected.contains(&node.node())).unwrap();
    let dead = nodes.remove(pruned).node();
    // The next refresh of the routing table fails to dial it.
    clock.skip(dht_bootstrap.as_secs());
    until_evicted(&hub, &clock, dead).await;
}

/// A peer that never identifies itself.
#[derive(NetworkBehaviour)]
struct Anonymous {
    requests: request_response::Behaviour<PacketCodec>,
    ping: ping::Behaviour,
}

#[tokio::test]
async fn request_before_identification_is_served() {
    let node = Running::start(options("n")).await;
    let protocols = ProtocolNames::new("n").protocols("holders").unwrap();
    let requests =
        request_response::Behaviour::with_codec(PacketCodec, protocols, Default::default());
    let behaviour = Anonymous { requests, ping: ping::Behaviour::default() };
    let builder = SwarmBuilder::with_existing_identity(Keypair::generate_ed25519()).with_tokio();
    let builder =
        builder.with_tcp(tcp::Config::default(), noise::Config::new, yamux::Config::default);
    let mut swarm = builder.unwrap().with_behaviour(|_| behaviour).unwrap().build();
    swarm.dial(node.address().parse::<Multiaddr>().unwrap()).unwrap();
    loop {
        match timeout(TIMEOUT, swarm.select_next_some()).await.unwrap() {
            SwarmEvent::ConnectionEstablished { peer_id, .. } => {
                swarm.behaviour_mut().requests.send_request(&peer_id, vec![0xff; 9]);
            }
            SwarmEvent::Behaviour(AnonymousEvent::Requests(event)) => {
                let request_response::Event::Message { message: Message::Response { .. }, .. } =
                    event
                else {
                    panic!("{event:?}");
                };
                break;
            }
            _ => {}
        }
    }
    assert_eq!(node.overlay.traffic().served, 1);
}

#[tokio::test]
async fn unspecified_ipv6_listener_accepts_both_families() {
    if let Err(error) = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)) {
        return nomad_doubles::skip_test(&format!("this kernel has no IPv6: {error}"));
    }
    let listen = Ipv6Addr::UNSPECIFIED.into();
    let node = Running::start(OverlayOptions { listen, ..options("n") }).await;
    for host in ["127.0.0.1", "[::1]"] {
        let peers = vec![format!("{host}:{}", node.port())];
        let other = Running::start(OverlayOptions { peers, ..options("n") }).await;
        other.until_connected(&node).await;
    }
}
