//! What shows that an offer is true, also when others hand it on: the super-peer's own signature, and that of the group's key, which
//! its founder has certified. A group's name is made from its founder's key, so nobody else can offer a group of that name.
//!
//! The number of the announcement is not signed: an offer that is said again is the same one, and is not checked again.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    deed::{GroupDeed, GroupTitle, is_signed},
    offer::Offer,
    settings::founded_name,
};
use crate::{model::node_id::NodeId, world::Extent};

/// What the signatures are for.
const DOMAIN: &[u8] = b"nomad offer, version 3\0";

/// The signatures of an offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferSeal {
    /// The name of the super-peer's start (rule 16).
    pub start: u64,
    /// Whose key the group's is, and what that key has signed. `None` for a group that an earlier version has founded.
    pub by_group: Option<(GroupTitle, Vec<u8>)>,
    /// What the super-peer has signed.
    pub by_super_peer: Vec<u8>,
}

/// An offer with what shows that it is true.
#[derive(Debug, Clone, PartialEq)]
pub struct SealedOffer {
    /// The offer.
    pub offer: Offer,
    /// Its signatures. `None` from a node of an earlier version.
    pub seal: Option<OfferSeal>,
}

impl AsRef<Offer> for SealedOffer {
    fn as_ref(&self) -> &Offer {
        &self.offer
    }
}

/// Why an offer does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SealError {
    /// Somebody else may have made it.
    #[error("the super-peer that it names has not signed it")]
    SuperPeer,
    /// The group knows nothing of it.
    #[error("the group that it names has not signed it")]
    Group,
}

impl SealedOffer {
    /// Signs an offer. `start` is the name of the super-peer's start, `sign` signs with its key.
    pub fn new(
        offer: Offer,
        start: u64,
        deed: Option<&GroupDeed>,
        sign: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
    ) -> Self {
        let text = statement(&offer, start);
        let deed = deed.filter(|deed| deed.group() == offer.group);
        let by_group = deed.and_then(|deed| deed.sign(&text));
        let seal = sign(&text).map(|by_super_peer| OfferSeal { start, by_group, by_super_peer });
        Self { offer, seal }
    }

    /// Tells whether two offers differ in nothing but their numbers.
    pub fn says_the_same_as(&self, other: &Self) -> bool {
        let offer = Offer { seq: other.offer.seq, ..self.offer.clone() };
        offer == other.offer && self.seal == other.seal
    }

    /// Looks whether the super-peer and the group have made this offer. `said_by` has proved who it is.
    ///
    /// # Errors
    /// Says who has not.
    pub fn check(&self, said_by: NodeId) -> Result<(), SealError> {
        let Self { offer, seal } = self;
        let Some(OfferSeal { start, by_group, by_super_peer }) = seal else {
            return match offer.super_peer == said_by {
                true => is_of_founder(offer).then_some(()).ok_or(SealError::Group),
                false => Err(SealError::SuperPeer),
            };
        };
        let text = statement(offer, *start);
        if !is_signed(offer.super_peer.key(), &text, by_super_peer) {
            return Err(SealError::SuperPeer);
        }
        let is_of_group = match by_group {
            Some((title, signature)) => {
                title.is_of(&offer.group) && is_signed(&title.key, &text, signature)
            }
            None => is_of_founder(offer),
        };
        is_of_group.then_some(()).ok_or(SealError::Group)
    }
}

/// Tells whether the group has its name from the super-peer that offers it: then that one speaks for it without a deed.
fn is_of_founder(offer: &Offer) -> bool {
    let of_claim = offer.group.strip_prefix(&founded_name(&offer.super_peer));
    of_claim.is_some_and(|claim| {
        claim.is_empty()
            || claim.strip_prefix('-').is_some_and(|claim| claim.parse::<u64>().is_ok())
    })
}

/// What is signed: all that an offer says but for its number, and who says it. Texts stand with their lengths.
fn statement(offer: &Offer, start: u64) -> Vec<u8> {
    let Offer {
        group,
        super_peer,
        peer,
        site,
        members,
        capacity,
        permanent,
        since,
        is_published,
        epoch,
        seq: _,
        world,
        extent,
    } = offer;
    let mut text = DOMAIN.to_vec();
    for part in [group.as_bytes(), super_peer.key(), peer.as_bytes()] {
        text.extend((part.len() as u64).to_be_bytes());
        text.extend(part);
    }
    let numbers = [
        site.x.to_bits(),
        site.y.to_bits(),
        (*members).into(),
        (*capacity).into(),
        (*permanent).into(),
        since.0,
        (*is_published).into(),
        *epoch,
        start,
        world.width.to_bits(),
        world.height.to_bits(),
    ];
    text.extend(numbers.map(u64::to_be_bytes).concat());
    text.extend(extent.iter().flat_map(Extent::to_bytes));
    text
}

#[cfg(test)]
mod tests {
    use libp2p_identity::ed25519::{Keypair, SecretKey};

    use super::*;
    use crate::{
        group::{deed::certificate, membership::name_of},
        model::time::UnixSecs,
        world::Position,
    };

    struct Node(Keypair);

    impl Node {
        fn new(secret: u8) -> Self {
            Self(Keypair::from(SecretKey::try_from_bytes([secret; 32]).unwrap()))
        }

        fn id(&self) -> NodeId {
            NodeId::from_key(self.0.public().to_bytes())
        }

        fn founds(&self, claim: u64, secret: u8) -> GroupDeed {
            let group = name_of(&self.id(), claim);
            let signature =
                self.0.sign(&certificate(&group, &Self::new(secret).0.public().to_bytes()));
            GroupDeed { founder: self.id(), claim, secret: [secret; 32], signature }
        }

        fn offers(&self, group: &str, deed: Option<&GroupDeed>) -> SealedOffer {
            let offer = Offer {
                group: group.into(),
                super_peer: self.id(),
                peer: "a:1".into(),
                site: Position { x: 1.0, y: 2.0 },
                members: 2,
                capacity: 5,
                permanent: false,
                since: UnixSecs(1),
                is_published: false,
                epoch: 3,
                seq: 1,
                world: crate::world::World { width: 10.0, height: 10.0 },
                extent: None,
            };
            SealedOffer::new(offer, 7, deed, |text| Some(self.0.sign(text)))
        }
    }

    #[test]
    fn a_member_speaks_for_its_group_whoever_hands_it_on() {
        let (founder, heir, other) = (Node::new(1), Node::new(2), Node::new(3));
        let deed = founder.founds(2, 9);
        let group = deed.group();
        let offer = heir.offers(&group, Some(&deed));
        assert_eq!(offer.check(other.id()), Ok(()));
        let again =
            SealedOffer { offer: Offer { seq: 99, ..offer.offer.clone() }, ..offer.clone() };
        assert_eq!(again.check(other.id()), Ok(()));
        let changes: [fn(&mut Offer); 7] = [
            |offer| offer.peer = "b:1".into(),
            |offer| offer.site.x = 9.0,
            |offer| offer.members = 1,
            |offer| offer.capacity = 9,
            |offer| offer.permanent = true,
            |offer| offer.since = UnixSecs(2),
            |offer| offer.epoch = u64::MAX,
        ];
        for change in changes {
            let mut changed = offer.clone();
            change(&mut changed.offer);
            assert_eq!(changed.check(heir.id()), Err(SealError::SuperPeer), "{changed:?}");
        }
        let mut of_other_start = offer.clone();
        of_other_start.seal.as_mut().unwrap().start += 1;
        assert_eq!(of_other_start.check(heir.id()), Err(SealError::SuperPeer));
    }

    #[test]
    fn nobody_else_offers_a_group_of_that_name() {
        let (founder, stranger) = (Node::new(1), Node::new(2));
        let deed = founder.founds(1, 9);
        let group = deed.group();
        let refused =
            |offer: SealedOffer| assert_eq!(offer.check(stranger.id()), Err(SealError::Group));
        refused(stranger.offers(&group, None));
        // With a deed of its own, and with one that it has made for the other's name.
        refused(stranger.offers(&group, Some(&stranger.founds(1, 8))));
        let signature = stranger.founds(1, 8).signature;
        refused(
            stranger
                .offers(&group, Some(&GroupDeed { secret: [8; 32], signature, ..deed.clone() })),
        );
        // With the true title, which everybody has seen.
        let mut copied = stranger.offers(&group, None);
        copied.seal.as_mut().unwrap().by_group =
            founder.offers(&group, Some(&deed)).seal.unwrap().by_group;
        refused(copied);
        refused(SealedOffer { seal: None, ..stranger.offers(&group, None) });
    }

    #[test]
    fn a_founder_speaks_for_its_group_without_a_deed() {
        let (founder, other) = (Node::new(1), Node::new(2));
        for claim in [1, 12] {
            let offer = founder.offers(&name_of(&founder.id(), claim), None);
            assert_eq!(offer.check(other.id()), Ok(()));
            let bare = SealedOffer { seal: None, ..offer };
            assert_eq!(bare.check(founder.id()), Ok(()));
            assert_eq!(bare.check(other.id()), Err(SealError::SuperPeer));
        }
        let offer = founder.offers(&format!("{}-x", name_of(&founder.id(), 1)), None);
        assert_eq!(offer.check(other.id()), Err(SealError::Group));
    }
}
