//! Moves that run concurrently with writes. Some are safe; others are acknowledged already, under their
//! own version. The oracle still requires one value per ballot and version, so it catches a move
//! that changes more than the position. At the end, no object may have a position older than an
//! acknowledged move.

use std::collections::BTreeMap;

use crate::{
    fixtures,
    model::{
        hlc::Skew,
        moves::Move,
        object::{ObjectId, Version},
        position::Spot,
    },
    register::{Register, RegisterOp, RegisterOutcome, Value},
    world::Position,
};
use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{
    PlantedBugs, S, World,
    clients::{can_expire, safe_objects},
    host::PendingRequest,
};
use crate::sim::linearizability::{Action, Outcome};

/// State of the moves in a run.
pub struct Moves {
    rng: SmallRng,
    /// The version and time of each object's newest move that was acknowledged or has left its
    /// outbox.
    done: BTreeMap<ObjectId, (Version, u64)>,
    pub count: u64,
}

impl World {
    /// Creates a run with moves.
    pub fn with_moves(seed: u64, bugs: PlantedBugs) -> Self {
        let mut world = Self::new(seed, bugs);
        let rng = SmallRng::seed_from_u64(seed.wrapping_mul(41) ^ 0x6d76);
        world.moves = Some(Moves { rng, done: BTreeMap::new(), count: 0 });
        world
    }

    /// Moves a random object, if the run has moves.
    pub fn move_one(&mut self) {
        let Some(moves) = &mut self.moves else { return };
        let objects = safe_objects();
        let id = objects[moves.rng.random_range(0..objects.len())].clone();
        let n = moves.rng.random_range(0..self.machines.len());
        let (is_live, x) = (moves.rng.random_bool(0.4), moves.rng.random_range(0..1_000));
        if self.machines[n].process.is_none() || self.is_frozen(n) {
            return;
        }
        let spot = Some(Spot::of(Position { x: f64::from(x), y: 0.0 }));
        let operation = RegisterOp::Change(match is_live {
            true => Move::accepted(spot, self.accepted_version(n, &id)).into(),
            false => fixtures::move_to(spot),
        });
        self.begin(n, &id, operation, 2 * S, PendingRequest::Move(id.clone()));
    }

    /// Returns the version under which a node would acknowledge a move.
    fn accepted_version(&mut self, n: usize, id: &ObjectId) -> Version {
        let wall = self.clocks(n).wall;
        let machine = &mut self.machines[n];
        let seen = machine.disk.registers.get(id).and_then(|held| held.value.latest_version());
        machine.fast_clock.correct_drift(wall, Skew::default());
        machine.fast_version(wall, seen)
    }

    /// Records the outcome of a move.
    pub fn on_moved(&mut self, id: ObjectId, ended: &RegisterOutcome) {
        let now = self.now;
        let Some(moves) = &mut self.moves else { return };
        if let RegisterOutcome::Moved(applied) = ended
            && let Some(version) = applied.results[0].version()
        {
            moves.count += 1;
            let newest = moves.done.entry(id).or_default();
            *newest = (*newest).max((version, now));
        }
    }

    /// Checks that no acknowledged move is lost.
    pub fn check_moves(&self, id: &ObjectId, held: Option<&Register>) {
        let done = self.moves.as_ref().and_then(|moves| moves.done.get(id));
        let (Some((done, acked_at)), Some(Value::Live(object))) =
            (done, held.map(|held| &held.value))
        else {
            return;
        };
        let moved = object.position.as_ref().map(|position| position.version);
        let history = &self.oracle.histories[id].operations;
        // An object that was purged and recreated has no position.
        let was_gone = || {
            history.iter().any(|did| matches!(did.action, Action::Delete { .. } | Action::Expire))
        };
        // An expired object may be recreated by a clock that is behind the mover's. The move then
        // has the newer version, but belonged to the previous object.
        let is_recreated = || {
            can_expire(id)
                && history.iter().any(|did| match did.ended {
                    Some((at, Outcome::Done { created: Some(true) })) => at > *acked_at,
                    Some(_) => false,
                    None => matches!(did.action, Action::Write { .. }),
                })
        };
        // Once a newer tombstone is purged, a clock that is behind can create and move the object with older versions.
        let is_deleted = self.oracle.dropped.get(id).is_some_and(|tombstone| tombstone > done);
        let is_retained =
            moved >= Some(*done) || (moved.is_none() && was_gone()) || is_recreated() || is_deleted;
        assert!(
            is_retained || self.oracle.broken.contains(id),
            "the move {done} of {id} is lost: {object:?}"
        );
    }
}
