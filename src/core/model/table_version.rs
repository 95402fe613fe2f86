//! Identifies a network, and one state of its table.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies a network. Drawn at random by the group that founds it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct NetworkId(pub u64);

/// One state of a network's table. The order is meaningful only within one network.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct TableVersion {
    pub network: NetworkId,
    /// Rises with each root takeover (network rule 8).
    pub term: u64,
    /// Rises with each change.
    pub number: u64,
}

impl TableVersion {
    /// Returns whether this is `other` or a later version of the same network.
    pub fn includes(self, other: Self) -> bool {
        self.network == other.network && self >= other
    }

    /// Returns the version after the next change.
    #[must_use]
    pub fn next(self) -> Self {
        Self { number: self.number + 1, ..self }
    }
}

/// A request to raise a group's table floor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FloorChange {
    /// The network of the floor that the requester saw.
    pub from: Option<NetworkId>,
    pub to: TableVersion,
}

impl FloorChange {
    /// Returns whether this raises `floor`. A late request never leads back into a network that the
    /// group has left (network rule 9).
    pub fn raises(self, floor: Option<TableVersion>) -> bool {
        match floor {
            Some(floor) if floor.network == self.to.network => floor < self.to,
            _ => floor.map(|floor| floor.network) == self.from,
        }
    }
}

impl fmt::Display for NetworkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
