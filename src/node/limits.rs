//! What the listeners of a node share: permits for requests, and places for connections.
//!
//! A connection is an open file, and a process may have so many of those. Each part of the node has its share, so that whoever
//! opens connections takes none from the store, the log and the links.

use std::sync::Arc;

use rustix::process::{Resource, getrlimit, setrlimit};
use tracing::warn;

use nomad_api::server::{
    admission::Admission,
    connection_limit::{CLOSING_MAX, ConnectionSlots},
    listener::ListenerLimits,
};
use nomad_config::Config;
use nomad_ports::Clock;
use nomad_storage::open_tables_max;

/// Requests that look at the node rather than use it; they are admitted apart, so that a busy node can be looked at.
const EXEMPT_REQUESTS_MAX: usize = 256;
const EXEMPT_BYTES_MAX: u64 = 1 << 20;

/// What the node has open besides: its log, journals, locks and listeners, and what is opened for a moment.
const RESERVED_FILES: u64 = 48;
/// The most connections of the overlay.
const OVERLAY_MAX: u64 = 256;
/// The most connections of the peer listener, by which other nodes make their links.
const NODES_MAX: u64 = 1_024;
/// How many places there are even where the system allows fewer files than a node needs.
const SLOTS_MIN: u64 = 8;

/// The gates of all listeners.
pub struct NodeLimits {
    /// Of the REST and the storage listener.
    pub clients: ListenerLimits,
    /// Of the peer listener.
    pub nodes: ListenerLimits,
    /// The most connections of the overlay.
    pub overlay_connections: u32,
}

impl NodeLimits {
    /// Raises the limit of open files as far as the system allows, and shares them out.
    pub fn open(config: &Config, clock: &Arc<dyn Clock>) -> Self {
        let limits = &config.limits;
        let budget = FileBudget::split(raise_file_limit(), config.node.max_peers as u64);
        let slots = |files: u64| {
            let max = usize::try_from(files).unwrap_or(usize::MAX).min(limits.connections);
            ConnectionSlots::new(max, Arc::clone(clock))
        };
        let clients = ListenerLimits {
            admission: Arc::new(Admission::new(limits.requests, limits.request_bytes)),
            exempt: Arc::new(Admission::new(EXEMPT_REQUESTS_MAX, EXEMPT_BYTES_MAX)),
            connection_slots: slots(budget.clients),
            limits: limits.clone(),
        };
        let nodes = ListenerLimits { connection_slots: slots(budget.nodes), ..clients.clone() };
        Self { clients, nodes, overlay_connections: budget.overlay as u32 }
    }
}

/// How many connections each part may have open.
#[derive(Debug, PartialEq, Eq)]
struct FileBudget {
    overlay: u64,
    nodes: u64,
    clients: u64,
}

impl FileBudget {
    /// Shares out so many files, in a group of so many members, to each of which there is a link.
    fn split(files: u64, members: u64) -> Self {
        let overlay = (files / 8).clamp(SLOTS_MIN, OVERLAY_MAX);
        // The store and the log have a database each; half as many connections of the overlay again may be under way.
        let tables = 2 * open_tables_max(files) as u64;
        let taken =
            RESERVED_FILES + 2 * CLOSING_MAX as u64 + tables + overlay + overlay / 2 + members;
        let left = files.saturating_sub(taken);
        let nodes = (left / 4).clamp(SLOTS_MIN, NODES_MAX);
        Self { overlay, nodes, clients: left.saturating_sub(nodes).max(SLOTS_MIN) }
    }
}

/// Lets the process open as many files as the system allows, and returns how many that are.
fn raise_file_limit() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let before = limit.current;
        limit.current = limit.maximum;
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            warn!(%error, "the limit of open files could not be raised");
            limit.current = before;
        }
    }
    limit.current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limits_reserve_files_for_store_and_links() {
        let few = FileBudget::split(256, 5);
        assert_eq!(few, FileBudget { overlay: 32, nodes: 22, clients: 69 });
        let many = FileBudget::split(20_000, 5);
        assert!(many.clients > 17_000 && many.nodes == NODES_MAX, "{many:?}");
        assert!(FileBudget::split(u64::MAX, 5).clients > 1 << 60);
        assert_eq!(FileBudget::split(20, 5).clients, SLOTS_MIN);
    }
}
