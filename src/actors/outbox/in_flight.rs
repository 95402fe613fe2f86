//! Merges under way: at most one of each object, whichever life of the outbox has begun it. The end of each comes once.

use std::{collections::HashSet, sync::Arc};

use parking_lot::Mutex;

use super::{OutboxCompletion, OutboxMsg};
use nomad_core::{
    model::object::ObjectId,
    outbox::{MergeOutcome, OutboxEvent},
    register::Value,
};
use nomad_runtime::{RequestContext, TaskScope, driver::CompletionGuard};

/// The way to the registers.
pub trait MergeSink: Send + Sync + 'static {
    /// Lets the register of an object keep the newer of what it holds and `value`, until the deadline of `cx`, and says how
    /// that ended. Once that is said, nothing of it may begin any more: a round that is still under way then must not outlive
    /// the next one for the same object.
    fn merge(
        &self,
        tasks: &TaskScope,
        cx: RequestContext,
        id: ObjectId,
        value: Value,
        pending_merge: PendingMerge,
    );
}

/// The objects that are being merged, whichever life of the outbox has begun it.
#[derive(Debug, Clone, Default)]
pub struct ActiveMerges(Arc<Mutex<HashSet<ObjectId>>>);

impl ActiveMerges {
    fn with<T>(&self, change: impl FnOnce(&mut HashSet<ObjectId>) -> T) -> T {
        change(&mut self.0.lock())
    }
}

/// A merge under way. Dropped without a word it has failed, as when the worker that had it was killed.
pub struct PendingMerge {
    // In this order: whoever learns of the end may begin the next one at once.
    slot: MergeSlot,
    guard: CompletionGuard<OutboxMsg>,
}

/// The only merge of an object.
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
    /// Begins one, unless an earlier life has begun one of the same object: then it is to be tried again.
    pub(super) fn begin(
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

    /// Says how it ended.
    pub fn end(self, end: MergeOutcome) {
        let completion = merge_completion(&self.slot.id, end);
        drop(self.slot);
        self.guard.complete(completion);
    }
}

/// The news of the end of a merge.
pub(super) fn merge_completion(id: &ObjectId, end: MergeOutcome) -> OutboxCompletion {
    OutboxCompletion {
        object_id: Some(id.clone()),
        event: OutboxEvent::Merged { id: id.clone(), end },
    }
}
