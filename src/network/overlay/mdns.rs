//! mDNS on a single interface, selected by address. Needed mainly for loopback, which libp2p's mDNS
//! skips.
//!
//! The packets are compatible with libp2p's mDNS (`_p2p._udp.local`, specs/discovery/mdns.md).
//! Responses are multicast, at most once a second. Queries are sent a few times at startup, then
//! after a minute without a query from any node (RFC 6762, section 7.3), so that the number of
//! responses does not grow with the number of nodes.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
    str::FromStr as _,
    time::Duration,
};

use hickory_proto::{
    op::{Message, MessageType, OpCode, Query},
    rr::{
        Name, RData, Record, RecordType,
        rdata::{PTR, TXT},
    },
};
use libp2p::{Multiaddr, PeerId};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::{
    net::UdpSocket,
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use super::{
    OverlayOptions,
    addresses::{split_peer, usable},
};
use nomad_core::overlay::ADDRESSES_MAX;

/// The mDNS multicast group.
const GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(224, 0, 0, 251), 5353);
const SERVICE: &str = "_p2p._udp.local.";
/// Lifetime of a response's records.
const TTL_S: u32 = 120;
/// Receive buffer size; packets that fill it are ignored.
const PACKET_MAX: usize = 4096;
/// Delays between the first queries; after these, one per minute.
const FIRST_QUERY_DELAYS: [Duration; 4] = [
    Duration::from_millis(200),
    Duration::from_millis(800),
    Duration::from_secs(2),
    Duration::from_secs(6),
];
const QUERY_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum interval between responses (RFC 6762, section 6).
const RESPONSE_INTERVAL: Duration = Duration::from_secs(1);

/// A discovered peer and its advertised addresses.
pub type DiscoveredPeer = (PeerId, Vec<Multiaddr>);

/// mDNS on one interface.
#[derive(Debug)]
pub struct InterfaceMdns {
    /// The interface's address.
    pub ip: Ipv4Addr,
    /// This node.
    pub me: PeerId,
    /// This node's listen addresses.
    pub listens: watch::Receiver<Vec<Multiaddr>>,
    /// Receives discovered peers. Those dropped when it is full are rediscovered later.
    pub discovered: mpsc::Sender<DiscoveredPeer>,
}

struct Sockets {
    receive: UdpSocket,
    send: UdpSocket,
}

/// The interfaces on which mDNS must run for the listener to be discoverable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MulticastPlan {
    /// libp2p's mDNS, on all interfaces except loopback; `Some(true)` selects IPv6.
    pub everywhere: Option<bool>,
    /// On the interface with this address.
    pub on: Option<Ipv4Addr>,
}

impl MulticastPlan {
    pub fn from_options(options: &OverlayOptions) -> Self {
        let nowhere = Self { everywhere: None, on: None };
        match options.listen {
            _ if !options.mdns => nowhere,
            IpAddr::V4(ip) if ip.is_unspecified() => {
                Self { everywhere: Some(false), on: Some(Ipv4Addr::LOCALHOST) }
            }
            IpAddr::V4(ip) => Self { everywhere: None, on: Some(ip) },
            IpAddr::V6(ip) if ip.is_unspecified() => Self { everywhere: Some(true), on: None },
            IpAddr::V6(_) => {
                tracing::warn!(listen = %options.listen, "mDNS over IPv6 needs node.listen to be ::, so it is disabled");
                nowhere
            }
        }
    }
}

impl InterfaceMdns {
    /// Runs until the swarm is gone, retrying after an OS error.
    pub async fn run_forever(mut self) {
        let mut is_logged = false;
        while let Err(error) = self.run().await {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(ip = %self.ip, %error, "mDNS does not work on this interface; it is tried again every half minute");
            }
            tokio::time::sleep(Duration::from_secs(30)).await;
        }
    }

    /// Sends queries and responses until an error occurs.
    ///
    /// # Errors
    /// If the OS refuses a socket, or multicast on this interface.
    pub async fn run(&mut self) -> io::Result<()> {
        let Sockets { receive, send } = sockets(self.ip)?;
        let mut first = FIRST_QUERY_DELAYS.into_iter();
        let (mut ask_at, mut response_at) = (now(), None);
        let mut responded_at = None::<Instant>;
        let mut is_started = false;
        let mut buffer = [0; PACKET_MAX];
        loop {
            let timer = response_at.map_or(ask_at, |response_at: Instant| response_at.min(ask_at));
            tokio::select! {
                received = receive.recv_from(&mut buffer) => {
                    let (length, from) = received?;
                    let Some(packet) = buffer.get(..length) else { continue };
                    // Ignore truncated packets and those from other interfaces.
                    if length == PACKET_MAX || from.ip().is_loopback() != self.ip.is_loopback() {
                        continue;
                    }
                    match read(packet, from) {
                        Packet::Query => {
                            let free = responded_at.map_or(now(), |at| at + RESPONSE_INTERVAL);
                            response_at.get_or_insert(free);
                            if is_started {
                                ask_at = now() + QUERY_INTERVAL;
                            }
                        }
                        Packet::Nodes(nodes) => {
                            for (peer, addresses) in nodes {
                                if peer != self.me {
                                    let _ = self.discovered.try_send((peer, addresses));
                                }
                            }
                        }
                        Packet::Other => {}
                    }
                }
                changed = self.listens.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    response_at = Some(now());
                }
                () = sleep_until(timer) => {
                    if ask_at <= now() {
                        send.send_to(&encode_query()?, GROUP).await?;
                        let delay = first.next();
                        is_started = delay.is_none();
                        ask_at = now() + delay.unwrap_or(QUERY_INTERVAL);
                    }
                    if response_at.is_some_and(|at| at <= now()) {
                        (response_at, responded_at) = (None, Some(now()));
                        let listens = self.listens.borrow_and_update().clone();
                        if !listens.is_empty() {
                            send.send_to(&encode_response(&self.me, &listens)?, GROUP).await?;
                        }
                    }
                }
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "tokio's timers take tokio's time")]
fn now() -> Instant {
    Instant::now()
}

fn sockets(ip: Ipv4Addr) -> io::Result<Sockets> {
    let new = |at: SocketAddrV4| -> io::Result<Socket> {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
        // All nodes of a machine, and its own mDNS service, share the port.
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SocketAddr::from(at).into())?;
        socket.set_multicast_if_v4(&ip)?;
        socket.set_multicast_loop_v4(true)?;
        socket.set_multicast_ttl_v4(255)?;
        Ok(socket)
    };
    let receive = new(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, GROUP.port()))?;
    // Other systems deliver only the groups that a socket has joined.
    #[cfg(target_os = "linux")]
    receive.set_multicast_all_v4(false)?;
    receive.join_multicast_v4(GROUP.ip(), &ip)?;
    let send = new(SocketAddrV4::new(ip, 0))?;
    Ok(Sockets {
        receive: UdpSocket::from_std(receive.into())?,
        send: UdpSocket::from_std(send.into())?,
    })
}

fn encode_query() -> io::Result<Vec<u8>> {
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(name(SERVICE)?, RecordType::PTR));
    message.to_vec().map_err(io::Error::other)
}

fn encode_response(me: &PeerId, listens: &[Multiaddr]) -> io::Result<Vec<u8>> {
    let own = name(&format!("{me}."))?;
    let mut message = Message::new(0, MessageType::Response, OpCode::Query);
    message.metadata.authoritative = true;
    let pointer = RData::PTR(PTR(own.clone()));
    message.add_answer(Record::from_rdata(name(SERVICE)?, TTL_S, pointer));
    for address in listens.iter().take(ADDRESSES_MAX) {
        let text = format!("dnsaddr={address}/p2p/{me}");
        if text.len() <= 255 {
            let text = RData::TXT(TXT::try_from(text).map_err(io::Error::other)?);
            message.add_additional(Record::from_rdata(own.clone(), TTL_S, text));
        }
    }
    message.to_vec().map_err(io::Error::other)
}

fn name(text: &str) -> io::Result<Name> {
    Name::from_str(text).map_err(io::Error::other)
}

#[derive(Debug, PartialEq)]
enum Packet {
    Query,
    Nodes(Vec<DiscoveredPeer>),
    Other,
}

/// Parses an untrusted packet.
fn read(packet: &[u8], from: SocketAddr) -> Packet {
    let (Ok(message), Ok(service)) = (Message::from_vec(packet), name(SERVICE)) else {
        return Packet::Other;
    };
    if message.metadata.message_type == MessageType::Query {
        let is_ours = message.queries.iter().any(|query| query.name() == &service);
        return if is_ours { Packet::Query } else { Packet::Other };
    }
    let mut nodes = Vec::new();
    for record in message.answers.iter().filter(|record| record.name == service).take(8) {
        let RData::PTR(PTR(own)) = &record.data else { continue };
        let texts = message.additionals.iter().filter(|record| &record.name == own);
        let texts = texts.filter_map(|record| match &record.data {
            RData::TXT(text) => Some(text.txt_data.iter()),
            _ => None,
        });
        let read = |text: &[u8]| {
            let text = std::str::from_utf8(text).ok()?.strip_prefix("dnsaddr=")?;
            let (address, peer) = split_peer(&text.parse().ok()?);
            Some((peer?, address))
        };
        let advertised: Vec<_> =
            texts.flatten().filter_map(|text| read(text)).take(ADDRESSES_MAX).collect();
        let Some(&(peer, _)) = advertised.first() else { continue };
        let of_peer = advertised.into_iter().filter(|(of, _)| *of == peer);
        let addresses: Vec<_> = of_peer.map(|(_, address)| address).collect();
        nodes.push((peer, usable(Some(from.ip()), &addresses)));
    }
    Packet::Nodes(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn here() -> SocketAddr {
        "127.0.0.1:5353".parse().unwrap()
    }

    #[test]
    fn queries_and_responses_round_trip() {
        assert_eq!(read(&encode_query().unwrap(), here()), Packet::Query);
        let (me, address) = (PeerId::random(), "/ip4/127.0.0.1/tcp/4001".parse().unwrap());
        let packet = encode_response(&me, std::slice::from_ref(&address)).unwrap();
        assert_eq!(read(&packet, here()), Packet::Nodes(vec![(me, vec![address])]));
    }

    #[test]
    fn malformed_packets_do_not_panic() {
        let packet =
            encode_response(&PeerId::random(), &["/ip4/1.2.3.4/tcp/1".parse().unwrap()]).unwrap();
        for length in 0..packet.len() {
            read(&packet[..length], here());
            for value in [0, 0xc0, 0xff] {
                let mut broken = packet.clone();
                broken[length] = value;
                read(&broken, here());
            }
        }
        assert_eq!(read(&[0xff; PACKET_MAX], here()), Packet::Other);
    }

    fn skipped(ended: io::Result<()>) {
        let error = ended.expect_err("it only ends when the system refuses");
        nomad_doubles::skip_test(&format!("this kernel refuses multicast on loopback: {error}"));
    }

    /// Two instances discover each other by real multicast on loopback, regardless of other
    /// interfaces.
    #[tokio::test]
    async fn nodes_discover_each_other_on_loopback() {
        let address: Multiaddr = "/ip4/127.0.0.1/tcp/4001".parse().unwrap();
        let (a, b) = (PeerId::random(), PeerId::random());
        let (_listens_tx, listens) = watch::channel(vec![address.clone()]);
        let (discovered, mut of_a) = mpsc::channel(64);
        let ip = Ipv4Addr::LOCALHOST;
        let mut first = InterfaceMdns { ip, me: a, listens: listens.clone(), discovered };
        let (discovered, mut of_b) = mpsc::channel(64);
        let mut second = InterfaceMdns { ip, me: b, listens, discovered };
        let until = |discovered: &mut mpsc::Receiver<DiscoveredPeer>, peer| {
            let expected = (peer, vec![address.clone()]);
            let discovered = std::mem::replace(discovered, mpsc::channel(1).1);
            async move {
                let mut discovered = discovered;
                while discovered.recv().await.unwrap() != expected {}
            }
        };
        let both = futures::future::join(until(&mut of_a, b), until(&mut of_b, a));
        tokio::select! {
            ended = first.run() => skipped(ended),
            ended = second.run() => skipped(ended),
            met = tokio::time::timeout(Duration::from_secs(20), both) => {
                met.expect("both hear each other");
            }
        }
    }
}
