//! Holder tests: selection, request handling, and replacement when nodes leave.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use libp2p_identity::ed25519;

use super::*;
use crate::overlay::{codec::PACKET_BYTES_MAX, holder_service::HolderCall};
use nomad_core::{
    group::credentials::certificate_payload,
    home::{
        HomeEpoch,
        chunks::CHUNK_BYTES,
        holder_message::{
            CopyOutcome, HolderRequest, HolderResponse, HomeClaim, PublishedObject, PublishedValue,
            StatementError,
        },
        signed_batch::SignedBatch,
    },
    model::{
        hlc::HybridClock,
        object::{Object, ObjectId},
        time::UnixSecs,
    },
};
use nomad_ports::Holders as _;
use nomad_storage::MemoryStore;

struct Network {
    nodes: Vec<Running>,
    clock: Arc<SkippingClock>,
}

impl Network {
    /// Starts nodes that bootstrap from the first, and waits until all know each other.
    async fn start(count: usize) -> Self {
        let clock = Arc::new(SkippingClock::default());
        let mut network = Self { nodes: Vec::new(), clock };
        for _ in 0..count {
            let peers = network.nodes.first().map(Running::address).into_iter().collect();
            let clock = network.clock.clone();
            let node = Running::start(OverlayOptions { peers, clock, ..options("n") }).await;
            let store = Arc::new(MemoryStore::new(network.clock.clone()));
            node.overlay.set_location_store(store, Box::new(|now| now));
            network.nodes.push(node);
        }
        network.until_known(count).await;
        network
    }

    /// Waits until each node knows `count` nodes.
    async fn until_known(&self, count: usize) {
        for node in &self.nodes {
            let mut known_peers = node.overlay.known_peers();
            let known = known_peers.wait_for(|known_peers| known_peers.count() == count);
            let found = timeout(TIMEOUT, known).await.is_ok();
            let known_peers = Arc::clone(&node.overlay.known_peers().borrow());
            assert!(found, "{} of {count} are known", known_peers.count());
        }
    }
}

fn credentials(secret: u8) -> GroupCredentials {
    let key =
        |secret| ed25519::Keypair::from(ed25519::SecretKey::try_from_bytes([secret; 32]).unwrap());
    let (founder, group) = (key(secret), key(secret + 1));
    let id = NodeId::from_key(founder.public().to_bytes());
    let text = certificate_payload(&founded_name(&id), &group.public().to_bytes());
    GroupCredentials {
        founder: id,
        incarnation: 1,
        secret: [secret + 1; 32],
        signature: founder.sign(&text),
    }
}

/// Returns a batch with one copy, published now.
fn batch(clock: &SkippingClock, id: &ObjectId, value_bytes: usize) -> Box<SignedBatch> {
    let (credentials, at) = (credentials(1), clock.wall());
    let version = HybridClock::new(credentials.founder.tag(), None).tick(at);
    let object = Object::plain(
        id.clone(),
        (0..value_bytes).map(|at| (at % 251) as u8).collect(),
        version,
        UnixSecs(1),
    );
    let claim = HomeClaim { epoch: HomeEpoch(version), group: credentials.group().into() };
    let copy = PublishedValue::Whole(object.with_checksum());
    let record =
        PublishedObject { tracking: Default::default(), id: id.clone(), claim, version, copy, at };
    Box::new(SignedBatch::new(vec![record], &credentials).unwrap())
}

#[tokio::test]
async fn nodes_agree_on_closest_and_skip_dead_one() {
    let mut network = Network::start(8).await;
    let id = ObjectId::parse("item:1").unwrap();
    let closest = network.nodes[0].overlay.closest(&id).await.nodes;
    assert_eq!(closest.len(), 8);
    for node in &network.nodes {
        assert_eq!(node.overlay.closest(&id).await.nodes, closest);
    }
    network.nodes.retain(|node| node.node() != closest[0]);
    // Each remaining node sees the disconnect and starts the grace period.
    for node in &network.nodes {
        node.until("lost", |overlay| !overlay.state().connected.contains(&closest[0])).await;
        assert_eq!(node.overlay.closest(&id).await.nodes, closest[1..]);
    }
    network.clock.skip(15);
    network.until_known(7).await;
}

#[tokio::test]
async fn copy_longer_than_a_packet_is_stored_and_read_back() {
    let network = Network::start(2).await;
    let (client, holder) = (&network.nodes[0].overlay, network.nodes[1].node());
    for value_bytes in [CHUNK_BYTES, 2 * PACKET_BYTES_MAX] {
        let id = ObjectId::parse(&format!("of-{value_bytes}")).unwrap();
        let batch = batch(&network.clock, &id, value_bytes);
        let stored = client.ask(holder, HolderRequest::Publish(batch.clone()), TIMEOUT).await;
        assert_eq!(stored, Ok(HolderResponse::Stored(vec![CopyOutcome::Stored])));
        let lookup = HolderRequest::Lookup { id: id.clone(), with_value: true };
        let Ok(HolderResponse::Known { record: Some(record), .. }) =
            client.ask(holder, lookup, TIMEOUT).await
        else {
            panic!("no copy of {id}");
        };
        assert_eq!(record.check(&id, network.clock.wall()), Ok(()));
        assert!(record.payload == batch.records[0], "{id}");
    }
}

#[tokio::test]
async fn two_of_five_nodes_can_leave_together() {
    let mut network = Network::start(5).await;
    let gone: Vec<_> = network.nodes.drain(3..).map(|node| node.node()).collect();
    for node in &network.nodes {
        let is_lost = |overlay: &SwarmOverlay| {
            gone.iter().all(|gone| !overlay.state().connected.contains(gone))
        };
        node.until("two are lost", is_lost).await;
    }
    network.clock.skip(15);
    network.until_known(3).await;
}

#[tokio::test]
async fn unsigned_batch_is_refused_and_counted() {
    let network = Network::start(2).await;
    let (client, holder) = (&network.nodes[0].overlay, &network.nodes[1]);
    let id = ObjectId::parse("a").unwrap();
    let mut forged = batch(&network.clock, &id, 1);
    forged.records[0].claim.epoch.0.time += 1;
    let response = client.ask(holder.node(), HolderRequest::Publish(forged), TIMEOUT).await;
    assert!(matches!(response, Ok(HolderResponse::Refused { .. })), "{response:?}");
    let lookup = HolderRequest::Lookup { id, with_value: true };
    let known = client.ask(holder.node(), lookup.clone(), TIMEOUT).await.unwrap();
    assert!(matches!(known, HolderResponse::Known { record: None, withheld: None, .. }));
    let traffic = holder.overlay.traffic();
    assert_eq!((traffic.served, traffic.refused), (2, 1));
    assert_eq!(traffic.invalid_requests, [0, 0, 1, 0, 0]);
    // A request to itself needs no network; one to an unknown node fails.
    assert!(client.ask(network.nodes[0].node(), lookup.clone(), TIMEOUT).await.is_ok());
    let nobody = NodeId::from_key(
        Keypair::generate_ed25519().public().try_into_ed25519().unwrap().to_bytes(),
    );
    assert!(client.ask(nobody, lookup, TIMEOUT).await.is_err());
}

/// Sends a raw packet and returns the response.
async fn send(from: &Running, to: NodeId, packet: Vec<u8>) -> HolderResponse {
    let (reply, response) = tokio::sync::oneshot::channel();
    from.overlay.shared.holders.call(HolderCall::Ask(to, packet, reply));
    let response = timeout(TIMEOUT, response).await.unwrap().unwrap().unwrap();
    postcard::from_bytes(&response).unwrap()
}

#[tokio::test]
async fn invalid_messages_are_counted_by_error() {
    let network = Network::start(2).await;
    let (client, holder) = (&network.nodes[0], &network.nodes[1]);
    let id = ObjectId::parse("a").unwrap();
    let ahead = SkippingClock::default();
    ahead.skip(3_600);
    let early = HolderRequest::Publish(batch(&ahead, &id, 1));
    let packets = [
        (vec![0xff; 9], StatementError::Malformed),
        (vec![0; PACKET_BYTES_MAX + 1], StatementError::Oversized),
    ];
    for (packet, fault) in packets {
        let response = send(client, holder.node(), packet).await;
        assert_eq!(response, HolderResponse::refused(fault));
    }
    let rejected = HolderResponse::Stored(vec![CopyOutcome::Rejected(StatementError::Early)]);
    assert_eq!(client.overlay.ask(holder.node(), early, TIMEOUT).await, Ok(rejected));
    // The requester detects an invalid response.
    client.overlay.report_invalid(holder.node(), StatementError::Unsigned);
    assert_eq!(holder.overlay.traffic().invalid_requests, [1, 1, 0, 1, 0]);
    assert_eq!(client.overlay.traffic().invalid_responses, [0, 0, 1, 0, 0]);
}

#[tokio::test]
async fn holder_lookup_waits_for_bootstrap() {
    let first = Running::start(options("n")).await;
    let mut holders = first.overlay.closest(&ObjectId::parse("a").unwrap());
    assert!((&mut holders).now_or_never().is_none(), "it would name itself alone");
    let peers = vec![first.address()];
    let second = Running::start(OverlayOptions { peers, ..options("n") }).await;
    let holders: BTreeSet<_> = holders.await.nodes.into_iter().collect();
    assert_eq!(holders, BTreeSet::from([first.node(), second.node()]));
}
