//! Record formats of replication: registers, shard states and outbox entries.
//!
//! ```text
//! register      02 kind promised accepted [version] [expires_at checksum] [lineage [vector]] check
//!                  kind: 0 absent, 1 object, 2 tombstone, 3 unrecoverable, 4 damaged
//!               03 the same, with the object's position after the checksum
//!               01 the same, without checksum and check (older directories)
//!               04 object_length(2 bytes) register(02 or 03) object
//! shard state   01 postcard
//! outbox entry  01 kind [vector] (the object's record | version)
//! ```
//!
//! A ballot is epoch, counter, node; all numbers are big-endian. The lineage and the version vector
//! are postcard. 128 is added to the kind if there is a lineage, and 64 if it has a version vector,
//! an ownership or an intent (see [`Lineage`]). A small object is inline, without its position, so that
//! a write is one record. A larger one is a separate record, so that a promise or a move does not rewrite it.
//! The register stores the object's version and checksum (0 if
//! none), which reveals a mismatch when one of the two is corrupt. The check is the XXH3 of all
//! preceding bytes.
//!
//! Ownerships need no format of their own: only registers of a federated group have them, and a
//! build without them cannot read such a group's shard states. That build refuses the directory,
//! while the directory of a standalone group works with both.

use bytes::Bytes;
use fjall::Slice;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    decode_version, encode_object, encode_version, migration, put_position, take_position,
};
use crate::format;
use nomad_core::{
    home::{HomeEpoch, OwnershipPhase},
    model::{
        checksum::Checksum,
        object::{Object, ObjectId, Version},
        position::ObjectPosition,
        time::{Expiry, UnixSecs},
    },
    register::{
        Ballot, CarriedState, GroupVersionVector, Lineage, Register, ShardState, Tombstone, Value,
        shard_of,
    },
    spatial::PlacedObject,
};
use nomad_ports::object_store::{RegisterHead, StoreError};

pub const TAG_REGISTER: u8 = 5;
const TAG_SHARD: u8 = 6;
pub const TAG_OUTBOX: u8 = 7;
pub const TAG_EXPIRING: u8 = 8;

/// Format byte of all records except current registers.
const RECORD_FORMAT: u8 = 1;
const REGISTER_FORMAT: u8 = 2;
/// Register of an object with a position.
const REGISTER_FORMAT_POSITIONED: u8 = 3;
/// Register that is followed by its object.
const REGISTER_FORMAT_INLINE: u8 = 4;
/// Maximum size of the value of an inline object.
pub const INLINE_BYTES_MAX: usize = 256;
const CHECK_BYTES: usize = 8;
const KIND_ABSENT: u8 = 0;
const KIND_LIVE: u8 = 1;
const KIND_TOMBSTONE: u8 = 2;
const KIND_UNRECOVERABLE: u8 = 3;
const KIND_DAMAGED: u8 = 4;
/// Kind flag: the register has a lineage record.
const HAS_HISTORY: u8 = 0x80;
/// Kind flag: the register or outbox entry has cross-group data.
const HAS_VERSION_VECTOR: u8 = 0x40;
/// Kind flag: the outbox entry has a carried state after its version vector.
const HAS_CARRIED_STATE: u8 = 0x20;
const VERSION_BYTES: usize = 16;
/// The ballot at which an object stored without a register counts as accepted.
const LOOSE: Ballot = Ballot { epoch: 0, counter: 1, node: 0 };

/// A register without its object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterRecord {
    pub promised: Ballot,
    pub accepted: Ballot,
    pub value: RecordedValue,
    pub lineage: Lineage,
}

/// A register's value, without the object's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordedValue {
    Absent,
    Live {
        version: Version,
        expires_at: Option<UnixSecs>,
        checksum: Option<Checksum>,
        /// The newest position: a move rewrites only this record.
        position: Option<Box<ObjectPosition>>,
    },
    Tombstone {
        version: Version,
    },
    Unrecoverable {
        version: Version,
    },
    Damaged {
        version: Version,
    },
}

impl RecordedValue {
    fn of(object: &Object) -> Self {
        let Object { version, expires_at, checksum, .. } = *object;
        let position = object.position.clone();
        Self::Live { version, expires_at: expires_at.map(Expiry::whole), checksum, position }
    }

    fn version(&self) -> Option<Version> {
        match self {
            Self::Absent => None,
            Self::Live { version, .. }
            | Self::Tombstone { version }
            | Self::Unrecoverable { version }
            | Self::Damaged { version } => Some(*version),
        }
    }

    fn positioned(&self, id: &ObjectId) -> Option<PlacedObject> {
        let Self::Live { version, expires_at, position: Some(position), .. } = self else {
            return None;
        };
        let spot = position.spot.as_ref()?;
        Some(PlacedObject {
            id: id.clone(),
            at: spot.at,
            z: spot.z,
            moved: position.version,
            version: *version,
            expires_at: *expires_at,
        })
    }
}

impl RegisterRecord {
    pub fn of(register: &Register) -> Self {
        let value = match &register.value {
            Value::Absent => RecordedValue::Absent,
            Value::Live(object) => RecordedValue::of(object),
            Value::Tombstone(Tombstone { version }) => {
                RecordedValue::Tombstone { version: *version }
            }
            Value::Unrecoverable(version) => RecordedValue::Unrecoverable { version: *version },
            Value::Damaged(version) => RecordedValue::Damaged { version: *version },
        };
        Self {
            promised: register.promised,
            accepted: register.accepted,
            value,
            lineage: register.lineage.clone(),
        }
    }

    /// The implied record of an object stored without a register.
    pub fn loose(object: &Object) -> Self {
        let value = RecordedValue::of(object);
        Self { promised: LOOSE, accepted: LOOSE, value, lineage: Lineage::default() }
    }

    /// The implied register of a corrupt object stored without one.
    pub fn loose_without_object() -> Register {
        let value = Value::Damaged(Version::default());
        Register { promised: LOOSE, accepted: LOOSE, value, lineage: Lineage::default() }
    }

    pub fn is_live(&self) -> bool {
        matches!(self.value, RecordedValue::Live { .. })
    }

    pub fn version(&self) -> Option<Version> {
        self.value.version()
    }

    /// Returns the position of the object, if it has ever had one.
    pub fn position(&self) -> Option<&ObjectPosition> {
        match &self.value {
            RecordedValue::Live { position, .. } => position.as_deref(),
            _ => None,
        }
    }

    /// Returns the object's spatial index entry, if it has a position.
    pub fn positioned(&self, id: &ObjectId) -> Option<PlacedObject> {
        self.value.positioned(id)
    }

    /// Returns the version of the last move.
    pub fn position_version(&self) -> Option<Version> {
        self.position().map(|position| position.version)
    }

    pub fn head(&self, id: ObjectId) -> RegisterHead {
        let (expires_at, checksum) = match self.value {
            RecordedValue::Live { expires_at, checksum, .. } => (expires_at, checksum),
            _ => (None, None),
        };
        let is_damaged = matches!(
            self.value,
            RecordedValue::Unrecoverable { .. } | RecordedValue::Damaged { .. }
        );
        let home_epoch = match self.lineage.ownership() {
            None => Some(HomeEpoch::FIRST),
            Some(ownership) => (ownership.phase == OwnershipPhase::Open).then_some(ownership.epoch),
        };
        RegisterHead {
            id,
            promised: self.promised,
            accepted: self.accepted,
            version: self.version(),
            position_version: self.position_version(),
            position: self.position().and_then(|position| Some(position.spot.as_ref()?.at)),
            is_pinned: self.lineage.ownership().is_some_and(|ownership| ownership.is_pinned),
            is_live: self.is_live(),
            expires_at,
            checksum,
            is_damaged,
            forgotten_from: match self.lineage.ownership() {
                None => Some(HomeEpoch::NONE),
                Some(ownership) => ownership.gc_floor(),
            },
            copy_epoch: home_epoch.filter(|_| self.is_live() && self.lineage.tracking().is_empty()),
            has_tracking: !self.lineage.tracking().is_empty(),
            last_recorded_at: match self.value {
                RecordedValue::Tombstone { version } => self.lineage.last_recorded_at(version),
                _ => None,
            },
        }
    }

    /// Appends the register with the object that `put_object` appends. An error indicates a bug in its types.
    pub fn encode_inline(
        &self,
        out: &mut Vec<u8>,
        put_object: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), StoreError> {
        out.extend_from_slice(&[REGISTER_FORMAT_INLINE, 0, 0]);
        let register_at = out.len();
        self.encode(out)?;
        let object_at = out.len();
        put_object(out);
        let object_len = u16::try_from(out.len() - object_at)
            .map_err(|_| StoreError::Engine("an inline object is too large".into()))?;
        if let Some(head) = out.split_at_mut(register_at).0.last_chunk_mut() {
            *head = object_len.to_be_bytes();
        }
        Ok(())
    }

    /// Appends the register without its object. An error indicates a bug in its types.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), StoreError> {
        let start = out.len();
        let kind = match self.value {
            RecordedValue::Absent => KIND_ABSENT,
            RecordedValue::Live { .. } => KIND_LIVE,
            RecordedValue::Tombstone { .. } => KIND_TOMBSTONE,
            RecordedValue::Unrecoverable { .. } => KIND_UNRECOVERABLE,
            RecordedValue::Damaged { .. } => KIND_DAMAGED,
        };
        let is_of_one_group = !self.lineage.is_extended();
        let is_empty = is_of_one_group && self.lineage.is_empty();
        let flags = match (is_empty, is_of_one_group) {
            (true, _) => 0,
            (false, true) => HAS_HISTORY,
            (false, false) => HAS_HISTORY | HAS_VERSION_VECTOR,
        };
        let format =
            if self.position().is_some() { REGISTER_FORMAT_POSITIONED } else { REGISTER_FORMAT };
        out.extend_from_slice(&[format, kind | flags]);
        for Ballot { epoch, counter, node } in [self.promised, self.accepted] {
            out.extend_from_slice([epoch, counter, node].map(u64::to_be_bytes).as_flattened());
        }
        match &self.value {
            RecordedValue::Absent => {}
            RecordedValue::Live { version, expires_at, checksum, position } => {
                out.extend_from_slice(&encode_version(*version));
                out.extend_from_slice(&expires_at.unwrap_or_default().0.to_be_bytes());
                out.extend_from_slice(&checksum.map_or(0, Checksum::number).to_be_bytes());
                if let Some(position) = position {
                    put_position(out, position);
                }
            }
            RecordedValue::Tombstone { version }
            | RecordedValue::Unrecoverable { version }
            | RecordedValue::Damaged { version } => {
                out.extend_from_slice(&encode_version(*version));
            }
        }
        if !is_empty {
            postcard::to_extend(&self.lineage, &mut *out).map_err(|error| {
                StoreError::Engine(format!("cannot encode a register's lineage: {error}"))
            })?;
        }
        if is_of_one_group && !is_empty {
            // Omit the final byte, which marks the absence of cross-group data, so that
            // single-group registers keep the older layout.
            out.pop();
        }
        let check = xxh3_64(out.get(start..).unwrap_or_default());
        out.extend_from_slice(&check.to_be_bytes());
        Ok(())
    }

    #[cfg(test)]
    pub fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out).unwrap();
        out
    }

    /// Decodes a register and verifies its check.
    pub fn decode(id: &ObjectId, record: &[u8]) -> Result<Self, StoreError> {
        let (kind, rest, parts) = open_register(id, record)?;
        Self::parse(kind, rest, parts)
            .ok_or_else(|| damaged(id, &format!("{} bytes for kind {kind}", record.len())))
    }

    /// Decodes only the position, skipping the slower lineage record. `None` if there is none or the
    /// record is corrupt.
    pub fn read_position(id: &ObjectId, record: &[u8]) -> Option<PlacedObject> {
        let (kind, mut rest, parts) = open_register(id, record).ok()?;
        take_ballot(&mut rest).and_then(|_| take_ballot(&mut rest))?;
        take_value(kind, &mut rest, parts)?.positioned(id)
    }

    fn parse(kind: u8, rest: &[u8], parts: RecordParts) -> Option<Self> {
        let mut rest = rest;
        let promised = take_ballot(&mut rest)?;
        let accepted = take_ballot(&mut rest)?;
        let value = take_value(kind, &mut rest, parts)?;
        let lineage = match (kind & HAS_HISTORY, kind & HAS_VERSION_VECTOR) {
            (0, 0) => rest.is_empty().then(Lineage::default)?,
            (0, _) => return None,
            // Restore the byte that `encode` omitted.
            (_, 0) => read_history(&[rest, &[0]].concat())?,
            _ => read_history(rest)?,
        };
        Some(Self { promised, accepted, value, lineage })
    }

    /// Combines the record with its object.
    ///
    /// # Errors
    /// If the object is missing, or its version or checksum does not match.
    pub fn into_register(
        self,
        id: &ObjectId,
        object: Option<Object>,
    ) -> Result<Register, StoreError> {
        let Self { promised, accepted, value: held, lineage } = self;
        let value = match (held, object) {
            (RecordedValue::Absent, _) => Value::Absent,
            (RecordedValue::Tombstone { version }, _) => Value::Tombstone(Tombstone { version }),
            (RecordedValue::Unrecoverable { version }, _) => Value::Unrecoverable(version),
            (RecordedValue::Damaged { version }, _) => Value::Damaged(version),
            (RecordedValue::Live { version, checksum, position, .. }, Some(object))
                if (object.version, object.checksum) == (version, checksum) =>
            {
                Value::Live(Object { position, ..object })
            }
            (RecordedValue::Live { version, .. }, object) => {
                let found = match object {
                    None => "there is none".to_owned(),
                    Some(object) if object.version == version => "its checksum differs".to_owned(),
                    Some(object) => format!("it is {}", object.version),
                };
                let reason = format!("its register holds version {version} of it, and {found}");
                return Err(damaged(id, &reason));
            }
        };
        Ok(Register { promised, accepted, value, lineage })
    }

    /// Converts the record to a register whose object is corrupt.
    pub fn without_object(self) -> Register {
        let Self { promised, accepted, lineage, .. } = self;
        let value = Value::Damaged(self.value.version().unwrap_or_default());
        Register { promised, accepted, value, lineage }
    }
}

/// Splits a record into its register and its inline object; `None` if it has none.
fn split_inline(record: &[u8]) -> Option<(&[u8], &[u8])> {
    let [REGISTER_FORMAT_INLINE, high, low, rest @ ..] = record else { return None };
    Some(rest.split_at(rest.len().checked_sub(u16::from_be_bytes([*high, *low]).into())?))
}

/// Returns the object's record within a register's, if it is inline.
pub fn inline_object(record: &Bytes) -> Option<Bytes> {
    split_inline(record).map(|(_, object)| record.slice(record.len() - object.len()..))
}

/// Returns whether a register's record has a position, without verifying it.
pub fn has_position(record: &[u8]) -> bool {
    let register = split_inline(record).map_or(record, |(register, _)| register);
    register.first() == Some(&REGISTER_FORMAT_POSITIONED)
}

/// The optional fields that a record's format has.
#[derive(Debug, Clone, Copy)]
struct RecordParts {
    has_sums: bool,
    has_position: bool,
}

/// Verifies a register record, and returns its kind, the bytes after the header, and its optional
/// fields.
fn open_register<'a>(
    id: &ObjectId,
    record: &'a [u8],
) -> Result<(u8, &'a [u8], RecordParts), StoreError> {
    // Format 01 has no checksums and no position.
    let unchecked = || {
        let (kind, rest) = split_kind(id, record)?;
        Ok((kind, rest, RecordParts { has_sums: false, has_position: false }))
    };
    let register = split_inline(record).map_or(record, |(register, _)| register);
    let Some((body, check)) = register.split_last_chunk::<CHECK_BYTES>() else {
        return unchecked();
    };
    let &[format @ (REGISTER_FORMAT | REGISTER_FORMAT_POSITIONED), kind, ref rest @ ..] = body
    else {
        return unchecked();
    };
    if xxh3_64(body) != u64::from_be_bytes(*check) {
        return Err(damaged(id, "its register fails its checksum"));
    }
    let has_position = format == REGISTER_FORMAT_POSITIONED;
    Ok((kind, rest, RecordParts { has_sums: true, has_position }))
}

/// Decodes a register's value and advances `rest`.
fn take_value(kind: u8, rest: &mut &[u8], parts: RecordParts) -> Option<RecordedValue> {
    Some(match kind & !(HAS_HISTORY | HAS_VERSION_VECTOR) {
        KIND_ABSENT => RecordedValue::Absent,
        KIND_LIVE => {
            let version = take_version(rest)?;
            let at = UnixSecs(take_number(rest)?);
            let checksum = if parts.has_sums { take_number(rest)? } else { 0 };
            let checksum = Checksum::from_number(checksum);
            let expires_at = (at.0 != 0).then_some(at);
            let mut position = None;
            if parts.has_position {
                let (held, behind) = take_position(rest)?;
                (position, *rest) = (Some(held), behind);
            }
            RecordedValue::Live { version, expires_at, checksum, position }
        }
        KIND_TOMBSTONE => RecordedValue::Tombstone { version: take_version(rest)? },
        KIND_UNRECOVERABLE => RecordedValue::Unrecoverable { version: take_version(rest)? },
        KIND_DAMAGED => RecordedValue::Damaged { version: take_version(rest)? },
        _ => return None,
    })
}

/// Returns the head of a register that cannot be read.
pub fn damaged_head(id: ObjectId) -> RegisterHead {
    RegisterHead {
        id,
        promised: Ballot::NONE,
        accepted: Ballot::NONE,
        version: None,
        position_version: None,
        position: None,
        is_pinned: false,
        is_live: false,
        expires_at: None,
        checksum: None,
        is_damaged: true,
        forgotten_from: None,
        copy_epoch: None,
        has_tracking: false,
        last_recorded_at: None,
    }
}

pub fn register_key(id: &ObjectId) -> Slice {
    Slice::new(&[&[TAG_REGISTER, shard_of(id)], id.as_str().as_bytes()].concat())
}

/// The half-open key range of a shard's registers.
pub fn register_keys(shard: u8) -> (Vec<u8>, Vec<u8>) {
    let end = shard.checked_add(1).map_or(vec![TAG_REGISTER + 1], |next| vec![TAG_REGISTER, next]);
    (vec![TAG_REGISTER, shard], end)
}

pub fn shard_key(shard: u8) -> Vec<u8> {
    vec![TAG_SHARD, shard]
}

pub fn outbox_key(id: &ObjectId) -> Vec<u8> {
    [&[TAG_OUTBOX][..], id.as_str().as_bytes()].concat()
}

/// Key in the expiry index of objects with a register.
pub fn expiring_key(at: UnixSecs, id: &ObjectId) -> Vec<u8> {
    [&[TAG_EXPIRING][..], &at.0.to_be_bytes(), id.as_str().as_bytes()].concat()
}

/// Parses such a key into time and object id.
pub fn parse_expiring_key(key: &[u8]) -> Option<(UnixSecs, ObjectId)> {
    let (at, id) = key.get(1..)?.split_first_chunk::<8>()?;
    Some((UnixSecs(u64::from_be_bytes(*at)), ObjectId::read(id).ok()?))
}

/// Encodes a shard's state. An error indicates a bug in its types.
pub fn encode_shard(state: &ShardState) -> Result<Vec<u8>, StoreError> {
    postcard::to_vec(&(RECORD_FORMAT, state))
        .map_err(|error| StoreError::Engine(format!("cannot encode a shard's state: {error}")))
}

pub fn decode_shard(shard: u8, record: &[u8]) -> Result<ShardState, StoreError> {
    let failed = |reason: String| {
        StoreError::Engine(format!("the state of shard {shard} is corrupt: {reason}"))
    };
    match record.split_first() {
        Some((&RECORD_FORMAT, rest)) => decode_exactly(rest)
            .or_else(|why| migration::shard_state(rest).ok_or(why))
            .map_err(failed),
        Some((other, _)) => Err(failed(format!("unknown record format {other}"))),
        None => Err(failed("empty record".into())),
    }
}

pub fn decode_exactly<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, left)) => Err(format!("{} bytes too many", left.len())),
        Err(error) => Err(error.to_string()),
    }
}

/// What an outbox entry has from former groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SalvagedParts {
    pub version_vector: GroupVersionVector,
    pub carried: Option<CarriedState>,
}

/// Encodes an outbox entry; `None` unless the value is an object or a tombstone. An error indicates
/// a bug in its types.
pub fn encode_outbox(
    value: &Value,
    SalvagedParts { version_vector, carried }: &SalvagedParts,
) -> Result<Option<Vec<u8>>, StoreError> {
    let (kind, rest) = match value {
        Value::Absent | Value::Unrecoverable(_) | Value::Damaged(_) => return Ok(None),
        Value::Live(object) => (KIND_LIVE, encode_object(object)),
        Value::Tombstone(Tombstone { version }) => {
            (KIND_TOMBSTONE, encode_version(*version).to_vec())
        }
    };
    let start = |flags: u8| [RECORD_FORMAT, kind | flags];
    let head = match carried {
        None if version_vector.is_empty() => Ok(start(0).to_vec()),
        None => postcard::to_vec(&(start(HAS_VERSION_VECTOR), version_vector)),
        Some(carried) => postcard::to_vec(&(
            start(HAS_VERSION_VECTOR | HAS_CARRIED_STATE),
            version_vector,
            carried,
        )),
    };
    let head = head.map_err(|error| {
        StoreError::Engine(format!("cannot encode a salvaged outbox entry: {error}"))
    })?;
    Ok(Some([head, rest].concat()))
}

/// Splits an outbox entry into kind, salvaged parts and remaining bytes.
fn parse_outbox<'a>(
    id: &ObjectId,
    record: &'a [u8],
) -> Result<(u8, SalvagedParts, &'a [u8]), StoreError> {
    let (kind, mut rest) = split_kind(id, record)?;
    let malformed = |error: postcard::DeserializerError<_, _>| damaged(id, &error.to_string());
    let mut parts = SalvagedParts::default();
    if kind & HAS_VERSION_VECTOR != 0 {
        (parts.version_vector, rest) = postcard::take_from_bytes(rest).map_err(malformed)?;
    }
    if kind & HAS_CARRIED_STATE != 0 {
        let (carried, after) = postcard::take_from_bytes(rest).map_err(malformed)?;
        (parts.carried, rest) = (Some(carried), after);
    }
    Ok((kind & !(HAS_VERSION_VECTOR | HAS_CARRIED_STATE), parts, rest))
}

/// Whether an outbox entry has a version vector from former groups.
pub fn is_salvaged(record: &[u8]) -> bool {
    matches!(record, [_, kind, ..] if kind & HAS_VERSION_VECTOR != 0)
}

/// Decodes what an outbox entry has from former groups.
pub fn decode_salvaged(id: &ObjectId, record: &[u8]) -> Result<SalvagedParts, StoreError> {
    parse_outbox(id, record).map(|(_, parts, _)| parts)
}

/// Decodes an outbox entry. An object's bytes share the memory of `record`.
pub fn decode_outbox(id: &ObjectId, record: &Bytes) -> Result<Value, StoreError> {
    let (kind, _, mut rest) = parse_outbox(id, record)?;
    let value = match kind {
        KIND_LIVE => {
            let object = record.slice(record.len() - rest.len()..);
            Some(Value::Live(format::decode_object(id, object)?))
        }
        KIND_TOMBSTONE => {
            let version = take_version(&mut rest).filter(|_| rest.is_empty());
            version.map(|version| Value::Tombstone(Tombstone { version }))
        }
        _ => None,
    };
    value.ok_or_else(|| damaged(id, &format!("{} bytes for kind {kind}", record.len())))
}

/// The size of an outbox entry in the accounting.
pub fn outbox_bytes(id_len: usize, record_len: usize) -> u64 {
    (id_len + record_len) as u64
}

fn split_kind<'a>(id: &ObjectId, record: &'a [u8]) -> Result<(u8, &'a [u8]), StoreError> {
    match record {
        [RECORD_FORMAT, kind, rest @ ..] => Ok((*kind, rest)),
        [] | [RECORD_FORMAT] => Err(damaged(id, "shorter than its header")),
        [other, ..] => Err(damaged(id, &format!("unknown record format {other}"))),
    }
}

fn damaged(id: &ObjectId, reason: &str) -> StoreError {
    StoreError::Damaged { id: id.to_string(), reason: reason.into() }
}

fn read_history(bytes: &[u8]) -> Option<Lineage> {
    let (lineage, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(lineage)
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk::<8>()?;
    *bytes = rest;
    Some(u64::from_be_bytes(*number))
}

fn take_ballot(bytes: &mut &[u8]) -> Option<Ballot> {
    let mut next = || take_number(bytes);
    Some(Ballot { epoch: next()?, counter: next()?, node: next()? })
}

fn take_version(bytes: &mut &[u8]) -> Option<Version> {
    let (version, rest) = bytes.split_at_checked(VERSION_BYTES)?;
    *bytes = rest;
    decode_version(version)
}

#[cfg(test)]
mod tests {
    use nomad_core::home::Ownership;
    use proptest::prelude::*;

    use super::*;

    fn ballot((epoch, counter, node): (u64, u64, u64)) -> Ballot {
        Ballot { epoch, counter, node }
    }

    proptest! {
        #[test]
        fn register_round_trips(
            promised: (u64, u64, u64), accepted: (u64, u64, u64), version: (u64, u64), kind in 0..5,
            at: u64, sum: u64, last in proptest::option::of((2u64.., any::<u64>(), any::<u64>())),
            top in proptest::option::of(1u64..),
        ) {
            let (id, version) = (ObjectId::parse("x").unwrap(), Version { time: version.0, node: version.1 });
            let value = match kind {
                0 => RecordedValue::Absent,
                1 => {
                    let checksum = Checksum::from_number(sum);
                    let position = (at % 2 == 0).then(|| Box::new(ObjectPosition::new(&id, None, version)));
                    RecordedValue::Live { version, expires_at: (at != 0).then_some(UnixSecs(at)), checksum, position }
                }
                2 => RecordedValue::Tombstone { version },
                3 => RecordedValue::Unrecoverable { version },
                _ => RecordedValue::Damaged { version },
            };
            let mut lineage = last.map(|last| Lineage::begin(1, ballot(last))).unwrap_or_default();
            let top = top.map(|time| HomeEpoch(Version { time, node: 9 }));
            lineage.record_change(&Value::Absent, top.map(|top| Ownership { top, ..Ownership::default() }));
            let (promised, accepted) = (ballot(promised), ballot(accepted));
            let record = RegisterRecord { promised, accepted, value, lineage };
            let bytes = record.encoded();
            prop_assert_eq!(RegisterRecord::decode(&id, &bytes), Ok(record));
            for at in 0..bytes.len() {
                prop_assert!(RegisterRecord::decode(&id, &bytes[..at]).is_err());
                let mut changed = bytes.clone();
                changed[at] ^= 0x10;
                prop_assert!(RegisterRecord::decode(&id, &changed).is_err());
            }
            prop_assert!(RegisterRecord::decode(&id, &[&bytes[..], &[0]].concat()).is_err());
        }

        #[test]
        fn decode_never_panics(record: Vec<u8>) {
            let (id, record) = (ObjectId::parse("x").unwrap(), Bytes::from(record));
            let _ = RegisterRecord::decode(&id, &record);
            let _ = decode_outbox(&id, &record);
            let _ = decode_shard(1, &record);
            let _ = parse_expiring_key(&record);
        }

        #[test]
        fn expiring_keys_sort_by_time_and_round_trip(a: u64, b: u64, id in "[a-z]{1,8}") {
            let id = ObjectId::parse(&id).unwrap();
            let key = |at| expiring_key(UnixSecs(at), &id);
            prop_assert_eq!(a.cmp(&b), key(a).cmp(&key(b)));
            prop_assert_eq!(parse_expiring_key(&key(a)), Some((UnixSecs(a), id.clone())));
        }
    }

    /// The layout is frozen: vectors may be added, but never changed. The checks were computed with
    /// Python's xxhash.
    #[test]
    fn register_layout_matches_golden_bytes() {
        let id = ObjectId::parse("a").unwrap();
        let version = Version { time: 7, node: 8 };
        let live = |checksum| RecordedValue::Live {
            version,
            expires_at: Some(UnixSecs(9)),
            checksum: Checksum::from_number(checksum),
            position: None,
        };
        let lineage = Lineage::begin(3, ballot((3, 200, 5)));
        let numbers = |numbers: &[u64]| -> Vec<u8> {
            numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
        };
        for (value, lineage, kind, rest, check) in [
            (live(10), Lineage::default(), 1, numbers(&[7, 8, 9, 10]), 0x0b98_0863_d4c3_9cf5),
            (
                RecordedValue::Tombstone { version },
                Lineage::default(),
                2,
                numbers(&[7, 8]),
                0x8397_e033_16b1_a82c,
            ),
            (RecordedValue::Absent, Lineage::default(), 0, Vec::new(), 0xd408_cf22_51d4_8bcb),
            (RecordedValue::Absent, lineage, 0x80, vec![3, 200, 1, 5, 0, 0], 0xbc88_26d3_b0fc_d3e5),
        ] {
            let (promised, accepted) = (ballot((1, 2, 3)), ballot((4, 5, 6)));
            let mut record = RegisterRecord { promised, accepted, value, lineage };
            let start = [&[2, kind][..], &numbers(&[1, 2, 3, 4, 5, 6]), &rest].concat();
            let expected = [&start[..], &u64::to_be_bytes(check)].concat();
            assert_eq!(record.encoded(), expected);
            // Format 01, without checksums.
            let mut old = start;
            old[0] = 1;
            if record.is_live() {
                old.truncate(old.len() - 8);
                record.value = live(0);
            }
            assert_eq!(RegisterRecord::decode(&id, &old), Ok(record));
        }
        assert_eq!(register_key(&id), [5, shard_of(&id), b'a']);
        assert_eq!(outbox_key(&id), b"\x07a");
        assert_eq!(expiring_key(UnixSecs(258), &id), b"\x08\0\0\0\0\0\0\x01\x02a");
        let (gone, none) = (Value::Tombstone(Tombstone { version }), SalvagedParts::default());
        let entry = encode_outbox(&gone, &none).unwrap().unwrap();
        assert_eq!(entry, [&[1, 2][..], &numbers(&[7, 8])].concat());
        assert_eq!(encode_outbox(&Value::Absent, &none), Ok(None));
        let mut version_vector = none.version_vector;
        version_vector.observe("g", Version { time: 5, node: 6 });
        let parts = SalvagedParts { version_vector: version_vector.clone(), carried: None };
        let entry = encode_outbox(&gone, &parts).unwrap().unwrap();
        assert_eq!(
            (entry[..3].to_vec(), &entry[entry.len() - 16..]),
            (vec![1, 0x42, 1], &numbers(&[7, 8])[..])
        );
        assert_eq!(decode_salvaged(&id, &entry), Ok(parts));
        assert_eq!(decode_outbox(&id, &entry.into()), Ok(gone));
        let (promised, accepted) = (ballot((1, 2, 3)), ballot((4, 5, 6)));
        let (value, mut lineage) = (RecordedValue::Absent, Lineage::default());
        lineage.merge_version_vector(&version_vector);
        let record = RegisterRecord { promised, accepted, value, lineage };
        let bytes = record.encoded();
        assert_eq!((bytes[1], RegisterRecord::decode(&id, &bytes)), (0xc0, Ok(record)));
    }
}
