//! Last-writer-wins merge of two copies of an object: the newer value with the newer position. The
//! result is the same on every node and in any merge order.

use crate::{
    model::{
        object::{Object, Version},
        position::ObjectPosition,
    },
    register::{Tombstone, Value},
};

impl Value {
    /// Returns the version of the last change, including moves; `None` = there was none.
    pub fn latest_version(&self) -> Option<Version> {
        self.version().max(self.position_version())
    }

    /// Like [`latest_version`](Self::latest_version), without one that comes from a device's time (trigger rule 8).
    pub fn clock_version(&self) -> Option<Version> {
        self.version().max(self.object().and_then(|it| it.position.as_ref()?.clock_version()))
    }

    /// Returns the version of the last move; `None` = there was none.
    pub(crate) fn position_version(&self) -> Option<Version> {
        self.object().and_then(|object| object.position.as_ref()).map(|position| position.version)
    }

    /// Returns whether two values of one object differ in version, kind or position version.
    pub fn differs_from(&self, other: &Self) -> bool {
        (self.rank(), self.position_version()) != (other.rank(), other.position_version())
    }

    /// Sort key for the values of one object. An expired object's tombstone has the object's
    /// version, and wins the tie.
    fn rank(&self) -> (Option<Version>, u8) {
        let kind = match self {
            Self::Absent => 0,
            Self::Damaged(_) => 1,
            Self::Unrecoverable(_) => 2,
            Self::Live(_) => 3,
            Self::Tombstone(_) => 4,
        };
        (self.version(), kind)
    }

    /// Merges two values of one object. A deletion clears earlier positions, and a move never
    /// resurrects an object.
    #[must_use]
    pub fn merged(self, other: Self) -> Self {
        let (newer, older) = if other.rank() > self.rank() { (other, self) } else { (self, other) };
        let Self::Live(Object { id, position, .. }) = &newer else { return newer };
        let before = match older {
            Self::Live(object) => object.position,
            Self::Tombstone(Tombstone { version }) => {
                Some(Box::new(ObjectPosition::new(id, None, version)))
            }
            Self::Absent | Self::Unrecoverable(_) | Self::Damaged(_) => None,
        };
        if before.as_ref().map(|before| before.version)
            <= position.as_ref().map(|held| held.version)
        {
            return newer;
        }
        match newer {
            Self::Live(object) => Self::Live(Object { position: before, ..object }),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::fixtures;
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

    use super::*;
    use crate::{
        model::{
            change::{Change, Condition, Content, WriteDecision},
            object::ObjectId,
            position::Spot,
            time::UnixSecs,
        },
        world::Position,
    };

    /// Generates copies of one object, from writers that each saw only some of the others' changes.
    fn copies(rng: &mut SmallRng) -> Vec<Value> {
        let id = ObjectId::parse("a").unwrap();
        let mut known = vec![Value::Absent];
        for time in 1..=8 {
            let version = Version { time, node: 1 };
            let seen = known.choose(rng).unwrap().clone();
            // Deletes and moves go through a round, so they see the newest value.
            let all = known.iter().cloned().fold(Value::Absent, Value::merged);
            let spot = |x| Some(Spot::of(Position { x, y: 0.0 }));
            let content = Content {
                creation_time: Some(UnixSecs(1)),
                spot: rng.random_bool(0.3).then(|| spot(-(time as f64))).flatten(),
                ..Content::of(time.to_string().into())
            };
            let (change, seen) = match rng.random_range(0..5) {
                0 => (Change::Delete { condition: Condition::Any }, all),
                1 | 2 => (fixtures::move_to(spot(time as f64)), all),
                _ => (Change::Write { content, condition: Condition::Any }, seen),
            };
            if change.check(seen.object()).is_err() {
                continue;
            }
            known.push(match fixtures::apply(change, &id, seen.object(), UnixSecs(1), version) {
                WriteDecision::Store { object, created: true } if seen != Value::Absent => {
                    Value::Live(object.begun_anew())
                }
                WriteDecision::Store { object, .. } => Value::Live(object),
                WriteDecision::Remove => Value::Tombstone(Tombstone { version }),
            });
        }
        known
    }

    #[test]
    fn merge_is_idempotent_commutative_and_associative() {
        for seed in 0..20_000 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let known = copies(&mut rng);
            let mut draw = || known.choose(&mut rng).unwrap().clone();
            let (a, b, c) = (draw(), draw(), draw());
            assert_eq!(a.clone().merged(a.clone()), a, "NOMAD_SEED={seed}: idempotent");
            let ab = a.clone().merged(b.clone());
            assert_eq!(ab, b.clone().merged(a.clone()), "NOMAD_SEED={seed}: commutative");
            assert_eq!(
                ab.clone().merged(c.clone()),
                a.clone().merged(b.clone().merged(c)),
                "NOMAD_SEED={seed}: associative"
            );
            assert_eq!(ab.differs_from(&a), ab != a, "NOMAD_SEED={seed}");
        }
    }
}
