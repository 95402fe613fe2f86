//! Tests of the outbox over the memory store and fake registers, with paused time.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use super::*;
use crate::test_tree::object;
use nomad_core::{
    model::change::{Change, Condition, Content, Written},
    outbox::FastWrite,
};
use nomad_ports::object_store::StoreHealth;
use nomad_runtime::{
    ActorSystem, Address, AskError,
    supervisor::RootSupervisor,
    testing::{start_tree, test_system, until_restarted},
    trace_recorder::TraceFilter,
    worker,
};
use nomad_storage::MemoryStore;

/// Registers whose merge outcomes the test controls.
#[derive(Default)]
struct FakeRegisters {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    held: BTreeMap<ObjectId, Value>,
    /// With `None`, merges stay in `waiting` until the test ends them.
    end: Option<MergeOutcome>,
    waiting: Vec<(ObjectId, Value, PendingMerge)>,
    begun: usize,
}

impl FakeRegisters {
    fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state.lock().unwrap())
    }

    fn version(&self, id: &ObjectId) -> Option<Version> {
        self.with(|state| state.held.get(id).and_then(Value::version))
    }
}

impl MergeSink for FakeRegisters {
    fn merge(
        &self,
        cx: RequestContext,
        id: ObjectId,
        value: Value,
        _: ReplacedWrites,
        ended: PendingMerge,
    ) -> BoxFuture<'static, ()> {
        assert!(cx.deadline.is_some());
        let end = self.with(|state| {
            state.begun += 1;
            let Some(end) = state.end.clone() else {
                state.waiting.push((id, value, ended));
                return None;
            };
            if end == MergeOutcome::Done {
                let held = state.held.entry(id).or_default();
                if value.version() > held.version() {
                    *held = value;
                }
            }
            Some((ended, end))
        });
        if let Some((ended, end)) = end {
            ended.end(end);
        }
        Box::pin(async {})
    }
}

struct Harness {
    system: ActorSystem,
    store: Arc<MemoryStore>,
    registers: Arc<FakeRegisters>,
    status_cell: Arc<OutboxStatusCell>,
    outbox: Address<OutboxMsg>,
    root: RootSupervisor,
    from: Arc<str>,
}

impl Harness {
    async fn start(end: Option<MergeOutcome>, limits: OutboxLimits) -> Self {
        let system = test_system();
        let store = Arc::new(MemoryStore::new(Arc::clone(&system.clock)));
        let registers = Arc::new(FakeRegisters::default());
        registers.with(|state| state.end = end);
        let status_cell = Arc::new(OutboxStatusCell::default());
        let args = OutboxArgs {
            catalog: Default::default(),
            hard_state: Arc::default(),
            order: Default::default(),
            store: store.clone(),
            merge_sink: registers.clone(),
            limits,
            node_tag: 7,
            status_cell: status_cell.clone(),
            active_merges: ActiveMerges::default(),
        };
        let (outbox, spec) = worker::<OutboxActor>(&system, "outbox", "storage", args);
        let root = start_tree(&system, "storage", vec![spec]).await;
        Self { system, store, registers, status_cell, outbox, root, from: "test".into() }
    }

    fn context(&self) -> RequestContext {
        let deadline = Some(self.system.clock.monotonic().plus_us(1_000_000));
        RequestContext { trace: self.system.recorder.new_trace(), deadline }
    }

    async fn change(&self, id: &str, change: Change) -> Result<PutResult, AskError> {
        let id = object(id);
        let make = |reply| {
            let write = Box::new(FastWrite { change, seen: Value::Absent, unreachable_home: None });
            OutboxMsg::Put { id, write, reply }
        };
        self.outbox.ask(&self.from, self.context(), make).await
    }

    async fn put(&self, id: &str) -> Result<PutResult, AskError> {
        self.change(id, write(id)).await
    }

    async fn watermark(&self) -> Version {
        let make = |reply| OutboxMsg::Watermark { reply };
        self.outbox.ask(&self.from, self.context(), make).await.unwrap().unwrap()
    }

    /// Waits until the outbox has exactly this many entries.
    async fn wait_for_entries(&self, entries: u64) {
        let held = async {
            while self.status_cell.read().entries != entries {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(600), held).await.expect("drains");
    }
}

fn write(value: &str) -> Change {
    let content = Content::of(value.to_owned().into());
    Change::Write { content, condition: Condition::Any }
}

fn version(response: Result<PutResult, AskError>) -> Version {
    match response {
        Ok(Ok(Ok(Applied { value: Some(Written::Stored { version, .. }), .. }))) => version,
        other => panic!("{other:?}"),
    }
}

const LIMITS: OutboxLimits = OutboxLimits { entries: 1_000, bytes: 1 << 20 };

#[tokio::test(start_paused = true)]
async fn fast_write_is_readable_until_merged() {
    let harness = Harness::start(None, LIMITS).await;
    let version = version(harness.put("a").await);
    let entry = harness.store.outbox_entry(&object("a")).unwrap().unwrap();
    assert_eq!(entry.version(), Some(version));
    assert_eq!(harness.status_cell.read().oldest, Some(version));
    let (id, value, pending_merge) = harness.registers.with(|state| state.waiting.pop()).unwrap();
    assert_eq!((id, value), (object("a"), entry));
    pending_merge.end(MergeOutcome::Done);
    harness.wait_for_entries(0).await;
    assert_eq!(harness.store.outbox_entry(&object("a")).unwrap(), None);
    assert_eq!(harness.status_cell.read().drained, 1);
    // The request's trace includes the write, its commit and its merge.
    let filter = TraceFilter { object: Some("a".into()), ..TraceFilter::default() };
    let records = harness.system.recorder.find(&filter, 10);
    let kinds: Vec<_> = records.iter().map(|record| record.kind).collect();
    for kind in ["Put", "Commit", "Stored", "Merged"] {
        assert!(kinds.contains(&kind), "{kinds:?}");
    }
    assert!(records.iter().all(|record| record.trace == records[0].trace), "{records:?}");
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn put_fails_on_full_outbox_or_store() {
    let harness =
        Harness::start(Some(MergeOutcome::NoQuorum), OutboxLimits { entries: 2, ..LIMITS }).await;
    version(harness.put("a").await);
    version(harness.put("b").await);
    let full = harness.put("c").await.unwrap().unwrap_err();
    assert!(full.to_string().contains("limits.outboxEntries allows 2"), "{full}");
    let reason = "the disk is full".to_owned();
    harness.store.set_health(StoreHealth::ReadOnly { reason });
    let refused = harness.put("a").await.unwrap().unwrap_err();
    assert!(matches!(refused, OutboxError::Store(StoreError::ReadOnly { .. })), "{refused}");
    harness.store.set_health(StoreHealth::Up);
    harness.registers.with(|state| state.end = Some(MergeOutcome::Done));
    harness.wait_for_entries(0).await;
    version(harness.put("c").await);
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_merge_backs_off_until_retry_now() {
    let harness = Harness::start(Some(MergeOutcome::NoQuorum), LIMITS).await;
    version(harness.put("a").await);
    tokio::time::sleep(Duration::from_secs(600)).await;
    let begun = harness.registers.with(|state| state.begun);
    // The backoff doubles from 100 ms to 30 s, with jitter down to half: 8 to 16 short delays, then
    // one retry every 15 to 30 s.
    assert!((25..=60).contains(&begun), "{begun}");
    harness.registers.with(|state| state.end = Some(MergeOutcome::Done));
    assert!(harness.outbox.tell(&harness.from, RequestContext::default(), OutboxMsg::RetryNow));
    let start = harness.system.clock.monotonic();
    harness.wait_for_entries(0).await;
    assert!(harness.system.clock.monotonic().since(start) < 10_000);
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn merge_is_retried_after_worker_is_killed() {
    let harness = Harness::start(None, LIMITS).await;
    version(harness.put("a").await);
    harness.registers.with(|state| state.waiting.clear());
    harness.registers.with(|state| state.end = Some(MergeOutcome::Done));
    harness.wait_for_entries(0).await;
    assert_eq!(harness.status_cell.read().retried, 1);
    harness.root.stop().await;
}

/// However it is killed, the outbox loses no acknowledged write and never merges an object twice
/// concurrently.
#[tokio::test(start_paused = true)]
async fn kill_under_load_loses_no_acknowledged_write() {
    let harness = Harness::start(Some(MergeOutcome::Done), LIMITS).await;
    let mut acknowledged = BTreeMap::new();
    let mut watermark = Version::default();
    for index in 0..200_u64 {
        if index % 50 == 25 {
            // Leave some merges in flight and some queued.
            harness.registers.with(|state| state.end = None);
            for waiting in 0..3 {
                let id = format!("w{waiting}");
                acknowledged.insert(object(&id), version(harness.put(&id).await));
            }
            assert!(harness.system.registry.kill("outbox"));
            until_restarted(&harness.system, "outbox", index / 50 + 1).await;
            harness.registers.with(|state| state.end = Some(MergeOutcome::Done));
        }
        let id = format!("k{}", index % 7);
        match harness.put(&id).await {
            Ok(Ok(Ok(Applied { value: Some(Written::Stored { version, .. }), .. }))) => {
                assert!(version > watermark);
                let last = acknowledged.insert(object(&id), version);
                assert!(last < Some(version));
            }
            Err(AskError::Gone { .. }) => {}
            other => panic!("{id}: {other:?}"),
        }
        if index % 10 == 0 {
            watermark = harness.watermark().await;
        }
        // Merges started by an earlier generation eventually end.
        let waiting = harness.registers.with(|state| std::mem::take(&mut state.waiting));
        for (id, value, pending_merge) in waiting {
            harness.registers.with(|state| state.held.insert(id, value));
            pending_merge.end(MergeOutcome::Done);
        }
    }
    harness.wait_for_entries(0).await;
    for (id, version) in acknowledged {
        assert!(harness.registers.version(&id) >= Some(version), "{id}");
    }
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn new_generation_waits_for_in_flight_merge() {
    let harness = Harness::start(None, LIMITS).await;
    let first = version(harness.put("a").await);
    assert!(harness.system.registry.kill("outbox"));
    until_restarted(&harness.system, "outbox", 1).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(harness.registers.with(|state| state.begun), 1);
    assert!(harness.watermark().await < first);
    let (.., pending_merge) = harness.registers.with(|state| state.waiting.pop()).unwrap();
    pending_merge.end(MergeOutcome::Done);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(harness.registers.with(|state| state.begun), 2);
    assert!(harness.watermark().await < first);
    harness.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn persisted_entries_are_merged_after_restart() {
    let harness = Harness::start(Some(MergeOutcome::NotReady), LIMITS).await;
    for index in 0..600 {
        version(harness.put(&format!("k{index}")).await);
    }
    // A new actor over the same store simulates a process restart.
    let registers = Arc::new(FakeRegisters::default());
    registers.with(|state| state.end = Some(MergeOutcome::Done));
    let args = OutboxArgs {
        catalog: Default::default(),
        hard_state: Arc::default(),
        order: Default::default(),
        store: harness.store.clone(),
        merge_sink: registers.clone(),
        limits: LIMITS,
        node_tag: 7,
        status_cell: Arc::default(),
        active_merges: ActiveMerges::default(),
    };
    harness.root.stop().await;
    let system = test_system();
    let status_cell = args.status_cell.clone();
    let (_, spec) = worker::<OutboxActor>(&system, "outbox", "storage", args);
    let root = start_tree(&system, "storage", vec![spec]).await;
    while status_cell.read().drained < 600 || status_cell.read().entries > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(registers.with(|state| state.held.len()), 600);
    assert_eq!(harness.store.stats().outbox_entries, 0);
    root.stop().await;
}
