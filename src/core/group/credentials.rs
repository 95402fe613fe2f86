//! The deed of a group: what binds its name to the node that founded it. Every member has it, from whoever took it in, and nobody
//! else does. So members that do not know each other yet recognise each other by it.
//!
//! The group's key in it is for whoever leads: to show to nodes outside that he speaks for the group. What they see of the deed is
//! its [`GroupCertificate`]; see [`seal`](super::advert_signature).

use std::{cell::RefCell, collections::VecDeque, fmt};

use libp2p_identity::ed25519::{Keypair, PublicKey, SecretKey};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{membership::group_name, model::node_id::NodeId};

/// The deed of one group.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCredentials {
    /// Who founded the group.
    pub founder: NodeId,
    /// The claim under which it did.
    pub incarnation: u64,
    /// The group's own secret key (ed25519).
    pub secret: [u8; 32],
    /// The founder's signature of [`certificate_payload`].
    pub signature: Vec<u8>,
}

/// Returns what a founder signs: the name of its group, and the group's public key.
pub fn certificate_payload(group: &str, public: &[u8; 32]) -> Vec<u8> {
    [b"nomad group, version 1\0", group.as_bytes(), &[0], public].concat()
}

/// Tells whether this is the signature of a text by the holder of an ed25519 key.
pub(crate) fn is_signed(key: &[u8; 32], text: &[u8], signature: &[u8]) -> bool {
    PublicKey::try_from_bytes(key).is_ok_and(|key| key.verify(text, signature))
}

/// How many titles a thread remembers.
const VERIFIED_CERTIFICATES_MAX: usize = 64;

thread_local! {
    /// The titles that were found true last. One comes with every word of its group, and takes as long to check as the word. No answer depends
    /// on what is here.
    static VERIFIED_CERTIFICATES: RefCell<VecDeque<GroupCertificate>> = const { RefCell::new(VecDeque::new()) };
}

/// What everybody may see of a deed: by which key a group speaks, and that its founder says so.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCertificate {
    /// Who founded the group.
    pub founder: NodeId,
    /// The claim under which it did.
    #[serde(rename = "claim")]
    pub incarnation: u64,
    /// The group's public key.
    pub key: [u8; 32],
    /// The founder's signature of [`certificate_payload`].
    pub signature: Vec<u8>,
}

impl GroupCertificate {
    /// Tells whether the founder of the group of this name says that the key is the group's.
    pub fn is_valid_for(&self, group: &str) -> bool {
        if group_name(&self.founder, self.incarnation) != group {
            return false;
        }
        VERIFIED_CERTIFICATES.with_borrow_mut(|known| {
            if known.contains(self) {
                return true;
            }
            let is_valid = is_signed(
                self.founder.key(),
                &certificate_payload(group, &self.key),
                &self.signature,
            );
            if is_valid {
                known.truncate(VERIFIED_CERTIFICATES_MAX - 1);
                known.push_front(self.clone());
            }
            is_valid
        })
    }
}

impl GroupCredentials {
    /// Returns the name of the group that this is the deed of.
    pub fn group(&self) -> String {
        group_name(&self.founder, self.incarnation)
    }

    /// Signs a text with the group's key, and shows whose key that is. `None` if the secret is no key.
    pub fn sign(&self, text: &[u8]) -> Option<(GroupCertificate, Vec<u8>)> {
        let key = Keypair::from(SecretKey::try_from_bytes(self.secret).ok()?);
        let Self { founder, incarnation, ref signature, .. } = *self;
        let (signature, public) = (signature.clone(), key.public().to_bytes());
        Some((GroupCertificate { founder, incarnation, key: public, signature }, key.sign(text)))
    }

    /// Returns the word by which members recognise each other. It says nothing useful about the secret.
    pub fn token(&self) -> u128 {
        xxh3_128(&self.secret)
    }
}

impl fmt::Debug for GroupCredentials {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GroupDeed({})", self.group())
    }
}
