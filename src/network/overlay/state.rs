//! State shared by the port's callers and the swarm. It survives swarm restarts.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use libp2p::{PeerId, identity::Keypair};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, watch};

use super::{
    advert_verifier::AdvertVerifier, behaviour::OverlayRequest, holder_service::HolderService,
};
use nomad_core::{
    group::{
        advert::{ADVERTS_MAX, Announcement, GroupAdvert, OverlayResponse, Seeker, Whereabouts},
        advert_cache::{AdvertCache, AnnounceOutcome, ReceivedAdvert, merged},
        advert_signature::{AdvertSignature, SignedAdvert},
        credentials::GroupCredentials,
    },
    home::{HomeEpoch, holder_message::HomeClaim},
    model::{node_id::NodeId, time::MonotonicUs},
    world::Position,
};
use nomad_ports::{Clock, overlay::OverlayState};

/// Minimum interval between checks for a clone of this node.
const CLONE_CHECK_INTERVAL_US: u64 = 5_000_000;
/// Maximum number of concurrent searches.
const SEARCHES_MAX: usize = 64;

/// A gossip message: an announcement followed by its advert's signature. Older nodes read only the
/// announcement.
#[derive(Debug, Clone, PartialEq)]
pub struct SignedAnnouncement {
    pub announcement: Announcement,
    pub signature: Option<AdvertSignature>,
}

impl SignedAnnouncement {
    fn from_advert(signed: &SignedAdvert) -> Self {
        let SignedAdvert { advert, signature } = signed.clone();
        Self { announcement: Announcement::Advert(advert), signature }
    }

    pub fn to_bytes(&self) -> postcard::Result<Vec<u8>> {
        let bytes = postcard::to_allocvec(&self.announcement)?;
        match &self.signature {
            Some(signature) => postcard::to_extend(signature, bytes),
            None => Ok(bytes),
        }
    }

    pub fn from_bytes(bytes: &[u8]) -> postcard::Result<Self> {
        let (announcement, rest) = postcard::take_from_bytes(bytes)?;
        let signature = if rest.is_empty() { None } else { Some(postcard::from_bytes(rest)?) };
        Ok(Self { announcement, signature })
    }
}

/// Hooks from the overlay into the rest of the node.
pub struct OverlayHooks {
    /// This node's boot id.
    pub boot: u64,
    /// Whether a link that this node requested is open, which proves that the peer is reachable and
    /// holds its key.
    pub has_verified_link: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// Opens a link to an address that may belong to a clone of this node. Does not block.
    pub identify: Box<dyn Fn(String) + Send + Sync>,
}

/// This node's own announcements.
#[derive(Debug, Default)]
pub struct LocalAnnouncements {
    /// The advert of the group that it leads.
    pub advert: Option<SignedAdvert>,
    /// Set while it looks for a group.
    pub seeker: Option<Seeker>,
    /// Its address and group.
    pub whereabouts: Option<Whereabouts>,
    /// The announcement to publish immediately.
    pub pending: Option<SignedAnnouncement>,
    seq: u64,
}

/// A search in flight.
#[derive(Debug)]
pub struct SearchHandle {
    /// The position to search near.
    pub near: Position,
    pub responses: mpsc::Sender<(NodeId, OverlayResponse)>,
    /// Peers already queried.
    pub asked: Mutex<BTreeSet<PeerId>>,
}

pub struct SharedOverlayState {
    pub node: NodeId,
    /// Signs this node's adverts.
    key: Keypair,
    pub clock: Arc<dyn Clock>,
    /// Set before the first run, unless the overlay runs on its own.
    pub hooks: OnceLock<OverlayHooks>,
    pub verifier: Mutex<AdvertVerifier>,
    /// Time of the last clone check.
    clone_checked_at: Mutex<Option<MonotonicUs>>,
    /// Adverts received directly from their super-peers.
    pub cache: Mutex<AdvertCache>,
    own: Mutex<LocalAnnouncements>,
    searches: Mutex<Vec<Arc<SearchHandle>>>,
    /// Written by the running swarm.
    pub state: watch::Sender<OverlayState>,
    /// Counts changes of the advert cache.
    pub advert_changes: watch::Sender<u64>,
    /// Counts writes of the peer cache.
    pub saved: watch::Sender<u64>,
    /// Wakes the running swarm.
    pub wake: Notify,
    pub holders: HolderService,
    /// Number of refused nodes.
    pub refused: AtomicU64,
    /// Whether an unconnected bootstrap address is still within the discovery window.
    pub is_trying: AtomicBool,
}

impl SharedOverlayState {
    pub fn new(node: NodeId, key: Keypair, clock: Arc<dyn Clock>) -> Self {
        Self {
            node,
            key,
            clock,
            hooks: OnceLock::new(),
            verifier: Mutex::default(),
            clone_checked_at: Mutex::default(),
            cache: Mutex::default(),
            own: Mutex::default(),
            searches: Mutex::default(),
            state: watch::Sender::default(),
            advert_changes: watch::Sender::new(0),
            saved: watch::Sender::new(0),
            wake: Notify::new(),
            holders: HolderService::new(node),
            refused: AtomicU64::new(0),
            is_trying: AtomicBool::new(false),
        }
    }

    pub fn own(&self) -> MutexGuard<'_, LocalAnnouncements> {
        self.own.lock()
    }

    fn boot(&self) -> u64 {
        self.hooks.get().map_or(0, |hooks| hooks.boot)
    }

    /// Whether a link proves that the node is reachable.
    fn has_verified_link(&self, node: NodeId) -> bool {
        self.hooks.get().is_some_and(|hooks| (hooks.has_verified_link)(node))
    }

    /// Sets or withdraws this node's advert. An unchanged advert is not announced again.
    pub fn announce(&self, advert: Option<GroupAdvert>, credentials: Option<&GroupCredentials>) {
        let signature = |advert| {
            SignedAdvert::new(advert, self.boot(), credentials, |text| self.key.sign(text).ok())
        };
        let mut advert = advert.map(signature);
        let mut own = self.own();
        let is_same = match (&own.advert, &advert) {
            (Some(received), Some(advert)) => received.has_same_content(advert),
            (received, advert) => received.is_none() && advert.is_none(),
        };
        if is_same {
            return;
        }
        let seq = own.seq.max(self.clock.wall().0) + 1;
        if let Some(signed) = &mut advert {
            signed.advert.seq = seq;
        }
        let withdrawn = Announcement::Withdrawn { super_peer: self.node, seq };
        let withdrawn = SignedAnnouncement { announcement: withdrawn, signature: None };
        own.pending = Some(advert.as_ref().map_or(withdrawn, SignedAnnouncement::from_advert));
        (own.advert, own.seq) = (advert, seq);
        drop(own);
        self.wake.notify_one();
    }

    /// Takes the next announcement: a pending change or, if `is_due`, the current advert with a new
    /// sequence number.
    pub fn next_announcement(&self, is_due: bool) -> Option<SignedAnnouncement> {
        let mut own = self.own();
        let seq = own.seq.max(self.clock.wall().0) + 1;
        if let Some(pending) = own.pending.take() {
            return Some(pending);
        }
        let signed = own.advert.as_mut().filter(|_| is_due)?;
        signed.advert.seq = seq;
        let announcement = SignedAnnouncement::from_advert(signed);
        own.seq = seq;
        Some(announcement)
    }

    /// Applies a verified advert from its own super-peer, or a withdrawal.
    pub fn on_announcement(&self, received: SignedAnnouncement) -> AnnounceOutcome {
        let (now, super_peer) = (self.clock.monotonic(), received.announcement.super_peer());
        let verdict = {
            let mut cache = self.cache.lock();
            cache.evict_unverified(super_peer, |node| self.has_verified_link(node));
            match received.announcement {
                Announcement::Advert(advert) => cache
                    .receive_advert(now, SignedAdvert { advert, signature: received.signature }),
                withdrawn => cache.receive(now, withdrawn),
            }
        };
        if verdict == AnnounceOutcome::New {
            self.advert_changes.send_modify(|count| *count += 1);
        }
        verdict
    }

    /// See [`AdvertVerifier::verify`].
    pub fn verify(&self, from: NodeId, author: NodeId, signed: &SignedAdvert) -> bool {
        self.verifier.lock().verify(self.clock.monotonic(), from, author, signed)
    }

    /// Removes expired adverts.
    pub fn expire(&self) {
        self.cache.lock().expire(self.clock.monotonic());
    }

    pub fn adverts(&self) -> Vec<ReceivedAdvert> {
        let is_reachable = |advert: &GroupAdvert| self.has_verified_link(advert.super_peer);
        self.cache.lock().received(self.clock.monotonic(), is_reachable)
    }

    pub fn known(&self, near: Position) -> Vec<GroupAdvert> {
        let is_reachable = |advert: &GroupAdvert| self.has_verified_link(advert.super_peer);
        self.cache.lock().known(self.clock.monotonic(), near, is_reachable, ADVERTS_MAX)
    }

    /// The implied claims of groups, including this node's, that have not published all their
    /// objects. Each applies to every object.
    pub fn unpublished(&self) -> Vec<HomeClaim> {
        let own = self.own().advert.clone();
        let cache = self.cache.lock();
        let adverts =
            cache.all(self.clock.monotonic()).chain(&own).map(|received| &received.advert);
        let unpublished: BTreeSet<_> =
            adverts.filter(|advert| !advert.is_published).map(|advert| &advert.group).collect();
        let claim =
            |group: &String| HomeClaim { epoch: HomeEpoch::FIRST, group: group.as_str().into() };
        unpublished.into_iter().map(claim).collect()
    }

    /// Builds the response to a discovery request. Groups with a verified super-peer come first, so
    /// that no flood can crowd them out. The requester also gets the adverts made in its name,
    /// which may reveal a clone.
    pub fn build_response(&self, near: Position, asked_by: Option<NodeId>) -> OverlayResponse {
        let now = self.clock.monotonic();
        let (own, seeker, whereabouts) = {
            let own = self.own();
            (own.advert.clone(), own.seeker, own.whereabouts.clone())
        };
        let cache = self.cache.lock();
        let of_asker = asked_by.into_iter().flat_map(|node| cache.by_super_peer(now, node));
        let others = cache.all(now).filter(|received| Some(received.advert.super_peer) != asked_by);
        let is_reachable = |advert: &GroupAdvert| {
            advert.super_peer == self.node || self.has_verified_link(advert.super_peer)
        };
        let others = merged(near, others.chain(&own), is_reachable, ADVERTS_MAX);
        let all = of_asker.chain(others).take(ADVERTS_MAX).cloned();
        let (adverts, signatures) = all.map(|signed| (signed.advert, signed.signature)).unzip();
        OverlayResponse { adverts, signatures, seeker, whereabouts }
    }

    pub fn build_request(&self, near: Position) -> OverlayRequest {
        OverlayRequest { near, seeker: self.own().seeker }
    }

    /// Starts a search. `None` if too many are in flight.
    pub fn start_search(&self, search: Arc<SearchHandle>) -> Option<()> {
        let mut searches = self.searches.lock();
        searches.retain(|search| !search.responses.is_closed());
        if searches.len() >= SEARCHES_MAX {
            return None;
        }
        searches.push(search);
        drop(searches);
        self.wake.notify_one();
        Some(())
    }

    /// Returns the searches in flight.
    pub fn searches(&self) -> Vec<Arc<SearchHandle>> {
        let mut searches = self.searches.lock();
        searches.retain(|search| !search.responses.is_closed());
        searches.clone()
    }

    /// Validates a peer's response. Stores the peer's own advert; relayed adverts are only
    /// returned.
    pub fn sanitize_response(&self, from: NodeId, response: OverlayResponse) -> OverlayResponse {
        let signatures = response.signatures.into_iter().chain(std::iter::repeat(None));
        let received = response.adverts.into_iter().zip(signatures).take(ADVERTS_MAX);
        let received = received.map(|(advert, signature)| SignedAdvert { advert, signature });
        let mut adverts = Vec::new();
        for signed in received.filter(|signed| self.verify(from, from, signed)) {
            let super_peer = signed.advert.super_peer;
            if super_peer == self.node {
                self.on_own_advert(&signed);
                continue;
            }
            adverts.push(signed.advert.clone());
            if super_peer == from {
                self.on_announcement(SignedAnnouncement::from_advert(&signed));
            }
        }
        OverlayResponse {
            adverts,
            signatures: Vec::new(),
            seeker: response.seeker.filter(|seeker| seeker.node == from),
            whereabouts: response
                .whereabouts
                .filter(|received| received.node == from && received.check()),
        }
    }

    /// Handles an advert signed with this node's key. If another boot signed it, a clone may be
    /// running or the advert may be stale; only a link can tell.
    fn on_own_advert(&self, signed: &SignedAdvert) {
        let Some(hooks) = self.hooks.get() else { return };
        let (now, address) = (self.clock.monotonic(), &signed.advert.peer);
        let is_here = {
            let own = self.own();
            let advertised = own.advert.as_ref().map(|own| &own.advert.peer);
            advertised.or(own.whereabouts.as_ref().map(|own| &own.peer)) == Some(address)
        };
        if is_here || signed.signature.as_ref().is_none_or(|signature| signature.boot == hooks.boot)
        {
            return;
        }
        let mut clone_checked_at = self.clone_checked_at.lock();
        if clone_checked_at
            .is_none_or(|clone_checked_at| now.since(clone_checked_at) >= CLONE_CHECK_INTERVAL_US)
        {
            *clone_checked_at = Some(now);
            (hooks.identify)(address.clone());
        }
    }

    pub fn count_refused(&self) -> u64 {
        self.refused.fetch_add(1, Relaxed) + 1
    }
}
