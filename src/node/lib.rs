//! The composition root: claims the data directory, opens the store, builds the supervision tree, wires the ports.
//!
//! Invariant: the only room that knows all others. The store is opened once and passed down as a handle, because its
//! directory stays locked while any handle lives; sockets are bound once, so that a restarted edge finds them.

mod advertise;
mod data_dir;
mod door;
mod gates;
mod identity;
mod member;
mod membership_file;
mod own_start;
mod record_file;
mod retirement;
mod sockets;
mod witness;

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
    data_dir::DataDir,
    gates::Gates,
    identity::Identity,
    membership_file::MembershipFile,
    own_start::{ClaimKeeper, OwnStart, Sequences},
    record_file::RecordFile,
    retirement::Retirement,
    sockets::NodeSockets,
};
pub use self::{data_dir::DataDirError, door::WriteReceipt};
use nomad_actors::{
    Address, Context, Kit, TraceRecorder,
    group_table::{self, GroupTableActor},
    group_view::{GroupView, Published},
    homes::{HomesActor, HomesArgs, HomesDoor},
    losses::{self, LossBook, LossDesk, LossesActor, LossesArgs},
    membership::{self, MembershipActor, MembershipDoor, MembershipMsg},
    neighbours::{GroupAsker, NeighbourDoor, OwnGroup},
    overlay::{self, OverlayActor},
    peer_links::PeerLinks,
    publisher::{PublisherActor, PublisherArgs, PublisherGauge},
    settler::{CellsOfGroups, ObjectsStood, SettlerActor, SettlerArgs, SettlerGauge},
    shell::worker,
    starts::{StartBook, StartsActor, StartsArgs},
    supervisor::{ChildSpec, Root, nested},
};
pub use nomad_api::status::NodeStatus;
use nomad_api::status::SHUTTING_DOWN;
use nomad_api::{
    backend::{Backend, Network, NetworkState, NodePhase, service_limits},
    group_figures::StartFigures,
    grpc,
    home_figures::{HomesCollector, SettlingCollector},
    listener::{Listener, ListenerArgs, ListenerMsg},
    metrics::{Metrics, NodeInfo, StoreStats},
    overlay_figures::OverlayFigures,
    places::PlaceFigures,
    rest,
    starting::{Starting, StartingGrpc, StartingRest},
    storage_figures::StorageCollector,
};
use nomad_config::{Config, SpatialConfig};
use nomad_consensus::{self as consensus, RaftConsensus, RaftOptions, RaftTimes};
use nomad_core::{
    group::{
        starts::Starts,
        view::{Founder, View},
    },
    home::{
        losses::{LostGroups, TellerStanding},
        settling::SettlingOptions,
    },
    model::{hlc::Skew, node_id::NodeId},
    outbox::Limits,
};
use nomad_network::{
    GrpcProbe, Libp2pOverlay, LinkOptions, Links, Surroundings,
    link::{KeyError, watch_socket},
    overlay::{OverlayError, OverlayOptions},
};
use nomad_ports::{
    Clock, Consensus as _, DurableState as _, Entropy, GroupClock, ObjectStore, OsEntropy, Overlay,
    PeerTransport, SystemClock,
    object_store::StoreError,
    peer_transport::{LinkEvent, LinkFlow, Service},
};
use nomad_service::{
    Beyond, LocationDoor, NodeService, PlacesDoor, Storage, StorageArgs, WorldMap,
    durations::Operations,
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
    fn is_of_lost_state(&self) -> bool {
        use {DataDirError as Dir, StoreOpenError as Store, consensus::LogOpenError as Log};
        match self {
            Self::DataDir(Dir::Io { source, .. }) => source.kind() == ErrorKind::InvalidData,
            Self::DataDir(Dir::Mixed { .. } | Dir::Key { .. }) => true,
            Self::Store(error) => matches!(error, Store::Damaged { .. }),
            Self::Log(error) => matches!(error, Log::Damaged { .. } | Log::Stranger { .. }),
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
    root: Root,
    store: Arc<FjallStore>,
    links: Arc<Links>,
    log: RaftConsensus,
    _own_start: OwnStart,
    _retirement: AbortOnDropHandle<()>,
    _earlier: AbortOnDropHandle<()>,
    data_dir: DataDir,
    drain: Duration,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({})", self.addresses.node_id)
    }
}

/// What the start has claimed before the first actor runs.
struct Ground {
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
    own_start: OwnStart,
    starts: Arc<StartBook>,
    losses: Arc<LossBook>,
}

impl Node {
    /// Starts a node and waits until it serves.
    ///
    /// # Errors
    /// Says what cannot be used, with the way out. Nothing keeps running then.
    pub async fn start(options: StartOptions) -> Result<Self, StartError> {
        let dir = options.config.node.data_dir.clone();
        let anew = options.rejoin_as_new.then(|| options.clone());
        match (Self::open_here(options).await, anew) {
            (Err(error), Some(options)) if error.is_of_lost_state() => {
                let aside = DataDir::lock(dir.as_deref())?.set_aside()?;
                warn!(reason = %error, aside = %aside.display(), "{SET_ASIDE}");
                Self::open_here(options).await
            }
            (begun, _) => begun,
        }
    }

    /// Boxed, so that the start is compiled in this room, and not again in each program that has a node.
    fn open_here(options: StartOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open(options))
    }

    async fn open(options: StartOptions) -> Result<Self, StartError> {
        let StartOptions { config, permanent, rejoin_as_new, accept_restored, clock, faults } =
            options;
        let skew = Skew { max_ms: config.clock.max_skew.as_millis() as u64 };
        let group_clock = GroupClock::new(clock, skew);
        let clock: Arc<dyn Clock> = group_clock.clone();
        let gates = Gates::open(&config, &clock);
        let data_dir = DataDir::lock(config.node.data_dir.as_deref())?;
        if rejoin_as_new && let Some(reason) = own_start::refusal(data_dir.path())? {
            let aside = data_dir.set_aside()?;
            warn!(reason, aside = %aside.display(), "{SET_ASIDE}");
        }
        let identity = Identity::load_or_make(data_dir.path())?;
        let entropy: Arc<dyn Entropy> = Arc::new(OsEntropy);
        let sockets = NodeSockets::bind(config.node.listen, &config.node.ports, &*entropy)?;
        let recorder =
            TraceRecorder::new(config.trace.records, Arc::clone(&clock), Arc::clone(&entropy));
        let kit = Kit {
            clock: Arc::clone(&clock),
            entropy,
            recorder: Arc::new(recorder),
            census: Arc::default(),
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
        let founder = member::founder(&config, permanent, &identity, &sockets);
        let view = Published::new(View::discovering(&founder));
        let claimed = (data_dir, identity, sockets);
        let opening = (store_options, sequences, Arc::clone(&view));
        let shared = (&kit, group_clock);
        let ground =
            Ground::prepare(&config, claimed, shared, &gates, opening, accept_restored).await?;
        let node = Self::build(config, (founder, view), (kit, gates), ground).await?;
        node.data_dir.publish(&node.addresses)?;
        Ok(node)
    }

    async fn build(
        config: Config,
        (founder, view): (Founder, GroupView),
        (kit, gates): (Kit, Gates),
        ground: Ground,
    ) -> Result<Self, StartError> {
        let Ground { identity, data_dir, sockets, links, link_listener, overlay, .. } = ground;
        let (peer_links, store, log) = (ground.peer_links, ground.store, ground.log);
        let (starts, own_start, losses) = (ground.starts, ground.own_start, ground.losses);
        links.keep_starts(starts.clone());
        let listens = overlay.state().listens.into_iter().next().unwrap_or_default();
        let addresses = sockets.addresses(&identity, listens, data_dir.path());
        let (phase, watched) = watch::channel(NodePhase::Serving);
        let gate = gates.clients;
        let limits = gate.limits.clone();

        let behind = Arc::clone(&link_listener);
        let storage = Storage::new(&StorageArgs {
            kit: kit.clone(),
            supervisor: "storage",
            store: store.clone(),
            transport: peer_links.clone(),
            view: Arc::clone(&view),
            limits: Limits { entries: limits.outbox_entries, bytes: limits.outbox_bytes },
            ledger_cleanup: config.schedule.ledger_cleanup,
            repair: config.schedule.repair,
            cleanup: config.schedule.db_cleanup,
            starts: Arc::clone(&starts),
            left_behind: Arc::new(move || {
                if let Some(membership) = behind.get() {
                    let from: Arc<str> = "replica_writer".into();
                    membership.tell(&from, Context::default(), MembershipMsg::LeftBehind);
                }
            }),
        });
        for (service, door) in storage.doors {
            links.serve(service, door);
        }
        let table_args = group_table::GroupTableArgs { consensus: Arc::new(log.clone()) };
        let (group_table, table_spec) =
            worker::<GroupTableActor>(&kit, "group_table", "group", table_args);
        let starts_args = StartsArgs {
            book: Arc::clone(&starts),
            transport: peer_links.clone(),
            grace: config.group.quorum_loss_grace,
        };
        let (_, starts_spec) = worker::<StartsActor>(&kit, "starts", "group", starts_args);
        let own = OwnGroup { view: Arc::clone(&view), log: log.watch() };
        let publishing = Arc::<PublisherGauge>::default();
        let publisher_args = PublisherArgs {
            store: store.clone(),
            holders: overlay.clone(),
            rounds: storage.upkeep,
            own: own.clone(),
            mode: config.overlay.mode,
            inline_bytes: config.overlay.inline_bytes,
            bandwidth: config.overlay.bandwidth,
            gauge: Arc::clone(&publishing),
        };
        let (publisher, publisher_spec) =
            worker::<PublisherActor>(&kit, "publisher", "network", publisher_args);
        storage.rounds.publications().lead_to(publisher, Arc::clone(&view));
        let (stood, settler_gauge) =
            (Arc::<watch::Sender<ObjectsStood>>::default(), Arc::<SettlerGauge>::default());
        let membership_args = membership::MembershipArgs {
            config: member::membership(&config, founder.settings, overlay.sources(), &ground.times),
            view: Arc::clone(&view),
            durable: Arc::new(ClaimKeeper {
                file: MembershipFile::of(data_dir.path()),
                starts: Arc::clone(&starts),
                links: Arc::clone(&links),
            }),
            log: log.watch(),
            group_table,
            transport: peer_links,
            overlay: overlay.clone(),
            rescans: storage.rescans,
            endings: storage.endings,
            published: publishing.complete.subscribe(),
            stood: stood.subscribe(),
            losses: Arc::clone(&losses),
        };
        let (membership, membership_spec) =
            worker::<MembershipActor>(&kit, "membership", "group", membership_args);
        let groups = GroupAsker::new(kit.clone(), own.clone(), links.clone(), overlay.clone());
        let asker = (own.clone(), groups.clone());
        losses.look_with(losses::witness(asker, overlay.clone(), Arc::clone(&kit.clock)));
        let heard = overlay.clone();
        let map = Arc::new(WorldMap::new(
            Arc::clone(&view),
            Arc::new(move || heard.offers()),
            Arc::clone(&kit.clock),
            config.group.remove_after.as_micros() as u64,
        ));
        let of_map = Arc::clone(&map);
        let cells: CellsOfGroups = Arc::new(move || of_map.cells());
        let homes_args = HomesArgs {
            own: own.clone(),
            writers: storage.rounds,
            groups: groups.clone(),
            holders: overlay.clone(),
            overlay: overlay.clone(),
            cells: Arc::clone(&cells),
            lost: losses.watch(),
            keep: storage.keep,
            gauge: Arc::default(),
        };
        let homes_gauge = Arc::clone(&homes_args.gauge);
        let (homes, homes_spec) = worker::<HomesActor>(&kit, "homes", "network", homes_args);
        let homes_door = HomesDoor::new(kit.clone(), homes.clone());
        links.serve(Service::Home, Arc::new(NeighbourDoor::new(own.clone(), homes_door)));
        let places_door = PlacesDoor::new(storage.reads.clone());
        links.serve(Service::Places, Arc::new(NeighbourDoor::new(own.clone(), places_door)));
        let places = groups.at(Service::Places);
        let location_door = LocationDoor::new(storage.reads.clone());
        links.serve(Service::Location, Arc::new(NeighbourDoor::new(own.clone(), location_door)));
        let locations = groups.at(Service::Location);
        let (telling, standing) = watch::channel(TellerStanding::default());
        let losses_args = LossesArgs {
            book: Arc::clone(&losses),
            holders: overlay.clone(),
            held: store.clone(),
            homes: homes.clone(),
            node: identity.node,
            standing: telling,
        };
        let (_, losses_spec) = worker::<LossesActor>(&kit, "losses", "network", losses_args);
        // Set once: there is one network.
        let _ = storage.beyond.set(Beyond {
            homes,
            holders: overlay.clone(),
            groups,
            places,
            locations,
            losses: LossDesk { book: Arc::clone(&losses), own, standing },
        });
        let overlay_args = overlay::OverlayArgs { run: overlay.clone() };
        let (_, overlay_spec) = worker::<OverlayActor>(&kit, "overlay", "network", overlay_args);
        // Set once: there is one membership in the life of a node.
        let _ = link_listener.set(membership.clone());
        links.serve(Service::Log, log.handler());
        let door = MembershipDoor::new(kit.clone(), membership.clone());
        links.serve(Service::Membership, Arc::new(door));

        let stats_of = Arc::clone(&store);
        let store_stats: StoreStats = Arc::new(move || (stats_of.health(), stats_of.counts()));
        let (members, of_log) = (storage.gate, log.clone());
        let refused = move || members.refused() + of_log.refused();
        let network = network_of(&overlay, &links, refused);
        let operations = Arc::<Operations>::default();
        let figures = storage.figures;
        let metrics = Metrics::new(
            Arc::clone(&kit.census),
            Arc::clone(&store_stats),
            Arc::clone(&gate.admission),
            (Arc::clone(&view), network.clone()),
            Arc::clone(&operations),
        )
        .with(Box::new(StorageCollector {
            kit: kit.clone(),
            figures: figures.clone(),
            reads: storage.reads.clone(),
        }))
        .with(Box::new(OverlayFigures {
            clock: Arc::clone(&kit.clock),
            publisher: publishing,
            holders: overlay.clone(),
            book: store.clone(),
        }))
        .with(Box::new(StartFigures(Arc::clone(&starts))))
        .with(Box::new(HomesCollector(homes_gauge)))
        .with(Box::new(SettlingCollector(Arc::clone(&settler_gauge))))
        .with(Box::new(PlaceFigures(Arc::clone(&gate.places))))
        .with(Box::new(NodeInfo {
            node_id: identity.node.to_string(),
            name: config.node.name.clone().unwrap_or_default(),
        }));
        let SpatialConfig { margin, settle_after, settle_rate } = config.spatial;
        let after_us = settle_after.as_micros() as u64;
        let settler_args = SettlerArgs {
            options: SettlingOptions::new(margin, after_us, settle_rate as u64),
            store: store.clone(),
            view: Arc::clone(&view),
            cells,
            move_home: storage.writes.mover(),
            stood,
            gauge: settler_gauge,
        };
        let (_, settler_spec) = worker::<SettlerActor>(&kit, "settler", "network", settler_args);
        let service = Arc::new(NodeService {
            kit: kit.clone(),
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
            operations,
        });
        let backend = Arc::new(Backend {
            service,
            figures,
            network,
            starts: Arc::clone(&starts),
            phase: watched,
            config,
            admission: Arc::clone(&gate.admission),
            places: Arc::clone(&gate.places),
            metrics,
            store_stats,
            started: kit.clock.monotonic(),
        });

        let rest_edge = rest::edge(Arc::clone(&backend));
        let storage_edge = grpc::storage_edge(Arc::clone(&backend));
        let peer_edge = grpc::peer_edge(Arc::clone(&backend), Some(links.clone()));
        let rest_args = rest_edge.listen(ListenerArgs::default(), sockets.rest, gate.clone());
        let grpc_args = storage_edge.listen(ListenerArgs::default(), sockets.storage, gate);
        let grpc_args = peer_edge.listen(grpc_args, sockets.peer, gates.nodes);
        let (rest, rest_spec) = worker::<Listener>(&kit, "rest", "edge", rest_args);
        let (grpc, grpc_spec) = worker::<Listener>(&kit, "grpc", "edge", grpc_args);
        let of_group = vec![table_spec, ground.links_spec, starts_spec, membership_spec];
        let of_network = vec![overlay_spec, losses_spec, publisher_spec, homes_spec, settler_spec];
        let mut children = vec![
            nested(&kit, "storage", "node", storage.children),
            nested(&kit, "network", "node", of_network),
            nested(&kit, "group", "node", of_group),
        ];
        let superseded = starts.superseded();
        if superseded.borrow().is_some() {
            // It is known before anything has begun.
            children.clear();
        }
        children.push(nested(&kit, "edge", "node", vec![rest_spec, grpc_spec]));
        let root = Root::start(&kit, "node", children).await.map_err(StartError::Actors)?;
        let retirement = Retirement {
            superseded,
            links: Arc::clone(&links),
            log: log.clone(),
            tree: root.stopper(),
            phase: phase.clone(),
            admission: Arc::clone(&backend.admission),
            mark: own_start.refusal.clone(),
        };
        let earlier = tokio::spawn(Arc::clone(&backend.service).bring_earlier_objects());
        let _retirement = AbortOnDropHandle::new(tokio::spawn(retirement.wait()));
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
            _own_start: own_start,
            _retirement,
            _earlier: AbortOnDropHandle::new(earlier),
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
            self.phase.send_replace(NodePhase::Retiring);
            tokio::time::sleep(lame_duck).await;
        }
    }

    /// Stops the node: not ready, finish what was accepted within `limits.drain`, flush, close.
    pub async fn stop(self) {
        self.phase.send_replace(NodePhase::Draining);
        let from: Arc<str> = "node".into();
        self.backend.service.membership.tell(&from, Context::default(), MembershipMsg::Stop);
        let admission = &self.backend.admission;
        admission.close(SHUTTING_DOWN);
        let drained = async {
            admission.drained().await;
            // A link is a request without end, which the drain of the edges would wait for.
            self.links.close().await;
            for edge in &self.edges {
                // An edge that is down has nothing to finish.
                let _ =
                    edge.ask(&from, Context::default(), |reply| ListenerMsg::Drain { reply }).await;
            }
        };
        if tokio::time::timeout(self.drain, drained).await.is_err() {
            let left = self.backend.admission.in_hand();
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

impl Ground {
    /// Claims everything that can be in the way of a start, and opens what is kept. Only then may the first actor run.
    async fn prepare(
        config: &Config,
        (data_dir, identity, sockets): (DataDir, Identity, NodeSockets),
        (kit, group_clock): (&Kit, Arc<GroupClock>),
        gates: &Gates,
        (store_options, sequences, view): (StoreOptions, Sequences, GroupView),
        accept_restored: bool,
    ) -> Result<Self, StartError> {
        let link_listener = Arc::<OnceLock<Address<MembershipMsg>>>::default();
        let listener = Arc::clone(&link_listener);
        let from: Arc<str> = "peer_links".into();
        let tell = move |event: LinkEvent| {
            if let Some(membership) = listener.get() {
                membership.tell(&from, Context::default(), MembershipMsg::Link(event));
            }
        };
        let options = LinkOptions {
            name: config.node.name.clone().unwrap_or_default(),
            guests_max: config.limits.group_links,
            ..LinkOptions::new(&config.network.name, config.node.storage.max_object_bytes)
        };
        let key = identity.key.clone();
        let links =
            Links::new(key, options, group_clock, Arc::clone(&kit.entropy), Arc::new(tell))?;
        // Streams that others open notice a cut cable too.
        watch_socket(&sockets.peer).map_err(|source| StartError::Bind {
            listener: "peer",
            address: sockets.peer_address,
            key: "node.ports.peer",
            source,
        })?;
        let (peer_links, links_spec) = PeerLinks::new(kit, "group", identity.node, links.clone());
        let overlay = Libp2pOverlay::bind(OverlayOptions {
            keypair: identity.key.clone(),
            network: config.network.name.clone(),
            listen: config.node.listen,
            port: config.node.ports.overlay,
            hostname: config.node.network_hostnames.overlay_hostname.clone(),
            peers: config.bootstrap.peers.clone(),
            dns: config.bootstrap.dns.clone(),
            mdns: config.bootstrap.mdns,
            connections_max: gates.overlay_connections,
            discovery_window: config.bootstrap.discovery_window,
            dht_bootstrap: config.schedule.dht_bootstrap,
            data_dir: Some(data_dir.path().to_owned()),
            clock: Arc::clone(&kit.clock),
        })
        .await?;
        // From here to the end the listeners answer that the node is starting.
        let _listening = answer_while_starting(&sockets, gates, identity.node, kit)?;
        let store = tokio::task::spawn_blocking(|| FjallStore::open(store_options)).await;
        let store = Arc::new(store.map_err(|panic| StartError::Actors(panic.to_string()))??);
        let losses = losses(data_dir.path(), &kit.clock)?;
        overlay.keep_losses(losses.clone());
        overlay.keep_book(store.clone());
        // The log takes the node's group up again at once, so it comes last: a node that replays a long journal is no voter.
        let times = RaftTimes::default();
        let founder = identity.clone();
        let options = RaftOptions {
            times,
            sequence: Arc::clone(&sequences.log),
            deeds: Some(Arc::new(move |claim| founder.found(claim))),
            ..RaftOptions::new(data_dir.path().join("group"), identity.node)
        };
        let log = RaftConsensus::open(options, peer_links.clone()).await?;
        let claim = present_claim(data_dir.path(), &log).await?;
        let named = (identity.node, claim);
        let own_start = OwnStart::begin(data_dir.path(), named, &sequences, &*kit.entropy)?;
        let unreadable = |error: StoreError| StoreOpenError::Engine {
            dir: data_dir.path().to_owned(),
            reason: error.to_string(),
        };
        if accept_restored {
            error!(
                "--accept-restored: what this node remembered of the state of other members is forgotten"
            );
            store.forget_starts().map_err(unreadable)?;
        }
        let known = store.known_starts().map_err(unreadable)?;
        let port: Arc<dyn ObjectStore> = store.clone();
        let starts = StartBook::new(
            Starts::new(identity.node, own_start.own.clone(), known),
            own_start.writer(),
            move || sequences.marks(),
            Arc::downgrade(&port),
            view,
        );
        store.keep_starts(starts.clone());
        if own_start.is_copy {
            starts.supersede(&format!(
                "superseded: {} runs on this machine already, with another data directory, and {} is a copy of it. Stop one of \
                 them, or start this one with --rejoin-as-new to make it a new node",
                identity.node,
                data_dir.path().display()
            ));
        }
        let (met, to_meet) = (Arc::clone(&links), Arc::clone(&links));
        overlay.surround(Surroundings {
            start: own_start.own.start,
            has_met: Box::new(move |node| met.has_met(node)),
            meet: Box::new(move |address| {
                let links = Arc::clone(&to_meet);
                tokio::spawn(async move {
                    if let Err(error) = links.meet(&address).await {
                        debug!(address, %error, "no copy of this node was met");
                    }
                });
            }),
        });
        log.take_up(starts.counted()).await?;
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
            own_start,
            starts,
            losses,
        })
    }
}

/// Opens what the node knows of groups that are lost: the file `lost-groups.json`.
fn losses(dir: &Path, clock: &Arc<dyn Clock>) -> Result<Arc<LossBook>, DataDirError> {
    let file = RecordFile::of(dir, "lost-groups.json");
    let io = |source| DataDirError::Io { path: file.path().to_owned(), source };
    let known: LostGroups = file.load().map_err(io)?.unwrap_or_default();
    Ok(LossBook::new(known, Box::new(move |known| file.save(known)), Arc::clone(clock)))
}

/// Answers on all listeners, until what is returned is dropped, that the node is alive and starting.
fn answer_while_starting(
    sockets: &NodeSockets,
    gates: &Gates,
    node: NodeId,
    kit: &Kit,
) -> Result<Listener, StartError> {
    let starting = Starting::new(node, Arc::clone(&kit.recorder));
    let grpc = StartingGrpc(starting.clone());
    let args = ListenerArgs::default()
        .with(Arc::clone(&sockets.rest), gates.clients.clone(), StartingRest(starting))
        .with(Arc::clone(&sockets.storage), gates.clients.clone(), grpc.clone())
        .with(Arc::clone(&sockets.peer), gates.nodes.clone(), grpc);
    Listener::open(&args).map_err(StartError::Actors)
}

/// Returns the node's claim. It voids the one of a node whose log is not there any more: an empty log under the same claim
/// would vote a second time.
async fn present_claim(dir: &Path, log: &RaftConsensus) -> Result<u64, DataDirError> {
    let file = MembershipFile::of(dir);
    let io = |source| DataDirError::Io { path: dir.join("membership.json"), source };
    let mut durable = file.load().map_err(io)?.unwrap_or_default();
    let is_lost = durable.home.is_some() && !log.keeps_group().await;
    if let Some(group) = durable.home.take_if(|_| is_lost) {
        let claim = durable.claim;
        warn!(group, claim, "no log of the node's group is here: it comes back as a new member");
        durable.claim += 1;
        file.save(&durable).map_err(io)?;
    }
    Ok(durable.claim)
}

/// What the edges look at of the network.
fn network_of(
    overlay: &Arc<Libp2pOverlay>,
    links: &Arc<Links>,
    refused: impl Fn() -> u64 + Send + Sync + 'static,
) -> Network {
    let (known, state, links) = (Arc::clone(overlay), Arc::clone(overlay), Arc::clone(links));
    Network {
        known: Arc::new(move |near| known.known(near)),
        state: Arc::new(move || {
            let links = links.readings();
            let sum = |of: fn(&LinkFlow) -> u64| links.iter().map(|link| of(&link.sent)).sum();
            NetworkState {
                overlay: state.state(),
                names: links
                    .iter()
                    .filter_map(|link| Some((link.node, link.name.clone()?)))
                    .collect(),
                links: links.iter().filter(|link| link.up_since.is_some()).count() as u64,
                intrusions: refused(),
                changed: links.iter().map(|link| link.changed).sum(),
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
    async fn until_its_store_is_open_a_node_says_that_it_is_alive_and_starting() {
        let (clock, entropy) = (Arc::new(SystemClock::new()), Arc::new(OsEntropy));
        let recorder = Arc::new(TraceRecorder::new(128, clock.clone(), entropy.clone()));
        let kit = Kit { clock, entropy, recorder, census: Arc::default() };
        let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let sockets = NodeSockets::bind(ip, &PortsConfig::default(), &OsEntropy).unwrap();
        let gates = Gates::open(&Config::default(), &kit.clock);
        let node = NodeId::from_key([7; 32]);
        let listening = answer_while_starting(&sockets, &gates, node, &kit).unwrap();
        let ask = async |path: &str| {
            let mut stream = TcpStream::connect(sockets.rest_address).await.unwrap();
            let request =
                format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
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
    async fn a_store_that_does_not_open_ends_the_start_and_nothing_keeps_running() {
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
