//! Tests of longitudes and latitudes, GeoJSON shapes and geofences.

use serde_json::{Value, json};

use super::Client;
use crate::test_backend::largest_polygon;
use nomad_config::Config;

/// A square of this half side around (0, 51.5), without its middle.
fn frame(half: f64) -> Value {
    let ring = |it: f64| {
        let (south, north) = (51.5 - it, 51.5 + it);
        json!([[-it, south], [it, south], [it, north], [-it, north], [-it, south]])
    };
    json!({ "type": "Polygon", "coordinates": [ring(half), ring(0.01)] })
}

const LONDON: [(&str, &str); 3] =
    [("centre", "0,51.5"), ("east", "0.3,51.5"), ("west", "-0.12,51.5")];

#[tokio::test]
async fn lon_and_lat_are_accepted_wherever_x_and_y_are() {
    let client = Client::on_earth().await;
    client.put_at(&[("a", "0,0")]).await;
    let requests = [
        ("PUT /nomad/v1/objects/a/position", "{POINT}"),
        ("POST /nomad/v1/positions", r#"[{"id":"a",POINT}]"#),
        ("POST /nomad/v1/batch", r#"{"operations":[{"put":{"id":"a","position":{POINT}}}]}"#),
        ("POST /nomad/v1/transaction", r#"{"operations":[{"put":{"id":"a","position":{POINT}}}]}"#),
        ("PUT /nomad/storage/update", r#"{"id":"a","position":{POINT}}"#),
    ];
    for (lon, (call, body)) in (1..).zip(requests) {
        let send = async |point: &str| {
            let response = client.send(call, &[], body.replace("POINT", point)).await;
            format!("{} {:?} {:?}", response.status, response.headers, response.body)
        };
        let moved = send(&format!(r#""lon":-{lon},"lat":51.5"#)).await;
        assert!(moved.starts_with("20") && !moved.contains("warning"), "{call}: {moved}");
        for (point, reason) in [
            (r#""x":1,"lon":1,"lat":2"#, "x and lon are the same coordinate"),
            (r#""lon":1"#, "lat is missing"),
            (r#""lon":35.7,"lat":139.7"#, "swapped"),
        ] {
            let refused = send(point).await;
            assert!(refused.contains(reason), "{call}: {refused}");
        }
        let object = client.get("/nomad/v1/objects/a").await;
        assert_eq!(object.header("nomad-position"), format!("-{lon},51.5"), "{call}");
    }
    let circle = json!({ "circle": { "lon": -5, "lat": 51.5, "radius": 1 } });
    assert_eq!(client.post("/nomad/v1/within", &circle).await.ids(), ["a"]);
    let moved = client.send("PUT /nomad/v1/position", &[], r#"{"lon":-74,"lat":-4}"#).await;
    assert_eq!(moved.json(), json!({ "x": -74.0, "y": -4.0 }));
    let both = r#"{"x":1,"y":2,"lon":"east","lat":-4}"#;
    let moved = client.send("PUT /nomad/v1/position", &[], both).await;
    assert_eq!(moved.json(), json!({ "x": 1.0, "y": 2.0 }));
    client.node.stop().await;
}

#[tokio::test]
async fn distances_are_metres_and_areas_cross_the_antimeridian() {
    let client = Client::on_earth().await;
    client.put_at(&[("east", "-179.5,0"), ("west", "179.75,0"), ("zero", "0,0")]).await;
    let near = client.get("/nomad/v1/nearby?lon=179.5&lat=0&radius=200000").await;
    assert_eq!(near.ids(), ["west", "east"]);
    let degree = near.json()["items"][1]["distance"].as_f64().unwrap();
    assert!((degree - 111_195.08).abs() < 0.01, "{degree}");
    let across = client.get("/nomad/v1/within?bbox=179,-1,-179,1").await;
    assert_eq!(across.ids(), ["east", "west"]);
    assert_eq!(across.json().get("warnings"), None);
    for (query, field, named) in [
        ("lon=35.7&lat=139.7&radius=1", "position", "swapped"),
        ("lon=1&y=1&lat=1&radius=1", "lat", "same coordinate"),
        ("lat=1&radius=1", "lon", "missing"),
    ] {
        client.get(&format!("/nomad/v1/nearby?{query}")).await.assert_problem(400, field, named);
    }
    let world =
        json!({ "kind": "earth", "minX": -180.0, "minY": -90.0, "width": 360.0, "height": 180.0 });
    for path in ["/nomad/v1/world", "/nomad/v1/status"] {
        assert_eq!(client.get(path).await.json()["world"], world, "{path}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn plane_with_negative_origin_warns_only_outside_its_bounds() {
    let mut config = Config::default();
    (config.node.world.min_x, config.node.world.min_y) = (-4.0, -2.0);
    let client = Client::with(config).await;
    client.put_at(&[("a", "-3,-1")]).await;
    let inside = client.get("/nomad/v1/within?bbox=-4,-2,-1,-1").await;
    assert_eq!((inside.ids(), inside.json().get("warnings")), (vec!["a".to_owned()], None));
    let warning = client.get("/nomad/v1/within?bbox=7,0,9,1").await.json()["warnings"][0].take();
    assert!(warning.as_str().unwrap().ends_with("from (-4, -2) to (6, 8)"), "{warning}");
    client.node.stop().await;
}

#[tokio::test]
async fn within_takes_geojson_bare_or_as_a_member() {
    let client = Client::on_earth().await;
    client.put_at(&LONDON).await;
    let feature = json!({ "bbox": [-1, 50, 1, 53], "type": "Feature", "properties": {}, "geometry": frame(0.2) });
    let collection = json!({ "type": "FeatureCollection", "features": [feature] });
    for shape in [frame(0.2), feature, collection] {
        let kind = [("content-type", "application/geo+json")];
        let bare = client.send("POST /nomad/v1/within", &kind, format!("\u{feff}{shape:#}")).await;
        let member = client.post("/nomad/v1/within", &json!({ "geojson": shape })).await;
        assert_eq!([bare.ids(), member.ids()], [["west"], ["west"]], "{shape}");
    }
    for (body, field, named) in [
        (r#"{"type":"Point","coordinates":[1,2]}"#, "geojson", "Point"),
        (
            r#"{"type":"Polygon","coordinates":[[[35,139],[36,139],[36,140]]]}"#,
            "geojson",
            "swapped",
        ),
        ("{\"type\":\"Polygon\",\n\"coordinates\":[[", "body", "line 2"),
        (r#"{"geojson":{},"geofence":"a"}"#, "body", "exactly one"),
        (r#"{"circle":{"x":1,"lon":1,"y":1,"radius":1}}"#, "body", "duplicate"),
    ] {
        client.send("POST /nomad/v1/within", &[], body).await.assert_problem(400, field, named);
    }
    client.node.stop().await;
}

#[tokio::test]
async fn largest_shape_is_accepted_as_a_body_and_as_a_geofence() {
    let client = Client::on_earth().await;
    client.put_at(&[("in", "-120.7,40.7"), ("out", "-120.71,40.71")]).await;
    let shape = largest_polygon().to_string();
    assert_eq!(client.send("POST /nomad/v1/within", &[], shape.clone()).await.ids(), ["in"]);
    assert_eq!(client.send("PUT /nomad/v1/objects/zone", &[], shape).await.status, 201);
    assert_eq!(client.get("/nomad/v1/within?geofence=zone").await.ids(), ["in"]);
    client.node.stop().await;
}

#[tokio::test]
async fn geofence_is_the_current_value_of_its_object() {
    let client = Client::on_earth().await;
    client.put_at(&LONDON).await;
    client.send("PUT /nomad/v1/objects/zone", &[], frame(0.5).to_string()).await;
    let first = client.get("/nomad/v1/within?geofence=zone&limit=1").await;
    let rest =
        format!("/nomad/v1/within?geofence=zone&cursor={}", first.json()["next"].as_str().unwrap());
    assert_eq!([first.ids(), client.get(&rest).await.ids()], [["east"], ["west"]]);
    client.send("PUT /nomad/v1/objects/zone", &[], frame(0.2).to_string()).await;
    assert_eq!(
        client.post("/nomad/v1/within", &json!({ "geofence": "zone" })).await.ids(),
        ["west"]
    );
    assert_eq!(client.get(&rest).await.problem().1, "cursor", "the pages would mix two shapes");
    for (query, status) in [("none", 404), ("east", 400), ("", 400), ("zone&bbox=0,0,1,1", 400)] {
        let refused = client.get(&format!("/nomad/v1/within?geofence={query}")).await.problem();
        assert_eq!((refused.0, &*refused.1), (status, "geofence"), "{query}: {}", refused.2);
    }
    client.node.stop().await;
}
