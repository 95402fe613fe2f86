//! Builds published records, evaluates the holders' responses, and determines what a draining group
//! still has to do for an object.

use super::{OverlayMode, PublishResult};
use crate::{
    home::{
        GroupName, OwnershipPhase, OwnershipState,
        holder::is_rival,
        holder_message::{CopyOutcome, HomeClaim, PublishedObject, PublishedValue},
    },
    model::{object::ObjectId, time::UnixMs},
    register::Value,
};

/// Number of holders that must respond to a publication, if there are that many.
const HOLDERS_NEEDED: usize = 2;

/// Builds an object's published record; `None` if the group is not its home or the value is
/// unrecoverable.
pub fn build_record(
    id: &ObjectId,
    group: GroupName,
    state: OwnershipState,
    at: UnixMs,
    mode: OverlayMode,
) -> Option<PublishedObject> {
    // An adoption records that the others are lost (rule 30).
    let OwnershipState {
        value,
        ownership,
        tracking,
        idempotency_records: _,
        version_vector: _,
        writes: _,
    } = state;
    if !ownership.is_home(&value) {
        return None;
    }
    let (version, copy) = match value {
        Value::Live(object) => {
            let (version, len_bytes) = (object.version, object.value.len() as u64);
            let copy = match mode {
                OverlayMode::Full => PublishedValue::Whole(object),
                OverlayMode::Pointer | OverlayMode::Off => PublishedValue::Pointer { len_bytes },
            };
            (version, copy)
        }
        Value::Tombstone(tombstone) => (tombstone.version, PublishedValue::Tombstone),
        Value::Absent | Value::Unrecoverable(_) | Value::Damaged(_) => return None,
    };
    Some(PublishedObject {
        id: id.clone(),
        claim: HomeClaim { epoch: ownership.epoch, group },
        version,
        copy,
        tracking,
        at,
    })
}

/// The holders' responses to the publication of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishOutcome {
    claim: HomeClaim,
    /// Number of further holders that must settle the publication.
    missing: usize,
    /// Whether a holder has the copy, or none is needed.
    is_covered: bool,
    /// Another home that a holder has a copy of and that may still exist (home rule 18).
    pub rival: Option<HomeClaim>,
}

impl PublishOutcome {
    /// Starts the tally of a publication under `claim` to this many holders.
    pub fn new(claim: HomeClaim, holders: usize) -> Self {
        Self { claim, missing: holders.min(HOLDERS_NEEDED), is_covered: false, rival: None }
    }

    /// Adds a holder's outcome. The caller has verified a rival's copy.
    pub fn add(&mut self, outcome: &CopyOutcome) {
        let is_settled = match outcome {
            // Repeating the copy would not make space for it.
            CopyOutcome::Stored | CopyOutcome::Full => true,
            CopyOutcome::Rival(other) => {
                self.add_rival(&other.payload.claim);
                other.payload.claim <= self.claim
            }
            CopyOutcome::Rejected(_) | CopyOutcome::Unavailable => false,
        };
        self.missing = self.missing.saturating_sub(is_settled.into());
        self.is_covered |= is_settled && !matches!(outcome, CopyOutcome::Full);
    }

    /// Notes that it does not matter if these holders are full: the object is deleted, or others have it.
    pub fn set_covered(&mut self) {
        self.is_covered = true;
    }

    pub fn result(&self) -> PublishResult {
        match (self.is_done(), self.is_covered) {
            (true, true) => PublishResult::Done,
            (true, false) => PublishResult::NoSpace,
            (false, _) => PublishResult::Failed,
        }
    }

    /// Notes that a verified copy of the object was published under `other`.
    pub fn add_rival(&mut self, other: &HomeClaim) {
        if is_rival(other, &self.claim) && self.rival.as_ref() < Some(other) {
            self.rival = Some(other.clone());
        }
    }

    pub fn is_done(&self) -> bool {
        self.missing == 0
    }
}

/// Remaining work for one object of a draining group (home rule 19).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainTask {
    /// The object is here or sealed here, and must reach the successor group.
    pub needs_transfer: bool,
    /// Source groups have yet to acknowledge its transfer to this group.
    pub has_receipts: bool,
}

impl DrainTask {
    pub fn from_state(OwnershipState { value, ownership, .. }: &OwnershipState) -> Self {
        let is_sealed = matches!(ownership.phase, OwnershipPhase::Sealed { .. });
        // A value that no replica can read is unrecoverable wherever the group goes.
        let needs_transfer = (is_sealed || ownership.is_home(value)) && value.is_readable();
        Self { needs_transfer, has_receipts: !ownership.receipts.is_empty() }
    }

    pub fn is_done(self) -> bool {
        !self.needs_transfer && !self.has_receipts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        home::{
            HomeEpoch,
            holder_message::{
                Signed,
                tests::{test_credentials, test_record},
            },
        },
        model::object::Version,
    };

    fn outcome(holders: usize, outcomes: &[CopyOutcome]) -> PublishOutcome {
        let mut tally = PublishOutcome::new(claim(5, "m"), holders);
        outcomes.iter().for_each(|outcome| tally.add(outcome));
        tally
    }

    fn claim(time: u64, group: &str) -> HomeClaim {
        HomeClaim { epoch: HomeEpoch(Version { time, node: 1 }), group: group.into() }
    }

    #[test]
    fn two_holders_settle_a_publication_even_if_full() {
        use CopyOutcome::{Full, Stored, Unavailable};
        assert!(!outcome(3, &[Stored, Unavailable]).is_done());
        assert!(outcome(3, &[Stored, Stored]).is_done() && outcome(3, &[Full, Full]).is_done());
        assert_eq!(outcome(3, &[Full, Full, Stored]).result(), PublishResult::Done);
        assert_eq!(outcome(3, &[Full, Full, Unavailable]).result(), PublishResult::NoSpace);
        assert!(outcome(1, &[Stored]).is_done() && !outcome(1, &[]).is_done());
    }

    #[test]
    fn copy_of_a_higher_home_is_a_rival_and_does_not_settle() {
        let rival = |claim| {
            let record = PublishedObject { claim, ..test_record(&test_credentials(1), "a", "v") };
            let tally = outcome(1, &[CopyOutcome::Rival(Box::new(Signed::unsigned(record)))]);
            (tally.is_done(), tally.rival)
        };
        assert_eq!(rival(claim(6, "a")), (false, Some(claim(6, "a"))));
        assert_eq!(rival(claim(5, "a")), (true, Some(claim(5, "a"))));
        assert_eq!(rival(claim(4, "z")), (true, None));
    }
}
