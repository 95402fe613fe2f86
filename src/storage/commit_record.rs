//! The one record of metadata that every batch of the store writes: its sequence number, the clock
//! and the live bytes.
//!
//! Up to format 5 each had a record of its own, which is read until the first commit.

use std::ops::Range;

use bytes::Bytes;

use super::{
    format::{KEY_CLOCK, KEY_LIVE, encode_clock},
    sequence::KEY_BATCH,
    table::RecordTable,
};
use nomad_core::model::{object::Version, time::UnixMs};
use nomad_ports::object_store::StoreError;

pub const KEY_COMMIT: &[u8] = b"\x01commit";
const RECORD_BYTES: usize = 48;

/// A field's bytes in the record, and the key of its own record.
pub struct Field(Range<usize>, &'static [u8]);

pub const SEQUENCE: Field = Field(0..16, KEY_BATCH);
pub const CLOCK: Field = Field(16..40, KEY_CLOCK);
pub const LIVE_BYTES: Field = Field(40..RECORD_BYTES, KEY_LIVE);

pub fn encode(sequence: &[u8], (version, latest): (Version, UnixMs), live_bytes: u64) -> Vec<u8> {
    [sequence, &encode_clock(version, latest), &live_bytes.to_be_bytes()].concat()
}

pub fn read(
    table: &impl RecordTable,
    Field(range, key): Field,
) -> Result<Option<Bytes>, StoreError> {
    match table.get(KEY_COMMIT)? {
        None => table.get(key),
        Some(record) if record.len() == RECORD_BYTES => Ok(Some(record.slice(range))),
        Some(_) => Err(StoreError::Engine("the record of its last batch is corrupt".into())),
    }
}
