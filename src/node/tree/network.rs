//! The children of `network`: `overlay`, `losses`, `publisher`, `homes` and `settler`.

use std::sync::Arc;

use tokio::sync::watch;

use super::NETWORK;
use crate::resources::Resources;
use nomad_actors::{
    homes::{HomesActor, HomesArgs, HomesMsg, HomesRpcHandler, HomesStatusCell},
    losses::{self, LossesActor, LossesArgs, LostGroupHandle},
    overlay::{OverlayActor, OverlayArgs},
    publisher::{PublisherActor, PublisherArgs, PublisherStatus},
    rpc::group_client::{GroupClient, GroupRpcHandler, LocalGroup},
    settler::{CellsProvider, GroupExtent, SettlerActor, SettlerArgs, SettlerStatusCell},
};
use nomad_config::SpatialConfig;
use nomad_core::home::{lost_groups::BroadcasterStatus, settler::SettlerOptions};
use nomad_ports::{Consensus as _, Overlay as _, peer_transport::Service};
use nomad_runtime::{Address, supervisor::ChildSpec, worker};
use nomad_service::{LocationRpcHandler, RemoteGroups, SpatialRpcHandler, Storage, WorldMap};

/// The children, and the state that they share with other parts of the node.
pub struct NetworkActors {
    pub children: Vec<ChildSpec>,
    pub map: Arc<WorldMap>,
    pub publisher_status: Arc<PublisherStatus>,
    pub homes_status: Arc<HomesStatusCell>,
    pub settler_status: Arc<SettlerStatusCell>,
    /// The extent of this node's objects, which `settler` measures.
    pub extent: Arc<watch::Sender<GroupExtent>>,
}

pub fn wire(node: &Resources, storage: &Storage) -> NetworkActors {
    let Resources { system, overlay, .. } = node;
    let own = LocalGroup { view: Arc::clone(&node.view), log: node.log.watch() };
    let groups = GroupClient::new(system.clone(), own.clone(), node.links.clone(), overlay.clone());
    let adverts = overlay.clone();
    let mut network = NetworkActors {
        children: Vec::new(),
        map: Arc::new(WorldMap::new(
            Arc::clone(&node.view),
            Arc::new(move || adverts.adverts()),
            Arc::clone(&system.clock),
            node.config.group.remove_after.as_micros() as u64,
        )),
        publisher_status: Arc::default(),
        homes_status: Arc::default(),
        settler_status: Arc::default(),
        extent: Arc::default(),
    };

    let args = OverlayArgs { run: overlay.clone() };
    let (_, overlay_spec) = worker::<OverlayActor>(system, "overlay", NETWORK, args);
    let (homes, homes_spec) = network.homes(node, storage, &own, &groups);
    let (lost_groups, losses_spec) = losses(node, &own, &groups, &homes);
    let publisher_spec = network.publisher(node, storage, &own);
    let settler_spec = network.settler(node, storage);
    network.children = vec![overlay_spec, losses_spec, publisher_spec, homes_spec, settler_spec];

    let handler = SpatialRpcHandler::new(storage.reads.clone());
    node.links.serve(Service::Spatial, Arc::new(GroupRpcHandler::new(own.clone(), handler)));
    let handler = LocationRpcHandler::new(storage.reads.clone());
    node.links.serve(Service::Location, Arc::new(GroupRpcHandler::new(own, handler)));
    // Nothing else sets it.
    let _ = storage.remote.set(RemoteGroups {
        homes,
        holders: overlay.clone(),
        spatial: groups.with_service(Service::Spatial),
        locations: groups.with_service(Service::Location),
        groups,
        lost_groups,
    });
    network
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
        own: &LocalGroup,
        groups: &GroupClient,
    ) -> (Address<HomesMsg>, ChildSpec) {
        let args = HomesArgs {
            own: own.clone(),
            router: storage.router.clone(),
            groups: groups.clone(),
            holders: node.overlay.clone(),
            overlay: node.overlay.clone(),
            cells: self.cells(),
            lost: node.lost_groups.watch(),
            save_fork_loser: storage.save_fork_loser.clone(),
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
            registers: Arc::clone(&storage.register_client),
            own: own.clone(),
            mode: config.mode,
            inline_bytes: config.inline_bytes,
            bandwidth: config.bandwidth,
            status: Arc::clone(&self.publisher_status),
        };
        let (publisher, spec) = worker::<PublisherActor>(&node.system, "publisher", NETWORK, args);
        storage.router.publisher().bind(publisher, Arc::clone(&node.view));
        spec
    }

    fn settler(&self, node: &Resources, storage: &Storage) -> ChildSpec {
        let SpatialConfig { margin, settle_after, settle_rate } = node.config.spatial;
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

fn losses(
    node: &Resources,
    own: &LocalGroup,
    groups: &GroupClient,
    homes: &Address<HomesMsg>,
) -> (LostGroupHandle, ChildSpec) {
    let (store, clock) = (Arc::clone(&node.lost_groups), Arc::clone(&node.system.clock));
    store.set_verifier(losses::verifier(
        (own.clone(), groups.clone()),
        node.overlay.clone(),
        clock,
    ));
    let (status_sender, status) = watch::channel(BroadcasterStatus::default());
    let args = LossesArgs {
        store: Arc::clone(&store),
        holders: node.overlay.clone(),
        location_store: node.store.clone(),
        homes: homes.clone(),
        node: node.identity.node,
        status: status_sender,
    };
    let (_, spec) = worker::<LossesActor>(&node.system, "losses", NETWORK, args);
    (LostGroupHandle { store, own: own.clone(), status }, spec)
}
