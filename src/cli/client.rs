//! REST client of the CLI: sends one HTTP/1.1 request at a time, reads the whole response or a
//! stream of events, and passes on the node's errors.

use std::{fmt, time::Duration};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;

use super::{
    bench::{RestBase, Scheme},
    connector::{Connector, tls_problem},
    credentials::Credentials,
    error::CliError,
};

/// Maximum response size: the largest object in base64, plus slack.
const RESPONSE_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The lifetime of a token that the network key signs for one request. A watch then reconnects.
const OWN_TOKEN_LIFETIME: Duration = Duration::from_secs(3600);
const EVENT_STREAM: &str = "text/event-stream";

/// Characters encoded in a path or query. Includes the dot, because `.` and `..` are special in a
/// path.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~').remove(b':');

/// Percent-encodes a path segment or query value.
pub(super) fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Client for one node.
#[derive(Debug, Clone)]
pub(super) struct ApiClient {
    connector: Connector,
    /// The scheme that the user has named, which also applies to other nodes.
    scheme: Option<Scheme>,
    credentials: Credentials,
    timeout: Duration,
    client: Client<Connector, Full<Bytes>>,
}

#[derive(Debug, Clone)]
pub(super) struct CliRequest {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Bytes,
    /// The user's intent for error messages, as in "cannot get x".
    action: String,
}

impl CliRequest {
    /// `path` must already be encoded. `action` completes "cannot ..".
    pub(super) fn new(method: Method, path: impl Into<String>, action: impl Into<String>) -> Self {
        let (path, action) = (path.into(), action.into());
        Self { method, path, headers: HeaderMap::new(), body: Bytes::new(), action }
    }

    pub(super) fn get(path: impl Into<String>, what: impl Into<String>) -> Self {
        Self::new(Method::GET, path, what)
    }

    pub(super) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    pub(super) fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Appends the parameters that have a value to the query string.
    pub(super) fn query<'a>(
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
}

/// A successful response.
#[derive(Debug)]
pub(super) struct CliResponse {
    pub headers: HeaderMap,
    pub body: Bytes,
    url: String,
}

impl CliResponse {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The version in the `ETag` header.
    pub(super) fn version(&self) -> Option<&str> {
        self.header(header::ETAG.as_str()).map(|tag| tag.trim_matches('"'))
    }

    /// Parses the body as JSON.
    pub(super) fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, CliError> {
        serde_json::from_slice(&self.body).map_err(|error| CliError::UnexpectedResponse {
            url: self.url.clone(),
            reason: error.to_string(),
        })
    }
}

/// An error response from the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CliRefusal {
    pub status: StatusCode,
    /// The error code, if the response is a problem document.
    pub code: Option<String>,
    pub detail: String,
    /// The parameter, header or member that was refused.
    pub field: Option<String>,
    pub request: Option<String>,
}

impl CliRefusal {
    fn read(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let document: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = |name: &str| document.get(name).and_then(Value::as_str).map(str::to_owned);
        let header = headers.get("nomad-request-id").and_then(|id| id.to_str().ok());
        let plain = || format!("the node returned {status}");
        Self {
            status,
            code: text("code"),
            detail: text("detail").or_else(|| text("title")).unwrap_or_else(plain),
            field: text("field"),
            request: text("requestId").or_else(|| header.map(str::to_owned)),
        }
    }
}

impl fmt::Display for CliRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)?;
        match (&self.code, &self.request) {
            (Some(code), Some(request)) => write!(f, " ({code}, request {request})"),
            (Some(text), None) | (None, Some(text)) => write!(f, " ({text})"),
            (None, None) => Ok(()),
        }
    }
}

impl ApiClient {
    /// Connects lazily, on the first request.
    pub(super) fn new(
        base: RestBase,
        credentials: Credentials,
        timeout: Duration,
    ) -> Result<Self, CliError> {
        let connector = Connector::new(&base, &credentials)?;
        let client = Client::builder(TokioExecutor::new()).build(connector.clone());
        Ok(Self { connector, scheme: base.scheme, credentials, timeout, client })
    }

    /// Returns a client for another node, at `host:port`.
    pub(super) fn with_authority(&self, authority: &str) -> Result<Self, CliError> {
        let is_tls = self.base().scheme == Some(Scheme::Https);
        let scheme = if is_tls { Some(Scheme::Https) } else { self.scheme };
        let base = RestBase { scheme, ..RestBase::at(authority) };
        Self::new(base, self.credentials.clone(), self.timeout)
    }

    /// Returns a client of the same node that sends no token.
    pub(super) fn without_token(&self) -> Result<Self, CliError> {
        let credentials = Credentials { bearer: None, ..self.credentials.clone() };
        Self::new(self.base().clone(), credentials, self.timeout)
    }

    fn base(&self) -> &RestBase {
        self.connector.base()
    }

    /// Sends a request and reads the whole response. A status other than 2xx is an error.
    pub(super) async fn send(&self, request: CliRequest) -> Result<CliResponse, CliError> {
        self.send_within(request, self.timeout).await
    }

    /// Like `send`, with the timeout extended by `wait`.
    pub(super) async fn send_long_poll(
        &self,
        request: CliRequest,
        wait: Duration,
    ) -> Result<CliResponse, CliError> {
        self.send_within(request, self.timeout.saturating_add(wait)).await
    }

    /// Sends a request for server-sent events, and returns the body for [`Self::next_chunk`].
    pub(super) async fn open_event_stream(
        &self,
        request: CliRequest,
    ) -> Result<Incoming, CliError> {
        let request = request.header(header::ACCEPT, HeaderValue::from_static(EVENT_STREAM));
        let (head, body) = self.within(self.timeout, self.open(request)).await?.into_parts();
        let kind = head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
        match kind.is_some_and(|kind| kind.starts_with(EVENT_STREAM.as_bytes())) {
            true => Ok(body),
            false => Err(self.unexpected(format!("its type is not {EVENT_STREAM}"))),
        }
    }

    /// Returns the next bytes of a stream, or `None` at its end. The timeout is extended by `wait`.
    pub(super) async fn next_chunk(
        &self,
        stream: &mut Incoming,
        wait: Duration,
    ) -> Result<Option<Bytes>, CliError> {
        let read = async {
            let frame = stream.frame().await.transpose();
            let frame = frame.map_err(|error| self.connection_error(&error))?;
            Ok(frame.and_then(|frame| frame.into_data().ok()))
        };
        self.within(self.timeout.saturating_add(wait), read).await
    }

    /// Returns the error for a response that a node would not send.
    pub(super) fn unexpected(&self, reason: impl fmt::Display) -> CliError {
        CliError::UnexpectedResponse { url: self.base().to_string(), reason: reason.to_string() }
    }

    async fn send_within(
        &self,
        request: CliRequest,
        limit: Duration,
    ) -> Result<CliResponse, CliError> {
        let url = format!("{}{}", self.base(), request.path);
        let exchange = async {
            let (head, body) = self.open(request).await?.into_parts();
            Ok(CliResponse { headers: head.headers, body: self.read(body).await?, url })
        };
        self.within(limit, exchange).await
    }

    /// Sends a request, and reads the body only if the status is an error.
    async fn open(&self, cli_request: CliRequest) -> Result<Response<Incoming>, CliError> {
        let url = format!("{}{}", self.base(), cli_request.path);
        let uri: Uri = url.parse().map_err(|error: http::uri::InvalidUri| {
            CliError::InvalidRequest { what: "the address", reason: format!("{url}: {error}") }
        })?;
        let mut request = Request::new(Full::new(cli_request.body));
        *request.method_mut() = cli_request.method;
        *request.uri_mut() = uri;
        *request.headers_mut() = cli_request.headers;
        if let Some(value) = self.connector.authorization(OWN_TOKEN_LIFETIME)? {
            request.headers_mut().insert(header::AUTHORIZATION, value);
        }
        let response = self.client.request(request).await;
        let response = response.map_err(|error| self.connection_error(&error))?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = self.read(body).await?;
        let refused = Box::new(CliRefusal::read(head.status, &head.headers, &body));
        Err(CliError::Refused { what: cli_request.action, hint: self.hint(&refused), refused })
    }

    /// The way out of a refusal that concerns the credentials.
    fn hint(&self, refused: &CliRefusal) -> &'static str {
        let is_anonymous = self.credentials.bearer.is_none() && !self.credentials.has_certificate;
        let is_plain = self.base().scheme == Some(Scheme::Http);
        match refused.status {
            StatusCode::FORBIDDEN if is_plain && refused.detail.contains("https") => {
                "; name the network's ca.crt with --ca or NOMAD_CA, and begin any URL with https://"
            }
            StatusCode::UNAUTHORIZED if is_anonymous => {
                "; give a token with --token-file or NOMAD_TOKEN, or the --network-key"
            }
            StatusCode::UNAUTHORIZED if !self.credentials.has_certificate => {
                "; nomad token inspect shows what a token says, nomad token create makes a new one"
            }
            StatusCode::FORBIDDEN if !is_anonymous => {
                "; nomad token create --grant makes a token with other grants"
            }
            _ => "",
        }
    }

    async fn read(&self, body: Incoming) -> Result<Bytes, CliError> {
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        Ok(body.map_err(|error| self.connection_error(&*error))?.to_bytes())
    }

    async fn within<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, CliError>>,
    ) -> Result<T, CliError> {
        let timed_out = |_| CliError::Timeout { url: self.base().clone(), waited: limit };
        tokio::time::timeout(limit, work).await.map_err(timed_out)?
    }

    fn connection_error(&self, error: &(dyn std::error::Error + 'static)) -> CliError {
        if let Some(reason) = tls_problem(error) {
            return CliError::Tls { url: self.base().clone(), reason };
        }
        // The innermost cause is the OS error; the outer ones only say "client error (Connect)".
        let mut last = error;
        while let Some(cause) = last.source() {
            last = cause;
        }
        CliError::Connection { url: self.base().clone(), reason: last.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_encodes_as_one_path_segment() {
        for (id, encoded) in [
            ("item:99", "item:99"),
            ("a/b", "a%2Fb"),
            ("..", "%2E%2E"),
            ("100%", "100%25"),
            ("a b?c#d&e=f+g", "a%20b%3Fc%23d%26e%3Df%2Bg"),
            ("日本", "%E6%97%A5%E6%9C%AC"),
            ("a\nb", "a%0Ab"),
        ] {
            assert_eq!(encode(id), encoded);
            let uri: Uri = format!("http://h/{}", encode(id)).parse().unwrap();
            assert_eq!(uri.path(), format!("/{encoded}"));
        }
    }

    #[test]
    fn query_omits_absent_parameters() {
        let request = CliRequest::get("/p", "").query([
            ("a", None),
            ("b", Some("1 2".to_owned())),
            ("c", Some("&".to_owned())),
        ]);
        assert_eq!(request.path, "/p?b=1%202&c=%26");
    }

    #[test]
    fn refusal_displays_detail_code_and_request_id() {
        let mut headers = HeaderMap::new();
        headers.insert("nomad-request-id", HeaderValue::from_static("4bf9"));
        let read = |body: &str| CliRefusal::read(StatusCode::NOT_FOUND, &headers, body.as_bytes());
        let problem = r#"{"title":"t","detail":"no such object","code":"NOT_FOUND"}"#;
        assert_eq!(read(problem).to_string(), "no such object (NOT_FOUND, request 4bf9)");
        assert_eq!(read("<html>").to_string(), "the node returned 404 Not Found (4bf9)");
    }
}
