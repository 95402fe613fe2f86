//! Spatial queries over all groups.

mod granted;
pub(crate) mod network_query;
mod scan;
mod shape_extents;
mod shape_hints;

use crate::{ServiceCall, ServiceError};
use nomad_core::{access::Verb, group::RetrievalMode, model::object::ObjectId, world::Area};

/// A spatial search.
pub struct SearchCall<'a> {
    pub(crate) call: &'a mut ServiceCall,
}

impl ServiceCall {
    pub fn search(&mut self) -> SearchCall<'_> {
        SearchCall { call: self }
    }
}

impl SearchCall<'_> {
    /// Reads a geofence's area.
    ///
    /// # Errors
    /// Fails if the caller may not read the object, it is absent, or its value is no shape.
    pub async fn geofence(
        &self,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<Area, ServiceError> {
        self.call.check(Verb::Read, id)?;
        let ((object, _), _) = self.call.fetch(id, Some(self.call.query_mode(mode))).await?;
        let geometry = self.call.service.view.load().world.geometry;
        self.call.service.map.geofences.area(geometry, id, object).await.map(Area::into_stored)
    }
}
