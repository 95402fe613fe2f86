//! Counted bytes.

use std::{collections::BTreeMap, fmt};

use nomad_ports::peer_transport::Service;

/// What bytes were sent for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Category {
    /// Opening and closing the connections of links.
    LinkSetup,
    LinkHeartbeat,
    Link(Service),
    /// Dials, handshakes, identification and pruning.
    OverlaySetup,
    OverlayPing,
    Kademlia,
    Gossip,
    /// Group searches and advert sync.
    Discovery,
    Holders,
}

impl fmt::Display for Category {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Link(service) => write!(f, "{service:?}"),
            other => write!(f, "{other:?}"),
        }
    }
}

/// The bytes that all hosts have sent, with their IP and TCP headers and acknowledgements.
#[derive(Debug, Clone, Default)]
pub struct Traffic(pub BTreeMap<Category, i64>);

impl Traffic {
    pub(super) fn add(&mut self, category: Category, bytes: i64) {
        *self.0.entry(category).or_default() += bytes;
    }

    #[must_use]
    pub fn since(mut self, earlier: &Self) -> Self {
        earlier.0.iter().for_each(|(category, bytes)| self.add(*category, -bytes));
        self
    }

    pub fn total_bytes(&self) -> i64 {
        self.0.values().sum()
    }
}
