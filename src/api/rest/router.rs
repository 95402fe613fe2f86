//! The one warp filter: finds a request's route, admits it, reads its body and runs its handler.

use std::{future::ready, ops::Range, sync::Arc};

use bytes::Buf;
use futures::{FutureExt as _, Stream, future::BoxFuture};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header, request::Parts};
use parking_lot::Mutex;
use warp::{Filter as _, filters::BoxedFilter, reply::Response};

use super::{
    parsing::json::shorten,
    protocol::body,
    refuse,
    request::{CallOptions, RequestHead, RestContext, RestRequest},
    route::{Endpoint, MatchedPath, Route},
    routes,
};
use crate::{
    access::bearer::Fallback,
    error::{ApiError, ErrorCode},
    request_id,
};

/// Carries a request's head into the filter, which takes it. warp's own filters would each copy a part.
#[derive(Clone)]
pub struct Head(Arc<Mutex<Option<(Parts, CallOptions)>>>);

impl Head {
    /// Returns a request that has its head as its only extension.
    pub fn wrap<B>(request: Request<B>, options: CallOptions) -> Request<B> {
        let (parts, body) = request.into_parts();
        let mut request = Request::new(body);
        request.extensions_mut().insert(Self(Arc::new(Mutex::new(Some((parts, options))))));
        request
    }
}

pub fn filter(shared: RestContext) -> BoxedFilter<(Response,)> {
    let serve = move |Head(head), body| {
        let Some((parts, options)) = head.lock().take() else {
            unreachable!("the filter runs once")
        };
        let Parts { uri, method, headers, mut extensions, .. } = parts;
        let (route, endpoint, parameter) = match find(uri.path(), &method) {
            Ok(found) => found,
            Err(None) => return ready(unknown_path(&shared, uri.path(), &headers)).boxed(),
            Err(Some(allow)) => {
                return ready(method_not_allowed(&shared, &method, allow, &headers)).boxed();
            }
        };
        let (transport, session, input) =
            (extensions.remove(), extensions.remove(), extensions.remove());
        let head = RequestHead { endpoint, method, headers, transport, session, input, options };
        let query = uri.query().unwrap_or_default().to_owned();
        let path = MatchedPath { uri, parameter };
        // Both are boxed, because each enclosing future would copy them.
        let request = Box::new(RestRequest::new(shared.clone(), path, head, query, route));
        Box::pin(serve(route, endpoint, request, body)) as BoxFuture<'static, Response>
    };
    warp::ext::get().and(warp::body::stream()).then(serve).boxed()
}

type Found = (&'static Route, &'static Endpoint, Range<usize>);

/// Returns the first route that has the path and the method. The error has the methods of the last one that
/// has the path.
fn find(path: &str, method: &Method) -> Result<Found, Option<&'static str>> {
    let mut allow = None;
    for route in routes::all() {
        let Some(parameter) = route.match_path(path) else { continue };
        match route.endpoint(method) {
            Some(endpoint) => return Ok((route, endpoint, parameter)),
            None => allow = Some(route.allow),
        }
    }
    Err(allow)
}

async fn serve<S, B>(
    route: &Route,
    endpoint: &Endpoint,
    mut request: Box<RestRequest>,
    mut parts: S,
) -> Response
where
    S: Stream<Item = Result<B, warp::Error>> + Unpin,
    B: Buf,
{
    let fallback =
        route.session.map_or(Fallback::None, |of| of(request.method(), request.headers()));
    let accepts_cookie = fallback == Fallback::Cookie && request.backend().guard.is_some();
    let mut response = match request.admit(route, fallback).await {
        Ok(()) => {
            if matches!(*request.method(), Method::PUT | Method::POST | Method::PATCH) {
                request.read(route, parts).await;
            }
            (endpoint.handler)(request).await
        }
        Err(refusal) => {
            // The listener does not limit the time for a session's body.
            let is_sending =
                route.session.is_none() && !request.headers().contains_key(header::EXPECT);
            if refusal.status() == StatusCode::TOO_MANY_REQUESTS && is_sending {
                let max = request.backend().config.node.storage.max_object_bytes;
                body::discard(&mut parts, max).await;
            }
            *refusal
        }
    };
    if accepts_cookie {
        // Without it, a page of a listed origin cannot read the response to its cookie.
        let allowed = HeaderValue::from_static("true");
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, allowed);
    }
    response
}

fn unknown_path(shared: &RestContext, path: &str, headers: &HeaderMap) -> Response {
    let detail =
        format!("there is no path {:?}; /nomad/openapi.json lists the paths", shorten(path));
    let error = ApiError::new(ErrorCode::NotFound, detail);
    refuse(shared, "an unknown path", request_id::trace(headers), error)
}

pub fn method_not_allowed(
    shared: &RestContext,
    method: &Method,
    allow: &'static str,
    headers: &HeaderMap,
) -> Response {
    let detail = format!("the path does not take {method}; it takes {allow}");
    let error =
        ApiError { allow: Some(allow), ..ApiError::new(ErrorCode::MethodNotAllowed, detail) };
    refuse(shared, "a method that is not taken", request_id::trace(headers), error)
}
