//! Phones that report to a node with no setting but its world and its endpoints.

use serde_json::{Value, json};

use super::now_ms;
use crate::support::{
    assert_mentions,
    cli::nomad,
    http::Http,
    node::{Builder, Node},
    secure::SecureNetwork,
};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// The degrees of latitude in a metre.
const METRE: f64 = 1.0 / 111_195.0;

fn with_trackers() -> Builder {
    let builder = Node::builder().env("NODE_WORLD_KIND", "earth");
    builder.env("TRACKERS_OSMAND", true).env("TRACKERS_OWNTRACKS", true)
}

async fn recording() -> Node {
    let node = with_trackers().started().await;
    nomad(["history", "record", "phones", "--subjects", "device:", "--retention", "7d"])
        .on(&node)
        .ok()
        .await;
    node
}

/// Sends a batch of times, each with metres to the north of 51.5 and an accuracy.
async fn upload(http: &Http, device: &str, fixes: impl Iterator<Item = (u64, f64, f64)>) -> Value {
    let location = Vec::from_iter(fixes.map(|(time, north_m, accuracy)| {
        let coords =
            json!({ "latitude": 51.5 + north_m * METRE, "longitude": 0.1, "accuracy": accuracy });
        json!({ "timestamp": time, "coords": coords })
    }));
    http.post("/nomad/v1/trackers/osmand", &json!({ "device_id": device, "location": location }))
        .await
        .ok()
}

/// Returns the recorded metres to the north, in order of time.
async fn track(http: &Http, device: &str) -> Vec<u64> {
    let page = http.get(&format!("/nomad/v1/history?id=device:{device}")).await.ok();
    let metres = |item: &Value| ((item["y"].as_f64().unwrap() - 51.5) / METRE).round() as u64;
    page["items"].as_array().unwrap().iter().map(metres).collect()
}

#[tokio::test]
async fn attributes_in_a_field_of_the_report_are_refused() {
    let refusal = nomad(["config", "check"]).env("TRACKERS_ATTRIBUTES", "speed").fails(2).await;
    assert_mentions(&refusal, "choose another name");
}

#[tokio::test]
async fn trackers_on_a_plane_are_refused() {
    let refusal = nomad(["config", "check"]).env("TRACKERS_OSMAND", "true").fails(2).await;
    assert_mentions(&refusal, "need the world earth");
}

#[tokio::test]
async fn parked_phone_has_one_visit_and_no_trip() {
    let node = recording().await;
    let http = node.http();
    let point = json!({ "type": "Point", "coordinates": [0.1, 51.5] });
    let office = json!({ "type": "Feature", "geometry": point, "properties": { "radius": 200 } });
    http.put("/nomad/v1/objects/office:1", &office).await.expect(201);
    let trigger = json!({ "subjects": "device:", "fences": "office:" });
    http.put("/nomad/v1/triggers/visits", &trigger).await.expect(201);

    let start = now_ms() - 3 * HOUR_MS;
    let fix = |minute: u64| match minute % 10 {
        5 => (start + minute * MINUTE_MS, 1_400.0, 1_500.0),
        step => (start + minute * MINUTE_MS, [192.0, 207.0][step as usize % 2], 10.0),
    };
    upload(&http, "ada", (0..100).map(fix)).await;
    let search = async |what: &str| {
        let path = format!("/nomad/v1/history/{what}id=device:ada&from={start}");
        http.get(&path).await.ok()["items"].as_array().unwrap().clone()
    };
    assert_eq!(search("visits?fences=office:&").await.len(), 1);
    assert!(search("trips?").await.iter().all(|it| it["kind"] == "stop"));
    let events = http.get("/nomad/v1/triggers/visits/events?waitMs=5000").await.ok();
    assert_eq!(events["events"].as_array().unwrap().len(), 1, "{events}");
    assert_eq!(
        http.get("/nomad/v1/history/rules/phones").await.ok()["fields"],
        json!(["accuracy"])
    );

    let exact = json!({ "subjects": "device:", "fences": "office:", "exitBuffer": 5 });
    http.put("/nomad/v1/triggers/visits", &exact).await.expect(200);
    assert_eq!(http.put("/nomad/v1/triggers/visits", &trigger).await.ok()["exitBuffer"], 5.0);
}

#[tokio::test]
async fn alarm_is_stored() {
    let node = with_trackers().started().await;
    let http = node.http();
    http.get("/nomad/v1/trackers/osmand?id=ada&lat=51.5&lon=0.1&alarm=sos").await.ok();
    let value = http.get("/nomad/v1/objects/device:ada").await.expect(200).json();
    assert_eq!(value["attributes"]["alarm"], "sos");
}

#[tokio::test]
async fn owntracks_retains_a_report_whose_token_is_refused() {
    let network = SecureNetwork::new();
    let node = with_trackers().secure(&network, "enforced").started().await;
    let phone = node.http_as(&network.credentials("ada", &["report:device:bob"]));
    let report = json!({ "_type": "location", "lat": 51.5, "lon": 0.1, "tst": now_ms() / 1_000 });
    phone.post("/nomad/v1/trackers/owntracks?id=ada", &report).await.expect(503);
    phone.post("/nomad/v1/trackers/owntracks?id=ada&retain=false", &report).await.expect(403);
}

#[tokio::test]
async fn clock_that_is_an_hour_ahead_loses_no_fix() {
    let node = recording().await;
    let (http, device_now) = (node.http(), now_ms() + HOUR_MS);
    // The device has recorded fix `n` of 60 at `n` metres, and the last one just now.
    let fixes = |numbers: std::ops::Range<u64>| {
        numbers.map(move |n| (device_now - (59 - n) * MINUTE_MS, n as f64, 5.0))
    };

    for _resend in 0..2 {
        let receipt = upload(&http, "batch", fixes(30..60)).await;
        assert!(receipt["warning"].is_string(), "{receipt}");
        assert_eq!(track(&http, "batch").await, Vec::from_iter(30..60));
    }
    upload(&http, "backlog", fixes(0..30)).await;
    upload(&http, "backlog", fixes(30..60)).await;
    assert_eq!(track(&http, "backlog").await, Vec::from_iter(0..60));

    // The first counts from its arrival. Fix 59 would fall into the same second, and be thinned.
    for number in 30..59 {
        upload(&http, "single", fixes(number..number + 1)).await;
    }
    assert_eq!(track(&http, "single").await[..29], Vec::from_iter((31..59).chain([30])));
    let (time, latitude) = (device_now - MINUTE_MS / 2, 51.6);
    let alarm = format!("id=single&lat={latitude}&lon=0.1&timestamp={time}&alarm=sos");
    http.get(&format!("/nomad/v1/trackers/osmand?{alarm}")).await.ok();
    let value = http.get("/nomad/v1/objects/device:single").await.expect(200).json();
    assert_eq!(value["attributes"]["alarm"], "sos");
    let near = format!("/nomad/v1/nearby?x=0.1&y={latitude}&radius=10");
    assert_eq!(http.get(&near).await.ok()["items"][0]["id"], "device:single");

    let correct = (1..30).map(|n| (now_ms() - (30 - n) * MINUTE_MS, n as f64, 5.0));
    let before = now_ms() - 2 * MINUTE_MS;
    upload(&http, "outlier", correct.chain([(device_now, 30.0, 5.0)])).await;
    let page = http.get(&format!("/nomad/v1/history?id=device:outlier&from={before}")).await.ok();
    assert!(
        page["items"].as_array().unwrap().len() >= 2,
        "the outlier has shifted the others: {page}"
    );
}
