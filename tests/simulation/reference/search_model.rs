//! The model of trips and visits, as plain functions of a whole track.

use super::{request::Id, trigger::Fence};
use nomad_core::world::Position;

pub const STOP_MS: u64 = 400_000;
pub const STOP_RADIUS: f64 = 0.05;
pub const GAP_MS: u64 = 1_500_000;
const TOLERANCE: f64 = 1e-9;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    pub time_ms: u64,
    pub at: Position,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Visit {
    pub id: Id,
    /// Empty for an area that the search has given itself.
    pub fence: Id,
    pub start_ms: u64,
    pub end_ms: u64,
    pub is_cut_at_start: bool,
    pub is_cut_at_end: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Trip {
    pub id: Id,
    pub kind: String,
    pub first: Sample,
    pub last: Sample,
    pub distance: Approximate,
    pub max_speed: Approximate,
}

/// A number that is equal to those that differ from it by rounding.
#[derive(Debug, Clone, Copy)]
pub struct Approximate(pub f64);

impl PartialEq for Approximate {
    fn eq(&self, other: &Self) -> bool {
        (self.0 - other.0).abs() < TOLERANCE
    }
}

impl Sample {
    pub fn distance(self, other: Self) -> f64 {
        (self.at.x - other.at.x).hypot(self.at.y - other.at.y)
    }
}

/// Returns a track's visits to one fence.
pub fn visits(id: &Id, track: &[Sample], fence_id: &Id, fence: &Fence, buffer: f64) -> Vec<Visit> {
    let mut visits = Vec::new();
    let mut next = 0;
    while let Some(entry) = (next..track.len()).find(|it| fence.distance(track[*it].at) == 0.0) {
        let exit = (entry..track.len()).find(|it| fence.distance(track[*it].at) > buffer);
        visits.push(Visit {
            id: id.clone(),
            fence: fence_id.clone(),
            start_ms: track[entry].time_ms,
            end_ms: track[exit.unwrap_or(track.len() - 1)].time_ms,
            is_cut_at_start: entry == 0,
            is_cut_at_end: exit.is_none(),
        });
        next = exit.unwrap_or(track.len());
    }
    visits
}

/// Returns the parts of an unambiguous track: two successive samples are over two minutes apart, and either have the same position, or
/// are several radii apart.
pub fn trips(id: &Id, track: &[Sample]) -> Vec<Trip> {
    let step_kind = |index: usize| {
        let [from, to] = [track[index], track[index + 1]];
        if from.at != to.at {
            return if to.time_ms - from.time_ms >= GAP_MS { "gap" } else { "trip" };
        }
        let is_here = |sample: &&Sample| sample.at == from.at;
        let arrival = track[..=index].iter().rev().take_while(is_here).last().unwrap();
        let departure = track[index..].iter().take_while(is_here).last().unwrap();
        if departure.time_ms - arrival.time_ms >= STOP_MS { "stop" } else { "trip" }
    };
    let steps = Vec::from_iter(0..track.len().saturating_sub(1));
    let runs = steps.chunk_by(|a, b| step_kind(*a) == step_kind(*b) && step_kind(*a) != "gap");
    let parts = runs.map(|run| part(id, step_kind(run[0]), &track[run[0]..=run[0] + run.len()]));
    // A short halt between two gaps is no trip.
    parts.filter(|part| part.kind != "trip" || part.distance.0 > 0.0).collect()
}

fn part(id: &Id, kind: &str, samples: &[Sample]) -> Trip {
    let speed = |step: &[Sample]| {
        step[0].distance(step[1]) * 1e3 / (step[1].time_ms - step[0].time_ms) as f64
    };
    let max_speed = samples.windows(2).filter(|_| kind == "trip").map(speed).fold(0.0, f64::max);
    Trip {
        id: id.clone(),
        kind: kind.to_owned(),
        first: samples[0],
        last: samples[samples.len() - 1],
        distance: Approximate(samples.windows(2).map(|step| step[0].distance(step[1])).sum()),
        max_speed: Approximate(max_speed),
    }
}
