//! The lost and ended groups as release d81b4b0 stored them. The upgrade passes them on to the
//! network table (network rule 10).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{GroupName, holder_message::Signed};
use crate::{
    model::{node_id::NodeId, time::UnixMs},
    network::command::FormerState,
};

/// An operator's declaration that a group will never return, or a group's own declaration that it
/// has ended and has no objects left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossDeclaration {
    pub lost: GroupName,
    /// The signing group: that of the node to which the operator gave the command.
    pub by: GroupName,
    /// The node that received the command.
    pub node: NodeId,
    /// Time of the declaration, by that node's wall clock.
    pub at: UnixMs,
}

/// Lost and ended groups, each with its signed declaration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LostGroups {
    groups: BTreeMap<GroupName, Signed<LossDeclaration>>,
}

impl LostGroups {
    pub fn states(&self) -> impl Iterator<Item = (GroupName, FormerState)> {
        self.groups.values().map(|signed| {
            let LossDeclaration { lost, by, at, .. } = &signed.payload;
            let state = if lost == by { FormerState::Ended } else { FormerState::Lost { at: *at } };
            (lost.clone(), state)
        })
    }
}
