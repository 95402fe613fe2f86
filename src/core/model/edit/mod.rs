//! Edits: changes whose new value the object's home computes from the current one, within one round.

#[doc(hidden)]
pub mod device;
mod json;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    change::{Condition, Content},
    compact_bytes,
    object::{Object, plain_bytes},
    time::Expiry,
    truncate::truncate,
};

/// Maximum size of a patch, and of a value that is patched or incremented, before and after.
pub const EDIT_BYTES_MAX: u64 = 1 << 20;
/// Maximum nesting of a patch's objects, and maximum number of a pointer's tokens.
const DEPTH_MAX: usize = 32;
const POINTER_BYTES_MAX: usize = 1_024;
/// The number of characters of a value that a refusal shows.
const SHOWN_MAX: usize = 40;

/// An addition to a signed 64-bit integer. A missing object or field, or an empty value, counts as 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedIncrement", into = "EncodedIncrement")]
#[non_exhaustive]
pub struct Increment {
    /// The amount, which may be negative.
    pub by: i64,
    /// The JSON pointer (RFC 6901) of the integer; `None` if it is the whole value, in decimal.
    pub pointer: Option<String>,
    /// The lowest result that is allowed.
    pub min: Option<i64>,
    /// The highest result that is allowed.
    pub max: Option<i64>,
    /// Whether the result stops at `min` or `max`, instead of being refused. An integer that is beyond a bound already
    /// moves no further that way.
    pub clamp: bool,
}

#[derive(Serialize, Deserialize)]
struct EncodedIncrement {
    by: i64,
    pointer: Option<String>,
    min: Option<i64>,
    max: EncodedMax,
}

// The first two variants have the bytes of an `Option`.
#[derive(Serialize, Deserialize)]
enum EncodedMax {
    None,
    Some(i64),
    Clamped(Option<i64>),
}

impl From<Increment> for EncodedIncrement {
    fn from(Increment { by, pointer, min, max, clamp }: Increment) -> Self {
        let max = if clamp {
            EncodedMax::Clamped(max)
        } else {
            max.map_or(EncodedMax::None, EncodedMax::Some)
        };
        Self { by, pointer, min, max }
    }
}

impl From<EncodedIncrement> for Increment {
    fn from(EncodedIncrement { by, pointer, min, max }: EncodedIncrement) -> Self {
        let (max, clamp) = match max {
            EncodedMax::None => (None, false),
            EncodedMax::Some(max) => (Some(max), false),
            EncodedMax::Clamped(max) => (max, true),
        };
        Self { by, pointer, min, max, clamp }
    }
}

/// What an edit does to the value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueEdit {
    /// Nothing: only the expiry changes.
    Keep,
    /// Adds to an integer.
    Increment(Increment),
    /// Applies a JSON merge patch (RFC 7396).
    Patch(#[serde(with = "plain_bytes")] Bytes),
    /// Applies the merge patch of a device's report. An alarm among its attributes lasts until the next report.
    DevicePatch {
        /// The name of the field that has the attributes.
        attributes: Arc<str>,
        /// The patch.
        #[serde(with = "plain_bytes")]
        patch: Bytes,
    },
}

/// A change of an object's value, its expiry, or both. It gives the object a new version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The change of the value.
    pub value: ValueEdit,
    /// The new expiry, of which `None` means never; `None` leaves it as it is.
    pub expiry: Option<Option<Expiry>>,
    /// The precondition. Only an increment can create its object.
    pub condition: Condition,
    /// The size limit of an edited value, from the node that took the request.
    pub max_bytes: u64,
}

/// The reason why an edit is invalid, whatever the object.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{field} {reason}")]
pub struct EditError {
    /// The field's name in the APIs.
    pub field: &'static str,
    reason: String,
}

/// The reason why an edit does not apply to the current value. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
#[expect(missing_docs, reason = "the variants are described by their messages")]
pub enum EditRefusal {
    #[error("the value is not JSON: {reason}; replace it with a put")]
    NotJson { reason: String },
    #[error("{}, not a decimal integer of 64 bits{}", is(.pointer, .found), pointer_advice(.pointer, .found))]
    NotInteger { pointer: String, found: String },
    #[error("{}, which has no field or element {token:?}", is(.pointer, .found))]
    NoField { pointer: String, found: String, token: String },
    #[error("{current} plus {by} does not fit into 64 bits")]
    Overflow { current: i64, by: i64 },
    #[error("{current} plus {by} is below the minimum, {min}")]
    BelowMin { current: i64, by: i64, min: i64 },
    #[error("{current} plus {by} is above the maximum, {max}")]
    AboveMax { current: i64, by: i64, max: i64 },
    #[error(
        "the value has or would have {len_bytes} bytes, but an edited one may have {max_bytes}; \
         replace it with a put"
    )]
    TooLarge { len_bytes: u64, max_bytes: u64 },
}

fn is(pointer: &str, found: &str) -> String {
    match pointer {
        "" => format!("the value is {found:?}"),
        _ => format!("the value has {found:?} at {pointer:?}"),
    }
}

fn pointer_advice(pointer: &str, found: &str) -> &'static str {
    let is_json = pointer.is_empty() && found.starts_with(['{', '[']);
    if is_json { "; name a field with a pointer, such as /gold" } else { "" }
}

fn shown(text: &str) -> String {
    truncate(text, SHOWN_MAX).to_string()
}

impl Increment {
    /// Creates an increment of the whole value, without limits.
    pub fn by(by: i64) -> Self {
        Self { by, pointer: None, min: None, max: None, clamp: false }
    }

    /// Returns the pointer's tokens, unescaped.
    fn tokens(&self) -> Result<Vec<String>, EditError> {
        let Some(pointer) = self.pointer.as_deref() else { return Ok(Vec::new()) };
        let invalid = |reason: &str| EditError {
            field: "pointer",
            reason: format!("is {:?}, {reason}", shown(pointer)),
        };
        if !pointer.is_empty() && !pointer.starts_with('/') {
            return Err(invalid("but a JSON pointer starts with a slash, as in /gold"));
        }
        if pointer.len() > POINTER_BYTES_MAX || pointer.matches('/').count() > DEPTH_MAX {
            let limits = format!("but may have {POINTER_BYTES_MAX} bytes and {DEPTH_MAX} levels");
            return Err(invalid(&limits));
        }
        if pointer.split('~').skip(1).any(|rest| !rest.starts_with(['0', '1'])) {
            return Err(invalid("which has a bare ~; write ~0 for a tilde and ~1 for a slash"));
        }
        Ok(pointer.split('/').skip(1).map(|it| it.replace("~1", "/").replace("~0", "~")).collect())
    }

    fn add_to(&self, current: i64) -> Result<i64, EditRefusal> {
        let by = self.by;
        if self.clamp {
            let lowest = self.min.unwrap_or(i64::MIN).min(current);
            let highest = self.max.unwrap_or(i64::MAX).max(current);
            return Ok(current.saturating_add(by).clamp(lowest, highest));
        }
        match (current.checked_add(by), self.min, self.max) {
            (None, ..) => Err(EditRefusal::Overflow { current, by }),
            (Some(sum), Some(min), _) if sum < min => {
                Err(EditRefusal::BelowMin { current, by, min })
            }
            (Some(sum), _, Some(max)) if sum > max => {
                Err(EditRefusal::AboveMax { current, by, max })
            }
            (Some(sum), ..) => Ok(sum),
        }
    }

    /// Returns the new value, and the new integer in it.
    fn apply(&self, value: Option<&[u8]>) -> Result<(String, i64), EditRefusal> {
        let tokens =
            self.tokens().map_err(|error| EditRefusal::NotJson { reason: error.to_string() })?;
        let add = |found: Option<&str>| {
            let not_integer = |found| EditRefusal::NotInteger {
                pointer: self.pointer.clone().unwrap_or_default(),
                found: shown(found),
            };
            let current = found.map(|found| found.parse().map_err(|_| not_integer(found)));
            self.add_to(current.transpose()?.unwrap_or(0))
        };
        if tokens.is_empty() {
            let text = value
                .map(|it| String::from_utf8_lossy(super::byte_order_mark::strip(it).unwrap_or(it)));
            let sum = add(text.as_deref().map(str::trim))?;
            return Ok((sum.to_string(), sum));
        }
        let document = value.map(parse_value).transpose()?;
        json::update(document, (&tokens, 0), &add)
    }
}

fn parse_value(value: &[u8]) -> Result<&str, EditRefusal> {
    json::document(value).map_err(|reason| EditRefusal::NotJson { reason })
}

/// Applies a merge patch to a value, or to none. With `attributes`, it is a [device's](ValueEdit::DevicePatch).
#[doc(hidden)]
pub fn patched(
    value: Option<&[u8]>,
    attributes: Option<&str>,
    patch: &[u8],
) -> Result<String, EditRefusal> {
    let (target, patch) = (value.map(parse_value).transpose()?, parse_value(patch)?);
    let mut out = String::with_capacity(target.map_or(0, str::len) + patch.len());
    let written = match attributes {
        Some(attributes) => device::patch(&mut out, target, attributes, patch),
        None => json::patch(&mut out, target, patch, 1),
    };
    written.map_err(|reason| EditRefusal::NotJson { reason })?;
    Ok(out)
}

impl Edit {
    /// Creates an edit.
    pub fn new(value: ValueEdit, expiry: Option<Option<Expiry>>, condition: Condition) -> Self {
        Self { value, expiry, condition, max_bytes: EDIT_BYTES_MAX }
    }

    /// Returns whether it creates an object that does not exist.
    pub fn may_create(&self) -> bool {
        matches!(self.value, ValueEdit::Increment(_))
    }

    /// Validates the edit, independently of the stored object.
    ///
    /// # Errors
    /// Names the first field that is invalid.
    pub fn check(&self) -> Result<(), EditError> {
        match &self.value {
            // A node writes a device's patch itself, within the limits of a report.
            ValueEdit::Keep | ValueEdit::DevicePatch { .. } => Ok(()),
            ValueEdit::Increment(increment) => match (increment.min, increment.max) {
                (Some(min), Some(max)) if min > max => Err(EditError {
                    field: "min",
                    reason: format!("is {min}, which is above max, {max}"),
                }),
                (None, None) if increment.clamp => Err(EditError {
                    field: "clamp",
                    reason: "needs a bound to stop at; give min or max".into(),
                }),
                _ => increment.tokens().map(drop),
            },
            ValueEdit::Patch(patch) => {
                let invalid = |reason| EditError { field: "patch", reason };
                if patch.len() as u64 > EDIT_BYTES_MAX {
                    let len = patch.len();
                    return Err(invalid(format!("has {len} bytes; the limit is {EDIT_BYTES_MAX}")));
                }
                let checked = json::document(patch).and_then(|patch| json::check_patch(patch, 1));
                checked.map_err(|reason| invalid(format!("is not usable JSON: {reason}")))
            }
        }
    }

    /// Returns the content that results from the `current` object, and an increment's result.
    ///
    /// # Errors
    /// Fails if the edit does not apply to the value.
    pub fn evaluate(
        &self,
        current: Option<&Object>,
    ) -> Result<(Content, Option<i64>), EditRefusal> {
        // An upsert creates an empty value, which an edit treats as absent.
        let old = current.map(|object| &object.value[..]).filter(|value| !value.is_empty());
        let check_size = |value: &[u8], max_bytes| match value.len() as u64 {
            len_bytes if len_bytes > max_bytes => {
                Err(EditRefusal::TooLarge { len_bytes, max_bytes })
            }
            _ => Ok(()),
        };
        if self.value != ValueEdit::Keep {
            check_size(old.unwrap_or_default(), EDIT_BYTES_MAX)?;
        }
        let (edited, number) = match &self.value {
            ValueEdit::Keep => (None, None),
            ValueEdit::Increment(increment) => {
                let (text, number) = increment.apply(old)?;
                (Some(text), Some(number))
            }
            ValueEdit::Patch(patch) => (Some(patched(old, None, patch)?), None),
            ValueEdit::DevicePatch { attributes, patch } => {
                (Some(patched(old, Some(attributes), patch)?), None)
            }
        };
        let edited = edited.map(|text| compact_bytes::copy(text.as_bytes()));
        edited.iter().try_for_each(|it| check_size(it, self.max_bytes.min(EDIT_BYTES_MAX)))?;
        let is_first_value = old.is_none() && edited.is_some();
        let content = Content {
            expires_at: self.expiry.unwrap_or_else(|| current?.expires_at),
            content_type: current
                .and_then(|object| object.content_type.clone())
                .or_else(|| is_first_value.then(|| Arc::from("application/json"))),
            ..Content::of(edited.or_else(|| Some(current?.value.clone())).unwrap_or_default())
        };
        Ok((content, number))
    }
}
