//! Holder logic: the location record of an object and the handling of requests about it (home rules
//! 5, 15, 16 and 21).
//!
//! Pure. The caller verifies signatures first ([`HolderRequest::check`]) and persists the new
//! location record before it sends the response.

use serde::{Deserialize, Serialize};

use super::{
    GroupName, HomeEpoch, HomeFaults,
    holder_message::{
        CLAIMS_HARD_MAX, CLAIMS_MAX, HolderRequest, HolderResponse, HomeClaim, ObjectClaim,
        PublishedObject, Signed, StatementError,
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

/// A holder's state for one object. An empty one need not be stored.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LocationRecord {
    /// Claims of the groups that may be the home, highest epoch first. None is below the epoch of
    /// `record`.
    pub claims: Vec<Signed<ObjectClaim>>,
    /// The newest published copy. Its claim counts even if it is not in `claims`.
    pub record: Option<Box<Signed<PublishedObject>>>,
}

/// Handles a request about one object. Returns the response, and the new location record if it
/// changed.
///
/// `implied` holds the claims of groups that have not published all their objects. They apply to
/// every object, unless `location` has an explicit claim of that group.
pub fn handle_request(
    now: UnixMs,
    location: &LocationRecord,
    request: &HolderRequest,
    implied: &[HomeClaim],
) -> (HolderResponse, Option<LocationRecord>) {
    handle_request_with_faults(HomeFaults::NONE, now, location, request, implied)
}

/// [`handle_request`] with fault flags.
pub(crate) fn handle_request_with_faults(
    faults: HomeFaults,
    now: UnixMs,
    location: &LocationRecord,
    request: &HolderRequest,
    implied: &[HomeClaim],
) -> (HolderResponse, Option<LocationRecord>) {
    let mut next = location.clone();
    let response = match request {
        HolderRequest::Lookup { with_value, .. } => location.lookup_response(implied, *with_value),
        HolderRequest::Claim { claim, base, resolved } => {
            next.claim(faults, now, claim, (base.as_ref(), resolved), implied)
        }
        HolderRequest::Revoke(refusal) => {
            next.claims.retain(|known| known.payload.claim != refusal.payload.claim);
            HolderResponse::Done
        }
        HolderRequest::Publish { claim, record } => next.publish(now, claim, record),
        HolderRequest::Handoff { claims, record } => {
            next.accept_handoff(now, claims, record.as_deref())
        }
        HolderRequest::Losses(_) | HolderRequest::Inventory { .. } => {
            HolderResponse::refused(StatementError::Malformed)
        }
    };
    let next = (next != *location).then_some(next);
    (response, next)
}

impl LocationRecord {
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty() && self.record.is_none()
    }

    /// Returns the highest known claim: the last group that became the home, or was about to.
    pub fn last_home(&self) -> Option<&HomeClaim> {
        let published = self.record.as_deref().map(|record| &record.payload.claim);
        self.claims.first().map(|claim| &claim.payload.claim).max(published)
    }

    /// Returns a copy without the published record, if that has expired. The record's claim stays:
    /// its group may have changed the object since, and only that group can tell (home rule 16).
    pub fn without_expired(&self, now: UnixMs) -> Option<Self> {
        self.without_expired_with_faults(HomeFaults::NONE, now)
    }

    pub(crate) fn without_expired_with_faults(
        &self,
        faults: HomeFaults,
        now: UnixMs,
    ) -> Option<Self> {
        let record = self.record.as_deref()?;
        let mut left = Self { claims: self.claims.clone(), record: None };
        if faults.claim_expires_with_record {
            left.claims.retain(|known| known.payload.claim != record.payload.claim);
        }
        (!is_retained(now, &record.payload)).then_some(left)
    }

    /// Returns the explicit, published and implied claims, highest epoch first.
    fn effective_claims<'a>(&'a self, implied: &'a [HomeClaim]) -> Vec<&'a HomeClaim> {
        let record = self.record.as_deref().map(|record| &record.payload.claim);
        let claims = self.claims.iter().map(|known| &known.payload.claim);
        let mut all: Vec<_> = claims.chain(record).collect();
        all.extend(self.applicable_implied(implied));
        all.sort_unstable_by(|a, b| b.cmp(a));
        all.dedup();
        all
    }

    /// Returns the implied claims that apply to this object: their group has no explicit claim
    /// here, and no later home has published the object.
    fn applicable_implied<'a>(
        &'a self,
        implied: &'a [HomeClaim],
    ) -> impl Iterator<Item = &'a HomeClaim> {
        let record = self.record.as_deref().map(|record| &record.payload.claim);
        let says_more = move |group: &GroupName| {
            let mut claims = self.claims.iter().map(|known| &known.payload.claim).chain(record);
            claims.any(|known| known.group == *group)
        };
        let top = record.map_or(HomeEpoch::NONE, |claim| claim.epoch);
        implied.iter().filter(move |claim| claim.epoch >= top && !says_more(&claim.group))
    }

    fn lookup_response(&self, implied: &[HomeClaim], with_value: bool) -> HolderResponse {
        let has = |claim: &HomeClaim| self.claims.iter().any(|known| known.payload.claim == *claim);
        let is_wanted =
            |record: &PublishedObject| with_value || !record.has_value() || !has(&record.claim);
        let record = self.record.clone().filter(|record| is_wanted(&record.payload));
        let implied = self.applicable_implied(implied).cloned().collect();
        HolderResponse::Known { claims: self.claims.clone(), record, implied }
    }

    /// Grants a claim if all claims known here are resolved (home rule 5).
    fn claim(
        &mut self,
        faults: HomeFaults,
        now: UnixMs,
        claim: &Signed<ObjectClaim>,
        (base, resolved): (Option<&HomeClaim>, &[HomeClaim]),
        implied: &[HomeClaim],
    ) -> HolderResponse {
        let claimed = &claim.payload.claim;
        let known = self.effective_claims(implied);
        if known.contains(&claimed) {
            return HolderResponse::Granted;
        }
        let highest =
            resolved.iter().chain(base).map(|claim| claim.epoch).max().unwrap_or_default();
        let record = self.record.as_deref().map(|record| &record.payload.claim);
        let is_resolved = |claim: &HomeClaim| {
            // One register arbitrates all claims of a group. But its published record may be newer
            // than the value about to be created.
            (claim.group == claimed.group && record != Some(claim))
                || base.is_some_and(|base| claim.epoch < base.epoch || claim == base)
                || resolved.contains(claim)
                || faults.grants_any_higher
                || (faults.compares_epochs_only && claim.epoch <= highest)
        };
        let is_free = known.iter().all(|claim| claim.epoch < claimed.epoch && is_resolved(claim));
        if let Err(fault) = check_time(now, hlc::to_wall(claimed.epoch.0)) {
            return HolderResponse::refused(fault);
        }
        if !is_free || self.claims.len() >= CLAIMS_MAX {
            return self.lookup_response(implied, false);
        }
        if faults.newest_claim_only {
            self.claims.clear();
        }
        self.insert_claim(claim);
        HolderResponse::Granted
    }

    /// Stores a published record if it is newer than the current one (home rule 15).
    fn publish(
        &mut self,
        now: UnixMs,
        claim: &Signed<ObjectClaim>,
        record: &Signed<PublishedObject>,
    ) -> HolderResponse {
        let payload = &record.payload;
        if let Err(fault) = check_time(now, payload.at) {
            return HolderResponse::refused(fault);
        }
        if !is_plausible_version(now, payload.version)
            || !is_plausible_version(now, payload.claim.epoch.0)
        {
            return HolderResponse::refused(StatementError::Early);
        }
        let other = self.record.as_ref().map(|held| &held.payload.claim);
        // Tell the publisher about a later home, or about another home with the same epoch (home
        // rule 18).
        let is_other = |held: &HomeClaim| {
            *held > payload.claim
                || (held.epoch == payload.claim.epoch && held.group != payload.claim.group)
        };
        let before = other.is_some_and(is_other).then(|| self.lookup_response(&[], true));
        self.store(claim, record);
        before.unwrap_or(HolderResponse::Done)
    }

    /// Merges another holder's state. Extra claims are safe, since they can only cause denials.
    /// Claims with future epochs are dropped: they would deny every claim.
    fn accept_handoff(
        &mut self,
        now: UnixMs,
        claims: &[Signed<ObjectClaim>],
        record: Option<&Signed<PublishedObject>>,
    ) -> HolderResponse {
        let top = self.record.as_deref().map_or(HomeEpoch::NONE, |held| held.payload.claim.epoch);
        let (mut all, mut fault) = (self.clone(), None);
        for claim in claims.iter().filter(|claim| claim.payload.claim.epoch >= top) {
            if is_plausible_version(now, claim.payload.claim.epoch.0) {
                all.insert_claim(claim);
            } else {
                fault = Some(StatementError::Early);
            }
        }
        if let Some(record) = record {
            let PublishedObject { claim, version, at, .. } = &record.payload;
            if !is_retained(now, &record.payload) {
                fault = Some(StatementError::Outdated);
            } else if is_plausible_version(now, *version)
                && is_plausible_version(now, claim.epoch.0)
                && is_plausible_time(now, *at)
            {
                all.store_if_newer(record);
            } else {
                fault = Some(StatementError::Early);
            }
        }
        if all.claims.len() > CLAIMS_HARD_MAX {
            return HolderResponse::refused(StatementError::Oversized);
        }
        *self = all;
        fault.map_or(HolderResponse::Done, HolderResponse::refused)
    }

    fn store(&mut self, claim: &Signed<ObjectClaim>, record: &Signed<PublishedObject>) {
        if self.store_if_newer(record) {
            self.insert_claim(claim);
        }
    }

    /// Stores a record if it is newer, and drops the claims below its epoch, which have ended.
    fn store_if_newer(&mut self, record: &Signed<PublishedObject>) -> bool {
        if self
            .record
            .as_deref()
            .is_some_and(|held| recency(&held.payload) >= recency(&record.payload))
        {
            return false;
        }
        self.claims.retain(|known| known.payload.claim.epoch >= record.payload.claim.epoch);
        self.record = Some(Box::new(record.clone()));
        true
    }

    fn insert_claim(&mut self, claim: &Signed<ObjectClaim>) {
        let index = self.claims.partition_point(|known| known.payload.claim > claim.payload.claim);
        if self.claims.get(index).is_none_or(|known| known.payload.claim != claim.payload.claim) {
            self.claims.insert(index, claim.clone());
        }
    }
}

/// Sort key of published records: home first, then version, then publication time.
fn recency(record: &PublishedObject) -> (&HomeClaim, Version, UnixMs) {
    (&record.claim, record.version, record.at)
}

/// Returns whether a record may still be needed, for adoption or to reject an older fast write
/// (home rule 16).
fn is_retained(now: UnixMs, record: &PublishedObject) -> bool {
    !is_older_than(now, record.at, RECORD_TTL_MS + ADOPTION_WINDOW_MS)
}

fn is_older_than(now: UnixMs, at: UnixMs, age_ms: u64) -> bool {
    at.0.saturating_add(age_ms) < now.0
}

fn latest_plausible(now: UnixMs) -> u64 {
    now.0.saturating_add(CLOCK_AHEAD_MAX_MS)
}

/// Returns whether a time is not in the future, allowing for clock skew.
pub(super) fn is_plausible_time(now: UnixMs, at: UnixMs) -> bool {
    at.0 <= latest_plausible(now)
}

/// Returns whether a version or epoch can have been issued by now.
pub(crate) fn is_plausible_version(now: UnixMs, version: Version) -> bool {
    hlc::to_wall(version).0 <= latest_plausible(now)
}

/// Checks that a timestamp is neither in the future nor older than [`RECORD_TTL_MS`].
fn check_time(now: UnixMs, at: UnixMs) -> Result<(), StatementError> {
    match is_plausible_time(now, at) {
        false => Err(StatementError::Early),
        true if is_older_than(now, at, RECORD_TTL_MS) => Err(StatementError::Outdated),
        true => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        home::holder_message::{ClaimRefusal, PublishedValue},
        model::object::ObjectId,
    };

    const HOUR: u64 = 3_600_000;
    const NOW: UnixMs = UnixMs(1_000 * HOUR);

    /// An epoch issued `hours` after [`NOW`].
    fn epoch(hours: i64) -> HomeEpoch {
        HomeEpoch(Version { time: (NOW.0 as i64 + hours * HOUR as i64) as u64 * 65_536, node: 7 })
    }

    fn home_claim(epoch: HomeEpoch, group: &str) -> HomeClaim {
        HomeClaim { epoch, group: group.into() }
    }

    fn signed(claim: &HomeClaim) -> Signed<ObjectClaim> {
        Signed::unsigned(ObjectClaim { id: id(), claim: claim.clone() })
    }

    fn id() -> ObjectId {
        ObjectId::parse("a").unwrap()
    }

    /// Sends a request to a holder, updates `location` and returns the response.
    fn ask(now: UnixMs, location: &mut LocationRecord, request: &HolderRequest) -> HolderResponse {
        let (response, next) = handle_request(now, location, request, &[]);
        assert!(next.as_ref() != Some(location));
        *location = next.unwrap_or_else(|| location.clone());
        response
    }

    fn try_claim(
        location: &mut LocationRecord,
        claim: &HomeClaim,
        base: Option<HomeClaim>,
        resolved: &[HomeClaim],
    ) -> bool {
        let request =
            HolderRequest::Claim { claim: signed(claim), base, resolved: resolved.to_vec() };
        ask(NOW, location, &request) == HolderResponse::Granted
    }

    fn publish(
        now: UnixMs,
        location: &mut LocationRecord,
        claim: &HomeClaim,
        version: u64,
    ) -> HolderResponse {
        let version = Version { time: version, node: 1 };
        let (copy, claim) = (PublishedValue::Tombstone, claim.clone());
        let record = PublishedObject { id: id(), claim: claim.clone(), version, copy, at: NOW };
        let record = Box::new(Signed::unsigned(record));
        ask(now, location, &HolderRequest::Publish { claim: signed(&claim), record })
    }

    #[test]
    fn claim_granted_once_known_claims_are_resolved() {
        let mut location = LocationRecord::default();
        let (first, second, third) =
            (home_claim(epoch(-3), "x"), home_claim(epoch(-2), "y"), home_claim(epoch(-1), "z"));
        assert!(try_claim(&mut location, &first, None, &[]));
        // A duplicate is granted again.
        assert!(try_claim(&mut location, &first, None, &[]));
        assert!(!try_claim(&mut location, &second, None, &[]));
        assert!(try_claim(&mut location, &second, None, std::slice::from_ref(&first)));
        // Claims below the base are resolved; claims above it are not.
        assert!(!try_claim(&mut location, &third, Some(first.clone()), &[]));
        assert!(!try_claim(&mut location, &third, Some(home_claim(second.epoch, "x")), &[]));
        assert!(try_claim(&mut location, &third, Some(second.clone()), &[]));
        assert!(!try_claim(&mut location, &home_claim(epoch(-2), "w"), Some(third.clone()), &[]));
        let known: Vec<_> =
            location.claims.iter().map(|claim| claim.payload.claim.clone()).collect();
        assert_eq!(known, [third, second, first]);
    }

    #[test]
    fn expired_or_future_claim_is_denied() {
        let mut location = LocationRecord::default();
        for (hours, is_granted) in [(-25, false), (1, false), (0, true)] {
            assert_eq!(
                try_claim(&mut location, &home_claim(epoch(hours), "x"), None, &[]),
                is_granted,
                "{hours}"
            );
        }
    }

    #[test]
    fn unpublished_group_implies_claim_on_every_object() {
        let announcing = [home_claim(HomeEpoch::FIRST, "old")];
        let is_granted = |location: &LocationRecord, claim: HomeClaim, resolved: &[HomeClaim]| {
            let request = HolderRequest::Claim {
                claim: signed(&claim),
                base: None,
                resolved: resolved.to_vec(),
            };
            handle_request(NOW, location, &request, &announcing).0 == HolderResponse::Granted
        };
        let mut location = LocationRecord::default();
        assert!(!is_granted(&location, home_claim(epoch(0), "x"), &[]));
        assert!(is_granted(&location, home_claim(epoch(0), "x"), &announcing));
        assert!(is_granted(&location, home_claim(epoch(0), "old"), &[]));
        // A published record overrides the implied claim.
        assert_eq!(
            publish(NOW, &mut location, &home_claim(epoch(-1), "x"), 5),
            HolderResponse::Done
        );
        assert!(!is_granted(&location, home_claim(epoch(0), "y"), &announcing));
        assert!(is_granted(&location, home_claim(epoch(0), "y"), &[home_claim(epoch(-1), "x")]));
    }

    #[test]
    fn record_drops_older_claims_and_retains_its_own() {
        let mut location = LocationRecord::default();
        let (below, home, above) =
            (home_claim(epoch(-3), "x"), home_claim(epoch(-2), "y"), home_claim(epoch(-1), "z"));
        assert!(try_claim(&mut location, &below, None, &[]));
        assert!(try_claim(&mut location, &above, None, std::slice::from_ref(&below)));
        assert_eq!(publish(NOW, &mut location, &home, 5), HolderResponse::Done);
        assert_eq!(location.claims, [signed(&above), signed(&home)]);
        assert!(matches!(publish(NOW, &mut location, &below, 9), HolderResponse::Known { .. }));
        publish(NOW, &mut location, &home, 4);
        assert_eq!(location.record.as_ref().unwrap().payload.version.time, 5);

        let later = |hours| UnixMs(NOW.0 + hours * HOUR);
        assert!(matches!(
            publish(later(25), &mut location, &home, 6),
            HolderResponse::Refused { .. }
        ));
        assert_eq!(location.without_expired(later(48)), None);
        let left = location.without_expired(later(49)).unwrap();
        assert_eq!((&left.claims, &left.record), (&location.claims, &None));
    }

    #[test]
    fn revoke_removes_claim_but_record_still_counts() {
        let mut location = LocationRecord::default();
        let (home, other) = (home_claim(epoch(-2), "x"), home_claim(epoch(-1), "y"));
        publish(NOW, &mut location, &home, 5);
        assert!(try_claim(&mut location, &other, Some(home.clone()), &[]));
        for claim in [&other, &home] {
            let refusal = ClaimRefusal { id: id(), claim: claim.clone() };
            let request = HolderRequest::Revoke(Signed::unsigned(refusal));
            assert_eq!(ask(NOW, &mut location, &request), HolderResponse::Done);
        }
        assert!(location.claims.is_empty() && !try_claim(&mut location, &other, None, &[]));
        assert!(location.without_expired(UnixMs(NOW.0 + 49 * HOUR)).unwrap().is_empty());
    }

    #[test]
    fn handoff_merge_is_additive_and_idempotent() {
        let (mut from, mut to) = (LocationRecord::default(), LocationRecord::default());
        let (old, home, new) =
            (home_claim(epoch(-3), "x"), home_claim(epoch(-2), "y"), home_claim(epoch(-1), "z"));
        publish(NOW, &mut from, &home, 5);
        assert!(try_claim(&mut from, &new, Some(home), &[]));
        assert!(try_claim(&mut to, &old, None, &[]));
        let request =
            HolderRequest::Handoff { claims: from.claims.clone(), record: from.record.clone() };
        assert_eq!(ask(NOW, &mut to, &request), HolderResponse::Done);
        assert_eq!(to, from);
        assert_eq!(handle_request(NOW, &to, &request, &[]), (HolderResponse::Done, None));
    }
}
