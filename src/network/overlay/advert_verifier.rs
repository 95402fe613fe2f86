//! Verifies advert signatures, with a cache of valid adverts and a rate limit per source.

use std::collections::BTreeMap;

use nomad_core::{
    group::{advert::GroupAdvert, advert_cache::SUPER_PEERS_MAX, announcement::Announcement},
    model::{node_id::NodeId, time::MonotonicUs, token_bucket::TokenBucket},
};

/// Token bucket for new adverts per source: a burst of one full response, and the refill per
/// second.
const CREDIT_MAX: u64 = 64;
const CREDIT_PER_S: u64 = 32;
/// Maximum number of tracked sources.
const SOURCES_MAX: usize = 512;
/// Minimum interval between log lines about rejected adverts.
const LOG_INTERVAL_US: u64 = 60_000_000;

/// Verification cache and per-source rate limits.
#[derive(Debug, Default)]
pub struct AdvertVerifier {
    /// The latest valid announcement of each super-peer.
    verified: BTreeMap<NodeId, Announcement>, // invariant: at most SUPER_PEERS_MAX
    credits: BTreeMap<NodeId, TokenBucket>, // invariant: at most SOURCES_MAX
    refused: u64,
    logged_at: Option<MonotonicUs>,
}

impl AdvertVerifier {
    /// Whether an announcement is valid. Also `false` while its sender is over its rate limit.
    pub fn verify(&mut self, now: MonotonicUs, from: NodeId, announcement: &Announcement) -> bool {
        self.is_verified(announcement)
            || (self.spend(now, from) && self.verify_requested(now, from, announcement))
    }

    /// Like [`verify`](Self::verify) without the rate limit, for what this node pulls at its own
    /// pace.
    pub fn verify_requested(
        &mut self,
        now: MonotonicUs,
        from: NodeId,
        announcement: &Announcement,
    ) -> bool {
        if self.is_verified(announcement) {
            return true;
        }
        let fields = announcement.advert().map_or(Ok(()), GroupAdvert::check);
        let checked = fields.map_err(|error| error.to_string());
        let checked =
            checked.and_then(|()| announcement.check().map_err(|error| error.to_string()));
        if let Err(reason) = checked {
            self.refuse(now, from, announcement, &reason);
            return false;
        }
        let super_peer = announcement.super_peer();
        if self.verified.len() >= SUPER_PEERS_MAX && !self.verified.contains_key(&super_peer) {
            self.verified.pop_first();
        }
        self.verified.insert(super_peer, announcement.clone());
        true
    }

    fn is_verified(&self, announcement: &Announcement) -> bool {
        self.verified.get(&announcement.super_peer()) == Some(announcement)
    }

    /// Number of adverts rejected as invalid.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    fn spend(&mut self, now: MonotonicUs, source: NodeId) -> bool {
        if self.credits.len() >= SOURCES_MAX && !self.credits.contains_key(&source) {
            // A full bucket is the same as a new one.
            self.credits.retain(|_, bucket| bucket.time_of(CREDIT_MAX) > now);
            if self.credits.len() >= SOURCES_MAX {
                return false;
            }
        }
        let full = || TokenBucket::full(CREDIT_PER_S, CREDIT_MAX, now);
        self.credits.entry(source).or_insert_with(full).try_take_one(now)
    }

    fn refuse(
        &mut self,
        now: MonotonicUs,
        from: NodeId,
        announcement: &Announcement,
        reason: &str,
    ) {
        self.refused += 1;
        if self.logged_at.is_none_or(|logged_at| now.since(logged_at) >= LOG_INTERVAL_US) {
            self.logged_at = Some(now);
            let super_peer = announcement.super_peer();
            let group = announcement.advert().map_or("", |advert| &advert.group);
            let group: String = group.chars().take(80).collect();
            tracing::warn!(%from, %super_peer, group, refused = self.refused, "an advert was dropped: {reason}");
        }
    }
}

#[cfg(test)]
mod tests {
    use libp2p::identity::ed25519::Keypair;

    use super::*;
    use nomad_core::group::{advert_signature::SignedAdvert, founded_name};

    fn advert() -> Announcement {
        let key = Keypair::generate();
        let super_peer = NodeId::from_key(key.public().to_bytes());
        let advert = GroupAdvert {
            capacity: 2,
            ..GroupAdvert::example(founded_name(&super_peer), super_peer, "a:1".into())
        };
        Announcement::Advert(SignedAdvert::new(advert, 7, 60, None, |text| Some(key.sign(text))))
    }

    #[test]
    fn verification_is_cached_and_rate_limited_per_source() {
        let mut verifier = AdvertVerifier::default();
        let (loud, calm) = (NodeId::from_key([1; 32]), NodeId::from_key([2; 32]));
        let at = |s: u64| MonotonicUs(s * 1_000_000);
        let known = advert();
        for _ in 0..10 * CREDIT_MAX {
            assert!(verifier.verify(at(1), loud, &known));
        }
        let good = (0..2 * CREDIT_MAX).filter(|_| verifier.verify(at(1), loud, &advert())).count();
        assert_eq!(good as u64, CREDIT_MAX - 1);
        assert!(verifier.verify(at(1), loud, &known) && verifier.verify(at(1), calm, &advert()));
        assert!(verifier.verify(at(2), loud, &advert()), "the bucket refills");
        assert_eq!(verifier.refused(), 0);
        let mut forged = known.signed_advert().unwrap().clone();
        forged.advert.epoch = 2;
        let forged = Announcement::Advert(forged);
        assert!(!verifier.verify(at(2), calm, &forged));
        assert!(verifier.verify(at(2), calm, &known));
        assert_eq!(verifier.refused(), 1);
    }
}
