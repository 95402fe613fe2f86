//! Schedules of the notices that a ballot is chosen (trigger rule 5).

use super::scenario::{Scenario, node, scenario};
use crate::{
    model::{
        object::{Object, Version},
        time::UnixSecs,
    },
    register::{Ballot, Lineage, PaxosMessage, Value},
    trigger::Tracking,
};

fn ballot(counter: u64) -> Ballot {
    Ballot { epoch: 1, counter, node: node(1).tag() }
}

/// Node 0 accepts a value of node 1 that has these events.
fn accept(scenario: &mut Scenario, counter: u64, keys: &[u64]) {
    let id = scenario.id.clone();
    let version = Version { time: 9, node: 7 };
    let value = Value::Live(Object::plain(id.clone(), "x".into(), version, UnixSecs(1)));
    let mut lineage = Lineage::default();
    lineage.set_tracking(Tracking::with_events(keys));
    scenario.send(1, 0, 1, PaxosMessage::Accept { id, ballot: ballot(counter), value, lineage });
}

fn notify(scenario: &mut Scenario, counter: u64) {
    let id = scenario.id.clone();
    scenario.send(
        1,
        0,
        1,
        PaxosMessage::Chosen { id, ballot: ballot(counter), wants_flush: false },
    );
}

#[test]
fn replica_learns_only_the_ballot_that_it_has_accepted() {
    let mut scenario = scenario();
    accept(&mut scenario, 10, &[1]);
    notify(&mut scenario, 5);
    notify(&mut scenario, 20);
    assert_eq!(scenario.learned, []);
    notify(&mut scenario, 10);
    assert_eq!(scenario.learned, [Tracking::with_events(&[1])]);
}

#[test]
fn notice_that_waits_for_a_slow_disk_does_not_revive_an_acknowledged_event() {
    let mut scenario = scenario();
    scenario.withheld_completions = Some(Vec::new());
    accept(&mut scenario, 10, &[1, 2]);
    notify(&mut scenario, 10);
    accept(&mut scenario, 20, &[2]);
    notify(&mut scenario, 20);
    let completions = scenario.withheld_completions.take().unwrap();
    assert!(completions.len() == 2 && scenario.learned.is_empty());
    for completion in completions {
        scenario.step(0, completion);
    }
    assert_eq!(scenario.learned, [Tracking::with_events(&[2])]);
}
