//! A DNS server for tests (RFC 1035 over UDP; no name compression in queries, no extensions). It
//! serves one name, whose IPv4 addresses can change at run time. All other names get NXDOMAIN.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use super::host::NetNamespace;

const HEADER: usize = 12;
const TYPE_A: u16 = 1;

#[derive(Default)]
struct Zone {
    name: String,
    addresses: Mutex<Vec<Ipv4Addr>>,
    query_count: AtomicU32,
    stopped: AtomicBool,
}

/// A running name server; it stops when dropped.
pub struct NameServer(Arc<Zone>);

impl NameServer {
    /// Serves `name` at address `at` in `netns`.
    pub async fn start(netns: &NetNamespace, at: SocketAddr, name: &str) -> Self {
        let zone = Arc::new(Zone { name: name.to_owned(), ..Zone::default() });
        let socket = netns.run(move || UdpSocket::bind(at)).await.unwrap().unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let serving = Arc::clone(&zone);
        std::thread::spawn(move || serve(&socket, &serving));
        Self(zone)
    }

    /// Sets the addresses that the name resolves to.
    pub fn set(&self, addresses: impl IntoIterator<Item = Ipv4Addr>) {
        *self.0.addresses.lock().unwrap() = addresses.into_iter().collect();
    }

    /// Returns the number of A queries for the name.
    pub fn query_count(&self) -> u32 {
        self.0.query_count.load(Ordering::Relaxed)
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        self.0.stopped.store(true, Ordering::Relaxed);
    }
}

fn serve(socket: &UdpSocket, zone: &Zone) {
    let mut buffer = [0; 1500];
    while !zone.stopped.load(Ordering::Relaxed) {
        let (count, from) = match socket.recv_from(&mut buffer) {
            Ok(received) => received,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            Err(_) => return,
        };
        if let Some(reply) = build_reply(&buffer[..count], zone) {
            let _ = socket.send_to(&reply, from);
        }
    }
}

/// Builds the reply to a query; `None` for a malformed packet.
fn build_reply(packet: &[u8], zone: &Zone) -> Option<Vec<u8>> {
    let (mut at, mut labels) = (HEADER, Vec::new());
    loop {
        let length = usize::from(*packet.get(at)?);
        at += 1;
        if length == 0 {
            break;
        }
        labels.push(String::from_utf8_lossy(packet.get(at..at + length)?).to_lowercase());
        at += length;
    }
    let kind = u16::from_be_bytes([*packet.get(at)?, *packet.get(at + 1)?]);
    let query = packet.get(HEADER..at + 4)?;
    let known = labels.join(".") == zone.name;
    let mut addresses = Vec::new();
    if known && kind == TYPE_A {
        zone.query_count.fetch_add(1, Ordering::Relaxed);
        addresses.clone_from(&zone.addresses.lock().unwrap());
    }
    let mut reply = packet.get(..2)?.to_vec();
    // An authoritative response with the recursion flags set; NXDOMAIN for other names.
    reply.extend([0x85, if known { 0x80 } else { 0x83 }]);
    for count in [1, u16::try_from(addresses.len()).ok()?, 0, 0] {
        reply.extend(count.to_be_bytes());
    }
    reply.extend(query);
    for address in addresses {
        // A pointer to the queried name, type A, class IN, TTL 1 s, four bytes of data.
        reply.extend([0xc0, 0x0c, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4]);
        reply.extend(address.octets());
    }
    Some(reply)
}
