//! The touches of a stream's holds. `core::hold` decides when they run.

use crate::{ServiceCall, ServiceError, execute::PreparedWrite};
use nomad_core::{
    access::Verb,
    model::{
        change::{Change, WriteRefusal},
        hold::HoldStep,
        object::ObjectId,
        wire::Feature,
    },
    write::{OpMode, Plan},
};

impl ServiceCall {
    /// Checks that the caller may hold an object, and that the network can.
    pub async fn check_hold(&self, id: &ObjectId) -> Result<(), ServiceError> {
        self.check(Verb::Hold, id)?;
        self.authorize(|access| access.check_unreached(id, "hold it"))?;
        self.require(Feature::Guards, "a hold").await
    }

    /// Runs a touch of a hold. An end needs no grant, since the stream's credential may have expired.
    pub async fn touch_held(
        &mut self,
        id: &ObjectId,
        step: HoldStep,
        change: Change,
    ) -> Result<Result<(), WriteRefusal>, ServiceError> {
        self.set_object(id);
        if step != HoldStep::End {
            self.check_hold(id).await?;
        }
        if let Some(fault) = self.service.system.clock.fault() {
            return Err(ServiceError::Clock(fault));
        }
        let plan = Plan { grants: &[], mode: OpMode::Safe, is_promoted: false };
        let write = PreparedWrite { change, plan, is_creation_denied: false };
        let outcome = self.run_write(self.cx, id, write).await.swap_remove(0);
        Ok(outcome.written_or_refused()?.map(drop))
    }
}
