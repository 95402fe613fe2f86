//! `nomad snapshot` and `nomad restore`: export a network's objects, and import them into any
//! network.
//!
//! The format is JSON lines: a header, one line per object, and a trailer with the object count,
//! which reveals truncation. With triggers, the fences come first, then the triggers, the other objects,
//! and the deleted subjects whose events wait. History rules and their waiting positions precede all of these,
//! and the revocations come directly after the header.

mod chain;
mod history;
pub(super) mod listing;
mod reader;
mod restore;
mod revocations;
mod triggers;

use std::{
    collections::BTreeSet,
    io::{Write, stdout},
    path::PathBuf,
    pin::pin,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::{Args, builder::NonEmptyStringValueParser};
use futures::{StreamExt as _, stream};
use http::{HeaderName, HeaderValue, Method, header};
use serde::{Deserialize, Serialize};

pub(super) use self::restore::{RESTORE_HELP, RestoreArgs, restore};
pub(super) use self::{chain::ChainError, listing::ListedObject};
use self::{
    history::{SavedHistory, SavedHistoryRule, SavedSegment},
    listing::{list, read_segments},
    revocations::SavedRevocation,
    triggers::{SavedState, SavedTrigger, SavedTriggers},
};
use super::{
    args::ConnectionArgs,
    client::{ApiClient, CliRequest, CliResponse, encode},
    error::CliError,
    objects::{CREATION_TIME, MODE, POSITION, POSITION_DETAIL},
    output::FileMark,
};
use crate::{
    network::world::WorldJson,
    node::status,
    objects::list::{HistoryArgs, ObjectsPage, Scope},
    output::{
        format::{pluralize, print_status},
        progress::Progress,
    },
};
use nomad_client::{operator::Status, transport::Retry};
use nomad_core::{
    access::{Access, Grant},
    model::{hlc, object::Version},
    revocation::RESTORED_MAX,
};

pub(crate) const SNAPSHOT_HELP: &str = "\
Examples:
  nomad snapshot > objects.snapshot
  kubectl exec nomad-0 -- nomad snapshot | gzip > objects.snapshot.gz
  nomad snapshot --chain /backup/2027-01
  nomad snapshot --group group-5kAXWHr5 > group.snapshot
  nomad snapshot | sed 1d | jq -r '.object.id // empty'

A snapshot has the objects, the times of their positions, their history, the triggers with their visits
and waiting events, and the revocations. With security, history needs the grant history:*, triggers events:*,
and webhooks and revocations admin.
Each object is saved as it was at some moment while the command ran, so the snapshot includes writes that
were acknowledged before. Only a very recent fast write accepted by another node may be missing.
If a group does not answer, the command fails, and removes what it wrote if the output is a file. Progress
goes to standard error.
With --chain, only the first snapshot has the whole history, and an interrupted one continues at the next run.";

/// `nomad snapshot`.
#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    /// Save only the objects of this group, and no triggers
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub group: Option<String>,
    /// Add a snapshot to the chain in this directory, with only the history that has changed since the last one
    #[arg(long, value_name = "DIR", conflicts_with = "group")]
    pub chain: Option<PathBuf>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// The format of a single snapshot. Those of format 1 and 2 are still read.
const FORMAT: u32 = 3;
/// The objects of a snapshot in a chain. They lack the stored segments, so they are not restored alone.
const FORMAT_IN_CHAIN: u32 = 4;
/// The first byte of gzip data, which starts no text.
pub(super) const GZIP_MAGIC: u8 = 0x1f;
/// Number of objects that are read concurrently.
pub(super) const READS_MAX: usize = 16;
/// The time for which a request to a temporarily unavailable node is repeated, and the delay.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(250);
pub(super) const RETRY: Retry = Retry {
    delay: RETRY_DELAY,
    within: RETRY_TIMEOUT,
    attempts_max: usize::MAX,
    without_response: false,
};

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
        /// Release 28ebe2e5 neither writes nor reads this and the next.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        world: Option<WorldJson>,
        /// The subject whose grants may have hidden objects or positions.
        #[serde(default, rename = "limitedTo", skip_serializing_if = "Option::is_none")]
        limited_to: Option<String>,
        /// What the snapshot lacks of the triggers, as warnings.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        omitted: Vec<String>,
        /// Whether the snapshot has all revocations, which may be none.
        #[serde(default, rename = "hasRevocations")]
        has_revocations: bool,
    },
    Object(SavedObject),
    Trigger(SavedTrigger),
    Deleted(DeletedSubject),
    /// The trailer.
    End {
        objects: u64,
    },
    History(SavedHistoryRule),
    Segment(SavedSegment),
    Revocations(Vec<SavedRevocation>),
}

/// An object with all client-settable attributes.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SavedObject {
    pub id: String,
    /// Version in the source group. A restore assigns a new one.
    version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Unix seconds. Release d81b4b0 neither writes nor reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    creation_time: Option<u64>,
    /// Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    /// `x,y` or `x,y,z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// The position's payload, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_detail: Option<String>,
    /// Unix milliseconds. Release e96d2aa9 neither writes nor reads this and the next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_time: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    triggers: Vec<SavedState>,
    /// In base64.
    pub value: String,
}

/// A subject that was deleted or had expired, and whose events were waiting.
#[derive(Debug, Serialize, Deserialize)]
struct DeletedSubject {
    id: String,
    triggers: Vec<SavedState>,
}

/// Writes all objects to standard output, each as of some moment during the call. After a failure,
/// an output file is as it was before; other outputs lack the trailer.
pub(super) async fn save(client: &ApiClient, args: &SnapshotArgs) -> Result<(), CliError> {
    if let Some(dir) = &args.chain {
        return chain::save(client, dir).await;
    }
    let contents = args.group.as_deref().map_or(Contents::All, Contents::Group);
    let mark = FileMark::of(stdout());
    let saved = write_all(client, contents, &mut stdout()).await.map(drop);
    // What the output still buffers must not follow the roll-back.
    let saved = saved.and(stdout().flush().map_err(CliError::from));
    if saved.is_err()
        && let Some(Err(error)) = mark.map(FileMark::roll_back)
    {
        print_status(&format!("the output is an incomplete snapshot: {error}"));
    }
    saved
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents<'a> {
    All,
    Group(&'a str),
    /// All but the stored segments.
    WithoutSegments,
}

/// Returns the history rules that the snapshot has.
async fn write_all(
    client: &ApiClient,
    contents: Contents<'_>,
    out: &mut dyn Write,
) -> Result<SavedHistory, CliError> {
    let only = if let Contents::Group(group) = contents { Some(group) } else { None };
    let Status { group, at, .. } = client.send(status::status_request()).await?.json()?;
    let scope = Scope::network_or(only);
    // Nothing is written if a group is missing from the start.
    send_with_retry(client, || scope.request("")).await?;
    let (world, limited_to) = (WorldJson::fetch(client).await?, limited_subject(client).await?);
    limited_to.iter().for_each(|subject| warn_of_limit(subject));
    let (triggers, mut omitted) = SavedTriggers::fetch(client).await?.select(only.is_some());
    let history = SavedHistory::fetch(client).await?;
    omitted.extend(history.omitted(only.is_some()));
    omitted.iter().for_each(|it| print_status(&format!("warning: {it}")));
    let revoked = revocations::fetch(client).await?;
    let has_revocations = revoked.is_some();
    if !has_revocations {
        revocations::warn_of_absence("they need the grant admin");
    }
    let revoked = revoked.unwrap_or_default();
    let format = if contents == Contents::WithoutSegments { FORMAT_IN_CHAIN } else { FORMAT };
    let group = only.map(Into::into).or(group);
    write(
        out,
        &SnapshotLine::Snapshot {
            format,
            group,
            at,
            world: Some(world),
            limited_to,
            omitted,
            has_revocations,
        },
    )?;
    for part in revoked.chunks(RESTORED_MAX) {
        write(out, &SnapshotLine::Revocations(part.to_vec()))?;
    }
    history.write_rules(client, scope, out).await?;

    let progress = Progress::new("saved", None);
    let mut writer = Writer {
        out,
        segments: HistoryArgs { no_history: contents == Contents::WithoutSegments },
        client,
        scope,
        triggers: &triggers,
        history: &history,
        saved: Vec::new(),
        deleted: triggers::deleted_ids(client, "triggers", triggers.iter().map(SavedTrigger::name))
            .await?,
        objects: 0,
        events: 0,
        progress,
    };
    for prefix in BTreeSet::from_iter(triggers.iter().filter_map(SavedTrigger::fences)) {
        match writer.write_prefix(prefix).await {
            Err(error) if error.is_denied() => {}
            written => written?,
        }
    }
    triggers
        .iter()
        .try_for_each(|trigger| write(writer.out, &SnapshotLine::Trigger(trigger.clone())))?;
    writer.write_prefix("").await?;
    writer.write_deleted().await?;
    let Writer { objects, events, out, .. } = writer;
    write(out, &SnapshotLine::End { objects })?;
    print_status(&match triggers.len() as u64 {
        0 => format!("{objects} objects"),
        count => format!(
            "{objects} objects, {}, {}",
            pluralize(count, "trigger"),
            pluralize(events, "waiting event")
        ),
    });
    if !history.rules.is_empty() {
        print_status(&format!(
            "with the history of {}",
            pluralize(history.rules.len() as u64, "rule")
        ));
    }
    if !revoked.is_empty() {
        print_status(&format!("with {}", pluralize(revoked.len() as u64, "revocation")));
    }
    Ok(history)
}

struct Writer<'a> {
    out: &'a mut dyn Write,
    segments: HistoryArgs,
    client: &'a ApiClient,
    scope: Scope<'a>,
    triggers: &'a [SavedTrigger],
    history: &'a SavedHistory,
    /// The prefixes whose objects are written.
    saved: Vec<&'a str>,
    /// The subjects that were deleted with waiting events at the start, and are not written yet.
    deleted: BTreeSet<String>,
    objects: u64,
    events: u64,
    progress: Progress,
}

impl<'a> Writer<'a> {
    async fn write_prefix(&mut self, prefix: &'a str) -> Result<(), CliError> {
        let (client, triggers, mut cursor) = (self.client, self.triggers, None);
        let read = async |item: ListedObject| match triggers
            .iter()
            .any(|it| item.id.starts_with(it.subjects()))
        {
            true => triggers::read_subject(client, &item.id).await,
            false => Ok(read(client, &item).await?.map(SnapshotLine::Object)),
        };
        let listing = self.scope.request(prefix).query([self.segments.parameter()]);
        loop {
            let ObjectsPage { mut items, next, .. } = list(client, &listing, cursor).await?;
            items.retain(|item| !self.saved.iter().any(|saved| item.id.starts_with(saved)));
            let history = self.history;
            let is_segment = |item: &ListedObject| history.is_segment(&item.id);
            for run in items.chunk_by(|a, b| is_segment(a) == is_segment(b)) {
                if run.iter().all(is_segment) {
                    self.write_segments(run.to_vec()).await?;
                    continue;
                }
                let mut lines = stream::iter(run.to_vec()).map(&read).buffered(READS_MAX);
                while let Some(line) = lines.next().await {
                    if let Some(line @ SnapshotLine::Object(_)) = line? {
                        self.write(&line)?;
                    }
                }
            }
            cursor = next;
            if cursor.is_none() {
                self.saved.push(prefix);
                return Ok(());
            }
        }
    }

    async fn write_segments(&mut self, listed: Vec<ListedObject>) -> Result<(), CliError> {
        let mut segments = pin!(read_segments(self.client, listed));
        while let Some(segment) = segments.next().await {
            if let Some(stored) = segment? {
                self.write(&SnapshotLine::Segment(SavedSegment {
                    id: stored.id,
                    value: stored.value,
                }))?;
            }
        }
        Ok(())
    }

    /// A subject that was deleted at the start may have been created since the listing has passed it.
    async fn write_deleted(&mut self) -> Result<(), CliError> {
        let (client, mut ids) = (
            self.client,
            triggers::deleted_ids(
                self.client,
                "triggers",
                self.triggers.iter().map(SavedTrigger::name),
            )
            .await?,
        );
        ids.extend(self.deleted.iter().cloned());
        let mut lines = stream::iter(ids)
            .map(async |id| triggers::read_subject(client, &id).await)
            .buffered(READS_MAX);
        while let Some(line) = lines.next().await {
            match line? {
                Some(SnapshotLine::Object(object)) if !self.deleted.contains(&object.id) => {}
                line => line.map_or(Ok(()), |line| self.write(&line))?,
            }
        }
        Ok(())
    }

    fn write(&mut self, line: &SnapshotLine) -> Result<(), CliError> {
        if let SnapshotLine::Object(SavedObject { triggers, .. })
        | SnapshotLine::Deleted(DeletedSubject { triggers, .. }) = line
        {
            self.events += triggers.iter().map(|state| state.waiting).sum::<u64>();
        }
        if let SnapshotLine::Object(object) = line {
            self.objects += 1;
            self.deleted.remove(&object.id);
        }
        self.progress.add(1);
        write(self.out, line)
    }
}

/// The client's credential.
#[derive(Deserialize)]
struct Identity {
    subject: Option<String>,
    grants: Vec<String>,
}

impl Identity {
    async fn fetch(client: &ApiClient) -> Result<Self, CliError> {
        let request = || CliRequest::get("/nomad/v1/whoami", "get the grants");
        send_with_retry(client, request).await?.json()
    }

    fn is_admin(&self) -> bool {
        self.grants.iter().any(|grant| matches!(grant.parse::<Grant>(), Ok(Grant::Admin)))
    }
}

/// Returns the client's subject if it may not see every object and position.
pub(super) async fn limited_subject(client: &ApiClient) -> Result<Option<String>, CliError> {
    let Identity { subject, grants } = Identity::fetch(client).await?;
    let grants: Vec<Grant> = grants.iter().filter_map(|grant| grant.parse().ok()).collect();
    Ok(subject.filter(|it| !Access::new(it, &grants).is_ok_and(|access| access.sees_everything())))
}

pub(super) fn warn_of_limit(subject: &str) {
    print_status(&format!(
        "warning: this has only what the subject {subject:?} may see; all objects need the grant \
         read:* without within"
    ));
}

fn write(out: &mut dyn Write, line: &SnapshotLine) -> Result<(), CliError> {
    let mut text = serde_json::to_vec(line).map_err(CliError::setup("write the snapshot"))?;
    text.push(b'\n');
    Ok(out.write_all(&text)?)
}

/// Reads a listed object. `None` if it has been deleted since.
///
/// Takes the newer result of both modes: a safe read misses a fast write that only this node has, and
/// a fast read may return a stale value or position. The value is fetched twice only if they differ.
pub(super) async fn read(
    client: &ApiClient,
    listed: &ListedObject,
) -> Result<Option<SavedObject>, CliError> {
    let send = async |method: Method, mode: &'static str| {
        let request = || {
            let path = format!("/nomad/v1/objects/{}", encode(&listed.id));
            let request = CliRequest::new(method.clone(), path, format!("get {:?}", listed.id));
            request.header(MODE, HeaderValue::from_static(mode))
        };
        match send_with_retry(client, request).await {
            Err(error) if error.is_not_found() => Ok(None),
            response => response.map(Some),
        }
    };
    let mut found = send(Method::GET, "safe").await?;
    if versions(send(Method::HEAD, "fast").await?.as_ref()) > versions(found.as_ref()) {
        let fast = send(Method::GET, "fast").await?;
        // A stale copy of a deleted object is older than the listing.
        let is_listed = |(version, _)| version >= parse_version(&listed.version);
        if versions(fast.as_ref()).is_some_and(is_listed) {
            found = [found, fast].into_iter().flatten().max_by_key(|it| versions(Some(it)));
        }
    }
    // A live position is no part of a snapshot.
    if found.as_ref().is_some_and(|it| it.header("nomad-position-live").is_some())
        && let Some(SnapshotLine::Object(committed)) =
            triggers::read_subject(client, &listed.id).await?
    {
        return Ok(Some(committed));
    }
    Ok(found.map(|response| SavedObject::of(listed, &response)))
}

/// Returns the versions of a response's value and position.
fn versions(response: Option<&CliResponse>) -> Option<(Option<Version>, Option<Version>)> {
    let response = response?;
    let moved = response.header("nomad-position-version");
    Some((response.version().and_then(parse_version), moved.and_then(parse_version)))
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
        let seconds = |name: HeaderName| response.header(name.as_str())?.parse().ok();
        let moved = versions(Some(response)).and_then(|(_, moved)| moved);
        Self {
            id: listed.id.clone(),
            version: response.version().unwrap_or_default().to_owned(),
            content_type: kind.map(str::to_owned),
            creation_time: seconds(CREATION_TIME).or(listed.creation_time),
            expires: seconds(EXPIRES),
            position: response.header(POSITION.as_str()).map(str::to_owned),
            position_detail: response.header(POSITION_DETAIL.as_str()).map(str::to_owned),
            position_time: moved
                .filter(|_| response.header(POSITION.as_str()).is_some())
                .map(|it| hlc::to_wall(it).0),
            triggers: Vec::new(),
            value: STANDARD.encode(&response.body),
        }
    }
}

/// Retries transient errors, such as an election or overload, for a bounded time.
pub(super) async fn send_with_retry(
    client: &ApiClient,
    make_request: impl FnOnce() -> CliRequest,
) -> Result<CliResponse, CliError> {
    client.send_with_retry(make_request(), RETRY, |error| error).await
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
