//! Lookup state: an operation's findings about its object since its last (re)start.

use crate::{
    home::{
        Adopted, GroupName, HomeEpoch,
        group_message::TransferPayload,
        holder::{ADOPTION_WINDOW_MS, RECORD_TTL_MS},
        holder_message::{HomeClaim, PublishedObject, PublishedValue},
    },
    model::{object::Version, time::UnixMs},
    network::TableVersion,
    register::{Tombstone, Value},
    trigger::Tracking,
};

#[derive(Debug, Default)]
pub(super) struct LookupState {
    /// Claims whose groups are being queried, highest epoch first.
    pub claims: Vec<HomeClaim>,
    /// Resolved claims, highest epoch first: their groups have refused them or are lost.
    pub resolved: Vec<HomeClaim>,
    /// Implied claims of the groups that were outside the table when the directory was last asked. Such
    /// a group is skipped if it does not respond.
    pub optional: Vec<HomeClaim>,
    /// Optional claims that have been queried. They are not resolved: once the table lists such a
    /// group, it must respond.
    pub tried: Vec<HomeClaim>,
    /// The newest delete that the directory has recorded.
    pub deleted: Option<Version>,
    /// The table by which the last claim was granted.
    pub grant: Option<TableVersion>,
    /// Whether the home was searched for without the directory.
    pub has_searched: bool,
    /// Whether the operation began without asking the local register.
    pub has_skipped_local: bool,
    /// Whether the published copies were read.
    pub has_copies: bool,
    /// Whether a group was queried since the last lookup.
    pub has_queried_group: bool,
    /// Copies from holders, and from registers sealed for a lost group.
    pub copies: Vec<FoundCopy>,
    /// Claims to revoke in the directory.
    pub refused: Vec<HomeClaim>,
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
    pub tracking: Tracking,
    /// When the copy was last known to be current.
    pub at: UnixMs,
}

impl FoundCopy {
    /// Takes the copy from a sealed register.
    pub fn from_payload(payload: &TransferPayload, now: UnixMs) -> Self {
        let version = payload.value.version().unwrap_or_default();
        let HomeClaim { epoch, group } = payload.from.clone();
        let TransferPayload { value, tracking, .. } = payload.clone();
        Self { epoch, group, version, value, tracking, at: now }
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
        self.highest()
            .max(self.local_top)
            .max(self.forwarded)
            .0
            .max(versions)
            .max(self.deleted.unwrap_or_default())
    }

    /// Records the local register's top. Ignores [`HomeEpoch::LAST`], which a drain of release
    /// 6dc80ac9 has stored, and which says nothing about the object.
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

    /// Marks the queried claims as resolved.
    pub fn mark_resolved(&mut self) {
        for claim in std::mem::take(&mut self.claims) {
            match self.optional.contains(&claim) {
                true => self.tried.push(claim),
                false => self.resolved.push(claim),
            }
        }
        self.resolved.sort_unstable_by(|a, b| b.cmp(a));
        self.resolved.dedup();
    }

    pub fn add_copy(&mut self, record: PublishedObject) {
        let PublishedObject { claim, version, copy, tracking, at, .. } = record;
        let value = match copy {
            PublishedValue::Whole(object) => Value::Live(object),
            PublishedValue::Tombstone => Value::Tombstone(Tombstone { version }),
            PublishedValue::Pointer { .. } => Value::Unrecoverable(version),
        };
        let HomeClaim { epoch, group } = claim;
        self.copies.push(FoundCopy { epoch, group, version, value, tracking, at });
    }

    /// Returns the value to adopt from a lost group: the newest copy that is recent enough (home
    /// rules 13 and 16), or a tombstone if there is none.
    pub fn value_to_adopt(&self, aging_time: UnixMs, is_any: bool) -> (Value, Adopted, Tracking) {
        let lost = self.lost.map_or(aging_time, |lost| lost.min(aging_time)).0;
        let is_valid = |copy: &&FoundCopy| {
            let is_late = copy.at.0.saturating_add(RECORD_TTL_MS) < lost;
            !is_late
                && self.deleted <= Some(copy.version)
                && lost.saturating_add(ADOPTION_WINDOW_MS) >= aging_time.0
        };
        let mut valid = self.copies.iter().filter(is_valid);
        let newest = match is_any {
            true => valid.next(),
            false => valid.max_by_key(|copy| {
                // Only the time tells apart copies that differ in their tracking.
                (
                    copy.epoch,
                    copy.version,
                    copy.value.position_version(),
                    !copy.tracking.is_empty(),
                    copy.at,
                )
            }),
        };
        match newest {
            Some(copy) => {
                let FoundCopy { epoch, group, version, .. } = copy.clone();
                let adopted = Adopted { group, epoch, version };
                // A source that is still sealed has the value of a pointer to its target.
                let whole = self.copies.iter().filter(is_valid).find(|other| {
                    matches!((&copy.value, &other.value), (Value::Unrecoverable(_), Value::Live(_)))
                        && other.version == version
                });
                (whole.unwrap_or(copy).value.clone(), adopted, copy.tracking.clone())
            }
            None => {
                let version = self.highest().0.max(self.deleted.unwrap_or_default());
                let group = self.lost_group.clone().unwrap_or_else(|| "".into());
                let nothing =
                    Adopted { group, epoch: HomeEpoch::NONE, version: Version::default() };
                (Value::Tombstone(Tombstone { version }), nothing, Tracking::default())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{object::Object, time::UnixSecs};

    const HOUR: u64 = 3_600_000;

    #[test]
    fn adopts_newest_copy_within_adoption_window() {
        let version = |time| Version { time, node: 1 };
        let copy = |time, at| FoundCopy {
            tracking: Tracking::default(),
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
        let silent = LookupState {
            lost: Some(UnixMs(900 * HOUR)),
            copies: known.copies.clone(),
            ..LookupState::default()
        };
        assert_eq!(silent.value_to_adopt(UnixMs(100 * HOUR), false).1.version, version(9));
        let late = LookupState { lost: Some(UnixMs(110 * HOUR)), ..known };
        assert_eq!(late.value_to_adopt(UnixMs(111 * HOUR), false).1.version, version(8));
    }

    #[test]
    fn adopts_the_value_of_a_pointer_from_an_earlier_home() {
        let version = |time| Version { time, node: 1 };
        let object = Object::plain("a".parse().unwrap(), "value".into(), version(5), UnixSecs(0));
        let copy = |epoch, value: Value| FoundCopy {
            tracking: Tracking::default(),
            epoch: HomeEpoch(version(epoch)),
            group: "x".into(),
            version: value.version().unwrap(),
            value,
            at: UnixMs(0),
        };
        let (whole, newer) = (Value::Live(object), Value::Unrecoverable(version(6)));
        for (pointer, adopted) in
            [(Value::Unrecoverable(version(5)), &whole), (newer.clone(), &newer)]
        {
            let copies = vec![copy(1, whole.clone()), copy(2, pointer)];
            let known = LookupState { copies, ..LookupState::default() };
            assert_eq!(known.value_to_adopt(UnixMs(0), false).0, *adopted);
        }
    }
}
