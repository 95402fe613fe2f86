//! Estimates how far a tracker's clock is ahead.
//!
//! A report's time is its identity and its order, so the offset is stored with the object, and changes only on
//! evidence of two reports. Lowering it leaves a gap in the track, but raising it makes reports overlap earlier
//! ones. A backlog shows only a lower bound, so the first estimate is rounded up to a whole hour, and is lowered
//! once the device reports in step with the node's clock.

use serde::{Deserialize, Serialize};

use super::DeviceClock;
use crate::model::time::UnixMs;

const HOUR_MS: u64 = 3_600_000;
/// Differences below this are drift or delay, and no other offset.
const MARGIN_MS: u64 = 300_000;

/// The least time between the stored position and the first shifted report.
const GAP_MS: u64 = 1_000;
/// A position this close to a request's arrival stems from that request.
const ARRIVAL_MS: u64 = 60_000;
/// A device whose times fall back by more than this has had its clock corrected.
const BACKLOG_MAX_MS: u64 = 30 * 24 * HOUR_MS;

/// What an object retains of its device's clock, while that is ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClockOffset {
    /// What is subtracted from the device's times; 0 until two reports agree.
    pub offset_ms: u64,
    /// The newest time of the last request, by the device's clock.
    pub device_time: u64,
    /// When that request arrived.
    pub arrival_time: u64,
}

impl ClockOffset {
    /// Returns the state after a request with reports at these `times`; `None` if the clock is right.
    /// `position_time` is that of the object's position.
    pub fn after(
        stored: Option<Self>,
        position_time: Option<UnixMs>,
        mut times: Vec<UnixMs>,
        clock: DeviceClock,
    ) -> Option<Self> {
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.dedup();
        let times = Vec::from_iter(times.into_iter().map(|time| time.0));
        let (now, tolerance_ms) = (clock.now.0, clock.skew.max_ms.max(clock.tolerance_ms));
        // A resend is no further evidence.
        let Some(newest) =
            without_outlier(&times).filter(|it| stored.is_none_or(|last| last.device_time != *it))
        else {
            return stored;
        };
        let (before_ms, ahead_ms) =
            (stored.map_or(0, |it| it.offset_ms), newest.saturating_sub(now));
        let is_future = |ahead_ms: u64| ahead_ms > before_ms.saturating_add(tolerance_ms);
        let is_in_step = stored.is_some_and(|last| last.is_in_step(newest, now));
        let offset_ms = if is_future(ahead_ms) {
            let follows = |last: Self| {
                is_future(last.ahead_ms())
                    && newest.abs_diff(last.device_time)
                        <= HOUR_MS.max(now.abs_diff(last.arrival_time).saturating_mul(2))
            };
            let future =
                times.iter().filter(|it| **it <= newest && is_future(it.saturating_sub(now)));
            match future.count() >= 2 || stored.is_some_and(follows) {
                false => before_ms,
                true if is_in_step || ahead_ms % HOUR_MS < MARGIN_MS => ahead_ms,
                true => {
                    // The position must stay the older one, unless a single report has set it at its arrival.
                    let is_recorded = stored.is_none() || before_ms > 0;
                    let earlier = position_time.filter(|_| is_recorded).zip(times.last());
                    let max_ms = earlier.map_or(u64::MAX, |(at, oldest)| {
                        oldest.saturating_sub(at.0).saturating_sub(GAP_MS)
                    });
                    let rounded_ms = ahead_ms.checked_next_multiple_of(HOUR_MS).unwrap_or(ahead_ms);
                    rounded_ms.min(max_ms).max(ahead_ms)
                }
            }
        } else {
            let is_set_back = |last: Self| {
                newest.saturating_add(MARGIN_MS) < last.device_time
                    && (newest.abs_diff(now) < MARGIN_MS
                        || before_ms > BACKLOG_MAX_MS && ahead_ms == 0)
            };
            let is_late = position_time >= Some(UnixMs(newest.saturating_sub(before_ms)));
            let is_lower = is_in_step
                && (is_late
                    || ahead_ms <= tolerance_ms
                    || ahead_ms.saturating_add(MARGIN_MS) < before_ms);
            match is_lower || stored.is_some_and(is_set_back) {
                true if ahead_ms <= tolerance_ms => 0,
                true => ahead_ms.min(before_ms),
                false => before_ms,
            }
        };
        let state = Self { offset_ms, device_time: newest, arrival_time: now };
        (offset_ms > 0 || ahead_ms > tolerance_ms).then_some(state)
    }

    /// Returns whether the newest report would be late only because the `last` one has counted from its arrival.
    /// It must then count from its arrival too, or the position and the value would stay behind.
    pub fn is_overtaken(self, last: Self, position_time: UnixMs) -> bool {
        self.device_time > last.device_time
            && self.offset_ms > 0
            && self.device_time.saturating_sub(self.offset_ms) <= position_time.0
            && position_time.0.abs_diff(last.arrival_time) <= ARRIVAL_MS
    }

    fn ahead_ms(self) -> u64 {
        self.device_time.saturating_sub(self.arrival_time)
    }

    /// Returns whether the device's time has advanced about as far as the node's since the last request.
    fn is_in_step(self, device_time: u64, now: u64) -> bool {
        let elapsed_ms = now.saturating_sub(self.arrival_time);
        let advanced = device_time.checked_sub(self.device_time);
        advanced.is_some_and(|ms| ms.abs_diff(elapsed_ms) <= (elapsed_ms / 2).min(MARGIN_MS))
    }
}

/// Returns the newest of descending times, unless that stands apart from the others.
fn without_outlier(times: &[u64]) -> Option<u64> {
    match *times {
        [first, second, third, ..]
            if first - second > MARGIN_MS.max((second - third).saturating_mul(2)) =>
        {
            Some(second)
        }
        [first, second] if first - second > HOUR_MS => Some(second),
        _ => times.first().copied(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::hlc::Skew;

    const NOW: u64 = 1_800_000_000_000;
    const MINUTE_MS: u64 = 60_000;

    /// Takes a request that arrives `at` minutes after `NOW`, with times in minutes after `NOW`.
    fn request(
        state: &mut Option<ClockOffset>,
        at: u64,
        times: impl IntoIterator<Item = i64>,
    ) -> u64 {
        let time = |minutes: i64| UnixMs(NOW.saturating_add_signed(minutes * MINUTE_MS as i64));
        let clock =
            DeviceClock { now: time(at as i64), skew: Skew { max_ms: 2_000 }, tolerance_ms: 0 };
        *state = ClockOffset::after(*state, None, times.into_iter().map(time).collect(), clock);
        state.map_or(0, |it| it.offset_ms / MINUTE_MS)
    }

    #[test]
    fn resend_and_later_batches_get_the_first_offset() {
        let state = &mut None;
        assert_eq!(request(state, 0, 31..=60), 60);
        assert_eq!(request(state, 7, 31..=60), 60);
        assert_eq!(request(state, 200, 61..=90), 60, "a backlog that no longer lies in the future");
    }

    #[test]
    fn both_halves_of_a_backlog_get_one_offset() {
        let state = &mut None;
        assert_eq!([request(state, 0, 1..=30), request(state, 0, 31..=60)], [60, 60]);
    }

    #[test]
    fn one_outlier_shifts_nothing() {
        assert_eq!(request(&mut None, 0, (-30..0).chain([40])), 0);
        assert_eq!(request(&mut None, 0, (31..=60).chain([100_000])), 60);
        let state = &mut None;
        assert_eq!(
            [request(state, 0, [60]), request(state, 1, [60]), request(state, 2, [2])],
            [0; 3]
        );
        assert_eq!(*state, None);
    }

    #[test]
    fn absurd_offset_ends_with_the_next_plausible_backlog() {
        let state = &mut None;
        assert!(request(state, 0, [40_000_000, 40_000_001]) > 40_000_000);
        assert_eq!(request(state, 60, 10..=20), 0);
    }

    #[test]
    fn shifted_reports_follow_the_position_from_before_the_jump() {
        let clock = DeviceClock { now: UnixMs(NOW), skew: Skew { max_ms: 2_000 }, tolerance_ms: 0 };
        let times = Vec::from_iter((8..=12).map(|minutes| UnixMs(NOW + minutes * MINUTE_MS)));
        let state = ClockOffset::after(None, Some(UnixMs(NOW - 5 * MINUTE_MS)), times, clock);
        assert_eq!(state.unwrap().offset_ms, 13 * MINUTE_MS - GAP_MS);
        let last = ClockOffset { offset_ms: 0, device_time: u64::MAX - 9, arrival_time: u64::MAX };
        assert!(
            ClockOffset::after(
                Some(last),
                None,
                vec![UnixMs(u64::MAX), UnixMs(u64::MAX - 1)],
                clock
            )
            .is_some()
        );
    }

    #[test]
    fn raised_offset_puts_a_batch_after_the_earlier_one() {
        let clock = DeviceClock { now: UnixMs(NOW), skew: Skew { max_ms: 2_000 }, tolerance_ms: 0 };
        let mut first = None;
        assert_eq!(request(&mut first, 0, 1..=30), 60);
        let times = Vec::from_iter((61..=90).map(|minutes| UnixMs(NOW + minutes * MINUTE_MS)));
        let second = ClockOffset::after(first, Some(UnixMs(NOW - 30 * MINUTE_MS)), times, clock);
        assert_eq!(second.unwrap().offset_ms, 91 * MINUTE_MS - GAP_MS);
    }

    #[test]
    fn queued_report_is_overtaken_only_until_the_device_is_in_step() {
        let mut state = None;
        request(&mut state, 0, [56]);
        let first = state.unwrap();
        assert_eq!(request(&mut state, 0, [57]), 60);
        let second = state.unwrap();
        assert!(second.is_overtaken(first, UnixMs(NOW)));
        assert!(!second.is_overtaken(second, UnixMs(NOW)), "a resend");
        assert!(!second.is_overtaken(first, UnixMs(NOW + HOUR_MS)), "another writer's position");

        let now = UnixMs(NOW + MINUTE_MS);
        let clock = DeviceClock { now, skew: Skew { max_ms: 2_000 }, tolerance_ms: 0 };
        let times = vec![UnixMs(NOW + 58 * MINUTE_MS)];
        let third = ClockOffset::after(state, Some(UnixMs(NOW)), times, clock).unwrap();
        assert_eq!(third.offset_ms, 57 * MINUTE_MS);
        assert!(!third.is_overtaken(second, UnixMs(NOW)));
    }

    #[test]
    fn small_offset_ends_when_the_clock_is_corrected() {
        let state = &mut None;
        assert_eq!([0, 1].map(|at| request(state, at, [at as i64 + 2])), [0, 2]);
        assert_eq!([2, 3].map(|at| request(state, at, [at as i64])), [2, 0]);
        assert_eq!(*state, None);
    }

    #[test]
    fn second_single_report_confirms_the_offset() {
        let state = &mut None;
        assert_eq!([0, 1, 2].map(|at| request(state, at, [at as i64 + 12])), [0, 12, 12]);
    }

    #[test]
    fn offset_falls_once_the_device_is_in_step_or_corrected() {
        let state = &mut None;
        assert_eq!([request(state, 0, 8..=12), request(state, 5, 13..=17)], [60, 12]);
        assert_eq!(request(state, 6, [6]), 0);
        assert_eq!(*state, None);
    }
}
