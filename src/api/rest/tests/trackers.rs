//! Reports in the forms that the tracking apps send.

mod field;

use serde_json::json;

use super::Client;
use crate::test_backend::NOW;
use nomad_config::Config;

const OSMAND: &str = "/nomad/v1/trackers/osmand";
const OWNTRACKS: &str = "/nomad/v1/trackers/owntracks";

async fn start() -> Client {
    start_with(|_| {}).await
}

async fn start_with(configure: impl FnOnce(&mut Config)) -> Client {
    let mut config = Config::default();
    (config.trackers.osmand, config.trackers.owntracks) = (true, true);
    configure(&mut config);
    Client::with(config).await
}

#[tokio::test]
async fn each_form_stores_position_time_speed_and_battery() {
    let client = start().await;
    let rest = "altitude=30&bearing=90&accuracy=8&batt=57&charge=true&hdop=1";
    let place = format!("lat=2&lon=1&speed=19.438&{rest}");
    let traccar = json!({ "device_id": "f", "location": {
        "timestamp": "2023-11-14T22:13:20.000Z", "is_moving": true, "extras": {},
        "coords": { "latitude": 2, "longitude": 1, "accuracy": 8, "speed": 10, "heading": 90, "altitude": 30 },
        "battery": { "level": 0.57, "is_charging": true },
    }});
    let owntracks = json!({
        "_type": "location", "lat": 2, "lon": 1, "tst": 1_700_000_000, "vel": 36, "cog": 90, "alt": 30, "acc": 8,
        "batt": 57, "bs": 2, "tid": "ph", "topic": "owntracks/ada/phone",
    });
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let named = [("x-limit-u", "eve"), ("x-limit-d", "tablet")];
    for (device, call, headers, body) in [
        ("a", format!("GET {OSMAND}?id=a&timestamp=1700000000000&{place}"), &[][..], String::new()),
        ("b", format!("POST {OSMAND}?deviceid=b&timestamp=1700000000&{place}"), &[], String::new()),
        (
            "c",
            format!("POST {OSMAND}"),
            &form,
            format!("id=c&timestamp=2023-11-14+22%3A13%3A20&{place}"),
        ),
        (
            "d",
            format!("GET {OSMAND}?id=d&timestamp=2023-11-14T23:13:20+01:00&{place}"),
            &[],
            String::new(),
        ),
        (
            "e",
            format!(
                "GET {OSMAND}?id=e&timestamp=1700000000&location=2,1&speed=10&speedUnit=mps&{rest}"
            ),
            &[],
            String::new(),
        ),
        ("f", format!("POST {OSMAND}"), &[], format!("\u{feff}{traccar}")),
        ("ada:phone", format!("POST {OWNTRACKS}"), &[], owntracks.to_string()),
        ("eve:tablet", format!("POST {OWNTRACKS}"), &named, owntracks.to_string()),
        ("bob:car", format!("POST {OWNTRACKS}?u=bob&d=car"), &named, owntracks.to_string()),
        ("g", format!("POST {OWNTRACKS}?id=g"), &named, owntracks.to_string()),
    ] {
        let response = client.send(&call, headers, body).await;
        let expected = if call.contains(OWNTRACKS) { json!([]) } else { json!({ "stored": true }) };
        assert_eq!((response.status, response.json()), (200, expected), "{call}");
        let object = client.get(&format!("/nomad/v1/objects/device:{device}")).await;
        assert_eq!(
            ["nomad-position", "nomad-position-time"].map(|it| object.header(it)),
            ["1,2,30", "1700000000000"],
            "{call}"
        );
        let value = json!({ "speed": 10.0, "heading": 90.0, "accuracy": 8.0, "battery": 57.0, "charging": true });
        let mut stored = object.json();
        stored.as_object_mut().unwrap().remove("attributes");
        assert_eq!(stored, value, "{call}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn report_retains_other_members_and_is_not_called_stored_if_late_or_in_the_future() {
    let client = start().await;
    let path = "/nomad/v1/objects/device:a";
    client.send(&format!("PUT {path}"), &[], r#"{"driver":"ada","speed":3,"battery":50}"#).await;
    for (time, x, is_stored) in
        [(NOW - 10, 1, true), (NOW - 10, 1, true), (NOW - 20, 2, false), (NOW + 3_600, 3, false)]
    {
        let receipt =
            client.get(&format!("{OSMAND}?id=a&lat=1&lon={x}&timestamp={time}&speed=-1")).await;
        assert_eq!(receipt.json()["stored"], is_stored, "{:?}", receipt.body);
    }
    let object = client.get(path).await;
    let clock =
        json!({ "offsetMs": 0, "deviceTime": (NOW + 3_600) * 1_000, "arrivalTime": NOW * 1_000 });
    assert_eq!(object.json(), json!({ "driver": "ada", "battery": 50, "deviceClock": clock }));
    assert_eq!(object.header("nomad-position-time"), (NOW * 1_000).to_string());
    client.node.stop().await;
}

#[tokio::test]
async fn invalid_report_is_confirmed_counted_and_changes_nothing() {
    let client = start().await;
    let invalid = [
        (OSMAND, "lat=1&lon=1", "id is missing"),
        (OSMAND, "id=a&lat={0}&lon=1", "{0}"),
        (OSMAND, "id=a&lat=NaN&lon=1", "NaN"),
        (OSMAND, "id=a&lat=99&lon=1", "99"),
        (OSMAND, "id=a%0Ab&lat=1&lon=1", "control character"),
        (OSMAND, "id=a&lat=1&lon=1&timestamp=noon", "noon"),
        (OSMAND, "id=a&lat=1&lon=1&timestamp=0", "1970"),
        (OSMAND, "id=a&latitude=1&longitude=1", "lat and lon"),
        (OSMAND, r#"{"device_id":"a""#, "cannot be read"),
        (OWNTRACKS, r#"{"_type":"encrypted","data":"x"}"#, "encryption key"),
        (OWNTRACKS, r#"{"_type":"location","lat":1,"lon":1}"#, "id is missing"),
    ];
    let others = [(OWNTRACKS, r#"{"_type":"waypoint","lat":1,"lon":1}"#, ""), (OWNTRACKS, "", "")];
    for (path, body, reason) in invalid.into_iter().chain(others) {
        let response = client.send(&format!("POST {path}"), &[], body).await;
        let warning = response.header("nomad-warning");
        assert!(response.status == 200 && warning.contains(reason), "{body}: {warning}");
    }
    let sample = format!("nomad_tracker_discarded_reports_total {}\n", invalid.len());
    assert!(client.node.backend.metrics.encode().contains(&sample));
    assert_eq!(client.get("/nomad/v1/objects").await.ids(), [""; 0]);
    client.node.stop().await;
}

#[tokio::test]
async fn neither_a_page_nor_a_head_request_nor_a_default_node_writes() {
    let report = format!("{OSMAND}?id=a&lat=1&lon=1");
    let client = start().await;
    for header in [
        ("Origin", "null"),
        ("Referer", "http://page.example/"),
        ("Sec-Fetch-Site", "cross-site"),
        ("User-Agent", "Mozilla/5.0 (X11; Linux x86_64)"),
    ] {
        client
            .send(&format!("GET {report}"), &[header], "")
            .await
            .assert_problem(403, header.0, "browser");
    }
    client.send(&format!("HEAD {report}"), &[], "").await;
    assert_eq!(client.get("/nomad/v1/objects").await.ids(), [""; 0]);
    client.node.stop().await;

    let client = Client::start().await;
    client.get(&report).await.assert_problem(404, "", "trackers.osmand");
    let owntracks = format!("{OWNTRACKS}?retain=false");
    client.post(&owntracks, &json!({})).await.assert_problem(404, "", "trackers.owntracks");
    client.node.stop().await;
}
