//! `nomad bench --clean`: deletes the objects of earlier runs.

use http::{Method, StatusCode};
use serde_json::json;

use super::{BenchArgs, OutputFormat, workload::is_bench_key};
use crate::{
    client::{ApiClient, CliRefusal, CliRequest},
    error::CliError,
    objects::{list::Scope, pretty},
    output::{format::pluralize, progress::Progress},
    snapshot::send_with_retry,
};
use nomad_client::wire::{BatchResults, ObjectPage};

const BATCH_OPERATIONS_MAX: usize = 1_000;

/// Deletes page by page, and returns the output. Other objects with the prefix remain.
pub(super) async fn run(client: &ApiClient, args: &BenchArgs) -> Result<Vec<u8>, CliError> {
    let prefix = &args.load.key_prefix;
    let (mut cursor, mut deleted, mut progress) = (None, 0, Progress::new("deleted", None));
    loop {
        let request =
            || Scope::Network.request(&format!("{prefix}:")).query([("cursor", cursor.clone())]);
        let large = || request().query([("limit", Some(BATCH_OPERATIONS_MAX.to_string()))]);
        let response = match send_with_retry(client, large).await {
            // The node's `limits.pageSize` is lower.
            Err(CliError::Refused { refused, .. }) if refused.field.as_deref() == Some("limit") => {
                send_with_retry(client, request).await
            }
            response => response,
        };
        let ObjectPage { items, next, .. } = response?.json()?;
        let ids = items.into_iter().map(|item| item.id).filter(|id| is_bench_key(prefix, id));
        let count = delete(client, &ids.collect::<Vec<_>>()).await?;
        progress.add(count);
        deleted += count as u64;
        let Some(next) = next else { break };
        cursor = Some(next);
    }
    Ok(match args.output {
        OutputFormat::Text => format!("deleted {}\n", pluralize(deleted, "object")).into_bytes(),
        OutputFormat::Json => pretty(&json!({ "deleted": deleted })),
    })
}

/// Returns how many of the objects still existed.
async fn delete(client: &ApiClient, ids: &[String]) -> Result<usize, CliError> {
    if ids.is_empty() {
        return Ok(0);
    }
    let operations: Vec<_> = ids.iter().map(|id| json!({ "delete": { "id": id } })).collect();
    let request = || {
        CliRequest::new(Method::POST, "/nomad/v1/batch", "delete the objects")
            .json(json!({ "operations": operations }).to_string())
    };
    let BatchResults { results } = send_with_retry(client, request).await?.json()?;
    let mut count = 0;
    for (id, result) in ids.iter().zip(results) {
        let status = u16::try_from(result.status).ok().and_then(|it| it.try_into().ok());
        match status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR) {
            StatusCode::NOT_FOUND => {}
            status if status.is_success() => count += 1,
            status => {
                let (code, detail) = (result.code, result.detail.unwrap_or_default());
                return Err(CliError::Refused {
                    what: format!("delete {id:?}"),
                    refused: Box::new(CliRefusal { status, code, detail, ..CliRefusal::default() }),
                    hint: "; the same command continues with the objects that are left",
                });
            }
        }
    }
    Ok(count)
}
