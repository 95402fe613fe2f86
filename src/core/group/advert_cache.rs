//! Bounded cache of the super-peers' announcements. The newest one wins, and each expires after the
//! lifetime that it states.
//!
//! Entries are keyed by super-peer: a node leads one group at a time, so it occupies at most one
//! entry.

use std::collections::BTreeMap;

use crate::{
    group::{advert::GroupAdvert, advert_signature::SignedAdvert, announcement::Announcement},
    model::{
        GROUPS_MAX,
        node_id::NodeId,
        time::{MonotonicUs, UnixMs},
    },
    world::Position,
};

/// Maximum number of entries: one for each group's super-peer, and one for its predecessor.
pub const SUPER_PEERS_MAX: usize = 2 * GROUPS_MAX;
/// Age from which an entry of a full cache may be evicted for any other.
const EVICTABLE_AGE_US: u64 = 60_000_000;
/// Clock skew tolerated when the age of a relayed announcement is derived from its sequence number.
const SKEW_MAX_MS: u64 = 60_000;
/// Rate limit: announcements accepted per super-peer in [`RATE_WINDOW_US`].
pub const ANNOUNCEMENTS_MAX: u32 = 30;
/// Window of the [`ANNOUNCEMENTS_MAX`] rate limit.
pub const RATE_WINDOW_US: u64 = 10_000_000;

/// Result of receiving an announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnnounceOutcome {
    /// The announcement is stored, and should be gossiped further.
    New,
    /// The same or a newer announcement from this super-peer is known.
    Stale,
    /// The super-peer exceeded the rate limit.
    RateLimited,
    /// The cache is full.
    Full,
}

/// The latest announcement from a super-peer.
#[derive(Debug, Clone)]
struct ReceivedAnnouncement {
    announcement: Announcement,
    at: MonotonicUs,
    expires_at: MonotonicUs,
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
        now < self.expires_at
    }

    /// Returns whether both are adverts, and come from different boots.
    fn is_from_other_boot(&self, other: &Announcement) -> bool {
        let boot = |it: &Announcement| Some(it.signed_advert()?.signature.as_ref()?.boot);
        boot(&self.announcement).zip(boot(other)).is_some_and(|(this, other)| this != other)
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
    /// Stores a verified announcement that its super-peer has just issued.
    pub fn receive(&mut self, now: MonotonicUs, announcement: Announcement) -> AnnounceOutcome {
        let expires_at = now.plus_us(announcement.lifetime_us());
        self.insert(now, ReceivedAnnouncement { announcement, at: now, expires_at })
    }

    /// Stores a verified announcement from another node's cache, where it had `remaining_us` to
    /// live. The sequence number, which is the wall-clock time of signing, bounds that claim, so an
    /// old announcement cannot be revived.
    pub fn receive_relayed(
        &mut self,
        (now, wall): (MonotonicUs, UnixMs),
        announcement: Announcement,
        remaining_us: u64,
    ) -> AnnounceOutcome {
        let age_min_ms = wall.0.saturating_sub(announcement.seq()).saturating_sub(SKEW_MAX_MS);
        let lifetime_us = announcement.lifetime_us();
        let remaining_us =
            remaining_us.min(lifetime_us.saturating_sub(age_min_ms.saturating_mul(1_000)));
        if remaining_us == 0 {
            return AnnounceOutcome::Stale;
        }
        let at = MonotonicUs(now.0.saturating_sub(lifetime_us - remaining_us));
        let expires_at = now.plus_us(remaining_us);
        self.insert(now, ReceivedAnnouncement { announcement, at, expires_at })
    }

    /// Makes space for `super_peer` in a full cache by evicting the unverified entry that would stay
    /// longest, so that unknown peers cannot occupy every entry. A recent entry yields only to a
    /// verified super-peer.
    pub fn evict_unverified(
        &mut self,
        now: MonotonicUs,
        super_peer: NodeId,
        is_verified: impl Fn(NodeId) -> bool,
    ) {
        if self.entries.len() < SUPER_PEERS_MAX || self.entries.contains_key(&super_peer) {
            return;
        }
        let age_min_us = if is_verified(super_peer) { 0 } else { EVICTABLE_AGE_US };
        let evictable = self
            .entries
            .iter()
            .filter(|(node, entry)| now.since(entry.last.at) >= age_min_us && !is_verified(**node));
        if let Some((&node, _)) = evictable.max_by_key(|(_, entry)| entry.last.expires_at) {
            self.entries.remove(&node);
        }
    }

    fn insert(&mut self, now: MonotonicUs, received: ReceivedAnnouncement) -> AnnounceOutcome {
        let (super_peer, seq) = (received.announcement.super_peer(), received.announcement.seq());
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
        let is_other = entry.last.is_from_other_boot(&received.announcement);
        let other =
            entry.other.as_ref().filter(|it| !it.is_from_other_boot(&received.announcement));
        let known = if is_other { other } else { Some(&entry.last) };
        // A replay neither extends an entry nor counts against its super-peer's rate. After expiry
        // a lower sequence number is accepted.
        let supersedes =
            |known: &ReceivedAnnouncement| seq <= known.announcement.seq() && known.is_fresh(now);
        if known.is_some_and(supersedes) {
            return AnnounceOutcome::Stale;
        }
        if now.since(entry.window_start) >= RATE_WINDOW_US {
            (entry.window_start, entry.in_window) = (now, 0);
        }
        entry.in_window += 1;
        if entry.in_window > ANNOUNCEMENTS_MAX {
            return AnnounceOutcome::RateLimited;
        }
        if is_other && supersedes(&entry.last) {
            entry.other = Some(received);
        } else {
            let last = std::mem::replace(&mut entry.last, received);
            if is_other {
                entry.other = Some(last);
            }
        }
        AnnounceOutcome::New
    }

    /// Removes expired entries. Returns whether there were any.
    pub fn expire(&mut self, now: MonotonicUs) -> bool {
        let before = self.entries.len();
        self.entries.retain(|_, entry| entry.last.is_fresh(now));
        self.entries.len() < before
    }

    /// Returns each super-peer's latest announcement and its remaining lifetime in microseconds,
    /// ordered by super-peer.
    pub fn announcements(&self, now: MonotonicUs) -> impl Iterator<Item = (&Announcement, u64)> {
        let last = self.entries.values().map(|entry| &entry.last);
        let fresh = last.filter(move |last| last.is_fresh(now));
        fresh.map(move |last| (&last.announcement, last.expires_at.since(now)))
    }

    /// Returns the unexpired adverts, ordered by super-peer.
    pub fn all(&self, now: MonotonicUs) -> impl Iterator<Item = &SignedAdvert> {
        self.announcements(now).filter_map(|(announcement, _)| announcement.signed_advert())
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
            .filter_map(|received| received.announcement.signed_advert())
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
            let advert = latest.announcement.advert()?.clone();
            Some(ReceivedAdvert { advert, received_at: latest.at })
        });
        merged(Position::default(), received, is_verified, GROUPS_MAX)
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
    let distance = |advert: &GroupAdvert| advert.distance_squared(near);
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
    use crate::group::advert_signature::AdvertSignature;

    const HERE: Position = Position { x: 0.0, y: 0.0 };

    fn advert(node: u8, group: &str, x: f64, epoch: u64, seq: u64) -> GroupAdvert {
        GroupAdvert {
            site: Position { x, y: 0.0 },
            epoch,
            seq,
            ..GroupAdvert::example(
                group.into(),
                NodeId::from_key([node; 32]),
                "127.0.0.1:5001".into(),
            )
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
        let mut receive = |item| cache.receive(at(0), Announcement::unsigned(item));
        assert_eq!(receive(advert(1, "far", 9.0, 1, 10)), AnnounceOutcome::New);
        assert_eq!(receive(advert(2, "near", 1.0, 1, 10)), AnnounceOutcome::New);
        // Another member now leads the second group.
        assert_eq!(receive(advert(3, "far", 8.0, 2, 1)), AnnounceOutcome::New);
        assert_eq!(receive(advert(2, "near", 1.0, 1, 10)), AnnounceOutcome::Stale);
        assert_eq!(receive(advert(2, "near", 1.0, 1, 11)), AnnounceOutcome::New);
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
            cache.evict_unverified(at(0), node(n), |node| node.key()[0] == 255);
            cache.receive(at(0), Announcement::unsigned(item))
        };
        let all = (0..SUPER_PEERS_MAX as u64).map(|n| receive(&mut cache, n));
        assert!(all.last() == Some(AnnounceOutcome::New));
        assert_eq!(receive(&mut cache, 50_000), AnnounceOutcome::Full);
        assert_eq!(receive(&mut cache, u64::MAX), AnnounceOutcome::New);
        assert_eq!(cache.entries.len(), SUPER_PEERS_MAX);
        // Once the flood is old, an unverified group gets an entry too.
        cache.evict_unverified(at(60_000), node(50_000), |_| false);
        assert_eq!(cache.entries.len(), SUPER_PEERS_MAX - 1);
    }

    fn with_lifetime(lifetime_s: u32, seq: u64) -> Announcement {
        let signature =
            AdvertSignature { boot: 1, lifetime_s, by_group: None, by_super_peer: Vec::new() };
        let advert = advert(1, "a", 1.0, 1, seq);
        Announcement::Advert(SignedAdvert { advert, signature: Some(signature) })
    }

    #[test]
    fn advert_lives_as_long_as_it_states_within_the_limit() {
        for (stated_s, lives_s) in [(720, 720), (u32::MAX, 60 * GROUPS_MAX as u64)] {
            let mut cache = AdvertCache::default();
            cache.receive(at(0), with_lifetime(stated_s, 1));
            assert!(!cache.expire(at(lives_s * 1_000 - 1)));
            assert!(cache.expire(at(lives_s * 1_000)));
        }
    }

    #[test]
    fn relay_cannot_prolong_or_revive_advert() {
        let remaining_s = |age_s: u64, claimed_us| {
            let (mut cache, wall) = (AdvertCache::default(), UnixMs(5_000 + age_s * 1_000));
            cache.receive_relayed((at(0), wall), with_lifetime(720, 5_000), claimed_us);
            cache.announcements(at(0)).next().map(|(_, remaining_us)| remaining_us / 1_000_000)
        };
        assert_eq!(remaining_s(700, 20_000_000), Some(20));
        assert_eq!(remaining_s(0, u64::MAX), Some(720));
        assert_eq!(remaining_s(700, u64::MAX), Some(80));
        assert_eq!(remaining_s(780, u64::MAX), None);
    }

    #[test]
    fn concurrent_boots_of_one_node_are_both_retained() {
        let mut cache = AdvertCache::default();
        let received = |boot, seq| {
            let signature =
                AdvertSignature { boot, lifetime_s: 60, by_group: None, by_super_peer: Vec::new() };
            Announcement::Advert(SignedAdvert {
                advert: advert(1, "a", boot as f64, 1, seq),
                signature: Some(signature),
            })
        };
        let boots = |cache: &AdvertCache, now| {
            let of = cache.by_super_peer(now, NodeId::from_key([1; 32]));
            of.map(|received| received.signature.as_ref().unwrap().boot).collect::<Vec<_>>()
        };
        assert_eq!(cache.receive(at(0), received(7, 10)), AnnounceOutcome::New);
        // The other boot's clock is behind.
        for (seq, outcome) in
            [(5, AnnounceOutcome::New), (5, AnnounceOutcome::Stale), (6, AnnounceOutcome::New)]
        {
            assert_eq!(cache.receive(at(1), received(8, seq)), outcome);
        }
        assert_eq!(boots(&cache, at(2)), [7, 8]);
        assert_eq!(cache.known(at(2), HERE, |_| false, 9)[0].site.x, 7.0, "the newer one counts");
        assert_eq!(cache.receive(at(30_000), received(8, 20)), AnnounceOutcome::New);
        assert_eq!(boots(&cache, at(30_000)), [8, 7]);
        assert_eq!(boots(&cache, at(60_000)), [8], "the other boot has expired");
    }

    #[test]
    fn adverts_expire_and_withdrawal_applies_immediately() {
        let mut cache = AdvertCache::default();
        cache.receive(at(0), Announcement::unsigned(advert(1, "a", 1.0, 1, 5)));
        cache.receive(at(0), Announcement::unsigned(advert(2, "b", 2.0, 1, 5)));
        cache.receive(at(30_000), Announcement::unsigned(advert(2, "b", 2.0, 1, 6)));
        assert_eq!(groups(&cache, at(59_999)), ["a", "b"]);
        assert_eq!(groups(&cache, at(60_000)), ["b"]);
        let super_peer = NodeId::from_key([2; 32]);
        let withdrawn = |seq| Announcement::Withdrawn { super_peer, seq, signature: None };
        assert_eq!(cache.receive(at(60_001), withdrawn(5)), AnnounceOutcome::Stale);
        assert_eq!(cache.receive(at(60_001), withdrawn(7)), AnnounceOutcome::New);
        assert!(groups(&cache, at(60_001)).is_empty());
        // An advert sent before the withdrawal but delivered after it is ignored.
        let late = Announcement::unsigned(advert(2, "b", 2.0, 1, 6));
        assert_eq!(cache.receive(at(60_002), late), AnnounceOutcome::Stale);
        cache.expire(at(200_000));
        assert!(cache.entries.is_empty());
    }

    #[test]
    fn sequence_may_restart_after_expiry() {
        let mut cache = AdvertCache::default();
        cache.receive(at(0), Announcement::unsigned(advert(1, "a", 1.0, 1, 500)));
        let again = Announcement::unsigned(advert(1, "b", 1.0, 1, 1));
        assert_eq!(cache.receive(at(60_000), again), AnnounceOutcome::New);
        assert_eq!(groups(&cache, at(60_000)), ["b"]);
    }

    #[test]
    fn announcement_rate_and_cache_size_are_bounded() {
        let mut cache = AdvertCache::default();
        let mut taken = 0;
        for seq in 0..1_000 {
            let loud = Announcement::unsigned(advert(1, "a", 1.0, 1, seq));
            taken += u32::from(cache.receive(at(seq), loud) != AnnounceOutcome::RateLimited);
        }
        assert_eq!(taken, ANNOUNCEMENTS_MAX);
        let mut verdicts = Vec::new();
        for index in 0..SUPER_PEERS_MAX as u64 + 10 {
            let mut item = advert(0, "g", 1.0, 1, 1);
            let mut key = [9; 32];
            key[..8].copy_from_slice(&index.to_be_bytes());
            item.super_peer = NodeId::from_key(key);
            verdicts.push(cache.receive(at(2_000), Announcement::unsigned(item)));
        }
        assert_eq!(cache.entries.len(), SUPER_PEERS_MAX);
        assert_eq!(verdicts.last(), Some(&AnnounceOutcome::Full));
        // Expired entries free their slots.
        let late = Announcement::unsigned(advert(200, "late", 1.0, 1, 1));
        assert_eq!(cache.receive(at(70_000), late), AnnounceOutcome::New);
    }
}
