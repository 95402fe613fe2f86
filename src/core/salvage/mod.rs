//! Salvage: what a node does with the replicas and fast writes of a membership that has ended (rule 28).
//!
//! [`decide`] is the one decision. It first runs when a shard clears the former membership, with what the
//! node knows by itself. A copy that needs more evidence waits in the outbox, and is decided at its merge.

mod departure;
mod evidence;
mod former;
mod origin;
#[cfg(test)]
mod tests;

pub use self::{
    departure::{Departure, DepartureCause, is_merge_recent},
    evidence::{Evidence, GroupState, HomeValue},
    former::{FormerMembership, OutboxItem},
    origin::{Commit, Origin, QueuedCopy, Witness, WitnessKind},
};
use crate::{
    group::{exclusion::Exclusion, table::Configuration},
    home::holder::RECORD_TTL_MS,
    model::{hlc, object::ObjectId},
    read::conflict::ConflictCause,
    register::{Value, is_forced},
};

/// How long after its join a node waits for other former members' copies, and for its former group to
/// be listed, before it puts a copy into the lost-and-found.
pub const PATIENCE_US: u64 = 60_000_000;

/// What a node knows by itself about the other copies of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyStatus {
    /// The group has passed the object to its other members.
    HandedOff,
    /// A standalone group has just been dissolved, and all its members bring their copies.
    Dissolved,
    /// No other replica is known to have brought the object.
    First,
    /// A minority of the replicas has brought it, so it may have been deleted since.
    Later,
    /// A majority of the replicas has brought it, and no forced change has excluded this node.
    Lagging,
    /// A majority of the replicas has brought it.
    Redundant,
    /// The group has continued without this node, perhaps by a forced change.
    Removed,
    /// Not a replica, but a fast write for which the group has not waited before purging tombstones.
    RemovedWrite,
}

/// A value that a former member has on its disk.
#[derive(Debug, Clone, Copy)]
pub struct FormerCopy<'a> {
    pub id: &'a ObjectId,
    pub value: &'a Value,
    pub status: CopyStatus,
    /// Set for a transaction's value, whose commit no quorum may have accepted.
    pub commit: Option<&'a Commit>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Discard,
    /// Merge the copy into its object's home, under the rules for conflicts.
    Merge(IncludedVersions),
    /// Put the copy into the lost-and-found.
    Report(ConflictCause),
    /// Decide again later.
    Wait,
    /// Decide again with this evidence.
    Need(Fact),
}

/// Which of its former group's versions a merged copy includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IncludedVersions {
    /// All up to its own.
    Confirmed,
    /// The same, unless no quorum has accepted the copy and the group has continued.
    Unconfirmed,
    /// All before its own. Whether the group's later versions include the copy is unknown (rule 14).
    Excluded,
    /// All up to its own, but any change since the adoption wins (home rule 14).
    Lost,
}

/// A field of [`Evidence`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fact {
    Group,
    Home,
    Witnesses,
}

/// Decides the fate of a copy. The table in rule 28 lists the cases.
pub fn decide(copy: FormerCopy<'_>, evidence: &Evidence) -> Decision {
    match decide_with_commit(copy, evidence) {
        // A union loses nothing of either segment (history rule 8).
        Decision::Report(_) if evidence.is_home_segment && evidence::is_segment(copy.value) => {
            Decision::Merge(IncludedVersions::Unconfirmed)
        }
        decision => decision,
    }
}

/// Decides as if the copy were no segment.
fn decide_with_commit(copy: FormerCopy<'_>, evidence: &Evidence) -> Decision {
    let decision = decide_value(copy, evidence);
    let Some(commit) = copy.commit else { return decision };
    match decision {
        // Unless a change was forced, the members that have the commit have the lock too.
        Decision::Merge(included)
            if commit.is_pending() && included != IncludedVersions::Excluded =>
        {
            Decision::Discard
        }
        Decision::Merge(included) if commit.needs_witness(included) => {
            let rolled_back = Decision::Report(ConflictCause::RolledBack);
            let if_older = if included == IncludedVersions::Excluded {
                rolled_back
            } else {
                Decision::Discard
            };
            match evidence.is_commit_witnessed {
                None => Decision::Need(Fact::Witnesses),
                Some(true) => decision,
                Some(false) => compare(copy, evidence, if_older, rolled_back),
            }
        }
        _ => decision,
    }
}

/// Decides as if the copy belonged to no transaction that may have been rolled back.
fn decide_value(copy: FormerCopy<'_>, evidence: &Evidence) -> Decision {
    match copy.status {
        CopyStatus::HandedOff => return Decision::Discard,
        CopyStatus::Dissolved => return Decision::Merge(IncludedVersions::Confirmed),
        CopyStatus::RemovedWrite => {
            return merge_if_present(copy, evidence, IncludedVersions::Confirmed);
        }
        _ => {}
    }
    let Some(group) = &evidence.group else { return Decision::Need(Fact::Group) };
    // The merge of an older copy replaces nothing, but reports a conflict.
    let doubt = |if_older| compare(copy, evidence, if_older, report(copy, evidence));
    match (group, copy.status) {
        (GroupState::Unreachable, _) => Decision::Wait,
        (GroupState::Live(Exclusion::Pending), _) => {
            compare(copy, evidence, Decision::Wait, Decision::Wait)
        }
        (GroupState::Live(Exclusion::Complete { forced }), _) => {
            decide_after_removal(copy, evidence, forced)
        }
        (GroupState::Ended { may_have_forced: false }, _) => {
            decide_after_removal(copy, evidence, &[])
        }
        (GroupState::Undisclosed { may_have_forced: false }, _) => doubt(Decision::Discard),
        (
            GroupState::Live(Exclusion::Unknown)
            | GroupState::Undisclosed { .. }
            | GroupState::Ended { .. },
            _,
        )
        | (GroupState::Unlisted, CopyStatus::Redundant)
        | (_, CopyStatus::Removed) => doubt(Decision::Merge(IncludedVersions::Excluded)),
        (GroupState::Lost, _) => Decision::Merge(IncludedVersions::Lost),
        (GroupState::Unlisted, CopyStatus::Lagging) => {
            doubt(Decision::Merge(IncludedVersions::Unconfirmed))
        }
        (GroupState::Unlisted, CopyStatus::Later) => {
            match merge_if_present(copy, evidence, IncludedVersions::Unconfirmed) {
                Decision::Report(_) => report(copy, evidence),
                decision => decision,
            }
        }
        (GroupState::Unlisted, _) => Decision::Merge(IncludedVersions::Unconfirmed),
    }
}

/// Decides for a group whose forced changes without the node are known.
fn decide_after_removal(
    copy: FormerCopy<'_>,
    evidence: &Evidence,
    forced: &[Configuration],
) -> Decision {
    let Some(change) = forced.iter().rfind(|change| is_forced(copy.id, change)) else {
        let has_commit = copy.commit.is_some_and(|commit| !commit.is_pending());
        let rolled_back = Decision::Report(ConflictCause::RolledBack);
        return match has_commit && evidence.home != Some(HomeValue::Absent) {
            true => compare(copy, evidence, Decision::Discard, rolled_back),
            false => Decision::Discard,
        };
    };
    let has_survivor = change.old.as_ref().is_some_and(|old| {
        old.layout().replicas(copy.id).iter().any(|node| !old.lost.contains(node))
    });
    // A delete of such an object is remembered for a day.
    let written_at = hlc::to_wall(copy.value.version().unwrap_or_default());
    if has_survivor && written_at.0.saturating_add(RECORD_TTL_MS) <= evidence.now.0 {
        merge_if_present(copy, evidence, IncludedVersions::Excluded)
    } else {
        Decision::Merge(IncludedVersions::Excluded)
    }
}

/// Merges the copy, unless that would create an object that may have been deleted.
fn merge_if_present(
    copy: FormerCopy<'_>,
    evidence: &Evidence,
    included: IncludedVersions,
) -> Decision {
    match evidence.home {
        _ if copy.value.live(evidence.now).is_none() => Decision::Merge(included),
        None => Decision::Need(Fact::Home),
        Some(HomeValue::Absent) => Decision::Report(ConflictCause::Outdated),
        Some(HomeValue::Present(_) | HomeValue::Unrecoverable) => Decision::Merge(included),
    }
}

/// Decides for a copy that must not change its home, by whether it is older or newer than the home's
/// value. Any object is newer than none.
fn compare(
    copy: FormerCopy<'_>,
    evidence: &Evidence,
    if_older: Decision,
    if_newer: Decision,
) -> Decision {
    let (version, is_live) = (copy.value.version(), copy.value.live(evidence.now).is_some());
    match evidence.home {
        None => Decision::Need(Fact::Home),
        // The home has no value that the copy could replace.
        Some(HomeValue::Unrecoverable) => Decision::Merge(IncludedVersions::Excluded),
        Some(HomeValue::Present(found)) if version > Some(found) => if_newer,
        Some(HomeValue::Present(found)) if version < Some(found) && is_live => if_older,
        Some(HomeValue::Absent) if is_live => if_newer,
        Some(HomeValue::Present(_) | HomeValue::Absent) => Decision::Discard,
    }
}

/// Reports a copy that may be the last, once further evidence has had its time to arrive.
fn report(copy: FormerCopy<'_>, evidence: &Evidence) -> Decision {
    match evidence.home {
        _ if !evidence.is_overdue => Decision::Wait,
        _ if copy.commit.is_some() => Decision::Report(ConflictCause::RolledBack),
        Some(HomeValue::Absent) => Decision::Report(ConflictCause::Outdated),
        _ => Decision::Report(ConflictCause::Merged),
    }
}
