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
    step::{NetworkSteps, TracePage, TraceStep},
};
use crate::{
    args::Output,
    client::{ApiClient, CliRequest},
    commands::{run_and_print, with_client},
    error::CliError,
    objects::pretty,
    output::{self, format::time},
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
            let page: TracePage = response.json()?;
            let (mut steps, mut notes) = (page.steps(), Vec::new());
            let mut nodes = Vec::from_iter(page.complete_since.map(|at| ("this node".into(), at)));
            if let Some(id) = &args.only.request {
                match fetch_other_nodes(client, id, args.limit).await {
                    Ok(others) => {
                        let is_wanted = |step: &TraceStep| {
                            args.only.actor.iter().all(|it| *it == step.from || *it == step.to)
                        };
                        steps.extend(others.steps.into_iter().filter(is_wanted));
                        nodes.extend(
                            others.nodes.iter().map(|it| (it.label().into(), it.complete_since)),
                        );
                        notes.extend(
                            others
                                .missing
                                .iter()
                                .map(|it| format!("{it} is left out: it has not responded")),
                        );
                        notes.extend(
                            others
                                .has_more
                                .then(|| "other nodes have further steps; raise --limit".into()),
                        );
                    }
                    Err(error) => notes.push(format!("the other nodes are left out: {error}")),
                }
            }
            notes.extend(loss_note(&steps, &nodes));
            if steps.is_empty() {
                let hint =
                    if args.only.all { "" } else { "; --all includes the node's background work" };
                notes.insert(0, format!("no step that was recorded matches{hint}"));
            }
            for note in notes {
                let _ = writeln!(stderr(), "{note}");
            }
            tree::render(&steps).into_bytes()
        }
    })
}

/// Fetches a request's steps from the other nodes of the network, at most `limit` of each.
async fn fetch_other_nodes(
    client: &ApiClient,
    id: &str,
    limit: u32,
) -> Result<NetworkSteps, CliError> {
    let status = client.send(CliRequest::get("/nomad/v1/status", "identify the node")).await?;
    let own = status.json::<Status>()?.node_id;
    let request = CliRequest::get(format!("/nomad/debug/requests/{id}"), "ask the other nodes");
    let mut found: NetworkSteps = client.send(request).await?.json()?;
    found.nodes.retain(|node| node.node_id != own);
    let all = std::mem::take(&mut found.steps);
    for node in &found.nodes {
        let mut steps = all.iter().rev().filter(|step| step.node_id == node.node_id);
        let label = |step: &TraceStep| TraceStep { node: node.label().to_owned(), ..step.clone() };
        found.steps.extend(steps.by_ref().take(limit as usize).map(label));
        found.has_more |= steps.next().is_some();
    }
    Ok(found)
}

/// Names the nodes that may have lost steps since the first one shown. Each has a name, and the time since which it has all.
fn loss_note(steps: &[TraceStep], nodes: &[(String, u64)]) -> Option<String> {
    let first = steps.iter().filter_map(|step| step.at.as_u64()).min().unwrap_or_default();
    let lossy = Vec::from_iter(nodes.iter().filter(|(_, since)| *since > first));
    let since = lossy.iter().map(|(_, since)| *since).max()?;
    let names = Vec::from_iter(lossy.iter().map(|(name, _)| name.as_str())).join(", ");
    Some(format!(
        "steps from before {} may have been overwritten, or lost in a restart, on {names}; \
         trace.records sets how many a node retains",
        time(&since.into())
    ))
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
    fn loss_is_noted_for_nodes_whose_records_begin_after_the_first_step() {
        let nodes = [("a".to_owned(), 1_000), ("b".to_owned(), 2_000)];
        let note =
            |at: u64| loss_note(&[TraceStep { at: at.into(), ..TraceStep::default() }], &nodes);
        assert_eq!(note(2_000), None);
        let late = note(1_999).unwrap();
        assert!(late.contains("before 1970-01-01T00:00:02") && late.contains("on b;"), "{late}");
        assert!(loss_note(&[], &nodes).unwrap().contains("on a, b;"));
    }

    #[test]
    fn followed_records_are_written_once() {
        let page: TracePage =
            serde_json::from_str(r#"{"steps":[{"seq":1},{"seq":2}],"next":2}"#).unwrap();
        let mut buffer = StepBuffer::default();
        assert_eq!(lines(&mut buffer, &page), b"{\"seq\":1}\n{\"seq\":2}\n");
        assert!(lines(&mut buffer, &page).is_empty());
    }
}
