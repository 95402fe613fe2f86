//! Diagnostics of an object's location (home, replicas and holders), and manual transfers.

use std::sync::Arc;

use crate::{AdminCall, Location, ServiceError};
use nomad_core::{
    access::Verb,
    group::Settings,
    home::{GroupName, group_message::ObjectOp, remote_groups::ReplicaLocation},
    model::object::ObjectId,
    read::group_read::{GroupReadRequest, GroupReadResponse},
    register::{RegisterOutcome, error},
};

impl AdminCall<'_> {
    /// Looks up an object's home, replicas and holders. Fails if a group that is needed does not
    /// respond, so a location without a home or a transfer means that the object does not exist.
    pub async fn locate(&mut self, id: &ObjectId) -> Result<Location, ServiceError> {
        self.call.set_object(id);
        self.call.authorize(|access| access.check_locate(id))?;
        self.call.check(Verb::Read, id)?;
        let view = self.call.service.view.load_full();
        error::ensure_serving(&view)?;
        let (from, cx) = (Arc::clone(self.call.from), self.call.cx);
        let now = self.call.service.system.clock.wall();
        let mut location = self.call.service.writes.homes.locate(&from, cx, id, now).await?;
        let own = view.group().map_or("", |table| &*table.name);
        error::ensure_member(&self.call.service.view.load(), own)?;
        location.intent.take_if(|intent| self.call.check(Verb::Read, &intent.primary).is_err());
        let Some(home) = location.home.as_ref().map(|home| &home.group) else {
            return Ok(location);
        };
        location.replicas = match view.is_member_of(home) {
            true => self.call.service.reads.replicas(cx, id).await,
            false => self.remote_replicas(home, id).await,
        };
        Ok(location)
    }

    /// Transfers an object to the group `to`, waits until that is its home, and pins it there.
    ///
    /// # Errors
    /// Fails if the object does not exist, or if the transfer is not known to have completed.
    pub async fn move_home(&mut self, id: &ObjectId, to: GroupName) -> Result<(), ServiceError> {
        self.call.set_object(id);
        error::ensure_serving(&self.call.service.view.load())?;
        let homes = &self.call.service.writes.homes;
        homes.check_target(self.call.cx, id, &to).await?;
        let operation = ObjectOp::Transfer { to: Arc::clone(&to) };
        let ended = homes.run(self.call.from, self.call.cx, id, operation).await;
        let (ended, provenance) = ended.map_err(ServiceError::of_change)?;
        self.call.provenance = provenance;
        match ended {
            RegisterOutcome::Refused(refusal) => return Err(refusal.into()),
            ended => ended.done()?,
        }
        Ok(homes.pin(self.call.from, self.call.cx, id, &to).await?)
    }

    /// Asks an object's home for its replicas. Empty if the home does not respond.
    async fn remote_replicas(&self, home: &GroupName, id: &ObjectId) -> Vec<ReplicaLocation> {
        let response =
            self.call.read_group(self.call.cx, home, &GroupReadRequest::Replicas(id.clone())).await;
        let Some(GroupReadResponse::Replicas(mut replicas)) = response else { return Vec::new() };
        // The response is untrusted: cap it at the largest possible replica set.
        replicas.truncate(Settings::REPLICATION_FACTOR_MAX as usize);
        replicas
    }
}
