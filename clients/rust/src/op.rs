//! Operations on one object. The functions here make them for a [batch](crate::Client::batch) or a
//! [transaction](crate::Client::transaction); the methods of [`Client`](crate::Client) with the same
//! names make them to be awaited alone.

use std::time::{Duration, SystemTime};

use crate::{
    Anchor, Error, Mode, Position, Target, Value,
    near::Near,
    wire::{Base64, NewIncrement},
};

/// An operation with the verb `V`. If `T` is a [`Target`], awaiting it executes it.
#[derive(Debug, Clone)]
#[must_use = "an operation does nothing until it is awaited, or is part of a call that is"]
pub struct Operation<V, T = ()> {
    pub(crate) id: String,
    pub(crate) verb: V,
    pub(crate) condition: Option<Condition>,
    /// The condition on the object's value.
    pub(crate) filter: Option<String>,
    pub(crate) near: Option<Near>,
    pub(crate) ttl: Option<Duration>,
    pub(crate) target: T,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    Version(String),
    Exists,
    Absent,
}

impl Condition {
    /// A node would take an empty version for no condition, and a quote for the start of a list.
    pub fn check(&self) -> Result<(), Error> {
        let is_plain = |text: &str| text.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
        match self {
            Self::Version(text) if text.is_empty() || !is_plain(text) => Err(Error::invalid(
                format!("{text:?} is not a version; give one that a read or a write has returned"),
            )),
            _ => Ok(()),
        }
    }
}

/// The verb of [`get`].
#[derive(Debug, Clone)]
pub struct Get;

/// The verb of [`check`].
#[derive(Debug, Clone)]
pub struct Check;

/// The verb of [`put`].
#[derive(Debug, Clone)]
pub struct Put {
    pub(crate) value: Value,
    pub(crate) position: Option<Position>,
}

/// The verb of [`delete`].
#[derive(Debug, Clone)]
pub struct Delete;

/// The verb of [`increment`].
#[derive(Debug, Clone, serde::Serialize)]
pub struct Increment {
    #[serde(flatten)]
    pub(crate) bounded: NewIncrement,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) clamp: bool,
}

/// The verb of [`patch`].
#[derive(Debug, Clone)]
pub struct Patch(pub(crate) serde_json::Value);

/// The verb of [`touch`].
#[derive(Debug, Clone)]
pub struct Touch;

/// The verb of [`move_to`].
#[derive(Debug, Clone)]
pub struct MoveTo {
    pub(crate) position: Position,
    pub(crate) detail: Option<Base64>,
    pub(crate) recorded_at: Option<SystemTime>,
    pub(crate) patch: Option<serde_json::Value>,
    pub(crate) upsert: bool,
}

pub(crate) fn new<V>(id: impl Into<String>, verb: V) -> Operation<V> {
    Operation {
        id: id.into(),
        verb,
        condition: None,
        filter: None,
        near: None,
        ttl: None,
        target: (),
    }
}

/// Reads an object.
pub fn get(id: impl Into<String>) -> Operation<Get> {
    new(id, Get)
}

/// Only tests a condition, in a transaction.
pub fn check(id: impl Into<String>) -> Operation<Check> {
    new(id, Check)
}

/// Creates or replaces an object.
pub fn put(id: impl Into<String>, value: impl Into<Value>) -> Operation<Put> {
    new(id, Put { value: value.into(), position: None })
}

/// Deletes an object.
pub fn delete(id: impl Into<String>) -> Operation<Delete> {
    new(id, Delete)
}

/// Adds to an integer. A missing object or field starts at 0.
pub fn increment(id: impl Into<String>, by: i64) -> Operation<Increment> {
    new(
        id,
        Increment {
            bounded: NewIncrement { by: Some(by), ..NewIncrement::default() },
            clamp: false,
        },
    )
}

/// Applies a JSON merge patch (RFC 7396).
pub fn patch(id: impl Into<String>, merge_patch: serde_json::Value) -> Operation<Patch> {
    new(id, Patch(merge_patch))
}

/// Sets an object's expiry to `ttl` from now. Zero removes it.
pub fn touch(id: impl Into<String>, ttl: Duration) -> Operation<Touch> {
    Operation { ttl: Some(ttl), ..new(id, Touch) }
}

/// Moves an object. It takes no condition. In a transaction, it gives the object a new version, and takes no recorded time.
pub fn move_to(id: impl Into<String>, position: impl Into<Position>) -> Operation<MoveTo> {
    let position = position.into();
    new(id, MoveTo { position, detail: None, recorded_at: None, patch: None, upsert: false })
}

/// An operation has one condition on its object's version or existence: the last one that was set.
/// It may also have one on the value, and one on the position.
impl<V, T> Operation<V, T> {
    /// Only if the object's JSON value matches a filter, such as `state = 'free'`. See
    /// [`bind`](crate::bind). In a batch, a get and a put take none.
    pub fn if_matching(self, filter: impl Into<String>) -> Self {
        Self { filter: Some(filter.into()), ..self }
    }

    /// Only if the object is within a distance of another object or of a point. A put with a position needs the new
    /// position to be near too, and may create the object. In a batch, a get and a put take no such condition.
    pub fn near(self, anchor: impl Into<Anchor>, distance: f64) -> Self {
        Self { near: Some(Near { anchor: anchor.into(), distance }), ..self }
    }

    /// Only if the object has this version.
    pub fn if_version(self, version: impl Into<String>) -> Self {
        Self { condition: Some(Condition::Version(version.into())), ..self }
    }

    /// Only if the object exists.
    pub fn must_exist(self) -> Self {
        Self { condition: Some(Condition::Exists), ..self }
    }

    /// Only if the object does not exist.
    pub fn must_not_exist(self) -> Self {
        Self { condition: Some(Condition::Absent), ..self }
    }

    pub(crate) fn is_conditional(&self) -> bool {
        self.condition.is_some() || self.filter.is_some() || self.near.is_some()
    }

    pub(crate) fn with_target<U>(self, target: U) -> Operation<V, U> {
        let Self { id, verb, condition, filter, near, ttl, .. } = self;
        Operation { id, verb, condition, filter, near, ttl, target }
    }
}

impl<V> Operation<V, Target> {
    /// Overrides the client's deadline.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.target.timeout = timeout;
        self
    }
}

impl<T> Operation<Put, T> {
    /// Replaces the content type that the value implies.
    pub fn content_type(mut self, content_type: impl Into<String>) -> Self {
        self.verb.value.content_type = content_type.into();
        self
    }

    /// Sets the position too.
    pub fn position(mut self, position: impl Into<Position>) -> Self {
        self.verb.position = Some(position.into());
        self
    }

    /// Expires the object after this, rounded up to seconds. Without it, a put clears the expiry.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }
}

impl Operation<Put, Target> {
    /// Overrides the client's mode.
    pub fn mode(mut self, mode: Mode) -> Self {
        self.target.mode = Some(mode);
        self
    }
}

impl Operation<Delete, Target> {
    /// Overrides the client's mode.
    pub fn mode(mut self, mode: Mode) -> Self {
        self.target.mode = Some(mode);
        self
    }
}

impl<T> Operation<Increment, T> {
    /// Adds to the JSON field at this pointer (RFC 6901), instead of to the whole value.
    pub fn pointer(mut self, pointer: impl Into<String>) -> Self {
        self.verb.bounded.pointer = Some(pointer.into());
        self
    }

    /// Refuses a result below this.
    pub fn min(mut self, min: i64) -> Self {
        self.verb.bounded.min = Some(min);
        self
    }

    /// Refuses a result above this.
    pub fn max(mut self, max: i64) -> Self {
        self.verb.bounded.max = Some(max);
        self
    }

    /// Whether to stop at `min` or `max`, instead of refusing the result.
    pub fn clamp(mut self, clamp: bool) -> Self {
        self.verb.clamp = clamp;
        self
    }

    /// Expires the object after this, rounded up to seconds.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }
}

impl<T> Operation<Patch, T> {
    /// Expires the object after this, rounded up to seconds.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }
}

impl<T> Operation<MoveTo, T> {
    /// Applies a JSON merge patch (RFC 7396) to the value. The position, the patch and the expiry
    /// change together or not at all, in a safe write. `null` is no patch.
    pub fn patch(mut self, merge_patch: serde_json::Value) -> Self {
        self.verb.patch = Some(merge_patch).filter(|patch| !patch.is_null());
        self
    }

    /// Expires the object after this, rounded up to seconds.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }

    /// The payload of the position: up to 64 bytes, such as heading and speed.
    pub fn detail(mut self, detail: impl Into<bytes::Bytes>) -> Self {
        self.verb.detail = Some(Base64(detail.into()));
        self
    }

    /// When the device has recorded the position. The move is ignored if the object has a newer one.
    pub fn recorded_at(mut self, time: SystemTime) -> Self {
        self.verb.recorded_at = Some(time);
        self
    }

    /// Whether to create a missing object, with an empty value.
    pub fn upsert(mut self, upsert: bool) -> Self {
        self.verb.upsert = upsert;
        self
    }
}

/// Rounds a ttl up to seconds.
pub(crate) fn ttl_secs(ttl: Duration) -> Result<u64, Error> {
    match ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0)) {
        0 => Err(Error::invalid("the ttl is zero; give at least a second, or none")),
        seconds => Ok(seconds),
    }
}

/// Any operation, as an element of a batch or a transaction. Make one with `into()`.
#[derive(Debug, Clone)]
pub struct AnyOperation(pub(crate) Operation<Verb>);

#[derive(Debug, Clone)]
pub(crate) enum Verb {
    Get,
    Check,
    Put(Put),
    Delete,
    Increment(Increment),
    Patch(Patch),
    Touch,
    Move(MoveTo),
}

macro_rules! into_any_operation {
    ($($verb:ty => $convert:expr,)+) => {$(
        impl From<Operation<$verb>> for AnyOperation {
            fn from(Operation { id, verb, condition, filter, near, ttl, target }: Operation<$verb>) -> Self {
                let convert: fn($verb) -> Verb = $convert;
                Self(Operation { id, verb: convert(verb), condition, filter, near, ttl, target })
            }
        }
    )+};
}

into_any_operation! {
    Get => |_| Verb::Get,
    Check => |_| Verb::Check,
    Put => Verb::Put,
    Delete => |_| Verb::Delete,
    Increment => Verb::Increment,
    Patch => Verb::Patch,
    Touch => |_| Verb::Touch,
    MoveTo => Verb::Move,
}
