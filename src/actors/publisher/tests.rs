//! Tests of the publisher with fake holders and fake registers.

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
        credentials::{GroupCredentials, certificate_payload},
        log_state::LogState,
        table::{GroupTable, MemberEntry},
        view::{Founder, View},
    },
    home::{
        GroupName, Ownership, OwnershipState,
        holder::{LocationRecord, handle_request},
        holder_message::{
            HolderRequest, HolderResponse, HomeClaim, PublishedValue, StatementError,
        },
        known_peers::{HolderReadSet, holders_among},
    },
    membership::group_name,
    model::{
        node_id::NodeId,
        object::{Object, Version},
        time::{MonotonicUs, UnixSecs},
        trace::TraceContext,
    },
    register::{RegisterOp, RegisterOutcome, Value},
};
use nomad_ports::{Clock, ObjectStore as _, holders::HolderTraffic};
use nomad_storage::MemoryStore;

use super::*;
use crate::shared::group_view::ViewCell;
use nomad_runtime::{
    ActorSystem,
    supervisor::{RootSupervisor, nested},
    testing::test_system,
    worker,
};

fn node(n: u8) -> NodeId {
    NodeId::from_key(key(n).public().to_bytes())
}

fn key(n: u8) -> Keypair {
    Keypair::from(SecretKey::try_from_bytes([n; 32]).unwrap())
}

fn test_credentials() -> GroupCredentials {
    let public = key(101).public().to_bytes();
    let signature = key(1).sign(&certificate_payload(&group_name(&node(1), 1), &public));
    GroupCredentials { founder: node(1), incarnation: 1, secret: [101; 32], signature }
}

fn id(text: &str) -> ObjectId {
    ObjectId::parse(text).unwrap()
}

/// All holders of the network, each with its own location records.
struct FakeHolders {
    nodes: Vec<NodeId>,
    records: Mutex<BTreeMap<(NodeId, ObjectId), LocationRecord>>,
    silent: Mutex<BTreeSet<NodeId>>,
    known_peers: watch::Sender<Arc<KnownPeers>>,
    clock: Arc<dyn Clock>,
}

impl FakeHolders {
    fn holders_of(&self, id: &ObjectId) -> Vec<NodeId> {
        holders_among(id, self.nodes.iter().copied())
    }

    /// Returns the published copies of an object at all holders.
    fn copies(&self, id: &ObjectId) -> Vec<PublishedValue> {
        let records = self.records.lock();
        let records = records.iter().filter(|((_, of), _)| of == id);
        records.filter_map(|(_, page)| Some(page.record.as_ref()?.payload.copy.clone())).collect()
    }
}

impl Holders for FakeHolders {
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, Vec<NodeId>> {
        std::future::ready(self.holders_of(id)).boxed()
    }

    fn recently_changed(&self, _: &ObjectId) -> bool {
        false
    }

    fn copy_holders(&self, _: &ObjectId) -> BoxFuture<'static, HolderReadSet> {
        unreachable!("the publisher does not read copies")
    }

    fn ask(
        &self,
        node: NodeId,
        request: HolderRequest,
        _: Duration,
    ) -> BoxFuture<'static, Result<HolderResponse, String>> {
        assert_eq!(request.check(), Ok(()));
        let result = if self.silent.lock().contains(&node) {
            Err("no response".to_owned())
        } else {
            let mut records = self.records.lock();
            let page = records.entry((node, request.id().unwrap().clone())).or_default();
            let (response, next) = handle_request(self.clock.wall(), page, &request, &[]);
            if let Some(next) = next {
                *page = next;
            }
            Ok(response)
        };
        std::future::ready(result).boxed()
    }

    fn report_invalid(&self, node: NodeId, fault: StatementError) {
        panic!("{node}: {fault}");
    }

    fn known_peers(&self) -> watch::Receiver<Arc<KnownPeers>> {
        self.known_peers.subscribe()
    }

    fn traffic(&self) -> HolderTraffic {
        HolderTraffic::default()
    }
}

/// Reports every object as live in this group, with implicit ownership.
struct FakeRegisters;

impl RegisterClient for FakeRegisters {
    fn run(
        &self,
        id: ObjectId,
        _: RegisterOp,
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
        let value = Value::Live(object.with_checksum());
        let ownership = Ownership::implicit(&value);
        let state = OwnershipState { value, ownership, idempotency_records: Vec::new() };
        std::future::ready(RegisterOutcome::Ownership(Box::new(state))).boxed()
    }

    fn watermark(&self) -> BoxFuture<'static, Option<Version>> {
        std::future::ready(None).boxed()
    }

    fn transfer(
        &self,
        _: ObjectId,
        _: GroupName,
        _: TraceContext,
        _: MonotonicUs,
    ) -> BoxFuture<'static, bool> {
        std::future::ready(true).boxed()
    }

    fn release_receipts(&self, _: Vec<ObjectId>) {}

    fn check_fork(&self, _: ObjectId, _: HomeClaim) {}
}

struct Harness {
    network: Arc<FakeHolders>,
    store: Arc<MemoryStore>,
    status_cell: Arc<PublisherStatus>,
    handle: PublisherHandle,
    from: Arc<str>,
    root: RootSupervisor,
}

impl Harness {
    async fn start(is_federated: bool) -> Self {
        let system: ActorSystem = test_system();
        let nodes: Vec<_> = (1..=8).map(node).collect();
        let network = Arc::new(FakeHolders {
            known_peers: watch::Sender::new(Arc::new(KnownPeers::new(node(1), nodes.clone()))),
            nodes,
            records: Mutex::default(),
            silent: Mutex::default(),
            clock: Arc::clone(&system.clock),
        });
        let store = Arc::new(MemoryStore::new(Arc::clone(&system.clock)));
        let credentials = test_credentials();
        let mut founder = Founder::example(1);
        founder.this.node = node(1);
        let mut view = View::founded(credentials.group(), &founder);
        if is_federated {
            let entry =
                MemberEntry { member: founder.this.clone(), incarnation: 1, permanent: false };
            let table =
                GroupTable::found_federated(credentials.group(), entry, founder.settings, 5);
            view.table = Some(Arc::new(table));
        }
        let view = ViewCell::new(view);
        let log = LogState { credentials: Some(Arc::new(credentials)), ..LogState::default() };
        let status_cell = Arc::<PublisherStatus>::default();
        let args = PublisherArgs {
            store: store.clone(),
            holders: network.clone(),
            registers: Arc::new(FakeRegisters),
            own: LocalGroup { view: Arc::clone(&view), log: watch::channel(log).1 },
            mode: OverlayMode::Full,
            inline_bytes: 10,
            bandwidth: 1 << 20,
            status: Arc::clone(&status_cell),
        };
        let (publisher, spec) = worker::<PublisherActor>(&system, "publisher", "network", args);
        let handle = PublisherHandle::default();
        handle.bind(publisher, view);
        let children = vec![nested(&system, "network", "node", vec![spec])];
        let root = RootSupervisor::start(&system, "node", children).await.unwrap();
        Self { network, store, status_cell, handle, from: "test".into(), root }
    }

    async fn confirm(&self, id: &ObjectId) -> bool {
        self.handle.confirm(&self.from, RequestContext::default(), id).await
    }
}

#[tokio::test(start_paused = true)]
async fn change_reaches_holders_within_five_seconds() {
    let harness = Harness::start(true).await;
    let (short, long) = (id("short"), id("a-long-value"));
    for id in [&short, &long] {
        harness.handle.changed(&harness.from, id);
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    let copies = harness.network.copies(&short);
    assert_eq!(copies.len(), 5);
    assert!(copies.iter().all(|copy| matches!(copy, PublishedValue::Whole(of) if of.id == short)));
    assert_eq!(harness.network.copies(&long), vec![PublishedValue::Pointer { len_bytes: 12 }; 5]);
    assert_eq!(harness.status_cell.stats.read().published, 2);
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn confirm_needs_four_holders_unless_standalone() {
    let harness = Harness::start(true).await;
    let a = id("a");
    let holders = harness.network.holders_of(&a);
    harness.network.silent.lock().extend(&holders[..2]);
    assert!(!harness.confirm(&a).await);
    harness.network.silent.lock().remove(&holders[0]);
    assert!(harness.confirm(&a).await);
    harness.root.stop().await;
    let standalone = Harness::start(false).await;
    assert!(standalone.confirm(&a).await);
    standalone.handle.changed(&standalone.from, &a);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(standalone.network.copies(&a).is_empty());
    standalone.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn holder_hands_off_when_another_holder_leaves() {
    let harness = Harness::start(true).await;
    let held = (0..).map(|n| id(&format!("o{n}")));
    let mut held = held.filter(|id| harness.network.holders_of(id)[0] == node(1));
    let (object_id, gone) = (held.next().unwrap(), harness.network.nodes.clone());
    // Store the record of one of the group's own objects, as any other holder would.
    assert!(harness.confirm(&object_id).await);
    let page = harness.network.records.lock()[&(node(1), object_id.clone())].clone();
    let request = HolderRequest::Handoff { claims: page.claims, record: page.record };
    let job = nomad_ports::holders::HolderJob {
        request,
        implied: Vec::new(),
        done: Box::new(|response| assert_eq!(response, Ok(HolderResponse::Done))),
    };
    harness.store.submit(StoreJob::Holder(job));
    tokio::time::sleep(Duration::from_secs(15)).await;
    let last = harness.network.holders_of(&object_id)[4];
    let left: Vec<_> = gone.into_iter().filter(|node| *node != last).collect();
    let new_holder = holders_among(&object_id, left.iter().copied())[4];
    assert!(!harness.network.records.lock().contains_key(&(new_holder, object_id.clone())));
    harness.network.known_peers.send_replace(Arc::new(KnownPeers::new(node(1), left)));
    tokio::time::sleep(Duration::from_secs(5)).await;
    let page = harness.network.records.lock().get(&(new_holder, object_id)).cloned();
    assert!(page.is_some_and(|page| page.record.is_some()));
    harness.root.stop().await;
}
