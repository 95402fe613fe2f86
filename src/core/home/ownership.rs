//! How the register of an object stands towards other groups, and the steps between these standings (home rules 3 to 9).
//!
//! Invariants: a register becomes a home only under an epoch that is higher than all it has had, promised or refused; that number
//! never falls. Pure: a register's round applies a step to what a quorum has, so that each step is atomic in its group. A step that
//! is taken twice does what it does once: each of them names a number that it uses up.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::HomeEpoch;
use crate::{
    model::{object::Version, time::UnixMs},
    register::{IdempotencyRecord, Value},
};

/// A group's name. A name is never used again.
pub type GroupName = Arc<str>;

/// The longest name of a group.
const NAME_BYTES_MAX: usize = 255;
/// The most groups that have not heard yet that the object is here. While there are so many, nothing arrives.
const RECEIPTS_MAX: usize = 8;

/// What a register remembers beside its value. Without one, it is that of an object which was born in a group that was alone:
/// [`Ownership::implicit`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Ownership {
    /// Under which number this group is the object's home, or was when it was sealed.
    pub epoch: HomeEpoch,
    /// The highest number that the register has had, promised or refused.
    pub top: HomeEpoch,
    /// Whether the object is here.
    pub phase: OwnershipPhase,
    /// Whence the object came, each until that group has heard that it is here (home rule 8).
    pub receipts: Vec<TransferReceipt>,
    /// Set while nothing was changed since the object was taken over from a lost group: what was taken over (home rule 14).
    pub adopted: Option<Adopted>,
}

/// Whether an object is here.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum OwnershipPhase {
    /// Yes, if the register has a value, be it a tombstone. Without one this group has nothing to do with it.
    #[default]
    Open,
    /// On its way: nobody changes or reads it here any more, and it may be there already (home rule 4).
    Sealed {
        /// Where to.
        to: GroupName,
        /// Under which number it is to live there.
        next: HomeEpoch,
        /// When that began, by the wall clock.
        at: UnixMs,
    },
    /// It has gone.
    Transferred {
        /// Where to.
        to: GroupName,
        /// Under which number it lived there.
        next: HomeEpoch,
    },
}

/// Whence an object came.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferReceipt {
    /// The group.
    pub from: GroupName,
    /// Under which number it arrived.
    pub epoch: HomeEpoch,
}

/// What was taken over from a lost group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adopted {
    /// The group.
    pub group: GroupName,
    /// The number under which the group was the home; [`HomeEpoch::NONE`] = nobody else had a copy, and the object counts as deleted.
    pub epoch: HomeEpoch,
    /// The version of the copy.
    pub version: Version,
}

/// A step between standings. Whether it was taken shows in the register afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnershipChange {
    /// The home lets go of the object (home rule 4).
    Seal {
        /// Where it goes.
        to: GroupName,
        /// Under which number; above all that the register has seen.
        next: HomeEpoch,
        /// The wall clock.
        at: UnixMs,
    },
    /// An object arrives, its claim granted (home rules 3 and 5).
    Arrive {
        /// Whence.
        from: GroupName,
        /// Under which number.
        epoch: HomeEpoch,
        /// What was sealed: an object or a tombstone.
        value: Value,
        /// The requests that the sealed register remembered.
        idempotency_records: Vec<IdempotencyRecord>,
    },
    /// This group will never be the home under this number (home rule 6). Of [`HomeEpoch::NONE`] that says nothing: then it only asks
    /// how the register stands.
    Refuse {
        /// The number.
        epoch: HomeEpoch,
    },
    /// A sealed object lives elsewhere: it has arrived, or others have taken it over.
    Leave {
        /// The number under which it was sealed.
        of: HomeEpoch,
        /// Where it lives.
        to: GroupName,
        /// Under which number.
        next: HomeEpoch,
    },
    /// This home ends, for another one goes before it (home rule 18). Not if the object has changed since its value was kept.
    Yield {
        /// The number under which it was here.
        of: HomeEpoch,
        /// The version that was kept.
        version: Version,
        /// The other home.
        to: GroupName,
        /// Its number.
        next: HomeEpoch,
    },
    /// A sealed object stays after all, its claim granted (home rule 7).
    Unseal {
        /// The number under which it was to live elsewhere.
        of: HomeEpoch,
        /// The number under which it is here from now on.
        epoch: HomeEpoch,
    },
    /// A group whence the object came knows that it is here (home rule 8).
    Release {
        /// The receipt that is not needed any more.
        receipt: TransferReceipt,
    },
    /// An object is taken over from a lost group, its claim granted (home rules 12 and 13).
    Adopt {
        /// Under which number.
        epoch: HomeEpoch,
        /// The newest copy, or a tombstone if there was none.
        value: Value,
        /// What it was there.
        adopted: Adopted,
        /// If it was sealed here and on its way to the lost group: under which number.
        of: Option<HomeEpoch>,
    },
}

/// What a register holds, as a step has left it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OwnershipState {
    /// Its value.
    pub value: Value,
    /// How it stands towards other groups.
    pub ownership: Ownership,
    /// The last requests that clients gave a name. They go with the object.
    pub idempotency_records: Vec<IdempotencyRecord>,
}

impl OwnershipChange {
    /// Tells whether it only asks how the register stands.
    pub fn is_query(&self) -> bool {
        *self == Self::Refuse { epoch: HomeEpoch::NONE }
    }

    /// Returns the group whence the object comes with it, and its version there: the object's line has in it what that group had up to then.
    pub fn source(&self) -> Option<(&GroupName, Version)> {
        match self {
            Self::Arrive { from, value, .. } => Some((from, value.version()?)),
            Self::Adopt { adopted, .. } => Some((&adopted.group, adopted.version)),
            _ => None,
        }
    }

    /// Returns the value that it brings into the group.
    pub fn incoming_value(&self) -> Option<&Value> {
        match self {
            Self::Arrive { value, .. } | Self::Adopt { value, .. } => Some(value),
            _ => None,
        }
    }
}

impl Ownership {
    /// Returns the tenure of a register that remembers none.
    pub fn implicit(value: &Value) -> Self {
        let epoch = if *value == Value::Absent { HomeEpoch::NONE } else { HomeEpoch::FIRST };
        Self { epoch, top: epoch, ..Self::default() }
    }

    /// Tells whether this group is the home of an object with this value.
    pub fn is_home(&self, value: &Value) -> bool {
        self.phase == OwnershipPhase::Open && *value != Value::Absent
    }

    /// Tells whether the register may become the home under this number (home rule 3).
    pub fn can_become_home(&self, value: &Value, epoch: HomeEpoch) -> bool {
        let is_free = match self.phase {
            OwnershipPhase::Open => *value == Value::Absent,
            OwnershipPhase::Sealed { .. } => false,
            OwnershipPhase::Transferred { .. } => true,
        };
        is_free && epoch > self.top
    }

    /// Returns the tenure of a home that begins under this number.
    #[must_use]
    pub fn as_home(&self, epoch: HomeEpoch) -> Self {
        Self { epoch, top: epoch, receipts: self.receipts.clone(), ..Self::default() }
    }

    /// Returns the tenure of a register whose object lives in another group from now on.
    fn transferred_to(&self, to: &GroupName, next: HomeEpoch) -> Self {
        let phase = OwnershipPhase::Transferred { to: Arc::clone(to), next };
        let (top, receipts) = (self.top.max(next), self.receipts.clone());
        Self { epoch: self.epoch, top, phase, receipts, adopted: None }
    }

    /// Applies a step to a register with this tenure and value. `None` = nothing changes.
    pub fn apply(&self, value: &Value, change: &OwnershipChange) -> Option<(Value, Self)> {
        let sealed_as = match &self.phase {
            OwnershipPhase::Sealed { next, .. } => Some(*next),
            OwnershipPhase::Open | OwnershipPhase::Transferred { .. } => None,
        };
        match change {
            OwnershipChange::Seal { to, next, at }
                if self.is_home(value) && value.is_readable() && *next > self.top =>
            {
                // With the number it is used up: a late copy of this step does not seal again what was unsealed.
                let phase = OwnershipPhase::Sealed { to: Arc::clone(to), next: *next, at: *at };
                Some((value.clone(), Self { phase, top: *next, ..self.clone() }))
            }
            OwnershipChange::Arrive { from, epoch, value: brought, .. }
                if self.can_become_home(value, *epoch) && self.receipts.len() < RECEIPTS_MAX =>
            {
                let mut here = self.as_home(*epoch);
                here.receipts.push(TransferReceipt { from: Arc::clone(from), epoch: *epoch });
                Some((brought.clone(), here))
            }
            OwnershipChange::Refuse { epoch } if !self.is_home(value) && *epoch > self.top => {
                Some((value.clone(), Self { top: *epoch, ..self.clone() }))
            }
            OwnershipChange::Leave { of, to, next } if sealed_as == Some(*of) => {
                Some((Value::Absent, self.transferred_to(to, *next)))
            }
            OwnershipChange::Yield { of, version, to, next }
                if self.is_home(value)
                    && self.epoch == *of
                    && value.version() == Some(*version) =>
            {
                Some((Value::Absent, self.transferred_to(to, *next)))
            }
            OwnershipChange::Unseal { of, epoch }
                if sealed_as == Some(*of) && *epoch > self.top =>
            {
                let stays = Self {
                    epoch: *epoch,
                    top: *epoch,
                    phase: OwnershipPhase::Open,
                    ..self.clone()
                };
                Some((value.clone(), stays))
            }
            OwnershipChange::Release { receipt } if self.receipts.contains(receipt) => {
                let mut released = self.clone();
                released.receipts.retain(|receipt_held| receipt_held != receipt);
                Some((value.clone(), released))
            }
            OwnershipChange::Adopt { epoch, value: copy, adopted, of } => {
                let is_free = self.can_become_home(value, *epoch)
                    || (of.is_some() && sealed_as == *of && *epoch > self.top);
                let taken = Self { adopted: Some(adopted.clone()), ..self.as_home(*epoch) };
                is_free.then_some((copy.clone(), taken))
            }
            _ => None,
        }
    }

    /// Returns the least floor of its group at which a register without an object may be forgotten (home rule 9); `None` = some group
    /// has still to hear of it.
    pub fn gc_floor(&self) -> Option<HomeEpoch> {
        let is_sealed = matches!(self.phase, OwnershipPhase::Sealed { .. });
        (self.receipts.is_empty() && !is_sealed).then_some(self.top)
    }

    /// Returns the group where the object has gone, or is on its way to.
    pub fn destination(&self) -> Option<&GroupName> {
        match &self.phase {
            OwnershipPhase::Open => None,
            OwnershipPhase::Sealed { to, .. } | OwnershipPhase::Transferred { to, .. } => Some(to),
        }
    }

    /// Tells whether another member may have sent this.
    pub fn is_valid(&self) -> bool {
        let adopted = self.adopted.iter().map(|adopted| &adopted.group);
        let mut names = self
            .destination()
            .into_iter()
            .chain(self.receipts.iter().map(|receipt| &receipt.from))
            .chain(adopted);
        self.receipts.len() <= RECEIPTS_MAX && names.all(|name| name.len() <= NAME_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::register::Tombstone;

    fn epoch(time: u64) -> HomeEpoch {
        HomeEpoch(Version { time, node: 1 })
    }

    fn tombstone(time: u64) -> Value {
        Value::Tombstone(Tombstone { version: Version { time, node: 1 } })
    }

    fn seal(next: u64) -> OwnershipChange {
        OwnershipChange::Seal { to: "b".into(), next: epoch(next), at: UnixMs(7) }
    }

    fn arrive(time: u64) -> OwnershipChange {
        let idempotency_records = Vec::new();
        OwnershipChange::Arrive {
            from: "a".into(),
            epoch: epoch(time),
            value: tombstone(3),
            idempotency_records,
        }
    }

    fn refuse(time: u64) -> OwnershipChange {
        OwnershipChange::Refuse { epoch: epoch(time) }
    }

    /// Takes steps one after the other; each says whether it changes something.
    fn apply_all(value: &Value, changes: &[(OwnershipChange, bool)]) -> (Value, Ownership) {
        let (mut value, mut ownership) = (value.clone(), Ownership::implicit(value));
        for (change, is_taken) in changes {
            let next = ownership.apply(&value, change);
            assert_eq!(next.is_some(), *is_taken, "{change:?} at {ownership:?}");
            if let Some((next, after)) = next {
                assert!(after.top >= ownership.top && after.is_valid());
                // Once is enough.
                assert_eq!(after.apply(&next, change), None, "{change:?}");
                (value, ownership) = (next, after);
            }
        }
        (value, ownership)
    }

    #[test]
    fn transferred_object_returns_only_at_higher_epoch() {
        let left = OwnershipChange::Leave { of: epoch(5), to: "b".into(), next: epoch(5) };
        let (value, ownership) = apply_all(
            &tombstone(2),
            &[
                (seal(5), true),
                (arrive(9), false),
                (left, true),
                (arrive(5), false),
                (arrive(9), true),
            ],
        );
        assert!(ownership.is_home(&value) && ownership.epoch == epoch(9));
        let receipt = TransferReceipt { from: "a".into(), epoch: epoch(9) };
        assert_eq!(ownership.receipts.first(), Some(&receipt));
        let (_, released) = ownership.apply(&value, &OwnershipChange::Release { receipt }).unwrap();
        assert!(released.receipts.is_empty());
    }

    #[test]
    fn refused_epoch_never_arrives_and_home_ignores_refusal() {
        let changes =
            [(refuse(5), true), (arrive(5), false), (refuse(4), false), (arrive(6), true)];
        let (value, ownership) = apply_all(&Value::Absent, &changes);
        assert_eq!((ownership.epoch, ownership.apply(&value, &refuse(9))), (epoch(6), None));
    }

    #[test]
    fn stale_seal_after_unseal_is_ignored() {
        let unseal = |of, at| OwnershipChange::Unseal { of: epoch(of), epoch: epoch(at) };
        let changes =
            [(seal(5), true), (unseal(5, 4), false), (unseal(5, 8), true), (seal(5), false)];
        let (value, ownership) = apply_all(&tombstone(2), &changes);
        assert!(ownership.is_home(&value) && ownership.epoch == epoch(8) && value == tombstone(2));
    }

    #[test]
    fn object_sealed_for_lost_group_is_adopted() {
        let version = Version { time: 2, node: 1 };
        let adopted = Adopted { group: "b".into(), epoch: HomeEpoch::FIRST, version };
        let taken = adopted.clone();
        let adopt = |of| OwnershipChange::Adopt {
            epoch: epoch(9),
            value: tombstone(2),
            adopted: taken.clone(),
            of,
        };
        let changes = [(seal(5), true), (adopt(None), false), (adopt(Some(epoch(5))), true)];
        let (value, ownership) = apply_all(&tombstone(2), &changes);
        assert!(ownership.is_home(&value) && ownership.adopted == Some(adopted));
    }

    #[test]
    fn yield_requires_persisted_version() {
        let end = |version| OwnershipChange::Yield {
            of: HomeEpoch::FIRST,
            version: Version { time: version, node: 1 },
            to: "b".into(),
            next: HomeEpoch::FIRST,
        };
        // An older version was kept, and the object has changed since.
        let (value, ownership) = apply_all(&tombstone(2), &[(end(1), false), (end(2), true)]);
        assert!(
            value == Value::Absent && matches!(ownership.phase, OwnershipPhase::Transferred { .. })
        );
    }
}
