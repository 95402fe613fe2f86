//! Strict hex parsing for ids and versions. Common parsers also accept upper case, signs or `0x`.

/// Parses exactly `count` lower-case hex digits. `count` is at most 32.
pub(crate) fn parse(text: &str, count: usize) -> Option<u128> {
    let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    let is_whole = text.len() == count && text.bytes().all(is_digit);
    is_whole.then(|| u128::from_str_radix(text, 16).ok()).flatten()
}
