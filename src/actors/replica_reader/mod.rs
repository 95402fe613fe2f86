//! Reads what this node keeps of objects.
//!
//! What can be read at once is read on the caller's own task, as a step of this actor: see [`LocalRead`]. Only what has to
//! wait, or reads much, goes through the mailbox. No read waits for the writer. How other members are asked, and what a
//! request makes of their answers, is in the room `service`.

mod rpc;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use strum::IntoStaticStr;

pub use self::rpc::{LISTING_VERSION, ListingRpcHandler};
use super::shared::{
    blocking_reads::BlockingReads,
    local_read::{self, Fetched},
};
use nomad_core::{
    group::RetrievalMode,
    model::{
        object::{ObjectId, Tier},
        time::UnixMs,
    },
    read::listing::{ListingEntry, ListingPage, ListingQuery, QueuedWrites},
    spatial::{Density, SpatialQuery, SpatialResponse},
    world::World,
};
use nomad_ports::{ObjectStore, object_store::StoreError};
use nomad_runtime::{
    ActorContext, ActorMessage, ActorSystem, Address, HandlerResult, Outcome, Reply,
    RequestContext, StepGuard, Traceable, Worker,
};

/// The most listings that run at a time, each of which may read a hundred thousand records, and the most that run or wait.
const LISTINGS_MAX: usize = 16;
const LISTINGS_WAITING_MAX: usize = 256;
/// How long a read waits before it looks again whether the store has been reopened.
const REOPEN_RETRY_DELAY: Duration = Duration::from_millis(20);

// ---- messages ----

/// What a reader can be asked.
#[derive(Debug, IntoStaticStr)]
pub enum ReplicaReaderMsg {
    /// Ask: an object.
    Get {
        /// The tier of the object.
        tier: Tier,
        /// The object.
        id: ObjectId,
        /// How to read it.
        mode: RetrievalMode,
        /// Takes what this node has of it.
        reply: Reply<Result<Fetched, StoreError>>,
    },
    /// Ask: a page of what this node keeps.
    List {
        /// The tier to list.
        tier: Tier,
        /// Which page.
        listing_query: ListingQuery,
        /// Whether the fast writes that wait here are wanted too.
        with_queued: bool,
        /// Takes the page.
        reply: Reply<Result<(QueuedWrites, ListingPage), StoreError>>,
    },
    /// Ask: what this node knows of objects of the group.
    Lookup {
        /// The objects.
        ids: Vec<ObjectId>,
        /// Takes what is known, in their order.
        reply: Reply<Result<Vec<ListingEntry>, StoreError>>,
    },
    /// Ask: which of the objects kept here are wanted by their places.
    Spatial {
        /// The question.
        query: SpatialQuery,
        /// Takes the page.
        reply: Reply<Result<SpatialResponse, StoreError>>,
    },
    /// Ask: how many of the objects kept here stand where.
    Density {
        /// The world that they stand in.
        world: World,
        /// Takes the numbers.
        reply: Reply<Result<Density, StoreError>>,
    },
}

impl Traceable for ReplicaReaderMsg {
    fn kind(&self) -> &'static str {
        self.into()
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Get { id, .. } => Some(id),
            Self::List { .. }
            | Self::Lookup { .. }
            | Self::Spatial { .. }
            | Self::Density { .. } => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Get { tier, mode, .. } => format!("{tier:?} tier, mode {}", mode.as_str()),
            Self::List { tier, listing_query: ListingQuery { prefix, after, limit }, .. } => {
                format!("{tier:?} tier, prefix {prefix:?}, after {after:?}, at most {limit}")
            }
            Self::Lookup { ids, .. } => format!("{} objects", ids.len()),
            Self::Density { .. } => self.kind().to_owned(),
            Self::Spatial { query, .. } => {
                format!("from {:?}, in {:?}, at most {}", query.from, query.area, query.limit)
            }
        }
    }
}

impl ActorMessage for ReplicaReaderMsg {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Get { reply, .. } => reply.is_closed(),
            Self::List { reply, .. } => reply.is_closed(),
            Self::Lookup { reply, .. } => reply.is_closed(),
            Self::Spatial { reply, .. } => reply.is_closed(),
            Self::Density { reply, .. } => reply.is_closed(),
        }
    }
}

/// Looks up what this node has.
fn fetch(
    store: &dyn ObjectStore,
    tier: Tier,
    id: &ObjectId,
    now: UnixMs,
) -> Result<Fetched, StoreError> {
    match tier {
        Tier::Group => local_read::find(store, id, now),
        Tier::Overlay => Ok(store.get(tier, id, now)?.map_or(Fetched::Nothing, Fetched::Live)),
    }
}

/// A read on the caller's task, described as the message that it stands for.
pub struct LocalRead<'a> {
    /// The tier of the object.
    pub tier: Tier,
    /// The object.
    pub id: &'a ObjectId,
    /// How it is read.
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
        format!("{:?} tier, mode {}", self.tier, self.mode.as_str())
    }
}

impl LocalRead<'_> {
    /// Reads what this node has at once, as a step of the actor.
    ///
    /// # Errors
    /// When the store cannot read.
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
        let response = fetch(store, self.tier, self.id, system.clock.wall());
        drop(span);
        step.end(match &response {
            Ok(Fetched::Live(_)) => Outcome::Done("found"),
            Ok(Fetched::Gone(_)) => Outcome::Done("deleted"),
            Ok(Fetched::Away(_)) => Outcome::Done("lives elsewhere"),
            Ok(Fetched::Nothing) => Outcome::Done("absent"),
            Err(StoreError::Reopening) => Outcome::Done("has to wait for the store"),
            Err(error) => Outcome::Failed(error.to_string().into()),
        });
        response
    }
}

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct ReplicaReaderArgs {
    /// The store.
    pub store: Arc<dyn ObjectStore>,
}

// ---- state ----

/// The actor.
pub struct ReplicaReader {
    store: Arc<dyn ObjectStore>,
    listings: BlockingReads,
}

// ---- handler ----

impl Worker for ReplicaReader {
    type Msg = ReplicaReaderMsg;
    type Args = ReplicaReaderArgs;

    fn start(
        args: &ReplicaReaderArgs,
        cx: &ActorContext<'_, ReplicaReaderMsg>,
    ) -> Result<Self, String> {
        let listings = BlockingReads::new(cx.tasks, LISTINGS_MAX, LISTINGS_WAITING_MAX);
        Ok(Self { store: Arc::clone(&args.store), listings })
    }

    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        let now = cx.system.clock.wall();
        match message {
            ReplicaReaderMsg::Get { tier, id, mode, reply } => {
                match fetch(&*self.store, tier, &id, now) {
                    // The deadline travels with the message, so this ends.
                    Err(StoreError::Reopening) if cx.request.deadline.is_some() => {
                        let again = ReplicaReaderMsg::Get { tier, id, mode, reply };
                        cx.tell_self_after(REOPEN_RETRY_DELAY, again);
                        Ok(Outcome::Done("waits for the store"))
                    }
                    response => {
                        let found = matches!(response, Ok(Fetched::Live(_)));
                        reply.send(response);
                        Ok(Outcome::Done(if found { "found" } else { "absent" }))
                    }
                }
            }
            ReplicaReaderMsg::List { tier, listing_query, with_queued, reply } => {
                Ok(self.read(reply, move |store| {
                    // An entry that leaves the outbox meanwhile is among what is kept.
                    let queued = match with_queued {
                        true => local_read::queued(store, &listing_query, now)?,
                        false => QueuedWrites::default(),
                    };
                    Ok((queued, store.list(tier, &listing_query, now)?))
                }))
            }
            ReplicaReaderMsg::Lookup { ids, reply } => {
                Ok(self.read(reply, move |store| local_read::lookup(store, &ids, now)))
            }
            ReplicaReaderMsg::Spatial { query, reply } => {
                Ok(self.read(reply, move |store| Ok(store.spatial_query(&query, now))))
            }
            ReplicaReaderMsg::Density { world, reply } => {
                Ok(self.read(reply, move |store| Ok(store.density(world))))
            }
        }
    }
}

impl ReplicaReader {
    /// Reads much, on a thread that may wait: a page may read a hundred thousand records.
    fn read<T: Send + 'static>(
        &self,
        reply: Reply<Result<T, StoreError>>,
        read: impl FnOnce(&dyn ObjectStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Outcome {
        let store = Arc::clone(&self.store);
        match self.listings.spawn(reply, move || read(&*store)) {
            Ok(()) => Outcome::Done("handed to a blocking thread"),
            Err(reply) => {
                let full = StoreError::Full { waiting: LISTINGS_WAITING_MAX as u64 };
                reply.end(Err(full), Outcome::Refused("too many listings wait"))
            }
        }
    }
}
