//! The limits of areas: the vertices of a shape or geofence, and the corners of a polygon.

use serde_json::{Value, json};

use super::{CELLS, ID_BYTES_MAX, assert_refused, padded, safe_get, send};
use crate::{
    network::fixture::{Network, item_ids},
    support::{
        http::{Http, HttpResponse, segment},
        objects::resource_path,
    },
};

const VERTICES_MAX: usize = 100_000;
const CORNERS_MAX: usize = 1_000;
const EXCESS_GEOFENCE: &str = "geofence:excess";
/// The sorted ids of an object in each group, which are all that the areas contain.
const INSIDE: [&str; 2] = ["inside:0", "inside:1"];

pub fn geofence_id() -> String {
    padded("geofence:", ID_BYTES_MAX)
}

/// A ring across both cells, from y = 7 to y = 9. All but two vertices form a zigzag at its bottom.
fn ring(vertices: usize) -> Vec<[f64; 2]> {
    let zigzag = (0..vertices - 2).map(|number| {
        [
            (number * 3_000_000 / vertices) as f64 / 1e6,
            if number.is_multiple_of(2) { 7.0 } else { 7.5 },
        ]
    });
    zigzag.chain([[3.0, 9.0], [0.0, 9.0]]).collect()
}

fn polygon(corners: usize) -> Value {
    json!({ "polygon": ring(corners) })
}

/// The repetition of the first vertex does not count.
fn shape(vertices: usize) -> Value {
    let mut ring = ring(vertices);
    ring.push(ring[0]);
    json!({ "type": "Polygon", "coordinates": [ring] })
}

async fn within(http: &Http, area: &Value) -> HttpResponse {
    send(|| http.call("POST", "/nomad/v1/within").header("nomad-mode", "safe").json(area)).await
}

async fn within_geofence(http: &Http, id: &str) -> HttpResponse {
    safe_get(http, &format!("/nomad/v1/within?geofence={}", segment(id))).await
}

/// Creates the geofences in group 0, and the objects to find. Only a query parses a geofence, so
/// one with too many vertices can be stored.
pub async fn create(network: &Network) {
    let http = network.http(0);
    let put = |id: &str| http.call("PUT", &resource_path(id)).header("nomad-mode", "safe");
    for (id, vertices) in [(&*geofence_id(), VERTICES_MAX), (EXCESS_GEOFENCE, VERTICES_MAX + 1)] {
        let shape = shape(vertices);
        send(|| put(id).json(&shape)).await.expect(201);
    }
    for (group, (id, (x, _))) in INSIDE.into_iter().zip(CELLS).enumerate() {
        let created = send(|| put(id).header("nomad-position", format!("{x},8"))).await;
        assert_eq!(created.expect(201).header("nomad-home"), network.name(group));
    }
}

pub async fn assert_largest_are_served(network: &Network) {
    let http = network.http(0);
    assert_eq!(item_ids(&within(&http, &polygon(CORNERS_MAX)).await.ok()), INSIDE);
    assert_eq!(item_ids(&within(&http, &shape(VERTICES_MAX)).await.ok()), INSIDE);
    assert_eq!(item_ids(&within_geofence(&http, &geofence_id()).await.ok()), INSIDE);
}

pub async fn assert_excess_is_refused(http: &Http) {
    assert_refused(&within(http, &polygon(CORNERS_MAX + 1)).await, 400, CORNERS_MAX);
    assert_refused(&within(http, &shape(VERTICES_MAX + 1)).await, 400, VERTICES_MAX);
    assert_refused(&within_geofence(http, EXCESS_GEOFENCE).await, 400, VERTICES_MAX);
}
