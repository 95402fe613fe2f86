//! Draws random requests whose results the model can predict.

use serde_json::{Value, json};

use super::{
    interfaces::Interface,
    model::{Model, RESTRICTED},
    request::{
        Action, COUNTER, Condition, Content, Expiry, Id, Mode, Move, Operation, Request,
        ValueFilter,
    },
    tracks::FIELD,
    trigger::{Fence, LONG_FIELD, SUBJECTS},
};
use crate::Random;
use nomad_core::world::Position;

/// The time that must pass before a request, so that its reports can be later than all earlier writes.
pub const REPORT_WINDOW_MS: u64 = 12;
/// The idempotency keys that one request may use.
const KEYS_PER_REQUEST: u128 = 1_000;

pub struct Generator {
    random: Random,
    ids: Vec<Id>,
    has_keys: bool,
    has_token: bool,
    /// Makes each value, position and key distinct.
    serial: u64,
    /// The object of the last operation. Most faults need several writes of one object in a row.
    focus: Id,
    now_ms: u64,
}

impl Generator {
    pub fn new(random: Random, ids: Vec<Id>, has_token: bool) -> Self {
        let has_keys = random.chance(0.5);
        Self { random, focus: ids[0].clone(), ids, has_keys, has_token, serial: 0, now_ms: 0 }
    }

    pub fn focus(&self) -> &Id {
        &self.focus
    }

    /// Fences may overlap.
    pub fn fence(&self) -> Fence {
        let coordinate = || self.random.below(4) as f64;
        self.assign(Fence::square(coordinate(), coordinate(), self.pick(&[1.0, 2.0, 3.0])))
    }

    /// Gives a fence other couriers, or none.
    pub fn assign(&self, fence: Fence) -> Fence {
        let subjects = self.ids.iter().filter(|id| id.0.starts_with(SUBJECTS)).cloned();
        Fence { couriers: self.random.sample(subjects, self.pick(&[0, 1, 1, 2, 2])), ..fence }
    }

    pub fn request(&mut self, model: &Model, now_ms: u64) -> Request {
        self.now_ms = now_ms;
        loop {
            if let Some(request) = self.candidate(model).filter(|it| self.is_usable(model, it)) {
                return request;
            }
        }
    }

    fn candidate(&mut self, model: &Model) -> Option<Request> {
        let mode = self.pick(&[Mode::Fast, Mode::Fast, Mode::Safe, Mode::Safe, Mode::Live]);
        let operations = match self.random.below(10) {
            0..2 => self.track(model, mode),
            _ if mode == Mode::Live => vec![self.operation(model, mode)],
            2..5 => (0..2 + self.random.below(4)).map(|_| self.operation(model, mode)).collect(),
            _ => vec![self.operation(model, mode)],
        };
        let mut interfaces = Interface::ALL.to_vec();
        interfaces.retain(|interface| interface.supports(mode, &operations));
        let interface = *self.random.pick(&interfaces)?;
        // REST and gRPC refuse a single edit in mode `fast`.
        let is_single_edit = matches!(interface, Interface::Rest | Interface::Grpc)
            && operations[0].action.is_edit();
        let mut request =
            Request::new(interface, if is_single_edit { Mode::Safe } else { mode }, operations);
        if !interface.is_library() {
            let key = u128::from(self.next_serial()) * KEYS_PER_REQUEST;
            request.key = (self.has_keys && self.random.chance(0.8)).then_some(key);
            request.has_token = self.has_token && self.random.chance(0.7);
        }
        Some(request)
    }

    fn operation(&mut self, model: &Model, mode: Mode) -> Operation {
        let id = self.id();
        let action = match if mode == Mode::Live { 0 } else { self.random.below(20) } {
            0..7 => {
                let mut report = self.report(mode);
                if self.random.chance(0.25) {
                    report.recorded_ms = Some(self.late_time(model, &id).unwrap_or(self.time(0)));
                } else if mode != Mode::Live && !report.is_upsert && self.random.chance(0.15) {
                    (report.to, report.patch) = (None, None);
                }
                Action::Move(report)
            }
            7..11 => Action::Put {
                content: Content { value: self.value(), expiry: self.expiry() },
                position: self.random.chance(0.6).then(|| self.position()),
                condition: match self.random.below(6) {
                    0 => Condition::Absent,
                    1 => Condition::Present,
                    _ => self.version_condition(model, &id, mode),
                },
            },
            11..13 => Action::Delete { condition: self.version_condition(model, &id, mode) },
            13..15 => Action::Patch(self.patch()),
            15 => Action::Increment(self.pick(&[-3, 1, 2])),
            16 => Action::Touch(self.expiry()),
            17 => {
                let recorded_ms = self
                    .random
                    .chance(0.6)
                    .then(|| self.late_time(model, &id).unwrap_or(self.time(0)));
                let patch = self.random.chance(0.5).then(|| self.patch());
                Action::Move(Move {
                    to: None,
                    is_heartbeat: true,
                    recorded_ms,
                    patch,
                    ..self.report(mode)
                })
            }
            _ => Action::Get,
        };
        let filter_chance = match action {
            Action::Move(_) => 0.0,
            Action::Get | Action::Put { .. } => 0.1,
            _ => 0.3,
        };
        let filter = self.random.chance(filter_chance).then(|| self.filter(model, &id));
        Operation { id, action, filter }
    }

    /// Prefers a filter that holds, since any other refuses a whole transaction.
    fn filter(&self, model: &Model, id: &Id) -> ValueFilter {
        let draw = || match self.random.below(3) {
            0 => ValueFilter::CounterAbove(self.random.below(3) as i64),
            _ => ValueFilter::State(self.state()),
        };
        let holds = |filter: &ValueFilter| filter.is_met_by(model.record(id).content.as_ref());
        [draw(), draw()].into_iter().find(holds).unwrap_or_else(draw)
    }

    /// Returns moves that share their `upsert` and their expiry.
    fn track(&mut self, model: &Model, mode: Mode) -> Vec<Operation> {
        let shared = self.report(mode);
        let is_timed = self.random.chance(0.5);
        let is_long = is_timed && self.random.chance(0.05);
        let length = if is_long { 40 } else { 2 + self.random.below(4) };
        let is_one_object = is_long || self.random.chance(0.6);
        let mut track = Vec::new();
        let mut offset_ms = 0;
        for index in 0..length {
            let id = if is_one_object { self.focus.clone() } else { self.id() };
            let has_equal_time = self.random.chance(0.3);
            offset_ms += u64::from(!has_equal_time);
            let recorded_ms = match is_timed {
                // Only a long pause leaves room for so many times.
                true if is_long => Some(self.time(offset_ms) - length as u64),
                true if index == 0 => self.late_time(model, &id).or(Some(self.time(offset_ms))),
                true => Some(self.time(offset_ms)),
                false => None,
            };
            let Move { to, patch, .. } = self.report(mode);
            let report = Move { to, patch, recorded_ms, ..shared.clone() };
            track.push(Operation::new(id, Action::Move(report)));
        }
        if is_timed && is_one_object && self.random.chance(0.5) {
            track = self.random.sample(track, length);
        }
        track
    }

    fn report(&mut self, mode: Mode) -> Move {
        Move {
            to: Some(self.position()),
            is_heartbeat: false,
            recorded_ms: None,
            is_upsert: self.random.chance(0.35),
            expiry: (mode != Mode::Live && self.random.chance(0.2)).then(|| self.expiry()),
            patch: (mode != Mode::Live && self.random.chance(0.15)).then(|| self.patch()),
        }
    }

    fn patch(&self) -> Value {
        json!({ "state": self.state(), "serial": null, FIELD: self.now_ms % 97 })
    }

    /// Returns a time after the previous request.
    fn time(&self, offset_ms: u64) -> u64 {
        self.now_ms - REPORT_WINDOW_MS + 2 + offset_ms
    }

    /// Sometimes returns a time before a position that the home has.
    fn late_time(&self, model: &Model, id: &Id) -> Option<u64> {
        let durable_ms =
            model.record(id).durable_position_ms.filter(|_| self.random.chance(0.3))?;
        Some(durable_ms - self.pick(&[5, 500, 60_000]))
    }

    /// In mode `fast`, a condition holds only against what the node sees.
    fn version_condition(&self, model: &Model, id: &Id, mode: Mode) -> Condition {
        let record = model.record(id);
        let version = if self.random.chance(0.7) { record.version } else { record.former_version };
        let version = version.filter(|_| mode == Mode::Safe && self.random.chance(0.4));
        version.map_or(Condition::Any, Condition::Version)
    }

    fn id(&mut self) -> Id {
        if self.random.chance(0.35) {
            self.focus = self.pick(&self.ids);
        }
        self.focus.clone()
    }

    /// No position lies on the border of a fence or of its buffer.
    fn position(&mut self) -> Position {
        let distinction = (self.next_serial() % 500) as f64 / 10_000.0;
        let coordinate = || 0.25 + 0.5 * self.random.below(10) as f64;
        Position { x: coordinate() + distinction, y: coordinate() }
    }

    fn value(&mut self) -> Value {
        let serial = self.next_serial();
        match self.random.below(12) {
            0 => Value::Null,
            1 => format!("text {serial}").into(),
            2 => json!({ "state": self.state(), "serial": serial, LONG_FIELD: "x".repeat(600) }),
            _ => json!({ "state": self.state(), "serial": serial, COUNTER: self.random.below(4) }),
        }
    }

    fn state(&self) -> &'static str {
        self.pick(&["on", "on", "off"])
    }

    fn expiry(&self) -> Expiry {
        match self.random.below(12) {
            0 => Expiry::At(self.now_ms / 1_000 + 4),
            1..5 => Expiry::At(self.now_ms / 1_000 + 3_600 + self.random.below(1_000) as u64),
            _ => Expiry::Never,
        }
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn pick<T: Clone>(&self, items: &[T]) -> T {
        self.random.pick(items).unwrap().clone()
    }

    fn is_usable(&self, model: &Model, request: &Request) -> bool {
        let mut model = model.clone();
        request.execution_order().into_iter().all(|index| {
            let operation = &request.operations[index];
            let is_usable = is_specified(&model, request, operation, self.now_ms);
            model.apply(request, operation, self.now_ms);
            is_usable
        })
    }
}

/// Returns whether the manual determines the effect of an operation, in the model's state before it.
fn is_specified(model: &Model, request: &Request, operation: &Operation, now_ms: u64) -> bool {
    let Operation { id, action, .. } = operation;
    let record = model.record(id);
    let mode = model.mode_of(request, operation);
    // Only edits, conditions, transactions, writes that ask for another mode and those of a subject wait for the node's own fast write.
    let waits = operation.is_always_safe()
        || *action.condition() != Condition::Any
        || request.interface.is_transaction()
        || request.mode != Mode::Safe
        || model.trigger.is_subject(id);
    if mode == Mode::Safe && *action != Action::Get && record.has_queued_value() && !waits {
        return false;
    }
    // The model learns a version only from the response to a request.
    if matches!(action.condition(), Condition::Version(_))
        && record.content.is_some()
        && record.version.is_none()
    {
        return false;
    }
    // A fast put is decided on what the node sees, which may be an object from before its expiry was set.
    let may_have_expired = record.earliest_expiry_ms.is_some_and(|it| it <= now_ms)
        && record.may_accept_move_in_vain(mode, model.is_replica, now_ms);
    if may_have_expired && matches!(action, Action::Put { .. }) {
        return false;
    }
    let Action::Move(report) = action else { return true };
    if let Some(recorded_ms) = report.recorded_ms {
        // A heartbeat is not compared with the removal of a position.
        let has_position =
            record.unsettled.positions.iter().chain([&record.position]).all(Option::is_some);
        let is_late = Some(recorded_ms) < record.durable_position_ms
            && (has_position || !report.is_heartbeat);
        let earliest_ms = record.position_ms.max(record.written_ms);
        let is_newest = Some(recorded_ms) >= earliest_ms.max(record.removed_ms)
            && recorded_ms > model.last_response_ms;
        // Between the two, the home may not have the newer position yet.
        if !(is_newest || is_late) {
            return false;
        }
    }
    // A live move of an object that was just deleted may be accepted without effect.
    let may_be_lost = mode == Mode::Live && report.is_upsert && record.was_removed_recently(now_ms);
    // An upsert needs the grant to write if the node finds the object absent.
    let may_be_denied = request.has_token && report.is_upsert && id.0.starts_with(RESTRICTED);
    !may_be_lost && !may_be_denied
}
