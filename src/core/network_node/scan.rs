//! What a member reports of its own store, page by page (network rules 4, 5 and 10).
//!
//! A member reports its replicas as they are, without a round. So a create that only a minority has
//! accepted, and that a later round may still decide, is reported too. A stale replica adds a claim
//! that its group will refuse.

use serde::{Deserialize, Serialize};

use crate::{
    home::{
        GroupName, Ownership, OwnershipPhase,
        directory::{DirectoryEntry, Homes},
        holder_message::{HomeClaim, PublishedObject, PublishedValue},
    },
    model::{
        object::{ObjectId, Version},
        time::UnixMs,
    },
    network::{
        NetworkFaults, NetworkId,
        command::FormerState,
        slot::{SlotRange, slot_of},
    },
    register::Value,
};

/// A request for one page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The configuration that the member must have installed. It then accepts no earlier round.
    pub epoch: u64,
    pub kind: ScanKind,
    /// Exclusive; `None` for the first page.
    pub after: Option<ScanCursor>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanKind {
    /// The group's objects of these slots, and the member's copies of objects of `lost` groups.
    Homes { slots: Vec<SlotRange>, lost: Vec<GroupName> },
    /// The directory entries of these slots.
    Entries { network: NetworkId, slots: Vec<SlotRange> },
    /// The groups that data of a release without a table names.
    FormerGroups,
    /// An empty page, once the member has had the objects of `lost` lost groups adopted.
    Adoption { lost: u32 },
    /// The directory entries that have expired at this aging time (home rule 16).
    ExpiredEntries { network: NetworkId, aging_time: UnixMs },
}

/// A position in a member's store. All members scan in the same order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ScanCursor {
    /// A shard of the registers, or, after those, the published copies.
    pub section: u8,
    pub id: ObjectId,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScanPage {
    pub items: Vec<ScanItem>,
    pub former: Vec<(GroupName, FormerState)>,
    /// The last position examined; `None` at the end.
    pub next: Option<ScanCursor>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanItem {
    pub id: ObjectId,
    pub entry: DirectoryEntry,
    /// The version of the stored entry, in a scan of entries.
    pub version: Version,
}

impl ScanKind {
    /// Returns whether the scan covers an object.
    pub fn covers(&self, id: &ObjectId) -> bool {
        match self {
            Self::Homes { slots, .. } | Self::Entries { slots, .. } => {
                let slot = slot_of(id);
                slots.iter().any(|range| range.contains(slot))
            }
            Self::FormerGroups | Self::ExpiredEntries { .. } => true,
            Self::Adoption { .. } => false,
        }
    }
}

impl ScanItem {
    /// Returns the report about a register of `group`: its own claim if it has the object, live,
    /// deleted or sealed, and the target's if that is lost.
    pub fn of_register(
        id: &ObjectId,
        (group, lost): (&GroupName, &[GroupName]),
        (value, ownership): (&Value, &Ownership),
        faults: NetworkFaults,
    ) -> Option<Self> {
        let claim = match &ownership.phase {
            OwnershipPhase::Transferred { to, next } if lost.contains(to) => {
                HomeClaim { epoch: *next, group: to.clone() }
            }
            OwnershipPhase::Sealed { .. } if faults.sealed_not_reported => return None,
            _ if *value == Value::Absent => return None,
            _ => HomeClaim { epoch: ownership.epoch, group: group.clone() },
        };
        Self::of_homes(id, Homes { claims: vec![claim], deleted: None })
    }

    /// Returns the report about a published copy: its claim if its home is lost, and its version if
    /// it is a tombstone.
    pub fn of_copy(copy: &PublishedObject, lost: &[GroupName]) -> Option<Self> {
        let claims = lost.contains(&copy.claim.group).then(|| copy.claim.clone());
        let deleted = matches!(copy.copy, PublishedValue::Tombstone).then_some(copy.version);
        Self::of_homes(&copy.id, Homes { claims: claims.into_iter().collect(), deleted })
    }

    fn of_homes(id: &ObjectId, homes: Homes) -> Option<Self> {
        let entry = DirectoryEntry { homes, ..DirectoryEntry::default() };
        (!entry.homes.is_empty()).then(|| Self {
            id: id.clone(),
            entry,
            version: Version::default(),
        })
    }
}
