//! What groups ask each other about an object. Any member of a group may be asked: its register decides. The links have made sure
//! which group speaks; all else that it says is as untrusted as what clients say.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    GroupName, HomeEpoch, HomeReceipt, Standing, Tenure,
    holder::is_near,
    message::{Entry, EntryRefusal, NAMED_MAX, Signed},
};
use crate::{
    model::{
        change::{Change, WriteRefusal},
        object::ObjectId,
        time::UnixMs,
        trace::RequestName,
    },
    register::{Carried, Named, RegisterOrder, RegisterOutcome, Value},
    world::Position,
};

/// The most requests that a moving object takes along. A register remembers fewer.
const NAMED_REQUESTS_MAX: usize = 64;

/// What is wanted of an object, wherever it lives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeOrder {
    /// A safe write.
    Change(Change),
    /// A safe read.
    Read,
    /// Keep the newer version: a fast write on its way (home rule 17).
    Merge(Value),
    /// Take in what an earlier group of the writer had, unless both sides have changed the object: then only say so (home rule 14).
    Carry(Box<Carried>),
    /// From now on it is to live in this group.
    Move {
        /// The group.
        to: GroupName,
    },
}

/// What a group asks another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRequest {
    /// Do this if you are the object's home. Answered with [`GroupAnswer::Ran`].
    Run {
        /// The object.
        id: ObjectId,
        /// What is wanted.
        order: HomeOrder,
        /// What the client calls its request.
        name: Option<RequestName>,
    },
    /// Do this wherever the object lives, and where there is none, have it born with you: my group ends (home rule 19), or the object stands
    /// in your cell. Answered with
    /// [`GroupAnswer::Ran`].
    Host {
        /// The object.
        id: ObjectId,
        /// What is wanted.
        order: HomeOrder,
        /// What the client calls its request.
        name: Option<RequestName>,
    },
    /// How does your register stand? If you are not the home, never become it under this number (home rule 6). Answered with
    /// [`GroupAnswer::Stands`].
    Stand {
        /// The object.
        id: ObjectId,
        /// The number; [`HomeEpoch::NONE`] = it is a question alone.
        refuse: HomeEpoch,
    },
    /// Be its home from now on (home rule 4). Answered with [`GroupAnswer::Installed`] or [`GroupAnswer::Refused`].
    Install(Box<Parcel>),
    /// I know that the object is with you (home rule 8). Answered with [`GroupAnswer::Stands`].
    Release {
        /// The object.
        id: ObjectId,
        /// What need not be remembered any more.
        receipt: HomeReceipt,
    },
}

/// An object on its way from group to group. Its register is sealed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parcel {
    /// The object.
    pub id: ObjectId,
    /// Where it lived, and under which number.
    pub from: Entry,
    /// The number under which it is to live where it arrives.
    pub next: HomeEpoch,
    /// What was sealed.
    pub value: Value,
    /// The last requests that clients gave a name.
    pub named: Vec<Named>,
}

/// What a group answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupAnswer {
    /// How it ended. [`RegisterOutcome::Elsewhere`] = nothing has happened, for this group is not the object's home.
    Ran(Box<RegisterOutcome>),
    /// How the register stands.
    Stands(Box<GroupStanding>),
    /// The object lives here from now on, or did.
    Installed,
    /// It never will under this number.
    Refused,
    /// Nothing has happened.
    NotDone(HomeRefusal),
}

/// How a register stands, as other groups see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStanding {
    /// How it stands towards other groups.
    pub tenure: Tenure,
    /// Whether the object lives there.
    pub is_home: bool,
    /// What is on its way, if it is sealed.
    pub sealed: Option<Value>,
    /// That the group will never be the home under the number that was asked for: for the holders.
    pub refusal: Option<Signed<EntryRefusal>>,
}

/// Why nothing has happened to an object.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum HomeRefusal {
    /// It cannot be told without that group.
    #[error(
        "the group {group} may have the object, and none of its members answers; try again when they are back, or, if they are gone for \
         good, let others take its objects over with `nomad adopt {group}`"
    )]
    Silent {
        /// The group.
        group: GroupName,
    },
    /// It cannot be told without more of the nodes that know where it lives.
    #[error(
        "only {answered} of the nodes that know where the object lives answer, and {needed} are needed; try again in a moment, or, if much \
         of the network is gone, in five minutes"
    )]
    FewHolders {
        /// How many have answered.
        answered: u32,
        /// How many have to.
        needed: u32,
    },
    /// The time was over. An object that is on its way between groups can be the reason.
    #[error("the object's home was not found in time; try again in a moment")]
    Late,
    /// Too many groups have tried to become the home, and have not said what became of it.
    #[error("more than {} groups may have the object; try again later", NAMED_MAX)]
    Crowded,
    /// The group has refused the object.
    #[error("the group {group} does not take the object now; try again in a moment")]
    Unwanted {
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

impl HomeOrder {
    /// Returns how it ends where there is no object. `None` = one is born.
    pub(super) fn without_object(&self) -> Option<RegisterOutcome> {
        match self {
            Self::Read => Some(RegisterOutcome::Read(None)),
            Self::Change(change) => change.check(None).err().map(RegisterOutcome::Refused),
            Self::Merge(_) | Self::Carry(_) => None,
            Self::Move { .. } => Some(RegisterOutcome::Refused(WriteRefusal::Missing)),
        }
    }

    /// Returns the value that is on its way to the home.
    pub(super) fn brings(&self) -> Option<&Value> {
        match self {
            Self::Merge(value) => Some(value),
            Self::Carry(carried) => Some(&carried.value),
            _ => None,
        }
    }

    /// Returns where the object of a write is to stand.
    pub(super) fn position(&self) -> Option<Position> {
        let spot = match self {
            Self::Change(change) => change.spot(),
            Self::Merge(value) => value.object()?.position.as_ref()?.spot.as_ref(),
            Self::Read | Self::Carry(_) | Self::Move { .. } => None,
        };
        spot.map(|spot| spot.at)
    }

    /// Tells whether it may be done twice without harm.
    pub(super) fn is_repeatable(&self) -> bool {
        !matches!(self, Self::Change(change) if !change.is_repeatable())
    }

    /// Returns what the register of the home is to do; `None` = that takes more than one step.
    pub fn for_register(&self) -> Option<RegisterOrder> {
        match self {
            Self::Change(change) => Some(RegisterOrder::Change(change.clone())),
            Self::Read => Some(RegisterOrder::Read),
            Self::Merge(value) => Some(RegisterOrder::Merge(value.clone())),
            Self::Carry(carried) => Some(RegisterOrder::Carry(carried.clone())),
            Self::Move { .. } => None,
        }
    }
}

impl GroupRequest {
    /// Tells whether it may be asked again without harm, when its answer was lost.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Run { order, .. } | Self::Host { order, .. } => order.is_repeatable(),
            Self::Stand { .. } => true,
            Self::Install(_) | Self::Release { .. } => false,
        }
    }

    /// Returns the object that it is about.
    pub fn id(&self) -> &ObjectId {
        match self {
            Self::Run { id, .. }
            | Self::Host { id, .. }
            | Self::Stand { id, .. }
            | Self::Release { id, .. } => id,
            Self::Install(parcel) => &parcel.id,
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
        let is_sound = match self {
            Self::Run { id, order, .. } | Self::Host { id, order, .. } => match order {
                HomeOrder::Merge(value) => is_sound(id, value),
                HomeOrder::Carry(carried) => is_sound(id, &carried.value) && carried.is_sound(),
                _ => true,
            },
            // Who could use up the numbers of the future could keep an object from ever being born.
            Self::Stand { refuse, .. } => is_near(now, refuse.0),
            Self::Install(parcel) => {
                parcel.named.len() <= NAMED_REQUESTS_MAX
                    && *parcel.from.group == *from
                    && parcel.from.epoch < parcel.next
                    && is_near(now, parcel.next.0)
                    && is_sound(&parcel.id, &parcel.value)
            }
            Self::Release { receipt, .. } => *receipt.from == *from,
        };
        if is_sound { Ok(()) } else { Err("its parts do not fit together") }
    }
}

/// Tells whether another group may have this value of an object.
fn is_sound(id: &ObjectId, value: &Value) -> bool {
    match value {
        Value::Live(object) => object.id == *id && object.is_intact(),
        Value::Tombstone(_) => true,
        Value::Absent | Value::Lost(_) | Value::Damaged(_) => false,
    }
}

impl GroupStanding {
    /// Returns what others are to know of a register.
    pub(super) fn of(standing: Standing, refusal: Option<Signed<EntryRefusal>>) -> Self {
        let Standing { value, tenure, .. } = standing;
        let is_home = tenure.is_home(&value);
        Self {
            is_home,
            sealed: (!is_home && value != Value::Absent).then_some(value),
            tenure,
            refusal,
        }
    }
}
