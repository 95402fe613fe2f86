//! Handles handshakes that failed for a missing or invalid certificate.

use libp2p::Multiaddr;

use super::{
    addresses::leading_ip,
    authentication::{Refusal, RefusalReason},
    event_loop::SwarmLoop,
};
use nomad_security::SecurityError;

impl SwarmLoop {
    /// Logs a refusal by either side, and stops dialing the peer unless it is a former one that may
    /// be accepted again without a restart. Bootstrap addresses are dialed regardless.
    pub(super) fn on_refusal(&mut self, Refusal { peer, reason }: &Refusal, address: &Multiaddr) {
        let now = self.now();
        let from = leading_ip(address).map_or_else(|| address.to_string(), |ip| ip.to_string());
        // The name in a certificate is the peer's choice, so it does not make a new line.
        let line = match reason {
            RefusalReason::Certificate(error) => format!("{:?}", std::mem::discriminant(error)),
            _ => reason.to_string(),
        };
        if let Some(count) = self.log_limiter.admit(now, &line) {
            match reason {
                RefusalReason::ByPeer(reason) => {
                    tracing::warn!(node = %peer, from, reason, count, "a node refuses this one");
                }
                _ => tracing::warn!(node = %peer, from, %reason, count, "a node was refused"),
            }
        }
        self.candidates.forget(peer);
        self.unauthenticated.block(now, *peer);
        let is_lasting = match reason {
            RefusalReason::NoCertificate => true,
            RefusalReason::Certificate(error) => matches!(error, SecurityError::Revoked { .. }),
            RefusalReason::ByPeer(_) => self.authenticator.is_open(),
        };
        if is_lasting && !self.peers.contains_key(peer) {
            self.address_book.forget(peer);
            self.clear_absent(peer);
            self.forget_route(peer);
        }
    }
}
