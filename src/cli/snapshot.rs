//! `nomad snapshot` and `nomad restore`: the objects of a node's group as a file, and back into any group.
//!
//! The file is text. Each line is a JSON document: first what it is, then an object a line, last how many there were. So a file that
//! is cut off is known as such.

use std::{pin::pin, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderName, HeaderValue, Method, StatusCode, header};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader, stdin};

use super::{
    error::CliError,
    objects::{MODE, POSITION, POSITION_DETAIL},
    output,
    rest::{CliAnswer, CliRequest, Rest, encode},
    shown::say,
    status::{self, StatusPage},
};
use nomad_core::model::object::Version;

/// The format that is written, and the only one that is read.
const FORMAT: u32 = 1;
/// How many objects are on their way at the same time.
const AT_ONCE: usize = 16;
/// The longest line: the largest object in base64, and what is around it.
const LINE_BYTES_MAX: u64 = 96 * 1024 * 1024;
/// How often a node is asked that is not available at the moment, and the pause between: ten seconds in all.
const TRIES: u32 = 40;
const PAUSE: Duration = Duration::from_millis(250);

const EXPIRES: HeaderName = HeaderName::from_static("nomad-expires");

/// A line of the file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum SnapshotLine {
    /// The first one.
    Snapshot { format: u32, group: Option<String>, at: u64 },
    /// One for each object.
    Object(SavedObject),
    /// The last one.
    End { objects: u64 },
}

/// An object with all that a client can say of it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedObject {
    id: String,
    /// Its version in the group that it comes from. It gets a new one.
    version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// In seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires: Option<u64>,
    /// Where it stands: x,y or x,y,z.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    position: Option<String>,
    /// What was told with its position, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    position_detail: Option<String>,
    /// In base64.
    value: String,
}

/// A page of the listing.
#[derive(Debug, Deserialize)]
struct SnapshotPage {
    items: Vec<ToSave>,
    next: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ToSave {
    id: String,
    version: String,
    content_type: Option<String>,
}

/// What became of an object that was to be put back.
enum PutBack {
    Done,
    WasThere,
    HasExpired,
}

// ---- out ----

/// Writes all objects to standard output, each as it is at some moment from now on.
pub(super) async fn save(rest: &Rest) -> Result<(), CliError> {
    let StatusPage { group, at, .. } = rest.send(status::ask()).await?.json()?;
    write(&SnapshotLine::Snapshot { format: FORMAT, group, at })?;
    let (mut objects, mut cursor) = (0, None);
    loop {
        let ask = || {
            let ask = CliRequest::get("/nomad/v1/objects", "list the objects");
            ask.query([("cursor", cursor.clone())])
        };
        let page: SnapshotPage = insist(rest, ask).await?.json()?;
        let mut read = stream::iter(&page.items).map(|item| read(rest, item)).buffered(AT_ONCE);
        while let Some(object) = read.next().await {
            if let Some(object) = object? {
                write(&SnapshotLine::Object(object))?;
                objects += 1;
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            write(&SnapshotLine::End { objects })?;
            say(&format!("{objects} objects"));
            return Ok(());
        }
    }
}

fn write(line: &SnapshotLine) -> Result<(), CliError> {
    let mut text = serde_json::to_vec(line).map_err(CliError::setup("write the snapshot"))?;
    text.push(b'\n');
    output::write(&text)
}

/// Reads an object that was listed, in that version or a newer one. `None`: it has gone since.
///
/// A fast write may be on the asked node alone, where a safe read does not look, and a fast read may find an older copy.
async fn read(rest: &Rest, listed: &ToSave) -> Result<Option<SavedObject>, CliError> {
    let mut found: Option<SavedObject> = None;
    for mode in ["fast", "safe"] {
        let ask = || {
            let path = format!("/nomad/v1/objects/{}", encode(&listed.id));
            let ask = CliRequest::get(path, format!("get {:?}", listed.id));
            ask.header(MODE, HeaderValue::from_static(mode))
        };
        let answer = match insist(rest, ask).await {
            Err(error) if error.is_missing() => continue,
            answer => answer?,
        };
        let object = SavedObject::of(listed, &answer);
        let is_newer = |than: &SavedObject| order(&object.version) > order(&than.version);
        if found.as_ref().is_none_or(is_newer) {
            found = Some(object);
        }
        if found.as_ref().is_some_and(|found| order(&found.version) >= order(&listed.version)) {
            break;
        }
    }
    Ok(found)
}

/// Versions in their order; one that cannot be read is older than all.
fn order(version: &str) -> Option<Version> {
    version.parse().ok()
}

impl SavedObject {
    fn of(listed: &ToSave, answer: &CliAnswer) -> Self {
        // Of an object without a type, the answer has one all the same.
        let of_bytes =
            |kind: &&str| listed.content_type.is_some() || *kind != "application/octet-stream";
        let kind = answer.header(header::CONTENT_TYPE.as_str()).filter(of_bytes);
        Self {
            id: listed.id.clone(),
            version: answer.version().unwrap_or_default().to_owned(),
            content_type: kind.map(str::to_owned),
            expires: answer.header(EXPIRES.as_str()).and_then(|at| at.parse().ok()),
            position: answer.header(POSITION.as_str()).map(str::to_owned),
            position_detail: answer.header(POSITION_DETAIL.as_str()).map(str::to_owned),
            value: STANDARD.encode(&answer.body),
        }
    }
}

// ---- back ----

/// Puts the objects on standard input back. What is there stays as it is.
pub(super) async fn restore(rest: &Rest) -> Result<Vec<u8>, CliError> {
    let lines = SnapshotReader::begin(BufReader::new(stdin())).await?;
    let objects = stream::try_unfold(lines, async |mut lines| {
        Ok::<_, CliError>(lines.next().await?.map(|object| (object, lines)))
    });
    let mut put =
        pin!(objects.map_ok(|object| put_back(rest, object)).try_buffer_unordered(AT_ONCE));
    let (mut done, mut there, mut expired) = (0_u64, 0_u64, 0_u64);
    while let Some(outcome) = put.try_next().await? {
        match outcome {
            PutBack::Done => done += 1,
            PutBack::WasThere => there += 1,
            PutBack::HasExpired => expired += 1,
        }
    }
    let text =
        format!("{done} objects restored, {there} were there already, {expired} have expired\n");
    Ok(text.into_bytes())
}

async fn put_back(rest: &Rest, object: SavedObject) -> Result<PutBack, CliError> {
    let unreadable = |what: &str| CliError::Unsendable {
        what: "an object of the snapshot",
        reason: format!("{:?}: {what}", object.id),
    };
    let value = STANDARD.decode(&object.value).map_err(|error| unreadable(&error.to_string()))?;
    let value = Bytes::from(value);
    let kind = object.content_type.as_deref().map(HeaderValue::from_str).transpose();
    let kind = kind.map_err(|error| unreadable(&error.to_string()))?;
    let place = [(POSITION, &object.position), (POSITION_DETAIL, &object.position_detail)];
    let place = place.into_iter().filter_map(|(name, text)| Some((name, text.as_deref()?)));
    let place: Result<Vec<_>, _> =
        place.map(|(name, text)| HeaderValue::from_str(text).map(|text| (name, text))).collect();
    let place = place.map_err(|error| unreadable(&error.to_string()))?;
    let ask = || {
        let path = format!("/nomad/v1/objects/{}", encode(&object.id));
        let mut ask = CliRequest::new(Method::PUT, path, format!("restore {:?}", object.id))
            .body(value.clone())
            .header(MODE, HeaderValue::from_static("safe"))
            .header(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        if let Some(kind) = &kind {
            ask = ask.header(header::CONTENT_TYPE, kind.clone());
        }
        for (name, text) in &place {
            ask = ask.header(name.clone(), text.clone());
        }
        match object.expires {
            Some(at) => ask.header(EXPIRES, at.into()),
            None => ask,
        }
    };
    match insist(rest, ask).await {
        Ok(_) => Ok(PutBack::Done),
        Err(CliError::Refused { refused, .. })
            if refused.status == StatusCode::PRECONDITION_FAILED =>
        {
            Ok(PutBack::WasThere)
        }
        Err(error) => match object.expires {
            Some(at) if at <= time_at(rest).await? => Ok(PutBack::HasExpired),
            _ => Err(error),
        },
    }
}

/// The node's time in seconds since 1970.
async fn time_at(rest: &Rest) -> Result<u64, CliError> {
    let StatusPage { at, .. } = rest.send(status::ask()).await?.json()?;
    Ok(at / 1000)
}

/// Asks again while the node is not available, within limits: it may be electing, or have too much to do.
async fn insist(rest: &Rest, ask: impl Fn() -> CliRequest) -> Result<CliAnswer, CliError> {
    for _ in 1..TRIES {
        match rest.send(ask()).await {
            Err(error) if error.is_passing() => tokio::time::sleep(PAUSE).await,
            answer => return answer,
        }
    }
    rest.send(ask()).await
}

/// Reads a snapshot line by line, and finds out whether it is whole.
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
            _ => Err(lines.refuse("its first line is not there".to_owned())),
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
            return Err(self.refuse("it ends before its last line: a part is missing".to_owned()));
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
    async fn a_snapshot_is_read_whole_or_the_line_is_named_that_is_wrong() {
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
