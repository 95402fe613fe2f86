//! Events, effects and environment of [`NetworkNode`](super::NetworkNode).

use std::sync::Arc;

use super::{
    message::{NetworkRequest, NetworkResponse, Peer},
    scan::{ScanPage, ScanRequest},
    update::{SignedTable, TableDigest},
};
use crate::{
    home::{
        GroupName,
        group_message::{GroupRequest, GroupResponse},
        holder_message::Signed,
    },
    model::{
        node_id::NodeId, object::ObjectId, time::UnixMs, trace::Traceable, wire::CommonVersion,
    },
    network::{
        FloorChange, TableVersion,
        command::NetworkCommand,
        status::NetworkError,
        table::{GroupInfo, MemberAddresses, NetworkTable},
    },
    register::{OpId, RegisterOp, RegisterOutcome},
    state_machine::{NoResponse, Ticket},
};

#[derive(Debug, Clone, PartialEq, strum::IntoStaticStr)]
pub enum NetworkEvent {
    /// A local request for the current table (network rule 7). Ends with
    /// [`NetworkEffect::Complete`].
    Confirm { op: OpId },
    /// An operator's declaration (network rule 8). Ends with [`NetworkEffect::Complete`].
    DeclareLost { op: OpId, groups: Vec<GroupName> },
    /// A local caller's command. Ends with [`NetworkEffect::Complete`].
    Commit { op: OpId, command: Box<NetworkCommand> },
    /// A request from another node. Ends with [`NetworkEffect::Respond`].
    Request { op: OpId, from: Peer, request: Box<NetworkRequest> },
    /// A request to a group failed, or showed that it has another table than this node.
    Check { group: GroupName },
    /// Completion of [`NetworkEffect::Ask`].
    Responded { ticket: Ticket, response: Result<Box<NetworkResponse>, NoResponse> },
    /// Completion of [`NetworkEffect::AskHomes`].
    HomesResponded { ticket: Ticket, response: Result<GroupResponse, NoResponse> },
    /// Completion of [`NetworkEffect::Execute`].
    Executed { ticket: Ticket, outcome: RegisterOutcome },
    /// Completion of [`NetworkEffect::Scan`].
    Scanned { ticket: Ticket, page: Option<ScanPage> },
    /// A timer is due, or the environment has changed.
    Tick,
}

impl Traceable for NetworkEvent {
    fn kind(&self) -> &'static str {
        self.into()
    }
}

/// Each effect with a ticket gets exactly one completion, if only on timeout.
#[derive(Debug, Clone, PartialEq)]
pub enum NetworkEffect {
    /// Send a request to another node. Completes with [`NetworkEvent::Responded`].
    Ask {
        ticket: Ticket,
        to: Peer,
        request: Box<NetworkRequest>,
        timeout_us: u64,
    },
    /// Send a request to the home coordinator of any group, including this one. Completes with
    /// [`NetworkEvent::HomesResponded`].
    AskHomes {
        ticket: Ticket,
        group: GroupName,
        request: Box<GroupRequest>,
        timeout_us: u64,
    },
    /// Run an operation on a register of this group. Completes with [`NetworkEvent::Executed`].
    Execute {
        ticket: Ticket,
        id: ObjectId,
        operation: RegisterOp,
    },
    /// Read a page of this node's store. Completes with [`NetworkEvent::Scanned`].
    Scan {
        ticket: Ticket,
        request: ScanRequest,
    },
    /// Have the group raise its table floor. The environment shows when it has.
    RaiseFloor(FloorChange),
    /// This draining group has nothing left to do in the network, and may dissolve.
    Release,
    /// Use and persist a newer table.
    Install(Arc<SignedTable>),
    /// Remember members of a group that this node's table does not list.
    AddContacts {
        group: GroupName,
        contacts: Vec<MemberAddresses>,
    },
    /// A group has not responded since this time; `None` if it responds again or is gone.
    Reachability {
        group: GroupName,
        since: Option<UnixMs>,
    },
    Complete {
        op: OpId,
        result: Result<Arc<NetworkTable>, NetworkError>,
    },
    Respond {
        op: OpId,
        response: Box<NetworkResponse>,
    },
}

/// This node's group, as far as the network protocol depends on it.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupFacts {
    /// Its description, with all members.
    pub info: GroupInfo,
    pub leader: Option<NodeId>,
    pub has_majority: bool,
    pub epoch: u64,
    /// The last epoch in which replicas moved between members.
    pub layout_epoch: u64,
    /// Whether no configuration change is in progress.
    pub is_stable: bool,
    /// The oldest table on which the group acts; `None` before it has joined a network.
    pub floor: Option<TableVersion>,
    /// Whether it was standalone and may have objects that nobody else knows of.
    pub is_unpublished: bool,
    /// Whether its table forbids a split (rule 31).
    pub forbids_split: bool,
    /// Whether it is draining and has transferred all its objects. Known only to the leader.
    pub is_drained: bool,
    pub wire_version: CommonVersion,
}

/// State outside the state machine that a step may read.
pub trait NetworkEnv {
    fn group(&self) -> &GroupFacts;

    /// Returns the other groups that advertise themselves, each with its
    /// [`is_unpublished`](GroupFacts::is_unpublished).
    fn advertised(&self) -> &[(GroupName, bool)];

    /// Returns an estimate of the number of objects in this group.
    fn object_count(&self) -> u64;

    /// Signs with the group's key; `None` until this node has it.
    fn sign(&self, digest: TableDigest) -> Option<Signed<TableDigest>>;

    fn verify(&self, signature: &Signed<TableDigest>) -> bool;
}
