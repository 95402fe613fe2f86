//! The messages of group discovery: gossiped announcements and direct requests.

use super::{
    event_loop::{PendingRequest, SwarmLoop},
    state::SearchHandle,
};
use nomad_core::{
    group::{advert::OverlayResponse, advert_cache::AnnounceOutcome, announcement::Announcement},
    model::node_id::NodeId,
    overlay::{OverlayEvent, OverlayRequest, SearchId},
};
use nomad_ports::swarm::{GossipVerdict, RequestFailure, Responder, SwarmRequest, SwarmResponse};

impl SwarmLoop {
    /// Gossips the pending announcement.
    pub(super) fn announce(&mut self) {
        let Some(announcement) = self.shared.own().take_pending() else { return };
        match postcard::to_vec(&announcement) {
            Ok(message) => {
                let is_delivered = self.swarm.publish(message);
                self.step(OverlayEvent::Announced { is_delivered });
            }
            Err(error) => tracing::warn!(%error, "cannot encode an announcement"),
        }
    }

    /// Stores an announcement, and has it forwarded if it is valid and new.
    pub(super) fn on_gossip(&mut self, from: NodeId, message: &[u8]) {
        let verdict = match postcard::take_from_bytes::<Announcement>(message) {
            Ok((announcement, [])) => {
                let is_new = announcement.super_peer() != self.shared.node
                    && self.shared.verify(from, &announcement)
                    && self.shared.store(announcement, None) == AnnounceOutcome::New;
                if is_new { GossipVerdict::Forward } else { GossipVerdict::Ignore }
            }
            _ => GossipVerdict::Reject,
        };
        self.swarm.validate(from, message, verdict);
    }

    pub(super) fn send_search_request(&mut self, id: SearchId, to: NodeId, wants_relayed: bool) {
        let Some(search) = self.shared.searches().into_iter().find(|it| it.id == id) else {
            return;
        };
        let mut request = self.shared.build_request(search.near);
        request.digest.take_if(|_| !wants_relayed);
        self.request(to, SwarmRequest::Groups(request), PendingRequest::Search(search));
    }

    pub(super) fn on_search_response(
        &mut self,
        search: &SearchHandle,
        node: NodeId,
        result: Result<SwarmResponse, RequestFailure>,
    ) {
        match result {
            Ok(SwarmResponse::Groups(response)) if self.policy.connected().contains(&node) => {
                let response = self.shared.sanitize_response(node, response);
                // Drop the response if the search has ended or is backlogged.
                let _ = search.responses.try_send((node, response));
            }
            Ok(_) => {}
            Err(RequestFailure::Other(error)) => {
                tracing::debug!(%node, error, "a discovery request failed");
            }
            Err(RequestFailure::NotDialed | RequestFailure::Disconnected) => {
                self.step(OverlayEvent::SearchInterrupted { search: search.id, node });
            }
        }
    }

    pub(super) fn on_search_request(
        &mut self,
        node: NodeId,
        request: &OverlayRequest,
        responder: Responder,
    ) {
        let response = self.shared.build_response(node, request);
        self.swarm.respond(responder, SwarmResponse::Groups(response));
        // A requester that is itself seeking a group is a result for this node's searches.
        if let Some(seeker) = request.seeker.clone().filter(|seeker| seeker.node == node) {
            let response = OverlayResponse { seeker: Some(seeker), ..OverlayResponse::default() };
            for search in self.shared.searches() {
                let _ = search.responses.try_send((node, response.clone()));
            }
        }
    }
}
