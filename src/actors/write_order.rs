//! Executes what [`WriteOrder`] puts before a round: the replication of this node's earlier writes of the
//! object (trigger rule 4).

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use parking_lot::{Mutex, MutexGuard};

use crate::{
    handles::catalog::SharedCatalog,
    home_path::{HomePath, remote_home},
    messages::outbox::OutboxMsg,
};
use nomad_core::{
    home::{GroupName, group_message::ObjectOp},
    live::PersistOutcome,
    model::{
        change::Change,
        moves::{Move, Moves},
        object::{ObjectId, Version},
        position::Spot,
    },
    order::{Dependency, OrderStep, WriteOrder, Writer},
    outbox::{MergeOutcome, OutboxRefusal},
};
use nomad_ports::{Clock, ObjectStore};
use nomad_runtime::{Address, RequestContext};

/// How long a round waits for the outbox: on a subject, and on another object. It takes at most three quarters
/// of its remaining time.
const SUBJECT_WAIT_US: u64 = 3_000_000;
const OBJECT_WAIT_US: u64 = 500_000;

/// The node's [`WriteOrder`]. Cheap to clone. A thread that also reads the catalog takes that first.
#[derive(Clone, Default)]
pub struct SharedOrder(Arc<Shared>);

#[derive(Default)]
struct Shared {
    order: Mutex<WriteOrder>,
    /// The time of the highest version that the node has acknowledged.
    latest_time: AtomicU64,
}

impl SharedOrder {
    pub fn lock(&self) -> MutexGuard<'_, WriteOrder> {
        self.0.order.lock()
    }

    /// Records the version of a write, so that the node's later fast writes have higher ones.
    pub fn observe(&self, version: Version) {
        self.0.latest_time.fetch_max(version.time, SeqCst);
    }

    pub(crate) fn latest_write(&self) -> Version {
        Version { time: self.0.latest_time.load(SeqCst), node: 0 }
    }
}

/// This node's writes that are acknowledged and not replicated. Cheap to clone.
#[derive(Clone)]
pub struct EarlierWrites {
    pub store: Arc<dyn ObjectStore>,
    pub clock: Arc<dyn Clock>,
    pub outbox: Address<OutboxMsg>,
    pub homes: HomePath,
    pub catalog: SharedCatalog,
    pub order: SharedOrder,
}

impl EarlierWrites {
    /// Begins a write. Returns the steps that precede it; `None` unless the object is a subject.
    fn begin(&self, id: &ObjectId, writer: Writer) -> Option<Vec<OrderStep>> {
        let catalog = self.catalog.read().filter(|catalog| catalog.is_subject(id))?;
        Some(self.order.lock().begin(id, writer, &catalog))
    }

    /// Replicates what a safe write or a transaction must not overtake. If the object is no subject, the
    /// write waits only briefly for its `dependency`: without a quorum, its round fails anyway.
    ///
    /// # Errors
    /// A subject's earlier writes, or required ones, cannot be replicated now, so the write must not run.
    pub async fn replicate(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        dependency: Dependency,
    ) -> Result<(), OutboxRefusal> {
        let Some(steps) = self.begin(id, Writer::Safe) else {
            let is_flushed =
                dependency == Dependency::None || self.flush(from, cx, id, OBJECT_WAIT_US).await;
            let may_run = is_flushed || dependency != Dependency::Required;
            return may_run.then_some(()).ok_or(OutboxRefusal::Unordered);
        };
        for step in steps {
            let is_done = match step {
                OrderStep::Flush => self.flush_subject(from, cx, id).await,
                OrderStep::Send(moves) => {
                    let outcome = Box::pin(self.send(from, cx, id, moves.clone())).await;
                    // The moves of an absent object end with the write that follows them.
                    if outcome == PersistOutcome::Missing {
                        self.order.lock().on_stored(id, &moves);
                    }
                    outcome != PersistOutcome::Failed
                }
            };
            is_done.then_some(()).ok_or(OutboxRefusal::Unordered)?;
        }
        Ok(())
    }

    /// Stores a live move at its home, after the subject's earlier writes.
    pub(crate) async fn persist_live(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        spot: Spot,
        version: Version,
    ) -> PersistOutcome {
        let Some(steps) = self.begin(id, Writer::Live(spot.clone(), version)) else {
            let moves = vec![Move::accepted(Some(spot), version)].into();
            return self.run_moves(from, cx, id, moves).await;
        };
        let mut home: Option<GroupName> = None;
        for step in steps {
            match step {
                OrderStep::Flush if self.flush_subject(from, cx, id).await => {}
                OrderStep::Flush => return PersistOutcome::Failed,
                OrderStep::Send(moves) => match Box::pin(self.send(from, cx, id, moves)).await {
                    PersistOutcome::Done(found) => home = found,
                    failed => return failed,
                },
            }
        }
        PersistOutcome::Done(home)
    }

    /// Stores a subject's live moves, and releases them.
    async fn send(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        moves: Moves,
    ) -> PersistOutcome {
        let outcome = self.run_moves(from, cx, id, moves.clone()).await;
        if matches!(outcome, PersistOutcome::Done(_)) {
            self.order.lock().on_stored(id, &moves);
            moves.list.last().and_then(|last| last.accepted).inspect(|it| self.order.observe(*it));
        }
        outcome
    }

    async fn run_moves(
        &self,
        from: &Arc<str>,
        mut cx: RequestContext,
        id: &ObjectId,
        moves: Moves,
    ) -> PersistOutcome {
        // The key is that of the write which follows.
        cx.trace.idempotency_key = None;
        let operation = ObjectOp::Change(Change::Moves(moves));
        let Ok((ended, provenance)) = self.homes.run(from, cx, id, operation).await else {
            return PersistOutcome::Failed;
        };
        match MergeOutcome::from(ended) {
            MergeOutcome::Done => PersistOutcome::Done(remote_home(provenance)),
            // No quorum will take a version from a wrong clock.
            MergeOutcome::Missing | MergeOutcome::FutureVersion(_) => PersistOutcome::Missing,
            _ => PersistOutcome::Failed,
        }
    }

    async fn flush_subject(&self, from: &Arc<str>, cx: RequestContext, id: &ObjectId) -> bool {
        self.flush(from, cx, id, SUBJECT_WAIT_US).await
    }

    /// Returns whether the object's entries in the outbox have been replicated in time.
    async fn flush(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        wait_us: u64,
    ) -> bool {
        let lacks = |key: &ObjectId| matches!(self.store.outbox_entry(key), Ok(None));
        if lacks(id) && lacks(&id.of_move()) {
            return true;
        }
        let now = self.clock.monotonic();
        let left_us = cx.deadline.map_or(u64::MAX, |deadline| deadline.since(now));
        let until = now.plus_us(wait_us.min(left_us / 4 * 3));
        let make = |reply| OutboxMsg::Flush { id: id.clone(), until, reply };
        Box::pin(self.outbox.ask(from, cx, make)).await == Ok(true)
    }
}
