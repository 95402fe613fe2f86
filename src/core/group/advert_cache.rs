//! Bounded cache of the groups announced by their super-peers. The newest announcement wins and
//! old ones expire.
//!
//! Entries are keyed by super-peer: a node leads one group at a time, so it occupies at most one
//! slot. Second-hand adverts are never stored.

use std::collections::BTreeMap;

use crate::{
    group::{
        advert::{Announcement, GroupAdvert},
        advert_signature::SignedAdvert,
    },
    model::{node_id::NodeId, time::MonotonicUs},
    world::Position,
};

/// Validity period of an advert after its last announcement.
pub const ADVERT_TTL_US: u64 = 60_000_000;
/// Maximum number of entries.
pub const SUPER_PEERS_MAX: usize = 1024;
/// Rate limit: announcements accepted per super-peer in [`RATE_WINDOW_US`].
pub const ANNOUNCEMENTS_MAX: u32 = 30;
/// Window of the [`ANNOUNCEMENTS_MAX`] rate limit.
pub const RATE_WINDOW_US: u64 = 10_000_000;

/// Result of receiving an announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnnounceOutcome {
    /// The content is new.
    New,
    /// The content was known; its expiry is extended.
    Repeated,
    /// The same or a newer announcement from this super-peer is known.
    Stale,
    /// The super-peer exceeded the rate limit.
    RateLimited,
    /// The cache is full.
    Full,
}

impl AnnounceOutcome {
    /// Returns whether the announcement should be gossiped further.
    pub fn should_forward(self) -> bool {
        matches!(self, Self::New | Self::Repeated)
    }
}

/// The latest announcement from a super-peer.
#[derive(Debug, Clone)]
struct ReceivedAnnouncement {
    /// `None` for a withdrawal.
    advert: Option<SignedAdvert>,
    seq: u64,
    at: MonotonicUs,
}

#[derive(Debug, Clone)]
struct CacheEntry {
    last: ReceivedAnnouncement,
    /// Announcement from another boot of the same node. If both boots continue, one is a clone, and
    /// this is how they find out.
    other: Option<ReceivedAnnouncement>,
    window_start: MonotonicUs,
    in_window: u32,
}

impl ReceivedAnnouncement {
    fn is_fresh(&self, now: MonotonicUs) -> bool {
        now.since(self.at) < ADVERT_TTL_US
    }

    /// Returns whether this announcement and `advert` come from different boots.
    fn is_from_other_boot(&self, advert: Option<&SignedAdvert>) -> bool {
        let boot =
            |advert: &SignedAdvert| advert.signature.as_ref().map(|signature| signature.boot);
        let boots = self.advert.as_ref().and_then(boot).zip(advert.and_then(boot));
        boots.is_some_and(|(this, other)| this != other)
    }

    fn has_same_content(&self, advert: Option<&SignedAdvert>) -> bool {
        match (&self.advert, advert) {
            (Some(this), Some(other)) => this.has_same_content(other),
            (this, other) => this.is_none() && other.is_none(),
        }
    }
}

/// An advert and the time it was last received.
#[derive(Debug, Clone, PartialEq)]
pub struct ReceivedAdvert {
    pub advert: GroupAdvert,
    pub received_at: MonotonicUs,
}

impl AsRef<GroupAdvert> for ReceivedAdvert {
    fn as_ref(&self) -> &GroupAdvert {
        &self.advert
    }
}

/// The known adverts, by super-peer.
#[derive(Debug, Clone, Default)]
pub struct AdvertCache {
    entries: BTreeMap<NodeId, CacheEntry>, // invariant: at most SUPER_PEERS_MAX
}

impl AdvertCache {
    /// Stores an announcement, which must come from the super-peer that it describes.
    pub fn receive(&mut self, now: MonotonicUs, announcement: Announcement) -> AnnounceOutcome {
        match announcement {
            Announcement::Advert(advert) => {
                self.receive_advert(now, SignedAdvert { advert, signature: None })
            }
            Announcement::Withdrawn { super_peer, seq } => {
                self.insert(super_peer, ReceivedAnnouncement { advert: None, seq, at: now })
            }
        }
    }

    /// Stores a validated advert, which must come from the super-peer that it describes.
    pub fn receive_advert(&mut self, now: MonotonicUs, advert: SignedAdvert) -> AnnounceOutcome {
        let (super_peer, seq) = (advert.advert.super_peer, advert.advert.seq);
        self.insert(super_peer, ReceivedAnnouncement { advert: Some(advert), seq, at: now })
    }

    /// Evicts an unverified entry if the cache is full and `super_peer` is verified, so that
    /// unknown peers cannot occupy every slot.
    pub fn evict_unverified(&mut self, super_peer: NodeId, is_verified: impl Fn(NodeId) -> bool) {
        let is_full = self.entries.len() >= SUPER_PEERS_MAX;
        if is_full && !self.entries.contains_key(&super_peer) && is_verified(super_peer) {
            let unknown_peer = self.entries.keys().copied().find(|node| !is_verified(*node));
            unknown_peer.and_then(|unknown_peer| self.entries.remove(&unknown_peer));
        }
    }

    fn insert(&mut self, super_peer: NodeId, received: ReceivedAnnouncement) -> AnnounceOutcome {
        let now = received.at;
        if !self.entries.contains_key(&super_peer) && self.entries.len() >= SUPER_PEERS_MAX {
            self.expire(now);
            if self.entries.len() >= SUPER_PEERS_MAX {
                return AnnounceOutcome::Full;
            }
        }
        let Some(entry) = self.entries.get_mut(&super_peer) else {
            let entry = CacheEntry { last: received, other: None, window_start: now, in_window: 1 };
            self.entries.insert(super_peer, entry);
            return AnnounceOutcome::New;
        };
        if now.since(entry.window_start) >= RATE_WINDOW_US {
            (entry.window_start, entry.in_window) = (now, 0);
        }
        entry.in_window += 1;
        if entry.in_window > ANNOUNCEMENTS_MAX {
            return AnnounceOutcome::RateLimited;
        }
        let advert = received.advert.as_ref();
        let is_other = entry.last.is_from_other_boot(advert);
        let other = entry.other.as_ref().filter(|other| !other.is_from_other_boot(advert));
        let known = if is_other { other } else { Some(&entry.last) };
        // A replayed sequence number must not extend an entry. After expiry a lower one is
        // accepted.
        if known.is_some_and(|known| received.seq <= known.seq && known.is_fresh(now)) {
            return AnnounceOutcome::Stale;
        }
        let is_same = known.is_some_and(|known| known.has_same_content(advert));
        if is_other && received.seq <= entry.last.seq && entry.last.is_fresh(now) {
            entry.other = Some(received);
        } else {
            let last = std::mem::replace(&mut entry.last, received);
            if is_other {
                entry.other = Some(last);
            }
        }
        if is_same { AnnounceOutcome::Repeated } else { AnnounceOutcome::New }
    }

    /// Removes entries older than [`ADVERT_TTL_US`].
    pub fn expire(&mut self, now: MonotonicUs) {
        self.entries.retain(|_, entry| entry.last.is_fresh(now));
    }

    /// Returns the unexpired adverts, in no particular order.
    pub fn all(&self, now: MonotonicUs) -> impl Iterator<Item = &SignedAdvert> {
        let last = self.entries.values().map(|entry| &entry.last);
        last.filter(move |last| last.is_fresh(now)).filter_map(|last| last.advert.as_ref())
    }

    /// Returns the unexpired adverts of one super-peer, one per boot.
    pub fn by_super_peer(
        &self,
        now: MonotonicUs,
        super_peer: NodeId,
    ) -> impl Iterator<Item = &SignedAdvert> {
        let entry = self.entries.get(&super_peer).into_iter();
        let received = entry.flat_map(|entry| [Some(&entry.last), entry.other.as_ref()]).flatten();
        received
            .filter(move |received| received.is_fresh(now))
            .filter_map(|received| received.advert.as_ref())
    }

    /// Returns the unexpired adverts with their receive times, one per group.
    pub fn received(
        &self,
        now: MonotonicUs,
        is_verified: impl Fn(&GroupAdvert) -> bool,
    ) -> Vec<ReceivedAdvert> {
        let latest =
            self.entries.values().map(|entry| &entry.last).filter(|latest| latest.is_fresh(now));
        let received = latest.filter_map(|latest| {
            let advert = latest.advert.as_ref()?.advert.clone();
            Some(ReceivedAdvert { advert, received_at: latest.at })
        });
        merged(Position::default(), received, is_verified, SUPER_PEERS_MAX)
    }

    /// Returns the unexpired adverts, filtered and ordered by [`merged`].
    pub fn known(
        &self,
        now: MonotonicUs,
        near: Position,
        is_verified: impl Fn(&GroupAdvert) -> bool,
        limit: usize,
    ) -> Vec<GroupAdvert> {
        let known = merged(near, self.all(now), is_verified, limit);
        known.into_iter().map(|known| known.advert.clone()).collect()
    }
}

/// Returns the newest advert of each group, nearest first, at most `limit`. Verified adverts
/// precede all others, so that they cannot be crowded out.
pub fn merged<T: AsRef<GroupAdvert>>(
    near: Position,
    adverts: impl IntoIterator<Item = T>,
    is_verified: impl Fn(&GroupAdvert) -> bool,
    limit: usize,
) -> Vec<T> {
    let mut newest: BTreeMap<String, (bool, T)> = BTreeMap::new();
    for advert in adverts {
        let (it, verified) = (advert.as_ref(), is_verified(advert.as_ref()));
        let known = newest.get(&it.group).map(|(verified, known)| (verified, known.as_ref()));
        let is_newer = known.is_none_or(|(was_verified, known)| {
            (*was_verified, known.epoch, known.seq) < (verified, it.epoch, it.seq)
        });
        if is_newer {
            newest.insert(it.group.clone(), (verified, advert));
        }
    }
    let mut adverts: Vec<_> = newest.into_values().collect();
    let distance = |advert: &GroupAdvert| (advert.site.x - near.x).hypot(advert.site.y - near.y);
    // Stable sort: ties stay in name order.
    adverts.sort_by(|(a_verified, a), (b_verified, b)| {
        b_verified.cmp(a_verified).then(distance(a.as_ref()).total_cmp(&distance(b.as_ref())))
    });
    adverts.truncate(limit);
    adverts.into_iter().map(|(_, advert)| advert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{group::advert_signature::AdvertSignature, model::time::UnixSecs};

    const HERE: Position = Position { x: 0.0, y: 0.0 };

    fn advert(node: u8, group: &str, x: f64, epoch: u64, seq: u64) -> GroupAdvert {
        GroupAdvert {
            group: group.into(),
            super_peer: NodeId::from_key([node; 32]),
            peer: "127.0.0.1:5001".into(),
            site: Position { x, y: 0.0 },
            members: 1,
            capacity: 5,
            permanent: false,
            since: UnixSecs(1),
            is_published: false,
            epoch,
            seq,
            world: crate::world::World { width: 10.0, height: 10.0 },
            extent: None,
        }
    }

    fn at(ms: u64) -> MonotonicUs {
        MonotonicUs(1_000_000 + ms * 1000)
    }

    fn groups(cache: &AdvertCache, now: MonotonicUs) -> Vec<String> {
        cache.known(now, HERE, |_| false, 64).into_iter().map(|advert| advert.group).collect()
    }

    #[test]
    fn lists_newest_advert_per_group_nearest_first() {
        let mut cache = AdvertCache::default();
        let mut receive = |item| cache.receive(at(0), Announcement::Advert(item));
        assert_eq!(receive(advert(1, "far", 9.0, 1, 10)), AnnounceOutcome::New);
        assert_eq!(receive(advert(2, "near", 1.0, 1, 10)), AnnounceOutcome::New);
        // Another member now leads the second group.
        assert_eq!(receive(advert(3, "far", 8.0, 2, 1)), AnnounceOutcome::New);
        assert_eq!(receive(advert(2, "near", 1.0, 1, 10)), AnnounceOutcome::Stale);
        assert_eq!(receive(advert(2, "near", 1.0, 1, 11)), AnnounceOutcome::Repeated);
        assert_eq!(receive(advert(2, "near", 2.0, 9, 9)), AnnounceOutcome::Stale);
        let known = cache.known(at(1), HERE, |_| false, 64);
        let sites: Vec<_> = known.iter().map(|item| item.site.x).collect();
        assert_eq!(sites, [1.0, 8.0]);
        assert_eq!(cache.known(at(1), Position { x: 9.0, y: 0.0 }, |_| false, 1)[0].group, "far");
    }

    #[test]
    fn verified_adverts_are_not_crowded_out() {
        let mut adverts: Vec<_> =
            (2..200).map(|n| advert(n, &format!("near-{n}"), 0.0, 1, 1)).collect();
        adverts.push(advert(1, "far", 9.0, 3, 1));
        adverts.push(advert(200, "far", 0.0, u64::MAX, u64::MAX));
        let is_first = |item: &GroupAdvert| item.super_peer == NodeId::from_key([1; 32]);
        let known = merged(HERE, &adverts, is_first, 64);
        assert_eq!((known.len(), known[0].epoch, &*known[0].group), (64, 3, "far"));
        assert!(known[1..].iter().all(|item| item.group != "far"));

        let mut cache = AdvertCache::default();
        let node = |n: u64| {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&n.to_be_bytes());
            NodeId::from_key(key)
        };
        let receive = |cache: &mut AdvertCache, n| {
            let item = GroupAdvert { super_peer: node(n), ..advert(0, "g", 1.0, 1, 1) };
            cache.evict_unverified(node(n), |node| node.key()[0] == 255);
            cache.receive(at(0), Announcement::Advert(item))
        };
        let all = (0..SUPER_PEERS_MAX as u64).map(|n| receive(&mut cache, n));
        assert!(all.last() == Some(AnnounceOutcome::New));
        assert_eq!(receive(&mut cache, 5_000), AnnounceOutcome::Full);
        assert_eq!(receive(&mut cache, u64::MAX), AnnounceOutcome::New);
        assert_eq!(cache.entries.len(), SUPER_PEERS_MAX);
    }

    #[test]
    fn concurrent_boots_of_one_node_are_both_retained() {
        let mut cache = AdvertCache::default();
        let received = |boot, seq| {
            let signature = AdvertSignature { boot, by_group: None, by_super_peer: Vec::new() };
            SignedAdvert { advert: advert(1, "a", boot as f64, 1, seq), signature: Some(signature) }
        };
        let boots = |cache: &AdvertCache, now| {
            let of = cache.by_super_peer(now, NodeId::from_key([1; 32]));
            of.map(|received| received.signature.as_ref().unwrap().boot).collect::<Vec<_>>()
        };
        assert_eq!(cache.receive_advert(at(0), received(7, 10)), AnnounceOutcome::New);
        // The other boot's clock is behind.
        for (seq, outcome) in
            [(5, AnnounceOutcome::New), (5, AnnounceOutcome::Stale), (6, AnnounceOutcome::Repeated)]
        {
            assert_eq!(cache.receive_advert(at(1), received(8, seq)), outcome);
        }
        assert_eq!(boots(&cache, at(2)), [7, 8]);
        assert_eq!(cache.known(at(2), HERE, |_| false, 9)[0].site.x, 7.0, "the newer one counts");
        assert_eq!(cache.receive_advert(at(30_000), received(8, 20)), AnnounceOutcome::Repeated);
        assert_eq!(boots(&cache, at(30_000)), [8, 7]);
        assert_eq!(boots(&cache, at(60_000)), [8], "the other boot has expired");
    }

    #[test]
    fn adverts_expire_and_withdrawal_applies_immediately() {
        let mut cache = AdvertCache::default();
        cache.receive(at(0), Announcement::Advert(advert(1, "a", 1.0, 1, 5)));
        cache.receive(at(0), Announcement::Advert(advert(2, "b", 2.0, 1, 5)));
        cache.receive(at(30_000), Announcement::Advert(advert(2, "b", 2.0, 1, 6)));
        assert_eq!(groups(&cache, at(59_999)), ["a", "b"]);
        assert_eq!(groups(&cache, at(60_000)), ["b"]);
        let super_peer = NodeId::from_key([2; 32]);
        let withdrawn = |seq| Announcement::Withdrawn { super_peer, seq };
        assert_eq!(cache.receive(at(60_001), withdrawn(5)), AnnounceOutcome::Stale);
        assert_eq!(cache.receive(at(60_001), withdrawn(7)), AnnounceOutcome::New);
        assert!(groups(&cache, at(60_001)).is_empty());
        // An advert sent before the withdrawal but delivered after it is ignored.
        let late = Announcement::Advert(advert(2, "b", 2.0, 1, 6));
        assert_eq!(cache.receive(at(60_002), late), AnnounceOutcome::Stale);
        cache.expire(at(200_000));
        assert!(cache.entries.is_empty());
    }

    #[test]
    fn sequence_may_restart_after_expiry() {
        let mut cache = AdvertCache::default();
        cache.receive(at(0), Announcement::Advert(advert(1, "a", 1.0, 1, 500)));
        let again = Announcement::Advert(advert(1, "b", 1.0, 1, 1));
        assert_eq!(cache.receive(at(60_000), again), AnnounceOutcome::New);
        assert_eq!(groups(&cache, at(60_000)), ["b"]);
    }

    #[test]
    fn announcement_rate_and_cache_size_are_bounded() {
        let mut cache = AdvertCache::default();
        let mut taken = 0;
        for seq in 0..1_000 {
            let loud = Announcement::Advert(advert(1, "a", 1.0, 1, seq));
            taken += u32::from(cache.receive(at(seq), loud) != AnnounceOutcome::RateLimited);
        }
        assert_eq!(taken, ANNOUNCEMENTS_MAX);
        let mut verdicts = Vec::new();
        for index in 0..SUPER_PEERS_MAX as u64 + 10 {
            let mut item = advert(0, "g", 1.0, 1, 1);
            let mut key = [9; 32];
            key[..8].copy_from_slice(&index.to_be_bytes());
            item.super_peer = NodeId::from_key(key);
            verdicts.push(cache.receive(at(2_000), Announcement::Advert(item)));
        }
        assert_eq!(cache.entries.len(), SUPER_PEERS_MAX);
        assert_eq!(verdicts.last(), Some(&AnnounceOutcome::Full));
        // Expired entries free their slots.
        let late = Announcement::Advert(advert(200, "late", 1.0, 1, 1));
        assert_eq!(cache.receive(at(70_000), late), AnnounceOutcome::New);
    }
}
