//! What a home publishes of an object, what its holders say to that, and what is left to be done where the group ends.

use super::OverlayMode;
use crate::{
    home::{
        GroupName, Stance, Standing,
        message::{Entry, HolderAnswer, Record, RecordCopy},
        roster::needed_of,
    },
    model::{object::ObjectId, time::UnixMs},
    register::Value,
};

/// Makes the record of an object as it stands in its group. `None` = the group is not its home, or has lost the value. Values that are
/// longer than `inline_bytes` stay at home.
pub fn record_of(
    id: &ObjectId,
    group: GroupName,
    standing: Standing,
    at: UnixMs,
    (mode, inline_bytes): (OverlayMode, u64),
) -> Option<Record> {
    let Standing { value, tenure, .. } = standing;
    if !tenure.is_home(&value) {
        return None;
    }
    let (version, copy) = match value {
        Value::Live(object) => {
            let (version, len_bytes) = (object.version, object.value.len() as u64);
            let copy = match mode {
                OverlayMode::Full if len_bytes <= inline_bytes => RecordCopy::Whole(object),
                _ => RecordCopy::Pointer { len_bytes },
            };
            (version, copy)
        }
        Value::Tombstone(tombstone) => (tombstone.version, RecordCopy::Tombstone),
        Value::Absent | Value::Lost(_) | Value::Damaged(_) => return None,
    };
    Some(Record { id: id.clone(), entry: Entry { epoch: tenure.epoch, group }, version, copy, at })
}

/// What has come of publishing an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicationEnd {
    /// Whether enough holders have it.
    pub is_done: bool,
    /// Another home that holders have a copy of, and that may live too (home rule 18).
    pub rival: Option<Entry>,
}

impl PublicationEnd {
    /// Makes it of the answers of so many holders to a record with this entry.
    pub fn of<'a>(
        entry: &Entry,
        holders: usize,
        answers: impl IntoIterator<Item = &'a HolderAnswer>,
    ) -> Self {
        let (mut held, mut rival) = (0, None);
        for answer in answers {
            let other = match answer {
                HolderAnswer::Done => None,
                HolderAnswer::Known { record: Some(record), .. } => Some(&record.word.entry),
                _ => continue,
            };
            held += usize::from(other <= Some(entry));
            rival = rival.max(other.filter(|other| other.group != entry.group));
        }
        Self { is_done: held >= needed_of(holders), rival: rival.cloned() }
    }
}

/// What is left to be done about an object of a group that ends (home rule 19).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Farewell {
    /// The object is here, or on its way from here: it is to live in the group that takes over.
    pub is_here: bool,
    /// Other groups have still to hear that it came here.
    pub is_owed: bool,
}

impl Farewell {
    /// Says it of an object that stands so.
    pub fn of(Standing { value, tenure, .. }: &Standing) -> Self {
        let is_sealed = matches!(tenure.stance, Stance::Sealed { .. });
        // What no replica can read any more is lost wherever the group goes.
        let is_here = (is_sealed || tenure.is_home(value)) && value.is_whole();
        Self { is_here, is_owed: !tenure.receipts.is_empty() }
    }

    /// Tells whether there is nothing.
    pub fn is_over(self) -> bool {
        !self.is_here && !self.is_owed
    }
}
