//! The messages of the `local_store` actor.

use super::expiry::ExpiryMsg;
use nomad_core::model::{change::Change, object::ObjectId};
use nomad_ports::object_store::{Tier, WriteResult};
use nomad_runtime::{Address, Reply, Traceable, actor_message};

#[derive(Debug)]
pub enum LocalStoreMsg {
    /// Ask: applies a change if its condition holds, and replies once it is durable.
    Write { tier: Tier, id: ObjectId, change: Change, reply: Reply<WriteResult> },
    /// Tell: removes up to `limit` expired objects and sends the result to `to`.
    Sweep { limit: usize, to: Address<ExpiryMsg> },
}

impl Traceable for LocalStoreMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Write { change: Change::Delete { .. }, .. } => "Delete",
            Self::Write { change: Change::Moves(_), .. } => "Move",
            Self::Write { .. } => "Write",
            Self::Sweep { .. } => "Sweep",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Write { id, .. } => Some(id),
            Self::Sweep { .. } => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Write { tier, change, .. } => {
                let condition = change.condition();
                format!("{tier:?} tier, {} bytes, condition {condition:?}", change.value_bytes())
            }
            Self::Sweep { limit, .. } => format!("at most {limit}"),
        }
    }
}

actor_message!(LocalStoreMsg, asks: Write);
