//! Converts the records of older directory formats when they are read. Objects and registers that only lack a field are decoded with the
//! current ones, by their format byte.
//!
//! - Format 1 has only tags 01 to 04 and no "loose" key (which marks that objects without a
//!   register may exist); its "clock" is only a version.
//! - Up to format 2 there are no checksums; such records are read without one.
//! - Up to format 3 objects expire at whole seconds.
//! - Up to format 4 objects have no position.
//! - Up to format 5 there is no network table, so shard states have no table floor and no register
//!   is a directory entry. Published copies are signed one by one, and there are no intents.
//!   "batch", "clock" and "live" stand for "commit".
//! - Up to format 6 every object has a record of its own. A directory gets format 7 with its first inline object.

use bytes::Bytes;

use super::{KEY_CLOCK, KEY_LIVE, commit_record::CommitField, records::decode_exactly};
use crate::{engine::sequence::KEY_BATCH, table::RecordTable};
use nomad_core::{
    group::released::ReleasedConfiguration,
    model::{hlc, object::Version, time::UnixMs},
    register::{Ballot, ShardState},
};
use nomad_ports::object_store::StoreError;

/// A shard's state as release af6396f wrote it.
#[derive(serde::Deserialize)]
struct ReleasedShard(String, u64, ReleasedConfiguration, u64, u64, Ballot, Ballot);

/// Converts a shard's state of format 2 or older, without its format byte.
pub fn shard_state(bytes: &[u8]) -> Option<ShardState> {
    let ReleasedShard(group, incarnation, released, counter_limit, version_limit, floor, ceiling) =
        decode_exactly(bytes).ok()?;
    let configuration = released.into();
    Some(ShardState {
        group,
        incarnation,
        configuration,
        counter_limit,
        version_limit,
        floor,
        ceiling,
    })
}

/// Returns the latest time seen by a store of format 1. Its clock has only a version, which is always the node's own.
pub fn latest_time(version: Version) -> UnixMs {
    hlc::to_wall(version)
}

/// Reads a field of the commit record from the record of its own that it has up to format 5.
pub fn commit_field(
    table: &impl RecordTable,
    field: CommitField,
) -> Result<Option<Bytes>, StoreError> {
    table.get(match field {
        CommitField::Sequence => KEY_BATCH,
        CommitField::Clock => KEY_CLOCK,
        CommitField::LiveBytes => KEY_LIVE,
    })
}
