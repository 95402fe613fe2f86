//! Finds the fields of a JSON object without building a tree, which can take a hundred times the size of the text.

use std::borrow::Cow;

use serde::de::IgnoredAny;

/// A field of an object, in its exact text.
#[derive(Debug, Clone, Copy)]
pub struct JsonField<'a> {
    /// The name, with its quotes and escapes.
    pub key: &'a str,
    pub value: &'a str,
}

impl<'a> JsonField<'a> {
    /// A name with half of a surrogate pair is no Unicode, and stands for itself.
    #[inline]
    pub fn name(self) -> Cow<'a, str> {
        let quoted = self.key.get(1..self.key.len() - 1).unwrap_or_default();
        match quoted.bytes().any(|byte| byte == b'\\') {
            true => serde_json::from_str(self.key).map_or(Cow::Borrowed(self.key), Cow::Owned),
            false => Cow::Borrowed(quoted),
        }
    }
}

/// Removes the whitespace of JSON from the start.
#[inline]
pub fn trim_start(text: &str) -> &str {
    let spaces = text.bytes().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
    text.get(spaces.count()..).unwrap_or_default()
}

/// Validates the next value, and returns its text. A `RawValue` would be parsed twice.
fn take_value<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, after) = rest.split_at_checked(values.byte_offset())?;
    *rest = trim_start(after);
    Some(value)
}

/// Like [`take_value`], for a name. Most have nothing to validate.
fn take_key<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let mut bytes = rest.strip_prefix('"')?.bytes().enumerate();
    let (len, b'"') = bytes.find(|(_, byte)| matches!(byte, b'"' | b'\\' | ..b' '))? else {
        return take_value(rest);
    };
    let (key, after) = rest.split_at_checked(len + 2)?;
    *rest = trim_start(after);
    Some(key)
}

#[inline]
fn take_mark(rest: &mut &str, mark: char) -> Option<()> {
    *rest = trim_start(rest.strip_prefix(mark)?);
    Some(())
}

/// Visits an object's fields in order. Returns `None`, possibly after some visits, unless the text is one valid object.
pub fn visit_fields<'a>(json: &'a str, mut visit: impl FnMut(JsonField<'a>)) -> Option<()> {
    let rest = &mut trim_start(json);
    take_mark(rest, '{')?;
    let mut has_more = !rest.starts_with('}');
    while has_more {
        let key = take_key(rest)?;
        take_mark(rest, ':')?;
        visit(JsonField { key, value: take_value(rest)? });
        has_more = take_mark(rest, ',').is_some();
    }
    take_mark(rest, '}').filter(|()| rest.is_empty())
}

/// Returns the named fields of an object. Of several with one name, the last counts, as in an edit.
pub fn json_fields<'a, const N: usize>(json: &'a str, names: [&str; N]) -> [Option<&'a str>; N] {
    let mut found = [None; N];
    find_fields(json, &names, &mut found);
    found
}

/// Returns a field of an object. A dot in the path leads to a nested field.
pub fn find_path<'a>(json: &'a str, path: &str) -> Option<&'a str> {
    path.split('.').try_fold(json, |json, name| {
        let [json_field] = json_fields(json, [name]);
        json_field
    })
}

/// Like [`json_fields`], for any number of names. `found` has an element for each name.
pub fn find_fields<'a>(json: &'a str, names: &[&str], found: &mut [Option<&'a str>]) {
    let visited = visit_fields(json, |json_field| {
        let name = json_field.name();
        let index = names.iter().position(|wanted| *wanted == name);
        if let Some(slot) = index.and_then(|index| found.get_mut(index)) {
            *slot = Some(json_field.value);
        }
    });
    if visited.is_none() {
        found.fill(None);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{prelude::*, sample::select, test_runner::RngSeed};
    use serde_json::value::RawValue;

    use super::*;

    const PARTS: &[&str] = &[
        "{",
        "}",
        "[",
        "]",
        ":",
        ",",
        " ",
        "\n",
        "\u{c}",
        "1",
        "-2.5e3",
        "null",
        "true",
        "\"",
        "\"a\"",
        r#""\u0061""#,
        r#""é\"}""#,
        r#""a":1"#,
        r#""b" : {"a":[1,"}"]}"#,
        r#","c":null"#,
        r#","a":"x""#,
    ];

    proptest! {
        #![proptest_config(ProptestConfig { cases: 4_096, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn fields_are_those_that_a_whole_parse_finds(
            parts in proptest::collection::vec(select(PARTS), 0..4),
            after in select(&["}", "} ", "", "}1"][..]),
        ) {
            let text = format!("{{{}{after}", parts.concat());
            let parsed: Option<BTreeMap<String, &RawValue>> = serde_json::from_str(&text).ok();
            let expected = parsed.map(|it| it.into_iter().map(|(name, json)| (name, json.get())).collect());
            let mut found = BTreeMap::new();
            let visited = visit_fields(&text, |it| {
                found.insert(it.name().into_owned(), it.value);
            });
            prop_assert_eq!(visited.map(|()| found), expected, "{}", text);
        }
    }
}
