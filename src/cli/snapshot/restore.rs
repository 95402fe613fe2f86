//! `nomad restore`: creates the objects of the snapshots on standard input.

use std::{fmt, io::stdin, thread};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, stream::FuturesUnordered};
use http::{HeaderValue, Method, StatusCode, header};
use tokio::sync::mpsc;

use super::{
    EXPIRES, SavedObject,
    reader::{SnapshotItem, SnapshotReader},
    send_with_retry, warn_of_limit,
};
use crate::{
    args::ConnectionArgs,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    format::print_status,
    objects::{CREATION_TIME, MODE, POSITION, POSITION_DETAIL},
    progress::Progress,
    status,
    world::WorldJson,
};
use nomad_client::operator::Status;

pub(crate) const RESTORE_HELP: &str = "\
Examples:
  nomad restore < objects.snapshot
  nomad restore --url http://127.0.0.1:8080 < objects.snapshot.gz
  cat newer.snapshot older.snapshot | nomad restore
  nomad restore --prefix player:7: --overwrite < objects.snapshot

Without --overwrite, existing objects are left unchanged. So an interrupted restore can be run again,
and of several snapshots with the same id the first wins. Restored objects get new versions, and are on a
majority of their replicas when the command returns. The network may have other groups than the one that
was saved, but its world must contain that one's. Progress goes to standard error.";

/// `nomad restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Restore only the objects whose ids begin with this
    #[arg(long)]
    pub prefix: Option<String>,
    /// Replace existing objects too; of several snapshots with one id, the last then wins
    #[arg(long)]
    pub overwrite: bool,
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
}

#[derive(Default)]
struct Counts {
    restored: u64,
    existing: u64,
    expired: u64,
}

impl Counts {
    fn add(&mut self, outcome: &RestoreOutcome) {
        *match outcome {
            RestoreOutcome::Restored => &mut self.restored,
            RestoreOutcome::AlreadyExists => &mut self.existing,
            RestoreOutcome::Expired => &mut self.expired,
        } += 1;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { restored, existing, expired } = self;
        write!(
            f,
            "{restored} objects restored, {existing} were there already, {expired} have expired"
        )
    }
}

/// Restores the objects on standard input. Each snapshot is finished before the next begins. After a
/// failure, the writes in flight are completed and counted.
pub(crate) async fn restore(client: &ApiClient, args: &RestoreArgs) -> Result<Vec<u8>, CliError> {
    let (mut input, prefix) = (read_input()?, args.prefix.as_deref().unwrap_or_default());
    let (mut counts, mut progress) = (Counts::default(), Progress::new("restored", None));
    let (mut writes, mut size_bytes) = (FuturesUnordered::new(), 0);
    let (mut is_draining, mut is_limited, mut result) = (false, false, None);
    loop {
        is_draining &= !writes.is_empty();
        let has_capacity = writes.len() < RESTORES_MAX && size_bytes < RESTORE_BYTES_MAX;
        tokio::select! {
            item = input.recv(), if result.is_none() && !is_draining && has_capacity => {
                match item.unwrap_or_else(|| Err(reader_stopped())) {
                    Ok(Some(SnapshotItem::Start { world, limited_to })) => {
                        is_limited = limited_to.is_some();
                        limited_to.iter().for_each(|subject| warn_of_limit(subject));
                        let world = world.filter(|_| !args.ignore_world);
                        result = check_world(client, world).await.err().map(Err);
                    }
                    Ok(Some(SnapshotItem::Object(object))) if !object.id.starts_with(prefix) => {}
                    Ok(Some(SnapshotItem::Object(object))) => {
                        let object_bytes = object.value.len();
                        size_bytes += object_bytes;
                        // A token's bound may have hidden the position.
                        let removes_position = args.overwrite && !is_limited && object.position.is_none();
                        let write = restore_object(client, object, (args.overwrite, removes_position));
                        writes.push(async move { (object_bytes, write.await) });
                    }
                    Ok(Some(SnapshotItem::End)) => is_draining = true,
                    ended => result = Some(ended.map(drop)),
                }
            }
            Some((object_bytes, outcome)) = writes.next() => {
                size_bytes -= object_bytes;
                progress.add(1);
                match outcome {
                    Ok(outcome) => counts.add(&outcome),
                    Err(error) => result = result.filter(Result::is_err).or(Some(Err(error))),
                }
            }
            else => break,
        }
    }
    if let Some(Err(error)) = result {
        print_status(&format!("stopped: {counts}; the same input can be restored again"));
        return Err(error);
    }
    Ok(format!("{counts}\n").into_bytes())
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

/// Parses standard input on a thread of its own, which an open pipe may block until the exit.
fn read_input() -> Result<mpsc::Receiver<Result<Option<SnapshotItem>, CliError>>, CliError> {
    let (send, receive) = mpsc::channel(1);
    let read = move || {
        let mut reader = SnapshotReader::new(stdin().lock());
        loop {
            let item = reader.next();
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

async fn restore_object(
    client: &ApiClient,
    object: SavedObject,
    (overwrites, removes_position): (bool, bool),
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
    let safe = |method, suffix: &str| {
        let path = format!("/nomad/v1/objects/{}{suffix}", encode(&object.id));
        CliRequest::new(method, path, format!("restore {:?}", object.id))
            .header(MODE, HeaderValue::from_static("safe"))
    };
    let request = || {
        let mut request = safe(Method::PUT, "").body(value.clone());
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
                _ => Ok(RestoreOutcome::Restored),
            }
        }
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
    let Status { at, .. } = client.send(status::status_request()).await?.json()?;
    Ok(at / 1000)
}
