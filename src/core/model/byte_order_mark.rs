//! The byte order mark, with which some editors and shells begin a text file.

use thiserror::Error;

/// The text starts with the mark of UTF-16.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("it is encoded as UTF-16; save it as UTF-8")]
pub struct Utf16Error;

/// Returns UTF-8 text without its mark, if it has one.
pub fn strip(bytes: &[u8]) -> Result<&[u8], Utf16Error> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => Ok(rest),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(Utf16Error),
        _ => Ok(bytes),
    }
}
