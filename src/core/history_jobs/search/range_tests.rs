//! Searches in stored tracks, which skip hours, end pages and cut items (history rule 15).

use std::{collections::BTreeMap, convert::Infallible};

use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{
    tests::{START, analysed, sample_of},
    timeline::generated::{Day, FILTERED, shifted},
    *,
};
use crate::{
    fixtures::id,
    history::{Fix, HistorySpec, Hour, Segment, segment::HOUR_MS},
    history_jobs::{Job, Progress, Subject},
    home::group_message::ObjectOp,
    model::{
        object::{Object, Version},
        position::Position,
        time::UnixMs,
    },
    register::RegisterOutcome,
    trigger::{Catalog, FenceRecord, RuleSet, Tracking},
    world::{Area, Circle, Geometry, Shape},
};

const NOW: UnixMs = UnixMs(START + 1_000 * HOUR_MS);

fn query() -> HistoryQuery {
    hours(0, 48)
}

fn hours(from: u64, to: u64) -> HistoryQuery {
    let [from, to] = [from, to].map(|hour| UnixMs(START + hour * HOUR_MS));
    HistoryQuery::of_prefix("van:").between(from, to)
}

/// A track in segments and in a pending list.
struct Stored {
    subject: Subject,
    segments: BTreeMap<Hour, Object>,
    tracking: Tracking,
    /// The number of groups over which the segments are spread.
    groups: u64,
    has_calendars: bool,
    reads: usize,
}

/// One group's index.
struct Index(BTreeMap<Hour, (SegmentSummary, Evidence)>);

impl SegmentIndex for Index {
    type Error = Infallible;

    fn has_calendars(&self) -> bool {
        true
    }

    fn scan_calendars(
        &self,
        start: Hour,
        mut visit: impl FnMut(&str, Calendar) -> bool,
    ) -> Result<(), Infallible> {
        let own = self.0.iter().filter(|(hour, _)| Calendar::start(**hour) == start);
        visit("van:1", own.fold(Calendar::EMPTY, |all, (hour, it)| all.with(*hour, Some(it.1))));
        Ok(())
    }

    fn scan_summaries(
        &self,
        hour: Hour,
        mut visit: impl FnMut(&str, SegmentSummary) -> bool,
    ) -> Result<(), Infallible> {
        self.0.get(&hour).map(|it| visit("van:1", it.0));
        Ok(())
    }

    fn summary(&self, _: &str, hour: Hour) -> Result<Option<SegmentSummary>, Infallible> {
        Ok(self.0.get(&hour).map(|it| it.0))
    }
}

impl Stored {
    /// The samples for which `is_pending` holds are not flushed.
    fn new(fixes: &[Fix], mut is_pending: impl FnMut() -> bool) -> Self {
        let version = Version { time: 1, node: 1 };
        let rule = RuleSet::default()
            .put_history("fleet", HistorySpec::new("van:", 2 * NOW.0.abs_diff(START)), version)
            .unwrap();
        let subject = Subject::new(&id("van:1"), Some(&rule), NOW).unwrap();
        let mut tracking = Tracking::default();
        let mut segments = BTreeMap::<Hour, Segment>::new();
        for fix in fixes {
            let sample = sample_of(fix);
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
        let segments = segments.into_iter().map(object).collect();
        Self { segments, subject, tracking, groups: 1, has_calendars: true, reads: 0 }
    }

    fn candidates(&self, query: &CandidateQuery) -> CandidatePage {
        assert!(query.is_valid());
        let mut page = CandidateBuilder::new(query);
        if query.source == CandidateSource::Lists {
            let mut history = crate::register::Lineage::default();
            history.set_tracking(self.tracking.clone());
            page.add_register("van:1", Some(&history));
        } else {
            let mut whole = CandidatePage::default();
            for group in 0..self.groups {
                let own = self.segments.iter().filter(|(hour, _)| hour.0 % self.groups == group);
                let entries = own.map(|(hour, it)| (*hour, SegmentSummary::of(it, *hour).unwrap()));
                let mut page = CandidateBuilder::new(query);
                let Ok(()) = page.add_index(&Index(entries.collect()));
                assert!(whole.unite(page.finish(0), query));
            }
            return whole;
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
        let mut scan = Scan::new(&scope, search, analysis.areas().as_ref());
        let mut page = HistoryPage::default();
        while let Some(query) = scan.query() {
            for (_, candidate) in scan.advance(self.candidates(query)).into_iter().flatten() {
                let items =
                    self.run(Analyse::new(self.subject.clone(), &candidate, search, analysis));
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
            self.reads += requests.len();
            let serve = |request: crate::history_jobs::Request| match request.operation {
                ObjectOp::Read => RegisterOutcome::Read(
                    self.segments.get(&Hour::split(request.id.as_str()).unwrap().1).cloned(),
                ),
                _ => RegisterOutcome::Tracked(self.tracking.clone()),
            };
            outcomes = requests.into_iter().map(serve).collect();
        }
    }

    fn all_pages<A: Analysis>(&mut self, analysis: &A, mut query: HistoryQuery) -> Vec<A::Item> {
        let geometry = analysis.scales().geometry;
        let mut items = Vec::new();
        loop {
            let mut search = query.clone().check(geometry, NOW).unwrap();
            search.has_calendars = self.has_calendars;
            let page = self.page(analysis, &search);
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
    while time < START + 48 * HOUR_MS && fixes.len() < 300 {
        x = match rng.random_range(0..40) {
            0 => rng.random_range(50.0..200.0),
            1..4 => rng.random_range(400.0..900.0),
            _ => x + rng.random_range(-15.0..15.0),
        };
        let spike = [100.0, 1e6][rng.random_range(0..2)];
        let at = Position { x: if rng.random_bool(0.03) { spike } else { x }, y: 0.0 };
        let accuracy = if rng.random_bool(0.1) { 500.0 } else { 5.0 };
        fixes.push(Fix { accuracy, ..Fix::new(UnixMs(time), at) });
        time += 1_000
            * [rng.random_range(1..9), rng.random_range(1..900), rng.random_range(1..9_000)]
                [rng.random_range(0..21) / 10];
    }
    fixes
}

#[test]
fn visits_are_the_same_whichever_hours_are_skipped_and_wherever_pages_end() {
    let mut count = 0;
    for seed in 0..500 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let fixes = random_track(&mut rng);
        let share = [0.0, 0.1][seed as usize % 2];
        let mut stored = Stored::new(&fixes, || rng.random_bool(share));
        stored.groups = rng.random_range(1..4);
        stored.has_calendars = seed % 5 > 0;
        let from = UnixMs(START + rng.random_range(0..8 * HOUR_MS));
        let mut query = query().between(from, UnixMs(from.0 + rng.random_range(0..40 * HOUR_MS)));
        query.max_accuracy = Some(100.0);
        query.spike_speed = rng.random_bool(0.7).then_some(0.3);
        query.limit = Some(rng.random_range(3..30));
        let search = query.clone().check(Geometry::Plane, NOW).unwrap();
        let visits = fences([0.0, 30.0, 500.0][seed as usize % 3]);
        let expected = analysed(&visits, &search, &fixes);
        assert_eq!(stored.all_pages(&visits, query.clone()), expected, "seed {seed}");
        count += expected.len();
        let trips = Trips::new(
            Geometry::Plane,
            TripOptions { stop_radius: Some(20.0), ..Default::default() },
        )
        .unwrap();
        assert_eq!(
            stored.all_pages(&trips, query),
            analysed(&trips, &search, &fixes),
            "seed {seed}"
        );
    }
    assert!(count > 1_000, "{count}");
}

#[test]
fn search_for_visits_reads_only_their_hours() {
    let fix = |minute: u64| {
        let x = if (1_230..1_240).contains(&minute) { 90.0 } else { 500.0 };
        Fix::new(UnixMs(START + 60_000 * minute), Position { x, y: 0.0 })
    };
    let mut stored = Stored::new(&Vec::from_iter((0..2_400).map(fix)), || false);
    let visit = Visit {
        id: id("van:1"),
        fence: Some(id("f1")),
        start: fix(1_230).time,
        end: fix(1_240).time,
        is_cut_at_start: false,
        is_cut_at_end: false,
        distance: 410.0,
    };
    assert_eq!(stored.all_pages(&fences(0.0), query()), std::slice::from_ref(&visit));
    assert_eq!(stored.reads, 1);
    let cut = Visit {
        start: fix(1_232).time,
        end: fix(1_235).time,
        is_cut_at_start: true,
        is_cut_at_end: true,
        distance: 0.0,
        ..visit
    };
    assert_eq!(stored.all_pages(&fences(0.0), query().between(cut.start, cut.end)), [cut]);
}

fn visits_around(centre: Position, radius: f64) -> Visits {
    let area = Area::with_geometry(Geometry::Earth, Shape::Circle(Circle { centre, radius }));
    Visits::of_area(None, area.unwrap(), 30.0)
}

/// What must add up over adjacent ranges.
#[derive(Debug, Default)]
struct Totals {
    distance: f64,
    straight_distance: f64,
    max_speed: f64,
    visit_distance: f64,
    /// How long the truth values have been true, and false.
    truth_ms: [u64; 2],
    /// The milliseconds of each kind, and the number of its items that begin in the range.
    kinds: BTreeMap<&'static str, [u64; 2]>,
}

impl Totals {
    fn add(&mut self, trips: &[Trip], visits: &[Visit], from: UnixMs) {
        let mut add = |kind, start: UnixMs, end: UnixMs, is_cut: bool| {
            let [ms, count] = self.kinds.entry(kind).or_default();
            *ms += end.0 - start.0;
            *count += u64::from(!is_cut);
        };
        trips.iter().for_each(|it| add(it.kind.into(), it.start, it.end, it.is_cut_at_start));
        for it in visits {
            add("visit", it.start, it.end, it.is_cut_at_start && it.start == from);
        }
        for trip in trips {
            self.distance += trip.distance;
            self.straight_distance += trip.straight_distance;
            self.max_speed = self.max_speed.max(trip.max_speed);
            for field in trip.fields.values() {
                self.truth_ms[0] += field.true_ms;
                self.truth_ms[1] += field.false_ms;
            }
        }
        self.visit_distance += visits.iter().map(|it| it.distance).sum::<f64>();
    }
}

#[test]
fn answers_for_adjacent_ranges_add_up_to_the_answer_for_their_union() {
    for seed in 0..200 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let day = if seed % 4 == 0 { Day::of_van(seed / 4) } else { Day::of_each_kind(seed) };
        let mut stored = Stored::new(&day.fixes, || false);
        let stop_ms = [None, None, Some(60_000), Some(1_200_000)][rng.random_range(0..4)];
        let trips = Trips::new(Geometry::Earth, TripOptions { stop_ms, ..Default::default() });
        let trips = trips.unwrap();
        // The stop lies inside, in the exit buffer, or outside.
        let stop = &day.stops[rng.random_range(0..day.stops.len())];
        let visits = visits_around(shifted(stop.at, [rng.random_range(-140.0..140.0), 0.0]), 100.0);
        let end_ms = (1_000 * day.time_s).min(700 * HOUR_MS);
        // Half of the cuts are near an arrival or a departure, and some are at a fix.
        let mut cuts = Vec::from_iter((0..12).map(|_| {
            let stop = &day.stops[rng.random_range(0..day.stops.len())];
            let near = |time_s: u64, rng: &mut SmallRng| {
                1_000 * (time_s + rng.random_range(0..400)).saturating_sub(200)
            };
            let ms = match rng.random_range(0..4) {
                0 => near(stop.start_s, &mut rng),
                1 => near(stop.end_s, &mut rng),
                _ => rng.random_range(0..end_ms),
            };
            UnixMs(START + ms.min(end_ms))
        }));
        cuts.sort_unstable();
        cuts.dedup();
        let mut add = |totals: &mut Totals, from, to| {
            let query = query().between(from, to);
            let found = stored.all_pages(&trips, query.clone());
            totals.add(&found, &stored.all_pages(&visits, query), from);
        };
        let [mut parts, mut union, mut whole] = [(); 3].map(|()| Totals::default());
        cuts.array_windows().for_each(|[from, to]| add(&mut parts, *from, *to));
        let [from, to] = [cuts[0], cuts[cuts.len() - 1]];
        add(&mut union, from, to);
        let search = query().between(from, to).check(Geometry::Earth, NOW).unwrap();
        let found = analysed(&trips, &search, &day.fixes);
        whole.add(&found, &analysed(&visits, &search, &day.fixes), from);
        for totals in [parts, union] {
            // A part of a trip may be shorter than its noise, and no distance is negative.
            assert!(
                totals.kinds == whole.kinds
                    && (totals.distance - whole.distance).abs() < 5.0
                    && (totals.straight_distance - whole.straight_distance).abs() < 1e-3
                    && (totals.visit_distance - whole.visit_distance).abs() < 5.0
                    && totals.truth_ms == whole.truth_ms
                    && totals.max_speed == whole.max_speed,
                "seed {seed}, each {} s: {totals:?} instead of {whole:?}",
                day.interval_s
            );
        }
    }
}

#[test]
fn total_of_a_day_is_the_sum_of_that_day_s_trips() {
    let mut count = 0;
    for seed in 0..40 {
        let day = if seed % 4 == 0 { Day::of_van(seed / 4) } else { Day::of_each_kind(seed) };
        let mut stored = Stored::new(&day.fixes, || false);
        let stop_ms = [None, Some(60_000), Some(1_200_000)][seed as usize % 3];
        let trips =
            || Trips::new(Geometry::Earth, TripOptions { stop_ms, ..Default::default() }).unwrap();
        // In this zone, the first midnight is one to twelve hours after the start.
        let first_h = 1 + seed % 12;
        let grouping = Grouping::parse("object,day").unwrap().in_zone(format!("+{}", 16 - first_h));
        let query = hours(0, first_h + 48);
        let (totalling, search) =
            Totalling::<TripSums>::begin(query, grouping, Geometry::Earth, NOW).unwrap();
        let totals = stored.page(&totalling.analysis(trips()), &search).items;
        let sums = [0, first_h, first_h + 24, first_h + 48]
            .array_windows()
            .filter_map(|[from, to]| {
                let items =
                    stored.all_pages(&trips(), hours(*from, *to)).into_iter().map(TripSums::of);
                items.reduce(|mut sums, more| {
                    sums.add(more);
                    sums
                })
            })
            .collect::<Vec<_>>();
        count += sums.len();
        assert_eq!(Vec::from_iter(totals.into_iter().map(|it| it.sums)), sums, "seed {seed}");
    }
    assert!(count > 60, "{count}");
}

/// Drives to a depot in the first hour, and on after a silence.
fn silent_at_depot(silence_h: u64) -> (Stored, Visits) {
    let mut day = Day::new(0, 10, FILTERED);
    day.go(20_000.0, 12.0);
    let depot = visits_around(day.at, 100.0);
    day.fall_silent(|day| {
        day.rest(silence_h * 3_600);
        day.go(250.0, 12.0);
    });
    day.go(20_000.0, 12.0);
    (Stored::new(&day.fixes, || false), depot)
}

#[test]
fn search_by_prefix_finds_a_van_that_is_silent_for_the_whole_range_up_to_the_limit() {
    let trips = Trips::new(Geometry::Earth, TripOptions::default()).unwrap();
    for (silence_h, from_h, is_found) in
        [(38, 8, true), (120, 96, true), (122, 97, false), (120, 1, true), (121, 1, false)]
    {
        let (mut stored, depot) = silent_at_depot(silence_h);
        let day = hours(from_h, from_h + 24);
        let expected = Vec::from_iter(is_found.then_some((24 * HOUR_MS, true, true)));
        let stops = stored.all_pages(&trips, day.clone());
        assert!(stops.iter().all(|it| it.kind == TripKind::Stop), "{stops:?}");
        let stops =
            stops.iter().map(|it| (it.end.0 - it.start.0, it.is_cut_at_start, it.is_cut_at_end));
        assert_eq!(Vec::from_iter(stops), expected, "{silence_h} hours, from {from_h}");
        let visits = stored.all_pages(&depot, day);
        let visits =
            visits.iter().map(|it| (it.end.0 - it.start.0, it.is_cut_at_start, it.is_cut_at_end));
        assert_eq!(Vec::from_iter(visits), expected, "{silence_h} hours, from {from_h}");
    }
}

#[test]
fn totals_of_several_months_have_a_silence_of_any_length_within_their_range() {
    fn total_ms<S: Sums, A: Divisible<Item = S::Item>>(
        stored: &mut Stored,
        mut query: HistoryQuery,
        analysis: impl Fn() -> A,
        time_ms: impl Fn(&S) -> u64,
    ) -> u64 {
        let now = UnixMs(START + 9_000 * HOUR_MS);
        let mut total_ms = 0;
        loop {
            let grouping = Grouping::parse("object,month").unwrap();
            let (totalling, mut search) =
                Totalling::<S>::begin(query.clone(), grouping, Geometry::Earth, now).unwrap();
            search.has_calendars = stored.has_calendars;
            let mut page = stored.page(&totalling.analysis(analysis()), &search);
            totalling.finish(&search, &mut page);
            total_ms += page.items.iter().map(|it| time_ms(&it.sums)).sum::<u64>();
            query.cursor = page.next;
            if query.cursor.is_none() {
                return total_ms;
            }
        }
    }
    for (silence_h, days, max_accuracy) in
        [(900, 40, None), (2_000, 367, None), (2_000, 90, Some(50.0)), (8_700, 367, None)]
    {
        let (mut stored, _) = silent_at_depot(silence_h);
        let mut query = hours(0, 24 * days);
        query.max_accuracy = max_accuracy;
        let trips = || Trips::new(Geometry::Earth, TripOptions::default()).unwrap();
        let stop_ms = total_ms(&mut stored, query.clone(), trips, |it: &TripSums| it.stop_ms);
        let depot = || silent_at_depot(silence_h).1;
        let visit_ms = total_ms(&mut stored, query, depot, |it: &VisitSums| it.duration_ms);
        assert_eq!([stop_ms, visit_ms].map(|it| (it + 60_000) / HOUR_MS), [silence_h; 2]);
    }
}

#[test]
fn search_passes_days_of_outliers_in_parts_and_continues_after_them() {
    let mut day = Day::new(0, 60, FILTERED);
    day.rest(72 * 3_600);
    // Two devices report under one id.
    let other = day.fixes.iter_mut().skip(60).step_by(2).take(70 * 30);
    other.for_each(|it| it.at = shifted(it.at, [50_000.0, 0.0]));
    day.go(20_000.0, 12.0);
    let mut stored = Stored::new(&day.fixes, || false);
    let trips = Trips::new(Geometry::Earth, TripOptions::default()).unwrap();
    let distance: f64 = stored.all_pages(&trips, hours(0, 80)).iter().map(|it| it.distance).sum();
    assert!((19_000.0..20_100.0).contains(&distance), "{distance}");
    stored.reads = 0;
    stored.all_pages(&trips, hours(30, 31));
    assert!(stored.reads < 20, "{}", stored.reads);
}

#[test]
fn longest_range_has_its_whole_context() {
    for (silence_h, has_calendars) in [(90, false), (90, true), (900, true)] {
        let (stored, depot) = silent_at_depot(silence_h);
        let visits = Stored { has_calendars, ..stored }.all_pages(&depot, hours(80, 80 + 32 * 24));
        assert_eq!(Vec::from_iter(visits.iter().map(|it| it.start.0 - START)), [80 * HOUR_MS]);
    }
}

#[test]
fn visits_in_a_short_range_are_found_whatever_lies_between_it_and_their_samples() {
    let mut crossing = 0;
    for seed in 0..1_500 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let fixes = random_track(&mut rng);
        let mut stored = Stored::new(&fixes, || false);
        stored.groups = rng.random_range(1..4);
        let from = UnixMs(rng.random_range(START..fixes[fixes.len() - 1].time.0));
        let mut query = query().between(from, UnixMs(from.0 + rng.random_range(0..HOUR_MS)));
        query.max_accuracy = Some([1.0, 100.0, 100.0, 1_000.0][rng.random_range(0..4)]);
        query.spike_speed = rng.random_bool(0.4).then_some(0.3);
        let search = query.clone().check(Geometry::Plane, NOW).unwrap();
        let visits = fences([0.0, 30.0, 500.0][seed as usize % 3]);
        let found = stored.all_pages(&visits, query.clone());
        // With so low a limit, dozens of successive fixes may be outliers, which exceeds what any search examines.
        let expected = match query.spike_speed {
            Some(_) => Stored { has_calendars: false, ..stored }.all_pages(&visits, query),
            None => analysed(&visits, &search, &fixes),
        };
        assert_eq!(found, expected, "seed {seed}");
        crossing += expected.iter().filter(|it| it.is_cut_at_start).count();
    }
    assert!(crossing > 200, "{crossing}");
}

#[test]
fn earlier_visit_costs_no_read_once_the_van_has_been_seen_elsewhere() {
    // The interval of the reports elsewhere, for how long they last, their accuracy, and whether the index proves the visit's end.
    for (interval_s, length_h, accuracy, is_proven) in
        [(60, 1, 5.0, true), (60, 1, 500.0, false), (3_600, 6, 5.0, true), (3_600, 5, 5.0, false)]
    {
        let at = |x| Position { x, y: 0.0 };
        let inside = (0..60).map(|minute| Fix::new(UnixMs(START + minute * 60_000), at(90.0)));
        let elsewhere = (3_600..3_600 * (1 + length_h))
            .step_by(interval_s)
            .map(|s| Fix { accuracy, ..Fix::new(UnixMs(START + s * 1_000), at(900.0)) });
        let later = Fix::new(UnixMs(START + 60 * HOUR_MS), at(900.0));
        let fixes = Vec::from_iter(inside.chain(elsewhere).chain([later]));
        let mut stored = Stored::new(&fixes, || false);
        let mut query = hours(24, 48);
        query.max_accuracy = Some(100.0);
        let visits = stored.all_pages(&fences(30.0), query);
        assert_eq!(visits.len(), usize::from(accuracy > 100.0));
        assert_eq!(stored.reads == 0, is_proven, "{interval_s} s, {length_h} h, {accuracy}");
    }
}

#[test]
fn search_for_trips_reads_one_hour_beyond_each_end_of_a_dense_track() {
    let mut day = Day::new(0, 10, FILTERED);
    day.rest(100 * 3_600);
    let mut stored = Stored::new(&day.fixes, || false);
    let trips = Trips::new(Geometry::Earth, TripOptions::default()).unwrap();
    assert_eq!(stored.all_pages(&trips, hours(30, 54)).len(), 1);
    assert_eq!(stored.reads, 26);
    // The last fixes wait in the list, which only a search near them reads.
    let mut left = day.fixes.len();
    let mut stored = Stored::new(&day.fixes, || {
        left -= 1;
        left < 30
    });
    stored.all_pages(&trips, hours(30, 54));
    assert_eq!(stored.reads, 26);
    let last = stored.all_pages(&trips, hours(99, 101)).pop().unwrap();
    assert_eq!(last.end, day.fixes[day.fixes.len() - 1].time);
}
