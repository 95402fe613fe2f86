//! The children of `storage`: `local_store`, `expiry`, `feed`, `replica_writer-N`, `outbox`, `replica_reader`,
//! `ledger` and `repair_sweeper`. [`Storage::new`] connects them to each other, so that the tests of the
//! edges can run them without a node.

use std::sync::Arc;

use super::STORAGE;
use crate::resources::Resources;
use nomad_actors::membership::MembershipMsg;
use nomad_api::backend::feed_options;
use nomad_core::outbox::OutboxLimits;
use nomad_runtime::RequestContext;
use nomad_service::{Storage, StorageArgs};

pub fn wire(node: &Resources) -> Storage {
    let (limits, schedule) = (&node.config.limits, &node.config.schedule);
    let (membership, from) = (node.membership.clone(), Arc::<str>::from("replica_writer"));
    let storage = Storage::new(&StorageArgs {
        system: node.system.clone(),
        supervisor: STORAGE,
        store: node.store.clone(),
        transport: node.peer_links.clone(),
        view: Arc::clone(&node.view),
        limits: OutboxLimits { entries: limits.outbox_entries, bytes: limits.outbox_bytes },
        ledger_cleanup: schedule.ledger_cleanup,
        repair: schedule.repair,
        cleanup: schedule.db_cleanup,
        feed: feed_options(&node.config),
        boots: Arc::clone(&node.boots),
        on_left_behind: Arc::new(move || {
            membership.tell(&from, RequestContext::default(), MembershipMsg::LeftBehind);
        }),
    });
    for (service, handler) in &storage.handlers {
        node.links.serve(*service, Arc::clone(handler));
    }
    storage
}
