//! The swarm's part in finding and asking holders: searches in Kademlia, messages, and the roster of the nodes that are there.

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

use super::{
    desk::HolderCall,
    driver::{CONNECTED_KEPT, SwarmDriver},
    events::node_of,
};
use nomad_core::{
    home::{
        message::HolderRequest,
        roster::{Roster, holders_among, is_cut_off},
    },
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
};

/// The most messages of this node that wait for their answers, and the most searches under way.
const ASKS_MAX: usize = 128;
const SEARCHES_MAX: usize = 32;
/// The most messages of others that are being answered.
const SERVED_MAX: usize = 512;
/// How many nodes a search brings: the holders, and some for those of them that have gone.
const FOUND_MAX: NonZeroUsize = NonZeroUsize::new(8).expect("8 is above 0");
/// How long a node may be gone before others hold in its place (home rule 15): it may only be started again.
const ABSENCE_US: u64 = 10_000_000;
/// How long a node that may be cut off itself names the same holders as before, so that no claim is granted on either side that the other
/// one cannot know of.
const CUT_OFF_US: u64 = 300_000_000;
/// How long ago a node may have answered that counts as there. A silent one is found out by its connection only after a minute.
const ANSWERED_US: u64 = 5_000_000;
/// How long after its first contact a node only learns who is there, if its first search for neighbours does not end before. Until then it
/// names no holders: those it knows of may be the wrong ones.
const LEARNING_US: u64 = 5_000_000;
/// How often it is looked whether it is back, and whether the others are there.
const LOOK_PAUSE_US: u64 = 2_000_000;

type HoldEvent = request_response::Event<Vec<u8>, Vec<u8>>;

/// A node that was there a moment ago.
struct Absent {
    since: MonotonicUs,
    next_look: MonotonicUs,
}

/// What the swarm does about holders.
#[derive(Default)]
pub(super) struct HolderTalks {
    asks: HashMap<OutboundRequestId, oneshot::Sender<Result<Vec<u8>, String>>>,
    searches: HashMap<kad::QueryId, (ObjectId, oneshot::Sender<Vec<NodeId>>)>,
    /// Answers in the making.
    pub served: JoinSet<(ResponseChannel<Vec<u8>>, Vec<u8>)>,
    absent: BTreeMap<PeerId, Absent>,
    /// When the others are asked again whether they are there.
    next_call: MonotonicUs,
    /// Whether the routing table has changed since the roster was made.
    is_stale: bool,
    begun: Option<MonotonicUs>,
    /// When the first node was met.
    pub met: Option<MonotonicUs>,
    has_learnt: bool,
}

impl SwarmDriver {
    /// Begins what callers wait for, as much as may be under way.
    pub(super) fn take_calls(&mut self) {
        while self.holding.asks.len() < ASKS_MAX && self.holding.searches.len() < SEARCHES_MAX {
            match self.shared.holders.next_call() {
                Some(HolderCall::Find(id, reply)) => {
                    let key = id.as_str().as_bytes().to_vec();
                    let query = self.swarm.behaviour_mut().kad.get_n_closest_peers(key, FOUND_MAX);
                    self.holding.searches.insert(query, (id, reply));
                }
                Some(HolderCall::Ask(node, packet, reply)) => {
                    let Some(peer) = peer_of(node) else { continue };
                    let traffic = &self.shared.holders.traffic;
                    traffic.asked.fetch_add(1, Relaxed);
                    traffic.bytes_out.fetch_add(packet.len() as u64, Relaxed);
                    let ask = self.swarm.behaviour_mut().hold.send_request(&peer, packet);
                    self.holding.asks.insert(ask, reply);
                }
                None => return,
            }
        }
    }

    pub(super) fn on_hold(&mut self, event: HoldEvent) {
        match event {
            HoldEvent::Message { peer, message, .. } => match message {
                request_response::Message::Request { request, channel, .. } => {
                    self.on_asked(peer, request, channel);
                }
                request_response::Message::Response { request_id, response } => {
                    let (came, now) = (response.len() as u64, self.now());
                    if let Some(peer) = self.peers.get_mut(&peer) {
                        peer.answered = now;
                    }
                    self.shared.holders.traffic.bytes_in.fetch_add(came, Relaxed);
                    self.end_ask(request_id, Ok(response));
                }
            },
            HoldEvent::OutboundFailure { peer, request_id, error, .. } => {
                if matches!(error, OutboundFailure::DialFailure) {
                    self.is_absent(peer);
                }
                self.end_ask(request_id, Err(error.to_string()));
            }
            _ => {}
        }
    }

    fn on_asked(&mut self, id: PeerId, packet: Vec<u8>, channel: ResponseChannel<Vec<u8>>) {
        // One that is refused, or has not said who it is, gets no answer.
        let Some(from) = self.peers.get(&id).and_then(|peer| peer.node) else { return };
        if self.holding.served.len() >= SERVED_MAX {
            return;
        }
        self.shared.holders.traffic.bytes_in.fetch_add(packet.len() as u64, Relaxed);
        let shared = Arc::clone(&self.shared);
        let served = async move { (channel, shared.serve_packet(from, packet).await) };
        self.holding.served.spawn(served);
    }

    pub(super) fn on_served(&mut self, (channel, answer): (ResponseChannel<Vec<u8>>, Vec<u8>)) {
        self.shared.holders.traffic.bytes_out.fetch_add(answer.len() as u64, Relaxed);
        // One that has gone does not wait for it.
        let _ = self.swarm.behaviour_mut().hold.send_response(channel, answer);
    }

    fn end_ask(&mut self, ask: OutboundRequestId, answer: Result<Vec<u8>, String>) {
        if let Some(reply) = self.holding.asks.remove(&ask) {
            let _ = reply.send(answer);
        }
        self.take_calls();
    }

    pub(super) fn on_kad(&mut self, event: kad::Event) {
        match event {
            kad::Event::RoutingUpdated { .. } => self.holding.is_stale = true,
            kad::Event::OutboundQueryProgressed {
                result: kad::QueryResult::Bootstrap(_),
                step,
                ..
            } => self.holding.has_learnt |= step.last,
            kad::Event::OutboundQueryProgressed { id, result, step, .. } if step.last => {
                let Some((object, reply)) = self.holding.searches.remove(&id) else { return };
                let found = match result {
                    kad::QueryResult::GetClosestPeers(Ok(found)) => found.peers,
                    kad::QueryResult::GetClosestPeers(Err(
                        kad::GetClosestPeersError::Timeout { peers, .. },
                    )) => peers,
                    _ => Vec::new(),
                };
                let found = found.iter().filter_map(|found| node_of(&found.peer_id));
                let nodes = found.chain([self.shared.node]);
                let _ = reply.send(holders_among(&object, nodes));
                self.take_calls();
            }
            _ => {}
        }
    }

    // ---- who is there ----

    /// Takes note that a node cannot be reached now.
    pub(super) fn is_absent(&mut self, peer: PeerId) {
        // A network so large that connections are closed for their number: there, a closed one means nothing.
        if self.connected().len() < CONNECTED_KEPT {
            let since = self.now();
            let absent = Absent { since, next_look: since.plus_us(LOOK_PAUSE_US) };
            self.holding.absent.entry(peer).or_insert(absent);
            self.tell_absent();
        }
    }

    pub(super) fn is_back(&mut self, peer: &PeerId) {
        if self.holding.absent.remove(peer).is_some() {
            self.tell_absent();
        }
    }

    /// Lets reads know who cannot be reached.
    fn tell_absent(&self) {
        let absent = self.holding.absent.keys().filter_map(node_of).collect();
        self.shared.holders.presence.lock().miss(absent);
    }

    /// Looks for those who are absent, and goes on without those who stay away.
    pub(super) fn look_for_absent(&mut self, now: MonotonicUs) {
        if self.holding.absent.is_empty() {
            return;
        }
        self.call_others(now);
        let ours = self.peers.values().filter(|peer| peer.node.is_some());
        let (there, silent): (Vec<_>, Vec<_>) =
            ours.partition(|peer| now.since(peer.answered) < ANSWERED_US);
        let is_cut_off = is_cut_off(there.len(), silent.len() + self.holding.absent.len());
        let absence_us = if is_cut_off { CUT_OFF_US } else { ABSENCE_US };
        let mut gone = Vec::new();
        for (peer, absent) in &mut self.holding.absent {
            if now.since(absent.since) >= absence_us {
                gone.push(*peer);
            } else if absent.next_look <= now {
                absent.next_look = now.plus_us(LOOK_PAUSE_US);
                let back = DialOpts::peer_id(*peer)
                    .condition(PeerCondition::DisconnectedAndNotDialing)
                    .build();
                // One that is being dialled is looked for already.
                let _ = self.swarm.dial(back);
            }
        }
        for peer in gone {
            self.is_back(&peer);
            self.forget_route(&peer);
        }
    }

    /// Asks all connected nodes for an answer: while some are gone, it matters whether the others are there.
    fn call_others(&mut self, now: MonotonicUs) {
        if now < self.holding.next_call {
            return;
        }
        self.holding.next_call = now.plus_us(LOOK_PAUSE_US);
        // To tell nothing is the shortest question.
        let Ok(nothing) = postcard::to_allocvec(&HolderRequest::Losses(Vec::new())) else { return };
        for peer in self.connected() {
            self.swarm.behaviour_mut().hold.send_request(&peer, nothing.clone());
        }
    }

    /// Takes a node out of the routing table.
    pub(super) fn forget_route(&mut self, peer: &PeerId) {
        self.swarm.behaviour_mut().kad.remove_peer(peer);
        self.holding.is_stale = true;
    }

    /// Tells others which nodes there are, if that has changed.
    pub(super) fn update_roster(&mut self, now: MonotonicUs) {
        let begun = *self.holding.begun.get_or_insert(now);
        let has_learnt = self.holding.has_learnt
            || self.holding.met.is_some_and(|met| now.since(met) >= LEARNING_US)
            || now.since(begun) >= CUT_OFF_US;
        if !has_learnt {
            return;
        }
        if std::mem::take(&mut self.holding.is_stale) {
            self.make_roster();
        }
        self.shared.holders.has_learnt.send_if_modified(|known| !std::mem::replace(known, true));
    }

    fn make_roster(&mut self) {
        let kad = &mut self.swarm.behaviour_mut().kad;
        let mut nodes = Vec::new();
        for bucket in kad.kbuckets() {
            nodes.extend(bucket.iter().filter_map(|entry| node_of(entry.node.key.preimage())));
        }
        let (now, desk) = (self.now(), &self.shared.holders);
        let roster = Roster::new(self.shared.node, nodes);
        desk.roster.send_if_modified(|known| {
            let is_new = **known != roster;
            if is_new {
                let before = std::mem::replace(known, Arc::new(roster));
                // The first ones are those that this node meets, not those that come.
                if *desk.has_learnt.borrow() {
                    desk.presence.lock().change(now, before, known);
                }
            }
            is_new
        });
    }
}

fn peer_of(node: NodeId) -> Option<PeerId> {
    PeerId::from_bytes(&node.peer_id_bytes()).ok()
}
