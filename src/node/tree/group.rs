//! The children of `group`: `group_table`, `peer_links`, `starts`, `membership` and `position_updater`.

use std::sync::Arc;

use tokio::sync::watch;

use super::{GROUP, network::NetworkActors};
use crate::{
    boot::IncarnationStore, membership_config::membership_config, membership_file::MembershipFile,
    resources::Resources,
};
use nomad_actors::{
    group_table::GroupTableActor,
    membership::{MembershipActor, MembershipArgs},
    position_updater::{PositionUpdaterActor, PositionUpdaterArgs},
    rpc::handler::RpcHandler,
    starts::{BootsActor, BootsArgs},
};
use nomad_core::position::PositionOptions;
use nomad_ports::{Consensus as _, Overlay as _, peer_transport::Service};
use nomad_runtime::{supervisor::ChildSpec, worker, worker_at};
use nomad_service::Storage;

pub fn wire(node: &Resources, storage: &Storage, network: &NetworkActors) -> Vec<ChildSpec> {
    let Resources { system, config, .. } = node;

    let (group_table, group_table_spec) =
        worker::<GroupTableActor>(system, "group_table", GROUP, Arc::new(node.log.clone()));
    node.links.serve(Service::Log, node.log.handler());

    let args = BootsArgs {
        boots: Arc::clone(&node.boots),
        transport: node.links.clone(),
        grace: config.group.quorum_loss_grace,
    };
    let (_, starts) = worker::<BootsActor>(system, "starts", GROUP, args);

    let surroundings = watch::Sender::new(None);
    let args = PositionUpdaterArgs {
        options: PositionOptions {
            interval_us: config.schedule.update_position.as_micros() as u64,
            margin: config.spatial.margin,
        },
        surroundings: surroundings.subscribe(),
        membership: node.membership.clone(),
    };
    let (_, position_updater) =
        worker::<PositionUpdaterActor>(system, "position_updater", GROUP, args);

    let args = MembershipArgs {
        config: membership_config(
            config,
            node.founder.settings,
            node.overlay.sources(),
            &node.raft_times,
        ),
        view: Arc::clone(&node.view),
        store: Arc::new(IncarnationStore {
            file: MembershipFile::new(&node.files),
            boots: Arc::clone(&node.boots),
            links: Arc::clone(&node.links),
        }),
        log: node.log.watch(),
        group_table,
        boots: Arc::clone(&node.boots),
        transport: node.links.clone(),
        peer_links: Arc::clone(&node.peer_links),
        overlay: node.overlay.clone(),
        rescans: Arc::clone(&storage.rescans),
        hard_state: Arc::clone(&storage.hard_state),
        published: network.publisher_status.complete.subscribe(),
        extent_watch: network.extent.subscribe(),
        tables: Arc::clone(&node.tables),
        surroundings,
    };
    let membership = worker_at::<MembershipActor>(system, &node.membership, args);
    let handler = RpcHandler::new(system.clone(), node.membership.clone());
    node.links.serve(Service::Membership, Arc::new(handler));

    vec![group_table_spec, node.peer_links_spec.clone(), starts, membership, position_updater]
}
