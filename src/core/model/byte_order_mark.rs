//! The byte order mark, with which some editors and shells begin a text file.

use encoding_rs::{Encoding, UTF_8};
use thiserror::Error;

/// The text starts with the mark of UTF-16.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("it is encoded as UTF-16; save it as UTF-8")]
pub struct Utf16Error;

/// Returns UTF-8 text without its mark, if it has one.
pub fn strip(bytes: &[u8]) -> Result<&[u8], Utf16Error> {
    match Encoding::for_bom(bytes) {
        Some((encoding, _)) if encoding != UTF_8 => Err(Utf16Error),
        mark => Ok(bytes.split_at(mark.map_or(0, |(_, len)| len)).1),
    }
}
