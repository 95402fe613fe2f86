//! Requests and responses, in a form that no interface shapes. The model and each adapter translate from it.

use std::fmt;

use serde_json::Value;

use super::interfaces::Interface;
use nomad_core::world::Position;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Fast,
    Safe,
    Live,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Condition {
    Any,
    Absent,
    Present,
    Version(String),
}

/// A condition on the value, which is the `if` of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueFilter {
    State(&'static str),
    CounterAbove(i64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    Never,
    /// Unix seconds.
    At(u64),
}

/// What a write of the value replaces.
#[derive(Debug, Clone, PartialEq)]
pub struct Content {
    /// `Null` stands for the empty value, and a string for a text that is not JSON.
    pub value: Value,
    pub expiry: Expiry,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Object {
    pub content: Content,
    pub position: Option<Position>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Move {
    /// `None` removes the position, unless the move is a heartbeat.
    pub to: Option<Position>,
    pub is_heartbeat: bool,
    pub recorded_ms: Option<u64>,
    pub is_upsert: bool,
    /// `None` retains the expiry.
    pub expiry: Option<Expiry>,
    pub patch: Option<Value>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Get,
    Put {
        content: Content,
        position: Option<Position>,
        condition: Condition,
    },
    Delete {
        condition: Condition,
    },
    Patch(Value),
    /// Adds to the member [`COUNTER`], with a minimum of 0.
    Increment(i64),
    Touch(Expiry),
    Move(Move),
}

pub const COUNTER: &str = "count";

/// The id of an object. Logs omit the padding of a long one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub String);

#[derive(Debug, Clone, PartialEq)]
pub struct Operation {
    pub id: Id,
    pub action: Action,
    pub filter: Option<ValueFilter>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    pub interface: Interface,
    pub mode: Mode,
    pub operations: Vec<Operation>,
    /// The idempotency key. In a pipeline, the operations have consecutive keys from this one.
    pub key: Option<u128>,
    pub has_token: bool,
}

/// The result of one operation.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Reply {
    /// As in REST.
    pub status: u16,
    pub is_ignored: bool,
    pub number: Option<i64>,
    pub object: Option<Object>,
}

/// A reply, with the parts that the model cannot predict.
#[derive(Debug, Clone, Default)]
pub struct Received {
    pub reply: Reply,
    /// The version of the value that was read or written.
    pub version: Option<String>,
    pub error: String,
}

#[derive(Debug, Clone)]
pub enum Response {
    Replies(Vec<Received>),
    /// The request has failed as a whole. A transaction names the operation.
    Refused {
        status: u16,
        index: Option<usize>,
        #[expect(dead_code, reason = "failures print it")]
        error: String,
    },
}

impl fmt::Debug for Id {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.0.split(' ').next().unwrap())
    }
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Safe => "safe",
            Self::Live => "live",
        }
    }
}

impl ValueFilter {
    pub fn text(self) -> String {
        match self {
            Self::State(state) => format!("state = '{state}'"),
            Self::CounterAbove(number) => format!("{COUNTER} > {number}"),
        }
    }

    /// An absent object meets no filter.
    pub fn is_met_by(self, content: Option<&Content>) -> bool {
        content.is_some_and(|Content { value, .. }| match self {
            Self::State(state) => value["state"] == state,
            Self::CounterAbove(number) => value[COUNTER].as_i64() > Some(number),
        })
    }
}

impl Expiry {
    /// Reads the field `ttl`, in which 0 means never.
    pub fn from_ttl(ttl: u64) -> Self {
        if ttl == 0 { Self::Never } else { Self::At(ttl) }
    }

    pub fn ttl(self) -> u64 {
        match self {
            Self::Never => 0,
            Self::At(seconds) => seconds,
        }
    }
}

impl Content {
    pub const EMPTY: Self = Self { value: Value::Null, expiry: Expiry::Never };

    pub fn decode(bytes: &[u8], ttl: u64) -> Self {
        let text = || Value::String(String::from_utf8_lossy(bytes).into_owned());
        let value = match bytes {
            [] => Value::Null,
            _ => serde_json::from_slice(bytes).unwrap_or_else(|_| text()),
        };
        Self { value, expiry: Expiry::from_ttl(ttl) }
    }

    pub fn bytes(&self) -> Vec<u8> {
        match &self.value {
            Value::Null => Vec::new(),
            Value::String(text) => text.clone().into_bytes(),
            json => json.to_string().into_bytes(),
        }
    }
}

impl Move {
    pub fn writes_value(&self) -> bool {
        self.expiry.is_some() || self.patch.is_some()
    }
}

impl Action {
    pub fn as_move(&self) -> Option<&Move> {
        if let Self::Move(report) = self { Some(report) } else { None }
    }

    pub fn recorded_ms(&self) -> Option<u64> {
        self.as_move()?.recorded_ms
    }

    pub fn condition(&self) -> &Condition {
        match self {
            Self::Put { condition, .. } | Self::Delete { condition } => condition,
            _ => &Condition::Any,
        }
    }

    pub fn is_edit(&self) -> bool {
        matches!(self, Self::Patch(_) | Self::Increment(_) | Self::Touch(_))
    }

    pub fn is_always_safe(&self) -> bool {
        self.is_edit() || self.as_move().is_some_and(|it| it.writes_value() || it.is_heartbeat)
    }

    pub fn position(&self) -> Option<Position> {
        match self {
            Self::Move(Move { to: position, .. }) | Self::Put { position, .. } => *position,
            _ => None,
        }
    }

    pub fn sets_position(&self) -> bool {
        matches!(
            self,
            Self::Move(Move { is_heartbeat: false, .. }) | Self::Put { position: Some(_), .. }
        )
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put { .. } => "put",
            Self::Delete { .. } => "delete",
            Self::Patch(_) => "patch",
            Self::Increment(_) => "increment",
            Self::Touch(_) => "touch",
            Self::Move(Move { is_heartbeat: true, .. }) => "heartbeat",
            Self::Move(_) => "move",
        }
    }
}

impl Operation {
    /// Returns an operation without a filter.
    pub fn new(id: Id, action: Action) -> Self {
        Self { id, action, filter: None }
    }

    pub fn is_always_safe(&self) -> bool {
        self.filter.is_some() || self.action.is_always_safe()
    }
}

impl Request {
    /// Returns a request without a key or a token.
    pub fn new(interface: Interface, mode: Mode, operations: Vec<Operation>) -> Self {
        Self { interface, mode, operations, key: None, has_token: false }
    }

    /// Returns the mode in which an operation of this request runs, unless its object is a subject.
    pub fn mode_of(&self, operation: &Operation) -> Mode {
        let has_times = || self.operations.iter().any(|it| it.action.recorded_ms().is_some());
        match self.mode {
            _ if operation.is_always_safe() => Mode::Safe,
            Mode::Live if !has_times() => Mode::Live,
            _ if operation.action.sets_position() => Mode::Safe,
            Mode::Live => Mode::Fast,
            mode => mode,
        }
    }

    /// Returns the indices of the operations in the order in which they take effect: adjacent timed reports of one
    /// object are sorted by time.
    pub fn execution_order(&self) -> Vec<usize> {
        let time = |index: &usize| self.operations[*index].action.recorded_ms();
        let mut order: Vec<_> = (0..self.operations.len()).collect();
        let is_same_track = |first: &usize, second: &usize| {
            self.operations[*first].id == self.operations[*second].id
                && time(first).and(time(second)).is_some()
        };
        if self.interface.takes_tracks() {
            order.chunk_by_mut(is_same_track).for_each(|track| track.sort_by_key(time));
        }
        order
    }
}

impl Reply {
    pub fn of(status: u16) -> Self {
        Self { status, ..Self::default() }
    }

    pub fn written(is_created: bool) -> Self {
        Self::of(if is_created { 201 } else { 204 })
    }

    pub fn ignored() -> Self {
        Self { is_ignored: true, ..Self::of(204) }
    }

    pub fn found(object: Option<Object>) -> Self {
        Self { status: if object.is_some() { 200 } else { 404 }, object, ..Self::default() }
    }

    pub fn is_success(&self) -> bool {
        self.status < 300
    }
}

impl Received {
    /// An empty version is none.
    pub fn new(reply: Reply, version: &str) -> Self {
        let version = (!version.is_empty()).then(|| version.to_owned());
        Self { reply, version, error: String::new() }
    }

    pub fn failed(status: u16, error: String) -> Self {
        Self { reply: Reply::of(status), version: None, error }
    }
}
