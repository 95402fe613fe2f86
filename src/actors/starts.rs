//! The starts of this node and of the others (rules 16 to 20): what links, store, registers and log share, and the actor that
//! looks after it.
//!
//! [`SharedBootRegistry`] is no actor: each batch of frames and each batch of the store look into it, and must not wait.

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
    BootTracker, ObjectStore, PeerTransport,
    boot_registry::BootUpdate,
    object_store::{BootChangeSource, StoreJob},
};
use nomad_runtime::{ActorContext, ActorMessage, HandlerResult, Outcome, Traceable, Worker};

/// How often the actor looks who has to be given up, and whether there is something to write down.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What is told of the starts of members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootEvent {
    /// Answers of this node that were counted do not count any more (rule 19).
    Overtaken(NodeId),
    /// These count as having taken note of this node's start.
    AcksChanged(BootAcks),
}

/// Who counts as having taken note of this node's start; `None` = it is the node's first one, which has nothing that it could
/// have lost, and waits for nobody.
pub type BootAcks = Option<Arc<BTreeSet<NodeId>>>;

/// Takes each fact at once, in its order.
pub type BootListener = Box<dyn Fn(&BootEvent) + Send + Sync>;

/// Writes a node's own record, durably.
pub type BootHistoryWriter = Box<dyn Fn(&BootHistory) -> io::Result<()> + Send + Sync>;

/// The node's own record on disk.
struct PersistedHistory {
    written: BootHistory,
    write: BootHistoryWriter,
}

/// What a node knows of starts, with what it is needed for.
pub struct SharedBootRegistry {
    registry: Mutex<BootRegistry>,
    /// Locked before `registry`, for as long as a write takes.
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
        write!(f, "StartBook({:?})", (self.durable_seq)())
    }
}

impl SharedBootRegistry {
    /// Opens it with what is on disk. `durable_seq` says how far the node's state has got. The record may block its caller.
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

    /// Says who is told what becomes of starts. There is one.
    pub fn set_listener(&self, listener: BootListener) {
        let _ = self.listener.set(listener);
        self.emit(&BootEvent::AcksChanged(self.boot_acks.borrow().clone()));
    }

    /// Who counts as having taken note of this node's start.
    pub fn boot_acks(&self) -> watch::Receiver<BootAcks> {
        self.boot_acks.subscribe()
    }

    /// Set, with the reason, once others have gone on from the state that this node has: it takes no part any more.
    pub fn superseded(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.superseded.subscribe()
    }

    /// Says that this node takes no part any more. The first reason stays.
    pub fn supersede(&self, reason: &str) {
        self.superseded.send_if_modified(|old| {
            let is_first = old.is_none();
            old.get_or_insert_with(|| reason.into());
            is_first
        });
    }

    /// Says why this node's state keeps it from taking part, if it does.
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
        // The worst that an object can have drawn.
        let others = replicas.saturating_sub(1);
        let acked = others.saturating_sub(missing.len());
        (acked < acks_needed(replicas, others)).then(|| {
            format!(
                "it was started on a state that may not be its newest, and waits until other members have taken note of that: {}",
                missing.join(", ")
            )
        })
    }

    fn registry(&self) -> MutexGuard<'_, BootRegistry> {
        self.registry.lock()
    }

    fn emit(&self, event: &BootEvent) {
        if let Some(listener) = self.listener.get() {
            listener(event);
        }
    }

    /// Publishes who counts, if that has changed.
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

    /// Goes on under another claim, whose record is written first. Blocks. Returns false if it is the claim of before.
    ///
    /// # Errors
    /// When it cannot be written. Then all is as before.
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

    /// Writes the node's own record if it has changed. Blocks.
    fn persist_history(&self) {
        let mut record = self.record.lock();
        let own = self.registry().own().clone();
        if own == record.written {
            return;
        }
        match (record.write)(&own) {
            Ok(()) => record.written = own,
            // It is tried again. A restart before that waits for the other members, and loses nothing.
            Err(error) => warn!(%error, "the node's own starts cannot be written down"),
        }
    }

    /// The members, each with its claim.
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

impl BootTracker for SharedBootRegistry {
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
                _ => return async { Err("another start was noted meanwhile".into()) }.boxed(),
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
                Err(_) => Err("the store has ended".into()),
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
        // Whoever is no member may say what it likes. But the table of a copy may be from before the others came.
        if !self.is_member(by) && self.members().len() > 1 {
            return false;
        }
        let durable_seq = (self.durable_seq)();
        if self.registry().refused_by(by, known, why, durable_seq) {
            let DurableSeq { store: store_seq, log: log_seq } = known.durable_seq;
            // Under its own name it is refused by the node that it is a copy of, or that is a copy of it.
            let by = match by == known.node {
                true => "the other node with its key".to_owned(),
                false => by.to_string(),
            };
            self.supersede(&format!(
                "superseded: {by} refuses this node, because {why}. There, its state had reached {store_seq}/{log_seq}; here it is at \
                 {}/{}. Start it with --rejoin-as-new to set its data directory aside and come back as a new node",
                durable_seq.store, durable_seq.log
            ));
        }
        true
    }

    fn update_since(&self, since: u64, is_heartbeat: bool) -> BootUpdate {
        // Before the starts: nothing that leaves depends on more.
        let durable_seq = (self.durable_seq)();
        let of = if is_heartbeat { ChangeFilter::All } else { ChangeFilter::Boots };
        let registry = self.registry();
        if registry.revision(of) <= since {
            return BootUpdate { durable_seq, known: Vec::new(), revision: since };
        }
        let BootChanges { known, revision, .. } = registry.changes(since, of);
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
            let of_others = if counts && accepts_gossip { known } else { &[] };
            (counts, registry.observe_reports(from, of_others))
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

// ---- messages ----

/// What the actor hears.
#[derive(Debug, IntoStaticStr)]
pub enum BootsMsg {
    /// Timer of the incarnation that has this number: look around.
    Tick(u64),
}

impl Traceable for BootsMsg {
    fn kind(&self) -> &'static str {
        self.into()
    }
}

impl ActorMessage for BootsMsg {}

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct BootsArgs {
    /// What it looks after.
    pub boots: Arc<SharedBootRegistry>,
    /// The way to the other members.
    pub transport: Arc<dyn PeerTransport>,
    /// `group.quorumLossGrace`: after how long without a link a member counts as having taken note; 0 = never.
    pub grace: Duration,
}

// ---- state ----

/// The actor.
pub struct BootsActor {
    args: BootsArgs,
    /// Tells the timers of this incarnation from those of one that failed.
    generation: u64,
    /// Since when members that have not taken note are out of reach.
    missing: BTreeMap<NodeId, MonotonicUs>,
}

impl BootsActor {
    /// Sees who has a seat, and who is away for so long that this node goes on without its note.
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
        for node in members.into_keys().filter(waits_for) {
            let since = *self.missing.entry(node).or_insert(now);
            let is_late = !grace.is_zero() && now.since(since) >= grace.as_micros() as u64;
            if is_late && registry.acknowledged_by(node, own.incarnation, own.boot) && own.count > 0
            {
                error!(member = %node, "a member is away and could not take note of this node's restart: the node goes on without that");
            }
        }
        let boot_acks = current_acks(&registry);
        drop(registry);
        for node in silent {
            boots.emit(&BootEvent::Overtaken(node));
        }
        boots.publish(boot_acks);
    }
}

// ---- handler ----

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
            return Ok(Outcome::Dropped("a timer of an earlier incarnation"));
        }
        cx.tick_after(CHECK_INTERVAL, BootsMsg::Tick(self.generation));
        self.check_members(cx.system.clock.monotonic());
        let boots = Arc::clone(&self.args.boots);
        // Nobody waits for it.
        cx.tasks.spawn_blocking(move || boots.persist_history());
        Ok(Outcome::Done("looked"))
    }
}
