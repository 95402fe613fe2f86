//! The trusted authorities, and the verification of a certificate chain against them.

use std::{sync::Arc, time::Duration};

use ring::digest::{SHA256, digest};
use rustls::{
    DistinguishedName, RootCertStore,
    pki_types::{CertificateDer, UnixTime},
};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::{certificate::X509Certificate, oid_registry::OID_EC_P256};

use crate::{
    PeerCertificate, SecurityError,
    certificate::{expires_at, malformed, parse_x509},
    pem::Pem,
    tls::PROVIDER,
};
use nomad_core::{model::time::UnixMs, revocation::Revocations};

/// Maximum size of a certificate chain.
pub const CHAIN_BYTES_MAX: usize = 16 << 10;

/// Maximum certificates in a chain. It bounds the signature checks that a peer can cause.
const CHAIN_LENGTH_MAX: usize = 5;

/// A set of authorities.
#[derive(Debug)]
pub(crate) struct Trust {
    pub roots: RootCertStore,
    pub subjects: Vec<DistinguishedName>,
    /// The id and the point of each P-256 key.
    pub token_keys: Arc<Vec<(String, Vec<u8>)>>,
}

impl Trust {
    /// Trusts every certificate in `files`.
    pub fn new(files: &[&Pem]) -> Result<Self, SecurityError> {
        let (mut roots, mut token_keys) = (RootCertStore::empty(), Vec::new());
        for file in files {
            for der in file.require_certificates()? {
                let damaged = || file.error("a certificate in it is damaged");
                let certificate = parse_x509(der).ok_or_else(damaged)?;
                // Otherwise the key of a node or a client could sign certificates and tokens.
                if !certificate.is_ca() {
                    return Err(file.error("a certificate in it is not an authority's (CA:TRUE)"));
                }
                roots.add(der.clone()).map_err(|_| damaged())?;
                let point = p256_point(&certificate);
                token_keys.extend(point.map(|point| (key_id(point), point.to_vec())));
            }
        }
        Ok(Self { subjects: roots.subjects(), roots, token_keys: Arc::new(token_keys) })
    }

    /// Checks the signatures, usage and validity at `now` of a node's or a client's chain.
    pub fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixMs,
    ) -> Result<PeerCertificate, SecurityError> {
        let invalid = |reason: String| SecurityError::invalid("the certificate chain", reason);
        let size_bytes: usize = chain.iter().map(|der| der.len()).sum();
        if chain.len() > CHAIN_LENGTH_MAX || size_bytes > CHAIN_BYTES_MAX {
            return Err(invalid(format!(
                "it may have {CHAIN_LENGTH_MAX} certificates and {CHAIN_BYTES_MAX} bytes at most"
            )));
        }
        let (leaf, intermediates) = chain.split_first().ok_or_else(|| invalid("empty".into()))?;
        let end_entity = EndEntityCert::try_from(leaf).map_err(|_| malformed())?;
        let mut peer = PeerCertificate::parse(leaf)?;
        let path = end_entity
            .verify_for_usage(
                PROVIDER.signature_verification_algorithms.all,
                &self.roots.roots,
                intermediates,
                UnixTime::since_unix_epoch(Duration::from_millis(now.0)),
                KeyUsage::client_auth(),
                None,
                None,
            )
            .map_err(|error| explain(&error, peer.name.clone()))?;
        for intermediate in path.intermediate_certificates() {
            let expiry = expires_at(&parse_x509(&intermediate.der()).ok_or_else(malformed)?);
            peer.expires_at = peer.expires_at.min(expiry);
        }
        // webpki compares whole seconds.
        match now > peer.expires_at {
            true => Err(SecurityError::Expired { name: peer.name, at: peer.expires_at }),
            false => Ok(peer),
        }
    }
}

impl PeerCertificate {
    pub(crate) fn require_node(self) -> Result<Self, SecurityError> {
        if self.is_node { Ok(self) } else { Err(SecurityError::NotNode { name: self.name }) }
    }

    pub(crate) fn is_revoked(&self, revocations: &Revocations) -> bool {
        match self.is_node {
            true => revocations.is_revoked_node(&self.name, self.issued_at),
            false => revocations.is_revoked_subject(&self.name, self.issued_at),
        }
    }

    pub(crate) fn require_unrevoked(self, list: &Revocations) -> Result<Self, SecurityError> {
        if self.is_revoked(list) {
            Err(SecurityError::Revoked { name: self.name })
        } else {
            Ok(self)
        }
    }
}

fn explain(error: &webpki::Error, name: String) -> SecurityError {
    let ms = |time: &UnixTime| UnixMs(time.as_secs().saturating_mul(1000));
    let invalid =
        |reason: &str| SecurityError::invalid(format!("the certificate {name:?}"), reason);
    match error {
        webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
            SecurityError::Untrusted { name }
        }
        webpki::Error::CertExpired { not_after, .. } => {
            SecurityError::Expired { name, at: ms(not_after) }
        }
        webpki::Error::CertNotValidYet { not_before, .. } => {
            SecurityError::NotYetValid { name, at: ms(not_before) }
        }
        webpki::Error::RequiredEkuNotFoundContext(_) => {
            invalid("it lacks the extended key usage for client authentication")
        }
        webpki::Error::CaUsedAsEndEntity => invalid("it is an authority's; issue one with it"),
        other => {
            // The details can be as long as the peer likes.
            let text = other.to_string();
            invalid(text.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default())
        }
    }
}

/// Returns the id and the point of each key in `ca_pem` that can sign tokens.
pub fn token_keys_of(ca_pem: &str) -> Result<Vec<(String, Vec<u8>)>, SecurityError> {
    let trust = Trust::new(&[&Pem::parse("the authority", ca_pem.as_bytes())?])?;
    Ok(Arc::unwrap_or_clone(trust.token_keys))
}

/// Returns the first 8 bytes of the SHA-256 hash of a public key, in hexadecimal.
pub(crate) fn key_id(point: &[u8]) -> String {
    digest(&SHA256, point).as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the public key of a certificate, if it is on the curve P-256.
pub(crate) fn p256_point<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    let key = certificate.public_key();
    let curve = key.algorithm.parameters.as_ref()?.as_oid().ok()?;
    (curve == OID_EC_P256).then_some(&*key.subject_public_key.data)
}
