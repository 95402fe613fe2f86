//! The events and effects of the overlay's policy.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::UnreachableBootstrap;
use crate::{
    group::{advert::Seeker, founding::BootstrapNodes},
    model::node_id::NodeId,
    world::Position,
};

/// A multiaddr without a peer id. Only the swarm interprets it.
pub type OverlayAddress = Arc<str>;

/// Identifies a group search of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SearchId(pub u64);

/// A group discovery request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OverlayRequest {
    /// The position to search near.
    pub near: Position,
    /// Set if the requester is itself looking for a group.
    pub seeker: Option<Seeker>,
    /// Digest of the announcements that the requester has; `None` if it wants no relayed ones.
    pub digest: Option<u64>,
}

/// An address to dial, and the node expected there if it is known.
pub type ResolvedAddress = (OverlayAddress, Option<NodeId>);

/// `bootstrap` and `index` are positions in [`PolicyOptions::bootstrap`](super::PolicyOptions).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OverlayEvent {
    Tick,
    /// A search has started, or there is something to announce.
    Wake,
    /// mDNS has announced a node.
    Discovered {
        node: NodeId,
        addresses: Vec<OverlayAddress>,
    },
    /// Completes [`SwarmCommand::Resolve`].
    Resolved {
        index: usize,
        result: Result<Vec<ResolvedAddress>, String>,
    },
    /// A dial has failed, whether the policy or the swarm began it.
    DialFailed {
        bootstrap: Option<usize>,
        node: Option<NodeId>,
        failure: DialFailure,
    },
    /// One side does not accept the other's certificate. `is_lasting` if that takes a restart to
    /// change.
    HandshakeRefused {
        node: NodeId,
        is_lasting: bool,
    },
    /// A handshake has proved the peer's key.
    Connected {
        node: NodeId,
        bootstrap: Option<usize>,
    },
    /// The peer is a node of this network, and listens at these addresses.
    Identified {
        node: NodeId,
        addresses: Vec<OverlayAddress>,
    },
    /// The peer belongs to another network or version. `from` is its IP address.
    Foreign {
        node: NodeId,
        from: String,
        reason: String,
    },
    /// The last connection to the peer has ended.
    Closed {
        node: NodeId,
    },
    /// The peer has too many connections.
    CloseRequested {
        node: NodeId,
    },
    HolderMessage {
        node: NodeId,
        is_response: bool,
    },
    /// A holder request was not sent, because the node cannot be dialed.
    HolderUnreachable {
        node: NodeId,
    },
    /// A peer has entered the routing table.
    RoutesChanged,
    /// A Kademlia bootstrap has ended.
    Bootstrapped,
    /// A peer has subscribed to the announcements.
    Subscribed,
    /// Completes [`OverlayEffect::Announce`].
    Announced {
        is_delivered: bool,
    },
    /// The connection broke before the node responded to a search.
    SearchInterrupted {
        search: SearchId,
        node: NodeId,
    },
    /// Completes [`OverlayEffect::Sync`].
    Synced(SyncProgress),
}

/// `is_routed` is whether the dialed node is in the routing table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DialFailure {
    Unreachable {
        reason: String,
        is_routed: bool,
    },
    /// Another node listens there.
    WrongNode {
        address: OverlayAddress,
        found: Option<NodeId>,
        reason: String,
        is_routed: bool,
    },
    /// This node listens there.
    Itself {
        address: OverlayAddress,
    },
    /// The swarm gave up by itself, for example at its limit on connections.
    Denied {
        reason: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncStep {
    /// Compare digests.
    Compare,
    /// Pull the page after this super-peer.
    Pull { after: Option<NodeId> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncProgress {
    Failed,
    Done,
    /// The peer has more announcements, after this super-peer.
    More {
        after: Option<NodeId>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SwarmCommand {
    /// Look a bootstrap address up.
    Resolve {
        index: usize,
        text: String,
    },
    /// Dial, unless the node is connected or being dialed. Without addresses, use the known ones.
    Dial {
        node: Option<NodeId>,
        addresses: Vec<OverlayAddress>,
        bootstrap: Option<usize>,
    },
    Disconnect(NodeId),
    /// Close and refuse the node's connections.
    Block(NodeId),
    Unblock(NodeId),
    /// Offer a node to the routing table.
    AddRoute(NodeId, Vec<OverlayAddress>),
    RemoveRoute(NodeId),
    /// Look up this node, and then a key in each incomplete bucket.
    Bootstrap,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OverlayEffect {
    Swarm(SwarmCommand),
    /// Look up the `count` nodes closest to a key, only to refresh the routing table.
    Refresh {
        key: Vec<u8>,
        count: usize,
    },
    /// Send a holder request that does nothing.
    Probe(NodeId),
    /// Ask a peer to close the connection.
    RequestClose(NodeId),
    /// Send a search's request. `wants_relayed` asks for the peer's cached adverts too.
    Search {
        search: SearchId,
        node: NodeId,
        wants_relayed: bool,
    },
    Sync {
        node: NodeId,
        step: SyncStep,
    },
    /// Issue this node's advert again if that is due, or if `is_forced`.
    RepeatAdvert {
        is_forced: bool,
    },
    /// Gossip the pending announcement.
    Announce,
    /// Replace the peer cache.
    SavePeers(Vec<(NodeId, Vec<OverlayAddress>)>),
    /// The result of [`OverlayPolicy::connected`](super::OverlayPolicy::connected) has changed.
    ConnectedChanged,
    /// These known peers are unreachable now, and are skipped as holders.
    AbsentChanged(BTreeSet<NodeId>),
    /// The routing table has changed, and is complete enough to name holders.
    PublishKnownPeers,
    /// `is_trying` while an unconnected address is still within the discovery window.
    BootstrapChanged {
        unreachable: Vec<UnreachableBootstrap>,
        is_trying: bool,
    },
    BootstrapNodesChanged(BootstrapNodes),
    /// Count and log a refused node.
    Refused {
        node: NodeId,
        from: String,
        reason: String,
    },
}
