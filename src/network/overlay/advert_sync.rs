//! Anti-entropy of the advert cache: a node pulls the announcements that gossip did not bring it,
//! because it has just started, was cut off, or a message was lost.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    event_loop::{PendingRequest, SwarmLoop},
    state::SharedOverlayState,
};
use nomad_core::{
    group::{advert::ADVERTS_MAX, advert_signature::SignedAdvert, announcement::Announcement},
    model::node_id::NodeId,
    overlay::{OverlayEvent, SyncProgress, SyncStep},
};
use nomad_ports::swarm::{RequestFailure, Responder, SwarmRequest, SwarmResponse};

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
    pub(super) fn send_sync_request(&mut self, to: NodeId, step: SyncStep) {
        let request = match step {
            SyncStep::Compare => self.shared.compare_request(),
            SyncStep::Pull { after } => self.shared.pull_request(after),
        };
        // Encoding cannot fail: the request is numbers only.
        let packet = postcard::to_vec(&request).unwrap_or_default();
        self.request(to, SwarmRequest::Adverts(packet), PendingRequest::Sync);
    }

    pub(super) fn on_sync_request(&mut self, from: NodeId, packet: &[u8], responder: Responder) {
        let Ok(request) = postcard::from_bytes(packet) else { return };
        let response = postcard::to_vec(&self.shared.serve_sync(from, &request));
        self.swarm.respond(responder, SwarmResponse::Adverts(response.unwrap_or_default()));
    }

    pub(super) fn on_sync_response(
        &mut self,
        from: NodeId,
        result: Result<SwarmResponse, RequestFailure>,
    ) {
        let response = match result {
            Ok(SwarmResponse::Adverts(packet)) => {
                postcard::from_bytes::<SyncResponse>(&packet).ok()
            }
            Ok(_) => None,
            Err(error) => {
                tracing::debug!(%from, %error, "adverts were not pulled");
                None
            }
        };
        let progress = response.map_or(SyncProgress::Failed, |response| {
            let after = response.announcements.last().map(|(last, _)| last.super_peer());
            match self.shared.on_sync_response(from, response) {
                true => SyncProgress::More { after },
                false => SyncProgress::Done,
            }
        });
        self.step(OverlayEvent::Synced(progress));
    }
}
