//! Opens TCP and TLS connections to one listener.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use http::Uri;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use super::{BoxError, ClientStream, HandshakeBroken, tls_cause};

/// The TLS settings for one listener.
#[derive(Clone)]
pub struct Tls {
    pub config: Arc<ClientConfig>,
    /// The DNS name or IP address that its certificate must have.
    pub server_name: String,
}

/// Must succeed before anything is sent on a new connection.
pub(crate) type Check = Arc<dyn Fn() -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>;

/// Connects to one listener, whatever URI it is called with. It displays as that listener's URL.
#[derive(Clone)]
pub struct Connector {
    authority: String,
    tls: Option<Tls>,
    check: Option<Check>,
}

impl Connector {
    /// `authority` is `host:port`.
    pub fn new(authority: impl Into<String>, tls: Option<Tls>) -> Self {
        Self { authority: authority.into(), tls, check: None }
    }

    pub(crate) fn with_check(self, check: Check) -> Self {
        Self { check: Some(check), ..self }
    }

    /// Returns a connector that proposes this ALPN protocol, such as `h2`.
    pub fn with_protocol(mut self, protocol: &[u8]) -> Self {
        if let Some(tls) = &mut self.tls {
            Arc::make_mut(&mut tls.config).alpn_protocols = vec![protocol.to_vec()];
        }
        self
    }

    pub(crate) fn authority(&self) -> &str {
        &self.authority
    }

    /// Connects, and completes the handshake if there is one. The caller sets the deadline.
    pub async fn connect(&self) -> Result<ClientStream, BoxError> {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        let uri: Uri = format!("http://{}", self.authority).parse()?;
        let stream = tcp.call(uri).await?.into_inner();
        // If the address changes hands after the check, this connection does not reach the new owner.
        if let Some(check) = &self.check {
            check().await?;
        }
        let Some(Tls { config, server_name }) = &self.tls else { return Ok(stream.into()) };
        let name = ServerName::try_from(server_name.trim_matches(['[', ']']).to_owned())
            .map_err(|_| format!("{server_name:?} is neither a DNS name nor an IP address"))?;
        match TlsConnector::from(Arc::clone(config)).connect(name, stream).await {
            Ok(stream) => Ok(stream.into()),
            Err(error) if tls_cause(&error).is_some() => Err(error.into()),
            Err(error) => Err(HandshakeBroken(error).into()),
        }
    }
}

impl fmt::Display for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.authority)
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connector({self})")
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<ClientStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect().await.map(TokioIo::new) })
    }
}
