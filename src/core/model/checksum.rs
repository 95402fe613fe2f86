//! End-to-end object checksum. The node that accepts a write computes it, and it accompanies the
//! object over every link and onto every disk.
//!
//! It detects accidental corruption only: an attacker can recompute it.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::object::Object;

/// Chained 64-bit XXH3 over the value, id, content type and numeric fields, each seeded with the
/// previous hash. The position is excluded: it has its own checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Checksum(NonZeroU64);

impl Checksum {
    /// Computes an object's checksum.
    pub fn of(object: &Object) -> Self {
        let Object { id, value, creation_time, expires_at, last_modified, version, .. } = object;
        let content_type = object.content_type.as_deref().unwrap_or_default();
        let expiry = expires_at.unwrap_or_default();
        let numbers = [version.time, version.node, creation_time.0, expiry.secs, last_modified.0];
        let mut bytes = [0; 48];
        for (chunk, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
            *chunk = number.to_le_bytes();
        }
        bytes[40..].copy_from_slice(&expiry.tail().to_le_bytes());
        // The parts that an expiry lacks are omitted, to stay compatible with stored checksums.
        let numbers = match (expiry.ms, expiry.hold) {
            (0, None) => &bytes[..40],
            (_, None) => &bytes[..42],
            (_, Some(_)) => &bytes[..],
        };
        Self::over(&[value, id.as_str().as_bytes(), content_type.as_bytes(), numbers])
    }

    /// Hashes `parts` in order, each seeded with the hash of the previous ones.
    pub(super) fn over(parts: &[&[u8]]) -> Self {
        let sum = parts.iter().fold(0, |sum, part| xxh3_64_with_seed(part, sum));
        Self(NonZeroU64::new(sum).unwrap_or(NonZeroU64::MIN))
    }

    /// Decodes a checksum; 0 encodes its absence.
    pub fn from_number(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }

    /// Encodes the checksum as a nonzero number.
    pub fn number(self) -> u64 {
        self.0.get()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::model::{
        object::{ObjectId, Version},
        time::{Expiry, UnixSecs},
    };

    fn object() -> Object {
        Object {
            id: ObjectId::parse("städte/Zürich:1 2").unwrap(),
            value: Bytes::from_static(b"a sword"),
            creation_time: UnixSecs(1),
            expires_at: Some(UnixSecs(2).into()),
            last_modified: UnixSecs(3),
            version: Version { time: 4, node: 5 },
            content_type: Some("text/plain".into()),
            checksum: None,
            position: None,
        }
    }

    /// Checksums are stored and exchanged between builds, so the function must not change. The
    /// expected value comes from Python's xxhash.
    #[test]
    fn checksum_matches_golden_value() {
        assert_eq!(Checksum::of(&object()).number(), 0x88dd_7107_9c41_79cc);
    }

    #[test]
    fn checksum_detects_change_in_any_field() {
        let whole = object().with_checksum();
        assert!(whole.is_intact() && object().is_intact());
        let changes: [fn(&mut Object); 10] = [
            |object| object.id = ObjectId::parse("städte/Zürich:1 3").unwrap(),
            |object| object.value = Bytes::from_static(b"a swore"),
            |object| object.value = Bytes::new(),
            |object| object.creation_time.0 += 1,
            |object| object.expires_at = None,
            |object| object.expires_at = Some(Expiry::with_tail(2, 1)),
            |object| object.expires_at = Some(Expiry::with_tail(2, 1 << 16)),
            |object| object.last_modified.0 += 1,
            |object| object.version.node += 1,
            |object| object.content_type = None,
        ];
        for (at, change) in changes.into_iter().enumerate() {
            let mut changed = whole.clone();
            change(&mut changed);
            assert!(!changed.is_intact(), "{at}");
        }
    }
}
