//! Header, write and idle timeouts of a connection.
//!
//! One timer per connection ticks a few times per limit and checks the timestamps that the stream
//! and the requests have set. Limits are therefore accurate to a quarter of their length, and a
//! request needs no timer of its own.
//!
//! A client may leave a session unread for longer than a response: see [`session_timeout`].

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use nomad_config::LimitsConfig;

/// Number of buckets into which the timeout for unread responses is divided.
const UNREAD_BUCKETS: u32 = 4;
/// Size of the bucket ring: one timeout, plus a graceful shutdown after it.
const BUCKET_COUNT: usize = 8;

/// The time that a client has to read the end of its session when the listener stops.
pub(crate) const SESSION_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns how long a client may leave a session unread. The node ends its watches after
/// `limits.watchStall`; the client then has the usual time to read the rest, with the reason.
pub(crate) fn session_timeout(limits: &LimitsConfig) -> Duration {
    limits.watch_stall + limits.body_timeout
}

/// The chunks that the peer has not read, and the time limit for them.
#[derive(Debug)]
struct UnreadChunks {
    /// By the bucket in which they became ready.
    counts: [AtomicU32; BUCKET_COUNT],
    limit_ticks: u32,
}

impl UnreadChunks {
    fn new(limit_ticks: u32) -> Self {
        Self { counts: Default::default(), limit_ticks }
    }

    /// Returns the counter of a bucket.
    fn count(&self, bucket: u32) -> Option<&AtomicU32> {
        self.counts.get(bucket as usize % BUCKET_COUNT)
    }

    /// Returns the bucket of a tick.
    fn bucket(&self, tick: u32) -> u32 {
        tick / (self.limit_ticks / UNREAD_BUCKETS).max(1)
    }

    /// Detects a peer that leaves a response unread although the socket is writable, by not opening
    /// its HTTP/2 window. Its other requests may finish first.
    fn check_timeout(&self, now: u32) -> Option<CloseMode> {
        let bucket = self.bucket(now);
        let is_unread = |age: u32| {
            let count = bucket.checked_sub(age).and_then(|bucket| self.count(bucket));
            count.is_some_and(|count| count.load(Relaxed) != 0)
        };
        // A chunk from the end of a bucket has waited one bucket less than the bucket's age.
        let over = UNREAD_BUCKETS + 1;
        match is_unread(BUCKET_COUNT as u32 - 1) {
            true => Some(CloseMode::Abort),
            false => (over..BUCKET_COUNT as u32).any(is_unread).then_some(CloseMode::Graceful),
        }
    }
}

/// Progress timestamps of a connection, in ticks. In fields where 0 means unset, a time is stored
/// as its tick plus one.
#[derive(Debug)]
pub(crate) struct ConnectionTimer {
    tick: AtomicU32,
    requests: AtomicU32,
    /// The requests that are sessions.
    sessions: AtomicU32,
    /// Stays set after the session, whose last messages may still be in the buffers.
    has_had_session: AtomicBool,
    /// Since when a request head, or the HTTP/2 preface, has been awaited.
    head_since: AtomicU32,
    /// Since when a write has been blocked on the peer.
    write_since: AtomicU32,
    idle_since: AtomicU32,
    unread_responses: UnreadChunks,
    unread_sessions: UnreadChunks,
    /// Cancelled to close the connection. Each has its own token, because polling a token takes its
    /// lock.
    end: CancellationToken,
    is_evicted: AtomicBool,
    period: Duration,
    head_ticks: u32,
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
            sessions: AtomicU32::new(0),
            has_had_session: AtomicBool::new(false),
            head_since: AtomicU32::new(1),
            write_since: AtomicU32::new(0),
            idle_since: AtomicU32::new(0),
            unread_responses: UnreadChunks::new(ticks(limits.body_timeout)),
            unread_sessions: UnreadChunks::new(ticks(session_timeout(limits))),
            end: stop.child_token(),
            is_evicted: AtomicBool::new(false),
            period,
            head_ticks: ticks(limits.header_timeout),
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

    /// Completes when the connection is to be closed, because of a stop or an eviction.
    pub(super) fn closing(&self) -> WaitForCancellationFutureOwned {
        self.end.clone().cancelled_owned()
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

    fn unread(&self, is_session: bool) -> &UnreadChunks {
        if is_session { &self.unread_sessions } else { &self.unread_responses }
    }

    /// Returns whether the connection has served a session, and has no other request in flight.
    fn awaits_only_sessions(&self) -> bool {
        self.has_had_session.load(Relaxed)
            && self.requests.load(Relaxed) == self.sessions.load(Relaxed)
    }

    /// Checks the unread chunks, unless the socket is what holds them up.
    fn check_unread_timeout(&self, now: u32) -> Option<CloseMode> {
        if self.write_since.load(Relaxed) != 0 {
            return None;
        }
        self.unread_responses.check_timeout(now).max(self.unread_sessions.check_timeout(now))
    }

    /// Advances one tick and returns how to close the connection if a timeout has expired.
    pub(crate) fn on_tick(&self) -> Option<CloseMode> {
        let now = self.tick.fetch_add(1, Relaxed) + 1;
        let is_over = |since: &AtomicU32, limit: u32| {
            let since = since.load(Relaxed);
            since != 0 && now.saturating_sub(since - 1) >= limit
        };
        let write_ticks = self.unread(self.has_had_session.load(Relaxed)).limit_ticks;
        if is_over(&self.head_since, self.head_ticks) || is_over(&self.write_since, write_ticks) {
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
                    if timer.has_had_session.load(Relaxed) {
                        self.ticks.reset_after(SESSION_CLOSE_TIMEOUT);
                    }
                    let is_evicted = timer.is_evicted.load(Relaxed);
                    return if is_evicted { CloseMode::Abort } else { CloseMode::Graceful };
                }
                _ = self.ticks.tick() => {
                    // A client that does not read its session must not delay the drain.
                    if self.ending && timer.awaits_only_sessions() {
                        return CloseMode::Abort;
                    }
                    if let Some(close_mode) = timer.on_tick() {
                        return close_mode;
                    }
                }
            }
        }
    }
}

/// Counts a request as in flight on a connection until its response has been sent.
pub(crate) struct InFlightGuard {
    timer: Arc<ConnectionTimer>,
    is_session: bool,
}

impl InFlightGuard {
    pub(crate) fn new(timer: &Arc<ConnectionTimer>) -> Self {
        timer.requests.fetch_add(1, Relaxed);
        timer.head_since.store(0, Relaxed);
        Self { timer: Arc::clone(timer), is_session: false }
    }

    /// Counts a session as in flight.
    pub(crate) fn for_session(timer: &Arc<ConnectionTimer>) -> Self {
        let mut guard = Self::new(timer);
        guard.is_session = true;
        timer.sessions.fetch_add(1, Relaxed);
        timer.has_had_session.store(true, Relaxed);
        guard
    }

    /// Starts tracking one chunk of the response.
    pub(crate) fn unread(&self) -> UnreadGuard {
        UnreadGuard::new(&self.timer, self.is_session)
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let timer = &self.timer;
        if self.is_session {
            timer.sessions.fetch_sub(1, Relaxed);
        }
        timer.idle_since.store(timer.tick.load(Relaxed), Relaxed);
        timer.requests.fetch_sub(1, Relaxed);
    }
}

/// Counts a response chunk as unread until it is dropped.
pub(crate) struct UnreadGuard {
    timer: Arc<ConnectionTimer>,
    is_session: bool,
    bucket: u32,
}

impl UnreadGuard {
    fn new(timer: &Arc<ConnectionTimer>, is_session: bool) -> Self {
        let unread = timer.unread(is_session);
        let bucket = unread.bucket(timer.tick.load(Relaxed));
        if let Some(count) = unread.count(bucket) {
            count.fetch_add(1, Relaxed);
        }
        Self { timer: Arc::clone(timer), is_session, bucket }
    }
}

impl Drop for UnreadGuard {
    fn drop(&mut self) {
        if let Some(count) = self.timer.unread(self.is_session).count(self.bucket) {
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
            watch_stall: Duration::from_secs(32),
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
        let unread = UnreadGuard::new(&connection, false);
        assert_eq!(ticks(&connection, 9), []);
        assert_eq!(ticks(&connection, 4), [CloseMode::Graceful; 4]);
        assert_eq!(connection.on_tick(), Some(CloseMode::Abort));
        drop(unread);
        assert_eq!(ticks(&connection, 100), []);
        let _unread = UnreadGuard::new(&connection, false);
        for _ in 0..100 {
            // The peer slowly reads earlier data.
            connection.on_write(false);
            connection.on_write(true);
            assert_eq!(connection.on_tick(), None);
        }
    }

    #[test]
    fn session_may_be_unread_for_stall_limit_and_body_timeout() {
        let connection = timer();
        let session = InFlightGuard::for_session(&connection);
        assert_eq!(ticks(&connection, 100), []);
        let unread = session.unread();
        assert_eq!(ticks(&connection, 49), []);
        assert_eq!(ticks(&connection, 20), [CloseMode::Graceful; 20]);
        assert_eq!(connection.on_tick(), Some(CloseMode::Abort));
        drop(unread);
        connection.on_write(true);
        assert_eq!(ticks(&connection, 39), []);
        assert_eq!(connection.on_tick(), Some(CloseMode::Abort));
    }

    #[tokio::test(start_paused = true)]
    async fn stop_aborts_session_once_other_requests_have_finished() {
        let stop = CancellationToken::new();
        let timer = Arc::new(ConnectionTimer::new(&LimitsConfig::default(), &stop));
        let (_session, request) = (InFlightGuard::for_session(&timer), InFlightGuard::new(&timer));
        let mut watcher = TimeoutWatcher::new(&timer);
        stop.cancel();
        assert_eq!(watcher.next().await, CloseMode::Graceful);
        assert!(tokio::time::timeout(Duration::from_secs(60), watcher.next()).await.is_err());
        drop(request);
        assert_eq!(watcher.next().await, CloseMode::Abort);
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
