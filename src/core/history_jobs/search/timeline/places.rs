//! Where an object rests during a stop, and when it has arrived there.

use super::{super::point::median, Point, Scales, Waypoint};
use crate::history::Motion;

/// An arrival is found in steps of this fraction of a stop: by default ten seconds.
const PACE_DIVISOR: u64 = 30;
/// An object has arrived once it stays in place for this many of those steps.
const ARRIVAL_PACES: u64 = 3;
/// It is in place within this many times the median error of its fixes, or else within this fraction of the radius.
const NOISE_MEDIANS: f64 = 2.25;
const NOISE_MIN_RADII: f64 = 0.1;
/// Few fixes may understate their error. So it has also arrived if it lingers this long within this fraction of the radius.
const LINGERING_PACES: u64 = 4;
const LINGERING_RADII: f64 = 0.5;
/// The number of fixes whose median is a place.
const PLACE_SAMPLES: usize = 9;

/// The median of some fixes, and their median distance from it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub centre: Point,
    pub spread: f64,
}

impl Place {
    fn of(scales: &Scales, samples: [Point; PLACE_SAMPLES]) -> Self {
        let centre = Point::median(samples);
        let mut distances = samples.map(|it| it.distance(centre, scales.geometry));
        Self { centre, spread: median(&mut distances) }
    }
}

impl Scales {
    /// Returns the median distance that the fixes at an end of a stop wander in two paces.
    fn wandering<'a>(&self, mut fixes: impl Iterator<Item = &'a Waypoint>) -> f64 {
        let Some(start) = fixes.next() else { return 0.0 };
        let mut from = start;
        let near = fixes.take_while(|it| start.ms_to(it) <= 2 * self.stop_ms);
        let unit_ms = (2 * self.stop_ms / PACE_DIVISOR).max(1);
        let mut steps = Vec::with_capacity(PACE_DIVISOR as usize);
        for to in near {
            // Some devices report less often at rest, so a step has the weight of its time.
            let weight = from.ms_to(to) / unit_ms;
            if weight > 0 {
                let length = self.distance(std::mem::replace(&mut from, to), to);
                steps.extend((0..weight).map(|_| length));
            }
        }
        median(&mut steps)
    }

    /// Counts the fixes at an end of a stop with which the object still approaches its place. `fixes` lead inwards from that end,
    /// and the first `growth` of them precede the outermost halt.
    pub(super) fn approach_len<'a>(
        &self,
        fixes: impl DoubleEndedIterator<Item = &'a Waypoint> + Clone,
        growth: usize,
    ) -> Option<usize> {
        let Scales { geometry, stop_ms, stop_radius, .. } = *self;
        let mut inner = fixes.clone().skip(growth).peekable();
        let start = inner.next()?;
        let mut sample = start;
        let span_ms = start.ms_to(fixes.clone().next_back()?).min(2 * stop_ms);
        // In even steps of time, so that a silence has its weight.
        let samples = std::array::from_fn(|index| {
            let ms = span_ms * index as u64 / (PLACE_SAMPLES as u64 - 1);
            while let Some(next) = inner.next_if(|it| start.ms_to(it) <= ms) {
                sample = next;
            }
            sample.point
        });
        let Place { centre, spread } = Place::of(self, samples);
        let pace_ms = stop_ms / PACE_DIVISOR;
        let noise = self.wandering(fixes.clone().skip(growth)).max(spread);
        let noise = (NOISE_MEDIANS * noise).max(NOISE_MIN_RADII * stop_radius);
        let mut later = fixes.clone();
        let stays = |fix: &Waypoint| {
            later.next();
            let mut later = later.clone().peekable();
            (1..=ARRIVAL_PACES).all(|paces| {
                while later.next_if(|it| fix.ms_to(it) < paces * pace_ms).is_some() {}
                later.peek().is_none_or(|it| {
                    fix.ms_to(it) >= stop_ms
                        || it.motion != Motion::Moving && self.distance(fix, it) <= noise
                })
            })
        };
        let mut near_start = fixes.clone().take_while(|it| it.ms_to(start) <= stop_ms);
        let arrival = near_start.position(stays).unwrap_or(0);
        // The last steps are shorter than the noise.
        let nears = |(fix, next): &(&Waypoint, &Waypoint)| {
            let [distance, then] = [fix, next].map(|it| it.point.distance(centre, geometry));
            fix.ms_to(next) <= pace_ms && distance > then.max(spread)
        };
        let steps = fixes.clone().zip(fixes.clone().skip(1)).skip(arrival);
        let arrival = arrival + steps.take_while(nears).count();
        let is_away = |fix: &Waypoint| {
            fix.motion == Motion::Moving
                || fix.point.distance(centre, geometry) > LINGERING_RADII * stop_radius
        };
        let away = (1..).zip(fixes.clone().take(arrival)).filter(|(_, it)| is_away(it));
        let near = away.last().map_or(0, |(count, _)| count);
        let lingering_ms = fixes.clone().nth(near)?.ms_to(fixes.clone().nth(arrival)?);
        Some(if lingering_ms > LINGERING_PACES * pace_ms { near } else { arrival })
    }
}

/// Returns the place of a stop's fixes from an offset on, over the time of a stop. Near its end, earlier fixes count too.
pub(super) fn place_from(scales: &Scales, stop: &[Waypoint], offset: usize) -> Option<Place> {
    let from = stop.get(offset)?.time.0.min(stop.last()?.time.0.saturating_sub(scales.stop_ms));
    let start = stop.partition_point(|it| it.time.0 < from).min(stop.len().saturating_sub(3));
    let end = stop.partition_point(|it| it.time.0 <= from + scales.stop_ms);
    let fixes = stop.get(start..end.max(start + 3).min(stop.len()))?;
    let sample = |index: usize| fixes.get((2 * index + 1) * fixes.len() / (2 * PLACE_SAMPLES));
    let samples = std::array::from_fn(|index| sample(index).map(|it| it.point).unwrap_or_default());
    Some(Place::of(scales, samples))
}
