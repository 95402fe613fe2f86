//! Decides whether a browser's WebSocket is asked for a client certificate.
//!
//! Chromium fails a WebSocket whose server asks for one, unless an earlier request has settled which to
//! send. So a WebSocket is asked only after a browser at its address has shown a certificate.

use std::net::IpAddr;

use quick_cache::sync::Cache;

use super::admission::client_address;
use nomad_security::rustls::server::ClientHello;

/// Maximum number of addresses. The least used is dropped.
const ADDRESSES_MAX: usize = 4_096;

/// The kind of client that has sent a TLS `ClientHello`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Agent {
    BrowserRequest,
    BrowserWebSocket,
    Other,
}

impl Agent {
    /// Browsers offer a reserved cipher suite (GREASE, RFC 8701), and for a WebSocket no HTTP/2.
    pub fn of(hello: &ClientHello<'_>) -> Self {
        let is_browser = hello.cipher_suites().iter().any(|it| u16::from(*it) & 0x0f0f == 0x0a0a);
        let offers_http2 = hello.alpn().is_some_and(|mut names| names.any(|name| name == b"h2"));
        match (is_browser, offers_http2) {
            (true, true) => Self::BrowserRequest,
            (true, false) => Self::BrowserWebSocket,
            (false, _) => Self::Other,
        }
    }
}

/// The addresses from which a browser has shown a certificate.
pub(super) struct BrowserCertificates(Cache<IpAddr, ()>);

impl Default for BrowserCertificates {
    fn default() -> Self {
        Self(Cache::new(ADDRESSES_MAX))
    }
}

impl BrowserCertificates {
    pub fn may_ask(&self, agent: Agent, address: IpAddr) -> bool {
        agent != Agent::BrowserWebSocket || self.0.get(&client_address(address)).is_some()
    }

    pub fn on_certificate(&self, agent: Agent, address: IpAddr) {
        if agent != Agent::Other {
            self.0.insert(client_address(address), ());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn websocket_is_asked_only_after_a_browser_at_its_address_has_shown_a_certificate() {
        let (known, [own, other]) =
            (BrowserCertificates::default(), [1, 2].map(|last| IpAddr::from([192, 0, 2, last])));
        known.on_certificate(Agent::BrowserRequest, own);
        known.on_certificate(Agent::Other, other);
        assert!(known.may_ask(Agent::BrowserWebSocket, own));
        assert!(!known.may_ask(Agent::BrowserWebSocket, other));
        assert!(known.may_ask(Agent::BrowserRequest, other) && known.may_ask(Agent::Other, other));
    }
}
