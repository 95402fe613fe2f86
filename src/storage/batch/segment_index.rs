//! Stages changes to the [index of the segments](crate::segment_index).

use super::BatchBuilder;
use crate::{
    listing,
    location_records::encode_checked,
    segment_index::{KEY_INDEXED_SEGMENTS, SegmentEntry},
    table::RecordTable,
    unindexed::{self, Examined},
};
use nomad_core::{
    history_jobs::search::SegmentSummary,
    model::object::{Object, ObjectId},
};
use nomad_ports::object_store::StoreError;

impl<T: RecordTable> BatchBuilder<'_, T> {
    /// Updates the entry of an id for a new value, or for none.
    pub(super) fn index_segment(&mut self, id: &ObjectId, object: Option<&Object>) {
        let Some(SegmentEntry { key, hour }) = SegmentEntry::of(id) else { return };
        match object.and_then(|object| SegmentSummary::of(object, hour)) {
            Some(summary) => self.put(key, summary.encode()),
            None if self.record_len(&key).is_some() => self.remove(key),
            None => {}
        }
    }

    /// Indexes the next committed objects of a prefix. Returns whether those were the last.
    pub(super) fn index_older_segments(
        &mut self,
        prefix: String,
        limit: usize,
    ) -> Result<bool, StoreError> {
        let mut all = unindexed::decode(self.record(KEY_INDEXED_SEGMENTS)?.as_deref());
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
        self.put(KEY_INDEXED_SEGMENTS.to_vec(), encode_checked(&all)?);
        for (id, object) in ids.iter().zip(objects) {
            match SegmentEntry::of(id) {
                Some(entry) if object.is_none() => {
                    self.put(entry.key, SegmentSummary::EVERYWHERE.encode())
                }
                _ => self.index_segment(id, object.as_ref()),
            }
        }
        Ok(ids.is_empty())
    }
}
