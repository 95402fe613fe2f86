//! A set of object ids, given by exact ids and prefixes.

use serde::{Deserialize, Serialize};

/// One exact id, or all ids with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRange {
    pub text: String,
    pub is_prefix: bool,
}

impl IdRange {
    pub(crate) fn contains(&self, id: &str) -> bool {
        if self.is_prefix { id.starts_with(&self.text) } else { id == self.text }
    }

    fn covers(&self, other: &Self) -> bool {
        self.contains(&other.text) && (self.is_prefix || !other.is_prefix)
    }
}

/// Invariant: the ranges are disjoint and in id order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdSet(Vec<IdRange>);

impl IdSet {
    pub fn all() -> Self {
        Self(vec![IdRange { text: String::new(), is_prefix: true }])
    }

    pub fn is_all(&self) -> bool {
        self.contains_prefix("")
    }

    pub(crate) fn ranges(&self) -> &[IdRange] {
        &self.0
    }

    pub(super) fn insert(&mut self, range: IdRange) {
        if !self.0.iter().any(|other| other.covers(&range)) {
            self.0.retain(|other| !range.covers(other));
            self.0.insert(self.0.partition_point(|other| other.text < range.text), range);
        }
    }

    pub fn contains(&self, id: &str) -> bool {
        self.0.iter().any(|range| range.contains(id))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether it contains all ids with this prefix.
    pub fn contains_prefix(&self, prefix: &str) -> bool {
        self.0.iter().any(|range| range.is_prefix && range.contains(prefix))
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|range| self.0.iter().any(|own| own.covers(range)))
    }

    /// Returns the ranges of those of its ids that have this prefix, in id order.
    pub fn with_prefix(&self, prefix: &str) -> Vec<IdRange> {
        if self.contains_prefix(prefix) {
            return vec![IdRange { text: prefix.to_owned(), is_prefix: true }];
        }
        self.0.iter().filter(|range| range.text.starts_with(prefix)).cloned().collect()
    }
}
