//! Groups in one process: who is found, who is asked, and who is believed.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use futures::{FutureExt as _, future::BoxFuture};
use libp2p_identity::ed25519::{Keypair, SecretKey};
use nomad_core::{
    group::{
        deed::{GroupDeed, certificate},
        directory::HeardOffer,
        membership::name_of,
        offer::{Offer, Seeker, Whereabouts},
        table::{Seat, TableCommand},
        view::{Founder, View},
    },
    home::message::Entry,
    model::trace::TraceContext,
    world::Position,
};
use nomad_doubles::{MemoryLinks, MemoryNetwork};
use nomad_ports::overlay::{OverlaySources, OverlayState};

use super::*;
use crate::{group_view::Published, test_kit::kit};

/// Says which node it is that answers, and how often it was asked.
struct Echo(u8, Arc<AtomicU32>);

impl NeighbourService for Echo {
    type Question = String;
    type Answer = (u8, String);

    fn serve(
        &self,
        from: GroupName,
        _: TraceContext,
        question: String,
    ) -> BoxFuture<'static, Result<(u8, String), String>> {
        assert_eq!(*from, *group(1));
        self.1.fetch_add(1, Relaxed);
        let by = self.0;
        async move {
            match question.as_str() {
                "never" => std::future::pending().await,
                _ => Ok((by, question)),
            }
        }
        .boxed()
    }
}

/// What the network knows.
#[derive(Default)]
struct Fake {
    places: Mutex<Vec<Whereabouts>>,
}

impl Overlay for Fake {
    fn announce(&self, _: Option<Offer>, _: Option<&GroupDeed>) {}

    fn seek(&self, _: Option<Seeker>) {}

    fn tell_whereabouts(&self, _: Option<Whereabouts>) {}

    fn find(
        &self,
        _: Position,
        _: Duration,
        _: Box<dyn Fn(&FoundGroups) -> bool + Send>,
    ) -> BoxFuture<'static, FoundGroups> {
        let whereabouts = self.places.lock().clone();
        let found = FoundGroups { whereabouts, ..FoundGroups::default() };
        futures::future::ready(found).boxed()
    }

    fn offers(&self) -> Vec<HeardOffer> {
        Vec::new()
    }

    fn known(&self, _: Position) -> Vec<Offer> {
        Vec::new()
    }

    fn unpublished(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn heard(&self) -> watch::Receiver<u64> {
        watch::channel(0).1
    }

    fn state(&self) -> OverlayState {
        OverlayState::default()
    }

    fn sources(&self) -> OverlaySources {
        OverlaySources::Addresses
    }
}

fn key(secret: u8) -> Keypair {
    Keypair::from(SecretKey::try_from_bytes([secret; 32]).unwrap())
}

fn node(secret: u8) -> NodeId {
    NodeId::from_key(key(secret).public().to_bytes())
}

fn address(secret: u8) -> String {
    format!("n{secret}:1")
}

/// The group that this node has founded.
fn group(founder: u8) -> GroupName {
    name_of(&node(founder), 1).into()
}

fn founder(secret: u8) -> Founder {
    let mut founder = Founder::example(secret);
    (founder.this.node, founder.this.peer) = (node(secret), address(secret));
    founder
}

fn deed(by: u8) -> GroupDeed {
    let public = key(by + 100).public().to_bytes();
    let signature = key(by).sign(&certificate(&group(by), &public));
    GroupDeed { founder: node(by), claim: 1, secret: [by + 100; 32], signature }
}

/// What a node takes for its group: that of `of`, with the two of them in it, and a deed.
fn own(secret: u8, of: u8, beside: u8, deed: GroupDeed) -> OwnGroup {
    let mut view = View::founded(group(of).to_string(), &founder(of));
    if beside != of {
        let seat = Seat { member: founder(beside).this, claim: 1, permanent: false };
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        table.apply(&TableCommand::Change { add: vec![seat], remove: Vec::new() });
    }
    view.this = founder(secret).this;
    let log = LogState { deed: Some(Arc::new(deed)), ..LogState::default() };
    OwnGroup { view: Published::new(view), log: watch::channel(log).1 }
}

/// Node 1 has a group of its own, and asks that of nodes 2 and 3. Nobody has offered it.
struct Bench {
    network: MemoryNetwork,
    overlay: Arc<Fake>,
    links: Vec<Arc<MemoryLinks>>,
    asked: Arc<AtomicU32>,
    asker: GroupAsker,
}

impl Bench {
    fn new() -> Self {
        let (network, overlay) = (MemoryNetwork::new(), Arc::<Fake>::default());
        let (links, _) = network.join(node(1), &address(1));
        let asker = GroupAsker::new(kit(), own(1, 1, 1, deed(1)), links.clone(), overlay.clone());
        let asked = Arc::default();
        let mut bench = Self { network, overlay, links: vec![links], asked, asker };
        bench.add(2, own(2, 2, 3, deed(2)));
        bench.add(3, own(3, 2, 3, deed(2)));
        bench
    }

    fn add(&mut self, secret: u8, own: OwnGroup) {
        let (links, _) = self.network.join(node(secret), &address(secret));
        let echo = Echo(secret, Arc::clone(&self.asked));
        links.serve(Service::Home, Arc::new(NeighbourDoor::new(own, echo)));
        self.links.push(links);
    }

    /// A node tells the network that it belongs to the group.
    fn says(&self, secret: u8) {
        let (node, peer) = (node(secret), address(secret));
        let place = Whereabouts { node, peer, group: group(2).to_string() };
        self.overlay.places.lock().push(place);
    }

    /// Returns who has answered.
    async fn ask(&self, question: &str) -> Result<u8, NoReply> {
        let question = question.to_owned();
        let answer: (u8, String) = self.asker.ask(Context::default(), &group(2), &question).await?;
        assert_eq!(answer.1, question);
        Ok(answer.0)
    }

    async fn is_unheard(&self) -> bool {
        matches!(self.ask("x").await, Err(NoReply::Unheard(_)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_is_found_and_asked_by_another_member_when_one_is_lost() {
    let bench = Bench::new();
    assert!(bench.is_unheard().await, "nobody knows it");
    bench.says(2);
    assert_eq!(bench.ask("x").await, Ok(2));
    // It has named the other one.
    bench.overlay.places.lock().clear();
    bench.network.kill(node(2));
    assert_eq!(bench.ask("x").await, Ok(3));
    bench.network.kill(node(3));
    assert!(bench.is_unheard().await);
}

#[tokio::test(start_paused = true)]
async fn what_may_have_been_done_is_not_asked_of_another_one() {
    let bench = Bench::new();
    bench.says(2);
    let asked = bench.ask("never").await;
    assert!(matches!(asked, Err(NoReply::Unanswered(_))), "{asked:?}");
    assert_eq!(bench.asked.load(Relaxed), 1);
    assert_eq!(bench.ask("x").await, Ok(3), "the silent one comes last");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_started_again_asks_who_it_is() {
    let mut bench = Bench::new();
    bench.says(2);
    assert_eq!(bench.ask("x").await, Ok(2));
    bench.add(2, own(2, 2, 3, deed(2)));
    assert_eq!(bench.ask("x").await, Ok(2));
    assert_eq!(bench.asked.load(Relaxed), 2, "each question was answered once");
}

#[tokio::test(start_paused = true)]
async fn nobody_speaks_for_a_group_that_is_none_of_his() {
    let mut bench = Bench::new();
    // It takes itself for a member, and has the key of another group.
    bench.add(4, own(4, 2, 4, deed(4)));
    bench.says(4);
    assert!(bench.is_unheard().await);
    bench.says(3);
    assert_eq!(bench.ask("x").await, Ok(3));
    // Nor is anybody heard who cannot show which group he is of.
    let mut bench = Bench::new();
    bench.says(3);
    bench.asker.own = own(1, 1, 1, deed(4));
    assert!(bench.is_unheard().await);
}
