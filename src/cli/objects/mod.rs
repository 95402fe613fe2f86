//! What the commands on objects share: paths, headers, values and results.

pub(super) mod delete;
pub(super) mod edits;
pub(super) mod get;
pub(super) mod heartbeat;
pub(super) mod list;
pub(super) mod location;
pub(super) mod lost;
pub(super) mod move_to;
pub(super) mod put;
mod recorded_at;
pub(super) mod selection;
pub(super) mod transaction;
pub(super) mod transaction_operation;

use std::{
    ffi::OsStr,
    fs::File,
    io::{Read, stdin},
    os::unix::ffi::OsStrExt as _,
    path::Path,
    time::Duration,
};

use http::{HeaderName, HeaderValue};
use rustix::fs::{FileType, fstat};
use serde_json::{Value, json};

use super::{
    args::Output,
    client::{CliRequest, CliResponse, encode},
    error::CliError,
};
use crate::output::format::print_status;

/// The largest value that a node can be configured to accept.
const VALUE_BYTES_MAX: u64 = 64 * 1024 * 1024;

const EXPIRES: HeaderName = HeaderName::from_static("nomad-expires");
const TTL: HeaderName = HeaderName::from_static("nomad-ttl");
pub(super) const MODE: HeaderName = HeaderName::from_static("nomad-mode");
pub(super) const CREATION_TIME: HeaderName = HeaderName::from_static("nomad-creation-time");
pub(super) const POSITION: HeaderName = HeaderName::from_static("nomad-position");
pub(super) const POSITION_DETAIL: HeaderName = HeaderName::from_static("nomad-position-detail");

pub(super) fn path(id: &str) -> String {
    format!("/nomad/v1/objects/{}", encode(id))
}

pub(super) fn with_expiry(
    mut request: CliRequest,
    ttl: Option<Duration>,
    expires: Option<u64>,
) -> CliRequest {
    if let Some(ttl) = ttl {
        request = request.header(TTL, ttl.as_secs().into());
    }
    if let Some(at) = expires {
        request = request.header(EXPIRES, at.into());
    }
    request
}

/// Checks that a value is given, before any node is looked up.
pub(super) fn check(argument: Option<&OsStr>, file: Option<&Path>) -> Result<(), CliError> {
    match (argument, file) {
        (None, None) if !has_input() => Err(CliError::NoValue),
        _ => Ok(()),
    }
}

/// The value's bytes: the argument, a file, or standard input when that is a pipe or a file.
pub(super) fn value(argument: Option<&OsStr>, file: Option<&Path>) -> Result<Vec<u8>, CliError> {
    let is_stdin = |name: &OsStr| name == "-";
    match (argument, file) {
        (Some(value), _) if !is_stdin(value) => Ok(value.as_bytes().to_vec()),
        (None, Some(file)) if !is_stdin(file.as_os_str()) => {
            let from = file.display().to_string();
            let opened = File::open(file);
            read(opened.map_err(|source| CliError::Input { from: from.clone(), source })?, from)
        }
        _ => read(stdin().lock(), "standard input".to_owned()),
    }
}

fn read(input: impl Read, from: String) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    match input.take(VALUE_BYTES_MAX + 1).read_to_end(&mut bytes) {
        Ok(_) if bytes.len() as u64 > VALUE_BYTES_MAX => {
            Err(CliError::TooLarge { from, bytes_max: VALUE_BYTES_MAX })
        }
        Ok(_) => Ok(bytes),
        Err(source) => Err(CliError::Input { from, source }),
    }
}

/// Whether standard input is a pipe, file or socket. A terminal would block, and `/dev/null` is
/// empty.
fn has_input() -> bool {
    fstat(stdin()).is_ok_and(|stat| {
        let kind = FileType::from_raw_mode(stat.st_mode);
        matches!(kind, FileType::Fifo | FileType::RegularFile | FileType::Socket)
    })
}

pub(super) fn quoted(version: &str) -> Result<HeaderValue, CliError> {
    header_value(&format!("\"{version}\""))
}

pub(super) fn header_value(text: &str) -> Result<HeaderValue, CliError> {
    HeaderValue::from_str(text).map_err(|error| CliError::InvalidRequest {
        what: "a header",
        reason: format!("{text:?}: {error}"),
    })
}

/// The result of a write as JSON; `what` is a past participle.
pub(super) fn result_document(response: &CliResponse, id: &str, what: &str) -> Value {
    json!({
        "id": id,
        "result": what,
        "version": response.version(),
        "durability": response.header("nomad-durability"),
        "replicas": response.header("nomad-replicas").and_then(|count| count.parse::<u32>().ok()),
        "requestId": response.header("nomad-request-id"),
    })
}

pub(super) fn print_warning(response: &CliResponse) {
    if let Some(warning) = response.header("nomad-warning") {
        print_status(&format!("warning: {warning}"));
    }
}

pub(super) fn format_result(
    response: &CliResponse,
    id: &str,
    what: &str,
    output: Output,
) -> Vec<u8> {
    print_warning(response);
    let version = response.version();
    let durability = response.header("nomad-durability");
    match output {
        Output::Json => pretty(&result_document(response, id, what)),
        Output::Text => {
            let mut text = format!("{what} {id}");
            if let Some(version) = version {
                text.push_str(&format!(", version {version}"));
            }
            if let Some(durability) = durability {
                text.push_str(&format!(", durable: {durability}"));
            }
            (text + "\n").into_bytes()
        }
    }
}

/// Pretty-printed JSON with a trailing newline.
pub(super) fn pretty(value: &Value) -> Vec<u8> {
    format!("{value:#}\n").into_bytes()
}

#[cfg(test)]
mod tests;
