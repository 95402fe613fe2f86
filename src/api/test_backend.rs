//! Test backend for the edges: real actors over an in-memory store, with a manual clock.

use std::{
    collections::VecDeque,
    future::Future,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex},
};

use tokio::sync::watch;

use super::{
    access::Guard,
    backend::{Backend, Network, NetworkState, NodePhase, service_limits},
    metrics::{Metrics, StoreStatsFn},
    server::{
        admission::Admission,
        connection_limit::ConnectionSlots,
        listener::{Edge, ListenerArgs, ListenerLimits},
    },
};
use nomad_actors::{
    group_view::{GroupView, ViewCell},
    handles::{boot_registry::SharedBootRegistry, peer_client::PeerClient},
    messages::membership::MembershipMsg,
    revocations::RevocationStore,
};
use nomad_config::{Config, SecurityMode};
use nomad_core::{
    boot::{BootHistory, BootRegistry, DurableSeq},
    group::{
        Member, Settings,
        advert::GroupAdvert,
        advert_cache::ReceivedAdvert,
        control::{ControlError, ControlRequest},
        table::{GroupTable, MemberEntry, TableCommand},
        view::{Founder, Liveness, LivenessObservation, View},
    },
    home::HomeEpoch,
    membership::{
        AdminCommand,
        decide::{ControlDecision, decide, decide_setting},
    },
    model::{node_id::NodeId, time::UnixMs, wire::CommonVersion},
    network::{
        status::NetworkStatus,
        table::{EntryState, GroupInfo},
    },
    outbox::OutboxLimits,
};
use nomad_doubles::{ManualClock, MemoryNetwork, group_info, network_table};
use nomad_ports::{Clock as _, ObjectStore, OsEntropy, PeerProbe, SystemClock};
use nomad_runtime::{
    ActorContext, ActorSystem, Outcome, TraceRecorder, Worker, supervisor::RootSupervisor, worker,
};
use nomad_security::NodeSecurity;
use nomad_service::{NodeService, Storage, StorageArgs, WorldMap, latency::OperationLatencies};
use nomad_storage::MemoryStore;

/// Initial time of a test node's clock, in Unix seconds.
pub const NOW: u64 = 1_750_000_000;

/// The id of a test node.
pub const NODE: &str = "12D3KooWAHoEkEqnKzM5PXFygh2movVBCSX3k8tDsT2cneU68Gyt";

/// A node without listeners. Call [`TestNode::stop`] at the end of the test.
pub struct TestNode {
    pub backend: Arc<Backend>,
    pub store: Arc<MemoryStore>,
    pub clock: Arc<ManualClock>,
    pub phase: watch::Sender<NodePhase>,
    pub membership: Arc<MembershipScript>,
    /// The advertisements that the node has received.
    pub known_groups: Arc<Mutex<Vec<GroupAdvert>>>,
    /// The network, which counts once the group is federated.
    pub network: Arc<Mutex<NetworkStatus>>,
    root: RootSupervisor,
}

/// Recorded requests and queued responses of the fake membership. The default response is `true`.
#[derive(Debug, Default)]
pub struct MembershipScript {
    /// Use the core's decision logic and publish its changes. Anything that needs other nodes
    /// returns `true` at once.
    decides: bool,
    /// Oldest first.
    pub requests: Mutex<Vec<ControlRequest>>,
    /// Consumed from the front.
    pub responses: Mutex<VecDeque<Result<bool, ControlError>>>,
}

/// A fake membership actor driven by a [`MembershipScript`].
struct ScriptedMembership {
    script: Arc<MembershipScript>,
    view: GroupView,
}

impl ScriptedMembership {
    fn apply_decision(&self, decision: ControlDecision) -> bool {
        let mut view = View::clone(&self.view.load());
        match decision {
            ControlDecision::Respond(response) => return response,
            ControlDecision::Settings(settings) => view.settings = settings,
            ControlDecision::Admin(AdminCommand::Write(command)) => {
                let mut table = GroupTable::clone(view.table.as_ref().unwrap());
                table.apply(&command);
                let (node, epoch) = (view.this.node, table.epoch());
                table.apply(&TableCommand::Acknowledge { node, epoch });
                view.table = Some(Arc::new(table));
            }
            ControlDecision::Admin(AdminCommand::SetPosition { position, .. }) => {
                view.this.position = position;
            }
            ControlDecision::Admin(_) => return true,
        }
        self.view.publish(view);
        true
    }
}

impl Worker for ScriptedMembership {
    type Msg = MembershipMsg;
    type Args = (Arc<MembershipScript>, GroupView);

    fn start(
        (script, view): &Self::Args,
        _: &ActorContext<'_, MembershipMsg>,
    ) -> Result<Self, String> {
        Ok(Self { script: Arc::clone(script), view: Arc::clone(view) })
    }

    fn handle(
        &mut self,
        _: &ActorContext<'_, MembershipMsg>,
        message: MembershipMsg,
    ) -> Result<Outcome, String> {
        let view = self.view.load_full();
        match message {
            MembershipMsg::Control { request, reply } if self.script.decides => {
                let decision = decide(&request, &view, &[]);
                reply.send(decision.map(|decision| self.apply_decision(decision)));
            }
            MembershipMsg::Control { request, reply } => {
                self.script.requests.lock().unwrap().push(request);
                reply.send(self.script.responses.lock().unwrap().pop_front().unwrap_or(Ok(true)));
            }
            MembershipMsg::Set { change: update_view, reply } => {
                let decision = decide_setting(update_view, &view);
                reply.send(decision.map(|decision| self.apply_decision(decision)));
            }
            other => return Err(format!("no test sends {other:?}")),
        }
        Ok(Outcome::Done("responded"))
    }
}

/// Reports every address as serving, except those with port 1.
struct FakeProbe;

impl PeerProbe for FakeProbe {
    fn serves(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(async move { address.port() != 1 })
    }
}

/// Returns a network without peers.
pub fn no_network() -> Network {
    Network { known_groups: Arc::new(|_| Vec::new()), state: Arc::new(NetworkState::default) }
}

impl TestNode {
    /// Starts a serving node with the defaults.
    pub async fn start() -> Self {
        Self::start_with(Config::default()).await
    }

    pub async fn on_earth() -> Self {
        let mut config = Config::default();
        config.node.world.kind = nomad_core::world::Geometry::Earth;
        Self::start_with(config).await
    }

    /// Starts a serving node.
    pub async fn start_with(config: Config) -> Self {
        Self::build(config, true).await
    }

    /// Starts a serving node whose membership returns scripted responses.
    pub async fn scripted() -> Self {
        Self::build(Config::default(), false).await
    }

    async fn build(config: Config, decides: bool) -> Self {
        // Certificates have the real time.
        let is_open = config.security.mode() == SecurityMode::Open;
        let now = if is_open { UnixMs(NOW * 1000) } else { SystemClock::new().wall() };
        let clock = Arc::new(ManualClock::at(now));
        let entropy = Arc::new(OsEntropy);
        let recorder = TraceRecorder::new(config.trace.records, clock.clone(), entropy.clone());
        let system = ActorSystem::new(clock.clone(), entropy, Arc::new(recorder));
        let store = Arc::new(MemoryStore::new(clock.clone()));
        let port: Arc<dyn ObjectStore> = store.clone();
        let mut view = View::founded("group-TestNode".into(), &founder(&config));
        let upgrade = |table: Arc<GroupTable>| {
            Arc::unwrap_or_clone(table).with_wire_version(CommonVersion::NEWEST).into()
        };
        view.table = view.table.map(upgrade);
        let view = ViewCell::new(view);
        let known_groups = Arc::new(Mutex::new(Vec::new()));
        let adverts = Arc::clone(&known_groups);
        let known_adverts = Arc::new(move |_| adverts.lock().unwrap().clone());
        let network = Network { known_groups: known_adverts, ..no_network() };
        let (adverts, time) = (Arc::clone(&known_groups), Arc::clone(&clock));
        let received_adverts = move || {
            let received_at = nomad_ports::Clock::monotonic(&*time);
            let adverts = adverts.lock().unwrap().clone().into_iter();
            adverts.map(|advert| ReceivedAdvert { advert, received_at }).collect()
        };
        let script = Arc::new(MembershipScript { decides, ..MembershipScript::default() });
        let (membership, membership_spec) = worker::<ScriptedMembership>(
            &system,
            "membership",
            "node",
            (script.clone(), view.clone()),
        );

        let founder = founder(&config);
        let net = MemoryNetwork::new();
        let (links, _) = net.join(founder.this.node, &founder.this.peer);
        let (limits, schedule) = (&config.limits, &config.schedule);
        let own = BootHistory::first(1, 1, DurableSeq::default());
        let boots = SharedBootRegistry::new(
            BootRegistry::new(view.load().this.node, own, []),
            Box::new(|_| Ok(())),
            DurableSeq::default,
            Arc::downgrade(&port),
            view.clone(),
        );
        let mut storage = Storage::new(&StorageArgs {
            system: system.clone(),
            supervisor: "node",
            triggers_supervisor: "node",
            store: port.clone(),
            transport: links.clone(),
            view: view.clone(),
            limits: OutboxLimits { entries: limits.outbox_entries, bytes: limits.outbox_bytes },
            ledger_cleanup: schedule.ledger_cleanup,
            repair: schedule.repair,
            cleanup: schedule.db_cleanup,
            feed: crate::backend::feed_options(&config),
            boots: Arc::clone(&boots),
            membership: membership.clone(),
            publisher: Default::default(),
            remote: None,
        });

        let (phase, watched) = watch::channel(NodePhase::Serving);
        let admission = Arc::new(Admission::new(limits.requests, limits.request_bytes));
        let store_stats: StoreStatsFn = Arc::new(move || (port.health(), port.stats()));
        let actor_registry = system.registry.clone();
        let operations = Arc::<OperationLatencies>::default();
        let network_status = Arc::new(Mutex::new(NetworkStatus::default()));
        let status = Arc::clone(&network_status);
        let map = Arc::new(WorldMap::new(
            view.clone(),
            Arc::new(move || Arc::new(status.lock().unwrap().clone())),
            Arc::new(received_adverts),
            system.clock.clone(),
        ));
        let options = crate::backend::realtime_options(&config);
        let (realtime, specs) = nomad_service::Realtime::new("node", &storage, &map, options);
        storage.children.extend(specs);
        let webhooks =
            Arc::new(crate::webhook::WebhookSender::new(&config.triggers, clock.clone()));
        let (triggers, specs) = nomad_service::Triggers::new("node", &storage, &map, webhooks);
        storage.children.extend(specs);
        let list = nomad_ports::RevocationSender::default();
        let client = PeerClient {
            system: system.clone(),
            view: view.clone(),
            transport: links,
            remote: None,
        };
        let list = RevocationStore::new(list, Box::new(|_| Ok(())));
        let (revocations, spec) =
            nomad_service::RevocationsHandle::new("node", client, list, false);
        storage.children.push(spec);
        let service = Arc::new(NodeService {
            filtered_scan: Default::default(),
            searches: Default::default(),
            realtime,
            revocations,
            triggers,
            system: system.clone(),
            store: storage.writer,
            reads: storage.reads,
            group: storage.group,
            writes: storage.writes,
            map: Arc::clone(&map),
            view: view.clone(),
            membership,
            ledger: storage.ledger,
            sweeper: storage.sweeper,
            probe: Arc::new(FakeProbe),
            limits: service_limits(&config),
            latencies: operations.clone(),
        });
        let security =
            NodeSecurity::open(&config, founder.this.node, service.revocations()).unwrap();
        let guard = security.map(|it| Guard::start(it, service.clone(), &config.security).unwrap());
        let backend = Arc::new(Backend {
            metrics: Metrics::new(
                actor_registry,
                store_stats.clone(),
                admission.clone(),
                (view, network.clone()),
                operations,
            )
            .with(map)
            .with(Arc::new(guard.clone())),
            guard,
            service,
            storage_stats: storage.stats,
            publisher: Arc::default(),
            network,
            boots,
            phase: watched,
            admission,
            connection_slots: ConnectionSlots::new(limits.connections, clock.clone()),
            store_stats,
            started: nomad_ports::Clock::monotonic(&*clock),
            demo: Default::default(),
            hold_slots: Default::default(),
            compactions: Default::default(),
            config,
        });
        backend.share_summary();
        backend.share_compaction();
        backend.share_inspection();
        let mut children = vec![membership_spec];
        children.extend(storage.children);
        let root = RootSupervisor::start(&system, "node", children).await.unwrap();
        Self {
            backend,
            store,
            clock,
            phase,
            membership: script,
            known_groups,
            network: network_status,
            root,
        }
    }

    /// Modifies the view and publishes it.
    pub fn update_view(&self, update_view: impl FnOnce(&mut View)) {
        let mut view = View::clone(&self.backend.service.view.load());
        update_view(&mut view);
        self.backend.service.view.publish(view);
    }

    /// Makes requests without a mode fast, so that they need no other member.
    pub fn use_fast_modes(&self) {
        use nomad_core::group::{RetrievalMode, StorageMode};
        self.update_view(|view| {
            view.settings.storage_mode = StorageMode::Fast;
            view.settings.retrieval_mode = RetrievalMode::Fast;
        });
    }

    /// Adds a live voter to the group.
    pub fn add_member(&self, key: u8) {
        let entry =
            MemberEntry { member: Founder::example(key).this, incarnation: 1, permanent: false };
        let node = entry.member.node;
        self.update_view(|view| {
            let table = Arc::make_mut(view.table.as_mut().unwrap());
            table.apply(&TableCommand::Change { add: vec![entry], remove: Vec::new() });
            let epoch = table.epoch();
            table.apply(&TableCommand::Acknowledge { node: table.super_peer, epoch });
            view.voters.insert(node);
            let seen = LivenessObservation {
                liveness: Liveness::Alive,
                last_seen: Some(UnixMs(NOW * 1000)),
                is_linked: false,
            };
            view.observations.insert(node, seen);
        });
    }

    /// Federates the group, as the root of a network with these other groups. They never respond.
    pub fn join_network(&self, others: &[(&str, EntryState, GroupInfo)]) {
        self.update_view(|view| {
            let table = Arc::make_mut(view.table.as_mut().unwrap());
            table.apply(&TableCommand::Federate { floor: HomeEpoch::FIRST });
            let epoch = table.epoch();
            table.apply(&TableCommand::Acknowledge { node: table.super_peer, epoch });
        });
        let own = [("group-TestNode", EntryState::Active, group_info(1.0))];
        let table = network_table(7, &[&own, others].concat());
        self.network.lock().unwrap().table = Some(Arc::new(table));
    }

    /// Stops the actors.
    pub async fn stop(self) {
        self.root.stop().await;
    }
}

fn founder(config: &Config) -> Founder {
    let storage = &config.node.storage;
    Founder {
        this: Member {
            node: NodeId::from_key([7; 32]),
            rest: "127.0.0.1:8080".into(),
            peer: "127.0.0.1:6731".into(),
            storage: "127.0.0.1:6735".into(),
            position: config.node.position,
        },
        permanent: false,
        incarnation: 1,
        capacity: config.node.max_peers as u32,
        world: config.node.world.to_world(),
        settings: Settings {
            storage_mode: storage.storage_mode,
            retrieval_mode: storage.retrieval_mode,
            migration: config.node.group.migration,
            replication_factor: storage.replication_factor as u32,
        },
    }
}

/// Returns a GeoJSON polygon of 100,000 vertices with all their digits: a circle of radius 1 around
/// (-120, 40).
pub fn largest_polygon() -> serde_json::Value {
    let vertex = |index: u32| {
        let angle = f64::from(index % 99_999) * std::f64::consts::TAU / 99_999.0;
        [angle.cos() - 120.0, angle.sin() + 40.0]
    };
    serde_json::json!({ "type": "Polygon", "coordinates": [Vec::from_iter((0..100_000).map(vertex))] })
}

impl TestNode {
    /// Adds a new socket to a listener's arguments, and returns its address.
    pub fn bind(&self, args: &mut ListenerArgs, edge: impl Edge) -> SocketAddr {
        let socket = Arc::new(std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let limits = ListenerLimits {
            admission: self.backend.admission.clone(),
            exempt: Arc::new(Admission::new(8, 1 << 20)),
            connection_slots: self.backend.connection_slots.clone(),
            limits: self.backend.config.limits.clone(),
            tls: None,
        };
        *args = args.clone().with(Arc::clone(&socket), limits, edge);
        socket.local_addr().unwrap()
    }
}
