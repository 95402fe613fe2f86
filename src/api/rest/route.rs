//! Route definitions (methods, body kind, query parameters) and the warp filters that match them.
//!
//! A test checks the paths of the OpenAPI document against these routes.

use std::{convert::Infallible, future, ops::Range};

use http::{HeaderMap, Method};
use warp::{Filter, Rejection, path::FullPath, reject};

use super::json::shorten;
use crate::{access::table, error::ApiError, request_id, server::transport::Transport};
use nomad_core::model::trace::TraceContext;

/// The body that a path reads on `PUT`, `POST` and `PATCH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyKind {
    Nothing,
    /// A JSON object that contains a value.
    Object,
    /// Many operations, as JSON or NDJSON.
    Batch,
    /// An area, as large as a value.
    Area,
    /// A small JSON object.
    Small,
    /// The raw bytes of a value.
    Raw,
    /// Either of those two. The handler decides which.
    SmallOrRaw,
}

impl BodyKind {
    pub fn is_raw(self) -> bool {
        matches!(self, Self::Raw | Self::SmallOrRaw)
    }
}

/// One path with all its methods.
#[derive(Debug)]
pub struct RestRoute {
    /// The calls, each as `METHOD path`. All have the same path, with at most one `{parameter}`.
    pub calls: &'static [&'static str],
    /// The value of the `Allow` header. GET implies HEAD.
    pub allow: &'static str,
    pub body: BodyKind,
    /// Parameter values that belong to other routes.
    pub except_values: &'static [&'static str],
    /// Suffixes of the raw parameter that belong to other routes.
    pub except_suffixes: &'static [&'static str],
    /// The allowed query parameters; `None` accepts and ignores any.
    pub query: Option<&'static [&'static str]>,
}

/// Headers that clients may wrongly send as query parameters, for suggestions.
const HEADER_NAMES: [&str; 5] =
    ["Nomad-Mode", "Nomad-Ttl", "Nomad-Expires", "Nomad-Position", "Nomad-Request-Id"];

impl RestRoute {
    /// Defines a route with several methods.
    pub const fn new(allow: &'static str, calls: &'static [&'static str], body: BodyKind) -> Self {
        Self { calls, allow, body, except_values: &[], except_suffixes: &[], query: Some(&[]) }
    }

    /// Defines a route for GET and HEAD.
    pub const fn get(calls: &'static [&'static str]) -> Self {
        Self::new("GET, HEAD", calls, BodyKind::Nothing)
    }

    /// Defines a route for POST.
    pub const fn post(calls: &'static [&'static str], body: BodyKind) -> Self {
        Self::new("POST", calls, body)
    }

    /// Excludes parameter values that belong to other routes.
    pub const fn except_values(self, except_values: &'static [&'static str]) -> Self {
        Self { except_values, ..self }
    }

    /// Excludes suffixes that belong to other routes. An id can still have one if its slash is
    /// encoded.
    pub const fn except_suffixes(self, except_suffixes: &'static [&'static str]) -> Self {
        Self { except_suffixes, ..self }
    }

    /// Allows these query parameters.
    pub const fn with_query(self, query: &'static [&'static str]) -> Self {
        Self { query: Some(query), ..self }
    }

    /// Accepts and ignores any query, since probes and browsers add their own parameters.
    pub const fn with_any_query(self) -> Self {
        Self { query: None, ..self }
    }

    /// Rejects the first unknown query parameter, with a suggestion.
    pub fn check_query(&self, query: &str) -> Result<(), ApiError> {
        let Some(known) = self.query.filter(|_| !query.is_empty()) else { return Ok(()) };
        let names =
            query.split('&').map(|pair| pair.split_once('=').map_or(pair, |(name, _)| name));
        let mut unknown = names.filter(|name| !name.is_empty() && !known.contains(name));
        let Some(unknown) = unknown.next() else { return Ok(()) };
        let edit_distance = |name: &str| {
            let name = name.strip_prefix("Nomad-").unwrap_or(name);
            strsim::levenshtein(&shorten(unknown).to_ascii_lowercase(), &name.to_ascii_lowercase())
        };
        let nearest = known.iter().chain(&HEADER_NAMES).min_by_key(|name| edit_distance(name));
        let hint = match nearest.filter(|name| edit_distance(name) <= 3) {
            Some(name) if known.contains(name) => format!("did you mean {name}?"),
            Some(name) => format!("did you mean the header {name}?"),
            None if known.is_empty() => "there are none here".to_owned(),
            None => format!("there are {}", known.join(", ")),
        };
        let detail = format!("there is no query parameter {:?} here; {hint}", shorten(unknown));
        Err(ApiError::invalid("query", detail))
    }

    /// Returns the path with its parameter in braces.
    pub fn path(&self) -> &'static str {
        let path = self.calls.first().and_then(|call| call.split_once(' '));
        path.map_or("", |(_, path)| path)
    }

    /// Returns whether `path` is this route's. Only for routes without a parameter.
    pub fn matches_path(&self, path: &str) -> bool {
        let call = self.calls.first().and_then(|call| call.strip_suffix(path));
        call.is_some_and(|method| method.ends_with(' '))
    }

    /// Returns the call for `method`, if it is allowed.
    pub fn call(&self, method: &Method) -> Option<&'static str> {
        let find = |method: &str| {
            let is_it =
                |call: &&&str| call.strip_prefix(method).is_some_and(|rest| rest.starts_with(' '));
            self.calls.iter().find(is_it).copied()
        };
        find(method.as_str()).or_else(|| (method == Method::HEAD).then(|| find("GET")).flatten())
    }
}

/// Rejection: the path matches but the method does not.
#[derive(Debug)]
pub struct MethodNotAllowed {
    pub method: Method,
    /// The allowed methods.
    pub allow: &'static str,
    /// The trace context from the request's headers.
    pub trace: Option<TraceContext>,
}

impl reject::Reject for MethodNotAllowed {}

/// Rejection: no route matches the path.
#[derive(Debug)]
pub struct UnknownPath {
    pub path: String,
    /// The trace context from the request's headers.
    pub trace: Option<TraceContext>,
}

impl reject::Reject for UnknownPath {}

/// A matched path and the byte range of its parameter.
#[derive(Debug)]
pub struct MatchedPath {
    path: FullPath,
    parameter: Range<usize>,
}

impl MatchedPath {
    /// Returns the parameter, still percent-encoded.
    pub fn parameter(&self) -> &str {
        self.path.as_str().get(self.parameter.clone()).unwrap_or_default()
    }

    /// Makes the rest of the path a part of the parameter.
    pub fn extend_parameter(&mut self) {
        self.parameter.end = self.path.as_str().len();
    }

    /// Returns the path after the parameter.
    pub fn suffix(&self) -> &str {
        self.path.as_str().get(self.parameter.end..).unwrap_or_default()
    }
}

/// Matches a route's path. Uses the raw path, because a segment may contain an encoded slash and an
/// empty parameter must get a specific error rather than a 404.
pub fn match_path(
    route: &'static RestRoute,
) -> impl Filter<Extract = (MatchedPath,), Error = Rejection> + Clone {
    let (before, after) = match route.path().split_once('{') {
        None => (route.path(), None),
        Some((before, rest)) => (before, Some(rest.split_once('}').map_or("", |(_, after)| after))),
    };
    let parameter_range = move |path: &str| {
        let rest = path.strip_prefix(before)?;
        let Some(after) = after else { return rest.is_empty().then_some(0..0) };
        let parameter = rest.strip_suffix(after)?;
        let range = before.len()..before.len() + parameter.len();
        let is_other = route.except_values.contains(&parameter)
            || route.except_suffixes.iter().any(|end| parameter.ends_with(end));
        (!is_other).then_some(range)
    };
    warp::path::full().and_then(move |path: FullPath| {
        future::ready(match parameter_range(path.as_str()) {
            Some(parameter) => Ok(MatchedPath { path, parameter }),
            None => Err(reject::not_found()),
        })
    })
}

/// The parts of a request that precede its body. It has no `Debug`, which would show a token.
pub struct RequestHead {
    /// The matched entry of [`RestRoute::calls`].
    pub call: &'static str,
    pub method: Method,
    pub headers: HeaderMap,
    /// `None` on an open node.
    pub transport: Option<Transport>,
}

/// Matches a route's methods. Must follow [`match_path`].
pub fn match_method(
    route: &'static RestRoute,
) -> impl Filter<Extract = (RequestHead,), Error = Rejection> + Clone {
    for call in route.calls {
        debug_assert!(table::need(call).is_some(), "{call} has no row in the access table");
    }
    warp::method().and(warp::header::headers_cloned()).and(warp::ext::optional()).and_then(
        move |method: Method, headers: HeaderMap, transport: Option<Transport>| {
            future::ready(match route.call(&method) {
                Some(call) => Ok(RequestHead { call, method, headers, transport }),
                None => {
                    let trace = request_id::trace(&headers);
                    let refused = MethodNotAllowed { method, allow: route.allow, trace };
                    Err(reject::custom(refused))
                }
            })
        },
    )
}

/// Rejects any request with [`UnknownPath`].
pub fn unknown() -> impl Filter<Extract = (warp::reply::Response,), Error = Rejection> + Clone {
    warp::path::full().and(warp::header::headers_cloned()).and_then(
        |path: FullPath, headers: HeaderMap| {
            let trace = request_id::trace(&headers);
            let unknown = UnknownPath { path: path.as_str().to_owned(), trace };
            future::ready(Err(reject::custom(unknown)))
        },
    )
}

/// The raw query string. The edge passes it in the request's extensions, because warp's own filter
/// creates an error for every request without a query.
#[derive(Debug, Clone)]
pub struct RawQuery(pub String);

/// Extracts the query string; empty if there is none.
pub fn query() -> impl Filter<Extract = (String,), Error = Infallible> + Clone {
    warp::ext::optional().map(|query: Option<RawQuery>| query.map_or_else(String::new, |raw| raw.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_query_parameter_is_rejected_with_suggestion() {
        let route = RestRoute::get(&["GET /a"]).with_query(&["prefix", "limit"]);
        for known in ["", "limit=1", "prefix=a&limit=2", "limit", "&limit=1&"] {
            assert_eq!(route.check_query(known), Ok(()), "{known}");
        }
        let detail = |route: &RestRoute, query| route.check_query(query).unwrap_err().detail;
        assert!(detail(&route, "prefix=a&limmit=1").contains("did you mean limit?"));
        assert!(detail(&route, "modee=safe").contains("did you mean the header Nomad-Mode?"));
        assert!(detail(&route, "somethingelse=1").contains("there are prefix, limit"));
        assert!(
            detail(&RestRoute::get(&["GET /a"]), "somethingelse").contains("there are none here")
        );
        assert!(detail(&route, &"x".repeat(9_000)).len() < 400);
        assert_eq!(route.with_any_query().check_query("cache=7"), Ok(()));
    }
}
