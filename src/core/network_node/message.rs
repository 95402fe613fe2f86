//! Messages about the network table, between groups and between the members of one group.

use serde::{Deserialize, Serialize};

use super::{
    scan::{ScanPage, ScanRequest},
    update::TableUpdate,
};
use crate::{
    home::GroupName,
    model::{node_id::NodeId, time::UnixMs, wire::CommonVersion},
    network::{TableVersion, command::NetworkCommand, status::NetworkError},
};

/// Maximum number of unreachable groups that a message names.
pub const SUSPECTS_MAX: usize = 64;

/// The other side of a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// Any member of a group.
    Group(GroupName),
    /// A member of this node's group.
    Member(NodeId),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NetworkRequest {
    /// Compare tables. Response: [`NetworkResponse::Synced`].
    Sync(TableSync),
    /// To the root: apply a command, or with `None` only confirm the table (network rule 7).
    /// Response: [`NetworkResponse::Committed`].
    Commit {
        /// The version of the sender's table.
        head: TableVersion,
        command: Option<NetworkCommand>,
    },
    /// Raise the table floor to the start of a new term (network rule 8). Response:
    /// [`NetworkResponse::Synced`], which shows whether that has happened yet.
    Promise { floor: TableVersion, head: TableVersion },
    /// To a member. Response: [`NetworkResponse::Scanned`].
    Scan(ScanRequest),
    /// From the root (network rule 14). Response: [`NetworkResponse::WireVersion`], or none from a node
    /// that speaks only the oldest.
    WireVersion,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NetworkResponse {
    Synced(TableSync),
    Committed {
        /// The version of the responder's table, which is the current one if `result` is `Ok`.
        head: Option<TableVersion>,
        update: Option<Box<TableUpdate>>,
        result: Result<(), NetworkError>,
    },
    /// `None` if the member cannot read its store in that configuration.
    Scanned(Option<ScanPage>),
    /// The wire version in the table of the responder's group.
    WireVersion(CommonVersion),
}

/// One side's state in a comparison of tables.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct TableSync {
    /// The version of the sender's table.
    pub head: Option<TableVersion>,
    /// What the receiver lacks of it, as far as the sender knows.
    pub update: Option<Box<TableUpdate>>,
    /// The table floor of the sender's group, unless its configuration is changing.
    pub floor: Option<TableVersion>,
    pub has_majority: bool,
    /// The groups that do not respond to the sender, and since when. The receiver probes them.
    pub suspects: Vec<(GroupName, UnixMs)>,
    /// An estimate of the number of objects in the sender's group.
    pub objects: u64,
}
