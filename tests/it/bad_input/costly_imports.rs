//! Files that are within the limits on a row and on a text, but in which one part is large or is often repeated.

use std::fs;

use regex::Regex;
use serde_json::json;
use tempfile::TempDir;

use crate::support::{assert_mentions, cli::nomad, node::SharedNode, unix_now};

static NODE: SharedNode = SharedNode::new();

/// The caps of an import. Work in proportion to a file's size needs a quarter of each, or less.
const BYTES_PER_CPU_SECOND: usize = 1_200_000;
const CPU_SECONDS_MIN: u64 = 5;
const MEMORY_BYTES_MAX: u64 = 768 << 20;
/// A message gives a limit's number, or names its setting.
const STATED_LIMIT: &str = " (more than|longer than|larger than|over|at most|exceeds|limit|maximum) .*[0-9]|maxObjectBytes";

const NAME_BYTES: usize = 4_000_000;
const TRACK_POINTS: usize = 30_000;
const TIME: &str = "2026-05-17T09:30:00Z";

/// Imports a file under the caps. It must give `rows` rows, or an error that states a limit.
async fn assert_imported_or_refused_at_limit(text: &str, flags: &[&str], rows: usize) {
    let node = NODE.get();
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("input"), text).unwrap();
    let import = nomad(["import", "input"].iter().chain(flags).copied()).on(&node).cwd(dir.path());
    let cpu_seconds = CPU_SECONDS_MIN.max((text.len() / BYTES_PER_CPU_SECOND) as u64);
    let ran = import.cpu_seconds(cpu_seconds).memory_bytes(MEMORY_BYTES_MAX).run().await;
    let output = ran.combined_output();
    assert_ne!(
        ran.code,
        -1,
        "the import has exceeded {cpu_seconds} s of processor time or {} MiB: {output}",
        MEMORY_BYTES_MAX >> 20
    );
    if ran.code == 0 {
        return assert_mentions(&ran.text(), &format!("{rows} row"));
    }
    assert!(
        Regex::new(STATED_LIMIT).unwrap().is_match(&output),
        "the error states no limit: {output}"
    );
    assert!(!output.contains("panicked at"), "{output}");
}

fn placemark(name: &str, content: &str) -> String {
    format!("<kml><Placemark><name>{name}</name>{content}</Placemark></kml>")
}

#[tokio::test]
async fn kml_with_one_large_json_value_is_imported_or_refused_at_a_limit() {
    let element = r#"{"":0},"#;
    let value = format!("[{}0]", element.repeat(16_000_000 / element.len()));
    let data =
        format!(r#"<ExtendedData><Data name="a"><value>{value}</value></Data></ExtendedData>"#);
    let kml = placemark("large", &format!("{data}<Point><coordinates>1,2</coordinates></Point>"));
    assert_imported_or_refused_at_limit(&kml, &[], 1).await;
}

/// The node would close the connection long before the end of such a request.
#[tokio::test]
async fn row_far_above_the_size_of_an_object_is_refused_at_a_limit() {
    let row = json!({ "id": "large", "text": "x".repeat(30_000_000) });
    assert_imported_or_refused_at_limit(&row.to_string(), &["--format", "ndjson"], 1).await;
}

#[tokio::test]
async fn kml_with_very_many_outer_rings_is_imported_or_refused_at_a_limit() {
    // Only empty rings can be so many within the limit on vertices.
    let rings = "<LinearRing><coordinates/></LinearRing>".repeat(199_000);
    let polygon = format!("<Polygon><outerBoundaryIs>{rings}</outerBoundaryIs></Polygon>");
    assert_imported_or_refused_at_limit(&placemark("rings", &polygon), &[], 1).await;
}

#[tokio::test]
async fn google_path_with_a_very_long_start_time_is_imported_or_refused_at_a_limit() {
    const POINTS: usize = 8_000;
    // The leading zeros leave it a valid time, and the entry below 4 MiB.
    let start = format!("{}{}", "0".repeat(3_500_000), unix_now() - 60 * POINTS as i64);
    let point =
        |minute| json!({ "point": "geo:2,1", "durationMinutesOffsetFromStartTime": minute });
    let path = Vec::from_iter((0..POINTS).map(point));
    let timeline = json!([{ "startTime": start, "timelinePath": path }]);
    let flags = ["--format", "google", "--object", "phone"];
    assert_imported_or_refused_at_limit(&timeline.to_string(), &flags, POINTS).await;
}

#[tokio::test]
async fn kml_track_with_a_very_long_name_is_refused_at_a_limit() {
    let times = format!("<when>{TIME}</when>").repeat(TRACK_POINTS);
    let points = "<coord>1 2</coord>".repeat(TRACK_POINTS);
    let kml = placemark(&"n".repeat(NAME_BYTES), &format!("<Track>{times}{points}</Track>"));
    assert_imported_or_refused_at_limit(&kml, &[], TRACK_POINTS).await;
}

#[tokio::test]
async fn gpx_track_with_a_very_long_name_is_refused_at_a_limit() {
    let name = "n".repeat(NAME_BYTES);
    let points =
        format!(r#"<trkpt lon="1" lat="2"><time>{TIME}</time></trkpt>"#).repeat(TRACK_POINTS);
    let gpx = format!("<gpx><trk><name>{name}</name><trkseg>{points}</trkseg></trk></gpx>");
    assert_imported_or_refused_at_limit(&gpx, &[], TRACK_POINTS).await;
}

#[tokio::test]
async fn geojson_track_with_a_very_long_id_is_refused_at_a_limit() {
    let feature = json!({
        "type": "Feature",
        "id": "n".repeat(NAME_BYTES),
        "geometry": { "type": "LineString", "coordinates": vec![[1, 2]; TRACK_POINTS] },
        "properties": { "times": vec![TIME; TRACK_POINTS] },
    });
    let flags = ["--format", "geojsonl", "--recorded-at", "times"];
    assert_imported_or_refused_at_limit(&feature.to_string(), &flags, TRACK_POINTS).await;
}
