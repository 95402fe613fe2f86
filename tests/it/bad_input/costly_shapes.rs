//! Searches with shapes that are within the limit on vertices, but whose every side is near every other.

use std::{fs, time::Duration};

use serde_json::{Value, json};

use crate::support::{RESPONSE_TIMEOUT, assert_mentions, eventually, http::Http, node::Node};

const STRIPS: u32 = 19_000;
/// The distance between two strips of a shape, along x.
const PITCH: f64 = 4.0 / STRIPS as f64;
/// Time in which a node must be idle again. A search that went on would take longer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns thin diagonal strips. With the offsets 0 and 0.5, the strips of two shapes alternate.
fn strips(offset: f64) -> Value {
    let strip = |number| {
        let left = (f64::from(number) + offset) * PITCH;
        let right = left + PITCH / 4.0;
        json!([[[left, 0], [right, 0], [right + 5.0, 9], [left + 5.0, 9], [left, 0]]])
    };
    json!({ "type": "MultiPolygon", "coordinates": Vec::from_iter((0..STRIPS).map(strip)) })
}

async fn put_shape(http: &Http, id: &str, shape: &Value) {
    let put = http.call("PUT", &format!("/nomad/v1/objects/{id}"));
    put.header("content-type", "application/geo+json")
        .body(shape.to_string())
        .send()
        .await
        .expect(201);
}

/// Returns the processor time that a node has used, in hundredths of a second.
fn processor_ticks(node: &Node) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", node.pid())).unwrap();
    let (_, fields) = stat.rsplit_once(") ").unwrap();
    fields.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
}

/// Waits until a node uses less than a tenth of a core.
pub(super) async fn await_idle(node: &Node, what: &str, limit: Duration) {
    eventually(what, limit, async || {
        let before = processor_ticks(node);
        tokio::time::sleep(Duration::from_millis(500)).await;
        (processor_ticks(node) - before < 5).then_some(())
    })
    .await;
}

async fn assert_work_ends_with_request(node: &Node, path: &str) {
    await_idle(node, "the node is idle before the search", RESPONSE_TIMEOUT).await;
    let http = node.http();
    let search = http.call("GET", path).header("nomad-timeout", "1000").try_send();
    // Any response will do, or none.
    let _ = tokio::time::timeout(Duration::from_secs(2), search).await;
    await_idle(node, "the node is idle after the search", IDLE_TIMEOUT).await;
}

#[tokio::test]
async fn intersects_of_alternating_strips_is_answered_or_refused_with_the_limit() {
    let timeout_s = RESPONSE_TIMEOUT.as_secs() - 5;
    let node =
        Node::builder().env("LIMITS_REQUESTTIMEOUT", format!("{timeout_s}s")).started().await;
    let http = node.http();
    put_shape(&http, "strips", &strips(0.0)).await;
    let response = http.post("/nomad/v1/intersects", &strips(0.5)).await;
    if response.status == 400 {
        assert_mentions(&response.text(), "limit");
    } else {
        let page = response.ok();
        assert_eq!((&page["items"], &page["complete"]), (&json!([]), &json!(true)));
    }

    // The stored shape is still found by an ordinary query.
    let page = http.get("/nomad/v1/intersects?bbox=4,4,5,5").await.ok();
    assert_eq!(page["items"][0]["id"], "strips");
}

#[tokio::test]
async fn intersects_stops_when_its_request_has_ended() {
    let node = Node::builder().started().await;
    let http = node.http();
    put_shape(&http, "stored", &strips(0.0)).await;
    put_shape(&http, "fence", &strips(0.5)).await;
    // The node indexes the shapes and parses the fence, so that the search itself starts in time.
    http.get("/nomad/v1/intersects?geofence=fence&prefix=none").await.ok();
    assert_work_ends_with_request(&node, "/nomad/v1/intersects?geofence=fence&prefix=stored").await;
}

#[tokio::test]
async fn within_stops_when_its_request_has_ended() {
    let node = Node::builder().started().await;
    let http = node.http();
    put_shape(&http, "fence", &strips(0.0)).await;
    http.get("/nomad/v1/within?geofence=fence").await.ok();
    // Beside the strips but in their bounding box, so that each is tested against all their sides.
    for batch in 0..4 {
        let at = |number| json!({ "id": format!("{batch}:{number}"), "x": 0.5, "y": 8 });
        let moves = Value::from_iter((0..5_000).map(at));
        http.post("/nomad/v1/positions?upsert=true", &moves).await.ok();
    }
    assert_work_ends_with_request(&node, "/nomad/v1/within?geofence=fence").await;
}
