//! Control requests: group administration by clients and older nodes, which identify members by id
//! or address.
//!
//! The API layer decodes a [`ControlRequest`] and encodes the result: `true` for done, `false` for
//! nothing to do, otherwise a [`ControlError`]. Only the membership state machine decides who may
//! join, leave, migrate or be removed.
//!
//! Any member accepts requests and forwards those that need the super-peer. The exception is
//! [`ControlRequest::Join`], whose error names the super-peer instead.

use std::borrow::Cow;

use strum::IntoStaticStr;
use thiserror::Error;

use crate::{
    group::{PeerError, ReplicationFactorError},
    model::node_id::NodeId,
    world::{Position, PositionError},
};

/// A group administration request. Addresses are `host:port`; a member is named by its id, peer
/// address or storage address.
#[derive(Debug, Clone, PartialEq, IntoStaticStr)]
pub enum ControlRequest {
    /// Admits the node at this peer address to this node's group. `true` once it is a member, even
    /// if it already was.
    Join {
        /// Its peer address, used to confirm the join.
        peer: String,
        storage: String,
        position: Position,
    },
    /// Takes this node out of its group. `true` once its state is `leaving`; it has left when it
    /// has no group. It then stays idle until it is invited ([`ControlRequest::Join`],
    /// [`ControlRequest::AddPeer`]) or restarted.
    Leave,
    /// Makes a member leave, like [`ControlRequest::Leave`]. `true` once the table shows it,
    /// `false` if no member has that name.
    PeerLeaves { name: String },
    /// Removes a member. `true` once the table shows it, `false` if no member has that name. The
    /// member searches for another group at once, and does not rejoin uninvited for ten minutes.
    RemovePeer { name: String },
    /// Invites the node at this peer address. `true` once it is a member, even if it already was.
    AddPeer { address: String },
    /// Migrates a member to another super-peer's group. `true` once a slot is reserved there, the
    /// member has agreed and it is removed here; `false` if no member has that name.
    Migrate {
        peer: String,
        /// The target super-peer's id or peer address.
        new_super_peer: String,
    },
    /// Reports that the super-peer is leaving: checks whether it still leads, and elects another if
    /// not. `false` if it leads.
    SuperPeerLeaves,
    /// Reports that the node at this address has joined or left. `true` once a probe of that member
    /// is scheduled. Non-members need no action, since the log tells every member who is in the
    /// group.
    Notify {
        /// Its peer address.
        host: String,
    },
    /// Sets a member's position. `true` once the table shows it.
    PositionOf {
        peer: String,
        /// Must lie within the world.
        position: Position,
    },
    /// Lets this node found a network's first group, unless it finds a group. `false` if it has one.
    Init,
    /// Counts the members that this node cannot reach as having acknowledged its restart.
    ConfirmRestart,
    /// Forces these members out, with or without a majority. `true` once the change has begun.
    Recover { lost: Vec<String> },
}

impl ControlRequest {
    pub fn kind(&self) -> &'static str {
        self.into()
    }
}

/// Failure of a control request.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum ControlError {
    /// The node currently has no group.
    #[error("this node has no group yet: {reason}")]
    NoGroup {
        /// The node's current activity, such as searching or joining.
        reason: Cow<'static, str>,
    },
    /// The group currently has no super-peer.
    #[error("the group {group} has no super-peer at the moment: an election is under way")]
    Election { group: String },
    /// The super-peer is unreachable from this node.
    #[error(
        "the super-peer of the group {group}, at {super_peer}, must execute this request but does not respond"
    )]
    SuperPeerUnreachable {
        group: String,
        /// The super-peer's peer address.
        super_peer: String,
    },
    /// Another node leads the group.
    #[error("this node does not lead the group {group}; ask its super-peer at {super_peer}")]
    NotSuperPeer {
        group: String,
        /// The super-peer's peer address.
        super_peer: String,
    },
    /// The group has no free slot.
    #[error("the group {group} is full: it has {members} of {capacity} members{}", .next.as_ref().map(|at| format!("; ask the super-peer at {at}")).unwrap_or_default())]
    Full {
        group: String,
        members: u32,
        capacity: u32,
        /// Peer address of the nearest super-peer known to have a free slot.
        next: Option<String>,
    },
    /// The name matches no member, or the request contradicts the member's state.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The group would lose its only member.
    #[error(
        "{node} is the only member of {group}; stop the node or let it leave (`nomad leave`) instead"
    )]
    OnlyMember { node: String, group: String },
    /// No known group is led by this super-peer.
    #[error(
        "no group of the super-peer {given:?} is known here; GET /nomad/v1/groups lists those that are"
    )]
    UnknownSuperPeer { given: String },
    /// The target group has no free slot.
    #[error(
        "the group of the super-peer {super_peer} has no free slot; GET /nomad/v1/groups shows which groups have one"
    )]
    NoFreeSlot { super_peer: NodeId },
    /// The other node is unreachable or belongs to another network.
    #[error("the node at {address} cannot be reached: {reason}")]
    Unreachable { address: String, reason: String },
    /// The other node declined.
    #[error("the node at {address} refuses: {reason}")]
    Declined { address: String, reason: String },
    /// No majority responded in time, so the outcome is unknown.
    #[error(
        "no majority of the group {group} responded in time, so the outcome is unknown; check the members and retry"
    )]
    Unknown { group: String },
    /// Another operation must finish first.
    #[error("{what} is under way; retry in a moment")]
    Busy { what: String },
    /// The group table rejected the change.
    #[error("the group rejected the change: {reason}")]
    Refused { reason: String },
    #[error(transparent)]
    ReplicationFactor(#[from] ReplicationFactorError),
    /// The position is outside the world.
    #[error(transparent)]
    Position(#[from] PositionError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_error_names_next_candidate_if_known() {
        let full = |next: Option<&str>| ControlError::Full {
            group: "group-a".into(),
            members: 5,
            capacity: 5,
            next: next.map(Into::into),
        };
        let without_next = full(None).to_string();
        assert_eq!(without_next, "the group group-a is full: it has 5 of 5 members");
        let next = full(Some("b:6731")).to_string();
        assert_eq!(next, format!("{without_next}; ask the super-peer at b:6731"));
    }
}
