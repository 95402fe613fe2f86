//! Decides how a fast write or a live move finds the value that it is evaluated against, and when that counts as absent (rule 29).

use crate::{
    model::change::{Change, Condition},
    register::Value,
};

/// The plan of one lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueLookup {
    /// Whether the write has a condition that neither a cached object nor this node's lack of the object decides.
    pub needs_value: bool,
    requires_existing: bool,
    may_be_remote: bool,
}

/// Why a lookup has found nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LookupFailure {
    /// No replica of this group has responded, or the object's home was not found.
    Unreachable,
    /// The home, or the group of the object's directory slot, has no quorum.
    NoQuorum,
}

/// What the other members are asked before a value counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    /// Whether the object exists. A replica that has been away may lack the object that forbids a create.
    Existence,
    /// Whether they have a value that lets the write pass.
    Refusal,
}

impl ValueLookup {
    /// `is_replica_current` tells whether this node's replicas are up to date.
    pub fn new(
        change: &Change,
        may_be_remote: bool,
        is_replica_current: impl FnOnce() -> bool,
    ) -> Self {
        let needs_value = match change {
            Change::Write { condition: Condition::Any, .. } => false,
            // An up-to-date replica knows by itself whether an object exists.
            Change::Write { condition: Condition::Absent, .. } => !is_replica_current(),
            _ => true,
        };
        let requires_existing = change.is_move() || change.check(None).is_err();
        Self { needs_value, requires_existing, may_be_remote }
    }

    /// Returns whether the object counts as absent if other groups are slow to respond.
    pub fn is_time_limited(self) -> bool {
        self.may_be_remote && !self.requires_existing
    }

    /// Returns whether the object counts as absent after a failure. Fast writes stay available: one that may create the object is
    /// accepted as its newest version. One that requires an existing object cannot be decided.
    pub fn is_absent_after(self, failure: LookupFailure) -> bool {
        !self.requires_existing && (failure == LookupFailure::Unreachable || self.may_be_remote)
    }

    /// Returns `None` if `found` counts as it is.
    pub fn confirmation(self, change: &Change, found: &Value) -> Option<Confirmation> {
        let may_lack_object = self.needs_value && !self.requires_existing && !self.may_be_remote;
        if *found == Value::Absent && may_lack_object {
            return Some(Confirmation::Existence);
        }
        change.needs_confirmation(found).then_some(Confirmation::Refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{change::Content, object::Version};

    fn put(condition: Condition) -> Change {
        Change::Write { content: Content::of("v".into()), condition }
    }

    #[test]
    fn only_a_write_that_may_create_takes_a_failure_for_absence() {
        let update = put(Condition::Version(Version { time: 1, node: 1 }));
        for (change, may_be_remote, expected) in [
            (put(Condition::Any), false, [true, false]),
            (put(Condition::Absent), true, [true, true]),
            (update, true, [false, false]),
        ] {
            let lookup = ValueLookup::new(&change, may_be_remote, || true);
            let failures = [LookupFailure::Unreachable, LookupFailure::NoQuorum];
            assert_eq!(failures.map(|it| lookup.is_absent_after(it)), expected, "{change:?}");
        }
    }

    #[test]
    fn create_asks_the_members_only_if_the_replica_may_lag() {
        let create = put(Condition::Absent);
        let confirmation = |is_current| {
            ValueLookup::new(&create, false, || is_current).confirmation(&create, &Value::Absent)
        };
        assert_eq!([true, false].map(confirmation), [None, Some(Confirmation::Existence)]);
    }
}
