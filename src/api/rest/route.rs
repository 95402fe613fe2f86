//! A row of the [route table](super::routes): how it matches a request, and what it accepts.

use std::ops::Range;

use futures::future::BoxFuture;
use http::{HeaderMap, Method, Uri};
use warp::reply::Response;

use super::{
    parsing::{json::shorten, query::Query},
    request::RestRequest,
};
use crate::{
    access::{bearer::Fallback, need::Need},
    error::ApiError,
};

/// The body that a path reads on `PUT`, `POST` and `PATCH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyKind {
    Nothing,
    /// A JSON object that contains a value.
    Object,
    /// The same, with the visits and events of a subject.
    Saved,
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
pub struct Route {
    /// The path up to its first `{parameter}`. Several parameters are matched as one, which the handler splits.
    before: &'static str,
    /// The text between the first two parameters.
    between: &'static str,
    /// The rest; `None` without a parameter.
    after: Option<&'static str>,
    pub endpoints: &'static [Endpoint],
    /// The value of the `Allow` header.
    pub allow: &'static str,
    pub body: BodyKind,
    /// Parameter values that belong to other routes.
    except_values: &'static [&'static str],
    /// Suffixes of the raw parameter that belong to other routes.
    except_suffixes: &'static [&'static str],
    /// The lists of the allowed query parameters; `None` accepts and ignores any.
    pub query: Option<&'static [&'static [&'static str]]>,
    /// Set if the response outlasts the request. It returns where a browser may have put its token.
    pub session: Option<fn(&Method, &HeaderMap) -> Fallback>,
    /// Whether the token may be in the URL or in basic authentication.
    pub is_for_devices: bool,
}

/// One method of a path.
pub struct Endpoint {
    pub method: &'static str,
    /// `METHOD path`: its name in traces, metrics and idempotency keys.
    pub call: &'static str,
    pub need: Need,
    pub handler: fn(Box<RestRequest>) -> BoxFuture<'static, Response>,
}

/// Headers that clients may wrongly send as query parameters, for suggestions.
const HEADER_NAMES: [&str; 5] =
    ["Nomad-Mode", "Nomad-Ttl", "Nomad-Expires", "Nomad-Position", "Nomad-Request-Id"];

/// Splits a text around the first `mark`.
const fn split_once(text: &str, mark: u8) -> Option<(&str, &str)> {
    let (mut at, mut rest) = (0, text.as_bytes());
    while let [first, tail @ ..] = rest {
        if *first == mark {
            return Some((text.split_at(at).0, text.split_at(at + 1).1));
        }
        (at, rest) = (at + 1, tail);
    }
    None
}

impl Route {
    /// Defines a route that takes no body and no query.
    pub const fn new(
        path: &'static str,
        allow: &'static str,
        endpoints: &'static [Endpoint],
    ) -> Self {
        let (before, mut rest) = match split_once(path, b'{') {
            Some(parts) => parts,
            None => (path, ""),
        };
        let mut between = "";
        let mut after = None;
        while let Some((_, tail)) = split_once(rest, b'}') {
            if let (None, Some((text, _))) = (after, split_once(tail, b'{')) {
                between = text;
            }
            after = Some(tail);
            rest = tail;
        }
        Self {
            before,
            between,
            after,
            endpoints,
            allow,
            body: BodyKind::Nothing,
            except_values: &[],
            except_suffixes: &[],
            query: Some(&[]),
            session: None,
            is_for_devices: false,
        }
    }

    pub const fn body(self, body: BodyKind) -> Self {
        Self { body, ..self }
    }

    pub const fn except_values(self, except_values: &'static [&'static str]) -> Self {
        Self { except_values, ..self }
    }

    /// An id can still have such a suffix if its slash is encoded.
    pub const fn except_suffixes(self, except_suffixes: &'static [&'static str]) -> Self {
        Self { except_suffixes, ..self }
    }

    pub const fn query(self, query: &'static [&'static [&'static str]]) -> Self {
        Self { query: Some(query), ..self }
    }

    /// For probes and browsers, which add their own parameters.
    pub const fn any_query(self) -> Self {
        Self { query: None, ..self }
    }

    /// For devices, which add their own parameters and cannot set a header.
    pub const fn for_devices(self) -> Self {
        Self { is_for_devices: true, ..self.any_query() }
    }

    pub const fn session(self, token_fallback: fn(&Method, &HeaderMap) -> Fallback) -> Self {
        Self { session: Some(token_fallback), ..self }
    }

    /// Rejects the first unknown query parameter, with a suggestion.
    pub fn check_query(&self, query: &Query) -> Result<(), ApiError> {
        let Some(lists) = self.query else { return Ok(()) };
        let is_known = |name: &&str| lists.iter().any(|names| names.contains(name));
        let mut names = query.pairs().map(|(name, _)| name);
        let Some(unknown) = names.find(|name| !name.is_empty() && !is_known(name)) else {
            return Ok(());
        };
        let known = lists.concat();
        let edit_distance = |name: &str| {
            let name = name.strip_prefix("Nomad-").unwrap_or(name);
            strsim::levenshtein(&shorten(unknown).to_ascii_lowercase(), &name.to_ascii_lowercase())
        };
        let nearest = known.iter().chain(&HEADER_NAMES).min_by_key(|name| edit_distance(name));
        // Any two short names are within a few edits of each other.
        let edits_max = (unknown.len() / 2).min(3);
        let hint = match nearest.filter(|name| edit_distance(name) <= edits_max) {
            Some(name) if known.contains(name) => format!("did you mean {name}?"),
            Some(name) => format!("did you mean the header {name}?"),
            None if known.is_empty() => "there are none here".to_owned(),
            None => format!("there are {}", known.join(", ")),
        };
        let detail = format!("there is no query parameter {:?} here; {hint}", shorten(unknown));
        Err(ApiError::invalid("query", detail))
    }

    /// Returns the range of the parameter, if the path is this route's. The path is still encoded, because an id may
    /// contain a slash, and an empty one must get an error that names it.
    #[inline]
    pub fn match_path(&self, path: &str) -> Option<Range<usize>> {
        // Most routes differ from a path in this byte.
        if path.as_bytes().get(self.before.len() - 1) != self.before.as_bytes().last() {
            return None;
        }
        let rest = path.strip_prefix(self.before)?;
        let Some(after) = self.after else { return rest.is_empty().then_some(0..0) };
        let parameter = rest.strip_suffix(after)?;
        let is_other = !parameter.contains(self.between)
            || self.except_values.contains(&parameter)
            || self.except_suffixes.iter().any(|end| parameter.ends_with(end));
        (!is_other).then(|| self.before.len()..self.before.len() + parameter.len())
    }

    /// Returns the endpoint for a method. GET implies HEAD.
    pub fn endpoint(&self, method: &Method) -> Option<&'static Endpoint> {
        let find = |method: &str| self.endpoints.iter().find(|it| it.method == method);
        find(method.as_str()).or_else(|| find("GET").filter(|_| method == Method::HEAD))
    }
}

/// A matched path and the byte range of its parameter.
#[derive(Debug)]
pub struct MatchedPath {
    pub uri: Uri,
    pub parameter: Range<usize>,
}

impl MatchedPath {
    /// Returns the parameter, still percent-encoded.
    pub fn parameter(&self) -> &str {
        self.uri.path().get(self.parameter.clone()).unwrap_or_default()
    }

    /// Makes the rest of the path a part of the parameter.
    pub fn extend_parameter(&mut self) {
        self.parameter.end = self.uri.path().len();
    }

    /// Returns the path after the parameter.
    pub fn suffix(&self) -> &str {
        self.uri.path().get(self.parameter.end..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Route {
        fn check(&self, query: &str) -> Result<(), ApiError> {
            self.check_query(&Query::new(query.to_owned()))
        }
    }

    #[test]
    fn unknown_query_parameter_is_rejected_with_suggestion() {
        let route = Route::new("/a", "", &[]).query(&[&["prefix"], &["limit"]]);
        for known in ["", "limit=1", "prefix=a&limit=2", "limit", "&limit=1&"] {
            assert_eq!(route.check(known), Ok(()), "{known}");
        }
        let detail = |route: &Route, query| route.check(query).unwrap_err().detail;
        assert!(detail(&route, "prefix=a&limmit=1").contains("did you mean limit?"));
        assert!(detail(&route, "modee=safe").contains("did you mean the header Nomad-Mode?"));
        for unknown in ["somethingelse=1", "at=1"] {
            assert!(detail(&route, unknown).contains("there are prefix, limit"));
        }
        assert!(
            detail(&Route::new("/a", "", &[]), "somethingelse").contains("there are none here")
        );
        assert!(detail(&route, &"x".repeat(9_000)).len() < 400);
        assert_eq!(route.any_query().check("cache=7"), Ok(()));
    }
}
