//! The resources that a node opens before its first actor runs, and that outlive every actor:
//! sockets, links, overlay, store and Raft log. Everything that can prevent a start fails here.

use std::{path::Path, sync::Arc, time::Duration};

use tracing::{error, warn};

use crate::{
    DataDirError, StartError, StartOptions,
    boot::{Boot, Sequences},
    identity::Identity,
    limits::NodeLimits,
    membership_config,
    membership_file::MembershipFile,
    ports::NodePorts,
    sockets::{Listeners, NodeSockets},
    tree,
};
use nomad_actors::{
    group_view::{GroupView, ViewCell},
    handles::{boot_registry::SharedBootRegistry, network::TableStore},
    messages::membership::MembershipMsg,
    peer_links::PeerLinks,
};
use nomad_api::{
    server::listener::{Listener, ListenerArgs},
    startup::{StartupGrpcEdge, StartupResponder, StartupRestEdge},
};
use nomad_config::Config;
use nomad_consensus::{RaftConsensus, RaftOptions, RaftTimes};
use nomad_core::{
    boot::BootRegistry,
    group::view::{Founder, View},
    model::{hlc::Skew, node_id::NodeId},
};
use nomad_network::{
    LinkOptions, Links, OverlayHooks, SwarmOverlay,
    link::{enable_keep_alive, heartbeat_interval},
    overlay::OverlayOptions,
};
use nomad_ports::{
    Clock, Entropy, Files, GroupClock, MembershipStore as _, ObjectStore, RevocationSender,
    object_store::StoreError, peer_transport::LinkEvent,
};
use nomad_runtime::{ActorSystem, Address, RequestContext, TraceRecorder, supervisor::ChildSpec};
use nomad_security::{NodeSecurity, ReloadTask};
use nomad_storage::{FaultInjector, NodeStore, StoreOpenError, StoreOptions};

pub struct Resources {
    pub config: Config,
    pub system: ActorSystem,
    pub limits: NodeLimits,
    pub founder: Founder,
    pub view: GroupView,
    pub identity: Identity,
    pub sockets: NodeSockets,
    /// Created before its actor, because the links report to it.
    pub membership: Address<MembershipMsg>,
    pub links: Arc<Links>,
    pub peer_links: Arc<PeerLinks>,
    pub peer_links_spec: ChildSpec,
    pub overlay: Arc<SwarmOverlay>,
    pub store: Arc<dyn NodeStore>,
    pub log: RaftConsensus,
    pub raft_times: RaftTimes,
    pub boot: Boot,
    pub boots: Arc<SharedBootRegistry>,
    pub tables: Arc<TableStore>,
    pub revocations: RevocationSender,
    /// `None` for an open node.
    pub security: Option<Arc<NodeSecurity>>,
    pub reload: Option<ReloadTask>,
    pub files: Arc<dyn Files>,
}

impl Resources {
    pub async fn open(options: StartOptions, ports: NodePorts) -> Result<Self, StartError> {
        let StartOptions { config, permanent, accept_restored, clock, faults, .. } = options;
        let NodePorts { entropy, files, boot_markers, open_store, log_disk, files_max, network } =
            ports;
        let skew = Skew { max_ms: config.clock.max_skew.as_millis() as u64 };
        let group_clock = GroupClock::new(clock, skew);
        let system = actor_system(&config, group_clock.clone(), entropy);
        let mut limits = NodeLimits::new(&config, files_max, &system.clock);
        let dir = files.dir();
        let identity = Identity::load_or_create(&*files, &*system.entropy)?;
        let revocations = crate::revocations_file::load(&files)?;
        let security = crate::security::open(&config, identity.node, revocations.subscribe())?;
        let reload = security.as_ref().map(NodeSecurity::spawn_reload);
        if let Some(security) = &security {
            limits.enable_tls(security, &system.clock);
        }
        let sockets = match &network {
            None => NodeSockets::bind(config.node.listen, &config.node.ports, &*system.entropy)?,
            Some(network) => NodeSockets::unbound(network.ip(), &config.node.ports),
        };
        let founder = membership_config::founder(&config, permanent, &identity, &sockets);
        let view = ViewCell::new(View::discovering(&founder));

        let membership = Address::new(&system, "membership", tree::GROUP);
        let links = open_links(&config, &system, group_clock, &identity, &sockets, &membership)?;
        if let Some(security) = &security {
            links.set_security(Arc::clone(security));
        }
        let (peer_links, peer_links_spec) =
            PeerLinks::new(&system, tree::GROUP, identity.node, links.clone());
        let overlay =
            overlay_options(&config, &system, &identity, &limits, security.clone(), &files);
        let overlay = match &network {
            None => SwarmOverlay::bind(overlay).await?,
            Some(network) => {
                links.set_dialer(network.dialer());
                let swarms = network.swarms(identity.node, overlay.connections_max);
                SwarmOverlay::open(overlay, swarms).await?
            }
        };

        let serve =
            |listeners| serve_while_starting(listeners, &limits, (identity.node, &config), &system);
        let _listening = sockets.listeners.as_ref().map(serve).transpose()?;
        let sequences = Sequences::default();
        let store_options = store_options(&config, &system, identity.node, &sequences, dir, faults);
        let store = nomad_ports::spawn_blocking(|| open_store(store_options)).await;
        let store = store.map_err(|panic| StartError::Actors(panic.to_string()))??;
        let tables = crate::network_file::open(Arc::clone(&files))?;
        let aging = Arc::clone(&tables);
        overlay.set_location_store(store.clone(), Box::new(move |now| aging.aging_time(now)));

        // The log comes last, because it rejoins the group at once: a node that is still replaying a
        // long journal must not count as a voter.
        let raft_options = raft_options(&config, &system, &identity, &sequences, dir);
        let raft_options = RaftOptions { memory: log_disk, ..raft_options };
        let raft_times = raft_options.times;
        let log = RaftConsensus::open(raft_options, links.clone()).await?;
        let incarnation = current_incarnation(&files, &log).await?;
        let machine = (&files, &*boot_markers);
        let boot =
            Boot::begin(machine, (identity.node, incarnation), &sequences, &*system.entropy)?;
        let boots = open_boot_registry(&boot, &store, &view, sequences, dir, accept_restored)?;
        overlay.set_hooks(overlay_hooks(&boot, &links));
        log.start(boots.boot_acks()).await?;
        links.set_boot_registry(boots.clone());
        Ok(Self {
            config,
            system,
            limits,
            founder,
            view,
            identity,
            sockets,
            membership,
            links,
            peer_links,
            peer_links_spec,
            overlay,
            store,
            log,
            raft_times,
            boot,
            boots,
            tables,
            revocations,
            security,
            reload,
            files,
        })
    }
}

fn actor_system(config: &Config, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> ActorSystem {
    let recorder = TraceRecorder::new(config.trace.records, Arc::clone(&clock), entropy.clone());
    ActorSystem::new(clock, entropy, Arc::new(recorder))
}

fn open_links(
    config: &Config,
    system: &ActorSystem,
    clock: Arc<GroupClock>,
    identity: &Identity,
    sockets: &NodeSockets,
    membership: &Address<MembershipMsg>,
) -> Result<Arc<Links>, StartError> {
    let (membership, from) = (membership.clone(), Arc::<str>::from("peer_links"));
    let on_event = move |event: LinkEvent| {
        membership.tell(&from, RequestContext::default(), MembershipMsg::Link(event));
    };
    let options = LinkOptions {
        name: config.node.name.clone().unwrap_or_default(),
        guests_max: config.limits.group_links,
        keep_alive_interval: heartbeat_interval(config.node.max_peers) + Duration::from_secs(4),
        ..LinkOptions::new(&config.network.name, config.node.storage.max_object_bytes)
    };
    let entropy = Arc::clone(&system.entropy);
    let links = Links::new(identity.key.clone(), options, clock, entropy, Arc::new(on_event))?;
    // Lets inbound streams detect a dead connection too.
    let enable = |listeners: &Listeners| enable_keep_alive(&listeners.peer);
    sockets.listeners.iter().try_for_each(enable).map_err(|source| StartError::Bind {
        listener: "peer",
        address: sockets.peer_address,
        key: "node.ports.peer",
        source,
    })?;
    Ok(links)
}

fn overlay_options(
    config: &Config,
    system: &ActorSystem,
    identity: &Identity,
    limits: &NodeLimits,
    security: Option<Arc<NodeSecurity>>,
    files: &Arc<dyn Files>,
) -> OverlayOptions {
    OverlayOptions {
        keypair: identity.key.clone(),
        network: config.network.name.clone(),
        listen: config.node.listen,
        port: config.node.ports.overlay,
        hostname: config.node.network_hostnames.overlay_hostname.clone(),
        peers: config.bootstrap.peers.clone(),
        dns: config.bootstrap.dns.clone(),
        mdns: config.bootstrap.mdns,
        connections_max: limits.overlay_connections,
        discovery_window: config.bootstrap.discovery_window,
        dht_bootstrap: config.schedule.dht_bootstrap,
        files: Some(Arc::clone(files)),
        entropy: Arc::clone(&system.entropy),
        clock: Arc::clone(&system.clock),
        security,
    }
}

fn overlay_hooks(boot: &Boot, links: &Arc<Links>) -> OverlayHooks {
    let (verified, identifying) = (Arc::clone(links), Arc::clone(links));
    OverlayHooks {
        boot: boot.history.boot,
        has_verified_link: Box::new(move |node| verified.has_verified_link(node)),
        identify: Box::new(move |address| identifying.spawn_identify(address)),
    }
}

fn store_options(
    config: &Config,
    system: &ActorSystem,
    node: NodeId,
    sequences: &Sequences,
    dir: &Path,
    faults: Option<FaultInjector>,
) -> StoreOptions {
    // A program that embeds a node sets the field, and the loader's rule does not apply.
    let is_quota_set = config.overlay.max_bytes != Config::default().overlay.max_bytes;
    StoreOptions {
        sequence: Arc::clone(&sequences.store),
        durability: config.node.storage.durability,
        cache_bytes: config.node.storage.cache_bytes,
        extra_cache_bytes: crate::memory_limit::extra_cache_bytes(&config.node.storage),
        search_cache_bytes: config.node.storage.search_cache_bytes,
        min_free_bytes: config.node.storage.min_free_bytes,
        health_check: config.schedule.health_check,
        max_object_bytes: config.node.storage.max_object_bytes,
        held_bytes_max: config.overlay.max_bytes,
        held_disk_percent: if is_quota_set { 0 } else { config.overlay.disk_percent },
        node_tag: node.tag(),
        clock: Arc::clone(&system.clock),
        faults,
        ..StoreOptions::new(dir.join("store"))
    }
}

fn raft_options(
    config: &Config,
    system: &ActorSystem,
    identity: &Identity,
    sequences: &Sequences,
    dir: &Path,
) -> RaftOptions {
    let (founder, entropy) = (identity.clone(), Arc::clone(&system.entropy));
    RaftOptions {
        times: RaftTimes::for_round_trip(config.group.max_round_trip),
        sequence: Arc::clone(&sequences.log),
        credentials_factory: Some(Arc::new(move |incarnation| {
            founder.create_group_credentials(incarnation, &*entropy)
        })),
        ..RaftOptions::new(dir.join("group"), identity.node)
    }
}

/// Loads the boot records of the other members, for rollback and clone detection (rules 16 to 20).
fn open_boot_registry(
    boot: &Boot,
    store: &Arc<dyn NodeStore>,
    view: &GroupView,
    sequences: Sequences,
    dir: &Path,
    accept_restored: bool,
) -> Result<Arc<SharedBootRegistry>, StoreOpenError> {
    let unreadable = |error: StoreError| StoreOpenError::from_read(dir, &error);
    if accept_restored {
        error!("--accept-restored: discarding the recorded progress of the other members");
        store.clear_boot_records().map_err(unreadable)?;
    }
    let (node, records) = (view.load().this.node, store.boot_records().map_err(unreadable)?);
    let port: Arc<dyn ObjectStore> = store.clone();
    let boots = SharedBootRegistry::new(
        BootRegistry::new(node, boot.history.clone(), records),
        boot.writer(),
        move || sequences.durable_seq(),
        Arc::downgrade(&port),
        Arc::clone(view),
    );
    store.attach_boot_registry(boots.clone());
    if boot.is_clone {
        boots.supersede(&format!(
            "superseded: {node} is already running on this machine with another data directory, \
             and {} is a copy of it. Stop one of them, or start this one with --rejoin-as-new to \
             make it a new node",
            dir.display()
        ));
    }
    Ok(boots)
}

/// Responds on all listeners that the node is alive and starting, until the result is dropped.
fn serve_while_starting(
    sockets: &Listeners,
    node_limits: &NodeLimits,
    (node, config): (NodeId, &Config),
    system: &ActorSystem,
) -> Result<Listener, StartError> {
    let starting = StartupResponder::new(node, Arc::clone(&system.recorder));
    let grpc = StartupGrpcEdge(starting.clone());
    let origins = config.rest.cors.origins.as_slice().into();
    let rest = StartupRestEdge { responder: starting, origins };
    let args = ListenerArgs::default()
        .with(Arc::clone(&sockets.rest), node_limits.clients.clone(), rest)
        .with(Arc::clone(&sockets.storage), node_limits.clients.clone(), grpc.clone())
        .with(Arc::clone(&sockets.peer), node_limits.nodes.clone(), grpc);
    Listener::open(&args, tokio::spawn).map_err(StartError::Actors)
}

/// Returns the node's incarnation. A node that has lost its log gets a new one: with an empty log
/// under the same incarnation it could vote twice in a term.
async fn current_incarnation(
    files: &Arc<dyn Files>,
    log: &RaftConsensus,
) -> Result<u64, DataDirError> {
    let file = MembershipFile::new(files);
    let io = |source| DataDirError::Io { path: files.path("membership.json"), source };
    let mut hard_state = file.load().map_err(io)?.unwrap_or_default();
    let is_lost = hard_state.group.is_some() && !log.has_group().await;
    if let Some(group) = hard_state.group.take_if(|_| is_lost) {
        let incarnation = hard_state.incarnation;
        warn!(
            group,
            claim = incarnation,
            "the group's log is missing: this node rejoins as a new member"
        );
        hard_state.incarnation += 1;
        file.save(&hard_state).map_err(io)?;
    }
    Ok(hard_state.incarnation)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use nomad_config::PortsConfig;
    use nomad_ports::{OsEntropy, SystemClock};
    use nomad_security::{NetworkKey, client::ClientTls};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpStream,
    };
    use tokio_util::either::Either;

    use super::*;

    #[tokio::test]
    async fn node_reports_starting_until_store_opens() {
        let (clock, entropy) = (Arc::new(SystemClock::new()), Arc::new(OsEntropy));
        let recorder = Arc::new(TraceRecorder::new(128, clock.clone(), entropy.clone()));
        let system = ActorSystem::new(clock, entropy, recorder);
        let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let sockets = NodeSockets::bind(ip, &PortsConfig::default(), &OsEntropy).unwrap();
        let mut config = Config::default();
        let key = NetworkKey::generate("test").unwrap();
        config.security.network_key = Some(key.to_pem().into());
        let tls = ClientTls::with_authority(&key.certificates_pem(), None).unwrap();
        let node = NodeId::from_key([7; 32]);
        let security = NodeSecurity::open(&config, node, RevocationSender::default().subscribe());
        let mut node_limits = NodeLimits::new(&config, 1_024, &system.clock);
        for is_secure in [false, true] {
            if is_secure {
                node_limits.enable_tls(security.as_ref().unwrap().as_ref().unwrap(), &system.clock);
            }
            let listeners = sockets.listeners.as_ref().unwrap();
            let listening =
                serve_while_starting(listeners, &node_limits, (node, &config), &system).unwrap();
            let ask = async |path: &str| {
                let stream = TcpStream::connect(sockets.rest_address).await.unwrap();
                let mut stream = match is_secure {
                    true => Either::Left(tls.connect("localhost", stream, &[]).await.unwrap()),
                    false => Either::Right(stream),
                };
                let request =
                    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
                stream.write_all(request.as_bytes()).await.unwrap();
                let mut response = String::new();
                stream.read_to_string(&mut response).await.unwrap();
                response
            };
            let alive = ask("/healthz").await;
            assert!(
                alive.starts_with("HTTP/1.1 200") && alive.contains(&node.to_string()),
                "{alive}"
            );
            for path in ["/readyz", "/nomad/v1/objects/a", "/metrics"] {
                let refused = ask(path).await;
                assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
                assert!(refused.contains("the node is starting"), "{refused}");
            }
            drop(listening);
        }
    }
}
