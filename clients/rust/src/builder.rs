//! The settings of a client.

use std::{fmt, sync::Arc, time::Duration};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};

use crate::{
    Client, Error, Mode,
    client::Settings,
    nodes::{Address, Nodes},
    token::{Callback, Token},
    transport::BoxError,
};

#[derive(Clone)]
enum TokenSource {
    Fixed(String),
    Callback(Callback),
}

/// The settings of a [`Client`].
#[derive(Clone)]
#[must_use]
pub struct ClientBuilder {
    addresses: Vec<String>,
    settings: Settings,
    token: Option<TokenSource>,
    ca: Option<Vec<u8>>,
}

impl ClientBuilder {
    pub(crate) fn new(addresses: Vec<String>) -> Self {
        let settings = Settings {
            mode: Mode::Safe,
            timeout: Duration::from_secs(15),
            attempt_timeout: Duration::from_secs(5),
            resend_window: Duration::from_secs(5),
            discover: true,
            pipeline: true,
            route_fast: false,
        };
        Self { addresses, settings, token: None, ca: None }
    }

    /// The mode of reads and writes: safe, the default, or fast.
    pub fn mode(mut self, mode: Mode) -> Self {
        self.settings.mode = mode;
        self
    }

    /// The deadline of a call with all its attempts, and of each page; 15 s by default.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self
    }

    /// The limit of one attempt; 5 s by default.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.settings.attempt_timeout = timeout;
        self
    }

    /// How long a safe write with an unknown outcome is resent; 5 s by default.
    ///
    /// A node recognizes a resend, except in rare cases, such as an object that was deleted and
    /// forgotten between the attempts. With zero, nothing ever applies twice.
    pub fn resend_window(mut self, window: Duration) -> Self {
        self.settings.resend_window = window;
        self
    }

    /// Whether to use the other nodes too, as by default. Turn it off behind a proxy.
    pub fn discover(mut self, discover: bool) -> Self {
        self.settings.discover = discover;
        self
    }

    /// Whether concurrent calls share a WebSocket, as by default.
    pub fn pipeline(mut self, pipeline: bool) -> Self {
        self.settings.pipeline = pipeline;
        self
    }

    /// Whether calls in mode fast go to their objects' homes too. That saves the nodes work, but a read may then
    /// miss this client's last fast write.
    pub fn route_fast(mut self, route_fast: bool) -> Self {
        self.settings.route_fast = route_fast;
        self
    }

    /// A bearer token. It makes `https` the default scheme.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(TokenSource::Fixed(token.into()));
        self
    }

    /// A source of bearer tokens. It is called before the first request, and whenever a node
    /// refuses its last result. It makes `https` the default scheme.
    pub fn token_callback<F, E>(mut self, callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        self.token = Some(TokenSource::Callback(Arc::new(move || {
            let token = callback();
            Box::pin(async move { token.await.map_err(Into::into) })
        })));
        self
    }

    /// The certificates to trust instead of the system's, in PEM, such as the contents of the
    /// network's `ca.crt`. It makes `https` the default scheme.
    pub fn ca(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca = Some(pem.into());
        self
    }

    /// Checks the settings. It sends nothing.
    pub fn build(self) -> Result<Client, Error> {
        let Self { addresses, settings, token, ca } = self;
        if settings.mode == Mode::Live {
            return Err(Error::invalid("only a move can be live; choose Mode::Safe or Mode::Fast"));
        }
        if settings.timeout.is_zero() || settings.attempt_timeout.is_zero() {
            return Err(Error::invalid("timeout and attempt_timeout must be above zero"));
        }
        let is_tls_default = ca.is_some() || token.is_some();
        let addresses = addresses.iter().map(|text| Address::parse(text, is_tls_default));
        let addresses = addresses.collect::<Result<Vec<_>, _>>()?;
        let needs_tls = addresses.iter().any(|address| address.is_tls);
        let tls = needs_tls.then(|| tls_config(ca.as_deref())).transpose()?;
        let token = match token {
            None => Token::default(),
            Some(TokenSource::Fixed(token)) => Token::fixed(&token)?,
            Some(TokenSource::Callback(callback)) => Token::from_callback(callback),
        };
        Ok(Client::of(settings, Nodes::new(addresses, tls)?, token))
    }
}

impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").field("settings", &self.settings).finish_non_exhaustive()
    }
}

fn tls_config(ca: Option<&[u8]>) -> Result<Arc<ClientConfig>, Error> {
    let (certificates, if_none) = match ca {
        Some(pem) => (
            CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().unwrap_or_default(),
            "ca has no valid certificate; give the contents of the network's ca.crt",
        ),
        None => (
            rustls_native_certs::load_native_certs().certs,
            "the system trusts no authority; give the network's ca.crt as ca",
        ),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(Error::invalid(if_none));
    }
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, but needs no further build tool"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(Error::invalid)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
