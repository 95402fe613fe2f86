//! Finds the stops of a track.
//!
//! Time is divided into fixed *cells* of half a stop, so every stop has a whole one. A cell whose fixes stay near their mean is a
//! *halt*, and so is a silence that ends near its start. Halts at one place join into a stop, which is then trimmed to the
//! object's arrival and departure.

use std::ops::Range;

use super::{Point, Scales, Waypoint};
use crate::history::Motion;

/// A halt may have this share of its fixes beyond their radius, and a stop an excursion, up to this many radii.
const DRIFT_SHARE_MAX: f64 = 0.25;
const DRIFT_RADII_MAX: f64 = 2.0;
/// The slowest steady motion covers this many radii in the time of a stop: by default half a metre a second.
const STEADY_RADII: f64 = 3.0;
/// Short steps follow its tight turns, and long ones exceed the noise of a phone.
const STEADY_STEP_RADII: [f64; 2] = [0.1, 0.3];
/// A slow passage is recognised within this many times a stop on each side.
const PASSAGE_STOPS: u64 = 3;

#[derive(Debug, Clone)]
struct Halt {
    /// The indexes of the cell or of the silence, and those with the adjacent fixes at the same place.
    core: Range<usize>,
    span: Range<usize>,
    centre: Point,
    radius: f64,
}

struct Track<'a> {
    scales: &'a Scales,
    points: &'a [Waypoint],
}

impl Track<'_> {
    fn cell_ms(&self) -> u64 {
        self.scales.stop_ms / 2
    }

    fn get(&self, indexes: Range<usize>) -> &[Waypoint] {
        self.points.get(indexes).unwrap_or_default()
    }

    fn duration_ms(&self, indexes: Range<usize>) -> u64 {
        let points = self.get(indexes);
        points.first().zip(points.last()).map_or(0, |(first, last)| first.ms_to(last))
    }

    fn apart(&self, a: &Halt, b: &Halt) -> f64 {
        a.centre.distance(b.centre, self.scales.geometry) / a.radius.min(b.radius)
    }

    fn is_within(&self, centre: Point, radii: f64, fix: &Waypoint) -> bool {
        fix.point.distance(centre, self.scales.geometry) <= radii * fix.radius
    }

    /// Returns whether an object keeps going within the radius, as on hairpins, judged in steps of at least a length. Noise
    /// changes its direction with each step.
    fn is_steady(&self, cell: &[Waypoint], length_min: f64) -> bool {
        let Scales { stop_ms, stop_radius, .. } = *self.scales;
        let Some((mut from, last)) = cell.first().zip(cell.last()) else { return false };
        let whole_ms = from.ms_to(last);
        let mut previous = Point::default();
        let [mut count, mut directed, mut fast_ms] = [0; 3];
        for to in cell {
            let step = to.point - from.point;
            if step.dot(step) < length_min * length_min {
                continue;
            }
            let ms = std::mem::replace(&mut from, to).ms_to(to);
            count += 1;
            if step.length() * stop_ms as f64 >= STEADY_RADII * stop_radius * ms as f64
                && !to.motion.is_still()
            {
                // Within 45 degrees.
                let is_ahead = step.dot(previous) > 0.7 * step.length() * previous.length();
                fast_ms += ms;
                directed += u64::from(is_ahead || to.motion == Motion::Moving);
            }
            previous = step;
        }
        count >= 4 && 4 * fast_ms >= 3 * whole_ms && 2 * directed >= count
    }

    fn halt(&self, core: Range<usize>) -> Option<Halt> {
        let fixes = self.get(core.clone());
        let (first, last) = (fixes.first()?, fixes.last()?);
        if self.scales.distance(first, last) > DRIFT_RADII_MAX * (first.radius + last.radius) {
            return None;
        }
        let centre = Point::mean(fixes.iter().map(|it| it.point))?;
        let mut drifting = fixes.iter().filter(|it| !self.is_within(centre, 1.0, it));
        let drifting_len = drifting.try_fold(0.0, |len, it| {
            self.is_within(centre, DRIFT_RADII_MAX, it).then_some(len + 1.0)
        })?;
        if drifting_len > DRIFT_SHARE_MAX * fixes.len() as f64
            || STEADY_STEP_RADII
                .iter()
                .any(|it| self.is_steady(fixes, it * self.scales.stop_radius))
        {
            return None;
        }
        let before = self.get(0..core.start).iter().rev();
        let after = self.get(core.end..self.points.len()).iter();
        let span = core.start - self.growth(centre, first, before)
            ..core.end + self.growth(centre, last, after);
        let radius = fixes.iter().map(|it| it.radius).fold(f64::INFINITY, f64::min);
        (self.duration_ms(span.clone()) >= self.cell_ms()).then_some(Halt {
            core,
            span,
            centre,
            radius,
        })
    }

    /// Counts the fixes beyond an end of a halt that are at its place, up to the first that is a cell's time away.
    fn growth<'a>(
        &self,
        centre: Point,
        end: &Waypoint,
        beyond: impl Iterator<Item = &'a Waypoint>,
    ) -> usize {
        let mut last_ms = 0;
        let belongs = |fix: &&Waypoint| {
            std::mem::replace(&mut last_ms, end.ms_to(fix)) < self.cell_ms()
                && self.is_within(centre, 1.0, fix)
        };
        beyond.take_while(belongs).count()
    }

    fn halts(&self) -> Vec<Halt> {
        let mut halts = Vec::new();
        let mut start = 0;
        while let Some(first) = self.points.get(start) {
            let next_ms = (first.time.0 / self.cell_ms() + 1) * self.cell_ms();
            let cell = self.points.iter().skip(start).take_while(|it| it.time.0 < next_ms);
            let end = start + cell.count();
            halts.extend(self.halt(start..end));
            if self.duration_ms(end - 1..end + 1) >= self.scales.stop_ms {
                halts.extend(self.halt(end - 1..end + 1));
            }
            start = end;
        }
        halts
    }

    /// Takes the fixes beyond an end of a halt. Returns the first that is outside its radius, if the object has got there slowly.
    fn crept_to<'a>(
        &self,
        centre: Point,
        end: &Waypoint,
        mut beyond: impl Iterator<Item = &'a Waypoint>,
    ) -> Option<&'a Waypoint> {
        let reach_ms = PASSAGE_STOPS * self.scales.stop_ms;
        let found = beyond.find(|it| end.ms_to(it) > reach_ms || !self.is_within(centre, 1.0, it));
        found.filter(|it| !self.is_within(centre, 1.0, it) && self.is_within(centre, 4.0, it))
    }

    /// Returns the position at a time of the track.
    fn point_at(&self, time_ms: u64) -> Option<Point> {
        let next = self.points.partition_point(|it| it.time.0 <= time_ms);
        let [from, to] = self.points.get(next.checked_sub(1)?..)?.first_chunk()?;
        Some(from.point.towards(to.point, (time_ms - from.time.0) as f64 / from.ms_to(to) as f64))
    }

    /// Returns whether the object has passed through a halt at an even speed. Such halts would join into a stop of any extent.
    fn is_passage(&self, halt: &Halt) -> Option<bool> {
        let Halt { centre, ref core, radius, .. } = *halt;
        let fixes = self.get(core.clone());
        let entry = self.crept_to(centre, fixes.first()?, self.get(0..core.start).iter().rev())?;
        let exit = self.crept_to(centre, fixes.last()?, self.points.iter().skip(core.end))?;
        let [early, late] =
            [1, 3].map(|it| self.point_at(entry.time.0 + it * entry.ms_to(exit) / 4));
        let across = self.scales.distance(entry, exit);
        // At an even speed, the middle half of the time covers half of the way.
        Some(across > 1.5 * radius && (late? - early?).length() > 0.4 * across)
    }

    /// Returns how many of the later halts join the first, because one is at the same place after at most a drift.
    fn joined_len(&self, own: &Halt, later: &[Halt]) -> usize {
        let between = |halt: &Halt| own.span.end..halt.span.start;
        let soon = later.iter().take_while(|it| {
            self.duration_ms(between(it)) < self.scales.stop_ms
                && self.duration_ms(own.core.end..it.core.start) < 2 * self.scales.stop_ms
        });
        let joins = |halt: &Halt| {
            let is_drift = |fix| self.is_within(own.centre, DRIFT_RADII_MAX, fix);
            self.apart(own, halt) <= 1.0 && self.get(between(halt)).iter().all(is_drift)
        };
        later.iter().take(soon.count()).rposition(joins).map_or(0, |index| index + 1)
    }

    /// Returns the indexes of the stop that some joined halts form.
    fn stop(&self, halts: &[Halt]) -> Option<Range<usize>> {
        let start = halts.iter().map(|it| it.span.start).min()?;
        let end = halts.iter().map(|it| it.span.end).max()?;
        let fixes = self.get(start..end);
        // No trip leads to the end of a track, or to a gap.
        let is_connected = |next: usize| {
            (1..self.points.len()).contains(&next)
                && self.duration_ms(next - 1..next + 1) < self.scales.gap_ms
        };
        let mut stop = start..end;
        if is_connected(start) {
            stop.start +=
                self.scales.approach_len(fixes.iter(), halts.first()?.core.start - start)?;
        }
        if is_connected(end) {
            stop.end -=
                self.scales.approach_len(fixes.iter().rev(), end - halts.last()?.core.end)?;
        }
        (self.duration_ms(stop.clone()) >= self.scales.stop_ms).then_some(stop)
    }
}

/// Returns the indexes of each stop's waypoints. At least one step lies between two stops.
pub(super) fn find(scales: &Scales, points: &[Waypoint]) -> Vec<Range<usize>> {
    let track = Track { scales, points };
    let mut halts = track.halts();
    halts.retain(|halt| track.is_passage(halt) != Some(true));
    let mut stops = Vec::<Range<usize>>::new();
    let mut first = 0;
    let mut last = 0;
    for (index, halt) in halts.iter().enumerate() {
        let (joined, later) = halts.split_at(index + 1);
        last = last.max(index + track.joined_len(halt, later));
        if last > index {
            continue;
        }
        if let Some(mut stop) = joined.get(first..).and_then(|halts| track.stop(halts)) {
            while let Some(earlier) = stops.pop_if(|earlier| earlier.end > stop.start) {
                stop = earlier.start.min(stop.start)..earlier.end.max(stop.end);
            }
            stops.push(stop);
        }
        first = index + 1;
    }
    stops
}
