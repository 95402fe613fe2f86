//! Divides a clean track into trips, stops and gaps.
//!
//! Successive samples form a *cluster* while they are within the radius of their mean. A cluster that lasts long enough is a stop.
//! The samples of any other cluster belong to a trip.

use std::collections::VecDeque;

use strum::IntoStaticStr;

use super::{
    Analysis, Item, ItemKey, SubjectItems,
    cleaning::Waypoint,
    point::Point,
    query::{check_duration, check_length},
};
use crate::{
    model::{object::ObjectId, position::Position, time::UnixMs},
    trigger::TriggerError,
    world::Geometry,
};

const STOP_DEFAULT_MS: u64 = 300_000;
const STOP_RADIUS_DEFAULT_M: f64 = 50.0;
const GAP_DEFAULT_MS: u64 = 3_600_000;
/// A cluster survives an excursion that is shorter than a stop, has at most this many samples, and stays within this many radii.
const EXCURSION_LEN_MAX: usize = 600;
const DRIFT_RADII_MAX: f64 = 2.0;
/// Beyond those radii, the excursion may have this many outliers. Each run of them must lie within this time of a nearer sample.
const OUTLIERS_MAX: usize = 3;
const OUTLIERS_MS_MAX: u64 = 60_000;
/// A silent stop may end this many radii from the mean, which still has the approach. Without a limit, any slow journey would be one stop.
const SILENT_RADII_MAX: f64 = 3.0;
/// The shortest time over which a speed is measured.
const SPEED_WINDOW_MS: u64 = 10_000;

/// What counts as a stop and as a gap. `None` selects the default.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[non_exhaustive]
pub struct TripOptions {
    /// The shortest stop: one second to one day, by default five minutes.
    pub stop_ms: Option<u64>,
    /// The radius of a stop. On Earth, by default 50 metres; on a plane, it is required.
    pub stop_radius: Option<f64>,
    /// The time without a sample that is a gap: one second to 32 days, by default one hour.
    pub gap_ms: Option<u64>,
}

/// The kind of a part of a track.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
#[non_exhaustive]
pub enum TripKind {
    /// The object has moved.
    Trip,
    /// It has stayed in one place.
    Stop,
    /// It has not reported, and was elsewhere afterwards.
    Gap,
}

/// A trip, a stop or a gap.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Trip {
    /// The object.
    pub id: ObjectId,
    /// What the object has done.
    pub kind: TripKind,
    /// The time of the first sample.
    pub start: UnixMs,
    /// The time of the last sample, with which the next part starts.
    pub end: UnixMs,
    /// The first position. A stop has its centre as both, which its trips share.
    pub first: Position,
    /// The last position.
    pub last: Position,
    /// The length of a trip, 0 for a stop, and the straight line for a gap. On Earth, in metres.
    pub distance: f64,
    /// A trip's highest speed over ten seconds or more, per second; else 0.
    pub max_speed: f64,
}

impl Item for Trip {
    fn key(&self) -> ItemKey {
        ItemKey { start: self.start, fence: None }
    }
}

/// An end of a part.
#[derive(Debug, Clone, Copy)]
struct End {
    time: UnixMs,
    at: Position,
    point: Point,
}

/// A trip so far.
#[derive(Debug, Clone, Copy)]
struct Path {
    start: End,
    /// The length grows in steps of at least the radius, so that jitter adds none. This is the end of the last step.
    anchor: Point,
    distance: f64,
    speed_window_start: End,
    max_speed: f64,
}

#[derive(Debug)]
struct Cluster {
    mean: Point,
    count: u32,
    since: UnixMs,
    last: End,
    /// The trip that ends here if this is a stop, and the trip through the cluster if it is none.
    arrival: Path,
    passage: Path,
}

#[derive(Debug, Clone, Copy)]
pub struct Trips {
    geometry: Geometry,
    stop_ms: u64,
    stop_radius: f64,
    gap_ms: u64,
}

#[derive(Debug, Default)]
pub struct TripState {
    cluster: Option<Cluster>,
    /// The samples since the cluster's last one, and the number of outliers among them.
    outside: Vec<End>,
    outliers: usize,
    /// The samples that are to be examined again, since their cluster has ended without them.
    queue: VecDeque<End>,
}

impl Path {
    fn starting_at(start: End) -> Self {
        Self {
            start,
            anchor: start.point,
            distance: 0.0,
            speed_window_start: start,
            max_speed: 0.0,
        }
    }
}

impl Trips {
    pub fn new(geometry: Geometry, options: TripOptions) -> Result<Self, TriggerError> {
        let TripOptions { stop_ms, stop_radius, gap_ms } = options;
        let missing = || {
            TriggerError::invalid(
                "stopRadius",
                "is missing; a plane has no default, so give it in the world's units",
            )
        };
        let default = (geometry == Geometry::Earth).then_some(STOP_RADIUS_DEFAULT_M);
        Ok(Self {
            geometry,
            stop_ms: check_duration("stopMs", stop_ms.unwrap_or(STOP_DEFAULT_MS), 1)?,
            stop_radius: check_length("stopRadius", stop_radius.or(default).ok_or_else(missing)?)?,
            gap_ms: check_duration("gapMs", gap_ms.unwrap_or(GAP_DEFAULT_MS), 32)?,
        })
    }

    fn extend(&self, path: &mut Path, to: &End) {
        let step = path.anchor.distance(to.point, self.geometry);
        if step >= self.stop_radius {
            path.distance += step;
            path.anchor = to.point;
        }
        self.measure_speed(path, to);
    }

    fn measure_speed(&self, path: &mut Path, to: &End) {
        if to.time.0 >= path.speed_window_start.time.0 + SPEED_WINDOW_MS {
            let from = std::mem::replace(&mut path.speed_window_start, *to);
            let distance = from.point.distance(to.point, self.geometry);
            path.max_speed = path.max_speed.max(speed(distance, &from, to));
        }
    }

    fn trip(&self, id: &ObjectId, path: &Path, end: &End) -> Option<Trip> {
        let mut path = *path;
        self.measure_speed(&mut path, end);
        let distance = path.distance + path.anchor.distance(end.point, self.geometry);
        (path.start.time < end.time).then(|| Trip {
            distance,
            max_speed: path.max_speed.max(speed(distance, &path.start, end)),
            ..part(id, TripKind::Trip, &path.start, end)
        })
    }

    /// Ends a trip at the last sample before a gap or the range's end. One that has not left its place is none.
    fn interrupt(&self, path: &Path, last: &End, items: &mut SubjectItems<Trip>) {
        if let Some(trip) =
            self.trip(&items.id, path, last).filter(|it| it.distance >= self.stop_radius)
        {
            items.add(trip);
        }
    }

    fn is_outlier(&self, cluster: &Cluster, sample: &End) -> bool {
        cluster.mean.distance(sample.point, self.geometry) > DRIFT_RADII_MAX * self.stop_radius
    }

    /// Returns whether two successive samples are a stop by themselves. Many devices report nothing at rest, and next only after some distance.
    fn is_silent_stop(&self, from: &End, to: &End) -> bool {
        to.time.0 - from.time.0 >= self.stop_ms
            && from.point.distance(to.point, self.geometry) <= 2.0 * self.stop_radius
    }

    /// Returns whether the excursion may end in its cluster. It has just got a sample, which is no outlier if `is_near`.
    fn may_return(&self, state: &TripState, cluster: &Cluster, is_near: bool) -> bool {
        let Some((latest, earlier)) = state.outside.split_last() else { return true };
        let Some((first, last)) = earlier.first().zip(earlier.last()) else { return true };
        // A receiver that is switched on or off has a near sample on only one side of its outliers.
        let is_run_brief = || {
            let run_len =
                earlier.iter().rev().take_while(|it| self.is_outlier(cluster, it)).count();
            let (before, run) = earlier.split_at(earlier.len() - run_len);
            run.first().is_none_or(|first| {
                let away_ms = last.time.0 - before.last().unwrap_or(&cluster.last).time.0;
                away_ms.min(latest.time.0 - first.time.0) <= OUTLIERS_MS_MAX.min(self.stop_ms)
            })
        };
        earlier.len() <= EXCURSION_LEN_MAX
            && state.outliers <= OUTLIERS_MAX
            && last.time.0 - first.time.0 < self.stop_ms
            && (state.outliers == 0 || !is_near || is_run_brief())
    }

    fn examine(&self, state: &mut TripState, sample: End, items: &mut SubjectItems<Trip>) {
        let Some(cluster) = &state.cluster else {
            state.cluster = Some(self.cluster_at(Path::starting_at(sample), sample));
            return;
        };
        let distance = cluster.mean.distance(sample.point, self.geometry);
        let previous = state.outside.last().unwrap_or(&cluster.last);
        let has_rested = distance > self.stop_radius && self.is_silent_stop(previous, &sample);
        let is_near = distance <= DRIFT_RADII_MAX * self.stop_radius;
        // A single sample has no outliers. Otherwise each sample of a drive would be examined four times.
        if cluster.count == 1 && state.outside.is_empty() && !is_near {
            state.cluster = Some(self.cluster_after(cluster, sample, items));
            return;
        }
        state.outside.push(sample);
        if has_rested && state.outside.len() > 1 {
            // The stop belongs to the cluster of the previous sample.
            return self.leave(state, items);
        }
        if has_rested && distance <= SILENT_RADII_MAX * self.stop_radius {
            return self.join(state);
        }
        state.outliers += usize::from(!is_near);
        if !self.may_return(state, cluster, is_near) {
            self.leave(state, items);
        } else if distance <= self.stop_radius {
            self.join(state);
        }
    }

    /// Adds an excursion that has ended to its cluster. The mean follows a drift, since it may have begun on the approach.
    fn join(&self, state: &mut TripState) {
        let Some(cluster) = &mut state.cluster else { return };
        for sample in state.outside.drain(..) {
            self.extend(&mut cluster.passage, &sample);
            if state.outliers == 0 || !self.is_outlier(cluster, &sample) {
                cluster.count += 1;
                cluster.mean = cluster.mean.towards(sample.point, 1.0 / f64::from(cluster.count));
            }
            cluster.last = sample;
        }
        state.outliers = 0;
    }

    fn cluster_at(&self, arrival: Path, sample: End) -> Cluster {
        let mut passage = arrival;
        self.extend(&mut passage, &sample);
        Cluster { mean: sample.point, count: 1, since: sample.time, last: sample, arrival, passage }
    }

    /// Ends the cluster, and begins that of the excursion's first sample. The other samples are examined again.
    fn leave(&self, state: &mut TripState, items: &mut SubjectItems<Trip>) {
        state.outliers = 0;
        state.outside.drain(..).rev().for_each(|sample| state.queue.push_front(sample));
        let Some((cluster, next)) = state.cluster.as_ref().zip(state.queue.pop_front()) else {
            return;
        };
        state.cluster = Some(self.cluster_after(cluster, next, items));
    }

    /// Ends a cluster, and returns that of the next sample.
    fn cluster_after(
        &self,
        cluster: &Cluster,
        next: End,
        items: &mut SubjectItems<Trip>,
    ) -> Cluster {
        let Departure { mut path, last } = self.close(cluster, items);
        if next.time.0 - last.time.0 >= self.gap_ms {
            self.interrupt(&path, &last, items);
            let distance = last.point.distance(next.point, self.geometry);
            items.add(Trip { distance, ..part(&items.id, TripKind::Gap, &last, &next) });
            path = Path::starting_at(next);
        }
        self.cluster_at(path, next)
    }

    /// If the cluster is a stop, adds the trip to it and the stop.
    fn close(&self, cluster: &Cluster, items: &mut SubjectItems<Trip>) -> Departure {
        if cluster.last.time.0 - cluster.since.0 < self.stop_ms {
            return Departure { path: cluster.passage, last: cluster.last };
        }
        let first = End {
            time: cluster.since,
            at: cluster.mean.position(self.geometry),
            point: cluster.mean,
        };
        let last = End { time: cluster.last.time, ..first };
        if let Some(trip) = self.trip(&items.id, &cluster.arrival, &first) {
            items.add(trip);
        }
        items.add(part(&items.id, TripKind::Stop, &first, &last));
        Departure { path: Path::starting_at(last), last }
    }

    fn examine_queue(&self, state: &mut TripState, items: &mut SubjectItems<Trip>) {
        while let Some(sample) = state.queue.pop_front() {
            self.examine(state, sample, items);
        }
    }
}

/// The trip that goes on after a cluster, and its last point.
struct Departure {
    path: Path,
    last: End,
}

fn speed(distance: f64, from: &End, to: &End) -> f64 {
    distance * 1e3 / (to.time.0 - from.time.0) as f64
}

fn part(id: &ObjectId, kind: TripKind, start: &End, end: &End) -> Trip {
    Trip {
        id: id.clone(),
        kind,
        start: start.time,
        end: end.time,
        first: start.at,
        last: end.at,
        distance: 0.0,
        max_speed: 0.0,
    }
}

impl Analysis for Trips {
    type Item = Trip;
    type State = TripState;

    fn add(
        &self,
        state: &mut TripState,
        sample: &Waypoint,
        items: &mut SubjectItems<Trip>,
        _: &mut crate::world::StepBudget,
    ) {
        self.examine(state, End { time: sample.time, at: sample.at, point: sample.point }, items);
        self.examine_queue(state, items);
    }

    fn finish(&self, mut state: TripState, items: &mut SubjectItems<Trip>) {
        while !state.outside.is_empty() {
            self.leave(&mut state, items);
            self.examine_queue(&mut state, items);
        }
        if let Some(cluster) = &state.cluster {
            let Departure { path, last } = self.close(cluster, items);
            self.interrupt(&path, &last, items);
        }
    }
}
