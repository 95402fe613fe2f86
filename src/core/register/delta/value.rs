//! Delta encoding of any change to an existing object (rule 24).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::base::Base;
use crate::{
    model::{
        compact_bytes,
        object::{Object, ObjectId},
        position::ObjectPosition,
    },
    register::{
        Ballot, IdempotencyRecord, Lineage, Value, WriteLog,
        state::lineage::IDEMPOTENCY_RECORDS_MAX,
    },
    trigger::{Tracking, TrackingDelta},
};

/// A new value that has fewer bytes in common with its base is sent whole, which a lagging replica can accept at once.
const SHARED_BYTES_MIN: usize = 128;
/// Values are compared in blocks of this size first.
const BLOCK_BYTES: usize = 32;

/// The differences between a proposal and its base. `None` stands for the base's part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueDelta {
    content: Option<ContentDelta>,
    position: Option<Box<ObjectPosition>>,
    tracking: Option<TrackingDelta>,
    writes: Option<WriteLog>,
    /// Whether the lineage record records the proposal's ballot (rule 6).
    is_effect: bool,
    /// The records that follow those of the base.
    idempotency_records: Vec<IdempotencyRecord>,
}

/// An object's value and metadata, without the bytes at both ends that the base has too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ContentDelta {
    prefix_len: usize,
    suffix_len: usize,
    /// It has no position, and only the bytes between those ends. Its checksum is that of the whole object.
    rest: Object,
}

fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    let blocks = a.as_chunks::<BLOCK_BYTES>().0.iter().zip(b.as_chunks::<BLOCK_BYTES>().0);
    let skipped = BLOCK_BYTES * blocks.take_while(|(a, b)| a == b).count();
    skipped + a.iter().zip(b).skip(skipped).take_while(|(a, b)| a == b).count()
}

fn common_suffix_len(a: &[u8], b: &[u8]) -> usize {
    let blocks = a.rchunks_exact(BLOCK_BYTES).zip(b.rchunks_exact(BLOCK_BYTES));
    let skipped = BLOCK_BYTES * blocks.take_while(|(a, b)| a == b).count();
    let bytes = a.iter().rev().zip(b.iter().rev());
    skipped + bytes.skip(skipped).take_while(|(a, b)| a == b).count()
}

fn with_value(object: &Object, value: Bytes) -> Object {
    Object {
        id: object.id.clone(),
        value,
        content_type: object.content_type.clone(),
        position: None,
        ..*object
    }
}

impl ContentDelta {
    /// Returns `None` if the objects differ at most in their positions.
    fn between(before: &Object, after: &Object) -> Option<Self> {
        // A move shares the buffer of its base.
        if before.value.as_ptr_range() == after.value.as_ptr_range()
            && with_value(before, Bytes::new()) == with_value(after, Bytes::new())
        {
            return None;
        }
        let prefix_len = common_prefix_len(&before.value, &after.value);
        let [old, new] = [before, after].map(|object| object.value.split_at(prefix_len).1);
        let suffix_len = common_suffix_len(old, new);
        let rest = with_value(after, after.value.slice(prefix_len..after.value.len() - suffix_len));
        Some(Self { prefix_len, suffix_len, rest })
    }

    /// Returns the object without its position; `None` unless it matches its checksum.
    fn apply(&self, before: &Object) -> Option<Object> {
        let (prefix, after_prefix) = before.value.split_at_checked(self.prefix_len)?;
        let suffix = after_prefix.get(after_prefix.len().checked_sub(self.suffix_len)?..)?;
        let object =
            with_value(&self.rest, compact_bytes::join(&[prefix, &self.rest.value, suffix]));
        (object.checksum.is_some() && object.is_intact()).then_some(object)
    }
}

impl ValueDelta {
    /// Returns the delta from `base` to the value proposed under `ballot`; `None` if the whole value is to be sent.
    pub(in crate::register) fn between(
        base: &Base,
        value: &Value,
        lineage: &Lineage,
        ballot: Ballot,
    ) -> Option<Self> {
        let (Value::Live(before), Value::Live(after)) = (&base.value, value) else { return None };
        let content = ContentDelta::between(before, after);
        let is_worthwhile = content.as_ref().is_none_or(|content| {
            let shares_bytes = content.prefix_len + content.suffix_len >= SHARED_BYTES_MIN;
            after.checksum.is_some() && (shares_bytes || !lineage.tracking().is_empty())
        });
        if !is_worthwhile || before.position.is_some() && after.position.is_none() {
            return None;
        }
        let position =
            after.position.as_ref().filter(|_| before.position != after.position).cloned();
        let changed_tracking = Some(lineage.tracking()).filter(|it| *it != base.lineage.tracking());
        // A write-back is for the replicas that lack the base.
        if content.is_none() && position.is_none() && changed_tracking.is_none() {
            return None;
        }
        let tracking = match changed_tracking {
            Some(tracking) => Some(TrackingDelta::between(base.lineage.tracking(), tracking)?),
            None => None,
        };
        let records = lineage.idempotency_records();
        let is_known =
            |record: &IdempotencyRecord| base.lineage.idempotency_records().contains(record);
        let delta = Self {
            content,
            position,
            tracking,
            writes: Some(lineage.writes()).filter(|it| *it != base.lineage.writes()).cloned(),
            is_effect: lineage.has(ballot),
            idempotency_records: records.rsplit(is_known).next().unwrap_or_default().to_vec(),
        };
        // The delta has no room for a change of the ownership, the intent or the version vector.
        let rebuilt = delta.next_lineage(&base.lineage, ballot, value, changed_tracking.cloned());
        (rebuilt == *lineage).then_some(delta)
    }

    /// Returns the proposal; `None` if the delta does not fit the value, or the result is invalid.
    pub(in crate::register) fn apply(
        &self,
        value: &Value,
        lineage: &Lineage,
        ballot: Ballot,
    ) -> Option<(Value, Lineage)> {
        let before = value.object()?;
        let mut object = match &self.content {
            Some(content) => content.apply(before)?,
            None => with_value(before, before.value.clone()),
        };
        object.position = self.position.as_ref().or(before.position.as_ref()).cloned();
        let value = Some(Value::Live(object)).filter(|value| value.is_valid_for(&before.id))?;
        let tracking = match &self.tracking {
            Some(delta) => Some(delta.apply(lineage.tracking())?),
            None => None,
        };
        let lineage = self.next_lineage(lineage, ballot, &value, tracking);
        Some((value, lineage))
    }

    fn next_lineage(
        &self,
        base: &Lineage,
        ballot: Ballot,
        value: &Value,
        tracking: Option<Tracking>,
    ) -> Lineage {
        let mut lineage = base.clone();
        if self.is_effect {
            lineage.add(ballot);
        }
        lineage.add_idempotency_records(self.idempotency_records.iter().copied());
        lineage.record_change(value, None);
        if let Some(tracking) = tracking {
            lineage.set_tracking(tracking);
        }
        if let Some(writes) = &self.writes {
            lineage.set_writes(writes.clone());
        }
        lineage
    }

    /// Checks the parts of a delta from another member that do not depend on its base.
    pub(in crate::register) fn is_valid_for(&self, id: &ObjectId) -> bool {
        self.position.as_ref().is_none_or(|position| position.is_intact(id))
            && self.writes.as_ref().is_none_or(WriteLog::is_valid)
            && self.idempotency_records.len() <= IDEMPOTENCY_RECORDS_MAX
    }

    /// Returns the size of the value's new bytes.
    pub(in crate::register) fn value_bytes(&self) -> usize {
        self.content.as_ref().map_or(0, |content| content.rest.value.len())
    }

    /// Returns the size of those bytes and of the changed logs.
    pub(in crate::register) fn size_bytes(&self) -> usize {
        self.value_bytes() + self.tracking.as_ref().map_or(0, TrackingDelta::size_bytes)
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

    use super::*;
    use crate::{
        fixtures::id,
        model::{object::Version, time::UnixSecs},
    };

    fn object(value: Vec<u8>, time: u64) -> Object {
        Object::plain(id("van"), value.into(), Version { time, node: 1 }, UnixSecs(1))
            .with_checksum()
    }

    #[test]
    fn any_edit_is_rebuilt_from_no_more_than_the_replacing_bytes() {
        for seed in 0..2_000 {
            let mut rng = SmallRng::seed_from_u64(seed);
            // With two symbols, the ends of the edit often match by chance.
            let mut bytes = |max| {
                Vec::from_iter((0..rng.random_range(0..max)).map(|_| rng.random_range(0..2u8)))
            };
            let [head, removed, added, tail] = [100, 40, 40, 100].map(&mut bytes);
            let before = object([&head[..], &removed, &tail].concat(), 1);
            let after = object([&head[..], &added, &tail].concat(), 2);
            let delta = ContentDelta::between(&before, &after).unwrap();
            assert!(delta.rest.value.len() <= added.len(), "seed {seed}");
            assert_eq!(delta.apply(&before), Some(after), "seed {seed}");
        }
    }

    #[test]
    fn delta_gives_nothing_on_another_value_or_with_wrong_lengths() {
        let before = object(b"speed=10, on".to_vec(), 1);
        let delta = ContentDelta::between(&before, &object(b"speed=25, on".to_vec(), 2)).unwrap();
        assert_eq!(delta.apply(&object(b"angle=10, on".to_vec(), 1)), None);
        assert_eq!(ContentDelta { prefix_len: usize::MAX, ..delta.clone() }.apply(&before), None);
        assert_eq!(ContentDelta { suffix_len: 7, ..delta }.apply(&before), None);
    }
}
