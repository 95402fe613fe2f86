//! One schedule for each planted bug that random runs rarely find. Without the bug, the same
//! schedule is correct.

use crate::{
    model::time::MonotonicUs,
    register::{Declined, RegisterEvent, RegisterFaults},
    sim::seeds::planted,
};

use super::S;
use super::scenario::{
    Kind::{Accept, Accepted, Drop, Prepare, Query},
    Scenario, object_on,
};
use crate::sim::linearizability::{Action, Condition, Token, Verdict};

/// Asserts that the schedule is linearizable without the bug, and not linearizable with it.
fn assert_detected(
    bug: RegisterFaults,
    count: usize,
    members: &[usize],
    schedule: impl Fn(&mut Scenario),
) {
    for (faults, verdict) in
        [(RegisterFaults::default(), Verdict::Linearizable), (bug, Verdict::NotLinearizable)]
    {
        let mut scenario = Scenario::new(count, members, faults);
        schedule(&mut scenario);
        assert_eq!(scenario.verdict(), verdict, "{faults:?}");
    }
}

impl Scenario {
    /// Creates and deletes an object, and starts to purge its tombstone at all three replicas.
    fn about_to_drop(&mut self) {
        self.create(0, 1);
        self.round_trip(0, 1, Prepare);
        self.round_trip(0, 1, Accept);
        self.delete(0);
        self.lose(0, 2, Accept);
        self.round_trip(0, 1, Accept);
        self.lose_all();
        self.purge(0);
        self.round_trip(0, 1, Accept);
    }
}

/// One replica misses the drop of a tombstone. After a membership change, its counter is higher
/// than that of a new write, and the tombstone wins.
#[test]
fn detects_ballots_without_epoch() {
    let bug = RegisterFaults { ballot_without_epoch: true, ..Default::default() };
    assert_detected(bug, 5, &[0, 1, 2], |scenario| {
        scenario.about_to_drop();
        scenario.round_trip(0, 2, Accept);
        scenario.deliver(0, 1, Drop);
        scenario.lose_all();
        scenario.enter_joint(&[2, 3, 4]);
        scenario.configure_all([0, 1]);
        scenario.leave_joint();
        scenario.configure_all([3, 4]);
        scenario.create(3, 3);
        scenario.round_trip(3, 4, Prepare);
        scenario.round_trip(3, 4, Accept);
        scenario.configure(2);
        scenario.lose_all();
        scenario.raise_counter(4);
        scenario.read_with(4, 2);
    });
}

/// A replica promises a ballot between accepting a tombstone and dropping it. If the drop forgets
/// the promise, two creates succeed.
fn promise_before_drop(scenario: &mut Scenario, then: impl Fn(&mut Scenario)) {
    scenario.raise_counter(1);
    scenario.about_to_drop();
    scenario.deliver(0, 2, Accept);
    scenario.create(1, 3);
    scenario.round_trip(1, 2, Prepare);
    let late = scenario.lose(1, 2, Accept);
    scenario.deliver(2, 0, Accepted);
    scenario.deliver(0, 2, Drop);
    then(scenario);
    scenario.lose_all();
    scenario.create(0, 4);
    scenario.round_trip(0, 2, Prepare);
    scenario.lose_all_except(0, 2);
    scenario.deliver_among(&[0, 2]);
    scenario.receive(1, 2, late);
    scenario.deliver_among(&[1, 2]);
    scenario.deliver_all();
    for _ in 0..10 {
        scenario.advance(0, 2 * S);
        scenario.deliver_all();
    }
}

/// A replica promises a ballot and restarts. If it forgets the promise, it also accepts a lower
/// ballot, and two creates succeed.
#[test]
fn detects_volatile_promise() {
    let bug = RegisterFaults { volatile_promise: true, ..Default::default() };
    assert_detected(bug, 3, &[0, 1, 2], |scenario| {
        scenario.raise_counter(1);
        scenario.create(0, 1);
        scenario.round_trip(0, 1, Prepare);
        let earlier = scenario.lose(0, 2, Accept);
        scenario.lose_all();
        scenario.create(1, 2);
        scenario.round_trip(1, 2, Prepare);
        let later = scenario.lose(1, 2, Accept);
        scenario.lose_all();
        scenario.restart(2);
        scenario.receive(0, 2, earlier);
        scenario.deliver_among(&[0, 2]);
        scenario.receive(1, 2, later);
        scenario.deliver_among(&[1, 2]);
        scenario.deliver_all();
    });
}

#[test]
fn detects_missing_floor() {
    let bug = RegisterFaults { no_floor: true, ..Default::default() };
    assert_detected(bug, 3, &[0, 1, 2], |scenario| promise_before_drop(scenario, |_| {}));
}

#[test]
fn detects_floor_from_accepted_ballot() {
    let bug = RegisterFaults { floor_is_accepted: true, ..Default::default() };
    assert_detected(bug, 3, &[0, 1, 2], |scenario| promise_before_drop(scenario, |_| {}));
}

#[test]
fn detects_volatile_floor() {
    // The promise ceiling is above every floor, and would hide the bug.
    let bug = RegisterFaults { volatile_floor: true, volatile_promise: true, ..Default::default() };
    assert_detected(bug, 3, &[0, 1, 2], |scenario| {
        promise_before_drop(scenario, |scenario| scenario.restart(2))
    });
}

/// One replica accepts a proposed update. Then the object expires. If the refusal is not written
/// back, the next reader completes the proposal.
#[test]
fn detects_refusal_with_open_proposals() {
    let bug = RegisterFaults { refuse_with_proposals: true, ..Default::default() };
    assert_detected(bug, 4, &[0, 1, 2, 3], |scenario| {
        scenario.id = object_on(&[0, 1, 2], &[0, 1, 2, 3]);
        let create = Action::Write { token: 1, condition: Condition::Absent };
        scenario.client_with_expiry(0, create, Some(1_010));
        scenario.deliver_all();
        scenario.raise_counter(3);
        scenario.client(3, Action::Write { token: 2, condition: Condition::Present });
        scenario.round_trip(3, 0, Prepare);
        scenario.round_trip(3, 1, Prepare);
        scenario.deliver(3, 2, Accept);
        scenario.lose_all();
        scenario.expire(1_011);
        scenario.retry(3);
        scenario.round_trip(3, 0, Prepare);
        scenario.round_trip(3, 1, Prepare);
        scenario.lose_all_except(3, 0);
        scenario.deliver_only_among(&[3, 0]);
        scenario.raise_counter(2);
        scenario.raise_counter(2);
        scenario.read_with(2, 0);
    });
}

/// One replica accepts a proposal. A reader completes it, but the reader's accept arrives late. A
/// proposer that has forgotten its first proposal does not recognize its own value.
#[test]
fn detects_forgotten_proposals() {
    let bug = RegisterFaults { forget_proposals: true, ..Default::default() };
    assert_detected(bug, 5, &[0, 1, 2, 3, 4], |scenario| {
        scenario.id = object_on(&[0, 1, 2], &[0, 1, 2, 3, 4]);
        scenario.create(3, 1);
        scenario.round_trip(3, 0, Prepare);
        scenario.round_trip(3, 1, Prepare);
        scenario.deliver(3, 2, Accept);
        scenario.lose_all();
        scenario.raise_counter(4);
        scenario.read(4);
        scenario.round_trip(4, 0, Query);
        scenario.round_trip(4, 2, Query);
        scenario.advance(4, 20_000);
        scenario.round_trip(4, 0, Prepare);
        scenario.round_trip(4, 2, Prepare);
        let late = scenario.lose(4, 2, Accept);
        scenario.lose_all();
        scenario.raise_counter(3);
        scenario.raise_counter(3);
        scenario.retry(3);
        scenario.round_trip(3, 0, Prepare);
        scenario.round_trip(3, 1, Prepare);
        scenario.lose_all();
        scenario.receive(4, 2, late);
        scenario.lose_all();
        scenario.retry(3);
        scenario.round_trip(3, 1, Prepare);
        scenario.round_trip(3, 2, Prepare);
        scenario.deliver_all();
        scenario.read(0);
        scenario.deliver_all();
    });
}

/// A create is decided without its proposer knowing. Others delete the object, and a membership
/// change removes every trace. A proposer that concludes that its create was never decided creates
/// the object again.
#[test]
fn detects_ignored_proposals_of_earlier_epoch() {
    create_deleted_and_purged(planted(|bug: &mut RegisterFaults| {
        bug.proposals_of_any_epoch = true
    }));
}

#[test]
fn detects_lineage_assumed_complete() {
    create_deleted_and_purged(planted(|bug: &mut RegisterFaults| {
        bug.lineage_assumed_complete = true
    }));
}

fn create_deleted_and_purged(bug: RegisterFaults) {
    assert_detected(bug, 5, &[0, 1, 2], |scenario| {
        scenario.id = object_on(&[2, 3, 4], &[0, 2, 3, 4]);
        scenario.create(0, 1);
        scenario.round_trip(0, 1, Prepare);
        scenario.deliver(0, 1, Accept);
        scenario.lose_all();
        scenario.delete(1);
        scenario.round_trip(1, 0, Prepare);
        scenario.round_trip(1, 0, Accept);
        scenario.lose_all();
        scenario.purge(1);
        scenario.round_trip(1, 0, Accept);
        scenario.round_trip(1, 2, Accept);
        scenario.deliver_among(&[0, 1, 2]);
        scenario.enter_joint(&[0, 2, 3, 4]);
        scenario.configure_all([0, 1, 2]);
        scenario.lose_all();
        scenario.leave_joint();
        scenario.configure_all([0, 2, 3, 4]);
        scenario.round_trip(0, 3, Prepare);
        scenario.round_trip(0, 4, Prepare);
        scenario.deliver_all();
        scenario.read(3);
        scenario.deliver_all();
    });
}

/// A member leaves and rejoins. Meanwhile the object is deleted and purged.
fn leave_and_rejoin(scenario: &mut Scenario, learns_of_removal: bool) {
    scenario.deliver_all();
    let others = [0, 1, 3];
    scenario.enter_joint(&others);
    for n in others {
        scenario.configure(n);
    }
    scenario.deliver_among(&others);
    scenario.leave_joint();
    for n in others {
        scenario.configure(n);
    }
    if learns_of_removal {
        scenario.configure(2);
    }
    scenario.lose_all();
    scenario.delete(0);
    scenario.deliver_among(&others);
    scenario.purge(0);
    scenario.deliver_among(&others);
    scenario.enter_joint(&[0, 1, 2]);
    for n in others {
        scenario.configure(n);
    }
    scenario.deliver_among(&others);
    scenario.leave_joint();
    scenario.configure_all([0, 1, 2]);
    scenario.lose_all();
}

/// Two replicas have dropped the tombstone, and the third still has the object.
#[test]
fn detects_drop_by_majority() {
    let bug = RegisterFaults { drop_by_majority: true, ..Default::default() };
    assert_detected(bug, 3, &[0, 1, 2], |scenario| {
        scenario.create(0, 1);
        scenario.deliver_all();
        scenario.delete(0);
        scenario.deliver_only_among(&[0, 1]);
        scenario.purge(0);
        scenario.deliver_among(&[0, 1]);
        scenario.advance(0, 10 * S);
        scenario.lose_all();
        scenario.read(1);
        scenario.round_trip(1, 2, Query);
        scenario.advance(1, 20_000);
        scenario.deliver_all();
    });
}

/// Only the proposer has accepted its create. Another create is decided under a ballot between that
/// one and the next.
#[test]
fn detects_piggyback_on_unconfirmed_record() {
    let bug = RegisterFaults { piggyback_unconfirmed: true, ..Default::default() };
    assert_detected(bug, 3, &[0, 1, 2], |scenario| {
        let op = scenario.create(0, 1);
        scenario.round_trip(0, 1, Prepare);
        scenario.step(0, RegisterEvent::Abandon { op });
        scenario.lose_all();
        scenario.create(2, 2);
        scenario.deliver_among(&[1, 2]);
        scenario.create(0, 3);
        scenario.lose_all();
        scenario.read_with(1, 0);
    });
}

/// A piggybacked promise is used epochs later, after the object was purged, at replicas that never
/// knew it.
#[test]
fn detects_piggyback_across_epochs() {
    let bug = RegisterFaults { piggyback_across_epochs: true, ..Default::default() };
    assert_detected(bug, 6, &[0, 1, 2], |scenario| {
        scenario.id = object_on(&[3, 4, 5], &[1, 3, 4, 5]);
        scenario.create(1, 1);
        scenario.deliver_all();
        scenario.delete(0);
        scenario.deliver_all();
        scenario.purge(0);
        scenario.deliver_all();
        scenario.enter_joint(&[1, 3, 4, 5]);
        scenario.configure_all(0..6);
        scenario.leave_joint();
        scenario.configure_all(0..6);
        scenario.run(1, Action::Write { token: 2, condition: Condition::Present });
        scenario.read(3);
        scenario.deliver_all();
    });
}

#[test]
fn detects_missing_purge() {
    for (no_purge, verdict) in [(false, Verdict::Linearizable), (true, Verdict::NotLinearizable)] {
        let mut scenario = Scenario::new(4, &[0, 1, 2], RegisterFaults::default());
        scenario.no_purge = no_purge;
        scenario.create(0, 1);
        leave_and_rejoin(&mut scenario, true);
        scenario.read(2);
        scenario.round_trip(2, 0, Query);
        scenario.advance(2, 20_000);
        scenario.deliver_all();
        assert_eq!(scenario.verdict(), verdict, "{no_purge}");
    }
}

#[test]
fn detects_skipped_configurations() {
    let bug = RegisterFaults { skip_configurations: true, ..Default::default() };
    assert_detected(bug, 4, &[0, 1, 2], |scenario| {
        scenario.create(0, 1);
        leave_and_rejoin(scenario, false);
        scenario.read(2);
        scenario.round_trip(2, 0, Query);
        scenario.advance(2, 20_000);
        scenario.deliver_all();
    });
}

/// An accept from an old epoch reaches a node that has forgotten everything after it.
#[test]
fn detects_missing_epoch_check() {
    let bug = RegisterFaults { no_epoch_check: true, ..Default::default() };
    assert_detected(bug, 4, &[0, 1, 2], |scenario| {
        scenario.create(0, 1);
        scenario.round_trip(0, 1, Prepare);
        let late = scenario.lose(0, 2, Accept);
        leave_and_rejoin(scenario, true);
        scenario.receive(0, 2, late);
        scenario.lose_all();
        scenario.read(2);
        scenario.round_trip(2, 0, Query);
        scenario.advance(2, 20_000);
        scenario.deliver_all();
    });
}

/// Two of an object's three replicas are declared lost but are alive. They form its old majority,
/// and must no longer use it.
#[test]
fn detects_lease_without_expiry() {
    let bug = RegisterFaults { lease_has_no_end: true, ..Default::default() };
    let members = [0, 1, 2, 3, 4];
    assert_detected(bug, 5, &members, |scenario| {
        scenario.id = object_on(&[0, 1, 2], &members);
        scenario.create(0, 1);
        scenario.deliver_all();
        let until = Some(MonotonicUs(scenario.now + S));
        for n in members {
            scenario.step(n, RegisterEvent::Leased { until });
        }
        scenario.enter_joint(&[2, 3, 4]);
        scenario.force(&[0, 1]);
        scenario.now += 2 * S;
        for n in [2, 3, 4] {
            scenario.step(n, RegisterEvent::Leased { until: None });
            scenario.configure(n);
        }
        scenario.deliver_only_among(&[2, 3, 4]);
        scenario.client(0, update(2));
        scenario.deliver_only_among(&[0, 1]);
        scenario.read(3);
        scenario.deliver_among(&[2, 3, 4]);
    });
}

fn update(token: Token) -> Action {
    Action::Write { token, condition: Condition::Is(1) }
}

/// Counters jump above the durable ceiling of a replica that missed the prepare. It declines a
/// value, and forgets that in a restart. The client has been told that nothing was applied.
#[test]
fn detects_non_final_decline() {
    let bug = RegisterFaults { declined_is_not_final: true, ..Default::default() };
    assert_detected(bug, 3, &[0, 1, 2], |scenario| {
        scenario.create(0, 1);
        scenario.deliver_all();
        scenario.run(1, update(2));
        scenario.fill_stores(&[0, 1, 2], Declined::Objects, false);
        scenario.client(0, Action::Write { token: 3, condition: Condition::Is(2) });
        scenario.inject_high_conflict(0, 1);
        scenario.lose(0, 2, Prepare);
        scenario.round_trip(0, 1, Prepare);
        let copy = scenario.lose(0, 2, Accept);
        scenario.receive(0, 2, copy.clone());
        scenario.deliver_all();
        scenario.full.clear();
        scenario.restart(2);
        scenario.receive(0, 2, copy);
        scenario.lose_all();
        scenario.read_with(1, 2);
        scenario.read(1);
        scenario.deliver_all();
    });
}

/// A store refuses a value, and the preceding promise is lost with it. An older round then decides
/// at that replica, and the newer one at the others.
#[test]
fn detects_promise_lost_with_refused_write() {
    let bug = RegisterFaults { undone_promise_is_lost: true, ..Default::default() };
    assert_detected(bug, 3, &[0, 1, 2], |scenario| {
        scenario.create(0, 1);
        scenario.deliver_all();
        scenario.client(1, update(2));
        scenario.round_trip(1, 2, Prepare);
        let [late, refused] = [0, 2].map(|n| scenario.lose(1, n, Accept));
        scenario.lose_all();
        scenario.fill_stores(&[2], Declined::Objects, false);
        scenario.receive(1, 2, refused);
        scenario.full.clear();
        scenario.client(0, update(3));
        scenario.deliver_among(&[0, 2]);
        scenario.receive(1, 0, late);
        scenario.deliver_all();
        scenario.read(1);
        scenario.deliver_all();
    });
}
