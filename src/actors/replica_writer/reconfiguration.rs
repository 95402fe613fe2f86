//! Reconfiguration of a shard: opens its registers, and installs the group's configurations.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use tracing::warn;

use super::{
    WriterCx,
    pages::with_fate,
    shard::{STORE_RETRY_DELAY_US, Shard, WriterState},
};
use crate::messages::replica_writer::{CommitKind, IdPage, ReconfigurationPlan, WriterCompletion};
use nomad_core::{
    group::{
        table::{Configuration, GroupIncarnation, GroupTable},
        view::View,
    },
    model::{
        hlc,
        node_id::NodeId,
        object::{ObjectId, Version},
    },
    register::{
        RegisterEvent, RegisterFate, RegisterOptions, RegisterOutcome, RegisterWrites, Registers,
        ShardOwner, ShardState, is_forced,
    },
};
use nomad_ports::{
    ObjectStore,
    object_store::{RegisterHead, StoreError},
};

/// Maximum ids logged per shard of the objects that lost their majority.
const LOGGED_IDS_MAX: usize = 100;
/// Maximum wait for the clock to pass the versions that an earlier process may have assigned.
const CLOCK_WAIT_US_MAX: u64 = 1_000_000;

impl Shard {
    /// Brings the shard in line with the node's current view of its group.
    pub(super) fn on_view_changed(&mut self, cx: &WriterCx<'_>) {
        self.expire_deferred(cx);
        let view = self.args.view.load_full();
        let this = view.this.node;
        let table = view.group();
        let membership = table.and_then(|table| table.incarnation_of(&this));
        let (Some(table), Some(membership)) = (table, membership) else {
            self.refuse_deferred();
            if self.driver.machine().is_some() {
                self.reset(cx, &RegisterOutcome::NotReady);
            }
            return;
        };
        match &self.state {
            WriterState::Active(active) if *active == membership => {
                self.sync_lease(cx, &view);
                let installed = self.driver.machine().as_ref().and_then(Registers::installed);
                let chain = match installed {
                    Some(it) => self.installable(it, configurations_after(table, it.epoch)),
                    None => latest_configuration(table),
                };
                if !chain.is_empty() {
                    self.step(cx, RegisterEvent::Configured { chain });
                    self.begin_deferred(cx);
                }
            }
            WriterState::Clearing(_) => {}
            _ => {
                self.reset(cx, &RegisterOutcome::NotReady);
                self.open_shard(cx, this, table, membership);
            }
        }
    }

    /// Passes the lease to the state machine if it has changed (rule 14).
    fn sync_lease(&mut self, cx: &WriterCx<'_>, view: &View) {
        let until = view.lease;
        if self.driver.machine().as_ref().is_some_and(|machine| machine.lease() != until) {
            self.step(cx, RegisterEvent::Leased { until });
        }
    }

    /// Fails the deferred operations whose deadline has passed; none of them has started. Sets the
    /// timer for the next deadline.
    pub(super) fn expire_deferred(&mut self, cx: &WriterCx<'_>) {
        let now = cx.system.clock.monotonic();
        let late = self.deferred.extract_if(.., |deferred| deferred.round_deadline <= now);
        Vec::from_iter(late).into_iter().for_each(|late| self.expire(late));
        if let Some(next) = self.deferred.iter().map(|deferred| deferred.round_deadline).min() {
            self.driver.wake_after(cx, next.since(now));
        }
    }

    fn refuse_deferred(&mut self) {
        for deferred in self.deferred.drain(..) {
            deferred.reply.send(RegisterOutcome::NotReady);
        }
    }

    /// Opens the shard's registers, or first clears those of a former membership.
    fn open_shard(
        &mut self,
        cx: &WriterCx<'_>,
        this: NodeId,
        table: &Arc<GroupTable>,
        membership: GroupIncarnation,
    ) {
        self.expire_deferred(cx);
        if let Some(reason) = self.store_refusal() {
            for deferred in self.deferred.drain(..) {
                deferred.reply.send(RegisterOutcome::Declined { reason: reason.clone() });
            }
            return self.retry_later(cx);
        }
        // The stored state is not final while an earlier commit is in flight.
        if self.writes_in_flight > 0 {
            return;
        }
        if self.needs_barrier {
            return self.persist(cx, CommitKind::Barrier, None, RegisterWrites::new());
        }
        match self.args.store.shard_state(self.number) {
            Err(reason) => {
                warn!(shard = self.number, %reason, "cannot read the shard's state");
                self.retry_later(cx);
            }
            Ok(Some(state))
                if (&state.group, state.incarnation)
                    != (&membership.group, membership.incarnation) =>
            {
                self.clear_former_membership(cx, this, &state, table, &membership);
            }
            Ok(state) => match self.clock_wait_us(cx, state.as_ref()) {
                Some(ahead_us) => self.driver.wake_after(cx, ahead_us),
                None => self.activate(cx, this, table, membership, state),
            },
        }
    }

    /// Returns how long to wait for the clock to pass the reserved versions, if it is unknown which
    /// of them an earlier process assigned. Without the wait, this node's versions would run ahead
    /// of other members' and win over later writes.
    fn clock_wait_us(&self, cx: &WriterCx<'_>, state: Option<&ShardState>) -> Option<u64> {
        let reserved = Version { time: state?.version_limit, node: 0 };
        let ahead_us = hlc::to_wall(reserved).0.saturating_sub(cx.system.clock.wall().0) * 1_000;
        let is_unknown = self.last_version_time().load(Relaxed) == 0;
        // Do not wait for a clock that was set back.
        (is_unknown && (1..=CLOCK_WAIT_US_MAX).contains(&ahead_us)).then_some(ahead_us)
    }

    pub(super) fn retry_later(&mut self, cx: &WriterCx<'_>) {
        self.driver.wake_after(cx, STORE_RETRY_DELAY_US);
    }

    fn activate(
        &mut self,
        cx: &WriterCx<'_>,
        this: NodeId,
        table: &Arc<GroupTable>,
        membership: GroupIncarnation,
        mut state: Option<ShardState>,
    ) {
        let last_version_time = self.last_version_time().load(Relaxed);
        if let Some(state) = state.as_mut().filter(|_| last_version_time > 0) {
            // Versions reserved beyond this one were never assigned.
            state.version_limit = state.version_limit.min(last_version_time);
        }
        let owner = ShardOwner {
            node: this,
            group: membership.group.as_str().into(),
            incarnation: membership.incarnation,
        };
        let installed = state.as_ref().map(|state| state.configuration.clone());
        let latest = Some(self.args.store.latest_version());
        let machine = Registers::new(owner, state, latest, RegisterOptions::default());
        self.state = WriterState::Active(membership);
        self.driver.reset(cx, Some(machine));
        self.args.stats.start_generation(self.number);
        self.sync_boot_acks(cx);
        self.sync_lease(cx, &self.args.view.load_full());
        // A restart may have interrupted it.
        installed.iter().for_each(|installed| self.begin_purge(cx, installed.clone()));
        let chain = match &installed {
            Some(it) => self.installable(it, configurations_after(table, it.epoch)),
            None => latest_configuration(table),
        };
        self.step(cx, RegisterEvent::Configured { chain });
        self.begin_deferred(cx);
    }

    /// Plans the pending configuration once all earlier commits are durable.
    pub(super) fn plan_when_idle(&mut self, cx: &WriterCx<'_>) {
        if self.writes_in_flight > 0 {
            return;
        }
        let Some(state) = self.pending_configuration.take() else { return };
        let this = self.args.view.load().this.node;
        let (store, shard) = (Arc::clone(&self.args.store), self.number);
        let guard = self.completion_guard(cx, "Planned");
        // May read all heads, so it must not run in a handler.
        cx.tasks.spawn_blocking(move || {
            let planned = plan_reconfiguration(&*store, shard, this, state);
            guard.complete(WriterCompletion::from_result("Planned", planned, |plan| {
                WriterCompletion::Planned(Box::new(plan))
            }));
        });
    }

    pub(super) fn on_planned(&mut self, cx: &WriterCx<'_>, planned: Box<ReconfigurationPlan>) {
        let ReconfigurationPlan { state, forced: (forced, first) } = *planned;
        if forced > 0 {
            let objects = first.iter().map(ObjectId::as_str).collect::<Vec<_>>().join(" ");
            warn!(
                shard = self.number,
                epoch = state.configuration.epoch,
                count = forced,
                objects,
                "objects have lost the majority of their replicas; using the newest remaining copy"
            );
            self.args.stats.add_forced(self.number, forced);
        }
        let commit = CommitKind::Reconfiguration(Box::new(state.configuration.clone()));
        self.persist(cx, commit, Some(state), RegisterWrites::new());
    }

    pub(super) fn on_configuration_installed(
        &mut self,
        cx: &WriterCx<'_>,
        configuration: Configuration,
    ) {
        let epoch = configuration.epoch;
        self.step(cx, RegisterEvent::ConfigurationInstalled { epoch });
        let is_current = self.driver.machine().as_ref().and_then(Registers::epoch) == Some(epoch);
        if is_current && configuration.is_joint() {
            self.list_to_rescan(cx, epoch, None);
        } else if is_current {
            self.begin_purge(cx, configuration);
        }
        // Further configurations may have been committed in the meantime.
        self.on_view_changed(cx);
    }
}

fn configurations_after(table: &GroupTable, epoch: u64) -> Vec<Configuration> {
    table.chain.iter().filter(|next| next.epoch > epoch).cloned().collect()
}

/// Returns the configuration that a new member starts with.
fn latest_configuration(table: &GroupTable) -> Vec<Configuration> {
    vec![table.configuration().clone()]
}

/// The shard serves no request meanwhile, so its registers are read only for a forced change.
fn plan_reconfiguration(
    store: &dyn ObjectStore,
    shard: u8,
    this: NodeId,
    state: ShardState,
) -> Result<ReconfigurationPlan, StoreError> {
    let configuration = &state.configuration;
    let is_rescanned = with_fate(RegisterFate::Rescanned, this, configuration.clone());
    let is_selected =
        |head: &RegisterHead| is_rescanned(head) && is_forced(&head.id, configuration);
    let mut count = 0;
    let mut first = Vec::new();
    let mut after = None;
    while configuration.is_forced() {
        let IdPage { ids, next } = IdPage::read(store, shard, after.as_ref(), is_selected)?;
        count += ids.len() as u64;
        first.extend(ids.into_iter().take(LOGGED_IDS_MAX - first.len()));
        after = next;
        if after.is_none() {
            break;
        }
    }
    Ok(ReconfigurationPlan { state, forced: (count, first) })
}
