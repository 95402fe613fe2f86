//! The objects of other groups that this node has had to do with lately: where they live, and of those that it has moved, that they are there and
//! where they went. So an object that is moved again and again is looked up once, each move goes to its home at once, and a client finds
//! the object where it has moved it.
//!
//! It may be wrong. Where an object lives, its home says itself; that one is there is believed for some seconds.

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

/// The most objects that are remembered.
const CAPACITY: usize = 16_384;
/// For how long an object that was there counts as there. A move of one that was deleted meanwhile is accepted, and comes to nothing.
const PRESENCE_TTL_US: u64 = 5_000_000;

/// What is remembered: the objects that were asked for last. Cheap to clone.
#[derive(Clone)]
pub struct LocationCache {
    known: Arc<Mutex<LruCache<ObjectId, CachedLocation>>>,
    clock: Arc<dyn Clock>,
}

struct CachedLocation {
    home: GroupName,
    /// It without its value, and when it was there.
    seen: Option<(Object, MonotonicUs)>,
}

impl LocationCache {
    /// Knows nothing yet.
    pub fn new(clock: &Arc<dyn Clock>) -> Self {
        let known = Arc::new(Mutex::new(LruCache::new(CAPACITY)));
        Self { known, clock: Arc::clone(clock) }
    }

    /// Tells whether an object lived in another group than this one when this node had to do with it last.
    pub fn is_remote(&self, id: &ObjectId, group: &GroupName) -> bool {
        self.known.lock().peek(id).is_some_and(|known| known.home != *group)
    }

    /// Takes note where an object lives.
    pub fn set_home(&self, id: &ObjectId, home: GroupName) {
        let mut known = self.known.lock();
        match known.get_mut(id) {
            Some(known) => known.home = home,
            None => drop(known.insert(id.clone(), CachedLocation { home, seen: None })),
        }
    }

    /// Takes note that an object is there.
    pub fn insert(&self, object: &Object, home: GroupName) {
        let bare = Object { value: Bytes::new(), checksum: None, ..object.clone() };
        let known = CachedLocation { home, seen: Some((bare, self.clock.monotonic())) };
        self.known.lock().insert(object.id.clone(), known);
    }

    /// Takes note that the home of an object has taken a move of this node.
    pub fn update_position(&self, id: &ObjectId, position: ObjectPosition) {
        let mut known = self.known.lock();
        let seen = known.get_mut(id).and_then(|known| known.seen.as_mut());
        if let Some((object, at)) = seen {
            let before = object.position.take();
            object.position = ObjectPosition::newer(before, Some(Box::new(position)));
            *at = self.clock.monotonic();
        }
    }

    /// Forgets an object: it may have gone.
    pub fn forget(&self, id: &ObjectId) {
        self.known.lock().remove(id);
    }

    /// Returns an object without its value, if it was there a moment ago.
    pub fn recent(&self, id: &ObjectId) -> Option<Object> {
        let mut known = self.known.lock();
        let (object, at) = known.get(id)?.seen.as_ref()?;
        let is_fresh = self.clock.monotonic().since(*at) < PRESENCE_TTL_US;
        is_fresh.then(|| object.clone())
    }

    /// Returns where an object went last, as far as this node knows.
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
            id: id.clone(),
            value: "large".into(),
            creation_time: UnixSecs(1),
            expires_at: None,
            last_modified: UnixSecs(1),
            version: version(5),
            content_type: None,
            checksum: None,
            position: Some(Box::new(position(&id, 5))),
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
        assert_eq!(cache.position(&id), Some(Box::new(position(&id, 7))), "a client has moved it");
        cache.forget(&id);
        assert!(cache.position(&id).is_none() && !cache.is_remote(&id, &"y".into()));
    }
}
