//! The table of routes: which methods a path takes, what body it reads, and the filters that match it.
//!
//! The paths of the OpenAPI document are held against this table by a test, and the filters are made from it.

use std::{convert::Infallible, future, ops::Range};

use http::{HeaderMap, Method};
use warp::{Filter, Rejection, path::FullPath, reject};

use super::json::shorten;
use crate::{error::ApiError, request_id};
use nomad_core::model::trace::TraceContext;

/// The body that a path reads on `PUT` and `POST`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyKind {
    /// None.
    Nothing,
    /// A JSON object with a value in it.
    Object,
    /// Many operations, as a JSON object or one on each line.
    Batch,
    /// A small JSON object.
    Small,
    /// The bytes of a value.
    Raw,
}

/// One path with all its methods.
#[derive(Debug)]
pub struct RestRoute {
    /// The calls, each as `METHOD path`; all of one path, which has at most one `{parameter}`.
    pub calls: &'static [&'static str],
    /// The methods, as the `Allow` header lists them. Where there is a GET there is a HEAD.
    pub allow: &'static str,
    /// The body that it reads.
    pub body: BodyKind,
    /// What the parameter may not be, because another row has that path.
    pub except_values: &'static [&'static str],
    /// What the parameter may not end with as it stands in the path, because other rows have these paths.
    pub except_suffixes: &'static [&'static str],
    /// The parameters of its query; `None` = any, and they are ignored.
    pub query: Option<&'static [&'static str]>,
}

/// What is given in a header, and is looked for in the query by mistake.
const HEADER_NAMES: [&str; 5] =
    ["Nomad-Mode", "Nomad-Ttl", "Nomad-Expires", "Nomad-Position", "Nomad-Request-Id"];

impl RestRoute {
    /// Describes a path with several methods.
    pub const fn new(allow: &'static str, calls: &'static [&'static str], body: BodyKind) -> Self {
        Self { calls, allow, body, except_values: &[], except_suffixes: &[], query: Some(&[]) }
    }

    /// Describes a path that only GET takes.
    pub const fn get(calls: &'static [&'static str]) -> Self {
        Self::new("GET, HEAD", calls, BodyKind::Nothing)
    }

    /// Describes a path that only POST takes.
    pub const fn post(calls: &'static [&'static str], body: BodyKind) -> Self {
        Self::new("POST", calls, body)
    }

    /// Leaves some parameters to other rows.
    pub const fn except_values(self, except_values: &'static [&'static str]) -> Self {
        Self { except_values, ..self }
    }

    /// Leaves what ends so to other rows. An id may end so too, if its slash is encoded.
    pub const fn except_suffixes(self, except_suffixes: &'static [&'static str]) -> Self {
        Self { except_suffixes, ..self }
    }

    /// Takes these parameters in the query.
    pub const fn with_query(self, query: &'static [&'static str]) -> Self {
        Self { query: Some(query), ..self }
    }

    /// Takes any query and ignores it: what probes and browsers add is their own affair.
    pub const fn with_any_query(self) -> Self {
        Self { query: None, ..self }
    }

    /// Looks whether the path knows every parameter of a query.
    ///
    /// # Errors
    /// Names the first one that it does not know, and what may have been meant.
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

    /// Tells whether this is its path; one without a parameter.
    pub fn matches_path(&self, path: &str) -> bool {
        let call = self.calls.first().and_then(|call| call.strip_suffix(path));
        call.is_some_and(|method| method.ends_with(' '))
    }

    /// Returns the call of a method, `None` when the path does not take it.
    pub fn call(&self, method: &Method) -> Option<&'static str> {
        let find = |method: &str| {
            let is_it =
                |call: &&&str| call.strip_prefix(method).is_some_and(|rest| rest.starts_with(' '));
            self.calls.iter().find(is_it).copied()
        };
        find(method.as_str()).or_else(|| (method == Method::HEAD).then(|| find("GET")).flatten())
    }
}

/// The path matches, the method does not.
#[derive(Debug)]
pub struct MethodNotAllowed {
    /// The method.
    pub method: Method,
    /// The methods that the path takes.
    pub allow: &'static str,
    /// The trace that the request brought.
    pub trace: Option<TraceContext>,
}

impl reject::Reject for MethodNotAllowed {}

/// No path matches.
#[derive(Debug)]
pub struct UnknownPath {
    /// The path.
    pub path: String,
    /// The trace that the request brought.
    pub trace: Option<TraceContext>,
}

impl reject::Reject for UnknownPath {}

/// A path that matched, and where in it the parameter stands, still percent-encoded.
#[derive(Debug)]
pub struct MatchedPath {
    path: FullPath,
    parameter: Range<usize>,
}

impl MatchedPath {
    /// Returns the parameter as it stands in the path.
    pub fn parameter(&self) -> &str {
        self.path.as_str().get(self.parameter.clone()).unwrap_or_default()
    }
}

/// Matches the path of a row. Works on the raw path, since a segment may hold an encoded slash, and an empty parameter is
/// to be refused by name and not by a 404.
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

/// What is known of a request before its body.
#[derive(Debug)]
pub struct RequestHead {
    /// The call, as its row has it.
    pub call: &'static str,
    /// The method.
    pub method: Method,
    /// The headers.
    pub headers: HeaderMap,
}

/// Lets the methods of a row pass; stands behind [`at`].
pub fn match_method(
    route: &'static RestRoute,
) -> impl Filter<Extract = (RequestHead,), Error = Rejection> + Clone {
    warp::method().and(warp::header::headers_cloned()).and_then(
        move |method: Method, headers: HeaderMap| {
            future::ready(match route.call(&method) {
                Some(call) => Ok(RequestHead { call, method, headers }),
                None => {
                    let trace = request_id::trace(&headers);
                    let refused = MethodNotAllowed { method, allow: route.allow, trace };
                    Err(reject::custom(refused))
                }
            })
        },
    )
}

/// Rejects whatever no row matched, by its name.
pub fn unknown() -> impl Filter<Extract = (warp::reply::Response,), Error = Rejection> + Clone {
    warp::path::full().and(warp::header::headers_cloned()).and_then(
        |path: FullPath, headers: HeaderMap| {
            let trace = request_id::trace(&headers);
            let unknown = UnknownPath { path: path.as_str().to_owned(), trace };
            future::ready(Err(reject::custom(unknown)))
        },
    )
}

/// A query as it stands in the URL. The edge puts it among the extensions of a request that has one, since warp makes an error
/// of its own for each that has none.
#[derive(Debug, Clone)]
pub struct RawQuery(pub String);

/// The query of a request; empty where there is none.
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
