//! The timelines of generated tracks on Earth, with the default settings.

use std::f64::consts::PI;

use super::{
    super::{
        Trip, TripKind, Visit, Visits,
        tests::{START, analysed, trips_of, whole_search},
    },
    generated::{Day, EXACT, FILTERED, PHONE, Receiver, shifted},
};
use crate::{
    history::Motion,
    model::{position::Position, time::UnixMs},
    world::{Area, Circle, Geometry, Shape},
};

const HOUR_S: u64 = 3_600;
/// A phone without its faults.
const JITTERY: Receiver = Receiver { has_faults: false, ..PHONE };

struct Found {
    seed: u64,
    day: Day,
    items: Vec<Trip>,
}

fn seconds(time: UnixMs) -> u64 {
    (time.0 - START) / 1_000
}

/// Returns a track's items in several phases of its reports and of the cells.
fn tracks(interval_s: u64, receiver: Receiver, go: impl Fn(&mut Day)) -> Vec<Found> {
    let find = |seed| {
        let mut day = Day::new(seed, interval_s, receiver);
        go(&mut day);
        Found::of(seed, day)
    };
    (0..30).map(find).collect()
}

impl Found {
    fn of(seed: u64, day: Day) -> Self {
        Self { seed, items: trips_of(Geometry::Earth, &day.fixes, Default::default()), day }
    }

    fn describe(&self) -> String {
        let item = |it: &Trip| (it.kind, seconds(it.start), seconds(it.end), it.distance.round());
        let items = Vec::from_iter(self.items.iter().map(item));
        let stops = Vec::from_iter(self.day.stops.iter().map(|it| it.start_s..it.end_s));
        let Day { interval_s, distance, .. } = self.day;
        format!("seed {}, each {interval_s} s: {items:?} for {stops:?}, {distance:.0} m", self.seed)
    }

    #[track_caller]
    fn assert_kinds(&self, expected: &str) {
        let kinds = Vec::from_iter(self.items.iter().map(|it| <&str>::from(it.kind)));
        assert_eq!(kinds.join(" "), expected, "{}", self.describe());
    }

    #[track_caller]
    fn assert_distance(&self, tolerance: f64) {
        let error = self.items.iter().map(|it| it.distance).sum::<f64>() - self.day.distance;
        assert!(error.abs() <= tolerance * self.day.distance, "{error} in {}", self.describe());
    }

    #[track_caller]
    fn assert_stops(&self, tolerance_s: u64) {
        let stops = Vec::from_iter(self.items.iter().filter(|it| it.kind == TripKind::Stop));
        assert_eq!(stops.len(), self.day.stops.len(), "{}", self.describe());
        for (found, truth) in stops.iter().zip(&self.day.stops) {
            assert!(
                seconds(found.start).abs_diff(truth.start_s) <= tolerance_s
                    && seconds(found.end).abs_diff(truth.end_s) <= tolerance_s
                    && Geometry::Earth.distance(found.first, truth.at) < 20.0,
                "{found:?} is not {truth:?} in {}",
                self.describe()
            );
        }
        let follows =
            |a: &Trip, b: &Trip| a.end == b.start && a.last == b.first && a.kind != b.kind;
        assert!(self.items.is_sorted_by(follows), "{}", self.describe());
    }

    fn visits(&self, centre: Position, radius: f64, exit_buffer: f64) -> Vec<Visit> {
        let area = Area::with_geometry(Geometry::Earth, Shape::Circle(Circle { centre, radius }));
        let visits = Visits::of_area(None, area.unwrap(), exit_buffer);
        analysed(&visits, &whole_search(Geometry::Earth), &self.day.fixes)
    }
}

fn between_rests(day: &mut Day, go: impl FnOnce(&mut Day)) {
    day.rest(900 + 4 * day.interval_s);
    go(day);
    day.rest(900 + 4 * day.interval_s);
}

#[test]
fn noisy_days_have_their_true_stops_and_distance() {
    for seed in 0..1_000 {
        let found = Found::of(seed, Day::of_van(seed));
        found.assert_stops(60);
        found.assert_distance(0.03);
        assert!(found.items.iter().all(|it| it.kind != TripKind::Gap), "seed {seed}");
    }
}

#[test]
fn days_of_each_kind_have_their_true_stops_distances_and_visits_at_any_interval() {
    for seed in 0..300 {
        let found = Found::of(seed, Day::of_each_kind(seed));
        // A slow hiker takes this long to cross a stop.
        let tolerance_s = 250 + 2 * found.day.interval_s;
        found.assert_stops(tolerance_s);
        let journeys = found.items.split(|it| it.kind == TripKind::Stop).skip(1);
        for (journey, [from, to]) in journeys.zip(found.day.stops.array_windows()) {
            let distance: f64 = journey.iter().map(|it| it.distance).sum();
            let truth = to.distance - from.distance;
            // Each stop may have a radius of the way.
            let is_near = (distance - truth).abs() <= 0.05 * truth + 100.0;
            assert!(is_near, "{distance} before {to:?} in {}", found.describe());
        }
        for stop in &found.day.stops {
            let visits = found.visits(shifted(stop.at, [20.0, 0.0]), 30.0, 0.0);
            let covers = |it: &Visit| {
                seconds(it.start) <= stop.start_s + tolerance_s
                    && seconds(it.end) + tolerance_s >= stop.end_s
            };
            assert!(visits.iter().any(covers), "{visits:?} for {stop:?} in {}", found.describe());
        }
    }
}

#[test]
fn short_walk_between_two_stops_has_its_time_and_speed() {
    for (receiver, tolerance_s) in [(EXACT, 1), (FILTERED, 10), (JITTERY, 30)] {
        for found in tracks(1, receiver, |day| between_rests(day, |day| day.go(150.0, 1.4))) {
            found.assert_kinds("stop trip stop");
            let walk = &found.items[1];
            let duration_s = seconds(walk.end) - seconds(walk.start);
            assert!(duration_s.abs_diff(107) <= tolerance_s, "{}", found.describe());
            assert!((1.39..1.41 + receiver.drift_m * 0.4).contains(&walk.max_speed), "{walk:?}");
        }
    }
}

#[test]
fn silence_is_a_stop_if_its_distance_needs_little_of_it() {
    for silence_s in [2_400, 14 * HOUR_S] {
        let drive = |day: &mut Day| {
            day.go(5_000.0, 12.0);
            day.fall_silent(|day| {
                day.rest(silence_s);
                day.go(250.0, 12.0);
            });
            day.go(5_000.0, 12.0);
        };
        for found in tracks(10, JITTERY, drive) {
            found.assert_kinds("trip stop trip");
            found.assert_stops(10);
            found.assert_distance(0.03);
            assert!((220.0..280.0).contains(&found.items[2].straight_distance));
            assert!(found.items[2].max_speed < 15.0, "{:?}", found.items[2]);
        }
    }
}

#[test]
fn rest_in_a_silence_is_where_the_device_says_that_it_stands() {
    let mut day = Day::new(0, 10, EXACT);
    day.go(5_000.0, 12.0);
    let last = day.fixes.len();
    day.fall_silent(|day| {
        day.go(250.0, 12.0);
        day.rest(2_400);
    });
    let next = day.fixes.len() - 1;
    day.go(5_000.0, 12.0);
    day.fixes[last - 1..next].iter_mut().for_each(|it| it.motion = Motion::Moving);
    day.fixes[next].motion = Motion::Off;
    Found::of(0, day).assert_stops(2);
}

#[test]
fn silence_between_a_drive_and_a_walk_is_travel_and_then_rest() {
    let park = |day: &mut Day| {
        day.go(5_000.0, 15.0);
        day.fall_silent(|day| {
            day.go(2_000.0, 15.0);
            day.rest(2_400);
        });
        day.go(1_000.0, 1.4);
    };
    tracks(10, FILTERED, park).iter().for_each(|it| it.assert_stops(10));
}

#[test]
fn tunnel_and_slow_hike_are_trips() {
    let tunnel = |day: &mut Day| {
        day.go(5_000.0, 33.0);
        day.fall_silent(|day| day.go(17_000.0, 20.0));
        day.go(5_000.0, 33.0);
    };
    tracks(10, JITTERY, tunnel).iter().for_each(|it| it.assert_kinds("trip"));
    for (interval_s, speed) in [(2_400, 0.1), (600, 0.15), (600, 0.4), (60, 0.2), (5, 0.2)] {
        let hike = |day: &mut Day| between_rests(day, |day| day.go(5_000.0, speed));
        for found in tracks(interval_s, FILTERED, hike) {
            found.assert_kinds("stop trip stop");
            found.assert_distance(0.06);
        }
    }
}

fn rest_with_strays(day: &mut Day, distance: f64, len: u32) {
    for _ in 0..6 {
        day.rest(HOUR_S);
        day.stray(distance, len);
    }
    day.rest(HOUR_S);
}

#[test]
fn strays_and_cached_fixes_leave_one_stop_and_one_visit() {
    for (interval_s, distance, len) in
        [(62, 1_500.0, 1), (62, 200.0, 1), (62, 300_000.0, 4), (300, 300_000.0, 4), (1, 9e3, 90)]
    {
        for found in tracks(interval_s, JITTERY, |day| rest_with_strays(day, distance, len)) {
            found.assert_kinds("stop");
            assert_eq!(found.visits(found.day.at, 100.0, 30.0).len(), 1);
        }
    }
}

#[test]
fn stray_that_an_errand_could_reach_is_skipped_only_if_the_ignition_is_off() {
    let mut day = Day::new(0, 600, EXACT);
    day.rest(HOUR_S);
    day.stray(1_500.0, 1);
    day.rest(HOUR_S);
    let mut found = Found::of(0, day);
    found.assert_kinds("stop trip stop");
    found.day.fixes.iter_mut().for_each(|it| it.motion = Motion::Off);
    Found::of(0, found.day).assert_kinds("stop");
}

#[test]
fn wide_drift_is_a_stop_if_the_device_is_still_or_inaccurate() {
    let drift = Receiver { drift_m: 35.0, ..JITTERY };
    for (motion, accuracy) in [(Motion::Still, 10.0), (Motion::Unknown, 65.0)] {
        let rest = |day: &mut Day| {
            day.rest(3 * HOUR_S);
            day.fixes.iter_mut().for_each(|it| (it.motion, it.accuracy) = (motion, accuracy));
        };
        tracks(30, drift, rest).iter().for_each(|it| it.assert_kinds("stop"));
    }
}

#[test]
fn cached_fix_that_recurs_on_a_drive_leaves_the_true_fixes() {
    for (cached_len, period) in [(1, 6), (1, 2), (2, 4), (3, 5)] {
        let laps = |day: &mut Day| {
            day.laps(3, 8_000.0, 15.0);
            let cached = shifted(day.at, [0.0, 20_000.0]);
            let inner = 10..day.fixes.len() - 10;
            for fixes in day.fixes[inner].chunks_exact_mut(period) {
                fixes[..cached_len].iter_mut().for_each(|it| it.at = cached);
            }
        };
        tracks(5, FILTERED, laps).iter().for_each(|it| it.assert_distance(0.03));
    }
}

#[test]
fn errand_and_flight_count() {
    let errand = |day: &mut Day| {
        day.go(1_500.0, 12.0);
        day.wait(60);
        day.heading += PI;
        day.go(1_500.0, 12.0);
    };
    for found in tracks(62, JITTERY, |day| between_rests(day, errand)) {
        found.assert_kinds("stop trip stop");
        found.assert_distance(0.05);
    }
    let there_and_back = |day: &mut Day| {
        day.fall_silent(|day| day.go(1_500_000.0, 190.0));
        day.rest(HOUR_S);
        day.heading += PI;
        day.fall_silent(|day| day.go(1_500_000.0, 190.0));
    };
    for found in tracks(900, JITTERY, |day| between_rests(day, there_and_back)) {
        found.assert_kinds("stop gap stop gap stop");
        found.assert_distance(0.01);
    }
    for found in tracks(10, JITTERY, |day| between_rests(day, |day| day.go(500_000.0, 240.0))) {
        found.assert_distance(0.01);
        assert!((239.0..243.0).contains(&found.items[1].max_speed), "{:?}", found.items[1]);
    }
}

#[test]
fn laps_hairpins_and_rows_have_their_length() {
    let courses: [fn(&mut Day); 4] = [
        |day| day.laps(25, 400.0, 3.5),
        |day| day.rows(50, 40.0, 6.0, 1.0),
        |day| day.rows(30, 80.0, 12.0, 5.0),
        |day| day.rows(40, 200.0, 4.0, 2.0),
    ];
    for course in courses {
        for (interval_s, receiver) in [(1, EXACT), (1, FILTERED), (2, FILTERED)] {
            for found in tracks(interval_s, receiver, |day| between_rests(day, course)) {
                found.assert_kinds("stop trip stop");
                found.assert_distance(0.05);
            }
        }
    }
    // Each lap returns to its start sooner than an errand could.
    let cyclist = |day: &mut Day| between_rests(day, |day| day.laps(25, 400.0, 10.5));
    tracks(5, FILTERED, cyclist).iter().for_each(|it| it.assert_distance(0.05));
    for course in [courses[0], courses[3]] {
        let noisy = tracks(1, JITTERY, |day| between_rests(day, course));
        noisy.iter().for_each(|it| it.assert_distance(0.08));
    }
}

#[test]
fn hourly_reports_are_a_trip_of_straight_lines() {
    for found in tracks(HOUR_S, JITTERY, |day| between_rests(day, |day| day.go(400e3, 19.0))) {
        found.assert_kinds("stop trip stop");
        found.assert_distance(0.001);
        assert_eq!(found.items[1].straight_distance, found.items[1].distance);
    }
}

#[test]
fn stop_near_a_border_is_one_visit_despite_jitter() {
    let white = Receiver { drift_m: 0.0, white_m: 8.0, has_faults: false };
    let slow = Receiver { drift_m: 7.5, white_m: 3.0, has_faults: false };
    for (interval_s, receiver) in [(5, white), (60, white), (10, slow), (600, white)] {
        for found in tracks(interval_s, receiver, |day| day.rest(8 * HOUR_S)) {
            let visits = found.visits(shifted(found.day.at, [190.0, 0.0]), 200.0, 30.0);
            assert_eq!(visits.len(), 1, "{visits:?} in {}", found.describe());
        }
    }
    for found in tracks(10, white, |day| day.rest(8 * HOUR_S)) {
        let visits = found.visits(shifted(found.day.at, [190.0, 0.0]), 200.0, 0.0);
        assert_eq!(visits.len(), 1, "{visits:?} in {}", found.describe());
    }
}

#[test]
fn visit_ends_with_a_clean_move_within_a_stop_and_at_the_start_of_a_gap() {
    for (distance, silence_s, end_s, is_cut) in
        [(45.0, 10, 1_810, false), (2e5, 20_000, 1_800, true)]
    {
        let leave = |day: &mut Day| {
            day.time_s = 0;
            day.rest(1_800);
            day.fall_silent(|day| day.go(distance, distance / silence_s as f64));
            day.rest(1_800);
        };
        for found in tracks(10, EXACT, leave) {
            let visits = found.visits(found.day.stops[0].at, 10.0, 30.0);
            let ends = Vec::from_iter(visits.iter().map(|it| (seconds(it.end), it.is_cut_at_end)));
            assert_eq!(ends, [(end_s, is_cut)], "{}", found.describe());
        }
    }
}
