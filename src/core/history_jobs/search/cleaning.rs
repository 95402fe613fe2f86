//! Skips the inaccurate samples and the spikes of a track.
//!
//! Invariant: whether a sample is skipped depends only on its [`NEIGHBOURS`] on each side within [`CONTEXT_MS`]. So a search
//! may leave out the hours that are further away, and a bad sample cannot discard the rest of a track.

use super::point::Point;
use crate::{
    history::Fix,
    model::{position::Position, time::UnixMs},
    world::Geometry,
};

/// Maximum number of samples in a spike.
const SPIKE_LEN_MAX: usize = 3;
/// A spike at an end of a track has one jump. It must border on more consistent samples than it has itself.
const NEIGHBOURS: usize = 2 * SPIKE_LEN_MAX;
/// Less than the hour of a segment.
const CONTEXT_MS: u64 = 1_800_000;
/// Over a shorter time, the noise of two positions looks like a high speed.
const STEP_MS_MIN: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Cleaning {
    pub geometry: Geometry,
    pub max_accuracy: f64,
    /// The speed above which a step is a jump, per second.
    pub spike_speed: f64,
}

/// An accurate sample.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Waypoint {
    pub(super) time: UnixMs,
    pub(super) at: Position,
    pub(super) point: Point,
    /// Whether the step from the previous one is a jump.
    is_after_jump: bool,
}

#[derive(Debug)]
pub(super) struct Cleaner {
    cleaning: Cleaning,
    /// The last samples that are decided, and then the others.
    window: Vec<Waypoint>,
    decided: usize,
}

impl Cleaning {
    fn is_jump(&self, from: &Waypoint, to: &Waypoint) -> bool {
        let seconds = (to.time.0 - from.time.0).max(STEP_MS_MIN) as f64 / 1e3;
        from.point.distance(to.point, self.geometry) > self.spike_speed * seconds
    }

    /// Returns whether a run of samples is a spike. `before` and `after` have the rest of the context.
    fn is_spike(&self, before: &[Waypoint], first: &Waypoint, after: &[Waypoint]) -> bool {
        let is_consistent = |run: Option<&[Waypoint; SPIKE_LEN_MAX + 1]>| {
            run.is_some_and(|[_, rest @ ..]| rest.iter().all(|it| !it.is_after_jump))
        };
        match (before.last(), after.first()) {
            (Some(previous), Some(next)) => {
                first.is_after_jump && next.is_after_jump && !self.is_jump(previous, next)
            }
            (None, Some(next)) => next.is_after_jump && is_consistent(after.first_chunk()),
            (Some(_), None) => first.is_after_jump && is_consistent(before.last_chunk()),
            (None, None) => false,
        }
    }

    fn is_in_spike(&self, window: &[Waypoint], index: usize) -> bool {
        let start = index.saturating_sub(NEIGHBOURS);
        let near = window.get(start..window.len().min(index + NEIGHBOURS + 1)).unwrap_or_default();
        let Some(own) = window.get(index).filter(|_| near.iter().any(|it| it.is_after_jump)) else {
            return false;
        };
        let skipped = near.partition_point(|it| it.time.0 + CONTEXT_MS < own.time.0);
        let end = near.partition_point(|it| it.time.0 <= own.time.0 + CONTEXT_MS);
        let context = near.get(skipped..end).unwrap_or_default();
        let index = index - start - skipped;
        (index.saturating_sub(SPIKE_LEN_MAX - 1)..=index).any(|first| {
            let (before, rest) = context.split_at(first);
            let afters = (index + 1..=first + SPIKE_LEN_MAX).filter_map(|next| context.get(next..));
            rest.first()
                .is_some_and(|first| { afters }.any(|after| self.is_spike(before, first, after)))
        })
    }
}

impl Cleaner {
    pub fn new(cleaning: Cleaning) -> Self {
        Self { cleaning, window: Vec::new(), decided: 0 }
    }

    /// Takes the next samples, in order of time.
    pub fn add(&mut self, fixes: &[Fix]) {
        self.window.reserve(fixes.len());
        for &Fix { time, at, .. } in
            fixes.iter().filter(|fix| fix.accuracy <= self.cleaning.max_accuracy)
        {
            let mut next = Waypoint {
                time,
                at,
                point: Point::of(self.cleaning.geometry, at),
                is_after_jump: false,
            };
            next.is_after_jump =
                self.window.last().is_some_and(|last| self.cleaning.is_jump(last, &next));
            self.window.push(next);
        }
    }

    /// Passes on the clean samples that can be decided, given that no further sample is earlier than `horizon`. Stops early
    /// once `take` returns `false`, and then returns `false` too.
    pub fn decide(&mut self, horizon: UnixMs, mut take: impl FnMut(&Waypoint) -> bool) -> bool {
        while let Some(next) = self.window.get(self.decided)
            && (self.decided + NEIGHBOURS < self.window.len()
                || next.time.0 + CONTEXT_MS < horizon.0)
        {
            let goes_on = self.cleaning.is_in_spike(&self.window, self.decided) || take(next);
            self.decided += 1;
            if !goes_on {
                return false;
            }
        }
        let forgotten = self.decided.saturating_sub(NEIGHBOURS);
        self.window.drain(..forgotten);
        self.decided -= forgotten;
        true
    }

    pub fn undecided(&self) -> impl Iterator<Item = &Waypoint> {
        self.window.iter().skip(self.decided)
    }
}
