//! Live moves under a speed limit (watch rule 10).

use super::{LiveEnv, LivePositions, LiveRefusal};
use crate::{
    model::{
        object::{ObjectId, Version},
        position::Spot,
        speed::{SpeedLimit, Waypoint},
    },
    order::WriteOrder,
    state_machine::Now,
};

/// What a replica knows of an object's position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaPositions {
    pub stored: Waypoint,
    /// A newer live position, or else the stored one.
    pub newest: Waypoint,
}

/// A sequence of limited moves at this node, each of which was checked against the one before.
#[derive(Debug, Clone)]
pub(super) struct LimitedPath {
    /// The version of the position from which the first has started.
    origin: Version,
    last: Waypoint,
}

impl LivePositions {
    /// Like [`take`](Self::take), under a speed limit.
    pub fn take_limited(
        &mut self,
        now: Now,
        id: &ObjectId,
        spot: &Spot,
        limit: SpeedLimit,
        order: &mut WriteOrder,
        env: &dyn LiveEnv,
    ) -> Result<Version, LiveRefusal> {
        // Only a replica learns of the moves through other nodes.
        let replica = env.positions(id).ok_or(LiveRefusal::Unknown)?;
        let shown = self.newest(id, Some(&replica)).ok_or(LiveRefusal::Unknown)?;
        let LimitedPath { origin, last } = self.path(id, &shown, Some(&replica), env);
        let checked = limit.check(&last, spot.at, now.wall).map_err(LiveRefusal::Speed);
        let (spot, reached_at_ns) = match checked {
            Ok(reached_at_ns) => (spot.clone(), reached_at_ns),
            Err(refusal) if last.version == shown.version => return Err(refusal),
            // The abandoned path has the newest version, and would be persisted unless a move replaces it.
            Err(_) => (last.spot, last.reached_at_ns),
        };
        let version = self.take(now, (id, &spot), None, order, env)?;
        if let Some(object) = self.slots.get(id).and_then(|slot| self.objects.get_mut(*slot)) {
            object.path = Some(Box::new(LimitedPath {
                origin,
                last: Waypoint { spot, version, reached_at_ns },
            }));
        }
        checked.map(|_| version)
    }

    /// Returns the position from which a limited move would start at this node, if the node knows any.
    pub fn waypoint(&self, id: &ObjectId, env: &dyn LiveEnv) -> Option<Waypoint> {
        let replica = env.positions(id);
        let shown = self.newest(id, replica.as_ref())?;
        Some(self.path(id, &shown, replica.as_ref(), env).last)
    }

    fn newest(&self, id: &ObjectId, replica: Option<&ReplicaPositions>) -> Option<Waypoint> {
        let own = self.slots.get(id).and_then(|slot| self.objects.get(*slot));
        let own = own.map(|own| Waypoint::new(own.newest.spot.clone(), own.newest.version));
        own.into_iter().chain(replica.map(|it| it.newest.clone())).max_by_key(|it| it.version)
    }

    /// Returns the path that the next move continues. `shown` is the newest position.
    fn path(
        &self,
        id: &ObjectId,
        shown: &Waypoint,
        replica: Option<&ReplicaPositions>,
        env: &dyn LiveEnv,
    ) -> LimitedPath {
        let own = self.slots.get(id).and_then(|slot| self.objects.get(*slot)?.path.as_deref());
        let stored = replica.map(|replica| &replica.stored);
        let start = match own.filter(|own| own.last.version == shown.version) {
            None => shown,
            Some(own) => {
                match stored.filter(|it| it.version > own.origin && it.version.node != self.tag) {
                    Some(concurrent) => concurrent,
                    None => return own.clone(),
                }
            }
        };
        let is_stored = stored.is_some_and(|stored| stored.version == start.version);
        let recorded = is_stored
            .then(|| env.read_waypoint(id))
            .flatten()
            .filter(|it| it.version == start.version);
        LimitedPath { origin: start.version, last: recorded.unwrap_or_else(|| start.clone()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::id,
        live::{KnownObject, LiveEffect, LiveEvent, LiveOptions},
        model::{
            change::WriteRefusal,
            hlc,
            time::{MonotonicUs, UnixMs},
        },
        state_machine::StateMachine as _,
        world::{Geometry, Position},
    };

    struct Stored(Waypoint);

    impl LiveEnv for Stored {
        fn replica(&self, _: &ObjectId) -> Option<KnownObject> {
            let at = Some(self.0.spot.at);
            Some(KnownObject {
                at,
                persisted: at,
                version: self.0.version,
                ..KnownObject::default()
            })
        }

        fn positions(&self, _: &ObjectId) -> Option<ReplicaPositions> {
            Some(ReplicaPositions { stored: self.0.clone(), newest: self.0.clone() })
        }
    }

    fn spot(x: f64) -> Spot {
        Spot::of(Position { x, y: 0.0 })
    }

    fn at(ms: u64) -> Now {
        Now { wall: UnixMs(ms), ..Now::at(MonotonicUs(ms * 1_000)) }
    }

    #[test]
    fn position_that_another_node_stores_meanwhile_replaces_the_newer_live_path() {
        let mut live = LivePositions::new(
            LiveOptions { tick_us: 50_000, persist_us: 5_000_000, objects_max: 1 },
            7,
        );
        let stored = |x, ms| {
            Stored(Waypoint::new(spot(x), Version { time: hlc::from_wall(UnixMs(ms)), node: 1 }))
        };
        let limit = SpeedLimit::new(1.0, Geometry::Plane);
        let mut take = |x, ms, env: &Stored| {
            live.take_limited(at(ms), &id("a"), &spot(x), limit, &mut WriteOrder::default(), env)
        };
        let stays_at =
            |x| Err(LiveRefusal::Speed(WriteRefusal::TooFar { position: spot(x).into() }));
        take(1.0, 10_005, &stored(0.0, 1_000)).unwrap();
        assert_eq!(take(2.1, 10_006, &stored(0.0, 1_000)), stays_at(1.0));
        // A round that has begun before the first move ends now.
        assert_eq!(take(1.1, 10_100, &stored(50.0, 10_000)), stays_at(50.0));
        let effects = live.step(at(10_100), LiveEvent::Tick, &());
        assert!(
            matches!(effects.last(), Some(LiveEffect::Persist { spot, .. }) if spot.at.x == 50.0),
            "{effects:?}"
        );
    }
}
