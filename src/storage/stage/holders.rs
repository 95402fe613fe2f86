//! What this node does as a holder of objects (home rule 5): a request is compared with the page and the page is set in one batch.

use bytes::Bytes;

use super::BatchStage;
use crate::{
    holders::{KEY_HELD, decode_page, encode_page, encode_sum, holder_key},
    table::RecordTable,
};
use nomad_core::{
    home::{
        holder::{self, HolderPage},
        message::{Entry, HolderAnswer, HolderRequest, WordFault},
    },
    model::object::ObjectId,
};
use nomad_ports::{
    holders::{HeldSum, Tidy},
    object_store::StoreError,
};

/// Entries are small and refuse what must not be: they may take this share more than there is room for.
const ENTRIES_SHARE: u64 = 8;

impl<T: RecordTable> BatchStage<'_, T> {
    /// Answers a request to this node as a holder.
    pub(super) fn hold(
        &mut self,
        request: &HolderRequest,
        implied: &[Entry],
    ) -> Result<HolderAnswer, StoreError> {
        let Some(id) = request.id() else {
            return Ok(HolderAnswer::refused(WordFault::Malformed));
        };
        let (before, page) = self.held(id)?;
        let (answer, next) = holder::answer(self.now, &page, request, implied);
        let Some(next) = next else { return Ok(answer) };
        let after = encode_held(&next)?;
        if let Some(after) = after.as_ref().filter(|after| before.is_none_or(|b| after.len() > b)) {
            self.room()?;
            let has_value = next.record.as_ref().is_some_and(|record| record.word.is_whole());
            let most = self.held_max;
            let most = if has_value { most } else { most + most / ENTRIES_SHARE };
            if self.staged.facts.held.bytes + after.len() as u64 > most {
                let reason = format!("this node keeps no more than {most} bytes for others");
                return Ok(HolderAnswer::unable(reason));
            }
        }
        self.set_held(id, before, after);
        Ok(answer)
    }

    /// Drops what is too old of some pages, or all but the entries.
    pub(super) fn tidy(&mut self, Tidy { ids, is_short }: &Tidy) -> Result<(), StoreError> {
        for id in ids {
            let (before, page) = self.held(id)?;
            let without_record = || HolderPage { record: None, ..page.clone() };
            let left = page.aged(self.now).or_else(|| is_short.then(without_record));
            if let Some(left) = left.filter(|left| *left != page) {
                let after = encode_held(&left)?;
                self.set_held(id, before, after);
            }
        }
        Ok(())
    }

    /// Returns the page of an object, and how long its record is.
    fn held(&self, id: &ObjectId) -> Result<(Option<usize>, HolderPage), StoreError> {
        let Some(record) = self.record(&holder_key(id))? else {
            return Ok((None, HolderPage::default()));
        };
        Ok((Some(record.len()), decode_page(id, &record)?))
    }

    fn set_held(&mut self, id: &ObjectId, before: Option<usize>, after: Option<Bytes>) {
        let key = holder_key(id);
        let bytes = |len: Option<usize>| len.map_or(0, |len| (key.len() + len) as u64);
        let HeldSum { pages, bytes: all } = self.staged.facts.held;
        let (was, is) = (bytes(before), bytes(after.as_ref().map(Bytes::len)));
        let held = HeldSum {
            pages: (pages + u64::from(after.is_some())).saturating_sub(before.is_some().into()),
            bytes: (all + is).saturating_sub(was),
        };
        self.staged.facts.held = held;
        self.staged.is_promise = true;
        self.replace(key, before, after);
        self.staged.ops.insert(KEY_HELD.to_vec(), Some(encode_sum(held)));
    }
}

/// Writes a page; an empty one is not kept.
fn encode_held(page: &HolderPage) -> Result<Option<Bytes>, StoreError> {
    if page.is_empty() { Ok(None) } else { encode_page(page).map(Some) }
}
