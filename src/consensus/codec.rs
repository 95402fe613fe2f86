//! Bytes with a version byte in front: of records on disk, and of messages between nodes.

use serde::{Serialize, de::DeserializeOwned};

/// The format on disk that this program writes and reads.
pub const DISK: u8 = 1;
/// The version of the messages between nodes.
pub const WIRE: u8 = 4;

/// Writes a value behind a version byte.
///
/// # Errors
/// When the value cannot be written, which is a defect of its type.
pub fn encode(version: u8, value: &impl Serialize) -> Result<Vec<u8>, String> {
    postcard::to_extend(value, vec![version]).map_err(|error| error.to_string())
}

/// Reads a value that takes up all of `bytes` behind the version byte.
///
/// # Errors
/// Says what does not fit.
pub fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<T, String> {
    match bytes.split_first() {
        Some((&found, rest)) if found == version => match postcard::take_from_bytes(rest) {
            Ok((value, [])) => Ok(value),
            Ok((_, left)) => Err(format!("{} bytes too many", left.len())),
            Err(error) => Err(error.to_string()),
        },
        Some((found, _)) => Err(format!("version {found}, where {version} is read")),
        None => Err("no bytes at all".into()),
    }
}

/// Reads a value from disk. In one that an earlier version has written, a table that stands last lacks its last fields: that it ends, its
/// world, that it is published, which it was not, and the silent members, of whom there were none.
///
/// # Errors
/// Says what does not fit.
pub fn decode_persisted<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let lacking = |count| decode(DISK, &[bytes, &vec![0; count]].concat());
    decode(DISK, bytes).or_else(|why| {
        let mut known = (1..=4).map(lacking);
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
        assert_eq!(
            decode_persisted(&persisted_bytes[..2]),
            Ok(persisted),
            "without its last field"
        );
        let bytes = encode(DISK, &(7u64, 0u8, false)).unwrap();
        assert_eq!(decode_persisted(&bytes[..2]), Ok((7u64, 0u8, false)), "without two");
        let bytes = encode(DISK, &(7u64, 0u8, false, None::<u8>)).unwrap();
        assert_eq!(
            decode_persisted(&bytes[..2]),
            Ok((7u64, 0u8, false, None::<u8>)),
            "without three"
        );
        let error = decode::<(u64, String)>(2, &bytes).unwrap_err();
        assert_eq!(error, "version 1, where 2 is read");
    }
}
