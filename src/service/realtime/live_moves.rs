//! The path of live moves, from a request to the `live_positions` actor.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};

use crate::{Outcome, Output, ServiceCall, ServiceError, response_budget::ResponseBudget};
use nomad_actors::messages::live_positions::{LivePositionsMsg, MoveRequest, MoveResults};
use nomad_core::{
    live::{KnownObject, LiveRefusal},
    model::{
        change::{WriteRefusal, Written},
        moves::{Move, Report},
        object::{ObjectId, Version},
        position::Spot,
    },
    outbox::OutboxRefusal,
    register::Value,
    write::{ExpiryChange, MoveSequence, Op, OpMode, Write},
};

/// The number of objects that one request looks up, or creates, concurrently.
const LOOKUPS_MAX: usize = 64;

type MoveResult = Result<Version, ServiceError>;
/// A move, and the place for its result.
type PendingMove<'a> = (&'a mut MoveResult, MoveRequest);

impl ServiceCall {
    /// Executes moves that can all be live, in order. A move that succeeds is in this node's memory.
    pub(crate) async fn execute_live(
        &self,
        items: Vec<(ObjectId, Op)>,
    ) -> Result<Vec<Outcome>, ServiceError> {
        self.service.await_group(self.cx).await?;
        if let Some(fault) = self.service.system.clock.fault() {
            return Err(ServiceError::LiveClock(fault));
        }
        let mut results = Vec::with_capacity(items.len());
        let (mut moves, mut upserts) = (Vec::with_capacity(items.len()), Vec::new());
        for (index, (id, op)) in items.into_iter().enumerate() {
            let Op::Write(write) = op else { unreachable!("a read is not live") };
            let creates = write.creates();
            let plan = self.plan(&id, &write, Some(OpMode::Live));
            let Some(Report { spot, .. }) = write.into_report() else {
                unreachable!("a live move has a position")
            };
            results.push(plan.and_then(|_| self.check_spot(&spot)).map(|()| Version::default()));
            if creates {
                upserts.push((index, (id.clone(), spot.clone())));
            }
            moves.push((id, spot));
        }
        self.move_live(moves, &mut results).await?;
        let missing = Err(WriteRefusal::Missing.into());
        upserts.retain(|(index, _)| results.get(*index) == Some(&missing));
        if !upserts.is_empty() {
            Box::pin(self.create_absent(upserts, &mut results)).await;
        }
        let outcome = |result: MoveResult| {
            let written = result.map(|version| Written::Stored { version, created: false });
            Outcome { is_live: true, ..self.local_outcome(written.map(Output::Written)) }
        };
        Ok(results.drain(..).map(outcome).collect())
    }

    /// Reports a delete, so that the object's next live move is not accepted on the strength of an earlier one.
    pub(crate) fn on_deleted(&self, id: &ObjectId) {
        let realtime = &self.service.realtime;
        if realtime.live_stats.read().objects > 0 {
            realtime.live.tell(self.from, self.cx, LivePositionsMsg::Deleted(id.clone()));
        }
    }

    /// Repeats moves as safe ones that create their objects.
    async fn create_absent(
        &self,
        upserts: Vec<(usize, (ObjectId, Spot))>,
        results: &mut [MoveResult],
    ) {
        let mut tracks = BTreeMap::<_, Vec<_>>::new();
        for (index, (id, spot)) in upserts {
            let write = Write::move_to(Some(Report::now(spot)), None, ExpiryChange::Keep, true);
            tracks.entry(id).or_default().push((index, write));
        }
        // A live move has no idempotency key.
        let mut cx = self.cx;
        cx.trace.idempotency_key = None;
        let create =
            |(id, track)| async move { self.run_track(cx, &id, track, Some(OpMode::Safe)).await };
        let creates: Vec<_> = tracks.into_iter().map(create).collect();
        let outcomes: Vec<_> = stream::iter(creates).buffer_unordered(LOOKUPS_MAX).concat().await;
        for (index, outcome) in outcomes {
            if let Some(result) = results.get_mut(index) {
                *result = outcome.written().map(|written| written.version().unwrap_or_default());
            }
        }
    }

    /// Takes the moves whose results are no errors yet.
    async fn move_live(
        &self,
        moves: Vec<(ObjectId, Spot)>,
        results: &mut [MoveResult],
    ) -> Result<(), ServiceError> {
        // The local replica may still have an object that a transaction has deleted.
        let now = self.service.system.clock.monotonic();
        let deleted = self.service.reads.session.lock_if_committed(now).map_or_default(|session| {
            let ids = moves.iter().map(|(id, _)| id);
            BTreeSet::from_iter(ids.filter(|id| session.is_deleted_by_commit(id, now)).cloned())
        });
        let (mut unknown, mut durable) = (Vec::new(), Vec::new());
        let mut pending = Vec::with_capacity(moves.len());
        let mut requests = Vec::with_capacity(moves.len());
        for (result, (id, spot)) in results.iter_mut().zip(moves).filter(|(it, _)| it.is_ok()) {
            if deleted.contains(&id) {
                unknown.push((result, (id, spot, None)));
            } else {
                pending.push(result);
                requests.push((id, spot, None));
            }
        }
        for (result, taken) in pending.into_iter().zip(self.take(requests).await?) {
            match taken.map_err(|refused| *refused) {
                Ok(version) => *result = Ok(version),
                Err((request, LiveRefusal::Unknown)) => unknown.push((result, request)),
                Err((request, LiveRefusal::DeviceAhead)) => durable.push((result, request)),
                Err((_, refusal)) => *result = Err(self.live_error(refusal)),
            }
        }
        match self.speed_limit() {
            _ if unknown.is_empty() => {}
            Some(_) => durable.append(&mut unknown),
            None => durable.extend(Box::pin(self.look_up_and_take(unknown)).await),
        }
        if !durable.is_empty() {
            Box::pin(self.move_durably(durable)).await;
        }
        Ok(())
    }

    fn live_error(&self, refusal: LiveRefusal) -> ServiceError {
        match refusal {
            LiveRefusal::Speed(refusal) => refusal.into(),
            LiveRefusal::Behind => ServiceError::Outbox(OutboxRefusal::Unordered),
            LiveRefusal::Full | LiveRefusal::Unknown | LiveRefusal::DeviceAhead => {
                ServiceError::LiveFull { max: self.service.realtime.live_options.objects_max }
            }
        }
    }

    async fn take(&self, moves: Vec<MoveRequest>) -> Result<MoveResults, ServiceError> {
        let make = |reply| LivePositionsMsg::Move { moves, limit: self.speed_limit(), reply };
        self.service
            .realtime
            .live
            .send_ask(self.from, self.cx, make)
            .await
            .map_err(ServiceError::of_change)
    }

    /// Takes the moves of objects of which the actor knows nothing. Returns those that must run as durable ones.
    async fn look_up_and_take<'a>(&self, moves: Vec<PendingMove<'a>>) -> Vec<PendingMove<'a>> {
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
        let mut durable = Vec::new();
        match self.take(requests).await {
            Ok(taken) => {
                for (result, taken) in results.into_iter().zip(taken) {
                    match taken.map_err(|refused| *refused) {
                        Ok(version) => *result = Ok(version),
                        Err((request, LiveRefusal::DeviceAhead)) => durable.push((result, request)),
                        Err((_, refusal)) => *result = Err(self.live_error(refusal)),
                    }
                }
            }
            Err(error) => results.into_iter().for_each(|result| *result = Err(error.clone())),
        }
        durable
    }

    /// Runs live moves as safe ones.
    async fn move_durably(&self, moves: Vec<PendingMove<'_>>) {
        let mut by_object = BTreeMap::<_, Vec<_>>::new();
        for (result, (id, spot, _)) in moves {
            by_object.entry(id).or_default().push((result, spot));
        }
        let sequences =
            Vec::from_iter(by_object.into_iter().map(|(id, moves)| self.move_in_order(id, moves)));
        stream::iter(sequences).buffer_unordered(LOOKUPS_MAX).collect::<()>().await;
    }

    async fn move_in_order(&self, id: ObjectId, moves: Vec<(&mut MoveResult, Spot)>) {
        // A live move has no idempotency key.
        let mut cx = self.cx;
        cx.trace.idempotency_key = None;
        let mut sequence = MoveSequence::default();
        for (result, spot) in moves {
            let write = Write::move_to(Some(Report::now(spot)), None, ExpiryChange::Keep, false);
            let outcome = match sequence.failure() {
                Some(failure) => failure,
                None => {
                    self.run_op(cx, &id, write.into(), Some(OpMode::Fast), &ResponseBudget::new(0))
                        .await
                }
            };
            sequence.record(&outcome);
            *result = outcome.written().map(|written| written.version().unwrap_or_default());
        }
    }

    /// Finds an object as a fast write does.
    async fn look_up(&self, id: ObjectId) -> Result<KnownObject, ServiceError> {
        let (writes, change) = (&self.service.writes, Move::default().into());
        let current = writes.current_value(self.from, self.cx, &id, &change).await?;
        // A cached object may have a delete in the outbox.
        let mut current = current.merged(writes.store.outbox_entry(&id)?.unwrap_or_default());
        if writes.is_stale(self.from, self.cx, &id, &change, &current).await {
            let (object, _) = Box::pin(writes.reads.read_safe(self.from, self.cx, &id)).await?;
            // The object was created again, so its next moves need no quorum.
            if let Some(object) = &object {
                let written = Written::Stored { version: object.version, created: false };
                writes.reads.session.lock().on_chosen(&id, written);
            }
            current = object.map_or(Value::Absent, Value::Live);
        }
        let object = current.live(self.service.system.clock.wall()).ok_or(WriteRefusal::Missing)?;
        let at = object.position.as_ref().and_then(|it| it.spot.as_ref()).map(|spot| spot.at);
        let home = writes.homes.remote_hint(&id);
        let version = current.latest_version().unwrap_or_default();
        let is_from_device = current.clock_version() != Some(version);
        Ok(KnownObject { home, at, persisted: at, version, is_from_device })
    }
}
