//! What a value remembers of the writes before it. So a proposer that was overtaken learns whether its write was decided, and
//! a request that comes twice is carried out once (rule 6).
//!
//! Each decided value follows from the one before it, back to when there was no object: a line without branches. Each value
//! carries the last effect of each proposer in its line. A proposer runs one round of an object at a time. So if an effect of
//! its running round is in the line at all, it is the last one. `since` says how far back the memory reaches: about older
//! rounds nothing can be concluded.
//!
//! It also has what a register remembers of other groups: so that travels with each promise and each acceptance.

use serde::{Deserialize, Serialize};

use super::{Ballot, GroupVersionVector, Value};
use crate::{
    home::Ownership,
    model::{object::Version, trace::IdempotencyKey},
};

/// The most proposers whose last effects are remembered.
const LAST_MAX: usize = 8;
/// The most requests that are remembered by the names that clients gave them.
pub(super) const IDEMPOTENCY_RECORDS_MAX: usize = 8;

/// What led to a value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct History {
    /// Nothing is known of effects under this ballot and those below it, unless they are named in `last`.
    since: Ballot,
    /// The last effect of each proposer, lowest ballot first.
    last: Vec<Ballot>,
    /// The last requests that clients gave a name, oldest first.
    idempotency_records: Vec<IdempotencyRecord>,
    /// What is known of other groups.
    cross_group: CrossGroupHistory,
}

/// What a register remembers of other groups. The order is that of its encoding: an option of an ancestry came first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
enum CrossGroupHistory {
    /// Nothing, as with most objects.
    #[default]
    Nothing,
    /// What earlier groups had of the object.
    FormerGroups(Box<GroupVersionVector>),
    /// The same, and how the register stands towards other groups.
    Ownership(Box<(GroupVersionVector, Ownership)>),
}

/// The effect of a request that its client gave a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// What it is called, and what it asked for.
    pub key: IdempotencyKey,
    /// The version that it made, be it that of a tombstone; `None` = a deletion that an earlier build has noted.
    pub version: Option<Version>,
    /// Whether there was no object before.
    pub created: bool,
}

impl History {
    /// Begins a line where there is nothing: in `epoch`, at replicas whose highest floor is `floor`. What was dropped before
    /// was below that floor, or in an earlier epoch.
    #[must_use]
    pub fn begin(epoch: u64, floor: Ballot) -> Self {
        let since = floor.max(Ballot { epoch, ..Ballot::NONE });
        Self { since, ..Self::default() }
    }

    /// Tells whether an effect under this ballot is in the line.
    pub fn has(&self, ballot: Ballot) -> bool {
        self.last.contains(&ballot)
    }

    /// Tells whether an effect of a running round under this ballot would be named if it was in the line.
    pub fn knows(&self, ballot: Ballot) -> bool {
        self.since < ballot
    }

    /// Adds an effect of a proposer: its earlier ones are of rounds that have ended.
    pub(super) fn add(&mut self, ballot: Ballot) {
        self.last.retain(|last| last.node != ballot.node);
        let index = self.last.partition_point(|last| *last < ballot);
        self.last.insert(index, ballot);
        if self.last.len() > LAST_MAX {
            self.since = self.since.max(self.last.remove(0));
        }
    }

    /// Adds what requests did that have names.
    pub(super) fn add_idempotency_records(
        &mut self,
        idempotency_records: impl IntoIterator<Item = IdempotencyRecord>,
    ) {
        self.idempotency_records.extend(idempotency_records);
        let excess = self.idempotency_records.len().saturating_sub(IDEMPOTENCY_RECORDS_MAX);
        self.idempotency_records.drain(..excess);
    }

    /// Returns what the last requests with names did.
    pub(super) fn idempotency_records(&self) -> &[IdempotencyRecord] {
        &self.idempotency_records
    }

    /// Returns what a request of this name did, if that is remembered; it may have asked for something else.
    pub(super) fn find(&self, key: IdempotencyKey) -> Option<IdempotencyRecord> {
        self.idempotency_records
            .iter()
            .find(|record| record.key.id_hash() == key.id_hash())
            .copied()
    }

    /// Returns what earlier groups had of the object.
    pub fn version_vector(&self) -> &GroupVersionVector {
        match &self.cross_group {
            CrossGroupHistory::Nothing => GroupVersionVector::NONE,
            CrossGroupHistory::FormerGroups(version_vector) => version_vector,
            CrossGroupHistory::Ownership(both) => &both.0,
        }
    }

    /// Takes in what another line has of earlier groups.
    pub fn merge_version_vector(&mut self, version_vector: &GroupVersionVector) {
        if version_vector.is_empty() {
            return;
        }
        match &mut self.cross_group {
            CrossGroupHistory::Nothing => {
                self.cross_group = CrossGroupHistory::FormerGroups(Box::new(version_vector.clone()))
            }
            CrossGroupHistory::FormerGroups(known) => known.merge(version_vector),
            CrossGroupHistory::Ownership(both) => both.0.merge(version_vector),
        }
    }

    /// Returns how the register stands towards other groups; `None` = as [`Ownership::implicit`] its value.
    pub fn ownership(&self) -> Option<&Ownership> {
        match &self.cross_group {
            CrossGroupHistory::Ownership(both) => Some(&both.1),
            CrossGroupHistory::Nothing | CrossGroupHistory::FormerGroups(_) => None,
        }
    }

    /// Takes note of what has changed the value, and of how the register stands from now on towards other groups, if that is new.
    pub fn record_change(&mut self, value: &Value, ownership: Option<Ownership>) {
        match (ownership, &mut self.cross_group) {
            (Some(ownership), CrossGroupHistory::Ownership(both)) => both.1 = ownership,
            (Some(ownership), _) if ownership == Ownership::implicit(value) => {}
            (Some(ownership), _) => {
                let version_vector = self.version_vector().clone();
                self.cross_group =
                    CrossGroupHistory::Ownership(Box::new((version_vector, ownership)));
            }
            (None, CrossGroupHistory::Ownership(both)) => both.1.adopted = None,
            (None, _) => {}
        }
        if *value == Value::Absent {
            // They have gone with the object.
            self.idempotency_records.clear();
        }
    }

    /// Tells whether this can be the past of a value in this epoch.
    pub(super) fn is_valid(&self, epoch: u64) -> bool {
        self.last.len() <= LAST_MAX
            && self.idempotency_records.len() <= IDEMPOTENCY_RECORDS_MAX
            && self.since.epoch <= epoch
            && self.last.iter().all(|last| last.epoch <= epoch)
            && self.last.is_sorted()
            && self.version_vector().is_valid()
            && self.ownership().is_none_or(Ownership::is_valid)
    }

    /// Tells whether nothing is remembered of other groups.
    pub fn is_single_group(&self) -> bool {
        self.cross_group == CrossGroupHistory::Nothing
    }

    /// Tells whether there is nothing to be remembered.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::trace::TraceId;

    fn ballot(counter: u64, node: u64) -> Ballot {
        Ballot { epoch: 3, counter, node }
    }

    #[test]
    fn last_effect_of_each_proposer_is_recorded() {
        let mut history = History::begin(3, Ballot::NONE);
        assert!(
            history.knows(ballot(1, 1)) && !history.knows(Ballot { epoch: 2, counter: 9, node: 1 })
        );
        for (counter, node) in [(1, 1), (5, 2), (3, 1)] {
            history.add(ballot(counter, node));
        }
        assert!(
            !history.has(ballot(1, 1)) && history.has(ballot(3, 1)) && history.has(ballot(5, 2))
        );
        assert!(history.is_valid(3) && !history.is_valid(2));
    }

    #[test]
    fn evicted_ballots_are_unknown() {
        let mut history = History::begin(3, Ballot::NONE);
        for node in 1..=LAST_MAX as u64 + 1 {
            history.add(ballot(node * 10, node));
        }
        assert!(!history.has(ballot(10, 1)) && !history.knows(ballot(10, 1)));
        assert!(history.knows(ballot(11, 1)) && history.has(ballot(20, 2)) && history.is_valid(3));
    }

    #[test]
    fn ballots_up_to_floor_are_unknown() {
        let history = History::begin(3, ballot(7, 4));
        assert!(!history.knows(ballot(7, 4)) && history.knows(ballot(8, 1)));
    }

    /// What was written before registers knew of homes reads back, and an object of a group that is alone takes no byte more.
    #[test]
    fn history_without_ownership_has_old_encoding() {
        let mut history = History::begin(3, Ballot::NONE);
        assert_eq!(postcard::to_allocvec(&history).unwrap(), [3, 0, 0, 0, 0, 0]);
        let value = Value::Unrecoverable(Version::default());
        history.record_change(&value, Some(Ownership::implicit(&value)));
        assert!(history.is_single_group());
        let mut version_vector = GroupVersionVector::default();
        version_vector.observe("g", Version { time: 5, node: 6 });
        history.merge_version_vector(&version_vector);
        assert_eq!(postcard::to_allocvec(&history).unwrap(), [3, 0, 0, 0, 0, 1, 1, 1, b'g', 5, 6]);
        let ownership = Ownership { top: crate::home::HomeEpoch::FIRST, ..Ownership::default() };
        history.record_change(&Value::Absent, Some(ownership.clone()));
        let read: History =
            postcard::from_bytes(&postcard::to_allocvec(&history).unwrap()).unwrap();
        assert_eq!((read.version_vector(), read.ownership()), (&version_vector, Some(&ownership)));
    }

    #[test]
    fn recent_idempotency_records_are_found() {
        let mut history = History::default();
        let key = |key| IdempotencyKey::new(TraceId(key), &[]);
        let idempotency_records =
            |number| IdempotencyRecord { key: key(number), version: None, created: false };
        history.add_idempotency_records((0..20).map(idempotency_records));
        assert_eq!(history.find(key(19)), Some(idempotency_records(19)));
        assert_eq!(
            history.find(IdempotencyKey::new(TraceId(19), &[b"else"])),
            Some(idempotency_records(19))
        );
        assert_eq!(history.find(key(11)), None);
        assert!(history.is_valid(0));
    }
}
