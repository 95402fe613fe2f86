//! The composition root: claims the data directory, opens the store, builds the supervision tree, wires the ports.
//!
//! Invariant: the only room that knows all others. The store is opened once and passed down as a handle, because its
//! directory stays locked while any handle lives; sockets are bound once, so that a restarted edge finds them.

mod advertise;
mod boot;
mod boot_marker;
mod client_api;
mod data_dir;
mod fencing;
mod identity;
mod limits;
mod membership_config;
mod membership_file;
mod sockets;
mod state_file;

use std::{
    io::ErrorKind,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::future::BoxFuture;
use thiserror::Error;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, error, info, warn};

use self::{
    boot::{Boot, IncarnationStore, Sequences},
    data_dir::DataDir,
    fencing::Fencing,
    identity::Identity,
    limits::NodeLimits,
    membership_file::MembershipFile,
    sockets::NodeSockets,
    state_file::StateFile,
};
pub use self::{client_api::WriteReceipt, data_dir::DataDirError};
use nomad_actors::{
    group_table::{self, GroupTableActor},
    homes::{HomesActor, HomesArgs, HomesRpcHandler},
    losses::{self, LossesActor, LossesArgs, LostGroupHandle, LostGroupStore},
    membership::{self, MembershipActor, MembershipMsg, MembershipRpcHandler},
    overlay::{self, OverlayActor},
    peer_links::PeerLinks,
    publisher::{PublisherActor, PublisherArgs, PublisherStatus},
    rpc::group_client::{GroupClient, GroupRpcHandler, LocalGroup},
    settler::{CellsProvider, GroupExtent, SettlerActor, SettlerArgs, SettlerStatusCell},
    shared::group_view::{GroupView, ViewCell},
    starts::{BootsActor, BootsArgs, SharedBootRegistry},
};
pub use nomad_api::status::NodeStatus;
use nomad_api::{
    backend::{Backend, Network, NetworkState, NodePhase, service_limits},
    grpc,
    metrics::{
        Metrics, NodeInfo, StoreStatsFn,
        group::BootCollector,
        homes::{HomesCollector, SettlingCollector},
        overlay::OverlayCollector,
        storage::StorageCollector,
    },
    rest,
    server::{
        connection_limit::ConnectionCollector,
        listener::{Listener, ListenerArgs, ListenerMsg},
    },
    startup::{StartupGrpcEdge, StartupResponder, StartupRestEdge},
    status::SHUTTING_DOWN,
};
use nomad_config::{Config, SpatialConfig};
use nomad_consensus::{self as consensus, RaftConsensus, RaftOptions, RaftTimes};
use nomad_core::{
    boot::BootRegistry,
    group::view::{Founder, View},
    home::{
        lost_groups::{BroadcasterStatus, LostGroups},
        settler::SettlerOptions,
    },
    model::{hlc::Skew, node_id::NodeId},
    outbox::OutboxLimits,
};
use nomad_network::{
    GrpcProbe, Libp2pOverlay, LinkOptions, Links, OverlayHooks,
    link::{KeyError, enable_keep_alive},
    overlay::{OverlayError, OverlayOptions},
};
use nomad_ports::{
    Clock, Consensus as _, Entropy, GroupClock, MembershipStore as _, ObjectStore, OsEntropy,
    Overlay, PeerTransport, SystemClock,
    object_store::StoreError,
    peer_transport::{LinkEvent, LinkFlow, Service},
};
use nomad_runtime::{
    ActorSystem, Address, RequestContext, TraceRecorder,
    supervisor::{ChildSpec, RootSupervisor, nested},
    worker,
};
use nomad_service::{
    LocationRpcHandler, NodeService, RemoteGroups, SpatialRpcHandler, Storage, StorageArgs,
    WorldMap, latency::OperationLatencies,
};
use nomad_storage::{FaultInjector, FjallStore, StoreOpenError, StoreOptions};

/// What is logged of a directory that a node has left.
const SET_ASIDE: &str = "the data directory was set aside: this is a new node from now on";

/// How a node is started.
#[derive(Clone)]
pub struct StartOptions {
    /// The effective configuration.
    pub config: Config,
    /// Whether it is started as a super-peer.
    pub permanent: bool,
    /// Whether a data directory that the node cannot go on with is set aside, so that it comes back as a new node.
    pub rejoin_as_new: bool,
    /// Whether to forget how far the other members were known to be. For a group that is put back from backups of different
    /// moments, whose members would refuse each other. To be given to all of them, once.
    pub accept_restored: bool,
    /// The clock; tests drive their own.
    pub clock: Arc<dyn Clock>,
    /// Faults of the disk to inject, for tests.
    pub faults: Option<FaultInjector>,
}

impl StartOptions {
    /// Starts a peer with this configuration.
    pub fn new(config: Config) -> Self {
        let clock = Arc::new(SystemClock::new());
        Self {
            config,
            permanent: false,
            rejoin_as_new: false,
            accept_restored: false,
            clock,
            faults: None,
        }
    }
}

impl std::fmt::Debug for StartOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StartOptions").field("permanent", &self.permanent).finish_non_exhaustive()
    }
}

/// Why a node did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The store does not open.
    #[error(transparent)]
    Store(#[from] StoreOpenError),
    /// A listener cannot be bound.
    #[error(
        "the {listener} listener cannot be bound to {address}: {source}; choose another {key} or node.listen"
    )]
    Bind {
        /// Which one.
        listener: &'static str,
        /// The address.
        address: SocketAddr,
        /// The key that sets its port.
        key: &'static str,
        /// What the operating system says.
        source: std::io::Error,
    },
    /// The group's log does not open.
    #[error(transparent)]
    Log(#[from] consensus::LogOpenError),
    /// The overlay's listener cannot be bound.
    #[error(transparent)]
    Overlay(#[from] OverlayError),
    /// The node's key is of no use for links.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// An actor did not start.
    #[error("the node's actors did not start: {0}")]
    Actors(String),
}

impl StartError {
    /// Tells whether the node cannot go on with what is in its data directory.
    fn is_unusable_state(&self) -> bool {
        use {DataDirError as Dir, StoreOpenError as Store, consensus::LogOpenError as Log};
        match self {
            Self::DataDir(Dir::Io { source, .. }) => source.kind() == ErrorKind::InvalidData,
            Self::DataDir(Dir::Mixed { .. } | Dir::Key { .. }) => true,
            Self::Store(error) => matches!(error, Store::Damaged { .. }),
            Self::Log(error) => matches!(error, Log::Damaged { .. } | Log::WrongOwner { .. }),
            _ => false,
        }
    }
}

/// Where a running node can be reached, and what it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    /// Of the REST listener.
    pub rest: SocketAddr,
    /// Of the peer listener.
    pub peer: SocketAddr,
    /// Of the storage listener.
    pub storage: SocketAddr,
    /// The overlay listener, as a multiaddr with the peer id.
    pub overlay: String,
    /// The node's id.
    pub node_id: String,
    /// Its data directory.
    pub data_dir: PathBuf,
}

/// A running node.
pub struct Node {
    addresses: NodeAddresses,
    backend: Arc<Backend>,
    phase: watch::Sender<NodePhase>,
    edges: Vec<Address<ListenerMsg>>,
    root: RootSupervisor,
    store: Arc<FjallStore>,
    links: Arc<Links>,
    log: RaftConsensus,
    _boot: Boot,
    _fencing: AbortOnDropHandle<()>,
    _legacy_migration: AbortOnDropHandle<()>,
    data_dir: DataDir,
    drain: Duration,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({})", self.addresses.node_id)
    }
}

/// What the start has claimed before the first actor runs.
struct Resources {
    identity: Identity,
    data_dir: DataDir,
    sockets: NodeSockets,
    links: Arc<Links>,
    peer_links: Arc<PeerLinks>,
    links_spec: ChildSpec,
    /// Who is told what becomes of links; set once there is one.
    link_listener: Arc<OnceLock<Address<MembershipMsg>>>,
    overlay: Arc<Libp2pOverlay>,
    store: Arc<FjallStore>,
    log: RaftConsensus,
    times: RaftTimes,
    boot: Boot,
    boots: Arc<SharedBootRegistry>,
    losses: Arc<LostGroupStore>,
}

impl Node {
    /// Starts a node and waits until it serves.
    ///
    /// # Errors
    /// Says what cannot be used, with the way out. Nothing keeps running then.
    pub async fn start(options: StartOptions) -> Result<Self, StartError> {
        let dir = options.config.node.data_dir.clone();
        let retry_options = options.rejoin_as_new.then(|| options.clone());
        match (Self::open_boxed(options).await, retry_options) {
            (Err(error), Some(options)) if error.is_unusable_state() => {
                let aside = DataDir::lock(dir.as_deref())?.set_aside()?;
                warn!(reason = %error, aside = %aside.display(), "{SET_ASIDE}");
                Self::open_boxed(options).await
            }
            (begun, _) => begun,
        }
    }

    /// Boxed, so that the start is compiled in this room, and not again in each program that has a node.
    fn open_boxed(options: StartOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open(options))
    }

    async fn open(options: StartOptions) -> Result<Self, StartError> {
        let StartOptions { config, permanent, rejoin_as_new, accept_restored, clock, faults } =
            options;
        let skew = Skew { max_ms: config.clock.max_skew.as_millis() as u64 };
        let group_clock = GroupClock::new(clock, skew);
        let clock: Arc<dyn Clock> = group_clock.clone();
        let node_limits = NodeLimits::open(&config, &clock);
        let data_dir = DataDir::lock(config.node.data_dir.as_deref())?;
        if rejoin_as_new && let Some(reason) = boot::refusal(data_dir.path())? {
            let aside = data_dir.set_aside()?;
            warn!(reason, aside = %aside.display(), "{SET_ASIDE}");
        }
        let identity = Identity::load_or_create(data_dir.path())?;
        let entropy: Arc<dyn Entropy> = Arc::new(OsEntropy);
        let sockets = NodeSockets::bind(config.node.listen, &config.node.ports, &*entropy)?;
        let recorder =
            TraceRecorder::new(config.trace.records, Arc::clone(&clock), Arc::clone(&entropy));
        let system = ActorSystem {
            clock: Arc::clone(&clock),
            entropy,
            recorder: Arc::new(recorder),
            registry: Arc::default(),
        };
        let sequences = Sequences::default();
        let store_options = StoreOptions {
            sequence: Arc::clone(&sequences.store),
            durability: config.node.storage.durability,
            cache_bytes: config.node.storage.cache_bytes,
            min_free_bytes: config.node.storage.min_free_bytes,
            health_check: config.schedule.health_check,
            max_object_bytes: config.node.storage.max_object_bytes,
            held_bytes_max: config.overlay.max_bytes,
            node_tag: identity.node.tag(),
            clock: Arc::clone(&clock),
            faults,
            ..StoreOptions::new(data_dir.path().join("store"))
        };
        let founder = membership_config::founder(&config, permanent, &identity, &sockets);
        let view = ViewCell::new(View::discovering(&founder));
        let acquired = (data_dir, identity, sockets);
        let opening = (store_options, sequences, Arc::clone(&view));
        let shared = (&system, group_clock);
        let resources =
            Resources::prepare(&config, acquired, shared, &node_limits, opening, accept_restored)
                .await?;
        let node = Self::build(config, (founder, view), (system, node_limits), resources).await?;
        node.data_dir.publish(&node.addresses)?;
        Ok(node)
    }

    async fn build(
        config: Config,
        (founder, view): (Founder, GroupView),
        (system, node_limits): (ActorSystem, NodeLimits),
        resources: Resources,
    ) -> Result<Self, StartError> {
        let Resources { identity, data_dir, sockets, links, link_listener, overlay, .. } =
            resources;
        let (peer_links, store, log) = (resources.peer_links, resources.store, resources.log);
        let (boots, boot, losses) = (resources.boots, resources.boot, resources.losses);
        links.set_boot_registry(boots.clone());
        let listens = overlay.state().listens.into_iter().next().unwrap_or_default();
        let addresses = sockets.addresses(&identity, listens, data_dir.path());
        let (phase, watched) = watch::channel(NodePhase::Serving);
        let client_limits = node_limits.clients;
        let limits = client_limits.limits.clone();

        let behind = Arc::clone(&link_listener);
        let storage = Storage::new(&StorageArgs {
            system: system.clone(),
            supervisor: "storage",
            store: store.clone(),
            transport: peer_links.clone(),
            view: Arc::clone(&view),
            limits: OutboxLimits { entries: limits.outbox_entries, bytes: limits.outbox_bytes },
            ledger_cleanup: config.schedule.ledger_cleanup,
            repair: config.schedule.repair,
            cleanup: config.schedule.db_cleanup,
            boots: Arc::clone(&boots),
            on_left_behind: Arc::new(move || {
                if let Some(membership) = behind.get() {
                    let from: Arc<str> = "replica_writer".into();
                    membership.tell(&from, RequestContext::default(), MembershipMsg::LeftBehind);
                }
            }),
        });
        for (service, handler) in storage.handlers {
            links.serve(service, handler);
        }
        let table_args = group_table::GroupTableArgs { consensus: Arc::new(log.clone()) };
        let (group_table, table_spec) =
            worker::<GroupTableActor>(&system, "group_table", "group", table_args);
        let boots_args = BootsArgs {
            boots: Arc::clone(&boots),
            transport: peer_links.clone(),
            grace: config.group.quorum_loss_grace,
        };
        let (_, boots_spec) = worker::<BootsActor>(&system, "starts", "group", boots_args);
        let own = LocalGroup { view: Arc::clone(&view), log: log.watch() };
        let publisher_status = Arc::<PublisherStatus>::default();
        let publisher_args = PublisherArgs {
            store: store.clone(),
            holders: overlay.clone(),
            registers: storage.register_client,
            own: own.clone(),
            mode: config.overlay.mode,
            inline_bytes: config.overlay.inline_bytes,
            bandwidth: config.overlay.bandwidth,
            status: Arc::clone(&publisher_status),
        };
        let (publisher, publisher_spec) =
            worker::<PublisherActor>(&system, "publisher", "network", publisher_args);
        storage.router.publisher().bind(publisher, Arc::clone(&view));
        let (extent_watch, settler_status_cell) =
            (Arc::<watch::Sender<GroupExtent>>::default(), Arc::<SettlerStatusCell>::default());
        let membership_args = membership::MembershipArgs {
            config: membership_config::membership_config(
                &config,
                founder.settings,
                overlay.sources(),
                &resources.times,
            ),
            view: Arc::clone(&view),
            store: Arc::new(IncarnationStore {
                file: MembershipFile::new(data_dir.path()),
                boots: Arc::clone(&boots),
                links: Arc::clone(&links),
            }),
            log: log.watch(),
            group_table,
            transport: peer_links,
            overlay: overlay.clone(),
            rescans: storage.rescans,
            former_groups: storage.former_groups,
            published: publisher_status.complete.subscribe(),
            extent_watch: extent_watch.subscribe(),
            lost_groups: Arc::clone(&losses),
        };
        let (membership, membership_spec) =
            worker::<MembershipActor>(&system, "membership", "group", membership_args);
        let groups = GroupClient::new(system.clone(), own.clone(), links.clone(), overlay.clone());
        let clients = (own.clone(), groups.clone());
        losses.set_verifier(losses::verifier(clients, overlay.clone(), Arc::clone(&system.clock)));
        let advert_source = overlay.clone();
        let map = Arc::new(WorldMap::new(
            Arc::clone(&view),
            Arc::new(move || advert_source.adverts()),
            Arc::clone(&system.clock),
            config.group.remove_after.as_micros() as u64,
        ));
        let of_map = Arc::clone(&map);
        let cells: CellsProvider = Arc::new(move || of_map.cells());
        let homes_args = HomesArgs {
            own: own.clone(),
            router: storage.router,
            groups: groups.clone(),
            holders: overlay.clone(),
            overlay: overlay.clone(),
            cells: Arc::clone(&cells),
            lost: losses.watch(),
            save_fork_loser: storage.save_fork_loser,
            status_cell: Arc::default(),
        };
        let homes_status_cell = Arc::clone(&homes_args.status_cell);
        let (homes, homes_spec) = worker::<HomesActor>(&system, "homes", "network", homes_args);
        let homes_handler = HomesRpcHandler::new(system.clone(), homes.clone());
        links.serve(Service::Home, Arc::new(GroupRpcHandler::new(own.clone(), homes_handler)));
        let spatial_handler = SpatialRpcHandler::new(storage.reads.clone());
        links.serve(Service::Spatial, Arc::new(GroupRpcHandler::new(own.clone(), spatial_handler)));
        let spatial = groups.with_service(Service::Spatial);
        let location_handler = LocationRpcHandler::new(storage.reads.clone());
        links.serve(
            Service::Location,
            Arc::new(GroupRpcHandler::new(own.clone(), location_handler)),
        );
        let locations = groups.with_service(Service::Location);
        let (status_sender, broadcast_status) = watch::channel(BroadcasterStatus::default());
        let losses_args = LossesArgs {
            store: Arc::clone(&losses),
            holders: overlay.clone(),
            location_store: store.clone(),
            homes: homes.clone(),
            node: identity.node,
            status: status_sender,
        };
        let (_, losses_spec) = worker::<LossesActor>(&system, "losses", "network", losses_args);
        // Set once: there is one network.
        let _ = storage.remote.set(RemoteGroups {
            homes,
            holders: overlay.clone(),
            groups,
            spatial,
            locations,
            lost_groups: LostGroupHandle {
                store: Arc::clone(&losses),
                own,
                status: broadcast_status,
            },
        });
        let overlay_args = overlay::OverlayArgs { run: overlay.clone() };
        let (_, overlay_spec) = worker::<OverlayActor>(&system, "overlay", "network", overlay_args);
        // Set once: there is one membership in the life of a node.
        let _ = link_listener.set(membership.clone());
        links.serve(Service::Log, log.handler());
        let handler = MembershipRpcHandler::new(system.clone(), membership.clone());
        links.serve(Service::Membership, Arc::new(handler));

        let stats_of = Arc::clone(&store);
        let store_stats: StoreStatsFn = Arc::new(move || (stats_of.health(), stats_of.stats()));
        let (members, of_log) = (storage.member_filter, log.clone());
        let refused = move || members.refused() + of_log.refused();
        let network = network_status(&overlay, &links, refused);
        let latencies = Arc::<OperationLatencies>::default();
        let storage_stats = storage.stats;
        let metrics = Metrics::new(
            Arc::clone(&system.registry),
            Arc::clone(&store_stats),
            Arc::clone(&client_limits.admission),
            (Arc::clone(&view), network.clone()),
            Arc::clone(&latencies),
        )
        .with_collector(Box::new(StorageCollector {
            system: system.clone(),
            stats: storage_stats.clone(),
            reads: storage.reads.clone(),
        }))
        .with_collector(Box::new(OverlayCollector {
            clock: Arc::clone(&system.clock),
            publisher: publisher_status,
            holders: overlay.clone(),
            store: store.clone(),
        }))
        .with_collector(Box::new(BootCollector(Arc::clone(&boots))))
        .with_collector(Box::new(HomesCollector(homes_status_cell)))
        .with_collector(Box::new(SettlingCollector(Arc::clone(&settler_status_cell))))
        .with_collector(Box::new(ConnectionCollector(Arc::clone(&client_limits.connection_slots))))
        .with_collector(Box::new(NodeInfo {
            node_id: identity.node.to_string(),
            name: config.node.name.clone().unwrap_or_default(),
        }));
        let SpatialConfig { margin, settle_after, settle_rate } = config.spatial;
        let after_us = settle_after.as_micros() as u64;
        let settler_args = SettlerArgs {
            options: SettlerOptions::new(margin, after_us, settle_rate as u64),
            store: store.clone(),
            view: Arc::clone(&view),
            cells,
            transfer: storage.writes.transfer_fn(),
            extent_watch,
            status_cell: settler_status_cell,
        };
        let (_, settler_spec) = worker::<SettlerActor>(&system, "settler", "network", settler_args);
        let service = Arc::new(NodeService {
            system: system.clone(),
            store: storage.writer,
            reads: storage.reads,
            writes: storage.writes,
            map,
            view,
            membership,
            ledger: storage.ledger,
            sweeper: storage.sweeper,
            probe: Arc::new(GrpcProbe),
            limits: service_limits(&config),
            latencies,
        });
        let backend = Arc::new(Backend {
            service,
            storage_stats,
            network,
            boots: Arc::clone(&boots),
            phase: watched,
            config,
            admission: Arc::clone(&client_limits.admission),
            connection_slots: Arc::clone(&client_limits.connection_slots),
            metrics,
            store_stats,
            started: system.clock.monotonic(),
        });

        let rest_edge = rest::edge(Arc::clone(&backend));
        let storage_edge = grpc::storage_edge(Arc::clone(&backend));
        let peer_edge = grpc::peer_edge(Arc::clone(&backend), Some(links.clone()));
        let rest_args =
            rest_edge.listen(ListenerArgs::default(), sockets.rest, client_limits.clone());
        let grpc_args =
            storage_edge.listen(ListenerArgs::default(), sockets.storage, client_limits);
        let grpc_args = peer_edge.listen(grpc_args, sockets.peer, node_limits.nodes);
        let (rest, rest_spec) = worker::<Listener>(&system, "rest", "edge", rest_args);
        let (grpc, grpc_spec) = worker::<Listener>(&system, "grpc", "edge", grpc_args);
        let of_group = vec![table_spec, resources.links_spec, boots_spec, membership_spec];
        let of_network = vec![overlay_spec, losses_spec, publisher_spec, homes_spec, settler_spec];
        let mut children = vec![
            nested(&system, "storage", "node", storage.children),
            nested(&system, "network", "node", of_network),
            nested(&system, "group", "node", of_group),
        ];
        let superseded = boots.superseded();
        if superseded.borrow().is_some() {
            // It is known before anything has begun.
            children.clear();
        }
        children.push(nested(&system, "edge", "node", vec![rest_spec, grpc_spec]));
        let root =
            RootSupervisor::start(&system, "node", children).await.map_err(StartError::Actors)?;
        let fencing = Fencing {
            superseded,
            links: Arc::clone(&links),
            log: log.clone(),
            tree: root.stopper(),
            phase: phase.clone(),
            admission: Arc::clone(&backend.admission),
            refusal_file: boot.refusal.clone(),
        };
        let legacy_migration = tokio::spawn(Arc::clone(&backend.service).migrate_legacy_tier());
        let _fencing = AbortOnDropHandle::new(tokio::spawn(fencing.wait()));
        let edges = vec![rest, grpc];
        let drain = limits.drain;
        Ok(Self {
            addresses,
            backend,
            phase,
            edges,
            root,
            store,
            links,
            log,
            _boot: boot,
            _fencing,
            _legacy_migration: AbortOnDropHandle::new(legacy_migration),
            data_dir,
            drain,
        })
    }

    /// Returns where the node can be reached.
    pub fn addresses(&self) -> &NodeAddresses {
        &self.addresses
    }

    /// Returns what the edges use, for the command line and for tests.
    #[doc(hidden)]
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Waits until the supervision tree gives up, which it does when an actor fails too often, and says why.
    pub async fn ended(&mut self) -> String {
        self.root.ended().await
    }

    /// Says that the node is not ready, and goes on serving for `limits.lameDuck`: whoever sends requests to nodes that are ready can
    /// find another one meanwhile.
    pub async fn retire(&self) {
        let lame_duck = self.backend.config.limits.lame_duck;
        if *self.phase.borrow() == NodePhase::Serving && !lame_duck.is_zero() {
            self.phase.send_replace(NodePhase::LameDuck);
            tokio::time::sleep(lame_duck).await;
        }
    }

    /// Stops the node: not ready, finish what was accepted within `limits.drain`, flush, close.
    pub async fn stop(self) {
        self.phase.send_replace(NodePhase::Draining);
        let from: Arc<str> = "node".into();
        self.backend.service.membership.tell(&from, RequestContext::default(), MembershipMsg::Stop);
        let admission = &self.backend.admission;
        admission.close(SHUTTING_DOWN);
        let drained = async {
            admission.drained().await;
            // A link is a request without end, which the drain of the edges would wait for.
            self.links.close().await;
            for edge in &self.edges {
                // An edge that is down has nothing to finish.
                let _ = edge
                    .ask(&from, RequestContext::default(), |reply| ListenerMsg::Drain { reply })
                    .await;
            }
        };
        if tokio::time::timeout(self.drain, drained).await.is_err() {
            let left = self.backend.admission.in_flight();
            warn!(left, "requests were cut off: they took longer than limits.drain");
        }
        self.root.stop().await;
        self.log.close().await;
        let store = Arc::clone(&self.store);
        // Closing waits for the writer thread: not on a runtime thread, and not for ever on a disk that hangs.
        let closed = tokio::task::spawn_blocking(move || store.close());
        if !matches!(tokio::time::timeout(self.drain, closed).await, Ok(Ok(()))) {
            warn!("the store did not close in order; what was acknowledged is in its journal");
        }
        self.data_dir.release();
        info!("the node has stopped");
    }
}

impl Resources {
    /// Claims everything that can be in the way of a start, and opens what is kept. Only then may the first actor run.
    async fn prepare(
        config: &Config,
        (data_dir, identity, sockets): (DataDir, Identity, NodeSockets),
        (system, group_clock): (&ActorSystem, Arc<GroupClock>),
        node_limits: &NodeLimits,
        (store_options, sequences, view): (StoreOptions, Sequences, GroupView),
        accept_restored: bool,
    ) -> Result<Self, StartError> {
        let link_listener = Arc::<OnceLock<Address<MembershipMsg>>>::default();
        let listener = Arc::clone(&link_listener);
        let from: Arc<str> = "peer_links".into();
        let tell = move |event: LinkEvent| {
            if let Some(membership) = listener.get() {
                membership.tell(&from, RequestContext::default(), MembershipMsg::Link(event));
            }
        };
        let options = LinkOptions {
            name: config.node.name.clone().unwrap_or_default(),
            guests_max: config.limits.group_links,
            ..LinkOptions::new(&config.network.name, config.node.storage.max_object_bytes)
        };
        let key = identity.key.clone();
        let links =
            Links::new(key, options, group_clock, Arc::clone(&system.entropy), Arc::new(tell))?;
        // Streams that others open notice a cut cable too.
        enable_keep_alive(&sockets.peer).map_err(|source| StartError::Bind {
            listener: "peer",
            address: sockets.peer_address,
            key: "node.ports.peer",
            source,
        })?;
        let (peer_links, links_spec) =
            PeerLinks::new(system, "group", identity.node, links.clone());
        let overlay = Libp2pOverlay::bind(OverlayOptions {
            keypair: identity.key.clone(),
            network: config.network.name.clone(),
            listen: config.node.listen,
            port: config.node.ports.overlay,
            hostname: config.node.network_hostnames.overlay_hostname.clone(),
            peers: config.bootstrap.peers.clone(),
            dns: config.bootstrap.dns.clone(),
            mdns: config.bootstrap.mdns,
            connections_max: node_limits.overlay_connections,
            discovery_window: config.bootstrap.discovery_window,
            dht_bootstrap: config.schedule.dht_bootstrap,
            data_dir: Some(data_dir.path().to_owned()),
            clock: Arc::clone(&system.clock),
        })
        .await?;
        // From here to the end the listeners answer that the node is starting.
        let _listening = serve_while_starting(&sockets, node_limits, identity.node, system)?;
        let store = tokio::task::spawn_blocking(|| FjallStore::open(store_options)).await;
        let store = Arc::new(store.map_err(|panic| StartError::Actors(panic.to_string()))??);
        let losses = losses(data_dir.path(), &system.clock)?;
        overlay.set_lost_group_store(losses.clone());
        overlay.set_location_store(store.clone());
        // The log takes the node's group up again at once, so it comes last: a node that replays a long journal is no voter.
        let times = RaftTimes::default();
        let founder = identity.clone();
        let options = RaftOptions {
            times,
            sequence: Arc::clone(&sequences.log),
            credentials_factory: Some(Arc::new(move |incarnation| {
                founder.create_group_credentials(incarnation)
            })),
            ..RaftOptions::new(data_dir.path().join("group"), identity.node)
        };
        let log = RaftConsensus::open(options, peer_links.clone()).await?;
        let incarnation = current_incarnation(data_dir.path(), &log).await?;
        let identity_pair = (identity.node, incarnation);
        let boot = Boot::begin(data_dir.path(), identity_pair, &sequences, &*system.entropy)?;
        let unreadable = |error: StoreError| StoreOpenError::Engine {
            dir: data_dir.path().to_owned(),
            reason: error.to_string(),
        };
        if accept_restored {
            error!(
                "--accept-restored: what this node remembered of the state of other members is forgotten"
            );
            store.clear_boot_records().map_err(unreadable)?;
        }
        let known = store.boot_records().map_err(unreadable)?;
        let port: Arc<dyn ObjectStore> = store.clone();
        let boots = SharedBootRegistry::new(
            BootRegistry::new(identity.node, boot.history.clone(), known),
            boot.writer(),
            move || sequences.durable_seq(),
            Arc::downgrade(&port),
            view,
        );
        store.attach_boot_registry(boots.clone());
        if boot.is_clone {
            boots.supersede(&format!(
                "superseded: {} runs on this machine already, with another data directory, and {} is a copy of it. Stop one of \
                 them, or start this one with --rejoin-as-new to make it a new node",
                identity.node,
                data_dir.path().display()
            ));
        }
        let (met, to_meet) = (Arc::clone(&links), Arc::clone(&links));
        overlay.set_hooks(OverlayHooks {
            boot: boot.history.boot,
            has_verified_link: Box::new(move |node| met.has_verified_link(node)),
            identify: Box::new(move |address| {
                let links = Arc::clone(&to_meet);
                tokio::spawn(async move {
                    if let Err(error) = links.identify(&address).await {
                        debug!(address, %error, "no copy of this node was met");
                    }
                });
            }),
        });
        log.start(boots.boot_acks()).await?;
        Ok(Self {
            identity,
            data_dir,
            sockets,
            links,
            peer_links,
            links_spec,
            link_listener,
            overlay,
            store,
            log,
            times,
            boot,
            boots,
            losses,
        })
    }
}

/// Opens what the node knows of groups that are lost: the file `lost-groups.json`.
fn losses(dir: &Path, clock: &Arc<dyn Clock>) -> Result<Arc<LostGroupStore>, DataDirError> {
    let file = StateFile::new(dir, "lost-groups.json");
    let io = |source| DataDirError::Io { path: file.path().to_owned(), source };
    let known: LostGroups = file.load().map_err(io)?.unwrap_or_default();
    Ok(LostGroupStore::new(known, Box::new(move |known| file.save(known)), Arc::clone(clock)))
}

/// Answers on all listeners, until what is returned is dropped, that the node is alive and starting.
fn serve_while_starting(
    sockets: &NodeSockets,
    node_limits: &NodeLimits,
    node: NodeId,
    system: &ActorSystem,
) -> Result<Listener, StartError> {
    let starting = StartupResponder::new(node, Arc::clone(&system.recorder));
    let grpc = StartupGrpcEdge(starting.clone());
    let args = ListenerArgs::default()
        .with(Arc::clone(&sockets.rest), node_limits.clients.clone(), StartupRestEdge(starting))
        .with(Arc::clone(&sockets.storage), node_limits.clients.clone(), grpc.clone())
        .with(Arc::clone(&sockets.peer), node_limits.nodes.clone(), grpc);
    Listener::open(&args).map_err(StartError::Actors)
}

/// Returns the node's claim. It voids the one of a node whose log is not there any more: an empty log under the same claim
/// would vote a second time.
async fn current_incarnation(dir: &Path, log: &RaftConsensus) -> Result<u64, DataDirError> {
    let file = MembershipFile::new(dir);
    let io = |source| DataDirError::Io { path: dir.join("membership.json"), source };
    let mut hard_state = file.load().map_err(io)?.unwrap_or_default();
    let is_lost = hard_state.group.is_some() && !log.has_group().await;
    if let Some(group) = hard_state.group.take_if(|_| is_lost) {
        let incarnation = hard_state.incarnation;
        warn!(
            group,
            claim = incarnation,
            "no log of the node's group is here: it comes back as a new member"
        );
        hard_state.incarnation += 1;
        file.save(&hard_state).map_err(io)?;
    }
    Ok(hard_state.incarnation)
}

/// What the edges look at of the network.
fn network_status(
    overlay: &Arc<Libp2pOverlay>,
    links: &Arc<Links>,
    refused: impl Fn() -> u64 + Send + Sync + 'static,
) -> Network {
    let (known, state, links) = (Arc::clone(overlay), Arc::clone(overlay), Arc::clone(links));
    Network {
        known_groups: Arc::new(move |near| known.known(near)),
        state: Arc::new(move || {
            let links = links.link_stats();
            let sum = |of: fn(&LinkFlow) -> u64| links.iter().map(|link| of(&link.sent)).sum();
            NetworkState {
                overlay: state.state(),
                names: links
                    .iter()
                    .filter_map(|link| Some((link.node, link.name.clone()?)))
                    .collect(),
                links: links.iter().filter(|link| link.up_since.is_some()).count() as u64,
                non_member_messages: refused(),
                checksum_failures: links.iter().map(|link| link.checksum_failures).sum(),
                sent: LinkFlow {
                    messages: sum(|sent| sent.messages),
                    bytes: sum(|sent| sent.bytes),
                    batches: sum(|sent| sent.batches),
                },
            }
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use nomad_config::PortsConfig;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpStream,
    };

    use super::*;

    #[tokio::test]
    async fn node_reports_starting_until_store_opens() {
        let (clock, entropy) = (Arc::new(SystemClock::new()), Arc::new(OsEntropy));
        let recorder = Arc::new(TraceRecorder::new(128, clock.clone(), entropy.clone()));
        let system = ActorSystem { clock, entropy, recorder, registry: Arc::default() };
        let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let sockets = NodeSockets::bind(ip, &PortsConfig::default(), &OsEntropy).unwrap();
        let node_limits = NodeLimits::open(&Config::default(), &system.clock);
        let node = NodeId::from_key([7; 32]);
        let listening = serve_while_starting(&sockets, &node_limits, node, &system).unwrap();
        let ask = async |path: &str| {
            let mut stream = TcpStream::connect(sockets.rest_address).await.unwrap();
            let request =
                format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            response
        };
        let alive = ask("/healthz").await;
        assert!(alive.starts_with("HTTP/1.1 200") && alive.contains(&node.to_string()), "{alive}");
        for path in ["/readyz", "/nomad/v1/objects/a", "/metrics"] {
            let refused = ask(path).await;
            assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
            assert!(refused.contains("the node is starting"), "{refused}");
        }
        drop(listening);
    }

    #[tokio::test]
    async fn failed_store_open_releases_all_resources() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data_dir = Some(dir.path().to_owned());
        config.bootstrap.mdns = false;
        std::fs::write(dir.path().join("store"), "this is no directory").unwrap();
        let error = Node::start(StartOptions::new(config.clone())).await.unwrap_err();
        assert!(matches!(error, StartError::Store(_)), "{error}");
        // The directory, the ports and the listeners are free again.
        std::fs::remove_file(dir.path().join("store")).unwrap();
        let node = Node::start(StartOptions::new(config)).await.unwrap();
        node.stop().await;
    }
}

#[cfg(test)]
mod golden;
