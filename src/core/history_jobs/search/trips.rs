//! Joins the steps of a timeline into trips, stops and gaps, and cuts those at the range and its periods.

use std::{collections::BTreeMap, sync::Arc};

use smallvec::SmallVec;
use strum::IntoStaticStr;

use super::{
    Analysis, Cuts, Divisible, Item, ItemKey, SearchFences, SubjectItems,
    point::Point,
    query::{check_duration, check_length},
    timeline::{Noise, Scales, Timeline, Waypoint},
};
use crate::{
    history::{FieldColumns, FieldSummaries, FieldSummary, TimeRange},
    model::{object::ObjectId, position::Position, time::UnixMs},
    trigger::TriggerError,
    world::{Geometry, StepBudget},
};

/// Maximum number of fences that a stop names.
const STOP_FENCES_MAX: usize = 16;

/// What counts as a stop and as a gap. `None` selects the default.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[non_exhaustive]
pub struct TripOptions {
    /// The shortest stop: one second to one day, by default five minutes.
    pub stop_ms: Option<u64>,
    /// The radius of a stop. On Earth, by default 50 metres; on a plane, it is required.
    pub stop_radius: Option<f64>,
    /// The time without a sample that is a gap if the object is far away afterwards: one second to 32 days, by default 90 minutes.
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
    /// It has not reported, and was far away afterwards.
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
    /// When the item begins, or else the range.
    pub start: UnixMs,
    /// When the item ends and the next begins, or else the end of the range.
    pub end: UnixMs,
    /// The first position. A stop has its centre as both, which its trips share.
    pub first: Position,
    /// The last position.
    pub last: Position,
    /// The length of a trip, 0 for a stop, and the straight line for a gap. On Earth, in metres.
    pub distance: f64,
    /// A trip's highest speed over ten seconds or more, per second; else 0.
    pub max_speed: f64,
    /// The part of `distance` that is a straight line between positions which are five minutes or more apart, or a shorter `stop_ms`.
    pub straight_distance: f64,
    /// Whether the item has begun before the range.
    pub is_cut_at_start: bool,
    /// Whether the item continues after the range.
    pub is_cut_at_end: bool,
    /// The recorded fields that the object has reported, by name.
    pub fields: BTreeMap<Arc<str>, FieldSummary>,
    /// In a search with fences, the first 16 that contain a stop's centre.
    pub fences: Vec<ObjectId>,
    /// Whether further fences contain it.
    pub has_more_fences: bool,
}

impl Item for Trip {
    fn key(&self) -> ItemKey {
        ItemKey { start: self.start, fence: None }
    }
}

#[derive(Debug)]
pub struct Trips {
    scales: Scales,
    /// May exceed the timeline's. A shorter stop is then part of a trip.
    stop_ms: u64,
    fences: Option<SearchFences>,
    cuts: Cuts,
}

/// What one period has of a part.
#[derive(Debug)]
struct Piece {
    range: TimeRange,
    distance: f64,
    straight_distance: f64,
    max_speed: f64,
    fields: FieldSummaries,
    /// `fields` covers the range up to this time.
    summarized: UnixMs,
}

/// Successive steps of one kind. The times are uncut, and the other fields describe the part in the range.
#[derive(Debug)]
struct Part {
    kind: TripKind,
    start: UnixMs,
    end: UnixMs,
    /// The first and the last position; `None` while no step is in the range.
    ends: Option<[Position; 2]>,
    pieces: SmallVec<Piece, 1>,
    /// Whether it has a step that is not part of a stop.
    has_travel: bool,
    /// The mean of a stop's positions, and their number.
    centre: Point,
    count: u32,
}

#[derive(Debug, Default)]
pub struct TripState {
    /// The part before the present one. It may yet be continued, or get a stop's centre.
    previous: Option<Part>,
    present: Option<Part>,
    noise: Noise,
}

impl Part {
    fn new(kind: TripKind, start: UnixMs) -> Self {
        Self {
            kind,
            start,
            end: start,
            ends: None,
            pieces: SmallVec::new(),
            has_travel: kind != TripKind::Stop,
            centre: Point::default(),
            count: 0,
        }
    }

    fn add_position(&mut self, point: Point) {
        self.count += 1;
        self.centre = self.centre.towards(point, 1.0 / f64::from(self.count));
    }

    /// Extends the part by a range in one period, and returns the piece of that period.
    #[inline]
    fn extend(&mut self, range: TimeRange, cuts: &Cuts) -> Option<&mut Piece> {
        match self.pieces.last_mut() {
            Some(piece) if cuts.0.binary_search(&range.from).is_err() => piece.range.to = range.to,
            _ => self.pieces.push(Piece {
                range,
                distance: 0.0,
                straight_distance: 0.0,
                max_speed: 0.0,
                fields: FieldSummaries::new(),
                summarized: range.from,
            }),
        }
        self.pieces.last_mut()
    }

    fn append(&mut self, next: Self, cuts: &Cuts) {
        self.end = next.end;
        self.ends = match (self.ends, next.ends) {
            (Some([first, _]), Some([_, last])) => Some([first, last]),
            (own, next) => own.or(next),
        };
        self.has_travel |= next.has_travel;
        for later in next.pieces {
            let Some(piece) = self.extend(later.range, cuts) else { continue };
            piece.distance += later.distance;
            piece.straight_distance += later.straight_distance;
            piece.max_speed = piece.max_speed.max(later.max_speed);
            later.fields.into_iter().for_each(|(name, it)| it.append_to(&mut piece.fields, &name));
        }
    }
}

impl Trips {
    pub fn new(geometry: Geometry, options: TripOptions) -> Result<Self, TriggerError> {
        let TripOptions { stop_ms, stop_radius, gap_ms } = options;
        let defaults = Scales::of(geometry);
        let missing = || {
            TriggerError::invalid(
                "stopRadius",
                "is missing; a plane has no default, so give it in the world's units",
            )
        };
        let stop_radius = stop_radius.or(Some(defaults.stop_radius).filter(|it| *it > 0.0));
        let stop_ms = check_duration("stopMs", stop_ms.unwrap_or(defaults.stop_ms), 1)?;
        let scales = Scales {
            stop_ms: stop_ms.min(defaults.stop_ms),
            stop_radius: check_length("stopRadius", stop_radius.ok_or_else(missing)?)?,
            gap_ms: check_duration("gapMs", gap_ms.unwrap_or(defaults.gap_ms), 32)?,
            ..defaults
        };
        Ok(Self { scales, stop_ms, fences: None, cuts: Cuts::default() })
    }

    /// Makes each stop name the fences that contain it.
    #[must_use]
    pub fn with_fences(self, fences: SearchFences) -> Self {
        Self { fences: Some(fences), ..self }
    }

    fn add_items(&self, part: Part, items: &mut SubjectItems<Trip>, steps: &mut StepBudget) {
        let Some([first, last]) = part.ends else { return };
        if part.kind == TripKind::Trip && !part.has_travel {
            return;
        }
        let fences = self.fences.as_ref().filter(|_| part.kind == TripKind::Stop);
        let around =
            fences.map(|it| it.containing(first, Some(&items.id), steps)).unwrap_or_default();
        for Piece { range, distance, straight_distance, max_speed, fields, .. } in part.pieces {
            items.add(Trip {
                id: items.id.clone(),
                kind: part.kind,
                start: range.from,
                end: range.to,
                first,
                last,
                distance: distance.max(straight_distance),
                max_speed,
                straight_distance,
                is_cut_at_start: part.start < range.from,
                is_cut_at_end: part.end > range.to,
                fields,
                fences: around.iter().take(STOP_FENCES_MAX).map(|it| it.id.clone()).collect(),
                has_more_fences: around.len() > STOP_FENCES_MAX,
            });
        }
    }

    /// Returns the position at a time of a step.
    fn position(&self, [from, to]: &[Waypoint; 2], time: UnixMs) -> Position {
        match time {
            _ if time <= from.time || from.at == to.at => from.at,
            _ if time >= to.time => to.at,
            _ => {
                let fraction = (time.0 - from.time.0) as f64 / (to.time.0 - from.time.0) as f64;
                from.point.towards(to.point, fraction).position(self.scales.geometry)
            }
        }
    }

    /// Ends the present part.
    fn close(&self, state: &mut TripState, items: &mut SubjectItems<Trip>, steps: &mut StepBudget) {
        let Some(mut part) = state.present.take() else { return };
        if part.kind == TripKind::Stop {
            if self.lead_ms() > 0 && part.end.0 - part.start.0 < self.stop_ms {
                part.kind = TripKind::Trip;
            } else if let Some(ends) = &mut part.ends {
                *ends = [part.centre.position(self.scales.geometry); 2];
            }
        }
        if let Some(previous) = state.previous.as_mut().filter(|it| it.end == part.start) {
            match (previous.kind, &mut previous.ends, part.kind, &mut part.ends) {
                (TripKind::Trip, _, TripKind::Trip, _) => return previous.append(part, &self.cuts),
                (TripKind::Stop, Some([_, centre]), _, Some([first, _])) => *first = *centre,
                (_, Some([_, last]), TripKind::Stop, Some([centre, _])) => *last = *centre,
                _ => {}
            }
        }
        if let Some(previous) = state.previous.replace(part) {
            self.add_items(previous, items, steps);
        }
    }
}

impl Divisible for Trips {
    fn set_cuts(&mut self, cuts: Cuts) {
        self.cuts = cuts;
    }
}

impl Analysis for Trips {
    type Item = Trip;
    type State = TripState;
    const HAS_FIELDS: bool = true;

    fn scales(&self) -> Scales {
        self.scales
    }

    fn lead_ms(&self) -> u64 {
        if self.stop_ms > self.scales.stop_ms { self.stop_ms } else { 0 }
    }

    fn add(
        &self,
        state: &mut TripState,
        timeline: &Timeline,
        index: usize,
        items: &mut SubjectItems<Trip>,
        steps: &mut StepBudget,
    ) {
        let Some(step @ [from, to]) = timeline.step(index) else { return };
        let continues = |part: &Part| Some(part.kind) == to.kind && part.kind != TripKind::Gap;
        if !state.present.as_ref().is_some_and(continues) {
            self.end_pass(state, timeline);
            self.close(state, items, steps);
        }
        let Some(kind) = to.kind else { return };
        let part = state.present.get_or_insert_with(|| Part::new(kind, from.time));
        part.end = to.time;
        if to.time <= items.range.from || from.time >= items.range.to {
            return;
        }
        let [_, last] = part.ends.get_or_insert_with(|| [self.position(step, items.range.from); 2]);
        *last = self.position(step, to.time.min(items.range.to));
        let mut length = 0.0;
        if kind == TripKind::Stop {
            if part.count == 0 {
                part.add_position(from.point);
            }
            part.add_position(to.point);
        } else {
            length = timeline.length(index, &mut state.noise);
        }
        for (range, share) in self.cuts.shares(step, items.range) {
            let Some(piece) = part.extend(range, &self.cuts) else { continue };
            piece.distance += share * length;
            if kind != TripKind::Stop && timeline.is_straight(index) {
                piece.straight_distance += share * length;
            }
            if kind == TripKind::Trip {
                piece.max_speed =
                    timeline.speed_above(index, piece.max_speed).unwrap_or(piece.max_speed);
            }
        }
    }

    fn end_pass(&self, state: &mut TripState, timeline: &Timeline) {
        let pieces = state.present.iter_mut().flat_map(|part| part.pieces.iter_mut());
        for piece in pieces.filter(|it| it.summarized < it.range.to) {
            let rest = TimeRange { from: piece.summarized, to: piece.range.to };
            FieldColumns::summarize(&timeline.fields, rest, self.scales.gap_ms, &mut piece.fields);
            piece.summarized = rest.to;
        }
    }

    fn finish(&self, mut state: TripState, items: &mut SubjectItems<Trip>) {
        let steps = &mut StepBudget::unlimited();
        self.close(&mut state, items, steps);
        if let Some(last) = state.previous {
            self.add_items(last, items, steps);
        }
    }
}
