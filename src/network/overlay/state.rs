//! State shared by the port's callers and the swarm. It survives swarm restarts.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use libp2p::identity::Keypair;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, watch};

use super::{
    advert_verifier::AdvertVerifier, holder_service::HolderService,
    local_announcements::LocalAnnouncements,
};
use nomad_core::{
    group::{
        advert::{ADVERTS_MAX, GroupAdvert, OverlayResponse},
        advert_cache::{AdvertCache, AnnounceOutcome, ReceivedAdvert, merged},
        advert_signature::SignedAdvert,
        announcement::Announcement,
        founding::BootstrapNodes,
    },
    home::{HomeEpoch, holder_message::HomeClaim},
    model::{GROUPS_MAX, node_id::NodeId, time::MonotonicUs},
    overlay::{OverlayRequest, SearchId},
    world::Position,
};
use nomad_ports::{Clock, overlay::OverlayState};

/// Minimum interval between checks for a clone of this node.
const CLONE_CHECK_INTERVAL_US: u64 = 5_000_000;
/// Maximum number of concurrent searches.
const SEARCHES_MAX: usize = 64;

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

/// A search in flight.
#[derive(Debug)]
pub struct SearchHandle {
    pub id: SearchId,
    /// The position to search near.
    pub near: Position,
    pub responses: mpsc::Sender<(NodeId, OverlayResponse)>,
}

pub struct SharedOverlayState {
    pub node: NodeId,
    /// Signs this node's adverts.
    pub key: Keypair,
    pub clock: Arc<dyn Clock>,
    /// Set before the first run, unless the overlay runs on its own.
    pub hooks: OnceLock<OverlayHooks>,
    pub verifier: Mutex<AdvertVerifier>,
    /// Time of the last clone check.
    clone_checked_at: Mutex<Option<MonotonicUs>>,
    /// Other nodes' announcements. Never lock `own` while holding it.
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
    last_search: AtomicU64,
    /// Whether an unconnected bootstrap address is still within the discovery window.
    pub is_trying: AtomicBool,
    pub bootstrap: Mutex<BootstrapNodes>,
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
            last_search: AtomicU64::new(0),
            is_trying: AtomicBool::new(false),
            bootstrap: Mutex::default(),
        }
    }

    pub fn own(&self) -> MutexGuard<'_, LocalAnnouncements> {
        self.own.lock()
    }

    pub fn boot(&self) -> u64 {
        self.hooks.get().map_or(0, |hooks| hooks.boot)
    }

    /// Whether a link proves that the node is reachable.
    fn has_verified_link(&self, node: NodeId) -> bool {
        self.hooks.get().is_some_and(|hooks| (hooks.has_verified_link)(node))
    }

    /// Returns the number of advertised groups, including that of `own`.
    pub fn group_count(&self, own: Option<&GroupAdvert>) -> usize {
        let cache = self.cache.lock();
        let adverts = cache.all(self.clock.monotonic()).map(|signed| &signed.advert).chain(own);
        adverts.map(|advert| &advert.group).collect::<BTreeSet<_>>().len()
    }

    /// Stores a verified announcement. `remaining_us` is its remaining lifetime if it was pulled
    /// from a peer's cache.
    pub fn store(&self, announcement: Announcement, remaining_us: Option<u64>) -> AnnounceOutcome {
        let now = self.clock.monotonic();
        let mut cache = self.cache.lock();
        cache.evict_unverified(now, announcement.super_peer(), |node| self.has_verified_link(node));
        let outcome = match remaining_us {
            Some(us) => cache.receive_relayed((now, self.clock.wall()), announcement, us),
            None => cache.receive(now, announcement),
        };
        drop(cache);
        if outcome == AnnounceOutcome::New {
            self.on_adverts_changed();
        }
        outcome
    }

    pub fn on_adverts_changed(&self) {
        self.advert_changes.send_modify(|count| *count += 1);
    }

    /// See [`AdvertVerifier::verify`].
    pub fn verify(&self, from: NodeId, announcement: &Announcement) -> bool {
        self.verifier.lock().verify(self.clock.monotonic(), from, announcement)
    }

    /// Removes expired adverts and abandoned transfers.
    pub fn expire(&self) {
        let now = self.clock.monotonic();
        self.holders.chunks.lock().expire(now);
        let has_expired = self.cache.lock().expire(now);
        if has_expired {
            self.on_adverts_changed();
        }
    }

    pub fn adverts(&self) -> Vec<ReceivedAdvert> {
        let is_reachable = |advert: &GroupAdvert| self.has_verified_link(advert.super_peer);
        self.cache.lock().received(self.clock.monotonic(), is_reachable)
    }

    pub fn known(&self, near: Position) -> Vec<GroupAdvert> {
        let is_reachable = |advert: &GroupAdvert| self.has_verified_link(advert.super_peer);
        self.cache.lock().known(self.clock.monotonic(), near, is_reachable, GROUPS_MAX)
    }

    /// The implied claims of groups, including this node's, that have not published all their
    /// objects. Each applies to every object.
    pub fn unpublished(&self) -> Vec<HomeClaim> {
        let own = self.own().advert().cloned();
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
    /// which may reveal a clone. It gets no other cached adverts if it has the same ones.
    pub fn build_response(&self, from: NodeId, request: &OverlayRequest) -> OverlayResponse {
        let Position { x, y } = request.near;
        let near = if x.is_finite() && y.is_finite() { request.near } else { Position::default() };
        let is_behind = request.digest.is_some_and(|digest| digest != self.digest(from));
        let now = self.clock.monotonic();
        let (own, seeker, whereabouts) = {
            let own = self.own();
            (own.advert().cloned(), own.seeker.clone(), own.whereabouts.clone())
        };
        let seeker = seeker.map(|it| it.ranked_by(&self.bootstrap.lock()));
        let cache = self.cache.lock();
        let of_asker = cache.by_super_peer(now, from);
        let others =
            cache.all(now).filter(|received| is_behind && received.advert.super_peer != from);
        let is_reachable = |advert: &GroupAdvert| {
            advert.super_peer == self.node || self.has_verified_link(advert.super_peer)
        };
        let others = merged(near, others.chain(&own), is_reachable, ADVERTS_MAX);
        let all = of_asker.chain(others).take(ADVERTS_MAX).cloned();
        let (adverts, signatures): (Vec<_>, _) = all.map(|it| (it.advert, it.signature)).unzip();
        let profiles = adverts.iter().map(|advert| advert.profile.clone()).collect();
        OverlayResponse { adverts, signatures, seeker, whereabouts, profiles }
    }

    pub fn build_request(&self, near: Position) -> OverlayRequest {
        let seeker = self.own().seeker.clone();
        let seeker = seeker.map(|it| it.ranked_by(&self.bootstrap.lock()));
        OverlayRequest { near, seeker, digest: Some(self.digest(self.node)) }
    }

    /// Starts a search. `None` if too many are in flight.
    pub fn start_search(
        &self,
        near: Position,
        responses: mpsc::Sender<(NodeId, OverlayResponse)>,
    ) -> Option<()> {
        let mut searches = self.searches.lock();
        searches.retain(|search| !search.responses.is_closed());
        if searches.len() >= SEARCHES_MAX {
            return None;
        }
        let id = SearchId(self.last_search.fetch_add(1, Relaxed));
        searches.push(Arc::new(SearchHandle { id, near, responses }));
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
        let mut adverts = response.adverts;
        adverts.iter_mut().zip(response.profiles).for_each(|(advert, it)| advert.profile = it);
        let received = adverts.into_iter().zip(signatures).take(ADVERTS_MAX);
        let received = received.map(|(advert, signature)| SignedAdvert { advert, signature });
        let mut adverts = Vec::new();
        for signed in received {
            let announcement = Announcement::Advert(signed.clone());
            if !self.verify(from, &announcement) {
                continue;
            }
            let super_peer = signed.advert.super_peer;
            if super_peer == self.node {
                self.on_own_advert(&signed);
                continue;
            }
            adverts.push(signed.advert);
            if super_peer == from {
                self.store(announcement, None);
            }
        }
        OverlayResponse {
            adverts,
            signatures: Vec::new(),
            profiles: Vec::new(),
            seeker: response.seeker.filter(|seeker| seeker.node == from),
            whereabouts: response
                .whereabouts
                .filter(|received| received.node == from && received.check()),
        }
    }

    /// Handles an advert signed with this node's key. If another boot signed it, a clone may be
    /// running or the advert may be stale; only a link can tell.
    pub fn on_own_advert(&self, signed: &SignedAdvert) {
        let Some(hooks) = self.hooks.get() else { return };
        let (now, address) = (self.clock.monotonic(), &signed.advert.peer);
        let is_here = {
            let own = self.own();
            let advertised = own.advert().map(|own| &own.advert.peer);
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
}
