//! Port of the overlay network: discovery of peers and groups.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;

pub use nomad_core::{group::advert::FoundGroups, overlay::UnreachableBootstrap};
use nomad_core::{
    group::{
        advert::{GroupAdvert, Seeker, Whereabouts},
        advert_cache::ReceivedAdvert,
        credentials::GroupCredentials,
    },
    home::holder_message::HomeClaim,
    model::node_id::NodeId,
    world::Position,
};

/// The overlay's status on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OverlayState {
    /// This node's listen addresses, as multiaddrs with its peer id. The first is the one to
    /// advertise.
    pub listens: Vec<String>,
    /// The connected nodes.
    pub connected: Vec<NodeId>,
    /// Number of nodes rejected for another network name or protocol version.
    pub refused: u64,
    /// Number of advertisements dropped because they lack the required signatures.
    pub refused_adverts: u64,
    /// Bootstrap addresses that have been unreachable for at least the discovery window.
    pub unreachable_bootstrap: Vec<UnreachableBootstrap>,
}

/// The overlay network.
pub trait Overlay: Send + Sync + 'static {
    /// Advertises this node's group immediately, and then at an interval that grows with the number
    /// of groups; for super-peers. `None` withdraws the advertisement.
    ///
    /// The overlay sets the advertisement's `seq` and signs it with the node's key and the group's
    /// key.
    fn announce(&self, advert: Option<GroupAdvert>, credentials: Option<&GroupCredentials>);

    /// Sets whether this node is seeking a group. Its responses pass that on.
    fn seek(&self, seeker: Option<Seeker>);

    /// Sets this node's address and group. Its responses pass them on.
    fn announce_whereabouts(&self, whereabouts: Option<Whereabouts>);

    /// Queries the known nodes, and those discovered within `window`, for the groups near a
    /// position. Returns as soon as `enough` is satisfied, otherwise at the end of the window. The
    /// result has the newest advertisement of each group, nearest first.
    fn find(
        &self,
        near: Position,
        window: Duration,
        enough: Box<dyn Fn(&FoundGroups) -> bool + Send>,
    ) -> BoxFuture<'static, FoundGroups>;

    /// Returns the recent advertisements of all groups.
    fn adverts(&self) -> Vec<ReceivedAdvert>;

    /// Returns this node's own advertisement, while it is a super-peer.
    fn own_advert(&self) -> Option<GroupAdvert> {
        None
    }

    /// Returns the recently advertised groups, nearest first.
    fn known(&self, near: Position) -> Vec<GroupAdvert>;

    /// Returns the implied claims: one for each group, including this node's own, that has not
    /// published all its objects.
    fn unpublished(&self) -> Vec<HomeClaim>;

    /// Subscribes to a counter of new, repeated, withdrawn and expired advertisements.
    fn advert_changes(&self) -> watch::Receiver<u64>;

    /// Returns the overlay's status.
    fn state(&self) -> OverlayState;

    /// Returns the discovery mechanisms available to this node.
    fn sources(&self) -> OverlaySources;
}

/// The mechanisms by which a node can discover others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OverlaySources {
    /// None: there is no need to wait for discovery.
    Nothing,
    /// Multicast only: any node present responds quickly.
    Multicast,
    /// Also addresses from the configuration or the last run: nodes may take longer to respond.
    Addresses,
}

/// The overlay's event loop. A supervised actor runs it and restarts it when it ends.
pub trait OverlayRun: Send + Sync + 'static {
    /// Runs until dropped. Completes only on failure, with the reason. At most one run may be
    /// active.
    fn run(&self) -> BoxFuture<'static, String>;
}
