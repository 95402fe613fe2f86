//! Objects that are moved while others write them. Some moves are safe, others come from a node's outbox with a version of their own.
//! The oracle holds all ballots and versions to one value, as ever: so a move that changed more than the position would be found there.
//! In the end no object stands where it was before an acknowledged move.

use std::collections::BTreeMap;

use crate::{
    model::{
        change::Change,
        hlc::Skew,
        object::{ObjectId, Version},
        position::Spot,
    },
    outbox,
    register::{Register, RegisterOrder, RegisterOutcome, Value},
    world::Position,
};
use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::{
    Mistakes, S, World,
    clients::{can_expire, safe_objects},
    machine::Purpose,
};
use crate::sim::linearizability::{Action, Outcome};

/// What a run knows of moves.
pub struct Moves {
    rng: SmallRng,
    /// The newest move of each object that was acknowledged, or has left its outbox, and when that was.
    done: BTreeMap<ObjectId, (Version, u64)>,
    pub count: u64,
}

impl World {
    /// A run in which objects are moved.
    pub fn with_moves(seed: u64, mistakes: Mistakes) -> Self {
        let mut world = Self::new(seed, mistakes);
        let rng = SmallRng::seed_from_u64(seed.wrapping_mul(41) ^ 0x6d76);
        world.moves = Some(Moves { rng, done: BTreeMap::new(), count: 0 });
        world
    }

    /// Moves an object now and then.
    pub fn move_one(&mut self) {
        let Some(moves) = &mut self.moves else { return };
        let objects = safe_objects();
        let id = objects[moves.rng.random_range(0..objects.len())].clone();
        let n = moves.rng.random_range(0..self.machines.len());
        let (is_fast, x) = (moves.rng.random_bool(0.4), moves.rng.random_range(0..1_000));
        if self.machines[n].process.is_none() || self.is_frozen(n) {
            return;
        }
        let spot = Some(Spot::of(Position { x: f64::from(x), y: 0.0 }));
        let version = is_fast.then(|| self.fast_move_version(n, &id));
        let order = RegisterOrder::Change(Change::Move { spot, version });
        self.begin(n, &id, order, 2 * S, Purpose::Move(id.clone()));
    }

    /// The version that an outbox gives a move.
    fn fast_move_version(&mut self, n: usize, id: &ObjectId) -> Version {
        let wall = self.clocks(n).wall;
        let machine = &mut self.machines[n];
        let seen = machine.disk.registers.get(id).and_then(|held| held.value.latest());
        machine.fast_clock.set_right(wall, Skew::default());
        machine.fast_version(wall, seen)
    }

    /// A move has ended.
    pub fn moved(&mut self, id: ObjectId, ended: &RegisterOutcome) {
        let now = self.now;
        let Some(moves) = &mut self.moves else { return };
        if let RegisterOutcome::Written { version: Some(version), .. } = ended {
            moves.count += 1;
            let newest = moves.done.entry(id).or_default();
            *newest = (*newest).max((*version, now));
        }
    }

    /// Checks that no acknowledged move is lost.
    pub fn check_moves(&self, id: &ObjectId, held: Option<&Register>) {
        let done = self.moves.as_ref().and_then(|moves| moves.done.get(id));
        let (Some((done, told)), Some(Value::Live(object))) = (done, held.map(|held| &held.value))
        else {
            return;
        };
        let moved = object.position.as_ref().map(|position| position.version);
        let history = &self.oracle.histories[id].operations;
        // What was forgotten and created again never had a position.
        let was_gone = || {
            history.iter().any(|did| matches!(did.action, Action::Delete { .. } | Action::Expire))
        };
        // What has expired may be created again by a clock that is behind that of the mover: then the move is the newer one of the two,
        // and was of the object before.
        let is_anew = || {
            can_expire(id)
                && history.iter().any(|did| match did.ended {
                    Some((at, Outcome::Done { created: Some(true) })) => at > *told,
                    Some(_) => false,
                    None => matches!(did.action, Action::Write { .. }),
                })
        };
        let is_kept = moved >= Some(*done) || (moved.is_none() && was_gone()) || is_anew();
        assert!(
            is_kept || self.oracle.broken.contains(id),
            "the move {done} of {id} is lost: {object:?}"
        );
    }
}

/// An entry of the outbox reads back as the move that it was made of.
#[test]
fn a_move_is_an_entry_beside_that_of_the_value() {
    let id = super::object('s', 0);
    assert!(outbox::as_move(&id, &Value::Absent).is_none());
    let (moved, change) = outbox::as_move(&id.of_move(), &Value::Absent).unwrap();
    assert_eq!((moved, change), (id, Change::Move { spot: None, version: None }));
}
