//! Port for the overlay's mechanisms: authenticated connections, requests, Kademlia's routing table
//! and lookups, and gossip. `nomad_core::overlay` decides how they are used.

use std::{
    any::Any,
    collections::BTreeSet,
    task::{Context, Poll},
};

use futures::future::BoxFuture;

use nomad_core::{
    group::advert::OverlayResponse,
    model::node_id::NodeId,
    overlay::{OverlayAddress, OverlayEvent, OverlayRequest, SwarmCommand},
    state_machine::Ticket,
};

/// Builds the swarm of each run of the overlay.
pub trait SwarmFactory: Send + Sync + 'static {
    /// Returns a swarm that listens, at the same addresses every time.
    fn open(&self) -> BoxFuture<'static, Result<Box<dyn Swarm>, String>>;
}

/// A running swarm. It makes progress while it is polled, and stops when it is dropped.
pub trait Swarm: Send + 'static {
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<SwarmEvent>;

    fn execute(&mut self, command: SwarmCommand);

    /// Sends a request, after dialing the node if necessary. Exactly one [`SwarmEvent::Response`]
    /// follows.
    fn request(&mut self, ticket: Ticket, to: NodeId, request: SwarmRequest);

    /// Sends a response, unless the requester is gone.
    fn respond(&mut self, responder: Responder, response: SwarmResponse);

    /// Starts a lookup of the `count` nodes closest to a key, at most a bucket's. Exactly one
    /// [`SwarmEvent::Found`] follows.
    fn find_closest(&mut self, ticket: Ticket, key: Vec<u8>, count: usize);

    /// Gossips a message. Returns whether it was sent to any peer.
    fn publish(&mut self, message: Vec<u8>) -> bool;

    /// Responds to a [`SwarmEvent::Gossip`].
    fn validate(&mut self, from: NodeId, message: &[u8], verdict: GossipVerdict);

    /// Returns the peers in the gossip mesh.
    fn mesh(&self) -> BTreeSet<NodeId>;

    /// Returns the nodes in the routing table.
    fn routes(&mut self) -> Vec<NodeId>;

    /// Returns this node's addresses. The first is the one to advertise.
    fn listens(&self) -> Vec<OverlayAddress>;

    /// Returns whether it discovers nodes by multicast DNS.
    fn is_multicast(&self) -> bool;
}

/// The swarm's handle of an inbound request. Dropping it fails the request.
pub type Responder = Box<dyn Any + Send>;

#[derive(Debug)]
pub enum SwarmRequest {
    /// For the groups near a position.
    Groups(OverlayRequest),
    /// A packet for a holder of objects.
    Holder(Vec<u8>),
    /// A packet that compares or pulls announcements.
    Adverts(Vec<u8>),
    /// To close the connection. It gets no response.
    Close,
}

/// The response to the [`SwarmRequest`] of the same name.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a response is moved once, and never stored")]
pub enum SwarmResponse {
    Groups(OverlayResponse),
    Holder(Vec<u8>),
    Adverts(Vec<u8>),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestFailure {
    #[error("the node cannot be dialed")]
    NotDialed,
    #[error("the connection was closed before the response arrived")]
    Disconnected,
    #[error("{0}")]
    Other(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GossipVerdict {
    Forward,
    Ignore,
    /// No correct peer sends it.
    Reject,
}

pub enum SwarmEvent {
    /// An event for the policy alone.
    Policy(OverlayEvent),
    Request {
        from: NodeId,
        request: SwarmRequest,
        responder: Responder,
    },
    Response {
        ticket: Ticket,
        from: NodeId,
        result: Result<SwarmResponse, RequestFailure>,
    },
    /// The nodes closest to a key, of those that responded. They can be dialed from now on.
    Found {
        ticket: Ticket,
        nodes: Vec<NodeId>,
    },
    /// A gossiped message that is new to this node.
    Gossip {
        from: NodeId,
        message: Vec<u8>,
    },
    ListensChanged,
    /// The swarm cannot go on.
    Ended {
        reason: String,
    },
}
