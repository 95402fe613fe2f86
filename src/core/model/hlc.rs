//! Hybrid logical clock: versions track the wall clock and stay monotonic when it jumps back.
//!
//! After Kulkarni et al., "Logical Physical Clocks" (2014), with the counter in the low 16 bits of
//! the time as in `uhlc`, whose clock cannot be driven externally. The caller persists the last
//! version and restarts from it.

use crate::model::{object::Version, time::UnixMs};

/// Marks the versions of live moves. It is the highest bit of the counter, which other clocks
/// reach only under extreme load; a false mark costs a few messages.
pub const LIVE_MARK: u64 = 1 << 15;

/// Returns whether a position's version was issued for a live move.
pub fn is_live(version: Version) -> bool {
    version.time & LIVE_MARK != 0
}

/// Returns whether a position's version was issued for a live move at or after a time.
pub fn is_live_since(version: Version, since: UnixMs) -> bool {
    is_live(version) && to_wall(version) >= since
}

const COUNTER_BITS: u32 = 16;

/// A source of versions. Each version is greater than all issued or observed before.
///
/// A node has several clocks: one per register shard, one in its store and one in its outbox. Two
/// of them can version the same object only if one is the outbox's. Its times are odd and all
/// others even, so no two versions of an object are equal.
#[derive(Debug, Clone)]
pub struct HybridClock {
    last_time: u64,
    node: u64,
    /// The lowest bit of the issued times.
    lane: u64,
}

/// The tolerated skew between correct clocks, and the resulting bounds on versions (rule 23).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skew {
    /// Maximum offset of a correct clock from the median.
    pub max_ms: u64,
}

impl Default for Skew {
    /// The default of `clock.maxSkew`.
    fn default() -> Self {
        Self { max_ms: 2_000 }
    }
}

impl Skew {
    /// Returns whether a correct clock can have issued `version` when another correct clock shows
    /// `now`. The bound is three times the skew: one clock may be ahead, the other behind, and a
    /// clock advances to the versions that it observes.
    pub fn allows(self, version: Version, now: UnixMs) -> bool {
        to_wall(version).0 <= self.after(now, 3).0
    }

    /// Returns `now` plus `times` the skew.
    pub fn after(self, now: UnixMs, times: u64) -> UnixMs {
        UnixMs(now.0.saturating_add(self.max_ms.saturating_mul(times)))
    }
}

const LANE_ROUNDS: u64 = 0;
const LANE_OUTBOX: u64 = 1;

impl HybridClock {
    /// Creates a clock for the node with tag `node` that stays above `latest`, the greatest known
    /// version.
    pub fn new(node: u64, latest: Option<Version>) -> Self {
        Self { last_time: latest.map_or(0, |version| version.time), node, lane: LANE_ROUNDS }
    }

    /// Creates the clock for the node's fast writes. Its versions never collide with those of a
    /// clock from [`new`](Self::new).
    pub fn for_outbox(node: u64, latest: Option<Version>) -> Self {
        Self { lane: LANE_OUTBOX, ..Self::new(node, latest) }
    }

    /// Returns whether a version belongs to a fast write.
    pub fn is_fast(version: Version) -> bool {
        version.time & 1 == LANE_OUTBOX
    }

    /// Issues the next version, which increases even if the wall clock was set back.
    pub fn tick(&mut self, now: UnixMs) -> Version {
        // Counter overflow spills into the milliseconds: the time runs ahead instead of repeating.
        self.last_time = self.in_lane(from_wall(now).max(self.last_time.saturating_add(1)));
        Version { time: self.last_time, node: self.node }
    }

    /// Issues the next version above `base`.
    ///
    /// A base more than the skew ahead does not advance the clock. If this version is never
    /// accepted, the next one may have the same base; their counter bits differ because they derive
    /// from the clock, which never repeats.
    pub fn tick_above(&mut self, now: UnixMs, base: Option<Version>, skew: Skew) -> Version {
        let version = self.tick(now);
        let Some(base) = base.filter(|base| version <= *base) else { return version };
        let time = self.in_lane(base.time.saturating_add(1));
        if time <= from_wall(skew.after(now, 1)) {
            self.last_time = time;
            return Version { time, node: self.node };
        }
        let next_ms = (base.time >> COUNTER_BITS).saturating_add(1) << COUNTER_BITS;
        let own = version.time.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - COUNTER_BITS);
        Version { time: self.in_lane(next_ms | own), node: self.node }
    }

    /// Discards the lead left by a wrong wall clock, once the clock is confirmed (rule 23). The
    /// remaining lead keeps later versions above everything that other members have promised
    /// meanwhile.
    pub fn correct_drift(&mut self, now: UnixMs, skew: Skew) {
        self.last_time = self.last_time.min(from_wall(skew.after(now, 2)));
    }

    fn in_lane(&self, time: u64) -> u64 {
        time.saturating_add((time ^ self.lane) & 1)
    }

    /// Records another node's version, so that the next local one is greater.
    pub fn observe(&mut self, seen: Version) {
        self.last_time = self.last_time.max(seen.time);
    }

    /// Returns the greatest version issued or observed, which must be persisted across restarts.
    pub fn last(&self) -> Version {
        Version { time: self.last_time, node: self.node }
    }
}

/// Returns the lowest time of a version issued at `now`.
pub(crate) fn from_wall(now: UnixMs) -> u64 {
    now.0.min(u64::MAX >> COUNTER_BITS) << COUNTER_BITS
}

/// Returns an upper bound of the versions that a clock without a lead issues at `now`.
#[doc(hidden)]
pub fn last_version_at(now: UnixMs) -> Version {
    Version { time: from_wall(now) | ((1 << COUNTER_BITS) - 1), node: u64::MAX }
}

/// Returns the approximate wall-clock time at which a version was issued.
pub fn to_wall(version: Version) -> UnixMs {
    UnixMs(version.time >> COUNTER_BITS)
}

/// State of this node's wall clock relative to the other members' clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockStatus {
    /// There are no peers to compare with; the clock is trusted.
    Standalone,
    /// There are peers, but no sample yet.
    Unchecked,
    /// The clock agrees with the majority.
    InSync,
    /// The clocks disagree and there is no majority. The slower time is used, so that nothing
    /// expires early.
    Disputed,
    /// The clock disagrees with the majority, whose time is used instead.
    Skewed,
}

impl ClockStatus {
    /// Returns whether this clock may set deadlines and expire objects (rule 22).
    pub fn is_confirmed(self) -> bool {
        matches!(self, Self::Standalone | Self::InSync)
    }

    /// Returns whether the effective time is backed by a majority, with or without this clock. Only
    /// then can the effects of a wrong clock be repaired (rule 23).
    pub fn knows_time(self) -> bool {
        matches!(self, Self::InSync | Self::Skewed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Versions always increase, even if the wall clock jumps or the node restarts.
        #[test]
        fn versions_increase_across_clock_jumps_and_restarts(walls in prop::collection::vec((0u64..1 << 47, any::<bool>()), 1..200)) {
            let mut clock = HybridClock::new(7, None);
            let mut last = Version::default();
            for (wall, restart) in walls {
                if restart {
                    clock = HybridClock::new(7, Some(last));
                }
                let version = clock.tick(UnixMs(wall));
                prop_assert!(version > last);
                prop_assert_eq!(version, clock.last());
                last = version;
            }
        }

        #[test]
        fn outbox_and_round_versions_never_collide(walls in prop::collection::vec(0u64..4, 1..50)) {
            let (mut rounds, mut outbox) = (HybridClock::new(7, None), HybridClock::for_outbox(7, None));
            let mut given = std::collections::BTreeSet::new();
            for wall in walls {
                let (first, second) = (rounds.tick(UnixMs(wall)), outbox.tick(UnixMs(wall)));
                prop_assert!(given.insert(first) && given.insert(second));
                prop_assert!(!HybridClock::is_fast(first) && HybridClock::is_fast(second));
                rounds.observe(second);
                outbox.observe(first);
            }
        }

        #[test]
        fn tick_exceeds_observed_version(seen: u32, wall in 0u64..1 << 40) {
            let seen = Version { time: u64::from(seen) << 20, node: u64::MAX };
            let mut clock = HybridClock::new(1, None);
            clock.observe(seen);
            prop_assert!(clock.tick(UnixMs(wall)) > seen);
        }

        #[test]
        fn tick_above_advances_clock_only_within_skew(ahead_ms in 0u64..1 << 40, lane: bool) {
            let make = if lane { HybridClock::for_outbox } else { HybridClock::new };
            let (mut clock, now, skew) = (make(1, None), UnixMs(1 << 40), Skew::default());
            let base = Version { time: from_wall(UnixMs(now.0 + ahead_ms)), node: u64::MAX };
            let version = clock.tick_above(now, Some(base), skew);
            prop_assert!(version > base && version.time % 2 == u64::from(lane));
            let next = clock.tick(now);
            prop_assert!(skew.allows(next, now));
            prop_assert_eq!(next > version, ahead_ms < 2_000);
        }

        #[test]
        fn tick_above_future_base_yields_unique_versions(ahead_ms in 2_000u64..1 << 40, wall in 0u64..1 << 40, lane: bool) {
            let make = if lane { HybridClock::for_outbox } else { HybridClock::new };
            let (mut clock, skew) = (make(1, None), Skew::default());
            let base = Version { time: from_wall(UnixMs(wall + ahead_ms)), node: u64::MAX };
            let mut given = std::collections::BTreeSet::new();
            for _ in 0..100 {
                let version = clock.tick_above(UnixMs(wall), Some(base), skew);
                prop_assert!(version > base && given.insert(version));
            }
        }

        #[test]
        fn corrected_clock_yields_versions_within_skew(wrong_ms in 0u64..1 << 40) {
            let (mut clock, now, skew) = (HybridClock::new(1, None), UnixMs(1 << 40), Skew::default());
            let wrong = clock.tick(UnixMs(now.0 + wrong_ms));
            prop_assert_eq!(skew.allows(wrong, now), wrong_ms <= 6_000);
            clock.correct_drift(now, skew);
            prop_assert!(skew.allows(clock.tick(now), now));
        }

        #[test]
        fn version_time_tracks_wall_clock(wall in 1u64..1 << 47) {
            let mut clock = HybridClock::new(1, None);
            prop_assert_eq!(clock.tick(UnixMs(wall)).time >> COUNTER_BITS, wall);
        }
    }
}
