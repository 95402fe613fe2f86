//! Link limits. They bound every resource that a peer can make this node hold.

use std::time::Duration;

/// Limits of links, and the network that they belong to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkOptions {
    /// The network's name; links to nodes of other networks are refused.
    pub network: String,
    /// This node's display name, shown by its peers.
    pub name: String,
    /// Maximum size of a message body.
    pub body_bytes_max: usize,
    /// Maximum size of a batch, unless a single message is larger.
    pub batch_bytes: usize,
    /// Maximum number of queued requests and notifications per link.
    pub queue_messages_max: usize,
    /// Maximum bytes of queued requests and notifications per link; also bounds queued responses.
    pub queue_bytes_max: usize,
    /// Maximum number of outbound requests in flight per link.
    pub outbound_requests_max: usize,
    /// Maximum number of inbound requests in flight per link. If below the peer's
    /// `outbound_requests_max`, a busy link refuses requests.
    pub inbound_requests_max: usize,
    /// Maximum bytes of inbound requests in flight per link.
    pub inbound_bytes_max: usize,
    /// Maximum bytes of inbound requests in flight on all links.
    pub inbound_bytes_total_max: usize,
    /// Maximum number of inbound streams that are not yet authenticated.
    pub handshakes_max: usize,
    /// Maximum number of guest links: links that this node does not maintain.
    pub guests_max: usize,
    pub connect_timeout: Duration,
    pub handshake_timeout: Duration,
    /// Idle time after which a guest link is closed.
    pub idle_timeout: Duration,
    /// Time a replaced link has to drain.
    pub linger_timeout: Duration,
    /// Silence after which the dialing side sends an HTTP/2 ping. Longer than the interval of heartbeats.
    pub keep_alive_interval: Duration,
    /// Timeout of those pings.
    pub keep_alive_timeout: Duration,
}

impl LinkOptions {
    /// Default limits for a network whose objects have at most `object_bytes_max` bytes.
    pub fn new(network: impl Into<String>, object_bytes_max: u64) -> Self {
        // One object plus its envelope.
        // Besides its object, a register may have an intent of 1 MiB.
        let body_bytes_max = (object_bytes_max as usize + (2 << 20)).max(8 << 20);
        Self {
            network: network.into(),
            name: String::new(),
            body_bytes_max,
            batch_bytes: 256 << 10,
            queue_messages_max: 16_384,
            queue_bytes_max: 4 * body_bytes_max,
            outbound_requests_max: 16_384,
            inbound_requests_max: 16_384,
            inbound_bytes_max: 4 * body_bytes_max,
            inbound_bytes_total_max: 16 * body_bytes_max,
            handshakes_max: 64,
            guests_max: 256,
            connect_timeout: Duration::from_secs(3),
            handshake_timeout: Duration::from_secs(5),
            idle_timeout: Duration::from_secs(30),
            linger_timeout: Duration::from_secs(5),
            keep_alive_interval: Duration::from_secs(5),
            keep_alive_timeout: Duration::from_secs(3),
        }
    }

    /// Maximum size of one encoded stream message: a batch plus one maximal body.
    pub fn message_bytes_max(&self) -> usize {
        self.body_bytes_max + 2 * self.batch_bytes + (64 << 10)
    }
}
