//! Validation and truncation of untrusted text for use in messages.

use std::borrow::Cow;

/// Returns whether `text` is a valid user-chosen name: 1 to 64 characters of `a-z A-Z 0-9 . _ -`.
pub fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Truncates `text` to `chars_max` characters, appending three dots if anything was cut.
pub fn truncate(text: &str, chars_max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(chars_max) {
        None => Cow::Borrowed(text),
        Some((at, _)) => Cow::Owned(format!("{}...", text.get(..at).unwrap_or_default())),
    }
}
