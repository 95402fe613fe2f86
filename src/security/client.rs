//! TLS for a client of a node.

use std::{io, path::Path, sync::Arc};

use rustls::{ClientConfig, RootCertStore, pki_types::ServerName, sign::SingleCertAndKey};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
pub use tokio_rustls::client::TlsStream;

use crate::{
    SecurityError,
    pem::Pem,
    tls::{PROVIDER, SUPPORTED, certified_key},
};

/// The authorities that a client trusts, and its own certificate if it has one.
#[derive(Debug, Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
}

impl ClientTls {
    /// Trusts the certificates in `ca`, or else the system's. `identity` is the files of a
    /// certificate and its key.
    pub fn load(
        ca: Option<&Path>,
        identity: Option<(&Path, &Path)>,
    ) -> Result<Self, SecurityError> {
        let roots = match ca {
            Some(path) => roots_of(&Pem::read("the CA file", path)?)?,
            None => system_roots()?,
        };
        Self::new(roots, identity)
    }

    /// Like [`Self::load`], with the text of the CA file.
    pub fn with_authority(
        ca_pem: &str,
        identity: Option<(&Path, &Path)>,
    ) -> Result<Self, SecurityError> {
        Self::new(roots_of(&Pem::parse("the authority", ca_pem.as_bytes())?)?, identity)
    }

    fn new(roots: RootCertStore, identity: Option<(&Path, &Path)>) -> Result<Self, SecurityError> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_safe_default_protocol_versions()
            .expect(SUPPORTED)
            .with_root_certificates(roots);
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let certificate = Pem::read("the certificate file", certificate)?;
                let identity = certified_key(&certificate, &Pem::read("the key file", key)?)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
        };
        Ok(Self { config: Arc::new(config) })
    }

    /// Returns a configuration that proposes the protocols `alpn`.
    pub fn config(&self, alpn: &[&[u8]]) -> Arc<ClientConfig> {
        let mut config = ClientConfig::clone(&self.config);
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        Arc::new(config)
    }

    /// Runs the handshake with `host`: a DNS name, or an IP address with or without brackets.
    pub async fn connect(
        &self,
        host: &str,
        stream: TcpStream,
        alpn: &[&[u8]],
    ) -> io::Result<TlsStream<TcpStream>> {
        let name =
            ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| {
                let text = format!("{host:?} is neither a DNS name nor an IP address");
                io::Error::new(io::ErrorKind::InvalidInput, text)
            })?;
        TlsConnector::from(self.config(alpn)).connect(name, stream).await
    }
}

fn roots_of(pem: &Pem) -> Result<RootCertStore, SecurityError> {
    let mut roots = RootCertStore::empty();
    for der in pem.require_certificates()? {
        roots.add(der.clone()).map_err(|_| pem.error("a certificate in it is damaged"))?;
    }
    Ok(roots)
}

fn system_roots() -> Result<RootCertStore, SecurityError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    match roots.is_empty() {
        true => Err(SecurityError::invalid("the system", "it trusts no authority; give a CA file")),
        false => Ok(roots),
    }
}
