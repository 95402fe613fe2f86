//! The on-disk format: keys with a tag byte per kind of record, values with a format version byte.
//!
//! ```text
//! 01 name                    -> store metadata: "format", "loose", "held", "published", "commit"
//!                               (see `commit_record`), "unindexed" (see `unindexed`), "segments" and "calendars" (see `segment_index`)
//! 02 id | 03 id              -> an object of the group tier | of the overlay tier
//! 04 expires_at(be) tier id  -> empty: expiry index of objects without a register
//! 05 shard id                -> a register, and a small object   } see `records`
//! 06 shard                   -> a shard's state                  }
//! 07 id                      -> an outbox entry                  }
//! 08 expires_at(be) id       -> a version: expiry index of objects with a register
//! 09 node                    -> another node's boot record (see `boots`)
//! 0a id                      -> a location record (see `location_records`)
//! 0b id                      -> a lock number: index of the registers with an intent
//! 0c id                      -> a home epoch: index of the sealed registers
//! 0d name                    -> a rule, a fence, the end of a salvage or the filtered prefixes (see `local_records`)
//! 0e id                      -> the last refresh of a published copy (see `location_records`)
//! 0f hour(be) id             -> where a segment has samples (see `segment_index`)
//! 10 hour(be) id             -> the hours from then on in which a subject has segments (see `segment_index`)
//! ```
//!
//! `migration` lists the older formats.
//!
//! Indexes and registers store the expiry rounded up to a whole second.

pub(crate) mod boots;
pub(crate) mod commit_record;
pub(crate) mod local_records;
pub(crate) mod location_records;
pub(crate) mod migration;
pub(crate) mod records;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use nomad_core::model::{
    checksum::Checksum,
    object::{Object, ObjectId, Version},
    position::ObjectPosition,
    time::{Expiry, UnixMs, UnixSecs},
};
use nomad_ports::object_store::{StoreError, Tier};

/// The format of a directory without inline objects, of one with them, and the oldest that is read.
pub const FORMAT: u8 = 6;
pub const FORMAT_INLINE: u8 = 7;
pub const FORMAT_MIN: u8 = 1;
/// Object record formats: with a checksum, and without (directory format 2 and older).
const OBJECT_FORMAT: u8 = 2;
const OBJECT_FORMAT_BARE: u8 = 1;
/// With a checksum and the milliseconds of a sub-second expiry.
const OBJECT_FORMAT_MS: u8 = 3;
/// The same, with a position after the content type. The register may have a newer position.
const OBJECT_FORMAT_POSITIONED: u8 = 4;
/// The last two, with the number of a hold before the milliseconds.
const OBJECT_FORMAT_HELD: u8 = 5;
const OBJECT_FORMAT_HELD_POSITIONED: u8 = 6;

pub const KEY_FORMAT: &[u8] = b"\x01format";
/// The greatest version known, and the latest time seen.
pub const KEY_CLOCK: &[u8] = b"\x01clock";
/// Present while the group tier may have objects without a register.
pub const KEY_LOOSE: &[u8] = b"\x01loose";
/// Total bytes of all records except store metadata.
pub const KEY_LIVE: &[u8] = b"\x01live";
/// Has no record. Removing it is a write that changes nothing.
pub const KEY_NOTHING: &[u8] = b"\x01nothing";
/// Has a record only while a compaction fills the journal.
pub const KEY_FILLER: &[u8] = b"\x01filler";
pub const TAG_METADATA: u8 = 1;
pub const TAG_EXPIRY: u8 = 4;

const HEADER_BYTES: usize = 1 + 5 * 8 + 2;
const CHECKSUM_BYTES: usize = 8;
const MS_BYTES: usize = 2;
const HOLD_BYTES: usize = 4;

pub fn tier_tag(tier: Tier) -> u8 {
    match tier {
        Tier::Group => 2,
        Tier::Overlay => 3,
    }
}

pub fn object_key(tier: Tier, id: &str) -> Vec<u8> {
    [&[tier_tag(tier)][..], id.as_bytes()].concat()
}

pub fn expiry_key(at: UnixSecs, tier: Tier, id: &str) -> Vec<u8> {
    [&[TAG_EXPIRY][..], &at.0.to_be_bytes(), &[tier_tag(tier)], id.as_bytes()].concat()
}

/// Parses an expiry key into time, tier and object id.
pub fn parse_expiry_key(key: &[u8]) -> Option<(UnixSecs, Tier, ObjectId)> {
    let (&tag, rest) = key.split_first()?;
    let (at, rest) = rest.split_first_chunk::<8>()?;
    let (&tier, id) = rest.split_first()?;
    let tier = match tier {
        2 => Tier::Group,
        3 => Tier::Overlay,
        _ => return None,
    };
    if tag != TAG_EXPIRY {
        return None;
    }
    Some((UnixSecs(u64::from_be_bytes(*at)), tier, ObjectId::read(id).ok()?))
}

pub fn encode_version(version: Version) -> [u8; 16] {
    (u128::from(version.time) << 64 | u128::from(version.node)).to_be_bytes()
}

pub fn decode_version(bytes: &[u8]) -> Option<Version> {
    let number = u128::from_be_bytes(bytes.try_into().ok()?);
    Some(Version { time: (number >> 64) as u64, node: number as u64 })
}

/// Encodes the greatest version known and the latest time seen.
pub fn encode_clock(version: Version, latest: UnixMs) -> [u8; 24] {
    let mut clock = [0; 24];
    clock[..16].copy_from_slice(&encode_version(version));
    clock[16..].copy_from_slice(&latest.0.to_be_bytes());
    clock
}

pub fn decode_clock(bytes: &[u8]) -> Option<(Version, UnixMs)> {
    let (version, latest) = bytes.split_first_chunk::<16>()?;
    let version = decode_version(version)?;
    let latest = match latest {
        [] => migration::latest_time(version),
        latest => UnixMs(u64::from_be_bytes(latest.try_into().ok()?)),
    };
    Some((version, latest))
}

pub fn encode_object(object: &Object) -> Vec<u8> {
    let mut out = Vec::new();
    put_object(&mut out, object, object.position.as_deref());
    out
}

/// Appends an object's record, with `position` in place of its own.
pub fn put_object(out: &mut Vec<u8>, object: &Object, position: Option<&ObjectPosition>) {
    let content_type = object.content_type.as_deref().unwrap_or_default().as_bytes();
    // invariant: the APIs reject content types over 255 bytes; a longer one would be truncated, not
    // misread.
    let content_type = content_type.get(..usize::from(u16::MAX)).unwrap_or(content_type);
    let header_bytes = HEADER_BYTES + CHECKSUM_BYTES + HOLD_BYTES + MS_BYTES;
    out.reserve(header_bytes + content_type.len() + object.value.len());
    let expiry = object.expires_at.unwrap_or_default();
    let format = match object.checksum {
        _ if expiry.hold.is_some() && position.is_some() => OBJECT_FORMAT_HELD_POSITIONED,
        _ if expiry.hold.is_some() => OBJECT_FORMAT_HELD,
        _ if position.is_some() => OBJECT_FORMAT_POSITIONED,
        _ if expiry.ms > 0 => OBJECT_FORMAT_MS,
        Some(_) => OBJECT_FORMAT,
        None => OBJECT_FORMAT_BARE,
    };
    out.push(format);
    out.extend_from_slice(&encode_version(object.version));
    for secs in [object.creation_time.0, expiry.secs, object.last_modified.0] {
        out.extend_from_slice(&secs.to_be_bytes());
    }
    out.extend_from_slice(&(content_type.len() as u16).to_be_bytes());
    if format != OBJECT_FORMAT_BARE {
        let checksum = object.checksum.map_or(0, Checksum::number);
        out.extend_from_slice(&checksum.to_be_bytes());
    }
    if let Some(hold) = expiry.hold {
        out.extend_from_slice(&hold.0.get().to_be_bytes());
    }
    if format >= OBJECT_FORMAT_MS {
        out.extend_from_slice(&expiry.ms.to_be_bytes());
    }
    out.extend_from_slice(content_type);
    if let Some(position) = position {
        put_position(out, position);
    }
    out.extend_from_slice(&object.value);
}

/// Appends an encoded position.
pub fn put_position(out: &mut Vec<u8>, position: &ObjectPosition) {
    // invariant: postcard can encode every position. A missing one would fail to decode.
    let _ = postcard::to_extend(position, out);
}

/// Decodes a position and returns the remaining bytes.
pub fn take_position(bytes: &[u8]) -> Option<(Box<ObjectPosition>, &[u8])> {
    postcard::take_from_bytes(bytes).ok()
}

/// Decodes an object and verifies its checksum. The value shares the memory of `record`.
pub fn decode_object(id: &ObjectId, record: Bytes) -> Result<Object, StoreError> {
    let object = decode_unchecked(id, record)?;
    if object.is_intact() {
        return Ok(object);
    }
    let reason = format!("version {} is corrupt: its checksum differs", object.version);
    Err(StoreError::Damaged { id: id.to_string(), reason })
}

/// Decodes an object without verifying its checksum.
pub fn decode_unchecked(id: &ObjectId, record: Bytes) -> Result<Object, StoreError> {
    let damaged = |reason: &str| StoreError::Damaged { id: id.to_string(), reason: reason.into() };
    let (checksum_bytes, tail_bytes) = match record.first() {
        Some(&OBJECT_FORMAT) => (CHECKSUM_BYTES, 0),
        Some(&OBJECT_FORMAT_BARE) => (0, 0),
        Some(&(OBJECT_FORMAT_MS | OBJECT_FORMAT_POSITIONED)) => (CHECKSUM_BYTES, MS_BYTES),
        Some(&(OBJECT_FORMAT_HELD | OBJECT_FORMAT_HELD_POSITIONED)) => {
            (CHECKSUM_BYTES, HOLD_BYTES + MS_BYTES)
        }
        Some(other) => return Err(damaged(&format!("unknown record format {other}"))),
        None => return Err(damaged("empty record")),
    };
    let header: &[u8; HEADER_BYTES] =
        record.first_chunk().ok_or_else(|| damaged("shorter than its header"))?;
    let mut numbers = header
        .get(1..HEADER_BYTES - 2)
        .unwrap_or_default()
        .as_chunks::<8>()
        .0
        .iter()
        .map(|chunk| u64::from_be_bytes(*chunk));
    let mut next = || numbers.next().unwrap_or_default();
    let version = Version { time: next(), node: next() };
    let (creation_time, expires_secs, last_modified) = (UnixSecs(next()), next(), UnixSecs(next()));
    let type_len =
        header.last_chunk::<2>().map_or(0, |&bytes| usize::from(u16::from_be_bytes(bytes)));
    let tail_at = HEADER_BYTES + checksum_bytes;
    let type_at = tail_at + tail_bytes;
    let rest_at = type_at + type_len;
    let content_type =
        record.get(type_at..rest_at).ok_or_else(|| damaged("shorter than its content type"))?;
    let number = |at: Range<usize>| {
        let bytes = record.get(at).unwrap_or_default();
        bytes.iter().fold(0u64, |sum, &byte| sum << 8 | u64::from(byte))
    };
    let checksum = number(HEADER_BYTES..tail_at);
    let expiry = Expiry::with_tail(expires_secs, number(tail_at..type_at));
    let content_type =
        std::str::from_utf8(content_type).map_err(|_| damaged("content type is not UTF-8"))?;
    let content_type: Option<Arc<str>> =
        (!content_type.is_empty()).then(|| Arc::from(content_type));
    let (position, value_at) = match record.first() {
        Some(&(OBJECT_FORMAT_POSITIONED | OBJECT_FORMAT_HELD_POSITIONED)) => {
            let (position, value) = take_position(record.get(rest_at..).unwrap_or_default())
                .ok_or_else(|| damaged("its position is corrupt"))?;
            (Some(position), record.len() - value.len())
        }
        _ => (None, rest_at),
    };
    Ok(Object {
        id: id.clone(),
        value: record.slice(value_at..),
        creation_time,
        expires_at: (expiry != Expiry::default()).then_some(expiry),
        last_modified,
        version,
        content_type,
        checksum: Checksum::from_number(checksum),
        position,
    })
}

#[cfg(test)]
mod tests {
    use nomad_core::{model::position::Spot, world::Position};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn object_round_trips(
            id in "[a-z/ü]{1,20}", value: Vec<u8>, times: (u64, u64, u64), ms in 0..3u64, hold in 0..2u64, version: (u64, u64),
            content_type in proptest::option::of("[a-z]{1,10}/[a-z]{1,10}"), x in proptest::option::of(0.0..9.0),
        ) {
            let object = Object {
                id: ObjectId::parse(&id).unwrap(),
                value: value.into(),
                creation_time: UnixSecs(times.0),
                expires_at: (times.1 != 0).then_some(Expiry::with_tail(times.1, hold << 40 | ms)),
                last_modified: UnixSecs(times.2),
                version: Version { time: version.0, node: version.1 },
                content_type: content_type.map(Arc::from),
                checksum: None,
                position: x.map(|x| {
                    let (id, version) = (ObjectId::parse(&id).unwrap(), Version { time: 7, node: 8 });
                    Box::new(ObjectPosition::new(&id, Some(Spot::of(Position { x, y: 2.0 })), version))
                }),
            };
            let record = Bytes::from(encode_object(&object));
            prop_assert_eq!(decode_object(&object.id, record), Ok(object.clone()));
            let object = object.with_checksum();
            let record = encode_object(&object);
            prop_assert_eq!(decode_object(&object.id, record.clone().into()), Ok(object.clone()));
            // Corruption of any byte is detected.
            for at in 0..record.len() {
                let mut changed = record.clone();
                changed[at] ^= 0x10;
                prop_assert!(decode_object(&object.id, changed.into()).is_err(), "{}", at);
            }
        }

        #[test]
        fn decode_never_panics(record: Vec<u8>) {
            let id = ObjectId::parse("x").unwrap();
            let _ = decode_object(&id, record.into());
        }

        #[test]
        fn expiry_keys_sort_by_time_and_round_trip(a: u64, b: u64, id in "[a-z]{1,8}") {
            let id = ObjectId::parse(&id).unwrap();
            let key = |at| expiry_key(UnixSecs(at), Tier::Overlay, id.as_str());
            prop_assert_eq!(a.cmp(&b), key(a).cmp(&key(b)));
            prop_assert_eq!(parse_expiry_key(&key(a)), Some((UnixSecs(a), Tier::Overlay, id)));
        }
    }

    #[test]
    fn clock_round_trips_including_format_1() {
        let version = Version { time: 7 << 16, node: 5 };
        assert_eq!(decode_clock(&encode_clock(version, UnixMs(9))), Some((version, UnixMs(9))));
        assert_eq!(decode_clock(&encode_version(version)), Some((version, UnixMs(7))));
        for len in (0..24).filter(|&len| len != 16) {
            assert_eq!(decode_clock(&encode_clock(version, UnixMs(9))[..len]), None, "{len}");
        }
    }

    /// The layout is frozen: vectors may be added, but never changed.
    #[test]
    fn object_layout_matches_golden_bytes() {
        let mut object = Object {
            id: ObjectId::parse("a").unwrap(),
            value: Bytes::from_static(b"v"),
            creation_time: UnixSecs(1),
            expires_at: Some(UnixSecs(2).into()),
            last_modified: UnixSecs(3),
            version: Version { time: 4, node: 5 },
            content_type: Some("t/p".into()),
            checksum: None,
            position: None,
        };
        let expected =
            b"\x01\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\
            \0\0\0\0\0\0\0\x03\0\x03t/pv";
        assert_eq!(encode_object(&object), expected);
        object.checksum = Checksum::from_number(0x0102_0304_0506_0708);
        let expected =
            b"\x02\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\
            \0\0\0\0\0\0\0\x03\0\x03\x01\x02\x03\x04\x05\x06\x07\x08t/pv";
        assert_eq!(encode_object(&object), expected);
        object.expires_at = Some(Expiry::with_tail(2, 259));
        let expected =
            b"\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\
            \0\0\0\0\0\0\0\x03\0\x03\x01\x02\x03\x04\x05\x06\x07\x08\x01\x03t/pv";
        assert_eq!(encode_object(&object), expected);
        object.expires_at = Some(Expiry::with_tail(2, 0x0a0b_0c0d_0103));
        let expected =
            b"\x05\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\
            \0\0\0\0\0\0\0\x03\0\x03\x01\x02\x03\x04\x05\x06\x07\x08\x0a\x0b\x0c\x0d\x01\x03t/pv";
        assert_eq!(encode_object(&object), expected);
        assert_eq!(expiry_key(UnixSecs(258), Tier::Group, "a"), b"\x04\0\0\0\0\0\0\x01\x02\x02a");
    }
}
