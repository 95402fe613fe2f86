//! Verifies advert signatures, with a cache of valid adverts and a rate limit per source.

use std::collections::BTreeMap;

use nomad_core::{
    group::{advert::GroupAdvert, advert_signature::SignedAdvert},
    model::{node_id::NodeId, time::MonotonicUs},
};

/// Maximum number of cached valid adverts.
const VERIFIED_MAX: usize = 2048;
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
    /// Valid adverts by super-peer and boot; compared without their sequence numbers.
    verified: BTreeMap<(NodeId, Option<u64>), SignedAdvert>, // invariant: at most VERIFIED_MAX
    /// Remaining tokens and last refill time per source.
    credits: BTreeMap<NodeId, (u64, MonotonicUs)>, // invariant: at most SOURCES_MAX
    refused: u64,
    logged_at: Option<MonotonicUs>,
}

impl AdvertVerifier {
    /// Whether an advert is valid. Also `false` while `from` is over its rate limit. `author` is
    /// authenticated: it is the sender, or the origin of the announcement that the sender relays.
    pub fn verify(
        &mut self,
        now: MonotonicUs,
        from: NodeId,
        author: NodeId,
        signed: &SignedAdvert,
    ) -> bool {
        let boot = signed.signature.as_ref().map(|signature| signature.boot);
        let key = (signed.advert.super_peer, boot);
        // An unsigned advert is valid only from the super-peer itself, so it cannot use the cache.
        if boot.is_some()
            && self.verified.get(&key).is_some_and(|good| good.has_same_content(signed))
        {
            return true;
        }
        if !self.spend(now, from) {
            return false;
        }
        let checked = signed.advert.check().map_err(|error| error.to_string());
        let checked =
            checked.and_then(|()| signed.check(author).map_err(|error| error.to_string()));
        match checked {
            Ok(()) => {
                if self.verified.len() >= VERIFIED_MAX && !self.verified.contains_key(&key) {
                    self.verified.pop_first();
                }
                self.verified.insert(key, signed.clone());
                true
            }
            Err(reason) => {
                self.refuse(now, from, &signed.advert, &reason);
                false
            }
        }
    }

    /// Number of adverts rejected as invalid.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    fn spend(&mut self, now: MonotonicUs, source: NodeId) -> bool {
        if self.credits.len() >= SOURCES_MAX && !self.credits.contains_key(&source) {
            // A source that has been idle this long has a full bucket, like a new one.
            let full_us = CREDIT_MAX / CREDIT_PER_S * 1_000_000;
            self.credits.retain(|_, (_, since)| now.since(*since) < full_us);
            if self.credits.len() >= SOURCES_MAX {
                return false;
            }
        }
        let (credit, since) = self.credits.entry(source).or_insert((CREDIT_MAX, now));
        let grown = now.since(*since) * CREDIT_PER_S / 1_000_000;
        if grown > 0 {
            (*credit, *since) = ((*credit + grown).min(CREDIT_MAX), now);
        }
        let left = credit.checked_sub(1);
        *credit = left.unwrap_or(0);
        left.is_some()
    }

    fn refuse(&mut self, now: MonotonicUs, from: NodeId, advert: &GroupAdvert, reason: &str) {
        self.refused += 1;
        if self.logged_at.is_none_or(|logged_at| now.since(logged_at) >= LOG_INTERVAL_US) {
            self.logged_at = Some(now);
            let GroupAdvert { group, super_peer, .. } = advert;
            let group: String = group.chars().take(80).collect();
            tracing::warn!(%from, %super_peer, group, refused = self.refused, "an advert was dropped: {reason}");
        }
    }
}

#[cfg(test)]
mod tests {
    use libp2p::identity::ed25519::Keypair;

    use super::*;
    use nomad_core::{group::founded_name, model::time::UnixSecs, world::Position};

    fn advert() -> SignedAdvert {
        let key = Keypair::generate();
        let super_peer = NodeId::from_key(key.public().to_bytes());
        let advert = GroupAdvert {
            group: founded_name(&super_peer),
            super_peer,
            peer: "a:1".into(),
            site: Position { x: 0.0, y: 0.0 },
            members: 1,
            capacity: 2,
            permanent: false,
            since: UnixSecs(1),
            is_published: false,
            epoch: 1,
            seq: 1,
            world: nomad_core::world::World { width: 10.0, height: 10.0 },
            extent: None,
        };
        SignedAdvert::new(advert, 7, None, |text| Some(key.sign(text)))
    }

    #[test]
    fn verification_is_cached_and_rate_limited_per_source() {
        let mut verifier = AdvertVerifier::default();
        let (loud, calm) = (NodeId::from_key([1; 32]), NodeId::from_key([2; 32]));
        let at = |s: u64| MonotonicUs(s * 1_000_000);
        let known = advert();
        for seq in 0..10 * CREDIT_MAX {
            let again = GroupAdvert { seq, ..known.advert.clone() };
            assert!(verifier.verify(
                at(1),
                loud,
                loud,
                &SignedAdvert { advert: again, ..known.clone() }
            ));
        }
        let good =
            (0..2 * CREDIT_MAX).filter(|_| verifier.verify(at(1), loud, loud, &advert())).count();
        assert_eq!(good as u64, CREDIT_MAX - 1);
        assert!(
            verifier.verify(at(1), loud, loud, &known)
                && verifier.verify(at(1), calm, calm, &advert())
        );
        assert!(verifier.verify(at(2), loud, loud, &advert()), "the bucket refills");
        assert_eq!(verifier.refused(), 0);
        let forged = SignedAdvert {
            advert: GroupAdvert { epoch: 2, ..known.advert.clone() },
            ..known.clone()
        };
        assert!(!verifier.verify(at(2), calm, calm, &forged));
        assert!(verifier.verify(at(2), calm, calm, &known));
        assert_eq!(verifier.refused(), 1);
    }
}
