//! Advert signatures, which authenticate an advert even when it is forwarded.
//!
//! An advert is signed by the super-peer and by the group key, which the founder has certified. A
//! group's name is derived from its founder's key, so no outsider can advertise that name.
//!
//! The sequence number and the lifetime are signed too, so a node that relays an advert cannot make
//! it newer than it is. A withdrawal is signed by the super-peer alone.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    advert::GroupAdvert,
    credentials::{GroupCertificate, GroupCredentials, is_signed},
    settings::founded_name,
};
use crate::{model::node_id::NodeId, world::Extent};

/// Domain separation prefixes.
const DOMAIN: &[u8] = b"nomad advert, version 4\0";
const WITHDRAWAL_DOMAIN: &[u8] = b"nomad withdrawal, version 1\0";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvertSignature {
    /// The super-peer's boot id (rule 16).
    #[serde(rename = "start")]
    pub boot: u64,
    /// Time for which receivers retain the announcement.
    pub lifetime_s: u32,
    /// The group certificate and the group key's signature. `None` for a group founded by an
    /// earlier version.
    pub by_group: Option<(GroupCertificate, Vec<u8>)>,
    /// The super-peer's signature.
    pub by_super_peer: Vec<u8>,
}

/// An advert with its signatures.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SignedAdvert {
    pub advert: GroupAdvert,
    /// An advert without one is invalid.
    pub signature: Option<AdvertSignature>,
}

impl AsRef<GroupAdvert> for SignedAdvert {
    fn as_ref(&self) -> &GroupAdvert {
        &self.advert
    }
}

/// Failure to authenticate an advert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SignatureError {
    /// The super-peer's signature is missing or invalid.
    #[error("the advert is not signed by the super-peer that it names")]
    SuperPeer,
    /// The group's signature is missing or invalid.
    #[error("the advert is not signed by the group that it names")]
    Group,
}

impl SignedAdvert {
    /// Signs an advert. `boot` is the super-peer's boot id, and `sign` signs with its node key.
    pub fn new(
        advert: GroupAdvert,
        boot: u64,
        lifetime_s: u32,
        credentials: Option<&GroupCredentials>,
        sign: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
    ) -> Self {
        let text = statement(&advert, boot, lifetime_s);
        let credentials = credentials.filter(|credentials| credentials.group() == advert.group);
        let by_group = credentials.and_then(|credentials| credentials.sign(&text));
        let signature = sign(&text).map(|by_super_peer| AdvertSignature {
            boot,
            lifetime_s,
            by_group,
            by_super_peer,
        });
        Self { advert, signature }
    }

    /// Verifies that the super-peer and the group issued this advert.
    pub fn check(&self) -> Result<(), SignatureError> {
        let Self { advert, signature } = self;
        let AdvertSignature { boot, lifetime_s, by_group, by_super_peer } =
            signature.as_ref().ok_or(SignatureError::SuperPeer)?;
        let text = statement(advert, *boot, *lifetime_s);
        if !is_signed(advert.super_peer.key(), &text, by_super_peer) {
            return Err(SignatureError::SuperPeer);
        }
        let is_of_group = match by_group {
            Some((certificate, group_signature)) => {
                certificate.is_valid_for(&advert.group)
                    && is_signed(&certificate.key, &text, group_signature)
            }
            None => is_from_founder(advert),
        };
        is_of_group.then_some(()).ok_or(SignatureError::Group)
    }
}

/// Signs the withdrawal with sequence number `seq`. The arguments are as in [`SignedAdvert::new`].
pub fn sign_withdrawal(
    seq: u64,
    boot: u64,
    lifetime_s: u32,
    sign: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
) -> Option<AdvertSignature> {
    let by_super_peer = sign(&withdrawal_statement(seq, boot, lifetime_s))?;
    Some(AdvertSignature { boot, lifetime_s, by_group: None, by_super_peer })
}

pub(super) fn check_withdrawal(
    super_peer: NodeId,
    seq: u64,
    signature: Option<&AdvertSignature>,
) -> Result<(), SignatureError> {
    let is_valid = signature.is_some_and(|signature| {
        let text = withdrawal_statement(seq, signature.boot, signature.lifetime_s);
        signature.by_group.is_none() && is_signed(super_peer.key(), &text, &signature.by_super_peer)
    });
    is_valid.then_some(()).ok_or(SignatureError::SuperPeer)
}

fn withdrawal_statement(seq: u64, boot: u64, lifetime_s: u32) -> Vec<u8> {
    [WITHDRAWAL_DOMAIN, &[seq, boot, lifetime_s.into()].map(u64::to_be_bytes).concat()].concat()
}

/// Returns whether the group is named after the advertising super-peer, which then needs no group
/// credentials.
fn is_from_founder(advert: &GroupAdvert) -> bool {
    let suffix = advert.group.strip_prefix(&founded_name(&advert.super_peer));
    suffix.is_some_and(|incarnation| {
        incarnation.is_empty()
            || incarnation
                .strip_prefix('-')
                .is_some_and(|incarnation| incarnation.parse::<u64>().is_ok())
    })
}

/// Builds the signed bytes: the boot id, the lifetime and every field. Strings are length-prefixed.
fn statement(advert: &GroupAdvert, boot: u64, lifetime_s: u32) -> Vec<u8> {
    let GroupAdvert {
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
        seq,
        world,
        extent,
        profile,
    } = advert;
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
        *seq,
        boot,
        lifetime_s.into(),
        world.geometry as u64,
        world.min.x.to_bits(),
        world.min.y.to_bits(),
        world.width.to_bits(),
        world.height.to_bits(),
    ];
    text.extend(numbers.map(u64::to_be_bytes).concat());
    text.extend(extent.iter().flat_map(Extent::to_bytes));
    if !profile.is_empty() {
        // No extent begins with this number of ranges.
        text.extend(u32::MAX.to_be_bytes());
        text.extend(postcard::to_vec(profile).unwrap_or_default());
    }
    text
}

#[cfg(test)]
mod tests {
    use libp2p_identity::ed25519::{Keypair, SecretKey};

    use super::*;
    use crate::{
        group::{credentials::certificate_payload, group_name},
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

        fn credentials_for(&self, incarnation: u64, secret: u8) -> GroupCredentials {
            let group = group_name(&self.id(), incarnation);
            let signature =
                self.0.sign(&certificate_payload(&group, &Self::new(secret).0.public().to_bytes()));
            GroupCredentials { founder: self.id(), incarnation, secret: [secret; 32], signature }
        }

        fn signed_advert(
            &self,
            group: &str,
            credentials: Option<&GroupCredentials>,
        ) -> SignedAdvert {
            let advert = GroupAdvert {
                site: Position { x: 1.0, y: 2.0 },
                members: 2,
                epoch: 3,
                ..GroupAdvert::example(group.into(), self.id(), "a:1".into())
            };
            SignedAdvert::new(advert, 7, 60, credentials, |text| Some(self.0.sign(text)))
        }
    }

    #[test]
    fn forwarded_advert_verifies_unless_modified() {
        let (founder, successor) = (Node::new(1), Node::new(2));
        let credentials = founder.credentials_for(2, 9);
        let group = credentials.group();
        let advert = successor.signed_advert(&group, Some(&credentials));
        assert_eq!(advert.check(), Ok(()));
        let changes: [fn(&mut GroupAdvert); 8] = [
            |advert| advert.seq += 1,
            |advert| advert.peer = "b:1".into(),
            |advert| advert.site.x = 9.0,
            |advert| advert.members = 1,
            |advert| advert.capacity = 9,
            |advert| advert.permanent = true,
            |advert| advert.since = UnixSecs(2),
            |advert| advert.epoch = u64::MAX,
        ];
        for change in changes {
            let mut changed = advert.clone();
            change(&mut changed.advert);
            assert_eq!(changed.check(), Err(SignatureError::SuperPeer), "{changed:?}");
        }
        let mut other_boot = advert.clone();
        other_boot.signature.as_mut().unwrap().boot += 1;
        assert_eq!(other_boot.check(), Err(SignatureError::SuperPeer));
        let mut prolonged = advert;
        prolonged.signature.as_mut().unwrap().lifetime_s += 1;
        assert_eq!(prolonged.check(), Err(SignatureError::SuperPeer));
    }

    #[test]
    fn withdrawal_is_bound_to_node_and_sequence_number() {
        let (node, other) = (Node::new(1), Node::new(2));
        let signature = sign_withdrawal(5, 7, 60, |text| Some(node.0.sign(text)));
        let signature = signature.as_ref();
        assert_eq!(check_withdrawal(node.id(), 5, signature), Ok(()));
        for (node, seq, signature) in
            [(&other, 5, signature), (&node, 6, signature), (&node, 5, None)]
        {
            assert_eq!(check_withdrawal(node.id(), seq, signature), Err(SignatureError::SuperPeer));
        }
    }

    #[test]
    fn non_member_cannot_advertise_group() {
        let (founder, unknown_peer) = (Node::new(1), Node::new(2));
        let credentials = founder.credentials_for(1, 9);
        let group = credentials.group();
        let refused = |advert: SignedAdvert| assert_eq!(advert.check(), Err(SignatureError::Group));
        refused(unknown_peer.signed_advert(&group, None));
        // With its own credentials, and with credentials forged for the group's name.
        refused(unknown_peer.signed_advert(&group, Some(&unknown_peer.credentials_for(1, 8))));
        let signature = unknown_peer.credentials_for(1, 8).signature;
        refused(unknown_peer.signed_advert(
            &group,
            Some(&GroupCredentials { secret: [8; 32], signature, ..credentials.clone() }),
        ));
        // With the genuine certificate, which is public.
        let mut copied = unknown_peer.signed_advert(&group, None);
        copied.signature.as_mut().unwrap().by_group =
            founder.signed_advert(&group, Some(&credentials)).signature.unwrap().by_group;
        refused(copied);
    }

    #[test]
    fn founder_advertises_without_credentials() {
        let founder = Node::new(1);
        for incarnation in [1, 12] {
            let advert = founder.signed_advert(&group_name(&founder.id(), incarnation), None);
            assert_eq!(advert.check(), Ok(()));
            let bare = SignedAdvert { signature: None, ..advert };
            assert_eq!(bare.check(), Err(SignatureError::SuperPeer));
        }
        let advert = founder.signed_advert(&format!("{}-x", group_name(&founder.id(), 1)), None);
        assert_eq!(advert.check(), Err(SignatureError::Group));
    }
}
