//! Messages to and between the holders of an object. All are as untrusted as client input.
//!
//! The *holders* of an object are the nodes closest to its id. They store the claims of the groups
//! that may be its home, and one published record. A group signs with its own key, which every
//! member has and which [`GroupCertificate`] binds to its name. So any node can verify a
//! [`HomeClaim`] or a [`PublishedObject`], no matter who relays it.

use std::slice;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use thiserror::Error;

use super::{
    GroupName, HomeEpoch,
    holder::is_plausible_version,
    inventory::HomeInventory,
    lost_groups::{DECLARATIONS_PER_MESSAGE_MAX, LossDeclaration},
};
use crate::{
    group::{
        advert::is_group_name,
        credentials::{GroupCertificate, GroupCredentials, is_signed},
    },
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::{Expiry, UnixMs},
    },
};

/// Number of holders per object (home rule 5).
pub const HOLDERS: usize = 5;
/// Number of holders that must grant a claim.
pub const GRANT_QUORUM: usize = 4;
/// Number of holders that must respond to a lookup.
pub const LOOKUP_QUORUM: usize = 4;
/// A holder denies new claims once it has this many for an object.
pub const CLAIMS_MAX: usize = 32;
/// Maximum number of claims that a holder stores per object, including those received by handoff.
/// Also the most that a claim can list as resolved.
pub const CLAIMS_HARD_MAX: usize = 2 * CLAIMS_MAX;

/// Maximum number of nodes that take part in one inventory.
pub const INVENTORY_NODES_MAX: usize = 1_024;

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
    /// Signature over [`Statement::signed_bytes`].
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

    /// Builds an unsigned statement, for tests of the code that runs after signature verification.
    #[cfg(test)]
    pub(crate) fn unsigned(payload: T) -> Self {
        let founder = crate::model::node_id::NodeId::from_key([0; 32]);
        let certificate =
            GroupCertificate { founder, incarnation: 0, key: [0; 32], signature: Vec::new() };
        Self { payload, certificate, signature: Vec::new() }
    }

    /// Verifies the certificate and the signature.
    pub fn verify(&self) -> bool {
        self.certificate.is_valid_for(self.payload.group())
            && is_signed(&self.certificate.key, &self.payload.signed_bytes(), &self.signature)
    }
}

/// A claim on one object, as a group requests it and as holders relay it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectClaim {
    pub id: ObjectId,
    pub claim: HomeClaim,
}

/// A group's promise never to become an object's home at this epoch. It lets holders revoke the
/// claim (home rule 6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimRefusal {
    pub id: ObjectId,
    pub claim: HomeClaim,
}

/// A copy of an object as published by its home (home rule 15).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedObject {
    pub id: ObjectId,
    pub claim: HomeClaim,
    /// Version of the last change.
    pub version: Version,
    pub copy: PublishedValue,
    /// Publication time, by the home's wall clock.
    pub at: UnixMs,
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
    /// Read an object's location record. Response: [`HolderResponse::Known`].
    Lookup {
        id: ObjectId,
        /// Whether to include the published value.
        with_value: bool,
    },
    /// Ask to become the object's home (home rule 5). Response: [`HolderResponse::Granted`] or
    /// [`HolderResponse::Known`].
    Claim {
        claim: Signed<ObjectClaim>,
        /// The claim of the object's last proven home. All lower claims have ended.
        base: Option<HomeClaim>,
        /// Claims that the claimant has resolved: their groups have refused them or are gone.
        resolved: Vec<HomeClaim>,
    },
    /// Remove a refused claim. Response: [`HolderResponse::Done`].
    Revoke(Signed<ClaimRefusal>),
    /// Store a published record. Response: [`HolderResponse::Done`], or [`HolderResponse::Known`]
    /// if the holder has a record of a later home.
    Publish {
        /// The record's claim, which stays when the record expires.
        claim: Signed<ObjectClaim>,
        record: Box<Signed<PublishedObject>>,
    },
    /// Handoff from a holder to a new holder (home rule 15). Response: [`HolderResponse::Done`].
    Handoff {
        /// All claims on one object.
        claims: Vec<Signed<ObjectClaim>>,
        record: Option<Box<Signed<PublishedObject>>>,
    },
    /// Declare groups lost (home rule 11). Broadcast to every node. Response:
    /// [`HolderResponse::Done`].
    Losses(Vec<Signed<LossDeclaration>>),
    /// Count the known objects of a group. Response: [`HolderResponse::Inventory`].
    Inventory {
        group: GroupName,
        /// The participating nodes, at most [`INVENTORY_NODES_MAX`]. Each counts the objects for
        /// which it is the closest holder among them.
        among: Vec<NodeId>,
    },
}

/// The response to a [`HolderRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderResponse {
    /// The object's location record. As the response to a claim, it is a denial.
    Known {
        /// Claims of the groups that may be the home, highest epoch first.
        claims: Vec<Signed<ObjectClaim>>,
        /// The newest published copy; its claim counts like the others. Omitted if it has a value
        /// that was not requested and its claim is in `claims`.
        record: Option<Box<Signed<PublishedObject>>>,
        /// Unsigned claims of the groups that have not published all their objects. They apply to
        /// every object.
        implied: Vec<HomeClaim>,
    },
    /// The claim is granted and durable.
    Granted,
    /// The request's content is durable, or was known already.
    Done,
    /// The request was rejected, in whole or in part.
    Refused {
        /// `None` if the request is not at fault: the holder is unavailable.
        fault: Option<StatementError>,
        /// A message for people.
        reason: String,
    },
    /// Counts of a group's known objects.
    Inventory(HomeInventory),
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

impl HolderRequest {
    /// Returns the object's id; `None` if the request concerns a group or is malformed.
    pub fn id(&self) -> Option<&ObjectId> {
        match self {
            Self::Lookup { id, .. } => Some(id),
            Self::Claim { claim, .. } | Self::Publish { claim, .. } => Some(&claim.payload.id),
            Self::Revoke(refusal) => Some(&refusal.payload.id),
            Self::Handoff { claims, record } => {
                let record = record.as_deref().map(|record| &record.payload.id);
                claims.first().map(|claim| &claim.payload.id).or(record)
            }
            Self::Losses(_) | Self::Inventory { .. } => None,
        }
    }

    /// Validates format, limits and signatures. Expensive: up to two signature checks per
    /// statement.
    pub fn check(&self) -> Result<(), StatementError> {
        match self {
            // Each declaration is verified where it is stored.
            Self::Losses(declarations) if declarations.len() <= DECLARATIONS_PER_MESSAGE_MAX => {
                return Ok(());
            }
            Self::Inventory { group, among } if among.len() <= INVENTORY_NODES_MAX => {
                return if is_group_name(group) { Ok(()) } else { Err(StatementError::Malformed) };
            }
            Self::Losses(_) | Self::Inventory { .. } => return Err(StatementError::Oversized),
            _ => {}
        }
        // Hidden objects are internal to one group.
        let id = self.id().filter(|id| !id.is_hidden()).ok_or(StatementError::Malformed)?;
        match self {
            Self::Lookup { .. } => Ok(()),
            Self::Claim { resolved, .. } if resolved.len() > CLAIMS_HARD_MAX => {
                Err(StatementError::Oversized)
            }
            Self::Claim { claim, .. } => check_all(id, slice::from_ref(claim), None),
            Self::Revoke(refusal) if refusal.verify() => Ok(()),
            Self::Revoke(_) => Err(StatementError::Unsigned),
            Self::Publish { claim, record } if claim.payload.claim != record.payload.claim => {
                Err(StatementError::Malformed)
            }
            Self::Publish { claim, record } => check_all(id, slice::from_ref(claim), Some(record)),
            Self::Handoff { claims, record } => check_all(id, claims, record.as_deref()),
            Self::Losses(_) | Self::Inventory { .. } => Ok(()),
        }
    }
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

    /// Validates format, limits, timestamps and signatures of a response about `id`.
    pub fn check(&self, id: &ObjectId, now: UnixMs) -> Result<(), StatementError> {
        match self {
            Self::Known { implied, .. } if implied.len() > CLAIMS_HARD_MAX => {
                Err(StatementError::Oversized)
            }
            Self::Known { claims, record, .. } => {
                check_all(id, claims, record.as_deref())?;
                let published = record.iter().map(|record| &record.payload.claim);
                let mut all = claims.iter().map(|claim| &claim.payload.claim).chain(published);
                // No later claim could exceed an epoch from the future.
                let is_given = all.all(|claim| is_plausible_version(now, claim.epoch.0));
                if is_given { Ok(()) } else { Err(StatementError::Early) }
            }
            Self::Granted | Self::Done | Self::Refused { .. } | Self::Inventory(_) => Ok(()),
        }
    }
}

/// Checks that all statements concern `id` and are signed by their groups.
fn check_all(
    id: &ObjectId,
    claims: &[Signed<ObjectClaim>],
    record: Option<&Signed<PublishedObject>>,
) -> Result<(), StatementError> {
    if claims.len() > CLAIMS_HARD_MAX {
        return Err(StatementError::Oversized);
    }
    if claims.iter().any(|claim| claim.payload.id != *id) {
        return Err(StatementError::Malformed);
    }
    record.map_or(Ok(()), |record| record.check(id))?;
    if claims.iter().all(Signed::verify) { Ok(()) } else { Err(StatementError::Unsigned) }
}

impl Signed<PublishedObject> {
    /// Checks that the record concerns `id` and is signed by its home.
    pub(super) fn check(&self, id: &ObjectId) -> Result<(), StatementError> {
        if !self.payload.is_valid(id) {
            return Err(StatementError::Malformed);
        }
        if self.verify() { Ok(()) } else { Err(StatementError::Unsigned) }
    }
}

impl PublishedObject {
    pub fn has_value(&self) -> bool {
        matches!(self.copy, PublishedValue::Whole(_))
    }

    /// Returns the record with a pointer instead of the value; `None` if it has no value.
    pub fn without_value(&self) -> Option<Self> {
        let PublishedValue::Whole(object) = &self.copy else { return None };
        let copy = PublishedValue::Pointer { len_bytes: object.value.len() as u64 };
        Some(Self { id: self.id.clone(), claim: self.claim.clone(), copy, ..*self })
    }

    /// Returns whether the record concerns `id` and is consistent.
    fn is_valid(&self, id: &ObjectId) -> bool {
        let is_copy = match &self.copy {
            PublishedValue::Whole(object) => {
                object.id == *id && object.version == self.version && object.is_intact()
            }
            PublishedValue::Pointer { .. } | PublishedValue::Tombstone => true,
        };
        self.id == *id && is_copy
    }
}

impl Statement for ObjectClaim {
    fn group(&self) -> &GroupName {
        &self.claim.group
    }

    fn signed_bytes(&self) -> Vec<u8> {
        statement(b"nomad entry, version 1\0", &self.id, &self.claim, &[])
    }
}

impl Statement for ClaimRefusal {
    fn group(&self) -> &GroupName {
        &self.claim.group
    }

    fn signed_bytes(&self) -> Vec<u8> {
        statement(b"nomad refusal, version 1\0", &self.id, &self.claim, &[])
    }
}

impl Statement for PublishedObject {
    fn group(&self) -> &GroupName {
        &self.claim.group
    }

    fn signed_bytes(&self) -> Vec<u8> {
        let Version { time, node } = self.version;
        let mut more = [time, node, self.at.0].map(u64::to_be_bytes).concat();
        match &self.copy {
            PublishedValue::Tombstone => more.push(0),
            PublishedValue::Pointer { len_bytes } => {
                more.push(1);
                more.extend(len_bytes.to_be_bytes());
            }
            PublishedValue::Whole(object) => {
                let Expiry { secs, ms } = object.expires_at.unwrap_or_default();
                let numbers = [object.creation_time.0, secs, ms.into(), object.last_modified.0];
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
fn statement(domain: &[u8], id: &ObjectId, claim: &HomeClaim, more: &[u8]) -> Vec<u8> {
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
        group::credentials::certificate_payload,
        membership::group_name,
        model::{
            node_id::NodeId,
            position::{ObjectPosition, Spot},
            time::UnixSecs,
        },
        world::Position,
    };

    /// Credentials of a group founded by a test node.
    pub fn test_credentials(secret: u8) -> GroupCredentials {
        let founder = Keypair::from(SecretKey::try_from_bytes([secret; 32]).unwrap());
        let id = NodeId::from_key(founder.public().to_bytes());
        let key = Keypair::from(SecretKey::try_from_bytes([secret + 1; 32]).unwrap()).public();
        let signature = founder.sign(&certificate_payload(&group_name(&id, 1), &key.to_bytes()));
        GroupCredentials { founder: id, incarnation: 1, secret: [secret + 1; 32], signature }
    }

    fn claim(credentials: &GroupCredentials, id: &str) -> Signed<ObjectClaim> {
        let claim = HomeClaim { epoch: HomeEpoch::FIRST, group: credentials.group().into() };
        Signed::new(ObjectClaim { id: ObjectId::parse(id).unwrap(), claim }, credentials).unwrap()
    }

    #[test]
    fn claim_signed_by_another_group_is_rejected() {
        let (ours, theirs) = (test_credentials(1), test_credentials(3));
        let request =
            |signed| HolderRequest::Claim { claim: signed, base: None, resolved: Vec::new() };
        let good = claim(&ours, "a");
        assert_eq!(request(good.clone()).check(), Ok(()));
        assert_eq!(Signed::new(good.payload.clone(), &theirs), None);

        let mut forged = claim(&theirs, "a");
        forged.payload.claim.group = ours.group().into();
        assert!(request(forged).check().is_err());
        let mut changed = good.clone();
        changed.payload.claim.epoch = HomeEpoch(Version { time: 9, node: 9 });
        assert!(request(changed).check().is_err());
        // A certificate that verified once must not validate another key, even on repeated
        // attempts.
        let (other, signature) = theirs.sign(&good.payload.signed_bytes()).unwrap();
        let certificate = GroupCertificate { key: other.key, ..good.certificate.clone() };
        let borrowed = Signed { payload: good.payload.clone(), certificate, signature };
        assert!((0..2).all(|_| !borrowed.verify()));
        let moved = Signed { certificate: claim(&theirs, "a").certificate, ..good };
        assert!(request(moved).check().is_err());
    }

    #[test]
    fn publish_requires_matching_claim_and_record() {
        let (ours, theirs) = (test_credentials(1), test_credentials(3));
        let version = Version { time: 5, node: 5 };
        let record = |id: &str| {
            let payload = claim(&ours, id).payload;
            let copy = PublishedValue::Tombstone;
            let record = PublishedObject {
                id: payload.id,
                claim: payload.claim,
                version,
                copy,
                at: UnixMs(1),
            };
            Box::new(Signed::new(record, &ours).unwrap())
        };
        let publish =
            |signed, record| HolderRequest::Publish { claim: signed, record }.check().is_ok();
        assert!(publish(claim(&ours, "a"), record("a")));
        assert!(!publish(claim(&ours, "a"), record("b")));
        assert!(!publish(claim(&theirs, "a"), record("a")));
        let mut older = record("a");
        older.payload.version.time += 1;
        assert!(!publish(claim(&ours, "a"), older));
    }

    #[test]
    fn record_signature_covers_position() {
        let (ours, id) = (test_credentials(1), ObjectId::parse("a").unwrap());
        let at = |x| {
            let spot = Spot::of(Position { x, y: 0.0 });
            Some(Box::new(ObjectPosition::new(&id, Some(spot), Version { time: 7, node: 7 })))
        };
        let version = Version { time: 5, node: 5 };
        let object = Object {
            id: id.clone(),
            value: "a".into(),
            creation_time: UnixSecs(1),
            expires_at: None,
            last_modified: UnixSecs(1),
            version,
            content_type: None,
            checksum: None,
            position: at(1.0),
        };
        let copy = PublishedValue::Whole(object.with_checksum());
        let home_claim = claim(&ours, "a").payload.claim;
        let record =
            PublishedObject { id: id.clone(), claim: home_claim, version, copy, at: UnixMs(1) };
        let record = Signed::new(record, &ours).unwrap();
        assert!(record.verify());
        for elsewhere in [at(2.0), None] {
            let mut moved = record.clone();
            let PublishedValue::Whole(object) = &mut moved.payload.copy else { unreachable!() };
            object.position = elsewhere;
            assert!(!moved.verify());
        }
    }
}
