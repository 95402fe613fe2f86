//! Ownership state of a register and its transitions (home rules 3 to 9).
//!
//! Invariants: a register becomes a home only at an epoch above its top, the highest epoch that it
//! has held, promised or refused; the top never decreases.
//!
//! Pure. A round applies a transition to the state that a quorum has, so each transition is atomic
//! within the group. Transitions are idempotent: each one consumes the epoch that it names.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    model::{GroupName, HomeEpoch, object::Version, time::UnixMs},
    register::{Contents, GroupVersionVector, IdempotencyRecord, Lineage, Value, WriteLog},
    trigger::Tracking,
};

const NAME_BYTES_MAX: usize = 255;
/// Maximum number of unreleased receipts. At the limit, the object cannot arrive again.
const RECEIPTS_MAX: usize = 8;

/// Ownership metadata that a register stores next to its value. A register without it belongs to an
/// object created in a standalone group: see [`Ownership::implicit`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "EncodedOwnership", into = "EncodedOwnership")]
pub struct Ownership {
    /// The epoch at which this group is the home, or was when the register was sealed.
    pub epoch: HomeEpoch,
    /// The highest epoch that the register has held, promised or refused.
    pub top: HomeEpoch,
    pub phase: OwnershipPhase,
    /// Receipts of incoming transfers, each retained until its source group acknowledges the
    /// transfer (home rule 8).
    pub receipts: Vec<TransferReceipt>,
    /// Set from an adoption until the object's next change (home rule 14).
    pub adopted: Option<Adopted>,
    /// Whether an operator has chosen this home (balance rule 2).
    pub is_pinned: bool,
}

#[derive(Serialize, Deserialize)]
struct EncodedOwnership {
    epoch: HomeEpoch,
    top: HomeEpoch,
    phase: OwnershipPhase,
    receipts: Vec<TransferReceipt>,
    adopted: EncodedOrigin,
}

/// Variant order is part of the format: the first two encode like `Option<Adopted>`.
#[derive(Serialize, Deserialize)]
enum EncodedOrigin {
    Plain,
    Adopted(Adopted),
    Pinned(Option<Adopted>),
}

impl From<Ownership> for EncodedOwnership {
    fn from(Ownership { epoch, top, phase, receipts, adopted, is_pinned }: Ownership) -> Self {
        let adopted = match is_pinned {
            true => EncodedOrigin::Pinned(adopted),
            false => adopted.map_or(EncodedOrigin::Plain, EncodedOrigin::Adopted),
        };
        Self { epoch, top, phase, receipts, adopted }
    }
}

impl From<EncodedOwnership> for Ownership {
    fn from(EncodedOwnership { epoch, top, phase, receipts, adopted }: EncodedOwnership) -> Self {
        let (adopted, is_pinned) = match adopted {
            EncodedOrigin::Plain => (None, false),
            EncodedOrigin::Adopted(adopted) => (Some(adopted), false),
            EncodedOrigin::Pinned(adopted) => (adopted, true),
        };
        Self { epoch, top, phase, receipts, adopted, is_pinned }
    }
}

/// Location of an object relative to this group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum OwnershipPhase {
    /// This group is the home if the register has a value, including a tombstone. Otherwise the
    /// register is vacant.
    #[default]
    Open,
    /// In transfer: the object can no longer be read or written here, and may have arrived already
    /// (home rule 4).
    Sealed {
        to: GroupName,
        /// The home epoch reserved for the target.
        next: HomeEpoch,
        /// Wall-clock time of the seal.
        at: UnixMs,
    },
    /// A forwarding pointer: the object has left.
    Transferred {
        to: GroupName,
        /// The home epoch at the target.
        next: HomeEpoch,
    },
}

/// Record of an incoming transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferReceipt {
    pub from: GroupName,
    /// The home epoch at which the object arrived.
    pub epoch: HomeEpoch,
}

/// The origin of a copy adopted from a lost group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adopted {
    pub group: GroupName,
    /// The home epoch of that group; [`HomeEpoch::NONE`] if no copy was found and the object counts
    /// as deleted.
    pub epoch: HomeEpoch,
    pub version: Version,
}

/// An ownership transition. The resulting state shows whether it was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnershipChange {
    /// Freeze the register for a transfer (home rule 4).
    Seal {
        to: GroupName,
        /// The home epoch for the target; must be above the register's top.
        next: HomeEpoch,
        at: UnixMs,
    },
    /// Install a transferred object whose claim was granted (home rules 3 and 5).
    Arrive {
        from: GroupName,
        epoch: HomeEpoch,
        /// The sealed value: an object or a tombstone.
        value: Value,
        /// The idempotency records of the sealed register.
        idempotency_records: Vec<IdempotencyRecord>,
        /// Its version vector. A change is never sent to another node.
        #[serde(skip)]
        version_vector: GroupVersionVector,
        #[serde(skip)]
        tracking: Tracking,
        #[serde(skip)]
        writes: Box<WriteLog>,
    },
    /// Promise never to become the home at this epoch (home rule 6). With [`HomeEpoch::NONE`] it is
    /// a read-only query.
    Refuse { epoch: HomeEpoch },
    /// Replace a sealed object by a forwarding pointer: it has arrived at the target, or another
    /// group has adopted it.
    Leave {
        /// The target epoch of the seal.
        of: HomeEpoch,
        to: GroupName,
        next: HomeEpoch,
    },
    /// End this home in favour of one with precedence (home rule 18). Has no effect if the object
    /// has changed since its value was persisted as the loser.
    Yield {
        /// The local home epoch.
        of: HomeEpoch,
        /// The version that was persisted.
        version: Version,
        /// The winning home.
        to: GroupName,
        next: HomeEpoch,
        /// The version of the position, and the logs, that went with the value.
        #[serde(skip)]
        position: Option<Version>,
        #[serde(skip)]
        tracking: Tracking,
    },
    /// Abort a transfer and stay the home under a newly granted claim (home rule 7).
    Unseal {
        /// The target epoch of the seal.
        of: HomeEpoch,
        /// The new local home epoch.
        epoch: HomeEpoch,
    },
    /// Drop the receipt of a transfer that its source group has acknowledged (home rule 8).
    Release { receipt: TransferReceipt },
    /// Adopt an object from a lost group under a granted claim (home rules 12 and 13).
    Adopt {
        epoch: HomeEpoch,
        /// The newest copy, or a tombstone if there was none.
        value: Value,
        /// The copy's origin.
        adopted: Adopted,
        /// The target epoch of the seal, if the object was sealed here for the lost group.
        of: Option<HomeEpoch>,
        /// That of the copy.
        #[serde(skip)]
        tracking: Tracking,
    },
    /// Exempt an object from spilling while this group is its home (balance rule 2).
    Pin,
}

/// A register's content after an ownership transition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OwnershipState {
    pub value: Value,
    pub ownership: Ownership,
    /// The most recent idempotent writes. They are transferred with the object.
    pub idempotency_records: Vec<IdempotencyRecord>,
    /// The writes of other groups that the value includes. Only this node reads it.
    #[serde(skip)]
    pub version_vector: GroupVersionVector,
    /// The state for triggers. Only this node reads it.
    #[serde(skip)]
    pub tracking: Tracking,
    /// Only this node reads it.
    #[serde(skip)]
    pub writes: WriteLog,
}

impl OwnershipState {
    /// Returns what leaves a register in a transfer, a fork or a published copy.
    pub fn of(value: Value, ownership: Ownership, lineage: &Lineage) -> Self {
        // An object leaves only without an intent (transaction rule 12).
        let Contents {
            idempotency_records,
            version_vector,
            ownership: _,
            intent: _,
            tracking,
            writes,
        } = lineage.contents();
        Self {
            value,
            ownership,
            idempotency_records: idempotency_records.to_vec(),
            version_vector: version_vector.clone(),
            tracking: tracking.clone(),
            writes: writes.clone(),
        }
    }
}

impl OwnershipChange {
    /// Returns whether the change is a read-only query.
    pub fn is_query(&self) -> bool {
        *self == Self::query()
    }

    /// Returns the step that only reads the ownership.
    pub(in crate::register) fn query() -> Self {
        Self::Refuse { epoch: HomeEpoch::NONE }
    }

    /// Returns the refusal that takes this change's place in a draining group (home rule 19).
    pub fn refusal_in_drain(&self, found: &Value) -> Option<Self> {
        match self {
            Self::Arrive { epoch, .. } | Self::Adopt { epoch, .. } if *found == Value::Absent => {
                Some(Self::Refuse { epoch: *epoch })
            }
            _ => None,
        }
    }

    /// Returns the source group of an incoming object and its version there, for the version
    /// vector: the object's lineage includes that group's writes up to this version.
    pub fn source(&self) -> Option<(&GroupName, Version)> {
        match self {
            Self::Arrive { from, value, .. } => Some((from, value.version()?)),
            Self::Adopt { adopted, .. } => Some((&adopted.group, adopted.version)),
            _ => None,
        }
    }

    /// Returns the value that the change brings into the group.
    pub fn incoming_value(&self) -> Option<&Value> {
        match self {
            Self::Arrive { value, .. } | Self::Adopt { value, .. } => Some(value),
            _ => None,
        }
    }
}

impl Ownership {
    /// Returns the ownership of a register that stores none.
    pub fn implicit(value: &Value) -> Self {
        let epoch = if *value == Value::Absent { HomeEpoch::NONE } else { HomeEpoch::FIRST };
        Self { epoch, top: epoch, ..Self::default() }
    }

    /// Returns whether this group is the home, given the register's value.
    pub fn is_home(&self, value: &Value) -> bool {
        self.phase == OwnershipPhase::Open && *value != Value::Absent
    }

    pub fn is_sealed(&self) -> bool {
        matches!(self.phase, OwnershipPhase::Sealed { .. })
    }

    /// Returns the group for which the register is sealed.
    pub fn sealed_for(&self) -> Option<&GroupName> {
        match &self.phase {
            OwnershipPhase::Sealed { to, .. } => Some(to),
            OwnershipPhase::Open | OwnershipPhase::Transferred { .. } => None,
        }
    }

    /// Returns whether the register may become the home at this epoch (home rule 3).
    pub fn can_become_home(&self, value: &Value, epoch: HomeEpoch) -> bool {
        let is_free = match self.phase {
            OwnershipPhase::Open => *value == Value::Absent,
            OwnershipPhase::Sealed { .. } => false,
            OwnershipPhase::Transferred { .. } => true,
        };
        is_free && epoch > self.top
    }

    /// Returns the ownership of a home that starts at this epoch.
    #[must_use]
    pub fn as_home(&self, epoch: HomeEpoch) -> Self {
        Self { epoch, top: epoch, receipts: self.receipts.clone(), ..Self::default() }
    }

    /// Returns the ownership after the object has left for another group.
    fn transferred_to(&self, to: &GroupName, next: HomeEpoch) -> Self {
        let phase = OwnershipPhase::Transferred { to: Arc::clone(to), next };
        let (top, receipts) = (self.top.max(next), self.receipts.clone());
        Self { epoch: self.epoch, top, phase, receipts, ..Self::default() }
    }

    /// Applies a transition to a register with this ownership and value. Returns `None` if nothing
    /// changes.
    pub fn apply(&self, value: &Value, change: &OwnershipChange) -> Option<(Value, Self)> {
        let sealed_as = match &self.phase {
            OwnershipPhase::Sealed { next, .. } => Some(*next),
            OwnershipPhase::Open | OwnershipPhase::Transferred { .. } => None,
        };
        match change {
            OwnershipChange::Seal { to, next, at }
                if self.is_home(value) && value.is_readable() && *next > self.top =>
            {
                // Raising the top consumes the epoch: a late duplicate cannot seal the register
                // again after an unseal.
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
            OwnershipChange::Yield { of, version, to, next, position, .. }
                if self.is_home(value)
                    && value.position_version() == *position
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
            OwnershipChange::Pin
                if self.is_home(value) && value.is_readable() && !self.is_pinned =>
            {
                Some((value.clone(), Self { is_pinned: true, ..self.clone() }))
            }
            OwnershipChange::Release { receipt } if self.receipts.contains(receipt) => {
                let mut released = self.clone();
                released.receipts.retain(|receipt_held| receipt_held != receipt);
                Some((value.clone(), released))
            }
            OwnershipChange::Adopt { epoch, value: copy, adopted, of, .. } => {
                let is_free = self.can_become_home(value, *epoch)
                    || (of.is_some() && sealed_as == *of && *epoch > self.top);
                let taken = Self { adopted: Some(adopted.clone()), ..self.as_home(*epoch) };
                is_free.then_some((copy.clone(), taken))
            }
            _ => None,
        }
    }

    /// Returns the lowest group floor at which a register without an object may be purged (home
    /// rule 9); `None` while a transfer is unfinished or unacknowledged.
    pub fn gc_floor(&self) -> Option<HomeEpoch> {
        (self.receipts.is_empty() && !self.is_sealed()).then_some(self.top)
    }

    /// Returns the target of a pending or completed transfer.
    pub fn destination(&self) -> Option<&GroupName> {
        match &self.phase {
            OwnershipPhase::Open => None,
            OwnershipPhase::Sealed { to, .. } | OwnershipPhase::Transferred { to, .. } => Some(to),
        }
    }

    /// Checks the size limits of an ownership received from another member.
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
            writes: Box::default(),
            tracking: Default::default(),
            version_vector: GroupVersionVector::default(),
            from: "a".into(),
            epoch: epoch(time),
            value: tombstone(3),
            idempotency_records,
        }
    }

    fn refuse(time: u64) -> OwnershipChange {
        OwnershipChange::Refuse { epoch: epoch(time) }
    }

    /// Applies changes in order. Each comes with whether it is expected to take effect.
    fn apply_all(value: &Value, changes: &[(OwnershipChange, bool)]) -> (Value, Ownership) {
        let (mut value, mut ownership) = (value.clone(), Ownership::implicit(value));
        for (change, is_taken) in changes {
            let next = ownership.apply(&value, change);
            assert_eq!(next.is_some(), *is_taken, "{change:?} at {ownership:?}");
            if let Some((next, after)) = next {
                assert!(after.top >= ownership.top && after.is_valid());
                // Changes are idempotent.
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
            tracking: Default::default(),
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
            position: None,
            tracking: Tracking::default(),
            of: HomeEpoch::FIRST,
            version: Version { time: version, node: 1 },
            to: "b".into(),
            next: HomeEpoch::FIRST,
        };
        // The persisted loser is an older version: the object has changed since.
        let (value, ownership) = apply_all(&tombstone(2), &[(end(1), false), (end(2), true)]);
        assert!(
            value == Value::Absent && matches!(ownership.phase, OwnershipPhase::Transferred { .. })
        );
    }
}
