//! How a connection gets on: what its peer owes and since when, and when the connection is to end.
//!
//! One timer per connection ticks a few times per limit, and looks at what the stream and the requests have noted. So a limit is
//! kept to within a quarter of itself, and a request costs no timer.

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

/// The time for which a peer may leave an answer unread is kept in so many parts.
const UNREAD_PARTS: u32 = 4;
/// How many parts can be told apart: those of one such time, and of a farewell after it.
const PARTS_KNOWN: usize = 8;

/// What is known of a connection's pace. Times are counts of ticks; where 0 means "no", a time is one more than its tick.
#[derive(Debug)]
pub(super) struct Pace {
    tick: AtomicU32,
    requests: AtomicU32,
    /// Since when a head, or on HTTP/2 the preface, is on its way.
    head_since: AtomicU32,
    /// Since when a write waits for the peer to read.
    write_since: AtomicU32,
    idle_since: AtomicU32,
    /// Pieces of answers that the peer has not taken yet, by the part of the time in which they were ready.
    unread: [AtomicU32; PARTS_KNOWN],
    /// Cancelled when the connection is to end: of its own, because whoever looks at a token locks it.
    end: CancellationToken,
    /// Whether it was told to make room for another one.
    gives_way: AtomicBool,
    period: Duration,
    head_ticks: u32,
    write_ticks: u32,
    idle_ticks: u32,
}

impl Pace {
    /// Begins with a connection that ends once `stop` is cancelled.
    pub(super) fn new(limits: &LimitsConfig, stop: &CancellationToken) -> Self {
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
            gives_way: AtomicBool::new(false),
            period,
            head_ticks: ticks(limits.header_timeout),
            write_ticks: ticks(limits.body_timeout),
            idle_ticks: ticks(limits.idle_timeout),
        }
    }

    /// Tells whether there is a request in hand.
    pub(super) fn is_busy(&self) -> bool {
        self.requests.load(Relaxed) != 0
    }

    /// Tells whether several requests are in hand, so that their answers may leave together. A link between nodes is one.
    pub(super) fn has_several(&self) -> bool {
        self.requests.load(Relaxed) > 1
    }

    /// Notes that a head begins to come in.
    pub(super) fn on_head(&self) {
        self.mark(&self.head_since);
    }

    /// Notes that what was owed before the first request has come in.
    pub(super) fn on_preface(&self) {
        self.head_since.store(0, Relaxed);
    }

    /// Notes whether a write has to wait for the peer to read.
    pub(super) fn on_write(&self, waits: bool) {
        if waits {
            self.mark(&self.write_since);
        } else if self.write_since.load(Relaxed) != 0 {
            self.write_since.store(0, Relaxed);
        }
    }

    /// Says how dispensable the connection is. `None` = it goes already.
    pub(super) fn idleness(&self) -> Option<Idleness> {
        let is_idle = !self.is_busy();
        let stays = !self.gives_way.load(Relaxed);
        stays.then(|| Idleness {
            is_idle,
            ticks: if is_idle { self.idle_for() } else { 0 },
            owes_head: self.head_since.load(Relaxed) != 0,
        })
    }

    /// Has the connection end at once: whoever gets its place waits for that.
    pub(super) fn give_way(&self) {
        self.gives_way.store(true, Relaxed);
        self.end.cancel();
    }

    fn idle_for(&self) -> u32 {
        self.tick.load(Relaxed).saturating_sub(self.idle_since.load(Relaxed))
    }

    /// Marks `since` with the present tick, unless it is marked.
    fn mark(&self, since: &AtomicU32) {
        if since.load(Relaxed) == 0 {
            since.store(self.tick.load(Relaxed) + 1, Relaxed);
        }
    }

    /// The pieces of answers that were ready in one part of the time.
    fn unread_of(&self, part: u32) -> Option<&AtomicU32> {
        self.unread.get(part as usize % PARTS_KNOWN)
    }

    /// The part of the time that it is now.
    fn part(&self, tick: u32) -> u32 {
        tick / (self.write_ticks / UNREAD_PARTS).max(1)
    }

    /// Judges a peer that leaves an answer unread although there is room for it on the way: it does not open its HTTP/2 window.
    /// Its other requests may end first.
    fn judge_unread(&self, now: u32) -> Option<Verdict> {
        if self.write_since.load(Relaxed) != 0 {
            return None;
        }
        let part = self.part(now);
        let is_unread = |age: u32| {
            let count = part.checked_sub(age).and_then(|part| self.unread_of(part));
            count.is_some_and(|count| count.load(Relaxed) != 0)
        };
        // What was ready at the end of a part has waited for one part less than its age.
        let over = UNREAD_PARTS + 1;
        match is_unread(PARTS_KNOWN as u32 - 1) {
            true => Some(Verdict::Cut),
            false => (over..PARTS_KNOWN as u32).any(is_unread).then_some(Verdict::Finish),
        }
    }

    /// Takes one tick and judges.
    pub(super) fn on_tick(&self) -> Option<Verdict> {
        let now = self.tick.fetch_add(1, Relaxed) + 1;
        let is_over = |since: &AtomicU32, limit: u32| {
            let since = since.load(Relaxed);
            since != 0 && now.saturating_sub(since - 1) >= limit
        };
        if is_over(&self.head_since, self.head_ticks)
            || is_over(&self.write_since, self.write_ticks)
        {
            return Some(Verdict::Cut);
        }
        if let Some(verdict) = self.judge_unread(now) {
            return Some(verdict);
        }
        let is_idle = !self.is_busy() && self.head_since.load(Relaxed) == 0;
        match self.idle_for().checked_sub(self.idle_ticks) {
            Some(over) if is_idle && over >= self.head_ticks => Some(Verdict::Cut),
            // A peer that is gone does not answer the farewell: it has as long as for a head.
            Some(_) if is_idle => Some(Verdict::Finish),
            _ => None,
        }
    }
}

/// How dispensable a connection is: the greater, the more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Idleness {
    /// Whether there is no request in hand.
    pub(super) is_idle: bool,
    ticks: u32,
    /// Of two that are idle for as long, the one that has never asked for anything.
    owes_head: bool,
}

/// What becomes of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Finish what was begun, then close.
    Finish,
    /// Close now.
    Cut,
}

/// Waits for the end that a connection is to be given.
pub(super) struct PaceWatch<'a> {
    pace: &'a Pace,
    ticks: Interval,
    ending: bool,
}

impl<'a> PaceWatch<'a> {
    pub(super) fn new(pace: &'a Pace) -> Self {
        let mut ticks = interval(pace.period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        Self { pace, ticks, ending: false }
    }

    pub(super) async fn next(&mut self) -> Verdict {
        let pace = self.pace;
        loop {
            tokio::select! {
                biased;
                () = pace.end.cancelled(), if !self.ending => {
                    self.ending = true;
                    let is_cut = pace.gives_way.load(Relaxed);
                    return if is_cut { Verdict::Cut } else { Verdict::Finish };
                }
                _ = self.ticks.tick() => {
                    if let Some(verdict) = pace.on_tick() {
                        return verdict;
                    }
                }
            }
        }
    }
}

/// A request in hand on a connection, until its answer has been sent.
pub(super) struct Busy(Arc<Pace>);

impl Busy {
    pub(super) fn new(pace: &Arc<Pace>) -> Self {
        pace.requests.fetch_add(1, Relaxed);
        pace.head_since.store(0, Relaxed);
        Self(Arc::clone(pace))
    }

    /// Begins with a piece of its answer.
    pub(super) fn unread(&self) -> Unread {
        Unread::new(&self.0)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let pace = &self.0;
        pace.idle_since.store(pace.tick.load(Relaxed), Relaxed);
        pace.requests.fetch_sub(1, Relaxed);
    }
}

/// A piece of an answer, until the peer has taken it.
pub(super) struct Unread {
    pace: Arc<Pace>,
    part: u32,
}

impl Unread {
    fn new(pace: &Arc<Pace>) -> Self {
        let part = pace.part(pace.tick.load(Relaxed));
        if let Some(count) = pace.unread_of(part) {
            count.fetch_add(1, Relaxed);
        }
        Self { pace: Arc::clone(pace), part }
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        if let Some(count) = self.pace.unread_of(self.part) {
            count.fetch_sub(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace() -> Arc<Pace> {
        let limits = LimitsConfig {
            header_timeout: Duration::from_secs(4),
            body_timeout: Duration::from_secs(8),
            idle_timeout: Duration::from_secs(16),
            ..LimitsConfig::default()
        };
        Arc::new(Pace::new(&limits, &CancellationToken::new()))
    }

    fn ticks(pace: &Pace, count: u32) -> Vec<Verdict> {
        (0..count).filter_map(|_| pace.on_tick()).collect()
    }

    #[test]
    fn a_client_that_says_nothing_is_cut_off_after_the_header_timeout() {
        let pace = pace();
        assert_eq!(ticks(&pace, 3), []);
        assert_eq!(pace.on_tick(), Some(Verdict::Cut));
    }

    #[test]
    fn a_connection_may_be_idle_for_the_idle_timeout_and_a_busy_one_for_ever() {
        let pace = pace();
        let busy = Busy::new(&pace);
        assert_eq!(ticks(&pace, 100), []);
        drop(busy);
        assert_eq!(ticks(&pace, 15), []);
        assert_eq!(ticks(&pace, 4), [Verdict::Finish; 4]);
        assert_eq!(pace.on_tick(), Some(Verdict::Cut), "a peer that is gone says no farewell");
    }

    #[test]
    fn a_head_that_does_not_end_and_a_peer_that_does_not_read_are_cut_off() {
        let pace = pace();
        drop(Busy::new(&pace));
        pace.on_head();
        assert_eq!(ticks(&pace, 3), []);
        assert_eq!(pace.on_tick(), Some(Verdict::Cut));
        let pace = self::pace();
        let _busy = Busy::new(&pace);
        pace.on_write(true);
        assert_eq!(ticks(&pace, 7), []);
        assert_eq!(pace.on_tick(), Some(Verdict::Cut));
    }

    #[test]
    fn an_answer_that_is_not_taken_ends_the_connection_unless_others_are_in_its_way() {
        let pace = pace();
        let _busy = Busy::new(&pace);
        let unread = Unread::new(&pace);
        assert_eq!(ticks(&pace, 9), []);
        assert_eq!(ticks(&pace, 4), [Verdict::Finish; 4]);
        assert_eq!(pace.on_tick(), Some(Verdict::Cut));
        drop(unread);
        assert_eq!(ticks(&pace, 100), []);
        let _unread = Unread::new(&pace);
        for _ in 0..100 {
            // What was written before is taken bit by bit.
            pace.on_write(false);
            pace.on_write(true);
            assert_eq!(pace.on_tick(), None);
        }
    }

    #[tokio::test]
    async fn who_gives_way_goes_at_once_and_who_is_to_stop_ends_what_it_has_begun() {
        let stop = CancellationToken::new();
        let limits = LimitsConfig::default();
        let [idle, busy] = [(); 2].map(|()| Arc::new(Pace::new(&limits, &stop)));
        let _request = Busy::new(&busy);
        assert!(idle.idleness() > busy.idleness());
        idle.give_way();
        assert!(idle.idleness().is_none(), "it is told once");
        assert_eq!(PaceWatch::new(&idle).next().await, Verdict::Cut);
        stop.cancel();
        assert_eq!(PaceWatch::new(&busy).next().await, Verdict::Finish);
    }
}
