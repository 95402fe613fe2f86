//! Hardware trackers behind a Traccar server, and the alarms and alerts of the manual.

use serde_json::{Value, json};

use super::now_ms;
use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions, cli::nomad, eventually, grpc, http::Http, node::Node,
};
use nomad_core::model::time::UnixMs;
use nomad_proto::spatial::{
    GetTripTotalsRequest, GetTripsRequest, HistoryQuery,
    spatial_service_client::SpatialServiceClient,
};

const OSMAND: &str = "/nomad/v1/trackers/osmand";
const ALERT: &str = "/nomad/v1/triggers/alert";
const IMEI: &str = "352093081452251";

/// Returns a whole second, as a device does.
fn seconds_ago(count: u64) -> u64 {
    (now_ms() / 1_000 - count) * 1_000
}

async fn with_alert(mut rule: Value) -> Node {
    let builder = Node::builder().env("NODE_WORLD_KIND", "earth").env("TRACKERS_PREFIX", "van:");
    let node = builder.env("TRACKERS_OSMAND", true).env("TRACKERS_OWNTRACKS", true).started().await;
    rule["subjects"] = "van:".into();
    assert_eq!(node.http().put(ALERT, &rule).await.expect(201).json()["ready"], true);
    node
}

async fn with_alarms() -> Node {
    let filter = "attributes.alarm IS NOT NULL";
    with_alert(json!({ "where": filter, "kinds": ["enter"], "fields": ["attributes.alarm"] })).await
}

/// Returns the waiting events, once there are at least `count`.
async fn events(http: &Http, count: usize) -> Vec<Value> {
    let mut events = Vec::new();
    eventually(&format!("{count} events"), RESPONSE_TIMEOUT, async || {
        let page = http.get(&format!("{ALERT}/events?waitMs=500")).await.ok();
        let new = page["events"].as_array().unwrap();
        let ids = Vec::from_iter(new.iter().map(|event| &event["id"]));
        http.post(&format!("{ALERT}/acks"), &json!({ "ids": ids })).await.expect(204);
        events.extend(new.iter().cloned());
        (events.len() >= count).then_some(())
    })
    .await;
    events
}

async fn assert_alarms(http: &Http, expected: &[(&str, u64)]) {
    let events = events(http, expected.len()).await;
    let found = events.iter().map(|event| {
        (event["fields"]["attributes.alarm"].as_str().unwrap(), event["time"].as_u64().unwrap())
    });
    assert_eq!(Vec::from_iter(found), expected);
}

/// Returns what `forward.type=json` posts.
fn forwarded([fix_ms, device_ms]: [u64; 2], is_valid: bool, attributes: Value) -> Value {
    let text = |ms| nomad::UnixMs(ms).to_string().replace('Z', "+00:00");
    json!({
        "position": {
            "id": 0, "attributes": attributes, "deviceId": 3, "protocol": "teltonika",
            "serverTime": text(now_ms()), "deviceTime": text(device_ms), "fixTime": text(fix_ms),
            "valid": is_valid, "latitude": 51.5, "longitude": 0.1, "altitude": 12.0, "speed": 19.438,
            "course": 90.0, "address": null, "accuracy": 0.0, "network": null, "geofenceIds": null,
        },
        "device": { "id": 3, "attributes": {}, "name": "7", "uniqueId": IMEI, "status": "online" },
    })
}

#[tokio::test]
async fn each_alarm_has_one_event_with_the_time_of_its_device() {
    let node = with_alarms().await;
    let (http, start) = (node.http(), seconds_ago(100));
    let mut expected = Vec::new();
    for (second, rest, alarm, is_late) in [
        (10, "", "", false),
        (5, "lat=51.5&lon=0.1&accuracy=900", "sos", true),
        (20, "lat=51.5&lon=0.1", "lowBattery", false),
        (21, "lat=51.5&lon=0.2", "sos", false),
        (21, "lat=51.5&lon=0.2", "sos", false),
        (30, "lat=51.5&lon=0.3", "", false),
        (29, "lat=51.5&lon=0.4", "sos", true),
        (28, "lat=51.5&lon=0.4", "sos", true),
        (40, "", "tampering", false),
    ] {
        let time = start + 1_000 * second;
        let path = format!("{OSMAND}?id=7&timestamp={time}&alarm={alarm}&{rest}");
        let receipt = http.get(&path).await.ok();
        assert_eq!(receipt.to_string().contains("alarm is stored"), is_late, "{receipt}");
        expected.extend((!alarm.is_empty()).then_some((alarm, time)));
    }
    assert_alarms(&http, &expected).await;
    assert_eq!(http.get("/nomad/v1/objects/van:7/position").await.ok()["x"], 0.3);
    http.get(&format!("{OSMAND}?id=7")).await.ok();
    assert_eq!(http.get("/nomad/v1/objects/van:7").await.json(), json!({}));
}

#[tokio::test]
async fn late_alarm_has_its_event_in_an_alert_with_hours() {
    let node = with_alert(json!({
        "where": "attributes.alarm IS NOT NULL", "fields": ["attributes.alarm"], "kinds": ["enter"],
        "hours": "Mon-Sun", "timeZone": "UTC",
    }))
    .await;
    let (http, start) = (node.http(), seconds_ago(100));
    http.get(&format!("{OSMAND}?id=7&timestamp={}&lat=51.5&lon=0.1", start + 5_000)).await.ok();
    http.get(&format!("{OSMAND}?id=7&timestamp={start}&lat=51.5&lon=0.1&alarm=sos")).await.ok();
    assert_alarms(&http, &[("sos", start)]).await;
}

#[tokio::test]
async fn batch_has_an_event_for_each_alarm_with_or_without_a_time() {
    let node = with_alarms().await;
    let (http, start) = (node.http(), seconds_ago(100));
    let report = |time: Option<u64>, alarm: &str| json!({ "timestamp": time, "alarm": alarm, "coords": { "latitude": 51.5, "longitude": 0.1 } });
    let location =
        [(Some(start + 1), "b"), (Some(start), "a"), (None, "c"), (None, "d"), (None, "")];
    let location = location.map(|(time, alarm)| report(time, alarm));
    http.post(OSMAND, &json!({ "device_id": "7", "location": location })).await.ok();
    let events = events(&http, 4).await;
    let alarms = Vec::from_iter(events.iter().map(|event| &event["fields"]["attributes.alarm"]));
    assert_eq!(alarms, ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn speed_alert_outlasts_fixes_without_a_speed() {
    let node = with_alert(json!({ "where": "speed > 25", "dwellMs": 60_000 })).await;
    let (http, start) = (node.http(), seconds_ago(400));
    for step in 0..=30 {
        let speed = if step == 30 {
            "80"
        } else if step % 5 == 4 {
            ""
        } else {
            "126"
        };
        let time = start + 10_000 * step;
        let fix = format!("lat=51.5&lon=0.{step:03}&timestamp={time}&speed={speed}&speedUnit=kmh");
        http.get(&format!("{OSMAND}?id=7&{fix}")).await.ok();
    }
    let events = events(&http, 3).await;
    let shown = events.iter().map(|it| json!([it["kind"], it["time"].as_u64().unwrap() - start]));
    assert_eq!(
        Value::from_iter(shown),
        json!([["enter", 0], ["dwell", 60_000], ["exit", 300_000]])
    );
}

#[tokio::test]
async fn both_forwarders_of_traccar_store_a_position_with_its_units_and_its_alarm() {
    let node = with_alarms().await;
    let (http, time) = (node.http(), seconds_ago(100));
    let attributes = json!({ "alarm": "sos", "ignition": true, "battery": 4.1, "batteryLevel": 80, "charge": true });
    let body = forwarded([time; 2], true, attributes.clone());
    let escaped = String::from_iter(attributes.to_string().bytes().map(|it| format!("%{it:02X}")));
    let url = format!(
        "{OSMAND}?id=8&lat=51.5&lon=0.1&altitude=12.0&timestamp={time}&deviceTime={time}&valid=true&speed=19.438&bearing=90.0&accuracy=0.0&attributes={escaped}"
    );
    let receipts = [
        (IMEI, http.post(OSMAND, &body).await),
        ("7", http.post(&format!("{OSMAND}?idFrom=name"), &body).await),
        ("8", http.get(&url).await),
    ];
    for (name, receipt) in receipts {
        assert_eq!(receipt.ok(), json!({ "stored": true }));
        let object = http.get(&format!("/nomad/v1/objects/van:{name}")).await;
        let value = json!({
            "attributes": attributes, "speed": 10.0, "heading": 90.0, "ignition": true, "battery": 80.0, "charging": true,
        });
        assert_eq!(object.json(), value, "{name}");
        assert_eq!(object.header("nomad-position"), "0.1,51.5,12");
        assert_eq!(object.header("nomad-position-time"), time.to_string());
    }
    assert_alarms(&http, &[("sos", time); 3]).await;
}

#[tokio::test]
async fn forwarded_message_without_a_new_fix_has_its_alarm_and_moves_nothing() {
    let node = with_alarms().await;
    let (http, time) = (node.http(), seconds_ago(100));
    let send = async |times, is_valid, attributes| {
        http.post(OSMAND, &forwarded(times, is_valid, attributes)).await.ok()
    };
    let object = format!("/nomad/v1/objects/van:{IMEI}");
    // This is what Traccar has for a device that has never had a fix.
    send([0, time], false, json!({ "alarm": "powerCut" })).await;
    assert_eq!(http.get(&format!("{object}/position")).await.status, 404);

    let mut inputs = Value::from_iter((100..150).map(|number| (format!("io{number}"), 1)));
    inputs["odometer"] = 1_200.into();
    assert_mentions(&send([time + 1_000; 2], true, inputs).await.to_string(), "dropped");
    send([time + 1_000, time + 6_000], true, json!({ "alarm": "sos", "sat": 0 })).await;
    assert_alarms(&http, &[("powerCut", time), ("sos", time + 6_000)]).await;
    let stored = http.get(&object).await;
    assert_eq!(stored.header("nomad-position-time"), (time + 1_000).to_string());
    let attributes = &stored.json()["attributes"];
    assert_eq!([&attributes["odometer"], &attributes["sat"]], [1_200, 0]);
    assert_eq!(attributes.as_object().unwrap().len(), 32 + 1);
}

#[tokio::test]
async fn local_time_of_a_message_shifts_no_fix() {
    let node = with_alarms().await;
    let (http, start) = (node.http(), seconds_ago(10));
    for time in (start..).step_by(1_000).take(3) {
        http.post(OSMAND, &forwarded([time, time + 7_200_000], true, json!({}))).await.ok();
        let object = http.get(&format!("/nomad/v1/objects/van:{IMEI}")).await;
        assert_eq!(object.header("nomad-position-time"), time.to_string());
    }
}

#[tokio::test]
async fn body_that_is_no_report_gets_an_error() {
    let node = with_alarms().await;
    let http = node.http();
    let position = forwarded([now_ms(); 2], true, json!({}));
    let mut event = position.clone();
    event["event"] = json!({ "type": "alarm" });
    for (path, body, status, reason) in [
        (format!("{OSMAND}?id=7"), json!({ "lat": 51.5, "lon": 0.1 }), 415, "no field location"),
        (format!("{OSMAND}?id=7"), json!([position]), 415, "no report"),
        (OSMAND.to_owned(), event, 415, "forward.url"),
        (format!("{OSMAND}?idFrom=imei"), position.clone(), 400, "uniqueId or name"),
        (OSMAND.to_owned(), json!({ "position": {} }), 400, "device.uniqueId"),
        ("/nomad/v1/trackers/owntracks?retain=false".to_owned(), position, 415, "_type"),
    ] {
        let response = http.post(&path, &body).await.expect(status);
        assert_mentions(&response.json()["detail"].to_string(), reason);
    }
    assert_eq!(http.get("/nomad/v1/objects?prefix=van:").await.ok()["items"], json!([]));
}

#[tokio::test]
async fn vehicle_data_is_recorded_exported_and_totalled_through_each_interface() {
    let node = with_alarms().await;
    let http = node.http();
    let run = async |line: &str| nomad(line.split(' ')).on(&node).ok().await;
    run("history record trucks --subjects van: --retention 90d --fields ignition,odometer,driver,attributes.note").await;
    // It idles for ten minutes at noon, 40 days ago and yesterday.
    let noons = [40, 1].map(|days| (now_ms() / 86_400_000 - days) * 86_400_000 + 43_200_000);
    for (day, minute) in (0..2).flat_map(|day| [0, 10, 20].map(|minute| (day, minute))) {
        let attributes = match minute {
            0 => json!({ "ignition": true, "odometer": day, "driver": "=<Ada>" }),
            10 => json!({ "ignition": false }),
            _ => json!({ "note": "x".repeat(60) }),
        };
        http.post(OSMAND, &forwarded([noons[day] + 60_000 * minute; 2], true, attributes))
            .await
            .ok();
    }
    let show = format!("history show van:{IMEI} --from 41d --output");
    let csv = run(&format!("{show} csv")).await;
    assert_mentions(&csv.text(), ",,\"'=<Ada>\",false,0\r\n");
    assert_mentions(&csv.stderr, "the field driver could not be recorded for 1 of these");
    assert_mentions(
        &run(&format!("{show} gpx")).await.text(),
        "<nomad:driver>=&lt;Ada&gt;</nomad:driver>",
    );

    // The first noon in UTC is the next day's midnight in this zone.
    let date = |days: u64| UnixMs(noons[0] + days * 86_400_000).to_string()[..10].to_owned();
    let local = format!("prefix=van:&by=day&timeZone=%2B12:00&from={}&to={}", date(1), date(2));
    let days = http.get(&format!("/nomad/v1/history/trips/totals?{local}")).await.ok();
    let [day] = &days["items"].as_array().unwrap()[..] else { panic!("{days}") };
    assert!(day["day"] == date(1) && day["fields"]["ignition"]["trueMs"] == 600_000, "{day}");

    let search = format!("prefix=van:&from={}&by=object,day", noons[0]);
    let rest = http
        .get(&format!(
            "/nomad/v1/history/trips/totals?{search}&limit=1&format=csv&columns=ignition"
        ))
        .await;
    assert_eq!(rest.header("content-type"), "text/csv; charset=utf-8");
    let printed = run(&format!(
        "history trips --prefix van: --from {} --by-day --columns ignition --output csv",
        noons[0]
    ))
    .await
    .text();
    assert_eq!(rest.text(), printed);
    assert!(printed.ends_with(",false,600000,600000\r\n"), "{printed}");

    let query =
        HistoryQuery { prefix: "van:".into(), from_time: Some(noons[1]), ..Default::default() };
    let trips = Some(GetTripsRequest { query: Some(query), ..Default::default() });
    let request = GetTripTotalsRequest { trips, by: "month".into(), time_zone: "UTC".into() };
    let mut client = SpatialServiceClient::new(grpc::channel(&node.storage).await);
    let totals = client.get_trip_totals(request).await.unwrap().into_inner().items;
    let [field] = &totals[0].fields[..] else { panic!("{totals:?}") };
    assert_eq!(
        (&*field.name, field.stop_true_ms, totals[0].stop_ms),
        ("ignition", 600_000, 1_200_000)
    );
}
