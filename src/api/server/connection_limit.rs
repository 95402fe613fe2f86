//! Places for connections. A connection is an open file, and the store, the links and the log need files too: no number of
//! connections may take those.
//!
//! When all places are taken, whoever comes gets that of a connection without a request: of some that are looked at, the one
//! that is idle for longest. Where there is none, a client that has far more connections than the newcomer's loses one. Nobody
//! takes a place from a client that has far fewer. So whoever opens connections without end takes them from itself.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    ops::Bound::{Excluded, Unbounded},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use rustix::io::Errno;
use tokio::sync::Notify;
use tracing::warn;

use super::{admission::client_address, timeouts::ConnectionTimer};
use nomad_core::model::log_limiter::LogLimiter;
use nomad_ports::Clock;

/// How many connections may be there beyond the places, because those that gave way are still being closed.
pub const CLOSING_MAX: usize = 16;
/// How many connections are looked at for one that is idle.
const EVICTION_SCAN_MAX: usize = 64;
/// As many connections of a client are no matter.
const FAIRNESS_MARGIN: usize = 8;

/// The places of some listeners.
pub struct ConnectionSlots {
    max: usize,
    taken: Mutex<SlotTable>,
    /// Tells that somebody has gone.
    released: Notify,
    /// How often there was no place for somebody but by closing another connection, or none at all.
    shed_count: AtomicU64,
    log: Mutex<LogLimiter>,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct SlotTable {
    /// The connections in the order in which they came.
    open: BTreeMap<u64, (Arc<ConnectionTimer>, IpAddr)>,
    /// How many each client has.
    counts: BTreeMap<IpAddr, usize>, // invariant: the sum is the number of open, and none is 0
    next: u64,
    /// The connection that was looked at last.
    scan_cursor: u64,
}

/// A connection's place. Given back when dropped.
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    id: u64,
}

impl std::fmt::Debug for ConnectionSlots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ConnectionPlaces({} of {})", self.taken(), self.max)
    }
}

impl ConnectionSlots {
    /// Has so many places.
    pub fn new(max: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (taken, log) = (Mutex::default(), Mutex::default());
        let (released, shed_count) = (Notify::new(), AtomicU64::new(0));
        Arc::new(Self { max, taken, released, shed_count, log, clock })
    }

    /// Returns how many there are.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Returns how many are taken.
    pub fn taken(&self) -> usize {
        lock(&self.taken).open.len()
    }

    /// Waits while too many that gave their places away are still there. They go as soon as they run.
    pub(crate) async fn wait_for_closing(&self) {
        loop {
            let left = self.released.notified();
            if self.taken() < self.max + CLOSING_MAX {
                return;
            }
            left.await;
        }
    }

    /// Takes a place for a connection from an address, if need be that of another one.
    pub(crate) fn take(
        self: &Arc<Self>,
        timer: &Arc<ConnectionTimer>,
        address: IpAddr,
    ) -> Option<ConnectionSlot> {
        let client = client_address(address);
        let mut taken = lock(&self.taken);
        let count = taken.open.len();
        if count >= self.max {
            let own = taken.connection_count(client);
            let has_evicted = taken.evict_one(own);
            self.on_limit_reached();
            if !has_evicted {
                return None;
            }
        }
        let id = taken.next;
        taken.next += 1;
        taken.open.insert(id, (Arc::clone(timer), client));
        *taken.counts.entry(client).or_default() += 1;
        Some(ConnectionSlot { slots: Arc::clone(self), id })
    }

    /// Hears that a connection could not be accepted. If there are no more files, another one makes room.
    pub(crate) fn on_accept_error(&self, error: &std::io::Error) {
        if [Errno::MFILE, Errno::NFILE].contains(&Errno::from_io_error(error).unwrap_or(Errno::IO))
        {
            lock(&self.taken).evict_one(0);
        }
        self.log_warning(&format!("a connection could not be accepted: {error}"));
    }

    fn on_limit_reached(&self) {
        self.shed_count.fetch_add(1, Relaxed);
        self.log_warning(
            "no more connections can be open: whoever comes takes the place of another one, or is closed; see \
             limits.connections, and the files that the process may open",
        );
    }

    fn log_warning(&self, message: &str) {
        if let Some(count) = lock(&self.log).admit(self.clock.monotonic(), message) {
            warn!(count, max = self.max, "{message}");
        }
    }
}

impl SlotTable {
    fn connection_count(&self, client: IpAddr) -> usize {
        self.counts.get(&client).copied().unwrap_or(0)
    }

    /// Has a connection end, for a client that has so many. Returns false when none was found.
    fn evict_one(&mut self, own: usize) -> bool {
        let behind = self.open.range((Excluded(self.scan_cursor), Unbounded));
        let candidates = behind.chain(self.open.range(..=self.scan_cursor)).take(EVICTION_SCAN_MAX);
        let mut victim = None;
        let mut last = self.scan_cursor;
        for (number, (timer, client)) in candidates {
            last = *number;
            let Some(idleness) = timer.idleness() else { continue };
            let count = self.connection_count(*client);
            let is_evictable = match idleness.is_idle {
                true => own <= count + FAIRNESS_MARGIN,
                false => count > 2 * own + FAIRNESS_MARGIN,
            };
            let rank = (idleness, count);
            if is_evictable && victim.is_none_or(|(victim, _)| rank > victim) {
                victim = Some((rank, timer));
            }
        }
        self.scan_cursor = last;
        if let Some((_, timer)) = victim {
            timer.evict();
        }
        victim.is_some()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut taken = lock(&self.slots.taken);
        let Some((_, client)) = taken.open.remove(&self.id) else { return };
        let left = taken.connection_count(client).saturating_sub(1);
        match left {
            0 => taken.counts.remove(&client),
            _ => taken.counts.insert(client, left),
        };
        drop(taken);
        self.slots.released.notify_waiters();
    }
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The figures of the places that clients have.
#[derive(Debug)]
pub struct ConnectionCollector(pub Arc<ConnectionSlots>);

impl Collector for ConnectionCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let gauges = [
            ("connections", "Open connections of clients", self.0.taken()),
            ("connections_max", "How many there may be", self.0.max()),
        ];
        for (name, help, value) in gauges {
            let gauge = ConstGauge::<f64>::new(value as f64);
            gauge.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        let help = "Times that a connection was closed or refused because there were too many";
        let short = ConstCounter::new(self.0.shed_count.load(Relaxed));
        let name = "connections_short";
        short.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::server::timeouts::InFlightGuard;
    use nomad_config::LimitsConfig;
    use nomad_core::model::time::UnixMs;
    use nomad_doubles::ManualClock;

    fn slots(max: usize) -> Arc<ConnectionSlots> {
        ConnectionSlots::new(max, Arc::new(ManualClock::at(UnixMs(1_000))))
    }

    fn timer() -> Arc<ConnectionTimer> {
        Arc::new(ConnectionTimer::new(&LimitsConfig::default(), &CancellationToken::new()))
    }

    /// Takes a place for the client with this number.
    fn take(
        slots: &Arc<ConnectionSlots>,
        timer: &Arc<ConnectionTimer>,
        client: u8,
    ) -> Option<ConnectionSlot> {
        slots.take(timer, Ipv4Addr::new(10, 0, 0, client).into())
    }

    fn is_open(timer: &Arc<ConnectionTimer>) -> bool {
        timer.idleness().is_some()
    }

    #[test]
    fn longest_idle_connection_is_evicted_first() {
        let pool = slots(3);
        let timers = [timer(), timer(), timer()];
        let mut held: Vec<_> =
            timers.iter().map(|connection| take(&pool, connection, 1).unwrap()).collect();
        let [first, second, third] = &timers;
        let busy = [InFlightGuard::new(first), InFlightGuard::new(second)];
        // The second was used later than the third has come.
        second.on_tick();
        third.on_tick();
        let [of_first, of_second] = busy;
        drop(of_second);
        held.push(take(&pool, &timer(), 1).unwrap());
        assert_eq!(timers.each_ref().map(is_open), [true, true, false]);
        held.remove(2);
        assert_eq!((pool.taken(), pool.shed_count.load(Relaxed)), (3, 1));
        // The newest has asked for nothing yet.
        assert!(take(&pool, &timer(), 1).is_some() && is_open(second));
        drop(of_first);
    }

    #[test]
    fn new_connection_is_refused_when_all_are_busy() {
        let pool = slots(1);
        let connection = timer();
        let slot = take(&pool, &connection, 1).unwrap();
        let busy = InFlightGuard::new(&connection);
        assert!(take(&pool, &self::timer(), 1).is_none());
        assert!(take(&pool, &self::timer(), 2).is_none(), "the other has no more than it");
        drop(busy);
        assert!(take(&pool, &self::timer(), 1).is_some());
        drop(slot);
        assert_eq!(pool.taken(), 0);
        assert!(lock(&pool.taken).counts.is_empty());
    }

    #[test]
    fn greedy_client_loses_slots_and_cannot_evict_others() {
        let pool = slots(40);
        let good = timer();
        let _of_good = take(&pool, &good, 1).unwrap();
        let greedy: Vec<_> = (0..39).map(|_| timer()).collect();
        let held: Vec<_> =
            greedy.iter().map(|connection| take(&pool, connection, 2).unwrap()).collect();
        let busy: Vec<_> = greedy.iter().map(InFlightGuard::new).collect();
        assert!(take(&pool, &timer(), 2).is_none() && is_open(&good));
        assert!(take(&pool, &timer(), 3).is_some() && !is_open(&good), "an idle one goes first");
        assert!(take(&pool, &timer(), 1).is_some());
        assert_eq!(greedy.iter().filter(|connection| !is_open(connection)).count(), 1);
        drop((held, busy));
    }
}
