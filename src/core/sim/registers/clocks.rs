//! Schedules with wrong clocks (rules 21 to 23).

use super::{
    S,
    scenario::{ALL, Scenario, node, scenario},
};
use crate::{
    fixtures,
    model::{
        change::{Change, Condition, Content},
        object::{Object, Version},
        time::UnixSecs,
    },
    register::{
        Ballot, Lineage, PaxosMessage, RegisterFaults, RegisterOp, RegisterOptions,
        RegisterOutcome, Tombstone, Value,
    },
};

const HOUR: i64 = 3_600;

fn write(expires_at: Option<u64>) -> RegisterOp {
    let content =
        Content { expires_at: expires_at.map(|at| UnixSecs(at).into()), ..Content::of("x".into()) };
    RegisterOp::Change(Change::Write { content, condition: Condition::Absent })
}

/// Returns a fast write whose version was issued at second `at_s`.
fn fast(scenario: &Scenario, text: &'static str, at_s: u64) -> Value {
    Value::Live(Object::plain(
        scenario.id.clone(),
        text.into(),
        Version { time: (at_s * 1_000) << 16 | 1, node: 7 },
        UnixSecs(1),
    ))
}

impl Scenario {
    pub fn run_to_outcome(&mut self, n: usize, operation: RegisterOp) -> RegisterOutcome {
        let op = self.run_op(n, operation);
        self.ended.get(&(n, op)).cloned().unwrap_or_else(|| panic!("n{n} has not ended {op}"))
    }

    fn read_object(&mut self, n: usize) -> Option<Object> {
        match self.run_to_outcome(n, RegisterOp::Read) {
            RegisterOutcome::Read(object) => object,
            other => panic!("{other:?}"),
        }
    }
}

/// A member whose clock is an hour ahead expires nothing, whatever the operation. Once the object
/// really expires, all members agree, permanently.
#[test]
fn object_expires_only_by_quorum_clocks() {
    let mut scenario = scenario();
    let written = scenario.run_to_outcome(1, write(Some(1_600)));
    assert!(matches!(written, RegisterOutcome::Written { created: true, .. }), "{written:?}");
    scenario.ahead_s.insert(0, HOUR);
    assert_eq!(scenario.run_to_outcome(0, RegisterOp::Expire), RegisterOutcome::Done);
    assert!(
        matches!(scenario.run_to_outcome(0, write(None)), RegisterOutcome::Refused(_)),
        "it exists"
    );
    for n in ALL {
        assert!(scenario.read_object(n).is_some(), "n{n}");
        assert!(matches!(scenario.held(n), Some(Value::Live(_))), "n{n}");
    }
    scenario.wall_s = 1_600;
    assert_eq!(scenario.read_object(1), None);
    let is_over = |value: Option<&Value>| matches!(value, Some(Value::Tombstone(_)));
    assert!(ALL.into_iter().filter(|n| is_over(scenario.held(*n))).count() >= 2, "for good");
    // Setting the clocks back does not resurrect it.
    scenario.wall_s = 1_000;
    assert_eq!(scenario.read_object(2), None);
}

/// The only promise has the only clock, whichever member runs the round.
#[test]
fn clock_of_a_sole_replica_expires_an_object_for_good() {
    let mut scenario = Scenario::with_replication_factor(2, &[0, 1], 1, RegisterOptions::default());
    scenario.run_to_outcome(0, write(Some(1_600)));
    let replica = usize::from(scenario.held(0).is_none());
    scenario.ahead_s.insert(replica, HOUR);
    let op = scenario.run_op(1 - replica, RegisterOp::Change(fixtures::move_to(None)));
    // The first ballot may conflict with the replica's own.
    scenario.advance(1 - replica, S);
    scenario.deliver_all();
    assert!(matches!(scenario.ended[&(1 - replica, op)], RegisterOutcome::Refused(_)));
    scenario.ahead_s.clear();
    assert_eq!(scenario.read_object(replica), None);
}

/// Queued changes share a round. Each sees the previous one's write, unless a quorum's clocks
/// consider it expired.
#[test]
fn batched_write_expires_only_by_quorum_clocks() {
    for local_clock_expires in [false, true] {
        let faults = RegisterFaults { local_clock_expires, ..Default::default() };
        let mut scenario = Scenario::new(3, &ALL, faults);
        let delete = RegisterOp::Change(Change::Delete { condition: Condition::Any });
        scenario.submit(0, delete);
        let (first, second) =
            (scenario.submit(0, write(Some(1_001))), scenario.submit(0, write(None)));
        scenario.ahead_s.insert(0, 1);
        scenario.deliver_all();
        let is_written =
            |op| matches!(scenario.ended.get(&(0, op)), Some(RegisterOutcome::Written { .. }));
        assert!(is_written(first));
        assert_eq!(
            is_written(second),
            local_clock_expires,
            "a single clock expired the new object"
        );
    }
}

#[test]
fn skewed_clock_rejects_only_ttl_writes() {
    let mut scenario = scenario();
    for ahead_s in [HOUR, -900] {
        scenario.ahead_s.insert(0, ahead_s);
        let refused = scenario.run_to_outcome(0, write(Some(9_000)));
        assert!(matches!(refused, RegisterOutcome::Declined { .. }), "{refused:?}");
        let written = scenario.run_to_outcome(0, write(None));
        let RegisterOutcome::Written { version: Some(version), .. } = written else {
            panic!("{written:?}");
        };
        assert!(version.time >> 16 <= 1_002_100, "{version}");
        assert!(scenario.read_object(1).is_some());
        let delete = RegisterOp::Change(Change::Delete { condition: Condition::Any });
        assert!(matches!(scenario.run_to_outcome(2, delete), RegisterOutcome::Written { .. }));
    }
}

/// A fast write from an hour ahead waits and overwrites nothing. A member that proposes one anyway
/// is ignored.
#[test]
fn future_version_is_ignored() {
    let mut scenario = scenario();
    let early = fast(&scenario, "early", 1_000 + HOUR as u64);
    for n in [0, 1] {
        scenario.ahead_s = [(0, HOUR)].into();
        let ended = scenario.run_to_outcome(n, RegisterOp::Merge(early.clone()));
        assert_eq!(ended, RegisterOutcome::FutureVersion { here: None });
    }
    let now = fast(&scenario, "now", 1_000);
    assert_eq!(scenario.run_to_outcome(1, RegisterOp::Merge(now.clone())), RegisterOutcome::Done);
    assert_eq!(scenario.read_object(2).map(Value::Live), Some(now));
    // Hand-built proposals, up to the highest possible version.
    for time in [(1_000_000 + 7_000) << 16, (1 << 63) - 1] {
        let version = Version { time, node: 7 };
        let ballot = Ballot { epoch: 1, counter: 1 << 40, node: node(1).tag() };
        let value = Value::Tombstone(Tombstone { version });
        let (id, lineage) = (scenario.id.clone(), Lineage::default());
        scenario.send(1, 2, 1, PaxosMessage::Accept { id, ballot, value, lineage });
        assert!(scenario.net.is_empty(), "no response");
        assert!(matches!(scenario.held(2), Some(Value::Live(_))));
        assert!(
            scenario.actors[2].registers.last_version() < version,
            "the clock must not advance"
        );
    }
    assert_eq!(scenario.actors[2].registers.status().counts.future_versions, 2);
    // Once the clocks reach it, the version is valid like any other.
    (scenario.wall_s, scenario.ahead_s) = (1_000 + HOUR as u64, [].into());
    assert_eq!(scenario.run_to_outcome(1, RegisterOp::Merge(early.clone())), RegisterOutcome::Done);
    assert_eq!(scenario.read_object(2).map(Value::Live), Some(early));
}

/// Without the rule, a fast write from a clock that is ahead wins over a later write.
#[test]
fn detects_accepted_future_versions() {
    for (versions_of_any_time, last) in [(false, "now"), (true, "early")] {
        let faults = RegisterFaults { versions_of_any_time, ..Default::default() };
        let mut scenario = Scenario::new(3, &ALL, faults);
        for (text, at_s) in [("early", 1_000 + HOUR as u64), ("now", 1_000)] {
            let value = fast(&scenario, text, at_s);
            scenario.run_to_outcome(0, RegisterOp::Merge(value));
        }
        assert!(scenario.read_object(2).is_some_and(|object| object.value == last), "{last}");
    }
}

/// A sole replica trusts its own clock. A future version that it has accepted stays, even if the
/// clock is corrected before the outbox learns of the merge, and when other members join. Other
/// future versions are refused.
#[test]
fn sole_replica_retains_accepted_future_version() {
    let mut scenario = Scenario::new(3, &[0], RegisterFaults::default());
    let early = fast(&scenario, "early", 1_000 + HOUR as u64);
    scenario.ahead_s = [(0, HOUR)].into();
    assert_eq!(scenario.run_to_outcome(0, RegisterOp::Merge(early.clone())), RegisterOutcome::Done);
    scenario.ahead_s.clear();
    assert_eq!(scenario.run_to_outcome(0, RegisterOp::Merge(early.clone())), RegisterOutcome::Done);
    let next = fast(&scenario, "next", 1_000 + 2 * HOUR as u64);
    let refused = RegisterOutcome::FutureVersion { here: early.version() };
    assert_eq!(scenario.run_to_outcome(0, RegisterOp::Merge(next.clone())), refused);
    scenario.enter_joint(&ALL);
    scenario.configure_all(ALL);
    scenario.deliver_all();
    assert_eq!(scenario.run_to_outcome(1, RegisterOp::Merge(early.clone())), RegisterOutcome::Done);
    assert_eq!(scenario.run_to_outcome(1, RegisterOp::Merge(next)), refused);
    assert_eq!(scenario.read_object(2).map(Value::Live), Some(early));
}

/// One replica accepted a future value because its clock was ahead too. The others proceed without
/// it.
#[test]
fn future_value_on_one_replica_is_ignored() {
    let mut scenario = scenario();
    scenario.ahead_s = [(0, HOUR)].into();
    let early = fast(&scenario, "early", 1_000 + HOUR as u64);
    let ballot = Ballot { epoch: 1, counter: 5, node: node(1).tag() };
    let (id, lineage) = (scenario.id.clone(), Lineage::default());
    scenario.send(1, 0, 1, PaxosMessage::Accept { id, ballot, value: early.clone(), lineage });
    scenario.lose_all();
    assert_eq!(scenario.held(0), Some(&early));
    assert_eq!(scenario.read_object(1), None);
    assert!(matches!(scenario.run_to_outcome(1, write(None)), RegisterOutcome::Written { .. }));
    assert!(scenario.read_object(2).is_some_and(|object| object.value == "x"));
}

/// All clocks were far ahead and are corrected. Existing objects stay readable and writable, and
/// replicate to new members.
#[test]
fn group_progresses_after_all_clocks_step_back() {
    let mut scenario = Scenario::new(5, &ALL, RegisterFaults::default());
    scenario.wall_s = 9_000;
    assert!(matches!(scenario.run_to_outcome(0, write(None)), RegisterOutcome::Written { .. }));
    scenario.wall_s = 1_000;
    for n in ALL {
        assert!(scenario.read_object(n).is_some(), "n{n}");
    }
    let newer = fast(&scenario, "newer", 9_001);
    assert_eq!(scenario.run_to_outcome(1, RegisterOp::Merge(newer.clone())), RegisterOutcome::Done);
    assert_eq!(scenario.read_object(2).map(Value::Live), Some(newer.clone()));
    scenario.enter_joint(&[0, 3, 4]);
    scenario.configure_all(0..5);
    for _ in 0..5 {
        scenario.deliver_all();
        (0..5).for_each(|n| scenario.advance(n, S));
    }
    assert_eq!(scenario.rescanned.len(), 5, "{:?}", scenario.rescanned);
    assert!([3, 4].into_iter().any(|n| scenario.held(n) == Some(&newer)));
    let delete = RegisterOp::Change(Change::Delete { condition: Condition::Any });
    assert!(matches!(scenario.run_to_outcome(3, delete), RegisterOutcome::Written { .. }));
}
