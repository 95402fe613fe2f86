//! Versions that this node has told its clients of, and does not have on its disk: its fast writes to objects that other members keep, and
//! what it has read from others while its own replica lags. A client is not to get anything older here, and a replica may lack a write for a
//! moment after a quorum has it. Known while the node runs, and for the last ones.

use std::sync::Arc;

use hashlink::LruCache;
use nomad_actors::shared::local_read::Fetched;
use nomad_core::model::{
    change::Written,
    object::{ObjectId, Version},
};
use parking_lot::Mutex;

/// The most objects that are remembered.
const CAPACITY: usize = 4_096;

/// What a reader has to be shown at least.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadBound {
    /// This version, or a newer one.
    AtLeast(Version),
    /// Something newer than this version: it was deleted.
    Above(Version),
}

impl ReadBound {
    fn version(self) -> Version {
        let (Self::AtLeast(version) | Self::Above(version)) = self;
        version
    }

    /// Tells whether what a replica has is new enough.
    pub fn is_met_by(self, fetched: &Fetched) -> bool {
        let found = fetched.version();
        match self {
            Self::AtLeast(version) => found >= Some(version),
            Self::Above(version) => found > Some(version),
        }
    }
}

/// What is remembered: the objects that were noted last. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SessionGuarantees(Arc<Mutex<LruCache<ObjectId, ReadBound>>>);

impl Default for SessionGuarantees {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(LruCache::new(CAPACITY))))
    }
}

impl SessionGuarantees {
    /// Notes a write. `seen` is the version that was there before; a deletion has none of its own to be told by. Writes that
    /// end at the same time may be noted in either order: a bound never falls.
    pub fn record_write(&self, id: &ObjectId, written: Written, seen: Option<Version>) {
        let mut remembered = self.0.lock();
        let before = remembered.peek(id).copied();
        let newest = before.map(ReadBound::version);
        let bound = match (written, before) {
            (Written::Removed, _) => ReadBound::Above(seen.max(newest).unwrap_or_default()),
            (Written::Stored { version, .. }, Some(before)) if Some(version) <= newest => before,
            (Written::Stored { version, .. }, _) => ReadBound::AtLeast(version),
        };
        remembered.insert(id.clone(), bound);
    }

    /// Notes that a reader was shown this version.
    pub fn record_read(&self, id: &ObjectId, version: Version) {
        self.record_write(id, Written::Stored { version, created: false }, None);
    }

    /// Returns what a reader of the object has to be shown at least.
    pub fn bound(&self, id: &ObjectId) -> Option<ReadBound> {
        self.0.lock().peek(id).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Version = Version { time: 1, node: 1 };
    const NEW: Version = Version { time: 2, node: 1 };

    #[test]
    fn bound_requires_own_write_or_newer_than_delete() {
        let (writes, id) = (SessionGuarantees::default(), ObjectId::parse("a").unwrap());
        assert_eq!(writes.bound(&id), None);
        writes.record_write(&id, Written::Stored { version: NEW, created: false }, Some(OLD));
        let bound = writes.bound(&id).unwrap();
        assert!(bound.is_met_by(&Fetched::Gone(NEW)) && !bound.is_met_by(&Fetched::Gone(OLD)));
        assert!(!bound.is_met_by(&Fetched::Nothing));
        writes.record_write(&id, Written::Removed, Some(NEW));
        assert!(!writes.bound(&id).unwrap().is_met_by(&Fetched::Gone(NEW)));
    }

    #[test]
    fn bound_never_decreases() {
        let (writes, id) = (SessionGuarantees::default(), ObjectId::parse("a").unwrap());
        let stored = |version| Written::Stored { version, created: false };
        writes.record_write(&id, stored(NEW), None);
        writes.record_write(&id, stored(OLD), None);
        assert_eq!(writes.bound(&id), Some(ReadBound::AtLeast(NEW)));
        // The deletion had seen something older than what this node wrote last.
        writes.record_write(&id, Written::Removed, Some(OLD));
        assert_eq!(writes.bound(&id), Some(ReadBound::Above(NEW)));
        writes.record_write(&id, stored(NEW), None);
        assert_eq!(writes.bound(&id), Some(ReadBound::Above(NEW)));
    }

    #[test]
    fn rewrite_refreshes_lru_position() {
        let writes = SessionGuarantees::default();
        let id = |n: usize| ObjectId::parse(&n.to_string()).unwrap();
        let record_write =
            |n| writes.record_write(&id(n), Written::Stored { version: NEW, created: true }, None);
        (0..CAPACITY).for_each(record_write);
        record_write(0);
        record_write(CAPACITY);
        assert_eq!(writes.bound(&id(0)), Some(ReadBound::AtLeast(NEW)));
        assert_eq!(writes.bound(&id(1)), None);
    }

    #[test]
    fn oldest_bound_is_evicted_at_capacity() {
        let writes = SessionGuarantees::default();
        let id = |n: usize| ObjectId::parse(&n.to_string()).unwrap();
        for n in 0..=CAPACITY {
            writes.record_write(&id(n), Written::Stored { version: NEW, created: true }, None);
        }
        assert_eq!(writes.bound(&id(0)), None);
        assert_eq!(writes.bound(&id(1)), Some(ReadBound::AtLeast(NEW)));
    }
}
