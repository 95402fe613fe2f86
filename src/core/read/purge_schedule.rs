//! When a node rewrites its store by itself after an erasure (history rule 16).

use crate::model::time::UnixMs;

/// An erasure is recorded only if the last record is older than this.
const RECORD_INTERVAL_MS: u64 = 3_600_000;
/// For this long after a record, erased positions may be current data somewhere: further erasures go unrecorded for an hour, and a
/// holder that has missed one gets it with the republication, within eight hours.
const SPREAD_MS: u64 = RECORD_INTERVAL_MS + 8 * 3_600_000;

/// Returns whether an erasure must be recorded before it begins.
pub fn needs_record(last_erasure: Option<UnixMs>, now: UnixMs) -> bool {
    last_erasure.is_none_or(|at| now.0.abs_diff(at.0) >= RECORD_INTERVAL_MS)
}

#[derive(Debug)]
pub struct PurgeSchedule {
    period_ms: u64,
    /// The offset of this node's periods, so that the nodes do not all rewrite at once.
    phase_ms: u64,
    /// The start of the last rewrite that has succeeded.
    rewritten_at: UnixMs,
    /// That of the last attempt.
    attempted_at: UnixMs,
    /// The last time at which no erasure was waiting.
    clean_at: UnixMs,
}

impl PurgeSchedule {
    /// A node that has been down since before its last period ended catches up at once.
    pub fn new(period_ms: u64, node_tag: u64, rewritten_at: UnixMs) -> Self {
        let period_ms = period_ms.max(1);
        let phase_ms = node_tag % period_ms;
        Self {
            period_ms,
            phase_ms,
            rewritten_at,
            attempted_at: rewritten_at,
            clean_at: rewritten_at,
        }
    }

    /// Returns whether a rewrite is to begin now.
    pub fn poll(&mut self, now: UnixMs, last_erasure: Option<UnixMs>) -> bool {
        // A clock that was ahead must not postpone the next rewrite.
        for time in [&mut self.rewritten_at, &mut self.attempted_at, &mut self.clean_at] {
            *time = now.min(*time);
        }
        if last_erasure.is_none_or(|at| at.0.saturating_add(SPREAD_MS) <= self.rewritten_at.0) {
            self.clean_at = now;
            return false;
        }
        let period = |time: UnixMs| (time.0 + self.phase_ms) / self.period_ms;
        let is_due =
            period(now) > period(self.clean_at) && now.0 - self.attempted_at.0 >= self.period_ms;
        if is_due {
            self.attempted_at = now;
        }
        is_due
    }

    /// Records that the last attempt has succeeded. Returns its start, which is to be stored.
    pub fn on_rewritten(&mut self) -> UnixMs {
        self.rewritten_at = self.attempted_at;
        self.rewritten_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Returns the hours of ten days in which a node with a period of a day begins a rewrite.
    fn rewrites(phase_hours: u64, erasures: &[u64], has_room: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut schedule = PurgeSchedule::new(24 * HOUR_MS, phase_hours * HOUR_MS, UnixMs(0));
        let is_rewriting = |hour: &u64| {
            let last = erasures.iter().rfind(|it| *it <= hour).map(|it| UnixMs(it * HOUR_MS));
            let is_due = schedule.poll(UnixMs(hour * HOUR_MS), last);
            if is_due && has_room(*hour) {
                schedule.on_rewritten();
            }
            is_due
        };
        (0..240).filter(is_rewriting).collect()
    }

    #[test]
    fn store_is_rewritten_only_after_an_erasure_and_until_that_has_spread() {
        assert_eq!(rewrites(0, &[], |_| true), [0; 0]);
        assert_eq!(rewrites(0, &[50], |_| true), [72]);
        assert_eq!(rewrites(0, &[70], |_| true), [72, 96]);
        assert_eq!(rewrites(5, &[50], |_| true), [67]);
    }

    #[test]
    fn erasures_in_every_hour_cause_one_rewrite_in_each_period() {
        assert_eq!(rewrites(0, &Vec::from_iter(30..100), |_| true), [48, 72, 96, 120]);
    }

    #[test]
    fn rewrite_without_room_is_repeated_in_the_next_period() {
        assert_eq!(rewrites(0, &[50], |hour| hour > 100), [72, 96, 120]);
    }

    #[test]
    fn restarted_node_catches_up_but_not_within_a_period_of_its_last_rewrite() {
        let [rewritten, erased] = [10, 11].map(|hour| UnixMs(hour * HOUR_MS));
        let is_due = |hour| {
            PurgeSchedule::new(24 * HOUR_MS, 0, rewritten)
                .poll(UnixMs(hour * HOUR_MS), Some(erased))
        };
        assert_eq!([33, 34, 90].map(is_due), [false, true, true]);
    }
}
