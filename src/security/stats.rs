//! Counters of plain and refused connections.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use nomad_core::model::time::UnixMs;

/// A kind of connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    /// To the REST or storage listener.
    Client,
    /// To or from a peer listener.
    Link,
    /// Of the overlay.
    Overlay,
}

impl Channel {
    pub const ALL: [Self; 3] = [Self::Client, Self::Link, Self::Overlay];

    /// Returns the name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Link => "link",
            Self::Overlay => "overlay",
        }
    }
}

/// A value for each channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChannelCounts<T = u64> {
    pub client: T,
    pub link: T,
    pub overlay: T,
}

impl<T> ChannelCounts<T> {
    fn of(&self, channel: Channel) -> &T {
        match channel {
            Channel::Client => &self.client,
            Channel::Link => &self.link,
            Channel::Overlay => &self.overlay,
        }
    }
}

impl ChannelCounts {
    pub fn get(&self, channel: Channel) -> u64 {
        *self.of(channel)
    }

    pub fn total(&self) -> u64 {
        self.client + self.link + self.overlay
    }
}

impl ChannelCounts<AtomicU64> {
    pub(crate) fn increment(&self, channel: Channel) {
        self.of(channel).fetch_add(1, Relaxed);
    }

    pub(crate) fn load(&self) -> ChannelCounts {
        let [client, link, overlay] = Channel::ALL.map(|channel| self.of(channel).load(Relaxed));
        ChannelCounts { client, link, overlay }
    }
}

/// The state of a node's security. Counts are since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SecurityStats {
    /// Connections without TLS, or overlay peers without a certificate.
    pub plain: ChannelCounts,
    /// Connections that were refused or closed for their credentials or their handshake.
    pub refused: ChannelCounts,
    /// When the node's certificate expires, or `security.clients.certificate` if that is sooner.
    pub certificate_expires_at: UnixMs,
    /// Failed attempts to reload a file or to renew the certificate. They are repeated each second.
    pub reload_failures: u64,
}
