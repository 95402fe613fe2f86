//! Group-to-group requests and responses about one object.
//!
//! Any member of a group can serve a request, because the group's register decides. The link
//! authenticates the sending group; the content is as untrusted as client input.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    GroupName, HomeEpoch, Ownership, OwnershipPhase, OwnershipState, TransferReceipt,
    batching::{BatchKind, BatchToken, RequestBatch, ResponseBatch},
    directory::{DirectoryOp, DirectoryRequest, DirectoryResponse, LISTED_CLAIMS_MAX},
    holder::is_plausible_version,
    holder_message::HomeClaim,
};
use crate::{
    history::PENDING_MAX,
    model::{
        change::{Change, Condition, WriteRefusal},
        object::{ObjectId, Version},
        time::UnixMs,
        trace::IdempotencyKey,
        wire::Retired,
    },
    register::{
        GroupVersionVector, IDEMPOTENCY_RECORDS_MAX, IdempotencyRecord, RegisterOp,
        RegisterOutcome, ReplacedWrites, SalvagedValue, Value, WriteLog,
        state::intent::TransactionStep,
    },
    trigger::{EVENTS_MAX, Tracking, TriggerStep},
    world::Position,
};

/// An operation on an object, independent of its home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
pub enum ObjectOp {
    /// A safe write.
    Change(Change),
    /// A safe read.
    Read,
    /// Delivery of a fast write: the newer version wins (home rule 17).
    Merge(Value),
    /// Merge a value from the writer's former group. If both sides changed the object, only report
    /// the conflict (home rule 14).
    Salvage(Box<SalvagedValue>),
    /// Make another group the object's home.
    Transfer { to: GroupName },
    /// A step of a transaction.
    Transaction(Box<TransactionStep>),
    /// A step on a subject's events or pending list.
    Trigger(TriggerStep),
    /// Like `Merge`, for a put that has replaced other writes (rule 29).
    MergeAfter(Value, Box<ReplacedWrites>),
}

/// A request from one group to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
pub enum GroupRequest {
    /// Execute the operation if the receiver is the object's home. Response:
    /// [`GroupResponse::Executed`].
    Execute {
        id: ObjectId,
        operation: ObjectOp,
        idempotency_key: Option<IdempotencyKey>,
    },
    /// Execute the operation wherever the object lives, and create the object in the receiving
    /// group if it does not exist. Sent when the sender is draining (home rule 19) or the object
    /// lies in the receiver's cell. Response: [`GroupResponse::Executed`].
    ExecuteOrCreate {
        id: ObjectId,
        operation: ObjectOp,
        idempotency_key: Option<IdempotencyKey>,
        /// The number of times that the operation has been forwarded, including this one.
        hops: u8,
    },
    /// Report the register's ownership. A receiver that is not the home also promises never to
    /// become it at the epoch `refuse` (home rule 6). Response: [`GroupResponse::Ownership`].
    QueryOwnership {
        id: ObjectId,
        /// [`HomeEpoch::NONE`] makes this a read-only query.
        refuse: HomeEpoch,
    },
    FirstInstall(Retired),
    /// Acknowledge a transfer, so that the receiver can drop its receipt (home rule 8). Response:
    /// [`GroupResponse::Ownership`].
    Release {
        id: ObjectId,
        receipt: TransferReceipt,
    },
    /// To the owner of a slot. Response: [`GroupResponse::Directory`].
    Directory(DirectoryRequest),
    /// From the own group: if the object has a second home under this claim, end one of them (home
    /// rule 18). Response: [`GroupResponse::Executed`].
    ResolveFork {
        id: ObjectId,
        rival: HomeClaim,
    },
    SecondInstall(Retired),
    /// Pin the object, if the receiver is its home. Response: [`GroupResponse::Ownership`]. Since wire
    /// version 9.
    Pin {
        id: ObjectId,
    },
    /// Several of the above (home rule 22). Response: [`GroupResponse::Batch`].
    Batch(RequestBatch),
    /// Become the object's home (home rule 4). Response: [`GroupResponse::Installed`] or [`GroupResponse::Refused`].
    Install(Box<TransferPayload>),
    /// Send the responses that a [`GroupResponse::PartialBatch`] has lacked. Response: as for `Batch`. Since wire
    /// version 11.
    RestOfBatch(BatchToken),
}

/// An object in transfer between groups. Its source register is sealed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferPayload {
    pub id: ObjectId,
    /// The source group and its home epoch.
    pub from: HomeClaim,
    /// The home epoch at the target.
    pub next: HomeEpoch,
    /// The sealed value.
    pub value: Value,
    /// The most recent idempotent writes.
    pub idempotency_records: Vec<IdempotencyRecord>,
    /// Home rule 14.
    pub version_vector: GroupVersionVector,
    pub tracking: Tracking,
    /// Rule 29.
    pub writes: Box<WriteLog>,
}

/// The response to a [`GroupRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupResponse {
    /// The operation's outcome. [`RegisterOutcome::NotHome`] means that it had no effect, because
    /// this group is not the home.
    Executed(Box<RegisterOutcome>),
    /// The register's ownership.
    Ownership(Box<OwnershipStatus>),
    /// The object has arrived here; it may have left again since.
    Installed,
    /// The object will never be installed here at this epoch.
    Refused,
    /// The request had no effect.
    Failed(HomeError),
    Directory(DirectoryResponse),
    Batch(ResponseBatch),
    /// Some responses to a batch of reports, whose other requests are still running.
    PartialBatch(ResponseBatch, BatchToken),
}

/// A register's ownership as reported to other groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnershipStatus {
    pub ownership: Ownership,
    pub is_home: bool,
    /// The value in transfer, if the register is sealed.
    pub sealed: Option<Value>,
}

/// Failure of a cross-group operation. The operation had no effect.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum HomeError {
    /// A group that may be the home is unreachable.
    #[error(
        "the group {group} may have the object, and too few of its members answer; try again \
         in a moment, and see `nomad groups` if this lasts"
    )]
    GroupUnreachable { group: GroupName },
    /// The owner of the id's directory slot is unreachable, and no other group has the object.
    #[error(
        "the group {group} records where objects of this id live, and it does not answer; try \
         again in a moment, and see `nomad groups` if this lasts"
    )]
    DirectoryUnreachable { group: GroupName },
    /// The id's directory slot is being handed over.
    #[error(
        "the group {group} is handing this id's part of the directory to another group; try again \
         in a moment, and see `nomad groups` if this lasts"
    )]
    SlotMoving { group: GroupName },
    /// The id's directory slot is being rebuilt.
    #[error(
        "this id's part of the directory is being rebuilt, and waits for all members of {}; try \
         again in a moment",
        .waits_for.join(", ")
    )]
    Rebuilding { waits_for: Vec<GroupName> },
    /// The network table does not list this node's group yet.
    #[error(
        "this node's group has not joined the network yet; try again in a moment, and see `nomad \
         groups` if this lasts"
    )]
    NotJoined,
    /// The object's home is lost, and too few of the nodes that may have a copy respond.
    #[error(
        "the object's group is lost, and nodes that may have its newest copy do not respond; if \
         this lasts, start the stopped nodes of all groups, or remove them from their groups"
    )]
    CopiesUnreachable,
    /// The deadline passed, for example because the object was in transfer.
    #[error("the object's home was not found in time; try again in a moment")]
    TimedOut,
    /// Too many groups have unresolved claims on the object.
    #[error("more than {} groups may have the object; try again later", LISTED_CLAIMS_MAX)]
    TooManyClaims,
    /// The target group refused the transfer.
    #[error("the group {group} does not accept the object now; try again in a moment")]
    TransferRefused { group: GroupName },
    /// A fast write is too old to tell whether the object was deleted after it (home rule 17).
    #[error("the write is more than a day old, and the object has no home")]
    Outdated,
    /// This node has too many operations in flight.
    #[error("this node has too many requests for objects of other groups; try again in a moment")]
    Busy,
    /// This node has no group credentials yet.
    #[error("this node is not a member of its group yet; try again in a moment")]
    NotReady,
    #[error("the request is malformed: {reason}")]
    Malformed { reason: String },
    /// The target group is unknown.
    #[error("no group {group} is known; `nomad world` lists those that there are")]
    NoSuchGroup { group: GroupName },
}

impl ObjectOp {
    /// Returns the outcome if the object does not exist; `None` if the operation creates it.
    pub(super) fn outcome_if_absent(&self, id: &ObjectId) -> Option<RegisterOutcome> {
        match self {
            Self::Read => Some(RegisterOutcome::Read(None)),
            Self::Change(change) => change.check(None).err().map(RegisterOutcome::Refused),
            Self::Merge(_) | Self::MergeAfter(..) | Self::Salvage(_) => None,
            Self::Trigger(_) => Some(RegisterOutcome::Tracked(Tracking::default())),
            Self::Transaction(step) => {
                step.outcome_if_absent(id).map(|it| RegisterOutcome::Step(Box::new(it)))
            }
            Self::Transfer { .. } => Some(RegisterOutcome::Refused(WriteRefusal::Missing)),
        }
    }

    /// Returns whether the operation is a write that requires the object to be absent.
    pub fn is_create_only(&self) -> bool {
        matches!(
            self,
            Self::Change(Change::Write { condition: Condition::Absent, .. } | Change::Restore(_))
        )
    }

    /// Returns whether the operation delivers a write that is acknowledged already, and so is retried.
    pub(super) fn is_delivery(&self) -> bool {
        match self {
            Self::Change(Change::Moves(moves)) => moves.are_accepted(),
            _ => matches!(self, Self::Merge(_) | Self::MergeAfter(..) | Self::Salvage(_)),
        }
    }

    /// Returns whether the operation consists of safe moves or heartbeats, for which a client waits.
    pub(super) fn is_report(&self) -> bool {
        matches!(self, Self::Change(Change::Moves(moves)) if !moves.are_accepted())
    }

    /// Returns the value that the operation delivers to the home.
    fn incoming_value(&self) -> Option<&Value> {
        match self {
            Self::Merge(value) | Self::MergeAfter(value, _) => Some(value),
            Self::Salvage(salvaged) => Some(&salvaged.value),
            _ => None,
        }
    }

    /// Returns the version of an acknowledged write that would create the object.
    pub(super) fn delivered_version(&self) -> Option<Version> {
        match self {
            Self::Change(Change::Moves(moves)) => moves.accepted_creation()?.accepted,
            _ => Some(self.incoming_value()?.version().unwrap_or_default()),
        }
    }

    /// Returns the position that a write gives the object.
    pub(super) fn position(&self) -> Option<Position> {
        let spot = match self {
            Self::Change(change) => change.spot(),
            Self::Transaction(step) => step.changes().filter_map(Change::spot).last(),
            Self::Merge(value) | Self::MergeAfter(value, _) => {
                value.object()?.position.as_ref()?.spot.as_ref()
            }
            Self::Read | Self::Salvage(_) | Self::Transfer { .. } | Self::Trigger(_) => None,
        };
        spot.map(|spot| spot.at)
    }

    /// Returns whether executing the operation twice is harmless.
    pub(super) fn is_repeatable(&self) -> bool {
        match self {
            Self::Change(change) => change.is_repeatable(),
            Self::Transaction(step) => step.is_repeatable(),
            _ => true,
        }
    }

    /// Returns the equivalent operation on the home's register; `None` if it takes several steps.
    pub fn to_register_op(&self) -> Option<RegisterOp> {
        match self {
            Self::Change(change) => Some(RegisterOp::Change(change.clone())),
            Self::Read => Some(RegisterOp::Read),
            Self::Merge(value) => Some(RegisterOp::Merge(value.clone())),
            Self::MergeAfter(value, replaced) => {
                Some(RegisterOp::MergeAfter(value.clone(), replaced.clone()))
            }
            Self::Salvage(salvaged) => Some(RegisterOp::Salvage(salvaged.clone())),
            Self::Transaction(step) => Some(RegisterOp::Transaction(step.clone())),
            Self::Trigger(step) => Some(RegisterOp::Trigger(step.clone())),
            Self::Transfer { .. } => None,
        }
    }
}

impl GroupRequest {
    /// Returns the number of entries that an import, a rebuild or a handover sends with this request.
    pub fn directory_entries(&self) -> usize {
        let Self::Directory(request) = self else { return 0 };
        match &request.op {
            DirectoryOp::Record(entries) | DirectoryOp::Copy { entries, .. } => entries.len(),
            DirectoryOp::Entry(..) => 0,
        }
    }

    /// Returns a request that changes nothing, and to which only a quorum responds with
    /// [`GroupResponse::Ownership`].
    pub fn probe() -> Self {
        Self::QueryOwnership { id: ObjectId::probe(), refuse: HomeEpoch::NONE }
    }

    /// Returns whether the request may be retried after its response was lost.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Execute { operation, .. } | Self::ExecuteOrCreate { operation, .. } => {
                operation.is_repeatable()
            }
            Self::QueryOwnership { .. } | Self::Directory(_) | Self::Pin { .. } => true,
            Self::Batch(batch) => batch.kind != BatchKind::Reports,
            Self::FirstInstall(_)
            | Self::SecondInstall(_)
            | Self::Install(_)
            | Self::Release { .. }
            | Self::RestOfBatch(_)
            | Self::ResolveFork { .. } => false,
        }
    }

    /// Returns the object; `None` for a batch of requests or of directory entries.
    pub fn id(&self) -> Option<&ObjectId> {
        match self {
            Self::Execute { id, .. }
            | Self::ExecuteOrCreate { id, .. }
            | Self::QueryOwnership { id, .. }
            | Self::Release { id, .. }
            | Self::ResolveFork { id, .. }
            | Self::Pin { id }
            | Self::Directory(DirectoryRequest { op: DirectoryOp::Entry(id, _), .. }) => Some(id),
            Self::Install(payload) => Some(&payload.id),
            Self::FirstInstall(retired) | Self::SecondInstall(retired) => match *retired {},
            Self::Directory(_) | Self::Batch(_) | Self::RestOfBatch(_) => None,
        }
    }

    /// Validates the request without reading the register. `from` is the sending group. The error
    /// is a message for people.
    pub fn check(&self, now: UnixMs, from: &str) -> Result<(), &'static str> {
        if self.id().is_some_and(ObjectId::is_hidden) {
            return Err("the object is internal to one group");
        }
        let is_consistent = match self {
            Self::Execute { id, operation, .. } | Self::ExecuteOrCreate { id, operation, .. } => {
                match operation {
                    ObjectOp::Merge(value) | ObjectOp::MergeAfter(value, _) => is_valid(id, value),
                    ObjectOp::Salvage(salvaged) => {
                        is_valid(id, &salvaged.value) && salvaged.is_valid()
                    }
                    ObjectOp::Trigger(TriggerStep::Flushed { keys, .. }) => {
                        keys.len() <= PENDING_MAX
                    }
                    ObjectOp::Trigger(TriggerStep::Acknowledge { keys, .. }) => {
                        keys.len() <= EVENTS_MAX
                    }
                    _ => true,
                }
            }
            // Refusing a future epoch could block the object's creation for good.
            Self::QueryOwnership { refuse, .. } => is_plausible_version(now, refuse.0),
            Self::Install(payload) => {
                payload.version_vector.is_valid()
                    && payload.tracking.is_valid()
                    && payload.writes.is_valid()
                    && payload.idempotency_records.len() <= IDEMPOTENCY_RECORDS_MAX
                    && *payload.from.group == *from
                    && payload.from.epoch < payload.next
                    && is_plausible_version(now, payload.next.0)
                    && is_valid(&payload.id, &payload.value)
            }
            Self::FirstInstall(retired) | Self::SecondInstall(retired) => match *retired {},
            Self::Release { receipt, .. } => *receipt.from == *from,
            Self::Directory(request) => request.is_valid(now, from),
            // Each request of a batch is checked by itself.
            Self::ResolveFork { .. } | Self::Pin { .. } | Self::Batch(_) | Self::RestOfBatch(_) => {
                true
            }
        };
        if is_consistent { Ok(()) } else { Err("its fields are inconsistent") }
    }
}

/// Validates a value received from another group.
fn is_valid(id: &ObjectId, value: &Value) -> bool {
    match value {
        Value::Live(object) => object.id == *id && object.is_intact(),
        Value::Tombstone(_) => true,
        Value::Absent | Value::Unrecoverable(_) | Value::Damaged(_) => false,
    }
}

impl OwnershipStatus {
    /// Builds the status that is reported to other groups.
    pub(super) fn from_state(state: OwnershipState) -> Self {
        let OwnershipState { value, ownership, .. } = state;
        let is_home = ownership.is_home(&value);
        Self { is_home, sealed: (!is_home && value != Value::Absent).then_some(value), ownership }
    }

    /// Returns whether the register will never be the home at `epoch`, so that the claim may be
    /// revoked. A claim under which it was the home stays: it leads to the forwarding pointer.
    pub(super) fn has_refused(&self, epoch: HomeEpoch) -> bool {
        let is_trail = match &self.ownership.phase {
            OwnershipPhase::Open => self.is_home,
            OwnershipPhase::Sealed { .. } => epoch <= self.ownership.epoch,
            OwnershipPhase::Transferred { next, .. } => epoch <= *next,
        };
        !is_trail && epoch <= self.ownership.top
    }
}
