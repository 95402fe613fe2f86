//! The node's registry of boots, which the `starts` actor shares with the links and the store (rules 16 to 20).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Weak},
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};
use tracing::{error, warn};

use crate::{
    group_view::GroupView,
    messages::starts::{BootAcks, BootEvent},
};
use nomad_core::{
    boot::{
        BootChanges, BootHistory, BootIntroduction, BootRecord, BootRegistry, BootRejection,
        BootVerdict, ChangeFilter, DurableSeq, acks_needed,
    },
    model::node_id::NodeId,
};
use nomad_ports::{
    BootVerifier, ObjectStore,
    boot_registry::BootUpdate,
    object_store::{BootChangeSource, StoreJob},
};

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
    pub(crate) registry: Mutex<BootRegistry>,
    /// Locked before `registry`, for the duration of a write.
    record: Mutex<PersistedHistory>,
    durable_seq: Box<dyn Fn() -> DurableSeq + Send + Sync>,
    store: Weak<dyn ObjectStore>,
    pub(crate) view: GroupView,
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

    pub(crate) fn registry(&self) -> MutexGuard<'_, BootRegistry> {
        self.registry.lock()
    }

    pub(crate) fn emit(&self, event: &BootEvent) {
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
    pub(crate) fn has_unwritten_history(&self) -> bool {
        self.record.try_lock().is_some_and(|record| *self.registry().own() != record.written)
    }

    /// Persists the boot history if it has changed. Blocks.
    pub(crate) fn persist_history(&self) {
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
    pub(crate) fn members(&self) -> BTreeMap<NodeId, u64> {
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
