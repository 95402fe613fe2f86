//! The messages of the `expiry` actor.

use strum::IntoStaticStr;

use nomad_ports::object_store::{StoreError, SweepResult};
use nomad_runtime::actor_message;

#[derive(Debug, IntoStaticStr)]
pub enum ExpiryMsg {
    /// Timer of the given generation: starts a sweep.
    Tick(u64),
    /// Tell: the result of one batch.
    Swept(Result<SweepResult, StoreError>),
}

actor_message!(ExpiryMsg, kind: Into::into);
