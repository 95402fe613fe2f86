//! The way to the workers: every object has one, by its shard.

use std::{sync::Arc, time::Duration};

use super::ReplicaWriterMsg;
use crate::{
    publisher::Publications,
    shell::{Address, AskError, Context},
};
use nomad_core::{
    model::object::ObjectId,
    register::{RegisterOrder, RegisterOutcome, shard_of},
};
use nomad_ports::Clock;

/// How long a request waits for other members before it is told that too few answer. Two seconds are promised; the rest is for
/// the answer's own way.
pub const SHORTAGE_LIMIT: Duration = Duration::from_millis(1_900);

/// The workers of all shards. Cheap to clone.
#[derive(Clone)]
pub struct Writers {
    workers: Arc<[Address<ReplicaWriterMsg>]>,
    clock: Arc<dyn Clock>,
    publications: Publications,
}

/// Says, once it is dropped, that an object may have changed: also when whoever has asked for it does not wait any more.
struct ChangeNotice<'a> {
    publications: &'a Publications,
    from: &'a Arc<str>,
    id: &'a ObjectId,
    is_one: bool,
}

impl Drop for ChangeNotice<'_> {
    fn drop(&mut self) {
        if self.is_one {
            self.publications.changed(self.from, self.id);
        }
    }
}

impl Writers {
    /// Takes the workers in the order of their shards.
    pub fn new(workers: Vec<Address<ReplicaWriterMsg>>, clock: Arc<dyn Clock>) -> Self {
        Self { workers: workers.into(), clock, publications: Publications::default() }
    }

    /// Returns the clock that the deadlines of requests are counted on.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Returns the way to whoever is told of changes.
    pub fn publications(&self) -> &Publications {
        &self.publications
    }

    /// Returns the worker of an object.
    pub fn of(&self, id: &ObjectId) -> &Address<ReplicaWriterMsg> {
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
        cx: Context,
        id: &ObjectId,
        order: RegisterOrder,
    ) -> Result<RegisterOutcome, AskError> {
        let latest = self.clock.monotonic().plus_us(SHORTAGE_LIMIT.as_micros() as u64);
        let round = cx.deadline.map_or(latest, |deadline| deadline.min(latest));
        let is_one = order.may_change();
        let mut change = ChangeNotice { publications: &self.publications, from, id, is_one };
        let make = |reply| ReplicaWriterMsg::Begin { id: id.clone(), order, round, reply };
        let ended = self.of(id).ask(from, cx, make).await;
        change.is_one &= ended.as_ref().map_or(true, RegisterOutcome::may_have_changed);
        ended
    }

    /// The same for whoever has nobody to tell of an actor.
    pub async fn outcome(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        order: RegisterOrder,
    ) -> RegisterOutcome {
        match self.run(from, cx, id, order).await {
            Ok(ended) => ended,
            // The worker is being started again: nothing was done.
            Err(AskError::Gone { .. }) => RegisterOutcome::Busy,
            Err(AskError::DeadlinePassed { .. }) => RegisterOutcome::Unknown,
        }
    }
}
