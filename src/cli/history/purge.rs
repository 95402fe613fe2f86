//! `nomad history purge`: removes the hidden positions from the segments, and then has all nodes compact their stores.

use std::time::Duration;

use http::Method;
use serde::Deserialize;

use super::{
    PATH,
    progress::{StepProgress, StepReport},
    rules_request,
};
use crate::{
    client::{ApiClient, CliRequest},
    error::CliError,
    output::{format::pluralize, progress::Progress},
    snapshot::send_with_retry,
};
use nomad_client::operator::HistoryRuleList;
use nomad_ports::{Clock as _, SystemClock};

/// How long a node may be silent, which is enough for a restart.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct PurgedPage {
    examined: usize,
    removed: u64,
    next: Option<String>,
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
    let ticket = SystemClock::new().wall().0.to_string();
    let request = CliRequest::new(Method::POST, "/nomad/v1/compaction", "compact the stores")
        .query([("ticket", Some(ticket))]);
    let mut progress = StepProgress::new(SILENCE_MAX);
    loop {
        let report: StepReport = send_with_retry(client, || request.clone()).await?.json()?;
        if report.complete {
            return Ok(());
        }
        progress.wait(&report).await.map_err(|reason| CliError::Uncompacted { reason })?;
    }
}
