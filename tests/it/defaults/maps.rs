//! Shapes and filters as GIS tools send and expect them.

use serde_json::{Value, json};

use crate::support::{assert_mentions, cli::nomad, node::Node};

async fn earth() -> Node {
    Node::builder().env("NODE_WORLD_KIND", "earth").started().await
}

fn rectangle(west: i32, east: i32) -> Value {
    let ring = json!([[west, 30], [east, 30], [east, 60], [west, 60], [west, 30]]);
    json!({ "type": "Polygon", "coordinates": [ring] })
}

#[tokio::test]
async fn side_that_could_run_either_way_is_refused_but_a_stored_one_is_restored() {
    let node = earth().await;
    let (http, mut eurasia) = (node.http(), rectangle(-25, 170));
    for (city, at) in [("paris", "2.35,48.86"), ("denver", "-105,39.7")] {
        let path = format!("/nomad/v1/objects/{city}");
        http.call("PUT", &path).header("nomad-position", at).body("1").send().await.expect(201);
    }
    assert_mentions(&http.post("/nomad/v1/within", &eurasia).await.expect(400).text(), "longSides");
    assert_mentions(
        &http.put("/nomad/v1/objects/zone", &eurasia).await.expect(400).text(),
        "longSides",
    );
    http.get("/nomad/v1/objects/zone").await.expect(404);

    http.put("/nomad/v1/objects/small", &rectangle(0, 1)).await.expect(201);
    let patch = http.call("PATCH", "/nomad/v1/objects/small");
    let patch = patch.header("content-type", "application/merge-patch+json");
    let patch = patch.body(json!({ "coordinates": eurasia["coordinates"] }).to_string());
    assert_mentions(&patch.send().await.expect(400).text(), "longSides");

    let put = http.call("PUT", "/nomad/v1/objects/zone").header("nomad-long-sides", "across");
    put.json(&eurasia).send().await.expect(201);
    let snapshot = nomad(["snapshot"]).on(&node).ok().await.text();
    for _ in 0..2 {
        nomad(["delete", "zone"]).on(&node).ok().await;
        nomad(["restore", "--overwrite"]).on(&node).stdin(snapshot.clone()).ok().await;
    }
    assert_eq!(http.get("/nomad/v1/within?geofence=zone").await.ok()["items"][0]["id"], "denver");
    eurasia["longSides"] = "direct".into();
    assert_eq!(http.post("/nomad/v1/within", &eurasia).await.ok()["items"][0]["id"], "paris");
}

#[tokio::test]
async fn features_and_tracks_are_cut_at_the_antimeridian() {
    let node = earth().await;
    let (http, mut bering) = (node.http(), rectangle(170, -170));
    bering["longSides"] = "across".into();
    let put = http.call("PUT", "/nomad/v1/objects/sea:1").body(bering.to_string());
    put.header("content-type", "application/geo+json").send().await.expect(201);
    let feature = "/nomad/v1/ogc/collections/sea:/items/sea:1";
    assert_eq!(http.get(feature).await.expect(200).json()["geometry"]["type"], "MultiPolygon");
    let kept = http.get(&format!("{feature}?antimeridian=keep")).await.expect(200).json();
    assert_eq!(kept["geometry"]["type"], "Polygon");
    http.get("/nomad/v1/ogc/collections?antimeridian=keep").await.expect(200);

    nomad(["history", "record", "ships", "--subjects", "ship:", "--retention", "1d"])
        .on(&node)
        .ok()
        .await;
    let start_ms = super::now_ms() - 600_000;
    for (minute, lon) in [(0, 179.99), (1, -179.99)] {
        let report = json!({ "x": lon, "y": 50, "recordedAt": start_ms + minute * 60_000 });
        http.put("/nomad/v1/objects/ship:1/position?upsert=true", &report).await;
    }
    let track = http.get("/nomad/v1/history?id=ship:1&format=geojson").await.expect(200).json();
    assert_eq!(track["geometry"]["type"], "MultiLineString");
}

#[tokio::test]
async fn filter_on_a_property_of_the_node_is_refused() {
    let node = earth().await;
    let response =
        node.http().get("/nomad/v1/ogc/collections/v:/items?filter=id%20%3D%20'v:1'").await;
    assert_mentions(&response.expect(400).text(), "/items/ID");
}
