//! Group credentials: a secret key, bound to the group's name by the founder's signature.
//!
//! Only members have them, from the node that admitted them, so members that have never met can
//! recognize each other. The super-peer signs with the key to prove to outsiders that it speaks for
//! the group. Outsiders see only the [`GroupCertificate`]; see
//! [`advert_signature`](super::advert_signature).

use std::{cell::RefCell, collections::BTreeSet, fmt};

use libp2p_identity::ed25519::{Keypair, PublicKey, SecretKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::group_name;
use crate::model::node_id::NodeId;

/// A group's secret key, certified by its founder.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCredentials {
    pub founder: NodeId,
    /// The founder's incarnation when it founded the group.
    pub incarnation: u64,
    /// The group's ed25519 secret key.
    pub secret: [u8; 32],
    /// The founder's signature of [`certificate_payload`].
    pub signature: Vec<u8>,
}

/// Returns the bytes that a founder signs: the group's name and public key.
pub fn certificate_payload(group: &str, public: &[u8; 32]) -> Vec<u8> {
    [b"nomad group, version 1\0", group.as_bytes(), &[0], public].concat()
}

/// The cache holds up to twice this many signatures per thread.
const VERIFIED_MAX: usize = 2_048;

thread_local! {
    /// Hashes of the valid signatures: the recent ones, and those before. Every signed statement repeats
    /// its group's certificate. Results never depend on this cache.
    static VERIFIED: RefCell<[BTreeSet<[u8; 32]>; 2]> = RefCell::default();
}

/// Verifies an ed25519 signature.
pub(crate) fn is_signed(key: &[u8; 32], text: &[u8], signature: &[u8]) -> bool {
    let Ok(signature) = <&[u8; 64]>::try_from(signature) else { return false };
    let hash =
        Sha256::new_with_prefix(key).chain_update(signature).chain_update(text).finalize().into();
    VERIFIED.with_borrow_mut(|[recent, earlier]| {
        let is_valid = recent.contains(&hash)
            || earlier.contains(&hash)
            || PublicKey::try_from_bytes(key).is_ok_and(|key| key.verify(text, signature));
        if is_valid && recent.insert(hash) && recent.len() == VERIFIED_MAX {
            *earlier = std::mem::take(recent);
        }
        is_valid
    })
}

/// The public part of the credentials: the group's public key, signed by the founder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCertificate {
    pub founder: NodeId,
    /// The founder's incarnation when it founded the group.
    #[serde(rename = "claim")]
    pub incarnation: u64,
    /// The group's public key.
    pub key: [u8; 32],
    /// The founder's signature of [`certificate_payload`].
    pub signature: Vec<u8>,
}

impl GroupCertificate {
    /// Returns whether the founder of `group` has certified this key.
    pub fn is_valid_for(&self, group: &str) -> bool {
        group_name(&self.founder, self.incarnation) == group
            && is_signed(
                self.founder.key(),
                &certificate_payload(group, &self.key),
                &self.signature,
            )
    }
}

impl GroupCredentials {
    pub fn group(&self) -> String {
        group_name(&self.founder, self.incarnation)
    }

    /// Signs `text` with the group key and returns the certificate with the signature. `None` if
    /// the secret is not a valid key.
    pub fn sign(&self, text: &[u8]) -> Option<(GroupCertificate, Vec<u8>)> {
        let key = Keypair::from(SecretKey::try_from_bytes(self.secret).ok()?);
        let Self { founder, incarnation, ref signature, .. } = *self;
        let (signature, public) = (signature.clone(), key.public().to_bytes());
        Some((GroupCertificate { founder, incarnation, key: public, signature }, key.sign(text)))
    }

    /// Returns the group token, by which members recognize each other. It reveals nothing about
    /// the secret.
    pub fn token(&self) -> u128 {
        self.digest(b"nomad group token\0")
    }

    /// Returns a number that proves to `to` that `from` has these credentials. No other node can use it.
    pub fn proof(&self, from: NodeId, to: NodeId) -> u128 {
        self.digest(&[b"nomad member proof\0", &from.key()[..], &to.key()[..]].concat())
    }

    fn digest(&self, prefix: &[u8]) -> u128 {
        let digest = Sha256::new_with_prefix(prefix).chain_update(self.secret);
        digest.finalize().iter().take(16).fold(0, |token, byte| token << 8 | u128::from(*byte))
    }
}

impl fmt::Debug for GroupCredentials {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GroupCredentials({})", self.group())
    }
}
