//! The lineage record stored with each value. It tells a preempted proposer whether its write was decided,
//! and makes retried requests idempotent (rule 6).
//!
//! Each decided value derives from the previous one, back to the absent object: a lineage without
//! branches. A value records the ballot of each proposer's last effect in its lineage. A proposer
//! runs one round per object at a time, so if an effect of its current round is in the lineage at
//! all, it is that proposer's last. `since` bounds the record: nothing can be concluded about older
//! rounds.
//!
//! The lineage record also holds the register's cross-group state, its intent, its tracking and its write log, which therefore travel
//! with every promise and accept.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

use super::intent::Intent;
use crate::{
    model::{
        HomeEpoch,
        hlc::{self, Skew},
        object::Version,
        time::UnixMs,
        trace::{IdempotencyKey, KeyDigest},
    },
    register::{Ballot, GroupVersionVector, Ownership, RegisterOutcome, Value, WriteLog},
    trigger::{TRIGGERS_MAX, Tracking},
};

/// Maximum number of proposers whose last effect is recorded.
const LAST_MAX: usize = 8;
/// Maximum number of idempotency records of increments, and of other changes. A counter has many
/// writers, and a repeated increment does more harm than a repeated put.
const INCREMENT_RECORDS_MAX: usize = 128;
const OTHER_RECORDS_MAX: usize = 8;
/// The same for transactions, which have a record per operation.
const TRANSACTION_RECORDS_MAX: usize = 256;
/// The same for changes that a resend executed. Their first attempts may still arrive.
const RESENT_RECORDS_MAX: usize = 128;
/// The same for reports that have the time of another (trigger rule 8).
const REPORT_RECORDS_MAX: usize = 16;
/// The same for the logs that have arrived from other registers (trigger rule 15): one for each trigger.
const ARRIVAL_RECORDS_MAX: usize = TRIGGERS_MAX;
pub(crate) const IDEMPOTENCY_RECORDS_MAX: usize = REPORT_RECORDS_MAX
    + ARRIVAL_RECORDS_MAX
    + INCREMENT_RECORDS_MAX
    + OTHER_RECORDS_MAX
    + TRANSACTION_RECORDS_MAX
    + RESENT_RECORDS_MAX
    + 4;

/// Typical memory of a version vector and an ownership.
const EXTENSION_BYTES: usize = 384;
/// The same for the state with which a pending list is continued.
const LIST_CODEC_BYTES: usize = 448;

/// The records of each class are evicted in order, independently of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RecordClass {
    Other,
    Increment,
    Transaction,
    Resent,
    Adoption,
    Report,
    DeviceTime,
    Speed,
    Arrival,
    Heartbeat,
}

impl RecordClass {
    const ALL: [Self; 10] = [
        Self::Other,
        Self::Increment,
        Self::Transaction,
        Self::Resent,
        Self::Adoption,
        Self::Report,
        Self::DeviceTime,
        Self::Speed,
        Self::Arrival,
        Self::Heartbeat,
    ];

    fn limit(self) -> usize {
        match self {
            Self::Other => OTHER_RECORDS_MAX,
            Self::Increment => INCREMENT_RECORDS_MAX,
            Self::Transaction => TRANSACTION_RECORDS_MAX,
            Self::Resent => RESENT_RECORDS_MAX,
            Self::Adoption | Self::DeviceTime | Self::Speed | Self::Heartbeat => 1,
            Self::Arrival => ARRIVAL_RECORDS_MAX,
            Self::Report => REPORT_RECORDS_MAX,
        }
    }
}

/// A bounded summary of a value's lineage. Clones share it until one of them is changed.
#[derive(Clone, Default)]
pub struct Lineage(Option<Arc<LineageRecord>>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LineageRecord {
    /// Effects at or below this ballot are unknown, unless they are in `last`.
    since: Ballot,
    /// The last effect of each proposer, lowest ballot first.
    #[serde(with = "ballots")]
    last: Ballots,
    /// The most recent requests with an idempotency key, oldest first.
    idempotency_records: Vec<IdempotencyRecord>,
    extension: Extension,
}

/// Few objects have more than three proposers.
type Ballots = SmallVec<Ballot, 3>;

static EMPTY: LineageRecord = LineageRecord {
    since: Ballot::NONE,
    last: Ballots::new(),
    idempotency_records: Vec::new(),
    extension: Extension::Nothing,
};

/// Encodes [`Ballots`] like a `Vec`.
mod ballots {
    use std::fmt;

    use serde::{Deserializer, Serializer, de};

    use super::Ballots;

    pub fn serialize<S: Serializer>(ballots: &Ballots, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(ballots)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Ballots, D::Error> {
        struct Visitor;

        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Ballots;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a sequence of ballots")
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<Ballots, A::Error> {
                std::iter::from_fn(|| items.next_element().transpose()).collect()
            }
        }

        from.deserialize_seq(Visitor)
    }
}

impl fmt::Debug for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stored().fmt(f)
    }
}

impl PartialEq for Lineage {
    fn eq(&self, other: &Self) -> bool {
        self.stored() == other.stored()
    }
}

impl Eq for Lineage {}

impl Serialize for Lineage {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.stored().serialize(to)
    }
}

impl<'de> Deserialize<'de> for Lineage {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        LineageRecord::deserialize(from).map(|record| Self(Some(Arc::new(record))))
    }
}

/// The parts that most registers lack. Do not reorder: the first two variants must encode like an
/// `Option` of a version vector.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Extension {
    /// The common case.
    Nothing,
    /// The versions merged from former groups.
    FormerGroups(Box<GroupVersionVector>),
    /// The version vector and the ownership.
    Ownership(Box<(GroupVersionVector, Ownership)>),
    /// Both of these, and an intent.
    Locked(Box<(GroupVersionVector, Option<Ownership>, Intent)>),
    /// Any of these, and the state for triggers.
    Tracked(Box<ExtensionParts>),
    /// Any of these, and the write log.
    Logged(Box<(ExtensionParts, WriteLog)>),
}

/// All that a register holds besides its value and its ballots. Each way in which a register travels names every field
/// without `..`, so that the compiler asks for a decision about a new one (rule 30).
pub struct Contents<'a> {
    pub idempotency_records: &'a [IdempotencyRecord],
    pub version_vector: &'a GroupVersionVector,
    pub ownership: Option<&'a Ownership>,
    pub intent: Option<&'a Intent>,
    pub tracking: &'a Tracking,
    pub writes: &'a WriteLog,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ExtensionParts {
    version_vector: GroupVersionVector,
    ownership: Option<Ownership>,
    intent: Option<Box<Intent>>,
    tracking: Tracking,
}

impl From<ExtensionParts> for Extension {
    /// Uses the smallest variant, which is also the one that most releases read.
    fn from(parts: ExtensionParts) -> Self {
        if !parts.tracking.is_empty() {
            return Self::Tracked(Box::new(parts));
        }
        let ExtensionParts { version_vector, ownership, intent, .. } = parts;
        match (ownership, intent) {
            (ownership, Some(intent)) => {
                Self::Locked(Box::new((version_vector, ownership, *intent)))
            }
            (Some(ownership), None) => Self::Ownership(Box::new((version_vector, ownership))),
            (None, None) if version_vector.is_empty() => Self::Nothing,
            (None, None) => Self::FormerGroups(Box::new(version_vector)),
        }
    }
}

/// The effect of a request with an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// The key, with a hash of the request.
    pub key: KeyDigest,
    /// The version written, also that of a tombstone; `None` = a deletion recorded by an older
    /// build.
    pub version: Option<Version>,
    pub effect: RecordedEffect,
}

/// What a recorded request did. Do not reorder: the first two variants must encode like the `bool`
/// of store format 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordedEffect {
    Changed,
    Created,
    Incremented {
        created: bool,
        number: i64,
    },
    /// One operation of a transaction.
    Transaction {
        is_change: bool,
        created: bool,
        number: Option<i64>,
    },
    /// A change that a resend executed.
    Resent {
        created: bool,
        number: Option<i64>,
    },
    /// No request: the object was adopted, and all earlier records are lost.
    Adopted,
    /// No request: a report was applied that has the time of another.
    Reported,
    /// No request: a report was applied whose time was ahead of the clock.
    ReportedAhead,
    /// No request: the earliest arrival at the position of this version, under a speed limit.
    Reached {
        at_ns: u64,
    },
    /// No request: a log that ended with this event has arrived from another register.
    Arrived,
    /// No request: the time of the last heartbeat.
    Heartbeat {
        at: UnixMs,
    },
}

impl IdempotencyRecord {
    /// Returns the record that marks an adoption at this home epoch.
    pub(crate) fn of_adoption(epoch: HomeEpoch) -> Self {
        Self { key: KeyDigest::NONE, version: Some(epoch.0), effect: RecordedEffect::Adopted }
    }

    /// Returns the record that dates a transaction's records, if none of those has a time.
    pub(in crate::register) fn of_time(at: UnixMs) -> Self {
        let version = Some(Version { time: hlc::from_wall(at), node: 0 });
        let effect = RecordedEffect::Transaction { is_change: true, created: false, number: None };
        Self { key: KeyDigest::NONE, version, effect }
    }

    fn is_read(&self) -> bool {
        matches!(self.effect, RecordedEffect::Transaction { is_change: false, .. })
    }

    /// The version of a read is that of an earlier write, and a transaction's delete has none.
    pub(in crate::register) fn time(&self) -> Option<UnixMs> {
        let is_dated = !self.is_read() && self.effect != RecordedEffect::ReportedAhead;
        self.version.filter(|_| is_dated).map(hlc::to_wall)
    }

    /// Returns the record of a report with this version.
    pub(in crate::register) fn of_report(version: Version) -> Self {
        let key = KeyDigest::of_report(hlc::to_wall(version), version.node);
        Self { key, version: None, effect: RecordedEffect::Reported }
    }

    /// Returns the record of a report whose position could not get this version, because that was in the future.
    pub(in crate::register) fn of_report_ahead(version: Version) -> Self {
        Self { key: KeyDigest::NONE, version: Some(version), effect: RecordedEffect::ReportedAhead }
    }

    /// Returns the record of a log whose last event has this key.
    pub(in crate::register) fn of_arrival(event_key: u64) -> Self {
        Self {
            key: KeyDigest::of_report(UnixMs(0), event_key),
            version: None,
            effect: RecordedEffect::Arrived,
        }
    }

    pub(in crate::register) fn of_heartbeat(at: UnixMs) -> Self {
        Self { key: KeyDigest::NONE, version: None, effect: RecordedEffect::Heartbeat { at } }
    }

    pub(in crate::register) fn heartbeat_time(&self) -> Option<UnixMs> {
        if let RecordedEffect::Heartbeat { at } = self.effect { Some(at) } else { None }
    }

    /// Returns the record of a move under a speed limit.
    pub(in crate::register) fn of_limited_move(version: Version, at_ns: u64) -> Self {
        Self {
            key: KeyDigest::NONE,
            version: Some(version),
            effect: RecordedEffect::Reached { at_ns },
        }
    }

    pub(in crate::register) fn reached_at_ns(&self, position: Version) -> Option<u64> {
        let RecordedEffect::Reached { at_ns } = self.effect else { return None };
        (self.version == Some(position)).then_some(at_ns)
    }
}

impl RecordedEffect {
    pub fn new(created: bool, number: Option<i64>) -> Self {
        match number {
            Some(number) => Self::Incremented { created, number },
            None if created => Self::Created,
            None => Self::Changed,
        }
    }

    /// Returns the request's outcome. `version` is `None` for a deletion.
    pub fn outcome(self, version: Option<Version>) -> RegisterOutcome {
        match (self.without_resend(), version) {
            (Self::Incremented { created, number }, Some(version)) => {
                RegisterOutcome::Incremented { version, created, number }
            }
            (effect, _) => RegisterOutcome::Written { version, created: effect == Self::Created },
        }
    }

    fn without_resend(self) -> Self {
        match self {
            Self::Resent { created, number } => Self::new(created, number),
            effect => effect,
        }
    }

    fn class(self) -> RecordClass {
        match self {
            Self::Changed | Self::Created => RecordClass::Other,
            Self::Incremented { .. } => RecordClass::Increment,
            Self::Transaction { .. } => RecordClass::Transaction,
            Self::Resent { .. } => RecordClass::Resent,
            Self::Adopted => RecordClass::Adoption,
            Self::Reported => RecordClass::Report,
            Self::ReportedAhead => RecordClass::DeviceTime,
            Self::Reached { .. } => RecordClass::Speed,
            Self::Arrived => RecordClass::Arrival,
            Self::Heartbeat { .. } => RecordClass::Heartbeat,
        }
    }
}

impl Lineage {
    fn stored(&self) -> &LineageRecord {
        self.0.as_deref().unwrap_or(&EMPTY)
    }

    fn stored_mut(&mut self) -> &mut LineageRecord {
        Arc::make_mut(self.0.get_or_insert_with(|| Arc::new(EMPTY.clone())))
    }

    /// Starts the lineage of an absent value in `epoch`. `floor` is the highest floor that the
    /// replicas reported. Anything dropped earlier was below that floor, or in an earlier epoch.
    #[must_use]
    pub fn begin(epoch: u64, floor: Ballot) -> Self {
        let since = floor.max(Ballot { epoch, ..Ballot::NONE });
        Self(Some(Arc::new(LineageRecord { since, ..EMPTY.clone() })))
    }

    /// Returns whether the lineage records an effect under this ballot.
    pub fn has(&self, ballot: Ballot) -> bool {
        self.stored().last.contains(&ballot)
    }

    /// Returns whether an effect of a running round under this ballot would be recorded if it were
    /// in the lineage.
    pub fn knows(&self, ballot: Ballot) -> bool {
        self.stored().since < ballot
    }

    /// Returns whether every proposer's last effect since the absent value is recorded.
    pub(in crate::register) fn is_complete(&self) -> bool {
        // The lineage record of an unreadable register begins at the promise ceiling, which is no node's.
        self.stored().last.len() < LAST_MAX && self.stored().since.node != u64::MAX
    }

    /// Records a proposer's effect. It replaces that proposer's earlier one, whose round has ended.
    pub(in crate::register) fn add(&mut self, ballot: Ballot) {
        let LineageRecord { since, last, .. } = self.stored_mut();
        last.retain(|last| last.node != ballot.node);
        last.insert(last.partition_point(|last| *last < ballot), ballot);
        if last.len() > LAST_MAX {
            *since = last.remove(0).max(*since);
        }
    }

    /// Appends records, evicting the oldest.
    pub(in crate::register) fn add_idempotency_records(
        &mut self,
        idempotency_records: impl IntoIterator<Item = IdempotencyRecord>,
    ) {
        let mut added = idempotency_records.into_iter().peekable();
        if added.peek().is_none() {
            return;
        }
        let records = &mut self.stored_mut().idempotency_records;
        // A cache may retain the lineage record, so it gets no spare capacity.
        records.reserve_exact(added.size_hint().0);
        records.extend(added);
        for class in RecordClass::ALL {
            let is_of_kind = |record: &IdempotencyRecord| record.effect.class() == class;
            let mut count = records.iter().filter(|it| is_of_kind(it)).count();
            records.retain(|record| {
                let is_evicted = count > class.limit() && is_of_kind(record);
                count -= usize::from(is_evicted);
                !is_evicted
            });
        }
    }

    pub(in crate::register) fn idempotency_records(&self) -> &[IdempotencyRecord] {
        &self.stored().idempotency_records
    }

    /// Returns the earliest arrival at a position, if a round has checked its move against a speed limit.
    pub fn reached_at_ns(&self, position: Version) -> Option<u64> {
        self.idempotency_records().iter().find_map(|record| record.reached_at_ns(position))
    }

    /// Returns the record with this key's id, if any. It may be for a different request.
    pub(crate) fn find(&self, key: IdempotencyKey) -> Option<IdempotencyRecord> {
        self.stored()
            .idempotency_records
            .iter()
            .find(|record| record.key.id_hash() == key.id_hash())
            .copied()
    }

    /// Returns a time by which all requests on a tombstone were recorded; `None` without any. A report's record
    /// has the device's time, so the tombstone's own version counts too.
    pub fn last_recorded_at(&self, tombstone: Version) -> Option<UnixMs> {
        let latest = self.idempotency_records().iter().filter_map(IdempotencyRecord::time).max();
        latest.map(|at| at.max(hlc::to_wall(tombstone)))
    }

    /// Returns whether a key that has no record may have had one of this kind, which was evicted, purged with a
    /// tombstone, or lost with a group. Records are in order, so it would follow every one that is older than the first
    /// attempt.
    pub(crate) fn may_have_evicted(
        &self,
        key: IdempotencyKey,
        kind: RecordedEffect,
        now: UnixMs,
        skew: Skew,
    ) -> bool {
        let Some(resend) = key.resend else { return false };
        let is_older = |record: &IdempotencyRecord| {
            // A fast write is recorded some time after it has succeeded.
            if !record.is_read() && record.version.is_some_and(hlc::HybridClock::is_fast) {
                return false;
            }
            resend.is_previous(record.key) || record.time().is_some_and(|at| at < resend.not_before)
        };
        let records = &self.stored().idempotency_records;
        let later = records.rsplit(is_older).next().unwrap_or_default();
        let is_full = |class: RecordClass| {
            later.iter().filter(|it| it.effect.class() == class).count() >= class.limit()
        };
        let is_change = kind.class() != RecordClass::Transaction;
        is_full(kind.class())
            || is_full(RecordClass::Adoption)
            || is_change && is_full(RecordClass::Resent)
            || later.len() == records.len() && resend.is_past_window(now, skew)
    }

    pub fn contents(&self) -> Contents<'_> {
        let LineageRecord { since: _, last: _, idempotency_records, extension } = self.stored();
        let none = Contents {
            idempotency_records,
            version_vector: GroupVersionVector::NONE,
            ownership: None,
            intent: None,
            tracking: Tracking::NONE,
            writes: WriteLog::NONE,
        };
        let (parts, writes) = match extension {
            Extension::Nothing => return none,
            Extension::FormerGroups(version_vector) => return Contents { version_vector, ..none },
            Extension::Ownership(both) => {
                return Contents { version_vector: &both.0, ownership: Some(&both.1), ..none };
            }
            Extension::Locked(all) => {
                let (version_vector, ownership, intent) = &**all;
                return Contents {
                    version_vector,
                    ownership: ownership.as_ref(),
                    intent: Some(intent),
                    ..none
                };
            }
            Extension::Tracked(parts) => (&**parts, WriteLog::NONE),
            Extension::Logged(both) => (&both.0, &both.1),
        };
        let ExtensionParts { version_vector, ownership, intent, tracking } = parts;
        let (ownership, intent) = (ownership.as_ref(), intent.as_deref());
        Contents { idempotency_records, version_vector, ownership, intent, tracking, writes }
    }

    /// Returns the versions merged from former groups.
    pub fn version_vector(&self) -> &GroupVersionVector {
        self.contents().version_vector
    }

    /// Merges another lineage's version vector.
    pub fn merge_version_vector(&mut self, version_vector: &GroupVersionVector) {
        if !version_vector.is_empty() {
            self.extend(|parts| parts.version_vector.merge(version_vector));
        }
    }

    fn extend(&mut self, change: impl FnOnce(&mut ExtensionParts)) {
        if let Extension::Logged(both) = &mut self.stored_mut().extension {
            return change(&mut both.0);
        }
        let mut parts = self.parts();
        change(&mut parts);
        self.stored_mut().extension = parts.into();
    }

    fn parts(&self) -> ExtensionParts {
        let Contents { version_vector, ownership, intent, tracking, .. } = self.contents();
        ExtensionParts {
            version_vector: version_vector.clone(),
            ownership: ownership.cloned(),
            intent: intent.cloned().map(Box::new),
            tracking: tracking.clone(),
        }
    }

    pub fn writes(&self) -> &WriteLog {
        self.contents().writes
    }

    pub(in crate::register) fn set_writes(&mut self, writes: WriteLog) {
        match &mut self.stored_mut().extension {
            _ if writes.is_empty() => self.stored_mut().extension = self.parts().into(),
            Extension::Logged(both) => both.1 = writes,
            _ => self.stored_mut().extension = Extension::Logged(Box::new((self.parts(), writes))),
        }
    }

    /// Returns the visits and the events of a subject of triggers.
    pub fn tracking(&self) -> &Tracking {
        self.contents().tracking
    }

    pub fn set_tracking(&mut self, tracking: Tracking) {
        self.extend(|parts| parts.tracking = tracking);
    }

    /// Returns the explicit ownership; `None` = [`Ownership::implicit`] of the value applies.
    pub fn ownership(&self) -> Option<&Ownership> {
        self.contents().ownership
    }

    /// Returns the intent of the transaction that has locked the object, if any.
    pub fn intent(&self) -> Option<&Intent> {
        self.contents().intent
    }

    /// Returns the size of the intent's value.
    pub fn intent_bytes(&self) -> usize {
        self.intent().map_or(0, Intent::len_bytes)
    }

    /// Returns the size of what a message has beside the value: the intent's value and the tracking.
    pub fn payload_bytes(&self) -> usize {
        self.intent_bytes() + self.tracking().size_bytes()
    }

    /// Sets or removes the intent.
    pub fn set_intent(&mut self, intent: Option<Intent>) {
        self.extend(|parts| parts.intent = intent.map(Box::new));
    }

    /// Records a change of the value, and the new ownership if there is one.
    pub fn record_change(&mut self, value: &Value, ownership: Option<Ownership>) {
        let is_adopted = self.ownership().is_some_and(|it| it.adopted.is_some());
        if ownership.is_none() && !is_adopted && *value != Value::Absent {
            return;
        }
        self.extend(|parts| match (ownership, &mut parts.ownership) {
            (Some(ownership), None) if ownership == Ownership::implicit(value) => {}
            (Some(ownership), stored) => *stored = Some(ownership),
            (None, Some(stored)) => stored.adopted = None,
            (None, None) => {}
        });
        if *value == Value::Absent {
            // The records have left with the object.
            self.stored_mut().idempotency_records.clear();
        }
    }

    /// Returns whether this is a possible lineage record in `epoch`.
    pub(in crate::register) fn is_valid(&self, epoch: u64) -> bool {
        self.stored().last.len() <= LAST_MAX
            && self.stored().idempotency_records.len() <= IDEMPOTENCY_RECORDS_MAX
            && self.stored().since.epoch <= epoch
            && self.stored().last.iter().all(|last| last.epoch <= epoch)
            && self.stored().last.is_sorted()
            && self.version_vector().is_valid()
            && self.ownership().is_none_or(Ownership::is_valid)
            && self.intent().is_none_or(Intent::is_valid)
            && self.tracking().is_valid()
            && self.writes().is_valid()
    }

    /// Returns whether the lineage record has a version vector, an ownership, an intent, a tracking or a write log.
    pub fn is_extended(&self) -> bool {
        self.stored().extension != Extension::Nothing
    }

    pub fn is_empty(&self) -> bool {
        *self.stored() == EMPTY
    }

    /// Estimates the memory of a lineage record without an intent.
    pub fn memory_bytes(&self) -> usize {
        let LineageRecord { last, idempotency_records, .. } = self.stored();
        let receipts = self.ownership().map_or(0, |it| size_of_val(&it.receipts[..]));
        size_of::<LineageRecord>()
            + usize::from(last.spilled()) * last.capacity() * size_of::<Ballot>()
            + idempotency_records.capacity() * size_of::<IdempotencyRecord>()
            + usize::from(self.is_extended()) * (EXTENSION_BYTES + receipts)
            + 2 * self.tracking().size_bytes()
            + self.tracking().lists().count() * LIST_CODEC_BYTES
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
        let mut lineage = Lineage::begin(3, Ballot::NONE);
        assert!(
            lineage.knows(ballot(1, 1)) && !lineage.knows(Ballot { epoch: 2, counter: 9, node: 1 })
        );
        for (counter, node) in [(1, 1), (5, 2), (3, 1)] {
            lineage.add(ballot(counter, node));
        }
        assert!(
            !lineage.has(ballot(1, 1)) && lineage.has(ballot(3, 1)) && lineage.has(ballot(5, 2))
        );
        assert!(lineage.is_valid(3) && !lineage.is_valid(2));
    }

    #[test]
    fn evicted_ballots_are_unknown() {
        let mut lineage = Lineage::begin(3, Ballot::NONE);
        for node in 1..=LAST_MAX as u64 + 1 {
            lineage.add(ballot(node * 10, node));
        }
        assert!(!lineage.has(ballot(10, 1)) && !lineage.knows(ballot(10, 1)));
        assert!(lineage.knows(ballot(11, 1)) && lineage.has(ballot(20, 2)) && lineage.is_valid(3));
    }

    #[test]
    fn ballots_up_to_floor_are_unknown() {
        let lineage = Lineage::begin(3, ballot(7, 4));
        assert!(!lineage.knows(ballot(7, 4)) && lineage.knows(ballot(8, 1)));
    }

    /// Lineage records stored without ownership still decode, and ownership costs a standalone group's
    /// objects no extra byte.
    #[test]
    fn lineage_without_ownership_has_old_encoding() {
        let mut lineage = Lineage::begin(3, Ballot::NONE);
        assert_eq!(postcard::to_vec(&lineage).unwrap(), [3, 0, 0, 0, 0, 0]);
        let value = Value::Unrecoverable(Version::default());
        lineage.record_change(&value, Some(Ownership::implicit(&value)));
        assert!(!lineage.is_extended());
        let mut version_vector = GroupVersionVector::default();
        version_vector.observe("g", Version { time: 5, node: 6 });
        lineage.merge_version_vector(&version_vector);
        assert_eq!(postcard::to_vec(&lineage).unwrap(), [3, 0, 0, 0, 0, 1, 1, 1, b'g', 5, 6]);
        let ownership = Ownership { top: crate::model::HomeEpoch::FIRST, ..Ownership::default() };
        lineage.record_change(&Value::Absent, Some(ownership.clone()));
        let read: Lineage = postcard::from_bytes(&postcard::to_vec(&lineage).unwrap()).unwrap();
        assert_eq!((read.version_vector(), read.ownership()), (&version_vector, Some(&ownership)));
    }

    #[test]
    fn effects_encode_like_the_former_flag() {
        for created in [false, true] {
            let effect = postcard::to_vec(&RecordedEffect::new(created, None));
            assert_eq!(effect, postcard::to_vec(&created));
        }
    }

    #[test]
    fn increments_and_other_changes_do_not_evict_each_other() {
        let (mut lineage, key) = (Lineage::default(), |key| IdempotencyKey::new(TraceId(key), &[]));
        let record = |n: u128| {
            let effect = RecordedEffect::new(false, (!n.is_multiple_of(2)).then_some(1));
            IdempotencyRecord { key: key(n).digest, version: None, effect }
        };
        lineage.add_idempotency_records((0..1_000).map(record));
        let known = [743, 745, 982, 984].map(|n| lineage.find(key(n)).is_some());
        assert_eq!(known, [false, true, false, true]);
        assert!(lineage.is_valid(0));
    }

    /// A model of one lineage. Clients write in turn, and each loses some requests and some responses.
    /// A lost request arrives 100 steps after its resend, and now and then an adoption loses all records.
    /// Returns how many requests were applied twice, were refused, and were applied for the first time.
    fn run_resends(seed: u64, announces_resends: bool) -> [u32; 3] {
        use crate::model::{time::UnixMs, trace::Resend};
        use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

        const SKEW_MS: u64 = 20;
        let (rng, mut lineage) = (&mut SmallRng::seed_from_u64(seed), Lineage::default());
        let mut clients = [(None::<(IdempotencyKey, RecordedEffect, bool)>, None); 12];
        let (mut now, mut counts) = (1_000, [0; 3]);
        let mut late = std::collections::VecDeque::<(u128, IdempotencyKey)>::new();
        for step in 1..=2_000 {
            if let Some((_, key)) = late.pop_front_if(|(at, _)| *at <= step) {
                counts[0] += u32::from(lineage.find(key).is_none());
            }
            now += rng.random_range(0..=seed % 8);
            let mut clock = || now + rng.random_range(0..=2 * SKEW_MS) - SKEW_MS;
            let (at_edge, at_home) = (clock(), clock());
            let version = Version { time: hlc::from_wall(UnixMs(at_home)), node: 1 };
            if step % 700 == 0 {
                (lineage, late) = Default::default();
                lineage
                    .add_idempotency_records([IdempotencyRecord::of_adoption(HomeEpoch(version))]);
            }
            // Clients with a high number wait long before they resend.
            let (unresolved, previous) =
                &mut clients[rng.random::<u32>().trailing_zeros() as usize % 12];
            let (key, effect, was_applied) = unresolved.take().unwrap_or_else(|| {
                let effect = RecordedEffect::new(false, rng.random::<bool>().then_some(1));
                (IdempotencyKey::new(TraceId(step), &[]), effect, false)
            });
            let is_resend = key.id_hash() != IdempotencyKey::new(TraceId(step), &[]).id_hash();
            let is_lost = !is_resend && rng.random_ratio(1, 4);
            if lineage.find(key).is_none() && !is_lost {
                if lineage.may_have_evicted(key, effect, UnixMs(at_home), Skew { max_ms: SKEW_MS })
                {
                    counts[1] += 1;
                    continue;
                }
                counts[if was_applied { 0 } else { 2 }] += u32::from(is_resend);
                late.extend(is_resend.then_some((step + 100, key)));
                let resent = RecordedEffect::Resent { created: false, number: None };
                let (version, effect) = (Some(version), key.resend.map_or(effect, |_| resent));
                lineage.add_idempotency_records([IdempotencyRecord {
                    key: key.digest,
                    version,
                    effect,
                }]);
            }
            if is_lost || !is_resend && rng.random_ratio(1, 4) {
                let resend =
                    Resend { not_before: UnixMs(at_edge - 2 * SKEW_MS), previous: *previous };
                let key = IdempotencyKey { resend: announces_resends.then_some(resend), ..key };
                *unresolved = Some((key, effect, !is_lost));
            } else {
                *previous = Some(key.id_hash());
            }
        }
        counts
    }

    #[test]
    fn announced_resend_is_never_applied_twice() {
        let total = |announces| {
            let runs = (0..100).map(|seed| run_resends(seed, announces));
            runs.fold([0; 3], |sum, counts| [0, 1, 2].map(|at| sum[at] + counts[at]))
        };
        let [twice, refused, applied] = total(true);
        assert_eq!(twice, 0);
        assert!(refused > 0 && applied > refused, "{refused} refused, {applied} applied");
        assert!(total(false)[0] > 0, "the model must reach an eviction");
    }

    /// A model of a request's record on a tombstone. Each of the four clocks is as far ahead or behind as it may be.
    #[test]
    fn resend_finds_its_record_or_is_refused_whenever_the_tombstone_is_purged() {
        use crate::model::trace::Resend;

        let (skew, sent_ms) = (Skew::default(), 1_000_000);
        for (offsets, age_ms) in (0..16).flat_map(|it| (0..200).map(move |n| (it, n * 500))) {
            let clock = |index: u32, ms: u64| {
                UnixMs(if offsets >> index & 1 == 1 { ms + skew.max_ms } else { ms - skew.max_ms })
            };
            let [at_edge, at_home, at_purger] = [0, 1, 2].map(|it| clock(it, sent_ms + age_ms));
            let is_purged = !Resend::is_expected(clock(3, sent_ms), at_purger, skew);
            let not_before = UnixMs(at_edge.0 - age_ms - 2 * skew.max_ms);
            let resend = Some(Resend { not_before, previous: None });
            let key = IdempotencyKey { resend, ..IdempotencyKey::new(TraceId(1), &[]) };
            let is_refused =
                Lineage::default().may_have_evicted(key, RecordedEffect::Changed, at_home, skew);
            assert!(is_refused || !is_purged, "executed twice: {offsets:04b}, {age_ms} ms");
            assert!(!is_purged || age_ms >= Resend::WINDOW_MS, "{offsets:04b}, {age_ms} ms");
            assert!(!is_refused || age_ms >= Resend::WINDOW_MS - 2 * skew.max_ms, "{age_ms} ms");
        }
    }

    #[test]
    fn report_with_an_old_time_does_not_shorten_the_stay_of_its_tombstone() {
        let at = |ms| Version { time: hlc::from_wall(UnixMs(ms)), node: 1 };
        let mut lineage = Lineage::default();
        assert_eq!(lineage.last_recorded_at(at(9_000)), None);
        let key = IdempotencyKey::new(TraceId(1), &[]).digest;
        let effect = RecordedEffect::Changed;
        lineage.add_idempotency_records([IdempotencyRecord { key, version: Some(at(5)), effect }]);
        assert_eq!(lineage.last_recorded_at(at(9_000)), Some(UnixMs(9_000)));
    }

    #[test]
    fn previous_request_is_recognized_alone_and_as_a_batch() {
        use crate::model::{time::UnixMs, trace::Resend};

        let (key, effect) =
            (|n| IdempotencyKey::new(TraceId(n), &[]), RecordedEffect::new(false, None));
        let forms: [fn(IdempotencyKey) -> IdempotencyKey; 2] = [|it| it, |it| it.part(0)];
        for (recorded, resent) in forms.into_iter().flat_map(|one| forms.map(|other| (one, other)))
        {
            let mut lineage = Lineage::default();
            let record =
                |n| IdempotencyRecord { key: recorded(key(n)).digest, version: None, effect };
            lineage.add_idempotency_records((1..=100).map(record));
            let is_refused = |previous| {
                let resend =
                    Some(Resend { not_before: UnixMs(0), previous: Some(key(previous).id_hash()) });
                let key = resent(IdempotencyKey { resend, ..key(101) });
                lineage.may_have_evicted(key, effect, UnixMs(0), Skew::default())
            };
            assert_eq!([1, 100].map(is_refused), [true, false]);
        }
    }

    #[test]
    fn recent_idempotency_records_are_found() {
        let mut lineage = Lineage::default();
        let key = |key| IdempotencyKey::new(TraceId(key), &[]);
        let idempotency_records = |number| IdempotencyRecord {
            key: key(number).digest,
            version: None,
            effect: RecordedEffect::Changed,
        };
        lineage.add_idempotency_records((0..20).map(idempotency_records));
        assert_eq!(lineage.find(key(19)), Some(idempotency_records(19)));
        assert_eq!(
            lineage.find(IdempotencyKey::new(TraceId(19), &[b"else"])),
            Some(idempotency_records(19))
        );
        assert_eq!(lineage.find(key(11)), None);
        assert!(lineage.is_valid(0));
    }
}
