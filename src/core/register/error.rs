//! Errors of operations on the group's objects, and their mapping from register outcomes.

use std::borrow::Cow;

use thiserror::Error;

use crate::{
    group::{
        PeerError,
        view::{DISCOVERING, Liveness, View},
    },
    model::{
        GroupName,
        change::{Applied, WriteRefusal, Written},
        node_id::NodeId,
        object::Object,
    },
    register::RegisterOutcome,
};

/// The reason why an operation on a replicated object failed, or has an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReplicationError {
    /// This node has no group.
    #[error("no group yet: {reason}")]
    NoGroup {
        /// The node's current state.
        reason: Cow<'static, str>,
    },
    /// Too few replicas responded. Nothing changed.
    #[error(
        "{responded} of the object's replicas answered, and {needed} are needed: a safe operation \
         needs a majority of them"
    )]
    NoQuorum { responded: u32, needed: u32 },
    /// A quorum responded, but the deadline passed before it agreed. Nothing changed.
    #[error(
        "the object's replicas are reachable, but did not agree in time: they are slow, or messages \
         between them are being lost. Nothing has changed; try again in a moment"
    )]
    NoAgreement,
    /// This node's store, or too many replicas' stores, refused the write. Nothing changed.
    #[error("the object is not written, and nothing has changed: {reason}")]
    Declined {
        /// The reason given by one of the stores.
        reason: String,
    },
    /// No replica has a readable copy. Nothing changed.
    #[error(
        "the object is corrupt at all of its replicas: their disks are damaged. Overwrite it without \
         a condition, or delete it"
    )]
    Unrecoverable,
    /// This group is not the object's home. Nothing changed.
    #[error("the object lives in {}, which this node cannot reach; try again in a moment", .home.as_deref().unwrap_or("an unknown group"))]
    NotHome {
        /// The object's home or transfer destination, if known.
        home: Option<GroupName>,
    },
    /// No replica responded.
    #[error("none of the {asked} members that may have a replica answered; try again in a moment")]
    NoReplica { asked: usize },
    /// Too few members responded to a listing: some object may have no replica among them.
    #[error(
        "{responded} of the group's {members} members responded, too few for a complete listing"
    )]
    TooFewMembers { responded: usize, members: usize },
    /// The operation may have taken effect, or may still do so.
    #[error(
        "the outcome is unknown: too few replicas confirmed the operation in time. Read the object to check"
    )]
    Unknown,
    /// This node does not take part in rounds yet. Nothing changed.
    #[error("this node is not ready to serve its group's objects yet; try again in a moment")]
    NotReady,
    /// Too many requests are in flight. Nothing changed.
    #[error("too many operations on the object are queued; try again in a moment")]
    Busy,
    /// A request with the same idempotency key is still in flight.
    #[error(
        "the write with this request id is still in flight; try again with the same id in a moment \
         to get its outcome"
    )]
    Running,
    /// A transaction has had the object locked until the deadline. Nothing changed.
    #[error(
        "transactions have had the object locked throughout the request. Nothing has changed; try \
         again in a moment, and see `nomad locate` if this lasts"
    )]
    Locked,
}

/// The reason that a client gets for [`RegisterOutcome::HistoryFull`].
#[derive(Debug, Clone, Copy, Error)]
#[error(
    "too many of its positions wait to be stored in its history; try again in a moment, and see `nomad history rules` if this lasts"
)]
pub struct HistoryFull;

/// Conversions into the result that each kind of caller expects.
impl RegisterOutcome {
    /// Returns the result of a change.
    pub fn written(self) -> Result<Result<Written, WriteRefusal>, ReplicationError> {
        match self {
            Self::Written { version: Some(version), created } => {
                Ok(Ok(Written::Stored { version, created }))
            }
            Self::Written { version: None, .. } => Ok(Ok(Written::Removed)),
            Self::Incremented { version, created, number } => {
                Ok(Ok(Written::Incremented { version, created, number }))
            }
            Self::Refused(refusal) => Ok(Err(refusal)),
            other => Err(other.into_error()),
        }
    }

    /// Like [`written`](Self::written), for any change.
    pub fn applied(self) -> Result<Result<Applied, WriteRefusal>, ReplicationError> {
        match self {
            Self::Moved(applied) => Ok(Ok(applied)),
            other => Ok(other.written()?.map(Applied::from)),
        }
    }

    /// Returns the result of a read.
    pub fn read(self) -> Result<Option<Object>, ReplicationError> {
        match self {
            Self::Read(object) => Ok(object),
            other => Err(other.into_error()),
        }
    }

    /// Returns the result of a merge, repair, expiry or tombstone purge.
    pub fn done(self) -> Result<(), ReplicationError> {
        match self {
            Self::Done => Ok(()),
            other => Err(other.into_error()),
        }
    }

    pub fn into_error(self) -> ReplicationError {
        match self {
            Self::NoQuorum { responded, needed } if responded >= needed => {
                ReplicationError::NoAgreement
            }
            Self::NoQuorum { responded, needed } => {
                ReplicationError::NoQuorum { responded, needed }
            }
            Self::Declined { reason } => ReplicationError::Declined { reason },
            Self::HistoryFull => ReplicationError::Declined { reason: HistoryFull.to_string() },
            Self::Unrecoverable => ReplicationError::Unrecoverable,
            Self::NotReady => ReplicationError::NotReady,
            Self::Busy => ReplicationError::Busy,
            Self::Blocked | Self::Locked(_) => ReplicationError::Locked,
            Self::NotHome(ownership) => {
                ReplicationError::NotHome { home: ownership.destination().cloned() }
            }
            // The outcome of another kind of operation says nothing about this one.
            Self::Unknown
            | Self::Written { .. }
            | Self::Incremented { .. }
            | Self::Refused(_)
            | Self::Read(_)
            | Self::Done
            | Self::Ownership(_)
            | Self::Step(_)
            | Self::Tracked(_)
            | Self::Moved(_)
            | Self::FutureVersion { .. }
            | Self::Concurrent(_) => ReplicationError::Unknown,
        }
    }
}

/// Fails with [`ReplicationError::NoGroup`] unless this node has a group.
pub fn ensure_serving(view: &View) -> Result<(), ReplicationError> {
    if view.group().is_none() {
        let reason = view.unready_reason().unwrap_or(DISCOVERING.into());
        return Err(ReplicationError::NoGroup { reason });
    }
    Ok(())
}

/// Checks, after a read of the local replicas, that the node is still in the group in which the read began.
/// Otherwise those replicas may be gone, and what the read has not found may exist.
///
/// # Errors
/// If the node has no group, or another one.
pub fn ensure_member(view: &View, group: &str) -> Result<(), ReplicationError> {
    ensure_serving(view)?;
    view.is_member_of(group).then_some(()).ok_or(ReplicationError::NotReady)
}

/// Resolves a request to drop a peer's ledger entries. Returns the member to forget, or `None` if
/// the peer is not a member and so has no entries.
///
/// # Errors
/// If the peer is this node or a live member.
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
        // The other member is suspect because it was never seen.
        let other = Founder::example(8).this.node;
        assert_eq!(forgettable_member(&view, "a:81"), Ok(Some(other)));
        assert_eq!(forgettable_member(&view, "you"), Ok(None));
        let seen =
            LivenessObservation { liveness: Liveness::Alive, last_seen: None, is_linked: false };
        view.observations.insert(other, seen);
        assert_eq!(forgettable_member(&view, "a:81"), Err(PeerError::Alive { node: other }));
    }
}
