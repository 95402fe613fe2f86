//! What a node reports about a member, itself included.

use std::fmt;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::view::Liveness;
use crate::{model::node_id::NodeId, world::Position};

/// A member's position and status, as reported to other groups.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberPosition {
    pub node: NodeId,
    pub position: Position,
    pub leads: bool,
    /// As seen by the reporting member.
    pub liveness: Liveness,
    /// Whether the member is being removed from the group.
    pub is_leaving: bool,
}

/// The cell of another group, in which this node is positioned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignCell {
    /// The name of that group.
    pub cell: String,
    /// Whether that group has no free slot, so that the node stays.
    pub is_full: bool,
}

/// Progress of a pending join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinStatus {
    pub group: String,
    /// The address last contacted.
    pub address: String,
    pub wait: JoinWait,
}

/// The event that a joining node is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
pub enum JoinWait {
    /// The group's response.
    #[strum(serialize = "its response")]
    Response,
    /// Likewise, for so long that the group may be lost.
    #[strum(serialize = "its response")]
    LongSilence,
    /// The end of the group's election.
    #[strum(serialize = "its next super-peer")]
    Election,
    /// A configuration change: the one that adds this node, or an earlier one.
    #[strum(serialize = "a change of its members")]
    Change,
}

impl fmt::Display for JoinStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, address, wait } = self;
        let advice = match wait {
            JoinWait::LongSilence => {
                "; if that group is lost for good, restart this node or, if no other group is left, run `nomad init`"
            }
            _ => "",
        };
        let wait: &str = wait.into();
        write!(f, "waiting to join {group}, pending {wait} (last asked: {address}){advice}")
    }
}
