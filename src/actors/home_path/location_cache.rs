//! An LRU cache of recently used objects of other groups: their homes and, for objects that this
//! node has moved, their existence and position.
//!
//! With it, an object that is moved repeatedly is looked up once, each move goes straight to its
//! home, and a client reads back the position that it set.
//!
//! Entries may be stale. The home itself confirms ownership; existence is trusted for a few
//! seconds.

use std::sync::Arc;

use bytes::Bytes;
use hashlink::LruCache;
use nomad_core::{
    home::GroupName,
    model::{
        object::{Object, ObjectId},
        position::ObjectPosition,
        time::MonotonicUs,
    },
};
use nomad_ports::Clock;
use parking_lot::Mutex;

/// The maximum number of cached objects.
const CAPACITY: usize = 16_384;
/// The time for which an object is assumed to still exist. A move of an object deleted in that time
/// is accepted and has no effect.
const PRESENCE_TTL_US: u64 = 5_000_000;

/// The cache. Cheap to clone.
#[derive(Clone)]
pub struct LocationCache {
    known: Arc<Mutex<LruCache<ObjectId, CachedLocation>>>,
    clock: Arc<dyn Clock>,
}

struct CachedLocation {
    home: GroupName,
    /// The object without its value, and the time at which it was known to exist.
    seen: Option<(Object, MonotonicUs)>,
}

impl LocationCache {
    pub fn new(clock: &Arc<dyn Clock>) -> Self {
        let known = Arc::new(Mutex::new(LruCache::new(CAPACITY)));
        Self { known, clock: Arc::clone(clock) }
    }

    /// Returns whether the object's cached home is a group other than `group`.
    pub fn is_remote(&self, id: &ObjectId, group: &GroupName) -> bool {
        self.known.lock().peek(id).is_some_and(|known| known.home != *group)
    }

    /// Returns the object's cached home.
    pub fn home(&self, id: &ObjectId) -> Option<GroupName> {
        self.known.lock().peek(id).map(|known| Arc::clone(&known.home))
    }

    /// Records an object's home.
    pub fn set_home(&self, id: &ObjectId, home: GroupName) {
        let mut known = self.known.lock();
        match known.get_mut(id) {
            Some(known) => known.home = home,
            None => drop(known.insert(id.clone(), CachedLocation { home, seen: None })),
        }
    }

    /// Records that an object exists.
    pub fn insert(&self, object: &Object, home: GroupName) {
        let bare = Object { value: Bytes::new(), checksum: None, ..object.clone() };
        let known = CachedLocation { home, seen: Some((bare, self.clock.monotonic())) };
        self.known.lock().insert(object.id.clone(), known);
    }

    /// Records a move by this node that the object's home has accepted.
    pub fn update_position(&self, id: &ObjectId, position: ObjectPosition) {
        let mut known = self.known.lock();
        let seen = known.get_mut(id).and_then(|known| known.seen.as_mut());
        if let Some((object, at)) = seen {
            let before = object.position.take();
            object.position = ObjectPosition::newer(before, Some(Box::new(position)));
            *at = self.clock.monotonic();
        }
    }

    /// Evicts what is known of an object, apart from its home.
    pub fn forget_object(&self, id: &ObjectId) {
        if let Some(known) = self.known.lock().peek_mut(id) {
            known.seen = None;
        }
    }

    /// Evicts an object that may no longer exist.
    pub fn forget(&self, id: &ObjectId) {
        self.known.lock().remove(id);
    }

    /// Returns an object without its value, if it was recently known to exist.
    pub fn recent(&self, id: &ObjectId) -> Option<Object> {
        let mut known = self.known.lock();
        let (object, at) = known.get(id)?.seen.as_ref()?;
        let is_fresh = self.clock.monotonic().since(*at) < PRESENCE_TTL_US;
        is_fresh.then(|| object.clone())
    }

    /// Returns the object's last known position.
    pub fn position(&self, id: &ObjectId) -> Option<Box<ObjectPosition>> {
        self.known.lock().peek(id)?.seen.as_ref()?.0.position.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::model::{
        object::Version,
        position::Spot,
        time::{UnixMs, UnixSecs},
    };
    use nomad_core::world::Position;
    use nomad_doubles::ManualClock;

    fn version(time: u64) -> Version {
        Version { time, node: 1 }
    }

    fn position(id: &ObjectId, time: u64) -> ObjectPosition {
        ObjectPosition::new(id, Some(Spot::of(Position { x: time as f64, y: 0.0 })), version(time))
    }

    #[test]
    fn moved_object_stays_cached_with_newest_position() {
        let manual = Arc::new(ManualClock::at(UnixMs(1_000)));
        let clock: Arc<dyn Clock> = Arc::clone(&manual) as _;
        let (cache, id, home) =
            (LocationCache::new(&clock), ObjectId::parse("a").unwrap(), GroupName::from("x"));
        cache.update_position(&id, position(&id, 1));
        assert_eq!((cache.recent(&id), cache.position(&id)), (None, None));
        let object = Object {
            position: Some(Box::new(position(&id, 5))),
            ..Object::plain(id.clone(), "large".into(), version(5), UnixSecs(1))
        };
        cache.insert(&object.with_checksum(), Arc::clone(&home));
        assert!(cache.is_remote(&id, &"y".into()) && !cache.is_remote(&id, &home));
        for time in [7, 6] {
            manual.advance_ms(PRESENCE_TTL_US / 1_000 - 1);
            cache.update_position(&id, position(&id, time));
        }
        let recent = cache.recent(&id).unwrap();
        assert!(recent.value.is_empty() && recent.is_intact());
        assert_eq!(recent.position, Some(Box::new(position(&id, 7))));
        manual.advance_ms(PRESENCE_TTL_US / 1_000);
        assert_eq!(cache.recent(&id), None);
        assert_eq!(
            cache.position(&id),
            Some(Box::new(position(&id, 7))),
            "the position outlives the ttl"
        );
        cache.forget(&id);
        assert!(cache.position(&id).is_none() && !cache.is_remote(&id, &"y".into()));
    }
}
