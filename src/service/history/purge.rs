//! Removes the positions that a retention hides, and tells the nodes of erasures (history rules 11 and 16).

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::after_writes;
use crate::{DurabilityScope, HistoryCall, ServiceError, options::ListingScope};
use nomad_core::{
    access::Access,
    history_jobs::Update,
    model::{object::ObjectId, time::UnixMs},
    read::purge_schedule::needs_record,
    trigger::{Catalog, Rule, TriggerError, check_name},
};

/// The objects that one request examines, and those that it changes at a time.
pub(super) const PAGE_LEN: usize = 1_000;
pub(super) const IN_FLIGHT_MAX: usize = 32;

/// Returns the job for an object, if it needs one.
type MakeJob = fn(&Catalog, &ObjectId, UnixMs) -> Option<Update>;

/// The result of one request of a purge.
#[derive(Debug, Clone, Default)]
pub struct PurgedPage {
    /// The number of segments that it has examined, and of positions that it has removed.
    pub examined: u64,
    pub removed: u64,
    /// Exclusive cursor of the next page.
    pub next: Option<ObjectId>,
}

impl HistoryCall<'_> {
    /// Has all nodes rewrite their stores in time. It precedes the erasure, whose node may fail.
    pub(super) async fn record_erasure(&self) -> Result<(), ServiceError> {
        self.ensure_clock()?;
        let last = self.with_catalog(|it| it.rules().last_erasure()).await?;
        if needs_record(last, self.call.service.system.clock.wall()) {
            let triggers = self.call.triggers();
            let recorded =
                triggers.peers().change(|_, version| Ok(Rule::of_erasure(version))).await;
            recorded.map_err(|error| self.call.service.with_outage(error))?;
        }
        Ok(())
    }

    /// Removes the positions before a rule's retention from a page of its pending lists, or of its segments. The lists come
    /// first, since a flush moves their positions to the segments. A request can be repeated.
    pub async fn purge(
        &mut self,
        name: &str,
        after: Option<&str>,
    ) -> Result<PurgedPage, ServiceError> {
        self.call.authorize(Access::check_admin)?;
        check_name(name)?;
        self.ensure_clock()?;
        // This node must not act on a retention that another has lengthened.
        if !self.call.triggers().peers().synchronize(Vec::new()).await {
            return Err(self.call.service.with_outage(TriggerError::NoMajority));
        }
        let rule = self.with_catalog(|it| it.rules().history(name).cloned()).await??;
        let into = rule.spec.history.as_ref().map_or("", |spec| &spec.into);
        let after_segment = after.filter(|after| after.starts_with(into));
        let mut lists = PurgedPage::default();
        if after.is_none() {
            let (deleted, _) = self.call.backup().deleted_subjects_of(rule.created, None).await?;
            lists.removed = self.run_updates(&deleted, Update::purge_pending).await?;
        }
        if after_segment.is_none() {
            let page = self.purge_page(&rule.spec.subjects, after, Update::purge_pending).await?;
            lists = PurgedPage { examined: 0, removed: lists.removed + page.removed, ..page };
        }
        self.call.scope = DurabilityScope::Quorum;
        if lists.next.is_some() {
            return Ok(lists);
        }
        let prefix = format!("{into}{}", rule.spec.subjects);
        let segments = self.purge_page(&prefix, after_segment, Update::purge).await?;
        Ok(PurgedPage { removed: lists.removed + segments.removed, ..segments })
    }

    async fn purge_page(
        &self,
        prefix: &str,
        after: Option<&str>,
        make: MakeJob,
    ) -> Result<PurgedPage, ServiceError> {
        let page = self.call.list_prefix(&ListingScope::Network, prefix, after, PAGE_LEN).await?;
        let ids = Vec::from_iter(page.items.into_iter().map(|item| item.id));
        let end = self.call.scan_end();
        let mut purged = PurgedPage { next: page.next, ..PurgedPage::default() };
        for ids in ids.chunks(IN_FLIGHT_MAX) {
            purged.removed += self.run_updates(ids, make).await?;
            purged.examined += ids.len() as u64;
            if end <= self.call.service.system.clock.monotonic() {
                purged.next = ids.last().cloned();
                break;
            }
        }
        Ok(purged)
    }

    /// Returns the number of positions that the jobs have removed.
    async fn run_updates(&self, ids: &[ObjectId], make: MakeJob) -> Result<u64, ServiceError> {
        let now = self.call.service.system.clock.wall();
        let jobs = self
            .call
            .triggers()
            .peers()
            .catalog
            .with(|catalog| Vec::from_iter(ids.iter().filter_map(|id| make(catalog, id, now))));
        let run = |mut job: Update| async move { self.job_runner().run(&mut job).await };
        let updates: Result<Vec<_>, _> =
            stream::iter(jobs).map(run).buffer_unordered(IN_FLIGHT_MAX).try_collect().await;
        Ok(updates.map_err(|error| after_writes(error, true))?.iter().map(|it| it.erased).sum())
    }
}
