//! Debug endpoints for actors: the supervision tree, and killing an actor if the configuration
//! allows it.

use http::StatusCode;
use serde::Serialize;

use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    rest::{
        parsing::json::shorten,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_runtime::stats::{ActorFailure, ActorSnapshot};

/// All actors.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ActorTree {
    /// Sorted by name; `parent` defines the tree.
    actors: Vec<ActorReading>,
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

/// Returns the live supervision tree.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/debug/actors", operation_id = "actors", tag = "debug",
    responses((status = 200, description = "All actors", body = ActorTree))
))]
pub async fn actors(request: &RestRequest) -> RestResult {
    let actors = request
        .backend()
        .service
        .system
        .registry
        .read()
        .into_iter()
        .map(ActorReading::from)
        .collect();
    Ok(response::ok(&ActorTree { actors }))
}

/// Kills an actor, to observe how its supervisor restarts it.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/debug/actors/{name}/kill", operation_id = "killActor", tag = "debug",
    params(("name" = String, Path, description = "The actor's name", min_length = 1, example = "local_store")),
    responses(
        (status = 202, description = "The actor was killed", body = Killed),
        (status = 400), (status = 403), (status = 404)
    )
))]
pub async fn kill(_: &mut Call, request: &RestRequest) -> RestResult {
    let name = request.name()?;
    let backend = request.backend();
    if !backend.config.debug.allow_kill {
        let detail = "killing actors is disabled; start the node with debug.allowKill: true";
        return Err(ApiError::new(ErrorCode::PermissionDenied, detail));
    }
    if !backend.service.system.registry.kill(&name) {
        let name = shorten(&name);
        let detail = format!("no actor {name:?} is running; GET /nomad/debug/actors lists them");
        return Err(ApiError::new(ErrorCode::NotFound, detail));
    }
    Ok(response::json(StatusCode::ACCEPTED, &Killed { killed: name.into_owned() }))
}
