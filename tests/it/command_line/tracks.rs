//! `nomad import` of tracks: their order, the summary, and the way back from each export.

use std::{fs, path::Path, process::Stdio, time::Duration};

use serde_json::{Value, json};
use tokio::{process::Command, time::sleep};

use crate::support::{assert_mentions, cli::nomad, node::Node, skip_long, unix_now};

const DAY_SECS: i64 = 86_400;

async fn start() -> Node {
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    let record = ["history", "record", "fleet", "--subjects", "van:", "--retention", "30d"];
    nomad(record.into_iter().chain(["--fields", "speed"])).on(&node).ok().await;
    node
}

/// Returns a table with a row at each time.
fn table(lat: f64, times: impl Iterator<Item = i64>) -> String {
    let row = |time| format!("{time},{},{lat},{},7.5\n", (time % 1_000) as f64 / 7e3, time % 9);
    String::from("time,lon,lat,alt,speed\n") + &String::from_iter(times.map(row))
}

async fn import(node: &Node, table: &str, flags: &[&str]) -> String {
    let args = ["import", "--object", "van:1"].into_iter().chain(flags.iter().copied());
    nomad(args).on(node).stdin(table).ok().await.combined_output()
}

async fn show(node: &Node, id: &str, format: &str) -> String {
    nomad(["history", "show", id, "--from", "30d", "--output", format]).on(node).ok().await.text()
}

async fn positions(node: &Node, id: &str) -> Vec<Value> {
    let position = |line| {
        let item: Value = serde_json::from_str(line).unwrap();
        // GDAL writes 15 digits.
        let [x, y] = ["x", "y"].map(|name| format!("{:.13}", item[name].as_f64().unwrap()));
        json!([item["time"], x, y, item["z"]])
    };
    show(node, id, "json").await.lines().map(position).collect()
}

#[tokio::test]
async fn rows_in_reverse_order_all_become_moves() {
    let (node, end) = (start().await, unix_now() - 60);
    let rows = table(1.0, (0..3_000).map(|n| end - 10 * n));
    assert_eq!(import(&node, &rows, &[]).await.lines().next(), Some("3000 rows imported"));
    assert_eq!(positions(&node, "van:1").await.len(), 3_000);
    let object = node.http().get("/nomad/v1/objects/van:1").await;
    assert_eq!(object.header("nomad-position-time"), (end * 1_000).to_string());

    let unrecorded = nomad(["import", "--object", "bike:1"]).on(&node).stdin(rows).ok().await;
    assert_eq!(unrecorded.text(), "3000 rows imported\n");
    assert_mentions(&unrecorded.stderr, "only its last position is retained");
}

#[tokio::test]
async fn summary_tells_what_the_history_has_and_a_wrong_track_can_be_replaced() {
    let (node, now) = (start().await, unix_now());
    let daily = table(1.0, (0..60).map(|days| now - 3_600 - days * DAY_SECS));
    assert_mentions(
        &import(&node, &daily, &[]).await,
        "30 rows imported, 30 beyond the retention\n",
    );

    let track = |lat| table(lat, (0..100).map(|n| now - 2 * DAY_SECS + 60 * n));
    let backfill = import(&node, &track(2.0), &[]).await;
    assert_mentions(&backfill, "100 rows imported\n");
    assert_mentions(&backfill, "100 rows went only into the history");
    let count_at = async |lat: &str| {
        positions(&node, "van:1")
            .await
            .iter()
            .filter(|it| it[2].as_str().unwrap().starts_with(lat))
            .count()
    };
    let replaced = import(&node, &track(3.0), &["--replace"]).await;
    assert_mentions(&replaced, "100 rows imported\n");
    assert_mentions(&replaced, "replaced 100 positions");
    assert_eq!([count_at("1.").await, count_at("2.").await, count_at("3.").await], [30, 0, 100]);

    nomad(["history", "erase", "van:1", "--all"]).on(&node).ok().await;
    assert_mentions(
        &import(&node, &track(4.0), &[]).await,
        "0 rows imported, 100 in an erased range\n",
    );
    assert_mentions(&import(&node, &track(4.0), &["--replace"]).await, "100 rows imported\n");
    assert_eq!(count_at("4.").await, 100);
}

/// Returns a node whose `van:1` has a track of 50 positions.
async fn start_with_track() -> Node {
    let (node, now) = (start().await, unix_now());
    import(&node, &table(-33.9, (1..=50).map(|n| now - 1_111 * n)), &[]).await;
    assert_eq!(positions(&node, "van:1").await.len(), 50);
    node
}

#[tokio::test]
async fn each_exported_track_imports_with_the_same_positions() {
    let node = start_with_track().await;
    for format in ["text", "json", "csv", "geojson", "gpx"] {
        let (exported, copy) = (show(&node, "van:1", format).await, format!("van:{format}"));
        nomad(["import", "--object", &copy]).on(&node).stdin(exported.clone()).ok().await;
        assert_eq!(show(&node, &copy, format).await, exported.replace("van:1", &copy));
        if exported.contains("van:1") {
            let prefix = format!("{copy}:");
            nomad(["import", "--id-prefix", &prefix]).on(&node).stdin(exported).ok().await;
            let named = positions(&node, &format!("{prefix}van:1")).await;
            assert_eq!(named, positions(&node, "van:1").await, "{format}");
        }
    }
}

#[tokio::test]
async fn track_that_is_cut_at_the_antimeridian_imports_with_the_same_positions() {
    let (node, now) = (start().await, unix_now());
    let rows = [179.8, -179.8, 179.9]
        .into_iter()
        .zip(1..)
        .map(|(lon, n)| format!("{},{lon},{n}\n", now - 600 + 60 * n));
    import(&node, &(String::from("time,lon,lat\n") + &String::from_iter(rows)), &[]).await;
    let args = ["history", "show", "van:1", "--output", "geojson", "--cut-antimeridian"];
    let cut = nomad(args).on(&node).ok().await.json();
    assert_eq!(cut["geometry"]["coordinates"].as_array().map(Vec::len), Some(3), "{cut}");
    assert_eq!(cut["geometry"]["coordinates"][0][1], json!([180.0, 1.5]));
    let page =
        node.http().get("/nomad/v1/history?id=van:1&format=geojson&antimeridian=cut").await.json();
    assert_eq!(page["geometry"], cut["geometry"]);
    nomad(["import", "--object", "van:2"]).on(&node).stdin(cut.to_string()).ok().await;
    assert_eq!(positions(&node, "van:2").await, positions(&node, "van:1").await);
}

#[tokio::test]
async fn long_what_gdal_makes_of_an_exported_track_imports_with_the_same_positions() {
    if skip_long() {
        return;
    }
    let (node, dir) = (start_with_track().await, tempfile::tempdir().unwrap());
    for format in ["csv", "geojson", "gpx"] {
        fs::write(dir.path().join(format!("a.{format}")), show(&node, "van:1", format).await)
            .unwrap();
    }
    let of_csv = "a.csv -oo X_POSSIBLE_NAMES=lon -oo Y_POSSIBLE_NAMES=lat -oo Z_POSSIBLE_NAMES=z -oo AUTODETECT_TYPE=YES";
    for (name, source) in [
        ("1.csv", "a.gpx track_points -lco GEOMETRY=AS_XY"),
        ("2.csv", "a.gpx track_points -lco GEOMETRY=AS_WKT"),
        ("3.geojson", "a.gpx track_points"),
        ("4.geojsonl", "a.gpx track_points -lco COORDINATE_PRECISION=15"),
        ("5.gpx", "a.gpx track_points"),
        ("6.kml", "a.gpx track_points"),
        ("7.kmz", "a.gpx track_points -f LIBKML"),
        ("8.geojson", "a.geojson"),
        ("9.geojson", of_csv),
        ("10.csv", of_csv),
    ] {
        let mut convert = Command::new("ogr2ogr");
        let converted =
            convert.arg(name).args(source.split(' ')).current_dir(dir.path()).output().await;
        let converted = converted.expect("ogr2ogr is missing; Debian has it in gdal-bin");
        assert!(converted.status.success(), "{}", String::from_utf8_lossy(&converted.stderr));
        let copy = format!("van:{name}");
        nomad(["import", name, "--object", &copy]).cwd(dir.path()).on(&node).ok().await;
        assert_eq!(positions(&node, &copy).await, positions(&node, "van:1").await, "{name}");
    }
}

/// Imports a GPX file with its newest point first. Returns the command's peak memory in KiB, and its output.
async fn import_gpx(node: &Node, dir: &Path, count: i64) -> (u64, String) {
    let (end, path, log) = (unix_now() - 60, dir.join("track.gpx"), dir.join("log"));
    let point = |n| {
        let time = nomad_core::model::time::UnixMs(1_000 * (end - n) as u64);
        format!("<trkpt lat=\"1\" lon=\"{}\"><time>{time}</time></trkpt>\n", n as f64 / 1e6)
    };
    let points = String::from_iter((0..count).map(point));
    fs::write(&path, format!("<gpx><trk><name>bike:{count}</name>{points}</trk></gpx>")).unwrap();
    let output = fs::File::create(&log).unwrap();
    let mut command = nomad(["import", path.to_str().unwrap()]).on(node).into_command();
    command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
    let (mut child, mut peak_kib) = (command.spawn().unwrap(), 0);
    let status_path = format!("/proc/{}/status", child.id().unwrap());
    while child.try_wait().unwrap().is_none() {
        let status = fs::read_to_string(&status_path).unwrap();
        // The pages of the program itself would hide a growth.
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        peak_kib =
            peak_kib.max(line.map_or(0, |it| it.trim_end_matches("kB").trim().parse().unwrap()));
        sleep(Duration::from_millis(10)).await;
    }
    let output = fs::read_to_string(log).unwrap();
    assert_mentions(&output, &format!("\n{count} rows imported\n"));
    (peak_kib, output)
}

#[tokio::test]
async fn long_million_points_take_little_more_memory_than_a_tenth_of_them() {
    if skip_long() {
        return;
    }
    let (node, dir) = (start().await, tempfile::tempdir().unwrap());
    let (few_kib, _) = import_gpx(&node, dir.path(), 100_000).await;
    let (many_kib, output) = import_gpx(&node, dir.path(), 1_000_000).await;
    assert!(2 * many_kib <= 3 * few_kib, "{few_kib} KiB, then {many_kib} KiB");
    assert_mentions(&output, "rows imported so far");
}

#[tokio::test]
async fn replacement_retains_the_first_row_of_each_interval_across_batches() {
    let node = Node::builder().started().await;
    let record = ["history", "record", "fleet", "--subjects", "van:", "--retention", "30d"];
    nomad(record.into_iter().chain(["--min-interval", "1m", "--fields", "speed"]))
        .on(&node)
        .ok()
        .await;
    let start = unix_now() / 3_600 * 3_600 - DAY_SECS;
    let rows = table(1.0, start..start + 3_000);
    assert_mentions(
        &import(&node, &rows, &["--replace"]).await,
        "50 rows imported, 2950 thinned\n",
    );
    assert!(
        positions(&node, "van:1")
            .await
            .iter()
            .all(|it| it[0].as_u64().unwrap().is_multiple_of(60_000))
    );
    let corrected = table(1.0, start..start + 1).replace(",7.5", ",8");
    assert_mentions(&import(&node, &corrected, &[]).await, "0 rows imported, 1 thinned\n");
}
