//! Membership messages between nodes. The runtime encodes them after a version byte.
//!
//! All content is untrusted; only the sender's identity is authenticated.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::event::{AdminCommand, AdminError};
use crate::{
    group::{
        Member,
        advert::GroupAdvert,
        credentials::GroupCredentials,
        profile::MemberProfile,
        table::{MemberEntry, Recovery},
    },
    model::node_id::NodeId,
    world::{Extent, World},
};

/// A membership request from another node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, IntoStaticStr)]
pub enum MembershipRequest {
    /// To a super-peer: admit the sender. May be repeated with the same incarnation.
    Join {
        group: String,
        /// The sender's prospective entry.
        entry: MemberEntry,
        /// The sender's configured world.
        world: World,
    },
    /// To a node: confirm that this incarnation is still bound to this group.
    Confirm { group: String, incarnation: u64 },
    /// To the super-peer: remove the sender from the table.
    Leave { group: String, incarnation: u64 },
    /// To any node: join this super-peer's group.
    Invite {
        super_peer: NodeId,
        group: String,
        /// The super-peer's peer listener.
        address: String,
    },
    /// To the super-peer, or to any member if there is none: the sender's periodic health report.
    Health(HealthReport),
    /// To the super-peer: the sender has finished its rescan for a joint epoch.
    Rescanned {
        group: String,
        incarnation: u64,
        /// The joint epoch.
        epoch: u64,
    },
    /// To the super-peer: the sender's addresses or position changed.
    UpdateMember { group: String, incarnation: u64, member: Member },
    /// Between super-peers: reserve slots in `group` for the sender's whole group. By accepting,
    /// the receiver promises not to merge away meanwhile.
    ReserveCapacity {
        group: String,
        /// Number of slots.
        members: u32,
    },
    /// From the super-peer to the transfer target. The sender's heartbeats are paused.
    TransferLeader {
        group: String,
        /// The sender's term.
        term: u64,
    },
    /// From the super-peer to a member, once the dissolution is committed. The member leaves when
    /// its own log shows it.
    Dissolved {
        group: String,
        /// The group that the members should join.
        into: Option<GroupAdvert>,
    },
    /// From the super-peer to a member: a client is removing it.
    Remove {
        group: String,
        /// The receiver's incarnation.
        incarnation: u64,
        /// Whether the member stays without a group until it is invited, instead of searching for
        /// another.
        stays_idle: bool,
    },
    /// Between super-peers: temporarily reserve a slot in `group` for one of the sender's members.
    ReserveSlot { group: String, node: NodeId },
    /// From a member to its super-peer: a forwarded admin command. Never forwarded again.
    Admin { group: String, incarnation: u64, command: AdminCommand },
    /// To the super-peer: the sender's profile changed.
    SetProfile { group: String, incarnation: u64, profile: MemberProfile },
    /// To the super-peer: whether the sender forbids a split.
    ForbidSplit { group: String, incarnation: u64, is_forbidden: bool },
    /// To any member: describe its table and log.
    Describe { group: String, incarnation: u64 },
}

/// A member's description of its table and its log (rule 32).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDescription {
    pub epoch: u64,
    /// Whether the table lists the requester's incarnation.
    pub lists_requester: bool,
    pub recovery: Recovery,
    /// Index of the last applied entry.
    pub applied: u64,
    pub term: u64,
    pub leader: Option<NodeId>,
    /// Proves to a requester whose table does not list the responder that it is a member.
    pub proof: Option<u128>,
    pub majority: MajorityState,
}

/// What a member knows of its group's majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MajorityState {
    /// It has been missing for longer than an election takes.
    Lost,
    /// It is there, or an election may yet find it.
    Possible,
    /// This member leads it.
    Led,
}

/// A member's periodic report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    pub group: String,
    pub incarnation: u64,
    /// The epoch of the sender's table.
    pub epoch: u64,
    /// The members that the sender has a link to.
    pub reached: BTreeSet<NodeId>,
    /// The epoch since which the sender has published all its objects to their holders.
    pub published: Option<u64>,
    /// The area that the sender's replicas occupy; `None` if not known yet.
    pub extent: Option<Extent>,
}

/// Response to a [`MembershipRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MembershipResponse {
    /// To `Join`: the requester is a member. To `Invite` and `Remove`: the responder complies. To
    /// `UpdateMember` and `Rescanned`: recorded.
    Done,
    /// To `Join`: no free slot. Suggests another group, if one is known.
    Full { next: Option<GroupAdvert> },
    /// The responder does not lead that group. As a response to `Health`, it implies that the
    /// requester is a member.
    NotLeader {
        /// The leader and its peer address, if known.
        leader: Option<(NodeId, String)>,
    },
    /// Temporary refusal; retry after the delay.
    Later { after_ms: u64 },
    /// Permanent refusal; try another node.
    Refused(MembershipRefusal),
    /// To `Confirm`: the incarnation is bound to that group.
    Bound,
    /// To `Confirm`: the incarnation is void or bound to another group. A group that lists it
    /// removes the entry.
    Void,
    /// To `Health`: the requester is a member.
    Member {
        /// The responder's epoch.
        epoch: u64,
        /// Whether the responder leads the group and has a majority of the voters.
        majority: bool,
        /// Whether the requester holds a lease for `group.quorumLossGrace` from the time it sent
        /// the request (rule 14).
        grants_lease: bool,
        /// Members that the responder cannot reach. The requester asks those that it reaches to
        /// confirm their incarnation, and reports only those that do.
        suspects: BTreeSet<NodeId>,
    },
    /// To any member's request: that incarnation is not a member, according to a table at least as
    /// new as the requester's.
    NoMember {
        /// The responder's epoch.
        epoch: u64,
    },
    /// The group was dissolved.
    Dissolved {
        /// Name of the group that the members should join.
        into: Option<String>,
    },
    /// To `ReserveCapacity` and `ReserveSlot`: granted for a limited time.
    Reserved(GroupAdvert),
    /// To `Admin`: the command's result.
    AdminResult {
        result: Result<(), AdminError>,
        /// The responder's applied log index, which includes the result.
        applied: u64,
    },
    /// To `Join`: like `Done`, with the group credentials.
    Admitted(Box<GroupCredentials>),
    /// To `Confirm`: like `Bound`, from a joining node that has a profile.
    BoundWithProfile(MemberProfile),
    /// To `Health`: like `Dissolved`, about a group that has never forced a change.
    DissolvedUnforced { into: Option<String> },
    /// To `Describe`.
    Described(Box<LogDescription>),
}

/// Reason for refusing a request.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum MembershipRefusal {
    /// The responder belongs to another group, or to none.
    #[error("the contacted node does not belong to that group")]
    OtherGroup,
    /// The request describes a node other than its sender, or exceeds a size limit.
    #[error("the request is malformed or not allowed for its sender")]
    Malformed,
    /// The incarnation is older than one that the responder has seen.
    #[error("stale incarnation")]
    StaleIncarnation,
    /// Another member has the same tag.
    #[error("another member has the same tag; start the node with a new data directory")]
    SameTag,
    /// The responder is committed to another group.
    #[error("the node is bound to another group")]
    Bound,
    /// The responder is about to merge away itself, or lacks capacity.
    #[error("the group cannot accept a merge now")]
    NoCapacity,
    /// The group and the requesting node have different world sizes.
    #[error(
        "its world is {group}, this node's is {node}: give both the same `node.world`, or another `network.name`"
    )]
    OtherWorld { group: World, node: World },
    #[error("its label differs from this node's `node.group.name`")]
    OtherLabel,
}

/// Reason that a request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AskFailure {
    /// The request was not sent.
    Unreachable,
    /// The request may have been processed.
    Unknown,
    /// The peer does not serve it, or belongs to another network.
    Refused,
}

/// Result of a membership request.
pub type AskResult = Result<MembershipResponse, AskFailure>;

impl MembershipResponse {
    /// Returns whether the response confirms an incarnation.
    pub(super) fn is_bound(&self) -> bool {
        matches!(self, Self::Bound | Self::BoundWithProfile(_))
    }
}

impl MembershipRequest {
    /// Maximum length of any string in a message.
    pub const TEXT_BYTES_MAX: usize = 256;

    pub fn kind(&self) -> &'static str {
        self.into()
    }
}
