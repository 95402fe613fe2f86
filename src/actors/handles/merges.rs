//! Merges in flight: at most one per object across all generations of the outbox. Each completes
//! exactly once.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustc_hash::FxHashSet;

use crate::messages::outbox::{OutboxCompletion, OutboxMsg};
use nomad_core::{
    model::object::ObjectId,
    outbox::{MergeOutcome, OutboxEvent},
    register::{ReplacedWrites, Value},
};
use nomad_runtime::{RequestContext, driver::CompletionGuard};

/// Merges outbox entries into their registers.
pub trait MergeSink: Send + Sync + 'static {
    /// Merges `value` into the object's register, last writer wins, within the deadline of `cx`,
    /// and reports the outcome through `pending_merge`. No round may start for it after that, and a
    /// round still in flight must not outlive the next merge of the same object.
    fn merge(
        &self,
        cx: RequestContext,
        id: ObjectId,
        value: Value,
        replaced: ReplacedWrites,
        pending_merge: PendingMerge,
    ) -> BoxFuture<'static, ()>;
}

/// The objects with a merge in flight, shared by all generations of the outbox.
#[derive(Debug, Clone, Default)]
pub struct ActiveMerges(Arc<Mutex<FxHashSet<ObjectId>>>);

impl ActiveMerges {
    fn with<T>(&self, change: impl FnOnce(&mut FxHashSet<ObjectId>) -> T) -> T {
        change(&mut self.0.lock())
    }
}

/// A merge in flight. Dropping it reports a failure, for example when the worker that held it is
/// killed.
pub struct PendingMerge {
    // Drop order matters: the recipient of the completion may start the next merge immediately.
    slot: MergeSlot,
    guard: CompletionGuard<OutboxMsg>,
}

/// The exclusive right to merge one object.
struct MergeSlot {
    active_merges: ActiveMerges,
    id: ObjectId,
}

impl Drop for MergeSlot {
    fn drop(&mut self) {
        self.active_merges.with(|active_merges| active_merges.remove(&self.id));
    }
}

impl PendingMerge {
    /// Begins a merge. If an earlier generation still has one in flight for the object, reports a
    /// failure instead, so that it is retried.
    pub(crate) fn begin(
        active_merges: &ActiveMerges,
        guard: CompletionGuard<OutboxMsg>,
        id: ObjectId,
    ) -> Option<Self> {
        if !active_merges.with(|active_merges| active_merges.insert(id.clone())) {
            guard.complete(merge_completion(&id, MergeOutcome::NoQuorum));
            return None;
        }
        Some(Self { slot: MergeSlot { active_merges: active_merges.clone(), id }, guard })
    }

    /// Releases the slot, then reports the outcome.
    pub fn end(self, end: MergeOutcome) {
        let completion = merge_completion(&self.slot.id, end);
        drop(self.slot);
        self.guard.complete(completion);
    }
}

pub(crate) fn merge_completion(id: &ObjectId, end: MergeOutcome) -> OutboxCompletion {
    OutboxCompletion {
        object_id: Some(id.clone()),
        events: [OutboxEvent::Merged { id: id.clone(), end }].into(),
    }
}
