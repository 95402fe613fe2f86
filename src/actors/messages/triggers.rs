//! The messages of the `triggers` actor.

use std::time::Duration;

use crate::rpc::handler::PeerMessage;
use nomad_core::{
    model::{node_id::NodeId, object::ObjectId},
    trigger::{DispatcherEvent, RULES_MAX, TriggerRequest, TriggerResponse},
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

#[derive(Debug)]
pub enum TriggersMsg {
    /// Tell: subjects were stored or chosen, or rules or fences have changed.
    Changed(DispatcherEvent),
    /// Tell: a subject is forgotten, so its recent events are no longer shown.
    Forget(ObjectId),
    /// Ask: a request of this node or another. The response is `None` if it has failed.
    Request { request: TriggerRequest, reply: Reply<Option<TriggerResponse>> },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<Completion>),
}

/// The result of an effect.
#[derive(Debug)]
pub struct Completion(pub(crate) DispatcherEvent);

impl Traceable for Completion {
    fn kind(&self) -> &'static str {
        (&self.0).into()
    }

    fn object(&self) -> Option<&ObjectId> {
        match &self.0 {
            DispatcherEvent::Finished { id, .. }
            | DispatcherEvent::Acknowledged { id, .. }
            | DispatcherEvent::Flushed { id, .. }
            | DispatcherEvent::Posted { id, .. } => Some(id),
            _ => None,
        }
    }
}

impl Traceable for TriggersMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Changed(event) => event.into(),
            Self::Forget(_) => "Forget",
            Self::Request { request, .. } => request.into(),
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        if let Self::Driver(driver_message) = self { driver_message.object() } else { None }
    }
}

actor_message!(TriggersMsg, completion: Completion, asks: Request);

impl PeerMessage for TriggersMsg {
    type Request = TriggerRequest;
    type Response = Option<TriggerResponse>;
    const SERVICE: Service = Service::Triggers;
    const BODY_BYTES_MAX: usize = RULES_MAX * (10 << 10);
    const TIMEOUT: Duration = Duration::from_secs(2);

    fn from_request(_: NodeId, request: TriggerRequest, reply: Reply<Self::Response>) -> Self {
        Self::Request { request, reply }
    }
}
