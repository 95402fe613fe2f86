//! Wall clocks of a group's members, and how this node's compares with them (rule 22).
//!
//! The others' clocks are remembered against this node's monotonic clock. So a leap of its wall clock shows at the next look,
//! without a word from anybody.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::model::{
    node_id::NodeId,
    time::{MonotonicUs, UnixMs},
};

/// How long it counts what a clock showed that is not heard of any more.
const SAMPLE_TTL_US: u64 = 60_000_000;
/// How long after its start a node waits for the first comparison, if others are to be there.
const FIRST_SAMPLE_WAIT_US: u64 = 3_000_000;

/// What another node's wall clock was seen to show. It is tied to this node's monotonic clock, so that it stays true when this
/// node's wall clock is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockSample {
    /// What it showed.
    pub wall: UnixMs,
    /// When, by the monotonic clock of this node: half of the round trip is taken off.
    pub at: MonotonicUs,
    /// How long the round trip took. The time is exact to half of it.
    pub round_trip_us: u64,
}

impl ClockSample {
    /// After so long a better sighting makes way for a worse one.
    const FRESH_US: u64 = 10_000_000;

    /// Returns what the other clock shows now, if it has not been set since.
    pub fn wall_at(self, now: MonotonicUs) -> UnixMs {
        UnixMs(self.wall.0.saturating_add(now.since(self.at) / 1_000))
    }

    /// Chooses between this sighting and a later one: the more exact one, unless it is old, or the other clock was set meanwhile.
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

/// How this node's wall clock compares with those of the other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockStatus {
    /// There is nobody to compare it with: it counts as it is.
    Standalone,
    /// There are others, and it was not compared yet.
    Unchecked,
    /// It shows what most of them show.
    InSync,
    /// The clocks differ, and no majority says which one is right. The slowest one counts, so that nothing ends too early.
    Disputed,
    /// It does not show what most of them show. Their time counts.
    Skewed,
}

impl ClockStatus {
    /// Tells whether deadlines may be set by this clock, and objects ended (rule 22).
    pub fn is_confirmed(self) -> bool {
        matches!(self, Self::Standalone | Self::InSync)
    }

    /// Tells whether the time that counts is that of most clocks, be this one among them or not. Then what a wrong clock has left
    /// behind can be set right (rule 23).
    pub fn knows_time(self) -> bool {
        matches!(self, Self::InSync | Self::Skewed)
    }
}

/// Why this node's clock is not confirmed, for people.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockFault {
    /// How it stands.
    pub status: ClockStatus,
    /// What it shows.
    pub own: UnixMs,
    /// What the others show at the same moment.
    pub others: UnixMs,
}

impl ClockFault {
    /// Returns how far this node's clock is ahead of the others.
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
                "this node's clock shows {own}, another member's shows {others}, and no majority says which one \
                 is right; set the wrong one right"
            ),
            ClockStatus::Skewed => write!(
                f,
                "this node's clock shows {own}, those of its group show {others}; set it right"
            ),
            _ => f.write_str("this node's clock has not been compared with those of its group yet"),
        }
    }
}

/// The clocks of the other members.
#[derive(Debug, Clone)]
pub struct PeerClocks {
    max_skew_ms: u64,
    started: MonotonicUs,
    /// Those that a link is to be kept to.
    others: BTreeSet<NodeId>,
    samples: BTreeMap<NodeId, ClockSample>,
}

impl PeerClocks {
    /// Starts without others.
    pub fn new(now: MonotonicUs, max_skew_ms: u64) -> Self {
        Self { max_skew_ms, started: now, others: BTreeSet::new(), samples: BTreeMap::new() }
    }

    /// Sets who the others are.
    pub fn set_peers(&mut self, others: BTreeSet<NodeId>) {
        self.others = others;
    }

    /// Takes note of what a node's clock showed, if the comparison is exact enough. It counts while the node is one of the others: a
    /// link may stand before its node has a place.
    pub fn observe(&mut self, node: NodeId, seen: ClockSample) {
        self.samples.retain(|_, old| old.at.plus_us(SAMPLE_TTL_US) > seen.at);
        if seen.round_trip_us <= self.max_skew_ms * 1_000 {
            self.samples.insert(node, seen);
        }
    }

    /// Returns what follows for this node's clock, from now on until something else is seen.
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

/// What is known of the others' clocks: enough to judge this node's at any moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockComparison {
    max_skew_ms: u64,
    /// How far the others' wall clocks are ahead of this node's monotonic clock, in milliseconds, sorted.
    offsets_ms: Vec<i64>,
    /// Until when that counts, or how long to wait for it.
    until: MonotonicUs,
}

impl ClockComparison {
    /// Says how this node's clock stands when it shows `wall`.
    pub fn status_at(&self, now: MonotonicUs, wall: UnixMs) -> ClockStatus {
        self.evaluate(now, wall).0
    }

    /// Says what is wrong with this node's clock when it shows `wall`.
    pub fn fault(&self, now: MonotonicUs, wall: UnixMs) -> Option<ClockFault> {
        let (status, others) = self.evaluate(now, wall);
        let fault = ClockFault { status, own: wall, others: wall_at(now, others) };
        (!status.is_confirmed()).then_some(fault)
    }

    /// Returns how the clock stands, and what it is compared with.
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

    /// Returns the time that counts when this node's clock shows `wall`: that, or what the others show if it is wrong.
    pub fn corrected(&self, now: MonotonicUs, wall: UnixMs) -> UnixMs {
        let own = offset_ms(now, wall);
        match self.median(now, own) {
            Some(median) if !self.is_near(own, median) => wall_at(now, median),
            _ => wall,
        }
    }

    /// Returns the middle one of all clocks, this node's included; of two in the middle the slower one.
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

/// How far a wall clock that shows `wall` is ahead of the monotonic one.
fn offset_ms(now: MonotonicUs, wall: UnixMs) -> i64 {
    let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    ms(wall.0).saturating_sub(ms(now.0 / 1_000))
}

/// What a wall clock shows that is so far ahead of the monotonic one.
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

    /// The others' clocks, by how far they are ahead of the right time.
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

    /// What becomes of a clock that is so far ahead, a second later, and what time counts for it.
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
        // Of two, and of two and two, nobody knows. The slower time counts.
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
        // Those that were not heard of for long do not count any more.
        let (away, known) = (NOW.plus_us(SAMPLE_TTL_US), clocks(&[0, 0]));
        for comparison in [known.compare(NOW), known.compare(away)] {
            assert_eq!(comparison.status_at(away, UnixMs(1)), ClockStatus::Standalone);
            assert_eq!(comparison.corrected(away, UnixMs(1)), UnixMs(1));
        }
    }

    /// Else a group that has just formed would take no writes with a ttl for a moment.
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
