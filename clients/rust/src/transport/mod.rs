//! HTTP with one node, without discovery or failover. [`Client`](crate::Client) is built on it, and
//! tools use it for the paths that operate a node.

mod body;
mod connector;
mod failure;
mod message;
mod retry;
mod stream;

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper_util::{
    client::legacy::{Client, connect::capture_connection},
    rt::{TokioExecutor, TokioTimer},
};
use tokio::time::timeout;

pub use self::{
    connector::{Connector, Tls},
    failure::{BoxError, Failure, HandshakeBroken, Refusal, tls_cause},
    message::{InvalidToken, Request, Response, bearer, encode},
    retry::{Backoff, GaveUp, Retry},
    stream::ClientStream,
};

/// Maximum response size: the largest object in base64, plus slack.
pub(crate) const RESPONSE_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Below a node's default `limits.idleTimeout`, so that no request races with its close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const EVENT_STREAM: &str = "text/event-stream";

/// The pooled HTTP/1.1 connections to one node.
#[derive(Debug, Clone)]
pub struct Transport {
    url: String,
    connector: Connector,
    pool: Client<Connector, body::RequestBody>,
}

impl Transport {
    /// Connects on the first request. `path_prefix` precedes each request's path.
    pub fn new(connector: Connector, path_prefix: &str) -> Self {
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector.clone());
        Self { url: format!("{connector}{path_prefix}"), connector, pool }
    }

    /// The base URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Sends a request once, and reads the whole response. A status other than 2xx is a failure.
    pub async fn send(&self, request: &Request, limit: Duration) -> Result<Response, Failure> {
        self.exchange(request, limit, |response| async {
            let (head, body) = response.into_parts();
            Ok(Response { headers: head.headers, body: read(body).await? })
        })
        .await
    }

    /// Sends a request for server-sent events.
    pub async fn open_event_stream(
        &self,
        request: Request,
        limit: Duration,
    ) -> Result<Chunks, Failure> {
        let request = request.header(header::ACCEPT, HeaderValue::from_static(EVENT_STREAM));
        self.exchange(&request, limit, |response| async {
            let kind = response.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
            match kind.is_some_and(|kind| kind.starts_with(EVENT_STREAM.as_bytes())) {
                true => Ok(Chunks(response)),
                false => Err(Failure::Unexpected(format!("its type is not {EVENT_STREAM}"))),
            }
        })
        .await
    }

    async fn exchange<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        request: &Request,
        limit: Duration,
        on_success: impl FnOnce(http::Response<Incoming>) -> F,
    ) -> Result<T, Failure> {
        let mut request = request.to_http(&self.url)?;
        let connection = capture_connection(&mut request);
        let exchange = async {
            let response = self.pool.request(request).await.map_err(|error| {
                Failure::Connection { is_sent: !error.is_connect(), source: error.into() }
            })?;
            if response.status().is_success() {
                return on_success(response).await;
            }
            let (head, body) = response.into_parts();
            Err(Refusal::read(head.status, &head.headers, &read(body).await?).into())
        };
        timeout(limit, exchange).await.unwrap_or_else(|_| {
            let is_sent = connection.connection_metadata().is_some();
            Err(Failure::Timeout { waited: limit, is_sent })
        })
    }
}

async fn read(body: Incoming) -> Result<Bytes, Failure> {
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
    Ok(body.map_err(Failure::broken)?.to_bytes())
}

/// The body of a response that is still arriving.
#[derive(Debug)]
pub struct Chunks(http::Response<Incoming>);

impl Chunks {
    pub fn headers(&self) -> &http::HeaderMap {
        self.0.headers()
    }

    /// Returns the next bytes, or `None` at the end.
    pub async fn next(&mut self, limit: Duration) -> Result<Option<Bytes>, Failure> {
        let frame = timeout(limit, self.0.body_mut().frame()).await;
        let frame = frame.map_err(|_| Failure::Timeout { waited: limit, is_sent: true })?;
        Ok(frame.transpose().map_err(Failure::broken)?.and_then(|frame| frame.into_data().ok()))
    }
}
