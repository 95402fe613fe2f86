//! Messages to the holders of published copies. All are as untrusted as client input.
//!
//! The *holders* of an object are the nodes closest to its id outside its home. Each stores the
//! newest copy that the home has published. A group signs with its own key, which every member has
//! and which [`GroupCertificate`] binds to its name. So any node can verify a [`PublishedObject`],
//! no matter who relays it (home rule 21).

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use thiserror::Error;

use super::{
    GroupName, HomeEpoch,
    chunks::Chunk,
    holder::{is_plausible_time, is_plausible_version},
    inventory::HomeInventory,
    refresh::{self, RefreshBatch, RefreshOutcome},
    signed_batch::{self, SignedBatch},
};
use crate::{
    group::credentials::{GroupCertificate, GroupCredentials, is_signed},
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::UnixMs,
    },
    trigger::Tracking,
};

/// Number of holders per object (home rule 15).
pub const HOLDERS: usize = 3;
/// Maximum number of nodes that take part in one inventory.
pub const INVENTORY_NODES_MAX: usize = 1_024;
/// Approximate encoded size of a published record without its id and value.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// States that a group is, or may become, an object's home at an epoch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HomeClaim {
    pub epoch: HomeEpoch,
    pub group: GroupName,
}

/// A statement signed by a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed<T> {
    #[serde(rename = "word")]
    pub payload: T,
    /// Binds the signing key to the group's name.
    #[serde(rename = "title")]
    pub certificate: GroupCertificate,
    /// Signature over [`Statement::signed_bytes`]; for a statement from a [`SignedBatch`], the
    /// batch's signature followed by the proof that the batch contains the statement.
    pub signature: Vec<u8>,
}

/// A payload that a group can sign.
pub trait Statement {
    /// Returns the group that makes the statement.
    fn group(&self) -> &GroupName;

    /// Returns the bytes to sign. They are domain-separated: different kinds of statement never
    /// have the same encoding.
    fn signed_bytes(&self) -> Vec<u8>;
}

impl<T: Statement> Signed<T> {
    /// Signs a statement with its group's key; `None` if the credentials belong to another group.
    pub fn new(payload: T, credentials: &GroupCredentials) -> Option<Self> {
        let (certificate, signature) = credentials
            .sign(&payload.signed_bytes())
            .filter(|_| credentials.group() == **payload.group())?;
        Some(Self { payload, certificate, signature })
    }

    /// Verifies the certificate and the signature.
    pub fn verify(&self) -> bool {
        let Self { payload, certificate, signature } = self;
        certificate.is_valid_for(payload.group())
            && signed_batch::signed_text(payload.signed_bytes(), signature)
                .is_some_and(|(text, signature)| is_signed(&certificate.key, &text, signature))
    }
}

/// A claim on one object, as found in the location records of releases whose holders granted claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectClaim {
    pub id: ObjectId,
    pub claim: HomeClaim,
}

/// A copy of an object as published by its home (home rule 15).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedObject", into = "EncodedObject")]
pub struct PublishedObject {
    pub id: ObjectId,
    pub claim: HomeClaim,
    /// Version of the last change.
    pub version: Version,
    pub copy: PublishedValue,
    /// The state for triggers.
    pub tracking: Tracking,
    /// Publication time, by the home's wall clock.
    pub at: UnixMs,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "PublishedObject")]
struct EncodedObject {
    id: ObjectId,
    claim: HomeClaim,
    version: Version,
    copy: EncodedCopy,
    at: UnixMs,
}

/// Variant order is part of the format: the first three encode like [`PublishedValue`].
#[derive(Serialize, Deserialize)]
enum EncodedCopy {
    Whole(Object),
    Pointer { len_bytes: u64 },
    Tombstone,
    Tracked(PublishedValue, Tracking),
}

impl From<PublishedObject> for EncodedObject {
    fn from(PublishedObject { id, claim, version, copy, tracking, at }: PublishedObject) -> Self {
        let copy = match copy {
            copy if !tracking.is_empty() => EncodedCopy::Tracked(copy, tracking),
            PublishedValue::Whole(object) => EncodedCopy::Whole(object),
            PublishedValue::Pointer { len_bytes } => EncodedCopy::Pointer { len_bytes },
            PublishedValue::Tombstone => EncodedCopy::Tombstone,
        };
        Self { id, claim, version, copy, at }
    }
}

impl From<EncodedObject> for PublishedObject {
    fn from(EncodedObject { id, claim, version, copy, at }: EncodedObject) -> Self {
        let plain = |copy| (copy, Tracking::default());
        let (copy, tracking) = match copy {
            EncodedCopy::Whole(object) => plain(PublishedValue::Whole(object)),
            EncodedCopy::Pointer { len_bytes } => plain(PublishedValue::Pointer { len_bytes }),
            EncodedCopy::Tombstone => plain(PublishedValue::Tombstone),
            EncodedCopy::Tracked(copy, tracking) => (copy, tracking),
        };
        Self { id, claim, version, copy, tracking, at }
    }
}

/// The content of a published record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublishedValue {
    /// The complete object.
    Whole(Object),
    /// The object exists, but only the home has its value.
    Pointer { len_bytes: u64 },
    /// The object was deleted.
    Tombstone,
}

/// A request to a holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderRequest {
    /// Read an object's published copy. Response: [`HolderResponse::Known`].
    Lookup {
        id: ObjectId,
        /// Whether to include the copy even if its value is large.
        with_value: bool,
    },
    /// Store published copies. Response: [`HolderResponse::Stored`].
    Publish(Box<SignedBatch>),
    /// Count the known objects of a group. Response: [`HolderResponse::Inventory`].
    Inventory {
        group: GroupName,
        /// The participating nodes, at most [`INVENTORY_NODES_MAX`]. Each counts the objects to
        /// which it is the closest among them.
        among: Vec<NodeId>,
    },
    /// Response: [`HolderResponse::Pong`].
    Ping,
    /// A part of a long request. Response: [`HolderResponse::Done`] or, to the last part, that of
    /// the whole request.
    Chunk(Chunk),
    /// Read a further part of a long response. Response: [`HolderResponse::Chunk`].
    NextChunk { transfer: u64, offset: u64 },
    /// Renew published copies. Response: [`HolderResponse::Refreshed`].
    Refresh(Box<RefreshBatch>),
}

/// The response to a [`HolderRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderResponse {
    /// What a node has of an object.
    Known {
        /// The newest published copy, unless it is `withheld`.
        record: Option<Box<Signed<PublishedObject>>>,
        /// The home and version of a large copy that was not requested.
        withheld: Option<(HomeClaim, Version)>,
        /// The node's own group, of whose objects it is no holder.
        group: Option<GroupName>,
    },
    /// The outcome for each copy of a batch, in order. What is stored is durable.
    Stored(Vec<CopyOutcome>),
    /// Counts of a group's known objects.
    Inventory(HomeInventory),
    Pong {
        /// The node's own group.
        group: Option<GroupName>,
    },
    /// The part of a long request was received.
    Done,
    /// A part of a long response.
    Chunk(Chunk),
    /// The request was rejected.
    Refused {
        /// `None` if the request is not at fault: the holder is unavailable.
        fault: Option<StatementError>,
        /// A message for people.
        reason: String,
    },
    /// The outcome for each refresh of a batch, in order. What is stored is durable.
    Refreshed(Vec<RefreshOutcome>),
}

/// What a holder did with one published copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyOutcome {
    /// It has this copy, or a newer one of the same home.
    Stored,
    /// It has no space for the copy.
    Full,
    /// It had a copy of a later home, or of another home with the same epoch (home rule 18).
    Rival(Box<Signed<PublishedObject>>),
    /// The copy is invalid.
    Rejected(StatementError),
    /// It cannot tell now; the copy is to be sent again.
    Unavailable,
}

/// Reason for rejecting another node's statement about objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, Error)]
#[strum(serialize_all = "kebab-case")]
pub enum StatementError {
    /// Undecodable or inconsistent.
    #[error("the statement is undecodable or inconsistent")]
    Malformed,
    /// Exceeds a size limit.
    #[error("the statement is too long or has too many entries")]
    Oversized,
    /// Altered or forged.
    #[error("the statement is not signed by the group that it names")]
    Unsigned,
    /// Timestamp ahead of this node's clock.
    #[error("the statement's timestamp is in the future")]
    Early,
    /// So old that it may no longer hold.
    #[error("the statement is too old")]
    Outdated,
}

impl StatementError {
    /// All variants, in declaration order.
    pub const ALL: [Self; 5] =
        [Self::Malformed, Self::Oversized, Self::Unsigned, Self::Early, Self::Outdated];
}

impl HolderResponse {
    /// Builds the response to an invalid request.
    pub fn refused(fault: StatementError) -> Self {
        Self::Refused { fault: Some(fault), reason: fault.to_string() }
    }

    /// Builds the response of a holder that cannot accept requests now.
    pub fn unavailable(reason: impl Into<String>) -> Self {
        Self::Refused { fault: None, reason: reason.into() }
    }
}

impl Signed<PublishedObject> {
    /// Checks that the record concerns `id`, is not from the future, and is signed by its home.
    pub fn check(&self, id: &ObjectId, now: UnixMs) -> Result<(), StatementError> {
        if self.payload.id != *id || !self.payload.is_consistent() {
            return Err(StatementError::Malformed);
        }
        if !self.payload.is_plausible(now) {
            return Err(StatementError::Early);
        }
        if self.verify() || refresh::is_refreshed(self) {
            Ok(())
        } else {
            Err(StatementError::Unsigned)
        }
    }
}

impl PublishedObject {
    pub fn has_value(&self) -> bool {
        matches!(self.copy, PublishedValue::Whole(_))
    }

    /// Returns the size of the value that the record contains.
    pub fn value_bytes(&self) -> usize {
        match &self.copy {
            PublishedValue::Whole(object) => object.value.len(),
            PublishedValue::Pointer { .. } | PublishedValue::Tombstone => 0,
        }
    }

    /// Returns the approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        RECORD_OVERHEAD_BYTES
            + 2 * self.id.as_str().len()
            + self.value_bytes()
            + self.tracking.size_bytes()
    }

    /// Returns the record with a pointer instead of the value; `None` if it has no value.
    pub fn without_value(&self) -> Option<Self> {
        let PublishedValue::Whole(object) = &self.copy else { return None };
        let copy = PublishedValue::Pointer { len_bytes: object.value.len() as u64 };
        Some(Self { copy, ..self.clone() })
    }

    /// Returns the version of the copy's position; the lowest if it has none.
    pub fn position_version(&self) -> Version {
        let PublishedValue::Whole(object) = &self.copy else { return Version::default() };
        object.position.as_ref().map(|position| position.version).unwrap_or_default()
    }

    /// Returns whether the record matches its object. Hidden objects are internal to one group.
    pub(super) fn is_consistent(&self) -> bool {
        let is_copy = match &self.copy {
            PublishedValue::Whole(object) => {
                object.id == self.id && object.version == self.version && object.is_intact()
            }
            PublishedValue::Pointer { .. } | PublishedValue::Tombstone => true,
        };
        is_copy && !self.id.is_hidden() && self.tracking.is_valid()
    }

    /// Returns whether no timestamp is in the future. Nothing could replace such a record.
    pub(super) fn is_plausible(&self, now: UnixMs) -> bool {
        is_plausible_time(now, self.at)
            && is_plausible_version(now, self.version)
            && is_plausible_version(now, self.claim.epoch.0)
    }
}

impl Statement for PublishedObject {
    fn group(&self) -> &GroupName {
        &self.claim.group
    }

    fn signed_bytes(&self) -> Vec<u8> {
        let Version { time, node } = self.version;
        let mut more = [time, node, self.at.0].map(u64::to_be_bytes).concat();
        if !self.tracking.is_empty() {
            // The encoding is self-delimiting, and cannot fail.
            more.push(4);
            more.extend(postcard::to_vec(&self.tracking).unwrap_or_default());
        }
        match &self.copy {
            PublishedValue::Tombstone => more.push(0),
            PublishedValue::Pointer { len_bytes } => {
                more.push(1);
                more.extend(len_bytes.to_be_bytes());
            }
            PublishedValue::Whole(object) => {
                let expiry = object.expires_at.unwrap_or_default();
                let numbers =
                    [object.creation_time.0, expiry.secs, expiry.tail(), object.last_modified.0];
                let content_type = object.content_type.as_deref().unwrap_or_default();
                more.push(if object.position.is_some() { 3 } else { 2 });
                more.extend(numbers.map(u64::to_be_bytes).concat());
                let mut put = |part: &[u8]| {
                    more.extend((part.len() as u64).to_be_bytes());
                    more.extend(part);
                };
                put(content_type.as_bytes());
                if let Some(position) = &object.position {
                    put(&position.to_bytes());
                }
                // Sign the value itself: its checksum only detects accidental corruption.
                more.extend(&object.value);
            }
        }
        statement(b"nomad record, version 1\0", &self.id, &self.claim, &more)
    }
}

/// Encodes a statement for signing. Strings are length-prefixed.
pub(super) fn statement(domain: &[u8], id: &ObjectId, claim: &HomeClaim, more: &[u8]) -> Vec<u8> {
    let HomeClaim { epoch: HomeEpoch(Version { time, node }), group } = claim;
    let mut text = domain.to_vec();
    for part in [id.as_str().as_bytes(), group.as_bytes()] {
        text.extend((part.len() as u64).to_be_bytes());
        text.extend(part);
    }
    text.extend([*time, *node].map(u64::to_be_bytes).concat());
    text.extend(more);
    text
}

#[cfg(test)]
pub(super) mod tests {
    use libp2p_identity::ed25519::{Keypair, SecretKey};

    use super::*;
    use crate::{
        group::{credentials::certificate_payload, group_name},
        model::{
            node_id::NodeId,
            position::{ObjectPosition, Spot},
            time::UnixSecs,
        },
        world::Position,
    };

    impl<T> Signed<T> {
        /// Builds an unsigned statement, for tests of the code that runs after signature verification.
        pub(crate) fn unsigned(payload: T) -> Self {
            let founder = NodeId::from_key([0; 32]);
            let certificate =
                GroupCertificate { founder, incarnation: 0, key: [0; 32], signature: Vec::new() };
            Self { payload, certificate, signature: Vec::new() }
        }
    }

    /// Credentials of a group founded by a test node.
    pub fn test_credentials(secret: u8) -> GroupCredentials {
        let founder = Keypair::from(SecretKey::try_from_bytes([secret; 32]).unwrap());
        let id = NodeId::from_key(founder.public().to_bytes());
        let key = Keypair::from(SecretKey::try_from_bytes([secret + 1; 32]).unwrap()).public();
        let signature = founder.sign(&certificate_payload(&group_name(&id, 1), &key.to_bytes()));
        GroupCredentials { founder: id, incarnation: 1, secret: [secret + 1; 32], signature }
    }

    pub const NOW: UnixMs = UnixMs(1_000 * 3_600_000);

    /// A copy of an object whose home is the group of `credentials`.
    pub fn test_record(credentials: &GroupCredentials, id: &str, value: &str) -> PublishedObject {
        let (id, version) = (ObjectId::parse(id).unwrap(), Version { time: 5, node: 5 });
        let object = Object::plain(id.clone(), value.to_owned().into(), version, UnixSecs(1));
        let claim = HomeClaim { epoch: HomeEpoch::FIRST, group: credentials.group().into() };
        let copy = PublishedValue::Whole(object.with_checksum());
        PublishedObject { id, claim, version, copy, tracking: Tracking::default(), at: NOW }
    }

    #[test]
    fn record_signed_by_another_group_is_rejected() {
        let (ours, theirs) = (test_credentials(1), test_credentials(3));
        let good = Signed::new(test_record(&ours, "a", "v"), &ours).unwrap();
        let id = good.payload.id.clone();
        assert_eq!(good.check(&id, NOW), Ok(()));
        assert_eq!(Signed::new(good.payload.clone(), &theirs), None);

        let mut forged = Signed::new(test_record(&theirs, "a", "v"), &theirs).unwrap();
        forged.payload.claim.group = ours.group().into();
        assert_eq!(forged.check(&id, NOW), Err(StatementError::Unsigned));
        let mut changed = good.clone();
        changed.payload.claim.epoch = HomeEpoch(Version { time: 9, node: 9 });
        assert_eq!(changed.check(&id, NOW), Err(StatementError::Unsigned));
        // A certificate that verified once must not validate another key, even on repeated
        // attempts.
        let (other, signature) = theirs.sign(&good.payload.signed_bytes()).unwrap();
        let certificate = GroupCertificate { key: other.key, ..good.certificate.clone() };
        let borrowed = Signed { payload: good.payload.clone(), certificate, signature };
        assert!((0..2).all(|_| !borrowed.verify()));
        assert!(!Signed { certificate: other, ..good }.verify());
    }

    #[test]
    fn record_of_another_id_or_from_the_future_is_rejected() {
        let ours = test_credentials(1);
        let record = Signed::new(test_record(&ours, "a", "v"), &ours).unwrap();
        let other = ObjectId::parse("b").unwrap();
        assert_eq!(record.check(&other, NOW), Err(StatementError::Malformed));
        let before = UnixMs(NOW.0 - 60_000);
        assert_eq!(record.check(&record.payload.id, before), Err(StatementError::Early));
    }

    #[test]
    fn record_signature_covers_position() {
        let ours = test_credentials(1);
        let at = |x: Option<f64>| {
            let mut record = test_record(&ours, "a", "v");
            let PublishedValue::Whole(object) = &mut record.copy else { unreachable!() };
            object.position = x.map(|x| {
                let spot = Some(Spot::of(Position { x, y: 0.0 }));
                Box::new(ObjectPosition::new(&record.id, spot, Version { time: 7, node: 7 }))
            });
            record
        };
        let record = Signed::new(at(Some(1.0)), &ours).unwrap();
        assert!(record.verify());
        for elsewhere in [Some(2.0), None] {
            assert!(!Signed { payload: at(elsewhere), ..record.clone() }.verify());
        }
    }
}
