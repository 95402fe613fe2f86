//! The messages of the `feed` actor.

use std::time::Duration;

use crate::rpc::handler::PeerMessage;
use nomad_core::{
    feed::{FeedRequest, FeedResponse, REQUEST_SCOPES_MAX},
    model::{node_id::NodeId, object::ObjectId},
    register::Value,
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

/// The timeout of a request to a feed, which includes the time that a poll waits.
pub const FEED_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub enum FeedMsg {
    /// Tell: rounds of this node have ended, or it has taken live moves.
    Reported,
    /// Ask: a subscriber's request.
    Request { request: FeedRequest, reply: Reply<FeedResponse> },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<Resolved>),
}

/// The end of a round that resolves an object, with the chosen value if it succeeded.
#[derive(Debug)]
pub struct Resolved(pub(crate) ObjectId, pub(crate) Option<Value>);

impl Traceable for Resolved {
    fn kind(&self) -> &'static str {
        "Resolved"
    }

    fn object(&self) -> Option<&ObjectId> {
        Some(&self.0)
    }
}

impl Traceable for FeedMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Reported => "Reported",
            Self::Request { request, .. } => request.into(),
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Driver(driver_message) => driver_message.object(),
            Self::Reported | Self::Request { .. } => None,
        }
    }
}

actor_message!(FeedMsg, completion: Resolved, asks: Request);

impl PeerMessage for FeedMsg {
    type Request = FeedRequest;
    type Response = FeedResponse;
    const SERVICE: Service = Service::Feed;
    const BODY_BYTES_MAX: usize = REQUEST_SCOPES_MAX * (ObjectId::BYTES_MAX + 128);
    const TIMEOUT: Duration = FEED_TIMEOUT;

    fn from_request(_: NodeId, request: FeedRequest, reply: Reply<FeedResponse>) -> Self {
        Self::Request { request, reply }
    }
}
