//! The messages of the `losses` actor.

use strum::IntoStaticStr;

use nomad_runtime::actor_message;

#[derive(Debug, IntoStaticStr)]
pub enum LossesMsg {
    /// Tell: the number of lost groups in the network table, once their slots are rebuilt.
    LostGroupsChanged(u32),
}

actor_message!(LossesMsg, kind: Into::into);
