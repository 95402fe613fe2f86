//! Inventory of what the holders have of one group's objects. Tells an operator what would survive
//! the group's loss.

use serde::{Deserialize, Serialize};

use super::{
    holder::{LocationRecord, RECORD_TTL_MS},
    holder_message::PublishedValue,
};
use crate::model::time::UnixMs;

/// Counts of a group's objects, by what the holders store of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HomeInventory {
    /// Objects with a complete published copy.
    pub copies: u64,
    /// Total size of their values.
    pub bytes: u64,
    /// Objects whose value only the group has.
    pub pointers: u64,
    /// Objects whose copy is too old to be adopted (home rule 16), and those that only a claim in a
    /// location record of an earlier release shows.
    pub unpublished: u64,
    /// Objects with a published tombstone, or that have expired.
    pub deleted: u64,
    /// Whether the scan ran out of time, so that the counts may be too low.
    pub is_partial: bool,
}

impl HomeInventory {
    /// Counts an object if its last known home is `group`.
    pub fn count(
        &mut self,
        location: &LocationRecord,
        group: &str,
        now: UnixMs,
        aging_time: UnixMs,
    ) {
        let record = location.record.as_deref().map(|record| &record.payload);
        let Some(home) = location.last_home().filter(|home| *home.group == *group) else { return };
        let record = record.filter(|record| record.claim == *home);
        let is_too_old =
            record.is_some_and(|it| it.at.0.saturating_add(RECORD_TTL_MS) < aging_time.0);
        match record.map(|record| &record.copy) {
            Some(PublishedValue::Tombstone) => self.deleted += 1,
            Some(PublishedValue::Whole(object)) if object.is_expired(now) => self.deleted += 1,
            None => self.unpublished += 1,
            Some(_) if is_too_old => self.unpublished += 1,
            Some(PublishedValue::Pointer { .. }) => self.pointers += 1,
            Some(PublishedValue::Whole(object)) => {
                self.copies += 1;
                self.bytes += object.value.len() as u64;
            }
        }
    }

    /// Adds another node's counts. Each object is counted by only one holder.
    pub fn add(&mut self, other: &Self) {
        let Self { copies, bytes, pointers, unpublished, deleted, is_partial } = other;
        self.copies = self.copies.saturating_add(*copies);
        self.bytes = self.bytes.saturating_add(*bytes);
        self.pointers = self.pointers.saturating_add(*pointers);
        self.unpublished = self.unpublished.saturating_add(*unpublished);
        self.deleted = self.deleted.saturating_add(*deleted);
        self.is_partial |= is_partial;
    }

    /// Returns whether all counts are zero.
    pub fn is_empty(&self) -> bool {
        *self == Self { is_partial: self.is_partial, ..Self::default() }
    }
}
