//! Read operations over any record table.

use std::iter::Peekable;

use bytes::Bytes;
use tracing::error;

use crate::{
    format,
    format::{
        KEY_LOOSE, TAG_METADATA, commit_record,
        commit_record::CommitField,
        decode_object, location_records,
        location_records::TAG_HOLDER,
        object_key, records,
        records::{
            RegisterRecord, TAG_EXPIRING, TAG_OUTBOX, TAG_REGISTER, damaged_head, register_key,
        },
        tier_tag,
    },
    index::{
        segment_index::{TAG_CALENDAR, TAG_SEGMENT},
        unindexed::Initials,
    },
    table::{RecordResult, RecordTable},
};
use nomad_core::{
    model::{
        object::{Object, ObjectId, Version},
        time::UnixSecs,
    },
    register::{Register, ShardState, Value, shard_of},
};
use nomad_ports::{
    holders::LocationUsage,
    object_store::{Expired, RegisterHead, StoreError, Tier},
};

/// A page of the outbox ends once it has this many bytes.
const OUTBOX_PAGE_BYTES: usize = 4 << 20;

/// A summary of the records that lets most reads and writes skip lookups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreMetadata {
    /// Whether there are registers.
    pub has_registers: bool,
    /// Whether there may be objects of the group tier without a register.
    pub is_loose: bool,
    /// Whether a register has ever had an inline object.
    pub has_inline: bool,
    /// Number and bytes of outbox entries.
    pub outbox_entries: u64,
    pub outbox_bytes: u64,
    /// Whether an outbox entry may have been salvaged from another group.
    pub has_salvaged: bool,
    /// The bytes of all records of objects, with their keys.
    pub live_bytes: u64,
    /// Totals of the location records.
    pub held: LocationUsage,
    /// Those of the unindexed prefixes, and of any that were removed since the store was opened.
    pub unindexed: Initials,
}

impl StoreMetadata {
    /// Loads the metadata. `is_loose` is taken from its marker, because verifying it needs a scan.
    pub fn load(table: &impl RecordTable) -> Result<Self, StoreError> {
        let first = table.range(vec![TAG_REGISTER], vec![TAG_REGISTER + 1]).next().transpose()?;
        let counted = commit_record::read(table, CommitField::LiveBytes)?
            .and_then(|record| record[..].try_into().ok());
        let mut metadata = Self {
            has_registers: first.is_some(),
            is_loose: table.get(KEY_LOOSE)?.is_some(),
            has_inline: has_inline(table)?,
            live_bytes: counted
                .map_or_else(|| live_bytes(table), |live| Ok(u64::from_be_bytes(live)))?,
            held: location_records::sum(table)?,
            unindexed: Initials::load(table),
            ..Self::default()
        };
        for entry in table.range(vec![TAG_OUTBOX], vec![TAG_OUTBOX + 1]) {
            let (key, record) = entry?;
            metadata.outbox_entries += 1;
            metadata.outbox_bytes += records::outbox_bytes(key.len() - 1, record.len());
            metadata.has_salvaged |= records::is_salvaged(&record);
        }
        Ok(metadata)
    }
}

/// Counts the live bytes by scanning, for a store that has no persisted count.
fn live_bytes(table: &impl RecordTable) -> Result<u64, StoreError> {
    let records = table.range(vec![TAG_METADATA + 1], vec![TAG_EXPIRING + 1]);
    let held = table.range(vec![TAG_HOLDER], vec![TAG_HOLDER + 1]);
    records
        .chain(held)
        .chain(table.range(vec![TAG_SEGMENT], vec![TAG_CALENDAR + 1]))
        .map(|entry| entry.map(|(key, record)| (key.len() + record.len()) as u64))
        .sum()
}

/// Returns whether the directory's format allows inline objects.
pub fn has_inline(table: &impl RecordTable) -> Result<bool, StoreError> {
    Ok(table.get(format::KEY_FORMAT)?.is_some_and(|found| found[..] == [format::FORMAT_INLINE]))
}

/// A register, and the lengths of its records.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredRegister {
    pub register: Register,
    /// `None` for an object without a register.
    pub record_len: Option<u32>,
    /// `None` unless the object has a record of its own.
    pub object_len: Option<u32>,
}

/// Reads an object, expired or not. No batch may commit meanwhile.
pub fn object(
    table: &impl RecordTable,
    tier: Tier,
    id: &ObjectId,
) -> Result<Option<Object>, StoreError> {
    let record = table.get(&object_key(tier, id.as_str()))?;
    let object = record.map(|record| decode_object(id, record)).transpose()?;
    // If it has ever had a position, the newest one may be only in its register.
    if tier == Tier::Overlay || object.as_ref().is_some_and(|object| object.position.is_none()) {
        return Ok(object);
    }
    Ok(match register(table, id, false)?.map(|register| register.value) {
        Some(Value::Live(object)) => Some(object),
        _ => object,
    })
}

/// Reads a register and its object. If a batch commits meanwhile, they may appear corrupt.
pub fn register(
    table: &impl RecordTable,
    id: &ObjectId,
    is_loose: bool,
) -> Result<Option<Register>, StoreError> {
    Ok(stored_register(table, id, is_loose)?.map(|stored| stored.register))
}

/// Like [`register`], with the lengths of the records.
pub fn stored_register(
    table: &impl RecordTable,
    id: &ObjectId,
    is_loose: bool,
) -> Result<Option<StoredRegister>, StoreError> {
    let bytes = table.get(&register_key(id))?;
    let record = bytes.as_ref().map(|bytes| RegisterRecord::decode(id, bytes)).transpose()?;
    let inline = bytes.as_ref().and_then(records::inline_object);
    let is_separate = inline.is_none() && record.as_ref().map_or(is_loose, RegisterRecord::is_live);
    let separate =
        if is_separate { table.get(&object_key(Tier::Group, id.as_str()))? } else { None };
    let [record_len, object_len] = [&bytes, &separate].map(|it| Some(it.as_ref()?.len() as u32));
    let object = inline.or(separate).map(|bytes| decode_object(id, bytes)).transpose()?;
    let Some(record) = record.or_else(|| object.as_ref().map(RegisterRecord::loose)) else {
        return Ok(None);
    };
    Ok(Some(StoredRegister { register: record.into_register(id, object)?, record_len, object_len }))
}

/// Returns the readable part of a corrupt register. Its ballots count only if it has accepted a
/// value.
pub fn damaged_register(table: &impl RecordTable, id: &ObjectId) -> Result<Register, StoreError> {
    let Some(record) = table.get(&register_key(id))? else {
        return Ok(RegisterRecord::loose_without_object());
    };
    let nothing = Register { value: Value::Damaged(Version::default()), ..Register::default() };
    Ok(RegisterRecord::decode(id, &record).map_or(nothing, RegisterRecord::without_object))
}

/// Lists a shard's registers. Objects without a register record count too, so both key ranges are
/// merged.
pub fn registers(
    table: &impl RecordTable,
    shard: u8,
    after: Option<&ObjectId>,
    limit: usize,
    is_loose: bool,
) -> Result<Vec<RegisterHead>, StoreError> {
    let (mut start, end) = records::register_keys(shard);
    let mut objects_start = vec![tier_tag(Tier::Group)];
    if let Some(after) = after {
        start = key_after([&start[..], after.as_str().as_bytes()].concat());
        objects_start = key_after(object_key(Tier::Group, after.as_str()));
    }
    let mut registers = table.range(start, end).peekable();
    let objects = is_loose.then(|| table.range(objects_start, vec![tier_tag(Tier::Group) + 1]));
    let mut loose = objects.into_iter().flatten().filter(|entry| in_shard(entry, shard)).peekable();
    let mut heads = Vec::new();
    while heads.len() < limit {
        let Some((id, record, is_register)) = next_entry(&mut registers, &mut loose)? else {
            break;
        };
        heads.push(if is_register { register_head(id, &record) } else { loose_head(id, record) });
    }
    Ok(heads)
}

/// Takes the next register of `registers`, or the next object of `loose` (objects without a register), whichever comes first.
fn next_entry(
    registers: &mut Peekable<impl Iterator<Item = RecordResult>>,
    loose: &mut Peekable<impl Iterator<Item = RecordResult>>,
) -> Result<Option<(ObjectId, Bytes, bool)>, StoreError> {
    loop {
        let register_id = peek_id(registers, 2)?;
        let loose_id = peek_id(loose, 1)?;
        let is_register = match (&register_id, &loose_id) {
            (None, None) => return Ok(None),
            (Some(register_id), Some(loose_id)) if register_id == loose_id => {
                loose.next();
                continue;
            }
            (Some(register_id), Some(loose_id)) => register_id < loose_id,
            (register_id, None) => register_id.is_some(),
            (None, _) => false,
        };
        let entry = if is_register { registers.next() } else { loose.next() };
        let (Some(entry), Some(id)) = (entry, if is_register { register_id } else { loose_id })
        else {
            return Ok(None);
        };
        return Ok(Some((id, entry?.1, is_register)));
    }
}

fn peek_id(
    entries: &mut Peekable<impl Iterator<Item = RecordResult>>,
    skip: usize,
) -> Result<Option<ObjectId>, StoreError> {
    match entries.peek() {
        None => Ok(None),
        Some(Ok((key, _))) => parse_id(key, skip).map(Some),
        Some(Err(error)) => Err(error.clone()),
    }
}

pub fn register_head(id: ObjectId, record: &[u8]) -> RegisterHead {
    match RegisterRecord::decode(&id, record) {
        Ok(record) => record.head(id),
        Err(_) => damaged_head(id),
    }
}

fn loose_head(id: ObjectId, record: Bytes) -> RegisterHead {
    match decode_object(&id, record) {
        Ok(object) => RegisterRecord::loose(&object).head(id),
        Err(_) => damaged_head(id),
    }
}

/// Whether an object's record belongs to the shard. Unreadable records pass, so that their error is
/// reported.
fn in_shard(entry: &RecordResult, shard: u8) -> bool {
    entry.as_ref().map_or(true, |(key, _)| {
        ObjectId::read(key.get(1..).unwrap_or_default()).map_or(true, |id| shard_of(&id) == shard)
    })
}

pub fn shard_state(table: &impl RecordTable, shard: u8) -> Result<Option<ShardState>, StoreError> {
    let record = table.get(&records::shard_key(shard))?;
    record.map(|record| records::decode_shard(shard, &record)).transpose()
}

pub fn expired(
    table: &impl RecordTable,
    now: UnixSecs,
    after: Option<&Expired>,
    limit: usize,
) -> Result<Vec<Expired>, StoreError> {
    let start = after.map_or(vec![TAG_EXPIRING], |after| {
        key_after(records::expiring_key(after.expires_at, &after.id))
    });
    let mut end = vec![TAG_EXPIRING];
    end.extend_from_slice(&now.0.saturating_add(1).to_be_bytes());
    let mut found = Vec::new();
    for entry in table.range(start, end) {
        if found.len() == limit {
            break;
        }
        let (key, version) = entry?;
        let parsed = records::parse_expiring_key(&key).zip(format::decode_version(&version));
        match parsed {
            Some(((expires_at, id), version)) => found.push(Expired { id, version, expires_at }),
            None => error!(?key, "an expiry index entry is corrupt"),
        }
    }
    Ok(found)
}

pub fn outbox_entry(table: &impl RecordTable, id: &ObjectId) -> Result<Option<Value>, StoreError> {
    let record = table.get(&records::outbox_key(id))?;
    record.map(|record| records::decode_outbox(id, &record)).transpose()
}

pub fn outbox_salvaged(
    table: &impl RecordTable,
    id: &ObjectId,
) -> Result<records::SalvagedParts, StoreError> {
    let record = table.get(&records::outbox_key(id))?;
    let parts = record.map(|record| records::decode_salvaged(id, &record)).transpose()?;
    Ok(parts.unwrap_or_default())
}

pub fn outbox(
    table: &impl RecordTable,
    after: Option<&ObjectId>,
    limit: usize,
) -> Result<Vec<(ObjectId, Value)>, StoreError> {
    let start = after.map_or(vec![TAG_OUTBOX], |after| key_after(records::outbox_key(after)));
    let (mut found, mut bytes) = (Vec::new(), 0);
    for entry in table.range(start, vec![TAG_OUTBOX + 1]) {
        if found.len() == limit || bytes >= OUTBOX_PAGE_BYTES {
            break;
        }
        let (key, record) = entry?;
        let id = parse_id(&key, 1)?;
        match records::decode_outbox(&id, &record) {
            Ok(value) => {
                bytes += record.len();
                found.push((id, value));
            }
            Err(error) => error!(%error, "a fast write cannot be replicated"),
        }
    }
    Ok(found)
}

/// The smallest key after `key`.
pub fn key_after(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

pub fn parse_id(key: &[u8], skip: usize) -> Result<ObjectId, StoreError> {
    ObjectId::read(key.get(skip..).unwrap_or_default())
        .map_err(|error| StoreError::Engine(error.to_string()))
}
