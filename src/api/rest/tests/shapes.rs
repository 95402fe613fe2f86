//! Tests of `intersects`.

use serde_json::{Value, json};

use super::{Client, TestResponse};

const GEOJSON: (&str, &str) = ("content-type", "application/geo+json");

fn feature(kind: &str, coordinates: &Value, properties: &Value) -> String {
    let geometry = json!({ "type": kind, "coordinates": coordinates });
    json!({ "type": "Feature", "geometry": geometry, "properties": properties }).to_string()
}

fn square(west: f64, south: f64, east: f64, north: f64) -> Value {
    json!([[west, south], [east, south], [east, north], [west, north], [west, south]])
}

impl Client {
    async fn put_shape(&self, id: &str, value: String) -> TestResponse {
        let put = self.send(&format!("PUT /nomad/v1/objects/{id}"), &[GEOJSON], value).await;
        assert!(put.status < 300, "{id}: {:?}", put.body);
        put
    }

    async fn shapes(&self, query: &str) -> Vec<String> {
        self.get(&format!("/nomad/v1/intersects?{query}")).await.ids()
    }
}

async fn town() -> Client {
    let client = Client::start().await;
    let rings = json!([square(0.0, 0.0, 4.0, 4.0), square(1.0, 1.0, 2.0, 2.0)]);
    for (id, kind, coordinates, properties) in [
        ("lane", "LineString", json!([[0, 6], [8, 6]]), json!({ "radius": 1 })),
        ("mast", "Point", json!([4, 4]), json!({ "radius": 2 })),
        ("park", "Polygon", rings, json!({ "fee": 3 })),
        ("road", "LineString", json!([[0, 3], [8, 3]]), json!({ "fee": 1 })),
    ] {
        let put = client.put_shape(id, feature(kind, &coordinates, &properties)).await;
        assert_eq!(put.header("nomad-warning"), "");
    }
    client
}

#[tokio::test]
async fn finds_polygons_lines_circles_and_corridors() {
    let client = town().await;
    for (query, ids) in [
        ("x=3&y=3", "mast park road"),
        ("x=1.5&y=1.5", ""),
        ("x=1.5&y=1.5&radius=0.5", "park"),
        ("x=8.5&y=6.5", "lane"),
        ("x=8.9&y=6.9", ""),
        ("bbox=7,2,9,5", "lane road"),
        ("geofence=mast&prefix=l", "lane"),
        ("x=3&y=3&where=fee>1", "park"),
        ("x=3&y=3&orderBy=fee", "road park"),
    ] {
        assert_eq!(client.shapes(&query.replace('>', "%3E")).await.join(" "), ids, "{query}");
    }
    let route = json!({ "geojson": { "type": "LineString", "coordinates": [[7, 0], [7, 4]] } });
    assert_eq!(client.post("/nomad/v1/intersects", &route).await.ids(), ["road"]);
    assert_eq!(client.get("/nomad/v1/intersects?x=3&y=3&count=true").await.json()["count"], 3);

    let first = client.get("/nomad/v1/intersects?x=3&y=3&limit=2").await.json();
    assert_eq!(
        client.shapes(&format!("x=3&y=3&cursor={}", first["next"].as_str().unwrap())).await,
        ["road"]
    );
    let features = client.get("/nomad/v1/intersects?x=7&y=3&format=geojson").await.json();
    let road = &features["features"][0];
    assert_eq!(
        (&road["id"], &road["geometry"]["type"]),
        (&json!("road"), &json!("LineString")),
        "{features}"
    );
    client.node.stop().await;
}

#[tokio::test]
async fn empty_searches_share_a_few_listings_per_second() {
    let client = town().await;
    client.send("PUT /nomad/v1/objects/site:1", &[], "{}").await;
    let reads = || {
        let actors = client.node.backend.service.system.registry.read();
        actors.iter().find(|actor| &*actor.name == "replica_reader").unwrap().handled
    };
    let has_hint = async |prefix: &str| {
        let found = client.get(&format!("/nomad/v1/intersects?x=20&y=20&prefix={prefix}")).await;
        assert!(found.ids().is_empty());
        found.json()["warnings"].to_string().contains("is no shape")
    };
    let before = reads();
    assert_eq!(client.shapes("x=3&y=3&prefix=park").await, ["park"]);
    let search_reads = reads() - before;

    // Prefixes with a shape, with no object, and with an object that is no shape.
    let before = reads();
    for _ in 0..10 {
        let hints = [has_hint("park").await, has_hint("zone:").await, has_hint("site:").await];
        assert_eq!(hints, [false, false, true]);
    }
    assert_eq!(reads() - before, 30 * search_reads + 3);
    for tenant in 0..30 {
        assert!(!has_hint(&format!("tenant{tenant}:")).await);
    }
    assert_eq!(reads() - before, 60 * search_reads + 8);

    client.send("PUT /nomad/v1/objects/zone:1", &[], "{}").await;
    client.node.clock.advance_ms(1_000);
    assert!(has_hint("zone:").await);
    client.node.stop().await;
}

#[tokio::test]
async fn index_follows_replacements_patches_and_deletes() {
    let client = town().await;
    client.send("DELETE /nomad/v1/objects/road", &[], "").await;
    let merge = [("content-type", "application/merge-patch+json")];
    client.send("PATCH /nomad/v1/objects/mast", &merge, r#"{"properties":{"radius":1}}"#).await;
    assert_eq!(client.shapes("x=3&y=3").await, ["park"]);
    let value = client.get("/nomad/v1/objects/park").await.body;
    client.send("PUT /nomad/v1/objects/park", &[("content-type", "text/plain")], value).await;
    assert_eq!(client.shapes("bbox=0,0,9,9").await, ["lane", "mast"]);
    client.node.stop().await;
}

#[tokio::test]
async fn invalid_shape_is_stored_with_a_warning() {
    let client = Client::start().await;
    let short = json!([[[0, 0], [2, 2], [0, 0]]]);
    let put = client.put_shape("flat", feature("Polygon", &short, &json!({}))).await;
    assert!(put.header("nomad-warning").contains("ring"), "{:?}", put.headers);
    assert_eq!(client.get("/nomad/v1/objects/flat").await.status, 200);
    assert!(client.shapes("bbox=0,0,9,9").await.is_empty());
    let put = json!({ "id": "text", "value": "bm8=", "contentType": GEOJSON.1 });
    let batch = client.post("/nomad/v1/batch", &json!({ "operations": [{ "put": put }] })).await;
    assert!(batch.json()["results"][0]["warnings"][0].is_string(), "{:?}", batch.body);
    for (query, field, text) in [("x=1&y=1&minZ=0", "minZ", "no height"), ("x=1", "y", "missing")] {
        client.get(&format!("/nomad/v1/intersects?{query}")).await.assert_problem(400, field, text);
    }
    client.node.stop().await;
}

#[tokio::test]
async fn shapes_cross_the_antimeridian_and_cover_a_pole() {
    let client = Client::on_earth().await;
    let islands = json!([square(179.0, -1.0, -179.0, 1.0)]);
    let islands = json!({ "type": "Polygon", "coordinates": islands, "longSides": "across" });
    client.put_shape("islands", islands.to_string()).await;
    client
        .put_shape("ice", feature("Point", &json!([10, 89.5]), &json!({ "radius": 100_000 })))
        .await;
    for (query, ids) in [
        ("lon=-179.5&lat=0", "islands"),
        ("lon=0&lat=0", ""),
        ("lon=178&lat=0&radius=112000", "islands"),
        ("lon=178&lat=0&radius=111000", ""),
        ("lon=-170&lat=89.7", "ice"),
        ("lon=-170&lat=89.5", ""),
        ("bbox=170,-90,-170,90", "ice islands"),
    ] {
        assert_eq!(client.shapes(query).await.join(" "), ids, "{query}");
    }
    for (url, pointer, by_default) in [
        ("intersects?lon=180&lat=0&format=geojson", "/features/0/geometry/type", "Polygon"),
        ("ogc/collections/isl/items?f=json", "/features/0/geometry/type", "MultiPolygon"),
        ("ogc/collections/isl/items/islands?f=json", "/geometry/type", "MultiPolygon"),
    ] {
        for (option, expected) in [
            ("", by_default),
            ("&antimeridian=keep", "Polygon"),
            ("&antimeridian=cut", "MultiPolygon"),
        ] {
            let page = client.get(&format!("/nomad/v1/{url}{option}")).await.json();
            assert_eq!(page.pointer(pointer), Some(&json!(expected)), "{url}{option}: {page}");
        }
    }
    client.node.stop().await;
}
