//! Watches that should cost the other clients nothing: idle ones and stalled ones.

use std::{collections::BTreeMap, fs, net::SocketAddr, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::try_join_all;
use nomad::proto::spatial::{Box as BoxArea, WatchResponse, area::Shape, event::Kind};
use prost::Message as _;
use socket2::SockRef;
use tokio::{
    net::TcpSocket,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    FIELD,
    node_player::start_request,
    socket::Socket,
    stream::{MessageStream, Transport},
};
use crate::{
    peers::{START_TIMEOUT, now},
    positions::SIDE,
};

/// The default of `limits.connectionWatches`.
const CONNECTION_WATCHES: u32 = 1_000;
/// Side length of an idle area, and its least distance from the field.
const IDLE_SIDE: f64 = 0.1;

/// A stalled client's receive buffer, and the segment size of an Ethernet. With the loopback's
/// segments, the kernel would buffer megabytes for each before the node has to.
const RECEIVE_BYTES: u32 = 4 << 10;
const SEGMENT_BYTES: u32 = 1_460;
/// How long a send queue must be unchanged to count as full.
const QUEUE_POLL: Duration = Duration::from_millis(500);
/// Less than `limits.watchStall`, after which the node closes the connections.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Watches on distinct boxes along two sides of the field, until this is dropped.
pub struct IdleWatches {
    readers: JoinSet<Result<()>>,
}

impl IdleWatches {
    /// Spreads `count` watches over the nodes, and waits for their snapshots.
    pub async fn open(addresses: &[&str], transport: Transport, count: u32) -> Result<Self> {
        let firsts = (0..count).step_by(CONNECTION_WATCHES as usize);
        let connections = firsts.zip(addresses.iter().cycle()).map(async |(first, address)| {
            let socket = Socket::connect(address).await?;
            let mut stream = MessageStream::watch(socket, address, transport).await?;
            let numbers = first..count.min(first + CONNECTION_WATCHES);
            numbers
                .clone()
                .for_each(|number| stream.queue(&start_request(number, idle_box(number, count))));
            let mut snapshots = 0;
            while snapshots < numbers.len() {
                snapshots += read_idle(&mut stream).await?;
            }
            anyhow::Ok(stream)
        });
        let streams = timeout(START_TIMEOUT, try_join_all(connections)).await;
        let mut readers = JoinSet::new();
        for mut stream in streams.context("the snapshots of the idle watches")?? {
            readers.spawn(async move {
                loop {
                    read_idle(&mut stream).await?;
                }
            });
        }
        Ok(Self { readers })
    }

    /// Fails if a watch has ended or has seen an object.
    pub fn close(mut self) -> Result<()> {
        self.readers.try_join_next().unwrap_or(Ok(Ok(())))?
    }
}

fn idle_box(number: u32, count: u32) -> Shape {
    let along = FIELD * f64::from(number) / f64::from(count);
    let depth = SIDE - FIELD - 2.0 * IDLE_SIDE;
    let across = FIELD + IDLE_SIDE + depth * f64::from(number % 101) / 101.0;
    let (min_x, min_y) = if number.is_multiple_of(2) { (along, across) } else { (across, along) };
    Shape::Box(BoxArea { min_x, min_y, max_x: min_x + IDLE_SIDE, max_y: min_y + IDLE_SIDE })
}

/// Reads once, and returns the number of snapshots that have ended.
async fn read_idle(stream: &mut MessageStream) -> Result<usize> {
    stream.socket.flush().await?;
    stream.socket.read().await?;
    let mut snapshots = 0;
    stream.receive(|response| {
        for event in WatchResponse::decode(response)?.events {
            ensure!(event.kind() != Kind::Error && event.id.is_empty(), "an idle watch: {event:?}");
            snapshots += usize::from(event.kind() == Kind::SnapshotEnd);
        }
        Ok(())
    })?;
    Ok(snapshots)
}

/// Clients that watch the whole field and read nothing, until this is dropped.
pub struct StalledWatchers {
    _streams: Vec<MessageStream>,
    /// The node's and the client's port of each connection.
    ports: Vec<(u16, u16)>,
    /// The bytes that the kernel holds for each, once it accepts no more.
    full_queues: Vec<u64>,
}

impl StalledWatchers {
    /// Spreads `count` watchers over the nodes, and waits until the nodes cannot send to any.
    pub async fn open(addresses: &[&str], transport: Transport, count: usize) -> Result<Self> {
        let (mut streams, mut ports) = (Vec::new(), Vec::new());
        for address in addresses.iter().cycle().take(count) {
            let (socket, node) = (TcpSocket::new_v4()?, address.parse::<SocketAddr>()?);
            socket.set_recv_buffer_size(RECEIVE_BYTES)?;
            SockRef::from(&socket).set_tcp_mss(SEGMENT_BYTES)?;
            let socket = socket.connect(node).await?;
            ports.push((node.port(), socket.local_addr()?.port()));
            let mut stream = MessageStream::watch(Socket::new(socket)?, address, transport).await?;
            let field = BoxArea { min_x: 0.0, min_y: 0.0, max_x: FIELD, max_y: FIELD };
            stream.queue(&start_request(0, Shape::Box(field)));
            stream.socket.flush().await?;
            streams.push(stream);
        }
        let (begin, mut full_queues) = (now(), Vec::new());
        while begin.elapsed() < STALL_TIMEOUT {
            sleep(QUEUE_POLL).await;
            let earlier = std::mem::replace(&mut full_queues, send_queues(&ports)?);
            if earlier == full_queues && !earlier.contains(&0) {
                return Ok(Self { _streams: streams, ports, full_queues });
            }
        }
        bail!("the stalled watchers' buffers were not full within {STALL_TIMEOUT:?}")
    }

    /// Fails unless every connection has stayed open and full. A small write can still be appended
    /// to a queue's last segment.
    pub fn close(self) -> Result<()> {
        for (now, full) in send_queues(&self.ports)?.into_iter().zip(self.full_queues) {
            ensure!(now < 2 * full, "a stalled watcher's queue grew from {full} to {now} bytes");
        }
        Ok(())
    }
}

/// Returns the unacknowledged bytes of the established connections with these local and remote
/// ports; see `proc_net(5)`.
fn send_queues(ports: &[(u16, u16)]) -> Result<Vec<u64>> {
    let parse = |line: &str| {
        let columns: Vec<_> = line.split([' ', ':']).filter(|text| !text.is_empty()).collect();
        let [_, _, local, _, remote, "01", queue, ..] = *columns else { return None };
        let port = |text| u16::from_str_radix(text, 16).ok();
        Some(((port(local)?, port(remote)?), u64::from_str_radix(queue, 16).ok()?))
    };
    let table = fs::read_to_string("/proc/net/tcp")?;
    let queues: BTreeMap<_, _> = table.lines().filter_map(parse).collect();
    let queue = |ports| queues.get(ports).copied().context("the node closed a stalled watcher");
    ports.iter().map(queue).collect()
}
