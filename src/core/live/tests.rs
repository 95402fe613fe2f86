use super::*;

const MS: u64 = 1_000;

/// The local replica of every object, if there is one.
struct Replica(Option<KnownObject>);

impl LiveEnv for Replica {
    fn replica(&self, _: &ObjectId) -> Option<KnownObject> {
        self.0.clone()
    }
}

struct Harness {
    live: LivePositions,
    now_ms: u64,
    replica: Replica,
    outcome: PersistOutcome,
    /// The time and the x of each position that was persisted, and of each that was sent.
    persisted: Vec<(u64, f64)>,
    sent: Vec<(Option<GroupName>, f64)>,
}

impl Harness {
    fn new() -> Self {
        let options = LiveOptions { tick_us: 50 * MS, persist_us: 5_000 * MS, objects_max: 2 };
        Self {
            live: LivePositions::new(options, 7),
            now_ms: 0,
            replica: Replica(Some(KnownObject {
                persisted: Some(Position::default()),
                ..KnownObject::default()
            })),
            outcome: PersistOutcome::Done(None),
            persisted: Vec::new(),
            sent: Vec::new(),
        }
    }

    fn now(&self) -> Now {
        Now { wall: UnixMs(1_000_000 + self.now_ms), ..Now::at(MonotonicUs(self.now_ms * MS)) }
    }

    fn step(&mut self, event: LiveEvent) {
        for effect in self.live.step(self.now(), event, &()) {
            match effect {
                LiveEffect::Report(_) | LiveEffect::Forget(_) => {}
                LiveEffect::Send { home, moves } => {
                    self.sent.extend(moves.iter().map(|taken| (home.clone(), taken.spot.at.x)));
                }
                LiveEffect::Persist { id, spot, .. } => {
                    self.persisted.push((self.now_ms, spot.at.x));
                    self.step(LiveEvent::Persisted { id, outcome: self.outcome.clone() });
                }
            }
        }
    }

    fn take(
        &mut self,
        id: &str,
        x: f64,
        found: Option<KnownObject>,
    ) -> Result<Version, LiveRefusal> {
        let (id, spot) = (id.parse().unwrap(), Spot::of(Position { x, y: 0.0 }));
        let taken = self.live.take(
            self.now(),
            (&id, &spot),
            found,
            &mut WriteOrder::default(),
            &self.replica,
        );
        self.step(LiveEvent::Tick);
        taken
    }

    fn wait(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now_ms += 1;
            if self.live.next_due().is_some_and(|due| due <= self.now().monotonic) {
                self.step(LiveEvent::Tick);
            }
        }
    }
}

#[test]
fn moves_are_persisted_at_first_then_at_the_interval_and_at_rest() {
    let mut harness = Harness::new();
    for x in 0..120 {
        harness.take("a", f64::from(x), None).unwrap();
        harness.wait(100);
    }
    harness.wait(2_000);
    assert_eq!(harness.persisted, [(0, 0.0), (5_000, 49.0), (10_000, 99.0), (12_900, 119.0)]);
    assert_eq!((harness.live.stats().objects, harness.live.next_due()), (0, None));
}

#[test]
fn only_the_newest_move_of_a_tick_is_sent() {
    let mut harness = Harness::new();
    let versions = [1.0, 2.0, 3.0].map(|x| harness.take("a", x, None).unwrap());
    harness.wait(50);
    assert_eq!(harness.sent, [(None, 1.0), (None, 3.0)]);
    assert!(versions.is_sorted_by(|a, b| a < b) && versions.into_iter().all(hlc::is_live));
}

#[test]
fn version_is_above_the_stored_one_and_below_the_next_durable_one() {
    let mut harness = Harness::new();
    let durable = hlc::HybridClock::new(7, None).tick(harness.now().wall);
    assert!(harness.take("a", 1.0, None).unwrap() < durable);
    harness.replica.0 = Some(KnownObject { version: durable, ..KnownObject::default() });
    assert!(harness.take("a", 2.0, None).unwrap() > durable);
}

#[test]
fn move_is_not_live_until_the_clock_has_reached_the_time_of_a_device() {
    let mut harness = Harness::new();
    let version = Spot::of(Position::default()).recorded_version(UnixMs(harness.now().wall.0 + 9));
    let reported = KnownObject { version, is_from_device: true, ..KnownObject::default() };
    harness.replica.0 = Some(reported.clone());
    assert_eq!(harness.take("a", 1.0, None), Err(LiveRefusal::DeviceAhead));
    harness.replica.0 = Some(KnownObject { is_from_device: false, ..reported.clone() });
    assert!(harness.take("b", 1.0, None).unwrap() > version, "another node's clock may be ahead");
    harness.replica.0 = Some(reported);
    harness.wait(9);
    assert!(harness.take("a", 1.0, None).unwrap() > version);
}

#[test]
fn object_needs_a_lookup_once_its_replica_is_gone() {
    let mut harness = Harness::new();
    harness.take("a", 1.0, None).unwrap();
    harness.replica.0 = None;
    assert_eq!(harness.take("a", 2.0, None), Err(LiveRefusal::Unknown));
}

#[test]
fn remote_object_is_looked_up_again_after_its_home_lacked_it() {
    let mut harness = Harness::new();
    let home = Some(GroupName::from("far"));
    (harness.replica.0, harness.outcome) = (None, PersistOutcome::Done(home.clone()));
    assert_eq!(harness.take("a", 1.0, None), Err(LiveRefusal::Unknown));
    harness
        .take("a", 1.0, Some(KnownObject { home: home.clone(), ..KnownObject::default() }))
        .unwrap();
    harness.take("a", 2.0, None).unwrap();
    harness.outcome = PersistOutcome::Missing;
    harness.wait(1_100);
    assert_eq!(harness.sent, [(home.clone(), 1.0), (home, 2.0)]);
    assert_eq!(harness.take("a", 3.0, None), Err(LiveRefusal::Unknown));

    // The move waits a minute for the object, which may be in an outbox.
    harness.wait(59_000);
    assert_eq!(harness.live.stats().objects, 1);
    harness.wait(20_000);
    assert_eq!(harness.live.stats().objects, 0);
}

#[test]
fn full_table_refuses_new_objects_only() {
    let mut harness = Harness::new();
    let taken = ["a", "b", "c", "a"].map(|id| harness.take(id, 1.0, None).err());
    assert_eq!(taken, [None, None, Some(LiveRefusal::Full), None]);
}

#[test]
fn object_that_starts_within_a_phase_is_persisted_at_the_start_of_one() {
    let mut harness = Harness::new();
    harness.wait(70);
    for _ in 0..110 {
        harness.take("a", 1.0, None).unwrap();
        harness.wait(100);
    }
    assert_eq!(harness.persisted, [(70, 1.0), (5_000, 1.0), (10_000, 1.0)]);
}

#[test]
fn stop_persists_every_move_at_once() {
    let mut harness = Harness::new();
    harness.take("a", 1.0, None).unwrap();
    harness.take("a", 2.0, None).unwrap();
    harness.step(LiveEvent::Stop);
    assert_eq!(
        (&harness.persisted[..], harness.live.stats().objects),
        (&[(0, 1.0), (0, 2.0)][..], 0)
    );
}

#[test]
fn last_move_before_a_delete_is_persisted_at_once() {
    let mut harness = Harness::new();
    harness.take("a", 1.0, None).unwrap();
    harness.take("a", 2.0, None).unwrap();
    harness.step(LiveEvent::Deleted("a".parse().unwrap()));
    assert_eq!(harness.persisted, [(0, 1.0), (0, 2.0)]);
}

#[test]
fn move_after_a_delete_needs_a_lookup() {
    let mut harness = Harness::new();
    harness.replica = Replica(None);
    harness.take("a", 1.0, Some(KnownObject::default())).unwrap();
    harness.take("a", 2.0, None).unwrap();
    harness.step(LiveEvent::Deleted("a".parse().unwrap()));
    assert_eq!(harness.take("a", 3.0, None), Err(LiveRefusal::Unknown));
}

/// A replica at a node that has a trigger.
struct WithTrigger(Catalog);

impl LiveEnv for WithTrigger {
    fn replica(&self, _: &ObjectId) -> Option<KnownObject> {
        Some(KnownObject { persisted: Some(Position::default()), ..KnownObject::default() })
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(&self.0)
    }
}

#[test]
fn likely_crossing_of_a_subject_is_persisted_at_once() {
    let env = WithTrigger(crate::fixtures::catalog(crate::trigger::RuleSpec::new("s", "f")));
    let (mut harness, mut order, id) =
        (Harness::new(), WriteOrder::default(), "s1".parse().unwrap());
    for x in [20.0, 19.0, 9.0, 8.0, 12.0, 13.0] {
        let spot = Spot::of(Position { x, y: 5.0 });
        harness.live.take(harness.now(), (&id, &spot), None, &mut order, &env).unwrap();
        harness.step(LiveEvent::Tick);
        harness.wait(10);
    }
    assert_eq!(harness.persisted, [(0, 20.0), (20, 9.0), (40, 12.0)]);
}
