//! The listening sockets, bound once at startup to the configured ports or to random free ones.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpListener},
    ops::RangeInclusive,
    path::Path,
    sync::Arc,
};

use super::{NodeAddresses, StartError, identity::Identity};
use nomad_config::PortsConfig;
use nomad_ports::Entropy;

/// The ranges from which a random port is chosen if none is configured.
const REST_PORTS: RangeInclusive<u16> = 8080..=9999;
const GRPC_PORTS: RangeInclusive<u16> = 5001..=8999;
/// The number of random ports to try before failing.
const TRIES_MAX: usize = 200;

/// The three listening sockets.
#[derive(Debug)]
pub struct Listeners {
    pub rest: Arc<TcpListener>,
    pub peer: Arc<TcpListener>,
    pub storage: Arc<TcpListener>,
}

/// A node's addresses and the sockets that listen there.
#[derive(Debug)]
pub struct NodeSockets {
    /// `None` on a simulated network.
    pub listeners: Option<Listeners>,
    pub rest_address: SocketAddr,
    pub peer_address: SocketAddr,
    pub storage_address: SocketAddr,
}

impl NodeSockets {
    /// Binds all three. An error names the listener, the address and its configuration key.
    pub fn bind(
        ip: IpAddr,
        ports: &PortsConfig,
        entropy: &dyn Entropy,
    ) -> Result<Self, StartError> {
        let (rest, rest_address) =
            bind("REST", "node.ports.rest", ip, ports.rest, REST_PORTS, entropy)?;
        let (peer, peer_address) =
            bind("peer", "node.ports.peer", ip, ports.peer, GRPC_PORTS, entropy)?;
        let (storage, storage_address) =
            bind("storage", "node.ports.storage", ip, ports.storage, GRPC_PORTS, entropy)?;
        let listeners = Some(Listeners { rest, peer, storage });
        Ok(Self { listeners, rest_address, peer_address, storage_address })
    }

    /// Returns the configured addresses, without binding them.
    pub fn unbound(ip: IpAddr, ports: &PortsConfig) -> Self {
        let [rest_address, peer_address, storage_address] =
            [ports.rest, ports.peer, ports.storage].map(|port| SocketAddr::new(ip, port));
        Self { listeners: None, rest_address, peer_address, storage_address }
    }

    pub fn addresses(&self, identity: &Identity, overlay: String, dir: &Path) -> NodeAddresses {
        NodeAddresses {
            rest: self.rest_address,
            peer: self.peer_address,
            storage: self.storage_address,
            overlay,
            node_id: identity.node.to_string(),
            data_dir: dir.to_owned(),
        }
    }
}

fn bind(
    listener: &'static str,
    key: &'static str,
    ip: IpAddr,
    port: u16,
    range: RangeInclusive<u16>,
    entropy: &dyn Entropy,
) -> Result<(Arc<TcpListener>, SocketAddr), StartError> {
    let mut tries = if port == 0 { TRIES_MAX } else { 1 };
    loop {
        let width = u64::from(range.end() - range.start()) + 1;
        let drawn = range.start() + (entropy.next_u64() % width) as u16;
        let address = SocketAddr::new(ip, if port == 0 { drawn } else { port });
        tries -= 1;
        match TcpListener::bind(address) {
            Ok(socket) => return Ok((Arc::new(socket), address)),
            Err(error) if error.kind() == ErrorKind::AddrInUse && tries > 0 => {}
            Err(source) => return Err(StartError::Bind { listener, address, key, source }),
        }
    }
}
