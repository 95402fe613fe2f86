//! Tests of one worker over the memory store, with peers that never respond.

use std::time::Duration;

use super::*;
use crate::{
    group_view::ViewCell,
    handles::shard_router::ShardRouter,
    test_group::{advance, member_view, node},
    test_tree::object,
};
use nomad_core::{
    group::view::Founder,
    model::{
        change::{Change, Condition, Content},
        object::{ObjectId, Version},
    },
    register::{
        Ballot, Register, RegisterOp, RegisterOutcome, ShardState, Tombstone, Value, shard_of,
    },
};
use nomad_doubles::MemoryNetwork;
use nomad_ports::object_store::{RegisterJob, ShardWrites, StoreJob};
use nomad_runtime::{
    ActorSystem,
    supervisor::{ChildSpec, RootSupervisor},
    testing::{start_tree, test_system},
    worker,
};
use nomad_storage::MemoryStore;

const SECOND: Duration = Duration::from_secs(1);

struct Harness {
    system: ActorSystem,
    network: MemoryNetwork,
    worker: Address<ReplicaWriterMsg>,
    root: RootSupervisor,
    _links: Vec<Arc<dyn PeerTransport>>,
}

impl Harness {
    /// Starts the first of three members.
    async fn start(id: &ObjectId) -> Self {
        Self::start_after(id, |_, _| None).await
    }

    /// Like `start`. `before` seeds the store as an earlier process would have, and may return an
    /// outbox.
    async fn start_after(
        id: &ObjectId,
        before: impl FnOnce(&ActorSystem, &MemoryStore) -> Option<(Address<OutboxMsg>, ChildSpec)>,
    ) -> Self {
        let (system, network) = (test_system(), MemoryNetwork::new());
        let store = Arc::new(MemoryStore::new(Arc::clone(&system.clock)));
        let (outbox, other) = before(&system, &store).unzip();
        let all: Vec<_> = (1..=3).map(|key| Founder::example(key).this).collect();
        let links: Vec<_> = all
            .iter()
            .map(|this| {
                let (links, _) = network.join(this.node, &this.peer);
                let others = all.iter().filter(|other| other.node != this.node);
                links.maintain(others.map(|other| (other.node, other.peer.clone())).collect());
                links as Arc<dyn PeerTransport>
            })
            .collect();
        let args = ReplicaWriterArgs {
            catalog: Default::default(),
            feed: crate::handles::change_feed::ChangeFeed::new(
                Address::new(&system, "feed", "storage"),
                Default::default(),
            ),
            shards: vec![shard_of(id)],
            store,
            transport: Arc::clone(&links[0]),
            view: ViewCell::new(member_view(1, 3, 3)),
            boot_acks: tokio::sync::watch::channel(None).1,
            rescans: Arc::default(),
            hard_state: Arc::default(),
            outbox: outbox.unwrap_or_else(|| Address::new(&system, "outbox", "storage")),
            sweeper: Address::new(&system, "repair_sweeper", "storage"),
            membership: Address::new(&system, "membership", "group"),
            last_version_times: Default::default(),
            stats: Arc::default(),
        };
        let (worker, spec) =
            worker::<ReplicaWriter>(&system, "replica_writer-0", "storage", Arc::new(args));
        let children = other.into_iter().chain([spec]).collect();
        let root = start_tree(&system, "storage", children).await;
        Self { system, network, worker, root, _links: links }
    }

    /// Counts the messages sent to another member in the next ten seconds.
    async fn messages_sent(&self) -> u64 {
        self.network.take_sent(node(1), node(2));
        advance(10 * SECOND).await;
        self.network.take_sent(node(1), node(2)).messages
    }
}

/// An outbox that never replies.
struct SilentOutbox(Vec<OutboxMsg>);

impl Worker for SilentOutbox {
    type Msg = OutboxMsg;
    type Args = ();

    fn start((): &(), _: &ActorContext<'_, OutboxMsg>) -> Result<Self, String> {
        Ok(Self(Vec::new()))
    }

    fn handle(&mut self, _: &ActorContext<'_, OutboxMsg>, message: OutboxMsg) -> HandlerResult {
        self.0.push(message);
        Ok(Outcome::Done("queued"))
    }
}

/// Salvaging a former group's objects may take long. A request that arrives meanwhile still gets a
/// response within two seconds.
#[tokio::test(start_paused = true)]
async fn deferred_request_is_refused_by_deadline() {
    let id = object("a");
    let harness = Harness::start_after(&id, |system, store| {
        let configuration = member_view(1, 3, 3).group().unwrap().configuration().clone();
        let state = ShardState {
            group: "earlier".into(),
            incarnation: 1,
            configuration,
            counter_limit: 0,
            version_limit: 0,
            floor: Ballot::NONE,
            ceiling: Ballot::NONE,
        };
        let version = Version { time: 1, node: 1 };
        let accepted = Ballot { epoch: 1, counter: 1, node: 1 };
        let value = Value::Tombstone(Tombstone { version });
        let register = Register { promised: accepted, accepted, value, ..Register::default() };
        let commit = ShardWrites {
            state: Some(state.into()),
            ..ShardWrites::of(id.clone(), Some(register))
        };
        store.submit(StoreJob::Registers(RegisterJob::single(commit, Box::new(Result::unwrap))));
        Some(worker::<SilentOutbox>(system, "outbox", "storage", ()))
    });
    let harness = harness.await;
    let context = RequestContext { trace: harness.system.recorder.new_trace(), deadline: None };
    let router = vec![harness.worker.clone()];
    let router = ShardRouter::new(router, Arc::clone(&harness.system.clock));
    for _ in 0..3 {
        let start = harness.system.clock.monotonic();
        let ended = router.run(&Arc::from("test"), context, &id, RegisterOp::Read).await;
        assert_eq!(ended.unwrap(), RegisterOutcome::NotReady);
        assert!(harness.system.clock.monotonic().since(start) <= 2_000_000);
    }
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn round_stops_when_caller_is_gone() {
    let id = object("a");
    let harness = Harness::start(&id).await;
    let content = Content::of("x".into());
    let change = Change::Write { content, condition: Condition::Any };
    let round_deadline = harness.system.clock.monotonic().plus_us(60_000_000);
    let (worker, from) = (harness.worker.clone(), Arc::from("test"));
    let context = RequestContext {
        trace: harness.system.recorder.new_trace(),
        deadline: Some(round_deadline),
    };
    let asking = tokio::spawn(async move {
        let operation = RegisterOp::Change(change);
        let make = |reply| ReplicaWriterMsg::Begin { id, operation, round_deadline, reply };
        worker.ask(&from, context, make).await
    });
    assert!(harness.messages_sent().await > 5, "the round continues while its caller waits");
    asking.abort();
    advance(2 * SECOND).await;
    assert_eq!(harness.messages_sent().await, 0, "the round stops once its caller has gone");
    harness.root.stop().await;
}
