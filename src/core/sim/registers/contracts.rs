//! What the callers of the registers rely on. One schedule each.

use crate::{
    machine::Core,
    model::{
        change::{Change, Condition, Content, WriteRefusal},
        hlc,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::{MonotonicUs, UnixMs, UnixSecs},
        trace::{RequestName, TraceContext},
    },
    register::{
        Ancestry, Ballot, Body, Carried, OpId, Past, Register, RegisterEvent, RegisterFaults,
        RegisterMessage, RegisterOrder, RegisterOutcome, Tombstone, Value,
    },
    world::Position,
};

use super::{
    GROUP, MS, S,
    oracle::token_of,
    scenario::{
        Kind::{Accept, Prepare, Query},
        Scenario, node, object_on,
    },
};
use crate::sim::linearizability::{Action, Condition as Told, Verdict};

const ALL: [usize; 3] = [0, 1, 2];

fn scenario() -> Scenario {
    Scenario::new(3, &ALL, RegisterFaults::NONE)
}

fn put(token: u64) -> Action {
    Action::Write { token, condition: Told::Any }
}

fn live(scenario: &Scenario, text: &'static str, time: u64) -> Value {
    Value::Live(Object {
        id: scenario.id.clone(),
        value: text.into(),
        creation_time: UnixSecs(1),
        expires_at: None,
        last_modified: UnixSecs(1),
        version: Version { time, node: 7 },
        content_type: None,
        checksum: None,
        position: None,
    })
}

impl Scenario {
    fn outcome(&self, n: usize, op: OpId) -> &RegisterOutcome {
        self.ended.get(&(n, op)).unwrap_or_else(|| panic!("n{n} has not ended {op}"))
    }

    fn is_open(&self, n: usize, op: OpId) -> bool {
        !self.ended.contains_key(&(n, op))
    }

    pub fn send(&mut self, from: usize, to: usize, epoch: u64, body: Body) {
        self.hear(from, to, RegisterMessage { group: GROUP.into(), epoch, body });
    }

    /// Lets a node try again until nothing waits.
    fn retry_until_idle(&mut self, n: usize) {
        for _ in 0..10 {
            self.pass(n, 2 * S);
            self.flow();
        }
    }

    fn counter(&self, n: usize) -> u64 {
        self.actors[n].disk[&self.id].promised.counter
    }
}

/// A safe write costs a prepare and an accept for each other replica, the next one of the same node only the accept.
#[test]
fn a_safe_write_sends_two_messages_per_replica_and_the_next_one_sends_one() {
    let mut scenario = scenario();
    for (token, messages) in [(1, 2), (2, 1), (3, 1)] {
        let before = scenario.sent;
        let op = scenario.client(0, put(token));
        scenario.flow();
        let created = token == 1;
        assert!(
            matches!(scenario.outcome(0, op), RegisterOutcome::Written { created: c, .. } if *c == created)
        );
        // As many answers as questions.
        assert_eq!(scenario.sent - before, 2 * 2 * messages, "write {token}");
    }
    let counts = scenario.counts(0);
    assert_eq!((counts.prepares, counts.accepts, counts.piggybacks), (1, 3, 2));
    // A write of another node ends that advantage.
    scenario.client(1, put(4));
    scenario.flow();
    let before = scenario.sent;
    scenario.client(0, put(5));
    scenario.flow();
    assert!(scenario.sent - before > 4);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A move of a large object costs as much as that of a small one. Who has missed the object's value gets all of it (rule 24).
#[test]
fn a_move_sends_no_value() {
    let mut scenario = scenario();
    let write = |byte| {
        let content = Content {
            value: vec![byte; 1 << 20].into(),
            creation_time: None,
            expires_at: None,
            content_type: None,
            spot: None,
        };
        RegisterOrder::Change(Change::Write { content, condition: Condition::Any })
    };
    let to = |x| {
        let spot = Some(Spot::of(Position { x, y: 0.0 }));
        RegisterOrder::Change(Change::Move { spot, version: None })
    };
    scenario.order(0, write(1));
    scenario.flow();
    let version = scenario.held(0).and_then(Value::version);
    for x in [1.0, 2.0] {
        let op = scenario.order(0, to(x));
        assert_eq!(scenario.net.len(), 2);
        for (_, _, message) in &scenario.net {
            assert!(postcard::to_allocvec(message).unwrap().len() <= 200);
        }
        scenario.flow();
        assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { created: false, .. }));
        assert_eq!(scenario.held(1).and_then(Value::version), version);
    }
    scenario.order(0, write(2));
    scenario.lose(0, 2, Accept);
    scenario.flow();
    scenario.order(0, to(3.0));
    scenario.flow();
    assert_eq!(scenario.counts(0).baseless, 1);
    assert!(ALL.iter().all(|n| scenario.held(*n) == scenario.held(0)));
    // Another node has to ask for promises first: nobody sends back what that node has too.
    let op = scenario.order(1, to(2.5));
    let (mut alike, mut moved) = (0, 0);
    while let Some((from, to, message)) = scenario.net.pop_front() {
        assert!(postcard::to_allocvec(&message).unwrap().len() <= 300, "from {from} to {to}");
        alike += usize::from(matches!(message.body, Body::Alike { .. }));
        moved += usize::from(matches!(message.body, Body::Move { .. }));
        scenario.hear(from, to, message);
    }
    assert_eq!((alike, moved), (2, 2));
    assert!(matches!(scenario.outcome(1, op), RegisterOutcome::Written { created: false, .. }));
}

/// A node that keeps no copy of a large object gets its value once, and moves it in few bytes from then on.
#[test]
fn whoever_keeps_no_copy_moves_without_the_value_too() {
    let members = [0, 1, 2, 3];
    let mut scenario = Scenario::new(4, &members, RegisterFaults::NONE);
    scenario.id = object_on(&ALL, &members);
    let content = Content {
        value: vec![1; 1 << 20].into(),
        creation_time: None,
        expires_at: None,
        content_type: None,
        spot: None,
    };
    scenario.order(0, RegisterOrder::Change(Change::Write { content, condition: Condition::Any }));
    scenario.flow();
    for (x, is_first) in [(1.0, true), (2.0, false), (3.0, false)] {
        let spot = Some(Spot::of(Position { x, y: 0.0 }));
        let op = scenario.order(3, RegisterOrder::Change(Change::Move { spot, version: None }));
        while scenario.is_open(3, op) {
            while let Some((from, to, message)) = scenario.net.pop_front() {
                let len_bytes = postcard::to_allocvec(&message).unwrap().len();
                assert!(to == 3 && is_first || len_bytes <= 300, "{len_bytes} from {from} to {to}");
                scenario.hear(from, to, message);
            }
            // The first time others have promised more to the writer of the value.
            if scenario.is_open(3, op) {
                scenario.retry(3);
            }
        }
        assert!(matches!(scenario.outcome(3, op), RegisterOutcome::Written { created: false, .. }));
    }
    assert!(ALL.iter().all(|n| scenario.held(*n) == scenario.held(0)));
}

/// A node that does not know that others have written offers too low, is refused, and learns what became of its offer.
#[test]
fn an_overtaken_write_is_told_what_became_of_it() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow();
    // No other replica has accepted it, and another write was decided first: it is offered again.
    let late = scenario.client(0, put(2));
    scenario.lose_all();
    scenario.client(1, put(3));
    scenario.flow_among(&[1, 2]);
    scenario.lose_all();
    scenario.retry_until_idle(0);
    assert!(scenario.counts(0).conflicts > 0);
    assert!(matches!(scenario.outcome(0, late), RegisterOutcome::Written { created: false, .. }));
    // One replica has accepted it, and another node has completed it: it was decided before the other node's write.
    let seen = scenario.client(0, put(4));
    scenario.deliver(0, 1, Accept);
    scenario.lose_all();
    scenario.raise_counter(2);
    scenario.client(2, put(5));
    scenario.flow_among(&[1, 2]);
    scenario.lose_all();
    scenario.retry_until_idle(0);
    assert!(matches!(scenario.outcome(0, seen), RegisterOutcome::Written { .. }));
    let last = scenario.read(1);
    scenario.flow();
    let RegisterOutcome::Read(Some(object)) = scenario.outcome(1, last) else { panic!() };
    assert_eq!(token_of(&object.value), 5, "it is not written over what came after it");
    // A condition that does not hold any more is a refusal, not an unknown outcome.
    let create = Action::Write { token: 6, condition: Told::Absent };
    scenario.client(0, Action::Delete { condition: Told::Any });
    scenario.flow();
    let refused = scenario.client(0, create);
    scenario.lose_all();
    scenario.client(1, Action::Write { token: 7, condition: Told::Absent });
    scenario.flow_among(&[1, 2]);
    scenario.lose_all();
    scenario.retry_until_idle(0);
    assert!(matches!(
        scenario.outcome(0, refused),
        RegisterOutcome::Refused(WriteRefusal::Exists { .. })
    ));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

const NAME: &str = "0123456789abcdef0123456789abcdef";

/// A request that its client has named is carried out once, whichever member it comes to the second time. Another one under its
/// name is refused, and told when the first one came.
#[test]
fn a_named_request_that_comes_twice_is_carried_out_once() {
    let mut scenario = scenario();
    let create = |token| Action::Write { token, condition: Told::Absent };
    let plain = std::mem::replace(&mut scenario.trace, TraceContext::parse_name(NAME).unwrap());
    let mut ended = Vec::new();
    for n in ALL {
        let op = scenario.client(n, create(1));
        scenario.flow();
        ended.push(scenario.outcome(n, op).clone());
    }
    scenario.trace.name = Some(RequestName::new(scenario.trace.trace, &[b"something else"]));
    for action in [create(2), Action::Delete { condition: Told::Any }] {
        let op = scenario.client(2, action);
        scenario.flow();
        let version = scenario.held(2).unwrap().version().unwrap();
        let taken = WriteRefusal::NameTaken { first: hlc::at(version) };
        assert_eq!(*scenario.outcome(2, op), RegisterOutcome::Refused(taken));
    }
    scenario.trace = plain;
    assert!(
        matches!(ended[0], RegisterOutcome::Written { version: Some(_), created: true }),
        "{ended:?}"
    );
    assert!(ended.iter().all(|other| *other == ended[0]), "{ended:?}");
    let op = scenario.client(1, create(9));
    scenario.flow();
    assert!(matches!(
        scenario.outcome(1, op),
        RegisterOutcome::Refused(WriteRefusal::Exists { .. })
    ));
}

/// Without a way to a quorum nothing is offered: a write that fails then has certainly not happened.
#[test]
fn without_a_way_to_a_quorum_nothing_is_offered() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow();
    scenario.cut_off.extend([1, 2]);
    let order = RegisterOrder::Change(Change::Delete { condition: Condition::Any });
    let op = scenario.order_for(0, order, S);
    scenario.lose_all();
    scenario.pass(0, 2 * S);
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::NoQuorum { answered: 1, needed: 2 });
}

/// A group of one keeps everything with one write each and no message, and reads what it writes.
#[test]
fn a_node_alone_writes_once_and_sends_nothing() {
    let mut scenario = Scenario::new(1, &[0], RegisterFaults::NONE);
    for action in [put(1), Action::Read, Action::Delete { condition: Told::Any }, Action::Read] {
        let op = scenario.client(0, action);
        scenario.outcome(0, op);
    }
    let version = scenario.held(0).unwrap().version().unwrap();
    let op = scenario.order(0, RegisterOrder::Clear(version));
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::Done);
    assert_eq!((scenario.held(0), scenario.sent), (None, 0));
    // What was removed is not written by anything that was promised before.
    assert!(scenario.actors[0].state.as_ref().unwrap().floor > Ballot::NONE);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// Many requests for one object at once share rounds.
#[test]
fn a_hot_object_is_served_in_few_rounds() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    let ops: Vec<_> = (2..22).map(|token| scenario.client(0, put(token))).collect();
    let reads: Vec<_> = (0..20).map(|_| scenario.read(0)).collect();
    let before = scenario.sent;
    scenario.flow();
    for op in ops.iter().chain(&reads) {
        scenario.outcome(0, *op);
    }
    assert!(scenario.sent - before < 30, "{} messages", scenario.sent - before);
    assert_eq!(scenario.counts(0).batched, 19);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A read of what all agree on asks once and writes nothing.
#[test]
fn a_read_of_settled_objects_asks_once() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow();
    let (before, promised) = (scenario.sent, scenario.counter(1));
    let op = scenario.read(1);
    scenario.flow();
    assert!(matches!(scenario.outcome(1, op), RegisterOutcome::Read(Some(_))));
    assert_eq!((scenario.sent - before, scenario.counter(1)), (4, promised));
    assert_eq!(scenario.counts(1).agreed, 1);
}

/// A member that keeps no copy writes and reads like any other.
#[test]
fn a_node_outside_of_the_replica_set_serves_all_the_same() {
    let members = [0, 1, 2, 3];
    let mut scenario = Scenario::new(4, &members, RegisterFaults::NONE);
    scenario.id = object_on(&[0, 1, 2], &members);
    for action in [put(1), put(2), Action::Read] {
        let op = scenario.client(3, action);
        scenario.flow();
        scenario.outcome(3, op);
    }
    assert_eq!(scenario.held(3), None);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// Before anything was offered a request that is given up did not happen. After that nobody knows.
#[test]
fn a_deadline_before_the_second_phase_means_no_quorum_and_after_it_unknown() {
    let mut scenario = scenario();
    let change = |token: u64| {
        let content = Content {
            value: token.to_le_bytes().to_vec().into(),
            creation_time: None,
            expires_at: None,
            content_type: None,
            spot: None,
        };
        RegisterOrder::Change(Change::Write { content, condition: Condition::Any })
    };
    let early = scenario.order_for(0, change(1), 100 * MS);
    let waits = scenario.order_for(0, change(2), 100 * MS);
    scenario.pass(0, 150 * MS);
    assert_eq!(*scenario.outcome(0, early), RegisterOutcome::NoQuorum { answered: 1, needed: 2 });
    assert!(matches!(scenario.outcome(0, waits), RegisterOutcome::NoQuorum { needed: 2, .. }));
    scenario.lose_all();
    let late = scenario.order_for(0, change(3), 100 * MS);
    scenario.ask(0, 1, Prepare);
    scenario.pass(0, 150 * MS);
    assert_eq!(*scenario.outcome(0, late), RegisterOutcome::Unknown);
    // Nothing is left behind, and nothing is sent any more.
    assert_eq!(scenario.actors[0].registers.status().in_hand, 0);
    assert_eq!(scenario.actors[0].registers.next_due(), None);
    let missed = scenario.order_for(0, change(4), 0);
    assert!(matches!(scenario.outcome(0, missed), RegisterOutcome::NoQuorum { .. }));
    assert_eq!((scenario.counts(0).no_quorum, scenario.counts(0).unknown), (3, 1));
}

/// A lost message is sent again under the same ballot.
#[test]
fn lost_messages_are_sent_again() {
    let mut scenario = scenario();
    let op = scenario.client(0, put(1));
    scenario.lose_all();
    scenario.pass(0, 300 * MS);
    scenario.ask(0, 1, Prepare);
    // The promise is lost this time, and the acceptor gives it again.
    scenario.lose_all();
    scenario.pass(0, 600 * MS);
    scenario.flow();
    assert!(
        scenario.is_open(0, op)
            || matches!(scenario.outcome(0, op), RegisterOutcome::Written { .. })
    );
    scenario.pass(0, 600 * MS);
    scenario.flow();
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { created: true, .. }));
    assert_eq!(scenario.counts(0).conflicts, 0);
    assert!(scenario.counts(0).resends > 0);
}

/// The client has gone: its request is removed from the queue.
#[test]
fn an_abandoned_request_is_forgotten() {
    let mut scenario = scenario();
    for order in [RegisterOrder::Read, RegisterOrder::Repair, RegisterOrder::Expire] {
        let op = scenario.order(0, order);
        scenario.step(0, RegisterEvent::Abandon { op });
        assert!(scenario.is_open(0, op));
    }
    let status = scenario.actors[0].registers.status();
    assert_eq!((status.in_hand, status.rounds, status.queries), (0, 0, 0));
}

/// Every queue has a limit.
#[test]
fn too_many_requests_for_one_object_are_refused() {
    let mut scenario = scenario();
    let ops: Vec<_> = (0..3_000).map(|_| scenario.order(0, RegisterOrder::Expire)).collect();
    let busy = ops
        .iter()
        .filter(|op| scenario.ended.get(&(0, **op)) == Some(&RegisterOutcome::Busy))
        .count();
    assert!((1_900..2_000).contains(&busy), "{busy}");
    assert_eq!(scenario.counts(0).busy, busy as u64);
}

/// A node that is no member, or has heard of no configuration, takes nothing in hand.
#[test]
fn a_node_without_a_configuration_is_not_ready() {
    let mut scenario = Scenario::new(4, &ALL, RegisterFaults::NONE);
    let op = scenario.order(3, RegisterOrder::Read);
    assert_eq!(*scenario.outcome(3, op), RegisterOutcome::NotReady);
    // A chain that does not name it is not its own.
    scenario.configure(3);
    assert_eq!(scenario.actors[3].registers.epoch(), None);
    // One that leaves ends what it has begun.
    let op = scenario.order(2, RegisterOrder::Read);
    scenario.join(&[0, 1, 3]);
    scenario.settle();
    scenario.configure(2);
    assert_eq!(*scenario.outcome(2, op), RegisterOutcome::NotReady);
}

/// After a restart no ballot comes twice, and rounds go on.
#[test]
fn a_restarted_node_uses_no_counter_twice() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow();
    let before = scenario.counter(0);
    scenario.restart(0);
    let op = scenario.client(0, put(2));
    scenario.flow();
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { created: false, .. }));
    assert!(scenario.counter(0) > before + 1_000);
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A store that does not read now: the node takes no part, and the others go on without it.
#[test]
fn a_node_whose_store_does_not_read_is_silent() {
    struct Closed;
    impl crate::register::RegisterShelf for Closed {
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
        body: Body::Prepare { id: id.clone(), ballot, held: Ballot::NONE },
    };
    let now = crate::machine::Now {
        monotonic: MonotonicUs(S),
        wall: UnixMs(1),
        clock: crate::group::clocks::ClockStanding::Alone,
        skew: crate::model::hlc::Skew::default(),
        entropy: 1,
    };
    let trace = TraceContext::default();
    let event = RegisterEvent::Heard { from: node(1), message, trace };
    assert_eq!(scenario.actors[0].registers.step(now, event, &Closed), Vec::new());
    assert_eq!(scenario.counts(0).unread, 1);
}

impl Scenario {
    /// What a node has on its disk does not read back any more: its value, or nothing of it at all.
    fn damage(&mut self, n: usize, is_whole: bool) {
        let register = self.actors[n].disk.get_mut(&self.id).unwrap();
        register.value = Value::Damaged(register.value.version().unwrap_or_default());
        if is_whole {
            (register.promised, register.accepted) = (Ballot::NONE, Ballot::NONE);
        }
    }
}

/// A copy that does not read back is no hindrance to reads, and is written anew by the next round.
#[test]
fn a_damaged_copy_is_mended_from_the_others() {
    for is_whole in [false, true] {
        let mut scenario = scenario();
        scenario.client(0, put(1));
        scenario.flow();
        let whole = scenario.held(2).cloned();
        scenario.damage(0, is_whole);
        let read = scenario.read(0);
        scenario.flow();
        let RegisterOutcome::Read(Some(object)) = scenario.outcome(0, read) else { panic!() };
        assert_eq!(token_of(&object.value), 1);
        let repair = scenario.order(0, RegisterOrder::Repair);
        scenario.flow();
        scenario.retry_until_idle(0);
        assert_eq!(scenario.outcome(0, repair), &RegisterOutcome::Done, "{is_whole}");
        assert_eq!(scenario.held(0).cloned(), whole, "{is_whole}");
        assert!(scenario.counts(0).damaged > 0);
    }
}

/// Another replica may be the only one that has a write which the damaged copy had too: it is waited for.
#[test]
fn what_a_damaged_copy_may_have_had_is_waited_for() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow();
    scenario.client(0, put(2));
    scenario.flow_among(&[0, 1]);
    scenario.lose_all();
    scenario.damage(0, true);
    let read = scenario.read(2);
    scenario.flow_among(&[0, 2]);
    scenario.pass(2, 20_000);
    scenario.flow_among(&[0, 2]);
    assert!(scenario.is_open(2, read), "node 1 alone may have something newer");
    scenario.flow();
    scenario.retry_until_idle(2);
    let RegisterOutcome::Read(Some(object)) = scenario.outcome(2, read) else { panic!() };
    assert_eq!(token_of(&object.value), 2);
}

/// What no replica has any more is said to be lost. It is no absent object, and can be written anew.
#[test]
fn what_no_replica_has_any_more_is_lost_and_can_be_written_anew() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow();
    for n in ALL {
        scenario.damage(n, false);
    }
    let create = Action::Write { token: 2, condition: Told::Absent };
    for action in [Action::Read, create] {
        let op = scenario.client(1, action);
        scenario.flow();
        scenario.retry_until_idle(1);
        assert_eq!(scenario.outcome(1, op), &RegisterOutcome::Lost, "{action:?}");
    }
    let op = scenario.client(1, put(3));
    scenario.flow();
    scenario.retry_until_idle(1);
    assert!(matches!(scenario.outcome(1, op), RegisterOutcome::Written { created: false, .. }));
    let read = scenario.read(2);
    scenario.flow();
    assert!(matches!(scenario.outcome(2, read), RegisterOutcome::Read(Some(_))));
}

/// Messages that cannot be true change nothing.
#[test]
fn nonsense_from_other_nodes_changes_nothing() {
    let mut scenario = Scenario::new(4, &ALL, RegisterFaults::NONE);
    let id = scenario.id.clone();
    let of = |n: usize, epoch: u64, counter: u64| Ballot { epoch, counter, node: node(n).tag() };
    let now = UnixMs(scenario.wall_s * 1_000);
    let prepare = |ballot| Body::Prepare { id: id.clone(), ballot, held: Ballot::NONE };
    let accept_after = |ballot, value, past| Body::Accept { id: id.clone(), ballot, value, past };
    let accept = |ballot, value| accept_after(ballot, value, Past::default());
    let mut other = live(&scenario, "x", 9);
    if let Value::Live(object) = &mut other {
        object.id = ObjectId::parse("another").unwrap();
    }
    let late = live(&scenario, "x", u64::MAX);
    let plain = live(&scenario, "x", 9);
    // A sender that is no member, a ballot of another node or epoch, counters and versions that are too high, a value of
    // another object, a past that is in the future.
    scenario.send(3, 0, 1, prepare(of(3, 1, 5)));
    scenario.send(1, 0, 1, prepare(of(2, 1, 5)));
    scenario.send(1, 0, 1, prepare(of(1, 2, 5)));
    scenario.send(1, 0, 1, prepare(of(1, 1, u64::MAX)));
    scenario.send(1, 0, 1, prepare(of(1, 1, 1 << 61)));
    scenario.send(1, 0, 1, accept(of(1, 1, u64::MAX - 1), plain.clone()));
    scenario.send(1, 0, 1, accept(of(1, 1, 5), other));
    scenario.send(1, 0, 1, accept(of(1, 1, 5), late));
    let ahead = Past::begin(9, Ballot::NONE);
    scenario.send(1, 0, 1, accept_after(of(1, 1, 5), plain.clone(), ahead.clone()));
    scenario.send(1, 0, 1, Body::Drop { id: id.clone(), ballot: of(2, 1, 5) });
    let foreign = RegisterMessage { group: "other".into(), epoch: 1, body: prepare(of(1, 1, 5)) };
    scenario.hear(1, 0, foreign);
    // Answers to nothing.
    let ballot = of(0, 1, 1);
    scenario.send(1, 0, 1, Body::Accepted { id: id.clone(), ballot });
    scenario.send(1, 0, 1, Body::Conflict { id: id.clone(), ballot, promised: of(1, 1, u64::MAX) });
    let accepted = of(1, 9, 9);
    let value = plain.clone();
    let (past, floor) = (Past::default(), accepted);
    scenario.send(
        1,
        0,
        1,
        Body::Promise { id: id.clone(), ballot, accepted, value, past, floor, now },
    );
    scenario.send(1, 0, 1, Body::Reading { id: id.clone(), query: 1, accepted, value: plain });
    assert!(scenario.actors[0].disk.is_empty() && scenario.net.is_empty());
    assert!(scenario.counts(0).dropped > 0);

    // An answer that cannot be true does not end the round that it is about.
    let op = scenario.client(0, put(1));
    let Body::Prepare { ballot, .. } = scenario.lose(0, 1, Prepare).body else { panic!() };
    let value = live(&scenario, "x", 9);
    let high = of(1, 9, 9);
    let promise = |value, accepted, past| {
        let floor = accepted;
        Body::Promise { id: id.clone(), ballot, accepted, value, past, floor, now }
    };
    scenario.send(1, 0, 1, promise(value.clone(), high, Past::default()));
    scenario.send(1, 0, 1, promise(value, of(1, 1, 1), ahead));
    scenario.send(1, 0, 1, Body::Conflict { id: id.clone(), ballot, promised: of(1, 1, u64::MAX) });
    scenario.flow();
    scenario.pass(0, 2 * S);
    scenario.flow();
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { .. }));
    assert!(scenario.counter(0) < 1 << 30);
}

/// Whatever a member says of a later epoch, this node stays in its own, and keeps what it has, until the table says more.
#[test]
fn nothing_that_a_member_says_changes_the_configuration() {
    let mut scenario = scenario();
    let op = scenario.client(0, put(1));
    scenario.flow();
    scenario.outcome(0, op);
    let (id, before) = (scenario.id.clone(), scenario.actors[0].disk.clone());
    assert!(!before.is_empty());
    for epoch in [2, 3, u64::MAX] {
        let ballot = Ballot { epoch, counter: 1, node: node(1).tag() };
        let bodies = [
            Body::Prepare { id: id.clone(), ballot, held: Ballot::NONE },
            Body::Query { id: id.clone(), query: 1 },
            Body::Drop { id: id.clone(), ballot },
            Body::Accept { id: id.clone(), ballot, value: Value::Absent, past: Past::default() },
        ];
        for body in bodies {
            scenario.send(1, 0, epoch, body);
        }
    }
    scenario.flow();
    assert_eq!(scenario.actors[0].registers.epoch(), Some(1));
    assert!(scenario.actors[0].disk == before && scenario.net.is_empty());
}

/// What a member that is ahead asks waits until the table has come here too. One that is behind is not heard before its own has.
#[test]
fn a_member_that_is_behind_catches_up_from_its_own_log() {
    let members = [0, 1, 2, 3];
    let mut scenario = Scenario::new(4, &ALL, RegisterFaults::NONE);
    scenario.join(&members);
    scenario.configure(0);
    scenario.configure(3);
    scenario.lose_all();
    // It is asked by one that is ahead.
    let op = scenario.client(0, put(1));
    scenario.flow();
    assert_eq!(scenario.actors[1].registers.epoch(), Some(1));
    scenario.configure(1);
    scenario.configure(2);
    scenario.flow();
    scenario.outcome(0, op);
    // It asks, being behind.
    scenario.settle();
    scenario.configure(0);
    scenario.configure(1);
    let op = scenario.read(2);
    scenario.ask(2, 0, Query);
    assert_eq!(scenario.actors[2].registers.epoch(), Some(2));
    scenario.configure(2);
    scenario.flow();
    assert!(matches!(scenario.outcome(2, op), RegisterOutcome::Read(_)));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A group with an object, of which node 2 was the first to answer a read of node 0. Returns whom the next read has asked, and that read.
fn second_read(between: impl FnOnce(&mut Scenario)) -> (Scenario, Vec<usize>, OpId) {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow();
    scenario.read(0);
    scenario.ask(0, 2, Query);
    scenario.flow();
    between(&mut scenario);
    let op = scenario.read(0);
    let asked = scenario.net.iter().map(|(_, to, _)| *to).collect();
    (scenario, asked, op)
}

#[test]
fn a_read_asks_the_quorum_that_was_quickest_and_after_a_while_all_again() {
    let (mut scenario, asked, op) = second_read(|_| {});
    assert_eq!(asked, [2]);
    scenario.ask(0, 2, Query);
    assert!(!scenario.is_open(0, op) && scenario.net.is_empty());
    let (_, asked, _) = second_read(|scenario| scenario.pass(0, S));
    assert_eq!(asked.len(), 2);
}

#[test]
fn a_read_asks_the_others_when_the_first_are_late() {
    let (mut scenario, _, op) = second_read(|_| {});
    scenario.lose_all();
    scenario.pass(0, 10 * MS);
    scenario.ask(0, 1, Query);
    assert!(!scenario.is_open(0, op));
    let op = scenario.read(0);
    scenario.ask(0, 1, Query);
    assert!(!scenario.is_open(0, op), "the next one does not wait for the same node again");
}

#[test]
fn a_read_asks_the_others_at_once_when_the_first_differ() {
    let (mut scenario, asked, op) = second_read(|scenario| {
        scenario.client(0, put(2));
        scenario.flow_among(&[0, 1]);
        scenario.lose_all();
    });
    assert_eq!(asked, [2]);
    scenario.ask(0, 2, Query);
    assert!(scenario.is_open(0, op));
    scenario.ask(0, 1, Query);
    assert!(!scenario.is_open(0, op));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// A member that is so far behind that no member has the chain any more reports it once, and takes no part any more.
#[test]
fn a_member_that_is_too_far_behind_says_so() {
    let mut scenario = scenario();
    let op = scenario.order(0, RegisterOrder::Repair);
    for _ in 0..3 {
        scenario.join(&[0, 1]);
        scenario.settle();
    }
    scenario.chain.drain(..2);
    scenario.configure(0);
    assert!(scenario.left_behind.contains(&0));
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::NotReady);
    let (before, op) = (scenario.sent, scenario.order(0, RegisterOrder::Read));
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::NotReady);
    scenario.send(1, 0, 1, Body::Query { id: scenario.id.clone(), query: 1 });
    scenario.configure(0);
    assert_eq!(scenario.sent, before);
}

/// After a restart in the middle of a change the rescan comes again.
#[test]
fn a_rescan_begins_again_after_a_restart() {
    let mut scenario = Scenario::new(4, &ALL, RegisterFaults::NONE);
    scenario.id = object_on(&[0, 1, 3], &[0, 1, 2, 3]);
    scenario.client(0, put(1));
    scenario.flow();
    scenario.join(&[0, 1, 2, 3]);
    for n in [0, 1, 2, 3] {
        scenario.configure(n);
    }
    scenario.lose_all();
    assert!(scenario.rescanned.contains(&(3, 2)) && !scenario.rescanned.contains(&(0, 2)));
    scenario.restart(0);
    assert_eq!(scenario.actors[0].registers.status().rescan_left, Some(1));
    scenario.flow();
    assert!(scenario.rescanned.contains(&(0, 2)));
    assert!(scenario.held(3).is_some(), "the newcomer has it");
    assert_eq!(scenario.counts(0).rescans, 1);
}

/// A new member that does not hear the first question of a rescan gets its copy all the same. One that stays silent is not waited for.
#[test]
fn a_rescan_asks_a_silent_newcomer_again_and_then_goes_on() {
    for hears in [true, false] {
        let mut scenario = Scenario::new(3, &[0, 1], RegisterFaults::NONE);
        scenario.client(0, put(1));
        scenario.flow();
        scenario.join(&ALL);
        for n in [1, 2] {
            scenario.configure(n);
        }
        scenario.lose_all();
        scenario.configure(0);
        for _ in 0..2 {
            scenario.flow_among(&[0, 1]);
            scenario.lose_all();
            scenario.pass(0, 1_000_000);
            assert!(!scenario.rescanned.contains(&(0, 2)));
        }
        if hears {
            scenario.flow();
        } else {
            scenario.pass(0, 1_000_000);
        }
        assert!(scenario.rescanned.contains(&(0, 2)));
        assert_eq!(scenario.held(2).is_some(), hears);
    }
}

/// After a forced change an object is read from its only copy, and no quorum is possible without that copy.
#[test]
fn after_a_forced_change_the_last_copy_wins() {
    let members = [0, 1, 2, 3, 4];
    let mut scenario = Scenario::new(5, &members, RegisterFaults::NONE);
    scenario.id = object_on(&[0, 1, 2], &members);
    scenario.client(0, put(1));
    scenario.ask(0, 2, Prepare);
    scenario.ask(0, 2, Accept);
    scenario.lose_all();
    // 0 and 1 are lost: a majority of the three, and 2 alone has the write.
    scenario.join(&[2, 3, 4]);
    for n in [2, 3, 4] {
        scenario.configure(n);
    }
    scenario.lose_all();
    scenario.force(&[0, 1]);
    for n in [2, 3, 4] {
        scenario.configure(n);
    }
    scenario.lose_all();
    scenario.read(3);
    scenario.flow_among(&[3, 4]);
    scenario.pass(3, S);
    scenario.flow_among(&[3, 4]);
    scenario.raise_counter(2);
    for _ in 0..20 {
        for n in [2, 3, 4] {
            scenario.pass(n, S);
        }
        scenario.net.retain(|(_, to, _)| *to >= 2);
        scenario.flow();
    }
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
    assert!([2, 3, 4].iter().all(|n| scenario.rescanned.contains(&(*n, 3))));
}

/// What has the majority of its replicas left goes on with that majority in a forced change, whoever else is silent.
#[test]
fn what_has_its_majority_left_is_not_forced() {
    let members = [0, 1, 2, 3, 4];
    let mut scenario = Scenario::new(5, &members, RegisterFaults::NONE);
    scenario.id = object_on(&[0, 1, 2], &members);
    scenario.client(0, put(1));
    scenario.flow();
    scenario.join(&[0, 1, 4]);
    scenario.force(&[2, 3]);
    for n in [0, 1, 4] {
        scenario.configure(n);
    }
    scenario.lose_all();
    // 4 is silent, and new for this object. 0 and 1 are two of the three that there were, and two of the three that come.
    let op = scenario.client(0, put(2));
    for _ in 0..10 {
        scenario.flow_among(&[0, 1]);
        scenario.pass(0, S);
    }
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Written { .. }));
    assert_eq!(scenario.verdict(), Verdict::Linearizable);
}

/// Newest wins, whatever comes first and however often.
#[test]
fn merges_keep_the_newest() {
    let mut scenario = scenario();
    for (n, time, newest) in [(0, 50, 50), (1, 40, 50), (2, 60, 60), (0, 50, 60), (1, 60, 60)] {
        let value = live(&scenario, "x", time);
        let op = scenario.order(n, RegisterOrder::Merge(value));
        scenario.flow();
        assert_eq!(*scenario.outcome(n, op), RegisterOutcome::Done);
        let holding = (0..3).filter(|n| {
            scenario.held(*n).and_then(Value::version).map(|version| version.time) == Some(newest)
        });
        assert!(holding.count() >= 2, "{time} from {n}");
    }
    let tombstone = Value::Tombstone(Tombstone { version: Version { time: 70, node: 7 } });
    scenario.order(0, RegisterOrder::Merge(tombstone.clone()));
    scenario.flow();
    let value = live(&scenario, "old", 65);
    scenario.order(1, RegisterOrder::Merge(value));
    scenario.flow();
    assert!((0..3).filter(|n| scenario.held(*n) == Some(&tombstone)).count() >= 2);
}

/// What an earlier group had is merged as any other value, unless both groups have changed the object: that is said first, and
/// once it is noted nobody says it again.
#[test]
fn what_two_groups_have_both_changed_is_not_overwritten_without_a_word() {
    let mut scenario = scenario();
    let carry = |scenario: &mut Scenario, n, value: &Value, group: &str, noted: Option<u64>| {
        let mut ancestry = Ancestry::default();
        ancestry.take_in(group, value.version().unwrap());
        let noted = noted.map(|time| Version { time, node: 7 });
        let carried = Carried { value: value.clone(), ancestry, noted, returns: false };
        let op = scenario.order(n, RegisterOrder::Carry(Box::new(carried)));
        scenario.flow();
        scenario.outcome(n, op).clone()
    };
    let (first, newer) = (live(&scenario, "first", 50), live(&scenario, "newer", 60));
    // Nothing is here yet, and then a lagging copy of the same group comes.
    assert_eq!(carry(&mut scenario, 0, &first, "a", None), RegisterOutcome::Done);
    let lagging = live(&scenario, "lagging", 40);
    assert_eq!(carry(&mut scenario, 1, &lagging, "a", None), RegisterOutcome::Done);
    assert_eq!(scenario.held(0), Some(&first));
    // Another group's is newer: it would win.
    let parted = RegisterOutcome::Parted(first.clone());
    assert_eq!(carry(&mut scenario, 0, &newer, "b", None), parted);
    assert_eq!(carry(&mut scenario, 0, &newer, "b", Some(49)), parted, "that is not here any more");
    assert_eq!(scenario.held(0), Some(&first));
    assert_eq!(carry(&mut scenario, 0, &newer, "b", Some(50)), RegisterOutcome::Done);
    assert!((0..3).filter(|n| scenario.held(*n) == Some(&newer)).count() >= 2);
    // A third one's is older: it would lose.
    let older = live(&scenario, "older", 55);
    let parted = RegisterOutcome::Parted(newer.clone());
    assert_eq!(carry(&mut scenario, 2, &older, "c", None), parted);
    assert_eq!(carry(&mut scenario, 2, &older, "c", Some(60)), RegisterOutcome::Done);
    // Whoever else brings one of these says nothing, also after the next write.
    scenario.client(1, put(1));
    scenario.flow();
    let last = scenario.held(1).cloned();
    for (n, value, group) in [(0, &older, "c"), (1, &newer, "b"), (2, &first, "a")] {
        assert_eq!(carry(&mut scenario, n, value, group, None), RegisterOutcome::Done, "{group}");
        assert_eq!(scenario.held(1), last.as_ref());
    }
}

/// An expired object becomes a tombstone of its own version: what is newer wins over it, and the object itself does not.
#[test]
fn an_expiry_does_not_win_over_a_newer_write() {
    let mut scenario = scenario();
    let mut mortal = live(&scenario, "mortal", 50);
    if let Value::Live(object) = &mut mortal {
        object.expires_at = Some(UnixSecs(1_005).into());
    }
    scenario.order(0, RegisterOrder::Merge(mortal.clone()));
    scenario.flow();
    let op = scenario.order(0, RegisterOrder::Expire);
    scenario.flow();
    assert_eq!(
        (scenario.outcome(0, op), scenario.held(0)),
        (&RegisterOutcome::Done, Some(&mortal)),
        "too early"
    );
    scenario.wall_s = 1_005;
    let op = scenario.order(0, RegisterOrder::Expire);
    scenario.flow();
    let version = mortal.version().unwrap();
    let tombstone = Value::Tombstone(Tombstone { version });
    assert_eq!(
        (scenario.outcome(0, op), scenario.held(0)),
        (&RegisterOutcome::Done, Some(&tombstone))
    );
    scenario.order(1, RegisterOrder::Merge(mortal));
    scenario.flow();
    assert_eq!(scenario.held(0), Some(&tombstone));
    let newer = live(&scenario, "newer", 51);
    scenario.order(2, RegisterOrder::Merge(newer.clone()));
    scenario.flow();
    // It has no position of what it takes the place of.
    assert_eq!(scenario.held(0), Some(&tombstone.joined(newer)));
}

/// A repair also reaches the replica that a quorum does not need. It stops when a client uses the object.
#[test]
fn a_repair_reaches_laggards() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow_among(&[0, 1]);
    scenario.lose_all();
    assert_eq!(scenario.held(2), None);
    let op = scenario.order(1, RegisterOrder::Repair);
    scenario.flow();
    assert_eq!(*scenario.outcome(1, op), RegisterOutcome::Done);
    assert_eq!(scenario.held(2), scenario.held(0));
    // With one replica away it ends in time, or at once if the object is wanted.
    let op = scenario.order(1, RegisterOrder::Repair);
    scenario.flow_among(&[0, 1]);
    assert!(scenario.is_open(1, op));
    let read = scenario.client(1, put(2));
    scenario.flow_among(&[0, 1]);
    scenario.outcome(1, op);
    scenario.outcome(1, read);
    let op = scenario.order(1, RegisterOrder::Repair);
    for _ in 0..10 {
        scenario.flow_among(&[0, 1]);
        scenario.pass(1, 500 * MS);
    }
    assert_eq!(*scenario.outcome(1, op), RegisterOutcome::Done);
}

/// A tombstone is removed when all replicas have it, and only then.
#[test]
fn a_tombstone_stays_while_a_replica_is_away() {
    let mut scenario = scenario();
    scenario.client(0, put(1));
    scenario.flow();
    scenario.delete(0);
    scenario.flow();
    let op = scenario.clear(1);
    for _ in 0..10 {
        scenario.flow_among(&[0, 1]);
        scenario.pass(1, 500 * MS);
    }
    assert!(matches!(scenario.outcome(1, op), RegisterOutcome::NoQuorum { needed: 3, .. }));
    assert!((0..3).all(|n| matches!(scenario.held(n), Some(Value::Tombstone(_)))));
    // It stops when a client uses the object, and it does not touch any other version.
    scenario.lose_all();
    let op = scenario.clear(1);
    let write = scenario.client(1, put(2));
    scenario.flow();
    assert_eq!(*scenario.outcome(1, op), RegisterOutcome::Busy);
    assert!(matches!(scenario.outcome(1, write), RegisterOutcome::Written { created: true, .. }));
    let op = scenario.order(0, RegisterOrder::Clear(Version::default()));
    scenario.flow();
    assert_eq!(*scenario.outcome(0, op), RegisterOutcome::Done);
    assert!((0..3).all(|n| matches!(scenario.held(n), Some(Value::Live(_)))));
}

/// Refused changes of an object that does not exist leave nothing behind. Removing such an object is no error.
#[test]
fn a_refused_change_leaves_nothing() {
    let mut scenario = scenario();
    let op = scenario.delete(0);
    scenario.flow();
    assert!(matches!(scenario.outcome(0, op), RegisterOutcome::Refused(_)));
    assert!((0..3).all(|n| scenario.held(n).is_none()));
    let op = scenario.order(2, RegisterOrder::Clear(Version::default()));
    scenario.flow();
    assert_eq!(*scenario.outcome(2, op), RegisterOutcome::Done);
    assert!((0..3).all(|n| scenario.held(n).is_none()));
}
