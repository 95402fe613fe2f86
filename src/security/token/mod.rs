//! Clients' credentials: JSON Web Tokens (RFC 7519) and client certificates.
//!
//! Invariants:
//! - The key fixes the algorithm. There is no HMAC key, and no token without a signature.
//! - A token is parsed only if it has at most [`TOKEN_BYTES_MAX`] bytes.
//! - No error contains a token.

mod claims;
mod error;
mod keys;
mod provider;
mod signature;
#[cfg(test)]
mod tests;
mod verifier;

use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;

use self::{claims::Token, keys::VerificationKey};
pub use self::{
    claims::TokenContents,
    error::TokenError,
    provider::check_provider_keys,
    verifier::{Credential, TokenVerifier},
};
use crate::{NetworkKey, token_keys_of};
use nomad_core::{
    access::{Access, Grant},
    model::time::UnixMs,
};
use nomad_ports::{Clock as _, SystemClock};

/// Maximum size of a token. One of Entra ID with its 200 groups has about 13 KiB, and fits into the default
/// `limits.headerBytes` with a browser's other headers.
pub const TOKEN_BYTES_MAX: usize = 15 << 10;

/// The issuer and the audience of the tokens that the network key signs.
const ISSUER: &str = "nomad";

/// The claims with the subject and the role names in those tokens.
const SUBJECT_CLAIM: &str = "sub";
const ROLE_CLAIM: &str = "roles";

/// The last millisecond of the year 9999.
const TIME_MAX: UnixMs = UnixMs(253_402_300_799_999);

/// The contents of a new token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenSpec {
    pub subject: String,
    pub grants: Vec<String>,
    /// Names from `security.roles`.
    pub roles: Vec<String>,
    pub lifetime: Duration,
}

/// Creates a token that the network key signs.
///
/// # Errors
/// The subject or a grant is invalid, or the token would be too large.
pub fn create(key: &NetworkKey, spec: &TokenSpec) -> Result<String, TokenError> {
    create_at(key, spec, SystemClock::default().wall())
}

/// Like [`create`], issued at `now`.
pub fn create_at(key: &NetworkKey, spec: &TokenSpec, now: UnixMs) -> Result<String, TokenError> {
    let TokenSpec { subject, grants, roles, lifetime } = spec;
    let parsed = grants.iter().map(|grant| grant.parse()).collect::<Result<Vec<Grant>, _>>()?;
    Access::new(subject, &parsed)?;
    // Whole seconds, as most libraries expect, rounded up.
    let expires_ms = (u128::from(now.0) + lifetime.as_millis()).min(TIME_MAX.0.into()) as u64;
    let claims = json!({
        "iss": ISSUER,
        "aud": ISSUER,
        "sub": subject,
        "iat": now.0 as f64 / 1000.0,
        "exp": expires_ms.div_ceil(1000),
        "grants": grants,
        ROLE_CLAIM: roles,
    });
    let (kid, der) = key.signing_key();
    let token = signature::sign(&json!({"typ": "JWT", "alg": "ES256", "kid": kid}), &claims, der)?;
    claims::check_size(&token)?;
    Ok(token)
}

/// Decodes a token without verifying it.
///
/// # Errors
/// The text is no JSON Web Token.
pub fn inspect(token: &str) -> Result<TokenContents, TokenError> {
    Ok(Token::parse(token)?.contents)
}

/// Verifies that one of the authorities in `ca_pem` has signed a token, and that it is valid now.
/// Only a node knows whether it is revoked.
///
/// # Errors
/// The token is not valid, or `ca_pem` has no certificate.
pub fn verify_with_authority(token: &str, ca_pem: &str) -> Result<TokenContents, TokenError> {
    let trusted =
        token_keys_of(ca_pem).map_err(|error| TokenError::Certificate(error.to_string()))?;
    let keys: Vec<_> =
        trusted.iter().map(|(kid, point)| VerificationKey::authority(kid, point)).collect();
    let token = Token::parse(token)?;
    token.contents.algorithm()?;
    if token.contents.issuer()? != ISSUER {
        return Err(token.contents.unknown_issuer());
    }
    token.verify(&keys)?;
    token.contents.check_audience(ISSUER)?;
    token.contents.validity()?.check("token", SystemClock::default().wall())?;
    Ok(token.contents)
}

/// Formats a time as in RFC 3339, with milliseconds.
pub fn rfc3339(at: UnixMs) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(at.0.min(TIME_MAX.0));
    humantime::format_rfc3339_millis(time).to_string()
}
