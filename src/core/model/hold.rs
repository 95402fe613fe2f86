//! A hold as its object stores it: a number in the expiry (watch rules 12 to 16).

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::{change::WriteRefusal, object::Object, time::Expiry};

/// How far the numbers of one client's holds can be apart. A client makes fewer attempts before its object expires, and
/// the random first number of another client is this near once in a million times.
const ATTEMPTS_MAX: u32 = 4_096;

/// A client begins with a random number, and adds one each time that it holds the object again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HoldNumber(pub NonZeroU32);

/// The purpose of a hold's touch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldStep {
    Take,
    Renew,
    End,
}

impl HoldNumber {
    /// Returns whether this is an earlier hold of the same client.
    fn precedes(self, other: Self) -> bool {
        (1..=ATTEMPTS_MAX).contains(&other.0.get().wrapping_sub(self.0.get()))
    }

    /// Checks that a step of this hold may change the object's expiry (watch rules 12 to 14).
    pub(crate) fn check(self, step: HoldStep, object: &Object) -> Result<(), WriteRefusal> {
        let stored = object.expires_at.and_then(|expiry| expiry.hold);
        let is_allowed = match step {
            HoldStep::Take => stored.is_none_or(|stored| !self.precedes(stored)),
            HoldStep::Renew => stored.is_none_or(|stored| stored == self || stored.precedes(self)),
            HoldStep::End => stored == Some(self),
        };
        if is_allowed { Ok(()) } else { Err(WriteRefusal::HeldElsewhere) }
    }
}

impl Expiry {
    /// Returns the expiry of an object after a write that gives `new`. A held object stays held (watch rule 16).
    pub(crate) fn after_write(current: Option<&Object>, new: Option<Self>) -> Option<Self> {
        let Some(held) = Self::of_held(current) else { return new };
        Some(new.map_or(held, |new| Self { hold: new.hold.or(held.hold), ..new }))
    }

    /// Returns this expiry, with the time of a held object's if that is later (watch rule 15).
    pub(crate) fn extending(self, current: Option<&Object>) -> Self {
        Self { hold: self.hold, ..Self::of_held(current).map_or(self, |held| held.max(self)) }
    }

    /// Returns the expiry of a held object after a fast put, whose node may have copied an outdated one (watch rule 16).
    pub(crate) fn after_fast_put(current: &Object, put: Option<Self>) -> Option<Self> {
        let held = Self::of_held(Some(current))?;
        Some(Self { hold: held.hold, ..put.map_or(held, |put| put.max(held)) })
    }

    fn of_held(object: Option<&Object>) -> Option<Self> {
        object?.expires_at.filter(|expiry| expiry.hold.is_some())
    }
}
