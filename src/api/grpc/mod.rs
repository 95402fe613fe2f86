//! The gRPC edge: the storage listener and the peer listener.
//!
//! tonic's generated servers handle the calls inside the accept loop that all listeners share. They
//! frame messages, encode statuses and trailers, and stream. tonic's own transport is not used: it
//! has no admission permits, no body limits and no drain that ends watches, and its router would
//! match the paths a second time.
//!
//! Around each server this module looks up the route, validates the metadata, authorizes the
//! caller, begins and finishes the call, and sets the request id.
//! It also rewrites tonic's own rejections, because tonic
//! reports a malformed message as `INTERNAL`. Hand-written framing would save a few allocations per
//! call, but is not worth maintaining.
//!
//! Invariants:
//! - A client error never yields a bare `UNKNOWN` or `INTERNAL`.
//! - Every response has `nomad-request-id` and `nomad-durability`, and is recorded with its code.
//! - No stream outlives the drain, except links, which their owner closes beforehand.

mod batch;
mod call;
mod control;
mod edits;
mod health;
mod history;
mod history_search;
mod link;
mod list;
mod metadata;
mod object;
mod operation;
mod peers;
mod pipeline;
mod reflection;
pub(crate) mod route;
mod spatial;
mod status;
mod storage;
#[cfg(test)]
mod tests;
mod transaction;
mod trigger_events;
mod triggers;
mod watch;

use std::{convert::Infallible, future::Future, net::TcpListener, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, request::Parts};
use hyper::body::Incoming;
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, Service as _},
};
use tonic_health::pb::health_server::HealthServer;
use tonic_reflection::pb::{
    v1::server_reflection_server::ServerReflectionServer,
    v1alpha::server_reflection_server::ServerReflectionServer as ServerReflectionAlphaServer,
};

use self::{
    call::CallSlot,
    health::HealthService,
    route::{
        LINK, PEER, PIPELINE, Route, STORAGE, STREAM_POSITIONS, Server, TRIGGER_EVENTS, WATCH,
    },
};
use super::{
    access::{RequestHead, bearer::Fallback},
    backend::{Backend, Call, durability_header},
    error::{ApiError, ErrorCode},
    request_id::{self, REQUEST_ID},
    server::{
        body::{BoxError, LimitedBody},
        listener::{Edge, HttpProtocol, ListenerArgs, ListenerLimits, Windows},
    },
    watch::MESSAGE_BYTES_MAX,
};
use crate::request_id::KeyHeaders;
use nomad_core::model::trace::TraceId;
use nomad_ports::LinkAcceptor;
use nomad_proto::{
    groupstorage::group_storage_service_server::GroupStorageServiceServer,
    link::{Frames, link_server::LinkServer},
    peerservice::peer_service_server::PeerServiceServer,
    peerstorage::peer_storage_service_server::PeerStorageServiceServer,
    spatial::spatial_service_server::SpatialServiceServer,
    superpeerservice::super_peer_service_server::SuperPeerServiceServer,
};
use nomad_service::{DurabilityScope, Frontend};

/// Allowance for the fields of a message other than the object's value.
const OVERHEAD_BYTES: u64 = 64 << 10;

/// Serves gRPC requests on one listener. Cheap to clone.
#[derive(Clone)]
pub struct GrpcEdge {
    inner: Arc<Inner>,
}

struct Inner {
    backend: Arc<Backend>,
    routes: &'static [Route],
    is_peer_listener: bool,
    services: Arc<Services>,
    message_bytes_max: u64,
}

/// Accepts the links that other nodes open.
pub type FrameAcceptor = Arc<dyn LinkAcceptor<Frames>>;

/// Implements the generated service traits. All other state comes with each call.
struct Services {
    /// The full names of the services of this listener, sorted.
    names: Arc<[&'static str]>,
    health: HealthService,
    links: Option<FrameAcceptor>,
}

/// A request whose metadata is valid.
struct Accepted {
    route: &'static Route,
    timeout: Option<Duration>,
}

/// Returns the edge of the storage listener: the two storage services, health and reflection.
pub fn storage_edge(backend: Arc<Backend>) -> GrpcEdge {
    GrpcEdge::new(backend, STORAGE, None)
}

/// Returns the edge of the peer listener: links between nodes, the two control services, health and
/// reflection. Without `links`, opening a link fails.
pub fn peer_edge(backend: Arc<Backend>, links: Option<FrameAcceptor>) -> GrpcEdge {
    GrpcEdge::new(backend, PEER, links)
}

impl GrpcEdge {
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

    fn new(backend: Arc<Backend>, routes: &'static [Route], links: Option<FrameAcceptor>) -> Self {
        let mut names: Vec<_> = routes.iter().map(Route::service).collect();
        names.sort_unstable();
        names.dedup();
        let names: Arc<[_]> = names.into();
        let health = HealthService::new(&backend, Arc::clone(&names));
        let message_bytes_max = backend.config.node.storage.max_object_bytes + OVERHEAD_BYTES;
        let services = Arc::new(Services { names, health, links });
        let is_peer_listener = route::find(routes, LINK).is_some();
        let inner = Inner { backend, routes, is_peer_listener, services, message_bytes_max };
        Self { inner: Arc::new(inner) }
    }

    /// Calls a generated server. Those are always ready, so `poll_ready` is skipped.
    fn dispatch<B>(
        &self,
        server: Server,
        request: Request<B>,
    ) -> BoxFuture<Response<Body>, Infallible>
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static,
    {
        let (services, max) =
            (Arc::clone(&self.inner.services), self.inner.message_bytes_max as usize);
        let reflection_max = reflection::REQUEST_BYTES_MAX;
        macro_rules! server {
            ($server:ident, $bytes_max:expr) => {
                $server::from_arc(services).max_decoding_message_size($bytes_max)
            };
        }
        match server {
            Server::GroupStorage => server!(GroupStorageServiceServer, max).call(request),
            Server::PeerStorage => server!(PeerStorageServiceServer, max).call(request),
            Server::Spatial => server!(SpatialServiceServer, max).call(request),
            Server::SpatialSession if request.uri().path() == WATCH => {
                Box::pin(watch::serve(request))
            }
            Server::SpatialSession => {
                server!(SpatialServiceServer, MESSAGE_BYTES_MAX).call(request)
            }
            Server::Peer => server!(PeerServiceServer, max).call(request),
            Server::SuperPeer => server!(SuperPeerServiceServer, max).call(request),
            Server::Health => server!(HealthServer, max).call(request),
            Server::Link => {
                let max = services.links.as_ref().map_or(0, |links| links.message_bytes_max());
                server!(LinkServer, max).max_encoding_message_size(usize::MAX).call(request)
            }
            Server::Reflection => server!(ServerReflectionServer, reflection_max).call(request),
            Server::ReflectionAlpha => {
                server!(ServerReflectionAlphaServer, reflection_max).call(request)
            }
        }
    }

    /// Handles a request. Generic over the body for tests.
    pub(crate) async fn handle_request<B>(&self, request: Request<B>) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static,
    {
        let (mut parts, body) = request.into_parts();
        let (mut call, accepted) = self.begin(&parts);
        let Accepted { route, timeout } = match accepted {
            Ok(accepted) => accepted,
            Err(error) => return reject_call(call, &error),
        };
        if let Some(guard) = &self.inner.backend.guard {
            let head = RequestHead {
                call: route.path,
                need: route.need,
                headers: &parts.headers,
                transport: parts.extensions.get(),
                fallback: Fallback::None,
                is_peer_listener: self.inner.is_peer_listener,
                is_demo: self.inner.backend.demo.get().is_some(),
            };
            match guard.authorize(head).await {
                Ok(caller) => call.set_caller(Some(caller)),
                Err(error) => return reject_call(call, &error),
            }
        }
        let id = call.request_id();
        let slot = CallSlot::new(call, timeout);
        parts.extensions.insert(slot.clone());
        let request = Request::from_parts(parts, body);
        let Ok(mut response) = self.dispatch(route.server, request).await;
        if let Some(call) = slot.take() {
            // No handler took the call: tonic could not decode the message.
            let status = response.extensions().get::<Status>();
            let error = status.map_or_else(unknown_method_error, status::decode_error);
            return reject_call(call, &error);
        }
        set_common_headers(&mut response, &self.inner.backend, id);
        response
    }

    /// Begins the call and validates its route and metadata.
    fn begin(&self, parts: &Parts) -> (Call, Result<Accepted, ApiError>) {
        let path = parts.uri.path();
        let route = route::find(self.inner.routes, path);
        let timeout = metadata::timeout(&parts.headers);
        let KeyHeaders { trace, resend } = KeyHeaders::read(&parts.headers);
        let mut call = Call::begin(
            &self.inner.backend,
            Frontend::Grpc,
            route.map_or("unknown", Route::kind),
            trace,
            timeout.as_ref().ok().copied().flatten(),
        );
        if let Some((age, previous)) = resend {
            call.set_resend(age, previous);
        }
        let headers_max = self.inner.backend.config.limits.header_bytes;
        let accepted = request_id::check_size(&parts.headers, headers_max)
            .and_then(|()| metadata::check(parts))
            .and_then(|()| request_id::check(&parts.headers))
            .and_then(|()| route.ok_or_else(|| self.no_such_method(path)))
            .and_then(|route| Ok(Accepted { route, timeout: timeout? }));
        (call, accepted)
    }

    fn no_such_method(&self, path: &str) -> ApiError {
        let this = self.inner.backend.service.view.load().this.clone();
        let detail = if route::find(PEER, path).is_some() {
            format!("{path} is served on this node's peer listener, {}", this.peer)
        } else if route::find(STORAGE, path).is_some() {
            format!("{path} is served on this node's storage listener, {}", this.storage)
        } else {
            format!("there is no method {path}; server reflection lists the available ones")
        };
        ApiError::new(ErrorCode::Unimplemented, detail)
    }
}

/// Finishes a call that never reached its handler.
fn reject_call(call: Call, error: &ApiError) -> Response<Body> {
    let id = call.request_id();
    let mut response = status::response(error, id);
    set_common_headers(&mut response, call.backend(), id);
    call::finish(call, error.code.grpc());
    response
}

/// Sets the request id and, unless the handler already has, the durability header.
fn set_common_headers(response: &mut Response<Body>, backend: &Backend, id: TraceId) {
    set_request_id(response, id);
    let headers = response.headers_mut();
    if !headers.contains_key(call::DURABILITY) {
        headers.insert(
            call::DURABILITY,
            durability_header(backend.service.durability(DurabilityScope::Local)),
        );
    }
}

fn set_request_id(response: &mut Response<Body>, id: TraceId) {
    if let Ok(mut name) = HeaderValue::from_bytes(&id.digits()) {
        // Not secret, but unique per request: indexing it would only evict other headers from the
        // HPACK table.
        name.set_sensitive(true);
        response.headers_mut().insert(REQUEST_ID, name);
    }
}

/// Builds the error response for a request that reaches no edge.
pub(super) fn error_response(error: &ApiError, id: TraceId) -> Response<Body> {
    let mut response = status::response(error, id);
    set_request_id(&mut response, id);
    response
}

/// The route table lists a method that its server does not implement.
fn unknown_method_error() -> ApiError {
    ApiError::new(ErrorCode::Internal, "the server of this service does not know its method")
}

impl Edge for GrpcEdge {
    type Body = Body;

    const PROTOCOL: HttpProtocol = HttpProtocol::Http2;

    fn body_bytes_max(&self) -> u64 {
        // Above the message limit, so that an oversized message is rejected by its length prefix
        // first, with a better error.
        self.inner.message_bytes_max + OVERHEAD_BYTES
    }

    fn windows(&self) -> Windows {
        if self.is_link(LINK) { Windows::LINKS } else { Windows::SESSIONS }
    }

    fn is_exempt(&self, path: &str) -> bool {
        route::find(self.inner.routes, path).is_some_and(|route| route.is_health)
    }

    fn is_stream(&self, path: &str) -> bool {
        path.ends_with("Watch") || path.ends_with("/ServerReflectionInfo")
    }

    fn is_session(&self, path: &str) -> bool {
        [WATCH, STREAM_POSITIONS, PIPELINE, TRIGGER_EVENTS].contains(&path)
    }

    fn is_link(&self, path: &str) -> bool {
        path == LINK && route::find(self.inner.routes, path).is_some()
    }

    fn call(
        &self,
        request: Request<LimitedBody<Incoming>>,
    ) -> impl Future<Output = Response<Body>> + Send {
        self.handle_request(request)
    }

    fn refuse(&self, request: &Request<Incoming>, error: &ApiError) -> Response<Body> {
        let path = request.uri().path();
        let kind = route::find(self.inner.routes, path).map_or("unknown", Route::kind);
        let trace = request_id::trace(request.headers());
        let call = Call::begin(&self.inner.backend, Frontend::Grpc, kind, trace, None);
        reject_call(call, error)
    }
}
