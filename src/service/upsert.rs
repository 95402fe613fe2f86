//! Moves that create their object if it is absent.
//!
//! The create is always safe. A fast one would replace, with its empty value, a value that this
//! node has not received yet.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt as _, stream};

use super::{
    DurabilityScope, ServiceCall, ServiceError, idempotency::IdempotencyState, writes::WriteOutcome,
};
use nomad_core::{
    access::Verb,
    group::StorageMode,
    model::{
        change::{Change, Condition, Content, WriteRefusal, Written},
        object::{ObjectId, Tier, Version},
        position::Spot,
        time::Expiry,
    },
    register::error::ReplicationError,
};
use nomad_runtime::RequestContext;

/// The attempts for an object that others create and delete meanwhile.
pub(super) const ATTEMPTS_MAX: usize = 4;
/// The number of objects that one request of live moves creates concurrently.
const CREATES_MAX: usize = 64;

pub(super) type Ended = Result<(WriteOutcome, DurabilityScope), ServiceError>;

impl ServiceCall {
    /// Moves an object, or creates it there with an empty value. `expiry` replaces its expiry, as
    /// in [`move_with_expiry`](Self::move_with_expiry).
    pub async fn move_or_create(
        &mut self,
        id: &ObjectId,
        spot: Spot,
        expiry: Option<Option<Expiry>>,
        mode: Option<StorageMode>,
    ) -> Result<Result<Written, WriteRefusal>, ServiceError> {
        self.set_object(id);
        self.check_upsert(id, expiry)?;
        let ended = Box::pin(self.upsert(self.cx, id, spot, expiry, mode)).await?;
        Ok(self.record_write(id, ended))
    }

    /// Checks the grants for the move. Those for the create are checked when it is needed.
    pub(super) fn check_upsert(
        &self,
        id: &ObjectId,
        expiry: Option<Option<Expiry>>,
    ) -> Result<(), ServiceError> {
        if expiry.is_some() { self.check_expiring_move(id) } else { self.check(Verb::Move, id) }
    }

    pub(super) async fn upsert(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        spot: Spot,
        expiry: Option<Option<Expiry>>,
        mut mode: Option<StorageMode>,
    ) -> Ended {
        for _ in 0..ATTEMPTS_MAX {
            let moved = match expiry {
                Some(at) => self.move_and_expire(cx, id, Some(spot.clone()), at).await?,
                None => {
                    let change = Change::Move { spot: Some(spot.clone()), version: None };
                    self.change(cx, Tier::Group, id, change, mode).await?
                }
            };
            if !matches!(moved, ((Err(WriteRefusal::Missing), _), _)) {
                return Ok(moved);
            }
            match self.create_at(cx, id, spot.clone(), expiry.flatten()).await? {
                // This node's copy may lag.
                ((Err(WriteRefusal::Exists { .. }), _), _) => mode = Some(StorageMode::Safe),
                created => {
                    // A retry in mode fast consults only this node's cache.
                    if let (Some(key), ((Ok(written), _), _)) = (cx.trace.idempotency_key, &created)
                        && let IdempotencyState::First(guard) =
                            self.service.writes.idempotency.begin(key)
                    {
                        guard.complete(*written);
                    }
                    return Ok(created);
                }
            }
        }
        Err(ReplicationError::NoAgreement.into())
    }

    async fn create_at(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        spot: Spot,
        expires_at: Option<Expiry>,
    ) -> Ended {
        let (value, spot) = (Bytes::new(), Some(spot));
        let content = Content { expires_at, spot, ..Content::of(value) };
        let change = Change::Write { content, condition: Condition::Absent };
        self.check_change(id, &change)?;
        self.change(cx, Tier::Group, id, change, Some(StorageMode::Safe)).await
    }

    /// Like [`move_live`](Self::move_live), but creates the absent objects.
    pub async fn move_live_or_create(
        &mut self,
        moves: Vec<(ObjectId, Spot)>,
    ) -> Result<Vec<Result<Version, ServiceError>>, ServiceError> {
        let mut results = self.move_live(moves.clone()).await?;
        let mut absent = BTreeMap::<_, Vec<_>>::new();
        for ((id, spot), result) in moves.into_iter().zip(&mut results) {
            if *result == Err(WriteRefusal::Missing.into()) {
                absent.entry(id).or_default().push((spot, result));
            }
        }
        // A live move has no idempotency key.
        let (call, mut cx) = (&*self, self.cx);
        cx.trace.idempotency_key = None;
        let creates = absent.into_iter().map(|(id, moves)| async move {
            let mut moves = moves;
            // A trigger must see each of them.
            let earlier =
                if call.service.writes.catalog.is_subject(&id) { moves.len() - 1 } else { 0 };
            for (spot, result) in moves.drain(..earlier) {
                let ended = call.upsert(cx, &id, spot, None, Some(StorageMode::Safe)).await;
                *result =
                    ended.and_then(|((written, _), _)| Ok(written?.version().unwrap_or_default()));
            }
            let Some((spot, _)) = moves.last() else { return };
            let ended = call.upsert(cx, &id, spot.clone(), None, Some(StorageMode::Safe)).await;
            let version =
                ended.and_then(|((written, _), _)| Ok(written?.version().unwrap_or_default()));
            moves.into_iter().for_each(|(_, result)| result.clone_from(&version));
        });
        let creates: Vec<_> = creates.collect();
        Box::pin(stream::iter(creates).buffer_unordered(CREATES_MAX).count()).await;
        Ok(results)
    }
}
