//! The functions of a track, and the searches that skip hours and end pages.

use std::collections::BTreeMap;

use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{cleaning::Cleaner, *};
use crate::{
    access::IdRange,
    fixtures::id,
    history::{Fix, HistorySpec, Hour, Sample, Segment, StoredSample, segment::HOUR_MS},
    history_jobs::{Job, Progress, Subject},
    home::group_message::ObjectOp,
    model::{
        object::{Object, Version},
        position::{Position, Spot},
        time::UnixMs,
    },
    register::RegisterOutcome,
    trigger::{Catalog, FenceRecord, RuleSet, Tracking},
    world::{Bounds, Geometry},
};

/// 2027-01-15T08:00:00Z.
pub(super) const START: u64 = 1_800_000_000_000;
const NOW: UnixMs = UnixMs(START + 48 * HOUR_MS);

fn query() -> HistoryQuery {
    HistoryQuery::of_prefix("van:").between(UnixMs(START), NOW)
}

/// Passes a whole track through an analysis.
fn analysed<A: Analysis>(analysis: &A, search: &Search, fixes: &[Fix]) -> Vec<A::Item> {
    let mut cleaner = Cleaner::new(search.cleaning);
    let mut state = A::State::default();
    let mut search = search.clone();
    search.limit = usize::MAX - 1;
    let mut items = search.items_of(&id("van:1"));
    cleaner.add(fixes);
    cleaner.decide(UnixMs(u64::MAX), |sample| {
        analysis.add(&mut state, sample, &mut items, &mut crate::world::StepBudget::unlimited());
        true
    });
    analysis.finish(state, &mut items);
    let mut page = HistoryPage::default();
    search.fill(&mut page, items);
    page.items
}

pub(super) fn trips_of(geometry: Geometry, fixes: &[Fix], options: TripOptions) -> Vec<Trip> {
    let mut query = query();
    query.spike_speed = Some(70.0);
    analysed(&Trips::new(geometry, options).unwrap(), &query.check(geometry, NOW).unwrap(), fixes)
}

/// Takes seconds and values of x, and describes the parts with a radius of 50.
fn parts(track: impl IntoIterator<Item = (u64, i32)>) -> Vec<String> {
    let fix = |(s, x): (u64, i32)| Fix {
        time: UnixMs(START + 1_000 * s),
        at: Position { x: x.into(), y: 0.0 },
        accuracy: 0.0,
    };
    let options = TripOptions { stop_radius: Some(50.0), ..Default::default() };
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
    assert_eq!(parts([(0, 0), (3_599, 900)]), ["trip 0-3599 900"]);
    assert_eq!(parts([(0, 0), (3_600, 900)]), ["gap 0-3600 900"]);
    assert_eq!(parts([(0, 0), (90_000, 0)]), ["stop 0-90000 0"]);
    assert_eq!(
        parts([(0, 0), (60, 600), (400, 600), (460, 900), (5_000, 2_000), (5_060, 2_100)]),
        [
            "trip 0-60 600",
            "stop 60-400 0",
            "trip 400-460 300",
            "gap 460-5000 1100",
            "trip 5000-5060 100"
        ]
    );
}

#[test]
fn device_that_reports_by_distance_has_its_stop_and_a_slow_journey_is_not_one() {
    let drive = (0..20).map(|n| (8 * n + if n < 10 { 0 } else { 2_400 }, 75 * n as i32));
    assert_eq!(parts(drive), ["trip 0-72 712.5", "stop 72-2480 0", "trip 2480-2552 712.5"]);
    let journey = parts((0..30).map(|n| (600 * n, 90 * n as i32)));
    let lengths = journey.iter().map(|it| it.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
    assert!(lengths.sum::<f64>() > 2_400.0, "{journey:?}");
}

#[test]
fn spike_of_up_to_three_samples_is_skipped_anywhere_in_a_track() {
    let drive = |bad: std::ops::Range<u64>| {
        parts((0..20).map(|n| (10 * n, if bad.contains(&n) { 90_000 } else { 100 * n as i32 })))
    };
    assert_eq!(drive(8..11), ["trip 0-190 1900"]);
    assert_eq!(drive(0..3), ["trip 30-190 1600"]);
    assert_eq!(drive(19..20), ["trip 0-180 1800"]);
    assert_eq!(drive(8..12), ["trip 0-190 179500"]);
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
    assert_eq!(parked(40..44, 400), ["stop 0-390 0", "trip 390-440 800", "stop 440-990 0"]);
    assert_eq!(parked(50..100, 70), ["stop 0-490 0", "trip 490-500 70", "stop 500-990 0"]);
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

/// A track in segments and in a pending list.
struct Stored {
    subject: Subject,
    segments: BTreeMap<Hour, Object>,
    tracking: Tracking,
    reads: usize,
}

impl Stored {
    /// The samples for which `is_pending` holds are not flushed.
    fn new(fixes: &[Fix], mut is_pending: impl FnMut() -> bool) -> Self {
        let version = Version { time: 1, node: 1 };
        let rule = RuleSet::default()
            .put_history("fleet", HistorySpec::new("van:", 100 * HOUR_MS), version)
            .unwrap();
        let subject = Subject::new(&id("van:1"), Some(&rule), NOW).unwrap();
        let mut tracking = Tracking::default();
        let mut segments = BTreeMap::<Hour, Segment>::new();
        for fix in fixes {
            let fields = crate::history::SampleFields::of_json(
                format!(r#"{{"accuracy":{}}}"#, fix.accuracy).as_bytes(),
                &["accuracy".into()].into(),
            );
            let sample =
                StoredSample { fields, ..Sample { time: fix.time, spot: Spot::of(fix.at) }.into() };
            match is_pending() {
                true => {
                    assert!(tracking.record(&rule, &subject.id, sample, NOW))
                }
                false => segments.entry(Hour::of(fix.time)).or_default().samples.push(sample),
            }
        }
        let object = |(hour, segment): (Hour, Segment)| {
            let plain =
                Object::plain(subject.segment_id(hour), segment.encode(), version, NOW.secs());
            (
                hour,
                Object { content_type: Some(crate::history::SEGMENT_MEDIA_TYPE.into()), ..plain },
            )
        };
        Self { segments: segments.into_iter().map(object).collect(), subject, tracking, reads: 0 }
    }

    fn candidates(&self, query: &CandidateQuery) -> CandidatePage {
        assert!(query.is_valid());
        let mut page = CandidateBuilder::new(query);
        if query.source == CandidateSource::Lists {
            let mut history = crate::register::Lineage::default();
            history.set_tracking(self.tracking.clone());
            page.add_register("van:1", Some(&history));
        } else {
            for (hour, object) in &self.segments {
                page.add_segment("van:1", *hour, &SegmentSummary::of(object, *hour).unwrap());
            }
        }
        page.finish(0)
    }

    fn page<A: Analysis>(&mut self, analysis: &A, search: &Search) -> HistoryPage<A::Item> {
        let catalog = {
            let rule = RuleSet::default().put_history(
                "fleet",
                self.subject.spec.clone(),
                self.subject.rule,
            );
            Catalog::restore(vec![rule.unwrap().into()], Default::default())
        };
        let scope = Scope::all(std::slice::from_ref(&search.subjects), &catalog).remove(0);
        let mut scan = Scan::new(&scope, search, analysis.areas().as_deref());
        let mut page = HistoryPage::default();
        while let Some(query) = scan.query() {
            for (_, candidate) in scan.advance(self.candidates(query)).into_iter().flatten() {
                let items =
                    self.run(Analyse::new(self.subject.clone(), candidate, search, analysis));
                search.fill(&mut page, items);
            }
        }
        page
    }

    fn run<J: Job>(&mut self, mut job: J) -> J::Output {
        let mut outcomes = Vec::new();
        loop {
            let requests = match job.advance(outcomes).unwrap() {
                Progress::Run(requests) => requests,
                Progress::Done(output) => return output,
            };
            assert!(!requests.is_empty());
            self.reads += requests.len();
            let serve = |request: crate::history_jobs::Request| match request.operation {
                ObjectOp::Read => RegisterOutcome::Read(
                    self.segments.values().find(|it| it.id == request.id).cloned(),
                ),
                _ => RegisterOutcome::Tracked(self.tracking.clone()),
            };
            outcomes = requests.into_iter().map(serve).collect();
        }
    }

    fn all_pages<A: Analysis>(&mut self, analysis: &A, mut query: HistoryQuery) -> Vec<A::Item> {
        let mut items = Vec::new();
        loop {
            let page = self.page(analysis, &query.clone().check(Geometry::Plane, NOW).unwrap());
            items.extend(page.items);
            query.cursor = page.next;
            if query.cursor.is_none() {
                return items;
            }
        }
    }
}

/// Two fences that overlap around x = 100.
fn fences(exit_buffer: f64) -> Visits {
    let record = |(name, from, to)| {
        FenceRecord {
        id: id(name),
        version: Version::default(),
        content_type: None,
        value: format!(r#"{{"type":"Polygon","coordinates":[[[{from},-9],[{to},-9],[{to},9],[{from},9],[{from},-9]]]}}"#).into(),
    }
    };
    Visits::of_fences(
        Geometry::Plane,
        [("f1", 80, 110), ("f2", 100, 140)].map(record).into(),
        exit_buffer,
    )
}

/// A walk with long stays far from the fences, silences, spikes and inaccurate samples.
fn random_track(rng: &mut SmallRng) -> Vec<Fix> {
    let mut time = START + rng.random_range(0..3 * HOUR_MS);
    let mut x = 0.0;
    let mut fixes = Vec::new();
    while time < NOW.0 && fixes.len() < 300 {
        x = match rng.random_range(0..40) {
            0 => rng.random_range(50.0..200.0),
            1..4 => rng.random_range(400.0..900.0),
            _ => x + rng.random_range(-15.0..15.0),
        };
        let spike = [100.0, 1e6][rng.random_range(0..2)];
        let at = Position { x: if rng.random_bool(0.03) { spike } else { x }, y: 0.0 };
        fixes.push(Fix {
            time: UnixMs(time),
            at,
            accuracy: if rng.random_bool(0.1) { 500.0 } else { 5.0 },
        });
        time += 1_000
            * [rng.random_range(1..9), rng.random_range(1..900), rng.random_range(1..9_000)]
                [rng.random_range(0..21) / 10];
    }
    fixes
}

#[test]
fn visits_are_the_same_whichever_hours_are_skipped_and_wherever_pages_end() {
    let mut count = 0;
    for seed in 0..300 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let fixes = random_track(&mut rng);
        let share = [0.0, 0.1][seed as usize % 2];
        let mut stored = Stored::new(&fixes, || rng.random_bool(share));
        let from = UnixMs(START + rng.random_range(0..8 * HOUR_MS));
        let mut query = query().between(from, UnixMs(from.0 + rng.random_range(0..40 * HOUR_MS)));
        query.max_accuracy = Some(100.0);
        query.spike_speed = Some(0.3);
        query.limit = Some(rng.random_range(3..30));
        let search = query.clone().check(Geometry::Plane, NOW).unwrap();
        let within =
            Vec::from_iter(fixes.into_iter().filter(|fix| search.range.contains(fix.time)));
        let visits = fences([0.0, 30.0, 500.0][seed as usize % 3]);
        let expected = analysed(&visits, &search, &within);
        assert_eq!(stored.all_pages(&visits, query.clone()), expected, "seed {seed}");
        count += expected.len();
        let trips = Trips::new(
            Geometry::Plane,
            TripOptions { stop_radius: Some(20.0), ..Default::default() },
        )
        .unwrap();
        assert_eq!(
            stored.all_pages(&trips, query),
            analysed(&trips, &search, &within),
            "seed {seed}"
        );
    }
    assert!(count > 1_000, "{count}");
}

#[test]
fn search_for_visits_reads_only_the_hours_around_them_and_the_first() {
    let fix = |minute: u64| {
        let x = if (1_230..1_240).contains(&minute) { 90.0 } else { 500.0 };
        Fix { time: UnixMs(START + 60_000 * minute), at: Position { x, y: 0.0 }, accuracy: 0.0 }
    };
    let mut stored = Stored::new(&Vec::from_iter((0..2_400).map(fix)), || false);
    let visit = Visit {
        id: id("van:1"),
        fence: Some(id("f1")),
        start: fix(1_230).time,
        end: fix(1_240).time,
        is_cut_at_start: false,
        is_cut_at_end: false,
    };
    assert_eq!(stored.all_pages(&fences(0.0), query()), std::slice::from_ref(&visit));
    assert_eq!(stored.reads, 3);
    let cut = Visit {
        start: fix(1_232).time,
        end: fix(1_235).time,
        is_cut_at_start: true,
        is_cut_at_end: true,
        ..visit
    };
    assert_eq!(stored.all_pages(&fences(0.0), query().between(cut.start, cut.end)), [cut]);
}
