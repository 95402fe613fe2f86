//! The recorded steps of requests: asked for once, followed as they come, or captured with their details.

use std::{borrow::Borrow, convert::Infallible, iter, pin::pin, sync::Arc, time::Duration};

use http::{StatusCode, header};
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};
use warp::{Reply as _, reply::Response};

use super::{
    json::{Members, shorten},
    openapi_parts::{BadInput, Forbidden, MediaType, Missing, PreconditionFailed},
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::{
    backend::NodePhase,
    error::{ApiError, ErrorCode},
};
use nomad_core::model::trace::{SpanId, TraceId};
use nomad_runtime::{
    TraceRecorder,
    trace_recorder::{CAPTURE_MAX, CaptureState, TraceFilter, TraceRecord},
};

pub static TRACE: RestRoute = RestRoute::new(
    "GET, HEAD, POST, DELETE",
    &["GET /nomad/debug/trace", "POST /nomad/debug/trace", "DELETE /nomad/debug/trace"],
    BodyKind::Small,
)
.with_query(&["object", "request", "actor", "own", "after", "limit", "wait"]);
pub static CAPTURE: RestRoute = RestRoute::get(&["GET /nomad/debug/trace/capture"]);

/// The steps of an answer that asks for no number.
const STEPS_DEFAULT: usize = 200;

/// The most steps of an answer.
const STEPS_MAX: usize = 10_000;

/// The longest that an answer waits for a step, in seconds.
const WAIT_SECS_MAX: u64 = 30;

/// How long a follower lets steps gather before it looks again, so that a busy node is not searched for each of them.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How many steps are written at a time.
const STEPS_PER_CHUNK: usize = 64;

/// Steps of requests.
#[derive(Debug, ToSchema)]
#[expect(dead_code, reason = "it describes what is written by hand")]
pub struct Steps {
    /// Oldest first.
    steps: Vec<Step>,
    /// The `seq` of the last one, or what `after` was: give it as `after` to go on from here.
    next: u64,
}

/// One step: a message that an actor handled, or a request that an edge answered.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// Its place in the order of recording; steps are recorded when they end.
    seq: u64,
    /// When its handling began, in milliseconds since 1970.
    at: u64,
    /// The request it belongs to, as in `Nomad-Request-Id`.
    request: String,
    /// Its own name.
    span: String,
    /// The step that caused it; null for a first one.
    parent: Option<String>,
    /// Who sent it.
    from: String,
    /// Who handled it.
    to: String,
    /// What it was.
    kind: &'static str,
    /// The object it was about.
    object: Option<String>,
    /// Microseconds that it waited.
    wait_micros: u64,
    /// Microseconds that it ran.
    run_micros: u64,
    /// How many jobs shared its batch; 0 where there is no batch.
    batch: u32,
    /// How it ended.
    outcome: String,
    /// What the message said; in a capture only.
    detail: Option<String>,
}

/// A capture.
#[derive(Debug, Serialize, ToSchema)]
pub struct Capture {
    /// How many steps it is to keep.
    limit: usize,
    /// How many it has kept.
    kept: usize,
    /// The steps, oldest first.
    steps: Vec<Step>,
}

/// Which steps a capture is to keep.
#[derive(Debug, ToSchema)]
#[schema(example = json!({ "limit": 100 }))]
#[expect(dead_code, reason = "it describes what is read by hand")]
pub struct NewCapture {
    /// How many: the capture ends with them.
    #[schema(minimum = 1, maximum = 10_000, example = 100)]
    limit: u32,
    /// Only those about this object.
    #[schema(nullable)]
    object: Option<String>,
    /// Only those of this request.
    #[schema(nullable, pattern = "^[0-9a-f]{32}$")]
    request: Option<String>,
    /// Only those from or to this actor.
    #[schema(nullable)]
    actor: Option<String>,
    /// Whether to keep what the node does of itself too; true by default.
    #[schema(nullable)]
    own: Option<bool>,
}

/// Which recorded steps are asked for.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it describes what is read by hand")]
pub struct TraceParams {
    /// Only requests that touched this object, with all their steps.
    object: Option<String>,
    /// Only this request.
    #[param(pattern = "^[0-9a-f]{32}$")]
    request: Option<String>,
    /// Only steps from or to this actor.
    actor: Option<String>,
    /// Whether to show what the node does of itself too, such as its ticks; true by default.
    own: Option<bool>,
    /// Only steps recorded after this one.
    #[param(minimum = 0, maximum = 9_223_372_036_854_775_807_u64)]
    after: Option<u64>,
    /// The most steps, the newest of them; 200 by default.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<u32>,
    /// How many seconds to wait for a step where there is none yet.
    #[param(minimum = 0, maximum = 30)]
    wait: Option<u32>,
}

impl Step {
    fn of(recorder: &TraceRecorder, record: &TraceRecord) -> Self {
        Self {
            seq: record.seq,
            at: recorder.to_wall_time(record.at).0,
            request: record.trace.to_string(),
            span: record.span.to_string(),
            parent: (record.parent != SpanId(0)).then(|| record.parent.to_string()),
            from: record.from.to_string(),
            to: record.to.to_string(),
            kind: record.kind,
            object: record.object.as_ref().map(ToString::to_string),
            wait_micros: record.wait_us,
            run_micros: record.run_us,
            batch: record.batch_len,
            outcome: record.outcome.to_string(),
            detail: record.detail.as_deref().map(str::to_owned),
        }
    }
}

// ---- handlers ----

/// Answers all methods of the trace.
pub async fn trace(request: RestRequest) -> Response {
    match request.method().as_str() {
        "POST" => start(request).await,
        "DELETE" => stop(request).await,
        _ => find(request).await,
    }
}

/// Shows recorded steps, and can wait for the next one.
#[utoipa::path(
    get, path = "/nomad/debug/trace", operation_id = "trace", tag = "debug",
    params(TraceParams),
    responses((status = 200, description = "The steps", body = Steps), BadInput)
)]
pub async fn find(request: RestRequest) -> Response {
    // A look is not recorded: it would wake everybody who follows, themselves too.
    let result = steps(&request).await;
    request.respond_untraced(result)
}

/// Starts to keep the next steps with what their messages said, in place of an earlier capture that is complete.
///
/// There is one at a time. The node must allow it with `debug.allowCapture`.
#[utoipa::path(
    post, path = "/nomad/debug/trace", operation_id = "startCapture", tag = "debug",
    request_body = NewCapture,
    responses((status = 202, description = "It has begun", body = Capture), BadInput, MediaType, Forbidden, PreconditionFailed)
)]
pub async fn start(request: RestRequest) -> Response {
    request.respond(async |_, request| begin_capture(request)).await
}

/// Ends the capture and forgets what it kept.
#[utoipa::path(
    delete, path = "/nomad/debug/trace", operation_id = "stopCapture", tag = "debug",
    responses((status = 204, description = "There is no capture any more"))
)]
pub async fn stop(request: RestRequest) -> Response {
    request
        .respond(async |_, request| {
            request.backend().service.system.recorder.stop_capture();
            Ok(response::empty(StatusCode::NO_CONTENT))
        })
        .await
}

/// Shows what the capture has kept.
#[utoipa::path(
    get, path = "/nomad/debug/trace/capture", operation_id = "capture", tag = "debug",
    responses((status = 200, description = "The capture", body = Capture), Missing)
)]
pub async fn capture(request: RestRequest) -> Response {
    let recorder = &request.backend().service.system.recorder;
    let result = recorder.captured().map_or_else(
        || {
            let detail = "there is no capture; start one with POST /nomad/debug/trace";
            Err(ApiError::new(ErrorCode::NotFound, detail))
        },
        |(CaptureState { limit, captured }, records)| {
            let head = format!(r#"{{"limit":{limit},"kept":{captured},"steps":["#);
            send(&request, head, records, "]}".to_owned())
        },
    );
    request.respond_untraced(result)
}

// ---- what they do ----

async fn steps(request: &RestRequest) -> RestResult {
    let recorder = &request.backend().service.system.recorder;
    let trace = request.query("request")?.map(|text| trace_id(&text)).transpose()?;
    let after = request.query_number("after", 0..=i64::MAX.unsigned_abs())?;
    let (object, actor) = (request.query("object")?, request.query("actor")?);
    let clients_only = !request.query_flag("own")?.unwrap_or(true);
    let filter = TraceFilter { object, trace, actor, after, from_client: clients_only };
    let limit = request.query_number("limit", 1..=STEPS_MAX as u64)?;
    let limit = limit.map_or(STEPS_DEFAULT, |limit| limit as usize);
    let wait = request.query_number("wait", 0..=WAIT_SECS_MAX)?.unwrap_or_default();
    let _permit = if wait > 0 { Some(request.acquire_long_poll()?) } else { None };
    let mut phase = request.backend().phase.clone();
    // A node that stops waits for its requests, so none of them may wait for the node. A phase that nobody sets any more
    // is the end too.
    let stopping = async move {
        let _ = phase.wait_for(|phase| *phase == NodePhase::Draining).await;
    };
    let (mut end, mut stopping) =
        (pin!(tokio::time::sleep(Duration::from_secs(wait))), pin!(stopping));
    let records = loop {
        // Listening starts before the look, so that nothing recorded in between is missed.
        let mut grown = pin!(recorder.record_added());
        grown.as_mut().enable();
        let mut records = recorder.find(&filter, limit);
        // An object brings its whole requests, also what was shown before.
        records.retain(|record| after.is_none_or(|after| record.seq > after));
        if !records.is_empty() || wait == 0 {
            break records;
        }
        tokio::select! {
            biased;
            () = &mut end => break records,
            () = &mut stopping => break records,
            () = grown => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    let next = records.last().map_or(after.unwrap_or_default(), |record| record.seq);
    send(request, r#"{"steps":["#.to_owned(), records, format!(r#"],"next":{next}}}"#))
}

/// Answers with records between two texts. Each is written when its turn to be sent has come, so that an answer takes little more
/// memory than the records do.
fn send<R>(request: &RestRequest, head: String, records: Vec<R>, tail: String) -> RestResult
where
    R: Borrow<TraceRecord> + Send + Sync + 'static,
{
    let permit = request.acquire_trace_steps(records.len())?;
    let recorder = Arc::clone(&request.backend().service.system.recorder);
    let (mut records, mut is_first) = (records.into_iter(), true);
    let parts = iter::from_fn(move || {
        let _permit = &permit;
        let mut part = Vec::new();
        for record in records.by_ref().take(STEPS_PER_CHUNK) {
            if !std::mem::take(&mut is_first) {
                part.push(b',');
            }
            // Memory takes all of it.
            let _ = serde_json::to_writer(&mut part, &Step::of(&recorder, record.borrow()));
        }
        (!part.is_empty()).then_some(part)
    });
    let parts = iter::once(head.into()).chain(parts).chain(iter::once(tail.into()));
    let parts = futures::stream::iter(parts.map(Ok::<Vec<u8>, Infallible>));
    let mut response = warp::reply::stream(parts).into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, response::JSON);
    Ok(response)
}

fn begin_capture(request: &RestRequest) -> RestResult {
    if !request.backend().config.debug.allow_capture {
        let detail = "this node lets nobody capture what messages say; start it with debug.allowCapture: true";
        return Err(ApiError::new(ErrorCode::PermissionDenied, detail));
    }
    let body = request.body()?;
    let members = Members::read(&body)?;
    let given = members.number("limit")?;
    let limit = given.and_then(|limit| usize::try_from(limit).ok());
    let limit = limit.filter(|limit| (1..=CAPTURE_MAX).contains(limit)).ok_or_else(|| {
        let given = given.map_or_else(|| "missing".to_owned(), |limit| limit.to_string());
        let detail = format!("limit is {given}, but must be an integer from 1 to {CAPTURE_MAX}");
        ApiError::invalid("limit", detail)
    })?;
    let text = |name| members.text(name).map(|text| text.map(str::to_owned));
    let trace = text("request")?.map(|text| trace_id(&text)).transpose()?;
    let (object, actor) = (text("object")?, text("actor")?);
    let clients_only = !members.flag("own")?.unwrap_or(true);
    let filter = TraceFilter { object, trace, actor, after: None, from_client: clients_only };
    let begun = request.backend().service.system.recorder.start_capture(filter, limit);
    begun.map_err(|CaptureState { limit, captured }| {
        let detail = format!(
            "a capture is under way, with {captured} of {limit} steps; end it with DELETE /nomad/debug/trace, or wait"
        );
        ApiError::new(ErrorCode::FailedPrecondition, detail)
    })?;
    let capture = Capture { limit, kept: 0, steps: Vec::new() };
    Ok(response::json(StatusCode::ACCEPTED, &capture))
}

fn trace_id(text: &str) -> Result<TraceId, ApiError> {
    let is_id = text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
    is_id.then(|| text.parse().ok()).flatten().ok_or_else(|| {
        let text = shorten(text);
        let detail = format!(
            "request is {text:?}, but must be 32 hex digits, as Nomad-Request-Id gives them"
        );
        ApiError::invalid("request", detail)
    })
}
