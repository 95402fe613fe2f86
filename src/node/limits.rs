//! The limits that a node's listeners share: request permits and connection slots.
//!
//! Each connection takes a file descriptor. Every part of the node has its own budget, so that
//! clients cannot starve the store, the log or the links of descriptors.

use std::sync::Arc;

use rustix::process::{Resource, getrlimit, setrlimit};
use tracing::warn;

use nomad_api::server::{
    admission::Admission,
    connection_limit::{CLOSING_MAX, ConnectionSlots},
    listener::ListenerLimits,
    tls::TlsAcceptor,
};
use nomad_config::Config;
use nomad_ports::Clock;
use nomad_security::NodeSecurity;
use nomad_storage::open_tables_max;

/// The limit on requests that inspect the node. They have their own permits, so that an overloaded
/// node can still be inspected.
const EXEMPT_REQUESTS_MAX: usize = 256;
const EXEMPT_BYTES_MAX: u64 = 1 << 20;

/// File descriptors for everything else: log output, journals, locks, listeners and briefly opened
/// files.
const RESERVED_FILES: u64 = 48;
/// The maximum number of overlay connections.
const OVERLAY_MAX: u64 = 256;
/// The maximum number of connections to the peer listener, which carries the links.
const NODES_MAX: u64 = 1_024;
/// The minimum number of connection slots, even if the file limit is too low for a node.
const SLOTS_MIN: u64 = 8;

/// The limits of all listeners.
pub struct NodeLimits {
    /// For the REST and storage listeners.
    pub clients: ListenerLimits,
    /// For the peer listener.
    pub nodes: ListenerLimits,
    /// The maximum number of overlay connections.
    pub overlay_connections: u32,
}

impl NodeLimits {
    /// Divides the limit on open files up.
    pub fn new(config: &Config, files_max: u64, clock: &Arc<dyn Clock>) -> Self {
        let limits = &config.limits;
        let budget = FileBudget::split(files_max, config.node.max_peers as u64);
        let slots = |files: u64| {
            let max = usize::try_from(files).unwrap_or(usize::MAX).min(limits.connections);
            ConnectionSlots::new(max, Arc::clone(clock))
        };
        let exempt = || Arc::new(Admission::new(EXEMPT_REQUESTS_MAX, EXEMPT_BYTES_MAX));
        let clients = ListenerLimits {
            admission: Arc::new(Admission::new(limits.requests, limits.request_bytes)),
            exempt: exempt(),
            connection_slots: slots(budget.clients),
            limits: limits.clone(),
            tls: None,
        };
        // Links open with exempt permits, which clients must not be able to use up.
        let nodes = ListenerLimits {
            connection_slots: slots(budget.nodes),
            exempt: exempt(),
            ..clients.clone()
        };
        Self { clients, nodes, overlay_connections: budget.overlay as u32 }
    }

    /// Makes all listeners speak TLS.
    pub fn enable_tls(&mut self, security: &Arc<NodeSecurity>, clock: &Arc<dyn Clock>) {
        self.clients.tls = Some(TlsAcceptor::for_clients(security, clock));
        self.nodes.tls = Some(TlsAcceptor::for_nodes(security, clock));
    }
}

/// The number of connections that each part of the node may have open.
#[derive(Debug, PartialEq, Eq)]
struct FileBudget {
    overlay: u64,
    nodes: u64,
    clients: u64,
}

impl FileBudget {
    /// Divides `files` descriptors, reserving one for the link to each of `members`.
    fn split(files: u64, members: u64) -> Self {
        let overlay = (files / 8).clamp(SLOTS_MIN, OVERLAY_MAX);
        // The store and the log have one database each. Pending overlay connections may add 50 %.
        let tables = 2 * open_tables_max(files) as u64;
        let taken =
            RESERVED_FILES + 2 * CLOSING_MAX as u64 + tables + overlay + overlay / 2 + members;
        let left = files.saturating_sub(taken);
        let nodes = (left / 4).clamp(SLOTS_MIN, NODES_MAX);
        Self { overlay, nodes, clients: left.saturating_sub(nodes).max(SLOTS_MIN) }
    }
}

/// Raises the soft open-file limit to the hard limit. Returns the limit in effect.
pub fn raise_file_limit() -> u64 {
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
