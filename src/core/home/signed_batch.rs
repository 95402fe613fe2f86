//! A batch of published copies under one signature (home rule 21).
//!
//! The group signs the root of a Merkle tree (Merkle, 1987) over the copies. A holder verifies that
//! signature once, and stores each copy with its path to the root, so that a reader can verify the
//! copy without the rest of the batch:
//!
//! ```text
//! signature (64 bytes)  01  sibling hashes from the leaf up (32 bytes each)
//! ```

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::holder_message::{PublishedObject, Signed, Statement as _, StatementError};
use crate::group::credentials::{GroupCertificate, GroupCredentials, is_signed};

/// Maximum number of copies in a batch.
pub const BATCH_RECORDS_MAX: usize = 1_024;
const PATH_HASHES_MAX: usize = BATCH_RECORDS_MAX.ilog2() as usize;
pub(super) const SIGNATURE_BYTES: usize = 64;
/// Marks the start of a path, which may be empty.
const PATH_TAG: u8 = 1;

type Hash = [u8; 32];

/// Copies of one group's objects for one holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedBatch {
    pub records: Vec<PublishedObject>,
    /// Binds the signing key to the group's name.
    pub certificate: GroupCertificate,
    /// Signature over the root of the tree.
    pub signature: Vec<u8>,
}

/// A copy with its leaf of the tree, which is the same in the batches for all its holders.
#[derive(Debug, Clone)]
pub struct HashedCopy {
    record: PublishedObject,
    leaf: Hash,
}

impl HashedCopy {
    pub fn new(record: PublishedObject) -> Self {
        Self { leaf: leaf(&record.signed_bytes()), record }
    }

    pub fn record(&self) -> &PublishedObject {
        &self.record
    }
}

impl SignedBatch {
    /// Signs copies with their home's key; `None` if there are none or the key is invalid.
    pub fn new(records: Vec<PublishedObject>, credentials: &GroupCredentials) -> Option<Self> {
        Self::of_hashed(&Vec::from_iter(records.into_iter().map(HashedCopy::new)), credentials)
    }

    /// Like [`new`](Self::new).
    pub fn of_hashed(copies: &[HashedCopy], credentials: &GroupCredentials) -> Option<Self> {
        let leaves = copies.iter().map(|copy| copy.leaf).collect();
        let (certificate, signature) = sign_root(leaves, credentials)?;
        let records = copies.iter().map(|copy| copy.record.clone()).collect();
        Some(Self { records, certificate, signature })
    }

    /// Verifies the batch, and returns its copies, each verifiable by itself.
    pub fn open(self) -> Result<Vec<Signed<PublishedObject>>, StatementError> {
        let Self { records, certificate, signature } = self;
        if records.len() > BATCH_RECORDS_MAX {
            return Err(StatementError::Oversized);
        }
        let group = records.first().ok_or(StatementError::Malformed)?.group();
        if !records.iter().all(|record| record.group() == group && record.is_consistent()) {
            return Err(StatementError::Malformed);
        }
        let statements = records.iter().map(PublishedObject::signed_bytes);
        let proofs = prove_all(statements, group, &certificate, &signature)?;
        let with_proof =
            |(payload, signature)| Signed { payload, certificate: certificate.clone(), signature };
        Ok(records.into_iter().zip(proofs).map(with_proof).collect())
    }
}

fn sign_root(
    leaves: Vec<Hash>,
    credentials: &GroupCredentials,
) -> Option<(GroupCertificate, Vec<u8>)> {
    credentials.sign(&root_text(MerkleTree::new(leaves).root()?))
}

/// Signs statements together; `None` if there are none or the key is invalid.
pub(super) fn sign_all(
    statements: impl Iterator<Item = Vec<u8>>,
    credentials: &GroupCredentials,
) -> Option<(GroupCertificate, Vec<u8>)> {
    sign_root(statements.map(|it| leaf(&it)).collect(), credentials)
}

/// Verifies that a group has signed statements together, and returns the proof of each.
pub(super) fn prove_all(
    statements: impl Iterator<Item = Vec<u8>>,
    group: &str,
    certificate: &GroupCertificate,
    signature: &[u8],
) -> Result<Vec<Vec<u8>>, StatementError> {
    let leaves = Vec::from_iter(statements.map(|it| leaf(&it)));
    let indexes = 0..leaves.len();
    let tree = MerkleTree::new(leaves);
    let is_root_signed = |root| is_signed(&certificate.key, &root_text(root), signature);
    if !certificate.is_valid_for(group) || !tree.root().is_some_and(is_root_signed) {
        return Err(StatementError::Unsigned);
    }
    let proof = |index| {
        let mut proof = Vec::with_capacity(signature.len() + tree.0.len() * size_of::<Hash>());
        proof.extend(signature.iter().chain(&[PATH_TAG]));
        tree.path(index).for_each(|hash| proof.extend_from_slice(hash));
        proof
    };
    Ok(indexes.map(proof).collect())
}

/// Splits the `signature` field of a [`Signed`] statement. Returns the text that the group signed,
/// and the signature proper; `None` if the field is malformed.
pub(super) fn signed_text(statement: Vec<u8>, field: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (signature, proof) = field.split_at_checked(SIGNATURE_BYTES)?;
    if proof.is_empty() {
        return Some((statement, signature));
    }
    let (path, rest) = proof.strip_prefix(&[PATH_TAG])?.as_chunks::<32>();
    if !rest.is_empty() || path.len() > PATH_HASHES_MAX {
        return None;
    }
    let root = path.iter().fold(leaf(&statement), |hash, sibling| parent(&hash, sibling));
    Some((root_text(&root), signature))
}

/// The hashes of a tree by level, leaves first. A node without a sibling moves up unchanged.
struct MerkleTree(Vec<Vec<Hash>>);

impl MerkleTree {
    fn new(leaves: Vec<Hash>) -> Self {
        let above = |level: &Vec<Hash>| {
            let (pairs, odd) = level.as_chunks::<2>();
            let parents = pairs.iter().map(|[left, right]| parent(left, right));
            (level.len() > 1).then(|| parents.chain(odd.iter().copied()).collect())
        };
        Self(std::iter::successors(Some(leaves), above).collect())
    }

    fn root(&self) -> Option<&Hash> {
        self.0.last()?.first()
    }

    /// Returns the siblings on the way from a leaf to the root.
    fn path(&self, index: usize) -> impl Iterator<Item = &Hash> {
        let levels = self.0.iter().enumerate();
        levels.filter_map(move |(height, level)| level.get((index >> height) ^ 1))
    }
}

fn leaf(statement: &[u8]) -> Hash {
    Sha256::new().chain_update([0]).chain_update(statement).finalize().into()
}

/// The children are sorted, so that a path need not say on which side each sibling is.
fn parent(a: &Hash, b: &Hash) -> Hash {
    Sha256::new().chain_update([1]).chain_update(a.min(b)).chain_update(a.max(b)).finalize().into()
}

fn root_text(root: &Hash) -> Vec<u8> {
    [&b"nomad batch, version 1\0"[..], root].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::home::holder_message::tests::{test_credentials, test_record};

    fn batch(credentials: &GroupCredentials, count: usize) -> SignedBatch {
        let records = (0..count).map(|n| test_record(credentials, &format!("o{n}"), "v"));
        SignedBatch::new(records.collect(), credentials).unwrap()
    }

    #[test]
    fn each_copy_of_a_batch_is_verifiable_by_itself() {
        let ours = test_credentials(1);
        for count in [1, 2, 3, 7, 8, 13, BATCH_RECORDS_MAX] {
            let records = batch(&ours, count).open().unwrap();
            assert_eq!(records.len(), count);
            let sample = records.iter().step_by(count.div_ceil(16)).chain(records.last());
            for record in sample {
                assert!(record.verify(), "{} of {count}", record.payload.id);
                let altered = test_record(&ours, record.payload.id.as_str(), "w");
                assert!(!Signed { payload: altered, ..record.clone() }.verify());
            }
        }
    }

    #[test]
    fn truncated_or_altered_proof_is_rejected() {
        let record = batch(&test_credentials(1), 4).open().unwrap().remove(1);
        for at in 0..record.signature.len() {
            let (mut altered, mut truncated) = (record.clone(), record.clone());
            altered.signature[at] ^= 1;
            truncated.signature.truncate(at);
            assert!(!altered.verify() && !truncated.verify(), "{at}");
        }
    }

    #[test]
    fn altered_or_foreign_batch_is_rejected() {
        let (ours, theirs) = (test_credentials(1), test_credentials(3));
        let with = |record| {
            let mut batch = batch(&ours, 3);
            batch.records[1] = record;
            batch.open()
        };
        assert_eq!(with(test_record(&ours, "o1", "w")), Err(StatementError::Unsigned));
        assert_eq!(with(test_record(&theirs, "o1", "v")), Err(StatementError::Malformed));
        let foreign = SignedBatch::new(batch(&theirs, 3).records, &ours).unwrap();
        assert_eq!(foreign.open(), Err(StatementError::Unsigned));
        assert_eq!(batch(&ours, BATCH_RECORDS_MAX + 1).open(), Err(StatementError::Oversized));
        let empty = SignedBatch { records: Vec::new(), ..batch(&ours, 1) };
        assert_eq!(empty.open(), Err(StatementError::Malformed));
    }

    /// Stored copies carry these proofs, so the construction must not change.
    #[test]
    fn root_matches_test_vector() {
        let root = parent(&leaf(b"a"), &leaf(b"b"));
        assert_eq!(
            root.map(|byte| format!("{byte:02x}")).concat(),
            "b137985ff484fb600db93107c77b0365c80d78f5b429ded0fd97361d077999eb"
        );
        assert_eq!(root_text(&root), [&b"nomad batch, version 1\0"[..], &root].concat());
    }
}
