//! Foreign texts in messages.

use std::borrow::Cow;

/// Tells whether a text can be a name that people give: 1 to 64 of `a-z A-Z 0-9 . _ -`.
pub fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Cuts a text to what is worth showing: `chars_max` characters, and three dots where some are missing.
pub fn truncate(text: &str, chars_max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(chars_max) {
        None => Cow::Borrowed(text),
        Some((at, _)) => Cow::Owned(format!("{}...", text.get(..at).unwrap_or_default())),
    }
}
