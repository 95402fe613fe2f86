//! The flags for ranges and time zones, and the totals of days on Earth with the default settings.

use serde_json::Value;

use super::history_search::{DAY_MS, MINUTE_MS, RECORD, command, items, minutes};
use crate::support::{assert_mentions, node::Node, unix_now};

const HOUR_MS: i64 = 60 * MINUTE_MS;
const KM_PER_DEGREE: f64 = 111.195;

/// A node on Earth that records `van:*`. Times count from the start of a past month in UTC.
struct Fleet {
    node: Node,
    /// Such as 2026-05.
    month: String,
    start_ms: i64,
}

impl Fleet {
    async fn start() -> Self {
        let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
        command(RECORD).on(&node).ok().await;
        let days_ago = |days: i64| (unix_now() * 1_000 / DAY_MS - days) * DAY_MS;
        let start_ms = (40..).map(days_ago).find(|ms| date(*ms).ends_with("-01")).unwrap();
        Self { node, month: date(start_ms)[..7].to_owned(), start_ms }
    }

    /// Returns the date so many days after the month's first.
    fn day(&self, days: i64) -> String {
        date(self.start_ms + days * DAY_MS)
    }

    /// Records each time's position, in kilometres north of the depot at 10,40.
    async fn record(&self, id: &str, positions: impl IntoIterator<Item = (i64, f64)>) {
        let row = |(ms, km): (i64, f64)| {
            format!("{id},{},10,{}\n", self.start_ms + ms, 40.0 + km / KM_PER_DEGREE)
        };
        let rows = String::from_iter(positions.into_iter().map(row));
        let import = command("import --recorded-at time").on(&self.node);
        import.stdin(format!("id,time,lon,lat\n{rows}")).ok().await;
    }

    /// Records 180 km at 90 km/h between two stops. The 63.75th kilometre, at `midnight_ms`, is in the middle of a step.
    async fn record_night_drive(&self, id: &str, midnight_ms: i64) {
        let start_ms = midnight_ms - 42 * MINUTE_MS - 30_000;
        let position =
            |step: i64| (start_ms + step * 5 * MINUTE_MS, 7.5 * step.clamp(0, 24) as f64);
        self.record(id, (-3..=27).map(position)).await;
    }

    async fn history(&self, line: &str) -> Vec<Value> {
        items(&self.node, &format!("history {line}")).await
    }
}

fn date(ms: i64) -> String {
    nomad_core::model::time::UnixMs(ms as u64).to_string()[..10].to_owned()
}

/// Returns the sum of a field in kilometres, with one decimal.
fn km(rows: &[Value], field: &str) -> String {
    format!("{:.1}", rows.iter().map(|row| row[field].as_f64().unwrap()).sum::<f64>() / 1_000.0)
}

#[tokio::test]
async fn hourly_trailer_has_its_distance_as_a_straight_line() {
    let fleet = Fleet::start().await;
    let position = |hour: i64| (hour * HOUR_MS, 80.0 * (hour - 8).clamp(0, 5) as f64);
    fleet.record("van:trailer", (0..24).map(position)).await;
    // With a shorter --gap, the same kilometres are gaps.
    for (flags, trips, moving) in [("", 1, 300), ("--gap 30m", 0, 0)] {
        let line = format!("trips van:trailer --by-day --day {} {flags}", fleet.day(0));
        let days = fleet.history(&line).await;
        assert_eq!([km(&days, "distance"), km(&days, "straightDistance")], ["400.0"; 2], "{flags}");
        assert_eq!(days[0]["trips"], trips, "{days:?}");
        assert_eq!(minutes(&days[0]["tripMs"]), moving, "{days:?}");
    }
}

#[tokio::test]
async fn van_that_is_silent_at_the_depot_for_38_hours_is_there_in_every_range() {
    let fleet = Fleet::start().await;
    // It arrives at 17:26, falls silent at 17:36, reports again at 07:36 two days later, and leaves at once.
    let silent_ms = 17 * HOUR_MS + 36 * MINUTE_MS;
    let arrival = (-20..=0).map(|it| (silent_ms + it * MINUTE_MS, (-10 - it).max(0) as f64));
    let departure = (0..=10).map(|it| (silent_ms + 38 * HOUR_MS + it * MINUTE_MS, it as f64));
    fleet.record("van:1", arrival.chain(departure)).await;

    for subjects in ["van:1", "--prefix van:"] {
        let line =
            format!("visits {subjects} --bbox 9.99,39.999,10.01,40.001 --day {}", fleet.day(1));
        let visits = fleet.history(&line).await;
        let [visit] = &visits[..] else { panic!("{subjects}: {visits:?}") };
        assert_eq!(visit["start"], fleet.start_ms + DAY_MS);
        assert_eq!(visit["end"], fleet.start_ms + 2 * DAY_MS);
        assert!(visit["cutAtStart"] == true && visit["cutAtEnd"] == true, "{visit}");

        let by_day = format!("trips {subjects} --by-day");
        let days = fleet.history(&format!("{by_day} --month {}", fleet.month)).await;
        let stops = |day: &Value| (day["stops"].as_i64().unwrap(), minutes(&day["stopMs"]));
        assert_eq!(Vec::from_iter(days.iter().map(stops)), [(1, 394), (0, 1_440), (0, 456)]);
        for (number, day) in (0..).zip(days) {
            assert_eq!(
                fleet.history(&format!("{by_day} --day {}", fleet.day(number))).await,
                [day]
            );
        }
    }
}

#[tokio::test]
async fn drive_across_midnight_has_the_same_distance_with_and_without_by_day() {
    let fleet = Fleet::start().await;
    fleet.record_night_drive("van:1", DAY_MS - 2 * HOUR_MS).await;
    let trips =
        async |flags: &str| fleet.history(&format!("trips van:1 --time-zone UTC+2 {flags}")).await;
    let (first, second) = (fleet.day(0), fleet.day(1));
    for (range, metres) in [
        (format!("--month {}", fleet.month), 180_000.0),
        (format!("--day {first}"), 63_750.0),
        (format!("--day {second}"), 116_250.0),
        (format!("--from {first} --to {second}"), 63_750.0),
        (format!("--from {first}T23:50 --to {second}T00:10"), 30_000.0),
    ] {
        for flags in [format!("{range} --by-day"), range] {
            let rows = trips(&flags).await;
            let sum: f64 = rows.iter().map(|row| row["distance"].as_f64().unwrap()).sum();
            assert!((sum - metres).abs() < 1.0, "{flags}: {rows:?}");
        }
    }
    let days = trips(&format!("--by-day --month {}", fleet.month)).await;
    assert_eq!(Vec::from_iter(days.iter().map(|day| day["trips"].clone())), [1, 0]);
}

#[tokio::test]
async fn every_command_reads_a_day_in_its_zone_and_prints_the_range_apart() {
    let fleet = Fleet::start().await;
    let (day, next) = (fleet.day(0), fleet.day(1));
    let run =
        async |line: &str| command(&format!("{line} --time-zone GMT+2")).on(&fleet.node).ok().await;
    for time in [format!("{day}T00:00"), format!("{day}T23:59:59"), format!("{next}T00:00")] {
        run(&format!("move van:1 10,40 --upsert --recorded-at {time}")).await;
    }
    let late = run(&format!("heartbeat van:1 --recorded-at {day}T23:00")).await;
    assert_mentions(&late.text(), "ignored");

    // A search is cut at the next midnight. A position at that time belongs to the next day.
    let midnight = format!("{next}T00:00:00+02:00");
    let before = format!("{day}T23:59:59.999+02:00");
    let last = format!("{day}T23:59:59.000+02:00");
    for (line, end, lines, printed) in [
        ("trips van:1 --output csv", &midnight, 2, ",86400000,"),
        ("trips van:1 --by-day --output csv", &midnight, 2, ",86400000,"),
        ("visits van:1 --bbox 9,39,11,41 --by-fence --output csv", &midnight, 2, ",86400000,"),
        ("show van:1", &before, 2, last.as_str()),
        ("export --prefix van: --format csv -", &before, 3, last.as_str()),
        ("erase van:1", &before, 1, "erased 2 positions"),
    ] {
        let output = run(&format!("history {line} --day {day}")).await;
        assert_mentions(&output.stderr, &format!("from {day}T00:00:00+02:00 to {end}\n"));
        assert_mentions(&output.text(), printed);
        assert_eq!(output.text().lines().count(), lines, "{output:?}");
    }
    let left = run(&format!("history show van:1 --at {next}")).await.text();
    assert_eq!(left, format!("{next}T00:00:00.000+02:00  10,40\n"));

    for (line, reason) in [
        (format!("history trips van:1 --by-day --from {day} --to {day}"), "give --day"),
        (format!("history erase van:1 --all --day {day}"), "cannot be used with"),
        ("history trips van:1 --time-zone CET+1".to_owned(), "such as +02:00"),
        (
            "move van:1 10,40 --recorded-at 2024-10-27T02:30 --time-zone Europe/Berlin".to_owned(),
            "twice or never",
        ),
    ] {
        assert_mentions(&command(&line).on(&fleet.node).fails(2).await, reason);
    }
}

#[tokio::test]
async fn days_of_a_month_add_up_across_a_silence_of_ten_days() {
    let fleet = Fleet::start().await;
    let positions = [(0, 0.0), (1, 0.0), (241, 900.0), (242, 900.0)];
    fleet.record("van:1", positions.map(|(hour, km)| (hour * HOUR_MS, km))).await;
    for flags in ["", "--by-day"] {
        let rows = fleet.history(&format!("trips van:1 --month {} {flags}", fleet.month)).await;
        assert_eq!([km(&rows, "distance"), km(&rows, "straightDistance")], ["900.0"; 2], "{flags}");
    }
}
