//! Holder requests (home rule 5): each is checked against the location record and applied in the
//! same batch.
//! This runs in the writer thread, so that a claim is compared and set in one step.

use bytes::Bytes;

use super::BatchBuilder;
use crate::{
    location_records::{
        KEY_HELD, decode_location_record, encode_location_record, encode_sum, location_key,
    },
    table::RecordTable,
};
use nomad_core::{
    home::{
        holder::{self, LocationRecord},
        holder_message::{HolderRequest, HolderResponse, HomeClaim, StatementError},
    },
    model::object::ObjectId,
};
use nomad_ports::{
    holders::{LocationCleanup, LocationUsage},
    object_store::StoreError,
};

/// Claims are small and prevent duplicate homes, so records without a value may exceed the quota by
/// `1 / ENTRIES_SHARE`.
const ENTRIES_SHARE: u64 = 8;

impl<T: RecordTable> BatchBuilder<'_, T> {
    /// Applies a holder request and returns its response.
    pub(super) fn apply_holder_request(
        &mut self,
        request: &HolderRequest,
        implied: &[HomeClaim],
    ) -> Result<HolderResponse, StoreError> {
        let Some(id) = request.id() else {
            return Ok(HolderResponse::refused(StatementError::Malformed));
        };
        let (before, page) = self.location_record(id)?;
        let (response, next) = holder::handle_request(self.now, &page, request, implied);
        let Some(next) = next else { return Ok(response) };
        let after = encode_non_empty(&next)?;
        if let Some(after) = after.as_ref().filter(|after| before.is_none_or(|b| after.len() > b)) {
            self.ensure_space()?;
            let has_value = next.record.as_ref().is_some_and(|record| record.payload.has_value());
            let max_bytes = self.held_max;
            let max_bytes =
                if has_value { max_bytes } else { max_bytes + max_bytes / ENTRIES_SHARE };
            if self.staged.metadata.held.bytes + after.len() as u64 > max_bytes {
                let reason = format!("this node has reached its holder quota of {max_bytes} bytes");
                return Ok(HolderResponse::unavailable(reason));
            }
        }
        self.set_location_record(id, before, after);
        Ok(response)
    }

    /// Drops expired data from the given location records or, when low on space, their published
    /// copies.
    pub(super) fn tidy(
        &mut self,
        LocationCleanup { ids, is_low_on_space }: &LocationCleanup,
    ) -> Result<(), StoreError> {
        for id in ids {
            let (before, page) = self.location_record(id)?;
            let without_record = || LocationRecord { record: None, ..page.clone() };
            let left =
                page.without_expired(self.now).or_else(|| is_low_on_space.then(without_record));
            if let Some(left) = left.filter(|left| *left != page) {
                let after = encode_non_empty(&left)?;
                self.set_location_record(id, before, after);
            }
        }
        Ok(())
    }

    /// Returns the stored length and the contents of an object's location record.
    fn location_record(
        &self,
        id: &ObjectId,
    ) -> Result<(Option<usize>, LocationRecord), StoreError> {
        let Some(record) = self.record(&location_key(id))? else {
            return Ok((None, LocationRecord::default()));
        };
        Ok((Some(record.len()), decode_location_record(id, &record)?))
    }

    fn set_location_record(&mut self, id: &ObjectId, before: Option<usize>, after: Option<Bytes>) {
        let key = location_key(id);
        let bytes = |len: Option<usize>| len.map_or(0, |len| (key.len() + len) as u64);
        let LocationUsage { records, bytes: all } = self.staged.metadata.held;
        let (was, is) = (bytes(before), bytes(after.as_ref().map(Bytes::len)));
        let held = LocationUsage {
            records: (records + u64::from(after.is_some())).saturating_sub(before.is_some().into()),
            bytes: (all + is).saturating_sub(was),
        };
        self.staged.metadata.held = held;
        self.staged.needs_fsync = true;
        self.replace(key, before, after);
        self.staged.ops.insert(KEY_HELD.to_vec(), Some(encode_sum(held)));
    }
}

/// Encodes a location record; `None` if it is empty and need not be stored.
fn encode_non_empty(page: &LocationRecord) -> Result<Option<Bytes>, StoreError> {
    if page.is_empty() { Ok(None) } else { encode_location_record(page).map(Some) }
}
