//! Parsing of `host:port` addresses, shared by the configuration, client input and addresses that
//! peers report.

use std::fmt;

// Only the address types, which do no IO.
use core::net::{IpAddr, Ipv6Addr, SocketAddr};

/// A host with an optional port. Written as `host:port`, with an IPv6 address in brackets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostPort<'a> {
    pub host: Host<'a>,
    /// Never 0.
    pub port: Option<u16>,
}

/// An IP address or a DNS name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Host<'a> {
    Ip(IpAddr),
    Name(&'a str),
}

impl<'a> HostPort<'a> {
    /// Parses `host` or `host:port`. An IPv6 address needs brackets only if a port follows.
    pub fn parse(text: &'a str) -> Option<Self> {
        if let Some(host) = Host::parse(text) {
            return Some(Self { host, port: None });
        }
        let (host, port) = text.rsplit_once(':')?;
        let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
        let port = port.parse().ok().filter(|port| *port != 0 && is_number)?;
        let is_closed = host.starts_with('[') || !host.contains(':');
        Some(Self { host: Host::parse(host).filter(|_| is_closed)?, port: Some(port) })
    }

    /// Sets the port if there is none.
    #[must_use]
    pub fn or_port(self, port: u16) -> Self {
        Self { port: self.port.or(Some(port)), ..self }
    }

    /// Returns the socket address, if the port is set and no DNS lookup is needed.
    pub fn socket(&self) -> Option<SocketAddr> {
        match self.host {
            Host::Ip(ip) => Some(SocketAddr::new(ip, self.port?)),
            Host::Name(_) => None,
        }
    }
}

impl<'a> Host<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let bracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Some(address) = bracketed {
            return address.parse::<Ipv6Addr>().ok().map(|ip| Self::Ip(ip.into()));
        }
        if let Ok(ip) = text.parse() {
            return Some(Self::Ip(ip));
        }
        // Only digits and dots means a malformed IPv4 address, not a DNS name.
        let is_name = text.bytes().any(|byte| !byte.is_ascii_digit() && byte != b'.');
        (is_name && is_dns_name(text)).then_some(Self::Name(text))
    }
}

impl fmt::Display for Host<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(IpAddr::V4(ip)) => write!(f, "{ip}"),
            Self::Ip(IpAddr::V6(ip)) => write!(f, "[{ip}]"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

impl fmt::Display for HostPort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => write!(f, "{}:{port}", self.host),
            None => write!(f, "{}", self.host),
        }
    }
}

/// Returns whether `text` is `host:port` with a nonzero port. An IPv6 address needs brackets.
pub fn is_host_and_port(text: &str) -> bool {
    HostPort::parse(text).is_some_and(|address| address.port.is_some())
}

/// Returns whether `name` is a valid DNS name. Underscores are allowed, since they are common in
/// clusters.
pub fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    name.len() <= 253 && name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_host_and_port_and_rejects_malformed() {
        for text in ["a:1", "peer-1.example.org:6731", "peer_1:80", "10.0.0.7:65535", "[::1]:6731"]
        {
            assert!(is_host_and_port(text), "{text}");
            assert_eq!(HostPort::parse(text).unwrap().to_string(), text);
        }
        for text in [
            "",
            "a",
            "a:",
            ":1",
            "a:0",
            "a:65536",
            "a:+1",
            "::1:6731",
            "[x]:1",
            "[::1:1",
            "a b:1",
            "a..b:1",
            "-a:1",
            "10.0.0:1",
            "gr\u{fc}n:1",
        ] {
            assert!(!is_host_and_port(text), "{text}");
        }
    }

    #[test]
    fn default_port_is_added_and_ipv6_bracketed() {
        for (text, whole) in [
            ("::1", "[::1]:7"),
            ("[::1]", "[::1]:7"),
            ("[::1]:8", "[::1]:8"),
            ("fd00:0::5", "[fd00::5]:7"),
            ("10.0.0.1", "10.0.0.1:7"),
            ("10.0.0.1:8", "10.0.0.1:8"),
            ("a.org", "a.org:7"),
            ("a.org:8", "a.org:8"),
        ] {
            assert_eq!(HostPort::parse(text).unwrap().or_port(7).to_string(), whole);
        }
        assert_eq!(HostPort::parse("::1").unwrap().or_port(7).socket(), "[::1]:7".parse().ok());
        assert_eq!(HostPort::parse("a.org:7").unwrap().socket(), None);
    }
}
