//! Triggers: creates their actors, and serves the requests about their rules and events.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{StreamExt, stream};

use crate::{ServiceCall, ServiceError, Storage, WorldMap, realtime::FenceWatches};
use nomad_actors::triggers::{
    TriggerPeers, TriggerStatusCell, TriggersActor, TriggersArgs, Webhooks,
};
use nomad_core::{
    home::group_message::ObjectOp,
    model::{
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        wire::Feature,
    },
    register::{RegisterOutcome, error::ReplicationError},
    trigger::{
        EventId, PAGE_EVENTS_MAX, Rule, SubjectEvent, TriggerError, TriggerReport, TriggerRequest,
        TriggerResponse, TriggerSpec, TriggerStep, check_name,
    },
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{supervisor::ChildSpec, worker_at};

const WAIT_MS_MAX: u64 = 60_000;
const LEASE_MS_MAX: u64 = 600_000;
/// How long a request that creates a trigger waits for the nodes to load its fences, and how often it asks.
const LOAD_WAIT_US: u64 = 3_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The number of subjects whose events one request acknowledges concurrently.
const ACKNOWLEDGEMENTS_MAX: usize = 128;

/// The handles to the `triggers` actor. Cheap to clone.
#[derive(Clone)]
pub struct Triggers {
    pub peers: TriggerPeers,
    pub status_cell: Arc<TriggerStatusCell>,
    webhooks: Arc<dyn Webhooks>,
    is_stopping: Arc<AtomicBool>,
}

/// A trigger with its state in the whole network.
#[derive(Debug, Clone)]
pub struct TriggerInfo {
    /// Without the webhook's secret. Only an admin sees its URL.
    pub rule: Rule,
    pub report: TriggerReport,
    /// The groups and members that the report lacks.
    pub missing: Vec<String>,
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

impl Triggers {
    /// Creates the actors. Returns their handles, and their specs for `supervisor`.
    pub fn new(
        supervisor: &str,
        storage: &Storage,
        map: &Arc<WorldMap>,
        webhooks: Arc<dyn Webhooks>,
    ) -> (Self, [ChildSpec; 2]) {
        let Storage { reads, writes, .. } = storage;
        let remote = writes.homes.remote();
        let peers = TriggerPeers {
            system: reads.system.clone(),
            actor: storage.triggers.clone(),
            catalog: writes.catalog.clone(),
            store: Arc::clone(&reads.store),
            view: Arc::clone(&reads.view),
            transport: Arc::clone(&reads.transport),
            remote: remote
                .map(|it| (it.groups.with_service(Service::RemoteTriggers), it.network.clone())),
            changes: Default::default(),
            stored: Arc::default(),
            changing: Arc::default(),
        };
        let (paths, watcher_spec) = FenceWatches::new(supervisor, storage, map);
        let handles =
            Self { peers, status_cell: Arc::default(), webhooks, is_stopping: Arc::default() };
        let args = TriggersArgs {
            peers: handles.peers.clone(),
            router: storage.router.clone(),
            paths: Arc::new(paths),
            webhooks: Arc::clone(&handles.webhooks),
            status_cell: Arc::clone(&handles.status_cell),
        };
        (
            handles,
            [watcher_spec, worker_at::<TriggersActor>(&reads.system, &storage.triggers, args)],
        )
    }

    /// Ends the requests that wait for events, because the node is stopping.
    pub(crate) fn stop_waiting(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }
}

fn check_at_most(field: &'static str, value: u64, max: u64) -> Result<(), TriggerError> {
    (value <= max)
        .then_some(())
        .ok_or_else(|| TriggerError::invalid(field, format!("is {value}; at most {max}")))
}

impl ServiceCall {
    fn trigger_peers(&self) -> &TriggerPeers {
        &self.service.triggers.peers
    }

    fn now(&self) -> MonotonicUs {
        self.service.system.clock.monotonic()
    }

    /// Returns a trigger whose events the caller may have.
    async fn rule(&self, name: &str) -> Result<Arc<Rule>, ServiceError> {
        check_name(name)?;
        self.authorize(|access| access.check_events(name))?;
        self.service.await_group(self.cx).await?;
        match self
            .trigger_peers()
            .catalog
            .with(|it| (it.rules().trigger(name).cloned(), it.lacks_rules))
        {
            (Err(_), true) => Err(ReplicationError::NotReady.into()),
            (rule, _) => Ok(rule?),
        }
    }

    /// Creates or changes a trigger. A webhook without a secret retains the trigger's, or else gets `new_secret`.
    /// Returns the trigger with its secret, and whether it is new.
    pub async fn put_trigger(
        &self,
        name: &str,
        mut spec: TriggerSpec,
        new_secret: Vec<u8>,
    ) -> Result<(TriggerInfo, bool), ServiceError> {
        self.authorize(|access| access.check_admin())?;
        check_name(name).and(spec.check())?;
        if let Some(webhook) = &spec.webhook {
            let checked = self.service.triggers.webhooks.check(&webhook.url);
            checked.map_err(|reason| TriggerError::invalid("webhook", reason))?;
        }
        self.service.await_group(self.cx).await?;
        self.ensure_supported(Feature::Triggers)?;
        let mut is_new = false;
        let changed = self.trigger_peers().change(|rules, version| {
            let before = rules.trigger(name).ok();
            is_new = before.is_none();
            if let Some(webhook) = spec.webhook.as_mut().filter(|webhook| webhook.secret.is_empty())
            {
                let before = before.and_then(|rule| rule.spec.webhook.as_ref());
                webhook.secret = before.map_or(new_secret, |before| before.secret.clone());
            }
            rules.put(name, spec, version)
        });
        let rule = changed.await?;
        let until = self.scan_end().min(self.now().plus_us(LOAD_WAIT_US));
        loop {
            let info = self
                .describe(vec![Arc::clone(&rule)])
                .await
                .pop()
                .ok_or(TriggerError::Unconfirmed)?;
            if info.report.is_loaded || until <= self.now() {
                return Ok((TriggerInfo { rule: Rule::clone(&rule), ..info }, is_new));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes a trigger with its events.
    pub async fn delete_trigger(&self, name: &str) -> Result<(), ServiceError> {
        self.authorize(|access| access.check_admin())?;
        check_name(name)?;
        self.service.await_group(self.cx).await?;
        self.ensure_supported(Feature::Triggers)?;
        self.trigger_peers().change(|rules, version| rules.delete(name, version)).await?;
        Ok(())
    }

    pub async fn trigger(&self, name: &str) -> Result<TriggerInfo, ServiceError> {
        let described = self.describe(vec![self.rule(name).await?]).await.pop();
        Ok(described.ok_or(ReplicationError::NotReady)?)
    }

    /// Lists the triggers whose events the caller may have, by name.
    pub async fn triggers(&self) -> Result<Vec<TriggerInfo>, ServiceError> {
        self.service.await_group(self.cx).await?;
        let (mut rules, lacks_rules) =
            self.trigger_peers().catalog.with(|it| (it.triggers().to_vec(), it.lacks_rules));
        // A new member has yet to ask for them.
        if lacks_rules && rules.is_empty() {
            return Err(ReplicationError::NotReady.into());
        }
        rules.retain(|rule| self.authorize(|access| access.check_events(&rule.name)).is_ok());
        Ok(if rules.is_empty() { Vec::new() } else { self.describe(rules).await })
    }

    async fn describe(&self, rules: Vec<Arc<Rule>>) -> Vec<TriggerInfo> {
        let (peers, triggers) =
            (self.trigger_peers(), rules.iter().map(|rule| rule.created).collect());
        let TriggerResponse { reports, missing, .. } =
            peers.gather(peers.network(), TriggerRequest::Report(triggers)).await;
        let is_admin = self.authorize(|access| access.check_admin()).is_ok();
        let reports = reports.into_iter().chain(std::iter::repeat(TriggerReport::default()));
        let describe = |(rule, mut report): (Arc<Rule>, TriggerReport)| {
            let mut rule = Rule::clone(&rule);
            rule.spec.webhook.take_if(|_| !is_admin);
            rule.spec.webhook.iter_mut().for_each(|webhook| webhook.secret.clear());
            report.queue.error.take_if(|_| !is_admin);
            report.is_loaded &= missing.is_empty();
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
            (self.trigger_peers(), self.scan_end().min(self.now().plus_us(wait_ms * 1_000)));
        loop {
            let trigger = self.rule(name).await?.created;
            let page = peers.take(peers.network(), trigger, (limit, lease_ms)).await;
            let left_ms = until.since(self.now()) / 1_000;
            if !page.events.is_empty() || left_ms == 0 || self.service.triggers.is_stopping() {
                return Ok(page.into());
            }
            if !peers.wait(peers.network(), trigger, left_ms).await {
                // Every peer may have failed at once.
                tokio::time::sleep(
                    POLL_INTERVAL.min(Duration::from_micros(until.since(self.now()))),
                )
                .await;
            }
        }
    }

    /// Returns the last events that the nodes have in memory, acknowledged or not, oldest first.
    pub async fn recent_events(
        &self,
        name: &str,
        since: UnixMs,
    ) -> Result<EventPage, ServiceError> {
        let (peers, trigger) = (self.trigger_peers(), self.rule(name).await?.created);
        Ok(peers.gather(peers.network(), TriggerRequest::Recent { trigger, since }).await.into())
    }

    /// Removes events. Those that are gone already are ignored, so a request can be repeated.
    pub async fn acknowledge(&self, name: &str, ids: Vec<EventId>) -> Result<(), ServiceError> {
        let rule = self.rule(name).await?;
        let trigger = rule.created;
        if ids.len() > PAGE_EVENTS_MAX {
            let reason = format!("has {} ids; at most {PAGE_EVENTS_MAX}", ids.len());
            return Err(TriggerError::invalid("ids", reason).into());
        }
        let mut by_subject = BTreeMap::<ObjectId, Vec<u64>>::new();
        ids.into_iter()
            .filter(|id| rule.spec.covers(&id.subject))
            .for_each(|EventId { subject, key }| by_subject.entry(subject).or_default().push(key));
        let mut cx = self.cx;
        cx.trace.idempotency_key = None;
        let rounds = Vec::from_iter(by_subject.into_iter().map(|(id, keys)| async move {
            let step = ObjectOp::Trigger(TriggerStep::Acknowledge { trigger, keys });
            match self.service.writes.homes.run(self.from, cx, &id, step).await?.0 {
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
