//! The advertised address of a node that listens on a wildcard address and has none configured.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

/// Returns `bound`, with a wildcard IP replaced by the default route's source address, else by that
/// of the first non-loopback interface, else by loopback.
pub fn advertised_address(bound: SocketAddr) -> SocketAddr {
    if !bound.ip().is_unspecified() {
        return bound;
    }
    let fits = |ip: &IpAddr| !ip.is_loopback() && (ip.is_ipv4() || bound.is_ipv6());
    let routed = by_route(bound.is_ipv6()).filter(fits);
    let ip = routed.or_else(|| by_interface(fits)).unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    SocketAddr::new(ip, bound.port())
}

/// Returns the source address of the default route. Nothing is sent: connecting a UDP socket only
/// looks up its route. The targets are reserved for documentation (RFC 5737, RFC 3849).
fn by_route(v6: bool) -> Option<IpAddr> {
    let source_of = |own: &str, remote: &str| {
        let socket = UdpSocket::bind(own).ok()?;
        socket.connect(remote).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    let v4 = source_of("0.0.0.0:0", "192.0.2.1:9");
    v4.or_else(|| v6.then(|| source_of("[::]:0", "[2001:db8::1]:9")).flatten())
}

fn by_interface(fits: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let mut found: Vec<IpAddr> =
        interfaces.into_iter().map(|interface| interface.ip()).filter(fits).collect();
    // Prefer IPv4 to IPv6. Link-local addresses come last, since they need a scope that peers lack.
    found.sort_by_key(|ip| match ip {
        IpAddr::V4(ip) => (ip.is_link_local(), false),
        IpAddr::V6(ip) => (ip.is_unicast_link_local(), true),
    });
    found.first().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wildcard_address_is_replaced() {
        let explicit: SocketAddr = "127.0.0.1:7".parse().unwrap();
        assert_eq!(advertised_address(explicit), explicit);
        for all in ["0.0.0.0:7", "[::]:7"] {
            let advertised = advertised_address(all.parse().unwrap());
            assert!(!advertised.ip().is_unspecified(), "{advertised}");
            assert_eq!(advertised.port(), 7);
        }
    }
}
