//! Holder logic: the location record of an object, and which published copies replace it (home
//! rules 15 and 16).
//!
//! Pure. The caller verifies signatures first, and persists the new location record before it sends
//! the response. Stored copies age by the table's
//! [aging time](crate::network::table::NetworkTable::aging_time), and not by the clock.

use serde::{Deserialize, Serialize};

use super::{
    GroupName,
    holder_message::{
        CopyOutcome, HolderResponse, HomeClaim, ObjectClaim, PublishedObject, Signed,
        StatementError,
    },
};
use crate::model::{hlc, object::Version, time::UnixMs};

/// `T_rec`: how long a published record counts as fresh. The home republishes it three times in
/// that period.
pub const RECORD_TTL_MS: u64 = 24 * 3_600_000;
/// `T_adopt`: how long after a group's loss its objects can be adopted.
pub const ADOPTION_WINDOW_MS: u64 = 24 * 3_600_000;
/// How far an epoch or a timestamp may be ahead of a holder's clock.
const CLOCK_AHEAD_MAX_MS: u64 = 10_000;
/// A lookup returns a larger value only on request, so that a reader downloads it once.
const LOOKUP_VALUE_BYTES_MAX: usize = 64 << 10;

/// A holder's state for one object. An empty one need not be stored.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LocationRecord {
    /// The groups that may be the home, highest epoch first, as stored by releases whose holders
    /// granted claims. Dropped when the record is replaced or expires.
    pub claims: Vec<Signed<ObjectClaim>>,
    /// The newest published copy.
    pub record: Option<Box<Signed<PublishedObject>>>,
}

impl LocationRecord {
    /// Returns the highest known claim: the last group that became the home, or was about to.
    pub fn last_home(&self) -> Option<&HomeClaim> {
        let published = self.record.as_deref().map(|record| &record.payload.claim);
        self.claims.first().map(|claim| &claim.payload.claim).max(published)
    }

    /// Returns when the copy was last published or refreshed.
    pub fn published_at(&self) -> Option<UnixMs> {
        self.record.as_deref().map(|record| record.payload.at)
    }

    /// Returns whether the location record is no longer needed (home rule 16).
    pub fn is_expired(&self, aging_time: UnixMs) -> bool {
        let claimed = self.claims.first().map(|claim| hlc::to_wall(claim.payload.claim.epoch.0));
        self.published_at().max(claimed).is_none_or(|at| !is_retained(aging_time, at))
    }

    /// Returns whether the home has skipped a refresh of this copy, because it publishes to other nodes now.
    pub fn has_missed_refresh(&self, aging_time: UnixMs) -> bool {
        self.published_at().is_none_or(|at| is_older_than(aging_time, at, RECORD_TTL_MS / 2))
    }

    /// Builds the response to a lookup, for a holder that is a member of `group`.
    pub fn into_response(
        self,
        aging_time: UnixMs,
        with_value: bool,
        group: Option<GroupName>,
    ) -> HolderResponse {
        let mut record = self.record.filter(|record| is_retained(aging_time, record.payload.at));
        let withheld = record
            .take_if(|record| !with_value && record.payload.value_bytes() > LOOKUP_VALUE_BYTES_MAX)
            .map(|record| (record.payload.claim, record.payload.version));
        HolderResponse::Known { record, withheld, group }
    }

    /// Evaluates a published copy (home rule 15). Returns the outcome, and the new location record
    /// if the copy is newer than the current one.
    pub fn publish(
        &self,
        now: UnixMs,
        record: Signed<PublishedObject>,
    ) -> (CopyOutcome, Option<Self>) {
        let new = &record.payload;
        if !new.is_plausible(now) {
            return (CopyOutcome::Rejected(StatementError::Early), None);
        }
        if let Err(fault) = check_time(now, new.at) {
            return (CopyOutcome::Rejected(fault), None);
        }
        let held = self.record.as_deref();
        let rival = held.filter(|held| is_rival(&held.payload.claim, &new.claim));
        let outcome =
            rival.map_or(CopyOutcome::Stored, |held| CopyOutcome::Rival(Box::new(held.clone())));
        let is_newer = held.is_none_or(|held| recency(&held.payload) < recency(new));
        (outcome, is_newer.then(|| Self { claims: Vec::new(), record: Some(Box::new(record)) }))
    }
}

/// Returns whether a copy published under `other` shows that the home `own` may not be the only one
/// (home rule 18).
pub fn is_rival(other: &HomeClaim, own: &HomeClaim) -> bool {
    other.group != own.group && other.epoch >= own.epoch
}

/// Returns whether another holder's copy is newer, and has other content.
pub fn is_superseded(own: &PublishedObject, other: &PublishedObject) -> bool {
    recency(own) < recency(other) && (own.copy != other.copy || own.tracking != other.tracking)
}

/// Sort key of published records: home first, then the versions of value and position, then
/// publication time.
fn recency(record: &PublishedObject) -> (&HomeClaim, Version, Version, UnixMs) {
    (&record.claim, record.version, record.position_version(), record.at)
}

/// Returns whether holders still have a copy that was published at this time (home rule 16).
pub fn is_retained(aging_time: UnixMs, published: UnixMs) -> bool {
    !is_older_than(aging_time, published, RECORD_TTL_MS + ADOPTION_WINDOW_MS)
}

/// Checks the time of a publication or a refresh that has just arrived.
pub(super) fn check_time(now: UnixMs, at: UnixMs) -> Result<(), StatementError> {
    match is_plausible_time(now, at) {
        false => Err(StatementError::Early),
        true if is_older_than(now, at, RECORD_TTL_MS) => Err(StatementError::Outdated),
        true => Ok(()),
    }
}

fn is_older_than(now: UnixMs, at: UnixMs, age_ms: u64) -> bool {
    at.0.saturating_add(age_ms) < now.0
}

fn latest_plausible(now: UnixMs) -> u64 {
    now.0.saturating_add(CLOCK_AHEAD_MAX_MS)
}

/// Returns whether a time is not in the future, allowing for clock skew.
pub(crate) fn is_plausible_time(now: UnixMs, at: UnixMs) -> bool {
    at.0 <= latest_plausible(now)
}

/// Returns whether a version or epoch can have been issued by now.
pub(crate) fn is_plausible_version(now: UnixMs, version: Version) -> bool {
    hlc::to_wall(version).0 <= latest_plausible(now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        home::{
            HomeEpoch,
            holder_message::{
                PublishedValue,
                tests::{NOW, test_credentials, test_record},
            },
        },
        model::object::ObjectId,
    };

    const HOUR: u64 = 3_600_000;

    fn later(hours: u64) -> UnixMs {
        UnixMs(NOW.0 + hours * HOUR)
    }

    /// A claim issued `hours` before [`NOW`].
    fn claim(hours: u64, group: &str) -> HomeClaim {
        let time = hlc::from_wall(UnixMs(NOW.0 - hours * HOUR));
        HomeClaim { epoch: HomeEpoch(Version { time, node: 7 }), group: group.into() }
    }

    fn tombstone(claim: &HomeClaim, time: u64) -> Signed<PublishedObject> {
        Signed::unsigned(PublishedObject {
            tracking: Default::default(),
            id: ObjectId::parse("a").unwrap(),
            claim: claim.clone(),
            version: Version { time, node: 1 },
            copy: PublishedValue::Tombstone,
            at: NOW,
        })
    }

    fn holding(record: Signed<PublishedObject>) -> LocationRecord {
        LocationRecord { claims: Vec::new(), record: Some(Box::new(record)) }
    }

    #[test]
    fn only_a_newer_copy_replaces_the_record() {
        let (home, next) = (claim(2, "x"), claim(1, "y"));
        let location = holding(tombstone(&home, 5));
        for older in [4, 5] {
            assert_eq!(location.publish(NOW, tombstone(&home, older)), (CopyOutcome::Stored, None));
        }
        let mut refreshed = tombstone(&home, 5);
        refreshed.payload.at.0 += 1;
        for newer in [refreshed, tombstone(&home, 6), tombstone(&next, 1)] {
            let stored = (CopyOutcome::Stored, Some(holding(newer.clone())));
            assert_eq!(location.publish(NOW, newer), stored);
        }
    }

    #[test]
    fn later_or_concurrent_home_is_reported_as_rival() {
        let held = tombstone(&claim(2, "m"), 5);
        let (location, rival) = (holding(held.clone()), CopyOutcome::Rival(Box::new(held)));
        for (home, wins) in [(claim(3, "z"), false), (claim(2, "a"), false), (claim(2, "z"), true)]
        {
            let (outcome, next) = location.publish(NOW, tombstone(&home, 9));
            assert_eq!((&outcome, next.is_some()), (&rival, wins), "{home:?}");
        }
    }

    #[test]
    fn copy_is_accepted_for_a_day_and_retained_for_two() {
        let record = tombstone(&claim(2, "x"), 5);
        let outcome = |now| LocationRecord::default().publish(now, record.clone()).0;
        assert_eq!(outcome(UnixMs(NOW.0 - HOUR)), CopyOutcome::Rejected(StatementError::Early));
        assert_eq!(outcome(later(24)), CopyOutcome::Stored);
        assert_eq!(outcome(later(25)), CopyOutcome::Rejected(StatementError::Outdated));
        let location = holding(record);
        assert!(!location.is_expired(later(48)) && location.is_expired(later(49)));
        let nothing = HolderResponse::Known { record: None, withheld: None, group: None };
        assert_eq!(location.into_response(later(49), true, None), nothing);
    }

    #[test]
    fn stored_claims_name_the_home_until_replaced_or_expired() {
        let (id, home) = (ObjectId::parse("a").unwrap(), claim(2, "x"));
        let claims = vec![Signed::unsigned(ObjectClaim { id, claim: home.clone() })];
        let location = LocationRecord { claims, record: None };
        assert_eq!(location.last_home(), Some(&home));
        assert!(!location.is_expired(later(46)) && location.is_expired(later(47)));
        let record = tombstone(&home, 5);
        assert_eq!(location.publish(NOW, record.clone()).1, Some(holding(record)));
    }

    #[test]
    fn large_value_is_returned_only_on_request() {
        let value = "v".repeat(LOOKUP_VALUE_BYTES_MAX + 1);
        let large = Signed::unsigned(test_record(&test_credentials(1), "a", &value));
        let withheld = Some((large.payload.claim.clone(), large.payload.version));
        let lookup = |with_value| holding(large.clone()).into_response(NOW, with_value, None);
        assert_eq!(lookup(false), HolderResponse::Known { record: None, withheld, group: None });
        let record = Some(Box::new(large.clone()));
        assert_eq!(lookup(true), HolderResponse::Known { record, withheld: None, group: None });
    }
}
