//! The supervision tree of a node. `actors.md` describes each actor.
//!
//! Each submodule wires the children of one supervisor. Nothing runs until [`Tree::start`] hands
//! their specs to the root, which starts them in the order in which they are listed.

mod edge;
mod group;
mod network;
mod storage;

use std::sync::Arc;

use tokio::sync::watch;

use crate::{
    StartError,
    fencing::{Fencing, FencingArgs},
    resources::Resources,
};
use nomad_api::{
    backend::{Backend, NodePhase},
    server::listener::ListenerMsg,
};
use nomad_runtime::{
    Address,
    supervisor::{RootSupervisor, nested},
    worker,
};
use nomad_service::LegacyMigration;

const ROOT: &str = "node";
const STORAGE: &str = "storage";
const NETWORK: &str = "network";
pub const GROUP: &str = "group";
const EDGE: &str = "edge";

/// The supervisors that fencing stops, in this order. The edge stays, to report the status.
pub const FENCED: [&str; 3] = [GROUP, NETWORK, STORAGE];

/// The running actors of a node.
pub struct Tree {
    pub root: RootSupervisor,
    pub backend: Arc<Backend>,
    pub phase: watch::Sender<NodePhase>,
    /// The listeners, to be drained at a stop.
    pub edges: Vec<Address<ListenerMsg>>,
}

impl Tree {
    pub async fn start(node: &Resources) -> Result<Self, StartError> {
        let system = &node.system;
        let phase = watch::Sender::new(NodePhase::Serving);

        let addresses = network::NetworkAddresses::new(node);
        let mut storage = storage::wire(node, &addresses);
        let network = network::wire(node, &storage, &addresses);
        let mut group_children = group::wire(node, &storage, &network);
        let storage_children = std::mem::take(&mut storage.children);
        let backend = edge::backend(node, storage, &network, phase.subscribe())?;
        let (edges, edge_children) = edge::wire(node, &backend);
        let service = Arc::clone(&backend.service);
        // After `membership`, because it writes to the group.
        group_children
            .push(worker::<LegacyMigration>(system, "legacy_migration", GROUP, service).1);
        let fencing = FencingArgs::new(node, phase.clone());

        let mut children = vec![
            nested(system, STORAGE, ROOT, storage_children),
            nested(system, NETWORK, ROOT, network.children),
            nested(system, GROUP, ROOT, group_children),
        ];
        if node.boots.superseded().borrow().is_some() {
            // A node that is fenced from the start never takes part.
            children.clear();
        }
        children.push(nested(system, EDGE, ROOT, edge_children));
        children.push(worker::<Fencing>(system, "fencing", ROOT, fencing).1);
        let root =
            RootSupervisor::start(system, ROOT, children).await.map_err(StartError::Actors)?;
        Ok(Self { root, backend, phase, edges })
    }
}
