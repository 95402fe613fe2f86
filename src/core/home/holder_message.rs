//! What groups ask the holders of an object, and each other. All of it is as untrusted as what clients say.
//!
//! The *holders* of an object are the nodes of the network that are nearest to its id. They remember which groups may be its home, and
//! keep one record of it. A group speaks by its own key, which every member has and which its name vouches for ([`GroupCertificate`]): so
//! whoever hears an [`HomeClaim`] or a [`PublishedObject`], from whomever, can tell that it is the group's.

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

/// How many nodes hold an object (home rule 5).
pub const HOLDERS: usize = 5;
/// How many of them have to grant a claim.
pub const GRANT_QUORUM: usize = 4;
/// How many of them have to answer a look-up.
pub const LOOKUP_QUORUM: usize = 4;
/// From so many entries of an object on, a holder denies claims.
pub const CLAIMS_MAX: usize = 32;
/// The most entries that a holder keeps of an object: what others hand over comes on top. A claim can name as many.
pub const CLAIMS_HARD_MAX: usize = 2 * CLAIMS_MAX;

/// The most nodes that count together what they have of a group.
pub const INVENTORY_NODES_MAX: usize = 1_024;

/// Says that a group is, or may become, the home of an object under a number.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HomeClaim {
    /// The number.
    pub epoch: HomeEpoch,
    /// The group.
    pub group: GroupName,
}

/// A group's word, with what shows that it is the group's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed<T> {
    /// What it says.
    #[serde(rename = "word")]
    pub payload: T,
    /// Whose key the group's is.
    #[serde(rename = "title")]
    pub certificate: GroupCertificate,
    /// What that key has signed: [`Statement::signed_bytes`].
    pub signature: Vec<u8>,
}

/// What a group can sign.
pub trait Statement {
    /// Returns the group in whose name it is said.
    fn group(&self) -> &GroupName;

    /// Returns what is signed. No text of one kind is one of another kind.
    fn signed_bytes(&self) -> Vec<u8>;
}

impl<T: Statement> Signed<T> {
    /// Signs a word with the key of the group that says it. `None` = the deed is of another group.
    pub fn new(payload: T, credentials: &GroupCredentials) -> Option<Self> {
        let (certificate, signature) = credentials
            .sign(&payload.signed_bytes())
            .filter(|_| credentials.group() == **payload.group())?;
        Some(Self { payload, certificate, signature })
    }

    /// A word that nobody has signed, for tests of what comes after the signatures were checked.
    #[cfg(test)]
    pub(crate) fn unsigned(payload: T) -> Self {
        let founder = crate::model::node_id::NodeId::from_key([0; 32]);
        let certificate =
            GroupCertificate { founder, incarnation: 0, key: [0; 32], signature: Vec::new() };
        Self { payload, certificate, signature: Vec::new() }
    }

    /// Tells whether the group has said it.
    pub fn verify(&self) -> bool {
        self.certificate.is_valid_for(self.payload.group())
            && is_signed(&self.certificate.key, &self.payload.signed_bytes(), &self.signature)
    }
}

/// An entry as a group asks for it, and as holders hand it on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectClaim {
    /// The object.
    pub id: ObjectId,
    /// The entry.
    pub claim: HomeClaim,
}

/// A group will never be the home of an object under this number: the entry may be struck out (home rule 6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimRefusal {
    /// The object.
    pub id: ObjectId,
    /// The entry.
    pub claim: HomeClaim,
}

/// A copy of an object as its home has published it (home rule 15).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedObject {
    /// The object.
    pub id: ObjectId,
    /// Its home, and under which number.
    pub claim: HomeClaim,
    /// The version of its last change.
    pub version: Version,
    /// What it is.
    pub copy: PublishedValue,
    /// When it was published, by its home's wall clock.
    pub at: UnixMs,
}

/// What a record has of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublishedValue {
    /// All of it.
    Whole(Object),
    /// That it is there. The home has the value, of so many bytes.
    Pointer {
        /// The length of the value.
        len_bytes: u64,
    },
    /// It was deleted.
    Tombstone,
}

/// What a node asks a holder of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderRequest {
    /// What do you know of it? Answered with [`HolderResponse::Known`].
    Lookup {
        /// The object.
        id: ObjectId,
        /// Whether the value is wanted too.
        with_value: bool,
    },
    /// May this group become the home? (home rule 5) Answered with [`HolderResponse::Granted`] or [`HolderResponse::Known`].
    Claim {
        /// What is asked for.
        claim: Signed<ObjectClaim>,
        /// Under which entry the object was last at home; all that is below it is over.
        base: Option<HomeClaim>,
        /// What the claimant has dealt with: those groups have refused it, or are dead.
        resolved: Vec<HomeClaim>,
    },
    /// Strike an entry out. Answered with [`HolderResponse::Done`].
    Revoke(Signed<ClaimRefusal>),
    /// Keep this record. Answered with [`HolderResponse::Done`], or with [`HolderResponse::Known`] if there is one of a later home.
    Publish {
        /// The record's entry: it stays when the record goes.
        claim: Signed<ObjectClaim>,
        /// The record.
        record: Box<Signed<PublishedObject>>,
    },
    /// From a holder to a node that has become one (home rule 15). Answered with [`HolderResponse::Done`].
    Handoff {
        /// All entries of one object.
        claims: Vec<Signed<ObjectClaim>>,
        /// Its record.
        record: Option<Box<Signed<PublishedObject>>>,
    },
    /// These groups are lost for good (home rule 11). Said to every node. Answered with [`HolderResponse::Done`].
    Losses(Vec<Signed<LossDeclaration>>),
    /// What do you have of the objects of this group? Answered with [`HolderResponse::Inventory`].
    Inventory {
        /// The group.
        group: GroupName,
        /// Who is asked, at most [`INVENTORY_NODES_MAX`]: each counts the objects of which it is the nearest holder among these.
        among: Vec<NodeId>,
    },
}

/// What a holder answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderResponse {
    /// What it knows of an object: a claim that gets this is denied.
    Known {
        /// Which groups may be its home, highest number first.
        claims: Vec<Signed<ObjectClaim>>,
        /// The newest copy. Its entry counts as the others do. One with a value is left out if nobody has asked for that, and its
        /// entry is among the others.
        record: Option<Box<Signed<PublishedObject>>>,
        /// The entries of groups that have not published all that they have. They stand for every object, and nobody has signed them.
        implied: Vec<HomeClaim>,
    },
    /// The claim is granted, and on disk.
    Granted,
    /// What was said is on disk, or was known.
    Done,
    /// It was not taken, or not all of it.
    Refused {
        /// What is wrong with it; `None` = this holder can take nothing now.
        fault: Option<StatementError>,
        /// Why, for people.
        reason: String,
    },
    /// So many objects of a group are known.
    Inventory(HomeInventory),
}

/// Why something that another node has said of objects does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, Error)]
#[strum(serialize_all = "kebab-case")]
pub enum StatementError {
    /// It cannot be read, or contradicts itself.
    #[error("it does not read, or its parts do not fit together")]
    Malformed,
    /// It is more than anybody has to say.
    #[error("it is too long, or names too much")]
    Oversized,
    /// It was changed, or invented.
    #[error("the group in whose name it is said has not said it")]
    Unsigned,
    /// Its time is ahead of this node's clock.
    #[error("it is from the future")]
    Early,
    /// It was said so long ago that it may be over.
    #[error("it is too old")]
    Outdated,
}

impl StatementError {
    /// All of them, in their order.
    pub const ALL: [Self; 5] =
        [Self::Malformed, Self::Oversized, Self::Unsigned, Self::Early, Self::Outdated];
}

impl HolderRequest {
    /// Returns the object that it is about. `None` = it is about a group, or malformed.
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

    /// Checks forms, limits and signatures. It takes long: up to two signatures for each thing in it.
    ///
    /// # Errors
    /// Says what is wrong.
    pub fn check(&self) -> Result<(), StatementError> {
        match self {
            // Each word is checked where it is kept.
            Self::Losses(declarations) if declarations.len() <= DECLARATIONS_PER_MESSAGE_MAX => {
                return Ok(());
            }
            Self::Inventory { group, among } if among.len() <= INVENTORY_NODES_MAX => {
                return if is_group_name(group) { Ok(()) } else { Err(StatementError::Malformed) };
            }
            Self::Losses(_) | Self::Inventory { .. } => return Err(StatementError::Oversized),
            _ => {}
        }
        // What is hidden belongs to one group alone.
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
    /// Says that something does not count.
    pub fn refused(fault: StatementError) -> Self {
        Self::Refused { fault: Some(fault), reason: fault.to_string() }
    }

    /// Says that this holder can take nothing now.
    pub fn unavailable(reason: impl Into<String>) -> Self {
        Self::Refused { fault: None, reason: reason.into() }
    }

    /// Checks what a holder says of an object: forms, limits, times and signatures.
    ///
    /// # Errors
    /// Says what is wrong.
    pub fn check(&self, id: &ObjectId, now: UnixMs) -> Result<(), StatementError> {
        match self {
            Self::Known { implied, .. } if implied.len() > CLAIMS_HARD_MAX => {
                Err(StatementError::Oversized)
            }
            Self::Known { claims, record, .. } => {
                check_all(id, claims, record.as_deref())?;
                let published = record.iter().map(|record| &record.payload.claim);
                let mut all = claims.iter().map(|claim| &claim.payload.claim).chain(published);
                // Nobody could go on from a number that is still to come.
                let is_given = all.all(|claim| is_plausible_version(now, claim.epoch.0));
                if is_given { Ok(()) } else { Err(StatementError::Early) }
            }
            Self::Granted | Self::Done | Self::Refused { .. } | Self::Inventory(_) => Ok(()),
        }
    }
}

/// Checks that all of this is about one object, and said by the groups in whose names it is.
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
    /// Checks that it is a record of this object, and that its home has said it.
    pub(super) fn check(&self, id: &ObjectId) -> Result<(), StatementError> {
        if !self.payload.is_valid(id) {
            return Err(StatementError::Malformed);
        }
        if self.verify() { Ok(()) } else { Err(StatementError::Unsigned) }
    }
}

impl PublishedObject {
    /// Tells whether it has the value.
    pub fn has_value(&self) -> bool {
        matches!(self.copy, PublishedValue::Whole(_))
    }

    /// Returns it without the value. `None` = it has none.
    pub fn without_value(&self) -> Option<Self> {
        let PublishedValue::Whole(object) = &self.copy else { return None };
        let copy = PublishedValue::Pointer { len_bytes: object.value.len() as u64 };
        Some(Self { id: self.id.clone(), claim: self.claim.clone(), copy, ..*self })
    }

    /// Tells whether it is a record of this object in which everything fits together.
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
                // The value itself, not its checksum: that one is there against accidents alone.
                more.extend(&object.value);
            }
        }
        statement(b"nomad record, version 1\0", &self.id, &self.claim, &more)
    }
}

/// Makes a text to be signed. Texts in it stand with their lengths.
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

    /// The deed of a group that a test node has founded.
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
        // A title that was found true vouches for no other key, however often it is tried.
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
