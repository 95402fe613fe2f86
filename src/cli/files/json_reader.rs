//! Finds the rows of a JSON input, and holds only one of them in memory. It checks the structure
//! around the rows; `json_record` parses each.

use std::io::Read;

use super::{
    FileError,
    args::ReadOptions,
    columns,
    json_record::{self, JsonFields, StringTracker},
    quoted,
    record::{Findings, Parsed},
    text::{Text, is_line_end},
};

const COLLECTION: &[u8] = br#""FeatureCollection""#;
const TRUNCATED: &str =
    "the JSON ends early; the input is truncated, or a bracket or quote is missing";

/// The position in the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JsonReader {
    /// Each line is a row, so that a bad one affects no other.
    Lines,
    /// Between values, each of which is a row, an array of rows or a FeatureCollection.
    Values,
    Array {
        is_first: bool,
    },
    /// `is_typed` if the collection's `type` came before its `features`.
    Features {
        is_first: bool,
        is_typed: bool,
    },
}

impl JsonReader {
    /// Chooses by the first line of an input that begins with `{`.
    pub fn detect(line: &[u8]) -> Self {
        let line = std::str::from_utf8(line).unwrap_or_default();
        let is_collection =
            |(name, json): &(String, &str)| name == "type" && json.as_bytes() == COLLECTION;
        match JsonFields::parse(&json_record::without_nan(line), "") {
            Ok(json_fields) if !json_fields.0.iter().any(is_collection) => Self::Lines,
            _ => Self::Values,
        }
    }

    pub fn next(
        &mut self,
        text: &mut Text<impl Read>,
        options: &mut ReadOptions,
        findings: &mut Findings,
    ) -> Result<Option<(u64, Parsed)>, FileError> {
        let mut row = Vec::new();
        let line = loop {
            row.clear();
            let (next, line) = (text.skip(is_blank)?, text.line());
            match (*self, next) {
                (Self::Lines | Self::Values, None) => return Ok(None),
                (Self::Lines, _) => {
                    text.take_while(&mut row, "each row needs a line", |it| !is_line_end(it))?;
                    break line;
                }
                (Self::Values, Some(b'[')) => {
                    text.consume(1);
                    *self = Self::Array { is_first: true };
                }
                (Self::Values, _) => {
                    expect(text, b'{', "an object or an array")?;
                    row.push(b'{');
                    match json_fields(text, &mut row, true)? {
                        (End::Features, is_typed) => {
                            *self = Self::Features { is_first: true, is_typed }
                        }
                        (End::Object, _) => break line,
                    }
                }
                (Self::Array { .. }, Some(b']')) => {
                    text.consume(1);
                    *self = Self::Values;
                }
                (Self::Features { is_typed, .. }, Some(b']')) => {
                    text.consume(1);
                    if !(json_fields(text, &mut row, false)?.1 || is_typed) {
                        let reason = "an object with features lacks \"type\":\"FeatureCollection\"";
                        return Err(FileError::at(line, reason));
                    }
                    *self = Self::Values;
                }
                (Self::Array { is_first } | Self::Features { is_first, .. }, _) => {
                    if !is_first {
                        expect(text, b',', "a comma or ]")?;
                    }
                    if let Self::Array { is_first } | Self::Features { is_first, .. } = self {
                        *is_first = false;
                    }
                    break value(text, &mut row)?;
                }
            }
        };
        let is_feature = matches!(self, Self::Features { .. });
        let row = String::from_utf8_lossy(&row);
        if !std::mem::replace(&mut findings.has_first_row, true) {
            let json_fields = JsonFields::parse(&row, "").unwrap_or_default();
            let names = Vec::from_iter(json_fields.0.iter().map(|(name, _)| name.as_str()));
            columns::recognize_traccar(&names, options, findings);
        }
        Ok(Some((line, json_record::parse(&row, (&*options, findings), is_feature))))
    }
}

/// Whitespace, and the record separator of RFC 8142.
pub(super) fn is_blank(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == 0x1e
}

enum End {
    Object,
    /// The start of a collection's array of features.
    Features,
}

/// Copies an object's fields to `row`, from its start or from after its features. Also returns
/// whether they include the type of a collection.
fn json_fields(
    text: &mut Text<impl Read>,
    row: &mut Vec<u8>,
    is_start: bool,
) -> Result<(End, bool), FileError> {
    let (mut is_first, mut is_typed, mut is_row) = (is_start, false, !is_start);
    while text.skip(is_blank)? != Some(b'}') {
        if !std::mem::take(&mut is_first) {
            expect(text, b',', "a comma or }")?;
            row.push(b',');
        }
        let start = row.len();
        value(text, row)?;
        let is_named = |name: &str| row.get(start..) == Some(name.as_bytes());
        let [is_features, is_type, is_id] = [r#""features""#, r#""type""#, r#""id""#].map(is_named);
        expect(text, b':', "a colon")?;
        let may_be_collection = is_start && (is_typed || !is_row);
        if is_features && may_be_collection && text.skip(is_blank)? == Some(b'[') {
            text.consume(1);
            return Ok((End::Features, is_typed));
        }
        row.push(b':');
        let start = row.len();
        value(text, row)?;
        is_typed |= is_type && row.get(start..) == Some(COLLECTION);
        is_row |= is_id;
    }
    text.consume(1);
    row.push(b'}');
    Ok((End::Object, is_typed))
}

/// Copies the next value to `row`, and returns its first line.
pub(super) fn value(text: &mut Text<impl Read>, row: &mut Vec<u8>) -> Result<u64, FileError> {
    text.skip(is_blank)?;
    let (line, start) = (text.line(), row.len());
    let (mut strings, mut depth) = (StringTracker::default(), 0_usize);
    let is_part = |byte: u8| {
        match byte {
            _ if strings.is_in_string(byte) => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 0 => depth -= 1,
            _ => return depth > 0 || !(is_blank(byte) || b",:]}".contains(&byte)),
        }
        true
    };
    if !text.take_while(row, "a bracket or quote may be missing", is_part)? {
        return Err(FileError::at(line, TRUNCATED));
    }
    if row.len() == start { Err(unexpected(text, "a value")) } else { Ok(line) }
}

pub(super) fn expect(text: &mut Text<impl Read>, byte: u8, what: &str) -> Result<(), FileError> {
    if text.skip(is_blank)? != Some(byte) {
        return Err(unexpected(text, what));
    }
    text.consume(1);
    Ok(())
}

fn unexpected(text: &mut Text<impl Read>, what: &str) -> FileError {
    let line = text.line();
    match text.peek(1).map(String::from_utf8_lossy) {
        Ok(found) if found.is_empty() => FileError::at(line, TRUNCATED),
        Ok(found) => {
            let found = quoted(found.trim_end());
            FileError::at(line, format!("invalid JSON: expected {what}, but found {found}"))
        }
        Err(error) => error,
    }
}
