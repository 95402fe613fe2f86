//! Read-your-writes and monotonic reads at one node: decides whether a value that was found without a quorum is new enough.
//!
//! Invariant: no record is needed for safety. Each is limited in number or in time, and a safe operation uses none.

mod bounds;
mod recent_writes;

pub use self::{bounds::ReadBound, recent_writes::RETENTION_US};
use self::{bounds::ReadBounds, recent_writes::RecentWrites};
use crate::model::{
    change::Written,
    object::{ObjectId, Version},
    time::{MonotonicUs, UnixMs},
};

/// What a replica or a copy has of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    /// That of the object or of its tombstone.
    pub version: Option<Version>,
    pub is_live: bool,
}

/// The recent writes of this node that a value does not show.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Missed {
    /// A transaction's write. A quorum has it.
    pub commit: bool,
    /// Another write. A quorum or this node's outbox has it.
    pub write: bool,
}

/// Whether a fast write or a live move may be evaluated against a value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Freshness {
    #[default]
    Current,
    /// It is stale if a quorum has another value. Without a quorum it counts as current, because fast writes continue then.
    Suspect,
    /// It precedes a transaction of this node.
    Stale,
}

/// What this node has shown to its clients.
#[derive(Debug, Default)]
pub struct Session {
    /// The writes of transactions.
    commits: RecentWrites,
    /// The other writes, which would evict those.
    writes: RecentWrites,
    bounds: ReadBounds,
}

impl Session {
    pub fn on_committed(&mut self, id: ObjectId, written: Written, now: MonotonicUs) {
        self.commits.record(id, written, now);
    }

    /// Records any other write. `latest` returns a version that no earlier write exceeds.
    pub fn on_written(
        &mut self,
        id: &ObjectId,
        written: Written,
        now: MonotonicUs,
        latest: impl FnOnce() -> Version,
    ) {
        self.writes.record(id.clone(), written, now);
        // Another member may create the object again, in its outbox.
        if written == Written::Removed {
            self.writes.bound_delete(id, latest());
        }
    }

    /// Records a write that has gone into the outbox over the version `seen`. Unless this node is sure to be a replica, the write
    /// leaves its disk once it is delivered.
    pub fn on_queued(
        &mut self,
        id: &ObjectId,
        written: Written,
        seen: Option<Version>,
        stays_here: bool,
    ) {
        // A quorum does not show this write yet.
        self.commits.forget(id);
        if !stays_here {
            self.bounds.record_write(id, written, seen);
        }
    }

    /// Records that a quorum has a write which follows any transaction's. The replicas that lag lack that write too.
    pub fn on_chosen(&mut self, id: &ObjectId, written: Written) {
        self.commits.supersede(id, written);
    }

    /// Records that no quorum has confirmed a write. Fast reads continue without one, so the next read must not wait again.
    pub fn on_unconfirmed(&mut self, id: &ObjectId) {
        self.writes.forget(id);
    }

    /// Records that a read has returned a version which this node's own replica lacks.
    pub fn on_read_ahead(&mut self, id: &ObjectId, version: Version) {
        self.bounds.record_read(id, version);
    }

    /// Records the result of a read from another group that began at `began`.
    pub fn on_remote_read(&mut self, id: &ObjectId, found: Found, began: UnixMs) {
        self.bounds.record_remote_read(id, found, began);
    }

    pub fn bound(&self, id: &ObjectId) -> Option<ReadBound> {
        self.bounds.bound(id)
    }

    /// Returns whether a value that does not come from the object's home is new enough.
    pub fn admits(&self, id: &ObjectId, found: Found) -> bool {
        self.bounds.admits(id, found)
    }

    pub fn missed_by(&self, id: &ObjectId, found: Found, now: MonotonicUs) -> Missed {
        Missed {
            commit: self.commits.is_missed_by(id, found, now),
            write: self.writes.is_missed_by(id, found, now),
        }
    }

    /// Returns whether a transaction has deleted an object, which the local replica may still have.
    pub fn is_deleted_by_commit(&self, id: &ObjectId, now: MonotonicUs) -> bool {
        self.commits.is_deleted(id, now)
    }

    /// `is_needed` says whether the write's result [depends on](crate::model::change::Change::depends_on) the value.
    pub fn freshness(
        &self,
        id: &ObjectId,
        found: Found,
        is_needed: bool,
        now: MonotonicUs,
    ) -> Freshness {
        // After a delete, a put's response must say that it creates.
        let is_needed = is_needed || found.is_live && self.writes.is_deleted(id, now);
        match self.missed_by(id, found, now) {
            Missed { commit: true, .. } => Freshness::Stale,
            Missed { write: true, .. } if is_needed => Freshness::Suspect,
            Missed { .. } => Freshness::Current,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_value_is_stale_after_a_transaction_and_suspect_after_another_write() {
        let (id, now) = (ObjectId::parse("a").unwrap(), MonotonicUs(1));
        let [old, new] = [1, 2].map(|time| Version { time, node: 1 });
        let live = |version| Found { version: Some(version), is_live: true };
        let stored = Written::Stored { version: new, created: false };

        let mut session = Session::default();
        session.on_written(&id, stored, now, || new);
        assert_eq!(session.freshness(&id, live(old), true, now), Freshness::Suspect);
        assert_eq!(session.freshness(&id, live(old), false, now), Freshness::Current);
        assert_eq!(session.freshness(&id, live(new), true, now), Freshness::Current);
        session.on_written(&id, Written::Removed, now, || new);
        assert_eq!(session.freshness(&id, live(new), false, now), Freshness::Suspect);
        session.on_unconfirmed(&id);
        assert_eq!(session.freshness(&id, live(new), true, now), Freshness::Current);

        session.on_committed(id.clone(), stored, now);
        assert_eq!(session.freshness(&id, live(old), false, now), Freshness::Stale);
        session.on_queued(&id, stored, Some(old), false);
        assert_eq!(session.missed_by(&id, live(old), now), Missed::default());
        assert!(!session.admits(&id, live(old)) && session.admits(&id, live(new)));
    }
}
