//! Which values of an object descend from which, across groups: so it is known whether two groups that become one have both
//! changed it.
//!
//! Within a group each value follows from the one before it. A value that is carried into another group brings along up to which
//! version its line has in it what each earlier group had. Of two values, neither of which has the other one in its line, both
//! are news to the other side: one of them is lost when the newer one wins.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Value;
use crate::{
    home::{Adopted, HomeEpoch},
    model::{object::Version, time::UnixMs},
};

/// The most groups that are remembered. Of one that is forgotten, what comes late may look as if both had changed it.
const GROUPS_MAX: usize = 8;
/// The longest name of a group that another node may send.
const NAME_BYTES_MAX: usize = 255;

/// Up to which version the line of a value has in it what other groups had of the object. Lowest version first, and of equal ones
/// the group that was taken in first. A group's name is never used again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupVersionVector(Vec<(Arc<str>, Version)>);

impl GroupVersionVector {
    /// That of a value whose line has nothing of other groups in it.
    pub const NONE: &Self = &Self(Vec::new());

    /// Takes in what another line has.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(group, upto)| self.observe(group, *upto));
    }

    /// Takes in all that a group had, up to a version.
    pub fn observe(&mut self, group: &str, upto: Version) {
        let upto = self.upto(group).map_or(upto, |known| known.max(upto));
        self.0.retain(|(known, _)| **known != *group);
        let index = self.0.partition_point(|(_, known)| *known <= upto);
        self.0.insert(index, (group.into(), upto));
        if self.0.len() > GROUPS_MAX {
            self.0.remove(0);
        }
    }

    /// Takes in what a member has that its own group went on without, by force (rule 14). All that was before is in the group's line.
    /// Whether this version is, nobody knows: so it counts as another group's.
    pub fn observe_lost_member(&mut self, group: &str, version: Version) {
        self.observe(group, Version { node: version.node.saturating_sub(1), ..version });
        self.observe(&format!("{group}, as a lost member had it"), version);
    }

    fn upto(&self, group: &str) -> Option<Version> {
        self.0.iter().find(|(known, _)| **known == *group).map(|(_, upto)| *upto)
    }

    /// Returns the group that was taken in last.
    pub fn last(&self) -> Option<&Arc<str>> {
        self.0.last().map(|(group, _)| group)
    }

    /// Tells whether this line has a value in it: one of this version, whose own line is `of`.
    fn includes(&self, version: Version, of: &Self) -> bool {
        // Up to that version or a later one it had what one of those groups had: and of that group the value is.
        of.0.iter()
            .filter(|(_, upto)| version <= *upto)
            .any(|(group, _)| self.upto(group).is_some_and(|upto| version <= upto))
    }

    /// Tells whether there is nothing to be remembered.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Tells whether another node may have sent this.
    pub(super) fn is_valid(&self) -> bool {
        self.0.len() <= GROUPS_MAX
            && self.0.is_sorted_by_key(|(_, upto)| *upto)
            && self.0.iter().all(|(group, _)| group.len() <= NAME_BYTES_MAX)
    }
}

/// A value that an earlier group of this node had, on its way to the home that the object has now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SalvagedValue {
    /// The value.
    pub value: Value,
    /// What its line has in it: the group that it comes from too.
    pub version_vector: GroupVersionVector,
    /// The version of what was here, if it is noted already that both sides have changed the object.
    pub recorded_conflict: Option<Version>,
    /// Whether that group was declared lost. What others have made of the object since stays then, whatever its version (home rule 14).
    pub from_lost_group: bool,
}

/// What becomes of a value that is carried to a register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SalvageOutcome {
    /// Both sides have changed the object, and that is not noted yet.
    Concurrent,
    /// This is the value from now on; the register's line has both in it.
    Merged(Value),
    /// Nothing changes.
    Unchanged,
}

impl SalvagedValue {
    /// Decides what a register does that has `found`, with the line `here`. `adopted`: what it has taken over from a lost group, if nothing was
    /// changed since.
    pub(crate) fn reconcile(
        &self,
        found: &Value,
        here: &GroupVersionVector,
        adopted: Option<&Adopted>,
        now: UnixMs,
    ) -> SalvageOutcome {
        let (ours, theirs) = (self.value.version(), found.version());
        // Nobody had a copy of it: whatever comes back is more.
        let is_first = adopted.is_some_and(|taken| taken.epoch == HomeEpoch::NONE) && ours > theirs;
        if !is_first && self.is_concurrent_with(found, here, now) {
            return SalvageOutcome::Concurrent;
        }
        let is_recorded = self.recorded_conflict.is_some() && self.recorded_conflict == theirs;
        // It may be the very one that is lost here.
        let is_newer =
            ours > theirs || (ours == theirs && matches!(found, Value::Unrecoverable(_)));
        let merged = match found {
            _ if self.from_lost_group && is_recorded => found.clone(),
            Value::Unrecoverable(_) if is_newer => self.value.clone(),
            _ => found.clone().merged(self.value.clone()),
        };
        if is_newer || is_recorded || merged.differs_from(found) {
            SalvageOutcome::Merged(merged)
        } else {
            SalvageOutcome::Unchanged
        }
    }

    /// Tells whether something may be lost if a newer version stays, of whose line nothing is known.
    pub(crate) fn may_conflict(&self, newer: Version, now: UnixMs) -> bool {
        self.value.live(now).is_some()
            && self.value.version() != Some(newer)
            && self.recorded_conflict != Some(newer)
    }

    /// Tells whether another node may have sent this of an object.
    pub(crate) fn is_valid(&self) -> bool {
        self.version_vector.is_valid()
    }

    /// Tells whether something is lost if the newer one wins of this value and `found`, whose line is `here`: each side has
    /// changed the object, and neither has seen the change of the other one.
    fn is_concurrent_with(&self, found: &Value, here: &GroupVersionVector, now: UnixMs) -> bool {
        let (Some(ours), Some(theirs)) = (self.value.version(), found.version()) else {
            return false;
        };
        // Of what nobody has any more there is nothing left to lose.
        let is_unrecoverable = matches!(found, Value::Unrecoverable(_)) && theirs <= ours;
        self.recorded_conflict != Some(theirs)
            && !is_unrecoverable
            && !is_equivalent(&self.value, found, now)
            && !here.includes(ours, &self.version_vector)
            && !self.version_vector.includes(theirs, here)
    }
}

/// Tells whether nobody who reads the object sees a difference.
fn is_equivalent(one: &Value, other: &Value, now: UnixMs) -> bool {
    match (one.live(now), other.live(now)) {
        (None, None) => true,
        (Some(one), Some(other)) => {
            (&one.value, &one.content_type, one.expires_at)
                == (&other.value, &other.content_type, other.expires_at)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{Rng, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

    use super::*;
    use crate::model::{
        object::{Object, ObjectId},
        time::UnixSecs,
    };

    /// The object as a group has it, with all versions that led to it.
    #[derive(Clone)]
    struct Lineage {
        group: String,
        version: u64,
        version_vector: GroupVersionVector,
        seen: BTreeSet<u64>,
    }

    fn version(time: u64) -> Version {
        Version { time, node: 1 }
    }

    fn value(time: u64) -> Value {
        Value::Live(Object {
            id: ObjectId::parse("a").unwrap(),
            value: time.to_string().into(),
            creation_time: UnixSecs(1),
            expires_at: None,
            last_modified: UnixSecs(1),
            version: version(time),
            content_type: None,
            checksum: None,
            position: None,
        })
    }

    impl Lineage {
        /// A member of `from` brings what it has. Returns whether something would have been lost without a word.
        fn salvage(&mut self, from: &Self) -> bool {
            let mut version_vector = from.version_vector.clone();
            version_vector.observe(&from.group, version(from.version));
            let salvaged = SalvagedValue {
                value: value(from.version),
                version_vector,
                recorded_conflict: None,
                from_lost_group: false,
            };
            let mut here = self.version_vector.clone();
            here.observe(&self.group, version(self.version));
            let is_concurrent = salvaged.is_concurrent_with(&value(self.version), &here, UnixMs(0));
            if is_concurrent || from.version > self.version {
                self.version = self.version.max(from.version);
                self.version_vector.merge(&salvaged.version_vector);
                self.seen.extend(&from.seen);
            }
            is_concurrent
        }
    }

    /// Goal: a conflict is said exactly when neither side has seen the other one's change, however groups part and unite, and
    /// whichever members bring their copies, late ones too.
    #[test]
    fn conflict_is_reported_exactly_for_concurrent_changes() {
        for seed in 0..20_000 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut clock = 1;
            let first = Lineage {
                group: "g0".into(),
                version: 1,
                version_vector: GroupVersionVector::default(),
                seen: BTreeSet::from([1]),
            };
            // What members of a group have kept, and what its members have now.
            let (mut copies, mut groups) = (vec![first.clone()], vec![first]);
            for _ in 0..rng.random_range(3..40) {
                let at = rng.random_range(0..groups.len());
                match rng.random_range(0..10) {
                    0..5 => {
                        clock += 1;
                        groups[at].version = clock;
                        groups[at].seen.insert(clock);
                        copies.push(groups[at].clone());
                    }
                    // Founded by somebody who comes from another group, or from nowhere.
                    5 if groups.len() < GROUPS_MAX => {
                        clock += 1;
                        let group = format!("g{}", groups.len());
                        let founded = Lineage {
                            group,
                            version: 0,
                            version_vector: GroupVersionVector::default(),
                            seen: BTreeSet::new(),
                        };
                        groups.push(founded);
                        let from = copies.choose(&mut rng).unwrap().clone();
                        let new = groups.last_mut().unwrap();
                        if rng.random_bool(0.7) {
                            new.version = from.version;
                            new.seen.clone_from(&from.seen);
                            new.version_vector.clone_from(&from.version_vector);
                            new.version_vector.observe(&from.group, version(from.version));
                        } else {
                            new.version = clock;
                            new.seen.insert(clock);
                        }
                        copies.push(new.clone());
                    }
                    _ => {
                        let from = copies.choose(&mut rng).unwrap().clone();
                        let to = &mut groups[at];
                        if from.group == to.group {
                            continue;
                        }
                        let expected =
                            !to.seen.contains(&from.version) && !from.seen.contains(&to.version);
                        let (ours, theirs) = (from.version, to.version);
                        let reported = to.salvage(&from);
                        assert_eq!(reported, expected, "seed {seed}: {ours} into {theirs}");
                        copies.push(to.clone());
                    }
                }
            }
        }
    }

    /// What a lost member brings is news if the group has gone on to something newer, and not if it has stood still.
    #[test]
    fn lost_member_value_conflicts_only_with_newer_one() {
        for (had, now, is_concurrent) in [(5, 9, true), (5, 5, false), (5, 3, false)] {
            let mut version_vector = GroupVersionVector::default();
            version_vector.observe_lost_member("g", version(had));
            let mut here = GroupVersionVector::default();
            here.observe("g", version(now));
            let salvaged = SalvagedValue {
                value: value(had),
                version_vector,
                recorded_conflict: None,
                from_lost_group: false,
            };
            assert_eq!(
                salvaged.is_concurrent_with(&value(now), &here, UnixMs(0)),
                is_concurrent,
                "{had}, {now}"
            );
        }
    }

    #[test]
    fn equivalent_or_deleted_values_do_not_conflict() {
        let mut other = GroupVersionVector::default();
        other.observe("other", version(5));
        let mut here = GroupVersionVector::default();
        here.observe("here", version(9));
        let is_concurrent = |value: Value, found: &Value| {
            SalvagedValue {
                value,
                version_vector: other.clone(),
                recorded_conflict: None,
                from_lost_group: false,
            }
            .is_concurrent_with(found, &here, UnixMs(10_000))
        };
        let gone = |time| Value::Tombstone(crate::register::Tombstone { version: version(time) });
        let with = |time, change: fn(&mut Object)| {
            let Value::Live(mut object) = value(time) else { unreachable!() };
            change(&mut object);
            Value::Live(object)
        };
        assert!(
            is_concurrent(value(5), &value(9))
                && is_concurrent(gone(5), &value(9))
                && is_concurrent(value(5), &gone(9))
        );
        assert!(!is_concurrent(gone(5), &gone(9)) && !is_concurrent(value(5), &Value::Absent));
        assert!(!is_concurrent(with(5, |object| object.value = "9".into()), &value(9)));
        assert!(!is_concurrent(
            with(5, |object| object.expires_at = Some(UnixSecs(10).into())),
            &gone(9)
        ));
    }
}
