//! How a worker follows its group: takes up its registers, adopts configurations, leaves a group behind.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use tracing::{info, warn};

use super::{
    ReconfigurationPlan, ReplicaWriter, STORE_RETRY_DELAY_US, ShardCommit, WriterCompletion,
    WriterCx, WriterState,
    salvage::{forced_configurations, salvage},
};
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
        Ballot, RegisterEvent, RegisterFate, RegisterOptions, RegisterOutcome, Registers,
        ShardOwner, ShardState, fate, is_forced, rescan_order,
    },
};
use nomad_ports::{ObjectStore, object_store::StoreError};

/// How many registers are read at a time.
const PAGE_SIZE: usize = 1_000;
/// How many objects that have lost their majority are named in the log, of each shard.
const LOGGED_IDS_MAX: usize = 100;
/// The longest that a worker waits for the clock to pass the versions that an earlier process may have given.
const CLOCK_WAIT_US_MAX: u64 = 1_000_000;

impl ReplicaWriter {
    /// Takes in what the node knows of its group.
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
            WriterState::Active(of) if *of == membership => {
                self.sync_lease(cx, &view);
                let installed_epoch =
                    self.driver.machine().as_ref().and_then(Registers::epoch).unwrap_or(0);
                let chain = configurations_after(table, installed_epoch);
                if !chain.is_empty() {
                    self.step(cx, RegisterEvent::Configured { chain });
                    self.begin_deferred(cx);
                }
            }
            WriterState::Clearing => {}
            _ => {
                self.reset(cx, &RegisterOutcome::NotReady);
                self.open_shard(cx, this, table, membership);
            }
        }
    }

    /// Tells the registers until when this node takes part (rule 14).
    fn sync_lease(&mut self, cx: &WriterCx<'_>, view: &View) {
        let until = view.lease;
        if self.driver.machine().as_ref().is_some_and(|machine| machine.lease() != until) {
            self.step(cx, RegisterEvent::Leased { until });
        }
    }

    /// Ends what has waited too long for the registers: nothing of it has begun. Looks again when the next one is late.
    pub(super) fn expire_deferred(&mut self, cx: &WriterCx<'_>) {
        let now = cx.system.clock.monotonic();
        for late in self.deferred.extract_if(.., |deferred| deferred.round_deadline <= now) {
            late.reply.send(RegisterOutcome::NotReady);
        }
        if let Some(next) = self.deferred.iter().map(|deferred| deferred.round_deadline).min() {
            self.driver.wake_after(cx, next.since(now));
        }
    }

    fn refuse_deferred(&mut self) {
        for deferred in self.deferred.drain(..) {
            deferred.reply.send(RegisterOutcome::NotReady);
        }
    }

    /// Takes the registers of this shard up, or removes those of another group first.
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
        match self.args.store.shard_state(self.args.shard) {
            Err(reason) => {
                warn!(shard = self.args.shard, %reason, "the registers' state cannot be read");
                self.retry_later(cx);
            }
            Ok(Some(state))
                if (&state.group, state.incarnation)
                    != (&membership.group, membership.incarnation) =>
            {
                self.clear_former_membership(cx, this, &state, table);
            }
            Ok(state) => match self.clock_wait_us(cx, state.as_ref()) {
                Some(ahead_us) => self.driver.wake_after(cx, ahead_us),
                None => self.activate(cx, this, table, membership, state),
            },
        }
    }

    /// Returns how long a worker waits that does not know which of the versions reserved for it an earlier process has given: until
    /// the clock has passed them. Otherwise its versions would lead those of other members, and win over later ones.
    fn clock_wait_us(&self, cx: &WriterCx<'_>, state: Option<&ShardState>) -> Option<u64> {
        let reserved = Version { time: state?.version_limit, node: 0 };
        let ahead_us = hlc::to_wall(reserved).0.saturating_sub(cx.system.clock.wall().0) * 1_000;
        let is_unknown = self.args.last_version_time.load(Relaxed) == 0;
        // A clock that was set back is not waited for.
        (is_unknown && (1..=CLOCK_WAIT_US_MAX).contains(&ahead_us)).then_some(ahead_us)
    }

    /// Removes the registers of an earlier membership. Where its group is no more, what they hold goes into the outbox
    /// first; where it goes on without this node, its other members have it, except for what it went on to by force.
    fn clear_former_membership(
        &mut self,
        cx: &WriterCx<'_>,
        this: NodeId,
        state: &ShardState,
        table: &GroupTable,
    ) {
        self.state = WriterState::Clearing;
        let group = &state.group;
        let is_last = self.args.former_groups.should_salvage(group, &table.name);
        let forced = match *group == table.name {
            true => forced_configurations(this, state.configuration.epoch, table),
            false => Vec::new(),
        };
        if !is_last && forced.is_empty() {
            info!(
                shard = self.args.shard,
                group, "the registers of an earlier membership are removed"
            );
            return self.persist(cx, ShardCommit::Wipe, Vec::new(), None, Vec::new());
        }
        let (store, shard) = (Arc::clone(&self.args.store), self.args.shard);
        let (from, trace) = (Arc::clone(cx.me.name()), cx.request.trace);
        let (outbox, guard) = (Arc::clone(&self.args.outbox), self.completion_guard(cx, "Carried"));
        let group = group.clone();
        cx.tasks.spawn_to_completion(async move {
            let result = match outbox.get() {
                Some(outbox) => {
                    let should_salvage =
                        |id: &ObjectId| is_last || forced.iter().any(|by| is_forced(id, by));
                    salvage(store, (shard, &group, !is_last), outbox, &from, trace, should_salvage)
                        .await
                }
                None => Err(StoreError::Closed),
            };
            guard.complete(WriterCompletion::from_result(
                "Carried",
                result,
                WriterCompletion::Salvaged,
            ));
        });
    }

    pub(super) fn on_salvaged(&mut self, cx: &WriterCx<'_>, count: usize) {
        info!(
            shard = self.args.shard,
            count, "objects of an earlier membership wait to be merged into the group"
        );
        self.persist(cx, ShardCommit::Wipe, Vec::new(), None, Vec::new());
    }

    fn retry_later(&mut self, cx: &WriterCx<'_>) {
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
        let last_version_time = self.args.last_version_time.load(Relaxed);
        if let Some(state) = state.as_mut().filter(|_| last_version_time > 0) {
            // What was reserved beyond it was not given.
            state.version_limit = state.version_limit.min(last_version_time);
        }
        self.args.former_groups.mark_member(&membership.group);
        let owner = ShardOwner {
            node: this,
            group: membership.group.clone(),
            incarnation: membership.incarnation,
        };
        let installed_epoch = state.as_ref().map(|state| state.configuration.epoch);
        let latest = Some(self.args.store.latest_version());
        let machine = Registers::new(owner, state, latest, RegisterOptions::default());
        self.state = WriterState::Active(membership);
        self.driver.reset(cx, Some(machine));
        self.args.stats.start_generation(self.args.shard);
        self.sync_boot_acks(cx);
        self.sync_lease(cx, &self.args.view.load_full());
        let chain = installed_epoch.map_or_else(
            || latest_configuration(table),
            |installed_epoch| configurations_after(table, installed_epoch),
        );
        self.step(cx, RegisterEvent::Configured { chain });
        self.begin_deferred(cx);
    }

    /// Lists what a configuration means for the registers, once all that was kept before is on disk.
    pub(super) fn plan_when_idle(&mut self, cx: &WriterCx<'_>) {
        if self.writes_in_flight > 0 {
            return;
        }
        let Some(state) = self.pending_configuration.take() else { return };
        let this = self.args.view.load().this.node;
        let (store, shard) = (Arc::clone(&self.args.store), self.args.shard);
        let guard = self.completion_guard(cx, "Listed");
        // May read a hundred thousand records: not in a handler.
        cx.tasks.spawn_blocking(move || {
            let planned = plan_reconfiguration(&*store, shard, this, state);
            guard.complete(WriterCompletion::from_result("Listed", planned, |plan| {
                WriterCompletion::Planned(Box::new(plan))
            }));
        });
    }

    pub(super) fn on_planned(&mut self, cx: &WriterCx<'_>, planned: Box<ReconfigurationPlan>) {
        let ReconfigurationPlan { state, purge, rescan, forced: (forced, first) } = *planned;
        if forced > 0 {
            let objects = first.iter().map(ObjectId::as_str).collect::<Vec<_>>().join(" ");
            warn!(
                shard = self.args.shard,
                epoch = state.configuration.epoch,
                count = forced,
                objects,
                "objects have lost the majority of their replicas: the newest copy that is left counts"
            );
            self.args.stats.add_forced(self.args.shard, forced);
        }
        let writes = purge.into_iter().map(|id| (id, None)).collect();
        let commit = ShardCommit::Reconfiguration(state.configuration.epoch, rescan);
        self.persist(cx, commit, Vec::new(), Some(state), writes);
    }

    pub(super) fn on_configuration_installed(
        &mut self,
        cx: &WriterCx<'_>,
        epoch: u64,
        rescan: Vec<ObjectId>,
    ) {
        self.step(cx, RegisterEvent::ConfigurationInstalled { epoch, rescan });
        // More may have been decided meanwhile.
        self.on_view_changed(cx);
    }

    pub(super) fn on_wiped(&mut self, cx: &WriterCx<'_>) {
        self.state = WriterState::Idle;
        self.on_view_changed(cx);
    }
}

/// Returns the configurations that follow an epoch.
fn configurations_after(table: &GroupTable, epoch: u64) -> Vec<Configuration> {
    table.chain.iter().filter(|next| next.epoch > epoch).cloned().collect()
}

/// Returns the configuration that a new member starts with.
fn latest_configuration(table: &GroupTable) -> Vec<Configuration> {
    vec![table.configuration().clone()]
}

fn plan_reconfiguration(
    store: &dyn ObjectStore,
    shard: u8,
    this: NodeId,
    state: ShardState,
) -> Result<ReconfigurationPlan, StoreError> {
    let configuration = state.configuration.clone();
    let (mut purge, mut rescan) = (Vec::new(), Vec::new());
    let mut forced = (0, Vec::new());
    let mut after = None;
    loop {
        let page = store.registers(shard, after.as_ref(), PAGE_SIZE)?;
        let is_last = page.len() < PAGE_SIZE;
        after = page.last().map(|head| head.id.clone());
        for head in page {
            // What does not read back may have been accepted.
            let is_accepted = head.accepted != Ballot::NONE || head.is_damaged;
            match fate(&head.id, is_accepted, &configuration, this) {
                RegisterFate::Gone => purge.push(head.id),
                RegisterFate::Rescanned => {
                    if is_forced(&head.id, &configuration) {
                        forced.0 += 1;
                        if forced.1.len() < LOGGED_IDS_MAX {
                            forced.1.push(head.id.clone());
                        }
                    }
                    rescan.push(head.id);
                }
                RegisterFate::Stays => {}
            }
        }
        if is_last {
            let rescan = rescan_order(this, rescan, &configuration);
            return Ok(ReconfigurationPlan { state, purge, rescan, forced });
        }
    }
}
