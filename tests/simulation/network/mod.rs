//! The simulated network: one event queue, with delays from coordinates, loss and partitions.

mod connections;
mod traffic;

use std::{collections::BTreeMap, fmt, net::Ipv4Addr, sync::Arc, time::Duration};

use futures::channel::mpsc::UnboundedSender;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::{sync::Notify, time::Instant};

use self::connections::Connection;
pub(crate) use self::connections::{Endpoint, Payload, Port};
pub use self::traffic::{Category, Traffic};
use crate::{Random, swarm::Timer};

/// The first address. Host `n` has the `n`th after it. The range is reserved (RFC 1112), so no real
/// machine has one of them.
const FIRST_IP: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 1);
/// The partitions of a host that reaches every other.
pub const ALL_SIDES: u8 = u8::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub u32);

impl HostId {
    pub fn ip(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(FIRST_IP.to_bits() + self.0)
    }

    /// Returns the host of `ip:port`.
    pub(crate) fn of_address(address: &str) -> Option<Self> {
        let ip: Ipv4Addr = address.split(':').next()?.parse().ok()?;
        ip.to_bits().checked_sub(FIRST_IP.to_bits()).map(Self)
    }
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// One run of a node's process. It can use the network until it is killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessId {
    pub host: HostId,
    boot: u32,
}

/// Hosts lie at random in a square. A packet takes `base_ms` plus the distance, and up to `jitter`
/// times that in addition.
#[derive(Debug, Clone, Copy)]
pub struct Conditions {
    pub base_ms: f64,
    pub side_ms: f64,
    pub jitter: f64,
    /// The probability that a segment is lost. TCP sends it again.
    pub loss: f64,
}

impl Conditions {
    pub const LOOPBACK: Self = Self { base_ms: 1.0, side_ms: 0.0, jitter: 0.0, loss: 0.0 };
    /// A mean round trip of 100 ms, and at most 260 ms.
    pub const WIDE_AREA: Self = Self { base_ms: 5.0, side_ms: 81.0, jitter: 0.1, loss: 0.001 };
}

struct Host {
    location_ms: (f64, f64),
    /// A set of bits. Two hosts reach each other if they share one.
    sides: u8,
    is_powered: bool,
    boot: u32,
    listeners: [Option<Inbox>; 2],
}

/// What the network hands to a process.
pub(crate) enum Delivery {
    Accepted(Endpoint, HostId),
    Connected(Endpoint),
    Data(Endpoint, Payload),
    /// With the error, unless the peer has closed it.
    Closed(Endpoint, Option<&'static str>),
    Timer(Timer),
}

pub(crate) type Inbox = UnboundedSender<Delivery>;

enum Event {
    Arrival(Endpoint, Payload),
    Retransmission(Endpoint),
    /// The connection fails at this end.
    Failure(Endpoint, &'static str),
    Timer(Inbox, Timer),
}

struct State {
    started: Instant,
    conditions: Conditions,
    random: Random,
    hosts: Vec<Host>,
    connections: FxHashMap<u64, Connection>,
    last_connection: u64,
    /// Events by their time in milliseconds.
    queue: BTreeMap<u64, Vec<Event>>,
    /// Signals an event before all others.
    wake: Arc<Notify>,
    traffic: Traffic,
    announcements: u64,
    digest: u64,
}

/// A handle to the network.
#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

impl Network {
    #[expect(clippy::disallowed_methods, reason = "this is the simulation's clock")]
    pub(crate) fn start(random: Random, conditions: Conditions) -> Self {
        let network = Self(Arc::new(Mutex::new(State {
            started: Instant::now(),
            conditions,
            random,
            hosts: Vec::new(),
            connections: FxHashMap::default(),
            last_connection: 0,
            queue: BTreeMap::new(),
            wake: Arc::default(),
            traffic: Traffic::default(),
            announcements: 0,
            digest: 0,
        })));
        tokio::spawn(network.clone().run());
        network
    }

    async fn run(self) {
        let (started, wake) = (self.started(), Arc::clone(&self.0.lock().wake));
        loop {
            let next_ms = self.0.lock().run_due_events();
            match next_ms.map(|ms| started + Duration::from_millis(ms)) {
                Some(at) => _ = tokio::time::timeout_at(at, wake.notified()).await,
                None => wake.notified().await,
            }
        }
    }

    pub fn started(&self) -> Instant {
        self.0.lock().started
    }

    pub fn traffic(&self) -> Traffic {
        self.0.lock().traffic.clone()
    }

    /// Returns a hash of the time, the ends and the size of everything that was sent.
    pub fn digest(&self) -> u64 {
        self.0.lock().digest
    }

    /// Returns the number of messages that were published by gossip.
    pub fn announcements(&self) -> u64 {
        self.0.lock().announcements
    }

    pub(crate) fn count_announcement(&self) {
        self.0.lock().announcements += 1;
    }

    pub fn set_loss(&self, loss: f64) {
        self.0.lock().conditions.loss = loss;
    }

    /// Puts a host on some sides of a partition, given as a set of bits.
    pub fn set_sides(&self, host: HostId, sides: u8) {
        self.0.lock().host(host).sides = sides;
    }

    pub(crate) fn add_host(&self) -> HostId {
        let mut state = self.0.lock();
        let coordinate = || state.random.fraction() * state.conditions.side_ms;
        let location_ms = (coordinate(), coordinate());
        let listeners = [None, None];
        state.hosts.push(Host {
            location_ms,
            sides: ALL_SIDES,
            is_powered: false,
            boot: 0,
            listeners,
        });
        HostId(state.hosts.len() as u32 - 1)
    }

    pub(crate) fn start_process(&self, host: HostId) -> ProcessId {
        let mut state = self.0.lock();
        state.host(host).is_powered = true;
        ProcessId { host, boot: state.host(host).boot }
    }

    /// Ends a host's process. If the host stays powered, its kernel closes the connections.
    pub(crate) fn kill(&self, host: HostId, is_powered: bool) {
        let mut state = self.0.lock();
        let this = state.host(host);
        (this.is_powered, this.boot, this.listeners) = (is_powered, this.boot + 1, [None, None]);
        state.close_all(host);
    }

    pub(crate) fn listen(&self, process: ProcessId, port: Port, inbox: Inbox) {
        let mut state = self.0.lock();
        if state.is_running(process) {
            state.host(process.host).listeners[port as usize] = Some(inbox);
        }
    }

    pub(crate) fn set_timer(&self, after_ms: u64, inbox: &Inbox, timer: Timer) {
        let mut state = self.0.lock();
        let at_ms = state.now_ms() + after_ms;
        state.schedule(at_ms, Event::Timer(inbox.clone(), timer));
    }

    pub(crate) fn round_trip_ms(&self, a: HostId, b: HostId) -> u64 {
        2 * self.0.lock().delay_ms(a, b)
    }
}

impl State {
    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn host(&mut self, host: HostId) -> &mut Host {
        &mut self.hosts[host.0 as usize]
    }

    fn is_running(&self, process: ProcessId) -> bool {
        self.hosts[process.host.0 as usize].boot == process.boot
    }

    fn reaches(&self, a: HostId, b: HostId) -> bool {
        let (a, b) = (&self.hosts[a.0 as usize], &self.hosts[b.0 as usize]);
        a.is_powered && b.is_powered && a.sides & b.sides != 0
    }

    fn delay_ms(&self, a: HostId, b: HostId) -> u64 {
        let [a, b] = [a, b].map(|host| self.hosts[host.0 as usize].location_ms);
        let distance_ms = ((a.0 - b.0).powi(2) + (a.1 - b.1).powi(2)).sqrt();
        let jitter = 1.0 + self.conditions.jitter * self.random.fraction();
        ((self.conditions.base_ms + distance_ms) * jitter).round() as u64
    }

    fn schedule(&mut self, at_ms: u64, event: Event) {
        if self.queue.first_key_value().is_none_or(|(first_ms, _)| at_ms < *first_ms) {
            self.wake.notify_one();
        }
        self.queue.entry(at_ms).or_default().push(event);
    }

    /// Returns the time of the next event.
    fn run_due_events(&mut self) -> Option<u64> {
        let now_ms = self.now_ms();
        loop {
            let due = self.queue.first_entry()?;
            if *due.key() > now_ms {
                return Some(*due.key());
            }
            for event in due.remove() {
                match event {
                    Event::Arrival(to, payload) => self.on_arrival(to, payload),
                    Event::Retransmission(from) => self.transmit(from),
                    Event::Failure(end, reason) => self.close_end(end, Some(reason)),
                    Event::Timer(inbox, timer) => _ = inbox.unbounded_send(Delivery::Timer(timer)),
                }
            }
        }
    }
}
