//! One watch as server-sent events (HTML standard, section 9.2).

use std::{convert::Infallible, future, io::Write as _, task::Poll, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use http::{HeaderName, HeaderValue, Method, header};
use tokio::time::{MissedTickBehavior, interval};
use warp::{Reply as _, reply::Response};

use super::json_response::{EVENT_BYTES, EventJson};
use crate::{
    rest::request::{RestRequest, RestResult},
    server::session::SessionContext,
    watch::{self, EventView, Responses},
};
use nomad_core::model::trace::TraceId;
use nomad_proto::spatial::Start;
use nomad_service::Frontend;

/// The time between comments, which keep proxies from closing a quiet stream.
const COMMENT_INTERVAL: Duration = Duration::from_secs(15);

/// A browser reconnects after the minimum plus a random share of the jitter.
const RETRY_MIN_MS: u128 = 500;
const RETRY_JITTER_MS: u128 = 2_000;

/// Stops nginx from buffering the events.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Starts the watch and responds with its events.
pub async fn respond(
    request: &RestRequest,
    request_id: TraceId,
    context: Option<SessionContext>,
    start: Start,
) -> RestResult {
    let context = SessionContext::require(context)?;
    let (handler, responses) =
        watch::open(request.backend(), Frontend::Rest, context, request.caller())?;
    handler.start(start).await?;
    let mut response = if *request.method() == Method::HEAD {
        Response::default()
    } else {
        // The request id is random.
        let retry = format!("retry: {}\n\n", RETRY_MIN_MS + request_id.0 % RETRY_JITTER_MS);
        let body = stream::once(future::ready(Bytes::from(retry))).chain(chunks(responses));
        warp::reply::stream(body.map(Ok::<_, Infallible>)).into_response()
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    Ok(response)
}

/// Returns one chunk per batch of events, and the comments.
fn chunks(mut responses: Responses) -> impl Stream<Item = Bytes> + Send + Sync {
    let mut comments = interval(COMMENT_INTERVAL);
    comments.set_missed_tick_behavior(MissedTickBehavior::Delay);
    comments.reset();
    stream::poll_fn(move |cx| match responses.poll_next_unpin(cx) {
        Poll::Ready(Some(Ok(response))) => {
            Poll::Ready(Some(encode(response.events(), response.event_count())))
        }
        Poll::Ready(Some(Err(error))) => {
            Poll::Ready(Some(encode(std::iter::once(EventView::of_error(&error)), 1)))
        }
        Poll::Ready(None) => Poll::Ready(None),
        Poll::Pending => comments.poll_tick(cx).map(|_| Some(Bytes::from_static(b":\n\n"))),
    })
}

/// Encodes each event as a message. JSON has no raw line breaks, so its data is one line.
fn encode<'a>(events: impl Iterator<Item = EventView<'a>>, count: usize) -> Bytes {
    let mut text = Vec::with_capacity(count * EVENT_BYTES);
    // Writing to a `Vec` cannot fail.
    for event in events {
        if let Some(token) = event.token {
            let _ = writeln!(text, "id: {token}");
        }
        text.extend_from_slice(b"data: ");
        let _ = serde_json::to_writer(&mut text, &EventJson::from(event));
        text.extend_from_slice(b"\n\n");
    }
    text.into()
}
