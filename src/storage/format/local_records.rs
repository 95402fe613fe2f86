//! Local records: bytes under a name, which are not replicated.
//!
//! ```text
//! 0d name -> bytes check
//! ```
//!
//! The check is the XXH3 of the bytes, big-endian.

use bytes::Bytes;
use tracing::error;
use xxhash_rust::xxh3::xxh3_64;

use crate::{read::reader::key_after, table::RecordTable};
use nomad_ports::object_store::StoreError;

const TAG_LOCAL: u8 = 13;
/// A page ends at either limit.
const PAGE_LEN: usize = 1_000;
const PAGE_BYTES: usize = 1 << 20;

pub fn key(name: &str) -> Vec<u8> {
    [&[TAG_LOCAL], name.as_bytes()].concat()
}

pub fn encode(bytes: &[u8]) -> Vec<u8> {
    [bytes, &xxh3_64(bytes).to_be_bytes()].concat()
}

fn decode(key: &[u8], record: &Bytes) -> Option<(String, Bytes)> {
    let (bytes, check) = record.split_last_chunk()?;
    let name = str::from_utf8(key.get(1..)?).ok()?;
    (xxh3_64(bytes) == u64::from_be_bytes(*check))
        .then(|| (name.into(), record.slice(..bytes.len())))
}

pub fn page(
    table: &impl RecordTable,
    prefix: &str,
    after: Option<&str>,
) -> Result<Vec<(String, Bytes)>, StoreError> {
    let start = after.map_or(key(prefix), |after| key_after(key(after)));
    // No UTF-8 text has this byte.
    let end = [key(prefix), vec![0xff]].concat();
    let (mut found, mut size_bytes) = (Vec::new(), 0);
    for entry in table.range(start, end) {
        let (key, record) = entry?;
        size_bytes += record.len();
        match decode(&key, &record) {
            Some(decoded) => found.push(decoded),
            None => error!(?key, "a local record is corrupt"),
        }
        if found.len() == PAGE_LEN || size_bytes >= PAGE_BYTES && !found.is_empty() {
            break;
        }
    }
    Ok(found)
}
