//! `nomad forget`.

use std::time::Duration;

use clap::{Args, builder::NonEmptyStringValueParser};
use http::Method;

use super::progress::{StepProgress, StepReport};
use crate::{
    args::{ConnectionArgs, duration},
    client::{ApiClient, CliRequest},
    error::CliError,
    snapshot::send_with_retry,
};

pub(crate) const FORGET_HELP: &str = "\
Examples:
  nomad forget van:7
  nomad forget van:7 --no-rewrite    for many objects; then run nomad history purge once

Removes the object, its history, its waiting events, its published copies and its entries in the lost-and-found. Then all
nodes rewrite their stores, so that no file has its data. This cannot be undone, and can be repeated.
Stop the object's device first: a later report creates the object again. Snapshots and exports retain the data.";

/// `nomad forget`.
#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    /// Leave the rewrite to the nodes, each of which begins it within schedule.purge
    #[arg(long)]
    no_rewrite: bool,
    /// How long to wait for a node or a group that does not respond
    #[arg(long, default_value = "1m", value_parser = duration, value_name = "DURATION")]
    wait: Duration,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(crate) async fn run(client: &ApiClient, args: &ForgetArgs) -> Result<Vec<u8>, CliError> {
    let ForgetArgs { id, no_rewrite, wait, .. } = args;
    let request = CliRequest::new(Method::POST, "/nomad/v1/forget", format!("forget {id:?}"))
        .query([("id", Some(id.clone())), ("rewrite", no_rewrite.then(|| "false".to_owned()))]);
    let mut progress = StepProgress::new(*wait);
    let mut cursor = None;
    loop {
        let report: StepReport =
            send_with_retry(client, || request.clone().query([("cursor", cursor)]))
                .await?
                .json()?;
        if report.complete {
            let files = match no_rewrite {
                true => "its data leaves the nodes' files with their next purge",
                false => "no node's files have its data",
            };
            return Ok(format!("forgot {id:?}; {files}\n").into_bytes());
        }
        progress
            .wait(&report)
            .await
            .map_err(|reason| CliError::NotForgotten { id: id.clone(), reason })?;
        cursor = report.next;
    }
}
