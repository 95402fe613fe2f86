//! The messages of the `outbox` actor.

use smallvec::SmallVec;
use strum::IntoStaticStr;
use thiserror::Error;

use nomad_core::{
    model::{
        change::{Applied, WriteRefusal},
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    outbox::{FastWrite, OutboxEvent, OutboxRefusal, Undrained},
    register::{CarriedState, GroupVersionVector, Value},
    salvage::OutboxItem,
};
use nomad_ports::object_store::StoreError;
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OutboxError {
    #[error(transparent)]
    Refused(OutboxRefusal),
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub type PutResult = Result<Result<Applied, WriteRefusal>, OutboxError>;

#[derive(Debug, IntoStaticStr)]
pub enum OutboxMsg {
    /// Ask: a fast write. Replies once it is durable on this node.
    Put { id: ObjectId, write: Box<FastWrite>, reply: Reply<PutResult> },
    /// Ask: queues a value from a former group. Replies once it, or a newer one, is durable on this
    /// node.
    Salvage {
        id: ObjectId,
        value: Value,
        /// The writes that the value includes, from that group and earlier ones.
        version_vector: GroupVersionVector,
        carried: Option<Box<CarriedState>>,
        reply: Reply<PutResult>,
    },
    /// Ask: replicates an object's entries at once: see [`OutboxEvent::Flush`]. Replies whether that has
    /// succeeded by `until`.
    Flush { id: ObjectId, until: MonotonicUs, reply: Reply<bool> },
    /// Ask: the version up to which this node will never submit another write (rule 12).
    Watermark {
        /// The watermark is durable and holds across restarts.
        reply: Reply<Result<Version, OutboxError>>,
    },
    /// Ask: refuses fast writes until this time. Replies with what is left, once that is known.
    Close { until: MonotonicUs, reply: Reply<Option<Undrained>> },
    /// Tell: undoes that.
    Reopen { until: MonotonicUs },
    /// Tell: merges may succeed again, so their backoff is skipped.
    RetryNow,
    /// Tell: a completion or tick.
    Driver(DriverMessage<OutboxCompletion>),
}

impl OutboxMsg {
    pub(crate) fn salvage(item: OutboxItem, reply: Reply<PutResult>) -> Self {
        let OutboxItem { key: id, value, version_vector, carried } = item;
        Self::Salvage { id, value, version_vector, carried: carried.map(Box::new), reply }
    }
}

/// The result of an effect.
#[derive(Debug)]
pub struct OutboxCompletion {
    /// The object concerned, for the trace.
    pub(crate) object_id: Option<ObjectId>,
    /// Several only for the writes of one job.
    pub(crate) events: SmallVec<OutboxEvent, 1>,
}

impl From<OutboxEvent> for OutboxCompletion {
    fn from(event: OutboxEvent) -> Self {
        Self { object_id: None, events: [event].into() }
    }
}

impl Traceable for OutboxCompletion {
    fn kind(&self) -> &'static str {
        match self.events.first() {
            Some(OutboxEvent::Merged { .. }) => "Merged",
            Some(OutboxEvent::Stored { .. }) => "Stored",
            Some(OutboxEvent::LoadFailed) => "LoadFailed",
            _ => "Loaded",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        self.object_id.as_ref()
    }

    fn detail(&self) -> String {
        match self.events.first() {
            Some(OutboxEvent::Merged { end, .. }) => format!("{end:?}"),
            Some(OutboxEvent::Stored { is_durable, .. }) => format!("durable: {is_durable}"),
            Some(OutboxEvent::Loaded { page }) => format!("{} entries", page.len()),
            _ => self.kind().to_owned(),
        }
    }
}

impl Traceable for OutboxMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Put { id, .. } | Self::Salvage { id, .. } | Self::Flush { id, .. } => Some(id),
            Self::Driver(driver_message) => driver_message.object(),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Put { write, .. } => {
                let FastWrite { change, seen: current, .. } = &**write;
                let condition = change.condition();
                let bytes = change.value_bytes();
                format!("{bytes} bytes, condition {condition:?}, seen {:?}", current.version())
            }
            Self::Driver(driver_message) => driver_message.detail(),
            _ => self.kind().to_owned(),
        }
    }
}

actor_message!(OutboxMsg, completion: OutboxCompletion, asks: Put | Salvage | Flush | Watermark);
