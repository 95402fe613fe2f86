//! The rustls configurations of a node's listeners and links.

use std::sync::{Arc, LazyLock};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    ServerConfig, SignatureScheme, SupportedProtocolVersion,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{self, CryptoProvider},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use x509_parser::extensions::GeneralName;

use crate::{
    NODE_DNS_NAME, SecurityError,
    certificate::{now, parse_x509},
    pem::Pem,
    trust::Trust,
};
use nomad_ports::RevocationList;

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but needs no further build tool"
)]
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(crypto::ring::default_provider()));

pub(crate) const SUPPORTED: &str = "ring supports TLS 1.2 and 1.3";

const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// Pairs a certificate chain with its private key.
pub(crate) fn certified_key(chain: &Pem, key: &Pem) -> Result<Arc<CertifiedKey>, SecurityError> {
    let certificates = chain.require_certificates()?.to_vec();
    match CertifiedKey::from_der(certificates, key.require_key()?, &PROVIDER) {
        Ok(certified) => Ok(Arc::new(certified)),
        Err(Error::InconsistentKeys(_)) => {
            Err(key.error("it is not the key of the first certificate in the certificate file"))
        }
        Err(Error::InvalidCertificate(_)) => {
            Err(chain.error("its first certificate is damaged, or not X.509 version 3"))
        }
        Err(_) => Err(key.error("the key is damaged, or not RSA, ECDSA P-256, P-384 or Ed25519")),
    }
}

/// The configurations for one set of authorities and certificates.
pub(crate) struct TlsConfigs {
    pub peer_server: Arc<ServerConfig>,
    pub peer_client: Arc<ClientConfig>,
    pub client_server: Arc<ServerConfig>,
    /// Like `client_server`, for a client that cannot be asked for a certificate.
    pub anonymous_server: Arc<ServerConfig>,
}

impl TlsConfigs {
    pub fn new(
        trust: &Arc<Trust>,
        revocations: &RevocationList,
        certificates: ServerCertificates,
        requests_client_certificate: bool,
    ) -> Self {
        let verifier = |peers| {
            Arc::new(Verifier { trust: Arc::clone(trust), revocations: revocations.clone(), peers })
        };
        let own = Arc::new(SingleCertAndKey::from(Arc::clone(&certificates.node)));
        let mut peer_client = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_protocol_versions(&[&TLS13])
            .expect(SUPPORTED)
            .dangerous()
            .with_custom_certificate_verifier(verifier(Peers::Nodes))
            .with_client_cert_resolver(own.clone());
        peer_client.alpn_protocols = vec![HTTP2.to_vec()];
        peer_client.resumption = Resumption::disabled();
        let certificates = Arc::new(certificates);
        let for_clients = |requests_certificate| {
            let clients = verifier(Peers::Clients { requests_certificate });
            server_config(&[&TLS13, &TLS12], &[HTTP2, HTTP1], clients, certificates.clone())
        };
        Self {
            peer_server: server_config(&[&TLS13], &[HTTP2], verifier(Peers::Nodes), own),
            peer_client: Arc::new(peer_client),
            client_server: for_clients(requests_client_certificate),
            anonymous_server: for_clients(false),
        }
    }
}

fn server_config(
    versions: &[&'static SupportedProtocolVersion],
    alpn: &[&[u8]],
    verifier: Arc<Verifier>,
    certificates: Arc<dyn ResolvesServerCert>,
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(versions)
        .expect(SUPPORTED)
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificates);
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    // A resumed session would skip the verifier.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

/// The certificates of the client listeners.
#[derive(Debug)]
pub(crate) struct ServerCertificates {
    pub node: Arc<CertifiedKey>,
    /// `security.clients.certificate`.
    pub public: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for ServerCertificates {
    /// Chooses the public certificate, unless only the node's own fits. A client that connects by address sends
    /// no name.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let public = self.public.as_ref().filter(|public| match hello.server_name() {
            None => has_address(public),
            Some(NODE_DNS_NAME) => false,
            Some(name) => has_name(public, name) || !has_name(&self.node, name),
        });
        Some(Arc::clone(public.unwrap_or(&self.node)))
    }
}

fn has_name(certified: &CertifiedKey, name: &str) -> bool {
    let leaf = certified.cert.first().and_then(|der| ParsedCertificate::try_from(der).ok());
    leaf.zip(ServerName::try_from(name).ok())
        .is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
}

fn has_address(certified: &CertifiedKey) -> bool {
    let leaf = certified.cert.first().and_then(|der| parse_x509(der));
    let names = leaf.as_ref().and_then(|leaf| leaf.subject_alternative_name().ok()?);
    names.is_some_and(|names| {
        names.value.general_names.iter().any(|name| matches!(name, GeneralName::IPAddress(_)))
    })
}

/// Who is at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Peers {
    Nodes,
    Clients { requests_certificate: bool },
}

/// Checks the other end's chain during a handshake.
#[derive(Debug)]
struct Verifier {
    trust: Arc<Trust>,
    revocations: RevocationList,
    peers: Peers,
}

impl Verifier {
    fn verify(&self, leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>]) -> Result<(), Error> {
        let chain: Vec<_> = [leaf].into_iter().chain(rest).map(|der| (&**der).into()).collect();
        self.trust
            .verify(&chain, now())
            .and_then(
                |peer| if self.peers == Peers::Nodes { peer.require_node() } else { Ok(peer) },
            )
            .and_then(|peer| peer.require_unrevoked(&self.revocations.borrow()))
            .map(drop)
            .map_err(|error| Error::InvalidCertificate(certificate_error(error)))
    }
}

/// Chooses the error that makes rustls send the fitting alert, from which the peer learns why.
fn certificate_error(error: SecurityError) -> CertificateError {
    match error {
        SecurityError::Untrusted { .. } => CertificateError::UnknownIssuer,
        SecurityError::Expired { .. } => CertificateError::Expired,
        SecurityError::NotYetValid { .. } => CertificateError::NotValidYet,
        SecurityError::Revoked { .. } => CertificateError::Revoked,
        SecurityError::NotNode { .. } => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

/// Implements the methods that both verifier traits have: the peer holds its certificate's key.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            crypto::verify_tls12_signature(message, certificate, signature, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            crypto::verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.peers != Peers::Clients { requests_certificate: false }
    }

    fn client_auth_mandatory(&self) -> bool {
        self.peers == Peers::Nodes
    }

    /// With these, a desktop browser prompts only a user who has a certificate of this network.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, intermediates).map(|()| ClientCertVerified::assertion())
    }

    signature_methods!();
}

impl ServerCertVerifier for Verifier {
    /// Any node is accepted under any name: the link's own handshake proves which one it is.
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, intermediates).map(|()| ServerCertVerified::assertion())
    }

    signature_methods!();
}
