//! Tiles over shapes that are within the limit on vertices, but have 64 times as many when they are drawn.

use futures::future::join_all;
use serde_json::{Value, json};

use crate::support::{RESPONSE_TIMEOUT, eventually, node::Node, report};

const WHOLE_EARTH: &str = "/nomad/v1/tiles/0/0/0.mvt";
/// Touches the circles around 0, 0, and few others.
const SMALL_TILE: &str = "/nomad/v1/tiles/10/512/512.mvt";
const POINTS_PER_SIDE: i32 = 300;
const TILE_BYTES_MAX: usize = 8 << 20;
const GROWTH_BYTES_MAX: u64 = 640 << 20;

/// Returns 90,000 circles that are large enough to be drawn at zoom level 0.
fn circles() -> Value {
    let steps = -POINTS_PER_SIDE / 2..POINTS_PER_SIDE / 2;
    let column = |x: i32| steps.clone().map(move |y| json!([x, f64::from(y) / 2.0]));
    let points = Value::from_iter(steps.clone().flat_map(column));
    json!({
        "type": "Feature",
        "geometry": { "type": "MultiPoint", "coordinates": points },
        "properties": { "radius": 100_000 },
    })
}

/// The store indexes a shape within its round. For the circles, a test build needs half a second of processor time, so a
/// busy machine can miss the round's deadline. The put is then resent with its key, as a client does.
async fn put_shapes(node: &Node) {
    let http = node.http();
    let line = json!({ "type": "LineString", "coordinates": [[0, 0], [9, -9]] });
    let shapes = [("circles:1", circles()), ("circles:2", circles()), ("road", line)];
    for (key, (id, shape)) in (1_u32..).zip(shapes) {
        let stored = eventually("a known outcome of the put", RESPONSE_TIMEOUT, async || {
            let put = http.call("PUT", &format!("/nomad/v1/objects/{id}"));
            let put = put.header("nomad-request-id", format!("{key:032x}"));
            let put = put.header("content-type", "application/geo+json");
            Some(put.body(shape.to_string()).send().await)
                .filter(|it| !matches!(it.status, 503 | 504))
        });
        stored.await.expect(201);
    }
}

async fn start() -> Node {
    let timeout = format!("{}s", RESPONSE_TIMEOUT.as_secs() - 5);
    let builder = Node::builder().env("NODE_WORLD_KIND", "earth");
    builder.env("LIMITS_REQUESTTIMEOUT", timeout).started().await
}

#[tokio::test]
async fn tile_over_too_many_circles_is_thinned_in_bounded_memory() {
    let node = start().await;
    let idle_bytes = node.resident_bytes();
    put_shapes(&node).await;
    let http = node.http();
    let tile = http.get(WHOLE_EARTH).await.page(200);
    assert_eq!(tile.header("nomad-thinned"), "true");
    assert!(tile.body.len() < TILE_BYTES_MAX, "{} bytes", tile.body.len());
    let text = String::from_utf8_lossy(&tile.body);
    assert!(text.contains("thinned") && text.contains("road"), "a layer or the line is missing");

    for tile in join_all((0..6).map(|_| http.get(WHOLE_EARTH))).await {
        // A busy machine may have no time for all of them.
        if !matches!(tile.status, 429 | 503 | 504) {
            assert_eq!(tile.page(200).header("nomad-thinned"), "true");
        }
    }
    let growth_bytes = node.peak_resident_bytes().saturating_sub(idle_bytes);
    report(&format!("six tiles: the node grew by {} MiB", growth_bytes >> 20));
    assert!(growth_bytes < GROWTH_BYTES_MAX, "{growth_bytes} bytes more");
}

#[tokio::test]
async fn tile_over_few_of_many_circles_is_complete() {
    let node = start().await;
    put_shapes(&node).await;
    let tile = node.http().get(SMALL_TILE).await.page(200);
    assert_eq!(tile.header("nomad-thinned"), "false");
    let text = String::from_utf8_lossy(&tile.body);
    assert!(text.contains("circles:1") && text.contains("circles:2"), "a shape is missing");
}
