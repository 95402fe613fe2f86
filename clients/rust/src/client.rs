//! The client, and the execution of one request with failover.

use std::{fmt, sync::Arc, time::Duration};

use hashlink::LruCache;
use http::{HeaderName, HeaderValue};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    ClientBuilder, Error, Mode,
    attempts::{Attempts, Key, Resend},
    clock::{now, until},
    hub::Hub,
    nodes::Nodes,
    pipeline::OTHER_CALLS_MIN,
    pipelined::{Pipelined, response_of},
    token::Token,
    transport::{Failure, Request, Response},
};

const REQUEST_ID: HeaderName = HeaderName::from_static("nomad-request-id");
/// With it, a node refuses a resend whose first attempt the object may have forgotten.
const RESEND: HeaderName = HeaderName::from_static("nomad-resend");
const TIMEOUT: HeaderName = HeaderName::from_static("nomad-timeout");
const LAST_KEYS_MAX: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub mode: Mode,
    pub timeout: Duration,
    pub attempt_timeout: Duration,
    pub resend_window: Duration,
    pub discover: bool,
    pub pipeline: bool,
    pub route_fast: bool,
}

pub(crate) struct Shared {
    pub settings: Settings,
    pub nodes: Nodes,
    pub token: Token,
    /// The socket that new watches join.
    pub hubs: Mutex<Vec<std::sync::Weak<Hub>>>,
    /// By id, the key of the last successful write. An object that still remembers it has forgotten
    /// no later one.
    last_keys: Mutex<LruCache<String, Key>>,
    /// Each call in flight holds a clone.
    calls: Arc<()>,
}

/// A client of a network. Clones share their connections, which close when the last clone and its
/// streams are dropped.
#[derive(Clone)]
pub struct Client(pub(crate) Arc<Shared>);

impl Client {
    pub(crate) fn of(settings: Settings, nodes: Nodes, token: Token) -> Self {
        let last_keys = Mutex::new(LruCache::new(LAST_KEYS_MAX));
        let (hubs, calls) = Default::default();
        Self(Arc::new(Shared { settings, nodes, token, hubs, last_keys, calls }))
    }

    /// A client with the default settings. It sends nothing yet.
    ///
    /// An address is `HOST:PORT`, `http://HOST:PORT` or `https://HOST:PORT`.
    pub fn new(address: impl Into<String>) -> Result<Self, Error> {
        Self::builder([address]).build()
    }

    /// Starts the settings of a client with one or several addresses.
    pub fn builder(addresses: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder {
        ClientBuilder::new(addresses.into_iter().map(Into::into).collect())
    }

    /// Sends a request that changes nothing, until it succeeds or must end.
    pub(crate) async fn read<T>(
        &self,
        request: Request,
        deadline: Instant,
        decode: impl Fn(Response) -> Result<T, Failure>,
    ) -> Result<T, Error> {
        self.execute(request, "", Resend::Read, deadline, decode).await
    }

    /// Sends a request until it succeeds or must end. `id` is the first object of a write.
    pub(crate) async fn execute<T>(
        &self,
        request: Request,
        id: &str,
        resend: Resend,
        deadline: Instant,
        decode: impl Fn(Response) -> Result<T, Failure>,
    ) -> Result<T, Error> {
        let decode = |response, _| decode(response);
        let (result, key) = self.send(request, id, resend, deadline, decode).await?;
        self.remember(id, key);
        Ok(result)
    }

    /// Records the key of a safe write that has wholly succeeded.
    pub(crate) fn remember(&self, id: &str, key: Option<Key>) {
        if let Some(key) = key {
            self.0.last_keys.lock().insert(id.to_owned(), key);
        }
    }

    /// Like [`Self::execute`], but leaves the key to the caller. `decode` also learns whether an
    /// earlier attempt may have written.
    pub(crate) async fn send<T>(
        &self,
        mut request: Request,
        id: &str,
        resend: Resend,
        deadline: Instant,
        decode: impl Fn(Response, bool) -> Result<T, Failure>,
    ) -> Result<(T, Option<Key>), Error> {
        let is_concurrent = Arc::strong_count(&self.0.calls) > OTHER_CALLS_MIN;
        let _in_flight = Arc::clone(&self.0.calls);
        let operation =
            request.operation.take().filter(|_| is_concurrent && self.0.settings.pipeline);
        let mut pipelined = operation.and_then(|it| Pipelined::of(*it));
        let mut attempts = Attempts::new(self, resend, deadline);
        let previous_key = attempts.key.and_then(|_| self.0.last_keys.lock().get(id).copied());
        let (mut first_sent, mut is_batch, router) = (None, false, &self.0.nodes.router);
        loop {
            let mut attempt = attempts.begin().await?;
            if first_sent.is_none()
                && let Some(node) = router.choose(&request, &attempt, self.0.settings.route_fast)
            {
                attempt.node = node;
            }
            request = request.authorization(attempt.authorization.clone());
            let age_ms = (now() - *first_sent.get_or_insert_with(now)).as_millis();
            if attempts.is_uncertain() && resend == Resend::WithinWindow {
                let previous = previous_key.map(|key| format!(",{key}")).unwrap_or_default();
                request = request.header(RESEND, header_value(format!("{age_ms}{previous}"))?);
            }
            let response = if let Some(operation) = pipelined.take()
                && let Some(result) =
                    attempt.node.pipeline.execute(&attempt, &operation, attempts.key).await
            {
                (request, is_batch) = (operation.into_retry().about(request.subject), true);
                result.and_then(response_of)
            } else {
                if let Some(key) = attempts.key {
                    request = request.header(REQUEST_ID, header_value(key.to_string())?);
                }
                request = request.header(TIMEOUT, attempt.node_timeout());
                let limit = attempt.limit.min(until(deadline));
                let response = attempt.node.transport.send(&request, limit).await;
                if is_batch { response.and_then(|it| response_of(it.json()?)) } else { response }
            };
            let header = |name| response.as_ref().ok().and_then(|it| it.header(name));
            router.learn(&request, header("nomad-home"));
            header("nomad-warning").inspect(|warning| tracing::warn!("{warning}"));
            let failure = match response.and_then(|it| decode(it, attempts.is_uncertain())) {
                Ok(result) => {
                    return Ok((result, attempts.key.filter(|_| resend != Resend::Never)));
                }
                Err(failure) => failure,
            };
            attempts.failed(&attempt, failure).await?;
        }
    }
}

pub(crate) fn header_value(text: String) -> Result<HeaderValue, Error> {
    HeaderValue::from_str(&text)
        .map_err(|_| Error::invalid(format!("{text:?} cannot be in a header; use printable ASCII")))
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("node", &self.0.nodes.current().transport.url())
            .field("settings", &self.0.settings)
            .finish_non_exhaustive()
    }
}
