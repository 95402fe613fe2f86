//! Outcomes when replicas' stores are full or failing: declined if the operation is known not to
//! have happened, unknown otherwise. One schedule each.

use crate::register::{Declined, OpId, PaxosMessage, RegisterFaults, RegisterOutcome, Value};

use super::{
    S,
    scenario::{
        Kind::{Accept, Accepted, Conflict, Declined as Decline, Prepare},
        Scenario, put,
    },
};
use crate::sim::linearizability::Verdict;

impl Scenario {
    /// Creates three members with an object that node 0 has written.
    fn with_object() -> Self {
        let mut scenario = Self::new(3, &[0, 1, 2], RegisterFaults::default());
        let op = scenario.run(0, put(1));
        assert!(matches!(scenario.find_outcome(op), Some(RegisterOutcome::Written { .. })));
        scenario
    }

    fn find_outcome(&self, op: OpId) -> Option<&RegisterOutcome> {
        (0..self.actors.len()).find_map(|n| self.ended.get(&(n, op)))
    }

    pub fn fill_stores(&mut self, which: &[usize], what: Declined, is_known: bool) {
        self.full.extend(which.iter().map(|n| (*n, (what, is_known))));
    }

    fn is_declined(&self, op: OpId) -> bool {
        matches!(self.find_outcome(op), Some(RegisterOutcome::Declined { reason }) if reason == "full")
    }

    fn proposals_in_flight(&self) -> usize {
        let is_proposal = |(.., message): &&(_, _, crate::register::RegisterMessage)| {
            matches!(message.body, PaxosMessage::Accept { .. })
        };
        self.net.iter().filter(is_proposal).count()
    }
}

#[test]
fn write_without_writable_quorum_is_declined_before_proposal() {
    for full in [vec![1, 2], vec![0, 1], vec![0, 1, 2]] {
        let mut scenario = Scenario::new(3, &[0, 1, 2], RegisterFaults::default());
        scenario.fill_stores(&full, Declined::Objects, true);
        let op = scenario.client(0, put(1));
        while scenario.find_outcome(op).is_none() {
            let (from, to, message) = scenario.net.pop_front().expect("it ends at once");
            scenario.receive(from, to, message);
            assert_eq!(scenario.proposals_in_flight(), 0, "{full:?}");
        }
        assert!(scenario.is_declined(op), "{full:?}: {:?}", scenario.find_outcome(op));
        assert_eq!(scenario.counts(0).declined, 1);
        let read = scenario.read(0);
        scenario.deliver_all();
        assert_eq!(scenario.find_outcome(read), Some(&RegisterOutcome::Read(None)), "{full:?}");
        assert_eq!(scenario.verdict(), Verdict::Linearizable);
    }
}

/// The rescan of a forced change marks each value (rule 28), which is a write.
#[test]
fn forced_change_ends_once_a_full_store_has_space_again() {
    let mut scenario = Scenario::new(4, &[0, 1, 2], RegisterFaults::default());
    scenario.run(0, put(1));
    scenario.enter_joint(&[0, 3]);
    scenario.force(&[1, 2]);
    scenario.fill_stores(&[3], Declined::Writes, true);
    scenario.configure_all([0, 3]);
    let run = |scenario: &mut Scenario| {
        for _ in 0..10 {
            scenario.deliver_only_among(&[0, 3]);
            scenario.advance(0, super::S);
        }
        scenario.rescanned.contains(&(0, 3))
    };
    assert!(!run(&mut scenario));
    scenario.full.clear();
    assert!(run(&mut scenario));
    assert_eq!(scenario.held(3), scenario.held(0));
}

/// The first promises come from full stores. The round waits for the replica that has space.
#[test]
fn round_waits_for_writable_store() {
    let mut scenario = Scenario::new(3, &[0, 1, 2], RegisterFaults::default());
    scenario.fill_stores(&[1], Declined::Objects, true);
    let op = scenario.client(0, put(1));
    scenario.round_trip(0, 1, Prepare);
    assert_eq!(scenario.proposals_in_flight(), 0);
    scenario.deliver_all();
    assert!(matches!(scenario.find_outcome(op), Some(RegisterOutcome::Written { .. })));
}

#[test]
fn delete_succeeds_when_only_objects_are_refused() {
    let mut scenario = Scenario::with_object();
    scenario.fill_stores(&[0, 1, 2], Declined::Objects, true);
    let refused = scenario.run(0, put(2));
    let op = scenario.delete(0);
    scenario.deliver_all();
    assert!(scenario.is_declined(refused));
    assert!(matches!(
        scenario.find_outcome(op),
        Some(RegisterOutcome::Written { version: None, .. })
    ));
    scenario.fill_stores(&[0, 1, 2], Declined::Writes, true);
    let refused = scenario.delete(0);
    scenario.deliver_all();
    // There is nothing to delete, and that refusal needs no write.
    assert!(matches!(scenario.find_outcome(refused), Some(RegisterOutcome::Refused(_))));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

#[test]
fn write_refused_by_all_stores_is_declined() {
    for what in [Declined::Objects, Declined::Writes] {
        let mut scenario = Scenario::with_object();
        scenario.fill_stores(&[0, 1, 2], what, false);
        let op = scenario.run(0, put(2));
        assert!(scenario.is_declined(op), "{what:?}: {:?}", scenario.find_outcome(op));
        scenario.full.clear();
        let read = scenario.read(1);
        scenario.deliver_all();
        assert!(matches!(scenario.find_outcome(read), Some(RegisterOutcome::Read(Some(_)))));
        assert_eq!(scenario.verdict(), Verdict::Linearizable, "{what:?}");
    }
}

#[test]
fn write_accepted_by_minority_is_unknown() {
    let mut scenario = Scenario::with_object();
    scenario.fill_stores(&[1, 2], Declined::Objects, false);
    let op = scenario.run(0, put(2));
    assert_eq!(scenario.find_outcome(op), None);
    scenario.advance(0, 2_000 * S);
    assert_eq!(scenario.find_outcome(op), Some(&RegisterOutcome::Unknown));
}

/// Node 2 is silent, and may have accepted the value.
#[test]
fn partial_refusal_with_silent_replica_is_unknown() {
    let mut scenario = Scenario::with_object();
    scenario.fill_stores(&[0, 1], Declined::Objects, false);
    let op = scenario.client(0, put(2));
    scenario.lose(0, 2, Accept);
    scenario.round_trip(0, 1, Accept);
    assert_eq!(scenario.find_outcome(op), None);
    scenario.lose_all();
    scenario.advance(0, 2_000 * S);
    assert_eq!(scenario.find_outcome(op), Some(&RegisterOutcome::Unknown));
}

#[test]
fn full_minority_does_not_block_writes() {
    for full in [0, 1, 2] {
        let mut scenario = Scenario::with_object();
        scenario.fill_stores(&[full], Declined::Writes, false);
        let op = scenario.run(0, put(2));
        assert!(
            matches!(scenario.find_outcome(op), Some(RegisterOutcome::Written { .. })),
            "node {full}"
        );
        assert_eq!(scenario.verdict(), Verdict::Linearizable);
    }
}

/// A decline is final, even if a duplicate of the message arrives when there is space again.
#[test]
fn duplicate_of_declined_accept_is_rejected() {
    let mut scenario = Scenario::with_object();
    scenario.fill_stores(&[1], Declined::Objects, false);
    let before = scenario.held(1).cloned();
    scenario.client(0, put(2));
    let copy = scenario.lose(0, 1, Accept);
    scenario.receive(0, 1, copy.clone());
    scenario.lose(1, 0, Decline);
    scenario.full.clear();
    scenario.receive(0, 1, copy);
    scenario.lose(1, 0, Conflict);
    assert_eq!(scenario.held(1).cloned(), before);
}

/// The store refuses one write of an object, and accepts the next.
#[test]
fn sole_replica_declines_refused_write_and_recovers() {
    let mut scenario = Scenario::new(1, &[0], RegisterFaults::default());
    scenario.fill_stores(&[0], Declined::Objects, false);
    let refused = scenario.create(0, 1);
    assert!(scenario.is_declined(refused), "{:?}", scenario.find_outcome(refused));
    assert!(!matches!(scenario.held(0), Some(Value::Live(_))));
    let read = scenario.read(0);
    assert_eq!(scenario.find_outcome(read), Some(&RegisterOutcome::Read(None)));
    scenario.full.clear();
    let op = scenario.create(0, 2);
    let created = |outcome: Option<&RegisterOutcome>| {
        matches!(outcome, Some(RegisterOutcome::Written { created: true, .. }))
    };
    assert!(created(scenario.find_outcome(op)), "{:?}", scenario.find_outcome(op));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A replica whose store refused an accept still honours the promise that it gave to that round.
#[test]
fn promise_survives_refused_accept() {
    let mut scenario = Scenario::with_object();
    let op = scenario.client(1, put(2));
    scenario.round_trip(1, 2, Prepare);
    let late = scenario.lose(1, 2, Accept);
    scenario.lose_all();
    scenario.fill_stores(&[2], Declined::Objects, false);
    scenario.receive(1, 2, late);
    scenario.deliver(2, 1, Decline);
    scenario.full.clear();
    // Node 2 still rejects a ballot below its promise.
    scenario.client(0, put(3));
    let old = scenario.lose(0, 2, Accept);
    scenario.receive(0, 2, old);
    scenario.lose(2, 0, Conflict);
    assert!(!scenario.net.iter().any(|(from, ..)| *from == 2), "no {Accepted:?}");
    assert_eq!(scenario.find_outcome(op), None);
}
