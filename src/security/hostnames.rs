//! The names and addresses for which a node's certificate is valid.

use rcgen::SanType;

use crate::SecurityError;
use nomad_config::{Config, Syntax, redact};
use nomad_core::model::{
    address::{Host, HostPort},
    truncate::truncate,
};

/// Maximum addresses of interfaces in a certificate. A container host can have thousands.
const INTERFACES_MAX: usize = 32;

/// Returns the names that the configuration gives the node.
pub(crate) fn configured(config: &Config) -> Vec<String> {
    let advertised = &config.node.network_hostnames;
    let advertised = [
        &advertised.peer_server,
        &advertised.peer_storage_server,
        &advertised.overlay_hostname,
        &advertised.super_peer_server,
        &advertised.group_storage_server,
    ];
    let advertised = advertised.into_iter().flatten().filter_map(|address| {
        Some(match HostPort::parse(address)?.host {
            Host::Ip(ip) => ip.to_string(),
            Host::Name(name) => name.to_owned(),
        })
    });
    let listen = Some(config.node.listen).filter(|ip| !ip.is_unspecified());
    let listen = listen.map(|ip| ip.to_string());
    config.security.hostnames.iter().cloned().chain(advertised).chain(listen).collect()
}

/// Returns the names and addresses that this machine has now.
pub(crate) fn local() -> Vec<String> {
    let host = hostname::get().ok().and_then(|name| name.into_string().ok());
    let host = host.filter(|name| Syntax::Hostname.matches(name));
    let mut interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    interfaces.sort_by_key(|interface| interface.is_link_local());
    let addresses = interfaces.iter().take(INTERFACES_MAX).map(|found| found.ip().to_string());
    let loopback = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    loopback.into_iter().chain(host).chain(addresses).collect()
}

/// Parses a DNS name or an IP address.
pub(crate) fn alternative_name(hostname: &str) -> Result<SanType, SecurityError> {
    if let Ok(ip) = hostname.parse() {
        return Ok(SanType::IpAddress(ip));
    }
    let name = hostname.trim_end_matches('.').to_ascii_lowercase().try_into().ok();
    name.filter(|_| Syntax::Hostname.matches(hostname)).map(SanType::DnsName).ok_or_else(|| {
        let what = format!("the host name {:?}", truncate(redact(hostname), 80));
        SecurityError::invalid(what, format!("write {}", Syntax::Hostname.allowed()))
    })
}
