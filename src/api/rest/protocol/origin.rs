//! Protection against cross-site request forgery and DNS rebinding.
//!
//! Only pages served by this node or listed in `rest.cors.origins` may write. A browser sends
//! requests for any page that its user opens, even to a node that listens only on loopback. It puts
//! the page in `Origin` and the node in `Host`, and a page can forge neither. Other clients send no
//! `Origin`.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue, Method, header, uri::Authority};

use super::{cors::is_listed, proxy::PublicUrl};
use crate::{
    error::{ApiError, ErrorCode},
    rest::parsing::json::shorten,
};
use nomad_config::{Config, RestConfig, SecurityMode};

/// Checks `Origin` and `Host`.
///
/// # Errors
/// [`ErrorCode::PermissionDenied`] for a write from a foreign origin, and for a host name that may
/// have been rebound to the loopback address.
pub fn check(method: &Method, headers: &HeaderMap, config: &Config) -> Result<(), ApiError> {
    check_host(headers, config)?;
    if !matches!(*method, Method::PUT | Method::POST | Method::PATCH | Method::DELETE) {
        return Ok(());
    }
    check_writer(headers, &config.rest)
}

/// Checks that `Host` cannot have been rebound to this node.
pub fn check_host(headers: &HeaderMap, config: &Config) -> Result<(), ApiError> {
    let security = &config.security;
    // A page that has rebound its name has no credential.
    let is_at_risk = security.mode() != SecurityMode::Enforced;
    let is_public = |host| PublicUrl::of(&config.rest).has_host(host);
    if let Some(foreign) = values(headers, &header::HOST)
        .find(|host| is_at_risk && !is_trusted(host, &security.hostnames) && !is_public(host))
    {
        let detail = format!(
            "the request was sent to the host {}, which this open node does not know as its own; send it \
             to an address or to localhost, or give your proxy's URL as rest.publicUrl, or the name in security.hostnames",
            quoted(foreign)
        );
        return refuse("Host", detail);
    }
    Ok(())
}

/// Checks that a request comes from no browser, from this node's own page, or from one of `rest.cors.origins`.
///
/// # Errors
/// [`ErrorCode::PermissionDenied`] for any other origin.
pub fn check_writer(headers: &HeaderMap, config: &RestConfig) -> Result<(), ApiError> {
    let (host, public) = (headers.get(header::HOST), PublicUrl::of(config));
    let is_own = |origin: &HeaderValue| {
        let page =
            std::str::from_utf8(origin.as_bytes()).ok().and_then(|text| text.split_once("://"));
        page.zip(host)
            .is_some_and(|((_, page), host)| page.as_bytes().eq_ignore_ascii_case(host.as_bytes()))
    };
    let may_write = |origin: &HeaderValue| {
        let is_public = !origin.is_empty() && origin == public.origin;
        // The public host has other ports and schemes, whose pages are foreign.
        let is_direct = !host.is_some_and(|host| public.has_host(host));
        is_direct && is_own(origin) || is_public || is_listed(&config.cors.origins, origin)
    };
    match values(headers, &header::ORIGIN).find(|origin| !may_write(origin)) {
        None => Ok(()),
        Some(foreign) => {
            let detail = format!(
                "the request comes from a page of the origin {}, and only pages of this node's own, \
                 {}, and those of rest.cors.origins may change it; send it from there, or from outside \
                 a browser. Behind a proxy, set rest.publicUrl",
                quoted(foreign),
                host.map_or_else(|| "which the request does not name".to_owned(), quoted)
            );
            refuse("Origin", detail)
        }
    }
}

fn refuse(field: &'static str, detail: String) -> Result<(), ApiError> {
    Err(ApiError { field: Some(field), ..ApiError::new(ErrorCode::PermissionDenied, detail) })
}

fn values<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a HeaderValue> + use<'a> {
    headers.get_all(name).into_iter()
}

/// Returns whether the host is independent of the public DNS, or one of `names`, which may start with `*.`.
fn is_trusted(host: &HeaderValue, names: &[String]) -> bool {
    // Fast path: an address and a port.
    if host.to_str().is_ok_and(|host| host.parse::<SocketAddr>().is_ok()) {
        return true;
    }
    let Ok(authority) = Authority::try_from(host.as_bytes()) else { return false };
    let name = authority.host();
    let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    let matches = |listed: &str| match (listed.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, rest))) => rest.eq_ignore_ascii_case(domain),
        _ => name.eq_ignore_ascii_case(listed),
    };
    bare.parse::<IpAddr>().is_ok()
        || is_private_name(&name.to_ascii_lowercase())
        || names.iter().any(|listed| matches(listed.trim_end_matches('.')))
}

/// Returns whether nobody can register a name: a single label, or a name of a cluster or a local network.
fn is_private_name(name: &str) -> bool {
    let domain = name.rsplit_once('.').map(|(_, domain)| domain);
    domain.map_or(!name.is_empty(), |it| ["svc", "local", "localhost", "internal"].contains(&it))
}

fn quoted(value: &HeaderValue) -> String {
    format!("{:?}", shorten(&String::from_utf8_lossy(value.as_bytes())))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

    fn check(method: Method, headers: &[(HeaderName, &str)], listen: IpAddr) -> Result<(), String> {
        let pairs = headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap()));
        let mut config = Config::default();
        config.node.listen = listen;
        config.rest.cors.origins = vec!["https://game.example".to_owned()];
        config.security.hostnames = vec!["proxy.example".to_owned(), "*.eu.example".to_owned()];
        super::check(&method, &pairs.collect(), &config).map_err(|error| {
            assert_eq!(error.code, ErrorCode::PermissionDenied);
            error.detail
        })
    }

    #[test]
    fn writes_require_own_or_listed_origin() {
        let table = [
            ("http://127.0.0.1:8080", "127.0.0.1:8080", true),
            ("http://LocalHost:8080", "localhost:8080", true),
            ("http://[::1]:8080", "[::1]:8080", true),
            ("https://127.0.0.1", "127.0.0.1", true),
            ("http://127.0.0.1:8081", "127.0.0.1:8080", false),
            ("http://localhost:8080", "127.0.0.1:8080", false),
            ("https://evil.example", "127.0.0.1:8080", false),
            ("https://game.example", "127.0.0.1:8080", true),
            ("https://game.example.evil", "127.0.0.1:8080", false),
            ("http://game.example", "127.0.0.1:8080", false),
            ("null", "127.0.0.1:8080", false),
            ("", "127.0.0.1:8080", false),
            ("127.0.0.1:8080", "127.0.0.1:8080", false),
        ];
        for (origin, host, allowed) in table {
            for method in [Method::PUT, Method::POST, Method::DELETE] {
                let headers = [(header::HOST, host), (header::ORIGIN, origin)];
                let checked = check(method, &headers, LOOPBACK);
                assert_eq!(checked.is_ok(), allowed, "{origin} {host}");
                assert!(checked.err().is_none_or(|text| text.contains(&format!("{origin:?}"))));
            }
            // Reads are allowed: the browser hides the response from foreign pages.
            assert_eq!(check(Method::GET, &[(header::ORIGIN, origin)], LOOPBACK), Ok(()));
        }
        assert!(check(Method::PUT, &[(header::ORIGIN, "http://a")], ANY).is_err());
        assert_eq!(check(Method::PUT, &[(header::HOST, "127.0.0.1")], LOOPBACK), Ok(()));
    }

    #[test]
    fn dns_rebinding_host_is_rejected_on_every_open_node() {
        for host in [
            "127.0.0.1",
            "127.0.0.1:80",
            "localhost",
            "LOCALHOST:9",
            "[::1]",
            "[::1]:80",
            "peer-1:8080",
            "nomad.default.svc",
            "a.svc.cluster.local",
        ] {
            assert_eq!(check(Method::GET, &[(header::HOST, host)], LOOPBACK), Ok(()), "{host}");
        }
        for host in
            ["evil.example", "evil.example:80", "localhost.evil.example", "evil.", "", "a b"]
        {
            let headers = [(header::HOST, host)];
            for listen in [LOOPBACK, IpAddr::V6(Ipv6Addr::LOCALHOST), ANY] {
                let text = check(Method::GET, &headers, listen).unwrap_err();
                assert!(text.contains(&format!("{host:?}")), "{text}");
            }
        }
        assert_eq!(check(Method::GET, &[], LOOPBACK), Ok(()), "HTTP/1.0 names no host");
    }

    #[test]
    fn proxy_may_pass_on_a_listed_host_and_any_to_a_secure_node() {
        let table =
            [("Proxy.example:443", true), ("a.eu.example", true), ("a.b.eu.example", false)];
        for (host, is_allowed) in table {
            assert_eq!(check(Method::GET, &[(header::HOST, host)], LOOPBACK).is_ok(), is_allowed);
        }
        let mut config = Config::default();
        (config.node.listen, config.security.mode) = (LOOPBACK, Some(SecurityMode::Enforced));
        let headers = HeaderMap::from_iter([(header::HOST, "any.example".parse().unwrap())]);
        assert!(super::check(&Method::GET, &headers, &config).is_ok());
    }
}
