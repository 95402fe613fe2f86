//! What the holders have of the objects of one group: for the operator who asks what would be left of it.

use serde::{Deserialize, Serialize};

use super::{holder::LocationRecord, holder_message::PublishedValue};

/// How many objects of a group holders know of, by what they have of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HomeInventory {
    /// Objects of which there is a copy.
    pub copies: u64,
    /// The bytes of their values.
    pub bytes: u64,
    /// Objects of which the group alone has the value.
    pub pointers: u64,
    /// Objects that the group may have, and has not published.
    pub unpublished: u64,
    /// Deleted objects of which is known that they are.
    pub deleted: u64,
    /// Whether there may be more: there was no time to look at all.
    pub is_partial: bool,
}

impl HomeInventory {
    /// Counts an object, if its last home was this group, as far as is known.
    pub fn count(&mut self, location: &LocationRecord, group: &str) {
        let record = location.record.as_deref().map(|record| &record.payload);
        let Some(home) = location.last_home().filter(|home| *home.group == *group) else { return };
        match record.filter(|record| record.claim == *home).map(|record| &record.copy) {
            None => self.unpublished += 1,
            Some(PublishedValue::Tombstone) => self.deleted += 1,
            Some(PublishedValue::Pointer { .. }) => self.pointers += 1,
            Some(PublishedValue::Whole(object)) => {
                self.copies += 1;
                self.bytes += object.value.len() as u64;
            }
        }
    }

    /// Adds what another node has counted: of each object one holder counts.
    pub fn add(&mut self, other: &Self) {
        let Self { copies, bytes, pointers, unpublished, deleted, is_partial } = other;
        self.copies = self.copies.saturating_add(*copies);
        self.bytes = self.bytes.saturating_add(*bytes);
        self.pointers = self.pointers.saturating_add(*pointers);
        self.unpublished = self.unpublished.saturating_add(*unpublished);
        self.deleted = self.deleted.saturating_add(*deleted);
        self.is_partial |= is_partial;
    }

    /// Tells whether nobody knows anything of the group.
    pub fn is_empty(&self) -> bool {
        *self == Self { is_partial: self.is_partial, ..Self::default() }
    }
}
