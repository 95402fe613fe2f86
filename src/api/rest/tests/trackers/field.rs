//! What phones send besides good fixes: poor ones, heartbeats, batches, attributes and wrong times.

use serde_json::{Value, json};

use super::{Client, NOW, OSMAND, OWNTRACKS, start, start_with};
use nomad_core::world::Geometry;

const OBJECT: &str = "/nomad/v1/objects/device:a";
const PROBLEMS: &str = "/nomad/v1/trackers/problems";

impl Client {
    /// Returns the receipt of a report of the device `a`.
    async fn send_report(&self, query: &str) -> Value {
        let response = self.get(&format!("{OSMAND}?id=a&{query}")).await;
        assert_eq!(response.status, 200, "{query}: {:?}", response.body);
        response.json()
    }

    async fn assert_position(&self, position: &str, time_secs: u64) {
        let object = self.get(OBJECT).await;
        assert_eq!(
            ["nomad-position", "nomad-position-time"].map(|it| object.header(it)),
            [position, &(time_secs * 1_000).to_string()]
        );
    }

    #[track_caller]
    fn assert_count(&self, metric: &str, reason: &str, count: u64) {
        let sample = format!("nomad_tracker_{metric}_total{{reason=\"{reason}\"}} {count}\n");
        assert!(self.node.backend.metrics.encode().contains(&sample), "{sample}");
    }
}

#[track_caller]
fn assert_receipt(receipt: &Value, is_stored: bool, warning: &str) {
    let text = receipt["warning"].as_str().unwrap_or_default();
    assert!(receipt["stored"] == is_stored && text.contains(warning), "{receipt}");
}

#[tokio::test]
async fn poor_fixes_and_signs_of_life_update_the_battery_and_leave_the_position() {
    let client = start_with(|config| {
        (config.node.world.kind, config.trackers.max_accuracy) = (Geometry::Earth, 100);
    })
    .await;
    let fixed_at = NOW - 900;
    let good = client.send_report(&format!("lat=2&lon=1&accuracy=100&timestamp={fixed_at}")).await;
    assert_eq!(good, json!({ "stored": true }));
    let cases = [
        ("lat=3&lon=3&accuracy=1400", "inaccurate", "trackers.maxAccuracy is 100"),
        ("lat=0&lon=0&accuracy=5", "zero_position", "0,0"),
        ("lat=3&lon=3&valid=false", "invalid", "valid is false"),
        ("", "no_position", ""),
    ];
    for (battery, (query, reason, warning)) in (1..).zip(cases) {
        let query = format!("{query}&batt={battery}&timestamp={}", fixed_at + battery);
        assert_receipt(&client.send_report(&query).await, warning.is_empty(), warning);
        let value = json!({ "accuracy": 100.0, "battery": battery as f64 });
        assert_eq!(client.get(OBJECT).await.json(), value);
        client.assert_count("heartbeats", reason, 1);
    }
    let ping = json!({ "_type": "location", "t": "p", "lat": 2, "lon": 1, "tst": fixed_at, "created_at": NOW, "batt": 9 });
    let response = client.post(&format!("{OWNTRACKS}?id=a"), &ping).await;
    assert_eq!((response.status, response.header("nomad-warning")), (200, ""));
    assert_eq!(client.get(OBJECT).await.json()["battery"], 9.0);
    client.assert_count("heartbeats", "ping", 1);
    client.assert_position("1,2", fixed_at).await;
    assert!(client.node.backend.metrics.encode().contains("discarded_reports_total 0\n"));
    client.node.stop().await;
}

#[tokio::test]
async fn wrong_clock_is_corrected_or_reported() {
    let client = start().await;
    let rolled_over = NOW - 60 - 1_024 * 7 * 86_400;
    let receipt = client.send_report(&format!("lat=1&lon=1&timestamp={rolled_over}")).await;
    assert_receipt(&receipt, true, "rolled over");
    client.assert_position("1,1", NOW - 60).await;
    client.assert_count("warnings", "week_rollover", 1);

    let ahead = format!("lat=2&lon=2&timestamp={}", NOW + 7_200 - 30);
    assert_eq!(
        client.send_report(&format!("{ahead}&clockOffset=2h")).await,
        json!({ "stored": true })
    );
    client.assert_position("2,2", NOW - 30).await;
    assert_receipt(&client.send_report(&ahead).await, false, "clockOffset=2h");
    client.assert_position("2,2", NOW).await;
    client.assert_count("warnings", "future_time", 1);
    let misspelt = client.get(&format!("{OSMAND}?id=a&{ahead}&clockOffset=two")).await;
    misspelt.assert_problem(400, "clockOffset", "such as 2h");
    client.node.stop().await;
}

#[tokio::test]
async fn batch_is_applied_in_the_order_of_its_times_and_names_its_bad_reports() {
    let client = start().await;
    let location =
        |x: u64| json!({ "timestamp": NOW - 100 + x, "coords": { "longitude": x, "latitude": 1 } });
    let batch = json!({ "device_id": "a", "location": [location(1), location(3), location(2)] });
    assert_eq!(client.post(OSMAND, &batch).await.json(), json!({ "stored": true }));
    client.assert_position("3,1", NOW - 97).await;

    let feature = |x: u64| json!({ "geometry": { "coordinates": [x, 1] }, "properties": { "timestamp": NOW - 100 + x } });
    let batch = json!({ "locations": [feature(4), { "geometry": null }, feature(5)] });
    client.post(OSMAND, &batch).await.assert_problem(400, "device_id", "in the app");
    let (request, json) = (format!("POST {OSMAND}?id=a"), ("content-type", "application/json"));
    assert_eq!(client.send(&request, &[json], format!("{batch}\0")).await.status, 400);
    let receipt = client.post(&format!("{OSMAND}?id=a"), &batch).await.json();
    assert_receipt(&receipt, false, "1 of 3 reports");
    assert_eq!(receipt["result"], "ok");
    client.assert_position("5,1", NOW - 95).await;
    client.node.stop().await;
}

#[tokio::test]
async fn attributes_stay_until_they_are_reported_again_and_a_dropped_alarm_is_reported() {
    let client = start_with(|config| config.trackers.attributes.clear()).await;
    assert_receipt(
        &client.send_report("lat=1&lon=1&alarm=sos").await,
        false,
        "trackers.attributes",
    );
    client.node.stop().await;

    let client = start_with(|config| config.trackers.attributes = "extra".into()).await;
    let sticky = json!({ "ignition": false, "hAcc": 7, "Course": 90 });
    for (query, value) in [
        (
            "alarm=sos&ignition=true",
            json!({ "extra": { "alarm": "sos", "ignition": true }, "ignition": true }),
        ),
        (
            "ignition=false&token=secret",
            json!({ "extra": { "ignition": false }, "ignition": false }),
        ),
        (
            "hAcc=7&Course=90",
            json!({ "extra": { "ignition": false, "hAcc": 7, "Course": 90 }, "ignition": false, "accuracy": 7.0, "heading": 90.0 }),
        ),
        (
            "batt=5&charge=true",
            json!({ "extra": sticky, "ignition": false, "battery": 5.0, "charging": true }),
        ),
        ("", json!({ "extra": sticky, "ignition": false, "battery": 5.0, "charging": true })),
        ("batt=6", json!({ "extra": sticky, "ignition": false, "battery": 6.0 })),
    ] {
        assert_eq!(client.send_report(&format!("lat=1&lon=1&{query}")).await["stored"], true);
        assert_eq!(client.get(OBJECT).await.json(), value);
    }
    client.node.stop().await;
}

#[tokio::test]
async fn reports_from_before_a_new_put_of_a_deleted_device_are_applied() {
    let client = start().await;
    client.send_report(&format!("lat=1&lon=1&timestamp={NOW}")).await;
    assert_eq!(client.send(&format!("DELETE {OBJECT}"), &[], "").await.status, 204);
    client.node.clock.advance_ms(60_000);
    assert_eq!(client.send(&format!("PUT {OBJECT}"), &[], "{}").await.status, 201);
    for x in [2, 3] {
        let receipt =
            client.send_report(&format!("lat=1&lon={x}&timestamp={}", NOW + 10 * x)).await;
        assert_eq!(receipt, json!({ "stored": true }));
        assert_eq!(client.get(OBJECT).await.header("nomad-position"), format!("{x},1"));
    }
    client.node.stop().await;
}

#[tokio::test]
async fn list_has_the_last_problem_of_each_device() {
    let client = start().await;
    for query in
        ["id=a&lat=NaN&lon=1", "id=b&lat=1&lon=1", "id=c&clockOffset=x", "id=a&lat=99&lon=1"]
    {
        client.node.clock.advance_ms(1_000);
        client.get(&format!("{OSMAND}?{query}")).await;
    }
    let list = client.get(PROBLEMS).await.json();
    let summary = |item: &Value| json!([item["id"], item["status"], item["time"]]);
    assert_eq!(
        Value::from_iter(list["items"].as_array().unwrap().iter().map(summary)),
        json!([["device:a", 200, (NOW + 4) * 1_000], ["device:c", 400, (NOW + 3) * 1_000]])
    );
    assert!(list["items"][0]["detail"].as_str().unwrap().contains("99"), "{list}");
    let of_prefix = client.get(&format!("{PROBLEMS}?prefix=device:c")).await.json();
    assert_eq!(of_prefix["items"], json!([list["items"][1]]));
    client.node.stop().await;
}

#[tokio::test]
async fn report_and_status_on_a_plane_name_the_key_of_the_world() {
    let client = start().await;
    assert_receipt(&client.send_report("lat=51.5&lon=-0.1").await, false, "node.world.kind: earth");
    let status = client.get("/nomad/v1/status").await.json();
    assert!(status["warnings"].to_string().contains("node.world.kind: earth"), "{status}");
    client.node.stop().await;
}
