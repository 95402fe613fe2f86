//! The durability guarantee of a response.

use std::{borrow::Cow, fmt};

use nomad_core::model::durability::Durability;

/// The set of nodes that have stored a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DurabilityScope {
    /// This node.
    Local,
    /// A quorum of the object's replicas. In a group of one, that is this node.
    Quorum,
}

/// The durability of a result: where it is stored, and when it is synced to disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurabilityGuarantee {
    /// The nodes that have stored it.
    pub reach: DurabilityScope,
    /// Their fsync policy.
    pub fsync: Durability,
}

impl DurabilityGuarantee {
    /// Returns the value of the `Nomad-Durability` header.
    pub fn text(self) -> Cow<'static, str> {
        let reach = match self.reach {
            DurabilityScope::Local => "local",
            DurabilityScope::Quorum => "quorum",
        };
        match self.fsync {
            Durability::Always => reach.into(),
            Durability::Interval(every) => {
                format!("{reach};fsync=interval:{}", humantime::format_duration(every)).into()
            }
        }
    }
}

impl fmt::Display for DurabilityGuarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}
