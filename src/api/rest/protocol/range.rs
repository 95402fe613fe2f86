//! Parser for an HTTP `Range` header with a single byte range (RFC 9110, section 14).

use std::ops::Range;

/// A `Range` header resolved against the length of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResolvedRange {
    /// Ignore the header and send the whole body: it is malformed, uses another unit, or has
    /// several ranges.
    Whole,
    /// Never empty.
    Partial(Range<usize>),
    /// No byte of the body is in the range.
    Unsatisfiable,
}

/// Resolves the header against a body of `len_bytes`.
pub fn resolve(header: &str, len_bytes: usize) -> ResolvedRange {
    let Some((first, last)) = header
        .trim()
        .strip_prefix("bytes=")
        .filter(|spec| !spec.contains(','))
        .and_then(|spec| spec.trim().split_once('-'))
    else {
        return ResolvedRange::Whole;
    };
    let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    if !digits(first) || !digits(last) || (first.is_empty() && last.is_empty()) {
        return ResolvedRange::Whole;
    }
    // A number that overflows is past the end of any body.
    let number = |text: &str| text.parse::<usize>().unwrap_or(usize::MAX);
    let range = if first.is_empty() {
        if len_bytes == 0 && number(last) > 0 {
            // A suffix longer than the body selects all of it, even if it is empty.
            return ResolvedRange::Whole;
        }
        len_bytes.saturating_sub(number(last))..len_bytes
    } else if last.is_empty() {
        number(first)..len_bytes
    } else if number(first) > number(last) {
        return ResolvedRange::Whole;
    } else {
        number(first)..number(last).saturating_add(1).min(len_bytes)
    };
    if range.start < range.end {
        ResolvedRange::Partial(range)
    } else {
        ResolvedRange::Unsatisfiable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_resolve_per_rfc_9110() {
        let table = [
            ("bytes=0-0", ResolvedRange::Partial(0..1)),
            ("bytes=2-4", ResolvedRange::Partial(2..5)),
            ("bytes=7-", ResolvedRange::Partial(7..10)),
            ("bytes=-3", ResolvedRange::Partial(7..10)),
            ("bytes=-99", ResolvedRange::Partial(0..10)),
            ("bytes=5-99999999999999999999999", ResolvedRange::Partial(5..10)),
            ("bytes=10-", ResolvedRange::Unsatisfiable),
            ("bytes=-0", ResolvedRange::Unsatisfiable),
            ("bytes=4-2", ResolvedRange::Whole),
            ("bytes=0-1,3-4", ResolvedRange::Whole),
            ("bytes=-", ResolvedRange::Whole),
            ("bytes=a-b", ResolvedRange::Whole),
            ("lines=1-2", ResolvedRange::Whole),
        ];
        for (header, expected) in table {
            assert_eq!(resolve(header, 10), expected, "{header}");
        }
        assert_eq!(resolve("bytes=0-", 0), ResolvedRange::Unsatisfiable);
        assert_eq!(resolve("bytes=-0", 0), ResolvedRange::Unsatisfiable);
        assert_eq!(resolve("bytes=-5", 0), ResolvedRange::Whole);
    }
}
