//! Header, write and idle timeouts of a connection.
//!
//! One timer per connection ticks a few times per limit and checks the timestamps that the stream
//! and the requests have set. Limits are therefore accurate to a quarter of their length, and a
//! request needs no timer of its own.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use nomad_config::LimitsConfig;

/// Number of buckets into which the timeout for unread responses is divided.
const UNREAD_BUCKETS: u32 = 4;
/// Size of the bucket ring: one timeout, plus a graceful shutdown after it.
const BUCKET_COUNT: usize = 8;

/// Progress timestamps of a connection, in ticks. In fields where 0 means unset, a time is stored
/// as its tick plus one.
#[derive(Debug)]
pub(crate) struct ConnectionTimer {
    tick: AtomicU32,
    requests: AtomicU32,
    /// Since when a request head, or the HTTP/2 preface, has been awaited.
    head_since: AtomicU32,
    /// Since when a write has been blocked on the peer.
    write_since: AtomicU32,
    idle_since: AtomicU32,
    /// Response chunks that the peer has not read, by the bucket in which they became ready.
    unread: [AtomicU32; BUCKET_COUNT],
    /// Cancelled to close the connection. Each has its own token, because polling a token takes its
    /// lock.
    end: CancellationToken,
    is_evicted: AtomicBool,
    period: Duration,
    head_ticks: u32,
    write_ticks: u32,
    idle_ticks: u32,
}

impl ConnectionTimer {
    /// Creates the timer of a connection that closes when `stop` is cancelled.
    pub(crate) fn new(limits: &LimitsConfig, stop: &CancellationToken) -> Self {
        let shortest = limits.header_timeout.min(limits.body_timeout).min(limits.idle_timeout);
        let period = (shortest / 4).max(Duration::from_millis(10));
        let ticks = |limit: Duration| (limit.as_millis() / period.as_millis()).max(1) as u32;
        Self {
            tick: AtomicU32::new(0),
            requests: AtomicU32::new(0),
            head_since: AtomicU32::new(1),
            write_since: AtomicU32::new(0),
            idle_since: AtomicU32::new(0),
            unread: Default::default(),
            end: stop.child_token(),
            is_evicted: AtomicBool::new(false),
            period,
            head_ticks: ticks(limits.header_timeout),
            write_ticks: ticks(limits.body_timeout),
            idle_ticks: ticks(limits.idle_timeout),
        }
    }

    /// Returns whether a request is in flight.
    pub(crate) fn is_busy(&self) -> bool {
        self.requests.load(Relaxed) != 0
    }

    /// Returns whether several requests are in flight, so that their responses can be coalesced. A
    /// link counts as one request.
    pub(crate) fn has_multiple_in_flight(&self) -> bool {
        self.requests.load(Relaxed) > 1
    }

    /// Records that a request head has started to arrive.
    pub(crate) fn on_head(&self) {
        self.mark(&self.head_since);
    }

    /// Records that the HTTP/2 preface has arrived.
    pub(crate) fn on_preface(&self) {
        self.head_since.store(0, Relaxed);
    }

    /// Records whether a write is blocked on the peer.
    pub(crate) fn on_write(&self, waits: bool) {
        if waits {
            self.mark(&self.write_since);
        } else if self.write_since.load(Relaxed) != 0 {
            self.write_since.store(0, Relaxed);
        }
    }

    /// Returns the eviction rank; `None` if the connection is already evicted.
    pub(crate) fn idleness(&self) -> Option<Idleness> {
        let is_idle = !self.is_busy();
        let stays = !self.is_evicted.load(Relaxed);
        stays.then(|| Idleness {
            is_idle,
            ticks: if is_idle { self.idle_ticks_elapsed() } else { 0 },
            awaits_head: self.head_since.load(Relaxed) != 0,
        })
    }

    /// Aborts the connection at once, because its successor is waiting for the slot.
    pub(crate) fn evict(&self) {
        self.is_evicted.store(true, Relaxed);
        self.end.cancel();
    }

    fn idle_ticks_elapsed(&self) -> u32 {
        self.tick.load(Relaxed).saturating_sub(self.idle_since.load(Relaxed))
    }

    /// Sets `since` to the current tick unless it is already set.
    fn mark(&self, since: &AtomicU32) {
        if since.load(Relaxed) == 0 {
            since.store(self.tick.load(Relaxed) + 1, Relaxed);
        }
    }

    /// Returns the counter of unread chunks for a bucket.
    fn unread_count(&self, bucket: u32) -> Option<&AtomicU32> {
        self.unread.get(bucket as usize % BUCKET_COUNT)
    }

    /// Returns the bucket of a tick.
    fn bucket(&self, tick: u32) -> u32 {
        tick / (self.write_ticks / UNREAD_BUCKETS).max(1)
    }

    /// Detects a peer that leaves a response unread although the socket is writable, by not opening
    /// its HTTP/2 window. Its other requests may finish first.
    fn check_unread_timeout(&self, now: u32) -> Option<CloseMode> {
        if self.write_since.load(Relaxed) != 0 {
            return None;
        }
        let bucket = self.bucket(now);
        let is_unread = |age: u32| {
            let count = bucket.checked_sub(age).and_then(|bucket| self.unread_count(bucket));
            count.is_some_and(|count| count.load(Relaxed) != 0)
        };
        // A chunk from the end of a bucket has waited one bucket less than the bucket's age.
        let over = UNREAD_BUCKETS + 1;
        match is_unread(BUCKET_COUNT as u32 - 1) {
            true => Some(CloseMode::Abort),
            false => (over..BUCKET_COUNT as u32).any(is_unread).then_some(CloseMode::Graceful),
        }
    }

    /// Advances one tick and returns how to close the connection if a timeout has expired.
    pub(crate) fn on_tick(&self) -> Option<CloseMode> {
        let now = self.tick.fetch_add(1, Relaxed) + 1;
        let is_over = |since: &AtomicU32, limit: u32| {
            let since = since.load(Relaxed);
            since != 0 && now.saturating_sub(since - 1) >= limit
        };
        if is_over(&self.head_since, self.head_ticks)
            || is_over(&self.write_since, self.write_ticks)
        {
            return Some(CloseMode::Abort);
        }
        if let Some(close_mode) = self.check_unread_timeout(now) {
            return Some(close_mode);
        }
        let is_idle = !self.is_busy() && self.head_since.load(Relaxed) == 0;
        match self.idle_ticks_elapsed().checked_sub(self.idle_ticks) {
            Some(over) if is_idle && over >= self.head_ticks => Some(CloseMode::Abort),
            // A dead peer never completes the graceful shutdown; it is aborted after the header
            // timeout.
            Some(_) if is_idle => Some(CloseMode::Graceful),
            _ => None,
        }
    }
}

/// Eviction rank of a connection: the greatest is evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Idleness {
    /// Whether no request is in flight.
    pub(crate) is_idle: bool,
    ticks: u32,
    /// Tie-breaker: a connection that has not sent a request yet is evicted first.
    awaits_head: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseMode {
    /// Finish the requests in flight, then close.
    Graceful,
    /// Close now.
    Abort,
}

/// Waits until a connection must be closed.
pub(crate) struct TimeoutWatcher<'a> {
    timer: &'a ConnectionTimer,
    ticks: Interval,
    ending: bool,
}

impl<'a> TimeoutWatcher<'a> {
    pub(crate) fn new(timer: &'a ConnectionTimer) -> Self {
        let mut ticks = interval(timer.period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        Self { timer, ticks, ending: false }
    }

    pub(crate) async fn next(&mut self) -> CloseMode {
        let timer = self.timer;
        loop {
            tokio::select! {
                biased;
                () = timer.end.cancelled(), if !self.ending => {
                    self.ending = true;
                    let is_evicted = timer.is_evicted.load(Relaxed);
                    return if is_evicted { CloseMode::Abort } else { CloseMode::Graceful };
                }
                _ = self.ticks.tick() => {
                    if let Some(close_mode) = timer.on_tick() {
                        return close_mode;
                    }
                }
            }
        }
    }
}

/// Counts a request as in flight on a connection until its response has been sent.
pub(crate) struct InFlightGuard(Arc<ConnectionTimer>);

impl InFlightGuard {
    pub(crate) fn new(timer: &Arc<ConnectionTimer>) -> Self {
        timer.requests.fetch_add(1, Relaxed);
        timer.head_since.store(0, Relaxed);
        Self(Arc::clone(timer))
    }

    /// Starts tracking one chunk of the response.
    pub(crate) fn unread(&self) -> UnreadGuard {
        UnreadGuard::new(&self.0)
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let timer = &self.0;
        timer.idle_since.store(timer.tick.load(Relaxed), Relaxed);
        timer.requests.fetch_sub(1, Relaxed);
    }
}

/// Counts a response chunk as unread until it is dropped.
pub(crate) struct UnreadGuard {
    timer: Arc<ConnectionTimer>,
    bucket: u32,
}

impl UnreadGuard {
    fn new(timer: &Arc<ConnectionTimer>) -> Self {
        let bucket = timer.bucket(timer.tick.load(Relaxed));
        if let Some(count) = timer.unread_count(bucket) {
            count.fetch_add(1, Relaxed);
        }
        Self { timer: Arc::clone(timer), bucket }
    }
}

impl Drop for UnreadGuard {
    fn drop(&mut self) {
        if let Some(count) = self.timer.unread_count(self.bucket) {
            count.fetch_sub(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timer() -> Arc<ConnectionTimer> {
        let limits = LimitsConfig {
            header_timeout: Duration::from_secs(4),
            body_timeout: Duration::from_secs(8),
            idle_timeout: Duration::from_secs(16),
            ..LimitsConfig::default()
        };
        Arc::new(ConnectionTimer::new(&limits, &CancellationToken::new()))
    }

    fn ticks(timer: &ConnectionTimer, count: u32) -> Vec<CloseMode> {
        (0..count).filter_map(|_| timer.on_tick()).collect()
    }

    #[test]
    fn silent_client_is_aborted_after_header_timeout() {
        let connection = timer();
        assert_eq!(ticks(&connection, 3), []);
        assert_eq!(connection.on_tick(), Some(CloseMode::Abort));
    }

    #[test]
    fn idle_timeout_closes_only_idle_connections() {
        let connection = timer();
        let busy = InFlightGuard::new(&connection);
        assert_eq!(ticks(&connection, 100), []);
        drop(busy);
        assert_eq!(ticks(&connection, 15), []);
        assert_eq!(ticks(&connection, 4), [CloseMode::Graceful; 4]);
        assert_eq!(
            connection.on_tick(),
            Some(CloseMode::Abort),
            "a dead peer never completes the graceful shutdown"
        );
    }

    #[test]
    fn incomplete_head_or_blocked_write_aborts_connection() {
        let connection = timer();
        drop(InFlightGuard::new(&connection));
        connection.on_head();
        assert_eq!(ticks(&connection, 3), []);
        assert_eq!(connection.on_tick(), Some(CloseMode::Abort));
        let connection = self::timer();
        let _busy = InFlightGuard::new(&connection);
        connection.on_write(true);
        assert_eq!(ticks(&connection, 7), []);
        assert_eq!(connection.on_tick(), Some(CloseMode::Abort));
    }

    #[test]
    fn unread_response_closes_connection_unless_writes_progress() {
        let connection = timer();
        let _busy = InFlightGuard::new(&connection);
        let unread = UnreadGuard::new(&connection);
        assert_eq!(ticks(&connection, 9), []);
        assert_eq!(ticks(&connection, 4), [CloseMode::Graceful; 4]);
        assert_eq!(connection.on_tick(), Some(CloseMode::Abort));
        drop(unread);
        assert_eq!(ticks(&connection, 100), []);
        let _unread = UnreadGuard::new(&connection);
        for _ in 0..100 {
            // The peer slowly reads earlier data.
            connection.on_write(false);
            connection.on_write(true);
            assert_eq!(connection.on_tick(), None);
        }
    }

    #[tokio::test]
    async fn eviction_aborts_and_stop_closes_gracefully() {
        let stop = CancellationToken::new();
        let limits = LimitsConfig::default();
        let [idle, busy] = [(); 2].map(|()| Arc::new(ConnectionTimer::new(&limits, &stop)));
        let _request = InFlightGuard::new(&busy);
        assert!(idle.idleness() > busy.idleness());
        idle.evict();
        assert!(idle.idleness().is_none(), "it is evicted only once");
        assert_eq!(TimeoutWatcher::new(&idle).next().await, CloseMode::Abort);
        stop.cancel();
        assert_eq!(TimeoutWatcher::new(&busy).next().await, CloseMode::Graceful);
    }
}
