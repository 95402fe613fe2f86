//! Lookup state: an operation's findings about its object since its last (re)start.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    home::{
        Adopted, GroupName, HomeEpoch,
        group_message::TransferPayload,
        holder::{ADOPTION_WINDOW_MS, RECORD_TTL_MS},
        holder_message::{
            ClaimRefusal, GRANT_QUORUM, HOLDERS, HolderResponse, HomeClaim, LOOKUP_QUORUM,
            PublishedObject, PublishedValue, Signed,
        },
    },
    model::{node_id::NodeId, object::Version, time::UnixMs},
    register::{Tombstone, Value},
};

#[derive(Debug, Default)]
pub(super) struct LookupState {
    /// Claims whose groups are being queried, highest epoch first.
    pub claims: Vec<HomeClaim>,
    /// Resolved claims, highest epoch first: their groups have refused them or are lost.
    pub resolved: Vec<HomeClaim>,
    /// Implied claims reported by holders, once per holder.
    pub implied: Vec<HomeClaim>,
    /// Number of holders that reported each claim in the last lookup.
    pub votes: BTreeMap<HomeClaim, usize>,
    /// Whether the lookup waits for all holders rather than a quorum, and whether all five
    /// responded.
    pub needs_all_holders: bool,
    pub all_responded: bool,
    /// Whether a group was queried since the last lookup.
    pub has_queried_group: bool,
    /// Claims of unreachable groups that were skipped.
    pub skipped: Vec<HomeClaim>,
    /// Copies from holders, and from registers sealed for a lost group.
    pub copies: Vec<FoundCopy>,
    /// Signed refusals to pass on to the holders.
    pub refusals: Vec<Signed<ClaimRefusal>>,
    /// The holders of the last lookup or claim.
    pub holders: Vec<NodeId>,
    /// The latest loss time among the lost groups that may have had the object.
    pub lost: Option<UnixMs>,
    /// The most likely of those groups.
    pub lost_group: Option<GroupName>,
    /// The epoch of this group's last attempt to become the home.
    pub claimed: HomeEpoch,
    /// Whether a presumed home was unreachable.
    pub saw_unreachable: bool,
    /// Set if the object is sealed here for a lost group: the local claim and the target epoch.
    pub sealed_locally: Option<(HomeClaim, HomeEpoch)>,
    /// The top of the local register.
    pub local_top: HomeEpoch,
    /// The epoch of the forwarding pointer being followed.
    pub forwarded: HomeEpoch,
    /// The highest epoch of a forwarding pointer that led to nothing.
    pub dead_end: HomeEpoch,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundCopy {
    /// The epoch of the home that the copy comes from.
    pub epoch: HomeEpoch,
    pub group: GroupName,
    pub version: Version,
    pub value: Value,
    /// When the copy was last known to be current.
    pub at: UnixMs,
}

impl FoundCopy {
    /// Takes the copy from a sealed register.
    pub fn from_payload(payload: &TransferPayload, now: UnixMs) -> Self {
        let version = payload.value.version().unwrap_or_default();
        let HomeClaim { epoch, group } = payload.from.clone();
        Self { epoch, group, version, value: payload.value.clone(), at: now }
    }
}

/// Tally of the holders' responses to a claim or lookup.
#[derive(Debug, Clone, Copy)]
pub(super) struct HolderTally {
    new: usize,
    pub yes: usize,
    pub no: usize,
    pub no_response: usize,
}

impl HolderTally {
    pub fn new(new: usize) -> Self {
        Self { new, yes: 0, no: 0, no_response: 0 }
    }

    /// Returns the number of grants that a claim needs.
    pub fn grant_quorum(self) -> usize {
        if self.new >= HOLDERS { GRANT_QUORUM } else { self.new / 2 + 1 }
    }

    /// Returns the number of responses that a lookup needs.
    pub fn lookup_quorum(self) -> usize {
        if self.new >= HOLDERS { LOOKUP_QUORUM } else { self.new / 2 + 1 }
    }

    /// Returns whether responses are outstanding.
    pub fn is_waiting(self) -> bool {
        self.yes + self.no + self.no_response < self.new
    }

    /// Returns the number of positive responses received or still possible.
    pub fn possible_yes(self) -> usize {
        self.new.saturating_sub(self.no + self.no_response)
    }
}

impl LookupState {
    /// Returns the highest known home epoch.
    pub fn highest(&self) -> HomeEpoch {
        let [queried, resolved] = [&self.claims, &self.resolved]
            .map(|claims| claims.first().map_or(HomeEpoch::NONE, |claim| claim.epoch));
        queried.max(resolved).max(self.dead_end)
    }

    /// Returns the lower bound, exclusive, for the next home epoch.
    pub fn top(&self) -> Version {
        let versions = self.copies.iter().map(|copy| copy.version).max().unwrap_or_default();
        self.highest().max(self.local_top).max(self.forwarded).0.max(versions)
    }

    /// Records the local register's top. Ignores [`HomeEpoch::LAST`], the floor of a draining
    /// group, which says nothing about the object.
    pub fn observe_local_top(&mut self, top: HomeEpoch) {
        if top < HomeEpoch::LAST {
            self.local_top = self.local_top.max(top);
        }
    }

    /// Records that a group that may have had the object is lost.
    pub fn record_lost_group(&mut self, group: &GroupName, at: UnixMs) {
        self.lost = self.lost.max(Some(at));
        self.lost_group.get_or_insert_with(|| group.clone());
    }

    /// Returns whether too few holders know a claim for it to have been granted: that takes four
    /// grants, of which at most two are lost by replacement.
    pub fn is_minority_claim(&self, claim: &HomeClaim) -> bool {
        self.all_responded && claim.epoch != HomeEpoch::FIRST && self.votes.get(claim) == Some(&1)
    }

    /// Returns whether a claim is known only as an implied one. If all holders responded, one
    /// explicit report is tolerated.
    pub fn is_only_implied(&self, claim: &HomeClaim) -> bool {
        let votes = self.votes.get(claim).copied().unwrap_or_default();
        claim.epoch == HomeEpoch::FIRST && votes <= usize::from(self.all_responded)
    }

    /// Marks the queried claims as resolved, except skipped ones that only one holder reported: if
    /// such a claim is valid after all, the other holders deny ours.
    pub fn mark_resolved(&mut self) {
        let skipped = &self.skipped;
        self.claims.retain(|claim| claim.epoch == HomeEpoch::FIRST || !skipped.contains(claim));
        self.resolved.append(&mut self.claims);
        self.resolved.sort_unstable_by(|a, b| b.cmp(a));
        self.resolved.dedup();
    }

    /// Merges a holder's location record.
    pub fn merge_response(&mut self, known: HolderResponse) {
        let HolderResponse::Known { claims, record, implied } = known else { return };
        let record = record.map(|record| record.payload);
        let of_record = record.as_ref().map(|record| record.claim.clone());
        let claims = claims.into_iter().map(|claim| claim.payload.claim);
        let reported: BTreeSet<_> = claims.chain(of_record).collect();
        for claim in &reported {
            *self.votes.entry(claim.clone()).or_default() += 1;
        }
        self.claims.extend(reported);
        self.implied.extend(implied);
        if let Some(record) = record {
            self.add_copy(record);
        }
    }

    fn add_copy(&mut self, record: PublishedObject) {
        let PublishedObject { claim, version, copy, at, .. } = record;
        let value = match copy {
            PublishedValue::Whole(object) => Value::Live(object),
            PublishedValue::Tombstone => Value::Tombstone(Tombstone { version }),
            PublishedValue::Pointer { .. } => Value::Unrecoverable(version),
        };
        let HomeClaim { epoch, group } = claim;
        self.copies.push(FoundCopy { epoch, group, version, value, at });
    }

    /// Returns the value to adopt from a lost group: the newest copy that is recent enough (home
    /// rules 13 and 16), or a tombstone if there is none.
    pub fn value_to_adopt(&self, now: UnixMs, is_any: bool) -> (Value, Adopted) {
        let lost = self.lost.unwrap_or(now).0;
        let is_valid = |copy: &&FoundCopy| {
            let is_late = copy.at.0.saturating_add(RECORD_TTL_MS) < lost;
            !is_late && lost.saturating_add(ADOPTION_WINDOW_MS) >= now.0
        };
        let mut valid = self.copies.iter().filter(is_valid);
        let newest = match is_any {
            true => valid.next(),
            false => valid.max_by_key(|copy| (copy.epoch, copy.version)),
        };
        match newest {
            Some(copy) => {
                let FoundCopy { epoch, group, version, .. } = copy.clone();
                let adopted = Adopted { group, epoch, version };
                (copy.value.clone(), adopted)
            }
            None => {
                let version = self.highest().0;
                let group = self.lost_group.clone().unwrap_or_else(|| "".into());
                let nothing =
                    Adopted { group, epoch: HomeEpoch::NONE, version: Version::default() };
                (Value::Tombstone(Tombstone { version }), nothing)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn adopts_newest_copy_within_adoption_window() {
        let version = |time| Version { time, node: 1 };
        let copy = |time, at| FoundCopy {
            epoch: HomeEpoch(version(1)),
            group: "x".into(),
            version: version(time),
            value: Value::Tombstone(Tombstone { version: version(time) }),
            at: UnixMs(at * HOUR),
        };
        let copies = vec![copy(7, 75), copy(9, 80), copy(8, 90)];
        let known =
            LookupState { copies, lost: Some(UnixMs(100 * HOUR)), ..LookupState::default() };
        let taken = |now| known.value_to_adopt(UnixMs(now * HOUR), false).1.version;
        assert_eq!((taken(101), taken(124)), (version(9), version(9)));
        assert_eq!(taken(125), Version::default());
        let late = LookupState { lost: Some(UnixMs(110 * HOUR)), ..known };
        assert_eq!(late.value_to_adopt(UnixMs(111 * HOUR), false).1.version, version(8));
    }
}
