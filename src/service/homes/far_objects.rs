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
const REMEMBERED_MAX: usize = 16_384;
/// For how long an object that was there counts as there. A move of one that was deleted meanwhile is accepted, and comes to nothing.
const THERE_US: u64 = 5_000_000;

/// What is remembered: the objects that were asked for last. Cheap to clone.
#[derive(Clone)]
pub struct FarObjects {
    known: Arc<Mutex<LruCache<ObjectId, FarObject>>>,
    clock: Arc<dyn Clock>,
}

struct FarObject {
    home: GroupName,
    /// It without its value, and when it was there.
    seen: Option<(Object, MonotonicUs)>,
}

impl FarObjects {
    /// Knows nothing yet.
    pub fn new(clock: &Arc<dyn Clock>) -> Self {
        let known = Arc::new(Mutex::new(LruCache::new(REMEMBERED_MAX)));
        Self { known, clock: Arc::clone(clock) }
    }

    /// Tells whether an object lived in another group than this one when this node had to do with it last.
    pub fn is_beyond(&self, id: &ObjectId, group: &GroupName) -> bool {
        self.known.lock().peek(id).is_some_and(|known| known.home != *group)
    }

    /// Takes note where an object lives.
    pub fn lives_in(&self, id: &ObjectId, home: GroupName) {
        let mut known = self.known.lock();
        match known.get_mut(id) {
            Some(known) => known.home = home,
            None => drop(known.insert(id.clone(), FarObject { home, seen: None })),
        }
    }

    /// Takes note that an object is there.
    pub fn see(&self, object: &Object, home: GroupName) {
        let bare = Object { value: Bytes::new(), checksum: None, ..object.clone() };
        let known = FarObject { home, seen: Some((bare, self.clock.monotonic())) };
        self.known.lock().insert(object.id.clone(), known);
    }

    /// Takes note that the home of an object has taken a move of this node.
    pub fn moved(&self, id: &ObjectId, position: ObjectPosition) {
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
    pub fn there(&self, id: &ObjectId) -> Option<Object> {
        let mut known = self.known.lock();
        let (object, at) = known.get(id)?.seen.as_ref()?;
        let is_there = self.clock.monotonic().since(*at) < THERE_US;
        is_there.then(|| object.clone())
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
    fn an_object_that_is_moved_stays_known_and_its_newest_position_counts() {
        let manual = Arc::new(ManualClock::at(UnixMs(1_000)));
        let clock: Arc<dyn Clock> = Arc::clone(&manual) as _;
        let (far, id, home) =
            (FarObjects::new(&clock), ObjectId::parse("a").unwrap(), GroupName::from("x"));
        far.moved(&id, position(&id, 1));
        assert_eq!((far.there(&id), far.position(&id)), (None, None));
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
        far.see(&object.sealed(), Arc::clone(&home));
        assert!(far.is_beyond(&id, &"y".into()) && !far.is_beyond(&id, &home));
        for time in [7, 6] {
            manual.advance_ms(THERE_US / 1_000 - 1);
            far.moved(&id, position(&id, time));
        }
        let there = far.there(&id).unwrap();
        assert!(there.value.is_empty() && there.is_intact());
        assert_eq!(there.position, Some(Box::new(position(&id, 7))));
        manual.advance_ms(THERE_US / 1_000);
        assert_eq!(far.there(&id), None);
        assert_eq!(far.position(&id), Some(Box::new(position(&id, 7))), "a client has moved it");
        far.forget(&id);
        assert!(far.position(&id).is_none() && !far.is_beyond(&id, &"y".into()));
    }
}
