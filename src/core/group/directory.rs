//! The groups that a node has heard of from their super-peers. The newest announcement wins, old ones are forgotten, and the
//! number of groups is limited.
//!
//! The key is the super-peer, since a node leads one group at a time: so each node takes at most one place. What other nodes
//! say about a super-peer never gets in here.

use std::collections::BTreeMap;

use crate::{
    group::{
        offer::{Announcement, Offer},
        seal::SealedOffer,
    },
    model::{node_id::NodeId, time::MonotonicUs},
    world::Position,
};

/// How long an offer counts after it was last announced, in microseconds.
pub const OFFER_LASTS_US: u64 = 60_000_000;
/// The most super-peers that are remembered.
pub const SUPER_PEERS_MAX: usize = 1024;
/// The most announcements of one super-peer that are taken in [`RATE_WINDOW_US`].
pub const ANNOUNCEMENTS_MAX: u32 = 30;
/// What [`ANNOUNCEMENTS_MAX`] counts over.
pub const RATE_WINDOW_US: u64 = 10_000_000;

/// What became of an announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnnounceOutcome {
    /// It says something new.
    News,
    /// It says what was known, which now counts for longer.
    Repeated,
    /// This, or something newer of the same super-peer, is known.
    Stale,
    /// The super-peer announces too often.
    TooOften,
    /// As many super-peers are known as may be.
    Full,
}

impl AnnounceOutcome {
    /// Tells whether others should hear of it too.
    pub fn is_worth_telling(self) -> bool {
        matches!(self, Self::News | Self::Repeated)
    }
}

/// What was last heard of a super-peer.
#[derive(Debug, Clone)]
struct Said {
    /// `None` once it was withdrawn.
    offer: Option<SealedOffer>,
    seq: u64,
    at: MonotonicUs,
}

#[derive(Debug, Clone)]
struct DirectoryEntry {
    last: Said,
    /// Of another start of the same node. If both go on, one is a copy of the other, and this is how they hear of it.
    other: Option<Said>,
    window_start: MonotonicUs,
    in_window: u32,
}

impl Said {
    fn counts(&self, now: MonotonicUs) -> bool {
        now.since(self.at) < OFFER_LASTS_US
    }

    /// Tells whether this is of another start than an offer.
    fn is_beside(&self, offer: Option<&SealedOffer>) -> bool {
        let start = |offer: &SealedOffer| offer.seal.as_ref().map(|seal| seal.start);
        let starts = self.offer.as_ref().and_then(start).zip(offer.and_then(start));
        starts.is_some_and(|(this, other)| this != other)
    }

    fn says_the_same_as(&self, offer: Option<&SealedOffer>) -> bool {
        match (&self.offer, offer) {
            (Some(this), Some(other)) => this.says_the_same_as(other),
            (this, other) => this.is_none() && other.is_none(),
        }
    }
}

/// An offer, and when it was heard last.
#[derive(Debug, Clone, PartialEq)]
pub struct HeardOffer {
    /// The offer.
    pub offer: Offer,
    /// When.
    pub heard_at: MonotonicUs,
}

impl AsRef<Offer> for HeardOffer {
    fn as_ref(&self) -> &Offer {
        &self.offer
    }
}

/// The known offers.
#[derive(Debug, Clone, Default)]
pub struct Directory {
    entries: BTreeMap<NodeId, DirectoryEntry>, // invariant: at most SUPER_PEERS_MAX
}

impl Directory {
    /// Takes an announcement. It comes from the super-peer that it describes.
    pub fn hear(&mut self, now: MonotonicUs, announcement: Announcement) -> AnnounceOutcome {
        match announcement {
            Announcement::Offer(offer) => self.hear_offer(now, SealedOffer { offer, seal: None }),
            Announcement::Withdrawn { super_peer, seq } => {
                self.take(super_peer, Said { offer: None, seq, at: now })
            }
        }
    }

    /// Takes an offer. It was checked, and it comes from the super-peer that it describes.
    pub fn hear_offer(&mut self, now: MonotonicUs, offer: SealedOffer) -> AnnounceOutcome {
        let (super_peer, seq) = (offer.offer.super_peer, offer.offer.seq);
        self.take(super_peer, Said { offer: Some(offer), seq, at: now })
    }

    /// Makes room for a super-peer that is `sure` to be one, if there is none: strangers can fill all places.
    pub fn make_room(&mut self, super_peer: NodeId, sure: impl Fn(NodeId) -> bool) {
        let is_full = self.entries.len() >= SUPER_PEERS_MAX;
        if is_full && !self.entries.contains_key(&super_peer) && sure(super_peer) {
            let stranger = self.entries.keys().copied().find(|node| !sure(*node));
            stranger.and_then(|stranger| self.entries.remove(&stranger));
        }
    }

    fn take(&mut self, super_peer: NodeId, said: Said) -> AnnounceOutcome {
        let now = said.at;
        if !self.entries.contains_key(&super_peer) && self.entries.len() >= SUPER_PEERS_MAX {
            self.expire(now);
            if self.entries.len() >= SUPER_PEERS_MAX {
                return AnnounceOutcome::Full;
            }
        }
        let Some(entry) = self.entries.get_mut(&super_peer) else {
            let entry = DirectoryEntry { last: said, other: None, window_start: now, in_window: 1 };
            self.entries.insert(super_peer, entry);
            return AnnounceOutcome::News;
        };
        if now.since(entry.window_start) >= RATE_WINDOW_US {
            (entry.window_start, entry.in_window) = (now, 0);
        }
        entry.in_window += 1;
        if entry.in_window > ANNOUNCEMENTS_MAX {
            return AnnounceOutcome::TooOften;
        }
        let offer = said.offer.as_ref();
        let is_other = entry.last.is_beside(offer);
        let other = entry.other.as_ref().filter(|other| !other.is_beside(offer));
        let known = if is_other { other } else { Some(&entry.last) };
        // An old number keeps nobody alive. After a long silence a lower one may follow.
        if known.is_some_and(|known| said.seq <= known.seq && known.counts(now)) {
            return AnnounceOutcome::Stale;
        }
        let is_same = known.is_some_and(|known| known.says_the_same_as(offer));
        if is_other && said.seq <= entry.last.seq && entry.last.counts(now) {
            entry.other = Some(said);
        } else {
            let last = std::mem::replace(&mut entry.last, said);
            if is_other {
                entry.other = Some(last);
            }
        }
        if is_same { AnnounceOutcome::Repeated } else { AnnounceOutcome::News }
    }

    /// Forgets what was not announced for [`OFFER_LASTS_US`].
    pub fn expire(&mut self, now: MonotonicUs) {
        self.entries.retain(|_, entry| entry.last.counts(now));
    }

    /// Returns the offers that count now, in no order.
    pub fn all(&self, now: MonotonicUs) -> impl Iterator<Item = &SealedOffer> {
        let last = self.entries.values().map(|entry| &entry.last);
        last.filter(move |last| last.counts(now)).filter_map(|last| last.offer.as_ref())
    }

    /// Returns what was heard lately of one super-peer, of each of its starts.
    pub fn of(&self, now: MonotonicUs, super_peer: NodeId) -> impl Iterator<Item = &SealedOffer> {
        let entry = self.entries.get(&super_peer).into_iter();
        let said = entry.flat_map(|entry| [Some(&entry.last), entry.other.as_ref()]).flatten();
        said.filter(move |said| said.counts(now)).filter_map(|said| said.offer.as_ref())
    }

    /// Returns the offers that count now, one of each group.
    pub fn heard(&self, now: MonotonicUs, sure: impl Fn(&Offer) -> bool) -> Vec<HeardOffer> {
        let said = self.entries.values().map(|entry| &entry.last).filter(|said| said.counts(now));
        let heard = said.filter_map(|said| {
            let offer = said.offer.as_ref()?.offer.clone();
            Some(HeardOffer { offer, heard_at: said.at })
        });
        merged(Position::default(), heard, sure, SUPER_PEERS_MAX)
    }

    /// Returns the offers that count now, as [`merged`] has them.
    pub fn known(
        &self,
        now: MonotonicUs,
        near: Position,
        sure: impl Fn(&Offer) -> bool,
        limit: usize,
    ) -> Vec<Offer> {
        let known = merged(near, self.all(now), sure, limit);
        known.into_iter().map(|known| known.offer.clone()).collect()
    }
}

/// Keeps the newest offer of each group and puts the nearest first, at most `limit`. Those that are `sure` go before all others, so
/// that others cannot crowd them out.
pub fn merged<T: AsRef<Offer>>(
    near: Position,
    offers: impl IntoIterator<Item = T>,
    sure: impl Fn(&Offer) -> bool,
    limit: usize,
) -> Vec<T> {
    let mut newest: BTreeMap<String, (bool, T)> = BTreeMap::new();
    for offer in offers {
        let (it, is_sure) = (offer.as_ref(), sure(offer.as_ref()));
        let known = newest.get(&it.group).map(|(is_sure, known)| (is_sure, known.as_ref()));
        let is_newer = known.is_none_or(|(was_sure, known)| {
            (*was_sure, known.epoch, known.seq) < (is_sure, it.epoch, it.seq)
        });
        if is_newer {
            newest.insert(it.group.clone(), (is_sure, offer));
        }
    }
    let mut offers: Vec<_> = newest.into_values().collect();
    let distance = |offer: &Offer| (offer.site.x - near.x).hypot(offer.site.y - near.y);
    // Stable: at equal distance the order of the names stays.
    offers.sort_by(|(a_is_sure, a), (b_is_sure, b)| {
        b_is_sure.cmp(a_is_sure).then(distance(a.as_ref()).total_cmp(&distance(b.as_ref())))
    });
    offers.truncate(limit);
    offers.into_iter().map(|(_, offer)| offer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{group::seal::OfferSeal, model::time::UnixSecs};

    const HERE: Position = Position { x: 0.0, y: 0.0 };

    fn offer(node: u8, group: &str, x: f64, epoch: u64, seq: u64) -> Offer {
        Offer {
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

    fn groups(directory: &Directory, now: MonotonicUs) -> Vec<String> {
        directory.known(now, HERE, |_| false, 64).into_iter().map(|offer| offer.group).collect()
    }

    #[test]
    fn the_newest_of_each_group_counts_and_the_nearest_comes_first() {
        let mut directory = Directory::default();
        let mut hear = |offer| directory.hear(at(0), Announcement::Offer(offer));
        assert_eq!(hear(offer(1, "far", 9.0, 1, 10)), AnnounceOutcome::News);
        assert_eq!(hear(offer(2, "near", 1.0, 1, 10)), AnnounceOutcome::News);
        // Another member leads "far" now.
        assert_eq!(hear(offer(3, "far", 8.0, 2, 1)), AnnounceOutcome::News);
        assert_eq!(hear(offer(2, "near", 1.0, 1, 10)), AnnounceOutcome::Stale);
        assert_eq!(hear(offer(2, "near", 1.0, 1, 11)), AnnounceOutcome::Repeated);
        assert_eq!(hear(offer(2, "near", 2.0, 9, 9)), AnnounceOutcome::Stale);
        let known = directory.known(at(1), HERE, |_| false, 64);
        let sites: Vec<_> = known.iter().map(|offer| offer.site.x).collect();
        assert_eq!(sites, [1.0, 8.0]);
        assert_eq!(
            directory.known(at(1), Position { x: 9.0, y: 0.0 }, |_| false, 1)[0].group,
            "far"
        );
    }

    #[test]
    fn what_is_sure_is_crowded_out_neither_by_many_nor_by_great_numbers() {
        let mut offers: Vec<_> =
            (2..200).map(|n| offer(n, &format!("near-{n}"), 0.0, 1, 1)).collect();
        offers.push(offer(1, "far", 9.0, 3, 1));
        offers.push(offer(200, "far", 0.0, u64::MAX, u64::MAX));
        let is_first = |offer: &Offer| offer.super_peer == NodeId::from_key([1; 32]);
        let known = merged(HERE, &offers, is_first, 64);
        assert_eq!((known.len(), known[0].epoch, &*known[0].group), (64, 3, "far"));
        assert!(known[1..].iter().all(|offer| offer.group != "far"));

        let mut directory = Directory::default();
        let node = |n: u64| {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&n.to_be_bytes());
            NodeId::from_key(key)
        };
        let hear = |directory: &mut Directory, n| {
            let offer = Offer { super_peer: node(n), ..offer(0, "g", 1.0, 1, 1) };
            directory.make_room(node(n), |node| node.key()[0] == 255);
            directory.hear(at(0), Announcement::Offer(offer))
        };
        let all = (0..SUPER_PEERS_MAX as u64).map(|n| hear(&mut directory, n));
        assert!(all.last() == Some(AnnounceOutcome::News));
        assert_eq!(hear(&mut directory, 5_000), AnnounceOutcome::Full);
        assert_eq!(hear(&mut directory, u64::MAX), AnnounceOutcome::News);
        assert_eq!(directory.entries.len(), SUPER_PEERS_MAX);
    }

    #[test]
    fn two_starts_of_one_node_that_both_go_on_are_both_remembered() {
        let mut directory = Directory::default();
        let said = |start, seq| {
            let seal = OfferSeal { start, by_group: None, by_super_peer: Vec::new() };
            SealedOffer { offer: offer(1, "a", start as f64, 1, seq), seal: Some(seal) }
        };
        let starts = |directory: &Directory, now| {
            let of = directory.of(now, NodeId::from_key([1; 32]));
            of.map(|said| said.seal.as_ref().unwrap().start).collect::<Vec<_>>()
        };
        assert_eq!(directory.hear_offer(at(0), said(7, 10)), AnnounceOutcome::News);
        // The clock of the other one is behind.
        for (seq, outcome) in [
            (5, AnnounceOutcome::News),
            (5, AnnounceOutcome::Stale),
            (6, AnnounceOutcome::Repeated),
        ] {
            assert_eq!(directory.hear_offer(at(1), said(8, seq)), outcome);
        }
        assert_eq!(starts(&directory, at(2)), [7, 8]);
        assert_eq!(
            directory.known(at(2), HERE, |_| false, 9)[0].site.x,
            7.0,
            "the newer one counts"
        );
        assert_eq!(directory.hear_offer(at(30_000), said(8, 20)), AnnounceOutcome::Repeated);
        assert_eq!(starts(&directory, at(30_000)), [8, 7]);
        assert_eq!(starts(&directory, at(60_000)), [8], "the other one has ended");
    }

    #[test]
    fn silence_is_forgotten_and_a_withdrawal_counts_at_once() {
        let mut directory = Directory::default();
        directory.hear(at(0), Announcement::Offer(offer(1, "a", 1.0, 1, 5)));
        directory.hear(at(0), Announcement::Offer(offer(2, "b", 2.0, 1, 5)));
        directory.hear(at(30_000), Announcement::Offer(offer(2, "b", 2.0, 1, 6)));
        assert_eq!(groups(&directory, at(59_999)), ["a", "b"]);
        assert_eq!(groups(&directory, at(60_000)), ["b"]);
        let super_peer = NodeId::from_key([2; 32]);
        let withdrawn = |seq| Announcement::Withdrawn { super_peer, seq };
        assert_eq!(directory.hear(at(60_001), withdrawn(5)), AnnounceOutcome::Stale);
        assert_eq!(directory.hear(at(60_001), withdrawn(7)), AnnounceOutcome::News);
        assert!(groups(&directory, at(60_001)).is_empty());
        // What was sent before the withdrawal and comes after it changes nothing.
        let late = Announcement::Offer(offer(2, "b", 2.0, 1, 6));
        assert_eq!(directory.hear(at(60_002), late), AnnounceOutcome::Stale);
        directory.expire(at(200_000));
        assert!(directory.entries.is_empty());
    }

    #[test]
    fn after_a_long_silence_a_super_peer_may_start_its_count_again() {
        let mut directory = Directory::default();
        directory.hear(at(0), Announcement::Offer(offer(1, "a", 1.0, 1, 500)));
        let again = Announcement::Offer(offer(1, "b", 1.0, 1, 1));
        assert_eq!(directory.hear(at(60_000), again), AnnounceOutcome::News);
        assert_eq!(groups(&directory, at(60_000)), ["b"]);
    }

    #[test]
    fn neither_one_loud_node_nor_many_make_it_grow() {
        let mut directory = Directory::default();
        let mut taken = 0;
        for seq in 0..1_000 {
            let loud = Announcement::Offer(offer(1, "a", 1.0, 1, seq));
            taken += u32::from(directory.hear(at(seq), loud) != AnnounceOutcome::TooOften);
        }
        assert_eq!(taken, ANNOUNCEMENTS_MAX);
        let mut verdicts = Vec::new();
        for index in 0..SUPER_PEERS_MAX as u64 + 10 {
            let mut offer = offer(0, "g", 1.0, 1, 1);
            let mut key = [9; 32];
            key[..8].copy_from_slice(&index.to_be_bytes());
            offer.super_peer = NodeId::from_key(key);
            verdicts.push(directory.hear(at(2_000), Announcement::Offer(offer)));
        }
        assert_eq!(directory.entries.len(), SUPER_PEERS_MAX);
        assert_eq!(verdicts.last(), Some(&AnnounceOutcome::Full));
        // There is room again once the silent ones have been forgotten.
        let late = Announcement::Offer(offer(200, "late", 1.0, 1, 1));
        assert_eq!(directory.hear(at(70_000), late), AnnounceOutcome::News);
    }
}
