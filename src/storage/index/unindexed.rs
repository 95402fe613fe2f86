//! The prefixes under which no object has a position or a shape. The loads of the indexes seek past them, so that a start
//! does not read the segments of history.
//!
//! ```text
//! 01 "unindexed" -> 01 check prefixes
//! ```
//!
//! Invariant: the batch that writes such an object under a prefix also removes the prefix from this record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{format::location_records::decode_checked, table::RecordTable};
use nomad_core::history::SegmentPrefixes;
use nomad_ports::object_store::StoreError;

pub const KEY_UNINDEXED: &[u8] = b"\x01unindexed";

/// How many of a prefix's objects were examined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Examined {
    All,
    UpTo(String),
}

pub type UnindexedPrefixes = BTreeMap<String, Examined>;

/// A filter of ids by their first byte. It saves most batches the lookup of the record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Initials(u64);

impl Initials {
    /// Lets all ids pass if the record cannot be read.
    pub fn load(table: &impl RecordTable) -> Self {
        let Ok(record) = table.get(KEY_UNINDEXED) else { return Self(u64::MAX) };
        decode(record.as_deref()).keys().fold(Self::default(), |all, prefix| all.with(prefix))
    }

    #[must_use]
    pub fn with(self, prefix: &str) -> Self {
        Self(self.0 | prefix.bytes().next().map_or(u64::MAX, |first| 1 << (first % 64)))
    }

    /// Returns whether an id may have one of the prefixes.
    pub fn may_cover(self, id: &str) -> bool {
        self.with(id) == self
    }
}

/// A corrupt record has no prefixes.
pub fn decode(record: Option<&[u8]>) -> UnindexedPrefixes {
    record.and_then(decode_checked).unwrap_or_default()
}

/// Returns the prefixes that a load may skip.
pub fn load(table: &impl RecordTable) -> Result<SegmentPrefixes, StoreError> {
    let all = decode(table.get(KEY_UNINDEXED)?.as_deref());
    Ok(all
        .into_iter()
        .filter(|(_, examined)| *examined == Examined::All)
        .map(|(prefix, _)| prefix)
        .collect())
}
