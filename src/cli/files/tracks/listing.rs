//! Reads the lines that `nomad history show` prints: a time, a position, and fields, with two spaces between them.

use std::io::Read;

use serde_json::Map;

use crate::files::{
    FileError,
    args::ReadOptions,
    json_reader::is_blank,
    quoted,
    record::Parsed,
    text::{Text, is_line_end},
};
use nomad_core::model::position::Spot;

/// Far above a position with all its fields.
const LINE_BYTES_MAX: usize = 64 << 10;

pub(in crate::files) fn is_listing(first_line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(first_line);
    let has_time = line.split_once("  ").is_some_and(|(time, _)| time.contains('T'));
    has_time && parse(&line, &ReadOptions::default()).is_ok()
}

pub(in crate::files) fn next(
    text: &mut Text<impl Read>,
    options: &ReadOptions,
) -> Result<Option<(u64, Parsed)>, FileError> {
    if text.skip(is_blank)?.is_none() {
        return Ok(None);
    }
    let (line, mut row) = (text.line(), Vec::new());
    text.take_while(&mut row, "each row needs a line", |byte| !is_line_end(byte))?;
    Ok(Some((line, parse(&String::from_utf8_lossy(&row), options))))
}

fn parse(line: &str, options: &ReadOptions) -> Parsed {
    if line.len() > LINE_BYTES_MAX {
        return Err(format!("the row has {} bytes, but the limit is {LINE_BYTES_MAX}", line.len()));
    }
    let mut parts = line.split_whitespace();
    let time = super::time(parts.next(), options)?;
    let spot =
        parts.next().unwrap_or_default().parse::<Spot>().map_err(|error| error.to_string())?;
    let field = |part: &str| {
        let field = part
            .split_once('=')
            .and_then(|(name, json)| Some((name.to_owned(), serde_json::from_str(json).ok()?)));
        field.ok_or_else(|| {
            format!("the row has {}, but a field is written as speed=12", quoted(part))
        })
    };
    Ok(super::point("", time, spot, parts.map(field).collect::<Result<Map<_, _>, _>>()?))
}
