//! The times of the visits, activities and paths in Google's timeline.

use nomad_core::model::time::UnixMs;
use serde_json::{Value, json};

use super::{tools::options_of, *};

/// A whole hour.
const START_MS: u64 = 1_710_590_400_000;
const DAY_SECS: u64 = 86_400;

fn time(seconds: u64) -> String {
    UnixMs(START_MS + seconds * 1_000).to_string()
}

/// The tests tell places apart by their longitudes.
fn place(x: u64) -> String {
    format!("geo:1,{x}")
}

fn visit(x: u64, start: u64, end: u64) -> Value {
    let visit = json!({ "topCandidate": { "placeLocation": place(x) } });
    json!({ "startTime": time(start), "endTime": time(end), "visit": visit })
}

fn activity([from, to]: [u64; 2], start: u64, end: u64) -> Value {
    let activity = json!({ "start": place(from), "end": place(to) });
    json!({ "startTime": time(start), "endTime": time(end), "activity": activity })
}

/// Each point is a longitude and a minute.
fn path(points: &[(u64, u64)]) -> Value {
    let point = |(x, minute): &(u64, u64)| json!({ "point": place(*x), "durationMinutesOffsetFromStartTime": minute.to_string() });
    json!({ "startTime": time(0), "timelinePath": Vec::from_iter(points.iter().map(point)) })
}

/// Returns the second and the longitude of each point, in order of time.
fn track(entries: &[Value]) -> Vec<(u64, u64)> {
    let timeline = json!({ "semanticSegments": entries }).to_string();
    let mut rows =
        Rows::open(timeline.as_bytes(), options_of("--object a"), Some(Geometry::Earth)).unwrap();
    let mut points = Vec::from_iter(std::iter::from_fn(|| rows.next().unwrap()).map(|(_, row)| {
        let Record { recorded_at, spot, .. } = row.unwrap();
        ((recorded_at.unwrap().0 - START_MS) / 1_000, spot.unwrap().at.x as u64)
    }));
    points.sort_unstable();
    points
}

#[test]
fn visit_has_its_own_place_at_both_ends_although_activities_share_those_times() {
    let day = [
        activity([1, 2], 0, 100),
        visit(3, 100, 30_000),
        activity([4, 5], 30_000, 30_500),
        activity([6, 7], 30_500, 31_000),
    ];
    assert_eq!(track(&day), [(0, 1), (100, 3), (30_000, 3), (30_500, 5), (31_000, 7)]);
}

#[test]
fn adjacent_visits_both_remain_and_one_within_another_is_skipped() {
    let visits = [visit(1, 0, 600), visit(2, 0, 300), visit(3, 600, 900)];
    assert_eq!(track(&visits), [(0, 1), (600, 1), (601, 3), (900, 3)]);
}

#[test]
fn long_visit_has_a_daily_point_for_a_year() {
    let end = 2 * DAY_SECS + 5;
    assert_eq!(track(&[visit(1, 0, end)]), [0, DAY_SECS, 2 * DAY_SECS, end].map(|it| (it, 1)));
    assert_eq!(track(&[visit(1, 0, 500 * DAY_SECS)]).len(), 2 + 366);
}

#[test]
fn path_points_that_share_a_minute_are_spread_over_it() {
    let points = [(1, 0), (2, 1), (3, 1), (4, 1), (5, 2)];
    assert_eq!(track(&[path(&points)]), [(0, 1), (60, 2), (80, 3), (100, 4), (120, 5)]);
}

#[test]
fn path_points_avoid_a_visit_whether_the_path_comes_first_as_on_android_or_last_as_on_ios() {
    let mut entries = [path(&[(1, 1), (2, 1), (4, 10), (5, 10)]), visit(3, 80, 630)];
    let expected = [(60, 1), (70, 2), (80, 3), (630, 3), (640, 4), (650, 5)];
    assert_eq!(track(&entries), expected);
    entries.reverse();
    assert_eq!(track(&entries), expected);
}

#[test]
fn each_visit_and_path_point_of_a_random_timeline_has_a_second_of_its_own() {
    for seed in 0..200 {
        let random = &mut SmallRng::seed_from_u64(seed);
        let mut minutes = Vec::from_iter((0..100).map(|_| random.random_range(0..30)));
        minutes.sort_unstable();
        let mut entries = vec![path(&Vec::from_iter((1..=100).zip(minutes)))];
        let (mut start, mut visits) = (0, Vec::new());
        for x in 101..110 {
            let [arrival, end] = [1, 2].map(|n| start + 60 * n + 10 * random.random_range(0..3));
            entries.extend([activity([120, 121], start, arrival), visit(x, arrival, end)]);
            visits.extend([(arrival, x), (end, x)]);
            start = end;
        }
        entries.rotate_left(random.random_range(0..2));
        let track = track(&entries);
        assert!(track.is_sorted_by(|a, b| a.0 < b.0), "seed {seed}: {track:?}");
        assert!(visits.iter().all(|it| track.contains(it)), "seed {seed}: {track:?}");
        let path = track.iter().map(|(_, x)| *x).filter(|x| *x <= 100);
        assert!(path.eq(1..=100), "seed {seed}: {track:?}");
    }
}

#[test]
fn path_above_a_fault_is_imported() {
    let truncated = format!(r#"{{"semanticSegments":[{},{{"#, path(&[(1, 0)]));
    check_with(truncated, &options_of("--object a"), &["a 1,1", "stop"]);
}
