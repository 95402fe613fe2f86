//! The holders of objects: who they are, what they answer, and what becomes of them when nodes go.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use super::*;
use crate::overlay::{desk::HolderCall, packets::PACKET_BYTES_MAX};
use futures::FutureExt as _;
use libp2p_identity::ed25519;
use nomad_core::{
    group::deed::certificate,
    home::{
        HomeEpoch,
        message::{Entry, HOLDERS, HolderAnswer, HolderRequest, ObjectEntry, Signed, WordFault},
    },
    model::{
        hlc::HybridClock,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
};
use nomad_ports::Holders as _;
use nomad_storage::MemoryStore;

/// A clock that can be moved on, for all nodes of a test.
struct MovedClock {
    real: SystemClock,
    ahead_us: AtomicU64,
}

impl Clock for MovedClock {
    fn wall(&self) -> UnixMs {
        UnixMs(self.real.wall().0 + self.ahead_us.load(SeqCst) / 1_000)
    }

    fn monotonic(&self) -> MonotonicUs {
        self.real.monotonic().plus_us(self.ahead_us.load(SeqCst))
    }
}

struct Network {
    nodes: Vec<Running>,
    clock: Arc<MovedClock>,
}

impl Network {
    /// Starts nodes that all know the first one, and waits until each knows all.
    async fn start(count: usize) -> Self {
        let clock = Arc::new(MovedClock { real: SystemClock::new(), ahead_us: AtomicU64::new(0) });
        let mut network = Self { nodes: Vec::new(), clock };
        for _ in 0..count {
            let peers = network.nodes.first().map(Running::address).into_iter().collect();
            let clock = network.clock.clone();
            let node = Running::start(OverlayOptions { peers, clock, ..options("n") }).await;
            node.overlay.keep_book(Arc::new(MemoryStore::new(network.clock.clone())));
            network.nodes.push(node);
        }
        network.until_known(count).await;
        network
    }

    /// Waits until each node knows of so many.
    async fn until_known(&self, count: usize) {
        for node in &self.nodes {
            let mut roster = node.overlay.roster();
            let known = roster.wait_for(|roster| roster.count() == count);
            let found = timeout(LIMIT, known).await.is_ok();
            let roster = Arc::clone(&node.overlay.roster().borrow());
            assert!(found, "{} of {count} are known", roster.count());
        }
    }

    fn of(&self, node: NodeId) -> &Running {
        self.nodes.iter().find(|running| running.node() == node).unwrap()
    }

    /// Asks all holders of an object from one node. Returns how many have granted it.
    async fn claim(&self, from: usize, request: &HolderRequest) -> usize {
        let overlay = &self.nodes[from].overlay;
        let holders = overlay.closest(request.id().unwrap()).await;
        let asks = holders.iter().map(|node| overlay.ask(*node, request.clone(), LIMIT));
        let answers = futures::future::join_all(asks).await;
        answers.into_iter().filter(|answer| *answer == Ok(HolderAnswer::Granted)).count()
    }
}

fn deed(secret: u8) -> GroupDeed {
    let key =
        |secret| ed25519::Keypair::from(ed25519::SecretKey::try_from_bytes([secret; 32]).unwrap());
    let (founder, group) = (key(secret), key(secret + 1));
    let id = NodeId::from_key(founder.public().to_bytes());
    let text = certificate(&founded_name(&id), &group.public().to_bytes());
    GroupDeed { founder: id, claim: 1, secret: [secret + 1; 32], signature: founder.sign(&text) }
}

fn claim(clock: &MovedClock, id: &ObjectId, deed: &GroupDeed) -> HolderRequest {
    let version = HybridClock::new(deed.founder.tag(), None).tick(clock.wall());
    let entry = Entry { epoch: HomeEpoch(version), group: deed.group().into() };
    let entry = Signed::new(ObjectEntry { id: id.clone(), entry }, deed).unwrap();
    HolderRequest::Claim { entry, base: None, named: Vec::new() }
}

#[tokio::test]
async fn all_nodes_name_the_same_holders_and_one_that_dies_is_replaced() {
    let mut network = Network::start(8).await;
    let (ours, theirs) = (deed(1), deed(3));
    let ids = ["item:1", "item:2", "item:3"].map(|id| ObjectId::parse(id).unwrap());
    let mut of_first = Vec::new();
    for id in &ids {
        of_first = network.nodes[0].overlay.closest(id).await;
        assert_eq!(of_first.len(), HOLDERS);
        for node in &network.nodes {
            assert_eq!(node.overlay.closest(id).await, of_first);
        }
        assert_eq!(network.claim(1, &claim(&network.clock, id, &ours)).await, HOLDERS);
        assert_eq!(network.claim(2, &claim(&network.clock, id, &theirs)).await, 0);
    }
    let dead = network.nodes.iter().position(|node| node.node() == of_first[0]).unwrap();
    network.nodes.remove(dead);
    // Each of the others sees that it has gone, and waits whether it is back.
    for node in &network.nodes {
        node.until("lost", |overlay| !overlay.state().connected.contains(&of_first[0])).await;
    }
    network.clock.ahead_us.fetch_add(15_000_000, SeqCst);
    network.until_known(7).await;
    let now = network.nodes[0].overlay.closest(&ids[2]).await;
    assert!(now.len() == HOLDERS && now[..HOLDERS - 1] == of_first[1..]);
    // The one that is new there knows nothing yet; the others are enough to keep another group out.
    assert_eq!(network.claim(0, &claim(&network.clock, &ids[2], &theirs)).await, 1);
    assert!(network.of(now[HOLDERS - 1]).overlay.traffic().served > 0);
}

#[tokio::test]
async fn of_five_nodes_two_can_go_at_once() {
    let mut network = Network::start(5).await;
    let gone: Vec<_> = network.nodes.drain(3..).map(|node| node.node()).collect();
    for node in &network.nodes {
        let is_lost = |overlay: &Libp2pOverlay| {
            gone.iter().all(|gone| !overlay.state().connected.contains(gone))
        };
        node.until("two are lost", is_lost).await;
    }
    network.clock.ahead_us.fetch_add(15_000_000, SeqCst);
    network.until_known(3).await;
}

#[tokio::test]
async fn what_nobody_has_signed_is_refused_and_counted() {
    let network = Network::start(2).await;
    let (asker, holder) = (&network.nodes[0].overlay, &network.nodes[1]);
    let id = ObjectId::parse("a").unwrap();
    let mut forged = claim(&network.clock, &id, &deed(1));
    if let HolderRequest::Claim { entry, .. } = &mut forged {
        entry.word.entry.epoch.0.time += 1;
    }
    let answer = asker.ask(holder.node(), forged, LIMIT).await;
    assert!(matches!(answer, Ok(HolderAnswer::Refused { .. })), "{answer:?}");
    let look = HolderRequest::Look { id, with_value: true };
    let known = asker.ask(holder.node(), look.clone(), LIMIT).await.unwrap();
    assert!(
        matches!(known, HolderAnswer::Known { entries, record: None, .. } if entries.is_empty())
    );
    let traffic = holder.overlay.traffic();
    assert_eq!((traffic.served, traffic.refused), (2, 1));
    assert_eq!(traffic.false_requests, [0, 0, 1, 0, 0]);
    // Its own answer needs no network, and nobody answers for a node that is not there.
    assert!(asker.ask(network.nodes[0].node(), look.clone(), LIMIT).await.is_ok());
    let nobody = NodeId::from_key(
        Keypair::generate_ed25519().public().try_into_ed25519().unwrap().to_bytes(),
    );
    assert!(asker.ask(nobody, look, LIMIT).await.is_err());
}

/// Sends a node bytes that are no request. Returns what it answers.
async fn send(from: &Running, to: NodeId, packet: Vec<u8>) -> HolderAnswer {
    let (reply, answer) = tokio::sync::oneshot::channel();
    from.overlay.shared.holders.call(HolderCall::Ask(to, packet, reply));
    let answer = timeout(LIMIT, answer).await.unwrap().unwrap().unwrap();
    postcard::from_bytes(&answer).unwrap()
}

#[tokio::test]
async fn what_does_not_count_is_counted_by_its_fault() {
    let network = Network::start(2).await;
    let (asker, holder) = (&network.nodes[0], &network.nodes[1]);
    let id = ObjectId::parse("a").unwrap();
    let clock = |ahead_us| {
        let ahead_us = AtomicU64::new(ahead_us);
        MovedClock { real: SystemClock::new(), ahead_us }
    };
    let early = claim(&clock(3_600_000_000), &id, &deed(1));
    let packets = [
        (vec![0xff; 9], WordFault::Malformed),
        (vec![0; PACKET_BYTES_MAX + 1], WordFault::Oversized),
        (postcard::to_allocvec(&early).unwrap(), WordFault::Early),
    ];
    for (packet, fault) in packets {
        let answer = send(asker, holder.node(), packet).await;
        assert_eq!(answer, HolderAnswer::refused(fault));
    }
    // What is wrong with an answer is found by whoever asked.
    asker.overlay.doubt(holder.node(), WordFault::Unsigned);
    assert_eq!(holder.overlay.traffic().false_requests, [1, 1, 0, 1, 0]);
    assert_eq!(asker.overlay.traffic().false_answers, [0, 0, 1, 0, 0]);
}

#[tokio::test]
async fn a_node_names_no_holders_before_it_has_learnt_who_is_there() {
    let first = Running::start(options("n")).await;
    let mut named = first.overlay.closest(&ObjectId::parse("a").unwrap());
    assert!((&mut named).now_or_never().is_none(), "it would name itself alone");
    let peers = vec![first.address()];
    let second = Running::start(OverlayOptions { peers, ..options("n") }).await;
    let named: BTreeSet<_> = named.await.into_iter().collect();
    assert_eq!(named, BTreeSet::from([first.node(), second.node()]));
}
