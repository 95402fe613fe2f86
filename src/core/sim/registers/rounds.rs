//! Proposer behaviour under duplicate messages, epoch changes and contention, with one schedule
//! each.

use std::collections::BTreeMap;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::register::{
    OpId, PaxosMessage, RegisterEvent, RegisterFaults, RegisterMessage, RegisterOp,
    RegisterOutcome, Value, shard_of,
};

use super::{
    MS, S,
    scenario::{
        Kind::{Accept, Accepted, Conflict, Drop, Prepare, Promise},
        Scenario, object_on, put, scenario,
    },
};
use crate::model::object::ObjectId;
use crate::sim::linearizability::Verdict;

impl Scenario {
    /// Returns a node's undelivered messages.
    fn waiting_from(&self, n: usize) -> Vec<&RegisterMessage> {
        self.net.iter().filter(|(from, ..)| *from == n).map(|(.., message)| message).collect()
    }
}

/// A node's second round waits for its first to end (rule 5).
#[test]
fn one_round_per_object_runs_at_a_time() {
    let mut scenario = scenario();
    let first = scenario.client(0, put(1));
    let in_phase_1 = scenario.sent;
    let second = scenario.client(0, put(2));
    assert_eq!(scenario.sent, in_phase_1);
    scenario.round_trip(0, 1, Prepare);
    let in_phase_2 = scenario.sent;
    let third = scenario.client(0, put(3));
    assert_eq!(scenario.sent, in_phase_2);
    assert!([first, second, third].iter().all(|op| !scenario.ended.contains_key(&(0, *op))));
    scenario.deliver_all();
    assert!([first, second, third].iter().all(|op| scenario.is_written(0, *op)));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// The second of two creates prepares only at the fastest quorum. All replicas get the value, and a
/// late one delays it only briefly.
#[test]
fn thrifty_create_widens_on_timeout() {
    for is_late in [false, true] {
        let mut scenario = scenario();
        scenario.client(0, put(1));
        scenario.round_trip(0, 2, Prepare);
        scenario.deliver_all();
        let mut others = (0..).map(|n| ObjectId::parse(&format!("other-{n}")).unwrap());
        scenario.id = others.find(|id| shard_of(id) == shard_of(&scenario.id)).unwrap();
        let op = scenario.client(0, put(2));
        assert_eq!(scenario.net.iter().map(|(_, to, _)| *to).collect::<Vec<_>>(), [2]);
        if is_late {
            scenario.lose_all();
            scenario.now += 20 * MS;
            scenario.step(0, RegisterEvent::Tick);
            scenario.round_trip(0, 1, Prepare);
        }
        scenario.deliver_all();
        assert!(scenario.is_written(0, op));
        assert!((0..3).all(|n| matches!(scenario.held(n), Some(Value::Live(_)))));
    }
}

/// Delays phase 2 of node 0's create until all replicas have purged another object's tombstone.
/// Their floors are then above its ballot, so a retry would not know its outcome (rule 10).
fn assert_create_survives_other_purge(scenario: &mut Scenario, op: OpId) {
    let accepts = [1, 2].map(|n| (n, scenario.lose(0, n, Accept)));
    let created = std::mem::replace(&mut scenario.id, ObjectId::parse("purged").unwrap());
    scenario.raise_counter(1);
    let steps: [fn(&mut Scenario) -> OpId; 3] =
        [|it| it.create(1, 2), |it| it.delete(1), |it| it.purge(1)];
    for step in steps {
        step(scenario);
        scenario.deliver_all();
    }
    assert!((0..3).all(|n| scenario.held(n).is_none()));
    scenario.id = created;
    for (n, accept) in accepts {
        scenario.receive(0, n, accept);
    }
    scenario.deliver_all();
    assert!(scenario.is_written(0, op), "{:?}", scenario.ended);
}

#[test]
fn purge_of_another_object_does_not_preempt_a_create() {
    let mut scenario = scenario();
    let op = scenario.create(0, 1);
    scenario.deliver(0, 2, Prepare);
    scenario.round_trip(0, 1, Prepare);
    assert_create_survives_other_purge(&mut scenario, op);
}

/// The create's phase 1 falls between the acceptance and the drop of the object's own tombstone.
#[test]
fn promise_outlives_the_drop_of_its_object() {
    let mut scenario = scenario();
    let steps: [fn(&mut Scenario) -> OpId; 2] = [|it| it.create(1, 1), |it| it.delete(1)];
    for step in steps {
        step(&mut scenario);
        scenario.deliver_all();
    }
    scenario.purge(1);
    scenario.round_trip(1, 0, Accept);
    scenario.deliver(1, 2, Accept);
    let op = scenario.create(0, 3);
    scenario.deliver(0, 2, Prepare);
    scenario.round_trip(0, 1, Prepare);
    scenario.deliver(2, 1, Accepted);
    scenario.deliver(1, 2, Drop);
    assert!([1, 2].iter().all(|n| scenario.held(*n).is_none()));
    assert_create_survives_other_purge(&mut scenario, op);
}

/// A round that proposed in one epoch runs phase 1 again before it proposes in the next (rule 5).
#[test]
fn round_restarts_on_epoch_change() {
    let members = [0, 1, 2, 3];
    let mut scenario = Scenario::new(4, &[0, 1, 2], RegisterFaults::default());
    let op = scenario.client(0, put(1));
    scenario.round_trip(0, 1, Prepare);
    let late = scenario.lose(0, 1, Accept);
    scenario.lose_all();
    scenario.enter_joint(&members);
    scenario.configure(0);
    let sent = scenario.waiting_from(0);
    let begins_anew = |message: &&RegisterMessage| match message.body {
        PaxosMessage::Prepare { ballot, .. } => ballot.epoch == 2,
        _ => false,
    };
    assert!(!sent.is_empty() && sent.iter().all(begins_anew), "{sent:?}");
    scenario.configure_all([1, 2, 3]);
    // A delayed message from the old epoch has no effect.
    scenario.receive(0, 1, late);
    assert!(matches!(scenario.held(1), None | Some(Value::Absent)));
    scenario.deliver_all();
    assert!(scenario.is_written(0, op));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A duplicate prepare arrives after the accept. It meets the round's own promise, and both
/// replicas respond with a conflict (rule 5). The round continues.
#[test]
fn duplicate_prepare_is_no_conflict() {
    let mut scenario = scenario();
    let op = scenario.client(0, put(1));
    let twice = [1, 2].map(|n| (n, scenario.lose(0, n, Prepare)));
    for (n, message) in &twice {
        scenario.receive(0, *n, message.clone());
        scenario.deliver(*n, 0, Promise);
    }
    for (n, message) in twice {
        scenario.deliver(0, n, Accept);
        scenario.receive(0, n, message);
        scenario.deliver(n, 0, Conflict);
    }
    assert!(!scenario.ended.contains_key(&(0, op)));
    scenario.deliver(1, 0, Accepted);
    assert!(scenario.is_written(0, op), "the round was given up");
    assert_eq!(scenario.actors[0].registers.counts().conflicts, 0);
}

/// A non-replica cannot know what the replicas have promised since its last round. A replica with a
/// newer promise knows that the piggybacked one is void. Both start with phase 1 (rule 11).
#[test]
fn only_replica_uses_piggybacked_promise() {
    let members = [0, 1, 2, 3];
    let mut scenario = Scenario::new(4, &members, RegisterFaults::default());
    scenario.id = object_on(&[0, 1, 2], &members);
    for (n, starts_with_proposal) in [(3, false), (0, true)] {
        scenario.run(n, put(1));
        scenario.client(n, put(2));
        let proposals =
            |message: &&RegisterMessage| matches!(message.body, PaxosMessage::Accept { .. });
        assert_eq!(
            scenario.waiting_from(n).iter().all(proposals),
            starts_with_proposal,
            "node {n}"
        );
        scenario.deliver_all();
    }
    scenario.client(1, put(3));
    scenario.deliver(1, 0, Prepare);
    scenario.lose_all();
    scenario.client(0, put(4));
    let asks = |message: &&RegisterMessage| matches!(message.body, PaxosMessage::Prepare { .. });
    let sent = scenario.waiting_from(0);
    assert!(!sent.is_empty() && sent.iter().all(asks), "{sent:?}");
}

/// No cache limits the objects whose updates skip phase 1. A restart and a failed proposal each cost
/// one (rule 11).
#[test]
fn replica_continues_from_its_confirmed_record() {
    let mut scenario = scenario();
    let update_all = |scenario: &mut Scenario| {
        let before = scenario.counts(0).prepares;
        for n in 0..5_000 {
            scenario.id = ObjectId::parse(&format!("o{n}")).unwrap();
            scenario.run(0, put(1));
        }
        scenario.counts(0).prepares - before
    };
    assert_eq!([update_all(&mut scenario), update_all(&mut scenario)], [5_000, 0]);
    let op = scenario.client(0, put(2));
    scenario.lose_all();
    scenario.step(0, RegisterEvent::Abandon { op });
    scenario.advance(0, S);
    scenario.lose_all();
    assert_eq!(update_all(&mut scenario), 1);
    scenario.restart(0);
    assert!(update_all(&mut scenario) >= 5_000);
}

/// All members repeatedly and simultaneously read an object whose replicas disagree, over a slow
/// network. Returns the milliseconds until all of them had a result.
fn contended_read_duration_ms(delay_ms: u64, seed: u64) -> Option<u64> {
    const LIMIT_US: u64 = 1_900 * MS;
    let members = [0, 1, 2, 3, 4];
    let mut scenario = Scenario::new(5, &members, RegisterFaults::default());
    scenario.id = object_on(&[0, 1, 2], &members);
    // Two replicas have each accepted a value that no other has, and were restarted.
    for n in [0, 1] {
        scenario.raise_counter(1);
        scenario.client(n, put(n as u64 + 1));
        scenario.round_trip(n, 2, Prepare);
        scenario.lose_all();
        scenario.restart(n);
    }
    let mut random = SmallRng::seed_from_u64(seed);
    let mut in_flight: BTreeMap<(u64, usize), (usize, usize, RegisterMessage)> = BTreeMap::new();
    let (begin, mut sent) = (scenario.now, 0);
    let mut reads = Vec::new();
    while scenario.now < begin + 60 * S {
        if reads.iter().all(|read| scenario.ended.contains_key(read)) {
            let is_read = |read| matches!(scenario.ended[read], RegisterOutcome::Read(_));
            if !reads.is_empty() && reads.iter().all(is_read) {
                return Some((scenario.now - begin) / MS);
            }
            let read = |n| (n, scenario.submit_with_timeout(n, RegisterOp::Read, LIMIT_US));
            reads = members.map(read).to_vec();
        }
        while let Some(message) = scenario.net.pop_front() {
            let delay = random.random_range(delay_ms * MS / 2..delay_ms * MS * 3 / 2);
            sent += 1;
            in_flight.insert((scenario.now + delay, sent), message);
        }
        scenario.now += MS;
        while let Some(next) = in_flight.first_entry().filter(|next| next.key().0 <= scenario.now) {
            let (from, to, message) = next.remove();
            scenario.receive(from, to, message);
        }
        for n in members {
            scenario.step(n, RegisterEvent::Tick);
        }
    }
    None
}

/// Each member runs its own round for its read, and all start at once. On a slow network they would
/// livelock if their backoff were shorter than a round, or if they forgot their conflict count.
#[test]
fn contending_rounds_finish_on_slow_network() {
    for (delay_ms, limit_ms) in [(5, 1_000), (100, 10_000), (400, 30_000)] {
        for seed in 0..50 {
            let ended = contended_read_duration_ms(delay_ms, seed);
            assert!(ended.is_some_and(|ms| ms < limit_ms), "{delay_ms} ms, seed {seed}: {ended:?}");
        }
    }
}
