//! The signatures of tokens (RFC 7515 and 7518), on ring.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED, ED25519,
        EcdsaKeyPair, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
        RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384,
        RSA_PSS_2048_8192_SHA512, RsaPublicKeyComponents, UnparsedPublicKey,
    },
};
use serde_json::Value;

use super::TokenError;

/// The accepted values of `alg`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::EnumString)]
pub(super) enum Algorithm {
    ES256,
    ES384,
    /// RFC 9864 gives it the name of its curve.
    #[strum(serialize = "EdDSA", serialize = "Ed25519")]
    EdDSA,
    RS256,
    RS384,
    RS512,
    PS256,
    PS384,
    PS512,
}

#[derive(Clone)]
pub(super) enum PublicKey {
    /// An uncompressed point of a curve.
    Point(Vec<u8>),
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
}

impl PublicKey {
    /// Checks a signature in base64url.
    pub fn has_signed(&self, message: &str, signature: &str, algorithm: Algorithm) -> bool {
        let Ok(signature) = URL_SAFE_NO_PAD.decode(signature) else { return false };
        let message = message.as_bytes();
        let curve = |scheme| {
            matches!(self, Self::Point(point)
                if UnparsedPublicKey::new(scheme, point).verify(message, &signature).is_ok())
        };
        let rsa = |scheme| matches!(self, Self::Rsa(key) if key.verify(scheme, message, &signature).is_ok());
        match algorithm {
            Algorithm::ES256 => curve(&ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(&ED25519),
            Algorithm::RS256 => rsa(&RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&RSA_PSS_2048_8192_SHA512),
        }
    }
}

/// Returns the part of a token that its signature covers.
pub(super) fn message(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}

/// Returns a token that is signed with ES256 by a key in PKCS #8.
pub(super) fn sign(header: &Value, claims: &Value, key: &[u8]) -> Result<String, TokenError> {
    let (message, random) = (message(header, claims), SystemRandom::new());
    let signature = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key, &random)
        .map_err(|error| TokenError::Signing(error.to_string()))?
        .sign(&random, message.as_bytes())
        .map_err(|error| TokenError::Signing(error.to_string()))?;
    Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
}
