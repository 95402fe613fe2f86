//! Storage of the location records that this node has as a holder, one per object, of their
//! totals, and of the publisher's checkpoint.
//!
//! ```text
//! 0a id          -> 01 check record    the record is postcard; the check is its XXH3
//! 0e id          -> 01 check refresh   the copy's last refresh. Each change of the record removes it
//! 01 "held"      -> number of records, and their bytes with those of the refreshes
//! 01 "published" -> 01 check checkpoint
//! ```

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

use crate::table::RecordTable;
use nomad_core::{
    home::{holder::LocationRecord, publisher::PublishCheckpoint, refresh::RefreshRecord},
    model::object::ObjectId,
};
use nomad_ports::{holders::LocationUsage, object_store::StoreError};

pub const TAG_HOLDER: u8 = 10;
const TAG_REFRESH: u8 = 14;
pub const KEY_HELD: &[u8] = b"\x01held";
pub const KEY_CHECKPOINT: &[u8] = b"\x01published";
const LOCATION_FORMAT: u8 = 1;
const CHECK_BYTES: usize = 8;
/// A page of records ends once it has this many bytes.
const READ_BYTES: usize = 4 << 20;

pub fn location_key(id: &ObjectId) -> Vec<u8> {
    [&[TAG_HOLDER][..], id.as_str().as_bytes()].concat()
}

pub fn refresh_key(id: &ObjectId) -> Vec<u8> {
    [&[TAG_REFRESH][..], id.as_str().as_bytes()].concat()
}

/// Gives a copy the time of its stored refresh. A corrupt refresh counts as none.
pub fn with_refresh(mut location: LocationRecord, refresh: Option<Bytes>) -> LocationRecord {
    let refresh = refresh.as_deref().and_then(decode_checked);
    if let Some((RefreshRecord { refresh, .. }, copy)) = refresh.zip(location.record.as_deref_mut())
    {
        refresh.attach_to(copy);
    }
    location
}

/// Encodes a location record, a refresh or a checkpoint with its checksum.
pub fn encode_checked(content: &impl Serialize) -> Result<Bytes, StoreError> {
    let mut record = vec![LOCATION_FORMAT];
    record.extend_from_slice(&[0; CHECK_BYTES]);
    postcard::to_extend(content, &mut record)
        .map_err(|error| StoreError::Engine(format!("cannot encode an overlay record: {error}")))?;
    if let Some((head, content)) = record.split_at_mut_checked(1 + CHECK_BYTES) {
        let check = xxh3_64(content).to_be_bytes();
        head.iter_mut().skip(1).zip(check).for_each(|(to, byte)| *to = byte);
    }
    Ok(record.into())
}

pub fn decode_checked<T: DeserializeOwned>(record: &[u8]) -> Option<T> {
    let rest = record.strip_prefix(&[LOCATION_FORMAT])?;
    let (check, content) = rest.split_first_chunk::<CHECK_BYTES>()?;
    (xxh3_64(content).to_be_bytes() == *check).then(|| postcard::from_bytes(content).ok())?
}

pub fn decode_location_record(id: &ObjectId, record: &[u8]) -> Result<LocationRecord, StoreError> {
    let reason = "its location record on this node is corrupt";
    decode_checked(record)
        .ok_or_else(|| StoreError::Damaged { id: id.to_string(), reason: reason.into() })
}

/// Reads the publisher's checkpoint. A corrupt one counts as none: everything is published again.
pub fn checkpoint(table: &impl RecordTable) -> Result<Option<PublishCheckpoint>, StoreError> {
    Ok(table.get(KEY_CHECKPOINT)?.and_then(|record| decode_checked(&record)))
}

pub fn encode_sum(sum: LocationUsage) -> Bytes {
    [sum.records.to_be_bytes(), sum.bytes.to_be_bytes()].concat().into()
}

/// Reads the number and total size of the location records.
pub fn sum(table: &impl RecordTable) -> Result<LocationUsage, StoreError> {
    let number = |bytes: &[u8]| Some(u64::from_be_bytes(bytes.try_into().ok()?));
    let read = |record: Bytes| {
        let (pages, bytes) = record.split_at_checked(8)?;
        Some(LocationUsage { records: number(pages)?, bytes: number(bytes)? })
    };
    Ok(table.get(KEY_HELD)?.and_then(read).unwrap_or_default())
}

/// Reads an object's location record. Fails if it is corrupt.
pub fn page(table: &impl RecordTable, id: &ObjectId) -> Result<Option<LocationRecord>, StoreError> {
    let Some(record) = table.get(&location_key(id))? else { return Ok(None) };
    Ok(Some(with_refresh(decode_location_record(id, &record)?, table.get(&refresh_key(id))?)))
}

/// Reads location records in id order, skipping corrupt ones.
pub fn pages(
    table: &impl RecordTable,
    after: Option<&ObjectId>,
    limit: usize,
) -> Result<Vec<(ObjectId, LocationRecord)>, StoreError> {
    let start = after.map_or(vec![TAG_HOLDER], |after| [&location_key(after)[..], &[0]].concat());
    let (mut found, mut bytes) = (Vec::new(), 0);
    for entry in table.range(start, vec![TAG_HOLDER + 1]) {
        if found.len() == limit || bytes >= READ_BYTES {
            break;
        }
        let (key, record) = entry?;
        let id = ObjectId::read(key.get(1..).unwrap_or_default())
            .map_err(|error| StoreError::Engine(error.to_string()))?;
        match decode_location_record(&id, &record) {
            Ok(page) => {
                bytes += record.len();
                let page = with_refresh(page, table.get(&refresh_key(&id))?);
                found.push((id, page));
            }
            Err(error) => tracing::warn!(%error, "skipping a corrupt location record"),
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::{
        group::credentials::GroupCertificate,
        home::{
            HomeEpoch,
            holder_message::{HomeClaim, ObjectClaim, Signed},
        },
        model::node_id::NodeId,
    };

    #[test]
    fn location_record_round_trips_and_detects_corruption() {
        let id = ObjectId::parse("a").unwrap();
        let claim = HomeClaim { epoch: HomeEpoch::FIRST, group: "group-x".into() };
        let founder = NodeId::from_key([1; 32]);
        let certificate =
            GroupCertificate { founder, incarnation: 1, key: [2; 32], signature: vec![3; 64] };
        let payload = ObjectClaim { id: id.clone(), claim };
        let claims = vec![Signed { payload, certificate, signature: vec![4; 64] }];
        let page = LocationRecord { claims, record: None };
        let record = encode_checked(&page).unwrap();
        assert_eq!(decode_location_record(&id, &record), Ok(page));
        for at in 0..record.len() {
            let mut changed = record.to_vec();
            changed[at] ^= 0x10;
            assert!(decode_location_record(&id, &changed).is_err(), "{at}");
            assert!(decode_location_record(&id, &record[..at]).is_err(), "{at}");
        }
    }
}
