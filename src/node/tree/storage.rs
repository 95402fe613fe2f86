//! The children of `storage`: `local_store`, `expiry`, `feed`, `replica_writer-N`, `outbox`, `replica_reader`,
//! `ledger` and `repair_sweeper`. [`Storage::new`] connects them to each other, so that the tests of the
//! edges can run them without a node.

use std::sync::Arc;

use super::{STORAGE, network::NetworkAddresses};
use crate::resources::Resources;
use nomad_actors::handles::publisher::PublisherHandle;
use nomad_api::backend::feed_options;
use nomad_core::outbox::OutboxLimits;
use nomad_service::{Storage, StorageArgs};

pub fn wire(node: &Resources, network: &NetworkAddresses) -> Storage {
    let (limits, schedule) = (&node.config.limits, &node.config.schedule);
    let storage = Storage::new(&StorageArgs {
        system: node.system.clone(),
        supervisor: STORAGE,
        triggers_supervisor: super::NETWORK,
        store: node.store.clone(),
        transport: node.links.clone(),
        view: Arc::clone(&node.view),
        limits: OutboxLimits { entries: limits.outbox_entries, bytes: limits.outbox_bytes },
        ledger_cleanup: schedule.ledger_cleanup,
        repair: schedule.repair,
        cleanup: schedule.db_cleanup,
        feed: feed_options(&node.config),
        boots: Arc::clone(&node.boots),
        membership: node.membership.clone(),
        publisher: PublisherHandle::new(network.publisher.clone(), Arc::clone(&node.view)),
        remote: Some(Arc::clone(&network.remote)),
    });
    for (service, handler) in &storage.handlers {
        node.links.serve(*service, Arc::clone(handler));
    }
    storage
}
