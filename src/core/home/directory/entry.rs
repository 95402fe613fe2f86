//! An object's directory entry, and the claims that it grants (home rule 5).

use serde::{Deserialize, Serialize};

use super::EntryOp;
use crate::{
    home::{
        GroupName, HomeEpoch, HomeFaults,
        holder::{ADOPTION_WINDOW_MS, RECORD_TTL_MS},
        holder_message::HomeClaim,
    },
    model::{
        change::{Change, Condition, Content},
        hlc,
        object::Version,
        time::UnixMs,
    },
    network::TableVersion,
};

/// Format of a stored entry.
pub const ENTRY_FORMAT: u8 = 1;
/// An entry with this many claims denies new ones.
pub const CLAIMS_MAX: usize = 32;
/// The age up to which an entry without claims remembers a delete. No fast write or copy outlasts it.
const DELETE_RETENTION_MS: u64 = RECORD_TTL_MS + ADOPTION_WINDOW_MS;

/// What is known of an object's homes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Hash, Serialize, Deserialize)]
pub struct Homes {
    /// Claims of the groups that may be the home, highest first.
    pub claims: Vec<HomeClaim>,
    /// The newest delete whose tombstone may have been purged (home rule 17).
    pub deleted: Option<Version>,
}

/// An entry as its slot's owner stores it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DirectoryEntry {
    /// The slot's generation when the entry was written.
    pub generation: TableVersion,
    pub homes: Homes,
}

/// The result of an operation on an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Granted,
    /// A lookup, or a denied claim.
    Report,
    Done,
}

/// Returns whether the directory may forget a delete of this version (home rule 16).
pub fn is_expired_delete(version: Version, aging_time: UnixMs) -> bool {
    hlc::to_wall(version).0.saturating_add(DELETE_RETENTION_MS) <= aging_time.0
}

impl Homes {
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty() && self.deleted.is_none()
    }

    /// Returns whether the entry is no longer needed at this [aging time](crate::network::table::NetworkTable::aging_time).
    pub fn is_expired(&self, aging_time: UnixMs) -> bool {
        self.claims.is_empty() && self.deleted.is_none_or(|it| is_expired_delete(it, aging_time))
    }

    pub fn insert(&mut self, claim: HomeClaim) {
        if let Err(index) = self.claims.binary_search_by(|known| claim.cmp(known)) {
            self.claims.insert(index, claim);
        }
    }

    /// Adds what another source knows. Extra claims are safe, since they can only cause denials.
    pub fn merge(&mut self, other: Self) {
        other.claims.into_iter().for_each(|claim| self.insert(claim));
        self.deleted = self.deleted.max(other.deleted);
    }

    /// Adds an implied claim for each of the importing groups that has no explicit one.
    #[must_use]
    pub fn with_implied(mut self, importing: &[GroupName]) -> Self {
        for group in importing {
            if self.claims.iter().all(|claim| claim.group != *group) {
                self.insert(HomeClaim { epoch: HomeEpoch::FIRST, group: group.clone() });
            }
        }
        self
    }

    pub(super) fn apply(
        &mut self,
        now: UnixMs,
        op: &EntryOp,
        importing: &[GroupName],
        faults: HomeFaults,
    ) -> Verdict {
        match op {
            EntryOp::Lookup => Verdict::Report,
            EntryOp::Revoke(claim) => {
                self.claims.retain(|known| known != claim);
                Verdict::Done
            }
            EntryOp::RecordDelete { home, version } => {
                self.claims.retain(|known| known.epoch >= home.epoch);
                self.deleted = self.deleted.max(Some(*version));
                Verdict::Done
            }
            EntryOp::Claim { claim, .. } if self.claims.contains(claim) => Verdict::Granted,
            EntryOp::Claim { claim, base, resolved, deleted, may_be_home } => {
                let highest = resolved.iter().chain(base).map(|claim| claim.epoch).max();
                let is_resolved = |known: &HomeClaim| {
                    // One register arbitrates all claims of a group.
                    (known.group == claim.group && !may_be_home)
                        || base.as_ref().is_some_and(|it| known.epoch < it.epoch || known == it)
                        || resolved.contains(known)
                        || faults.grants_any_higher
                        || (faults.compares_epochs_only && Some(known.epoch) <= highest)
                };
                // A seal proves where the object is, so neither imports nor old deletes matter.
                let is_create = base.is_none();
                let known = self.clone().with_implied(if is_create { importing } else { &[] });
                let is_free =
                    known.claims.iter().all(|it| it.epoch < claim.epoch && is_resolved(it))
                        && !(is_create && self.deleted > *deleted);
                let is_recent = hlc::to_wall(claim.epoch.0).0 + RECORD_TTL_MS >= now.0;
                if !is_free || !is_recent || self.claims.len() >= CLAIMS_MAX {
                    return Verdict::Report;
                }
                let lowest = base.as_ref().map_or(HomeEpoch::NONE, |base| base.epoch);
                self.claims.retain(|known| known.epoch >= lowest && !faults.newest_claim_only);
                self.insert(claim.clone());
                Verdict::Granted
            }
        }
    }
}

impl DirectoryEntry {
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(&(ENTRY_FORMAT, self)).unwrap_or_default()
    }

    /// Decodes a stored entry; `None` if it is corrupt or has another format.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(&[ENTRY_FORMAT])?).ok()
    }

    /// Returns the write that stores the entry, or deletes an expired one.
    pub(super) fn to_change(&self, aging_time: UnixMs, condition: Condition) -> Change {
        match self.homes.is_expired(aging_time) {
            true => Change::Delete { condition },
            false => Change::Write { content: Content::of(self.encode().into()), condition },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim_at(at_ms: u64, may_be_home: bool) -> EntryOp {
        let epoch = HomeEpoch(Version { time: hlc::from_wall(UnixMs(at_ms)), node: 1 });
        let claim = HomeClaim { epoch, group: "a".into() };
        EntryOp::Claim { claim, base: None, resolved: Vec::new(), deleted: None, may_be_home }
    }

    #[test]
    fn repeated_create_at_the_home_adds_no_claim() {
        let mut homes = Homes::default();
        let mut apply = |op| homes.apply(UnixMs(9), &op, &[], HomeFaults::default());
        assert_eq!(apply(claim_at(1, true)), Verdict::Granted);
        assert_eq!(apply(claim_at(2, true)), Verdict::Report);
        assert_eq!(apply(claim_at(3, false)), Verdict::Granted);
        assert_eq!(homes.claims.len(), 2);
    }

    #[test]
    fn expired_claim_is_denied() {
        let now = UnixMs(10 * RECORD_TTL_MS);
        let apply = |at_ms| {
            Homes::default().apply(now, &claim_at(at_ms, false), &[], HomeFaults::default())
        };
        assert_eq!(apply(now.0 - RECORD_TTL_MS), Verdict::Granted);
        assert_eq!(apply(now.0 - RECORD_TTL_MS - 1), Verdict::Report);
    }

    #[test]
    fn entry_without_claims_lasts_only_as_long_as_its_delete_matters() {
        let deleted = Some(Version { time: hlc::from_wall(UnixMs(5_000)), node: 1 });
        let entry =
            DirectoryEntry { homes: Homes { claims: Vec::new(), deleted }, ..Default::default() };
        let change = entry.to_change(UnixMs(4_999 + DELETE_RETENTION_MS), Condition::Any);
        assert!(!change.is_delete() && change.expires_at().is_none(), "no clock may end it");
        assert!(entry.to_change(UnixMs(5_000 + DELETE_RETENTION_MS), Condition::Any).is_delete());
    }
}
