//! The options of an area watch in combination, against a reference that looks at the store once per step.

use proptest::prelude::*;

use super::*;

/// Longer than any delay but the dwell time, which ends in the third step.
const STEP_MS: u64 = 400;
const DWELL_STEPS: u32 = 3;
const DWELL: Duration = Duration::from_millis(1_000);
const RADIUS: f64 = 10.0;
const MARGIN: f64 = 0.5;
const IDS: [&str; 4] = ["p1", "p2", "p3", "q"];
/// Seen from either centre, these are inside, in the margin, outside, and in no scope.
const PLACES: [f64; 7] = [18.0, 24.0, 33.0, 37.0, 44.0, 7.0, 99.0];
const CENTRES: [f64; 2] = [20.0, 31.0];

#[derive(Debug, Clone, Copy)]
enum Step {
    Place(&'static str, f64),
    Delete(&'static str),
    MoveCentre(f64),
    Wait,
    /// The client is away while an object is placed.
    Resume(&'static str, f64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let (id, place) = (|| prop::sample::select(&IDS[..]), || prop::sample::select(&PLACES[..]));
    let step = prop_oneof![
        8 => (id(), place()).prop_map(|(id, x)| Step::Place(id, x)),
        1 => id().prop_map(Step::Delete),
        1 => prop::sample::select(&CENTRES[..]).prop_map(Step::MoveCentre),
        3 => Just(Step::Wait),
        1 => (id(), place()).prop_map(|(id, x)| Step::Resume(id, x)),
    ];
    prop::collection::vec(step, 30)
}

fn spec_of(flags: [bool; 8]) -> WatchSpec {
    let [
        is_around,
        has_margin,
        dwells,
        has_prefix,
        has_rate,
        with_snapshot,
        with_values,
        has_kinds,
    ] = flags;
    let around = Selector::Around { id: "me".parse().unwrap(), radius: RADIUS };
    let kinds = [ObjectEventKind::Enter, ObjectEventKind::Exit];
    WatchSpec {
        margin: if has_margin { MARGIN } else { 0.0 },
        dwell: if dwells { DWELL } else { Duration::ZERO },
        prefix: if has_prefix { "p" } else { "" }.to_owned(),
        max_hz: has_rate.then_some(5.0),
        with_snapshot,
        with_values,
        kinds: kinds.into_iter().filter(|_| has_kinds).collect(),
        ..WatchSpec::new(if is_around { around } else { circle(CENTRES[0], RADIUS) })
    }
}

struct Reference {
    spec: WatchSpec,
    centre: f64,
    places: BTreeMap<&'static str, f64>,
    members: BTreeSet<&'static str>,
    /// The steps for which each object has been on the other side.
    crossing: BTreeMap<&'static str, u32>,
}

impl Reference {
    fn covers(&self, id: &str, is_member: bool) -> bool {
        let radius = RADIUS * if is_member { 1.0 + self.spec.margin } else { 1.0 };
        id.starts_with(&self.spec.prefix)
            && self.places.get(id).is_some_and(|x| (x - self.centre).abs() <= radius)
    }

    fn take_snapshot(&mut self) {
        self.members = IDS.into_iter().filter(|id| self.covers(id, false)).collect();
        self.crossing.clear();
    }

    /// Returns the objects that enter or exit in a step.
    fn step(&mut self) -> BTreeSet<String> {
        let mut events = BTreeSet::new();
        for id in IDS {
            let is_member = self.members.contains(id);
            let steps = self.crossing.remove(id).unwrap_or(0) + 1;
            if self.covers(id, is_member) == is_member {
                continue;
            }
            if !self.spec.dwell.is_zero() && self.places.contains_key(id) && steps < DWELL_STEPS {
                self.crossing.insert(id, steps);
            } else if self.members.remove(id) {
                events.insert(format!("exit {id}"));
            } else {
                self.members.insert(id);
                events.insert(format!("enter {id}"));
            }
        }
        events
    }
}

/// Applies events to a client's objects, and returns those that enter or exit.
fn apply(objects: &mut BTreeMap<String, f64>, events: Vec<String>) -> Vec<String> {
    let mut crossings = Vec::new();
    for event in events {
        let words: Vec<_> = event.split(' ').collect();
        match words[..] {
            ["Gap"] => objects.clear(),
            ["SnapshotEnd"] => {}
            ["exit", id, ..] => drop(objects.remove(id)),
            ["enter" | "put" | "move", id, x, ..] => {
                objects.insert(id.to_owned(), x.parse().unwrap());
            }
            _ => panic!("unexpected {event}"),
        }
        if let [kind @ ("enter" | "exit"), id, ..] = words[..] {
            crossings.push(format!("{kind} {id}"));
        }
    }
    crossings.sort();
    crossings
}

fn place(h: &mut Harness, reference: &mut Reference, id: &'static str, x: f64) {
    match reference.places.insert(id, x) {
        Some(_) => h.move_to(id, x),
        None => h.put(id, x),
    }
}

fn check(spec: WatchSpec, steps: Vec<Step>) -> Result<(), TestCaseError> {
    let (places, members, crossing) = Default::default();
    let mut reference =
        Reference { spec: spec.clone(), centre: CENTRES[0], places, members, crossing };
    let (mut h, mut objects) = (Harness::new(), BTreeMap::new());
    let is_around = matches!(spec.selector, Selector::Around { .. });
    if is_around {
        h.put("me", CENTRES[0]);
    }
    place(&mut h, &mut reference, "p1", PLACES[0]);
    reference.take_snapshot();
    let snapshot = apply(&mut objects, h.start(spec.clone()));
    prop_assert_eq!(snapshot, Vec::from_iter(spec.with_snapshot.then_some("enter p1")));
    objects.insert("p1".to_owned(), PLACES[0]);
    for step in steps {
        // An object that has left may be in no scope. Its delete then shows only at the end of its dwell time.
        let is_late = matches!(step, Step::Delete(id) if reference.crossing.contains_key(id));
        match step {
            Step::Place(id, x) => place(&mut h, &mut reference, id, x),
            Step::Delete(id) if reference.places.remove(id).is_some() => h.delete(id),
            Step::MoveCentre(x) if is_around => {
                reference.centre = x;
                h.move_to("me", x);
            }
            Step::Resume(id, x) => {
                h.step([WatcherEvent::Disconnected(0)]);
                place(&mut h, &mut reference, id, x);
                reference.take_snapshot();
                let resume = h.token.clone();
                apply(&mut objects, h.start(WatchSpec { resume, ..spec.clone() }));
                // Until after the second pass, which may repeat an event.
                apply(&mut objects, h.wait(4_400));
            }
            _ => {}
        }
        let count = if is_late { DWELL_STEPS } else { 1 };
        let crossings = apply(&mut objects, h.wait(STEP_MS * u64::from(count)));
        let expected: BTreeSet<_> = (0..count).flat_map(|_| reference.step()).collect();
        prop_assert_eq!(crossings, Vec::from_iter(expected), "at {:?}", step);
        prop_assert!(objects.keys().eq(&reference.members), "{objects:?} at {step:?}");
        let is_settled =
            |id: &&&str| spec.kinds.is_empty() && !reference.crossing.contains_key(*id);
        for id in reference.members.iter().filter(is_settled) {
            prop_assert_eq!(objects[*id], reference.places[id], "{} at {:?}", id, step);
        }
    }
    h.step([WatcherEvent::Disconnected(0)]);
    prop_assert_eq!(h.watcher.memberships, 0);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn client_has_what_the_reference_has_under_any_options(flags: [bool; 8], steps in steps()) {
        check(spec_of(flags), steps)?;
    }
}
