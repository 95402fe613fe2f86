//! Stages changes to the [index of the segments](crate::index::segment_index).

use super::BatchBuilder;
use crate::{
    format::location_records::encode_checked,
    index::{
        segment_index::{SegmentEntry, progress_key},
        unindexed,
        unindexed::Examined,
    },
    read::listing,
    table::RecordTable,
};
use nomad_core::{
    history_jobs::search::{Calendar, Evidence, SegmentSummary},
    model::object::{Object, ObjectId},
};
use nomad_ports::object_store::{IndexPart, StoreError};

impl<T: RecordTable> BatchBuilder<'_, T> {
    /// Updates the entries of an id for a new value, or for none.
    pub(super) fn index_segment(&mut self, id: &ObjectId, object: Option<&Object>) {
        let Some(entry) = SegmentEntry::of(id) else { return };
        let found = object.and_then(|object| SegmentSummary::of(object, entry.hour));
        self.set_entries(entry, found);
    }

    fn set_entries(&mut self, entry: SegmentEntry, found: Option<(SegmentSummary, Evidence)>) {
        let SegmentEntry { key, calendar_key, hour } = entry;
        match found {
            Some((summary, _)) => self.put(key, summary.encode()),
            None if self.record_len(&key).is_some() => self.remove(key),
            None => return,
        }
        let stored = self.record(&calendar_key).map_or(Calendar::UNKNOWN, |record| {
            record.as_deref().map_or(Calendar::EMPTY, Calendar::decode)
        });
        match stored.with(hour, found.map(|(_, evidence)| evidence)) {
            calendar if calendar == stored => {}
            Calendar::EMPTY => self.remove(calendar_key),
            calendar => self.put(calendar_key, calendar.encode()),
        }
    }

    /// Indexes the next committed objects of a prefix. Returns whether those were the last.
    pub(super) fn index_older_segments(
        &mut self,
        part: IndexPart,
        prefix: String,
        limit: usize,
    ) -> Result<bool, StoreError> {
        let mut all = unindexed::decode(self.record(progress_key(part))?.as_deref());
        let after = match all.remove(&prefix) {
            Some(Examined::All) => return Ok(true),
            Some(Examined::UpTo(id)) => Some(id),
            None => None,
        };
        let ids = listing::next_ids(self.table, &prefix, after, limit)?;
        // An earlier job of the batch may have changed an object.
        let objects: Vec<_> =
            ids.iter().map(|id| self.intact_object(id)).collect::<Result<_, _>>()?;
        all.insert(
            prefix,
            ids.last().map_or(Examined::All, |last| Examined::UpTo(last.to_string())),
        );
        self.put(progress_key(part).to_vec(), encode_checked(&all)?);
        for (id, object) in ids.iter().zip(objects) {
            match SegmentEntry::of(id) {
                Some(entry) if object.is_none() => {
                    self.set_entries(entry, Some((SegmentSummary::EVERYWHERE, Evidence::Nothing)))
                }
                _ => self.index_segment(id, object.as_ref()),
            }
        }
        Ok(ids.is_empty())
    }
}
