//! The condition `near` and the grant `reach`: reads the positions that a round needs to check them (watch rule 11).

use futures::future::try_join;

use crate::{ServiceCall, ServiceError};
use nomad_core::{
    group::RetrievalMode,
    model::{
        conditional_change::Guard,
        near::{Anchor, Near, NearCheck},
        object::{ObjectId, Version},
        wire::Feature,
    },
    world::{Geometry, Position},
};

impl ServiceCall {
    /// Returns the guards of a write: its own condition, and its caller's reach.
    pub(crate) async fn near_guards(
        &self,
        id: &ObjectId,
        asked: Option<Near>,
        reach: Option<Near>,
    ) -> Result<Vec<Guard>, ServiceError> {
        let mut guards = Vec::new();
        if let Some(near) = asked {
            guards.push(Guard::Near(self.check_of_condition(id, near).await?));
        }
        if let Some(near) = reach {
            guards.push(Guard::Near(self.near_check(id, near).await?));
        }
        Ok(guards)
    }

    /// Authorizes and validates a client's condition, and reads its positions.
    pub(crate) async fn check_of_condition(
        &self,
        id: &ObjectId,
        near: Near,
    ) -> Result<NearCheck, ServiceError> {
        self.authorize(|access| access.check_near(id, &near))?;
        if !(near.distance.is_finite() && near.distance >= 0.0) {
            return Err(ServiceError::Distance(near.distance));
        }
        if let Anchor::Point(Position { x, y }) = near.anchor {
            self.service.view.load().world.position(x, y)?;
        }
        self.near_check(id, near).await
    }

    async fn near_check(&self, id: &ObjectId, near: Near) -> Result<NearCheck, ServiceError> {
        self.require(Feature::Guards, "near").await?;
        let centre = async {
            Ok(match &near.anchor {
                Anchor::Point(point) => Some(*point),
                Anchor::Object(other) => {
                    self.newest_position(other, RetrievalMode::Safe).await?.map(|(at, _)| at)
                }
            })
        };
        // The round has the committed position, so this read is only for a live one.
        let (centre, known) =
            try_join(centre, self.newest_position(id, RetrievalMode::Fast)).await?;
        let is_on_earth = self.service.view.load().world.geometry == Geometry::Earth;
        Ok(NearCheck { near, centre, known, is_on_earth })
    }

    async fn newest_position(
        &self,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Result<Option<(Position, Version)>, ServiceError> {
        let (object, ..) = self.read_current(id, Some(mode)).await?;
        let stored = object.and_then(|object| object.position);
        let stored = stored.map(|it| (it.spot.map(|spot| spot.at), it.version));
        // A live move that this node has taken may not have reached a replica yet.
        let own = self.own_waypoint(id).await?.filter(|_| stored.is_some());
        let own = own.map(|it| (Some(it.spot.at), it.version));
        let newest = own.into_iter().chain(stored).max_by_key(|(_, version)| *version);
        Ok(newest.and_then(|(at, version)| Some((at?, version))))
    }
}
