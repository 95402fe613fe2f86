//! `nomad history purge`: removes the hidden positions from the segments, and then has all nodes compact their stores.

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use tokio::time::sleep;

use super::{PATH, rules_request};
use crate::{
    client::{ApiClient, CliRequest},
    error::CliError,
    output::{
        format::{one_line, pluralize},
        progress::{Progress, Waiting},
    },
    snapshot::send_with_retry,
};
use nomad_client::operator::HistoryRuleList;
use nomad_ports::{Clock as _, SystemClock};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node may be silent, which is enough for a restart.
const SILENCE_US_MAX: u64 = 60_000_000;
/// Number of nodes that a message names.
const NAMED_MAX: usize = 5;

#[derive(Deserialize)]
struct PurgedPage {
    examined: usize,
    removed: u64,
    next: Option<String>,
}

#[derive(Deserialize)]
struct Compaction {
    complete: bool,
    step: String,
    running: Vec<String>,
    missing: Vec<String>,
    failures: Vec<String>,
}

pub(super) async fn run(client: &ApiClient) -> Result<Vec<u8>, CliError> {
    let HistoryRuleList { items } = send_with_retry(client, rules_request).await?.json()?;
    let mut progress = Progress::new("examined", None);
    let mut removed = 0;
    for rule in items {
        removed += remove_hidden(client, &rule.name, &mut progress).await?;
    }
    compact(client).await?;
    let removed = pluralize(removed, "hidden position");
    Ok(format!("removed {removed}; all nodes have rewritten their stores without the erased and hidden ones\n").into_bytes())
}

async fn remove_hidden(
    client: &ApiClient,
    rule: &str,
    progress: &mut Progress,
) -> Result<u64, CliError> {
    let request = CliRequest::new(
        Method::POST,
        format!("{PATH}/purge"),
        format!("purge the history of {rule:?}"),
    )
    .query([("rule", Some(rule.to_owned()))]);
    let mut after = None;
    let mut removed = 0;
    loop {
        let page: PurgedPage =
            send_with_retry(client, || request.clone().query([("after", after)])).await?.json()?;
        progress.add(page.examined);
        removed += page.removed;
        after = page.next;
        if after.is_none() {
            return Ok(removed);
        }
    }
}

async fn compact(client: &ApiClient) -> Result<(), CliError> {
    let clock = SystemClock::new();
    let ticket = clock.wall().0.to_string();
    let request = CliRequest::new(Method::POST, "/nomad/v1/compaction", "compact the stores")
        .query([("ticket", Some(ticket))]);
    let mut waiting = Waiting::new();
    let mut last_heard = clock.monotonic();
    loop {
        let Compaction { complete, step, running, missing, failures } =
            send_with_retry(client, || request.clone()).await?.json()?;
        if complete {
            return Ok(());
        }
        if !failures.is_empty() {
            return Err(CliError::Uncompacted { reason: list(&failures) });
        }
        if missing.is_empty() {
            last_heard = clock.monotonic();
            waiting.show(format!("{step} at {}", pluralize(running.len() as u64, "node")));
        } else if clock.monotonic().since(last_heard) < SILENCE_US_MAX {
            waiting.show(format!("no response from {}", list(&missing)));
        } else {
            let reason =
                format!("no response from {}; start or remove what is down", list(&missing));
            return Err(CliError::Uncompacted { reason });
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn list(items: &[String]) -> String {
    let (named, others) = items.split_at(items.len().min(NAMED_MAX));
    let more = (!others.is_empty()).then(|| format!(" and {} more", others.len()));
    one_line(&(named.join(", ") + &more.unwrap_or_default()))
}
