//! Lists, reads and removes the entries of the lost-and-found.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::{AdminCall, ServiceError, execute::PreparedWrite};
use nomad_actors::{conflicts::CONFLICT_FORMAT, rpc::codec};
use nomad_core::{
    access::Verb,
    group::RetrievalMode,
    model::{
        change::Condition,
        object::{Object, ObjectId},
    },
    read::conflict::{Conflict, ConflictKey},
    write::Write,
};

/// The number of reports read concurrently.
const READ_CONCURRENCY: usize = 16;

/// A page of the group's conflicts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConflictPage {
    /// The conflicts with their keys, ordered by the loser's version.
    pub items: Vec<(ConflictKey, Conflict)>,
    /// The cursor of the next page; `None` on the last one.
    pub next: Option<ConflictKey>,
}

impl AdminCall<'_> {
    /// Lists at most `limit` conflicts, starting after `after`.
    pub async fn conflicts(
        &mut self,
        after: Option<&ConflictKey>,
        limit: usize,
    ) -> Result<ConflictPage, ServiceError> {
        let Some(access) = self.call.listing_restriction() else {
            return self.all_conflicts(after, limit).await;
        };
        access.check_any(Verb::Read)?;
        let _turn = self.call.begin_scan().await?;
        let limit = limit.min(self.call.service.limits.page_size);
        let (mut items, mut after) = (Vec::new(), after.cloned());
        loop {
            let page = self.all_conflicts(after.as_ref(), usize::MAX).await?;
            for (key, conflict) in page.items {
                if self.call.may_read(&conflict.id)? {
                    items.push((key, conflict));
                }
            }
            after = page.next;
            if items.len() > limit {
                items.truncate(limit);
                return Ok(ConflictPage { next: items.last().map(|(key, _)| key.clone()), items });
            }
            if after.is_none() {
                return Ok(ConflictPage { items, next: None });
            }
        }
    }

    async fn all_conflicts(
        &self,
        after: Option<&ConflictKey>,
        limit: usize,
    ) -> Result<ConflictPage, ServiceError> {
        let after = after.map(ConflictKey::report_id);
        let prefix = ConflictKey::prefix();
        let page = self.call.list_all(&prefix, after.as_ref().map(ObjectId::as_str), limit).await?;

        let metadata = stream::iter(page.items).map(|item| async move {
            let Some(key) = ConflictKey::from_report_id(&item.id) else { return Ok(None) };
            Ok::<_, ServiceError>(
                self.read_conflict(&item.id).await?.map(|conflict| (key, conflict)),
            )
        });
        let items: Vec<_> = metadata.buffered(READ_CONCURRENCY).try_collect().await?;
        let next = page.next.as_ref().and_then(ConflictKey::from_report_id);
        Ok(ConflictPage { items: items.into_iter().flatten().collect(), next })
    }

    /// Returns a conflict and its losing value. There is no value if the loser was a deletion.
    pub async fn conflict(
        &mut self,
        key: &ConflictKey,
    ) -> Result<Option<(Conflict, Option<Object>)>, ServiceError> {
        let Some(conflict) = self.readable_conflict(key).await? else { return Ok(None) };
        let mut value = self.peek(&key.value_id()).await?;
        self.call.hide_position(&mut value).await?;
        Ok(Some((conflict, value)))
    }

    /// Returns a conflict, unless the caller may not read its object.
    async fn readable_conflict(&self, key: &ConflictKey) -> Result<Option<Conflict>, ServiceError> {
        let conflict = self.read_conflict(&key.report_id()).await?;
        Ok(conflict.filter(|conflict| self.call.check(Verb::Read, &conflict.id).is_ok()))
    }

    /// Removes a conflict and its losing value. Returns `false` if it does not exist.
    pub async fn forget_conflict(&mut self, key: &ConflictKey) -> Result<bool, ServiceError> {
        let has_segments =
            self.call.service.writes.catalog.with(|it| !it.segment_prefixes().is_empty());
        if self
            .call
            .authorize(|access| {
                if has_segments { access.check_admin() } else { access.check_all(Verb::Delete) }
            })
            .is_err()
        {
            let Some(conflict) = self.readable_conflict(key).await? else { return Ok(false) };
            self.call.check(Verb::Delete, &conflict.id)?;
        }
        // The report is deleted last, so that a failed removal can be retried.
        let mut is_deleted = false;
        for id in [key.value_id(), key.report_id()] {
            self.call.service.await_group(self.call.cx).await?;
            let change = Write::delete(Condition::Any).into_change();
            let mode = self.call.service.view.load().settings.storage_mode.into();
            let plan = nomad_core::write::Plan { grants: &[], mode, is_promoted: false };
            let write = PreparedWrite { change, plan, is_creation_denied: false };
            let outcome = self.call.run_write(self.call.cx, &id, write).await.swap_remove(0);
            self.call.record(&outcome);
            is_deleted = outcome.written_or_refused()?.is_ok();
        }
        Ok(is_deleted)
    }

    async fn read_conflict(&self, id: &ObjectId) -> Result<Option<Conflict>, ServiceError> {
        let metadata = self.peek(id).await?;
        // A report written by a newer release is skipped.
        Ok(metadata.and_then(|object| codec::decode(CONFLICT_FORMAT, &object.value).ok()))
    }

    async fn peek(&self, id: &ObjectId) -> Result<Option<Object>, ServiceError> {
        Ok(self.call.read(id, RetrievalMode::Fast).await?.0)
    }
}
