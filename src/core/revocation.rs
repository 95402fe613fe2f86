//! Revoked subjects and node certificates, and the messages with which nodes reconcile them.
//!
//! The list is a grow-only map from a name to the time of its last revocation, and a
//! [replicated set](crate::replicated_set). It is not part of the network table, which a standalone group lacks and
//! which cannot change while the root group is down.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    access::{GrantError, check_subject},
    model::time::UnixMs,
    replicated_set::{Difference, SetContent, SetOptions},
};

/// The number of names from which a node refuses to revoke more.
pub const REVOCATIONS_MAX: usize = 50_000;
/// Lists are compared in this many parts.
pub const BUCKETS: usize = 256;
/// A node accepts more than it creates, because two full lists may have to merge.
const MERGED_MAX: usize = 4 * REVOCATIONS_MAX;
/// Maximum number of revocations that one request restores. They fit into one message between nodes.
pub const RESTORED_MAX: usize = 1_000;
/// How far a restored revocation may lie in the future, since the saved network had other clocks.
const AHEAD_MAX_MS: u64 = 300_000;

/// Links need the list, so a node that cannot catch up goes by its own.
pub const REVOCATION_OPTIONS: SetOptions =
    SetOptions { has_joins: false, group_wait_us: Some(15_000_000), majority_wait_us: 2_000_000 };

/// The holder of revoked credentials.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Revoked {
    /// The tokens and client certificates of a subject.
    Subject(String),
    /// The node certificates with this common name.
    Node(String),
}

/// A name, and the time up to which its credentials are revoked.
pub type Revocation = (Revoked, UnixMs);

/// The failure of a revocation.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RevocationError {
    #[error(transparent)]
    Invalid(#[from] GrantError),
    #[error(
        "{REVOCATIONS_MAX} names are revoked already, which is the limit; rotate the key that \
         signed the credential instead"
    )]
    Full,
    #[error(
        "the revocation is in force on this node and is being spread, but only {nodes} of the \
         group's {members} members have stored it; repeat it when a majority is reachable"
    )]
    Unconfirmed { nodes: u32, members: u32 },
    #[error(
        "the revocation of {name:?} is {ahead_secs} s ahead of this node's clock, and would refuse \
         new credentials until then; correct the clock, or restore with --no-revocations"
    )]
    Future { name: String, ahead_secs: u64 },
    #[error(
        "the restore would make {count} names revoked, but a node stores {MERGED_MAX}; rotate the \
         key that signed the credentials, and restore with --no-revocations"
    )]
    TooMany { count: usize },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevocationRequest {
    /// Asks for the bucket digests, unless the whole list has this digest.
    Compare { digest: u64 },
    /// Has the receiver store `entries`, and asks for its own in `bucket`.
    Exchange { entries: Vec<Revocation>, bucket: Option<u8> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevocationResponse {
    /// Empty if the lists are equal.
    Digests(Vec<u64>),
    /// The request's entries are on disk.
    Stored(Vec<Revocation>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revocations {
    entries: BTreeMap<Revoked, UnixMs>,
    digests: [u64; BUCKETS],
}

impl Default for Revocations {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), digests: [0; BUCKETS] }
    }
}

impl Revoked {
    pub fn name(&self) -> &str {
        let (Self::Subject(name) | Self::Node(name)) = self;
        name
    }

    fn hash(&self) -> u64 {
        xxh3_64_with_seed(self.name().as_bytes(), u64::from(matches!(self, Self::Node(_))))
    }

    fn bucket(&self) -> u8 {
        self.hash() as u8
    }
}

impl Revocations {
    pub fn is_revoked_subject(&self, subject: &str, issued_at: UnixMs) -> bool {
        !self.is_empty() && self.includes(&Revoked::Subject(subject.to_owned()), issued_at)
    }

    pub fn is_revoked_node(&self, name: &str, issued_at: UnixMs) -> bool {
        self.includes(&Revoked::Node(name.to_owned()), issued_at)
    }

    /// Returns whether a name is revoked up to this time at least.
    pub fn includes(&self, revoked: &Revoked, at: UnixMs) -> bool {
        self.entries.get(revoked).is_some_and(|until| at <= *until)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Revoked, UnixMs)> {
        self.entries.iter().map(|(revoked, at)| (revoked, *at))
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Checks that a client may revoke a name.
    pub fn check_new(&self, revoked: &Revoked) -> Result<(), RevocationError> {
        check_subject(revoked.name())?;
        let is_full = self.len() >= REVOCATIONS_MAX && !self.entries.contains_key(revoked);
        if is_full { Err(RevocationError::Full) } else { Ok(()) }
    }

    /// Checks that a snapshot's revocations may be added with their own times. The limit is that of a merged
    /// list, which the saved one may have been.
    pub fn check_restored(
        &self,
        entries: &[Revocation],
        now: UnixMs,
    ) -> Result<(), RevocationError> {
        for (revoked, at) in entries {
            check_subject(revoked.name())?;
            let ahead_ms = at.0.saturating_sub(now.0);
            // A revocation cannot be undone, so a wrong time would lock its name out.
            if ahead_ms > AHEAD_MAX_MS && !self.includes(revoked, *at) {
                let name = revoked.name().to_owned();
                return Err(RevocationError::Future { name, ahead_secs: ahead_ms / 1_000 });
            }
        }
        let added = entries.iter().filter(|(revoked, _)| !self.entries.contains_key(revoked));
        let count = self.len() + added.count();
        if count > MERGED_MAX { Err(RevocationError::TooMany { count }) } else { Ok(()) }
    }

    /// Adds entries, and returns those that have changed the list.
    pub fn merge(&mut self, mut entries: Vec<Revocation>) -> Vec<Revocation> {
        entries.retain(|(revoked, at)| {
            let is_full = self.len() >= MERGED_MAX && !self.entries.contains_key(revoked);
            if is_full || self.includes(revoked, *at) || check_subject(revoked.name()).is_err() {
                return false;
            }
            let hash = |at: UnixMs| xxh3_64_with_seed(&at.0.to_le_bytes(), revoked.hash());
            let replaced = self.entries.insert(revoked.clone(), *at);
            if let Some(digest) = self.digests.get_mut(usize::from(revoked.bucket())) {
                *digest ^= hash(*at) ^ replaced.map_or(0, hash);
            }
            true
        });
        entries
    }

    pub fn digest(&self) -> u64 {
        self.digests.iter().fold(0, |all, digest| all ^ digest)
    }

    fn buckets(&self, is_wanted: impl Fn(u8) -> bool) -> BTreeMap<u8, Vec<Revocation>> {
        let wanted = (0..=u8::MAX).filter(|bucket| is_wanted(*bucket));
        let mut buckets: BTreeMap<_, _> = wanted.map(|bucket| (bucket, Vec::new())).collect();
        if !buckets.is_empty() {
            for (revoked, at) in self.iter() {
                buckets.entry(revoked.bucket()).and_modify(|it| it.push((revoked.clone(), at)));
            }
        }
        buckets
    }
}

impl SetContent for Revocations {
    type Entry = Revocation;
    type Request = RevocationRequest;
    type Response = RevocationResponse;

    fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn includes(&self, (revoked, at): &Revocation) -> bool {
        self.includes(revoked, *at)
    }

    fn add(&mut self, entries: Vec<Revocation>) -> bool {
        !self.merge(entries).is_empty()
    }

    fn request(&self, entries: Vec<Revocation>) -> RevocationRequest {
        match entries.is_empty() {
            true => RevocationRequest::Compare { digest: self.digest() },
            false => RevocationRequest::Exchange { entries, bucket: None },
        }
    }

    fn take_entries(request: &mut RevocationRequest) -> Vec<Revocation> {
        match request {
            RevocationRequest::Compare { .. } => Vec::new(),
            RevocationRequest::Exchange { entries, .. } => std::mem::take(entries),
        }
    }

    fn respond(&self, request: &RevocationRequest, _: bool) -> RevocationResponse {
        match request {
            RevocationRequest::Compare { digest } if *digest == self.digest() => {
                RevocationResponse::Digests(Vec::new())
            }
            RevocationRequest::Compare { .. } => RevocationResponse::Digests(self.digests.to_vec()),
            RevocationRequest::Exchange { bucket, .. } => {
                let own = self.buckets(|it| Some(it) == *bucket);
                RevocationResponse::Stored(own.into_values().flatten().collect())
            }
        }
    }

    fn read(&self, response: RevocationResponse) -> Difference<Self> {
        let (entries, digests) = match response {
            RevocationResponse::Digests(digests) => (Vec::new(), digests),
            RevocationResponse::Stored(entries) => (entries, Vec::new()),
        };
        let differs = |bucket: u8| {
            let index = usize::from(bucket);
            digests.get(index).is_some_and(|theirs| Some(theirs) != self.digests.get(index))
        };
        let exchange =
            |(bucket, entries)| RevocationRequest::Exchange { entries, bucket: Some(bucket) };
        let requests = self.buckets(differs).into_iter().map(exchange).collect();
        Difference { entries, requests, has_joined: true }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    fn subject(number: usize, at: u64) -> Revocation {
        (Revoked::Subject(number.to_string()), UnixMs(at))
    }

    #[test]
    fn only_earlier_credentials_of_that_name_are_revoked() {
        let mut list = Revocations::default();
        assert_eq!(list.merge(vec![subject(1, 100), subject(1, 50)]), [subject(1, 100)]);
        assert!(list.is_revoked_subject("1", UnixMs(100)));
        assert!(!list.is_revoked_subject("1", UnixMs(101)));
        assert!(!list.is_revoked_subject("10", UnixMs(0)));
        assert!(!list.is_revoked_node("1", UnixMs(0)));
    }

    #[test]
    fn full_list_takes_only_known_names_from_clients() {
        let mut list = Revocations::default();
        list.merge((0..REVOCATIONS_MAX).map(|number| subject(number, 1)).collect());
        assert_eq!(list.check_new(&subject(0, 2).0), Ok(()));
        let empty = list.check_new(&Revoked::Subject(String::new()));
        assert!(matches!(empty, Err(RevocationError::Invalid(_))));
        assert_eq!(list.check_new(&Revoked::Node("0".into())), Err(RevocationError::Full));
        assert_eq!(list.merge(vec![subject(REVOCATIONS_MAX, 1)]).len(), 1);
    }

    #[test]
    fn restore_is_refused_beyond_the_merged_limit_or_far_in_the_future() {
        let now = UnixMs(0);
        let mut list = Revocations::default();
        assert_eq!(list.check_restored(&[subject(0, AHEAD_MAX_MS)], now), Ok(()));
        let future = list.check_restored(&[subject(0, AHEAD_MAX_MS + 1)], now);
        assert_eq!(future, Err(RevocationError::Future { name: "0".into(), ahead_secs: 300 }));

        list.merge((1..MERGED_MAX).map(|number| subject(number, 1)).collect());
        assert_eq!(list.check_restored(&[subject(0, 1), subject(1, 2)], now), Ok(()));
        let beyond = list.check_restored(&[subject(0, 1), subject(MERGED_MAX, 1)], now);
        assert_eq!(beyond, Err(RevocationError::TooMany { count: MERGED_MAX + 1 }));
    }

    #[test]
    fn exchange_of_differing_buckets_makes_lists_equal() {
        for seed in 0..200 {
            let rng = &mut SmallRng::seed_from_u64(seed);
            let mut draw = || {
                let count = rng.random_range(0..100);
                let entry = |_| subject(rng.random_range(0..100), rng.random_range(0..3));
                let mut list = Revocations::default();
                list.merge((0..count).map(entry).collect());
                list
            };
            let (mut a, mut b) = (draw(), draw());
            let mut expected = b.clone();
            expected.merge(a.entries.clone().into_iter().collect());
            let compare = a.request(Vec::new());
            for mut request in a.read(b.respond(&compare, true)).requests {
                b.merge(Revocations::take_entries(&mut request));
                a.merge(a.read(b.respond(&request, true)).entries);
            }
            assert!(a == expected && b == expected, "seed {seed}");
            assert!(a.read(b.respond(&a.request(Vec::new()), true)).requests.is_empty());
        }
    }
}
