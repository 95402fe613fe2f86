//! The watch endpoint: server-sent events, or a WebSocket.

mod json_request;
mod json_response;
mod query;
mod sse;
mod websocket;

use http::{HeaderValue, header};
use warp::{Filter as _, reply::Response};

use self::{json_response::EventJson, query::WatchQuery};
use super::{
    Routes,
    openapi_parts::{BadInput, Forbidden, Unready},
    request::{RestContext, RestRequest},
    route::{self, RestRoute},
};
use crate::{access::bearer::Fallback, server::session::SessionContext};

pub static WATCH: RestRoute = RestRoute::get(&["GET /nomad/v1/watch"]).with_query(&[
    "id", "bbox", "circle", "polygon", "around", "radius", "prefix", "minZ", "maxZ", "value",
    "snapshot", "token", "maxHz", "margin", "dwellMs", "kinds", "rings", "versions",
]);

/// Builds the route. Unlike the others, its handler needs the connection.
pub fn route(shared: &RestContext) -> Routes {
    let shared = shared.clone();
    route::match_path(&WATCH)
        .and(route::match_method(&WATCH))
        .and(route::query())
        .and(warp::ext::optional::<SessionContext>())
        .then(move |path, head, query: String, context| {
            admit(RestRequest::new(shared.clone(), path, head, query), context)
        })
        .boxed()
}

async fn admit(mut request: RestRequest, context: Option<SessionContext>) -> Response {
    let is_websocket = websocket::is_requested(request.headers());
    let fallback = if is_websocket { Fallback::Subprotocol } else { Fallback::Cookie };
    let accepts_cookie = !is_websocket && request.backend().guard.is_some();
    let mut response = match request.admit(&WATCH, fallback).await {
        Ok(()) => watch(request, context).await,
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
/// `polygon` and `around`, or only `prefix`.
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
        WatchQuery,
        ("Last-Event-ID" = Option<String>, Header, description = "Like `token`, which it overrides"),
    ),
    responses(
        (status = 200, description = "One message per event", body = EventJson, content_type = "text/event-stream"),
        (status = 101, description = "A WebSocket"),
        BadInput, Forbidden, Unready
    )
)]
pub async fn watch(request: RestRequest, context: Option<SessionContext>) -> Response {
    request
        .respond(async move |call, request| {
            let start = query::start(request)?;
            if websocket::is_requested(request.headers()) {
                return websocket::accept(request, context, start).await;
            }
            let start = start.ok_or_else(query::no_selector_error)?;
            sse::respond(request, call.request_id(), context, start).await
        })
        .await
}
