//! The one record of metadata that every batch of the store writes: its sequence number, the clock
//! and the live bytes.

use bytes::Bytes;

use super::{encode_clock, migration};
use crate::table::RecordTable;
use nomad_core::model::{object::Version, time::UnixMs};
use nomad_ports::object_store::StoreError;

pub const KEY_COMMIT: &[u8] = b"\x01commit";
const RECORD_BYTES: usize = 48;

#[derive(Clone, Copy)]
pub enum CommitField {
    Sequence,
    Clock,
    LiveBytes,
}

pub fn encode(sequence: &[u8], (version, latest): (Version, UnixMs), live_bytes: u64) -> Vec<u8> {
    [sequence, &encode_clock(version, latest), &live_bytes.to_be_bytes()].concat()
}

pub fn read(table: &impl RecordTable, field: CommitField) -> Result<Option<Bytes>, StoreError> {
    let range = match field {
        CommitField::Sequence => 0..16,
        CommitField::Clock => 16..40,
        CommitField::LiveBytes => 40..RECORD_BYTES,
    };
    match table.get(KEY_COMMIT)? {
        None => migration::commit_field(table, field),
        Some(record) if record.len() == RECORD_BYTES => Ok(Some(record.slice(range))),
        Some(_) => Err(StoreError::Engine("the record of its last batch is corrupt".into())),
    }
}
