//! The versions that this node has recently written, for read-your-writes.
//!
//! The majority that stores a write need not include the replica of a fast read, even if that is this
//! node. A transaction also responds before its values are applied. Fast operations compare what they
//! find with these versions, and use a quorum if it is older.

use hashlink::LruCache;

use super::Found;
use crate::model::{
    change::Written,
    object::{ObjectId, Version},
    time::MonotonicUs,
};

/// The maximum number of objects tracked.
const CAPACITY: usize = 16_384;
/// How long a write is tracked. After a transaction's delete, the object's next creation looks stale too.
pub const RETENTION_US: u64 = 10_000_000;

#[derive(Debug)]
pub(super) struct RecentWrites {
    /// Each object's last write, and when the entry expires.
    writes: LruCache<ObjectId, (LastWrite, MonotonicUs)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastWrite {
    Stored(Version),
    /// A delete, with an upper bound of its version if one is known.
    Removed(Option<Version>),
}

impl LastWrite {
    /// The version never decreases, because a replay reports an old one.
    fn followed_by(self, written: Written) -> Self {
        match (self, written.version()) {
            (Self::Stored(earlier), Some(version)) => Self::Stored(earlier.max(version)),
            (_, version) => version.map_or(Self::Removed(None), Self::Stored),
        }
    }

    /// Returns whether a replica's value, or its tombstone, shows this write or a later one.
    fn is_visible(self, Found { version: found, is_live }: Found) -> bool {
        match self {
            Self::Stored(version) => found >= Some(version),
            Self::Removed(bound) => !is_live || bound.is_some() && found > bound,
        }
    }
}

impl Default for RecentWrites {
    fn default() -> Self {
        Self { writes: LruCache::new(CAPACITY) }
    }
}

impl RecentWrites {
    pub fn record(&mut self, id: ObjectId, written: Written, now: MonotonicUs) {
        let before = self.writes.peek(&id).map_or(LastWrite::Removed(None), |(write, _)| *write);
        self.writes.insert(id, (before.followed_by(written), now.plus_us(RETENTION_US)));
    }

    /// Records that the object's last write, if it is a delete, precedes every version above `bound`.
    pub fn bound_delete(&mut self, id: &ObjectId, bound: Version) {
        if let Some((LastWrite::Removed(known), _)) = self.writes.peek_mut(id) {
            *known = Some(bound);
        }
    }

    /// Replaces an entry's write by a later one that a quorum has. The entry keeps its expiry.
    pub fn supersede(&mut self, id: &ObjectId, written: Written) {
        if let Some((write, _)) = self.writes.peek_mut(id) {
            *write = write.followed_by(written);
        }
    }

    /// Returns whether a replica's value, or its tombstone, may be older than the object's last write.
    pub fn is_missed_by(&self, id: &ObjectId, found: Found, now: MonotonicUs) -> bool {
        self.get(id, now).is_some_and(|write| !write.is_visible(found))
    }

    /// Returns whether the object's last write is a delete.
    pub fn is_deleted(&self, id: &ObjectId, now: MonotonicUs) -> bool {
        matches!(self.get(id, now), Some(LastWrite::Removed(_)))
    }

    fn get(&self, id: &ObjectId, now: MonotonicUs) -> Option<LastWrite> {
        self.writes.peek(id).filter(|(_, until)| now < *until).map(|(write, _)| *write)
    }

    /// Stops tracking an object.
    pub fn forget(&mut self, id: &ObjectId) {
        self.writes.remove(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_the_last_write_until_it_expires_or_is_forgotten() {
        let (mut commits, id) = (RecentWrites::default(), ObjectId::parse("a").unwrap());
        let ([old, new], now) = ([1, 2].map(|time| Version { time, node: 1 }), MonotonicUs(5));
        for version in [new, old] {
            commits.record(id.clone(), Written::Stored { version, created: false }, now);
        }
        let found = |version, is_live| Found { version, is_live };
        let put = commits.get(&id, now).unwrap();
        assert!(put.is_visible(found(Some(new), true)) && put.is_visible(found(Some(new), false)));
        assert!(!put.is_visible(found(Some(old), true)) && !put.is_visible(found(None, false)));

        commits.supersede(&id, Written::Removed);
        let delete = commits.get(&id, now).unwrap();
        assert!(
            delete.is_visible(found(None, false)) && !delete.is_visible(found(Some(new), true))
        );
        commits.bound_delete(&id, old);
        let delete = commits.get(&id, now).unwrap();
        assert!(
            delete.is_visible(found(Some(new), true)) && !delete.is_visible(found(Some(old), true))
        );
        assert_eq!(commits.get(&id, now.plus_us(RETENTION_US)), None);
        commits.forget(&id);
        assert_eq!(commits.get(&id, now), None);
    }
}
