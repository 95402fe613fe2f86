//! The REST edge, on warp: one filter per route, each in front of one handler.
//!
//! Invariants:
//! - A handler always responds and never rejects. Only an unknown path or method is rejected, and a
//!   single `recover` turns that into a problem document.
//! - Only `body` reads request bodies. Manually parsed input has an OpenAPI schema type next to its
//!   parser.
//!
//! Paths are matched whole rather than by segment, because an id may contain an encoded slash and
//! an empty id must get an error that names it. The most frequent routes come first and are not
//! boxed.

mod actors;
mod adopt;
mod adoption_report;
mod area_json;
mod batch;
mod batch_edits;
mod body;
mod compat;
mod conflicts;
mod coordinates;
mod cors;
mod demo;
mod edits;
mod etag;
mod groups;
mod header_check;
mod json;
mod leave;
mod listing;
mod location;
mod log_level;
mod nearby;
mod object_json;
mod objects;
mod openapi;
mod openapi_parts;
mod origin;
#[cfg(feature = "web")]
mod pages;
mod pipeline;
mod positions;
mod preconditions;
mod range;
mod repair;
mod request;
pub(crate) mod response;
mod route;
mod security;
mod settings;
mod spatial_page;
mod status;
#[cfg(feature = "web")]
mod swagger;
#[cfg(test)]
mod tests;
mod trace;
mod transaction;
mod watch;
mod websocket;
mod world;

use std::{convert::Infallible, error::Error, future::Future, net::TcpListener, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, Method, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tower_service::Service as _;
use warp::{Filter, Rejection, filters::BoxedFilter, reply::Response};

pub use self::openapi::generate as generate_openapi;
use self::{
    request::{RestContext, RestRequest, RestState},
    route::{MatchedPath, MethodNotAllowed, RawQuery, RequestHead, RestRoute, UnknownPath},
};
use super::{
    access::bearer::Fallback,
    backend::{Backend, Call},
    error::{ApiError, ErrorCode},
    request_id,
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

type Routes = BoxedFilter<(Response,)>;

/// Serves REST requests.
#[derive(Clone)]
pub struct RestEdge {
    shared: RestContext,
    routes: Routes,
}

pub fn edge(backend: Arc<Backend>) -> RestEdge {
    let shared = Arc::new(RestState::new(backend));
    RestEdge { routes: routes(&shared), shared }
}

/// Returns whether `path` is the liveness probe.
pub fn is_liveness(path: &str) -> bool {
    status::HEALTHZ.matches_path(path)
}

/// Builds the response to the liveness probe.
pub fn alive(node: NodeId, request: TraceId) -> Response {
    let mut response = status::alive(node);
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
        body::object_bytes_max(self.shared.backend.config.node.storage.max_object_bytes)
    }

    fn is_exempt(&self, path: &str) -> bool {
        let fixed = [
            &status::HEALTHZ,
            &status::READYZ,
            &status::METRICS,
            &status::STORAGE_HEALTH,
            &status::STATUS,
        ];
        path.starts_with("/nomad/debug/") || fixed.iter().any(|row| row.matches_path(path))
    }

    fn is_session(&self, path: &str) -> bool {
        watch::WATCH.matches_path(path) || pipeline::PIPELINE.matches_path(path)
    }

    async fn call(&self, mut request: Request<LimitedBody<Incoming>>) -> Response {
        header_check::set_host_from_authority(&mut request);
        let max_bytes = self.shared.backend.config.limits.header_bytes;
        match header_check::check(request.version(), request.uri(), request.headers(), max_bytes) {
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
        Browser::of(request).adapt(&backend.config.rest.cors.origins, response)
    }
}

/// What a response to a browser depends on.
pub struct Browser {
    origin: Option<HeaderValue>,
    is_event_source: bool,
}

impl Browser {
    pub fn of<B>(request: &Request<B>) -> Self {
        let origin = request.headers().get(header::ORIGIN).cloned();
        Self { origin, is_event_source: watch::sse::is_event_source(request) }
    }

    /// Lets a page of one of `origins` read the response, and an `EventSource` reconnect after it.
    pub fn adapt(self, origins: &[String], mut response: Response) -> Response {
        if self.is_event_source {
            response = watch::sse::keep_reconnecting(response);
        }
        cors::set_headers(origins, self.origin, &mut response);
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
        let (headers, browser) = (request.headers(), Browser::of(&request));
        let response = match cors::preflight(origins, request.method(), headers) {
            Some(response) => {
                record(&self.shared, "a preflight", request_id::trace(headers), response)
            }
            None => self.dispatch(request).await,
        };
        browser.adapt(origins, response)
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
        if let Err(error) = origin::check(request.method(), headers, config) {
            let trace = request_id::trace(headers);
            return refuse(&self.shared, "a request from elsewhere", trace, error);
        }
        if let Err(error) = request_id::check(headers) {
            return refuse(&self.shared, "a request with a broken id", None, error);
        }
        if let Err(error) = header_check::timeout(headers) {
            return refuse(
                &self.shared,
                "a request that breaks HTTP",
                request_id::trace(headers),
                error,
            );
        }
        if let Some(query) = request.uri().query().map(str::to_owned) {
            request.extensions_mut().insert(RawQuery(query));
        }
        if let Some(uri) = objects::escaped_uri(request.method(), request.uri()) {
            *request.uri_mut() = uri;
        }
        let mut service = warp::service(self.routes.clone());
        let Ok(response) = service.call(request).await;
        response
    }

    /// Rejects a request whose target is a host without a path, as in CONNECT. warp would panic on
    /// it.
    fn refuse_without_path<B>(&self, request: &Request<B>) -> Response {
        let method = request.method().clone();
        let trace = request_id::trace(request.headers());
        let allow = "GET, HEAD, PUT, POST, PATCH, DELETE";
        method_not_allowed(&self.shared, &MethodNotAllowed { method, allow, trace })
    }
}

fn routes(shared: &RestContext) -> Routes {
    let recovering = shared.clone();
    // Each enclosing `or` adds a future to poll and a move of the response. The most frequent route
    // has two, and no box.
    route_filter(shared, &objects::OBJECT, objects::object)
        .or(route_filter(shared, &compat::GET, compat::get).or(other_routes(shared)).unify())
        .unify()
        .recover(move |rejection| {
            std::future::ready(Ok::<_, Infallible>(recover(&recovering, &rejection)))
        })
        .unify()
        .boxed()
}

/// Builds the remaining routes. Those under `/nomad` branch on the next segment.
fn other_routes(shared: &RestContext) -> Routes {
    let nested = |segment, routes| warp::path("nomad").and(warp::path(segment)).and(routes).boxed();
    let v1 = first_of([
        route(shared, &edits::INCREMENT, edits::increment),
        route(shared, &edits::TOUCH, edits::touch),
        route(shared, &listing::OBJECTS, listing::objects),
        route(shared, &batch::BATCH, batch::batch),
        route(shared, &transaction::TRANSACTION, transaction::transaction),
        route(shared, &location::LOCATION, location::location),
        route(shared, &location::HOME, location::move_home),
        route(shared, &positions::POSITION, positions::position),
        route(shared, &positions::POSITIONS, positions::positions),
        route(shared, &nearby::NEARBY, nearby::nearby),
        route(shared, &nearby::WITHIN, nearby::within),
        watch::route(shared),
        pipeline::route(shared),
        route(shared, &conflicts::CONFLICTS, conflicts::lost),
        route(shared, &conflicts::CONFLICT, conflicts::lost_one),
        route(shared, &conflicts::LOST, conflicts::lost),
        route(shared, &conflicts::LOST_ONE, conflicts::lost_one),
        route(shared, &status::STATUS, status::status),
        route(shared, &groups::GROUPS, groups::groups),
        route(shared, &adopt::ADOPT, adopt::adopt),
        route(shared, &adoption_report::ADOPTION, adoption_report::adoption),
        route(shared, &groups::GROUP, groups::group),
        route(shared, &leave::LEAVE, leave::leave),
        route(shared, &log_level::LOG_LEVEL, log_level::level),
        route(shared, &repair::REPAIR, repair::repair),
        route(shared, &world::WORLD, world::world),
        route(shared, &world::DENSITY, world::density),
        route(shared, &world::POSITION, world::position),
        route(shared, &security::WHOAMI, security::whoami),
        route(shared, &security::REVOCATIONS, security::revocations),
    ]);
    let storage = first_of([
        route(shared, &compat::PUT, compat::put),
        route(shared, &compat::UPDATE, compat::update),
        route(shared, &compat::DELETE, compat::delete),
        route(shared, &status::STORAGE_HEALTH, status::storage_health),
        route(shared, &listing::PEER_LEDGER, listing::peer_ledger),
        route(shared, &listing::OBJECT_LEDGER, listing::object_ledger),
    ]);
    let group_storage = first_of([
        route(shared, &compat::FAST_PUT, compat::fast_put),
        route(shared, &compat::SAFE_PUT, compat::safe_put),
        route(shared, &compat::FAST_GET, compat::fast_get),
        route(shared, &compat::PARALLEL_GET, compat::parallel_get),
        route(shared, &compat::SAFE_GET, compat::safe_get),
    ]);
    let overlay_storage = first_of([
        route(shared, &compat::OVERLAY_PUT, compat::overlay_put),
        route(shared, &compat::OVERLAY_GET, compat::overlay_get),
    ]);
    let config = first_of([
        route(shared, &settings::STORAGE, settings::storage),
        route(shared, &settings::RETRIEVAL, settings::retrieval),
        route(shared, &settings::MIGRATION, settings::migration),
        route(shared, &settings::REPLICATION_FACTOR, settings::replication_factor),
    ]);
    let debug = first_of([
        route(shared, &trace::TRACE, trace::trace),
        route(shared, &trace::CAPTURE, trace::capture),
        route(shared, &actors::ACTORS, actors::actors),
        route(shared, &actors::KILL, actors::kill),
    ]);
    let demo = first_of([
        route(shared, &demo::NODES, demo::nodes),
        route(shared, &demo::KILL, demo::kill),
        route(shared, &demo::RESTART, demo::restart),
        #[cfg(feature = "web")]
        route(shared, &demo::FILE, demo::file),
    ]);
    first_of([
        nested("v1", v1),
        nested("storage", storage),
        nested("group-storage", group_storage),
        nested("overlay-storage", overlay_storage),
        nested("config", config),
        nested("debug", debug),
        nested("demo", demo),
        route(shared, &status::HEALTHZ, status::healthz),
        route(shared, &status::READYZ, status::readyz),
        route(shared, &status::METRICS, status::metrics),
        #[cfg(feature = "web")]
        route(shared, &pages::MAP, pages::map),
        route(shared, &openapi::OPENAPI, openapi::document),
        #[cfg(feature = "web")]
        route(shared, &swagger::SWAGGER, swagger::swagger),
        #[cfg(feature = "web")]
        route(shared, &swagger::SWAGGER_UI, swagger::swagger),
        #[cfg(feature = "web")]
        route(shared, &swagger::SWAGGER_BARE, swagger::to_swagger),
        #[cfg(feature = "web")]
        route(shared, &swagger::SWAGGER_UI_BARE, swagger::to_swagger),
        #[cfg(feature = "web")]
        route(shared, &pages::ROOT, pages::root),
    ])
}

/// Tries the routes in order, and rejects with [`UnknownPath`] if none matches.
fn first_of<const COUNT: usize>(routes: [Routes; COUNT]) -> Routes {
    let later = |later: Routes, route: Routes| route.or(later).unify().boxed();
    routes.into_iter().rev().fold(route::unknown().boxed(), later)
}

fn route<F, A>(shared: &RestContext, rest_route: &'static RestRoute, handler: F) -> Routes
where
    F: Fn(RestRequest) -> A + Clone + Send + Sync + 'static,
    A: Future<Output = Response> + Send + 'static,
{
    any_route(shared, rest_route, Arc::new(move |request| handler(request).boxed()))
}

/// A type-erased handler.
type AnyHandler = Arc<dyn Fn(RestRequest) -> BoxFuture<'static, Response> + Send + Sync>;

/// Not generic, so that the filter chain is instantiated once instead of once per route.
fn any_route(shared: &RestContext, rest_route: &'static RestRoute, handler: AnyHandler) -> Routes {
    route_filter(shared, rest_route, move |request| handler(request)).boxed()
}

/// Builds a route's filter: path, method, permission, query and body, then the handler.
fn route_filter<F, A>(
    shared: &RestContext,
    rest_route: &'static RestRoute,
    handler: F,
) -> impl Filter<Extract = (Response,), Error = Rejection> + Clone + use<F, A>
where
    F: Fn(RestRequest) -> A + Clone + Send + Sync + 'static,
    A: Future<Output = Response> + Send + 'static,
{
    let shared = shared.clone();
    route::match_path(rest_route)
        .and(route::match_method(rest_route))
        .and(route::query())
        .and(warp::body::stream())
        .then(move |matched_path: MatchedPath, head: RequestHead, query: String, mut parts| {
            let (shared, handler) = (shared.clone(), handler.clone());
            let response = async move {
                let has_body = matches!(head.method, Method::PUT | Method::POST | Method::PATCH);
                let mut request = RestRequest::new(shared, matched_path, head, query);
                if let Err(refusal) = request.admit(rest_route, Fallback::None).await {
                    let awaits_prompt = request.headers().contains_key(header::EXPECT);
                    if refusal.status() == StatusCode::TOO_MANY_REQUESTS && !awaits_prompt {
                        let max = request.backend().config.node.storage.max_object_bytes;
                        body::discard(&mut parts, max).await;
                    }
                    return *refusal;
                }
                if has_body {
                    request.read(rest_route.body, parts).await;
                }
                handler(request).await
            };
            // Boxed because each enclosing filter would copy the future, which is several
            // kilobytes.
            response.boxed()
        })
}

/// Responds to a request that no route matched.
fn recover(shared: &RestContext, rejection: &Rejection) -> Response {
    if let Some(refused) = rejection.find() {
        return method_not_allowed(shared, refused);
    }
    let unknown = rejection.find::<UnknownPath>();
    let path = json::shorten(unknown.map_or("", |unknown| &unknown.path));
    let detail = format!("there is no path {path:?}; /nomad/openapi.json lists the paths");
    let trace = unknown.and_then(|unknown| unknown.trace);
    refuse(shared, "an unknown path", trace, ApiError::new(ErrorCode::NotFound, detail))
}

fn method_not_allowed(shared: &RestContext, refused: &MethodNotAllowed) -> Response {
    let MethodNotAllowed { method, allow, trace } = refused;
    let detail = format!("the path does not take {method}; it takes {allow}");
    let error = ApiError::new(ErrorCode::MethodNotAllowed, detail);
    let error = ApiError { allow: Some(allow), ..error };
    refuse(shared, "a method that is not taken", *trace, error)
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
