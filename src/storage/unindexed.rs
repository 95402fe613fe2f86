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

use super::{location_records::decode_checked, table::RecordTable};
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
