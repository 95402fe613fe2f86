//! The children of `edge`, `rest` and `grpc`, and the backend that serves their requests.

use std::sync::Arc;

use tokio::sync::watch;

use super::{EDGE, network::NetworkActors};
use crate::{StartError, resources::Resources};
use nomad_actors::held_copies::HeldCopies;
use nomad_api::{
    access::Guard,
    backend::{Backend, Network, NetworkState, NodePhase, service_limits},
    compaction::Compactions,
    grpc,
    metrics::{
        Metrics, NodeInfo, StoreStatsFn, load::LoadCollector, overlay::OverlayCollector,
        storage::StorageCollector,
    },
    rest,
    server::listener::{Listener, ListenerArgs, ListenerMsg},
};
use nomad_network::{GrpcProbe, Links, SwarmOverlay};
use nomad_ports::{Overlay as _, PeerTransport as _};
use nomad_runtime::{Address, supervisor::ChildSpec, worker};
use nomad_security::SecurityError;
use nomad_service::{NodeService, Storage, latency::OperationLatencies};

pub fn wire(
    node: &Resources,
    backend: &Arc<Backend>,
) -> (Vec<Address<ListenerMsg>>, Vec<ChildSpec>) {
    let Resources { system, sockets, limits, .. } = node;
    let Some(sockets) = &sockets.listeners else { return Default::default() };
    let rest = rest::edge(Arc::clone(backend)).listen(
        ListenerArgs::default(),
        Arc::clone(&sockets.rest),
        limits.clients.clone(),
    );
    let grpc = grpc::storage_edge(Arc::clone(backend)).listen(
        ListenerArgs::default(),
        Arc::clone(&sockets.storage),
        limits.clients.clone(),
    );
    let peer_edge = grpc::peer_edge(Arc::clone(backend), Some(node.links.clone()));
    let grpc = peer_edge.listen(grpc, Arc::clone(&sockets.peer), limits.nodes.clone());
    let listener = |(name, args)| worker::<Listener>(system, name, EDGE, args);
    [("rest", rest), ("grpc", grpc)].into_iter().map(listener).unzip()
}

pub fn backend(
    node: &Resources,
    storage: Storage,
    network_actors: &NetworkActors,
    phase: watch::Receiver<NodePhase>,
) -> Result<Arc<Backend>, StartError> {
    let Resources { system, config, view, .. } = node;
    let clients = &node.limits.clients;
    let store = Arc::clone(&node.store);
    let store_stats: StoreStatsFn = Arc::new(move || (store.health(), store.stats()));
    let (filter, log) = (storage.member_filter.clone(), node.log.clone());
    let network =
        network_status(&node.overlay, &node.links, move || filter.refused() + log.refused());
    let latencies = Arc::<OperationLatencies>::default();
    let metrics = Metrics::new(
        Arc::clone(&system.registry),
        Arc::clone(&store_stats),
        Arc::clone(&clients.admission),
        (Arc::clone(view), network.clone()),
        Arc::clone(&latencies),
    );
    let metrics =
        with_collectors(metrics.with(system.pacer.clone()), node, &storage, network_actors);
    let service = Arc::new(NodeService {
        filtered_scan: Default::default(),
        searches: Default::default(),
        system: system.clone(),
        store: storage.writer,
        reads: storage.reads,
        group: storage.group,
        writes: storage.writes,
        map: Arc::clone(&network_actors.map),
        view: Arc::clone(view),
        membership: node.membership.clone(),
        ledger: storage.ledger,
        sweeper: storage.sweeper,
        realtime: network_actors.realtime.clone(),
        revocations: network_actors.revocations.clone(),
        triggers: network_actors.triggers.clone(),
        probe: Arc::new(GrpcProbe { security: node.security.clone() }),
        limits: service_limits(config),
        latencies,
    });
    let metrics = metrics.with(service.clone()).with(Arc::new(LoadCollector(service.clone())));
    let start_guard = |security| Guard::start(security, Arc::clone(&service), &config.security);
    let guard = node.security.clone().map(start_guard).transpose();
    let guard = guard.map_err(|error| SecurityError::invalid("security.tokens", error))?;
    let metrics = metrics.with(Arc::new(guard.clone()));
    let copies = HeldCopies {
        node: view.load().this.node,
        store: node.store.clone(),
        holders: node.overlay.clone(),
        tables: Arc::clone(&node.tables),
        clock: Arc::clone(&system.clock),
        started_at: system.clock.wall(),
    };
    let backend = Arc::new(Backend {
        service,
        compactions: Compactions::new(copies),
        guard,
        storage_stats: storage.stats,
        publisher: Arc::clone(&network_actors.publisher_status),
        network,
        boots: Arc::clone(&node.boots),
        phase,
        config: config.clone(),
        admission: Arc::clone(&clients.admission),
        connection_slots: Arc::clone(&clients.connection_slots),
        metrics,
        store_stats,
        started: system.clock.monotonic(),
        demo: Default::default(),
        hold_slots: Default::default(),
    });
    backend.share_summary();
    backend.share_compaction();
    backend.share_inspection();
    Ok(backend)
}

fn with_collectors(
    metrics: Metrics,
    node: &Resources,
    storage: &Storage,
    network: &NetworkActors,
) -> Metrics {
    metrics
        .with(Arc::new(StorageCollector {
            system: node.system.clone(),
            stats: storage.stats.clone(),
            reads: storage.reads.clone(),
        }))
        .with(Arc::new(OverlayCollector {
            clock: Arc::clone(&node.system.clock),
            publisher: Arc::clone(&network.publisher_status),
            holders: node.overlay.clone(),
            store: node.store.clone(),
        }))
        .with(node.boots.clone())
        .with(network.homes_status.clone())
        .with(network.map.clone())
        .with(network.settler_status.clone())
        .with(node.limits.clients.connection_slots.clone())
        .with(Arc::new(NodeInfo {
            node_id: node.identity.node.to_string(),
            name: node.config.node.name.clone().unwrap_or_default(),
        }))
}

/// Returns the accessors through which status and metrics read the overlay and the links.
fn network_status(
    overlay: &Arc<SwarmOverlay>,
    links: &Arc<Links>,
    refused: impl Fn() -> u64 + Send + Sync + 'static,
) -> Network {
    let (known, state, links) = (Arc::clone(overlay), Arc::clone(overlay), Arc::clone(links));
    Network {
        known_groups: Arc::new(move |near| known.known(near)),
        state: Arc::new(move || {
            let (sent, checksum_failures) = (links.sent(), links.checksum_failures());
            let links = links.link_stats();
            NetworkState {
                overlay: state.state(),
                names: links
                    .iter()
                    .filter_map(|link| Some((link.node, link.name.clone()?)))
                    .collect(),
                links: links.iter().filter(|link| link.up_since.is_some()).count() as u64,
                non_member_messages: refused(),
                checksum_failures,
                sent,
            }
        }),
    }
}
