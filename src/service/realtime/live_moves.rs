//! The path of a live move: from a request to the `live_positions` actor, and from there to the
//! object's home.

use std::sync::Arc;

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};

use crate::{ServiceCall, ServiceError, Source, writes::WritePath};
use nomad_actors::live_positions::{LiveHomes, LivePositionsMsg, MoveRequest, MoveResults};
use nomad_core::{
    access::Verb,
    home::{GroupName, group_message::ObjectOp},
    live::{KnownObject, LiveMove, LiveRefusal, PersistOutcome},
    model::{
        change::{Change, WriteRefusal},
        object::{ObjectId, Version},
        position::Spot,
    },
    outbox::{MergeOutcome, OutboxRefusal},
};
use nomad_runtime::{ActorSystem, RequestContext};

/// The number of objects that one request looks up concurrently.
const LOOKUPS_MAX: usize = 64;
const PERSIST_TIMEOUT_US: u64 = 3_000_000;
/// Moves that are older than this have been replaced.
const FORWARD_TIMEOUT_US: u64 = 500_000;

type MoveResult = Result<Version, ServiceError>;

impl ServiceCall {
    /// Moves objects in mode `live`, in order. Returns each move's version or refusal. A move that
    /// succeeds is in this node's memory.
    pub async fn move_live(
        &mut self,
        moves: Vec<(ObjectId, Spot)>,
    ) -> Result<Vec<MoveResult>, ServiceError> {
        if let [(id, _)] = &moves[..] {
            self.set_object(id);
        }
        self.service.await_group(self.cx).await?;
        if let Some(fault) = self.service.system.clock.fault() {
            return Err(ServiceError::LiveClock(fault));
        }
        let world = self.service.view.load().world;
        let check = |(id, spot): &(ObjectId, Spot)| {
            self.check(Verb::Move, id)?;
            spot.check()?;
            world.position(spot.at.x, spot.at.y)?;
            Ok(Version::default())
        };
        let mut results: Vec<MoveResult> = moves.iter().map(check).collect();
        let valid = moves.into_iter().zip(&results).filter(|(_, result)| result.is_ok());
        let taken = self.take(valid.map(|((id, spot), _)| (id, spot, None)).collect()).await?;
        let mut unknown = Vec::new();
        for (result, taken) in results.iter_mut().filter(|result| result.is_ok()).zip(taken) {
            match taken.map_err(|refused| *refused) {
                Ok(version) => *result = Ok(version),
                Err((request, LiveRefusal::Unknown)) => unknown.push((result, request)),
                Err((_, refusal)) => *result = Err(self.live_error(refusal)),
            }
        }
        if !unknown.is_empty() {
            Box::pin(self.look_up_and_take(unknown)).await;
        }
        Ok(results)
    }

    fn live_error(&self, refusal: LiveRefusal) -> ServiceError {
        match refusal {
            LiveRefusal::Behind => ServiceError::Outbox(OutboxRefusal::Unordered),
            LiveRefusal::Full | LiveRefusal::Unknown => {
                ServiceError::LiveFull { max: self.service.realtime.live_objects_max }
            }
        }
    }

    async fn take(&self, moves: Vec<MoveRequest>) -> Result<MoveResults, ServiceError> {
        let make = |reply| LivePositionsMsg::Move { moves, reply };
        self.service
            .realtime
            .live
            .ask(self.from, self.cx, make)
            .await
            .map_err(ServiceError::of_change)
    }

    /// Takes the moves of objects of which the actor knows nothing.
    async fn look_up_and_take(&self, moves: Vec<(&mut MoveResult, MoveRequest)>) {
        let ids: Vec<_> = moves.iter().map(|(_, (id, ..))| id.clone()).collect();
        let found: Vec<_> =
            stream::iter(ids).map(|id| self.look_up(id)).buffered(LOOKUPS_MAX).collect().await;
        let (mut results, mut requests) = (Vec::new(), Vec::new());
        for ((result, (id, spot, _)), found) in moves.into_iter().zip(found) {
            match found {
                Ok(known) => {
                    results.push(result);
                    requests.push((id, spot, Some(known)));
                }
                Err(error) => *result = Err(error),
            }
        }
        match self.take(requests).await {
            Ok(taken) => results.into_iter().zip(taken).for_each(|(result, taken)| {
                *result = taken.map_err(|refused| self.live_error(refused.1));
            }),
            Err(error) => results.into_iter().for_each(|result| *result = Err(error.clone())),
        }
    }

    /// Finds an object as a fast move does.
    async fn look_up(&self, id: ObjectId) -> Result<KnownObject, ServiceError> {
        let (writes, change) = (&self.service.writes, Change::Move { spot: None, version: None });
        let current = writes.current_value(self.from, self.cx, &id, &change).await?;
        let object = current.live(self.service.system.clock.wall()).ok_or(WriteRefusal::Missing)?;
        let at = object.position.as_ref().and_then(|it| it.spot.as_ref()).map(|spot| spot.at);
        let home =
            writes.homes.location_cache.home(&id).filter(|_| writes.homes.is_known_remote(&id));
        Ok(KnownObject {
            home,
            at,
            persisted: at,
            version: current.latest_version().unwrap_or_default(),
        })
    }
}

/// Takes the actor's moves to their homes. Cheap to clone.
#[derive(Clone)]
pub(super) struct MovePath {
    system: ActorSystem,
    writes: Arc<WritePath>,
    from: Arc<str>,
}

impl MovePath {
    pub fn new(system: ActorSystem, writes: WritePath) -> Self {
        Self { system, writes: Arc::new(writes), from: "live_positions".into() }
    }

    fn context(&self, timeout_us: u64) -> RequestContext {
        let deadline = Some(self.system.clock.monotonic().plus_us(timeout_us));
        RequestContext { deadline, ..self.system.new_context() }
    }
}

impl LiveHomes for MovePath {
    fn persist(
        &self,
        id: ObjectId,
        spot: Spot,
        version: Version,
    ) -> BoxFuture<'static, PersistOutcome> {
        let (path, cx) = (self.clone(), self.context(PERSIST_TIMEOUT_US));
        let operation = ObjectOp::Change(Change::Move { spot: Some(spot), version: Some(version) });
        let outcome = async move {
            if path.writes.catalog.is_subject(&id)
                && Box::pin(path.writes.await_subject(&id)).await.is_err()
            {
                return PersistOutcome::Failed;
            }
            let Ok((ended, provenance)) =
                path.writes.homes.run(&path.from, cx, &id, operation).await
            else {
                return PersistOutcome::Failed;
            };
            match MergeOutcome::from(ended) {
                MergeOutcome::Done => PersistOutcome::Done(
                    provenance.filter(|it| it.source == Source::Home).and_then(|it| it.home),
                ),
                // No quorum will take a version from a wrong clock.
                MergeOutcome::Missing | MergeOutcome::FutureVersion(_) => PersistOutcome::Missing,
                _ => PersistOutcome::Failed,
            }
        };
        outcome.boxed()
    }

    fn forward(&self, home: GroupName, moves: Vec<LiveMove>) -> BoxFuture<'static, ()> {
        let (homes, cx) = (self.writes.homes.clone(), self.context(FORWARD_TIMEOUT_US));
        let sent = async move {
            if let Some(remote) = homes.remote() {
                let _ = remote.live_moves.ask::<_, ()>(cx, &home, &moves).await;
            }
        };
        sent.boxed()
    }
}
