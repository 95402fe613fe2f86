//! The swarm's side of holder access: Kademlia lookups, holder requests, and the set of known
//! peers.

use std::{
    collections::{BTreeMap, HashMap},
    num::NonZeroUsize,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use libp2p::{
    PeerId, kad,
    request_response::{self, OutboundFailure, OutboundRequestId, ResponseChannel},
    swarm::dial_opts::{DialOpts, PeerCondition},
};
use tokio::{sync::oneshot, task::JoinSet};

use super::{event_loop::SwarmLoop, events::to_node_id, holder_service::HolderCall};
use nomad_core::{
    home::{
        holder_message::HolderRequest,
        known_peers::{BUCKET, KnownPeers, Neighborhood, is_partitioned},
    },
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
};

/// Limits on outbound requests and on lookups in flight.
const OUTBOUND_MAX: usize = 128;
const SEARCHES_MAX: usize = 32;
/// Maximum number of inbound requests in flight.
const INBOUND_MAX: usize = 512;
/// Lookup result size.
const FOUND_MAX: NonZeroUsize = NonZeroUsize::new(BUCKET).expect("a bucket is not empty");
/// Time a node may be absent before others replace it as a holder (home rule 15); it may only be
/// restarting.
const ABSENCE_GRACE_US: u64 = 10_000_000;
/// Time a possibly partitioned node keeps redialing its absent peers, before it forgets them and
/// hands their copies off.
const PARTITION_GRACE_US: u64 = 300_000_000;
/// A peer counts as reachable if it responded within the interval of probes plus this. The connection
/// alone detects a silent peer only after a minute.
const PROBE_TIMEOUT_US: u64 = 3_000_000;
/// Warm-up after the first contact, unless the Kademlia bootstrap ends earlier. Until then the node
/// names no holders, because it may know the wrong ones.
const WARMUP_US: u64 = 5_000_000;
/// Interval for redialing absent peers and probing connected ones.
const PROBE_INTERVAL_US: u64 = 2_000_000;
/// With many connections, the interval of probes is this much per peer. Overload makes peers absent,
/// so the probes must not add to it.
const PROBE_GAP_US: u64 = 250_000;

type HolderRpcEvent = request_response::Event<Vec<u8>, Vec<u8>>;

/// A peer that recently became unreachable.
struct AbsentPeer {
    since: MonotonicUs,
    next_dial: MonotonicUs,
}

/// Holder-related state of the swarm.
#[derive(Default)]
pub(super) struct HolderRpcState {
    asks: HashMap<OutboundRequestId, oneshot::Sender<Result<Vec<u8>, String>>>,
    searches: HashMap<kad::QueryId, (ObjectId, oneshot::Sender<()>)>,
    /// Inbound requests in flight.
    pub served: JoinSet<(ResponseChannel<Vec<u8>>, Vec<u8>)>,
    absent: BTreeMap<PeerId, AbsentPeer>,
    /// Time of the next probe of connected peers.
    next_probe: MonotonicUs,
    /// Whether the routing table has changed since the known peers were last built.
    is_stale: bool,
    begun: Option<MonotonicUs>,
    /// Time of the first contact with a peer.
    pub met: Option<MonotonicUs>,
    is_bootstrapped: bool,
}

impl SwarmLoop {
    /// Starts queued calls, up to the in-flight limits.
    pub(super) fn take_calls(&mut self) {
        while self.holder_state.asks.len() < OUTBOUND_MAX
            && self.holder_state.searches.len() < SEARCHES_MAX
        {
            match self.shared.holders.next_call() {
                Some(HolderCall::Find(id, reply)) => {
                    let key = id.as_str().as_bytes().to_vec();
                    let query = self.swarm.behaviour_mut().kad.get_n_closest_peers(key, FOUND_MAX);
                    self.holder_state.searches.insert(query, (id, reply));
                }
                Some(HolderCall::Ask(node, packet, reply)) => {
                    let Some(peer) = to_peer_id(node) else { continue };
                    let traffic = &self.shared.holders.traffic;
                    traffic.asked.fetch_add(1, Relaxed);
                    traffic.bytes_out.fetch_add(packet.len() as u64, Relaxed);
                    let ask = self.swarm.behaviour_mut().hold.send_request(&peer, packet);
                    self.holder_state.asks.insert(ask, reply);
                }
                None => return,
            }
        }
    }

    pub(super) fn on_holder_event(&mut self, event: HolderRpcEvent) {
        match event {
            HolderRpcEvent::Message { peer, message, .. } => match message {
                request_response::Message::Request { request, channel, .. } => {
                    self.on_holder_request(peer, request, channel);
                }
                request_response::Message::Response { request_id, response } => {
                    let (came, now) = (response.len() as u64, self.now());
                    if let Some(peer) = self.peers.get_mut(&peer) {
                        peer.responded_at = now;
                    }
                    self.shared.holders.traffic.bytes_in.fetch_add(came, Relaxed);
                    self.complete_request(request_id, Ok(response));
                }
            },
            HolderRpcEvent::OutboundFailure { peer, request_id, error, .. } => {
                if matches!(error, OutboundFailure::DialFailure) {
                    self.mark_absent(peer);
                }
                self.complete_request(request_id, Err(error.to_string()));
            }
            _ => {}
        }
    }

    fn on_holder_request(
        &mut self,
        id: PeerId,
        packet: Vec<u8>,
        channel: ResponseChannel<Vec<u8>>,
    ) {
        let Some(from) = self.requester(&id) else { return };
        if self.holder_state.served.len() >= INBOUND_MAX {
            return;
        }
        self.shared.holders.traffic.bytes_in.fetch_add(packet.len() as u64, Relaxed);
        let shared = Arc::clone(&self.shared);
        let served = async move { (channel, shared.serve_packet(from, packet).await) };
        self.holder_state.served.spawn(served);
    }

    pub(super) fn on_served(&mut self, (channel, response): (ResponseChannel<Vec<u8>>, Vec<u8>)) {
        self.shared.holders.traffic.bytes_out.fetch_add(response.len() as u64, Relaxed);
        // Fails only if the requester is gone.
        let _ = self.swarm.behaviour_mut().hold.send_response(channel, response);
    }

    fn complete_request(&mut self, ask: OutboundRequestId, response: Result<Vec<u8>, String>) {
        if let Some(reply) = self.holder_state.asks.remove(&ask) {
            let _ = reply.send(response);
        }
        self.take_calls();
    }

    pub(super) fn on_kad(&mut self, event: kad::Event) {
        match event {
            kad::Event::RoutingUpdated { .. } => self.holder_state.is_stale = true,
            kad::Event::OutboundQueryProgressed {
                result: kad::QueryResult::Bootstrap(_),
                step,
                ..
            } => self.holder_state.is_bootstrapped |= step.last,
            kad::Event::OutboundQueryProgressed { id, result, step, .. } if step.last => {
                let Some((object, reply)) = self.holder_state.searches.remove(&id) else { return };
                let found = match result {
                    kad::QueryResult::GetClosestPeers(Ok(found)) => found.peers,
                    kad::QueryResult::GetClosestPeers(Err(
                        kad::GetClosestPeersError::Timeout { peers, .. },
                    )) => peers,
                    _ => Vec::new(),
                };
                let nodes = found.iter().filter_map(|found| to_node_id(&found.peer_id));
                if let Some(neighborhood) = Neighborhood::new(&object, nodes) {
                    self.shared.holders.cache_lookup(self.now(), neighborhood);
                }
                // Kademlia forgets the addresses of the peers for which its buckets have no space.
                for kad::PeerInfo { peer_id, addrs } in found {
                    addrs
                        .into_iter()
                        .for_each(|address| self.swarm.add_peer_address(peer_id, address));
                }
                let _ = reply.send(());
                self.take_calls();
            }
            _ => {}
        }
    }

    /// Marks a peer as unreachable.
    pub(super) fn mark_absent(&mut self, peer: PeerId) {
        let since = self.now();
        let absent = AbsentPeer { since, next_dial: since.plus_us(PROBE_INTERVAL_US) };
        self.holder_state.absent.entry(peer).or_insert(absent);
        self.publish_absent();
    }

    pub(super) fn clear_absent(&mut self, peer: &PeerId) {
        if self.holder_state.absent.remove(peer).is_some() {
            self.publish_absent();
        }
    }

    /// Publishes the absent peers, which are skipped as holders.
    fn publish_absent(&self) {
        let absent = self.holder_state.absent.keys().filter_map(to_node_id).collect();
        *self.shared.holders.absent.lock() = absent;
    }

    /// Redials absent peers, and drops those whose grace period has expired.
    pub(super) fn check_absent(&mut self, now: MonotonicUs) {
        if self.holder_state.absent.is_empty() {
            return;
        }
        self.probe_connected(now);
        let ours = self.peers.values().filter(|peer| peer.node.is_some());
        let window_us = self.probe_interval_us() + PROBE_TIMEOUT_US;
        let (reachable, silent): (Vec<_>, Vec<_>) =
            ours.partition(|peer| now.since(peer.responded_at) < window_us);
        let may_be_partitioned =
            is_partitioned(reachable.len(), silent.len() + self.holder_state.absent.len());
        let absence_us = if may_be_partitioned { PARTITION_GRACE_US } else { ABSENCE_GRACE_US };
        let mut gone = Vec::new();
        for (peer, absent) in &mut self.holder_state.absent {
            if now.since(absent.since) >= absence_us {
                gone.push(*peer);
            } else if absent.next_dial <= now {
                absent.next_dial = now.plus_us(PROBE_INTERVAL_US);
                let back = DialOpts::peer_id(*peer)
                    .condition(PeerCondition::DisconnectedAndNotDialing)
                    .build();
                // Fails if a dial is already in progress.
                let _ = self.swarm.dial(back);
            }
        }
        for peer in gone {
            self.clear_absent(&peer);
            self.forget_route(&peer);
        }
    }

    fn probe_interval_us(&self) -> u64 {
        PROBE_INTERVAL_US.max(self.peers.len() as u64 * PROBE_GAP_US)
    }

    /// Probes all connected peers: while some are absent, partition detection needs to know whether
    /// the others respond.
    fn probe_connected(&mut self, now: MonotonicUs) {
        if now < self.holder_state.next_probe {
            return;
        }
        self.holder_state.next_probe = now.plus_us(self.probe_interval_us());
        let Ok(ping) = postcard::to_allocvec(&HolderRequest::Ping) else { return };
        for peer in self.connected() {
            self.swarm.behaviour_mut().hold.send_request(&peer, ping.clone());
        }
    }

    /// Removes a peer from the routing table.
    pub(super) fn forget_route(&mut self, peer: &PeerId) {
        self.swarm.behaviour_mut().kad.remove_peer(peer);
        self.holder_state.is_stale = true;
    }

    /// Publishes the known peers if they have changed, and drops abandoned transfers.
    pub(super) fn update_known_peers(&mut self, now: MonotonicUs) {
        self.shared.holders.chunks.lock().expire(now);
        let begun = *self.holder_state.begun.get_or_insert(now);
        let is_bootstrapped = self.holder_state.is_bootstrapped
            || self.holder_state.met.is_some_and(|met| now.since(met) >= WARMUP_US)
            || now.since(begun) >= PARTITION_GRACE_US;
        if !is_bootstrapped {
            return;
        }
        if std::mem::take(&mut self.holder_state.is_stale) {
            self.make_known_peers();
        }
        self.shared
            .holders
            .is_bootstrapped
            .send_if_modified(|known| !std::mem::replace(known, true));
    }

    fn make_known_peers(&mut self) {
        let kad = &mut self.swarm.behaviour_mut().kad;
        let mut nodes = Vec::new();
        for bucket in kad.kbuckets() {
            nodes.extend(bucket.iter().filter_map(|entry| to_node_id(entry.node.key.preimage())));
        }
        let known_peers = KnownPeers::new(self.shared.node, nodes);
        self.shared.holders.known_peers.send_if_modified(|known| {
            let is_new = **known != known_peers;
            if is_new {
                *known = Arc::new(known_peers);
            }
            is_new
        });
    }
}

fn to_peer_id(node: NodeId) -> Option<PeerId> {
    PeerId::from_bytes(&node.peer_id_bytes()).ok()
}
