//! What a node remembers of other groups' objects: their homes and, for objects that it has moved recently, their
//! existence and position.
//!
//! With it, an object that is moved repeatedly is looked up once, each move goes straight to its
//! home, and a client reads back the position that it set.
//!
//! Entries may be stale. The home itself confirms ownership; existence is trusted for a few
//! seconds.

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
};

use bytes::Bytes;
use hashlink::LruCache;
use nomad_core::{
    home::{GroupName, hints::HomeHints},
    model::{
        object::{Object, ObjectId},
        position::ObjectPosition,
        time::MonotonicUs,
    },
};
use nomad_ports::Clock;
use parking_lot::Mutex;

/// The maximum number of objects whose existence is cached.
const CAPACITY: usize = 16_384;
/// The time for which an object is assumed to still exist. A move of an object deleted in that time
/// is accepted and has no effect.
const PRESENCE_TTL_US: u64 = 5_000_000;

/// The cache. Cheap to clone.
#[derive(Clone)]
pub struct LocationCache {
    hints: Arc<Mutex<HomeHints>>,
    seen: Arc<Mutex<LruCache<ObjectId, SeenObject>>>,
    clock: Arc<dyn Clock>,
}

struct SeenObject {
    /// The object without its value.
    object: Object,
    /// When it was known to exist.
    at: MonotonicUs,
}

impl LocationCache {
    pub fn new(clock: &Arc<dyn Clock>, hint_bytes_max: u64) -> Self {
        let hints = HomeHints::new(hint_bytes_max, RandomState::new().hash_one(0));
        Self {
            hints: Arc::new(Mutex::new(hints)),
            seen: Arc::new(Mutex::new(LruCache::new(CAPACITY))),
            clock: Arc::clone(clock),
        }
    }

    /// Returns the other group in which the object was last found.
    pub fn home(&self, id: &ObjectId) -> Option<GroupName> {
        self.hints.lock().get(id)
    }

    /// Records an object's home; `None` if that is this node's group, or if it has none.
    pub(super) fn set_home(&self, id: &ObjectId, home: Option<&GroupName>) {
        match home {
            Some(home) => self.hints.lock().insert(id, home),
            None => self.hints.lock().remove(id),
        }
    }

    /// Records that an object exists.
    pub(super) fn insert(&self, object: &Object) {
        let bare = Object { value: Bytes::new(), checksum: None, ..object.clone() };
        let seen = SeenObject { object: bare, at: self.clock.monotonic() };
        self.seen.lock().insert(object.id.clone(), seen);
    }

    /// Records a move by this node that the object's home has accepted.
    pub fn update_position(&self, id: &ObjectId, position: ObjectPosition) {
        if let Some(SeenObject { object, at }) = self.seen.lock().get_mut(id) {
            let before = object.position.take();
            object.position = ObjectPosition::newer(before, Some(Box::new(position)));
            *at = self.clock.monotonic();
        }
    }

    /// Evicts what is known of an object, apart from its home.
    pub fn forget_object(&self, id: &ObjectId) {
        self.seen.lock().remove(id);
    }

    /// Returns an object without its value, if it was recently known to exist.
    pub fn recent(&self, id: &ObjectId) -> Option<Object> {
        let mut seen = self.seen.lock();
        let SeenObject { object, at } = seen.get(id)?;
        let is_fresh = self.clock.monotonic().since(*at) < PRESENCE_TTL_US;
        is_fresh.then(|| object.clone())
    }

    /// Returns the object's last known position.
    pub fn position(&self, id: &ObjectId) -> Option<Box<ObjectPosition>> {
        self.seen.lock().peek(id)?.object.position.clone()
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
            (LocationCache::new(&clock, 0), ObjectId::parse("a").unwrap(), GroupName::from("x"));
        cache.update_position(&id, position(&id, 1));
        assert_eq!((cache.recent(&id), cache.position(&id)), (None, None));
        let object = Object {
            position: Some(Box::new(position(&id, 5))),
            ..Object::plain(id.clone(), "large".into(), version(5), UnixSecs(1))
        };
        cache.insert(&object.with_checksum());
        cache.set_home(&id, Some(&home));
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
        cache.forget_object(&id);
        assert_eq!((cache.position(&id), cache.home(&id)), (None, Some(home)));
    }
}
