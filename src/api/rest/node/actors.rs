//! Debug endpoints for actors: the supervision tree of any node, and killing an actor if that node's configuration
//! allows it.

use http::StatusCode;
use serde::Serialize;

use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    rest::{
        parsing::{fields::parameters, json::shorten},
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    model::node_id::NodeId,
    read::inspection::{
        ActorFailure, ActorSnapshot, Findings, Inspection, KillResult, MessageFlow,
    },
};

/// The tree of another node counts as this many steps towards the limit of the responses in flight.
const TREE_STEPS: usize = 200;

/// All actors.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ActorTree {
    /// Sorted by name; `parent` defines the tree.
    actors: Vec<ActorReading>,
    /// Who has sent how many messages to whom within the window.
    #[cfg_attr(test, schema(required = false))]
    flows: Vec<Flow>,
    /// The time that the flows cover: the last 5 s, or less if the trace records do not reach back so far.
    #[cfg_attr(test, schema(required = false))]
    window_micros: u64,
    /// Whether the node has `debug.allowKill`.
    #[cfg_attr(test, schema(required = false))]
    allows_kill: bool,
}

/// The recent messages from one sender to one receiver.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Flow {
    /// The sender, as a trace names it.
    from: String,
    /// The receiver.
    to: String,
    /// The number of messages.
    messages: u64,
    /// The sum of their times in the mailbox.
    wait_micros: u64,
    /// The sum of their times in the handler.
    run_micros: u64,
}

parameters! {
    /// Selects a node.
    pub struct NodeQuery in Query {
        /// The id of the node; by default the one that receives the request.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "node" => node: Option<NodeId> = query_parsed("a node id", |text| text.parse().ok()),
        /// The name of that node's group; by default the group of the one that receives the request.
        "group" => group: Option<String> = query,
    }
}

/// A snapshot of one actor's stats.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ActorReading {
    /// The actor's name.
    name: String,
    /// The name of its supervisor; null for the root.
    parent: Option<String>,
    /// `starting`, `running`, `restarting` or `stopped`.
    state: &'static str,
    /// Messages in its mailbox.
    mailbox: u64,
    /// Messages handled.
    handled: u64,
    /// Messages that ended in a failure of the actor.
    failed: u64,
    /// Messages dropped unread.
    dropped: u64,
    /// Restarts by its supervisor.
    restarts: u64,
    /// The most recent restart causes, oldest first.
    causes: Vec<RestartCause>,
    /// Time in the mailbox.
    wait_micros: Percentiles,
    /// Time in the handler.
    run_micros: Percentiles,
}

/// The cause of an actor's restart.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RestartCause {
    /// Time of the failure, in Unix milliseconds.
    at: u64,
    /// The failure message.
    text: String,
}

/// Latency percentiles, in microseconds.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Percentiles {
    /// The median.
    p50: u64,
    /// The 99th percentile.
    p99: u64,
}

/// The actor that was killed.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Killed {
    /// The actor's name.
    killed: String,
}

impl From<ActorSnapshot> for ActorReading {
    fn from(reading: ActorSnapshot) -> Self {
        let percentiles = |(p50, p99)| Percentiles { p50, p99 };
        let cause = |ActorFailure { at, text }| RestartCause { at: at.0, text };
        Self {
            name: reading.name.to_string(),
            parent: reading.parent.as_deref().map(str::to_owned),
            state: reading.state.as_str(),
            mailbox: reading.mailbox,
            handled: reading.handled,
            failed: reading.failed,
            dropped: reading.dropped,
            restarts: reading.restarts,
            causes: reading.causes.into_iter().map(cause).collect(),
            wait_micros: percentiles(reading.wait_us),
            run_micros: percentiles(reading.run_us),
        }
    }
}

impl From<MessageFlow> for Flow {
    fn from(MessageFlow { from, to, messages, wait_us, run_us }: MessageFlow) -> Self {
        Self { from, to, messages, wait_micros: wait_us, run_micros: run_us }
    }
}

/// Inspects the node that the query selects, and returns a part of its findings.
async fn inspect<T>(
    request: &RestRequest,
    inspection: impl FnOnce(NodeId) -> Inspection,
    part: impl FnOnce(Findings) -> Option<T>,
) -> Result<T, ApiError> {
    let NodeQuery { node, group } = NodeQuery::read(request)?;
    let service = &request.backend().service;
    let own = service.view.load().this.node;
    let node = node.unwrap_or(own);
    let _permit = (node != own).then(|| request.acquire_trace_steps(TREE_STEPS)).transpose()?;
    let group = group.filter(|_| node != own).map(Into::into);
    let findings = service.inspect_group(group, &inspection(node)).await;
    let is_silent = !findings.missing.is_empty();
    part(findings).ok_or_else(|| {
        let (code, problem) = match is_silent {
            true => {
                (ErrorCode::Unavailable, "has not responded, or the network is not upgraded yet")
            }
            false => (ErrorCode::NotFound, "is not a member of that group"),
        };
        ApiError::new(
            code,
            format!("the node {node} {problem}; GET /nomad/v1/groups lists the nodes"),
        )
    })
}

/// Returns the live supervision tree of a node, and the messages between its actors.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/debug/actors", operation_id = "actors", tag = "debug",
    params(NodeQuery),
    responses(
        (status = 200, description = "All actors", body = ActorTree),
        (status = 400), (status = 404), (status = 503)
    )
))]
pub async fn actors(request: &RestRequest) -> RestResult {
    let report = inspect(request, Inspection::Actors, |findings| findings.actors).await?;
    Ok(response::ok(&ActorTree {
        actors: report.actors.into_iter().map(ActorReading::from).collect(),
        flows: report.flows.into_iter().map(Flow::from).collect(),
        window_micros: report.window_us,
        allows_kill: report.allows_kill,
    }))
}

/// Kills an actor, to observe how its supervisor restarts it.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/debug/actors/{name}/kill", operation_id = "killActor", tag = "debug",
    params(("name" = String, Path, description = "The actor's name", min_length = 1, example = "local_store"), NodeQuery),
    responses(
        (status = 202, description = "The actor was killed", body = Killed),
        (status = 400), (status = 403), (status = 404), (status = 503)
    )
))]
pub async fn kill(_: &mut Call, request: &RestRequest) -> RestResult {
    let name = request.name()?;
    let kill = |node| Inspection::Kill { node, actor: name.to_string() };
    let result = inspect(request, kill, |findings| findings.kill).await?;
    if result == KillResult::NotAllowed {
        let detail = "killing actors is disabled; start the node with debug.allowKill: true";
        return Err(ApiError::new(ErrorCode::PermissionDenied, detail));
    }
    if result == KillResult::NotRunning {
        let name = shorten(&name);
        let detail = format!("no actor {name:?} is running; GET /nomad/debug/actors lists them");
        return Err(ApiError::new(ErrorCode::NotFound, detail));
    }
    Ok(response::json(StatusCode::ACCEPTED, &Killed { killed: name.into_owned() }))
}
