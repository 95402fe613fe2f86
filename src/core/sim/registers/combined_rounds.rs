//! Combined rounds (rule 26), with one schedule each.

use super::{
    MS, S,
    scenario::{
        Kind::{Accept, Accepted, Prepare, PrepareAccept, Promise},
        Scenario,
    },
};
use crate::{
    fixtures,
    model::{
        change::{self, Change, Content},
        object::ObjectId,
        position::{Position, Spot},
    },
    register::{Declined, OpId, RegisterFaults, RegisterOp, RegisterOptions, RegisterOutcome},
    sim::linearizability::{Action, Condition, Verdict},
};

/// Three members, each of which has just written another object.
fn scenario(faults: RegisterFaults) -> Scenario {
    let options = RegisterOptions { faults, ..RegisterOptions::default() };
    let mut scenario = Scenario::with_options(4, &[0, 1, 2], options);
    let id = scenario.id.clone();
    for n in 0..3 {
        scenario.id = ObjectId::parse(&format!("other{n}")).unwrap();
        put(&mut scenario, n, 9);
        scenario.deliver_all();
    }
    scenario.forget_history();
    scenario.id = id;
    scenario
}

fn put(scenario: &mut Scenario, n: usize, token: u64) -> OpId {
    scenario.client(n, Action::Write { token, condition: Condition::Any })
}

/// Delivers messages and fires timers until all rounds must have ended.
fn settle(scenario: &mut Scenario, nodes: &[usize]) {
    for _ in 0..20 {
        scenario.deliver_among(nodes);
        nodes.iter().for_each(|n| scenario.advance(*n, 50 * MS));
    }
}

#[test]
fn create_and_update_through_any_replica_take_one_round_trip() {
    let mut scenario = scenario(RegisterFaults::default());
    for n in 0..3 {
        let op = put(&mut scenario, n, n as u64);
        scenario.round_trip(n, (n + 1) % 3, PrepareAccept);
        assert!(scenario.is_written(n, op), "{n}");
        scenario.deliver_all();
        assert!((0..3).all(|other| scenario.held(other) == scenario.held(n)));
        assert_eq!(scenario.counts(n).combined, 1);
    }
}

#[test]
fn proposer_writes_at_the_first_promise_and_no_earlier() {
    let mut scenario = scenario(RegisterFaults::default());
    let op = scenario.create(0, 1);
    scenario.deliver(0, 1, PrepareAccept);
    assert_eq!(scenario.held(0), None);
    scenario.deliver(1, 0, Promise);
    assert!(scenario.held(0).is_some() && !scenario.is_written(0, op));
    scenario.deliver(1, 0, Accepted);
    assert!(scenario.is_written(0, op));
}

#[test]
fn phase_1_runs_after_a_pause_or_with_an_unreachable_replica() {
    let causes: [fn(&mut Scenario); 2] = [|it| it.advance(0, 2 * S), |it| _ = it.cut_off.insert(2)];
    for cause in causes {
        let mut scenario = scenario(RegisterFaults::default());
        // Past the thrifty quorum.
        scenario.advance(0, 300 * MS);
        cause(&mut scenario);
        let op = scenario.create(0, 1);
        scenario.round_trip(0, 1, Prepare);
        scenario.round_trip(0, 1, Accept);
        assert!(scenario.is_written(0, op));
    }
}

#[test]
fn lagging_replica_catches_up_but_does_not_confirm_the_base() {
    let mut scenario = scenario(RegisterFaults::default());
    scenario.create(0, 1);
    scenario.deliver_only_among(&[0, 1]);
    let op = put(&mut scenario, 1, 2);
    scenario.round_trip(1, 2, PrepareAccept);
    assert!(scenario.held(2).is_some() && scenario.held(2) != scenario.held(1));
    scenario.deliver_all();
    assert!(scenario.is_written(1, op) && scenario.held(2) == scenario.held(1));
}

/// Writes 4 KiB that differ only in their last byte.
fn edit(last: u8) -> RegisterOp {
    let content = Content::of([&[7; 4_096][..], &[last]].concat().into());
    RegisterOp::Change(Change::Write { content, condition: change::Condition::Any })
}

#[test]
fn small_edit_of_a_large_value_is_sent_as_a_delta_by_any_replica() {
    let mut scenario = scenario(RegisterFaults::default());
    scenario.run_op(0, edit(0));
    // The first round is piggybacked, and the others are combined.
    for n in 0..3 {
        let op = scenario.submit(n, edit(n as u8 + 1));
        while let Some((from, to, message)) = scenario.net.pop_front() {
            assert!(postcard::to_vec(&message).unwrap().len() <= 200, "{message:?}");
            scenario.receive(from, to, message);
        }
        assert!(scenario.is_written(n, op) && scenario.counts(n).combined == 1, "{n}");
        assert!((0..3).all(|other| scenario.actors[other].disk[&scenario.id]
            == scenario.actors[n].disk[&scenario.id]));
    }
}

#[test]
fn detects_combined_delta_on_an_older_base() {
    for has_bug in [false, true] {
        let mut scenario = scenario(RegisterFaults {
            combines_delta_on_older_base: has_bug,
            ..RegisterFaults::default()
        });
        scenario.run_op(0, edit(0));
        let spot = Some(Spot::of(Position { x: 1.0, y: 0.0 }));
        scenario.submit(0, RegisterOp::Change(fixtures::move_to(spot)));
        scenario.deliver_only_among(&[0, 1]);
        let op = scenario.submit(1, edit(1));
        scenario.round_trip(1, 2, PrepareAccept);
        scenario.deliver_all();
        assert!(scenario.is_written(1, op));
        assert_eq!(scenario.held(2) != scenario.held(1), has_bug);
    }
}

#[test]
fn proposal_that_both_other_stores_refuse_is_declined() {
    let mut scenario = scenario(RegisterFaults::default());
    scenario.full.extend([1, 2].map(|n| (n, (Declined::Objects, true))));
    let op = scenario.create(0, 1);
    scenario.deliver_all();
    assert!(matches!(scenario.ended[&(0, op)], RegisterOutcome::Declined { .. }));
    assert!((0..3).all(|n| scenario.held(n).is_none()));
}

/// Rule 6 alone would not know the outcome: the absent value's history begins in a later epoch.
#[test]
fn create_that_a_membership_change_interrupts_has_a_known_outcome() {
    let mut scenario = scenario(RegisterFaults::default());
    let op = scenario.create(0, 1);
    scenario.enter_joint(&[0, 1, 2, 3]);
    (0..4).rev().for_each(|n| scenario.configure(n));
    settle(&mut scenario, &[0, 1, 2, 3]);
    assert!(scenario.is_written(0, op), "{:?}", scenario.ended);
}

/// The history of the other node's lineage begins above the proposal, which nobody has accepted.
#[test]
fn create_that_a_purge_of_another_lineage_overtakes_has_a_known_outcome() {
    let mut scenario = scenario(RegisterFaults::default());
    let op = scenario.create(0, 1);
    scenario.lose_all();
    scenario.raise_counter(1);
    let steps: [fn(&mut Scenario) -> OpId; 3] =
        [|it| it.create(1, 2), |it| it.delete(1), |it| it.purge(1)];
    for step in steps {
        step(&mut scenario);
        scenario.deliver_all();
    }
    assert_eq!(scenario.held(0), None);
    settle(&mut scenario, &[0, 1, 2]);
    assert!(scenario.is_written(0, op), "{:?}", scenario.ended);
}

fn assert_detects(faults: RegisterFaults, schedule: fn(&mut Scenario)) {
    let is_linearizable = |faults| {
        let mut scenario = scenario(faults);
        schedule(&mut scenario);
        matches!(scenario.verdict(), Verdict::Linearizable)
    };
    assert!(is_linearizable(RegisterFaults::default()) && !is_linearizable(faults));
}

/// Node 2 has missed a create, and creates the object under a higher ballot.
fn create_at_stale_replica(scenario: &mut Scenario) {
    scenario.create(0, 1);
    scenario.deliver_only_among(&[0, 1]);
    scenario.raise_counter(2);
    scenario.create(2, 2);
    settle(scenario, &[0, 1, 2]);
}

#[test]
fn detects_proposer_that_accepts_first() {
    assert_detects(
        RegisterFaults { combined_accepts_first: true, ..Default::default() },
        create_at_stale_replica,
    );
}

#[test]
fn detects_proposal_on_outdated_base() {
    assert_detects(
        RegisterFaults { combines_any_base: true, ..Default::default() },
        create_at_stale_replica,
    );
}

#[test]
fn detects_proposal_without_own_promise() {
    assert_detects(
        RegisterFaults { combines_without_promise: true, ..Default::default() },
        |scenario| {
            scenario.raise_counter(2);
            scenario.create(2, 2);
            scenario.create(0, 1);
            scenario.round_trip(0, 2, PrepareAccept);
            scenario.round_trip(2, 1, PrepareAccept);
            settle(scenario, &[0, 1, 2]);
        },
    );
}

/// A create is decided, deleted and purged before its proposer hears of it.
#[test]
fn detects_retry_that_ignores_a_purge() {
    assert_detects(
        RegisterFaults { combined_ignores_purge: true, ..Default::default() },
        |scenario| {
            scenario.create(0, 1);
            scenario.deliver(0, 1, PrepareAccept);
            scenario.deliver(0, 2, PrepareAccept);
            scenario.lose_all();
            scenario.delete(1);
            scenario.deliver_all();
            scenario.purge(1);
            scenario.deliver_all();
            settle(scenario, &[0, 1, 2]);
            scenario.read(2);
            settle(scenario, &[0, 1, 2]);
        },
    );
}
