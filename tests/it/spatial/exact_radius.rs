//! A circle contains an object exactly if the distance that a query reports is at most its radius.

use nomad::{
    Area, Bounds, Circle, ObjectId, PlacedObject, Position, Shape, SpatialQuery, Version,
    core::{model::time::UnixMs, spatial::PositionIndex},
};
use nomad_proto::spatial::{NearbyRequest, spatial_service_client::SpatialServiceClient};
use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::json;

use crate::support::{cli::nomad, grpc, node::Node};

fn hit(at: Position) -> PlacedObject {
    let (id, version) = (ObjectId::parse("a").unwrap(), Version::default());
    PlacedObject { id, at, z: None, moved: version, version, expires_at: None }
}

fn reported_distance(centre: Position, at: Position) -> f64 {
    SpatialQuery::near(centre, 1).rank(&hit(at)).distance()
}

/// Whether the circle has the point, by `contains`, `touches`, a nearby query and a within query.
fn verdicts(centre: Position, radius: f64, at: Position) -> [bool; 4] {
    let area = Area::new(Shape::Circle(Circle { centre, radius })).unwrap();
    let index = PositionIndex::load([hit(at)]);
    let finds = |query: SpatialQuery| !index.page(&query, UnixMs(0)).items.is_empty();
    [
        area.contains(at),
        area.touches(&Bounds { min: at, max: at }),
        finds(SpatialQuery { area: Some(area.clone()), ..SpatialQuery::near(centre, 1) }),
        finds(SpatialQuery::within(area, 1)),
    ]
}

/// Whole numbers put points on one axis, where the circle meets its bounding box. The squares of
/// the smallest numbers underflow.
fn position() -> impl Strategy<Value = Position> {
    let coordinate = || {
        prop_oneof![
            3 => (0..3_u8).prop_map(f64::from),
            3 => 0.0..10.0_f64,
            1 => 0.0..1e9_f64,
            1 => (150..175_i32).prop_map(|exponent| 10.0_f64.powi(-exponent)),
        ]
    };
    (coordinate(), coordinate()).prop_map(|(x, y)| Position { x, y })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4_096,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn reported_distance_is_smallest_radius_that_finds_object(
        centre in position(),
        at in position(),
    ) {
        let distance = reported_distance(centre, at);
        prop_assert_eq!(verdicts(centre, distance, at), [true; 4]);
        if distance > 0.0 {
            prop_assert_eq!(verdicts(centre, distance.next_down(), at), [false; 4]);
        }
    }
}

#[tokio::test]
async fn reported_distance_as_radius_finds_object_on_every_path() {
    let node = Node::builder().env("BOOTSTRAP_DISCOVERYWINDOW", "50ms").started().await;
    let http = node.http();
    let put = http.call("PUT", "/nomad/v1/objects/a").header("nomad-position", "2,3");
    put.send().await.expect(201);
    let page = http.get("/nomad/v1/nearby?x=0&y=0&limit=1").await.ok();
    let distance = page["items"][0]["distance"].as_f64().unwrap();
    let mut spatial = SpatialServiceClient::new(grpc::channel(&node.storage).await);
    for (radius, count) in [(distance, 1), (distance.next_down(), 0)] {
        let nearby = http.get(&format!("/nomad/v1/nearby?x=0&y=0&radius={radius}")).await.ok();
        let circle = json!({ "circle": { "x": 0, "y": 0, "radius": radius } });
        let within = http.post("/nomad/v1/within", &circle).await.ok();
        let request = NearbyRequest { radius: Some(radius), ..Default::default() };
        let counts = [
            nearby["items"].as_array().unwrap().len(),
            within["items"].as_array().unwrap().len(),
            spatial.nearby(request).await.unwrap().into_inner().items.len(),
        ];
        assert_eq!(counts, [count; 3], "nearby, within and gRPC with radius {radius}");
    }

    let line = nomad(["nearby", "0,0"]).on(&node).ok().await.text();
    let printed = line.split_whitespace().nth(2).unwrap();
    let again = nomad(["nearby", "0,0", "--radius", printed]).on(&node).ok().await.text();
    assert_eq!(again, line, "with the printed distance as radius");
}
