//! Removes the runs of fixes to which the object cannot have gone and come back.

use std::ops::Range;

use super::{Scales, Waypoint};
use crate::{history::Motion, model::time::UnixMs};

/// A run has up to this many fixes within this time.
const RUN_LEN_MAX: usize = 8;
pub(in super::super) const RUN_MS_MAX: u64 = 4 * 3_600_000;
/// Within a short time, it may have more.
const BRIEF_RUN_LEN_MAX: usize = 128;
const BRIEF_RUN_MS_MAX: u64 = 120_000;
/// The number of fixes on each side of a run that decide about it.
const NEIGHBOURS: usize = 3;
/// Over a shorter time, the noise of two positions looks like a high speed.
const STEP_MS_MIN: u64 = 1_000;
/// A flight is this many times as fast as the spike speed, apart from its time on the ground.
const FLIGHT_FACTOR: f64 = 5.0;
const FLIGHT_GROUND_MS: u64 = 3_000_000;
/// An errand from rest covers its straight line at this fraction of the spike speed: by default 72 km/h.
const ERRAND_FACTOR: f64 = 2.0 / 7.0;
/// A run is retained if it has this many times the credit of its witnesses.
const MAJORITY_FACTOR: usize = 2;

/// A run of fixes that may be outliers.
struct Suspect {
    run: Range<usize>,
    /// The indexes of the adjacent fixes that contradict it.
    witnesses: [Option<usize>; 2],
    /// Whether its position recurs exactly, as a cached one does.
    is_repeated: bool,
}

impl Suspect {
    fn new(points: &[Waypoint], run: Range<usize>, witnesses: [Option<usize>; 2]) -> Self {
        let own = points.get(run.start).map(|it| it.at);
        let before = points.iter().take(run.start).rev().take(NEIGHBOURS);
        let after = points.iter().skip(run.end).take(NEIGHBOURS);
        Self { is_repeated: before.chain(after).any(|it| Some(it.at) == own), run, witnesses }
    }

    /// A run that only one side contradicts outweighs any that both sides contradict, unless that one is much longer.
    fn credit(&self) -> usize {
        let has_both = self.witnesses.iter().all(Option::is_some);
        let credit = self.run.len() * if has_both { 1 } else { MAJORITY_FACTOR * RUN_LEN_MAX };
        if self.is_repeated { credit } else { MAJORITY_FACTOR * NEIGHBOURS * credit }
    }
}

/// Takes the times of the fixes from a run's first on, in either direction. Returns how many the run can have.
pub(in super::super) fn run_len(times: impl Iterator<Item = UnixMs>) -> usize {
    let mut first = None;
    let fits = |(count, time): &(usize, UnixMs)| {
        let ms = time.0.abs_diff(*first.get_or_insert(time.0));
        *count < RUN_LEN_MAX && ms <= RUN_MS_MAX
            || *count < BRIEF_RUN_LEN_MAX && ms <= BRIEF_RUN_MS_MAX
    };
    times.enumerate().take_while(fits).count()
}

/// Takes the times of the fixes on one side of a fix. Returns how many of them decide whether that fix is an outlier.
pub(super) fn reach(times: impl Iterator<Item = UnixMs>) -> usize {
    let len = run_len(times);
    len + len / MAJORITY_FACTOR + NEIGHBOURS
}

impl Scales {
    /// Returns whether a step is too fast both on the ground and for a flight.
    pub(super) fn is_jump(&self, from: &Waypoint, to: &Waypoint) -> bool {
        let ms = from.ms_to(to).max(STEP_MS_MIN);
        let in_flight_ms = FLIGHT_FACTOR * ms.saturating_sub(FLIGHT_GROUND_MS) as f64;
        self.distance(from, to) > self.spike_speed * in_flight_ms.max(ms as f64) / 1e3
    }

    /// Returns the length of the spike that a jump leads to. Both iterators begin at the jump, and lead away from it.
    fn spike_len<'a>(
        &self,
        near: impl Iterator<Item = &'a Waypoint> + Clone,
        far: impl ExactSizeIterator<Item = &'a Waypoint> + Clone,
    ) -> Option<usize> {
        let origin = near.clone().next()?;
        let first = far.clone().next()?;
        let away = self.distance(origin, first);
        let len_max = run_len(far.clone().map(|it| it.time));
        let is_return = |(last, next): (&Waypoint, &Waypoint)| {
            let back = self.distance(last, next);
            4.0 * away.min(back) >= away.max(back)
                && self.distance(origin, next)
                    < self.distance(first, next).min(0.75 * (away + back))
                && !self.is_jump(origin, next)
        };
        let steps = far.clone().zip(far.clone().skip(1));
        steps.take(len_max).position(is_return).map(|index| index + 1).or_else(|| {
            // A spike at an end of the track has no return. It must border on more consistent fixes than it has itself.
            let len = Some(far.len()).filter(|len| *len <= len_max.min(RUN_LEN_MAX))?;
            let steps = near.clone().zip(near.skip(1)).take(len.max(NEIGHBOURS));
            let consistent = steps.take_while(|(a, b)| !self.is_jump(a, b)).count();
            (consistent == len.max(NEIGHBOURS)).then_some(len)
        })
    }

    /// Returns whether the first of some waypoints is near one of the next.
    fn is_at_rest<'a>(&self, mut points: impl Iterator<Item = &'a Waypoint>) -> bool {
        points.next().is_some_and(|own| {
            points.take(NEIGHBOURS - 1).any(|it| self.distance(own, it) <= self.stop_radius)
        })
    }

    /// Returns the length of the run that leaves a resting object and returns sooner than an errand could.
    fn stray_len(&self, before: &[Waypoint], after: &[Waypoint]) -> Option<usize> {
        let home = before.last().filter(|_| self.is_at_rest(before.iter().rev()))?;
        let len_max = run_len(after.iter().map(|it| it.time));
        let is_home = |it: &Waypoint| self.distance(home, it) <= self.stop_radius;
        let (run, rest) = after.split_at(after.iter().take(len_max + 1).position(is_home)?);
        let (first, last, back) = (run.first()?, run.last()?, rest.first()?);
        let has_returned = self.distance(home, back) < self.distance(last, back);
        if !has_returned || first.ms_to(last) >= self.stop_ms / 2 || !self.is_at_rest(rest.iter()) {
            return None;
        }
        let farthest = run.iter().map(|it| self.distance(home, it)).fold(0.0, f64::max);
        let driving_ms = 2e3 * farthest / (ERRAND_FACTOR * self.spike_speed);
        let was_seen_on_the_way = run.iter().any(|it| self.distance(home, it) < 0.75 * farthest);
        // Starting, turning and parking take time too. Without a fix on the way, each of the two steps must have time for its half.
        let (available_ms, manoeuvres_ms) = match was_seen_on_the_way {
            true => (home.ms_to(back), self.stop_ms / 5),
            false => (2 * home.ms_to(first).min(last.ms_to(back)), 2 * self.stop_ms / 5),
        };
        let is_off = run.iter().chain([home, back]).all(|it| it.motion == Motion::Off);
        // More fixes along a way are a lap. Without a limit on the speed, more in one place are real too.
        let is_way = was_seen_on_the_way || self.spike_speed.is_infinite();
        let is_too_quick = (available_ms as f64) < manoeuvres_ms as f64 + driving_ms
            && !(is_way && run.len() > NEIGHBOURS);
        (is_off || is_too_quick).then_some(run.len())
    }

    fn suspects(&self, points: &[Waypoint]) -> Vec<Suspect> {
        let is_jump_to = |next: usize| {
            let step = next.checked_sub(1).and_then(|index| points.get(index..)?.first_chunk());
            step.is_some_and(|[from, to]| self.is_jump(from, to))
        };
        let spike = |run: Range<usize>| {
            let before = is_jump_to(run.start).then(|| run.start - 1);
            let after = is_jump_to(run.end).then_some(run.end);
            Suspect::new(points, run, [before, after])
        };
        let mut suspects = Vec::new();
        for (next, [from, to]) in (1..).zip(points.array_windows()) {
            let (before, after) = points.split_at(next);
            if self.is_jump(from, to) {
                let forward = self.spike_len(before.iter().rev(), after.iter());
                suspects.extend(forward.map(|len| spike(next..next + len)));
                let backward = self.spike_len(after.iter(), before.iter().rev());
                suspects.extend(backward.map(|len| spike(next - len..next)));
            }
            if self.stop_radius > 0.0
                && self.distance(from, to) > self.stop_radius
                && let Some(len) = self.stray_len(before, after)
            {
                let witnesses = [Some(next - 1), Some(next + len)];
                suspects.push(Suspect::new(points, next..next + len, witnesses));
            }
        }
        suspects
    }
}

pub(super) fn remove(scales: &Scales, points: &mut Vec<Waypoint>) {
    let suspects = scales.suspects(points);
    if suspects.is_empty() {
        return;
    }
    let mut credits = vec![usize::MAX; points.len()];
    for suspect in &suspects {
        let covered = credits.get_mut(suspect.run.clone()).unwrap_or_default();
        covered.iter_mut().for_each(|credit| *credit = suspect.credit().min(*credit));
    }
    let mut is_outlier = vec![false; points.len()];
    for suspect in suspects {
        // Seen from a stale fix that recurs, the true fixes in between look like a spike.
        let limit = suspect.credit() / MAJORITY_FACTOR;
        let is_credible = |witness: &usize| credits.get(*witness).is_some_and(|it| *it > limit);
        if suspect.witnesses.iter().flatten().any(is_credible) {
            is_outlier.get_mut(suspect.run).unwrap_or_default().fill(true);
        }
    }
    let mut is_outlier = is_outlier.into_iter();
    points.retain(|_| is_outlier.next() == Some(false));
}
