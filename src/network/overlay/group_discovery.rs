//! Group discovery: gossiped announcements and direct requests.

use std::sync::Arc;

use libp2p::{
    PeerId,
    gossipsub::{self, MessageAcceptance},
    request_response::{self, OutboundFailure, ResponseChannel},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    behaviour::OverlayRequest, event_loop::SwarmLoop, events::to_node_id, state::SearchHandle,
};
use nomad_core::{
    group::{
        advert::OverlayResponse,
        advert_cache::AnnounceOutcome,
        announcement::{Announcement, REPEAT_INTERVAL_S},
    },
    model::node_id::NodeId,
};

/// Interval between checks whether this node's advert is to be repeated.
const ANNOUNCE_INTERVAL_US: u64 = REPEAT_INTERVAL_S as u64 * 1_000_000;
/// Minimum interval between announcements.
const ANNOUNCE_GAP_US: u64 = 400_000;
/// Limits on outbound discovery requests: per second and per search.
pub(super) const REQUESTS_PER_S: f64 = 32.0;
const ASKED_MAX: usize = 20;
/// Number of peers per search that are asked for their cached adverts too. While many groups change,
/// no two caches are equal, and each response would have them all.
const RELAYS_MAX: usize = 3;
/// Maximum number of requests served per peer in [`REQUEST_WINDOW_US`].
const REQUESTS_MAX: u32 = 50;
const REQUEST_WINDOW_US: u64 = 10_000_000;

type DiscoveryEvent = request_response::Event<OverlayRequest, OverlayResponse>;

impl SwarmLoop {
    /// Publishes a pending or due announcement.
    pub(super) fn announce(&mut self) {
        let now = self.now();
        if now.since(self.published) < ANNOUNCE_GAP_US {
            return;
        }
        if self.announce_at <= now {
            self.announce_at = now.plus_us(self.announce_interval_us());
            self.shared.repeat_advert(self.is_announce_undelivered);
        }
        let Some(announcement) = self.shared.own().take_pending() else { return };
        let bytes = match postcard::to_allocvec(&announcement) {
            Ok(bytes) => bytes,
            Err(error) => return tracing::warn!(%error, "cannot encode an announcement"),
        };
        let topic = self.names.topic.hash();
        let sent = self.swarm.behaviour_mut().gossip.publish(topic, bytes);
        self.published = now;
        self.announce_at = now.plus_us(self.announce_interval_us());
        self.is_announce_undelivered = sent.is_err();
        if let Err(error) = sent {
            tracing::debug!(%error, "an announcement reached no peer");
        }
    }

    /// Per-node jitter spreads announcements out.
    fn announce_interval_us(&self) -> u64 {
        ANNOUNCE_INTERVAL_US - self.shared.node.tag() % (ANNOUNCE_INTERVAL_US / 10)
    }

    pub(super) fn on_gossip(&mut self, event: gossipsub::Event) {
        match event {
            gossipsub::Event::Message { propagation_source, message_id, message } => {
                let verdict = self.validate_announcement(&propagation_source, &message);
                self.swarm.behaviour_mut().gossip.report_message_validation_result(
                    &message_id,
                    &propagation_source,
                    verdict,
                );
            }
            gossipsub::Event::Subscribed { .. } if self.is_announce_undelivered => {
                self.announce_at = self.now();
                self.announce();
            }
            _ => {}
        }
    }

    /// Validates an announcement and decides whether to forward it.
    fn validate_announcement(
        &self,
        from: &PeerId,
        message: &gossipsub::Message,
    ) -> MessageAcceptance {
        let decoded = postcard::take_from_bytes::<Announcement>(&message.data);
        let (Some(from), Ok((decoded, []))) = (to_node_id(from), decoded) else {
            return MessageAcceptance::Reject;
        };
        if decoded.super_peer() == self.shared.node {
            return MessageAcceptance::Ignore;
        }
        if self.shared.verify(from, &decoded)
            && self.shared.store(decoded, None) == AnnounceOutcome::New
        {
            MessageAcceptance::Accept
        } else {
            MessageAcceptance::Ignore
        }
    }

    /// Refills the token bucket of outbound requests.
    pub(super) fn refill(&mut self, passed_us: u64) {
        let grown = self.requests_left + REQUESTS_PER_S * passed_us as f64 / 1e6;
        self.requests_left = grown.min(REQUESTS_PER_S);
    }

    /// Sends each search's request once to every connected peer, or to a random sample of them.
    pub(super) fn send_discovery_requests(&mut self) {
        for search in self.shared.searches() {
            let mut peers = Vec::from_iter(self.connected());
            let seed = self.random();
            peers.sort_by_cached_key(|peer| xxh3_64_with_seed(&peer.to_bytes(), seed));
            for peer in peers {
                if self.requests_left < 1.0 {
                    return;
                }
                if !may_ask(&search, peer) {
                    continue;
                }
                self.requests_left -= 1.0;
                let mut request = self.shared.build_request(search.near);
                request.digest.take_if(|_| search.asked.lock().len() > RELAYS_MAX);
                let id = self.swarm.behaviour_mut().ask.send_request(&peer, request);
                self.asks.insert(id, Arc::clone(&search));
            }
        }
    }

    pub(super) fn on_discovery_event(&mut self, event: DiscoveryEvent) {
        match event {
            DiscoveryEvent::Message { peer, message, .. } => match message {
                request_response::Message::Request { request, channel, .. } => {
                    self.on_request(peer, &request, channel);
                }
                request_response::Message::Response { request_id, response } => {
                    let search = self.asks.remove(&request_id);
                    let node = self.peers.get(&peer).and_then(|peer| peer.node);
                    if let (Some(search), Some(node)) = (search, node) {
                        let reply = self.shared.sanitize_response(node, response);
                        // Drop the response if the search has ended or is backlogged.
                        let _ = search.responses.try_send((node, reply));
                    }
                }
            },
            DiscoveryEvent::OutboundFailure { peer, request_id, error, .. } => {
                let Some(search) = self.asks.remove(&request_id) else { return };
                tracing::debug!(%peer, %error, "a discovery request failed");
                if matches!(error, OutboundFailure::ConnectionClosed | OutboundFailure::DialFailure)
                {
                    // Ask it again after it reconnects.
                    search.asked.lock().remove(&peer);
                }
            }
            _ => {}
        }
    }

    /// Returns the node behind a discovery request, unless it is refused or over its rate limit.
    pub(super) fn admit_request(&mut self, id: &PeerId) -> Option<NodeId> {
        let (now, node) = (self.now(), self.requester(id)?);
        let peer = self.peers.get_mut(id)?;
        if now.since(peer.window_start) >= REQUEST_WINDOW_US {
            (peer.window_start, peer.requests_in_window) = (now, 0);
        }
        peer.requests_in_window += 1;
        (peer.requests_in_window <= REQUESTS_MAX).then_some(node)
    }

    fn on_request(
        &mut self,
        id: PeerId,
        request: &OverlayRequest,
        channel: ResponseChannel<OverlayResponse>,
    ) {
        let Some(node) = self.admit_request(&id) else { return };
        let response = self.shared.build_response(node, request);
        // Fails only if the requester is gone.
        let _ = self.swarm.behaviour_mut().ask.send_response(channel, response);
        // A requester that is itself seeking a group is a result for this node's searches.
        if let Some(seeker) = request.seeker.filter(|seeker| seeker.node == node) {
            let response = OverlayResponse { seeker: Some(seeker), ..OverlayResponse::default() };
            for search in self.shared.searches() {
                let _ = search.responses.try_send((node, response.clone()));
            }
        }
    }
}

fn may_ask(search: &SearchHandle, peer: PeerId) -> bool {
    let mut asked = search.asked.lock();
    asked.len() < ASKED_MAX && asked.insert(peer)
}
