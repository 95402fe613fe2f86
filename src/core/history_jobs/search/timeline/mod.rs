//! The timeline of a track: its credible positions, each with the kind of the step that leads there (history rule 15).
//!
//! Invariant: a step depends only on the fixes in its [`Context`]. So a part of a track that is read with its
//! context has the same timeline as the whole track, and no stage may carry a state along the track.

#[cfg(test)]
pub(super) mod generated;
mod lengths;
mod outliers;
mod places;
mod silences;
mod stops;
#[cfg(test)]
mod tests;

use std::{ops::Range, sync::Arc};

pub(super) use self::{
    lengths::Noise,
    outliers::{RUN_MS_MAX, run_len},
};
use super::{TripKind, point::Point};
use crate::{
    history::{FieldColumns, Fix, Motion},
    model::{position::Position, time::UnixMs},
    world::Geometry,
};

pub(super) const STOP_DEFAULT_MS: u64 = 300_000;
pub(super) const STOP_RADIUS_DEFAULT_M: f64 = 50.0;
/// A tracker that reports hourly has no gaps.
pub(super) const GAP_DEFAULT_MS: u64 = 5_400_000;
/// A fix that its device calls still may be this many radii from its stop.
const STILL_RADII: f64 = 3.0;
/// The stages look this many times the shortest stop to each side, in total. One step counts as at most `CONTEXT_STEP_STOPS`.
const CONTEXT_STOPS: u64 = 9;
const CONTEXT_STEP_STOPS: u64 = 3;
/// Room for the copies that divide silences.
const COPIES_EXPECTED: usize = 8;

/// The parameters from which all thresholds of a timeline follow.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Scales {
    pub(super) geometry: Geometry,
    /// The highest speed on the ground, per second; infinite if any is credible.
    pub(super) spike_speed: f64,
    /// The shortest stop, and the shortest silence. At most the default, which bounds the context.
    pub(super) stop_ms: u64,
    /// 0 if positions are exact. The timeline then has neither stops nor gaps.
    pub(super) stop_radius: f64,
    pub(super) gap_ms: u64,
}

/// The fixes on one side of a time that determine the timeline there, unless outliers are within its reach.
#[derive(Debug, Clone, Copy)]
pub(super) struct Context {
    /// The time of the last fix.
    pub end: UnixMs,
    /// Up to this time, it is known which fixes are outliers; `None` if the track ends.
    pub credible: Option<UnixMs>,
}

/// A credible fix, or its copy at the other end of a silent stop.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waypoint {
    pub time: UnixMs,
    /// Differs from `time` in a copy.
    fix_time: UnixMs,
    pub at: Position,
    pub point: Point,
    /// How far the fix may be from a place at which the object rests.
    radius: f64,
    motion: Motion,
    /// That of the step from the previous waypoint; `None` if the step belongs to no item.
    pub kind: Option<TripKind>,
}

#[derive(Debug)]
pub struct Timeline {
    scales: Scales,
    /// In order of time.
    pub(super) points: Vec<Waypoint>,
    /// The indexes of each stop's waypoints, in order.
    stops: Vec<Range<usize>>,
    /// Those of the hours that have the fixes, if the analysis needs them.
    pub(super) fields: Vec<Arc<FieldColumns>>,
}

impl Waypoint {
    fn ms_to(&self, other: &Self) -> u64 {
        self.time.0.abs_diff(other.time.0)
    }
}

impl Scales {
    /// Returns the defaults. On a plane, positions are exact.
    pub(super) fn of(geometry: Geometry) -> Self {
        Self {
            geometry,
            spike_speed: f64::INFINITY,
            stop_ms: STOP_DEFAULT_MS,
            stop_radius: if geometry == Geometry::Earth { STOP_RADIUS_DEFAULT_M } else { 0.0 },
            gap_ms: GAP_DEFAULT_MS,
        }
    }

    fn distance(&self, from: &Waypoint, to: &Waypoint) -> f64 {
        from.point.distance(to.point, self.geometry)
    }

    /// Returns a bound on the distance between a fix of a stop and the stop's place, at the default limit of accuracy.
    pub(super) fn drift_max(&self) -> f64 {
        3.0 * STILL_RADII * self.stop_radius
    }

    /// Takes the times of the waypoints on one side of `edge`, the nearest first. Returns the last that the steps at `edge` depend on.
    pub(super) fn reach(
        &self,
        edge: UnixMs,
        times: &mut impl Iterator<Item = UnixMs>,
    ) -> Option<UnixMs> {
        let unit_ms = self.stop_ms.max(lengths::REACH_MS / CONTEXT_STOPS);
        let mut left_ms = if self.stop_radius > 0.0 { CONTEXT_STOPS * unit_ms } else { 0 };
        let mut last = edge;
        times.find(|time| {
            let step_ms = time.0.abs_diff(std::mem::replace(&mut last, *time).0);
            left_ms = left_ms.saturating_sub(step_ms.min(CONTEXT_STEP_STOPS * unit_ms));
            left_ms == 0
        })
    }

    /// Like [`reach`](Self::reach), for fixes of which some may be outliers. Returns `None` if more are needed.
    pub(super) fn context(
        &self,
        edge: UnixMs,
        mut times: impl Iterator<Item = UnixMs> + Clone,
    ) -> Option<Context> {
        let credible = self.reach(edge, &mut times)?;
        let end = match self.stop_radius == 0.0 && self.spike_speed.is_infinite() {
            // The fix after the first tells that the track does not end there.
            true => times.next()?,
            false => times.nth(outliers::reach(times.clone()) - 1)?,
        };
        Some(Context { credible: Some(credible), end })
    }

    fn waypoint(&self, &Fix { time, at, accuracy, motion }: &Fix) -> Waypoint {
        let radii = if motion.is_still() { STILL_RADII } else { 1.0 };
        Waypoint {
            time,
            fix_time: time,
            at,
            point: Point::of(self.geometry, at),
            // A third of all fixes are further off than their accuracy.
            radius: (radii * self.stop_radius).max(2.0 * accuracy),
            motion,
            kind: Some(TripKind::Trip),
        }
    }
}

impl Timeline {
    /// `fixes` are in order of time.
    pub(super) fn of<'a>(scales: Scales, fixes: impl Iterator<Item = &'a Fix> + Clone) -> Self {
        // Collecting from nested iterators takes twice as long.
        let mut points = Vec::with_capacity(fixes.clone().count() + COPIES_EXPECTED);
        fixes.for_each(|fix| points.push(scales.waypoint(fix)));
        outliers::remove(&scales, &mut points);
        let mut timeline = Self { scales, points, stops: Vec::new(), fields: Vec::new() };
        if scales.stop_radius > 0.0 {
            silences::divide(&scales, &mut timeline.points);
            timeline.stops = stops::find(&scales, &timeline.points);
            timeline.mark_stops();
            timeline.mark_gaps();
        }
        if let Some(first) = timeline.points.first_mut() {
            first.kind = None;
        }
        debug_assert!(timeline.points.is_sorted_by(|a, b| a.time < b.time));
        debug_assert!(timeline.stops.is_sorted_by(|a, b| a.end <= b.start));
        timeline
    }

    fn mark_stops(&mut self) {
        for stop in &self.stops {
            let steps = self.points.get_mut(stop.start + 1..stop.end).unwrap_or_default();
            steps.iter_mut().for_each(|it| it.kind = Some(TripKind::Stop));
        }
    }

    fn mark_gaps(&mut self) {
        let scales = self.scales;
        let is_connected = |from: &Waypoint, to: &Waypoint| {
            from.ms_to(to) < scales.gap_ms
                || to.kind == Some(TripKind::Stop)
                || scales.distance(from, to) <= scales.stop_radius
        };
        for part in self.points.chunk_by_mut(is_connected) {
            let Some((first, rest)) = part.split_first_mut() else { continue };
            first.kind = Some(TripKind::Gap);
            // A short halt between two gaps is neither a stop nor a trip.
            let is_halt = rest.iter().all(|it| {
                first.ms_to(it) < scales.stop_ms && scales.distance(first, it) <= it.radius
            });
            if is_halt {
                rest.iter_mut().for_each(|it| it.kind = None);
            }
        }
    }

    /// Returns the step to a waypoint.
    pub(super) fn step(&self, index: usize) -> Option<&[Waypoint; 2]> {
        self.points.get(index.checked_sub(1)?..)?.first_chunk()
    }

    /// Returns whether the step to a waypoint is a silence, or the travel in one.
    pub(super) fn is_straight(&self, index: usize) -> bool {
        self.step(index).is_some_and(|[from, to]| {
            to.kind == Some(TripKind::Gap) || to.fix_time.0 - from.fix_time.0 >= self.scales.stop_ms
        })
    }

    /// If a waypoint belongs to a stop, returns where the object rests from then on, and how far off that place may be.
    pub(super) fn rest_at(&self, index: usize) -> Option<(Position, f64)> {
        let stop = self.stops.get(self.stops.partition_point(|it| it.end <= index))?;
        let offset = index.checked_sub(stop.start)?;
        let place = places::place_from(&self.scales, self.points.get(stop.clone())?, offset)?;
        let uncertainty = (3.0 * place.spread).min(self.scales.stop_radius);
        Some((place.centre.position(self.scales.geometry), uncertainty))
    }
}
