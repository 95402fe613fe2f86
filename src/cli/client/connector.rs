//! Decides from the flags whether a listener is reached with TLS and with a token, and explains a
//! failed handshake.

use std::{error::Error, fmt, net::IpAddr, sync::Arc, time::Duration};

use http::HeaderValue;
use tonic::transport::Endpoint;

use super::credentials::{Bearer, CredentialError, Credentials};
use crate::bench::{RestBase, Scheme};
use nomad_client::transport::{self, BoxError, ClientStream, HandshakeBroken, Tls, Transport};
use nomad_security::{
    NODE_DNS_NAME,
    client::ClientTls,
    rustls::{self, CertificateError},
};

const USE_HTTP: &str = "if the node has no TLS, write http:// before its address, or give no \
                        authority or network key";

/// The way to one listener, and the token for it.
#[derive(Clone)]
pub struct Connector {
    /// The listener, with the scheme in use.
    base: RestBase,
    inner: transport::Connector,
    bearer: Option<Bearer>,
}

impl Connector {
    /// A connector for HTTP/1.1.
    ///
    /// Without a scheme in `base`, it uses TLS if an authority or a certificate was given, or if a
    /// token would leave this machine.
    ///
    /// # Errors
    ///
    /// If the credentials do not fit the scheme.
    pub fn new(base: &RestBase, credentials: &Credentials) -> Result<Self, CredentialError> {
        let Credentials { tls, trusts_only_network, has_certificate, bearer } = credentials.clone();
        let is_remote = !is_loopback(base.host());
        let is_tls_default = tls.is_some() || (bearer.is_some() && is_remote);
        let scheme =
            base.scheme.unwrap_or(if is_tls_default { Scheme::Https } else { Scheme::Http });
        let base = RestBase { scheme: Some(scheme), ..base.clone() };
        let tls = match (scheme, tls) {
            (Scheme::Http, _) if has_certificate => {
                return Err(CredentialError::CertificateWithoutTls { url: base.to_string() });
            }
            (Scheme::Http, _) => None,
            (Scheme::Https, Some(tls)) => Some(tls),
            (Scheme::Https, None) => {
                let system = ClientTls::load(None, None);
                Some(Arc::new(system.map_err(CredentialError::SystemAuthorities)?))
            }
        };
        // The user may have chosen to expose a token, but not one that is signed implicitly.
        let is_exposed = tls.is_none() && is_remote;
        let bearer = bearer.filter(|bearer| !(is_exposed && matches!(bearer, Bearer::Signer(_))));
        let server_name = match base.host() {
            // Under this name a node shows its own certificate, even if it has another for clients.
            _ if trusts_only_network => NODE_DNS_NAME,
            host if is_unspecified(host) => "localhost",
            host => host,
        };
        let server_name = server_name.to_owned();
        let tls = tls.map(|tls| Tls { config: tls.config(&[b"http/1.1"]), server_name });
        Ok(Self { inner: transport::Connector::new(&base.authority, tls), base, bearer })
    }

    /// Returns the connector for gRPC, and the endpoint to use it with.
    ///
    /// # Errors
    ///
    /// If the address is not valid in a URI.
    pub fn for_grpc(self) -> Result<(transport::Connector, Endpoint), BoxError> {
        // tonic refuses `https` unless TLS is its own, so the scheme is only in the origin.
        let endpoint = Endpoint::from_shared(format!("http://{}", self.base.authority))?;
        let endpoint = endpoint.origin(self.base.to_string().parse()?);
        Ok((self.inner.with_protocol(b"h2"), endpoint))
    }

    pub(crate) fn transport(&self) -> Transport {
        Transport::new(self.inner.clone(), &self.base.path_prefix)
    }

    pub(crate) fn base(&self) -> &RestBase {
        &self.base
    }

    /// Returns the `Authorization` header. A token that is signed for it is valid for `lifetime`.
    ///
    /// # Errors
    ///
    /// If the network key cannot sign.
    pub fn authorization(
        &self,
        lifetime: Duration,
    ) -> Result<Option<HeaderValue>, CredentialError> {
        self.bearer.as_ref().map(|bearer| bearer.header(lifetime)).transpose()
    }

    /// Connects, and completes the handshake if there is one. The caller sets the deadline.
    ///
    /// # Errors
    ///
    /// Those of TCP and TLS.
    pub async fn connect(&self) -> Result<ClientStream, BoxError> {
        self.inner.connect().await
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("base", &self.base).finish_non_exhaustive()
    }
}

/// A node's `addresses.json` may have the unspecified address, which means this machine.
fn is_unspecified(host: &str) -> bool {
    host.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
}

fn is_loopback(host: &str) -> bool {
    let is_address = host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    is_address || is_unspecified(host) || host.eq_ignore_ascii_case("localhost")
}

/// If TLS is among the causes of an error, says what is wrong and what to do.
pub(crate) fn tls_problem(error: &(dyn Error + 'static)) -> Option<String> {
    Some(match transport::tls_cause(error)? {
        rustls::Error::InvalidMessage(_) => format!("it does not speak TLS; {USE_HTTP}"),
        rustls::Error::InvalidCertificate(problem) => certificate_problem(problem),
        rustls::Error::AlertReceived(alert) => format!(
            "it has refused the connection with the alert {alert:?}; a client certificate must be \
             from the network's authority, and neither expired nor revoked"
        ),
        error => error.to_string(),
    })
}

/// The way out if a handshake has ended without a TLS error; empty or begins with `; `.
pub(crate) fn handshake_hint(error: &(dyn Error + 'static)) -> String {
    let mut causes = std::iter::successors(Some(error), |&cause| cause.source());
    match causes.any(|cause| cause.is::<HandshakeBroken>()) {
        true => format!("; {USE_HTTP}"),
        false => String::new(),
    }
}

fn certificate_problem(problem: &CertificateError) -> String {
    use CertificateError::*;
    match problem {
        UnknownIssuer | BadSignature => "its certificate is from an unknown authority; name the \
                                         ca.crt of its network with --ca or NOMAD_CA"
            .to_owned(),
        NotValidForName | NotValidForNameContext { .. } => format!(
            "wrong host name: {problem}; use one of its names, or add this one to the node's \
             security.hostnames (with nomad network issue: --hostname)"
        ),
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } => {
            format!("{problem}; check the clocks, and renew the node's certificate")
        }
        _ => format!("its certificate is invalid: {problem}"),
    }
}

#[cfg(test)]
mod tests {
    use nomad_security::NetworkKey;

    use super::*;

    /// The URL in use, and whether a token is sent.
    fn choice(base: &str, credentials: &Credentials) -> (String, bool) {
        let base = base.parse().unwrap_or_else(|_| RestBase::at(base));
        let connector = Connector::new(&base, credentials).unwrap();
        (connector.base.to_string(), connector.bearer.is_some())
    }

    #[test]
    fn authority_makes_https_the_default_but_not_the_rule() {
        let key = NetworkKey::generate("test").unwrap();
        let secure = Credentials::new(&key.certificates_pem(), "a.b.c").unwrap();
        assert_eq!(choice("127.0.0.1:1", &secure), ("https://127.0.0.1:1".into(), true));
        assert_eq!(choice("http://node:1", &secure), ("http://node:1".into(), true));
        assert_eq!(choice("node:1", &Credentials::default()), ("http://node:1".into(), false));
    }

    #[test]
    fn token_leaves_the_machine_in_plain_text_only_on_request() {
        let bearer = Some(Bearer::Token(HeaderValue::from_static("Bearer a.b.c")));
        let token = Credentials { bearer, ..Credentials::default() };
        for local in ["127.0.0.1:1", "[::1]:1", "localhost:1"] {
            assert_eq!(choice(local, &token), (format!("http://{local}"), true));
        }
        assert_eq!(choice("http://node:1", &token), ("http://node:1".into(), true));
        match Connector::new(&RestBase::at("node:1"), &token) {
            Ok(connector) => assert_eq!(connector.inner.to_string(), "https://node:1"),
            Err(error) => assert!(matches!(error, CredentialError::SystemAuthorities(_))),
        }
    }

    #[test]
    fn network_key_signs_no_token_for_a_plain_remote_connection() {
        let key = NetworkKey::generate("test").unwrap();
        let trusting = Credentials::new(&key.certificates_pem(), "unused").unwrap();
        let signer = Credentials { bearer: Some(Bearer::Signer(Arc::new(key))), ..trusting };
        assert!(choice("https://node:1", &signer).1 && choice("http://127.0.0.1:1", &signer).1);
        assert!(!choice("http://node:1", &signer).1);
    }

    #[test]
    fn client_certificate_needs_https() {
        let credentials = Credentials { has_certificate: true, ..Credentials::default() };
        let error = Connector::new(&"http://node:1".parse().unwrap(), &credentials).unwrap_err();
        assert!(error.to_string().contains("http://node:1; write https://"), "{error}");
    }
}
