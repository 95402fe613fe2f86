//! Inventory digests: they let two nodes find the objects that differ, at a cost of a few bytes if
//! none do.
//!
//! Objects are hashed by id into a fixed number of buckets. Each bucket has an entry count and the
//! sum (modulo 2^128) of the entries' 128-bit fingerprints, so entries can be added in any
//! order. The sum over all buckets is the root. Nodes compare roots, then
//! buckets, then the entries of the differing buckets.
//!
//! Two different sets have equal sums by chance in one of 2^128 comparisons. XXH3 is not
//! cryptographic, so a member could forge a digest, as it could any other response. An undetected
//! difference stays until the bucket next changes. No guarantee depends on a digest.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::{
    model::checksum::Checksum,
    register::{Ballot, SHARDS},
};

/// Number of buckets. Nodes that compare digests must agree on it.
pub const BUCKETS: u16 = 1_024;

pub const BUCKETS_PER_SHARD: u16 = BUCKETS / SHARDS as u16;

/// Returns the bucket of an id. A shard's buckets are contiguous; the upper bits of the hash select
/// among them.
pub fn bucket_of(id: &str) -> u16 {
    let hash = xxh3_64(id.as_bytes());
    let shard = (hash % u64::from(SHARDS)) as u16;
    shard * BUCKETS_PER_SHARD + (hash >> 57) as u16 % BUCKETS_PER_SHARD
}

/// The hash of one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(u128);

impl Fingerprint {
    /// Hashes a register's id, accepted ballot and checksum. The checksum exposes different bytes
    /// under one ballot.
    pub fn from_register(id: &str, ballot: Ballot, checksum: Option<Checksum>) -> Self {
        let Ballot { epoch, counter, node } = ballot;
        match checksum {
            Some(checksum) => Self::of(id, [3, epoch, counter, node, checksum.number()]),
            None => Self::of(id, [2, epoch, counter, node]),
        }
    }

    fn of<const LIMBS: usize>(id: &str, limbs: [u64; LIMBS]) -> Self {
        let mut bytes = [0; 16 + 5 * 8];
        let (name, rest) = bytes.split_at_mut(16);
        name.copy_from_slice(&xxh3_128(id.as_bytes()).to_le_bytes());
        for (chunk, limb) in rest.as_chunks_mut::<8>().0.iter_mut().zip(limbs) {
            *chunk = limb.to_le_bytes();
        }
        Self(xxh3_128(bytes.get(..16 + LIMBS * 8).unwrap_or(&bytes)))
    }
}

/// An order-independent summary of a set of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sum {
    pub count: u64,
    /// The sum of the fingerprints, modulo 2^128.
    pub sum: u128,
}

impl Sum {
    pub fn add(&mut self, entry: Fingerprint) {
        self.count = self.count.wrapping_add(1);
        self.sum = self.sum.wrapping_add(entry.0);
    }
}

/// The digest of an inventory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digest {
    root: Sum,
    buckets: Vec<Sum>, // invariant: BUCKETS of them, and `root` is their sum
}

impl Default for Digest {
    fn default() -> Self {
        Self { root: Sum::default(), buckets: vec![Sum::default(); usize::from(BUCKETS)] }
    }
}

impl Digest {
    pub fn add(&mut self, bucket: u16, entry: Fingerprint) {
        if let Some(sum) = self.buckets.get_mut(usize::from(bucket)) {
            sum.add(entry);
            self.root.add(entry);
        }
    }

    pub fn root(&self) -> Sum {
        self.root
    }

    /// Returns the bucket sums, in order.
    pub fn buckets(&self) -> &[Sum] {
        &self.buckets
    }

    /// Returns the buckets that differ from another inventory's; `None` if `other` has the wrong
    /// length.
    pub fn differing(&self, other: &[Sum]) -> Option<BucketSet> {
        if other.len() != self.buckets.len() {
            return None;
        }
        let mut differing = BucketSet::default();
        let pairs = (0..BUCKETS).zip(self.buckets.iter().zip(other));
        pairs.filter(|(_, (own, other))| own != other).for_each(|(at, _)| differing.insert(at));
        Some(differing)
    }
}

/// A bit set of buckets, in its wire form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketSet([u64; BUCKETS as usize / 64]);

impl BucketSet {
    pub fn all() -> Self {
        Self([u64::MAX; BUCKETS as usize / 64])
    }

    pub fn insert(&mut self, bucket: u16) {
        if let Some(limb) = self.0.get_mut(usize::from(bucket) / 64) {
            *limb |= 1 << (bucket % 64);
        }
    }

    pub fn contains(&self, bucket: u16) -> bool {
        self.0.get(usize::from(bucket) / 64).is_some_and(|limb| limb >> (bucket % 64) & 1 == 1)
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|limb| *limb == 0)
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|limb| limb.count_ones() as usize).sum()
    }

    /// Returns the first bucket at or after `from`.
    pub fn next(&self, from: u16) -> Option<u16> {
        (from..BUCKETS).find(|bucket| self.contains(*bucket))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;
    use crate::{model::object::ObjectId, register::shard_of};

    fn fingerprint(id: &str, counter: u64) -> Fingerprint {
        Fingerprint::from_register(id, Ballot { epoch: 1, counter, node: 1 }, None)
    }

    fn digest(entries: &BTreeMap<String, u64>) -> Digest {
        let mut digest = Digest::default();
        for (id, time) in entries {
            digest.add(bucket_of(id), fingerprint(id, *time));
        }
        digest
    }

    #[test]
    fn buckets_match_shards_and_are_all_used() {
        let mut seen = BTreeSet::new();
        for n in 0..20_000 {
            let id = format!("object/{n}");
            let bucket = bucket_of(&id);
            let shard = shard_of(&ObjectId::parse(&id).unwrap());
            assert_eq!(bucket / BUCKETS_PER_SHARD, u16::from(shard), "{id}");
            seen.insert(bucket);
        }
        assert_eq!(seen.len(), usize::from(BUCKETS));
    }

    #[test]
    fn fingerprints_differ_by_checksum_ballot_and_id() {
        let ballot = Ballot { epoch: 1, counter: 2, node: 0 };
        let prints = [
            Fingerprint::from_register("b", ballot, None),
            Fingerprint::from_register("a", ballot, None),
            Fingerprint::from_register("a", Ballot { node: 1, ..ballot }, None),
            Fingerprint::from_register("a", ballot, Checksum::from_number(1)),
            Fingerprint::from_register("a", ballot, Checksum::from_number(2)),
        ];
        for (at, one) in prints.iter().enumerate() {
            assert!(prints.iter().skip(at + 1).all(|other| other != one), "{at}");
        }
    }

    /// Nodes that run different builds compare digests, so these values must never change.
    /// Generated with Python's xxhash.
    #[test]
    fn buckets_and_fingerprints_match_test_vectors() {
        let ballot = Ballot { epoch: 1, counter: 2, node: 3 };
        for (id, bucket, of_ballot, with_checksum) in [
            (
                "a",
                1_011,
                0x0cd7_7698_7deb_f8db_003e_3998_c131_7479,
                0x9fef_a11e_1eaa_ce51_21df_949f_698b_d631,
            ),
            (
                "städte/Zürich:1 2",
                311,
                0x14c4_8718_89ec_0e3d_115d_e343_4b4e_fc37,
                0xdc0e_0f8d_c36b_f992_eb3e_6bc9_746f_e9e3,
            ),
        ] {
            assert_eq!(bucket_of(id), bucket);
            assert_eq!(Fingerprint::from_register(id, ballot, None), Fingerprint(of_ballot));
            let checksum = Checksum::from_number(9);
            let with = Fingerprint::from_register(id, ballot, checksum);
            assert_eq!(with, Fingerprint(with_checksum));
        }
    }

    #[test]
    fn bucket_set_returns_inserted_buckets() {
        let mut set = BucketSet::default();
        assert!(set.is_empty() && set.next(0).is_none());
        for bucket in [0, 63, 64, 1_023] {
            set.insert(bucket);
        }
        set.insert(BUCKETS);
        assert_eq!(
            (set.len(), set.next(1), set.next(65), set.next(1_024)),
            (4, Some(63), Some(1_023), None)
        );
        assert_eq!(BucketSet::all().len(), usize::from(BUCKETS));
    }

    proptest! {
        /// Two digests differ in exactly the buckets of the differing objects, however they were
        /// built.
        #[test]
        fn digests_differ_where_inventories_do(
            steps in prop::collection::vec((0u8..60, 0u64..4), 0..120),
            others in prop::collection::btree_map("[a-c]{1,3}", 0u64..4, 0..40),
        ) {
            let (mut held, mut incremental) = (BTreeMap::<String, u64>::new(), Digest::default());
            for (n, time) in steps {
                let id = format!("{:c>1$}", n % 20, usize::from(n % 3) + 1);
                held.entry(id).or_insert_with_key(|id| {
                    incremental.add(bucket_of(id), fingerprint(id, time));
                    time
                });
            }
            prop_assert_eq!(&incremental, &digest(&held));
            prop_assert_eq!(incremental.root().count, held.len() as u64);
            let other = digest(&others);
            let differing = incremental.differing(other.buckets()).unwrap();
            let mut expected = BucketSet::default();
            let ids: BTreeSet<_> = held.keys().chain(others.keys()).collect();
            for id in ids.into_iter().filter(|id| held.get(*id) != others.get(*id)) {
                expected.insert(bucket_of(id));
            }
            prop_assert_eq!(differing, expected);
            prop_assert_eq!(incremental.root() == other.root(), held == others);
            prop_assert!(incremental.differing(&[]).is_none());
        }

        #[test]
        fn sums_and_bucket_sets_round_trip(counts in prop::collection::vec((any::<u64>(), any::<u128>()), 0..8), limbs: [u64; 16]) {
            let sums: Vec<_> = counts.into_iter().map(|(count, sum)| Sum { count, sum }).collect();
            let bytes = postcard::to_vec(&(&sums, BucketSet(limbs))).unwrap();
            prop_assert_eq!(postcard::from_bytes::<(Vec<Sum>, BucketSet)>(&bytes).unwrap(), (sums, BucketSet(limbs)));
        }
    }
}
