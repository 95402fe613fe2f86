//! The `starts` actor: rollback and clone detection (rules 16 to 20).
//!
//! [`SharedBootRegistry`] holds the boots of this node and its peers for the links, the store, the
//! registers and the Raft log. It is not an actor, because every batch of frames and every store
//! batch consults it and must not wait. The actor does its periodic work: it times out absent
//! members and persists the boot history.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::{Mutex, MutexGuard};
use strum::IntoStaticStr;
use tokio::sync::{oneshot, watch};
use tracing::{error, warn};

use super::shared::group_view::GroupView;
use nomad_core::{
    boot::{
        BootChanges, BootHistory, BootIntroduction, BootRecord, BootRegistry, BootRejection,
        BootVerdict, ChangeFilter, DurableSeq, acks_needed,
    },
    model::{node_id::NodeId, time::MonotonicUs},
};
use nomad_ports::{
    BootVerifier, ObjectStore, PeerTransport,
    boot_registry::BootUpdate,
    object_store::{BootChangeSource, StoreJob},
};
use nomad_runtime::{ActorContext, HandlerResult, Outcome, Worker, actor_message};

/// Interval of the member check and of persisting the boot history.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A change in the boot registry that affects the registers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootEvent {
    /// Responses from this node that were already counted are now invalid (rule 19).
    Overtaken(NodeId),
    /// The new set of members that have acknowledged this node's boot.
    AcksChanged(BootAcks),
}

/// The members that count as having acknowledged this node's boot. `None` on the node's first boot,
/// which cannot have lost state and needs no acknowledgement.
pub type BootAcks = Option<Arc<BTreeSet<NodeId>>>;

/// Receives each event synchronously, in order.
pub type BootListener = Box<dyn Fn(&BootEvent) + Send + Sync>;

/// Durably writes this node's boot history.
pub type BootHistoryWriter = Box<dyn Fn(&BootHistory) -> io::Result<()> + Send + Sync>;

/// The boot history as last written to disk.
struct PersistedHistory {
    written: BootHistory,
    write: BootHistoryWriter,
}

/// The boot registry, shared with the parts of the node that consult it.
pub struct SharedBootRegistry {
    registry: Mutex<BootRegistry>,
    /// Locked before `registry`, for the duration of a write.
    record: Mutex<PersistedHistory>,
    durable_seq: Box<dyn Fn() -> DurableSeq + Send + Sync>,
    store: Weak<dyn ObjectStore>,
    view: GroupView,
    listener: std::sync::OnceLock<BootListener>,
    boot_acks: watch::Sender<BootAcks>,
    superseded: watch::Sender<Option<Arc<str>>>,
}

impl std::fmt::Debug for SharedBootRegistry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SharedBootRegistry({:?})", (self.durable_seq)())
    }
}

impl SharedBootRegistry {
    /// Wraps the registry loaded from disk. `durable_seq` returns the node's durable sequence
    /// numbers. `write` may block.
    pub fn new(
        registry: BootRegistry,
        write: BootHistoryWriter,
        durable_seq: impl Fn() -> DurableSeq + Send + Sync + 'static,
        store: Weak<dyn ObjectStore>,
        view: GroupView,
    ) -> Arc<Self> {
        let boot_acks = watch::Sender::new(current_acks(&registry));
        Arc::new(Self {
            record: Mutex::new(PersistedHistory { written: registry.own().clone(), write }),
            registry: Mutex::new(registry),
            durable_seq: Box::new(durable_seq),
            store,
            view,
            listener: std::sync::OnceLock::new(),
            boot_acks,
            superseded: watch::Sender::new(None),
        })
    }

    /// Sets the only listener, and sends it the current acknowledgements.
    pub fn set_listener(&self, listener: BootListener) {
        let _ = self.listener.set(listener);
        self.emit(&BootEvent::AcksChanged(self.boot_acks.borrow().clone()));
    }

    /// Subscribes to the acknowledgements of this node's boot.
    pub fn boot_acks(&self) -> watch::Receiver<BootAcks> {
        self.boot_acks.subscribe()
    }

    /// Subscribes to the reason for fencing. It is set once other members have moved on from this
    /// node's state.
    pub fn superseded(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.superseded.subscribe()
    }

    /// Marks this node as superseded, which fences it. The first reason is retained.
    pub fn supersede(&self, reason: &str) {
        self.superseded.send_if_modified(|old| {
            let is_first = old.is_none();
            old.get_or_insert_with(|| reason.into());
            is_first
        });
    }

    /// Returns the reason, if any, why this node's boot prevents it from taking part.
    pub fn ineligibility_reason(&self) -> Option<String> {
        if let Some(reason) = &*self.superseded.borrow() {
            return Some(reason.to_string());
        }
        let view = self.view.load();
        let table = view.group()?;
        let boot_acks = self.boot_acks.borrow().clone()?;
        let replicas = (table.configuration().replication_factor as usize).min(table.entries.len());
        let missing: Vec<_> = table
            .entries
            .keys()
            .filter(|node| **node != view.this.node && !boot_acks.contains(node))
            .map(NodeId::to_string)
            .collect();
        // Worst case: an object's replica set includes as many missing members as possible.
        let others = replicas.saturating_sub(1);
        let is_missing = |node: &NodeId| *node != view.this.node && !boot_acks.contains(node);
        let worst =
            table.configuration().layouts().map(|it| it.most_replicas_among(is_missing)).max();
        let acked = others.saturating_sub(worst.unwrap_or(0));
        (acked < acks_needed(replicas, others)).then(|| {
            format!(
                "its state may be stale, so it waits for other members to acknowledge its restart: {}; \
                 if they stay down and this data directory is no old copy, run `nomad confirm-restart`",
                missing.join(", ")
            )
        })
    }

    /// Counts members as having acknowledged this node's boot.
    pub fn waive_acks(&self, members: &BTreeSet<NodeId>) {
        let mut registry = self.registry();
        let own = registry.own().clone();
        for node in members {
            if registry.acknowledged_by(*node, own.incarnation, own.boot) && own.count > 0 {
                error!(member = %node, "an unreachable member has not acknowledged this node's restart; continuing without it");
            }
        }
        let boot_acks = current_acks(&registry);
        drop(registry);
        self.publish(boot_acks);
    }

    fn registry(&self) -> MutexGuard<'_, BootRegistry> {
        self.registry.lock()
    }

    fn emit(&self, event: &BootEvent) {
        if let Some(listener) = self.listener.get() {
            listener(event);
        }
    }

    /// Publishes the acknowledgements if they have changed.
    fn publish(&self, boot_acks: BootAcks) {
        let is_new = self.boot_acks.send_if_modified(|old| {
            let is_new = *old != boot_acks;
            *old = boot_acks;
            is_new
        });
        if is_new {
            self.emit(&BootEvent::AcksChanged(self.boot_acks.borrow().clone()));
        }
    }

    /// Switches to another incarnation, persisting its history first. Blocks. Returns `false` if
    /// the incarnation is unchanged.
    ///
    /// # Errors
    /// If the write fails. Nothing changes then.
    pub fn switch_incarnation(&self, incarnation: u64) -> io::Result<bool> {
        let mut record = self.record.lock();
        let own = self.registry().own().clone();
        if own.incarnation == incarnation {
            return Ok(false);
        }
        let own = own.with_incarnation(incarnation);
        (record.write)(&own)?;
        record.written = own;
        let boot_acks = {
            let mut registry = self.registry();
            registry.set_incarnation(incarnation);
            current_acks(&registry)
        };
        self.publish(boot_acks);
        Ok(true)
    }

    /// Returns `false` during a write too; the next tick asks again.
    fn has_unwritten_history(&self) -> bool {
        self.record.try_lock().is_some_and(|record| *self.registry().own() != record.written)
    }

    /// Persists the boot history if it has changed. Blocks.
    fn persist_history(&self) {
        let mut record = self.record.lock();
        let own = self.registry().own().clone();
        if own == record.written {
            return;
        }
        match (record.write)(&own) {
            Ok(()) => record.written = own,
            // The next tick retries. A restart before then waits for the other members and loses
            // nothing.
            Err(error) => warn!(%error, "cannot persist the node's boot history"),
        }
    }

    /// Returns the members with their incarnations.
    fn members(&self) -> BTreeMap<NodeId, u64> {
        let view = self.view.load();
        let members = view.group().map(|table| table.entries.iter());
        members.into_iter().flatten().map(|(node, entry)| (*node, entry.incarnation)).collect()
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.view.load().group().is_some_and(|table| table.entries.contains_key(&node))
    }
}

fn current_acks(registry: &BootRegistry) -> BootAcks {
    registry.acknowledgers().cloned().map(Arc::new)
}

impl BootVerifier for SharedBootRegistry {
    fn introduce(&self) -> BootIntroduction {
        let durable_seq = (self.durable_seq)();
        self.registry().introduce(durable_seq)
    }

    fn record(&self, node: NodeId) -> Option<BootRecord> {
        self.registry().record(node)
    }

    fn verify(
        &self,
        node: NodeId,
        introduction: &BootIntroduction,
        then: Option<BootRecord>,
    ) -> BootVerdict {
        self.registry().verify(node, introduction, then)
    }

    fn acknowledge(
        &self,
        node: NodeId,
        introduction: BootIntroduction,
    ) -> BoxFuture<'static, Result<(), String>> {
        let (is_written, replaces) = {
            let mut registry = self.registry();
            match registry.verify(node, &introduction, None) {
                BootVerdict::Same => (registry.is_persisted(node), false),
                BootVerdict::Later(_) => (false, registry.acknowledge(node, &introduction)),
                _ => {
                    return async { Err("another boot was acknowledged in the meantime".into()) }
                        .boxed();
                }
            }
        };
        if replaces {
            self.emit(&BootEvent::Overtaken(node));
        }
        let Some(store) = self.store.upgrade().filter(|_| !is_written) else {
            return async { Ok(()) }.boxed();
        };
        let (done, written) = oneshot::channel();
        store.submit(StoreJob::Flush(Box::new(move |result| drop(done.send(result)))));
        let written = async move {
            match written.await {
                Ok(result) => result.map_err(|error| error.to_string()),
                Err(_) => Err("the store is closed".into()),
            }
        };
        written.boxed()
    }

    fn acknowledged_by(&self, node: NodeId, incarnation: u64, boot: u64) {
        let boot_acks = {
            let mut registry = self.registry();
            registry.acknowledged_by(node, incarnation, boot);
            current_acks(&registry)
        };
        self.publish(boot_acks);
    }

    fn refused_by(&self, by: NodeId, known: BootRecord, why: BootRejection) -> bool {
        // Ignore non-members, unless this node's table lists no others: a clone's table may predate
        // them.
        if !self.is_member(by) && self.members().len() > 1 {
            return false;
        }
        let durable_seq = (self.durable_seq)();
        if self.registry().refused_by(by, known, why, durable_seq) {
            let DurableSeq { store: store_seq, log: log_seq } = known.durable_seq;
            // A refusal under this node's own id comes from its clone or its original.
            let by = match by == known.node {
                true => "the other node with its key".to_owned(),
                false => by.to_string(),
            };
            self.supersede(&format!(
                "superseded: {by} refuses this node, because {why}. There, its state had reached \
                 {store_seq}/{log_seq}; here it is at {}/{}. Start it with --rejoin-as-new to set \
                 its data directory aside and rejoin as a new node",
                durable_seq.store, durable_seq.log
            ));
        }
        true
    }

    fn update_since(&self, since: u64, is_heartbeat: bool) -> BootUpdate {
        // Read before the boots: nothing that is being sent depends on later state.
        let durable_seq = (self.durable_seq)();
        let filter = if is_heartbeat { ChangeFilter::All } else { ChangeFilter::Boots };
        let registry = self.registry();
        if registry.revision(filter) <= since {
            return BootUpdate { durable_seq, known: Vec::new(), revision: since };
        }
        let BootChanges { known, revision, .. } = registry.changes(since, filter);
        BootUpdate { durable_seq, known, revision }
    }

    fn observe(
        &self,
        from: NodeId,
        (incarnation, boot): (u64, u64),
        durable_seq: DurableSeq,
        known: &[BootRecord],
    ) -> bool {
        let accepts_gossip = !known.is_empty() && self.is_member(from);
        let (counts, overtaken) = {
            let mut registry = self.registry();
            let counts = registry.observe(from, incarnation, boot, durable_seq);
            let reports = if counts && accepts_gossip { known } else { &[] };
            (counts, registry.observe_reports(from, reports))
        };
        for node in overtaken {
            self.emit(&BootEvent::Overtaken(node));
        }
        counts
    }
}

impl BootChangeSource for SharedBootRegistry {
    fn changes(&self) -> BootChanges {
        let registry = self.registry();
        registry.changes(registry.written(), ChangeFilter::All)
    }

    fn on_written(&self, revision: u64) {
        self.registry().on_written(revision);
    }
}

#[derive(Debug, IntoStaticStr)]
pub enum BootsMsg {
    /// Timer of the given generation: runs the periodic check.
    Tick(u64),
}

actor_message!(BootsMsg, kind: Into::into);

#[derive(Clone)]
pub struct BootsArgs {
    pub boots: Arc<SharedBootRegistry>,
    pub transport: Arc<dyn PeerTransport>,
    /// `group.quorumLossGrace`: time without a link after which a member counts as having
    /// acknowledged the boot, unless a split is forbidden.
    pub grace: Duration,
}

pub struct BootsActor {
    args: BootsArgs,
    /// Distinguishes this generation's timers from those of a failed one.
    generation: u64,
    /// For each member that has not acknowledged the boot, the time since which it is unreachable.
    missing: BTreeMap<NodeId, MonotonicUs>,
}

impl BootsActor {
    /// Updates the registry's members, and waives the acknowledgement of those unreachable for
    /// longer than the grace period.
    fn check_members(&mut self, now: MonotonicUs) {
        let BootsArgs { boots, transport, grace } = &self.args;
        let (view, members) = (boots.view.load(), boots.members());
        let this = view.this.node;
        if members.is_empty() {
            return;
        }
        let mut registry = boots.registry();
        registry.set_members(&members);
        let silent = registry.expire_reports(&view.voters, |node| transport.is_connected(node));
        let own = registry.own().clone();
        let waits_for = |node: &NodeId| {
            *node != this && !own.acknowledgers.contains(node) && !transport.is_connected(*node)
        };
        self.missing.retain(|node, _| members.contains_key(node) && waits_for(node));
        let mut late = BTreeSet::new();
        for node in members.into_keys().filter(waits_for) {
            let since = *self.missing.entry(node).or_insert(now);
            if !view.forbids_split && u128::from(now.since(since)) >= grace.as_micros() {
                late.insert(node);
            }
        }
        drop(registry);
        for node in silent {
            boots.emit(&BootEvent::Overtaken(node));
        }
        boots.waive_acks(&late);
    }
}

impl Worker for BootsActor {
    type Msg = BootsMsg;
    type Args = BootsArgs;

    fn start(args: &BootsArgs, cx: &ActorContext<'_, BootsMsg>) -> Result<Self, String> {
        let generation = cx.system.entropy.next_u64();
        cx.tick_after(CHECK_INTERVAL, BootsMsg::Tick(generation));
        Ok(Self { args: args.clone(), generation, missing: BTreeMap::new() })
    }

    fn handle(&mut self, cx: &ActorContext<'_, BootsMsg>, message: BootsMsg) -> HandlerResult {
        let BootsMsg::Tick(tick_generation) = message;
        if tick_generation != self.generation {
            return Ok(Outcome::Dropped("timer of an earlier generation"));
        }
        cx.tick_after(CHECK_INTERVAL, BootsMsg::Tick(self.generation));
        self.check_members(cx.system.clock.monotonic());
        let boots = Arc::clone(&self.args.boots);
        if boots.has_unwritten_history() {
            // Nothing waits for this write.
            cx.tasks.spawn_blocking(move || boots.persist_history());
        }
        Ok(Outcome::Done("checked"))
    }
}
