//! The parts of a token, and the checks of its claims.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Map, Value};

use super::{TIME_MAX, TOKEN_BYTES_MAX, TokenError, keys::VerificationKey, signature::Algorithm};
use nomad_core::model::{time::UnixMs, truncate::truncate};

/// How far an issuer's clock may be ahead.
const CLOCK_LEEWAY_MS: u64 = 60_000;

/// The length to which a value from a token is cut in an error.
const SHOWN_CHARS_MAX: usize = 80;

/// The header and the claims of a token.
#[derive(Debug, Clone, PartialEq)]
pub struct TokenContents {
    pub header: Map<String, Value>,
    pub claims: Map<String, Value>,
}

/// A parsed token. It has no `Debug`, which would show the signature.
pub(super) struct Token<'a> {
    pub contents: TokenContents,
    /// The encoded header and claims.
    message: &'a str,
    signature: &'a str,
}

/// The times of a credential.
#[derive(Debug, Clone, Copy)]
pub(super) struct Validity {
    pub issued_at: UnixMs,
    pub not_before: UnixMs,
    pub expires_at: UnixMs,
}

impl Validity {
    pub fn check(&self, kind: &'static str, now: UnixMs) -> Result<(), TokenError> {
        // A credential that is issued in the future would escape a revocation.
        let start = self.issued_at.max(self.not_before);
        if now >= self.expires_at {
            Err(TokenError::Expired { kind, at: self.expires_at })
        } else if now.0.saturating_add(CLOCK_LEEWAY_MS) < start.0 {
            Err(TokenError::NotYetValid { kind, at: start })
        } else {
            Ok(())
        }
    }
}

pub(super) fn check_size(token: &str) -> Result<(), TokenError> {
    if token.len() > TOKEN_BYTES_MAX { Err(TokenError::TooLarge(token.len())) } else { Ok(()) }
}

fn shown(text: &str) -> String {
    truncate(text, SHOWN_CHARS_MAX).to_string()
}

fn claim_error(name: &str, expected: &'static str) -> TokenError {
    TokenError::Claim { name: name.to_owned(), expected }
}

impl<'a> Token<'a> {
    pub fn parse(token: &'a str) -> Result<Self, TokenError> {
        check_size(token)?;
        let parts = token.rsplit_once('.').and_then(|(message, signature)| {
            let (header, claims) = message.split_once('.')?;
            (!claims.contains('.')).then_some((message, header, claims, signature))
        });
        let (message, header, claims, signature) =
            parts.ok_or(TokenError::Malformed("it must have three parts, separated by dots"))?;
        let object = |part: &str, reason| {
            let json = URL_SAFE_NO_PAD.decode(part).ok();
            let object = json.and_then(|json| serde_json::from_slice(&json).ok());
            object.ok_or(TokenError::Malformed(reason))
        };
        let contents = TokenContents {
            header: object(header, "its header is not a JSON object in base64url")?,
            claims: object(claims, "its claims are not a JSON object in base64url")?,
        };
        Ok(Self { contents, message, signature })
    }

    /// Returns the key that has signed the token.
    pub fn verify<'k>(
        &self,
        keys: impl IntoIterator<Item = &'k VerificationKey>,
    ) -> Result<&'k VerificationKey, TokenError> {
        let algorithm = self.contents.algorithm()?;
        let kid = self.contents.header.get("kid").and_then(Value::as_str);
        let mut keys = keys.into_iter().filter(|key| key.fits(kid, algorithm)).peekable();
        if keys.peek().is_none() {
            let (kid, algorithm) = (shown(kid.unwrap_or_default()), format!("{algorithm:?}"));
            return Err(TokenError::UnknownKey { kid, algorithm });
        }
        keys.find(|it| it.key.has_signed(self.message, self.signature, algorithm))
            .ok_or(TokenError::Signature)
    }
}

impl TokenContents {
    /// Returns the claim `sub`, if it is a string.
    pub fn subject(&self) -> Option<&str> {
        self.claims.get("sub")?.as_str()
    }

    /// Returns the claim `iat`, if it is a time.
    pub fn issued_at(&self) -> Option<UnixMs> {
        self.time("iat").ok()?
    }

    /// Returns the claim `exp`, if it is a time.
    pub fn expires_at(&self) -> Option<UnixMs> {
        self.time("exp").ok()?
    }

    pub(super) fn algorithm(&self) -> Result<Algorithm, TokenError> {
        // RFC 7515, section 4.1.11.
        if self.header.contains_key("crit") {
            return Err(TokenError::Malformed(
                "its header has crit, and no extension is supported",
            ));
        }
        let name = self.header.get("alg").and_then(Value::as_str).unwrap_or_default();
        name.parse().map_err(|_| TokenError::Algorithm(shown(name)))
    }

    pub(super) fn issuer(&self) -> Result<&str, TokenError> {
        let issuer = self.claims.get("iss").and_then(Value::as_str);
        issuer.ok_or_else(|| claim_error("iss", "a string"))
    }

    pub(super) fn unknown_issuer(&self) -> TokenError {
        TokenError::UnknownIssuer(shown(self.issuer().unwrap_or_default()))
    }

    pub(super) fn text(&self, name: &str) -> Result<&str, TokenError> {
        self.claim(name).and_then(Value::as_str).ok_or_else(|| claim_error(name, "a string"))
    }

    pub(super) fn check_audience(&self, audience: &str) -> Result<(), TokenError> {
        // Cognito's access tokens have no `aud`.
        match self.claims.get("aud").or_else(|| self.claims.get("client_id")) {
            Some(Value::String(only)) if only == audience => Ok(()),
            Some(Value::Array(all)) if all.iter().any(|one| one == audience) => Ok(()),
            _ => Err(TokenError::Audience(audience.to_owned())),
        }
    }

    pub(super) fn validity(&self) -> Result<Validity, TokenError> {
        Ok(Validity {
            issued_at: self.time("iat")?.unwrap_or(UnixMs(0)),
            not_before: self.time("nbf")?.unwrap_or(UnixMs(0)),
            expires_at: self.time("exp")?.ok_or_else(|| Self::time_error("exp"))?,
        })
    }

    fn time(&self, name: &str) -> Result<Option<UnixMs>, TokenError> {
        let Some(value) = self.claims.get(name) else { return Ok(None) };
        let secs = value.as_f64().filter(|secs| *secs >= 0.0);
        let secs = secs.ok_or_else(|| Self::time_error(name))?;
        Ok(Some(UnixMs((secs * 1000.0).round() as u64).min(TIME_MAX)))
    }

    fn time_error(name: &str) -> TokenError {
        claim_error(name, "a number of seconds since 1970")
    }

    /// Returns the claim of this name, or else at this path with dots.
    fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name).or_else(|| {
            let (first, rest) = name.split_once('.')?;
            rest.split('.').try_fold(self.claims.get(first)?, |value, key| value.get(key))
        })
    }

    /// Returns the items of a claim that is a list of strings, or one string with spaces.
    pub(super) fn words(&self, name: &str) -> Result<Vec<&str>, TokenError> {
        let words = match self.claim(name) {
            None | Some(Value::Null) => Some(Vec::new()),
            Some(Value::String(text)) => Some(text.split_whitespace().collect()),
            Some(Value::Array(items)) => items.iter().map(Value::as_str).collect(),
            Some(_) => None,
        };
        words.ok_or_else(|| claim_error(name, "a list of strings, or one string with spaces"))
    }
}
