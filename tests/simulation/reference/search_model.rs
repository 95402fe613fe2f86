//! The model of trips and visits, as plain functions of a whole track.

use std::ops::RangeInclusive;

use super::{request::Id, trigger::Fence};
use nomad_core::world::Position;

pub const STOP_MS: u64 = 400_000;
pub const STOP_RADIUS: f64 = 0.05;
pub const GAP_MS: u64 = 750_000;
pub const SILENCE_MS: u64 = 300_000;
const TOLERANCE: f64 = 1e-9;

/// In Unix milliseconds.
pub type Times = RangeInclusive<u64>;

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
    pub straight_distance: Approximate,
    pub is_cut_at_start: bool,
    pub is_cut_at_end: bool,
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

    /// Returns the point of a step that is nearest to a time.
    fn within([first, last]: &[Self; 2], time_ms: u64) -> Self {
        let time_ms = time_ms.clamp(first.time_ms, last.time_ms);
        let share = (time_ms - first.time_ms) as f64 / (last.time_ms - first.time_ms) as f64;
        let between = |from: f64, to: f64| from + (to - from) * share;
        let at = Position { x: between(first.at.x, last.at.x), y: between(first.at.y, last.at.y) };
        Self { time_ms, at }
    }
}

impl Visit {
    /// Returns what a range has of the visit. Unless the visit has no length, touching the range is not enough.
    pub fn cut(self, range: &Times) -> Option<Self> {
        let (from, to) = (*range.start(), *range.end());
        let Self { start_ms, end_ms, .. } = self;
        let overlaps = start_ms < to && end_ms > from;
        (overlaps || start_ms == end_ms && (start_ms == from || (from..to).contains(&start_ms)))
            .then(|| Self {
                start_ms: start_ms.max(from),
                end_ms: end_ms.min(to),
                is_cut_at_start: self.is_cut_at_start || start_ms < from,
                is_cut_at_end: self.is_cut_at_end || end_ms > to,
                ..self
            })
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
/// are several radii apart. The travel in a silence leaves no time for a stop.
pub fn trips(id: &Id, track: &[Sample], range: &Times) -> Vec<Trip> {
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
    let parts = runs.map(|run| (step_kind(run[0]), &track[run[0]..=run[0] + run.len()]));
    // A short halt between two gaps is no trip.
    let parts =
        parts.filter(|(kind, all)| *kind != "trip" || all.iter().any(|it| it.at != all[0].at));
    parts.filter_map(|(kind, samples)| part(id, kind, samples, range)).collect()
}

/// Returns what the range has of these samples.
fn part(id: &Id, kind: &str, samples: &[Sample], range: &Times) -> Option<Trip> {
    let (from, to) = (*range.start(), *range.end());
    let steps = samples.array_windows().filter(|[a, b]| a.time_ms < to && b.time_ms > from);
    let cut = |step: &[Sample; 2]| [from, to].map(|time_ms| Sample::within(step, time_ms));
    let length = |step| {
        let [first, last] = cut(step);
        first.distance(last)
    };
    let duration_ms = |[a, b]: &[Sample; 2]| b.time_ms - a.time_ms;
    let speed = |step @ [a, b]: &[Sample; 2]| a.distance(*b) * 1e3 / duration_ms(step) as f64;
    let straight = steps.clone().filter(|step| duration_ms(step) >= SILENCE_MS);
    Some(Trip {
        id: id.clone(),
        kind: kind.to_owned(),
        first: cut(steps.clone().next()?)[0],
        last: cut(steps.clone().next_back()?)[1],
        distance: Approximate(steps.clone().map(length).sum()),
        max_speed: Approximate(steps.filter(|_| kind == "trip").map(speed).fold(0.0, f64::max)),
        straight_distance: Approximate(straight.map(length).sum()),
        is_cut_at_start: samples[0].time_ms < from,
        is_cut_at_end: samples[samples.len() - 1].time_ms > to,
    })
}
