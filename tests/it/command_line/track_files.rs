//! GPX, KML and Google's timeline on their way through a node.

use nomad_core::model::time::UnixMs;
use serde_json::{Value, json};

use crate::support::{assert_mentions, cli::nomad, node::Node, unix_now};

async fn start() -> Node {
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    let record =
        "history record fleet --subjects van: --retention 30d --fields speed,ignition,fuel";
    nomad(record.split(' ')).on(&node).ok().await;
    node
}

/// Returns the start of an hour about a day ago.
fn start_ms() -> u64 {
    (unix_now() as u64 / 3_600 - 23) * 3_600_000
}

#[tokio::test]
async fn gpx_reads_back_with_its_fields() {
    let (node, time) = (start().await, start_ms());
    let run = |line: &str| nomad(line.split(' ')).on(&node);
    let table = format!("time,lon,lat,speed,ignition,fuel\n{time},1,2,4.5,true,-0.25\n");
    run("import --object van:1").stdin(table).ok().await;
    let gpx = run("history show van:1 --output gpx").ok().await.text();
    run("import --object van:2").stdin(gpx).ok().await;
    let copy = run("history show van:2").ok().await.text();
    assert_mentions(&copy, "1,2  fuel=-0.25  ignition=true  speed=4.5");
}

#[tokio::test]
async fn gpx_of_two_devices_changes_nothing() {
    let (node, start_ms) = (start().await, start_ms());
    let track = |lon: u32| {
        let points = [start_ms, start_ms + 600_000]
            .map(|ms| format!("<trkpt lat='2' lon='{lon}'><time>{}</time></trkpt>", UnixMs(ms)));
        format!("<trk>{}</trk>", points.concat())
    };
    let gpx = format!("<gpx>{}{}</gpx>", track(1), track(3));
    let refused = nomad(["import", "--object", "van:1"]).on(&node).stdin(gpx).fails(1).await;
    assert_mentions(&refused, "two devices");
    node.http().get("/nomad/v1/objects/van:1").await.expect(404);
}

#[tokio::test]
async fn google_visit_is_a_stop_of_its_duration_and_nothing_is_thinned() {
    let (node, start_ms) = (start().await, start_ms());
    let time = |seconds: u64| UnixMs(start_ms + seconds * 1_000).to_string();
    let place = |lon: f64| format!("geo:50,{lon}");
    let path = |start: u64, lons: [f64; 3]| {
        let points = lons
            .map(|lon| json!({ "point": place(lon), "durationMinutesOffsetFromStartTime": "0" }));
        json!({ "startTime": time(start), "timelinePath": points })
    };
    let activity = |start, end, [from, to]: [f64; 2]| {
        let activity = json!({ "start": place(from), "end": place(to) });
        json!({ "startTime": time(start), "endTime": time(end), "activity": activity })
    };
    let visit = json!({ "topCandidate": { "placeLocation": place(8.02) } });
    let timeline = json!({ "semanticSegments": [
        activity(0, 120, [8.0, 8.018]),
        path(60, [8.008, 8.012, 8.016]),
        { "startTime": time(120), "endTime": time(28_920), "visit": visit },
        activity(28_920, 29_040, [8.022, 8.04]),
        path(28_980, [8.028, 8.032, 8.036]),
    ] });
    let run = |line: &str| nomad(line.split(' ')).on(&node);
    let imported = run("import --object van:1").stdin(timeline.to_string()).ok().await;
    assert_eq!(imported.text(), "10 rows imported\n");
    let trips = node.http().get("/nomad/v1/history/trips?id=van:1").await.json();
    let is_stop = |item: &&Value| item["kind"] == "stop";
    let stop = trips["items"].as_array().unwrap().iter().find(is_stop).unwrap();
    assert_eq!([&stop["start"], &stop["end"]], [120_000, 28_920_000].map(|ms| start_ms + ms));
}

#[tokio::test]
async fn kml_area_with_a_label_is_a_geofence() {
    let node = start().await;
    let ring = "<LinearRing><coordinates>1,1 3,1 2,3 1,1</coordinates></LinearRing>";
    let kml = format!(
        "<kml><Placemark><name>depot</name><MultiGeometry><Point><coordinates>2,2</coordinates></Point>\
         <Polygon><outerBoundaryIs>{ring}</outerBoundaryIs></Polygon></MultiGeometry></Placemark></kml>"
    );
    nomad(["import"]).on(&node).stdin(kml).ok().await;
    nomad(["import"]).on(&node).stdin("id,lon,lat\nin,2,1.5\nout,5,5\n").ok().await;
    let found = node.http().get("/nomad/v1/within?geofence=depot").await.json();
    let ids = found["items"].as_array().unwrap().iter().map(|item| &item["id"]);
    assert_eq!(Vec::from_iter(ids), ["in"]);
}
