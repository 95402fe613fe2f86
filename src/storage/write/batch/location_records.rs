//! Published copies (home rule 15): each is compared with the location record and stored in the
//! same batch, within the holder quota.

use bytes::Bytes;
use tracing::warn;

use super::BatchBuilder;
use crate::{
    format::location_records::{
        KEY_CHECKPOINT, KEY_HELD, decode_checked, encode_checked, encode_sum, location_key,
        refresh_key, with_refresh,
    },
    table::RecordTable,
};
use nomad_core::{
    home::{
        holder::LocationRecord,
        holder_message::{CopyOutcome, HolderResponse, PublishedObject, Signed},
        publisher::PublishCheckpoint,
        refresh::{HolderSpace, Refresh, RefreshOutcome},
    },
    model::{object::ObjectId, time::UnixMs},
};
use nomad_ports::{holders::LocationUsage, object_store::StoreError};

/// Pointers and tombstones are small and tell an adopter what existed, so they may exceed the quota
/// by `1 / VALUELESS_SHARE`.
const VALUELESS_SHARE: u64 = 8;
/// Above the size of a pointer, or of a copy without its value, if its id is short.
const POINTER_BYTES: u64 = 1_024;
/// A response includes no further rival copies once they have this size.
const RIVAL_BYTES_MAX: usize = 1 << 20;

impl<T: RecordTable> BatchBuilder<'_, T> {
    /// Stores published copies, each independently of the others.
    pub(super) fn store_copies(&mut self, records: Vec<Signed<PublishedObject>>) -> HolderResponse {
        let mut rival_bytes = 0;
        let store = |record| match self.store_copy(record) {
            Ok(CopyOutcome::Rival(_)) if rival_bytes >= RIVAL_BYTES_MAX => CopyOutcome::Unavailable,
            Ok(CopyOutcome::Rival(rival)) => {
                rival_bytes += rival.payload.size_bytes();
                CopyOutcome::Rival(rival)
            }
            Ok(outcome) => outcome,
            Err(error) => {
                warn!(%error, "cannot store a published copy");
                CopyOutcome::Unavailable
            }
        };
        HolderResponse::Stored(records.into_iter().map(store).collect())
    }

    fn store_copy(&mut self, record: Signed<PublishedObject>) -> Result<CopyOutcome, StoreError> {
        let (id, has_value) = (record.payload.id.clone(), record.payload.has_value());
        let value_bytes = record.payload.value_bytes();
        let (before, location) = self.location_record(&id)?;
        let (outcome, next) = location.publish(self.now, record);
        let Some(next) = next else { return Ok(outcome) };
        let after = encode_checked(&next)?;
        // Even a full holder must take a refresh or a tombstone, or its copy would expire or stay
        // wrong.
        let grows = location.record.is_none_or(|held| held.payload.value_bytes() < value_bytes);
        let extra_bytes = if has_value { 0 } else { self.held_max / VALUELESS_SHARE };
        let fits = self.usage_after(&id, before, Some(&after)).bytes <= self.held_max + extra_bytes;
        if grows && (!fits || self.ensure_space().is_err()) {
            return Ok(CopyOutcome::Full);
        }
        self.set_location_record(&id, before, Some(after))?;
        Ok(outcome)
    }

    pub(super) fn refresh_copies(
        &mut self,
        refreshes: Vec<Refresh>,
        has_values: bool,
    ) -> Result<HolderResponse, StoreError> {
        let outcomes = refreshes.into_iter().map(|refresh| self.refresh_copy(refresh, has_values));
        outcomes.collect::<Result<_, _>>().map(HolderResponse::Refreshed)
    }

    /// Only a copy's first refresh reads its value.
    fn refresh_copy(
        &mut self,
        refresh: Refresh,
        has_values: bool,
    ) -> Result<RefreshOutcome, StoreError> {
        let key = refresh_key(&refresh.copy.id);
        let before = self.record(&key)?;
        let held = match before.as_deref().and_then(decode_checked) {
            Some(last) => refresh.find_in_record(&last),
            None => {
                let (_, location) = self.location_record(&refresh.copy.id)?;
                refresh.find_in_copy(location.record.as_deref().map(|copy| &copy.payload))
            }
        };
        let quota = if self.ensure_space().is_ok() { self.held_max } else { 0 };
        let used = self.staged.metadata.held.bytes + POINTER_BYTES;
        let space = HolderSpace {
            value_bytes: has_values.then(|| quota.saturating_sub(used)),
            has_room_for_pointer: used <= quota + quota / VALUELESS_SHARE,
        };
        let (outcome, record) = refresh.apply(held, space);
        let Some(record) = record else { return Ok(outcome) };
        // A republication replaces the copy, and so needs no further space.
        if before.is_none() && !space.has_room_for_pointer {
            return Ok(RefreshOutcome::Missing);
        }
        self.set_refresh(key, before.map(|it| it.len()), Some(encode_checked(&record)?));
        Ok(outcome)
    }

    /// Drops those of the given location records whose copies are unchanged.
    pub(super) fn tidy(
        &mut self,
        records: &[(ObjectId, Option<UnixMs>)],
    ) -> Result<(), StoreError> {
        for (id, published_at) in records {
            let (before, location) = self.location_record(id)?;
            if before.is_some() && location.published_at() == *published_at {
                self.set_location_record(id, before, None)?;
            }
        }
        Ok(())
    }

    pub(super) fn set_checkpoint(
        &mut self,
        checkpoint: &PublishCheckpoint,
    ) -> Result<(), StoreError> {
        self.replace(KEY_CHECKPOINT, None, Some(&encode_checked(checkpoint)?));
        Ok(())
    }

    /// Returns the stored length and the contents of an object's location record. A corrupt one
    /// counts as empty, so that the next copy replaces it.
    fn location_record(
        &self,
        id: &ObjectId,
    ) -> Result<(Option<usize>, LocationRecord), StoreError> {
        let record = self.record(&location_key(id))?;
        let location = record.as_deref().and_then(decode_checked).unwrap_or_default();
        let location = with_refresh(location, self.record(&refresh_key(id))?);
        Ok((record.map(|record| record.len()), location))
    }

    /// Returns the usage once a location record of length `before` is replaced.
    fn usage_after(
        &self,
        id: &ObjectId,
        before: Option<usize>,
        after: Option<&Bytes>,
    ) -> LocationUsage {
        let key_bytes = location_key(id).len();
        let bytes = |len: Option<usize>| len.map_or(0, |len| (key_bytes + len) as u64);
        let LocationUsage { records, bytes: all } = self.staged.metadata.held;
        LocationUsage {
            records: (records + u64::from(after.is_some())).saturating_sub(before.is_some().into()),
            bytes: (all + bytes(after.map(Bytes::len))).saturating_sub(bytes(before)),
        }
    }

    fn set_location_record(
        &mut self,
        id: &ObjectId,
        before: Option<usize>,
        after: Option<Bytes>,
    ) -> Result<(), StoreError> {
        if let Some(refresh) = self.record(&refresh_key(id))? {
            self.set_refresh(refresh_key(id), Some(refresh.len()), None);
        }
        self.set_usage(self.usage_after(id, before, after.as_ref()));
        self.replace(location_key(id), before, after.as_deref());
        Ok(())
    }

    fn set_refresh(&mut self, key: Vec<u8>, before: Option<usize>, after: Option<Bytes>) {
        let bytes = |len: Option<usize>| len.map_or(0, |len| (key.len() + len) as u64);
        let held = self.staged.metadata.held;
        let all =
            (held.bytes + bytes(after.as_ref().map(Bytes::len))).saturating_sub(bytes(before));
        self.set_usage(LocationUsage { bytes: all, ..held });
        self.replace(key, before, after.as_deref());
    }

    fn set_usage(&mut self, held: LocationUsage) {
        self.staged.metadata.held = held;
        self.staged.needs_fsync = true;
        self.replace(KEY_HELD, None, Some(&encode_sum(held)));
    }
}
