//! The lower bounds of what a read may return.
//!
//! Tracks the versions that this node has shown to clients but does not have on disk: its fast
//! writes to objects that it does not replicate, values read from others while its own replica
//! lags, and values read from other groups. A client must not get anything older here, although a
//! replica or a published copy may briefly lack a write that a quorum has. The bounds are held in
//! memory, for recent objects only.

use hashlink::LruCache;

use super::Found;
use crate::model::{
    change::Written,
    hlc,
    object::{ObjectId, Version},
    time::UnixMs,
};

/// The maximum number of objects tracked.
const CAPACITY: usize = 4_096;

/// A lower bound on the version that a read may return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadBound {
    /// This version, or a newer one.
    AtLeast(Version),
    /// Newer than this version, which was deleted.
    Above(Version),
}

impl ReadBound {
    fn version(self) -> Version {
        let (Self::AtLeast(version) | Self::Above(version)) = self;
        version
    }

    /// Returns whether a replica's value satisfies the bound.
    pub fn is_met_by(self, Found { version: found, .. }: Found) -> bool {
        match self {
            Self::AtLeast(version) => found >= Some(version),
            Self::Above(version) => found > Some(version),
        }
    }
}

/// What a read from another group has returned.
#[derive(Debug, Clone, Copy)]
enum LastRead {
    Version(Version),
    /// The object did not exist at this time. The home does not report the version of a deletion.
    Absent(UnixMs),
}

impl LastRead {
    fn rank(self) -> (UnixMs, Option<Version>) {
        match self {
            Self::Version(version) => (hlc::to_wall(version), Some(version)),
            Self::Absent(at) => (at, None),
        }
    }
}

/// LRU caches of read bounds by object.
#[derive(Debug)]
pub(super) struct ReadBounds {
    bounds: LruCache<ObjectId, ReadBound>,
    /// Separate, so that many reads do not evict the bound of a write.
    remote_reads: LruCache<ObjectId, LastRead>,
}

impl Default for ReadBounds {
    fn default() -> Self {
        Self { bounds: LruCache::new(CAPACITY), remote_reads: LruCache::new(CAPACITY) }
    }
}

impl ReadBounds {
    /// Records a write. `seen` is the previous version, which bounds a deletion, since that reports
    /// no version of its own. Concurrent writes may be recorded in either order: a bound never
    /// decreases.
    pub fn record_write(&mut self, id: &ObjectId, written: Written, seen: Option<Version>) {
        let before = self.bounds.peek(id).copied();
        let newest = before.map(ReadBound::version);
        let bound = match (written.version(), before) {
            (None, _) => ReadBound::Above(seen.max(newest).unwrap_or_default()),
            (Some(version), Some(before)) if Some(version) <= newest => before,
            (Some(version), _) => ReadBound::AtLeast(version),
        };
        self.bounds.insert(id.clone(), bound);
    }

    /// Records that a read returned this version.
    pub fn record_read(&mut self, id: &ObjectId, version: Version) {
        self.record_write(id, Written::Stored { version, created: false }, None);
    }

    pub fn bound(&self, id: &ObjectId) -> Option<ReadBound> {
        self.bounds.peek(id).copied()
    }

    /// Records the result of a read from another group that began at `began`.
    pub fn record_remote_read(&mut self, id: &ObjectId, found: Found, began: UnixMs) {
        let read = found.version.map_or(LastRead::Absent(began), LastRead::Version);
        // Concurrent reads may be recorded in either order.
        let before =
            self.remote_reads.peek(id).copied().filter(|before| before.rank() > read.rank());
        self.remote_reads.insert(id.clone(), before.unwrap_or(read));
    }

    /// Returns whether a value that does not come from the object's home is new enough.
    pub fn admits(&self, id: &ObjectId, found: Found) -> bool {
        let is_monotonic = match (self.remote_reads.peek(id), found) {
            (Some(LastRead::Version(version)), _) => found.version >= Some(*version),
            (Some(LastRead::Absent(at)), Found { version: Some(version), is_live: true }) => {
                hlc::to_wall(version) >= *at
            }
            (Some(LastRead::Absent(_)) | None, _) => true,
        };
        is_monotonic && self.bound(id).is_none_or(|bound| bound.is_met_by(found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Version = Version { time: 1, node: 1 };
    const NEW: Version = Version { time: 2, node: 1 };
    const NOTHING: Found = Found { version: None, is_live: false };

    fn gone(version: Version) -> Found {
        Found { version: Some(version), is_live: false }
    }

    #[test]
    fn bound_requires_own_write_or_newer_than_delete() {
        let (mut writes, id) = (ReadBounds::default(), ObjectId::parse("a").unwrap());
        assert_eq!(writes.bound(&id), None);
        writes.record_write(&id, Written::Stored { version: NEW, created: false }, Some(OLD));
        let bound = writes.bound(&id).unwrap();
        assert!(bound.is_met_by(gone(NEW)) && !bound.is_met_by(gone(OLD)));
        assert!(!bound.is_met_by(NOTHING));
        writes.record_write(&id, Written::Removed, Some(NEW));
        assert!(!writes.bound(&id).unwrap().is_met_by(gone(NEW)));
    }

    #[test]
    fn bound_never_decreases() {
        let (mut writes, id) = (ReadBounds::default(), ObjectId::parse("a").unwrap());
        let stored = |version| Written::Stored { version, created: false };
        writes.record_write(&id, stored(NEW), None);
        writes.record_write(&id, stored(OLD), None);
        assert_eq!(writes.bound(&id), Some(ReadBound::AtLeast(NEW)));
        // The deletion saw an older version than this node's last write.
        writes.record_write(&id, Written::Removed, Some(OLD));
        assert_eq!(writes.bound(&id), Some(ReadBound::Above(NEW)));
        writes.record_write(&id, stored(NEW), None);
        assert_eq!(writes.bound(&id), Some(ReadBound::Above(NEW)));
    }

    #[test]
    fn copy_older_than_the_last_remote_read_is_not_admitted() {
        let (mut session, id) = (ReadBounds::default(), ObjectId::parse("a").unwrap());
        let live =
            |ms: u64| Found { version: Some(Version { time: ms << 16, node: 1 }), is_live: true };
        for ms in [20, 10] {
            session.record_remote_read(&id, live(ms), UnixMs(25));
        }
        assert!(session.admits(&id, live(20)) && !session.admits(&id, live(19)));
        session.record_remote_read(&id, NOTHING, UnixMs(30));
        assert!(!session.admits(&id, live(20)), "the object was deleted since");
        assert!(session.admits(&id, gone(OLD)) && session.admits(&id, live(30)));
    }

    #[test]
    fn rewrite_refreshes_lru_position() {
        let mut writes = ReadBounds::default();
        let id = |n: usize| ObjectId::parse(&n.to_string()).unwrap();
        let mut record_write =
            |n| writes.record_write(&id(n), Written::Stored { version: NEW, created: true }, None);
        (0..CAPACITY).for_each(&mut record_write);
        record_write(0);
        record_write(CAPACITY);
        assert_eq!(writes.bound(&id(0)), Some(ReadBound::AtLeast(NEW)));
        assert_eq!(writes.bound(&id(1)), None);
    }

    #[test]
    fn oldest_bound_is_evicted_at_capacity() {
        let mut writes = ReadBounds::default();
        let id = |n: usize| ObjectId::parse(&n.to_string()).unwrap();
        for n in 0..=CAPACITY {
            writes.record_write(&id(n), Written::Stored { version: NEW, created: true }, None);
        }
        assert_eq!(writes.bound(&id(0)), None);
        assert_eq!(writes.bound(&id(1)), Some(ReadBound::AtLeast(NEW)));
    }
}
