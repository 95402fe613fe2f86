//! The moves of a caller with a speed limit that a round must check (watch rule 10).

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};

use super::live_moves::{LOOKUPS_MAX, MoveResult};
use crate::{ServiceCall, ServiceError, batch::ResponseBudget};
use nomad_actors::live_positions::{LivePositionsMsg, MoveRequest};
use nomad_core::{
    model::{
        moves::Report,
        object::ObjectId,
        position::Spot,
        speed::{SpeedCheck, SpeedLimit},
    },
    register::error::ReplicationError,
    write::{ExpiryChange, MoveSequence, Write, WriteMode},
};

impl ServiceCall {
    pub(crate) fn speed_limit(&self) -> Option<SpeedLimit> {
        let speed = self.access.as_ref()?.speed()?;
        Some(SpeedLimit::new(speed, self.service.view.load().world.geometry))
    }

    pub(crate) async fn speed_check(
        &self,
        id: &ObjectId,
        limit: SpeedLimit,
    ) -> Result<SpeedCheck, ServiceError> {
        let make = |reply| LivePositionsMsg::Locate { id: id.clone(), reply };
        let asked = self.service.realtime.live.ask(self.from, self.cx, make).await;
        Ok(SpeedCheck { limit, known: asked.map_err(|_| ReplicationError::NotReady)? })
    }

    /// Runs live moves as safe ones, because this node is no replica of their objects.
    pub(super) async fn move_in_rounds(&self, moves: Vec<(&mut MoveResult, MoveRequest)>) {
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
                    self.run_op(
                        cx,
                        &id,
                        write.into(),
                        Some(WriteMode::Safe),
                        &ResponseBudget::new(0),
                    )
                    .await
                }
            };
            sequence.record(&outcome);
            *result = outcome.written().map(|written| written.version().unwrap_or_default());
        }
    }
}
