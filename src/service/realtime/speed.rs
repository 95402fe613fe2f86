//! The speed limit of a caller, and what a round needs to check it (watch rule 10).

use crate::{ServiceCall, ServiceError};
use nomad_actors::messages::live_positions::LivePositionsMsg;
use nomad_core::{
    model::{
        object::ObjectId,
        speed::{SpeedCheck, SpeedLimit, Waypoint},
    },
    register::error::ReplicationError,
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
        Ok(SpeedCheck { limit, known: self.own_waypoint(id).await? })
    }

    /// Returns the newest position of an object that this node knows without asking another.
    pub(super) async fn own_waypoint(
        &self,
        id: &ObjectId,
    ) -> Result<Option<Waypoint>, ServiceError> {
        let make = |reply| LivePositionsMsg::Locate { id: id.clone(), reply };
        let asked = self.service.realtime.live.ask(self.from, self.cx, make).await;
        Ok(asked.map_err(|_| ReplicationError::NotReady)?)
    }
}
