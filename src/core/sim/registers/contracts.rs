//! The registers' guarantees to their callers, with one schedule each.

use crate::{
    fixtures,
    model::{
        change::{Change, Condition, Content, WriteRefusal},
        hlc,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::{MonotonicUs, UnixMs, UnixSecs},
        trace::{IdempotencyKey, TraceContext},
    },
    register::{
        Ballot, GroupVersionVector, Lineage, OpId, PaxosMessage, Register, RegisterEvent,
        RegisterFaults, RegisterMessage, RegisterOp, RegisterOutcome, SalvagedValue, Tombstone,
        Value,
    },
    state_machine::StateMachine,
    world::Position,
};

use super::{
    GROUP, MS, S,
    oracle::token_of,
    scenario::{
        ALL,
        Kind::{Accept, Prepare, Query},
        Scenario, node, object_on, put, scenario,
    },
};
use crate::sim::linearizability::{Action, Condition as ModelCondition, Verdict};

fn live(scenario: &Scenario, text: &'static str, time: u64) -> Value {
    Value::Live(Object::plain(
        scenario.id.clone(),
        text.into(),
        Version { time, node: 7 },
        UnixSecs(1),
    ))
}

impl Scenario {
    fn outcome(&self, n: usize, op: OpId) -> &RegisterOutcome {
        self.ended.get(&(n, op)).unwrap_or_else(|| panic!("n{n} has not ended {op}"))
    }

    fn is_pending(&self, n: usize, op: OpId) -> bool {
        !self.ended.contains_key(&(n, op))
    }

    pub fn send(&mut self, from: usize, to: usize, epoch: u64, body: PaxosMessage) {
        self.receive(from, to, RegisterMessage { group: GROUP.into(), epoch, body });
    }

    /// Lets a node retry until it is idle.
    fn retry_until_idle(&mut self, n: usize) {
        for _ in 0..10 {
            self.advance(n, 2 * S);
            self.deliver_all();
        }
    }

    fn counter(&self, n: usize) -> u64 {
        self.actors[n].disk[&self.id].promised.counter
    }
}

/// A safe write costs one prepare and one accept per other replica. The same node's next write
/// costs only the accept.
#[test]
fn consecutive_safe_write_skips_prepare() {
    let mut scenario = scenario();
    for (token, messages) in [(1, 2), (2, 1), (3, 1)] {
        let before = scenario.sent;
        let op = scenario.run(0, put(token));
        let created = token == 1;
        assert!(
            matches!(scenario.outcome(0, op), RegisterOutcome::Written { created: c, .. } if *c == created)
        );
        // One response per request.
        assert_eq!(scenario.sent - before, 2 * 2 * messages, "write {token}");
    }
    let counts = scenario.counts(0);
    assert_eq!((counts.prepares, counts.accepts, counts.piggybacks), (1, 3, 2));
    // Another node's write invalidates the piggybacked promise.
    scenario.run(1, put(4));
    let before = scenario.sent;
    scenario.run(0, put(5));
    assert!(scenario.sent - before > 4);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// Moving a large object costs as much as moving a small one. A replica that missed the value gets
/// it in full (rule 24).
#[test]
fn move_sends_no_value() {
    let mut scenario = scenario();
    let write = |byte| {
        let content = Content::of(vec![byte; 1 << 20].into());
        RegisterOp::Change(Change::Write { content, condition: Condition::Any })
    };
    let to = |x| {
        let spot = Some(Spot::of(Position { x, y: 0.0 }));
        RegisterOp::Change(fixtures::move_to(spot))
    };
    scenario.run_op(0, write(1));
    let version = scenario.held(0).and_then(Value::version);
    for x in [1.0, 2.0] {
        let op = scenario.submit(0, to(x));
        assert_eq!(scenario.net.len(), 2);
        for (_, _, message) in &scenario.net {
            assert!(postcard::to_vec(message).unwrap().len() <= 200);
        }
        scenario.deliver_all();
        assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Moved(_)));
        assert_eq!(scenario.held(1).and_then(Value::version), version);
    }
    scenario.submit(0, write(2));
    scenario.lose(0, 2, Accept);
    scenario.deliver_all();
    scenario.run_op(0, to(3.0));
    assert_eq!(scenario.counts(0).missing_base, 1);
    assert!(ALL.iter().all(|n| scenario.held(*n) == scenario.held(0)));
    // Another node has to run phase 1, but the promises omit the value that it already has.
    let op = scenario.submit(1, to(2.5));
    let (mut same_value, mut moved) = (0, 0);
    while let Some((from, to, message)) = scenario.net.pop_front() {
        assert!(postcard::to_vec(&message).unwrap().len() <= 300, "from {from} to {to}");
        same_value += usize::from(matches!(message.body, PaxosMessage::PromiseSameValue { .. }));
        moved += usize::from(matches!(message.body, PaxosMessage::AcceptDelta { .. }));
        scenario.receive(from, to, message);
    }
    assert_eq!((same_value, moved), (2, 2));
    assert!(matches!(scenario.outcome(1, op), RegisterOutcome::Moved(_)));
}

/// A non-replica fetches a large object's value once, and then moves it with small messages.
#[test]
fn move_from_non_replica_sends_no_value() {
    let members = [0, 1, 2, 3];
    let mut scenario = Scenario::new(4, &members, RegisterFaults::default());
    scenario.id = object_on(&ALL, &members);
    let content = Content::of(vec![1; 1 << 20].into());
    scenario.run_op(0, RegisterOp::Change(Change::Write { content, condition: Condition::Any }));
    for (x, is_first) in [(1.0, true), (2.0, false), (3.0, false)] {
        let spot = Some(Spot::of(Position { x, y: 0.0 }));
        let op = scenario.submit(3, RegisterOp::Change(fixtures::move_to(spot)));
        while scenario.is_pending(3, op) {
            while let Some((from, to, message)) = scenario.net.pop_front() {
                let len_bytes = postcard::to_vec(&message).unwrap().len();
                assert!(to == 3 && is_first || len_bytes <= 300, "{len_bytes} from {from} to {to}");
                scenario.receive(from, to, message);
            }
            // The first attempt conflicts with the promises made to the value's writer.
            if scenario.is_pending(3, op) {
                scenario.retry(3);
            }
        }
        assert!(matches!(scenario.outcome(3, op), RegisterOutcome::Moved(_)));
    }
    assert!(ALL.iter().all(|n| scenario.held(*n) == scenario.held(0)));
}

/// A node that missed other writes proposes under too low a ballot, is rejected, and learns the
/// outcome of its proposal.
#[test]
fn preempted_write_learns_its_outcome() {
    let mut scenario = scenario();
    scenario.run(0, put(1));
    // No other replica accepted it, and another write was decided first, so it is proposed again.
    let late = scenario.client(0, put(2));
    scenario.lose_all();
    scenario.client(1, put(3));
    scenario.deliver_only_among(&[1, 2]);
    scenario.retry_until_idle(0);
    assert!(scenario.counts(0).conflicts > 0);
    assert!(matches!(scenario.outcome(0, late), RegisterOutcome::Written { created: false, .. }));
    // One replica accepted it and another node completed it, so it was decided before that node's
    // write.
    let seen = scenario.client(0, put(4));
    scenario.deliver(0, 1, Accept);
    scenario.lose_all();
    scenario.raise_counter(2);
    scenario.client(2, put(5));
    scenario.deliver_only_among(&[1, 2]);
    scenario.retry_until_idle(0);
    assert!(matches!(scenario.outcome(0, seen), RegisterOutcome::Written { .. }));
    let last = scenario.read(1);
    scenario.deliver_all();
    let RegisterOutcome::Read(Some(object)) = scenario.outcome(1, last) else { panic!() };
    assert_eq!(token_of(&object.value), 5, "the later write must not be overwritten");
    // A condition that no longer holds gives a refusal, not an unknown outcome.
    let create = Action::Write { token: 6, condition: ModelCondition::Absent };
    scenario.run(0, Action::Delete { condition: ModelCondition::Any });
    let refused = scenario.client(0, create);
    scenario.lose_all();
    scenario.client(1, Action::Write { token: 7, condition: ModelCondition::Absent });
    scenario.deliver_only_among(&[1, 2]);
    scenario.retry_until_idle(0);
    assert!(matches!(
        scenario.outcome(0, refused),
        RegisterOutcome::Refused(WriteRefusal::Exists { .. })
    ));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

const IDEMPOTENCY_KEY: &str = "0123456789abcdef0123456789abcdef";

/// A request with an idempotency key is applied once, whichever member gets the retry. A different
/// request with the same key is refused, with the time of the first one.
#[test]
fn idempotent_write_is_applied_once() {
    let mut scenario = scenario();
    let create = |token| Action::Write { token, condition: ModelCondition::Absent };
    let plain = std::mem::replace(
        &mut scenario.trace,
        TraceContext::parse_request_id(IDEMPOTENCY_KEY).unwrap(),
    );
    let mut ended = Vec::new();
    for n in ALL {
        let op = scenario.run(n, create(1));
        ended.push(scenario.outcome(n, op).clone());
    }
    scenario.trace.idempotency_key =
        Some(IdempotencyKey::new(scenario.trace.trace, &[b"something else"]));
    for action in [create(2), Action::Delete { condition: ModelCondition::Any }] {
        let op = scenario.run(2, action);
        let version = scenario.held(2).unwrap().version().unwrap();
        let taken = WriteRefusal::IdempotencyKeyReused { first: hlc::to_wall(version) };
        assert_eq!(*scenario.outcome(2, op), RegisterOutcome::Refused(taken));
    }
    scenario.trace = plain;
    assert!(
        matches!(ended[0], RegisterOutcome::Written { version: Some(_), created: true }),
        "{ended:?}"
    );
    assert!(ended.iter().all(|other| *other == ended[0]), "{ended:?}");
    let op = scenario.run(1, create(9));
    assert!(matches!(
        scenario.outcome(1, op),
        RegisterOutcome::Refused(WriteRefusal::Exists { .. })
    ));
}

/// Without a reachable quorum nothing is proposed, so a failed write has certainly not happened.
#[test]
fn unreachable_quorum_gets_no_proposal() {
    let mut scenario = scenario();
    scenario.run(0, put(1));
    scenario.cut_off.extend([1, 2]);
    let operation = RegisterOp::Change(Change::Delete { condition: Condition::Any });
    let op = scenario.submit_with_timeout(0, operation, S);
    scenario.lose_all();
    scenario.advance(0, 2 * S);
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::NoQuorum { responded: 1, needed: 2 });
}

/// A group of one needs one disk write per change and no messages, and reads its own writes.
#[test]
fn sole_replica_sends_no_messages() {
    let mut scenario = Scenario::new(1, &[0], RegisterFaults::default());
    for action in
        [put(1), Action::Read, Action::Delete { condition: ModelCondition::Any }, Action::Read]
    {
        let op = scenario.client(0, action);
        scenario.outcome(0, op);
    }
    let version = scenario.held(0).unwrap().version().unwrap();
    let op = scenario.submit(0, RegisterOp::PurgeTombstone(version));
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::Done);
    assert_eq!((scenario.held(0), scenario.sent), (None, 0));
    // The floor prevents earlier ballots from rewriting the purged object.
    assert!(scenario.actors[0].state.as_ref().unwrap().floor > Ballot::NONE);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// Concurrent requests for one object share rounds.
#[test]
fn hot_object_requests_share_rounds() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    let ops: Vec<_> = (2..22).map(|token| scenario.client(0, put(token))).collect();
    let reads: Vec<_> = (0..20).map(|_| scenario.read(0)).collect();
    let before = scenario.sent;
    scenario.deliver_all();
    for op in ops.iter().chain(&reads) {
        scenario.outcome(0, *op);
    }
    assert!(scenario.sent - before < 30, "{} messages", scenario.sent - before);
    assert_eq!(scenario.counts(0).batched, 19);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A read on which all replicas agree takes one round trip and no write.
#[test]
fn agreed_read_takes_one_round_trip() {
    let mut scenario = scenario();
    scenario.run(0, put(1));
    let (before, promised) = (scenario.sent, scenario.counter(1));
    let op = scenario.read(1);
    scenario.deliver_all();
    assert!(matches!(scenario.outcome(1, op), RegisterOutcome::Read(Some(_))));
    assert_eq!((scenario.sent - before, scenario.counter(1)), (4, promised));
    assert_eq!(scenario.counts(1).agreed, 1);
}

/// A non-replica serves reads and writes like any other member.
#[test]
fn non_replica_serves_reads_and_writes() {
    let members = [0, 1, 2, 3];
    let mut scenario = Scenario::new(4, &members, RegisterFaults::default());
    scenario.id = object_on(&[0, 1, 2], &members);
    for action in [put(1), put(2), Action::Read] {
        let op = scenario.run(3, action);
        scenario.outcome(3, op);
    }
    assert_eq!(scenario.held(3), None);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A request that times out before its proposal did not happen. After the proposal, its outcome is
/// unknown.
#[test]
fn timeout_is_unknown_only_after_proposal() {
    let mut scenario = scenario();
    let change = |token: u64| {
        let content = Content::of(token.to_le_bytes().to_vec().into());
        RegisterOp::Change(Change::Write { content, condition: Condition::Any })
    };
    let early = scenario.submit_with_timeout(0, change(1), 100 * MS);
    let waits = scenario.submit_with_timeout(0, change(2), 100 * MS);
    scenario.advance(0, 150 * MS);
    assert_eq!(*scenario.outcome(0, early), RegisterOutcome::NoQuorum { responded: 1, needed: 2 });
    assert!(matches!(scenario.outcome(0, waits), RegisterOutcome::NoQuorum { needed: 2, .. }));
    scenario.lose_all();
    let late = scenario.submit_with_timeout(0, change(3), 100 * MS);
    scenario.round_trip(0, 1, Prepare);
    scenario.advance(0, 150 * MS);
    assert_eq!(*scenario.outcome(0, late), RegisterOutcome::Unknown);
    // No state remains, and nothing more is sent.
    assert_eq!(scenario.actors[0].registers.status().in_flight, 0);
    assert_eq!(scenario.actors[0].registers.next_due(), None);
    let missed = scenario.submit_with_timeout(0, change(4), 0);
    assert!(matches!(scenario.outcome(0, missed), RegisterOutcome::NoQuorum { .. }));
    assert_eq!((scenario.counts(0).no_quorum, scenario.counts(0).unknown), (3, 1));
}

/// A lost message is resent under the same ballot.
#[test]
fn lost_messages_are_resent() {
    let mut scenario = scenario();
    let op = scenario.client(0, put(1));
    scenario.lose_all();
    scenario.advance(0, 300 * MS);
    scenario.round_trip(0, 1, Prepare);
    // This time the promise is lost, and the acceptor repeats it.
    scenario.lose_all();
    scenario.advance(0, 600 * MS);
    scenario.deliver_all();
    assert!(
        scenario.is_pending(0, op)
            || matches!(scenario.outcome(0, op), RegisterOutcome::Written { .. })
    );
    scenario.advance(0, 600 * MS);
    scenario.deliver_all();
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { created: true, .. }));
    assert_eq!(scenario.counts(0).conflicts, 0);
    assert!(scenario.counts(0).resends > 0);
}

/// A request whose client has gone is removed from the queue.
#[test]
fn abandoned_request_is_dequeued() {
    let mut scenario = scenario();
    for operation in [RegisterOp::Read, RegisterOp::Repair, RegisterOp::Expire] {
        let op = scenario.submit(0, operation);
        scenario.step(0, RegisterEvent::Abandon { op });
        assert!(scenario.is_pending(0, op));
    }
    let status = scenario.actors[0].registers.status();
    assert_eq!((status.in_flight, status.rounds, status.queries), (0, 0, 0));
}

/// Every queue has a limit.
#[test]
fn full_object_queue_returns_busy() {
    let mut scenario = scenario();
    let ops: Vec<_> = (0..3_000).map(|_| scenario.submit(0, RegisterOp::Expire)).collect();
    let busy = ops
        .iter()
        .filter(|op| scenario.ended.get(&(0, **op)) == Some(&RegisterOutcome::Busy))
        .count();
    assert!((1_900..2_000).contains(&busy), "{busy}");
    assert_eq!(scenario.counts(0).busy, busy as u64);
}

/// A node that is not a member, or has no configuration, admits no operation.
#[test]
fn unconfigured_node_returns_not_ready() {
    let mut scenario = Scenario::new(4, &ALL, RegisterFaults::default());
    let op = scenario.submit(3, RegisterOp::Read);
    assert_eq!(*scenario.outcome(3, op), RegisterOutcome::NotReady);
    // It ignores a chain that does not include it.
    scenario.configure(3);
    assert_eq!(scenario.actors[3].registers.epoch(), None);
    // A node that leaves fails its pending operations.
    let op = scenario.submit(2, RegisterOp::Read);
    scenario.enter_joint(&[0, 1, 3]);
    scenario.leave_joint();
    scenario.configure(2);
    assert_eq!(*scenario.outcome(2, op), RegisterOutcome::NotReady);
}

/// After a restart no ballot is reused, and rounds still succeed.
#[test]
fn restarted_node_never_reuses_counter() {
    let mut scenario = scenario();
    scenario.run(0, put(1));
    let before = scenario.counter(0);
    scenario.restart(0);
    let op = scenario.run(0, put(2));
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { created: false, .. }));
    assert!(scenario.counter(0) > before + 1_000);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A node whose store is unreadable takes no part, and the others proceed without it.
#[test]
fn node_with_unreadable_store_does_not_respond() {
    struct Closed;
    impl crate::register::RegisterEnv for Closed {
        fn register(&self, _: &ObjectId) -> Result<Option<Register>, String> {
            Err("the store is being opened again".to_owned())
        }
    }
    let mut scenario = scenario();
    let id = scenario.id.clone();
    let ballot = Ballot { epoch: 1, counter: 5, node: node(1).tag() };
    let message = RegisterMessage {
        group: GROUP.into(),
        epoch: 1,
        body: PaxosMessage::Prepare { id: id.clone(), ballot, held: Ballot::NONE },
    };
    let now = crate::state_machine::Now {
        monotonic: MonotonicUs(S),
        wall: UnixMs(1),
        clock: crate::model::hlc::ClockStatus::Standalone,
        skew: crate::model::hlc::Skew::default(),
        entropy: 1,
    };
    let trace = TraceContext::default();
    let event = RegisterEvent::Received { from: node(1), message, trace };
    assert_eq!(scenario.actors[0].registers.step(now, event, &Closed), Vec::new());
    assert_eq!(scenario.counts(0).read_failures, 1);
}

impl Scenario {
    /// Corrupts a node's copy: only the value or, with `is_whole`, the ballots too.
    fn damage(&mut self, n: usize, is_whole: bool) {
        let register = self.actors[n].disk.get_mut(&self.id).unwrap();
        register.value = Value::Damaged(register.value.version().unwrap_or_default());
        if is_whole {
            (register.promised, register.accepted) = (Ballot::NONE, Ballot::NONE);
        }
    }
}

/// A corrupt copy does not block reads, and the next round rewrites it.
#[test]
fn corrupt_copy_is_repaired_from_other_replicas() {
    for is_whole in [false, true] {
        let mut scenario = scenario();
        scenario.run(0, put(1));
        let whole = scenario.held(2).cloned();
        scenario.damage(0, is_whole);
        let read = scenario.read(0);
        scenario.deliver_all();
        let RegisterOutcome::Read(Some(object)) = scenario.outcome(0, read) else { panic!() };
        assert_eq!(token_of(&object.value), 1);
        let repair = scenario.run_op(0, RegisterOp::Repair);
        scenario.retry_until_idle(0);
        assert_eq!(scenario.outcome(0, repair), &RegisterOutcome::Done, "{is_whole}");
        assert_eq!(scenario.held(0).cloned(), whole, "{is_whole}");
        assert!(scenario.counts(0).damaged > 0);
    }
}

/// A read waits for the remaining replica, which may have the only intact copy of the newest write.
#[test]
fn read_with_corrupt_copy_waits_for_remaining_replica() {
    let mut scenario = scenario();
    scenario.run(0, put(1));
    scenario.client(0, put(2));
    scenario.deliver_only_among(&[0, 1]);
    scenario.damage(0, true);
    let read = scenario.read(2);
    scenario.deliver_among(&[0, 2]);
    scenario.advance(2, 20_000);
    scenario.deliver_among(&[0, 2]);
    assert!(scenario.is_pending(2, read), "node 1 alone may have something newer");
    scenario.deliver_all();
    scenario.retry_until_idle(2);
    let RegisterOutcome::Read(Some(object)) = scenario.outcome(2, read) else { panic!() };
    assert_eq!(token_of(&object.value), 2);
}

/// A value that no replica can read is reported as unrecoverable, not as absent, and can be
/// overwritten.
#[test]
fn unrecoverable_value_is_reported_and_can_be_overwritten() {
    let mut scenario = scenario();
    scenario.run(0, put(1));
    for n in ALL {
        scenario.damage(n, false);
    }
    let create = Action::Write { token: 2, condition: ModelCondition::Absent };
    for action in [Action::Read, create] {
        let op = scenario.run(1, action);
        scenario.retry_until_idle(1);
        assert_eq!(scenario.outcome(1, op), &RegisterOutcome::Unrecoverable, "{action:?}");
    }
    let op = scenario.run(1, put(3));
    scenario.retry_until_idle(1);
    assert!(matches!(scenario.outcome(1, op), RegisterOutcome::Written { created: false, .. }));
    let read = scenario.read(2);
    scenario.deliver_all();
    assert!(matches!(scenario.outcome(2, read), RegisterOutcome::Read(Some(_))));
}

/// Invalid messages change nothing.
#[test]
fn invalid_peer_messages_change_nothing() {
    let mut scenario = Scenario::new(4, &ALL, RegisterFaults::default());
    let id = scenario.id.clone();
    let of = |n: usize, epoch: u64, counter: u64| Ballot { epoch, counter, node: node(n).tag() };
    let now = UnixMs(scenario.wall_s * 1_000);
    let prepare = |ballot| PaxosMessage::Prepare { id: id.clone(), ballot, held: Ballot::NONE };
    let accept_after =
        |ballot, value, lineage| PaxosMessage::Accept { id: id.clone(), ballot, value, lineage };
    let accept = |ballot, value| accept_after(ballot, value, Lineage::default());
    let mut other = live(&scenario, "x", 9);
    if let Value::Live(object) = &mut other {
        object.id = ObjectId::parse("another").unwrap();
    }
    let late = live(&scenario, "x", u64::MAX);
    let plain = live(&scenario, "x", 9);
    // A non-member sender, a ballot of another node or epoch, counters and versions that are too
    // high, a value of another object, and a history from a future epoch.
    scenario.send(3, 0, 1, prepare(of(3, 1, 5)));
    scenario.send(1, 0, 1, prepare(of(2, 1, 5)));
    scenario.send(1, 0, 1, prepare(of(1, 2, 5)));
    scenario.send(1, 0, 1, prepare(of(1, 1, u64::MAX)));
    scenario.send(1, 0, 1, prepare(of(1, 1, 1 << 61)));
    scenario.send(1, 0, 1, accept(of(1, 1, u64::MAX - 1), plain.clone()));
    scenario.send(1, 0, 1, accept(of(1, 1, 5), other));
    scenario.send(1, 0, 1, accept(of(1, 1, 5), late));
    let ahead = Lineage::begin(9, Ballot::NONE);
    scenario.send(1, 0, 1, accept_after(of(1, 1, 5), plain.clone(), ahead.clone()));
    scenario.send(1, 0, 1, PaxosMessage::Drop { id: id.clone(), ballot: of(2, 1, 5) });
    let foreign = RegisterMessage { group: "other".into(), epoch: 1, body: prepare(of(1, 1, 5)) };
    scenario.receive(1, 0, foreign);
    // Unsolicited responses.
    let ballot = of(0, 1, 1);
    scenario.send(1, 0, 1, PaxosMessage::Accepted { id: id.clone(), ballot });
    scenario.send(
        1,
        0,
        1,
        PaxosMessage::Conflict { id: id.clone(), ballot, promised: of(1, 1, u64::MAX) },
    );
    let accepted = of(1, 9, 9);
    let value = plain.clone();
    let (lineage, floor) = (Lineage::default(), accepted);
    scenario.send(
        1,
        0,
        1,
        PaxosMessage::Promise { id: id.clone(), ballot, accepted, value, lineage, floor, now },
    );
    scenario.send(
        1,
        0,
        1,
        PaxosMessage::Reading { id: id.clone(), query: 1, accepted, value: plain },
    );
    assert!(scenario.actors[0].disk.is_empty() && scenario.net.is_empty());
    assert!(scenario.counts(0).dropped > 0);

    // An invalid response does not end its round.
    let op = scenario.client(0, put(1));
    let PaxosMessage::Prepare { ballot, .. } = scenario.lose(0, 1, Prepare).body else { panic!() };
    let value = live(&scenario, "x", 9);
    let high = of(1, 9, 9);
    let promise = |value, accepted, lineage| {
        let floor = accepted;
        PaxosMessage::Promise { id: id.clone(), ballot, accepted, value, lineage, floor, now }
    };
    scenario.send(1, 0, 1, promise(value.clone(), high, Lineage::default()));
    scenario.send(1, 0, 1, promise(value, of(1, 1, 1), ahead));
    scenario.send(
        1,
        0,
        1,
        PaxosMessage::Conflict { id: id.clone(), ballot, promised: of(1, 1, u64::MAX) },
    );
    scenario.deliver_all();
    scenario.advance(0, 2 * S);
    scenario.deliver_all();
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { .. }));
    assert!(scenario.counter(0) < 1 << 30);
}

/// Messages of a later epoch change neither the node's epoch nor its registers. Only the group
/// table does.
#[test]
fn peer_messages_never_change_configuration() {
    let mut scenario = scenario();
    let op = scenario.run(0, put(1));
    scenario.outcome(0, op);
    let (id, before) = (scenario.id.clone(), scenario.actors[0].disk.clone());
    assert!(!before.is_empty());
    for epoch in [2, 3, u64::MAX] {
        let ballot = Ballot { epoch, counter: 1, node: node(1).tag() };
        let bodies = [
            PaxosMessage::Prepare { id: id.clone(), ballot, held: Ballot::NONE },
            PaxosMessage::Query { id: id.clone(), query: 1 },
            PaxosMessage::Drop { id: id.clone(), ballot },
            PaxosMessage::Accept {
                id: id.clone(),
                ballot,
                value: Value::Absent,
                lineage: Lineage::default(),
            },
        ];
        for body in bodies {
            scenario.send(1, 0, epoch, body);
        }
    }
    scenario.deliver_all();
    assert_eq!(scenario.actors[0].registers.epoch(), Some(1));
    assert!(scenario.actors[0].disk == before && scenario.net.is_empty());
}

/// Requests from a member that is ahead are buffered until the table arrives. A member that is
/// behind is ignored until it catches up.
#[test]
fn lagging_member_catches_up_from_own_log() {
    let members = [0, 1, 2, 3];
    let mut scenario = Scenario::new(4, &ALL, RegisterFaults::default());
    scenario.enter_joint(&members);
    scenario.configure_all([0, 3]);
    scenario.lose_all();
    // The requester is ahead.
    let op = scenario.run(0, put(1));
    assert_eq!(scenario.actors[1].registers.epoch(), Some(1));
    scenario.configure_all([1, 2]);
    scenario.deliver_all();
    scenario.outcome(0, op);
    // The requester is behind.
    scenario.leave_joint();
    scenario.configure_all([0, 1]);
    let op = scenario.read(2);
    scenario.round_trip(2, 0, Query);
    assert_eq!(scenario.actors[2].registers.epoch(), Some(2));
    scenario.configure(2);
    scenario.deliver_all();
    assert!(matches!(scenario.outcome(2, op), RegisterOutcome::Read(_)));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// Sets up an object for which node 2 responded first to a read of node 0, then starts a second
/// read. Returns the nodes that it queried, and its id.
fn second_read(between: impl FnOnce(&mut Scenario)) -> (Scenario, Vec<usize>, OpId) {
    let mut scenario = scenario();
    scenario.run(0, put(1));
    scenario.read(0);
    scenario.round_trip(0, 2, Query);
    scenario.deliver_all();
    between(&mut scenario);
    let op = scenario.read(0);
    let asked = scenario.net.iter().map(|(_, to, _)| *to).collect();
    (scenario, asked, op)
}

#[test]
fn thrifty_read_queries_fastest_quorum_until_expiry() {
    let (mut scenario, asked, op) = second_read(|_| {});
    assert_eq!(asked, [2]);
    scenario.round_trip(0, 2, Query);
    assert!(!scenario.is_pending(0, op) && scenario.net.is_empty());
    let (_, asked, _) = second_read(|scenario| scenario.advance(0, S));
    assert_eq!(asked.len(), 2);
}

#[test]
fn thrifty_read_widens_on_timeout() {
    let (mut scenario, _, op) = second_read(|_| {});
    scenario.lose_all();
    scenario.advance(0, 10 * MS);
    scenario.round_trip(0, 1, Query);
    assert!(!scenario.is_pending(0, op));
    let op = scenario.read(0);
    scenario.round_trip(0, 1, Query);
    assert!(!scenario.is_pending(0, op), "the next one does not wait for the same node again");
}

#[test]
fn thrifty_read_widens_on_disagreement() {
    let (mut scenario, asked, op) = second_read(|scenario| {
        scenario.client(0, put(2));
        scenario.deliver_only_among(&[0, 1]);
    });
    assert_eq!(asked, [2]);
    scenario.round_trip(0, 2, Query);
    assert!(scenario.is_pending(0, op));
    scenario.round_trip(0, 1, Query);
    assert!(!scenario.is_pending(0, op));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

#[test]
fn restarted_replica_reports_a_refused_write_and_accepts_the_next() {
    let mut scenario = scenario();
    scenario.create(0, 1);
    scenario.deliver_all();
    scenario.restart(2);
    let shard = crate::register::shard_of(&scenario.id);
    let ids = (0..).map(|n| ObjectId::parse(&format!("new-{n}")).unwrap());
    let ids = ids.filter(|id| crate::register::shard_of(id) == shard);
    for (id, is_stored) in ids.zip([false, true]) {
        scenario.id = id;
        let op = scenario.create(0, 2);
        finish_among(&mut scenario, (0, op), &[0, 1]);
        scenario.deliver_all();
        scenario.advance(2, S);
        assert_eq!((scenario.held(2).is_some(), &scenario.missed[..]), (is_stored, &[2][..]));
    }
}

/// A slow replica gets a later round's prepare before the chosen value.
#[test]
fn refused_write_is_reported_unless_a_newer_one_follows() {
    for is_followed in [false, true] {
        let mut scenario = scenario();
        let op = scenario.create(0, 1);
        finish_among(&mut scenario, (0, op), &[0, 1]);
        let late = scenario.lose(0, 2, Accept);
        scenario.lose_all();
        // It fails its condition, so it writes nothing.
        let op = scenario.create(1, 2);
        scenario.advance(1, 20_000);
        finish_among(&mut scenario, (1, op), &[0, 1]);
        let prepare = scenario.lose(1, 2, Prepare);
        scenario.receive(1, 2, prepare.clone());
        scenario.receive(0, 2, late);
        for _ in 0..4 {
            scenario.advance(2, S / 4);
            scenario.receive(1, 2, prepare.clone());
        }
        assert!(scenario.missed.is_empty(), "a repair would compete with that round");
        if is_followed {
            scenario.delete(1);
        }
        scenario.deliver_all();
        scenario.advance(2, S);
        assert_eq!(scenario.missed, if is_followed { vec![] } else { vec![2] });
        scenario.run_op(2, RegisterOp::Repair);
        assert_eq!(scenario.held(2), scenario.held(0));
    }
}

/// Completes an operation while the messages of all other nodes wait.
fn finish_among(scenario: &mut Scenario, (n, op): (usize, OpId), nodes: &[usize]) {
    for _ in 0..10 {
        scenario.deliver_among(nodes);
        scenario.advance(n, 20_000);
    }
    assert!(!scenario.is_pending(n, op));
}

/// A member whose next configuration has left the chain reports that once, and stops taking part.
#[test]
fn member_with_configuration_gap_reports_left_behind() {
    let mut scenario = scenario();
    let op = scenario.submit(0, RegisterOp::Repair);
    for _ in 0..3 {
        scenario.enter_joint(&[0, 1]);
        scenario.leave_joint();
    }
    scenario.chain.drain(..2);
    scenario.configure(0);
    assert!(scenario.left_behind.contains(&0));
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::NotReady);
    let (before, op) = (scenario.sent, scenario.submit(0, RegisterOp::Read));
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::NotReady);
    scenario.send(1, 0, 1, PaxosMessage::Query { id: scenario.id.clone(), query: 1 });
    scenario.configure(0);
    assert_eq!(scenario.sent, before);
}

/// A restart during a membership change repeats the rescan.
#[test]
fn rescan_resumes_after_restart() {
    let mut scenario = Scenario::new(4, &ALL, RegisterFaults::default());
    scenario.id = object_on(&[0, 1, 3], &[0, 1, 2, 3]);
    scenario.run(0, put(1));
    scenario.enter_joint(&[0, 1, 2, 3]);
    scenario.configure_all([0, 1, 2, 3]);
    scenario.lose_all();
    assert!(scenario.rescanned.contains(&(3, 2)) && !scenario.rescanned.contains(&(0, 2)));
    scenario.restart(0);
    assert_eq!(scenario.actors[0].registers.status().rescan_left, Some(1));
    scenario.deliver_all();
    assert!(scenario.rescanned.contains(&(0, 2)));
    assert!(scenario.held(3).is_some(), "the newcomer has it");
    assert_eq!(scenario.counts(0).rescans, 1);
}

/// A new member that misses the first prepare of a rescan still gets its copy. One that stays
/// silent does not block the rescan.
#[test]
fn rescan_retries_silent_joiner_then_proceeds() {
    for receives in [true, false] {
        let mut scenario = Scenario::new(3, &[0, 1], RegisterFaults::default());
        scenario.run(0, put(1));
        scenario.enter_joint(&ALL);
        scenario.configure_all([1, 2]);
        scenario.lose_all();
        scenario.configure(0);
        for _ in 0..2 {
            scenario.deliver_only_among(&[0, 1]);
            scenario.advance(0, 1_000_000);
            assert!(!scenario.rescanned.contains(&(0, 2)));
        }
        if receives {
            scenario.deliver_all();
        } else {
            scenario.advance(0, 1_000_000);
        }
        assert!(scenario.rescanned.contains(&(0, 2)));
        assert_eq!(scenario.held(2).is_some(), receives);
    }
}

/// After a forced change, an object is read from its only copy, and no quorum is possible without
/// that copy.
#[test]
fn forced_change_preserves_last_copy() {
    let members = [0, 1, 2, 3, 4];
    let mut scenario = Scenario::new(5, &members, RegisterFaults::default());
    scenario.id = object_on(&[0, 1, 2], &members);
    scenario.client(0, put(1));
    scenario.round_trip(0, 2, Prepare);
    scenario.round_trip(0, 2, Accept);
    scenario.lose_all();
    // Nodes 0 and 1, a majority of the replicas, are lost. Only node 2 has the write.
    scenario.enter_joint(&[2, 3, 4]);
    scenario.configure_all([2, 3, 4]);
    scenario.lose_all();
    scenario.force(&[0, 1]);
    scenario.configure_all([2, 3, 4]);
    scenario.lose_all();
    scenario.read(3);
    scenario.deliver_among(&[3, 4]);
    scenario.advance(3, S);
    scenario.deliver_among(&[3, 4]);
    scenario.raise_counter(2);
    for _ in 0..20 {
        for n in [2, 3, 4] {
            scenario.advance(n, S);
        }
        scenario.net.retain(|(_, to, _)| *to >= 2);
        scenario.deliver_all();
    }
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
    assert!([2, 3, 4].iter().all(|n| scenario.rescanned.contains(&(*n, 3))));
}

/// An object with a surviving majority proceeds with it during a forced change, even if other
/// members are silent.
#[test]
fn surviving_majority_proceeds_during_forced_change() {
    let members = [0, 1, 2, 3, 4];
    let mut scenario = Scenario::new(5, &members, RegisterFaults::default());
    scenario.id = object_on(&[0, 1, 2], &members);
    scenario.run(0, put(1));
    scenario.enter_joint(&[0, 1, 4]);
    scenario.force(&[2, 3]);
    scenario.configure_all([0, 1, 4]);
    scenario.lose_all();
    // Node 4 is a new replica and is silent. Nodes 0 and 1 are a majority of both the old and the
    // new set.
    let op = scenario.client(0, put(2));
    for _ in 0..10 {
        scenario.deliver_among(&[0, 1]);
        scenario.advance(0, S);
    }
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { .. }));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// The newest version wins, regardless of order and duplicates.
#[test]
fn merge_retains_newest_version() {
    let mut scenario = scenario();
    for (n, time, newest) in [(0, 50, 50), (1, 40, 50), (2, 60, 60), (0, 50, 60), (1, 60, 60)] {
        let value = live(&scenario, "x", time);
        let op = scenario.run_op(n, RegisterOp::Merge(value));
        assert_eq!(*scenario.outcome(n, op), RegisterOutcome::Done);
        let holding = (0..3).filter(|n| {
            scenario.held(*n).and_then(Value::version).map(|version| version.time) == Some(newest)
        });
        assert!(holding.count() >= 2, "{time} from {n}");
    }
    let tombstone = Value::Tombstone(Tombstone { version: Version { time: 70, node: 7 } });
    scenario.run_op(0, RegisterOp::Merge(tombstone.clone()));
    let value = live(&scenario, "old", 65);
    scenario.run_op(1, RegisterOp::Merge(value));
    assert!((0..3).filter(|n| scenario.held(*n) == Some(&tombstone)).count() >= 2);
}

/// A salvaged value is merged like any other, unless both groups changed the object. That conflict
/// is reported first, and never again once it is recorded.
#[test]
fn salvage_reports_concurrent_changes_once() {
    let mut scenario = scenario();
    let salvage =
        |scenario: &mut Scenario, n, value: &Value, group: &str, recorded_conflict: Option<u64>| {
            let mut version_vector = GroupVersionVector::default();
            version_vector.observe(group, value.version().unwrap());
            let recorded_conflict = recorded_conflict.map(|time| Version { time, node: 7 });
            let salvaged = SalvagedValue {
                carried: None,
                value: value.clone(),
                version_vector,
                recorded_conflict,
                from_lost_group: false,
            };
            let op = scenario.run_op(n, RegisterOp::Salvage(Box::new(salvaged)));
            scenario.outcome(n, op).clone()
        };
    let (first, newer) = (live(&scenario, "first", 50), live(&scenario, "newer", 60));
    // The register is empty at first; then a stale copy from the same group arrives.
    assert_eq!(salvage(&mut scenario, 0, &first, "a", None), RegisterOutcome::Done);
    let lagging = live(&scenario, "lagging", 40);
    assert_eq!(salvage(&mut scenario, 1, &lagging, "a", None), RegisterOutcome::Done);
    assert_eq!(scenario.held(0), Some(&first));
    // Another group's value is newer, and would win.
    let concurrent = RegisterOutcome::Concurrent(first.clone());
    assert_eq!(salvage(&mut scenario, 0, &newer, "b", None), concurrent);
    assert_eq!(
        salvage(&mut scenario, 0, &newer, "b", Some(49)),
        concurrent,
        "the recorded conflict is with another version"
    );
    assert_eq!(scenario.held(0), Some(&first));
    assert_eq!(salvage(&mut scenario, 0, &newer, "b", Some(50)), RegisterOutcome::Done);
    assert!((0..3).filter(|n| scenario.held(*n) == Some(&newer)).count() >= 2);
    // A third group's value is older, and would lose.
    let older = live(&scenario, "older", 55);
    let concurrent = RegisterOutcome::Concurrent(newer.clone());
    assert_eq!(salvage(&mut scenario, 2, &older, "c", None), concurrent);
    assert_eq!(salvage(&mut scenario, 2, &older, "c", Some(60)), RegisterOutcome::Done);
    // Further copies of these values report no conflict, even after the next write.
    scenario.run(1, put(1));
    let last = scenario.held(1).cloned();
    for (n, value, group) in [(0, &older, "c"), (1, &newer, "b"), (2, &first, "a")] {
        assert_eq!(salvage(&mut scenario, n, value, group, None), RegisterOutcome::Done, "{group}");
        assert_eq!(scenario.held(1), last.as_ref());
    }
}

/// An expired object becomes a tombstone with its own version. A newer write wins over it, but the
/// object itself does not.
#[test]
fn expiry_loses_to_newer_write() {
    let mut scenario = scenario();
    let mut mortal = live(&scenario, "mortal", 50);
    if let Value::Live(object) = &mut mortal {
        object.expires_at = Some(UnixSecs(1_005).into());
    }
    scenario.run_op(0, RegisterOp::Merge(mortal.clone()));
    let op = scenario.run_op(0, RegisterOp::Expire);
    assert_eq!(
        (scenario.outcome(0, op), scenario.held(0)),
        (&RegisterOutcome::Done, Some(&mortal)),
        "too early"
    );
    scenario.wall_s = 1_005;
    let op = scenario.run_op(0, RegisterOp::Expire);
    let version = mortal.version().unwrap();
    let tombstone = Value::Tombstone(Tombstone { version });
    assert_eq!(
        (scenario.outcome(0, op), scenario.held(0)),
        (&RegisterOutcome::Done, Some(&tombstone))
    );
    scenario.run_op(1, RegisterOp::Merge(mortal));
    assert_eq!(scenario.held(0), Some(&tombstone));
    let newer = live(&scenario, "newer", 51);
    scenario.run_op(2, RegisterOp::Merge(newer.clone()));
    // The new object does not inherit the old one's position.
    assert_eq!(scenario.held(0), Some(&tombstone.merged(newer)));
}

/// A repair also reaches the replica outside the quorum. It yields when a client uses the object.
#[test]
fn repair_reaches_lagging_replicas() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.deliver_only_among(&[0, 1]);
    assert_eq!(scenario.held(2), None);
    let op = scenario.run_op(1, RegisterOp::Repair);
    assert_eq!(*scenario.outcome(1, op), RegisterOutcome::Done);
    assert_eq!(scenario.held(2), scenario.held(0));
    // With one replica unreachable, it ends after a timeout, or at once if another operation is
    // queued.
    let op = scenario.submit(1, RegisterOp::Repair);
    scenario.deliver_among(&[0, 1]);
    assert!(scenario.is_pending(1, op));
    let read = scenario.client(1, put(2));
    scenario.deliver_among(&[0, 1]);
    scenario.outcome(1, op);
    scenario.outcome(1, read);
    let op = scenario.submit(1, RegisterOp::Repair);
    for _ in 0..10 {
        scenario.deliver_among(&[0, 1]);
        scenario.advance(1, 500 * MS);
    }
    assert_eq!(*scenario.outcome(1, op), RegisterOutcome::Done);
}

#[test]
fn repair_of_one_replica_succeeds_only_if_that_replica_has_the_value() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.deliver_only_among(&[0, 1]);
    let repair = RegisterOp::RepairReplica(node(2));
    let incomplete = RegisterOutcome::NoQuorum { responded: 2, needed: 3 };

    let timed_out = scenario.submit(1, repair.clone());
    for _ in 0..10 {
        scenario.deliver_only_among(&[0, 1]);
        scenario.advance(1, 500 * MS);
    }
    assert_eq!(*scenario.outcome(1, timed_out), incomplete);

    let preempted = scenario.submit(1, repair.clone());
    scenario.deliver_only_among(&[0, 1]);
    scenario.client(1, put(2));
    scenario.deliver_only_among(&[0, 1]);
    assert_eq!(*scenario.outcome(1, preempted), incomplete);
    assert_eq!(scenario.held(2), None);

    let without_third = scenario.submit(1, repair);
    scenario.deliver_only_among(&[1, 2]);
    assert_eq!(*scenario.outcome(1, without_third), RegisterOutcome::Done);
    assert_eq!(scenario.held(2), scenario.held(1));
}

/// A tombstone is purged only when all replicas have it.
#[test]
fn tombstone_stays_while_replica_is_unreachable() {
    let mut scenario = scenario();
    scenario.run(0, put(1));
    scenario.delete(0);
    scenario.deliver_all();
    let op = scenario.purge(1);
    for _ in 0..10 {
        scenario.deliver_among(&[0, 1]);
        scenario.advance(1, 500 * MS);
    }
    assert!(matches!(scenario.outcome(1, op), RegisterOutcome::NoQuorum { needed: 3, .. }));
    assert!((0..3).all(|n| matches!(scenario.held(n), Some(Value::Tombstone(_)))));
    // A purge yields when a client uses the object, and never touches another version.
    scenario.lose_all();
    let op = scenario.purge(1);
    let write = scenario.run(1, put(2));
    assert_eq!(*scenario.outcome(1, op), RegisterOutcome::Busy);
    assert!(matches!(scenario.outcome(1, write), RegisterOutcome::Written { created: true, .. }));
    let op = scenario.run_op(0, RegisterOp::PurgeTombstone(Version::default()));
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::Done);
    assert!((0..3).all(|n| matches!(scenario.held(n), Some(Value::Live(_)))));
}

/// A refused change of a missing object leaves no register. Purging such an object is not an error.
#[test]
fn refused_change_leaves_no_register() {
    let mut scenario = scenario();
    let op = scenario.delete(0);
    scenario.deliver_all();
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Refused(_)));
    assert!((0..3).all(|n| scenario.held(n).is_none()));
    let op = scenario.run_op(2, RegisterOp::PurgeTombstone(Version::default()));
    assert_eq!(*scenario.outcome(2, op), RegisterOutcome::Done);
    assert!((0..3).all(|n| scenario.held(n).is_none()));
}
