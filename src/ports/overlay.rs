//! The network around the group: finds other nodes, answers which groups are near.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;

pub use nomad_core::group::advert::FoundGroups;
use nomad_core::{
    group::{
        advert::{GroupAdvert, Seeker, Whereabouts},
        credentials::GroupCredentials,
        directory::ReceivedAdvert,
    },
    home::holder_message::HomeClaim,
    model::{node_id::NodeId, time::MonotonicUs},
    world::Position,
};

/// How the network looks from here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OverlayState {
    /// Where this node listens, as multiaddrs with its peer id; the first is the one to give to others.
    pub listens: Vec<String>,
    /// The nodes that it is connected to.
    pub connected: Vec<NodeId>,
    /// How many nodes were refused: of another network, or of another protocol version.
    pub refused: u64,
    /// How many offers were dropped because those who may make them have not signed them.
    pub refused_adverts: u64,
    /// The configured places that did not answer for the whole of the discovery window, or longer.
    pub unreachable_bootstrap: Vec<UnreachableBootstrap>,
}

/// A configured place at which no node answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreachableBootstrap {
    /// As it is configured.
    pub address: String,
    /// Since when it is tried in vain.
    pub since: MonotonicUs,
    /// What came of the last try.
    pub reason: String,
}

/// The network.
pub trait Overlay: Send + Sync + 'static {
    /// Announces this node's group, at once and then again and again, until it is called with `None`, which tells the
    /// network that the group is not to be had here any more. For super-peers. The overlay sets the offer's `seq`, and signs it
    /// with the node's key and the one in the group's deed.
    fn announce(&self, advert: Option<GroupAdvert>, credentials: Option<&GroupCredentials>);

    /// Says whether this node looks for a group, which its answers tell others.
    fn seek(&self, seeker: Option<Seeker>);

    /// Says where this node can be reached and to which group it belongs, which its answers tell others.
    fn announce_whereabouts(&self, whereabouts: Option<Whereabouts>);

    /// Asks the nodes it knows (or finds within `window`) for the groups near a position, and gathers what they answer.
    /// Returns as soon as `enough` says so, else at the end of the window. Offers come merged: the newest of each group,
    /// nearest first.
    fn find(
        &self,
        near: Position,
        window: Duration,
        enough: Box<dyn Fn(&FoundGroups) -> bool + Send>,
    ) -> BoxFuture<'static, FoundGroups>;

    /// Returns all groups that this node has heard of lately.
    fn adverts(&self) -> Vec<ReceivedAdvert>;

    /// Returns the groups that this node has heard of lately, nearest first, as many as one answer names.
    fn known(&self, near: Position) -> Vec<GroupAdvert>;

    /// Returns the entries that stand for every object: those of the groups, this node's own too, that have not published all that they have.
    fn unpublished(&self) -> Vec<HomeClaim>;

    /// Counts how often these groups have changed.
    fn advert_changes(&self) -> watch::Receiver<u64>;

    /// Returns how the network looks from here.
    fn state(&self) -> OverlayState;

    /// Tells by what this node can find others.
    fn sources(&self) -> OverlaySources;
}

/// By what a node can find others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OverlaySources {
    /// By nothing: it need not wait for anybody.
    Nothing,
    /// By multicast alone: whoever is there answers soon.
    Multicast,
    /// By addresses too, of its configuration or of its last run: whoever is there may take longer.
    Addresses,
}

/// What runs the network. A supervised actor owns the run, and starts it again when it has ended.
pub trait OverlayRun: Send + Sync + 'static {
    /// Runs until it is dropped. Ends of itself only when it fails, and says why. One run at a time.
    fn run(&self) -> BoxFuture<'static, String>;
}
