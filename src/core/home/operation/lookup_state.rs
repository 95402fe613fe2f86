//! What an errand has found out about an object since it began, or began anew.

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

/// What is known.
#[derive(Debug, Default)]
pub(super) struct LookupState {
    /// The entries whose groups are asked now, highest number first.
    pub claims: Vec<HomeClaim>,
    /// Those that are dealt with: their groups are not the home and have refused it, or are lost. Highest number first.
    pub resolved: Vec<HomeClaim>,
    /// What holders say of groups that have not published all that they have.
    pub implied: Vec<HomeClaim>,
    /// How many of the holders that were asked last know each entry.
    pub votes: BTreeMap<HomeClaim, usize>,
    /// Whether all holders are to answer, not only enough of them, and whether all five have.
    pub needs_all_holders: bool,
    pub all_responded: bool,
    /// Whether a group was asked since the holders were.
    pub has_queried_group: bool,
    /// Entries of silent groups that can be passed over.
    pub skipped: Vec<HomeClaim>,
    /// What holders, and registers on the way to a lost group, have of the object.
    pub copies: Vec<FoundCopy>,
    /// That groups will not be the home: for the holders.
    pub refusals: Vec<Signed<ClaimRefusal>>,
    /// The holders that were asked last.
    pub holders: Vec<NodeId>,
    /// When the last group was lost that may have had the object.
    pub lost: Option<UnixMs>,
    /// The likeliest of these groups.
    pub lost_group: Option<GroupName>,
    /// The number under which this group has tried last to become the home.
    pub claimed: HomeEpoch,
    /// Whether a group did not answer to which something led.
    pub saw_unreachable: bool,
    /// If the object is on its way from here to a lost group: its entry, and the number under which it was to live there.
    pub sealed_locally: Option<(HomeClaim, HomeEpoch)>,
    /// The highest number that the own register has seen.
    pub local_top: HomeEpoch,
    /// The number under which the object has gone where it is looked for now.
    pub forwarded: HomeEpoch,
    /// The highest number of that kind at whose end there was nothing any more.
    pub dead_end: HomeEpoch,
}

/// A copy of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundCopy {
    /// Under which number its home was one.
    pub epoch: HomeEpoch,
    /// That home.
    pub group: GroupName,
    pub version: Version,
    pub value: Value,
    /// When it was known to be the newest.
    pub at: UnixMs,
}

impl FoundCopy {
    /// Returns what is in a sealed register.
    pub fn from_payload(payload: &TransferPayload, now: UnixMs) -> Self {
        let version = payload.value.version().unwrap_or_default();
        let HomeClaim { epoch, group } = payload.from.clone();
        Self { epoch, group, version, value: payload.value.clone(), at: now }
    }
}

/// The answers of some holders.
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

    /// Returns how many of them have to grant a claim.
    pub fn grant_quorum(self) -> usize {
        if self.new >= HOLDERS { GRANT_QUORUM } else { self.new / 2 + 1 }
    }

    /// Returns how many of them have to answer a look-up.
    pub fn lookup_quorum(self) -> usize {
        if self.new >= HOLDERS { LOOKUP_QUORUM } else { self.new / 2 + 1 }
    }

    /// Tells whether some have still to answer.
    pub fn is_waiting(self) -> bool {
        self.yes + self.no + self.no_response < self.new
    }

    /// Returns how many may still say yes, or have.
    pub fn possible_yes(self) -> usize {
        self.new.saturating_sub(self.no + self.no_response)
    }
}

impl LookupState {
    /// Returns the highest number that is known of a home.
    pub fn highest(&self) -> HomeEpoch {
        let [queried, resolved] = [&self.claims, &self.resolved]
            .map(|claims| claims.first().map_or(HomeEpoch::NONE, |claim| claim.epoch));
        queried.max(resolved).max(self.dead_end)
    }

    /// Returns a number that the next home's has to be above.
    pub fn top(&self) -> Version {
        let versions = self.copies.iter().map(|copy| copy.version).max().unwrap_or_default();
        self.highest().max(self.local_top).max(self.forwarded).0.max(versions)
    }

    /// The own register says which number it has seen. That of a group that ends refuses all, and says nothing of the object.
    pub fn observe_local_top(&mut self, top: HomeEpoch) {
        if top < HomeEpoch::LAST {
            self.local_top = self.local_top.max(top);
        }
    }

    /// A group is lost that may have had the object.
    pub fn record_lost_group(&mut self, group: &GroupName, at: UnixMs) {
        self.lost = self.lost.max(Some(at));
        self.lost_group.get_or_insert_with(|| group.clone());
    }

    /// Tells whether so few holders know an entry that the group cannot have become the home under it: a claim takes the grants of four, of
    /// which two may have been replaced.
    pub fn is_minority_claim(&self, claim: &HomeClaim) -> bool {
        self.all_responded && claim.epoch != HomeEpoch::FIRST && self.votes.get(claim) == Some(&1)
    }

    /// Tells whether nothing is known of an entry but that its group has not published all. One holder of all may know more.
    pub fn is_only_implied(&self, claim: &HomeClaim) -> bool {
        let votes = self.votes.get(claim).copied().unwrap_or_default();
        claim.epoch == HomeEpoch::FIRST && votes <= usize::from(self.all_responded)
    }

    /// All that was asked for is dealt with. A claim does not name what only one holder knows: if that is not over, the others deny it.
    pub fn mark_resolved(&mut self) {
        let skipped = &self.skipped;
        self.claims.retain(|claim| claim.epoch == HomeEpoch::FIRST || !skipped.contains(claim));
        self.resolved.append(&mut self.claims);
        self.resolved.sort_unstable_by(|a, b| b.cmp(a));
        self.resolved.dedup();
    }

    /// Takes in what a holder knows.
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

    /// Takes in a copy that a holder has of the object.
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

    /// Returns what is taken over from a lost group: the newest copy that may still be the last one (home rules 13 and 16). Without
    /// one, the object counts as deleted.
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
