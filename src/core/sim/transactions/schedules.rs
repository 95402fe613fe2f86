//! Scripted runs without random faults: progress, recovery, and cases that few seeds show.

use super::{
    MS, Plan, PlantedBugs, S, World,
    calls::Caller,
    clients::{content, increment, put, touch},
    group_name,
    history::{RequestKind, Response},
    model::number_of,
    object,
    tests::NO_ORDER,
};
use crate::{
    fixtures,
    model::{
        change::{Condition, Content},
        object::ObjectId,
        time::Expiry,
    },
    register::RegisterOp,
    sim::seeds::{outcome, planted},
    transaction::{Operation, TransactionStep},
};

const UNKEYED: RequestKind = RequestKind::Transaction { key: None };
/// Longer than any run.
const FOR_GOOD_US: u64 = 3_600 * S;

/// Returns two groups of three nodes. Objects 0 and 2 live in the first, 1 and 3 in the second.
fn calm(seed: u64, bugs: PlantedBugs) -> World {
    World::new(seed, Plan { sizes: &[3, 3], delay_us: MS, ..Plan::default() }, bugs)
}

fn increments(objects: &[usize]) -> Vec<(ObjectId, Operation)> {
    objects.iter().map(|index| (object(*index), increment(1, Condition::Any))).collect()
}

impl World {
    fn put_for_a_second(&mut self, n: usize, index: usize) {
        let expiring = Content { expires_at: Some(Expiry::after(self.wall(), 1)), ..content(7) };
        self.request(n, RequestKind::Single, vec![(object(index), put(expiring, Condition::Any))]);
    }

    fn is_done(&self, request: usize) -> bool {
        self.history.requests[request].done().is_some()
    }
}

#[test]
fn contending_transactions_all_commit() {
    for seed in 0..20 {
        let mut world = calm(seed, PlantedBugs::default());
        for client in 0..32 {
            let (first, second) = (client % 2, 1 - client % 2);
            let mut operations = increments(&[first, second]);
            // With one write, that object is locked first.
            if client % 4 < 2 {
                operations[1].1 = Operation::Get(Condition::Any);
            }
            world.request(client / 4 % 6, UNKEYED, operations);
        }
        world.check();
        assert!((0..32).all(|request| world.is_done(request)), "seed {seed}: {:?}", world.counts);
    }
}

#[test]
fn objects_are_writable_within_two_seconds_wherever_their_coordinator_dies() {
    // Three locks, the commit, the response, and three applies.
    for (effects, seed) in (0..8).flat_map(|effects| (0..12).map(move |seed| (effects, seed))) {
        let mut world = calm(seed, PlantedBugs::default());
        let coordinator = seed as usize % 2 * 3;
        world.process(coordinator).death = Some((effects, FOR_GOOD_US));
        world.request(coordinator, UNKEYED, increments(&[0, 1, 2]));
        while world.nodes[coordinator].process.is_some() {
            world.run(MS);
            assert!(world.now < S, "the coordinator has fewer than {effects} effects");
        }
        // The writer is younger, so it has to wait for the intent's timeout.
        world.run(250 * MS);
        let kind = if seed < 6 { RequestKind::Single } else { UNKEYED };
        let objects = if seed < 6 { vec![seed as usize % 3] } else { vec![seed as usize % 3, 3] };
        let write = world.request(1, kind, increments(&objects));
        world.run(1_750 * MS);
        assert!(world.is_done(write), "seed {seed}, death after {effects} effects");
        world.check();
    }
}

#[test]
fn intent_of_a_lost_group_is_saved_before_it_is_released() {
    let mut world = calm(0, PlantedBugs::default());
    world.holds = |step| matches!(step, TransactionStep::Apply { .. });
    let operations = [0, 1].map(|index| (object(index), put(content(7), Condition::Any)));
    let request = world.request(0, UNKEYED, operations.into());
    world.run(100 * MS);
    assert!(world.is_done(request));

    (0..3).for_each(|n| world.crash(n, FOR_GOOD_US));
    world.lost_groups.insert(group_name(0));
    world.homes.insert(object(0), 1);
    world.saved = None;
    world.run(15 * S);
    let locked = |world: &World| (3..6).filter(|n| !world.nodes[*n].intents().is_empty()).count();
    assert_eq!(locked(&world), 3, "the intent stays while it cannot be saved");

    world.saved = Some(Vec::new());
    world.run(15 * S);
    assert_eq!(locked(&world), 0);
    let (id, value) = &world.saved.unwrap()[0];
    let number = value.as_ref().and_then(|it| it.object()).map(|it| number_of(&it.value));
    assert_eq!((id, number), (&object(1), Some(7)));
}

/// Returns a run in which the time of object 1 has passed while request 1, which renews it, is about
/// to commit.
fn locked_across_expiry(bugs: PlantedBugs) -> World {
    let mut world = calm(0, bugs);
    world.put_for_a_second(3, 1);
    world.run(500 * MS);
    world.holds = |step| matches!(step, TransactionStep::Commit { .. });
    let mut operations = increments(&[0]);
    operations.push((object(1), touch(None, Condition::Any)));
    world.request(0, UNKEYED, operations);
    world.run(600 * MS);
    world
}

fn renewal_across_expiry(bugs: PlantedBugs) -> World {
    let mut world = locked_across_expiry(bugs);
    world.call_locally(3, Caller::Nobody, (object(1), RegisterOp::Expire));
    world.run(50 * MS);
    world.request(3, RequestKind::Single, vec![(object(1), Operation::Get(Condition::Any))]);
    world.run(50 * MS);
    world.deliver_held();
    world.run(50 * MS);
    assert!(world.is_done(1));
    world
}

#[test]
fn detects_locked_object_expires() {
    renewal_across_expiry(PlantedBugs::default()).check();
    let bugs = planted(|bugs: &mut PlantedBugs| bugs.rules.locked_object_expires = true);
    let why = outcome(|| renewal_across_expiry(bugs).check()).unwrap_err();
    assert!(why.contains(NO_ORDER), "{why}");
}

#[test]
fn tombstone_of_an_absent_object_is_purged_only_after_its_lock() {
    let plan = Plan { sizes: &[3], delay_us: MS, ..Plan::default() };
    let mut world = World::new(0, plan, PlantedBugs::default());
    world.holds = |step| matches!(step, TransactionStep::Commit { .. });
    let mut operations = increments(&[0]);
    operations.push((object(1), Operation::Check(Condition::Absent)));
    world.request(0, UNKEYED, operations);
    let is_purged = |world: &mut World| {
        world.run(100 * MS);
        let version = world.nodes[0].disk.registers[&object(1)].value.version().unwrap();
        world.call_locally(0, Caller::Nobody, (object(1), RegisterOp::PurgeTombstone(version)));
        world.run(100 * MS);
        !world.nodes[0].disk.registers.contains_key(&object(1))
    };
    assert!(!is_purged(&mut world));
    world.deliver_held();
    assert!(is_purged(&mut world));
    world.check();
}

/// The second move of a batch was refused, since it took the object for expired.
#[test]
fn moves_find_a_locked_object_after_its_expiry() {
    let mut world = locked_across_expiry(PlantedBugs::default());
    let moves = [(); 3].map(|()| {
        let change = fixtures::move_to(Some(world.new_spot()));
        world.request(3, RequestKind::Single, vec![(object(1), Operation::Change(change))])
    });
    world.run(50 * MS);
    assert_eq!(moves.map(|request| world.is_done(request)), [true; 3]);
    world.deliver_held();
    world.check();
}

/// A read kept a round running after the deadline of its step, and the step then took effect.
#[test]
fn step_that_has_failed_takes_no_effect_later() {
    let mut world = calm(0, PlantedBugs::default());
    let run_isolated = |world: &mut World, duration_us| {
        world.cuts.extend([(0, 1), (0, 2)]);
        world.run(duration_us);
        world.cuts.clear();
    };
    world.put_for_a_second(0, 0);
    world.run(1_500 * MS);
    // The step queues behind a write. A read of an expired object needs a round, and joins the step's.
    world.request(0, RequestKind::Single, increments(&[0]));
    run_isolated(&mut world, 100 * MS);
    let transaction = world.request(0, UNKEYED, increments(&[0]));
    run_isolated(&mut world, 400 * MS);
    let read =
        world.request(0, RequestKind::Single, vec![(object(0), Operation::Get(Condition::Any))]);
    world.run(20 * MS);
    run_isolated(&mut world, 980 * MS);
    let requests = &world.history.requests;
    assert_eq!((&requests[transaction].response, requests[read].end), (&Response::Failed, None));
    world.check();
    assert!(world.is_done(read));
}
