//! Events and admin commands of the membership state machine.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::message::{AskResult, MembershipRequest};
use crate::{
    group::{
        SettingChange,
        advert::{FoundGroups, GroupAdvert},
        log_state::LogState,
        table::{Applied, TableCommand},
    },
    model::node_id::NodeId,
    model::{trace::Traceable, wire::CommonVersion},
    network::{FloorChange, table::NetworkTable},
    state_machine::Ticket,
    world::{Extent, Position},
};

/// Id of an inbound request from a peer or a client. The runtime allocates both from one id space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// An input to the membership state machine.
#[derive(Debug, Clone, PartialEq, IntoStaticStr)]
pub enum MembershipEvent {
    /// The first event: the node is running, and its log, if any, is open.
    Started { log: LogState },
    /// Time has passed.
    Tick,
    /// The log state changed, if only in the time since the last quorum response.
    LogChanged(LogState),
    /// A search finished.
    Found { ticket: Ticket, found: FoundGroups },
    /// A link came up.
    LinkUp(NodeId),
    /// An open link went down, or a maintained link could not be opened.
    LinkDown(NodeId),
    /// The link to a node has this wire version, until it goes down.
    Negotiated(NodeId, CommonVersion),
    /// A request from another node. Each gets exactly one response.
    Request {
        /// The authenticated sender.
        from: NodeId,
        request_id: RequestId,
        request: MembershipRequest,
    },
    /// The response to an outbound request, or its failure.
    Response {
        ticket: Ticket,
        /// The authenticated responder.
        by: Option<NodeId>,
        response: AskResult,
    },
    /// The hard state is durable. A persistence failure is fatal to the node and has no event.
    Persisted(Ticket),
    /// A proposal was applied or failed.
    Proposed { ticket: Ticket, outcome: Result<Applied, ProposeFailure> },
    /// A Raft membership change finished. If `done` is false, its outcome is unknown.
    MembershipChanged { ticket: Ticket, done: bool },
    /// Founding, following or leaving a log succeeded (`done`) or failed.
    LogReady { ticket: Ticket, done: bool },
    /// This node has finished its rescan for a joint epoch.
    Rescanned {
        /// The joint epoch.
        epoch: u64,
    },
    /// The currently known groups, possibly including this node's.
    AdvertsReceived(Vec<GroupAdvert>),
    /// This node's copy of the network table.
    NetworkChanged(Option<Arc<NetworkTable>>),
    /// The network protocol needs this table floor in `group`.
    TableFloorWanted { group: String, floor: FloorChange },
    /// The network no longer needs this draining group, so it may dissolve.
    Released { group: String },
    /// This node has published all its objects of `group` to their holders since `epoch` began.
    PublishedSince { group: String, epoch: u64 },
    /// The area that this node's replicas for `group` occupy or recently occupied.
    ExtentReported { group: String, extent: Extent },
    /// A client's admin command, completed by
    /// [`MembershipEffect::Done`](super::MembershipEffect::Done).
    Admin { request_id: RequestId, command: AdminCommand },
    /// Enables or disables migration to the group of the node's cell.
    MigrationSet(bool),
    /// A decision of the position updater.
    Position(crate::position::PositionUpdate),
    /// The process is shutting down. It does not leave its group.
    Stopping,
    /// This node's replicas are too far behind to catch up, so it rejoins as a new member (rule 3).
    LeftBehind,
}

impl Traceable for MembershipEvent {
    fn kind(&self) -> &'static str {
        self.into()
    }

    fn detail(&self) -> String {
        format!("{self:?}")
    }
}

/// A client's command to the membership. Followers forward those that need the super-peer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AdminCommand {
    /// Leave the group and do not search for another.
    Leave,
    /// Migrate a member, possibly this node, to another super-peer's group.
    Migrate {
        node: NodeId,
        /// The target group's super-peer.
        to: NodeId,
    },
    /// Invite the node at an address to this group.
    AddPeer {
        /// Its peer listener, as `host:port`.
        address: String,
    },
    /// Remove a member. It searches for another group and avoids this one for the rejoin ban
    /// period.
    RemovePeer(NodeId),
    /// Make a member leave and stay idle, as [`AdminCommand::Leave`] does for this node.
    PeerLeaves(NodeId),
    /// Ask a member to confirm its incarnation.
    Probe(NodeId),
    /// Write a member's position into the table.
    SetPosition { node: NodeId, position: Position },
    /// Transfer leadership to another member.
    SuperPeerLeave,
    /// Propose a command that changes no members, such as a setting.
    Write(TableCommand),
    /// Let this node found a network's first group, unless it finds a group (rule 31).
    Init,
    /// Count the members that this node cannot reach as having acknowledged its boot (rule 18).
    ConfirmRestart,
    /// Force these members out, with or without a majority (rule 32).
    Recover(BTreeSet<NodeId>),
}

impl AdminCommand {
    /// Returns whether followers must forward the command to the super-peer.
    pub(super) fn needs_leader(&self) -> bool {
        !matches!(
            self,
            Self::Leave
                | Self::SuperPeerLeave
                | Self::Init
                | Self::ConfirmRestart
                | Self::Recover(_)
        )
    }

    /// Returns whether the command adds or removes members, after the change in progress.
    pub(super) fn changes_members(&self) -> bool {
        match self {
            Self::Leave
            | Self::Migrate { .. }
            | Self::AddPeer { .. }
            | Self::RemovePeer(_)
            | Self::PeerLeaves(_) => true,
            Self::Probe(_)
            | Self::SetPosition { .. }
            | Self::SuperPeerLeave
            | Self::Write(_)
            | Self::Init
            | Self::ConfirmRestart
            | Self::Recover(_) => false,
        }
    }

    /// Returns the member that the command removes from the group.
    pub(super) fn removed_member(&self) -> Option<NodeId> {
        match self {
            Self::Migrate { node, .. } | Self::RemovePeer(node) | Self::PeerLeaves(node) => {
                Some(*node)
            }
            _ => None,
        }
    }

    /// Returns whether this node accepts the command from another member. Of the table commands,
    /// only a replication factor change may be forwarded.
    pub(super) fn is_forwardable(&self) -> bool {
        match self {
            Self::Leave | Self::SuperPeerLeave | Self::Init | Self::ConfirmRestart => false,
            Self::Recover(lost) => lost.len() <= MembershipRequest::NODES_MAX,
            Self::Write(command) => {
                matches!(command, TableCommand::Set(SettingChange::ReplicationFactor(_)))
            }
            Self::AddPeer { address } => {
                (1..=MembershipRequest::TEXT_BYTES_MAX).contains(&address.len())
            }
            Self::SetPosition { position, .. } => position.x.is_finite() && position.y.is_finite(),
            Self::Migrate { .. } | Self::RemovePeer(_) | Self::PeerLeaves(_) | Self::Probe(_) => {
                true
            }
        }
    }
}

/// Failure of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposeFailure {
    /// This node is not the leader; nothing was written.
    NotLeader,
    /// The entry may or may not have been committed.
    Unknown,
    /// There is no log, or it has failed.
    NoLog,
}

/// Result of starting an admin command; `Ok(None)` means that it completes later.
pub(super) type AdminResult = Result<Option<()>, AdminError>;

/// Failure of an admin command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AdminError {
    #[error("this node has no group now")]
    NoGroup,
    /// Another node leads the group.
    #[error("this node does not lead the group; ask its super-peer")]
    NotLeader { leader: Option<NodeId> },
    #[error("{0} is not a member of the group")]
    NotAMember(NodeId),
    /// No group with this super-peer was found.
    #[error("no group of the super-peer {0} was found")]
    NoSuchGroup(NodeId),
    /// The target group has no free slot.
    #[error("the group of the super-peer {0} has no free slot")]
    NoFreeSlot(NodeId),
    /// No other member is fit to lead.
    #[error("no other member can lead the group now")]
    NoSuccessor,
    /// The super-peer cannot be removed while it leads.
    #[error(
        "the super-peer must transfer leadership to leave: use `handleSuperPeerLeave`, or run \
         `nomad leave` on it"
    )]
    SuperPeer,
    #[error("the other node refused")]
    Refused,
    /// The invited node belongs to a group that it does not leave on invitation.
    #[error("the other node belongs to another group; `migrate` moves it from there")]
    Bound,
    /// No node responds at that address.
    #[error("the other node cannot be reached")]
    Unreachable,
    /// A node that the command requires is unreachable.
    #[error("{0} cannot be reached")]
    NoResponse(NodeId),
    /// The table refused the command.
    #[error(transparent)]
    Table(#[from] crate::group::table::TableRefusal),
    /// The outcome is unknown.
    #[error("no response in time; check the group before you retry")]
    Unknown,
    /// Another admin command is in progress.
    #[error("another admin command is in progress; retry when it is done")]
    Busy,
    /// The group continues without its majority by itself.
    #[error(
        "its table does not record group.quorumLossGrace: never, so it continues without the lost members by itself"
    )]
    SplitAllowed,
    /// A member that is named as lost responds.
    #[error("{0} responds as a member, so it is not lost; stop it for good, or leave it out")]
    NotLost(NodeId),
    /// A member that is not named as lost does not respond.
    #[error("{0} does not respond as a member; start it, or name it as lost too")]
    NoSurvivor(NodeId),
    /// The last member of the only group that can adopt a lost group's objects.
    #[error(
        "no other group can adopt the objects of the lost group, so this node stays; start new nodes before it leaves"
    )]
    Adopting,
}
