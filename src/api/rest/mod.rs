//! The REST edge, on warp. `routes` is the table of all paths, and `router` serves it.
//!
//! Invariants:
//! - Every request gets a response, and every error is a problem document.
//! - Only `body` reads request bodies.

pub(crate) mod history;
mod network;
mod node;
pub(crate) mod objects;
mod openapi;
pub(crate) mod parsing;
mod protocol;
mod request;
pub(crate) mod response;
mod route;
mod router;
mod routes;
mod spatial;
#[cfg(test)]
mod tests;
pub(crate) mod trackers;
mod triggers;
mod watch;
#[cfg(feature = "web")]
mod web;

use std::{
    error::Error,
    net::{IpAddr, TcpListener},
    sync::Arc,
};

use bytes::Bytes;
use futures::FutureExt as _;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tower_service::Service as _;
use warp::{filters::BoxedFilter, reply::Response};

use self::{
    protocol::proxy::PublicUrl,
    request::{CallOptions, RestContext, RestState},
    router::Head,
};
use super::{
    backend::{Backend, Call},
    error::{ApiError, ErrorCode},
    request_id::{self, KeyHeaders},
    server::{
        body::LimitedBody,
        listener::{Edge, HttpProtocol, ListenerArgs, ListenerLimits},
    },
};
use nomad_core::model::{
    node_id::NodeId,
    trace::{TraceContext, TraceId},
};
use nomad_service::Frontend;

/// Serves REST requests.
#[derive(Clone)]
pub struct RestEdge {
    shared: RestContext,
    filter: BoxedFilter<(Response,)>,
}

pub fn edge(backend: Arc<Backend>) -> RestEdge {
    let shared = Arc::new(RestState::new(backend));
    RestEdge { filter: router::filter(Arc::clone(&shared)), shared }
}

/// Returns every call as `METHOD path`, with what it needs.
#[cfg(test)]
pub(crate) fn calls() -> impl Iterator<Item = (crate::access::need::Need, &'static str)> {
    routes::all().flat_map(|route| route.endpoints).map(|endpoint| (endpoint.need, endpoint.call))
}

/// Returns whether `path` is the liveness probe.
pub fn is_liveness(path: &str) -> bool {
    path == "/healthz"
}

/// Builds the response to the liveness probe.
pub fn alive(node: NodeId, request: TraceId) -> Response {
    let mut response = node::status::alive(node);
    response::set_request_id(&mut response, request);
    response
}

/// Names warp's body type, which is not exported.
pub trait HasBody {
    type Body;
}

impl<B> HasBody for http::Response<B> {
    type Body = B;
}

impl Edge for RestEdge {
    type Body = <Response as HasBody>::Body;

    const PROTOCOL: HttpProtocol = HttpProtocol::Http1;

    fn body_bytes_max(&self) -> u64 {
        protocol::body::saved_bytes_max(self.shared.backend.config.node.storage.max_object_bytes)
    }

    fn undo_forwarding(&self, request: &mut Request<Incoming>, sender: IpAddr) -> Option<IpAddr> {
        let config = &self.shared.backend.config;
        protocol::header_check::set_host_from_authority(request);
        PublicUrl::of(&config.rest).strip_path(request);
        self.shared.proxies.apply(request.headers_mut(), sender, config)
    }

    fn is_exempt(&self, path: &str) -> bool {
        let probes =
            ["/healthz", "/readyz", "/metrics", "/nomad/storage/get/health", "/nomad/v1/status"];
        path.starts_with("/nomad/debug/") || probes.contains(&path)
    }

    fn is_session(&self, path: &str) -> bool {
        [watch::PATH, "/nomad/v1/pipeline"].contains(&path)
    }

    async fn call(&self, request: Request<LimitedBody<Incoming>>) -> Response {
        let max_bytes = self.shared.backend.config.limits.header_bytes;
        match protocol::header_check::check(
            request.version(),
            request.uri(),
            request.headers(),
            max_bytes,
        ) {
            Ok(()) => self.handle_request(request).await,
            Err(error) => {
                let trace = request_id::trace(request.headers());
                refuse(&self.shared, "a request that breaks HTTP", trace, error)
            }
        }
    }

    fn parse_error_response(&self, status: StatusCode) -> Option<http::Response<Bytes>> {
        let backend = &self.shared.backend;
        let error = match status {
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => {
                ApiError::headers_too_large(backend.config.limits.header_bytes)
            }
            StatusCode::BAD_REQUEST => {
                let detail =
                    "the request is not valid HTTP/1.1; check its request line and headers";
                ApiError::new(ErrorCode::InvalidArgument, detail)
            }
            _ => return None,
        };
        let (head, body) = request::error_response(backend, None, error).into_parts();
        // A problem document is fully buffered, so this is ready at once.
        let body = body.collect().now_or_never()?.ok()?.to_bytes();
        Some(http::Response::from_parts(head, body))
    }

    fn refuse(&self, request: &Request<Incoming>, error: &ApiError) -> Response {
        let (backend, trace) = (&self.shared.backend, request_id::trace(request.headers()));
        let response = request::error_response(backend, trace, error.clone());
        ClientNeeds::of(request).adapt(&backend.config.rest.cors.origins, response)
    }
}

/// What a response to a browser or a tracker depends on.
pub struct ClientNeeds {
    origin: Option<HeaderValue>,
    is_event_source: bool,
    asks_to_retain: bool,
}

impl ClientNeeds {
    pub fn of<B>(request: &Request<B>) -> Self {
        let origin = request.headers().get(header::ORIGIN).cloned();
        let asks_to_retain = trackers::url::asks_to_retain(request.uri());
        Self { origin, is_event_source: watch::sse::is_event_source(request), asks_to_retain }
    }

    /// Lets a page of one of `origins` read the response, and an `EventSource` reconnect after it.
    pub fn adapt(self, origins: &[String], mut response: Response) -> Response {
        if self.is_event_source {
            response = watch::sse::keep_reconnecting(response);
        }
        if self.asks_to_retain {
            trackers::url::retain(&mut response);
        }
        protocol::cors::set_headers(origins, self.origin, &mut response);
        response
    }
}

impl RestEdge {
    /// Adds this edge to a listener on `socket`. See [`ListenerArgs::with`].
    #[inline(never)]
    pub fn listen(
        self,
        args: ListenerArgs,
        socket: Arc<TcpListener>,
        limits: ListenerLimits,
    ) -> ListenerArgs {
        args.with(socket, limits, self)
    }

    /// Handles a request and applies CORS. Generic over the body for tests.
    pub(crate) async fn handle_request<B>(&self, request: Request<B>) -> Response
    where
        B: http_body::Body<Error: Into<Box<dyn Error + Send + Sync>>> + Send + Sync + 'static,
        B::Data: Send + 'static,
    {
        let origins = &self.shared.backend.config.rest.cors.origins;
        let (headers, needs) = (request.headers(), ClientNeeds::of(&request));
        let response = match protocol::cors::preflight(origins, request.method(), headers) {
            Some(response) => {
                record(&self.shared, "a preflight", request_id::trace(headers), response)
            }
            None => self.dispatch(request).await,
        };
        needs.adapt(origins, response)
    }

    async fn dispatch<B>(&self, mut request: Request<B>) -> Response
    where
        B: http_body::Body<Error: Into<Box<dyn Error + Send + Sync>>> + Send + Sync + 'static,
        B::Data: Send + 'static,
    {
        if request.uri().path_and_query().is_none() {
            return self.refuse_without_path(&request);
        }
        let (headers, config) = (request.headers(), &self.shared.backend.config);
        if let Err(error) = protocol::origin::check(request.method(), headers, config) {
            let trace = request_id::trace(headers);
            return refuse(&self.shared, "a request from elsewhere", trace, error);
        }
        let key = match KeyHeaders::checked(headers) {
            Ok(key) => key,
            Err(error) => return refuse(&self.shared, "a request with a broken id", None, error),
        };
        let timeout = match protocol::header_check::timeout(headers) {
            Ok(timeout) => timeout,
            Err(error) => {
                return refuse(&self.shared, "a request that breaks HTTP", key.trace, error);
            }
        };
        if let Some(uri) = trackers::url::with_query(request.uri()) {
            *request.uri_mut() = uri;
        }
        if let Some(uri) = objects::resource::escaped_uri(request.method(), request.uri()) {
            *request.uri_mut() = uri;
        }
        let accepts_gzip = protocol::compression::accepts_gzip(request.headers());
        let mut service = warp::service(self.filter.clone());
        let Ok(mut response) =
            service.call(Head::wrap(request, CallOptions { key, timeout })).await;
        PublicUrl::of(&config.rest).extend_location(&mut response);
        if protocol::compression::is_worthwhile(&response) {
            return Box::pin(protocol::compression::negotiate(response, accepts_gzip)).await;
        }
        response
    }

    /// Rejects a request whose target is a host without a path, as in CONNECT. warp would panic on
    /// it.
    fn refuse_without_path<B>(&self, request: &Request<B>) -> Response {
        let allow = "GET, HEAD, PUT, POST, PATCH, DELETE";
        router::method_not_allowed(&self.shared, request.method(), allow, request.headers())
    }
}

fn refuse(
    shared: &RestContext,
    kind: &'static str,
    trace: Option<TraceContext>,
    error: ApiError,
) -> Response {
    let call = Call::begin(&shared.backend, Frontend::Rest, kind, trace, None);
    let response = request::finish(call.durability(), call.request_id(), Err(error));
    call.finish(response.status().as_u16());
    response
}

/// Sets the request id and records a response that no handler produced.
fn record(
    shared: &RestContext,
    kind: &'static str,
    trace: Option<TraceContext>,
    mut response: Response,
) -> Response {
    let call = Call::begin(&shared.backend, Frontend::Rest, kind, trace, None);
    response::set_request_id(&mut response, call.request_id());
    call.finish(response.status().as_u16());
    response
}
