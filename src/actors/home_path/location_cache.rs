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
        hlc,
        object::{Object, ObjectId},
        position::ObjectPosition,
        time::MonotonicUs,
    },
};
use nomad_ports::Clock;
use parking_lot::Mutex;

/// The maximum number of objects whose existence is cached, and of positions.
const CAPACITY: usize = 16_384;
/// The time for which an object is assumed to still exist. A move of an object deleted in that time
/// is accepted and has no effect.
const PRESENCE_TTL_US: u64 = 5_000_000;

/// The cache. Cheap to clone.
#[derive(Clone)]
pub struct LocationCache {
    hints: Arc<Mutex<HomeHints>>,
    seen: Arc<Mutex<LruCache<ObjectId, SeenObject>>>,
    /// The positions that this node has set. A safe move needs no lookup, so `seen` may lack the object.
    moved: Arc<Mutex<LruCache<ObjectId, Box<ObjectPosition>>>>,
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
            moved: Arc::new(Mutex::new(LruCache::new(CAPACITY))),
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
        if let Some(seen) = self.seen.lock().get_mut(id) {
            seen.at = self.clock.monotonic();
        }
        let mut moved = self.moved.lock();
        if moved.peek(id).is_none_or(|before| before.version < position.version) {
            moved.insert(id.clone(), Box::new(position));
        }
    }

    /// Evicts what is known of an object, apart from its home.
    pub fn forget_object(&self, id: &ObjectId) {
        self.seen.lock().remove(id);
        self.moved.lock().remove(id);
    }

    /// Returns an object without its value, if it was recently known to exist.
    pub fn recent(&self, id: &ObjectId) -> Option<Object> {
        let mut seen = self.seen.lock();
        let SeenObject { object, at } = seen.get(id)?;
        let is_fresh = self.clock.monotonic().since(*at) < PRESENCE_TTL_US;
        is_fresh.then(|| self.with_own_move(object.clone()))
    }

    /// Applies this node's last move to an object whose fetched position may be older.
    pub fn with_own_move(&self, object: Object) -> Object {
        // Another node may have deleted the moved object, and created this one.
        let is_of_object = |moved: &ObjectPosition| {
            object.position.is_some() || hlc::to_wall(moved.version).secs() >= object.creation_time
        };
        let moved = self.moved.lock().peek(&object.id).filter(|it| is_of_object(it)).cloned();
        Object { position: ObjectPosition::newer(object.position, moved), ..object }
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
        assert_eq!(cache.recent(&id), None);
        let object = Object {
            position: Some(Box::new(position(&id, 5))),
            ..Object::plain(id.clone(), "large".into(), version(5), UnixSecs(1))
        };
        cache.insert(&object.clone().with_checksum());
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
        let shown = || cache.with_own_move(object.clone()).position.unwrap().version;
        assert_eq!(shown(), version(7), "the position outlives the ttl");
        cache.forget_object(&id);
        assert_eq!((shown(), cache.home(&id)), (version(5), Some(home)));
    }

    #[test]
    fn move_without_a_lookup_is_shown_but_not_on_a_later_object() {
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::at(UnixMs(1_000)));
        let (cache, id) = (LocationCache::new(&clock, 0), ObjectId::parse("a").unwrap());
        let moved = position(&id, 5_000 << 16);
        cache.update_position(&id, moved.clone());
        let created = |at| Object::plain(id.clone(), "v".into(), version(1), UnixSecs(at));
        assert_eq!(cache.with_own_move(created(4)).position, Some(Box::new(moved)));
        assert_eq!(cache.with_own_move(created(6)).position, None);
    }
}
