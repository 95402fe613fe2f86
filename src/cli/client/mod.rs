//! The commands' client of one node. It sends through `nomad_client`, and words each failure for a
//! user of the command line.

pub(super) mod connector;
pub(super) mod credentials;
pub(super) mod node_address;

use std::{fmt, ops::Deref, sync::Once, time::Duration};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode, header::CONTENT_TYPE};
use serde::{Deserialize, de::DeserializeOwned};

use self::{
    connector::{Connector, handshake_hint, tls_problem},
    credentials::Credentials,
};
use super::{
    args::Output,
    bench::{RestBase, Scheme},
    error::CliError,
    objects::pretty,
};
use crate::output::format::{one_line, print_status};
use nomad_client::transport::{Chunks, Failure, GaveUp, Request, Response, Retry, Transport};
pub(super) use nomad_client::transport::{Refusal as CliRefusal, encode};

/// The lifetime of a token that the network key signs for one request. A watch then reconnects.
const OWN_TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

/// How long a request of a bulk command waits for the subject's rate limit. At the lowest rate, a full batch takes 1,000 s.
const RATE_WAIT_MAX: Duration = Duration::from_secs(3600);

/// Waits as long as a refusal for the subject's rate limit says, and takes that from `left`. Returns false for
/// any other failure, and if the wait would be longer.
async fn wait_for_rate(failure: &Failure, left: &mut Duration) -> bool {
    static NOTICE: Once = Once::new();
    let Failure::Refused(refused) = failure else { return false };
    // An overloaded node sends 429 too, but may never recover.
    let is_rate = refused.status == StatusCode::TOO_MANY_REQUESTS
        && refused.detail.contains("operations per second");
    let Some(delay) =
        refused.retry_after.filter(|delay| is_rate && !delay.is_zero() && *delay <= *left)
    else {
        return false;
    };
    NOTICE.call_once(|| print_status(&format!("waiting: {}", one_line(&refused.detail))));
    *left -= delay;
    tokio::time::sleep(delay).await;
    true
}

/// Client for one node.
#[derive(Debug, Clone)]
pub(super) struct ApiClient {
    connector: Connector,
    /// The scheme that the user has named, which also applies to other nodes.
    scheme: Option<Scheme>,
    credentials: Credentials,
    timeout: Duration,
    transport: Transport,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Health {
    node_id: String,
}

/// A request, and what it is for.
#[derive(Debug, Clone)]
pub(super) struct CliRequest {
    request: Request,
    /// The user's intent for error messages, as in "cannot get x".
    action: String,
}

impl CliRequest {
    /// `path` must already be encoded. `action` completes "cannot ..".
    pub(super) fn new(method: Method, path: impl Into<String>, action: impl Into<String>) -> Self {
        Self { request: Request::new(method, path), action: action.into() }
    }

    pub(super) fn get(path: impl Into<String>, what: impl Into<String>) -> Self {
        Self::new(Method::GET, path, what)
    }

    pub(super) fn header(self, name: HeaderName, value: HeaderValue) -> Self {
        Self { request: self.request.header(name, value), ..self }
    }

    pub(super) fn body(self, body: impl Into<Bytes>) -> Self {
        Self { request: self.request.body(body), ..self }
    }

    pub(super) fn json(self, body: impl Into<Bytes>) -> Self {
        self.header(CONTENT_TYPE, HeaderValue::from_static("application/json")).body(body)
    }

    /// Appends the parameters that have a value to the query string.
    pub(super) fn query<'a>(
        self,
        parameters: impl IntoIterator<Item = (&'a str, Option<String>)>,
    ) -> Self {
        Self { request: self.request.query(parameters), ..self }
    }
}

/// A successful response, and the URL that it came from.
#[derive(Debug)]
pub(super) struct CliResponse {
    response: Response,
    url: String,
}

impl Deref for CliResponse {
    type Target = Response;

    fn deref(&self) -> &Response {
        &self.response
    }
}

impl CliResponse {
    /// Parses the body as JSON.
    pub(super) fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, CliError> {
        serde_json::from_slice(&self.body).map_err(|error| CliError::UnexpectedResponse {
            url: self.url.clone(),
            reason: error.to_string(),
        })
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
        let transport = connector.transport();
        Ok(Self { connector, scheme: base.scheme, credentials, timeout, transport })
    }

    /// Returns a client for the node that advertises `host:port`. From this machine, that address
    /// may lead to another network.
    pub(super) async fn member(&self, node_id: &str, authority: &str) -> Result<Self, CliError> {
        let is_tls = self.base().scheme == Some(Scheme::Https);
        let scheme = if is_tls { Some(Scheme::Https) } else { self.scheme };
        let base = RestBase { scheme, ..RestBase::at(authority) };
        let client = Self::new(base, self.credentials.clone(), self.timeout)?;
        let request = CliRequest::get("/healthz", "identify the node");
        let health: Health = client.without_token()?.send(request).await?.json()?;
        match health.node_id == node_id {
            true => Ok(client),
            false => {
                Err(CliError::OtherNode { node: one_line(node_id), address: one_line(authority) })
            }
        }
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
        self.send_long_poll(request, Duration::ZERO).await
    }

    /// Requests a document, and returns it as JSON, or as `page` lays it out.
    pub(super) async fn show<T: DeserializeOwned>(
        &self,
        request: CliRequest,
        output: Output,
        page: fn(&T) -> String,
    ) -> Result<Vec<u8>, CliError> {
        let response = self.send(request).await?;
        match output {
            Output::Json => Ok(pretty(&response.json()?)),
            Output::Text => Ok(page(&response.json()?).into_bytes()),
        }
    }

    /// Like `send`, with the timeout extended by `wait`.
    pub(super) async fn send_long_poll(
        &self,
        CliRequest { request, action }: CliRequest,
        wait: Duration,
    ) -> Result<CliResponse, CliError> {
        let (request, mut left) = (self.authorize(request)?, self.timeout);
        loop {
            match self.transport.send(&request, self.timeout.saturating_add(wait)).await {
                Ok(response) => return Ok(self.response(&request, response)),
                Err(failure) if wait_for_rate(&failure, &mut left).await => {}
                Err(failure) => return Err(self.error(action, failure)),
            }
        }
    }

    /// Like `send`, with retries. `if_unknown` amends the last error if they leave the outcome
    /// unknown.
    pub(super) async fn send_with_retry(
        &self,
        CliRequest { request, action }: CliRequest,
        retry: Retry,
        if_unknown: impl FnOnce(CliError) -> CliError,
    ) -> Result<CliResponse, CliError> {
        let is_bulk = retry.attempts_max == usize::MAX;
        let (request, mut left) =
            (self.authorize(request)?, if is_bulk { RATE_WAIT_MAX } else { self.timeout });
        loop {
            match self.transport.send_with_retry(&request, self.timeout, retry).await {
                Ok(response) => return Ok(self.response(&request, response)),
                Err(GaveUp { last, is_outcome_unknown: true }) => {
                    return Err(if_unknown(self.error(action, last)));
                }
                Err(GaveUp { last, .. }) if wait_for_rate(&last, &mut left).await => {}
                Err(GaveUp { last, .. }) => return Err(self.error(action, last)),
            }
        }
    }

    /// Sends a request for server-sent events, and returns the body for [`Self::next_chunk`].
    pub(super) async fn open_event_stream(
        &self,
        CliRequest { request, action }: CliRequest,
    ) -> Result<Chunks, CliError> {
        let opened = self.transport.open_event_stream(self.authorize(request)?, self.timeout).await;
        opened.map_err(|failure| self.error(action, failure))
    }

    /// Returns the next bytes of a stream, or `None` at its end. The timeout is extended by `wait`.
    pub(super) async fn next_chunk(
        &self,
        stream: &mut Chunks,
        wait: Duration,
    ) -> Result<Option<Bytes>, CliError> {
        let chunk = stream.next(self.timeout.saturating_add(wait)).await;
        chunk.map_err(|failure| self.error("read the stream".to_owned(), failure))
    }

    /// Returns the error for a response that a node would not send.
    pub(super) fn unexpected(&self, reason: impl fmt::Display) -> CliError {
        CliError::UnexpectedResponse { url: self.base().to_string(), reason: reason.to_string() }
    }

    fn authorize(&self, request: Request) -> Result<Request, CliError> {
        Ok(request.authorization(self.connector.authorization(OWN_TOKEN_LIFETIME)?))
    }

    fn response(&self, request: &Request, response: Response) -> CliResponse {
        CliResponse { response, url: format!("{}{}", self.base(), request.path()) }
    }

    fn error(&self, what: String, failure: Failure) -> CliError {
        let url = self.base().clone();
        match failure {
            Failure::InvalidUrl { .. } => {
                CliError::InvalidRequest { what: "the address", reason: failure.to_string() }
            }
            Failure::Connection { .. } => match tls_problem(&failure) {
                Some(reason) => CliError::Tls { url, reason },
                None => {
                    let reason = format!("{failure}{}", handshake_hint(&failure));
                    CliError::Connection { url, reason }
                }
            },
            Failure::Timeout { waited, .. } => CliError::Timeout { url, waited },
            Failure::Refused(refused) => {
                CliError::Refused { what, hint: self.hint(&refused), refused }
            }
            Failure::Unexpected(reason) => self.unexpected(reason),
        }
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
}
