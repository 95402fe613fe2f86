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
    departure::{Departure, DepartureCause},
    evidence::{Evidence, GroupState, HomeValue},
    former::{FormerMembership, OutboxItem},
    origin::{Commit, Origin, QueuedCopy, Witness},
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
    Merge(Lineage),
    /// Put the copy into the lost-and-found.
    Report(ConflictCause),
    /// Decide again later.
    Wait,
    /// Decide again with this evidence.
    Need(Fact),
}

/// Which of its former group's versions a merged copy includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lineage {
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
    match copy.status {
        CopyStatus::HandedOff => return Decision::Discard,
        CopyStatus::Dissolved => return Decision::Merge(Lineage::Confirmed),
        CopyStatus::RemovedWrite => return merge_if_present(copy, evidence, Lineage::Confirmed),
        CopyStatus::First | CopyStatus::Later | CopyStatus::Redundant | CopyStatus::Removed => {}
    }
    let Some(group) = &evidence.group else { return Decision::Need(Fact::Group) };
    let decision = match (group, copy.status) {
        (GroupState::Unreachable, _) => Decision::Wait,
        (GroupState::Live(Exclusion::Pending), _) => compare(copy, evidence, Decision::Wait),
        (GroupState::Live(Exclusion::Complete { forced }), _) => {
            decide_for_live_group(copy, evidence, forced)
        }
        (GroupState::Live(Exclusion::Unknown) | GroupState::Ended, _)
        | (GroupState::Unlisted, CopyStatus::Redundant)
        | (_, CopyStatus::Removed) => compare(copy, evidence, report(copy, evidence)),
        (GroupState::Lost, _) => Decision::Merge(Lineage::Lost),
        (GroupState::Unlisted, CopyStatus::Later) => {
            match merge_if_present(copy, evidence, Lineage::Unconfirmed) {
                Decision::Report(_) => report(copy, evidence),
                decision => decision,
            }
        }
        (GroupState::Unlisted, _) => Decision::Merge(Lineage::Unconfirmed),
    };
    match (decision, copy.commit) {
        (Decision::Merge(lineage), Some(commit)) if commit.needs_witness(lineage) => {
            match evidence.is_commit_witnessed {
                None => Decision::Need(Fact::Witnesses),
                Some(true) => decision,
                Some(false) => compare(copy, evidence, Decision::Report(ConflictCause::RolledBack)),
            }
        }
        _ => decision,
    }
}

/// Decides for a group that has removed the node, and has named the forced changes that excluded it.
fn decide_for_live_group(
    copy: FormerCopy<'_>,
    evidence: &Evidence,
    forced: &[Configuration],
) -> Decision {
    let Some(change) = forced.iter().rfind(|change| is_forced(copy.id, change)) else {
        return match (copy.commit, evidence.home) {
            (None, _) | (_, Some(HomeValue::Absent)) => Decision::Discard,
            _ => compare(copy, evidence, Decision::Report(ConflictCause::RolledBack)),
        };
    };
    let has_survivor = change.old.as_ref().is_some_and(|old| {
        old.layout().replicas(copy.id).iter().any(|node| !old.lost.contains(node))
    });
    // A delete of such an object is remembered for a day.
    let written_at = hlc::to_wall(copy.value.version().unwrap_or_default());
    if has_survivor && written_at.0.saturating_add(RECORD_TTL_MS) <= evidence.now.0 {
        merge_if_present(copy, evidence, Lineage::Excluded)
    } else {
        Decision::Merge(Lineage::Excluded)
    }
}

/// Merges the copy, unless that would create an object that may have been deleted.
fn merge_if_present(copy: FormerCopy<'_>, evidence: &Evidence, lineage: Lineage) -> Decision {
    match evidence.home {
        _ if copy.value.live(evidence.now).is_none() => Decision::Merge(lineage),
        None => Decision::Need(Fact::Home),
        Some(HomeValue::Absent) => Decision::Report(ConflictCause::Outdated),
        Some(HomeValue::Present(_) | HomeValue::Unrecoverable) => Decision::Merge(lineage),
    }
}

/// Decides for a copy that must not change its home: `if_newer` applies unless the home has as much.
fn compare(copy: FormerCopy<'_>, evidence: &Evidence, if_newer: Decision) -> Decision {
    match evidence.home {
        None => Decision::Need(Fact::Home),
        Some(HomeValue::Present(found)) if Some(found) >= copy.value.version() => Decision::Discard,
        Some(HomeValue::Absent) if copy.value.live(evidence.now).is_none() => Decision::Discard,
        // The home has no value that the copy could replace.
        Some(HomeValue::Unrecoverable) => Decision::Merge(Lineage::Excluded),
        Some(HomeValue::Present(_) | HomeValue::Absent) => if_newer,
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
