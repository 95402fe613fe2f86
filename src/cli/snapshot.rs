//! `nomad snapshot` and `nomad restore`: export a network's objects, and import them into any
//! network.
//!
//! The format is JSON lines: a header, one line per object, and a trailer with the object count,
//! which reveals truncation.

use std::{io::stdout, pin::pin, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderName, HeaderValue, Method, StatusCode, header};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader, stdin},
    sync::Semaphore,
};

use super::{
    args::SnapshotArgs,
    bench::clock::now,
    client::{ApiClient, CliRequest, CliResponse, encode},
    error::CliError,
    format::print_status,
    list::{ObjectsPage, Scope},
    objects::{MODE, POSITION, POSITION_DETAIL},
    output::{self, FileMark},
    progress::Progress,
    status::{self, StatusPage},
};
use nomad_core::model::object::Version;

/// The format that is written, and the only one that is read.
const FORMAT: u32 = 1;
/// Number of objects that are read concurrently.
const READS_MAX: usize = 16;
/// Number of objects that are restored concurrently. Each waits for disks and for other groups.
const RESTORES_MAX: usize = 64;
/// Total size of their values in base64, above which no more are started.
const RESTORE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum line length: the largest object in base64, plus its metadata.
const LINE_BYTES_MAX: u64 = 96 * 1024 * 1024;
/// The time for which a request to a temporarily unavailable node is repeated, and the delay.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(250);

const EXPIRES: HeaderName = HeaderName::from_static("nomad-expires");

/// A line of the file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum SnapshotLine {
    /// The header.
    Snapshot {
        format: u32,
        /// The group that `--group` named, or else that of the node.
        group: Option<String>,
        at: u64,
    },
    Object(SavedObject),
    /// The trailer.
    End {
        objects: u64,
    },
}

/// An object with all client-settable attributes.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedObject {
    id: String,
    /// Version in the source group. A restore assigns a new one.
    version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires: Option<u64>,
    /// `x,y` or `x,y,z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    position: Option<String>,
    /// The position's payload, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    position_detail: Option<String>,
    /// In base64.
    value: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedObject {
    id: String,
    version: String,
    content_type: Option<String>,
}

/// Outcome of restoring one object.
enum RestoreOutcome {
    Restored,
    AlreadyExists,
    Expired,
}

/// Writes all objects to standard output, each as of some moment during the call. After a failure,
/// an output file is as it was before; other outputs lack the trailer.
pub(super) async fn save(client: &ApiClient, args: &SnapshotArgs) -> Result<(), CliError> {
    let mark = FileMark::of(stdout());
    let saved = write_all(client, args.group.as_deref()).await;
    if saved.is_err()
        && let Some(Err(error)) = mark.map(FileMark::roll_back)
    {
        print_status(&format!("the output is an incomplete snapshot: {error}"));
    }
    saved
}

async fn write_all(client: &ApiClient, only: Option<&str>) -> Result<(), CliError> {
    let StatusPage { group, at, .. } = client.send(status::status_request()).await?.json()?;
    let list = async |cursor: Option<String>| -> Result<ObjectsPage<ListedObject>, CliError> {
        let request = || Scope::network_or(only).request("", cursor.clone());
        send_with_retry(client, request).await?.json()
    };
    // Nothing is written if a group is missing from the start.
    let mut page = list(None).await?;
    write(&SnapshotLine::Snapshot { format: FORMAT, group: only.map(Into::into).or(group), at })?;
    let (mut objects, mut progress) = (0, Progress::new("saved", None));
    loop {
        let ObjectsPage { items, next, .. } = page;
        let mut read = stream::iter(&items).map(|item| read(client, item)).buffered(READS_MAX);
        while let Some(object) = read.next().await {
            if let Some(object) = object? {
                write(&SnapshotLine::Object(object))?;
                objects += 1;
                progress.add(1);
            }
        }
        if next.is_none() {
            write(&SnapshotLine::End { objects })?;
            print_status(&format!("{objects} objects"));
            return Ok(());
        }
        page = list(next).await?;
    }
}

fn write(line: &SnapshotLine) -> Result<(), CliError> {
    let mut text = serde_json::to_vec(line).map_err(CliError::setup("write the snapshot"))?;
    text.push(b'\n');
    output::write(&text)
}

/// Reads a listed object at the listed version or newer. `None` if it has been deleted since.
///
/// Tries both modes: a safe read misses a fast write that only this node has, and a fast read may
/// return a stale copy. A published copy has the position as of its publication, so it never
/// suffices.
async fn read(client: &ApiClient, listed: &ListedObject) -> Result<Option<SavedObject>, CliError> {
    let (mut found, mut newest) = (None, None);
    for mode in ["fast", "safe"] {
        let request = || {
            let path = format!("/nomad/v1/objects/{}", encode(&listed.id));
            let request = CliRequest::get(path, format!("get {:?}", listed.id));
            request.header(MODE, HeaderValue::from_static(mode))
        };
        let response = match send_with_retry(client, request).await {
            Err(error) if error.is_not_found() => continue,
            response => response?,
        };
        let object = SavedObject::of(listed, &response);
        let version = parse_version(&object.version);
        let moved = response.header("nomad-position-version").and_then(parse_version);
        if Some((version, moved)) > newest {
            (found, newest) = (Some(object), Some((version, moved)));
        }
        let is_published = response.header("nomad-source") == Some("overlay");
        if !is_published && version >= parse_version(&listed.version) {
            break;
        }
    }
    Ok(found)
}

/// Parses a version for comparison; an invalid one sorts before all others.
fn parse_version(version: &str) -> Option<Version> {
    version.parse().ok()
}

impl SavedObject {
    fn of(listed: &ListedObject, response: &CliResponse) -> Self {
        // The response has a content type even if the object has none.
        let of_bytes =
            |kind: &&str| listed.content_type.is_some() || *kind != "application/octet-stream";
        let kind = response.header(header::CONTENT_TYPE.as_str()).filter(of_bytes);
        Self {
            id: listed.id.clone(),
            version: response.version().unwrap_or_default().to_owned(),
            content_type: kind.map(str::to_owned),
            expires: response.header(EXPIRES.as_str()).and_then(|at| at.parse().ok()),
            position: response.header(POSITION.as_str()).map(str::to_owned),
            position_detail: response.header(POSITION_DETAIL.as_str()).map(str::to_owned),
            value: STANDARD.encode(&response.body),
        }
    }
}

/// Restores the objects on standard input. Existing objects are left unchanged.
pub(super) async fn restore(client: &ApiClient) -> Result<Vec<u8>, CliError> {
    let lines = SnapshotReader::begin(BufReader::new(stdin())).await?;
    let budget = &Semaphore::new(RESTORE_BYTES_MAX);
    let objects = stream::try_unfold(lines, |mut lines| async move {
        let Some(object) = lines.next().await? else { return Ok::<_, CliError>(None) };
        let permit = budget.acquire_many(object.value.len().min(RESTORE_BYTES_MAX) as u32).await;
        Ok(Some(((object, permit), lines)))
    });
    let restores = objects.map_ok(|(object, permit)| async move {
        let outcome = restore_object(client, object).await;
        drop(permit);
        outcome
    });
    let mut put = pin!(restores.try_buffer_unordered(RESTORES_MAX));
    let mut progress = Progress::new("restored", None);
    let (mut done, mut existing, mut expired) = (0_u64, 0_u64, 0_u64);
    while let Some(outcome) = put.try_next().await? {
        progress.add(1);
        match outcome {
            RestoreOutcome::Restored => done += 1,
            RestoreOutcome::AlreadyExists => existing += 1,
            RestoreOutcome::Expired => expired += 1,
        }
    }
    let text =
        format!("{done} objects restored, {existing} were there already, {expired} have expired\n");
    Ok(text.into_bytes())
}

async fn restore_object(
    client: &ApiClient,
    object: SavedObject,
) -> Result<RestoreOutcome, CliError> {
    let unreadable = |what: &str| CliError::InvalidRequest {
        what: "an object of the snapshot",
        reason: format!("{:?}: {what}", object.id),
    };
    let value = STANDARD.decode(&object.value).map_err(|error| unreadable(&error.to_string()))?;
    let value = Bytes::from(value);
    let kind = object.content_type.as_deref().map(HeaderValue::from_str).transpose();
    let kind = kind.map_err(|error| unreadable(&error.to_string()))?;
    let position_headers =
        [(POSITION, &object.position), (POSITION_DETAIL, &object.position_detail)];
    let position_headers =
        position_headers.into_iter().filter_map(|(name, text)| Some((name, text.as_deref()?)));
    let position_headers: Result<Vec<_>, _> = position_headers
        .map(|(name, text)| HeaderValue::from_str(text).map(|text| (name, text)))
        .collect();
    let position_headers = position_headers.map_err(|error| unreadable(&error.to_string()))?;
    let request = || {
        let path = format!("/nomad/v1/objects/{}", encode(&object.id));
        let mut request = CliRequest::new(Method::PUT, path, format!("restore {:?}", object.id))
            .body(value.clone())
            .header(MODE, HeaderValue::from_static("safe"))
            .header(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        if let Some(kind) = &kind {
            request = request.header(header::CONTENT_TYPE, kind.clone());
        }
        for (name, text) in &position_headers {
            request = request.header(name.clone(), text.clone());
        }
        match object.expires {
            Some(at) => request.header(EXPIRES, at.into()),
            None => request,
        }
    };
    match send_with_retry(client, request).await {
        Ok(_) => Ok(RestoreOutcome::Restored),
        Err(CliError::Refused { refused, .. })
            if refused.status == StatusCode::PRECONDITION_FAILED =>
        {
            Ok(RestoreOutcome::AlreadyExists)
        }
        Err(error) => match object.expires {
            Some(at) if at <= node_time_secs(client).await? => Ok(RestoreOutcome::Expired),
            _ => Err(error),
        },
    }
}

/// The node's time in Unix seconds.
async fn node_time_secs(client: &ApiClient) -> Result<u64, CliError> {
    let StatusPage { at, .. } = client.send(status::status_request()).await?.json()?;
    Ok(at / 1000)
}

/// Retries transient errors, such as an election or overload, for a bounded time.
async fn send_with_retry(
    client: &ApiClient,
    make_request: impl Fn() -> CliRequest,
) -> Result<CliResponse, CliError> {
    let until = now() + RETRY_TIMEOUT;
    loop {
        match client.send(make_request()).await {
            Err(error) if error.is_transient() && now() < until => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            response => return response,
        }
    }
}

/// Reads a snapshot line by line, and checks that it is complete.
struct SnapshotReader<R> {
    from: R,
    line: u64,
    objects: u64,
}

impl<R: AsyncBufRead + Unpin> SnapshotReader<R> {
    async fn begin(from: R) -> Result<Self, CliError> {
        let mut lines = Self { from, line: 0, objects: 0 };
        match lines.read().await? {
            SnapshotLine::Snapshot { format: FORMAT, .. } => Ok(lines),
            SnapshotLine::Snapshot { format, .. } => {
                Err(lines.refuse(format!("its format is {format}, this version reads {FORMAT}")))
            }
            _ => Err(lines.refuse("the header line is missing".to_owned())),
        }
    }

    /// Returns the next object; `None` after the last one.
    async fn next(&mut self) -> Result<Option<SavedObject>, CliError> {
        match self.read().await? {
            SnapshotLine::Object(object) => {
                self.objects += 1;
                Ok(Some(object))
            }
            SnapshotLine::End { objects } if objects == self.objects => Ok(None),
            _ => Err(self.refuse(format!("after {} objects there should be more", self.objects))),
        }
    }

    async fn read(&mut self) -> Result<SnapshotLine, CliError> {
        self.line += 1;
        let mut line = Vec::new();
        let read = (&mut self.from).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await;
        read.map_err(|source| CliError::Input { from: "standard input".to_owned(), source })?;
        if line.is_empty() {
            return Err(self.refuse("it is truncated: the last line is missing".to_owned()));
        }
        serde_json::from_slice(&line).map_err(|error| self.refuse(error.to_string()))
    }

    fn refuse(&self, reason: String) -> CliError {
        CliError::BadSnapshot { line: self.line, reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = r#"{"snapshot":{"format":1,"group":"group-x","at":7}}
{"object":{"id":"a","version":"v","value":"aGk=","expires":9}}
{"end":{"objects":1}}
"#;

    async fn ids(text: &str) -> Result<Vec<String>, String> {
        let mut lines =
            SnapshotReader::begin(text.as_bytes()).await.map_err(|error| error.to_string())?;
        let mut ids = Vec::new();
        while let Some(object) = lines.next().await.map_err(|error| error.to_string())? {
            ids.push(object.id);
        }
        Ok(ids)
    }

    #[tokio::test]
    async fn invalid_snapshot_reports_line_number() {
        assert_eq!(ids(WHOLE).await.unwrap(), ["a"]);
        let (cut, _) = WHOLE.rsplit_once("{\"end").unwrap();
        for (text, line) in [
            ("", "line 1"),
            (cut, "line 3"),
            (&*WHOLE.replace("\"format\":1", "\"format\":2"), "line 1"),
            (&*WHOLE.replace("\"objects\":1", "\"objects\":2"), "line 3"),
            (&*WHOLE.replace("\"value\"", "\"valu"), "line 2"),
        ] {
            let error = ids(text).await.unwrap_err();
            assert!(error.contains(line), "{error}");
        }
    }
}

#[cfg(test)]
mod golden {
    use super::{FORMAT, SnapshotLine};
    use nomad_doubles::golden::{all_versions, check_json, samples};

    #[test]
    fn snapshot_lines_match_and_decode() {
        let lines = samples::<SnapshotLine>();
        let texts = lines.iter().map(|line| serde_json::to_string(line).unwrap());
        check_json("file-snapshot", FORMAT, texts);
        for text in all_versions("file-snapshot") {
            serde_json::from_slice::<SnapshotLine>(&text).unwrap();
        }
    }
}
