//! Directory slots: the unit in which object ids are divided among the groups.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::model::object::ObjectId;

/// Number of slots of the directory.
pub const SLOTS: u16 = 16_384;

/// Returns an id's slot: its XXH3-64 hash modulo [`SLOTS`]. Stored entries depend on this function.
pub fn slot_of(id: &ObjectId) -> u16 {
    (xxh3_64(id.as_str().as_bytes()) % u64::from(SLOTS)) as u16
}

/// The slots from `start` up to, but not including, `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SlotRange {
    pub start: u16,
    pub end: u16,
}

impl SlotRange {
    pub const ALL: Self = Self { start: 0, end: SLOTS };

    pub fn contains(self, slot: u16) -> bool {
        (self.start..self.end).contains(&slot)
    }

    pub fn count(self) -> u32 {
        u32::from(self.end.saturating_sub(self.start))
    }
}
