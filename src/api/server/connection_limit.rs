//! Connection limit with fair eviction. Connections must not use up the file descriptors that the
//! store, the links and the log need.
//!
//! At the limit, a new connection evicts the longest-idle one in a sample. If none is idle, it
//! evicts one of a client that has far more connections than the newcomer. No client can evict one
//! that has far fewer, so a client that floods the node evicts only itself.

use std::{
    collections::BTreeMap,
    fmt,
    net::IpAddr,
    ops::Bound::{Excluded, Unbounded},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use rustix::io::Errno;
use tokio::sync::Notify;
use tracing::warn;

use super::{admission::client_address, timeouts::ConnectionTimer};
use crate::metrics::{MetricSource, Scrape};
use nomad_core::model::log_limiter::LogLimiter;
use nomad_ports::Clock;

/// Connections allowed over the limit while evicted ones are still closing.
pub const CLOSING_MAX: usize = 16;
/// Connections sampled per eviction.
const EVICTION_SCAN_MAX: usize = 64;
/// Differences in connection counts up to this margin are ignored.
const FAIRNESS_MARGIN: usize = 8;

/// The connection slots shared by a set of listeners.
pub struct ConnectionSlots {
    max: usize,
    taken: Mutex<SlotTable>,
    /// Notified when a slot is released.
    released: Notify,
    /// Connections evicted or refused at the limit.
    shed_count: AtomicU64,
    log: Mutex<LogLimiter>,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct SlotTable {
    /// Open connections in arrival order.
    open: BTreeMap<u64, (Arc<ConnectionTimer>, IpAddr)>,
    /// Open connections per client.
    counts: BTreeMap<IpAddr, usize>, // invariant: the sum is the number of open, and none is 0
    next: u64,
    /// The connection that the last eviction scan ended at.
    scan_cursor: u64,
}

/// A connection's slot. Released on drop.
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    id: u64,
}

impl std::fmt::Debug for ConnectionSlots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ConnectionSlots({} of {})", self.taken(), self.max)
    }
}

impl ConnectionSlots {
    pub fn new(max: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (taken, log) = (Mutex::default(), Mutex::default());
        let (released, shed_count) = (Notify::new(), AtomicU64::new(0));
        Arc::new(Self { max, taken, released, shed_count, log, clock })
    }

    pub fn max(&self) -> usize {
        self.max
    }

    pub fn taken(&self) -> usize {
        lock(&self.taken).open.len()
    }

    /// Waits while too many evicted connections are still open. They close as soon as they are
    /// polled.
    pub(crate) async fn wait_for_closing(&self) {
        loop {
            let left = self.released.notified();
            if self.taken() < self.max + CLOSING_MAX {
                return;
            }
            left.await;
        }
    }

    /// Takes a slot for a connection from `address`, evicting another connection if necessary.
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

    /// Handles a failed `accept`. If file descriptors have run out, evicts a connection.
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
            "the connection limit is reached: new connections evict others or are closed; see \
             limits.connections and the process's open file limit",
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

    /// Evicts a connection for a client that has `own` connections. Returns false if none
    /// qualifies.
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

impl MetricSource for ConnectionSlots {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let gauges = [
            ("connections", "Open client connections", self.taken()),
            ("connections_max", "Limit on client connections", self.max()),
        ];
        scrape.gauges(gauges)?;
        let help = "Connections shed (evicted or refused) at the limit";
        scrape.counters([("connections_short", help, self.shed_count.load(Relaxed))])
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

    /// Takes a slot for the given client.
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
        // The second was last used after the third arrived.
        second.on_tick();
        third.on_tick();
        let [of_first, of_second] = busy;
        drop(of_second);
        held.push(take(&pool, &timer(), 1).unwrap());
        assert_eq!(timers.each_ref().map(is_open), [true, true, false]);
        held.remove(2);
        assert_eq!((pool.taken(), pool.shed_count.load(Relaxed)), (3, 1));
        // The newest has not sent a request yet.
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
        assert!(take(&pool, &self::timer(), 2).is_none(), "the counts are within the margin");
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
