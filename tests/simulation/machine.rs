//! A simulated machine, and the node that runs on it.

use std::{
    io,
    net::IpAddr,
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    Random, links,
    network::{HostId, Network, ProcessId},
    runtime::spawn_on,
    swarm::ModelFactory,
};
use nomad_config::Config;
use nomad_core::{
    boot::BootMarker,
    group::{control::ControlRequest, table::GroupTable},
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    network::table::NetworkTable,
    read::listing::ListingQuery,
    register::state::intent::Intent,
    trigger::Tracking,
};
use nomad_network::link::Frames;
use nomad_node::{
    Node, StartOptions,
    ports::{AcquiredMarker, BootMarkers, LockedMarker, NodePorts, Sequences, SimulatedNetwork},
};
use nomad_ports::{Clock, LinkDialer, ObjectStore as _, swarm::SwarmFactory};
use nomad_service::{Frontend, ServiceCall};
use nomad_storage::{MemoryDisk, MemoryStore, StoreOpenError};

/// The wall time at the start of a run.
pub const START_TIME: UnixMs = UnixMs(1_800_000_000_000);
/// A machine's wall clock is up to this far ahead.
const CLOCK_OFFSET_MAX_MS: usize = 200;

pub struct Machine {
    pub host: HostId,
    pub config: Config,
    is_permanent: bool,
    network: Network,
    random: Random,
    clock_offset_ms: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    files: MemoryDisk,
    log: MemoryDisk,
    store: MemoryDisk,
    /// The boot marker that the last process left. A power cut removes it.
    marker: Option<BootMarker>,
    id: Option<NodeId>,
    /// Replaces that of the configuration.
    zone: Option<String>,
    has_exact_clock: bool,
    process: Option<Process>,
}

struct Process {
    node: Arc<Node>,
    store: Weak<MemoryStore>,
    marker: MemoryMarker,
    killed: CancellationToken,
}

impl Machine {
    pub(crate) fn new(
        network: Network,
        random: Random,
        config: Config,
        is_permanent: bool,
    ) -> Self {
        let (host, clock_offset_ms) =
            (network.add_host(), random.below(CLOCK_OFFSET_MAX_MS) as u64);
        Self {
            host,
            config,
            is_permanent,
            network,
            random,
            clock_offset_ms,
            state: Mutex::default(),
        }
    }

    /// Returns a metric's value; 0 if the node does not run.
    pub fn metric(&self, name: &str) -> f64 {
        let Some(text) = self.read(|node| node.backend().metrics.encode()) else { return 0.0 };
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap().parse().unwrap()
    }

    /// Starts the node, unless it runs.
    pub async fn start(&self) {
        if self.is_running() {
            return;
        }
        let process = self.network.start_process(self.host);
        let marker = MemoryMarker { left: self.state.lock().marker, sequences: Arc::default() };
        let store = Arc::<Mutex<Weak<MemoryStore>>>::default();
        let mut options = StartOptions {
            permanent: self.is_permanent,
            clock: Arc::new(MachineClock::new(self)),
            ..StartOptions::new(self.config.clone())
        };
        let node = &mut options.config.node;
        node.zone = self.state.lock().zone.clone().or(node.zone.take());
        let (network, ports) = (self.network.clone(), self.ports(process, &marker, &store));
        let started = spawn_on(self.host, async move {
            let node = Node::start_with(options, ports).await.unwrap();
            tokio::spawn(links::serve(network, process, Arc::clone(node.links())));
            node
        });
        let (node, killed) = (Arc::new(started.await.unwrap()), CancellationToken::new());
        let mut state = self.state.lock();
        (state.id, state.store) = (node.addresses().node_id.parse().ok(), MemoryDisk::default());
        state.process = Some(Process { node, store: store.lock().clone(), marker, killed });
    }

    fn ports(
        &self,
        process: ProcessId,
        marker: &MemoryMarker,
        store: &Arc<Mutex<Weak<MemoryStore>>>,
    ) -> NodePorts {
        let state = self.state.lock();
        let (disk, store) = (state.store.clone(), Arc::clone(store));
        let (network, random) = (self.network.clone(), self.random.clone());
        NodePorts {
            entropy: Arc::new(self.random.clone()),
            files: Arc::new(state.files.clone()),
            boot_markers: Arc::new(marker.clone()),
            open_store: Box::new(move |options| {
                let opened = MemoryStore::open(options, &disk);
                let opened =
                    opened.map_err(|error| StoreOpenError::from_read(Path::new(""), &error))?;
                *store.lock() = Arc::downgrade(&opened);
                Ok(opened)
            }),
            log_disk: Some(state.log.clone()),
            files_max: 65_536,
            network: Some(Box::new(Interface { network, process, random })),
        }
    }

    /// Sets `node.zone` for the next start.
    pub fn set_zone(&self, zone: &str) {
        self.state.lock().zone = Some(zone.to_owned());
    }

    /// Gives the machine the run's wall time, without an offset, from the next start.
    pub fn synchronize_clock(&self) {
        self.state.lock().has_exact_clock = true;
    }

    /// Kills the node's process, as SIGKILL does.
    pub fn kill(&self) {
        self.end_process(true);
    }

    /// Cuts the power. Peers get no reset, and the boot marker is lost.
    pub fn power_off(&self) {
        self.end_process(false);
    }

    /// Detaches the node from the network and the disk, so that nothing it still does has an effect,
    /// and then stops it to free its memory.
    fn end_process(&self, is_powered: bool) {
        self.network.kill(self.host, is_powered);
        let mut state = self.state.lock();
        if let Some(Process { mut node, store, marker, killed }) = state.process.take() {
            (state.files, state.log) = (state.files.image(), state.log.image());
            (state.store, state.marker) = (store.upgrade().unwrap().image(), marker.current());
            killed.cancel();
            spawn_on(HostId(u32::MAX), async move {
                loop {
                    match Arc::try_unwrap(node) {
                        Ok(node) => return node.stop().await,
                        Err(shared) => node = shared,
                    }
                    sleep(Duration::from_millis(1)).await;
                }
            });
        }
        state.marker.take_if(|_| !is_powered);
    }

    /// Cuts the power for good.
    pub fn destroy(&self) {
        self.power_off();
        let mut state = self.state.lock();
        *state = State { id: state.id, ..State::default() };
    }

    pub fn is_running(&self) -> bool {
        self.state.lock().process.is_some()
    }

    /// Returns the node's id, once it has started.
    pub fn id(&self) -> Option<NodeId> {
        self.state.lock().id
    }

    /// Reads the node's state; `None` if it does not run.
    pub fn read<T>(&self, read: impl FnOnce(&Node) -> T) -> Option<T> {
        self.state.lock().process.as_ref().map(|process| read(&process.node))
    }

    /// Calls the node; `None` if it does not run, or is killed before it responds.
    pub async fn call<T, F: Future<Output = T>>(
        &self,
        call: impl FnOnce(Arc<Node>) -> F,
    ) -> Option<T> {
        let (node, killed) = {
            let state = self.state.lock();
            state.process.as_ref().map(|it| (Arc::clone(&it.node), it.killed.clone()))?
        };
        tokio::select! {
            biased;
            () = killed.cancelled() => None,
            result = call(node) => Some(result),
        }
    }

    /// Like [`call`](Self::call), for the operator's calls, which the library does not have.
    pub async fn operate<T, F: Future<Output = T>>(
        &self,
        call: impl FnOnce(ServiceCall) -> F,
    ) -> Option<T> {
        let begin = |node: &Node| {
            ServiceCall::begin(&node.backend().service, Frontend::Embedded, "operator", None, None)
        };
        self.call(|node| call(begin(&node))).await
    }

    /// Lets the node found a network, as `nomad init` does.
    pub async fn init(&self) {
        self.call(async |node| node.init().await).await.unwrap().unwrap();
    }

    /// Returns whether the control call has succeeded.
    pub async fn control(&self, request: ControlRequest) -> bool {
        let result = self.operate(|mut call| async move { call.control(request).await }).await;
        matches!(result, Some(Ok(Ok(true))))
    }

    /// Returns whether the group was declared lost.
    pub async fn adopt(&self, group: &str) -> bool {
        let group = group.into();
        let result = self
            .operate(|mut call| async move { call.admin().adopt_groups(&group, &[]).await })
            .await;
        matches!(result, Some(Ok(_)))
    }

    /// Returns whether the node's outbox has a value of an object.
    pub fn has_fast_write(&self, id: &str) -> bool {
        let id = ObjectId::parse(id).unwrap();
        self.store().is_some_and(|store| store.outbox_entry(&id).is_ok_and(|it| it.is_some()))
    }

    /// Returns whether the node has a replica of an object or of its tombstone.
    pub fn has_value(&self, id: &str) -> bool {
        let register = || self.store()?.register(&ObjectId::parse(id).unwrap()).unwrap();
        register().is_some_and(|register| register.value.version().is_some())
    }

    /// Returns whether the node has a replica of an object that lives in its group.
    pub fn has_object(&self, id: &str) -> bool {
        let register = || self.store()?.register(&ObjectId::parse(id).unwrap()).unwrap();
        register().is_some_and(|register| register.value.object().is_some())
    }

    /// Returns the events and the pending positions in the node's replica of an object.
    pub fn tracking(&self, id: &str) -> Option<Tracking> {
        let register = self.store()?.register(&ObjectId::parse(id).unwrap()).unwrap()?;
        Some(register.lineage.tracking().clone())
    }

    /// Returns whether one of the node's replicas is locked by a transaction.
    pub fn has_intent(&self) -> bool {
        let any = ListingQuery { prefix: String::new(), after: None, limit: 1 };
        self.store().is_some_and(|store| !store.intents(&any).is_empty())
    }

    /// Returns whether the node's replica of an object has an intent.
    pub fn is_locked(&self, id: &str) -> bool {
        self.intent(id).is_some()
    }

    /// Returns whether the node's replica of a primary has the commit.
    pub fn has_commit(&self, id: &str) -> bool {
        self.intent(id).is_some_and(|intent| intent.committed.is_some())
    }

    fn intent(&self, id: &str) -> Option<Intent> {
        let register = self.store()?.register(&ObjectId::parse(id).unwrap()).unwrap()?;
        register.lineage.intent().cloned()
    }

    /// Returns the ids with this prefix whose replicas on the node are sealed for a transfer.
    pub fn seals(&self, prefix: &str) -> Vec<ObjectId> {
        let all = ListingQuery { prefix: prefix.to_owned(), after: None, limit: usize::MAX };
        self.store().into_iter().flat_map(|store| store.seals(&all)).map(|(id, _)| id).collect()
    }

    fn store(&self) -> Option<Arc<MemoryStore>> {
        self.state.lock().process.as_ref()?.store.upgrade()
    }

    pub fn is_ready(&self) -> bool {
        self.read(|node| node.backend().unready_reason().is_none()).unwrap_or(false)
    }

    pub fn group(&self) -> Option<Arc<GroupTable>> {
        self.read(|node| node.backend().service.view.load().group().cloned())?
    }

    pub fn network_table(&self) -> Option<Arc<NetworkTable>> {
        self.read(|node| node.backend().service.map.network().table.clone())?
    }
}

struct MachineClock {
    run_started: Instant,
    process_started: Duration,
    offset_ms: u64,
}

impl MachineClock {
    fn new(machine: &Machine) -> Self {
        let run_started = machine.network.started();
        Self {
            run_started,
            process_started: run_started.elapsed(),
            offset_ms: if machine.state.lock().has_exact_clock {
                0
            } else {
                machine.clock_offset_ms
            },
        }
    }
}

impl Clock for MachineClock {
    fn wall(&self) -> UnixMs {
        UnixMs(START_TIME.0 + self.offset_ms + self.run_started.elapsed().as_millis() as u64)
    }

    /// Like the system's, it starts at one second.
    fn monotonic(&self) -> MonotonicUs {
        MonotonicUs(
            1_000_000 + (self.run_started.elapsed() - self.process_started).as_micros() as u64,
        )
    }
}

#[derive(Debug, Clone)]
struct MemoryMarker {
    left: Option<BootMarker>,
    sequences: Arc<Mutex<Option<(u64, Sequences)>>>,
}

impl MemoryMarker {
    fn current(&self) -> Option<BootMarker> {
        let (boot, sequences) = self.sequences.lock().clone()?;
        Some(BootMarker { boot, durable_seq: sequences.durable_seq() })
    }
}

impl BootMarkers for MemoryMarker {
    fn acquire(&self, _: NodeId) -> io::Result<Option<AcquiredMarker>> {
        Ok(Some((Box::new(self.clone()), self.left)))
    }
}

impl LockedMarker for MemoryMarker {
    fn follow(&self, marker: BootMarker, _: &Path, sequences: &Sequences) -> io::Result<()> {
        *self.sequences.lock() = Some((marker.boot, sequences.clone()));
        Ok(())
    }
}

struct Interface {
    network: Network,
    process: ProcessId,
    random: Random,
}

impl SimulatedNetwork for Interface {
    fn ip(&self) -> IpAddr {
        self.process.host.ip().into()
    }

    fn dialer(&self) -> Arc<dyn LinkDialer<Frames>> {
        Arc::new(links::Dialer { network: self.network.clone(), process: self.process })
    }

    fn swarms(&self, node: NodeId, connections_max: u32) -> Arc<dyn SwarmFactory> {
        let (network, random) = (self.network.clone(), self.random.clone());
        let connections_max = connections_max as usize;
        Arc::new(ModelFactory { network, random, process: self.process, node, connections_max })
    }
}
