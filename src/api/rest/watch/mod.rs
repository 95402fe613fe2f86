//! The watch endpoint: server-sent events, or a WebSocket.

mod json_request;
mod json_response;
mod query;
pub(super) mod sse;
mod websocket;

use http::{HeaderMap, Method};

#[cfg(test)]
use self::json_response::EventJson;
pub use self::query::{OptionsQuery, SelectorQuery};
#[cfg(test)]
use super::{parsing::area_json::AskedArea, spatial::parameters::FilterQuery};
use super::{
    protocol::websocket::is_requested as is_websocket_requested,
    request::{RestRequest, RestResult},
};
use crate::{access::bearer::Fallback, area, backend::Call};
use nomad_proto::spatial::area::Shape;

pub const PATH: &str = "/nomad/v1/watch";

/// Returns where a browser may have put its token.
pub fn token_fallback(method: &Method, headers: &HeaderMap) -> Fallback {
    match *method {
        Method::POST => Fallback::None,
        _ if is_websocket_requested(headers) => Fallback::Subprotocol,
        _ => Fallback::Cookie,
    }
}

/// Watches ids, a prefix or an area.
///
/// The response is an endless stream of server-sent events: a snapshot, `snapshotEnd`, then changes.
/// Swagger UI cannot show it; use `curl -N` or an `EventSource`. Give one of `id`, `bbox`, `circle`,
/// `polygon`, `geofence` and `around`, or only `prefix`, which may be empty.
///
/// With `Upgrade: websocket` (subprotocol `nomad.watch.v1`), the connection takes any number of
/// watches, holds and live moves, as the messages of the gRPC method `Watch` in JSON or protobuf. The
/// selector is then optional, and starts watch 0.
///
/// A browser that cannot set `Authorization` gives its token in a further subprotocol,
/// `bearer.TOKEN`, or for server-sent events in the cookie `nomad_token`.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/watch", operation_id = "watch", tag = "objects",
    params(
        SelectorQuery,
        FilterQuery,
        OptionsQuery,
        ("Last-Event-ID" = Option<String>, Header, description = "Like `token`, which it overrides"),
    ),
    responses(
        (status = 200, description = "One message per event", body = EventJson, content_type = "text/event-stream"),
        (status = 101, description = "A WebSocket"),
        (status = 400), (status = 403), (status = 404), (status = 503)
    )
))]
pub async fn watch(call: &mut Call, request: &RestRequest) -> RestResult {
    let start = query::start(request).await?;
    let shape = start.as_ref().and_then(|start| start.area.as_ref()?.shape.as_ref());
    if let Some(Shape::Geofence(id)) = shape {
        // A browser stops reconnecting after a refusal, but not after an `error` event.
        call.search().geofence(&area::id("geofence", id)?, None).await?;
    }
    if is_websocket_requested(request.headers()) {
        return websocket::accept(request, start).await;
    }
    let start = start.ok_or_else(query::no_selector_error)?;
    sse::respond(request, call.request_id(), start).await
}

/// Watches an area that is too large for a URL, such as a GeoJSON shape.
///
/// The response is the same endless stream of server-sent events as for GET.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/watch", operation_id = "watchArea", tag = "objects",
    params(FilterQuery, OptionsQuery), request_body = AskedArea,
    responses(
        (status = 200, description = "One message per event", body = EventJson, content_type = "text/event-stream"),
        (status = 400), (status = 403), (status = 404), (status = 413), (status = 415), (status = 503)
    )
))]
pub async fn watch_area(call: &mut Call, request: &RestRequest) -> RestResult {
    watch(call, request).await
}
