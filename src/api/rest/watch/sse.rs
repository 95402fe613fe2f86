//! One watch as server-sent events (HTML standard, section 9.2).

use std::{convert::Infallible, future, io::Write as _, task::Poll, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};
use warp::{Reply as _, reply::Response};

use super::json_response::{EVENT_BYTES, EventJson};
use crate::{
    rest::request::{RestRequest, RestResult},
    watch::{self, EventView, Responses},
};
use nomad_core::{model::trace::TraceId, watch::ResumeToken};
use nomad_proto::spatial::{Start, event::Kind};
use nomad_service::Frontend;

const EVENT_STREAM: &str = "text/event-stream";

/// The time between comments, which keep proxies from closing a quiet stream.
const COMMENT_INTERVAL: Duration = Duration::from_secs(15);

/// A browser reconnects after the minimum plus a random share of the jitter.
const RETRY_MIN_MS: u128 = 500;
const RETRY_JITTER_MS: u128 = 2_000;

/// Stops nginx from buffering the events.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Starts the watch and responds with its events.
pub async fn respond(request: &RestRequest, request_id: TraceId, start: Start) -> RestResult {
    let context = request.session()?;
    let (handler, responses) =
        watch::open(request.backend(), Frontend::Rest, context, request.caller())?;
    let is_first = start.token.is_empty();
    let ids = EventIds { gap_token: handler.start(start).await?, is_first };
    let mut response = if *request.method() == Method::HEAD {
        Response::default()
    } else {
        let retry = Bytes::from(retry_field(request_id, 0));
        let body = stream::once(future::ready(retry)).chain(chunks(responses, ids));
        warp::reply::stream(body.map(Ok::<_, Infallible>)).into_response()
    };
    set_headers(response.headers_mut());
    request.set_world(response.headers_mut());
    Ok(response)
}

fn set_headers(headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
}

/// Returns the field that sets the delay before a reconnection. The request id is random.
fn retry_field(request_id: TraceId, min_ms: u128) -> String {
    format!("retry: {}\n\n", min_ms.max(RETRY_MIN_MS) + request_id.0 % RETRY_JITTER_MS)
}

/// Returns whether a request for a watch has the headers that every `EventSource` sends.
pub fn is_event_source<B>(request: &Request<B>) -> bool {
    let has = |name, value| request.headers().get(name).is_some_and(|given| given == value);
    *request.method() == Method::GET
        && request.uri().path() == super::PATH
        && has(header::ACCEPT, EVENT_STREAM)
        && has(header::CACHE_CONTROL, "no-cache")
}

/// Turns a temporary refusal into a stream of one `error` event, since an `EventSource` never reconnects
/// after another status than 200.
pub fn keep_reconnecting(response: Response) -> Response {
    if !matches!(response.status().as_u16(), 429 | 503 | 504) {
        return response;
    }
    let (mut head, body) = response.into_parts();
    // A problem document is fully buffered, so this is ready at once.
    let body = body.collect().now_or_never().and_then(Result::ok).unwrap_or_default().to_bytes();
    let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
    let json_field = |name| problem.get(name).and_then(Value::as_str).unwrap_or_default();
    let event = json!({"kind": "error", "code": json_field("code"), "message": json_field("detail"), "ended": true});
    let after_secs = head.headers.remove(header::RETRY_AFTER);
    let after_secs = after_secs.and_then(|secs| secs.to_str().ok()?.parse().ok()).unwrap_or(0_u128);
    let request_id = TraceId(u128::from_str_radix(json_field("requestId"), 16).unwrap_or_default());
    let text = format!("{}data: {event}\n\n", retry_field(request_id, after_secs * 1_000));
    head.status = StatusCode::OK;
    head.headers.remove(header::CONTENT_LENGTH);
    set_headers(&mut head.headers);
    head.headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    Response::from_parts(head, text.into())
}

/// Chooses the `id` of each message, so that a reconnection after any of them continues correctly.
struct EventIds {
    /// The id during a snapshot, which cannot be resumed.
    gap_token: ResumeToken,
    /// Whether the client has no id yet.
    is_first: bool,
}

impl EventIds {
    fn of<'a>(&'a mut self, event: &EventView<'a>) -> Option<&'a ResumeToken> {
        let begins_snapshot = std::mem::take(&mut self.is_first) || event.kind == Kind::Gap;
        event.token.or(begins_snapshot.then_some(&self.gap_token))
    }
}

/// Returns one chunk per batch of events, and the comments.
fn chunks(mut responses: Responses, mut ids: EventIds) -> impl Stream<Item = Bytes> + Send + Sync {
    let mut comments = interval(COMMENT_INTERVAL);
    comments.set_missed_tick_behavior(MissedTickBehavior::Delay);
    comments.reset();
    stream::poll_fn(move |cx| match responses.poll_next_unpin(cx) {
        Poll::Ready(Some(Ok(response))) => {
            Poll::Ready(Some(encode(response.events(), response.event_count(), &mut ids)))
        }
        Poll::Ready(Some(Err(error))) => {
            Poll::Ready(Some(encode(std::iter::once(EventView::of_error(&error)), 1, &mut ids)))
        }
        Poll::Ready(None) => Poll::Ready(None),
        Poll::Pending => comments.poll_tick(cx).map(|_| Some(Bytes::from_static(b":\n\n"))),
    })
}

/// Encodes each event as a message. JSON has no raw line breaks, so its data is one line.
fn encode<'a>(
    events: impl Iterator<Item = EventView<'a>>,
    count: usize,
    ids: &mut EventIds,
) -> Bytes {
    let mut text = Vec::with_capacity(count * EVENT_BYTES);
    // Writing to a `Vec` cannot fail.
    for event in events {
        if let Some(token) = ids.of(&event) {
            let _ = writeln!(text, "id: {token}");
        }
        text.extend_from_slice(b"data: ");
        let _ = serde_json::to_writer(&mut text, &EventJson::from(event));
        text.extend_from_slice(b"\n\n");
    }
    text.into()
}
