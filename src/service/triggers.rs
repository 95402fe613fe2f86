//! The requests about triggers and their events.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};
use nomad_actors::triggers::TriggerPeers;
use nomad_core::{
    access::IdSet,
    home::group_message::ObjectOp,
    model::{
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        wire::Feature,
    },
    register::{RegisterOutcome, error::ReplicationError},
    trigger::{
        EventId, PAGE_EVENTS_MAX, Rule, RuleSpec, SECRET_OVERLAP_DEFAULT_MS, SubjectEvent,
        TriggerError, TriggerReport, TriggerRequest, TriggerResponse, TriggerStep, Webhook,
        check_name,
    },
};

use crate::{ServiceCall, ServiceError};

const WAIT_MS_MAX: u64 = 60_000;
const LEASE_MS_MAX: u64 = 600_000;
/// How long a request that creates a trigger waits for the nodes to load its fences, and how often it asks.
const LOAD_WAIT_US: u64 = 3_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The number of subjects whose events one request acknowledges concurrently.
const ACKNOWLEDGEMENTS_MAX: usize = 128;

/// A trigger with its state in the whole network.
#[derive(Debug, Clone)]
pub struct TriggerInfo {
    /// Without the webhook's secret and the values of its headers. Only an admin sees its URL.
    pub rule: Rule,
    pub report: TriggerReport,
    /// The groups and members that the report lacks.
    pub missing: Vec<String>,
}

/// What a change of a trigger does with its webhook's secret.
#[derive(Debug, Clone)]
pub struct SecretChange {
    /// Taken if the request has no secret, and the trigger has none for the same host.
    pub generated: Vec<u8>,
    /// How long a secret that is replaced goes on signing.
    pub overlap_ms: u64,
}

impl Default for SecretChange {
    fn default() -> Self {
        Self { generated: Vec::new(), overlap_ms: SECRET_OVERLAP_DEFAULT_MS }
    }
}

/// A request for events.
#[derive(Debug, Clone, Copy)]
pub struct EventQuery {
    pub limit: u32,
    /// How long to wait for the first event.
    pub wait_ms: u64,
    /// How long the subjects are withheld from other requests; 0 = not at all.
    pub lease_ms: u64,
}

impl Default for EventQuery {
    fn default() -> Self {
        Self { limit: 100, wait_ms: 0, lease_ms: 30_000 }
    }
}

#[derive(Debug, Clone, Default)]
pub struct EventPage {
    pub events: Vec<SubjectEvent>,
    /// The groups and members that may have further ones.
    pub missing: Vec<String>,
}

impl From<TriggerResponse> for EventPage {
    fn from(TriggerResponse { events, missing, .. }: TriggerResponse) -> Self {
        Self { events, missing }
    }
}

fn check_at_most(field: &'static str, value: u64, max: u64) -> Result<(), TriggerError> {
    (value <= max)
        .then_some(())
        .ok_or_else(|| TriggerError::invalid(field, format!("is {value}; at most {max}")))
}

fn check_count(ids: &[EventId]) -> Result<(), TriggerError> {
    let reason = || format!("has {} ids; at most {PAGE_EVENTS_MAX}", ids.len());
    (ids.len() <= PAGE_EVENTS_MAX)
        .then_some(())
        .ok_or_else(|| TriggerError::invalid("ids", reason()))
}

/// A request about triggers and their events.
pub struct TriggerCall<'a> {
    pub(crate) call: &'a ServiceCall,
}

impl ServiceCall {
    pub fn triggers(&self) -> TriggerCall<'_> {
        TriggerCall { call: self }
    }
}

impl<'a> TriggerCall<'a> {
    pub(crate) fn peers(&self) -> &'a TriggerPeers {
        &self.call.service.triggers.peers
    }

    fn now(&self) -> MonotonicUs {
        self.call.service.system.clock.monotonic()
    }

    /// Returns a trigger of which the caller may have all events.
    pub(crate) async fn rule(&self, name: &str) -> Result<Arc<Rule>, ServiceError> {
        check_name(name)?;
        self.call.authorize(|access| access.check_events(name))?;
        self.find(name).await
    }

    /// Returns the subjects whose events of a trigger the caller may have.
    fn subjects(&self, name: &str) -> Result<IdSet, ServiceError> {
        check_name(name)?;
        Ok(self
            .call
            .access
            .as_ref()
            .map_or(Ok(IdSet::all()), |access| access.event_subjects(name))?)
    }

    /// Like [`subjects`](Self::subjects), for a request that passes them on to other nodes.
    async fn shared_subjects(&self, name: &str) -> Result<IdSet, ServiceError> {
        let subjects = self.subjects(name)?;
        if !subjects.is_all() && !self.call.await_support(Feature::RestrictedEvents).await? {
            return Err(
                TriggerError::before_upgrade("a grant for the events of some subjects").into()
            );
        }
        Ok(subjects)
    }

    /// Returns the trigger of some events that the caller may have.
    async fn rule_of(&self, name: &str, ids: &[EventId]) -> Result<Arc<Rule>, ServiceError> {
        check_name(name)?;
        self.call
            .authorize(|access| access.check_events_of(name, ids.iter().map(|id| &id.subject)))?;
        let rule = self.find(name).await?;
        check_count(ids)?;
        Ok(rule)
    }

    async fn find(&self, name: &str) -> Result<Arc<Rule>, ServiceError> {
        self.call.service.await_group(self.call.cx).await?;
        let find = || self.peers().catalog.with(|it| it.rules().trigger(name).cloned());
        if find().is_err() {
            self.await_rules().await?;
        }
        Ok(find()?)
    }

    /// Waits until this node has caught up after a start or a join, for at most half of the request's time.
    pub(crate) async fn await_rules(&self) -> Result<(), ServiceError> {
        let (peers, limit_us) = (self.peers(), self.call.scan_end().since(self.now()));
        let mut changes = peers.changes.subscribe();
        let is_current = changes.wait_for(|()| !peers.catalog.with(|it| it.lacks_rules()));
        let waited = tokio::time::timeout(Duration::from_micros(limit_us), is_current).await;
        Ok(waited.map(drop).map_err(|_| ReplicationError::NotReady)?)
    }

    /// Creates or changes a trigger. A webhook without a secret retains the trigger's.
    /// Returns the trigger with its secret, and whether it is new.
    pub async fn put(
        &self,
        name: &str,
        mut spec: RuleSpec,
        omitted: nomad_core::trigger::OmittedOptions,
        secret: SecretChange,
    ) -> Result<(TriggerInfo, bool), ServiceError> {
        self.call.authorize(|access| access.check_admin())?;
        spec.check_persist_interval(self.call.service.realtime.live_options.persist_us / 1_000)?;
        check_name(name).and(spec.check())?;
        if let Some(webhook) = &spec.webhook {
            let checked = self.call.service.triggers.webhooks.check(&webhook.url);
            checked.map_err(|reason| TriggerError::invalid("webhook", reason))?;
        }
        self.call.service.await_group(self.call.cx).await?;
        for (option, feature) in spec.new_options() {
            self.call.require(feature, option).await?;
        }
        let may_overlap = secret.overlap_ms > 0;
        let until =
            UnixMs(self.call.service.system.clock.wall().0.saturating_add(secret.overlap_ms));
        let geometry = self.call.service.view.load().world.geometry;
        let mut is_new = false;
        let changed = self.peers().change(|rules, version| {
            let before = rules.trigger(name).ok();
            is_new = before.is_none();
            omitted.fill(&mut spec, before.map(|rule| &rule.spec), geometry);
            let before = before.and_then(|rule| rule.spec.webhook.as_ref());
            if let Some(webhook) = &mut spec.webhook {
                let before = before.filter(|before| before.has_same_host(webhook));
                if webhook.secret.is_empty() {
                    webhook.secret =
                        before.map_or(secret.generated, |before| before.secret.clone());
                }
                before.filter(|_| may_overlap).inspect(|before| webhook.succeed(before, until));
            }
            rules.put(name, spec, version)
        });
        let info = self
            .await_ready(changed.await.map_err(|it| self.call.service.with_outage(it))?)
            .await?;
        Ok((info, is_new))
    }

    /// Waits a few seconds until a rule is ready. Returns it with its secret.
    pub(crate) async fn await_ready(&self, rule: Arc<Rule>) -> Result<TriggerInfo, ServiceError> {
        let until = self.call.scan_end().min(self.now().plus_us(LOAD_WAIT_US));
        loop {
            let info = self
                .describe(vec![Arc::clone(&rule)])
                .await
                .pop()
                .ok_or(TriggerError::Unconfirmed)?;
            if info.report.is_loaded || until <= self.now() {
                return Ok(TriggerInfo { rule: Rule::clone(&rule), ..info });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes a trigger with its events.
    pub async fn delete(&self, name: &str) -> Result<(), ServiceError> {
        self.call.authorize(|access| access.check_admin())?;
        check_name(name)?;
        self.call.service.await_group(self.call.cx).await?;
        let deleted = self.peers().change(|rules, version| rules.delete(name, version)).await;
        deleted.map_err(|error| self.call.service.with_outage(error))?;
        Ok(())
    }

    pub async fn get(&self, name: &str) -> Result<TriggerInfo, ServiceError> {
        let subjects = self.shared_subjects(name).await?;
        let described = self.describe_for(vec![self.find(name).await?], &subjects).await.pop();
        Ok(described.ok_or(ReplicationError::NotReady)?)
    }

    /// Lists the triggers whose events the caller may have, by name.
    pub async fn list(&self) -> Result<Vec<TriggerInfo>, ServiceError> {
        self.call.service.await_group(self.call.cx).await?;
        self.await_rules().await?;
        let mut by_subjects = Vec::<(IdSet, Vec<Arc<Rule>>)>::new();
        let mut rules = self.peers().catalog.with(|it| it.triggers().to_vec());
        rules.retain(|rule| self.subjects(&rule.name).is_ok());
        for rule in rules {
            let subjects = self.shared_subjects(&rule.name).await?;
            match by_subjects.iter_mut().find(|(known, _)| *known == subjects) {
                Some((_, rules)) => rules.push(rule),
                None => by_subjects.push((subjects, vec![rule])),
            }
        }
        let described =
            by_subjects.iter().map(|(subjects, rules)| self.describe_for(rules.clone(), subjects));
        let mut all = join_all(Vec::from_iter(described)).await.concat();
        all.sort_by(|a, b| a.rule.name.cmp(&b.rule.name));
        Ok(all)
    }

    pub(crate) async fn describe(&self, rules: Vec<Arc<Rule>>) -> Vec<TriggerInfo> {
        self.describe_for(rules, &IdSet::all()).await
    }

    async fn describe_for(&self, rules: Vec<Arc<Rule>>, subjects: &IdSet) -> Vec<TriggerInfo> {
        let TriggerResponse { reports, missing, .. } = self.peers().report(&rules, subjects).await;
        let is_admin = self.call.authorize(|access| access.check_admin()).is_ok();
        let describe = |(rule, mut report): (Arc<Rule>, TriggerReport)| {
            let mut rule = Rule::clone(&rule);
            rule.spec.webhook.take_if(|_| !is_admin);
            rule.spec.webhook.iter_mut().for_each(Webhook::hide_secrets);
            // The fences may be those of other customers.
            if !subjects.is_all() {
                report.invalid.clear();
            }
            report.queue.problems.error.take_if(|_| !is_admin);
            TriggerInfo { rule, report, missing: missing.clone() }
        };
        rules.into_iter().zip(reports).map(describe).collect()
    }

    /// Takes unacknowledged events. The wait ends early with the request's deadline.
    pub async fn take_events(
        &self,
        name: &str,
        query: EventQuery,
    ) -> Result<EventPage, ServiceError> {
        self.poll_events(name, query, || false).await
    }

    /// Like [`take_events`](Self::take_events), but takes none after a wait in which the client has gone.
    pub async fn poll_events(
        &self,
        name: &str,
        query: EventQuery,
        has_gone: impl Fn() -> bool,
    ) -> Result<EventPage, ServiceError> {
        let EventQuery { limit, wait_ms, lease_ms } = query;
        if !(1..=PAGE_EVENTS_MAX as u32).contains(&limit) {
            return Err(TriggerError::invalid(
                "limit",
                format!("is {limit}; give 1 to {PAGE_EVENTS_MAX}"),
            )
            .into());
        }
        check_at_most("waitMs", wait_ms, WAIT_MS_MAX).and(check_at_most(
            "leaseMs",
            lease_ms,
            LEASE_MS_MAX,
        ))?;
        let (peers, until) =
            (self.peers(), self.call.scan_end().min(self.now().plus_us(wait_ms * 1_000)));
        let subjects = self.shared_subjects(name).await?;
        loop {
            let trigger = self.find(name).await?.created;
            let page = peers.take(peers.network(), trigger, &subjects, limit, lease_ms).await;
            let left_ms = until.since(self.now()) / 1_000;
            if !page.events.is_empty() || left_ms == 0 || self.call.service.triggers.is_stopping() {
                return Ok(page.into());
            }
            if !peers.wait(peers.network(), trigger, &subjects, left_ms).await {
                // Every peer may have failed at once.
                tokio::time::sleep(
                    POLL_INTERVAL.min(Duration::from_micros(until.since(self.now()))),
                )
                .await;
            }
            if has_gone() {
                return Ok(page.into());
            }
        }
    }

    /// Returns the last events that the nodes have in memory, acknowledged or not, oldest first.
    pub async fn recent_events(
        &self,
        name: &str,
        since: UnixMs,
    ) -> Result<EventPage, ServiceError> {
        let subjects = self.subjects(name)?;
        let trigger = self.find(name).await?.created;
        let peers = self.peers();
        let mut recent =
            peers.gather(peers.network(), TriggerRequest::Recent { trigger, since }).await;
        recent.events.retain(|it| subjects.contains(it.subject.as_str()));
        Ok(recent.into())
    }

    /// Ends the leases of events, so that they are delivered again at once. A node that does not respond
    /// lets its leases expire.
    pub async fn release_events(&self, name: &str, ids: Vec<EventId>) -> Result<(), ServiceError> {
        let trigger = self.rule_of(name, &ids).await?.created;
        let peers = self.peers();
        peers.gather(peers.network(), TriggerRequest::Release { trigger, ids }).await;
        Ok(())
    }

    /// Removes events. Those that are gone already are ignored, so a request can be repeated.
    pub async fn acknowledge(&self, name: &str, ids: Vec<EventId>) -> Result<(), ServiceError> {
        let rule = self.rule_of(name, &ids).await?;
        let trigger = rule.created;
        let mut by_subject = BTreeMap::<ObjectId, Vec<u64>>::new();
        ids.into_iter()
            .filter(|id| rule.spec.covers(&id.subject))
            .for_each(|EventId { subject, key }| by_subject.entry(subject).or_default().push(key));
        let mut cx = self.call.cx;
        cx.trace.idempotency_key = None;
        let rounds = Vec::from_iter(by_subject.into_iter().map(|(id, keys)| async move {
            let step = ObjectOp::Trigger(TriggerStep::Acknowledge { trigger, keys });
            match self.call.service.writes.homes.run(self.call.from, cx, &id, step).await?.0 {
                RegisterOutcome::Tracked(_) => Ok(()),
                other => Ok::<_, ServiceError>(other.done()?),
            }
        }));
        let results: Vec<_> =
            stream::iter(rounds).buffer_unordered(ACKNOWLEDGEMENTS_MAX).collect().await;
        let is_partial = results.iter().any(Result::is_ok);
        match results.into_iter().find_map(Result::err) {
            Some(_) if is_partial => Err(ReplicationError::Unknown.into()),
            error => error.map_or(Ok(()), Err),
        }
    }
}
