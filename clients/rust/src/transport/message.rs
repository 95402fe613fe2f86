//! Requests and responses.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::{
    Failure,
    body::{self, RequestBody},
};
use crate::{Mode, op::AnyOperation, router::Subject};

/// Characters encoded in a path or query. Includes the dot, because `.` and `..` are special in a
/// path.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~').remove(b':');

/// Percent-encodes a path segment or query value.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// A token that cannot be sent.
#[derive(Debug, thiserror::Error)]
#[error("a token must be one word of printable ASCII")]
pub struct InvalidToken;

/// Returns the `Authorization` header for a token. Its `Debug` output hides the token.
pub fn bearer(token: &str) -> Result<HeaderValue, InvalidToken> {
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(InvalidToken);
    }
    let mut value = HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| InvalidToken)?;
    value.set_sensitive(true);
    Ok(value)
}

/// A request that can be sent repeatedly, to any node.
#[derive(Debug, Clone)]
pub struct Request {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Bytes,
    /// The same call in the form that a pipeline takes.
    pub(crate) operation: Option<Box<(AnyOperation, Mode)>>,
    pub(crate) subject: Option<Subject>,
}

impl Request {
    /// `path` must already be [encoded](encode).
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            operation: None,
            subject: None,
        }
    }

    /// Appends to the path, which has no query yet.
    pub(crate) fn below(mut self, suffix: &str) -> Self {
        self.path += suffix;
        self
    }

    /// The path with the query string.
    pub fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn about(self, subject: Option<Subject>) -> Self {
        Self { subject, ..self }
    }

    pub(crate) fn is_fast(&self) -> bool {
        self.headers.get("nomad-mode").is_some_and(|mode| mode == Mode::Fast.name())
    }

    /// Sets a header.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Sets the `Authorization` header, if there is one.
    pub fn authorization(self, value: Option<HeaderValue>) -> Self {
        match value {
            Some(value) => self.header(header::AUTHORIZATION, value),
            None => self,
        }
    }

    /// Sets the body.
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    pub(crate) fn or_operation(self, operation: impl Into<AnyOperation>, mode: Mode) -> Self {
        Self { operation: Some(Box::new((operation.into(), mode))), ..self }
    }

    pub(crate) fn json(self, body: &impl Serialize) -> Self {
        let body = serde_json::to_vec(body).expect("the keys of all wire types are strings");
        self.header(header::CONTENT_TYPE, HeaderValue::from_static("application/json")).body(body)
    }

    /// Appends the parameters that have a value to the query string.
    pub fn query<'a>(
        mut self,
        parameters: impl IntoIterator<Item = (&'a str, Option<String>)>,
    ) -> Self {
        for (name, value) in parameters {
            let Some(value) = value else { continue };
            let separator = if self.path.contains('?') { '&' } else { '?' };
            self.path.push_str(&format!("{separator}{name}={}", encode(&value)));
        }
        self
    }

    pub(super) fn to_http(&self, base_url: &str) -> Result<http::Request<RequestBody>, Failure> {
        let url = format!("{base_url}{}", self.path);
        let mut request = http::Request::new(self.body.clone());
        *request.uri_mut() = url.parse().map_err(|source| Failure::InvalidUrl { url, source })?;
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = self.headers.clone();
        Ok(body::attach(request))
    }
}

/// A successful response.
#[derive(Debug)]
pub struct Response {
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    /// A header, if it is ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The version in the `ETag` header.
    pub fn version(&self) -> Option<&str> {
        self.header(header::ETAG.as_str()).map(|tag| tag.trim_matches('"'))
    }

    pub(crate) fn require(&self, name: &str) -> Result<&str, Failure> {
        self.header(name).ok_or_else(|| Failure::Unexpected(format!("it lacks the header {name}")))
    }

    pub(crate) fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Failure> {
        serde_json::from_slice(&self.body).map_err(Failure::unexpected)
    }
}
