//! Port for communication between nodes: one long-lived stream per pair, with batched requests and
//! notifications.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use strum::FromRepr;
use thiserror::Error;

use nomad_core::{
    group::clock_skew::ClockSample,
    model::{node_id::NodeId, time::MonotonicUs, trace::TraceContext, wire::CommonVersion},
};

/// The service that a message is addressed to. The numbers are part of the wire format and must not
/// change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, FromRepr)]
#[repr(u32)]
pub enum Service {
    /// The group's log.
    Log = 1,
    /// Joining, leaving, health.
    Membership = 2,
    /// Replication of objects.
    Replica = 3,
    /// The ledger of which member has which object.
    Ledger = 4,
    /// Anti-entropy between replicas.
    Repair = 5,
    /// Listing of a member's objects.
    Listing = 6,
    /// Operations on objects whose home is another group. Open to all nodes of the network.
    Home = 7,
    /// Spatial queries across groups. Open to all nodes of the network.
    Spatial = 8,
    /// A group's replicas, members and listings. Open to all nodes of the network.
    Location = 9,
    /// The network table, between groups. Open to all nodes of the network.
    Network = 10,
    /// The network table and the scans for the directory, within a group.
    NetworkMember = 11,
    /// The change feed, within a group.
    Feed = 12,
    /// The change feed, between groups. Open to all nodes of the network.
    RemoteFeed = 13,
    /// Live moves for an object's replicas.
    Live = 14,
    /// Live moves for an object's home. Open to all nodes of the network.
    RemoteLive = 15,
    /// Revocations, within a group.
    Revocations = 16,
    /// Revocations, between groups. Open to all nodes of the network.
    RemoteRevocations = 17,
    /// Restarts of the members' publishers.
    Publisher = 18,
    /// The rules and events of triggers, within a group.
    Triggers = 19,
    /// The same between groups. Open to all nodes of the network.
    RemoteTriggers = 20,
}

impl Service {
    /// Returns whether the service is for nodes of other groups.
    pub fn is_between_groups(self) -> bool {
        matches!(
            self,
            Self::Home
                | Self::Spatial
                | Self::Location
                | Self::Network
                | Self::RemoteFeed
                | Self::RemoteLive
                | Self::RemoteRevocations
                | Self::RemoteTriggers
        )
    }
}

/// Failure of a request to another node.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LinkError {
    /// There is no link: nothing was sent.
    #[error("there is no link to {to}: {reason}")]
    Unreachable {
        /// The node or its address.
        to: String,
        reason: String,
    },
    /// The send queue is full: nothing was sent.
    #[error("the link to {to} is full: {waiting} messages are queued")]
    Full {
        to: String,
        /// Number of queued messages.
        waiting: usize,
    },
    /// The link broke before the response arrived: the outcome is unknown.
    #[error("the link to {to} broke before the response arrived")]
    Broken { to: String },
    /// No response within the timeout: the outcome is unknown.
    #[error("{to} did not answer within {limit:?}")]
    TimedOut { to: String, limit: Duration },
    /// The other node refused the request, or does not serve it.
    #[error("{to} refused: {reason}")]
    Refused { to: String, reason: String },
    /// The other node belongs to another network, uses another protocol version or has an
    /// unexpected identity.
    #[error("{to} is not one of ours: {reason}")]
    ForeignPeer {
        /// The node or its address.
        to: String,
        /// The mismatch.
        reason: String,
    },
}

/// Transport to other nodes.
pub trait PeerTransport: Send + Sync + 'static {
    /// Sets the nodes to maintain links to, with the addresses of their peer listeners. Other links
    /// are closed once idle.
    fn maintain(&self, peers: BTreeMap<NodeId, String>);

    /// Sends a request over a maintained link.
    fn ask(
        &self,
        to: NodeId,
        service: Service,
        trace: TraceContext,
        body: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Bytes, LinkError>>;

    /// Sends a notification over a maintained link. Even on success it may be lost.
    ///
    /// # Errors
    /// Fails without sending if there is no link or its queue is full.
    fn tell(
        &self,
        to: NodeId,
        service: Service,
        trace: TraceContext,
        body: Bytes,
    ) -> Result<(), LinkError>;

    /// Returns whether a link to this node is up.
    fn is_connected(&self, node: NodeId) -> bool;

    /// Sends a request to whichever node serves at `address`, the `host:port` of a peer listener.
    /// Returns the responder's id with the response. The link is closed once idle.
    fn ask_address(
        &self,
        address: String,
        service: Service,
        trace: TraceContext,
        body: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<(NodeId, Bytes), LinkError>>;

    /// Returns the wire version of the link to a node, if it is up.
    fn wire_version(&self, _: NodeId) -> Option<CommonVersion> {
        None
    }

    /// Refuses new links to nodes that do not speak this wire version.
    fn require_wire_version(&self, _: CommonVersion) {}

    /// Returns the stats of all links, including maintained ones that are down, sorted by node.
    fn link_stats(&self) -> Vec<LinkStats> {
        Vec::new()
    }
}

/// Establishes the links of a [`PeerTransport`]. Used by the actors that supervise the links.
pub trait LinkConnector: PeerTransport {
    /// Holds the link to a maintained node, whichever side opened it, and completes when it goes
    /// down. If there is no link, makes one attempt to connect to the address last given to
    /// `maintain`.
    ///
    /// Dropping the future closes the link, unless it is no longer maintained: then it may stay
    /// until idle.
    fn hold(&self, node: NodeId) -> BoxFuture<'static, LinkEnd>;
}

/// The result of [`LinkConnector::hold`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkEnd {
    /// How long the link was up; `None` if it could not be established.
    pub uptime: Option<Duration>,
    /// Why the link is down.
    pub error: LinkError,
}

/// Accepts the streams that other nodes open on the peer listener. `M` is the wire message type,
/// which the listener and the links know but the ports do not.
pub trait LinkAcceptor<M>: Send + Sync + 'static {
    /// Returns the maximum size of one encoded message.
    fn message_bytes_max(&self) -> usize;

    /// Takes the inbound stream and returns the outbound one, which ends with the link. `proven` is
    /// called once the peer is authenticated; until then the caller limits the inbound data.
    fn accept(
        &self,
        messages: BoxStream<'static, Result<M, String>>,
        proven: Box<dyn FnOnce() + Send>,
    ) -> BoxStream<'static, M>;
}

/// Opens streams to the peer listeners of other nodes, in place of TCP, TLS and HTTP/2.
pub trait LinkDialer<M>: Send + Sync + 'static {
    /// Connects to `address`, sends `messages` and returns the inbound stream. Dropping that closes
    /// the connection. The error is human-readable.
    fn dial(
        &self,
        address: &str,
        messages: BoxStream<'static, M>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<M, String>>, String>>;
}

/// Traffic of a link in one direction. Cumulative across reconnections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkFlow {
    /// Requests, responses and notifications.
    pub messages: u64,
    /// Total size of their bodies.
    pub bytes: u64,
    /// Number of batches that they were sent in.
    pub batches: u64,
}

/// Stats of one link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkStats {
    pub node: NodeId,
    /// The node's self-reported display name.
    pub name: Option<String>,
    /// Address of its peer listener, if this node was given it or opened the link.
    pub address: Option<String>,
    /// Whether the link is maintained.
    pub is_maintained: bool,
    /// When the link came up; `None` if it is down.
    pub up_since: Option<MonotonicUs>,
    /// The highest wire version that both nodes speak; `None` if the link is down.
    pub wire_version: Option<u32>,
    /// Whether this node opened the link.
    pub is_outbound: bool,
    /// Why the link is down, or last went down.
    pub reason: Option<String>,
    pub sent: LinkFlow,
    pub received: LinkFlow,
    /// Number of times that the link was re-established.
    pub reconnects: u64,
    /// Outbound messages rejected because the send queue was full.
    pub refused: u64,
    /// Inbound requests shed because too many were in flight.
    pub shed: u64,
    /// Inbound messages dropped for a checksum mismatch.
    pub checksum_failures: u64,
    /// Messages in the send queue.
    pub waiting: usize,
    /// Outbound requests awaiting a response.
    pub outbound_in_flight: usize,
    /// Inbound requests being processed.
    pub inbound_in_flight: usize,
    /// Round-trip time of requests, including the peer's processing time, smoothed as in TCP (RFC
    /// 6298, gain 1/8).
    pub round_trip_us: Option<u64>,
    /// The latest sample of the peer's wall clock, while the link is up.
    pub clock: Option<ClockSample>,
}

/// Handler for other nodes' messages; one per [`Service`].
pub trait PeerHandler: Send + Sync + 'static {
    /// Handles a request. `from` is authenticated by its key. An `Err` is the reason for refusing
    /// the request.
    fn handle_request(
        &self,
        from: NodeId,
        trace: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Handles a notification, which gets no response.
    fn handle_notification(&self, from: NodeId, trace: TraceContext, body: Bytes);
}

/// A change in the state of the links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkEvent {
    /// A link came up.
    Up(NodeId),
    /// A link went down, or a maintained one could not be established. Reported once per change.
    Down { node: NodeId, reason: String },
    /// The status of this node's clock relative to its peers has changed.
    Clock,
}
