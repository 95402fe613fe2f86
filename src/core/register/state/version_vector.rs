//! Version vectors by group. When groups merge, they detect whether both have changed an object.
//!
//! Within a group, each value derives from the previous one. A value salvaged into another group
//! records, for each former group, the highest version in its lineage. Two values are concurrent if
//! neither lineage includes the other value. Last writer wins then loses one side's change.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    model::{HomeEpoch, object::Version, time::UnixMs},
    register::{Adopted, CarriedState, Value},
};

/// Maximum number of groups recorded. A late value from an evicted group may be reported as a false
/// conflict.
const GROUPS_MAX: usize = 8;
/// Maximum length of a group name accepted from a peer.
const NAME_BYTES_MAX: usize = 255;
/// Stands for a group in the mark of a removed member. No group name has a space.
const REMOVED_MEMBER: &str = "a removed member";
/// The text of the mark of a value that its group has had since a forced change (rule 28).
const FORCED: &str = "forced";
/// Separates the group from the text in the name of a [`Mark`].
const MARK_SEPARATOR: &str = " had: ";

/// For each other group, the highest version that a value's lineage includes. Sorted by version;
/// ties are in insertion order. Group names are never reused.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupVersionVector(Vec<(Arc<str>, Version)>);

/// An entry that says something about a group's value, and nothing about its lineage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark<'a> {
    pub group: &'a str,
    pub text: &'a str,
    pub version: Version,
}

impl GroupVersionVector {
    /// The empty vector.
    pub const NONE: &Self = &Self(Vec::new());
    /// The first word in the mark of a former member's copy, which no quorum may have accepted (rule 28).
    pub(crate) const COPY: &str = "copy";

    /// Takes the entrywise maximum with `other`.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(group, upto)| self.observe(group, *upto));
    }

    /// Records that the lineage includes a group's versions up to `upto`.
    pub fn observe(&mut self, group: &str, upto: Version) {
        let upto = self.upto(group).map_or(upto, |known| known.max(upto));
        self.forget(group);
        let index = self.0.partition_point(|(_, known)| *known <= upto);
        self.0.insert(index, (group.into(), upto));
        if self.0.len() > GROUPS_MAX {
            self.0.remove(0);
        }
    }

    /// Records the copy of a member that a forced change declared lost (rule 14). The group's
    /// lineage includes all earlier versions. Whether it includes this one is unknown, so it is
    /// recorded under a separate group name.
    pub fn observe_lost_member(&mut self, group: &str, version: Version) {
        self.observe(group, Version { node: version.node.saturating_sub(1), ..version });
        self.observe(&format!("{group}, as a lost member had it"), version);
    }

    /// Marks a fast write that was still in the outbox when its node was removed from the group (rule
    /// 12).
    pub fn observe_removed_member(&mut self, version: Version) {
        self.observe(REMOVED_MEMBER, version);
    }

    /// Returns whether an outbox entry's value has that mark. A later write inherits the entry's vector,
    /// but has a higher version.
    pub fn is_from_removed_member(&self, value: &Value) -> bool {
        self.upto(REMOVED_MEMBER).is_some_and(|upto| value.version() <= Some(upto))
    }

    /// Returns the vector without that mark.
    #[must_use]
    pub fn without_removal(mut self) -> Self {
        self.forget(REMOVED_MEMBER);
        self
    }

    pub(crate) fn forget(&mut self, group: &str) {
        self.0.retain(|(name, _)| **name != *group);
    }

    pub(crate) fn add_mark(&mut self, group: &str, text: &str, version: Version) {
        self.observe(&format!("{group}{MARK_SEPARATOR}{text}"), version);
    }

    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark<'_>> {
        self.0.iter().filter_map(|(name, version)| {
            let (group, text) = name.split_once(MARK_SEPARATOR)?;
            Some(Mark { group, text, version: *version })
        })
    }

    /// Records in `changes` that a group has taken a report for a copy, although the position has not changed. The group then
    /// vouches for the copy, as after any move. A copy's mark ends with the time of its last change.
    pub(in crate::register) fn mark_as_moved(&self, value: &Value, changes: &mut Self) {
        let is_copy = |mark: &Mark<'_>| {
            Some(mark.version) == value.version() && mark.text.starts_with(Self::COPY)
        };
        let Some(Mark { group, text, version }) = self.marks().filter(is_copy).last() else {
            return;
        };
        let Some((origin, changed_at)) = text.rsplit_once(' ') else { return };
        if changed_at.parse().ok() >= value.latest_version().map(|latest| latest.time) {
            changes.add_mark(group, &format!("{origin} 0"), version);
        }
    }

    /// Returns the vector without the origin and the witnesses of a copy from `group`.
    pub(crate) fn without_marks_of(&self, group: &str) -> Self {
        let is_mark = |name: &str| {
            name.split_once(MARK_SEPARATOR).is_some_and(|(of, text)| of == group && text != FORCED)
        };
        Self(self.0.iter().filter(|(name, _)| !is_mark(name)).cloned().collect())
    }

    /// Records that `group` has had `version` after a forced change of the object, which may have
    /// dropped earlier versions from the lineage.
    pub(crate) fn mark_forced(&mut self, group: &str, version: Version) {
        self.add_mark(group, FORCED, version);
    }

    pub(crate) fn is_forced(&self, group: &str) -> bool {
        self.marks().any(|mark| mark.group == group && mark.text == FORCED)
    }

    /// Returns the newest version of a group that came from a former member's copy.
    fn copy_upto(&self, group: &str) -> Option<Version> {
        let copies = self.marks().filter(|it| it.group == group && it.text.starts_with(Self::COPY));
        copies.map(|mark| mark.version).max()
    }

    fn upto(&self, group: &str) -> Option<Version> {
        self.0.iter().find(|(known, _)| **known == *group).map(|(_, upto)| *upto)
    }

    /// Returns the group with the highest version.
    pub fn last(&self) -> Option<&Arc<str>> {
        let is_group =
            |name: &&Arc<str>| !name.contains(MARK_SEPARATOR) && ***name != *REMOVED_MEMBER;
        self.0.iter().map(|(name, _)| name).rfind(is_group)
    }

    /// Returns whether this lineage includes the value with `version` and version vector `of`.
    fn includes(&self, version: Version, of: &Self) -> bool {
        // Some group had that value, and this lineage includes that group's versions at least that
        // far.
        of.0.iter().filter(|(_, upto)| version <= *upto).any(|(group, _)| {
            let Some(upto) = self.upto(group) else { return false };
            // If the group has not chosen a copy, it may have chosen lower versions afterwards.
            let may_lack =
                self.copy_upto(group) == Some(upto) && of.copy_upto(group) < Some(version);
            // A forced change may have dropped the version of which a former member had the last copy.
            let may_have_dropped = self.is_forced(group)
                && of.copy_upto(group) >= Some(version)
                && self.copy_upto(group) < Some(version);
            version == upto || version < upto && !may_lack && !may_have_dropped
        })
    }

    fn includes_value(&self, version: Option<Version>, salvaged: &SalvagedValue) -> bool {
        version.is_some_and(|version| self.includes(version, &salvaged.version_vector))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Validates a vector received from a peer.
    pub(crate) fn is_valid(&self) -> bool {
        self.0.len() <= GROUPS_MAX
            && self.0.is_sorted_by_key(|(_, upto)| *upto)
            && self.0.iter().all(|(group, _)| group.len() <= NAME_BYTES_MAX)
    }
}

/// A value from a former group of this node, to be merged at the object's current home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedSalvage", into = "EncodedSalvage")]
pub struct SalvagedValue {
    pub value: Value,
    /// Includes the group that the value comes from.
    pub version_vector: GroupVersionVector,
    /// The home's version, if a conflict with it has already been recorded.
    pub recorded_conflict: Option<Version>,
    /// Whether the former group was declared lost. If so, changes made by others since then win,
    /// regardless of version (home rule 14).
    pub from_lost_group: bool,
    /// `None` for a fast write, and if an older release has queued the value.
    pub carried: Option<CarriedState>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "SalvagedValue")]
struct EncodedSalvage {
    value: Value,
    version_vector: GroupVersionVector,
    recorded_conflict: Option<Version>,
    source: EncodedSource,
}

// The first two variants have the bytes of `from_lost_group`.
#[derive(Serialize, Deserialize)]
enum EncodedSource {
    Former,
    Lost,
    Carrying { from_lost_group: bool, carried: CarriedState },
}

impl From<SalvagedValue> for EncodedSalvage {
    fn from(salvaged: SalvagedValue) -> Self {
        let SalvagedValue { value, version_vector, recorded_conflict, from_lost_group, carried } =
            salvaged;
        let source = match carried {
            Some(carried) => EncodedSource::Carrying { from_lost_group, carried },
            None if from_lost_group => EncodedSource::Lost,
            None => EncodedSource::Former,
        };
        Self { value, version_vector, recorded_conflict, source }
    }
}

impl From<EncodedSalvage> for SalvagedValue {
    fn from(
        EncodedSalvage { value, version_vector, recorded_conflict, source }: EncodedSalvage,
    ) -> Self {
        let (from_lost_group, carried) = match source {
            EncodedSource::Former => (false, None),
            EncodedSource::Lost => (true, None),
            EncodedSource::Carrying { from_lost_group, carried } => {
                (from_lost_group, Some(carried))
            }
        };
        Self { value, version_vector, recorded_conflict, from_lost_group, carried }
    }
}

/// The result of merging a salvaged value into a register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SalvageOutcome {
    /// Both sides changed the object, and the conflict is not recorded yet.
    Concurrent,
    /// The new value. The register's lineage then includes both sides.
    Merged(Value),
    Unchanged,
}

impl SalvagedValue {
    /// Reconciles this value with a register that holds `found`, with version vector `here`.
    /// `adopted` describes the register's adoption from a lost group, if it is unchanged since.
    pub(crate) fn reconcile(
        &self,
        found: &Value,
        here: &GroupVersionVector,
        adopted: Option<&Adopted>,
        now: UnixMs,
    ) -> SalvageOutcome {
        let (ours, theirs) = (self.value.version(), found.version());
        // The object was adopted without a copy, so any returning value is better.
        let is_first = adopted.is_some_and(|taken| taken.epoch == HomeEpoch::NONE) && ours > theirs;
        if !is_first && self.is_concurrent_with(found, here, now) {
            return SalvageOutcome::Concurrent;
        }
        let is_recorded = self.recorded_conflict.is_some() && self.recorded_conflict == theirs;
        // This may be the very value that is unrecoverable here.
        let is_newer =
            ours > theirs || (ours == theirs && matches!(found, Value::Unrecoverable(_)));
        let merged = match found {
            _ if self.from_lost_group && is_recorded => found.clone(),
            Value::Unrecoverable(_) if is_newer => self.value.clone(),
            // Another replica has brought the same value, and it has lost.
            _ if self.from_lost_group && is_newer && here.includes_value(ours, self) => {
                return SalvageOutcome::Unchanged;
            }
            _ => found.clone().merged(self.value.clone()),
        };
        if is_newer || is_recorded || merged.differs_from(found) {
            SalvageOutcome::Merged(merged)
        } else {
            SalvageOutcome::Unchanged
        }
    }

    /// Returns whether this value could lose a change to a newer version of unknown lineage.
    pub(crate) fn may_conflict(&self, newer: Version, now: UnixMs) -> bool {
        self.value.live(now).is_some()
            && self.value.version() != Some(newer)
            && self.recorded_conflict != Some(newer)
    }

    /// Validates a value received from a peer.
    pub(crate) fn is_valid(&self) -> bool {
        self.version_vector.is_valid() && self.carried.as_ref().is_none_or(CarriedState::is_valid)
    }

    /// Returns whether last writer wins would lose a change: this value and `found`, with version
    /// vector `here`, were each changed without seeing the other's change.
    fn is_concurrent_with(&self, found: &Value, here: &GroupVersionVector, now: UnixMs) -> bool {
        let (Some(ours), Some(theirs)) = (self.value.version(), found.version()) else {
            return false;
        };
        // An unrecoverable value has nothing left to lose.
        let is_unrecoverable = matches!(found, Value::Unrecoverable(_)) && theirs <= ours;
        self.recorded_conflict != Some(theirs)
            && !is_unrecoverable
            && !is_equivalent(&self.value, found, now)
            && !here.includes(ours, &self.version_vector)
            && !self.version_vector.includes(theirs, here)
    }
}

/// Returns whether readers cannot tell two values apart.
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

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

    use super::*;
    use crate::model::{
        object::{Object, ObjectId},
        time::UnixSecs,
    };

    /// A group's copy of the object, with every version in its lineage.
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
        Value::Live(Object::plain(
            ObjectId::parse("a").unwrap(),
            time.to_string().into(),
            version(time),
            UnixSecs(1),
        ))
    }

    impl Lineage {
        /// Merges the copy of a member of `from`. Returns whether a conflict was reported.
        fn salvage(&mut self, from: &Self) -> bool {
            let mut version_vector = from.version_vector.clone();
            version_vector.observe(&from.group, version(from.version));
            let salvaged = SalvagedValue {
                carried: None,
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

    /// Goal: a conflict is reported exactly when neither side has seen the other's change, however
    /// groups split and merge, and whichever copies arrive, including stale ones.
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
            // The copies that members have persisted, and each group's current value.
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
                    // The founder comes from another group, or has no data.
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

    /// A lost member's copy conflicts only if the group has moved on to a newer version.
    #[test]
    fn lost_member_value_conflicts_only_with_newer_one() {
        for (had, now, is_concurrent) in [(5, 9, true), (5, 5, false), (5, 3, false)] {
            let mut version_vector = GroupVersionVector::default();
            version_vector.observe_lost_member("g", version(had));
            let mut here = GroupVersionVector::default();
            here.observe("g", version(now));
            let salvaged = SalvagedValue {
                carried: None,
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

    /// The group has chosen version 5 after a member that was cut off had accepted version 9.
    #[test]
    fn write_on_top_of_an_unconfirmed_copy_conflicts_with_a_lower_chosen_version() {
        let lineage = |group: &str, upto, copy: Option<u64>| {
            let mut version_vector = GroupVersionVector::default();
            if let Some(copy) = copy {
                version_vector.add_mark("g", GroupVersionVector::COPY, version(copy));
                version_vector.observe("g", version(copy));
            }
            version_vector.observe(group, version(upto));
            version_vector
        };
        let salvaged = SalvagedValue {
            carried: None,
            value: value(12),
            version_vector: lineage("minority", 12, Some(9)),
            recorded_conflict: None,
            from_lost_group: false,
        };
        let conflicts = |found, here| salvaged.is_concurrent_with(&value(found), &here, UnixMs(0));
        assert!(conflicts(5, lineage("g", 5, None)));
        assert!(!conflicts(9, lineage("g", 9, None)), "the copy was chosen");
        assert!(!conflicts(5, lineage("other", 5, Some(5))), "another member's copy lags");
    }

    #[test]
    fn unconfirmed_copy_conflicts_only_with_a_write_that_follows_a_forced_change() {
        let mut copy = GroupVersionVector::default();
        copy.add_mark("g", GroupVersionVector::COPY, version(5));
        copy.observe("g", version(5));
        let salvaged = SalvagedValue {
            carried: None,
            value: value(5),
            version_vector: copy.clone(),
            recorded_conflict: None,
            from_lost_group: false,
        };
        let conflicts = |here: &_| salvaged.is_concurrent_with(&value(9), here, UnixMs(0));
        let mut here = GroupVersionVector::default();
        here.observe("g", version(9));
        assert!(!conflicts(&here));
        here.mark_forced("g", version(7));
        assert!(conflicts(&here));
        assert!(conflicts(&here.without_marks_of("g")), "the mark outlives the group");
        here.merge(&copy);
        assert!(!conflicts(&here), "the conflict is reported once");
    }

    #[test]
    fn equivalent_or_deleted_values_do_not_conflict() {
        let mut other = GroupVersionVector::default();
        other.observe("other", version(5));
        let mut here = GroupVersionVector::default();
        here.observe("here", version(9));
        let is_concurrent = |value: Value, found: &Value| {
            SalvagedValue {
                carried: None,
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
