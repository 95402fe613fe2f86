//! Resume tokens: a watch's cursors in the feeds of its groups.

use std::{fmt, str::FromStr};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::WatchError;
use crate::model::{time::UnixSecs, truncate::truncate};

const FORMAT: u8 = 1;
/// Maximum number of cursors. A watch with more feeds resumes with a gap.
pub(super) const CURSORS_MAX: usize = 512;
const TEXT_BYTES_MAX: usize = 8 << 10;

/// The point from which any node can continue a watch. Its text form is safe in URLs and headers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeToken {
    /// Identifies the watch's selector and filters.
    pub(super) fingerprint: u64,
    /// `None` if the watch can only continue with a gap.
    pub(super) point: Option<ResumePoint>,
}

/// A time at which the client had every change before these cursors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ResumePoint {
    /// A hash of the groups, their epochs and members, and the incarnations of their feeds.
    pub feeds: u64,
    /// One per feed, ordered by group and node.
    pub seqs: Vec<u64>,
    /// The earliest expiry among the client's objects. An expiry is not in any feed at once.
    pub expires_at: Option<UnixSecs>,
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    (xxh3_64(bytes) as u32).to_be_bytes()
}

impl fmt::Display for ResumeToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = postcard::to_vec(&(FORMAT, self)).map_err(|_| fmt::Error)?;
        bytes.extend(checksum(&bytes));
        f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for ResumeToken {
    type Err = WatchError;

    fn from_str(text: &str) -> Result<Self, WatchError> {
        let read = || {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let (body, sum) = bytes.split_last_chunk()?;
            let rest = body.strip_prefix(&[FORMAT]).filter(|_| *sum == checksum(body))?;
            postcard::from_bytes(rest).ok()
        };
        (text.len() <= TEXT_BYTES_MAX).then(read).flatten().ok_or_else(|| WatchError::Invalid {
            field: "token",
            reason: format!(
                "is {:?}, which is not the token of a bookmark; copy all of it, or omit it to start \
                 with a snapshot",
                truncate(text, 80)
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn token_round_trips_and_detects_damage(
            fingerprint: u64,
            seqs in prop::collection::vec(any::<u64>(), 0..=CURSORS_MAX),
            cut: prop::sample::Index,
        ) {
            let point = ResumePoint { feeds: !fingerprint, seqs, expires_at: Some(UnixSecs(7)) };
            let token = ResumeToken { fingerprint, point: Some(point) };
            let text = token.to_string();
            prop_assert_eq!(text.parse(), Ok(token));
            let error = text[..cut.index(text.len())].parse::<ResumeToken>().unwrap_err();
            prop_assert!(error.to_string().starts_with("token is "));
        }
    }
}
