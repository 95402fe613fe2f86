//! The watch endpoint: server-sent events, or a WebSocket.

mod json_request;
mod json_response;
mod query;
pub(super) mod sse;
mod websocket;

use bytes::Buf;
use futures::Stream;
use http::{HeaderValue, Method, header};
use warp::{Filter as _, reply::Response};

use self::{
    json_response::EventJson,
    query::{OptionsQuery, SelectorQuery},
};
use super::{
    Routes,
    area_json::AskedArea,
    openapi_parts::{BadInput, Forbidden, MediaType, Missing, TooLarge, Unready},
    request::{RestContext, RestRequest},
    route::{self, BodyKind, RestRoute},
    websocket::is_requested as is_websocket_requested,
};
use crate::{access::bearer::Fallback, area, server::session::SessionContext};
use nomad_proto::spatial::area::Shape;

pub static WATCH: RestRoute = RestRoute::new(
    "GET, HEAD, POST",
    &["GET /nomad/v1/watch", "POST /nomad/v1/watch"],
    BodyKind::Area,
)
.with_query(&[
    "id", "bbox", "circle", "polygon", "around", "radius", "geofence", "prefix", "minZ", "maxZ",
    "value", "snapshot", "token", "maxHz", "margin", "dwellMs", "kinds", "rings", "versions",
]);

/// Builds the route. Unlike the others, its handler needs the connection.
pub fn route(shared: &RestContext) -> Routes {
    let shared = shared.clone();
    route::match_path(&WATCH)
        .and(route::match_method(&WATCH))
        .and(route::query())
        .and(warp::ext::optional::<SessionContext>())
        .and(warp::body::stream())
        .then(move |path, head, query: String, context, parts| {
            admit(RestRequest::new(shared.clone(), path, head, query), context, parts)
        })
        .boxed()
}

async fn admit<S, B>(
    mut request: RestRequest,
    context: Option<SessionContext>,
    parts: S,
) -> Response
where
    S: Stream<Item = Result<B, warp::Error>> + Unpin,
    B: Buf,
{
    let is_post = *request.method() == Method::POST;
    let is_websocket = is_websocket_requested(request.headers());
    let fallback = match (is_post, is_websocket) {
        (true, _) => Fallback::None,
        (false, true) => Fallback::Subprotocol,
        (false, false) => Fallback::Cookie,
    };
    let accepts_cookie = !is_post && !is_websocket && request.backend().guard.is_some();
    let mut response = match request.admit(&WATCH, fallback).await {
        Ok(()) => {
            if is_post {
                request.read_for_session(WATCH.body, parts).await;
            }
            watch(request, context).await
        }
        Err(refusal) => *refusal,
    };
    if accepts_cookie {
        // Without it, a page of a listed origin cannot read the response to its cookie.
        let allowed = HeaderValue::from_static("true");
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, allowed);
    }
    response
}

/// Watches ids, a prefix or an area.
///
/// The response is an endless stream of server-sent events: a snapshot, `snapshotEnd`, then changes.
/// Swagger UI cannot show it; use `curl -N` or an `EventSource`. Give one of `id`, `bbox`, `circle`,
/// `polygon`, `geofence` and `around`, or only `prefix`.
///
/// With `Upgrade: websocket` (subprotocol `nomad.watch.v1`), the connection takes any number of
/// watches and live moves, as the messages of the gRPC method `Watch` in JSON or protobuf. The
/// selector is then optional, and starts watch 0.
///
/// A browser that cannot set `Authorization` gives its token in a further subprotocol,
/// `bearer.TOKEN`, or for server-sent events in the cookie `nomad_token`.
#[utoipa::path(
    get, path = "/nomad/v1/watch", operation_id = "watch", tag = "objects",
    params(
        SelectorQuery,
        OptionsQuery,
        ("Last-Event-ID" = Option<String>, Header, description = "Like `token`, which it overrides"),
    ),
    responses(
        (status = 200, description = "One message per event", body = EventJson, content_type = "text/event-stream"),
        (status = 101, description = "A WebSocket"),
        BadInput, Forbidden, Missing, Unready
    )
)]
pub async fn watch(request: RestRequest, context: Option<SessionContext>) -> Response {
    request
        .respond(async move |call, request| {
            let start = query::start(request)?;
            let shape = start.as_ref().and_then(|start| start.area.as_ref()?.shape.as_ref());
            if let Some(Shape::Geofence(id)) = shape {
                // A browser stops reconnecting after a refusal, but not after an `error` event.
                call.geofence(&area::id("geofence", id)?, None).await?;
            }
            if is_websocket_requested(request.headers()) {
                return websocket::accept(request, context, start).await;
            }
            let start = start.ok_or_else(query::no_selector_error)?;
            sse::respond(request, call.request_id(), context, start).await
        })
        .await
}

/// Watches an area that is too large for a URL, such as a GeoJSON shape.
///
/// The response is the same endless stream of server-sent events as for GET.
#[utoipa::path(
    post, path = "/nomad/v1/watch", operation_id = "watchArea", tag = "objects",
    params(OptionsQuery), request_body = AskedArea,
    responses(
        (status = 200, description = "One message per event", body = EventJson, content_type = "text/event-stream"),
        BadInput, Forbidden, Missing, TooLarge, MediaType, Unready
    )
)]
#[expect(dead_code, reason = "OpenAPI only: `watch` handles both methods")]
pub fn watch_area() {}
