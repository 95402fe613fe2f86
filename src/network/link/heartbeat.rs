//! Link heartbeats: each side periodically sends its wall clock and echoes the last heartbeat received.
//! No IO.

use std::time::Duration;

use nomad_core::{
    group::clock_skew::ClockSample,
    model::time::{MonotonicUs, UnixMs},
};
use nomad_proto::link::Beat;

/// Short enough for three clock samples within the time that one is valid.
pub(super) const INTERVAL_MAX: Duration = Duration::from_secs(20);

/// Returns the interval of each link's heartbeats in a group of `members`. It is a second up to 6 members.
/// Beyond that it grows, so that a node sends two to five heartbeats a second in all.
pub fn heartbeat_interval(members: usize) -> Duration {
    Duration::from_secs((members.saturating_sub(3) / 2).max(1) as u64).min(INTERVAL_MAX)
}

/// Heartbeat state of one link.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    is_due: bool,
    /// The peer's last heartbeat: the timestamp to echo, and its arrival time.
    received: Option<(u64, MonotonicUs)>,
    /// Whether this side's last heartbeat contained an echo.
    has_echoed: bool,
    sample: Option<ClockSample>,
}

impl Heartbeats {
    /// Schedules a heartbeat for the next batch.
    pub(super) fn schedule(&mut self) {
        self.is_due = true;
    }

    /// Takes the scheduled heartbeat, if any.
    pub(super) fn take(&mut self, now: MonotonicUs, wall: impl FnOnce() -> UnixMs) -> Option<Beat> {
        if !std::mem::take(&mut self.is_due) {
            return None;
        }
        self.has_echoed = self.received.is_some();
        let (echo_us, received_at) = self.received.unwrap_or((0, now));
        Some(Beat { wall_ms: wall().0, sent_us: now.0, echo_us, held_us: now.since(received_at) })
    }

    /// Records the peer's heartbeat. Returns whether to reply immediately, which is so until this
    /// side has sent an echo.
    pub(super) fn on_received(&mut self, now: MonotonicUs, heartbeat: &Beat) -> bool {
        self.received = Some((heartbeat.sent_us, now));
        // Ignore an echo of a timestamp that cannot have been sent.
        if (1..=now.0).contains(&heartbeat.echo_us) {
            let round_trip_us =
                now.since(MonotonicUs(heartbeat.echo_us)).saturating_sub(heartbeat.held_us);
            let at = MonotonicUs(now.0 - round_trip_us / 2);
            let new = ClockSample { wall: UnixMs(heartbeat.wall_ms), at, round_trip_us };
            self.sample = Some(self.sample.map_or(new, |old| old.prefer_accurate(new)));
        }
        !self.has_echoed
    }

    /// The best sample of the peer's wall clock.
    pub(super) fn sample(&self) -> Option<ClockSample> {
        self.sample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_sends_at_most_five_heartbeats_a_second_up_to_a_hundred_members() {
        for members in 2..=100 {
            let rate = (members - 1) as f64 / heartbeat_interval(members).as_secs_f64();
            assert!(rate <= 5.0, "{members} members: {rate}");
        }
        assert_eq!([1, 6, 25, 1_024].map(|it| heartbeat_interval(it).as_secs()), [1, 1, 11, 20]);
    }

    /// The two monotonic clocks are unrelated, and the wall clock of `b` is an hour ahead.
    #[test]
    fn clock_sample_uses_half_round_trip_without_hold_time() {
        let (mut a, mut b) = (Heartbeats::default(), Heartbeats::default());
        let a_now = |us: u64| MonotonicUs(5_000_000 + us);
        let b_now = |us: u64| MonotonicUs(77_000_000 + us);
        let wall = |us: u64| UnixMs(1_000_000 + us / 1_000);
        let ahead = |us: u64| UnixMs(wall(us).0 + 3_600_000);
        assert_eq!(a.take(a_now(0), || wall(0)), None, "none is due");
        a.schedule();
        let first = a.take(a_now(0), || wall(0)).unwrap();
        // 10 ms there, 400 ms until its next heartbeat, 10 ms back.
        assert!(b.on_received(b_now(10_000), &first) && b.sample().is_none());
        b.schedule();
        let second = b.take(b_now(410_000), || ahead(410_000)).unwrap();
        assert!(a.on_received(a_now(420_000), &second), "it waits for its echo");
        let sample = a.sample().unwrap();
        assert_eq!((sample.round_trip_us, sample.at), (20_000, a_now(410_000)));
        assert_eq!(sample.wall_at(a_now(2_000_000)), ahead(2_000_000));
        a.schedule();
        assert!(!b.on_received(b_now(430_000), &a.take(a_now(420_000), || wall(420_000)).unwrap()));
        assert_eq!(b.sample().unwrap().wall_at(b_now(430_000)), wall(430_000));
    }

    #[test]
    fn echo_of_unsent_heartbeat_is_ignored() {
        let mut heartbeats = Heartbeats::default();
        let now = MonotonicUs(2_000_000);
        for (echo_us, held_us) in [(0, 0), (now.0 + 1, 0), (u64::MAX, u64::MAX)] {
            heartbeats
                .on_received(now, &Beat { wall_ms: u64::MAX, sent_us: u64::MAX, echo_us, held_us });
            assert_eq!(heartbeats.sample(), None);
        }
        heartbeats.on_received(
            now,
            &Beat { wall_ms: u64::MAX, sent_us: 0, echo_us: 1, held_us: u64::MAX },
        );
        let sample = heartbeats.sample().unwrap();
        assert_eq!(
            (sample.round_trip_us, sample.wall_at(MonotonicUs(u64::MAX))),
            (0, UnixMs(u64::MAX))
        );
    }
}
