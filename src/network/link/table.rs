//! The link table: at most one open link per node. Reports each state change once.
//!
//! Senders read a lock-free snapshot; all other operations are rare and take a lock.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tracing::{debug, info};

use super::{
    counters::{Counters, Totals},
    link::Link,
};
use nomad_core::model::{node_id::NodeId, truncate::is_name};
use nomad_ports::peer_transport::{LinkEvent, LinkStats};

/// Receives link events in order. Called under the table's lock, so it must only forward the event.
pub type LinkSink = Arc<dyn Fn(LinkEvent) + Send + Sync>;

/// Per-peer state.
#[derive(Default)]
struct Peer {
    /// The address to dial, while the link is maintained.
    address: Option<String>,
    link: Option<Arc<Link>>,
    /// An address at which the peer was found during the current link, if the peer opened that
    /// link.
    observed_address: Option<String>,
    counters: Arc<Counters>,
    /// The last reported link state.
    reported_up: Option<bool>,
    reason: Option<String>,
    /// Display name.
    name: Option<String>,
}

/// Result of inserting a link into the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkAdmission {
    Admitted,
    /// Another link to the same node is open, and stays.
    Crossed,
    /// The limit on guest links is reached.
    Full,
}

pub(super) struct LinkTable {
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    open: ArcSwap<BTreeMap<NodeId, Arc<Link>>>,
    /// Incremented when the addresses change.
    address_changes: watch::Sender<u64>,
    guests_max: usize,
    sink: LinkSink,
    pub(super) totals: Arc<Totals>,
}

impl LinkTable {
    pub(super) fn new(guests_max: usize, sink: LinkSink) -> Self {
        Self {
            peers: Mutex::default(),
            open: ArcSwap::default(),
            address_changes: watch::channel(0).0,
            guests_max,
            sink,
            totals: Arc::default(),
        }
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.peers.lock()
    }

    /// Returns the open link to a node.
    pub(super) fn link(&self, node: NodeId) -> Option<Arc<Link>> {
        self.open.load().get(&node).cloned()
    }

    /// Returns the open link to the node at an address.
    pub(super) fn link_at(&self, address: &str) -> Option<Arc<Link>> {
        let peers = self.peers();
        let is_at_address = |peer: &&Peer| {
            let opened_to = peer.link.as_ref().and_then(|link| link.address.as_deref());
            [opened_to, peer.address.as_deref(), peer.observed_address.as_deref()]
                .contains(&Some(address))
        };
        peers.values().filter(is_at_address).find_map(|peer| peer.link.clone())
    }

    /// Returns the linked nodes whose address is known, with that address.
    pub(super) fn linked_addresses(&self) -> Vec<(NodeId, String)> {
        let address = |(node, peer): (&NodeId, &Peer)| {
            let dialed = peer.link.as_ref()?.address.as_ref();
            let known = peer.address.as_ref().or(dialed).or(peer.observed_address.as_ref());
            Some((*node, known?.clone()))
        };
        self.peers().iter().filter_map(address).collect()
    }

    /// Records the address of a linked node, so that later requests to that address reuse the link.
    pub(super) fn record_address(&self, node: NodeId, address: &str) {
        if let Some(peer) = self.peers().get_mut(&node) {
            peer.observed_address = peer.link.is_some().then(|| address.to_owned());
        }
    }

    /// Sets the nodes to maintain links to, with their addresses.
    pub(super) fn maintain(&self, maintained: BTreeMap<NodeId, String>) {
        let mut peers = self.peers();
        for (node, peer) in peers.iter_mut() {
            if !maintained.contains_key(node) {
                peer.address = None;
            }
        }
        for (node, address) in maintained {
            peers.entry(node).or_insert_with(|| self.new_peer()).address = Some(address);
        }
        peers.retain(|_, peer| peer.address.is_some() || peer.link.is_some());
        drop(peers);
        self.address_changes.send_modify(|times| *times += 1);
    }

    /// Returns the address of a maintained node.
    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        self.peers().get(&node).and_then(|peer| peer.address.clone())
    }

    /// Returns why a node's link is down.
    pub(super) fn down_reason(&self, node: NodeId) -> Option<String> {
        self.peers().get(&node).filter(|peer| peer.link.is_none())?.reason.clone()
    }

    /// Subscribes to address changes.
    pub(super) fn watch_addresses(&self) -> watch::Receiver<u64> {
        self.address_changes.subscribe()
    }

    /// Returns a node's counters, which survive reconnects while the node is maintained.
    pub(super) fn counters(&self, node: NodeId) -> Arc<Counters> {
        let known = self.peers().get(&node).map(|peer| Arc::clone(&peer.counters));
        known.unwrap_or_else(|| self.new_peer().counters)
    }

    fn new_peer(&self) -> Peer {
        let counters = Counters { totals: Arc::clone(&self.totals), ..Counters::default() };
        Peer { counters: Arc::new(counters), ..Peer::default() }
    }

    /// Inserts a link, unless it loses to an existing one or exceeds the guest limit.
    pub(super) fn insert(&self, link: &Arc<Link>) -> LinkAdmission {
        let mut peers = self.peers();
        let is_guest = |peer: &Peer| peer.link.is_some() && peer.address.is_none();
        let old = peers.get(&link.node).and_then(|peer| peer.link.clone());
        match &old {
            Some(old) if !link.origin.replaces(&old.origin) => return LinkAdmission::Crossed,
            Some(_) => {}
            None => {
                let is_maintained =
                    peers.get(&link.node).is_some_and(|peer| peer.address.is_some());
                let guests = peers.values().filter(|peer| is_guest(peer)).count();
                if !is_maintained && guests >= self.guests_max {
                    return LinkAdmission::Full;
                }
            }
        }
        let peer = peers
            .entry(link.node)
            .or_insert_with(|| Peer { counters: Arc::clone(&link.counters), ..Peer::default() });
        peer.link = Some(Arc::clone(link));
        (peer.observed_address, peer.reason) = (None, None);
        // The node may have become maintained during the handshake.
        peer.counters = Arc::clone(&link.counters);
        peer.counters.links.fetch_add(1, Relaxed);
        self.publish_snapshot(&peers);
        if let Some(old) = old {
            old.replace();
        }
        self.report_state(&mut peers, link.node, None);
        LinkAdmission::Admitted
    }

    /// Records the display name that a linked node sent.
    pub(super) fn set_name(&self, node: NodeId, name: &str) {
        if let Some(peer) = self.peers().get_mut(&node) {
            peer.name = is_name(name).then(|| name.to_owned());
        }
    }

    /// Removes a link that has ended.
    pub(super) fn remove(&self, link: &Arc<Link>, reason: &str) {
        let mut peers = self.peers();
        let Some(peer) = peers.get_mut(&link.node) else { return };
        if peer.link.as_ref().is_some_and(|open| Arc::ptr_eq(open, link)) {
            (peer.link, peer.observed_address) = (None, None);
            self.publish_snapshot(&peers);
            self.report_state(&mut peers, link.node, Some(reason));
        }
    }

    /// Reports a change of this node's clock status.
    pub(super) fn report_clock(&self) {
        let _in_order = self.peers();
        (self.sink)(LinkEvent::Clock);
    }

    /// Records a failed dial of a maintained link.
    pub(super) fn on_connect_failed(&self, node: NodeId, reason: &str) {
        let mut peers = self.peers();
        let is_down = peers.get(&node).is_some_and(|peer| peer.link.is_none());
        if is_down {
            self.report_state(&mut peers, node, Some(reason));
        }
    }

    fn publish_snapshot(&self, peers: &BTreeMap<NodeId, Peer>) {
        let open = |(node, peer): (&NodeId, &Peer)| Some((*node, peer.link.clone()?));
        self.open.store(Arc::new(peers.iter().filter_map(open).collect()));
    }

    /// Reports a link as up, or as down with `reason`, unless that state was reported last.
    fn report_state(&self, peers: &mut BTreeMap<NodeId, Peer>, node: NodeId, reason: Option<&str>) {
        let Some(peer) = peers.get_mut(&node) else { return };
        let is_up = reason.is_none();
        peer.reason = reason.map(str::to_owned).or(peer.reason.take());
        if peer.reported_up.replace(is_up) != Some(is_up) {
            let opened_here = peer.link.as_ref().is_some_and(|link| link.address.is_some());
            let why = reason.unwrap_or_default();
            // Guests connect at will and must not flood the log.
            match (peer.address.is_some(), is_up) {
                (true, true) => info!(peer = %node, opened_here, "a link is up"),
                (true, false) => info!(peer = %node, reason = why, "a link is down"),
                (false, _) => {
                    debug!(peer = %node, is_up, reason = why, "a guest's link has changed")
                }
            }
            (self.sink)(match reason {
                None => LinkEvent::Up(node),
                Some(reason) => LinkEvent::Down { node, reason: reason.to_owned() },
            });
        }
        peers.retain(|_, peer| peer.address.is_some() || peer.link.is_some());
    }

    /// Closes all open links.
    pub(super) fn close_all(&self, reason: &str) {
        let open = self.open.load_full();
        open.values().for_each(|link| link.close(reason));
    }

    pub(super) fn readings(&self) -> Vec<LinkStats> {
        let peers = self.peers();
        let read = |(node, peer): (&NodeId, &Peer)| {
            let (link, counters) = (peer.link.as_ref(), &peer.counters);
            let send_queue = link.map(|link| link.send_queue());
            LinkStats {
                node: *node,
                name: peer.name.clone(),
                address: link.and_then(|link| link.address.clone()).or(peer.address.clone()),
                is_maintained: peer.address.is_some(),
                up_since: link.map(|link| link.since),
                wire_version: link.map(|link| link.origin.wire_version),
                is_outbound: link.is_some_and(|link| link.address.is_some()),
                reason: peer.reason.clone(),
                sent: counters.sent.read(),
                received: counters.received.read(),
                reconnects: counters.links.load(Relaxed).saturating_sub(1),
                refused: counters.refused.load(Relaxed),
                shed: counters.shed.load(Relaxed),
                checksum_failures: counters.corrupted.load(Relaxed),
                waiting: send_queue.as_ref().map_or(0, |send_queue| send_queue.waiting()),
                outbound_in_flight: send_queue
                    .as_ref()
                    .map_or(0, |send_queue| send_queue.pending_count()),
                inbound_in_flight: link.map_or(0, |link| link.inbound.count()),
                round_trip_us: Some(counters.round_trip_us.load(Relaxed)).filter(|&us| us > 0),
                clock: link.and_then(|link| link.clock_sample()),
            }
        };
        peers.iter().map(read).collect()
    }
}
