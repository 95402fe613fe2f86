//! The beats of one link: each side says once a second what its wall clock shows, and echoes what it heard last. No IO.

use nomad_core::{
    group::clock_skew::ClockSample,
    model::time::{MonotonicUs, UnixMs},
};
use nomad_proto::link::Beat;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    is_due: bool,
    /// The other side's last beat: the time that it is echoed by, and when it came.
    received: Option<(u64, MonotonicUs)>,
    /// Whether the last beat of this side echoed one.
    has_echoed: bool,
    sample: Option<ClockSample>,
}

impl Heartbeats {
    /// Says that the next message is to have a beat.
    pub(super) fn schedule(&mut self) {
        self.is_due = true;
    }

    /// Takes out the beat that is to be sent, if one is.
    pub(super) fn take(&mut self, now: MonotonicUs, wall: impl FnOnce() -> UnixMs) -> Option<Beat> {
        if !std::mem::take(&mut self.is_due) {
            return None;
        }
        self.has_echoed = self.received.is_some();
        let (echo_us, received_at) = self.received.unwrap_or((0, now));
        Some(Beat { wall_ms: wall().0, sent_us: now.0, echo_us, held_us: now.since(received_at) })
    }

    /// Takes the other side's beat. Tells whether it is to be answered at once: it is the first one, and waits for its echo.
    pub(super) fn on_received(&mut self, now: MonotonicUs, heartbeat: &Beat) -> bool {
        self.received = Some((heartbeat.sent_us, now));
        // Whatever the other side says, an echo is of something that was sent.
        if (1..=now.0).contains(&heartbeat.echo_us) {
            let round_trip_us =
                now.since(MonotonicUs(heartbeat.echo_us)).saturating_sub(heartbeat.held_us);
            let at = MonotonicUs(now.0 - round_trip_us / 2);
            let new = ClockSample { wall: UnixMs(heartbeat.wall_ms), at, round_trip_us };
            self.sample = Some(self.sample.map_or(new, |old| old.prefer_accurate(new)));
        }
        !self.has_echoed
    }

    /// Returns what the other node's wall clock was seen to show.
    pub(super) fn sample(&self) -> Option<ClockSample> {
        self.sample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The two nodes' monotonic clocks have nothing in common, and the wall clock of `b` is an hour ahead.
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
        // 10 ms there, 400 ms until its next beat, 10 ms back.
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
