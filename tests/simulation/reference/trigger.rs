//! The model of a trigger: its fences, the visits of its subjects, and the events that follow.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{
    request::{COUNTER, Id, Object, ValueFilter},
    tracks::FIELD,
};
use nomad_core::world::Position;

pub const SUBJECTS: &str = "van:";
pub const FENCES: &str = "site:";
/// The `where` of a trigger with a filter.
pub const FILTER: ValueFilter = ValueFilter::State("on");
/// The `pairBy` of a paired trigger.
pub const PAIR_BY: &str = "courier";
/// A member that is too long for an event.
pub const LONG_FIELD: &str = "note";
/// The `fields` of a trigger that has some.
pub const FIELDS: [&str; 3] = [COUNTER, LONG_FIELD, FIELD];
/// The visit of an alert has this in place of a fence.
const NO_FENCE: Id = Id(String::new());

/// A rectangle.
#[derive(Debug, Clone)]
pub struct Fence {
    pub min: Position,
    pub max: Position,
    /// The subjects that its property [`PAIR_BY`] names.
    pub couriers: Vec<Id>,
}

/// The fences that count for a subject.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Coverage {
    #[default]
    All,
    Paired,
    /// None count. An alert needs a filter.
    Alert,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Rule {
    pub coverage: Coverage,
    pub has_filter: bool,
    pub has_fields: bool,
    pub exit_buffer: f64,
    /// Whether the library creates the trigger and takes its events, instead of REST.
    pub is_embedded: bool,
}

/// A change that a trigger compares with the fences.
#[derive(Debug, Clone, Copy)]
pub struct Observation {
    /// The cause of its events, unless the filter decides.
    pub cause: &'static str,
    pub recorded_ms: Option<u64>,
    /// A live position may be stored only after a fence has changed. That move then causes the events (trigger rule 3).
    pub awaits_live_move: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    pub kind: String,
    /// Empty in an alert.
    pub fence: Id,
    pub cause: String,
    /// The model predicts it only for a move. Other events may have an earlier position within the same fences.
    pub position: Option<Position>,
    /// The model predicts it only for a move with `recordedAt`.
    pub time_ms: Option<u64>,
    /// `Null` if the trigger has none, or the subject is gone.
    pub fields: Value,
    pub has_truncated_fields: bool,
}

/// An event as an interface has returned it.
#[derive(Debug, Clone)]
pub struct Delivery {
    pub id: String,
    pub subject: Id,
    pub event: Event,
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
        Self {
            min: Position { x, y },
            max: Position { x: x + side, y: y + side },
            couriers: Vec::new(),
        }
    }

    pub fn geojson(&self) -> Value {
        let Self { min, max, couriers } = self;
        let ring = [[min.x, min.y], [max.x, min.y], [max.x, max.y], [min.x, max.y], [min.x, min.y]];
        let polygon = json!({ "type": "Polygon", "coordinates": [ring] });
        let named = match &couriers[..] {
            [] => return polygon,
            [only] => json!(only.0),
            all => all.iter().map(|id| &*id.0).collect(),
        };
        json!({ "type": "Feature", "geometry": polygon, "properties": { PAIR_BY: named } })
    }

    /// Returns 0 for a position inside.
    pub fn distance(&self, at: Position) -> f64 {
        let beyond_x = (self.min.x - at.x).max(at.x - self.max.x).max(0.0);
        let beyond_y = (self.min.y - at.y).max(at.y - self.max.y).max(0.0);
        beyond_x.hypot(beyond_y)
    }
}

impl Observation {
    pub fn of(cause: &'static str) -> Self {
        Self { cause, recorded_ms: None, awaits_live_move: false }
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

    /// Returns the fences that a subject is in, whatever its value.
    fn fences_at(&self, id: &Id, at: Position, rule: Rule) -> BTreeSet<Id> {
        let is_visited = |fence| self.subjects.get(id).is_some_and(|it| it.visits.contains(fence));
        let inside = self.fences.iter().filter(|(fence_id, fence)| {
            let buffer = if is_visited(*fence_id) { rule.exit_buffer } else { 0.0 };
            let counts = rule.coverage == Coverage::All || fence.couriers.contains(id);
            counts && fence.distance(at) <= buffer
        });
        inside.map(|(fence_id, _)| fence_id.clone()).collect()
    }

    /// Compares an object's state with its visits, and records the difference as events.
    pub fn observe(&mut self, id: &Id, object: Option<Object>, observation: Observation) {
        let Some(rule) = self.rule.filter(|_| self.is_subject(id)) else { return };
        let position = object.as_ref().and_then(|object| object.position);
        let content = object.map(|object| object.content);
        let matches = !rule.has_filter || FILTER.is_met_by(content.as_ref());
        let is_alert = rule.coverage == Coverage::Alert;
        let visits = match position {
            _ if !matches => BTreeSet::new(),
            _ if is_alert => BTreeSet::from([NO_FENCE]),
            Some(at) => self.fences_at(id, at, rule),
            None => BTreeSet::new(),
        };
        let cause = match observation.cause {
            "moved" if is_alert => "filter",
            _ if !is_alert && !matches && position.is_some() => "filter",
            cause => cause,
        };
        let value = content.map(|content| content.value).filter(|_| rule.has_fields);
        let subject = self.subjects.entry(id.clone()).or_default();
        let event = |fence: &Id| Event {
            kind: if visits.contains(fence) { "enter" } else { "exit" }.to_owned(),
            fence: fence.clone(),
            cause: cause.to_owned(),
            position: position.filter(|_| cause == "moved"),
            time_ms: observation.recorded_ms,
            fields: value.as_ref().map_or(Value::Null, fields_of),
            has_truncated_fields: value.as_ref().is_some_and(|it| it.get(LONG_FIELD).is_some()),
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

fn fields_of(value: &Value) -> Value {
    let names = FIELDS.into_iter().filter(|name| *name != LONG_FIELD);
    let members = names.filter_map(|name| Some((name.to_owned(), value.get(name)?.clone())));
    Map::from_iter(members).into()
}
