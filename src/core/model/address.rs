//! Addresses as text. One parser for the configuration, for what a client names and for what another node says of itself.

use std::fmt;

// The types alone, which touch no network.
use core::net::{IpAddr, Ipv6Addr, SocketAddr};

/// A host, and the port that goes with it if the text names one. Written as `host:port`, an IPv6 address in brackets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostPort<'a> {
    /// Where.
    pub host: Host<'a>,
    /// Above 0.
    pub port: Option<u16>,
}

/// A machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Host<'a> {
    /// By its address.
    Ip(IpAddr),
    /// By its DNS name.
    Name(&'a str),
}

impl<'a> HostPort<'a> {
    /// Reads `host` or `host:port`. An IPv6 address may stand alone without its brackets; with a port it needs them.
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

    /// Returns the same with this port, if it names none.
    #[must_use]
    pub fn or_port(self, port: u16) -> Self {
        Self { port: self.port.or(Some(port)), ..self }
    }

    /// Returns the socket's address, if all of it is known without a name server.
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
        // Digits and dots alone are an IPv4 address with a mistake in it, and no DNS name.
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

/// Tells whether a text is `host:port`, with a port above 0; an IPv6 address needs its brackets here.
pub fn is_host_and_port(text: &str) -> bool {
    HostPort::parse(text).is_some_and(|address| address.port.is_some())
}

/// Tells whether a text is a DNS name; underscores are common in clusters.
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
