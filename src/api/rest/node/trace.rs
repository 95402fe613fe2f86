//! Debug endpoints for request traces: query, follow by long polling, and capture with message
//! details.

use std::{borrow::Borrow, convert::Infallible, iter, pin::pin, time::Duration};

use http::{StatusCode, header};
use serde::Serialize;
use warp::Reply as _;

use crate::{
    access::lease::Lease,
    backend::{Call, NodePhase},
    error::{ApiError, ErrorCode},
    inspection::StepExporter,
    rest::{
        parsing::{
            fields::{json_fields, parameters},
            json::{JsonFields, shorten},
        },
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    model::trace::{SpanId, TraceId},
    read::inspection::NodeStep,
};
use nomad_runtime::trace_recorder::{CAPTURE_MAX, CaptureState, TraceFilter, TraceRecord};

/// Default steps per response.
const STEPS_DEFAULT: usize = 200;

/// Maximum steps per response.
const STEPS_MAX: usize = 10_000;

/// Maximum duration of a long poll.
const WAIT_SECS_MAX: u64 = 30;

/// Delay before a woken long poll searches again, so that a busy node is not searched once per
/// step.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Steps serialized per body chunk.
const STEPS_PER_CHUNK: usize = 64;

/// Recorded trace steps.
#[derive(Debug)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(rename_all = "camelCase"))]
pub struct Steps {
    /// Oldest first.
    #[cfg_attr(test, schema(value_type = Vec<Step>))]
    steps: Vec<TraceRecord>,
    /// The `seq` of the last step, or the given `after` if there is none. Pass it as `after` to
    /// continue.
    next: u64,
    /// Matching steps from before this time, in Unix milliseconds, may have been overwritten or lost in a restart.
    complete_since: u64,
}

/// A trace step (span record): a message that an actor handled, or a request that an edge served.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// The node that recorded it.
    node_id: String,
    /// Sequence number. Steps are recorded when they end.
    seq: u64,
    /// When handling began, in Unix milliseconds.
    at: u64,
    /// The same in Unix microseconds. Differences are exact between the steps of one node in one response.
    at_micros: u64,
    /// The request id, as in `Nomad-Request-Id`.
    request: String,
    /// The span id.
    span: String,
    /// The span id of the step that caused this one; null for a root.
    parent: Option<String>,
    /// The sender.
    from: String,
    /// The receiver.
    to: String,
    /// The message kind.
    kind: String,
    /// The id of the object concerned.
    object: Option<String>,
    /// Time queued, in microseconds.
    wait_micros: u64,
    /// Time in the handler, in microseconds.
    run_micros: u64,
    /// Number of jobs in its batch; 0 if it was not batched.
    batch: u32,
    /// The result of handling it.
    outcome: String,
    /// The class of the outcome: `ok`, `refused` (as by a status of 4xx), `dropped` or `failed`.
    result: &'static str,
    /// The message's content; only in a capture.
    detail: Option<String>,
}

/// A capture: trace steps with the content of their messages.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Capture {
    /// Number of steps to capture.
    limit: usize,
    /// Number of steps captured so far.
    kept: usize,
    /// The steps, oldest first.
    steps: Vec<Step>,
}

json_fields! {
    /// The limit and filter of a capture.
    #[cfg_attr(test, schema(example = json!({ "limit": 100 })))]
    pub struct NewCapture {
        /// Number of steps after which the capture ends.
        #[cfg_attr(test, schema(value_type = u32, minimum = 1, maximum = 10_000, example = 100))]
        "limit" => limit: Option<i64> = number,
        /// Only steps about this object.
        #[cfg_attr(test, schema(nullable))]
        "object" => object: Option<String> = string,
        /// Only steps of this request.
        #[cfg_attr(test, schema(nullable, pattern = "^[0-9a-f]{32}$"))]
        "request" => request: Option<String> = string,
        /// Only steps from or to this actor.
        #[cfg_attr(test, schema(nullable))]
        "actor" => actor: Option<String> = string,
        /// Include the node's background activity; default true.
        #[cfg_attr(test, schema(nullable))]
        "own" => own: Option<bool> = flag,
    }
}

parameters! {
    /// Filter for recorded steps.
    pub struct TraceQuery in Query {
        /// Only requests that concern this object, with all their steps.
        "object" => object: Option<String> = query,
        /// Only this request.
        #[cfg_attr(test, param(pattern = "^[0-9a-f]{32}$"))]
        "request" => request: Option<String> = query,
        /// Only steps from or to this actor.
        "actor" => actor: Option<String> = query,
        /// Include the node's background activity, such as ticks; default true.
        "own" => own: Option<bool> = query_flag,
        /// Only steps with a greater `seq`.
        #[cfg_attr(test, param(minimum = 0, maximum = 9_223_372_036_854_775_807_u64))]
        "after" => after: Option<u64> = query_number(0..=i64::MAX.unsigned_abs()),
        /// Maximum steps to return, keeping the newest; default 200.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 10_000))]
        "limit" => limit: Option<usize> = query_limit(STEPS_MAX),
        /// Long poll: seconds to wait for a step if there is none yet.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 0, maximum = 30))]
        "wait" => wait: Option<u64> = query_number(0..=WAIT_SECS_MAX),
    }
}

impl From<NodeStep> for Step {
    fn from(step: NodeStep) -> Self {
        Self {
            node_id: step.node.to_string(),
            seq: step.seq,
            at: step.at_us / 1000,
            at_micros: step.at_us,
            request: TraceId(u128::from_be_bytes(step.request)).to_string(),
            span: SpanId(step.span).to_string(),
            parent: (step.parent != 0).then(|| SpanId(step.parent).to_string()),
            from: step.from,
            to: step.to,
            kind: step.kind,
            object: step.object,
            wait_micros: step.wait_us,
            run_micros: step.run_us,
            batch: step.batch_len,
            outcome: step.outcome,
            result: step.result.into(),
            detail: None,
        }
    }
}

/// Returns recorded trace steps, optionally waiting for the next one.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/debug/trace", operation_id = "trace", tag = "debug",
    params(TraceQuery),
    responses((status = 200, description = "The steps", body = Steps), (status = 400))
))]
pub async fn find(request: &RestRequest) -> RestResult {
    let recorder = &request.backend().service.system.recorder;
    let TraceQuery { object, request: id, actor, own, after, limit, wait } =
        TraceQuery::read(request)?;
    let trace = id.as_deref().map(trace_id).transpose()?;
    let filter = TraceFilter { object, trace, actor, after, from_client: own == Some(false) };
    let (limit, wait) = (limit.unwrap_or(STEPS_DEFAULT), wait.unwrap_or_default());
    let _permit = if wait > 0 { Some(request.acquire_long_poll()?) } else { None };
    let lease = request.caller().filter(|_| wait > 0).map(|caller| caller.open_lease(|| {}, || 0));
    let lease = lease.transpose()?.flatten();
    let mut phase = request.backend().phase.clone();
    // A draining node waits for its requests, so a long poll must end at the drain. A closed
    // channel counts as draining.
    let stopping = async move {
        let _ = phase.wait_for(|phase| *phase == NodePhase::Draining).await;
    };
    let (mut end, mut stopping) =
        (pin!(tokio::time::sleep(Duration::from_secs(wait))), pin!(stopping));
    let records = loop {
        // Subscribe before searching, so that a record added in between is not missed.
        let mut grown = pin!(recorder.record_added());
        grown.as_mut().enable();
        let mut records = recorder.find(&filter, limit);
        // An object filter returns whole requests, including steps that were already sent.
        records.retain(|record| after.is_none_or(|after| record.seq > after));
        if !records.is_empty() || wait == 0 {
            break records;
        }
        tokio::select! {
            biased;
            error = Lease::ended(lease.as_deref()) => return Err(error),
            () = &mut end => break records,
            () = &mut stopping => break records,
            () = grown => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    lease.as_deref().map(Lease::check).transpose()?;
    let next = records.last().map_or(after.unwrap_or_default(), |record| record.seq);
    let complete_since = recorder.to_wall_time(recorder.complete_since(trace)).0;
    Steps { steps: records, next, complete_since }.send(request)
}

impl Steps {
    fn send(self, request: &RestRequest) -> RestResult {
        let tail = format!(r#"],"next":{},"completeSince":{}}}"#, self.next, self.complete_since);
        send(request, r#"{"steps":["#.to_owned(), self.steps, tail)
    }
}

/// Starts capturing the next steps with the content of their messages, replacing any completed
/// capture.
///
/// Only one capture runs at a time. Requires `debug.allowCapture`.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/debug/trace", operation_id = "startCapture", tag = "debug",
    request_body = NewCapture,
    responses(
        (status = 202, description = "The capture has started", body = Capture),
        (status = 400), (status = 415), (status = 403), (status = 412)
    )
))]
pub async fn start(_: &mut Call, request: &RestRequest) -> RestResult {
    if !request.backend().config.debug.allow_capture {
        let detail = "capturing messages is disabled; start the node with debug.allowCapture: true";
        return Err(ApiError::new(ErrorCode::PermissionDenied, detail));
    }
    let body = request.body()?;
    let NewCapture { limit: given, object, request: id, actor, own } =
        NewCapture::read(&JsonFields::read(&body)?)?;
    let limit = given.and_then(|limit| usize::try_from(limit).ok());
    let limit = limit.filter(|limit| (1..=CAPTURE_MAX).contains(limit)).ok_or_else(|| {
        let given = given.map_or_else(|| "missing".to_owned(), |limit| limit.to_string());
        let detail = format!("limit is {given}, but must be an integer from 1 to {CAPTURE_MAX}");
        ApiError::invalid("limit", detail)
    })?;
    let trace = id.as_deref().map(trace_id).transpose()?;
    let filter = TraceFilter { object, trace, actor, after: None, from_client: own == Some(false) };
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

/// Stops the capture and discards its steps.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/debug/trace", operation_id = "stopCapture", tag = "debug",
    responses((status = 204, description = "The capture was discarded"))
))]
pub async fn stop(_: &mut Call, request: &RestRequest) -> RestResult {
    request.backend().service.system.recorder.stop_capture();
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Returns the captured steps.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/debug/trace/capture", operation_id = "capture", tag = "debug",
    responses((status = 200, description = "The capture", body = Capture), (status = 404))
))]
pub async fn capture(request: &RestRequest) -> RestResult {
    let recorder = &request.backend().service.system.recorder;
    recorder.captured().map_or_else(
        || {
            let detail = "there is no capture; start one with POST /nomad/debug/trace";
            Err(ApiError::new(ErrorCode::NotFound, detail))
        },
        |(CaptureState { limit, captured }, records)| {
            let head = format!(r#"{{"limit":{limit},"kept":{captured},"steps":["#);
            send(request, head, records, "]}".to_owned())
        },
    )
}

/// Streams the records between `head` and `tail`. They are serialized lazily, so a response needs
/// little more memory than the records.
fn send<R>(request: &RestRequest, head: String, records: Vec<R>, tail: String) -> RestResult
where
    R: Borrow<TraceRecord> + Send + Sync + 'static,
{
    let permit = request.acquire_trace_steps(records.len())?;
    let exporter = StepExporter::new(request.backend());
    let (mut records, mut is_first) = (records.into_iter(), true);
    let parts = iter::from_fn(move || {
        let _permit = &permit;
        let mut part = Vec::new();
        for record in records.by_ref().take(STEPS_PER_CHUNK) {
            if !std::mem::take(&mut is_first) {
                part.push(b',');
            }
            let record: &TraceRecord = record.borrow();
            let detail = record.detail.as_deref().map(str::to_owned);
            // Writing to a `Vec` cannot fail.
            let _ = serde_json::to_writer(
                &mut part,
                &Step { detail, ..exporter.export(record).into() },
            );
        }
        (!part.is_empty()).then_some(part)
    });
    let parts = iter::once(head.into()).chain(parts).chain(iter::once(tail.into()));
    let parts = futures::stream::iter(parts.map(Ok::<Vec<u8>, Infallible>));
    let mut response = warp::reply::stream(parts).into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, response::JSON);
    Ok(response)
}

pub(super) fn trace_id(text: &str) -> Result<TraceId, ApiError> {
    let is_id = text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
    is_id.then(|| text.parse().ok()).flatten().ok_or_else(|| {
        let text = shorten(text);
        let detail = format!(
            "request is {text:?}, but must be 32 hex digits, as Nomad-Request-Id gives them"
        );
        ApiError::invalid("request", detail)
    })
}
