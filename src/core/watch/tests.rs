//! The watcher on one node with its own feed, and a store that responds at once. Faults are left to
//! the simulation.

mod options;

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;

use super::*;
use crate::{
    access::{Access, Grant},
    feed::{Feed, FeedEffect, FeedEvent, FeedGroup, FeedOptions, ScopeRange},
    fixtures,
    home::remote_groups::Contact,
    model::{
        change::{Change, Condition, Content, WriteDecision},
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::{Expiry, UnixMs},
    },
    register::{ChangeKind, PriorState, RegisterChange, Tombstone, Value},
    world::{Area, Circle, Extent, Geometry, Position, Shape, World},
};

const MS: u64 = 1_000;
const OPTIONS: WatcherOptions = WatcherOptions {
    tick_us: 50 * MS,
    watches_max: 3,
    connection_watches_max: 2,
    groups_max: 2,
    objects_max: 100,
    batch_bytes_max: 1_000,
    stall_us: 5_000 * MS,
};

struct Writable(bool);

impl WatcherEnv for Writable {
    fn is_writable(&self, _: ConnectionId) -> bool {
        self.0
    }
}

struct Harness {
    watcher: Watcher,
    feed: Feed,
    store: BTreeMap<ObjectId, Value>,
    now_ms: u64,
    last_version: u64,
    is_writable: bool,
    /// Whether loads of geofences succeed.
    can_load: bool,
    /// If set, the responses to reads collect here, and are not delivered.
    held_reads: Option<Vec<(Ticket, FoundObject)>>,
    /// The events as text, without bookmarks.
    events: Vec<String>,
    token: Option<ResumeToken>,
    largest_batch: usize,
}

fn topology(groups: &[&str]) -> Topology {
    let groups = groups.iter().map(|group| ((*group).into(), Extent::everywhere())).collect();
    Topology {
        world: World::plane(100.0, 100.0),
        groups,
        unspilled: Default::default(),
        is_complete: true,
        is_adopting: false,
    }
}

fn at(x: f64) -> Position {
    Position { x, y: 50.0 }
}

fn circle(x: f64, radius: f64) -> Selector {
    Selector::Area(Area::new(Shape::Circle(Circle { centre: at(x), radius })).unwrap())
}

impl Harness {
    fn new() -> Self {
        let mut harness = Self {
            watcher: Watcher::new(OPTIONS, topology(&["g"])),
            feed: Feed::new(FeedOptions::new(OPTIONS.tick_us, 5_000 * MS), 1),
            store: BTreeMap::new(),
            now_ms: 0,
            last_version: 0,
            is_writable: true,
            can_load: true,
            held_reads: None,
            events: Vec::new(),
            token: None,
            largest_batch: 0,
        };
        let members = vec![Contact { node: NodeId::from_key([1; 32]), peer: String::new() }];
        harness.step_feed(FeedEvent::Group(Some(FeedGroup {
            name: "g".into(),
            epoch: 1,
            members,
            links: Default::default(),
        })));
        harness
    }

    fn now(&self) -> Now {
        let time = Now::at(MonotonicUs(self.now_ms * MS));
        Now { wall: UnixMs(1_000_000 + self.now_ms), entropy: self.now_ms + 2, ..time }
    }

    fn step_feed(&mut self, event: FeedEvent) -> Vec<WatcherEvent> {
        let responded = |effect| match effect {
            FeedEffect::Respond { op, response } => {
                WatcherEvent::Responded { ticket: Ticket(op), response: Some(response) }
            }
            other => panic!("unexpected {other:?}"),
        };
        self.feed.step(self.now(), event, &()).into_iter().map(responded).collect()
    }

    fn step(&mut self, events: impl IntoIterator<Item = WatcherEvent>) {
        let mut queue = VecDeque::from_iter(events);
        while let Some(event) = queue.pop_front() {
            for effect in self.watcher.step(self.now(), event, &Writable(self.is_writable)) {
                queue.extend(self.execute(effect));
            }
        }
    }

    fn execute(&mut self, effect: WatcherEffect) -> Vec<WatcherEvent> {
        let wall = self.now().wall;
        match effect {
            WatcherEffect::Ask { ticket, request, .. } => {
                return self.step_feed(FeedEvent::Request { op: ticket.0, request });
            }
            WatcherEffect::Query { ticket, range, .. } => {
                let objects = self.store.values().filter_map(|value| value.live(wall));
                let objects = objects
                    .map(|object| WatchedObject::of(object.clone(), false))
                    .filter(|it| match &range {
                        ScopeRange::Region(area, _) => {
                            it.spot.as_ref().is_some_and(|spot| area.bounds().contains(spot.at))
                        }
                        ScopeRange::Prefix(prefix) => it.id.as_str().starts_with(prefix),
                        ScopeRange::Id(_) => false,
                    });
                let objects = objects.map(|it| (it.id.clone(), Some(it.versions()))).collect();
                return vec![WatcherEvent::Queried {
                    ticket,
                    page: Some(ScopePage { objects, next: None }),
                }];
            }
            WatcherEffect::Read { ticket, id } => {
                let object = self.store.get(&id).and_then(|value| value.live(wall)).cloned();
                let found = FoundObject { object, live: None, home: Some("g".into()) };
                match &mut self.held_reads {
                    Some(held) => held.push((ticket, found)),
                    None => return vec![WatcherEvent::Read { ticket, found: Some(found) }],
                }
            }
            WatcherEffect::LoadGeofence { ticket, id } => {
                let object = self.store.get(&id).and_then(|value| value.live(wall));
                let parse = |it: &Object| Area::from_geojson(Geometry::Plane, &it.value);
                let area = object.ok_or("absent").and_then(|it| parse(it).or(Err("no shape")));
                let loaded = self.can_load.then_some(area.map_err(str::to_owned));
                return vec![WatcherEvent::GeofenceLoaded { ticket, loaded }];
            }
            WatcherEffect::Deliver { events, .. } => {
                self.largest_batch = self.largest_batch.max(events.len());
                events.into_iter().for_each(|(_, event)| self.record(event));
            }
            WatcherEffect::Close { reason, .. } => self.events.push(format!("closed {reason:?}")),
        }
        Vec::new()
    }

    fn record(&mut self, event: WatchEvent) {
        let shown = |kind, object: &WatchedObject| {
            let value = object.value.as_ref().filter(|_| kind != "move");
            let value = value.map(|value| format!(" {} bytes", value.len())).unwrap_or_default();
            let x = object.spot.as_ref().map_or("nowhere".to_owned(), |spot| spot.at.x.to_string());
            format!("{kind} {} {x}{value}", object.id)
        };
        let text = match event {
            WatchEvent::Bookmark(token) => return self.token = Some(token),
            WatchEvent::Put { object, .. } => shown("put", &object),
            WatchEvent::Move { object, .. } => shown("move", &object),
            WatchEvent::Enter { object, .. } => shown("enter", &object),
            WatchEvent::Inside { object, .. } => shown("inside", &object),
            WatchEvent::Exit { id, cause } => format!("exit {id} {cause:?}"),
            WatchEvent::Delete { id } => format!("delete {id}"),
            WatchEvent::Expire { id } => format!("expire {id}"),
            other => format!("{other:?}"),
        };
        self.events.push(text);
    }

    /// Lets time pass, and returns the events since the last call.
    fn wait(&mut self, ms: u64) -> Vec<String> {
        for _ in 0..ms {
            self.now_ms += 1;
            let responses = self.step_feed(FeedEvent::Tick);
            self.step(responses.into_iter().chain([WatcherEvent::Tick]));
        }
        std::mem::take(&mut self.events)
    }

    fn command(
        &mut self,
        watch: (ConnectionId, u32),
        command: WatchCommand,
    ) -> Result<(), WatchError> {
        self.watcher.command(self.now(), watch, command)
    }

    /// Starts the watch 0 of connection 0, and returns its first events.
    fn start(&mut self, spec: WatchSpec) -> Vec<String> {
        self.command((0, 0), WatchCommand::Start(Box::new(spec))).unwrap();
        self.wait(200)
    }

    fn change(&mut self, id: &str, change: Change) {
        self.last_version += 2;
        let (id, version): (ObjectId, _) =
            (id.parse().unwrap(), Version { time: self.last_version, node: 1 });
        let found = self.store.remove(&id).unwrap_or_default();
        let value =
            match fixtures::apply(change, &id, found.object(), self.now().wall.secs(), version) {
                WriteDecision::Store { object, .. } => Value::Live(object),
                WriteDecision::Remove => Value::Tombstone(Tombstone { version }),
            };
        self.store.insert(id.clone(), value.clone());
        let change = RegisterChange {
            chosen: Some(value),
            prior: Some(PriorState::of(&found)),
            ..RegisterChange::unknown(id, ChangeKind::Write)
        };
        let responses = self.step_feed(FeedEvent::Changed(Box::new(change)));
        self.step(responses);
    }

    fn write(&mut self, id: &str, x: f64, size_bytes: usize, expires_at: Option<Expiry>) {
        let (value, spot) = (Bytes::from(vec![0; size_bytes]), Some(Spot::of(at(x))));
        let content = Content { expires_at, spot, ..Content::of(value) };
        self.change(id, Change::Write { content, condition: Condition::Any });
    }

    /// Stores a geofence that covers a range of x.
    fn put_geofence(&mut self, id: &str, from: f64, to: f64) {
        let ring = format!("[[{from},0],[{to},0],[{to},100],[{from},100]]");
        let value = format!(r#"{{"type":"Polygon","coordinates":[{ring}]}}"#).into();
        let content = Content::of(value);
        self.change(id, Change::Write { content, condition: Condition::Any });
    }

    fn put(&mut self, id: &str, x: f64) {
        self.write(id, x, 1, None);
    }

    fn move_to(&mut self, id: &str, x: f64) {
        self.change(id, fixtures::move_to(Some(Spot::of(at(x)))));
    }

    fn delete(&mut self, id: &str) {
        self.change(id, Change::Delete { condition: Condition::Any });
    }
}

const NONE: [&str; 0] = [];

#[test]
fn area_reports_each_cause_of_an_exit() {
    let mut h = Harness::new();
    h.put("a", 10.0);
    assert_eq!(h.start(WatchSpec::new(circle(10.0, 5.0))), ["enter a 10", "SnapshotEnd"]);
    h.move_to("a", 20.0);
    assert_eq!(h.wait(100), ["exit a Moved"]);
    h.move_to("a", 15.0);
    assert_eq!(h.wait(100), ["enter a 15"]);
    h.delete("a");
    assert_eq!(h.wait(100), ["exit a Deleted"]);
    h.write("b", 10.0, 1, Some(Expiry::after(h.now().wall, 1)));
    assert_eq!(h.wait(990), ["enter b 10"]);
    assert_eq!(h.wait(100), ["exit b Expired"]);
    h.put("c", 6.0);
    h.put("d", 14.0);
    h.wait(100);
    h.command((0, 0), WatchCommand::Update(circle(12.0, 5.0))).unwrap();
    assert_eq!(h.wait(200), ["exit c Area"]);
}

#[test]
fn failed_read_after_an_outdated_one_is_retried() {
    let changes: [fn(&mut Harness); 2] = [|h| h.delete("a"), |h| h.move_to("a", 90.0)];
    for (change, cause) in changes.into_iter().zip(["Deleted", "Moved"]) {
        let mut h = Harness::new();
        h.start(WatchSpec::new(circle(10.0, 5.0)));
        h.held_reads = Some(Vec::new());
        h.put("a", 10.0);
        h.wait(100);
        change(&mut h);
        h.wait(100);
        let (ticket, outdated) = h.held_reads.as_mut().unwrap().remove(0);
        h.step([WatcherEvent::Read { ticket, found: Some(outdated) }]);
        assert_eq!(h.wait(100), ["enter a 10"]);

        let (ticket, _) = h.held_reads.take().unwrap().remove(0);
        h.step([WatcherEvent::Read { ticket, found: None }]);
        let events = h.wait(3_000);
        assert!(events.contains(&format!("exit a {cause}")), "{events:?}");
    }
}

#[test]
fn around_follows_its_centre_and_leaves_it_out() {
    let mut h = Harness::new();
    h.put("near", 12.0);
    h.put("far", 80.0);
    let selector = Selector::Around { id: "me".parse().unwrap(), radius: 5.0 };
    assert_eq!(h.start(WatchSpec::new(selector)), ["SnapshotEnd"]);
    h.put("me", 10.0);
    assert_eq!(h.wait(200), ["enter near 12"]);
    h.move_to("me", 78.0);
    assert_eq!(h.wait(300), ["enter far 80", "exit near Area"]);
    h.delete("me");
    assert_eq!(h.wait(300), ["exit far Area"]);
}

#[test]
fn objects_that_move_together_neither_exit_nor_enter() {
    let moves = [[("me", 32.0), ("near", 34.0)], [("near", 56.0), ("me", 54.0)]];
    let mut h = Harness::new();
    h.put("me", 10.0);
    h.put("near", 12.0);
    h.put("ahead", 59.5);
    h.start(WatchSpec::new(Selector::Around { id: "me".parse().unwrap(), radius: 5.0 }));
    for [(first, first_x), (second, second_x)] in moves {
        h.move_to(first, first_x);
        assert_eq!(h.wait(120), NONE);
        h.move_to(second, second_x);
        assert_eq!(h.wait(1_000), [format!("move near {}", first_x.max(second_x))]);
    }
    h.move_to("me", 55.0);
    assert_eq!(h.wait(20), NONE);
    h.move_to("ahead", 60.5);
    assert_eq!(h.wait(1_000), NONE);
}

#[test]
fn each_short_visit_is_silent() {
    let mut h = Harness::new();
    h.start(WatchSpec { dwell: Duration::from_secs(3), ..WatchSpec::new(circle(10.0, 5.0)) });
    for id in ["a", "a", "b"] {
        h.put(id, 10.0);
        assert_eq!(h.wait(300), NONE);
        h.move_to(id, 80.0);
        assert_eq!(h.wait(4_000), NONE);
    }
    assert_eq!((h.watcher.stats().objects, h.watcher.memberships), (0, 0));
}

#[test]
fn gap_has_a_snapshot_although_the_watch_began_without() {
    let spec = WatchSpec { with_snapshot: false, ..WatchSpec::new(circle(10.0, 5.0)) };
    let mut h = Harness::new();
    h.put("a", 10.0);
    let events = h.start(WatchSpec { resume: Some(spec.gap_token()), ..spec });
    assert_eq!(events, ["Gap", "enter a 10", "SnapshotEnd"]);
}

#[test]
fn geofence_follows_its_shape_and_fails_without_one() {
    let mut h = Harness::new();
    h.put("a", 10.0);
    h.put("b", 20.0);
    h.put("c", 80.0);
    h.put_geofence("zone", 5.0, 25.0);
    let geofence = Selector::Geofence("zone".parse().unwrap());
    let mut snapshot = h.start(WatchSpec::new(geofence.clone()));
    snapshot.sort();
    assert_eq!(snapshot, ["SnapshotEnd", "enter a 10", "enter b 20"]);
    h.put_geofence("zone", 15.0, 85.0);
    assert_eq!(h.wait(300), ["exit a Area", "enter c 80"]);
    h.command((0, 0), WatchCommand::Update(circle(80.0, 1.0))).unwrap();
    assert_eq!(h.wait(300), ["exit b Area"]);
    h.command((0, 0), WatchCommand::Update(geofence)).unwrap();
    assert_eq!(h.wait(300), ["enter b 20"]);
    h.delete("zone");
    assert_eq!(
        h.wait(300),
        [r#"Failed(Invalid { field: "geofence", reason: "is unusable: absent" })"#]
    );
}

#[test]
fn unreadable_geofence_degrades_the_watch_until_it_is_loaded() {
    let mut h = Harness::new();
    h.put("a", 10.0);
    h.put_geofence("zone", 5.0, 25.0);
    h.can_load = false;
    let events = h.start(WatchSpec::new(Selector::Geofence("zone".parse().unwrap())));
    assert_eq!(events, [r#"Degraded { missing: ["geofence"] }"#, "SnapshotEnd"]);
    assert_eq!(h.wait(2_000), NONE);
    h.can_load = true;
    let mut events = h.wait(2_000);
    events.sort();
    assert_eq!(events, ["Recovered", "enter a 10"]);
}

#[test]
fn oscillation_causes_no_event_within_the_margin_or_the_dwell_time() {
    let spec = WatchSpec {
        kinds: vec![ObjectEventKind::Enter, ObjectEventKind::Exit],
        ..WatchSpec::new(circle(10.0, 5.0))
    };
    for spec in [
        WatchSpec { margin: 0.25, ..spec.clone() },
        WatchSpec { dwell: Duration::from_millis(500), ..spec },
    ] {
        let mut h = Harness::new();
        h.put("a", 14.0);
        assert_eq!(h.start(spec), ["enter a 14", "SnapshotEnd"]);
        for x in [16.0, 14.0].repeat(20) {
            h.move_to("a", x);
            assert_eq!(h.wait(70), NONE);
        }
        h.move_to("a", 16.5);
        assert_eq!(h.wait(700), ["exit a Moved"]);
    }
}

#[test]
fn rates_depend_on_the_ring_and_the_last_position_arrives() {
    let mut h = Harness::new();
    h.put("near", 11.0);
    h.put("far", 18.0);
    let rings = vec![Ring { radius: 5.0, hz: 100.0 }, Ring { radius: 7.0, hz: 1.0 }];
    h.start(WatchSpec { rings, max_hz: Some(5.0), ..WatchSpec::new(circle(10.0, 10.0)) });
    let mut events = Vec::new();
    for step in 1..=128 {
        h.move_to("near", 11.0 + f64::from(step) / 128.0);
        h.move_to("far", 18.0 + f64::from(step) / 128.0);
        events.extend(h.wait(25));
    }
    events.extend(h.wait(1_100));
    let of = |id| events.iter().filter(|event| event.contains(id)).collect::<Vec<_>>();
    assert_eq!((of("near").len(), of("near").pop().unwrap().as_str()), (17, "move near 12"));
    assert_eq!((of("far").len(), of("far").pop().unwrap().as_str()), (4, "move far 19"));
}

#[test]
fn snapshot_can_be_omitted_or_marked() {
    let spec = WatchSpec::new(circle(10.0, 5.0));
    let kinds = vec![ObjectEventKind::Inside, ObjectEventKind::Exit];
    let cases = [
        (WatchSpec { with_snapshot: false, ..spec.clone() }, &["SnapshotEnd"][..]),
        (WatchSpec { kinds, ..spec }, &["inside a 10", "SnapshotEnd"]),
    ];
    for (spec, first) in cases {
        let mut h = Harness::new();
        h.put("a", 10.0);
        assert_eq!(h.start(spec), first);
        h.delete("a");
        assert_eq!(h.wait(100), ["exit a Deleted"]);
    }
}

#[test]
fn snapshot_has_values_although_another_watch_has_loaded_the_objects_without() {
    let mut h = Harness::new();
    h.write("a", 10.0, WATCH_VALUE_BYTES_MAX, None);
    h.write("b", 10.0, WATCH_VALUE_BYTES_MAX + 1, None);
    h.start(WatchSpec::prefix(""));
    let spec = WatchSpec { with_values: true, ..WatchSpec::new(circle(10.0, 5.0)) };
    h.command((0, 1), WatchCommand::Start(Box::new(spec))).unwrap();
    let mut events = h.wait(300);
    assert_eq!(events.pop().unwrap(), "SnapshotEnd");
    events.sort();
    assert_eq!(events, ["enter a 10 16384 bytes", "enter b 10"]);
}

#[test]
fn full_batches_starve_no_object() {
    let mut h = Harness::new();
    let ids: Vec<_> = (0..60).map(|id| format!("{id:02}")).collect();
    ids.iter().for_each(|id| h.put(id, 1.0));
    h.start(WatchSpec::prefix(""));
    assert_eq!(h.wait(1_000).last().unwrap(), "SnapshotEnd");
    let mut moved = BTreeSet::new();
    for x in 2..8 {
        ids.iter().for_each(|id| h.move_to(id, f64::from(x)));
        moved.extend(h.wait(50).iter().map(|event| event[5..7].to_owned()));
    }
    assert_eq!((moved.len(), h.largest_batch), (60, 20));
}

#[test]
fn slow_client_gets_the_newest_state_and_a_stalled_one_is_closed() {
    let mut h = Harness::new();
    h.put("a", 1.0);
    h.start(WatchSpec::prefix(""));
    h.is_writable = false;
    for x in 2..=40 {
        h.move_to("a", f64::from(x));
        assert_eq!(h.wait(100), NONE);
    }
    h.is_writable = true;
    assert_eq!(h.wait(100), ["move a 40"]);
    h.is_writable = false;
    h.delete("a");
    assert_eq!(h.wait(5_100), ["closed Stalled { after_ms: 5000 }"]);
    assert_eq!(h.watcher.stats().watches, 0);
}

#[test]
fn resumed_watch_gets_what_it_missed_or_a_gap_once_the_feed_has_forgotten() {
    let replayed = ["SnapshotEnd", "delete a", "put c 3"];
    let repeated = ["Gap", "SnapshotEnd", "put b 2", "put c 3"];
    for (pause_ms, expected) in [(10_000, &replayed[..]), (70_000, &repeated)] {
        let mut h = Harness::new();
        h.put("a", 1.0);
        h.put("b", 2.0);
        h.start(WatchSpec::prefix(""));
        h.step([WatcherEvent::Disconnected(0)]);
        h.wait(pause_ms);
        h.delete("a");
        h.put("c", 3.0);
        let mut events = h.start(WatchSpec { resume: h.token.clone(), ..WatchSpec::prefix("") });
        events.extend(h.wait(5_000));
        assert_eq!(events.last().unwrap(), "SnapshotEnd");
        events.sort();
        assert_eq!(events, expected);
    }
}

fn restricted(spec: WatchSpec, grants: &str) -> WatchSpec {
    let grants: Vec<Grant> = grants.split(' ').map(|grant| grant.parse().unwrap()).collect();
    WatchSpec { access: Some(Access::new("1", &grants).unwrap().into()), ..spec }
}

#[test]
fn unreadable_objects_are_not_reported_even_on_resuming() {
    let (mut h, spec) = (Harness::new(), restricted(WatchSpec::prefix(""), "read:p:{sub}"));
    h.put("p:1", 1.0);
    h.put("p:10", 2.0);
    assert_eq!(h.start(spec.clone()), ["put p:1 1", "SnapshotEnd"]);
    assert_eq!(h.watcher.stats().objects, 1);
    h.move_to("p:10", 3.0);
    assert_eq!(h.wait(100), NONE);
    h.step([WatcherEvent::Disconnected(0)]);
    h.delete("p:10");
    h.delete("p:1");
    let mut events = h.start(WatchSpec { resume: h.token.clone(), ..spec });
    events.extend(h.wait(5_000));
    events.sort();
    assert_eq!(events, ["SnapshotEnd", "delete p:1"]);
    // With wider grants, the client would lack what it could not read before.
    let wider = WatchSpec { resume: h.token.clone(), ..WatchSpec::prefix("") };
    assert!(h.command((1, 0), WatchCommand::Start(Box::new(wider))).is_err());
}

#[test]
fn bound_hides_the_positions_outside_it() {
    let (mut h, grants) = (Harness::new(), "read:* within:5:me");
    h.put("me", 10.0);
    h.put("far", 80.0);
    let mut events = h.start(restricted(WatchSpec::prefix(""), grants));
    events.sort();
    assert_eq!(events, ["SnapshotEnd", "put far nowhere", "put me 10"]);
    h.move_to("far", 70.0);
    h.move_to("me", 11.0);
    assert_eq!(h.wait(100), ["move me 11"]);

    let around = WatchSpec::new(Selector::Around { id: "me".parse().unwrap(), radius: 5.0 });
    h.command((0, 1), WatchCommand::Start(Box::new(restricted(around, grants)))).unwrap();
    let widened = h.command((0, 1), WatchCommand::Update(circle(70.0, 5.0)));
    assert!(matches!(widened, Err(WatchError::Denied(_))), "{widened:?}");
    assert_eq!(h.wait(200), ["SnapshotEnd"]);
    h.move_to("far", 12.0);
    assert_eq!(h.wait(150), ["enter far 12"]);
}

#[test]
fn store_that_has_lost_writes_causes_a_gap() {
    let mut h = Harness::new();
    h.put("a", 1.0);
    let older = h.store.clone();
    h.put("a", 2.0);
    assert_eq!(h.start(WatchSpec::prefix("")), ["put a 2", "SnapshotEnd"]);
    h.store = older;
    let responses = h.step_feed(FeedEvent::ChangesLost);
    h.step(responses);
    assert_eq!(h.wait(500), ["Gap", "put a 1", "SnapshotEnd"]);
}

#[test]
fn stop_sends_a_bookmark_first() {
    let mut h = Harness::new();
    h.start(WatchSpec::prefix(""));
    let before = h.token.take();
    h.put("a", 1.0);
    h.wait(20);
    h.step([WatcherEvent::Stop]);
    assert!(h.token.is_some() && h.token != before);
    assert_eq!(h.events.last().unwrap(), "closed Stopping");
}

#[test]
fn limits_refuse_watches_and_end_only_the_largest() {
    let mut h = Harness::new();
    let start = |h: &mut Harness, watch, prefix| {
        h.command(watch, WatchCommand::Start(Box::new(WatchSpec::prefix(prefix))))
    };
    assert_eq!([start(&mut h, (0, 0), "a"), start(&mut h, (0, 1), "b")], [Ok(()), Ok(())]);
    assert_eq!(start(&mut h, (0, 2), "c"), Err(WatchError::ConnectionFull { max: 2 }));
    assert_eq!(start(&mut h, (1, 0), "c"), Ok(()));
    assert_eq!(start(&mut h, (2, 0), "c"), Err(WatchError::NodeFull { max: 3 }));
    h.wait(200);

    (0..100).for_each(|id| h.put(&format!("b{id}"), 1.0));
    assert_eq!(h.wait(300).last().unwrap(), "Failed(TooManyObjects { max: 100 })");
    h.put("a", 1.0);
    assert_eq!(h.wait(100), ["put a 1"]);

    let ids = (0..60).map(|id| id.to_string().parse().unwrap()).collect();
    let many = WatchCommand::Start(Box::new(WatchSpec::new(Selector::Ids(ids))));
    assert_eq!(h.command((2, 0), many), Err(WatchError::TooManyObjects { max: 100 }));

    h.step([WatcherEvent::Topology(topology(&["g", "h", "i"]))]);
    assert_eq!(start(&mut h, (2, 0), "c"), Err(WatchError::TooManyGroups { groups: 3, max: 2 }));
    assert_eq!(h.wait(100), ["Failed(TooManyGroups { groups: 3, max: 2 })"; 2]);
}

#[test]
fn invalid_watch_is_refused_with_its_field() {
    let mut h = Harness::new();
    h.start(WatchSpec::prefix("a"));
    let (all, round) = (WatchSpec::prefix(""), WatchSpec::new(circle(1.0, 1.0)));
    let ring = |radius, hz| Ring { radius, hz };
    let cases = [
        ("ids", WatchSpec::new(Selector::Ids(Vec::new()))),
        ("ids", WatchSpec::new(Selector::Ids(vec![ObjectId::network_state_end()]))),
        ("radius", WatchSpec::new(Selector::Around { id: "a".parse().unwrap(), radius: f64::NAN })),
        ("prefix", WatchSpec::prefix(ObjectId::HIDDEN)),
        ("minZ", WatchSpec { heights: (Some(1.0), None), ..all.clone() }),
        ("minZ", WatchSpec { heights: (Some(2.0), Some(1.0)), ..round.clone() }),
        ("maxHz", WatchSpec { max_hz: Some(0.0), ..all.clone() }),
        ("rings", WatchSpec { rings: vec![ring(1.0, 1.0)], ..all.clone() }),
        ("rings", WatchSpec { rings: vec![ring(2.0, 1.0), ring(1.0, 1.0)], ..round.clone() }),
        ("margin", WatchSpec { margin: f64::NAN, ..round.clone() }),
        ("dwellMs", WatchSpec { dwell: Duration::from_secs(1), ..all.clone() }),
        ("kinds", WatchSpec { kinds: vec![ObjectEventKind::Enter], ..all.clone() }),
        ("kinds", WatchSpec { kinds: vec![ObjectEventKind::Delete], ..round }),
        ("token", WatchSpec { resume: h.token.clone(), ..all }),
    ];
    for (expected, spec) in cases {
        let refused = h.command((1, 0), WatchCommand::Start(Box::new(spec.clone())));
        assert!(
            matches!(refused, Err(WatchError::Invalid { field, .. }) if field == expected),
            "{spec:?}: {refused:?}"
        );
    }
    assert_eq!(h.watcher.stats().watches, 1);
}
