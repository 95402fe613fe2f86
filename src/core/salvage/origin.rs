//! The origin of a copy. It is stored as marks in the copy's version vector, so that it lasts as long
//! as the copy, and older releases can read the record.

use super::{CopyStatus, FormerCopy, IncludedVersions};
use crate::{
    model::{
        GroupName,
        node_id::NodeId,
        object::{ObjectId, Version},
    },
    register::{GroupVersionVector, Value},
};

/// The kinds of witness, by their names in a mark.
const WITNESS_NAMES: [(WitnessKind, &str); 3] = [
    (WitnessKind::Foreign, "foreign"),
    (WitnessKind::Local, "local"),
    (WitnessKind::Primary, "primary"),
];
/// The statuses that are stored, by their names in a mark.
const STATUS_NAMES: [(CopyStatus, &str); 5] = [
    (CopyStatus::First, "first"),
    (CopyStatus::Later, "later"),
    (CopyStatus::Lagging, "lagging"),
    (CopyStatus::Redundant, "redundant"),
    (CopyStatus::Removed, "removed"),
];

/// The membership in which a node has accepted a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub group: GroupName,
    /// The last epoch that the node has installed; 0 = unknown.
    pub epoch: u64,
    pub node: NodeId,
    pub status: CopyStatus,
}

pub(super) struct MarkedOrigin {
    pub origin: Origin,
    /// Whether the object has a newer position than the copy had.
    pub has_moved: bool,
}

/// An outbox entry whose copy is still to be decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedCopy {
    pub id: ObjectId,
    pub value: Value,
    pub origin: Origin,
    pub commit: Option<Commit>,
}

/// The other objects of a transaction of which a former member has a new value (transaction rule 14).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Commit {
    /// At most [`Commit::WITNESSES_MAX`], those of other groups first.
    pub witnesses: Vec<Witness>,
}

/// Another object of a transaction. If its version is its lock number, the transaction has committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Witness {
    pub id: ObjectId,
    pub lock: Version,
    pub kind: WitnessKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WitnessKind {
    /// A secondary that another group has locked.
    Foreign,
    /// A secondary of the former group.
    Local,
    /// The primary. The node has only a secondary's lock, and not the commit.
    Primary,
}

impl Witness {
    /// Returns whether the witness's value shows that the transaction has committed.
    pub fn confirms(&self, value: &Value) -> bool {
        value.version() == Some(self.lock)
    }
}

impl Commit {
    /// They share a version vector with the origin and the lineage.
    pub const WITNESSES_MAX: usize = 4;

    /// Returns whether a part of the transaction may have been rolled back: by another group, or by the
    /// members that a forced change has left.
    pub(super) fn needs_witness(&self, included: IncludedVersions) -> bool {
        let matters = |it: &Witness| {
            it.kind == WitnessKind::Foreign || included == IncludedVersions::Excluded
        };
        self.witnesses.iter().any(matters)
    }

    /// Returns whether the node does not know if the transaction has reached its commit.
    pub(super) fn is_pending(&self) -> bool {
        self.witnesses.iter().any(|it| it.kind == WitnessKind::Primary)
    }

    pub(super) fn mark(&self, group: &str, version_vector: &mut GroupVersionVector) {
        for Witness { id, lock, kind } in &self.witnesses {
            if let Some((_, name)) = WITNESS_NAMES.iter().find(|(it, _)| it == kind) {
                version_vector.add_mark(group, &format!("{name} {id}"), *lock);
            }
        }
    }

    fn find(group: &str, version_vector: &GroupVersionVector) -> Self {
        let marks = version_vector.marks().filter(|mark| mark.group == group);
        let witnesses = marks.filter_map(|mark| {
            let (name, id) = mark.text.split_once(' ')?;
            let (kind, _) = WITNESS_NAMES.iter().find(|(_, it)| *it == name)?;
            Some(Witness { id: ObjectId::parse(id).ok()?, lock: mark.version, kind: *kind })
        });
        Self { witnesses: witnesses.collect() }
    }
}

impl Origin {
    pub fn is_same_membership(&self, other: &Self) -> bool {
        self.group == other.group && self.node == other.node && self.epoch == other.epoch
    }

    /// Records this origin for `value`, with the time of its last change or move.
    pub(super) fn mark(&self, value: &Value, version_vector: &mut GroupVersionVector) {
        let changed_at = value.latest_version().unwrap_or_default().time;
        let Self { group, epoch, node, status } = self;
        let Some((_, status)) = STATUS_NAMES.iter().find(|(it, _)| it == status) else { return };
        let text = format!("{} {epoch} {node} {status} {changed_at}", GroupVersionVector::COPY);
        version_vector.add_mark(group, &text, value.version().unwrap_or_default());
    }

    /// Returns the origin of a value that has not changed since it was marked.
    pub(super) fn find(value: &Value, version_vector: &GroupVersionVector) -> Option<MarkedOrigin> {
        let marks = version_vector.marks().filter(|mark| Some(mark.version) == value.version());
        let origins = marks.filter_map(|mark| {
            let words: Vec<_> = mark.text.split(' ').collect();
            let [GroupVersionVector::COPY, epoch, node, status, changed_at] = words[..] else {
                return None;
            };
            let (status, _) = STATUS_NAMES.iter().find(|(_, name)| *name == status)?;
            let origin = Self {
                group: mark.group.into(),
                epoch: epoch.parse().ok()?,
                node: node.parse().ok()?,
                status: *status,
            };
            let has_moved = value.latest_version()?.time > changed_at.parse().ok()?;
            Some(MarkedOrigin { origin, has_moved })
        });
        origins.last()
    }

    /// Returns the version vector with which a copy is merged.
    pub fn included(
        &self,
        included: IncludedVersions,
        value: &Value,
        stored: &GroupVersionVector,
    ) -> GroupVersionVector {
        let mut version_vector = stored.without_marks_of(&self.group).without_removal();
        let version = value.version().unwrap_or_default();
        match included {
            IncludedVersions::Unconfirmed => self.mark(value, &mut version_vector),
            // A group that has stored the copy meanwhile has taken it for part of the lineage.
            IncludedVersions::Excluded => version_vector.forget(&self.group),
            IncludedVersions::Confirmed | IncludedVersions::Lost => {}
        }
        match included {
            IncludedVersions::Excluded => version_vector.observe_lost_member(&self.group, version),
            _ => version_vector.observe(&self.group, version),
        }
        version_vector
    }
}

impl QueuedCopy {
    /// Reads an entry in the outbox of `node`, a member of `group`; `None` if it needs no decision. A copy
    /// under its object's own key needs one again if the node is back in the copy's group.
    pub fn parse(
        node: NodeId,
        group: &str,
        key: &ObjectId,
        value: &Value,
        stored: &GroupVersionVector,
    ) -> Option<Self> {
        let marked = Origin::find(value, stored);
        let is_back = marked.as_ref().is_some_and(|it| *it.origin.group == *group && !it.has_moved);
        let id = key.copied().or_else(|| key.committed()).or(is_back.then(|| key.clone()))?;
        // Release 0.3.0 has queued only commits, under the key of a copy and without a mark.
        let is_commit = key.committed().is_some() || marked.is_none();
        let mut origin = marked.map(|it| it.origin).unwrap_or_else(|| Origin {
            group: stored.last().cloned().unwrap_or_default(),
            epoch: 0,
            node,
            status: CopyStatus::First,
        });
        if stored.is_from_removed_member(value) {
            origin.status = origin.status.max(CopyStatus::Later);
        }
        let commit = is_commit.then(|| Commit::find(&origin.group, stored));
        Some(Self { value: value.clone().renamed(id.clone()), id, origin, commit })
    }

    pub fn as_copy(&self) -> FormerCopy<'_> {
        let Self { id, value, origin, commit } = self;
        FormerCopy { id, value, status: origin.status, commit: commit.as_ref() }
    }
}
