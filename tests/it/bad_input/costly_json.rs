//! JSON that is within the limit on a body, but would take a hundred times its size as a tree.

use bytes::Bytes;
use futures::future::join_all;
use serde_json::json;

use crate::support::{RESPONSE_TIMEOUT, assert_mentions, http::HttpResponse, node::Node, report};

/// The default of `limits.requestBytes`.
const GROWTH_BYTES_MAX: u64 = 256 << 20;
/// Leaves room for other members in a body of 4 MiB.
const FILLER_BYTES: usize = 4_000_000;
const CONCURRENT_REQUESTS: usize = 8;
const POLYGON: &str = r#""type":"Polygon","coordinates":[[[0,0],[4,0],[0,4],[0,0]]]"#;

struct MeasuredNode {
    node: Node,
    idle_bytes: u64,
}

impl MeasuredNode {
    async fn start() -> Self {
        let builder = Node::builder()
            .env("NODE_WORLD_KIND", "earth")
            .env("TRACKERS_OSMAND", true)
            .env("TRACKERS_OWNTRACKS", true)
            .env("LIMITS_REQUESTTIMEOUT", format!("{}s", RESPONSE_TIMEOUT.as_secs() - 5));
        let node = builder.started().await;
        Self { idle_bytes: node.resident_bytes(), node }
    }

    async fn post_concurrently(&self, path: &str, body: String) -> Vec<HttpResponse> {
        let http = self.node.http();
        let body = Bytes::from(body);
        let post = |_| http.call("POST", path).body(body.clone()).send();
        let responses = join_all((0..CONCURRENT_REQUESTS).map(post)).await;
        self.assert_memory_is_bounded(path);
        responses
    }

    fn assert_memory_is_bounded(&self, what: &str) {
        let growth_bytes = self.node.peak_resident_bytes().saturating_sub(self.idle_bytes);
        let text = format!("{what}: the node grew by {} MiB", growth_bytes >> 20);
        report(&text);
        assert!(growth_bytes < GROWTH_BYTES_MAX, "{text}");
    }
}

/// Returns a JSON array of about `FILLER_BYTES`.
fn array_of(element: &str) -> String {
    format!("[{}]", vec![element; FILLER_BYTES / (element.len() + 1)].join(","))
}

fn small_objects() -> String {
    array_of(r#"{"":0}"#)
}

#[tokio::test]
async fn tracker_reports_with_ignored_members_are_stored_in_bounded_memory() {
    let measured = MeasuredNode::start().await;
    let filler = small_objects();
    let coords = r#""coords":{"latitude":2,"longitude":1}"#;
    let traccar = format!(r#"{{"device_id":"a","location":{{{coords},"extras":{filler}}}}}"#);
    let owntracks = format!(r#"{{"_type":"location","lat":2,"lon":1,"extras":{filler}}}"#);
    let parameters = String::from_iter((0..FILLER_BYTES / 7).map(|number| format!("&_{number:x}")));
    let form = format!("id=c&lat=2&lon=1{parameters}");
    for (device, path, body) in [
        ("a", "/nomad/v1/trackers/osmand", traccar),
        ("b", "/nomad/v1/trackers/owntracks?id=b", owntracks),
        ("c", "/nomad/v1/trackers/osmand", form),
    ] {
        for response in measured.post_concurrently(path, body).await {
            response.expect(200);
        }
        let object = measured.node.http().get(&format!("/nomad/v1/objects/device:{device}")).await;
        assert_eq!(object.expect(200).header("nomad-position"), "1,2");
    }
}

#[tokio::test]
async fn geojson_with_ignored_members_is_read_in_bounded_memory() {
    let measured = MeasuredNode::start().await;
    let filler = small_objects();
    let foreign = format!(r#"{{{POLYGON},"extras":{filler}}}"#);
    let properties =
        format!(r#"{{"type":"Feature","geometry":{{{POLYGON}}},"properties":{{"a":{filler}}}}}"#);
    for body in [foreign, properties] {
        for response in measured.post_concurrently("/nomad/v1/within", body).await {
            response.expect(200);
        }
    }
}

#[tokio::test]
async fn geojson_with_too_many_points_is_refused_in_bounded_memory() {
    let measured = MeasuredNode::start().await;
    let body = format!(r#"{{"type":"MultiPoint","coordinates":{}}}"#, array_of("[0,0]"));
    for response in measured.post_concurrently("/nomad/v1/intersects", body).await {
        assert_mentions(&response.expect(400).text(), "100000");
    }
}

#[tokio::test]
async fn moves_with_ignored_nested_objects_are_applied_in_bounded_memory() {
    let measured = MeasuredNode::start().await;
    let nested = format!("{}0{}", r#"{"":"#.repeat(100), "}".repeat(100));
    let members = String::from_iter((0..60).map(|number| format!(r#","m{number}":{nested}"#)));
    let body = array_of(&format!(r#"{{"id":"a","x":1,"y":2{members}}}"#));
    for response in measured.post_concurrently("/nomad/v1/positions?upsert=true", body).await {
        for result in response.ok()["results"].as_array().unwrap() {
            assert_eq!(result["code"], json!(null), "{result}");
        }
    }
}

#[tokio::test]
async fn queryables_of_a_value_with_many_small_objects_are_listed_in_bounded_memory() {
    let measured = MeasuredNode::start().await;
    let http = measured.node.http();
    let put = http.call("PUT", "/nomad/v1/objects/van:1").header("nomad-position", "1,2");
    let value = format!(r#"{{"speed":3,"extras":{}}}"#, small_objects());
    put.header("nomad-mode", "safe").body(value).send().await.expect(201);
    let schema = http.get("/nomad/v1/ogc/collections/van:/queryables").await.page(200);
    measured.assert_memory_is_bounded("queryables");
    assert_mentions(&schema.text(), r#""speed":{"type":"number"}"#);
}
