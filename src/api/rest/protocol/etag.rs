//! Entity tags (quoted versions) and the preconditions built from them (RFC 9110, section 13.1).

use std::fmt::Write as _;

use http::{HeaderMap, HeaderName, header};

use crate::{
    error::{ApiError, ErrorCode},
    rest::parsing::json::shorten,
};
use nomad_core::model::object::Version;

pub fn from_version(version: Version) -> String {
    let mut tag = String::with_capacity(35);
    // Writing into a string does not fail.
    let _ = write!(tag, "\"{version}\"");
    tag
}

/// The value of `If-Match` or `If-None-Match`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tags {
    /// `*`: any version.
    Any,
    /// Never empty.
    List(Vec<Tag>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tag {
    /// Whether the tag has the `W/` prefix.
    pub weak: bool,
    /// The text between the quotes.
    pub opaque: String,
}

impl Tags {
    /// Parses a precondition header, `*` or a list of quoted tags. Repeated headers form one list.
    pub fn read(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Self>, ApiError> {
        let field = if *name == header::IF_MATCH { "If-Match" } else { "If-None-Match" };
        let refuse = |value: &str| {
            let value = shorten(value);
            let detail = format!(
                "{field} is {value:?}, but must be * or versions in double quotes, as an ETag gives them"
            );
            ApiError::invalid(field, detail)
        };
        let mut tags = Vec::new();
        let mut values = headers.get_all(name).iter().peekable();
        if values.peek().is_none() {
            return Ok(None);
        }
        for value in values {
            let text = value.to_str().map_err(|_| refuse(&format!("{value:?}")))?.trim();
            if text == "*" {
                return Ok(Some(Self::Any));
            }
            tags.extend(parse_list(text).ok_or_else(|| refuse(text))?);
        }
        if tags.is_empty() { Err(refuse("")) } else { Ok(Some(Self::List(tags))) }
    }

    /// Returns whether a tag matches `version`. Weak tags count for `If-None-Match`, not for
    /// `If-Match`.
    pub fn matches(&self, version: Version, weak_counts: bool) -> bool {
        let version = version.to_string();
        match self {
            Self::Any => true,
            Self::List(tags) => {
                tags.iter().any(|tag| (weak_counts || !tag.weak) && tag.opaque == version)
            }
        }
    }

    /// Returns the versions that a write may replace; `None` means any. Weak tags and tags that are
    /// not canonical versions match nothing.
    pub fn versions(&self) -> Option<Vec<Version>> {
        let Self::List(tags) = self else { return None };
        let strong = tags.iter().filter(|tag| !tag.weak);
        let version = |tag: &Tag| {
            let version: Version = tag.opaque.parse().ok()?;
            (version.to_string() == tag.opaque).then_some(version)
        };
        Some(strong.filter_map(version).collect())
    }
}

/// Returns a header's values, truncated for an error message.
pub fn header_text(headers: &HeaderMap, name: &HeaderName) -> String {
    let values =
        headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    shorten(&values.collect::<Vec<_>>().join(", ")).into_owned()
}

/// Returns the error for an `If-Match` that contains no valid version.
pub fn no_match_error(headers: &HeaderMap) -> ApiError {
    let text = header_text(headers, &header::IF_MATCH);
    let detail = format!(
        "If-Match is {text}, which no object can have; send the ETag of a response unchanged"
    );
    ApiError::new(ErrorCode::FailedPrecondition, detail)
}

/// Parses `"a", W/"b"`. A tag may contain a comma, so splitting is not enough.
fn parse_list(text: &str) -> Option<Vec<Tag>> {
    let mut tags = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (weak, quoted) = match rest.strip_prefix("W/") {
            Some(quoted) => (true, quoted),
            None => (false, rest),
        };
        let (opaque, behind) = quoted.strip_prefix('"')?.split_once('"')?;
        tags.push(Tag { weak, opaque: opaque.to_owned() });
        let behind = behind.trim_start();
        rest = match behind.strip_prefix(',') {
            Some(more) => more.trim_start(),
            None if behind.is_empty() => behind,
            None => return None,
        };
    }
    Some(tags)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const V1: Version = Version { time: 1, node: 2 };
    const V1_TAG: &str = "\"0000000000000001-0000000000000002\"";

    fn read(values: &[&str]) -> Result<Option<Tags>, ApiError> {
        let pairs = values.iter().map(|v| (header::IF_MATCH, HeaderValue::from_str(v).unwrap()));
        Tags::read(&HeaderMap::from_iter(pairs), &header::IF_MATCH)
    }

    #[test]
    fn condition_parses_star_or_quoted_tag_list() {
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&["*"]), Ok(Some(Tags::Any)));
        let weak = format!("W/{V1_TAG}");
        let table = [
            (V1_TAG.to_owned(), true, true),
            (format!("\"other, one\", {V1_TAG}"), true, true),
            (format!("{V1_TAG} ,"), true, true),
            (weak, true, false),
            ("\"other\"".to_owned(), false, false),
        ];
        for (text, by_weak, by_strong) in table {
            let tags = read(&[&text]).unwrap().unwrap();
            assert_eq!(
                (tags.matches(V1, true), tags.matches(V1, false)),
                (by_weak, by_strong),
                "{text}"
            );
        }
        for broken in ["", "abc", "\"open", "\"a\" \"b\"", "w/\"a\"", "\"a\", *"] {
            let error = read(&[broken]).unwrap_err();
            assert_eq!(error.field, Some("If-Match"), "{broken}");
        }
    }

    #[test]
    fn only_strong_version_tags_match_a_write() {
        assert_eq!(from_version(V1), V1_TAG);
        let gzip = V1_TAG.replace("2\"", "2-gzip\"");
        let table = [
            ("*".to_owned(), None),
            (V1_TAG.to_owned(), Some(vec![V1])),
            (format!("\"abc\", {V1_TAG}"), Some(vec![V1])),
            ("\"0\"".to_owned(), Some(vec![])),
            ("\"\"".to_owned(), Some(vec![])),
            (gzip, Some(vec![])),
            (format!("W/{V1_TAG}"), Some(vec![])),
        ];
        for (text, versions) in table {
            assert_eq!(read(&[&text]).unwrap().unwrap().versions(), versions, "{text}");
        }
    }
}
