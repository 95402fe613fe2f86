//! `nomad put`, `get`, `update` and `delete`.

use std::{
    ffi::OsStr,
    fs::File,
    io::{IsTerminal as _, Read, stdin, stdout},
    os::unix::ffi::OsStrExt as _,
    path::Path,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderName, HeaderValue, Method, StatusCode, header};
use rustix::fs::{FileType, fstat};
use serde_json::{Value, json};

use super::{
    args::{ContentArgs, DeleteArgs, GetArgs, GetOutput, MoveArgs, Output, PutArgs, UpdateArgs},
    client::{ApiClient, CliRequest, CliResponse, encode},
    error::CliError,
    selection::Selection,
};

/// The largest value that a node can be configured to accept.
const VALUE_BYTES_MAX: u64 = 64 * 1024 * 1024;

const EXPIRES: HeaderName = HeaderName::from_static("nomad-expires");
const TTL: HeaderName = HeaderName::from_static("nomad-ttl");
pub(super) const MODE: HeaderName = HeaderName::from_static("nomad-mode");
pub(super) const CREATION_TIME: HeaderName = HeaderName::from_static("nomad-creation-time");
pub(super) const POSITION: HeaderName = HeaderName::from_static("nomad-position");
pub(super) const POSITION_DETAIL: HeaderName = HeaderName::from_static("nomad-position-detail");

/// Ids shadowed by other routes of the `/nomad/storage` API.
const SHADOWED: [&str; 3] = ["health", "peer-ledger", "object-ledger"];

pub(super) async fn put(client: &ApiClient, args: &PutArgs) -> Result<Vec<u8>, CliError> {
    let request = write(&args.content, "put")?;
    if args.replace {
        let response = client.send(request).await?;
        let what =
            if response.headers.contains_key(header::LOCATION) { "created" } else { "replaced" };
        return Ok(format_result(&response, &args.content.id, what, args.output));
    }
    let request = request.header(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
    let hint = "; --replace or nomad update replaces it";
    let response = client.send(request).await.map_err(|error| with_hint(error, hint))?;
    Ok(format_result(&response, &args.content.id, "created", args.output))
}

pub(super) async fn update(client: &ApiClient, args: &UpdateArgs) -> Result<Vec<u8>, CliError> {
    let (condition, hint) = match &args.if_version {
        Some(version) => (quoted(version)?, ""),
        None => (HeaderValue::from_static("*"), "; nomad put creates it"),
    };
    let request = write(&args.content, "update")?.header(header::IF_MATCH, condition);
    let response = client.send(request).await.map_err(|error| with_hint(error, hint))?;
    Ok(format_result(&response, &args.content.id, "updated", args.output))
}

pub(super) async fn move_to(client: &ApiClient, args: &MoveArgs) -> Result<Vec<u8>, CliError> {
    let MoveArgs { id, mode, output, upsert, .. } = args;
    let to = args.lon_lat.required_spot(args.to.as_ref())?;
    let body = json!({ "x": to.at.x, "y": to.at.y, "z": to.z, "detail": args.detail }).to_string();
    let path = format!("{}/position", path(id));
    let mut request = CliRequest::new(Method::PUT, path, format!("move {id:?}"))
        .query([("upsert", upsert.then(|| "true".to_owned()))])
        .body(body)
        .header(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some(mode) = mode {
        request = request.header(MODE, mode.clone());
    }
    let response = client.send(request).await?;
    let is_created = response.headers.contains_key(header::LOCATION);
    let (result, preposition) = if is_created { ("created", "at") } else { ("moved", "to") };
    let (moved, durability) =
        (response.header("nomad-position-version"), response.header("nomad-durability"));
    Ok(match output {
        Output::Json => pretty(&json!({
            "id": id,
            "result": result,
            "position": { "x": to.at.x, "y": to.at.y, "z": to.z },
            "positionVersion": moved,
            "durability": durability,
            "requestId": response.header("nomad-request-id"),
        })),
        Output::Text => {
            let durability = durability.unwrap_or("unknown");
            format!("{result} {id} {preposition} {to}, durable: {durability}\n").into_bytes()
        }
    })
}

/// Deletes the selected objects and reports each.
pub(super) async fn delete(
    client: &ApiClient,
    args: &DeleteArgs,
    write: impl Fn(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    if args.if_version.is_some() && args.which.ids.len() > 1 {
        return Err(CliError::VersionWithMultipleIds);
    }
    let selection = Selection::of(client, &args.which).await?;
    if !args.yes {
        selection.confirm_deletion()?;
    }
    selection.each("deleted", async |id| delete_one(client, args, id).await, write).await
}

async fn delete_one(client: &ApiClient, args: &DeleteArgs, id: &str) -> Result<Vec<u8>, CliError> {
    let mut request = CliRequest::new(Method::DELETE, path(id), format!("delete {id:?}"));
    if let Some(version) = &args.if_version {
        request = request.header(header::IF_MATCH, quoted(version)?);
    }
    let response = client.send(request).await?;
    Ok(format_result(&response, id, "deleted", args.output))
}

/// Prints the selected objects in order, as raw values or as JSON.
pub(super) async fn get(
    client: &ApiClient,
    args: &GetArgs,
    write: impl Fn(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let selection = Selection::of(client, &args.which).await?;
    selection.each("read", async |id| get_one(client, args, id).await, write).await
}

async fn get_one(client: &ApiClient, args: &GetArgs, id: &str) -> Result<Vec<u8>, CliError> {
    let what = format!("get {id:?}");
    let mode = args.mode.map(|mode| mode.as_str().to_owned());
    match args.output {
        GetOutput::Raw => {
            let mut request = CliRequest::get(path(id), what);
            if let Some(mode) = mode {
                request = request.header(MODE, header_value(&mode)?);
            }
            let mut value = client.send(request).await?.body.to_vec();
            // On a terminal, end with a newline before the prompt. Files and pipes get the exact
            // bytes.
            if stdout().is_terminal() && !value.ends_with(b"\n") {
                value.push(b'\n');
            }
            Ok(value)
        }
        GetOutput::Json => {
            let mode = match mode {
                None if SHADOWED.contains(&id) => Some(default_mode(client).await?),
                named => named,
            };
            let id = encode(id);
            let path = match mode {
                None => format!("/nomad/storage/get/{id}"),
                Some(mode) => format!("/nomad/group-storage/{mode}-get/{id}"),
            };
            let response = client.send(CliRequest::get(path, what)).await?;
            Ok(pretty(&object(&response)?))
        }
    }
}

/// The node's default read mode.
async fn default_mode(client: &ApiClient) -> Result<String, CliError> {
    let status =
        client.send(CliRequest::get("/nomad/v1/status", "ask for the node's mode")).await?;
    let status: Value = status.json()?;
    let mode = status.pointer("/settings/retrievalMode").and_then(Value::as_str);
    Ok(mode.unwrap_or("fast").to_owned())
}

/// Parses the object in a response, filling in fields that the node omits when empty.
fn object(response: &CliResponse) -> Result<Value, CliError> {
    let mut object: serde_json::Map<String, Value> = response.json()?;
    for name in ["creationTime", "lastModified", "ttl"] {
        object.entry(name).or_insert(json!(0));
    }
    object.entry("value").or_insert(json!(STANDARD.encode([])));
    if let Some(version) = response.version() {
        object.entry("version").or_insert(json!(version));
    }
    Ok(Value::Object(object))
}

pub(super) fn path(id: &str) -> String {
    format!("/nomad/v1/objects/{}", encode(id))
}

fn write(content: &ContentArgs, verb: &str) -> Result<CliRequest, CliError> {
    let what = format!("{verb} {:?}", content.id);
    let body = value(content.value.as_deref(), content.file.as_deref())?;
    let request = CliRequest::new(Method::PUT, path(&content.id), what).body(body);
    let mut request = with_expiry(request, content.ttl, content.expires);
    if let Some(at) = content.lon_lat.or_spot(content.at.as_ref()) {
        request = request.header(POSITION, header_value(&at.to_string())?);
    }
    if let Some(kind) = &content.content_type {
        request = request.header(header::CONTENT_TYPE, kind.clone());
    }
    if let Some(mode) = content.mode {
        request = request.header(MODE, HeaderValue::from_static(mode.as_str()));
    }
    Ok(request)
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

fn header_value(text: &str) -> Result<HeaderValue, CliError> {
    HeaderValue::from_str(text).map_err(|error| CliError::InvalidRequest {
        what: "a header",
        reason: format!("{text:?}: {error}"),
    })
}

/// Adds a hint to a failed precondition.
fn with_hint(error: CliError, hint: &'static str) -> CliError {
    match error {
        CliError::Refused { what, refused, .. }
            if refused.status == StatusCode::PRECONDITION_FAILED =>
        {
            CliError::Refused { what, refused, hint }
        }
        other => other,
    }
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

pub(super) fn format_result(
    response: &CliResponse,
    id: &str,
    what: &str,
    output: Output,
) -> Vec<u8> {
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
