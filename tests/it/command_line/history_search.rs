//! `nomad history trips`, `visits` and `export`. `tests/clients/export` checks the values in GeoParquet.

use std::fs;

use serde_json::{Value, json};

use crate::support::{
    assert_mentions,
    cli::{Invocation, nomad},
    node::Node,
    secure::SecureNetwork,
    unix_now,
};

pub(super) const MINUTE_MS: i64 = 60_000;
pub(super) const DAY_MS: i64 = 86_400_000;
pub(super) const RECORD: &str = "history record fleet --subjects van: --retention 400d";

/// Prepares a command whose arguments have no spaces.
pub(super) fn command(line: &str) -> Invocation {
    nomad(line.split_whitespace())
}

pub(super) async fn items(node: &Node, line: &str) -> Vec<Value> {
    let text = command(&format!("{line} --output json")).on(node).ok().await.text();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns CSV for `nomad import`, from each position's time and `x`.
fn track(id: &str, positions: impl IntoIterator<Item = (i64, f64)>) -> String {
    positions.into_iter().map(|(time, x)| format!("{id},{time},{x},2\n")).collect()
}

/// A node with two vans, and a past midnight at +02:00.
///
/// `van:1` stops at x = 1, drives slowly to 2 until midnight and fast to 5 after it, stops, and turns up at 9.
/// `van:2` stands at 5 and reports only twice. It is deleted.
async fn fleet() -> (Node, i64) {
    let node = Node::builder().started().await;
    command(RECORD).on(&node).ok().await;
    let midnight = (unix_now() * 1_000 / DAY_MS - 3) * DAY_MS - 120 * MINUTE_MS;
    let x = |minute: i64| match minute {
        ..=0 => 2.0 + minute.max(-20) as f64 / 20.0,
        1..=20 => 2.0 + minute.min(10) as f64 * 0.3,
        _ => 9.0,
    };
    let at = |minute| midnight + minute * MINUTE_MS;
    let rows = track("van:1", (-30..=20).chain(180..=190).map(|minute| (at(minute), x(minute))))
        + &track("van:2", [(at(-120), 5.0), (at(60), 5.0)]);
    let import = command("import --recorded-at time").on(&node);
    import.stdin(format!("id,time,x,y\n{rows}")).ok().await;
    command("delete van:2").on(&node).ok().await;
    (node, midnight)
}

pub(super) fn minutes(value: &Value) -> i64 {
    value.as_i64().unwrap() / MINUTE_MS
}

#[tokio::test]
async fn trips_are_listed_and_their_totals_are_divided_at_local_midnight() {
    let (node, midnight) = fleet().await;
    let trips = |flags: &str| format!("history trips --stop-radius 0.01 {flags}");
    let listed = items(&node, &trips("van:1 --from 32d")).await;
    let kinds = Vec::from_iter(listed.iter().map(|it| it["kind"].as_str().unwrap()));
    assert_eq!(kinds, ["stop", "trip", "stop", "gap", "stop"]);
    assert_eq!(listed[1]["last"], json!({ "x": 5.0, "y": 2.0 }));
    assert_eq!(items(&node, &trips("van:1 --from 5d --stop 11m --gap 4h")).await.len(), 1);
    let first = command(&trips("van:1 --from 5d --limit 1 --time-zone +02:00 --output csv"));
    let first = first.on(&node).ok().await;
    assert!(
        first.text().ends_with("T23:40:00.000+02:00,1,2,1,2,600000,0,0,0,false,false\r\n"),
        "{first:?}"
    );
    assert_mentions(&first.stderr, "there are more");

    let by_day = |flags: &str| trips(&format!("--prefix van: --by-day --time-zone +02:00 {flags}"));
    let days = items(&node, &by_day("--from 6d")).await;
    let summary = |it: &Value| {
        let distance = it["distance"].as_f64().unwrap();
        let part = |count: &str, time: &str| format!("{}/{}", it[count], minutes(&it[time]));
        let parts = [part("trips", "tripMs"), part("stops", "stopMs"), part("gaps", "gapMs")];
        format!("{} {distance:.3} {}", it["id"].as_str().unwrap(), parts.join(" "))
    };
    assert_eq!(
        Vec::from_iter(days.iter().map(summary)),
        [
            "van:1 1.000 1/20 1/10 0/0",
            "van:1 7.000 0/10 2/20 1/160",
            "van:2 0.000 0/0 1/120 0/0",
            "van:2 0.000 0/0 0/60 0/0",
        ]
    );
    for day in &days[..2] {
        let date = day["day"].as_str().unwrap();
        let alone = items(&node, &by_day(&format!("--day {date}"))).await;
        assert_eq!(alone[0], *day);
    }
    let table = command(&by_day(&format!("--from {midnight}"))).on(&node).ok().await.text();
    assert!(table.starts_with("ID ") && table.contains("1  2:40:00         4\n"), "{table}");

    for (line, code, reason) in [
        (by_day("--from 400d"), 1, "over 367 days"),
        (trips("van:1 --from 40d"), 1, "over 32 days"),
        ("history trips van:1".to_owned(), 1, "--stop-radius"),
        (trips("--prefix bus:"), 3, "bus:"),
    ] {
        assert_mentions(&command(&line).on(&node).fails(code).await, reason);
    }
}

#[tokio::test]
async fn visits_are_listed_and_totalled_by_fence() {
    let (node, midnight) = fleet().await;
    let corners =
        |x: f64| json!([[x - 0.01, 1], [x + 0.01, 1], [x + 0.01, 3], [x - 0.01, 3], [x - 0.01, 1]]);
    for (id, x) in [("=depot:a", 1.0), ("=depot:b", 5.0)] {
        let fence = json!({ "type": "Polygon", "coordinates": [corners(x)] }).to_string();
        nomad(["put", id, &fence]).on(&node).ok().await;
    }
    command("put =depot:c text").on(&node).ok().await;
    let visits = |flags: &str| format!("history visits --prefix van: --from 5d {flags}");
    let csv = async |flags: &str| {
        let line = visits(&format!("--fences =depot: --output csv {flags}"));
        let printed = command(&line).on(&node).ok().await;
        assert_mentions(&printed.stderr, "\"=depot:c\" is no valid fence");
        printed.text()
    };
    assert_eq!(
        csv("--by-fence").await,
        "fence,objects,visits,durationMs,longestMs,cut,distance\r\n\
         \"'=depot:a\",1,1,660000,660000,1,0.050000000000000044\r\n\
         \"'=depot:b\",2,2,21000000,10800000,1,4\r\n"
    );
    let per_object = csv("--by-fence --per-object").await;
    assert!(
        per_object.ends_with("\"van:2\",\"'=depot:b\",1,10800000,10800000,1,0\r\n"),
        "{per_object}"
    );
    assert_eq!(per_object.lines().count(), 4);
    assert_mentions(&csv("").await, "T21:41:00.000Z,660000,true,false,0.05");

    let dir = tempfile::tempdir().unwrap();
    let polygon = dir.path().join("area.json");
    fs::write(&polygon, corners(1.0).to_string()).unwrap();
    for (area, end) in [
        ("--geofence =depot:a".to_owned(), -19),
        ("--bbox 0.99,1,1.01,3 --exit-buffer 0.1".to_owned(), -17),
        (format!("--polygon {}", polygon.display()), -19),
    ] {
        let found = items(&node, &visits(&area)).await;
        let ends = Vec::from_iter(found.iter().map(|it| it["end"].as_i64().unwrap()));
        assert_eq!(ends, [midnight + end * MINUTE_MS], "{area}");
    }
    assert_mentions(&command("history visits van:1").on(&node).fails(2).await, "--fences");
}

#[tokio::test]
async fn export_has_a_tenants_year_and_a_failure_leaves_the_file_as_it_was() {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "enforced").started().await;
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str, token: &str| {
        let (data, ca) = (node.data_dir.display(), network.ca_path());
        let line = format!("{line} --data-dir {data} --ca {}", ca.display());
        command(&line).env("NOMAD_TOKEN", token).cwd(dir.path())
    };
    let admin = network.admin_token();
    run(RECORD, &admin).ok().await;
    let ago = |days: i64| unix_now() * 1_000 - days * DAY_MS;
    let rows = track("van:a:1", [(ago(365), 1.0), (ago(200), 2.0), (ago(197), 3.0), (ago(0), 4.0)])
        + &track("van:b:1", [(ago(1), 5.0)]);
    run("import --recorded-at time", &admin).stdin(format!("id,time,x,y\n{rows}")).ok().await;
    run("delete van:a:1", &admin).ok().await;

    let tenant = network.token("a", &["history:van:a:*"]);
    let exported = run("history export --prefix van: all.csv", &tenant).ok().await;
    assert_mentions(&exported.stderr, "4 positions exported");
    let read = || fs::read_to_string(dir.path().join("all.csv")).unwrap();
    let xs = |csv: &str| {
        Vec::from_iter(csv.lines().map(|line| line.split(',').nth(2).unwrap())).concat()
    };
    assert_eq!(xs(&read()), "x1234");
    let part = run("history export --prefix van: --from 201d --to 12h --format csv -", &admin);
    assert_eq!(xs(&part.ok().await.text()), "x235");

    for file in ["all.csv", "new.parquet"] {
        let refused = run(&format!("history export --prefix van:b: {file}"), &tenant);
        assert_mentions(&refused.fails(1).await, "history:van:b:*");
    }
    assert_mentions(
        &run("history export --prefix van: all.txt", &tenant).fails(2).await,
        "--format",
    );
    assert_eq!((xs(&read()).as_str(), fs::read_dir(dir.path()).unwrap().count()), ("x1234", 1));
}
