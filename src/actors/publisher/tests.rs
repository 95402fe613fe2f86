//! The publisher with holders that remember what they are told, and registers that say the same of every object.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use libp2p_identity::ed25519::{Keypair, SecretKey};
use parking_lot::Mutex;

use nomad_core::{
    group::{
        deed::{GroupDeed, certificate},
        log_state::LogState,
        membership::name_of,
        table::{GroupTable, Seat},
        view::{Founder, View},
    },
    home::{
        GroupName, Standing, Tenure,
        holder::{HolderPage, answer},
        message::{Entry, HolderAnswer, HolderRequest, RecordCopy, WordFault},
        roster::{Keepers, holders_among},
    },
    model::{
        node_id::NodeId,
        object::{Object, Version},
        time::{MonotonicUs, UnixSecs},
        trace::TraceContext,
    },
    register::{RegisterOrder, RegisterOutcome, Value},
};
use nomad_ports::{Clock, ObjectStore as _, holders::HolderTraffic};
use nomad_storage::MemoryStore;

use super::*;
use crate::{
    Kit,
    group_view::Published,
    shell::worker,
    supervisor::{Root, nested},
    test_kit::kit,
};

fn node(n: u8) -> NodeId {
    NodeId::from_key(key(n).public().to_bytes())
}

fn key(n: u8) -> Keypair {
    Keypair::from(SecretKey::try_from_bytes([n; 32]).unwrap())
}

fn deed() -> GroupDeed {
    let public = key(101).public().to_bytes();
    let signature = key(1).sign(&certificate(&name_of(&node(1), 1), &public));
    GroupDeed { founder: node(1), claim: 1, secret: [101; 32], signature }
}

fn id(text: &str) -> ObjectId {
    ObjectId::parse(text).unwrap()
}

/// All holders of the network. Each keeps its pages.
struct Network {
    nodes: Vec<NodeId>,
    pages: Mutex<BTreeMap<(NodeId, ObjectId), HolderPage>>,
    silent: Mutex<BTreeSet<NodeId>>,
    roster: watch::Sender<Arc<Roster>>,
    clock: Arc<dyn Clock>,
}

impl Network {
    fn holders_of(&self, id: &ObjectId) -> Vec<NodeId> {
        holders_among(id, self.nodes.iter().copied())
    }

    /// Returns the copies that there are.
    fn copies(&self, id: &ObjectId) -> Vec<RecordCopy> {
        let pages = self.pages.lock();
        let pages = pages.iter().filter(|((_, of), _)| of == id);
        pages.filter_map(|(_, page)| Some(page.record.as_ref()?.word.copy.clone())).collect()
    }
}

impl Holders for Network {
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, Vec<NodeId>> {
        std::future::ready(self.holders_of(id)).boxed()
    }

    fn are_new(&self, _: &ObjectId) -> bool {
        false
    }

    fn keepers(&self, _: &ObjectId) -> BoxFuture<'static, Keepers> {
        unreachable!("who publishes reads nothing")
    }

    fn ask(
        &self,
        node: NodeId,
        request: HolderRequest,
        _: Duration,
    ) -> BoxFuture<'static, Result<HolderAnswer, String>> {
        assert_eq!(request.check(), Ok(()));
        let answered = if self.silent.lock().contains(&node) {
            Err("it is silent".to_owned())
        } else {
            let mut pages = self.pages.lock();
            let page = pages.entry((node, request.id().unwrap().clone())).or_default();
            let (answer, next) = answer(self.clock.wall(), page, &request, &[]);
            if let Some(next) = next {
                *page = next;
            }
            Ok(answer)
        };
        std::future::ready(answered).boxed()
    }

    fn doubt(&self, node: NodeId, fault: WordFault) {
        panic!("{node}: {fault}");
    }

    fn roster(&self) -> watch::Receiver<Arc<Roster>> {
        self.roster.subscribe()
    }

    fn traffic(&self) -> HolderTraffic {
        HolderTraffic::default()
    }
}

/// Says of every object that it is here, under the first number.
struct Registers;

impl Rounds for Registers {
    fn run(
        &self,
        id: ObjectId,
        _: RegisterOrder,
        _: TraceContext,
        _: MonotonicUs,
    ) -> BoxFuture<'static, RegisterOutcome> {
        let object = Object {
            value: Bytes::from(id.as_str().to_owned()),
            id,
            creation_time: UnixSecs(1),
            expires_at: None,
            last_modified: UnixSecs(1),
            version: Version { time: 9 << 16, node: 1 },
            content_type: None,
            checksum: None,
            position: None,
        };
        let value = Value::Live(object.sealed());
        let tenure = Tenure::of(&value);
        let standing = Standing { value, tenure, named: Vec::new() };
        std::future::ready(RegisterOutcome::Stands(Box::new(standing))).boxed()
    }

    fn watermark(&self) -> BoxFuture<'static, Option<Version>> {
        std::future::ready(None).boxed()
    }

    fn give_away(
        &self,
        _: ObjectId,
        _: GroupName,
        _: TraceContext,
        _: MonotonicUs,
    ) -> BoxFuture<'static, bool> {
        std::future::ready(true).boxed()
    }

    fn settle(&self, _: Vec<ObjectId>) {}

    fn compare(&self, _: ObjectId, _: Entry) {}
}

struct Bench {
    network: Arc<Network>,
    store: Arc<MemoryStore>,
    gauge: Arc<PublisherGauge>,
    publications: Publications,
    from: Arc<str>,
    root: Root,
}

impl Bench {
    async fn start(is_open: bool) -> Self {
        let kit: Kit = kit();
        let nodes: Vec<_> = (1..=8).map(node).collect();
        let network = Arc::new(Network {
            roster: watch::Sender::new(Arc::new(Roster::new(node(1), nodes.clone()))),
            nodes,
            pages: Mutex::default(),
            silent: Mutex::default(),
            clock: Arc::clone(&kit.clock),
        });
        let store = Arc::new(MemoryStore::new(Arc::clone(&kit.clock)));
        let deed = deed();
        let mut founder = Founder::example(1);
        founder.this.node = node(1);
        let mut view = View::founded(deed.group(), &founder);
        if is_open {
            let seat = Seat { member: founder.this.clone(), claim: 1, permanent: false };
            let table = GroupTable::found_beside(deed.group(), seat, founder.settings, 5);
            view.table = Some(Arc::new(table));
        }
        let view = Published::new(view);
        let log = LogState { deed: Some(Arc::new(deed)), ..LogState::default() };
        let gauge = Arc::<PublisherGauge>::default();
        let args = PublisherArgs {
            store: store.clone(),
            holders: network.clone(),
            rounds: Arc::new(Registers),
            own: OwnGroup { view: Arc::clone(&view), log: watch::channel(log).1 },
            mode: OverlayMode::Full,
            inline_bytes: 10,
            bandwidth: 1 << 20,
            gauge: Arc::clone(&gauge),
        };
        let (publisher, spec) = worker::<PublisherActor>(&kit, "publisher", "network", args);
        let publications = Publications::default();
        publications.lead_to(publisher, view);
        let children = vec![nested(&kit, "network", "node", vec![spec])];
        let root = Root::start(&kit, "node", children).await.unwrap();
        Self { network, store, gauge, publications, from: "test".into(), root }
    }

    async fn confirm(&self, id: &ObjectId) -> bool {
        self.publications.confirm(&self.from, Context::default(), id).await
    }
}

#[tokio::test(start_paused = true)]
async fn what_has_changed_is_at_its_holders_within_five_seconds() {
    let bench = Bench::start(true).await;
    let (short, long) = (id("short"), id("a-long-value"));
    for id in [&short, &long] {
        bench.publications.changed(&bench.from, id);
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    let copies = bench.network.copies(&short);
    assert_eq!(copies.len(), 5);
    assert!(copies.iter().all(|copy| matches!(copy, RecordCopy::Whole(of) if of.id == short)));
    assert_eq!(bench.network.copies(&long), vec![RecordCopy::Pointer { len_bytes: 12 }; 5]);
    assert_eq!(bench.gauge.figures.read().published, 2);
    bench.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn it_is_confirmed_only_once_four_of_five_have_it_and_alone_at_once() {
    let bench = Bench::start(true).await;
    let a = id("a");
    let holders = bench.network.holders_of(&a);
    bench.network.silent.lock().extend(&holders[..2]);
    assert!(!bench.confirm(&a).await);
    bench.network.silent.lock().remove(&holders[0]);
    assert!(bench.confirm(&a).await);
    bench.root.stop().await;
    let alone = Bench::start(false).await;
    assert!(alone.confirm(&a).await);
    alone.publications.changed(&alone.from, &a);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(alone.network.copies(&a).is_empty());
    alone.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_holder_hands_over_to_the_node_that_comes_after_one_that_has_gone() {
    let bench = Bench::start(true).await;
    let held = (0..).map(|n| id(&format!("o{n}")));
    let mut held = held.filter(|id| bench.network.holders_of(id)[0] == node(1));
    let (kept, gone) = (held.next().unwrap(), bench.network.nodes.clone());
    // What this node holds of an object of its own group, as any other holder would.
    assert!(bench.confirm(&kept).await);
    let page = bench.network.pages.lock()[&(node(1), kept.clone())].clone();
    let request = HolderRequest::HandOver { entries: page.entries, record: page.record };
    let job = nomad_ports::holders::HolderJob {
        request,
        implied: Vec::new(),
        done: Box::new(|answer| assert_eq!(answer, Ok(HolderAnswer::Done))),
    };
    bench.store.submit(StoreJob::Hold(job));
    tokio::time::sleep(Duration::from_secs(15)).await;
    let last = bench.network.holders_of(&kept)[4];
    let left: Vec<_> = gone.into_iter().filter(|node| *node != last).collect();
    let heir = holders_among(&kept, left.iter().copied())[4];
    assert!(!bench.network.pages.lock().contains_key(&(heir, kept.clone())));
    bench.network.roster.send_replace(Arc::new(Roster::new(node(1), left)));
    tokio::time::sleep(Duration::from_secs(5)).await;
    let page = bench.network.pages.lock().get(&(heir, kept)).cloned();
    assert!(page.is_some_and(|page| page.record.is_some()));
    bench.root.stop().await;
}
