//! Writes rows in batches, one batch at a time. All rows with one id take the same lane, so the
//! last of them wins.

use std::collections::{HashSet, VecDeque};

use http::StatusCode;
use serde::Deserialize;
use tokio::sync::mpsc;

use super::{
    batch::{BATCH_BYTES_MAX, Batches, OPERATIONS_MAX},
    put::{Put, TrackPart},
    record,
    tally::Outcome,
    tracks::history::{Histories, ReplacingRow, SentRow},
};
use crate::{
    bench::clock::now,
    client::CliRefusal,
    error::CliError,
    snapshot::{RETRY_DELAY, RETRY_TIMEOUT},
};
use nomad_core::group::StorageMode;

const TOO_LARGE: &str = "the value is larger than the node's node.storage.maxObjectBytes";

#[derive(Default, Deserialize)]
#[serde(default)]
struct OperationResult {
    status: u32,
    code: Option<String>,
    detail: Option<String>,
    ignored: bool,
}

/// The end of a batch.
#[derive(Default)]
struct Settled {
    outcomes: Vec<Outcome>,
    /// The moves that have succeeded. Their outcomes depend on the history.
    sent: Vec<SentRow>,
    /// The rows to send again, and the first reason for that.
    again: Vec<Put>,
    failure: Option<CliError>,
}

/// Writes the rows of `queue` until it is closed, and reports their outcomes batch by batch.
pub(super) async fn run(
    batches: &Batches<'_>,
    histories: &Histories<'_>,
    mode: StorageMode,
    mut queue: mpsc::Receiver<Put>,
    report: impl Fn(Vec<Outcome>),
) -> Result<(), CliError> {
    let (mut pending, mut bytes_max) = (VecDeque::new(), BATCH_BYTES_MAX);
    let mut failing_since = None;
    loop {
        if pending.is_empty() {
            let Some(put) = queue.recv().await else { return Ok(()) };
            pending.push_back(put);
        }
        // After a failure only the rows that are left are sent, so that the retries end.
        while failing_since.is_none()
            && pending.len() < OPERATIONS_MAX
            && let Ok(put) = queue.try_recv()
        {
            pending.push_back(put);
        }
        let mut batch = take_batch(&mut pending, bytes_max);
        // Only a safe move is in the history at once.
        let mode =
            if prepare_tracks(histories, &mut batch).await? { StorageMode::Safe } else { mode };
        let operations: Vec<_> = batch.iter().map(|put| put.operation.as_str()).collect();
        let Settled { mut outcomes, sent, again, failure } =
            match (batches.send(&operations, mode).await?, &batch[..]) {
                (Some(results), _) => settle(batch, results),
                (None, [put]) => Settled {
                    outcomes: vec![Outcome::Bad { line: put.line, reason: TOO_LARGE.into() }],
                    ..Settled::default()
                },
                (None, _) => {
                    bytes_max = operations.iter().map(|text| text.len()).sum::<usize>() / 2;
                    Settled { again: batch, ..Settled::default() }
                }
            };
        outcomes.extend(histories.check(&sent).await);
        again.into_iter().rev().for_each(|put| pending.push_front(put));
        let has_advanced = !outcomes.is_empty();
        report(outcomes);
        let since = failing_since.filter(|_| !has_advanced).unwrap_or_else(now);
        failing_since = failure.is_some().then_some(since);
        match failure {
            Some(error) if now() - since >= RETRY_TIMEOUT => return Err(error),
            Some(_) => tokio::time::sleep(RETRY_DELAY).await,
            None => {}
        }
    }
}

/// Like [`run`], for rows of tracks that go into the history alone.
pub(super) async fn run_history(
    histories: &Histories<'_>,
    replaces: bool,
    mut queue: mpsc::Receiver<Put>,
    report: impl Fn(Vec<Outcome>),
) -> Result<(), CliError> {
    let mut received = Vec::new();
    while queue.recv_many(&mut received, OPERATIONS_MAX).await > 0 {
        let mut pending = VecDeque::from(std::mem::take(&mut received));
        while !pending.is_empty() {
            let mut batch = take_batch(&mut pending, BATCH_BYTES_MAX);
            prepare_tracks(histories, &mut batch).await?;
            let parts = batch.iter_mut().filter_map(|put| put.track.take());
            let rows = Vec::from_iter(parts.map(|part| SentRow { row: part.row, is_late: false }));
            if !replaces {
                histories.add(&rows).await?;
            }
            report(histories.check(&rows).await);
        }
    }
    Ok(())
}

/// Runs the replacements that the rows ask for. Returns whether a history rule records some row.
async fn prepare_tracks(histories: &Histories<'_>, batch: &mut [Put]) -> Result<bool, CliError> {
    let mut replacing = Vec::new();
    let mut is_recorded = false;
    for TrackPart { row, replaces, previous_time } in
        batch.iter_mut().filter_map(|put| put.track.as_deref_mut())
    {
        is_recorded = is_recorded || histories.rule_of(&row.id).await.is_some();
        replacing.extend(
            std::mem::take(replaces).then_some(ReplacingRow { row, previous_time: *previous_time }),
        );
    }
    histories.replace(&replacing).await?;
    Ok(is_recorded)
}

/// Removes the first rows that fit into a batch, at least one.
fn take_batch(pending: &mut VecDeque<Put>, bytes_max: usize) -> Vec<Put> {
    let mut size_bytes = 0;
    let fits = |put: &&Put| {
        size_bytes += put.operation.len();
        size_bytes <= bytes_max
    };
    let count = pending.iter().take_while(fits).count().max(1);
    pending.drain(..count).collect()
}

fn settle(batch: Vec<Put>, results: Vec<OperationResult>) -> Settled {
    let Settled { mut outcomes, mut sent, mut again, mut failure } = Settled::default();
    let mut repeated_ids = HashSet::new();
    for (mut put, OperationResult { status, code, detail, ignored }) in
        batch.into_iter().zip(results)
    {
        let detail = detail.unwrap_or_default();
        let status =
            StatusCode::from_u16(status as u16).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        // A later row is repeated too, or the repetition of the earlier one would replace it.
        if repeated_ids.contains(&put.id_hash) {
            again.push(put);
        } else if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            let refused = Box::new(CliRefusal { status, code, detail, ..CliRefusal::default() });
            let what = format!("import line {}", put.line);
            failure.get_or_insert(CliError::Refused { what, refused, hint: "" });
            repeated_ids.insert(put.id_hash);
            again.push(put);
        } else if put.switch_after(status) {
            repeated_ids.insert(put.id_hash);
            again.push(put);
        } else if status.is_success() {
            match put.track {
                Some(part) => sent.push(SentRow { row: part.row, is_late: ignored }),
                None => outcomes.push(Outcome::Imported),
            }
        } else if record::has_expired(put.expires) {
            outcomes.push(Outcome::Expired);
        } else {
            outcomes.push(Outcome::Bad { line: put.line, reason: detail });
        }
    }
    Settled { outcomes, sent, again, failure }
}

#[cfg(test)]
mod tests {
    use super::{super::record::Record, *};

    fn puts(ids: &[&str]) -> Vec<Put> {
        let record = |id: &str| Record { id: id.to_owned(), ..Record::default() };
        ids.iter().zip(1..).map(|(id, line)| Put::of(line, &record(id)).unwrap()).collect()
    }

    #[test]
    fn rows_after_a_transient_failure_of_their_id_are_repeated_in_order() {
        let result =
            |status| OperationResult { status, detail: Some("why".into()), ..Default::default() };
        let results = [201, 503, 201, 204, 400].map(result).into();
        let Settled { outcomes, again, failure, .. } =
            settle(puts(&["a", "a", "b", "a", "c"]), results);
        let bad = Outcome::Bad { line: 5, reason: "why".to_owned() };
        assert_eq!(outcomes, [Outcome::Imported, Outcome::Imported, bad]);
        assert_eq!(again.iter().map(|put| put.line).collect::<Vec<_>>(), [2, 4]);
        assert_eq!(failure.unwrap().to_string(), "cannot import line 2: why");
    }

    #[test]
    fn batch_has_the_rows_that_fit_and_at_least_one() {
        let mut pending = VecDeque::from(puts(&["a", "b", "c", "d"]));
        let size_bytes = pending[0].operation.len();
        assert_eq!(take_batch(&mut pending, 2 * size_bytes + 1).len(), 2);
        assert_eq!(take_batch(&mut pending, 0)[0].line, 3);
    }
}
