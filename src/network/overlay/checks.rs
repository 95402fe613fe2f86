//! Looks whether offers are signed by who may make them: each once, however often it is said, and only so many of one source.

use std::collections::BTreeMap;

use nomad_core::{
    group::{offer::Offer, seal::SealedOffer},
    model::{node_id::NodeId, time::MonotonicUs},
};

/// The most offers that are known to be good.
const GOOD_MAX: usize = 2048;
/// How many new offers of one source are looked at: at once, which is one answer, and then each second.
const CREDIT_MAX: u64 = 64;
const CREDIT_PER_S: u64 = 32;
/// The most sources that are told apart.
const SOURCES_MAX: usize = 512;
/// How often a refused offer is logged, at most.
const TOLD_PAUSE_US: u64 = 60_000_000;

/// What is known of offers and of those who say them.
#[derive(Debug, Default)]
pub struct OfferChecks {
    /// Good offers, by super-peer and start; without their numbers.
    good: BTreeMap<(NodeId, Option<u64>), SealedOffer>, // invariant: at most GOOD_MAX
    /// What each source may still say, and since when.
    credits: BTreeMap<NodeId, (u64, MonotonicUs)>, // invariant: at most SOURCES_MAX
    refused: u64,
    told: Option<MonotonicUs>,
}

impl OfferChecks {
    /// Tells whether an offer counts. One that comes from a node that brings too many does not, for now. `said_by` has proved who
    /// it is: the node that it comes from, or the one whose announcement that node passes on.
    pub fn is_good(
        &mut self,
        now: MonotonicUs,
        from: NodeId,
        said_by: NodeId,
        sealed: &SealedOffer,
    ) -> bool {
        let start = sealed.seal.as_ref().map(|seal| seal.start);
        let key = (sealed.offer.super_peer, start);
        // Without a seal it counts only if the super-peer says it itself.
        if start.is_some() && self.good.get(&key).is_some_and(|good| good.says_the_same_as(sealed))
        {
            return true;
        }
        if !self.spend(now, from) {
            return false;
        }
        let checked = sealed.offer.check().map_err(|error| error.to_string());
        let checked =
            checked.and_then(|()| sealed.check(said_by).map_err(|error| error.to_string()));
        match checked {
            Ok(()) => {
                if self.good.len() >= GOOD_MAX && !self.good.contains_key(&key) {
                    self.good.pop_first();
                }
                self.good.insert(key, sealed.clone());
                true
            }
            Err(reason) => {
                self.refuse(now, from, &sealed.offer, &reason);
                false
            }
        }
    }

    /// How many offers were refused.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    fn spend(&mut self, now: MonotonicUs, source: NodeId) -> bool {
        if self.credits.len() >= SOURCES_MAX && !self.credits.contains_key(&source) {
            // Whoever has been silent for long has all its credit, as if it were new.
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

    fn refuse(&mut self, now: MonotonicUs, from: NodeId, offer: &Offer, reason: &str) {
        self.refused += 1;
        if self.told.is_none_or(|told| now.since(told) >= TOLD_PAUSE_US) {
            self.told = Some(now);
            let Offer { group, super_peer, .. } = offer;
            let group: String = group.chars().take(80).collect();
            tracing::warn!(%from, %super_peer, group, refused = self.refused, "an offer was dropped: {reason}");
        }
    }
}

#[cfg(test)]
mod tests {
    use libp2p::identity::ed25519::Keypair;

    use super::*;
    use nomad_core::{group::founded_name, model::time::UnixSecs, world::Position};

    fn offer() -> SealedOffer {
        let key = Keypair::generate();
        let super_peer = NodeId::from_key(key.public().to_bytes());
        let offer = Offer {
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
        SealedOffer::new(offer, 7, None, |text| Some(key.sign(text)))
    }

    #[test]
    fn each_offer_is_checked_once_and_only_so_many_of_one_source() {
        let mut checks = OfferChecks::default();
        let (loud, calm) = (NodeId::from_key([1; 32]), NodeId::from_key([2; 32]));
        let at = |s: u64| MonotonicUs(s * 1_000_000);
        let known = offer();
        for seq in 0..10 * CREDIT_MAX {
            let again = Offer { seq, ..known.offer.clone() };
            assert!(checks.is_good(
                at(1),
                loud,
                loud,
                &SealedOffer { offer: again, ..known.clone() }
            ));
        }
        let good =
            (0..2 * CREDIT_MAX).filter(|_| checks.is_good(at(1), loud, loud, &offer())).count();
        assert_eq!(good as u64, CREDIT_MAX - 1);
        assert!(
            checks.is_good(at(1), loud, loud, &known)
                && checks.is_good(at(1), calm, calm, &offer())
        );
        assert!(checks.is_good(at(2), loud, loud, &offer()), "it may say more a second later");
        assert_eq!(checks.refused(), 0);
        let forged =
            SealedOffer { offer: Offer { epoch: 2, ..known.offer.clone() }, ..known.clone() };
        assert!(!checks.is_good(at(2), calm, calm, &forged));
        assert!(checks.is_good(at(2), calm, calm, &known));
        assert_eq!(checks.refused(), 1);
    }
}
