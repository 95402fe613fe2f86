//! The children of `network`: `overlay`, `network_table`, `losses`, `publisher`, `homes`, `settler`,
//! `live_positions`, `watcher` and `revocations`.

use std::sync::Arc;

use tokio::sync::watch;

use super::NETWORK;
use crate::resources::Resources;
use nomad_actors::{
    homes::{HomesActor, HomesArgs, HomesMsg, HomesRpcHandler, HomesStatusCell},
    losses::{LossesActor, LossesArgs},
    network_table::{
        GroupNetworkHandler, MemberNetworkHandler, NetworkHandle, NetworkTableActor,
        NetworkTableArgs, NetworkTableMsg,
    },
    overlay::{OverlayActor, OverlayArgs},
    publisher::{PublisherActor, PublisherArgs, PublisherStatus},
    revocations::{GroupRevocationsHandler, MemberRevocationsHandler, RevocationPeers},
    rpc::{
        group_client::{GroupClient, GroupRpcHandler, LocalGroup},
        handler::RpcHandler,
    },
    settler::{CellsProvider, GroupExtent, SettlerActor, SettlerArgs, SettlerStatusCell},
};
use nomad_api::backend::realtime_options;
use nomad_config::SpatialConfig;
use nomad_core::{group::advert_cache::ReceivedAdvert, home::settler::SettlerOptions};
use nomad_ports::{Consensus as _, Overlay as _, peer_transport::Service};
use nomad_runtime::{Address, supervisor::ChildSpec, worker, worker_at};
use nomad_service::{
    GroupReadRpcHandler, Realtime, RemoteGroups, RevocationsHandle, SpatialRpcHandler, Storage,
    WorldMap,
};

/// The children, and the state that they share with other parts of the node.
pub struct NetworkActors {
    pub children: Vec<ChildSpec>,
    pub map: Arc<WorldMap>,
    pub realtime: Realtime,
    pub revocations: RevocationsHandle,
    pub publisher_status: Arc<PublisherStatus>,
    pub homes_status: Arc<HomesStatusCell>,
    pub settler_status: Arc<SettlerStatusCell>,
    /// The extent of this node's objects, which `settler` measures.
    pub extent: Arc<watch::Sender<GroupExtent>>,
}

pub fn wire(node: &Resources, storage: &Storage) -> NetworkActors {
    let Resources { system, overlay, .. } = node;
    let own = LocalGroup { view: Arc::clone(&node.view), log: node.log.watch() };
    let groups = GroupClient::new(system.clone(), own.clone(), node.links.clone(), overlay.clone())
        .with_network(node.tables.watch());
    let network_table = Address::new(system, "network_table", NETWORK);
    let network = NetworkHandle::new(Arc::clone(&node.tables), network_table.clone());
    let map = Arc::new(world_map(node));
    let (realtime, realtime_specs) =
        Realtime::new(NETWORK, storage, &map, realtime_options(&node.config));
    let (revocations, revocations_spec) = wire_revocations(node, storage, (&own, &groups));
    let mut actors = NetworkActors {
        children: Vec::new(),
        map,
        realtime,
        revocations,
        publisher_status: Arc::default(),
        homes_status: Arc::default(),
        settler_status: Arc::default(),
        extent: Arc::default(),
    };

    let args = OverlayArgs { run: overlay.clone() };
    let (_, overlay_spec) = worker::<OverlayActor>(system, "overlay", NETWORK, args);
    let (homes, homes_spec) = actors.homes(node, storage, (&own, &groups), &network);
    let table_spec = wire_network_table(node, storage, (&own, &groups), &homes, network_table);
    let (tables, location_store) = (Arc::clone(&node.tables), node.store.clone());
    let args = LossesArgs { tables, location_store, homes: homes.clone() };
    let (_, losses_spec) = worker::<LossesActor>(system, "losses", NETWORK, args);
    let publisher_spec = actors.publisher(node, storage, &own);
    let settler_spec = actors.settler(node, storage);
    actors.children =
        vec![overlay_spec, table_spec, losses_spec, publisher_spec, homes_spec, settler_spec];
    actors.children.extend(realtime_specs);
    actors.children.push(revocations_spec);

    let (feed, live) = (storage.feed.clone(), actors.realtime.live_handler.clone());
    node.links.serve(Service::RemoteFeed, Arc::new(GroupRpcHandler::new(own.clone(), feed)));
    node.links.serve(Service::Live, storage.member_filter.wrap(Service::Live, live.clone()));
    node.links.serve(Service::RemoteLive, Arc::new(GroupRpcHandler::new(own.clone(), live)));
    let handler = SpatialRpcHandler::new(storage.reads.clone());
    node.links.serve(Service::Spatial, Arc::new(GroupRpcHandler::new(own.clone(), handler)));
    let handler = GroupReadRpcHandler::new(storage.reads.clone());
    node.links.serve(Service::Location, Arc::new(GroupRpcHandler::new(own, handler)));
    // Nothing else sets it.
    let _ = storage.remote.set(RemoteGroups {
        homes,
        holders: overlay.clone(),
        spatial: groups.with_service(Service::Spatial),
        locations: groups.with_service(Service::Location),
        feeds: groups.with_service(Service::RemoteFeed),
        live_moves: groups.with_service(Service::RemoteLive),
        groups,
        network,
    });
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
    fn cells(&self) -> CellsProvider {
        let map = Arc::clone(&self.map);
        Arc::new(move || map.cells())
    }

    fn homes(
        &self,
        node: &Resources,
        storage: &Storage,
        (own, groups): (&LocalGroup, &GroupClient),
        network: &NetworkHandle,
    ) -> (Address<HomesMsg>, ChildSpec) {
        let args = HomesArgs {
            own: own.clone(),
            router: storage.router.clone(),
            store: node.store.clone(),
            groups: groups.clone(),
            holders: node.overlay.clone(),
            publisher: storage.feed.publisher.clone(),
            overlay: node.overlay.clone(),
            cells: self.cells(),
            network: network.clone(),
            save_fork_loser: storage.save_fork_loser.clone(),
            save_adoption: storage.save_adoption.clone(),
            status_cell: Arc::clone(&self.homes_status),
        };
        let (homes, spec) = worker::<HomesActor>(&node.system, "homes", NETWORK, args);
        let handler = HomesRpcHandler::new(node.system.clone(), homes.clone());
        node.links.serve(Service::Home, Arc::new(GroupRpcHandler::new(own.clone(), handler)));
        (homes, spec)
    }

    fn publisher(&self, node: &Resources, storage: &Storage, own: &LocalGroup) -> ChildSpec {
        let config = &node.config.overlay;
        let args = PublisherArgs {
            store: node.store.clone(),
            holders: node.overlay.clone(),
            transport: node.links.clone(),
            registers: Arc::clone(&storage.register_client),
            own: own.clone(),
            mode: config.mode,
            inline_bytes: config.inline_bytes,
            bandwidth: config.bandwidth,
            status: Arc::clone(&self.publisher_status),
        };
        let (publisher, spec) = worker::<PublisherActor>(&node.system, "publisher", NETWORK, args);
        // The publisher itself ignores nodes that are no members.
        let handler = RpcHandler::new(node.system.clone(), publisher.clone());
        node.links.serve(Service::Publisher, Arc::new(handler));
        storage.feed.publisher.bind(publisher, Arc::clone(&node.view));
        spec
    }

    fn settler(&self, node: &Resources, storage: &Storage) -> ChildSpec {
        let SpatialConfig { margin, settle_after, settle_rate, .. } = node.config.spatial;
        let args = SettlerArgs {
            options: SettlerOptions::new(
                margin,
                settle_after.as_micros() as u64,
                settle_rate as u64,
            ),
            store: node.store.clone(),
            view: Arc::clone(&node.view),
            cells: self.cells(),
            transfer: storage.writes.transfer_fn(),
            extent_watch: Arc::clone(&self.extent),
            status_cell: Arc::clone(&self.settler_status),
        };
        worker::<SettlerActor>(&node.system, "settler", NETWORK, args).1
    }
}

fn wire_network_table(
    node: &Resources,
    storage: &Storage,
    (own, groups): (&LocalGroup, &GroupClient),
    homes: &Address<HomesMsg>,
    address: Address<NetworkTableMsg>,
) -> ChildSpec {
    let ledger = Arc::clone(&storage.stats.ledger);
    let args = NetworkTableArgs {
        own: own.clone(),
        tables: Arc::clone(&node.tables),
        groups: groups.with_service(Service::Network),
        remote_homes: groups.clone(),
        transport: node.peer_links.clone(),
        overlay: node.overlay.clone(),
        store: node.store.clone(),
        router: storage.router.clone(),
        homes: homes.clone(),
        membership: node.membership.clone(),
        object_count: Arc::new(move || ledger.read().count.objects),
    };
    let spec = worker_at::<NetworkTableActor>(&node.system, &address, args);
    let members = MemberNetworkHandler::new(node.system.clone(), address.clone());
    let members = storage.member_filter.wrap(Service::NetworkMember, members);
    node.links.serve(Service::NetworkMember, members);
    let handler = GroupRpcHandler::new(own.clone(), GroupNetworkHandler::new(address));
    node.links.serve(Service::Network, Arc::new(handler));
    spec
}

fn wire_revocations(
    node: &Resources,
    storage: &Storage,
    (own, groups): (&LocalGroup, &GroupClient),
) -> (RevocationsHandle, ChildSpec) {
    let peers = RevocationPeers {
        system: node.system.clone(),
        store: crate::revocations_file::store(&node.files, node.revocations.clone()),
        view: Arc::clone(&node.view),
        transport: node.peer_links.clone(),
        remote: Some((groups.with_service(Service::RemoteRevocations), Arc::clone(&node.tables))),
    };
    let (handle, spec) = RevocationsHandle::new(NETWORK, peers, node.security.is_some());
    let members = MemberRevocationsHandler::new(node.system.clone(), handle.actor.clone());
    node.links
        .serve(Service::Revocations, storage.member_filter.wrap(Service::Revocations, members));
    let handler = GroupRpcHandler::new(own.clone(), GroupRevocationsHandler(handle.actor.clone()));
    node.links.serve(Service::RemoteRevocations, Arc::new(handler));
    (handle, spec)
}
