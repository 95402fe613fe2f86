//! Test fixture: a group in one process. Each member runs `ledger`, `repair_sweeper` and
//! `replica_reader` over in-memory links. Rounds are faked: one takes the highest ballot that it
//! finds and writes it to every reachable replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};

use super::{
    group_view::{GroupView, ViewCell},
    handles::shared_state::RepairStatusCell,
    ledger::{self, LedgerActor, LedgerStatusCell},
    messages::{
        ledger::LedgerMsg, repair_sweeper::RepairSweeperMsg, replica_reader::ReplicaReaderMsg,
    },
    repair_sweeper::{self, RepairSweeper},
    replica_reader::{ListingRpcHandler, ReplicaReader},
    rpc::handler::RpcHandler,
};
use nomad_core::{
    group::{
        table::{Configuration, MemberEntry, TableCommand},
        view::{Founder, Liveness, LivenessObservation, View},
    },
    home::{GroupName, holder_message::HomeClaim},
    model::{
        change::{Change, Condition, Content, WriteDecision},
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::{Expiry, MonotonicUs, UnixMs, UnixSecs},
        trace::TraceContext,
    },
    register::{Ballot, Register, RegisterOp, RegisterOutcome, Tombstone, Value, replicas},
    repair::RepairOptions,
    transaction::{Intent, Priority, TransactionId},
    world::Position,
};
use nomad_doubles::{MemoryLinks, MemoryNetwork};
use nomad_ports::{
    ObjectStore, PeerTransport as _, RegisterClient,
    object_store::{RegisterJob, ShardWrites, StoreJob},
    peer_transport::Service,
};
use nomad_runtime::{
    ActorSystem, Address, RequestContext,
    supervisor::RootSupervisor,
    testing::{start_tree, test_system},
    worker,
};
use nomad_storage::MemoryStore;

pub const CLEANUP: Duration = Duration::from_secs(60);

pub fn repair_options() -> RepairOptions {
    repair_sweeper::options(Duration::from_secs(600), CLEANUP)
}

/// Fake rounds over the members' stores.
#[derive(Default)]
pub struct FakeRegisters {
    members: Mutex<BTreeMap<NodeId, Arc<MemoryStore>>>,
    counter: Mutex<u64>,
    /// Members that no round reaches.
    pub unreachable: Mutex<BTreeSet<NodeId>>,
    /// Each member's watermark. A member without an entry reports none.
    pub watermarks: Mutex<BTreeMap<NodeId, Version>>,
    /// The rounds that were run, except reads.
    pub rounds: Mutex<Vec<(ObjectId, RegisterOp)>>,
    /// The `resume_transfers` calls, by member and object.
    pub released: Mutex<Vec<(NodeId, ObjectId)>>,
}

impl FakeRegisters {
    /// Returns the next version and ballot.
    fn next(&self) -> (Version, Ballot) {
        let mut counter = self.counter.lock().unwrap();
        *counter += 1;
        (Version { time: *counter, node: 1 }, Ballot { epoch: 1, counter: *counter, node: 1 })
    }

    fn stores(&self) -> BTreeMap<NodeId, Arc<MemoryStore>> {
        self.members.lock().unwrap().clone()
    }

    /// Persists a register at the given members.
    fn persist(&self, at: &[NodeId], id: &ObjectId, register: Option<&Register>) {
        let stores = self.stores();
        for store in at.iter().filter_map(|node| stores.get(node)) {
            persist(store, id, register.cloned());
        }
    }

    fn round(&self, now: UnixMs, id: &ObjectId, operation: RegisterOp) -> RegisterOutcome {
        let stores = self.stores();
        let members: BTreeSet<_> = stores.keys().copied().collect();
        let replica_set = replicas(id, &members, 3);
        let unreachable = self.unreachable.lock().unwrap().clone();
        let up: Vec<_> =
            replica_set.iter().filter(|node| !unreachable.contains(node)).copied().collect();
        if operation != RegisterOp::Read {
            self.rounds.lock().unwrap().push((id.clone(), operation.clone()));
        }
        if up.len() <= replica_set.len() / 2 {
            return RegisterOutcome::NoQuorum {
                responded: up.len() as u32,
                needed: replica_set.len() as u32 / 2 + 1,
            };
        }
        let found = up.iter().filter_map(|node| stores[node].register(id).unwrap());
        let found = found.filter(|register| !register.value.is_damaged());
        let Some(mut register) = found.max_by_key(|register| register.accepted) else {
            return if operation == RegisterOp::Read {
                RegisterOutcome::Read(None)
            } else {
                RegisterOutcome::Done
            };
        };
        match operation {
            RegisterOp::Read => return RegisterOutcome::Read(register.value.live(now).cloned()),
            RegisterOp::Repair => {}
            RegisterOp::Expire if register.value.live(now).is_none() => {
                let (version, _) = self.next();
                register.value = Value::Tombstone(Tombstone { version });
            }
            RegisterOp::PurgeTombstone(version) if register.value.version() == Some(version) => {
                if up.len() < replica_set.len() {
                    return RegisterOutcome::Busy;
                }
                self.persist(&up, id, None);
                return RegisterOutcome::Done;
            }
            _ => return RegisterOutcome::Done,
        }
        register.accepted = self.next().1;
        self.persist(&up, id, Some(&register));
        RegisterOutcome::Done
    }
}

/// Stores the registers of a transaction that creates `a`, its primary, and `b`, at the position
/// (1, 1).
pub fn persist_transaction(store: &MemoryStore, is_committed: bool) -> [ObjectId; 2] {
    let ids = ["a", "b"].map(|id| ObjectId::parse(id).unwrap());
    let lock = Version { time: 9, node: 1 };
    let transaction = TransactionId { primary: ids[0].clone(), lock, group: "g".into() };
    for id in &ids {
        let spot = Some(Spot::of(Position { x: 1.0, y: 1.0 }));
        let content = Content { spot, ..Content::of("v".into()) };
        let put = Change::Write { content, condition: Condition::Any };
        let WriteDecision::Store { object, .. } = put.apply(id, None, UnixSecs(1), lock) else {
            panic!()
        };
        let value = Value::Tombstone(Tombstone { version: Version { time: 1, node: 0 } });
        let mut register = Register {
            accepted: Ballot { epoch: 1, counter: 1, node: 1 },
            value,
            ..Register::default()
        };
        register.lineage.set_intent(Some(Intent {
            transaction: transaction.clone(),
            lock,
            priority: Priority { started_at: UnixMs(0), tiebreak: 0 },
            next: Some(Value::Live(object)),
            committed: (is_committed && *id == ids[0]).then(|| vec![(ids[1].clone(), lock)]),
        }));
        persist(store, id, Some(register));
    }
    ids
}

pub fn persist(store: &MemoryStore, id: &ObjectId, register: Option<Register>) {
    let commit = ShardWrites::of(id.clone(), register);
    store.submit(StoreJob::Registers(RegisterJob::single(commit, Box::new(Result::unwrap))));
}

struct FakeRegisterClient {
    node: NodeId,
    system: ActorSystem,
    registers: Arc<FakeRegisters>,
}

impl RegisterClient for FakeRegisterClient {
    fn run(
        &self,
        id: ObjectId,
        operation: RegisterOp,
        _: TraceContext,
        _: MonotonicUs,
    ) -> BoxFuture<'static, RegisterOutcome> {
        let (registers, now) = (Arc::clone(&self.registers), self.system.clock.wall());
        async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            registers.round(now, &id, operation)
        }
        .boxed()
    }

    fn watermark(&self) -> BoxFuture<'static, Option<Version>> {
        let watermark = self.registers.watermarks.lock().unwrap().get(&self.node).copied();
        futures::future::ready(watermark).boxed()
    }

    fn transfer(
        &self,
        _: ObjectId,
        _: GroupName,
        _: TraceContext,
        _: MonotonicUs,
    ) -> BoxFuture<'static, bool> {
        futures::future::ready(false).boxed()
    }

    fn resume_transfers(&self, ids: Vec<ObjectId>) {
        self.registers.released.lock().unwrap().extend(ids.into_iter().map(|id| (self.node, id)));
    }

    fn check_fork(&self, _: ObjectId, _: HomeClaim) {}
}

pub struct TestMember {
    pub node: NodeId,
    pub system: ActorSystem,
    pub store: Arc<MemoryStore>,
    pub view: GroupView,
    #[allow(dead_code, reason = "the tests of the `service` crate read through it")]
    pub links: Arc<MemoryLinks>,
    pub ledger: Address<LedgerMsg>,
    pub ledger_status_cell: Arc<LedgerStatusCell>,
    pub sweeper: Address<RepairSweeperMsg>,
    pub repair_status_cell: Arc<RepairStatusCell>,
    pub reader: Address<ReplicaReaderMsg>,
    root: RootSupervisor,
}

impl TestMember {
    /// Returns a request context with a deadline in `ms` milliseconds.
    pub fn context(&self, ms: u64) -> RequestContext {
        let deadline = Some(self.system.clock.monotonic().plus_us(ms * 1000));
        RequestContext { trace: self.system.recorder.new_trace(), deadline }
    }
}

pub struct TestGroup {
    pub network: MemoryNetwork,
    pub registers: Arc<FakeRegisters>,
    pub members: Vec<TestMember>,
    pub from: Arc<str>,
}

pub fn node(key: u8) -> NodeId {
    Founder::example(key).this.node
}

impl TestGroup {
    /// Starts members with the keys 1 to `count`. The first `voters` of them vote, and the first
    /// leads.
    pub async fn start(count: u8, voters: u8) -> Self {
        let (network, registers) = (MemoryNetwork::new(), Arc::new(FakeRegisters::default()));
        let mut members = Vec::new();
        for key in 1..=count {
            members.push(member(&network, &registers, key, count, voters).await);
        }
        for member in &members {
            registers.members.lock().unwrap().insert(member.node, member.store.clone());
            registers.watermarks.lock().unwrap().insert(member.node, Version::default());
        }
        Self { network, registers, members, from: "test".into() }
    }

    pub fn member(&self, key: u8) -> &TestMember {
        &self.members[usize::from(key) - 1]
    }

    /// Applies a change to every member's view.
    pub fn change_views(&self, change: impl Fn(&mut View)) {
        for member in &self.members {
            let mut view = View::clone(&member.view.load());
            change(&mut view);
            member.view.publish(view);
        }
    }

    /// Sets a member's liveness in the views of all others.
    pub fn set_liveness(&self, key: u8, liveness: Liveness) {
        self.change_views(|view| {
            if view.this.node != node(key) {
                let seen = LivenessObservation { liveness, last_seen: None, is_linked: false };
                view.observations.insert(node(key), seen);
            }
        });
    }

    /// Returns an object's replica set.
    pub fn replicas(&self, id: &str) -> Vec<NodeId> {
        let members = self.members.iter().map(|member| member.node).collect();
        replicas(&ObjectId::parse(id).unwrap(), &members, 3)
    }

    /// Writes an object to the given replicas only.
    pub fn write_at(&self, at: &[NodeId], id: &str, expires_at: Option<UnixSecs>) -> Version {
        let id = ObjectId::parse(id).unwrap();
        let (version, accepted) = self.registers.next();
        let object = Object {
            expires_at: expires_at.map(Expiry::from),
            ..Object::plain(id.clone(), Bytes::from_static(&[b'x'; 100]), version, UnixSecs(1))
        };
        let register = Register {
            promised: accepted,
            accepted,
            value: Value::Live(object.with_checksum()),
            ..Register::default()
        };
        self.registers.persist(at, &id, Some(&register));
        version
    }

    /// Writes an object to all its replicas.
    pub fn write(&self, id: &str, expires_at: Option<UnixSecs>) -> Version {
        self.write_at(&self.replicas(id), id, expires_at)
    }

    pub async fn stop(self) {
        for member in self.members {
            member.root.stop().await;
        }
    }
}

/// Returns one member's view of the group.
pub fn member_view(key: u8, count: u8, voters: u8) -> View {
    let founder = Founder { capacity: 64, ..Founder::example(1) };
    let mut view = View::founded("group-x".into(), &founder);
    let table = Arc::make_mut(view.table.as_mut().unwrap());
    let entry =
        |key| MemberEntry { member: Founder::example(key).this, incarnation: 1, permanent: false };
    let add: Vec<_> = (2..=count).map(entry).collect();
    if !add.is_empty() {
        table.apply(&TableCommand::Change { add, remove: Vec::new() });
        let (node, epoch) = (table.super_peer, table.epoch());
        table.apply(&TableCommand::Acknowledge { node, epoch });
    }
    assert!(!Configuration::is_joint(table.configuration()));
    view.this = Founder::example(key).this;
    view.voters = (1..=voters).map(node).collect();
    let alive =
        LivenessObservation { liveness: Liveness::Alive, last_seen: None, is_linked: false };
    view.observations = (1..=count).filter(|n| *n != key).map(|n| (node(n), alive)).collect();
    view
}

async fn member(
    network: &MemoryNetwork,
    registers: &Arc<FakeRegisters>,
    key: u8,
    count: u8,
    voters: u8,
) -> TestMember {
    let system = test_system();
    let node = node(key);
    let (links, _) = network.join(node, &Founder::example(key).this.peer);
    let others =
        (1..=count).filter(|other| *other != key).map(|other| Founder::example(other).this);
    links.maintain(others.map(|member| (member.node, member.peer)).collect());
    let store = Arc::new(MemoryStore::new(Arc::clone(&system.clock)));
    let view = ViewCell::new(member_view(key, count, voters));
    let ledger_status_cell = Arc::new(LedgerStatusCell::default());
    let args = ledger::LedgerArgs {
        store: store.clone(),
        transport: links.clone(),
        view: Arc::clone(&view),
        catalog: Default::default(),
        count_interval: CLEANUP,
        status_cell: Arc::clone(&ledger_status_cell),
    };
    let (ledger, ledger_spec) = worker::<LedgerActor>(&system, "ledger", "storage", args);
    let repair_status_cell = Arc::new(RepairStatusCell::default());
    let args = repair_sweeper::RepairSweeperArgs {
        catalog: Default::default(),
        store: store.clone(),
        transport: links.clone(),
        view: Arc::clone(&view),
        registers: Arc::new(FakeRegisterClient {
            node,
            system: system.clone(),
            registers: Arc::clone(registers),
        }),
        options: repair_options(),
        status_cell: Arc::clone(&repair_status_cell),
    };
    let (sweeper, sweeper_spec) =
        worker::<RepairSweeper>(&system, "repair_sweeper", "storage", args);
    links.serve(Service::Ledger, Arc::new(RpcHandler::new(system.clone(), ledger.clone())));
    links.serve(Service::Repair, Arc::new(RpcHandler::new(system.clone(), sweeper.clone())));
    let args = store.clone();
    let (reader, reader_spec) = worker::<ReplicaReader>(&system, "replica_reader", "storage", args);
    let handler = ListingRpcHandler::new(
        system.clone(),
        (reader.clone(), Address::new(&system, "outbox", "storage")),
        Arc::clone(&view),
        (store.clone(), Arc::default()),
    );
    links.serve(Service::Listing, Arc::new(handler));
    let children = vec![ledger_spec, sweeper_spec, reader_spec];
    let root = start_tree(&system, "storage", children).await;
    TestMember {
        node,
        system,
        store,
        view,
        links,
        ledger,
        ledger_status_cell,
        sweeper,
        repair_status_cell,
        reader,
        root,
    }
}

/// Advances the paused clock.
pub async fn advance(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Waits until `condition` holds, and panics after `limit`.
pub async fn until(what: &str, limit: Duration, mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    if tokio::time::timeout(limit, wait).await.is_err() {
        panic!("{what}: not within {limit:?}");
    }
}
