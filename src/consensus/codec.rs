//! Versioned postcard encoding of disk records and peer messages: one version byte, then the value.

use serde::{Serialize, de::DeserializeOwned};

pub use nomad_core::model::wire::ENCODING as WIRE;

/// On-disk format version.
pub const DISK: u8 = 1;

/// Encodes `value` after a version byte. Fails only if the type cannot be serialized, which is a
/// bug.
pub fn encode(version: u8, value: &impl Serialize) -> Result<Vec<u8>, String> {
    postcard::to_vec(&(version, value)).map_err(|error| error.to_string())
}

/// Decodes a value. Rejects another version and trailing bytes.
pub fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<T, String> {
    match bytes.split_first() {
        Some((&found, rest)) if found == version => match postcard::take_from_bytes(rest) {
            Ok((value, [])) => Ok(value),
            Ok((_, left)) => Err(format!("{} trailing bytes", left.len())),
            Err(error) => Err(error.to_string()),
        },
        Some((found, _)) => Err(format!("unsupported version {found}, expected {version}")),
        None => Err("empty input".into()),
    }
}

/// Decodes a value from disk, accepting older table layouts.
///
/// A table at the end of a record may lack up to five trailing fields (`unreachable`,
/// `is_published`, `plane_size`, `draining_into`, `world`). They are padded with zero bytes, which
/// decode as empty, `false` and `None`.
pub fn decode_persisted<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let lacking = |count| decode(DISK, &[bytes, &vec![0; count]].concat());
    decode(DISK, bytes).or_else(|why| {
        let mut known = (1..=5).map(lacking);
        known.find(Result::is_ok).unwrap_or(Err(why))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_round_trips_and_malformed_bytes_are_rejected() {
        let value = (7u64, "seven".to_owned());
        let bytes = encode(DISK, &value).unwrap();
        assert_eq!(decode::<(u64, String)>(DISK, &bytes), Ok(value));
        for len in 0..bytes.len() {
            decode::<(u64, String)>(DISK, &bytes[..len]).unwrap_err();
        }
        decode::<(u64, String)>(DISK, &[&bytes[..], &[0]].concat()).unwrap_err();
        let persisted = (7u64, std::collections::BTreeSet::<u64>::new());
        let persisted_bytes = encode(DISK, &persisted).unwrap();
        assert_eq!(decode_persisted(&persisted_bytes), Ok(persisted.clone()));
        assert_eq!(decode_persisted(&persisted_bytes[..2]), Ok(persisted), "one field missing");
        let bytes = encode(DISK, &(7u64, 0u8, false)).unwrap();
        assert_eq!(decode_persisted(&bytes[..2]), Ok((7u64, 0u8, false)), "two missing");
        let bytes = encode(DISK, &(7u64, 0u8, false, None::<u8>)).unwrap();
        assert_eq!(
            decode_persisted(&bytes[..2]),
            Ok((7u64, 0u8, false, None::<u8>)),
            "three missing"
        );
        let error = decode::<(u64, String)>(2, &bytes).unwrap_err();
        assert_eq!(error, "unsupported version 1, expected 2");
    }
}
