//! The messages of the `starts` actor.

use strum::IntoStaticStr;

use nomad_core::model::node_id::NodeId;
use nomad_runtime::actor_message;
use std::{collections::BTreeSet, sync::Arc};

/// A change in the boot registry that affects the registers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootEvent {
    /// Responses from this node that were already counted are now invalid (rule 19).
    Overtaken(NodeId),
    /// The new set of members that have acknowledged this node's boot.
    AcksChanged(BootAcks),
}

#[derive(Debug, IntoStaticStr)]
pub enum BootsMsg {
    /// Timer of the given generation: runs the periodic check.
    Tick(u64),
}

actor_message!(BootsMsg, kind: Into::into);

/// The members that count as having acknowledged this node's boot. `None` on the node's first boot,
/// which cannot have lost state and needs no acknowledgement.
pub type BootAcks = Option<Arc<BTreeSet<NodeId>>>;
