//! The limits of trips and stops, and the parts of a search.

use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{
    timeline::{Scales, Timeline},
    *,
};
use crate::{
    access::IdRange,
    fixtures::id,
    history::{
        FieldColumns, Fix, HistorySpec, Hour, Motion, Sample, SampleFields, Segment, StoredSample,
        segment::HOUR_MS,
    },
    model::{
        object::{ObjectId, Version},
        position::{Position, Spot},
        time::UnixMs,
    },
    trigger::Catalog,
    world::{Bounds, Geometry, StepBudget},
};

/// 2027-01-15T08:00:00Z.
pub(super) const START: u64 = 1_800_000_000_000;
const NOW: UnixMs = UnixMs(START + 48 * HOUR_MS);

fn query() -> HistoryQuery {
    HistoryQuery::of_prefix("van:").between(UnixMs(START), NOW)
}

/// Returns a search whose range has all times.
pub(super) fn whole_search(geometry: Geometry) -> Search {
    let mut query = query();
    query.spike_speed = Some(70.0);
    let mut search = query.check(geometry, NOW).unwrap();
    search.range.to = UnixMs(2 * START);
    search
}

/// Returns a fix as a sample with its accuracy, and with a truth value and a text that depend on its time.
pub(super) fn sample_of(fix: &Fix) -> StoredSample {
    let phase = fix.time.0 / 700_000 % 5;
    let on = ["null", "true", "true", "false", "false"][phase as usize];
    let json = format!(r#"{{"accuracy":{},"on":{on},"driver":"{phase}"}}"#, fix.accuracy);
    let names = ["accuracy", "on", "driver"].map(String::from).into();
    let fields = SampleFields::of_json(json.as_bytes(), &names);
    StoredSample { fields, ..Sample { time: fix.time, spot: Spot::of(fix.at) }.into() }
}

/// Passes the timeline of a whole track through an analysis.
pub(super) fn items_of<A: Analysis>(
    analysis: &A,
    search: &Search,
    id: &ObjectId,
    fixes: &[Fix],
) -> SubjectItems<A::Item> {
    let scales = Scales { spike_speed: search.spike_speed, ..analysis.scales() };
    let mut timeline =
        Timeline::of(scales, fixes.iter().filter(|it| it.accuracy <= search.max_accuracy));
    if A::HAS_FIELDS {
        timeline.fields =
            vec![FieldColumns::of(&Vec::from_iter(fixes.iter().map(sample_of))).into()];
    }
    let mut state = A::State::default();
    let mut items = search.items_of(id);
    for index in 0..timeline.points.len() {
        analysis.add(&mut state, &timeline, index, &mut items, &mut StepBudget::unlimited());
    }
    analysis.end_pass(&mut state, &timeline);
    analysis.finish(state, &mut items);
    items
}

pub(super) fn analysed<A: Analysis>(analysis: &A, search: &Search, fixes: &[Fix]) -> Vec<A::Item> {
    let mut search = search.clone();
    search.limit = usize::MAX - 1;
    items_of(analysis, &search, &id("van:1"), fixes).into_items().into_values().collect()
}

pub(super) fn trips_of(geometry: Geometry, fixes: &[Fix], options: TripOptions) -> Vec<Trip> {
    analysed(&Trips::new(geometry, options).unwrap(), &whole_search(geometry), fixes)
}

/// Takes seconds and values of x, and describes the parts with a radius of 50.
fn parts(track: impl IntoIterator<Item = (u64, i32)>) -> Vec<String> {
    parts_with(None, track)
}

fn parts_with(stop_ms: Option<u64>, track: impl IntoIterator<Item = (u64, i32)>) -> Vec<String> {
    let fix =
        |(s, x): (u64, i32)| Fix::new(UnixMs(START + 1_000 * s), Position { x: x.into(), y: 0.0 });
    let options = TripOptions { stop_ms, stop_radius: Some(50.0), ..Default::default() };
    let seconds = |time: UnixMs| (time.0 - START) / 1_000;
    let describe = |it: Trip| {
        format!(
            "{} {}-{} {}",
            <&str>::from(it.kind),
            seconds(it.start),
            seconds(it.end),
            it.distance
        )
    };
    trips_of(Geometry::Plane, &Vec::from_iter(track.into_iter().map(fix)), options)
        .into_iter()
        .map(describe)
        .collect()
}

#[test]
fn track_is_divided_at_the_limits_of_a_stop_and_of_a_gap() {
    assert_eq!(parts([]), [""; 0]);
    assert_eq!(parts([(0, 0), (299, 40)]), [""; 0]);
    assert_eq!(parts([(0, 0), (150, 0), (300, 50)]), ["stop 0-300 0"]);
    assert_eq!(parts([(0, 0), (150, 0), (300, 51)]), ["trip 0-300 51"]);
    assert_eq!(parts([(0, 0), (300, 100)]), ["stop 0-300 0"]);
    assert_eq!(parts([(0, 0), (300, 101)]), ["trip 0-300 101"]);
    assert_eq!(parts([(0, 0), (5_399, 900)]), ["trip 0-5399 900"]);
    assert_eq!(parts([(0, 0), (5_400, 900)]), ["gap 0-5400 900"]);
    assert_eq!(parts([(0, 0), (90_000, 0)]), ["stop 0-90000 0"]);
    assert_eq!(
        parts([(0, 0), (60, 600), (400, 600), (460, 900), (6_000, 9_000), (6_060, 9_100)]),
        [
            "trip 0-60 600",
            "stop 60-400 0",
            "trip 400-460 300",
            "gap 460-6000 8100",
            "trip 6000-6060 100"
        ]
    );
}

#[test]
fn stop_that_is_shorter_than_a_long_limit_is_part_of_a_trip() {
    let track = [(0, 0), (60, 600), (1_260, 600), (1_320, 900), (3_000, 900)];
    let expected = ["trip 0-60 600", "stop 60-1260 0", "trip 1260-1320 300", "stop 1320-3000 0"];
    assert_eq!(parts_with(Some(1_200_000), track), expected);
    assert_eq!(parts_with(Some(1_200_001), track), ["trip 0-1320 900", "stop 1320-3000 0"]);
}

#[test]
fn device_that_reports_by_distance_has_its_stop_and_a_slow_journey_is_not_one() {
    let drive = (0..20).map(|n| (8 * n + if n < 10 { 0 } else { 2_400 }, 75 * n as i32));
    assert_eq!(parts(drive), ["trip 0-72 675", "stop 72-2472 0", "trip 2472-2552 750"]);
    let journey = parts((0..30).map(|n| (600 * n, 90 * n as i32)));
    let lengths = journey.iter().map(|it| it.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
    assert!(lengths.sum::<f64>() > 2_400.0, "{journey:?}");
}

#[test]
fn spike_of_up_to_two_minutes_is_skipped_anywhere_in_a_track() {
    let drive = |bad: std::ops::Range<u64>| {
        parts((0..40).map(|n| (10 * n, if bad.contains(&n) { 90_000 } else { 100 * n as i32 })))
    };
    assert_eq!(drive(14..27), ["trip 0-390 3900"]);
    assert_eq!(drive(0..8), ["trip 80-390 3100"]);
    assert_eq!(drive(39..40), ["trip 0-380 3800"]);
    assert_eq!(drive(14..28), ["trip 0-390 178300"]);
    // No step of a flight is plausible, so none of its samples is a spike.
    assert_eq!(parts((0..20).map(|n| (10 * n, 2_500 * n as i32))), ["trip 0-190 47500"]);
}

#[test]
fn stop_outlasts_outliers_and_a_drift_but_no_drive_around_the_block() {
    let parked = |away: std::ops::Range<u64>, x| {
        parts((0..100).map(|n| (10 * n, if away.contains(&n) { x } else { 0 })))
    };
    assert_eq!(parked(40..43, 400), ["stop 0-990 0"]);
    assert_eq!(parked(40..60, 100), ["stop 0-990 0"]);
    assert_eq!(parked(50..100, 110), ["stop 0-490 0", "trip 490-500 110", "stop 500-990 0"]);
    let block = (0..100).map(|n: i32| (10 * n as u64, (400 - 80 * (n - 45).abs()).max(0)));
    assert_eq!(parts(block), ["stop 0-400 0", "trip 400-500 800", "stop 500-990 0"]);
}

#[test]
fn fix_has_what_its_device_says_about_its_motion() {
    let names = ["accuracy", "ignition", "speed"].map(String::from).into();
    for (json, accuracy, motion) in [
        (r#"{"accuracy":12}"#, 12.0, Motion::Unknown),
        (r#"{"speed":-1,"ignition":true}"#, 0.0, Motion::Unknown),
        (r#"{"speed":0.2,"ignition":true}"#, 0.0, Motion::Still),
        (r#"{"speed":0,"ignition":false}"#, 0.0, Motion::Off),
        (r#"{"speed":1,"ignition":0}"#, 0.0, Motion::Moving),
    ] {
        let plain = Sample { time: UnixMs(START), spot: Spot::of(Position::default()) };
        let fields = SampleFields::of_json(json.as_bytes(), &names);
        let sample = StoredSample { fields, ..plain.into() };
        let fix = Fix::from(&sample);
        assert_eq!((fix.accuracy, fix.motion), (accuracy, motion), "{json}");
        let segment = Segment { samples: vec![sample], ..Segment::default() };
        assert_eq!(
            Segment::decode_fixes(&segment.encode(), Hour::of(fix.time), None),
            Some(vec![fix])
        );
    }
}

#[test]
fn invalid_search_names_its_parameter() {
    let with = |change: fn(&mut HistoryQuery)| {
        let mut query = query();
        change(&mut query);
        query
            .check(Geometry::Earth, UnixMs(START + 40 * 24 * HOUR_MS))
            .map(drop)
            .map_err(|error| error.to_string())
    };
    assert_eq!(with(|it| it.to = Some(UnixMs(START + 32 * 24 * HOUR_MS))), Ok(()));
    for (result, start) in [
        (with(|it| it.to = Some(UnixMs(START + 32 * 24 * HOUR_MS + 1))), "from is 2027-01-15"),
        (with(|it| it.to = None), "from is"),
        (with(|it| it.from = Some(UnixMs(START / 1_000))), "from is 1800000000,"),
        (with(|it| it.limit = Some(ITEMS_MAX + 1)), "limit is 10001"),
        (with(|it| it.max_accuracy = Some(f64::NAN)), "maxAccuracy is NaN"),
        (with(|it| it.spike_speed = Some(0.0)), "spikeSpeed is 0"),
        (with(|it| it.cursor = Some("AAAA".into())), "cursor is \"AAAA\""),
        (with(|it| *it = HistoryQuery::of_prefix("")), "prefix is invalid"),
    ] {
        assert!(
            result.as_ref().is_err_and(|error| error.starts_with(start)),
            "{start}: {result:?}"
        );
    }
    let error = Trips::new(Geometry::Plane, TripOptions::default()).unwrap_err();
    assert!(error.to_string().starts_with("stopRadius is missing"));
}

#[test]
fn summary_touches_every_rectangle_with_a_sample() {
    let mut missed = 0;
    for seed in 0..500 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let scale = [0.0, 1e-9, 1.0, 1e6][seed as usize % 4];
        let point = |rng: &mut SmallRng| Position {
            x: 13.0 + scale * rng.random::<f64>(),
            y: scale * rng.random::<f64>(),
        };
        let samples = Vec::from_iter((0..rng.random_range(1..20)).map(|_| point(&mut rng)));
        let summary = SegmentSummary::of_positions(samples.iter().copied()).unwrap();
        assert_eq!(SegmentSummary::decode(&summary.encode().try_into().unwrap()), summary);
        for &at in &samples {
            for area in
                [Bounds::around([at]), Bounds::around([at, point(&mut rng)])].into_iter().flatten()
            {
                assert!(
                    summary.touches(&area) && SegmentSummary::EVERYWHERE.touches(&area),
                    "seed {seed}"
                );
            }
        }
        missed += usize::from(!summary.touches(&Bounds::around([point(&mut rng)]).unwrap()));
    }
    assert!(missed > 300, "{missed}");
}

#[test]
fn scopes_are_the_recorded_parts_of_the_granted_ranges() {
    let mut catalog = Catalog::default();
    for (n, subjects) in ["a:van:", "a:bus:", "b:"].into_iter().enumerate() {
        let version = Version { time: 1 + n as u64, node: 1 };
        let rule = catalog.rules().put_history(
            &format!("r{n}"),
            HistorySpec::new(subjects, HOUR_MS),
            version,
        );
        catalog.merge(vec![rule.unwrap().into()]);
    }
    let range = |text: &str| IdRange {
        text: text.trim_end_matches('*').into(),
        is_prefix: text.ends_with('*'),
    };
    let scopes = Scope::all(&["a*", "b:1", "b:2*", "c*", "b"].map(range), &catalog);
    assert_eq!(
        Vec::from_iter(scopes.iter().map(|it| it.subjects.clone())),
        ["a:bus:*", "a:van:*", "b:1", "b:2*"].map(range)
    );
    assert_eq!(
        Vec::from_iter(scopes.iter().map(|it| it.precedes("b:1"))),
        [true, true, false, false]
    );
    assert_eq!(
        Vec::from_iter(scopes.iter().map(|it| it.precedes("b:27"))),
        [true, true, true, false]
    );
}
