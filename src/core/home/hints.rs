//! The groups in which a node has last found the objects of other groups (home rule 1).
//!
//! A hint proves neither existence nor absence. So the table stores hashes instead of ids, and may forget any entry.

use std::mem;

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::GroupName;
use crate::model::object::ObjectId;

/// Six bytes of an id's hash. Among a million hints, one id in 280 million gets that of another.
type Key = [u8; 6];
/// An index into the names of groups.
type GroupIndex = u16;
/// The memory of a slot in a hash table, with its control byte.
const SLOT_BYTES: u64 = size_of::<(Key, GroupIndex)>() as u64 + 1;

/// Two generations of hints. When the young one is full, it replaces the old one. A hint that is used
/// returns to the young one.
#[derive(Debug)]
pub struct HomeHints {
    young: FxHashMap<Key, GroupIndex>,
    old: FxHashMap<Key, GroupIndex>,
    generation_len_max: usize,
    groups: Vec<GroupName>,
    indices: FxHashMap<GroupName, GroupIndex>,
    seed: u64,
}

impl HomeHints {
    /// Creates a table that grows up to `bytes_max`. With a secret `seed`, no client can choose ids that collide.
    pub fn new(bytes_max: u64, seed: u64) -> Self {
        // A hash table has a power of two of slots, and fills seven in eight.
        let slots = 1_usize << (bytes_max / 2 / SLOT_BYTES).max(8).ilog2();
        Self {
            young: FxHashMap::default(),
            old: FxHashMap::default(),
            generation_len_max: slots / 8 * 7,
            groups: Vec::new(),
            indices: FxHashMap::default(),
            seed,
        }
    }

    pub fn get(&mut self, id: &ObjectId) -> Option<GroupName> {
        if self.groups.is_empty() {
            return None;
        }
        let key = self.key(id);
        let index = match self.young.get(&key) {
            Some(index) => *index,
            None => self.old.remove(&key).inspect(|index| self.insert_young(key, *index))?,
        };
        self.groups.get(usize::from(index)).cloned()
    }

    pub fn insert(&mut self, id: &ObjectId, home: &GroupName) {
        let index = self.index_of(home);
        self.insert_young(self.key(id), index);
    }

    pub fn remove(&mut self, id: &ObjectId) {
        let key = self.key(id);
        self.young.remove(&key);
        self.old.remove(&key);
    }

    fn key(&self, id: &ObjectId) -> Key {
        let [key @ .., _, _] = xxh3_64_with_seed(id.as_str().as_bytes(), self.seed).to_le_bytes();
        key
    }

    fn insert_young(&mut self, key: Key, index: GroupIndex) {
        if let Some(known) = self.young.get_mut(&key) {
            *known = index;
            return;
        }
        // Removed entries use up capacity too.
        let would_grow = self.young.len() == self.young.capacity();
        if would_grow && self.young.len() > self.generation_len_max / 2 {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(key, index);
    }

    fn index_of(&mut self, group: &GroupName) -> GroupIndex {
        if let Some(index) = self.indices.get(group) {
            return *index;
        }
        let index = GroupIndex::try_from(self.groups.len()).unwrap_or_else(|_| {
            // The names of groups that have ended are dropped in no other way.
            (self.young, self.old, self.groups, self.indices) = Default::default();
            0
        });
        self.groups.push(group.clone());
        self.indices.insert(group.clone(), index);
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::id;

    const BYTES_MAX: u64 = 2 * 1_024 * SLOT_BYTES;

    fn home(number: usize) -> GroupName {
        format!("group-{}", number % 7).into()
    }

    #[test]
    fn table_stays_within_its_size_and_retains_the_hints_in_use() {
        let mut hints = HomeHints::new(BYTES_MAX, 1);
        hints.insert(&id("used"), &home(0));
        for number in 0..20_000 {
            hints.insert(&id(&format!("o{number}")), &home(number));
            assert_eq!(hints.get(&id("used")), Some(home(0)));
            hints.remove(&id(&format!("o{}", number / 3 * 3)));
            assert!(hints.young.capacity().max(hints.old.capacity()) <= 896, "{number}");
        }
        assert_eq!(hints.get(&id("o19999")), Some(home(19_999)));
        assert_eq!((hints.get(&id("o1")), hints.get(&id("o19998"))), (None, None));
    }

    #[test]
    fn newer_hint_and_removal_hide_the_old_generation() {
        let mut hints = HomeHints::new(BYTES_MAX, 2);
        (0..1_000).for_each(|number| hints.insert(&id(&format!("o{number}")), &home(0)));
        hints.insert(&id("o1"), &home(1));
        hints.insert(&id("o2"), &home(1));
        hints.remove(&id("o2"));
        let found = ["o1", "o2", "o3"].map(|name| hints.get(&id(name)));
        assert_eq!(found, [Some(home(1)), None, Some(home(0))]);
    }

    #[test]
    fn more_groups_than_indices_give_no_wrong_hint() {
        let mut hints = HomeHints::new(BYTES_MAX, 3);
        hints.insert(&id("first"), &"first".into());
        for number in 0..=u32::from(GroupIndex::MAX) {
            hints.insert(&id("other"), &number.to_string().into());
        }
        assert_eq!(
            (hints.get(&id("first")), hints.get(&id("other"))),
            (None, Some("65535".into()))
        );
    }
}
