//! Clock skew detection: compares this node's wall clock with those of the other members (rule 22).
//!
//! Peer clocks are stored relative to the local monotonic clock, so a local wall-clock jump is
//! detected on the next check without any message.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::model::{
    hlc::ClockStatus,
    node_id::NodeId,
    time::{MonotonicUs, UnixMs},
};

/// Validity period of a clock sample.
const SAMPLE_TTL_US: u64 = 60_000_000;
/// Time after startup to wait for the first sample, if there are peers.
const FIRST_SAMPLE_WAIT_US: u64 = 3_000_000;

/// A reading of a peer's wall clock. Anchored to the local monotonic clock, so it stays valid when
/// the local wall clock is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockSample {
    /// The peer's wall-clock time.
    pub wall: UnixMs,
    /// Local monotonic time of the reading, corrected by half the round trip.
    pub at: MonotonicUs,
    /// Round-trip time; the error of the sample is at most half of it.
    pub round_trip_us: u64,
}

impl ClockSample {
    /// Age after which a sample is replaced even by a less accurate one.
    const FRESH_US: u64 = 10_000_000;

    /// Extrapolates the peer's clock to `now`, assuming that it has not been set.
    pub fn wall_at(self, now: MonotonicUs) -> UnixMs {
        UnixMs(self.wall.0.saturating_add(now.since(self.at) / 1_000))
    }

    /// Returns the more accurate sample, or `later` if this one is stale or the peer's clock was
    /// set in between.
    #[must_use]
    pub fn prefer_accurate(self, later: Self) -> Self {
        let was_set = {
            let difference_ms = self.wall_at(later.at).0.abs_diff(later.wall.0);
            difference_ms > (self.round_trip_us + later.round_trip_us) / 2_000 + 1
        };
        let is_old = later.at.since(self.at) > Self::FRESH_US;
        if was_set || is_old || later.round_trip_us <= self.round_trip_us { later } else { self }
    }
}

/// Human-readable reason why this node's clock is not confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockFault {
    pub status: ClockStatus,
    /// This node's wall-clock time.
    pub own: UnixMs,
    /// The peers' time at the same instant.
    pub others: UnixMs,
}

impl ClockFault {
    /// Returns how far this node's clock is ahead; negative if it is behind.
    pub fn ahead_ms(&self) -> i64 {
        let ahead = i128::from(self.own.0) - i128::from(self.others.0);
        ahead.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64
    }
}

impl fmt::Display for ClockFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { own, others, .. } = self;
        match self.status {
            ClockStatus::Disputed => write!(
                f,
                "this node's clock shows {own}, another member's shows {others}, and there is no \
                 majority to decide between them; correct the wrong clock"
            ),
            ClockStatus::Skewed => write!(
                f,
                "this node's clock shows {own}, but its group's clocks show {others}; correct it"
            ),
            _ => f.write_str("this node's clock has not been compared with those of its group yet"),
        }
    }
}

/// Clock samples of the other members.
#[derive(Debug, Clone)]
pub struct PeerClocks {
    max_skew_ms: u64,
    started: MonotonicUs,
    /// The peers that links are maintained to.
    others: BTreeSet<NodeId>,
    samples: BTreeMap<NodeId, ClockSample>,
}

impl PeerClocks {
    pub fn new(now: MonotonicUs, max_skew_ms: u64) -> Self {
        Self { max_skew_ms, started: now, others: BTreeSet::new(), samples: BTreeMap::new() }
    }

    pub fn set_peers(&mut self, others: BTreeSet<NodeId>) {
        self.others = others;
    }

    /// Records a sample if it is accurate enough. It is used only while the node is a peer, but is
    /// stored regardless, since a link may come up before the node is a member.
    pub fn observe(&mut self, node: NodeId, seen: ClockSample) {
        self.samples.retain(|_, old| old.at.plus_us(SAMPLE_TTL_US) > seen.at);
        if seen.round_trip_us <= self.max_skew_ms * 1_000 {
            self.samples.insert(node, seen);
        }
    }

    /// Builds a comparison that stays valid until the next sample or its expiry.
    pub fn compare(&self, now: MonotonicUs) -> ClockComparison {
        let until = |seen: &ClockSample| seen.at.plus_us(SAMPLE_TTL_US);
        let others = self.samples.iter().filter(|(node, _)| self.others.contains(*node));
        let fresh = others.map(|(_, seen)| seen).filter(|seen| until(seen) > now);
        let mut offsets_ms: Vec<_> =
            fresh.clone().map(|seen| offset_ms(seen.at, seen.wall)).collect();
        offsets_ms.sort_unstable();
        let wait_us = if self.others.is_empty() { 0 } else { FIRST_SAMPLE_WAIT_US };
        let waits_until = self.started.plus_us(wait_us);
        let until = fresh.map(until).max().unwrap_or(waits_until);
        ClockComparison { max_skew_ms: self.max_skew_ms, offsets_ms, until }
    }
}

/// Snapshot of the peers' clocks, sufficient to classify the local clock at any instant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockComparison {
    max_skew_ms: u64,
    /// Sorted offsets of the peers' wall clocks from the local monotonic clock.
    offsets_ms: Vec<i64>,
    /// Expiry of the offsets or, if there are none, the end of the wait for a first sample.
    until: MonotonicUs,
}

impl ClockComparison {
    /// Classifies the local clock reading `wall`.
    pub fn status_at(&self, now: MonotonicUs, wall: UnixMs) -> ClockStatus {
        self.evaluate(now, wall).0
    }

    /// Returns the fault if the local clock reading `wall` is not confirmed.
    pub fn fault(&self, now: MonotonicUs, wall: UnixMs) -> Option<ClockFault> {
        let (status, others) = self.evaluate(now, wall);
        let fault = ClockFault { status, own: wall, others: wall_at(now, others) };
        (!status.is_confirmed()).then_some(fault)
    }

    /// Returns the clock's status and the offset it was compared with.
    fn evaluate(&self, now: MonotonicUs, wall: UnixMs) -> (ClockStatus, i64) {
        let own = offset_ms(now, wall);
        let Some(median) = self.median(now, own) else {
            let is_waiting = self.offsets_ms.is_empty() && now < self.until;
            let status = if is_waiting { ClockStatus::Unchecked } else { ClockStatus::Standalone };
            return (status, own);
        };
        let is_near = |offset: &&i64| self.is_near(**offset, median);
        let is_right = self.is_near(own, median);
        let agreeing = self.offsets_ms.iter().filter(is_near).count() + usize::from(is_right);
        if agreeing * 2 > self.offsets_ms.len() + 1 {
            let status = if is_right { ClockStatus::InSync } else { ClockStatus::Skewed };
            return (status, median);
        }
        let furthest = self.offsets_ms.iter().max_by_key(|offset| offset.abs_diff(own));
        (ClockStatus::Disputed, furthest.copied().unwrap_or(median))
    }

    /// Returns the effective time: `wall`, or the median time if `wall` is too far from it.
    pub fn corrected(&self, now: MonotonicUs, wall: UnixMs) -> UnixMs {
        let own = offset_ms(now, wall);
        match self.median(now, own) {
            Some(median) if !self.is_near(own, median) => wall_at(now, median),
            _ => wall,
        }
    }

    /// Returns the median offset of all clocks including this node's; the lower one for an even
    /// count.
    fn median(&self, now: MonotonicUs, own: i64) -> Option<i64> {
        let middle = self.offsets_ms.len() / 2;
        let upper = self.offsets_ms.get(middle).filter(|_| now < self.until)?;
        let lower = middle.checked_sub(1).and_then(|below| self.offsets_ms.get(below));
        Some(own.min(*upper).max(lower.copied().unwrap_or(i64::MIN)))
    }

    fn is_near(&self, a: i64, b: i64) -> bool {
        a.abs_diff(b) <= self.max_skew_ms
    }
}

/// Returns the offset of a wall-clock reading from the monotonic clock.
fn offset_ms(now: MonotonicUs, wall: UnixMs) -> i64 {
    let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    ms(wall.0).saturating_sub(ms(now.0 / 1_000))
}

/// Returns the wall-clock time at `now` for the given offset.
fn wall_at(now: MonotonicUs, offset_ms: i64) -> UnixMs {
    UnixMs((now.0 / 1_000).saturating_add_signed(offset_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accurate_sample_wins_until_stale_or_clock_is_set() {
        let seen = |wall, at_ms: u64, round_trip_us| ClockSample {
            wall: UnixMs(wall),
            at: MonotonicUs(at_ms * 1_000),
            round_trip_us,
        };
        let first = seen(500_000, 1_000, 2_000);
        assert_eq!(first.wall_at(MonotonicUs(3_500_000)), UnixMs(502_500));
        let slow = seen(501_030, 2_000, 90_000);
        assert_eq!(first.prefer_accurate(slow), first, "30 ms are within half of the round trip");
        assert_eq!(slow.prefer_accurate(first), first);
        let set = seen(5_000_000, 3_000, 90_000);
        assert_eq!(first.prefer_accurate(set), set);
        let late = seen(511_000, 12_000, 90_000);
        assert_eq!(first.prefer_accurate(late), late);
    }

    const NOW: MonotonicUs = MonotonicUs(5_000_000_000);
    const WALL: u64 = 1_700_000_000_000;
    const HOUR: i64 = 3_600_000;

    /// Builds peer clocks with the given offsets from true time.
    fn clocks(ahead_ms: &[i64]) -> PeerClocks {
        let nodes: Vec<_> =
            (1..).zip(ahead_ms).map(|(key, of)| (NodeId::from_key([key; 32]), of)).collect();
        let mut clocks = PeerClocks::new(NOW, 2_000);
        clocks.set_peers(nodes.iter().map(|(node, _)| *node).collect());
        for (node, ahead) in nodes {
            let wall = UnixMs(WALL.saturating_add_signed(*ahead));
            clocks.observe(node, ClockSample { wall, at: NOW, round_trip_us: 500 });
        }
        clocks
    }

    /// Evaluates a local clock with the given offset one second later. Returns its status, the
    /// reported skew and the error of the effective time.
    fn evaluate_offset(own_ms: i64, others: &[i64]) -> (ClockStatus, i64, i64) {
        let (now, right) = (NOW.plus_us(1_000_000), WALL + 1_000);
        let wall = UnixMs(right.saturating_add_signed(own_ms));
        let comparison = clocks(others).compare(now);
        let corrected = comparison.corrected(now, wall);
        let ahead_ms = comparison.fault(now, wall).map_or(0, |fault| fault.ahead_ms());
        (comparison.status_at(now, wall), ahead_ms, corrected.0 as i64 - right as i64)
    }

    #[test]
    fn majority_identifies_skewed_clock() {
        use ClockStatus::{Disputed, InSync, Skewed};
        assert_eq!(evaluate_offset(1_500, &[0, 10]), (InSync, 0, 1_500));
        assert_eq!(evaluate_offset(0, &[10, HOUR]), (InSync, 0, 0));
        assert_eq!(evaluate_offset(HOUR, &[0, 10]), (Skewed, HOUR - 10, 10));
        assert_eq!(evaluate_offset(-HOUR, &[0, 10, 20, 30]), (Skewed, -HOUR - 10, 10));
        // An even split has no majority, and the slower time is used.
        assert_eq!(evaluate_offset(HOUR, &[0]), (Disputed, HOUR, 0));
        assert_eq!(evaluate_offset(0, &[HOUR]), (Disputed, -HOUR, 0));
        assert_eq!(evaluate_offset(HOUR, &[0, 0, HOUR]), (Disputed, HOUR, 0));
        assert_eq!(evaluate_offset(0, &[0, HOUR, HOUR]), (Disputed, -HOUR, 0));
        assert_eq!(evaluate_offset(0, &[-HOUR, HOUR]), (Disputed, -HOUR, 0));
    }

    #[test]
    fn clock_jump_is_detected_and_clears_immediately() {
        let comparison = clocks(&[0, 0]).compare(NOW);
        let fault =
            |after_us: u64, wall_ms: u64| comparison.fault(NOW.plus_us(after_us), UnixMs(wall_ms));
        assert_eq!(fault(5_000_000, WALL + 5_000), None);
        let jumped = fault(5_000_001, WALL + 65_000).unwrap();
        assert_eq!((jumped.status, jumped.ahead_ms()), (ClockStatus::Skewed, 60_000));
        let message = jumped.to_string();
        assert!(message.contains("22:14:25Z") && message.contains("22:13:25Z"), "{message}");
        assert_eq!(fault(6_000_000, WALL + 6_000), None);
    }

    #[test]
    fn standalone_node_uses_own_clock() {
        let none = PeerClocks::new(NOW, 2_000);
        assert_eq!(none.compare(NOW).status_at(NOW, UnixMs(1)), ClockStatus::Standalone);
        let (later, mut silent) = (NOW.plus_us(FIRST_SAMPLE_WAIT_US), none);
        silent.set_peers(BTreeSet::from([NodeId::from_key([1; 32])]));
        assert_eq!(silent.compare(NOW).status_at(NOW, UnixMs(1)), ClockStatus::Unchecked);
        assert_eq!(silent.compare(NOW).status_at(later, UnixMs(1)), ClockStatus::Standalone);
        // Expired samples are ignored.
        let (away, known) = (NOW.plus_us(SAMPLE_TTL_US), clocks(&[0, 0]));
        for comparison in [known.compare(NOW), known.compare(away)] {
            assert_eq!(comparison.status_at(away, UnixMs(1)), ClockStatus::Standalone);
            assert_eq!(comparison.corrected(away, UnixMs(1)), UnixMs(1));
        }
    }

    /// Otherwise a newly formed group would briefly reject writes with a TTL.
    #[test]
    fn early_sample_counts_once_node_is_member() {
        let (mut clocks, node) = (PeerClocks::new(NOW, 2_000), NodeId::from_key([1; 32]));
        clocks.observe(node, ClockSample { wall: UnixMs(WALL), at: NOW, round_trip_us: 500 });
        assert_eq!(clocks.compare(NOW).status_at(NOW, UnixMs(WALL)), ClockStatus::Standalone);
        clocks.set_peers(BTreeSet::from([node]));
        assert_eq!(clocks.compare(NOW).status_at(NOW, UnixMs(WALL)), ClockStatus::InSync);
    }

    #[test]
    fn unknown_peers_and_slow_samples_are_ignored() {
        let mut clocks = clocks(&[0, 0]);
        let before = clocks.compare(NOW);
        let wrong = ClockSample { wall: UnixMs(u64::MAX), at: NOW, round_trip_us: 0 };
        clocks.observe(NodeId::from_key([9; 32]), wrong);
        clocks
            .observe(NodeId::from_key([1; 32]), ClockSample { round_trip_us: 2_000_001, ..wrong });
        assert_eq!(clocks.compare(NOW), before);
        clocks.observe(NodeId::from_key([1; 32]), wrong);
        assert!(
            clocks.compare(NOW).status_at(NOW, UnixMs(WALL)).is_confirmed(),
            "one liar of three"
        );
    }
}
