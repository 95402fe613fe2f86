//! The way to the workers: every object has one, by its shard.

use std::{sync::Arc, time::Duration};

use super::ReplicaWriterMsg;
use crate::publisher::PublisherHandle;
use nomad_core::{
    model::object::ObjectId,
    register::{RegisterOp, RegisterOutcome, shard_of},
};
use nomad_ports::Clock;
use nomad_runtime::{Address, AskError, RequestContext};

/// How long a request waits for other members before it is told that too few answer. Two seconds are promised; the rest is for
/// the answer's own way.
pub const QUORUM_TIMEOUT: Duration = Duration::from_millis(1_900);

/// The workers of all shards. Cheap to clone.
#[derive(Clone)]
pub struct ShardRouter {
    workers: Arc<[Address<ReplicaWriterMsg>]>,
    clock: Arc<dyn Clock>,
    publisher: PublisherHandle,
}

/// Says, once it is dropped, that an object may have changed: also when whoever has asked for it does not wait any more.
struct ChangeGuard<'a> {
    publisher: &'a PublisherHandle,
    from: &'a Arc<str>,
    id: &'a ObjectId,
    may_have_changed: bool,
}

impl Drop for ChangeGuard<'_> {
    fn drop(&mut self) {
        if self.may_have_changed {
            self.publisher.changed(self.from, self.id);
        }
    }
}

impl ShardRouter {
    /// Takes the workers in the order of their shards.
    pub fn new(workers: Vec<Address<ReplicaWriterMsg>>, clock: Arc<dyn Clock>) -> Self {
        Self { workers: workers.into(), clock, publisher: PublisherHandle::default() }
    }

    /// Returns the clock that the deadlines of requests are counted on.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Returns the way to whoever is told of changes.
    pub fn publisher(&self) -> &PublisherHandle {
        &self.publisher
    }

    /// Returns the worker of an object.
    pub fn worker(&self, id: &ObjectId) -> &Address<ReplicaWriterMsg> {
        let shard = usize::from(shard_of(id));
        self.workers.get(shard).unwrap_or_else(|| unreachable!("there is a worker for each shard"))
    }

    /// Has the object's worker carry an order out, and waits for its end.
    ///
    /// # Errors
    /// When the worker is down, or the request's own deadline passes first.
    pub async fn run(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: RegisterOp,
    ) -> Result<RegisterOutcome, AskError> {
        let latest = self.clock.monotonic().plus_us(QUORUM_TIMEOUT.as_micros() as u64);
        let round_deadline = cx.deadline.map_or(latest, |deadline| deadline.min(latest));
        let may_have_changed = operation.may_change();
        let mut change = ChangeGuard { publisher: &self.publisher, from, id, may_have_changed };
        let make =
            |reply| ReplicaWriterMsg::Begin { id: id.clone(), operation, round_deadline, reply };
        let ended = self.worker(id).ask(from, cx, make).await;
        change.may_have_changed &= ended.as_ref().map_or(true, RegisterOutcome::may_have_changed);
        ended
    }

    /// The same for whoever has nobody to tell of an actor.
    pub async fn run_to_outcome(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: RegisterOp,
    ) -> RegisterOutcome {
        match self.run(from, cx, id, operation).await {
            Ok(ended) => ended,
            // The worker is being started again: nothing was done.
            Err(AskError::Gone { .. }) => RegisterOutcome::Busy,
            Err(AskError::DeadlinePassed { .. }) => RegisterOutcome::Unknown,
        }
    }
}
