//! Divides a silence into travel and rest. The rest becomes a step between a fix and its copy.

use super::{Scales, Waypoint};
use crate::{history::Motion, model::time::UnixMs};

/// The largest share of a silence that its straight line may take at the surrounding speed. Above it, a detour or slow traffic
/// explains the remainder.
const TRAVEL_SHARE_MAX: f64 = 0.4;
/// The same for a step that is less than twice as long as its neighbour, so that the device has not fallen silent.
const REGULAR_TRAVEL_SHARE_MAX: f64 = 0.1;
/// In a silence of a gap's length, the travel takes at most this fraction of that length. Otherwise nobody knows where the rest was.
const GAP_TRAVEL_DIVISOR: u64 = 6;

/// How the object moves on one side of a silence.
#[derive(Debug, Clone, Copy)]
struct Side {
    /// The time that the silence's straight line takes at that speed.
    travel_ms: f64,
    is_regular: bool,
}

impl Scales {
    /// `points` begin at one end of the silence, and lead away from it. Returns `None` if the object rests there.
    fn side<'a>(
        &self,
        [from, to]: &[Waypoint; 2],
        mut points: impl Iterator<Item = &'a Waypoint> + Clone,
    ) -> Option<Side> {
        let end = points.next()?;
        let interval_ms = end.ms_to(points.clone().next()?);
        let near = points.take_while(|it| end.ms_to(it) <= self.stop_ms.max(interval_ms));
        let speeds = near.filter_map(|it| {
            let distance = self.distance(end, it);
            (distance > it.radius.max(end.radius)).then(|| distance / end.ms_to(it) as f64)
        });
        let speed = speeds.reduce(f64::max)?.min(self.spike_speed / 1e3);
        Some(Side {
            travel_ms: self.distance(from, to) / speed,
            is_regular: from.ms_to(to) < 2 * interval_ms,
        })
    }

    /// Returns the copy that divides the step to the first of `after`, if most of that step is a rest.
    fn division(&self, before: &[Waypoint], after: &[Waypoint]) -> Option<Waypoint> {
        let step @ [from, to] = &[*before.last()?, *after.first()?];
        let silence_ms = from.ms_to(to);
        let arrival = self.side(step, before.iter().rev());
        let departure = self.side(step, after.iter());
        let explains = |side: &Side| {
            side.is_regular && side.travel_ms > REGULAR_TRAVEL_SHARE_MAX * silence_ms as f64
        };
        if arrival.iter().chain(&departure).any(explains) {
            return None;
        }
        let travel_ms = |side: Option<Side>| {
            Some(side?.travel_ms.ceil().max(1.0) as u64).filter(|ms| {
                *ms as f64 <= TRAVEL_SHARE_MAX * silence_ms as f64
                    && silence_ms - ms >= self.stop_ms
                    && (silence_ms < self.gap_ms || *ms <= self.gap_ms / GAP_TRAVEL_DIVISOR)
            })
        };
        let rest_first =
            travel_ms(departure).map(|ms| Waypoint { time: UnixMs(to.time.0 - ms), ..*from });
        let travel_first =
            travel_ms(arrival).map(|ms| Waypoint { time: UnixMs(from.time.0 + ms), ..*to });
        match (from.motion, to.motion) {
            (Motion::Moving, motion) if motion.is_still() => travel_first,
            (motion, Motion::Moving) if motion.is_still() => rest_first,
            // A receiver that is switched on needs some time for its first fix, so the rest usually comes first.
            _ => rest_first.or(travel_first),
        }
    }
}

pub(super) fn divide(scales: &Scales, points: &mut Vec<Waypoint>) {
    let silences = (1..).zip(points.array_windows()).filter(|(_, [from, to])| {
        from.ms_to(to) > scales.stop_ms && scales.distance(from, to) > scales.stop_radius
    });
    let copies = Vec::from_iter(silences.filter_map(|(next, _)| {
        let (before, after) = points.split_at(next);
        scales.division(before, after)
    }));
    if !copies.is_empty() {
        points.extend(copies);
        // This merges the two sorted runs.
        points.sort_by_key(|it| it.time);
    }
}
