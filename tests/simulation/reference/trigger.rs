//! The model of a trigger: its fences, the visits of its subjects, and the events that follow.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::request::{Id, Object};
use nomad_core::world::Position;

pub const SUBJECTS: &str = "van:";
pub const FENCES: &str = "site:";
/// The `where` of a trigger with a filter.
pub const FILTER: &str = "state = 'on'";

/// A rectangle.
#[derive(Debug, Clone, Copy)]
pub struct Fence {
    pub min: Position,
    pub max: Position,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Rule {
    pub has_filter: bool,
    pub exit_buffer: f64,
}

/// A change that a trigger compares with the fences.
#[derive(Debug, Clone, Copy)]
pub struct Observation {
    /// The cause of its events, unless the filter decides.
    pub cause: &'static str,
    pub recorded_ms: Option<u64>,
    /// A later fast put within the same fences may replace a fast put, and gives the events its position.
    pub is_fast_put: bool,
    /// A live position may be stored only after a fence has changed. That move then causes the events (trigger rule 3).
    pub awaits_live_move: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    pub kind: String,
    pub fence: Id,
    pub cause: String,
    /// The model predicts it only for a move. Other events may have an earlier position within the same fences.
    pub position: Option<Position>,
    /// The model predicts it only for a move with `recordedAt`.
    pub time_ms: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub struct Trigger {
    /// `None` until the trigger is created.
    pub rule: Option<Rule>,
    pub fences: BTreeMap<Id, Fence>,
    subjects: BTreeMap<Id, Subject>,
}

#[derive(Debug, Clone, Default)]
struct Subject {
    visits: BTreeSet<Id>,
    /// The events of each observation, whose order among each other is not specified.
    events: Vec<Prediction>,
}

#[derive(Debug, Clone)]
struct Prediction {
    events: Vec<Event>,
    awaits_live_move: bool,
}

impl Fence {
    pub fn square(x: f64, y: f64, side: f64) -> Self {
        Self { min: Position { x, y }, max: Position { x: x + side, y: y + side } }
    }

    pub fn geojson(self) -> Value {
        let Self { min, max } = self;
        let ring = [[min.x, min.y], [max.x, min.y], [max.x, max.y], [min.x, max.y], [min.x, min.y]];
        json!({ "type": "Polygon", "coordinates": [ring] })
    }

    /// Returns 0 for a position inside.
    fn distance(self, at: Position) -> f64 {
        let beyond_x = (self.min.x - at.x).max(at.x - self.max.x).max(0.0);
        let beyond_y = (self.min.y - at.y).max(at.y - self.max.y).max(0.0);
        beyond_x.hypot(beyond_y)
    }
}

impl Observation {
    pub fn of(cause: &'static str) -> Self {
        Self { cause, recorded_ms: None, is_fast_put: false, awaits_live_move: false }
    }
}

impl Event {
    fn permits(&self, received: &Self) -> bool {
        let position = self.position.and(received.position);
        let time_ms = self.time_ms.and(received.time_ms);
        *self == Self { position, time_ms, ..received.clone() }
    }
}

impl Prediction {
    fn is_met_by(&self, received: &[Event]) -> bool {
        self.events.iter().all(|event| {
            let moved = Event { cause: "moved".to_owned(), ..event.clone() };
            received
                .iter()
                .any(|it| event.permits(it) || self.awaits_live_move && moved.permits(it))
        })
    }
}

impl Trigger {
    pub fn is_subject(&self, id: &Id) -> bool {
        self.rule.is_some() && id.0.starts_with(SUBJECTS)
    }

    pub fn event_count(&self) -> usize {
        self.subjects.values().flat_map(|subject| &subject.events).map(|it| it.events.len()).sum()
    }

    /// Compares an object's state with its visits, and records the difference as events.
    pub fn observe(&mut self, id: &Id, object: Option<Object>, observation: Observation) {
        let Some(rule) = self.rule.filter(|_| self.is_subject(id)) else { return };
        let subject = self.subjects.entry(id.clone()).or_default();
        let position = object.as_ref().and_then(|object| object.position);
        let is_excluded = rule.has_filter
            && position.is_some()
            && object.is_some_and(|object| object.content.value["state"] != "on");
        let is_inside = |fence_id: &&Id| {
            let buffer = if subject.visits.contains(fence_id) { rule.exit_buffer } else { 0.0 };
            !is_excluded && position.is_some_and(|at| self.fences[fence_id].distance(at) <= buffer)
        };
        let visits: BTreeSet<_> = self.fences.keys().filter(is_inside).cloned().collect();
        let cause = if is_excluded { "filter" } else { observation.cause };
        let event = |fence: &Id| Event {
            kind: if visits.contains(fence) { "enter" } else { "exit" }.to_owned(),
            fence: fence.clone(),
            cause: cause.to_owned(),
            position: position.filter(|_| cause == "moved" && !observation.is_fast_put),
            time_ms: observation.recorded_ms,
        };
        let events: Vec<_> = visits.symmetric_difference(&subject.visits).map(event).collect();
        let prediction = Prediction { events, awaits_live_move: observation.awaits_live_move };
        subject.events.extend(Some(prediction).filter(|it| !it.events.is_empty()));
        subject.visits = visits;
    }

    /// Compares all events that were delivered, by subject and without repeats, with the model's.
    pub fn check(&self, received: &BTreeMap<Id, Vec<Event>>) -> Result<(), String> {
        for id in self.subjects.keys().chain(received.keys()) {
            let all = received.get(id).map_or(&[][..], Vec::as_slice);
            let mut rest = all;
            for expected in self.subjects.get(id).into_iter().flat_map(|subject| &subject.events) {
                let (next, later) = rest.split_at(expected.events.len().min(rest.len()));
                if !expected.is_met_by(next) {
                    let count = all.len() - rest.len();
                    return Err(format!(
                        "missing event: after {count} events, {id:?} has {next:?} instead of {expected:?}"
                    ));
                }
                rest = later;
            }
            if !rest.is_empty() {
                return Err(format!("surplus event: {id:?} ends with {rest:?}"));
            }
        }
        Ok(())
    }
}
