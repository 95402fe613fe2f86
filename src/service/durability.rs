//! How durable what an answer tells is.

use std::{borrow::Cow, fmt};

use nomad_core::model::durability::Durability;

/// Whose disks have what an answer tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DurabilityScope {
    /// This node's.
    Local,
    /// Those of a quorum of the object's replicas. In a group of one that is this node's.
    Quorum,
}

/// How durable what an answer tells is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurabilityGuarantee {
    /// Whose disks have it.
    pub reach: DurabilityScope,
    /// When it reaches them.
    pub fsync: Durability,
}

impl DurabilityGuarantee {
    /// Says it in the words of the wire contract (`Nomad-Durability`).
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
