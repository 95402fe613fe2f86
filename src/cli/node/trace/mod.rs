//! `nomad trace`: the node's recorded requests, as trees or as raw records.

pub(crate) mod args;
mod capture;
mod follow;
mod step;
mod tree;

use std::{
    io::{Write as _, stderr},
    time::Duration,
};

use serde_json::Value;

use self::{
    args::{TraceArgs, TraceCommand, TraceFilter},
    follow::StepBuffer,
    step::{TracePage, TraceStep},
};
use crate::{
    args::Output,
    client::{ApiClient, CliRequest},
    commands::{run_and_print, with_client},
    error::CliError,
    objects::pretty,
    output,
};
use nomad_client::operator::Status;
use nomad_ports::{Clock as _, SystemClock};

const PATH: &str = "/nomad/debug/trace";
/// Time the node may hold a long poll that has no new steps.
const LONG_POLL_WAIT: Duration = Duration::from_secs(1);
/// Maximum number of steps per poll while following.
const STEPS_PER_POLL_MAX: u32 = 1000;

pub(crate) fn start(args: TraceArgs) -> Result<(), CliError> {
    match &args.command {
        Some(TraceCommand::Capture(args)) => {
            run_and_print(&args.connection, async |client| capture::run(&client, args).await)
        }
        None => with_client(&args.connection, async |client| run(&client, &args).await),
    }
}

/// Runs `nomad trace`.
async fn run(client: &ApiClient, args: &TraceArgs) -> Result<(), CliError> {
    if args.follow {
        return follow(client, args).await;
    }
    let response = client.send(trace_request(&args.only, args.limit, None)).await?;
    output::write(&match args.output {
        Output::Json => pretty(&response.json::<Value>()?),
        Output::Text => {
            let mut steps = response.json::<TracePage>()?.steps();
            if args.only.request.is_some() {
                steps.extend(fetch_member_steps(client, args).await);
            }
            if steps.is_empty() {
                let hint =
                    if args.only.all { "" } else { "; --all includes the node's background work" };
                let _ = writeln!(stderr(), "no step that was recorded matches{hint}");
            }
            tree::render(&steps).into_bytes()
        }
    })
}

/// Fetches the request's steps from the other group members. Reports unreachable members on
/// standard error.
async fn fetch_member_steps(client: &ApiClient, args: &TraceArgs) -> Vec<TraceStep> {
    let status = client.send(CliRequest::get("/nomad/v1/status", "show the members")).await;
    let Ok(status) = status.and_then(|response| response.json::<Status>()) else {
        return Vec::new();
    };
    let others = status.members.iter().filter(|member| member.node_id != status.node_id);
    let fetches = others.map(async |member| {
        let tail = member.node_id.get(member.node_id.len().saturating_sub(6)..).unwrap_or_default();
        let name = member.name.as_deref().unwrap_or(tail);
        let found = async {
            let response = client
                .member(&member.node_id, &member.rest)
                .await?
                .send(trace_request(&args.only, args.limit, None))
                .await?;
            response.json::<TracePage>()
        };
        match found.await {
            Ok(page) => page
                .steps()
                .into_iter()
                .map(|step| TraceStep { node: name.to_owned(), ..step })
                .collect::<Vec<_>>(),
            Err(error) => {
                let _ = writeln!(stderr(), "the member {name} is left out: {error}");
                Vec::new()
            }
        }
    });
    futures::future::join_all(fetches).await.concat()
}

/// Shows the latest steps, then follows new ones until interrupted.
async fn follow(client: &ApiClient, args: &TraceArgs) -> Result<(), CliError> {
    let clock = SystemClock::new();
    let (mut buffer, mut after) = (StepBuffer::default(), None);
    loop {
        let limit = if after.is_none() { args.limit } else { STEPS_PER_POLL_MAX };
        let response =
            client.send_long_poll(trace_request(&args.only, limit, after), LONG_POLL_WAIT).await?;
        let page: TracePage = response.json()?;
        let is_first = after.is_none();
        after = page.next.or(after).or(Some(0));
        let now = clock.monotonic();
        output::write(&match (args.output, is_first) {
            (Output::Json, _) => lines(&mut buffer, &page),
            // The initial backlog is shown at once, even if incomplete.
            (Output::Text, true) => spaced(&buffer.flush(now, page.steps())),
            (Output::Text, false) => spaced(&buffer.step(now, page.steps())),
        })?;
    }
}

/// Renders trees with a trailing blank line, so that more can follow.
fn spaced(steps: &[TraceStep]) -> Vec<u8> {
    let trees = tree::render(steps);
    if trees.is_empty() { Vec::new() } else { (trees + "\n").into_bytes() }
}

/// Renders the new records, one per line.
fn lines(buffer: &mut StepBuffer, page: &TracePage) -> Vec<u8> {
    let is_new = |record: &&Value| {
        record.get("seq").and_then(Value::as_u64).is_none_or(|seq| buffer.mark_seen(seq))
    };
    page.records
        .iter()
        .filter(is_new)
        .flat_map(|record| format!("{record}\n").into_bytes())
        .collect()
}

fn trace_request(only: &TraceFilter, limit: u32, after: Option<u64>) -> CliRequest {
    let wait = after.map(|_| LONG_POLL_WAIT.as_secs().to_string());
    CliRequest::get(PATH, "show what was recorded").query([
        ("object", only.object.clone()),
        ("request", only.request.clone()),
        ("actor", only.actor.clone()),
        // A request selected by id is shown even if it is background work.
        ("own", (!only.all && only.request.is_none()).then(|| "false".to_owned())),
        ("limit", Some(limit.to_string())),
        ("after", after.map(|seq| seq.to_string())),
        ("wait", wait),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followed_records_are_written_once() {
        let page: TracePage =
            serde_json::from_str(r#"{"steps":[{"seq":1},{"seq":2}],"next":2}"#).unwrap();
        let mut buffer = StepBuffer::default();
        assert_eq!(lines(&mut buffer, &page), b"{\"seq\":1}\n{\"seq\":2}\n");
        assert!(lines(&mut buffer, &page).is_empty());
    }
}
