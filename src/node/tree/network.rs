//! The children of `network`: `overlay`, `network_table`, `losses`, `publisher`, `homes`, `settler`,
//! `balancer`, `live_positions`, `watcher`, `revocations`, `trigger_rules`, `fence_watcher` and `triggers`.

use std::sync::Arc;

use tokio::sync::watch;

use super::NETWORK;
use crate::resources::Resources;
use nomad_actors::{
    balancer::{BalancerActor, BalancerArgs},
    handles::{
        network::NetworkHandle,
        peer_client::{PeerClient, RemotePeers},
    },
    homes::{HomesActor, HomesArgs, HomesRpcHandler, HomesStatusCell},
    losses::{LossesActor, LossesArgs},
    messages::{membership::GroupExtent, network_table::NetworkTableMsg, publisher::PublisherMsg},
    network_table::{NetworkTableActor, NetworkTableArgs},
    overlay::OverlayActor,
    publisher::{PublisherActor, PublisherArgs, PublisherStatus},
    rpc::{
        group_client::{GroupClient, GroupRpcHandler, GroupService, LocalGroup},
        handler::RpcHandler,
    },
    settler::{SettlerActor, SettlerArgs, SettlerStatusCell},
};
use nomad_api::{backend::realtime_options, webhook::WebhookSender};
use nomad_config::SpatialConfig;
use nomad_core::{
    balance::balancer::BalancerOptions, group::advert_cache::ReceivedAdvert,
    home::settler::SettlerOptions,
};
use nomad_ports::{Consensus as _, Overlay as _, peer_transport::Service};
use nomad_runtime::{Address, supervisor::ChildSpec, worker, worker_at};
use nomad_service::{
    Realtime, RemoteGroups, RevocationsHandle, SpatialRpcHandler, Storage, Triggers, WorldMap,
};

/// The children, and the state that they share with other parts of the node.
pub struct NetworkActors {
    pub children: Vec<ChildSpec>,
    pub map: Arc<WorldMap>,
    pub realtime: Realtime,
    pub revocations: RevocationsHandle,
    pub triggers: Triggers,
    pub publisher_status: Arc<PublisherStatus>,
    pub homes_status: Arc<HomesStatusCell>,
    pub settler_status: Arc<SettlerStatusCell>,
    /// The extent of this node's objects, which `settler` measures.
    pub extent: Arc<watch::Sender<GroupExtent>>,
}

/// What the storage actors need of the children, before those exist.
pub struct NetworkAddresses {
    own: LocalGroup,
    table: Address<NetworkTableMsg>,
    map: Arc<WorldMap>,
    pub publisher: Address<PublisherMsg>,
    pub remote: Arc<RemoteGroups>,
}

impl NetworkAddresses {
    pub fn new(node: &Resources) -> Self {
        let Resources { system, overlay, .. } = node;
        let own = LocalGroup { view: Arc::clone(&node.view), log: node.log.watch() };
        let groups =
            GroupClient::new(system.clone(), own.clone(), node.links.clone(), overlay.clone())
                .with_network(node.tables.watch());
        let table = Address::new(system, "network_table", NETWORK);
        let map = Arc::new(world_map(node));
        let selector_map = Arc::clone(&map);
        let remote = Arc::new(RemoteGroups {
            homes: Address::new(system, "homes", NETWORK),
            holders: overlay.clone(),
            spatial: groups.with_service(Service::Spatial),
            locations: groups.with_service(Service::Location),
            feeds: groups.with_service(Service::RemoteFeed),
            live_moves: groups.with_service(Service::RemoteLive),
            groups,
            network: NetworkHandle::new(Arc::clone(&node.tables), table.clone()),
            selector: Arc::new(move || Arc::clone(&selector_map.known().selector)),
            hint_bytes_max: node.config.network.hint_bytes,
        });
        Self { own, table, map, publisher: Address::new(system, "publisher", NETWORK), remote }
    }

    /// Serves the requests of other groups.
    fn serve(&self, node: &Resources, service: Service, handler: impl GroupService) {
        node.links.serve(service, Arc::new(GroupRpcHandler::new(self.own.clone(), handler)));
    }
}

pub fn wire(node: &Resources, storage: &Storage, addresses: &NetworkAddresses) -> NetworkActors {
    let Resources { system, overlay, .. } = node;
    let map = Arc::clone(&addresses.map);
    let (realtime, realtime_specs) =
        Realtime::new(NETWORK, storage, &map, realtime_options(&node.config));
    let (revocations, revocations_spec) = wire_revocations(node, storage, addresses);
    let (triggers, trigger_specs) = wire_triggers(node, storage, addresses, &map);
    let mut actors = NetworkActors {
        children: Vec::new(),
        map,
        realtime,
        revocations,
        triggers,
        publisher_status: Arc::default(),
        homes_status: Arc::default(),
        settler_status: Arc::default(),
        extent: Arc::default(),
    };

    let (_, overlay_spec) = worker::<OverlayActor>(system, "overlay", NETWORK, overlay.clone());
    let homes_spec = actors.homes(node, storage, addresses);
    let table_spec = wire_network_table(node, storage, addresses);
    let (tables, location_store) = (Arc::clone(&node.tables), node.store.clone());
    let args = LossesArgs { tables, location_store, homes: addresses.remote.homes.clone() };
    let (_, losses_spec) = worker::<LossesActor>(system, "losses", NETWORK, args);
    let publisher_spec = actors.publisher(node, storage, addresses);
    let settler_spec = actors.settler(node, storage, addresses);
    actors.children =
        vec![overlay_spec, table_spec, losses_spec, publisher_spec, homes_spec, settler_spec];
    actors.children.push(wire_balancer(node, storage, addresses));
    actors.children.extend(realtime_specs);
    actors.children.push(revocations_spec);
    actors.children.extend(trigger_specs);

    let live = actors.realtime.live_handler.clone();
    node.links.serve(Service::Live, storage.member_filter.wrap(Service::Live, live.clone()));
    addresses.serve(node, Service::RemoteLive, live);
    addresses.serve(node, Service::RemoteFeed, storage.feed.clone());
    addresses.serve(node, Service::Spatial, SpatialRpcHandler(storage.reads.clone()));
    addresses.serve(node, Service::Location, storage.group.clone());
    actors
}

fn world_map(node: &Resources) -> WorldMap {
    let (overlay, tables) = (node.overlay.clone(), Arc::clone(&node.tables));
    let clock = Arc::clone(&node.system.clock);
    let adverts = move || {
        let own = overlay
            .own_advert()
            .map(|advert| ReceivedAdvert { advert, received_at: clock.monotonic() });
        overlay.adverts().into_iter().chain(own).collect()
    };
    let (view, clock) = (Arc::clone(&node.view), Arc::clone(&node.system.clock));
    WorldMap::new(view, Arc::new(move || tables.status()), Arc::new(adverts), clock)
}

impl NetworkActors {
    fn homes(
        &self,
        node: &Resources,
        storage: &Storage,
        addresses: &NetworkAddresses,
    ) -> ChildSpec {
        let NetworkAddresses { own, remote, .. } = addresses;
        let args = HomesArgs {
            own: own.clone(),
            router: storage.router.clone(),
            store: node.store.clone(),
            groups: remote.groups.clone(),
            holders: node.overlay.clone(),
            publisher: storage.feed.publisher.clone(),
            overlay: node.overlay.clone(),
            selector: Arc::clone(&remote.selector),
            network: remote.network.clone(),
            conflicts: storage.conflicts.clone(),
            status_cell: Arc::clone(&self.homes_status),
        };
        let (system, homes) = (node.system.clone(), remote.homes.clone());
        addresses.serve(node, Service::Home, HomesRpcHandler { system, homes });
        worker_at::<HomesActor>(&node.system, &remote.homes, args)
    }

    fn publisher(
        &self,
        node: &Resources,
        storage: &Storage,
        addresses: &NetworkAddresses,
    ) -> ChildSpec {
        let NetworkAddresses { own, publisher, .. } = addresses;
        let config = &node.config.overlay;
        let args = PublisherArgs {
            store: node.store.clone(),
            holders: node.overlay.clone(),
            transport: node.links.clone(),
            registers: Arc::clone(&storage.register_client),
            own: own.clone(),
            tables: Arc::clone(&node.tables),
            mode: config.mode,
            defers_reports: config.defer_reports,
            inline_bytes: config.inline_bytes,
            bandwidth: config.bandwidth,
            status: Arc::clone(&self.publisher_status),
        };
        // The publisher itself ignores nodes that are no members.
        let handler = RpcHandler::new(node.system.clone(), publisher.clone());
        node.links.serve(Service::Publisher, Arc::new(handler));
        worker_at::<PublisherActor>(&node.system, publisher, args)
    }

    fn settler(
        &self,
        node: &Resources,
        storage: &Storage,
        addresses: &NetworkAddresses,
    ) -> ChildSpec {
        let SpatialConfig { margin, settle_after, settle_rate, .. } = node.config.spatial;
        let args = SettlerArgs {
            options: SettlerOptions::new(
                margin,
                settle_after.as_micros() as u64,
                settle_rate as u64,
            ),
            store: node.store.clone(),
            view: Arc::clone(&node.view),
            selector: Arc::clone(&addresses.remote.selector),
            census: Arc::clone(&storage.census),
            catalog: storage.writes.catalog.clone(),
            homes: storage.homes.clone(),
            extent_watch: Arc::clone(&self.extent),
            status_cell: Arc::clone(&self.settler_status),
        };
        worker::<SettlerActor>(&node.system, "settler", NETWORK, args).1
    }
}

fn wire_balancer(node: &Resources, storage: &Storage, addresses: &NetworkAddresses) -> ChildSpec {
    let config = &node.config.network;
    let args = BalancerArgs {
        options: BalancerOptions {
            after_us: config.balance_after.as_micros() as u64,
            floor: config.balance_floor(),
            margin: node.config.spatial.margin,
        },
        view: Arc::clone(&node.view),
        network: addresses.remote.network.clone(),
        collect: storage.group.load.collect_loads_fn(),
    };
    worker::<BalancerActor>(&node.system, "balancer", NETWORK, args).1
}

fn wire_network_table(
    node: &Resources,
    storage: &Storage,
    addresses: &NetworkAddresses,
) -> ChildSpec {
    let NetworkAddresses { own, table, remote, .. } = addresses;
    let ledger = Arc::clone(&storage.stats.ledger);
    let args = NetworkTableArgs {
        own: own.clone(),
        tables: Arc::clone(&node.tables),
        groups: remote.groups.with_service(Service::Network),
        remote_homes: remote.groups.clone(),
        transport: node.links.clone(),
        overlay: node.overlay.clone(),
        store: node.store.clone(),
        router: storage.router.clone(),
        homes: remote.homes.clone(),
        membership: node.membership.clone(),
        balance: node.config.network.balance,
        object_count: Arc::new(move || ledger.read().count.objects),
    };
    let (service, members) = storage.member_filter.serve(table);
    node.links.serve(service, members);
    addresses.serve(node, Service::Network, table.clone());
    worker_at::<NetworkTableActor>(&node.system, table, args)
}

fn wire_triggers(
    node: &Resources,
    storage: &Storage,
    addresses: &NetworkAddresses,
    map: &Arc<WorldMap>,
) -> (Triggers, [ChildSpec; 3]) {
    let webhooks = WebhookSender::new(&node.config.triggers, Arc::clone(&node.system.clock));
    let (triggers, specs) = Triggers::new(NETWORK, storage, map, Arc::new(webhooks));
    let (service, members) = storage.member_filter.serve(&storage.triggers);
    node.links.serve(service, members);
    addresses.serve(node, Service::RemoteTriggers, triggers.peers.clone());
    (triggers, specs)
}

fn wire_revocations(
    node: &Resources,
    storage: &Storage,
    addresses: &NetworkAddresses,
) -> (RevocationsHandle, ChildSpec) {
    let groups = addresses.remote.groups.with_service(Service::RemoteRevocations);
    let client = PeerClient {
        system: node.system.clone(),
        view: Arc::clone(&node.view),
        transport: node.links.clone(),
        remote: Some(RemotePeers { groups, network: addresses.remote.network.clone() }),
    };
    let store = crate::revocations_file::store(&node.files, node.revocations.clone());
    let (handle, spec) = RevocationsHandle::new(NETWORK, client, store, node.security.is_some());
    let (service, members) = storage.member_filter.serve(&handle.actor);
    node.links.serve(service, members);
    addresses.serve(node, Service::RemoteRevocations, handle.actor.clone());
    (handle, spec)
}
