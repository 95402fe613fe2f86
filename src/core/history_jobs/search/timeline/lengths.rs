//! The lengths and the speeds of a trip's steps.
//!
//! Noise lengthens a step that is not much longer than the noise. Such a step counts only along the direction of the surrounding
//! steps, so that the errors of successive fixes cancel.

use super::{super::point::median, Point, Timeline, TripKind, Waypoint};

/// The noise is estimated for each fixed cell of this time.
const CELL_MS: u64 = 120_000;
/// A direction is measured over up to this time on each side.
const WINDOW_MS: u64 = 60_000;
/// How far a length depends on other fixes.
pub(super) const REACH_MS: u64 = CELL_MS + 2 * WINDOW_MS;
/// A line of this many deviations of the noise has a direction that is good enough.
const DEVIATIONS: f64 = 8.0;
/// The shortest time over which a speed is measured.
const SPEED_WINDOW_MS: u64 = 10_000;

/// The deviation of the noise in the cell that was last used.
#[derive(Debug, Default)]
pub(in super::super) struct Noise(Option<(u64, f64)>);

/// Returns the change of velocity at the middle fix, as a displacement.
fn bend([a, b, c]: [&Waypoint; 3]) -> Point {
    let [first_ms, second_ms] = [a.ms_to(b), b.ms_to(c)].map(|ms| ms as f64);
    let ms = first_ms.min(second_ms);
    (c.point - b.point) * (ms / second_ms) - (b.point - a.point) * (ms / first_ms)
}

impl Timeline {
    /// Returns the deviation on each axis. Successive bends of a manoeuvre agree, while those of white noise have the
    /// covariance -8σ² in two dimensions. The median of their products is about -6σ².
    fn deviation(&self, cell: u64) -> f64 {
        let [start, end] = [cell, cell + 1]
            .map(|cell| self.points.partition_point(|it| it.time.0 < cell * CELL_MS));
        let fixes = self.points.get(start..end).unwrap_or_default();
        let product = |[a, b, c, d]: &[Waypoint; 4]| bend([a, b, c]).dot(bend([b, c, d]));
        let mut products = Vec::from_iter(fixes.array_windows().map(product));
        (median(&mut products) / -6.0).max(0.0).sqrt()
    }

    /// Returns the length of the step to a waypoint. Noise may make it negative.
    pub(in super::super) fn length(&self, index: usize, noise: &mut Noise) -> f64 {
        let Some([from, to]) = self.step(index) else { return 0.0 };
        let length = self.scales.distance(from, to);
        if length >= self.scales.stop_radius
            || from.ms_to(to) > WINDOW_MS
            || self.is_straight(index)
        {
            return length;
        }
        let cell = to.time.0 / CELL_MS;
        noise.0.take_if(|(known, _)| *known != cell);
        let (_, deviation) = *noise.0.get_or_insert_with(|| (cell, self.deviation(cell)));
        let line_min = (DEVIATIONS * deviation).min(self.scales.stop_radius);
        if length >= line_min {
            return length;
        }
        let [mut first, mut last] = [from, to];
        let mut reach = 1;
        while (last.point - first.point).length() < line_min {
            let earlier = (index - 1).checked_sub(reach).and_then(|it| self.points.get(it));
            let earlier = earlier.filter(|it| it.ms_to(from) <= WINDOW_MS);
            let later = self.points.get(index + reach).filter(|it| it.ms_to(to) <= WINDOW_MS);
            if earlier.or(later).is_none() {
                return 0.0;
            }
            [first, last] = [earlier.unwrap_or(first), later.unwrap_or(last)];
            reach += reach.div_ceil(2);
        }
        let line = last.point - first.point;
        // The line's own error shortens the projection by this share on average.
        let loss = (deviation / line.length()).min(DEVIATIONS.recip()).powi(2);
        (1.0 + loss) * (to.point - from.point).dot(line) / line.length()
    }

    fn speed_between(&self, from: &Waypoint, to: &Waypoint) -> f64 {
        1e3 * self.scales.distance(from, to) / from.fix_time.0.abs_diff(to.fix_time.0).max(1) as f64
    }

    /// Returns the speed of a trip's step per second, if it is above `floor`. It is at most that of the step's own two fixes.
    pub(in super::super) fn speed_above(&self, index: usize, floor: f64) -> Option<f64> {
        let [from, to] = self.step(index)?;
        let mut speed = Some(self.speed_between(from, to)).filter(|it| *it > floor)?;
        let step_of_trip =
            |index: usize| self.step(index).filter(|[_, to]| to.kind == Some(TripKind::Trip));
        if self.scales.is_jump(from, to) {
            // A single jump corrects a stale position. A flight has several.
            let neighbours = [index - 1, index + 1].into_iter().filter_map(step_of_trip);
            let speeds = neighbours.map(|[from, to]| self.speed_between(from, to));
            speed = speed.min(speeds.fold(0.0, f64::max));
        }
        let [mut first, mut last] = [from, to];
        let mut later = (index + 1..).map_while(step_of_trip);
        while first.ms_to(last) < SPEED_WINDOW_MS
            && let Some([_, next]) = later.next()
        {
            last = next;
        }
        let mut earlier = (0..index).rev().map_while(step_of_trip);
        while first.ms_to(last) < SPEED_WINDOW_MS
            && let Some([previous, _]) = earlier.next()
        {
            first = previous;
        }
        Some(speed.min(self.speed_between(first, last))).filter(|it| *it > floor)
    }
}
