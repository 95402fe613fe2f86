//! `nomad restore`: creates the objects of the snapshots on standard input, or of a chain.

use std::{
    fmt,
    io::{BufReader, stdin},
    mem::discriminant,
    num::NonZeroUsize,
    path::PathBuf,
    thread,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use http::{HeaderValue, Method, StatusCode, header};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{
    DeletedSubject, EXPIRES, SavedObject, SavedSegment,
    chain::Chain,
    reader::{SnapshotItem, SnapshotReader},
    revocations::{TargetRevocations, warn_of_absence},
    send_with_retry,
    triggers::{TargetTriggers, object_request},
    warn_of_limit,
};
use crate::{
    args::ConnectionArgs,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    network::world::WorldJson,
    node::status,
    objects::{CREATION_TIME, MODE, POSITION, POSITION_DETAIL},
    output::{
        format::{one_line, pluralize, print_status},
        progress::Progress,
    },
};
use nomad_client::operator::Status;

pub(crate) const RESTORE_HELP: &str = "\
Examples:
  nomad restore < objects.snapshot
  nomad restore --url http://127.0.0.1:8080 < objects.snapshot.gz
  cat newer.snapshot older.snapshot | nomad restore
  nomad restore --chain /backup/2027-01
  nomad restore --prefix player:7: --overwrite < objects.snapshot

Without --overwrite, existing objects are left unchanged. So an interrupted restore can be run again,
and of several snapshots with the same id the first wins. Restored objects get new versions, and are on a
majority of their replicas when the command returns. The network may have other groups than the one that
was saved, but its world must contain that one's. Progress goes to standard error.
Triggers are restored with their visits and waiting events, which needs the grant admin. Existing triggers
and subjects retain theirs. A restored webhook gets the waiting events at once; see --no-triggers.
History needs admin too. It is merged with the present history, and what was erased there stays erased.
Revocations need admin as well. They are restored first, with their times, and cannot be undone.";

/// `nomad restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Restore the last snapshot of the chain in this directory, instead of standard input
    #[arg(long, value_name = "DIR")]
    pub chain: Option<PathBuf>,
    /// Restore the chain's snapshot with this number instead of its last
    #[arg(long, value_name = "NUMBER", requires = "chain")]
    pub up_to: Option<NonZeroUsize>,
    /// Restore only the objects whose ids begin with this, with their history, and create no triggers, rules or revocations
    #[arg(long)]
    pub prefix: Option<String>,
    /// Replace existing objects too; of several snapshots with one id, the last then wins
    #[arg(long)]
    pub overwrite: bool,
    /// Create no triggers
    #[arg(long)]
    pub no_triggers: bool,
    /// Revoke no tokens or certificates
    #[arg(long)]
    pub no_revocations: bool,
    /// Restore although the snapshot is of another world
    #[arg(long)]
    pub ignore_world: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Number of objects that are restored concurrently. Each waits for disks and for other groups.
const RESTORES_MAX: usize = 64;
/// Total size of their values in base64, above which no more are started.
const RESTORE_BYTES_MAX: usize = 64 * 1024 * 1024;

enum RestoreOutcome {
    Restored,
    AlreadyExists,
    Expired,
    /// The events of a deleted subject, which is no object.
    Deleted,
    Segment {
        is_merged: bool,
    },
}

#[derive(Default)]
struct Counts {
    restored: u64,
    existing: u64,
    expired: u64,
    segments: u64,
    skipped_segments: u64,
}

impl Counts {
    fn add(&mut self, outcome: &RestoreOutcome) {
        *match outcome {
            RestoreOutcome::Restored => &mut self.restored,
            RestoreOutcome::AlreadyExists => &mut self.existing,
            RestoreOutcome::Expired => &mut self.expired,
            RestoreOutcome::Segment { is_merged: true } => &mut self.segments,
            RestoreOutcome::Segment { is_merged: false } => &mut self.skipped_segments,
            RestoreOutcome::Deleted => return,
        } += 1;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { restored, existing, expired, segments, .. } = self;
        write!(
            f,
            "{restored} objects restored, {existing} were there already, {expired} have expired"
        )?;
        if *segments > 0 {
            write!(f, "; {} of history merged", pluralize(*segments, "segment"))?;
        }
        Ok(())
    }
}

/// A restore in progress.
struct Restore<'a> {
    client: &'a ApiClient,
    args: &'a RestoreArgs,
    triggers: TargetTriggers,
    revocations: TargetRevocations,
    /// Each gives the size of its value too.
    writes: FuturesUnordered<LocalBoxFuture<'a, (usize, Result<RestoreOutcome, CliError>)>>,
    size_bytes: usize,
    /// Whether a token's bound may have hidden positions of the current snapshot.
    is_limited: bool,
    /// The prefixes of the segments that `--prefix` selects.
    segment_prefixes: Vec<String>,
}

/// Restores the input. Each run of lines of one kind is finished before the next begins.
/// After a failure, the writes in flight are completed and counted.
pub(crate) async fn restore(client: &ApiClient, args: &RestoreArgs) -> Result<Vec<u8>, CliError> {
    let obstacle = args.prefix.as_ref().map(|_| "--prefix creates no triggers");
    let obstacle = obstacle.or(args.no_triggers.then_some("--no-triggers is given"));
    let (mut input, triggers) = (read_input(args)?, TargetTriggers::fetch(client, obstacle).await?);
    let excluded = args.prefix.as_ref().map(|_| "--prefix restores only objects");
    let excluded = excluded.or(args.no_revocations.then_some("--no-revocations is given"));
    let writes = FuturesUnordered::new();
    let mut restore = Restore {
        client,
        args,
        triggers,
        revocations: TargetRevocations::new(excluded),
        writes,
        size_bytes: 0,
        is_limited: false,
        segment_prefixes: Vec::new(),
    };
    let (mut counts, mut progress) =
        (Counts::default(), Progress::new("restored", None).counting("objects and segments"));
    let (mut next, mut last_kind, mut result) = (None, None, None);
    loop {
        let may_start = |item: &mut SnapshotItem| {
            restore.writes.is_empty() || last_kind == Some(discriminant(&*item))
        };
        if let Some(item) = next.take_if(may_start).filter(|_| result.is_none()) {
            last_kind = Some(discriminant(&item));
            result = restore.start(item).await.err().map(Err);
        }
        let has_capacity =
            restore.writes.len() < RESTORES_MAX && restore.size_bytes < RESTORE_BYTES_MAX;
        tokio::select! {
            item = input.recv(), if result.is_none() && next.is_none() && has_capacity => {
                match item.unwrap_or_else(|| Err(reader_stopped())) {
                    Ok(Some(item)) => next = Some(item),
                    ended => result = Some(ended.map(drop)),
                }
            }
            Some((object_bytes, outcome)) = restore.writes.next() => {
                restore.size_bytes -= object_bytes;
                progress.add(1);
                match outcome {
                    Ok(outcome) => counts.add(&outcome),
                    Err(error) => result = result.filter(Result::is_err).or(Some(Err(error))),
                }
            }
            else => break,
        }
    }
    restore.triggers.finish();
    restore.revocations.finish();
    if counts.skipped_segments > 0 {
        print_status(&format!(
            "warning: left out {} of history; they need a history rule for their objects, and the grant admin",
            pluralize(counts.skipped_segments, "segment")
        ));
    }
    if let Some(Err(error)) = result {
        print_status(&format!("stopped: {counts}; the same input can be restored again"));
        return Err(error);
    }
    let mut lines = vec![counts.to_string()];
    for (count, thing) in
        [(restore.triggers.created, "trigger"), (restore.revocations.restored, "revocation")]
    {
        if count > 0 {
            lines.push(format!("{} restored", pluralize(count, thing)));
        }
    }
    Ok((lines.join("\n") + "\n").into_bytes())
}

impl Restore<'_> {
    async fn start(&mut self, item: SnapshotItem) -> Result<(), CliError> {
        let Self { client, args, .. } = *self;
        let is_selected = |id: &str| id.starts_with(args.prefix.as_deref().unwrap_or_default());
        match item {
            SnapshotItem::Start { world, limited_to, omitted, has_revocations } => {
                self.is_limited = limited_to.is_some();
                self.triggers.begin_snapshot();
                limited_to.iter().for_each(|subject| warn_of_limit(subject));
                omitted.iter().for_each(|it| print_status(&one_line(&format!("warning: {it}"))));
                if !has_revocations {
                    warn_of_absence(
                        "it was taken without the grant admin, or before release 0.5.0",
                    );
                }
                check_world(client, world.filter(|_| !args.ignore_world)).await?;
            }
            SnapshotItem::Revocations(saved) => self.revocations.restore(client, &saved).await?,
            SnapshotItem::Trigger(trigger) => self.triggers.restore(client, trigger).await?,
            SnapshotItem::Object(mut object) if is_selected(&object.id) => {
                self.triggers.retain(&mut object.triggers);
                let object_bytes = object.value.len();
                let removes_position =
                    args.overwrite && !self.is_limited && object.position.is_none();
                let write = restore_object(client, object, (args.overwrite, removes_position));
                self.size_bytes += object_bytes;
                self.writes.push(Box::pin(async move { (object_bytes, write.await) }));
            }
            SnapshotItem::Deleted(mut subject) if is_selected(&subject.id) => {
                self.triggers.retain(&mut subject.triggers);
                if !subject.triggers.is_empty() {
                    self.writes.push(Box::pin(async move {
                        (0, restore_deleted(client, &subject).await)
                    }));
                }
            }
            SnapshotItem::History(rule) => match &args.prefix {
                Some(prefix) => self.segment_prefixes.push(rule.segment_prefix(prefix)),
                None => rule.restore(client).await?,
            },
            SnapshotItem::Segment(segment)
                if args.prefix.is_none()
                    || self.segment_prefixes.iter().any(|it| segment.id.starts_with(it)) =>
            {
                self.size_bytes += segment.value.len();
                self.writes.push(Box::pin(async move {
                    let merged = segment.restore(client).await;
                    (
                        segment.value.len(),
                        merged.map(|is_merged| RestoreOutcome::Segment { is_merged }),
                    )
                }));
            }
            SnapshotItem::Object(_)
            | SnapshotItem::Deleted(_)
            | SnapshotItem::Segment(_)
            | SnapshotItem::End => {}
        }
        Ok(())
    }
}

/// Checks that every position of a snapshot's world is valid here, and means the same.
async fn check_world(client: &ApiClient, saved: Option<WorldJson>) -> Result<(), CliError> {
    let Some(saved) = saved else { return Ok(()) };
    let own = WorldJson::fetch(client).await?;
    let (from, into) = (saved.to_world(), own.to_world());
    let fits = from.bounds().corners().into_iter().all(|corner| into.bounds().contains(corner));
    if from.geometry == into.geometry && fits {
        return Ok(());
    }
    Err(CliError::OtherWorld { saved: saved.to_string(), own: own.to_string() })
}

/// Parses the input on a thread of its own, which an open pipe may block until the exit.
fn read_input(
    args: &RestoreArgs,
) -> Result<mpsc::Receiver<Result<Option<SnapshotItem>, CliError>>, CliError> {
    let (send, receive) = mpsc::channel(1);
    let last = args.up_to.map(NonZeroUsize::get);
    let chain = args.chain.as_ref().map(|dir| Chain::open(dir, last)).transpose()?;
    let objects = chain.as_ref().map(Chain::objects).transpose()?;
    let mut segments = chain.as_ref().map(Chain::segments).transpose()?;
    let read = move || {
        let mut reader = match objects {
            Some(file) => SnapshotReader::in_chain(BufReader::new(file)),
            None => SnapshotReader::new(stdin().lock()),
        };
        let mut next = || match (reader.next()?, &mut segments) {
            (None, Some(segments)) => Ok(segments
                .next_up_to(None)?
                .map(|it| SnapshotItem::Segment(SavedSegment { id: it.id, value: it.value }))),
            (item, _) => Ok(item),
        };
        loop {
            let item = next();
            let is_last = !matches!(item, Ok(Some(_)));
            if send.blocking_send(item).is_err() || is_last {
                return;
            }
        }
    };
    thread::Builder::new().spawn(read).map_err(CliError::setup("read the snapshot"))?;
    Ok(receive)
}

fn reader_stopped() -> CliError {
    CliError::setup("read the snapshot")(std::io::Error::other("its reader has stopped"))
}

/// Creates an object with the time of its position, its visits and its events. Returns whether it was absent.
async fn create(client: &ApiClient, id: &str, mut saved: Value) -> Result<bool, CliError> {
    saved.as_object_mut().map(|members| members.remove("id"));
    let request = || object_request(Method::PUT, id, "restore").json(saved.to_string());
    match send_with_retry(client, request).await {
        Err(error) if is_present(&error) => Ok(false),
        response => response.map(|_| true),
    }
}

fn is_present(error: &CliError) -> bool {
    matches!(error, CliError::Refused { refused, .. } if refused.status == StatusCode::PRECONDITION_FAILED)
}

async fn restore_deleted(
    client: &ApiClient,
    subject: &DeletedSubject,
) -> Result<RestoreOutcome, CliError> {
    create(client, &subject.id, json!(subject)).await.map(|_| RestoreOutcome::Deleted)
}

async fn restore_object(
    client: &ApiClient,
    object: SavedObject,
    (overwrites, removes_position): (bool, bool),
) -> Result<RestoreOutcome, CliError> {
    let has_more_than_value = object.position_time.is_some() || !object.triggers.is_empty();
    let created = match has_more_than_value {
        true => create(client, &object.id, json!(object)).await,
        false => Ok(false),
    };
    let written = match created {
        Ok(false) if overwrites || !has_more_than_value => {
            put(client, &object, (overwrites, removes_position)).await
        }
        // Only a write without a condition replaces a value that is lost.
        Err(CliError::Refused { refused, .. })
            if overwrites && refused.status == StatusCode::INTERNAL_SERVER_ERROR =>
        {
            put(client, &object, (overwrites, removes_position)).await
        }
        created => created,
    };
    match written {
        Ok(true) => Ok(RestoreOutcome::Restored),
        Ok(false) => Ok(RestoreOutcome::AlreadyExists),
        Err(error) => match object.expires {
            Some(at) if at <= node_time_secs(client).await? => {
                let SavedObject { id, triggers, .. } = object;
                if !triggers.is_empty() {
                    restore_deleted(client, &DeletedSubject { id, triggers }).await?;
                }
                Ok(RestoreOutcome::Expired)
            }
            _ => Err(error),
        },
    }
}

/// Writes an object as any client would. Returns whether it was written.
async fn put(
    client: &ApiClient,
    object: &SavedObject,
    (overwrites, removes_position): (bool, bool),
) -> Result<bool, CliError> {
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
    let safe = |method, suffix: &str| {
        let path = format!("/nomad/v1/objects/{}{suffix}", encode(&object.id));
        CliRequest::new(method, path, format!("restore {:?}", object.id))
            .header(MODE, HeaderValue::from_static("safe"))
    };
    let request = || {
        let mut request = safe(Method::PUT, "").body(value.clone());
        // A stored shape retains its meaning.
        request = request.header(
            header::HeaderName::from_static("nomad-long-sides"),
            HeaderValue::from_static("across"),
        );
        if !overwrites {
            request = request.header(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
        if let Some(kind) = &kind {
            request = request.header(header::CONTENT_TYPE, kind.clone());
        }
        for (name, text) in &position_headers {
            request = request.header(name.clone(), text.clone());
        }
        for (name, at) in [(CREATION_TIME, object.creation_time), (EXPIRES, object.expires)] {
            if let Some(at) = at {
                request = request.header(name, at.into());
            }
        }
        request
    };
    match send_with_retry(client, request).await {
        // A write without a position leaves the present one.
        Ok(_) if removes_position => {
            match send_with_retry(client, || safe(Method::DELETE, "/position")).await {
                Err(error) if !error.is_not_found() => Err(error),
                _ => Ok(true),
            }
        }
        Err(error) if is_present(&error) => Ok(false),
        response => response.map(|_| true),
    }
}

/// The node's time in Unix seconds.
async fn node_time_secs(client: &ApiClient) -> Result<u64, CliError> {
    let Status { at, .. } = client.send(status::status_request()).await?.json()?;
    Ok(at / 1000)
}
