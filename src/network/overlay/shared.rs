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

use super::{behaviour::OverlayRequest, checks::OfferChecks, desk::HolderDesk};
use nomad_core::{
    group::{
        deed::GroupDeed,
        directory::{AnnounceOutcome, Directory, HeardOffer, merged},
        offer::{Announcement, OFFERS_MAX, Offer, OverlayAnswer, Seeker, Whereabouts},
        seal::{OfferSeal, SealedOffer},
    },
    home::{HomeEpoch, message::Entry},
    model::{node_id::NodeId, time::MonotonicUs},
    world::Position,
};
use nomad_ports::{Clock, overlay::OverlayState};

/// The shortest time between two looks for a copy of this node.
const LOOK_PAUSE_US: u64 = 5_000_000;
/// The most searches at the same time.
const FINDERS_MAX: usize = 64;

/// What goes out by gossip: an announcement, with the seal of what it offers. Nodes of earlier versions read the first alone.
#[derive(Debug, Clone, PartialEq)]
pub struct SealedAnnouncement {
    pub announcement: Announcement,
    pub seal: Option<OfferSeal>,
}

impl SealedAnnouncement {
    fn of(sealed: &SealedOffer) -> Self {
        let SealedOffer { offer, seal } = sealed.clone();
        Self { announcement: Announcement::Offer(offer), seal }
    }

    pub fn to_bytes(&self) -> postcard::Result<Vec<u8>> {
        let bytes = postcard::to_allocvec(&self.announcement)?;
        match &self.seal {
            Some(seal) => postcard::to_extend(seal, bytes),
            None => Ok(bytes),
        }
    }

    pub fn from_bytes(bytes: &[u8]) -> postcard::Result<Self> {
        let (announcement, rest) = postcard::take_from_bytes(bytes)?;
        let seal = if rest.is_empty() { None } else { Some(postcard::from_bytes(rest)?) };
        Ok(Self { announcement, seal })
    }
}

/// What this node knows beside the overlay.
pub struct Surroundings {
    /// The name of its start.
    pub start: u64,
    /// Tells whether a link to a node stands that this node wanted: then that node is there, and holds its key.
    pub has_met: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// Opens a link to the node at an address, which may be a copy of this one. Returns at once.
    pub meet: Box<dyn Fn(String) + Send + Sync>,
}

/// What this node says of itself.
#[derive(Debug, Default)]
pub struct Own {
    /// The group that it announces.
    pub offer: Option<SealedOffer>,
    /// Set while it looks for a group.
    pub seeker: Option<Seeker>,
    /// Where it is and to which group it belongs.
    pub whereabouts: Option<Whereabouts>,
    /// What is to be announced at once.
    pub news: Option<SealedAnnouncement>,
    seq: u64,
}

/// A search under way.
#[derive(Debug)]
pub struct Finder {
    /// What it asks for.
    pub near: Position,
    /// Takes each answer.
    pub answers: mpsc::Sender<(NodeId, OverlayAnswer)>,
    /// Who was asked.
    pub asked: Mutex<BTreeSet<PeerId>>,
}

/// Everything that is shared.
pub struct OverlayShared {
    /// This node.
    pub node: NodeId,
    /// Its key, to sign its offers with.
    key: Keypair,
    pub clock: Arc<dyn Clock>,
    /// Set before the first run, unless there is nothing around.
    pub surroundings: OnceLock<Surroundings>,
    /// Whether offers are signed by who may make them.
    pub checks: Mutex<OfferChecks>,
    /// When a copy of this node was last looked for.
    looked: Mutex<Option<MonotonicUs>>,
    /// What was heard from super-peers themselves.
    pub directory: Mutex<Directory>,
    own: Mutex<Own>,
    finders: Mutex<Vec<Arc<Finder>>>,
    /// How the network looks; the running swarm writes it.
    pub state: watch::Sender<OverlayState>,
    /// Counts changes of the directory.
    pub heard: watch::Sender<u64>,
    /// Counts how often the nodes that were met were written down.
    pub saved: watch::Sender<u64>,
    /// Wakes the running swarm.
    pub wake: Notify,
    /// What concerns the holders of objects.
    pub holders: HolderDesk,
    /// How many nodes were refused.
    pub refused: AtomicU64,
    /// Whether a configured place has neither answered nor been tried for the whole discovery window.
    pub is_trying: AtomicBool,
}

impl OverlayShared {
    pub fn new(node: NodeId, key: Keypair, clock: Arc<dyn Clock>) -> Self {
        Self {
            node,
            key,
            clock,
            surroundings: OnceLock::new(),
            checks: Mutex::default(),
            looked: Mutex::default(),
            directory: Mutex::default(),
            own: Mutex::default(),
            finders: Mutex::default(),
            state: watch::Sender::default(),
            heard: watch::Sender::new(0),
            saved: watch::Sender::new(0),
            wake: Notify::new(),
            holders: HolderDesk::new(node),
            refused: AtomicU64::new(0),
            is_trying: AtomicBool::new(false),
        }
    }

    pub fn own(&self) -> MutexGuard<'_, Own> {
        self.own.lock()
    }

    fn start(&self) -> u64 {
        self.surroundings.get().map_or(0, |around| around.start)
    }

    /// Tells whether a link has shown that a node is there.
    fn has_met(&self, node: NodeId) -> bool {
        self.surroundings.get().is_some_and(|around| (around.has_met)(node))
    }

    /// Sets what this node announces. An offer that says the same as the last one is no news.
    pub fn announce(&self, offer: Option<Offer>, deed: Option<&GroupDeed>) {
        let seal =
            |offer| SealedOffer::new(offer, self.start(), deed, |text| self.key.sign(text).ok());
        let mut offer = offer.map(seal);
        let mut own = self.own();
        let is_same = match (&own.offer, &offer) {
            (Some(said), Some(offer)) => said.says_the_same_as(offer),
            (said, offer) => said.is_none() && offer.is_none(),
        };
        if is_same {
            return;
        }
        let seq = own.seq.max(self.clock.wall().0) + 1;
        if let Some(sealed) = &mut offer {
            sealed.offer.seq = seq;
        }
        let withdrawn = Announcement::Withdrawn { super_peer: self.node, seq };
        let withdrawn = SealedAnnouncement { announcement: withdrawn, seal: None };
        own.news = Some(offer.as_ref().map_or(withdrawn, SealedAnnouncement::of));
        (own.offer, own.seq) = (offer, seq);
        drop(own);
        self.wake.notify_one();
    }

    /// Takes what is to be announced now: news, or the standing offer again when it `is_due`, with a number of its own.
    pub fn next_announcement(&self, is_due: bool) -> Option<SealedAnnouncement> {
        let mut own = self.own();
        let seq = own.seq.max(self.clock.wall().0) + 1;
        if let Some(news) = own.news.take() {
            return Some(news);
        }
        let sealed = own.offer.as_mut().filter(|_| is_due)?;
        sealed.offer.seq = seq;
        let announcement = SealedAnnouncement::of(sealed);
        own.seq = seq;
        Some(announcement)
    }

    /// Takes an offer that comes from the super-peer itself and has been checked, or its withdrawal.
    pub fn hear(&self, said: SealedAnnouncement) -> AnnounceOutcome {
        let (now, super_peer) = (self.clock.monotonic(), said.announcement.super_peer());
        let verdict = {
            let mut directory = self.directory.lock();
            directory.make_room(super_peer, |node| self.has_met(node));
            match said.announcement {
                Announcement::Offer(offer) => {
                    directory.hear_offer(now, SealedOffer { offer, seal: said.seal })
                }
                withdrawn => directory.hear(now, withdrawn),
            }
        };
        if verdict == AnnounceOutcome::News {
            self.heard.send_modify(|count| *count += 1);
        }
        verdict
    }

    /// See [`OfferChecks::is_good`].
    pub fn is_good(&self, from: NodeId, said_by: NodeId, sealed: &SealedOffer) -> bool {
        self.checks.lock().is_good(self.clock.monotonic(), from, said_by, sealed)
    }

    /// Forgets what was not heard of for too long.
    pub fn expire(&self) {
        self.directory.lock().expire(self.clock.monotonic());
    }

    pub fn offers(&self) -> Vec<HeardOffer> {
        let is_there = |offer: &Offer| self.has_met(offer.super_peer);
        self.directory.lock().heard(self.clock.monotonic(), is_there)
    }

    pub fn known(&self, near: Position) -> Vec<Offer> {
        let is_there = |offer: &Offer| self.has_met(offer.super_peer);
        self.directory.lock().known(self.clock.monotonic(), near, is_there, OFFERS_MAX)
    }

    /// Returns the entries of groups that have not published all that they have, this node's own too: each counts for every object.
    pub fn unpublished(&self) -> Vec<Entry> {
        let own = self.own().offer.clone();
        let directory = self.directory.lock();
        let offers = directory.all(self.clock.monotonic()).chain(&own).map(|said| &said.offer);
        let silent: BTreeSet<_> =
            offers.filter(|offer| !offer.is_published).map(|offer| &offer.group).collect();
        let entry =
            |group: &String| Entry { epoch: HomeEpoch::FIRST, group: group.as_str().into() };
        silent.into_iter().map(entry).collect()
    }

    /// Answers a question for the groups near a position. First come those whose super-peers are known to be there, which no
    /// number of others crowds out. Who asks hears what it is said to offer itself: perhaps a copy of it says so.
    pub fn answer(&self, near: Position, asked_by: Option<NodeId>) -> OverlayAnswer {
        let now = self.clock.monotonic();
        let (own, seeker, whereabouts) = {
            let own = self.own();
            (own.offer.clone(), own.seeker, own.whereabouts.clone())
        };
        let directory = self.directory.lock();
        let of_asker = asked_by.into_iter().flat_map(|node| directory.of(now, node));
        let others = directory.all(now).filter(|said| Some(said.offer.super_peer) != asked_by);
        let is_there =
            |offer: &Offer| offer.super_peer == self.node || self.has_met(offer.super_peer);
        let others = merged(near, others.chain(&own), is_there, OFFERS_MAX);
        let all = of_asker.chain(others).take(OFFERS_MAX).cloned();
        let (offers, seals) = all.map(|sealed| (sealed.offer, sealed.seal)).unzip();
        OverlayAnswer { offers, seals, seeker, whereabouts }
    }

    pub fn question(&self, near: Position) -> OverlayRequest {
        OverlayRequest { near, seeker: self.own().seeker }
    }

    /// Starts a search. `None` when too many are under way.
    pub fn start_finder(&self, finder: Arc<Finder>) -> Option<()> {
        let mut finders = self.finders.lock();
        finders.retain(|finder| !finder.answers.is_closed());
        if finders.len() >= FINDERS_MAX {
            return None;
        }
        finders.push(finder);
        drop(finders);
        self.wake.notify_one();
        Some(())
    }

    /// Returns the searches under way.
    pub fn finders(&self) -> Vec<Arc<Finder>> {
        let mut finders = self.finders.lock();
        finders.retain(|finder| !finder.answers.is_closed());
        finders.clone()
    }

    /// Sorts out what another node answered, takes in what it says of its own group, and keeps the rest as hearsay.
    pub fn cleaned(&self, from: NodeId, answer: OverlayAnswer) -> OverlayAnswer {
        let seals = answer.seals.into_iter().chain(std::iter::repeat(None));
        let said = answer.offers.into_iter().zip(seals).take(OFFERS_MAX);
        let said = said.map(|(offer, seal)| SealedOffer { offer, seal });
        let mut offers = Vec::new();
        for sealed in said.filter(|sealed| self.is_good(from, from, sealed)) {
            let super_peer = sealed.offer.super_peer;
            if super_peer == self.node {
                self.hear_of_itself(&sealed);
                continue;
            }
            offers.push(sealed.offer.clone());
            if super_peer == from {
                self.hear(SealedAnnouncement::of(&sealed));
            }
        }
        OverlayAnswer {
            offers,
            seals: Vec::new(),
            seeker: answer.seeker.filter(|seeker| seeker.node == from),
            whereabouts: answer.whereabouts.filter(|said| said.node == from && said.check()),
        }
    }

    /// Hears an offer that was signed with this node's key. If another start has made it, a copy of this node may run. Or it is an
    /// old one, so that only a link can tell.
    fn hear_of_itself(&self, sealed: &SealedOffer) {
        let Some(around) = self.surroundings.get() else { return };
        let (now, address) = (self.clock.monotonic(), &sealed.offer.peer);
        let is_here = {
            let own = self.own();
            let offered = own.offer.as_ref().map(|own| &own.offer.peer);
            offered.or(own.whereabouts.as_ref().map(|own| &own.peer)) == Some(address)
        };
        if is_here || sealed.seal.as_ref().is_none_or(|seal| seal.start == around.start) {
            return;
        }
        let mut looked = self.looked.lock();
        if looked.is_none_or(|looked| now.since(looked) >= LOOK_PAUSE_US) {
            *looked = Some(now);
            (around.meet)(address.clone());
        }
    }

    pub fn count_refused(&self) -> u64 {
        self.refused.fetch_add(1, Relaxed) + 1
    }
}
