//! How a group has removed a member, according to its configuration chain (rule 28).

use serde::{Deserialize, Serialize};

use super::table::{Configuration, GroupTable};
use crate::model::node_id::NodeId;

/// How a live group has removed a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exclusion {
    /// The removal has not finished.
    Pending,
    /// With the forced configurations that list the member as lost (rule 14).
    Complete { forced: Vec<Configuration> },
    /// The group's chain does not reach back far enough, or the group cannot be asked yet.
    Unknown,
}

impl Exclusion {
    /// Finds the end of the membership in which `node` has installed `epoch`.
    pub fn find(table: &GroupTable, node: NodeId, epoch: u64) -> Self {
        if table.chain.front().is_none_or(|first| first.epoch > epoch) {
            return Self::Unknown;
        }
        let mut forced = Vec::new();
        for next in table.chain.iter().filter(|next| next.epoch >= epoch) {
            match &next.old {
                Some(old) if old.lost.contains(&node) => forced.push(next.clone()),
                None if !next.members.contains(&node) => return Self::Complete { forced },
                _ => {}
            }
        }
        Self::Pending
    }
}
