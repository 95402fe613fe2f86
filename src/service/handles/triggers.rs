//! Creates the actors of triggers.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use super::fence_watches::FenceWatches;
use crate::{wiring::Storage, world_map::WorldMap};
use nomad_actors::{
    handles::peer_client::{PeerClient, RemotePeers},
    replicated_set::SetActor,
    triggers::{TriggerPeers, TriggerStatusCell, TriggersActor, TriggersArgs, Webhooks},
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{Address, supervisor::ChildSpec, worker_at};

/// The handles to the `triggers` actor. Cheap to clone.
#[derive(Clone)]
pub struct Triggers {
    pub peers: TriggerPeers,
    pub status_cell: Arc<TriggerStatusCell>,
    pub(crate) webhooks: Arc<dyn Webhooks>,
    is_stopping: Arc<AtomicBool>,
}

impl Triggers {
    /// Creates the actors. Returns their handles, and their specs for `supervisor`.
    pub fn new(
        supervisor: &str,
        storage: &Storage,
        map: &Arc<WorldMap>,
        webhooks: Arc<dyn Webhooks>,
    ) -> (Self, [ChildSpec; 3]) {
        let Storage { reads, writes, .. } = storage;
        let remote = writes.homes.remote().map(|it| RemotePeers {
            groups: it.groups.with_service(Service::RemoteTriggers),
            network: it.network.clone(),
        });
        let client = PeerClient {
            system: reads.system.clone(),
            view: Arc::clone(&reads.view),
            transport: Arc::clone(&reads.transport),
            remote,
        };
        let peers = TriggerPeers {
            client,
            actor: storage.triggers.clone(),
            rules: Address::new(&reads.system, "trigger_rules", supervisor),
            catalog: writes.catalog.clone(),
            store: Arc::clone(&reads.store),
            changes: Default::default(),
            changing: Arc::default(),
        };
        let rules_spec =
            worker_at::<SetActor<TriggerPeers>>(&reads.system, &peers.rules, peers.clone());
        let (paths, watcher_spec) = FenceWatches::new(supervisor, storage, map);
        let handles =
            Self { peers, status_cell: Arc::default(), webhooks, is_stopping: Arc::default() };
        let args = TriggersArgs {
            peers: handles.peers.clone(),
            router: storage.router.clone(),
            homes: writes.homes.clone(),
            paths: Arc::new(paths),
            webhooks: Arc::clone(&handles.webhooks),
            status_cell: Arc::clone(&handles.status_cell),
        };
        (
            handles,
            [
                rules_spec,
                watcher_spec,
                worker_at::<TriggersActor>(&reads.system, &storage.triggers, args),
            ],
        )
    }

    /// Ends the requests that wait for events, because the node is stopping.
    pub(crate) fn stop_waiting(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }
}
