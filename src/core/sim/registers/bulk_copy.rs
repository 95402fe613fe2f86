//! The bulk copy of a rescan (rule 25), with one schedule each.

use bytes::Bytes;

use super::scenario::{Scenario, object_on, put};
use crate::{
    model::object::ObjectId,
    register::{Declined, PaxosMessage, RegisterFaults, Value},
    sim::linearizability::{Action, Verdict},
};

const ALL: [usize; 4] = [0, 1, 2, 3];

/// Returns three members with an object of which node 3 is about to become a replica.
fn before_join() -> Scenario {
    let mut scenario = Scenario::new(4, &[0, 1, 2], RegisterFaults::default());
    scenario.id = object_on(&[0, 1, 3], &ALL);
    scenario.run(0, put(1));
    scenario
}

fn join(scenario: &mut Scenario) {
    scenario.enter_joint(&ALL);
    ALL.into_iter().for_each(|n| scenario.configure(n));
}

fn prepares(scenario: &Scenario) -> u64 {
    ALL.into_iter().map(|n| scenario.counts(n).prepares).sum()
}

#[test]
fn joiner_gets_decided_values_without_rounds() {
    let mut scenario = before_join();
    for n in 0..1_000 {
        scenario.id = ObjectId::parse(&format!("object-{n}")).unwrap();
        scenario.run(0, put(1));
    }
    let (before, sent) = (prepares(&scenario), scenario.sent);
    join(&mut scenario);
    scenario.deliver_all();
    assert!(scenario.actors[3].disk.len() <= 3 * 128, "each member pauses after a batch");
    for _ in 0..8 {
        ALL.into_iter().for_each(|n| scenario.advance(n, 64_000));
        scenario.deliver_all();
    }
    assert_eq!((scenario.rescanned.len(), prepares(&scenario)), (4, before));
    assert!(scenario.sent - sent < 200, "{} messages", scenario.sent - sent);
    let [first, .., joiner] = &scenario.actors[..] else { unreachable!() };
    assert!(joiner.disk.len() > 700);
    for (id, copy) in &joiner.disk {
        let original = &first.disk[id];
        assert_eq!((copy.accepted, &copy.value), (original.accepted, &original.value));
    }
}

#[test]
fn writes_succeed_before_the_rescan_is_listed_and_only_its_own_list_ends_it() {
    let mut scenario = before_join();
    let configuration = |it: &Scenario| it.actors[0].state.clone().unwrap().configuration;
    let (earlier, before) = (configuration(&scenario), scenario.held(0).map(|it| it.version()));
    scenario.delays_rescan_lists = true;
    join(&mut scenario);
    scenario.client(0, put(2));
    scenario.list_rescan(0, &earlier);
    scenario.deliver_all();
    assert!(scenario.held(3).map(|it| it.version()) > before && scenario.rescanned.is_empty());
    let joint = configuration(&scenario);
    ALL.into_iter().for_each(|n| scenario.list_rescan(n, &joint));
    scenario.deliver_all();
    assert_eq!((scenario.rescanned.len(), scenario.verdict()), (4, Verdict::Linearizable));
}

#[test]
fn joiner_without_a_link_is_awaited() {
    let mut scenario = before_join();
    scenario.cut_off.insert(3);
    join(&mut scenario);
    scenario.deliver_only_among(&[0, 1, 2]);
    scenario.cut_off.clear();
    scenario.advance(0, 1_000_000);
    scenario.deliver_all();
    assert_eq!(scenario.held(3), scenario.held(0));
}

#[test]
fn undecided_value_is_left_to_a_round() {
    let mut scenario = before_join();
    scenario.client(0, put(2));
    scenario.lose_all();
    scenario.restart(0);
    let undecided = scenario.actors[0].disk[&scenario.id].accepted;
    join(&mut scenario);
    scenario.deliver_all();
    for _ in 0..5 {
        ALL.into_iter().for_each(|n| scenario.advance(n, 1_000_000));
        scenario.deliver_all();
    }
    assert_eq!(scenario.rescanned.len(), 4);
    assert!(scenario.actors[3].disk[&scenario.id].accepted.epoch > undecided.epoch);
    scenario.run(3, Action::Read);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// The new set has its majority without the joiner.
#[test]
fn full_joiner_does_not_block_the_rescan() {
    for is_known in [true, false] {
        let mut scenario = before_join();
        scenario.full.insert(3, (Declined::Objects, is_known));
        join(&mut scenario);
        for _ in 0..20 {
            scenario.deliver_all();
            ALL.into_iter().for_each(|n| scenario.advance(n, 1_000_000));
        }
        assert_eq!(scenario.rescanned.len(), 4);
        assert!(!matches!(scenario.held(3), Some(Value::Live(_))));
    }
}

#[test]
fn corrupt_value_in_a_batch_is_not_stored() {
    let mut scenario = before_join();
    join(&mut scenario);
    let mut corrupted = 0;
    while let Some((from, to, mut message)) = scenario.net.pop_front() {
        if let PaxosMessage::Bulk { entries, .. } = &mut message.body
            && let Some((Value::Live(object), _)) = &mut entries[0].value
        {
            object.value = Bytes::from_static(b"changed!");
            corrupted += 1;
        }
        scenario.receive(from, to, message);
    }
    assert!(corrupted > 0 && scenario.held(3).is_none());
    scenario.advance(0, 1_000_000);
    scenario.deliver_all();
    assert_eq!(scenario.held(3), scenario.held(0));
}

#[test]
fn detects_bulk_copy_over_newer_value() {
    for bulk_overwrites in [false, true] {
        let mut scenario = Scenario::new(
            4,
            &[0, 1, 2],
            RegisterFaults { bulk_overwrites, ..RegisterFaults::default() },
        );
        scenario.id = object_on(&[0, 1, 3], &ALL);
        scenario.run(0, put(1));
        join(&mut scenario);
        let mut delayed = Vec::new();
        while let Some((from, to, message)) = scenario.net.pop_front() {
            match &message.body {
                PaxosMessage::Bulk { entries, .. } if entries[0].value.is_some() => {
                    delayed.push((from, to, message))
                }
                _ => scenario.receive(from, to, message),
            }
        }
        scenario.cut_off.insert(1);
        let write = scenario.client(0, put(2));
        scenario.deliver_only_among(&[0, 2, 3]);
        assert!(scenario.is_written(0, write));
        scenario.cut_off.clear();
        scenario.net.extend(delayed);
        scenario.deliver_all();
        scenario.leave_joint();
        scenario.configure_all(ALL);
        scenario.read_with(1, 3);
        assert_eq!(scenario.verdict() == Verdict::Linearizable, !bulk_overwrites);
    }
}
