//! Routes an operation to the `replica_writer-N` actor that hosts its object's shard.

use std::{sync::Arc, time::Duration};

use crate::messages::replica_writer::ReplicaWriterMsg;
use nomad_core::{
    model::object::ObjectId,
    register::{RegisterOp, RegisterOutcome, SHARDS, shard_of},
};
use nomad_ports::Clock;
use nomad_runtime::{Address, AskError, RequestContext};

/// Time after which a round without a quorum fails. Clients are promised a response within two
/// seconds; the remainder is for its delivery.
pub const QUORUM_TIMEOUT: Duration = Duration::from_millis(1_900);

/// Returns how many actors host the shards: one per two threads of the runtime. More of them would only get smaller batches.
pub fn host_count(threads: usize) -> usize {
    threads.div_ceil(2).next_power_of_two().min(SHARDS.into())
}

/// Returns the number of a shard's actor.
pub fn host_of(shard: u8, hosts: usize) -> usize {
    usize::from(shard) % hosts.max(1)
}

/// The workers of all shards. Cheap to clone.
#[derive(Clone)]
pub struct ShardRouter {
    workers: Arc<[Address<ReplicaWriterMsg>]>,
    clock: Arc<dyn Clock>,
}

impl ShardRouter {
    /// `workers` are the actors that host shards, in order.
    pub fn new(workers: Vec<Address<ReplicaWriterMsg>>, clock: Arc<dyn Clock>) -> Self {
        Self { workers: workers.into(), clock }
    }

    /// Returns the clock on which request deadlines are measured.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    fn worker(&self, id: &ObjectId) -> &Address<ReplicaWriterMsg> {
        let host = host_of(shard_of(id), self.workers.len());
        self.workers.get(host).unwrap_or_else(|| unreachable!("there is a worker for each shard"))
    }

    /// Starts an operation on the object's worker at once, and returns the future of its outcome.
    ///
    /// # Errors
    /// If the worker is down, or the request's own deadline passes first.
    pub fn run(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: RegisterOp,
    ) -> impl Future<Output = Result<RegisterOutcome, AskError>> {
        let latest = self.clock.monotonic().plus_us(QUORUM_TIMEOUT.as_micros() as u64);
        let round_deadline = cx.deadline.map_or(latest, |deadline| deadline.min(latest));
        let (worker, id) = (self.worker(id), id.clone());
        let make = move |reply| ReplicaWriterMsg::Begin { id, operation, round_deadline, reply };
        worker.send_ask(from, cx, make)
    }

    /// Like [`run`](Self::run), but maps ask errors to outcomes.
    pub async fn run_to_outcome(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: RegisterOp,
    ) -> RegisterOutcome {
        let may_change = operation.may_change();
        match self.run(from, cx, id, operation).await {
            Ok(ended) => ended,
            Err(AskError::Gone { .. }) if !may_change => RegisterOutcome::Busy,
            // The worker may have proposed it before it stopped.
            Err(AskError::Gone { .. } | AskError::DeadlinePassed { .. }) => {
                RegisterOutcome::Unknown
            }
        }
    }
}
