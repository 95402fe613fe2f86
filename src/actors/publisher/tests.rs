//! Tests of the publisher with fake holders and fake registers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use libp2p_identity::ed25519::{Keypair, SecretKey};
use parking_lot::Mutex;

use crate::{
    group_view::{GroupView, ViewCell},
    handles::publisher::PublisherHandle,
    shared::published_copies::read_copies,
};
use nomad_core::{
    group::{
        credentials::{GroupCredentials, certificate_payload},
        group_name,
        log_state::LogState,
        table::{GroupTable, MemberEntry},
        view::{Founder, View},
    },
    home::{
        GroupName, HomeEpoch, Ownership, OwnershipState,
        holder::LocationRecord,
        holder_message::{
            CopyOutcome, HOLDERS, HolderRequest, HolderResponse, HomeClaim, PublishedObject,
            PublishedValue, Signed, StatementError,
        },
    },
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::{MonotonicUs, UnixSecs},
        trace::TraceContext,
    },
    register::{Ballot, ChangeKind, Register, RegisterChange, RegisterOp, RegisterOutcome, Value},
};
use nomad_doubles::MemoryNetwork;
use nomad_ports::{
    Clock, ObjectStore as _,
    holders::{ClosestNodes, HolderJob, HolderTraffic},
};
use nomad_storage::MemoryStore;

use super::*;
use nomad_runtime::{
    ActorSystem,
    supervisor::RootSupervisor,
    testing::{start_tree, test_system},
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

const VERSION: Version = Version { time: 9 << 16, node: 1 };

/// An object whose value is its id.
fn object(id: &ObjectId) -> Object {
    let object =
        Object::plain(id.clone(), Bytes::from(id.as_str().to_owned()), VERSION, UnixSecs(1));
    object.with_checksum()
}

/// All nodes of the network, each with its own location records. Node 1 is the only member of the
/// publishing group.
struct FakeHolders {
    records: Mutex<BTreeMap<(NodeId, ObjectId), LocationRecord>>,
    silent: Mutex<BTreeSet<NodeId>>,
    /// Nodes without space for values.
    full: Mutex<BTreeSet<NodeId>>,
    /// The recipient of each batch.
    batches: Mutex<Vec<NodeId>>,
    /// The number of further lookups that do not end in time.
    guesses: AtomicUsize,
    known_peers: watch::Sender<Arc<KnownPeers>>,
    clock: Arc<dyn Clock>,
}

impl FakeHolders {
    fn holders_of(&self, id: &ObjectId) -> Vec<NodeId> {
        self.known_peers.borrow().outside(|other| *other == node(1)).holders(id)
    }

    /// Returns the published copies of an object at all nodes.
    fn copies(&self, id: &ObjectId) -> BTreeMap<NodeId, PublishedValue> {
        let records = self.records.lock();
        let copy = |location: &LocationRecord| Some(location.record.as_ref()?.payload.copy.clone());
        let records = records.iter().filter(|((_, of), _)| of == id);
        records.filter_map(|((node, _), location)| Some((*node, copy(location)?))).collect()
    }

    fn store(&self, node: NodeId, record: Signed<PublishedObject>) -> CopyOutcome {
        if record.payload.has_value() && self.full.lock().contains(&node) {
            return CopyOutcome::Full;
        }
        let mut records = self.records.lock();
        let location = records.entry((node, record.payload.id.clone())).or_default();
        let (outcome, next) = location.publish(self.clock.wall(), record);
        next.into_iter().for_each(|next| *location = next);
        outcome
    }
}

impl Holders for FakeHolders {
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, ClosestNodes> {
        let nodes = self.known_peers.borrow().by_distance(id, None);
        let is_guess = self.guesses.try_update(SeqCst, SeqCst, |it| it.checked_sub(1)).is_ok();
        std::future::ready(ClosestNodes { nodes, is_guess }).boxed()
    }

    fn ask(
        &self,
        node: NodeId,
        request: HolderRequest,
        _: Duration,
    ) -> BoxFuture<'static, Result<HolderResponse, String>> {
        let result = match request {
            _ if self.silent.lock().contains(&node) => Err("no response".to_owned()),
            HolderRequest::Publish(batch) => {
                self.batches.lock().push(node);
                let records = batch.open().unwrap().into_iter();
                Ok(HolderResponse::Stored(records.map(|record| self.store(node, record)).collect()))
            }
            HolderRequest::Lookup { id, with_value } => {
                let location = self.records.lock().get(&(node, id)).cloned().unwrap_or_default();
                Ok(location.into_response(self.clock.wall(), with_value, None))
            }
            other => panic!("{other:?}"),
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
#[derive(Default)]
struct FakeRegisters {
    quorum_reads: Mutex<Vec<ObjectId>>,
    forks: Mutex<Vec<(ObjectId, HomeClaim)>>,
    /// Runs during the next read.
    meanwhile: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl RegisterClient for FakeRegisters {
    fn run(
        &self,
        id: ObjectId,
        _: RegisterOp,
        _: TraceContext,
        _: MonotonicUs,
    ) -> BoxFuture<'static, RegisterOutcome> {
        let value = Value::Live(object(&id));
        self.quorum_reads.lock().push(id);
        self.meanwhile.lock().take().into_iter().for_each(|run| run());
        let ownership = Ownership::implicit(&value);
        let state = OwnershipState { value, ownership, ..OwnershipState::default() };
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

    fn resume_transfers(&self, _: Vec<ObjectId>) {}

    fn check_fork(&self, id: ObjectId, with: HomeClaim) {
        self.forks.lock().push((id, with));
    }
}

struct Harness {
    network: Arc<FakeHolders>,
    registers: Arc<FakeRegisters>,
    store: Arc<MemoryStore>,
    status_cell: Arc<PublisherStatus>,
    handle: PublisherHandle,
    view: GroupView,
    from: Arc<str>,
    root: RootSupervisor,
}

impl Harness {
    fn changed(&self, id: &ObjectId, committed: Option<Version>) {
        let unknown = RegisterChange::unknown(id.clone(), ChangeKind::Write);
        self.handle.round_ended(&self.from, &RegisterChange { committed, ..unknown });
    }

    async fn start(is_federated: bool) -> Self {
        let system: ActorSystem = test_system();
        let registers = Arc::<FakeRegisters>::default();
        let network = Arc::new(FakeHolders {
            known_peers: watch::Sender::new(Arc::new(KnownPeers::new(node(1), (1..=8).map(node)))),
            full: Mutex::default(),
            batches: Mutex::default(),
            guesses: AtomicUsize::new(0),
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
            transport: MemoryNetwork::new().join(node(1), &founder.this.peer).0,
            registers: registers.clone(),
            own: LocalGroup { view: Arc::clone(&view), log: watch::channel(log).1 },
            mode: OverlayMode::Full,
            defers_reports: false,
            inline_bytes: 10,
            bandwidth: 1 << 20,
            status: Arc::clone(&status_cell),
            tables: crate::handles::network::TableStore::new(
                None,
                Default::default(),
                Box::new(|_| Ok(())),
            ),
        };
        let (publisher, spec) = worker::<PublisherActor>(&system, "publisher", "network", args);
        let handle = PublisherHandle::new(publisher, Arc::clone(&view));
        let root = start_tree(&system, "network", vec![spec]).await;
        Self { network, registers, store, status_cell, handle, view, from: "test".into(), root }
    }

    async fn confirm(&self, id: &ObjectId) -> bool {
        self.handle.confirm(&self.from, RequestContext::default(), id).await
    }

    /// Gives this node a replica of an object.
    fn replicate(&self, id: &ObjectId) {
        let ballot = Ballot { epoch: 1, counter: 1, node: 1 };
        let value = Value::Live(object(id));
        let register =
            Register { promised: ballot, accepted: ballot, value, ..Register::default() };
        crate::test_group::persist(&self.store, id, Some(register));
    }
}

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn publication_to_guessed_holders_is_repeated() {
    let harness = Harness::start(true).await;
    harness.network.guesses.store(2, SeqCst);
    harness.changed(&id("o"), None);
    pass(20).await;
    assert_eq!(harness.network.batches.lock().len(), 3 * HOLDERS);
    let stats = harness.status_cell.stats.read();
    assert_eq!((stats.failed, stats.published, stats.waiting), (2, 1, 0));
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn changes_reach_their_holders_in_one_batch_each() {
    let harness = Harness::start(true).await;
    let ids: Vec<_> = (0..100).map(|n| id(&format!("o{n}"))).collect();
    ids.iter().for_each(|id| harness.changed(id, None));
    pass(1).await;
    for id in &ids {
        let holders = harness.network.holders_of(id).into_iter();
        let expected = holders.map(|node| (node, PublishedValue::Whole(object(id))));
        assert_eq!(harness.network.copies(id), expected.collect());
    }
    assert_eq!(harness.network.batches.lock().len(), 7);
    assert_eq!(harness.status_cell.stats.read().published, 100);
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_committed_local_version_skips_the_quorum_read() {
    let harness = Harness::start(true).await;
    pass(1).await;
    let [current, lagging, unknown] = ["current", "lagging", "unknown"].map(id);
    let newer = Version { time: 10 << 16, node: 1 };
    for (id, committed) in [(&current, Some(VERSION)), (&lagging, Some(newer)), (&unknown, None)] {
        harness.replicate(id);
        harness.changed(id, committed);
    }
    pass(1).await;
    assert_eq!(harness.network.copies(&current).len(), HOLDERS);
    assert_eq!(*harness.registers.quorum_reads.lock(), [lagging, unknown]);
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_value_is_published_whole_and_full_holder_gets_a_pointer() {
    let harness = Harness::start(true).await;
    let long = id("a-long-value");
    let holders = harness.network.holders_of(&long);
    harness.network.full.lock().extend(&holders[1..]);
    harness.changed(&long, None);
    pass(1).await;
    assert_eq!(
        harness.network.copies(&long)[&holders[1]],
        PublishedValue::Pointer { len_bytes: 12 }
    );
    assert_eq!(harness.status_cell.stats.read().waiting, 0);
    let copies = read_copies(&*harness.network, &long, Vec::new(), harness.network.clock.wall())
        .await
        .unwrap();
    assert!(copies.iter().map(|record| &record.copy).eq([&PublishedValue::Whole(object(&long))]));
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn confirm_needs_two_holders_unless_standalone_or_copies_have_expired() {
    let harness = Harness::start(true).await;
    let a = id("a");
    let holders = harness.network.holders_of(&a);
    harness.network.silent.lock().extend(&holders[..2]);
    assert!(!harness.confirm(&a).await);
    harness.network.silent.lock().remove(&holders[0]);
    harness.network.full.lock().extend(&holders);
    assert!(harness.confirm(&a).await);
    harness.network.silent.lock().extend(&holders);
    // Its version is decades old.
    harness.replicate(&a);
    assert!(harness.confirm(&a).await);
    harness.root.stop().await;
    let standalone = Harness::start(false).await;
    assert!(standalone.confirm(&a).await);
    standalone.changed(&a, None);
    pass(60).await;
    assert!(standalone.network.copies(&a).is_empty());
    standalone.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_the_new_holder_gets_a_handoff() {
    let harness = Harness::start(true).await;
    let a = id("a");
    pass(1).await;
    harness.replicate(&a);
    harness.changed(&a, None);
    pass(1).await;
    let gone = harness.network.holders_of(&a)[0];
    let left = (1..=8).map(node).filter(|node| *node != gone);
    harness.network.batches.lock().clear();
    harness.network.known_peers.send_replace(Arc::new(KnownPeers::new(node(1), left)));
    pass(5).await;
    assert_eq!(*harness.network.batches.lock(), harness.network.holders_of(&a)[HOLDERS - 1..]);
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rival_copy_at_a_holder_or_on_this_node_starts_a_fork_check() {
    let harness = Harness::start(true).await;
    let [remote, local] = ["remote", "local"].map(id);
    let public = key(102).public().to_bytes();
    let signature = key(2).sign(&certificate_payload(&group_name(&node(2), 1), &public));
    let other = GroupCredentials { founder: node(2), incarnation: 1, secret: [102; 32], signature };
    let claim = HomeClaim { epoch: HomeEpoch::FIRST, group: other.group().into() };
    let rival = |id: &ObjectId| {
        let (copy, at) = (PublishedValue::Tombstone, harness.network.clock.wall());
        let record = PublishedObject {
            tracking: Default::default(),
            id: id.clone(),
            claim: claim.clone(),
            version: VERSION,
            copy,
            at,
        };
        Signed::new(record, &other).unwrap()
    };
    harness.network.store(harness.network.holders_of(&remote)[0], rival(&remote));
    let job = HolderJob { records: vec![rival(&local)], done: Box::new(drop) };
    harness.store.submit(StoreJob::Holder(job));
    [&remote, &local].into_iter().for_each(|id| harness.changed(id, None));
    pass(1).await;
    assert_eq!(*harness.registers.forks.lock(), [(local, claim.clone()), (remote, claim)]);
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn object_that_is_read_in_the_next_group_is_not_signed_by_the_former_one() {
    let harness = Harness::start(true).await;
    let view = Arc::clone(&harness.view);
    let join_next_group = move || {
        let mut next = View::clone(&view.load());
        Arc::make_mut(next.table.as_mut().unwrap()).name = "group-next".into();
        view.publish(next);
    };
    *harness.registers.meanwhile.lock() = Some(Box::new(join_next_group));
    harness.changed(&id("a"), None);
    pass(20).await;
    assert_eq!(*harness.registers.quorum_reads.lock(), [id("a")]);
    assert!(harness.network.copies(&id("a")).is_empty());
    harness.root.stop().await;
}
