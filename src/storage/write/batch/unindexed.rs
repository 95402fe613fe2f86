//! Stages changes to the [unindexed prefixes](crate::index::unindexed).

use super::BatchBuilder;
use crate::{
    format::location_records::encode_checked,
    index::{
        unindexed,
        unindexed::{Examined, KEY_UNINDEXED},
    },
    read::listing,
    table::RecordTable,
};
use nomad_ports::object_store::{PrefixCheck, StoreError};

impl<T: RecordTable> BatchBuilder<'_, T> {
    /// Examines the next committed objects of a prefix. The end of the batch examines the staged ones.
    pub(super) fn check_prefix(
        &mut self,
        prefix: String,
        limit: usize,
    ) -> Result<PrefixCheck, StoreError> {
        let mut all = unindexed::decode(self.record(KEY_UNINDEXED)?.as_deref());
        let after = match all.remove(&prefix) {
            Some(Examined::All) => return Ok(PrefixCheck::Unindexed),
            Some(Examined::UpTo(id)) => Some(id),
            None => None,
        };
        let check = listing::check_prefix(self.table, &prefix, after, limit)?;
        self.staged.metadata.unindexed = self.staged.metadata.unindexed.with(&prefix);
        match &check {
            PrefixCheck::Unindexed => all.insert(prefix, Examined::All),
            PrefixCheck::Continues(id) => all.insert(prefix, Examined::UpTo(id.to_string())),
            PrefixCheck::Indexed(_) => return Ok(check),
        };
        self.put(KEY_UNINDEXED.to_vec(), encode_checked(&all)?);
        Ok(check)
    }

    /// Removes the prefixes under which the batch has a position or a shape.
    pub(super) fn drop_indexed_prefixes(&mut self) {
        let positioned =
            self.staged.position_changes.iter().filter_map(|(id, it)| it.as_ref().and(Some(id)));
        let shapes =
            self.staged.shape_changes.iter().filter_map(|(id, it)| it.as_ref().and(Some(id)));
        let initials = self.staged.metadata.unindexed;
        let indexed = positioned.chain(shapes).filter(move |id| initials.may_cover(id.as_str()));
        if indexed.clone().next().is_none() {
            return;
        }
        let Ok(record) = self.record(KEY_UNINDEXED) else {
            return self.remove(KEY_UNINDEXED.to_vec());
        };
        let mut all = unindexed::decode(record.as_deref());
        let len = all.len();
        all.retain(|prefix, _| !indexed.clone().any(|id| id.as_str().starts_with(prefix)));
        if all.len() < len {
            self.replace(KEY_UNINDEXED, None, encode_checked(&all).ok().as_deref());
        }
    }
}
