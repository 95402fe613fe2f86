//! A proof outside TLS that a node holds a certificate: its chain, and its signature of a message.

use rustls::{SignatureScheme, pki_types::CertificateDer, sign::CertifiedKey};
use serde::{Deserialize, Serialize};
use webpki::EndEntityCert;

use crate::{CHAIN_BYTES_MAX, SecurityError, certificate::malformed, tls::PROVIDER};

/// Maximum size of a proof: a chain, and a signature by the largest RSA key.
pub const PROOF_BYTES_MAX: usize = CHAIN_BYTES_MAX + (2 << 10);

/// Precedes the message. The same key signs TLS 1.2 handshakes, whose first 32 bytes the client
/// chooses; this also covers the next 32, so that no handshake yields a proof.
const CONTEXT: &[u8; 64] = b"nomad: proof that a node holds the key of its certificate, v1.0\0";

/// One scheme for each type of key.
const SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
];

/// The encoded form. A change needs a new [`CONTEXT`].
#[derive(Serialize, Deserialize)]
struct Proof {
    /// The TLS code of the signature scheme.
    scheme: u16,
    signature: Vec<u8>,
    chain: Vec<Vec<u8>>,
}

/// Signs `message`. `None` if the key fails to sign.
pub(crate) fn create(identity: &CertifiedKey, message: &[u8]) -> Option<Vec<u8>> {
    let signer = identity.key.choose_scheme(&SCHEMES)?;
    let signature = signer.sign(&[CONTEXT, message].concat()).ok()?;
    let chain = identity.cert.iter().map(|der| der.to_vec()).collect();
    postcard::to_vec(&Proof { scheme: signer.scheme().into(), signature, chain }).ok()
}

/// Returns the chain whose first certificate has signed `message`. The chain is not verified.
pub(crate) fn signer_chain(
    message: &[u8],
    proof: &[u8],
) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let invalid = |reason| SecurityError::invalid("the proof of membership", reason);
    if proof.len() > PROOF_BYTES_MAX {
        return Err(invalid("too large"));
    }
    let Ok((Proof { scheme, signature, chain }, [])) = postcard::take_from_bytes(proof) else {
        return Err(invalid("malformed"));
    };
    let chain: Vec<_> = chain.into_iter().map(CertificateDer::from).collect();
    let leaf = chain.first().ok_or_else(|| invalid("it holds no certificate"))?;
    let leaf = EndEntityCert::try_from(leaf).map_err(|_| malformed())?;
    let mut mapping = PROVIDER.signature_verification_algorithms.mapping.iter();
    let algorithm = mapping
        .find(|(known, _)| u16::from(*known) == scheme && SCHEMES.contains(known))
        .and_then(|(_, algorithms)| algorithms.first())
        .ok_or_else(|| invalid("its signature scheme is unknown"))?;
    leaf.verify_signature(*algorithm, &[CONTEXT, message].concat(), &signature)
        .map_err(|_| invalid("its signature is wrong, or was made for another peer"))?;
    Ok(chain)
}
