//! The one error of a request. It says what failed with which value, whether anything may have changed, and when to try again.

use std::{net::SocketAddr, time::Duration};

use thiserror::Error;

use super::LossRefusal;
use nomad_actors::outbox::OutboxError;
use nomad_core::{
    group::{ReplicationFactorError, clock_skew::ClockFault, control::ControlError},
    home::group_message::HomeError,
    model::{
        change::{ContentError, WriteRefusal},
        object::ObjectIdError,
        position::SpotError,
    },
    outbox::OutboxRefusal,
    register::error::ReplicationError,
    spatial::FAN_OUT_MAX,
    world::PositionError,
};
use nomad_ports::object_store::StoreError;
use nomad_runtime::AskError;

/// How long to wait before the next try, where that helps.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Why a request was not done, or is not known to be.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum ServiceError {
    /// The id is none.
    #[error(transparent)]
    Id(#[from] ObjectIdError),
    /// The content may not be kept, whatever is there.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The object may not stand there.
    #[error(transparent)]
    Position(#[from] PositionError),
    /// What is to be its position is none.
    #[error(transparent)]
    Spot(#[from] SpotError),
    /// A write has a ttl, and this node does not know what time it is.
    #[error("{0}. Until then this node takes no writes with a ttl; another member does")]
    Clock(ClockFault),
    /// The condition of the write does not hold.
    #[error(transparent)]
    Refused(#[from] WriteRefusal),
    /// The members that keep the object did not do it, or there are none.
    #[error(transparent)]
    NotDone(#[from] ReplicationError),
    /// The object may live in another group, and that could not be told or done.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// These groups may have objects that were asked for by their places.
    #[error(
        "not everything can be found, since these groups do not answer: {0}; try again in a moment, or ask for what can be found \
         (partial=allow)"
    )]
    SilentGroups(String),
    /// More groups may have such objects than are asked.
    #[error(
        "more than {FAN_OUT_MAX} groups may have such objects, and so many are asked; ask for a smaller area in the mode fast, or for what \
         can be found (partial=allow)"
    )]
    ManyGroups,
    /// A group cannot be declared lost.
    #[error(transparent)]
    Loss(#[from] LossRefusal),
    /// This node's outbox did not take a fast write.
    #[error(transparent)]
    Outbox(OutboxRefusal),
    /// This node's store cannot do it.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An actor of this node did not answer.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// Whoever decides about the group does not grant it.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The group may not have such a replication factor.
    #[error(transparent)]
    ReplicationFactor(#[from] ReplicationFactorError),
    /// The answer to a batch has no room for the value.
    #[error(
        "the objects that this batch gets have more than {max_bytes} bytes together, which is what node.storage.maxObjectBytes \
         allows; get this one in another request"
    )]
    BatchFull {
        /// The most that there may be.
        max_bytes: u64,
    },
    /// Another node did not answer in time.
    #[error("{0} did not answer within the deadline")]
    Silent(SocketAddr),
}

/// What kind of failure it is. The edges give each kind its status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request is wrong, and will be the next time.
    Invalid,
    /// The value is too large.
    TooLarge,
    /// There is no such object.
    Missing,
    /// The id is taken.
    Exists,
    /// A condition does not hold.
    Unmet,
    /// Its name is that of another request.
    NameTaken,
    /// There is too much to do.
    Busy,
    /// It cannot be done at the moment.
    Unavailable,
    /// It may have been done, and may still be.
    OutcomeUnknown,
    /// The node has a defect.
    Defect,
}

impl ServiceError {
    /// Returns what kind of failure it is.
    pub fn kind(&self) -> ErrorKind {
        use ErrorKind as Kind;
        match self {
            Self::Id(_)
            | Self::Position(_)
            | Self::Spot(_)
            | Self::Content(ContentError::ExpiryPassed { .. })
            | Self::ReplicationFactor(_) => Kind::Invalid,
            Self::Content(ContentError::TooLarge { .. }) | Self::BatchFull { .. } => Kind::TooLarge,
            Self::Refused(refusal) => match refusal {
                WriteRefusal::Exists { .. } => Kind::Exists,
                WriteRefusal::Missing => Kind::Missing,
                WriteRefusal::VersionMismatch { .. } => Kind::Unmet,
                WriteRefusal::IdempotencyKeyReused { .. } => Kind::NameTaken,
            },
            Self::NotDone(error) => match error {
                ReplicationError::NoGroup { .. }
                | ReplicationError::NoQuorum { .. }
                | ReplicationError::NoAgreement
                | ReplicationError::NoMajority { .. }
                | ReplicationError::Declined { .. }
                | ReplicationError::NoReplica { .. }
                | ReplicationError::TooFewMembers { .. }
                | ReplicationError::NotHome { .. }
                | ReplicationError::NotReady
                | ReplicationError::Running => Kind::Unavailable,
                ReplicationError::Unknown => Kind::OutcomeUnknown,
                ReplicationError::Unrecoverable => Kind::Defect,
                ReplicationError::Busy => Kind::Busy,
            },
            Self::Home(refusal) => match refusal {
                HomeError::Busy => Kind::Busy,
                HomeError::Malformed { .. } => Kind::Defect,
                HomeError::NoSuchGroup { .. } => Kind::Missing,
                HomeError::GroupUnreachable { .. }
                | HomeError::NoHolderQuorum { .. }
                | HomeError::NewHolders
                | HomeError::TimedOut
                | HomeError::TooManyClaims
                | HomeError::TransferRefused { .. }
                | HomeError::Outdated
                | HomeError::NotReady => Kind::Unavailable,
            },
            Self::Loss(refusal) => match refusal {
                LossRefusal::Unknown { .. } => Kind::Missing,
                LossRefusal::OwnGroup { .. } | LossRefusal::Reachable { .. } => Kind::Unmet,
                LossRefusal::Standalone | LossRefusal::NotDeclared { .. } => Kind::Unavailable,
            },
            Self::Outbox(refused) => match refused {
                OutboxRefusal::Condition(refusal) => Self::Refused(refusal.clone()).kind(),
                OutboxRefusal::Full { .. } => Kind::Busy,
                OutboxRefusal::NotLoaded | OutboxRefusal::Clock => Kind::Unavailable,
                OutboxRefusal::Unreadable(_) => Kind::Defect,
                OutboxRefusal::NotPersisted => Kind::OutcomeUnknown,
            },
            Self::Store(error) => match error {
                StoreError::ReadOnly { .. }
                | StoreError::Reopening
                | StoreError::Closed
                | StoreError::Abandoned => Kind::Unavailable,
                StoreError::OutcomeUnknown { .. } => Kind::OutcomeUnknown,
                StoreError::Full { .. } => Kind::Busy,
                StoreError::Damaged { .. }
                | StoreError::Engine(_)
                | StoreError::Replicated { .. } => Kind::Defect,
            },
            Self::Ask(AskError::Gone { .. })
            | Self::Clock(_)
            | Self::SilentGroups(_)
            | Self::ManyGroups => Kind::Unavailable,
            Self::Ask(AskError::DeadlinePassed { .. }) | Self::Silent(_) => Kind::OutcomeUnknown,
            Self::Control(error) => control_error_kind(error),
        }
    }

    /// Tells whether it is known what became of the request: then nothing has changed. Else it may have been done; read the
    /// object to see.
    pub fn is_outcome_known(&self) -> bool {
        self.kind() != ErrorKind::OutcomeUnknown
    }

    /// Says when to try the same again, where that helps.
    pub fn retry_after(&self) -> Option<Duration> {
        let again = matches!(self.kind(), ErrorKind::Busy | ErrorKind::Unavailable);
        again.then_some(RETRY_AFTER)
    }

    /// Names the part of the request that is at fault, if one is.
    pub fn field(&self) -> Option<&'static str> {
        match self {
            Self::Id(_) => Some("id"),
            Self::Content(ContentError::TooLarge { .. }) => Some("value"),
            Self::Content(ContentError::ExpiryPassed { .. }) | Self::Clock(_) => Some("ttl"),
            Self::Refused(WriteRefusal::IdempotencyKeyReused { .. }) => Some("nomad-request-id"),
            Self::ReplicationFactor(_) | Self::Control(ControlError::ReplicationFactor(_)) => {
                Some("replicationFactor")
            }
            Self::Position(_) | Self::Spot(_) | Self::Control(ControlError::Position(_)) => {
                Some("position")
            }
            _ => None,
        }
    }
}

fn control_error_kind(error: &ControlError) -> ErrorKind {
    use ControlError as E;
    match error {
        E::ReplicationFactor(_) | E::Position(_) => ErrorKind::Invalid,
        E::NoGroup { .. }
        | E::Election { .. }
        | E::SuperPeerUnreachable { .. }
        | E::Busy { .. }
        | E::Unreachable { .. } => ErrorKind::Unavailable,
        E::Peer(_)
        | E::NotSuperPeer { .. }
        | E::Full { .. }
        | E::OnlyMember { .. }
        | E::UnknownSuperPeer { .. }
        | E::NoFreeSlot { .. }
        | E::Declined { .. }
        | E::Refused { .. } => ErrorKind::Unmet,
        E::Unknown { .. } => ErrorKind::OutcomeUnknown,
    }
}

impl From<OutboxError> for ServiceError {
    fn from(error: OutboxError) -> Self {
        match error {
            OutboxError::Refused(refused) => Self::Outbox(refused),
            OutboxError::Store(error) => Self::Store(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_reports_known_outcome_and_retry_delay() {
        let no_quorum = ServiceError::from(ReplicationError::NoQuorum { responded: 1, needed: 2 });
        assert!(no_quorum.is_outcome_known());
        assert_eq!(no_quorum.retry_after(), Some(RETRY_AFTER));
        let declined = ReplicationError::Declined { reason: "the disk is full".into() };
        for known in [
            ServiceError::from(declined),
            ServiceError::from(StoreError::Abandoned),
            ServiceError::from(StoreError::ReadOnly { reason: "full".into() }),
        ] {
            assert!(known.is_outcome_known(), "{known}");
            assert_eq!(known.kind(), ErrorKind::Unavailable, "{known}");
        }
        let unknown = ServiceError::from(ReplicationError::Unknown);
        assert!(!unknown.is_outcome_known());
        assert_eq!(unknown.retry_after(), None);
        let missing = ServiceError::from(WriteRefusal::Missing);
        assert!(missing.is_outcome_known());
        assert_eq!((missing.kind(), missing.retry_after()), (ErrorKind::Missing, None));
    }
}
