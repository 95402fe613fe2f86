//! What became of the objects of a lost group (network rule 13).
//!
//! Each group stores its part as hidden objects: one for each object that was lost or rolled back, and
//! one count of adopted objects for each process.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::model::object::{ObjectId, Version};

/// Items that a group reports at a time.
pub const ITEMS_MAX: usize = 500;

/// An object that the loss of a group has damaged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportItem {
    /// The directory named the group as its home, and no node has a copy. It counts as deleted.
    NoCopy { id: ObjectId },
    /// Its copy has no value. It can be overwritten or deleted.
    NoValue { id: ObjectId },
    /// A transaction whose primary was in the group is rolled back on this object.
    RolledBack { id: ObjectId, primary: ObjectId, lock: Version },
}

/// A page of a report, or of one group's part.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptionReport {
    /// Objects that were adopted with their values.
    pub adopted: u64,
    /// With their keys, in the order of those.
    pub items: Vec<(String, ReportItem)>,
    /// The key after which the next page begins.
    pub next: Option<String>,
    /// Whether objects are still to be adopted or rolled back.
    pub is_running: bool,
}

/// Returns the id prefix of a lost group's items. It sorts before the lost-and-found, and so does not
/// count against its limits.
pub fn item_prefix(lost: &str) -> ObjectId {
    ObjectId::hidden("!adoption/", &format!("{lost}/item/"))
}

/// Returns the id prefix of a lost group's counts.
pub fn count_prefix(lost: &str) -> ObjectId {
    ObjectId::hidden("!adoption/", &format!("{lost}/count/"))
}

/// Returns the hidden id under a prefix.
pub fn hidden_id(prefix: &ObjectId, key: &str) -> ObjectId {
    ObjectId::hidden(prefix.as_str().trim_start_matches(ObjectId::HIDDEN), key)
}

impl ReportItem {
    /// Returns the key, which is the same on every node that reports the item.
    pub fn key(&self) -> String {
        format!("{:016x}", xxh3_64(&postcard::to_vec(self).unwrap_or_default()))
    }
}

impl AdoptionReport {
    /// Adds another group's page at the same cursor.
    pub fn merge(&mut self, other: Self) {
        self.adopted = self.adopted.saturating_add(other.adopted);
        self.is_running |= other.is_running;
        self.next = self.next.take().into_iter().chain(other.next).min();
        self.items.extend(other.items);
        self.items.sort_by(|a, b| a.0.cmp(&b.0));
        self.items.dedup();
        self.items.retain(|(key, _)| self.next.as_ref().is_none_or(|next| key <= next));
        if self.items.len() > ITEMS_MAX {
            self.items.truncate(ITEMS_MAX);
            self.next = self.items.last().map(|(key, _)| key.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn page(part: &BTreeSet<String>, after: Option<&String>) -> AdoptionReport {
        let rest: Vec<_> = part.iter().filter(|key| Some(*key) > after).collect();
        let item =
            |key: &&String| (String::clone(key), ReportItem::NoCopy { id: ObjectId::probe() });
        let items = rest.iter().take(ITEMS_MAX).map(item).collect();
        let next = (rest.len() > ITEMS_MAX).then(|| rest[ITEMS_MAX - 1].clone());
        AdoptionReport { adopted: 2, items, next, is_running: false }
    }

    #[test]
    fn pages_of_overlapping_parts_list_each_item_once() {
        let part = |step| (0..4_000).step_by(step).map(|n| format!("{n:04}")).collect();
        let parts: [BTreeSet<String>; 3] = [part(2), part(3), part(1_000)];
        let (mut keys, mut after) = (Vec::new(), None);
        loop {
            let mut report = AdoptionReport::default();
            parts.iter().for_each(|part| report.merge(page(part, after.as_ref())));
            assert!(report.adopted == 6 && report.items.len() <= ITEMS_MAX);
            keys.extend(report.items.into_iter().map(|(key, _)| key));
            after = report.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(keys, Vec::from_iter(&parts[0] | &parts[1]));
    }
}
