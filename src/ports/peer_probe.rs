//! Port for health probes of another node's peer listener.

use std::{future::Future, net::SocketAddr, pin::Pin};

/// Probes another node, with a timeout.
pub trait PeerProbe: Send + Sync + 'static {
    /// Returns whether a node is serving at `address`. Completes within a few seconds; an
    /// unreachable node yields `false`.
    fn serves(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;
}
