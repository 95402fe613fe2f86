//! The answers of a node about the objects of its group.

use std::borrow::Cow;

use thiserror::Error;

use crate::{
    group::{
        PeerError,
        view::{DISCOVERING, Liveness, View},
    },
    home::GroupName,
    model::{
        change::{WriteRefusal, Written},
        node_id::NodeId,
        object::Object,
    },
    register::RegisterOutcome,
};

/// Why an operation on an object of the group was not done, or not known to be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReplicationError {
    /// There is no group whose object it could be.
    #[error("no group yet: {reason}")]
    NoGroup {
        /// What the node does instead.
        reason: Cow<'static, str>,
    },
    /// Too few of the members that keep it answered. Nothing has changed.
    #[error(
        "{responded} of the object's replicas answered, and {needed} are needed: a safe operation needs a majority of them. Try again once they are back, or use the mode fast"
    )]
    NoQuorum {
        /// How many answered.
        responded: u32,
        /// How many are needed.
        needed: u32,
    },
    /// Enough of the members that keep it answered, but its time was over before they agreed. Nothing has changed.
    #[error(
        "the object's replicas answer, but did not agree in time: they are slow, or messages between them get lost. Nothing has \
         changed; try again in a moment"
    )]
    NoAgreement,
    /// The node's group has lost its majority, and others may have to take its objects over (home rule 20). Nothing has changed.
    #[error(
        "the group {group} has lost the majority of its members, so its objects cannot be read or changed in the mode safe. Start the \
         members again; or, if they are gone for good, run `nomad adopt {group}` with a node of another group, and others take the \
         objects over. The mode fast goes on"
    )]
    NoMajority {
        /// The group.
        group: GroupName,
    },
    /// So many of the stores that keep it, or this node's own, refuse to write. Nothing has changed.
    #[error("the object is not written, and nothing has changed: {reason}")]
    Declined {
        /// What a store has said.
        reason: String,
    },
    /// None of the members that keep it has it any more. Nothing has changed.
    #[error(
        "the object does not read back at any of its replicas: its disks have been damaged. Write it anew without a condition, or delete it"
    )]
    Unrecoverable,
    /// It does not live in this group. Nothing has changed.
    #[error("the object lives in {}, and this node cannot ask there; try again in a moment", .home.as_deref().unwrap_or("no group that this one knows of"))]
    NotHome {
        /// The group where it lives, or is on its way to, as far as this one knows.
        home: Option<GroupName>,
    },
    /// None of the members that keep it answered.
    #[error("none of the {asked} members that may keep the object answered; try again in a moment")]
    NoReplica {
        /// How many were asked.
        asked: usize,
    },
    /// Too few of the group's members say what they keep: an object may have no replica among them.
    #[error(
        "{responded} of the group's {members} members say what they keep, too few for a whole list; try again once more are back"
    )]
    TooFewMembers {
        /// How many do.
        responded: usize,
        /// How many there are.
        members: usize,
    },
    /// It may or may not have happened, and may still.
    #[error(
        "the outcome is unknown: it was begun, and too few replicas confirmed it in time. Read the object to see"
    )]
    Unknown,
    /// This node does not take part yet. Nothing has changed.
    #[error("this node does not take part in its group's objects yet; try again in a moment")]
    NotReady,
    /// Too many requests are being handled. Nothing has changed.
    #[error("too many operations on the object wait; try again in a moment")]
    Busy,
    /// The same request, by its name, is still being carried out.
    #[error(
        "the write that this request id names is still being carried out; try again with the same id in a moment to get its outcome"
    )]
    Running,
}

/// What became of an order, as whoever gave it wants to know it.
impl RegisterOutcome {
    /// Returns what became of a change.
    ///
    /// # Errors
    /// When it was not done, or not known to be.
    pub fn written(self) -> Result<Result<Written, WriteRefusal>, ReplicationError> {
        match self {
            Self::Written { version: Some(version), created } => {
                Ok(Ok(Written::Stored { version, created }))
            }
            Self::Written { version: None, .. } => Ok(Ok(Written::Removed)),
            Self::Refused(refusal) => Ok(Err(refusal)),
            other => Err(other.into_error()),
        }
    }

    /// Returns what a read has found.
    ///
    /// # Errors
    /// When it was not done.
    pub fn read(self) -> Result<Option<Object>, ReplicationError> {
        match self {
            Self::Read(object) => Ok(object),
            other => Err(other.into_error()),
        }
    }

    /// Returns whether a merge, a repair, an expiry or a clearing is done.
    ///
    /// # Errors
    /// When it was not done, or not known to be.
    pub fn done(self) -> Result<(), ReplicationError> {
        match self {
            Self::Done => Ok(()),
            other => Err(other.into_error()),
        }
    }

    fn into_error(self) -> ReplicationError {
        match self {
            Self::NoQuorum { responded, needed } if responded >= needed => {
                ReplicationError::NoAgreement
            }
            Self::NoQuorum { responded, needed } => {
                ReplicationError::NoQuorum { responded, needed }
            }
            Self::Declined { reason } => ReplicationError::Declined { reason },
            Self::Unrecoverable => ReplicationError::Unrecoverable,
            Self::NotReady => ReplicationError::NotReady,
            Self::Busy => ReplicationError::Busy,
            Self::NotHome(ownership) => {
                ReplicationError::NotHome { home: ownership.destination().cloned() }
            }
            // An answer to another order says nothing about this one.
            Self::Unknown
            | Self::Written { .. }
            | Self::Refused(_)
            | Self::Read(_)
            | Self::Done
            | Self::Ownership(_)
            | Self::FutureVersion { .. }
            | Self::Concurrent(_) => ReplicationError::Unknown,
        }
    }
}

/// Checks whether objects are served at all.
///
/// # Errors
/// [`ReplicationError::NoGroup`].
pub fn ensure_serving(view: &View) -> Result<(), ReplicationError> {
    if view.group().is_none() {
        let reason = view.unready_reason().unwrap_or(DISCOVERING.into());
        return Err(ReplicationError::NoGroup { reason });
    }
    Ok(())
}

/// Decides about a caller's wish to take all that a peer holds out of the ledger: returns the member that may be forgotten, or
/// `None` for a peer that is in no ledger, because it is no member.
///
/// # Errors
/// When the peer is this node, or a member that is there.
pub fn forgettable_member(view: &View, peer: &str) -> Result<Option<NodeId>, PeerError> {
    if view.is_own_name(peer) {
        return Err(PeerError::Alive { node: view.this.node });
    }
    match view.member(peer).map(|member| member.node) {
        Ok(node) if view.observation(&node).liveness == Liveness::Alive => {
            Err(PeerError::Alive { node })
        }
        named => Ok(named.ok()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::group::{
        table::{MemberEntry, TableCommand},
        view::{Founder, LivenessObservation},
    };

    fn single_member_view() -> View {
        View::founded("group-x".into(), &Founder::example(7))
    }

    fn two_member_view() -> View {
        let mut view = single_member_view();
        let entry =
            MemberEntry { member: Founder::example(8).this, incarnation: 1, permanent: false };
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        table.apply(&TableCommand::Change { add: vec![entry], remove: Vec::new() });
        view
    }

    #[test]
    fn no_majority_error_names_both_remedies() {
        let text = ReplicationError::NoMajority { group: "group-x".into() }.to_string();
        assert!(text.contains("Start the members again"), "{text}");
        assert!(text.contains("`nomad adopt group-x`"), "{text}");
    }

    #[test]
    fn no_quorum_is_reported_only_below_quorum() {
        let read = |responded| RegisterOutcome::NoQuorum { responded, needed: 2 }.read();
        assert_eq!(read(1), Err(ReplicationError::NoQuorum { responded: 1, needed: 2 }));
        assert_eq!(read(2), Err(ReplicationError::NoAgreement));
    }

    #[test]
    fn node_without_group_serves_nothing() {
        let mut view = single_member_view();
        assert_eq!(ensure_serving(&view), Ok(()));
        view.table = None;
        let refused = ensure_serving(&view).unwrap_err();
        assert_eq!(refused.to_string(), "no group yet: looking for a group");
    }

    #[test]
    fn only_unreachable_member_is_forgettable() {
        let mut view = two_member_view();
        for name in ["a:71", "a:72", &view.this.node.to_string()] {
            assert!(forgettable_member(&view, name).is_err(), "{name}");
        }
        // The other member is suspect, since it was never seen.
        let other = Founder::example(8).this.node;
        assert_eq!(forgettable_member(&view, "a:81"), Ok(Some(other)));
        assert_eq!(forgettable_member(&view, "you"), Ok(None));
        let seen = LivenessObservation { liveness: Liveness::Alive, last_seen: None };
        view.observations.insert(other, seen);
        assert_eq!(forgettable_member(&view, "a:81"), Err(PeerError::Alive { node: other }));
    }
}
