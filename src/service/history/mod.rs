//! Serves the requests about history: its rules, tracks, erasures, and its part of a snapshot.

mod candidates;
mod forget;
mod purge;
mod search;

use std::{collections::BTreeMap, sync::Arc};

use nomad_actors::home_path::JobFailure;
use nomad_core::{
    access::{Access, Verb},
    history::{Backlog, HistorySpec, Segment, StoredSample, TimeRange},
    history_jobs::{Job, Read, ReadPending, Subject, TrackPage, TrackQuery, Update, Updated},
    model::{object::ObjectId, time::UnixMs, wire::Feature},
    order::Dependency,
    register::error::ReplicationError,
    trigger::{Catalog, Rule, TriggerError, check_name},
};
use nomad_runtime::RequestContext;

pub use self::{forget::ForgetProgress, purge::PurgedPage};
use crate::{
    DurabilityScope, ErrorKind, ListingError, NodeService, ServiceCall, ServiceError, TriggerInfo,
    options::ListingScope,
};

/// A history rule with its state in the whole network.
#[derive(Debug, Clone)]
pub struct HistoryInfo {
    pub name: String,
    pub spec: HistorySpec,
    /// Whether all nodes have had the rule.
    pub is_ready: bool,
    pub backlog: Backlog,
    /// The age of the backlog.
    pub lag_ms: u64,
    /// The groups and members that the backlog lacks.
    pub missing: Vec<String>,
}

/// What a snapshot needs to know of history.
#[derive(Debug, Clone, Default)]
pub struct SavedHistory {
    /// By name.
    pub rules: BTreeMap<String, HistorySpec>,
    /// The prefixes of segments, those of deleted rules included.
    pub prefixes: Vec<String>,
    /// Whether there are rules, but the caller may not save them.
    pub is_hidden: bool,
}

impl HistoryInfo {
    fn of(TriggerInfo { rule, report, missing }: TriggerInfo, now: UnixMs) -> Option<Self> {
        let name = rule.short_name().to_owned();
        Some(Self {
            name,
            spec: rule.spec.history?,
            is_ready: report.is_loaded,
            lag_ms: report.queue.oldest.map_or(0, |at| now.0.saturating_sub(at.0)),
            backlog: report.queue.into(),
            missing,
        })
    }
}

/// Turns an error that says that nothing was done into an unknown outcome, if something may have been.
fn after_writes(error: ServiceError, has_written: bool) -> ServiceError {
    match error.kind() {
        ErrorKind::Busy | ErrorKind::Unavailable if has_written => ReplicationError::Unknown.into(),
        _ => error,
    }
}

/// A request about history.
pub struct HistoryCall<'a> {
    pub(crate) call: &'a mut ServiceCall,
}

impl ServiceCall {
    pub fn history(&mut self) -> HistoryCall<'_> {
        HistoryCall { call: self }
    }
}

/// Runs a request's jobs, on any task.
struct JobRunner {
    service: Arc<NodeService>,
    from: &'static Arc<str>,
    cx: RequestContext,
}

impl JobRunner {
    async fn run<J: Job>(&self, job: &mut J) -> Result<J::Output, ServiceError> {
        let ended = Box::pin(self.service.writes.homes.run_job(self.from, self.cx, job)).await;
        ended.map_err(|failure| match failure {
            JobFailure::Path(error) => error.into(),
            JobFailure::Refused(error) => error.into(),
            JobFailure::TimedOut => ListingError::SearchTimedOut.into(),
        })
    }
}

impl HistoryCall<'_> {
    /// Reads the catalog once this node has caught up.
    async fn with_catalog<T>(&self, read: impl FnOnce(&Catalog) -> T) -> Result<T, ServiceError> {
        self.call.service.await_group(self.call.cx).await?;
        self.call.triggers().await_rules().await?;
        Ok(self.call.triggers().peers().catalog.with(read))
    }

    /// Creates or changes a rule. Returns it, and whether it is new.
    pub async fn put_rule(
        &self,
        name: &str,
        mut spec: HistorySpec,
    ) -> Result<(HistoryInfo, bool), ServiceError> {
        self.call.authorize(Access::check_admin)?;
        // Trips and visits skip inaccurate fixes by this field.
        if spec.fields.is_empty()
            && self.call.service.view.load().world.geometry == nomad_core::world::Geometry::Earth
        {
            spec.fields.insert("accuracy".to_owned());
        }
        spec.has_texts = true;
        check_name(name).and(spec.check())?;
        spec.has_texts = self.call.await_support(Feature::TaggedOptions).await?;
        spec.check()?;
        spec.check_size(self.call.service.limits.object_bytes_max)?;
        let is_reserved =
            self.with_catalog(|it| it.segment_prefixes().contains(&spec.into)).await?;
        if !is_reserved {
            self.check_unused(&spec.into).await?;
        }
        let mut is_new = false;
        let changed = self.call.triggers().peers().change(|rules, version| {
            is_new = rules.history(name).is_err();
            rules.put_history(name, spec, version)
        });
        let info = HistoryInfo::of(
            self.call
                .triggers()
                .await_ready(changed.await.map_err(|it| self.call.service.with_outage(it))?)
                .await?,
            self.call.service.system.clock.wall(),
        );
        Ok((info.ok_or(TriggerError::Unconfirmed)?, is_new))
    }

    /// Checks that a new prefix of segments hides no other objects.
    async fn check_unused(&self, prefix: &str) -> Result<(), ServiceError> {
        let mut after = None::<ObjectId>;
        loop {
            let page = self
                .call
                .list_prefix(
                    &ListingScope::Network,
                    prefix,
                    after.as_ref().map(ObjectId::as_str),
                    1,
                )
                .await?;
            if let Some(other) = page.items.first() {
                let reason = format!(
                    "into is {prefix:?}, but the object {:?} has that prefix; give another",
                    other.id.as_str()
                );
                return Err(TriggerError::Conflict { reason }.into());
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Deletes a rule with its pending samples. Its segments stay until they expire.
    pub async fn delete_rule(&self, name: &str) -> Result<(), ServiceError> {
        self.call.authorize(Access::check_admin)?;
        check_name(name)?;
        self.call.service.await_group(self.call.cx).await?;
        self.call
            .triggers()
            .peers()
            .change(|rules, version| rules.delete_history(name, version))
            .await?;
        Ok(())
    }

    /// Lists the rules of which the caller may read some subject, by name.
    pub async fn rules(&self) -> Result<Vec<HistoryInfo>, ServiceError> {
        let mut rules = self.with_catalog(|it| it.histories().to_vec()).await?;
        rules.retain(|rule| {
            self.call.access.as_ref().is_none_or(|it| it.has_history_under(&rule.spec.subjects))
        });
        let described =
            if rules.is_empty() { Vec::new() } else { self.call.triggers().describe(rules).await };
        Ok(described
            .into_iter()
            .filter_map(|info| HistoryInfo::of(info, self.call.service.system.clock.wall()))
            .collect())
    }

    pub async fn rule(&self, name: &str) -> Result<HistoryInfo, ServiceError> {
        check_name(name)?;
        let found = self.rules().await?.into_iter().find(|info| info.name == name);
        Ok(found.ok_or_else(|| TriggerError::NoHistoryRule { name: name.to_owned() })?)
    }

    async fn subject(&mut self, id: &ObjectId) -> Result<Subject, ServiceError> {
        self.call.set_object(id);
        self.call.authorize(|access| access.check_history(id))?;
        let rule = self.with_catalog(|it| it.history_of(id).cloned()).await?;
        Ok(Subject::new(id, rule.as_deref(), self.call.service.system.clock.wall())?)
    }

    async fn run_job<J: Job>(&mut self, job: &mut J) -> Result<J::Output, ServiceError> {
        let output = self.job_runner().run(job).await?;
        self.call.scope = DurabilityScope::Quorum;
        Ok(output)
    }

    fn job_runner(&self) -> JobRunner {
        JobRunner {
            service: Arc::clone(&self.call.service),
            from: self.call.from,
            cx: self.call.cx,
        }
    }

    /// A wrong clock would take samples for expired.
    fn ensure_clock(&self) -> Result<(), ServiceError> {
        self.call
            .service
            .system
            .clock
            .fault()
            .map_or(Ok(()), |fault| Err(ServiceError::Clock(fault)))
    }

    async fn run_update(&mut self, mut update: Update) -> Result<Updated, ServiceError> {
        self.ensure_clock()?;
        self.run_job(&mut update).await.map_err(|error| after_writes(error, update.has_written()))
    }

    /// Waits until the moves that this node has acknowledged are in the subject's register.
    async fn replicate_moves(&self, id: &ObjectId) -> Result<(), ServiceError> {
        let replicated = self.call.service.writes.earlier.replicate(
            self.call.from,
            self.call.cx,
            id,
            Dependency::Preferred,
        );
        replicated.await.map_err(ServiceError::Outbox)
    }

    /// With `allows_partial`, the page names the hours that cannot be read, instead of failing.
    pub async fn track(
        &mut self,
        id: &ObjectId,
        query: TrackQuery,
        allows_partial: bool,
    ) -> Result<TrackPage, ServiceError> {
        let mut read = Read::new(self.subject(id).await?, query)?.allow_partial(allows_partial);
        self.run_job(&mut read).await
    }

    /// Erases the start of a range. A request can be repeated.
    pub async fn erase(
        &mut self,
        id: &ObjectId,
        from: Option<UnixMs>,
        to: Option<UnixMs>,
    ) -> Result<Updated, ServiceError> {
        self.call.check(Verb::Delete, id)?;
        self.call.authorize(|access| access.check_unreached(id, "change its track"))?;
        let erasure = Update::erase(self.subject(id).await?, from, to)?;
        self.replicate_moves(id).await?;
        self.record_erasure().await?;
        self.run_update(erasure).await
    }

    /// Replaces the positions of a range (history rule 12). A request can be repeated.
    pub async fn replace(
        &mut self,
        id: &ObjectId,
        range: TimeRange,
        samples: Vec<StoredSample>,
    ) -> Result<Updated, ServiceError> {
        [Verb::Delete, Verb::Move].into_iter().try_for_each(|verb| self.call.check(verb, id))?;
        self.call.authorize(|access| access.check_unlimited("replace a track"))?;
        self.call.authorize(|access| access.check_unreached(id, "change its track"))?;
        let subject = self.subject(id).await?;
        samples.iter().try_for_each(|sample| self.call.check_spot(&sample.spot))?;
        let replacement = Update::replace(subject, range, samples)?;
        self.replicate_moves(id).await?;
        self.record_erasure().await?;
        self.run_update(replacement).await
    }

    /// Adds positions to the history alone. A request can be repeated.
    pub async fn add(
        &mut self,
        id: &ObjectId,
        samples: Vec<StoredSample>,
    ) -> Result<(), ServiceError> {
        self.call.check(Verb::Move, id)?;
        self.call.authorize(|access| access.check_unlimited("add to a track"))?;
        self.call.authorize(|access| access.check_unreached(id, "change its track"))?;
        let subject = self.subject(id).await?;
        samples.iter().try_for_each(|sample| self.call.check_spot(&sample.spot))?;
        self.run_update(Update::add(subject, samples)?).await.map(drop)
    }

    pub async fn saved(&self) -> Result<SavedHistory, ServiceError> {
        let may_save = self
            .call
            .access
            .as_ref()
            .is_none_or(|it| it.may_read_segments() && it.ids(Verb::Read).contains_prefix(""));
        let named =
            |rule: &Arc<Rule>| Some((rule.short_name().to_owned(), rule.spec.history.clone()?));
        self.with_catalog(|catalog| SavedHistory {
            rules: catalog.histories().iter().filter(|_| may_save).filter_map(named).collect(),
            prefixes: catalog.segment_prefixes().iter().cloned().collect(),
            is_hidden: !may_save && !catalog.histories().is_empty(),
        })
        .await
    }

    /// Returns a page of a rule's deleted subjects that have pending samples, and whether more may follow.
    pub async fn deleted_subjects(
        &mut self,
        name: &str,
        after: Option<ObjectId>,
    ) -> Result<(Vec<ObjectId>, bool), ServiceError> {
        self.call.authorize(|access| access.check_segment(Verb::Read))?;
        let rule =
            self.with_catalog(|it| it.rules().history(name).map(|rule| rule.created)).await??;
        self.call.backup().deleted_subjects_of(rule, after).await
    }

    /// Returns a subject's pending samples, by segment.
    pub async fn pending_segments(
        &mut self,
        id: &ObjectId,
    ) -> Result<BTreeMap<ObjectId, Segment>, ServiceError> {
        let mut read = ReadPending(self.subject(id).await?);
        self.replicate_moves(id).await?;
        self.run_job(&mut read).await
    }

    /// Merges a saved segment into the stored one.
    pub async fn restore_segment(
        &mut self,
        id: &ObjectId,
        value: &[u8],
    ) -> Result<(), ServiceError> {
        self.call.authorize(Access::check_admin)?;
        let parse = |rule: &Arc<Rule>| rule.spec.history.as_ref()?.parse_segment_id(id);
        let parsed = self.with_catalog(|it| it.histories().iter().find_map(parse)).await?;
        let (subject, hour) = parsed.ok_or_else(|| TriggerError::Unrecorded { id: id.clone() })?;
        let saved = Segment::decode(value, hour).ok_or_else(|| {
            TriggerError::invalid("value", "is no segment of this hour; send it as it was saved")
        })?;
        let restore = Update::restore(self.subject(&subject).await?, hour, saved);
        self.run_update(restore).await.map(drop)
    }
}
