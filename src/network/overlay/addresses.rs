//! Parses, resolves, builds and filters multiaddrs.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use libp2p::{Multiaddr, PeerId, multiaddr::Protocol};

use nomad_core::{
    model::{
        address::{Host, HostPort},
        node_id::NodeId,
    },
    overlay::{ADDRESSES_MAX, OverlayAddress, ResolvedAddress},
};

/// Default port of a name in `bootstrap.dns`.
pub const DEFAULT_PORT: u16 = 4001;
/// Maximum number of addresses per DNS name.
const PER_NAME_MAX: usize = 64;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A parsed bootstrap address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapAddress {
    /// A name or an address with its port.
    Host(String, u16),
    /// A multiaddr.
    Multi(Multiaddr),
}

impl BootstrapAddress {
    /// Parses an entry of `bootstrap.peers` or `bootstrap.dns`. The port defaults to
    /// [`DEFAULT_PORT`].
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.starts_with('/') {
            let parsed = text.parse().map(Self::Multi);
            return parsed.map_err(|error| format!("{text:?} is not a multiaddr: {error}"));
        }
        let parsed_address =
            HostPort::parse(text).ok_or_else(|| format!("{text:?} is not host:port"))?;
        let host = match parsed_address.host {
            Host::Ip(ip) => ip.to_string(),
            Host::Name(name) => name.to_owned(),
        };
        Ok(Self::Host(host, parsed_address.port.unwrap_or(DEFAULT_PORT)))
    }

    /// Resolves DNS names to all their addresses.
    ///
    /// # Errors
    /// If a name has no address or the lookup times out.
    pub async fn resolve(&self) -> io::Result<Vec<Multiaddr>> {
        match self {
            Self::Host(host, port) => {
                let found = lookup(host, *port).await?;
                Ok(found.into_iter().map(from_socket).collect())
            }
            Self::Multi(address) => {
                let mut parts = address.iter();
                let (name, wanted): (_, fn(&IpAddr) -> bool) = match parts.next() {
                    Some(Protocol::Dns(name)) => (name, |_| true),
                    Some(Protocol::Dns4(name)) => (name, IpAddr::is_ipv4),
                    Some(Protocol::Dns6(name)) => (name, IpAddr::is_ipv6),
                    _ => return Ok(vec![address.clone()]),
                };
                let rest: Multiaddr = parts.collect();
                let found = lookup(&name, 0).await?;
                let wanted = found.into_iter().map(|found| found.ip()).filter(wanted);
                let with_rest = |ip| Multiaddr::from(ip).into_iter().chain(&rest).collect();
                Ok(wanted.map(with_rest).collect())
            }
        }
    }
}

/// Resolves an entry of `bootstrap.peers` or `bootstrap.dns`.
pub async fn resolve(text: &str) -> Result<Vec<ResolvedAddress>, String> {
    let found =
        BootstrapAddress::parse(text)?.resolve().await.map_err(|error| error.to_string())?;
    let split = |address| {
        let (address, peer) = split_peer(address);
        let node =
            peer.map(|peer| to_node_id(&peer).ok_or_else(|| format!("{peer} is not a node id")));
        Ok((address.to_string().into(), node.transpose()?))
    };
    found.iter().map(split).collect()
}

/// The node id of a peer id; `None` unless its key is ed25519.
pub fn to_node_id(peer: &PeerId) -> Option<NodeId> {
    NodeId::from_peer_id_bytes(&peer.to_bytes())
}

pub fn to_peer_id(node: NodeId) -> Option<PeerId> {
    PeerId::from_bytes(&node.peer_id_bytes()).ok()
}

pub fn to_texts<'a>(addresses: impl IntoIterator<Item = &'a Multiaddr>) -> Vec<OverlayAddress> {
    addresses.into_iter().map(|address| address.to_string().into()).collect()
}

/// Parses addresses, and skips the invalid ones.
pub fn parse_all(addresses: &[OverlayAddress]) -> Vec<Multiaddr> {
    addresses.iter().filter_map(|address| address.parse().ok()).collect()
}

async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, port)))
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out"))??;
    let mut found: Vec<_> = found.collect();
    found.sort();
    found.dedup();
    found.truncate(PER_NAME_MAX);
    Ok(found)
}

/// Converts a socket address to a multiaddr.
pub fn from_socket(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Tcp(address.port()))
}

/// Converts a host from `node.networkHostnames` to a multiaddr. The port defaults to `bound`.
pub fn from_hostname(text: &str, bound: u16) -> Option<Multiaddr> {
    let parsed_address = HostPort::parse(text)?;
    let host = match parsed_address.host {
        Host::Ip(ip) => Protocol::from(ip),
        Host::Name(name) => Protocol::Dns(name.into()),
    };
    Some(Multiaddr::empty().with(host).with(Protocol::Tcp(parsed_address.port.unwrap_or(bound))))
}

/// Returns the IP address that a multiaddr begins with.
pub fn leading_ip(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => Some(ip.into()),
        Some(Protocol::Ip6(ip)) => Some(ip.into()),
        _ => None,
    }
}

/// Splits off a trailing peer id.
pub fn split_peer(address: &Multiaddr) -> (Multiaddr, Option<PeerId>) {
    let mut rest = address.clone();
    match rest.pop() {
        Some(Protocol::P2p(peer)) => (rest, Some(peer)),
        _ => (address.clone(), None),
    }
}

/// The port of a plain TCP address: a host, a port, nothing more.
fn tcp_port(address: &Multiaddr) -> Option<u16> {
    let mut parts = address.iter();
    let is_host = matches!(
        parts.next(),
        Some(
            Protocol::Ip4(_)
                | Protocol::Ip6(_)
                | Protocol::Dns(_)
                | Protocol::Dns4(_)
                | Protocol::Dns6(_)
        )
    );
    match (is_host, parts.next(), parts.next()) {
        (true, Some(Protocol::Tcp(port)), None) if port != 0 => Some(port),
        _ => None,
    }
}

/// Filters the addresses advertised by a peer connected from `remote`: only plain TCP, and loopback
/// only if the peer is local. The observed address comes first. Returns at most [`ADDRESSES_MAX`].
pub fn usable(remote: Option<IpAddr>, advertised: &[Multiaddr]) -> Vec<Multiaddr> {
    let is_here = remote.is_none_or(|remote| remote.is_loopback());
    let is_routable = |address: &Multiaddr| {
        leading_ip(address).is_none_or(|ip| !ip.is_unspecified() && (is_here || !ip.is_loopback()))
    };
    let plain: Vec<_> = advertised.iter().take(64).map(|address| split_peer(address).0).collect();
    let plain = plain.into_iter().filter(|address| tcp_port(address).is_some());
    let (mut seen, mut others) = (Vec::new(), Vec::new());
    for address in plain {
        let family =
            |ip: &IpAddr| leading_ip(&address).is_some_and(|own| own.is_ipv4() == ip.is_ipv4());
        if let (Some(ip), Some(port)) = (remote.filter(family), tcp_port(&address)) {
            seen.push(from_socket(SocketAddr::new(ip, port)));
        }
        if is_routable(&address) {
            others.push(address);
        }
    }
    let mut selected: Vec<Multiaddr> = Vec::new();
    for address in seen.into_iter().chain(others) {
        if selected.len() < ADDRESSES_MAX && !selected.contains(&address) {
            selected.push(address);
        }
    }
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    fn multi(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    #[test]
    fn parses_bootstrap_addresses() {
        let host = |host: &str, port| Ok(BootstrapAddress::Host(host.into(), port));
        assert_eq!(BootstrapAddress::parse("example.org"), host("example.org", DEFAULT_PORT));
        assert_eq!(BootstrapAddress::parse("example.org:80"), host("example.org", 80));
        assert_eq!(BootstrapAddress::parse("[::1]:80"), host("::1", 80));
        assert_eq!(BootstrapAddress::parse("[::1]"), host("::1", DEFAULT_PORT));
        assert_eq!(BootstrapAddress::parse("::1"), host("::1", DEFAULT_PORT));
        assert_eq!(BootstrapAddress::parse("10.0.0.1"), host("10.0.0.1", DEFAULT_PORT));
        let address = "/dns4/a/tcp/1";
        assert_eq!(BootstrapAddress::parse(address), Ok(BootstrapAddress::Multi(multi(address))));
        for bad in ["", "/what/is", "a:0", "a:b", ":80"] {
            assert!(BootstrapAddress::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn advertised_host_defaults_to_bound_port() {
        assert_eq!(from_hostname("a.org", 7), Some(multi("/dns/a.org/tcp/7")));
        assert_eq!(from_hostname("a.org:8", 7), Some(multi("/dns/a.org/tcp/8")));
        assert_eq!(from_hostname("10.0.0.1", 7), Some(multi("/ip4/10.0.0.1/tcp/7")));
        assert_eq!(from_hostname("::1", 7), Some(multi("/ip6/::1/tcp/7")));
        assert_eq!(from_hostname("[::1]:8", 7), Some(multi("/ip6/::1/tcp/8")));
    }

    #[tokio::test]
    async fn resolves_dns_names_in_multiaddrs() {
        let parsed_address = BootstrapAddress::parse("/dns4/localhost/tcp/4001").unwrap();
        assert_eq!(parsed_address.resolve().await.unwrap(), [multi("/ip4/127.0.0.1/tcp/4001")]);
        let found = BootstrapAddress::parse("localhost").unwrap().resolve().await.unwrap();
        assert!(found.contains(&multi("/ip4/127.0.0.1/tcp/4001")), "{found:?}");
        assert!(BootstrapAddress::parse("no.such.invalid:1").unwrap().resolve().await.is_err());
    }

    #[test]
    fn unroutable_addresses_are_filtered() {
        let advertised = [
            multi("/ip4/127.0.0.1/tcp/4001"),
            multi("/ip4/10.0.0.7/tcp/4001"),
            multi("/ip4/0.0.0.0/tcp/4001"),
            multi("/ip4/10.0.0.7/udp/4001"),
            multi("/dns/a.org/tcp/5"),
        ];
        let from_remote = usable(Some("192.168.0.9".parse().unwrap()), &advertised);
        let wanted = ["/ip4/192.168.0.9/tcp/4001", "/ip4/10.0.0.7/tcp/4001", "/dns/a.org/tcp/5"];
        assert_eq!(from_remote, wanted.map(multi));
        let from_here = usable(Some("127.0.0.1".parse().unwrap()), &advertised);
        assert_eq!(from_here[0], advertised[0]);
        let many: Vec<_> =
            (1..200).map(|port| multi(&format!("/ip4/10.0.0.7/tcp/{port}"))).collect();
        assert_eq!(usable(None, &many).len(), ADDRESSES_MAX);
    }
}
