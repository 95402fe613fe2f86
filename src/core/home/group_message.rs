//! What groups ask each other about an object. Any member of a group may be asked: its register decides. The links have made sure
//! which group speaks; all else that it says is as untrusted as what clients say.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    GroupName, HomeEpoch, Ownership, OwnershipState, TransferReceipt,
    holder::is_plausible_version,
    holder_message::{CLAIMS_HARD_MAX, ClaimRefusal, HomeClaim, Signed},
};
use crate::{
    model::{
        change::{Change, WriteRefusal},
        object::ObjectId,
        time::UnixMs,
        trace::IdempotencyKey,
    },
    register::{IdempotencyRecord, RegisterOp, RegisterOutcome, SalvagedValue, Value},
    world::Position,
};

/// The most requests that a moving object takes along. A register remembers fewer.
const IDEMPOTENCY_RECORDS_MAX: usize = 64;

/// What is wanted of an object, wherever it lives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectOp {
    /// A safe write.
    Change(Change),
    /// A safe read.
    Read,
    /// Keep the newer version: a fast write on its way (home rule 17).
    Merge(Value),
    /// Take in what an earlier group of the writer had, unless both sides have changed the object: then only say so (home rule 14).
    Salvage(Box<SalvagedValue>),
    /// From now on it is to live in this group.
    Transfer {
        /// The group.
        to: GroupName,
    },
}

/// What a group asks another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRequest {
    /// Do this if you are the object's home. Answered with [`GroupResponse::Executed`].
    Execute {
        /// The object.
        id: ObjectId,
        /// What is wanted.
        operation: ObjectOp,
        /// What the client calls its request.
        idempotency_key: Option<IdempotencyKey>,
    },
    /// Do this wherever the object lives, and where there is none, have it born with you: my group ends (home rule 19), or the object stands
    /// in your cell. Answered with
    /// [`GroupResponse::Executed`].
    ExecuteOrCreate {
        /// The object.
        id: ObjectId,
        /// What is wanted.
        operation: ObjectOp,
        /// What the client calls its request.
        idempotency_key: Option<IdempotencyKey>,
    },
    /// How does your register stand? If you are not the home, never become it under this number (home rule 6). Answered with
    /// [`GroupResponse::Ownership`].
    QueryOwnership {
        /// The object.
        id: ObjectId,
        /// The number; [`HomeEpoch::NONE`] = it is a question alone.
        refuse: HomeEpoch,
    },
    /// Be its home from now on (home rule 4). Answered with [`GroupResponse::Installed`] or [`GroupResponse::Refused`].
    Install(Box<TransferPayload>),
    /// I know that the object is with you (home rule 8). Answered with [`GroupResponse::Ownership`].
    Release {
        /// The object.
        id: ObjectId,
        /// What need not be remembered any more.
        receipt: TransferReceipt,
    },
}

/// An object on its way from group to group. Its register is sealed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferPayload {
    /// The object.
    pub id: ObjectId,
    /// Where it lived, and under which number.
    pub from: HomeClaim,
    /// The number under which it is to live where it arrives.
    pub next: HomeEpoch,
    /// What was sealed.
    pub value: Value,
    /// The last requests that clients gave a name.
    pub idempotency_records: Vec<IdempotencyRecord>,
}

/// What a group answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupResponse {
    /// How it ended. [`RegisterOutcome::NotHome`] = nothing has happened, for this group is not the object's home.
    Executed(Box<RegisterOutcome>),
    /// How the register stands.
    Ownership(Box<OwnershipStatus>),
    /// The object lives here from now on, or did.
    Installed,
    /// It never will under this number.
    Refused,
    /// Nothing has happened.
    Failed(HomeError),
}

/// How a register stands, as other groups see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnershipStatus {
    /// How it stands towards other groups.
    pub ownership: Ownership,
    /// Whether the object lives there.
    pub is_home: bool,
    /// What is on its way, if it is sealed.
    pub sealed: Option<Value>,
    /// That the group will never be the home under the number that was asked for: for the holders.
    pub refusal: Option<Signed<ClaimRefusal>>,
}

/// Why nothing has happened to an object.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum HomeError {
    /// It cannot be told without that group.
    #[error(
        "the group {group} may have the object, and none of its members answers; try again when they are back, or, if they are gone for \
         good, let others take its objects over with `nomad adopt {group}`"
    )]
    GroupUnreachable {
        /// The group.
        group: GroupName,
    },
    /// It cannot be told without more of the nodes that know where it lives.
    #[error(
        "only {responded} of the nodes that know where the object lives answer, and {needed} are needed; try again in a moment, or, if much \
         of the network is gone, in five minutes"
    )]
    NoHolderQuorum {
        /// How many have answered.
        responded: u32,
        /// How many have to.
        needed: u32,
    },
    /// The time was over. An object that is on its way between groups can be the reason.
    #[error("the object's home was not found in time; try again in a moment")]
    TimedOut,
    /// Too many groups have tried to become the home, and have not said what became of it.
    #[error("more than {} groups may have the object; try again later", CLAIMS_HARD_MAX)]
    TooManyClaims,
    /// The group has refused the object.
    #[error("the group {group} does not take the object now; try again in a moment")]
    TransferRefused {
        /// The group.
        group: GroupName,
    },
    /// A fast write is so old that nobody can tell any more whether the object was deleted after it (home rule 17).
    #[error("the write is more than a day old, and the object has no home")]
    Outdated,
    /// This node has too many requests.
    #[error("this node has too many requests for objects of other groups; try again in a moment")]
    Busy,
    /// This node cannot speak for its group yet.
    #[error("this node is no member of its group yet; try again in a moment")]
    NotReady,
    /// The request is malformed.
    #[error("the request is malformed: {reason}")]
    Malformed {
        /// How.
        reason: String,
    },
    /// The group that is to have the object is not known.
    #[error("no group {group} is known; `nomad world` lists those that there are")]
    NoSuchGroup {
        /// Its name.
        group: GroupName,
    },
    /// The nodes that are to know where it lives have not been told yet.
    #[error(
        "most of the nodes that knew where the object lives have just gone, and others are taking over; try again in half a minute"
    )]
    NewHolders,
}

impl ObjectOp {
    /// Returns how it ends where there is no object. `None` = one is born.
    pub(super) fn outcome_if_absent(&self) -> Option<RegisterOutcome> {
        match self {
            Self::Read => Some(RegisterOutcome::Read(None)),
            Self::Change(change) => change.check(None).err().map(RegisterOutcome::Refused),
            Self::Merge(_) | Self::Salvage(_) => None,
            Self::Transfer { .. } => Some(RegisterOutcome::Refused(WriteRefusal::Missing)),
        }
    }

    /// Returns the value that is on its way to the home.
    pub(super) fn incoming_value(&self) -> Option<&Value> {
        match self {
            Self::Merge(value) => Some(value),
            Self::Salvage(salvaged) => Some(&salvaged.value),
            _ => None,
        }
    }

    /// Returns where the object of a write is to stand.
    pub(super) fn position(&self) -> Option<Position> {
        let spot = match self {
            Self::Change(change) => change.spot(),
            Self::Merge(value) => value.object()?.position.as_ref()?.spot.as_ref(),
            Self::Read | Self::Salvage(_) | Self::Transfer { .. } => None,
        };
        spot.map(|spot| spot.at)
    }

    /// Tells whether it may be done twice without harm.
    pub(super) fn is_repeatable(&self) -> bool {
        !matches!(self, Self::Change(change) if !change.is_repeatable())
    }

    /// Returns what the register of the home is to do; `None` = that takes more than one step.
    pub fn to_register_op(&self) -> Option<RegisterOp> {
        match self {
            Self::Change(change) => Some(RegisterOp::Change(change.clone())),
            Self::Read => Some(RegisterOp::Read),
            Self::Merge(value) => Some(RegisterOp::Merge(value.clone())),
            Self::Salvage(salvaged) => Some(RegisterOp::Salvage(salvaged.clone())),
            Self::Transfer { .. } => None,
        }
    }
}

impl GroupRequest {
    /// Tells whether it may be asked again without harm, when its answer was lost.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Execute { operation, .. } | Self::ExecuteOrCreate { operation, .. } => {
                operation.is_repeatable()
            }
            Self::QueryOwnership { .. } => true,
            Self::Install(_) | Self::Release { .. } => false,
        }
    }

    /// Returns the object that it is about.
    pub fn id(&self) -> &ObjectId {
        match self {
            Self::Execute { id, .. }
            | Self::ExecuteOrCreate { id, .. }
            | Self::QueryOwnership { id, .. }
            | Self::Release { id, .. } => id,
            Self::Install(payload) => &payload.id,
        }
    }

    /// Checks what can be said of it without looking at the register. `from` is the group that asks.
    ///
    /// # Errors
    /// Says what is wrong, for people.
    pub fn check(&self, now: UnixMs, from: &str) -> Result<(), &'static str> {
        if self.id().is_hidden() {
            return Err("the object belongs to one group alone");
        }
        let is_consistent = match self {
            Self::Execute { id, operation, .. } | Self::ExecuteOrCreate { id, operation, .. } => {
                match operation {
                    ObjectOp::Merge(value) => is_valid(id, value),
                    ObjectOp::Salvage(salvaged) => {
                        is_valid(id, &salvaged.value) && salvaged.is_valid()
                    }
                    _ => true,
                }
            }
            // Who could use up the numbers of the future could keep an object from ever being born.
            Self::QueryOwnership { refuse, .. } => is_plausible_version(now, refuse.0),
            Self::Install(payload) => {
                payload.idempotency_records.len() <= IDEMPOTENCY_RECORDS_MAX
                    && *payload.from.group == *from
                    && payload.from.epoch < payload.next
                    && is_plausible_version(now, payload.next.0)
                    && is_valid(&payload.id, &payload.value)
            }
            Self::Release { receipt, .. } => *receipt.from == *from,
        };
        if is_consistent { Ok(()) } else { Err("its parts do not fit together") }
    }
}

/// Tells whether another group may have this value of an object.
fn is_valid(id: &ObjectId, value: &Value) -> bool {
    match value {
        Value::Live(object) => object.id == *id && object.is_intact(),
        Value::Tombstone(_) => true,
        Value::Absent | Value::Unrecoverable(_) | Value::Damaged(_) => false,
    }
}

impl OwnershipStatus {
    /// Returns what others are to know of a register.
    pub(super) fn from_state(state: OwnershipState, refusal: Option<Signed<ClaimRefusal>>) -> Self {
        let OwnershipState { value, ownership, .. } = state;
        let is_home = ownership.is_home(&value);
        Self {
            is_home,
            sealed: (!is_home && value != Value::Absent).then_some(value),
            ownership,
            refusal,
        }
    }
}
