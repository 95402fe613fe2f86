//! Load targets: REST and gRPC addresses and their parsing.

use std::{fmt, str::FromStr};

use clap::ValueEnum;
use http::Uri;
use serde::Serialize;

use super::plan_error::PlanError;
use nomad_core::model::address::is_host_and_port;

/// The REST API under load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BenchApi {
    /// `/nomad/v1/objects/{id}`, raw bytes.
    #[default]
    Objects,
    /// `/nomad/storage/...`, JSON with base64.
    Storage,
}

/// Whether a listener is reached with TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Https { "https" } else { "http" })
    }
}

/// A parsed REST base URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestBase {
    /// `None` if the user named no scheme: the credentials then decide.
    pub(crate) scheme: Option<Scheme>,
    /// `host:port`, to connect to and for the `Host` header.
    pub(crate) authority: String,
    /// The path before `/nomad`; may be empty, has no trailing slash.
    pub(crate) path_prefix: String,
}

impl RestBase {
    /// The base of a node at `host:port`, without a scheme.
    pub fn at(authority: &str) -> Self {
        Self { scheme: None, authority: authority.to_owned(), path_prefix: String::new() }
    }

    /// The host, without the brackets of an IPv6 address.
    pub(crate) fn host(&self) -> &str {
        let host = self.authority.rsplit_once(':').map_or(&*self.authority, |(host, _)| host);
        host.trim_matches(['[', ']'])
    }
}

impl FromStr for RestBase {
    type Err = PlanError;

    fn from_str(url: &str) -> Result<RestBase, PlanError> {
        let refuse =
            |reason: &str| PlanError::Url { url: url.to_owned(), reason: reason.to_owned() };
        let uri: Uri = url.parse().map_err(|error| refuse(&format!("{error}")))?;
        let (scheme, default_port) = match uri.scheme_str() {
            Some("http") => (Scheme::Http, 80),
            Some("https") => (Scheme::Https, 443),
            _ => return Err(refuse("it must start with http:// or https://")),
        };
        if uri.query().is_some() {
            return Err(refuse("it must have no query"));
        }
        let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(|| refuse("no host"))?;
        let authority = format!("{host}:{}", uri.port_u16().unwrap_or(default_port));
        let path_prefix = uri.path().trim_end_matches('/').to_owned();
        Ok(RestBase { scheme: Some(scheme), authority, path_prefix })
    }
}

impl fmt::Display for RestBase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.scheme.unwrap_or(Scheme::Http);
        write!(f, "{scheme}://{}{}", self.authority, self.path_prefix)
    }
}

/// `host:port` of a storage listener, optionally after `http://` or `https://`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageAddress(pub(super) RestBase);

impl FromStr for StorageAddress {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<StorageAddress, PlanError> {
        let (scheme, authority) = match text.split_once("://") {
            Some(("http", authority)) => (Some(Scheme::Http), authority),
            Some(("https", authority)) => (Some(Scheme::Https), authority),
            _ => (None, text),
        };
        match is_host_and_port(authority) {
            true => Ok(StorageAddress(RestBase { scheme, ..RestBase::at(authority) })),
            false => Err(PlanError::Address(text.to_owned())),
        }
    }
}

impl fmt::Display for StorageAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.scheme {
            Some(_) => self.0.fmt(f),
            None => f.write_str(&self.0.authority),
        }
    }
}

/// The node under load and its protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BenchTarget {
    /// A REST listener.
    Rest { base: RestBase, api: BenchApi },
    /// A gRPC storage listener (`GroupStorageService`).
    Grpc { storage: StorageAddress },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rest_base_preserves_path_and_defaults_port() {
        let cases = [
            ("http://127.0.0.1:8080", "127.0.0.1:8080", ""),
            ("http://127.0.0.1:8080/", "127.0.0.1:8080", ""),
            ("http://node.example/edge/", "node.example:80", "/edge"),
            ("https://node.example", "node.example:443", ""),
            ("http://[::1]:9000", "[::1]:9000", ""),
        ];
        for (url, authority, path_prefix) in cases {
            let base: RestBase = url.parse().unwrap();
            assert_eq!(
                (base.authority.as_str(), base.path_prefix.as_str()),
                (authority, path_prefix)
            );
        }
        for url in ["", "127.0.0.1:8080", "http://a?b=c", "ftp://a", "http://"] {
            assert!(url.parse::<RestBase>().is_err(), "{url:?} was accepted");
        }
    }

    #[test]
    fn storage_address_requires_host_and_port() {
        for text in ["127.0.0.1:6735", "node-0:1", "[::1]:6735", "http://a:1", "https://a:1"] {
            assert_eq!(text.parse::<StorageAddress>().unwrap().to_string(), text);
        }
        for text in ["", "host", ":1", "host:0", "host:65536", "ftp://host:1", "host:1/x"] {
            assert!(text.parse::<StorageAddress>().is_err(), "{text:?} was accepted");
        }
    }
}
