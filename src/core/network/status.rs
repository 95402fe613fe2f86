//! What a node knows of its network, as published to the rest of the node.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::table::NetworkTable;
use crate::model::{GroupName, time::UnixMs};

/// A node's snapshot of its network.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NetworkStatus {
    /// The newest table that this node has seen; `None` if it has never been in a network.
    pub table: Option<Arc<NetworkTable>>,
    /// The live groups that do not respond, each with the time of the first failure.
    pub unreachable: BTreeMap<GroupName, UnixMs>,
}

/// The silence after which a group may be lost, rather than overloaded or rebooting.
pub(crate) const LONG_SILENCE_MS: u64 = 300_000;

impl NetworkStatus {
    /// Returns what an operator can do about a group that does not respond, if that has lasted for long.
    pub fn loss_advice(&self, group: &str, now: UnixMs) -> Option<String> {
        let is_long = |since: &UnixMs| now.0.saturating_sub(since.0) >= LONG_SILENCE_MS;
        let silent = self.unreachable.iter().filter(|(_, since)| is_long(since));
        self.unreachable.get(group).filter(|since| is_long(since))?;
        // Without the root, a declaration needs all other groups (network rule 8).
        let is_root_silent =
            self.table.as_ref().is_some_and(|it| self.unreachable.contains_key(it.root()));
        let named = silent.map(|(name, _)| &**name).filter(|name| is_root_silent || *name == group);
        Some(format!(
            "if members are lost for good, run `nomad recover` against a surviving one or, if there is none, `nomad adopt {}`",
            Vec::from_iter(named).join(" ")
        ))
    }

    /// Returns the groups for which a rebuild or an adoption waits.
    pub fn awaited_groups(&self) -> impl Iterator<Item = &GroupName> {
        let is_rebuilding = self.table.as_ref().is_some_and(|table| table.header.rebuild.is_some());
        let groups = self.table.iter().flat_map(|table| table.live_groups());
        groups
            .filter(move |(_, it)| if is_rebuilding { it.must_report } else { it.must_adopt })
            .map(|(group, _)| group)
    }
}

/// Failure to confirm or change the network table.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum NetworkError {
    /// The table does not list this node's group yet.
    #[error("this node's group has not joined the network yet; try again in a moment")]
    NotJoined,
    /// A group that is needed does not respond. Nothing was changed.
    #[error("the group {group} does not answer; try again when it is back")]
    Unreachable { group: GroupName },
    /// A group that was to be declared lost responds. Nothing was changed.
    #[error("the group {group} answers, so it is not lost")]
    Reachable { group: GroupName },
    /// The table does not list the group. Nothing was changed.
    #[error("the network has no group {group}; `nomad groups` lists those that there are")]
    NoSuchGroup { group: GroupName },
    /// The table has reached its size limit. Nothing was changed.
    #[error("the network has {groups} groups, which is the limit")]
    Full { groups: u32 },
    /// The root is being replaced, or is overloaded. Nothing was changed.
    #[error("the network table cannot be read or changed now; try again in a moment")]
    Busy,
    /// The change may or may not have been committed.
    #[error("the network's root group did not confirm the change in time; it is safe to repeat")]
    OutcomeUnknown,
    /// The request was invalid. Nothing was changed.
    #[error("the request to change the network table is malformed")]
    Malformed,
    /// The group is in another kind of world than the network. Nothing was changed.
    #[error(
        "this network's world is of the kind {network}; set that `node.world.kind` with an empty \
         data directory, or use another `network.name`"
    )]
    OtherGeometry { network: crate::world::Geometry },
}
