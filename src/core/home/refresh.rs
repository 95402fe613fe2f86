//! Refreshes: a home renews a published copy that has not changed, without sending it (home rule 15).
//!
//! A refresh names the copy by its claim and its versions, which the copy's own signature binds to the value. A reader gets
//! the copy with the refresh's time, and both proofs in its field `signature`:
//!
//! ```text
//! the refresh's signature (64 bytes)  02  the rest of its proof, the copy's own time and its proof (postcard)
//! ```

use serde::{Deserialize, Serialize};

use super::{
    GroupName, HomeEpoch,
    holder::check_time,
    holder_message::{
        HomeClaim, PublishedObject, PublishedValue, Signed, StatementError, statement,
    },
    signed_batch::{self, BATCH_RECORDS_MAX, SIGNATURE_BYTES},
};
use crate::{
    group::credentials::{GroupCertificate, GroupCredentials, is_signed},
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    register::{ReplicaMask, ReplicaSet},
};

const PROOF_TAG: u8 = 2;
/// Approximate encoded size of a [`CopyName`] without its id.
const NAME_BYTES: usize = 42;

/// Identifies a copy among those of its group. Tombstones and objects with a tracking have no name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyName {
    pub id: ObjectId,
    pub epoch: HomeEpoch,
    pub version: Version,
    /// The lowest version if the copy has no position.
    pub position_version: Version,
}

/// States that a group's copies were current at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshBatch {
    pub group: GroupName,
    pub at: UnixMs,
    pub copies: Vec<CopyName>,
    /// Whether the group publishes values, or only pointers.
    pub has_values: bool,
    pub certificate: GroupCertificate,
    /// Signature over the root of a Merkle tree, as for a batch of copies.
    pub signature: Vec<u8>,
}

/// One verified refresh of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refresh {
    pub group: GroupName,
    pub copy: CopyName,
    pub at: UnixMs,
    /// The batch's signature, and the path to its root.
    pub proof: Vec<u8>,
}

/// A copy's last refresh. A holder stores it apart from the copy, so that the next one reads and writes no value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshRecord {
    pub refresh: Refresh,
    /// Set if the holder has only a pointer.
    pub missing_value_bytes: Option<u64>,
}

/// What a holder has of the copy that a refresh names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeldCopy {
    Nothing,
    /// Another version, or a copy of another home.
    Other,
    Named {
        at: UnixMs,
        missing_value_bytes: Option<u64>,
    },
}

/// What a holder did with one refresh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefreshOutcome {
    Refreshed,
    /// It has no space for the value, and has refreshed its pointer if it has one.
    Full,
    /// It needs the copy itself.
    Missing,
}

#[derive(Serialize, Deserialize)]
struct RefreshedProof {
    path: Vec<u8>,
    published_at: UnixMs,
    copy_proof: Vec<u8>,
}

impl CopyName {
    pub fn of(record: &PublishedObject) -> Option<Self> {
        let has_name = record.copy != PublishedValue::Tombstone && record.tracking.is_empty();
        has_name.then(|| Self {
            id: record.id.clone(),
            epoch: record.claim.epoch,
            version: record.version,
            position_version: record.position_version(),
        })
    }

    pub fn size_bytes(&self) -> usize {
        NAME_BYTES + self.id.as_str().len()
    }

    fn signed_bytes(&self, group: &GroupName, at: UnixMs) -> Vec<u8> {
        let Self { id, epoch, version, position_version: position } = self;
        let numbers = [version.time, version.node, position.time, position.node, at.0];
        let claim = HomeClaim { epoch: *epoch, group: group.clone() };
        statement(
            b"nomad refresh, version 1\0",
            id,
            &claim,
            &numbers.map(u64::to_be_bytes).concat(),
        )
    }
}

/// Returns whether a replica's value is chosen and was current, given the members that have since reported its ballot (rule 8).
pub fn is_confirmed(replicas: &ReplicaSet, agreeing: impl IntoIterator<Item = NodeId>) -> bool {
    let indexes = agreeing.into_iter().filter_map(|node| replicas.index_of(node));
    replicas.is_read_quorum(indexes.fold(ReplicaMask::default(), ReplicaMask::with))
}

impl RefreshBatch {
    /// `at` must precede the confirmation of the copies. Returns `None` if there are none, or the key is invalid.
    pub fn new(
        copies: Vec<CopyName>,
        at: UnixMs,
        has_values: bool,
        credentials: &GroupCredentials,
    ) -> Option<Self> {
        let group = credentials.group().into();
        let statements = copies.iter().map(|copy| copy.signed_bytes(&group, at));
        let (certificate, signature) = signed_batch::sign_all(statements, credentials)?;
        Some(Self { group, at, copies, has_values, certificate, signature })
    }

    /// Verifies the batch, and returns its refreshes, each verifiable by itself.
    pub fn open(self, now: UnixMs) -> Result<Vec<Refresh>, StatementError> {
        let Self { group, at, copies, has_values: _, certificate, signature } = self;
        if copies.len() > BATCH_RECORDS_MAX {
            return Err(StatementError::Oversized);
        }
        check_time(now, at)?;
        let statements = copies.iter().map(|copy| copy.signed_bytes(&group, at));
        let proofs = signed_batch::prove_all(statements, &group, &certificate, &signature)?;
        let refresh = |(copy, proof)| Refresh { group: group.clone(), copy, at, proof };
        Ok(copies.into_iter().zip(proofs).map(refresh).collect())
    }
}

impl Refresh {
    fn names(&self, record: &PublishedObject) -> bool {
        record.claim.group == self.group && CopyName::of(record).as_ref() == Some(&self.copy)
    }

    /// Compares the refresh with the holder's copy.
    pub fn find_in_copy(&self, copy: Option<&PublishedObject>) -> HeldCopy {
        match copy {
            None => HeldCopy::Nothing,
            Some(copy) if !self.names(copy) => HeldCopy::Other,
            Some(PublishedObject { at, copy, .. }) => HeldCopy::Named {
                at: *at,
                missing_value_bytes: match copy {
                    PublishedValue::Pointer { len_bytes } => Some(*len_bytes),
                    PublishedValue::Whole(_) | PublishedValue::Tombstone => None,
                },
            },
        }
    }

    /// Like [`find_in_copy`](Self::find_in_copy), for a copy that has been refreshed before.
    pub fn find_in_record(&self, record: &RefreshRecord) -> HeldCopy {
        let RefreshRecord { refresh: last, missing_value_bytes } = record;
        match last.group == self.group && last.copy == self.copy {
            true => HeldCopy::Named { at: last.at, missing_value_bytes: *missing_value_bytes },
            false => HeldCopy::Other,
        }
    }

    /// Returns a holder's outcome, and the record to store if the refresh is newer than the copy.
    pub fn apply(
        self,
        held: HeldCopy,
        space: HolderSpace,
    ) -> (RefreshOutcome, Option<RefreshRecord>) {
        let (at, missing_value_bytes) = match held {
            HeldCopy::Nothing if !space.has_room_for_pointer => {
                return (RefreshOutcome::Full, None);
            }
            HeldCopy::Nothing | HeldCopy::Other => return (RefreshOutcome::Missing, None),
            HeldCopy::Named { at, missing_value_bytes } => (at, missing_value_bytes),
        };
        let outcome = match missing_value_bytes.zip(space.value_bytes) {
            Some((needed, free)) if needed < free => return (RefreshOutcome::Missing, None),
            Some(_) => RefreshOutcome::Full,
            None => RefreshOutcome::Refreshed,
        };
        (outcome, (at < self.at).then_some(RefreshRecord { refresh: self, missing_value_bytes }))
    }

    /// Gives a copy the time and the proof of this refresh, if it is the one named.
    pub fn attach_to(&self, record: &mut Signed<PublishedObject>) {
        let proof = self.proof.split_at_checked(SIGNATURE_BYTES);
        let Some((signature, path)) = proof.filter(|_| self.names(&record.payload)) else { return };
        let proof = RefreshedProof {
            path: path.to_vec(),
            published_at: std::mem::replace(&mut record.payload.at, self.at),
            copy_proof: std::mem::take(&mut record.signature),
        };
        record.signature = [signature, &[PROOF_TAG]].concat();
        // Encoding cannot fail.
        let _ = postcard::to_extend(&proof, &mut record.signature);
    }
}

/// What is left of a holder's quota.
#[derive(Debug, Clone, Copy)]
pub struct HolderSpace {
    /// For a value; `None` if the home publishes none.
    pub value_bytes: Option<u64>,
    pub has_room_for_pointer: bool,
}

/// Returns whether a copy has a valid refresh attached, and was itself signed by its home.
pub(super) fn is_refreshed(
    Signed { payload, certificate, signature }: &Signed<PublishedObject>,
) -> bool {
    let verify = || {
        let (signature, rest) = signature.split_at_checked(SIGNATURE_BYTES)?;
        let RefreshedProof { path, published_at, copy_proof } =
            postcard::from_bytes(rest.strip_prefix(&[PROOF_TAG])?).ok()?;
        let statement = CopyName::of(payload)?.signed_bytes(&payload.claim.group, payload.at);
        let proof = [signature, &path].concat();
        let (text, signature) = signed_batch::signed_text(statement, &proof)?;
        let published = Signed {
            payload: PublishedObject { at: published_at, ..payload.clone() },
            certificate: certificate.clone(),
            signature: copy_proof,
        };
        Some(published.verify() && is_signed(&certificate.key, &text, signature))
    };
    verify().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::home::{
        holder::RECORD_TTL_MS,
        holder_message::tests::{NOW, test_credentials, test_record},
    };

    const LATER: UnixMs = UnixMs(NOW.0 + 3 * RECORD_TTL_MS);

    fn copy(id: &str) -> Signed<PublishedObject> {
        Signed::new(test_record(&test_credentials(1), id, "v"), &test_credentials(1)).unwrap()
    }

    fn batch(credentials: &GroupCredentials) -> RefreshBatch {
        let names = ["a", "b", "c"].map(|id| CopyName::of(&copy(id).payload).unwrap());
        RefreshBatch::new(names.to_vec(), LATER, true, credentials).unwrap()
    }

    fn refresh() -> Refresh {
        batch(&test_credentials(1)).open(LATER).unwrap().remove(0)
    }

    #[test]
    fn refreshed_copy_reads_like_a_republished_one() {
        let mut record = copy("a");
        refresh().attach_to(&mut record);
        assert_eq!(record.payload, PublishedObject { at: LATER, ..copy("a").payload });
        assert_eq!(record.check(&record.payload.id, LATER), Ok(()));
        for at in 0..record.signature.len() {
            let mut altered = record.clone();
            altered.signature[at] ^= 1;
            assert_eq!(
                altered.check(&record.payload.id, LATER),
                Err(StatementError::Unsigned),
                "{at}"
            );
        }
    }

    #[test]
    fn refresh_renews_no_other_copy_and_for_no_other_time() {
        let ours = test_credentials(1);
        let mut refreshed = copy("a");
        refresh().attach_to(&mut refreshed);
        let other_value = PublishedObject { at: LATER, ..test_record(&ours, "a", "w") };
        let other_time = PublishedObject { at: UnixMs(LATER.0 + 1), ..copy("a").payload };
        for payload in [other_value, other_time] {
            assert!(!is_refreshed(&Signed { payload, ..refreshed.clone() }));
        }
        // A holder claims that the refresh names the older copy which it has.
        let pointer = copy("a").payload.without_value().unwrap();
        let older = PublishedObject { version: Version::default(), ..pointer };
        let mut record = Signed::new(older, &ours).unwrap();
        assert_eq!(refresh().find_in_copy(Some(&record.payload)), HeldCopy::Other);
        Refresh { copy: CopyName::of(&record.payload).unwrap(), ..refresh() }
            .attach_to(&mut record);
        assert!(record.payload.at == LATER && !is_refreshed(&record));
    }

    #[test]
    fn foreign_early_or_outdated_batch_is_rejected() {
        let ours = batch(&test_credentials(1));
        let foreign = RefreshBatch { group: ours.group.clone(), ..batch(&test_credentials(3)) };
        assert_eq!(foreign.open(LATER), Err(StatementError::Unsigned));
        assert_eq!(ours.clone().open(NOW), Err(StatementError::Early));
        assert_eq!(ours.open(UnixMs(LATER.0 + RECORD_TTL_MS + 1)), Err(StatementError::Outdated));
    }

    #[test]
    fn holder_asks_only_for_a_copy_that_it_lacks_and_has_space_for() {
        use RefreshOutcome::{Full, Missing, Refreshed};
        let named = |at, missing_value_bytes| HeldCopy::Named { at, missing_value_bytes };
        let space =
            |value_bytes, has_room_for_pointer| HolderSpace { value_bytes, has_room_for_pointer };
        for (held, space, outcome, is_stored) in [
            (named(NOW, None), space(Some(0), false), Refreshed, true),
            (named(LATER, None), space(Some(9), true), Refreshed, false),
            (named(NOW, Some(5)), space(None, true), Refreshed, true),
            (named(NOW, Some(5)), space(Some(4), true), Full, true),
            (named(NOW, Some(5)), space(Some(9), true), Missing, false),
            (HeldCopy::Nothing, space(Some(0), true), Missing, false),
            (HeldCopy::Nothing, space(Some(0), false), Full, false),
            (HeldCopy::Other, space(Some(0), false), Missing, false),
        ] {
            let (found, record) = refresh().apply(held, space);
            assert_eq!((found, record.is_some()), (outcome, is_stored), "{held:?} {space:?}");
        }
    }
}
