//! The section `security` of the validated configuration: keys, certificates, tokens and roles.

use std::{fmt, path::PathBuf, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{Config, secret::KeySource, section::sections, unit};

sections! {
    /// Section `security`.
    #[derive(Eq)]
    pub struct SecurityConfig {
        /// The mode; `None` = `auto`. [`Self::mode()`] returns the effective one.
        #[serde(serialize_with = "serialize_mode", deserialize_with = "deserialize_mode")]
        pub mode: Option<SecurityMode>,
        /// The network key, with which the node issues its own certificate.
        #[serde(serialize_with = "serialize_key", deserialize_with = "unit::text::deserialize")]
        pub network_key: Option<KeySource>,
        /// The file of the trusted authorities' certificates, in addition to the network key's.
        #[serde(with = "unit::text")]
        pub authority: Option<PathBuf>,
        /// The file of the node's certificate chain, instead of a network key.
        #[serde(with = "unit::text")]
        pub certificate: Option<PathBuf>,
        /// The file of that certificate's private key.
        #[serde(with = "unit::text")]
        pub key: Option<PathBuf>,
        /// The lifetime of the certificate that the node issues to itself, 1 s to 3650 days.
        #[serde(with = "unit::duration")]
        pub certificate_lifetime: Duration = Duration::from_secs(30 * 24 * 3600),
        /// Further DNS names and IP addresses in that certificate, at most 64.
        pub hostnames: Vec<String>,
        /// TLS on the REST and storage listeners.
        pub clients: ClientTlsConfig,
        /// The tokens of an identity provider.
        pub tokens: TokensConfig,
        /// Roles as `NAME=GRANT GRANT ...`, at most 64.
        pub roles: Vec<String>,
        /// Operations per second for each principal on this node, up to 1,000,000,000; 0 = no limit.
        pub rate_limit: u64 = 1000,
    }

    /// Section `security.clients`.
    #[derive(Eq)]
    pub struct ClientTlsConfig {
        /// Whether clients must use TLS in mode `enforced`.
        pub tls: bool = true,
        /// The file of the certificate chain for clients; `None` = the node's.
        #[serde(with = "unit::text")]
        pub certificate: Option<PathBuf>,
        /// The file of that certificate's private key.
        #[serde(with = "unit::text")]
        pub key: Option<PathBuf>,
        /// Whether the handshake asks a client for an optional certificate.
        pub request_certificate: bool = true,
        /// Whether it asks a browser's first WebSocket too, which then fails unless the browser has chosen a certificate.
        pub always_request_certificate: bool = false,
    }

    /// Section `security.tokens`.
    #[derive(Eq)]
    pub struct TokensConfig {
        /// The files of the provider's public keys, PEM or JWKS, at most 64.
        pub keys: Vec<String>,
        /// The required `iss` of its tokens.
        #[serde(with = "unit::text")]
        pub issuer: Option<String>,
        /// The required `aud` of its tokens.
        #[serde(with = "unit::text")]
        pub audience: Option<String>,
        /// The claim that lists a token's roles; a dotted path selects a nested one.
        pub role_claim: String = "roles".to_owned(),
        /// The claim that names a token's principal; a dotted path selects a nested one.
        pub subject_claim: String = "sub".to_owned(),
        /// How long before the issue of a token the provider sets its `iat`, up to an hour.
        #[serde(with = "unit::duration")]
        pub backdate: Duration = Duration::ZERO,
    }
}

impl SecurityConfig {
    /// Returns the effective mode. Unless set, it is `Enforced` with a network key or a
    /// certificate, and `Open` without.
    pub fn mode(&self) -> SecurityMode {
        let derived = if self.has_identity() { SecurityMode::Enforced } else { SecurityMode::Open };
        self.mode.unwrap_or(derived)
    }

    pub(super) fn has_identity(&self) -> bool {
        self.network_key.is_some() || self.certificate.is_some()
    }
}

impl Config {
    /// Returns whether other machines can use the node without credentials.
    pub fn is_exposed(&self) -> bool {
        self.security.mode() != SecurityMode::Enforced
            && !self.node.listen.to_canonical().is_loopback()
    }
}

/// What a node requires of other nodes and of clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityMode {
    /// No TLS and no credentials.
    Open,
    /// TLS and credentials are accepted and checked, but not required.
    Permissive,
    /// Nodes need a certificate, and clients a token or a certificate.
    Enforced,
}

impl SecurityMode {
    /// Returns the name in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Permissive => "permissive",
            Self::Enforced => "enforced",
        }
    }
}

impl fmt::Display for SecurityMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

const AUTO: &str = "auto";

fn serialize_mode<S: Serializer>(mode: &Option<SecurityMode>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(mode.map_or(AUTO, SecurityMode::as_str))
}

fn deserialize_mode<'de, D: Deserializer<'de>>(from: D) -> Result<Option<SecurityMode>, D::Error> {
    let text = String::deserialize(from)?;
    let modes = [SecurityMode::Open, SecurityMode::Permissive, SecurityMode::Enforced];
    match modes.into_iter().find(|mode| mode.as_str() == text) {
        None if text != AUTO => Err(de::Error::custom("write auto, open, permissive or enforced")),
        mode => Ok(mode),
    }
}

fn serialize_key<S: Serializer>(key: &Option<KeySource>, to: S) -> Result<S::Ok, S::Error> {
    match key {
        Some(key) => key.serialize(to),
        None => to.serialize_str(""),
    }
}
