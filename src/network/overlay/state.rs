//! What the port's callers and the running swarm share. It outlives the swarm's restarts.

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
        advert_signature::{AdvertSignature, SignedAdvert},
        credentials::GroupCredentials,
        directory::{AnnounceOutcome, Directory, ReceivedAdvert, merged},
    },
    home::{HomeEpoch, holder_message::HomeClaim},
    model::{node_id::NodeId, time::MonotonicUs},
    world::Position,
};
use nomad_ports::{Clock, overlay::OverlayState};

/// The shortest time between two looks for a copy of this node.
const CLONE_CHECK_INTERVAL_US: u64 = 5_000_000;
/// The most searches at the same time.
const SEARCHES_MAX: usize = 64;

/// What goes out by gossip: an announcement, with the seal of what it offers. Nodes of earlier versions read the first alone.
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

/// What this node knows beside the overlay.
pub struct OverlayHooks {
    /// The name of its start.
    pub boot: u64,
    /// Tells whether a link to a node stands that this node wanted: then that node is there, and holds its key.
    pub has_verified_link: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// Opens a link to the node at an address, which may be a copy of this one. Returns at once.
    pub identify: Box<dyn Fn(String) + Send + Sync>,
}

/// What this node says of itself.
#[derive(Debug, Default)]
pub struct LocalAnnouncements {
    /// The group that it announces.
    pub advert: Option<SignedAdvert>,
    /// Set while it looks for a group.
    pub seeker: Option<Seeker>,
    /// Where it is and to which group it belongs.
    pub whereabouts: Option<Whereabouts>,
    /// What is to be announced at once.
    pub pending: Option<SignedAnnouncement>,
    seq: u64,
}

/// A search under way.
#[derive(Debug)]
pub struct SearchHandle {
    /// What it asks for.
    pub near: Position,
    /// Takes each answer.
    pub responses: mpsc::Sender<(NodeId, OverlayResponse)>,
    /// Who was asked.
    pub asked: Mutex<BTreeSet<PeerId>>,
}

/// Everything that is shared.
pub struct SharedOverlayState {
    /// This node.
    pub node: NodeId,
    /// Its key, to sign its offers with.
    key: Keypair,
    pub clock: Arc<dyn Clock>,
    /// Set before the first run, unless there is nothing around.
    pub hooks: OnceLock<OverlayHooks>,
    /// Whether offers are signed by who may make them.
    pub verifier: Mutex<AdvertVerifier>,
    /// When a copy of this node was last looked for.
    clone_checked_at: Mutex<Option<MonotonicUs>>,
    /// What was heard from super-peers themselves.
    pub directory: Mutex<Directory>,
    own: Mutex<LocalAnnouncements>,
    searches: Mutex<Vec<Arc<SearchHandle>>>,
    /// How the network looks; the running swarm writes it.
    pub state: watch::Sender<OverlayState>,
    /// Counts changes of the directory.
    pub directory_changes: watch::Sender<u64>,
    /// Counts how often the nodes that were met were written down.
    pub saved: watch::Sender<u64>,
    /// Wakes the running swarm.
    pub wake: Notify,
    /// What concerns the holders of objects.
    pub holders: HolderService,
    /// How many nodes were refused.
    pub refused: AtomicU64,
    /// Whether a configured place has neither answered nor been tried for the whole discovery window.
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
            directory: Mutex::default(),
            own: Mutex::default(),
            searches: Mutex::default(),
            state: watch::Sender::default(),
            directory_changes: watch::Sender::new(0),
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

    /// Tells whether a link has shown that a node is there.
    fn has_verified_link(&self, node: NodeId) -> bool {
        self.hooks.get().is_some_and(|hooks| (hooks.has_verified_link)(node))
    }

    /// Sets what this node announces. An offer that says the same as the last one is no news.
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

    /// Takes what is to be announced now: news, or the standing offer again when it `is_due`, with a number of its own.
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

    /// Takes an offer that comes from the super-peer itself and has been checked, or its withdrawal.
    pub fn on_announcement(&self, received: SignedAnnouncement) -> AnnounceOutcome {
        let (now, super_peer) = (self.clock.monotonic(), received.announcement.super_peer());
        let verdict = {
            let mut directory = self.directory.lock();
            directory.evict_unverified(super_peer, |node| self.has_verified_link(node));
            match received.announcement {
                Announcement::Advert(advert) => directory
                    .receive_advert(now, SignedAdvert { advert, signature: received.signature }),
                withdrawn => directory.receive(now, withdrawn),
            }
        };
        if verdict == AnnounceOutcome::New {
            self.directory_changes.send_modify(|count| *count += 1);
        }
        verdict
    }

    /// See [`AdvertVerifier::verify`].
    pub fn verify(&self, from: NodeId, author: NodeId, signed: &SignedAdvert) -> bool {
        self.verifier.lock().verify(self.clock.monotonic(), from, author, signed)
    }

    /// Forgets what was not heard of for too long.
    pub fn expire(&self) {
        self.directory.lock().expire(self.clock.monotonic());
    }

    pub fn adverts(&self) -> Vec<ReceivedAdvert> {
        let is_reachable = |advert: &GroupAdvert| self.has_verified_link(advert.super_peer);
        self.directory.lock().received(self.clock.monotonic(), is_reachable)
    }

    pub fn known(&self, near: Position) -> Vec<GroupAdvert> {
        let is_reachable = |advert: &GroupAdvert| self.has_verified_link(advert.super_peer);
        self.directory.lock().known(self.clock.monotonic(), near, is_reachable, ADVERTS_MAX)
    }

    /// Returns the entries of groups that have not published all that they have, this node's own too: each counts for every object.
    pub fn unpublished(&self) -> Vec<HomeClaim> {
        let own = self.own().advert.clone();
        let directory = self.directory.lock();
        let adverts =
            directory.all(self.clock.monotonic()).chain(&own).map(|received| &received.advert);
        let unpublished: BTreeSet<_> =
            adverts.filter(|advert| !advert.is_published).map(|advert| &advert.group).collect();
        let claim =
            |group: &String| HomeClaim { epoch: HomeEpoch::FIRST, group: group.as_str().into() };
        unpublished.into_iter().map(claim).collect()
    }

    /// Answers a question for the groups near a position. First come those whose super-peers are known to be there, which no
    /// number of others crowds out. Who asks hears what it is said to offer itself: perhaps a copy of it says so.
    pub fn build_response(&self, near: Position, asked_by: Option<NodeId>) -> OverlayResponse {
        let now = self.clock.monotonic();
        let (own, seeker, whereabouts) = {
            let own = self.own();
            (own.advert.clone(), own.seeker, own.whereabouts.clone())
        };
        let directory = self.directory.lock();
        let of_asker = asked_by.into_iter().flat_map(|node| directory.by_super_peer(now, node));
        let others =
            directory.all(now).filter(|received| Some(received.advert.super_peer) != asked_by);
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

    /// Starts a search. `None` when too many are under way.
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

    /// Returns the searches under way.
    pub fn searches(&self) -> Vec<Arc<SearchHandle>> {
        let mut searches = self.searches.lock();
        searches.retain(|search| !search.responses.is_closed());
        searches.clone()
    }

    /// Sorts out what another node answered, takes in what it says of its own group, and keeps the rest as hearsay.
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

    /// Hears an offer that was signed with this node's key. If another start has made it, a copy of this node may run. Or it is an
    /// old one, so that only a link can tell.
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
