//! How the register of an object stands towards other groups, and the steps between these standings (home rules 3 to 9).
//!
//! Invariants: a register becomes a home only under an epoch that is higher than all it has had, promised or refused; that number
//! never falls. Pure: a register's round applies a step to what a quorum has, so that each step is atomic in its group. A step that
//! is taken twice does what it does once: each of them names a number that it uses up.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::HomeEpoch;
use crate::{
    model::{object::Version, time::UnixMs},
    register::{Named, Value},
};

/// A group's name. A name is never used again.
pub type GroupName = Arc<str>;

/// The longest name of a group.
const NAME_BYTES_MAX: usize = 255;
/// The most groups that have not heard yet that the object is here. While there are so many, nothing arrives.
const RECEIPTS_MAX: usize = 8;

/// What a register remembers beside its value. Without one, it is that of an object which was born in a group that was alone:
/// [`Tenure::of`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tenure {
    /// Under which number this group is the object's home, or was when it was sealed.
    pub epoch: HomeEpoch,
    /// The highest number that the register has had, promised or refused.
    pub top: HomeEpoch,
    /// Whether the object is here.
    pub stance: Stance,
    /// Whence the object came, each until that group has heard that it is here (home rule 8).
    pub receipts: Vec<HomeReceipt>,
    /// Set while nothing was changed since the object was taken over from a lost group: what was taken over (home rule 14).
    pub adopted: Option<Adopted>,
}

/// Whether an object is here.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Stance {
    /// Yes, if the register has a value, be it a tombstone. Without one this group has nothing to do with it.
    #[default]
    Open,
    /// On its way: nobody changes or reads it here any more, and it may be there already (home rule 4).
    Sealed {
        /// Where to.
        to: GroupName,
        /// Under which number it is to live there.
        next: HomeEpoch,
        /// When that began, by the wall clock.
        at: UnixMs,
    },
    /// It has gone.
    Moved {
        /// Where to.
        to: GroupName,
        /// Under which number it lived there.
        next: HomeEpoch,
    },
}

/// Whence an object came.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeReceipt {
    /// The group.
    pub from: GroupName,
    /// Under which number it arrived.
    pub epoch: HomeEpoch,
}

/// What was taken over from a lost group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adopted {
    /// The group.
    pub group: GroupName,
    /// The number under which the group was the home; [`HomeEpoch::NONE`] = nobody else had a copy, and the object counts as deleted.
    pub epoch: HomeEpoch,
    /// The version of the copy.
    pub version: Version,
}

/// A step between standings. Whether it was taken shows in the register afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeStep {
    /// The home lets go of the object (home rule 4).
    Seal {
        /// Where it goes.
        to: GroupName,
        /// Under which number; above all that the register has seen.
        next: HomeEpoch,
        /// The wall clock.
        at: UnixMs,
    },
    /// An object arrives, its claim granted (home rules 3 and 5).
    Arrive {
        /// Whence.
        from: GroupName,
        /// Under which number.
        epoch: HomeEpoch,
        /// What was sealed: an object or a tombstone.
        value: Value,
        /// The requests that the sealed register remembered.
        named: Vec<Named>,
    },
    /// This group will never be the home under this number (home rule 6). Of [`HomeEpoch::NONE`] that says nothing: then it only asks
    /// how the register stands.
    Refuse {
        /// The number.
        epoch: HomeEpoch,
    },
    /// A sealed object lives elsewhere: it has arrived, or others have taken it over.
    Leave {
        /// The number under which it was sealed.
        of: HomeEpoch,
        /// Where it lives.
        to: GroupName,
        /// Under which number.
        next: HomeEpoch,
    },
    /// This home ends, for another one goes before it (home rule 18). Not if the object has changed since its value was kept.
    Yield {
        /// The number under which it was here.
        of: HomeEpoch,
        /// The version that was kept.
        version: Version,
        /// The other home.
        to: GroupName,
        /// Its number.
        next: HomeEpoch,
    },
    /// A sealed object stays after all, its claim granted (home rule 7).
    Unseal {
        /// The number under which it was to live elsewhere.
        of: HomeEpoch,
        /// The number under which it is here from now on.
        epoch: HomeEpoch,
    },
    /// A group whence the object came knows that it is here (home rule 8).
    Release {
        /// The receipt that is not needed any more.
        receipt: HomeReceipt,
    },
    /// An object is taken over from a lost group, its claim granted (home rules 12 and 13).
    Adopt {
        /// Under which number.
        epoch: HomeEpoch,
        /// The newest copy, or a tombstone if there was none.
        value: Value,
        /// What it was there.
        adopted: Adopted,
        /// If it was sealed here and on its way to the lost group: under which number.
        of: Option<HomeEpoch>,
    },
}

/// What a register holds, as a step has left it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Standing {
    /// Its value.
    pub value: Value,
    /// How it stands towards other groups.
    pub tenure: Tenure,
    /// The last requests that clients gave a name. They go with the object.
    pub named: Vec<Named>,
}

impl HomeStep {
    /// Tells whether it only asks how the register stands.
    pub fn is_question(&self) -> bool {
        *self == Self::Refuse { epoch: HomeEpoch::NONE }
    }

    /// Returns the group whence the object comes with it, and its version there: the object's line has in it what that group had up to then.
    pub fn whence(&self) -> Option<(&GroupName, Version)> {
        match self {
            Self::Arrive { from, value, .. } => Some((from, value.version()?)),
            Self::Adopt { adopted, .. } => Some((&adopted.group, adopted.version)),
            _ => None,
        }
    }

    /// Returns the value that it brings into the group.
    pub fn brings(&self) -> Option<&Value> {
        match self {
            Self::Arrive { value, .. } | Self::Adopt { value, .. } => Some(value),
            _ => None,
        }
    }
}

impl Tenure {
    /// Returns the tenure of a register that remembers none.
    pub fn of(value: &Value) -> Self {
        let epoch = if *value == Value::Absent { HomeEpoch::NONE } else { HomeEpoch::FIRST };
        Self { epoch, top: epoch, ..Self::default() }
    }

    /// Tells whether this group is the home of an object with this value.
    pub fn is_home(&self, value: &Value) -> bool {
        self.stance == Stance::Open && *value != Value::Absent
    }

    /// Tells whether the register may become the home under this number (home rule 3).
    pub fn takes(&self, value: &Value, epoch: HomeEpoch) -> bool {
        let is_free = match self.stance {
            Stance::Open => *value == Value::Absent,
            Stance::Sealed { .. } => false,
            Stance::Moved { .. } => true,
        };
        is_free && epoch > self.top
    }

    /// Returns the tenure of a home that begins under this number.
    #[must_use]
    pub fn begun(&self, epoch: HomeEpoch) -> Self {
        Self { epoch, top: epoch, receipts: self.receipts.clone(), ..Self::default() }
    }

    /// Returns the tenure of a register whose object lives in another group from now on.
    fn left(&self, to: &GroupName, next: HomeEpoch) -> Self {
        let stance = Stance::Moved { to: Arc::clone(to), next };
        let (top, receipts) = (self.top.max(next), self.receipts.clone());
        Self { epoch: self.epoch, top, stance, receipts, adopted: None }
    }

    /// Applies a step to a register with this tenure and value. `None` = nothing changes.
    pub fn step(&self, value: &Value, step: &HomeStep) -> Option<(Value, Self)> {
        let sealed_as = match &self.stance {
            Stance::Sealed { next, .. } => Some(*next),
            Stance::Open | Stance::Moved { .. } => None,
        };
        match step {
            HomeStep::Seal { to, next, at }
                if self.is_home(value) && value.is_whole() && *next > self.top =>
            {
                // With the number it is used up: a late copy of this step does not seal again what was unsealed.
                let stance = Stance::Sealed { to: Arc::clone(to), next: *next, at: *at };
                Some((value.clone(), Self { stance, top: *next, ..self.clone() }))
            }
            HomeStep::Arrive { from, epoch, value: brought, .. }
                if self.takes(value, *epoch) && self.receipts.len() < RECEIPTS_MAX =>
            {
                let mut here = self.begun(*epoch);
                here.receipts.push(HomeReceipt { from: Arc::clone(from), epoch: *epoch });
                Some((brought.clone(), here))
            }
            HomeStep::Refuse { epoch } if !self.is_home(value) && *epoch > self.top => {
                Some((value.clone(), Self { top: *epoch, ..self.clone() }))
            }
            HomeStep::Leave { of, to, next } if sealed_as == Some(*of) => {
                Some((Value::Absent, self.left(to, *next)))
            }
            HomeStep::Yield { of, version, to, next }
                if self.is_home(value)
                    && self.epoch == *of
                    && value.version() == Some(*version) =>
            {
                Some((Value::Absent, self.left(to, *next)))
            }
            HomeStep::Unseal { of, epoch } if sealed_as == Some(*of) && *epoch > self.top => {
                let stays =
                    Self { epoch: *epoch, top: *epoch, stance: Stance::Open, ..self.clone() };
                Some((value.clone(), stays))
            }
            HomeStep::Release { receipt } if self.receipts.contains(receipt) => {
                let mut released = self.clone();
                released.receipts.retain(|owed| owed != receipt);
                Some((value.clone(), released))
            }
            HomeStep::Adopt { epoch, value: copy, adopted, of } => {
                let is_free = self.takes(value, *epoch)
                    || (of.is_some() && sealed_as == *of && *epoch > self.top);
                let taken = Self { adopted: Some(adopted.clone()), ..self.begun(*epoch) };
                is_free.then_some((copy.clone(), taken))
            }
            _ => None,
        }
    }

    /// Returns the least floor of its group at which a register without an object may be forgotten (home rule 9); `None` = some group
    /// has still to hear of it.
    pub fn forgotten_from(&self) -> Option<HomeEpoch> {
        let is_sealed = matches!(self.stance, Stance::Sealed { .. });
        (self.receipts.is_empty() && !is_sealed).then_some(self.top)
    }

    /// Returns the group where the object has gone, or is on its way to.
    pub fn whereabouts(&self) -> Option<&GroupName> {
        match &self.stance {
            Stance::Open => None,
            Stance::Sealed { to, .. } | Stance::Moved { to, .. } => Some(to),
        }
    }

    /// Tells whether another member may have sent this.
    pub fn is_sound(&self) -> bool {
        let adopted = self.adopted.iter().map(|adopted| &adopted.group);
        let mut names = self
            .whereabouts()
            .into_iter()
            .chain(self.receipts.iter().map(|receipt| &receipt.from))
            .chain(adopted);
        self.receipts.len() <= RECEIPTS_MAX && names.all(|name| name.len() <= NAME_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::register::Tombstone;

    fn epoch(time: u64) -> HomeEpoch {
        HomeEpoch(Version { time, node: 1 })
    }

    fn gone(time: u64) -> Value {
        Value::Tombstone(Tombstone { version: Version { time, node: 1 } })
    }

    fn seal(next: u64) -> HomeStep {
        HomeStep::Seal { to: "b".into(), next: epoch(next), at: UnixMs(7) }
    }

    fn arrive(time: u64) -> HomeStep {
        let named = Vec::new();
        HomeStep::Arrive { from: "a".into(), epoch: epoch(time), value: gone(3), named }
    }

    fn refuse(time: u64) -> HomeStep {
        HomeStep::Refuse { epoch: epoch(time) }
    }

    /// Takes steps one after the other; each says whether it changes something.
    fn walk(value: &Value, steps: &[(HomeStep, bool)]) -> (Value, Tenure) {
        let (mut value, mut tenure) = (value.clone(), Tenure::of(value));
        for (step, is_taken) in steps {
            let next = tenure.step(&value, step);
            assert_eq!(next.is_some(), *is_taken, "{step:?} at {tenure:?}");
            if let Some((next, after)) = next {
                assert!(after.top >= tenure.top && after.is_sound());
                // Once is enough.
                assert_eq!(after.step(&next, step), None, "{step:?}");
                (value, tenure) = (next, after);
            }
        }
        (value, tenure)
    }

    #[test]
    fn an_object_that_has_moved_comes_back_under_a_higher_number_only() {
        let left = HomeStep::Leave { of: epoch(5), to: "b".into(), next: epoch(5) };
        let (value, tenure) = walk(
            &gone(2),
            &[
                (seal(5), true),
                (arrive(9), false),
                (left, true),
                (arrive(5), false),
                (arrive(9), true),
            ],
        );
        assert!(tenure.is_home(&value) && tenure.epoch == epoch(9));
        let receipt = HomeReceipt { from: "a".into(), epoch: epoch(9) };
        assert_eq!(tenure.receipts.first(), Some(&receipt));
        let (_, released) = tenure.step(&value, &HomeStep::Release { receipt }).unwrap();
        assert!(released.receipts.is_empty());
    }

    #[test]
    fn what_is_refused_never_arrives_and_what_is_home_refuses_nothing() {
        let steps = [(refuse(5), true), (arrive(5), false), (refuse(4), false), (arrive(6), true)];
        let (value, tenure) = walk(&Value::Absent, &steps);
        assert_eq!((tenure.epoch, tenure.step(&value, &refuse(9))), (epoch(6), None));
    }

    #[test]
    fn a_late_seal_does_not_seal_again_what_was_unsealed() {
        let unseal = |of, at| HomeStep::Unseal { of: epoch(of), epoch: epoch(at) };
        let steps =
            [(seal(5), true), (unseal(5, 4), false), (unseal(5, 8), true), (seal(5), false)];
        let (value, tenure) = walk(&gone(2), &steps);
        assert!(tenure.is_home(&value) && tenure.epoch == epoch(8) && value == gone(2));
    }

    #[test]
    fn what_was_on_its_way_to_a_lost_group_is_taken_over() {
        let version = Version { time: 2, node: 1 };
        let adopted = Adopted { group: "b".into(), epoch: HomeEpoch::FIRST, version };
        let taken = adopted.clone();
        let adopt =
            |of| HomeStep::Adopt { epoch: epoch(9), value: gone(2), adopted: taken.clone(), of };
        let steps = [(seal(5), true), (adopt(None), false), (adopt(Some(epoch(5))), true)];
        let (value, tenure) = walk(&gone(2), &steps);
        assert!(tenure.is_home(&value) && tenure.adopted == Some(adopted));
    }

    #[test]
    fn a_home_that_was_passed_over_ends_once_its_value_is_kept() {
        let end = |version| HomeStep::Yield {
            of: HomeEpoch::FIRST,
            version: Version { time: version, node: 1 },
            to: "b".into(),
            next: HomeEpoch::FIRST,
        };
        // An older version was kept, and the object has changed since.
        let (value, tenure) = walk(&gone(2), &[(end(1), false), (end(2), true)]);
        assert!(value == Value::Absent && matches!(tenure.stance, Stance::Moved { .. }));
    }
}
