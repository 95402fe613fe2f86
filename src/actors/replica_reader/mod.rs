//! The `replica_reader` actor: reads, listings and spatial queries on this node's replicas.
//!
//! A read that can complete immediately runs on the caller's task and is traced as a step of this
//! actor: see [`LocalRead`]. Only reads that must wait, or that scan many records, pass through the
//! mailbox. No read waits for the store's writer. Reading from other members and merging their
//! responses is in the `service` crate.

mod rpc;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

pub use self::rpc::{CURRENT_QUERY_ENCODING, EdgeHooks, ListingRpcHandler};
use super::shared::{
    blocking_reads::BlockingReads,
    local_read::{self, Fetched},
};
use crate::messages::replica_reader::ReplicaReaderMsg;
use nomad_core::{
    group::RetrievalMode,
    model::{object::ObjectId, time::UnixMs},
    read::listing::QueuedWrites,
    spatial::Effort,
};
use nomad_ports::{ObjectStore, object_store::StoreError};
use nomad_runtime::{
    ActorContext, ActorSystem, Address, HandlerResult, Outcome, Reply, RequestContext, StepGuard,
    Traceable, Worker,
};

/// Maximum listings that run concurrently, each of up to 100,000 records, and maximum listings
/// running or queued.
const LISTINGS_MAX: usize = 16;
const LISTINGS_WAITING_MAX: usize = 256;
/// Delay before a read is retried while the store is reopening.
const REOPEN_RETRY_DELAY: Duration = Duration::from_millis(20);

fn fetch(
    store: &dyn ObjectStore,
    mode: RetrievalMode,
    id: &ObjectId,
    now: UnixMs,
) -> Result<Fetched, StoreError> {
    match mode {
        RetrievalMode::Safe => local_read::find(store, id, now),
        RetrievalMode::Fast | RetrievalMode::Parallel => local_read::find_live(store, id, now),
    }
}

/// A read on the caller's task, traced like the equivalent `Get` message.
pub struct LocalRead<'a> {
    pub id: &'a ObjectId,
    pub mode: RetrievalMode,
}

impl Traceable for LocalRead<'_> {
    fn kind(&self) -> &'static str {
        "Get"
    }

    fn object(&self) -> Option<&ObjectId> {
        Some(self.id)
    }

    fn detail(&self) -> String {
        format!("mode {}", self.mode.as_str())
    }
}

impl LocalRead<'_> {
    /// Reads the local replica without passing through the mailbox, as a step of the actor.
    pub fn read_inline(
        &self,
        system: &ActorSystem,
        actor: &Address<ReplicaReaderMsg>,
        store: &dyn ObjectStore,
        (from, cx): (&Arc<str>, RequestContext),
    ) -> Result<Fetched, StoreError> {
        let (now, from) = (system.clock.monotonic(), Arc::clone(from));
        let mut step = StepGuard::begin(system, actor.stats(), cx, from, (now, None), self);
        let span = step.enter(cx.trace, self.kind());
        let response = fetch(store, self.mode, self.id, system.clock.wall());
        drop(span);
        step.end(match &response {
            Ok(Fetched::Live(_)) => Outcome::Done("found"),
            Ok(Fetched::Gone(_)) => Outcome::Done("deleted"),
            Ok(Fetched::Away(_)) => Outcome::Done("in another group"),
            Ok(Fetched::Nothing) => Outcome::Done("absent"),
            Err(StoreError::Reopening) => Outcome::Done("store is reopening"),
            Err(error) => Outcome::Failed(error.to_string().into()),
        });
        response
    }
}

pub struct ReplicaReader {
    store: Arc<dyn ObjectStore>,
    listings: BlockingReads,
}

impl Worker for ReplicaReader {
    type Msg = ReplicaReaderMsg;
    type Args = Arc<dyn ObjectStore>;

    fn start(store: &Self::Args, cx: &ActorContext<'_, ReplicaReaderMsg>) -> Result<Self, String> {
        let listings = BlockingReads::new(cx.tasks, LISTINGS_MAX, LISTINGS_WAITING_MAX);
        Ok(Self { store: Arc::clone(store), listings })
    }

    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        let now = cx.system.clock.wall();
        match message {
            ReplicaReaderMsg::Get { id, mode, reply } => {
                match fetch(&*self.store, mode, &id, now) {
                    // The deadline travels with the message and bounds the retries.
                    Err(StoreError::Reopening) if cx.request.deadline.is_some() => {
                        let again = ReplicaReaderMsg::Get { id, mode, reply };
                        cx.tell_self_after(REOPEN_RETRY_DELAY, again);
                        Ok(Outcome::Done("waiting for the store"))
                    }
                    response => {
                        let found = matches!(response, Ok(Fetched::Live(_)));
                        reply.send(response);
                        Ok(Outcome::Done(if found { "found" } else { "absent" }))
                    }
                }
            }
            ReplicaReaderMsg::List { listing_query, with_queued, reply } => {
                Ok(self.read(reply, move |store| {
                    // Read the outbox first: an entry that is merged in between then appears in the
                    // listing.
                    let queued = match with_queued {
                        true => local_read::queued(store, &listing_query, now)?,
                        false => QueuedWrites::default(),
                    };
                    let (page, locked) = local_read::list(store, &listing_query, now)?;
                    Ok((queued, page, locked))
                }))
            }
            ReplicaReaderMsg::Lookup { ids, reply } => {
                Ok(self.read(reply, move |store| local_read::lookup(store, &ids, now)))
            }
            ReplicaReaderMsg::Spatial { search, positions, reply } => {
                let how = (positions, Effort::Full);
                Ok(self.read(reply, move |store| Ok(local_read::query(store, &search, now, how))))
            }
            ReplicaReaderMsg::ShapeExtent { world, reply } => {
                Ok(self.read(reply, move |store| Ok(store.shape_extent(world))))
            }
            ReplicaReaderMsg::Evaluate { evaluation, reply } => {
                Ok(self.read(reply, move |store| Ok(local_read::evaluate(store, &evaluation, now))))
            }
            ReplicaReaderMsg::Candidates { query, reply } => {
                Ok(self.read(reply, move |store| store.candidates(&query)))
            }
            ReplicaReaderMsg::Density { world, reply } => {
                Ok(self.read(reply, move |store| Ok(store.density(world))))
            }
        }
    }
}

impl ReplicaReader {
    /// Runs a scan on a blocking thread, since one page may read 100,000 records.
    fn read<T: Send + 'static>(
        &self,
        reply: Reply<Result<T, StoreError>>,
        read: impl FnOnce(&dyn ObjectStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Outcome {
        let store = Arc::clone(&self.store);
        match self.listings.spawn(reply, move || read(&*store)) {
            Ok(()) => Outcome::Done("queued for a blocking thread"),
            Err(reply) => {
                let full = StoreError::Full { waiting: LISTINGS_WAITING_MAX as u64 };
                reply.end(Err(full), Outcome::Refused("too many pending listings"))
            }
        }
    }
}
