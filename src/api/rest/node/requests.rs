//! Debug endpoints for the traces of the whole network: recent requests, and the steps of one request on all nodes.

use serde::Serialize;

use super::trace::{Step, trace_id};
use crate::rest::{
    parsing::fields::parameters,
    request::{RestRequest, RestResult},
    response,
};
use nomad_core::read::inspection::{Inspection, RequestFilter, STEPS_MAX, StepResult};

const REQUESTS_DEFAULT: usize = 50;
const RESULTS: &str = "ok, refused, dropped or failed";

/// Steps that the nodes of the network have recorded.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NetworkSteps {
    /// At most 2000.
    steps: Vec<Step>,
    /// Whether the limit has cut them.
    has_more: bool,
    /// The nodes that have responded.
    nodes: Vec<TracedNode>,
    /// The groups, or members as `group/node`, whose steps are lacking.
    missing: Vec<String>,
}

/// A node that has searched its steps.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct TracedNode {
    /// The node's id.
    node_id: String,
    /// Its `node.name`.
    name: Option<String>,
    /// Matching steps from before this time, in Unix milliseconds, may have been overwritten or lost in a restart.
    complete_since: u64,
}

parameters! {
    /// Filter for requests. One step, at the node that received the request, must match `object`, `actor` and `kind` together.
    pub struct RequestsQuery in Query {
        /// Only requests with a step about this object. A final `*` matches any rest of an id.
        "object" => object: Option<String> = query,
        /// Only requests with a step from or to this actor.
        "actor" => actor: Option<String> = query,
        /// Only requests with a step of one of these kinds, separated by commas.
        "kind" => kind: Option<String> = query,
        /// Only requests with this result: `ok`, `refused`, `dropped` or `failed`.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(ok|refused|dropped|failed)$"))]
        "result" => result: Option<StepResult> = query_parsed(RESULTS, |text| text.parse().ok()),
        /// Only requests that took at least this many milliseconds.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 0, maximum = 3_600_000))]
        "minMillis" => duration_ms_min: Option<u64> = query_number(0..=3_600_000),
        /// Maximum requests to return; default 50.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 2000))]
        "limit" => limit: Option<usize> = query_limit(STEPS_MAX),
    }
}

/// Returns the first step of each recent client request at any node, the newest first.
///
/// The node asks its own group and the 128 nearest others.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/debug/requests", operation_id = "listTracedRequests", tag = "debug",
    params(RequestsQuery),
    responses((status = 200, description = "The requests", body = NetworkSteps), (status = 400))
))]
pub async fn list(request: &RestRequest) -> RestResult {
    let RequestsQuery { object, actor, kind, result, duration_ms_min, limit } =
        RequestsQuery::read(request)?;
    let filter = RequestFilter {
        object,
        actor,
        kinds: kind.iter().flat_map(|kinds| kinds.split(',')).map(str::to_owned).collect(),
        result,
        duration_us_min: duration_ms_min.unwrap_or_default() * 1000,
        limit: limit.unwrap_or(REQUESTS_DEFAULT),
    };
    respond(request, &Inspection::Requests(filter)).await
}

/// Returns the steps of one request on all nodes, the oldest first.
///
/// The node asks its own group and the 128 nearest others. They then retain these steps like those of a slow request.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/debug/requests/{name}", operation_id = "getTracedRequest", tag = "debug",
    params((
        "name" = String, Path, description = "The request id, as in `Nomad-Request-Id`",
        pattern = "^[0-9a-f]{32}$", example = "4bf92f3577b34da6a3ce929d0e0e4736"
    )),
    responses((status = 200, description = "The steps", body = NetworkSteps), (status = 400))
))]
pub async fn steps(request: &RestRequest) -> RestResult {
    let id = trace_id(&request.name()?)?;
    respond(request, &Inspection::Steps(id.0.to_be_bytes())).await
}

async fn respond(request: &RestRequest, inspection: &Inspection) -> RestResult {
    let _permit = request.acquire_trace_steps(inspection.steps_max())?;
    let findings = request.backend().service.inspect_network(inspection).await;
    let nodes = findings.searched.into_iter().map(|searched| TracedNode {
        node_id: searched.node.to_string(),
        name: searched.name,
        complete_since: searched.complete_since.0,
    });
    Ok(response::ok(&NetworkSteps {
        steps: findings.steps.into_iter().map(Step::from).collect(),
        has_more: findings.has_more,
        nodes: nodes.collect(),
        missing: findings.missing,
    }))
}
