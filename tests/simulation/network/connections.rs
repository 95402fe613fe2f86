//! TCP connections: ordered delivery, retransmission, resets and timeouts. There is no limit on
//! bandwidth.

use std::collections::VecDeque;

use tokio::task::AbortHandle;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Category, Delivery, Event, HostId, Inbox, Network, ProcessId, State};
use crate::swarm::Packet;
use nomad_network::link::Frames;

/// IP and TCP headers, with timestamps.
const HEADER_BYTES: i64 = 52;
const SEGMENT_BYTES: usize = 1_448;
/// An acknowledgement waits this long for data in the other direction.
const DELAYED_ACK_MS: u64 = 40;
/// The first retransmission timeout, beyond the round trip.
const RETRANSMIT_MS: u64 = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Peer,
    Overlay,
}

impl Port {
    /// Returns the time after which unacknowledged data ends a connection. A link has a user timeout
    /// on its socket, and the overlay gives up after two pings.
    fn timeout_ms(self, is_open: bool) -> u64 {
        match (self, is_open) {
            (Self::Peer, false) => 3_000,
            (Self::Peer, true) => 3_500,
            (Self::Overlay, false) => 10_000,
            (Self::Overlay, true) => 30_000,
        }
    }

    fn setup(self) -> Category {
        match self {
            Self::Peer => Category::LinkSetup,
            Self::Overlay => Category::OverlaySetup,
        }
    }
}

/// One end of a connection. Side 0 has dialed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Endpoint {
    connection: u64,
    side: usize,
}

impl Endpoint {
    fn other(self) -> Self {
        Self { side: 1 - self.side, ..self }
    }

    pub fn has_dialed(self) -> bool {
        self.side == 0
    }
}

pub(crate) enum Payload {
    Syn,
    SynAck,
    Fin,
    Frames(Box<Frames>),
    Swarm(Box<Packet>),
}

pub(super) struct Connection {
    port: Port,
    is_open: bool,
    ends: [End; 2],
}

struct End {
    host: HostId,
    /// `None` before the connection is accepted, and after this end is closed.
    inbox: Option<Inbox>,
    /// The task that sends on this end. It ends with the connection.
    writer: Option<AbortHandle>,
    /// What has not been transmitted successfully yet, since when, and in how many attempts.
    unsent: VecDeque<(Payload, Category)>,
    stalled_since_ms: u64,
    attempts: u32,
    /// When the last data from this end arrives, and when its acknowledgement, already counted under
    /// this category, is sent.
    arrival_ms: u64,
    ack: Option<(u64, Category)>,
}

impl End {
    fn new(host: HostId, inbox: Option<Inbox>) -> Self {
        let unsent = VecDeque::new();
        Self {
            host,
            inbox,
            writer: None,
            unsent,
            stalled_since_ms: 0,
            attempts: 0,
            arrival_ms: 0,
            ack: None,
        }
    }
}

impl Network {
    /// Begins to connect. [`Delivery::Connected`] or [`Delivery::Closed`] follows. `None` if there is
    /// no such host, or the process was killed.
    pub(crate) fn connect(
        &self,
        from: ProcessId,
        to: HostId,
        port: Port,
        inbox: Inbox,
    ) -> Option<Endpoint> {
        let mut state = self.0.lock();
        if !state.is_running(from) || to.0 as usize >= state.hosts.len() {
            return None;
        }
        state.last_connection += 1;
        let end = Endpoint { connection: state.last_connection, side: 0 };
        let ends = [End::new(from.host, Some(inbox)), End::new(to, None)];
        state.connections.insert(end.connection, Connection { port, is_open: false, ends });
        state.send(end, Payload::Syn, port.setup(), 8);
        Some(end)
    }

    /// Sets the inbox of an end, if it is given, and the task that writes to it.
    pub(crate) fn attach(&self, end: Endpoint, inbox: Option<Inbox>, writer: AbortHandle) {
        match self.0.lock().open_end(end) {
            Some(end) => (end.inbox, end.writer) = (inbox.or(end.inbox.take()), Some(writer)),
            None => writer.abort(),
        }
    }

    /// Sends a message of `bytes`, unless this end is closed.
    pub(crate) fn send(&self, from: Endpoint, payload: Payload, category: Category, bytes: usize) {
        let mut state = self.0.lock();
        if state.open_end(from).is_some() {
            state.send(from, payload, category, bytes);
        }
    }

    /// Closes an end. The peer still receives what was sent.
    pub(crate) fn close(&self, end: Endpoint) {
        self.0.lock().close(end);
    }
}

impl State {
    fn open_end(&mut self, end: Endpoint) -> Option<&mut End> {
        let end = &mut self.connections.get_mut(&end.connection)?.ends[end.side];
        end.inbox.is_some().then_some(end)
    }

    fn send(&mut self, from: Endpoint, payload: Payload, category: Category, bytes: usize) {
        let now_ms = self.now_ms();
        let Some(Connection { ends, .. }) = self.connections.get_mut(&from.connection) else {
            return;
        };
        let peer = &mut ends[from.other().side];
        if let Some((_, counted)) =
            peer.ack.take_if(|(at_ms, _)| peer.arrival_ms <= now_ms && now_ms < *at_ms)
        {
            self.traffic.add(counted, -HEADER_BYTES);
        }
        let segments = bytes.div_ceil(SEGMENT_BYTES).max(1) as i64;
        // Every second segment is acknowledged at once.
        self.traffic.add(category, bytes as i64 + (segments + segments / 2) * HEADER_BYTES);
        let hosts =
            u64::from(ends[from.side].host.0) << 32 | u64::from(ends[from.other().side].host.0);
        let fields = [now_ms, hosts, bytes as u64].map(u64::to_le_bytes);
        self.digest = xxh3_64_with_seed(fields.as_flattened(), self.digest);
        let end = &mut ends[from.side];
        end.unsent.push_back((payload, category));
        if end.unsent.len() == 1 {
            (end.stalled_since_ms, end.attempts) = (now_ms, 0);
            self.transmit(from);
        }
    }

    /// Transmits all that an end has not sent yet, or schedules the next attempt.
    pub(super) fn transmit(&mut self, from: Endpoint) {
        let Some(connection) = self.connections.get(&from.connection) else { return };
        let (a, b) = (connection.ends[from.side].host, connection.ends[from.other().side].host);
        let (now_ms, delay_ms) = (self.now_ms(), self.delay_ms(a, b));
        let is_lost = !self.reaches(a, b) || self.random.chance(self.conditions.loss);
        let connection = self.connections.get_mut(&from.connection).unwrap();
        let end = &mut connection.ends[from.side];
        if is_lost {
            let retry_ms = now_ms + ((RETRANSMIT_MS + 2 * delay_ms) << end.attempts);
            let limit_ms = end.stalled_since_ms + connection.port.timeout_ms(connection.is_open);
            end.attempts += 1;
            return match retry_ms < limit_ms {
                true => self.schedule(retry_ms, Event::Retransmission(from)),
                false => self.schedule(limit_ms, Event::Failure(from, "connection timed out")),
            };
        }
        end.arrival_ms = end.arrival_ms.max(now_ms + delay_ms);
        let (arrival_ms, unsent) = (end.arrival_ms, std::mem::take(&mut end.unsent));
        if let Some((_, category)) = unsent.back()
            && end.ack.is_none_or(|(at_ms, _)| at_ms <= arrival_ms)
        {
            end.ack = Some((arrival_ms + DELAYED_ACK_MS, *category));
            self.traffic.add(*category, HEADER_BYTES);
        }
        for (payload, _) in unsent {
            self.schedule(arrival_ms, Event::Arrival(from.other(), payload));
        }
    }

    pub(super) fn on_arrival(&mut self, to: Endpoint, payload: Payload) {
        let Some(connection) = self.connections.get_mut(&to.connection) else { return };
        let (from_host, port) = (connection.ends[to.other().side].host, connection.port);
        let end = &mut connection.ends[to.side];
        let host = &self.hosts[end.host.0 as usize];
        if matches!(payload, Payload::Syn) {
            end.inbox.clone_from(&host.listeners[port as usize]);
        }
        let Some(inbox) = &end.inbox else {
            let (to_host, is_open) = (end.host, connection.is_open);
            let (after_ms, reason) = match (host.is_powered, is_open) {
                (true, true) => (self.delay_ms(to_host, from_host), "connection reset"),
                (true, false) => (self.delay_ms(to_host, from_host), "connection refused"),
                (false, _) => (port.timeout_ms(is_open), "connection timed out"),
            };
            return self.schedule(self.now_ms() + after_ms, Event::Failure(to.other(), reason));
        };
        match payload {
            Payload::Syn => {
                let _ = inbox.unbounded_send(Delivery::Accepted(to, from_host));
                connection.is_open = true;
                self.send(to, Payload::SynAck, port.setup(), 8);
            }
            Payload::SynAck => _ = inbox.unbounded_send(Delivery::Connected(to)),
            Payload::Fin => self.close_end(to, None),
            data => _ = inbox.unbounded_send(Delivery::Data(to, data)),
        }
    }

    fn close(&mut self, end: Endpoint) {
        let Some(port) = self.connections.get(&end.connection).map(|it| it.port) else { return };
        let Some(this) = self.open_end(end) else { return };
        this.inbox = None;
        this.writer.take().inspect(|writer| writer.abort());
        self.send(end, Payload::Fin, port.setup(), 0);
    }

    /// Closes an end and tells its process. The peer learns of it only when it sends.
    pub(super) fn close_end(&mut self, end: Endpoint, error: Option<&'static str>) {
        let Some(connection) = self.connections.get_mut(&end.connection) else { return };
        let this = &mut connection.ends[end.side];
        this.unsent.clear();
        this.writer.take().inspect(|writer| writer.abort());
        if let Some(inbox) = this.inbox.take() {
            let _ = inbox.unbounded_send(Delivery::Closed(end, error));
        }
        if connection.ends[end.other().side].inbox.is_none() {
            self.connections.remove(&end.connection);
        }
    }

    pub(super) fn close_all(&mut self, host: HostId) {
        let ends = self.connections.iter().flat_map(|(&connection, it)| {
            let sides = (0..2).filter(|side| it.ends[*side].host == host);
            sides.map(move |side| Endpoint { connection, side })
        });
        for end in ends.collect::<Vec<_>>() {
            let inbox = self.open_end(end).and_then(|this| this.inbox.clone());
            match self.host(host).is_powered {
                true => self.close(end),
                false if inbox.is_some() => self.close_end(end, None),
                false => {}
            }
            // The killed node only has to wind down.
            inbox.inspect(|inbox| _ = inbox.unbounded_send(Delivery::Closed(end, None)));
        }
    }
}
