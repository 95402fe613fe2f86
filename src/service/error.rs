//! The error type of all requests. It tells what failed, whether anything may have changed, and
//! when to retry.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use thiserror::Error;

use crate::{ListingError, LossRefusal};
use nomad_actors::{home_path::HomePathError, messages::outbox::OutboxError};
use nomad_core::{
    access::Denied,
    group::{ReplicationFactorError, clock_skew::ClockFault, control::ControlError, view::View},
    home::group_message::HomeError,
    model::{
        GroupName,
        change::{ContentError, WriteRefusal},
        edit::EditError,
        object::{ObjectId, ObjectIdError, Version},
        position::SpotError,
        time::UnixMs,
    },
    network::status::{NetworkError, NetworkStatus},
    outbox::OutboxRefusal,
    register::error::ReplicationError,
    revocation::RevocationError,
    transaction::TransactionError,
    trigger::TriggerError,
    watch::WatchError,
    world::{AreaError, PositionError},
};
use nomad_ports::{object_store::StoreError, planted::PlantedBug};
use nomad_runtime::AskError;

/// The suggested delay before retrying a retryable error.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A request that failed, or whose outcome is unknown.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum ServiceError {
    /// The object id is invalid.
    #[error(transparent)]
    Id(#[from] ObjectIdError),
    /// The content is invalid, regardless of the stored object.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The position is not within the world.
    #[error(transparent)]
    Position(#[from] PositionError),
    /// The object's position data is invalid.
    #[error(transparent)]
    Spot(#[from] SpotError),
    /// The distance of the condition `near` is invalid.
    #[error("the distance of near is {0}, but must be a finite number from 0 on")]
    Distance(f64),
    /// The write has a ttl, and this node's clock is not trusted.
    #[error("{0}. Until then this node refuses writes with a ttl; send them to another member")]
    Clock(ClockFault),
    /// The write was refused, for example because its precondition failed.
    #[error(transparent)]
    Refused(#[from] WriteRefusal),
    /// Replication failed, or the object has no replicas.
    #[error(transparent)]
    NotDone(#[from] ReplicationError),
    /// Too many members of a group are down. Nothing was changed.
    #[error("{cause}. {outage}")]
    MembersDown {
        /// What has failed.
        cause: Box<ServiceError>,
        /// Names those members, and the way out.
        outage: String,
    },
    /// The object may live in another group, and its lookup or the operation there failed.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// A spatial query is incomplete, because these groups did not respond.
    #[error(
        "the result is incomplete, because these groups do not respond: {}; try again in a moment, \
         or accept a partial result (partial=allow)",
        .0.join(", ")
    )]
    SilentGroups(Vec<GroupName>),
    /// Some objects of a lost group may be in no group yet.
    #[error(
        "the result is incomplete, because the objects of a lost group are still being adopted; try \
         again in a moment, or accept a partial result (partial=allow)"
    )]
    Adopting,
    /// The network table cannot be confirmed or changed.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// A listing of other groups' objects would be incomplete.
    #[error(transparent)]
    Listing(#[from] ListingError),
    /// A group cannot be declared lost.
    #[error(transparent)]
    Loss(#[from] LossRefusal),
    /// This node's outbox refused a fast write.
    #[error(transparent)]
    Outbox(OutboxRefusal),
    /// This node's store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An actor of this node did not respond.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// An actor of this node stopped while it may have had a change in flight.
    #[error(
        "the actor {actor} stopped before it responded, so the outcome is unknown; retry with the \
         same idempotency key, or read the current state"
    )]
    Interrupted {
        /// The actor's name.
        actor: Arc<str>,
    },
    /// A control request to the group failed.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The replication factor is invalid for the group.
    #[error(transparent)]
    ReplicationFactor(#[from] ReplicationFactorError),
    /// The value does not fit into the batch's response.
    #[error(
        "the objects read by this batch exceed {max_bytes} bytes in total, the limit set by \
         node.storage.maxObjectBytes; get this one in another request"
    )]
    BatchFull {
        /// The limit on the total size of the values.
        max_bytes: u64,
    },
    /// The caller's grants do not allow the request. Embedders have all grants.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The edit is invalid, regardless of the stored object.
    #[error(transparent)]
    Edit(#[from] EditError),
    /// A transaction failed as a whole.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// One operation has made its transaction fail. Nothing was changed.
    #[error("operation {index} on {:?} failed, and nothing was changed: {cause}", .id.as_str())]
    Operation {
        /// The operation's index, from 0.
        index: usize,
        /// Its object.
        id: ObjectId,
        /// The version of that object, if it exists and the operation was refused.
        current: Option<Version>,
        /// The reason, which also decides the kind of this error.
        cause: Box<ServiceError>,
    },
    /// A revocation failed.
    #[error(transparent)]
    Revocation(#[from] RevocationError),
    /// A watch was refused.
    #[error(transparent)]
    Watch(#[from] WatchError),
    /// The node is moving as many objects in mode `live` as it may.
    #[error(
        "this node is moving {max} objects in mode live, the limit set by limits.liveObjects; use \
         another node, or mode safe"
    )]
    LiveFull {
        /// The limit.
        max: usize,
    },
    /// The node takes no live moves, because its clock is not trusted.
    #[error("{0}. Until then this node refuses live moves; send them to another member")]
    LiveClock(ClockFault),
    /// The query's area is not valid in this world.
    #[error(transparent)]
    Area(#[from] AreaError),
    /// An object cannot serve as a geofence.
    #[error("the geofence {:?} {}", .id.as_str(), geofence_problem(.reason.as_deref()))]
    Geofence {
        /// The object.
        id: ObjectId,
        /// What is wrong with its value; `None` if it does not exist.
        reason: Option<Box<AreaError>>,
    },
    /// Another node did not respond in time.
    #[error("{0} did not respond within the deadline")]
    Silent(SocketAddr),
    /// A request about a trigger or about history, or a recorded move, is refused.
    #[error(transparent)]
    Trigger(#[from] TriggerError),
}

/// The category of an error. The edges map each one to an HTTP status and a gRPC code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request is invalid. Retrying does not help.
    Invalid,
    /// The value is too large.
    TooLarge,
    /// The object does not exist.
    Missing,
    /// The object already exists.
    Exists,
    /// A precondition failed.
    Unmet,
    /// The idempotency key was already used by a different request.
    NameTaken,
    /// The node is overloaded. Retry later.
    Busy,
    /// The operation is temporarily unavailable. Retry later.
    Unavailable,
    /// The operation may have taken effect, or may still do so.
    OutcomeUnknown,
    /// An internal error.
    Defect,
}

impl ServiceError {
    /// Returns the error's category.
    pub fn kind(&self) -> ErrorKind {
        use ErrorKind as Kind;
        match self {
            Self::Id(_)
            | Self::Position(_)
            | Self::Spot(_)
            | Self::Distance(_)
            | Self::Area(_)
            | Self::Geofence { reason: Some(_), .. }
            | Self::Content(ContentError::ExpiryPassed { .. })
            | Self::Edit(_)
            | Self::Denied(_)
            | Self::ReplicationFactor(_) => Kind::Invalid,
            Self::Content(ContentError::TooLarge { .. }) | Self::BatchFull { .. } => Kind::TooLarge,
            Self::Refused(refusal) => match refusal {
                WriteRefusal::Exists { .. } => Kind::Exists,
                WriteRefusal::Missing => Kind::Missing,
                WriteRefusal::VersionMismatch { .. }
                | WriteRefusal::Edit(_)
                | WriteRefusal::TooFar { .. }
                | WriteRefusal::Unmatched { .. }
                | WriteRefusal::NotNear { .. }
                | WriteRefusal::HeldElsewhere
                | WriteRefusal::Unplaced => Kind::Unmet,
                WriteRefusal::IdempotencyKeyReused { .. } => Kind::NameTaken,
                WriteRefusal::LateResend => Kind::OutcomeUnknown,
            },
            Self::NotDone(error) => match error {
                ReplicationError::NoGroup { .. }
                | ReplicationError::NoQuorum { .. }
                | ReplicationError::NoAgreement
                | ReplicationError::Declined { .. }
                | ReplicationError::NoReplica { .. }
                | ReplicationError::TooFewMembers { .. }
                | ReplicationError::NotHome { .. }
                | ReplicationError::NotReady
                | ReplicationError::Locked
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
                | HomeError::DirectoryUnreachable { .. }
                | HomeError::SlotMoving { .. }
                | HomeError::Rebuilding { .. }
                | HomeError::NotJoined
                | HomeError::CopiesUnreachable
                | HomeError::TimedOut
                | HomeError::TooManyClaims
                | HomeError::TransferRefused { .. }
                | HomeError::Outdated
                | HomeError::NotReady => Kind::Unavailable,
            },
            Self::Loss(refusal) => match refusal {
                LossRefusal::Unknown { .. } | LossRefusal::NotLost { .. } => Kind::Missing,
                LossRefusal::OwnGroup { .. } | LossRefusal::Reachable { .. } => Kind::Unmet,
            },
            Self::Network(error) => match error {
                NetworkError::NotJoined | NetworkError::Unreachable { .. } | NetworkError::Busy => {
                    Kind::Unavailable
                }
                NetworkError::NoSuchGroup { .. } => Kind::Missing,
                NetworkError::Reachable { .. } | NetworkError::Full { .. } => Kind::Unmet,
                NetworkError::OutcomeUnknown => Kind::OutcomeUnknown,
                NetworkError::Malformed => Kind::Defect,
                NetworkError::OtherGeometry { .. } => Kind::Unavailable,
            },
            Self::Outbox(refused) => match refused {
                OutboxRefusal::Condition(refusal) => Self::Refused(refusal.clone()).kind(),
                OutboxRefusal::Full { .. } | OutboxRefusal::BacklogFull { .. } => Kind::Busy,
                OutboxRefusal::NotLoaded
                | OutboxRefusal::Clock
                | OutboxRefusal::Closed
                | OutboxRefusal::Unordered
                | OutboxRefusal::Undrained(_) => Kind::Unavailable,
                OutboxRefusal::Unreadable(_) => Kind::Defect,
                OutboxRefusal::NotPersisted => Kind::OutcomeUnknown,
            },
            Self::Store(error) => match error {
                StoreError::ReadOnly { .. }
                | StoreError::Reopening
                | StoreError::Corrupt { .. }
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
            | Self::LiveClock(_)
            | Self::SilentGroups(_)
            | Self::Listing(_)
            | Self::Adopting => Kind::Unavailable,
            Self::Ask(AskError::DeadlinePassed { .. })
            | Self::Interrupted { .. }
            | Self::Silent(_) => Kind::OutcomeUnknown,
            Self::Control(error) => control_error_kind(error),
            Self::Geofence { reason: None, .. } => Kind::Missing,
            Self::LiveFull { .. } => Kind::Busy,
            Self::Operation { cause, .. } | Self::MembersDown { cause, .. } => cause.kind(),
            Self::Transaction(error) => match error {
                TransactionError::Count { .. } | TransactionError::Move => Kind::Invalid,
                TransactionError::TooLarge { .. } => Kind::TooLarge,
                TransactionError::Busy => Kind::Busy,
                TransactionError::Contended => Kind::Unavailable,
                _ => Kind::OutcomeUnknown,
            },
            Self::Revocation(error) => match error {
                RevocationError::Invalid(_)
                | RevocationError::Future { .. }
                | RevocationError::TooMany { .. } => Kind::Invalid,
                RevocationError::Full => Kind::Unmet,
                RevocationError::Unconfirmed { .. } => Kind::OutcomeUnknown,
            },
            Self::Trigger(error) => match error {
                TriggerError::Invalid { .. } => Kind::Invalid,
                TriggerError::NoSegment { .. } => Kind::Defect,
                TriggerError::Missing { .. }
                | TriggerError::NoHistoryRule { .. }
                | TriggerError::UnrecordedPrefix { .. }
                | TriggerError::Unrecorded { .. } => Kind::Missing,
                TriggerError::Full
                | TriggerError::Conflict { .. }
                | TriggerError::OtherPrefixes { .. } => Kind::Unmet,
                TriggerError::NoMajority | TriggerError::Incomplete { .. } => Kind::Unavailable,
                _ => Kind::OutcomeUnknown,
            },
            Self::Watch(error) => match error {
                WatchError::Invalid { .. } | WatchError::Denied(_) => Kind::Invalid,
                WatchError::TooManyGroups { .. }
                | WatchError::TooManyObjects { .. }
                | WatchError::TooManyVertices { .. } => Kind::TooLarge,
                WatchError::NodeFull { .. }
                | WatchError::ConnectionFull { .. }
                | WatchError::Stalled { .. } => Kind::Busy,
                _ => Kind::Unavailable,
            },
        }
    }

    /// Converts the error of a request that changes something. An actor that is gone may have
    /// taken the change first.
    pub(crate) fn of_change(error: impl Into<Self>) -> Self {
        match error.into() {
            error if PlantedBug::DroppedWaiterIsUnavailable.is_planted() => error,
            Self::Ask(AskError::Gone { actor }) => Self::Interrupted { actor },
            error => error,
        }
    }

    /// Adds the members that are down, and the way out, to an error that waits for them.
    pub(crate) fn with_outage(self, view: &View, network: &NetworkStatus, now: UnixMs) -> Self {
        if let Self::Operation { index, id, current, cause } = self {
            let cause = Box::new(cause.with_outage(view, network, now));
            return Self::Operation { index, id, current, cause };
        }
        // Of another group, this node knows only the listed addresses.
        let members_of = |group: &str, advice: Option<String>| {
            let contacts = &network.table.as_ref()?.entry(group)?.info.as_ref()?.contacts;
            let addresses = Vec::from_iter(contacts.iter().map(|it| it.rest.as_str())).join(", ");
            let advice = advice.map(|it| format!(". Start them again; {it}")).unwrap_or_default();
            Some(format!(
                "Members of {group} are at {addresses}; `nomad status` against one that runs shows which are down{advice}"
            ))
        };
        let outage_of = |group: &str| match view.is_member_of(group) {
            true => view.outage(),
            false => members_of(group, network.loss_advice(group, now)),
        };
        let absence_in = |group: &GroupName| match view.is_member_of(group) {
            true => view.absent_members(),
            false if network.unreachable.contains_key(group) => outage_of(group),
            false => members_of(
                group,
                Some(
                    "for one that is lost for good, run `nomad remove NODE` against that group"
                        .into(),
                ),
            ),
        };
        let outage = match &self {
            // The write may wait for another group.
            Self::Outbox(OutboxRefusal::Unordered) if view.is_federated() && view.has_majority => {
                None
            }
            Self::NotDone(
                ReplicationError::NoQuorum { .. }
                | ReplicationError::TooFewMembers { .. }
                | ReplicationError::NotReady,
            )
            | Self::Outbox(OutboxRefusal::Unordered)
            | Self::Trigger(TriggerError::NoMajority) => view.outage(),
            Self::Control(
                ControlError::Election { .. } | ControlError::SuperPeerUnreachable { .. },
            ) if !view.has_majority => view.outage(),
            Self::Home(
                HomeError::GroupUnreachable { group } | HomeError::DirectoryUnreachable { group },
            )
            | Self::Network(NetworkError::Unreachable { group }) => outage_of(group),
            Self::SilentGroups(groups) | Self::Listing(ListingError::Unreachable { groups }) => {
                groups.first().and_then(|group| outage_of(group))
            }
            Self::Home(HomeError::Rebuilding { waits_for: groups })
            | Self::Listing(ListingError::DirectoryIncomplete { groups }) => {
                groups.iter().find_map(absence_in)
            }
            Self::Adopting | Self::Home(HomeError::CopiesUnreachable) => {
                network.awaited_groups().find_map(absence_in)
            }
            _ => None,
        };
        match outage {
            Some(outage) => Self::MembersDown { cause: Box::new(self), outage },
            None => self,
        }
    }

    /// Returns `true` if the request is known to have changed nothing. Otherwise it may have taken
    /// effect: read the object to find out.
    pub fn is_outcome_known(&self) -> bool {
        self.kind() != ErrorKind::OutcomeUnknown
    }

    /// Returns the delay after which to retry, or `None` if the error is not retryable.
    pub fn retry_after(&self) -> Option<Duration> {
        let again = matches!(self.kind(), ErrorKind::Busy | ErrorKind::Unavailable);
        again.then_some(RETRY_AFTER)
    }

    /// Returns the request field that caused the error, if any.
    pub fn field(&self) -> Option<&'static str> {
        match self {
            Self::Id(_) => Some("id"),
            Self::Area(_) => Some("area"),
            Self::Distance(_) => Some("near"),
            Self::Geofence { .. } => Some("geofence"),
            Self::Operation { cause, .. } => cause.field(),
            Self::Transaction(TransactionError::Count { .. }) => Some("operations"),
            Self::Edit(error) => Some(error.field),
            Self::Watch(WatchError::Invalid { field, .. })
            | Self::Trigger(TriggerError::Invalid { field, .. }) => Some(field),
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

fn geofence_problem(reason: Option<&AreaError>) -> String {
    match reason {
        Some(reason) => format!("has an invalid value: {reason}"),
        None => "does not exist; put a GeoJSON polygon under that id".to_owned(),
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

impl From<HomePathError> for ServiceError {
    fn from(error: HomePathError) -> Self {
        match error {
            HomePathError::Replication(error) => error.into(),
            HomePathError::Home(error) => error.into(),
            HomePathError::Ask(error) => error.into(),
        }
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
    fn stopped_actor_leaves_only_changes_unknown() {
        let gone = AskError::Gone { actor: "homes".into() };
        assert_eq!(ServiceError::from(gone.clone()).kind(), ErrorKind::Unavailable);
        assert_eq!(ServiceError::of_change(gone).kind(), ErrorKind::OutcomeUnknown);
        assert!(ServiceError::of_change(HomeError::NotJoined).is_outcome_known());
    }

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
