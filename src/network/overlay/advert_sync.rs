//! Anti-entropy of the advert cache: a node pulls the announcements that gossip did not bring it,
//! because it has just started, was cut off, or a message was lost.
//!
//! It compares a digest with a newly connected peer, and periodically with a random one. Equal
//! digests end the exchange, so its idle cost is the same in a network of any size.

use std::collections::BTreeSet;

use libp2p::{
    PeerId,
    request_response::{Event, Message, OutboundRequestId, ResponseChannel},
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{event_loop::SwarmLoop, events::to_node_id, state::SharedOverlayState};
use nomad_core::{
    group::{
        advert::ADVERTS_MAX, advert_cache::SUPER_PEERS_MAX, advert_signature::SignedAdvert,
        announcement::Announcement,
    },
    model::{node_id::NodeId, time::MonotonicUs},
};

/// Interval between comparisons with a random peer.
const SYNC_INTERVAL_US: u64 = 15_000_000;
/// Minimum interval between comparisons with new peers.
const SYNC_GAP_US: u64 = 1_000_000;
/// Delay after a failed exchange.
const RETRY_US: u64 = 3_000_000;
/// Maximum number of requests in one exchange: the comparison, and the pages of a full cache.
const REQUESTS_MAX: usize = SUPER_PEERS_MAX / ADVERTS_MAX + 2;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SyncRequest {
    /// Asks whether the peer has other announcements than the requester.
    Compare {
        digest: u64,
        /// The requester's boot id, if it leads a group.
        boot: Option<u64>,
    },
    /// Asks for a page of announcements, ordered by super-peer.
    Pull {
        after: Option<NodeId>,
        /// Fingerprints of those that the requester has.
        known: BTreeSet<u64>,
    },
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SyncResponse {
    /// At most [`ADVERTS_MAX`], each with its remaining lifetime in microseconds.
    pub announcements: Vec<(Announcement, u64)>,
    /// Whether the requester should pull (again).
    pub has_more: bool,
    /// An advert in the requester's name from another boot, which may reveal a clone.
    pub other_boot: Option<SignedAdvert>,
}

/// The requester's side. One exchange runs at a time.
#[derive(Default)]
pub(super) struct AdvertSync {
    exchange: Option<Exchange>,
    /// The most recently connected peer, until it is compared with.
    new_peer: Option<PeerId>,
    started_at: Option<MonotonicUs>,
    next_at: MonotonicUs,
}

struct Exchange {
    peer: PeerId,
    in_flight: Option<OutboundRequestId>,
    /// The last super-peer of the previous page.
    after: Option<NodeId>,
    requests: usize,
}

fn fingerprint(announcement: &Announcement) -> u64 {
    xxh3_64_with_seed(announcement.super_peer().key(), announcement.seq())
}

impl SharedOverlayState {
    /// Calls `visit` with each announcement that this node has, including its own, and its
    /// remaining lifetime. Skips those of `requester`, which does not cache its own.
    fn visit_announcements(&self, requester: NodeId, mut visit: impl FnMut(&Announcement, u64)) {
        let now = self.clock.monotonic();
        let own = self.own().latest(now);
        let cache = self.cache.lock();
        let own = own.iter().map(|(announcement, remaining_us)| (announcement, *remaining_us));
        for (announcement, remaining_us) in cache.announcements(now).chain(own) {
            if announcement.super_peer() != requester {
                visit(announcement, remaining_us);
            }
        }
    }

    /// Returns a digest that is equal on both sides if `requester` lacks nothing.
    pub fn digest(&self, requester: NodeId) -> u64 {
        let mut digest = 0;
        self.visit_announcements(requester, |announcement, _| digest ^= fingerprint(announcement));
        digest
    }

    pub fn compare_request(&self) -> SyncRequest {
        let boot = self.own().advert().map(|_| self.boot());
        SyncRequest::Compare { digest: self.digest(self.node), boot }
    }

    pub fn pull_request(&self, after: Option<NodeId>) -> SyncRequest {
        let mut known = BTreeSet::new();
        self.visit_announcements(self.node, |announcement, _| {
            if Some(announcement.super_peer()) > after {
                known.insert(fingerprint(announcement));
            }
        });
        SyncRequest::Pull { after, known }
    }

    pub fn serve_sync(&self, from: NodeId, request: &SyncRequest) -> SyncResponse {
        match request {
            SyncRequest::Compare { digest, boot } => {
                let has_more = *digest != self.digest(from);
                let is_other_boot = |signed: &&SignedAdvert| {
                    boot.zip(signed.signature.as_ref()).is_some_and(|(boot, it)| it.boot != boot)
                };
                let (now, cache) = (self.clock.monotonic(), self.cache.lock());
                let other_boot = cache.by_super_peer(now, from).find(is_other_boot).cloned();
                SyncResponse { announcements: Vec::new(), has_more, other_boot }
            }
            SyncRequest::Pull { after, known } => {
                let mut page = Vec::new();
                self.visit_announcements(from, |announcement, remaining_us| {
                    let super_peer = announcement.super_peer();
                    let is_missing =
                        Some(super_peer) > *after && !known.contains(&fingerprint(announcement));
                    // This node's own comes out of order, and may belong on a page that is full.
                    if is_missing && (page.len() <= ADVERTS_MAX || super_peer == self.node) {
                        page.push((announcement.clone(), remaining_us));
                    }
                });
                page.sort_by_key(|(announcement, _)| announcement.super_peer());
                let has_more = page.len() > ADVERTS_MAX;
                page.truncate(ADVERTS_MAX);
                SyncResponse { announcements: page, has_more, other_boot: None }
            }
        }
    }

    /// Stores a peer's response, up to the first invalid announcement. Returns whether to pull
    /// again.
    pub fn on_sync_response(&self, from: NodeId, response: SyncResponse) -> bool {
        let now = self.clock.monotonic();
        let is_valid = |it: &Announcement| self.verifier.lock().verify_requested(now, from, it);
        if let Some(signed) = response.other_boot
            && signed.advert.super_peer == self.node
            && is_valid(&Announcement::Advert(signed.clone()))
        {
            self.on_own_advert(&signed);
        }
        for (announcement, remaining_us) in response.announcements.into_iter().take(ADVERTS_MAX) {
            if announcement.super_peer() == self.node || !is_valid(&announcement) {
                return false;
            }
            self.store(announcement, Some(remaining_us));
        }
        response.has_more
    }
}

impl SwarmLoop {
    pub(super) fn sync_with_new_peer(&mut self, peer: PeerId) {
        self.sync.new_peer = Some(peer);
        self.run_sync();
    }

    /// Requests the next page, or starts an exchange that is due.
    pub(super) fn run_sync(&mut self) {
        let now = self.now();
        let (peer, request) = match &self.sync.exchange {
            Some(Exchange { in_flight: Some(_), .. }) => return,
            Some(exchange) => (exchange.peer, self.shared.pull_request(exchange.after)),
            None => match self.next_sync_peer(now) {
                Some(peer) => (peer, self.shared.compare_request()),
                None => return,
            },
        };
        // Encoding cannot fail: the request is numbers only.
        let packet = postcard::to_allocvec(&request).unwrap_or_default();
        let id = self.swarm.behaviour_mut().sync.send_request(&peer, packet);
        let new = Exchange { peer, in_flight: None, after: None, requests: 0 };
        let exchange = self.sync.exchange.get_or_insert(new);
        (exchange.in_flight, exchange.requests) = (Some(id), exchange.requests + 1);
    }

    fn next_sync_peer(&mut self, now: MonotonicUs) -> Option<PeerId> {
        let is_early = self.sync.started_at.is_some_and(|at| now.since(at) < SYNC_GAP_US);
        if is_early || (self.sync.new_peer.is_none() && now < self.sync.next_at) {
            return None;
        }
        let connected = self.connected();
        let new_peer = self.sync.new_peer.take().filter(|peer| connected.contains(peer));
        let index = self.random().checked_rem(connected.len() as u64)?;
        (self.sync.started_at, self.sync.next_at) = (Some(now), now.plus_us(SYNC_INTERVAL_US));
        new_peer.or_else(|| connected.into_iter().nth(index as usize))
    }

    pub(super) fn on_sync_event(&mut self, event: Event<Vec<u8>, Vec<u8>>) {
        match event {
            Event::Message { peer, message: Message::Request { request, channel, .. }, .. } => {
                self.on_sync_request(peer, &request, channel);
            }
            Event::Message { message: Message::Response { request_id, response }, .. } => {
                self.on_sync_result(request_id, postcard::from_bytes(&response).ok());
            }
            Event::OutboundFailure { peer, request_id, error, .. } => {
                tracing::debug!(%peer, %error, "adverts were not pulled");
                self.on_sync_result(request_id, None);
            }
            _ => {}
        }
    }

    fn on_sync_request(&mut self, peer: PeerId, packet: &[u8], channel: ResponseChannel<Vec<u8>>) {
        let Some(from) = self.admit_request(&peer) else { return };
        let Ok(request) = postcard::from_bytes(packet) else { return };
        let response = postcard::to_allocvec(&self.shared.serve_sync(from, &request));
        // Fails only if the requester is gone.
        let _ =
            self.swarm.behaviour_mut().sync.send_response(channel, response.unwrap_or_default());
    }

    fn on_sync_result(&mut self, id: OutboundRequestId, response: Option<SyncResponse>) {
        let Some(exchange) = self.sync.exchange.take_if(|it| it.in_flight == Some(id)) else {
            return;
        };
        let Some((from, response)) = to_node_id(&exchange.peer).zip(response) else {
            self.sync.next_at = self.now().plus_us(RETRY_US);
            return;
        };
        let after = response.announcements.last().map(|(last, _)| last.super_peer());
        if self.shared.on_sync_response(from, response) && exchange.requests < REQUESTS_MAX {
            self.sync.exchange = Some(Exchange { in_flight: None, after, ..exchange });
            // Later pages wait for the tick, to stay within the peer's rate limit.
            if exchange.requests == 1 {
                self.run_sync();
            }
        }
    }
}
