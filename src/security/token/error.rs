//! The reasons for which a credential is refused.

use super::{TOKEN_BYTES_MAX, rfc3339};
use nomad_core::{access::GrantError, model::time::UnixMs};

/// Why a token or a client certificate is not valid, or a token cannot be made. `kind` is `token` or
/// `certificate`. Quoted values are shortened.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    #[error(
        "the token has {0} bytes, but at most {TOKEN_BYTES_MAX} are allowed; replace its grants \
         with a role"
    )]
    TooLarge(usize),
    #[error("the token is no JSON Web Token: {0}; `nomad token create` makes one")]
    Malformed(&'static str),
    #[error(
        "the token's algorithm is {0:?}, but must be ES256, ES384, EdDSA, Ed25519, or one of RS256 to PS512"
    )]
    Algorithm(String),
    #[error(
        "the token's issuer is {0:?}, which is not trusted; use `nomad token create`, or set \
         security.tokens.issuer"
    )]
    UnknownIssuer(String),
    #[error(
        "no trusted key has the token's key id {kid:?} and algorithm {algorithm}; it is from \
         another network, or its key has been removed"
    )]
    UnknownKey { kid: String, algorithm: String },
    #[error("the token's signature is wrong; it is from another network, or has been altered")]
    Signature,
    #[error("the key that signed the token is no longer trusted; get a new token")]
    KeyRemoved,
    #[error("the token's claim {name} is missing or invalid; it must be {expected}")]
    Claim { name: String, expected: &'static str },
    #[error("the token is for another audience; its claim aud must have {0:?}")]
    Audience(String),
    #[error("the {kind} expired at {}; get a new one", rfc3339(*.at))]
    Expired { kind: &'static str, at: UnixMs },
    #[error("the {kind} is not valid before {}; check the issuer's clock", rfc3339(*.at))]
    NotYetValid { kind: &'static str, at: UnixMs },
    #[error("the {kind} of {subject:?} has been revoked; get a new one{hint}")]
    Revoked { kind: &'static str, subject: String, hint: &'static str },
    #[error("{0}")]
    Certificate(String),
    #[error("{0}")]
    Grant(String),
    #[error("the token cannot be signed: {0}")]
    Signing(String),
    #[error("the keys in {path} cannot be used: {reason}")]
    KeyFile { path: String, reason: String },
}

impl From<GrantError> for TokenError {
    fn from(error: GrantError) -> Self {
        Self::Grant(error.to_string())
    }
}
