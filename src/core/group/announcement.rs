//! A super-peer's broadcast to the whole network, and how often it is repeated.
//!
//! A change is announced at once. Repeats only show that the group is alive, so they become rarer
//! as the network grows, as in RTCP (RFC 3550, section 6.2), and an idle node forwards the same
//! amount at any size. An announcement states its own lifetime, so receivers need not agree with
//! the sender on the number of groups.

use serde::{Deserialize, Serialize};

use super::{
    advert::GroupAdvert,
    advert_signature::{AdvertSignature, SignatureError, SignedAdvert, check_withdrawal},
    profile::GroupProfile,
};
use crate::model::{GROUPS_MAX, node_id::NodeId};

/// Interval between repeats of an advert in a small network, and between any two groups' repeats in
/// a larger one.
pub const REPEAT_INTERVAL_S: u32 = 15;
/// Maximum number of groups in a small network.
const SMALL_NETWORK_GROUPS: usize = 4;
/// Lifetime of an announcement, in repeat intervals.
const LIFETIME_INTERVALS: u32 = 4;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "EncodedAnnouncement", into = "EncodedAnnouncement")]
pub enum Announcement {
    /// The super-peer leads this group.
    Advert(SignedAdvert),
    /// The node no longer leads a group.
    Withdrawn {
        super_peer: NodeId,
        /// Sequence number, as in [`GroupAdvert::seq`].
        seq: u64,
        signature: Option<AdvertSignature>,
    },
}

#[derive(Serialize, Deserialize)]
enum EncodedAnnouncement {
    Advert(SignedAdvert),
    Withdrawn { super_peer: NodeId, seq: u64, signature: Option<AdvertSignature> },
    AdvertWithProfile(SignedAdvert, GroupProfile),
}

impl From<Announcement> for EncodedAnnouncement {
    fn from(announcement: Announcement) -> Self {
        match announcement {
            Announcement::Advert(signed) if signed.advert.profile.is_empty() => {
                Self::Advert(signed)
            }
            Announcement::Advert(mut signed) => {
                let profile = std::mem::take(&mut signed.advert.profile);
                Self::AdvertWithProfile(signed, profile)
            }
            Announcement::Withdrawn { super_peer, seq, signature } => {
                Self::Withdrawn { super_peer, seq, signature }
            }
        }
    }
}

impl From<EncodedAnnouncement> for Announcement {
    fn from(encoded: EncodedAnnouncement) -> Self {
        match encoded {
            EncodedAnnouncement::Advert(signed) => Self::Advert(signed),
            EncodedAnnouncement::AdvertWithProfile(mut signed, profile) => {
                signed.advert.profile = profile;
                Self::Advert(signed)
            }
            EncodedAnnouncement::Withdrawn { super_peer, seq, signature } => {
                Self::Withdrawn { super_peer, seq, signature }
            }
        }
    }
}

impl Announcement {
    /// Wraps an advert without signing it.
    #[cfg(test)]
    pub fn unsigned(advert: GroupAdvert) -> Self {
        Self::Advert(SignedAdvert { advert, signature: None })
    }

    pub fn super_peer(&self) -> NodeId {
        match self {
            Self::Advert(signed) => signed.advert.super_peer,
            Self::Withdrawn { super_peer, .. } => *super_peer,
        }
    }

    pub fn seq(&self) -> u64 {
        match self {
            Self::Advert(signed) => signed.advert.seq,
            Self::Withdrawn { seq, .. } => *seq,
        }
    }

    pub fn signed_advert(&self) -> Option<&SignedAdvert> {
        match self {
            Self::Advert(signed) => Some(signed),
            Self::Withdrawn { .. } => None,
        }
    }

    pub fn advert(&self) -> Option<&GroupAdvert> {
        self.signed_advert().map(|signed| &signed.advert)
    }

    pub fn signature(&self) -> Option<&AdvertSignature> {
        match self {
            Self::Advert(SignedAdvert { signature, .. }) | Self::Withdrawn { signature, .. } => {
                signature.as_ref()
            }
        }
    }

    /// Returns the stated lifetime, at most that of the largest network.
    pub fn lifetime_us(&self) -> u64 {
        let stated_s = self.signature().map_or(lifetime_s(1), |signature| signature.lifetime_s);
        u64::from(stated_s.min(lifetime_s(GROUPS_MAX))) * 1_000_000
    }

    /// Verifies the signatures.
    pub fn check(&self) -> Result<(), SignatureError> {
        match self {
            Self::Advert(signed) => signed.check(),
            Self::Withdrawn { super_peer, seq, signature } => {
                check_withdrawal(*super_peer, *seq, signature.as_ref())
            }
        }
    }
}

fn repeat_interval_s(groups: usize) -> u32 {
    let factor = if groups <= SMALL_NETWORK_GROUPS { 1 } else { groups.min(GROUPS_MAX) };
    REPEAT_INTERVAL_S * factor as u32
}

/// Returns the lifetime of an announcement in a network of `groups`.
pub fn lifetime_s(groups: usize) -> u32 {
    LIFETIME_INTERVALS * repeat_interval_s(groups)
}

/// Returns whether an advert of `age_us` is to be repeated. The caller asks once in
/// [`REPEAT_INTERVAL_S`], with the same `random` for one advert. It spreads the repeats over 0.5 to
/// 1.5 intervals, so that groups that started together do not repeat together.
pub fn is_repeat_due(age_us: u64, groups: usize, random: u64) -> bool {
    let interval_us = u64::from(repeat_interval_s(groups)) * 1_000_000;
    groups <= SMALL_NETWORK_GROUPS || age_us >= interval_us / 2 + random % interval_us
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the age at which an advert is repeated.
    fn repeat_age_s(groups: usize, random: u64) -> u64 {
        let mut ages_s = (1..).map(|check| check * u64::from(REPEAT_INTERVAL_S));
        ages_s.find(|age_s| is_repeat_due(age_s * 1_000_000, groups, random)).unwrap()
    }

    #[test]
    fn small_network_repeats_every_15_seconds() {
        for groups in 0..=4 {
            assert_eq!((repeat_age_s(groups, u64::MAX), lifetime_s(groups)), (15, 60));
        }
    }

    #[test]
    fn repeat_rate_of_whole_network_is_constant() {
        for groups in [5, 12, 100, GROUPS_MAX] {
            let randoms = (0..200_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let ages_s: Vec<_> = randoms.map(|random| repeat_age_s(groups, random)).collect();
            let between_repeats_s = ages_s.iter().sum::<u64>() / 200 / groups as u64;
            assert!((13..=18).contains(&between_repeats_s), "{groups}: {between_repeats_s}");
            let longest_s = ages_s.into_iter().max().unwrap();
            assert!(2 * longest_s < lifetime_s(groups).into(), "one lost repeat is harmless");
        }
    }
}
