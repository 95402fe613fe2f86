//! A small HTTP client on hyper, and assertions on the contract's responses.

use std::fmt::Write as _;

use bytes::Bytes;
use http::{HeaderMap, Method, Request};
use http_body_util::{BodyExt as _, Full};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde_json::Value;

use super::{
    RESPONSE_TIMEOUT,
    host::{Connector, HTTP_1, HTTP_2, NetNamespace},
    secure::Credentials,
    within,
};

/// A client of one node. Bound to the runtime that it is first used on.
#[derive(Clone)]
pub struct Http {
    base: String,
    authorization: Option<String>,
    client: Client<Connector, Full<Bytes>>,
}

/// A request builder.
pub struct Call<'a> {
    http: &'a Http,
    builder: http::request::Builder,
    body: Bytes,
}

/// A fully read response.
#[derive(Debug, Clone)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Http {
    /// A client of the node whose REST listener is at `address` (host:port).
    pub fn new(address: &str) -> Self {
        Self::at(&NetNamespace::default(), address)
    }

    /// A client that speaks HTTP/2 from the first byte on.
    pub fn with_http2(address: &str) -> Self {
        Self::with_http2_as(address, &Credentials::default())
    }

    /// Like [`with_http2`](Self::with_http2), with credentials.
    pub fn with_http2_as(address: &str, credentials: &Credentials) -> Self {
        Self::build(&NetNamespace::default(), address, credentials, HTTP_2)
    }

    /// Like [`new`](Self::new), connecting from `netns`.
    pub fn at(netns: &NetNamespace, address: &str) -> Self {
        Self::at_as(netns, address, &Credentials::default())
    }

    /// Like [`at`](Self::at), with credentials. A request's own `Authorization` header wins.
    pub fn at_as(netns: &NetNamespace, address: &str, credentials: &Credentials) -> Self {
        Self::build(netns, address, credentials, HTTP_1)
    }

    fn build(
        netns: &NetNamespace,
        address: &str,
        credentials: &Credentials,
        protocol: &'static [u8],
    ) -> Self {
        let connector = Connector::new(netns, credentials, protocol);
        let mut builder = Client::builder(TokioExecutor::new());
        let client = builder.http2_only(protocol == HTTP_2).build(connector);
        Self { base: credentials.url(address), authorization: credentials.authorization(), client }
    }

    /// Reads the first sample whose name starts with `name`.
    pub async fn metric(&self, name: &str) -> u64 {
        let metrics = self.get("/metrics").await.page(200).text();
        let line = metrics.lines().find(|line| line.starts_with(name) && !line.starts_with('#'));
        let text = line.and_then(|line| line.split(' ').nth(1));
        let value: Option<f64> = text.and_then(|text| text.parse().ok());
        value.unwrap_or_else(|| panic!("no {name} in {metrics}")) as u64
    }

    /// Starts a request. `path` must be percent-encoded already.
    pub fn call(&self, method: &str, path: &str) -> Call<'_> {
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        let builder = Request::builder().method(method).uri(format!("{}{path}", self.base));
        Call { http: self, builder, body: Bytes::new() }
    }

    /// `GET path`.
    pub async fn get(&self, path: &str) -> HttpResponse {
        self.call("GET", path).send().await
    }

    /// `HEAD path`.
    pub async fn head(&self, path: &str) -> HttpResponse {
        self.call("HEAD", path).send().await
    }

    /// `DELETE path`.
    pub async fn delete(&self, path: &str) -> HttpResponse {
        self.call("DELETE", path).send().await
    }

    /// `POST path` with a JSON body.
    pub async fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.call("POST", path).json(body).send().await
    }

    /// `PUT path` with a JSON body.
    pub async fn put(&self, path: &str, body: &Value) -> HttpResponse {
        self.call("PUT", path).json(body).send().await
    }
}

impl Call<'_> {
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.builder = self.builder.header(name, value.as_ref());
        self
    }

    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets a JSON body and its content type.
    pub fn json(self, body: &Value) -> Self {
        self.header("content-type", "application/json").body(body.to_string())
    }

    /// Sends the request; a connection error is returned with its whole chain.
    pub async fn try_send(self) -> Result<HttpResponse, String> {
        let mut request = self.builder.body(Full::new(self.body)).unwrap();
        if let Some(value) = &self.http.authorization {
            request.headers_mut().entry("authorization").or_insert(value.parse().unwrap());
        }
        let name = format!("{} {}", request.method(), request.uri());
        let exchange = async {
            let response = self.http.client.request(request).await.map_err(error_chain)?;
            let (parts, body) = response.into_parts();
            let body = body.collect().await.map_err(error_chain)?.to_bytes();
            Ok(HttpResponse { status: parts.status.as_u16(), headers: parts.headers, body })
        };
        within(&name, RESPONSE_TIMEOUT, exchange).await
    }

    /// Sends the request; a connection error fails the test.
    pub async fn send(self) -> HttpResponse {
        self.try_send().await.unwrap()
    }
}

fn error_chain(error: impl std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let _ = write!(text, ": {cause}");
        source = cause.source();
    }
    text
}

impl HttpResponse {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| {
            panic!("{error} in a {} response: {}", self.status, self.text())
        })
    }

    /// Returns a required header.
    #[track_caller]
    pub fn header(&self, name: &str) -> &str {
        self.find_header(name).unwrap_or_else(|| panic!("no {name} in {self:?}"))
    }

    /// Returns an optional header.
    pub fn find_header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    /// Asserts the status, and the request id that every API response has.
    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{} {:?}", self.text(), self.headers);
        self.request_id();
        self
    }

    /// Asserts the status of a page outside the API, which needs no request id.
    #[track_caller]
    pub fn page(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{} {:?}", self.text(), self.headers);
        self
    }

    /// Asserts 200 and returns the JSON body.
    #[track_caller]
    pub fn ok(self) -> Value {
        self.expect(200).json()
    }

    /// The request id: 32 hexadecimal digits, not all zero.
    #[track_caller]
    pub fn request_id(&self) -> &str {
        let id = self.header("nomad-request-id");
        let hex = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        assert!(hex && id.bytes().any(|byte| byte != b'0'), "Nomad-Request-Id: {id}");
        id
    }

    /// Asserts the `Nomad-Durability` header.
    #[track_caller]
    pub fn durability(self, expected: &str) -> Self {
        assert_eq!(self.header("nomad-durability"), expected);
        self
    }

    /// Asserts a complete problem document (RFC 9457) with this status and code, and returns its
    /// detail.
    #[track_caller]
    pub fn problem(&self, status: u16, code: &str) -> String {
        assert_eq!(self.status, status, "{}", self.text());
        assert_eq!(self.header("content-type"), "application/problem+json");
        let problem = self.json();
        assert_eq!(problem["status"], status, "{problem}");
        assert_eq!(problem["code"], code, "{problem}");
        assert_eq!(problem["requestId"].as_str(), Some(self.request_id()), "{problem}");
        for name in ["type", "title", "detail"] {
            let text = problem[name].as_str().unwrap_or_else(|| panic!("no {name} in {problem}"));
            assert!(!text.is_empty(), "{name} is empty in {problem}");
            assert!(
                !text.contains("panicked at") && !text.contains(".rs:"),
                "a backtrace in: {problem}"
            );
        }
        problem["detail"].as_str().unwrap().to_owned()
    }
}

/// Percent-encodes a path segment: everything but ASCII letters and digits.
pub fn segment(id: &str) -> String {
    percent_encoding::utf8_percent_encode(id, percent_encoding::NON_ALPHANUMERIC).to_string()
}
